//! Computes the checksums by which `dlog cluster verify` compares replicas.

use dlog_broker_cluster::message::{RecordRange, Sum};
use dlog_storage::record::{BATCH_HEADER_BYTES, Batch, crc32c};
use dlog_storage::{Log, ReadLimit, StorageError};

/// Size of one read, in bytes.
const READ_BYTES: usize = 1 << 20;

/// Verifies the batches in a range of a log, and returns their combined checksum. Waits for the disk.
pub fn of_range(log: &Log, piece: &RecordRange) -> Result<Sum, StorageError> {
    let (until, limit) = match piece.to {
        Some(to) => (to, ReadLimit::End),
        None => (i64::MAX, ReadLimit::Acknowledged),
    };
    let from = piece.from.max(log.local_start_offset());
    let mut sum = Sum {
        from,
        to: from,
        bytes: 0,
        crc: 0,
        has_holes: from < log.holes_before() || log.config().cleanup.compact,
    };
    while sum.to < until && (piece.to.is_some() || sum.bytes < RecordRange::MAX_BYTES) {
        let slice = log.read_range(sum.to, READ_BYTES, limit)?;
        let bytes = slice.to_bytes();
        let mut rest = bytes.map_err(|error| StorageError::io("read", log.dir(), error))?;
        let before = sum.to;
        while let Some(batch) = Batch::split_first(&mut rest)? {
            let next = batch.header().next_offset();
            if batch.header().base_offset >= until {
                return Ok(sum);
            }
            batch.verify_crc()?;
            // The header contains the checksum of all that follows it.
            let mut known = [0; 4 + BATCH_HEADER_BYTES];
            known[..4].copy_from_slice(&sum.crc.to_be_bytes());
            known[4..].copy_from_slice(&batch.bytes()[..BATCH_HEADER_BYTES]);
            sum.crc = crc32c(&known);
            sum.bytes += batch.bytes().len();
            sum.to = next;
        }
        if sum.to == before {
            break;
        }
    }
    Ok(sum)
}
