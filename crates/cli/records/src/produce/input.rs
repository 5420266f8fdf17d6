//! Parses one line of the input as a record.

use std::fmt;

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use clap::ValueEnum;
use dlog_schemas::Part;
use dlog_storage::record::Header;
use serde::de::{Error as _, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::encoding::{Encoder, Encoders};
use super::kcat;

/// Format of the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Input {
    /// Each line is a value, or a key and a value with --key-separator.
    Text,
    /// An object as `dlog consume --json` prints it: value or value_hex, and optionally key or key_hex, headers, timestamp_ms and
    /// partition. Its topic and offset are ignored. A list of objects is read too. With --schema, value or value_decoded is
    /// the JSON itself. The output of `kcat -J` is read too.
    Json,
    /// Bytes as hexadecimal digits: the value, or key and value with a space between; - is null.
    Hex,
    /// All of a file, or of standard input, is one value.
    Whole,
}

/// The form of records in JSON, for messages.
pub(super) const JSON_FORM: &str = r#"{"key":"k","value":"v"}"#;

#[derive(Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "an object such as {\"key\":\"k\",\"value\":\"v\"}"
)]
struct JsonRecord<T = String> {
    key: Option<T>,
    key_hex: Option<String>,
    #[serde(default, deserialize_with = "present")]
    key_decoded: Option<Box<RawValue>>,
    value: Option<T>,
    value_hex: Option<String>,
    #[serde(default, deserialize_with = "present")]
    value_decoded: Option<Box<RawValue>>,
    #[serde(default, deserialize_with = "headers")]
    headers: Vec<JsonHeader>,
    #[serde(default, alias = "timestamp", deserialize_with = "time")]
    timestamp_ms: Option<i64>,
    partition: Option<i32>,
    #[serde(default, rename = "topic")]
    _topic: Option<IgnoredAny>,
    #[serde(default, rename = "offset")]
    _offset: Option<IgnoredAny>,
    #[serde(default, rename = "delivery_count")]
    _delivery_count: Option<IgnoredAny>,
    #[serde(default, rename = "key_schema_id")]
    _key_schema_id: Option<IgnoredAny>,
    #[serde(default, rename = "value_schema_id")]
    _value_schema_id: Option<IgnoredAny>,
}

/// A decoded `null` is a value of its schema, not a tombstone.
fn present<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Box::deserialize(from).map(Some)
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonHeader {
    key: Option<String>,
    key_hex: Option<String>,
    value: Option<String>,
    value_hex: Option<String>,
}

/// Headers as a list of objects, or as a map of names and texts.
fn headers<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<JsonHeader>, D::Error> {
    struct Headers;

    impl<'de> Visitor<'de> for Headers {
        type Value = Vec<JsonHeader>;

        fn expecting(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
            to.write_str(r#"{"name":"text"} or [{"key":"name","value":"text"}]"#)
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
            let mut headers = Vec::new();
            while let Some(header) = list.next_element()? {
                headers.push(header);
            }
            Ok(headers)
        }

        fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
            let mut headers = Vec::new();
            while let Some((key, value)) = map.next_entry()? {
                headers.push(JsonHeader {
                    key: Some(key),
                    value,
                    ..JsonHeader::default()
                });
            }
            Ok(headers)
        }
    }

    from.deserialize_any(Headers)
}

/// A time as Unix ms, or as the text that `--timestamp` takes.
fn time<'de, D: Deserializer<'de>>(from: D) -> Result<Option<i64>, D::Error> {
    #[derive(Deserialize)]
    #[serde(
        untagged,
        expecting = "expected Unix ms, or a time such as \"2026-12-17T06:00:00Z\""
    )]
    enum Time {
        Ms(i64),
        Text(String),
    }
    match Option::deserialize(from)? {
        None => Ok(None),
        Some(Time::Ms(ms)) => Ok(Some(ms)),
        Some(Time::Text(text)) => super::timestamp_ms(&text)
            .map(Some)
            .map_err(D::Error::custom),
    }
}

/// The first field of a record that cannot be read. The errors of the JSON library have only its place.
#[derive(Debug)]
pub(super) struct WrongField {
    pub name: String,
    /// Whether records have no such field.
    pub is_unknown: bool,
}

impl fmt::Display for WrongField {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl<'de> Deserialize<'de> for WrongField {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct Fields;

        impl<'de> Visitor<'de> for Fields {
            type Value = WrongField;

            fn expecting(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
                to.write_str("a record with a wrong field")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<WrongField, A::Error> {
                let mut wrong = None;
                while let Some((name, value)) = map.next_entry::<String, Value>()? {
                    let alone = <JsonRecord>::deserialize(json!({ &*name: value }));
                    if let (None, Err(error)) = (&wrong, alone) {
                        let unknown = format!("unknown field `{name}`");
                        let is_unknown = error.to_string().starts_with(&unknown);
                        wrong = Some(WrongField { name, is_unknown });
                    }
                }
                wrong.ok_or_else(|| A::Error::custom("no field is wrong"))
            }
        }

        from.deserialize_map(Fields)
    }
}

/// Whether a line is a record as `dlog consume --json` prints it.
pub(super) fn is_printed_record(line: &[u8]) -> bool {
    let record = serde_json::from_slice::<JsonRecord>(line);
    record.is_ok_and(|record| record.value.is_some() || record.value_hex.is_some())
}

/// A record read from the input.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Parsed {
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub headers: Vec<Header>,
    pub timestamp_ms: Option<i64>,
    pub partition: Option<i32>,
}

/// How lines are read.
pub(super) struct Parser {
    pub input: Input,
    /// The key of every record, before it is encoded.
    pub key: Option<Vec<u8>>,
    pub key_separator: Option<String>,
    pub null_marker: Option<String>,
    pub encoders: Encoders,
}

impl Parser {
    /// Parses a line without its line end. `None` for an empty line that does not count as a
    /// record.
    pub(super) fn parse(&self, line: &[u8]) -> Result<Option<Parsed>> {
        let Encoders { key, value } = &self.encoders;
        let has_schema = key.is_some() || value.is_some();
        match self.input {
            Input::Text | Input::Json
                if (has_schema || self.input == Input::Json) && line.trim_ascii().is_empty() =>
            {
                Ok(None)
            }
            Input::Text if self.has_json_values() => {
                // Such an error lets the reader look for a value with several lines.
                serde_json::from_slice::<IgnoredAny>(line)?;
                self.text(line)?.map(|it| self.encode(it)).transpose()
            }
            Input::Text => self.text(line)?.map(|it| self.encode(it)).transpose(),
            Input::Json => {
                let own = if has_schema {
                    self.json_with_schemas(line)
                } else {
                    from_json(line)
                };
                match own {
                    Err(_) if kcat::is_record(line) => self.encode(kcat::parse(line)?).map(Some),
                    own => own.map(Some),
                }
            }
            Input::Hex => hex(line).map(Some),
            Input::Whole => self
                .encode(Parsed {
                    key: self.key.clone(),
                    value: Some(line.to_vec()),
                    ..Parsed::default()
                })
                .map(Some),
        }
    }

    /// Whether the input is a sequence or a list of JSON values. If a value can be a list itself, each line is one.
    pub(super) fn has_json_values(&self) -> bool {
        let is_plain =
            self.input == Input::Text && self.key_separator.is_none() && self.null_marker.is_none();
        is_plain
            && self
                .encoders
                .value
                .as_ref()
                .is_some_and(|it| !it.takes_lists)
    }

    fn encode(&self, record: Parsed) -> Result<Parsed> {
        let encode = |encoder: &Option<Encoder>, text: Option<Vec<u8>>| match (encoder, text) {
            (Some(encoder), Some(json)) => encoder.encode(&json).map(Some),
            (_, text) => Ok(text),
        };
        Ok(Parsed {
            key: encode(&self.encoders.key, record.key)?,
            value: encode(&self.encoders.value, record.value)?,
            ..record
        })
    }

    fn json_with_schemas(&self, line: &[u8]) -> Result<Parsed> {
        let record: JsonRecord<Box<RawValue>> = serde_json::from_slice(line)?;
        let Encoders { key, value } = &self.encoders;
        let mut headers = from_headers(record.headers)?;
        // Such a header would win over the new prefix.
        let replaced = [(Part::Key, key), (Part::Value, value)];
        headers.retain(|it| {
            !replaced
                .iter()
                .any(|(part, encoder)| encoder.is_some() && it.key == part.header())
        });
        Ok(Parsed {
            key: encoded(
                "key",
                key.as_ref(),
                record.key,
                record.key_hex,
                record.key_decoded,
            )?,
            value: encoded(
                "value",
                value.as_ref(),
                record.value,
                record.value_hex,
                record.value_decoded,
            )?,
            headers,
            timestamp_ms: record.timestamp_ms,
            partition: record.partition,
        })
    }

    fn text(&self, line: &[u8]) -> Result<Option<Parsed>> {
        let marker = self.null_marker.as_ref().map(String::as_bytes);
        let unless_null = |bytes: &[u8]| (Some(bytes) != marker).then(|| bytes.to_vec());
        let Some(separator) = &self.key_separator else {
            return Ok(Some(Parsed {
                key: self.key.clone(),
                value: unless_null(line),
                ..Parsed::default()
            }));
        };
        let mut windows = line.windows(separator.len().max(1));
        let Some(at) = windows.position(|window| window == separator.as_bytes()) else {
            if line.trim_ascii().is_empty() {
                return Ok(None);
            }
            bail!("no {separator:?} between key and value");
        };
        Ok(Some(Parsed {
            key: unless_null(&line[..at]),
            value: unless_null(&line[at + separator.len()..]),
            ..Parsed::default()
        }))
    }
}

fn from_json(line: &[u8]) -> Result<Parsed> {
    let record: JsonRecord = match serde_json::from_slice(line) {
        Err(_) if std::str::from_utf8(line).is_err() => bail!(
            "it is not UTF-8: convert the input first, for example with iconv -f WINDOWS-1252 -t UTF-8"
        ),
        Err(error) if error.is_data() => match serde_json::from_slice::<WrongField>(line) {
            Ok(field) => return Err(anyhow::Error::from(error).context(field)),
            Err(_) => return Err(error.into()),
        },
        record => record?,
    };
    Ok(Parsed {
        key: plain(
            "key",
            record.key,
            record.key_hex,
            record.key_decoded.is_some(),
        )?,
        value: plain(
            "value",
            record.value,
            record.value_hex,
            record.value_decoded.is_some(),
        )?,
        headers: from_headers(record.headers)?,
        timestamp_ms: record.timestamp_ms,
        partition: record.partition,
    })
}

fn from_headers(headers: Vec<JsonHeader>) -> Result<Vec<Header>> {
    let headers = headers.into_iter().map(|header| {
        let key = either("key", header.key, header.key_hex)?.context("a header has no key")?;
        let value = either("value", header.value, header.value_hex)?;
        Ok(Header {
            key: key.into(),
            value: value.map(Bytes::from),
        })
    });
    headers.collect()
}

/// A key or a value without a schema.
fn plain(
    name: &str,
    text: Option<String>,
    hex: Option<String>,
    has_decoded: bool,
) -> Result<Option<Vec<u8>>> {
    let bytes = either(name, text, hex)?;
    if bytes.is_none() && has_decoded {
        let flag = if name == "key" {
            "--key-schema"
        } else {
            "--schema"
        };
        bail!("it has only {name}_decoded, which needs {flag}");
    }
    Ok(bytes)
}

/// A key or a value that may have a schema. Its JSON may also be the content of a string.
fn encoded(
    name: &str,
    encoder: Option<&Encoder>,
    json: Option<Box<RawValue>>,
    hex: Option<String>,
    decoded: Option<Box<RawValue>>,
) -> Result<Option<Vec<u8>>> {
    let text = json
        .as_ref()
        .map(|json| serde_json::from_str::<String>(json.get()).ok());
    match (encoder, decoded, json) {
        (None, _, _) if text == Some(None) => bail!("{name} is not a string, and has no schema"),
        (None, decoded, _) => plain(name, text.flatten(), hex, decoded.is_some()),
        (Some(encoder), Some(decoded), _) => encoder.encode(decoded.get().as_bytes()).map(Some),
        (Some(_), None, _) if hex.is_some() => {
            bail!("a schema needs JSON in {name} or {name}_decoded, not {name}_hex")
        }
        (Some(_), None, None) => Ok(None),
        (Some(encoder), None, Some(json)) => {
            let content = text
                .flatten()
                .filter(|it| it.trim_start().starts_with(['{', '[']));
            let of_content = content.map(|it| encoder.encode(it.as_bytes()));
            match (of_content, encoder.encode(json.get().as_bytes())) {
                (Some(Ok(bytes)), _) | (_, Ok(bytes)) => Ok(Some(bytes)),
                (Some(Err(error)), _) | (None, Err(error)) => Err(error),
            }
        }
    }
}

/// Text, or hexadecimal digits.
fn either(name: &str, text: Option<String>, hex: Option<String>) -> Result<Option<Vec<u8>>> {
    match (text, hex) {
        (Some(_), Some(_)) => bail!("{name} and {name}_hex are both given"),
        (Some(text), None) => Ok(Some(text.into_bytes())),
        (None, Some(hex)) => from_hex(hex.as_bytes()).map(Some),
        (None, None) => Ok(None),
    }
}

fn hex(line: &[u8]) -> Result<Parsed> {
    let field = |text: &[u8]| match text {
        b"-" => Ok(None),
        digits => from_hex(digits).map(Some),
    };
    let (key, value) = match line.iter().position(|byte| *byte == b' ') {
        Some(at) => (field(&line[..at])?, &line[at + 1..]),
        None => (None, line),
    };
    Ok(Parsed {
        key,
        value: field(value)?,
        ..Parsed::default()
    })
}

pub(crate) fn from_hex(digits: &[u8]) -> Result<Vec<u8>> {
    let digit = |byte: u8| (byte as char).to_digit(16).map(|digit| digit as u8);
    let (pairs, rest) = digits.as_chunks::<2>();
    if !rest.is_empty() {
        bail!("an odd number of hexadecimal digits");
    }
    pairs
        .iter()
        .map(|[high, low]| match (digit(*high), digit(*low)) {
            (Some(high), Some(low)) => Ok(high << 4 | low),
            _ => bail!(
                "{:?} are not hexadecimal digits",
                String::from_utf8_lossy(&[*high, *low])
            ),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(input: Input, separator: Option<&str>, line: &str) -> Result<Parsed> {
        let parser = Parser {
            encoders: Encoders::default(),
            input,
            key: None,
            key_separator: separator.map(str::to_owned),
            null_marker: Some("NULL".to_owned()),
        };
        parser
            .parse(line.as_bytes())
            .map(|record| record.expect("the line is not empty"))
    }

    fn record(key: Option<&[u8]>, value: Option<&[u8]>) -> Parsed {
        Parsed {
            key: key.map(<[u8]>::to_vec),
            value: value.map(<[u8]>::to_vec),
            ..Parsed::default()
        }
    }

    #[test]
    fn lines_of_each_kind() {
        let text = |separator, line| parse(Input::Text, separator, line).unwrap();
        assert_eq!(text(None, "a:b"), record(None, Some(b"a:b")));
        assert_eq!(text(Some(":"), "a:b:c"), record(Some(b"a"), Some(b"b:c")));
        assert_eq!(text(Some("=>"), "=>"), record(Some(b""), Some(b"")));
        assert_eq!(text(Some(":"), "NULL:NULL"), record(None, None));
        let hex = |line| parse(Input::Hex, None, line).unwrap();
        assert_eq!(hex("00fF"), record(None, Some(&[0, 255])));
        assert_eq!(hex("- "), record(None, Some(b"")));
        assert_eq!(hex("61 -"), record(Some(b"a"), None));
        let line = r#"{"topic":"t","offset":9,"partition":2,"timestamp_ms":5,"key_hex":"ff",
            "value":"v","headers":[{"key":"h","value":null}]}"#;
        let expected = Parsed {
            headers: vec![Header {
                key: "h".into(),
                value: None,
            }],
            timestamp_ms: Some(5),
            partition: Some(2),
            ..record(Some(&[255]), Some(b"v"))
        };
        assert_eq!(parse(Input::Json, None, line).unwrap(), expected);
    }

    #[test]
    fn headers_can_be_a_map_and_times_text() {
        let line =
            r#"{"value":"v","headers":{"h":"x","n":null},"timestamp":"2026-12-17T06:00:00Z"}"#;
        let header = |key: &'static str, value: Option<&'static str>| Header {
            key: key.into(),
            value: value.map(Into::into),
        };
        let expected = Parsed {
            headers: vec![header("h", Some("x")), header("n", None)],
            timestamp_ms: Some(1_797_487_200_000),
            ..record(None, Some(b"v"))
        };
        assert_eq!(parse(Input::Json, None, line).unwrap(), expected);
    }

    #[test]
    fn lines_that_mean_nothing() {
        for (input, separator, line) in [
            (Input::Text, Some(":"), "no separator"),
            (Input::Hex, None, "123"),
            (Input::Hex, None, "zz"),
            (Input::Json, None, "[]"),
            (Input::Json, None, r#"{"value":"v","unknown":1}"#),
            (Input::Json, None, r#"{"value":"v","value_hex":"00"}"#),
            (Input::Json, None, r#"{"headers":[{"value":"v"}]}"#),
            (
                Input::Json,
                None,
                r#"{"offset":0,"payload":"v","headers":["h"]}"#,
            ),
            // kcat failed to decode this value, so the record is not a tombstone.
            (
                Input::Json,
                None,
                r#"{"offset":0,"payload":null,"payload_error":"e"}"#,
            ),
        ] {
            parse(input, separator, line).expect_err(line);
        }
    }
}
