//! Limits the segment files that one response keeps open until it is sent.
//!
//! *While descriptors are scarce, a response ends early, as if it had reached its size limit.* The next fetch gets the other partitions.

use dlog_storage::SliceBytes;
use dlog_storage::disk::Disk;

/// Number of files between two checks, which take a shared lock. A response may always hold this many.
const FILES_PER_CHECK: usize = 16;

/// The files of one response.
#[derive(Debug, Default)]
pub struct HeldFiles {
    count: usize,
    is_at_limit: bool,
}

impl HeldFiles {
    /// Counts the records of one partition.
    pub fn add(&mut self, records: &SliceBytes, disk: &dyn Disk) {
        if matches!(records, SliceBytes::File { .. }) {
            self.count += 1;
            self.is_at_limit = self.count.is_multiple_of(FILES_PER_CHECK)
                && disk
                    .kept()
                    .is_some_and(|kept| kept.files.is_beyond_margin());
        }
    }

    /// Whether the response must take no further records.
    pub fn is_at_limit(&self) -> bool {
        self.is_at_limit
    }
}
