//! Fetches from one leader everything that this node copies from it.
//!
//! The leader remembers what is fetched (an incremental session, KIP-227), and answers as soon as there is more of anything.
//! So partitions to which nothing happens cost nothing, however many there are. While appends are small, one request gets a
//! [`stream`] of responses.
//!
//! *An error in one partition, or slow work on it, does not affect the others: the partition is left out of the fetches
//! meanwhile.*

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dlog_broker_cluster::Traffic;
use dlog_broker_node::partitions::{
    CopyError, FetcherMessage, Partition, PartitionKey, Slot, SlotQueue, Slots, Upstream,
};
use dlog_client::responses::Responses;
use dlog_client::{ClientError, Connection};
use dlog_env::task::boxed;
use dlog_metadata::commit_rules;
use dlog_replication::NodeId;
use dlog_storage::Log;
use dlog_storage::planted::{Fault, is_planted};
use kafka_protocol::messages::fetch_request::{
    FetchPartition, FetchTopic, ForgottenTopic, ReplicaState,
};
use kafka_protocol::messages::{BrokerId, FetchRequest};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::Instant;
use uuid::Uuid;

use super::burst::Burst;
use super::compacted::Compacted;
use super::copy::{self, DiskStep, Membership, Step};
use super::follower_space::NoRoom;
use super::response::{FetchAnswer, PartitionAnswer};
use super::{Replication, Side, stream};

/// The newest version of Fetch, as Kafka has it.
const NEWEST_VERSION: i16 = 18;

/// Longest time that a leader waits for new records. The limit is only for connections whose end went unnoticed.
const MAX_WAIT: Duration = Duration::from_secs(5);

/// Time limit for the answer, in addition to that wait.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Limits of one answer, and of one partition in it, in bytes.
const MAX_BYTES: i32 = 16 << 20;
const MAX_PARTITION_BYTES: i32 = 4 << 20;

/// Pause before a retry; it doubles each time.
const FIRST_RETRY_PAUSE: Duration = Duration::from_millis(10);
const MAX_RETRY_PAUSE: Duration = Duration::from_secs(2);

const CREDITS_FIELD: [u8; 4] = (stream::CREDITS as i32).to_be_bytes();

/// Bytes that are appended before other tasks get their turn.
const BYTES_BEFORE_YIELD: usize = 1 << 20;

/// The current step of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Activity {
    /// It is fetched.
    Fetch,
    /// Its log is being changed in a way that waits for the disk. The change appends this many bytes.
    Disk(usize),
    /// It pauses until this time, after an error, for lack of room, or because it copied more than the throttle allows.
    Paused(Instant),
}

/// A partition that is copied.
#[derive(Debug)]
struct CopiedPartition {
    partition: Arc<Partition>,
    epoch: i32,
    /// The leader's state of compaction when it last sent records. `None` until the leader has confirmed in
    /// this epoch that it has all records of the log.
    accepted: Option<Compacted>,
    activity: Activity,
    pause: Duration,
    /// Records before the first offset are being deleted, and those before the second one offloaded.
    starts_at: (i64, i64),
    /// Size of the records for which the disk had no room. Until they fit, fetches ask for as few records as possible.
    refused_bytes: usize,
}

impl CopiedPartition {
    fn is_fetched(&self) -> bool {
        self.activity == Activity::Fetch
    }

    /// The request for the records after the end of the log. `None` without a log.
    fn wanted(&self) -> Option<FetchPartition> {
        let log = self.partition.log().ok()?;
        let end = log.log_end_offset();
        // This is the epoch of the last record: logs cannot diverge in an epoch without records.
        let mut last_epoch = log.epoch_at(end - 1).unwrap_or(-1);
        if is_planted(Fault::TruncationByOffset) {
            // The leader's own epoch ends at the end of its log.
            last_epoch = self.epoch;
        }
        let max_bytes = match self.refused_bytes {
            0 => MAX_PARTITION_BYTES,
            _ => 1,
        };
        let wanted = FetchPartition::default()
            .with_partition(self.partition.index)
            .with_current_leader_epoch(self.epoch)
            .with_fetch_offset(end)
            .with_last_fetched_epoch(last_epoch)
            .with_log_start_offset(log.log_start_offset())
            .with_partition_max_bytes(max_bytes);
        Some(wanted)
    }
}

/// A request whose last response has not arrived.
struct OpenFetch {
    responses: Responses,
    version: i16,
    /// The epoch of the leader's registration at the time of the request.
    registered: Option<i64>,
    /// Whether the leader was asked to send the last response at once.
    has_asked: bool,
}

/// Fetches from one leader.
pub(super) struct Fetcher {
    replication: Arc<Replication>,
    upstream: Arc<Upstream>,
    copied: Slots<CopiedPartition>,
    /// Partitions that the next request names, since something about them is new. It skips those that are not fetched by then.
    to_fetch: SlotQueue,
    /// Partitions that the next request removes from the session.
    forgotten: BTreeSet<PartitionKey>,
    /// Paused partitions, by the time when they are fetched again.
    paused: BTreeSet<(Instant, PartitionKey)>,
    /// The connection of the last fetch, with the epoch of the leader's registration at that time.
    connection: Option<(Option<i64>, Arc<Connection>)>,
    /// Whether records were appended since compaction was last notified.
    has_appended: bool,
    /// Id of the session, and epoch of the next request in it.
    session: (i32, i32),
    /// Orders that came during a request. They are handled after its last response, which is about the partitions before them.
    later: Vec<FetcherMessage>,
    failures: Burst,
    pause: Duration,
}

impl Fetcher {
    pub(super) fn new(replication: Arc<Replication>, upstream: Arc<Upstream>) -> Self {
        Self {
            replication,
            upstream,
            copied: Slots::default(),
            to_fetch: SlotQueue::default(),
            forgotten: BTreeSet::new(),
            paused: BTreeSet::new(),
            connection: None,
            has_appended: false,
            session: (0, 0),
            later: Vec::new(),
            failures: Burst::default(),
            pause: FIRST_RETRY_PAUSE,
        }
    }

    fn leader(&self) -> NodeId {
        self.upstream.node()
    }

    /// The broker epoch of the leader, which changes with each of its starts.
    fn leader_registration(&self) -> Option<i64> {
        self.replication.cluster.registration_of(self.leader())
    }

    /// Fetches until the server stops.
    pub(super) async fn run(mut self, mut orders: UnboundedReceiver<FetcherMessage>) {
        let replication = self.replication.clone();
        let fetching = async {
            loop {
                for order in std::mem::take(&mut self.later) {
                    self.handle(order);
                }
                while let Ok(order) = orders.try_recv() {
                    self.handle(order);
                }
                self.resume_due();
                // The leader keeps partitions in the session until a request removes them.
                let is_session_current = self.forgotten.is_empty();
                if is_session_current && !self.copied.iter().any(|(_, one)| one.is_fetched()) {
                    self.wait(&mut orders).await;
                    continue;
                }
                if let Err(error) = self.fetch(&mut orders).await {
                    tracing::debug!(leader = self.leader(), %error, "a fetch from a leader failed");
                    self.connection = None;
                    self.begin_session();
                    tokio::time::sleep(self.pause).await;
                    self.pause = (self.pause * 2).min(MAX_RETRY_PAUSE);
                }
            }
        };
        tokio::select! {
            biased;
            () = replication.node.stopping.cancelled() => {}
            () = fetching => {}
        }
    }

    /// Waits until there is something to fetch.
    async fn wait(&mut self, orders: &mut UnboundedReceiver<FetcherMessage>) {
        let order = match self.next_resume() {
            Some(at) => tokio::time::timeout_at(at, orders.recv())
                .await
                .ok()
                .flatten(),
            None => orders.recv().await,
        };
        if let Some(order) = order {
            self.handle(order);
        }
    }

    fn next_resume(&self) -> Option<Instant> {
        self.paused.first().map(|(at, _)| *at)
    }

    fn handle(&mut self, order: FetcherMessage) {
        match order {
            FetcherMessage::Copy(partition, epoch) => {
                let key = partition.key();
                self.drop_copy(key);
                let copied = CopiedPartition {
                    partition,
                    epoch,
                    accepted: None,
                    activity: Activity::Fetch,
                    pause: FIRST_RETRY_PAUSE,
                    starts_at: (0, 0),
                    refused_bytes: 0,
                };
                let slot = self.copied.insert(key, copied);
                self.fetch_again(slot);
            }
            FetcherMessage::Forget(key) => self.drop_copy(key),
            FetcherMessage::Done(key, epoch, result) => {
                let copied = self.copied.find(key);
                let Some((slot, copied)) = copied.filter(|(_, one)| one.epoch == epoch) else {
                    return;
                };
                let finished = std::mem::replace(&mut copied.activity, Activity::Fetch);
                match result {
                    Ok(()) => {
                        self.fetch_again(slot);
                        if let Activity::Disk(bytes @ 1..) = finished {
                            self.pace(slot, bytes);
                        }
                    }
                    Err(error) => self.pause_after_error(slot, &error),
                }
            }
            FetcherMessage::NotDeleted(key) => {
                let Some((slot, copied)) = self.copied.find(key) else {
                    return;
                };
                copied.starts_at = (0, 0);
                if copied.is_fetched() {
                    // The leader repeats an unchanged log start and local start only for a partition that rejoins the fetch session.
                    self.forgotten.insert(key);
                    self.fetch_again(slot);
                }
            }
        }
    }

    fn drop_copy(&mut self, key: PartitionKey) {
        if let Some(dropped) = self.copied.remove(key) {
            if let Activity::Paused(until) = dropped.activity {
                self.paused.remove(&(until, key));
            }
            self.forgotten.insert(key);
        }
    }

    /// Fetches a partition from the end of its log. If the next request also removes the partition from the session,
    /// that stays so: the leader then sends all its values again, including those that were ignored here.
    fn fetch_again(&mut self, slot: Slot) {
        self.to_fetch.push(slot);
    }

    /// Pauses a partition after an error.
    fn pause_after_error(&mut self, slot: Slot, error: &CopyError) {
        let leader = self.leader();
        let Some(copied) = self.copied.get_mut(slot) else {
            return;
        };
        if error.is_over() {
            let key = copied.partition.key();
            return self.drop_copy(key);
        }
        let (topic, partition) = (&copied.partition.topic, copied.partition.index);
        let until = Instant::now() + copied.pause;
        let next = (copied.pause * 2).min(MAX_RETRY_PAUSE);
        // Warn once: the error may last for long, and many partitions may be on the same disk.
        if next == MAX_RETRY_PAUSE && copied.pause < next && self.failures.begins(Instant::now()) {
            tracing::warn!(event = "replica_not_copied", %topic, partition, leader, %error, "a partition cannot be replicated from its leader: this node keeps retrying, and other partitions may be affected too");
        } else {
            tracing::debug!(%topic, partition, leader, %error, "a partition cannot be copied from its leader for now");
        }
        if next == MAX_RETRY_PAUSE && copied.pause < next && error.is_invalid_batch() {
            self.replication
                .report_invalid_batch(leader, &copied.partition);
        }
        copied.pause = next;
        self.pause_until(slot, until);
    }

    /// Leaves a partition out of the fetches until this time.
    fn pause_until(&mut self, slot: Slot, until: Instant) {
        if let Some(copied) = self.copied.get_mut(slot) {
            let key = copied.partition.key();
            copied.activity = Activity::Paused(until);
            self.paused.insert((until, key));
            self.forgotten.insert(key);
        }
    }

    /// Pauses a partition in which this node is not in sync, if it copied more than the throttle allows. Returns
    /// whether it did.
    fn pace(&mut self, slot: Slot, bytes: usize) -> bool {
        let own = self.replication.node.node_id();
        let Some(copied) = self.copied.get(slot) else {
            return false;
        };
        let pause = {
            let standing = copied.partition.standing();
            if standing.is_in_sync(own) {
                return false;
            }
            self.replication
                .node
                .env
                .flusher
                .pacer()
                .spend(bytes as u64);
            let key = copied.partition.key();
            let pause = self.replication.transferred(Side::Follower, key, bytes);
            pause.max(self.replication.copied_in_rebalance(&standing.state, bytes))
        };
        if !pause.is_zero() {
            self.pause_until(slot, Instant::now() + pause);
        }
        !pause.is_zero()
    }

    fn resume_due(&mut self) {
        if self.paused.is_empty() {
            return;
        }
        let now = Instant::now();
        while let Some((until, key)) = self.paused.first().copied()
            && until <= now
        {
            self.paused.pop_first();
            let Some((slot, _)) = self.copied.find(key) else {
                continue;
            };
            if self.pace(slot, 0) {
                continue;
            }
            if let Some(copied) = self.copied.get_mut(slot) {
                copied.activity = Activity::Fetch;
                self.fetch_again(slot);
            }
        }
    }

    /// Begins a new session: the next request names all partitions.
    fn begin_session(&mut self) {
        self.session = (0, 0);
        self.forgotten.clear();
        for (slot, _) in self.copied.iter() {
            self.to_fetch.push(slot);
        }
    }

    /// Takes the partitions that the next request names, with one entry for each topic.
    fn take_topics(&mut self) -> Vec<FetchTopic> {
        let mut topics: BTreeMap<Uuid, Vec<FetchPartition>> = BTreeMap::new();
        while let Some(slot) = self.to_fetch.pop() {
            let Some(copied) = self.copied.get(slot).filter(|one| one.is_fetched()) else {
                continue;
            };
            let Some(wanted) = copied.wanted() else {
                continue;
            };
            let id = copied.partition.topic_id;
            topics.entry(id).or_default().push(wanted);
        }
        let topics = topics.into_iter().map(|(id, partitions)| {
            FetchTopic::default()
                .with_topic_id(id)
                .with_partitions(partitions)
        });
        topics.collect()
    }

    fn request(&mut self) -> FetchRequest {
        let mut forgotten: BTreeMap<Uuid, Vec<i32>> = BTreeMap::new();
        for (topic, index) in std::mem::take(&mut self.forgotten) {
            forgotten.entry(topic).or_default().push(index);
        }
        let forgotten = forgotten.into_iter().map(|(id, partitions)| {
            ForgottenTopic::default()
                .with_topic_id(id)
                .with_partitions(partitions)
        });
        let own = self.replication.node.node_id();
        let registered = self.replication.cluster.registration_of(own).unwrap_or(-1);
        let replica = ReplicaState::default()
            .with_replica_id(BrokerId(own))
            .with_replica_epoch(registered);
        FetchRequest::default()
            .with_replica_state(replica)
            .with_max_wait_ms(MAX_WAIT.as_millis() as i32)
            .with_min_bytes(1)
            .with_max_bytes(MAX_BYTES)
            .with_session_id(self.session.0)
            .with_session_epoch(self.session.1)
            .with_topics(self.take_topics())
            .with_forgotten_topics_data(forgotten.collect())
            .with_unknown_tagged_field(stream::CREDITS_TAG, Bytes::from_static(&CREDITS_FIELD))
    }

    /// The error that ends a wait for an earlier process of the leader.
    fn leader_restarted(&self) -> ClientError {
        ClientError::Disconnected {
            address: format!("node {}", self.leader()),
            reason: "it has restarted".to_owned(),
        }
    }

    /// Returns the connection for fetches, and opens it if needed. A machine that has lost power does not finish the handshake,
    /// so the wait also ends when the leader has a newer registration than `registered`.
    async fn connect(&self, registered: Option<i64>) -> Result<Arc<Connection>, ClientError> {
        if let Some((opened_in, connection)) = &self.connection
            && *opened_in == registered
            && !connection.is_closed()
        {
            return Ok(connection.clone());
        }
        let (cluster, leader) = (&self.replication.cluster, self.leader());
        let has_restarted = async {
            let mut metadata = cluster.controller.watch();
            let changed =
                metadata.wait_for(|now| now.image.broker(leader).map(|it| it.epoch) > registered);
            changed.await.is_ok()
        };
        tokio::select! {
            biased;
            connection = cluster.peer(leader, Traffic::Fetches) => connection,
            true = has_restarted => Err(self.leader_restarted()),
        }
    }

    /// Sends a fetch, and handles its responses.
    async fn fetch(
        &mut self,
        orders: &mut UnboundedReceiver<FetcherMessage>,
    ) -> Result<(), ClientError> {
        let registered = self.leader_registration();
        let connection = self.connect(registered).await?;
        self.connection = Some((registered, connection.clone()));
        let request = connection.prepare(&self.request(), NEWEST_VERSION)?;
        let responses = connection.submit_for_several(&request, stream::CREDITS + 1);
        let mut fetch = OpenFetch {
            responses: responses.await?,
            version: request.version(),
            registered,
            has_asked: false,
        };
        loop {
            let response = self.next_response(&mut fetch, orders).await?;
            let of = || format!("Fetch from node {}", self.leader());
            ClientError::check(response.error_code, of, None)?;
            let (session_id, is_continued) = (response.session_id, response.is_continued);
            self.handle_response(response).await;
            if !is_continued {
                self.session = (session_id, self.session.1.checked_add(1).unwrap_or(1));
                return Ok(());
            }
            // Ask again after each response: the leader ignores a request that arrives before the session exists.
            fetch.has_asked = !self.later.is_empty() || !self.forgotten.is_empty();
            if fetch.has_asked {
                self.upstream.answer_fetch();
            }
        }
    }

    /// Waits for a response. If there is more to fetch meanwhile, the leader is asked to respond at once. A machine that has lost
    /// power leaves the connection open, so the wait also ends when the leader has started again.
    async fn next_response(
        &mut self,
        fetch: &mut OpenFetch,
        orders: &mut UnboundedReceiver<FetcherMessage>,
    ) -> Result<FetchAnswer, ClientError> {
        let decode = |frame| FetchAnswer::decode(&frame, fetch.version);
        let mut response = pin!(fetch.responses.next(MAX_WAIT + ANSWER_TIMEOUT, decode));
        let rested = self.next_resume();
        loop {
            let rest = async {
                match rested {
                    Some(at) => tokio::time::sleep_until(at).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                response = &mut response => return response,
                Some(order) = orders.recv() => {
                    let is_more = !matches!(order, FetcherMessage::Forget(_));
                    self.later.push(order);
                    if self.leader_registration() != fetch.registered && !is_planted(Fault::StaleFetch) {
                        self.upstream.answer_fetch();
                        return Err(self.leader_restarted());
                    }
                    if !is_more || fetch.has_asked {
                        continue;
                    }
                }
                () = rest, if !fetch.has_asked => {}
            }
            fetch.has_asked = true;
            self.upstream.answer_fetch();
        }
    }

    async fn handle_response(&mut self, response: FetchAnswer) {
        self.pause = FIRST_RETRY_PAUSE;
        let mut partitions = response.partitions.into_iter();
        while self.handle_some(&mut partitions) {
            tokio::task::yield_now().await;
        }
        if std::mem::take(&mut self.has_appended) {
            self.replication.compaction.client_served();
        }
    }

    /// Handles partitions of an answer; their appends share a frame of the journal. Returns whether it has stopped to let other
    /// tasks run.
    fn handle_some(&mut self, partitions: &mut impl Iterator<Item = PartitionAnswer>) -> bool {
        let journal = self.replication.journal.clone();
        let _deferred = journal.defer_commit();
        let mut bytes = 0;
        partitions.any(|data| {
            bytes += data.records.len();
            let (key, next_offset) = (data.key, data.next_offset);
            self.handle_partition(data);
            if let Some(next_offset) = next_offset {
                self.leave_stream_unless_at(key, next_offset);
            }
            bytes >= BYTES_BEFORE_YIELD
        })
    }

    /// Ignores the rest of the stream for a partition, unless its log ends where the leader continues.
    fn leave_stream_unless_at(&mut self, key: PartitionKey, next_offset: i64) {
        let copied = self.copied.find(key);
        if let Some((slot, copied)) = copied.filter(|(_, one)| one.is_fetched())
            && copied.partition.log().map(|log| log.log_end_offset()) != Ok(next_offset)
        {
            self.pause_until(slot, Instant::now());
        }
    }

    fn handle_partition(&mut self, mut data: PartitionAnswer) {
        let copied = self.copied.find(data.key);
        let Some((slot, copied)) = copied.filter(|(_, one)| one.is_fetched()) else {
            return;
        };
        let (partition, epoch) = (copied.partition.clone(), copied.epoch);
        let Ok(log) = partition.log() else { return };
        let replication = &self.replication;
        let membership = || {
            let standing = partition.standing();
            let rule = commit_rules::of(&replication.cluster.image(), partition.key());
            if rule.needs_votes(&standing.state) {
                Membership::MayTrail
            } else if standing.is_in_sync(replication.node.node_id()) {
                Membership::InIsr
            } else {
                Membership::Outside
            }
        };
        let step = match copy::read(log, epoch, copied.accepted, membership, &mut data) {
            Ok(step) => step,
            Err(error) => return self.pause_after_error(slot, &error),
        };
        if step.agrees() && copied.accepted.is_none() {
            copied.accepted = Some(data.compacted);
            partition.agrees(epoch);
        } else if step.bytes() > 0 {
            // A response that only advances the high watermark does not report the state of compaction.
            copied.accepted = Some(data.compacted);
        }
        let refused_bytes = std::mem::take(&mut copied.refused_bytes);
        if step.agrees() && !self.admit(slot, &partition, step.bytes().max(refused_bytes)) {
            // A follower has no retention of its own, so only the leader's deletions free its space.
            return self.follow_offsets(slot, log, &data);
        }
        let records = match step {
            Step::Append(records) => records,
            Step::Disk(step) => return self.begin(slot, Some(step)),
            Step::AskForOffloaded => return self.begin(slot, None),
        };
        let bytes = records.len();
        if bytes > 0 {
            if let Err(error) = copy::append(log, epoch, records) {
                return self.pause_after_error(slot, &error);
            }
            self.has_appended = true;
            self.pace(slot, bytes);
        }
        let Some(copied) = self.copied.get_mut(slot) else {
            return;
        };
        copied.pause = FIRST_RETRY_PAUSE;
        self.follow_offsets(slot, log, &data);
    }

    /// Returns whether the disk has room for so many bytes of a partition. If so, the next request asks for more. Otherwise the
    /// partition pauses.
    fn admit(&mut self, slot: Slot, partition: &Partition, bytes: usize) -> bool {
        if bytes == 0 {
            return true;
        }
        let Err(no_room) = self.replication.admit(partition, bytes) else {
            self.fetch_again(slot);
            return true;
        };
        if let Some(copied) = self.copied.get_mut(slot) {
            copied.refused_bytes = bytes;
        }
        match no_room {
            NoRoom::Full(refused) => self.pause_after_error(slot, &CopyError::DiskFull(refused)),
            NoRoom::MovePaused => self.pause_until(slot, Instant::now() + MAX_RETRY_PAUSE),
        }
        false
    }

    /// Takes over the high watermark and the starts of the leader's log.
    fn follow_offsets(&mut self, slot: Slot, log: &Log, data: &PartitionAnswer) {
        if let Ok(committed) = log.advance_high_watermark(data.high_watermark) {
            let starts = (data.log_start, data.local_start.unwrap_or(0));
            self.follow_starts(slot, log, starts, committed);
        }
    }

    /// Deletes and offloads the records that the leader has, as far as they are committed here.
    fn follow_starts(&mut self, slot: Slot, log: &Log, leader: (i64, i64), committed: i64) {
        let Some(copied) = self.copied.get_mut(slot) else {
            return;
        };
        let due = |offset: i64, own: i64| (own < offset && offset <= committed).then_some(offset);
        let (deleted, offloaded) = copied.starts_at;
        let start = due(leader.0, log.log_start_offset().max(deleted));
        let local_start = due(leader.1, log.local_start_offset().max(offloaded));
        if start.or(local_start).is_none() {
            return;
        }
        copied.starts_at = (start.unwrap_or(deleted), local_start.unwrap_or(offloaded));
        let (partition, epoch) = (copied.partition.clone(), copied.epoch);
        let key = partition.key();
        let (upstream, runtime) = (self.upstream.clone(), self.replication.node.runtime.clone());
        self.replication.node.run_blocking(move || {
            let deleted = partition.while_following(epoch, |log| {
                start.map(|start| log.delete_records_before(start)).transpose()?;
                local_start.map(|start| log.offload_before(start)).transpose()
            });
            match deleted {
                // A request may wait at the leader until followers have deleted these records.
                Ok(_) => partition.report(),
                Err(error) => {
                    tracing::debug!(topic = %partition.topic, partition = partition.index, %error, "records that the leader has deleted cannot be deleted here");
                    runtime.spawn(boxed(async move {
                        tokio::time::sleep(MAX_RETRY_PAUSE).await;
                        upstream.order(FetcherMessage::NotDeleted(key));
                    }));
                }
            }
        });
    }

    /// Begins something that waits for the disk. Without a step, the log begins after the leader's offloaded records. The partition
    /// is not fetched until it is done.
    fn begin(&mut self, slot: Slot, step: Option<DiskStep>) {
        let Some(copied) = self.copied.get_mut(slot) else {
            return;
        };
        copied.activity = Activity::Disk(step.as_ref().map_or(0, DiskStep::bytes));
        let (partition, epoch) = (copied.partition.clone(), copied.epoch);
        let key = partition.key();
        self.forgotten.insert(key);
        let (replication, upstream) = (self.replication.clone(), self.upstream.clone());
        let (asking, asked) = (replication.clone(), partition.clone());
        let node = replication.node.clone();
        let run = move |step: Result<DiskStep, CopyError>| {
            node.spawn_blocking(move || {
                let done = step.and_then(|step| step.run(&replication, &partition, epoch));
                if done.is_ok() {
                    // A reset moves the log end without a flush, and an idle leader sends nothing after it.
                    partition.report();
                }
                upstream.order(FetcherMessage::Done(key, epoch, done));
            });
        };
        if let Some(step) = step {
            return run(Ok(step));
        }
        let leader = self.leader();
        self.replication.node.runtime.spawn(boxed(async move {
            let prefix = asking.ask_for_offloaded(leader, &asked, epoch);
            if let Some(prefix) = asking.node.stopping.run_until_cancelled(prefix).await {
                run(prefix.map(DiskStep::BeginAfter));
            }
        }));
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test may fail that way")]

    use std::convert::Infallible;

    use dlog_broker_node::config::{BrokerConfig, PEER_LISTENER};
    use dlog_broker_testing::{host, registered};
    use dlog_metadata::{Endpoint, MetadataRecord};
    use tokio::net::TcpListener;

    use super::*;
    use crate::state::HostState;

    /// Registers node 2 in this epoch, with its peer port at `port`.
    async fn register(state: &HostState, port: u16, in_epoch: i64) {
        let mut broker = registered(2, None);
        if let MetadataRecord::BrokerRegistered {
            endpoints, epoch, ..
        } = &mut broker
        {
            *epoch = in_epoch;
            endpoints.push(Endpoint {
                listener: PEER_LISTENER.to_owned(),
                host: "127.0.0.1".to_owned(),
                port,
            });
        }
        let change = |_: &_| Ok::<_, Infallible>((vec![broker], ()));
        state.cluster.controller.change(change).await.unwrap();
    }

    #[tokio::test]
    async fn a_handshake_without_an_answer_ends_when_the_leader_has_started_again() {
        let dir = tempfile::tempdir().unwrap();
        let config = BrokerConfig {
            data_dir: dir.path().join("data"),
            ..BrokerConfig::default()
        };
        let state = host(config, HostState::new).await;
        let leader = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let port = leader.local_addr().unwrap().port();
        register(&state, port, 2).await;
        let (upstream, mut orders, _reports) = Upstream::new(2);
        let mut fetcher = Fetcher::new(state.replication.clone(), Arc::new(upstream));
        let restarting = async {
            let silent = leader.accept().await.unwrap();
            register(&state, port, 3).await;
            silent
        };
        let (fetched, _silent) = tokio::join!(fetcher.fetch(&mut orders), restarting);
        let error = fetched.unwrap_err().to_string();
        assert!(error.contains("it has restarted"), "{error}");
    }
}
