//! Runs Rust tests side by side, each in its own process, and reports their times.
//!
//! `cargo test` runs one test program at a time, and measures no single test. cargo-nextest does both, but a machine with only
//! Rust would have to compile it first.

use std::cmp::Reverse;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use dlog_test_clients::process::Guarded;
use dlog_test_clients::steps::Steps;
use tempfile::NamedTempFile;

use super::catalog::Test;
use super::pool;

/// Ends a test that hangs, so that the summary names it.
const TIME_LIMIT: Duration = Duration::from_secs(20 * 60);

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Number of the slowest tests that are printed.
const SLOWEST_SHOWN: usize = 10;

// Bounds of the causes that are repeated before the totals.
const MAX_CAUSES: usize = 10;
const MAX_CAUSE_LINES: usize = 12;
const MAX_PANIC_LINES: usize = 6;
const MAX_LINE_CHARS: usize = 300;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Passed,
    Ignored,
    Failed,
}

struct Finished {
    id: String,
    verdict: Verdict,
    took: Duration,
    /// The lines of the output that explain a failure.
    cause: Option<String>,
}

/// Runs a suite as one step. `RUST_TEST_THREADS` may lower the number of workers.
pub fn run(steps: &mut Steps, suite: &str, tests: &[Test], workers: usize) {
    run_staggered(steps, suite, tests, workers, |_| ());
}

/// Like [`run`], but each worker first calls `wait_for_turn` with its index.
pub fn run_staggered(
    steps: &mut Steps,
    suite: &str,
    tests: &[Test],
    workers: usize,
    wait_for_turn: impl Fn(usize) + Sync,
) {
    let limit = std::env::var("RUST_TEST_THREADS").unwrap_or_default();
    let workers = workers.min(limit.parse().unwrap_or(usize::MAX));
    steps.step(&format!("{suite} tests"), |root| {
        println!("running {} tests", tests.len());
        let started = Instant::now();
        let mut finished =
            pool::map_staggered(tests, workers, wait_for_turn, |test| run_one(root, test));
        finished.sort_by_key(|test| Reverse(test.took));
        report_times(root, suite, &finished)?;
        print!("{}", causes(&finished));
        conclude(&finished, started.elapsed())
    });
}

/// Runs a test, and prints its result in one piece.
fn run_one(root: &Path, test: &Test) -> Finished {
    let (id, folder) = (test.id(), root.join(&test.folder));
    let mut command = Command::new(&test.program);
    command
        .args(["--exact", "--nocapture", "--color=never"])
        .arg(&test.name)
        .env("CARGO_MANIFEST_DIR", &folder)
        .current_dir(&folder);
    let started = Instant::now();
    let result = output_of(&mut command, TIME_LIMIT).and_then(|output| judge(&output));
    let took = started.elapsed();
    let cause = result
        .as_ref()
        .err()
        .map(|error| cause(&format!("{error:#}")));
    let (verdict, text) = result.unwrap_or_else(|error| {
        (
            Verdict::Failed,
            format!("FAILED\n{error:#}\nagain: {command:?}\n"),
        )
    });
    println!("test {id} ... {text}");
    Finished {
        id,
        verdict,
        took,
        cause,
    }
}

/// Returns the output of a program that succeeds in time. An error contains the output too.
fn output_of(command: &mut Command, limit: Duration) -> Result<String> {
    // A pipe would stay open if the test left a server behind.
    let log = NamedTempFile::new()?;
    command
        .stdin(Stdio::null())
        .stdout(log.as_file().try_clone()?)
        .stderr(log.as_file().try_clone()?);
    let mut child = Guarded(command.spawn().context("cannot start the test")?);
    let started = Instant::now();
    while child.try_wait()?.is_none() && started.elapsed() < limit {
        thread::sleep(POLL_INTERVAL);
    }
    let status = child.try_wait()?;
    let output = String::from_utf8_lossy(&fs::read(log.path())?).into_owned();
    let status =
        status.with_context(|| format!("{output}the test did not end within {limit:?}"))?;
    ensure!(status.success(), "{output}the test failed ({status})");
    Ok(output)
}

/// Returns the verdict and the text to print. The exit code 0 is not enough: a program also has it if it has run no test.
fn judge(output: &str) -> Result<(Verdict, String)> {
    let (_, counts) = output.rsplit_once("test result: ").unwrap_or_default();
    if counts.contains(" 1 passed;") {
        let skips = output.lines().filter(|line| line.contains("SKIPPED "));
        let lines: Vec<&str> = ["ok"].into_iter().chain(skips).collect();
        Ok((Verdict::Passed, lines.join("\n")))
    } else if counts.contains(" 1 ignored;") {
        Ok((Verdict::Ignored, "ignored".to_owned()))
    } else {
        bail!("{output}the program reported no result for the test")
    }
}

/// Writes the times of all tests into a file, and prints the first ones.
fn report_times(root: &Path, suite: &str, slowest_first: &[Finished]) -> Result<()> {
    let line = |test: &Finished| format!("{:>8.2} s  {}\n", test.took.as_secs_f64(), test.id);
    let mut lines: Vec<String> = slowest_first.iter().map(line).collect();
    let folder = root.join("target/test-times");
    fs::create_dir_all(&folder)?;
    let file = folder.join(format!("{suite}.txt"));
    fs::write(&file, lines.concat())?;
    lines.truncate(SLOWEST_SHOWN);
    println!(
        "\nThe slowest tests of {}:\n{}",
        file.display(),
        lines.concat()
    );
    Ok(())
}

/// Extracts the panics and the returned error from the output of a failed test. Without them it takes the last lines.
fn cause(output: &str) -> String {
    let is_start = |line: &str| line.contains("panicked at ") || line.starts_with("Error: ");
    let is_end = |line: &str| {
        ["stack backtrace:", "note: run with", "FAILED"]
            .iter()
            .any(|end| line.starts_with(end))
    };
    let all: Vec<_> = output.lines().filter(|line| !line.is_empty()).collect();
    let panics = all
        .chunk_by(|_, next| !is_start(next) && !is_end(next))
        .filter(|part| is_start(part[0]));
    let mut lines: Vec<_> = panics
        .flat_map(|part| part.iter().take(MAX_PANIC_LINES))
        .collect();
    if lines.is_empty() {
        lines.extend(&all[all.len().saturating_sub(MAX_PANIC_LINES)..]);
    } else if lines.len() > MAX_CAUSE_LINES {
        // The first panic is often the origin, and the last one is that of the test.
        lines.drain(MAX_CAUSE_LINES / 2..lines.len() - MAX_CAUSE_LINES / 2);
    }
    lines
        .iter()
        .map(|line| format!("    {line:.MAX_LINE_CHARS$}\n"))
        .collect()
}

/// Repeats the causes of failures, because CI shows only the end of a long output.
fn causes(finished: &[Finished]) -> String {
    let text = |test: &Finished| Some(format!("{} failed:\n{}\n", test.id, test.cause.as_ref()?));
    finished.iter().filter_map(text).take(MAX_CAUSES).collect()
}

/// Prints the totals in the format of `cargo test`. The error names the failed tests.
fn conclude(finished: &[Finished], took: Duration) -> Result<()> {
    let [passed, failed, ignored] =
        [Verdict::Passed, Verdict::Failed, Verdict::Ignored].map(|verdict| {
            let tests = finished.iter().filter(|test| test.verdict == verdict);
            tests.map(|test| test.id.as_str()).collect::<Vec<_>>()
        });
    println!(
        "test result: {}. {} passed; {} failed; {} ignored; 0 measured; 0 filtered out; finished in {:.2}s",
        if failed.is_empty() { "ok" } else { "FAILED" },
        passed.len(),
        failed.len(),
        ignored.len(),
        took.as_secs_f64()
    );
    ensure!(failed.is_empty(), "{}", failed.join(", "));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_test_that_has_run_passes() {
        let result = |passed: u8, ignored: u8| {
            judge(&format!(
                "SKIPPED a: no root\ntest result: ok. {passed} passed; 0 failed; {ignored} ignored; 0 measured"
            ))
        };
        assert_eq!(
            result(1, 0).unwrap(),
            (Verdict::Passed, "ok\nSKIPPED a: no root".to_owned())
        );
        assert_eq!(result(0, 1).unwrap().0, Verdict::Ignored);
        assert!(result(0, 0).is_err());
        assert!(judge("running 1 test\n").is_err());
    }

    #[test]
    fn a_failure_has_both_streams_and_a_hanging_test_is_ended() {
        let error = |script: &str, limit: Duration| {
            let result = output_of(Command::new("sh").args(["-c", script]), limit);
            result.unwrap_err().to_string()
        };
        assert!(error("echo a; echo b >&2; exit 1", TIME_LIMIT).starts_with("a\nb\n"));
        assert!(error("exec sleep 600", Duration::ZERO).contains("did not end"));
    }

    #[test]
    fn a_cause_has_the_panic_or_else_the_last_lines() {
        let noise = "noise\n".repeat(50);
        let output =
            format!("{noise}thread 'a' panicked at a.rs:1:2:\nleft: 1\nstack backtrace:\n{noise}");
        assert_eq!(
            cause(&output),
            "    thread 'a' panicked at a.rs:1:2:\n    left: 1\n"
        );
        assert_eq!(
            cause(&format!("Error: no leader\nFAILED\n{noise}")),
            "    Error: no leader\n"
        );
        assert!(cause(&format!("{noise}did not end")).ends_with("    noise\n    did not end\n"));
    }

    #[test]
    fn causes_are_bounded_and_keep_the_first_and_the_last_panic() {
        let panic = |line| format!("panicked at a.rs:{line}:\n{}\n", "é".repeat(1000));
        let output: String = (0..100).map(panic).collect();
        let failed = |number| Finished {
            id: format!("test_{number}"),
            verdict: Verdict::Failed,
            took: Duration::ZERO,
            cause: Some(cause(&output)),
        };
        let text = causes(&Vec::from_iter((0..50).map(failed)));
        assert!(
            text.starts_with("test_0 failed:\n    panicked at a.rs:0:\n")
                && text.contains("a.rs:99:")
        );
        assert_eq!(text.lines().count(), MAX_CAUSES * (MAX_CAUSE_LINES + 2));
        assert!(
            text.lines()
                .all(|line| line.trim().chars().count() <= MAX_LINE_CHARS)
        );
    }
}
