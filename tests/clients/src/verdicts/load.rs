//! The load: a plain and a compacted topic are written, and a backlog is read from the disks.
//!
//! *Retention limits each topic, so the three nodes keep about 5 GiB.*

use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, TryRecvError};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::operator::Operator;
use crate::process::must;

/// The load fails when the machine's disk has less room.
const MIN_FREE_BYTES: u64 = 4 << 30;
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Settings of the nodes, for prompt retention and compaction.
pub(super) const SETTINGS: [(&str, &str); 2] = [
    ("log.retention.check.interval.ms", "1000"),
    ("log.cleaner.backoff.ms", "1000"),
];

/// The commands of a full load.
pub(super) const FULL: [&str; 3] = [
    "bench produce plain --connections 3 --idempotent --seconds 10",
    "bench produce compacted --keys 100000 --rate 5000 --seconds 10",
    "consume backlog --from beginning --template %o",
];

/// A load with many syncs, which the delayed link can carry.
pub(super) const LIGHT: [&str; 1] =
    ["bench produce plain --rate 1000 --batch-records 4 --seconds 5"];

/// Creates the topics, and writes the backlog.
pub(super) fn prepare(operator: &Operator) -> Result<()> {
    let limits = "--config segment.bytes=33554432 --config retention.bytes=134217728";
    for (topic, policy) in [
        ("plain", "delete"),
        ("compacted", "compact,delete"),
        ("backlog", "delete"),
    ] {
        operator.run(&format!(
            "topic create {topic} --partitions 3 --config cleanup.policy={policy} {limits}"
        ))?;
        operator.until_each_node_accepts(&format!("topic describe {topic}"))?;
    }
    operator
        .run("bench produce backlog --rate 30000 --seconds 10")
        .map(drop)
}

/// Repeats each command on a thread until `work` ends. The nodes are below `folder`.
pub(super) fn during(
    operator: &Operator,
    folder: &Path,
    commands: &[&str],
    work: impl FnOnce() -> Result<()>,
) -> Result<()> {
    thread::scope(|scope| {
        let (mut senders, mut threads) = (Vec::new(), Vec::new());
        for command in commands {
            let (sender, stop) = mpsc::channel();
            senders.push(sender);
            threads.push(scope.spawn(move || repeat(operator, folder, command, &stop)));
        }
        let outcome = work();
        drop(senders);
        outcome?;
        threads
            .into_iter()
            .try_for_each(|it| it.join().ok().context("a load panicked")?)
    })
}

/// Repeats a command until the sender of `stop` is dropped. A restart of a node may fail single runs.
fn repeat(
    operator: &Operator,
    folder: &Path,
    command: &str,
    stop: &mpsc::Receiver<()>,
) -> Result<()> {
    let (mut passed, mut failed) = (0, 0);
    while stop.try_recv() == Err(TryRecvError::Empty) {
        let stat = rustix::fs::statvfs(folder)?;
        ensure!(
            stat.f_bavail * stat.f_frsize > MIN_FREE_BYTES,
            "the disk of {} is nearly full",
            folder.display()
        );
        if command.starts_with("consume") {
            evict_backlog(folder)?;
        }
        match must(operator.command(command).stdout(Stdio::null())) {
            Ok(_) => passed += 1,
            Err(error) => {
                println!("  {error:#}");
                failed += 1;
                thread::sleep(RETRY_PAUSE);
            }
        }
    }
    println!("  dlog {command}: {passed} runs passed, {failed} failed");
    ensure!(passed > failed, "`{command}` gave too little load");
    Ok(())
}

/// Removes the backlog's segments from the page cache.
fn evict_backlog(folder: &Path) -> Result<()> {
    let script =
        r#"for file in node-*/backlog-*/*.log; do dd if="$file" iflag=nocache count=0; done"#;
    must(Command::new("sh").args(["-c", script]).current_dir(folder)).map(drop)
}
