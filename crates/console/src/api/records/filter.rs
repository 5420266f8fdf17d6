//! Decides whether a record matches a query.

use std::borrow::Cow;
use std::fmt;

use dlog_schemas::Part;
use serde::de::{MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer as _};
use serde_json::value::RawValue;

use super::decoding::{Lazy, bytes_of};
use super::text;
use crate::api::error::{ApiError, Result};
use crate::api::wire::{check_count, check_name};

/// Limit of filters in a query.
const MAX_FILTERS: usize = 16;

/// Limit of the names in the paths of all JSON fields. Each name takes one pass over a value.
const MAX_PATH_NAMES: usize = 16;

/// A condition on a record. A key or a value matches by its bytes, or by its decoded JSON.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct Filter {
    pub(super) field: Field,
    /// The name of a header, or the path of a JSON field, such as `customer.id` or `items.0.price`.
    pub(super) name: Option<String>,
    pub(super) test: Test,
    /// Numbers in JSON are compared as they are written: `1.10` is not `1.1`.
    #[serde(default)]
    pub(super) text: String,
    /// Whether `text` has the bytes as hex.
    #[serde(default)]
    pub(super) is_hex: bool,
    /// Whether upper and lower case are the same.
    #[serde(default)]
    pub(super) ignores_case: bool,
}

/// A filter, with the bytes that it compares.
#[derive(Clone, Debug)]
struct Condition {
    filter: Filter,
    bytes: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) enum Field {
    Key,
    Value,
    Header,
    /// One field of a value in JSON.
    Json,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) enum Test {
    /// The field is the text.
    Is,
    /// The field contains the text, as it is or with the escapes of JSON.
    Has,
    /// The field is null.
    Null,
}

/// All conditions of a query.
#[derive(Clone, Debug, Default)]
pub(super) struct Matcher {
    conditions: Vec<Condition>,
    /// How often the conditions may go through a record.
    passes: usize,
    from_ms: Option<i64>,
    until_ms: Option<i64>,
}

impl Matcher {
    pub(super) fn new(
        filters: Vec<Filter>,
        from_ms: Option<i64>,
        until_ms: Option<i64>,
    ) -> Result<Self> {
        check_count("filters", filters.len(), MAX_FILTERS)?;
        for filter in &filters {
            check_name("the text of a filter", &filter.text)?;
            let name = filter.name.as_deref();
            if name.is_some() != matches!(filter.field, Field::Header | Field::Json) {
                return Err(ApiError::invalid(
                    "filters of headers and JSON fields have a name, and others have none",
                ));
            }
        }
        check_count("names in paths", path_names(&filters), MAX_PATH_NAMES)?;
        Ok(Self {
            passes: path_names(&filters) + 2 * filters.iter().filter(|it| it.ignores_case).count(),
            conditions: filters
                .into_iter()
                .map(Condition::new)
                .collect::<Result<_>>()?,
            from_ms,
            until_ms,
        })
    }

    /// Whether most records may fail to match.
    pub(super) fn is_search(&self) -> bool {
        !self.conditions.is_empty()
    }

    /// How often the filters may parse a record. A request unpacks that much less, so that it ends in time.
    pub(super) fn passes(&self) -> usize {
        self.passes.max(1)
    }

    /// The key that all matching records have.
    pub(super) fn key(&self) -> Option<&[u8]> {
        let is_key =
            |it: &Filter| it.field == Field::Key && it.test == Test::Is && !it.ignores_case;
        let found = self.conditions.iter().find(|it| is_key(&it.filter));
        found.map(|it| &it.bytes[..])
    }

    /// Whether the result depends on decoded keys or values.
    pub(super) fn decodes(&self) -> bool {
        self.conditions.iter().any(Condition::decodes)
    }

    pub(super) fn matches(&self, lazy: &mut Lazy<'_>) -> bool {
        let record = lazy.record;
        self.from_ms
            .is_none_or(|from_ms| record.timestamp_ms >= from_ms)
            && self
                .until_ms
                .is_none_or(|until_ms| record.timestamp_ms < until_ms)
            && self.conditions.iter().all(|it| it.matches(lazy))
    }
}

impl Condition {
    fn new(filter: Filter) -> Result<Self> {
        let bytes = match (filter.is_hex, filter.ignores_case) {
            (false, false) => filter.text.clone().into_bytes(),
            (false, true) => text::lowercase(filter.text.as_bytes()),
            (true, false) => text::from_hex(&filter.text).ok_or_else(|| {
                ApiError::invalid("hex has pairs of the digits 0 to 9 and a to f")
            })?,
            (true, true) => return Err(ApiError::invalid("a filter with hex cannot ignore case")),
        };
        Ok(Self { filter, bytes })
    }

    fn decodes(&self) -> bool {
        match self.filter.field {
            Field::Key | Field::Value => !self.filter.is_hex && self.filter.test != Test::Null,
            Field::Header => false,
            Field::Json => true,
        }
    }

    fn matches(&self, lazy: &mut Lazy<'_>) -> bool {
        let (name, record) = (self.filter.name.as_deref().unwrap_or_default(), lazy.record);
        match self.filter.field {
            Field::Key => self.passes_part(Part::Key, lazy),
            Field::Value => self.passes_part(Part::Value, lazy),
            Field::Header => record
                .headers()
                .any(|(key, value)| key == name.as_bytes() && self.passes(value)),
            Field::Json => {
                let decoded = lazy.part(Part::Value).decoded();
                let value = decoded.map(|it| it.json.as_bytes()).or(record.value);
                let field = value.and_then(|value| json_field(value, name));
                field.is_some_and(|field| self.passes_json(field.get()))
            }
        }
    }

    fn passes_part(&self, part: Part, lazy: &mut Lazy<'_>) -> bool {
        if self.passes(bytes_of(part, lazy.record)) {
            return true;
        }
        let decoded = self.decodes().then(|| lazy.part(part).decoded()).flatten();
        decoded.is_some_and(|it| {
            self.passes(Some(it.json.as_bytes()))
                || it.json.starts_with('"') && self.passes_json(&it.json)
        })
    }

    fn passes(&self, bytes: Option<&[u8]>) -> bool {
        let Filter {
            test, ignores_case, ..
        } = self.filter;
        match (test, bytes) {
            (Test::Null, bytes) => bytes.is_none(),
            (_, None) => false,
            (Test::Is, Some(bytes)) if ignores_case => text::lowercase(bytes) == self.bytes,
            (Test::Is, Some(bytes)) => bytes == self.bytes,
            (Test::Has, Some(bytes)) => text::contains(bytes, &self.bytes, ignores_case),
        }
    }

    /// A string is compared without its quotes and escapes. All other values are compared as they are written.
    fn passes_json(&self, written: &str) -> bool {
        if self.filter.test == Test::Null {
            return written == "null";
        }
        let text = serde_json::from_str(written).map_or(Cow::Borrowed(written), Cow::<str>::Owned);
        self.passes(Some(text.as_bytes()))
    }
}

fn path_names(filters: &[Filter]) -> usize {
    let of_json = filters.iter().filter(|it| it.field == Field::Json);
    of_json
        .flat_map(|it| it.name.as_deref())
        .map(|path| path.split('.').count())
        .sum()
}

fn json_field<'a>(value: &'a [u8], path: &str) -> Option<&'a RawValue> {
    let (mut outer, mut found) = (value, None);
    for name in path.split('.') {
        let inner = serde_json::Deserializer::from_slice(outer)
            .deserialize_any(Member(name))
            .ok()??;
        (outer, found) = (inner.get().as_bytes(), Some(inner));
    }
    found
}

/// Finds a field of an object by its name, or an item of an array by its index. It keeps none of the others.
struct Member<'n>(&'n str);

impl<'de> Visitor<'de> for Member<'_> {
    type Value = Option<&'de RawValue>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or an array")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Self::Value, A::Error> {
        let mut found = None;
        while let Some((name, value)) = fields.next_entry::<String, &RawValue>()? {
            found = (name == self.0).then_some(value).or(found);
        }
        Ok(found)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self::Value, A::Error> {
        let (wanted, mut index, mut found) = (self.0.parse::<usize>().ok(), 0, None);
        while let Some(item) = items.next_element()? {
            found = (wanted == Some(index)).then_some(item).or(found);
            index += 1;
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_fields_are_compared_as_they_are_written() {
        let value = br#" {"id": 9007199254740993, "price": 1.10, "to": {"name": "J\u00fcrgen", "tags": [null, "a"]}}"#;
        let passes = |value: &[u8], name: &str, test, text: &str| {
            let filter = Filter {
                field: Field::Json,
                name: None,
                test,
                text: text.to_owned(),
                is_hex: false,
                ignores_case: false,
            };
            let filter = Condition::new(filter).unwrap();
            json_field(value, name).is_some_and(|field| filter.passes_json(field.get()))
        };
        assert!(passes(value, "id", Test::Is, "9007199254740993"));
        assert!(!passes(value, "id", Test::Is, "9007199254740992"));
        assert!(
            passes(value, "price", Test::Is, "1.10") && !passes(value, "price", Test::Is, "1.1")
        );
        assert!(
            passes(value, "to.name", Test::Is, "Jürgen")
                && passes(value, "to.name", Test::Has, "ü")
        );
        assert!(
            passes(value, "to.tags.0", Test::Null, "") && passes(value, "to.tags.1", Test::Is, "a")
        );
        assert!(
            !passes(value, "to.tags.2", Test::Null, "") && !passes(value, "id.x", Test::Has, "")
        );
        let deep = "[".repeat(1 << 20);
        for wrong in [&b"{"[..], b"\xff", b"", deep.as_bytes()] {
            assert!(!passes(wrong, "0", Test::Has, ""));
        }
    }
}
