//! The partitions of a fetch session, and which of them a fetch has to read.
//!
//! A consumer may have very many partitions, of which few are busy. A partition is *quiet* when the client has all its records and
//! knows its offsets. A fetch reads only the others, the *active* ones. A quiet partition becomes active when it wakes the
//! session, or when the client names it.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::read::FetchedPartition;
use super::wanted::{TopicKey, Wanted};

/// A partition that a client fetches, and the offsets that were sent to it last.
#[derive(Debug)]
struct SessionPartition {
    wanted: Wanted,
    high_watermark: i64,
    log_start: i64,
    /// Whether the next response must contain the partition even if nothing changed.
    must_send: bool,
}

/// The partitions of one session. Each has a slot: a number that is not used again.
#[derive(Debug, Default)]
pub(super) struct SessionPartitions {
    partitions: BTreeMap<u64, SessionPartition>,
    slots: HashMap<(TopicKey, i32), u64>,
    next_slot: u64,
    active: BTreeSet<u64>,
    /// The slot that the next fetch begins at. It changes each time, so that a busy partition cannot use up the limit every time.
    start: u64,
}

impl SessionPartitions {
    pub(super) fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    /// Adds a partition, or changes what the client asks of it.
    pub(super) fn put(&mut self, mut wanted: Wanted) {
        let slot = *self
            .slots
            .entry((wanted.topic.clone(), wanted.index))
            .or_insert(self.next_slot);
        wanted.slot = Some(slot);
        self.active.insert(slot);
        if let Some(known) = self.partitions.get_mut(&slot) {
            known.wanted = wanted;
            return;
        }
        self.next_slot += 1;
        let partition = SessionPartition {
            wanted,
            high_watermark: -1,
            log_start: -1,
            must_send: true,
        };
        self.partitions.insert(slot, partition);
    }

    pub(super) fn forget(&mut self, key: &(TopicKey, i32)) {
        if let Some(slot) = self.slots.remove(key) {
            self.partitions.remove(&slot);
            self.active.remove(&slot);
        }
    }

    /// Makes partitions active. Returns those that were quiet.
    pub(super) fn activate(&mut self, slots: Vec<u64>) -> Vec<Wanted> {
        let woken = slots.into_iter().filter_map(|slot| {
            let partition = self.partitions.get(&slot)?;
            self.active.insert(slot).then(|| partition.wanted.clone())
        });
        woken.collect()
    }

    pub(super) fn activate_all(&mut self) {
        self.active.clear();
        self.active.extend(self.partitions.keys().copied());
    }

    /// The active partitions, beginning with another one each time.
    pub(super) fn rotated(&mut self) -> Vec<Wanted> {
        let slots = self
            .active
            .range(self.start..)
            .chain(self.active.range(..self.start));
        self.start = slots.clone().next().map_or(0, |first| first + 1);
        let partitions = slots.filter_map(|slot| self.partitions.get(slot));
        partitions
            .map(|partition| partition.wanted.clone())
            .collect()
    }

    /// Remembers a result as sent. Returns whether the response must contain it. The partition may become quiet only if it
    /// `wakes` the session with each change after this result.
    pub(super) fn remember(&mut self, looked: &FetchedPartition, wakes: bool) -> bool {
        let slot = self.slots.get(&(looked.topic.clone(), looked.index));
        let Some((slot, known)) =
            slot.and_then(|slot| Some((slot, self.partitions.get_mut(slot)?)))
        else {
            return true;
        };
        let has_content = looked.size_bytes() > 0 || looked.is_urgent();
        let is_news = known.must_send
            || has_content
            || known.high_watermark != looked.high_watermark
            || known.log_start != looked.log_start;
        known.high_watermark = looked.high_watermark;
        known.log_start = looked.log_start;
        // After an error, send the next state even if it is the same as before the error.
        known.must_send = looked.error.is_some();
        if wakes && !has_content && known.wanted.offset >= looked.high_watermark {
            self.active.remove(slot);
        }
        is_news
    }
}

#[cfg(test)]
mod tests {
    use dlog_storage::ReadLimit;
    use kafka_protocol::ResponseError;

    use super::super::read::Target;
    use super::*;

    fn wanted(index: i32) -> Wanted {
        Wanted {
            topic: TopicKey::Id(uuid::Uuid::from_u128(1)),
            index,
            current_leader_epoch: -1,
            last_fetched_epoch: -1,
            offset: 5,
            max_bytes: 100,
            slot: None,
        }
    }

    fn looked(index: i32, high_watermark: i64, error: Option<ResponseError>) -> FetchedPartition {
        let target = Target::refused(&wanted(index), ResponseError::UnknownTopicId);
        let mut looked = target.look(None, 0, false, ReadLimit::Acknowledged);
        (looked.high_watermark, looked.error) = (high_watermark, error);
        looked
    }

    fn active(partitions: &mut SessionPartitions) -> BTreeSet<i32> {
        partitions
            .rotated()
            .iter()
            .map(|wanted| wanted.index)
            .collect()
    }

    #[test]
    fn only_a_partition_at_its_end_becomes_quiet_until_it_is_woken_or_named() {
        let mut partitions = SessionPartitions::default();
        (0..5).for_each(|index| partitions.put(wanted(index)));
        partitions.remember(&looked(0, 5, None), true);
        partitions.remember(&looked(1, 5, None), true);
        partitions.remember(&looked(2, 5, None), false);
        partitions.remember(&looked(3, 6, None), true);
        partitions.remember(
            &looked(4, 5, Some(ResponseError::NotLeaderOrFollower)),
            true,
        );
        assert_eq!(active(&mut partitions), [2, 3, 4].into());
        let woken = partitions.activate(vec![0, 0, 3, 77]);
        assert_eq!(woken.iter().map(|it| it.index).collect::<Vec<_>>(), [0]);
        partitions.put(wanted(1));
        assert_eq!(active(&mut partitions).len(), 5);
    }
}
