//! How a key or a value names its schema: by a prefix, or by a header of its record.
//!
//! Both have the byte 0 and an id of four bytes, or the byte 1 and a GUID. The indexes of a Protobuf message follow.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use uuid::Uuid;

use crate::{Format, protobuf};

const BEFORE_ID: u8 = 0;
const BEFORE_GUID: u8 = 1;

/// A part of a record that can have a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Part {
    /// The key.
    Key,
    /// The value.
    Value,
}

impl Part {
    /// Both parts.
    pub const BOTH: [Self; 2] = [Self::Key, Self::Value];

    /// Returns `key` or `value`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
        }
    }

    /// Returns the name of the header that can name the schema.
    pub fn header(self) -> &'static str {
        match self {
            Self::Key => "__key_schema_id",
            Self::Value => "__value_schema_id",
        }
    }
}

/// The name of a schema in a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SchemaName {
    /// Its id in a registry.
    Id(i32),
    /// The hash of its content.
    Guid(Uuid),
}

impl fmt::Display for SchemaName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id(id) => id.fmt(f),
            Self::Guid(guid) => guid.fmt(f),
        }
    }
}

impl FromStr for SchemaName {
    type Err = uuid::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let id = text.parse().map(Self::Id);
        id.or_else(|_| text.parse().map(Self::Guid))
    }
}

/// A key or a value that names its schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Frame<'a> {
    /// The schema.
    pub name: SchemaName,
    /// The bytes after the name, if a header has it.
    header_rest: Option<&'a [u8]>,
    bytes: &'a [u8],
}

impl<'a> Frame<'a> {
    /// Returns `None` if the bytes name no schema. As in Confluent's deserializers, the last header wins over a prefix.
    pub fn read(
        part: Part,
        bytes: &'a [u8],
        headers: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>,
    ) -> Option<Self> {
        let named = headers.filter(|(name, _)| *name == part.header().as_bytes());
        let Some((_, header)) = named.last() else {
            return Self::from_prefix(bytes);
        };
        let (name, rest) = split_name(header?)?;
        Some(Self {
            name,
            header_rest: Some(rest),
            bytes,
        })
    }

    /// Returns `None` if the bytes do not begin with an id.
    pub(crate) fn from_prefix(bytes: &'a [u8]) -> Option<Self> {
        let (name, bytes) = split_name(bytes)?;
        matches!(name, SchemaName::Id(_)).then_some(Self {
            name,
            header_rest: None,
            bytes,
        })
    }

    /// Returns the input of [`Schema::decode`](crate::Schema::decode). A header adds only the indexes of a Protobuf message.
    pub fn payload(&self, format: Format) -> Cow<'a, [u8]> {
        let Some(rest) = self.header_rest.filter(|_| format == Format::Protobuf) else {
            return Cow::Borrowed(self.bytes);
        };
        Cow::Owned(match protobuf::skip_indexes(rest) {
            Ok(after) => [&rest[..rest.len() - after.len()], self.bytes].concat(),
            Err(_) if rest.is_empty() => [&[0], self.bytes].concat(),
            // The decoder names their fault.
            Err(_) => rest.to_vec(),
        })
    }

    /// Returns the output of [`Schema::encode`](crate::Schema::encode) with the prefix of an id.
    pub fn write(id: i32, payload: &[u8]) -> Vec<u8> {
        [&[BEFORE_ID][..], &id.to_be_bytes(), payload].concat()
    }
}

fn split_name(bytes: &[u8]) -> Option<(SchemaName, &[u8])> {
    match bytes.split_first()? {
        (&BEFORE_ID, rest) => {
            let (id, rest) = rest.split_first_chunk()?;
            Some((SchemaName::Id(i32::from_be_bytes(*id)), rest))
        }
        (&BEFORE_GUID, rest) => {
            let (guid, rest) = rest.split_first_chunk()?;
            Some((SchemaName::Guid(Uuid::from_bytes(*guid)), rest))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8], headers: &[(&str, &[u8])]) -> Option<(String, Vec<u8>)> {
        let headers = headers
            .iter()
            .map(|(name, it)| (name.as_bytes(), Some(*it)));
        let frame = Frame::read(Part::Value, bytes, headers)?;
        assert_eq!(frame.name.to_string().parse(), Ok(frame.name));
        Some((
            frame.name.to_string(),
            frame.payload(Format::Avro).into_owned(),
        ))
    }

    #[test]
    fn a_prefix_has_an_id() {
        assert_eq!(
            read(&Frame::write(258, b"x"), &[]),
            Some(("258".into(), b"x".into()))
        );
        for other in [&b""[..], b"\0\0\0\0", b"{\"a\":1}", &[1; 20]] {
            assert_eq!(read(other, &[]), None);
        }
    }

    #[test]
    fn a_header_adds_only_the_indexes_of_a_message() {
        for (rest, payload) in [
            (&[][..], &[0, 9][..]),
            (&[2, 4, 7, 7], &[2, 4, 9]),
            (&[2], &[2]),
        ] {
            let header = Frame::write(1, rest);
            let headers = [(Part::Key.header().as_bytes(), Some(&header[..]))];
            let frame = Frame::read(Part::Key, &[9], headers.into_iter()).unwrap();
            assert_eq!(frame.payload(Format::Protobuf), payload);
        }
    }

    #[test]
    fn the_last_header_of_the_part_wins() {
        let (guid, prefixed) = ([1; 18], Frame::write(7, b""));
        let headers = [
            ("__value_schema_id", &prefixed[..]),
            ("__value_schema_id", &guid),
        ];
        let name = "01010101-0101-0101-0101-010101010101".to_owned();
        assert_eq!(read(&prefixed, &headers), Some((name, prefixed.clone())));
        assert_eq!(
            read(&prefixed, &[("__key_schema_id", &guid)]),
            Some(("7".into(), vec![]))
        );
        assert_eq!(read(&prefixed, &[("__value_schema_id", &guid[..16])]), None);
    }
}
