//! Checks a value against a schema.
//!
//! A `format`, a rule of a meta-schema or an unchecked pattern never refuses a value, also below `not`, `oneOf` and `if`.
//!
//! `jsonschema` and `boon` are not used. They limit neither steps nor depth, although users supply both the schema and the
//! record. They also compare decimals as floating-point numbers, unless a feature changes `serde_json` for the whole binary.

mod containers;
mod fault;
mod logic;

use fault::{Cause, Fault};

use super::graph::{Graph, Link, Node, NumberRules, StringRules, Verdict};
use super::number::Decimal;
use super::value::{Kinds, canonical};
use crate::TextError;
use crate::budget::{Budget, Exhausted};
use crate::json::{Json, Value};
use crate::limits::MAX_DEPTH;

/// The most subschemas that are applied inside each other. It bounds the stack.
const MAX_NESTING: usize = 5 * MAX_DEPTH;

/// Validates a record.
pub(super) fn validate(graph: &Graph, record: &Json, budget: &mut Budget) -> Result<(), TextError> {
    let limit = budget.limit();
    let mut validator = Validator::new(graph, budget, MAX_NESTING);
    let cause = match validator.check(graph.root, record, &mut Evaluated(None)) {
        Ok(()) => return Ok(()),
        Err(Stop::Invalid(fault)) => return Err(fault.describe(record)),
        Err(Stop::Steps) => format!("the validation needs more than {limit} steps"),
        Err(Stop::Nesting) => format!("the validation nests more than {MAX_NESTING} subschemas"),
    };
    Err(TextError::new(cause))
}

/// Returns whether a value fits a node. The caller has a deep stack, so the nesting is limited to [`MAX_DEPTH`].
pub(super) fn verdict(
    graph: &Graph,
    node: &Node,
    json: &Json,
    budget: &mut Budget,
) -> Result<Verdict, Exhausted> {
    let mut validator = Validator::new(graph, budget, MAX_DEPTH);
    match validator.check_node(node, json, &mut Evaluated(None)) {
        Ok(()) if validator.in_doubt => Ok(Verdict::Maybe),
        Ok(()) => Ok(Verdict::Yes),
        Err(Stop::Invalid(_)) => Ok(Verdict::No),
        Err(Stop::Steps | Stop::Nesting) => Err(Exhausted),
    }
}

/// The reason why a check ends early.
enum Stop<'a> {
    Invalid(Box<Fault<'a>>),
    Steps,
    Nesting,
}

impl From<Exhausted> for Stop<'_> {
    fn from(_: Exhausted) -> Self {
        Self::Steps
    }
}

type Checked<'a, T = ()> = Result<T, Stop<'a>>;

fn invalid<'a>(json: &'a Json, cause: Cause<'a>) -> Checked<'a> {
    Err(Stop::Invalid(Box::new(Fault { json, cause })))
}

/// For each item or field of a value, whether a subschema has covered it. It is `None` unless `unevaluatedItems` or
/// `unevaluatedProperties` needs it.
struct Evaluated(Option<Vec<Verdict>>);

impl Evaluated {
    fn mark(&mut self, index: usize, verdict: Verdict) {
        if let Some(mark) = self.0.as_mut().and_then(|marks| marks.get_mut(index)) {
            *mark = verdict.max(*mark);
        }
    }

    fn mark_all(&mut self, verdict: Verdict) {
        for mark in self.0.iter_mut().flatten() {
            *mark = verdict.max(*mark);
        }
    }

    /// Adds the marks of a subschema. `applies` says whether the value fits that subschema.
    fn add(&mut self, other: &Self, applies: Verdict) {
        for (index, mark) in other.0.iter().flatten().enumerate() {
            self.mark(index, applies.min(*mark));
        }
    }
}

struct Validator<'a, 'b> {
    graph: &'a Graph,
    budget: &'b mut Budget,
    nesting_left: usize,
    /// Whether the success of the current check depends on a rule that is not checked.
    in_doubt: bool,
}

impl<'a, 'b> Validator<'a, 'b> {
    fn new(graph: &'a Graph, budget: &'b mut Budget, nesting_left: usize) -> Self {
        Self {
            graph,
            budget,
            nesting_left,
            in_doubt: false,
        }
    }

    fn check(&mut self, link: Link, json: &'a Json, evaluated: &mut Evaluated) -> Checked<'a> {
        self.nesting_left = self.nesting_left.checked_sub(1).ok_or(Stop::Nesting)?;
        let result = self.check_node(self.graph.node(link), json, evaluated);
        self.nesting_left += 1;
        result
    }

    fn check_node(&mut self, node: &'a Node, json: &'a Json, outer: &mut Evaluated) -> Checked<'a> {
        self.check_without_subschemas(node, json)?;
        let unevaluated = match (&json.value, &node.array, &node.object) {
            (Value::Array(_), Some(rules), _) => rules.unevaluated,
            (Value::Object(_), _, Some(rules)) => rules.unevaluated,
            _ => None,
        };
        // The node sees only the marks of its own subschemas.
        let mut evaluated = self.no_marks(json, unevaluated.is_some() || outer.0.is_some())?;
        match (&json.value, &node.array, &node.object) {
            (Value::Array(items), Some(rules), _) => {
                self.check_items(rules, json, items, &mut evaluated)
            }
            (Value::Object(fields), _, Some(rules)) => {
                self.check_fields(rules, fields, &mut evaluated)
            }
            _ => Ok(()),
        }?;
        if node.meta_schema.is_some() {
            self.in_doubt = true;
            evaluated.mark_all(Verdict::Maybe);
        }
        for logic in &node.logic {
            self.check_logic(logic, json, &mut evaluated)?;
        }
        if let Some(link) = unevaluated {
            self.check_unevaluated(link, json, &mut evaluated)?;
        }
        outer.add(&evaluated, Verdict::Yes);
        Ok(())
    }

    /// Checks a subschema whose failure does not end the validation. Returns the fault with the verdict `No`.
    fn attempt(
        &mut self,
        link: Link,
        json: &'a Json,
        evaluated: &mut Evaluated,
    ) -> Checked<'a, (Verdict, Option<Box<Fault<'a>>>)> {
        let mut own = self.no_marks(json, evaluated.0.is_some())?;
        let outer_doubt = std::mem::take(&mut self.in_doubt);
        let result = self.check(link, json, &mut own);
        let in_doubt = std::mem::replace(&mut self.in_doubt, outer_doubt);
        let verdict = match result {
            Ok(()) if in_doubt => Verdict::Maybe,
            Ok(()) => Verdict::Yes,
            Err(Stop::Invalid(fault)) => return Ok((Verdict::No, Some(fault))),
            Err(stop) => return Err(stop),
        };
        evaluated.add(&own, verdict);
        Ok((verdict, None))
    }

    fn no_marks(&mut self, json: &Json, needed: bool) -> Checked<'a, Evaluated> {
        let length = match &json.value {
            Value::Array(items) if needed => items.len(),
            Value::Object(fields) if needed => fields.len(),
            _ => return Ok(Evaluated(None)),
        };
        self.budget.spend(length / 4)?;
        Ok(Evaluated(Some(vec![Verdict::No; length])))
    }

    /// Checks the rules that need no recursion. Their variables then take no space in the recursive functions.
    fn check_without_subschemas(&mut self, node: &'a Node, json: &'a Json) -> Checked<'a> {
        match &json.value {
            Value::Number(digits) => self.budget.spend(1 + digits.len() / 4),
            _ => self.budget.spend(1),
        }?;
        let kind = Kinds::of(json);
        if !node.kinds.overlaps(kind) {
            return invalid(json, Cause::Kind(node.kinds));
        }
        if let Some(constants) = &node.constants
            && !(constants.kinds.overlaps(kind)
                && constants.values.contains_key(&self.canonical(json)?))
        {
            return invalid(json, Cause::Constant(constants));
        }
        match &json.value {
            Value::Number(digits) if let Some(rules) = &node.number => {
                self.check_number(rules, json, digits)
            }
            Value::String(text) if let Some(rules) = &node.string => {
                self.check_string(rules, json, text)
            }
            Value::Array(items) if let Some(rules) = &node.array => {
                self.check_array(rules, json, items)
            }
            Value::Object(fields) if let Some(rules) = &node.object => {
                self.check_object(rules, json, fields)
            }
            _ => Ok(()),
        }
    }

    fn canonical(&mut self, json: &Json) -> Checked<'a, String> {
        let text = canonical(json);
        self.budget.spend(1 + text.len() / 4)?;
        Ok(text)
    }

    fn check_number(&mut self, rules: &'a NumberRules, json: &'a Json, text: &str) -> Checked<'a> {
        let number = Decimal::new(text);
        if let Some(bound) = rules.bounds.iter().find(|bound| !bound.allows(&number)) {
            return invalid(json, Cause::Bound(bound));
        }
        if let Some(divisor) = &rules.multiple_of {
            self.budget.spend(divisor.digits().len())?;
            if !number.is_multiple_of(divisor) {
                return invalid(json, Cause::Multiple(divisor));
            }
        }
        Ok(())
    }

    fn check_string(&mut self, rules: &'a StringRules, json: &'a Json, text: &str) -> Checked<'a> {
        self.budget.spend_on(text)?;
        let length = text.chars().count();
        if !rules.length.contains(length) {
            return invalid(json, Cause::Count("characters", length, rules.length));
        }
        if let Some(pattern) = &rules.pattern {
            match pattern.matches(text, self.budget)? {
                Verdict::No => return invalid(json, Cause::Pattern(pattern)),
                Verdict::Maybe => self.in_doubt = true,
                Verdict::Yes => {}
            }
        }
        self.in_doubt |= rules.format.is_some();
        Ok(())
    }
}
