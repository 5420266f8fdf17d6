//! The uniform assignor, for members with the same subscription: each keeps its partitions up to its share,
//! and the others are distributed.

use std::collections::HashSet;

use uuid::Uuid;

use super::{Assigned, Spec};

type TopicIdPartition = (Uuid, i32);

pub(super) fn assign(spec: &Spec<'_>) -> Assigned {
    let Some(first) = spec.members.first() else {
        return Assigned::new();
    };
    let all: Vec<TopicIdPartition> = first
        .topics
        .iter()
        .flat_map(|&topic| spec.topics[topic].parts())
        .collect();
    let valid: HashSet<TopicIdPartition> = all.iter().copied().collect();
    let members = spec.members.len();
    let (share, mut extra) = (all.len() / members, all.len() % members);

    // If the partitions cannot be divided evenly, some members get one more: those that have more than
    // their share now.
    let mut taken: HashSet<TopicIdPartition> = HashSet::with_capacity(all.len());
    let mut kept: Vec<Vec<TopicIdPartition>> = Vec::with_capacity(members);
    for member in &spec.members {
        let mut has: Vec<TopicIdPartition> = member
            .current
            .iter()
            .filter(|part| valid.contains(part) && !taken.contains(part))
            .collect();
        let keeps_one_more = has.len() > share && extra > 0;
        extra -= usize::from(keeps_one_more);
        has.truncate(share + usize::from(keeps_one_more));
        taken.extend(has.iter().copied());
        kept.push(has);
    }

    let mut free = all.into_iter().filter(|part| !taken.contains(part));
    // Distribute one at a time, so that adjacent partitions go to different members.
    let mut waiting: Vec<usize> = (0..members)
        .filter(|&index| kept[index].len() < share)
        .collect();
    while !waiting.is_empty() {
        waiting.retain(|&index| {
            kept[index].extend(free.next());
            kept[index].len() < share
        });
    }
    // The number of remaining partitions is lower than the number of members with exactly their share.
    for has in &mut kept {
        if has.len() == share {
            has.extend(free.next());
        }
    }
    let mut assigned = Assigned::new();
    for (member, parts) in spec.members.iter().zip(kept) {
        assigned.insert(member.id.clone(), parts.into_iter().collect());
    }
    assigned
}
