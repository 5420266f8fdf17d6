//! Values as people read them.

use std::fmt::Write;

use dlog_storage::record::Header;
use serde_json::{Map, Value};

use crate::text::is_hidden;

/// Longest key or value that a table shows, in bytes.
const SHOWN_BYTES: usize = 120;

/// Bytes as escaped text, cut when long; `-` for none.
pub fn text(bytes: Option<&[u8]>) -> String {
    let Some(bytes) = bytes else {
        return "-".to_owned();
    };
    let shown = &bytes[..bytes.len().min(SHOWN_BYTES)];
    // Text stays readable in any script; control characters and invalid bytes are escaped.
    let mut out = String::from("\"");
    for chunk in shown.utf8_chunks() {
        out.extend(chunk.valid().chars().flat_map(|c| {
            let escape = is_hidden(c) || c == '"' || c == '\\';
            let (escaped, plain) = if escape {
                (Some(c.escape_default()), None)
            } else {
                (None, Some(c))
            };
            escaped.into_iter().flatten().chain(plain)
        }));
        for byte in chunk.invalid() {
            let _ = write!(out, "\\x{byte:02x}");
        }
    }
    out.push('"');
    if bytes.len() > shown.len() {
        let _ = write!(out, "… ({} bytes)", bytes.len());
    }
    out
}

/// Puts bytes into a JSON object: as `name` when they are text or absent, else as `name_hex`.
pub fn put_bytes(object: &mut Map<String, Value>, name: &str, bytes: Option<&[u8]>) {
    match bytes.map(str::from_utf8) {
        None => object.insert(name.to_owned(), Value::Null),
        Some(Ok(text)) => object.insert(name.to_owned(), text.into()),
        Some(Err(_)) => object.insert(format!("{name}_hex"), hex(bytes.unwrap_or_default()).into()),
    };
}

/// Headers as a JSON list of objects.
pub fn headers_json(headers: &[Header]) -> Value {
    let list = headers.iter().map(|header| {
        let mut object = Map::new();
        put_bytes(&mut object, "key", Some(&header.key));
        put_bytes(&mut object, "value", header.value.as_deref());
        Value::Object(object)
    });
    list.collect()
}

/// Bytes as hexadecimal digits.
pub fn hex(bytes: &[u8]) -> String {
    bytes
        .iter()
        .fold(String::with_capacity(bytes.len() * 2), |mut out, byte| {
            let _ = write!(out, "{byte:02x}");
            out
        })
}

/// A number with its noun: `1 segment`, `2 segments`.
pub fn count(n: u64, noun: &str) -> String {
    let plural = if n == 1 { "" } else { "s" };
    format!("{n} {noun}{plural}")
}

/// A number of bytes with a unit.
pub fn bytes(bytes: u64) -> String {
    indicatif::BinaryBytes(bytes).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts() {
        assert_eq!(text(None), "-");
        assert_eq!(text(Some(b"")), "\"\"");
        assert_eq!(
            text(Some("gr\u{fc}n\n\"\u{1b}".as_bytes())),
            "\"gr\u{fc}n\\n\\\"\\u{1b}\""
        );
        assert_eq!(text(Some(b"a\xff")), "\"a\\xff\"");
        assert!(text(Some(&[b'x'; 500])).ends_with("… (500 bytes)"));
    }

    #[test]
    fn bytes_in_json() {
        let mut object = Map::new();
        put_bytes(&mut object, "key", None);
        put_bytes(&mut object, "value", Some(&[0xff, 1]));
        assert_eq!(
            Value::Object(object).to_string(),
            r#"{"key":null,"value_hex":"ff01"}"#
        );
    }
}
