//! The offsets of a log with offloaded records, for clients and followers.

use std::ops::Range;

use dlog_storage::Log;

/// Returns the local start that a leader reports. A log without offloaded records reports none.
pub(crate) fn announced_local_start(log: &Log) -> Option<i64> {
    log.has_offloaded().then(|| log.local_start_offset())
}

/// Whether a follower's log with these `offsets` has records that may differ from those of a leader that has `announced` this
/// local start. The offloaded records of a leader agree with its log, but those of another replica may not.
pub(crate) fn has_own_records(log: &Log, offsets: Range<i64>, announced: Option<i64>) -> bool {
    log.local_start_offset() < offsets.end || (!offsets.is_empty() && announced.is_none())
}
