//! Writes a model in one of the many ways that mean the same types.

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;

use super::{Body, Definition, Field, Model, Type, pick};
use crate::avro::list;

const NUMBERS: &[&str] = &[
    "0",
    "-0",
    "-0.0",
    "7",
    "1.50",
    "1e3",
    "0.001",
    "0.00099",
    "9999999.5",
    "1E7",
    "0.1",
    "16777217",
    "5e-324",
    "-123456789012",
    "3.141592653589793238",
    "1.5e-30",
];
const STRINGS: &[&str] = &[
    r#""""#,
    r#""text""#,
    r#""\u00e9\/\u001f\u007f\"""#,
    r#""a\tb\n€😀""#,
];
const PROPERTY_NAMES: &[&str] = &[
    "x",
    "Owner",
    "connect.name",
    "ﬁ",
    "😀",
    "items",
    "java.note",
    "a b",
];

/// A schema and its imports.
pub struct Texts {
    pub main: String,
    pub imports: Vec<String>,
}

impl Model {
    pub fn texts(&self, rng: &mut StdRng) -> Texts {
        let mut writer = Writer {
            model: self,
            rng,
            defined: vec![false; self.definitions.len()],
        };
        let mut imports = Vec::new();
        for (at, definition) in self.definitions.iter().enumerate().rev() {
            // Java knows only the outermost type of an import by name.
            let is_flat = match &definition.body {
                Body::Record(fields) => fields
                    .iter()
                    .all(|field| matches!(field.of, Type::Primitive(..))),
                Body::Enum(..) | Body::Fixed(_) => true,
            };
            if is_flat && writer.rng.random_bool(0.3) {
                imports.push(writer.named(at, ""));
            }
        }
        let main = writer.any_type(&self.root, "");
        Texts { main, imports }
    }

    pub(super) fn has_default(&self, field: &Field) -> bool {
        field.wants_default && self.allows_default(&field.of, 0)
    }

    fn allows_default(&self, of: &Type, depth: usize) -> bool {
        match of {
            Type::Union(branches) => self.allows_default(&branches[0], depth),
            Type::Named(at) => match &self.definitions[*at].body {
                Body::Record(fields) => {
                    depth < 2
                        && fields
                            .iter()
                            .all(|field| self.allows_default(&field.of, depth + 1))
                }
                Body::Enum(..) | Body::Fixed(_) => true,
            },
            _ => true,
        }
    }
}

type Attributes = Vec<(&'static str, String)>;

struct Writer<'a> {
    model: &'a Model,
    rng: &'a mut StdRng,
    defined: Vec<bool>,
}

fn quoted(text: &str) -> String {
    format!("\"{text}\"")
}

fn strings(texts: &[String]) -> String {
    format!("[{}]", list(texts.len(), |at| quoted(&texts[at])))
}

impl Writer<'_> {
    fn any_type(&mut self, of: &Type, space: &str) -> String {
        let attributes = match of {
            Type::Primitive(keyword, None) if self.rng.random_bool(0.8) => return quoted(keyword),
            Type::Primitive(keyword, logical) => {
                let mut attributes = vec![("type", quoted(keyword))];
                attributes.extend(logical.map(|name| ("logicalType", quoted(name))));
                if *logical == Some("decimal") {
                    attributes.extend([("precision", "30".into()), ("scale", "2".into())]);
                }
                attributes
            }
            Type::Array(items) => vec![
                ("type", quoted("array")),
                ("items", self.any_type(items, space)),
            ],
            Type::Map(values) => vec![
                ("type", quoted("map")),
                ("values", self.any_type(values, space)),
            ],
            Type::Union(branches) => {
                return format!(
                    "[{}]",
                    list(branches.len(), |at| self.any_type(&branches[at], space))
                );
            }
            Type::Named(at) => return self.named(*at, space),
        };
        self.object(attributes)
    }

    fn named(&mut self, at: usize, space: &str) -> String {
        let definition = &self.model.definitions[at];
        if std::mem::replace(&mut self.defined[at], true) {
            return self.reference(definition, space);
        }
        let mut attributes = match self.rng.random_range(0..3) {
            0 if definition.space == space => vec![("name", quoted(&definition.name))],
            1 if !definition.space.is_empty() => vec![("name", quoted(&definition.full_name()))],
            _ => vec![
                ("name", quoted(&definition.name)),
                ("namespace", quoted(definition.space)),
            ],
        };
        if !definition.aliases.is_empty() {
            let rooted = |alias: &String| {
                if alias.contains('.') {
                    alias.clone()
                } else {
                    format!(".{alias}")
                }
            };
            attributes.push((
                "aliases",
                strings(&definition.aliases.iter().map(rooted).collect::<Vec<_>>()),
            ));
        }
        match &definition.body {
            Body::Record(fields) => {
                let keyword = if self.rng.random_bool(0.05) {
                    "error"
                } else {
                    "record"
                };
                let fields = list(fields.len(), |at| self.field(&fields[at], definition.space));
                attributes.extend([("type", quoted(keyword)), ("fields", format!("[{fields}]"))]);
            }
            Body::Enum(symbols, has_default) => {
                attributes.extend([("type", quoted("enum")), ("symbols", strings(symbols))]);
                attributes.extend(has_default.then(|| ("default", quoted(&symbols[0]))));
            }
            Body::Fixed(size) => {
                attributes.extend([("type", quoted("fixed")), ("size", size.to_string())]);
            }
        }
        self.object(attributes)
    }

    fn reference(&mut self, definition: &Definition, space: &str) -> String {
        let full_name = format!("{}.{}", definition.space, definition.name);
        match self.rng.random_range(0..5) {
            0..3 if definition.space == space => quoted(&definition.name),
            3 => self.object(vec![("type", quoted(&full_name))]),
            _ => quoted(&full_name),
        }
    }

    fn field(&mut self, field: &Field, space: &str) -> String {
        let mut attributes = vec![
            ("name", quoted(&field.name)),
            ("type", self.any_type(&field.of, space)),
        ];
        if self.model.has_default(field) {
            attributes.push(("default", self.default(&field.of)));
        }
        if !field.aliases.is_empty() || self.rng.random_bool(0.05) {
            attributes.push(("aliases", strings(&field.aliases)));
        }
        if self.rng.random_bool(0.1) {
            attributes.push((
                "order",
                quoted(pick(self.rng, &["ascending", "DESCENDING", "ignore"])),
            ));
        }
        self.object(attributes)
    }

    fn default(&mut self, of: &Type) -> String {
        let is_filled = |inner: &Type| matches!(inner, Type::Primitive(..));
        match of {
            Type::Primitive("null", _) => "null".into(),
            Type::Primitive("boolean", _) => "true".into(),
            Type::Primitive("int", _) => self.rng.random::<i32>().to_string(),
            Type::Primitive("long", _) => self.rng.random::<i64>().to_string(),
            Type::Primitive("float" | "double", _) => {
                pick(self.rng, NUMBERS).replace("-123456789012", "-12")
            }
            Type::Primitive(..) => pick(self.rng, STRINGS).into(),
            Type::Array(items) if is_filled(items) => format!("[{}]", self.default(items)),
            Type::Array(_) => "[]".into(),
            Type::Map(values) if is_filled(values) => {
                format!(
                    r#"{{"b":{},"a":{}}}"#,
                    self.default(values),
                    self.default(values)
                )
            }
            Type::Map(_) => "{}".into(),
            Type::Union(branches) => self.default(&branches[0]),
            Type::Named(at) => match &self.model.definitions[*at].body {
                Body::Record(fields) => {
                    let entry = |at: usize| {
                        format!("\"{}\":{}", fields[at].name, self.default(&fields[at].of))
                    };
                    format!("{{{}}}", list(fields.len(), entry))
                }
                Body::Enum(symbols, _) => quoted(&symbols[0]),
                Body::Fixed(size) => quoted(&"ÿ".repeat(*size)),
            },
        }
    }

    /// Adds properties to the attributes, and writes them in any order.
    fn object(&mut self, mut attributes: Attributes) -> String {
        if self.rng.random_bool(0.15) {
            attributes.push(("doc", pick(self.rng, STRINGS).into()));
        }
        while self.rng.random_bool(0.2) {
            let name = pick(self.rng, PROPERTY_NAMES);
            if name != "items" || attributes.iter().all(|(other, _)| *other != name) {
                attributes.push((name, self.json(0)));
            }
        }
        if self.rng.random_bool(0.05) {
            attributes.push(("avro.java.string", quoted("String")));
        }
        attributes.shuffle(self.rng);
        let gap = pick(self.rng, &["", "", " ", "\r\n\t", " /* note */ "]);
        let attribute = |at: usize| format!("{gap}\"{}\":{}", attributes[at].0, attributes[at].1);
        format!("{{{}}}", list(attributes.len(), attribute))
    }

    fn json(&mut self, depth: usize) -> String {
        let count = self.rng.random_range(0..4);
        match self.rng.random_range(0..6) {
            0 if depth < 2 => format!("[{}]", list(count, |_| self.json(depth + 1))),
            1 if depth < 2 => {
                let entry = |_| {
                    format!(
                        "\"{}\":{}",
                        pick(self.rng, PROPERTY_NAMES),
                        self.json(depth + 1)
                    )
                };
                format!("{{{}}}", list(count, entry))
            }
            2 => pick(self.rng, &["null", "true", "1e999"]).into(),
            3 => pick(self.rng, STRINGS).into(),
            _ => pick(self.rng, NUMBERS).into(),
        }
    }
}
