//! Recognises the URIs of the standard meta-schemas. A schema may refer to them without an import.

use super::references::Draft;
use super::uri;
use crate::json_schema::value::Kinds;

/// The parts of the meta-schemas of 2019-09 and 2020-12.
const VOCABULARIES: [&str; 9] = [
    "applicator",
    "content",
    "core",
    "format",
    "format-annotation",
    "format-assertion",
    "meta-data",
    "unevaluated",
    "validation",
];

/// A standard meta-schema, or a part of one.
pub(super) struct MetaSchema {
    /// The path and the fragment. All spellings of a URI have the same name.
    pub name: String,
    /// The kinds of the values that may fit.
    pub kinds: Kinds,
}

impl MetaSchema {
    /// Returns the meta-schema that a reference names.
    pub fn at(reference: &str) -> Option<Self> {
        let (document, fragment) = uri::split_fragment(reference);
        let draft = match document.split_once("/meta/") {
            Some((folder, part)) if VOCABULARIES.contains(&part) => {
                Draft::at(&format!("{folder}/schema")).filter(|draft| *draft > Draft::V7)
            }
            _ => Draft::at(document),
        };
        let kinds = match draft? {
            _ if !fragment.is_empty() => Kinds::ALL,
            Draft::V4 => Kinds::OBJECT,
            _ => Kinds::OBJECT | Kinds::BOOLEAN,
        };
        let (_, path) = document.split_once("://")?;
        Some(Self {
            name: format!("{path}#{fragment}"),
            kinds,
        })
    }
}
