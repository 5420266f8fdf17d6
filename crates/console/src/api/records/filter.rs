//! Decides whether a record matches a query.

use std::borrow::Cow;
use std::cmp::Ordering;

use dlog_schemas::Part;
use serde::Deserialize;

use super::decimal::Decimal;
use super::decoding::{Lazy, bytes_of};
use super::path::Path;
use super::text;
use crate::api::error::{ApiError, Result};
use crate::api::wire::{check_count, check_name};

/// Limit of filters in a query.
const MAX_FILTERS: usize = 16;

/// Limit of the names in the paths of all JSON fields. Each name takes one or two passes over a value.
const MAX_PATH_NAMES: usize = 16;

/// A condition on a record. A key or a value matches by its bytes, or by its decoded JSON.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct Filter {
    pub(super) field: Field,
    /// The name of a header, or the path of a JSON field, such as `customer.id`, `items[0].price` or `items[*].sku`.
    /// `$.customer.id`, `/customer/id`, `labels["a.b"]`, `items[-1]` and `items.length` are also supported.
    pub(super) name: Option<String>,
    pub(super) test: Test,
    /// `is` compares numbers in JSON as they are written: `1.10` is not `1.1`. `equal` and the tests after it compare their
    /// values. These tests are for headers and JSON fields, and a record without the field passes none. Ordering tests against a
    /// number also read numbers in strings; against other text they compare bytes. A header may also contain a big-endian integer
    /// of 4 or 8 bytes.
    #[serde(default)]
    pub(super) text: String,
    /// Whether `text` is hex-encoded.
    #[serde(default)]
    pub(super) is_hex: bool,
    /// Whether the comparison ignores case.
    #[serde(default)]
    pub(super) ignores_case: bool,
}

/// A filter, with the bytes that it compares.
#[derive(Clone, Debug)]
struct Condition {
    filter: Filter,
    bytes: Vec<u8>,
    /// Set if the text is a number.
    number: Option<Decimal>,
    /// Empty unless the field is JSON.
    path: Path,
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
    Equal,
    NotEqual,
    Less,
    AtMost,
    Greater,
    AtLeast,
}

impl Test {
    fn is_comparison(self) -> bool {
        !matches!(self, Self::Is | Self::Has | Self::Null)
    }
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
                    "name is required in header and JSON field filters, and not allowed in other filters",
                ));
            }
        }
        let case_passes = 2 * filters.iter().filter(|it| it.ignores_case).count();
        let conditions: Vec<_> = filters
            .into_iter()
            .map(Condition::new)
            .collect::<Result<_>>()?;
        let path_names = conditions.iter().map(|it| it.path.steps()).sum();
        check_count("names in paths", path_names, MAX_PATH_NAMES)?;
        Ok(Self {
            passes: path_names + case_passes,
            conditions,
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
        self.exact_key(false)
    }

    /// The bytes of the key that all matching records have. If keys are decoded, a text can also match other bytes.
    pub(super) fn exact_key(&self, are_keys_decoded: bool) -> Option<&[u8]> {
        let is_key =
            |it: &Filter| it.field == Field::Key && it.test == Test::Is && !it.ignores_case;
        let mut keys = self.conditions.iter().filter(|it| is_key(&it.filter));
        let found = keys.find(|it| !(are_keys_decoded && it.decodes()));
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
                ApiError::invalid("hex must consist of pairs of the digits 0 to 9 and a to f")
            })?,
            (true, true) => return Err(ApiError::invalid("a filter with hex cannot ignore case")),
        };
        if filter.test.is_comparison()
            && (filter.name.is_none() || filter.is_hex || filter.ignores_case)
        {
            return Err(ApiError::invalid(
                "a comparison needs a header or a JSON field, and cannot use hex or ignore case",
            ));
        }
        let path = match (filter.field, &filter.name) {
            (Field::Json, Some(name)) => parse_path(name)?,
            _ => Path::default(),
        };
        Ok(Self {
            number: Decimal::parse(&bytes),
            filter,
            bytes,
            path,
        })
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
                value.is_some_and(|value| self.passes_field(value))
            }
        }
    }

    fn passes_field(&self, json: &[u8]) -> bool {
        self.path.any(json, &|field| self.passes_json(field))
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
            (_, Some(bytes)) => match Decimal::from_binary(bytes) {
                Some(number) => self.accepts(self.order_of_number(&number)),
                None => self.accepts(self.order_of_text(bytes)),
            },
        }
    }

    /// Whether a comparison holds. `order` is `None` for a field of another type than the filter's text.
    fn accepts(&self, order: Option<Ordering>) -> bool {
        use Test::{AtLeast, AtMost, Equal, Greater, Less, NotEqual};
        let test = self.filter.test;
        match order {
            Some(Ordering::Less) => matches!(test, Less | AtMost | NotEqual),
            Some(Ordering::Equal) => matches!(test, AtMost | Equal | AtLeast),
            Some(Ordering::Greater) => matches!(test, Greater | AtLeast | NotEqual),
            None => test == NotEqual,
        }
    }

    fn order_of_number(&self, number: &Decimal) -> Option<Ordering> {
        Some(number.compare(self.number.as_ref()?))
    }

    /// A number in a text is ordered by its value. Equality needs the same text, because `007` may be an id.
    fn order_of_text(&self, text: &[u8]) -> Option<Ordering> {
        if self.number.is_none() || matches!(self.filter.test, Test::Equal | Test::NotEqual) {
            return Some(text.cmp(&self.bytes));
        }
        self.order_of_number(&Decimal::parse(text)?)
    }

    /// A string is compared without its quotes and escapes.
    fn passes_json(&self, written: &str) -> bool {
        if self.filter.test == Test::Null {
            return written == "null";
        }
        if self.filter.test.is_comparison() && !written.starts_with('"') {
            return self.accepts(match Decimal::parse(written.as_bytes()) {
                Some(number) => self.order_of_number(&number),
                None => (written == self.filter.text).then_some(Ordering::Equal),
            });
        }
        let text = serde_json::from_str(written).map_or(Cow::Borrowed(written), Cow::<str>::Owned);
        self.passes(Some(text.as_bytes()))
    }
}

fn parse_path(text: &str) -> Result<Path> {
    check_name("the path of a filter", text)?;
    Path::parse(text).ok_or_else(|| {
        ApiError::invalid(format!(
            r#"the path {text} is not supported: write it as customer.id, items[0].sku, items[*].sku or labels["a.b"]"#
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn condition(field: Field, name: Option<&str>, test: Test, text: &str) -> Result<Condition> {
        Condition::new(Filter {
            field,
            name: name.map(str::to_owned),
            test,
            text: text.to_owned(),
            is_hex: false,
            ignores_case: false,
        })
    }

    fn passes(value: &[u8], path: &str, test: Test, text: &str) -> bool {
        condition(Field::Json, Some(path), test, text)
            .unwrap()
            .passes_field(value)
    }

    #[test]
    fn comparisons_order_numbers_by_value_and_text_by_bytes() {
        use Test::{AtLeast, AtMost, Equal, Greater, Less, NotEqual};
        for (field, text, expected) in [
            ("9", "10", &[NotEqual, Less, AtMost][..]),
            ("10.0", "10", &[Equal, AtMost, AtLeast]),
            (r#""19.99""#, "5", &[NotEqual, Greater, AtLeast]),
            (r#""007""#, "7", &[NotEqual, AtMost, AtLeast]),
            (r#""2026-02-01""#, "2026-11", &[NotEqual, Less, AtMost]),
            (r#""paid""#, "paid", &[Equal, AtMost, AtLeast]),
            (r#""none""#, "5", &[NotEqual]),
            ("null", "5", &[NotEqual]),
            ("null", "null", &[Equal, AtMost, AtLeast]),
            ("true", "a", &[NotEqual]),
        ] {
            let value = format!(r#"{{"a": {field}}}"#).into_bytes();
            for test in [Equal, NotEqual, Less, AtMost, Greater, AtLeast] {
                assert_eq!(
                    passes(&value, "a", test, text),
                    expected.contains(&test),
                    "{field} {test:?} {text}"
                );
                assert!(!passes(&value, "missing", test, text));
            }
        }
        let header = condition(Field::Header, Some("tries"), Greater, "2").unwrap();
        assert!(header.passes(Some(b"10")) && header.passes(Some(&[0, 0, 0, 3])));
        assert!(!header.passes(Some(&[0xff; 8])) && !header.passes(Some(b"many")));
        assert!(condition(Field::Value, None, NotEqual, "a").is_err());
    }

    #[test]
    fn json_fields_are_compared_as_they_are_written() {
        let value = br#" {"id": 9007199254740993, "price": 1.10, "to": {"name": "J\u00fcrgen", "tags": [null, "a"]}}"#;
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
