//! `dlog group`: list, describe and delete groups of any Kafka cluster, and change their offsets and settings.

mod config;
mod lag;
mod reset;
mod why;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::process::ExitCode;

use anyhow::Result;
use clap::{Args, Subcommand};
use dlog_cli_common::connection::{self, EXIT_CODES, RemoteArgs, topic_partitions};
use dlog_cli_common::text::write_line;
use dlog_client::{
    Client, CommittedOffset, CommittedOffsets, GroupInfo, GroupMember, ListedGroup, Partitions,
    StreamsTasks,
};
use serde_json::json;

use self::lag::{Lag, Logs, lag_at};

/// Options of `dlog group`.
#[derive(Args, Debug)]
#[command(after_help = EXIT_CODES)]
pub struct GroupArgs {
    #[command(flatten)]
    remote: RemoteArgs,
    #[command(subcommand)]
    command: GroupCommand,
}

#[derive(Debug, Subcommand)]
enum GroupCommand {
    /// List groups.
    #[command(visible_alias = "ls")]
    List {
        /// Only those in this state, for example Stable; may be repeated.
        #[arg(long = "state", value_name = "STATE")]
        states: Vec<String>,
        /// Only those of this type: classic, consumer, share or streams; may be repeated.
        #[arg(long = "type", value_name = "TYPE")]
        kinds: Vec<String>,
        /// Also show the consumer lag of each group.
        #[arg(short, long)]
        lag: bool,
    },
    /// Show a group with its members, offsets and lag.
    Describe {
        /// The group.
        group: String,
    },
    /// Find out why a group lags. Observes the group for up to 80 s. Requires dlog brokers.
    Why {
        /// The group.
        group: String,
    },
    /// Show or change the settings of a group.
    Config(config::ConfigArgs),
    /// Delete groups that have no members, with their offsets.
    #[command(alias = "rm")]
    Delete {
        /// The groups.
        #[arg(required = true)]
        groups: Vec<String>,
    },
    /// Reset the offsets of a group that has no members. This is a dry run unless you add --execute.
    ///
    /// A group that does not exist is created. On a terminal, the command asks first.
    ///
    /// Resetting a share group discards its acknowledgements. For a share group, --shift-by and --to-current use the
    /// stored start offset, which can precede acknowledged records.
    #[command(alias = "seek")]
    ResetOffsets(reset::ResetArgs),
    /// Delete a group's committed offsets for topics that it no longer consumes.
    DeleteOffsets {
        /// The group.
        group: String,
        /// Topic, or topic:partition,partition; may be repeated.
        #[arg(long = "topic", value_name = "TOPIC[:PARTITIONS]", required = true, value_parser = topic_partitions)]
        topics: Vec<(String, Vec<i32>)>,
    },
}

/// Runs `dlog group`.
pub fn run(arguments: GroupArgs) -> Result<ExitCode> {
    let GroupArgs { remote, command } = arguments;
    connection::run(async move {
        let client = remote.connect().await?;
        match command {
            GroupCommand::List { states, kinds, lag } => {
                list(
                    &remote,
                    &client,
                    &client.groups(&states, &kinds).await?,
                    lag,
                )
                .await?;
            }
            GroupCommand::Describe { group } => describe(&remote, &client, &group).await?,
            GroupCommand::Why { group } => why::run(&remote, &client, group).await?,
            GroupCommand::Config(arguments) => config::run(&remote, &client, arguments).await?,
            GroupCommand::Delete { groups } => {
                let delete =
                    async |group: &str| client.delete_group(group).await.map(|()| "deleted");
                connection::each(&groups, delete, |what, group| done(&remote, what, group)).await?;
            }
            GroupCommand::ResetOffsets(arguments) => {
                reset::run(&remote, &client, &arguments).await?;
            }
            GroupCommand::DeleteOffsets { group, topics } => {
                let partitions = connection::resolve(&client, &topics).await?;
                client.delete_offsets(&group, &partitions).await?;
                done(&remote, "forgotten", &group)?;
            }
        }
        Ok(ExitCode::SUCCESS)
    })
}

fn done(remote: &RemoteArgs, what: &str, group: &str) -> Result<()> {
    if remote.json {
        return connection::print_json(&json!({"group": group, "result": what}));
    }
    let what = match what {
        "forgotten" => "forgot offsets of",
        other => other,
    };
    write_line!(io::stdout(), "{what} group {group}")?;
    Ok(())
}

async fn list(
    remote: &RemoteArgs,
    client: &Client,
    groups: &[ListedGroup],
    with_lag: bool,
) -> Result<()> {
    let mut logs = Logs::default();
    for group in groups {
        let lag = match with_lag {
            true => {
                let committed = offsets_of(client, &group.group, &group.kind).await?;
                // The group may have been deleted since it was listed.
                let info = client.group(&group.group).await.ok();
                Some(logs.lag(client, info.as_ref(), &committed).await)
            }
            false => None,
        };
        if remote.json {
            let mut object = json!({
                "group": group.group,
                "type": group.kind,
                "state": group.state,
                "protocol": group.protocol,
                "coordinator": group.coordinator,
            });
            if let Some(lag) = lag {
                object["lag"] = lag.records.into();
                object["lag_is_known"] = lag.is_known.into();
            }
            connection::print_json(&object)?;
        } else {
            let kind = if group.kind.is_empty() {
                "?"
            } else {
                &group.kind
            };
            let lag = lag.map_or_else(String::new, |lag| format!("  lag {lag}"));
            write_line!(
                io::stdout(),
                "{}  {}  {kind}{lag}",
                group.group,
                group.state
            )?;
        }
    }
    Ok(())
}

/// The committed offsets of a group, or the start offsets of a share group.
async fn offsets_of(client: &Client, group: &str, kind: &str) -> Result<CommittedOffsets> {
    Ok(match kind {
        "share" => client.share_offsets(group).await?,
        _ => client.committed_with_lag(group).await?,
    })
}

/// One line of a group's offsets.
struct Progress {
    topic: String,
    partition: i32,
    committed: Option<CommittedOffset>,
    end: Option<i64>,
    member: Option<String>,
}

impl Progress {
    /// Records that the group has still to read.
    fn lag(&self) -> Option<i64> {
        Some(lag_at(self.committed.as_ref()?, self.end?))
    }

    fn offset(&self) -> Option<i64> {
        self.committed.as_ref().map(|committed| committed.offset)
    }
}

/// The offsets of a group, the partitions that members read but have no committed offset for, and the lag of all.
async fn progress(
    client: &Client,
    info: &GroupInfo,
    committed: &CommittedOffsets,
) -> (Vec<Progress>, Lag) {
    let mut readers: BTreeMap<(String, i32), String> = BTreeMap::new();
    for member in &info.members {
        for (topic, partitions) in &member.assigned {
            for &partition in partitions {
                readers.insert((topic.clone(), partition), member.member_id.clone());
            }
        }
    }
    let all: BTreeSet<&(String, i32)> = committed.keys().chain(readers.keys()).collect();
    let mut logs = Logs::default();
    let lag = logs.lag(client, Some(info), committed).await;
    let lines = all.into_iter().map(|key| Progress {
        topic: key.0.clone(),
        partition: key.1,
        committed: committed.get(key).cloned(),
        end: logs.end(&key.0, key.1),
        member: readers.get(key).cloned(),
    });
    (lines.collect(), lag)
}

async fn describe(remote: &RemoteArgs, client: &Client, group: &str) -> Result<()> {
    let info = client.group(group).await?;
    let committed = offsets_of(client, group, info.kind).await?;
    let (progress, lag) = progress(client, &info, &committed).await;
    let tasks = match info.kind {
        "streams" => client.streams_tasks(group).await?,
        _ => BTreeMap::new(),
    };
    if remote.json {
        return connection::print_json(&as_json(&info, &tasks, &progress, lag));
    }
    let mut out = io::stdout().lock();
    let mut head = format!("{}  {}  {}", info.group, info.state, info.kind);
    if !info.assignor.is_empty() {
        head += &format!("  assignor {}", info.assignor);
    }
    if let Some((epoch, assignment)) = info.epochs {
        head += &format!("  epoch {epoch}  assignment {assignment}");
    }
    write_line!(out, "{head}  members {}  lag {lag}", info.members.len())?;
    if info.state == "NotReady" {
        write_line!(
            out,
            "  a topic of the topology is missing or has the wrong number of partitions: see the application's log"
        )?;
    }
    for member in &info.members {
        write_member(&mut out, member, tasks.get(&member.member_id))?;
    }
    let number = |value: Option<i64>| value.map_or_else(|| "-".to_owned(), |v| v.to_string());
    for line in &progress {
        write_line!(
            out,
            "  {}-{}  offset {}  end {}  lag {}  {}",
            line.topic,
            line.partition,
            number(line.offset()),
            number(line.end),
            number(line.lag()),
            line.member.as_deref().unwrap_or("-"),
        )?;
    }
    Ok(())
}

fn write_member(
    out: &mut impl Write,
    member: &GroupMember,
    tasks: Option<&StreamsTasks>,
) -> Result<()> {
    let (id, client, host) = (&member.member_id, &member.client_id, &member.host);
    let mut line = format!("  member {id}  {client} at {host}");
    if let Some(instance) = &member.instance_id {
        line += &format!("  instance {instance}");
    }
    if let Some(epoch) = member.epoch {
        line += &format!("  epoch {epoch}");
    }
    write_line!(out, "{line}  reads {}", shown(&member.assigned))?;
    if let Some(target) = member.target.as_ref().filter(|t| **t != member.assigned) {
        write_line!(out, "    target assignment {}", shown(target))?;
    }
    if let Some(tasks) = tasks {
        let [active, standby] = [&tasks.active, &tasks.standby].map(|it| {
            if it.is_empty() {
                "none".to_owned()
            } else {
                it.join(",")
            }
        });
        write_line!(
            out,
            "    process {}  active tasks {active}  standby tasks {standby}",
            tasks.process_id
        )?;
    }
    Ok(())
}

/// `topic:0,1 other:2`, or `nothing`.
fn shown(partitions: &Partitions) -> String {
    let topics = partitions.iter().filter(|(_, of)| !of.is_empty());
    let topics = topics.map(|(topic, of)| {
        let of: Vec<String> = of.iter().map(i32::to_string).collect();
        format!("{topic}:{}", of.join(","))
    });
    let all: Vec<String> = topics.collect();
    if all.is_empty() {
        "nothing".to_owned()
    } else {
        all.join(" ")
    }
}

fn as_json(
    info: &GroupInfo,
    tasks: &BTreeMap<String, StreamsTasks>,
    progress: &[Progress],
    lag: Lag,
) -> serde_json::Value {
    let members = info.members.iter().map(|member| {
        let mut object = json!({
                    "member_id": member.member_id,
                    "instance_id": member.instance_id,
                    "client_id": member.client_id,
                    "host": member.host,
                    "epoch": member.epoch,
                    "assigned": member.assigned,
                    "target": member.target,
        });
        if let Some(tasks) = tasks.get(&member.member_id) {
            object["process_id"] = json!(tasks.process_id);
            object["active_tasks"] = json!(tasks.active);
            object["standby_tasks"] = json!(tasks.standby);
        }
        object
    });
    let offsets = progress.iter().map(|line| {
        json!({
            "topic": line.topic,
            "partition": line.partition,
            "offset": line.offset(),
            "end_offset": line.end,
            "lag": line.lag(),
            "member_id": line.member,
        })
    });
    json!({
        "group": info.group,
        "type": info.kind,
        "state": info.state,
        "assignor": info.assignor,
        "epoch": info.epochs.map(|(epoch, _)| epoch),
        "assignment_epoch": info.epochs.map(|(_, epoch)| epoch),
        "members": members.collect::<Vec<_>>(),
        "offsets": offsets.collect::<Vec<_>>(),
        "lag": lag.records,
        "lag_is_known": lag.is_known,
    })
}
