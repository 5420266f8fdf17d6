//! `dlog consume`: records of topics to standard output.
//!
//! `reading` chooses partitions itself, `member` gets them from a group, and `worker` gets single records from a share
//! group. All pass their records to an `Output`. `exec` runs a command for each record instead.
//!
//! Invariants: without `--follow` it ends at the ends that the partitions had when it began; when a
//! broker goes away and comes back, no record is lost or printed twice.

mod decoding;
mod exec;
mod job;
mod member;
pub mod print;
mod reading;
mod stdout;
mod worker;
pub(crate) mod writer;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::Args;
use dlog_cli_common::connection::{self, EXIT_CODES, INTERRUPTED, RemoteArgs};
use dlog_cli_common::{render, times};
use dlog_client::{Client, ClientError, Fetched, Position, TopicPartition};
use dlog_storage::record::Record;
use regex::Regex;

use decoding::Parts;
use stdout::{SignalTime, Stdout};
use writer::{FormatArgs, RecordWriter};

/// Time between two attempts to reach a broker.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

const EXAMPLES: &str = "Examples:
  dlog consume greetings --from beginning
  dlog consume orders --from -10 --template '%p/%o %k: %v\\n'
  dlog consume orders --partitions 3 --from 1500 --count 1 --json
  dlog consume orders --from -10 --decode          # Avro, Protobuf and JSON Schema as JSON
  dlog consume orders payments --from -1h --until -30m
  dlog consume --regex 'orders-.*' --group billing   # continues at the group's offsets, and commits what it has printed
  dlog consume jobs --share-group workers --from beginning   # a queue: accepts each record that it has printed
  dlog consume jobs --share-group workers --exec ./resize.sh --parallel 4";

/// Options of `dlog consume`.
#[derive(Args, Debug)]
#[command(after_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub struct ConsumeArgs {
    #[command(flatten)]
    remote: RemoteArgs,
    /// Topics.
    #[arg(value_name = "TOPIC", required_unless_present = "named")]
    topics: Vec<String>,
    /// A topic to read; the same as the positional argument.
    #[arg(short = 't', long = "topic", hide = true, value_name = "TOPIC")]
    named: Vec<String>,
    /// Treat TOPIC as a regular expression, and read all topics whose whole name matches. With --follow, this includes
    /// topics that are created later.
    #[arg(short, long)]
    regex: bool,
    /// Read as a member of this consumer group. The members share the partitions and begin at the committed offsets;
    /// --from applies only to partitions without one. Offsets are committed after the records are printed. The command
    /// runs until it is interrupted, or has printed --count records.
    #[arg(short, long, value_name = "GROUP", conflicts_with_all = ["partitions", "until"])]
    group: Option<String>,
    /// Read as a member of this share group, and acknowledge each record after printing it. The command runs until it
    /// is interrupted or has printed --count records.
    ///
    /// It fetches at most --count records, so other records keep their delivery attempts. Brokers before Kafka 4.2
    /// deliver whole batches, and the command releases the surplus.
    ///
    /// --from applies only to partitions that are new to the group, and requires a group without members. By default,
    /// the group's share.auto.offset.reset decides. --key, --partitions, --until, --regex, --committed and
    /// --uncommitted are not supported.
    #[arg(long, value_name = "GROUP", conflicts_with = "group")]
    share_group: Option<String>,
    /// How a member of a share group acknowledges the records that it has printed. The default is accept.
    #[arg(
        long,
        value_enum,
        value_name = "HOW",
        requires = "share_group",
        conflicts_with = "group"
    )]
    acknowledge: Option<worker::Outcome>,
    /// Run this shell command for each record of a share group, instead of printing the record.
    ///
    /// The command reads the value from standard input. The environment variables DLOG_JOB_TOPIC, DLOG_JOB_PARTITION,
    /// DLOG_JOB_OFFSET, DLOG_JOB_TIMESTAMP, DLOG_JOB_GROUP, DLOG_JOB_DELIVERY_COUNT, DLOG_JOB_KEY, DLOG_JOB_KEY_BASE64 and
    /// DLOG_JOB_HEADERS contain the metadata.
    ///
    /// Exit code 0 accepts the record. 65 rejects it, with the last line of standard error as the reason. Any other
    /// result releases it for a retry; 126 and 127 also stop the worker. The lock is renewed while the command runs.
    /// SIGTERM or Ctrl-C lets running commands finish, and a second signal kills them.
    #[arg(
        long,
        value_name = "COMMAND",
        requires = "share_group",
        conflicts_with_all = ["group", "acknowledge", "format", "template", "null_marker", "decode"]
    )]
    exec: Option<String>,
    /// Number of --exec commands that run at the same time. The default is 1.
    #[arg(long, value_name = "N", requires = "exec", value_parser = clap::value_parser!(u16).range(1..=1000))]
    parallel: Option<u16>,
    /// Where to begin in each partition: beginning, end, an offset, -N for the last N records, or a time:
    /// 2026-12-17T06:00:00Z, -1h for an hour ago, or @ followed by Unix ms. The default is end, or beginning with
    /// --until.
    #[arg(short = 'o', long, visible_alias = "offset", allow_hyphen_values = true, value_parser = position, value_name = "WHERE")]
    from: Option<Position>,
    /// The same as --from beginning.
    #[arg(long, hide = true, conflicts_with = "from")]
    from_beginning: bool,
    /// Print only records with an earlier timestamp, and none before the time in --from. Timestamps can be out of order, so each
    /// partition is still read to its end.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = times::time_ms, conflicts_with = "follow")]
    until: Option<i64>,
    /// Print only records with this key.
    #[arg(short, long, value_name = "TEXT")]
    key: Option<String>,
    /// Partitions, separated by commas; all by default.
    #[arg(short, long, visible_alias = "partition", value_delimiter = ',', value_parser = clap::value_parser!(i32).range(0..))]
    partitions: Vec<i32>,
    /// Stop after this many records.
    #[arg(
        short = 'n',
        long,
        visible_alias = "max",
        alias = "num",
        value_name = "N"
    )]
    count: Option<u64>,
    /// Wait for new records at the end (the default with --from end).
    ///
    /// While following, the command waits indefinitely for an unreachable broker; otherwise it waits for --timeout.
    #[arg(short, long)]
    follow: bool,
    #[command(flatten)]
    format: FormatArgs,
    /// Skip the records of aborted transactions, and stop before the first open transaction. This is the default.
    #[arg(long)]
    committed: bool,
    /// Also show the records of open and aborted transactions.
    #[arg(long, conflicts_with = "committed")]
    uncommitted: bool,
}

impl ConsumeArgs {
    fn from(&self) -> Position {
        match self.from_beginning || self.until.is_some() {
            true => self.from.unwrap_or(Position::Beginning),
            false => self.from.unwrap_or(Position::End),
        }
    }

    fn follows(&self) -> bool {
        let at_end = self.from() == Position::End && self.until.is_none();
        self.follow || at_end || self.group.is_some() || self.share_group.is_some()
    }

    /// Whether --until admits a record with this timestamp. A time in --from then also applies to each record.
    fn is_in_time_range(&self, timestamp_ms: i64) -> bool {
        let is_too_old = matches!(self.from, Some(Position::Timestamp(ms)) if timestamp_ms < ms);
        self.until
            .is_none_or(|until_ms| timestamp_ms < until_ms && !is_too_old)
    }

    fn names(&self) -> impl Iterator<Item = &String> {
        self.topics.iter().chain(&self.named)
    }

    /// Names and patterns as one regular expression of whole names.
    fn pattern(&self) -> Result<Regex> {
        let any: Vec<String> = self.names().map(|one| format!("(?:{one})")).collect();
        let text = format!("^(?:{})$", any.join("|"));
        Regex::new(&text).context("TOPIC is not a regular expression")
    }
}

/// A place in a partition, for clap.
pub fn position(text: &str) -> Result<Position, String> {
    let number = |digits: &str| digits.parse().ok().filter(|n: &i64| *n >= 0);
    let found = match text {
        "beginning" | "earliest" | "start" => Some(Position::Beginning),
        "end" | "latest" => Some(Position::End),
        _ => match text.split_at_checked(1) {
            Some(("-", count)) => number(count).map(Position::Last),
            _ => number(text).map(Position::Offset),
        },
    };
    let is_unix_time = text
        .strip_prefix('@')
        .is_some_and(|it| number(it).is_some());
    match found {
        Some(found) => Ok(found),
        None if is_unix_time => times::time_ms(text).map(Position::Timestamp),
        None => times::time_ms(text).map(Position::Timestamp).map_err(|_| {
            format!("{text:?} is not beginning, end, an offset, -N, a time, -1h for an hour ago, or @ with Unix ms")
        }),
    }
}

/// Runs `dlog consume`.
pub fn run(arguments: ConsumeArgs) -> Result<ExitCode> {
    connection::run(async move {
        if let Some(name) = arguments.names().find(|name| name.contains('%')) {
            bail!("{name:?} is not a topic; use --template to say how a record is printed");
        }
        let is_pattern = |name: &&String| name.contains(['*', '?', '+', '(', '[', '|', '^', '$']);
        if let Some(name) = arguments.names().find(is_pattern)
            && !arguments.regex
        {
            bail!(
                "{name:?} is not a topic; with --regex, 'orders-.*' matches all that begin with orders-"
            );
        }
        arguments.format.check()?;
        if let (Some(command), Some(group)) = (&arguments.exec, &arguments.share_group) {
            exec::run(&arguments, group, command).await?;
            return Ok(ExitCode::SUCCESS);
        }
        let mut output = Output::new(&arguments)?;
        let is_done = match (&arguments.group, &arguments.share_group) {
            // A member commits and leaves the group before it ends, so it handles signals itself.
            (Some(group), _) => member::consume(&arguments, group, &mut output).await,
            (_, Some(group)) => worker::consume(&arguments, group, &mut output).await,
            (None, None) => tokio::select! {
                done = reading::consume(&arguments, &mut output) => done.map(|()| true),
                () = connection::stop_signal() => Ok(false),
            },
        };
        let (note, code) = match is_done {
            Ok(true) => return output.writer.finish().map(|()| ExitCode::SUCCESS),
            Ok(false) => {
                let printed = render::count(output.printed, "record");
                // With --follow, a signal is the normal end.
                let code = if arguments.follows() { 0 } else { INTERRUPTED };
                (format!("interrupted after {printed}"), code)
            }
            Err(error) if stdout::is_abandoned(&error) => (error.to_string(), INTERRUPTED),
            Err(error) => return Err(error),
        };
        // Standard error may be the same full pipe.
        let noting = tokio::task::spawn_blocking(move || connection::note(&note));
        let _ = tokio::time::timeout(stdout::GRACE_PERIOD, noting).await;
        Ok(ExitCode::from(code))
    })
}

/// Whether to retry: a broker is away, or a leader is being elected. A topic that does not exist is a mistake.
fn is_worth_waiting(error: &ClientError) -> bool {
    use kafka_protocol::ResponseError::UnknownTopicOrPartition;
    error.is_retriable() && error.response_error() != Some(UnknownTopicOrPartition)
}

/// Prints matching records, and counts them.
struct Output<'a> {
    arguments: &'a ConsumeArgs,
    printed: u64,
    writer: RecordWriter<'a>,
    signal: SignalTime,
}

impl<'a> Output<'a> {
    fn new(arguments: &'a ConsumeArgs) -> Result<Self> {
        let signal = SignalTime::default();
        let stdout = Stdout::new(signal.clone())?;
        Ok(Self {
            arguments,
            printed: 0,
            writer: RecordWriter::new(&arguments.format, arguments.remote.json, stdout),
            signal,
        })
    }

    /// Lets `--decode` read its schemas through this client. From now on, a signal also ends a blocked write.
    fn connect(&mut self, client: &Client) {
        self.writer.connect(client);
        self.signal.listen();
    }

    /// Whether --count records are printed.
    fn is_full(&self) -> bool {
        self.arguments
            .count
            .is_some_and(|most| self.printed >= most)
    }

    /// Flushes the output. Call it after all records of one fetch are printed.
    fn flush(&mut self) -> Result<()> {
        self.writer.flush()
    }

    /// Prints the records before `end`. Returns the offset after the last record that was examined.
    async fn print(
        &mut self,
        (topic, partition): &TopicPartition,
        fetched: &Fetched,
        end: Option<i64>,
    ) -> Result<i64> {
        for record in fetched.records(topic) {
            let record = record?;
            if self.is_full() || end.is_some_and(|end| record.offset >= end) {
                return Ok(record.offset);
            }
            if self.arguments.is_in_time_range(record.timestamp_ms) {
                self.print_record(topic, *partition, &record, None).await?;
            }
        }
        Ok(fetched.next_offset())
    }

    /// Prints a record, unless --key excludes it.
    async fn print_record(
        &mut self,
        topic: &Arc<str>,
        partition: i32,
        record: &Record,
        delivery_count: Option<i16>,
    ) -> Result<()> {
        let decoded = self.writer.decode(topic, partition, record).await?;
        let key = self.arguments.key.as_ref();
        if key.is_none_or(|key| has_key(record, &decoded, key)) {
            self.writer
                .write((topic, partition), record, &decoded, delivery_count)?;
            self.printed += 1;
        }
        Ok(())
    }
}

/// A decoded key is compared as JSON, and a string also without its quotes.
fn has_key(record: &Record, [key, _]: &Parts, wanted: &str) -> bool {
    let is_wanted = |json: &str| {
        json == wanted || serde_json::from_str::<String>(json).is_ok_and(|text| text == wanted)
    };
    record.key.as_deref() == Some(wanted.as_bytes())
        || key.as_ref().is_some_and(|key| is_wanted(&key.json))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions() {
        for (text, expected) in [
            ("beginning", Position::Beginning),
            ("latest", Position::End),
            ("17", Position::Offset(17)),
            ("-5", Position::Last(5)),
            ("@1700000000000", Position::Timestamp(1_700_000_000_000)),
            ("2000-02-29", Position::Timestamp(951_782_400_000)),
            ("@2000-02-29T00:00Z", Position::Timestamp(951_782_400_000)),
        ] {
            assert_eq!(position(text), Ok(expected));
        }
        for text in ["", "@", "-", "x", "@-1", "--1", "1.5", "ü"] {
            position(text).expect_err(text);
        }
    }
}
