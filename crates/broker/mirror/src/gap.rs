//! Selects the open transactions to abort in a *gap*: offsets that the source has deleted before they were copied. Pure.
//!
//! The gap may have had the marker of any open transaction, so the copy fills it with abort markers. If it has fewer offsets than
//! there are open transactions, the surplus must end after it. The lane then reads ahead at the source until it has found them.

use std::collections::BTreeSet;

use super::batches::{Answered, producer_id_here};

/// The search for transactions that need no abort marker.
#[derive(Debug)]
pub(super) struct Gap {
    /// The producers with an open transaction, less those that get a marker from the source.
    to_abort: BTreeSet<i64>,
    /// The number of offsets in the gap.
    room: usize,
    /// The next offset to read at the source.
    position: i64,
}

impl Gap {
    /// Describes the gap `start..end`, with the producers whose transactions are open at `start`.
    pub(super) fn new(start: i64, end: i64, open: BTreeSet<i64>) -> Self {
        Self {
            to_abort: open,
            room: usize::try_from(end - start).unwrap_or(0),
            position: end,
        }
    }

    /// Returns the offset to fetch, or `None` if the abort markers fit.
    pub(super) fn search_offset(&self) -> Option<i64> {
        (self.to_abort.len() > self.room).then_some(self.position)
    }

    /// Reads batches after the gap. Each transactional batch is a marker, or is followed by one.
    pub(super) fn search(&mut self, answered: &Answered) {
        self.position = self.position.max(answered.empty_until.unwrap_or(0));
        for header in answered.new.iter().map(|batch| batch.header()) {
            if self.search_offset().is_none() {
                return;
            }
            if header.is_transactional()
                && let Some(producer) = producer_id_here(header.producer_id)
            {
                self.to_abort.remove(&producer);
            }
            self.position = self.position.max(header.next_offset());
        }
    }

    pub(super) fn aborts(&self, producer_id: i64) -> bool {
        self.to_abort.contains(&producer_id)
    }
}
