//! Notifications from a log: events for its listeners, and wake-ups for the appends that wait for a flush or a commit.
//!
//! Invariant: a waker is never called while the lock of its queue is held.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::task::Waker;

use parking_lot::Mutex;

use crate::error::StorageError;

/// An event that a log reports to its listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogEvent {
    /// Records before this offset are acknowledged and can be read. The last stable offset never moves
    /// without this event. It is also sent when the log start rises.
    HighWatermark(i64),
    /// Records before this offset are in a replicated log: followers can get them.
    End(i64),
    /// Records before this offset of a replicated log are on its disk: the leader may be able to commit more.
    Durable(i64),
    /// The log went offline; reads of what is acknowledged still work where the disk lets them.
    Offline,
}

/// Called on each [`LogEvent`]. It must return quickly, and must not call methods that write: the thread
/// that calls it may hold locks.
pub type Listener = Arc<dyn Fn(LogEvent) + Send + Sync>;

/// The kind of an operation that has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// A read.
    Read,
    /// An append or a flush.
    Write,
}

/// Learns of each operation that fails because of the disk. It must not take a lock of the log.
pub type FailureListener = Box<dyn Fn(Operation, &StorageError) + Send + Sync>;

/// The listeners and the waiting appends of one log.
#[derive(Default)]
pub(super) struct Notifier {
    listener: OnceLock<Listener>,
    failure_listener: OnceLock<FailureListener>,
    flush_waiters: Waiters,
    commit_waiters: Waiters,
}

impl Notifier {
    /// Sets the listener. Only the first call has an effect.
    pub(super) fn set_listener(&self, listener: Listener) {
        let _ = self.listener.set(listener);
    }

    /// Sets the failure listener. Only the first call has an effect.
    pub(super) fn set_failure_listener(&self, listener: FailureListener) {
        let _ = self.failure_listener.set(listener);
    }

    pub(super) fn notify(&self, event: LogEvent) {
        if let Some(listener) = self.listener.get() {
            listener(event);
        }
    }

    pub(super) fn notify_failure(&self, operation: Operation, error: &StorageError) {
        if let Some(listener) = self.failure_listener.get() {
            listener(operation, error);
        }
    }

    /// The futures that wait for the durable end.
    pub(super) fn flush_waiters(&self) -> &Waiters {
        &self.flush_waiters
    }

    /// The futures that wait for the high watermark of a replicated log.
    pub(super) fn commit_waiters(&self) -> &Waiters {
        &self.commit_waiters
    }

    /// Wakes all futures that wait for a flush or a commit, so that they check again.
    pub(super) fn wake_all(&self) {
        self.flush_waiters.wake_all();
        self.commit_waiters.wake_all();
    }
}

/// Pending acknowledgements, by the durable end, or the high watermark, that each needs.
#[derive(Default)]
pub(super) struct Waiters {
    inner: Mutex<Registered>,
}

#[derive(Default)]
struct Registered {
    /// By the durable end that is needed; the counter tells equal ones apart.
    wakers: BTreeMap<(i64, u64), Waker>,
    counter: u64,
}

pub(super) type WaiterKey = (i64, u64);

impl Waiters {
    pub(super) fn register(&self, durable_end: i64, waker: Waker) -> WaiterKey {
        let mut inner = self.inner.lock();
        inner.counter += 1;
        let key = (durable_end, inner.counter);
        inner.wakers.insert(key, waker);
        key
    }

    pub(super) fn remove(&self, key: WaiterKey) {
        self.inner.lock().wakers.remove(&key);
    }

    /// Wakes those that need at most `durable_end`.
    pub(super) fn wake(&self, durable_end: i64) {
        let woken = {
            let mut inner = self.inner.lock();
            if inner
                .wakers
                .first_key_value()
                .is_none_or(|(key, _)| key.0 > durable_end)
            {
                return;
            }
            let rest = inner.wakers.split_off(&(durable_end, u64::MAX));
            std::mem::replace(&mut inner.wakers, rest)
        };
        woken.into_values().for_each(Waker::wake);
    }

    pub(super) fn wake_all(&self) {
        let woken = std::mem::take(&mut self.inner.lock().wakers);
        woken.into_values().for_each(Waker::wake);
    }
}
