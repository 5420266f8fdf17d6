//! A share-partition in the server: the pure core behind a lock, its writes, its record locks that expire, and the fetches that
//! wait for it. Appends, released records and expired locks wake these fetches; nothing polls.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use dlog_metadata::configs::group::ShareStart;
use dlog_share::{
    AcknowledgementBatch, PartitionState, ShareKey, ShareLimits, SharePartition, StateError,
    StateWrite,
};
use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use tokio::sync::{OnceCell, oneshot};

use super::store::Change;
use super::{ShareRefusal, TopicPartition, limits, persister};
use crate::coordinator::CoordinatorState;
use crate::partitions::{Partition, WaitList};

/// A share-partition that members fetch from.
pub struct SharePart {
    key: ShareKey,
    partition: Arc<Partition>,
    leader_epoch: i32,
    /// Fetches that wait until something is released.
    waiters: WaitList,
    loaded: OnceCell<()>,
    inner: Mutex<Inner>,
}

struct Inner {
    life: Life,
    last_write: u64,
    /// Writes in the order of the decisions. They are stored in this order, because a later one may be about the same records.
    writes: VecDeque<Write>,
    /// A task takes writes from the queue.
    is_writing: bool,
    /// Number of writes in the queue, and of those whose outcome is not known.
    open_writes: usize,
    /// A task waits for the next lock to expire.
    has_timer: bool,
}

enum Life {
    /// Its state is not read yet.
    New,
    Active {
        core: SharePartition,
        state_epoch: i32,
    },
    /// It serves no more. Another one may have taken its place.
    Retired,
}

/// A change to store.
struct Write {
    change: Change,
    /// The core's number of the write, and its waiting caller, if the outcome matters.
    outcome: Option<(u64, oneshot::Sender<Result<(), ShareRefusal>>)>,
}

/// Receives the result of acknowledgements.
pub(crate) type Acknowledging = oneshot::Receiver<Result<(), ShareRefusal>>;

impl SharePart {
    /// A share-partition whose state has not been read yet.
    pub(super) fn new(key: ShareKey, partition: &Arc<Partition>) -> Arc<Self> {
        Arc::new(Self {
            key,
            partition: partition.clone(),
            leader_epoch: partition.leader_epoch(),
            waiters: WaitList::default(),
            loaded: OnceCell::new(),
            inner: Mutex::new(Inner {
                life: Life::New,
                last_write: 0,
                writes: VecDeque::new(),
                is_writing: false,
                open_writes: 0,
                has_timer: false,
            }),
        })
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
            let core = SharePartition::load(start, &stored.batches).map_err(|error| {
                tracing::error!(event = "share_state_failed", share_partition = %self.key, %error, "the stored state is damaged");
                ShareRefusal::from(ResponseError::UnknownServerError)
            })?;
            let mut inner = self.inner.lock();
            if matches!(inner.life, Life::New) {
                inner.life = Life::Active {
                    core,
                    state_epoch: stored.state_epoch,
                };
            }
            Ok(())
        };
        self.loaded.get_or_try_init(loading).await.copied()
    }

    /// Chooses and stores the start offset of a group that is new in this partition. Without the stored offset, a restart before
    /// the first acknowledgement could begin elsewhere and skip records that came meanwhile.
    async fn choose_start(
        &self,
        state: &Arc<CoordinatorState>,
        stored: &PartitionState,
    ) -> Result<i64, ShareRefusal> {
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
    }

    /// Retires the share-partition: from now on it hands out and stores nothing.
    pub(super) fn retire(&self) {
        self.inner.lock().life = Life::Retired;
        self.waiters.wake();
    }

    /// Runs a step of the core. `None` when it is not active.
    pub(super) fn step<T>(
        self: &Arc<Self>,
        state: &Arc<CoordinatorState>,
        f: impl FnOnce(&mut SharePartition, &ShareLimits, i64) -> T,
    ) -> Option<T> {
        let limits = limits(state, &self.key.group);
        let mut inner = self.inner.lock();
        let Life::Active { core, .. } = &mut inner.life else {
            return None;
        };
        let result = f(core, &limits, state.monotonic_ms());
        let is_due = core.next_deadline_ms().is_some();
        if is_due && !inner.has_timer {
            inner.has_timer = true;
            tokio::spawn(watch_locks(Arc::downgrade(self), state.clone()));
        }
        Some(result)
    }

    /// Applies the acknowledgements of a member. The result is known when they are stored.
    ///
    /// # Errors
    /// [`ShareRefusal`], with nothing changed.
    pub(crate) fn acknowledge(
        self: &Arc<Self>,
        state: &Arc<CoordinatorState>,
        member: &str,
        batches: &[AcknowledgementBatch],
    ) -> Result<Option<Acknowledging>, ShareRefusal> {
        let limits = limits(state, &self.key.group);
        let now_ms = state.monotonic_ms();
        let mut inner = self.inner.lock();
        inner.last_write += 1;
        let number = inner.last_write;
        let Life::Active { core, state_epoch } = &mut inner.life else {
            return Err(ResponseError::NotLeaderOrFollower.into());
        };
        let write = core.acknowledge(member, batches, &limits, number, now_ms)?;
        let state_epoch = *state_epoch;
        Ok(write.map(|write| {
            let (sender, receiver) = oneshot::channel();
            let outcome = Some((number, sender));
            self.persist(
                state,
                &mut inner,
                Write {
                    change: Change { state_epoch, write },
                    outcome,
                },
            );
            receiver
        }))
    }

    /// Releases all records that a member holds, so that others can acquire them.
    pub(super) fn release(self: &Arc<Self>, state: &Arc<CoordinatorState>, member: &str) {
        let limits = limits(state, &self.key.group);
        let mut inner = self.inner.lock();
        inner.last_write += 1;
        let number = inner.last_write;
        let Life::Active { core, state_epoch } = &mut inner.life else {
            return;
        };
        let write = core.release_member(member, &limits, number);
        let state_epoch = *state_epoch;
        if let Some(write) = write {
            let outcome = Some((number, oneshot::channel().0));
            self.persist(
                state,
                &mut inner,
                Write {
                    change: Change { state_epoch, write },
                    outcome,
                },
            );
        }
    }

    /// Stores the change of a step, after those of earlier steps. The write goes on even if no caller waits for the result.
    fn persist(self: &Arc<Self>, state: &Arc<CoordinatorState>, inner: &mut Inner, write: Write) {
        inner.writes.push_back(write);
        inner.open_writes += 1;
        if !inner.is_writing {
            inner.is_writing = true;
            tokio::spawn(self.clone().write_all(state.clone()));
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
            let (changes, outcomes): (Vec<_>, Vec<_>) = next
                .into_iter()
                .map(|next| (next.change, next.outcome))
                .unzip();
            let written = persister::write(&state, &self.key, self.leader_epoch, &changes).await;
            for (writing, outcome) in written.into_iter().zip(outcomes) {
                let (part, state) = (self.clone(), state.clone());
                tokio::spawn(async move {
                    let result = writing.outcome(&state).await;
                    part.written(&state, outcome, result);
                });
            }
        }
    }

    fn written(
        self: &Arc<Self>,
        state: &Arc<CoordinatorState>,
        outcome: Option<(u64, oneshot::Sender<Result<(), ShareRefusal>>)>,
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
        if let Some((number, sender)) = outcome {
            let is_news = self.step(state, |core, limits, now_ms| {
                core.persisted(number, result.is_ok(), limits, now_ms)
            });
            if is_news == Some(true) {
                self.waiters.wake();
            }
            // A client that went away needs no answer.
            let _ = sender.send(result.map_err(ShareRefusal::from));
        }
        let is_last = {
            let mut inner = self.inner.lock();
            inner.open_writes -= 1;
            inner.open_writes == 0
        };
        if is_last {
            state.share.retire_unused(&self.key.group);
        }
    }

    /// Retires the share-partition unless writes are pending: its successor would read a state without them. Returns whether it
    /// is retired.
    pub(super) fn retire_when_idle(&self) -> bool {
        let mut inner = self.inner.lock();
        let is_idle = inner.open_writes == 0;
        if is_idle {
            inner.life = Life::Retired;
        }
        drop(inner);
        if is_idle {
            self.waiters.wake();
        }
        is_idle
    }

    /// Ends expired locks. Returns the next deadline by the monotonic clock.
    fn expire(self: &Arc<Self>, state: &Arc<CoordinatorState>) -> Option<i64> {
        let limits = limits(state, &self.key.group);
        let now_ms = state.monotonic_ms();
        let mut inner = self.inner.lock();
        let Life::Active { core, state_epoch } = &mut inner.life else {
            inner.has_timer = false;
            return None;
        };
        let write = core.expire(&limits, now_ms);
        let (state_epoch, due_ms) = (*state_epoch, core.next_deadline_ms());
        inner.has_timer = due_ms.is_some();
        if let Some(write) = write {
            tracing::debug!(share_partition = %self.key, ?write, "locks have run out");
            // The locks have ended, whatever the outcome of the write.
            let outcome = None;
            self.persist(
                state,
                &mut inner,
                Write {
                    change: Change { state_epoch, write },
                    outcome,
                },
            );
            drop(inner);
            self.waiters.wake();
        }
        due_ms
    }
}

/// Ends locks when they expire, for as long as there are any.
async fn watch_locks(part: Weak<SharePart>, state: Arc<CoordinatorState>) {
    loop {
        let due_ms = match part.upgrade() {
            Some(part) => part.expire(&state),
            None => return,
        };
        let Some(due_ms) = due_ms else { return };
        let wait_ms = u64::try_from(due_ms - state.monotonic_ms())
            .unwrap_or(0)
            .max(1);
        tokio::select! {
            biased;
            () = tokio::time::sleep(Duration::from_millis(wait_ms)) => {}
            () = state.stopping.cancelled() => return,
        }
    }
}
