//! The messages of share groups that `kafka-protocol` does not know in all versions.
//!
//! Requests of all served versions become the same types here. Invariants as in [`super`].

use bytes::Bytes;
use kafka_protocol::messages::{ReadShareGroupStateSummaryRequest, WriteShareGroupStateRequest};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use crate::client::{EncodedRequest, read_response};
use crate::{EncodedResponse, FieldError, FieldReader, FieldWriter, ProtocolError, RawRequest};

/// KIP-1206 (how records are limited) and KIP-1222 (renewals) came with this version of ShareFetch
/// and ShareAcknowledge.
pub(super) const RENEWALS_VERSION: i16 = 2;
/// The count of finished deliveries (KIP-1226) came with this version of the requests for state.
const COMPLETE_COUNT_VERSION: i16 = 1;
/// The count of finished deliveries where a version does not have it, or where it is not known.
const UNKNOWN_COUNT: i32 = -1;

/// Id and epoch of the current leader in an answer that names none. Kafka sends 0 for both. After any error of a partition,
/// franz-go then asks node 0 for that partition, and gets no more records.
pub const NO_LEADER: i32 = -1;

/// Acknowledgements of consecutive offsets.
#[derive(Clone, Debug)]
pub struct AcknowledgementBatch {
    /// First offset.
    pub first: i64,
    /// Last offset, inclusive.
    pub last: i64,
    /// One kind for all offsets, or one for each.
    pub kinds: Vec<i8>,
}

/// Acknowledgements of the partitions of a topic.
pub type Acknowledged = (Uuid, Vec<(i32, Vec<AcknowledgementBatch>)>);

/// ShareFetch.
#[derive(Clone, Debug)]
pub struct ShareFetchRequest {
    /// The group.
    pub group_id: Option<StrBytes>,
    /// The member.
    pub member_id: Option<StrBytes>,
    /// 0 begins a session, -1 ends it.
    pub session_epoch: i32,
    /// How long to wait for records, in ms.
    pub max_wait_ms: i32,
    /// Fewer bytes are waited for.
    pub min_bytes: i32,
    /// Bytes of records in the answer.
    pub max_bytes: i32,
    /// Records to acquire.
    pub max_records: i32,
    /// Records after which acquired ranges are cut.
    pub batch_size: i32,
    /// 0: whole batches, 1: never more than `max_records`.
    pub acquire_mode: i8,
    /// Locks are renewed, and nothing is fetched.
    pub is_renewal: bool,
    /// Partitions to add to the session, and acknowledgements.
    pub topics: Vec<Acknowledged>,
    /// Partitions to take out of the session.
    pub forgotten: Vec<(Uuid, Vec<i32>)>,
}

impl ShareFetchRequest {
    /// Whether the member wants records. Otherwise it acknowledges, renews, or changes its session.
    pub fn acquires(&self) -> bool {
        self.max_records > 0 && self.max_bytes > 0
    }
}

/// ShareAcknowledge.
#[derive(Clone, Debug)]
pub struct ShareAcknowledgeRequest {
    /// The group.
    pub group_id: Option<StrBytes>,
    /// The member.
    pub member_id: Option<StrBytes>,
    /// -1 ends the session.
    pub session_epoch: i32,
    /// Locks are renewed.
    pub is_renewal: bool,
    /// Acknowledgements.
    pub topics: Vec<Acknowledged>,
}

/// The result for one partition in the answer to ShareAcknowledge: its index, an error code, an error
/// message.
pub type AcknowledgeResult = (i32, i16, Option<&'static str>);

/// The delivery state of consecutive offsets.
#[derive(Clone, Copy, Debug)]
pub struct StateBatch {
    /// First offset.
    pub first: i64,
    /// Last offset, inclusive.
    pub last: i64,
    /// The id of the delivery state.
    pub state: i8,
    /// Number of deliveries.
    pub count: i16,
    /// A tagged field of this server.
    pub tag: Option<(u32, [u8; 8])>,
}

/// The state of one share-partition as it is to be written.
#[derive(Clone, Debug)]
pub struct PartitionWrite {
    /// The partition.
    pub partition: i32,
    /// Epoch of the state.
    pub state_epoch: i32,
    /// Epoch of the leader.
    pub leader_epoch: i32,
    /// The first offset that is still to be processed.
    pub start_offset: i64,
    /// How many offsets after it are already processed; -1 if not known.
    pub delivery_complete_count: i32,
    /// The delivery states of its offsets.
    pub batches: Vec<StateBatch>,
}

/// WriteShareGroupState.
#[derive(Clone, Debug)]
pub struct WriteStateRequest {
    /// The group.
    pub group_id: StrBytes,
    /// By topic.
    pub topics: Vec<(Uuid, Vec<PartitionWrite>)>,
}

/// Decodes ShareFetch.
///
/// # Errors
/// [`ProtocolError::Malformed`].
pub fn share_fetch_request(raw: &RawRequest) -> Result<ShareFetchRequest, ProtocolError> {
    let has_modes = raw.version >= RENEWALS_VERSION;
    raw.decode_by_hand(|r| {
        // A struct's fields are read in the order in which they stand here.
        Ok(ShareFetchRequest {
            group_id: owned(r.opt_str("group id")?),
            member_id: owned(r.opt_str("member id")?),
            session_epoch: r.i32("session epoch")?,
            max_wait_ms: r.i32("max wait")?,
            min_bytes: r.i32("min bytes")?,
            max_bytes: r.i32("max bytes")?,
            max_records: r.i32("max records")?,
            batch_size: r.i32("batch size")?,
            acquire_mode: if has_modes { r.i8("acquire mode")? } else { 0 },
            is_renewal: has_modes && r.bool("renewal")?,
            topics: acknowledged_topics(r)?,
            forgotten: r.structs("forgotten topics", |r| {
                let id = r.uuid("topic id")?;
                Ok((id, r.values("partitions", FieldReader::i32)?))
            })?,
        })
    })
}

/// Decodes ShareAcknowledge.
///
/// # Errors
/// [`ProtocolError::Malformed`].
pub fn share_acknowledge_request(
    raw: &RawRequest,
) -> Result<ShareAcknowledgeRequest, ProtocolError> {
    raw.decode_by_hand(|r| share_acknowledge_fields(r, raw.version))
}

pub(super) fn share_acknowledge_fields(
    r: &mut FieldReader<'_>,
    version: i16,
) -> Result<ShareAcknowledgeRequest, FieldError> {
    Ok(ShareAcknowledgeRequest {
        group_id: owned(r.opt_str("group id")?),
        member_id: owned(r.opt_str("member id")?),
        session_epoch: r.i32("session epoch")?,
        is_renewal: version >= RENEWALS_VERSION && r.bool("renewal")?,
        topics: acknowledged_topics(r)?,
    })
}

/// Copies the text. A slice would keep the whole receive buffer in memory for as long as the session lives.
fn owned(text: Option<&str>) -> Option<StrBytes> {
    text.map(|text| StrBytes::from_string(text.to_owned()))
}

fn acknowledged_topics(r: &mut FieldReader<'_>) -> Result<Vec<Acknowledged>, FieldError> {
    r.structs("topics", |r| {
        let id = r.uuid("topic id")?;
        let partitions = r.structs("partitions", |r| {
            let index = r.i32("partition")?;
            Ok((index, r.structs("acknowledgements", acknowledgement_batch)?))
        })?;
        Ok((id, partitions))
    })
}

fn acknowledgement_batch(r: &mut FieldReader<'_>) -> Result<AcknowledgementBatch, FieldError> {
    Ok(AcknowledgementBatch {
        first: r.i64("first offset")?,
        last: r.i64("last offset")?,
        kinds: r.values("acknowledge types", FieldReader::i8)?,
    })
}

/// Decodes WriteShareGroupState.
///
/// # Errors
/// [`ProtocolError::Malformed`].
pub fn write_state_request(raw: &RawRequest) -> Result<WriteStateRequest, ProtocolError> {
    raw.decode_by_hand(|r| {
        Ok(WriteStateRequest {
            group_id: raw.text(r, "group id")?,
            topics: r.structs("topics", |r| {
                let id = r.uuid("topic id")?;
                let partitions = r.structs("partitions", |r| partition_write(r, raw.version))?;
                Ok((id, partitions))
            })?,
        })
    })
}

/// Encodes WriteShareGroupState 1.
///
/// # Errors
/// [`ProtocolError::Encoding`].
pub fn write_state(
    client_id: &StrBytes,
    request: &WriteStateRequest,
) -> Result<EncodedRequest<WriteShareGroupStateRequest>, ProtocolError> {
    EncodedRequest::by_hand(COMPLETE_COUNT_VERSION, client_id, |out| {
        out.str(&request.group_id, "group id");
        out.structs(request.topics.iter(), "topics", |out, (id, partitions)| {
            out.uuid(*id);
            out.structs(partitions.iter(), "partitions", |out, partition| {
                out.i32(partition.partition);
                out.i32(partition.state_epoch);
                out.i32(partition.leader_epoch);
                out.i64(partition.start_offset);
                out.i32(partition.delivery_complete_count);
                out.count(Some(partition.batches.len()), "state batches");
                for batch in &partition.batches {
                    out.i64(batch.first);
                    out.i64(batch.last);
                    out.i8(batch.state);
                    out.i16(batch.count);
                    match &batch.tag {
                        Some((tag, bytes)) => out.tagged(&[(*tag, bytes)]),
                        None => out.end(),
                    }
                }
            });
        });
    })
}

fn partition_write(r: &mut FieldReader<'_>, version: i16) -> Result<PartitionWrite, FieldError> {
    Ok(PartitionWrite {
        partition: r.i32("partition")?,
        state_epoch: r.i32("state epoch")?,
        leader_epoch: r.i32("leader epoch")?,
        start_offset: r.i64("start offset")?,
        delivery_complete_count: if version >= COMPLETE_COUNT_VERSION {
            r.i32("complete count")?
        } else {
            UNKNOWN_COUNT
        },
        batches: r.values("state batches", |r, _| state_batch(r))?,
    })
}

fn state_batch(r: &mut FieldReader<'_>) -> Result<StateBatch, FieldError> {
    let mut batch = StateBatch {
        first: r.i64("first offset")?,
        last: r.i64("last offset")?,
        state: r.i8("delivery state")?,
        count: r.i16("delivery count")?,
        tag: None,
    };
    r.tagged(|tag, bytes| {
        batch.tag = bytes
            .try_into()
            .ok()
            .map(|bytes| (tag, bytes))
            .or(batch.tag);
        Ok(())
    })?;
    Ok(batch)
}

/// The answer to ShareAcknowledge.
///
/// # Errors
/// [`ProtocolError::Encoding`].
pub fn share_acknowledge_reply(
    raw: &RawRequest,
    (error, lock_ms): (i16, i32),
    topics: &[(Uuid, Vec<AcknowledgeResult>)],
) -> Result<EncodedResponse, ProtocolError> {
    let codes = topics.iter().flat_map(|(_, partitions)| partitions);
    let codes = std::iter::once(error).chain(codes.map(|(_, code, _)| *code));
    raw.reply_by_hand(codes.filter(|code| *code != 0).collect(), |out| {
        out.i32(0);
        out.i16(error);
        out.opt_str(None, "message");
        if raw.version >= RENEWALS_VERSION {
            out.i32(lock_ms);
        }
        out.structs(topics.iter(), "topics", |out, (id, partitions)| {
            out.uuid(*id);
            let partitions = partitions.iter();
            out.structs(partitions, "partitions", |out, (index, code, message)| {
                out.i32(*index);
                out.i16(*code);
                out.opt_str(*message, "message");
                out.i32(NO_LEADER);
                out.i32(NO_LEADER);
                out.end();
            });
        });
        // No endpoints of other nodes.
        out.count(Some(0), "endpoints");
    })
}

/// The result for one partition in the answer to ReadShareGroupStateSummary.
#[derive(Clone, Debug)]
pub struct SummaryResult {
    /// The partition.
    pub partition: i32,
    /// An error code and an error message.
    pub error: Option<(i16, String)>,
    /// Epoch of the state.
    pub state_epoch: i32,
    /// Epoch of the leader.
    pub leader_epoch: i32,
    /// The first offset that is still to be processed.
    pub start_offset: i64,
    /// How many offsets after it are already processed; -1 if not known.
    pub delivery_complete_count: i32,
}

impl SummaryResult {
    /// An error instead of a summary.
    pub fn refused(partition: i32, error: (i16, String)) -> Self {
        Self {
            partition,
            error: Some(error),
            state_epoch: 0,
            leader_epoch: 0,
            start_offset: 0,
            delivery_complete_count: UNKNOWN_COUNT,
        }
    }
}

/// The answer to ReadShareGroupStateSummary.
///
/// # Errors
/// [`ProtocolError::Encoding`].
pub fn read_summary_reply(
    raw: &RawRequest,
    topics: &[(Uuid, Vec<SummaryResult>)],
) -> Result<EncodedResponse, ProtocolError> {
    let results = topics.iter().flat_map(|(_, partitions)| partitions);
    let codes = results.filter_map(|result| result.error.as_ref().map(|(code, _)| *code));
    raw.reply_by_hand(codes.collect(), |out| {
        out.structs(topics.iter(), "topics", |out, (id, partitions)| {
            out.uuid(*id);
            out.structs(partitions.iter(), "partitions", |out, result| {
                out.i32(result.partition);
                put_error(out, result.error.as_ref());
                out.i32(result.state_epoch);
                out.i32(result.leader_epoch);
                out.i64(result.start_offset);
                if raw.version >= COMPLETE_COUNT_VERSION {
                    out.i32(result.delivery_complete_count);
                }
            });
        });
    })
}

/// Encodes ReadShareGroupStateSummary 1, whose answer [`read_summary`] reads.
///
/// # Errors
/// [`ProtocolError::Encoding`].
pub fn summary_request(
    client_id: &StrBytes,
    request: &ReadShareGroupStateSummaryRequest,
) -> Result<EncodedRequest<ReadShareGroupStateSummaryRequest>, ProtocolError> {
    EncodedRequest::new(request, COMPLETE_COUNT_VERSION, client_id)
}

/// Decodes the answer to ReadShareGroupStateSummary 1, given without its length prefix.
///
/// # Errors
/// [`ProtocolError::Malformed`].
pub fn read_summary(frame: Bytes) -> Result<Vec<(Uuid, Vec<SummaryResult>)>, ProtocolError> {
    read_response::<ReadShareGroupStateSummaryRequest, _>(frame, COMPLETE_COUNT_VERSION, |r| {
        r.structs("topics", |r| {
            Ok((
                r.uuid("topic id")?,
                r.structs("partitions", summary_result)?,
            ))
        })
    })
}

fn summary_result(r: &mut FieldReader<'_>) -> Result<SummaryResult, FieldError> {
    let partition = r.i32("partition")?;
    let (code, message) = (r.i16("error code")?, r.opt_str("error message")?);
    Ok(SummaryResult {
        partition,
        error: (code != 0).then(|| (code, message.unwrap_or_default().to_owned())),
        state_epoch: r.i32("state epoch")?,
        leader_epoch: r.i32("leader epoch")?,
        start_offset: r.i64("start offset")?,
        delivery_complete_count: r.i32("complete count")?,
    })
}

/// One partition in the answer to DescribeShareGroupOffsets.
#[derive(Clone, Debug)]
pub struct DescribedPartition {
    /// The partition.
    pub index: i32,
    /// The first offset that is still to be processed; -1 if there is none.
    pub start_offset: i64,
    /// Epoch of the leader.
    pub leader_epoch: i32,
    /// How many records are still to be processed; -1 if not known (KIP-1226).
    pub lag: i64,
    /// An error code and an error message.
    pub error: Option<(i16, String)>,
}

/// One topic in the answer to DescribeShareGroupOffsets.
#[derive(Clone, Debug)]
pub struct DescribedTopic {
    /// Its name.
    pub name: String,
    /// Its id, nil when it is not known.
    pub id: Uuid,
    /// Its partitions.
    pub partitions: Vec<DescribedPartition>,
}

/// One group in the answer to DescribeShareGroupOffsets.
#[derive(Clone, Debug)]
pub struct DescribedOffsets {
    /// The group.
    pub group_id: String,
    /// Its topics, or an error code and an error message.
    pub topics: Result<Vec<DescribedTopic>, (i16, String)>,
}

impl DescribedOffsets {
    /// All error codes.
    fn codes(&self) -> Vec<i16> {
        match &self.topics {
            Err((code, _)) => vec![*code],
            Ok(topics) => {
                let partitions = topics.iter().flat_map(|topic| &topic.partitions);
                let errors = partitions.filter_map(|partition| partition.error.as_ref());
                errors.map(|(code, _)| *code).collect()
            }
        }
    }
}

/// The answer to DescribeShareGroupOffsets.
///
/// # Errors
/// [`ProtocolError::Encoding`].
pub fn describe_offsets_reply(
    raw: &RawRequest,
    groups: &[DescribedOffsets],
) -> Result<EncodedResponse, ProtocolError> {
    let codes = groups.iter().flat_map(DescribedOffsets::codes);
    raw.reply_by_hand(codes.collect(), |out| {
        out.i32(0);
        out.structs(groups.iter(), "groups", |out, group| {
            out.str(&group.group_id, "group id");
            let (topics, error) = match &group.topics {
                Ok(topics) => (topics.as_slice(), None),
                Err(error) => (&[][..], Some(error)),
            };
            out.structs(topics.iter(), "topics", |out, topic| {
                out.str(&topic.name, "topic");
                out.uuid(topic.id);
                out.structs(topic.partitions.iter(), "partitions", |out, partition| {
                    out.i32(partition.index);
                    out.i64(partition.start_offset);
                    out.i32(partition.leader_epoch);
                    if raw.version >= COMPLETE_COUNT_VERSION {
                        out.i64(partition.lag);
                    }
                    put_error(out, partition.error.as_ref());
                });
            });
            put_error(out, error);
        });
    })
}

fn put_error(out: &mut FieldWriter, error: Option<&(i16, String)>) {
    out.i16(error.map_or(0, |(code, _)| *code));
    out.opt_str(error.map(|(_, message)| message.as_str()), "message");
}
