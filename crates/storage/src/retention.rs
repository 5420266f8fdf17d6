//! Which of the oldest segments may go: a pure decision over sizes and timestamps.
//!
//! It looks at the oldest segments only, up to the first that stays: a log may have a hundred thousand.

use crate::config::LogConfig;

/// The facts about a segment that retention needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentFacts {
    pub(crate) size_bytes: u64,
    /// Largest timestamp, Unix ms; `None` for an empty segment.
    pub(crate) max_timestamp_ms: Option<i64>,
    /// The active segment, which is the last.
    pub(crate) is_active: bool,
}

/// The decision of retention.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Expired {
    /// How many segments from the oldest on are to be deleted, the active one included when all its records
    /// are too old.
    pub(crate) count: usize,
    /// When the oldest segment that stays will be too old, Unix ms, if time alone can make it so.
    pub(crate) next_ms: Option<i64>,
}

/// The time from which the local retention counts the age of a segment, Unix ms. Producers choose timestamps, so it is at most the
/// time of the last write. A segment without any usable time is due: offloading loses no record.
pub(crate) fn local_age_from_ms(
    max_timestamp_ms: Option<i64>,
    written_ms: Option<i64>,
    now_ms: i64,
) -> i64 {
    match written_ms {
        Some(written_ms) => max_timestamp_ms.map_or(written_ms, |ms| ms.min(written_ms)),
        None => max_timestamp_ms.filter(|ms| *ms <= now_ms).unwrap_or(0),
    }
}

/// Decides over the segments of a log, from the oldest on; together they have `total_bytes`.
pub(crate) fn expired<E>(
    segments: impl IntoIterator<Item = Result<SegmentFacts, E>>,
    total_bytes: u64,
    config: &LogConfig,
    now_ms: i64,
) -> Result<Expired, E> {
    let mut found = Expired::default();
    if !config.cleanup.delete {
        return Ok(found);
    }
    // Each rule ends at the first segment that it keeps.
    let mut by_age = config.retention_ms;
    // Only whole segments beyond the limit go: what stays is at least `retention.bytes`.
    let mut excess = config
        .retention_bytes
        .map(|limit| total_bytes.saturating_sub(limit));
    for (at, segment) in segments.into_iter().enumerate() {
        let segment = segment?;
        if let (Some(retention_ms), Some(youngest_ms)) = (by_age, segment.max_timestamp_ms) {
            if now_ms.saturating_sub(youngest_ms) > retention_ms {
                found.count = at + 1;
            } else {
                found.next_ms = Some(youngest_ms.saturating_add(retention_ms).saturating_add(1));
                by_age = None;
            }
        }
        // Compaction may leave a segment without a record, which is as old as what follows: it neither ends a
        // rule nor goes by itself.
        excess = excess
            .filter(|_| !segment.is_active)
            .and_then(|excess| excess.checked_sub(segment.size_bytes));
        if excess.is_some() && segment.size_bytes > 0 {
            found.count = at + 1;
        }
        if by_age.is_none() && excess.is_none() {
            break;
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn facts(sizes: &[(u64, i64)]) -> Vec<SegmentFacts> {
        sizes
            .iter()
            .enumerate()
            .map(|(at, (size, ts))| SegmentFacts {
                size_bytes: *size,
                max_timestamp_ms: Some(*ts),
                is_active: at + 1 == sizes.len(),
            })
            .collect()
    }

    fn decide(segments: &[SegmentFacts], config: &LogConfig, now_ms: i64) -> Expired {
        let total = segments.iter().map(|segment| segment.size_bytes).sum();
        let facts = segments.iter().copied().map(Ok::<_, ()>);
        expired(facts, total, config, now_ms).unwrap()
    }

    fn count(segments: &[SegmentFacts], config: &LogConfig, now_ms: i64) -> usize {
        decide(segments, config, now_ms).count
    }

    #[test]
    fn age_stops_at_the_first_young_segment() {
        let config = LogConfig {
            retention_ms: Some(100),
            ..LogConfig::default()
        };
        assert_eq!(
            count(
                &facts(&[(9, 10), (9, 950), (9, 20), (9, 990)]),
                &config,
                1_000
            ),
            1
        );
        assert_eq!(
            count(&facts(&[(9, 10), (9, 20)]), &config, 1_000),
            2,
            "the active one too"
        );
        let forever = LogConfig {
            retention_ms: None,
            ..LogConfig::default()
        };
        assert_eq!(count(&facts(&[(9, 10)]), &forever, i64::MAX), 0);
    }

    #[test]
    fn it_tells_when_to_look_again_and_reads_no_further_than_it_must() {
        let config = LogConfig {
            retention_ms: Some(100),
            ..LogConfig::default()
        };
        let segments = facts(&[(9, 10), (9, 950), (9, 20)]);
        let (mut asked, total) = (0, 27);
        let facts = segments.iter().copied().map(|segment| {
            asked += 1;
            Ok::<_, ()>(segment)
        });
        let found = expired(facts, total, &config, 1_000).unwrap();
        let next_ms = Some(1_051);
        assert_eq!(found, Expired { count: 1, next_ms });
        assert_eq!(asked, 2);
        assert_eq!(count(&segments[1..], &config, 1_050), 0, "not before");
        assert_eq!(count(&segments[1..], &config, 1_051), 2, "then it goes");
    }

    #[test]
    fn empty_segments_do_not_stop_age() {
        let config = LogConfig {
            retention_ms: Some(100),
            ..LogConfig::default()
        };
        let mut segments = facts(&[(9, 10), (0, 0), (9, 20), (0, 0), (9, 990), (0, 0)]);
        for at in [1, 3, 5] {
            segments[at].max_timestamp_ms = None;
        }
        assert_eq!(count(&segments, &config, 1_000), 3);
        assert_eq!(
            count(&segments[3..4], &config, 1_000),
            0,
            "the empty active one"
        );
    }

    #[test]
    fn empty_segments_do_not_stop_size() {
        let config = LogConfig {
            retention_ms: None,
            retention_bytes: Some(20),
            ..LogConfig::default()
        };
        let segments = facts(&[(10, 1), (0, 0), (10, 3), (0, 0), (10, 5), (10, 6)]);
        assert_eq!(count(&segments, &config, 0), 3);
    }

    #[test]
    fn size_keeps_at_least_the_limit() {
        let config = LogConfig {
            retention_ms: None,
            retention_bytes: Some(25),
            ..LogConfig::default()
        };
        assert_eq!(
            count(&facts(&[(10, 1), (10, 2), (10, 3), (10, 4)]), &config, 0),
            1
        );
        assert_eq!(
            count(&facts(&[(10, 1), (10, 2), (10, 3), (5, 4)]), &config, 0),
            1
        );
        assert_eq!(
            count(&facts(&[(100, 1)]), &config, 0),
            0,
            "never the active one"
        );
    }
}
