//! Chooses the voters of the metadata quorum: a pure function.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use dlog_controller::VoterId;

/// The smallest number of voters that survives a failure. Two voters are less available than one.
const MIN_VOTERS: usize = 3;

/// A member of the quorum that may vote.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Candidate<'a> {
    pub(crate) id: VoterId,
    pub(crate) rack: Option<&'a str>,
    /// It responds, has caught up, and is neither degraded nor being removed.
    pub(crate) is_healthy: bool,
}

/// The next voters, if they should change. `candidates` has the voters that are not lost, and the other healthy members.
///
/// The number of voters is the greatest odd number up to `limit` for which there are candidates. An even number would survive no
/// more failures. The controller always stays a voter.
pub(crate) fn next_voters(
    voters: &BTreeSet<VoterId>,
    candidates: &[Candidate<'_>],
    controller: VoterId,
    limit: usize,
) -> Option<BTreeSet<VoterId>> {
    let available = candidates.len().min(limit);
    let count = available.saturating_sub(1) | 1;
    if count < MIN_VOTERS {
        return None;
    }
    let mut chosen: Vec<Candidate<'_>> = Vec::new();
    while chosen.len() < count {
        let is_free = |it: &&Candidate<'_>| chosen.iter().all(|other| other.id != it.id);
        let next = candidates.iter().filter(is_free).min_by_key(|it| {
            let preferred = (it.id == controller, it.is_healthy);
            let is_new = !voters.contains(&it.id);
            (Reverse(preferred), in_rack(&chosen, it), is_new, it.id)
        });
        chosen.push(*next?);
    }
    let mut current = candidates.to_vec();
    current.retain(|it| voters.contains(&it.id));
    let is_complete = current.len() == voters.len() && voters.len() == count;
    // A voter that is down for a short time keeps its vote.
    let spreads =
        current.iter().all(|it| it.is_healthy) && largest_rack(&chosen) < largest_rack(&current);
    (!is_complete || spreads).then(|| {
        let mut next = BTreeSet::new();
        next.extend(chosen.iter().map(|it| it.id));
        next
    })
}

/// The number of these voters in the rack of a candidate. A node without a rack shares none.
fn in_rack(voters: &[Candidate<'_>], candidate: &Candidate<'_>) -> usize {
    let shares = |it: &&Candidate<'_>| it.rack.is_some() && it.rack == candidate.rack;
    voters.iter().filter(shares).count()
}

/// The number of these voters that the failure of one rack can stop.
fn largest_rack(voters: &[Candidate<'_>]) -> usize {
    let sizes = voters.iter().map(|it| in_rack(voters, it));
    sizes.fold(1, usize::max)
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn id(node: i32) -> VoterId {
        VoterId {
            node,
            directory: Uuid::from_u128(9),
        }
    }

    /// `nodes` has one character for each node from 1 on: its rack, `-` for none, `?` if it is down, or a space if it is lost. The
    /// first voter is the controller.
    fn next(voters: &[i32], nodes: &str, limit: usize) -> Option<Vec<i32>> {
        let candidates = (1..).zip(nodes.split_inclusive(|_| true));
        let candidates = candidates.filter(|(_, it)| *it != " ");
        let candidates: Vec<_> = candidates
            .map(|(node, it)| Candidate {
                id: id(node),
                rack: (!"-?".contains(it)).then_some(it),
                is_healthy: it != "?",
            })
            .collect();
        let current = voters.iter().copied().map(id).collect();
        let next = next_voters(&current, &candidates, id(voters[0]), limit)?;
        Some(next.iter().map(|it| it.node).collect())
    }

    #[test]
    fn the_number_of_voters_is_odd_and_follows_the_cluster() {
        assert_eq!(next(&[1], "--", 5), None);
        assert_eq!(next(&[4], "----", 5), Some(vec![1, 2, 4]));
        assert_eq!(next(&[1, 2, 3], "----", 5), None);
        assert_eq!(next(&[1, 2, 3], "------", 5), Some(vec![1, 2, 3, 4, 5]));
        assert_eq!(next(&[1, 2, 3], "------", 3), None);
        assert_eq!(next(&[5, 1, 2, 3, 4], "?----", 3), Some(vec![2, 3, 5]));
    }

    #[test]
    fn only_a_lost_voter_is_replaced() {
        assert_eq!(next(&[1, 2, 3], "-?--", 5), None);
        assert_eq!(next(&[1, 2, 3], "- -", 5), None);
        assert_eq!(next(&[1, 2, 3], "- --", 5), Some(vec![1, 3, 4]));
        assert_eq!(next(&[1, 2, 3, 4, 5], "-  --", 5), Some(vec![1, 4, 5]));
    }

    #[test]
    fn voters_spread_over_racks_and_then_stay() {
        let racks = "aaabbbccc";
        assert_eq!(next(&[1, 2, 3], racks, 3), Some(vec![1, 4, 7]));
        assert_eq!(next(&[1, 2, 3, 4, 5], racks, 5), Some(vec![1, 2, 4, 5, 7]));
        assert_eq!(next(&[2, 3, 6, 8, 9], racks, 5), None);
    }
}
