//! The subscriptions of a group: how many members have each topic name and regular expression, and the
//! topics that these match.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Resolved, TopicCatalog, topics::metadata_hash};

/// A regular expression of members. It matches only topics that its principal may see, so the same text can match
/// other topics for another principal.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Expression {
    pub(crate) regex: Arc<str>,
    /// `None` for members that may see all topics, and for each member from a restart until its next heartbeat.
    pub(crate) principal: Option<Arc<str>>,
}

impl Expression {
    /// The expression of members without limits.
    pub(crate) fn unlimited(regex: Arc<str>) -> Self {
        Self {
            regex,
            principal: None,
        }
    }
}

/// The subscriptions of a group.
#[derive(Debug, Default)]
pub(crate) struct Subscriptions {
    names: BTreeMap<Arc<str>, usize>,
    expressions: BTreeMap<Expression, usize>,
    /// The topics that each expression matched, as far as known.
    pub(crate) resolved: BTreeMap<Expression, Resolved>,
}

/// The names sorted, each once. Returns the list of one of the `others` if it is the same: thousands of members with
/// the same subscription then need only one.
pub(crate) fn shared_names<'a>(
    mut names: Vec<String>,
    mut others: impl Iterator<Item = &'a Arc<[Arc<str>]>>,
) -> Arc<[Arc<str>]> {
    names.sort_unstable();
    names.dedup();
    let same = others.find(|other| {
        let other = other.iter().map(|name| &**name);
        other.eq(names.iter().map(String::as_str))
    });
    match same {
        Some(same) => same.clone(),
        None => names.into_iter().map(Arc::from).collect(),
    }
}

fn take_one<K: Borrow<Q> + Ord, Q: Ord + ?Sized>(counts: &mut BTreeMap<K, usize>, key: &Q) -> bool {
    let Some(count) = counts.get_mut(key) else {
        return false;
    };
    *count -= 1;
    let last = *count == 0;
    if last {
        counts.remove(key);
    }
    last
}

impl Subscriptions {
    pub(crate) fn add(&mut self, names: &[Arc<str>], expression: Option<&Expression>) {
        for name in names {
            *self.names.entry(name.clone()).or_default() += 1;
        }
        if let Some(expression) = expression {
            *self.expressions.entry(expression.clone()).or_default() += 1;
        }
    }

    /// Removes a member's subscription. Returns its regular expression if no other member of the principal has it.
    pub(crate) fn remove(
        &mut self,
        names: &[Arc<str>],
        expression: Option<&Expression>,
    ) -> Option<Arc<str>> {
        for name in names {
            take_one(&mut self.names, name);
        }
        let expression = expression?;
        if !take_one(&mut self.expressions, expression) {
            return None;
        }
        self.resolved.remove(expression);
        Some(expression.regex.clone())
    }

    /// Called when the principal of a member with an expression has changed, or is known again after a restart. Until
    /// the expression is matched for it, the last result stays, so that equal results cause no rebalance. Returns
    /// whether the member now reads other topics.
    pub(crate) fn change_principal(&mut self, from: &Expression, to: &Expression) -> bool {
        let Some(before) = self.resolved.get(from) else {
            return false;
        };
        if let Some(now) = self.resolved.get(to) {
            return !now.same_topics(before);
        }
        let outdated = before.outdated();
        self.resolved.insert(to.clone(), outdated);
        false
    }

    /// What a regular expression matches for all principals together, as far as known.
    pub(crate) fn matched_by(&self, regex: &Arc<str>) -> Option<Resolved> {
        self.resolved
            .range(Expression::unlimited(regex.clone())..)
            .take_while(|(expression, _)| expression.regex == *regex)
            .map(|(_, resolved)| resolved.clone())
            .reduce(|all, more| all.and(&more))
    }

    /// All subscribed topic names.
    pub(crate) fn names(&self) -> impl Iterator<Item = &Arc<str>> {
        self.names.keys()
    }

    pub(crate) fn expressions(&self) -> impl Iterator<Item = &Expression> {
        self.expressions.keys()
    }

    pub(crate) fn has_expression(&self, expression: &Expression) -> bool {
        self.expressions.contains_key(expression)
    }

    /// Whether a member is subscribed to the topic.
    pub(crate) fn contains(&self, topic: &str) -> bool {
        self.names.contains_key(topic) || self.resolved.values().any(|resolved| resolved.has(topic))
    }

    /// The metadata hash of the subscribed topics.
    pub(crate) fn metadata_hash(&self, catalog: &dyn TopicCatalog) -> i64 {
        if self.resolved.is_empty() {
            return metadata_hash(catalog, self.names.keys().map(|name| &**name));
        }
        let matched = self.resolved.values().flat_map(Resolved::topics);
        let mut all: BTreeSet<&str> = BTreeSet::new();
        all.extend(self.names.keys().map(|name| &**name).chain(matched));
        metadata_hash(catalog, all.into_iter())
    }
}
