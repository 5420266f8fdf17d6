//! The figures of the share-partitions that this node has loaded, for metrics and operators.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use dlog_share::{ShareKey, Unfinished, WindowCounts};

use super::letters::{Original, Originals};
use super::{ShareGroups, SharePart};
use crate::coordinator::CoordinatorState;

/// The most keys that one call of [`ShareGroups::statuses`] reads from the log.
const MAX_KEYS: usize = 8;

/// The totals of all share groups on this node.
#[derive(Debug, Default)]
pub(crate) struct QueueCounters {
    pub(crate) letters: AtomicU64,
    /// Letters without the copy that their group asks for.
    pub(crate) letters_without_copy: AtomicU64,
    /// Records that waited for a letter when their group lost its dead letter topic.
    pub(crate) letters_given_up: AtomicU64,
    pub(crate) deleted_records: AtomicU64,
}

impl QueueCounters {
    pub(super) fn note_deleted(&self, records: i64) {
        if records > 0 {
            self.deleted_records
                .fetch_add(records.unsigned_abs(), Ordering::Relaxed);
        }
    }
}

/// The state of one share-partition.
#[derive(Clone, Debug)]
pub(crate) struct PartStatus {
    pub(crate) key: ShareKey,
    pub(crate) counts: WindowCounts,
    /// The size of the window. The budget of the node may lower it.
    pub(crate) window: i64,
    /// The record for which most others wait, or else the oldest one.
    pub(crate) blocker: Option<Unfinished>,
    /// Its key, if other records wait for it and it could be read.
    pub(crate) blocker_key: Option<Bytes>,
    /// The reason why the last attempt to write dead letters has failed.
    pub(crate) letter_error: Option<String>,
    /// An unfinished offset whose last read has failed.
    pub(crate) unreadable_offset: Option<i64>,
}

/// The sums of a group's share-partitions on this node.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct GroupSums {
    pub(crate) unfinished: i64,
    pub(crate) locked: i64,
    pub(crate) not_due: i64,
    pub(crate) full_windows: i64,
    /// Letters in share-partitions whose last attempt has failed.
    pub(crate) failing_letters: i64,
}

impl ShareGroups {
    /// The states of a group's share-partitions. This may wait for the disk.
    pub(crate) fn statuses(&self, state: &Arc<CoordinatorState>, group: &str) -> Vec<PartStatus> {
        let parts = self.parts(Some(group)).into_iter();
        let mut all = Vec::from_iter(parts.filter_map(|part| Some((part.status(state)?, part))));
        let behind = |it: &PartStatus| it.blocker.as_ref().map_or(0, |it| it.behind);
        all.sort_unstable_by_key(|(it, _)| (-behind(it), it.key.topic_id, it.key.partition));
        for (status, part) in all.iter_mut().take(MAX_KEYS) {
            let blocker = status.blocker.as_ref().filter(|it| it.behind > 0);
            let found = blocker.map(|it| Originals::new(state, part, false).at(it.offset));
            if let Some(Ok(Some(Original::Record(record)))) = found {
                status.blocker_key = record.key.as_deref().map(Bytes::copy_from_slice);
            }
        }
        all.into_iter().map(|(status, _)| status).collect()
    }

    /// The sums of each group, from memory.
    pub(crate) fn sums(&self, state: &Arc<CoordinatorState>) -> BTreeMap<Arc<str>, GroupSums> {
        let mut groups = BTreeMap::<_, GroupSums>::new();
        for part in self.parts(None) {
            let Some(counts) = part.step(state, |core, now| core.counts(&now.rules)) else {
                continue;
            };
            let sums = groups.entry(part.key().group.clone()).or_default();
            sums.unfinished += counts.unfinished;
            sums.locked += counts.locked;
            sums.not_due += counts.not_due;
            sums.full_windows += i64::from(counts.is_full);
            sums.failing_letters += part.letter_error().map_or(0, |_| counts.letters);
        }
        groups
    }

    /// The size of the decoded records in the cache.
    pub(crate) fn cached_bytes(&self) -> usize {
        self.memory.get().map_or(0, |memory| memory.cached_bytes())
    }
}

impl SharePart {
    fn status(self: &Arc<Self>, state: &Arc<CoordinatorState>) -> Option<PartStatus> {
        let letter_error = self.letter_error();
        let failed = self.failed_read.offset();
        self.step(state, |core, now| PartStatus {
            key: self.key().clone(),
            counts: core.counts(&now.rules),
            window: now.rules.window,
            blocker: core.blocker(now.time),
            blocker_key: None,
            letter_error,
            unreadable_offset: failed.filter(|&it| core.has_unfinished(it, it)),
        })
    }
}
