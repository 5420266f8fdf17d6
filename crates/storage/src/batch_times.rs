//! The timestamps of a stored batch, as its records have them.
//!
//! Releases up to 0.4.0 stored batches without decoding them, so the largest timestamp in a header may be wrong, and the records may be
//! malformed. All records of a batch that cannot be decoded count as having the later of the two timestamps in its header. So such a
//! batch expires, and a search by time neither fails at it nor skips it.

use std::ops::{ControlFlow, Range};

use crate::log::TimestampOffset;
use crate::record::{BatchHeader, RecordError, RecordReader, TimestampType};
use crate::segment::NO_TIMESTAMP;

/// A search by time assumes that a record whose header hides its timestamp is at most this much later than the write of its segment,
/// in ms. Otherwise each search would have to decode all older segments. It is the default of `message.timestamp.after.max.ms`.
pub const MAX_HIDDEN_LEAD_MS: i64 = 3_600_000;

/// A batch with a correct checksum. Its methods may wait for memory.
#[derive(Clone, Copy, Debug)]
pub struct StoredBatch<'a> {
    /// Its header.
    pub header: BatchHeader,
    /// All its bytes, including the header.
    pub bytes: &'a [u8],
    /// The limit of its decompressed size.
    pub max_decompressed_bytes: usize,
}

impl StoredBatch<'_> {
    /// The largest timestamp of the records with these offsets; -1 if there is none.
    pub fn youngest_ms(&self, offsets: &Range<i64>) -> i64 {
        let mut youngest_ms = NO_TIMESTAMP;
        let decoded = self.visit(offsets, |_, timestamp_ms| {
            youngest_ms = youngest_ms.max(timestamp_ms);
            ControlFlow::<()>::Continue(())
        });
        match decoded {
            Ok(_) => youngest_ms,
            Err(_) => self
                .undecoded(offsets)
                .map_or(NO_TIMESTAMP, |it| it.timestamp_ms),
        }
    }

    /// The first record with one of these offsets and a timestamp of at least `time_ms`.
    ///
    /// # Errors
    /// [`RecordError::DecompressedTooLarge`], if the header does not rule out such a record.
    pub fn first_at(
        &self,
        offsets: &Range<i64>,
        time_ms: i64,
    ) -> Result<Option<TimestampOffset>, RecordError> {
        let found = self.visit(offsets, |offset, timestamp_ms| {
            if timestamp_ms >= time_ms {
                ControlFlow::Break(self.found(offset, timestamp_ms))
            } else {
                ControlFlow::Continue(())
            }
        });
        found.or_else(|error| {
            let first = self.undecoded(offsets);
            match (first.filter(|it| it.timestamp_ms >= time_ms), error) {
                (Some(_), error @ RecordError::DecompressedTooLarge { .. }) => Err(error),
                (first, _) => Ok(first),
            }
        })
    }

    /// Passes the offset and the timestamp of each record with one of these offsets to `visit`.
    pub(crate) fn visit<T>(
        &self,
        offsets: &Range<i64>,
        mut visit: impl FnMut(i64, i64) -> ControlFlow<T>,
    ) -> Result<Option<T>, RecordError> {
        let mut reader = RecordReader::new(self.header, self.bytes, self.max_decompressed_bytes)?;
        while let Some(record) = reader.next_summary()? {
            if offsets.contains(&record.offset)
                && let ControlFlow::Break(result) = visit(record.offset, record.timestamp_ms)
            {
                return Ok(Some(result));
            }
        }
        Ok(None)
    }

    /// The first of these offsets in a batch that cannot be decoded.
    fn undecoded(&self, offsets: &Range<i64>) -> Option<TimestampOffset> {
        let header = &self.header;
        let offset = offsets.start.max(header.base_offset);
        (offset < offsets.end.min(header.next_offset()))
            .then(|| self.found(offset, approximate_ms(header)))
    }

    fn found(&self, offset: i64, timestamp_ms: i64) -> TimestampOffset {
        TimestampOffset {
            timestamp_ms,
            offset,
            leader_epoch: self.header.partition_leader_epoch.max(-1),
        }
    }
}

/// The time of a batch as far as its header shows it. The base timestamp is usually that of the first record.
pub(crate) fn approximate_ms(header: &BatchHeader) -> i64 {
    let is_record_time =
        header.timestamp_type() == TimestampType::CreateTime && !header.has_delete_horizon();
    if is_record_time {
        header.max_timestamp.max(header.base_timestamp)
    } else {
        header.max_timestamp
    }
}
