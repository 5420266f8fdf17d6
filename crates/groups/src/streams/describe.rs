//! The views of a streams group: StreamsGroupDescribe, the endpoints for interactive queries, and the members' partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use dlog_protocol::newer::streams::{
    DescribedGroup, DescribedMember, DescribedSubtopology, DescribedTopology, Endpoint,
    EndpointPartitions, InternalTopic, TopicPartitions, Topology,
};

use super::layout::partitions_of;
use super::member::Member;
use super::tasks::{Role, lists};
use super::{StreamsGroup, assignor};
use crate::coordinator::AssignedMember;
use crate::modern::TopicCatalog;

impl StreamsGroup {
    pub(crate) fn description(&self, topics: &dyn TopicCatalog) -> DescribedGroup {
        let topology = self.topology.as_ref().map(|it| &it.value);
        DescribedGroup {
            group_id: self.id.to_string(),
            state: self.state().as_str().to_owned(),
            group_epoch: self.target.group_epoch,
            assignment_epoch: self.target.assignment_epoch,
            topology: topology.map(|it| self.described_topology(it, topics)),
            members: self.members.values().map(|it| self.described(it)).collect(),
            assignor: Some(assignor::NAME.to_owned()),
            ..DescribedGroup::default()
        }
    }

    /// The internal topics of a ready group have their real numbers of partitions.
    fn described_topology(
        &self,
        topology: &Topology,
        topics: &dyn TopicCatalog,
    ) -> DescribedTopology {
        let sized = |all: &[InternalTopic]| {
            let mut all = all.to_vec();
            if self.basis.is_ready {
                for topic in &mut all {
                    topic.partitions =
                        partitions_of(topics, &topic.name).unwrap_or(topic.partitions);
                }
            }
            all
        };
        let parts = topology
            .subtopologies
            .iter()
            .map(|it| DescribedSubtopology {
                id: it.id.clone(),
                source_topics: it.source_topics.clone(),
                repartition_sinks: it.repartition_sinks.clone(),
                changelogs: sized(&it.changelogs),
                repartition_sources: sized(&it.repartition_sources),
            });
        DescribedTopology {
            epoch: topology.epoch,
            subtopologies: Some(parts.collect()),
        }
    }

    fn described(&self, member: &Member) -> DescribedMember {
        let metadata = member.metadata.clone();
        DescribedMember {
            member_id: member.id.to_string(),
            member_epoch: member.epoch,
            instance_id: metadata.instance_id,
            rack_id: metadata.rack_id,
            client_id: metadata.client_id,
            client_host: metadata.client_host,
            topology_epoch: metadata.topology_epoch,
            process_id: metadata.process_id,
            endpoint: metadata.endpoint,
            client_tags: metadata.client_tags,
            task_offsets: member.task_offsets.clone(),
            task_end_offsets: member.task_end_offsets.clone(),
            assignment: lists(&member.assigned),
            target: self.target.get(&member.id).map(lists).unwrap_or_default(),
            is_classic: false,
        }
    }

    /// The members with the inputs of their active tasks.
    pub(crate) fn assigned_members(&self, topics: &dyn TopicCatalog) -> Vec<AssignedMember> {
        let members = self.members.values().map(|member| {
            let inputs = self.inputs(&[member], Role::Active, topics).into_iter();
            AssignedMember {
                member_id: member.id.clone(),
                client_id: member.metadata.client_id.as_str().into(),
                client_host: member.metadata.client_host.as_str().into(),
                assigned: inputs.map(|it| (it.topic.into(), it.partitions)).collect(),
            }
        });
        members.collect()
    }

    /// The endpoints with their version. The version is a hash, so that it stays valid when the coordinator moves. It is 0
    /// without endpoints.
    pub(super) fn endpoints(
        &mut self,
        topics: &dyn TopicCatalog,
    ) -> &(i32, Vec<EndpointPartitions>) {
        let known = self.endpoints.take().unwrap_or_else(|| {
            let mut members: BTreeMap<&Endpoint, Vec<&Member>> = BTreeMap::new();
            for member in self.members.values() {
                if let Some(endpoint) = &member.metadata.endpoint {
                    members.entry(endpoint).or_default().push(member);
                }
            }
            let all = members
                .into_iter()
                .map(|(endpoint, members)| EndpointPartitions {
                    endpoint: endpoint.clone(),
                    active: self.inputs(&members, Role::Active, topics),
                    standby: self.inputs(&members, Role::Standby, topics),
                });
            let all: Vec<EndpointPartitions> = all.collect();
            let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(&all);
            (
                if all.is_empty() {
                    0
                } else {
                    (hash >> 33).max(1) as i32
                },
                all,
            )
        });
        self.endpoints.insert(known)
    }

    /// The partitions that the members' tasks with this role read.
    fn inputs(
        &self,
        members: &[&Member],
        role: Role,
        topics: &dyn TopicCatalog,
    ) -> Vec<TopicPartitions> {
        let mut tasks: BTreeMap<&str, BTreeSet<i32>> = BTreeMap::new();
        for ((id, partition), _) in members
            .iter()
            .flat_map(|it| &it.assigned)
            .filter(|(_, of)| **of == role)
        {
            tasks.entry(id).or_default().insert(*partition);
        }
        let mut inputs = Vec::new();
        for part in self.topology.iter().flat_map(|it| &it.value.subtopologies) {
            let Some(partitions) = tasks.get(part.id.as_str()) else {
                continue;
            };
            inputs.extend(part.inputs().map(|topic| {
                TopicPartitions {
                    topic: topic.to_owned(),
                    partitions: partitions
                        .range(..partitions_of(topics, topic).unwrap_or(0))
                        .copied()
                        .collect(),
                }
            }));
        }
        inputs.retain(|it| !it.partitions.is_empty());
        inputs
    }
}
