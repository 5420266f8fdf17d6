//! Checks that bytes have the shape of their message, before memory is allocated for them.
//!
//! The generated decoder allocates as many elements as a count on the wire says. So every message is walked first, with a table
//! made from Kafka's own message schemas (`shapes.txt`). Every length must fit into the remaining bytes, every count must fit
//! into them at the smallest size of its elements, and the number of all elements is bounded. Decoding a valid message then takes
//! memory in proportion to its size.
//!
//! Invariants: the walk allocates nothing and ends after at most one step per byte; a message without a
//! shape is not decoded.

mod table;

use std::sync::LazyLock;

use kafka_protocol::messages::ApiKey;

use crate::{FieldError, FieldReader, ProtocolError};
use table::TABLE;

/// Most array elements and tagged fields in one request.
pub const MAX_REQUEST_ELEMENTS: usize = 500_000;

/// Most array elements and tagged fields in one response.
pub const MAX_RESPONSE_ELEMENTS: usize = 16_000_000;

/// Versions of a message, both ends included.
#[derive(Clone, Copy, Debug)]
struct Versions {
    min: i16,
    max: i16,
}

impl Versions {
    const NONE: Self = Self { min: 1, max: 0 };

    fn has(self, version: i16) -> bool {
        (self.min..=self.max).contains(&version)
    }
}

/// The type of a field.
#[derive(Debug)]
enum Kind {
    /// A fixed number of bytes.
    Fixed(usize),
    /// Text: a length of 2 bytes, or a variable one.
    String,
    /// Bytes or records: a length of 4 bytes, or a variable one.
    Bytes,
    /// An array: a count, and this number of elements.
    Array(Box<Kind>),
    /// Fields.
    Struct(Vec<Field>),
}

/// A field of a message, for all versions.
#[derive(Debug)]
struct Field {
    name: &'static str,
    kind: Kind,
    /// The versions that have the field.
    versions: Versions,
    /// The versions in which it may be null.
    nullable: Versions,
    /// Its tag, and the versions in which it is a tagged field.
    tag: Option<(u32, Versions)>,
}

impl Field {
    /// Its tag, if it is a tagged field in this version.
    fn tag(&self, version: i16) -> Option<u32> {
        let (tag, versions) = self.tag?;
        versions.has(version).then_some(tag)
    }

    /// Whether this version has it as a plain field, which is always present.
    fn is_plain(&self, version: i16) -> bool {
        self.versions.has(version) && self.tag(version).is_none()
    }
}

/// The shape of a message, for all versions.
#[derive(Debug)]
struct Shape {
    /// First version with variable lengths and tagged fields.
    flexible_from: i16,
    fields: Vec<Field>,
}

/// The state of a walk over a message.
struct Walk<'a> {
    reader: FieldReader<'a>,
    version: i16,
    elements: usize,
    max_elements: usize,
}

impl<'a> Walk<'a> {
    /// Fewest bytes that an element of this kind can have.
    fn min_len(&self, kind: &Kind) -> usize {
        match kind {
            Kind::Fixed(len) => *len,
            Kind::String | Kind::Bytes | Kind::Array(_) if self.reader.is_flexible() => 1,
            Kind::String => 2,
            Kind::Bytes | Kind::Array(_) => 4,
            Kind::Struct(fields) => {
                let plain = fields.iter().filter(|field| field.is_plain(self.version));
                let len: usize = plain.map(|field| self.min_len_of_field(field)).sum();
                len + usize::from(self.reader.is_flexible())
            }
        }
    }

    fn min_len_of_field(&self, field: &Field) -> usize {
        match field.kind {
            // A struct that is null is one byte.
            Kind::Struct(_) if field.nullable.has(self.version) => 1,
            _ => self.min_len(&field.kind),
        }
    }

    fn count(&mut self, more: usize) -> Result<(), FieldError> {
        self.elements = self.elements.saturating_add(more);
        if self.elements > self.max_elements {
            return Err(FieldError::TooManyElements {
                limit: self.max_elements,
            });
        }
        Ok(())
    }

    fn kind(&mut self, kind: &Kind, nullable: bool, name: &'static str) -> Result<(), FieldError> {
        let is_there = match kind {
            Kind::Fixed(len) => self.reader.raw(*len, name).map(|_| true)?,
            Kind::String => self.reader.opt_text(name)?.is_some(),
            Kind::Bytes => self.reader.opt_bytes(name)?.is_some(),
            Kind::Array(element) => self.array(element, name)?,
            Kind::Struct(_) if nullable && self.reader.i8(name)? == -1 => false,
            Kind::Struct(fields) => self.fields(fields).map(|()| true)?,
        };
        if is_there || nullable {
            Ok(())
        } else {
            Err(FieldError::Null { field: name })
        }
    }

    /// Returns `false` for null.
    fn array(&mut self, element: &Kind, name: &'static str) -> Result<bool, FieldError> {
        let min_len = self.min_len(element);
        let Some(count) = self.reader.opt_count(min_len, name)? else {
            return Ok(false);
        };
        self.count(count)?;
        // A fetch may list thousands of partitions. Such elements are skipped whole unless they have tagged fields.
        let is_fixed = count > 1 && self.is_struct_of_numbers(element);
        for _ in 0..count {
            let last = is_fixed.then(|| self.reader.rest().get(min_len.checked_sub(1)?));
            match last.flatten() {
                Some(tags) if *tags == 0 || !self.reader.is_flexible() => {
                    self.reader.raw(min_len, name)?;
                }
                _ => self.kind(element, false, name)?,
            }
        }
        Ok(true)
    }

    fn is_struct_of_numbers(&self, kind: &Kind) -> bool {
        let is_number = |field: &Field| matches!(field.kind, Kind::Fixed(_));
        matches!(kind, Kind::Struct(fields) if fields.iter().all(|it| is_number(it) || !it.is_plain(self.version)))
    }

    fn field(&mut self, field: &Field) -> Result<(), FieldError> {
        self.kind(&field.kind, field.nullable.has(self.version), field.name)
    }

    fn fields(&mut self, fields: &[Field]) -> Result<(), FieldError> {
        let version = self.version;
        for field in fields.iter().filter(|field| field.is_plain(version)) {
            self.field(field)?;
        }
        // Copy the reader, because the walk also enters the content of known tagged fields.
        let mut reader = self.reader.clone();
        reader.tagged(|tag, content| self.tagged(fields, tag, content))?;
        self.reader = reader;
        Ok(())
    }

    fn tagged(&mut self, fields: &[Field], tag: u32, content: &'a [u8]) -> Result<(), FieldError> {
        self.count(1)?;
        let known = fields
            .iter()
            .find(|field| field.tag(self.version) == Some(tag));
        let Some(field) = known else {
            return Ok(());
        };
        self.reader = FieldReader::flexible(content);
        self.field(field)?;
        match self.reader.rest().len() {
            0 => Ok(()),
            left => Err(FieldError::BadLength {
                field: field.name,
                length: left as i64,
            }),
        }
    }
}

impl Shape {
    /// Walks a message, and returns the bytes after it.
    fn walk<'a>(
        &self,
        version: i16,
        bytes: &'a [u8],
        max_elements: usize,
    ) -> Result<&'a [u8], FieldError> {
        let mut reader = FieldReader::plain(bytes);
        reader.set_flexible(version >= self.flexible_from);
        let mut walk = Walk {
            reader,
            version,
            elements: 0,
            max_elements,
        };
        walk.fields(&self.fields)?;
        Ok(walk.reader.rest())
    }
}

/// Checks the body of a request.
///
/// # Errors
/// [`ProtocolError::Malformed`].
pub fn check_request(api: ApiKey, version: i16, body: &[u8]) -> Result<(), ProtocolError> {
    malformed(api, version, request_fits(api as i16, version, body))
}

/// Checks the body of a response to a request of this API and version.
///
/// # Errors
/// [`ProtocolError::Malformed`].
pub fn check_response(api: ApiKey, version: i16, body: &[u8]) -> Result<(), ProtocolError> {
    malformed(api, version, response_fits(api as i16, version, body))
}

fn malformed(api: ApiKey, version: i16, fits: Result<usize, String>) -> Result<(), ProtocolError> {
    fits.map(drop).map_err(|reason| ProtocolError::Malformed {
        api,
        version,
        reason,
    })
}

/// Checks the body of a request. Returns the number of bytes behind it, or its fault.
pub(crate) fn request_fits(key: i16, version: i16, body: &[u8]) -> Result<usize, String> {
    fits(TABLE.request(key), version, body, MAX_REQUEST_ELEMENTS)
}

/// As [`request_fits`], for a response.
pub(crate) fn response_fits(key: i16, version: i16, body: &[u8]) -> Result<usize, String> {
    fits(TABLE.response(key), version, body, MAX_RESPONSE_ELEMENTS)
}

fn fits(
    shape: Option<&Shape>,
    version: i16,
    body: &[u8],
    max_elements: usize,
) -> Result<usize, String> {
    let shape = shape.ok_or("its shape is not known")?;
    let rest = shape.walk(version, body, max_elements);
    rest.map(<[u8]>::len).map_err(|error| error.to_string())
}

/// Returns the position of `ThrottleTimeMs` in a response with its length prefix, or `None` if this version lacks the field.
/// `frame` may end after the field.
pub fn throttle_position(key: i16, version: i16, frame: &[u8]) -> Option<usize> {
    let shape = TABLE.response(key)?;
    let mut reader = FieldReader::plain(frame);
    reader.raw(8, "length and correlation id").ok()?;
    reader.set_flexible(version >= shape.flexible_from);
    if key != ApiKey::ApiVersions as i16 {
        reader.end().ok()?;
    }
    let mut walk = Walk {
        reader,
        version,
        elements: 0,
        max_elements: MAX_RESPONSE_ELEMENTS,
    };
    for field in shape.fields.iter().filter(|field| field.is_plain(version)) {
        let position = frame.len() - walk.reader.rest().len();
        walk.field(field).ok()?;
        if field.name == "ThrottleTimeMs" {
            return Some(position);
        }
    }
    None
}

/// Loads the table, so that the first message is not delayed.
pub fn prepare() {
    LazyLock::force(&TABLE);
}

#[cfg(test)]
mod tests;
