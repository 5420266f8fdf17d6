//! Avro through the public interface of the crate.

mod compatibility;
mod generated;
mod java;
mod limits;
mod properties;
mod records;
mod texts;

use dlog_schemas::{Checks, Format, Import, Schema, TextError};

fn parse_with(
    text: &str,
    imports: &[impl AsRef<str>],
    checks: Checks,
) -> Result<Schema, TextError> {
    let imports = imports.iter().map(|text| Import {
        name: "shared",
        text: text.as_ref(),
    });
    Schema::parse(Format::Avro, text, &imports.collect::<Vec<_>>(), checks)
}

fn parse(text: &str, checks: Checks) -> Result<Schema, TextError> {
    Schema::parse(Format::Avro, text, &[], checks)
}

#[track_caller]
fn schema(text: &str) -> Schema {
    parse(text, Checks::Strict).unwrap()
}

fn record(name: &str, fields: &str) -> String {
    format!(r#"{{"type":"record","name":"{name}","fields":[{fields}]}}"#)
}

fn field(name: &str, type_text: &str) -> String {
    format!(r#"{{"name":"{name}","type":{type_text}}}"#)
}

/// Joins `count` texts with commas.
fn list(count: usize, item: impl FnMut(usize) -> String) -> String {
    (0..count).map(item).collect::<Vec<_>>().join(",")
}

/// Returns Avro's encoding of a number.
fn long(number: i64) -> Vec<u8> {
    let wide = i128::from(number);
    let mut rest = if wide < 0 { -2 * wide - 1 } else { 2 * wide };
    let mut bytes = Vec::new();
    while rest >= 128 {
        bytes.push((128 + rest % 128) as u8);
        rest /= 128;
    }
    bytes.push(rest as u8);
    bytes
}

fn with_length(bytes: &[u8]) -> Vec<u8> {
    [&long(bytes.len() as i64), bytes].concat()
}

fn reasons(reader: &Schema, writer: &Schema) -> Vec<String> {
    reader
        .incompatibilities(writer)
        .iter()
        .map(ToString::to_string)
        .collect()
}

#[track_caller]
fn assert_refused<T>(result: Result<T, impl ToString>, expected: &str) {
    let message = result.err().expect(expected).to_string();
    assert!(message.contains(expected), "{message:?} lacks {expected:?}");
}
