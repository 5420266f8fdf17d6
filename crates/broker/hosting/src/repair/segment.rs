//! Repairs one segment with batches from other replicas, and supplies such batches to them.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use dlog_broker_cluster::message::RecordRange;
use dlog_broker_cluster::{PeerAnswer, PeerRequest, Purpose};
use dlog_broker_node::partitions::Partition;
use dlog_storage::integrity::{self, SegmentRepair};
use dlog_storage::{Result, StorageError};

use super::blocking;
use crate::state::HostState;

/// Bytes per response, unless one batch is larger.
const FETCH_BYTES: usize = 1 << 20;

const FETCH_TIMEOUT: Duration = Duration::from_secs(30);

/// The result of an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Repaired {
        fetched_bytes: usize,
    },
    /// A replica that may have the batches has not responded.
    Postponed,
    /// No running replica can supply the batches, or the disk has no space for a second copy of the segment.
    Impossible,
}

/// Rebuilds a segment.
///
/// # Errors
/// An I/O error on this node.
pub(super) async fn repair(
    state: &HostState,
    partition: &Arc<Partition>,
    base_offset: i64,
) -> Result<Outcome> {
    let (now, own) = (partition.standing().state.clone(), state.node_id());
    let mut peers = now.replicas;
    peers.retain(|node| *node != own && state.image().is_active(*node));
    if peers.is_empty() {
        return Ok(Outcome::Postponed);
    }
    let has_other_leader = now.leader.is_some_and(|leader| leader != own);
    let may_lose_tail = has_other_leader && !partition.is_verified_in(&state.image(), own);
    let (disk, damaged) = (state.env.disk.clone(), partition.clone());
    let begun = blocking(state, move || match damaged.log() {
        Ok(log) => SegmentRepair::of_open_log(log, base_offset),
        Err(_) => SegmentRepair::of_closed_log(&disk, &damaged.dir, base_offset, may_lose_tail),
    });
    let has_space = |it: &SegmentRepair| {
        state
            .guard
            .admit(state, it.missing_bytes() as usize)
            .is_ok()
    };
    let begun = match begun.await {
        // The whole directory is missing.
        Err(StorageError::Io { source, .. }) if source.kind() == ErrorKind::NotFound => None,
        begun => begun?,
    };
    let Some(mut repair) = begun.filter(has_space) else {
        return Ok(Outcome::Impossible);
    };
    let mut fetched_bytes = 0;
    while repair.missing_bytes() > 0 {
        let mut has_advanced;
        (has_advanced, repair) = blocking(state, move || Ok((repair.copy_own()?, repair))).await?;
        let (mut untried, mut failure) = (peers.iter(), Outcome::Impossible);
        while !has_advanced {
            let Some(peer) = untried.next() else {
                // Dropping the repair removes its file.
                return blocking(state, move || {
                    drop(repair);
                    Ok(failure)
                })
                .await;
            };
            match fetch(state, *peer, partition, repair.next_offset()).await {
                Some(batches) => {
                    fetched_bytes += batches.len();
                    (has_advanced, repair) =
                        blocking(state, move || Ok((repair.append(&batches)?, repair))).await?;
                }
                None => failure = Outcome::Postponed,
            }
        }
    }
    blocking(state, move || repair.finish()).await?;
    tracing::info!(event = "segment_repaired", topic = %partition.topic, partition = partition.index, base_offset, fetched_bytes, "a damaged segment was rebuilt from other replicas");
    Ok(Outcome::Repaired { fetched_bytes })
}

/// The batches that another replica can supply; `None` without a usable response.
async fn fetch(state: &HostState, peer: i32, partition: &Partition, from: i64) -> Option<Bytes> {
    if state.image().broker(peer)?.reads < dlog_metadata::record::VOTES_VERSION {
        return Some(Bytes::new());
    }
    let (topic, partition) = partition.key();
    let request = PeerRequest::Batches(RecordRange {
        topic,
        partition,
        from,
        to: None,
    });
    match state
        .cluster
        .ask_node(peer, Purpose::Checks, &request, FETCH_TIMEOUT)
        .await
    {
        Ok(PeerAnswer::Batches(encoded)) => STANDARD.decode(encoded).ok().map(Bytes::from),
        _ => None,
    }
}

/// The response to [`PeerRequest::Batches`]. Offline replicas respond too: they may have the only sound copy.
pub async fn supply(state: &HostState, range: RecordRange) -> PeerAnswer {
    let Some(partition) = state.partitions.by_key((range.topic, range.partition)) else {
        return PeerAnswer::Unavailable("this node has not opened the partition".to_owned());
    };
    let disk = state.env.disk.clone();
    let batches = blocking(state, move || match partition.log() {
        Ok(log) => integrity::sound_batches(log, range.from, FETCH_BYTES),
        Err(_) => integrity::sound_batches_in(&*disk, &partition.dir, range.from, FETCH_BYTES),
    });
    PeerAnswer::Batches(STANDARD.encode(batches.await.unwrap_or_default()))
}
