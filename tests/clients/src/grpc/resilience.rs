//! The examples report a record above their message limit and continue, and the Python ones notice a frozen node.

use std::process::{Command, Stdio};
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::{Example, PROGRAM_TIMEOUT, lines_of, read_lines};
use crate::cluster::Cluster;
use crate::operator::input;
use crate::process::{Guarded, must};
use crate::retry;

const TOPIC: &str = "large";

/// The examples need 10 s to notice a frozen node, and over a minute with gRPC's default ping timeout.
const MAX_DETECTION_TIME: Duration = Duration::from_secs(45);

/// In `readers` and in `workers`, the first program is the Python one.
pub(super) fn run(
    cluster: &mut Cluster,
    readers: &[Example; 2],
    workers: [Command; 2],
) -> Result<()> {
    let operator = cluster.operator();
    operator.create_topic(TOPIC, 1)?;
    let values = input(&format!("0\n{}\n0", "0".repeat(5 << 20)))?;
    must(
        operator
            .command(&format!("produce {TOPIC} -z zstd"))
            .stdin(values),
    )?;
    let node = format!("{}:9640", cluster.network().address(0));
    let mut running = Vec::new();
    for reader in readers {
        running.push(check_reader(reader, &node).context(reader.name)?);
    }
    for (name, command) in ["python-large", "node-large"].into_iter().zip(workers) {
        running.push(check_worker(cluster, name, command, &node).context(name)?);
    }

    cluster.pause(0)?;
    let deadline = Instant::now() + MAX_DETECTION_TIME;
    let mut python_programs = running.iter().step_by(2);
    let noticed = python_programs.try_for_each(|it| it.await_note("on the next node", deadline));
    cluster.resume(0)?;
    noticed.context("a frozen node goes unnoticed")
}

fn check_reader(reader: &Example, node: &str) -> Result<Running> {
    let (program, script) = reader.command.split_first().context("a program")?;
    let mut command = Command::new(program);
    // The flag has this form in both languages, and Go requires it before the verb.
    command.args(script).args(["--group", reader.name]);
    let running = Running::start(command.args((reader.arguments)("consume", TOPIC, node, 0)))?;
    running.expect_lines(["0\t0\t0", "0\t2\t0"])?;
    running.await_note("skipped 0/1", Instant::now() + PROGRAM_TIMEOUT)?;
    Ok(running)
}

fn check_worker(
    cluster: &Cluster,
    group: &str,
    mut command: Command,
    node: &str,
) -> Result<Running> {
    let operator = cluster.operator();
    operator.run(&format!(
        "topic create dlq.{group} --config errors.deadletterqueue.group.enable=true"
    ))?;
    operator.run(&format!(
        "group config {group} --set share.auto.offset.reset=earliest --set errors.deadletterqueue.topic.name=dlq.{group}"
    ))?;
    command.args([TOPIC, "--group", group, "--nodes", node, "--parallel", "3"]);
    let running = Running::start(&mut command)?;
    running.expect_lines(["finished 0/0 in attempt 1", "finished 0/2 in attempt 1"])?;
    retry("the dead letter of the large job", || {
        let read = format!("consume dlq.{group} --from beginning --template %h");
        let headers = operator.run(&read)?;
        ensure!(headers.contains("needs a message limit"), "{headers}");
        Ok(())
    })?;
    Ok(running)
}

struct Running {
    _process: Guarded,
    lines: Receiver<String>,
    /// The lines of standard error.
    notes: Receiver<String>,
}

impl Running {
    fn start(command: &mut Command) -> Result<Self> {
        let command = command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut process = Guarded(command.spawn()?);
        let stderr = process.stderr.take().context("standard error is piped")?;
        Ok(Self {
            lines: lines_of(&mut process)?,
            notes: read_lines(stderr),
            _process: process,
        })
    }

    /// Waits for two lines, in any order.
    fn expect_lines(&self, expected: [&str; 2]) -> Result<()> {
        let next = || self.lines.recv_timeout(PROGRAM_TIMEOUT).unwrap_or_default();
        let mut lines = [next(), next()];
        lines.sort();
        let notes = self.notes.try_iter();
        ensure!(lines == expected, "{lines:?} {:?}", Vec::from_iter(notes));
        Ok(())
    }

    fn await_note(&self, text: &str, deadline: Instant) -> Result<()> {
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let note = self.notes.recv_timeout(left);
            let note = note.with_context(|| format!("no message contains {text:?}"))?;
            if note.contains(text) {
                return Ok(());
            }
        }
    }
}
