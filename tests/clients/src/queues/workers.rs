//! Processes whose threads are members of a share group. Each client has the same program, in `tests/queues`.
//!
//! A record's value begins with a plan and a colon. The plan has a letter for each delivery, and its last letter repeats: `A`
//! accepts, `R` releases, `J` rejects, and `H` holds the record for too long before it accepts.
//!
//! A worker prints these lines for each poll with records. Times are Unix microseconds.
//!
//! | line | printed |
//! |---|---|
//! | `got WORKER TIME OFFSET COUNT LETTER KEY VALUE DUE` | for each record, before the work |
//! | `says WORKER TIME` | after the work, before the acknowledgements |
//! | `stored WORKER` or `failed WORKER REASON` | after the server's answer |

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Result, bail};

use super::history::{self, Delivery};
use super::{Bench, spawn};
use crate::compat::clients::environment;
use crate::process::Guarded;

/// The time for which `H` holds a record.
pub(super) const HOLD_MS: u64 = 5000;

/// A client with a share consumer.
#[derive(Clone, Copy, Debug)]
pub(super) enum Client {
    Java,
    Franz,
    Librdkafka,
}

impl Client {
    pub const ALL: [Self; 3] = [Self::Java, Self::Franz, Self::Librdkafka];

    pub fn name(self) -> &'static str {
        match self {
            Self::Java => "java",
            Self::Franz => "franz-go",
            Self::Librdkafka => "librdkafka",
        }
    }

    /// The command for workers of this client.
    pub fn command(self, bench: &Bench, bootstrap: &str) -> Result<Command> {
        Ok(match self {
            Self::Java => bench.java("work", bootstrap),
            Self::Franz => bench.go("work", bootstrap),
            Self::Librdkafka => {
                let mut python = Command::new(environment(&bench.root)?);
                python.arg(bench.root.join("tests/queues/python/workers.py"));
                python.args(["work", bootstrap]);
                python
            }
        })
    }
}

/// The processes of one group. Dropping it kills them.
pub(super) struct Workers {
    command: Command,
    /// The common beginning of the paths of their output.
    stem: PathBuf,
    /// The running processes, each with its number.
    running: Vec<(usize, Guarded)>,
    started: usize,
}

/// The task of the workers in one process.
#[derive(Clone, Copy)]
pub(super) struct Task<'a> {
    pub group: &'a str,
    pub topic: &'a str,
    pub threads: usize,
    /// The time that each record takes.
    pub work_ms: u64,
}

impl Workers {
    pub fn start(
        bench: &Bench,
        mut command: Command,
        task: Task,
        processes: usize,
    ) -> Result<Self> {
        command.args([task.group, task.topic, &task.threads.to_string()]);
        command.args([task.work_ms, HOLD_MS].map(|ms| ms.to_string()));
        let mut workers = Self {
            command,
            stem: bench.folder.join(task.group),
            running: Vec::new(),
            started: 0,
        };
        (0..processes).try_for_each(|_| workers.add())?;
        Ok(workers)
    }

    fn file(&self, process: usize, extension: &str) -> PathBuf {
        self.stem.with_extension(format!("{process}.{extension}"))
    }

    fn add(&mut self) -> Result<()> {
        let output = File::create(self.file(self.started, "out"))?;
        let errors = File::create(self.file(self.started, "err"))?;
        let process = spawn(self.command.stderr(errors), output)?;
        self.running.push((self.started, process));
        self.started += 1;
        Ok(())
    }

    /// Kills the oldest process with SIGKILL, and starts a new one.
    pub fn replace_oldest(&mut self) -> Result<()> {
        self.must_run()?;
        drop(self.running.remove(0));
        self.add()
    }

    /// Fails if a process has ended. A client must survive the failures of nodes.
    pub fn must_run(&mut self) -> Result<()> {
        for (number, process) in &mut self.running {
            if let Some(status) = process.try_wait()? {
                let number = *number;
                let errors = self.file(number, "err");
                bail!("workers have ended ({status}), see {}", errors.display());
            }
        }
        Ok(())
    }

    /// The deliveries so far to all processes, also to the killed ones.
    pub fn deliveries(&mut self) -> Result<Vec<Delivery>> {
        self.must_run()?;
        let mut deliveries = Vec::new();
        for process in 0..self.started {
            let lines = fs::read_to_string(self.file(process, "out"))?;
            deliveries.extend(history::deliveries(process, &lines)?);
        }
        Ok(deliveries)
    }

    /// The number of workers that have received a record.
    pub fn count_served(&mut self) -> Result<usize> {
        Ok(history::count_workers(&self.deliveries()?))
    }
}
