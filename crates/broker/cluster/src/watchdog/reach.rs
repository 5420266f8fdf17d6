//! Chooses the nodes to blame for the links that fail. Pure.
//!
//! *Each failed link between two working nodes has a blamed end, unless most nodes are unreachable.* A dead node sends no
//! reports, so its links count for nothing.

use std::collections::BTreeMap;

use dlog_metadata::verdicts::Sign;

use super::Condition;
use super::compare::{Node, SUSPECT_STALL_MS, UNWELL_MS};

/// A node, and another one that does not answer it.
type Link = (i32, i32);

/// The blamed nodes, with [`Sign::Unreachable`] or [`Sign::Link`].
pub(super) fn blame(nodes: &[Node]) -> BTreeMap<i32, Sign> {
    let (mut failed, mut blamed) = (failed_links(nodes), BTreeMap::new());
    for node in nodes {
        let askers = failed.iter().filter(|(_, to)| *to == node.id).count();
        if 2 * askers >= nodes.len() {
            blamed.insert(node.id, Sign::Unreachable);
        }
    }
    if 2 * blamed.len() > nodes.len() {
        return BTreeMap::new();
    }
    loop {
        failed.retain(|(from, to)| !blamed.contains_key(from) && !blamed.contains_key(to));
        let ends = nodes
            .iter()
            .filter_map(|node| Some((node, other_ends(&failed, node.id).next()?)));
        // The cheapest choice is a node that is degraded already. The dearest one is the controller.
        let chosen = ends.max_by_key(|(node, _)| {
            (
                other_ends(&failed, node.id).count(),
                node.is_degraded(),
                !node.is_controller,
                node.id,
            )
        });
        let Some((node, peer)) = chosen else {
            return blamed;
        };
        blamed.insert(node.id, Sign::Link { peer });
    }
}

/// A node whose workers wait cannot answer, although its links work.
fn failed_links(nodes: &[Node]) -> Vec<Link> {
    let can_answer = |id: &&i32| {
        let node = nodes.iter().find(|node| node.id == **id);
        node.is_some_and(|node| !has_waiting_workers(&node.condition))
    };
    let links = nodes.iter().flat_map(|from| {
        let silent = from.condition.silent.iter().filter(can_answer);
        silent.map(|to| (from.id, *to))
    });
    links.collect()
}

/// Short waits count beside a slow disk. An answer needs a worker several times, so these waits add up.
fn has_waiting_workers(node: &Condition) -> bool {
    node.blocked_ms >= UNWELL_MS || node.blocked_ms > 0 && node.peak_ms >= SUSPECT_STALL_MS
}

fn other_ends(links: &[Link], node: i32) -> impl Iterator<Item = i32> {
    let own = links
        .iter()
        .filter(move |(from, to)| *from == node || *to == node);
    own.map(move |(from, to)| if *from == node { *to } else { *from })
}
