//! The write buffers of all logs: their budget, and the *sweeps* that drain them in the background.
//!
//! A sweep runs whenever the buffers have grown by a part of the budget, and once a second while any buffer has bytes. No commit
//! waits for a sweep: without room in the budget, an append writes to its segment.
//!
//! Background drains do not count as disk waits. The journal's own writes and syncs reveal a slow disk.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;

use super::{JournalCore, Mode};
use crate::budget::{Budget, Share};
use crate::error::IoContext;
use crate::segment::{BufferPool, Drain, FileSlot, PAGE_BYTES};

/// A sweep drains each buffer of this size.
const LARGE_BYTES: usize = 128 << 10;

/// A sweep begins when the buffers have taken one part in this many of the budget.
const SWEEP_PART: usize = 16;

/// A sweep leaves one part in this many of the budget free, for appends and for the copies of fetches.
const FREE_PART: usize = 4;

/// A buffer is drained when it has had no append for this long.
const IDLE_TIME: Duration = Duration::from_secs(1);

/// The write buffers of a journal's logs.
pub(super) struct Buffers {
    budget: Arc<Budget>,
    /// Memory that appends have taken since the last sweep began.
    grown_by: AtomicUsize,
    /// Files that have got a buffer since the last sweep began.
    added: Mutex<Vec<Weak<FileSlot>>>,
    /// The other files with a buffer. The lock is held during a sweep.
    listed: Mutex<Vec<Weak<FileSlot>>>,
    is_timer_running: AtomicBool,
}

impl Buffers {
    pub(super) fn new(max_bytes: usize) -> Self {
        Self {
            budget: Budget::new(max_bytes),
            grown_by: AtomicUsize::new(0),
            added: Mutex::default(),
            listed: Mutex::default(),
            is_timer_running: AtomicBool::new(false),
        }
    }

    pub(super) fn used_bytes(&self) -> usize {
        self.budget.used()
    }

    #[cfg(test)]
    pub(super) fn files(&self) -> Vec<Arc<FileSlot>> {
        let (listed, added) = (self.listed.lock(), self.added.lock());
        listed
            .iter()
            .chain(&*added)
            .filter_map(Weak::upgrade)
            .collect()
    }
}

impl JournalCore {
    /// Whether an append of this size should go to a write buffer.
    pub(crate) fn buffers_append(&self, len: u64) -> bool {
        // Half of the part that sweeps free stays for the copies of fetches.
        let most = self.sizes.buffer_bytes - self.sizes.buffer_bytes / FREE_PART / 2;
        len <= self.sizes.max_entry_bytes as u64 / 2
            && self.buffers.used_bytes() < most
            && self.is_buffering()
    }

    fn is_buffering(&self) -> bool {
        self.reserve.is_held()
            && self.mode() != Mode::Off
            && !self.env.shared.saves_space.load(Ordering::Relaxed)
    }

    fn start_idle_timer(&self) {
        if !self.buffers.is_timer_running.swap(true, Ordering::AcqRel) {
            self.jobs.sweep_idle.request_after(IDLE_TIME);
        }
    }

    /// Drains the large buffers, and then the next smaller ones until a part of the budget is free.
    pub(super) fn sweep(&self) {
        let mut listed = self.buffers.listed.lock();
        self.buffers.grown_by.store(0, Ordering::Relaxed);
        listed.append(&mut self.buffers.added.lock());
        let most = self.sizes.buffer_bytes - self.sizes.buffer_bytes / FREE_PART;
        let mut excess = self.buffers.used_bytes().saturating_sub(most);
        for (bytes, indexes) in retain_by_size(&mut listed).into_iter().rev() {
            for index in indexes {
                if bytes < LARGE_BYTES && excess == 0 {
                    return;
                }
                let part = if bytes > PAGE_BYTES {
                    Drain::FullPages
                } else {
                    Drain::All
                };
                self.drain(&listed[index], part);
                excess = excess.saturating_sub((bytes - PAGE_BYTES).max(PAGE_BYTES));
            }
        }
    }

    /// Drains the buffers that have had no append since its last run.
    pub(super) fn sweep_idle(&self) {
        let mut listed = self.buffers.listed.lock();
        self.buffers.is_timer_running.swap(false, Ordering::AcqRel);
        listed.append(&mut self.buffers.added.lock());
        for slot in listed.iter() {
            let file = slot.upgrade().and_then(|slot| slot.kept());
            if file.is_some_and(|file| file.take_is_idle()) {
                self.drain(slot, Drain::All);
            }
        }
        if retain_by_size(&mut listed).is_empty() {
            listed.shrink_to_fit();
            if !self.is_buffering() {
                // It frees the rest of the reserve.
                self.jobs.prepare.request();
            }
        } else {
            self.start_idle_timer();
        }
    }

    /// A failed drain is repeated by the next sweep. The next sync of the log reports an error that stays.
    fn drain(&self, slot: &Weak<FileSlot>, part: Drain) {
        let Some(file) = slot.upgrade().and_then(|slot| slot.kept()) else {
            return;
        };
        let drain = || {
            file.drain(part)
                .context("append to a segment in", &self.data_dir)
        };
        if let Err(error) = self.drain_with_reserve(drain) {
            tracing::debug!(%error, "writing a buffer to its segment is postponed");
        }
    }
}

impl BufferPool for JournalCore {
    fn buffer_share(&self) -> Share {
        self.buffers.budget.share()
    }

    fn list_buffer(&self, file: Weak<FileSlot>) {
        self.buffers.added.lock().push(file);
        self.start_idle_timer();
    }

    fn note_buffered(&self, bytes: usize) {
        if bytes == 0 {
            return;
        }
        let before = self.buffers.grown_by.fetch_add(bytes, Ordering::Relaxed);
        if (before..before + bytes).contains(&(self.sizes.buffer_bytes / SWEEP_PART)) {
            self.jobs.sweep.request();
        }
    }
}

/// Removes the files without buffered bytes. Returns the indexes of the others, by the memory of their buffers.
fn retain_by_size(listed: &mut Vec<Weak<FileSlot>>) -> BTreeMap<usize, Vec<usize>> {
    let (mut by_size, mut kept) = (BTreeMap::<_, Vec<_>>::new(), 0..);
    listed.retain(|slot| {
        let bytes = slot.upgrade().and_then(|slot| slot.kept()?.retain_buffer());
        bytes
            .inspect(|bytes| by_size.entry(*bytes).or_default().extend(kept.next()))
            .is_some()
    });
    by_size
}
