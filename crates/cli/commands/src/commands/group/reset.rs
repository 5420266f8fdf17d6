//! `dlog group reset-offsets`.

use std::collections::BTreeMap;
use std::io::{self, Write as _};

use anyhow::{Result, bail, ensure};
use clap::{ArgGroup, Args};
use dlog_cli_common::connection::{self, RemoteArgs, now_ms, share_offsets, topic_partitions};
use dlog_cli_common::operator::check_permission;
use dlog_cli_common::similar_names::closest;
use dlog_cli_common::text::write_line;
use dlog_cli_common::times;
use dlog_client::{Client, CommittedOffsets, GroupInfo, Partitions, Position};
use dlog_security::acl::{Operation, Resource};
use kafka_protocol::ResponseError;
use serde_json::json;

#[derive(Args, Debug)]
#[command(group = ArgGroup::new("scope").args(["topics", "all_topics"]).required(true))]
#[command(group = ArgGroup::new("to").args([
    "to_earliest", "to_latest", "to_current", "to_offset", "shift_by", "to_timestamp", "by_duration",
]).required(true))]
pub(super) struct ResetArgs {
    /// The group.
    group: String,
    /// Topic, or topic:partition,partition; may be repeated.
    #[arg(long = "topic", value_name = "TOPIC[:PARTITIONS]", value_parser = topic_partitions)]
    topics: Vec<(String, Vec<i32>)>,
    /// All topics for which the group has committed offsets.
    #[arg(long)]
    all_topics: bool,
    /// Reset to the oldest record.
    #[arg(long)]
    to_earliest: bool,
    /// Reset to the end, after the newest record.
    #[arg(long)]
    to_latest: bool,
    /// Reset to the committed offset, or to the end of partitions that have none.
    #[arg(long)]
    to_current: bool,
    /// Reset to this offset.
    #[arg(long, value_name = "OFFSET", value_parser = clap::value_parser!(i64).range(0..))]
    to_offset: Option<i64>,
    /// Shift the offsets by this many records; a negative number rewinds.
    #[arg(long, value_name = "RECORDS", allow_negative_numbers = true)]
    shift_by: Option<i64>,
    /// Reset to the first record at or after this time: 2026-12-17T06:00:00Z, -1h, or Unix ms.
    #[arg(long, visible_alias = "to-datetime", value_name = "TIME", allow_hyphen_values = true, value_parser = times::time_ms)]
    to_timestamp: Option<i64>,
    /// Reset to the first record that is at most this old, such as 1h or 7d. A plain number is in ms.
    #[arg(long, value_name = "DURATION", value_parser = times::duration_ms)]
    by_duration: Option<i64>,
    /// Create the group as a share group if it does not exist.
    #[arg(long)]
    share: bool,
    /// Change the offsets.
    #[arg(long)]
    execute: bool,
    /// Do not ask before creating the group.
    #[arg(short, long)]
    yes: bool,
}

pub(super) async fn run(remote: &RemoteArgs, client: &Client, arguments: &ResetArgs) -> Result<()> {
    let group = &arguments.group;
    let existing = match client.group(group).await {
        Err(error) if error.response_error() == Some(ResponseError::GroupIdNotFound) => None,
        found => Some(found?),
    };
    if let Some(existing) = &existing {
        check_can_reset(existing, arguments.share)?;
    } else if arguments.all_topics {
        let similar = suggestion(client, group).await;
        bail!(
            "group {group} does not exist{similar}, so it has no offsets; to create it, name topics with --topic"
        );
    }
    // A group that does not exist becomes a consumer group, unless --share says otherwise.
    let is_share = arguments.share || existing.as_ref().is_some_and(|it| it.kind == "share");
    let committed = if is_share {
        share_offsets(client, group).await?
    } else {
        client.committed(group).await?
    };
    let partitions = if arguments.all_topics {
        let mut of_group = Partitions::new();
        for (topic, partition) in committed.keys() {
            of_group.entry(topic.clone()).or_default().push(*partition);
        }
        of_group
    } else {
        connection::resolve(client, &arguments.topics).await?
    };
    let mut plan: BTreeMap<(String, i32), i64> = BTreeMap::new();
    for (topic, partitions) in &partitions {
        let found = destination(client, arguments, &committed, topic, partitions).await?;
        plan.extend(
            found
                .into_iter()
                .map(|(p, offset)| ((topic.clone(), p), offset)),
        );
    }
    if plan.is_empty() {
        bail!("group {group} has no offsets; name topics with --topic");
    }
    if existing.is_none() {
        let similar = suggestion(client, group).await;
        let kind = if is_share { "share" } else { "consumer" };
        connection::note(&format!(
            "group {group} does not exist{similar}, so --execute creates it as a {kind} group"
        ));
        if arguments.execute && connection::is_interactive() {
            connection::confirm(&format!("Create the group {group}?"), arguments.yes)?;
        }
    }
    if !arguments.execute {
        check_permission(client, Operation::Read, Resource::group(group)).await?;
        for topic in partitions.keys() {
            check_permission(client, Operation::Read, Resource::topic(topic)).await?;
        }
    } else if is_share {
        client.set_share_offsets(group, &plan).await?;
    } else {
        client.set_offsets(group, &plan).await?;
    }
    for ((topic, partition), offset) in &plan {
        let before = committed
            .get(&(topic.clone(), *partition))
            .map(|committed| committed.offset);
        if remote.json {
            connection::print_json(&json!({
                "group": group,
                "topic": topic,
                "partition": partition,
                "offset": before,
                "new_offset": offset,
                "executed": arguments.execute,
            }))?;
        } else {
            let before = before.map_or_else(|| "-".to_owned(), |before| before.to_string());
            write_line!(io::stdout(), "{topic}-{partition}  {before} -> {offset}")?;
        }
    }
    if !arguments.execute && !remote.json {
        connection::note("nothing was changed; add --execute to change the offsets");
    }
    Ok(())
}

/// Fails where the coordinator would reject new offsets, so that a dry run fails too.
fn check_can_reset(existing: &GroupInfo, as_share_group: bool) -> Result<()> {
    let GroupInfo { group, kind, .. } = existing;
    ensure!(
        !as_share_group || *kind == "share",
        "group {group} is a {kind} group, so --share cannot be used with it"
    );
    ensure!(
        existing.members.is_empty(),
        "group {group} has members: stop its consumers first"
    );
    Ok(())
}

/// ` (did you mean NAME?)` if a group with a similar name exists, otherwise an empty text.
async fn suggestion(client: &Client, wanted: &str) -> String {
    let groups = client.groups(&[], &[]).await.unwrap_or_default();
    let similar = closest(wanted, groups.iter().map(|it| it.group.as_str()));
    similar.map_or_else(String::new, |name| format!(" (did you mean {name}?)"))
}

/// The new offset of each partition, limited to the range of existing records.
async fn destination(
    client: &Client,
    arguments: &ResetArgs,
    committed: &CommittedOffsets,
    topic: &str,
    partitions: &[i32],
) -> Result<BTreeMap<i32, i64>> {
    let at = async |position| {
        let found = client.offsets(topic, partitions, position, false);
        found.await.map_err(connection::with_partition_hint(topic))
    };
    let first = at(Position::Beginning).await?;
    let end = at(Position::End).await?;
    let found = if arguments.to_earliest {
        first.clone()
    } else if arguments.to_latest {
        end.clone()
    } else if let Some(ms) = arguments.to_timestamp {
        at(Position::Timestamp(ms)).await?
    } else if let Some(ms) = arguments.by_duration {
        at(Position::Timestamp(now_ms().saturating_sub(ms))).await?
    } else {
        let mut found = BTreeMap::new();
        for &partition in partitions {
            let now = committed
                .get(&(topic.to_owned(), partition))
                .map(|committed| committed.offset);
            let offset = match (arguments.to_offset, arguments.shift_by, now) {
                (Some(offset), _, _) => offset,
                (None, Some(by), Some(now)) => now.saturating_add(by),
                (None, Some(_), None) => {
                    bail!(
                        "{topic}-{partition} has no offset to shift; choose other partitions with --topic"
                    )
                }
                (None, None, now) => {
                    now.unwrap_or_else(|| end.get(&partition).copied().unwrap_or_default())
                }
            };
            found.insert(partition, offset);
        }
        found
    };
    let within = found.into_iter().map(|(partition, offset)| {
        let least = first.get(&partition).copied().unwrap_or(0);
        let most = end.get(&partition).copied().unwrap_or(i64::MAX);
        (partition, offset.clamp(least, most.max(least)))
    });
    Ok(within.collect())
}
