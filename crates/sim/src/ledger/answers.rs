//! Checks the answers that clients got against the committed records. Does no I/O.

use std::collections::BTreeMap;
use std::ops::Range;

use anyhow::{Result, bail, ensure};
use dlog_protocol::key_search::KeyFilter;
use dlog_storage::record::Record;

use super::partition::{Committed, Fate};

/// The answer to a fetch, or to a search for a key.
#[derive(Debug, Default)]
pub struct Read {
    /// The reader's positions before and after it.
    pub offsets: Range<i64>,
    /// The records for the application, by offset.
    pub records: BTreeMap<i64, Record>,
    /// Whether the reader has asked for committed records only.
    pub is_committed: bool,
    /// The leader epoch of the answer.
    pub leader_epoch: i32,
    /// The request was sent at this time or later, in Unix ms.
    pub sent_ms: i64,
    /// The filter of a search.
    pub filter: Option<KeyFilter>,
}

impl Read {
    fn wants(&self, record: &Record) -> bool {
        self.filter.as_ref().is_none_or(|it| {
            record.key.as_ref() == Some(&it.key) && record.timestamp_ms <= it.max_timestamp_ms
        })
    }
}

/// The answer to the lookup of a time.
#[derive(Debug)]
pub struct Lookup {
    /// The log start and the high watermark just before the request.
    pub offsets: Range<i64>,
    /// The time in the request, in Unix ms.
    pub time_ms: i64,
    /// The offset and the timestamp in the answer.
    pub found: Option<(i64, i64)>,
}

/// An answer that a reader got.
#[derive(Debug)]
pub enum Answer {
    /// To a fetch.
    Read(Read),
    /// To the lookup of a time.
    Lookup(Lookup),
    /// To a key search that does not specify an end offset.
    SearchedEnd {
        /// The offset at which the search has ended.
        high_watermark: i64,
        /// The request was sent at this time or later, in Unix ms.
        sent_ms: i64,
    },
}

impl Answer {
    /// The check needs the records before this offset.
    pub(super) fn end(&self) -> i64 {
        match self {
            Self::Read(read) => read.offsets.end,
            Self::Lookup(lookup) => lookup.found.map_or(lookup.offsets.end, |(at, _)| at + 1),
            Self::SearchedEnd { high_watermark, .. } => *high_watermark,
        }
    }
}

impl Committed {
    /// Checks an answer that has arrived by `now_ms`.
    pub(super) fn check(&mut self, answer: &Answer, now_ms: i64) -> Result<()> {
        match answer {
            Answer::Lookup(lookup) => self.check_lookup(lookup),
            Answer::SearchedEnd {
                high_watermark,
                sent_ms,
            } => {
                let committed = self.end_before(*sent_ms);
                ensure!(
                    *high_watermark >= committed,
                    "a key search misses committed records: it ends at offset {high_watermark}, but {committed} was committed before {sent_ms}"
                );
                Ok(())
            }
            Answer::Read(read) => {
                for (_, record) in read.records.range(self.unseen_before..) {
                    self.check_returned(read, record)?;
                }
                self.check_skipped(read)?;
                self.note_removed_tombstones(read, now_ms);
                Ok(())
            }
        }
    }

    fn check_returned(&self, read: &Read, record: &Record) -> Result<()> {
        let (offset, fate) = (record.offset, self.fate(record.offset));
        let original = self.entries.get(&offset).map(|entry| &entry.record);
        ensure!(
            original == Some(record),
            "a reader gets {record:?} instead of {original:?}"
        );
        // The first batch that a mirror has copied may begin before its log start.
        ensure!(
            read.filter.is_none() || (read.wants(record) && read.offsets.contains(&offset)),
            "a reader of {:?} with the filter {:?} gets {record:?}",
            read.offsets,
            read.filter
        );
        ensure!(
            !read.is_committed || fate == Fate::Committed,
            "a reader of committed records gets offset {offset}, whose transaction is {fate:?}"
        );
        let erased_ms = self.erased.get(&offset);
        ensure!(
            erased_ms.is_none_or(|erased_ms| *erased_ms >= read.sent_ms),
            "an erased value is back: compaction had removed offset {offset} from all replicas"
        );
        let key = (read.leader_epoch, record.key.clone().unwrap_or_default());
        if let Some((tombstone, removed_ms)) = self.removed_tombstones.get(&key) {
            let is_deleted = offset < *tombstone && *removed_ms < read.sent_ms;
            ensure!(
                !is_deleted || fate != Fate::Committed || record.value.is_none(),
                "a deleted key is back: a reader gets offset {offset} without its tombstone at {tombstone}"
            );
        }
        Ok(())
    }

    fn check_skipped(&self, read: &Read) -> Result<()> {
        let required = self.required(read.offsets.start).map(|it| &it.record);
        let required = required.take_while(|it| it.offset < read.offsets.end);
        for offset in required.filter(|it| read.wants(it)).map(|it| it.offset) {
            let fate = self.fate(offset);
            ensure!(
                read.records.contains_key(&offset) || (read.is_committed && fate == Fate::Aborted),
                "a record is lost: a reader of {:?} with the filter {:?} does not get offset {offset}, which is {fate:?}",
                read.offsets,
                read.filter
            );
        }
        Ok(())
    }

    /// Notes the tombstones that a reader has passed without getting them. Each replica compacts on its own, so that says nothing
    /// about other leader epochs.
    fn note_removed_tombstones(&mut self, read: &Read, now_ms: i64) {
        for (offset, entry) in self.entries.range(read.offsets.clone()) {
            if let (Some(key), None) = (&entry.record.key, &entry.record.value)
                && self.fate(*offset) == Fate::Committed
                && read.wants(&entry.record)
                && !read.records.contains_key(offset)
                && self.is_newest(key, *offset)
            {
                let key = (read.leader_epoch, key.clone());
                let known = self.removed_tombstones.entry(key).or_insert((-1, 0));
                if known.0 < *offset {
                    *known = (*offset, now_ms);
                }
            }
        }
    }

    fn check_lookup(&self, lookup: &Lookup) -> Result<()> {
        let end = lookup.found.map_or(lookup.offsets.end, |(at, _)| at);
        let first = self.start_by_age(lookup.time_ms);
        if first < end {
            bail!("a timestamp lookup skips offset {first}: {lookup:?}");
        }
        let Some((offset, found_ms)) = lookup.found.filter(|it| it.0 >= self.unseen_before) else {
            return Ok(());
        };
        let real_ms = self.entries.get(&offset).map(|it| it.record.timestamp_ms);
        ensure!(
            offset >= lookup.offsets.start
                && found_ms >= lookup.time_ms
                && real_ms == Some(found_ms),
            "a timestamp lookup returns the wrong record, with the timestamp {real_ms:?}: {lookup:?}"
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::entries::{Entry, Kind};
    use super::*;

    /// Two transactions overlap, and the key `b` is deleted. The timestamp of a record is ten times its offset.
    fn partition(compactable_end: i64) -> Committed {
        let rows = [
            (Kind::Plain, "a", true),
            (Kind::Plain, "b", true),
            (Kind::Transactional(1), "a", true),
            (Kind::Transactional(2), "b", false),
            (Kind::Abort(1), "", true),
            (Kind::Commit(2), "", true),
        ];
        let entries = (0..).zip(rows).map(|(offset, (kind, key, has_value))| {
            let record = Record {
                offset,
                timestamp_ms: 10 * offset,
                key: Some(key.into()),
                value: has_value.then(|| "value".into()),
                headers: Vec::new(),
            };
            (offset, Entry { kind, record })
        });
        let mut partition = Committed::default();
        partition.append(entries.collect(), 6, 0);
        partition.compactable_end = compactable_end;
        partition
    }

    fn accepts(partition: &mut Committed, offsets: &[i64], sent_ms: i64) -> bool {
        let record = |at: &i64| (*at, partition.entries[at].record.clone());
        let read = Read {
            offsets: 0..6,
            records: offsets.iter().map(record).collect(),
            is_committed: true,
            leader_epoch: 0,
            sent_ms,
            filter: None,
        };
        partition.check(&Answer::Read(read), sent_ms).is_ok()
    }

    #[test]
    fn a_reader_gets_the_committed_records_that_compaction_must_keep() {
        let rows: [(_, &[i64], _); 6] = [
            (0, &[0, 1, 3], true),
            (0, &[0, 1, 2, 3], false),
            (0, &[0, 3], false),
            (3, &[0, 3], false),
            (6, &[0], true),
            (6, &[3], false),
        ];
        for (end, offsets, is_right) in rows {
            assert_eq!(
                accepts(&mut partition(end), offsets, 1),
                is_right,
                "{end}: {offsets:?}"
            );
        }
    }

    #[test]
    fn a_search_gets_the_committed_records_of_its_key() {
        let rows: [(_, &[i64], _); 5] = [
            (30, &[1, 3], true),
            (30, &[1], false),
            (29, &[1], true),
            (29, &[1, 3], false),
            (30, &[0, 1, 3], false),
        ];
        for (max_timestamp_ms, offsets, is_right) in rows {
            let mut partition = partition(0);
            let record = |at: &i64| (*at, partition.entries[at].record.clone());
            let search = Answer::Read(Read {
                offsets: 0..6,
                records: offsets.iter().map(record).collect(),
                is_committed: true,
                filter: Some(KeyFilter {
                    key: "b".into(),
                    is_newest_first: false,
                    max_timestamp_ms,
                    max_records: 9,
                }),
                ..Read::default()
            });
            assert_eq!(partition.check(&search, 0).is_ok(), is_right, "{offsets:?}");
        }
    }

    #[test]
    fn a_search_covers_the_records_that_were_committed_before_it() {
        for (high_watermark, sent_ms, is_right) in [(6, 1, true), (5, 1, false), (5, 0, true)] {
            let search = Answer::SearchedEnd {
                high_watermark,
                sent_ms,
            };
            assert_eq!(
                partition(0).check(&search, 1).is_ok(),
                is_right,
                "{search:?}"
            );
        }
    }

    #[test]
    fn a_value_does_not_outlive_its_tombstone() {
        let mut partition = partition(6);
        // Compaction may have run between the two records.
        assert!(accepts(&mut partition, &[0, 1], 1));
        assert!(!accepts(&mut partition, &[0, 1], 2));
    }

    #[test]
    fn an_erased_value_stays_away_and_has_no_size() {
        let mut partition = partition(6);
        assert_eq!(partition.start_by_size(500), 1);
        partition.erased.insert(1, 5);
        assert_eq!(partition.start_by_size(500), 0);
        assert!(accepts(&mut partition, &[0, 1, 3], 5));
        assert!(!accepts(&mut partition, &[0, 1, 3], 6));
    }

    #[test]
    fn a_lookup_names_the_first_record_that_is_young_enough() {
        for (found, is_right) in [
            (Some((1, 10)), true),
            (Some((0, 0)), false),
            (Some((2, 20)), false),
            (None, false),
        ] {
            let (offsets, time_ms) = (0..6, 5);
            let lookup = Lookup {
                offsets,
                time_ms,
                found,
            };
            assert_eq!(
                partition(0).check_lookup(&lookup).is_ok(),
                is_right,
                "{found:?}"
            );
        }
    }

    #[test]
    fn a_restore_opens_the_transactions_whose_markers_it_lacks() {
        let restored = partition(0).restored(5);
        assert_eq!(
            [2, 3].map(|at| restored.fate(at)),
            [Fate::Aborted, Fate::Open]
        );
    }
}
