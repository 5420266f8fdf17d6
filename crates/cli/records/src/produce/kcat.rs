//! Parses the records that `kcat -J` prints.
//!
//! kcat escapes only control characters and quotes, so binary data appears as strings that are not UTF-8.

use std::fmt;

use anyhow::{Result, bail};
use bytes::Bytes;
use dlog_storage::record::Header;
use serde::de::{IgnoredAny, Visitor};
use serde::{Deserialize, Deserializer};

use super::input::Parsed;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Record {
    key: Option<ByteString>,
    payload: Option<ByteString>,
    /// Names and values alternate.
    #[serde(default)]
    headers: Vec<Option<ByteString>>,
    ts: Option<i64>,
    partition: Option<i32>,
    #[serde(rename = "topic")]
    _topic: Option<IgnoredAny>,
    #[serde(rename = "offset")]
    _offset: Option<IgnoredAny>,
    #[serde(rename = "tstype")]
    _timestamp_type: Option<IgnoredAny>,
    #[serde(rename = "broker")]
    _broker: Option<IgnoredAny>,
}

/// A JSON string with any bytes.
struct ByteString(Vec<u8>);

impl<'de> Deserialize<'de> for ByteString {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct Content;

        impl Visitor<'_> for Content {
            type Value = ByteString;

            fn expecting(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
                to.write_str("a string")
            }

            fn visit_bytes<E>(self, bytes: &[u8]) -> Result<ByteString, E> {
                Ok(ByteString(bytes.to_vec()))
            }
        }

        from.deserialize_bytes(Content)
    }
}

/// Whether a JSON value has the fields that distinguish kcat's records.
pub(super) fn is_record(json: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct Fields {
        #[serde(rename = "payload")]
        _payload: IgnoredAny,
        #[serde(rename = "offset")]
        _offset: IgnoredAny,
    }
    json.trim_ascii_start().starts_with(b"{") && serde_json::from_slice::<Fields>(json).is_ok()
}

pub(super) fn parse(json: &[u8]) -> Result<Parsed> {
    let record: Record = serde_json::from_slice(json)?;
    let mut items = record.headers.into_iter();
    let mut headers = Vec::new();
    while let Some(name) = items.next() {
        let (Some(name), Some(value)) = (name, items.next()) else {
            bail!("the headers are not pairs of a name and a value");
        };
        headers.push(Header {
            key: name.0.into(),
            value: value.map(|it| Bytes::from(it.0)),
        });
    }
    Ok(Parsed {
        key: record.key.map(|it| it.0),
        value: record.payload.map(|it| it.0),
        headers,
        timestamp_ms: record.ts,
        partition: record.partition,
    })
}
