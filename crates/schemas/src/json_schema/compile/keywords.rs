//! Reads the keywords of one subschema, and checks the types of their values.
//!
//! A keyword with a wrong value is an error under [`Checks::Strict`]. Otherwise it counts as absent, with a warning.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use super::Compiler;
use super::meta_schema::MetaSchema;
use super::references::{Draft, Located};
use crate::json::{Json, Value};
use crate::json_schema::graph::{Counts, Link, Logic, Node};
use crate::json_schema::number::Decimal;
use crate::json_schema::pattern::Pattern;
use crate::json_schema::value::{quoted, shown, sorted_field};
use crate::{Checks, TextError};

pub(super) type Read<T> = Result<T, TextError>;

pub(super) struct Keywords<'c, 'a> {
    compiler: &'c mut Compiler<'a>,
    pub source: Located<'a>,
    /// The values that [`Self::get`] has returned.
    read: RefCell<Vec<&'a Json>>,
    pub draft: Draft,
    pub checks: Checks,
    /// The links that were returned so far.
    pub children: Vec<Link>,
    /// The bytes of the names and values that were returned so far.
    pub bytes: usize,
}

impl<'c, 'a> Keywords<'c, 'a> {
    pub fn new(compiler: &'c mut Compiler<'a>, source: Located<'a>) -> Self {
        let resource = compiler.resources.get(source.resource);
        Self {
            draft: resource.draft,
            checks: resource.checks,
            compiler,
            source,
            read: RefCell::default(),
            children: Vec::new(),
            bytes: 0,
        }
    }

    /// Returns the value of a keyword that the draft has.
    pub fn get(&self, keyword: &str) -> Option<&'a Json> {
        if self.draft < Draft::first_with(keyword) {
            return None;
        }
        let json = sorted_field(self.source.json, keyword)?;
        if !self.was_read(json) {
            self.read.borrow_mut().push(json);
        }
        Some(json)
    }

    pub fn was_read(&self, json: &Json) -> bool {
        self.read.borrow().iter().any(|it| std::ptr::eq(*it, json))
    }

    pub fn warn(&self, json: &Json, warning: String) {
        self.compiler
            .warnings
            .borrow_mut()
            .add(self.error(json, warning));
    }

    fn error(&self, json: &Json, cause: String) -> TextError {
        let resource = self.compiler.resources.get(self.source.resource);
        resource.error(json.line, cause)
    }

    /// Reports a wrong value of a keyword.
    pub fn refuse(&self, keyword: &str, json: &Json, expected: &str) -> Read<()> {
        if self.checks == Checks::Lenient {
            self.warn(
                json,
                format!("{keyword} is not checked: expected {expected}"),
            );
            return Ok(());
        }
        let found = shown(&json.to_string());
        Err(self.error(
            json,
            format!("{keyword}: expected {expected}, found {found}"),
        ))
    }

    /// Returns the converted value of a keyword. `convert` returns `None` for a wrong value.
    pub fn typed<T>(
        &self,
        keyword: &str,
        expected: &str,
        convert: impl FnOnce(&'a Value) -> Option<T>,
    ) -> Read<Option<T>> {
        let Some(json) = self.get(keyword) else {
            return Ok(None);
        };
        let converted = convert(&json.value);
        if converted.is_none() {
            self.refuse(keyword, json, expected)?;
        }
        Ok(converted)
    }

    pub fn flag(&self, keyword: &str) -> Read<bool> {
        let flag = self.typed(keyword, "true or false", |value| match value {
            Value::Bool(flag) => Some(*flag),
            _ => None,
        })?;
        Ok(flag.unwrap_or(false))
    }

    pub fn text(&self, keyword: &str) -> Read<Option<&'a str>> {
        self.typed(keyword, "a string", |value| match value {
            Value::String(text) => Some(text.as_str()),
            _ => None,
        })
    }

    pub fn list(&self, keyword: &str) -> Read<Option<&'a [Json]>> {
        self.typed(keyword, "an array", |value| match value {
            Value::Array(items) => Some(items.as_slice()),
            _ => None,
        })
    }

    /// Returns the fields of a keyword whose value is an object.
    pub fn members(&mut self, keyword: &str) -> Read<&'a [(String, Json)]> {
        let members = self.typed(keyword, "an object", |value| match value {
            Value::Object(fields) => Some(fields.as_slice()),
            _ => None,
        })?;
        let members = members.unwrap_or_default();
        self.bytes += members.iter().map(|(name, _)| name.len()).sum::<usize>();
        Ok(members)
    }

    /// Returns the values of a pair of keywords such as `minItems` and `maxItems`.
    pub fn counts(&self, min: &str, max: &str) -> Read<Counts> {
        let count = |keyword| {
            self.typed(keyword, "an integer that is 0 or more", |value| {
                decimal(value)?.to_count()
            })
        };
        Ok(Counts {
            min: count(min)?.unwrap_or(0),
            max: count(max)?.unwrap_or(usize::MAX),
        })
    }

    /// Returns an array of names of properties.
    pub fn names(&mut self, keyword: &str, json: &Json) -> Read<BTreeSet<String>> {
        let mut names = BTreeSet::new();
        let Value::Array(items) = &json.value else {
            self.refuse(keyword, json, "an array of names")?;
            return Ok(names);
        };
        for item in items {
            match item.as_str() {
                Some(name) => names.extend([name.to_owned()]),
                None => self.refuse(keyword, item, "the name of a property")?,
            }
        }
        self.bytes += names.iter().map(|name| name.len() + 16).sum::<usize>();
        Ok(names)
    }

    /// Compiles a pattern. `json` gives the line of an error.
    pub fn pattern(&mut self, source: &str, json: &Json) -> Read<Arc<Pattern>> {
        self.bytes += source.len();
        let pattern = match self.compiler.patterns.compile(source) {
            Ok(pattern) => pattern,
            Err(_) if self.checks == Checks::Lenient => Pattern::invalid(source),
            Err(cause) => {
                let cause = format!("the pattern {} is invalid: {cause}", quoted(source));
                return Err(self.error(json, cause));
            }
        };
        if let Some(reason) = pattern.why_unchecked() {
            self.warn(
                json,
                format!("the pattern {} is not checked: {reason}", quoted(source)),
            );
        }
        Ok(pattern)
    }

    /// Queues a subschema that is not a rule of this node.
    pub fn queue(&mut self, keyword: &str, json: &'a Json) -> Read<Link> {
        let source = self.compiler.resources.locate(json, self.source.resource);
        let link = self.compiler.link(source);
        if link.is_none() {
            self.refuse(keyword, json, "a schema, which is an object or a boolean")?;
        }
        Ok(link.unwrap_or(Link::ANYTHING))
    }

    /// Returns the link of a subschema that is a part of the keyword's value.
    pub fn child(&mut self, keyword: &str, json: &'a Json) -> Read<Link> {
        let link = self.queue(keyword, json)?;
        self.children.push(link);
        Ok(link)
    }

    pub fn schema(&mut self, keyword: &str) -> Read<Option<Link>> {
        let json = self.get(keyword);
        json.map(|json| self.child(keyword, json)).transpose()
    }

    pub fn schemas(&mut self, keyword: &str) -> Read<Option<Vec<Link>>> {
        let Some(items) = self.list(keyword)? else {
            return Ok(None);
        };
        let links = items.iter().map(|item| self.child(keyword, item));
        links.collect::<Read<_>>().map(Some)
    }

    /// Adds the rule of `$ref` or a similar keyword to a node. A missing target is an error under all checks.
    pub fn add_reference(&mut self, keyword: &str, node: &mut Node) -> Read<()> {
        let (Some(json), Some(reference)) = (self.get(keyword), self.text(keyword)?) else {
            return Ok(());
        };
        let described = |text: &str| format!("{keyword} {} {text}", quoted(reference));
        let mut target = self
            .compiler
            .resources
            .resolve(reference, self.source.resource)?;
        if keyword != "$ref"
            && let Some(initial) = target
        {
            match self.compiler.resources.dynamic_target(reference, initial) {
                Some(dynamic) => target = Some(dynamic),
                None => self.warn(
                    json,
                    described(
                        "is read as a $ref: other subschemas with its anchor are not checked",
                    ),
                ),
            }
        }
        let cause = match target.map(|target| self.compiler.link(target)) {
            Some(Some(link)) => {
                self.children.push(link);
                node.logic.push(Logic::Also(link));
                return Ok(());
            }
            Some(None) => "points to a value that is not a schema",
            None if let Some(MetaSchema { name, kinds }) = MetaSchema::at(reference) => {
                self.warn(
                    json,
                    described("names a meta-schema, whose rules are not checked"),
                );
                self.bytes += name.len();
                (node.meta_schema, node.kinds) = (Some(name.into()), kinds);
                return Ok(());
            }
            None if reference.starts_with('#') => "points to nothing in this schema",
            None => {
                "is neither in this schema nor in its references; URLs and files are never opened"
            }
        };
        Err(self.error(json, described(cause)))
    }
}

pub(super) fn decimal(value: &Value) -> Option<Decimal> {
    match value {
        Value::Number(digits) => Some(Decimal::new(digits)),
        _ => None,
    }
}
