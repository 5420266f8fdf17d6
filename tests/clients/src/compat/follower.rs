//! Programs of real clients that read a topic until they are killed.

use std::ffi::OsString;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use super::clients::{Client, Prepared};
use crate::process::Guarded;
use crate::retry;

/// The clients whose programs know their position behind a gap.
const WITH_POSITIONS: [&str; 5] = ["java-4", "java-3", "kafka-python", "aiokafka", "kafka-go"];

/// A client's program that prints a line for each record, and `end` at the end of the log. Dropping it kills the program.
pub(crate) struct Follower {
    name: &'static str,
    output: PathBuf,
    _child: Guarded,
}

impl Follower {
    /// Starts the program at the beginning of a topic with two partitions.
    pub(crate) fn start(
        folder: &Path,
        name: &'static str,
        command: &[OsString],
        bootstrap: &str,
        topic: &str,
    ) -> Result<Self> {
        let (program, first) = command.split_first().context("an empty command")?;
        let output = folder.join(format!("{name}.out"));
        let child = Command::new(program)
            .args(first)
            .args(["follow", bootstrap, topic])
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

    /// Waits until the program has printed this line. Returns all its lines.
    pub(crate) fn until_printed_line(&self, expected: &str) -> Result<Vec<String>> {
        retry(self.name, || {
            let text = fs::read_to_string(&self.output)?;
            let lines: Vec<_> = text.lines().map(str::to_owned).collect();
            ensure!(
                lines.iter().any(|line| line == expected),
                "it has read {lines:?}"
            );
            Ok(lines)
        })
    }

    /// Waits until the program has printed these lines, and no others. The order counts within a partition.
    pub(crate) fn until_printed(&self, expected: &[String]) -> Result<()> {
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
pub(crate) fn programs(prepared: &[(Client, Prepared)]) -> Vec<(&'static str, Vec<OsString>)> {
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
