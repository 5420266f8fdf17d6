//! Estimates from the batch headers how long the checks of a request take. Pure.

use dlog_env::records::MAX_QUICK_RECORDS;
use dlog_storage::record::{BatchHeader, Compression};
use kafka_protocol::messages::ProduceRequest;

/// Each compressed batch may expand to 1 MiB before its reader notices that it takes long.
const MAX_QUICK_BATCHES: usize = 16;

/// The slowest codec decompresses this in a few milliseconds.
const MAX_QUICK_COMPRESSED_BYTES: usize = 256 << 10;

/// The totals of a request.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Effort {
    records: i64,
    compressed_batches: usize,
    compressed_bytes: usize,
}

impl Effort {
    pub(super) fn of(request: &ProduceRequest) -> Self {
        let partitions = request.topic_data.iter().flat_map(|it| &it.partition_data);
        let mut effort = Self::default();
        for bytes in partitions.filter_map(|it| it.records.as_ref()) {
            // The check rejects such a batch before it reads any record.
            let Ok(header) = BatchHeader::parse(bytes) else {
                continue;
            };
            effort.records += i64::from(header.record_count);
            if !matches!(header.compression(), Ok(Compression::None)) {
                effort.compressed_batches += 1;
                effort.compressed_bytes += bytes.len();
            }
        }
        effort
    }

    pub(super) fn decompresses(self) -> bool {
        self.compressed_batches > 0
    }

    /// Whether the batches together take long, even if each one is quick.
    pub(super) fn is_long(self) -> bool {
        self.records > 5 * MAX_QUICK_RECORDS
            || self.compressed_batches > MAX_QUICK_BATCHES
            || self.compressed_bytes > MAX_QUICK_COMPRESSED_BYTES
    }
}
