//! A loaded share-partition: its state machine behind a lock, and the writes, timers and dead letters that its steps require.
//! Appends, committed writes and timers wake the fetches that wait for it; nothing polls.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use dlog_broker_node::partitions::{Partition, WaitList};
use dlog_coordination::Time;
use dlog_env::task::BoxFuture;
use dlog_metadata::configs::group::ShareStart;
use dlog_protocol::newer::share_acknowledge::RejectReason;
use dlog_share::{
    AcknowledgementBatch, Delivered, PartitionState, Rules, ShareKey, SharePartition, StateError,
    StateWrite,
};
use dlog_storage::planted::{Fault, is_planted};
use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use tokio::sync::{Notify, OnceCell, oneshot};

use super::dead_letters::RejectReasons;
use super::decode::Chunk;
use super::memory::PartMemory;
use super::monitor::Monitoring;
use super::read::FailedRead;
use super::settings::QueueSettings;
use super::store::Change;
use super::workers::{Holdings, WorkerRules};
use super::{ShareRefusal, TopicPartition, persister};
use crate::state::CoordinatorState;

/// A share-partition that members fetch from.
pub struct SharePart {
    key: ShareKey,
    partition: Arc<Partition>,
    leader_epoch: i32,
    /// Fetches that wait until something is released.
    waiters: WaitList,
    loaded: OnceCell<()>,
    /// Held while records are decoded.
    loading: Arc<tokio::sync::Mutex<()>>,
    /// Wakes the timer for an earlier deadline.
    sooner: Arc<Notify>,
    pub(super) failed_read: FailedRead,
    pub(super) reject_reasons: Mutex<RejectReasons>,
    inner: Mutex<Inner>,
}

struct Inner {
    life: Life,
    /// Writes in the order of the decisions. They are stored in this order, because a later one may be about the same records.
    writes: VecDeque<Write>,
    /// A task takes writes from the queue.
    is_writing: bool,
    /// The time at which the timer wakes, by the monotonic clock; `None` without a timer.
    timer_at_ms: Option<i64>,
    /// A task writes the dead letters.
    has_letter_writer: bool,
    /// The reason why its last attempt has failed.
    letter_error: Option<String>,
    /// Whether it has outlived the last member of its group. An operator can reset the group from then on.
    has_outlived_members: bool,
    monitoring: Option<Monitoring>,
}

impl Inner {
    /// Whether writes or dead letters are pending. A successor would read a state without them.
    fn has_work(&self) -> bool {
        matches!(&self.life, Life::Active(active) if active.core.has_work())
    }
}

enum Life {
    /// Its state is not read yet.
    New,
    Active(Box<Active>),
    /// It serves no more. Another one may have taken its place.
    Retired,
}

struct Active {
    core: SharePartition,
    state_epoch: i32,
    settings: Arc<QueueSettings>,
    /// Only a queue has a part of the node's memory.
    memory: Option<Arc<PartMemory>>,
}

/// The inputs of a step besides the core.
pub(super) struct Now<'a> {
    pub(super) rules: Rules,
    pub(super) time: Time,
    pub(super) settings: &'a Arc<QueueSettings>,
    pub(super) memory: Option<&'a Arc<PartMemory>>,
}

/// A change to store.
struct Write {
    change: Change,
    pending: PendingResult,
}

/// The receivers of a write's result.
struct PendingResult {
    /// The core's number of the write.
    number: u64,
    /// The ranges that it finishes. Their records may leave the cache.
    finished: Vec<(i64, i64)>,
    caller: Option<oneshot::Sender<Result<(), ShareRefusal>>>,
}

/// Receives the result of acknowledgements.
pub type Acknowledging = oneshot::Receiver<Result<(), ShareRefusal>>;

impl SharePart {
    /// A share-partition whose state has not been read yet.
    pub(super) fn new(
        key: ShareKey,
        partition: &Arc<Partition>,
        monitoring: Option<Monitoring>,
    ) -> Arc<Self> {
        Arc::new(Self {
            key,
            partition: partition.clone(),
            leader_epoch: partition.leader_epoch(),
            waiters: WaitList::default(),
            loaded: OnceCell::new(),
            loading: Arc::default(),
            sooner: Arc::default(),
            failed_read: FailedRead::none(),
            reject_reasons: Mutex::default(),
            inner: Mutex::new(Inner {
                life: Life::New,
                writes: VecDeque::new(),
                is_writing: false,
                timer_at_ms: None,
                has_letter_writer: false,
                letter_error: None,
                has_outlived_members: monitoring.is_some(),
                monitoring,
            }),
        })
    }

    pub(super) fn key(&self) -> &ShareKey {
        &self.key
    }

    pub(super) fn loading(&self) -> &Arc<tokio::sync::Mutex<()>> {
        &self.loading
    }

    /// Whether this node still leads the partition in the epoch of this share-partition.
    pub(super) fn is_current(&self) -> bool {
        self.partition.leads() && self.partition.leader_epoch() == self.leader_epoch
    }

    /// The partition.
    pub fn partition(&self) -> &Arc<Partition> {
        &self.partition
    }

    /// The fetches that wait for something to be released.
    pub fn waiters(&self) -> &WaitList {
        &self.waiters
    }

    /// The group and the partition.
    pub(super) fn names(&self) -> (&Arc<str>, TopicPartition) {
        (&self.key.group, (self.key.topic_id, self.key.partition))
    }

    /// Reads the state, the first time.
    ///
    /// # Errors
    /// When it cannot be read.
    pub(super) async fn load(&self, state: &Arc<CoordinatorState>) -> Result<(), ShareRefusal> {
        let loading = || async {
            let stored = persister::read(state, &self.key, self.leader_epoch).await?;
            let start = match stored.start_offset {
                start if start >= 0 => start,
                _ => self.choose_start(state, &stored).await?,
            };
            let settings = state.queue_settings(&self.key.group);
            self.log_warnings(state, &settings);
            let rules = (settings.reading(), &settings.rules(&self.partition.topic));
            let core = SharePartition::load(start, &stored.batches, rules, state.time()).map_err(|error| {
                tracing::error!(event = "share_state_failed", share_partition = %self.key, %error, "the stored state is damaged");
                ShareRefusal::from(ResponseError::UnknownServerError)
            })?;
            let mut inner = self.inner.lock();
            if matches!(inner.life, Life::New) {
                inner.life = Life::Active(Box::new(Active {
                    core,
                    state_epoch: stored.state_epoch,
                    memory: state.share.memory_for(state, &settings),
                    settings,
                }));
            }
            Ok(())
        };
        self.loaded.get_or_try_init(loading).await.copied()
    }

    /// Chooses and stores the start offset of a group that is new in this partition. Without the stored offset, a restart before
    /// the first acknowledgement could begin elsewhere and skip records that came meanwhile.
    fn choose_start<'a>(
        &'a self,
        state: &'a Arc<CoordinatorState>,
        stored: &'a PartitionState,
    ) -> BoxFuture<'a, Result<i64, ShareRefusal>> {
        Box::pin(async move {
            let reset = state
                .group_settings(&self.key.group)
                .share_auto_offset_reset;
            let log = self.partition.log()?;
            let start = match reset {
                ShareStart::Earliest => log.log_start_offset(),
                ShareStart::Latest => log.high_watermark(),
                ShareStart::ByDuration(age_ms) => {
                    let from_ms = state.now_ms().saturating_sub(age_ms);
                    state.remote.offset_at(&self.partition, from_ms).await?
                }
            };
            let write = StateWrite {
                start_offset: start,
                delivery_complete_count: 0,
                batches: Vec::new(),
            };
            let change = Change {
                state_epoch: stored.state_epoch,
                write,
            };
            let written = persister::write(state, &self.key, self.leader_epoch, &[change]).await;
            for writing in written {
                writing.outcome(state).await?;
            }
            Ok(start)
        })
    }

    /// Retires the share-partition: from now on it hands out and stores nothing.
    pub(super) fn retire(&self) {
        self.inner.lock().life = Life::Retired;
        self.waiters.wake();
    }

    /// Runs a step of the core, and begins the work that follows from it. `None` when the share-partition is not active.
    pub(super) fn step<T>(
        self: &Arc<Self>,
        state: &Arc<CoordinatorState>,
        f: impl FnOnce(&mut SharePartition, &Now<'_>) -> T,
    ) -> Option<T> {
        self.step_locked(state, &mut self.inner.lock(), f)
    }

    fn step_locked<T>(
        self: &Arc<Self>,
        state: &Arc<CoordinatorState>,
        inner: &mut Inner,
        f: impl FnOnce(&mut SharePartition, &Now<'_>) -> T,
    ) -> Option<T> {
        let Life::Active(active) = &mut inner.life else {
            return None;
        };
        let time = state.time();
        self.follow_settings(state, active, time);
        let mut now = Now {
            rules: active.settings.rules(&self.partition.topic),
            time,
            settings: &active.settings,
            memory: active.memory.as_ref(),
        };
        if let Some(memory) = now.memory {
            now.rules.window = now.rules.window.min(memory.max_window());
        }
        let core = &mut active.core;
        let result = f(core, &now);
        self.record_events(state, core.take_events(), time.monotonic_ms);
        let writes = Vec::from_iter(std::iter::from_fn(|| core.next_write(time)));
        let (due_ms, has_letters) = (core.next_deadline_ms(time), core.has_letters());
        for write in writes {
            self.persist(state, inner, write, None);
        }
        self.set_timer(state, inner, due_ms);
        if has_letters && !std::mem::replace(&mut inner.has_letter_writer, true) {
            state.share.letters.begin(self.clone());
        }
        Some(result)
    }

    /// Applies changed settings of the group. The members keep their locks.
    fn follow_settings(&self, state: &CoordinatorState, active: &mut Active, time: Time) {
        if active.settings.is_current(&state.image(), &self.key.group) {
            return;
        }
        let settings = state.queue_settings(&self.key.group);
        self.log_warnings(state, &settings);
        let rules = settings.rules(&self.partition.topic);
        active.core.configure(settings.reading(), &rules, time);
        active.memory = state.share.memory_for(state, &settings);
        active.settings = settings;
        self.waiters.wake();
    }

    /// Adds the state of a member in this share-partition.
    pub(super) fn add_holdings(&self, member: &str, holdings: &mut Holdings) {
        if let Life::Active(active) = &mut self.inner.lock().life {
            let rules = active.settings.rules(&self.partition.topic);
            holdings.held += active.core.held_by(member);
            holdings.is_attempt_waiting |= active.core.next_isolated(&rules).is_some();
            holdings.rules = Some(WorkerRules {
                lock_ms: rules.limits.lock_ms,
                is_adaptive: active.settings.values.dlog_share_fetch_adaptive_enable,
            });
        }
    }

    /// Applies the acknowledgements of a member. The result is known when they are stored.
    ///
    /// # Errors
    /// [`ShareRefusal`], with nothing changed.
    pub fn acknowledge(
        self: &Arc<Self>,
        state: &Arc<CoordinatorState>,
        member: &str,
        batches: &[AcknowledgementBatch],
        reasons: &[RejectReason],
    ) -> Result<Option<Acknowledging>, ShareRefusal> {
        let mut inner = self.inner.lock();
        let write = self.step_locked(state, &mut inner, |core, now| {
            let result = core.acknowledge(member, batches, &now.rules, now.time);
            if result.is_ok() && now.rules.has_dead_letters && !reasons.is_empty() {
                let mut known = self.reject_reasons.lock();
                known.insert(core.start_offset(), batches, reasons);
            }
            result
        });
        let write = write.ok_or(ResponseError::NotLeaderOrFollower)??;
        Ok(write.map(|write| {
            let (sender, receiver) = oneshot::channel();
            self.persist(state, &mut inner, write, Some(sender));
            receiver
        }))
    }

    /// Releases all records that a member holds, so that others can acquire them. After a lost connection they get their backoff.
    pub(super) fn release(
        self: &Arc<Self>,
        state: &Arc<CoordinatorState>,
        member: &str,
        is_lost: bool,
    ) {
        self.step(state, |core, now| {
            core.release_member(member, &now.rules, is_lost.then_some(now.time));
        });
    }

    /// Stores the change of a step, after those of earlier steps. The write goes on even if no caller waits for the result.
    fn persist(
        self: &Arc<Self>,
        state: &Arc<CoordinatorState>,
        inner: &mut Inner,
        (number, write): (u64, StateWrite),
        caller: Option<oneshot::Sender<Result<(), ShareRefusal>>>,
    ) {
        let Life::Active(active) = &inner.life else {
            return;
        };
        let mut finished = Vec::new();
        if active.memory.is_some() {
            let batches = write
                .batches
                .iter()
                .filter(|it| it.delivered == Delivered::FINISHED);
            finished.extend(batches.map(|it| (it.first, it.last)));
            finished.push((0, write.start_offset - 1));
        }
        let state_epoch = active.state_epoch;
        inner.writes.push_back(Write {
            change: Change { state_epoch, write },
            pending: PendingResult {
                number,
                finished,
                caller,
            },
        });
        if !std::mem::replace(&mut inner.is_writing, true) {
            state.runtime.spawn(self.clone().write_all(state.clone()));
        }
    }

    /// Submits writes until there are none. Other tasks wait for their outcomes.
    async fn write_all(self: Arc<Self>, state: Arc<CoordinatorState>) {
        loop {
            let next = {
                let mut inner = self.inner.lock();
                let next = std::mem::take(&mut inner.writes);
                inner.is_writing = !next.is_empty();
                next
            };
            if next.is_empty() {
                return;
            }
            let (changes, pending): (Vec<_>, Vec<_>) = next
                .into_iter()
                .map(|next| (next.change, next.pending))
                .unzip();
            let written = persister::write(&state, &self.key, self.leader_epoch, &changes).await;
            for (writing, pending) in written.into_iter().zip(pending) {
                let (part, state) = (self.clone(), state.clone());
                tokio::spawn(async move {
                    let result = writing.outcome(&state).await;
                    part.written(&state, pending, result);
                });
            }
        }
    }

    fn written(
        self: &Arc<Self>,
        state: &Arc<CoordinatorState>,
        pending: PendingResult,
        result: Result<(), StateError>,
    ) {
        if let Err(error) = result {
            tracing::info!(share_partition = %self.key, %error, "the state of a share-partition was not stored");
            let is_fenced = matches!(
                error,
                StateError::FencedLeaderEpoch
                    | StateError::FencedStateEpoch
                    | StateError::UnknownTopicOrPartition
                    | StateError::InvalidRequest(_)
            );
            if is_fenced {
                state.share.retire(self);
            }
        }
        let has_work = self.step(state, |core, now| {
            core.persisted(pending.number, result.is_ok(), now.time);
            let is_needed =
                |it: &Chunk| core.has_unfinished(it.span.base_offset, it.span.last_offset);
            if let Some(memory) = now.memory {
                for &(first, last) in &pending.finished {
                    memory.free(first, last, is_needed);
                }
            }
            core.has_work()
        });
        if result.is_ok() {
            self.waiters.wake();
        }
        if let Some(caller) = pending.caller {
            // A client that went away needs no answer.
            let _ = caller.send(result.map_err(ShareRefusal::from));
        }
        if has_work != Some(true) {
            state.share.retire_unused(&self.key.group);
        }
    }

    /// Retires the share-partition unless it is monitored or has pending work. Recent events are reported with the share-partition, so
    /// they begin its monitoring. Returns whether it is retired.
    pub(super) fn retire_when_idle(&self, has_recent_events: bool) -> bool {
        let mut inner = self.inner.lock();
        if has_recent_events && !inner.has_work() {
            inner.monitoring.get_or_insert(Monitoring::UNTIL_NEXT_ROUND);
        }
        if inner.has_work() || inner.monitoring.is_some() {
            inner.has_outlived_members = true;
            return false;
        }
        inner.life = Life::Retired;
        drop(inner);
        self.waiters.wake();
        true
    }

    /// Continues or begins the monitoring. Returns `false` if members may be using the share-partition.
    pub(super) fn renew_monitoring(&self, mut next: Monitoring, has_members: bool) -> bool {
        let mut inner = self.inner.lock();
        match inner.monitoring {
            None if has_members => return false,
            Some(last) if inner.has_work() => next.stored = last.stored,
            Some(last) if last.stored != next.stored => inner.life = Life::Retired,
            _ => {}
        }
        inner.monitoring = Some(next);
        true
    }

    /// Retires the share-partition if its monitoring has ended. Returns whether it has done that.
    pub(super) fn retire_after_monitoring(&self, now_ms: i64) -> bool {
        let mut inner = self.inner.lock();
        let has_ended = inner.monitoring.is_some_and(|it| it.until_ms <= now_ms);
        let retires = has_ended && !inner.has_work();
        if retires {
            inner.life = Life::Retired;
        }
        retires
    }

    /// Whether the share-partition can serve a caller. A member ends the monitoring, and gets the stored state if possible, because
    /// an operator may have reset the group.
    pub(super) fn can_continue(&self, is_for_member: bool) -> bool {
        let mut inner = self.inner.lock();
        if is_for_member && inner.monitoring.take().is_some() && !inner.has_work() {
            inner.life = Life::Retired;
        }
        !matches!(inner.life, Life::Retired)
    }

    /// Returns whether the group has been without members since the last call.
    pub(super) fn has_outlived_members(&self) -> bool {
        std::mem::take(&mut self.inner.lock().has_outlived_members)
    }

    /// Retires the share-partition if an operator has deleted or reset its stored state. Otherwise only a write would notice that.
    pub(super) async fn retire_if_replaced(self: &Arc<Self>, state: &Arc<CoordinatorState>) {
        let Ok(stored) = persister::summary(state, &self.key).await else {
            return;
        };
        let is_replaced = matches!(&self.inner.lock().life, Life::Active(active)
            if stored.start_offset < 0 || stored.state_epoch != active.state_epoch);
        if is_replaced {
            state.share.retire(self);
        }
    }

    /// Notes the result of an attempt to write dead letters. Returns whether the writer must go on.
    pub(super) fn note_letters(&self, error: Option<String>) -> bool {
        let mut inner = self.inner.lock();
        inner.has_letter_writer = matches!(&inner.life, Life::Active(it) if it.core.has_letters());
        inner.letter_error = error.filter(|_| inner.has_letter_writer);
        inner.has_letter_writer
    }

    /// The reason why the last attempt to write dead letters has failed.
    pub(super) fn letter_error(&self) -> Option<String> {
        self.inner.lock().letter_error.clone()
    }

    /// Starts the timer, or wakes it for an earlier deadline.
    fn set_timer(
        self: &Arc<Self>,
        state: &Arc<CoordinatorState>,
        inner: &mut Inner,
        due_ms: Option<i64>,
    ) {
        match (due_ms, inner.timer_at_ms) {
            (Some(_), None) => {
                let timer = run_timer(Arc::downgrade(self), self.sooner.clone(), state.clone());
                state.runtime.spawn(timer);
            }
            (Some(due_ms), Some(at_ms)) if due_ms < at_ms && !is_planted(Fault::MissedDeadline) => {
                self.sooner.notify_one();
            }
            _ => return,
        }
        inner.timer_at_ms = due_ms;
    }

    /// Ends the locks, backoffs and delays whose time is over. Returns the next deadline by the monotonic clock.
    fn tick(self: &Arc<Self>, state: &Arc<CoordinatorState>) -> Option<i64> {
        let mut inner = self.inner.lock();
        let is_news = self.step_locked(state, &mut inner, |core, now| {
            core.tick(&now.rules, now.time)
        });
        inner.timer_at_ms = match &inner.life {
            Life::Active(active) => active.core.next_deadline_ms(state.time()),
            Life::New | Life::Retired => None,
        };
        if is_news == Some(true) {
            self.waiters.wake();
        }
        inner.timer_at_ms
    }
}

impl Drop for SharePart {
    /// Ends the timer. A backoff would keep it for hours.
    fn drop(&mut self) {
        self.sooner.notify_one();
    }
}

/// Ticks a share-partition at its deadlines, for as long as it has any.
async fn run_timer(part: Weak<SharePart>, sooner: Arc<Notify>, state: Arc<CoordinatorState>) {
    while let Some(due_ms) = part.upgrade().and_then(|part| part.tick(&state)) {
        let wait_ms = u64::try_from(due_ms - state.monotonic_ms()).unwrap_or(0);
        tokio::select! {
            biased;
            () = state.stopping.cancelled() => return,
            () = tokio::time::sleep(Duration::from_millis(wait_ms.max(1))) => {}
            () = sooner.notified() => {}
        }
    }
}
