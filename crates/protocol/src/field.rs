//! The primitive encodings of Kafka's protocol: numbers, texts, bytes, arrays and tagged fields.
//!
//! A *plain* message has lengths of two bytes (texts) or four (everything else). A *flexible* one has
//! lengths of variable size, one more than the length so that 0 is null, and each struct in it ends with
//! tagged fields. Signed variable-length integers occur in records only: `dlog-storage` has those.
//!
//! Invariants: every length and count is checked against the remaining bytes before it is used. An error names the field.

use bytes::{BufMut, Bytes, BytesMut};
use thiserror::Error;
use uuid::Uuid;

/// A field cannot be read or written.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum FieldError {
    /// The bytes end inside the field.
    #[error("{field}: needs {needed} bytes, {left} are left")]
    Truncated {
        /// The field.
        field: &'static str,
        /// Bytes it needs.
        needed: usize,
        /// Bytes that remain.
        left: usize,
    },
    /// A length or count is negative, or larger than the bytes that follow could hold.
    #[error("{field}: length {length} is not possible here")]
    BadLength {
        /// The field.
        field: &'static str,
        /// The length found.
        length: i64,
    },
    /// The field must have a value.
    #[error("{field}: must not be null")]
    Null {
        /// The field.
        field: &'static str,
    },
    /// A text is not UTF-8.
    #[error("{field}: not UTF-8")]
    NotUtf8 {
        /// The field.
        field: &'static str,
    },
    /// All arrays together are too long.
    #[error("more than {limit} elements in one message")]
    TooManyElements {
        /// The limit.
        limit: usize,
    },
}

/// Result of reading or writing a field.
pub type Result<T, E = FieldError> = std::result::Result<T, E>;

/// Appends an unsigned integer of variable length: seven bits a byte, the low ones first.
#[inline]
pub fn put_varint(out: &mut impl BufMut, mut value: usize) {
    while value >= 0x80 {
        out.put_u8((value & 0x7f) as u8 | 0x80);
        value >>= 7;
    }
    out.put_u8(value as u8);
}

/// Reads fields off the front of a message.
#[derive(Debug, Clone)]
pub struct FieldReader<'a> {
    rest: &'a [u8],
    is_flexible: bool,
}

impl<'a> FieldReader<'a> {
    /// For a message without tagged fields.
    pub fn plain(bytes: &'a [u8]) -> Self {
        Self {
            rest: bytes,
            is_flexible: false,
        }
    }

    /// For a message with tagged fields.
    pub fn flexible(bytes: &'a [u8]) -> Self {
        Self {
            rest: bytes,
            is_flexible: true,
        }
    }

    /// Whether what follows has tagged fields: a stored message begins with its version, which says so.
    pub fn set_flexible(&mut self, is_flexible: bool) {
        self.is_flexible = is_flexible;
    }

    /// Whether structs end with tagged fields.
    pub fn is_flexible(&self) -> bool {
        self.is_flexible
    }

    /// The bytes that have not been read.
    pub fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// The next `len` bytes.
    #[inline]
    pub fn raw(&mut self, len: usize, field: &'static str) -> Result<&'a [u8]> {
        let Some((taken, rest)) = self.rest.split_at_checked(len) else {
            return Err(FieldError::Truncated {
                field,
                needed: len,
                left: self.rest.len(),
            });
        };
        self.rest = rest;
        Ok(taken)
    }

    #[inline]
    fn array<const N: usize>(&mut self, field: &'static str) -> Result<[u8; N]> {
        let mut bytes = [0; N];
        bytes.copy_from_slice(self.raw(N, field)?);
        Ok(bytes)
    }

    /// One byte that is 0 or not.
    pub fn bool(&mut self, field: &'static str) -> Result<bool> {
        Ok(self.i8(field)? != 0)
    }

    /// One byte.
    pub fn i8(&mut self, field: &'static str) -> Result<i8> {
        Ok(i8::from_be_bytes(self.array(field)?))
    }

    /// Two bytes.
    pub fn i16(&mut self, field: &'static str) -> Result<i16> {
        Ok(i16::from_be_bytes(self.array(field)?))
    }

    /// Four bytes.
    #[inline]
    pub fn i32(&mut self, field: &'static str) -> Result<i32> {
        Ok(i32::from_be_bytes(self.array(field)?))
    }

    /// Eight bytes.
    #[inline]
    pub fn i64(&mut self, field: &'static str) -> Result<i64> {
        Ok(i64::from_be_bytes(self.array(field)?))
    }

    /// Sixteen bytes.
    pub fn uuid(&mut self, field: &'static str) -> Result<Uuid> {
        Ok(Uuid::from_bytes(self.array(field)?))
    }

    /// An unsigned integer of variable length, of at most 32 bits.
    #[inline]
    pub fn varint(&mut self, field: &'static str) -> Result<u32> {
        let mut value = 0_u64;
        for shift in [0, 7, 14, 21, 28] {
            let [byte] = self.array(field)?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return u32::try_from(value).map_err(|_| bad_length(field, value as i64));
            }
        }
        Err(bad_length(field, value as i64))
    }

    /// A length or count, `None` for null. `is_wide`: a plain one has four bytes, not two.
    #[inline]
    fn len(&mut self, is_wide: bool, field: &'static str) -> Result<Option<usize>> {
        let len = match (self.is_flexible, is_wide) {
            (true, _) => i64::from(self.varint(field)?) - 1,
            (false, true) => i64::from(self.i32(field)?),
            (false, false) => i64::from(self.i16(field)?),
        };
        match usize::try_from(len) {
            Ok(len) => Ok(Some(len)),
            Err(_) if len == -1 => Ok(None),
            Err(_) => Err(bad_length(field, len)),
        }
    }

    /// The bytes of a text, without a check for UTF-8; `None` for null.
    pub(crate) fn opt_text(&mut self, field: &'static str) -> Result<Option<&'a [u8]>> {
        let len = self.len(false, field)?;
        len.map(|len| self.raw(len, field)).transpose()
    }

    /// A text that may be null.
    pub fn opt_str(&mut self, field: &'static str) -> Result<Option<&'a str>> {
        let text = self.opt_text(field)?.map(std::str::from_utf8);
        text.transpose().map_err(|_| FieldError::NotUtf8 { field })
    }

    /// A text.
    pub fn str(&mut self, field: &'static str) -> Result<&'a str> {
        self.opt_str(field)?.ok_or(FieldError::Null { field })
    }

    /// Bytes that may be null.
    pub fn opt_bytes(&mut self, field: &'static str) -> Result<Option<&'a [u8]>> {
        let len = self.len(true, field)?;
        len.map(|len| self.raw(len, field)).transpose()
    }

    /// Bytes.
    pub fn bytes(&mut self, field: &'static str) -> Result<&'a [u8]> {
        self.opt_bytes(field)?.ok_or(FieldError::Null { field })
    }

    /// The count of an array that may be null and whose elements have at least `element_bytes` each.
    pub fn opt_count(
        &mut self,
        element_bytes: usize,
        field: &'static str,
    ) -> Result<Option<usize>> {
        let count = self.len(true, field)?;
        match count.map(|count| count.checked_mul(element_bytes.max(1))) {
            Some(bytes) if bytes.is_none_or(|bytes| bytes > self.rest.len()) => {
                Err(bad_length(field, count.map_or(-1, |count| count as i64)))
            }
            _ => Ok(count),
        }
    }

    /// The count of an array whose elements have at least `element_bytes` each.
    pub fn count(&mut self, element_bytes: usize, field: &'static str) -> Result<usize> {
        self.opt_count(element_bytes, field)?
            .ok_or(FieldError::Null { field })
    }

    /// An array of structs that may be null. `element` reads the fields of one struct, without the tagged fields at its end,
    /// which are skipped.
    pub fn opt_structs<T>(
        &mut self,
        field: &'static str,
        mut element: impl FnMut(&mut Self) -> Result<T>,
    ) -> Result<Option<Vec<T>>> {
        let count = self.opt_count(1, field)?;
        // Collecting results reserves nothing, so a false count costs no memory.
        let structs = count.map(|count| {
            let one = |_| {
                let value = element(self)?;
                self.end()?;
                Ok(value)
            };
            (0..count).map(one).collect()
        });
        structs.transpose()
    }

    /// An array of structs.
    pub fn structs<T>(
        &mut self,
        field: &'static str,
        element: impl FnMut(&mut Self) -> Result<T>,
    ) -> Result<Vec<T>> {
        self.opt_structs(field, element)?
            .ok_or(FieldError::Null { field })
    }

    /// An array of numbers or texts.
    pub fn values<T>(
        &mut self,
        field: &'static str,
        mut element: impl FnMut(&mut Self, &'static str) -> Result<T>,
    ) -> Result<Vec<T>> {
        let count = self.count(1, field)?;
        (0..count).map(|_| element(self, field)).collect()
    }

    /// Calls `visit(tag, content)` for each tagged field at the end of a struct; a plain message has none.
    pub fn tagged(&mut self, mut visit: impl FnMut(u32, &'a [u8]) -> Result<()>) -> Result<()> {
        if !self.is_flexible {
            return Ok(());
        }
        for _ in 0..self.varint("tagged fields")? {
            let tag = self.varint("tag")?;
            let len = self.varint("tagged field")? as usize;
            visit(tag, self.raw(len, "tagged field")?)?;
        }
        Ok(())
    }

    /// Ends a struct: skips its tagged fields.
    #[inline]
    pub fn end(&mut self) -> Result<()> {
        self.tagged(|_, _| Ok(()))
    }
}

fn bad_length(field: &'static str, length: i64) -> FieldError {
    FieldError::BadLength { field, length }
}

/// Writes fields behind one another.
///
/// If a value is too long for its length field, [`FieldWriter::finish`] returns the error.
#[derive(Debug)]
pub struct FieldWriter {
    bytes: BytesMut,
    is_flexible: bool,
    fault: Option<FieldError>,
}

impl FieldWriter {
    /// For a message without tagged fields, with room for `bytes` bytes.
    pub fn plain(bytes: usize) -> Self {
        Self {
            bytes: BytesMut::with_capacity(bytes),
            is_flexible: false,
            fault: None,
        }
    }

    /// For a message with tagged fields, with room for `bytes` bytes.
    pub fn flexible(bytes: usize) -> Self {
        Self {
            is_flexible: true,
            ..Self::plain(bytes)
        }
    }

    /// As [`FieldReader::set_flexible`].
    pub fn set_flexible(&mut self, is_flexible: bool) {
        self.is_flexible = is_flexible;
    }

    /// The written bytes.
    ///
    /// # Errors
    /// The first field that was too long.
    pub fn finish(self) -> Result<Bytes> {
        self.finish_mut().map(BytesMut::freeze)
    }

    /// As [`Self::finish`], for a frame whose length is still to be filled in.
    pub(crate) fn finish_mut(self) -> Result<BytesMut> {
        match self.fault {
            Some(fault) => Err(fault),
            None => Ok(self.bytes),
        }
    }

    /// Bytes as they are.
    pub fn raw(&mut self, bytes: &[u8]) {
        self.bytes.put_slice(bytes);
    }

    /// One byte, 0 or 1.
    pub fn bool(&mut self, value: bool) {
        self.bytes.put_u8(value.into());
    }

    /// One byte.
    pub fn i8(&mut self, value: i8) {
        self.bytes.put_i8(value);
    }

    /// Two bytes.
    pub fn i16(&mut self, value: i16) {
        self.bytes.put_i16(value);
    }

    /// Four bytes.
    pub fn i32(&mut self, value: i32) {
        self.bytes.put_i32(value);
    }

    /// Eight bytes.
    pub fn i64(&mut self, value: i64) {
        self.bytes.put_i64(value);
    }

    /// Sixteen bytes.
    pub fn uuid(&mut self, value: Uuid) {
        self.bytes.put_slice(value.as_bytes());
    }

    /// A length or count, `None` for null. `is_wide`: a plain one has four bytes, not two.
    fn len(&mut self, len: Option<usize>, is_wide: bool, field: &'static str) {
        let most = match (self.is_flexible, is_wide) {
            (false, false) => i16::MAX as usize,
            _ => i32::MAX as usize,
        };
        if let Some(len) = len.filter(|len| *len > most) {
            let length = i64::try_from(len).unwrap_or(i64::MAX);
            self.fault.get_or_insert(bad_length(field, length));
            return;
        }
        match (self.is_flexible, is_wide) {
            (true, _) => put_varint(&mut self.bytes, len.map_or(0, |len| len + 1)),
            (false, true) => self.i32(len.map_or(-1, |len| len as i32)),
            (false, false) => self.i16(len.map_or(-1, |len| len as i16)),
        }
    }

    /// A text that may be null.
    pub fn opt_str(&mut self, value: Option<&str>, field: &'static str) {
        self.len(value.map(str::len), false, field);
        self.raw(value.unwrap_or_default().as_bytes());
    }

    /// A text.
    pub fn str(&mut self, value: &str, field: &'static str) {
        self.opt_str(Some(value), field);
    }

    /// Bytes that may be null.
    pub fn opt_bytes(&mut self, value: Option<&[u8]>, field: &'static str) {
        self.len(value.map(<[u8]>::len), true, field);
        self.raw(value.unwrap_or_default());
    }

    /// Bytes.
    pub fn bytes(&mut self, value: &[u8], field: &'static str) {
        self.opt_bytes(Some(value), field);
    }

    /// The count of an array; `None` for null.
    pub fn count(&mut self, count: Option<usize>, field: &'static str) {
        self.len(count, true, field);
    }

    /// An array of structs. `element` writes the fields of one struct, without the tagged fields at its end: the structs have
    /// none.
    pub fn structs<T>(
        &mut self,
        elements: impl ExactSizeIterator<Item = T>,
        field: &'static str,
        mut element: impl FnMut(&mut Self, T),
    ) {
        self.count(Some(elements.len()), field);
        for one in elements {
            element(self, one);
            self.end();
        }
    }

    /// An array of numbers or texts.
    pub fn values<T>(
        &mut self,
        elements: impl ExactSizeIterator<Item = T>,
        field: &'static str,
        mut element: impl FnMut(&mut Self, T),
    ) {
        self.count(Some(elements.len()), field);
        for one in elements {
            element(self, one);
        }
    }

    /// The tagged fields at the end of a struct, by ascending tag. A plain message cannot have any.
    pub fn tagged(&mut self, fields: &[(u32, &[u8])]) {
        debug_assert!(fields.is_sorted_by_key(|(tag, _)| tag), "tags ascend");
        if !self.is_flexible {
            debug_assert!(fields.is_empty(), "a plain message has no tagged fields");
            return;
        }
        put_varint(&mut self.bytes, fields.len());
        for (tag, content) in fields {
            put_varint(&mut self.bytes, *tag as usize);
            put_varint(&mut self.bytes, content.len());
            self.raw(content);
        }
    }

    /// The end of a struct that has no tagged fields.
    pub fn end(&mut self) {
        self.tagged(&[]);
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)] // A step that fails is a test that fails.
mod tests {
    use super::*;

    /// One of each kind.
    fn write(mut out: FieldWriter) -> Result<Bytes> {
        out.bool(true);
        out.i16(-2);
        out.i32(-4);
        out.i64(-8);
        out.uuid(Uuid::from_u128(16));
        out.str("text", "a");
        out.opt_str(None, "b");
        out.bytes(&[1; 300], "c");
        out.opt_bytes(None, "d");
        out.count(None, "e");
        out.structs([1, 2].iter(), "f", |out, value| out.i32(*value));
        out.end();
        out.finish()
    }

    fn read(mut r: FieldReader<'_>) -> Result<()> {
        assert!(r.bool("")?);
        assert_eq!((r.i16("")?, r.i32("")?, r.i64("")?), (-2, -4, -8));
        assert_eq!(r.uuid("")?, Uuid::from_u128(16));
        assert_eq!((r.str("")?, r.opt_str("")?), ("text", None));
        assert_eq!((r.bytes("")?, r.opt_bytes("")?), (&[1; 300][..], None));
        assert_eq!(r.opt_structs("", |r| r.i32(""))?, None);
        assert_eq!(r.structs("", |r| r.i32(""))?, [1, 2]);
        r.end()?;
        assert!(r.rest().is_empty());
        Ok(())
    }

    #[test]
    fn written_fields_are_read_and_every_prefix_is_refused() {
        let plain = write(FieldWriter::plain(0)).unwrap();
        read(FieldReader::plain(&plain)).unwrap();
        let flexible = write(FieldWriter::flexible(0)).unwrap();
        read(FieldReader::flexible(&flexible)).unwrap();
        for len in 0..plain.len() {
            read(FieldReader::plain(&plain[..len])).unwrap_err();
        }
        for len in 0..flexible.len() {
            read(FieldReader::flexible(&flexible[..len])).unwrap_err();
        }
    }

    #[test]
    fn unsigned_integers_have_at_most_32_bits() {
        let table: [(&[u8], Option<u32>); 7] = [
            (&[0], Some(0)),
            (&[0x7f], Some(127)),
            (&[0x80, 0x01], Some(128)),
            // Padded, as Kafka's reader takes it.
            (&[0x81, 0x00], Some(1)),
            (&[0xff, 0xff, 0xff, 0xff, 0x0f], Some(u32::MAX)),
            (&[0xff, 0xff, 0xff, 0xff, 0x1f], None),
            (&[0x80, 0x80, 0x80, 0x80, 0x80, 0x00], None),
        ];
        for (bytes, value) in table {
            assert_eq!(FieldReader::flexible(bytes).varint("").ok(), value);
        }
        for value in [0, 127, 128, 16_383, 16_384, u32::MAX] {
            let mut bytes = Vec::new();
            put_varint(&mut bytes, value as usize);
            assert_eq!(FieldReader::flexible(&bytes).varint(""), Ok(value));
        }
    }

    #[test]
    fn impossible_lengths_are_refused() {
        let huge = [0xff, 0xff, 0xff, 0xff, 0x0f, 0];
        assert!(FieldReader::flexible(&huge).bytes("x").is_err());
        assert!(FieldReader::flexible(&huge).count(1, "x").is_err());
        assert!(
            FieldReader::flexible(&huge)
                .structs("x", |_| Ok(()))
                .is_err()
        );
        let negative = [0xff, 0xff, 0xff, 0xfe];
        assert_eq!(
            FieldReader::plain(&negative).opt_bytes("x"),
            Err(bad_length("x", -2))
        );
        let null = [0xff; 4];
        assert_eq!(
            FieldReader::plain(&null).bytes("x"),
            Err(FieldError::Null { field: "x" })
        );
        // Four elements of two bytes do not fit seven.
        let count = [0, 0, 0, 4, 0, 0, 0, 0, 0, 0, 0];
        assert!(FieldReader::plain(&count).count(2, "x").is_err());
        assert_eq!(FieldReader::plain(&count).count(1, "x"), Ok(4));
    }

    #[test]
    fn a_text_that_is_too_long_is_an_error_at_the_end() {
        let mut out = FieldWriter::plain(0);
        out.str(&"x".repeat(40_000), "name");
        out.i32(1);
        assert_eq!(out.finish(), Err(bad_length("name", 40_000)));
    }

    #[test]
    fn tagged_fields_are_handed_out() {
        let mut out = FieldWriter::flexible(0);
        out.tagged(&[(3, b"three"), (900, b"")]);
        let bytes = out.finish().unwrap();
        let mut found = Vec::new();
        let mut reader = FieldReader::flexible(&bytes);
        reader
            .tagged(|tag, content| {
                found.push((tag, content.to_vec()));
                Ok(())
            })
            .unwrap();
        assert_eq!(found, [(3, b"three".to_vec()), (900, vec![])]);
    }
}
