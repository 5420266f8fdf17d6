//! Fetches that wait, and the lists that they wait in.
//!
//! *A fetch joins a list before it looks: what changes in between wakes it.*

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Partition;

/// A fetch that waits for something to read.
#[derive(Debug, Default)]
struct FetchWaiter {
    /// Notified when there may be more.
    more: Notify,
    /// The slots under which it had joined the lists that have woken it.
    woken: Mutex<Vec<u64>>,
}

/// The fetches that wait for one thing.
#[derive(Debug, Default)]
pub struct WaitList {
    has_waiters: AtomicBool,
    waiters: Mutex<Vec<(Weak<FetchWaiter>, Option<u64>)>>,
}

impl WaitList {
    /// Wakes all of them.
    pub fn wake(&self) {
        if !self.has_waiters.load(Ordering::SeqCst) {
            return;
        }
        let waiters = {
            let mut waiters = self.waiters.lock();
            self.has_waiters.store(false, Ordering::SeqCst);
            std::mem::take(&mut *waiters)
        };
        for (waiter, slot) in waiters {
            let Some(waiter) = waiter.upgrade() else {
                continue;
            };
            if let Some(slot) = slot {
                waiter.woken.lock().push(slot);
            }
            waiter.more.notify_one();
        }
    }

    /// Has a fetch woken by the next change. It must look at what it waits for after this, not before.
    fn register(&self, waiter: &Arc<FetchWaiter>, slot: Option<u64>) {
        let mut waiters = self.waiters.lock();
        // A weak pointer keeps the address taken, so equal addresses are the same fetch.
        if let Some(known) = waiters
            .iter_mut()
            .find(|(w, _)| w.as_ptr() == Arc::as_ptr(waiter))
        {
            known.1 = slot;
            return;
        }
        // Fetches that ended by their timeout are swept here, so the list stays as long as it is used.
        if waiters.len() >= 16 && waiters.len().is_power_of_two() {
            waiters.retain(|(w, _)| w.strong_count() > 0);
        }
        waiters.push((Arc::downgrade(waiter), slot));
        self.has_waiters.store(true, Ordering::SeqCst);
    }
}

/// A fetch's place in waiting lists. A clone is the same place.
#[derive(Clone, Debug, Default)]
pub struct Waiting {
    waiter: Arc<FetchWaiter>,
}

impl Waiting {
    /// Joins the waiting list of a partition until it is woken once.
    pub fn join(&self, partition: &Partition) {
        self.join_list(partition.waiters());
    }

    /// Joins a waiting list until it is woken once.
    pub fn join_list(&self, list: &WaitList) {
        list.register(&self.waiter, None);
    }

    /// As [`Self::join`]. When the partition wakes it, [`Self::take_woken`] has `slot`, if there is one.
    pub fn join_as(&self, partition: &Partition, slot: Option<u64>) {
        partition.waiters().register(&self.waiter, slot);
    }

    /// The slots of the partitions that have woken it since the last call.
    pub fn take_woken(&self) -> Vec<u64> {
        std::mem::take(&mut self.waiter.woken.lock())
    }

    /// Resolves when anything changed since the last time this resolved.
    pub async fn changed(&self) {
        self.waiter.more.notified().await;
    }
}
