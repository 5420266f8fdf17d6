//! Avro, Protobuf and JSON Schema: parsing, the stored text, compatibility, and records as JSON.
//!
//! The crate does no I/O. A schema sees only the imports that its caller passes. No input makes a function panic, and
//! [`limits`] bounds time and memory.

mod avro;
mod budget;
mod error;
mod frame;
mod json;
mod json_schema;
pub mod limits;
mod output;
mod pasted;
mod protobuf;

pub use budget::Budget;
pub use error::{DecodeError, Incompatibility, TextError};
pub use frame::{Frame, Part, SchemaName};
use limits::{MAX_IMPORT_BYTES, MAX_IMPORTS, MAX_SCHEMA_BYTES};
pub use pasted::Pasted;

/// The language of a schema.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Format {
    /// Apache Avro.
    #[default]
    Avro,
    /// JSON Schema.
    Json,
    /// Protocol Buffers.
    Protobuf,
}

impl Format {
    /// All formats.
    pub const ALL: [Self; 3] = [Self::Avro, Self::Json, Self::Protobuf];

    /// Returns the value of `schemaType`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Avro => "AVRO",
            Self::Json => "JSON",
            Self::Protobuf => "PROTOBUF",
        }
    }

    /// Returns the format that has this name, in any case.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|format| format.name().eq_ignore_ascii_case(name))
    }
}

/// A schema that another one refers to.
#[derive(Clone, Copy, Debug)]
pub struct Import<'a> {
    /// The name in the reference: a type for Avro, a file for Protobuf, a `$ref` for JSON Schema.
    pub name: &'a str,
    /// The stored text.
    pub text: &'a str,
}

/// The checks that a schema must pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Checks {
    /// All checks, for a new schema.
    Strict,
    /// Only the checks that decoding needs, for a stored schema. Another registry may have accepted it.
    Lenient,
}

/// The strictness of a comparison. Only JSON Schema depends on it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Policy {
    /// The reader must accept all values of the writer.
    #[default]
    Strict,
    /// The reader may also add a property to an open object, remove one from a closed object, and close an object.
    Lenient,
}

/// A parsed schema with its imports.
#[derive(Debug)]
pub struct Schema(Parsed);

#[derive(Debug)]
enum Parsed {
    Avro(avro::Schema),
    Json(json_schema::Schema),
    Protobuf(protobuf::Schema),
}

impl Schema {
    /// Parses a schema. `imports` has the direct and the indirect imports, each after those that it needs.
    pub fn parse(
        format: Format,
        text: &str,
        imports: &[Import<'_>],
        checks: Checks,
    ) -> Result<Self, TextError> {
        check_sizes(text, imports, checks)?;
        let text = without_mark(text);
        Ok(Self(match format {
            Format::Avro => Parsed::Avro(avro::Schema::parse(text, imports, checks)?),
            Format::Json => Parsed::Json(json_schema::Schema::parse(text, imports, checks)?),
            Format::Protobuf => Parsed::Protobuf(protobuf::Schema::parse(text, imports, checks)?),
        }))
    }

    /// Returns the language.
    pub fn format(&self) -> Format {
        match self.0 {
            Parsed::Avro(_) => Format::Avro,
            Parsed::Json(_) => Format::Json,
            Parsed::Protobuf(_) => Format::Protobuf,
        }
    }

    /// Returns the text that a registry stores. Parsing that text gives the same text again.
    pub fn text(&self) -> String {
        match &self.0 {
            Parsed::Avro(schema) => schema.text(),
            Parsed::Json(schema) => schema.text(),
            Parsed::Protobuf(schema) => schema.text(),
        }
    }

    /// Returns the text that a registry stores for `normalize=true`. Orders without a meaning are sorted.
    pub fn normalized_text(&self) -> String {
        match &self.0 {
            Parsed::Avro(schema) => schema.normalized_text(),
            Parsed::Json(schema) => schema.normalized_text(),
            Parsed::Protobuf(schema) => schema.normalized_text(),
        }
    }

    /// Returns the text for the parameter `format`: `resolved` for Avro, `serialized` for Protobuf.
    pub fn formatted_text(&self, format: &str) -> Option<String> {
        match (&self.0, format) {
            (Parsed::Avro(schema), "resolved") => Some(schema.resolved_text()),
            (Parsed::Protobuf(schema), "serialized") => Some(schema.serialized_text()),
            _ => None,
        }
    }

    /// Returns a warning for each keyword that decoding and encoding do not check. Only JSON Schema has such keywords.
    pub fn warnings(&self) -> &[TextError] {
        match &self.0 {
            Parsed::Json(schema) => &schema.warnings,
            Parsed::Avro(_) | Parsed::Protobuf(_) => &[],
        }
    }

    /// Returns the reasons why this schema cannot read all data of `writer`.
    pub fn incompatibilities(&self, writer: &Self) -> Vec<Incompatibility> {
        self.incompatibilities_under(Policy::Strict, writer)
    }

    /// As [`Schema::incompatibilities`], with a policy.
    pub fn incompatibilities_under(&self, policy: Policy, writer: &Self) -> Vec<Incompatibility> {
        match (&self.0, &writer.0) {
            (Parsed::Avro(reader), Parsed::Avro(writer)) => reader.incompatibilities(writer),
            (Parsed::Json(reader), Parsed::Json(writer)) => {
                reader.incompatibilities(writer, policy)
            }
            (Parsed::Protobuf(reader), Parsed::Protobuf(writer)) => {
                reader.incompatibilities(writer)
            }
            _ => vec![Incompatibility {
                path: "schemaType".into(),
                cause: format!(
                    "the reader is {}, and the writer is {}",
                    self.format().name(),
                    writer.format().name()
                ),
            }],
        }
    }

    /// Decodes the bytes that follow the id in a record, and returns compact JSON. For Protobuf they begin with the indexes
    /// of the message.
    pub fn decode(&self, payload: &[u8]) -> Result<String, DecodeError> {
        self.decode_within(payload, &mut Budget::unlimited())
    }

    /// As [`Schema::decode`], for one of many records that share a budget.
    pub fn decode_within(
        &self,
        payload: &[u8],
        budget: &mut Budget,
    ) -> Result<String, DecodeError> {
        match &self.0 {
            Parsed::Avro(schema) => schema.decode(payload, budget),
            Parsed::Json(schema) => schema.decode(payload, budget),
            Parsed::Protobuf(schema) => schema.decode(payload, budget),
        }
    }

    /// Encodes JSON as the bytes that follow the id in a record. `message` names a message of a Protobuf schema; the default
    /// is the first one.
    pub fn encode(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>, TextError> {
        let json = without_mark(json);
        match &self.0 {
            Parsed::Avro(schema) => schema.encode(json),
            Parsed::Json(schema) => schema.encode(json),
            Parsed::Protobuf(schema) => schema.encode(json, message),
        }
    }
}

/// Returns a JSON text without its comments and spaces, or `None` for another text.
pub fn compact_json(text: &str) -> Option<String> {
    let json = json::Json::parse(without_mark(text), json::Comments::Allowed);
    json.ok().map(|json| json.to_string())
}

fn without_mark(text: &str) -> &str {
    text.strip_prefix('\u{feff}').unwrap_or(text)
}

fn check_sizes(text: &str, imports: &[Import<'_>], checks: Checks) -> Result<(), TextError> {
    // A stored text can be longer than the text that was registered.
    let limit = match checks {
        Checks::Strict => MAX_SCHEMA_BYTES,
        Checks::Lenient => MAX_IMPORT_BYTES,
    };
    let imported: usize = imports.iter().map(|import| import.text.len()).sum();
    let cause = if text.len() > limit {
        format!("the schema has {} bytes; the limit is {limit}", text.len())
    } else if imports.len() > MAX_IMPORTS {
        format!("the schema has more than {MAX_IMPORTS} references")
    } else if imported > MAX_IMPORT_BYTES {
        format!("the references have {imported} bytes; the limit is {MAX_IMPORT_BYTES}")
    } else {
        return Ok(());
    };
    Err(TextError::new(cause))
}
