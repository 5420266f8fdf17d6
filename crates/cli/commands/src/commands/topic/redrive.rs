//! `dlog topic redrive`: sends dead letters back to their source topics.

use std::io::{self, Write};
use std::ops::Range;
use std::process::ExitCode;

use anyhow::Result;
use clap::Args;
use dlog_cli_common::connection::{
    self, RemoteArgs, key_value, topic_partitions, with_partition_hint,
};
use dlog_cli_common::operator::check_permission;
use dlog_cli_common::render;
use dlog_cli_common::text::write_line;
use dlog_cli_records::consume::position;
use dlog_cli_records::produce::KeyHash;
use dlog_client::{Client, Position};
use dlog_redrive::{Error, Filter, Options, Placement, Redrive, Report};
use dlog_security::acl::{Operation, Resource};
use serde_json::json;

/// Options of `dlog topic redrive`.
#[derive(Args, Debug)]
pub(super) struct RedriveArgs {
    /// The dead-letter topic, or topic:partition,partition.
    #[arg(value_name = "TOPIC[:PARTITIONS]", value_parser = topic_partitions)]
    topic: (String, Vec<i32>),
    /// Only dead letters of this share group.
    #[arg(short, long, alias = "share-group")]
    group: Option<String>,
    /// Only dead letters that came from this topic.
    #[arg(long, value_name = "TOPIC")]
    source: Option<String>,
    /// Only records with this key.
    #[arg(short, long, value_name = "TEXT")]
    key: Option<String>,
    /// Only records whose value contains this text.
    #[arg(long, value_name = "TEXT")]
    contains: Option<String>,
    /// Only dead letters with a header whose value contains this text, such as __dlq.errors.message=rejected; may be
    /// repeated.
    #[arg(short = 'H', long = "header", value_parser = key_value, value_name = "NAME=TEXT")]
    headers: Vec<(String, String)>,
    /// Where to begin in each partition: beginning, an offset, -N for the last N records, or a time
    /// (2026-12-17T06:00:00Z, -1h for an hour ago, @ followed by Unix ms).
    #[arg(long, value_name = "WHERE", default_value = "beginning", allow_hyphen_values = true, value_parser = position)]
    from: Position,
    /// Stop before this position, which is written like --from.
    #[arg(long, value_name = "WHERE", default_value = "end", allow_hyphen_values = true, value_parser = position)]
    until: Position,
    /// Choose each record's partition by its key, with this hash function. By default, a record returns to its original
    /// partition.
    #[arg(long, value_enum, value_name = "HASH")]
    partitioner: Option<KeyHash>,
    /// Neither read nor write the history topic. Dead letters that were already sent are sent again.
    #[arg(long)]
    no_history: bool,
    /// For a dead letter without a copy, send the record at its offset even if the dead letter has no topic id or a different
    /// one. Use this only if the source topic still has its original offsets.
    #[arg(long)]
    trust_offsets: bool,
    /// Send the records.
    #[arg(long)]
    execute: bool,
    /// Only report what would be sent. This is the default.
    #[arg(long, conflicts_with = "execute")]
    dry_run: bool,
}

pub(super) async fn run(remote: &RemoteArgs, arguments: RedriveArgs) -> Result<ExitCode> {
    let client = remote.connect().await?;
    let ranges = selected_offsets(&client, &arguments).await?;
    let (topic, execute) = (&arguments.topic.0, arguments.execute);
    let options = Options {
        filter: Filter {
            group: arguments.group,
            source: arguments.source,
            headers: arguments.headers,
            times_ms: selected_times(arguments.from, arguments.until),
            key: arguments.key,
            value: arguments.contains,
        },
        placement: (arguments.partitioner)
            .map_or(Placement::Original, |hash| Placement::Key(hash.into())),
        is_dry_run: !execute,
        ignores_history: arguments.no_history,
        trusts_offsets: arguments.trust_offsets,
    };
    let opened = Redrive::open(client.clone(), topic, options).await;
    let mut redrive = opened.map_err(|error| explain(error, true))?;
    let sending = async {
        for (partition, offsets) in ranges {
            redrive.send_range(partition, offsets).await?;
        }
        Ok(())
    };
    let result = sending.await.map_err(|error| explain(error, false));
    let report = redrive.report();
    if !execute {
        for source in report.sent.keys() {
            check_permission(&client, Operation::Write, Resource::topic(source)).await?;
        }
    }
    if remote.json {
        let mut object = json!(report);
        object["topic"] = topic.as_str().into();
        object["executed"] = execute.into();
        connection::print_json(&object)?;
    } else if result.is_ok() || !report.sent.is_empty() {
        print(report, execute)?;
    }
    result?;
    Ok(ExitCode::from(u8::from(report.failed > 0)))
}

/// Timestamps need not ascend, so each dead letter is compared with the times in `--from` and `--until`.
fn selected_times(from: Position, until: Position) -> Option<Range<i64>> {
    let time = |position| match position {
        Position::Timestamp(ms) => Some(ms),
        _ => None,
    };
    let (from, until) = (time(from), time(until));
    from.or(until)?;
    Some(from.unwrap_or(i64::MIN)..until.unwrap_or(i64::MAX))
}

/// The end is fixed before anything is sent, so that a job that fails again is not redriven in a loop.
async fn selected_offsets(
    client: &Client,
    arguments: &RedriveArgs,
) -> Result<Vec<(i32, Range<i64>)>> {
    let (topic, partitions) = &arguments.topic;
    let mut partitions = connection::partitions_of(client, topic, partitions).await?;
    partitions.sort_unstable();
    partitions.dedup();
    let at = async |position| {
        let found = client.offsets(topic, &partitions, position, true);
        found.await.map_err(with_partition_hint(topic))
    };
    let ends = at(Position::End).await?;
    connection::check_position(arguments.from, ends.values().copied(), true)?;
    connection::check_position(arguments.until, ends.values().copied(), false)?;
    let until = match arguments.until {
        Position::Timestamp(_) => ends.clone(),
        position => at(position).await?,
    };
    let from = at(arguments.from).await?;
    let range = |(partition, end): (i32, i64)| {
        let end = end.min(*until.get(&partition)?);
        Some((partition, *from.get(&partition)?..end))
    };
    Ok(ends.into_iter().filter_map(range).collect())
}

/// Keeps the client's error as the cause, because it decides the exit code. `--no-history` is suggested only if `is_opening`,
/// because later it would duplicate the records of this run.
fn explain(error: Error, is_opening: bool) -> anyhow::Error {
    let mut message = error.to_string();
    match error {
        Error::Client(source) => source.into(),
        Error::History { source, .. } => {
            if is_opening && !source.is_retriable() {
                message += "; --no-history sends dead letters without checking for duplicates";
            }
            anyhow::Error::from(source).context(message)
        }
    }
}

fn print(report: &Report, execute: bool) -> io::Result<()> {
    let letters = |count: usize| render::count(count as u64, "dead letter");
    let verb = if execute { "sent" } else { "would send" };
    let sent = report.sent.iter();
    let sent = sent.map(|(topic, count)| format!("{verb} {} to {topic}", letters(*count)));
    let mut lines: Vec<_> = sent.collect();
    if lines.is_empty() {
        lines.push("nothing to send".to_owned());
    }
    let listed: usize = report.failures.iter().map(|it| it.count).sum();
    for (count, what) in [
        (
            report.read_from_source,
            "without a copy, read from the source topic",
        ),
        (report.delay_removed, "without the invalid delay header"),
    ] {
        if count > 0 {
            lines.push(format!("  including {count} {what}"));
        }
    }
    for (count, noun, reason) in [
        (report.unmatched, "dead letter", "excluded by the filter"),
        (report.already_sent, "dead letter", "already sent"),
        (
            report.without_source,
            "record",
            "no header specifies a source topic",
        ),
    ] {
        if count > 0 {
            let skipped = render::count(count as u64, noun);
            lines.push(format!("skipped {skipped}: {reason}"));
        }
    }
    lines.extend(report.failures.iter().map(|it| {
        let first = format!("first at partition {}, offset {}", it.partition, it.offset);
        format!("cannot send {} ({first}): {}", letters(it.count), it.reason)
    }));
    if report.failed > listed {
        let others = letters(report.failed - listed);
        lines.push(format!("cannot send {others} for other reasons"));
    }
    if !execute && !report.sent.is_empty() {
        lines.push("nothing was sent: add --execute".to_owned());
    }
    let mut out = io::stdout().lock();
    lines.iter().try_for_each(|line| write_line!(out, "{line}"))
}
