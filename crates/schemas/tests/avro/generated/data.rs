//! Random values of a model, and Avro's rules for reading a value with another schema.

use rand::RngExt;
use rand::rngs::StdRng;

use super::{Body, Model, Type, pick};
use crate::avro::{long, with_length};

/// A value with its encoding and its JSON.
pub struct Datum {
    pub bytes: Vec<u8>,
    pub json: String,
    /// The position of the branch or the symbol.
    choice: usize,
    /// The fields, the items, or the value of the branch.
    parts: Vec<Datum>,
}

impl Datum {
    fn scalar(bytes: Vec<u8>, json: impl Into<String>) -> Self {
        Self {
            bytes,
            json: json.into(),
            choice: 0,
            parts: Vec::new(),
        }
    }
}

impl Model {
    /// Returns a value, unless its recursion does not end soon.
    pub fn datum(&self, rng: &mut StdRng) -> Option<Datum> {
        self.value(&self.root, rng, 0)
    }

    fn value(&self, of: &Type, rng: &mut StdRng, depth: usize) -> Option<Datum> {
        match of {
            _ if depth > 12 => None,
            Type::Primitive(keyword, logical) => Some(primitive(keyword, *logical, rng)),
            Type::Array(inner) => self.blocks(inner, false, rng, depth),
            Type::Map(inner) => self.blocks(inner, true, rng, depth),
            Type::Union(branches) => {
                let null = branches
                    .iter()
                    .position(|branch| matches!(branch, Type::Primitive("null", _)));
                let choice = null
                    .filter(|_| depth > 4)
                    .unwrap_or(rng.random_range(0..branches.len()));
                let inner = self.value(&branches[choice], rng, depth + 1)?;
                Some(Datum {
                    bytes: [long(choice as i64), inner.bytes.clone()].concat(),
                    json: inner.json.clone(),
                    choice,
                    parts: vec![inner],
                })
            }
            Type::Named(at) => self.named_value(&self.definitions[*at].body, rng, depth),
        }
    }

    fn named_value(&self, body: &Body, rng: &mut StdRng, depth: usize) -> Option<Datum> {
        match body {
            Body::Record(fields) => {
                let parts = fields
                    .iter()
                    .map(|field| self.value(&field.of, rng, depth + 1));
                let parts = parts.collect::<Option<Vec<_>>>()?;
                let entries = crate::avro::list(parts.len(), |at| {
                    format!("\"{}\":{}", fields[at].name, parts[at].json)
                });
                Some(Datum {
                    bytes: parts.iter().flat_map(|part| part.bytes.clone()).collect(),
                    json: format!("{{{entries}}}"),
                    choice: 0,
                    parts,
                })
            }
            Body::Enum(symbols, _) => {
                let choice = rng.random_range(0..symbols.len());
                let datum = Datum::scalar(long(choice as i64), format!("\"{}\"", symbols[choice]));
                Some(Datum { choice, ..datum })
            }
            Body::Fixed(size) => {
                let base64 = "AAAA".repeat(size / 3) + ["", "AA==", "AAA="][size % 3];
                Some(Datum::scalar(vec![0; *size], format!("\"{base64}\"")))
            }
        }
    }

    /// Returns an array or a map with one block for each item. Some blocks state their size.
    fn blocks(&self, inner: &Type, is_map: bool, rng: &mut StdRng, depth: usize) -> Option<Datum> {
        let mut datum = Datum::scalar(Vec::new(), "");
        let mut texts = Vec::new();
        for position in 0..rng.random_range(0..if depth > 4 { 1 } else { 3 }) {
            let part = self.value(inner, rng, depth + 1)?;
            let (mut bytes, mut text) = (part.bytes.clone(), part.json.clone());
            if is_map {
                bytes.splice(..0, with_length(format!("k{position}").as_bytes()));
                text.insert_str(0, &format!("\"k{position}\":"));
            }
            let block = if rng.random() {
                [long(1), bytes]
            } else {
                [long(-1), with_length(&bytes)]
            };
            datum.bytes.extend(block.concat());
            texts.push(text);
            datum.parts.push(part);
        }
        datum.bytes.push(0);
        let texts = texts.join(",");
        datum.json = if is_map {
            format!("{{{texts}}}")
        } else {
            format!("[{texts}]")
        };
        Some(datum)
    }

    /// Returns whether this schema can read one value of `writer`, by the section "Schema Resolution" of the specification.
    pub fn reads(&self, writer: &Model, datum: &Datum) -> bool {
        self.resolves(&self.root, writer, &writer.root, datum)
    }

    fn resolves(&self, reads: &Type, writer: &Model, writes: &Type, datum: &Datum) -> bool {
        match (reads, writes) {
            (_, Type::Union(branches)) => {
                self.resolves(reads, writer, &branches[datum.choice], &datum.parts[0])
            }
            (Type::Union(branches), _) => branches
                .iter()
                .any(|branch| self.resolves(branch, writer, writes, datum)),
            (Type::Primitive(reads, _), Type::Primitive(writes, _)) => {
                let rank = |keyword| {
                    ["int", "long", "float", "double"]
                        .iter()
                        .position(|other| other == keyword)
                };
                let is_text = |keyword| ["bytes", "string"].contains(keyword);
                reads == writes
                    || (rank(writes).is_some() && rank(writes) < rank(reads))
                    || (is_text(reads) && is_text(writes))
            }
            (Type::Array(reads), Type::Array(writes)) | (Type::Map(reads), Type::Map(writes)) => {
                datum
                    .parts
                    .iter()
                    .all(|part| self.resolves(reads, writer, writes, part))
            }
            (Type::Named(reads), Type::Named(writes)) => {
                let (reads, writes) = (&self.definitions[*reads], &writer.definitions[*writes]);
                (reads.name == writes.name || reads.aliases.contains(&writes.full_name()))
                    && self.resolves_body(&reads.body, writer, &writes.body, datum)
            }
            _ => false,
        }
    }

    fn resolves_body(&self, reads: &Body, writer: &Model, writes: &Body, datum: &Datum) -> bool {
        match (reads, writes) {
            (Body::Fixed(reads), Body::Fixed(writes)) => reads == writes,
            (Body::Enum(reads, has_default), Body::Enum(writes, _)) => {
                *has_default || reads.contains(&writes[datum.choice])
            }
            (Body::Record(reads), Body::Record(writes)) => reads.iter().all(|field| {
                let is_source = |name: &String| *name == field.name || field.aliases.contains(name);
                match writes
                    .iter()
                    .map(|written| &written.name)
                    .position(is_source)
                {
                    Some(at) => self.resolves(&field.of, writer, &writes[at].of, &datum.parts[at]),
                    None => self.has_default(field),
                }
            }),
            _ => false,
        }
    }
}

fn primitive(keyword: &str, logical: Option<&str>, rng: &mut StdRng) -> Datum {
    const UUID: &str = "0b5d7c1e-3f6a-4c2d-9e8f-123456789abc";
    let shift = rng.random_range(0..32);
    let whole = |number: i64| Datum::scalar(long(number), number.to_string());
    match logical.unwrap_or(keyword) {
        "null" => Datum::scalar(Vec::new(), "null"),
        "boolean" => Datum::scalar(vec![1], "true"),
        "int" => whole((rng.random::<i32>() >> shift).into()),
        "long" => whole(rng.random::<i64>() >> (2 * shift)),
        "float" => {
            let number = pick(rng, &[0.1, -2.0, f32::MAX, 1e-40]);
            Datum::scalar(number.to_le_bytes().into(), format!("{number:?}"))
        }
        "double" => {
            let number = (rng.random::<f64>() - 0.5) * 1e30_f64.powi(shift % 3 - 1);
            Datum::scalar(number.to_le_bytes().into(), format!("{number:?}"))
        }
        "bytes" => Datum::scalar(with_length(b"hi"), r#""aGk=""#),
        "string" => {
            let (text, json) = pick(
                rng,
                &[("", r#""""#), ("12", r#""12""#), ("é\n\"", r#""é\n\"""#)],
            );
            Datum::scalar(with_length(text.as_bytes()), json)
        }
        "date" => Datum::scalar(long(-1), r#""1969-12-31""#),
        "timestamp-millis" => {
            Datum::scalar(long(1_000_000_000_001), r#""2001-09-09T01:46:40.001Z""#)
        }
        "timestamp-nanos" => Datum::scalar(long(1), r#""1970-01-01T00:00:00.000000001Z""#),
        "decimal" => Datum::scalar(with_length(&[0xfe, 0xff]), r#""-2.57""#),
        _ => Datum::scalar(with_length(UUID.as_bytes()), format!("\"{UUID}\"")),
    }
}
