//! The requests that a node still answers while its gate is not open.
//!
//! Each other request ends its connection. An error code would not do: replies leave in order, so it could wait behind a write that
//! never ends. A client would also keep its idle connection, and ask it for the metadata again.

use dlog_metadata::MetadataImage;
use dlog_protocol::{ProtocolError, RawRequest};
use kafka_protocol::messages::{
    ApiKey, FetchRequest, ListOffsetsRequest, OffsetForLeaderEpochRequest, ProduceRequest,
};
use uuid::Uuid;

/// Whether a node with these outdated metadata answers a request.
pub(super) fn may_answer(
    image: &MetadataImage,
    node: i32,
    raw: &RawRequest,
) -> Result<bool, ProtocolError> {
    let stays = |id: Uuid, name: &str, index: i32| has_no_successor(image, node, (id, name), index);
    Ok(match raw.api {
        ApiKey::ApiVersions | ApiKey::SaslHandshake | ApiKey::SaslAuthenticate => true,
        // Admin clients send these to all nodes, and fail unless each one answers.
        ApiKey::ListGroups | ApiKey::ListTransactions | ApiKey::DescribeLogDirs => true,
        ApiKey::Produce => {
            let request: ProduceRequest = raw.decode()?;
            request.topic_data.iter().all(|topic| {
                let mut partitions = topic.partition_data.iter();
                partitions.all(|it| stays(topic.topic_id, topic.name.as_str(), it.index))
            })
        }
        // A client begins a new fetch session after a disconnect, so it names each partition once.
        ApiKey::Fetch => {
            let request: FetchRequest = raw.decode()?;
            request.topics.iter().all(|topic| {
                let mut partitions = topic.partitions.iter();
                partitions.all(|it| stays(topic.topic_id, topic.topic.as_str(), it.partition))
            })
        }
        ApiKey::ListOffsets => {
            let request: ListOffsetsRequest = raw.decode()?;
            request.topics.iter().all(|topic| {
                let mut partitions = topic.partitions.iter();
                partitions.all(|it| stays(Uuid::nil(), topic.name.as_str(), it.partition_index))
            })
        }
        ApiKey::OffsetForLeaderEpoch => {
            let request: OffsetForLeaderEpochRequest = raw.decode()?;
            request.topics.iter().all(|topic| {
                let mut partitions = topic.partitions.iter();
                partitions.all(|it| stays(Uuid::nil(), topic.topic.as_str(), it.partition))
            })
        }
        _ => false,
    })
}

/// Whether a node leads a partition as its only in-sync replica. The id is nil if a request names the topic.
fn has_no_successor(
    image: &MetadataImage,
    node: i32,
    (id, name): (Uuid, &str),
    index: i32,
) -> bool {
    let topic = if id.is_nil() {
        image.topic(name)
    } else {
        image.topic_by_id(id)
    };
    let partition = topic.and_then(|topic| topic.partition(index));
    partition.is_some_and(|it| it.leader == Some(node) && it.isr.len() == 1)
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use dlog_broker_context::served::SERVED;
    use dlog_broker_testing::{apply, topic_records};
    use dlog_metadata::record::PartitionState;
    use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
    use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
    use kafka_protocol::messages::{
        ApiVersionsRequest, DescribeClusterRequest, FindCoordinatorRequest, JoinGroupRequest,
        MetadataRequest, RequestHeader, TopicName,
    };
    use kafka_protocol::protocol::{Encodable as _, Request, StrBytes};

    use super::*;

    /// Whether node 1 answers. It is the only replica of partition 0, leads partition 1, and lacks partition 2.
    fn is_answered<R: Request>(request: &R, version: i16) -> bool {
        let mut image = MetadataImage::default();
        let partitions = [vec![1], vec![1, 2], vec![2]].map(PartitionState::new);
        apply(&mut image, topic_records("orders", partitions.into()));
        let mut frame = BytesMut::new();
        let header = RequestHeader::default()
            .with_request_api_key(R::KEY)
            .with_request_api_version(version);
        header
            .encode(&mut frame, R::header_version(version))
            .unwrap();
        request.encode(&mut frame, version).unwrap();
        let raw = dlog_protocol::parse_request(frame.freeze(), SERVED).unwrap();
        may_answer(&image, 1, &raw).unwrap()
    }

    #[test]
    fn an_outdated_node_names_no_leader_and_coordinates_no_group() {
        assert!(is_answered(&ApiVersionsRequest::default(), 0));
        assert!(!is_answered(&MetadataRequest::default(), 9));
        assert!(!is_answered(&FindCoordinatorRequest::default(), 3));
        assert!(!is_answered(&DescribeClusterRequest::default(), 0));
        assert!(!is_answered(&JoinGroupRequest::default(), 5));
    }

    #[test]
    fn an_outdated_node_serves_only_partitions_without_a_successor() {
        let name = || TopicName(StrBytes::from_static_str("orders"));
        for indexes in [vec![0], vec![1], vec![2], vec![3], vec![0, 1]] {
            let mut written = TopicProduceData::default().with_name(name());
            let mut read = FetchTopic::default().with_topic(name());
            for &index in &indexes {
                let data = PartitionProduceData::default().with_index(index);
                written.partition_data.push(data);
                let wanted = FetchPartition::default().with_partition(index);
                read.partitions.push(wanted);
            }
            let produce = ProduceRequest::default().with_topic_data(vec![written]);
            assert_eq!(is_answered(&produce, 9), indexes == [0], "{indexes:?}");
            let fetch = FetchRequest::default().with_topics(vec![read]);
            assert_eq!(is_answered(&fetch, 12), indexes == [0], "{indexes:?}");
        }
    }
}
