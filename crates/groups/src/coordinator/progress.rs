//! A group of any type in one form, for the search for the cause of its lag.

use std::sync::Arc;

use super::{GroupCoordinator, GroupFigures};
use crate::api::GroupType;
use crate::codec::assigned_partitions;
use crate::consumer::NamedTopic;

/// The members, offsets and last rebalances of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupProgress {
    /// The group in numbers.
    pub figures: GroupFigures,
    /// Its members.
    pub members: Vec<AssignedMember>,
    /// Topic, partition, committed offset, and the time of the commit in Unix ms.
    pub offsets: Vec<(Arc<str>, i32, i64, i64)>,
    /// The monotonic time of each rebalance in ms, and the number of members afterwards. The oldest is first.
    pub rebalances: Vec<(i64, usize)>,
}

/// A member with its partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AssignedMember {
    /// Its id.
    pub member_id: Arc<str>,
    /// Its `client.id`.
    pub client_id: Arc<str>,
    /// Its address, after a slash.
    pub client_host: Arc<str>,
    /// Its partitions, by topic.
    pub assigned: Vec<(Arc<str>, Vec<i32>)>,
}

impl GroupCoordinator {
    /// The progress of a group, with at most `most` offsets. `None` if it is not here, or still being read.
    pub fn progress(&self, group_id: &str, most: usize) -> Option<GroupProgress> {
        let group = self.groups.get(group_id)?;
        let members = self.assigned_members(group_id, group.group_type())?;
        let offsets = group.offsets.iter().take(most);
        let offsets = offsets.map(|(topic, partition, of)| {
            (topic.clone(), partition, of.offset, of.commit_timestamp_ms)
        });
        Some(GroupProgress {
            figures: GroupFigures::of(group),
            members,
            offsets: offsets.collect(),
            rebalances: group.rebalances.clone(),
        })
    }

    fn assigned_members(&self, id: &str, kind: GroupType) -> Option<Vec<AssignedMember>> {
        let modern = |member_id, client_id, client_host, assigned: Vec<NamedTopic>| {
            let assigned = assigned.into_iter().map(|(_, topic, of)| (topic, of));
            AssignedMember {
                member_id,
                client_id,
                client_host,
                assigned: assigned.collect(),
            }
        };
        Some(match kind {
            GroupType::Consumer => {
                let members = self.describe_consumer_group(id).ok()?.members.into_iter();
                members
                    .map(|it| modern(it.member_id, it.client_id, it.client_host, it.assigned))
                    .collect()
            }
            GroupType::Share => {
                let members = self.describe_share_group(id).ok()?.members.into_iter();
                members
                    .map(|it| modern(it.member_id, it.client_id, it.client_host, it.assigned))
                    .collect()
            }
            GroupType::Streams => {
                self.check_active().ok()?;
                self.groups
                    .get(id)?
                    .streams()?
                    .assigned_members(&*self.topics)
            }
            GroupType::Classic => {
                let members = self.describe_group(id).ok()?.members.into_iter();
                let members = members.map(|it| {
                    // Other clients than consumers store something else here.
                    let assigned = assigned_partitions(&it.assignment).unwrap_or_default();
                    AssignedMember {
                        assigned: assigned
                            .into_iter()
                            .map(|(topic, of)| (topic.into(), of))
                            .collect(),
                        member_id: it.member_id,
                        client_id: it.client_id.into(),
                        client_host: it.client_host.into(),
                    }
                });
                members.collect()
            }
        })
    }
}
