//! The step `stores`: a recovery from azurite, and the refusal of fake-gcs-server.

use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};

use super::Bench;
use super::load::{self, Load};
use super::site::Site;
use super::stores::Store;

/// Time under load before and after the backup.
const STRETCH: Duration = Duration::from_secs(2);
const INTERVAL_MS: u32 = 50;

pub fn run(bench: &Bench<'_>) -> Result<()> {
    azure(bench)?;
    google(bench)
}

/// Recovers a cluster from segments and tails in azurite.
fn azure(bench: &Bench<'_>) -> Result<()> {
    let store = Store::azurite(bench)?;
    let mut site = Site::start(bench, store.url(), &store.options(), &[])?;
    site.run("remote check")?;
    load::create_topics(&site.cluster)?;
    let mut sender = Load::new(bench, &site.cluster, "sender", 0)?;
    sender.add_sender(INTERVAL_MS)?;
    sender.work_for(STRETCH)?;
    site.back_up("early")?;
    sender.work_for(STRETCH)?;
    sender.stop()?;
    site.run("backup verify early")?;
    let count = site.lose_and_compare()?;
    println!("  azurite: all {count} records are back");
    site.finish()
}

/// Checks that `dlog remote check` refuses fake-gcs-server. That store takes writes of the XML interface only with signed URLs, so
/// the check ends at its first write.
fn google(bench: &Bench<'_>) -> Result<()> {
    let store = Store::fake_gcs_server(bench)?;
    let mut command = Command::new(&bench.programs.dlog);
    command.args([
        "remote",
        "check",
        "--url",
        &store.url(),
        "--options",
        &store.options(),
    ]);
    let output = command.output()?;
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    ensure!(
        output.status.code() == Some(1) && text.contains("the store answers 400"),
        "fake-gcs-server is not refused for its answer to a write ({}): {text}",
        output.status
    );
    println!("  fake-gcs-server is refused: {}", text.trim());
    Ok(())
}
