//! The memory of the indexes that are on the heap, in the whole process.
//!
//! Thousands of active segments can have more entries than the process has memory. An index is only a hint, so appends add fewer
//! entries when the memory runs short.

use std::sync::atomic::{AtomicU64, Ordering};

/// The interval that is doubled: the default of `index.interval.bytes`.
const BASE_INTERVAL_BYTES: u64 = 4096;

/// Limits the interval to 128 KiB. A lookup by offset reads up to one interval, and the start of a log nine.
const MAX_DOUBLINGS: u64 = 5;

static USED_BYTES: AtomicU64 = AtomicU64::new(0);
static BUDGET_BYTES: AtomicU64 = AtomicU64::new(u64::MAX);

/// Sets a budget for the entries of all active segments of this process. By default there is none.
///
/// Above half of it, the interval between new entries doubles with each further sixteenth, from 8 KiB up to 128 KiB. So the
/// entries can exceed the budget, but 32 times more slowly.
pub fn set_memory_budget(bytes: u64) {
    BUDGET_BYTES.store(bytes, Ordering::Relaxed);
}

/// The smallest interval between entries that the budget allows now.
pub(crate) fn min_interval_bytes() -> u64 {
    let [used, budget] = [&USED_BYTES, &BUDGET_BYTES].map(|it| it.load(Ordering::Relaxed));
    used.checked_sub(budget / 2).map_or(0, |excess| {
        let doublings = 1 + excess / (budget / 16).max(1);
        BASE_INTERVAL_BYTES << doublings.min(MAX_DOUBLINGS)
    })
}

/// The bytes of one index, which count until this is dropped.
#[derive(Debug, Default)]
pub(super) struct CountedBytes(u64);

impl CountedBytes {
    pub(super) fn set(&mut self, bytes: u64) {
        USED_BYTES.fetch_add(bytes.wrapping_sub(self.0), Ordering::Relaxed);
        self.0 = bytes;
    }
}

impl Drop for CountedBytes {
    fn drop(&mut self) {
        self.set(0);
    }
}
