//! Decodes a leader's Fetch response, in versions 13 to 18.
//!
//! The generated decoder needs two passes, and builds large structs. This one reads the fields that a follower uses in one pass.

use bytes::Bytes;
use dlog_broker_node::partitions::PartitionKey;
use dlog_protocol::{FieldError, FieldReader, ProtocolError};
use kafka_protocol::messages::ApiKey;
use uuid::Uuid;

use super::compacted::Compacted;
use super::offloaded::LOCAL_START_TAG;
use super::stream::{CONTINUED_TAG, NEXT_OFFSET_TAG};

/// The number of the tagged field with the diverging epoch.
const DIVERGING_TAG: i32 = 0;

/// The number of the tagged field with the leader's [`unchecked_before`](dlog_storage::LogCore::unchecked_before). It accompanies
/// records. Releases up to 0.4.0 check no header, and do not send it.
pub const UNCHECKED_TAG: i32 = 1005;

/// Size of a partition without records and tagged fields.
const MIN_PARTITION_BYTES: usize = 37;

/// A leader's answer to a fetch.
#[derive(Debug)]
pub(super) struct FetchAnswer {
    pub(super) error_code: i16,
    pub(super) session_id: i32,
    pub(super) partitions: Vec<PartitionAnswer>,
    /// Whether another response of the same [stream](super::stream) follows.
    pub(super) is_continued: bool,
}

/// The answer for one partition.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct PartitionAnswer {
    pub(super) key: PartitionKey,
    pub(super) error_code: i16,
    pub(super) high_watermark: i64,
    pub(super) log_start: i64,
    /// The leader's local start, if it has offloaded records.
    pub(super) local_start: Option<i64>,
    /// The epoch and end offset up to which the follower's log may agree, if the logs diverge.
    pub(super) diverging: Option<(i32, i64)>,
    pub(super) compacted: Compacted,
    /// See [`UNCHECKED_TAG`].
    pub(super) unchecked_before: Option<i64>,
    /// A slice of the frame. It may end inside a batch.
    pub(super) records: Bytes,
    /// The offset at which the stream continues.
    pub(super) next_offset: Option<i64>,
}

impl FetchAnswer {
    /// Decodes a frame without its length prefix.
    pub(super) fn decode(frame: &Bytes, version: i16) -> Result<Self, ProtocolError> {
        Self::read(frame).map_err(|error| ProtocolError::Malformed {
            api: ApiKey::Fetch,
            version,
            reason: error.to_string(),
        })
    }

    fn read(frame: &Bytes) -> Result<Self, FieldError> {
        let mut fields = FieldReader::flexible(frame);
        fields.i32("correlation id")?;
        fields.end()?;
        fields.i32("throttle time")?;
        let (error_code, session_id) = (fields.i16("error code")?, fields.i32("session id")?);
        let mut partitions = Vec::new();
        for _ in 0..fields.count(size_of::<Uuid>(), "topics")? {
            let topic = fields.uuid("topic id")?;
            let count = fields.count(MIN_PARTITION_BYTES, "partitions")?;
            partitions.reserve(count);
            for _ in 0..count {
                partitions.push(PartitionAnswer::read(&mut fields, topic, frame)?);
            }
            fields.end()?;
        }
        let mut is_continued = false;
        fields.tagged(|tag, _| {
            is_continued |= i32::try_from(tag) == Ok(CONTINUED_TAG);
            Ok(())
        })?;
        Ok(Self {
            error_code,
            session_id,
            partitions,
            is_continued,
        })
    }
}

impl PartitionAnswer {
    /// `fields` must read from `frame`.
    fn read(fields: &mut FieldReader<'_>, topic: Uuid, frame: &Bytes) -> Result<Self, FieldError> {
        let key = (topic, fields.i32("partition")?);
        let error_code = fields.i16("error code")?;
        let high_watermark = fields.i64("high watermark")?;
        fields.i64("last stable offset")?;
        let log_start = fields.i64("log start offset")?;
        fields.opt_structs("aborted transactions", |one| {
            one.raw(2 * size_of::<i64>(), "aborted transaction")
                .map(drop)
        })?;
        fields.i32("preferred replica")?;
        let mut answer = Self {
            key,
            error_code,
            high_watermark,
            log_start,
            local_start: None,
            diverging: None,
            compacted: Compacted::default(),
            unchecked_before: None,
            records: frame.slice_ref(fields.opt_bytes("records")?.unwrap_or_default()),
            next_offset: None,
        };
        fields.tagged(|tag, content| answer.read_tagged(tag, content))?;
        Ok(answer)
    }

    fn read_tagged(&mut self, tag: u32, content: &[u8]) -> Result<(), FieldError> {
        let mut fields = FieldReader::flexible(content);
        match i32::try_from(tag) {
            Ok(DIVERGING_TAG) => {
                let (epoch, end) = (fields.i32("diverging epoch")?, fields.i64("end offset")?);
                self.diverging = (epoch >= 0).then_some((epoch, end));
            }
            Ok(Compacted::TAG) => self.compacted = Compacted::read(content),
            Ok(LOCAL_START_TAG) => self.local_start = Some(fields.i64("local start")?),
            Ok(UNCHECKED_TAG) => self.unchecked_before = Some(fields.i64("unchecked offset")?),
            Ok(NEXT_OFFSET_TAG) => self.next_offset = Some(fields.i64("next offset")?),
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::FetchResponse;
    use kafka_protocol::messages::fetch_response::{
        AbortedTransaction, EpochEndOffset, FetchableTopicResponse, PartitionData,
    };
    use kafka_protocol::protocol::Encodable;

    use super::*;

    const TOPIC: Uuid = Uuid::from_u128(7);

    fn frame_of(partitions: Vec<PartitionData>) -> Bytes {
        let topic = FetchableTopicResponse::default()
            .with_topic_id(TOPIC)
            .with_partitions(partitions);
        let response = FetchResponse::default()
            .with_session_id(9)
            .with_responses(vec![topic]);
        // The header: a correlation id, and no tagged fields.
        let mut frame = vec![0; 5];
        response.encode(&mut frame, 17).unwrap();
        frame.into()
    }

    #[test]
    fn an_answer_of_the_generated_encoder_is_read_unless_it_is_cut_short() {
        let numbers = |all: &[i64]| all.iter().flat_map(|it| it.to_be_bytes()).collect();
        let data = PartitionData::default()
            .with_partition_index(3)
            .with_error_code(1)
            .with_high_watermark(80)
            .with_log_start_offset(10)
            .with_aborted_transactions(Some(vec![AbortedTransaction::default()]))
            .with_diverging_epoch(EpochEndOffset::default().with_epoch(4).with_end_offset(70))
            .with_records(Some("records".into()))
            .with_unknown_tagged_field(Compacted::TAG, numbers(&[50, 40, 3]))
            .with_unknown_tagged_field(LOCAL_START_TAG, numbers(&[20]))
            .with_unknown_tagged_field(NEXT_OFFSET_TAG, numbers(&[90]))
            .with_unknown_tagged_field(2000, numbers(&[1]));
        let expected = PartitionAnswer {
            unchecked_before: None,
            key: (TOPIC, 3),
            error_code: 1,
            high_watermark: 80,
            log_start: 10,
            local_start: Some(20),
            diverging: Some((4, 70)),
            compacted: Compacted {
                holes_before: 50,
                deleted_before: 40,
                tombstone_removals: 3,
            },
            records: "records".into(),
            next_offset: Some(90),
        };
        let frame = frame_of(vec![data]);
        let answer = FetchAnswer::read(&frame).unwrap();
        assert_eq!((answer.session_id, answer.partitions), (9, vec![expected]));
        for len in 0..frame.len() {
            assert!(FetchAnswer::read(&frame.slice(..len)).is_err(), "{len}");
        }
    }

    #[test]
    fn partitions_of_the_smallest_size_are_read() {
        let frame = frame_of(vec![PartitionData::default().with_records(None); 10]);
        assert_eq!(FetchAnswer::read(&frame).unwrap().partitions.len(), 10);
    }
}
