//! Checks that the dashboards match their script, and that every panel shows data.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use serde_json::Value;

use super::prometheus::Prometheus;
use crate::process::must;
use crate::steps::Outcome;

const GRAFANA: &str = "deploy/grafana";

/// Timeout for an answer. A rate needs several scrapes, and the lag of groups is updated every few
/// seconds.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// Values for the variables of Grafana, which select everything.
const VARIABLES: [(&str, &str); 4] = [
    ("$__rate_interval", "10s"),
    ("$instance", ".*"),
    ("$topic", ".*"),
    ("$group", ".*"),
];

/// Generates the dashboards again, and compares them with the files.
pub(super) fn check(root: &Path, all: bool) -> Result<Outcome> {
    let (folder, environment) = (root.join(GRAFANA), root.join("target/compat/grafana"));
    let python = match crate::python::environment(&environment, &[folder.join("requirements.txt")])
    {
        Ok(python) => python,
        Err(error) => {
            let reason = format!("grafana-foundation-sdk cannot be installed: {error:#}");
            return Ok(if all {
                Outcome::Failed(reason)
            } else {
                Outcome::Skipped(reason)
            });
        }
    };
    must(
        Command::new(&python)
            .arg(folder.join("make.py"))
            .arg("--check"),
    )?;
    Ok(Outcome::Passed)
}

/// A query with the panel that it is in.
#[derive(Debug)]
struct Query {
    panel: String,
    expression: String,
}

/// Every query of a dashboard, as Grafana would send it.
fn queries(dashboard: &Value) -> Vec<Query> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let title = text(&dashboard["title"]);
    let panels = dashboard["panels"].as_array().into_iter().flatten();
    let of_panel = |panel: &Value| {
        let name = format!("{title} / {}", text(&panel["title"]));
        let targets = panel["targets"].as_array().cloned().unwrap_or_default();
        targets.into_iter().map(move |target| Query {
            panel: name.clone(),
            expression: VARIABLES
                .iter()
                .fold(text(&target["expr"]), |query, (name, value)| {
                    query.replace(name, value)
                }),
        })
    };
    panels.flat_map(of_panel).collect()
}

/// Repeats every query of every dashboard until it has an answer.
pub(super) fn ask_all(root: &Path, prometheus: &Prometheus) -> Result<()> {
    let mut open = Vec::new();
    for file in std::fs::read_dir(root.join(GRAFANA).join("dashboards"))? {
        let text = std::fs::read_to_string(file?.path())?;
        open.extend(queries(&serde_json::from_str(&text)?));
    }
    let (count, begun) = (open.len(), Instant::now());
    ensure!(
        count > 50,
        "only {count} queries were found in the dashboards"
    );
    loop {
        let mut unanswered = Vec::new();
        for query in open {
            match prometheus.query(&query.expression) {
                Ok(series) if series.is_empty() => unanswered.push(query),
                Ok(_) => {}
                Err(error) => bail!("{}: {}: {error:#}", query.panel, query.expression),
            }
        }
        if unanswered.is_empty() {
            println!("{count} queries of the dashboards have an answer");
            return Ok(());
        }
        if begun.elapsed() > ANSWER_TIMEOUT {
            let named = unanswered
                .iter()
                .map(|query| format!("{}: {}", query.panel, query.expression));
            let named: Vec<_> = named.collect();
            bail!(
                "no answer after {ANSWER_TIMEOUT:?} to\n{}",
                named.join("\n")
            );
        }
        open = unanswered;
        std::thread::sleep(Duration::from_millis(500));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_are_those_that_grafana_sends() {
        let dashboard = serde_json::json!({ "title": "D", "panels": [
            { "type": "row", "title": "R" },
            { "title": "P", "targets": [{ "expr": "rate(a{instance=~\"$instance\"}[$__rate_interval])" }] },
        ]});
        let found = queries(&dashboard);
        assert_eq!(found.len(), 1);
        assert_eq!(found[0].panel, "D / P");
        assert_eq!(found[0].expression, "rate(a{instance=~\".*\"}[10s])");
    }
}
