//! Parses one record, from a slice or from a stream. This is the only place that knows the rules of its fields.
//!
//! | field | type | |
//! |---|---|---|
//! | length | varint | bytes of the record after this field |
//! | attributes | i8 | written as 0; no bit has a meaning yet |
//! | timestamp delta | varlong | from the batch's base timestamp, ms; may be negative |
//! | offset delta | varint | from the batch's base offset |
//! | key length | varint | −1: no key |
//! | key | bytes | |
//! | value length | varint | −1: no value (a tombstone in a compacted topic) |
//! | value | bytes | |
//! | header count | varint | |
//! | header × count | | key length varint, key (UTF-8), value length varint (−1: no value), value |
//!
//! A key or value of length 0 is empty, not null.
//!
//! Invariant: every record's offset is inside the header's range, and above the one before.
//!
//! Each produced record passes this code. So it is always inlined, and its error is a single byte.

use std::hint::cold_path;

use super::condition::EXPECTED_OFFSET;
use super::varint::{MAX_VARINT_BYTES, MAX_VARLONG_BYTES};
use super::{BatchHeader, RecordError, TimestampType};

/// The most bytes of a record before its key length.
pub(super) const MAX_PREFIX_BYTES: usize = 2 * MAX_VARINT_BYTES + 1 + MAX_VARLONG_BYTES;

/// Why a record is malformed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Flaw {
    #[error("it extends beyond the end of the batch")]
    BeyondBatch,
    #[error("a field extends beyond the end of the record")]
    BeyondRecord,
    #[error("its length is more than that of its fields")]
    TrailingBytes,
    #[error("a length or a count is negative")]
    NegativeLength,
    #[error("a variable-length integer does not fit its type")]
    Varint,
    #[error("its offset delta must be above the one before, and at most the batch's last")]
    OffsetDelta,
    #[error("its timestamp overflows")]
    Timestamp,
}

/// The unread bytes of one record.
pub(super) trait Input {
    /// A key or a value: its bytes, or nothing if the input skips them.
    type Field: Copy;

    fn byte(&mut self) -> Result<u8, Flaw>;

    fn field(&mut self, length: usize) -> Result<Self::Field, Flaw>;

    /// As [`Input::field`], for the key of the record.
    #[inline(always)]
    fn key(&mut self, length: usize) -> Result<Self::Field, Flaw> {
        self.field(length)
    }

    /// Reads as many bytes as `expected` has, and compares them.
    fn equals(&mut self, expected: &[u8]) -> Result<bool, Flaw>;

    /// The unread bytes.
    fn rest(&self) -> Self::Field;

    fn is_at_end(&self) -> bool;

    /// Reads a variable-length integer with at most `bits` bits; see [`super::varint`].
    #[inline(always)]
    fn zigzag(&mut self, bits: u32) -> Result<i64, Flaw> {
        let raw = self.unsigned(bits)?;
        Ok((raw >> 1).cast_signed() ^ -(raw & 1).cast_signed())
    }

    /// Reads a variable-length integer, and leaves its sign in the lowest bit.
    #[inline(always)]
    fn unsigned(&mut self, bits: u32) -> Result<u64, Flaw> {
        let mut raw = u64::from(self.byte()?);
        if raw >= 0x80 {
            let mut byte = u64::from(self.byte()?);
            raw = (raw & 0x7f) | (byte << 7);
            let mut shift = 14;
            while byte >= 0x80 {
                cold_path();
                byte = u64::from(self.byte()?);
                if bits - shift < 7 && byte >> (bits - shift) != 0 {
                    return Err(Flaw::Varint);
                }
                raw = (raw & !(1 << shift)) | (byte << shift);
                shift += 7;
            }
        }
        Ok(raw)
    }

    #[inline(always)]
    fn length(&mut self) -> Result<usize, Flaw> {
        self.nullable_length()?.ok_or(Flaw::NegativeLength)
    }

    #[inline(always)]
    fn nullable_length(&mut self) -> Result<Option<usize>, Flaw> {
        match self.unsigned(i32::BITS)? {
            even if even & 1 == 0 => Ok(Some((even >> 1) as usize)),
            // −1
            1 => Ok(None),
            _ => Err(Flaw::NegativeLength),
        }
    }

    #[inline(always)]
    fn nullable_field(&mut self) -> Result<Option<Self::Field>, Flaw> {
        match self.nullable_length()? {
            Some(length) => self.field(length).map(Some),
            None => Ok(None),
        }
    }
}

impl<'a> Input for &'a [u8] {
    type Field = &'a [u8];

    #[inline(always)]
    fn byte(&mut self) -> Result<u8, Flaw> {
        let [byte, rest @ ..] = *self else {
            return Err(Flaw::BeyondRecord);
        };
        *self = rest;
        Ok(*byte)
    }

    #[inline(always)]
    fn field(&mut self, length: usize) -> Result<&'a [u8], Flaw> {
        let (field, rest) = self.split_at_checked(length).ok_or(Flaw::BeyondRecord)?;
        *self = rest;
        Ok(field)
    }

    #[inline(always)]
    fn equals(&mut self, expected: &[u8]) -> Result<bool, Flaw> {
        Ok(self.field(expected.len())? == expected)
    }

    #[inline(always)]
    fn rest(&self) -> &'a [u8] {
        self
    }

    #[inline(always)]
    fn is_at_end(&self) -> bool {
        self.is_empty()
    }
}

/// What is known about a record without its key, value and headers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordSummary {
    /// The record's offset in its log.
    pub offset: i64,
    /// The record's timestamp in Unix ms.
    pub timestamp_ms: i64,
    /// Whether it has a key. An empty key is a key.
    pub has_key: bool,
    /// Whether it has a value. An empty value is a value.
    pub has_value: bool,
    /// Whether it has the header [`EXPECTED_OFFSET`].
    pub has_condition: bool,
    /// Bytes of the record before compression, its length field included.
    pub encoded_bytes: usize,
}

/// A parsed record. `F` is an [`Input::Field`].
#[derive(Debug, Clone, Copy)]
pub(super) struct Parsed<F> {
    pub(super) summary: RecordSummary,
    pub(super) key: Option<F>,
    pub(super) value: Option<F>,
    pub(super) header_count: usize,
    pub(super) headers: F,
    /// The encoded key, value and headers.
    pub(super) content: F,
}

/// Parses the records of one batch in order. An error leaves it unchanged.
#[derive(Debug, Clone, Copy)]
pub(super) struct Parser {
    base_offset: i64,
    last_offset_delta: i64,
    base_timestamp: i64,
    log_append_time_ms: Option<i64>,
    record_count: i32,
    /// The position of the next record in the batch.
    index: i32,
    /// The smallest offset delta that the next record may have.
    min_delta: i64,
}

impl Parser {
    pub(super) fn new(header: &BatchHeader) -> Self {
        let is_append_time = header.timestamp_type() == TimestampType::LogAppendTime;
        Self {
            base_offset: header.base_offset,
            last_offset_delta: header.last_offset_delta.into(),
            base_timestamp: header.base_timestamp,
            log_append_time_ms: is_append_time.then_some(header.max_timestamp),
            record_count: header.record_count,
            index: 0,
            min_delta: 0,
        }
    }

    /// The number of records that the header still promises.
    #[inline(always)]
    pub(super) fn remaining(&self) -> i32 {
        self.record_count - self.index
    }

    /// Parses the record at the start of `bytes`, and removes it from them.
    #[inline(always)]
    pub(super) fn take<'a>(&mut self, bytes: &mut &'a [u8]) -> Result<Parsed<&'a [u8]>, Flaw> {
        let mut rest = *bytes;
        let length = record_length(&mut rest)?;
        let (mut body, rest) = rest.split_at_checked(length).ok_or(Flaw::BeyondBatch)?;
        let parsed = self.body(&mut body, bytes.len() - rest.len())?;
        *bytes = rest;
        Ok(parsed)
    }

    /// Parses what follows the length field of a record.
    #[inline(always)]
    pub(super) fn body<I: Input>(
        &mut self,
        input: &mut I,
        encoded_bytes: usize,
    ) -> Result<Parsed<I::Field>, Flaw> {
        let timestamp_ms = self.timestamp(input)?;
        let offset_delta = self.offset_delta(input)?;
        let content = input.rest();
        let key = match input.nullable_length()? {
            Some(length) => Some(input.key(length)?),
            None => None,
        };
        let value = input.nullable_field()?;
        let header_count = input.length()?;
        let (headers, mut has_condition) = (input.rest(), false);
        for _ in 0..header_count {
            // It keeps the registers for the fields that every record has.
            cold_path();
            let key_length = input.length()?;
            if key_length == EXPECTED_OFFSET.len() {
                has_condition |= input.equals(EXPECTED_OFFSET.as_bytes())?;
            } else {
                input.field(key_length)?;
            }
            input.nullable_field()?;
        }
        if !input.is_at_end() {
            return Err(Flaw::TrailingBytes);
        }
        self.index += 1;
        self.min_delta = offset_delta + 1;
        Ok(Parsed {
            summary: RecordSummary {
                offset: self.base_offset + offset_delta,
                timestamp_ms,
                has_key: key.is_some(),
                has_value: value.is_some(),
                has_condition,
                encoded_bytes,
            },
            key,
            value,
            header_count,
            headers,
            content,
        })
    }

    /// The offset of the record whose first bytes these are.
    pub(super) fn peek_offset(&self, mut bytes: &[u8]) -> Result<i64, Flaw> {
        record_length(&mut bytes)?;
        self.timestamp(&mut bytes)?;
        Ok(self.base_offset + self.offset_delta(&mut bytes)?)
    }

    #[inline(always)]
    fn offset_delta(&self, input: &mut impl Input) -> Result<i64, Flaw> {
        let delta = input.zigzag(i32::BITS)?;
        if delta < self.min_delta || delta > self.last_offset_delta {
            return Err(Flaw::OffsetDelta);
        }
        Ok(delta)
    }

    /// Reads the attributes and the timestamp delta. Returns the timestamp in Unix ms.
    #[inline(always)]
    pub(super) fn timestamp(&self, input: &mut impl Input) -> Result<i64, Flaw> {
        input.byte()?;
        let delta = input.zigzag(i64::BITS)?;
        match self.log_append_time_ms {
            Some(time_ms) => Ok(time_ms),
            None => self
                .base_timestamp
                .checked_add(delta)
                .ok_or(Flaw::Timestamp),
        }
    }

    /// The error for a flaw of the next record.
    #[cold]
    pub(super) fn error(&self, flaw: Flaw) -> RecordError {
        RecordError::BadRecord {
            index: self.index,
            reason: flaw.to_string(),
        }
    }
}

/// Reads the length field of a record.
#[inline(always)]
pub(super) fn record_length(bytes: &mut &[u8]) -> Result<usize, Flaw> {
    bytes.length().map_err(|flaw| match flaw {
        Flaw::BeyondRecord => Flaw::BeyondBatch,
        other => other,
    })
}

/// The error for a batch whose data continues after the records that its header counts.
#[cold]
pub(super) fn trailing_bytes() -> RecordError {
    RecordError::Inconsistent("bytes follow the last record".into())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::record::varint::{read_varint, read_varlong};

    proptest! {
        #[test]
        fn integers_are_those_of_the_varint_module(
            mut bytes in prop::collection::vec(any::<u8>(), 0..12),
            continued in 0usize..12,
            last in prop::sample::select(vec![0, 1, 2, 0x0f, 0x10, 0x7f]),
        ) {
            bytes.iter_mut().take(continued).for_each(|byte| *byte |= 0x80);
            if let Some(byte) = bytes.get_mut(continued) {
                *byte = last;
            }
            let read = |bits| {
                let mut rest = &bytes[..];
                let value = rest.zigzag(bits).ok()?;
                Some((value, bytes.len() - rest.len()))
            };
            let varint = read_varint(&bytes).ok().map(|(value, used)| (value.into(), used));
            prop_assert_eq!(read(32), varint);
            prop_assert_eq!(read(64), read_varlong(&bytes).ok());
        }
    }
}
