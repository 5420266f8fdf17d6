//! Finds the target of a `$ref` in the schema and its imports.

use std::collections::HashMap;
use std::ptr;

use super::uri;
use crate::json::{Json, Value};
use crate::json_schema::value::{quoted, sorted_field};
use crate::limits::{MAX_DEPTH, MAX_IMPORT_BYTES};
use crate::{Checks, TextError};

/// The most bytes of all URIs that are resolved for one schema. Each relative one repeats its base.
const MAX_URI_BYTES: usize = MAX_IMPORT_BYTES;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Draft {
    V4,
    V6,
    V7,
    V2019,
    V2020,
}

impl Draft {
    /// Returns the draft that the `$schema` of a document names.
    pub fn of(document: &Json) -> Option<Self> {
        Self::at(sorted_field(document, "$schema")?.as_str()?)
    }

    /// Returns the first draft that has a keyword.
    pub fn first_with(keyword: &str) -> Self {
        match keyword {
            "const" | "contains" | "propertyNames" => Self::V6,
            "if" | "then" | "else" => Self::V7,
            "$recursiveRef"
            | "dependentRequired"
            | "dependentSchemas"
            | "maxContains"
            | "minContains"
            | "unevaluatedItems"
            | "unevaluatedProperties" => Self::V2019,
            "$dynamicRef" | "prefixItems" => Self::V2020,
            _ => Self::V4,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::V4 => "4",
            Self::V6 => "6",
            Self::V7 => "7",
            Self::V2019 => "2019-09",
            Self::V2020 => "2020-12",
        }
    }

    /// Returns the draft whose meta-schema has this URI.
    pub fn at(uri: &str) -> Option<Self> {
        let (_, path) = uri
            .trim_end_matches('#')
            .split_once("://json-schema.org/")?;
        match path {
            "draft-04/schema" | "schema" => Some(Self::V4),
            "draft-06/schema" => Some(Self::V6),
            "draft-07/schema" => Some(Self::V7),
            "draft/2019-09/schema" => Some(Self::V2019),
            "draft/2020-12/schema" => Some(Self::V2020),
            _ => None,
        }
    }
}

/// A document, or a subschema with its own `$id`. Fragments of references are relative to it.
pub(super) struct Resource<'a> {
    json: &'a Json,
    base: String,
    /// The index of the resource that is the whole document.
    document: usize,
    /// The name of the import, or `None` in the schema itself.
    import: Option<&'a str>,
    pub draft: Draft,
    pub checks: Checks,
}

impl Resource<'_> {
    /// Returns an error at a line of this resource.
    pub fn error(&self, line: usize, cause: String) -> TextError {
        let error = TextError::at(line, cause);
        match self.import {
            Some(name) => in_import(name, &error),
            None => error,
        }
    }
}

/// Names the import in an error. The result has no line, because that would be a line of the schema itself.
pub(super) fn in_import(name: &str, error: &TextError) -> TextError {
    TextError::new(format!("in the reference {}, {error}", quoted(name)))
}

/// A subschema, and the index of the resource that contains it.
#[derive(Clone, Copy)]
pub(super) struct Located<'a> {
    pub json: &'a Json,
    pub resource: usize,
}

/// All resources of a schema and of its imports. Their fields must be sorted.
#[derive(Default)]
pub(super) struct Resources<'a> {
    list: Vec<Resource<'a>>,
    by_uri: HashMap<String, usize>,
    by_import_name: HashMap<&'a str, usize>,
    by_address: HashMap<*const Json, usize>,
    anchors: HashMap<(usize, &'a str), &'a Json>,
    /// The number of subschemas with each dynamic anchor. The name of `$recursiveAnchor` is empty.
    dynamic_anchors: HashMap<&'a str, usize>,
    uri_bytes: usize,
}

impl<'a> Resources<'a> {
    /// Indexes the documents. The schema itself is resource 0.
    pub fn new(
        root: &'a Json,
        imports: &'a [(&'a str, Json)],
        checks: Checks,
    ) -> Result<Self, TextError> {
        let mut resources = Self::default();
        let draft = Draft::of(root).unwrap_or(Draft::V7);
        resources.add_document(root, None, draft, checks)?;
        resources.index(root, 0, 1)?;
        // Names come before the `$id`s of imports, because two versions of a schema have the same `$id`.
        // The last import of a name wins, because the direct imports follow the indirect ones.
        let mut documents = Vec::new();
        for (name, json) in imports.iter().rev() {
            let (name, _) = uri::split_fragment(name);
            let draft = Draft::of(json).unwrap_or(draft);
            let index = resources.add_document(json, Some(name), draft, Checks::Lenient)?;
            resources.by_import_name.entry(name).or_insert(index);
            for uri in [uri::join("", name), resources.join(0, name)?] {
                resources.by_uri.entry(uri).or_insert(index);
            }
            documents.push((json, index));
        }
        for (json, index) in documents {
            resources.index(json, index, 1)?;
        }
        Ok(resources)
    }

    pub fn get(&self, index: usize) -> &Resource<'a> {
        &self.list[index]
    }

    /// Locates a value that is inside the resource `parent`, or is a resource itself.
    pub fn locate(&self, json: &'a Json, parent: usize) -> Located<'a> {
        let own = self.by_address.get(&ptr::from_ref(json));
        let resource = own.copied().unwrap_or(parent);
        Located { json, resource }
    }

    /// Returns the target of a reference that is in the resource `from`.
    pub fn resolve(
        &mut self,
        reference: &str,
        from: usize,
    ) -> Result<Option<Located<'a>>, TextError> {
        let (name, fragment) = uri::split_fragment(reference);
        let fragment = uri::percent_decoded(fragment);
        if name.is_empty() {
            // Some generators give each subschema an `$id`, and still mean the document with `#`.
            let in_document = || self.find(self.list[from].document, &fragment);
            return Ok(self.find(from, &fragment).or_else(in_document));
        }
        let uri = self.join(from, name)?;
        let resource = self.by_uri.get(&uri).or(self.by_import_name.get(name));
        Ok(resource.and_then(|&resource| self.find(resource, &fragment)))
    }

    /// Returns the final target of a `$dynamicRef` or `$recursiveRef`, or `None` if it depends on the path of the validation.
    ///
    /// The outermost resource with the anchor wins. Each path begins in resource 0.
    pub fn dynamic_target(&self, reference: &str, initial: Located<'a>) -> Option<Located<'a>> {
        let (_, anchor) = uri::split_fragment(reference);
        let has_anchor = |it: &Located<'a>| dynamic_anchor(it.json) == Some(anchor);
        if !has_anchor(&initial) || self.dynamic_anchors.get(anchor) == Some(&1) {
            return Some(initial);
        }
        self.find(0, anchor).filter(has_anchor)
    }

    /// Returns the target of an anchor or of a JSON pointer.
    fn find(&self, resource: usize, fragment: &str) -> Option<Located<'a>> {
        if !fragment.is_empty() && !fragment.starts_with('/') {
            let json = *self.anchors.get(&(resource, fragment))?;
            return Some(Located { json, resource });
        }
        let json = self.list[resource].json;
        let mut found = Located { json, resource };
        for token in fragment.split('/').skip(1) {
            let json = match &found.json.value {
                Value::Array(items) => items.get(token.parse::<usize>().ok()?)?,
                _ => sorted_field(found.json, &token.replace("~1", "/").replace("~0", "~"))?,
            };
            found = self.locate(json, found.resource);
        }
        Some(found)
    }

    fn join(&mut self, resource: usize, reference: &str) -> Result<String, TextError> {
        let base = &self.list[resource].base;
        self.uri_bytes += base.len() + reference.len();
        if self.uri_bytes > MAX_URI_BYTES {
            let cause = format!("the URIs of $id and $ref have more than {MAX_URI_BYTES} bytes");
            return Err(TextError::new(cause));
        }
        Ok(uri::join(base, reference))
    }

    fn add_document(
        &mut self,
        json: &'a Json,
        import: Option<&'a str>,
        draft: Draft,
        checks: Checks,
    ) -> Result<usize, TextError> {
        let document = self.list.len();
        self.list.push(Resource {
            json,
            base: import.unwrap_or_default().to_owned(),
            document,
            import,
            draft,
            checks,
        });
        if let Some((name, _)) = id(json, draft).filter(|(name, _)| !name.is_empty()) {
            self.list[document].base = self.join(document, name)?;
        }
        Ok(document)
    }

    /// Records the `$id`s and the anchors in a subschema at this level.
    fn index(&mut self, json: &'a Json, resource: usize, level: usize) -> Result<(), TextError> {
        let fields = match &json.value {
            Value::Object(fields) => fields,
            Value::Array(items) => {
                return (items.iter()).try_for_each(|item| self.index(item, resource, level));
            }
            _ => return Ok(()),
        };
        let resource = self.enter(json, resource, level)?;
        if let Some(anchor) = dynamic_anchor(json) {
            *self.dynamic_anchors.entry(anchor).or_default() += 1;
        }
        for (keyword, value) in fields {
            match (keyword.as_str(), &value.value) {
                ("const" | "default" | "enum" | "examples", _) => {}
                ("$anchor" | "$dynamicAnchor", Value::String(anchor)) => {
                    self.anchors.entry((resource, anchor)).or_insert(json);
                }
                (
                    "$defs" | "definitions" | "dependencies" | "dependentSchemas"
                    | "patternProperties" | "properties",
                    Value::Object(members),
                ) => {
                    for (_, member) in members {
                        self.index(member, resource, level + 1)?;
                    }
                }
                _ => self.index(value, resource, level + 1)?,
            }
        }
        Ok(())
    }

    /// Checks the level of a subschema and records its `$id`. Returns the resource of its keywords.
    fn enter(&mut self, json: &'a Json, parent: usize, level: usize) -> Result<usize, TextError> {
        let Resource { draft, checks, .. } = self.list[parent];
        if level > MAX_DEPTH && checks == Checks::Strict {
            let cause = format!("the schema has more than {MAX_DEPTH} levels");
            return Err(TextError::at(json.line, cause));
        }
        let (name, anchor) = id(json, draft).unwrap_or_default();
        let is_document = ptr::eq(json, self.list[parent].json);
        // Up to draft 7, the keywords beside `$ref` have no effect.
        let is_ignored = draft <= Draft::V7 && sorted_field(json, "$ref").is_some();
        let mut resource = parent;
        if !name.is_empty() && !is_document && !is_ignored {
            resource = self.list.len();
            let base = self.join(parent, name)?;
            self.list.push(Resource {
                json,
                base,
                draft: Draft::of(json).unwrap_or(draft),
                ..self.list[parent]
            });
            self.by_address.insert(json, resource);
        }
        if is_document || resource != parent {
            let base = self.list[resource].base.clone();
            self.by_uri.entry(base).or_insert(resource);
        }
        if !anchor.is_empty() {
            self.anchors.entry((resource, anchor)).or_insert(json);
        }
        Ok(resource)
    }
}

fn dynamic_anchor(json: &Json) -> Option<&str> {
    match sorted_field(json, "$recursiveAnchor").map(|it| &it.value) {
        Some(Value::Bool(true)) => Some(""),
        _ => sorted_field(json, "$dynamicAnchor")?.as_str(),
    }
}

/// Returns the parts of the `$id` before and after its `#`.
fn id(json: &Json, draft: Draft) -> Option<(&str, &str)> {
    let keyword = if draft == Draft::V4 { "id" } else { "$id" };
    Some(uri::split_fragment(sorted_field(json, keyword)?.as_str()?))
}
