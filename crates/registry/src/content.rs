//! The content that an id stands for: a text with its references, metadata and rules.

use dlog_schemas::Format;
use md5::{Digest as _, Md5};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;
use uuid::Uuid;

/// A version that a schema imports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reference {
    /// The name that the schema uses for it.
    pub name: String,
    /// Without a context, the subject is in the context of the importing schema.
    pub subject: String,
    pub version: i32,
}

/// A schema, with the fields that requests, answers and records have for it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Content {
    #[serde(default, skip_serializing_if = "is_avro")]
    #[serde(serialize_with = "write_format", deserialize_with = "read_format")]
    pub schema_type: Format,
    #[serde(
        default,
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "or_default"
    )]
    pub references: Vec<Reference>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Box<Value>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rule_set: Option<Box<Value>>,
    pub schema: String,
}

impl Content {
    /// Returns the GUID, as Confluent's registry computes it. Records can name their schema by it.
    pub fn guid(&self) -> Uuid {
        let mut hash = Md5::new();
        hash.update(&self.schema);
        for reference in &self.references {
            hash.update(&reference.name);
            hash.update(&reference.subject);
            hash.update(reference.version.to_be_bytes());
        }
        if let Some(metadata) = &self.metadata {
            hash.update([1]);
            hash_fields(&mut hash, metadata, &["tags", "properties", "sensitive"]);
        }
        if let Some(rules) = &self.rule_set {
            hash.update([1]);
            for rule in crate::contract::rules(rules) {
                hash_fields(&mut hash, rule, &RULE_FIELDS);
            }
            hash_fields(&mut hash, rules, &["enableAt"]);
        }
        Uuid::from_bytes(hash.finalize().into())
    }

    /// Returns a property of the metadata.
    pub fn property(&self, name: &str) -> Option<&str> {
        self.metadata.as_ref()?["properties"][name].as_str()
    }
}

const RULE_FIELDS: [&str; 11] = [
    "name",
    "doc",
    "kind",
    "mode",
    "type",
    "tags",
    "params",
    "expr",
    "onSuccess",
    "onFailure",
    "disabled",
];

fn hash_fields(hash: &mut Md5, object: &Value, names: &[&str]) {
    for name in names {
        hash_value(hash, &object[name]);
    }
}

/// Hashes names and texts in sorted order. serde_json limits the depth of a value to 128.
fn hash_value(hash: &mut Md5, value: &Value) {
    match value {
        Value::String(text) => hash.update(text),
        Value::Bool(true) => hash.update([1]),
        Value::Array(items) => {
            let mut texts: Vec<_> = items.iter().filter_map(Value::as_str).collect();
            texts.sort_unstable();
            texts.into_iter().for_each(|text| hash.update(text));
        }
        Value::Object(fields) => {
            for (name, value) in fields {
                hash.update(name);
                hash_value(hash, value);
            }
        }
        _ => {}
    }
}

fn is_avro(format: &Format) -> bool {
    *format == Format::Avro
}

pub(crate) fn write_format<S: Serializer>(format: &Format, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(format.name())
}

pub(crate) fn read_format<'de, D: Deserializer<'de>>(from: D) -> Result<Format, D::Error> {
    let name: String = or_default(from)?;
    if name.is_empty() {
        return Ok(Format::Avro);
    }
    let unknown = || serde::de::Error::custom("schemaType is not AVRO, JSON or PROTOBUF");
    Format::from_name(&name).ok_or_else(unknown)
}

/// Reads `null` as the default. Some clients send it for fields that they do not set.
pub(crate) fn or_default<'de, D, T>(from: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + Default,
{
    Option::deserialize(from).map(Option::unwrap_or_default)
}
