//! Prints a schema as Java's Avro does.

use std::collections::HashSet;
use std::fmt::{self, Display, Write};
use std::sync::Arc;

use super::name::Name;
use super::types::{Field, Kind, Properties, Type, TypeId};
use super::{Schema, normalize};
use crate::json::Quoted;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    /// The types of imports appear by name.
    Stored,
    /// Like `Stored`, with the changes of [`normalize`].
    Normalized,
    /// The types of imports are defined at their first use.
    Resolved,
}

pub(super) fn schema(schema: &Schema, style: Style) -> String {
    let no_space = Arc::default();
    let imports = match style {
        Style::Resolved => &[],
        Style::Stored | Style::Normalized => schema.types.before(schema.first_own),
    };
    let mut printer = Printer {
        schema,
        style,
        imported: imports.iter().filter_map(Type::name).collect(),
        defined: HashSet::new(),
        pending: vec![Part::Type(schema.root, &no_space)],
        out: String::new(),
    };
    while let Some(part) = printer.pending.pop() {
        // Writing to a string cannot fail.
        let _ = printer.part(part);
    }
    printer.out
}

/// A part of the text. Types and fields come with the enclosing namespace.
#[derive(Clone, Copy)]
enum Part<'a> {
    Text(&'static str),
    Type(TypeId, &'a Arc<str>),
    TypeEnd(&'a Type),
    Field(&'a Field, &'a Arc<str>),
    FieldEnd(&'a Field),
}

struct Printer<'a> {
    schema: &'a Schema,
    style: Style,
    imported: HashSet<&'a Name>,
    /// The names that `out` defines.
    defined: HashSet<&'a Name>,
    /// The parts that follow `out`, with the next one at the end.
    pending: Vec<Part<'a>>,
    out: String,
}

impl<'a> Printer<'a> {
    fn part(&mut self, part: Part<'a>) -> fmt::Result {
        match part {
            Part::Text(text) => self.out.write_str(text),
            Part::Type(id, space) => self.any_type(id, space),
            Part::TypeEnd(ended) => self.type_end(ended),
            Part::Field(field, space) => {
                self.pending
                    .extend([Part::FieldEnd(field), Part::Type(field.type_id, space)]);
                write!(self.out, r#"{{"name":{},"type":"#, Quoted(&field.name))
            }
            Part::FieldEnd(field) => self.field_end(field),
        }
    }

    fn any_type(&mut self, id: TypeId, space: &'a Arc<str>) -> fmt::Result {
        let current = &self.schema.types[id];
        if let Some(name) = current.name() {
            let is_imported = self.style != Style::Resolved && id < self.schema.first_own;
            if is_imported || !self.defined.insert(name) {
                return self.reference(name, space);
            }
        }
        let keyword = match &current.kind {
            Kind::Union(branches) => {
                return self.list(branches.iter().map(|&id| Part::Type(id, space)));
            }
            Kind::Record(record) if record.is_error && self.style != Style::Normalized => "error",
            kind => kind.keyword(),
        };
        if current.properties.is_empty() && Kind::primitive(keyword).is_some() {
            return write!(self.out, "{}", Quoted(keyword));
        }
        write!(self.out, r#"{{"type":"{keyword}""#)?;
        self.pending.push(Part::TypeEnd(current));
        self.name_and_doc(current, space)?;
        self.contents(current, current.name().map_or(space, |name| &name.space))
    }

    fn reference(&mut self, name: &Name, space: &Arc<str>) -> fmt::Result {
        let mut text = relative(name, space);
        if name.space.is_empty() && !space.is_empty() {
            // Java omits the dot, and its text then means the other type.
            let other = Name::new(&name.simple, space);
            if self.defined.contains(&other) || self.imported.contains(&other) {
                text.insert(0, '.');
            }
        }
        write!(self.out, "{}", Quoted(&text))
    }

    fn name_and_doc(&mut self, current: &Type, space: &Arc<str>) -> fmt::Result {
        let Some(named) = &current.named else {
            return Ok(());
        };
        self.attribute("name", Quoted(&named.name.simple))?;
        if named.name.space != *space {
            self.attribute("namespace", Quoted(&named.name.space))?;
        }
        match named.doc.as_deref() {
            Some("") if self.style == Style::Normalized => Ok(()),
            doc => self.optional("doc", doc),
        }
    }

    fn contents(&mut self, current: &'a Type, space: &'a Arc<str>) -> fmt::Result {
        match &current.kind {
            Kind::Array(items) => {
                self.pending.push(Part::Type(*items, space));
                self.attribute("items", "")
            }
            Kind::Map(values) => {
                self.pending.push(Part::Type(*values, space));
                self.attribute("values", "")
            }
            Kind::Record(record) => {
                self.attribute("fields", "")?;
                self.list(record.fields.iter().map(|field| Part::Field(field, space)))
            }
            Kind::Enum(enumeration) => {
                self.strings("symbols", &enumeration.symbols)?;
                self.optional("default", enumeration.default.as_deref())
            }
            Kind::Fixed(size) => self.attribute("size", size),
            _ => Ok(()),
        }
    }

    fn type_end(&mut self, ended: &Type) -> fmt::Result {
        let mut aliases: Vec<&Name> = ended.aliases().iter().collect();
        if self.style == Style::Normalized {
            aliases.sort_by(|a, b| normalize::compare_names(a, b));
            self.properties(&normalize::type_properties(ended))?;
        } else {
            self.properties(&ended.properties)?;
        }
        if let Some(name) = ended.name().filter(|_| !aliases.is_empty()) {
            let mut seen = HashSet::new();
            let texts = aliases.iter().map(|alias| relative(alias, &name.space));
            self.strings("aliases", texts.filter(|text| seen.insert(text.clone())))?;
        }
        self.out.write_char('}')
    }

    fn field_end(&mut self, field: &Field) -> fmt::Result {
        let normalized;
        let field = if self.style == Style::Normalized {
            normalized = normalize::field(&self.schema.types, field);
            &normalized
        } else {
            field
        };
        self.optional("doc", field.doc.as_deref())?;
        if let Some(default) = &field.default {
            self.attribute("default", default)?;
        }
        self.optional("order", field.order)?;
        if !field.aliases.is_empty() {
            self.strings("aliases", &field.aliases)?;
        }
        self.properties(&field.properties)?;
        self.out.write_char('}')
    }

    /// Opens an array, and schedules its items and its end.
    fn list(&mut self, items: impl DoubleEndedIterator<Item = Part<'a>>) -> fmt::Result {
        self.pending.push(Part::Text("]"));
        for (index, item) in items.rev().enumerate() {
            if index > 0 {
                self.pending.push(Part::Text(","));
            }
            self.pending.push(item);
        }
        self.out.write_char('[')
    }

    fn strings(
        &mut self,
        name: &str,
        texts: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> fmt::Result {
        self.attribute(name, '[')?;
        for (index, text) in texts.into_iter().enumerate() {
            let comma = if index == 0 { "" } else { "," };
            write!(self.out, "{comma}{}", Quoted(text.as_ref()))?;
        }
        self.out.write_char(']')
    }

    fn properties(&mut self, properties: &Properties) -> fmt::Result {
        properties
            .iter()
            .try_for_each(|(name, value)| self.attribute(name, value))
    }

    fn optional(&mut self, name: &str, text: Option<&str>) -> fmt::Result {
        text.map_or(Ok(()), |text| self.attribute(name, Quoted(text)))
    }

    fn attribute(&mut self, name: &str, value: impl Display) -> fmt::Result {
        write!(self.out, ",{}:{value}", Quoted(name))
    }
}

/// Returns a name as Java prints it inside the namespace `space`.
fn relative(name: &Name, space: &Arc<str>) -> String {
    if name.space == *space && !Kind::is_keyword(&name.simple) {
        name.simple.clone()
    } else {
        name.to_string()
    }
}
