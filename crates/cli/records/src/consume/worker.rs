//! `dlog consume --share-group`: a member of a share group.
//!
//! Invariants: a record gets the acknowledgement of `--acknowledge` only after it was printed. The member asks for no more records
//! than it will print, so it uses no delivery attempts of other records.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use clap::ValueEnum;
use dlog_cli_common::connection;
use dlog_cli_common::connection::share_offsets;
use dlog_cli_common::text::shell;
use dlog_client::{
    Acknowledgement, Client, ClientError, Deliveries, Position, ShareConsumer, ShareConsumerConfig,
};
use kafka_protocol::ResponseError;

use super::{ConsumeArgs, Output};

/// Limit of records that the member has locked at one time.
const MAX_LOCKED_RECORDS: u64 = 500;

/// Longest wait for an open fetch after a signal.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// With `--acknowledge release`, records are released when no further one has arrived for this time. The broker sends a new member
/// one record at a time, so an immediate release would use up all attempts of the first record.
const RELEASE_DELAY: Duration = Duration::from_millis(100);

/// The values of `--acknowledge`.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum Outcome {
    /// Mark the record as processed.
    Accept,
    /// The group delivers the record again, up to its delivery limit.
    Release,
    /// The group discards the record, and writes a dead letter if it has a dead-letter topic.
    Reject,
}

/// Prints the records that the group delivers to this member. Returns false if a signal ended it.
pub(super) async fn consume(
    arguments: &ConsumeArgs,
    group: &str,
    output: &mut Output<'_>,
) -> Result<bool> {
    check_options(arguments, group)?;
    let stop = connection::stop_signal();
    tokio::pin!(stop);
    let (client, mut member) = tokio::select! {
        joined = join(arguments, group) => joined?,
        () = &mut stop => return Ok(false),
    };
    output.connect(&client);
    let mut printed = Printed::default();
    let work = async {
        let mut is_done = true;
        while is_done && !output.is_full() {
            let left = arguments.count.map_or(u64::MAX, |all| all - output.printed);
            let wanted = left.min(MAX_LOCKED_RECORDS.saturating_sub(printed.records));
            tokio::select! {
                polled = member.poll(wanted as usize) => printed.print(polled?, output).await?,
                () = &mut stop => is_done = false,
            }
            if printed.is_due(arguments.acknowledge) {
                printed.acknowledge(&member, arguments.acknowledge).await?;
            }
        }
        while !is_done
            && member.is_fetching()
            && let Ok(polled) = tokio::time::timeout(DRAIN_TIMEOUT, member.poll(0)).await
        {
            printed.print(polled?, output).await?;
        }
        printed.acknowledge(&member, arguments.acknowledge).await?;
        Ok(is_done)
    };
    let is_done = work.await;
    member.close().await;
    is_done
}

/// Polls that are not acknowledged yet. After an error of the output their records stay locked until the member closes.
#[derive(Default)]
struct Printed {
    /// Each with the number of its records that were printed.
    polls: Vec<(Deliveries, usize)>,
    records: u64,
    last_record_at: Option<Instant>,
}

impl Printed {
    async fn print(&mut self, deliveries: Deliveries, output: &mut Output<'_>) -> Result<()> {
        let mut printed = 0;
        for it in deliveries.records() {
            if output.is_full() {
                break;
            }
            output
                .print_record(&it.topic, it.partition, &it.record, Some(it.delivery_count))
                .await?;
            printed += 1;
        }
        if printed > 0 {
            self.last_record_at = Some(Instant::now());
        }
        output.flush()?;
        self.records += deliveries.records().len() as u64;
        self.polls.push((deliveries, printed));
        Ok(())
    }

    fn is_due(&self, outcome: Option<Outcome>) -> bool {
        !matches!(outcome, Some(Outcome::Release))
            || self.records >= MAX_LOCKED_RECORDS
            || self
                .last_record_at
                .is_none_or(|it| it.elapsed() >= RELEASE_DELAY)
    }

    async fn acknowledge(
        &mut self,
        member: &ShareConsumer,
        outcome: Option<Outcome>,
    ) -> Result<()> {
        for (mut deliveries, printed) in std::mem::take(self).polls {
            let outcome = |index| match outcome {
                _ if index >= printed => Acknowledgement::Release,
                None | Some(Outcome::Accept) => Acknowledgement::Accept,
                Some(Outcome::Release) => Acknowledgement::Release,
                Some(Outcome::Reject) => Acknowledgement::Reject,
            };
            match member.acknowledge(&deliveries, outcome).await {
                Err(error) if error.is_retriable() || has_lost_locks(&error) => {
                    connection::note(&format!("{error}; the group may deliver them again"));
                }
                acknowledged => acknowledged?,
            }
            report_errors(&mut deliveries)?;
        }
        Ok(())
    }
}

/// Prints a note for each damaged batch, and returns any other error.
pub(super) fn report_errors(deliveries: &mut Deliveries) -> Result<()> {
    for error in deliveries.take_errors() {
        match error {
            ClientError::Record { .. } => connection::note(&format!(
                "{error}; the batch was released: `dlog cluster verify` repairs it from another replica"
            )),
            _ => return Err(error.into()),
        }
    }
    Ok(())
}

fn has_lost_locks(error: &ClientError) -> bool {
    error.response_error() == Some(ResponseError::InvalidRecordState)
}

/// Refuses the options that a share group cannot follow.
pub(super) fn check_options(arguments: &ConsumeArgs, group: &str) -> Result<()> {
    let filters = [
        ("--key", arguments.key.is_some()),
        ("--partitions", !arguments.partitions.is_empty()),
        ("--until", arguments.until.is_some()),
    ];
    if let Some((flag, _)) = filters.iter().find(|(_, is_given)| *is_given) {
        bail!(
            "a share group chooses the records of its members, so {flag} cannot work; without --share-group, the command reads \
             records and leaves them in the queue"
        );
    }
    if arguments.regex {
        bail!("a share group cannot subscribe to a pattern; name the topics, without --regex");
    }
    let levels = [
        ("committed", arguments.committed),
        ("uncommitted", arguments.uncommitted),
    ];
    if let Some((level, _)) = levels.iter().find(|(_, is_given)| *is_given) {
        bail!(
            "--{level} is a setting of the whole share group: dlog group config {} --set share.isolation.level=read_{level}",
            shell::quoted(group)
        );
    }
    Ok(())
}

pub(super) async fn join(arguments: &ConsumeArgs, group: &str) -> Result<(Client, ShareConsumer)> {
    let client = super::reading::connect(arguments).await?;
    for topic in arguments.names() {
        if arguments.from.is_some() || arguments.from_beginning {
            begin_at(&client, group, topic, arguments.from()).await?;
        } else {
            explain_start(&client, group, topic).await;
        }
    }
    let config = ShareConsumerConfig::new(group, arguments.names().cloned().collect());
    Ok((client.clone(), ShareConsumer::join(client, config).await?))
}

/// The partitions of a topic in which the group has no start offset.
async fn new_partitions(client: &Client, group: &str, topic: &str) -> Result<Vec<i32>> {
    let mut partitions = connection::partitions_of(client, topic, &[]).await?;
    let offsets = share_offsets(client, group).await?;
    partitions.retain(|index| !offsets.contains_key(&(topic.to_owned(), *index)));
    Ok(partitions)
}

/// Sets the start offsets of the partitions that are new to the group.
async fn begin_at(client: &Client, group: &str, topic: &str, from: Position) -> Result<()> {
    let new = new_partitions(client, group, topic).await?;
    if new.is_empty() {
        connection::note(&format!(
            "share group {group} continues at its offsets in {topic}; dlog group reset-offsets moves them"
        ));
        return Ok(());
    }
    let offsets = client.offsets(topic, &new, from, false).await?;
    let mut starts = BTreeMap::new();
    for (index, offset) in offsets {
        starts.insert((topic.to_owned(), index), offset);
    }
    match client.set_share_offsets(group, &starts).await {
        Err(error) if error.response_error() == Some(ResponseError::NonEmptyGroup) => {
            // Another member may have started with the same command.
            if !new_partitions(client, group, topic).await?.is_empty() {
                bail!(
                    "share group {group} has members, so --from cannot set its offsets in {topic}; leave --from out, or stop the \
                     members. New partitions begin at the oldest record after: dlog group config {} --set \
                     share.auto.offset.reset=earliest",
                    shell::quoted(group)
                );
            }
            Ok(())
        }
        set => Ok(set?),
    }
}

/// Prints a note if the member will wait although the user may expect records. Missing rights only suppress the note.
async fn explain_start(client: &Client, group: &str, topic: &str) {
    let skips_records = async {
        let new = new_partitions(client, group, topic).await?;
        if new.is_empty() {
            return anyhow::Ok(false);
        }
        let at = |position| client.offsets(topic, &new, position, false);
        let settings = client.group_settings(group).await?;
        let start = settings
            .iter()
            .find(|it| it.name == "share.auto.offset.reset");
        let is_latest = start.is_some_and(|it| it.value.as_deref() == Some("latest"));
        Ok(is_latest && at(Position::Beginning).await? != at(Position::End).await?)
    };
    match skips_records.await {
        Ok(true) => connection::note(&format!(
            "share group {group} begins at the end of {topic}; for older records, stop its members and run: dlog group \
             reset-offsets {} --topic {topic} --to-earliest --execute",
            shell::quoted(group)
        )),
        Ok(false) => {}
        Err(error) => {
            let code = error.downcast_ref().and_then(ClientError::response_error);
            if code == Some(ResponseError::UnknownTopicOrPartition) {
                connection::note(&format!("there is no topic {topic} yet; waiting for it"));
            }
        }
    }
}
