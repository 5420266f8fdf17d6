//! Counts the pairs of features that have met on one topic.
//!
//! A feature counts for a topic only if it had an effect there: tiering must have offloaded a record, and compaction must have
//! removed one. Features of whole servers, such as `secure` and `journal`, count for all topics. A mirrored or restored topic
//! keeps the features of its original.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::{Feature, Features};

/// The number of runs in which each pair has met.
#[derive(Debug, Default)]
pub struct Pairs(BTreeMap<(Feature, Feature), u64>);

/// The pairs in a set. Accidents and corrupt reads have topics of their own, and `Changes` only enables other features.
fn pairs_in(features: Features) -> impl Iterator<Item = (Feature, Feature)> {
    let is_counted = |it: &Feature| {
        !matches!(
            it,
            Feature::Accidents | Feature::CorruptReads | Feature::Changes
        )
    };
    let counted = features.iter().filter(is_counted);
    counted.clone().flat_map(move |one| {
        let later = counted.clone().filter(move |other| one < *other);
        later.map(move |other| (one, other))
    })
}

impl Pairs {
    /// Adds a run. Each set has the features that had an effect on one of its topics.
    pub fn add(&mut self, topics: impl IntoIterator<Item = Features>) {
        for pair in BTreeSet::from_iter(topics.into_iter().flat_map(pairs_in)) {
            *self.0.entry(pair).or_default() += 1;
        }
    }
}

impl fmt::Display for Pairs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all: Vec<_> = pairs_in(Feature::all().collect()).collect();
        let (met, possible) = (self.0.len(), all.len());
        write!(f, "{met} of {possible} pairs of features met on one topic")?;
        if let Some(((one, other), runs)) = self.0.iter().min_by_key(|(_, runs)| **runs) {
            write!(f, "; the rarest is {one} with {other} (runs: {runs})")?;
        }
        let mut missing = BTreeMap::<_, Features>::new();
        for (one, other) in all.into_iter().filter(|it| !self.0.contains_key(it)) {
            missing.entry(one).or_default().extend([other]);
        }
        let mut lines = missing.iter();
        lines.try_for_each(|(one, others)| write!(f, "\n  {one} never met {others}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn features_on_different_topics_have_not_met() {
        let all_but = |left_out| Feature::all().filter(|it| *it != left_out).collect();
        let mut pairs = Pairs::default();
        pairs.add([all_but(Feature::Mirror), all_but(Feature::Moves)]);
        let text = pairs.to_string();
        let missing: Vec<_> = text.lines().skip(1).collect();
        assert_eq!(missing, ["  mirror never met moves"]);
        assert!(pairs.0.values().all(|runs| *runs == 1));
    }
}
