//! Tracks the disk operations that commits wait for, so that another thread can tell a slow or hanging disk.
//!
//! Only code on the path of a commit registers its operations. Background work does not, because its long syncs are normal.
//! A commit that is held up by background work registers an *indirect* wait, which counts only after [`INDIRECT_GRACE`].
//!
//! Invariant: no lock of this module is held during I/O.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use crate::threads::Threads;

/// Time that a commit may wait for background work, or for a series of syncs, before the wait counts.
pub(crate) const INDIRECT_GRACE: Duration = Duration::from_secs(3);

/// Time that a healthy disk may need for each whole MiB of an operation.
const GRACE_PER_MIB: Duration = Duration::from_millis(30);

/// Threads register in separate lists, so that their appends rarely share a lock or a cache line.
const SHARDS: usize = 16;

static NEXT_SHARD: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static SHARD: usize = NEXT_SHARD.fetch_add(1, Ordering::Relaxed) % SHARDS;
}

/// How long commits wait for the disk. [`Flusher::reading`](crate::Flusher::reading) returns it.
///
/// The times leave out up to 30 ms for each MiB of a large operation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct WaitReading {
    /// Age of the oldest operation that a commit still waits for; zero without one.
    pub stalled_for: Duration,
    /// Number of ended syncs that commits have waited for.
    pub syncs: u64,
    /// Total time of these syncs.
    pub sync_time: Duration,
}

/// The disk operations that commits wait for. [`Flusher::waits`](crate::Flusher::waits) returns those of its logs.
#[derive(Debug)]
pub struct DiskWaits {
    threads: Threads,
    shards: [Shard; SHARDS],
    /// Number and total time of the ended syncs.
    ended: Mutex<(u64, Duration)>,
}

/// The time from which each running operation counts.
#[derive(Debug, Default)]
#[repr(align(64))]
struct Shard(Mutex<Vec<Duration>>);

/// Names a running operation. Dropping it does not end the operation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ticket {
    shard: usize,
    counts_from: Duration,
}

/// A running operation, which ends when this is dropped.
#[derive(Debug)]
#[must_use = "the operation ends when this is dropped"]
pub struct DiskWait<'a> {
    waits: &'a DiskWaits,
    ticket: Ticket,
}

impl Drop for DiskWait<'_> {
    fn drop(&mut self) {
        self.waits.end(self.ticket);
    }
}

impl DiskWaits {
    pub(crate) fn new(threads: Threads) -> Self {
        Self {
            threads,
            shards: Default::default(),
            ended: Mutex::default(),
        }
    }

    /// Registers an operation that writes about `bytes`, and that a commit waits for.
    pub fn direct(&self, bytes: u64) -> DiskWait<'_> {
        self.scoped(grace_for(bytes))
    }

    /// Registers that a commit waits for background work, or for a series of syncs. The first 3 s do not count.
    pub fn indirect(&self) -> DiskWait<'_> {
        self.scoped(INDIRECT_GRACE)
    }

    fn scoped(&self, grace: Duration) -> DiskWait<'_> {
        DiskWait {
            waits: self,
            ticket: self.begin(grace),
        }
    }

    /// Runs and counts one sync of about `bytes` that a commit waits for.
    pub(crate) fn sync<T>(&self, bytes: u64, sync: impl FnOnce() -> T) -> T {
        if matches!(self.threads, Threads::Simulated(_)) {
            // The call takes no time. The flusher has counted the simulated time before it.
            return sync();
        }
        let started = self.threads.now();
        let _wait = self.direct(bytes);
        let result = sync();
        self.count_sync(started, bytes);
        result
    }

    /// Registers an operation that counts after `grace`, until [`Self::end`].
    pub(crate) fn begin(&self, grace: Duration) -> Ticket {
        let shard = SHARD.with(|shard| *shard);
        let counts_from = self.threads.now() + grace;
        self.shards[shard].0.lock().push(counts_from);
        Ticket { shard, counts_from }
    }

    pub(crate) fn end(&self, ticket: Ticket) {
        let mut running = self.shards[ticket.shard].0.lock();
        if let Some(at) = running.iter().position(|from| *from == ticket.counts_from) {
            running.swap_remove(at);
        }
    }

    /// Ends an operation that had no grace, and counts it as a small sync.
    pub(crate) fn end_sync(&self, ticket: Ticket) {
        self.count_sync(ticket.counts_from, 0);
        self.end(ticket);
    }

    fn count_sync(&self, started: Duration, bytes: u64) {
        let time = counted_time(self.threads.now().saturating_sub(started), bytes);
        let mut ended = self.ended.lock();
        *ended = (ended.0 + 1, ended.1 + time);
    }

    pub(crate) fn reading(&self) -> WaitReading {
        // The clock is read first. Otherwise a pause of this thread would add to the age of an operation that has ended.
        let now = self.threads.now();
        let oldest_of = |shard: &Shard| shard.0.lock().iter().min().copied();
        let oldest = self.shards.iter().filter_map(oldest_of).min();
        let (syncs, sync_time) = *self.ended.lock();
        WaitReading {
            stalled_for: now.saturating_sub(oldest.unwrap_or(now)),
            syncs,
            sync_time,
        }
    }
}

fn whole_mib(bytes: u64) -> u32 {
    u32::try_from(bytes >> 20).unwrap_or(u32::MAX)
}

fn grace_for(bytes: u64) -> Duration {
    GRACE_PER_MIB * whole_mib(bytes)
}

/// The time of a sync without the grace for its size. The time per MiB is the minimum: with a time of zero, each other disk
/// would look slow beside this one.
fn counted_time(elapsed: Duration, bytes: u64) -> Duration {
    let per_mib = elapsed / whole_mib(bytes).max(1);
    elapsed.saturating_sub(grace_for(bytes)).max(per_mib)
}

#[cfg(test)]
mod tests;
