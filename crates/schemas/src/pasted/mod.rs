//! Schemas that people paste, for records whose registry is out of reach.
//!
//! The text is a list of Avro schemas, a list of `.proto` files, or a registry's answer with one of them. The first schema or file
//! describes the records, and the others are its imports.

mod avro_list;
mod proto_list;
#[cfg(test)]
mod tests;

use crate::json::{Comments, Json};
use crate::limits::MAX_SCHEMA_BYTES;
use crate::protobuf::{self, MessageId};
use crate::{Budget, DecodeError, Format, Frame, SchemaName, TextError, avro};

/// The first bytes of Avro's single-object encoding. A fingerprint of eight bytes follows.
const SINGLE_OBJECT: [u8; 2] = [0xc3, 1];

/// The words with which Avro's IDL begins.
const IDL_WORDS: [&str; 4] = ["namespace", "protocol", "record", "schema"];

/// A pasted schema. It decodes records with and without a prefix.
#[derive(Debug)]
pub struct Pasted(Parsed);

#[derive(Debug)]
enum Parsed {
    Avro(avro::Schema),
    Protobuf {
        schema: protobuf::Schema,
        message: MessageId,
        /// Whether the user has named the message. The indexes in records are then ignored.
        is_named: bool,
    },
}

impl Pasted {
    /// Parses a text. `message` names a Protobuf message; the default is the one that a record names, or the first one.
    pub fn parse(text: &str, message: Option<&str>) -> Result<Self, TextError> {
        if text.len() > MAX_SCHEMA_BYTES {
            let cause = format!("the schema has more than {MAX_SCHEMA_BYTES} bytes");
            return Err(TextError::new(cause));
        }
        let text = crate::without_mark(text);
        let inner = in_answer(text);
        let text = inner.as_deref().unwrap_or(text);
        let code = skip_comments(text);
        let word = code.split_whitespace().next().unwrap_or_default();
        if code.starts_with('@') || IDL_WORDS.contains(&word) {
            return Err(TextError::new("this is Avro IDL. Paste its .avsc schema"));
        }
        if code.starts_with(['{', '[', '"']) {
            return Ok(Self(Parsed::Avro(avro_list::parse(text)?)));
        }
        let schema = proto_list::parse(text)?;
        Ok(Self(Parsed::Protobuf {
            message: schema.find_message(message)?,
            is_named: message.is_some(),
            schema,
        }))
    }

    /// Returns the language.
    pub fn format(&self) -> Format {
        match self.0 {
            Parsed::Avro(_) => Format::Avro,
            Parsed::Protobuf { .. } => Format::Protobuf,
        }
    }

    /// Returns the JSON of a key or a value, and the id in its prefix.
    pub fn decode(
        &self,
        bytes: &[u8],
        budget: &mut Budget,
    ) -> Result<(String, Option<i32>), DecodeError> {
        let framed = Frame::from_prefix(bytes).and_then(|frame| match frame.name {
            SchemaName::Id(id) => Some((frame.payload(self.format()), Some(id))),
            SchemaName::Guid(_) => None,
        });
        match &self.0 {
            Parsed::Avro(schema) => {
                let single = || Some((bytes.strip_prefix(&SINGLE_OBJECT)?.get(8..)?.into(), None));
                let Some((payload, id)) = framed.or_else(single) else {
                    return Ok((schema.decode(bytes, budget)?, None));
                };
                let json = schema.decode(&payload, budget).map(|json| (json, id));
                // A value without a prefix may begin with the same bytes.
                json.or_else(|error| Ok((schema.decode(bytes, budget).or(Err(error))?, None)))
            }
            Parsed::Protobuf {
                schema,
                message,
                is_named,
            } => {
                // No message begins with a zero.
                let Some((payload, id)) = framed else {
                    return Ok((schema.decode_message((*message, bytes), budget)?, None));
                };
                let message = match is_named {
                    true => (*message, protobuf::skip_indexes(&payload)?),
                    false => schema.split_indexes(&payload)?,
                };
                Ok((schema.decode_message(message, budget)?, id))
            }
        }
    }
}

/// Returns the schema in a registry's answer, or in the string that was copied from one.
fn in_answer(text: &str) -> Option<String> {
    let json = Json::parse(text, Comments::Allowed).ok()?;
    let inner = json.get("schema").unwrap_or(&json).as_str()?;
    inner.contains(['{', '[', '"']).then(|| inner.to_owned())
}

/// Returns the text after its leading spaces and comments.
fn skip_comments(mut text: &str) -> &str {
    loop {
        text = text.trim_start();
        let (rest, end) = match (text.strip_prefix("//"), text.strip_prefix("/*")) {
            (Some(rest), _) => (rest, "\n"),
            (_, Some(rest)) => (rest, "*/"),
            _ => return text,
        };
        text = rest.split_once(end).map_or("", |(_, after)| after);
    }
}

/// Adds to an error in a part of a text the lines before that part.
fn in_whole(error: TextError, before: &str) -> TextError {
    let line = error.line.map(|line| line + before.matches('\n').count());
    TextError { line, ..error }
}
