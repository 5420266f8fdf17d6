//! Protobuf schemas and records, through the public interface.
//!
//! Each `.base64` file in `files` is the descriptor that Confluent's Python client sends for the `.proto` file of that name.

mod compatibility;
mod generated;
mod limits;
mod records;
mod refusals;
mod texts;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use dlog_schemas::{Checks, Format, Import, Schema, TextError};

const SHOP: &str = include_str!("files/shop.proto");
const LEGACY: &str = include_str!("files/legacy.proto");

fn parse_with(text: &str, imports: &[(&str, &str)], checks: Checks) -> Result<Schema, TextError> {
    let imports: Vec<_> = (imports.iter())
        .map(|&(name, text)| Import { name, text })
        .collect();
    Schema::parse(Format::Protobuf, text, &imports, checks)
}

#[track_caller]
fn parse(text: &str) -> Schema {
    parse_with(text, &[], Checks::Strict).unwrap()
}

/// Returns the error of a new schema.
#[track_caller]
fn refusal(text: &str) -> String {
    match parse_with(text, &[], Checks::Strict) {
        Ok(_) => panic!("accepted: {text:.300}"),
        Err(error) => error.to_string(),
    }
}

fn proto3(body: &str) -> String {
    format!("syntax = \"proto3\"; {body}")
}

fn serialized(schema: &Schema) -> String {
    schema.formatted_text("serialized").unwrap()
}

fn base64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

/// Returns a field with a length. `number` is below 16.
fn delimited(number: u8, content: &[u8]) -> Vec<u8> {
    let mut bytes = vec![number << 3 | 2];
    let mut length = content.len();
    while length >= 0x80 {
        bytes.push(length as u8 | 0x80);
        length >>= 7;
    }
    bytes.push(length as u8);
    bytes.extend(content);
    bytes
}

#[track_caller]
fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in {text:.2000}");
}

/// Checks that the stored text, the normalized text and the descriptor of a schema each give themselves again.
#[track_caller]
fn assert_stable(schema: &Schema, checks: Checks) {
    let again = |text: &str| match parse_with(text, &[], checks) {
        Ok(schema) => schema,
        Err(error) => panic!("{error} in\n{}", schema.text()),
    };
    let (text, normalized) = (schema.text(), schema.normalized_text());
    assert_eq!(again(&text).text(), text);
    assert_eq!(again(&normalized).normalized_text(), normalized);
    if checks == Checks::Strict {
        let descriptor = serialized(schema);
        assert_eq!(serialized(&again(&descriptor)), descriptor, "{text}");
    }
}
