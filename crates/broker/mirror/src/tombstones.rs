//! Decides whether compaction at the source may have removed tombstones before they were copied. Pure.

use dlog_broker_cluster::mirror_commands::MirrorStep;
use dlog_metadata::mirror::Mirrored;
use dlog_storage::LogConfig;
use uuid::Uuid;

/// The most time between two notes of the progress of a compacted topic, in ms.
const NOTE_INTERVAL_MS: i64 = 3_600_000;

/// A shorter `delete.retention.ms` counts as this time. No copy could prove that it keeps up with less.
const MIN_TOMBSTONE_MS: i64 = 60_000;

/// The progress of all partitions of a topic.
#[derive(Clone, Copy)]
pub(super) struct Reached {
    /// The logs have all records that the source had at this time, Unix ms.
    pub complete_ms: i64,
    /// The sum of their ends.
    pub ends: i64,
}

/// Returns the time for which the copy of a topic may be behind, in ms; `None` if the source has not compacted it.
///
/// A tombstone keeps the time of its removal when the setting changes, so an earlier value counts until the copy has passed it.
fn allowed_ms(mirrored: &Mirrored, log: &LogConfig) -> Option<i64> {
    let current = log.cleanup.compact.then_some(log.delete_retention_ms);
    let earlier = mirrored.earlier_retention.map(|(ms, _)| ms);
    Some(
        current
            .into_iter()
            .chain(earlier)
            .min()?
            .max(MIN_TOMBSTONE_MS),
    )
}

/// Returns the step that stores the progress of a topic, if one is due.
pub(super) fn note(
    (topic, mirrored): (Uuid, &Mirrored),
    log: &LogConfig,
    reached: Reached,
    now_ms: i64,
) -> Option<MirrorStep> {
    let allowed_ms = allowed_ms(mirrored, log)?;
    let interval_ms = NOTE_INTERVAL_MS.min(allowed_ms / 4);
    let passed_ms = reached.complete_ms - mirrored.complete_ms;
    // A source without new offsets has no new tombstones.
    let has_grown = mirrored.complete_ends != Some(reached.ends);
    (passed_ms > interval_ms).then_some(MirrorStep::Complete {
        topic,
        complete_ms: reached.complete_ms,
        complete_ends: (now_ms - reached.complete_ms <= interval_ms).then_some(reached.ends),
        may_lack_tombstones: passed_ms > allowed_ms && has_grown,
    })
}

/// Returns the reason why a topic may have keys that the source has deleted, if it is too late for their tombstones.
pub(super) fn lost(name: &str, mirrored: &Mirrored) -> Option<String> {
    (mirrored.may_lack_tombstones && !mirrored.state.is_done()).then(|| format!(
        "{name} was behind for longer than its delete.retention.ms, so it may still contain deleted keys: raise that setting at the source above the duration of a full copy, and run `dlog mirror restart {name}`"
    ))
}

/// As [`lost`], also for a topic whose next note must decide it.
pub(super) fn doubt(
    name: &str,
    mirrored: &Mirrored,
    log: &LogConfig,
    now_ms: i64,
) -> Option<String> {
    let is_overdue = allowed_ms(mirrored, log).is_some_and(|ms| now_ms - mirrored.complete_ms > ms);
    lost(name, mirrored).or_else(|| {
        is_overdue.then(|| format!(
        "{name} is behind for longer than its delete.retention.ms: try again when it has caught up"
    ))
    })
}

#[cfg(test)]
mod tests {
    use dlog_metadata::mirror::MirrorState;

    use super::*;

    const MINUTE_MS: i64 = 60_000;

    /// A topic that had 10 offsets at the time 0.
    fn mirrored(earlier_retention: Option<(i64, i64)>) -> Mirrored {
        Mirrored {
            mirror: "old".to_owned(),
            source_id: Uuid::nil(),
            state: MirrorState::Copying,
            stopped: [].into(),
            complete_ms: 0,
            complete_ends: Some(10),
            earlier_retention,
            may_lack_tombstones: false,
            ends: Vec::new(),
            used_ends: Vec::new(),
            seen: Default::default(),
        }
    }

    fn config(is_compacted: bool, minutes: i64) -> LogConfig {
        let mut log = LogConfig::default();
        (log.cleanup.compact, log.delete_retention_ms) = (is_compacted, minutes * MINUTE_MS);
        log
    }

    /// Returns the verdict of a note after five minutes.
    fn lacks(mirrored: &Mirrored, log: &LogConfig, ends: i64) -> Option<bool> {
        let complete_ms = 5 * MINUTE_MS;
        let reached = Reached { complete_ms, ends };
        match note((Uuid::nil(), mirrored), log, reached, complete_ms)? {
            MirrorStep::Complete {
                may_lack_tombstones,
                ..
            } => Some(may_lack_tombstones),
            _ => None,
        }
    }

    #[test]
    fn only_a_topic_that_has_grown_for_too_long_may_lack_tombstones() {
        let topic = mirrored(None);
        assert_eq!(lacks(&topic, &config(true, 4), 11), Some(true));
        assert_eq!(lacks(&topic, &config(true, 4), 10), Some(false));
        assert_eq!(lacks(&topic, &config(true, 6), 11), Some(false));
        assert_eq!(lacks(&topic, &config(false, 4), 11), None);
    }

    #[test]
    fn the_settings_before_a_change_still_count() {
        let topic = mirrored(Some((4 * MINUTE_MS, MINUTE_MS)));
        for log in [config(true, 1_000), config(false, 4)] {
            assert_eq!(lacks(&topic, &log, 11), Some(true));
            assert!(doubt("t", &topic, &log, 5 * MINUTE_MS).is_some());
            assert!(doubt("t", &topic, &log, 3 * MINUTE_MS).is_none());
        }
    }
}
