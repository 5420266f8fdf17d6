//! Turns Avro's binary encoding into JSON for people.
//!
//! | type | JSON |
//! |---|---|
//! | union | the value of the branch |
//! | `int`, `long` | a number with all digits |
//! | `float`, `double` | a number, `"NaN"`, `"Infinity"` or `"-Infinity"` |
//! | `bytes`, `fixed` | a string in base64 |
//! | `decimal`, `uuid` | a string |
//! | dates, times, timestamps | a string in ISO 8601, or the number if it is out of range |

use std::fmt::{self, Debug, Display, Write};

use base64::display::Base64Display;
use base64::prelude::BASE64_STANDARD;
use uuid::Uuid;

use super::jackson;
use super::logical::Logical;
use super::path::{self, Step};
use super::types::{Kind, Record, Type, TypeId, Types};
use crate::json::Quoted;
use crate::limits::{MAX_DEPTH, MAX_ITEMS};
use crate::output::Output;
use crate::{Budget, DecodeError};

pub(super) fn record(
    types: &Types,
    root: TypeId,
    payload: &[u8],
    budget: &mut Budget,
) -> Result<String, DecodeError> {
    Output::within(budget, |out| write(types, root, payload, out))
}

fn write(types: &Types, root: TypeId, payload: &[u8], out: &mut Output) -> Result<(), DecodeError> {
    let mut decoder = Decoder {
        types,
        rest: payload,
        items: 0,
        out,
    };
    if let Err(fault) = decoder.value(root, 0) {
        let path = path::join(types[root].simple_name(), &fault.steps);
        let cause = fault.cause.unwrap_or_else(|| decoder.out.too_long());
        return Err(DecodeError(format!("{path}: {cause}")));
    }
    match payload.len() - decoder.rest.len() {
        end if end == payload.len() => Ok(()),
        end => Err(DecodeError(format!(
            "the value ends after {end} of {} bytes",
            payload.len()
        ))),
    }
}

struct Fault<'a> {
    /// `None` if the output is full.
    cause: Option<String>,
    /// The path to the fault, with the innermost step first.
    steps: Vec<Step<'a>>,
}

impl<'a> Fault<'a> {
    fn new(cause: impl Into<String>) -> Self {
        Self {
            cause: Some(cause.into()),
            steps: Vec::new(),
        }
    }

    fn inside(mut self, step: Step<'a>) -> Self {
        self.steps.push(step);
        self
    }
}

/// Only [`Output`] causes this error.
impl From<fmt::Error> for Fault<'_> {
    fn from(_: fmt::Error) -> Self {
        Self {
            cause: None,
            steps: Vec::new(),
        }
    }
}

struct Decoder<'a> {
    types: &'a Types,
    rest: &'a [u8],
    /// The values that records, arrays and maps have announced.
    items: usize,
    out: &'a mut Output,
}

impl<'a> Decoder<'a> {
    /// Decodes a value inside `depth` records, arrays and maps.
    fn value(&mut self, id: TypeId, depth: usize) -> Result<(), Fault<'a>> {
        let current = &self.types[id];
        match &current.kind {
            Kind::Record(_) | Kind::Array(_) | Kind::Map(_) if depth == MAX_DEPTH => Err(
                Fault::new(format!("the record has more than {MAX_DEPTH} levels")),
            ),
            Kind::Record(record) => self.fields(record, depth + 1),
            Kind::Array(items) => self.blocks(["[", "]"], |this| this.value(*items, depth + 1)),
            Kind::Map(values) => self.blocks(["{", "}"], |this| {
                this.string()?;
                this.raw(":")?;
                this.value(*values, depth + 1)
            }),
            Kind::Union(branches) => {
                let branch = self.choice(branches, "the union has no branch")?;
                self.value(*branch, depth)
            }
            Kind::Enum(enumeration) => {
                let symbol = self.choice(&enumeration.symbols, "the enum has no symbol")?;
                self.quoted(symbol)
            }
            Kind::Null => self.raw("null"),
            Kind::Boolean => match self.array()? {
                [0] => self.raw("false"),
                [1] => self.raw("true"),
                [other] => Err(Fault::new(format!("the byte {other} is not a boolean"))),
            },
            Kind::Int | Kind::Long => self.integer(current),
            Kind::Float => self
                .array()
                .and_then(|bytes| self.floating(f32::from_le_bytes(bytes))),
            Kind::Double => self
                .array()
                .and_then(|bytes| self.floating(f64::from_le_bytes(bytes))),
            Kind::String => self.string(),
            Kind::Bytes => self
                .length()
                .and_then(|length| self.binary(current, length)),
            Kind::Fixed(size) => self.binary(current, *size),
        }
    }

    fn fields(&mut self, record: &'a Record, depth: usize) -> Result<(), Fault<'a>> {
        self.announce(record.fields.len() as u64)?;
        self.raw("{")?;
        for (position, field) in record.fields.iter().enumerate() {
            self.raw(if position == 0 { "" } else { "," })?;
            self.quoted(&field.name)?;
            self.raw(":")?;
            let step = Step::Field(&field.name);
            self.value(field.type_id, depth)
                .map_err(|fault| fault.inside(step))?;
        }
        self.raw("}")
    }

    /// Decodes the items of an array or a map.
    fn blocks(
        &mut self,
        [open, close]: [&str; 2],
        item: impl Fn(&mut Self) -> Result<(), Fault<'a>>,
    ) -> Result<(), Fault<'a>> {
        self.raw(open)?;
        let mut position = 0;
        loop {
            let count = self.long()?;
            if count == 0 {
                return self.raw(close);
            } else if count < 0 {
                // The size of the block helps only a reader that skips it.
                self.length()?;
            }
            self.announce(count.unsigned_abs())?;
            for _ in 0..count.unsigned_abs() {
                self.raw(if position == 0 { "" } else { "," })?;
                item(self).map_err(|fault| fault.inside(Step::Item(position)))?;
                position += 1;
            }
        }
    }

    /// Counts values before they are decoded. The input does not bound them, because a value can have no bytes.
    fn announce(&mut self, count: u64) -> Result<(), Fault<'a>> {
        if count > (MAX_ITEMS - self.items) as u64 {
            return Err(Fault::new(format!(
                "the record has more than {MAX_ITEMS} values"
            )));
        }
        self.items += count as usize;
        Ok(())
    }

    fn integer(&mut self, current: &Type) -> Result<(), Fault<'a>> {
        let number = self.long()?;
        if matches!(current.kind, Kind::Int) && i32::try_from(number).is_err() {
            return Err(Fault::new(format!("{number} is too large for an int")));
        }
        if let Some(Logical::Time(time)) = current.logical
            && let Some(text) = time.text(number)
        {
            return self.quoted(&text);
        }
        Ok(write!(self.out, "{number}")?)
    }

    fn floating(&mut self, number: impl Copy + Into<f64> + Debug) -> Result<(), Fault<'a>> {
        match jackson::non_finite_name(number.into()) {
            Some(name) => self.quoted(name),
            // `Debug` uses an exponent for very large and very small numbers.
            None => Ok(write!(self.out, "{number:?}")?),
        }
    }

    fn string(&mut self) -> Result<(), Fault<'a>> {
        let length = self.length()?;
        let text = str::from_utf8(self.take(length)?);
        self.quoted(text.map_err(|_| Fault::new("the string is not valid UTF-8"))?)
    }

    fn binary(&mut self, current: &Type, length: usize) -> Result<(), Fault<'a>> {
        let bytes = self.take(length)?;
        match (current.logical, Uuid::from_slice(bytes)) {
            (Some(Logical::Decimal(decimal)), _) => {
                self.unescaped(decimal.text(bytes).map_err(Fault::new)?)
            }
            (Some(Logical::Uuid), Ok(uuid)) => self.unescaped(uuid),
            _ => self.unescaped(Base64Display::new(bytes, &BASE64_STANDARD)),
        }
    }

    fn raw(&mut self, text: &str) -> Result<(), Fault<'a>> {
        Ok(self.out.write_str(text)?)
    }

    fn quoted(&mut self, text: &str) -> Result<(), Fault<'a>> {
        if text
            .bytes()
            .any(|byte| matches!(byte, ..b' ' | b'"' | b'\\'))
        {
            return Ok(write!(self.out, "{}", Quoted(text))?);
        }
        self.raw("\"")?;
        self.raw(text)?;
        self.raw("\"")
    }

    /// Writes a string that needs no escapes.
    fn unescaped(&mut self, text: impl Display) -> Result<(), Fault<'a>> {
        Ok(write!(self.out, "\"{text}\"")?)
    }

    fn choice<T>(&mut self, options: &'a [T], missing: &str) -> Result<&'a T, Fault<'a>> {
        let index = self.long()?;
        let option = usize::try_from(index)
            .ok()
            .and_then(|index| options.get(index));
        option.ok_or_else(|| Fault::new(format!("{missing} with the index {index}")))
    }

    fn length(&mut self) -> Result<usize, Fault<'a>> {
        let length = self.long()?;
        usize::try_from(length).map_err(|_| Fault::new(format!("the length {length} is invalid")))
    }

    /// Reads a variable-length number in zigzag encoding.
    fn long(&mut self) -> Result<i64, Fault<'a>> {
        let mut zigzag = 0;
        for shift in (0..64).step_by(7) {
            let [byte] = self.array()?;
            if shift == 63 && byte > 1 {
                break;
            }
            zigzag |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed());
            }
        }
        Err(Fault::new("a number has more than 64 bits"))
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Fault<'a>> {
        let mut bytes = [0; N];
        bytes.copy_from_slice(self.take(N)?);
        Ok(bytes)
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8], Fault<'a>> {
        let bytes = self.rest.split_off(..length);
        bytes.ok_or_else(|| Fault::new("the record ends inside this value"))
    }
}
