//! A key or a value as JSON. The console and the commands share these rules.

use std::sync::Arc;

use dlog_schemas::{Budget, Format, Frame, Part, Schema, SchemaName, TextError};
use dlog_view::internal::InternalTopic;

use crate::error::Error;

/// A parsed schema of the registry.
#[derive(Clone, Debug)]
pub struct Found {
    /// Its id.
    pub id: i32,
    /// Whether a subject of the record's topic has it.
    pub is_own: bool,
    /// The schema.
    pub schema: Arc<Schema>,
}

impl Found {
    /// Encodes JSON as a key or a value with the prefix. `message` names a message of a Protobuf schema.
    ///
    /// # Errors
    /// When the JSON does not fit the schema.
    pub fn encode(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>, TextError> {
        Ok(Frame::write(self.id, &self.schema.encode(json, message)?))
    }
}

/// A decoded key or value.
#[derive(Clone, Debug)]
pub struct Decoded {
    /// Compact JSON.
    pub json: String,
    /// `None` for the records of coordinators.
    pub format: Option<Format>,
    /// The id that the record names.
    pub schema_id: Option<i32>,
}

impl Decoded {
    /// Decodes a key or a value with the result of looking up its schema. An error says why that has failed.
    ///
    /// Binary numbers begin like a prefix. So the result is `None` for a failure of the id 0, and of a key with another topic's id.
    pub fn new(
        part: Part,
        frame: &Frame<'_>,
        found: Result<&Found, &Error>,
        budget: &mut Budget,
    ) -> Option<Result<Self, String>> {
        let decoded = found.map_err(Error::to_string).and_then(|found| {
            let json = found
                .schema
                .decode_within(&frame.payload(found.schema.format()), budget);
            Ok(Self {
                json: json
                    .map_err(|cause| format!("it does not fit the schema {}: {cause}", found.id))?,
                format: Some(found.schema.format()),
                schema_id: Some(found.id),
            })
        });
        let may_be_number = match frame.name {
            SchemaName::Id(id) => id <= 0 || part == Part::Key,
            SchemaName::Guid(_) => false,
        };
        let is_certain = !may_be_number || found.is_ok_and(|found| found.is_own);
        (decoded.is_ok() || is_certain).then_some(decoded)
    }

    /// Decodes the key or the value of a coordinator's record. The result is `None` for an unknown type of record.
    pub fn internal(
        topic: InternalTopic,
        part: Part,
        key: Option<&[u8]>,
        bytes: &[u8],
    ) -> Option<Result<Self, String>> {
        let json = match part {
            Part::Key => topic.key(bytes),
            Part::Value => topic.value(key?, bytes),
        };
        let json = json.map_err(|cause| cause.to_string()).transpose()?;
        Some(json.map(|json| Self {
            json,
            format: None,
            schema_id: None,
        }))
    }

    /// Returns the fields that a line of `dlog consume --json --decode` has for it. Each follows a comma.
    pub fn json_fields(&self, part: Part) -> String {
        let part = part.name();
        let id = self
            .schema_id
            .map(|id| format!(r#","{part}_schema_id":{id}"#));
        format!(
            r#","{part}_decoded":{}{}"#,
            self.json,
            id.unwrap_or_default()
        )
    }
}
