//! The assignor of share groups, which has the name of Kafka's `simple`. It assigns every partition to every subscriber, so that
//! any idle member can fetch any record. Kafka's gives each partition to as few members as possible.
//!
//! Above [`MAX_ASSIGNMENTS`], each partition gets only some members. All members then get about the same number of partitions, and
//! as few as possible move. If all members have the same subscription, the partitions of all topics are distributed together,
//! otherwise topic by topic.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use uuid::Uuid;

use crate::modern::{Assignment, TopicIdPartition};

/// The number of members times partitions up to which all members share all partitions. Each such pair is stored, and is checked in
/// each fetch of the member.
pub(super) const MAX_ASSIGNMENTS: usize = 50_000;

/// A member as the assignor sees it.
#[derive(Debug)]
pub(super) struct Candidate<'a> {
    pub(super) id: &'a Arc<str>,
    /// Subscribed topics.
    pub(super) topics: BTreeSet<Uuid>,
    /// Its present target assignment.
    pub(super) current: &'a Assignment,
}

/// Assigns `parts`, which must ascend, to the members. A member gets only partitions of topics to which it
/// is subscribed.
pub(super) fn assign(
    members: &[Candidate<'_>],
    parts: &[TopicIdPartition],
    max_assignments: usize,
) -> BTreeMap<Arc<str>, Assignment> {
    let wanted_sharing = max_assignments / parts.len().max(1);
    let mut dealt: Vec<Vec<TopicIdPartition>> = vec![Vec::new(); members.len()];
    let is_uniform = members
        .windows(2)
        .all(|pair| pair[0].topics == pair[1].topics);
    if is_uniform {
        let asks = |part: &&TopicIdPartition| {
            let first = members.first();
            first.is_some_and(|m| m.topics.contains(&part.0))
        };
        let pool: Vec<TopicIdPartition> = parts.iter().filter(asks).copied().collect();
        let everybody: Vec<usize> = (0..members.len()).collect();
        deal(members, &everybody, &pool, wanted_sharing, &mut dealt);
    } else {
        for pool in parts.chunk_by(|a, b| a.0 == b.0) {
            let asks = |at: &usize| members[*at].topics.contains(&pool[0].0);
            let readers: Vec<usize> = (0..members.len()).filter(asks).collect();
            deal(members, &readers, pool, wanted_sharing, &mut dealt);
        }
    }
    let mut assigned = BTreeMap::new();
    for (member, parts) in members.iter().zip(dealt) {
        assigned.insert(member.id.clone(), parts.into_iter().collect());
    }
    assigned
}

/// Distributes the partitions of `pool` to the members in `readers`. Each partition gets `wanted_sharing` members if there are
/// that many, and more if some members would otherwise get no partition.
fn deal(
    members: &[Candidate<'_>],
    readers: &[usize],
    pool: &[TopicIdPartition],
    wanted_sharing: usize,
    dealt: &mut [Vec<TopicIdPartition>],
) {
    if readers.is_empty() || pool.is_empty() {
        return;
    }
    if wanted_sharing >= readers.len() {
        for &reader in readers {
            dealt[reader].extend_from_slice(pool);
        }
        return;
    }
    // How many members share a partition, and how many partitions each of them has then.
    let sharing = readers.len().div_ceil(pool.len()).max(wanted_sharing);
    let total = sharing * pool.len();
    let quota = |nth: usize| {
        (total * (nth + 1)).div_ceil(readers.len()) - (total * nth).div_ceil(readers.len())
    };
    let mut left: Vec<usize> = (0..readers.len()).map(quota).collect();
    let mut holders: Vec<BTreeSet<usize>> = vec![BTreeSet::new(); pool.len()];
    // Members keep partitions that they have, up to their share.
    for (nth, &reader) in readers.iter().enumerate() {
        for part in members[reader].current.iter() {
            if left[nth] == 0 {
                break;
            }
            if let Ok(at) = pool.binary_search(&part)
                && holders[at].len() < sharing
            {
                holders[at].insert(nth);
                left[nth] -= 1;
            }
        }
    }
    // Every partition gets its first member before any gets its second.
    let mut turn = 0;
    for round in 1..=sharing {
        for held in &mut holders {
            if held.len() >= round {
                continue;
            }
            let next = (turn..turn + readers.len())
                .map(|nth| nth % readers.len())
                .find(|nth| left[*nth] > 0 && !held.contains(nth));
            if let Some(nth) = next {
                held.insert(nth);
                left[nth] -= 1;
                turn = nth + 1;
            }
        }
    }
    for (part, held) in pool.iter().zip(holders) {
        for nth in held {
            dealt[readers[nth]].push(*part);
        }
    }
}

#[cfg(test)]
mod tests {
    use dlog_disk::SplitMix;

    use super::*;

    fn names(count: usize) -> Vec<Arc<str>> {
        (0..count).map(|at| format!("m{at:03}").into()).collect()
    }

    #[test]
    fn all_partitions_are_assigned_evenly_to_subscribers() {
        for first in 0..3_000_u64 {
            let mut random = SplitMix(first);
            let count = 1 + random.index(9);
            let topics: Vec<Uuid> = (1..=3).map(Uuid::from_u128).collect();
            let ids = names(count);
            let is_uniform = random.index(2) == 0;
            let mut before: BTreeMap<Arc<str>, Assignment> = BTreeMap::new();
            let mut sizes = [0; 3];
            for _ in 0..4 {
                for size in &mut sizes {
                    *size += random.index(4);
                }
                let parts: Vec<TopicIdPartition> = topics
                    .iter()
                    .zip(sizes)
                    .flat_map(|(id, size)| (0..size as i32).map(move |part| (*id, part)))
                    .collect();
                let nothing = Assignment::new();
                let mut members = Vec::new();
                for id in &ids {
                    if !is_uniform && random.index(4) == 0 {
                        continue;
                    }
                    let mut asked = topics.clone();
                    asked.retain(|_| is_uniform || random.index(3) != 0);
                    members.push(Candidate {
                        id,
                        topics: asked.into_iter().collect(),
                        current: before.get(id).unwrap_or(&nothing),
                    });
                }
                for max_assignments in [20, MAX_ASSIGNMENTS] {
                    let shared = assign(&members, &parts, max_assignments);
                    for (member, part) in members
                        .iter()
                        .flat_map(|m| parts.iter().map(move |p| (m, p)))
                    {
                        let is_subscribed = member.topics.contains(&part.0);
                        let is_read = shared.values().any(|has| has.contains(part));
                        assert!(is_read || !is_subscribed, "seed {first}: {part:?}");
                        if members.len() * parts.len() <= max_assignments {
                            assert_eq!(
                                shared[member.id].contains(part),
                                is_subscribed,
                                "seed {first}"
                            );
                        }
                    }
                }
                let after = assign(&members, &parts, 0);
                assert_eq!(after.len(), members.len(), "seed {first}");
                for part in &parts {
                    let asked = members.iter().any(|m| m.topics.contains(&part.0));
                    let read = after.values().any(|has| has.contains(part));
                    assert_eq!(asked, read, "seed {first}: {part:?}");
                }
                for member in &members {
                    let has = &after[member.id];
                    assert!(
                        has.iter().all(|part| member.topics.contains(&part.0)),
                        "seed {first}"
                    );
                }
                if is_uniform {
                    let loads = after.values().map(Assignment::len);
                    let (least, most) = (loads.clone().min().unwrap(), loads.max().unwrap());
                    assert!(most - least <= 1, "seed {first}: {least} to {most}");
                }
                let again: Vec<Candidate<'_>> = members
                    .iter()
                    .map(|member| Candidate {
                        id: member.id,
                        topics: member.topics.clone(),
                        current: &after[member.id],
                    })
                    .collect();
                assert_eq!(
                    assign(&again, &parts, 0),
                    after,
                    "seed {first}: nothing moves"
                );
                before = after;
            }
        }
    }
}
