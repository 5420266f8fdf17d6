//! Records as the API shows them: as previews, and in the JSON of `dlog consume --json`.

use dlog_schemas::{Format, Part};
use serde::Serialize;
use serde_json::Value;

use super::decoding::{Decoding, Lazy, bytes_of};
use crate::api::error::{ApiError, Result};
use crate::api::wire::Long;

/// Size limit of a record as JSON. The largest value fits as hex; millions of empty headers do not.
const MAX_LINE_BYTES: usize = 65 << 20;

/// Size limit of the preview of a key or a value.
const PREVIEW_BYTES: usize = 2 << 10;

/// Size limit of the preview of a header's name or value.
const HEADER_PREVIEW_BYTES: usize = 256;

/// Limit of headers in a preview.
const MAX_HEADERS: usize = 32;

/// Approximate size of a record or a header in an answer, without its bytes.
const FRAME_BYTES: usize = 128;

/// The preview of a record.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct Record {
    pub(super) partition: i32,
    pub(super) offset: Long,
    /// Unix ms; -1 without a timestamp.
    pub(super) timestamp_ms: Long,
    key: Option<Preview>,
    value: Option<Preview>,
    /// The first 32.
    headers: Vec<RecordHeader>,
    header_count: usize,
    /// Set if `read_committed` consumers do not receive the record.
    #[serde(skip_serializing_if = "Option::is_none")]
    uncommitted: Option<Uncommitted>,
}

/// The reason why `read_committed` consumers do not receive a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) enum Uncommitted {
    /// Its transaction was aborted.
    Aborted,
    /// Its transaction is open, or the record lies behind an open transaction.
    Undecided,
}

#[derive(Clone, Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct RecordHeader {
    key: Preview,
    value: Option<Preview>,
}

/// The beginning of some bytes: as `text` if all of them are UTF-8, and as `hex` if not. UTF-8 with control characters has both.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Preview {
    /// The full size.
    bytes: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    text: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    hex: Option<String>,
    /// Whether the preview is truncated.
    is_cut: bool,
    /// Set for a key or a value that was decoded with a schema.
    #[serde(skip_serializing_if = "Option::is_none")]
    decoded: Option<DecodedPreview>,
    /// The reason why a key or a value with a schema was not decoded.
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<String>,
}

/// The beginning of a key or a value as JSON.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct DecodedPreview {
    format: DecodedFormat,
    /// The schema id in the record.
    #[serde(skip_serializing_if = "Option::is_none")]
    schema_id: Option<i32>,
    /// Whether the schema was supplied in the request.
    is_pasted: bool,
    text: String,
    /// The size of the whole JSON.
    bytes: usize,
    /// Whether the whole JSON is longer.
    is_cut: bool,
}

#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
enum DecodedFormat {
    Avro,
    Protobuf,
    JsonSchema,
    /// A record of `__consumer_offsets` or `__transaction_state`.
    Internal,
}

impl DecodedPreview {
    fn new(decoding: &Decoding) -> Option<Self> {
        let decoded = decoding.decoded()?;
        let json = &decoded.json;
        Some(Self {
            format: match decoded.format {
                Some(Format::Avro) => DecodedFormat::Avro,
                Some(Format::Protobuf) => DecodedFormat::Protobuf,
                Some(Format::Json) => DecodedFormat::JsonSchema,
                None => DecodedFormat::Internal,
            },
            schema_id: decoded.schema_id,
            is_pasted: matches!(decoding, Decoding::Pasted(_)),
            text: cut(json, PREVIEW_BYTES),
            bytes: json.len(),
            is_cut: json.len() > PREVIEW_BYTES,
        })
    }
}

fn cut(text: &str, limit: usize) -> String {
    text[..text.floor_char_boundary(limit)].to_owned()
}

impl Preview {
    fn of_part(part: Part, lazy: &mut Lazy<'_>) -> Option<Self> {
        let plain = Self::new(bytes_of(part, lazy.record)?, PREVIEW_BYTES);
        let decoding = lazy.part(part);
        Some(Self {
            decoded: DecodedPreview::new(decoding),
            problem: match decoding {
                Decoding::Failed(reason) => Some(cut(reason, PREVIEW_BYTES)),
                _ => None,
            },
            ..plain
        })
    }

    fn new(bytes: &[u8], limit: usize) -> Self {
        let text = str::from_utf8(bytes).ok();
        let shown = &bytes[..bytes.len().min(limit)];
        let is_binary = text.is_none() || shown.iter().copied().any(is_control);
        Self {
            bytes: bytes.len(),
            text: text.map(|text| cut(text, limit)),
            hex: is_binary.then(|| hex(shown)),
            is_cut: bytes.len() > limit,
            decoded: None,
            problem: None,
        }
    }

    /// JSON writes a control character as six bytes, and others as at most two.
    fn answer_bytes(&self) -> usize {
        let escaped = |byte: u8| match byte {
            ..b' ' => 6,
            b'"' | b'\\' => 2,
            _ => 1,
        };
        let decoded = self.decoded.as_ref().map(|it| &it.text);
        let texts = [&self.text, &self.hex, &self.problem].into_iter().flatten();
        texts
            .chain(decoded)
            .flat_map(|text| text.bytes())
            .map(escaped)
            .sum()
    }
}

impl Record {
    pub(super) fn new(
        partition: i32,
        lazy: &mut Lazy<'_>,
        uncommitted: Option<Uncommitted>,
    ) -> Self {
        let record = lazy.record;
        let headers = record
            .headers()
            .take(MAX_HEADERS)
            .map(|(key, value)| RecordHeader {
                key: Preview::new(key, HEADER_PREVIEW_BYTES),
                value: value.map(|value| Preview::new(value, HEADER_PREVIEW_BYTES)),
            });
        Self {
            partition,
            offset: Long(record.offset),
            timestamp_ms: Long(record.timestamp_ms),
            key: Preview::of_part(Part::Key, lazy),
            value: Preview::of_part(Part::Value, lazy),
            headers: headers.collect(),
            header_count: record.header_count(),
            uncommitted,
        }
    }

    /// Its approximate size in an answer.
    pub(super) fn answer_bytes(&self) -> usize {
        let headers = self
            .headers
            .iter()
            .flat_map(|it| [Some(&it.key), it.value.as_ref()]);
        let previews = headers
            .chain([self.key.as_ref(), self.value.as_ref()])
            .flatten();
        FRAME_BYTES * (2 + self.headers.len()) + previews.map(Preview::answer_bytes).sum::<usize>()
    }
}

/// A whole record in the form that `dlog consume --json` prints and `dlog produce --input json` reads. It has the parts that
/// the decoder can decode, as with `--decode`.
pub(super) fn json_line(topic: &str, partition: i32, lazy: &mut Lazy<'_>) -> Result<Vec<u8>> {
    let record = lazy.record;
    let (topic, offset, timestamp_ms) = (Value::from(topic), record.offset, record.timestamp_ms);
    let mut line = format!(r#"{{"topic":{topic},"partition":{partition},"offset":{offset},"timestamp_ms":{timestamp_ms},"#).into_bytes();
    push_pair(&mut line, record.key, record.value)?;
    line.extend(br#","headers":["#);
    for (at, (key, value)) in record.headers().enumerate() {
        line.extend(if at == 0 { "{" } else { ",{" }.bytes());
        push_pair(&mut line, Some(key), value)?;
        line.push(b'}');
    }
    line.push(b']');
    for part in Part::BOTH {
        let fields = lazy.part(part).decoded().map(|it| it.json_fields(part));
        line.extend(fields.unwrap_or_default().bytes());
    }
    line.extend(b"}\n");
    Ok(line)
}

fn push_pair(line: &mut Vec<u8>, key: Option<&[u8]>, value: Option<&[u8]>) -> Result<()> {
    for (name, bytes) in [(r#""key"#, key), (r#","value"#, value)] {
        line.extend(name.bytes());
        let written = match bytes.map(str::from_utf8).transpose() {
            Ok(text) => {
                line.extend(br#"":"#);
                serde_json::to_writer(&mut *line, &text)
            }
            Err(_) => {
                line.extend(br#"_hex":"#);
                serde_json::to_writer(&mut *line, &hex(bytes.unwrap_or_default()))
            }
        };
        if written.is_err() || line.len() > MAX_LINE_BYTES {
            let mib = MAX_LINE_BYTES >> 20;
            return Err(ApiError::invalid(format!(
                "the record exceeds {mib} MiB as JSON: download its key and value separately"
            )));
        }
    }
    Ok(())
}

/// Whether text has no use for a byte. The escape character colours the lines of logs.
fn is_control(byte: u8) -> bool {
    byte.is_ascii_control() && !b"\t\n\r\x1b".contains(&byte)
}

fn hex(bytes: &[u8]) -> String {
    let digit = |nibble: u8| char::from(b"0123456789abcdef"[usize::from(nibble)]);
    bytes
        .iter()
        .flat_map(|byte| [digit(byte >> 4), digit(byte & 15)])
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_preview_cuts_no_character_and_shows_other_bytes_as_hex() {
        let short = Preview::new("aä".as_bytes(), 2);
        assert_eq!(
            (short.text.as_deref(), short.bytes, short.is_cut),
            (Some("a"), 3, true)
        );
        let binary = Preview::new(b"ab\xff", 2);
        assert_eq!((binary.text, binary.hex.as_deref()), (None, Some("6162")));
        assert!(!Preview::new(b"ab", 2).is_cut);
        let number = Preview::new(&65_i64.to_be_bytes(), 8);
        assert_eq!(number.hex.as_deref(), Some("0000000000000041"));
        assert_eq!(Preview::new(b"a\tb\r\n", 8).hex, None);
    }
}
