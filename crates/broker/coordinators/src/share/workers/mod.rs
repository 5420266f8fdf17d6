//! The state that a leader keeps about each member of a share group, across all of its partitions.
//!
//! * `pace` sizes the member's fetches.
//! * `isolation` decides when it may get the last attempt of a record that may have crashed a member.
//! * `reservation` exchanges the messages for that with the other nodes.

mod isolation;
mod pace;
pub mod reservation;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use dlog_broker_node::partitions::WaitList;
use dlog_share::{AcquireMode, SessionKey};
use dlog_storage::planted::{Fault, is_planted};
use parking_lot::Mutex;
use tokio::sync::Notify;

pub(crate) use self::isolation::Permission;
use self::isolation::{Facts, Isolation};
pub(crate) use self::pace::FetchLimit;
use self::pace::Pace;
use super::SharePart;
use crate::state::CoordinatorState;

/// The members that have a session on this node, or that another node has reserved.
#[derive(Default)]
pub struct Workers(Mutex<HashMap<SessionKey, Arc<Worker>>>);

impl Workers {
    pub fn get_or_create(&self, key: &SessionKey) -> Arc<Worker> {
        let mut workers = self.0.lock();
        let new = || {
            Arc::new(Worker {
                key: key.clone(),
                state: Mutex::default(),
                waiters: WaitList::default(),
                reservation_changed: Notify::new(),
            })
        };
        workers.entry(key.clone()).or_insert_with(new).clone()
    }

    pub fn get(&self, key: &SessionKey) -> Option<Arc<Worker>> {
        self.0.lock().get(key).cloned()
    }

    /// Whether an isolated attempt keeps this node from delivering records to a member.
    pub(super) fn is_paused(&self, key: &SessionKey, now_ms: i64) -> bool {
        self.get(key)
            .is_some_and(|it| it.state.lock().isolation.is_paused(now_ms))
    }

    /// Forgets the speed of a member whose session has ended, and ends its reservation by this node.
    pub(super) fn end_session(&self, key: &SessionKey) {
        if let Some(worker) = self.get(key) {
            let mut state = worker.state.lock();
            state.pace = Pace::default();
            state.isolation.cancel();
            worker.reservation_changed.notify_one();
        }
    }

    /// Removes the members that have neither a session nor a reservation.
    pub(super) fn remove_unused(&self, now_ms: i64, has_session: impl Fn(&SessionKey) -> bool) {
        self.0.lock().retain(|key, worker| {
            let mut state = worker.state.lock();
            let is_in_use = Arc::strong_count(worker) > 1 || has_session(key);
            is_in_use || state.isolation.is_reserved_by_others(now_ms)
        });
    }
}

/// One member of a share group.
pub struct Worker {
    key: SessionKey,
    state: Mutex<WorkerState>,
    /// The fetches that wait for a change of the reservations.
    waiters: WaitList,
    /// Wakes the task that renews this node's reservation.
    reservation_changed: Notify,
}

#[derive(Default)]
struct WorkerState {
    pace: Pace,
    isolation: Isolation,
    /// The value of [`WorkerRules::is_adaptive`] at the last fetch.
    is_adaptive: bool,
    /// Whether a task sends this node's reservation to the other nodes.
    has_task: bool,
}

/// The records that one fetch may acquire.
#[derive(Clone, Copy, Debug)]
pub struct Allowance {
    pub(crate) permission: Permission,
    pub limit: FetchLimit,
}

/// The settings of a group that decide on an [`Allowance`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct WorkerRules {
    pub(crate) lock_ms: i64,
    /// `dlog.share.fetch.adaptive.enable`
    pub(crate) is_adaptive: bool,
}

/// The state of one member in some share-partitions.
#[derive(Clone, Copy, Debug, Default)]
pub struct Holdings {
    pub(super) held: i64,
    pub(super) is_attempt_waiting: bool,
    /// `None` without an active share-partition.
    pub(super) rules: Option<WorkerRules>,
}

impl Holdings {
    pub fn of<'a>(member: &str, parts: impl Iterator<Item = &'a Arc<SharePart>>) -> Self {
        let mut holdings = Self::default();
        parts.for_each(|part| part.add_holdings(member, &mut holdings));
        holdings
    }

    fn facts(self, now_ms: i64) -> Facts {
        Facts {
            now_ms,
            lock_ms: self.rules.map_or(0, |it| it.lock_ms),
            holds_records: self.held > 0,
            is_attempt_waiting: self.is_attempt_waiting,
        }
    }
}

impl Worker {
    pub fn waiters(&self) -> &WaitList {
        &self.waiters
    }

    /// Runs `acquire` with the allowance of the member. `acquire` returns its result, and the number of acquired records.
    pub fn acquire<T>(
        self: &Arc<Self>,
        node: &Arc<CoordinatorState>,
        holdings: Holdings,
        mode: AcquireMode,
        acquire: impl FnOnce(Allowance) -> (T, i64),
    ) -> T {
        let mut state = self.state.lock();
        let had_reservation = state.isolation.has_reservation();
        let facts = holdings.facts(node.monotonic_ms());
        let permission = state.isolation.begin_fetch(facts);
        state.pace.check_locks(holdings.held);
        let adaptive_rules = holdings.rules.filter(|it| it.is_adaptive);
        state.is_adaptive = adaptive_rules.is_some();
        let limit = match (permission, adaptive_rules, mode) {
            (Permission::Nothing, ..) => FetchLimit::exactly(0),
            (Permission::Isolated, ..) => FetchLimit::exactly(1),
            (_, None, _) => FetchLimit::NONE,
            _ if is_planted(Fault::UnlimitedShareFetch) => FetchLimit::NONE,
            // Such a member fetches only for work that it starts immediately, so its other records do not delay these.
            (_, Some(rules), AcquireMode::RecordLimit) => state.pace.limit(rules.lock_ms),
            (_, Some(rules), _) => state.pace.limit(rules.lock_ms).minus(holdings.held),
        };
        // Reading may wait for the disk.
        drop(state);
        let (result, records) = acquire(Allowance { permission, limit });
        let (mut state, now_ms) = (self.state.lock(), node.monotonic_ms());
        state.isolation.end_fetch(permission, records > 0, now_ms);
        state.pace.record_delivery(records, now_ms);
        if state.isolation.has_reservation() && !state.has_task {
            state.has_task = true;
            let task = reservation::maintain(node.clone(), self.clone());
            node.runtime.spawn(task);
        } else if state.isolation.has_reservation() != had_reservation {
            self.reservation_changed.notify_one();
        }
        result
    }

    /// Records the result of the member's acknowledgements in one request.
    pub fn record_acknowledgement(&self, finished: i64, released: i64, now_ms: i64) {
        let mut state = self.state.lock();
        state
            .pace
            .record_acknowledgement(finished, released, now_ms);
    }

    /// The longest wait of an empty fetch, if the member has records to acknowledge.
    pub fn max_wait(&self, now_ms: i64) -> Option<Duration> {
        let state = self.state.lock();
        let wait = Duration::from_millis(state.pace.max_wait_ms(now_ms)?.unsigned_abs());
        state.is_adaptive.then_some(wait)
    }
}
