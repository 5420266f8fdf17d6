//! Rebuilds a batch with another codec, or with a log append time.

use bytes::Bytes;

use super::codec::Encoder;
use super::header::BATCH_HEADER_BYTES;
use super::{
    BatchHeader, Compression, NO_TIMESTAMP, RecordError, RecordReader, TimestampType, builder,
};

/// The options of [`RecordReader::recompress`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Recompress {
    /// The codec of the new batch.
    pub to: Compression,
    /// The codec's level, or its default.
    pub level: Option<i32>,
    /// The log append time of all records in Unix ms; none keeps their create times.
    pub log_append_time_ms: Option<i64>,
    /// The largest size of the new batch.
    pub max_batch_bytes: usize,
}

impl RecordReader<'_> {
    /// Rebuilds the batch with another codec and, if asked for, a log append time. This may block even for an uncompressed batch.
    ///
    /// Offsets, their deltas, the leader epoch, the producer's fields, the other attributes and the
    /// encoded records stay as they are; the maximum timestamp becomes that of the records. Every
    /// record is read, so a batch that comes out is sound inside.
    ///
    /// # Errors
    /// Those of [`RecordReader`], [`RecordError::BadLevel`] and [`RecordError::Compress`]. [`RecordError::TooLarge`] as soon as the
    /// new batch exceeds its limit.
    pub fn recompress(&mut self, how: &Recompress) -> Result<Bytes, RecordError> {
        let old = *self.header();
        let mut max_timestamp = NO_TIMESTAMP;
        self.rewind();
        self.for_each_summary(|record| max_timestamp = max_timestamp.max(record.timestamp_ms))?;
        let size_bytes = self.bytes_read();
        let (timestamp_type, max_timestamp) = match how.log_append_time_ms {
            Some(time_ms) => (TimestampType::LogAppendTime, time_ms),
            None if old.record_count == 0 => (old.timestamp_type(), old.max_timestamp),
            None => (old.timestamp_type(), max_timestamp),
        };
        let header = BatchHeader {
            attributes: old.attributes_with(how.to, timestamp_type),
            max_timestamp,
            ..old
        };
        let check_size = |bytes: usize| match bytes as u64 {
            bytes if bytes > how.max_batch_bytes as u64 => Err(RecordError::TooLarge { bytes }),
            _ => Ok(()),
        };
        let stream = self.raw();
        let state_bytes = Encoder::state_bytes(how.to, how.level, size_bytes);
        stream.allow_outside(state_bytes);
        let mut bytes = vec![0; BATCH_HEADER_BYTES];
        let mut encoder = Encoder::new(how.to, how.level, size_bytes, &mut bytes)?;
        stream.take_pieces(size_bytes, |piece| {
            encoder.write(piece)?;
            check_size(encoder.output_bytes())?;
            Ok(state_bytes + encoder.output_bytes())
        })?;
        encoder.finish()?;
        check_size(bytes.len())?;
        builder::seal(header, bytes)
    }
}
