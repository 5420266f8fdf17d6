//! ShareFetch as a client sends it. `kafka-protocol` lacks version 2, which can limit the number of acquired records (KIP-1206).

use kafka_protocol::messages::ShareFetchRequest;
use kafka_protocol::protocol::StrBytes;

use crate::ProtocolError;
use crate::client::EncodedRequest;

/// The version that has the acquire mode. Its answer has the layout of version 1.
pub const RECORD_LIMIT_VERSION: i16 = 2;

/// The acquire mode in which a broker acquires at most `max_records`.
const RECORD_LIMIT: i8 = 1;

/// Encodes ShareFetch 2, with `max_records` as a strict limit.
///
/// # Errors
/// [`ProtocolError::Encoding`].
pub fn with_record_limit(
    client_id: &StrBytes,
    request: &ShareFetchRequest,
) -> Result<EncodedRequest<ShareFetchRequest>, ProtocolError> {
    EncodedRequest::by_hand(RECORD_LIMIT_VERSION, client_id, |out| {
        out.opt_str(request.group_id.as_ref().map(|id| id.as_str()), "group id");
        out.opt_str(request.member_id.as_deref(), "member id");
        out.i32(request.share_session_epoch);
        out.i32(request.max_wait_ms);
        out.i32(request.min_bytes);
        out.i32(request.max_bytes);
        out.i32(request.max_records);
        out.i32(request.batch_size);
        out.i8(RECORD_LIMIT);
        // The request renews no locks.
        out.bool(false);
        out.structs(request.topics.iter(), "topics", |out, topic| {
            out.uuid(topic.topic_id);
            out.structs(topic.partitions.iter(), "partitions", |out, partition| {
                out.i32(partition.partition_index);
                let batches = partition.acknowledgement_batches.iter();
                out.structs(batches, "acknowledgements", |out, batch| {
                    out.i64(batch.first_offset);
                    out.i64(batch.last_offset);
                    let kinds = batch.acknowledge_types.iter();
                    out.values(kinds, "acknowledge types", |out, kind| out.i8(*kind));
                });
            });
        });
        let forgotten = request.forgotten_topics_data.iter();
        out.structs(forgotten, "forgotten topics", |out, topic| {
            out.uuid(topic.topic_id);
            let partitions = topic.partitions.iter();
            out.values(partitions, "partitions", |out, index| out.i32(*index));
        });
    })
}
