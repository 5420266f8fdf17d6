//! Chooses the branch of a union.
//!
//! A plain value takes the first branch that keeps it unchanged, or else the first that accepts it. An object such as
//! `{"string": "x"}` names its branch, as in Avro's JSON encoding. The plain meaning wins, because the decoder gives that form.

use std::collections::HashMap;

use super::{Encoder, Fault, Form};
use crate::Budget;
use crate::avro::decode;
use crate::avro::types::{Kind, Type, TypeId};
use crate::json::{Json, Value};

/// The most branches that a message lists.
const SHOWN_BRANCHES: usize = 10;

/// A branch, and the value for it.
#[derive(Clone, Copy)]
pub(super) struct Choice<'a> {
    position: usize,
    id: TypeId,
    json: &'a Json,
}

impl<'a> Encoder<'a> {
    pub(super) fn union(
        &mut self,
        id: TypeId,
        branches: &[TypeId],
        json: &'a Json,
        depth: usize,
    ) -> Result<(), Fault<'a>> {
        let key = (id, std::ptr::from_ref(json));
        if let Some(known) = self.choices.get(&key) {
            return self.branch(known.clone()?, depth);
        }
        self.count(json, branches.len())?;
        let candidates = self.candidates(branches, json);
        let (first, others) = match &candidates[..] {
            [] => return Err(self.no_branch(branches, json)),
            [only] => return self.branch(*only, depth),
            [first, others @ ..] => (*first, others),
        };
        if let Value::Object(_) = json.value {
            self.open_choices += 1;
            let chosen = self.first_accepting(first, others, depth);
            self.open_choices -= 1;
            if self.open_choices == 0 {
                self.choices = HashMap::new();
            } else {
                self.choices.insert(key, chosen.clone());
            }
            return chosen.map(drop);
        }
        if self.form == Form::Record && self.first_exact(&candidates, depth)? {
            return Ok(());
        }
        match self.first_accepting(first, others, depth) {
            Err(fault) if !fault.is_limit() => Err(self.no_branch(branches, json)),
            chosen => chosen.map(drop),
        }
    }

    fn branch(&mut self, choice: Choice<'a>, depth: usize) -> Result<(), Fault<'a>> {
        self.long(choice.position as i64);
        self.value(choice.id, choice.json, depth)
    }

    /// Returns the branches that may accept a value, with the best one first.
    fn candidates(&self, branches: &[TypeId], json: &'a Json) -> Vec<Choice<'a>> {
        let all = |json| {
            (branches.iter().enumerate()).map(move |(position, &id)| Choice { position, id, json })
        };
        let mut found: Vec<_> = all(json)
            .filter(|choice| may_accept(&self.types[choice.id], json))
            .collect();
        if self.form != Form::Record {
            return found;
        }
        found.sort_by_key(|choice| may_change(&self.types[choice.id], json));
        if let Value::Object(entries) = &json.value
            && let [(label, inner)] = &entries[..]
        {
            let has_full_name = |choice: &Choice<'_>| {
                self.types[choice.id]
                    .name()
                    .is_some_and(|name| name.is(label))
            };
            let has_simple_name =
                |choice: &Choice<'_>| self.types[choice.id].simple_name() == label;
            found.extend(
                all(inner)
                    .find(has_full_name)
                    .or_else(|| all(inner).find(has_simple_name)),
            );
        }
        found
    }

    /// Writes the first branch that decodes to the same JSON. Returns false if there is none.
    fn first_exact(&mut self, candidates: &[Choice<'a>], depth: usize) -> Result<bool, Fault<'a>> {
        let start = self.out.len();
        for choice in candidates {
            self.long(choice.position as i64);
            let value_start = self.out.len();
            match self.value(choice.id, choice.json, depth) {
                Ok(())
                    if decode::record(
                        self.types,
                        choice.id,
                        &self.out[value_start..],
                        &mut Budget::unlimited(),
                    ) == Ok(choice.json.to_string()) =>
                {
                    return Ok(true);
                }
                Err(fault) if fault.is_limit() => return Err(fault),
                _ => self.out.truncate(start),
            }
        }
        Ok(false)
    }

    /// Writes the first branch that accepts its value. Otherwise it returns the fault with the highest rank.
    fn first_accepting(
        &mut self,
        first: Choice<'a>,
        others: &[Choice<'a>],
        depth: usize,
    ) -> Result<Choice<'a>, Fault<'a>> {
        let start = self.out.len();
        let mut closest = match self.branch(first, depth) {
            Ok(()) => return Ok(first),
            Err(fault) => fault,
        };
        for &choice in others {
            if closest.is_limit() {
                break;
            }
            self.out.truncate(start);
            match self.branch(choice, depth) {
                Ok(()) => return Ok(choice),
                Err(fault) if fault.rank() > closest.rank() => closest = fault,
                Err(_) => {}
            }
        }
        Err(closest)
    }

    fn no_branch(&self, branches: &[TypeId], json: &Json) -> Fault<'a> {
        let shown = branches.iter().take(SHOWN_BRANCHES);
        let mut names: Vec<_> = shown.map(|&id| self.types[id].simple_name()).collect();
        names.extend(branches.get(SHOWN_BRANCHES).map(|_| "…"));
        Fault::expected(json, &format!("one of [{}]", names.join(", ")))
    }
}

/// Returns false if a type refuses all values of this JSON type.
fn may_accept(branch: &Type, json: &Json) -> bool {
    match (&branch.kind, &json.value) {
        (Kind::Null, Value::Null)
        | (Kind::Boolean, Value::Bool(_))
        | (Kind::Array(_), Value::Array(_))
        | (Kind::Record(_) | Kind::Map(_), Value::Object(_))
        | (Kind::Int | Kind::Long | Kind::Float | Kind::Double, Value::Number(_))
        | (Kind::Long | Kind::Float | Kind::Double, Value::String(_))
        | (Kind::String | Kind::Enum(_) | Kind::Bytes | Kind::Fixed(_), Value::String(_)) => true,
        (Kind::Int, Value::String(_)) | (Kind::Bytes | Kind::Fixed(_), Value::Number(_)) => {
            branch.logical.is_some()
        }
        _ => false,
    }
}

/// Returns whether a type may round a value, or add defaults to it.
fn may_change(branch: &Type, json: &Json) -> bool {
    match (&branch.kind, &json.value) {
        (Kind::Record(record), Value::Object(entries)) => record.fields.len() != entries.len(),
        (Kind::Float, Value::Number(digits)) => {
            let rounded = digits
                .parse::<f32>()
                .map(|number| number.to_string().parse::<f64>());
            rounded != Ok(digits.parse())
        }
        _ => false,
    }
}
