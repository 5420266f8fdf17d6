//! Protocol Buffers.
//!
//! A schema arrives as `.proto` text ([`parser`]) or as a `FileDescriptorProto` in base64 ([`descriptor`]). Both readers fill one
//! [`Pool`]. [`link`] resolves its names, [`options`] gives each option one spelling, and [`printer`] writes the stored text. So
//! both forms of a schema have the same stored text.
//!
//! Any client may send a schema, so each step must take roughly linear time. `prost-reflect` needs more than 30 seconds for a
//! schema below 1 MiB with many options or errors, and rejects unknown custom options, which Confluent's registry accepts.
//! `protox-parse` rejects 100 levels of messages. Neither includes a printer.

mod built_in;
mod checks;
mod compatibility;
mod constant;
mod decode;
mod descriptor;
mod encode;
mod indexes;
mod link;
mod names;
mod options;
mod parser;
mod pool;
mod printer;
mod scalar;
mod statements;
mod tokens;
mod values;
mod well_known;
mod wire;

use std::collections::{HashMap, HashSet};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::limits::MAX_IMPORT_BYTES;
use crate::output::Output;
use crate::{Budget, Checks, DecodeError, Import, Incompatibility, TextError};
use decode::Unknown;
pub(crate) use pool::MessageId;
use pool::{Enum, Field, File, MAIN_FILE, MAX_DEFINITIONS, Message, Options, Pool};
use printer::Order;

#[derive(Debug)]
pub(crate) struct Schema(Pool);

impl Schema {
    pub fn parse(text: &str, imports: &[Import<'_>], checks: Checks) -> Result<Self, TextError> {
        if checks == Checks::Strict && text.trim().is_empty() {
            return Err(TextError::at(1, "the schema is empty"));
        }
        let mut pool = load(text, imports, checks)?;
        options::interpret(&mut pool, checks)?;
        if checks == Checks::Strict {
            checks::check(&pool)?;
            // Full names make the stored text longer than its source. A longer one could not be parsed again.
            if printer::print(&pool, Order::Written).len() > MAX_IMPORT_BYTES {
                return Err(text_too_long());
            }
        }
        Ok(Self(pool))
    }

    pub fn text(&self) -> String {
        printer::print(&self.0, Order::Written)
    }

    pub fn normalized_text(&self) -> String {
        printer::print(&self.0, Order::Sorted)
    }

    pub fn serialized_text(&self) -> String {
        STANDARD.encode(descriptor::write(&self.0))
    }

    pub fn incompatibilities(&self, writer: &Self) -> Vec<Incompatibility> {
        compatibility::compare(&self.0, &writer.0)
    }

    pub fn decode(&self, payload: &[u8], budget: &mut Budget) -> Result<String, DecodeError> {
        let message = self.split_indexes(payload)?;
        Output::within(budget, |out| {
            decode::decode(&self.0, message, Unknown::Skipped, out)
        })
    }

    /// Decodes a message that another version of the schema may have written.
    pub fn decode_message(
        &self,
        message: (MessageId, &[u8]),
        budget: &mut Budget,
    ) -> Result<String, DecodeError> {
        Output::within(budget, |out| {
            decode::decode(&self.0, message, Unknown::Shown, out)
        })
    }

    /// Returns the message that the indexes before a record name, and the bytes after them.
    pub fn split_indexes<'a>(
        &self,
        payload: &'a [u8],
    ) -> Result<(MessageId, &'a [u8]), DecodeError> {
        let mut reader = wire::Reader(payload);
        let id = indexes::read(&self.0, &mut reader).map_err(invalid_indexes)?;
        Ok((id, reader.0))
    }

    /// Returns the message with this name, or the first one.
    pub fn find_message(&self, name: Option<&str>) -> Result<MessageId, TextError> {
        encode::find_message(&self.0, name)
    }

    pub fn encode(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>, TextError> {
        encode::encode(&self.0, json, message)
    }
}

/// Returns the bytes after the indexes of a record, whatever message they name.
pub(crate) fn skip_indexes(payload: &[u8]) -> Result<&[u8], DecodeError> {
    let mut reader = wire::Reader(payload);
    indexes::skip(&mut reader).map_err(invalid_indexes)?;
    Ok(reader.0)
}

fn invalid_indexes(cause: impl std::fmt::Display) -> DecodeError {
    DecodeError(format!("the message indexes are invalid: {cause}"))
}

/// Reads a schema and each file that its imports reach, and links them. A reference takes the place of a built-in file.
fn load(text: &str, imports: &[Import<'_>], checks: Checks) -> Result<Pool, TextError> {
    let references: HashMap<&str, &str> = (imports.iter())
        .map(|import| (import.name, import.text))
        .collect();
    let mut pool = Pool::default();
    let mut seen = HashSet::new();
    let mut definitions = read_file(&mut pool, String::new(), text)?;
    let (mut next, mut unused) = (0, imports.iter().rev());
    while let Some(file) = pool.files.get(next) {
        let statements = file.imports.iter();
        let mut wanted: Vec<_> = statements
            .rev()
            .map(|it| (it.name.clone(), it.place))
            .collect();
        while let Some((name, place)) = wanted.pop() {
            if !seen.insert(name.clone()) {
                continue;
            }
            let text = references.get(name.as_str()).copied();
            match text.or_else(|| built_in::text(&name)) {
                Some(text) => definitions += read_file(&mut pool, name, text)?,
                // Karapace accepts a reference whose name differs from that of its import.
                None if checks == Checks::Lenient => {
                    wanted.extend(unused.by_ref().map(|it| (it.name.to_owned(), place)));
                }
                None => {
                    let cause = format!("the import {name:?} is not among the references");
                    return Err(pool.error(place, cause));
                }
            }
            if definitions > MAX_DEFINITIONS {
                return Err(TextError::new(format!(
                    "the schema and its imports have more than {MAX_DEFINITIONS} definitions"
                )));
            }
        }
        next += 1;
    }
    link::link(&mut pool, checks)?;
    Ok(pool)
}

/// Adds a file to the pool, and returns the number of its definitions.
fn read_file(pool: &mut Pool, name: String, text: &str) -> Result<usize, TextError> {
    let file = pool.files.len();
    let (messages, fields, enums) = (pool.messages.len(), pool.fields.len(), pool.enums.len());
    pool.files.push(File {
        name,
        ..File::default()
    });
    let text = crate::without_mark(text);
    let result = match descriptor::from_base64(text) {
        Some(bytes) => descriptor::read(pool, file, &bytes),
        None => parser::parse(pool, file, text),
    };
    result.map_err(|error| pool.in_file(file, error))?;

    let messages = &mut pool.messages[messages..];
    let (fields, enums) = (&mut pool.fields[fields..], &mut pool.enums[enums..]);
    let values: usize = enums.iter().map(|it| it.values.len()).sum();
    // Nothing prints the options and services of an import, so they need no memory.
    if file != MAIN_FILE {
        (pool.files[file].options, pool.files[file].services) = Default::default();
        forget_options(messages, fields, enums);
    }
    Ok(messages.len() + fields.len() + enums.len() + values)
}

fn forget_options(messages: &mut [Message], fields: &mut [Field], enums: &mut [Enum]) {
    let of_messages = messages.iter_mut().flat_map(|it| {
        let of_oneofs = it.oneofs.iter_mut().map(|it| &mut it.options);
        of_oneofs.chain([&mut it.options])
    });
    let of_enums = enums.iter_mut().flat_map(|it| {
        let of_values = it.values.iter_mut().map(|it| &mut it.options);
        of_values.chain([&mut it.options])
    });
    let of_fields = fields.iter_mut().map(|it| &mut it.options);
    for options in of_messages.chain(of_enums).chain(of_fields) {
        *options = Options::default();
    }
}

/// Interprets the value of `syntax`.
fn is_proto3(syntax: &str) -> Result<bool, String> {
    match syntax {
        "proto2" => Ok(false),
        "proto3" => Ok(true),
        "editions" => Err(no_editions()),
        _ => Err(format!(
            "the syntax {syntax:?} is unknown; use \"proto2\" or \"proto3\""
        )),
    }
}

fn no_editions() -> String {
    "editions are not supported; use the syntax \"proto2\" or \"proto3\"".into()
}

fn text_too_long() -> TextError {
    TextError::new(format!(
        "the stored text of the schema would have more than {MAX_IMPORT_BYTES} bytes"
    ))
}
