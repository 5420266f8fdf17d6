//! Decodes a Fetch request of versions 4 to 18.
//!
//! A client without a fetch session lists all its partitions in each request. The generated decoder builds a structure with a map
//! of tagged fields for each of them, which costs more than the rest of such a fetch.

use bytes::Bytes;
use dlog_protocol::key_search::KEY_SEARCH_TAG;
use dlog_protocol::{FieldError, FieldReader, ProtocolError, RawRequest};
use dlog_storage::ReadLimit;

use super::wanted::{TOPIC_IDS, TopicKey, Wanted};
use crate::replication::stream::{CREDITS, CREDITS_TAG};

/// The first version with tagged fields.
const FLEXIBLE: i16 = 12;

/// From this version on, the id of a replica is in the tagged field [`REPLICA_STATE_TAG`].
const REPLICA_STATE: i16 = 15;
const REPLICA_STATE_TAG: u32 = 1;

/// The isolation level `read_committed`: records of open and aborted transactions are left out (KIP-98).
const READ_COMMITTED: i8 = 1;

/// The size of a partition in version 4, in bytes. Later versions add fields.
const MIN_PARTITION_BYTES: usize = 16;

/// The fields of a Fetch request that the broker uses.
#[derive(Debug, PartialEq, Eq)]
pub struct Request {
    /// The node that fetches; negative for clients.
    pub replica_id: i32,
    pub max_wait_ms: i32,
    pub min_bytes: i32,
    pub max_bytes: i32,
    /// The limit that follows from the isolation level.
    pub up_to: ReadLimit,
    pub session_id: i32,
    pub session_epoch: i32,
    /// The partitions in the order of the request.
    pub wanted: Vec<Wanted>,
    /// The partitions that leave the session.
    pub forgotten: Vec<(TopicKey, i32)>,
    /// The rack of the client; empty if it has none.
    pub rack: String,
    /// The number of further responses that a follower accepts.
    pub credits: usize,
    /// The content of the field that makes the fetch a search for a key.
    pub key_search: Option<Bytes>,
}

impl Request {
    /// Decodes the body of a request.
    ///
    /// # Errors
    /// [`ProtocolError::Malformed`].
    pub fn decode(raw: &RawRequest) -> Result<Self, ProtocolError> {
        Self::read(&raw.body, raw.version).map_err(|error| raw.malformed(error.to_string()))
    }

    /// Whether the fetch waits for records if there are none.
    pub fn may_wait(&self) -> bool {
        self.max_wait_ms > 0 && self.min_bytes > 0
    }

    fn read(body: &[u8], version: i16) -> Result<Self, FieldError> {
        let mut fields = FieldReader::plain(body);
        fields.set_flexible(version >= FLEXIBLE);
        let mut request = Self {
            replica_id: i32_if(version < REPLICA_STATE, &mut fields, "ReplicaId")?.unwrap_or(-1),
            max_wait_ms: fields.i32("MaxWaitMs")?,
            min_bytes: fields.i32("MinBytes")?,
            max_bytes: fields.i32("MaxBytes")?,
            up_to: match fields.i8("IsolationLevel")? {
                READ_COMMITTED => ReadLimit::Stable,
                _ => ReadLimit::Acknowledged,
            },
            session_id: i32_if(version >= 7, &mut fields, "SessionId")?.unwrap_or(0),
            session_epoch: i32_if(version >= 7, &mut fields, "SessionEpoch")?.unwrap_or(-1),
            wanted: read_wanted(&mut fields, version)?,
            forgotten: Vec::new(),
            rack: String::new(),
            credits: 0,
            key_search: None,
        };
        if version >= 7 {
            request.forgotten = read_forgotten(&mut fields, version)?;
        }
        if version >= 11 {
            request.rack = fields.str("RackId")?.to_owned();
        }
        fields.tagged(|tag, content| {
            if tag == REPLICA_STATE_TAG && version >= REPLICA_STATE {
                request.replica_id = FieldReader::flexible(content).i32("ReplicaId")?;
            } else if i32::try_from(tag) == Ok(CREDITS_TAG) {
                let credits = FieldReader::flexible(content).i32("credits").unwrap_or(0);
                request.credits = usize::try_from(credits).unwrap_or(0).min(CREDITS);
            } else if i32::try_from(tag) == Ok(KEY_SEARCH_TAG) {
                request.key_search = Some(Bytes::copy_from_slice(content));
            }
            Ok(())
        })?;
        Ok(request)
    }
}

/// Reads a field that only some versions have.
fn i32_if(
    is_present: bool,
    fields: &mut FieldReader<'_>,
    name: &'static str,
) -> Result<Option<i32>, FieldError> {
    is_present.then(|| fields.i32(name)).transpose()
}

fn read_topic(fields: &mut FieldReader<'_>, version: i16) -> Result<TopicKey, FieldError> {
    if version >= TOPIC_IDS {
        fields.uuid("TopicId").map(TopicKey::Id)
    } else {
        fields.str("Topic").map(TopicKey::named)
    }
}

fn read_wanted(fields: &mut FieldReader<'_>, version: i16) -> Result<Vec<Wanted>, FieldError> {
    let mut wanted = Vec::new();
    for _ in 0..fields.count(1, "Topics")? {
        let topic = read_topic(fields, version)?;
        let count = fields.count(MIN_PARTITION_BYTES, "Partitions")?;
        wanted.reserve(count);
        for _ in 0..count {
            let index = fields.i32("Partition")?;
            let current_leader_epoch = i32_if(version >= 9, fields, "CurrentLeaderEpoch")?;
            let offset = fields.i64("FetchOffset")?;
            let last_fetched_epoch = i32_if(version >= 12, fields, "LastFetchedEpoch")?;
            if version >= 5 {
                fields.i64("LogStartOffset")?;
            }
            let max_bytes = fields.i32("PartitionMaxBytes")?;
            fields.end()?;
            wanted.push(Wanted {
                topic: topic.clone(),
                index,
                current_leader_epoch: current_leader_epoch.unwrap_or(-1),
                last_fetched_epoch: last_fetched_epoch.unwrap_or(-1),
                offset,
                max_bytes: usize::try_from(max_bytes).unwrap_or(0),
                slot: None,
            });
        }
        fields.end()?;
    }
    Ok(wanted)
}

fn read_forgotten(
    fields: &mut FieldReader<'_>,
    version: i16,
) -> Result<Vec<(TopicKey, i32)>, FieldError> {
    let mut forgotten = Vec::new();
    for _ in 0..fields.count(1, "ForgottenTopicsData")? {
        let topic = read_topic(fields, version)?;
        for _ in 0..fields.count(size_of::<i32>(), "Partitions")? {
            forgotten.push((topic.clone(), fields.i32("Partition")?));
        }
        fields.end()?;
    }
    Ok(forgotten)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test may fail that way")]

    use bytes::BytesMut;
    use kafka_protocol::messages::fetch_request::{
        FetchPartition, FetchTopic, ForgottenTopic, ReplicaState,
    };
    use kafka_protocol::messages::{FetchRequest, TopicName};
    use kafka_protocol::protocol::{Decodable, Encodable};
    use uuid::Uuid;

    use super::*;

    /// A request that sets each field of the version.
    fn example(version: i16) -> FetchRequest {
        let (name, id) = (TopicName("orders".into()), Uuid::from_u128(77));
        let partitions = [4, 2].map(|index| {
            let mut partition = FetchPartition::default()
                .with_partition(index)
                .with_current_leader_epoch(5)
                .with_fetch_offset(1 << 40)
                .with_log_start_offset(9)
                .with_partition_max_bytes(1000 + index)
                .with_replica_directory_id(id)
                .with_high_watermark(11);
            if version >= FLEXIBLE {
                partition.last_fetched_epoch = 3;
                partition.unknown_tagged_fields = [(9, Bytes::from("later"))].into();
            }
            partition
        });
        let topic = FetchTopic::default()
            .with_topic(name.clone())
            .with_topic_id(id)
            .with_partitions(partitions.into());
        let mut request = FetchRequest::default()
            .with_cluster_id(Some("cluster".into()))
            .with_max_wait_ms(500)
            .with_min_bytes(2)
            .with_max_bytes(1 << 20)
            .with_isolation_level(READ_COMMITTED)
            .with_session_id(6)
            .with_session_epoch(8)
            .with_rack_id("north".into())
            .with_topics(vec![topic.clone(), topic]);
        if version >= 7 {
            let forgotten = ForgottenTopic::default().with_topic(name).with_topic_id(id);
            request.forgotten_topics_data = vec![forgotten.with_partitions(vec![1, 3])];
        }
        if version >= REPLICA_STATE {
            request.with_replica_state(ReplicaState::default().with_replica_id(12.into()))
        } else {
            request.with_replica_id(12.into())
        }
    }

    fn converted(generated: &FetchRequest, version: i16) -> Request {
        let key = |id: Uuid, name: &TopicName| {
            if version >= TOPIC_IDS {
                TopicKey::Id(id)
            } else {
                TopicKey::named(name)
            }
        };
        let wanted = generated.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|partition| Wanted {
                topic: key(topic.topic_id, &topic.topic),
                index: partition.partition,
                current_leader_epoch: partition.current_leader_epoch,
                last_fetched_epoch: partition.last_fetched_epoch,
                offset: partition.fetch_offset,
                max_bytes: partition.partition_max_bytes as usize,
                slot: None,
            })
        });
        let forgotten = generated.forgotten_topics_data.iter().flat_map(|topic| {
            let partitions = topic.partitions.iter();
            partitions.map(|index| (key(topic.topic_id, &topic.topic), *index))
        });
        Request {
            replica_id: 12,
            max_wait_ms: generated.max_wait_ms,
            min_bytes: generated.min_bytes,
            max_bytes: generated.max_bytes,
            up_to: ReadLimit::Stable,
            session_id: generated.session_id,
            session_epoch: generated.session_epoch,
            wanted: wanted.collect(),
            forgotten: forgotten.collect(),
            rack: generated.rack_id.to_string(),
            key_search: None,
            credits: 0,
        }
    }

    #[test]
    fn each_version_agrees_with_the_generated_decoder_and_a_truncated_request_is_refused() {
        for version in 4..=18 {
            let mut body = BytesMut::new();
            example(version).encode(&mut body, version).unwrap();
            let generated = FetchRequest::decode(&mut body.clone().freeze(), version).unwrap();
            let expected = converted(&generated, version);
            assert_eq!(Request::read(&body, version), Ok(expected), "{version}");
            for len in 0..body.len() {
                assert!(Request::read(&body[..len], version).is_err());
            }
        }
    }
}
