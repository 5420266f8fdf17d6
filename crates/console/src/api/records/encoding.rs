//! Converts the keys and values of requests into bytes: text, hex, or JSON that a version of the registry encodes.

use std::collections::HashMap;

use bytes::Bytes;
use dlog_registry::{Code, Found};
use dlog_schemas::Part;
use serde::Deserialize;

use super::text::from_hex;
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

    /// The bytes of a key or a value. The version of `chosen` must be [loaded](Self::load).
    pub(super) fn bytes(
        &self,
        part: Part,
        (text, hex): (Option<String>, Option<String>),
        chosen: Option<ChosenSchema>,
    ) -> Result<Option<Bytes>> {
        match (chosen, text) {
            (Some(_), _) if hex.is_some() => Err(ApiError::invalid(format!(
                "{0}_schema needs JSON in {0}, not {0}_hex",
                part.name()
            ))),
            (Some(chosen), Some(json)) => Ok(Some(self.encode(part, &json, &chosen)?.into())),
            (_, text) => bytes_of(part.name(), text, hex),
        }
    }

    /// Returns the bytes of a key or a value, with the prefix.
    fn encode(&self, part: Part, json: &str, chosen: &ChosenSchema) -> Result<Vec<u8>> {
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

/// Hex may have spaces and line breaks.
pub(super) fn bytes_of(
    name: &str,
    text: Option<String>,
    hex: Option<String>,
) -> Result<Option<Bytes>> {
    let hex = match (text, hex) {
        (text, None) => return Ok(text.map(Bytes::from)),
        (None, Some(hex)) => hex,
        (Some(_), Some(_)) => {
            return Err(ApiError::invalid(format!(
                "a record may contain {name} or {name}_hex, not both"
            )));
        }
    };
    let bytes = from_hex(&hex).ok_or_else(|| {
        ApiError::invalid(format!(
            "{name}_hex must consist of pairs of the digits 0 to 9 and a to f"
        ))
    })?;
    Ok(Some(bytes.into()))
}
