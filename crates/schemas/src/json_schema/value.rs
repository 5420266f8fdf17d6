//! JSON values: reading them within the limits, their kinds, and their equality.

use std::collections::HashMap;
use std::fmt::{self, Write};
use std::ops::{BitAnd, BitOr, Sub};

use super::number::Decimal;
use crate::TextError;
use crate::json::{Comments, Json, Quoted, Value};
use crate::limits::{MAX_DEPTH, MAX_ITEMS, MAX_OUTPUT_BYTES};

/// The most characters of a name or a value in a message.
const MAX_SHOWN_CHARS: usize = 100;

/// A set of kinds of values. Each value has exactly one kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Kinds(u8);

impl Kinds {
    pub const NONE: Self = Self(0);
    pub const NULL: Self = Self(1);
    pub const BOOLEAN: Self = Self(2);
    pub const INTEGER: Self = Self(4);
    /// Numbers that are not integers.
    pub const FRACTION: Self = Self(8);
    pub const NUMBER: Self = Self(4 | 8);
    pub const STRING: Self = Self(16);
    pub const ARRAY: Self = Self(32);
    pub const OBJECT: Self = Self(64);
    pub const ALL: Self = Self(127);

    /// The values of the keyword `type`. A set comes before its subsets.
    const NAMES: [(&str, Self); 7] = [
        ("null", Self::NULL),
        ("boolean", Self::BOOLEAN),
        ("number", Self::NUMBER),
        ("integer", Self::INTEGER),
        ("string", Self::STRING),
        ("array", Self::ARRAY),
        ("object", Self::OBJECT),
    ];

    pub fn from_name(name: &str) -> Option<Self> {
        let found = Self::NAMES.iter().find(|(other, _)| *other == name);
        found.map(|(_, kinds)| *kinds)
    }

    pub fn of(json: &Json) -> Self {
        match &json.value {
            Value::Null => Self::NULL,
            Value::Bool(_) => Self::BOOLEAN,
            Value::Number(digits) if !digits.contains(['.', 'e', 'E']) => Self::INTEGER,
            Value::Number(digits) if Decimal::new(digits).is_integer() => Self::INTEGER,
            Value::Number(_) => Self::FRACTION,
            Value::String(_) => Self::STRING,
            Value::Array(_) => Self::ARRAY,
            Value::Object(_) => Self::OBJECT,
        }
    }

    pub fn is_empty(self) -> bool {
        self == Self::NONE
    }

    pub fn overlaps(self, other: Self) -> bool {
        !(self & other).is_empty()
    }

    /// Returns each kind as a set of its own.
    pub fn each(self) -> impl Iterator<Item = Self> {
        let all = (0..7).map(|bit| Self(1 << bit));
        all.filter(move |kind| self.overlaps(*kind))
    }
}

impl BitAnd for Kinds {
    type Output = Self;

    fn bitand(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

impl BitOr for Kinds {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl Sub for Kinds {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }
}

/// Prints names of types, such as "null or string".
impl fmt::Display for Kinds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut left = *self;
        let mut names = Vec::new();
        for (name, kinds) in Self::NAMES.into_iter().chain([("number", Self::FRACTION)]) {
            if left & kinds == kinds {
                names.push(name);
                left = left - kinds;
            }
        }
        f.write_str(&names.join(" or "))
    }
}

/// Parses the text of a schema. Of fields with the same name, the last one counts.
pub(super) fn parse_schema(text: &str) -> Result<Json, TextError> {
    parse(text, Comments::Allowed)
}

fn parse(text: &str, comments: Comments) -> Result<Json, TextError> {
    let mut json = Json::parse(text, comments)?;
    merge_repeated_fields(&mut json);
    Ok(json)
}

/// Parses the text of a record. Of fields with the same name, the last one counts.
pub(super) fn parse_record(text: &str) -> Result<Json, TextError> {
    if text.len() > MAX_OUTPUT_BYTES {
        let bytes = text.len();
        let cause = format!("the record has {bytes} bytes; the limit is {MAX_OUTPUT_BYTES}");
        return Err(TextError::new(cause));
    }
    scan(text)?;
    parse(text, Comments::Refused)
}

/// Checks the limits before the parser allocates. It also refuses characters that the parser tolerates and JSON forbids.
fn scan(text: &str) -> Result<(), TextError> {
    let (mut line, mut depth, mut values) = (1, 0_usize, 1);
    let (mut in_string, mut escaped) = (false, false);
    for byte in text.bytes() {
        match (in_string, byte) {
            (true, ..b' ') => {
                let cause = "invalid JSON: a string has a control character without an escape";
                return Err(TextError::at(line, cause));
            }
            (true, _) if escaped => escaped = false,
            (true, b'\\') => escaped = true,
            (_, b'"') => in_string = !in_string,
            (true, _) | (false, b'\t' | b'\r') => {}
            (false, b'\n') => line += 1,
            (false, b'[' | b'{') => (depth, values) = (depth + 1, values + 1),
            (false, b']' | b'}') => depth = depth.saturating_sub(1),
            (false, b',') => values += 1,
            (false, b' '..=b'~') => {}
            (false, _) => {
                let cause = format!("invalid JSON: unexpected byte 0x{byte:02x}");
                return Err(TextError::at(line, cause));
            }
        }
        if depth > MAX_DEPTH {
            let cause = format!("the record has more than {MAX_DEPTH} levels");
            return Err(TextError::at(line, cause));
        }
        if values > MAX_ITEMS {
            let cause = format!("the record has more than {MAX_ITEMS} values");
            return Err(TextError::at(line, cause));
        }
    }
    Ok(())
}

/// Keeps the last value of a repeated name, at the position of the first one.
fn merge_repeated_fields(json: &mut Json) {
    match &mut json.value {
        Value::Array(items) => items.iter_mut().for_each(merge_repeated_fields),
        Value::Object(fields) => {
            merge_fields(fields);
            for (_, value) in fields {
                merge_repeated_fields(value);
            }
        }
        _ => {}
    }
}

fn merge_fields(fields: &mut Vec<(String, Json)>) {
    let mut names: Vec<&str> = fields.iter().map(|(name, _)| name.as_str()).collect();
    names.sort_unstable();
    if names.is_sorted_by(|first, second| first < second) {
        return;
    }
    let mut positions = HashMap::new();
    for (name, value) in std::mem::take(fields) {
        let position = *positions.entry(name.clone()).or_insert(fields.len());
        match fields.get_mut(position) {
            Some(field) => field.1 = value,
            None => fields.push((name, value)),
        }
    }
}

/// Sorts the fields of all objects by name.
pub(super) fn sort_fields(json: &mut Json) {
    match &mut json.value {
        Value::Array(items) => items.iter_mut().for_each(sort_fields),
        Value::Object(fields) => {
            fields.sort_unstable_by(|first, second| first.0.cmp(&second.0));
            fields.iter_mut().for_each(|(_, value)| sort_fields(value));
        }
        _ => {}
    }
}

/// Returns a field of an object that [`sort_fields`] has sorted.
pub(super) fn sorted_field<'a>(json: &'a Json, name: &str) -> Option<&'a Json> {
    let Value::Object(fields) = &json.value else {
        return None;
    };
    let index = fields.binary_search_by(|field| field.0.as_str().cmp(name));
    Some(&fields[index.ok()?].1)
}

/// Returns JSON that is the same for equal values. The order of fields and the notation of numbers do not count.
pub(super) fn canonical(json: &Json) -> String {
    let mut text = String::new();
    // Writing to a string cannot fail.
    let _ = write_canonical(json, &mut text);
    text
}

fn write_canonical(json: &Json, text: &mut String) -> fmt::Result {
    let comma = |index| if index == 0 { "" } else { "," };
    match &json.value {
        Value::Number(digits) => write!(text, "{}", Decimal::new(digits)),
        Value::Array(items) => {
            text.push('[');
            for (index, item) in items.iter().enumerate() {
                text.push_str(comma(index));
                write_canonical(item, text)?;
            }
            text.write_char(']')
        }
        Value::Object(fields) => {
            let mut fields: Vec<_> = fields.iter().collect();
            fields.sort_unstable_by_key(|(name, _)| name);
            text.push('{');
            for (index, (name, value)) in fields.into_iter().enumerate() {
                write!(text, "{}{}:", comma(index), Quoted(name))?;
                write_canonical(value, text)?;
            }
            text.write_char('}')
        }
        _ => write!(text, "{json}"),
    }
}

/// Shortens a text for a message.
pub(super) fn shown(text: &str) -> String {
    match text.char_indices().nth(MAX_SHOWN_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// Shortens and quotes a name for a message.
pub(super) fn quoted(name: &str) -> String {
    Quoted(&shown(name)).to_string()
}

/// Returns the step to a field in a path such as `$.items[0]["unit price"]`.
pub(super) fn field_step(name: &str) -> String {
    let name = shown(name);
    let plain = |letter: char| letter.is_alphanumeric() || matches!(letter, '_' | '-');
    if !name.is_empty() && name.chars().all(plain) {
        format!(".{name}")
    } else {
        format!("[{}]", Quoted(&name))
    }
}
