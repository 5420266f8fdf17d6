//! The figures of a led log together with its offloaded records.
//!
//! Times of offloaded records are estimates from the manifest, so that a scrape or a page sends no request to the store.

use std::ops::Range;

use dlog_broker_node::partitions::Partition;
use dlog_storage::Log;
use dlog_storage::record::NO_TIMESTAMP;

use super::Remote;
use super::retention::Offloaded;

/// A log with its offloaded records. Its lookups may wait for the disk.
pub struct WholeLog<'a> {
    log: &'a Log,
    /// `None` if the log has no such records, or its manifest was not read yet.
    offloaded: Option<Offloaded>,
    local_start: i64,
}

/// The result of `WholeLog::next_record`.
#[derive(Debug, PartialEq, Eq)]
pub enum NextRecord {
    /// The record, with its timestamp in Unix ms if that is known.
    At { offset: i64, time_ms: Option<i64> },
    /// Only markers and aborted records follow.
    OnlySkipped,
    /// No offset follows, or the disk cannot be read. A fetch reports that error.
    Unknown,
}

impl Remote {
    /// Joins the log of a led partition with its offloaded records.
    pub fn whole_log<'a>(&self, partition: &Partition, log: &'a Log) -> WholeLog<'a> {
        WholeLog {
            log,
            offloaded: self.offloaded(partition),
            local_start: log.local_start_offset(),
        }
    }
}

impl WholeLog<'_> {
    /// Returns the total size, and its offloaded part if that is known.
    pub fn size_bytes(&self) -> (u64, Option<u64>) {
        let offloaded = self.offloaded.as_ref().map(Offloaded::size_bytes);
        (self.log.size_bytes() + offloaded.unwrap_or(0), offloaded)
    }

    /// Counts the offsets from this one on that lie in the gaps of recoveries.
    pub fn offsets_in_gaps(&self, from: i64) -> i64 {
        let local = self.log.offsets_in_gaps(from.max(self.local_start));
        let offloaded = self.offloaded.as_ref();
        // A fetch reports the error.
        offloaded.map_or(0, |it| it.offsets_in_gaps(from)) + local.unwrap_or(0)
    }

    /// Finds the next record of a consumer that has these offsets left to read.
    pub fn next_record(&self, unread: Range<i64>) -> NextRecord {
        let offset = unread.start;
        if offset < self.local_start {
            let offloaded = self.offloaded.as_ref();
            let time_ms = offloaded.and_then(|it| it.about_time_at(offset));
            return NextRecord::At { offset, time_ms };
        }
        if unread.is_empty() {
            return NextRecord::Unknown;
        }
        match self.log.next_record(offset) {
            Ok(Some(next)) => NextRecord::At {
                offset: next.offset,
                time_ms: Some(next.timestamp_ms).filter(|ms| *ms > NO_TIMESTAMP),
            },
            Ok(None) => NextRecord::OnlySkipped,
            Err(_) => NextRecord::Unknown,
        }
    }

    /// Estimates the first offset with at least this timestamp. It calls `on_disk` unless that offset is offloaded.
    pub fn about_offset_at(
        &self,
        time_ms: i64,
        on_disk: impl FnOnce() -> Option<i64>,
    ) -> Option<i64> {
        let offloaded = self.offloaded.as_ref();
        let in_store = offloaded.and_then(|it| it.about_offset_at(time_ms));
        in_store.or_else(on_disk)
    }
}

#[cfg(test)]
mod tests {
    use dlog_storage::{LogConfig, OffloadedPrefix};

    use super::*;

    #[test]
    fn offloaded_records_stay_unread_while_the_manifest_is_unknown() {
        let folder = tempfile::tempdir().unwrap();
        let log = Log::open(folder.path(), LogConfig::default()).unwrap();
        let prefix = OffloadedPrefix {
            local_start: 500,
            ..OffloadedPrefix::default()
        };
        log.reset_after(&prefix).unwrap();
        let whole = WholeLog {
            log: &log,
            offloaded: None,
            local_start: log.local_start_offset(),
        };
        let last = NextRecord::At {
            offset: 499,
            time_ms: None,
        };
        assert_eq!(whole.next_record(499..500), last);
        assert_eq!(
            whole.next_record(500..log.log_end_offset()),
            NextRecord::Unknown
        );
    }
}
