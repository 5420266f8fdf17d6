//! Names the keywords that validation does not check.
//!
//! These are `format`, the `content*` keywords, and keywords that the draft ignores (draft 7 by default). Patterns are unchecked
//! if they use look-around, backreferences or flags, or exceed 10,000 bytes or about 85,000 repetitions. An ambiguous
//! `$dynamicRef` or `$recursiveRef` counts as `$ref`. A reference to a standard meta-schema checks only the type of the value.

use std::collections::BTreeMap;

use super::keywords::Keywords;
use super::references::Draft;
use crate::TextError;
use crate::json::{Json, Value};
use crate::json_schema::value::{quoted, shown};
use crate::limits::MAX_WARNINGS;

/// The keywords that restrict no value.
const ANNOTATIONS: [&str; 17] = [
    "$anchor",
    "$comment",
    "$defs",
    "$dynamicAnchor",
    "$id",
    "$recursiveAnchor",
    "$schema",
    "$vocabulary",
    "default",
    "definitions",
    "deprecated",
    "description",
    "examples",
    "id",
    "readOnly",
    "title",
    "writeOnly",
];

/// The warnings of a schema. A repeated warning has only its first line.
#[derive(Default)]
pub(super) struct Warnings {
    lines: BTreeMap<String, Option<usize>>,
    has_more: bool,
}

impl Warnings {
    pub fn add(&mut self, TextError { line, cause }: TextError) {
        if let Some(first) = self.lines.get_mut(&cause) {
            *first = line.min(*first);
        } else if self.lines.len() < MAX_WARNINGS {
            self.lines.insert(cause, line);
        } else {
            self.has_more = true;
        }
    }

    /// Returns the warnings in the order of their lines.
    pub fn into_list(self) -> Vec<TextError> {
        let mut list: Vec<_> = self
            .lines
            .into_iter()
            .map(|(cause, line)| TextError { line, cause })
            .collect();
        list.sort_by_key(|warning| warning.line);
        if self.has_more {
            list.push(TextError::new("further keywords are not checked"));
        }
        list
    }
}

impl Keywords<'_, '_> {
    /// Warns of each keyword that has not become a rule. Call it after all rules were read.
    pub(super) fn warn_of_unchecked(&self) {
        let Value::Object(fields) = &self.source.json.value else {
            return;
        };
        for (keyword, json) in fields {
            if let Some(warning) = self.warning(keyword, json) {
                self.warn(json, warning);
            }
        }
    }

    fn warning(&self, keyword: &str, json: &Json) -> Option<String> {
        let value = || shown(&json.to_string());
        // Kafka Connect, Confluent and OpenAPI add such annotations.
        let is_extension = keyword.starts_with("x-") || keyword.contains(['.', ':']);
        let reason = match keyword {
            "format" | "contentEncoding" | "contentMediaType" | "contentSchema" => {
                return Some(format!("{keyword} {} is not checked", value()));
            }
            "$schema" if Draft::of(self.source.json).is_none() => {
                return Some(format!(
                    "$schema {} is unknown, so draft {} applies",
                    value(),
                    self.draft.name()
                ));
            }
            _ if is_extension || ANNOTATIONS.contains(&keyword) || self.was_read(json) => {
                return None;
            }
            _ if self.draft < Draft::first_with(keyword) => {
                format!(
                    "it needs a $schema of draft {} or later",
                    Draft::first_with(keyword).name()
                )
            }
            _ if self.draft <= Draft::V7 && self.get("$ref").is_some() => {
                format!(
                    "draft {} ignores the keywords beside $ref",
                    self.draft.name()
                )
            }
            "then" | "else" | "additionalItems" | "unevaluatedItems" | "unevaluatedProperties" => {
                "it has no effect here".to_owned()
            }
            _ => "it is not a JSON Schema keyword".to_owned(),
        };
        Some(format!("{} is not checked: {reason}", quoted(keyword)))
    }
}
