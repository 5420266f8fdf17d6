//! Reads `shapes.txt`: the shapes of all requests and responses.
//!
//! The file is written by `shapes/generate.py` from the schemas in a kafka-clients jar.

use std::sync::LazyLock;

use super::{Field, Kind, Shape, Versions};

static TEXT: &str = include_str!("shapes.txt");

/// All shapes, by API key.
pub(super) struct Table {
    requests: Vec<Option<Shape>>,
    responses: Vec<Option<Shape>>,
}

pub(super) static TABLE: LazyLock<Table> =
    LazyLock::new(|| Table::parse(TEXT).expect("shapes.txt is part of the binary and tested"));

impl Table {
    /// The shape of an API's request.
    pub(super) fn request(&self, key: i16) -> Option<&Shape> {
        find(&self.requests, key)
    }

    /// The shape of an API's response.
    pub(super) fn response(&self, key: i16) -> Option<&Shape> {
        find(&self.responses, key)
    }

    /// `None` when the text has another form than `generate.py` gives it.
    fn parse(text: &'static str) -> Option<Self> {
        let mut table = Self {
            requests: Vec::new(),
            responses: Vec::new(),
        };
        for line in text.lines() {
            let mut words = line.split(' ');
            let (key, name, flexible) = (words.next()?, words.next()?, words.next()?);
            let shapes = if name.ends_with("Request") {
                &mut table.requests
            } else {
                &mut table.responses
            };
            let key: usize = key.parse().ok()?;
            if shapes.len() <= key {
                shapes.resize_with(key + 1, || None);
            }
            shapes[key] = Some(Shape {
                flexible_from: flexible.parse().unwrap_or(i16::MAX),
                fields: parse_fields(&mut words)?,
            });
        }
        Some(table)
    }
}

fn find(shapes: &[Option<Shape>], key: i16) -> Option<&Shape> {
    shapes.get(usize::try_from(key).ok()?)?.as_ref()
}

/// Reads fields up to a closing brace or the end.
fn parse_fields(words: &mut dyn Iterator<Item = &'static str>) -> Option<Vec<Field>> {
    let mut fields: Vec<Field> = Vec::new();
    while let Some(word) = words.next() {
        match word {
            "}" => break,
            "{" => set_children(&mut fields.last_mut()?.kind, parse_fields(words)?)?,
            _ => fields.push(parse_field(word)?),
        }
    }
    Some(fields)
}

/// Gives a struct, or the structs of an array, their fields.
fn set_children(kind: &mut Kind, children: Vec<Field>) -> Option<()> {
    match kind {
        Kind::Struct(fields) => *fields = children,
        Kind::Array(element) => set_children(element, children)?,
        _ => return None,
    }
    Some(())
}

/// `Name:type@versions[?versions][#tag@versions]`
fn parse_field(word: &'static str) -> Option<Field> {
    let (name, rest) = word.split_once(':')?;
    let (rest, tag) = match rest.split_once('#') {
        Some((rest, tag)) => {
            let (number, versions) = tag.split_once('@')?;
            let tag = (number.parse().ok()?, parse_versions(versions)?);
            (rest, Some(tag))
        }
        None => (rest, None),
    };
    let (rest, nullable) = match rest.split_once('?') {
        Some((rest, versions)) => (rest, parse_versions(versions)?),
        None => (rest, Versions::NONE),
    };
    let (kind, versions) = rest.split_once('@')?;
    Some(Field {
        name,
        kind: parse_kind(kind)?,
        versions: parse_versions(versions)?,
        nullable,
        tag,
    })
}

fn parse_kind(kind: &str) -> Option<Kind> {
    Some(match kind {
        "string" => Kind::String,
        "bytes" | "records" => Kind::Bytes,
        "struct" => Kind::Struct(Vec::new()),
        _ => match kind.strip_prefix("[]") {
            Some(element) => Kind::Array(Box::new(parse_kind(element)?)),
            None => Kind::Fixed(kind.strip_prefix('f')?.parse().ok()?),
        },
    })
}

/// `a-b`, or `a-` without an end.
fn parse_versions(text: &str) -> Option<Versions> {
    let (min, max) = text.split_once('-')?;
    let max = if max.is_empty() {
        Some(i16::MAX)
    } else {
        max.parse().ok()
    };
    Some(Versions {
        min: min.parse().ok()?,
        max: max?,
    })
}
