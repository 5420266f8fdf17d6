//! Prometheus scrapes over TLS. It needs a login with DESCRIBE on the cluster.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::json;

use super::node::Node;
use crate::retry;
use crate::users::PASSWORD;
use crate::watch::prometheus::{Programs, Prometheus};

pub(super) fn run(dlog: &Path, programs: &Programs, folder: &Path) -> Result<()> {
    let node = Node::start(dlog, folder, &[("http", "tls://127.0.0.1:0")])?;
    node.admin.add_user("prometheus")?;
    node.admin.add_user("other")?;
    node.admin
        .allow("prometheus", "--operation describe --cluster")?;
    let target = node.server.http.context("the server has no HTTP port")?;
    let jobs = [
        ("dlog", Some(("prometheus", PASSWORD))),
        ("no-right", Some(("other", PASSWORD))),
        ("wrong-password", Some(("prometheus", "wrong"))),
        ("no-login", None),
    ];
    let jobs = jobs.map(|(name, login)| {
        json!({
            "job_name": name,
            "scheme": "https",
            "tls_config": { "ca_file": node.secured.authority() },
            "basic_auth": login.map(|(user, password)| json!({ "username": user, "password": password })),
            "static_configs": [{ "targets": [target] }],
        })
    });
    let config = json!({ "global": { "scrape_interval": "2s" }, "scrape_configs": jobs });
    let prometheus = Prometheus::with_config(programs, folder, &config)?;
    retry("a scrape with the login", || {
        let series = prometheus.query("dlog_logins_total{job=\"dlog\"}")?;
        ensure!(!series.is_empty(), "{}", prometheus.last_error("dlog")?);
        Ok(())
    })?;
    println!("dlog: scraped");
    for (job, status) in [
        ("no-right", 403),
        ("wrong-password", 401),
        ("no-login", 401),
    ] {
        retry(&format!("the status {status} for {job}"), || {
            let error = prometheus.last_error(job)?;
            ensure!(error.contains(&format!("status {status}")), "{error:?}");
            Ok(())
        })?;
        println!("{job}: {status}");
    }
    drop(prometheus);
    node.server.stop()
}
