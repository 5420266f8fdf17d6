//! JSON Schema. The examples write `'` for `"`.

mod compatibility;
mod generate;
mod limits;
mod parsing;
mod patterns;
mod properties;
mod records;
mod warnings;

use dlog_schemas::{Checks, Format, Import, Schema, TextError};

const DRAFT_4: &str = "'$schema':'http://json-schema.org/draft-04/schema#'";
const DRAFT_2020: &str = "'$schema':'https://json-schema.org/draft/2020-12/schema'";

fn json(text: &str) -> String {
    text.replace('\'', "\"")
}

fn parse_with(text: &str, imports: &[(&str, &str)], checks: Checks) -> Result<Schema, TextError> {
    let texts: Vec<_> = imports
        .iter()
        .map(|(name, text)| (name, json(text)))
        .collect();
    let imports: Vec<_> = texts
        .iter()
        .map(|(name, text)| Import { name, text })
        .collect();
    Schema::parse(Format::Json, &json(text), &imports, checks)
}

#[track_caller]
fn schema(text: &str) -> Schema {
    parse_with(text, &[], Checks::Strict).unwrap()
}

/// Parses a schema whose text begins with `{`, as draft 2020-12.
#[track_caller]
fn modern(text: &str) -> Schema {
    schema(&format!("{{{DRAFT_2020},{}", &text[1..]))
}

#[track_caller]
fn parse_error(text: &str) -> String {
    parse_with(text, &[], Checks::Strict)
        .unwrap_err()
        .to_string()
}

fn accepts(schema: &Schema, record: &str) -> bool {
    schema.decode(json(record).as_bytes()).is_ok()
}

#[track_caller]
fn record_error(schema: &Schema, record: &str) -> String {
    schema.encode(&json(record), None).unwrap_err().to_string()
}

fn reasons(reader: &Schema, writer: &Schema) -> Vec<String> {
    let found = reader.incompatibilities(writer);
    found.iter().map(ToString::to_string).collect()
}
