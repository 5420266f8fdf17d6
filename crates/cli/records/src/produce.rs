//! `dlog produce`: lines of standard input or of files become records.
//!
//! Invariants: it ends with success only when the broker has acknowledged every record of the
//! input; however it ends, it has sent all records that it read, waited for their acknowledgements,
//! and reports how many arrived. A record is not sent twice: the producer is idempotent (with
//! `--acks all`).

mod conditional;
mod delivery_timeout;
pub(crate) mod encoding;
pub(crate) mod input;
mod kcat;
mod saved_partitions;
mod source;
mod splitter;
mod tombstones;

use std::ffi::OsString;
use std::io::IsTerminal;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use clap::builder::TypedValueParser as _;
use clap::{Args, ValueEnum};
use dlog_cli_common::connection::{
    self, EXIT_CODES, INTERRUPTED, RemoteArgs, key_value, now_ms, parse_acks, parse_compression,
};
use dlog_cli_common::text::unescape;
use dlog_cli_common::units::bytes_in;
use dlog_cli_common::{render, times};
use dlog_client::partitioner::Partitioner;
use dlog_client::{Client, ClientError, Outgoing, Producer, ProducerConfig};
use dlog_env::task::BoxFuture;
use dlog_storage::record::{Compression, Header};
use indicatif::{ProgressBar, ProgressStyle};
use kafka_protocol::ResponseError;
use serde_json::json;
use tokio::io::{AsyncBufRead, BufReader};
use tokio::time::Instant;

use delivery_timeout::DeliveryTimeout;
use encoding::SchemaArgs;
use input::{Input, Parsed, Parser};
use source::{Place, Source};
use tombstones::KeySearch;

/// A pause of the input after which the gathered records are sent.
const INPUT_PAUSE: Duration = Duration::from_millis(5);

/// Interval between notes about records that wait.
const NOTE_INTERVAL: Duration = Duration::from_secs(10);

const EXAMPLES: &str = "Examples:
  echo hello | dlog produce greetings
  dlog produce orders --key-separator : orders.txt
  dlog produce invoices --input whole --key invoice-17 invoice.pdf
  dlog consume orders --from beginning --json | dlog produce copy --input json
  dlog produce users --key-separator : --null-marker NULL   # the line k:NULL deletes k
  dlog produce users --key-separator : --partitioner crc32  # places keys as librdkafka does
  dlog produce orders orders.jsonl --schema                 # encodes JSON with the subject orders-value
  echo paid | dlog produce payments --expect-offset 7       # only if the log ends at 7";

/// Options of `dlog produce`.
#[derive(Args, Debug)]
#[command(after_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub struct ProduceArgs {
    // This field comes first, because parsing `remote` consumes the value of --timeout.
    #[command(flatten)]
    delivery_timeout: DeliveryTimeout,
    #[command(flatten)]
    pub remote: RemoteArgs,
    /// Topic; created if it is missing and the broker creates topics automatically.
    topic: String,
    /// Files to read; standard input without any. Each line is a record.
    files: Vec<PathBuf>,
    /// Skip this many records at the start of the input, to resume an earlier run.
    ///
    /// A line that cannot be parsed stops the command. The error reports the line and the number of records already
    /// written.
    #[arg(long, value_name = "N", default_value_t = 0)]
    skip: u64,
    /// Key of every record, with --input text or whole.
    #[arg(
        long,
        value_name = "KEY",
        allow_negative_numbers = true,
        conflicts_with = "key_separator"
    )]
    key: Option<OsString>,
    /// Separator between key and value on a line, for example ":" or "\t" for a tab. Empty lines are skipped.
    #[arg(short, long, value_name = "TEXT", value_parser = clap::builder::NonEmptyStringValueParser::new().map(|text| unescape(&text)))]
    key_separator: Option<String>,
    /// A key or value that is exactly this text is null; a null value is a tombstone.
    #[arg(long, value_name = "TEXT")]
    null_marker: Option<String>,
    /// Format of the input.
    ///
    /// Text may use a byte-order mark, UTF-16 and CR LF line endings. In a text file without any LF, CR ends a line if
    /// the file ends with CR or contains several, and contains no other control characters except tabs. Other input
    /// without LF, including an HL7 message, is one record.
    ///
    /// A JSON record may span several lines, and all its fields are optional:
    /// `{"key":"k1","value":"text","headers":{"source":"shop"},"timestamp":"2026-12-17T06:00:00Z","partition":0}`.
    /// Headers may also be a list of objects with a key and a value. Without --schema, the value must be a string. To
    /// send each line of any other JSON file as a value, use the text format. The output of `kcat -J` is read too.
    ///
    /// A JSON record keeps its partition, unless --partition or --partitioner is given. If the topic lacks a partition
    /// that a file contains, nothing is written. A pipe cannot be checked in advance, so it stops at that record.
    #[arg(long, value_enum, default_value_t = Input::Text)]
    input: Input,
    /// Partition of every record. By default, a JSON record keeps its partition, and the key determines that of others.
    #[arg(short, long, value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// Hash function that maps keys to partitions. The default is murmur2. If it is given, JSON records do not keep their partitions.
    ///
    /// Unless --partitioner or --partition is given, a tombstone for a compacted topic is written to every partition
    /// that contains its key. To find those partitions, the command reads the topic once. Without READ permission, it
    /// prints a note and uses murmur2.
    ///
    /// The search fails if 3 million keys are outside their murmur2 partitions. If 3 million keys are inside them, each
    /// tombstone is also written to its murmur2 partition.
    #[arg(long, value_enum, value_name = "HASH", conflicts_with = "partition")]
    partitioner: Option<KeyHash>,
    /// A header of every record, name=value; may be repeated.
    #[arg(short = 'H', long = "header", value_parser = key_value, value_name = "NAME=VALUE")]
    headers: Vec<(String, String)>,
    /// Timestamp of every record, such as 2026-12-17T06:00:00Z, -1h or Unix ms; now by default.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = timestamp_ms)]
    timestamp: Option<i64>,
    /// Required acknowledgements: 0 (none), 1 (the leader) or all (the in-sync replicas). Only all is idempotent; with
    /// 0 or 1, records can be lost or duplicated.
    #[arg(long, default_value = "all", allow_hyphen_values = true, value_parser = parse_acks)]
    acks: i16,
    /// Codec: none, gzip, snappy, lz4 or zstd.
    #[arg(short = 'z', long, default_value = "none", value_parser = parse_compression)]
    compression: Compression,
    /// Compression level; the default depends on the codec.
    #[arg(long, value_name = "N", allow_hyphen_values = true)]
    compression_level: Option<i32>,
    /// Records per second; as many as possible by default.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    rate: Option<u64>,
    /// Send a batch when it has this many bytes, before compression.
    #[arg(long, value_name = "BYTES", default_value_t = 64 << 10, value_parser = bytes_in::<u32>(1..=64 << 20))]
    batch_bytes: u32,
    /// Write the whole input as one batch, and only if its first record gets this offset. The topic needs
    /// dlog.append.condition.
    #[arg(long, value_name = "OFFSET", value_parser = clap::value_parser!(i64).range(0..), conflicts_with_all = ["skip", "rate", "batch_bytes"])]
    expect_offset: Option<i64>,
    #[command(flatten)]
    schemas: SchemaArgs,
}

/// The values of `--partitioner`. The aliases are the clients, and the values of librdkafka's setting.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum KeyHash {
    /// Compatible with Java, franz-go, KafkaJS and kafka-python.
    #[value(aliases = ["java", "murmur2_random"])]
    Murmur2,
    /// Compatible with librdkafka: kcat, and Confluent's clients for Python, Go and .NET.
    #[value(aliases = ["librdkafka", "consistent", "consistent_random"])]
    Crc32,
    /// Compatible with Sarama.
    #[value(aliases = ["sarama", "fnv1a_random"])]
    Fnv1a,
}

impl From<KeyHash> for Partitioner {
    fn from(hash: KeyHash) -> Self {
        match hash {
            KeyHash::Murmur2 => Self::Murmur2,
            KeyHash::Crc32 => Self::Crc32,
            KeyHash::Fnv1a => Self::Fnv1a,
        }
    }
}

impl ProduceArgs {
    /// The producer for the topic, and the search for the keys of its tombstones.
    async fn producer(
        &self,
        client: Client,
        config: ProducerConfig,
    ) -> Result<(Producer, KeySearch<'_>)> {
        let error = client.refresh(&self.topic, false).await.err();
        let is_new = match error {
            // A second attempt would double the wait.
            Some(error @ ClientError::Timeout { .. }) => return Err(error.into()),
            Some(error) => error.response_error() == Some(ResponseError::UnknownTopicOrPartition),
            None => false,
        };
        let mut producer = Producer::new(client.clone(), &self.topic, config).await?;
        producer.limit_retries(self.delivery_timeout.retries);
        if is_new {
            let partitions =
                render::count(producer.partitions().unsigned_abs().into(), "partition");
            connection::note(&format!("created topic {} with {partitions}", self.topic));
        }
        producer.set_partitioner(self.partitioner.map(Into::into).unwrap_or_default());
        let keys = KeySearch::new(client, self, producer.partitions());
        Ok((producer, keys))
    }

    fn config(&self) -> Result<ProducerConfig> {
        let (codec, level) = (self.compression, self.compression_level);
        codec.check_level(level)?;
        let defaults = ProducerConfig::default();
        let batch_bytes = self.batch_bytes as usize;
        Ok(ProducerConfig {
            acks: self.acks,
            compression: codec,
            compression_level: level,
            batch_bytes,
            max_batch_bytes: defaults.max_batch_bytes.max(batch_bytes),
            delivery_timeout: self.delivery_timeout.total,
            ..defaults
        })
    }

    /// The headers of `--header`.
    fn headers(&self) -> Vec<Header> {
        let headers = self.headers.iter().map(|(name, value)| Header {
            key: Bytes::copy_from_slice(name.as_bytes()),
            value: Some(Bytes::copy_from_slice(value.as_bytes())),
        });
        headers.collect()
    }

    async fn parser(&self, client: &Client) -> Result<Parser> {
        ensure!(
            self.input != Input::Hex || !self.schemas.has_schema(),
            "a schema encodes JSON, so it cannot be used with --input hex"
        );
        Ok(Parser {
            encoders: self.schemas.load(client, &self.topic).await?,
            key: self.key.as_ref().map(|key| key.as_bytes().to_vec()),
            input: self.input,
            key_separator: self.key_separator.clone(),
            null_marker: self.null_marker.clone(),
        })
    }

    /// Whether records go to the partitions that the input contains.
    fn keeps_partitions(&self) -> bool {
        self.input == Input::Json && self.partition.is_none() && self.partitioner.is_none()
    }

    /// A record of the input. The options override its fields.
    fn outgoing<'a>(&self, parsed: &'a Parsed, headers: &'a [Header]) -> Outgoing<'a> {
        let timestamp_ms = self.timestamp.or(parsed.timestamp_ms);
        let saved_partition = parsed.partition.filter(|_| self.keeps_partitions());
        Outgoing {
            key: parsed.key.as_deref(),
            value: parsed.value.as_deref(),
            headers,
            timestamp_ms: timestamp_ms.unwrap_or_else(now_ms),
            partition: self.partition.or(saved_partition),
        }
    }

    /// The files, or `None` for standard input.
    fn inputs(&self) -> impl Iterator<Item = Option<&Path>> {
        let files = self.files.iter().map(|path| Some(path.as_path()));
        files.chain(self.files.is_empty().then_some(None))
    }
}

/// Parses a timestamp, which may also be a negative number.
fn timestamp_ms(text: &str) -> Result<i64, String> {
    match text.parse() {
        Ok(ms @ ..0) => Ok(ms),
        _ => times::time_ms(text),
    }
}

/// Runs `dlog produce`.
pub fn run(arguments: ProduceArgs) -> Result<ExitCode> {
    connection::run(async move { produce(&arguments).await })
}

pub fn produce(arguments: &ProduceArgs) -> BoxFuture<'_, Result<ExitCode>> {
    Box::pin(async move {
        let config = arguments.config()?;
        // A request for the topic may create it.
        arguments
            .files
            .iter()
            .try_for_each(|path| check_file(path))?;
        let mut remote = arguments.remote.clone();
        // Otherwise a broker that does not answer would delay the end beyond the delivery timeout.
        remote.timeout = remote.timeout.min(arguments.delivery_timeout.total);
        let client = remote.connect().await?;
        let parser = arguments.parser(&client).await?;
        if let Some(expected) = arguments.expect_offset {
            return conditional::produce(client, arguments, &parser, config, expected).await;
        }
        let (mut producer, keys) = arguments.producer(client, config).await?;
        let progress = progress(arguments);
        report_delays(&mut producer, progress.clone());
        let mut sending = Sending {
            arguments,
            producer,
            keys,
            headers: arguments.headers(),
            parser: &parser,
            skipped: 0,
            pace: arguments.rate.map(Pace::new),
            sent: 0,
            copies: 0,
            acknowledged: 0,
            began: Instant::now(),
            progress,
        };
        let (done, interrupted) = tokio::select! {
            done = sending.read_all() => (done, false),
            () = connection::stop_signal() => (Ok(()), true),
        };
        sending.finish(done, interrupted).await
    })
}

/// Opens a file, or standard input. Returns it with its name.
async fn open(path: Option<&Path>) -> Result<(Box<dyn AsyncBufRead + Unpin + Send>, String)> {
    let Some(path) = path else {
        let input = BufReader::with_capacity(1 << 16, tokio::io::stdin());
        return Ok((Box::new(input), "standard input".to_owned()));
    };
    let name = path.display().to_string();
    let file = tokio::fs::File::open(path).await;
    let file = file.with_context(|| format!("cannot open {name}"))?;
    Ok((Box::new(BufReader::with_capacity(1 << 20, file)), name))
}

/// Checks that a file can be read. Pipes are not opened: their writers would notice it.
fn check_file(path: &Path) -> Result<()> {
    let checked = path.metadata().and_then(|found| {
        if found.is_dir() {
            return Err(std::io::ErrorKind::IsADirectory.into());
        }
        if found.is_file() {
            std::fs::File::open(path)?;
        }
        Ok(())
    });
    checked.with_context(|| format!("cannot open {}", path.display()))
}

/// Tells how to continue after a run that has written some records. `wrong` is the place of a mistake in the input.
fn how_to_continue(skipped: u64, acknowledged: u64, wrong: Option<&Place>) -> String {
    let written = skipped + acknowledged;
    let (records, how) = match skipped {
        0 => (format!("the first {written} records"), "add"),
        _ => (format!("the records {} to {written}", skipped + 1), "use"),
    };
    let correct = wrong.map_or_else(String::new, |place| format!("correct {place}, then "));
    format!(
        "exactly {records} of the input are written: {correct}{how} --skip {written} to continue after them"
    )
}

/// Prints regularly why records are not acknowledged, so that the command does not seem to hang.
fn report_delays(producer: &mut Producer, progress: ProgressBar) {
    let last = Mutex::new(None::<Instant>);
    producer.on_delay(move |error| {
        let mut last = last.lock().unwrap_or_else(PoisonError::into_inner);
        if last.is_none_or(|last| last.elapsed() >= NOTE_INTERVAL) {
            *last = Some(Instant::now());
            progress.suspend(|| connection::note(&format!("{error}; trying again")));
        }
    });
}

/// A progress bar for files or a counter for other input, if standard error is a terminal. Hidden
/// while the user types lines, so that it does not mix with them.
fn progress(arguments: &ProduceArgs) -> ProgressBar {
    let typed = arguments.files.is_empty() && std::io::stdin().is_terminal();
    if typed || !std::io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let sizes = arguments.files.iter().map(|path| path.metadata());
    let total: u64 = sizes.filter_map(|file| Some(file.ok()?.len())).sum();
    let template = if total > 0 {
        "{bar:40} {bytes} of {total_bytes}  {eta} left  {msg}"
    } else {
        "{spinner} {bytes}  {msg}"
    };
    let bar = ProgressBar::new(total);
    match ProgressStyle::with_template(template) {
        Ok(style) => bar.with_style(style),
        Err(_) => bar,
    }
}

/// The times at which records are due. Delays are caught up with, so that the rate is exact; pauses
/// of the input are not.
struct Pace {
    rate: f64,
    since: Instant,
    records: u64,
}

impl Pace {
    fn new(rate: u64) -> Self {
        Self {
            rate: rate as f64,
            since: Instant::now(),
            records: 0,
        }
    }

    fn next(&mut self) -> Instant {
        let due = self.since + Duration::from_secs_f64(self.records as f64 / self.rate);
        self.records += 1;
        due
    }

    /// Call it after the input had nothing to send.
    fn paused(&mut self, now: Instant) {
        if self.since + Duration::from_secs_f64(self.records as f64 / self.rate) < now {
            *self = Self {
                since: now,
                records: 0,
                ..*self
            };
        }
    }
}

struct Sending<'a> {
    arguments: &'a ProduceArgs,
    producer: Producer,
    keys: KeySearch<'a>,
    headers: Vec<Header>,
    parser: &'a Parser,
    /// Records that were read and skipped (`--skip`).
    skipped: u64,
    pace: Option<Pace>,
    sent: u64,
    /// The sent records that repeat a tombstone in a further partition.
    copies: u64,
    acknowledged: u64,
    began: Instant,
    progress: ProgressBar,
}

impl Sending<'_> {
    async fn read_all(&mut self) -> Result<()> {
        if self.arguments.keeps_partitions() {
            let (files, skip) = (&self.arguments.files, self.arguments.skip);
            let highest = saved_partitions::highest(files, self.parser, skip).await?;
            self.check_partition(highest)
                .context("nothing was written")?;
        }
        for path in self.arguments.inputs() {
            let (input, name) = open(path).await?;
            self.read(input, &name).await?;
        }
        let (skip, skipped) = (self.arguments.skip, self.skipped);
        ensure!(
            skipped == skip,
            "nothing was sent: the input has only {}, and --skip is {skip}",
            render::count(skipped, "record")
        );
        Ok(())
    }

    fn check_partition(&self, saved: Option<i32>) -> Result<()> {
        saved_partitions::check(&self.arguments.topic, self.producer.partitions(), saved)
    }

    async fn read(&mut self, input: impl AsyncBufRead + Unpin + Send, name: &str) -> Result<()> {
        let opening = Source::open(input, self.parser, name);
        let mut source = self.flush_while_waiting(opening).await??;
        while let Some(record) = self.flush_while_waiting(source.next()).await?? {
            self.progress.inc(source.take_progress());
            if self.skipped < self.arguments.skip {
                self.skipped += 1;
            } else {
                self.send(&record).await?;
            }
        }
        Ok(())
    }

    /// Waits for the input. When it pauses, the gathered records are sent.
    async fn flush_while_waiting<T>(&mut self, reading: impl Future<Output = T>) -> Result<T> {
        tokio::pin!(reading);
        tokio::select! {
            biased;
            read = &mut reading => return Ok(read),
            () = tokio::time::sleep(INPUT_PAUSE) => {}
        }
        let read = tokio::select! {
            read = &mut reading => read,
            flushed = self.producer.flush() => {
                flushed?;
                self.count();
                reading.await
            }
        };
        self.keys.paused();
        if let Some(pace) = &mut self.pace {
            pace.paused(Instant::now());
        }
        Ok(read)
    }

    /// `--json` is the format of the output here, as in all commands.
    fn explain_json(&self, first: &Parsed) {
        let is_text = self.parser.input == Input::Text && self.parser.key_separator.is_none();
        let value = first.value.as_deref().unwrap_or_default();
        if self.arguments.remote.json && is_text && input::is_printed_record(value) {
            self.progress.suspend(|| {
                connection::note("each line is sent as a value: --json changes only the output, and --input json reads such lines as records");
            });
        }
    }

    async fn send(&mut self, parsed: &Parsed) -> Result<()> {
        if self.sent == 0 {
            self.explain_json(parsed);
        }
        if self.arguments.keeps_partitions() {
            self.check_partition(parsed.partition)?;
        }
        if let Some(due) = self.pace.as_mut().map(Pace::next)
            && due > Instant::now()
        {
            tokio::select! {
                () = tokio::time::sleep_until(due) => {}
                flushed = self.producer.flush() => {
                    flushed?;
                    tokio::time::sleep_until(due).await;
                }
            }
        }
        let all: Vec<Header>;
        let headers = if parsed.headers.is_empty() {
            &self.headers
        } else {
            all = self
                .headers
                .iter()
                .chain(&parsed.headers)
                .cloned()
                .collect();
            &all
        };
        let mut record = self.arguments.outgoing(parsed, headers);
        let mut partitions = self
            .keys
            .partitions_for(&record, &mut self.producer)
            .await?;
        record.partition = partitions.pop().or(record.partition);
        for partition in partitions.into_iter().map(Some) {
            self.producer
                .send(Outgoing {
                    partition,
                    ..record
                })
                .await?;
            self.sent += 1;
            self.copies += 1;
        }
        self.producer.send(record).await?;
        self.sent += 1;
        if self.sent.is_multiple_of(1024) {
            self.count();
        }
        Ok(())
    }

    fn count(&mut self) {
        let delivered = self.producer.take_delivered();
        let records = delivered.iter().map(|batch| batch.records as u64);
        self.acknowledged += records.sum::<u64>();
        self.progress
            .set_message(format!("{} records acknowledged", self.acknowledged));
    }

    /// Waits for the acknowledgements, prints a summary, and returns the exit code.
    async fn finish(mut self, read: Result<()>, interrupted: bool) -> Result<ExitCode> {
        let flushed = tokio::select! {
            flushed = self.producer.flush() => flushed.map_err(Into::into),
            () = connection::stop_signal() => Err(anyhow::anyhow!("interrupted while waiting for acknowledgements")),
        };
        self.count();
        self.progress.finish_and_clear();
        let (seconds, acknowledged) = (self.began.elapsed().as_secs_f64(), self.acknowledged);
        // Records that were given up or have no answer yet.
        let failed = (self.sent.saturating_sub(acknowledged)).max(self.producer.failed_records());
        let done = read.and(flushed);
        if self.arguments.remote.json {
            connection::print_json(&json!({
                "topic": self.arguments.topic,
                "records": acknowledged,
                "failed": failed,
                "seconds": seconds,
                "interrupted": interrupted,
            }))?;
        } else if done.is_err() || interrupted || std::io::stderr().is_terminal() {
            let failed = match failed {
                0 => String::new(),
                failed => format!(", {failed} not"),
            };
            connection::note(&format!(
                "{} acknowledged{failed}, in {seconds:.1} s",
                render::count(acknowledged, "record")
            ));
        }
        let is_repeatable = !self.arguments.files.is_empty();
        let of_input = acknowledged.saturating_sub(self.copies);
        if failed == 0 && of_input > 0 && (done.is_err() || interrupted && is_repeatable) {
            let wrong = done.as_ref().err().and_then(|error| error.downcast_ref());
            connection::note(&how_to_continue(self.skipped, of_input, wrong));
        }
        done?;
        ensure!(
            failed == 0,
            "not acknowledged: {}",
            render::count(failed, "record")
        );
        Ok(if interrupted {
            ExitCode::from(INTERRUPTED)
        } else {
            ExitCode::SUCCESS
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_caught_up_with_but_not_after_a_pause() {
        let mut pace = Pace::new(10);
        let began = pace.since;
        let at = |ms| began + Duration::from_millis(ms);
        // Due times do not depend on the clock: after a delay by the broker they are the same.
        assert_eq!(
            [pace.next(), pace.next(), pace.next()],
            [at(0), at(100), at(200)]
        );
        // The input paused for a second.
        pace.paused(at(1300));
        assert_eq!([pace.next(), pace.next()], [at(1300), at(1400)]);
        // A pause that ends before the next record is due changes nothing.
        pace.paused(at(1450));
        assert_eq!(pace.next(), at(1500));
    }
}
