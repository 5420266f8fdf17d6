//! Real clients read a topic with the gaps that two restores leave. Each must get each record once, and those that wait for the
//! end of the log must reach it.
//!
//! Partition 0 has ten records before its gaps, and partition 1 has none.

use std::ffi::OsString;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use super::clients::{Client, Prepared};
use crate::operator::{Operator, input};
use crate::process::{Guarded, must};
use crate::retry;
use crate::server::ServerOptions;

const TOPIC: &str = "gaps";

/// Number of records before the gaps.
const RECORDS: usize = 10;

/// The clients whose programs know their position behind a gap.
const WITH_POSITIONS: [&str; 5] = ["java-4", "java-3", "kafka-python", "aiokafka", "kafka-go"];

/// A client's program that prints a line for each record, and `end` at the end of the log. Dropping it kills the program.
struct Follower {
    name: &'static str,
    output: PathBuf,
    _child: Guarded,
}

impl Follower {
    fn start(
        folder: &Path,
        name: &'static str,
        command: &[OsString],
        bootstrap: &str,
    ) -> Result<Self> {
        let (program, first) = command.split_first().context("an empty command")?;
        let output = folder.join(format!("{name}.out"));
        let child = Command::new(program)
            .args(first)
            .args(["follow", bootstrap, TOPIC])
            .env("PYTHONDONTWRITEBYTECODE", "1")
            .stdin(Stdio::null())
            .stdout(File::create(&output)?)
            .stderr(File::create(output.with_extension("err"))?)
            .spawn()?;
        Ok(Self {
            name,
            output,
            _child: Guarded(child),
        })
    }

    /// Waits until the program has printed these lines, and no others. The order counts within a partition.
    fn until_printed(&self, expected: &[String]) -> Result<()> {
        retry(self.name, || {
            let text = fs::read_to_string(&self.output)?;
            let mut lines: Vec<_> = text.lines().take(2 * expected.len()).collect();
            lines.sort_by_key(|line| line.split(' ').nth(1));
            let has_ended = lines.first() == Some(&"end");
            ensure!(
                has_ended || !WITH_POSITIONS.contains(&self.name),
                "it has not reached the end: {lines:?}"
            );
            ensure!(
                lines[usize::from(has_ended)..] == *expected,
                "it has read {lines:?}"
            );
            Ok(())
        })
    }
}

/// The programs of the clients. kcat has a check of its own, and kafka-go is in the program of franz-go.
fn programs(prepared: &[(Client, Prepared)]) -> Vec<(&'static str, Vec<OsString>)> {
    let mut programs = Vec::new();
    for (client, prepared) in prepared
        .iter()
        .filter(|(client, _)| *client != Client::Kcat)
    {
        let Prepared::Program { command, .. } = prepared else {
            continue;
        };
        programs.push((client.name(), command.clone()));
        if *client == Client::Franz {
            programs.push(("kafka-go", vec![command[0].clone(), "kafka-go".into()]));
        }
    }
    programs
}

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
        Follower::start(&folder, name, command, &bootstrap)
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
