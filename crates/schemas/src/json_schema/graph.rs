//! A compiled schema: one node for each subschema, in a form that is the same for all drafts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::number::Decimal;
use super::pattern::Pattern;
use super::value::Kinds;
use crate::json::Json;

/// The subschemas of a schema and of its imports.
#[derive(Debug)]
pub(super) struct Graph {
    pub nodes: Vec<Node>,
    /// For each node, the node that has its rules. The two differ for a subschema that is only a `$ref`.
    pub targets: Vec<usize>,
    pub root: Link,
}

impl Graph {
    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    pub fn node(&self, link: Link) -> &Node {
        &self.nodes[self.targets[link.0]]
    }

    /// Returns whether a subschema or the target of its `$ref` has a `default`.
    pub fn has_default(&self, link: Link) -> bool {
        self.nodes[link.0].has_default || self.node(link).has_default
    }
}

/// The index of a node in its graph.
///
/// All links are equal. So `==` on nodes of two graphs compares their own rules, and ignores their subschemas.
#[derive(Clone, Copy, Debug)]
pub(super) struct Link(pub usize);

impl Link {
    /// The schema `true`.
    pub const ANYTHING: Self = Self(0);
    /// The schema `false`.
    pub const NOTHING: Self = Self(1);
}

impl PartialEq for Link {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

/// One subschema. A value must obey all its rules.
#[derive(Debug, PartialEq)]
pub(super) struct Node {
    pub kinds: Kinds,
    /// The values of `enum` and `const`.
    pub constants: Option<Constants>,
    pub number: Option<Box<NumberRules>>,
    pub string: Option<Box<StringRules>>,
    pub array: Option<Box<ArrayRules>>,
    pub object: Option<Box<ObjectRules>>,
    pub logic: Vec<Logic>,
    /// The standard meta-schema that the node refers to. Validation does not check its rules.
    pub meta_schema: Option<Box<str>>,
    pub has_default: bool,
    /// All links of the rules. Equal nodes list them in the same order.
    pub children: Vec<Link>,
    /// The steps of one pass over the rules, without the subschemas.
    pub weight: Weight,
}

/// A number of steps. All weights are equal, because annotations may change them.
#[derive(Clone, Copy, Debug)]
pub(super) struct Weight(pub usize);

impl PartialEq for Weight {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Node {
    /// Returns a node that accepts all values of these kinds.
    pub const fn new(kinds: Kinds) -> Self {
        Self {
            kinds,
            constants: None,
            number: None,
            string: None,
            array: None,
            object: None,
            logic: Vec::new(),
            meta_schema: None,
            has_default: false,
            children: Vec::new(),
            weight: Weight(1),
        }
    }

    /// Returns whether the node has rules besides its logic.
    pub fn has_own_rules(&self) -> bool {
        self.kinds != Kinds::ALL
            || self.constants.is_some()
            || self.number.is_some()
            || self.string.is_some()
            || self.array.is_some()
            || self.object.is_some()
            || self.meta_schema.is_some()
    }

    /// Returns whether other schemas apply to the value itself.
    pub fn applies_other_schemas(&self) -> bool {
        !self.logic.is_empty() || self.meta_schema.is_some()
    }

    pub fn accepts_anything(&self) -> bool {
        !self.has_own_rules() && self.logic.is_empty()
    }
}

/// Values by their [canonical](super::value::canonical) text.
#[derive(Debug)]
pub(super) struct Constants {
    pub values: BTreeMap<String, Json>,
    /// The kinds of the values.
    pub kinds: Kinds,
}

impl PartialEq for Constants {
    fn eq(&self, other: &Self) -> bool {
        self.values.keys().eq(other.values.keys())
    }
}

/// A rule that applies subschemas to the value itself.
#[derive(Debug, PartialEq)]
pub(super) enum Logic {
    /// A `$ref`, or one member of `allOf`.
    Also(Link),
    AnyOf(Vec<Link>),
    OneOf(Vec<Link>),
    Not(Link),
    /// The subschemas of `if`, `then` and `else`.
    If([Link; 3]),
    /// A subschema for objects that have this property.
    Dependent(String, Link),
}

impl Logic {
    pub fn links(&self) -> &[Link] {
        match self {
            Self::Also(link) | Self::Not(link) | Self::Dependent(_, link) => {
                std::slice::from_ref(link)
            }
            Self::AnyOf(links) | Self::OneOf(links) => links,
            Self::If(links) => links,
        }
    }
}

/// The allowed numbers of characters, items or properties.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Counts {
    pub min: usize,
    pub max: usize,
}

impl Default for Counts {
    fn default() -> Self {
        Self {
            min: 0,
            max: usize::MAX,
        }
    }
}

impl Counts {
    pub fn contains(self, count: usize) -> bool {
        (self.min..=self.max).contains(&count)
    }

    pub fn is_empty(self) -> bool {
        self.min > self.max
    }

    pub fn intersection(self, other: Self) -> Self {
        Self {
            min: self.min.max(other.min),
            max: self.max.min(other.max),
        }
    }
}

/// The side of the numbers that a bound limits.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Side {
    Lower,
    Upper,
}

#[derive(Debug, PartialEq)]
pub(super) struct Bound {
    pub side: Side,
    pub limit: Decimal,
    pub exclusive: bool,
}

impl Bound {
    pub fn allows(&self, number: &Decimal) -> bool {
        match self.side {
            _ if *number == self.limit => !self.exclusive,
            Side::Lower => *number > self.limit,
            Side::Upper => *number < self.limit,
        }
    }

    /// Returns whether `other` allows all numbers that this bound allows.
    pub fn implies(&self, other: &Self) -> bool {
        self.side == other.side
            && (other.allows(&self.limit) || (self.exclusive && self.limit == other.limit))
    }

    /// Returns whether no number obeys both bounds.
    pub fn contradicts(&self, other: &Self) -> bool {
        self.side != other.side && !(self.allows(&other.limit) && other.allows(&self.limit))
    }

    pub fn keyword(&self) -> &'static str {
        match (self.side, self.exclusive) {
            (Side::Lower, false) => "minimum",
            (Side::Lower, true) => "exclusiveMinimum",
            (Side::Upper, false) => "maximum",
            (Side::Upper, true) => "exclusiveMaximum",
        }
    }
}

#[derive(Debug, Default, PartialEq)]
pub(super) struct NumberRules {
    pub bounds: Vec<Bound>,
    pub multiple_of: Option<Decimal>,
}

#[derive(Debug, Default, PartialEq)]
pub(super) struct StringRules {
    pub length: Counts,
    pub pattern: Option<Arc<Pattern>>,
    /// The value of `format`. Validation does not check it.
    pub format: Option<String>,
}

#[derive(Debug, Default, PartialEq)]
pub(super) struct ArrayRules {
    pub length: Counts,
    pub unique: bool,
    /// The subschemas of the first items.
    pub prefix: Vec<Link>,
    /// The subschema of the items after the prefix.
    pub rest: Option<Link>,
    /// A subschema, and the number of items that must fit it.
    pub contains: Option<(Link, Counts)>,
    /// `unevaluatedItems`. It is `None` if `rest` can say the same.
    pub unevaluated: Option<Link>,
}

impl ArrayRules {
    pub fn item(&self, index: usize) -> Option<Link> {
        self.prefix.get(index).copied().or(self.rest)
    }
}

#[derive(Debug, Default, PartialEq)]
pub(super) struct ObjectRules {
    pub size: Counts,
    pub required: BTreeSet<String>,
    /// For a property, the other properties that must be present with it.
    pub dependent_required: BTreeMap<String, BTreeSet<String>>,
    pub properties: BTreeMap<String, Link>,
    pub patterns: Vec<(Arc<Pattern>, Link)>,
    /// The subschema of the properties that neither `properties` nor `patterns` covers.
    pub additional: Option<Link>,
    /// `unevaluatedProperties`. It is `None` if `additional` can say the same.
    pub unevaluated: Option<Link>,
    /// `propertyNames`.
    pub names: Option<Link>,
}

/// The answer to whether a value fits. It is `Maybe` if it depends on a rule that is not checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    No,
    Maybe,
    Yes,
}
