//! `dlog consume --group`: a member of a consumer group.
//!
//! Invariant: an offset is committed only after the records before it were printed. If the program ends in between, the next
//! member prints them again.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::Result;
use dlog_cli_common::connection;
use dlog_client::{
    Client, ClientError, ConsumerConfig, Fetched, GroupConsumer, GroupConsumerConfig, GroupEvent,
    Subscription, TopicPartition,
};
use kafka_protocol::ResponseError;

use super::reading::{damaged_record, report_damage};
use super::{ConsumeArgs, Output, RETRY_PAUSE, stdout};

/// Interval between commits.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);

/// Prints the records of the partitions assigned to this member. Returns false if a signal ended
/// it.
pub(super) async fn consume(
    arguments: &ConsumeArgs,
    group: &str,
    output: &mut Output<'_>,
) -> Result<bool> {
    let stop = connection::stop_signal();
    tokio::pin!(stop);
    let mut member = tokio::select! {
        joined = join(arguments, group, output) => joined?,
        () = &mut stop => return Ok(false),
    };
    let mut printed = Printed::default();
    let is_done = loop {
        if output.is_full() {
            break Ok(true);
        }
        let event = tokio::select! {
            event = member.poll() => event,
            () = &mut stop => break Ok(false),
        };
        match event {
            Ok(GroupEvent::Records(fetched)) => {
                match print(&fetched, &mut member, output).await {
                    Ok(offsets) => printed.offsets.extend(offsets),
                    Err(error) if stdout::is_abandoned(&error) => break Err(error),
                    Err(error) => return Err(error),
                }
                if printed.is_due() {
                    printed.commit(&member).await?;
                }
            }
            Ok(GroupEvent::Assigned(assigned)) => {
                // Commits the start offsets. Otherwise the next member could start at other offsets in partitions from which
                // nothing was printed yet.
                let begins = member.positions().filter(|(at, _)| assigned.contains(at));
                let begins = begins.map(|(at, offset)| (at.clone(), offset));
                printed.offsets.extend(begins);
                printed.commit(&member).await?;
            }
            Ok(GroupEvent::Revoked(_)) => {
                printed.commit(&member).await?;
                member.release();
            }
            Ok(GroupEvent::Lost(lost)) => printed.offsets.retain(|at, _| !lost.contains(at)),
            // The other partitions can still be read.
            Err(error @ ClientError::Record { .. }) => skip_damaged(&mut member, &error),
            // The group soon drops a deleted topic, and the others can still be read.
            Err(error) if error.is_retriable() => tokio::time::sleep(RETRY_PAUSE).await,
            Err(error) => return Err(error.into()),
        }
    };
    printed.commit(&member).await?;
    member.leave().await;
    is_done
}

/// Prints and flushes records. Returns the offsets that may then be committed.
async fn print(
    fetched: &[(TopicPartition, Fetched)],
    member: &mut GroupConsumer,
    output: &mut Output<'_>,
) -> Result<Vec<(TopicPartition, i64)>> {
    let mut offsets = Vec::new();
    for (partition, fetched) in fetched {
        match output.print(partition, fetched, None).await {
            Ok(next) if fetched.moved_by() > 0 => offsets.push((partition.clone(), next)),
            // An unchanged offset is not committed again: the topic may have been deleted, and another one created with its name.
            Ok(_) => {}
            Err(error) => skip_damaged(member, &damaged_record(error)?),
        }
    }
    output.flush()?;
    Ok(offsets)
}

/// Stops reading a partition that has damaged records. It stays assigned to this member, and no offset after the damage is
/// committed.
fn skip_damaged(member: &mut GroupConsumer, error: &ClientError) {
    report_damage(error);
    if let ClientError::Record {
        topic, partition, ..
    } = error
    {
        member.skip(&(topic.as_str().into(), *partition));
    }
}

async fn join(
    arguments: &ConsumeArgs,
    group: &str,
    output: &mut Output<'_>,
) -> Result<GroupConsumer> {
    let subscription = match arguments.regex {
        true => Subscription::Pattern(arguments.pattern()?.as_str().to_owned()),
        false => Subscription::Topics(arguments.names().cloned().collect()),
    };
    let mut config = GroupConsumerConfig::new(group, subscription);
    config.start = arguments.from();
    config.consumer = ConsumerConfig {
        committed_only: !arguments.uncommitted,
        ..ConsumerConfig::default()
    };
    let client: Client = super::reading::connect(arguments).await?;
    output.connect(&client);
    if let Subscription::Topics(names) = &config.subscription {
        for name in names {
            let found = client.refresh(name, false).await;
            let error = found.err().and_then(|error| error.response_error());
            if error == Some(ResponseError::UnknownTopicOrPartition) {
                connection::note(&format!("there is no topic {name} yet; waiting for it"));
            }
        }
    }
    Ok(GroupConsumer::join(client, config).await?)
}

/// Offsets that are not committed yet.
#[derive(Default)]
struct Printed {
    offsets: BTreeMap<TopicPartition, i64>,
    committed: Option<Instant>,
}

impl Printed {
    fn is_due(&self) -> bool {
        let recently = self.committed.map(|at| at.elapsed() < COMMIT_INTERVAL);
        !self.offsets.is_empty() && recently != Some(true)
    }

    async fn commit(&mut self, member: &GroupConsumer) -> Result<()> {
        if !self.offsets.is_empty() {
            member.commit(&self.offsets).await?;
            self.offsets.clear();
        }
        self.committed = Some(Instant::now());
        Ok(())
    }
}
