//! The step `access`: the keys of the store expire and are replaced, and a cluster with TLS, logins and ACLs is recovered.

use anyhow::{Result, ensure};

use super::Bench;
use super::proxy::{Mode, Proxy};
use super::site::{Nodes, OFTEN, Site};
use super::stores::{FIRST_KEY, Store};
use crate::retry;

const TOPIC: &str = "orders";

pub fn run(bench: &Bench<'_>) -> Result<()> {
    let store = Store::gofakes3(bench)?;
    let proxy = Proxy::start(store.address)?;
    let options = store.options_through(proxy.address);
    let mut site = Site::start(bench, Nodes::Secured, store.url(), &options, &OFTEN)?;
    let operator = site.cluster.operator();
    operator.create_topic(TOPIC, 3)?;
    operator.produce(TOPIC, "1")?;
    site.until_copied()?;

    proxy.set(Mode::Expired(FIRST_KEY));
    operator.add_user("billing")?;
    operator.allow(
        "billing",
        &format!("--consumer --topic {TOPIC} --group billing"),
    )?;
    operator.produce(TOPIC, "2")?;
    let problem = retry("the status to name the keys", || {
        let problems = site.status()?.problems.join("\n");
        ensure!(
            problems.contains("check that the keys are valid"),
            "{problems}"
        );
        Ok(problems)
    })?;
    println!("  {}", problem.lines().next().unwrap_or_default());
    store.rotate_keys("second")?;
    site.until_copied()?;

    let access = || Ok::<_, anyhow::Error>([operator.run("user list")?, operator.run("acl list")?]);
    let before = access()?;
    ensure!(
        before.iter().all(|list| list.contains("billing")),
        "{before:?}"
    );
    site.cluster.lose()?;
    site.recover(None)?;
    let (after, numbers) = (access()?, operator.numbers(TOPIC)?);
    ensure!(before == after, "the users or ACLs differ: {after:?}");
    ensure!(numbers == [1, 2], "the records are {numbers:?}");
    println!("  the new keys work; users, ACLs and records are back");
    site.finish()
}
