//! The ledger knows what each read may return.
//!
//! It has all records that leaders have committed, in this cluster and at the source of its mirror. From them and from the settings
//! it derives the allowed log start, the outcome of each transaction, and the newest value of each key.
//!
//! The rules are:
//!
//! * A fetch returns the committed records at their offsets, and omits only those that deletion or compaction may have removed.
//! * A search for a key returns the same records of that key as a fetch, and covers all that were committed before it began.
//! * The log start offset advances only through retention, `DeleteRecords`, disabled tiering, or a mirror's source.
//! * A `read_committed` consumer receives no record of an open or aborted transaction.
//! * No value outlives its tombstone. A value that compaction has removed from all replicas reappears only from a restore or an old
//!   disk.
//! * A timestamp lookup returns the first record at or after the timestamp.
//! * Retention and lookups follow the timestamps of the records, whatever the header of their batch says.
//! * No record of a restored topic expires by age while its retention is suspended.
//! * A clock that is days off neither expires nor stamps a record.
//!
//! These modules check them:
//!
//! * `observe` reads the servers after each step, and so before compaction. `entries` reads their logs.
//! * `policy` and `partition` decide which records may be missing.
//! * `answers` checks fetches and lookups.
//!
//! A server may commit and remove records within one step, or before it has finished starting. The ledger cannot read those
//! records, and then checks only later offsets. The retention rules are lenient: they use the fastest clock of the run that is
//! not days off, and overestimate sizes.

mod answers;
mod entries;
mod observe;
mod partition;
mod policy;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, ensure};
use dlog_remote::PartitionId;
use dlog_storage::record::Record;
use uuid::Uuid;

pub use self::answers::{Answer, Lookup, Read};
pub use self::entries::{Entries, Entry, Kind, entries_of, read};
pub use self::observe::Observer;
pub use self::partition::{Committed, Fate};
use self::policy::Policy;
use crate::{Feature, Features};

/// The most records that a partition appends in the step in which its topic is deleted. The ledger cannot read those.
const MAX_LAST_RECORDS: i64 = 20;

/// One life of a topic.
#[derive(Debug, Default)]
pub struct Topic {
    /// Its name.
    pub name: String,
    /// Whether it belongs to the source of the mirror.
    pub is_at_source: bool,
    /// Whether it was deleted.
    pub is_deleted: bool,
    /// Whether a restore or a recovery has created it.
    is_restored: bool,
    /// The time until which the store was last seen to be complete while this topic existed, in Unix ms.
    pub copied_until_ms: i64,
    /// Its partitions, by index.
    pub partitions: BTreeMap<i32, Committed>,
    /// The features that had an effect on it, or on the topic that it is a copy of.
    pub met: Features,
    /// The policies that a server may still apply, each with the last time at which a server had it, in Unix ms.
    policies: Vec<(Policy, i64)>,
}

impl Topic {
    /// The topic that a restore makes of this one. `ends` has the end of each partition.
    pub fn restored(&self, ends: impl Iterator<Item = (i32, i64)>, by: Feature) -> Self {
        let restore = |(index, end)| {
            let mut restored = self.partitions.get(&index)?.restored(end);
            if self.checked_end(index, end) < end {
                (restored.unseen_before, restored.allowed_start) = (end, end);
            }
            Some((index, restored))
        };
        Self {
            name: self.name.clone(),
            is_restored: true,
            partitions: ends.filter_map(restore).collect(),
            met: self.met.iter().chain([by]).collect(),
            ..Self::default()
        }
    }

    /// The offset up to which the ledger checks a copy that ends at `end`. The last leader of a deleted topic uploads its whole
    /// log, including the records that were not committed yet.
    pub(crate) fn checked_end(&self, index: i32, end: i64) -> i64 {
        let partition = self.partitions.get(&index);
        let (committed, appended) = partition.map_or((0, 0), |it| (it.end, it.appended_end));
        if self.is_deleted && end <= committed.max(appended) + MAX_LAST_RECORDS {
            end.min(committed)
        } else {
            end
        }
    }
}

/// A record that a server has acknowledged. Producers know only the name of their topic.
#[derive(Debug)]
pub struct Write {
    /// The name of the topic.
    pub topic: &'static str,
    /// The partition.
    pub partition: i32,
    /// The record, with its offset.
    pub record: Record,
    /// The acknowledged end of its transaction; `Open` if the producer does not know it.
    pub fate: Fate,
}

impl Write {
    /// Whether a life of the topic has the record, or may have had it.
    fn is_in(&self, topic: &Topic) -> bool {
        let Some(known) = topic.partitions.get(&self.partition) else {
            return false;
        };
        let (wanted, offset) = (&self.record, self.record.offset);
        let Some(Entry { record, .. }) = known.entries.get(&offset) else {
            let is_last = (known.end..known.end + MAX_LAST_RECORDS).contains(&offset);
            return offset < known.unseen_before || (topic.is_deleted && is_last);
        };
        let fates = [self.fate, known.fate(offset)];
        (&record.key, &record.value) == (&wanted.key, &wanted.value)
            && (fates[0] == fates[1] || fates.contains(&Fate::Open) || offset < known.unseen_before)
    }
}

/// See the module's documentation.
#[derive(Debug, Default)]
pub struct Ledger {
    /// The id of the cluster.
    pub cluster: String,
    /// Whether the cluster was recovered from a lost one, perhaps without any topic.
    pub is_recovered: bool,
    /// Whether retention by age may apply to restored topics, because its pause is disabled or a disk has been nearly full.
    may_expire_restored: bool,
    /// The correct time of day, in Unix ms.
    pub now_ms: i64,
    /// The most by which a clock has been behind, as a negative number, and the most by which one has been ahead, in ms. Clocks that
    /// are days off do not count, because servers must ignore them.
    pub clock_errors_ms: (i64, i64),
    /// All topics that a recovery would restore, also deleted ones, and those of the source.
    pub topics: BTreeMap<Uuid, Topic>,
    /// The log starts that administrators have asked for, with the name of the topic and the partition.
    pub deletions: BTreeSet<(String, i32, i64)>,
    /// The answers that are not checked yet.
    pub answers: Vec<(PartitionId, Answer)>,
    /// The acknowledged records that are not checked yet.
    pub writes: Vec<Write>,
}

impl Ledger {
    /// The committed records of a partition.
    pub fn partition(&self, id: PartitionId) -> Option<&Committed> {
        self.topics.get(&id.topic)?.partitions.get(&id.partition)
    }

    /// All partitions of this cluster.
    pub fn partitions(&self) -> impl Iterator<Item = (PartitionId, &Topic, &Committed)> {
        let topics = self.topics.iter().filter(|(_, it)| !it.is_at_source);
        topics.flat_map(|(id, topic)| {
            let partitions = topic.partitions.iter();
            partitions.map(move |(index, it)| ((*id, *index).into(), topic, it))
        })
    }

    /// The offsets of the records and markers in all partitions of a topic of this cluster.
    pub fn offsets_of(&self, name: &str) -> Vec<i64> {
        self.records_of(name).map(|it| it.offset).collect()
    }

    /// The records and markers in all partitions of a topic of this cluster.
    pub fn records_of(&self, name: &str) -> impl DoubleEndedIterator<Item = &Record> {
        let topics = self.topics.values();
        let topics = topics.filter(move |it| !it.is_at_source && it.name == name);
        let partitions = topics.flat_map(|it| it.partitions.values());
        partitions.flat_map(|it| it.entries.values().map(|entry| &entry.record))
    }

    /// Notes that a feature had an effect on the topics that have this name now.
    pub fn meet(&mut self, name: &str, feature: Feature) {
        let topics = self.topics.values_mut();
        for topic in topics.filter(|it| it.name == name && !it.is_deleted) {
            topic.met.extend([feature]);
        }
    }

    /// Notes that an operator has replaced a disk. An old one may have erased records.
    pub fn note_other_disk(&mut self, is_old: bool) {
        let topics = self.topics.values_mut();
        for topic in topics.filter(|it| !it.is_at_source && !it.is_deleted) {
            topic.met.extend([Feature::Operations]);
            if is_old {
                topic
                    .partitions
                    .values_mut()
                    .for_each(|it| it.erased.clear());
            }
        }
    }

    /// Checks the answers whose records the ledger has. Others wait: they may come from a server that is still starting.
    fn check_answers(&mut self) -> Result<()> {
        for (id, answer) in std::mem::take(&mut self.answers) {
            if let Some(topic) = self.topics.get_mut(&id.topic)
                && let Some(known) = topic.partitions.get_mut(&id.partition)
                && answer.end() <= known.end
            {
                let checked = known.check(&answer, self.now_ms);
                checked.with_context(|| format!("{}-{}", topic.name, id.partition))?;
            } else {
                self.answers.push((id, answer));
            }
        }
        Ok(())
    }

    /// Checks that all records which clients have read or written are committed. The cluster must be healthy.
    ///
    /// # Errors
    /// The first record that is not.
    pub fn check_clients(&mut self) -> Result<()> {
        for (id, answer) in self.answers.drain(..) {
            let topic = self.topics.get(&id.topic);
            ensure!(
                topic.is_none_or(|it| it.is_deleted || it.is_at_source),
                "a reader of {id:?} has reached offset {}, which is not committed",
                answer.end()
            );
        }
        for write in self.writes.drain(..) {
            let mut lives = self.topics.values().filter(|it| it.name == write.topic);
            ensure!(
                lives.any(|topic| write.is_in(topic)),
                "an acknowledged record is lost, or its transaction has another outcome: {write:?}"
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_records_of_a_deleted_topic_are_unchecked() {
        let mut topic = Topic::default();
        topic.partitions.entry(0).or_default().end = 10;
        let checked = |topic: &Topic| [5, 13, 31].map(|end| topic.checked_end(0, end));
        assert_eq!(checked(&topic), [5, 13, 31]);
        topic.is_deleted = true;
        assert_eq!(checked(&topic), [5, 10, 31]);
        topic.partitions.entry(0).or_default().appended_end = 11;
        assert_eq!(checked(&topic), [5, 10, 10]);
    }
}
