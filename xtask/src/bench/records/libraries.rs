//! Loads from the clients of other projects, with their default settings: Kafka's Java clients, and librdkafka in kcat and in
//! confluent-kafka.

use std::ffi::OsString;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{ChildStdout, Command, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use dlog_test_clients::compat::clients;
use dlog_test_clients::kafka::Distribution;
use dlog_test_clients::process::{Guarded, must};
use serde::Deserialize;

use super::catalog::Library;
use super::client_program::ClientProgram;
use super::figures::{Figures, Measure};
use super::meter::Traffic;

/// Bytes of a value.
const RECORD_BYTES: usize = 1000;
/// Number of different keys.
const KEYS: usize = 50_000;
/// Longest time that the Java producer runs before its rate counts.
const JAVA_WARM_UP_SECONDS: u64 = 5;

/// The programs in `tests/compat/java/bench`.
pub struct Java {
    /// Starts `BenchClient`.
    command: Vec<OsString>,
    production_command: Vec<OsString>,
    /// Runs from its first use until a round fails.
    production: Mutex<Option<ClientProgram>>,
}

impl Java {
    pub fn compile(root: &Path, kafka: &Distribution) -> Result<Self> {
        let sources = [root.join("tests/compat/java/bench")];
        let classes = root.join(format!("target/compat/java/bench-{}", kafka.version));
        let compile = |class| kafka.compile(&sources, &classes, &["-Xms256m", "-Xmx512m"], class);
        Ok(Self {
            command: compile("BenchClient")?,
            production_command: compile("ProductionClients")?,
            production: Mutex::new(None),
        })
    }

    /// Runs a round with the program `ProductionClients`.
    pub fn with_program(
        &self,
        round: impl FnOnce(&mut ClientProgram) -> Result<Figures>,
    ) -> Result<Figures> {
        let mut running = self
            .production
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let words = &self.production_command;
        let mut clients = match running.take() {
            Some(clients) => clients,
            None => {
                let dialogue = Dialogue::start(Command::new(&words[0]).args(&words[1..]))?;
                ClientProgram::new(dialogue, Library::Java)
            }
        };
        let figures = round(&mut clients)?;
        *running = Some(clients);
        Ok(figures)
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
            records: output.bytes / RECORD_BYTES as u64,
            bytes: output.bytes,
            figures: Figures::from([(Measure::MbPerS, output.mb_per_s)]),
        })
    }

    /// Starts a consumer at the end of the first `partitions` partitions, and waits until it fetches.
    pub fn follow(&self, bootstrap: &str, topic: &str, partitions: u32) -> Result<Follower> {
        let mut consumer = self.command("consume", bootstrap, topic);
        consumer.arg(partitions.to_string());
        let mut dialogue = Dialogue::start(&mut consumer)?;
        ensure!(
            dialogue.line()? == "ready",
            "the Java consumer did not start"
        );
        Ok(Follower(dialogue))
    }
}

/// The program `tests/compat/python/bench_clients.py`.
pub struct Librdkafka {
    python: PathBuf,
    script: PathBuf,
}

impl Librdkafka {
    pub fn install(root: &Path) -> Result<Self> {
        Ok(Self {
            python: clients::environment(root)?,
            script: root.join("tests/compat/python/bench_clients.py"),
        })
    }

    pub fn start(&self) -> Result<ClientProgram> {
        let dialogue = Dialogue::start(Command::new(&self.python).arg(&self.script))?;
        Ok(ClientProgram::new(dialogue, Library::Librdkafka))
    }
}

/// A client program that reads and prints lines. Dropping it kills the process.
pub struct Dialogue {
    process: Guarded,
    output: BufReader<ChildStdout>,
}

impl Dialogue {
    fn start(command: &mut Command) -> Result<Self> {
        let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut process = Guarded(child.with_context(|| format!("cannot start {command:?}"))?);
        let output = BufReader::new(
            process
                .stdout
                .take()
                .context("the clients have no output")?,
        );
        Ok(Self { process, output })
    }

    fn line(&mut self) -> Result<String> {
        let mut line = String::new();
        let read = self.output.read_line(&mut line)?;
        ensure!(read > 0, "the clients have ended");
        Ok(line.trim().to_owned())
    }

    /// Sends a line, and returns the answer.
    pub fn ask(&mut self, line: &str) -> Result<String> {
        let input = self
            .process
            .stdin
            .as_mut()
            .context("the clients have no input")?;
        writeln!(input, "{line}").context("the clients have ended")?;
        self.line()
    }
}

/// A running Java consumer. It uses fetch sessions, so a request names only the partitions that have changed.
pub struct Follower(Dialogue);

impl Follower {
    /// Lets the consumer read to the end of its partitions. Returns the number of all records that it has read.
    pub fn finish(mut self) -> Result<u64> {
        drop(self.0.process.stdin.take());
        self.0
            .line()?
            .parse()
            .context("the Java consumer has failed")
    }
}

/// Feeds records with keys to kcat for `time`. The rate counts until kcat has all acknowledgements and ends.
pub fn librdkafka_produce(bootstrap: &str, topic: &str, time: Duration) -> Result<Traffic> {
    const LINES_PER_WRITE: usize = 50;
    let value = "v".repeat(RECORD_BYTES);
    let lines: Vec<_> = (0..KEYS).map(|key| format!("{key}:{value}\n")).collect();
    let (chunks, _) = lines.as_chunks::<LINES_PER_WRITE>();
    let writes: Vec<_> = chunks.iter().map(|it| it.concat()).collect();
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
        records: bytes / RECORD_BYTES as u64,
        bytes,
        figures: Figures::from([(Measure::MbPerS, mb_per_s)]),
    })
}
