//! Passes each request to its handler in this crate, or else to the handlers for administration.

use dlog_broker_context::Context;
use dlog_broker_context::handlers::{Handling, respond};
use dlog_protocol::RawRequest;
use dlog_protocol::newer::ExtraRequest;
use kafka_protocol::messages::ApiKey;

use crate::{
    add_offsets_to_txn, add_partitions_to_txn, api_versions, consumer_group_heartbeat, end_txn,
    find_coordinator, heartbeat, init_producer_id, join_group, leave_group, list_offsets, metadata,
    offset_commit, offset_fetch, offset_for_leader_epoch, sasl, share_group_heartbeat,
    share_group_state, streams_group, sync_group, txn_offset_commit, write_txn_markers,
};

/// Handles a request that carries no records.
pub fn dispatch<'a>(ctx: &'a Context, raw: &'a RawRequest) -> Handling<'a> {
    match raw.api {
        ApiKey::ListOffsets => respond(ctx, raw, list_offsets::handle),
        ApiKey::FindCoordinator => respond(ctx, raw, find_coordinator::handle),
        ApiKey::InitProducerId => respond(ctx, raw, init_producer_id::handle),
        ApiKey::AddPartitionsToTxn => respond(ctx, raw, add_partitions_to_txn::handle),
        ApiKey::AddOffsetsToTxn => respond(ctx, raw, add_offsets_to_txn::handle),
        ApiKey::EndTxn => respond(ctx, raw, end_txn::handle),
        ApiKey::TxnOffsetCommit => Box::pin(txn_offset_commit::handle(ctx, raw)),
        ApiKey::OffsetForLeaderEpoch => respond(ctx, raw, offset_for_leader_epoch::handle),
        ApiKey::ApiVersions => Box::pin(api_versions::handle(ctx, raw)),
        ApiKey::Metadata => respond(ctx, raw, metadata::handle),
        ApiKey::WriteTxnMarkers => Box::pin(write_txn_markers::handle(ctx, raw)),
        ApiKey::SaslHandshake => respond(ctx, raw, sasl::handshake),
        ApiKey::SaslAuthenticate => respond(ctx, raw, sasl::authenticate),
        ApiKey::OffsetCommit => Box::pin(offset_commit::handle(ctx, raw)),
        ApiKey::OffsetFetch => Box::pin(offset_fetch::handle(ctx, raw)),
        ApiKey::JoinGroup => respond(ctx, raw, join_group::handle),
        ApiKey::Heartbeat => Box::pin(heartbeat::handle(ctx, raw)),
        ApiKey::LeaveGroup => respond(ctx, raw, leave_group::handle),
        ApiKey::SyncGroup => respond(ctx, raw, sync_group::handle),
        ApiKey::ConsumerGroupHeartbeat => respond(ctx, raw, consumer_group_heartbeat::handle),
        ApiKey::ShareGroupHeartbeat => respond(ctx, raw, share_group_heartbeat::handle),
        ApiKey::InitializeShareGroupState => respond(ctx, raw, share_group_state::initialize),
        ApiKey::ReadShareGroupState => respond(ctx, raw, share_group_state::read),
        ApiKey::WriteShareGroupState => Box::pin(share_group_state::write(ctx, raw)),
        ApiKey::DeleteShareGroupState => respond(ctx, raw, share_group_state::delete),
        ApiKey::ReadShareGroupStateSummary => Box::pin(share_group_state::summary(ctx, raw)),
        _ => ctx.state.admin_apis.dispatch(ctx, raw),
    }
}

/// Handles a request of a streams group.
pub fn dispatch_streams_group<'a>(ctx: &'a Context, raw: &'a ExtraRequest) -> Handling<'a> {
    Box::pin(streams_group::dispatch(ctx, raw))
}
