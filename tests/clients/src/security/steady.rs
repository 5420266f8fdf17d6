//! The steady load: a program with a producer and a group member on one topic.
//!
//! Its arguments are `steady BOOTSTRAP TOPIC FIRST INTERVAL_MS BYTES`. The producer writes numbers from `FIRST` on, idempotent
//! and with `acks=all`. The group is named like the topic. The program stops at the end of its standard input, and prints:
//!
//! | line | meaning |
//! |---|---|
//! | `acked NUMBER LATENCY_MS` | a write was acknowledged |
//! | `read NUMBER` | the member received a record |
//! | `assigned` | a rebalance ended |
//! | `throttled API MS` | the library reported a throttle time for `produce` or `fetch` |
//! | `error TEXT` | the application saw an error other than a lost connection |

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};

use crate::process::{Guarded, ended};
use crate::retry;

/// The records of a producer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    pub(super) first: usize,
    /// Pause after each record.
    pub(super) interval_ms: usize,
    pub(super) size_bytes: usize,
}

impl Load {
    pub(super) const LIGHT: Self = Self {
        first: 0,
        interval_ms: 100,
        size_bytes: 10,
    };
}

/// The output of a program so far.
#[derive(Debug, Default)]
pub(super) struct Progress {
    pub(super) acked: BTreeSet<usize>,
    /// In the order of the acknowledgements.
    pub(super) latencies_ms: Vec<u64>,
    pub(super) read: BTreeSet<usize>,
    pub(super) assignments: usize,
    pub(super) max_produce_throttle_ms: u64,
    pub(super) max_fetch_throttle_ms: u64,
}

impl Progress {
    /// Fails at the first error in the output. Ignores an unfinished last line.
    fn parse(output: &str) -> Result<Self> {
        let mut all = Self::default();
        let (lines, _) = output.rsplit_once('\n').unwrap_or_default();
        for line in lines.lines() {
            match line.split(' ').collect::<Vec<_>>()[..] {
                ["acked", number, latency_ms] => {
                    all.acked.insert(number.parse()?);
                    all.latencies_ms.push(latency_ms.parse()?);
                }
                ["read", number] => drop(all.read.insert(number.parse()?)),
                ["assigned"] => all.assignments += 1,
                ["throttled", "produce", ms] => {
                    all.max_produce_throttle_ms = all.max_produce_throttle_ms.max(ms.parse()?);
                }
                ["throttled", "fetch", ms] => {
                    all.max_fetch_throttle_ms = all.max_fetch_throttle_ms.max(ms.parse()?);
                }
                _ => bail!("{line}"),
            }
        }
        Ok(all)
    }

    pub(super) fn max_latency_ms(&self) -> u64 {
        self.latencies_ms.iter().copied().max().unwrap_or_default()
    }
}

/// A running program. Dropping it kills the process.
pub(super) struct Steady {
    pub(super) topic: String,
    child: Guarded,
    output: PathBuf,
}

impl Steady {
    /// Starts a program. Its output goes to files in `folder`.
    pub(super) fn start(
        mut program: Command,
        bootstrap: &str,
        topic: &str,
        load: Load,
        folder: &Path,
    ) -> Result<Self> {
        let output = folder.join(format!("{topic}-{}.out", load.first));
        let child = program
            .args(["steady", bootstrap, topic])
            .args([load.first, load.interval_ms, load.size_bytes].map(|number| number.to_string()))
            .stdin(Stdio::piped())
            .stdout(File::create(&output)?)
            .stderr(File::create(output.with_extension("err"))?)
            .spawn()?;
        Ok(Self {
            topic: topic.to_owned(),
            child: Guarded(child),
            output,
        })
    }

    /// Fails if the client has seen an error.
    pub(super) fn progress(&self) -> Result<Progress> {
        Progress::parse(&fs::read_to_string(&self.output)?).with_context(|| self.topic.clone())
    }

    /// Waits for a condition. An error of the client ends the wait.
    pub(super) fn until(
        &self,
        what: &str,
        condition: impl Fn(&Progress) -> bool,
    ) -> Result<Progress> {
        retry(what, || match self.progress() {
            Ok(now) if !condition(&now) => {
                bail!(
                    "{}: {} records acknowledged, {} read",
                    self.topic,
                    now.acked.len(),
                    now.read.len()
                )
            }
            ended => Ok(ended),
        })?
    }

    /// Waits for a further acknowledgement, and until the member has read all records that were acknowledged by then.
    pub(super) fn until_round_trip(&self) -> Result<()> {
        let before = self.progress()?.acked.len();
        let written = self.until("a write", |now| now.acked.len() > before)?;
        self.until("a read", |now| now.read.is_superset(&written.acked))
            .map(drop)
    }

    /// Stops the program after its last acknowledgement.
    pub(super) fn stop(mut self) -> Result<Progress> {
        drop(self.child.stdin.take());
        let status = ended(&mut self.child).with_context(|| self.topic.clone())?;
        ensure!(status.success(), "{} ended with {status}", self.topic);
        self.progress()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_fails_and_an_unfinished_line_does_not_count() {
        assert_eq!(Progress::parse("read 1\nread 2").unwrap().read, [1].into());
        Progress::parse("acked 0 5\nerror timed out\nread 0\n").unwrap_err();
    }
}
