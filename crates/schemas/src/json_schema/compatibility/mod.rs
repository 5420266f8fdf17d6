//! Decides whether a reader accepts all values that a writer accepts.
//!
//! The check looks for a proof, and reports an incompatibility if it finds none. It makes two exceptions, because users of
//! Confluent's registry depend on them:
//!
//! - The reader may require a property that the writer does not require, if the property has a `default`.
//! - The alternatives of the reader's `oneOf` may overlap for objects, unless the writer has them in an `anyOf`.
//!
//! [`Policy::Lenient`] adds exceptions for objects, and [`Question::exact`] switches all off.
//!
//! [`search`] remembers answers and handles recursive schemas. The other modules have
//! the rules. Each rule runs in two modes: it decides a question, or it explains a negative answer.
//!
//! Unlike Confluent's registry, the check rejects a new `required` name without a property, a new `type`, and narrower
//! `patternProperties`, `propertyNames` or `contains`. It accepts a safe change of `items` from one schema to a list.

mod arrays;
mod emptiness;
mod evaluators;
mod logic;
mod objects;
mod sameness;
mod scalars;
mod search;
mod value_set;

use std::collections::{HashMap, HashSet, VecDeque};

use sameness::Sameness;
use search::{Answers, Question};
use value_set::{Place, ValueSet};

use super::graph::{Counts, Graph, Logic};
use super::value::Kinds;
use crate::budget::{Budget, Exhausted};
use crate::limits::MAX_INCOMPATIBILITIES;
use crate::{Incompatibility, Policy};

/// The steps that any comparison may take.
const BASE_STEPS: usize = 5_000_000;

/// The further steps for each step of one pass over both schemas.
const STEPS_PER_WEIGHT: usize = 100;

pub(super) fn incompatibilities(
    reader: &Graph,
    writer: &Graph,
    policy: Policy,
) -> Vec<Incompatibility> {
    let nodes = reader.nodes.iter().chain(&writer.nodes);
    let steps = BASE_STEPS + STEPS_PER_WEIGHT * nodes.map(|node| node.weight.0).sum::<usize>();
    let mut comparison = Comparison::new(steps, policy);
    let cause = match comparison.run(Place::root(reader), Place::root(writer)) {
        Ok(true) => return Vec::new(),
        _ if !comparison.found.is_empty() => return comparison.found,
        Ok(false) => "the reader does not accept all values of the writer".into(),
        Err(_) => format!("the schemas are too complex to compare in {steps} steps"),
    };
    let path = "$".into();
    vec![Incompatibility { path, cause }]
}

/// The reason why a rule ends early.
enum Stop {
    /// The answer to the current question is no.
    Mismatch,
    /// The steps or the number of incompatibilities have reached their limit.
    Limit,
}

impl From<Exhausted> for Stop {
    fn from(_: Exhausted) -> Self {
        Self::Limit
    }
}

type Compared<T = ()> = Result<T, Stop>;

struct Comparison<'a> {
    budget: Budget,
    policy: Policy,
    answers: Answers<'a>,
    sameness: Sameness<'a>,
    /// [`Question::exact`] of the current question.
    exact: bool,
    /// For alternatives of the reader, the one that fitted last. The search for the next one begins there.
    last_fitting: HashMap<*const Logic, usize>,
    /// The path of the question that is being explained. It is `None` while a question is being decided.
    path: Option<String>,
    /// Questions with a negative answer, and their paths.
    unexplained: VecDeque<(Question<'a>, String)>,
    found: Vec<Incompatibility>,
}

impl<'a> Comparison<'a> {
    fn new(steps: usize, policy: Policy) -> Self {
        Self {
            budget: Budget::new(steps),
            policy,
            answers: Answers::default(),
            sameness: Sameness::default(),
            exact: false,
            last_fitting: HashMap::new(),
            path: Some("$".into()),
            unexplained: VecDeque::new(),
            found: Vec::new(),
        }
    }

    /// Returns whether the schemas are compatible, and collects the reasons if they are not.
    fn run(&mut self, reader: Place<'a>, writer: Place<'a>) -> Compared<bool> {
        let writer = ValueSet::of([writer], &mut self.budget)?;
        self.require(&writer, reader, String::new)?;
        let mut explained = HashSet::new();
        while let Some((question, path)) = self.unexplained.pop_front() {
            if explained.insert(question.clone()) {
                self.path = Some(path);
                self.compare(&question.writer, question.reader)?;
            }
        }
        Ok(explained.is_empty())
    }

    /// Reports that the reader refuses some values of the writer.
    fn mismatch(&mut self, cause: impl FnOnce() -> String) -> Compared {
        self.mismatch_at(String::new, cause)
    }

    /// Reports a mismatch one step below the current path.
    fn mismatch_at(
        &mut self,
        step: impl FnOnce() -> String,
        cause: impl FnOnce() -> String,
    ) -> Compared {
        let path = self.path.clone().ok_or(Stop::Mismatch)? + &step();
        self.budget.spend(MAX_INCOMPATIBILITIES + path.len())?;
        let cause = cause();
        let incompatibility = Incompatibility { path, cause };
        if !self.found.contains(&incompatibility) {
            self.found.push(incompatibility);
        }
        if self.found.len() == MAX_INCOMPATIBILITIES {
            return Err(Stop::Limit);
        }
        Ok(())
    }

    /// Demands that a subschema of the reader accepts the values. `step` extends the current path.
    fn require(
        &mut self,
        writer: &ValueSet<'a>,
        reader: Place<'a>,
        step: impl FnOnce() -> String,
    ) -> Compared {
        if self.fits(writer, reader)? {
            return Ok(());
        }
        let path = self.path.clone().ok_or(Stop::Mismatch)? + &step();
        self.budget.spend_on(&path)?;
        let question = Question::new(writer, reader, false);
        self.unexplained.push_back((question, path));
        Ok(())
    }

    /// Applies all rules to one question.
    fn compare(&mut self, writer: &ValueSet<'a>, reader: Place<'a>) -> Compared {
        if self.compare_listed_values(writer, reader)? {
            return Ok(());
        }
        let Some((owner, logic)) = writer.open_alternatives().next() else {
            return self.compare_rules(writer, reader);
        };
        // The rules outside the writer's alternatives may be enough. Splitting multiplies the work.
        if self.path.is_none() {
            match self.compare_rules(writer, reader) {
                Err(Stop::Mismatch) => {}
                result => return result,
            }
        }
        for index in 0..logic.links().len() {
            let alternative = writer.choose(owner, logic, index, &mut self.budget)?;
            self.require(&alternative, reader, String::new)?;
        }
        Ok(())
    }

    fn compare_rules(&mut self, writer: &ValueSet<'a>, reader: Place<'a>) -> Compared {
        let node = reader.node;
        if node.kinds.is_empty() {
            return self
                .mismatch(|| "the writer allows a value here, and the reader allows none".into());
        }
        if !(writer.kinds - node.kinds).is_empty() {
            self.mismatch(|| match writer.kinds {
                Kinds::ALL => format!(
                    "the reader expects {}, and the writer allows any value",
                    node.kinds
                ),
                kinds => format!(
                    "the reader expects {}, and the writer allows {kinds}",
                    node.kinds
                ),
            })?;
            if writer.kinds == Kinds::ALL {
                return Ok(());
            }
        }
        let writer = &writer.only(node.kinds);
        if let Some(name) = &node.meta_schema {
            self.compare_meta_schema(writer, name)?;
        }
        self.compare_scalars(writer, node)?;
        if let (Some(rules), true) = (&node.array, writer.kinds.overlaps(Kinds::ARRAY)) {
            self.compare_arrays(&writer.only(Kinds::ARRAY), reader, rules)?;
        }
        if let (Some(rules), true) = (&node.object, writer.kinds.overlaps(Kinds::OBJECT)) {
            self.compare_objects(&writer.only(Kinds::OBJECT), reader, rules)?;
        }
        (node.logic.iter()).try_for_each(|logic| self.compare_logic(writer, reader, logic))
    }

    fn compare_meta_schema(&mut self, writer: &ValueSet<'a>, name: &str) -> Compared {
        for part in &writer.parts {
            self.budget.spend_on(name)?;
            if part.node.meta_schema.as_deref() == Some(name) {
                return Ok(());
            }
        }
        self.mismatch(|| "the reader refers to a meta-schema that the writer lacks".into())
    }

    /// Compares a pair of keywords such as `minItems` and `maxItems`, which have the `suffix` "Items".
    fn compare_counts(&mut self, writer: Counts, reader: Counts, suffix: &str) -> Compared {
        let open = Counts::default();
        for (side, narrower, ours, theirs, none) in [
            (
                "min",
                reader.min > writer.min,
                reader.min,
                writer.min,
                open.min,
            ),
            (
                "max",
                reader.max < writer.max,
                reader.max,
                writer.max,
                open.max,
            ),
        ] {
            if narrower {
                self.mismatch(|| {
                    let theirs = if theirs == none {
                        "none".into()
                    } else {
                        theirs.to_string()
                    };
                    format!("the reader has {side}{suffix} {ours}, and the writer has {theirs}")
                })?;
            }
        }
        Ok(())
    }
}
