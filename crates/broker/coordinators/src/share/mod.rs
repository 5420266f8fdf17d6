//! Share groups in the server (KIP-932): sessions, the share-partitions that members fetch from, and their durable state.
//!
//! [`ShareGroups`] finds a [`SharePart`], which has the pure core behind a lock of its own. `store` keeps the durable
//! state, and `persister` finds the node that keeps it.
//!
//! | modules | job |
//! |---|---|
//! | `read`, `acquire_batches` | read whole batches, and acquire them |
//! | `load`, `decode`, `memory`, `acquire_records` | the same for single records, in queues with order or delays |
//! | `dead_letters` | write dead letters |
//! | `workers` | limit the records that each member gets |
//! | `other_leaders` | end a fetch early if its member could get records elsewhere |
//! | `monitor` | keep the share-partitions of groups without members loaded |
//! | `backlog` | tell retention which records are unfinished |
//! | `settings`, `warnings`, `status` | the settings of a group, and its metrics |
//!
//! *A session that is lost releases the records of its
//! member. A share-partition is served by one [`SharePart`] at a time: a retired one hands out and stores nothing any more.*

mod acquire_batches;
mod acquire_records;
pub mod backlog;
mod coordinator_client;
pub mod dead_letters;
mod decode;
mod load;
mod memory;
pub mod monitor;
pub mod other_leaders;
mod partition;
pub mod persister;
mod read;
pub(crate) mod recovered;
pub(crate) mod settings;
pub mod setup;
pub mod status;
pub mod store;
pub mod warnings;
pub mod workers;

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use dlog_broker_node::partitions::Partition;
use dlog_share::{
    AcknowledgeError, FetchStep, ReleasedSession, SessionError, SessionKey, ShareSessions,
    StateError,
};
use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use uuid::Uuid;

use self::memory::{PartMemory, QueueMemory};
use self::monitor::Monitoring;
use self::other_leaders::OtherLeaders;
use self::settings::QueueSettings;
use self::status::QueueCounters;
use self::workers::{Holdings, Workers};
use crate::state::CoordinatorState;
pub use acquire_batches::{AcquireResult, AcquiredRecords, RecordRequest};
pub use coordinator_client::delivered;
use dead_letters::LetterWriters;
pub use load::Loaded;
pub use partition::Acknowledging;
pub use partition::SharePart;
pub use settings::limits;

/// A topic's id and a partition of it.
pub type TopicPartition = (Uuid, i32);

/// An error for a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareRefusal {
    /// The error code.
    pub error: ResponseError,
    /// The error message.
    pub message: Option<&'static str>,
}

impl From<ResponseError> for ShareRefusal {
    fn from(error: ResponseError) -> Self {
        Self {
            error,
            message: None,
        }
    }
}

impl From<AcknowledgeError> for ShareRefusal {
    fn from(error: AcknowledgeError) -> Self {
        let (error, message) = match error {
            AcknowledgeError::InvalidRequest(why) => (ResponseError::InvalidRequest, why),
            AcknowledgeError::InvalidRecordState(why) => (ResponseError::InvalidRecordState, why),
        };
        Self {
            error,
            message: Some(message),
        }
    }
}

impl From<SessionError> for ShareRefusal {
    fn from(error: SessionError) -> Self {
        Self::from(match error {
            SessionError::NotFound => ResponseError::ShareSessionNotFound,
            SessionError::InvalidEpoch => ResponseError::InvalidShareSessionEpoch,
            SessionError::LimitReached => ResponseError::ShareSessionLimitReached,
            SessionError::InvalidRequest => ResponseError::InvalidRequest,
        })
    }
}

/// The error for members when the state of a share-partition cannot be read or written.
impl From<StateError> for ShareRefusal {
    fn from(error: StateError) -> Self {
        Self::from(match error {
            StateError::CoordinatorLoadInProgress
            | StateError::NotCoordinator
            | StateError::CoordinatorNotAvailable => ResponseError::CoordinatorNotAvailable,
            StateError::UnknownTopicOrPartition => ResponseError::UnknownTopicOrPartition,
            StateError::FencedLeaderEpoch | StateError::FencedStateEpoch => {
                ResponseError::NotLeaderOrFollower
            }
            StateError::InvalidRequest(_) | StateError::NodesOnly | StateError::Unknown => {
                ResponseError::UnknownServerError
            }
        })
    }
}

/// The share-partitions of one group.
type Parts = HashMap<TopicPartition, Arc<SharePart>>;

/// The share groups that fetch from this node.
pub struct ShareGroups {
    sessions: Mutex<ShareSessions>,
    groups: Mutex<HashMap<Arc<str>, Parts>>,
    /// Created for the first queue.
    memory: OnceLock<Arc<QueueMemory>>,
    letters: LetterWriters,
    pub workers: Workers,
    other_leaders: OtherLeaders,
    pub counters: QueueCounters,
}

impl ShareGroups {
    /// No sessions yet. `max_sessions`: `group.share.max.share.sessions`.
    pub fn new(max_sessions: usize) -> Self {
        Self {
            sessions: Mutex::new(ShareSessions::new(max_sessions)),
            groups: Mutex::default(),
            memory: OnceLock::new(),
            letters: LetterWriters::default(),
            workers: Workers::default(),
            other_leaders: OtherLeaders::default(),
            counters: QueueCounters::default(),
        }
    }

    /// Gives a share-partition its part of the memory, if its group is a queue.
    fn memory_for(
        &self,
        state: &CoordinatorState,
        settings: &QueueSettings,
    ) -> Option<Arc<PartMemory>> {
        let new = || QueueMemory::new(&state.settings().budgets);
        settings
            .is_queue()
            .then(|| self.memory.get_or_init(new).join())
    }

    /// The share-partitions of a group, or of all groups.
    fn parts(&self, group: Option<&str>) -> Vec<Arc<SharePart>> {
        let groups = self.groups.lock();
        match group {
            Some(group) => groups
                .get(group)
                .into_iter()
                .flat_map(Parts::values)
                .cloned()
                .collect(),
            None => groups.values().flat_map(Parts::values).cloned().collect(),
        }
    }

    /// A fetch begins, continues or ends a session. `change`: partitions to add and to forget.
    ///
    /// # Errors
    /// [`SessionError`].
    pub fn session_fetch(
        &self,
        key: &SessionKey,
        epoch: i32,
        change: (&[TopicPartition], &[TopicPartition]),
        acknowledges: bool,
        connection: u64,
    ) -> Result<FetchStep, SessionError> {
        let mut sessions = self.sessions.lock();
        sessions.fetch(key, epoch, change, acknowledges, connection)
    }

    /// An acknowledgement continues or ends a session; see [`ShareSessions::acknowledge`].
    ///
    /// # Errors
    /// [`SessionError`].
    pub fn session_acknowledge(&self, key: &SessionKey, epoch: i32) -> Result<bool, SessionError> {
        self.sessions.lock().acknowledge(key, epoch)
    }

    /// See [`ShareSessions::mark_answered`].
    pub fn record_sent(
        &self,
        key: &SessionKey,
        sent: impl Iterator<Item = (TopicPartition, bool)>,
    ) {
        let mut sessions = self.sessions.lock();
        sent.for_each(|(of, is_error)| sessions.mark_answered(key, of, is_error));
    }

    /// Ends a session, and releases the records of its member.
    pub fn end_session(&self, state: &Arc<CoordinatorState>, key: &SessionKey) {
        self.end_and_release(state, false, |sessions| sessions.end(key));
    }

    /// A connection is closed, and with it its session.
    pub fn disconnected(&self, state: &Arc<CoordinatorState>, connection: u64) {
        // The member has not failed. The next leader delivers its records again, without counting this attempt.
        if state.stopping.is_cancelled() {
            return;
        }
        self.end_and_release(state, true, |sessions| sessions.disconnected(connection));
    }

    /// The session counts until the records of its member are released. If the group had no members before that, the end of an
    /// earlier write would retire the share-partition, and the deliveries of this member would not be stored.
    fn end_and_release(
        &self,
        state: &Arc<CoordinatorState>,
        is_lost: bool,
        end: impl FnOnce(&mut ShareSessions) -> Option<ReleasedSession>,
    ) {
        let mut sessions = self.sessions.lock();
        let Some(ended) = end(&mut sessions) else {
            return;
        };
        for part in self.parts(Some(&ended.key.group)) {
            part.release(state, &ended.key.member, is_lost);
        }
        self.workers.end_session(&ended.key);
        drop(sessions);
        if ended.group_is_empty {
            self.retire_unused(&ended.key.group);
        }
    }

    /// Releases all records that a member holds, so that others can acquire them.
    pub fn release_member(&self, state: &Arc<CoordinatorState>, group: &str, member: &str) {
        for part in self.parts(Some(group)) {
            part.release(state, member, false);
        }
    }

    /// Whether a member has acquired records of this node that it has not acknowledged.
    fn holds_records(&self, key: &SessionKey) -> bool {
        Holdings::of(&key.member, self.parts(Some(&key.group)).iter()).held > 0
    }

    /// Whether closing this connection would release records.
    pub fn connection_holds_records(&self, connection: u64) -> bool {
        let key = self.sessions.lock().of_connection(connection).cloned();
        key.is_some_and(|key| self.holds_records(&key))
    }

    /// The share-partition, if it is loaded.
    pub fn find(&self, group: &str, of: TopicPartition) -> Option<Arc<SharePart>> {
        self.groups.lock().get(group)?.get(&of).cloned()
    }

    /// The share-partition, with its state read.
    ///
    /// # Errors
    /// `NOT_LEADER_OR_FOLLOWER`, or why its state cannot be read.
    pub async fn part(
        &self,
        state: &Arc<CoordinatorState>,
        group: &Arc<str>,
        partition: &Arc<Partition>,
    ) -> Result<Arc<SharePart>, ShareRefusal> {
        if !partition.leads() {
            return Err(ResponseError::NotLeaderOrFollower.into());
        }
        let of = (partition.topic_id, partition.index);
        if let Some(old) = self.find(group, of).filter(|it| it.has_outlived_members()) {
            Box::pin(old.retire_if_replaced(state)).await;
        }
        let part = current_or_new(&mut self.groups.lock(), group, partition, None);
        self.load_or_retire(state, part).await
    }

    /// The share-partition for [`monitor`]; `None` while members use it.
    fn monitored_part(
        &self,
        group: &Arc<str>,
        partition: &Arc<Partition>,
        monitoring: Monitoring,
    ) -> Option<Arc<SharePart>> {
        let (sessions, mut groups) = (self.sessions.lock(), self.groups.lock());
        let of = (partition.topic_id, partition.index);
        if let Some(loaded) = groups.get(group).and_then(|parts| parts.get(&of))
            && !loaded.renew_monitoring(monitoring, sessions.has_members(group))
        {
            return None;
        }
        Some(current_or_new(
            &mut groups,
            group,
            partition,
            Some(monitoring),
        ))
    }

    async fn load_or_retire(
        &self,
        state: &Arc<CoordinatorState>,
        part: Arc<SharePart>,
    ) -> Result<Arc<SharePart>, ShareRefusal> {
        match part.load(state).await {
            Ok(()) => Ok(part),
            Err(refusal) => {
                self.retire(&part);
                Err(refusal)
            }
        }
    }

    /// Frees the share-partitions that are no longer monitored, and the state of members that have left.
    fn remove_unused(&self, now_ms: i64) {
        self.groups.lock().retain(|_, parts| {
            parts.retain(|_, part| !part.retire_after_monitoring(now_ms));
            !parts.is_empty()
        });
        self.other_leaders.remove_outdated();
        self.counters.remove_old_events(now_ms);
        let sessions = self.sessions.lock();
        self.workers
            .remove_unused(now_ms, |key| sessions.contains(key));
    }

    /// Retires this [`SharePart`]. The next fetch creates another one for the share-partition.
    pub fn retire(&self, part: &Arc<SharePart>) {
        let (group, of) = part.names();
        let mut groups = self.groups.lock();
        if let Some(parts) = groups.get_mut(group) {
            if parts.get(&of).is_some_and(|known| Arc::ptr_eq(known, part)) {
                parts.remove(&of);
            }
            if parts.is_empty() {
                groups.remove(group);
            }
        }
        // Under the lock, so that the next lookup gets a share-partition that reads what this one has stored.
        part.retire();
    }

    /// Frees the memory of a group without members.
    pub fn retire_unused(&self, group: &str) {
        let sessions = self.sessions.lock();
        if sessions.has_members(group) {
            return;
        }
        let mut groups = self.groups.lock();
        if let Some(parts) = groups.get_mut(group) {
            parts.retain(|_, part| !part.retire_when_idle(self.counters.has_recent(part.key())));
            if parts.is_empty() {
                groups.remove(group);
            }
        }
    }

    /// Retires all share-partitions of a group, before its stored state is replaced or deleted.
    pub fn retire_group(&self, group: &str) {
        let mut groups = self.groups.lock();
        let parts = groups.remove(group);
        parts
            .iter()
            .flat_map(HashMap::values)
            .for_each(|part| part.retire());
    }

    /// Retires the share-partitions of a partition that this node leads in another epoch, or no longer leads: their state in
    /// memory is out of date.
    pub(crate) fn leader_changed(&self, partition: &Partition) {
        let of = (partition.topic_id, partition.index);
        let mut groups = self.groups.lock();
        for parts in groups.values_mut() {
            if let Some(part) = parts.get(&of).filter(|part| !part.is_current()) {
                part.retire();
                parts.remove(&of);
            }
        }
        groups.retain(|_, parts| !parts.is_empty());
    }

    /// Retires the share-partitions of a deleted topic.
    pub fn forget_topic(&self, topic: Uuid) {
        let mut groups = self.groups.lock();
        for parts in groups.values_mut() {
            parts.retain(|(id, _), part| {
                let stays = *id != topic;
                if !stays {
                    part.retire();
                }
                stays
            });
        }
        groups.retain(|_, parts| !parts.is_empty());
    }
}

/// Returns the share-partition. A missing or outdated one is replaced by one whose state has not been read yet.
fn current_or_new(
    groups: &mut HashMap<Arc<str>, Parts>,
    group: &Arc<str>,
    partition: &Arc<Partition>,
    monitoring: Option<Monitoring>,
) -> Arc<SharePart> {
    let of = (partition.topic_id, partition.index);
    let parts = groups.entry(group.clone()).or_default();
    let is_for_member = monitoring.is_none();
    if let Some(old) = parts.get(&of)
        && (!old.is_current() || !old.can_continue(is_for_member))
    {
        old.retire();
        parts.remove(&of);
    }
    let new = || SharePart::new(setup::key(group, of), partition, monitoring);
    parts.entry(of).or_insert_with(new).clone()
}
