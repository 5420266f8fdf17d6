//! Share groups (KIP-932).

use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use kafka_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, ApiKey, DeleteShareGroupOffsetsRequest,
    DeleteShareGroupStateRequest, DescribeShareGroupOffsetsRequest,
    InitializeShareGroupStateRequest, ReadShareGroupStateRequest,
    ReadShareGroupStateSummaryRequest, RequestKind, ShareAcknowledgeRequest, ShareFetchRequest,
    ShareGroupDescribeRequest, ShareGroupHeartbeatRequest, WriteShareGroupStateRequest,
    delete_share_group_state_request, initialize_share_group_state_request,
    read_share_group_state_request, read_share_group_state_summary_request,
    share_acknowledge_request, share_fetch_request, write_share_group_state_request,
};

use super::Resource::{Cluster, Group, Topic};
use super::names::text;
use super::{Names, Need, Right, Row};
use crate::users::Operation::{ClusterAction, Delete, Describe, Read};

const TOP: &[&str] = &["error_code"];
const OF_GROUPS: &[&str] = &["groups.error_code"];
const OF_PARTITIONS: &[&str] = &["responses.partitions.error_code"];
const STATES: &[&str] = &["results.partitions.error_code"];
const NODE: &[Need] = &[Need::at(STATES, &[Right(ClusterAction, Cluster)])];

/// The member of all requests. No group has it, but share sessions do not need that.
const MEMBER: &str = "AAAAAAAAAAAAAAAAAAAAAQ";

pub(super) static ROWS: &[Row] = &[
    Row::new(
        ApiKey::ShareGroupHeartbeat,
        "join a share group",
        &[
            Need::at(TOP, &[Right(Read, Group)]),
            Need::at(TOP, &[Right(Describe, Topic)]),
        ],
        |_, names| {
            ShareGroupHeartbeatRequest::default()
                .with_group_id(names.group())
                .with_member_id(text(MEMBER))
                .with_member_epoch(5)
                .with_subscribed_topic_names(Some(names.topic_names()))
                .into()
        },
    ),
    Row::new(
        ApiKey::ShareFetch,
        "read records in a share group",
        &[
            Need::at(TOP, &[Right(Read, Group)]),
            Need::at(OF_PARTITIONS, &[Right(Read, Topic)]),
        ],
        share_fetch,
    ),
    Row::new(
        ApiKey::ShareAcknowledge,
        "acknowledge records in a share group",
        &[
            Need::at(TOP, &[Right(Read, Group)]),
            Need::at(OF_PARTITIONS, &[Right(Read, Topic)]),
        ],
        |_, names| {
            use share_acknowledge_request::{
                AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
            };
            let batch = AcknowledgementBatch::default().with_acknowledge_types(vec![1]);
            let partition =
                AcknowledgePartition::default().with_acknowledgement_batches(vec![batch]);
            let topics = names.topics(|topic| {
                AcknowledgeTopic::default()
                    .with_topic_id(topic.id_if(true))
                    .with_partitions(vec![partition.clone()])
            });
            ShareAcknowledgeRequest::default()
                .with_group_id(names.groups("-share").pop())
                .with_member_id(Some(text(MEMBER)))
                .with_share_session_epoch(1)
                .with_topics(topics)
                .into()
        },
    )
    .after(ApiKey::ShareFetch, share_fetch),
    Row::new(
        ApiKey::ShareGroupDescribe,
        "describe a share group",
        &[
            Need::at(OF_GROUPS, &[Right(Describe, Group)]),
            Need::at(OF_GROUPS, &[Right(Describe, Topic)]),
        ],
        |_, names| {
            let request = ShareGroupDescribeRequest::default();
            request.with_group_ids(names.groups("-share")).into()
        },
    ),
    Row::new(
        ApiKey::DescribeShareGroupOffsets,
        "read the offsets of a share group",
        &[
            Need::at(OF_GROUPS, &[Right(Describe, Group)]),
            Need::at(
                &["groups.topics.partitions.error_code"],
                &[Right(Describe, Topic)],
            ),
        ],
        |_, names| {
            let topics = names.topics(|topic| {
                DescribeShareGroupOffsetsRequestTopic::default()
                    .with_topic_name(topic.name_if(true))
                    .with_partitions(vec![0])
            });
            describe_offsets(names, Some(&topics))
        },
    ),
    Row::new(
        ApiKey::DescribeShareGroupOffsets,
        "read all offsets of a share group",
        &[
            Need::at(OF_GROUPS, &[Right(Describe, Group)]),
            Need::to_see(Topic, &[Right(Describe, Topic)]),
        ],
        |_, names| describe_offsets(names, None),
    ),
    Row::new(
        ApiKey::AlterShareGroupOffsets,
        "change the offsets of a share group",
        &[
            Need::at(TOP, &[Right(Read, Group)]),
            Need::at(OF_PARTITIONS, &[Right(Read, Topic)]),
        ],
        |_, names| {
            let partition = AlterShareGroupOffsetsRequestPartition::default();
            let topics = names.topics(|topic| {
                AlterShareGroupOffsetsRequestTopic::default()
                    .with_topic_name(topic.name_if(true))
                    .with_partitions(vec![partition.clone()])
            });
            AlterShareGroupOffsetsRequest::default()
                .with_group_id(names.groups("-empty").remove(0))
                .with_topics(topics)
                .into()
        },
    ),
    Row::new(
        ApiKey::DeleteShareGroupOffsets,
        "delete offsets of a share group",
        &[
            Need::at(TOP, &[Right(Delete, Group)]),
            Need::at(&["responses.error_code"], &[Right(Read, Topic)]),
        ],
        |_, names| {
            let topics = names.topics(|topic| {
                DeleteShareGroupOffsetsRequestTopic::default().with_topic_name(topic.name_if(true))
            });
            DeleteShareGroupOffsetsRequest::default()
                .with_group_id(names.groups("-empty").remove(0))
                .with_topics(topics)
                .into()
        },
    ),
    Row::new(
        ApiKey::InitializeShareGroupState,
        "keep the state of share groups",
        NODE,
        |_, names| {
            use initialize_share_group_state_request::{InitializeStateData, PartitionData};
            let topics = names.topics(|topic| {
                InitializeStateData::default()
                    .with_topic_id(topic.id_if(true))
                    .with_partitions(vec![PartitionData::default()])
            });
            let request = InitializeShareGroupStateRequest::default();
            request
                .with_group_id(names.group().0)
                .with_topics(topics)
                .into()
        },
    ),
    Row::new(
        ApiKey::ReadShareGroupState,
        "keep the state of share groups",
        NODE,
        |_, names| {
            use read_share_group_state_request::{PartitionData, ReadStateData};
            let topics = names.topics(|topic| {
                ReadStateData::default()
                    .with_topic_id(topic.id_if(true))
                    .with_partitions(vec![PartitionData::default()])
            });
            let request = ReadShareGroupStateRequest::default();
            request
                .with_group_id(names.group().0)
                .with_topics(topics)
                .into()
        },
    ),
    Row::new(
        ApiKey::WriteShareGroupState,
        "keep the state of share groups",
        NODE,
        |_, names| {
            use write_share_group_state_request::{PartitionData, WriteStateData};
            let topics = names.topics(|topic| {
                WriteStateData::default()
                    .with_topic_id(topic.id_if(true))
                    .with_partitions(vec![PartitionData::default()])
            });
            let request = WriteShareGroupStateRequest::default();
            request
                .with_group_id(names.group().0)
                .with_topics(topics)
                .into()
        },
    ),
    Row::new(
        ApiKey::DeleteShareGroupState,
        "keep the state of share groups",
        NODE,
        |_, names| {
            use delete_share_group_state_request::{DeleteStateData, PartitionData};
            let topics = names.topics(|topic| {
                DeleteStateData::default()
                    .with_topic_id(topic.id_if(true))
                    .with_partitions(vec![PartitionData::default()])
            });
            let request = DeleteShareGroupStateRequest::default();
            request
                .with_group_id(names.group().0)
                .with_topics(topics)
                .into()
        },
    ),
    Row::new(
        ApiKey::ReadShareGroupStateSummary,
        "keep the state of share groups",
        NODE,
        |_, names| {
            use read_share_group_state_summary_request::{PartitionData, ReadStateSummaryData};
            let topics = names.topics(|topic| {
                ReadStateSummaryData::default()
                    .with_topic_id(topic.id_if(true))
                    .with_partitions(vec![PartitionData::default()])
            });
            let request = ReadShareGroupStateSummaryRequest::default();
            request
                .with_group_id(names.group().0)
                .with_topics(topics)
                .into()
        },
    ),
];

/// Begins a share session.
fn share_fetch(_version: i16, names: &Names<'_>) -> RequestKind {
    use share_fetch_request::{FetchPartition, FetchTopic};
    let topics = names.topics(|topic| {
        FetchTopic::default()
            .with_topic_id(topic.id_if(true))
            .with_partitions(vec![FetchPartition::default()])
    });
    ShareFetchRequest::default()
        .with_group_id(names.groups("-share").pop())
        .with_member_id(Some(text(MEMBER)))
        .with_max_bytes(1000)
        .with_max_records(1)
        .with_batch_size(1)
        .with_topics(topics)
        .into()
}

fn describe_offsets(
    names: &Names<'_>,
    topics: Option<&[DescribeShareGroupOffsetsRequestTopic]>,
) -> RequestKind {
    let groups = names.groups("-share").into_iter().map(|id| {
        DescribeShareGroupOffsetsRequestGroup::default()
            .with_group_id(id)
            .with_topics(topics.map(<[_]>::to_vec))
    });
    let request = DescribeShareGroupOffsetsRequest::default();
    request.with_groups(groups.collect()).into()
}
