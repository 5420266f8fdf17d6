//! Consumer groups and their committed offsets.

use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::{
    ApiKey, ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, DeleteGroupsRequest,
    DescribeGroupsRequest, FindCoordinatorRequest, HeartbeatRequest, JoinGroupRequest,
    LeaveGroupRequest, ListGroupsRequest, OffsetCommitRequest, OffsetDeleteRequest,
    OffsetFetchRequest, RequestKind, SyncGroupRequest,
};
use kafka_protocol::protocol::StrBytes;

use super::Resource::{Cluster, Group, Topic, TransactionalId};
use super::names::text;
use super::{Effect, Names, Need, Right, Row};
use crate::streams::messages::{DESCRIBE, DESCRIPTION_UPDATE, HEARTBEAT};
use crate::users::Operation::{ClusterAction, Delete, Describe, Read};

const TOP: &[&str] = &["error_code"];
const OF_GROUPS: &[&str] = &["groups.error_code"];
const OF_PARTITIONS: &[&str] = &["topics.partitions.error_code"];
const COORDINATORS: &[&str] = &["coordinators.error_code"];

/// The first version of OffsetFetch with several groups.
const MANY_GROUPS: i16 = 8;

/// A member that no group has.
const STRANGER: &str = "AAAAAAAAAAAAAAAAAAAAAQ";

pub(super) static ROWS: &[Row] = &[
    Row::new(
        ApiKey::FindCoordinator,
        "find the coordinator of a group",
        &[Need::at(TOP, &[Right(Describe, Group)])],
        find_group,
    )
    .until(3),
    Row::new(
        ApiKey::FindCoordinator,
        "find the coordinator of a group",
        &[Need::at(COORDINATORS, &[Right(Describe, Group)])],
        find_group,
    )
    .since(4),
    Row::new(
        ApiKey::FindCoordinator,
        "find the coordinator of a transactional id",
        &[Need::at(TOP, &[Right(Describe, TransactionalId)])],
        find_transactional_id,
    )
    .versions(1, 3),
    Row::new(
        ApiKey::FindCoordinator,
        "find the coordinator of a transactional id",
        &[Need::at(COORDINATORS, &[Right(Describe, TransactionalId)])],
        find_transactional_id,
    )
    .since(4),
    Row::new(
        ApiKey::FindCoordinator,
        "find the coordinator of a share-partition",
        &[Need::at(COORDINATORS, &[Right(ClusterAction, Cluster)])],
        |version, names| {
            let key = format!("{}:AAAAAAAAAAAAAAAAAAAAAQ:0", names.group().0);
            find_coordinator(version, 2, vec![text(key)])
        },
    )
    .since(6),
    Row::new(
        ApiKey::JoinGroup,
        "join a group",
        &[Need::at(TOP, &[Right(Read, Group)])],
        |_, names| {
            let protocol = JoinGroupRequestProtocol::default().with_name(text("range"));
            JoinGroupRequest::default()
                .with_group_id(names.group())
                .with_session_timeout_ms(10_000)
                .with_rebalance_timeout_ms(10_000)
                .with_member_id(text(STRANGER))
                .with_protocol_type(text("consumer"))
                .with_protocols(vec![protocol])
                .into()
        },
    ),
    Row::new(
        ApiKey::SyncGroup,
        "join a group",
        &[Need::at(TOP, &[Right(Read, Group)])],
        |version, names| {
            let with_protocol = |text| (version >= 5).then_some(text);
            SyncGroupRequest::default()
                .with_group_id(names.group())
                .with_member_id(text(STRANGER))
                .with_protocol_type(with_protocol(text("consumer")))
                .with_protocol_name(with_protocol(text("range")))
                .into()
        },
    ),
    Row::new(
        ApiKey::Heartbeat,
        "join a group",
        &[Need::at(TOP, &[Right(Read, Group)])],
        |_, names| {
            HeartbeatRequest::default()
                .with_group_id(names.group())
                .with_member_id(text(STRANGER))
                .into()
        },
    ),
    Row::new(
        ApiKey::LeaveGroup,
        "join a group",
        &[Need::at(TOP, &[Right(Read, Group)])],
        |version, names| {
            let request = LeaveGroupRequest::default().with_group_id(names.group());
            if version < 3 {
                return request.with_member_id(text(STRANGER)).into();
            }
            let member = MemberIdentity::default().with_member_id(text(STRANGER));
            request.with_members(vec![member]).into()
        },
    ),
    Row::new(
        ApiKey::ConsumerGroupHeartbeat,
        "join a group (`group.protocol=consumer`)",
        &[
            Need::at(TOP, &[Right(Read, Group)]),
            Need::at(TOP, &[Right(Describe, Topic)]),
        ],
        stranger_heartbeat,
    ),
    Row::new(
        ApiKey::ConsumerGroupHeartbeat,
        "join a group (`group.protocol=streams`); missing internal topics also need CREATE, as in CreateTopics",
        &[Need::at(TOP, &[Right(Read, Group)]), Need::at(TOP, &[Right(Describe, Topic)])],
        stranger_heartbeat,
    )
    .standing_for(HEARTBEAT, "StreamsGroupHeartbeat"),
    Row::new(
        ApiKey::ConsumerGroupHeartbeat,
        "store a topology description (unsupported)",
        &[Need::at(TOP, &[Right(Read, Group)])],
        stranger_heartbeat,
    )
    .until(0)
    .standing_for(DESCRIPTION_UPDATE, "StreamsGroupTopologyDescriptionUpdate"),
    Row::new(
        ApiKey::OffsetCommit,
        "commit offsets",
        &[
            Need::at(OF_PARTITIONS, &[Right(Read, Group)]),
            Need::at(OF_PARTITIONS, &[Right(Read, Topic)]),
        ],
        |_, names| {
            let partition = OffsetCommitRequestPartition::default().with_committed_offset(1);
            let topics = names.topics(|topic| {
                OffsetCommitRequestTopic::default()
                    .with_name(topic.name_if(true))
                    .with_partitions(vec![partition.clone()])
            });
            let request = OffsetCommitRequest::default().with_group_id(names.group());
            request.with_topics(topics).into()
        },
    ),
    Row::new(
        ApiKey::OffsetFetch,
        "read committed offsets",
        &[
            Need::at(OF_PARTITIONS, &[Right(Describe, Group)]),
            Need::at(OF_PARTITIONS, &[Right(Describe, Topic)]),
        ],
        offset_fetch,
    )
    .until(1),
    Row::new(
        ApiKey::OffsetFetch,
        "read committed offsets",
        &[
            Need::at(TOP, &[Right(Describe, Group)]),
            Need::at(OF_PARTITIONS, &[Right(Describe, Topic)]),
        ],
        offset_fetch,
    )
    .versions(2, MANY_GROUPS - 1),
    Row::new(
        ApiKey::OffsetFetch,
        "read committed offsets",
        &[
            Need::at(OF_GROUPS, &[Right(Describe, Group)]),
            Need::at(
                &["groups.topics.partitions.error_code"],
                &[Right(Describe, Topic)],
            ),
        ],
        offset_fetch,
    )
    .since(MANY_GROUPS),
    Row::new(
        ApiKey::OffsetFetch,
        "read all committed offsets of a group",
        &[
            Need::at(TOP, &[Right(Describe, Group)]),
            Need::to_see(Topic, &[Right(Describe, Topic)]),
        ],
        all_offsets,
    )
    .versions(2, MANY_GROUPS - 1),
    Row::new(
        ApiKey::OffsetFetch,
        "read all committed offsets of a group",
        &[
            Need::at(OF_GROUPS, &[Right(Describe, Group)]),
            Need::to_see(Topic, &[Right(Describe, Topic)]),
        ],
        all_offsets,
    )
    // Version 10 has ids instead of the names.
    .versions(MANY_GROUPS, 9),
    Row::new(
        ApiKey::OffsetDelete,
        "delete committed offsets",
        &[
            Need::at(TOP, &[Right(Delete, Group)]),
            Need::at(OF_PARTITIONS, &[Right(Read, Topic)]),
        ],
        |_, names| {
            let topics = names.topics(|topic| {
                OffsetDeleteRequestTopic::default()
                    .with_name(topic.name_if(true))
                    .with_partitions(vec![OffsetDeleteRequestPartition::default()])
            });
            let request = OffsetDeleteRequest::default().with_group_id(names.group());
            request.with_topics(topics).into()
        },
    )
    .with(Effect::Deletes),
    Row::new(
        ApiKey::DescribeGroups,
        "describe a group",
        &[Need::at(OF_GROUPS, &[Right(Describe, Group)])],
        |_, names| {
            let request = DescribeGroupsRequest::default();
            request.with_groups(names.groups("")).into()
        },
    ),
    Row::new(
        ApiKey::ConsumerGroupDescribe,
        "describe a group (`group.protocol=consumer`)",
        &[
            Need::at(OF_GROUPS, &[Right(Describe, Group)]),
            Need::at(OF_GROUPS, &[Right(Describe, Topic)]),
        ],
        |_, names| {
            let request = ConsumerGroupDescribeRequest::default();
            request.with_group_ids(names.groups("-consumer")).into()
        },
    ),
    Row::new(
        ApiKey::ConsumerGroupDescribe,
        "describe a group (`group.protocol=streams`)",
        &[Need::at(OF_GROUPS, &[Right(Describe, Group)]), Need::at(OF_GROUPS, &[Right(Describe, Topic)])],
        |_, names| {
            let request = ConsumerGroupDescribeRequest::default();
            request.with_group_ids(names.groups("-streams")).into()
        },
    )
    .standing_for(DESCRIBE, "StreamsGroupDescribe"),
    Row::new(
        ApiKey::ListGroups,
        "list groups",
        &[Need::to_see(
            Group,
            &[Right(Describe, Group), Right(Describe, Cluster)],
        )],
        |_, _| ListGroupsRequest::default().into(),
    ),
    Row::new(
        ApiKey::DeleteGroups,
        "delete a group",
        &[Need::at(&["results.error_code"], &[Right(Delete, Group)])],
        |_, names| {
            let request = DeleteGroupsRequest::default();
            request.with_groups_names(names.groups("")).into()
        },
    )
    .with(Effect::Deletes),
];

fn stranger_heartbeat(_: i16, names: &Names<'_>) -> RequestKind {
    ConsumerGroupHeartbeatRequest::default()
        .with_group_id(names.group())
        .with_member_id(text(STRANGER))
        .with_member_epoch(5)
        .with_rebalance_timeout_ms(10_000)
        .with_subscribed_topic_names(Some(names.topic_names()))
        .into()
}

fn find_group(version: i16, names: &Names<'_>) -> RequestKind {
    let keys = names.groups("").into_iter().map(|id| id.0);
    find_coordinator(version, 0, keys.collect())
}

fn find_transactional_id(version: i16, names: &Names<'_>) -> RequestKind {
    let keys = names.transactional_ids("").into_iter().map(|id| id.0);
    find_coordinator(version, 1, keys.collect())
}

fn find_coordinator(version: i16, key_type: i8, mut keys: Vec<StrBytes>) -> RequestKind {
    let request = FindCoordinatorRequest::default().with_key_type(key_type);
    if version < 4 {
        request.with_key(keys.remove(0)).into()
    } else {
        request.with_coordinator_keys(keys).into()
    }
}

fn offset_fetch(version: i16, names: &Names<'_>) -> RequestKind {
    if version < MANY_GROUPS {
        let topics = names.topics(|topic| {
            OffsetFetchRequestTopic::default()
                .with_name(topic.name_if(true))
                .with_partition_indexes(vec![0])
        });
        let request = OffsetFetchRequest::default().with_group_id(names.group());
        return request.with_topics(Some(topics)).into();
    }
    let topics = names.topics(|topic| {
        OffsetFetchRequestTopics::default()
            .with_name(topic.name_if(true))
            .with_partition_indexes(vec![0])
    });
    of_groups(names, Some(&topics))
}

fn all_offsets(version: i16, names: &Names<'_>) -> RequestKind {
    if version < MANY_GROUPS {
        let request = OffsetFetchRequest::default().with_group_id(names.group());
        return request.with_topics(None).into();
    }
    of_groups(names, None)
}

fn of_groups(names: &Names<'_>, topics: Option<&[OffsetFetchRequestTopics]>) -> RequestKind {
    let groups = names.groups("").into_iter().map(|id| {
        OffsetFetchRequestGroup::default()
            .with_group_id(id)
            .with_topics(topics.map(<[_]>::to_vec))
    });
    let request = OffsetFetchRequest::default();
    request.with_groups(groups.collect()).into()
}
