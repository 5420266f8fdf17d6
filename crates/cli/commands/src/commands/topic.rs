//! `dlog topic`: create, list, describe, alter and delete topics of any Kafka cluster.

mod key_index;
pub(super) mod min_insync;
mod redrive;
mod restore;
pub(super) mod retention;
mod tiered;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::process::ExitCode;

use anyhow::{Result, bail};
use clap::{ArgGroup, Args, Subcommand};
use dlog_cli_common::connection::{
    self, EXIT_CODES, RemoteArgs, check_resets, now_ms, setting, topic_partitions,
    with_partition_hint,
};
use dlog_cli_common::render;
use dlog_cli_common::text::write_line;
use dlog_cli_records::consume::position;
use dlog_client::{
    BrokerInfo, Client, ClientError, ConfigResource, PartitionInfo, Position, ReplicaSize,
    TopicInfo,
};
use kafka_protocol::ResponseError;
use serde_json::json;

use crate::config::suggestions;

/// Options of `dlog topic`.
#[derive(Args, Debug)]
#[command(after_help = EXIT_CODES)]
pub struct TopicArgs {
    #[command(flatten)]
    remote: RemoteArgs,
    #[command(subcommand)]
    command: TopicCommand,
}

#[derive(Debug, Subcommand)]
enum TopicCommand {
    /// Create topics.
    Create {
        /// Topic names.
        #[arg(required = true)]
        names: Vec<String>,
        /// Number of partitions; by default the broker's num.partitions.
        #[arg(short, long, value_parser = clap::value_parser!(i32).range(1..))]
        partitions: Option<i32>,
        /// Replication factor; by default the broker chooses it.
        #[arg(short, long, value_parser = clap::value_parser!(i16).range(1..))]
        replicas: Option<i16>,
        /// A setting, name=value; may be repeated.
        #[arg(short, long = "config", value_parser = setting, value_name = "NAME=VALUE")]
        configs: Vec<(String, String)>,
        /// Succeed if a topic of this name exists already.
        #[arg(long)]
        if_not_exists: bool,
    },
    /// List the topics.
    #[command(visible_alias = "ls")]
    List(ListArgs),
    /// Show the partitions and settings of topics.
    Describe {
        /// Topic names.
        #[arg(required = true)]
        names: Vec<String>,
        /// Also show settings that have their default value.
        #[arg(long)]
        all: bool,
    },
    /// Change a topic's settings, partition count or replication factor.
    #[command(group = ArgGroup::new("change").args(["configs", "resets", "partitions", "replicas"]).required(true).multiple(true))]
    Alter {
        /// Topic name.
        name: String,
        /// Set a setting, name=value; may be repeated.
        #[arg(short, long = "config", value_parser = setting, value_name = "NAME=VALUE")]
        configs: Vec<(String, String)>,
        /// Reset a setting to its default; may be repeated.
        #[arg(long = "reset", value_name = "NAME")]
        resets: Vec<String>,
        /// New number of partitions. It can only grow.
        #[arg(short, long, value_parser = clap::value_parser!(i32).range(1..))]
        partitions: Option<i32>,
        /// New replication factor. When nodes join or leave, a topic that was created without an explicit replication
        /// factor gets at least the default for new topics.
        #[arg(short, long, value_parser = clap::value_parser!(i16).range(1..))]
        replicas: Option<i16>,
        /// Do not ask for confirmation. The command asks only on a terminal, if the new retention deletes records now.
        #[arg(short, long)]
        yes: bool,
    },
    /// Reassign partitions to other nodes. The command returns while the new replicas are being copied.
    #[command(group = ArgGroup::new("target").args(["to", "cancel"]).required(true))]
    Move {
        /// Topic, or topic:partition,partition.
        #[arg(value_name = "TOPIC[:PARTITIONS]", value_parser = topic_partitions)]
        topic: (String, Vec<i32>),
        /// Ids of the nodes that will hold the replicas, such as 2,3,4. The first is the preferred leader. To change
        /// the replication factor, use `alter --replicas`.
        #[arg(long, value_name = "NODES", value_delimiter = ',')]
        to: Option<Vec<i32>>,
        /// Cancel a reassignment in progress, and keep the old replicas.
        #[arg(long)]
        cancel: bool,
    },
    /// Delete topics with all their records.
    #[command(alias = "rm")]
    Delete {
        /// Topic names.
        #[arg(required = true)]
        names: Vec<String>,
        /// Succeed if a topic does not exist.
        #[arg(long)]
        if_exists: bool,
    },
    /// Restore a deleted topic, or an earlier state of a topic, from object storage.
    Restore(restore::RestoreArgs),
    /// Send dead letters back to the topics that they came from. This is a dry run unless you add --execute.
    ///
    /// Every group that consumes a source topic receives the records again. The topic TOPIC.redrive-history records
    /// which dead letters were sent, so a later run skips them. The command recognises the headers of share groups,
    /// Spring, Kafka Connect, Kafka Streams and Quarkus. It exits with 1 if a dead letter cannot be sent.
    Redrive(Box<redrive::RedriveArgs>),
    /// Delete a topic's oldest records. This is a dry run unless you add --execute.
    #[command(alias = "trim-prefix")]
    DeleteRecords {
        /// Topic, or topic:partition,partition.
        #[arg(value_name = "TOPIC[:PARTITIONS]", value_parser = topic_partitions)]
        topic: (String, Vec<i32>),
        /// Delete the records before this position: an offset, -N for all but the last N, end, or a time (2026-12-17,
        /// -7d for older than a week, @ followed by Unix ms).
        #[arg(long, value_name = "WHERE", allow_hyphen_values = true, value_parser = position)]
        before: Position,
        /// Delete the records.
        #[arg(long)]
        execute: bool,
    },
}

/// Options of `dlog topic list`.
#[derive(Args, Debug)]
pub struct ListArgs {
    /// Also list internal topics.
    #[arg(long)]
    internal: bool,
    /// Also show the number of partitions and the size on disk, for one replica and for all replicas.
    #[arg(short, long)]
    sizes: bool,
}

/// Options of `dlog ls`.
#[derive(Args, Debug)]
#[command(after_help = EXIT_CODES)]
pub struct LsArgs {
    #[command(flatten)]
    remote: RemoteArgs,
    #[command(flatten)]
    list: ListArgs,
}

/// Runs `dlog ls`.
pub fn ls(arguments: LsArgs) -> Result<ExitCode> {
    run(TopicArgs {
        remote: arguments.remote,
        command: TopicCommand::List(arguments.list),
    })
}

/// Runs `dlog topic`.
pub fn run(arguments: TopicArgs) -> Result<ExitCode> {
    let TopicArgs { remote, command } = arguments;
    connection::run(async move {
        match command {
            TopicCommand::Create {
                names,
                partitions,
                replicas,
                configs,
                if_not_exists,
            } => {
                let (partitions, factor) = (partitions.unwrap_or(-1), replicas.unwrap_or(-1));
                let settings = || configs.iter().map(|(name, value)| (&**name, &**value));
                let client = remote.connect().await?;
                let excused = if_not_exists.then_some(ResponseError::TopicAlreadyExists);
                let create = async |name: &str| {
                    let created = client
                        .create_topic(name, partitions, factor, &configs)
                        .await;
                    if created.is_ok() && affects_min_insync(settings(), replicas) {
                        min_insync::warn_if_unreachable(&client, name, replicas, true).await;
                    }
                    let created = created.map_err(|error| {
                        suggestions::add_to(error, settings(), suggestions::for_topic)
                    });
                    result(created, ("created", "exists"), excused)
                };
                connection::each(&names, create, |what, name| done(&remote, what, name)).await?;
            }
            TopicCommand::List(arguments) => list(&remote, &arguments).await?,
            TopicCommand::Restore(arguments) => return restore::run(&remote, arguments).await,
            TopicCommand::Redrive(arguments) => return redrive::run(&remote, *arguments).await,
            TopicCommand::DeleteRecords {
                topic,
                before,
                execute,
            } => delete_records(&remote, &topic, before, execute).await?,
            TopicCommand::Move { topic, to, .. } => move_replicas(&remote, &topic, to).await?,
            TopicCommand::Describe { names, all } => {
                let client = remote.connect().await?;
                for name in &names {
                    describe(&remote, &client, name, all).await?;
                }
            }
            TopicCommand::Alter {
                name,
                configs,
                resets,
                partitions,
                replicas,
                yes,
            } => {
                let set = configs.into_iter().map(|(name, value)| (name, Some(value)));
                let changes: Vec<_> = set
                    .chain(resets.into_iter().map(|name| (name, None)))
                    .collect();
                alter(&remote, &name, &changes, partitions, replicas, yes).await?;
            }
            TopicCommand::Delete { names, if_exists } => {
                let client = remote.connect().await?;
                let excused = if_exists.then_some(ResponseError::UnknownTopicOrPartition);
                let delete = async |name: &str| {
                    let deleted = client.delete_topic(name).await;
                    result(deleted, ("deleted", "missing"), excused)
                };
                connection::each(&names, delete, |what, name| done(&remote, what, name)).await?;
            }
        }
        Ok(ExitCode::SUCCESS)
    })
}

/// The word for the result: `is_done` after success, `is_excused` after the error `excused`, which does not count as a failure.
fn result(
    done: Result<(), ClientError>,
    (is_done, is_excused): (&'static str, &'static str),
    excused: Option<ResponseError>,
) -> Result<&'static str, ClientError> {
    match done {
        Ok(()) => Ok(is_done),
        Err(error) if excused.is_some() && error.response_error() == excused => Ok(is_excused),
        Err(error) => Err(error),
    }
}

fn affects_min_insync<'a>(
    mut settings: impl Iterator<Item = (&'a str, &'a str)>,
    replicas: Option<i16>,
) -> bool {
    replicas.is_some() || settings.any(|(name, _)| name == min_insync::SETTING)
}

async fn alter(
    remote: &RemoteArgs,
    name: &str,
    changes: &[(String, Option<String>)],
    partitions: Option<i32>,
    replicas: Option<i16>,
    yes: bool,
) -> Result<()> {
    let client = remote.connect().await?;
    // Some brokers answer changes to a missing topic with an unknown error.
    let now = client.refresh(name, false).await?.partitions.len();
    // Checked before anything is changed.
    if partitions.is_some_and(|wanted| wanted as usize <= now) {
        let now = render::count(now as u64, "partition");
        bail!("{name} has {now}, and the number can only grow: nothing was changed");
    }
    if !changes.is_empty() {
        check_resets(&client, ConfigResource::Topic(name), changes).await?;
        retention::confirm(&client, ConfigResource::Topic(name), changes, yes).await?;
        let changed = client.change_settings(ConfigResource::Topic(name), changes);
        changed.await.map_err(|error| {
            suggestions::add_to(error, suggestions::set_in(changes), suggestions::for_topic)
        })?;
    }
    if let Some(partitions) = partitions {
        client.add_partitions(name, partitions).await?;
    }
    if let Some(replicas) = replicas {
        client
            .set_replicas(name, replicas.unsigned_abs().into())
            .await?;
        connection::note(
            "replicas are being moved; dlog cluster status shows when all are in sync",
        );
    }
    if affects_min_insync(suggestions::set_in(changes), replicas) {
        min_insync::warn_if_unreachable(&client, name, replicas, false).await;
    }
    done(remote, "altered", name)
}

/// Without `to`, this cancels the moves.
async fn move_replicas(
    remote: &RemoteArgs,
    (name, named): &(String, Vec<i32>),
    to: Option<Vec<i32>>,
) -> Result<()> {
    let client = remote.connect().await?;
    let partitions = connection::partitions_of(&client, name, named)
        .await?
        .into_iter();
    client
        .move_replicas(name, partitions.map(|index| (index, to.clone())).collect())
        .await?;
    if to.is_some() {
        connection::note(
            "replicas are being moved; dlog cluster status shows when all are in sync",
        );
    }
    done(remote, "altered", name)
}

fn done(remote: &RemoteArgs, what: &str, name: &str) -> Result<()> {
    if remote.json {
        return connection::print_json(&json!({ "topic": name, "result": what }));
    }
    write_line!(io::stdout(), "{what} topic {name}")?;
    Ok(())
}

async fn list(remote: &RemoteArgs, arguments: &ListArgs) -> Result<()> {
    let client = remote.connect().await?;
    let topics = client.topics().await?;
    let sizes = match arguments.sizes {
        true => Some(Sizes::new(client.sizes().await?)),
        false => None,
    };
    let topics = topics
        .iter()
        .filter(|topic| arguments.internal || !topic.internal);
    for topic in topics {
        let partitions = topic.partitions.len();
        let size = sizes.as_ref().map(|sizes| sizes.of(topic));
        if remote.json {
            let mut object = json!({ "topic": topic.name, "partitions": partitions });
            if let Some(size) = size {
                object["bytes"] = size.once.into();
                object["bytes_of_replicas"] = size.all.into();
                object["nodes_that_do_not_tell"] = json!(size.silent);
            }
            connection::print_json(&object)?;
        } else if let Some(size) = size {
            let silent: Vec<String> = size.silent.iter().map(i32::to_string).collect();
            let (least, silent) = match silent.is_empty() {
                true => ("", String::new()),
                false => ("at least ", format!(", without node {}", silent.join(", "))),
            };
            write_line!(
                io::stdout(),
                "{}  {}  {least}{}  ({} with all replicas{silent})",
                topic.name,
                render::count(partitions as u64, "partition"),
                render::bytes(size.once),
                render::bytes(size.all)
            )?;
        } else {
            write_line!(io::stdout(), "{}", topic.name)?;
        }
    }
    Ok(())
}

/// Bytes of each replica, by topic, partition and node.
struct Sizes(BTreeMap<(String, i32, i32), u64>);

/// Bytes of a topic.
#[derive(Default)]
struct Size {
    /// The sum of the largest replica of each partition.
    once: u64,
    /// The sum of all replicas.
    all: u64,
    /// Nodes with replicas whose sizes are not known.
    silent: BTreeSet<i32>,
}

impl Sizes {
    fn new(replicas: Vec<ReplicaSize>) -> Self {
        let sizes = replicas.into_iter().map(|replica| {
            let bytes = u64::try_from(replica.bytes).unwrap_or(0);
            ((replica.topic, replica.partition, replica.broker), bytes)
        });
        Self(sizes.collect())
    }

    fn of(&self, topic: &TopicInfo) -> Size {
        let mut size = Size::default();
        for partition in &topic.partitions {
            let mut largest = 0;
            for node in &partition.replicas {
                match self.0.get(&(topic.name.clone(), partition.index, *node)) {
                    Some(bytes) => {
                        largest = largest.max(*bytes);
                        size.all += bytes;
                    }
                    None => drop(size.silent.insert(*node)),
                }
            }
            size.once += largest;
        }
        size
    }
}

/// Timestamps may be ahead of this clock by this much and not count as in the future.
const CLOCK_DIFFERENCE_MS: i64 = 1_000;

async fn delete_records(
    remote: &RemoteArgs,
    (topic, partitions): &(String, Vec<i32>),
    before: Position,
    execute: bool,
) -> Result<()> {
    let client = remote.connect().await?;
    let partitions = connection::partitions_of(&client, topic, partitions).await?;
    let at = async |position, committed| {
        let found = client.offsets(topic, &partitions, position, committed);
        found.await.map_err(with_partition_hint(topic))
    };
    let first = at(Position::Beginning, false).await?;
    let end = at(Position::End, false).await?;
    connection::check_position(before, end.values().copied(), true)?;
    // The first offset in each partition whose record has a timestamp in the future, by this clock.
    let future = match before {
        Position::Timestamp(_) => {
            let soon_ms = now_ms().saturating_add(CLOCK_DIFFERENCE_MS);
            at(Position::Timestamp(soon_ms), false).await?
        }
        _ => BTreeMap::new(),
    };
    // Records of aborted transactions do not count among the last N that are kept.
    let mut before = at(before, matches!(before, Position::Last(_))).await?;
    for (partition, offset) in &mut before {
        // The first records may be deleted already, and a short partition may have fewer.
        let first = first.get(partition).copied().unwrap_or(*offset);
        let end = end.get(partition).copied().unwrap_or(*offset);
        *offset = (*offset).min(end).max(first);
    }
    // Deletion by time ends at the first newer record, even if older ones follow.
    let held = future.into_iter().filter(|(partition, at)| {
        before.get(partition) == Some(at) && end.get(partition).is_some_and(|end| at < end)
    });
    let held: BTreeMap<i32, i64> = held.collect();
    let done = if execute {
        client.delete_records(topic, &before).await?
    } else {
        client.check_delete_records(topic, &partitions).await?;
        before
    };
    for (partition, next) in &done {
        let first = first.get(partition).copied().unwrap_or(*next);
        if remote.json {
            connection::print_json(&json!({
                "topic": topic,
                "partition": partition,
                "first_offset": first,
                "new_first_offset": next,
                "future_timestamp_at": held.get(partition),
                "executed": execute,
            }))?;
        } else {
            write_line!(
                io::stdout(),
                "{topic}-{partition}  begins at {first} -> {next}"
            )?;
        }
    }
    for (partition, offset) in &held {
        connection::note(&format!(
            "{topic}-{partition}: the record at offset {offset} has a timestamp in the future, so this record and all later ones stay; \
             --before also takes an offset"
        ));
    }
    if !execute && !remote.json {
        connection::note("nothing was deleted; add --execute to delete the records");
    }
    Ok(())
}

async fn describe(remote: &RemoteArgs, client: &Client, name: &str, all: bool) -> Result<()> {
    let topic = client.refresh(name, false).await?;
    let settings = client.settings(ConfigResource::Topic(name)).await?;
    // A partition without a leader cannot report its offsets.
    let led = topic
        .partitions
        .iter()
        .filter(|partition| partition.leader >= 0);
    let led: Vec<i32> = led.map(|partition| partition.index).collect();
    let at = |position| client.known_offsets(name, &led, position, false);
    let ((first, _), (next, _)) = (at(Position::Beginning).await, at(Position::End).await);
    let sizes = tiered::sizes(client, name, &settings).await;
    let indexed = key_index::percent(client, name, &led, &settings).await;
    let shown: Vec<_> = settings
        .iter()
        .filter(|setting| all || setting.is_set)
        .collect();
    if remote.json {
        let configs: serde_json::Map<_, _> = shown
            .iter()
            .map(|setting| (setting.name.clone(), json!(setting.value)))
            .collect();
        let mut object = json!({
            "topic": topic.name,
            "id": topic.id,
            "partitions": tiered::with_sizes(partitions_json(&topic, &first, &next), &sizes),
            "configs": configs,
        });
        if let Some(percent) = indexed {
            object["indexed_percent"] = percent.into();
        }
        return connection::print_json(&object);
    }
    let brokers = client.cluster().await?.brokers;
    let mut out = io::stdout().lock();
    write_line!(
        out,
        "topic {}  id {}  partitions {}{}",
        topic.name,
        topic.id,
        topic.partitions.len(),
        indexed
            .map(|it| format!("  key index {it}% built"))
            .unwrap_or_default()
    )?;
    for partition in &topic.partitions {
        let leader = match partition.leader {
            ..0 => why_none_leads(partition, &brokers),
            leader => leader.to_string(),
        };
        write_line!(
            out,
            "  partition {}  leader {leader}  replicas {:?}  in sync {:?}  offsets {} to {}{}",
            partition.index,
            partition.replicas,
            partition.in_sync,
            shown_offset(&first, partition.index),
            shown_offset(&next, partition.index),
            sizes
                .get(&partition.index)
                .map(tiered::shown)
                .unwrap_or_default()
        )?;
    }
    for setting in shown {
        write_line!(
            out,
            "  {} = {}",
            setting.name,
            setting.value.as_deref().unwrap_or("(hidden or unset)")
        )?;
    }
    Ok(())
}

/// The reason why a partition has no leader, for people.
fn why_none_leads(partition: &PartitionInfo, brokers: &[BrokerInfo]) -> String {
    let is_up = |node: &i32| brokers.iter().any(|broker| broker.id == *node);
    let down: Vec<_> = partition.replicas.iter().filter(|it| !is_up(it)).collect();
    match down.is_empty() || partition.in_sync.iter().any(is_up) {
        true => "none (dlog cluster status shows why)".to_owned(),
        false => format!("none (no replica is in sync, and these nodes are down: {down:?})"),
    }
}

fn shown_offset(offsets: &BTreeMap<i32, i64>, partition: i32) -> String {
    let offset = offsets.get(&partition);
    offset.map_or_else(|| "?".to_owned(), i64::to_string)
}

fn partitions_json(
    topic: &TopicInfo,
    first: &BTreeMap<i32, i64>,
    next: &BTreeMap<i32, i64>,
) -> Vec<serde_json::Value> {
    let of = |partition: &PartitionInfo| {
        json!({
            "partition": partition.index,
            "leader": partition.leader,
            "replicas": partition.replicas,
            "in_sync": partition.in_sync,
            "first_offset": first.get(&partition.index),
            "next_offset": next.get(&partition.index),
        })
    };
    topic.partitions.iter().map(of).collect()
}
