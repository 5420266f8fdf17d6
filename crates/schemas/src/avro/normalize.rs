//! The changes of `normalize=true`.
//!
//! Properties, aliases and the names in JSON objects are sorted. Defaults get the form of their type.

use std::cmp::Ordering;

use super::jackson;
use super::logical::Logical;
use super::name::Name;
use super::types::{Field, Kind, Properties, Type, TypeId, Types};
use crate::json::{Json, Value};

/// Java ignores the logical type of a type that has one of these properties.
const JAVA_CLASS_PROPERTIES: &[&str] = &[
    "avro.java.string",
    "java-class",
    "java-element",
    "java-key-class",
];

pub(super) fn field(types: &Types, field: &Field) -> Field {
    let mut field = field.clone();
    field.aliases.sort_by(|a, b| compare(a, b));
    sort_fields(&mut field.properties);
    if let Some(default) = &mut field.default {
        convert_default(types, field.type_id, default);
        sort_objects(default);
    }
    field
}

/// Returns the sorted properties of a type. The properties of a logical type come first.
pub(super) fn type_properties(owner: &Type) -> Properties {
    let mut properties = owner.properties.clone();
    sort_fields(&mut properties);
    let leading = leading_properties(owner);
    properties.sort_by_key(|(name, _)| !leading.contains(&name.as_str()));
    properties
}

fn leading_properties(owner: &Type) -> &'static [&'static str] {
    let text = |wanted: &str| {
        let property = owner.properties.iter().find(|(name, _)| name == wanted);
        property.and_then(|(_, value)| value.as_str())
    };
    let is_scalar = !matches!(
        owner.kind,
        Kind::Array(_) | Kind::Map(_) | Kind::Record(_) | Kind::Enum(_)
    );
    if !is_scalar
        || JAVA_CLASS_PROPERTIES
            .iter()
            .any(|name| text(name).is_some())
    {
        return &[];
    }
    match (owner.logical, text("logicalType")) {
        (Some(Logical::Decimal(decimal)), _) if decimal.scale == 0 => &["logicalType", "precision"],
        (Some(Logical::Decimal(_)), _) => &["logicalType", "precision", "scale"],
        // Avro 1.11 does not know nanoseconds, and accepts a UUID of any type.
        (_, Some(name)) if name.ends_with("-nanos") => &[],
        (Some(_), _) | (None, Some("uuid")) => &["logicalType"],
        (None, _) => &[],
    }
}

/// Gives the numbers and bytes in a default the form of their types. Parts that do not fit their type stay unchanged.
fn convert_default(types: &Types, id: TypeId, json: &mut Json) {
    match (&types[id].kind, &mut json.value) {
        (Kind::Union(branches), _) if !branches.is_empty() => {
            convert_default(types, branches[0], json);
        }
        (Kind::Double, Value::Number(digits)) => {
            json.value = jackson::floating(digits.parse::<f64>().unwrap_or_default());
        }
        (Kind::Float, Value::Number(digits)) => {
            json.value = jackson::floating(digits.parse::<f64>().unwrap_or_default() as f32);
            jackson::rewrite(json);
        }
        (Kind::Bytes | Kind::Fixed(_), Value::String(text)) => {
            *text = jackson::latin1(text).map(char::from).collect();
        }
        (Kind::Array(item_type), Value::Array(items)) => {
            for item in items {
                convert_default(types, *item_type, item);
            }
        }
        (Kind::Map(value_type), Value::Object(entries)) => {
            for (_, value) in entries {
                convert_default(types, *value_type, value);
            }
        }
        (Kind::Record(record), Value::Object(entries)) => {
            for (name, value) in entries {
                if let Some(field) = record.field(name) {
                    convert_default(types, field.type_id, value);
                }
            }
        }
        _ => {}
    }
}

fn sort_objects(json: &mut Json) {
    match &mut json.value {
        Value::Array(items) => items.iter_mut().for_each(sort_objects),
        Value::Object(fields) => sort_fields(fields),
        _ => {}
    }
}

fn sort_fields(fields: &mut [(String, Json)]) {
    fields.sort_by(|(a, _), (b, _)| compare(a, b));
    for (_, value) in fields {
        sort_objects(value);
    }
}

pub(super) fn compare_names(a: &Name, b: &Name) -> Ordering {
    if a.space == b.space {
        compare(&a.simple, &b.simple)
    } else {
        compare(&a.to_string(), &b.to_string())
    }
}

/// Compares texts as Java does.
fn compare(a: &str, b: &str) -> Ordering {
    a.encode_utf16().cmp(b.encode_utf16())
}
