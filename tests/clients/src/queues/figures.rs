//! Samples of a measurement, and the output of the programs that measure.

use std::fmt;
use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

use super::spawn;
use crate::process::{Guarded, ended};

/// The longest wait for a line of a load.
const LINE_BOUND: Duration = Duration::from_secs(300);
const WATCH_INTERVAL: Duration = Duration::from_millis(50);

/// The values of one figure in several rounds. It prints as the median and the range.
#[derive(Clone, Debug, Default)]
pub(super) struct Samples(Vec<f64>);

impl Samples {
    pub fn push(&mut self, value: f64) {
        self.0.push(value);
        self.0.sort_by(f64::total_cmp);
    }

    /// NaN without values. That reaches no target.
    pub fn median(&self) -> f64 {
        self.0.get(self.0.len() / 2).copied().unwrap_or(f64::NAN)
    }
}

impl fmt::Display for Samples {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digits = formatter.precision().unwrap_or(0);
        write!(formatter, "{:.digits$}", self.median())?;
        match self.0[..] {
            [least, .., most] => write!(formatter, " ({least:.digits$}–{most:.digits$})"),
            _ => Ok(()),
        }
    }
}

/// The machine's load average of the last minute.
pub(super) fn load_average() -> Result<String> {
    let averages = fs::read_to_string("/proc/loadavg")?;
    Ok(averages.split(' ').next().unwrap_or_default().to_owned())
}

/// A running load of the Go program. Dropping it kills the process.
pub(super) struct Load {
    process: Guarded,
    lines: Receiver<String>,
}

impl Load {
    pub fn start(command: &mut Command) -> Result<Self> {
        let mut process = spawn(command, Stdio::piped())?;
        let output = process.stdout.take().context("the pipe was asked for")?;
        let (sender, lines) = mpsc::channel();
        let lines_of_output = BufReader::new(output).lines().map_while(Result::ok);
        thread::spawn(move || {
            lines_of_output
                .into_iter()
                .try_for_each(|line| sender.send(line))
        });
        Ok(Self { process, lines })
    }

    /// Waits for the next line, and calls `watch` meanwhile.
    pub fn line(&self, mut watch: impl FnMut() -> Result<()>) -> Result<String> {
        let begin = Instant::now();
        while begin.elapsed() < LINE_BOUND {
            watch()?;
            match self.lines.recv_timeout(WATCH_INTERVAL) {
                Ok(line) => return Ok(line),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => bail!("the load has failed"),
            }
        }
        bail!("the load has printed nothing for {LINE_BOUND:?}")
    }

    /// Waits for the end of the load.
    pub fn finish(mut self) -> Result<()> {
        ensure!(ended(&mut self.process)?.success(), "the load has failed");
        Ok(())
    }
}
