//! Reads a schema from a file.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, ensure};
use clap::Args;
use dlog_cli_common::{paths, text};
use dlog_registry::MAX_BODY_BYTES;
use serde_json::{Value, json};

/// A schema for a subject.
#[derive(Args, Debug)]
pub struct SchemaFile {
    /// The subject. Serializers use TOPIC-value and TOPIC-key.
    pub subject: String,
    /// The file with the schema; - is standard input.
    #[arg(value_parser = paths::parser())]
    file: PathBuf,
    /// The schema format; by default it is detected from the file extension or the content.
    #[arg(long, visible_alias = "type", value_parser = ["avro", "protobuf", "json"], ignore_case = true)]
    format: Option<String>,
    /// A schema that this one imports by NAME. Without a version it is the latest.
    #[arg(short, long = "reference", value_name = "NAME=SUBJECT[:VERSION]", value_parser = reference)]
    references: Vec<Value>,
    /// Sort the parts of the schema whose order has no meaning.
    #[arg(long)]
    pub normalize: bool,
}

impl SchemaFile {
    /// Returns the body of a request with this schema.
    pub fn body(&self) -> Result<Value> {
        let schema = read_schema(&self.file)?;
        let format = self
            .format
            .as_deref()
            .unwrap_or_else(|| format_of(&self.file, &schema));
        Ok(json!({"schemaType": format, "references": self.references, "schema": schema}))
    }
}

/// Reads the text of a schema.
pub fn read_schema(path: &Path) -> Result<String> {
    read(path, MAX_BODY_BYTES as u64).map(|text| text::with_line_feeds(&text))
}

/// Reads a text file of at most `max_bytes`, or standard input for `-`.
pub fn read(path: &Path, max_bytes: u64) -> Result<String> {
    let read = || {
        let input: Box<dyn Read> = match path == Path::new("-") {
            true => Box::new(io::stdin()),
            false => Box::new(File::open(path)?),
        };
        let mut bytes = Vec::new();
        input.take(max_bytes + 1).read_to_end(&mut bytes)?;
        ensure!(
            bytes.len() as u64 <= max_bytes,
            "it has more than {max_bytes} bytes"
        );
        text::decode(bytes).map_err(|reason| anyhow!(reason))
    };
    read().with_context(|| format!("cannot read {}", path.display()))
}

/// Avro schemas are often saved as `.json` too, so that extension only rules out Protobuf.
fn format_of(path: &Path, schema: &str) -> &'static str {
    let extension = path.extension().map(|it| it.to_ascii_lowercase());
    let compact = dlog_schemas::compact_json(schema);
    let schema = compact.as_deref().unwrap_or(schema);
    let json: Value = serde_json::from_str(schema).unwrap_or_default();
    let has_keyword = ["$schema", "$ref", "properties", "oneOf", "anyOf", "allOf"]
        .iter()
        .any(|it| json.get(it).is_some());
    let has_json_type = ["object", "number", "integer"]
        .iter()
        .any(|it| json["type"] == *it);
    match extension.as_ref().and_then(|it| it.to_str()) {
        Some("avsc") => "avro",
        Some("proto") => "protobuf",
        _ if json["type"] == "record" => "avro",
        _ if has_keyword || has_json_type => "json",
        _ if schema.trim_start().starts_with(['{', '[', '"']) => "avro",
        Some("json") => "avro",
        _ => "protobuf",
    }
}

/// `NAME=SUBJECT[:VERSION]`, for clap. The name may be a URL, and the subject may have a context.
fn reference(text: &str) -> Result<Value, String> {
    let parts = text
        .rsplit_once('=')
        .filter(|(name, rest)| !name.is_empty() && !rest.is_empty());
    let (name, rest) =
        parts.ok_or_else(|| format!("{text:?} is not of the form NAME=SUBJECT[:VERSION]"))?;
    let numbered = rest
        .rsplit_once(':')
        .and_then(|(subject, version)| match version {
            "latest" => Some((subject, -1)),
            _ => Some((subject, version.parse().ok()?)),
        });
    let (subject, version) = numbered.unwrap_or((rest, -1));
    Ok(json!({"name": name, "subject": subject, "version": version}))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_content_decides_unless_the_extension_does() {
        for (file, schema, format) in [
            ("a.AVSC", "{", "avro"),
            ("a.proto", "{", "protobuf"),
            ("a.json", r#"{"type":"record","properties":1}"#, "avro"),
            ("a.json", r#"{"type":"object"}"#, "json"),
            ("-", r#"{"$schema":"x","type":"string"}"#, "json"),
            ("-", r#" "string""#, "avro"),
            ("-", "// a comment\nmessage A {}", "protobuf"),
        ] {
            assert_eq!(format_of(Path::new(file), schema), format, "{schema}");
        }
    }

    #[test]
    fn references_may_have_colons() {
        for (text, name, subject, version) in [
            ("a.proto=a:2", "a.proto", "a", 2),
            (
                "https://x/a.json=:.team:a",
                "https://x/a.json",
                ":.team:a",
                -1,
            ),
            ("A=a:latest", "A", "a", -1),
        ] {
            let expected = json!({"name": name, "subject": subject, "version": version});
            assert_eq!(reference(text), Ok(expected));
        }
        reference("a:1").unwrap_err();
    }
}
