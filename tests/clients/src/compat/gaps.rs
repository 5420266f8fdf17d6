//! Real clients read a topic with the gaps that two restores leave. Each must get each record once, and those that wait for the
//! end of the log must reach it.
//!
//! Partition 0 has ten records before its gaps, and partition 1 has none.

use std::ffi::OsString;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};

use super::clients::{Client, Prepared};
use super::follower::{Follower, programs};
use crate::operator::{Operator, input};
use crate::process::must;
use crate::server::ServerOptions;

const TOPIC: &str = "gaps";

/// Number of records before the gaps.
const RECORDS: usize = 10;

fn produce(operator: &Operator, partition: usize, lines: &str) -> Result<()> {
    let mut command = operator.command(&format!("produce {TOPIC} --partition {partition}"));
    must(command.stdin(input(lines)?)).map(drop)
}

fn make_gaps(operator: &Operator) -> Result<()> {
    operator.create_topic(TOPIC, 2)?;
    let values: Vec<_> = (0..RECORDS).map(|number| number.to_string()).collect();
    produce(operator, 0, &values.join("\n"))?;
    for backup in ["first", "second"] {
        operator.run(&format!("backup create {backup}"))?;
        operator.run(&format!("topic delete {TOPIC}"))?;
        operator.run(&format!("topic restore {TOPIC} --backup {backup}"))?;
    }
    Ok(())
}

/// Starts a server of `program`, and lets the clients read.
///
/// # Errors
/// When a client reads a record twice or never, or does not reach the end.
pub fn run(root: &Path, program: &Path, prepared: &[(Client, Prepared)]) -> Result<()> {
    let folder = root.join("target/compat/gaps");
    if folder.exists() {
        fs::remove_dir_all(&folder)?;
    }
    let server = ServerOptions::of(program, folder.join("node"))
        .set("dlog.remote.url", folder.join("store").display())
        .set("group.initial.rebalance.delay.ms", 0)
        .start()?;
    let bootstrap = server.kafka.to_string();
    let operator = Operator {
        program: program.to_owned(),
        bootstrap: bootstrap.clone(),
        login: None,
    };
    make_gaps(&operator)?;
    let start = |(name, command): &(&'static str, Vec<OsString>)| {
        Follower::start(&folder, name, command, &bootstrap, TOPIC)
    };
    let programs = programs(prepared);
    let followers: Vec<_> = programs.iter().map(start).collect::<Result<_>>()?;
    let mut expected: Vec<_> = (0..RECORDS)
        .map(|number| format!("record 0 {number}"))
        .collect();
    followers
        .iter()
        .try_for_each(|one| one.until_printed(&expected))?;
    ensure!(
        operator.numbers(TOPIC)?.into_iter().eq(0..RECORDS),
        "dlog consume"
    );
    if prepared
        .iter()
        .any(|it| matches!(it, (Client::Kcat, Prepared::Program { .. })))
    {
        let mut kcat = Command::new("timeout");
        let read = must(kcat.args([
            "60", "kcat", "-C", "-e", "-q", "-t", TOPIC, "-b", &bootstrap,
        ]))?;
        ensure!(read.lines().count() == RECORDS, "kcat has read {read}");
    }

    for partition in 0..2 {
        produce(&operator, partition, "new")?;
        expected.push(format!("record {partition} new"));
    }
    followers
        .iter()
        .try_for_each(|one| one.until_printed(&expected))?;
    drop(followers);
    // Now the gaps lie between records.
    let again = programs.iter().filter(|(name, _)| *name == "kafka-go");
    again
        .map(start)
        .try_for_each(|one| one?.until_printed(&expected))
}
