//! Decodes keys and values: with a pasted schema, by the id in each record, or as records of a coordinator.

use std::fmt;

use dlog_registry::{Decoded, Finder};
use dlog_schemas::{Budget, Frame, Part, Pasted};
use dlog_storage::record::RecordRef;
use dlog_view::internal::InternalTopic;
use serde::Deserialize;

use super::{Place, unpacking};
use crate::api::caller::Caller;
use crate::api::error::{ApiError, Result};

/// Schemas for records that the registry does not know. They take precedence over the registry.
#[derive(Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct PastedSchemas {
    key: Option<PastedSchema>,
    value: Option<PastedSchema>,
}

#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct PastedSchema {
    /// Avro schemas, `.proto` files, or a registry's response with one of them. At most 1 MiB. Put referenced schemas and
    /// imported files after the first one; `google/protobuf` is built in. An Avro schema must be the writer's schema. Records may
    /// start with a Confluent or Avro single-object prefix, whose id is not checked.
    text: String,
    /// The Protobuf message. Defaults to the message given in the record, or else the first message.
    message: Option<String>,
}

/// The result for one key or value.
pub(super) enum Decoding {
    /// The bytes have no schema.
    Plain,
    Registered(Decoded),
    Pasted(Decoded),
    /// The bytes have a schema. This is the reason why they were not decoded.
    Failed(String),
}

impl Decoding {
    pub(super) fn decoded(&self) -> Option<&Decoded> {
        match self {
            Self::Registered(decoded) | Self::Pasted(decoded) => Some(decoded),
            Self::Plain | Self::Failed(_) => None,
        }
    }
}

/// Decodes the records of one topic for one caller. *Use it only on a blocking thread.*
#[derive(Default)]
pub(super) struct Decoder {
    /// For keys, and for values.
    pasted: [Option<Pasted>; 2],
    internal: Option<InternalTopic>,
    finder: Option<Finder>,
}

impl fmt::Debug for Decoder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Decoder").finish_non_exhaustive()
    }
}

impl Decoder {
    pub(super) async fn new(
        caller: &Caller,
        topic: &str,
        schemas: PastedSchemas,
        place: &Place,
    ) -> Result<Self> {
        let pasted = match (&schemas.key, &schemas.value) {
            (None, None) => [None, None],
            _ => unpacking(place, move || schemas.parse()).await??,
        };
        Ok(Self {
            pasted,
            internal: InternalTopic::named(topic),
            finder: caller
                .registry()
                .map(|(registry, caller)| registry.finder(caller, topic)),
        })
    }

    /// Whether the keys of the topic have a schema. This does not block. With `must_be_current`, it waits for the registry.
    pub(super) async fn has_key_schema(&mut self, must_be_current: bool) -> bool {
        match &mut self.finder {
            _ if self.pasted[Part::Key as usize].is_some() || self.internal.is_some() => true,
            Some(finder) => finder.has_key_subject(must_be_current).await,
            None => false,
        }
    }

    /// Prepares for the records of a new fetch.
    pub(super) fn reset(&mut self) {
        self.finder.iter_mut().for_each(Finder::reset);
    }

    /// Fails if a record of the last fetch was not decoded only because the registry is not available.
    pub(super) fn check_available(&self) -> Result<()> {
        let outage = self.finder.as_ref().and_then(Finder::outage);
        outage.map_or(Ok(()), |error| {
            Err(ApiError::unavailable(format!(
                "the records cannot be decoded: {error}"
            )))
        })
    }

    pub(super) fn decode(
        &mut self,
        part: Part,
        record: &RecordRef<'_>,
        budget: &mut Budget,
    ) -> Decoding {
        let Some(bytes) = bytes_of(part, record) else {
            return Decoding::Plain;
        };
        let Some(schema) = &self.pasted[part as usize] else {
            return self.by_name(part, bytes, record, budget);
        };
        match schema.decode(bytes, budget) {
            Ok((json, schema_id)) => Decoding::Pasted(Decoded {
                json,
                schema_id,
                format: Some(schema.format()),
            }),
            Err(cause) => match self.by_name(part, bytes, record, budget) {
                Decoding::Plain | Decoding::Failed(_) => {
                    Decoding::Failed(format!("it does not match the pasted schema: {cause}"))
                }
                decoded => decoded,
            },
        }
    }

    fn by_name<'a>(
        &mut self,
        part: Part,
        bytes: &'a [u8],
        record: &RecordRef<'a>,
        budget: &mut Budget,
    ) -> Decoding {
        let decoded = match (self.internal, &mut self.finder) {
            (Some(topic), _) => Decoded::internal(topic, part, record.key, bytes),
            (None, Some(finder)) => Frame::read(part, bytes, record.headers()).and_then(|frame| {
                Decoded::new(part, &frame, finder.find(part, frame.name), budget)
            }),
            (None, None) => None,
        };
        decoded.map_or(Decoding::Plain, |it| {
            it.map_or_else(Decoding::Failed, Decoding::Registered)
        })
    }
}

pub(super) fn bytes_of<'a>(part: Part, record: &RecordRef<'a>) -> Option<&'a [u8]> {
    match part {
        Part::Key => record.key,
        Part::Value => record.value,
    }
}

impl PastedSchemas {
    fn parse(&self) -> Result<[Option<Pasted>; 2]> {
        let parse = |schema: &PastedSchema| {
            let message = schema.message.as_deref().map(str::trim);
            Pasted::parse(&schema.text, message.filter(|name| !name.is_empty()))
                .map_err(ApiError::invalid)
        };
        Ok([
            self.key.as_ref().map(parse).transpose()?,
            self.value.as_ref().map(parse).transpose()?,
        ])
    }
}

/// A record whose key and value are decoded at their first use.
pub(super) struct Lazy<'a> {
    pub(super) record: &'a RecordRef<'a>,
    decoder: &'a mut Decoder,
    budget: &'a mut Budget,
    parts: [Option<Decoding>; 2],
}

impl<'a> Lazy<'a> {
    pub(super) fn new(
        record: &'a RecordRef<'a>,
        decoder: &'a mut Decoder,
        budget: &'a mut Budget,
    ) -> Self {
        Self {
            record,
            decoder,
            budget,
            parts: [None, None],
        }
    }

    /// Returns the reason why a part that was wanted is not decoded.
    pub(super) fn into_failure(self) -> Option<String> {
        self.parts.into_iter().find_map(|part| match part {
            Some(Decoding::Failed(reason)) => Some(reason),
            _ => None,
        })
    }

    pub(super) fn part(&mut self, part: Part) -> &Decoding {
        self.parts[part as usize]
            .get_or_insert_with(|| self.decoder.decode(part, self.record, self.budget))
    }
}
