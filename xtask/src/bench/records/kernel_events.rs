//! Counts the context switches and system calls of processes with `perf stat`. These counts vary far less than times.
//!
//! They include threads that start or end during the measurement, which the counters in `/proc` do not. Counting adds a little CPU
//! time to each event, for all contenders alike.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::process::{Command, Stdio};
use std::sync::LazyLock;

use anyhow::{Context, Result, ensure};
use dlog_test_clients::process::{Guarded, install_package, is_installed, must};

use super::figures::{Figures, Measure};

/// The events of `perf`, each with its measure.
const EVENTS: [(&str, Measure); 2] = [
    ("context-switches", Measure::ContextSwitchesPerRecord),
    ("raw_syscalls:sys_enter", Measure::SystemCallsPerRecord),
];

/// Whether this machine can count the events. If it cannot, the first use prints the reason.
static IS_AVAILABLE: LazyLock<bool> = LazyLock::new(|| {
    if !is_installed("perf", "--version") {
        install_package("linux-perf");
    }
    must(perf_stat().arg("true"))
        .inspect_err(|error| {
            println!("  counting context switches and system calls needs perf and root: {error:#}");
        })
        .is_ok()
});

fn perf_stat() -> Command {
    let mut perf = Command::new("perf");
    perf.args(["stat", "--field-separator", ","]);
    for (event, _) in EVENTS {
        perf.args(["--event", event]);
    }
    perf.env("LC_ALL", "C");
    perf
}

/// A running `perf stat`. Dropping it kills the process.
pub struct Counters(Guarded);

impl Counters {
    /// Starts counting. Returns `None` if this machine cannot.
    pub fn start(pids: &[u32]) -> Result<Option<Self>> {
        if !*IS_AVAILABLE {
            return Ok(None);
        }
        let pids: Vec<_> = pids.iter().map(u32::to_string).collect();
        // perf counts the processes while its command runs. `cat` echoes a line once it runs, and ends with its input.
        let mut command = perf_stat();
        command.args(["--pid", &pids.join(","), "cat"]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let child = command.stderr(Stdio::piped()).spawn();
        let mut perf = Guarded(child.context("cannot start perf")?);
        writeln!(perf.stdin.as_mut().context("perf has no input")?)?;
        let mut output = BufReader::new(perf.stdout.take().context("perf has no output")?);
        let has_started = output.skip_until(b'\n')? > 0;
        let mut counters = Self(perf);
        ensure!(has_started, "perf failed: {}", counters.stop()?);
        Ok(Some(counters))
    }

    /// Stops counting, and divides the counts by the number of records.
    pub fn per_record(mut self, records: u64) -> Result<Figures> {
        parse(&self.stop()?, records)
    }

    /// Returns the report of `perf`.
    fn stop(&mut self) -> Result<String> {
        drop(self.0.stdin.take());
        let mut report = String::new();
        let errors = self.0.stderr.as_mut().context("perf has no output")?;
        errors.read_to_string(&mut report)?;
        Ok(report)
    }
}

fn parse(report: &str, records: u64) -> Result<Figures> {
    let per_record = |(event, measure)| {
        // A line begins with the count, its unit and the event.
        let count = report.lines().find_map(|line| {
            let mut fields = line.split(',');
            let count: f64 = fields.next()?.parse().ok()?;
            (fields.nth(1)? == event).then_some(count)
        });
        let count = count.with_context(|| format!("perf did not count {event}: {report}"))?;
        Ok((measure, count / records as f64))
    };
    EVENTS.into_iter().map(per_record).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_are_divided_by_the_records_and_a_missing_count_is_an_error() {
        let switches = "600,,context-switches,5000,100.00,,\n";
        let report = format!("{switches}1500,,raw_syscalls:sys_enter,5000,100.00,,\n");
        let expected = Figures::from([
            (Measure::ContextSwitchesPerRecord, 6.0),
            (Measure::SystemCallsPerRecord, 15.0),
        ]);
        assert_eq!(parse(&report, 100).unwrap(), expected);
        let report = format!("{switches}<not counted>,,raw_syscalls:sys_enter,0,100.00,,\n");
        assert!(parse(&report, 100).is_err());
    }
}
