//! `dlog get`: the latest record of a key, or all its records.
//!
//! *The command succeeds only if it has searched all partitions.*

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, IsTerminal as _, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use clap::Args;
use dlog_cli_common::connection::{self, EXIT_CODES, NotFound, RemoteArgs, note};
use dlog_cli_common::registry::{Api, encoded};
use dlog_cli_common::{render, times};
use dlog_client::Client;
use dlog_client::key_lookup::{
    Found, IndexState, KeyLookup, KeyQuery, PageLimits, Removals, Unsearched,
};
use indicatif::ProgressBar;

use crate::consume::print::Format;
use crate::consume::writer::{FormatArgs, RecordWriter};
use crate::produce::encoding::{Encoder, split_version};
use crate::produce::input::from_hex;

/// The number of records that are printed at a time.
const PAGE_RECORDS: usize = 500;

/// The interval at which a long search reports its progress.
const PAGE_TIME: Duration = Duration::from_millis(500);

/// A search that takes this long gets a note about the key index.
const SLOW: Duration = Duration::from_secs(1);

/// The most ranges of offsets that an error lists for one reason.
const MAX_LISTED: usize = 20;

const EXAMPLES: &str = "Examples:
  dlog get orders 4711
  dlog get orders 4711 --history --template '%T %v\\n'
  dlog get orders 4711 --at -1d --decode
  dlog get devices 00ff10 --hex --json

The exit code is 3 if the key has no record or, without --history, was deleted. If a partition was not searched, the exit code is 1.";

/// Options of `dlog get`.
#[derive(Args, Debug)]
#[command(after_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub struct GetArgs {
    #[command(flatten)]
    remote: RemoteArgs,
    /// The topic.
    topic: String,
    /// The key, exactly as it was produced. Put -- before a key that begins with a hyphen and is not a number.
    #[arg(required_unless_present = "key_file", allow_negative_numbers = true)]
    key: Option<OsString>,
    /// Read the key from this file, or from standard input with -. A final line break is part of the key.
    #[arg(long, value_name = "FILE", conflicts_with = "key", value_parser = dlog_cli_common::paths::parser())]
    key_file: Option<PathBuf>,
    /// The key is given as hexadecimal digits.
    #[arg(long, conflicts_with = "key_schema")]
    hex: bool,
    /// The key is JSON. Encode it with the latest version of this subject, or with VERSION. The default subject is TOPIC-key.
    #[arg(long, value_name = "SUBJECT[:VERSION]", num_args = 0..=1)]
    key_schema: Option<Option<String>>,
    /// The Protobuf message type of the key; by default the first one in the schema.
    #[arg(
        long,
        value_name = "NAME",
        requires = "key_schema",
        conflicts_with = "hex"
    )]
    key_message: Option<String>,
    /// Print all records of the key, oldest first.
    #[arg(long)]
    history: bool,
    /// Ignore records with a later timestamp: 2026-12-17T06:00:00Z, -1h for an hour ago, or Unix ms.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = times::time_ms)]
    at: Option<i64>,
    /// Stop after this many records.
    #[arg(short = 'n', long, value_name = "N", requires = "history", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
    /// Partitions to search, separated by commas; all by default.
    #[arg(short, long, visible_alias = "partition", value_delimiter = ',', value_parser = clap::value_parser!(i32).range(0..))]
    partitions: Vec<i32>,
    #[command(flatten)]
    format: FormatArgs,
}

impl GetArgs {
    async fn key(&self, client: &Client) -> Result<Bytes> {
        let given = match &self.key_file {
            Some(path) if path.as_os_str() == "-" => {
                let mut key = Vec::new();
                io::stdin().read_to_end(&mut key)?;
                key
            }
            Some(path) => {
                std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?
            }
            None => self.key.as_deref().unwrap_or_default().as_bytes().to_vec(),
        };
        let key = if let Some(chosen) = &self.key_schema {
            let chosen = chosen
                .clone()
                .unwrap_or_else(|| format!("{}-key", self.topic));
            let api = Api::of(client.clone());
            let (subject, version) = split_version(&chosen);
            if version == "latest" && has_several_versions(&api, subject).await {
                note(&format!(
                    "keys that were written with earlier versions have other bytes; to find them, use --key-schema {subject}:VERSION"
                ));
            }
            let encoder =
                Encoder::load(&api, (&self.topic, "key"), chosen, self.key_message.clone()).await?;
            encoder.encode(&given)?
        } else if self.hex {
            let digits = Vec::from_iter(given.into_iter().filter(|it| !it.is_ascii_whitespace()));
            from_hex(digits.strip_prefix(b"0x").unwrap_or(&digits))
                .context("the key is not hexadecimal")?
        } else {
            given
        };
        Ok(key.into())
    }

    /// The message for a key without records.
    fn not_found(&self, has_open_transaction: bool) -> String {
        let mut text = format!("{} has no record with this key", self.topic);
        if !self.partitions.is_empty() {
            text += " in the chosen partitions";
        }
        text.extend(self.at.map(|at| format!(" up to {}", times::shown(at))));
        if has_open_transaction {
            text += "; an open transaction hides the newest records";
        }
        text
    }
}

/// `false` if the registry does not say; loading the schema then reports the cause.
async fn has_several_versions(api: &Api, subject: &str) -> bool {
    let versions = api
        .get(&format!("/subjects/{}/versions", encoded(subject)))
        .await;
    versions.is_ok_and(|it| it.as_array().is_some_and(|all| all.len() > 1))
}

/// Runs `dlog get`.
pub fn run(arguments: GetArgs) -> Result<ExitCode> {
    connection::run(async move {
        arguments.format.check()?;
        let client = arguments.remote.connect().await?;
        let topic = client
            .await_topic(&arguments.topic, false, Duration::ZERO)
            .await?;
        let query = KeyQuery {
            key: arguments.key(&client).await?,
            is_history: arguments.history,
            at_ms: arguments.at,
        };
        let mut lookup = KeyLookup::new(&topic, &arguments.partitions, query)?;
        let mut writer = RecordWriter::new(&arguments.format, arguments.remote.json, io::stdout());
        writer.connect(&client);
        let last = print_records(&arguments, &client, &mut lookup, &mut writer).await?;
        if arguments.history || arguments.at.is_some() {
            removal_note(lookup.removals()).inspect(|text| note(text));
        }
        check_complete(&arguments.topic, &lookup.unsearched())?;
        writer.finish()?;
        let Some(Found {
            partition, record, ..
        }) = last
        else {
            bail!(NotFound(arguments.not_found(lookup.has_open_transaction())));
        };
        if lookup.is_deleted() && arguments.history {
            note("the key is deleted: its latest record is a tombstone");
        } else if lookup.is_deleted() {
            let (time, offset) = (times::shown(record.timestamp_ms), record.offset);
            bail!(NotFound(format!(
                "the key was deleted at {time} (partition {partition}, offset {offset})"
            )));
        }
        Ok(ExitCode::SUCCESS)
    })
}

/// Prints the pages of a lookup, and returns the last record.
async fn print_records(
    arguments: &GetArgs,
    client: &Client,
    lookup: &mut KeyLookup,
    writer: &mut RecordWriter<'_>,
) -> Result<Option<Found>> {
    let topic: Arc<str> = arguments.topic.as_str().into();
    let mut wanted = arguments
        .count
        .and_then(|it| it.try_into().ok())
        .unwrap_or(usize::MAX);
    let (mut last, mut search_time) = (None, Duration::ZERO);
    let progress = if io::stderr().is_terminal() {
        ProgressBar::new_spinner()
    } else {
        ProgressBar::hidden()
    };
    while !lookup.is_finished() && wanted > 0 {
        let limits = PageLimits {
            records: wanted.min(PAGE_RECORDS),
            time: PAGE_TIME,
            patience: client.timeout(),
        };
        let began = Instant::now();
        let page = lookup.next_page(client, limits).await?;
        search_time += began.elapsed();
        if page.is_empty() && !lookup.is_finished() {
            progress.set_message(format!("searched {}", render::bytes(lookup.read_bytes())));
            progress.tick();
            continue;
        }
        progress.finish_and_clear();
        wanted -= page.len();
        for found in page {
            // As text, a tombstone would look like an empty value.
            if arguments.history || found.record.value.is_some() || writer.format == Format::Json {
                let decoded = writer
                    .decode(&topic, found.partition, &found.record)
                    .await?;
                writer.write((&topic, found.partition), &found.record, &decoded, None)?;
            }
            last = Some(found);
        }
        writer.flush()?;
    }
    if search_time >= SLOW && lookup.read_bytes() > 0 {
        index_note(&topic, lookup.index()).inspect(|text| note(text));
    }
    Ok(last)
}

fn index_note(topic: &str, index: Option<IndexState>) -> Option<String> {
    match index? {
        IndexState::Off => Some(format!(
            "the topic was scanned; for fast lookups, run: dlog topic alter {topic} --config dlog.key.index=true"
        )),
        IndexState::Building(percent) => Some(format!(
            "the key index is {percent}% built, so the rest was scanned"
        )),
        IndexState::Ready => None,
    }
}

fn removal_note(removals: Removals) -> Option<String> {
    let cause = match (removals.by_deletion, removals.by_compaction) {
        (false, false) => return None,
        (true, false) => "retention or DeleteRecords",
        (false, true) => "compaction",
        (true, true) => "compaction, retention or DeleteRecords",
    };
    Some(format!(
        "older records of the key may have been removed by {cause}"
    ))
}

/// Fails with the offsets on which the lookup has given up.
fn check_complete(topic: &str, unsearched: &[Unsearched]) -> Result<()> {
    let failed = unsearched
        .iter()
        .filter_map(|it| Some((it, it.failure.as_ref()?)));
    let mut by_reason = BTreeMap::<_, Vec<_>>::new();
    for (it, reason) in failed {
        let place = match &it.offsets {
            Some(offsets) => format!(
                "{} (offsets {} to {})",
                it.partition,
                offsets.start,
                offsets.end - 1
            ),
            None => it.partition.to_string(),
        };
        // The reason names the partition, so equal reasons differ in that.
        let reason = reason.replace(&format!("search {topic}-{}: ", it.partition), "");
        let reason = reason.replace(&format!("{topic}-{}: ", it.partition), "");
        by_reason.entry(reason).or_default().push(place);
    }
    for (reason, places) in &by_reason {
        let more = places
            .len()
            .checked_sub(MAX_LISTED + 1)
            .map(|it| format!(" and {} more", it + 1));
        let listed = places[..places.len().min(MAX_LISTED)].join(", ");
        let noun = if places.len() == 1 {
            "partition"
        } else {
            "partitions"
        };
        note(&format!(
            "{noun} {listed}{} not searched: {reason}",
            more.unwrap_or_default()
        ));
    }
    if !by_reason.is_empty() {
        bail!("the result may be wrong, because parts of {topic} were not searched");
    }
    Ok(())
}
