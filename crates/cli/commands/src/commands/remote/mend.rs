//! `dlog remote repair` and `dlog remote forget`.

use std::io::{self, Write};
use std::ops::Range;
use std::process::ExitCode;

use anyhow::{Result, bail};
use clap::Args;
use dlog_broker_backup_tasks::{MendRequest, StoreResult, StoreTask};
use dlog_broker_cluster::message::uploads::{Mend, Mended};
use dlog_cli_common::connection::{self, RemoteArgs};
use dlog_cli_common::text::write_line;
use dlog_client::Client;
use serde_json::json;
use uuid::Uuid;

use super::access::work;

/// The partitions of a command.
#[derive(Args, Debug)]
pub(super) struct TopicArgs {
    /// The topic.
    topic: String,
    /// Only this partition.
    #[arg(short, long, value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
}

/// The result of each partition.
type Results = Vec<(i32, Result<Mended, String>)>;

async fn mend(client: &Client, topic: &str, partition: Option<i32>, task: Mend) -> Result<Results> {
    let topic = topic.to_owned();
    let request = MendRequest {
        topic,
        partition,
        task,
    };
    match work(client, StoreTask::Mend(request)).await? {
        StoreResult::Mended(results) => Ok(results),
        _ => bail!("unexpected response"),
    }
}

pub(super) async fn repair(
    remote: &RemoteArgs,
    place: &TopicArgs,
    checksums: bool,
) -> Result<ExitCode> {
    let client = remote.connect().await?;
    let task = if checksums {
        Mend::RepairWithChecksums
    } else {
        Mend::Repair
    };
    let results = mend(&client, &place.topic, place.partition, task).await?;
    print(remote, &place.topic, &results)?;
    let is_whole = |(_, result): &(i32, Result<Mended, String>)| {
        result.as_ref().is_ok_and(|it| it.lost.is_empty())
    };
    Ok(ExitCode::from(u8::from(!results.iter().all(is_whole))))
}

pub(super) async fn forget(
    remote: &RemoteArgs,
    place: &TopicArgs,
    held: bool,
    yes: bool,
) -> Result<ExitCode> {
    let (client, topic) = (remote.connect().await?, &place.topic);
    if let Ok(id) = Uuid::try_parse(topic)
        && client.refresh(topic, false).await.is_err()
    {
        if held || place.partition.is_some() {
            bail!(
                "--held and --partition have no effect with a topic id, which discards the whole topic"
            );
        }
        return forget_unknown(remote, &client, id, yes).await;
    }
    let kind = if held { "held" } else { "lost" };
    let (mut named, mut results) = (Vec::new(), Results::new());
    for (index, result) in mend(&client, topic, place.partition, Mend::Inspect).await? {
        match result.map(|it| if held { it.held } else { it.lost }) {
            Ok(offsets) if offsets.is_empty() => {}
            Ok(offsets) => named.push((index, offsets)),
            Err(problem) => results.push((index, Err(problem))),
        }
    }
    for (index, offsets) in &named {
        connection::note(&format!(
            "{topic}-{index}: {kind} offsets {}",
            shown(offsets)
        ));
    }
    if named.is_empty() && results.is_empty() {
        let name = place
            .partition
            .map_or_else(|| topic.clone(), |index| format!("{topic}-{index}"));
        let hint = if held {
            String::new()
        } else {
            format!(": `dlog remote repair {topic} --checksums` also finds damaged ones")
        };
        connection::note(&format!("{name} has no known {kind} records{hint}"));
    } else if !named.is_empty() {
        connection::confirm(
            &format!("Discard these {kind} records of {topic} permanently?"),
            yes,
        )?;
    }
    for (index, offsets) in named {
        let task = if held {
            Mend::ForgetHeld
        } else {
            Mend::ForgetLost
        };
        let mended = mend(&client, topic, Some(index), task(offsets.clone())).await?;
        if mended.iter().all(|(_, result)| result.is_ok()) {
            connection::note(&format!(
                "{topic}-{index}: discarded the offsets {}",
                shown(&offsets)
            ));
        }
        results.extend(mended);
    }
    results.sort_by_key(|(index, _)| *index);
    print(remote, topic, &results)?;
    Ok(ExitCode::from(u8::from(
        results.iter().any(|(_, result)| result.is_err()),
    )))
}

async fn forget_unknown(
    remote: &RemoteArgs,
    client: &Client,
    id: Uuid,
    yes: bool,
) -> Result<ExitCode> {
    let StoreResult::UnknownTopic(name, partitions) =
        work(client, StoreTask::UnknownTopic(id, false)).await?
    else {
        bail!("unexpected response");
    };
    for (index, offsets) in partitions.iter().filter(|(_, it)| !it.is_empty()) {
        connection::note(&format!(
            "{name}-{index}: offsets {}",
            shown(std::slice::from_ref(offsets))
        ));
    }
    connection::confirm(
        &format!("Discard the topic {name}, which exists only in object storage?"),
        yes,
    )?;
    work(client, StoreTask::UnknownTopic(id, true)).await?;
    match remote.json {
        true => connection::print_json(&json!({ "topic": name, "id": id }))?,
        false => write_line!(
            io::stdout(),
            "discarded {name}: its objects will be removed like those of a deleted topic"
        )?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Offsets as "10 to 19, 40 to 49".
fn shown(offsets: &[Range<i64>]) -> String {
    let ranges = offsets
        .iter()
        .map(|it| format!("{} to {}", it.start, it.end.saturating_sub(1)));
    ranges.collect::<Vec<_>>().join(", ")
}

fn print(remote: &RemoteArgs, topic: &str, results: &Results) -> Result<()> {
    for (index, result) in results {
        match (remote.json, result) {
            (
                true,
                Ok(Mended {
                    is_rebuilt,
                    lost,
                    held,
                }),
            ) => connection::print_json(&json!({
                "topic": topic, "partition": index, "is_rebuilt": is_rebuilt, "lost": lost, "held": held,
            }))?,
            (true, Err(error)) => connection::print_json(
                &json!({ "topic": topic, "partition": index, "error": error }),
            )?,
            (false, Ok(mended)) => write_line!(
                io::stdout(),
                "{topic}-{index}: {}",
                described(topic, mended)
            )?,
            (false, Err(error)) => write_line!(io::stdout(), "{topic}-{index}: FAILED: {error}")?,
        }
    }
    Ok(())
}

fn described(topic: &str, mended: &Mended) -> String {
    let mut parts = Vec::from_iter(
        mended
            .is_rebuilt
            .then(|| "its manifest was rebuilt".to_owned()),
    );
    parts.push(match mended.lost.is_empty() {
        true => "no listed segment is missing".to_owned(),
        false => format!(
            "offsets {} are lost: bring their objects back and repair again, or run `dlog remote forget {topic}`",
            shown(&mended.lost)
        ),
    });
    if !mended.held.is_empty() {
        parts.push(format!(
            "offsets {} are held: read them with `dlog topic restore {topic} --lost --as NAME`, and discard them with `dlog \
             remote forget {topic} --held`",
            shown(&mended.held)
        ));
    }
    parts.join("; ")
}
