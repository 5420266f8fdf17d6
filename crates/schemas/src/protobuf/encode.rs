//! Encodes the JSON of proto3 as a record.

use std::collections::{BTreeMap, HashSet};

use super::descriptor::decode_base64;
use super::indexes;
use super::names::ROOT;
use super::pool::{Field, Form, Kind, Label, MAIN_FILE, Map, MessageId, Pool, Symbol};
use super::scalar::{Scalar, exact_integer};
use super::well_known::{self, WellKnown};
use super::wire::{Raw, Writer, too_deep};
use crate::TextError;
use crate::json::{Comments, Json, Value};
use crate::limits::MAX_DEPTH;

pub(super) fn encode(pool: &Pool, json: &str, name: Option<&str>) -> Result<Vec<u8>, TextError> {
    let id = find_message(pool, name)?;
    let json = Json::parse(json, Comments::Refused)?;
    let mut encoder = Encoder {
        pool,
        path: vec![&pool.messages[id].name],
        depth: 0,
    };
    let mut out = indexes::write(pool, id);
    out.0.extend(encoder.message(id, &json)?.0);
    Ok(out.0)
}

/// Finds a message of the main file by its name, with or without the package.
pub(super) fn find_message(pool: &Pool, name: Option<&str>) -> Result<MessageId, TextError> {
    let main = &pool.files[MAIN_FILE];
    let Some(name) = name else {
        let first = main.nested.messages.first().copied();
        return first.ok_or_else(|| TextError::new("the schema has no message"));
    };
    let can_be_record = |id: MessageId| {
        pool.messages[id].place.file == MAIN_FILE && pool.messages[id].form != Form::MapEntry
    };
    let accept = |symbol| match symbol {
        Symbol::Message(id) if can_be_record(id) => Some(id),
        _ => None,
    };
    (pool.resolve(Symbol::Package(main.package_id), name, accept)).ok_or_else(|| {
        let known = (0..pool.messages.len()).filter(|&id| can_be_record(id));
        let known: Vec<_> = known.take(10).map(|id| pool.message_name(id)).collect();
        TextError::new(format!(
            "the schema has no message `{name}`; its first messages are [{}]",
            known.join(", ")
        ))
    })
}

type Member = (String, Json);

struct Encoder<'a> {
    pool: &'a Pool,
    /// The message and the fields that are being encoded.
    path: Vec<&'a str>,
    depth: usize,
}

impl<'a> Encoder<'a> {
    fn error(&self, json: &Json, cause: &str) -> TextError {
        TextError::at(json.line, format!("{}: {cause}", self.path.join(".")))
    }

    fn expected(&self, json: &Json, wanted: &str) -> TextError {
        let found = match json.value {
            Value::Array(_) => "an array".into(),
            Value::Object(_) => "an object".into(),
            _ => json.to_string(),
        };
        self.error(json, &format!("expected {wanted}, but found {found:.60}"))
    }

    /// Calls `encode` one level deeper.
    fn enter(
        &mut self,
        json: &Json,
        encode: impl FnOnce(&mut Self) -> Result<Writer, TextError>,
    ) -> Result<Writer, TextError> {
        if self.depth == MAX_DEPTH {
            return Err(self.error(json, &too_deep()));
        }
        self.depth += 1;
        let result = encode(self);
        self.depth -= 1;
        result
    }

    fn message(&mut self, id: MessageId, json: &Json) -> Result<Writer, TextError> {
        self.enter(json, |encoder| {
            if let Some(out) = encoder.well_known(id, json)? {
                return Ok(out);
            }
            match &json.value {
                Value::Object(members) => encoder.members(id, json, members.iter().collect()),
                _ => Err(encoder.expected(json, "an object")),
            }
        })
    }

    fn members(
        &mut self,
        id: MessageId,
        object: &Json,
        members: Vec<&Member>,
    ) -> Result<Writer, TextError> {
        let chosen = self.choose_fields(id, members)?;
        let required = self.pool.messages[id].required.iter();
        let mut required = required.map(|&id| &self.pool.fields[id]);
        if let Some(missing) = required.find(|field| !chosen.contains_key(&field.number)) {
            let cause = format!("the required field `{}` is missing", missing.name);
            return Err(self.error(object, &cause));
        }
        let mut out = Writer::default();
        for (field, json) in chosen.into_values() {
            self.path.push(&field.name);
            self.field(field, json, &mut out)?;
            self.path.pop();
        }
        Ok(out)
    }

    /// Returns the fields that the members of an object set, by number.
    fn choose_fields<'j>(
        &self,
        id: MessageId,
        members: Vec<&'j Member>,
    ) -> Result<BTreeMap<i32, (&'a Field, &'j Json)>, TextError> {
        let (pool, message) = (self.pool, &self.pool.messages[id]);
        let mut chosen = BTreeMap::new();
        let mut chosen_in_oneof = BTreeMap::new();
        for (name, json) in members {
            let extension = || pool.extension(ROOT, name.strip_prefix('[')?.strip_suffix(']')?, id);
            let field = (pool.field_by_name(message, name))
                .or_else(|| pool.field_by_json_name(message, name))
                .or_else(extension)
                .ok_or_else(|| self.error(json, &format!("the field `{name:.60}` is unknown")))?;
            let has_null = field.label != Label::Repeated && well_known::has_null(pool, field.kind);
            if matches!(json.value, Value::Null) && !has_null {
                continue;
            }
            if chosen.insert(field.number, (field, json)).is_some() {
                return Err(self.error(json, &format!("the field `{name}` is set twice")));
            }
            if let Some(oneof) = field.oneof
                && let Some(other) = chosen_in_oneof.insert(oneof, name)
            {
                let oneof = &message.oneofs[oneof].name;
                let cause = format!("the oneof `{oneof}` has both `{other}` and `{name}`");
                return Err(self.error(json, &cause));
            }
        }
        Ok(chosen)
    }

    fn field(&mut self, field: &Field, json: &Json, out: &mut Writer) -> Result<(), TextError> {
        if field.label != Label::Repeated {
            return self.value(field, json, out);
        }
        if let Some(map) = self.pool.map_of(field) {
            return self.map(field.number, map, json, out);
        }
        let Value::Array(items) = &json.value else {
            return Err(self.expected(json, "an array"));
        };
        let is_proto3 = self.pool.files[field.place.file].is_proto3;
        if !(field.kind.is_numeric() && field.packed.unwrap_or(is_proto3)) {
            return (items.iter()).try_for_each(|item| self.value(field, item, out));
        }
        let mut packed = Writer::default();
        for item in items {
            packed.value(self.number(field.kind, item)?);
        }
        if !items.is_empty() {
            out.bytes(field.number, packed.0);
        }
        Ok(())
    }

    fn map(
        &mut self,
        number: i32,
        map: Map<'_>,
        json: &Json,
        out: &mut Writer,
    ) -> Result<(), TextError> {
        let Value::Object(members) = &json.value else {
            return Err(self.expected(json, "an object"));
        };
        let mut keys = HashSet::new();
        for (name, value) in members {
            let key = Json {
                line: value.line,
                value: match (map.key.kind.scalar(), name.parse()) {
                    (Some(Scalar::Bool), Ok(flag)) => Value::Bool(flag),
                    _ => Value::String(name.clone()),
                },
            };
            let mut entry = Writer::default();
            self.value(map.key, &key, &mut entry)?;
            if !keys.insert(entry.0.clone()) {
                return Err(self.error(value, &format!("the key `{name:.60}` is set twice")));
            }
            self.value(map.value, value, &mut entry)?;
            out.bytes(number, entry.0);
        }
        Ok(())
    }

    /// Writes one value with its tag. It leaves out a zero that means the same as a missing value.
    fn value(&mut self, field: &Field, json: &Json, out: &mut Writer) -> Result<(), TextError> {
        let bytes;
        let raw = match field.kind {
            Kind::Message(id) => {
                out.message(field.number, field.is_group, &self.message(id, json)?);
                return Ok(());
            }
            Kind::Scalar(Scalar::String) => {
                let text = (json.as_str()).ok_or_else(|| self.expected(json, "a string"))?;
                Raw::Bytes(text.as_bytes())
            }
            Kind::Scalar(Scalar::Bytes) => {
                let decode = |text: &str| decode_base64(&text.replace('-', "+").replace('_', "/"));
                bytes = (json.as_str().and_then(decode))
                    .ok_or_else(|| self.expected(json, "a string in base64"))?;
                Raw::Bytes(&bytes)
            }
            kind => self.number(kind, json)?,
        };
        // Some libraries need the key and the value in each entry of a map.
        let is_in_entry = |id: MessageId| self.pool.messages[id].form == Form::MapEntry;
        if !raw.is_zero()
            || self.pool.has_presence(field)
            || field.place.parent.is_some_and(is_in_entry)
        {
            out.field(field.number, raw);
        }
        Ok(())
    }

    /// Encodes a number, a bool or a value of an enum.
    fn number(&self, kind: Kind, json: &Json) -> Result<Raw<'static>, TextError> {
        let raw = match (kind, &json.value) {
            (Kind::Scalar(Scalar::Bool), &Value::Bool(flag)) => Some(Raw::Varint(flag.into())),
            (Kind::Enum(id), Value::Null) if well_known::is_null_value(self.pool, id) => {
                Some(Raw::Varint(0))
            }
            (Kind::Enum(id), Value::Number(text) | Value::String(text)) => {
                let named = self.pool.enums[id].number_of(text).map(i128::from);
                (named.or_else(|| exact_integer(text))).and_then(|it| Scalar::Int32.integer(it))
            }
            (Kind::Scalar(scalar), Value::Number(text) | Value::String(text)) => scalar
                .json_float(text)
                .or_else(|| scalar.integer(exact_integer(text)?)),
            _ => None,
        };
        raw.ok_or_else(|| {
            let name = self.pool.absolute_name(kind);
            self.expected(
                json,
                &format!("a value of `{}`", name.trim_start_matches('.')),
            )
        })
    }

    /// Encodes the form of a well-known type. It returns nothing if the JSON has the form of a plain message.
    fn well_known(&mut self, id: MessageId, json: &Json) -> Result<Option<Writer>, TextError> {
        let (pool, message) = (self.pool, &self.pool.messages[id]);
        let field = |number: usize| &pool.fields[message.by_number[number - 1]];
        let mut out = Writer::default();
        match (message.well_known, &json.value) {
            (Some(WellKnown::Wrapper), _) => self.field(field(1), json, &mut out)?,
            (Some(WellKnown::Value), value) => {
                let number = match value {
                    Value::Null => 1,
                    Value::Number(_) => 2,
                    Value::String(_) => 3,
                    Value::Bool(_) => 4,
                    Value::Object(_) => 5,
                    Value::Array(_) => 6,
                };
                self.field(field(number), json, &mut out)?;
            }
            (Some(WellKnown::Any), Value::Object(members)) => match json.get("@type") {
                Some(url) => out = self.any(json, url, members)?,
                None => return Ok(None),
            },
            (None | Some(WellKnown::Any), _) | (_, Value::Object(_)) => return Ok(None),
            (Some(WellKnown::Timestamp), _) => {
                let time = json.as_str().and_then(well_known::parse_timestamp);
                out = self.time(time, json, "a time such as \"2026-01-31T12:00:00Z\"")?;
            }
            (Some(WellKnown::Duration), _) => {
                let time = json.as_str().and_then(well_known::parse_duration);
                out = self.time(time, json, "a duration such as \"1.5s\"")?;
            }
            (Some(WellKnown::FieldMask), _) => {
                let text = (json.as_str()).ok_or_else(|| self.expected(json, "a string"))?;
                for path in text.split(',').filter(|path| !path.is_empty()) {
                    out.bytes(1, well_known::parse_path(path));
                }
            }
        }
        Ok(Some(out))
    }

    fn time(&self, time: Option<(i64, i32)>, json: &Json, form: &str) -> Result<Writer, TextError> {
        let (seconds, nanos) = time.ok_or_else(|| self.expected(json, form))?;
        let mut out = Writer::default();
        for (number, value) in [(1, seconds), (2, nanos.into())] {
            if value != 0 {
                out.integer(number, value);
            }
        }
        Ok(out)
    }

    fn any(&mut self, json: &Json, url: &Json, members: &[Member]) -> Result<Writer, TextError> {
        let text = url.as_str().unwrap_or_default();
        let id = well_known::message_of_url(self.pool, text).ok_or_else(|| {
            self.expected(url, "the URL of a message in the schema or its imports")
        })?;
        let others: Vec<_> = members.iter().filter(|(name, _)| name != "@type").collect();
        let content = match others.as_slice() {
            _ if self.pool.messages[id].well_known.is_none() => {
                self.enter(json, |encoder| encoder.members(id, json, others))?
            }
            [(name, value)] if name == "value" => self.message(id, value)?,
            _ => return Err(self.error(json, "this `@type` needs only the field `value`")),
        };
        let mut out = Writer::default();
        out.bytes(1, text);
        if !content.0.is_empty() {
            out.bytes(2, content.0);
        }
        Ok(out)
    }
}
