//! The step `stores`: recoveries through the clients of Azure and GCS, and the refusal of unfit stores.

use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};

use super::Bench;
use super::load::{self, Load};
use super::proxy::{Mode, Proxy};
use super::site::{Nodes, Site};
use super::stores::Store;

/// Time under load before and after the backup.
const STRETCH: Duration = Duration::from_secs(2);
const INTERVAL_MS: u32 = 50;

pub fn run(bench: &Bench<'_>) -> Result<()> {
    let azurite = Store::azurite(bench)?;
    recover(bench, "azurite", &azurite, &azurite.options())?;

    // fake-gcs-server takes writes of the XML interface only with signed URLs, so the check ends at its first write.
    let fake = Store::fake_gcs_server(bench)?;
    refused(
        bench,
        &fake,
        &fake.options(),
        "the object store returned 400",
    )?;

    let store = Store::gofakes3(bench)?;
    let proxy = Proxy::start(store.address)?;
    let options = store.options_through(proxy.address);
    for (mode, cause) in [
        (Mode::Unconditional, "ignores"),
        (Mode::WithoutDeletion, "403 AccessDenied"),
    ] {
        proxy.set(mode);
        refused(bench, &store, &options, cause)?;
    }
    proxy.set(Mode::Google);
    recover(bench, "gcs", &store.for_google(proxy.address)?, &options)
}

/// Recovers a cluster from segments and tails.
pub fn recover(bench: &Bench<'_>, name: &str, store: &Store, options: &str) -> Result<()> {
    let mut site = Site::start(bench, Nodes::Three, store.url(), options, &[])?;
    site.run("remote check")?;
    load::create_topics(&site.cluster)?;
    let mut sender = Load::new(bench, &site.cluster, name, 0)?;
    sender.add_sender(INTERVAL_MS)?;
    sender.work_for(STRETCH)?;
    site.back_up("early")?;
    sender.work_for(STRETCH)?;
    sender.stop()?;
    site.run("backup verify early")?;
    let count = site.lose_and_compare()?;
    println!("  {name}: all {count} records are back");
    site.finish()
}

/// Checks that `dlog remote check` fails, and names the cause.
pub fn refused(bench: &Bench<'_>, store: &Store, options: &str, cause: &str) -> Result<()> {
    let mut command = Command::new(&bench.programs.dlog);
    command.args(["remote", "check", "--url", &store.url()]);
    let output = command.args(["--options", options]).output()?;
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    ensure!(
        output.status.code() == Some(1) && text.contains(cause),
        "the check does not fail with {cause:?} ({}): {text}",
        output.status
    );
    println!("  refused: {}", text.trim());
    Ok(())
}
