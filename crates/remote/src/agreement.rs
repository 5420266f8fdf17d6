//! Compares a manifest with the log of its leader. Where they differ, the log wins.
//!
//! They differ after an unclean election, and after a log has lost its end. A data folder that was restored from a copy reuses
//! leader epochs, so the checksums of batches are compared, too.

use crate::manifest::{Manifest, RemoteSegment};
use crate::progress::{Limits, Marks};

/// Copies below the size of a segment, divided by this, are not replaced for being too large: 1 MiB by default.
const SEGMENT_BYTES_PER_BLOATED_BYTE: u64 = 32;

/// The state of a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogFacts {
    /// Its log start.
    pub start: i64,
    /// Its size.
    pub size_bytes: u64,
    /// Whether its policy is to compact.
    pub is_compacted: bool,
    /// Compaction may have removed records before this offset.
    pub holes_before: i64,
    /// This replica or an earlier leader may have compacted the log up to this offset, possibly under an earlier policy.
    pub compacted_before: i64,
    /// Compaction has removed tombstones or end markers before this offset.
    pub deleted_before: i64,
}

impl LogFacts {
    /// Whether compaction has passed an offset. A copy that continues there would lack the tombstones of copied values, or values
    /// whose successors are not copied yet.
    pub fn has_passed(&self, offset: i64) -> bool {
        let offset = offset.max(self.start);
        self.deleted_before.max(self.compacted_before) > offset
            || (self.is_compacted && self.holes_before > offset)
    }
}

/// The result of a comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Agreement {
    /// The end of the last segment that the log has, too. `None` if there is no such segment.
    pub common_end: Option<i64>,
    /// Whether the store has records that the log lacks.
    pub is_lost: bool,
    /// The offset at which tails continue, if the tails in the store are known to reach it.
    pub tail_end: Option<i64>,
}

/// Compares a manifest with a log.
///
/// `epoch_end` is the offset up to which the log has the leader epoch of the manifest, or earlier ones. `marks` are the last known
/// ones of the partition. `has_last_batch` tells whether the log has the last batch of a segment, or has deleted it by its policy.
///
/// # Errors
/// That of `has_last_batch`.
pub fn compare<E>(
    manifest: &Manifest,
    epoch_end: i64,
    marks: Option<Marks>,
    mut has_last_batch: impl FnMut(&RemoteSegment) -> Result<bool, E>,
) -> Result<Agreement, E> {
    let mut common_end = None;
    for segment in manifest.segments().iter().rev() {
        if segment.end_offset <= epoch_end && has_last_batch(segment)? {
            common_end = Some(segment.end_offset);
            break;
        }
    }
    let writer = (manifest.leader_epoch(), manifest.origin.lineage);
    let marks =
        marks.filter(|marks| (marks.manifest_epoch, marks.lineage) == writer && marks.lineage != 0);
    let tail_end = marks.map(|marks| marks.tail_end.max(manifest.remote_end()));
    let committed = manifest.origin.log_end.max(tail_end.unwrap_or(0));
    let lacks_segments = common_end != manifest.segments().last().map(|last| last.end_offset);
    let is_lost = lacks_segments || epoch_end < committed;
    Ok(Agreement {
        common_end,
        is_lost,
        tail_end: tail_end.filter(|_| !is_lost),
    })
}

/// The offset up to which a log has the leader epochs of a manifest. `epochs` are those of the log, each with its first offset.
/// `None` if they have no record in common.
pub fn common_end_by_epochs(
    manifest: &Manifest,
    epochs: &[(i32, i64)],
    log_end: i64,
) -> Option<i64> {
    let mut next_start = log_end;
    epochs.iter().rev().find_map(|(epoch, start)| {
        let stored = manifest.offsets_of_epoch(*epoch);
        let end = std::mem::replace(&mut next_start, *start).min(stored.end);
        (end > stored.start.max(*start)).then_some(end)
    })
}

/// The sizes of remote segments, compared with the same offsets of a log that was compacted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SizeMatch {
    /// Each segment has the size of its offsets in the log.
    Equal,
    /// The segments are larger in sum: they have records that compaction has removed from the log.
    Larger,
    /// The segments differ in another way. Usually they come from a replica that was compacted further.
    Different,
}

impl SizeMatch {
    /// Compares pairs of sizes: the bytes in a segment, and those in the log.
    pub fn of(sizes: &[(u64, u64)]) -> Self {
        let mut excesses = sizes
            .iter()
            .map(|(stored, local)| i128::from(*stored) - i128::from(*local));
        if excesses.clone().sum::<i128>() > 0 {
            Self::Larger
        } else if excesses.all(|excess| excess == 0) {
            Self::Equal
        } else {
            Self::Different
        }
    }
}

/// Whether all segments must be replaced by a new copy of the log.
pub fn needs_whole_copy(manifest: &Manifest, log: &LogFacts, limits: &Limits, now_ms: i64) -> bool {
    // A deposed leader has deleted records that this log keeps.
    let lacks_start = manifest.log_start() > log.start;
    let least_bytes = limits.segment_bytes / SEGMENT_BYTES_PER_BLOATED_BYTE;
    let is_bloated = log.is_compacted
        && manifest.size_bytes() >= least_bytes.max(2 * log.size_bytes)
        && now_ms.saturating_sub(manifest.origin.copied_whole_ms) >= limits.periods.day_ms();
    // A truncation has taken records that had replaced values of the remaining segments.
    let lacks_values = manifest.origin.compacted_before > manifest.remote_end();
    log.has_passed(manifest.remote_end()) || lacks_start || lacks_values || is_bloated
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Content, Periods};

    #[test]
    fn compaction_has_passed_the_copies_even_if_the_policy_has_changed_since() {
        let log = LogFacts {
            is_compacted: false,
            holes_before: 40,
            compacted_before: 40,
            ..LogFacts::default()
        };
        assert!(log.has_passed(39) && !log.has_passed(40));
        // Mirrors and restores also leave gaps, but no later record replaces a missing one.
        assert!(
            !LogFacts {
                compacted_before: 0,
                ..log
            }
            .has_passed(39)
        );
    }

    /// Segments of 1 MiB that end at 10, 20 and 30. The log had 35 records.
    fn manifest() -> Manifest {
        let mut manifest = Manifest::default();
        for base in [0, 10, 20] {
            manifest
                .append(
                    base..base + 10,
                    Content {
                        size_bytes: 1 << 20,
                        ..Content::default()
                    },
                )
                .unwrap();
        }
        (manifest.origin.log_end, manifest.origin.lineage) = (35, 7);
        manifest
    }

    #[test]
    fn tails_continue_only_if_the_log_has_all_that_the_store_has() {
        let marks = |lineage| {
            Some(Marks {
                reported_ms: None,
                manifest_epoch: 0,
                lineage,
                remote_end: 20,
                tail_end: 40,
            })
        };
        for (epoch_end, marks, same_until, expected) in [
            (50, marks(7), 50, (Some(30), false, Some(40))),
            (50, marks(8), 50, (Some(30), false, None)),
            (50, None, 50, (Some(30), false, None)),
            (38, marks(7), 50, (Some(30), true, None)),
            (32, None, 50, (Some(30), true, None)),
            (25, marks(7), 50, (Some(20), true, None)),
            (50, None, 15, (Some(10), true, None)),
            (0, None, 0, (None, true, None)),
        ] {
            let has_last_batch =
                |segment: &RemoteSegment| Ok::<_, ()>(segment.end_offset <= same_until);
            let found = compare(&manifest(), epoch_end, marks, has_last_batch).unwrap();
            assert_eq!((found.common_end, found.is_lost, found.tail_end), expected);
        }
    }

    #[test]
    fn a_log_agrees_up_to_the_end_of_the_last_common_epoch() {
        let mut manifest = manifest();
        manifest.origin.epochs = [(1, 0), (3, 20)]
            .map(|(epoch, offset)| crate::EpochStart { epoch, offset })
            .into();
        for (epochs, log_end, expected) in [
            (vec![(1, 0)], 15, Some(15)),
            (vec![(1, 0)], 25, Some(20)),
            (vec![(1, 0), (2, 12)], 25, Some(12)),
            (vec![(1, 0), (3, 20), (4, 25)], 25, Some(25)),
            (vec![(2, 0)], 25, None),
        ] {
            assert_eq!(common_end_by_epochs(&manifest, &epochs, log_end), expected);
        }
    }

    #[test]
    fn segments_equal_a_log_only_if_each_one_does() {
        for (sizes, expected) in [
            ([(5, 5), (7, 7)], SizeMatch::Equal),
            ([(9, 5), (6, 7)], SizeMatch::Larger),
            ([(6, 5), (6, 7)], SizeMatch::Different),
            ([(4, 5), (7, 7)], SizeMatch::Different),
        ] {
            assert_eq!(SizeMatch::of(&sizes), expected);
        }
    }

    #[test]
    fn a_log_is_copied_whole_when_compaction_has_passed_the_copies_or_halved_it() {
        let periods = Periods {
            tail_ms: 1,
            max_age_ms: 1,
            delete_delay_ms: 800,
        };
        let limits = Limits {
            periods,
            segment_bytes: 32 << 20,
        };
        let log = LogFacts {
            size_bytes: 2 << 20,
            is_compacted: true,
            holes_before: 30,
            ..LogFacts::default()
        };
        for (log, now_ms, expected) in [
            (log, 100, false),
            (
                LogFacts {
                    holes_before: 31,
                    ..log
                },
                0,
                true,
            ),
            (
                LogFacts {
                    holes_before: 31,
                    is_compacted: false,
                    ..log
                },
                0,
                false,
            ),
            (
                LogFacts {
                    deleted_before: 31,
                    is_compacted: false,
                    ..log
                },
                0,
                true,
            ),
            (
                LogFacts {
                    size_bytes: 1 << 20,
                    ..log
                },
                99,
                false,
            ),
            (
                LogFacts {
                    size_bytes: 1 << 20,
                    ..log
                },
                100,
                true,
            ),
        ] {
            assert_eq!(
                needs_whole_copy(&manifest(), &log, &limits, now_ms),
                expected,
                "{log:?}"
            );
        }
        let mut truncated = manifest();
        truncated.origin.compacted_before = 31;
        assert!(needs_whole_copy(&truncated, &log, &limits, 0));
    }
}
