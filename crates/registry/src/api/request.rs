//! A request after its path was read, and the forms of schemas in its answer.

use dlog_schemas::Checks;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::route::Query;
use crate::content::Content;
use crate::error::{Code, Result};
use crate::node::Caller;
use crate::parse::parse;
use crate::record::{Version, VersionName};
use crate::rules::register::Submission;
use crate::state::State;

pub(super) struct Request {
    pub caller: Caller,
    pub query: Query,
    pub body: Vec<u8>,
    /// Whether the answer may have fields that old clients refuse.
    pub accepts_unknown_fields: bool,
}

impl Request {
    /// Returns a request without parameters and body.
    pub fn of(caller: Caller) -> Self {
        Self {
            caller,
            query: Query::default(),
            body: Vec::new(),
            accepts_unknown_fields: true,
        }
    }

    /// Reads the body. `code` is the error for JSON of another form.
    pub fn body<T: DeserializeOwned>(&self, code: Code) -> Result<T> {
        let body = self
            .body
            .strip_prefix("\u{feff}".as_bytes())
            .unwrap_or(&self.body);
        serde_json::from_slice(body).map_err(|error| {
            let code = if error.is_data() {
                code
            } else {
                Code::BadRequest
            };
            let cause: String = error.to_string().chars().take(300).collect();
            code.error(format!("Cannot read the body of the request: {cause}"))
        })
    }

    pub fn submission(&self) -> Result<Submission> {
        let given: Submission = self.body(Code::InvalidSchema)?;
        given.check_supported()?;
        Ok(given)
    }

    /// Returns the text of a subject's schema, in the form that the parameter `format` asks for.
    pub fn text(&self, state: &State, subject: &str, content: &Content) -> Result<String> {
        let Some(format) = self.query.text("format") else {
            return Ok(content.schema.clone());
        };
        let formatted = parse(state, subject, content, Checks::Lenient)?.formatted_text(format);
        Ok(formatted.unwrap_or_else(|| content.schema.clone()))
    }

    /// Returns a schema as answers have it.
    pub fn content_json(&self, state: &State, subject: &str, content: &Content) -> Result<Value> {
        let mut json = json!(content);
        if self.query.text("format").is_some() {
            json["schema"] = self.text(state, subject, content)?.into();
        }
        if self.accepts_unknown_fields {
            json["guid"] = json!(content.guid());
        }
        Ok(json)
    }

    /// Returns a version as answers have it.
    pub fn version_json(
        &self,
        state: &State,
        (subject, number): &VersionName,
        version: &Version,
    ) -> Result<Value> {
        let mut json = self.content_json(state, subject, &version.content)?;
        json["subject"] = json!(subject);
        json["version"] = json!(number);
        json["id"] = json!(version.id);
        if version.is_deleted {
            json["deleted"] = true.into();
        }
        Ok(json)
    }
}
