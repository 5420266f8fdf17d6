//! Fetches that wait, and the lists that they wait in.
//!
//! *A fetch joins a list before it looks: what changes in between wakes it.*

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Partition;

/// How many entries a joining fetch searches for its own. Searching all would take quadratic time with many consumers. So a longer
/// list can contain a fetch repeatedly, which only makes that fetch look again.
const RECENT_ENTRIES: usize = 16;

/// A fetch, and the slot under which it has joined a list.
type Entry = (Weak<FetchWaiter>, Option<u64>);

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
    waiters: Mutex<Vec<Entry>>,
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
        let mut recent = waiters.iter_mut().rev().take(RECENT_ENTRIES);
        if let Some(known) = recent.find(|(w, _)| w.as_ptr() == Arc::as_ptr(waiter)) {
            known.1 = slot;
            return;
        }
        if waiters.len() >= RECENT_ENTRIES && waiters.len() == waiters.capacity() {
            sweep(&mut waiters);
        }
        waiters.push((Arc::downgrade(waiter), slot));
        self.has_waiters.store(true, Ordering::SeqCst);
    }
}

/// Keeps only the last entry of each fetch that has not ended. Leaves room for as many new entries, so a join takes constant time on
/// average.
fn sweep(entries: &mut Vec<Entry>) {
    let mut seen = HashSet::with_capacity(entries.len());
    entries.reverse();
    entries.retain(|(waiter, _)| waiter.strong_count() > 0 && seen.insert(waiter.as_ptr()));
    entries.reverse();
    entries.reserve_exact(entries.len());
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_list_stays_bounded_and_wakes_each_fetch_with_its_last_slot() {
        let list = WaitList::default();
        let fetches: Vec<_> = (0..100).map(|_| Waiting::default()).collect();
        for slot in 0..50 {
            for fetch in &fetches {
                list.register(&fetch.waiter, Some(slot));
                Waiting::default().join_list(&list);
            }
        }
        assert!(list.waiters.lock().capacity() <= 2 * fetches.len());
        sweep(&mut list.waiters.lock());
        list.wake();
        for fetch in &fetches {
            assert_eq!(fetch.take_woken(), [49]);
        }
    }
}
