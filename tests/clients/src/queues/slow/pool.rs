//! Worker processes with default client settings. Each runs one job at a time, and is replaced when it exits.
//!
//! The value of a job is `ID MS`: its number and its duration. A job of 0 ms crashes its worker. A worker prints
//! `start ID MS TIME` before a job and `done ID MS TIME` after it, with the time in Unix ms. The group has the name of its topic.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::cluster::Cluster;
use crate::compat::clients::environment;
use crate::process::Guarded;
use crate::queues::{Bench, spawn};

const JOB_SCRIPT: &str = r#"read id ms
echo "start $id $ms $(date +%s%3N)"
if [ "$ms" = 0 ]; then kill -9 $PPID; exit 1; fi
sleep "${ms}e-3"
echo "done $id $ms $(date +%s%3N)""#;

/// More exits of workers mean that they cannot start.
const MAX_EXITS: usize = 30;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Client {
    Java,
    /// With `share.acquire.mode=record_limit` and one record per poll.
    JavaRecordLimit,
    Franz,
    Librdkafka,
    Grpc,
    Exec,
}

impl Client {
    pub const ALL: [Self; 6] = [
        Self::Java,
        Self::JavaRecordLimit,
        Self::Franz,
        Self::Librdkafka,
        Self::Grpc,
        Self::Exec,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Java => "java",
            Self::JavaRecordLimit => "java-record-limit",
            Self::Franz => "franz-go",
            Self::Librdkafka => "librdkafka",
            Self::Grpc => "grpc",
            Self::Exec => "exec",
        }
    }

    pub fn command(self, bench: &Bench, cluster: &Cluster) -> Result<Command> {
        let (bootstrap, group) = (cluster.bootstrap(), self.name());
        let python = |interpreter: PathBuf, addresses: &str| {
            let mut python = Command::new(interpreter);
            python.arg(bench.root.join("tests/queues/python/slow.py"));
            python.args([self.name(), addresses]);
            python
        };
        let mut command = match self {
            Self::Java | Self::JavaRecordLimit => bench.java("slow", &bootstrap),
            Self::Franz => bench.go("slow", &bootstrap),
            Self::Librdkafka => python(environment(&bench.root)?, &bootstrap),
            Self::Grpc => python(
                crate::grpc::python(&bench.root)?,
                &bootstrap.replace(":9092", ":9640"),
            ),
            Self::Exec => {
                cluster.command(&["consume", "--share-group", group, "--exec", JOB_SCRIPT])
            }
        };
        command.arg(group);
        if self == Self::JavaRecordLimit {
            command.args([
                "share.acquire.mode",
                "record_limit",
                "max.poll.records",
                "1",
            ]);
        }
        Ok(command)
    }
}

/// A line of a worker.
#[derive(Clone, Copy, Debug)]
pub(super) struct Event {
    pub is_done: bool,
    pub id: usize,
    pub duration_ms: u64,
    pub time_ms: u64,
}

/// The workers of one group. Dropping it kills them.
pub(super) struct Pool {
    command: Command,
    output: PathBuf,
    running: Vec<Guarded>,
    exits: usize,
}

impl Pool {
    pub fn start(command: Command, output: PathBuf, workers: usize) -> Result<Self> {
        let mut pool = Self {
            command,
            output,
            running: Vec::new(),
            exits: 0,
        };
        (0..workers).try_for_each(|_| pool.add())?;
        Ok(pool)
    }

    fn add(&mut self) -> Result<()> {
        let append = |path| File::options().create(true).append(true).open(path);
        self.command
            .stderr(append(self.output.with_extension("err"))?);
        let output = append(self.output.clone())?;
        self.running.push(spawn(&mut self.command, output)?);
        Ok(())
    }

    /// Kills the oldest worker with SIGKILL, and starts a new one.
    pub fn replace_oldest(&mut self) -> Result<()> {
        drop(self.running.remove(0));
        self.add()
    }

    pub fn replace_exited(&mut self) -> Result<()> {
        let count = self.running.len();
        self.running
            .retain_mut(|it| matches!(it.try_wait(), Ok(None)));
        self.exits += count - self.running.len();
        ensure!(
            self.exits <= MAX_EXITS,
            "the workers keep exiting: see {}",
            self.output.with_extension("err").display()
        );
        (self.running.len()..count).try_for_each(|_| self.add())
    }

    /// Number of workers that have exited by themselves.
    pub fn exits(&self) -> usize {
        self.exits
    }

    pub fn events(&self) -> Result<Vec<Event>> {
        let text = fs::read_to_string(&self.output)?;
        let complete = text.rsplit_once('\n').map_or("", |it| it.0);
        let parse = |line: &str| {
            let mut words = line.split(' ');
            Some(Event {
                is_done: words.next()? == "done",
                id: words.next()?.parse().ok()?,
                duration_ms: words.next()?.parse().ok()?,
                time_ms: words.next()?.parse().ok()?,
            })
        };
        let lines = complete.lines();
        lines
            .map(|it| parse(it).with_context(|| format!("the line {it:?}")))
            .collect()
    }
}
