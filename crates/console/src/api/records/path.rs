//! Paths of JSON fields, in the notations of JavaScript, JSONPath, jq and JSON Pointer.

use std::fmt;

use serde::Deserializer as _;
use serde::de::{MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

#[derive(Clone, Debug)]
enum Step {
    /// A field of an object. In an array: an index, `length`, or that field of each item.
    Name(String),
    /// Each item or field.
    Each,
}

/// The steps from a value to some of its fields.
#[derive(Clone, Debug, Default)]
pub(super) struct Path(Vec<Step>);

impl Path {
    /// Reads `items[0].sku`, `items.0.sku`, `$.items[*]["sku"]`, `.items[].sku` or `/items/0/sku`.
    pub(super) fn parse(text: &str) -> Option<Self> {
        if let Some(pointer) = text.strip_prefix('/') {
            let step = |name: &str| Step::Name(name.replace("~1", "/").replace("~0", "~"));
            return Some(Self(pointer.split('/').map(step).collect()));
        }
        if matches!(text, "$" | ".") {
            return Some(Self::default());
        }
        let after_root = text.strip_prefix(['$', '@']);
        let mut rest = after_root
            .filter(|it| it.starts_with(['.', '[']))
            .unwrap_or(text);
        let mut steps = Vec::new();
        loop {
            let (step, after) = first_step(rest.strip_prefix('.').unwrap_or(rest))?;
            steps.push(step);
            if !after.starts_with(['.', '[']) {
                return after.is_empty().then_some(Self(steps));
            }
            rest = after;
        }
    }

    /// The number of steps. It is the depth of the recursion in [`Path::any`].
    pub(super) fn steps(&self) -> usize {
        self.0.len()
    }

    /// Whether a field at this path passes a test, which gets the field as it is written.
    pub(super) fn any(&self, json: &[u8], test: &dyn Fn(&str) -> bool) -> bool {
        str::from_utf8(json).is_ok_and(|json| any(&self.0, json.trim_ascii(), test))
    }
}

/// Splits a text into its first step and the rest.
fn first_step(text: &str) -> Option<(Step, &str)> {
    if let Some(inner) = text.strip_prefix('[') {
        if let Some((name, rest)) = quoted(inner.trim_start()) {
            return Some((Step::Name(name), rest.trim_start().strip_prefix(']')?));
        }
        let (index, rest) = inner.split_once(']')?;
        return match index.trim() {
            "" | "*" => Some((Step::Each, rest)),
            index => Some((Step::Name(index.parse::<i64>().ok()?.to_string()), rest)),
        };
    }
    if text.starts_with(['"', '\'']) {
        return quoted(text).map(|(name, rest)| (Step::Name(name), rest));
    }
    match text.split_at(text.find(['.', '[', ']']).unwrap_or(text.len())) {
        ("*", rest) => Some((Step::Each, rest)),
        ("", _) => None,
        // A part of an operator, a pattern or a function.
        (name, _) if name.ends_with(['!', '<', '>', '=', '~', '*']) || name.ends_with("()") => None,
        (name, rest) => Some((Step::Name(name.to_owned()), rest)),
    }
}

/// Splits a text into the quoted name at its beginning and the rest. Double quotes have the escapes of JSON.
fn quoted(text: &str) -> Option<(String, &str)> {
    if let Some(inner) = text.strip_prefix('\'') {
        let (name, rest) = inner.split_once('\'')?;
        return Some((name.to_owned(), rest));
    }
    let mut strings = serde_json::Deserializer::from_str(text).into_iter();
    let name = strings.next()?.ok()?;
    Some((name, text.get(strings.byte_offset()..)?))
}

fn any(steps: &[Step], json: &str, test: &dyn Fn(&str) -> bool) -> bool {
    match steps {
        [] => test(json),
        [Step::Each, rest @ ..] => any_member(json, &|_, member| any(rest, member, test)),
        [Step::Name(name), rest @ ..] if json.starts_with('[') => {
            let length = || visit_members(json, &mut |_, _, _| {}).unwrap_or(0);
            match name.parse::<i64>() {
                Ok(index) => {
                    let wanted = if index < 0 { index + length() } else { index };
                    any_member(json, &|at, item| at == wanted && any(rest, item, test))
                }
                Err(_) if name == "length" => any(rest, &length().to_string(), test),
                Err(_) => any_member(json, &|_, item| {
                    item.starts_with('{') && any(steps, item, test)
                }),
            }
        }
        [Step::Name(name), rest @ ..] => {
            // The last of several fields with one name counts.
            let mut found = None;
            let count = visit_members(json, &mut |_, key, field| {
                if key == name {
                    found = Some(field);
                }
            });
            count.and(found).is_some_and(|field| any(rest, field, test))
        }
    }
}

fn any_member(json: &str, test: &dyn Fn(i64, &str) -> bool) -> bool {
    let mut passes = false;
    let count = visit_members(json, &mut |at, _, member| {
        passes = passes || test(at, member);
    });
    count.is_some() && passes
}

/// Gets the position, the name and the text of a member. Items of arrays have an empty name.
type Visit<'v, 'de> = &'v mut dyn FnMut(i64, &str, &'de str);

/// Visits the members of an object or an array, and keeps none. Returns their number, or `None` for any other text.
fn visit_members<'de>(json: &'de str, visit: Visit<'_, 'de>) -> Option<i64> {
    if !json.starts_with(['{', '[']) {
        return None;
    }
    serde_json::Deserializer::from_str(json)
        .deserialize_any(Members(visit))
        .ok()
}

struct Members<'v, 'de>(Visit<'v, 'de>);

impl<'de> Visitor<'de> for Members<'_, 'de> {
    type Value = i64;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or an array")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<i64, A::Error> {
        let mut count = 0;
        while let Some((name, value)) = fields.next_entry::<String, &RawValue>()? {
            self.0(count, &name, value.get());
            count += 1;
        }
        Ok(count)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<i64, A::Error> {
        let mut count = 0;
        while let Some(item) = items.next_element::<&RawValue>()? {
            self.0(count, "", item.get());
            count += 1;
        }
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[test]
    fn each_notation_finds_its_fields() {
        let json = br#"{"items": [{"sku": 7}, {"sku": 8}], "a.b": 3, "$ref": 4, "c/d": {"e": 5}, "m": [[6]]}"#;
        for (paths, expected) in [
            (
                "items[0].sku items.0.sku $.items[0].sku .items.[0].sku",
                "7",
            ),
            ("/items/1/sku items[-1].sku $['items'][1]['sku']", "8"),
            ("items[*].sku .items[].sku items.*.sku items.sku", "78"),
            ("items.length", "2"),
            (r#"["a.b"] "a.b" ."a\u002eb" /a.b"#, "3"),
            ("$ref $.$ref", "4"),
            ("c/d.e /c~1d/e c/d.*", "5"),
            ("m[0][0] m[][]", "6"),
            ("a.b items[2] items[-3] items[0].sku.x m.x", ""),
        ] {
            for path in paths.split(' ') {
                let found = RefCell::new(String::new());
                Path::parse(path).unwrap().any(json, &|field| {
                    found.borrow_mut().push_str(field);
                    false
                });
                assert_eq!(found.into_inner(), expected, "{path}");
            }
        }
    }

    #[test]
    fn other_notations_are_refused() {
        let paths =
            r#"$..sku a. a[ a] a[0]b a[0:2] a[0,1] a[x] a[?(@.b)] a.size() a* state! n> "a 'a'b"#;
        for path in paths.split(' ').chain([""]) {
            assert!(Path::parse(path).is_none(), "{path}");
        }
    }
}
