//! Gives each option and each default of the main file one spelling.
//!
//! A text can write an option in many ways, and a descriptor has only its bytes. So the options of a text are encoded, and the
//! options of both forms are then decoded. A custom option that is unknown, or whose value does not fit, stays as it was written and
//! has no bytes: Confluent's registry does not check options, and its clients rely on that.

use std::mem::take;
use std::sync::LazyLock;

use super::constant::{Constant, Setting};
use super::names::ROOT;
use super::pool::{Field, Kind, Label, MAIN_FILE, MessageId, Options, Place, Pool, Symbol};
use super::scalar::{Scalar, Value, shortest_digits};
use super::tokens::parse_integer;
use super::values::{Present, Scanner, items};
use super::wire::{Raw, Writer, too_deep};
use super::{built_in, load, text_too_long};
use crate::limits::{MAX_DEPTH, MAX_IMPORT_BYTES};
use crate::{Checks, TextError};

/// The standard options, for the schemas that do not import them.
static STANDARD: LazyLock<Pool> = LazyLock::new(|| {
    let text = built_in::text(built_in::DESCRIPTOR).expect("the file is built in");
    load(text, &[], Checks::Lenient).expect("a test parses each built-in file")
});

pub(super) fn interpret(pool: &mut Pool, checks: Checks) -> Result<(), TextError> {
    let mut all: Vec<_> = slots(pool)
        .map(|(target, place, options)| (target, place, take(options)))
        .collect();
    let mut printed_bytes = 0;
    for (target, place, options) in &mut all {
        if options.settings.is_empty() && options.encoded.is_empty() {
            continue;
        }
        let name = format!("google.protobuf.{target}Options");
        let (definitions, scope) = match pool.message_by_name(&name) {
            Some(_) => (&*pool, pool.scope(*place)),
            None => (&*STANDARD, ROOT),
        };
        let message = definitions.message_by_name(&name);
        let encoder = Encoder {
            pool: definitions,
            scope,
        };
        let message = message.expect("the built-in file defines the options of each target");
        *options = encoder.respell(message, take(options), checks, &mut printed_bytes)?;
    }
    for ((_, _, slot), (_, _, options)) in slots(pool).zip(all) {
        *slot = options;
    }
    interpret_defaults(pool, checks)
}

/// Returns the options of each definition in the main file, with the kind of that definition.
fn slots(pool: &mut Pool) -> impl Iterator<Item = (&'static str, Place, &mut Options)> {
    let main = &mut pool.files[MAIN_FILE];
    let mut slots = vec![("File", Place::default(), &mut main.options)];
    for service in &mut main.services {
        slots.push(("Service", service.place, &mut service.options));
        slots.extend((service.methods.iter_mut()).map(|it| ("Method", it.place, &mut it.options)));
    }
    for message in &mut pool.messages {
        slots.push(("Message", message.place, &mut message.options));
        slots.extend((message.oneofs.iter_mut()).map(|it| ("Oneof", it.place, &mut it.options)));
    }
    for definition in &mut pool.enums {
        slots.push(("Enum", definition.place, &mut definition.options));
        let values = definition.values.iter_mut();
        slots.extend(values.map(|it| ("EnumValue", it.place, &mut it.options)));
    }
    slots.extend((pool.fields.iter_mut()).map(|it| ("Field", it.place, &mut it.options)));
    (slots.into_iter()).filter(|(_, place, _)| place.file == MAIN_FILE)
}

/// A stored schema loses a default that does not fit its field.
fn interpret_defaults(pool: &mut Pool, checks: Checks) -> Result<(), TextError> {
    for id in 0..pool.fields.len() {
        let written = pool.fields[id].default.take();
        let field = &pool.fields[id];
        let Some(written) = written.filter(|_| field.place.file == MAIN_FILE) else {
            continue;
        };
        let default = match (field.kind, &written) {
            _ if field.label == Label::Repeated => None,
            (Kind::Enum(id), Constant::Literal(name)) => {
                pool.enums[id].number_of(name).map(|_| written.clone())
            }
            (Kind::Scalar(Scalar::String), Constant::Bytes(text)) => {
                str::from_utf8(text).is_ok().then(|| written.clone())
            }
            (Kind::Scalar(scalar), _) => {
                encode_scalar(scalar, &written).map(|raw| decode_scalar(scalar, raw))
            }
            _ => None,
        };
        if default.is_none() && checks == Checks::Strict {
            let cause = format!("the default does not fit the field `{}`", field.name);
            return Err(pool.error(field.place, cause));
        }
        pool.fields[id].default = default;
    }
    Ok(())
}

struct Encoder<'a> {
    pool: &'a Pool,
    /// The scope in which the names of custom options are searched.
    scope: Symbol,
}

impl<'a> Encoder<'a> {
    /// Returns the options of one definition in their one spelling, with their bytes.
    fn respell(
        &self,
        message: MessageId,
        options: Options,
        checks: Checks,
        printed_bytes: &mut usize,
    ) -> Result<Options, TextError> {
        let mut bytes = options.encoded;
        let mut kept = Vec::new();
        for setting in options.settings {
            match self.encode(message, &setting.path, &setting.value) {
                Ok(encoded) => bytes.extend(encoded.0),
                Err(_) if setting.is_custom() || checks == Checks::Lenient => kept.push(setting),
                Err(cause) => {
                    let line = setting.line;
                    let cause = format!("the option `{}` {cause}", setting.path.join("."));
                    return Err(TextError { line, cause });
                }
            }
        }
        let mut decoder = Decoder {
            pool: self.pool,
            scope: self.scope,
            scanner: Scanner::new(self.pool, false),
            printed_bytes,
        };
        let mut settings = (decoder.decode_settings(message, &bytes))
            .map_err(|cause| TextError::new(format!("an option is invalid: {cause}")))?;
        let encode = |it: &Setting| self.encode(message, &it.path, &it.value).ok();
        let encoded = settings.iter().filter_map(encode).flat_map(|it| it.0);
        let encoded = encoded.collect();
        settings.extend(kept);
        Ok(Options { settings, encoded })
    }

    /// Encodes a message in which only the field at `path` is set.
    fn encode(
        &self,
        message: MessageId,
        path: &[String],
        value: &Constant,
    ) -> Result<Writer, &'static str> {
        let (name, rest) = path.split_first().ok_or("has no name")?;
        let field = self.field(message, name).ok_or("is unknown")?;
        let mut out = Writer::default();
        match (field.kind, value) {
            (Kind::Message(inner), _) if !rest.is_empty() => {
                out.message(
                    field.number,
                    field.is_group,
                    &self.encode(inner, rest, value)?,
                );
            }
            _ if !rest.is_empty() => return Err("is unknown"),
            (_, Constant::List(items)) if field.label == Label::Repeated => {
                for item in items {
                    self.encode_item(field, item, &mut out)?;
                }
            }
            _ => self.encode_item(field, value, &mut out)?,
        }
        Ok(out)
    }

    fn encode_item(
        &self,
        field: &Field,
        value: &Constant,
        out: &mut Writer,
    ) -> Result<(), &'static str> {
        let raw = match (field.kind, value) {
            (Kind::Message(inner), Constant::Message(fields)) => {
                let mut content = Writer::default();
                for (name, value) in fields {
                    let path = std::slice::from_ref(name);
                    content.0.extend(self.encode(inner, path, value)?.0);
                }
                out.message(field.number, field.is_group, &content);
                return Ok(());
            }
            (Kind::Enum(id), Constant::Literal(name)) => {
                match self.pool.enums[id].number_of(name) {
                    Some(number) => Scalar::Int32.integer(number.into()),
                    None => encode_scalar(Scalar::Int32, value),
                }
            }
            (Kind::Scalar(scalar), _) => encode_scalar(scalar, value),
            _ => None,
        };
        out.field(field.number, raw.ok_or("has a value of the wrong type")?);
        Ok(())
    }

    /// Finds the field for `name`, `(extension)` or `[extension]`. A group may have the name of its message.
    fn field(&self, message: MessageId, name: &str) -> Option<&'a Field> {
        let (pool, definition) = (self.pool, &self.pool.messages[message]);
        let extension = |scope| pool.extension(scope, &name[1..name.len() - 1], message);
        let field = match name.as_bytes() {
            [b'(', .., b')'] => extension(self.scope),
            [b'[', .., b']'] => extension(ROOT).or_else(|| extension(self.scope)),
            _ => pool.field_by_name(definition, name).or_else(|| {
                let group = pool.field_by_name(definition, &name.to_ascii_lowercase());
                group.filter(|field| field.is_group)
            }),
        }?;
        // Another extension may have taken the number.
        (pool.field_by_number(definition, field.number)).filter(|&it| std::ptr::eq(it, field))
    }
}

struct Decoder<'a> {
    pool: &'a Pool,
    scope: Symbol,
    scanner: Scanner<'a>,
    /// A lower bound of the text of all options so far. One byte of a descriptor can stand for a long name.
    printed_bytes: &'a mut usize,
}

impl<'a> Decoder<'a> {
    /// Returns one setting for each field, and for each item of a repeated field, in the order of their numbers.
    fn decode_settings(
        &mut self,
        message: MessageId,
        bytes: &'a [u8],
    ) -> Result<Vec<Setting>, String> {
        let mut settings = Vec::new();
        let definition = &self.pool.messages[message];
        for present in (self.scanner.fields(definition, &[Raw::Bytes(bytes)])?).into_values() {
            let name = self.setting_name(message, present.field);
            let values = match self.decode_field(&present, 1)? {
                _ if name == "map_entry" => continue,
                Constant::List(items) => items,
                single => vec![single],
            };
            for value in values {
                self.count(name.len())?;
                let (path, line) = (vec![name.clone()], None);
                settings.push(Setting { path, value, line });
            }
        }
        Ok(settings)
    }

    /// Returns the name of an option. Confluent's clients look for names without a leading dot, so it is there only if needed.
    fn setting_name(&self, message: MessageId, field: &Field) -> String {
        if field.extendee.is_none() {
            return field.name.clone();
        }
        let name = self.pool.full_name(field.place, &field.name);
        match self.pool.extension(self.scope, &name, message) {
            Some(found) if std::ptr::eq(found, field) => format!("({name})"),
            _ => format!("(.{name})"),
        }
    }

    fn decode_field(&mut self, present: &Present<'a>, depth: usize) -> Result<Constant, String> {
        let Present { field, values } = present;
        if field.label != Label::Repeated {
            return self.decode_item(field, values, depth);
        }
        let mut list = Vec::new();
        if let Some(map) = self.pool.map_of(field) {
            if depth == MAX_DEPTH {
                return Err(too_deep());
            }
            for entry in self.scanner.entries(map, values)? {
                let key = self.decode_item(map.key, &[entry.key], depth + 1)?;
                let value = self.decode_item(map.value, &entry.value, depth + 1)?;
                let fields = vec![("key".into(), key), ("value".into(), value)];
                list.push(Constant::Message(fields));
            }
        } else {
            for item in items(field, values) {
                list.push(self.decode_item(field, &[item?], depth)?);
            }
        }
        Ok(Constant::List(list))
    }

    fn decode_item(
        &mut self,
        field: &Field,
        parts: &[Raw<'a>],
        depth: usize,
    ) -> Result<Constant, String> {
        let pool = self.pool;
        let message = match field.kind {
            Kind::Scalar(scalar) => return Ok(decode_scalar(scalar, parts[0])),
            Kind::Enum(id) => {
                let number = parts[0].bits() as i32;
                let name = pool.enums[id].name_of(number);
                let literal = name.map_or_else(|| number.to_string(), String::from);
                self.count(literal.len())?;
                return Ok(Constant::Literal(literal));
            }
            Kind::Message(_) if depth == MAX_DEPTH => return Err(too_deep()),
            Kind::Message(id) => &pool.messages[id],
        };
        let mut fields = Vec::new();
        for present in self.scanner.fields(message, parts)?.into_values() {
            let field = present.field;
            let name = match field.kind {
                _ if field.extendee.is_some() => {
                    format!("[{}]", pool.full_name(field.place, &field.name))
                }
                Kind::Message(id) if field.is_group => pool.messages[id].name.clone(),
                _ => field.name.clone(),
            };
            self.count(name.len())?;
            fields.push((name, self.decode_field(&present, depth + 1)?));
        }
        Ok(Constant::Message(fields))
    }

    fn count(&mut self, bytes: usize) -> Result<(), String> {
        *self.printed_bytes += bytes;
        if *self.printed_bytes > MAX_IMPORT_BYTES {
            return Err(text_too_long().cause);
        }
        Ok(())
    }
}

fn encode_scalar(scalar: Scalar, value: &Constant) -> Option<Raw<'_>> {
    match (scalar, value) {
        (Scalar::String | Scalar::Bytes, Constant::Bytes(bytes)) => Some(Raw::Bytes(bytes)),
        (Scalar::Bool, _) => Some(Raw::Varint(value.as_bool()?.into())),
        (Scalar::Float | Scalar::Double, Constant::Literal(text)) => match parse_integer(text) {
            // Zero is parsed as a float, which keeps its sign.
            Some(integer) if integer != 0 => scalar.float(&integer.to_string()),
            _ => (scalar.float(text)).or_else(|| scalar.float(text.strip_suffix(['f', 'F'])?)),
        },
        (_, Constant::Literal(text)) => scalar.integer(parse_integer(text)?),
        _ => None,
    }
}

fn decode_scalar(scalar: Scalar, raw: Raw<'_>) -> Constant {
    Constant::Literal(match scalar.read(raw) {
        Value::Bytes(bytes) => return Constant::Bytes(bytes.into()),
        Value::Integer(integer) => integer.to_string(),
        Value::Bool(flag) => flag.to_string(),
        Value::Float(float) => shortest_digits(float).to_ascii_lowercase(),
        Value::Double(float) => shortest_digits(float).to_ascii_lowercase(),
    })
}
