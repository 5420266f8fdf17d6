//! The partitions of a fetch session, and which of them a fetch has to read.
//!
//! A consumer may have very many partitions, of which few are busy. A partition is *quiet* when the client has all its records and
//! knows its offsets. A fetch reads only the others, the *active* ones. A quiet partition becomes active when it wakes the
//! session, or when the client changes what it asks of it.

use std::collections::{BTreeSet, HashMap};
use std::sync::Weak;

use dlog_broker_node::settings::CurrentSettings;
use dlog_metadata::MetadataImage;

use super::read::FetchedPartition;
use super::wanted::{TopicKey, Wanted};

/// The metadata and the settings of a node, which decide what a client may read. A waiting fetch does not keep them in memory.
#[derive(Clone, Debug, Default)]
pub struct Configuration {
    pub image: Weak<MetadataImage>,
    pub settings: Weak<CurrentSettings>,
}

impl PartialEq for Configuration {
    fn eq(&self, other: &Self) -> bool {
        self.image.ptr_eq(&other.image) && self.settings.ptr_eq(&other.settings)
    }
}

/// The circumstances of a fetch.
#[derive(Clone, Copy, Debug)]
pub struct Occasion<'a> {
    pub now_ms: i64,
    pub configuration: &'a Configuration,
    /// The fetch reads all partitions if none has done so for this long.
    pub full_read_interval_ms: i64,
}

/// A partition that a client fetches, and the offsets that were sent to it last.
#[derive(Debug)]
pub struct SessionPartition {
    pub wanted: Wanted,
    pub high_watermark: i64,
    pub last_stable: i64,
    pub log_start: i64,
    /// Whether the next response must contain the partition even if nothing changed.
    must_send: bool,
}

/// The partitions of one session. Each has a slot. A slot is reused after its partition has left the session, so a late wake-up
/// may cause a needless read of another partition.
#[derive(Debug, Default)]
pub(super) struct SessionPartitions {
    partitions: Vec<Option<SessionPartition>>,
    slots: HashMap<(TopicKey, i32), usize>,
    free_slots: Vec<usize>,
    active: BTreeSet<usize>,
    /// The slot that the next fetch begins at. It changes each time, so that a busy partition cannot use up the limit every time.
    start: usize,
    /// The time and the configuration of the last fetch that read all partitions.
    read_all_ms: i64,
    read_all_in: Configuration,
}

impl SessionPartitions {
    pub(super) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// The number of partitions.
    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    /// The number of slots, including free ones.
    pub(super) fn slot_count(&self) -> usize {
        self.partitions.len()
    }

    pub(super) fn get(&self, slot: usize) -> Option<&SessionPartition> {
        self.partitions.get(slot)?.as_ref()
    }

    /// The slot of a partition. A correct `guess` saves the lookup.
    pub(super) fn slot_of(&self, wanted: &Wanted, guess: usize) -> Option<usize> {
        let is_same = |known: &SessionPartition| {
            known.wanted.index == wanted.index && known.wanted.topic == wanted.topic
        };
        if self.get(guess).is_some_and(is_same) {
            return Some(guess);
        }
        let key = (wanted.topic.clone(), wanted.index);
        self.slots.get(&key).copied()
    }

    /// Adds a partition, or changes what the client asks of it. The partition becomes active. Returns its slot.
    pub(super) fn put(&mut self, wanted: &Wanted) -> usize {
        let key = (wanted.topic.clone(), wanted.index);
        let slot = *self.slots.entry(key).or_insert_with(|| {
            self.free_slots.pop().unwrap_or_else(|| {
                self.partitions.push(None);
                self.partitions.len() - 1
            })
        });
        let known = self.partitions[slot].get_or_insert_with(|| SessionPartition {
            wanted: wanted.clone(),
            high_watermark: -1,
            last_stable: -1,
            log_start: -1,
            must_send: true,
        });
        // The name stays the allocation that the key shares.
        known.wanted = Wanted {
            topic: known.wanted.topic.clone(),
            slot: Some(slot as u64),
            ..*wanted
        };
        self.active.insert(slot);
        slot
    }

    pub(super) fn forget(&mut self, key: &(TopicKey, i32)) {
        if let Some(slot) = self.slots.remove(key) {
            self.partitions[slot] = None;
            self.free_slots.push(slot);
            self.active.remove(&slot);
        }
    }

    /// Makes the partitions active that have woken the session. Makes all active if the configuration has changed. Returns those
    /// that were quiet. The others were looked up in the old configuration, so the next fetch still reads all partitions.
    pub(super) fn activate(&mut self, woken: &[u64], configuration: &Configuration) -> Vec<Wanted> {
        if self.read_all_in != *configuration {
            return self.activate_slots(0..self.slot_count());
        }
        self.activate_slots(woken.iter().map(|slot| *slot as usize))
    }

    fn activate_slots(&mut self, slots: impl Iterator<Item = usize>) -> Vec<Wanted> {
        let activated = slots.filter_map(|slot| {
            let partition = self.partitions.get(slot)?.as_ref()?;
            self.active.insert(slot).then(|| partition.wanted.clone())
        });
        activated.collect()
    }

    /// Begins a fetch. Makes all partitions active if a full read is due, and otherwise those that have woken the session.
    pub(super) fn begin_fetch(&mut self, woken: &[u64], occasion: Occasion<'_>) {
        let is_due = occasion.now_ms - self.read_all_ms >= occasion.full_read_interval_ms;
        if is_due || self.read_all_in != *occasion.configuration {
            self.read_all_ms = occasion.now_ms;
            self.read_all_in = occasion.configuration.clone();
            let slots = 0..self.slot_count();
            self.active = slots.filter(|slot| self.get(*slot).is_some()).collect();
        } else {
            self.activate_slots(woken.iter().map(|slot| *slot as usize));
        }
    }

    /// The active partitions, by slot.
    pub(super) fn active(&self) -> Vec<Wanted> {
        self.wanted_in(self.active.iter())
    }

    /// The active partitions, beginning with another one each time.
    pub(super) fn rotated(&mut self) -> Vec<Wanted> {
        let slots = self
            .active
            .range(self.start..)
            .chain(self.active.range(..self.start));
        self.start = slots.clone().next().map_or(0, |first| first + 1);
        self.wanted_in(slots)
    }

    fn wanted_in<'a>(&self, slots: impl Iterator<Item = &'a usize>) -> Vec<Wanted> {
        let mut wanted = Vec::with_capacity(self.active.len());
        wanted.extend(slots.filter_map(|slot| Some(self.get(*slot)?.wanted.clone())));
        wanted
    }

    /// Remembers a result as sent. Returns whether it differs from what the client knows. The partition may become quiet only if it
    /// `wakes` the session with each change after this result.
    pub(super) fn remember(&mut self, looked: &FetchedPartition, wakes: bool) -> bool {
        let slot = self.slots.get(&(looked.topic.clone(), looked.index));
        let Some((slot, known)) =
            slot.and_then(|slot| Some((slot, self.partitions[*slot].as_mut()?)))
        else {
            return true;
        };
        let has_content = looked.size_bytes() > 0 || looked.is_urgent();
        let is_news = known.must_send
            || has_content
            || known.high_watermark != looked.high_watermark
            || known.log_start != looked.log_start;
        known.high_watermark = looked.high_watermark;
        known.last_stable = looked.last_stable;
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
    use std::sync::Arc;

    use kafka_protocol::ResponseError;

    use super::super::fixtures::{looked, wanted};
    use super::*;

    fn indexes(wanted: &[Wanted]) -> BTreeSet<i32> {
        wanted.iter().map(|wanted| wanted.index).collect()
    }

    #[test]
    fn only_a_partition_at_its_end_becomes_quiet_until_it_is_woken_or_named() {
        let mut partitions = SessionPartitions::default();
        for index in 0..5 {
            partitions.put(&wanted(index));
        }
        partitions.remember(&looked(0, 5, None), true);
        partitions.remember(&looked(1, 5, None), true);
        partitions.remember(&looked(2, 5, None), false);
        partitions.remember(&looked(3, 6, None), true);
        partitions.remember(
            &looked(4, 5, Some(ResponseError::NotLeaderOrFollower)),
            true,
        );
        assert_eq!(indexes(&partitions.rotated()), [2, 3, 4].into());
        let woken = partitions.activate(&[0, 0, 3, 77], &Configuration::default());
        assert_eq!(woken.iter().map(|it| it.index).collect::<Vec<_>>(), [0]);
        partitions.put(&wanted(1));
        assert_eq!(partitions.rotated().len(), 5);
    }

    #[test]
    fn all_partitions_are_read_after_the_interval_and_after_a_change_of_the_configuration() {
        let image = Arc::<MetadataImage>::default();
        let first = Configuration::default();
        let second = Configuration {
            image: Arc::downgrade(&image),
            ..Configuration::default()
        };
        let mut partitions = SessionPartitions::default();
        partitions.put(&wanted(0));
        for (now_ms, configuration, reads) in [
            (499, &first, 0),
            (500, &first, 1),
            (501, &first, 0),
            (502, &second, 1),
            (503, &second, 0),
        ] {
            partitions.remember(&looked(0, 5, None), true);
            let occasion = Occasion {
                now_ms,
                configuration,
                full_read_interval_ms: 500,
            };
            partitions.begin_fetch(&[], occasion);
            assert_eq!(partitions.active().len(), reads, "at {now_ms} ms");
        }
        assert_eq!(partitions.activate(&[], &first).len(), 1, "during a wait");
        assert_eq!(partitions.read_all_in, second, "for the next fetch");
    }
}
