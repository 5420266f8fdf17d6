//! ListOffsets (key 2): finds the first offset, the end, the record with the largest timestamp, or the first
//! record from a timestamp on. For readers of committed records the log ends at the last stable offset
//! (KIP-98).
//!
//! One blocking task searches the disk for all partitions, and the lookups in object storage then run concurrently.
//! `MAX_TIMESTAMP` includes offloaded records and never returns a deleted one, whereas Kafka 4.4 searches only local segments
//! (KAFKA-17552). `LATEST_TIERED` is the last released offset, even if that record has been deleted.

mod forward;

use std::sync::Arc;

use dlog_broker_context::{BrokerState, Context};
use dlog_broker_hosting::reads::wanted::DEBUGGING_REPLICA;
use dlog_broker_node::error::storage_error_code;
use dlog_broker_node::partitions::{Partition, ServedBy, TopicRef};
use dlog_security::acl::Operation;
use dlog_storage::TimestampOffset;
use futures_util::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::list_offsets_request::ListOffsetsPartition;
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse, TopicName};

use crate::message_parts::named_once;

const READ_COMMITTED: i8 = 1;

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// The version that came with the error `OFFSET_NOT_AVAILABLE` (KIP-207).
const NOT_AVAILABLE: i16 = 5;

/// The version that came with a special timestamp.
fn since(timestamp: i64) -> i16 {
    match timestamp {
        MAX_TIMESTAMP => 7,
        EARLIEST_LOCAL => 8,
        LATEST_TIERED => 9,
        EARLIEST_PENDING_UPLOAD => 11,
        _ => 0,
    }
}

/// The end of the log for the sender of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    LastStable,
    HighWatermark,
    /// The log end offset of the asked replica, which need not lead.
    OfReplica,
}

impl End {
    fn of(request: &ListOffsetsRequest) -> Self {
        match (request.replica_id.0, request.isolation_level) {
            (DEBUGGING_REPLICA, _) => Self::OfReplica,
            (_, READ_COMMITTED) => Self::LastStable,
            _ => Self::HighWatermark,
        }
    }

    fn served_by(self) -> ServedBy {
        match self {
            Self::LastStable | Self::HighWatermark => ServedBy::Leader,
            Self::OfReplica => ServedBy::AnyReplica,
        }
    }
}

/// An offset with its timestamp and leader epoch.
struct Found {
    timestamp: i64,
    offset: i64,
    epoch: i32,
}

const NOTHING: Found = Found {
    timestamp: -1,
    offset: -1,
    epoch: -1,
};

/// Answers ListOffsets.
pub async fn handle(ctx: &Context, request: ListOffsetsRequest) -> ListOffsetsResponse {
    // Lookups by timestamp read the disk, so they leave the worker thread.
    let on_disk = request
        .topics
        .iter()
        .flat_map(|t| &t.partitions)
        .any(|p| p.timestamp >= 0 || matches!(p.timestamp, MAX_TIMESTAMP));
    let (mut response, request) = if on_disk {
        let own = ctx.clone();
        ctx.blocking(move |_| (answer(&own, &request), request))
            .await
    } else {
        (answer(ctx, &request), request)
    };
    if on_disk {
        look_in_store(ctx, &request, &mut response).await;
    }
    forward::ask_leaders(ctx, &request, &mut response).await;
    response
}

/// Corrects the results of lookups by time in partitions with offloaded records. It comes after the lookups on the disk, so it also
/// covers the records that were offloaded during those.
async fn look_in_store(
    ctx: &Context,
    request: &ListOffsetsRequest,
    response: &mut ListOffsetsResponse,
) {
    let mut lookups = Vec::new();
    for (topic, answered) in request.topics.iter().zip(&mut response.topics) {
        let Some(hosted) = ctx.state.partitions.topic(&topic.name) else {
            continue;
        };
        let once = named_once(&topic.partitions, |asked| asked.partition_index);
        for ((asked, _), slot) in once.zip(&mut answered.partitions) {
            let partition = hosted.partition(asked.partition_index);
            let partition = partition.filter(|it| it.log().is_ok_and(|log| log.has_offloaded()));
            let is_by_time = asked.timestamp >= 0 || asked.timestamp == MAX_TIMESTAMP;
            if let Some(partition) = partition.filter(|_| is_by_time && slot.error_code == 0) {
                lookups.push(look_up(ctx, partition.clone(), asked.timestamp, slot));
            }
        }
    }
    join_all(lookups).await;
}

/// `slot` has the result of the disk. An offloaded record comes first.
async fn look_up(
    ctx: &Context,
    partition: Arc<Partition>,
    timestamp: i64,
    slot: &mut ListOffsetsPartitionResponse,
) {
    let remote = &ctx.state.remote;
    let found = match timestamp {
        MAX_TIMESTAMP => remote.youngest_offloaded(&partition, slot.timestamp).await,
        _ => remote.offloaded_at(&partition, timestamp).await,
    };
    match found {
        Ok(None) => {}
        Ok(Some(found)) => {
            (slot.timestamp, slot.offset) = (found.timestamp_ms, found.offset);
            slot.leader_epoch = if ctx.version >= 4 {
                found.leader_epoch
            } else {
                -1
            };
        }
        Err(error) => {
            slot.error_code = error.code();
            (slot.timestamp, slot.offset, slot.leader_epoch) = (-1, -1, -1);
        }
    }
}

fn answer(ctx: &Context, request: &ListOffsetsRequest) -> ListOffsetsResponse {
    let (rights, version) = (ctx.rights(), ctx.version);
    let end = End::of(request);
    let topics = request.topics.iter().map(|topic| {
        let allowed = rights.check_topic(Operation::Describe, TopicRef::Name(&topic.name));
        let once = named_once(&topic.partitions, |asked| asked.partition_index);
        let partitions = once.map(|(asked, repeated)| {
            let slot =
                ListOffsetsPartitionResponse::default().with_partition_index(asked.partition_index);
            let found = match &allowed {
                Err(denied) => Err(denied.code),
                Ok(()) if repeated => Err(ResponseError::InvalidRequest),
                Ok(()) => find(&ctx.state, version, end, &topic.name, asked),
            };
            match found {
                Ok(found) => slot
                    .with_timestamp(found.timestamp)
                    .with_offset(found.offset)
                    // The field came with version 4 and must keep its default before.
                    .with_leader_epoch(if version >= 4 { found.epoch } else { -1 }),
                Err(error) => slot
                    .with_error_code(error.code())
                    .with_timestamp(-1)
                    .with_offset(-1),
            }
        });
        let partitions = partitions.collect();
        ListOffsetsTopicResponse::default()
            .with_name(topic.name.clone())
            .with_partitions(partitions)
    });
    ListOffsetsResponse::default().with_topics(topics.collect())
}

fn find(
    state: &BrokerState,
    version: i16,
    end: End,
    topic: &TopicName,
    asked: &ListOffsetsPartition,
) -> Result<Found, ResponseError> {
    let named = TopicRef::Name(topic);
    let (hosted, partition) = state.find_partition(named, asked.partition_index)?;
    partition.check_readable(asked.current_leader_epoch, end.served_by())?;
    if version < since(asked.timestamp) {
        return Err(ResponseError::UnsupportedVersion);
    }
    let log = partition.log()?;
    let at = |offset| Found {
        timestamp: -1,
        offset,
        epoch: log
            .epoch_at(offset)
            .unwrap_or_else(|| partition.leader_epoch()),
    };
    let in_store = |offset: Option<i64>| match offset {
        None => NOTHING,
        // A deleted record has no epoch.
        Some(offset) if offset < log.log_start_offset() => Found { offset, ..NOTHING },
        Some(offset) => at(offset),
    };
    let storage = |error| {
        tracing::warn!(event = "fetch_failed", topic = %topic.0, partition = asked.partition_index, %error, "offsets cannot be listed");
        storage_error_code(&error)
    };
    // Check this before reading the end: if the leader knew the high watermark then, the end is current.
    let is_settled = end == End::OfReplica || partition.is_settled();
    let end = match end {
        End::LastStable => log.last_stable_offset(),
        End::HighWatermark => log.high_watermark(),
        End::OfReplica => log.log_end_offset(),
    };
    // After an election the leader may not know yet that some records are committed.
    let settled = || match is_settled {
        true => Ok(()),
        false if version >= NOT_AVAILABLE => Err(ResponseError::OffsetNotAvailable),
        false => Err(ResponseError::LeaderNotAvailable),
    };
    let found = |found: Option<TimestampOffset>| match found {
        Some(found) if found.offset < end => Ok(Found {
            timestamp: found.timestamp_ms,
            offset: found.offset,
            epoch: found.leader_epoch,
        }),
        _ => settled().map(|()| NOTHING),
    };
    match asked.timestamp {
        LATEST => settled().map(|()| Found {
            timestamp: -1,
            offset: end,
            epoch: partition.leader_epoch(),
        }),
        EARLIEST => Ok(at(log.log_start_offset())),
        EARLIEST_LOCAL => Ok(at(log.local_start_offset())),
        MAX_TIMESTAMP => found(log.max_timestamp().map_err(storage)?),
        LATEST_TIERED => Ok(in_store(
            state.remote.last_tiered_offset(&hosted, &partition),
        )),
        EARLIEST_PENDING_UPLOAD => Ok(in_store(
            state.remote.first_pending_offset(&hosted, &partition, log),
        )),
        timestamp if timestamp >= 0 => {
            let at_time = log.offset_for_timestamp(timestamp);
            found(at_time.map_err(storage)?)
        }
        _ => Err(ResponseError::UnsupportedVersion),
    }
}
