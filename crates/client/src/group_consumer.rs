//! A member of a consumer group of the new protocol (KIP-848). The coordinator assigns partitions to it.
//!
//! [`membership`] joins the group, and sends heartbeats from its own task, however long the caller takes to process records. This
//! file follows the assignment: it starts new partitions at the group's committed offset, and releases revoked ones.
//!
//! Invariant: the coordinator gets a revoked partition back only after the caller has called [`GroupConsumer::release`]. Until
//! then no other member reads it, and the caller can still commit.

mod membership;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use dlog_env::Random;
use dlog_protocol::newer::{OFFSET_COMMIT_BY_ID, offset_commit_by_id, offset_commit_codes};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::OffsetCommitRequest;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use tokio::time::{Instant, timeout, timeout_at};
use uuid::Uuid;

use crate::cluster::{Client, RETRY_DELAY};
use crate::connection::text;
use crate::consumer::{ConsumerConfig, Fetched, Position, topic_name};
use crate::error::{ClientError, Result};
use crate::fetcher::{Fetcher, TopicPartition};
use crate::groups::committed;
use crate::pending_starts::PendingStarts;
use membership::{CoordinatorLink, Membership};

/// Time limit for the lookup of start offsets. Partitions that take longer start later, and the others are read without them.
const START_LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// The topics that a member reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subscription {
    /// Topics with these names. They may be created later.
    Topics(Vec<String>),
    /// All topics whose whole name matches a regular expression, including topics that are created later.
    Pattern(String),
}

/// How a member of a group reads.
#[derive(Clone, Debug)]
pub struct GroupConsumerConfig {
    /// Name of the group.
    pub group: String,
    /// The topics that the member reads.
    pub subscription: Subscription,
    /// Start position for partitions without a committed offset, or whose next records were deleted.
    pub start: Position,
    /// How it fetches.
    pub consumer: ConsumerConfig,
    /// Time limit for releasing revoked partitions. A member that takes longer is removed from the group.
    pub rebalance_timeout: Duration,
    /// Longest time between two polls. After that the member leaves the group, so that others read its partitions. It joins again
    /// with the next poll.
    pub max_poll_interval: Duration,
    /// Whether another consumer can replace this member with `replaces`. This consumer then ends.
    pub is_replaceable: bool,
    /// Id of a replaceable member that disappeared without leaving. The new member gets its partitions at once.
    pub replaces: Option<String>,
    /// Source of new member ids.
    pub random: Random,
}

impl GroupConsumerConfig {
    /// A configuration that starts at the end of partitions and uses the defaults of [`ConsumerConfig`].
    pub fn new(group: impl Into<String>, subscription: Subscription) -> Self {
        Self {
            group: group.into(),
            subscription,
            start: Position::End,
            consumer: ConsumerConfig::default(),
            rebalance_timeout: Duration::from_secs(60),
            max_poll_interval: Duration::from_secs(300),
            is_replaceable: false,
            replaces: None,
            random: Random::System,
        }
    }
}

/// The result of a poll.
#[derive(Debug)]
pub enum GroupEvent {
    /// Records; empty if none arrived within [`ConsumerConfig::max_wait`].
    Records(Vec<(TopicPartition, Fetched)>),
    /// The consumer now also reads these partitions.
    Assigned(Vec<TopicPartition>),
    /// The group moves these partitions to another member. Process and commit the records received so far, and call
    /// [`GroupConsumer::release`].
    Revoked(Vec<TopicPartition>),
    /// The offsets of these partitions must not be committed any more. Either the group has expelled this member, which joins
    /// again by itself, and others may already read the partitions. Or their topic was deleted; a new topic with its name has new
    /// offsets.
    Lost(Vec<TopicPartition>),
}

/// A member of a consumer group. Dropping it leaves the group.
pub struct GroupConsumer {
    client: Client,
    config: GroupConsumerConfig,
    membership: Membership,
    link: Arc<CoordinatorLink>,
    fetcher: Fetcher,
    /// Cached topic names by id.
    names: HashMap<Uuid, Arc<str>>,
    /// The partitions that this member has reported to the coordinator as its own, including those in `revoked`.
    owned: BTreeMap<TopicPartition, Uuid>,
    /// Revoked partitions that the caller has not released yet.
    revoked: BTreeSet<TopicPartition>,
    /// Partitions whose next records were deleted.
    out_of_range: Vec<TopicPartition>,
    /// Partitions that cannot be read yet, because their start offset is not known.
    pending_starts: PendingStarts,
    /// Number of the membership that `owned` belongs to. A new one begins when the group expels the member.
    incarnation: u64,
}

impl GroupConsumer {
    /// Joins a group. [`GroupConsumer::poll`] returns the assigned partitions.
    ///
    /// # Errors
    /// [`ClientError`], for example if the group has members of the classic protocol, or if the broker is too old.
    pub async fn join(client: Client, config: GroupConsumerConfig) -> Result<Self> {
        let link = Arc::new(CoordinatorLink::new(client.clone(), &config.group));
        let membership = Membership::join(link.clone(), &config).await?;
        Ok(Self {
            fetcher: Fetcher::new(client.clone(), config.consumer.clone()),
            pending_starts: PendingStarts::new(client.clone(), config.consumer.committed_only),
            client,
            config,
            membership,
            link,
            names: HashMap::new(),
            owned: BTreeMap::new(),
            revoked: BTreeSet::new(),
            out_of_range: Vec::new(),
            incarnation: 0,
        })
    }

    /// Its id in the group.
    pub fn member_id(&self) -> &str {
        self.membership.member_id()
    }

    /// Its epoch in the group, which changes with the assignment.
    pub fn member_epoch(&self) -> i32 {
        self.membership.state().epoch
    }

    /// The partitions that this member reads, each with its next offset.
    pub fn positions(&self) -> impl Iterator<Item = (&TopicPartition, i64)> {
        self.fetcher.positions()
    }

    /// Continues at another offset. Returns whether this member reads the partition.
    pub fn seek(&mut self, partition: &TopicPartition, offset: i64) -> bool {
        // Otherwise the next poll would reset the partition to its start position.
        self.out_of_range.retain(|at| at != partition);
        self.fetcher.seek(partition, offset)
    }

    /// Stops reading a partition. It remains assigned to this member until the group moves it.
    pub fn skip(&mut self, partition: &TopicPartition) {
        self.fetcher.stop(partition);
        self.out_of_range.retain(|at| at != partition);
    }

    /// Waits for records or for a change of the assignment, whichever comes first. Dropping the future loses nothing.
    ///
    /// # Errors
    /// [`ClientError`]. After a retriable error, poll again. After any other error, the member is out of the group.
    pub async fn poll(&mut self) -> Result<GroupEvent> {
        self.membership.polled();
        loop {
            if let Some(event) = self.follow().await? {
                return Ok(event);
            }
            while let Some(partition) = self.out_of_range.last().cloned() {
                let reset = timeout(START_LOOKUP_TIMEOUT, self.reset(&partition)).await;
                self.out_of_range.pop();
                if !matches!(reset, Ok(Ok(()))) {
                    // Look for the offset in the background, so that the other partitions are not delayed.
                    self.fetcher.stop(&partition);
                    self.pending_starts.insert(partition, self.config.start);
                }
            }
            let wait = self.config.consumer.max_wait;
            let polled = tokio::select! {
                biased;
                () = self.membership.changed() => continue,
                (partition, start) = self.pending_starts.next() => {
                    self.fetcher.read(partition.clone(), start);
                    return Ok(GroupEvent::Assigned(vec![partition]));
                }
                polled = self.fetcher.poll(), if !self.fetcher.is_empty() => polled,
                () = tokio::time::sleep(wait), if self.fetcher.is_empty() => {
                    return Ok(GroupEvent::Records(Vec::new()));
                }
            };
            // No await from here on: the positions are already behind the records that the caller is about to get.
            let has_records = polled.has_records();
            for (partition, error) in polled.failed {
                match error.response_error() {
                    Some(ResponseError::OffsetOutOfRange) => self.out_of_range.push(partition),
                    // One broken partition must not stop reading of all others.
                    _ if has_records => {}
                    _ => return Err(error),
                }
            }
            return Ok(GroupEvent::Records(polled.fetched));
        }
    }

    /// As [`GroupConsumer::poll`], but waits only for a change of the assignment, and does not count as a poll for
    /// [`GroupConsumerConfig::max_poll_interval`]. This is for callers that cannot take records now.
    ///
    /// # Errors
    /// As [`GroupConsumer::poll`].
    pub async fn reassigned(&mut self) -> Result<GroupEvent> {
        loop {
            if let Some(event) = self.follow().await? {
                return Ok(event);
            }
            self.membership.changed().await;
        }
    }

    /// Moves a partition whose next records were deleted to the configured start position.
    async fn reset(&mut self, partition: &TopicPartition) -> Result<()> {
        let (start, committed) = self.place();
        let at = async |position| {
            let only = [partition.1];
            let offsets = self
                .client
                .offsets(&partition.0, &only, position, committed);
            Ok::<_, ClientError>(offsets.await?.get(&partition.1).copied())
        };
        let offset = match start {
            // The log may not have this offset either.
            Position::Offset(wanted) => {
                let (first, end) = (at(Position::Beginning).await?, at(Position::End).await?);
                first
                    .zip(end)
                    .map(|(first, end)| wanted.min(end).max(first))
            }
            start => at(start).await?,
        };
        if let Some(offset) = &offset {
            tracing::warn!(event = "records_gone", topic = %partition.0, partition = partition.1, offset, "the next records were deleted before they were read; continuing at another offset");
            self.fetcher.seek(partition, *offset);
        }
        Ok(())
    }

    /// Start position of partitions without a committed offset, and whether only committed records are read.
    fn place(&self) -> (Position, bool) {
        (self.config.start, self.config.consumer.committed_only)
    }

    /// Stops reading partitions that were revoked or lost.
    fn stop(&mut self, partitions: &[TopicPartition]) {
        for partition in partitions {
            self.skip(partition);
            self.pending_starts.remove(partition);
        }
    }

    /// Compares the owned partitions with the assignment, and takes the next step towards it.
    async fn follow(&mut self) -> Result<Option<GroupEvent>> {
        let state = self.membership.state();
        if let Some(reason) = state.ended {
            return Err(reason.into_error(&self.config.group));
        }
        if state.incarnation != self.incarnation {
            self.incarnation = state.incarnation;
            self.revoked.clear();
            let lost: Vec<TopicPartition> = std::mem::take(&mut self.owned).into_keys().collect();
            self.stop(&lost);
            if !lost.is_empty() {
                return Ok(Some(GroupEvent::Lost(lost)));
            }
        }
        let mut assigned = BTreeMap::new();
        for (id, partition) in &state.assigned {
            // A deleted topic has no name. The coordinator will remove it from the assignment.
            if let Some(name) = self.name_of(*id).await? {
                assigned.insert((name, *partition), *id);
            }
        }
        // Compare ids: a new topic may have the name of a deleted one.
        let owned = self.owned.iter();
        let goes = owned.filter(|(at, id)| assigned.get(*at) != Some(id));
        let goes = goes.filter(|(at, _)| !self.revoked.contains(*at));
        let goes: Vec<(TopicPartition, Uuid)> = goes.map(|(at, id)| (at.clone(), *id)).collect();
        if !goes.is_empty() {
            self.learn_names().await?;
            let (revoked, deleted): (Vec<_>, Vec<_>) = goes
                .into_iter()
                .partition(|(_, id)| self.names.contains_key(id));
            if !deleted.is_empty() {
                let lost: Vec<TopicPartition> = deleted.into_iter().map(|(at, _)| at).collect();
                self.stop(&lost);
                self.owned.retain(|at, _| !lost.contains(at));
                self.report();
                return Ok(Some(GroupEvent::Lost(lost)));
            }
            let revoked: Vec<TopicPartition> = revoked.into_iter().map(|(at, _)| at).collect();
            self.stop(&revoked);
            self.revoked.extend(revoked.iter().cloned());
            return Ok(Some(GroupEvent::Revoked(revoked)));
        }
        assigned.retain(|partition, _| !self.owned.contains_key(partition));
        if assigned.is_empty() {
            return Ok(None);
        }
        let began = self.begin(assigned).await?;
        Ok(Some(GroupEvent::Assigned(began)))
    }

    /// Starts reading partitions at the group's committed offset.
    async fn begin(
        &mut self,
        assigned: BTreeMap<TopicPartition, Uuid>,
    ) -> Result<Vec<TopicPartition>> {
        // Fix the position now, so that records written during a slow lookup are not skipped.
        let from = self.config.start.from_now_on(&self.client);
        let committed = committed(self.link.connection().await?, &self.config.group).await;
        let committed = self.link.checked(committed).await?;
        let mut offsets: BTreeMap<TopicPartition, i64> = BTreeMap::new();
        let mut without: BTreeMap<Arc<str>, Vec<i32>> = BTreeMap::new();
        for (topic, partition) in assigned.keys() {
            match committed.get(&(topic.to_string(), *partition)) {
                Some(committed) => {
                    offsets.insert((topic.clone(), *partition), committed.offset);
                }
                None => without.entry(topic.clone()).or_default().push(*partition),
            }
        }
        let mut pending_starts = Vec::new();
        let until = Instant::now() + START_LOOKUP_TIMEOUT;
        for (topic, partitions) in without {
            // An offline partition must not prevent the others from being read.
            let (start, committed) = self.place();
            let known = self
                .client
                .known_offsets(&topic, &partitions, start, committed);
            let (starts, _) = timeout_at(until, known).await.unwrap_or_default();
            for partition in partitions {
                let at = (topic.clone(), partition);
                match starts.get(&partition) {
                    Some(start) => drop(offsets.insert(at, *start)),
                    None => pending_starts.push(at),
                }
            }
        }
        // No await from here on: the changes below must all happen, or none. A caller that drops the future starts again.
        let began = offsets.keys().cloned().collect();
        for (partition, offset) in offsets {
            self.pending_starts.remove(&partition);
            self.fetcher.read(partition, offset);
        }
        for partition in pending_starts {
            self.pending_starts.insert(partition, from);
        }
        self.owned.extend(assigned);
        self.report();
        Ok(began)
    }

    async fn name_of(&mut self, id: Uuid) -> Result<Option<Arc<str>>> {
        if !self.names.contains_key(&id) {
            self.learn_names().await?;
        }
        Ok(self.names.get(&id).cloned())
    }

    async fn learn_names(&mut self) -> Result<()> {
        let topics = self.client.topics().await?.into_iter();
        self.names = topics.map(|topic| (topic.id, topic.name.into())).collect();
        Ok(())
    }

    /// Releases the revoked partitions, so that other members can read them.
    pub fn release(&mut self) {
        for partition in std::mem::take(&mut self.revoked) {
            self.owned.remove(&partition);
        }
        self.report();
    }

    fn report(&self) {
        let owned = self.owned.iter();
        let owned = owned.map(|((_, partition), id)| (*id, *partition));
        self.membership
            .report_owned(self.incarnation, owned.collect());
    }

    /// Commits the next offset to read for partitions of this member.
    ///
    /// # Errors
    /// [`ClientError`]; [`ClientError::Usage`] for a partition that is not assigned to this member.
    pub async fn commit(&self, offsets: &BTreeMap<TopicPartition, i64>) -> Result<()> {
        if let Some((topic, partition)) = offsets.keys().find(|at| !self.owned.contains_key(*at)) {
            return Err(ClientError::Usage(format!(
                "{topic}-{partition} is not assigned to this member of group {}: it was not committed",
                self.config.group
            )));
        }
        let began = Instant::now();
        let mut offsets = Cow::Borrowed(offsets);
        loop {
            let epoch = self.member_epoch();
            let committed = commit(
                &self.link,
                self.member_id(),
                epoch,
                &offsets,
                Some(&self.owned),
            )
            .await;
            let is_unknown = |error: &ClientError| {
                use ResponseError::{UnknownTopicId, UnknownTopicOrPartition};
                let code = error.response_error();
                code.is_some_and(|code| [UnknownTopicId, UnknownTopicOrPartition].contains(&code))
            };
            if committed.as_ref().is_err_and(is_unknown) {
                // The offsets of a deleted topic are useless. Commit the others.
                let topics = self.client.topics().await?;
                let is_there = |id: &Uuid| topics.iter().any(|topic| topic.id == *id);
                let is_owned = |at: &TopicPartition| self.owned.get(at).is_some_and(is_there);
                offsets.to_mut().retain(|at, _| is_owned(at));
                if offsets.is_empty() {
                    return Ok(());
                }
            }
            // The group has a new epoch, which this member gets with its next heartbeat.
            let is_stale = |error: &ClientError| {
                error.is_retriable()
                    || error.response_error() == Some(ResponseError::StaleMemberEpoch)
            };
            match committed {
                Err(error) if is_stale(&error) && began.elapsed() < self.client.timeout() => {
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                committed => return committed,
            }
        }
    }

    /// Leaves the group, and returns when the coordinator has answered. Commit first.
    pub async fn leave(self) {
        self.membership.leave().await;
    }
}

impl Client {
    /// Commits offsets of a group as one of its members.
    ///
    /// # Errors
    /// [`ClientError`], for example if the member has a newer epoch.
    pub async fn commit_as(
        &self,
        group: &str,
        member_id: &str,
        member_epoch: i32,
        offsets: &BTreeMap<TopicPartition, i64>,
    ) -> Result<()> {
        let link = CoordinatorLink::new(self.clone(), group);
        commit(&link, member_id, member_epoch, offsets, None).await
    }
}

/// Commits offsets. With `owned` the request names topics by id, so that an offset of a deleted topic is not stored for a new
/// topic with the same name.
async fn commit(
    link: &CoordinatorLink,
    member_id: &str,
    member_epoch: i32,
    offsets: &BTreeMap<TopicPartition, i64>,
    owned: Option<&BTreeMap<TopicPartition, Uuid>>,
) -> Result<()> {
    let mut topics: BTreeMap<&Arc<str>, Vec<OffsetCommitRequestPartition>> = BTreeMap::new();
    for ((topic, partition), offset) in offsets {
        let partition = OffsetCommitRequestPartition::default()
            .with_partition_index(*partition)
            .with_committed_offset(*offset)
            .with_committed_metadata(Some(text("")));
        topics.entry(topic).or_default().push(partition);
    }
    let ids = topics.iter().map(|(name, partitions)| {
        let first = partitions.first()?.partition_index;
        owned?.get(&((*name).clone(), first)).copied()
    });
    let ids: Option<Vec<Uuid>> = ids.collect();
    let topics = topics.into_iter().map(|(name, partitions)| {
        OffsetCommitRequestTopic::default()
            .with_name(topic_name(name))
            .with_partitions(partitions)
    });
    let request = OffsetCommitRequest::default()
        .with_group_id(link.group_id())
        .with_member_id(text(member_id))
        .with_generation_id_or_member_epoch(member_epoch)
        .with_topics(topics.collect());
    let connection = link.connection().await?;
    if let Some(ids) = ids.filter(|_| connection.serves::<OffsetCommitRequest>(OFFSET_COMMIT_BY_ID))
    {
        let prepared = offset_commit_by_id(&request, &ids, connection.client_id());
        let prepared = prepared.map_err(|error| ClientError::Usage(error.to_string()))?;
        let codes = connection.read_prepared(&prepared, offset_commit_codes);
        for (id, partition, code) in codes.await? {
            let topic = ids.iter().position(|known| *known == id);
            let name = topic.map_or("", |at| &request.topics[at].name);
            let checked = ClientError::check(code, || format!("commit {name}-{partition}"), None);
            link.checked(checked).await?;
        }
        return Ok(());
    }
    // Version 9 is the last one that names topics by name.
    let answer = link.call(&request, 9).await?;
    for topic in &answer.topics {
        for slot in &topic.partitions {
            let what = || format!("commit {}-{}", topic.name.0, slot.partition_index);
            let checked = ClientError::check(slot.error_code, what, None);
            link.checked(checked).await?;
        }
    }
    Ok(())
}
