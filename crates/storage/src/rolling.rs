//! When a segment rolls: a pure decision from sizes, offsets and times.

use crate::config::{Format, LogConfig};
use crate::index::{OFFSET_ENTRY_BYTES, is_indexable};
use crate::segment::NO_TIMESTAMP;

/// The facts about the active segment that decide whether it rolls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ActiveFacts {
    pub(crate) format: Format,
    pub(crate) base_offset: i64,
    pub(crate) size_bytes: u64,
    /// Entries of its largest index.
    pub(crate) index_entries: usize,
    /// When its first record was appended, Unix ms, if that is known.
    pub(crate) first_append_ms: Option<i64>,
    /// Timestamp of its first frame, Unix ms, or [`NO_TIMESTAMP`].
    pub(crate) first_timestamp_ms: i64,
}

/// The next append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NextFrame {
    pub(crate) format: Format,
    pub(crate) size_bytes: u64,
    pub(crate) last_offset: i64,
    /// Its largest timestamp, Unix ms.
    pub(crate) max_timestamp_ms: i64,
}

/// Whether the active segment must be rolled before the next frame is appended. An empty segment rolls only if it has
/// the wrong format, or if its indexes cannot store the frame's offsets.
pub(crate) fn should_roll(
    active: &ActiveFacts,
    next: &NextFrame,
    config: &LogConfig,
    now_ms: i64,
) -> bool {
    if active.format != next.format || !is_indexable(active.base_offset, next.last_offset) {
        return true;
    }
    let is_full = active.size_bytes + next.size_bytes > config.segment_bytes;
    let is_index_full =
        active.index_entries >= config.max_index_bytes as usize / OFFSET_ENTRY_BYTES;
    // A clock that was set back ends a segment that began in the future: it would not roll for as long.
    let is_too_old = active.first_append_ms.is_some_and(|first_ms| {
        now_ms.saturating_sub(first_ms).saturating_abs() >= config.max_segment_age_ms()
    });
    let is_too_young = is_too_young(active.first_timestamp_ms, next.max_timestamp_ms, config);
    active.size_bytes > 0 && (is_full || is_index_full || is_too_old || is_too_young)
}

/// Whether a frame is too young for a segment with this first timestamp. Retention deletes a segment when its youngest
/// record is old enough, so old records that arrive late must not share one with the records of today.
pub(crate) fn is_too_young(
    first_timestamp_ms: i64,
    max_timestamp_ms: i64,
    config: &LogConfig,
) -> bool {
    first_timestamp_ms > NO_TIMESTAMP
        && max_timestamp_ms.saturating_sub(first_timestamp_ms) > config.max_segment_age_ms()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_segment_ends_when_it_is_full_or_old_or_of_another_format() {
        let config = LogConfig {
            segment_bytes: 1_000,
            segment_age_ms: 100,
            max_index_bytes: 80,
            ..LogConfig::default()
        };
        let active = ActiveFacts {
            format: Format::V2,
            base_offset: 10,
            size_bytes: 900,
            index_entries: 9,
            first_append_ms: Some(5_000),
            first_timestamp_ms: 7_000,
        };
        let next = NextFrame {
            format: Format::V2,
            size_bytes: 100,
            last_offset: 20,
            max_timestamp_ms: 7_100,
        };
        let rolls = |active: ActiveFacts, next: NextFrame, now_ms| {
            should_roll(&active, &next, &config, now_ms)
        };
        assert!(!rolls(active, next, 5_099));
        assert!(rolls(active, next, 5_100), "age");
        assert!(!rolls(active, next, 4_901));
        assert!(rolls(active, next, 4_900), "the clock was set back");
        let unknown = ActiveFacts {
            first_append_ms: None,
            ..active
        };
        assert!(!rolls(unknown, next, i64::MAX));
        let size_bytes = 101;
        assert!(
            rolls(active, NextFrame { size_bytes, ..next }, 5_000),
            "size"
        );
        let index_entries = 10;
        assert!(
            rolls(
                ActiveFacts {
                    index_entries,
                    ..active
                },
                next,
                5_000
            ),
            "index"
        );
        let last_offset = 10 + i64::from(i32::MAX);
        assert!(!rolls(
            active,
            NextFrame {
                last_offset,
                ..next
            },
            5_000
        ));
        let last_offset = last_offset + 1;
        assert!(
            rolls(
                active,
                NextFrame {
                    last_offset,
                    ..next
                },
                5_000
            ),
            "offsets"
        );
        let format = Format::V1;
        let empty = ActiveFacts {
            size_bytes: 0,
            ..active
        };
        assert!(rolls(empty, NextFrame { format, ..next }, 5_000), "format");
        let distant = NextFrame {
            last_offset,
            ..next
        };
        assert!(rolls(empty, distant, 5_000), "offsets of an empty segment");
        let huge = NextFrame {
            size_bytes: 5_000,
            ..next
        };
        assert!(!rolls(empty, huge, i64::MAX), "an empty one takes it");
    }
    #[test]
    fn a_segment_spans_no_more_time_than_it_may_grow_old() {
        let config = LogConfig {
            segment_age_ms: 100,
            ..LogConfig::default()
        };
        let too_young = |first_ms, next_ms| is_too_young(first_ms, next_ms, &config);
        assert!(!too_young(7_000, 7_100));
        assert!(too_young(7_000, 7_101));
        assert!(!too_young(7_000, 0), "older records may follow");
        assert!(
            !too_young(NO_TIMESTAMP, 7_101),
            "the first one has no timestamp"
        );
        assert!(!too_young(7_000, NO_TIMESTAMP));
        assert!(too_young(0, i64::MAX));
    }
}
