//! Stored delivery states, and how an update is merged into them.
//!
//! If two batches contain the same offset, the one with the higher delivery count wins, and with equal
//! counts the later state in the order available, archiving, acknowledged, archived. So it does
//! no harm if an update is applied twice, or after a later one.

use std::collections::BTreeMap;

use super::{Delivered, DeliveryState};

/// Consecutive offsets with the same delivery state and count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StateBatch {
    /// First offset.
    pub first: i64,
    /// Last offset, inclusive.
    pub last: i64,
    /// Their delivery state and count.
    pub delivered: Delivered,
}

/// Batches that do not overlap, by first offset.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Batches {
    map: BTreeMap<i64, (i64, Delivered)>,
}

impl Batches {
    pub(crate) fn to_vec(&self) -> Vec<StateBatch> {
        let batch = |(&first, &(last, delivered))| StateBatch {
            first,
            last,
            delivered,
        };
        self.map.iter().map(batch).collect()
    }

    pub(crate) fn len(&self) -> usize {
        self.map.len()
    }

    /// Whether a record waits for its dead letter.
    pub(crate) fn has_letters(&self) -> bool {
        let mut states = self.map.values().map(|(_, delivered)| delivered.state);
        states.any(|state| matches!(state, DeliveryState::Archiving(_)))
    }

    /// Removes all ends of backoffs, for a planted fault.
    pub(crate) fn drop_retry_times(&mut self) {
        for (_, delivered) in self.map.values_mut() {
            delivered.retry_at_ms = None;
        }
    }

    /// Removes all offsets below `start`.
    pub(crate) fn prune(&mut self, start: i64) {
        self.split(start);
        if self
            .map
            .first_key_value()
            .is_some_and(|(&first, _)| first < start)
        {
            self.map = self.map.split_off(&start);
        }
    }

    /// Merges a batch into the others. One without offsets is ignored.
    pub(crate) fn apply(&mut self, batch: StateBatch) {
        let StateBatch {
            first,
            last,
            delivered,
        } = batch;
        if last < first || first < 0 || last == i64::MAX {
            return;
        }
        self.split(first);
        self.split(last + 1);
        let stronger: Vec<(i64, i64)> = self
            .map
            .range(first..=last)
            .filter(|(_, (_, known))| delivered <= *known)
            .map(|(&at, &(end, _))| (at, end))
            .collect();
        let weaker: Vec<i64> = self
            .map
            .range(first..=last)
            .filter(|(_, (_, known))| delivered > *known)
            .map(|(&at, _)| at)
            .collect();
        for at in weaker {
            self.map.remove(&at);
        }
        let mut from = first;
        for (at, end) in stronger {
            if from < at {
                self.map.insert(from, (at - 1, delivered));
            }
            from = end + 1;
        }
        if from <= last {
            self.map.insert(from, (last, delivered));
        }
        self.join(first, last);
    }

    fn split(&mut self, offset: i64) {
        let Some((_, entry)) = self.map.range_mut(..offset).next_back() else {
            return;
        };
        if entry.0 >= offset {
            let behind = *entry;
            entry.0 = offset - 1;
            self.map.insert(offset, behind);
        }
    }

    fn join(&mut self, first: i64, last: i64) {
        let before = self.map.range(..first).next_back().map(|(&at, _)| at);
        let mut at = before.unwrap_or(first);
        while at <= last {
            let Some((&next, &behind)) = self.map.range(at + 1..).next() else {
                return;
            };
            match self.map.get_mut(&at) {
                Some(entry) if entry.0 + 1 == next && entry.1 == behind.1 => {
                    entry.0 = behind.0;
                    self.map.remove(&next);
                }
                _ => at = next,
            }
        }
    }
}

/// Merges `new` into `old`, both in any order, and removes offsets below `start`.
pub fn combine(old: &[StateBatch], new: &[StateBatch], start: i64) -> Vec<StateBatch> {
    let mut batches = Batches::default();
    for batch in old.iter().chain(new) {
        batches.apply(*batch);
    }
    batches.prune(start);
    batches.to_vec()
}
