//! `cargo xtask grpc`: the programs in `examples/`, in Python and in Go, against three nodes, one of which is killed.
//!
//! Each writes numbers to a topic of its own, and reads those of the other one. The node that is killed is the one that both talk
//! to, and leads a partition. Every number must be there once, and those of a partition in their order. Then one of them shares a
//! group with a Kafka client (`group`). The queue workers in Python and Node.js follow (`workers`). Last, the
//! programs meet an oversized record and a frozen node (`resilience`).
//!
//! A second cluster runs the programs of the last release in the same way, with the `proto` files of that release.

mod group;
mod resilience;
mod workers;

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read, Write as _};
use std::path::{Path, PathBuf};
use std::process::{ChildStdin, Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;

use crate::cluster::Cluster;
use crate::compat::clients::{self, Client, Prepared};
use crate::manual::Manual;
use crate::process::{Guarded, is_installed, must};
use crate::server;
use crate::steps::{Outcome, Steps};

/// Options of `cargo xtask grpc`.
#[derive(Clone, Debug, Args)]
pub struct GrpcOptions {
    /// Count of numbers that each program writes.
    #[arg(long, default_value_t = 100_000)]
    pub lines: usize,
    /// Fail when a toolchain is missing.
    #[arg(long)]
    pub all: bool,
    /// The server's program instead of the one that cargo builds.
    #[arg(long, env = "DLOG_BIN")]
    pub dlog: Option<PathBuf>,
}

const NODES: usize = 3;
const PARTITIONS: usize = 3;
/// Count of numbers that each program of the last release writes.
const RELEASED_LINES: usize = 5_000;
/// A long timeout, so that a slow node does not count as dead. A killed node is detected at once anyway.
const SETTINGS: [(&str, &str); 2] = [
    ("broker.session.timeout.ms", "30000"),
    ("group.share.min.record.lock.duration.ms", "1000"),
];
/// No program is slower than this.
const PROGRAM_TIMEOUT: Duration = Duration::from_secs(120);

/// A program of `examples/`, ready to run.
struct Example {
    name: &'static str,
    command: Vec<String>,
    /// Builds its arguments.
    arguments: fn(command: &str, topic: &str, nodes: &str, count: usize) -> Vec<String>,
}

/// Runs it as one step.
pub fn run(steps: &mut Steps, options: &GrpcOptions) {
    steps.record("grpc", |root| {
        for (program, flag) in [
            ("python3", "--version"),
            ("go", "version"),
            ("npm", "--version"),
        ] {
            if !is_installed(program, flag) {
                let missing = format!("{program} is not installed");
                return Ok(match options.all {
                    true => Outcome::Failed(missing),
                    false => Outcome::Skipped(missing),
                });
            }
        }
        let dlog = match &options.dlog {
            Some(program) => program.clone(),
            None => server::build(root)?,
        };
        if let Prepared::Missing(missing) = clients::prepare(root, Client::Kcat)? {
            return Ok(match options.all {
                true => Outcome::Failed(missing),
                false => Outcome::Skipped(missing),
            });
        }
        run_examples(&dlog, root, root, options.lines)?;
        run_examples(&dlog, root, Manual::released(root)?.path(), RELEASED_LINES)
            .context("the released examples")?;
        Ok(Outcome::Passed)
    });
}

fn run_examples(dlog: &Path, root: &Path, manual: &Path, lines: usize) -> Result<()> {
    let examples = prepare(root, manual)?;
    let directory = root.join("target/compat/grpc-nodes");
    if directory.exists() {
        std::fs::remove_dir_all(&directory)?;
    }
    let mut cluster = Cluster::start_here(dlog, &directory, NODES, &SETTINGS)?;
    through_a_kill(&mut cluster, &examples, lines)
        .and_then(|()| group::through_a_kill(&mut cluster, &examples[0]))
        .and_then(|()| workers::run(root, manual, &cluster))
        .and_then(|()| {
            // The programs of the last release state no message limit.
            if manual != root {
                return Ok(());
            }
            resilience::run(&mut cluster, &examples, workers::commands(root, manual)?)
        })
        .with_context(|| format!("its files are in {}", directory.display()))?;
    cluster.stop()
}

/// Installs the examples ahead of a run.
///
/// # Errors
/// When a toolchain is missing, or an installation fails.
pub fn install(root: &Path) -> Result<()> {
    workers::install_node_example(root, root)?;
    prepare(root, root).map(drop)
}

/// Installs the dependencies of the example in Python into the target folder. Returns the interpreter.
pub(crate) fn python(root: &Path) -> Result<PathBuf> {
    let requirements = [root.join("examples/python/requirements.txt")];
    crate::python::environment(&root.join("target/compat/grpc"), &requirements)
}

/// Installs the dependencies of the programs into the target folder.
fn prepare(root: &Path, manual: &Path) -> Result<[Example; 2]> {
    let examples = manual.join("examples");
    let python = python(root)?.display().to_string();
    // Python's package has a protoc, too.
    let protoc = format!("{python} -m grpc_tools.protoc");
    must(Command::new(examples.join("go/generate.sh")).env("PROTOC", protoc))?;
    let program = root.join("target/compat/grpc/lines-go");
    let mut build = Command::new("go");
    build
        .args(["build", "-mod=readonly", "-o"])
        .arg(&program)
        .arg(".");
    must(build.current_dir(examples.join("go")))?;
    Ok([
        Example {
            name: "python",
            command: vec![
                python,
                examples.join("python/lines.py").display().to_string(),
            ],
            arguments: |command, topic, nodes, count| {
                let count = count.to_string();
                [command, topic, "--nodes", nodes, "--count", &count]
                    .map(str::to_owned)
                    .into()
            },
        },
        Example {
            name: "go",
            command: vec![program.display().to_string()],
            arguments: |command, topic, nodes, count| {
                let count = count.to_string();
                let flags = ["-topic", topic, "-nodes", nodes, "-count", &count, command];
                flags.map(str::to_owned).into()
            },
        },
    ])
}

fn through_a_kill(cluster: &mut Cluster, examples: &[Example; 2], lines: usize) -> Result<()> {
    for example in examples {
        cluster.create_topic(example.name, PARTITIONS)?;
    }
    let (victim, nodes) = leader_first(cluster, examples[0].name)?;
    let half = lines / 2;
    let mut writers = Vec::new();
    for example in examples {
        let mut writer = example.start("produce", example.name, &nodes, 0)?;
        let input = writer.stdin.take().context("standard input is piped")?;
        writers.push((example, writer, write_numbers(input, 0..half)?));
    }
    println!("killing node {victim} under {nodes}");
    cluster.kill(victim)?;
    for (example, mut writer, input) in writers {
        drop(write_numbers(input, half..lines)?);
        let status = crate::wait_for("a producer to end", || writer.try_wait().ok().flatten())?;
        ensure!(
            status.success(),
            "the {} producer failed ({status})",
            example.name
        );
    }
    for (example, other) in [(&examples[0], &examples[1]), (&examples[1], &examples[0])] {
        let read = read(example, other.name, &nodes, lines);
        let read = read.with_context(|| format!("{} reads {}", example.name, other.name))?;
        judge(&read, lines).with_context(|| format!("written by {}", other.name))?;
        println!(
            "{}: {lines} numbers, each once, as {} reads them",
            other.name, example.name
        );
    }
    cluster.launch(victim)?;
    cluster.until_whole()?;
    Ok(())
}

/// The node that leads the first partition of a topic, and the addresses of all nodes. Programs connect to that node first.
fn leader_first(cluster: &Cluster, topic: &str) -> Result<(usize, String)> {
    let leader = cluster.partitions(topic)?[0].leader;
    let places = cluster.places()?;
    let place = *places.get(&leader).context("the leader is a node")?;
    let nodes: Vec<String> = (0..NODES)
        .map(|at| format!("{}:9640", cluster.network().address((place + at) % NODES)))
        .collect();
    Ok((place, nodes.join(",")))
}

impl Example {
    fn start(&self, command: &str, topic: &str, nodes: &str, count: usize) -> Result<Guarded> {
        self.start_with(&(self.arguments)(command, topic, nodes, count))
    }

    fn start_with(&self, arguments: &[String]) -> Result<Guarded> {
        let (program, first) = self.command.split_first().context("a program")?;
        let child = Command::new(program)
            .args(first)
            .args(arguments)
            // With this variable, Python would hide a missing flush before a commit.
            .env_remove("PYTHONUNBUFFERED")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .with_context(|| format!("cannot start {program}"))?;
        Ok(Guarded(child))
    }
}

/// Writes numbers in a thread of its own, because a program that does not read would block this
/// one. Returns the input.
fn write_numbers(mut input: ChildStdin, numbers: std::ops::Range<usize>) -> Result<ChildStdin> {
    let (sender, written) = mpsc::channel();
    thread::spawn(move || {
        let text: String = numbers.map(|number| format!("{number}\n")).collect();
        let result = input.write_all(text.as_bytes()).map(|()| input);
        // After the timeout the receiver is gone.
        let _ = sender.send(result);
    });
    let written = written.recv_timeout(PROGRAM_TIMEOUT);
    Ok(written.context("a producer does not read its input")??)
}

/// The lines that a program prints from now on.
fn lines_of(program: &mut Guarded) -> Result<mpsc::Receiver<String>> {
    let output = program.stdout.take().context("standard output is piped")?;
    Ok(read_lines(output))
}

fn read_lines(output: impl Read + Send + 'static) -> mpsc::Receiver<String> {
    let (sender, lines) = mpsc::channel();
    thread::spawn(move || {
        for line in BufReader::new(output).lines().map_while(Result::ok) {
            if sender.send(line).is_err() {
                break;
            }
        }
    });
    lines
}

/// The records of a topic as a program reads them, by partition and offset.
fn read(
    example: &Example,
    topic: &str,
    nodes: &str,
    count: usize,
) -> Result<BTreeMap<(i32, i64), usize>> {
    let mut reader = example.start("consume", topic, nodes, count)?;
    let lines = lines_of(&mut reader)?;
    let mut read = BTreeMap::new();
    loop {
        let line = match lines.recv_timeout(PROGRAM_TIMEOUT) {
            Ok(line) => line,
            Err(mpsc::RecvTimeoutError::Disconnected) => return Ok(read),
            Err(mpsc::RecvTimeoutError::Timeout) => bail!("{} of {count} came", read.len()),
        };
        let mut fields = line.split('\t');
        let mut field = || {
            fields
                .next()
                .with_context(|| format!("{line:?} has 3 fields"))
        };
        let (partition, offset, value) = (field()?, field()?, field()?);
        read.insert((partition.parse()?, offset.parse()?), value.parse()?);
    }
}

/// Checks that each number was read once, and that numbers ascend in each partition.
fn judge(read: &BTreeMap<(i32, i64), usize>, lines: usize) -> Result<()> {
    let mut last: BTreeMap<i32, usize> = BTreeMap::new();
    let mut seen = vec![0_u32; lines];
    for ((partition, offset), value) in read {
        let count = seen.get_mut(*value).context("a number that nobody wrote")?;
        *count += 1;
        ensure!(
            *count == 1,
            "{value} is there again at {partition}:{offset}"
        );
        if let Some(last) = last.insert(*partition, *value) {
            ensure!(
                last < *value,
                "{value} comes after {last} at {partition}:{offset}"
            );
        }
    }
    let missing = seen.iter().position(|count| *count == 0);
    ensure!(missing.is_none(), "{missing:?} is missing");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_judge_finds_faults() {
        let read = |values: &[usize]| -> BTreeMap<(i32, i64), usize> {
            (0..)
                .map(|at| (0, at))
                .zip(values.iter().copied())
                .collect()
        };
        assert!(judge(&read(&[0, 1, 2]), 3).is_ok());
        for wrong in [&[0, 1][..], &[0, 1, 1, 2], &[1, 0, 2], &[0, 1, 2, 3]] {
            assert!(judge(&read(wrong), 3).is_err(), "{wrong:?}");
        }
    }
}
