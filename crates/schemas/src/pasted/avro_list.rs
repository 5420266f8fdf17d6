//! Avro schemas that follow each other in one text, in any order.

use std::collections::HashMap;
use std::ops::Range;

use super::{in_whole, skip_comments};
use crate::json::{Comments, Json, Value};
use crate::limits::MAX_IMPORTS;
use crate::{Checks, Import, TextError, avro};

/// Parses the first schema, with those of the others that it needs.
pub(super) fn parse(text: &str) -> Result<avro::Schema, TextError> {
    let places = split(text)?;
    let parse = |at: &Range<usize>| {
        Json::parse(&text[at.clone()], Comments::Allowed)
            .map_err(|error| in_whole(error, &text[..at.start]))
    };
    let values: Vec<Json> = places.iter().map(parse).collect::<Result<_, _>>()?;
    let (Some(first), Some(at)) = (values.first(), places.first()) else {
        return Err(TextError::new("the schema is empty"));
    };
    if first.get("protocol").is_some() {
        return Err(TextError::new(
            "this is an Avro protocol. Paste the schema of one record from its types",
        ));
    }
    if first.get("$schema").or(first.get("properties")).is_some() {
        return Err(TextError::new(
            "this is a JSON Schema. JSON values are shown without one",
        ));
    }
    let import = |index: usize| Import {
        name: values[index]
            .get("name")
            .and_then(Json::as_str)
            .unwrap_or_default(),
        text: &text[places[index].clone()],
    };
    let imports: Vec<_> = needed(&values).into_iter().map(import).collect();
    avro::Schema::parse(&text[..at.end], &imports, Checks::Lenient).map_err(|error| TextError {
        cause: error
            .cause
            .replace("add a reference", "paste its schema below"),
        ..error
    })
}

/// Returns the places of the JSON values. The last one may be incomplete.
fn split(text: &str) -> Result<Vec<Range<usize>>, TextError> {
    let (mut places, mut start, mut depth) = (Vec::new(), None, 0_usize);
    let mut rest = skip_comments(text);
    while let Some(letter) = rest.chars().next() {
        let at = text.len() - rest.len();
        rest = &rest[letter.len_utf8()..];
        match letter {
            '"' => rest = skip_string(rest),
            '{' | '[' => depth += 1,
            '}' | ']' => depth = depth.saturating_sub(1),
            _ => {}
        }
        if depth > 0 {
            start.get_or_insert(at);
        } else if letter != ',' {
            places.push(start.take().unwrap_or(at)..text.len() - rest.len());
        }
        if places.len() > MAX_IMPORTS {
            return Err(TextError::new(format!(
                "the text has more than {MAX_IMPORTS} schemas"
            )));
        }
        rest = skip_comments(rest);
    }
    places.extend(start.map(|start| start..text.len()));
    Ok(places)
}

/// Returns the text after the closing quote of a string.
fn skip_string(text: &str) -> &str {
    let mut letters = text.chars();
    while let Some(letter) = letters.next().filter(|letter| *letter != '"') {
        if letter == '\\' {
            letters.next();
        }
    }
    letters.as_str()
}

/// Returns the indexes of the schemas that the first one needs, each after those that it needs.
fn needed(values: &[Json]) -> Vec<usize> {
    let names: Vec<_> = values.iter().map(Names::of).collect();
    let mut definers = HashMap::<&str, Vec<usize>>::new();
    for (index, names) in names.iter().enumerate() {
        names
            .defined
            .iter()
            .for_each(|name| definers.entry(name).or_default().push(index));
    }
    let (mut ordered, mut is_visited) = (Vec::new(), vec![false; values.len()]);
    // A schema is on the stack twice: to visit its imports, and to follow them.
    let mut stack = vec![(0, false)];
    while let Some((index, has_imports)) = stack.pop() {
        if has_imports {
            ordered.extend((index > 0).then_some(index));
        } else if !std::mem::replace(&mut is_visited[index], true) {
            let mut used = names[index].used.clone();
            used.sort_unstable();
            used.dedup();
            let imports = used.iter().filter_map(|name| definers.get(name)).flatten();
            stack.push((index, true));
            stack.extend(imports.map(|index| (*index, false)));
        }
    }
    ordered
}

/// The names of types in a schema, without their namespaces.
#[derive(Default)]
struct Names<'a> {
    defined: Vec<&'a str>,
    used: Vec<&'a str>,
}

impl<'a> Names<'a> {
    fn of(json: &'a Json) -> Self {
        let mut names = Self::default();
        names.add(json);
        names
    }

    /// The JSON parser bounds the depth.
    fn add(&mut self, json: &'a Json) {
        let simple = |name: &'a str| name.rsplit('.').next().unwrap_or(name);
        match &json.value {
            Value::String(name) => self.used.push(simple(name)),
            Value::Array(items) => items.iter().for_each(|item| self.add(item)),
            _ => {
                let has = |name: &&str| json.get(name).is_some();
                if ["fields", "symbols", "size"].iter().any(has) {
                    self.defined
                        .extend(json.get("name").and_then(Json::as_str).map(simple));
                }
                let inner = ["type", "fields", "items", "values"].map(|name| json.get(name));
                inner.into_iter().flatten().for_each(|json| self.add(json));
            }
        }
    }
}
