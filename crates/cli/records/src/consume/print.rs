//! How a record is printed.

use std::io::{self, Write};

use anyhow::Result;
use clap::ValueEnum;
use dlog_cli_common::render;
use dlog_cli_common::text::{escaped, visible_json, write_escaped};
use dlog_schemas::Part;
use dlog_storage::record::Record;
use serde_json::{Map, Value};

use super::decoding::Parts;

/// How a record is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// The text of --template.
    Text,
    /// One JSON object per line; bytes that are not text are key_hex and value_hex.
    Json,
    /// Key and value as hexadecimal digits, a space between; - is null.
    Hex,
    /// The value's bytes and nothing else.
    Raw,
}

/// A text with placeholders for the fields of a record.
#[derive(Clone, Debug, Default)]
pub struct Template(Vec<Placeholder>);

#[derive(Clone, Debug)]
enum Placeholder {
    Text(Vec<u8>),
    Key,
    Value,
    KeyBytes,
    ValueBytes,
    Topic,
    Partition,
    Offset,
    Timestamp,
    Headers,
    DeliveryCount,
}

impl std::str::FromStr for Template {
    type Err = String;

    fn from_str(template: &str) -> Result<Self, String> {
        let mut parts = Vec::new();
        let mut text = String::new();
        let mut characters = template.chars();
        while let Some(character) = characters.next() {
            if !matches!(character, '%' | '\\') {
                text.push(character);
                continue;
            }
            let part = match (character, characters.next()) {
                ('%', Some('k')) => Placeholder::Key,
                ('%', Some('v' | 's')) => Placeholder::Value,
                ('%', Some('K')) => Placeholder::KeyBytes,
                ('%', Some('S')) => Placeholder::ValueBytes,
                ('%', Some('t')) => Placeholder::Topic,
                ('%', Some('p')) => Placeholder::Partition,
                ('%', Some('o')) => Placeholder::Offset,
                ('%', Some('T')) => Placeholder::Timestamp,
                ('%', Some('h')) => Placeholder::Headers,
                ('%', Some('d')) => Placeholder::DeliveryCount,
                ('%', Some('%')) => {
                    text.push('%');
                    continue;
                }
                (first, Some(second)) => {
                    let meant = escaped(second).filter(|_| first == '\\');
                    text.push(meant.ok_or(format!("{first}{second} is not a placeholder"))?);
                    continue;
                }
                (first, None) => {
                    return Err(format!("{first} at the end is not a placeholder"));
                }
            };
            if !text.is_empty() {
                parts.push(Placeholder::Text(std::mem::take(&mut text).into_bytes()));
            }
            parts.push(part);
        }
        if !text.is_empty() {
            parts.push(Placeholder::Text(text.into_bytes()));
        }
        Ok(Self(parts))
    }
}

/// Prints records of one topic.
pub struct Printer<'a> {
    pub topic: &'a str,
    pub format: Format,
    pub template: &'a Template,
    pub null_marker: &'a str,
    /// Whether the output is a terminal. Then [`Format::Text`] escapes control characters in records.
    pub is_terminal: bool,
    /// The delivery count of the record, in a share group.
    pub delivery_count: Option<i16>,
}

impl Printer<'_> {
    pub fn print(&self, partition: i32, record: &Record, out: &mut impl Write) -> Result<()> {
        self.print_decoded(partition, record, &Parts::default(), out)
    }

    /// Prints a record whose key or value may be decoded.
    pub(super) fn print_decoded(
        &self,
        partition: i32,
        record: &Record,
        decoded: &Parts,
        out: &mut impl Write,
    ) -> Result<()> {
        let [key, value] = decoded
            .each_ref()
            .map(|part| part.as_ref().map(|it| it.json.as_bytes()));
        let shown = (
            key.or(record.key.as_deref()),
            value.or(record.value.as_deref()),
        );
        match self.format {
            Format::Raw => out.write_all(shown.1.unwrap_or_default())?,
            Format::Hex => {
                let hex = |bytes: Option<&[u8]>| bytes.map_or_else(|| "-".to_owned(), render::hex);
                let (key, value) = (record.key.as_deref(), record.value.as_deref());
                writeln!(out, "{} {}", hex(key), hex(value))?;
            }
            Format::Text => self.text(partition, record, shown, out)?,
            Format::Json if self.is_terminal => {
                let json = self.json(partition, record, decoded);
                writeln!(out, "{}", visible_json(&json))?;
            }
            Format::Json => writeln!(out, "{}", self.json(partition, record, decoded))?,
        }
        Ok(())
    }

    fn json(&self, partition: i32, record: &Record, decoded: &Parts) -> String {
        let mut object = Map::new();
        object.insert("topic".to_owned(), self.topic.into());
        object.insert("partition".to_owned(), partition.into());
        object.insert("offset".to_owned(), record.offset.into());
        object.insert("timestamp_ms".to_owned(), record.timestamp_ms.into());
        if let Some(count) = self.delivery_count {
            object.insert("delivery_count".to_owned(), count.into());
        }
        render::put_bytes(&mut object, "key", record.key.as_deref());
        render::put_bytes(&mut object, "value", record.value.as_deref());
        object.insert("headers".to_owned(), render::headers_json(&record.headers));
        let mut line = Value::Object(object).to_string();
        // The decoded JSON is joined as text, so that its numbers and the order of its fields stay.
        for (part, decoded) in Part::BOTH.into_iter().zip(decoded) {
            if let Some(decoded) = decoded {
                line.insert_str(line.len() - 1, &decoded.json_fields(part));
            }
        }
        line
    }

    fn field(&self, bytes: Option<&[u8]>, out: &mut impl Write) -> io::Result<()> {
        match bytes {
            None => out.write_all(self.null_marker.as_bytes()),
            Some(bytes) if self.is_terminal => write_escaped(out, bytes),
            Some(bytes) => out.write_all(bytes),
        }
    }

    fn text(
        &self,
        partition: i32,
        record: &Record,
        (key, value): (Option<&[u8]>, Option<&[u8]>),
        out: &mut impl Write,
    ) -> Result<()> {
        // -1 for null, as in kcat.
        let bytes = |of: &Option<bytes::Bytes>| of.as_ref().map_or(-1, |bytes| bytes.len() as i64);
        for part in &self.template.0 {
            match part {
                Placeholder::Text(text) => out.write_all(text)?,
                Placeholder::Key => self.field(key, out)?,
                Placeholder::Value => self.field(value, out)?,
                Placeholder::KeyBytes => write!(out, "{}", bytes(&record.key))?,
                Placeholder::ValueBytes => write!(out, "{}", bytes(&record.value))?,
                Placeholder::Topic => out.write_all(self.topic.as_bytes())?,
                Placeholder::Partition => write!(out, "{partition}")?,
                Placeholder::Offset => write!(out, "{}", record.offset)?,
                Placeholder::Timestamp => write!(out, "{}", record.timestamp_ms)?,
                Placeholder::DeliveryCount => write!(out, "{}", self.delivery_count.unwrap_or(-1))?,
                Placeholder::Headers => {
                    for (i, header) in record.headers.iter().enumerate() {
                        out.write_all(if i > 0 { b"," } else { b"" })?;
                        self.field(Some(&header.key), out)?;
                        out.write_all(b"=")?;
                        self.field(header.value.as_deref(), out)?;
                    }
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use dlog_storage::record::Header;

    use super::*;

    fn printed(format: Format, template: &str, record: &Record) -> Vec<u8> {
        let mut out = Vec::new();
        let template = template.parse().unwrap();
        let printer = Printer {
            topic: "t",
            format,
            template: &template,
            null_marker: "NULL",
            is_terminal: false,
            delivery_count: None,
        };
        printer.print(3, record, &mut out).unwrap();
        out
    }

    fn record() -> Record {
        let header = |key: &'static str, value: Option<&'static str>| Header {
            key: key.into(),
            value: value.map(Into::into),
        };
        Record {
            offset: 7,
            timestamp_ms: 9,
            key: None,
            value: Some(bytes::Bytes::from_static(b"v\xff")),
            headers: vec![header("a", Some("1")), header("b", None)],
        }
    }

    #[test]
    fn every_format() {
        let text = printed(
            Format::Text,
            r"%t/%p@%o %T %k(%K)=%v(%S) [%h] 100%%\t\\\n",
            &record(),
        );
        assert_eq!(text, b"t/3@7 9 NULL(-1)=v\xff(2) [a=1,b=NULL] 100%\t\\\n");
        assert_eq!(printed(Format::Hex, "", &record()), b"- 76ff\n");
        assert_eq!(printed(Format::Raw, "", &record()), b"v\xff");
        let json: Value = serde_json::from_slice(&printed(Format::Json, "", &record())).unwrap();
        let expected = serde_json::json!({
            "topic": "t", "partition": 3, "offset": 7, "timestamp_ms": 9, "key": null,
            "value_hex": "76ff", "headers": [{"key": "a", "value": "1"}, {"key": "b", "value": null}],
        });
        assert_eq!(json, expected);
    }

    #[test]
    fn json_on_a_terminal_has_no_hidden_letters() {
        let (mut out, template) = (Vec::new(), Template::default());
        let printer = Printer {
            topic: "t",
            format: Format::Json,
            template: &template,
            null_marker: "",
            is_terminal: true,
            delivery_count: None,
        };
        let record = Record {
            key: Some("a\u{202e}b".into()),
            ..record()
        };
        printer.print(3, &record, &mut out).unwrap();
        let text = String::from_utf8(out).unwrap();
        assert!(text.contains(r#""key":"a\u202eb""#), "{text}");
    }

    #[test]
    fn templates_that_mean_nothing() {
        for template in ["%", "%q", "\\", "\\q"] {
            template.parse::<Template>().expect_err(template);
        }
    }
}
