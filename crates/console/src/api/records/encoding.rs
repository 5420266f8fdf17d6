//! Encodes the JSON of new records with versions of the registry.

use std::collections::HashMap;

use dlog_registry::{Code, Found};
use dlog_schemas::Part;
use serde::Deserialize;

use crate::api::caller::Caller;
use crate::api::error::{ApiError, Result};
use crate::api::wire::{check_count, check_name};

/// Limit of the different versions in a request.
const MAX_VERSIONS: usize = 10;

/// The version that encodes a key or a value. Its text is then JSON.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct ChosenSchema {
    subject: String,
    /// Defaults to the latest version.
    version: Option<i32>,
    /// The Protobuf message. Defaults to the first message.
    message: Option<String>,
}

/// The versions of one request.
#[derive(Default)]
pub(super) struct Encoder(HashMap<(String, Option<i32>, Part), Found>);

impl Encoder {
    /// Reads a version, unless the encoder has it.
    pub(super) async fn load(
        &mut self,
        caller: &Caller,
        chosen: &ChosenSchema,
        place: (&str, Part),
    ) -> Result<()> {
        let name = (chosen.subject.clone(), chosen.version, place.1);
        if self.0.contains_key(&name) {
            return Ok(());
        }
        check_name("the subject", &chosen.subject)?;
        check_count("versions of schemas", self.0.len() + 1, MAX_VERSIONS)?;
        let (registry, caller) = caller.registry().ok_or_else(|| ApiError::starting(None))?;
        let found = registry
            .version(caller, &chosen.subject, chosen.version, place)
            .await;
        let found = found.map_err(|error| match error.code {
            Code::Forbidden => ApiError::forbidden(error),
            code if code.status() >= 500 => ApiError::unavailable(error),
            _ => ApiError::invalid(error),
        })?;
        self.0.insert(name, found);
        Ok(())
    }

    /// Returns the bytes of a key or a value, with the prefix.
    pub(super) fn encode(&self, part: Part, json: &str, chosen: &ChosenSchema) -> Result<Vec<u8>> {
        let found = self.0.get(&(chosen.subject.clone(), chosen.version, part));
        let found = found.ok_or_else(|| ApiError::unavailable("the schema was not read"))?;
        let message = chosen.message.as_deref().map(str::trim);
        let encoded = found.encode(json, message.filter(|name| !name.is_empty()));
        encoded.map_err(|cause| {
            ApiError::invalid(format!(
                "the {} does not match {}: {cause}",
                part.name(),
                chosen.subject
            ))
        })
    }
}
