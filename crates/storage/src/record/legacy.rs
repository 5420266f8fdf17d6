//! Converts Kafka's messages of the magic 0 and 1, from before its version 0.11, to batches with the same offsets.
//!
//! | bytes | field | |
//! |---|---|---|
//! | 8 | offset | |
//! | 4 | length | of the rest |
//! | 4 | checksum | CRC-32 of the rest |
//! | 1 | magic | 0 or 1 |
//! | 1 | attributes | bits 0–2 the codec, 3 the type of the timestamp |
//! | 8 | timestamp | only with the magic 1 |
//! | 4 + n | key, and then value | the length -1 is null |
//!
//! A message with a codec is a *wrapper*. Its value has further messages, and it has the offset of the last one. With the magic 1
//! their offsets are relative.

use bytes::{Buf as _, Bytes};

use super::header::MAGIC_OFFSET;
use super::stream::Stream;
use super::{
    BatchBuilder, Compression, DEFAULT_MAX_UNCOMPRESSED_BYTES, LOG_OVERHEAD_BYTES, NO_TIMESTAMP,
    RecordError,
};

const LOG_APPEND_TIME_BIT: u8 = 8;

/// A batch of uncompressed messages ends when it has this size.
const BATCH_BYTES: usize = 64 << 10;

struct Message {
    offset: i64,
    magic: u8,
    codec: Compression,
    timestamp_ms: i64,
    /// Whether the broker has set the timestamp.
    is_append_time: bool,
    key: Option<Bytes>,
    value: Option<Bytes>,
}

/// Whether the bytes begin with a message of these formats.
pub fn is_next(bytes: &[u8]) -> bool {
    matches!(bytes.get(MAGIC_OFFSET), Some(0 | 1))
}

/// Takes a wrapper or some uncompressed messages from the front, and returns them as one batch. The latter are all before the
/// offset `boundary`, or none is. Returns `None` if the first message is incomplete.
///
/// # Errors
/// When a message is damaged.
pub fn convert_first(bytes: &mut Bytes, boundary: i64) -> Result<Option<Bytes>, RecordError> {
    let Some(first) = Message::split_first(bytes)? else {
        return Ok(None);
    };
    if first.codec != Compression::None {
        return convert_wrapper(&first).map(Some);
    }
    let mut builder = first.builder(first.offset);
    first.push(&mut builder, first.offset)?;
    while builder.estimated_bytes() < BATCH_BYTES && is_next(bytes) {
        let mut rest = bytes.clone();
        let Some(next) = Message::split_first(&mut rest)? else {
            break;
        };
        let fits = next.codec == Compression::None
            && next.append_time() == first.append_time()
            && (next.offset < boundary) == (first.offset < boundary)
            && next.offset.saturating_sub(first.offset) < i32::MAX.into();
        if !fits {
            break;
        }
        next.push(&mut builder, first.offset)?;
        *bytes = rest;
    }
    builder.build().map(Some)
}

/// Reads the messages twice, so that it need not keep them.
fn convert_wrapper(wrapper: &Message) -> Result<Bytes, RecordError> {
    let packed = wrapper.value.as_deref().unwrap_or_default();
    let mut stream = Stream::new(wrapper.codec, packed, DEFAULT_MAX_UNCOMPRESSED_BYTES);
    let mut range = None;
    while let Some(Message { offset, .. }) = next_wrapped(&mut stream)? {
        range = Some((range.map_or(offset, |(first, _)| first), offset));
    }
    let (first, last) = range.ok_or_else(|| damaged("wraps nothing"))?;
    let base = match wrapper.magic {
        0 => Some(first),
        _ => wrapper
            .offset
            .checked_sub(last)
            .and_then(|shift| shift.checked_add(first)),
    };
    let base = base
        .filter(|base| *base >= 0)
        .ok_or_else(|| damaged("wraps messages with negative offsets"))?;
    let mut builder = wrapper.builder(base);
    // The builder collects the records before it compresses them.
    stream.allow_outside(stream.position());
    stream.rewind();
    while let Some(message) = next_wrapped(&mut stream)? {
        message.push(&mut builder, first)?;
    }
    builder.build()
}

fn next_wrapped(stream: &mut Stream<'_>) -> Result<Option<Message>, RecordError> {
    if !stream.fill(1)? {
        return Ok(None);
    }
    stream.fill(LOG_OVERHEAD_BYTES)?;
    let length = stream.available().get(size_of::<i64>()..LOG_OVERHEAD_BYTES);
    let size_bytes = LOG_OVERHEAD_BYTES + length.map_or(0, |mut it| it.get_u32() as usize);
    let mut message = None;
    if stream.fill(size_bytes)? {
        stream.allow_outside(size_bytes);
        message = Message::split_first(&mut Bytes::copy_from_slice(stream.take(size_bytes)))?;
    }
    let plain = message.filter(|it| it.codec == Compression::None);
    plain
        .map(Some)
        .ok_or_else(|| damaged("wraps no whole plain messages"))
}

fn damaged(fault: &str) -> RecordError {
    RecordError::Inconsistent(format!("a message of an old format {fault}"))
}

impl Message {
    fn split_first(bytes: &mut Bytes) -> Result<Option<Self>, RecordError> {
        let Some(mut head) = bytes.get(..LOG_OVERHEAD_BYTES) else {
            return Ok(None);
        };
        let (offset, length) = (head.get_i64(), head.get_u32() as usize);
        if bytes.len() - LOG_OVERHEAD_BYTES < length {
            return Ok(None);
        }
        bytes.advance(LOG_OVERHEAD_BYTES);
        let mut rest = bytes.split_to(length);
        let short = |_| damaged("is too short");
        let (stored, actual) = (rest.try_get_u32().map_err(short)?, crc32fast::hash(&rest));
        if stored != actual {
            return Err(RecordError::CrcMismatch { stored, actual });
        }
        let [magic, attributes] = rest.try_get_u16().map_err(short)?.to_be_bytes();
        let message = Self {
            offset,
            magic,
            codec: Compression::from_attributes(attributes.into())?,
            timestamp_ms: match magic {
                0 => NO_TIMESTAMP,
                _ => rest.try_get_i64().map_err(short)?,
            },
            is_append_time: magic == 1 && attributes & LOG_APPEND_TIME_BIT != 0,
            key: nullable(&mut rest)?,
            value: nullable(&mut rest)?,
        };
        match magic <= 1 && offset >= 0 && rest.is_empty() {
            true => Ok(Some(message)),
            false => Err(damaged("has a wrong magic, offset or length")),
        }
    }

    fn append_time(&self) -> Option<i64> {
        self.is_append_time.then_some(self.timestamp_ms)
    }

    /// Begins a batch with the codec and the type of timestamps of this message.
    fn builder(&self, base_offset: i64) -> BatchBuilder {
        let builder = BatchBuilder::new()
            .compression(self.codec, None)
            .base_offset(base_offset);
        match self.append_time() {
            Some(time_ms) => builder.log_append_time(time_ms),
            None => builder,
        }
    }

    /// `first` is the offset that the first message of the batch has.
    fn push(&self, builder: &mut BatchBuilder, first: i64) -> Result<(), RecordError> {
        let delta = i32::try_from(self.offset - first)
            .map_err(|_| damaged("is too far from the one before"))?;
        builder.push_at(
            delta,
            self.timestamp_ms,
            self.key.as_deref(),
            self.value.as_deref(),
            &[],
        )
    }
}

fn nullable(rest: &mut Bytes) -> Result<Option<Bytes>, RecordError> {
    match rest.try_get_i32().map(usize::try_from) {
        Ok(Err(_)) => Ok(None),
        Ok(Ok(length)) if length <= rest.len() => Ok(Some(rest.split_to(length))),
        _ => Err(damaged("is too short")),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use bytes::BufMut as _;

    use super::*;
    use crate::record::Batch;

    /// A message without a key. With the magic 1, its timestamp is 100 above its offset.
    fn message(offset: i64, magic: u8, attributes: u8, value: &[u8]) -> Vec<u8> {
        let mut rest = vec![magic, attributes];
        if magic == 1 {
            rest.put_i64(offset + 100);
        }
        rest.put_i32(-1);
        rest.put_i32(value.len() as i32);
        rest.extend(value);
        let (length, checksum) = (rest.len() as u32 + 4, crc32fast::hash(&rest));
        [
            &offset.to_be_bytes()[..],
            &length.to_be_bytes(),
            &checksum.to_be_bytes(),
            &rest,
        ]
        .concat()
    }

    fn wrapper(offset: i64, magic: u8, attributes: u8, inner: &[i64]) -> Vec<u8> {
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        for offset in inner {
            gzip.write_all(&message(*offset, magic, 0, b"v")).unwrap();
        }
        message(offset, magic, attributes | 1, &gzip.finish().unwrap())
    }

    /// Returns the offsets and timestamps of each batch.
    fn convert(bytes: &[u8], boundary: i64) -> Result<Vec<Vec<(i64, i64)>>, RecordError> {
        let (mut bytes, mut batches) = (Bytes::copy_from_slice(bytes), Vec::new());
        while let Some(batch) = convert_first(&mut bytes, boundary)? {
            let batch = Batch::from_bytes(batch)?;
            batch.verify_crc()?;
            let records = batch
                .records()?
                .map(|it| it.map(|it| (it.offset, it.timestamp_ms)));
            batches.push(records.collect::<Result<_, _>>()?);
        }
        Ok(batches)
    }

    #[test]
    fn messages_keep_their_offsets_and_timestamps() {
        let plain = [3, 4, 9].map(|offset| message(offset, 1, 0, b"v")).concat();
        let all = [
            plain,
            wrapper(20, 1, 0, &[1, 4]),
            wrapper(22, 1, 8, &[0, 1]),
            wrapper(30, 0, 0, &[25, 30]),
            message(31, 0, 0, b""),
        ]
        .concat();
        let expected = [
            vec![(3, 103)],
            vec![(4, 104), (9, 109)],
            vec![(17, 101), (20, 104)],
            vec![(21, 122), (22, 122)],
            vec![(25, -1), (30, -1)],
            vec![(31, -1)],
        ];
        assert_eq!(convert(&all, 4).unwrap(), expected);
        assert_eq!(convert(&all[..all.len() - 1], 4).unwrap(), expected[..5]);
    }

    #[test]
    fn damage_is_refused_and_never_panics() {
        for wrong in [
            wrapper(5, 1, 0, &[]),
            wrapper(1, 1, 0, &[0, 9]),
            wrapper(9, 1, 0, &[3, 2]),
            message(0, 1, 7, b""),
        ] {
            convert(&wrong, 0).unwrap_err();
        }
        let sound = [message(3, 1, 0, b"v"), wrapper(20, 1, 0, &[1, 4])].concat();
        for bit in 0..sound.len() * 8 {
            let mut bytes = sound.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert_ne!(convert(&bytes, 0).ok(), convert(&sound, 0).ok());
        }
    }
}
