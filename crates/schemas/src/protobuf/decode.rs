//! Decodes a record to the JSON of proto3, with the field names of the schema.

use std::collections::BTreeMap;
use std::fmt::{Display, Write};

use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;

use super::pool::{Field, Kind, Label, Map, Message, MessageId, Pool};
use super::scalar::{Scalar, Value, shortest_digits};
use super::values::{Fields, Scanner, items, take};
use super::well_known::{self, WellKnown};
use super::wire::{Raw, too_deep};
use crate::DecodeError;
use crate::json::Quoted;
use crate::limits::MAX_DEPTH;
use crate::output::Output;

/// Whether the JSON has the fields that the schema lacks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Unknown {
    Skipped,
    /// They have names such as `#5`. A record with no other field is refused.
    Shown,
}

pub(super) fn decode(
    pool: &Pool,
    (id, bytes): (MessageId, &[u8]),
    unknown: Unknown,
    out: &mut Output,
) -> Result<(), DecodeError> {
    let mut decoder = Decoder {
        pool,
        scanner: Scanner::new(pool, unknown == Unknown::Shown),
        out,
        path: vec![&pool.messages[id].name],
        depth: 0,
    };
    let decoded = decoder.message(id, &[Raw::Bytes(bytes)]);
    decoded.map_err(|cause| DecodeError(format!("{}: {cause}", decoder.path.join("."))))
}

struct Decoder<'a> {
    pool: &'a Pool,
    scanner: Scanner<'a>,
    out: &'a mut Output,
    /// The message and the fields that are being decoded. An error leaves them here.
    path: Vec<&'a str>,
    depth: usize,
}

impl<'a> Decoder<'a> {
    fn write(&mut self, text: impl Display) -> Result<(), String> {
        write!(self.out, "{text}").map_err(|_| self.out.too_long())
    }

    /// Writes a comma, except before the first item of an object or array.
    fn separate(&mut self) -> Result<(), String> {
        match self.out.text.ends_with(['{', '[']) {
            true => Ok(()),
            false => self.write(','),
        }
    }

    /// Reads one level of a message, and passes its fields to `write`.
    fn enter(
        &mut self,
        message: &Message,
        parts: &[Raw<'a>],
        write: impl FnOnce(&mut Self, Fields<'a>) -> Result<(), String>,
    ) -> Result<(), String> {
        if self.depth == MAX_DEPTH {
            return Err(too_deep());
        }
        let fields = self.scanner.fields(message, parts)?;
        let mut required = message.required.iter().map(|&id| &self.pool.fields[id]);
        if let Some(missing) = required.find(|field| !fields.contains_key(&field.number)) {
            return Err(format!("the required field `{}` is missing", missing.name));
        }
        self.depth += 1;
        write(self, fields)?;
        self.depth -= 1;
        Ok(())
    }

    fn message(&mut self, id: MessageId, parts: &[Raw<'a>]) -> Result<(), String> {
        let message = &self.pool.messages[id];
        self.enter(message, parts, |decoder, mut fields| {
            if decoder.well_known(message, &mut fields)? {
                return Ok(());
            }
            let unknown = decoder.scanner.take_unknown();
            if decoder.depth == 1 && fields.is_empty() && !unknown.is_empty() {
                return Err("the record has no field of this message".to_owned());
            }
            decoder.write('{')?;
            decoder.members(fields)?;
            decoder.unknown_members(unknown)?;
            decoder.write('}')
        })
    }

    fn unknown_members(&mut self, fields: BTreeMap<i32, Raw<'a>>) -> Result<(), String> {
        for (number, value) in fields {
            self.separate()?;
            self.write(format_args!("\"#{number}\":"))?;
            match value {
                Raw::Bytes(_) | Raw::Group(_) => {
                    self.scalar(Scalar::Bytes, Raw::Bytes(value.bytes()))?;
                }
                _ => self.write(value.bits())?,
            }
        }
        Ok(())
    }

    fn members(&mut self, fields: Fields<'a>) -> Result<(), String> {
        for present in fields.into_values() {
            let field = present.field;
            self.separate()?;
            if field.extendee.is_some() {
                let name = self.pool.full_name(field.place, &field.name);
                self.write(format_args!("\"[{name}]\":"))?;
            } else {
                self.write(format_args!("\"{}\":", field.name))?;
            }
            self.path.push(&field.name);
            self.field(field, &present.values)?;
            self.path.pop();
        }
        Ok(())
    }

    fn field(&mut self, field: &Field, values: &[Raw<'a>]) -> Result<(), String> {
        if field.label != Label::Repeated {
            return self.value(field.kind, values);
        }
        if let Some(map) = self.pool.map_of(field) {
            return self.map(map, values);
        }
        self.write('[')?;
        for (index, item) in items(field, values).enumerate() {
            // The scanner has counted each occurrence, but not the further items in a packed one.
            if index >= values.len() {
                self.scanner.count_item()?;
            }
            self.separate()?;
            self.value(field.kind, &[item?])?;
        }
        self.write(']')
    }

    fn map(&mut self, map: Map<'_>, values: &[Raw<'a>]) -> Result<(), String> {
        self.write('{')?;
        for entry in self.scanner.entries(map, values)? {
            self.separate()?;
            match map.key.kind.scalar().map(|scalar| scalar.read(entry.key)) {
                Some(Value::Integer(integer)) => self.write(format_args!("\"{integer}\":"))?,
                Some(Value::Bool(flag)) => self.write(format_args!("\"{flag}\":"))?,
                _ => self.write(format_args!("{}:", Quoted(utf8(entry.key)?)))?,
            }
            self.value(map.value.kind, &entry.value)?;
        }
        self.write('}')
    }

    /// Writes one scalar, or the merged parts of a message.
    fn value(&mut self, kind: Kind, parts: &[Raw<'a>]) -> Result<(), String> {
        match kind {
            Kind::Message(id) => self.message(id, parts),
            Kind::Scalar(scalar) => self.scalar(scalar, parts[0]),
            Kind::Enum(id) if well_known::is_null_value(self.pool, id) => self.write("null"),
            Kind::Enum(id) => {
                let number = parts[0].bits() as i32;
                match self.pool.enums[id].name_of(number) {
                    Some(name) => self.write(format_args!("\"{name}\"")),
                    None => self.write(number),
                }
            }
        }
    }

    fn scalar(&mut self, scalar: Scalar, raw: Raw<'_>) -> Result<(), String> {
        let digits = match scalar.read(raw) {
            Value::Integer(integer) if scalar.is_64_bit_integer() => {
                return self.write(format_args!("\"{integer}\""));
            }
            Value::Integer(integer) => return self.write(integer),
            Value::Bool(flag) => return self.write(flag),
            Value::Bytes(_) if scalar == Scalar::String => return self.write(Quoted(utf8(raw)?)),
            Value::Bytes(bytes) => {
                return self.write(format_args!("\"{}\"", Base64Display::new(bytes, &STANDARD)));
            }
            Value::Float(float) => shortest_digits(float),
            Value::Double(float) => shortest_digits(float),
        };
        self.write(match digits.as_str() {
            "inf" => "\"Infinity\"",
            "-inf" => "\"-Infinity\"",
            "NaN" => "\"NaN\"",
            finite => finite,
        })
    }

    /// Writes the form of a well-known type, and returns whether the message has one. An invalid time has none.
    fn well_known(&mut self, message: &Message, fields: &mut Fields<'a>) -> Result<bool, String> {
        let values = |number| fields.get(&number).map_or(&[][..], |it| &it.values);
        let single = |number| values(number).first().copied().unwrap_or(Raw::Varint(0));
        let time = || (single(1).bits().cast_signed(), single(2).bits() as i32);
        let text = match message.well_known {
            None => None,
            Some(WellKnown::Timestamp) => well_known::format_timestamp(time().0, time().1),
            Some(WellKnown::Duration) => well_known::format_duration(time().0, time().1),
            Some(WellKnown::FieldMask) => (values(1).iter())
                .map(|&path| well_known::format_path(utf8(path).ok()?))
                .collect::<Option<Vec<_>>>()
                .map(|paths| paths.join(",")),
            Some(WellKnown::Any) => return self.any(utf8(single(1))?, single(2)),
            Some(WellKnown::Wrapper) => {
                let field = &self.pool.fields[message.by_number[0]];
                match field.label {
                    Label::Repeated => self.field(field, values(1))?,
                    _ => self.field(field, &take(fields, field))?,
                }
                return Ok(true);
            }
            Some(WellKnown::Value) => {
                match fields.pop_first() {
                    Some((_, present)) => self.field(present.field, &present.values)?,
                    None => self.write("null")?,
                }
                return Ok(true);
            }
        };
        text.map_or(Ok(false), |text| self.write(Quoted(&text)).map(|()| true))
    }

    /// Writes an `Any`, and returns whether its type is known.
    fn any(&mut self, url: &str, content: Raw<'a>) -> Result<bool, String> {
        let Some(id) = well_known::message_of_url(self.pool, url) else {
            return Ok(false);
        };
        let message = &self.pool.messages[id];
        self.write(format_args!("{{\"@type\":{}", Quoted(url)))?;
        if message.well_known.is_some() {
            self.write(",\"value\":")?;
            self.message(id, &[content])?;
        } else {
            self.enter(message, &[content], Self::members)?;
        }
        self.write('}')?;
        Ok(true)
    }
}

fn utf8(raw: Raw<'_>) -> Result<&str, String> {
    str::from_utf8(raw.bytes()).map_err(|_| "a string is not UTF-8".into())
}
