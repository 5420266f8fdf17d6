//! The values that the bytes of a message give to its fields.
//!
//! A field may occur several times and in any order. The last value of a scalar wins, the parts of a message are merged, and a field
//! of a oneof clears the other fields of that oneof.

use std::collections::BTreeMap;

use super::pool::{Field, Kind, Label, Map, Message, Pool};
use super::scalar::Value;
use super::wire::{Raw, Reader};
use crate::limits::MAX_ITEMS;

/// The fields that a message has, by number.
pub(super) type Fields<'a> = BTreeMap<i32, Present<'a>>;

/// A field and its occurrences.
pub(super) struct Present<'a> {
    pub field: &'a Field,
    /// The items of a repeated field, the parts of a message, or one scalar. Packed items are still packed.
    pub values: Vec<Raw<'a>>,
}

/// An entry of a map. A missing key or value is zero.
pub(super) struct Entry<'a> {
    pub key: Raw<'a>,
    /// The parts of a message, or one scalar.
    pub value: Vec<Raw<'a>>,
}

/// Reads messages, and counts their values against [`MAX_ITEMS`].
pub(super) struct Scanner<'a> {
    pool: &'a Pool,
    items: usize,
    /// The last value of each unknown field of the last message, if the scanner keeps them.
    unknown: Option<BTreeMap<i32, Raw<'a>>>,
}

impl<'a> Scanner<'a> {
    pub fn new(pool: &'a Pool, keeps_unknown: bool) -> Self {
        Self {
            pool,
            items: 0,
            unknown: keeps_unknown.then(BTreeMap::new),
        }
    }

    /// Returns the unknown fields of the message that was read last.
    pub fn take_unknown(&mut self) -> BTreeMap<i32, Raw<'a>> {
        self.unknown
            .as_mut()
            .map(std::mem::take)
            .unwrap_or_default()
    }

    pub fn count_item(&mut self) -> Result<(), String> {
        self.items += 1;
        if self.items > MAX_ITEMS {
            return Err(format!("the record has more than {MAX_ITEMS} values"));
        }
        Ok(())
    }

    /// Reads one level of a message. It skips unknown fields, and each zero that means the same as a missing value.
    pub fn fields(&mut self, message: &Message, parts: &[Raw<'a>]) -> Result<Fields<'a>, String> {
        let mut fields = Fields::new();
        let mut chosen_in_oneof = BTreeMap::new();
        self.take_unknown();
        for part in parts {
            let mut reader = Reader(part.bytes());
            while let Some((number, value)) = reader.field()? {
                self.count_item()?;
                let Some(field) = self.pool.field_by_number(message, number) else {
                    if let Some(unknown) = &mut self.unknown {
                        unknown.insert(number, value);
                    }
                    continue;
                };
                check_wire_type(field, value)?;
                let previous = (field.oneof).and_then(|it| chosen_in_oneof.insert(it, number));
                if let Some(previous) = previous.filter(|&previous| previous != number) {
                    fields.remove(&previous);
                }
                if is_packed(field, value) && value.is_zero() {
                    continue;
                }
                let values = Vec::new();
                let present = fields.entry(number).or_insert(Present { field, values });
                if field.label != Label::Repeated && field.kind.scalar().is_some() {
                    present.values.clear();
                }
                present.values.push(value);
                if value.is_zero() && !self.pool.has_presence(field) {
                    fields.remove(&number);
                }
            }
        }
        Ok(fields)
    }

    /// Returns the entries of a map, sorted by key. The last entry of a key wins.
    pub fn entries(
        &mut self,
        map: Map<'_>,
        items: &[Raw<'a>],
    ) -> Result<impl Iterator<Item = Entry<'a>> + use<'a>, String> {
        let mut entries = BTreeMap::new();
        for &item in items {
            let mut fields = self.fields(map.entry, &[item])?;
            let (key, value) = (take(&mut fields, map.key)[0], take(&mut fields, map.value));
            let order = match map.key.kind.scalar().map(|scalar| scalar.read(key)) {
                Some(Value::Integer(integer)) => (integer, key.bytes()),
                _ => (i128::from(key.bits() != 0), key.bytes()),
            };
            entries.insert(order, Entry { key, value });
        }
        Ok(entries.into_values())
    }
}

/// Removes the values of a field that is not repeated. A missing field gives its zero, so there is at least one value.
pub(super) fn take<'a>(fields: &mut Fields<'a>, field: &Field) -> Vec<Raw<'a>> {
    (fields.remove(&field.number)).map_or_else(|| vec![zero(field)], |present| present.values)
}

fn zero(field: &Field) -> Raw<'static> {
    match field.kind.scalar() {
        Some(scalar) => scalar.zero(),
        None if field.is_group => Raw::Group(&[]),
        None => Raw::Bytes(&[]),
    }
}

fn is_packed(field: &Field, value: Raw<'_>) -> bool {
    field.label == Label::Repeated && field.kind.is_numeric() && matches!(value, Raw::Bytes(_))
}

fn check_wire_type(field: &Field, value: Raw<'_>) -> Result<(), String> {
    let (expected, found) = (zero(field).wire_type(), value.wire_type());
    if found == expected || is_packed(field, value) {
        return Ok(());
    }
    let kind = match field.kind {
        Kind::Scalar(scalar) => scalar.keyword(),
        Kind::Enum(_) => "enum",
        Kind::Message(_) => "message",
    };
    Err(format!(
        "the {kind} field `{}` has the wire type {found} instead of {expected}",
        field.name
    ))
}

/// Returns the items of a repeated field, and unpacks packed ones. The caller must stop at the first error.
pub(super) fn items<'a>(
    field: &Field,
    values: &[Raw<'a>],
) -> impl Iterator<Item = Result<Raw<'a>, String>> {
    let mut values = values.iter();
    let mut packed = Reader(&[]);
    std::iter::from_fn(move || {
        while packed.0.is_empty() {
            let value = *values.next()?;
            if !is_packed(field, value) {
                return Some(Ok(value));
            }
            packed.0 = value.bytes();
        }
        Some(packed.value(zero(field).wire_type()))
    })
}
