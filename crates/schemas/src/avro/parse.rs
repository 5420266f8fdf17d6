//! Builds the types of a schema from its text.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use super::attributes::{
    Result, fail, items, limited, optional_text, properties, required, required_text,
};
use super::encode::DefaultChecker;
use super::logical::Logical;
use super::name::{self, Name};
use super::path::excerpt;
use super::types::{Enum, Field, Kind, Named, Record, Type, TypeId, Types};
use super::{Schema, jackson};
use crate::json::{Comments, Json, Value};
use crate::limits::MAX_DEPTH;
use crate::{Checks, Import, TextError};

/// The attributes of a type that are not properties. Java drops those that the type does not use.
const TYPE_ATTRIBUTES: &[&str] = &[
    "aliases",
    "doc",
    "fields",
    "items",
    "name",
    "namespace",
    "size",
    "symbols",
    "type",
    "values",
];

/// The attributes of a field that are not properties.
const FIELD_ATTRIBUTES: &[&str] = &["aliases", "default", "doc", "name", "order", "type"];

pub(super) fn schema(text: &str, imports: &[Import<'_>], checks: Checks) -> Result<Schema> {
    let types = Types::default();
    let mut parser = Parser {
        first_of_text: types.next_id(),
        types,
        names: HashMap::new(),
        primitives: HashMap::new(),
        checks: Checks::Lenient,
        may_redefine_imports: checks == Checks::Lenient,
        defaults: DefaultChecker::default(),
    };
    // Several references may lead to one text.
    let mut parsed = HashSet::new();
    for import in imports.iter().filter(|import| parsed.insert(import.text)) {
        let in_import = |e| TextError::new(format!("reference `{}`: {e}", excerpt(import.name)));
        parser
            .text(crate::without_mark(import.text))
            .map_err(in_import)?;
    }
    parser.checks = checks;
    let root = parser.text(text)?;
    Ok(Schema {
        types: parser.types,
        root,
        first_own: parser.first_of_text,
    })
}

struct Parser {
    types: Types,
    names: HashMap<Name, TypeId>,
    /// All uses of a primitive type without properties share one id.
    primitives: HashMap<&'static str, TypeId>,
    /// The first type that the current text defines.
    first_of_text: TypeId,
    /// The checks of the current text.
    checks: Checks,
    /// Other registries have stored texts that repeat a definition of their imports.
    may_redefine_imports: bool,
    defaults: DefaultChecker,
}

impl Parser {
    fn text(&mut self, text: &str) -> Result<TypeId> {
        let mut json = Json::parse(text, Comments::Allowed)?;
        jackson::rewrite(&mut json);
        self.first_of_text = self.types.next_id();
        self.any_type(&json, &Arc::default(), 0)
    }

    /// Parses a type inside the namespace `space`, and inside `depth` other types.
    fn any_type(&mut self, json: &Json, space: &Arc<str>, depth: usize) -> Result<TypeId> {
        let keyword = match &json.value {
            Value::String(name) => return self.reference(name, json.line, space),
            Value::Array(_) => None,
            Value::Object(_) => Some(required_text(json, "type", "a type")?),
            _ => return fail(json, "a type must be a string, an object or an array"),
        };
        let is_level = matches!(keyword, None | Some("record" | "error" | "array" | "map"));
        if is_level && depth == MAX_DEPTH {
            return fail(
                json,
                format!("the schema has more than {MAX_DEPTH} levels of types"),
            );
        }
        let Some(keyword) = keyword else {
            return self.union(json, space, depth + 1);
        };
        let kind = match keyword {
            "record" | "error" => return self.record(json, keyword == "error", space, depth + 1),
            "enum" => return self.define(json, self.enumeration(json)?, space),
            "fixed" => return self.define(json, fixed(json)?, space),
            "array" => Kind::Array(self.any_type(
                required(json, "items", "an array")?,
                space,
                depth + 1,
            )?),
            "map" => {
                Kind::Map(self.any_type(required(json, "values", "a map")?, space, depth + 1)?)
            }
            _ => match Kind::primitive(keyword) {
                Some(kind) => kind,
                None => return self.reference(keyword, json.line, space),
            },
        };
        Ok(self.types.add(with_properties(kind, json)))
    }

    fn reference(&mut self, text: &str, line: usize, space: &Arc<str>) -> Result<TypeId> {
        if let Some(kind) = Kind::primitive(text) {
            let id = self.primitives.entry(kind.keyword());
            return Ok(*id.or_insert_with(|| self.types.add(Type::plain(kind))));
        }
        let find = |space| self.names.get(&Name::new(text, space)).copied();
        let no_space = Arc::default();
        find(space).or_else(|| find(&no_space)).ok_or_else(|| {
            let advice = if Kind::is_keyword(text) {
                "a complex type needs an object of its own, and a union is a JSON array"
            } else {
                "define it before this place, or add a reference"
            };
            TextError::at(
                line,
                format!("the type `{}` is unknown; {advice}", excerpt(text)),
            )
        })
    }

    fn union(&mut self, json: &Json, space: &Arc<str>, depth: usize) -> Result<TypeId> {
        let mut branches = Vec::new();
        let mut labels = HashSet::new();
        for item in items(json, "a union")? {
            let id = self.any_type(item, space, depth)?;
            let branch = &self.types[id];
            if matches!(branch.kind, Kind::Union(_)) {
                return fail(item, "a union cannot contain a union directly");
            }
            let label = branch.name().cloned();
            let label = label.unwrap_or_else(|| Name::new(branch.kind.keyword(), &Arc::default()));
            if let Some(label) = labels.replace(label) {
                return fail(item, format!("the union contains `{label}` twice"));
            }
            branches.push(id);
        }
        Ok(self.types.add(Type::plain(Kind::Union(branches))))
    }

    /// Adds a type that has a name.
    fn define(&mut self, json: &Json, kind: Kind, space: &Arc<str>) -> Result<TypeId> {
        let space = match optional_text(json, "namespace") {
            Some(text) => &Arc::from(limited(text, json)?),
            None => space,
        };
        let text = required_text(json, "name", &format!("the {}", kind.keyword()))?;
        let name = self.type_name(text, json, space)?;
        if name.space.is_empty() && Kind::primitive(&name.simple).is_some() {
            return fail(json, format!("`{name}` is the name of a primitive type"));
        }
        if let Some(earlier) = self.names.insert(name.clone(), self.types.next_id()) {
            if earlier >= self.first_of_text {
                return fail(json, format!("the type `{name}` is defined twice"));
            } else if !self.may_redefine_imports {
                return fail(
                    json,
                    format!("a reference defines the type `{name}` already"),
                );
            }
        }
        let aliases = self.aliases(json)?.into_iter();
        let aliases = aliases.map(|alias| self.type_name(alias, json, &name.space));
        let named = Named {
            aliases: aliases.collect::<Result<_>>()?,
            doc: optional_text(json, "doc").map(str::to_owned),
            name,
        };
        Ok(self.types.add(Type {
            named: Some(Box::new(named)),
            ..with_properties(kind, json)
        }))
    }

    fn record(
        &mut self,
        json: &Json,
        is_error: bool,
        space: &Arc<str>,
        depth: usize,
    ) -> Result<TypeId> {
        // The name comes first, because the fields may refer to it.
        let id = self.define(json, Kind::Record(Box::default()), space)?;
        let space = Arc::clone(self.types[id].name().map_or(space, |name| &name.space));
        let mut record = Record {
            is_error,
            is_complete: true,
            ..Record::default()
        };
        for item in items(required(json, "fields", "a record")?, "`fields`")? {
            let field = self.field(item, &space, depth)?;
            let position = record.fields.len();
            if record
                .positions
                .insert(field.name.clone(), position)
                .is_some()
            {
                return fail(
                    item,
                    format!("the {} has two fields `{}`", self.types[id], field.name),
                );
            }
            record.fields.push(field);
        }
        self.types[id].kind = Kind::Record(Box::new(record));
        Ok(id)
    }

    fn field(&mut self, json: &Json, space: &Arc<str>, depth: usize) -> Result<Field> {
        let name = required_text(json, "name", "a field")?;
        self.check_name(name, json)?;
        let type_json = required(json, "type", &format!("the field `{name}`"))?;
        let type_id = self.any_type(type_json, space, depth)?;
        let default = json
            .get("default")
            .map(|value| self.default(name, type_id, value));
        Ok(Field {
            name: name.to_owned(),
            type_id,
            doc: optional_text(json, "doc").map(str::to_owned),
            default: default.transpose()?,
            order: self.order(json)?,
            aliases: self.aliases(json)?.into_iter().map(str::to_owned).collect(),
            properties: properties(json, |name| FIELD_ATTRIBUTES.contains(&name)),
        })
    }

    fn default(&mut self, field: &str, type_id: TypeId, json: &Json) -> Result<Json> {
        let mut default = json.clone();
        if matches!(self.types[type_id].kind, Kind::Float | Kind::Double)
            && let Some(number) = json.as_str().and_then(jackson::number_in_string)
        {
            default.value = jackson::floating(number);
        }
        if self.checks == Checks::Strict {
            self.defaults.check(&self.types, type_id, field, &default)?;
        }
        Ok(default)
    }

    fn order(&self, field: &Json) -> Result<Option<&'static str>> {
        let Some(json) = field.get("order") else {
            return Ok(None);
        };
        match json.as_str().map(str::to_ascii_lowercase).as_deref() {
            Some("ascending") => Ok(None),
            Some("descending") => Ok(Some("descending")),
            Some("ignore") => Ok(Some("ignore")),
            _ if self.checks == Checks::Lenient => Ok(None),
            _ => fail(
                json,
                "`order` must be `ascending`, `descending` or `ignore`",
            ),
        }
    }

    fn enumeration(&self, json: &Json) -> Result<Kind> {
        let mut new = Enum {
            default: optional_text(json, "default").map(str::to_owned),
            ..Enum::default()
        };
        for item in items(required(json, "symbols", "an enum")?, "`symbols`")? {
            let Some(symbol) = item.as_str() else {
                return fail(item, "a symbol must be a string");
            };
            self.check_name(symbol, item)?;
            if new
                .positions
                .insert(symbol.to_owned(), new.symbols.len())
                .is_some()
            {
                return fail(item, format!("the enum has the symbol `{symbol}` twice"));
            }
            new.symbols.push(symbol.to_owned());
        }
        if let Some(default) = &new.default
            && self.checks == Checks::Strict
            && !new.has_valid_default()
        {
            let cause = format!(
                "the default `{}` is not a symbol of the enum",
                excerpt(default)
            );
            return fail(json.get("default").unwrap_or(json), cause);
        }
        Ok(Kind::Enum(Box::new(new)))
    }

    /// Returns the distinct aliases of a type or a field.
    fn aliases<'j>(&self, owner: &'j Json) -> Result<Vec<&'j str>> {
        let Some(json) = owner.get("aliases") else {
            return Ok(Vec::new());
        };
        let texts = match &json.value {
            Value::Array(items) => items.iter().map(Json::as_str).collect::<Option<Vec<_>>>(),
            _ => None,
        };
        if texts.is_none() && self.checks == Checks::Strict {
            return fail(json, "`aliases` must be an array of strings");
        }
        let mut seen = HashSet::new();
        let distinct = texts
            .into_iter()
            .flatten()
            .filter(|&text| seen.insert(text));
        distinct.map(|text| limited(text, json)).collect()
    }

    /// Returns a checked name. Java accepts any namespace, and connectors rely on that.
    fn type_name(&self, text: &str, json: &Json, space: &Arc<str>) -> Result<Name> {
        let name = Name::new(text, space);
        limited(&name.space, json)?;
        self.check_name(&name.simple, json)?;
        Ok(name)
    }

    fn check_name(&self, text: &str, json: &Json) -> Result<()> {
        limited(text, json)?;
        if self.checks == Checks::Strict && !name::is_valid(text) {
            let rule =
                "a name may contain only A-Z, a-z, 0-9 and `_`, and must not begin with a digit";
            return fail(json, format!("the name `{text}` is invalid; {rule}"));
        }
        Ok(())
    }
}

fn fixed(json: &Json) -> Result<Kind> {
    let size = required(json, "size", "a fixed type")?;
    match jackson::int(size).map(usize::try_from) {
        Some(Ok(bytes)) => Ok(Kind::Fixed(bytes)),
        _ => fail(
            size,
            format!("`size` must be a whole number from 0 to {}", i32::MAX),
        ),
    }
}

fn with_properties(kind: Kind, json: &Json) -> Type {
    let is_enum = matches!(kind, Kind::Enum(_));
    let is_reserved =
        |name: &str| TYPE_ATTRIBUTES.contains(&name) || (is_enum && name == "default");
    Type {
        named: None,
        logical: Logical::of(&kind, json),
        properties: properties(json, is_reserved),
        kind,
    }
}
