//! The offsets and times of a log with offloaded records.

use std::ops::Range;

use dlog_storage::Log;

/// Returns the local start that a leader reports. A log without offloaded records reports none.
pub fn announced_local_start(log: &Log) -> Option<i64> {
    log.has_offloaded().then(|| log.local_start_offset())
}

/// Whether a follower's log with these `offsets` has records that may differ from those of a leader that has `announced` this
/// local start. The offloaded records of a leader agree with its log, but those of another replica may not.
pub fn has_own_records(log: &Log, offsets: Range<i64>, announced: Option<i64>) -> bool {
    log.local_start_offset() < offsets.end || (!offsets.is_empty() && announced.is_none())
}

/// Returns the offset at which a follower's log begins again, if a truncation `to` this offset reaches before its local start.
pub fn reset_offset(log: &Log, to: i64) -> Option<i64> {
    // The log start must not rise: as a leader, this replica would delete the offloaded records before it.
    (to < log.local_start_offset()).then(|| to.min(log.log_start_offset()))
}

/// Returns the largest timestamp on the disk, `local_ms`, or else an estimate for the offloaded records. The log has only an upper
/// bound for those, so the estimate is at most `now_ms`.
pub(crate) fn newest_timestamp(log: &Log, local_ms: Option<i64>, now_ms: i64) -> Option<i64> {
    local_ms.or_else(|| log.offloaded_max_timestamp().map(|ms| ms.min(now_ms)))
}

#[cfg(test)]
mod tests {
    use dlog_storage::{LogConfig, OffloadedPrefix};

    use super::*;

    #[test]
    fn a_truncation_into_offloaded_records_never_raises_the_log_start() {
        let folder = tempfile::tempdir().unwrap();
        let log = Log::open(folder.path(), LogConfig::default()).unwrap();
        let prefix = OffloadedPrefix {
            log_start: 100,
            local_start: 500,
            ..OffloadedPrefix::default()
        };
        log.reset_after(&prefix).unwrap();
        assert_eq!(reset_offset(&log, 500), None);
        assert_eq!(reset_offset(&log, 499), Some(100));
        assert_eq!(reset_offset(&log, 50), Some(50));
    }
}
