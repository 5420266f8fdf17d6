//! Loads from the clients of other projects, with their default settings: Kafka's Java clients, and librdkafka in kcat.

use std::ffi::OsString;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use dlog_test_clients::kafka::Distribution;
use dlog_test_clients::process::{Guarded, must};
use serde::Deserialize;

use super::figures::{Figures, Measure};
use super::meter::Traffic;

/// Bytes of a value.
const RECORD_BYTES: usize = 1000;
/// Number of different keys.
const KEYS: usize = 50_000;
/// Longest time that the Java producer runs before its rate counts.
const JAVA_WARM_UP_SECONDS: u64 = 5;

/// The program `tests/compat/java/bench/BenchClient.java`.
pub struct Java {
    command: Vec<OsString>,
}

impl Java {
    pub fn compile(root: &Path, kafka: &Distribution) -> Result<Self> {
        let sources = [root.join("tests/compat/java/bench")];
        let classes = root.join(format!("target/compat/java/bench-{}", kafka.version));
        let command =
            kafka.compile(&sources, &classes, &["-Xms256m", "-Xmx512m"], "BenchClient")?;
        Ok(Self { command })
    }

    fn command(&self, mode: &str, bootstrap: &str, topic: &str) -> Command {
        let mut command = Command::new(&self.command[0]);
        command
            .args(&self.command[1..])
            .args([mode, bootstrap, topic]);
        command
    }

    /// Sends records with keys as fast as the producer can.
    pub fn produce(&self, bootstrap: &str, topic: &str, seconds: u64) -> Result<Traffic> {
        #[derive(Deserialize)]
        struct Output {
            bytes: u64,
            mb_per_s: f64,
        }
        let mut producer = self.command("produce", bootstrap, topic);
        producer.args([RECORD_BYTES, KEYS].map(|number| number.to_string()));
        producer
            .args([seconds.min(JAVA_WARM_UP_SECONDS), seconds].map(|number| number.to_string()));
        let text = must(&mut producer)?;
        let output: Output = serde_json::from_str(&text)
            .with_context(|| format!("the Java producer printed {text}"))?;
        Ok(Traffic {
            bytes: output.bytes,
            figures: Figures::from([(Measure::MbPerS, output.mb_per_s)]),
        })
    }

    /// Starts a consumer at the end of the first `partitions` partitions, and waits until it fetches.
    pub fn follow(&self, bootstrap: &str, topic: &str, partitions: u32) -> Result<Follower> {
        let mut consumer = self.command("consume", bootstrap, topic);
        consumer.arg(partitions.to_string());
        let consumer = consumer
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn();
        let mut process = Guarded(consumer.context("cannot start java")?);
        let output = BufReader::new(
            process
                .stdout
                .take()
                .context("the consumer has no output")?,
        );
        let mut follower = Follower { process, output };
        ensure!(
            follower.line()? == "ready",
            "the Java consumer did not start"
        );
        Ok(follower)
    }
}

/// A running Java consumer. It uses fetch sessions, so a request names only the partitions that have changed.
pub struct Follower {
    process: Guarded,
    output: BufReader<ChildStdout>,
}

impl Follower {
    fn line(&mut self) -> Result<String> {
        let mut line = String::new();
        self.output.read_line(&mut line)?;
        Ok(line.trim().to_owned())
    }

    /// Lets the consumer read to the end of its partitions. Returns the number of all records that it has read.
    pub fn finish(mut self) -> Result<u64> {
        drop(self.process.stdin.take());
        self.line()?.parse().context("the Java consumer has failed")
    }
}

/// Feeds records with keys to kcat for `time`. The rate counts until kcat has all acknowledgements and ends.
pub fn librdkafka_produce(bootstrap: &str, topic: &str, time: Duration) -> Result<Traffic> {
    const LINES_PER_WRITE: usize = 50;
    let value = "v".repeat(RECORD_BYTES);
    let lines: Vec<_> = (0..KEYS).map(|key| format!("{key}:{value}\n")).collect();
    let writes: Vec<_> = lines
        .chunks_exact(LINES_PER_WRITE)
        .map(<[_]>::concat)
        .collect();
    let mut kcat = Command::new("kcat");
    kcat.args(["-P", "-K", ":", "-b", bootstrap, "-t", topic]);
    let mut kcat = Guarded(
        kcat.stdin(Stdio::piped())
            .spawn()
            .context("cannot start kcat: install it")?,
    );
    let mut input = kcat.stdin.take().context("kcat has no input")?;
    let (began, mut bytes) = (Instant::now(), 0);
    for write in writes.iter().cycle().take_while(|_| began.elapsed() < time) {
        input
            .write_all(write.as_bytes())
            .context("kcat has ended")?;
        bytes += (LINES_PER_WRITE * RECORD_BYTES) as u64;
    }
    drop(input);
    let status = kcat.wait()?;
    ensure!(
        status.success(),
        "kcat could not deliver all records ({status})"
    );
    let mb_per_s = bytes as f64 / 1e6 / began.elapsed().as_secs_f64();
    Ok(Traffic {
        bytes,
        figures: Figures::from([(Measure::MbPerS, mb_per_s)]),
    })
}
