//! Finds subschemas that have not changed. They are compatible, also if no other rule can prove it.

use std::collections::HashMap;

use super::value_set::Place;
use crate::budget::{Budget, Exhausted};
use crate::json_schema::graph::Logic;

/// The steps of remembering one pair.
const STEPS_PER_PAIR: usize = 4;

type Pair<'a> = (Place<'a>, Place<'a>);

#[derive(Default)]
pub(super) struct Sameness<'a> {
    known: HashMap<Pair<'a>, bool>,
}

impl<'a> Sameness<'a> {
    /// Returns whether two nodes have equal rules, and so have all pairs of their subschemas.
    pub fn same(
        &mut self,
        first: Place<'a>,
        second: Place<'a>,
        budget: &mut Budget,
    ) -> Result<bool, Exhausted> {
        budget.spend(1)?;
        let root = (first, second);
        if let Some(known) = self.known.get(&root) {
            return Ok(*known);
        }
        // All reachable pairs count as the same at first. Then each difference spreads to the pairs that contain it.
        let mut parents: HashMap<Pair<'a>, Vec<Pair<'a>>> = HashMap::new();
        let (mut unvisited, mut different) = (vec![root], Vec::new());
        while let Some(pair) = unvisited.pop() {
            if let Some(known) = self.known.get(&pair) {
                different.extend((!known).then_some(pair));
                continue;
            }
            let (first, second) = (pair.0.node, pair.1.node);
            budget.spend(STEPS_PER_PAIR + first.weight.0.min(second.weight.0))?;
            let equal = first == second;
            self.known.insert(pair, equal);
            if !equal {
                different.push(pair);
                continue;
            }
            budget.spend(STEPS_PER_PAIR * first.children.len())?;
            for (left, right) in first.children.iter().zip(&second.children) {
                let child = (pair.0.at(*left), pair.1.at(*right));
                parents.entry(child).or_default().push(pair);
                unvisited.push(child);
            }
        }
        while let Some(pair) = different.pop() {
            self.known.insert(pair, false);
            different.extend(parents.remove(&pair).unwrap_or_default());
        }
        Ok(self.known[&root])
    }

    /// Returns whether two rules are the same. Each comes with its node.
    pub fn same_logic(
        &mut self,
        (first_owner, first): (Place<'a>, &Logic),
        (second_owner, second): (Place<'a>, &Logic),
        budget: &mut Budget,
    ) -> Result<bool, Exhausted> {
        budget.spend(1 + first.links().len().min(second.links().len()) / 16)?;
        if first != second {
            return Ok(false);
        }
        for (left, right) in first.links().iter().zip(second.links()) {
            if !self.same(first_owner.at(*left), second_owner.at(*right), budget)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
