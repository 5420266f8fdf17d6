//! Chooses the nodes for new replicas, by rack and by free space.
//!
//! *A partition never gives up a rack for a node with more free space.*

use std::collections::BTreeSet;

use dlog_metadata::verdicts;

use super::Planner;

impl Planner<'_> {
    /// The nodes that are nearly full or degraded.
    pub(crate) fn avoided(&self) -> BTreeSet<i32> {
        let nodes = self.image.brokers().map(|broker| broker.node_id);
        let degraded = nodes.filter(|node| verdicts::degraded_for(self.image, *node).is_some());
        degraded
            .chain(self.disks.nearly_full.iter().copied())
            .collect()
    }

    /// Extends `existing` to `count` replicas with the first `candidates` in the least used racks. A later candidate replaces one
    /// with a higher `rank`.
    pub(crate) fn choose_replicas(
        &self,
        existing: &[i32],
        candidates: &[i32],
        count: usize,
        rank: &dyn Fn(i32) -> u8,
    ) -> Vec<i32> {
        let mut chosen: Vec<_> = existing.iter().copied().take(count).collect();
        while chosen.len() < count {
            let in_rack_of = |node: &i32| {
                let rack = self.rack(*node);
                chosen
                    .iter()
                    .filter(|it| rack.is_some() && self.rack(**it) == rack)
                    .count()
            };
            let others = candidates
                .iter()
                .copied()
                .filter(|node| !chosen.contains(node));
            let Some(next) = others.min_by_key(in_rack_of) else {
                break;
            };
            chosen.push(next);
        }
        for at in existing.len()..chosen.len() {
            let old = chosen[at];
            let old_rank = rank(old);
            if old_rank == 0 {
                continue;
            }
            let better = candidates
                .iter()
                .copied()
                .filter(|new| rank(*new) < old_rank && self.can_replace(&chosen, old, *new));
            let best = better.min_by_key(|new| rank(*new));
            chosen[at] = best.unwrap_or(old);
        }
        chosen
    }

    /// Whether the replicas are on as many nodes and in as many racks with `new` in the place of `old`.
    pub(crate) fn can_replace(&self, replicas: &[i32], old: i32, new: i32) -> bool {
        let shares_rack = |node| {
            let mut others = replicas.iter().filter(|other| **other != old);
            self.rack(node)
                .is_some_and(|rack| others.any(|other| self.rack(*other) == Some(rack)))
        };
        !replicas.contains(&new) && (shares_rack(old) || !shares_rack(new))
    }

    pub(crate) fn rack(&self, node: i32) -> Option<&str> {
        self.image.broker(node)?.rack.as_deref()
    }
}
