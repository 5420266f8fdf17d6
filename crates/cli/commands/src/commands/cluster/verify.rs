//! `dlog cluster verify`: compares partitions piece by piece, at a limited rate that does not
//! disturb clients.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::Args;
use dlog_broker_context::operator_messages::{Question, Reply, Verified};
use dlog_cli_common::connection::{self, NotFound, RemoteArgs};
use dlog_cli_common::operator::ask;
use dlog_cli_common::text::Escaped;
use dlog_cli_common::units::bytes_in;
use dlog_client::{Client, ConfigResource, Position};
use serde_json::json;

use super::STATUS_INTERVAL;

/// Attempts for a partition that cannot be read, for example until it has a new leader.
const MAX_ATTEMPTS: u32 = 60;

/// Options of `dlog cluster verify`.
#[derive(Args, Debug)]
pub(super) struct VerifyArgs {
    /// Only these topics.
    topics: Vec<String>,
    /// Maximum bytes per second that each node reads.
    #[arg(long, default_value_t = 50_000_000, value_parser = bytes_in::<u64>(1..=u64::MAX))]
    bytes_per_second: u64,
}

/// Results so far.
#[derive(Default)]
struct Report {
    partitions: usize,
    /// Replicated partitions of compacted topics. Each replica compacts on its own, so only their checksums are verified.
    compacted: usize,
    bytes: usize,
    /// Replicas that were damaged, each once.
    damaged: BTreeSet<(String, i32)>,
    unread: BTreeSet<(String, i32)>,
}

pub(super) async fn run(
    remote: &RemoteArgs,
    client: &Client,
    options: VerifyArgs,
) -> Result<ExitCode> {
    let topics = client.topics().await?;
    let missing = |name: &&String| !topics.iter().any(|topic| topic.name == **name);
    if let Some(missing) = options.topics.iter().find(missing) {
        return Err(NotFound(format!("there is no topic {missing}")).into());
    }
    let wanted = |name: &String| options.topics.is_empty() || options.topics.contains(name);
    let mut report = Report::default();
    for topic in topics.iter().filter(|topic| wanted(&topic.name)) {
        let replicated = topic
            .partitions
            .iter()
            .filter(|it| it.replicas.len() > 1)
            .count();
        if replicated > 0 && may_be_compacted(client, &topic.name).await {
            report.compacted += replicated;
        }
        for partition in &topic.partitions {
            let place = (topic.name.as_str(), partition.index);
            verify(remote, client, place, options.bytes_per_second, &mut report).await?;
            report.partitions += 1;
        }
    }
    print_report(remote, &report)?;
    let is_sound = report.damaged.is_empty() && report.unread.is_empty();
    Ok(ExitCode::from(u8::from(!is_sound)))
}

/// A user who may verify replicas is not always allowed to read the settings of a topic.
async fn may_be_compacted(client: &Client, topic: &str) -> bool {
    let Ok(settings) = client.settings(ConfigResource::Topic(topic)).await else {
        return true;
    };
    let policy = settings.into_iter().find(|it| it.name == "cleanup.policy");
    policy
        .and_then(|it| it.value)
        .is_none_or(|it| it.contains("compact"))
}

fn print_report(remote: &RemoteArgs, report: &Report) -> Result<()> {
    let (partitions, bytes) = (report.partitions, report.bytes);
    let (damaged, unread) = (report.damaged.len(), report.unread.len());
    if remote.json {
        return connection::print_json(&json!({
            "partitions": partitions,
            "bytes": bytes,
            "damaged_replicas": damaged,
            "replicas_not_compared": unread,
            "partitions_checksums_only": report.compacted,
        }));
    }
    println!("{partitions} partitions, {bytes} bytes");
    if damaged > 0 {
        println!(
            "{damaged} replica(s) were damaged, and are repaired if another replica is intact; see \
             docs/RUNBOOKS.md#a-disk-is-faulty"
        );
    }
    if unread > 0 {
        println!(
            "{unread} replica(s) were not compared: verify again once `dlog cluster status` shows them in sync"
        );
    }
    if report.compacted > 0 {
        println!(
            "{} compacted partition(s): checksums were verified, but the replicas were not compared",
            report.compacted
        );
    }
    if damaged + unread == 0 && (report.compacted == 0 || report.compacted < partitions) {
        let scope = if report.compacted > 0 {
            " in the other partitions"
        } else {
            ""
        };
        println!("all replicas have the same records{scope}");
    }
    Ok(())
}

async fn verify(
    remote: &RemoteArgs,
    client: &Client,
    (topic, partition): (&str, i32),
    bytes_per_second: u64,
    report: &mut Report,
) -> Result<()> {
    let (mut from, mut tries) = (0, 0);
    // Records after this end are left out: producers may write faster than replicas are compared.
    let partitions = [partition];
    let ends = client.known_offsets(topic, &partitions, Position::End, false);
    let end = ends.await.0.get(&partition).copied();
    let end = end.unwrap_or(i64::MAX);
    loop {
        let question = Question::Verify {
            topic: topic.to_owned(),
            partition,
            from,
        };
        let Verified {
            next,
            bytes,
            findings,
        } = match ask(client, &question).await {
            Ok(Reply::Verified(verified)) => verified,
            Ok(other) => bail!("unexpected response: {other:?}"),
            Err(error) if tries == MAX_ATTEMPTS || error.is::<super::Denied>() => {
                return Err(error);
            }
            Err(_) => {
                tries += 1;
                tokio::time::sleep(STATUS_INTERVAL).await;
                continue;
            }
        };
        report.bytes += bytes;
        for finding in findings {
            let name = format!("{topic}-{partition}");
            let replica = (name.clone(), finding.node);
            let is_news = match finding.is_damaged {
                true => report.damaged.insert(replica),
                // A damaged replica leaves the in-sync replicas, so it cannot be compared again.
                false => !report.damaged.contains(&replica) && report.unread.insert(replica),
            };
            if !is_news {
                continue;
            }
            if remote.json {
                connection::print_json(&json!({
                    "partition": name,
                    "node": finding.node,
                    "damaged": finding.is_damaged,
                    "reason": finding.reason,
                }))?;
            } else {
                println!(
                    "{name} on node {}: {}",
                    finding.node,
                    Escaped(&finding.reason)
                );
            }
        }
        let pause = Duration::from_secs_f64(bytes as f64 / bytes_per_second as f64);
        match next {
            // The leader is damaged, and another replica takes over.
            Some(next) if next == from => {
                tries += 1;
                if tries > MAX_ATTEMPTS {
                    bail!("{topic}-{partition} stays damaged: too few other replicas are in sync");
                }
                tokio::time::sleep(STATUS_INTERVAL).await;
            }
            Some(next) if next >= end => return Ok(()),
            Some(next) => {
                from = next;
                tokio::time::sleep(pause).await;
            }
            None => return Ok(()),
        }
    }
}
