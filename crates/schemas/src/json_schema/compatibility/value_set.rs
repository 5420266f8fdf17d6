//! Sets of values, described by the subschemas that all of them fit.

use std::collections::HashSet;
use std::hash::{Hash, Hasher};
use std::ptr;

use crate::budget::{Budget, Exhausted};
use crate::json_schema::graph::{
    ArrayRules, Bound, Constants, Counts, Graph, Link, Logic, Node, ObjectRules, StringRules,
};
use crate::json_schema::value::Kinds;

/// A node of the reader or of the writer. Places are equal if they have the same address.
#[derive(Clone, Copy)]
pub(super) struct Place<'a> {
    pub graph: &'a Graph,
    pub node: &'a Node,
}

impl<'a> Place<'a> {
    pub fn root(graph: &'a Graph) -> Self {
        let node = graph.node(graph.root);
        Self { graph, node }
    }

    /// Follows a link of this node.
    pub fn at(self, link: Link) -> Self {
        let node = self.graph.node(link);
        Self { node, ..self }
    }
}

impl PartialEq for Place<'_> {
    fn eq(&self, other: &Self) -> bool {
        ptr::eq(self.node, other.node)
    }
}

impl Eq for Place<'_> {}

impl Hash for Place<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        ptr::hash(self.node, state);
    }
}

/// The values that have one of the `kinds` and fit all `parts`.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct ValueSet<'a> {
    pub kinds: Kinds,
    /// With each part, the list has the targets of its `$ref` and the members of its `allOf`.
    pub parts: Vec<Place<'a>>,
    /// For some `anyOf` and `oneOf` of the parts, the index of the alternative that is a part too.
    choices: Vec<(*const Logic, usize)>,
    /// The steps of one pass over the parts and their logic.
    pub steps: usize,
}

impl<'a> ValueSet<'a> {
    /// Returns the values that fit all places.
    pub fn of(
        places: impl IntoIterator<Item = Place<'a>>,
        budget: &mut Budget,
    ) -> Result<Self, Exhausted> {
        let all = Self {
            kinds: Kinds::ALL,
            parts: Vec::new(),
            choices: Vec::new(),
            steps: 1,
        };
        all.and(places, budget)
    }

    /// Returns the values of this set that also fit all places.
    pub fn and(
        &self,
        places: impl IntoIterator<Item = Place<'a>>,
        budget: &mut Budget,
    ) -> Result<Self, Exhausted> {
        let mut set = self.clone();
        let mut known: HashSet<Place<'a>> = self.parts.iter().copied().collect();
        let mut places: Vec<_> = places.into_iter().collect();
        budget.spend(places.len())?;
        while let Some(place) = places.pop() {
            if place.node.accepts_anything() || !known.insert(place) {
                continue;
            }
            set.parts.push(place);
            set.steps += 1 + place.node.logic.len();
            set.kinds = set.kinds & possible_kinds(place.node);
            for logic in &place.node.logic {
                if let Logic::Also(link) = logic {
                    places.push(place.at(*link));
                }
            }
        }
        budget.spend(4 * set.steps)?;
        Ok(set)
    }

    /// Returns the values of this set that have one of the kinds.
    pub fn only(&self, kinds: Kinds) -> Self {
        let kinds = self.kinds & kinds;
        Self {
            kinds,
            ..self.clone()
        }
    }

    /// Returns the values of this set that fit one alternative of a part.
    pub fn choose(
        &self,
        owner: Place<'a>,
        logic: &'a Logic,
        index: usize,
        budget: &mut Budget,
    ) -> Result<Self, Exhausted> {
        budget.spend(self.choices.len() * self.choices.len() / 16)?;
        let mut set = self.and([owner.at(logic.links()[index])], budget)?;
        set.choices.push((logic, index));
        Ok(set)
    }

    /// Returns the index of the chosen alternative.
    pub fn choice(&self, logic: &Logic) -> Option<usize> {
        let found = self
            .choices
            .iter()
            .find(|(other, _)| ptr::eq(*other, logic));
        found.map(|(_, index)| *index)
    }

    /// Returns the logic of all parts, each with its part.
    pub fn logic(&self) -> impl Iterator<Item = (Place<'a>, &'a Logic)> {
        let of_part = |&part: &Place<'a>| part.node.logic.iter().map(move |logic| (part, logic));
        self.parts.iter().flat_map(of_part)
    }

    /// Returns each `anyOf` and `oneOf` without a chosen alternative.
    pub fn open_alternatives(&self) -> impl Iterator<Item = (Place<'a>, &'a Logic)> {
        self.logic().filter(|(_, logic)| {
            matches!(logic, Logic::AnyOf(_) | Logic::OneOf(_)) && self.choice(logic).is_none()
        })
    }

    /// Returns the shortest `enum` of the parts. It has all values of the set.
    pub fn constants(&self) -> Option<&'a Constants> {
        let all = self
            .parts
            .iter()
            .filter_map(|part| part.node.constants.as_ref());
        all.min_by_key(|constants| constants.values.len())
    }

    pub fn bounds(&self) -> impl Iterator<Item = &'a Bound> {
        let rules = self
            .parts
            .iter()
            .filter_map(|part| part.node.number.as_deref());
        rules.flat_map(|rules| &rules.bounds)
    }

    pub fn strings(&self) -> impl Iterator<Item = &'a StringRules> {
        self.parts
            .iter()
            .filter_map(|part| part.node.string.as_deref())
    }

    pub fn arrays(&self) -> impl Iterator<Item = (Place<'a>, &'a ArrayRules)> {
        self.parts
            .iter()
            .filter_map(|&part| Some((part, part.node.array.as_deref()?)))
    }

    pub fn objects(&self) -> impl Iterator<Item = (Place<'a>, &'a ObjectRules)> {
        self.parts
            .iter()
            .filter_map(|&part| Some((part, part.node.object.as_deref()?)))
    }

    pub fn string_length(&self) -> Counts {
        let lengths = self.strings().map(|rules| rules.length);
        lengths.fold(Counts::default(), Counts::intersection)
    }

    pub fn array_length(&self) -> Counts {
        let lengths = self.arrays().map(|(part, rules)| {
            let closed = rules
                .rest
                .is_some_and(|rest| part.at(rest).node.kinds.is_empty());
            let max = if closed {
                rules.prefix.len()
            } else {
                usize::MAX
            };
            rules.length.intersection(Counts { min: 0, max })
        });
        lengths.fold(Counts::default(), Counts::intersection)
    }

    pub fn object_size(&self) -> Counts {
        let sizes = self.objects().map(|(_, rules)| Counts {
            min: rules.size.min.max(rules.required.len()),
            max: rules.size.max,
        });
        sizes.fold(Counts::default(), Counts::intersection)
    }

    /// Returns whether all objects of the set have this property.
    pub fn requires(&self, name: &str) -> bool {
        self.objects()
            .any(|(_, rules)| rules.required.contains(name))
    }
}

/// Returns the kinds that the node's own rules leave.
pub(super) fn possible_kinds(node: &Node) -> Kinds {
    let mut kinds = node.kinds;
    if let Some(constants) = &node.constants {
        kinds = kinds & constants.kinds;
    }
    let divisor = node
        .number
        .as_ref()
        .and_then(|rules| rules.multiple_of.as_ref());
    if divisor.is_some_and(|divisor| divisor.is_integer()) {
        kinds = kinds - Kinds::FRACTION;
    }
    kinds
}
