//! Runs many seeds in parallel, and groups their failures by kind.
//!
//! Each seed runs in its own process, so that the static state of an earlier run cannot affect it. The seed alone is then enough
//! to repeat a failure from a long search.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::process::{Command, Output, Stdio};
use std::{fmt, thread};

use anyhow::{Context as _, Result};
use parking_lot::Mutex;

use crate::Pairs;

/// The start of the line in which a run reports the features that have met on each of its topics.
pub const MET: &str = "met:";

/// Number of words at the start of a failure that determine its kind. The rest of a message usually describes the state.
const KIND_WORDS: usize = 14;

/// The result of a search.
#[derive(Debug, Default)]
pub struct Report {
    tried: usize,
    pairs: Pairs,
    /// The first line of each failure, by kind and seed.
    failures: BTreeMap<String, BTreeMap<u64, String>>,
}

/// Runs the `command` of each seed, `jobs` at a time, and prints the output of each run in one piece. A failure does not stop it.
///
/// # Errors
/// When a process cannot be started.
pub fn run(
    seeds: impl Iterator<Item = u64> + Send,
    jobs: usize,
    command: impl Fn(u64) -> Command + Sync,
) -> Result<Report> {
    let (seeds, report) = (Mutex::new(seeds), Mutex::new(Report::default()));
    let next_seed = || seeds.lock().next();
    let work = || -> Result<()> {
        while let Some(seed) = next_seed() {
            let output = command(seed).stdin(Stdio::null()).output();
            report
                .lock()
                .add(seed, &output.context("cannot start a simulation")?);
        }
        Ok(())
    };
    thread::scope(|scope| {
        let workers: Vec<_> = (0..jobs).map(|_| scope.spawn(work)).collect();
        workers
            .into_iter()
            .try_for_each(|it| it.join().ok().context("the search panicked")?)
    })?;
    Ok(report.into_inner())
}

/// The first line of the failure that a run has printed below its statistics. A run that hangs or crashes has none.
pub(crate) fn reported_failure(stdout: &str) -> Option<&str> {
    let mut lines = stdout.lines();
    lines.next().filter(|first| first.contains(" nodes: "))?;
    lines.next()
}

/// Removes the details in which failures with one cause differ: offsets, times, ids and the names of partitions.
fn kind_of(failure: &str) -> String {
    // The source line of a panic is no such detail.
    let is_detail =
        |word: &&str| word.contains(|it: char| it.is_ascii_digit()) && !word.contains(".rs:");
    let words = failure.split_whitespace().filter(|word| !is_detail(word));
    words.take(KIND_WORDS).collect::<Vec<_>>().join(" ")
}

impl Report {
    /// Whether all seeds have passed.
    pub fn is_success(&self) -> bool {
        self.failures.is_empty()
    }

    fn add(&mut self, seed: u64, output: &Output) {
        let [stdout, stderr] =
            [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
        eprint!("{stderr}");
        for line in stdout.lines() {
            match line.strip_prefix(MET) {
                Some(topics) => self
                    .pairs
                    .add(topics.split_whitespace().flat_map(str::parse)),
                None => println!("{line}"),
            }
        }
        self.tried += 1;
        if !output.status.success() {
            let mut lines = stdout.lines().chain(stderr.lines());
            let failure = reported_failure(&stdout).or_else(|| lines.find(|it| !it.is_empty()));
            let failure = failure.map_or_else(|| output.status.to_string(), str::to_owned);
            self.failures
                .entry(kind_of(&failure))
                .or_default()
                .insert(seed, failure);
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.pairs)?;
        if self.is_success() {
            return write!(f, "{} seeds without a failure", self.tried);
        }
        let mut kinds: Vec<_> = self.failures.values().collect();
        kinds.sort_by_key(|seeds| Reverse(seeds.len()));
        let failed: usize = kinds.iter().map(|seeds| seeds.len()).sum();
        write!(f, "{failed} of {} seeds failed:", self.tried)?;
        for kind in kinds {
            let seeds: Vec<_> = kind.keys().map(u64::to_string).collect();
            let example = kind.values().next().map_or("", String::as_str);
            write!(f, "\n  {example:.300}\n    seeds: {}", seeds.join(", "))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_continues_after_failures_and_groups_them() {
        let command = |seed| {
            let script = match seed {
                1 => "kill -9 $$",
                2 => "echo 'seed 2, 3 nodes: ...'; echo 'orders-0 lacks offset 17'; exit 1",
                4 => "echo 'seed 4, 1 nodes: ...'; echo 'table-1 lacks offset 5'; exit 1",
                _ => "true",
            };
            let mut shell = Command::new("sh");
            shell.args(["-c", script]);
            shell
        };
        let report = run(1..=5, 2, command).unwrap();
        let expected = "3 of 5 seeds failed:\n  orders-0 lacks offset 17\n    seeds: 2, 4\n  signal: 9 (SIGKILL)\n    seeds: 1";
        assert!(
            !report.is_success() && report.to_string().ends_with(expected),
            "{report}"
        );
    }
}
