//! Rules for objects.
//!
//! The rules look at each name that one of the schemas declares, and then at all other names together. The verdicts for open,
//! closed and partially open content models follow from that.

use std::collections::BTreeSet;

use super::evaluators::Closed;
use super::value_set::{Place, ValueSet};
use super::{Compared, Comparison};
use crate::Policy;
use crate::json_schema::graph::{Link, ObjectRules, Verdict};
use crate::json_schema::pattern::Pattern;
use crate::json_schema::value::{Kinds, field_step, quoted};

/// The step to the properties that have no declared name.
const OTHER_NAMES: &str = ".*";

/// The objects of the writer.
pub(super) struct Objects<'w, 'a> {
    pub set: &'w ValueSet<'a>,
    pub closed: Vec<Closed<'a>>,
}

impl<'a> Objects<'_, 'a> {
    /// Returns the names that the writer declares.
    fn names(&self) -> impl Iterator<Item = &'a String> {
        let evaluators = self.closed.iter().flat_map(|closed| &closed.evaluators);
        let places = self.set.parts.iter().chain(evaluators);
        with_rules(places).flat_map(|(_, rules)| rules.properties.keys())
    }

    fn declares(&self, name: &str) -> bool {
        self.set
            .objects()
            .any(|(_, rules)| rules.properties.contains_key(name))
    }

    /// Returns whether `additionalProperties` and `unevaluatedProperties` allow any value.
    fn is_open(&self) -> bool {
        self.set.objects().all(|(part, rules)| {
            let others = rules.additional.or(rules.unevaluated);
            others.is_none_or(|link| part.at(link).node.accepts_anything())
        })
    }
}

/// A subschema of the writer for undeclared names, and the pattern of those names.
type Case<'a> = (Option<&'a Pattern>, Place<'a>);

impl<'a> Comparison<'a> {
    pub(super) fn compare_objects(
        &mut self,
        set: &ValueSet<'a>,
        reader: Place<'a>,
        rules: &'a ObjectRules,
    ) -> Compared {
        let writer = &self.objects(set, None)?;
        self.compare_required(set, reader, rules)?;
        let is_lenient = self.is_lenient(writer);
        for (name, link) in &rules.properties {
            let is_excused = is_lenient
                && self.property(writer, name)?.parts.is_empty()
                && !writer.declares(name);
            if !is_excused {
                self.compare_property(writer, name, reader.at(*link))?;
            }
        }
        for (pattern, link) in &rules.patterns {
            self.compare_pattern(writer, pattern, reader.at(*link))?;
        }
        if let Some(link) = rules.additional {
            self.compare_uncovered(writer, &[reader], reader.at(link))?;
        }
        if let Some(link) = rules.unevaluated {
            let evaluators = self.certain_evaluators(set, reader)?;
            if !covers_all_names(&evaluators) {
                let writer = self.objects(set, Some(reader))?;
                self.compare_uncovered(&writer, &evaluators, reader.at(link))?;
            }
        }
        self.compare_counts(set.object_size(), rules.size, "Properties")?;
        self.compare_dependent_required(writer, rules)?;
        (rules.names).map_or(Ok(()), |link| self.compare_names(set, reader.at(link)))
    }

    /// Returns whether the lenient policy applies. An open alternative of the writer may still declare a property.
    fn is_lenient(&self, writer: &Objects<'_, 'a>) -> bool {
        self.policy == Policy::Lenient
            && !self.exact
            && writer.set.open_alternatives().next().is_none()
    }

    /// Prepares the objects of a set. [`Self::closed_parts`] explains `twin`.
    pub(super) fn objects<'w>(
        &mut self,
        set: &'w ValueSet<'a>,
        twin: Option<Place<'a>>,
    ) -> Compared<Objects<'w, 'a>> {
        let closed = self.closed_parts(set, unevaluated_properties, twin)?;
        Ok(Objects { set, closed })
    }

    /// Returns the values that the writer allows for a property.
    pub(super) fn property(
        &mut self,
        writer: &Objects<'_, 'a>,
        name: &str,
    ) -> Compared<ValueSet<'a>> {
        let mut places = Vec::new();
        for (part, rules) in writer.set.objects() {
            self.budget.spend_on(name)?;
            let mut declared = rules.properties.get(name).map(|link| part.at(*link));
            let mut covered = declared.is_some();
            for (pattern, link) in &rules.patterns {
                let matches = pattern.matches(name, &mut self.budget)?;
                covered |= matches != Verdict::No;
                places.extend((matches == Verdict::Yes).then(|| part.at(*link)));
            }
            if !covered {
                declared = rules.additional.map(|link| part.at(link));
            }
            places.extend(declared);
        }
        for closed in &writer.closed {
            if self.covers(&closed.evaluators, name)? == Verdict::No
                && !covers_all_names(&closed.evaluators)
            {
                places.push(closed.unevaluated);
            }
        }
        self.budget.spend(writer.set.parts.len())?;
        Ok(ValueSet::of(places, &mut self.budget)?)
    }

    /// Returns whether `properties` or `patternProperties` of one of the places has the name.
    fn covers(&mut self, places: &[Place<'a>], name: &str) -> Compared<Verdict> {
        self.budget.spend(places.len())?;
        let mut covered = Verdict::No;
        for (_, rules) in with_rules(places) {
            self.budget.spend_on(name)?;
            if rules.properties.contains_key(name) {
                return Ok(Verdict::Yes);
            }
            for (pattern, _) in &rules.patterns {
                covered = covered.max(pattern.matches(name, &mut self.budget)?);
            }
        }
        Ok(covered)
    }

    fn compare_required(
        &mut self,
        writer: &ValueSet<'a>,
        reader: Place<'a>,
        rules: &ObjectRules,
    ) -> Compared {
        for name in &rules.required {
            self.budget
                .spend(writer.parts.len() * (1 + name.len() / 16) + 1)?;
            let property = rules.properties.get(name);
            let has_default = property.is_some_and(|link| reader.graph.has_default(*link));
            let excused = has_default && !self.exact;
            if !excused && !writer.requires(name) {
                let cause = "the reader requires this property and has no default for it, and the writer may omit it";
                self.mismatch_at(|| field_step(name), || cause.into())?;
            }
        }
        Ok(())
    }

    fn compare_property(
        &mut self,
        writer: &Objects<'_, 'a>,
        name: &str,
        reader: Place<'a>,
    ) -> Compared {
        let values = self.property(writer, name)?;
        if self.path.is_some() && !self.fits(&values, reader)? {
            if values.parts.is_empty() && !writer.declares(name) {
                let cause = "the reader adds this property, but the writer allows any value for it, \
                    because it lacks \"additionalProperties\": false";
                return self.mismatch_at(|| field_step(name), || cause.into());
            }
            if reader.node.kinds.is_empty() {
                let cause = "the writer has this property, and the reader does not allow it";
                return self.mismatch_at(|| field_step(name), || cause.into());
            }
        }
        self.require(&values, reader, || field_step(name))
    }

    /// Returns the names that the writer declares, without repetitions.
    fn declared_names(&mut self, writer: &Objects<'_, 'a>) -> Compared<BTreeSet<&'a String>> {
        self.budget.spend(writer.set.steps)?;
        let names = writer
            .names()
            .map(|name| self.budget.spend_on(name).map(|()| name));
        Ok(names.collect::<Result<_, _>>()?)
    }

    /// Compares one entry of `patternProperties`.
    fn compare_pattern(
        &mut self,
        writer: &Objects<'_, 'a>,
        pattern: &Pattern,
        reader: Place<'a>,
    ) -> Compared {
        let mut twins = Vec::new();
        for (part, rules) in writer.set.objects() {
            self.budget
                .spend(rules.patterns.len() * (1 + pattern.source.len() / 16))?;
            let same = rules
                .patterns
                .iter()
                .filter(|(other, _)| **other == *pattern);
            twins.extend(same.map(|(_, link)| part.at(*link)));
        }
        let has_twin = !twins.is_empty();
        let twins = ValueSet::of(twins, &mut self.budget)?;
        if has_twin && self.fits(&twins, reader)? {
            return Ok(());
        }
        let step = || format!("[/{}/]", quoted(&pattern.source).trim_matches('"'));
        if has_twin && self.path.is_some() {
            return self.require(&twins, reader, step);
        }
        for name in self.declared_names(writer)? {
            if pattern.matches(name, &mut self.budget)? != Verdict::No {
                self.compare_property(writer, name, reader)?;
            }
        }
        let irrelevant = |other: &Pattern| other.is_checked() && other.excludes(pattern);
        self.compare_other_names(writer, reader, &irrelevant, pattern.source.len(), &step)
    }

    /// Compares `additionalProperties` or `unevaluatedProperties`. It applies to the names that no evaluator covers.
    fn compare_uncovered(
        &mut self,
        writer: &Objects<'_, 'a>,
        evaluators: &[Place<'a>],
        reader: Place<'a>,
    ) -> Compared {
        let is_lenient = self.is_lenient(writer);
        if is_lenient && reader.node.kinds.is_empty() {
            return Ok(());
        }
        for name in self.declared_names(writer)? {
            if self.covers(evaluators, name)? != Verdict::Yes {
                self.compare_property(writer, name, reader)?;
            }
        }
        if is_lenient && writer.is_open() {
            return Ok(());
        }
        let patterns = with_rules(evaluators).flat_map(|(_, rules)| &rules.patterns);
        let sources = patterns.map(|(pattern, _)| {
            self.budget
                .spend_on(&pattern.source)
                .map(|()| &pattern.source)
        });
        let sources: BTreeSet<&String> = sources.collect::<Result<_, _>>()?;
        let irrelevant = |other: &Pattern| sources.contains(&other.source);
        self.compare_other_names(writer, reader, &irrelevant, 0, &|| OTHER_NAMES.into())
    }

    /// Demands that the reader accepts the values of undeclared names, unless they match an `irrelevant` pattern. That test
    /// reads the pattern and `extra_bytes`.
    fn compare_other_names(
        &mut self,
        writer: &Objects<'_, 'a>,
        reader: Place<'a>,
        irrelevant: &dyn Fn(&Pattern) -> bool,
        extra_bytes: usize,
        step: &dyn Fn() -> String,
    ) -> Compared {
        let mut first_refused = None;
        'parts: for cases in cases_of_other_names(writer) {
            for (pattern, place) in cases {
                let bytes = pattern.map_or(0, |pattern| pattern.source.len() + extra_bytes);
                self.budget.spend(1 + bytes / 16)?;
                if pattern.is_some_and(irrelevant) {
                    continue;
                }
                // Validation lets any value pass an unchecked pattern.
                let place = pattern.is_none_or(Pattern::is_checked).then_some(place);
                let values = ValueSet::of(place, &mut self.budget)?;
                if !self.fits(&values, reader)? {
                    first_refused.get_or_insert(values);
                    continue 'parts;
                }
            }
            return Ok(());
        }
        let any = ValueSet::of([], &mut self.budget)?;
        let values = first_refused.unwrap_or(any);
        if reader.node.kinds.is_empty() {
            let cause = "the writer allows additional properties, and the reader does not";
            return self.mismatch_at(step, || cause.into());
        }
        self.require(&values, reader, step)
    }

    fn compare_dependent_required(
        &mut self,
        writer: &Objects<'_, 'a>,
        reader: &ObjectRules,
    ) -> Compared {
        for (name, needed) in &reader.dependent_required {
            if self.property(writer, name)?.kinds.is_empty() {
                continue;
            }
            let theirs = writer
                .set
                .objects()
                .filter_map(|(_, rules)| rules.dependent_required.get(name));
            let theirs: Vec<_> = theirs.collect();
            for other in needed {
                self.budget
                    .spend(writer.set.steps * (1 + other.len() / 16))?;
                if !writer.set.requires(other) && !theirs.iter().any(|names| names.contains(other))
                {
                    self.mismatch_at(|| field_step(name), || {
                        format!("the reader requires {} with this property, and the writer does not", quoted(other))
                    })?;
                }
            }
        }
        Ok(())
    }

    /// Compares `propertyNames`.
    fn compare_names(&mut self, writer: &ValueSet<'a>, reader: Place<'a>) -> Compared {
        let places = writer
            .objects()
            .filter_map(|(part, rules)| Some(part.at(rules.names?)));
        let names = ValueSet::of(places, &mut self.budget)?.only(Kinds::STRING);
        if self.fits(&names, reader)? {
            return Ok(());
        }
        self.mismatch(|| {
            "the writer allows names that do not fit the reader's propertyNames".into()
        })
    }
}

/// Returns lists of cases. Each property with an undeclared name belongs to at least one case of each list.
fn cases_of_other_names<'a>(
    writer: &Objects<'_, 'a>,
) -> impl Iterator<Item = impl Iterator<Item = Case<'a>>> {
    let own = writer.set.parts.iter().filter_map(|part| {
        let additional = part.node.object.as_ref()?.additional?;
        Some((std::slice::from_ref(part), part.at(additional)))
    });
    let closed = writer
        .closed
        .iter()
        .map(|closed| (closed.evaluators.as_slice(), closed.unevaluated));
    own.chain(closed).map(|(evaluators, last)| {
        let cases = with_rules(evaluators).flat_map(|(place, rules)| {
            let patterns = rules
                .patterns
                .iter()
                .map(|(pattern, link)| (Some(&**pattern), *link));
            let others = rules
                .additional
                .or(rules.unevaluated)
                .map(|link| (None, link));
            patterns
                .chain(others)
                .map(move |(pattern, link)| (pattern, place.at(link)))
        });
        cases.chain([(None, last)])
    })
}

/// Returns the places that have rules for objects.
fn with_rules<'p, 'a: 'p>(
    places: impl IntoIterator<Item = &'p Place<'a>>,
) -> impl Iterator<Item = (Place<'a>, &'a ObjectRules)> {
    places
        .into_iter()
        .filter_map(|place| Some((*place, place.node.object.as_deref()?)))
}

fn unevaluated_properties(place: Place<'_>) -> Option<Link> {
    place.node.object.as_ref()?.unevaluated
}

/// Returns whether a subschema of the first evaluator covers all names.
fn covers_all_names(evaluators: &[Place<'_>]) -> bool {
    with_rules(evaluators.iter().skip(1))
        .any(|(_, rules)| rules.additional.or(rules.unevaluated).is_some())
}
