//! A schema with all its imports, so that a command needs one request for it.

use dlog_schemas::{Checks, Format, Import, Schema};
use serde::{Deserialize, Serialize};

use super::Found;
use crate::content::{read_format, write_format};
use crate::error::{Error, Result};
use crate::parse::{self, invalid};
use crate::record::Id;
use crate::state::State;
use crate::subject;

/// The answer of the routes `/dlog/topics/{topic}/{key or value}/{id}` and `/dlog/subjects/{subject}/versions/{version}`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Bundle {
    id: i32,
    is_own: bool,
    #[serde(serialize_with = "write_format", deserialize_with = "read_format")]
    schema_type: Format,
    schema: String,
    /// Names and texts, each after those that it needs.
    imports: Vec<(String, String)>,
}

impl Bundle {
    pub(crate) fn new(state: &State, id: &Id, is_own: bool) -> Result<Self> {
        let content = state.content(id).ok_or_else(Error::no_schema)?;
        let imports = parse::imports(state, &subject::qualify(&id.0, ""), content)?;
        Ok(Self {
            id: id.1,
            is_own,
            schema_type: content.schema_type,
            schema: content.schema.clone(),
            imports: (imports.iter())
                .map(|it| (it.name.to_owned(), it.text.to_owned()))
                .collect(),
        })
    }

    /// Returns the size of its texts.
    pub(crate) fn bytes(&self) -> usize {
        let imports = self.imports.iter().map(|(_, text)| text.len());
        self.schema.len() + imports.sum::<usize>()
    }

    /// Parses the schema.
    ///
    /// # Errors
    /// When another registry has stored a text that cannot be used.
    pub fn parse(&self) -> Result<Found> {
        let imports: Vec<_> = (self.imports.iter())
            .map(|(name, text)| Import { name, text })
            .collect();
        let schema = Schema::parse(self.schema_type, &self.schema, &imports, Checks::Lenient);
        Ok(Found {
            id: self.id,
            is_own: self.is_own,
            schema: schema.map_err(invalid)?.into(),
        })
    }
}
