//! Restores the states of share-partitions that a recovery has lost.
//!
//! A recovery loses the last seconds of each node. So a group can remember that it has initialized a share-partition whose state is
//! lost, and no member could fetch from it. Such a partition begins at its oldest record, *so that the group skips none*.

use std::sync::Arc;
use std::time::Duration;

use dlog_backup::recovered_metadata::LEADER_EPOCH_GAP;
use dlog_groups::{GroupType, TopicIdPartition};
use dlog_share::StateError;

use super::{persister, setup};
use crate::groups::{Shard, show_topics};
use crate::state::CoordinatorState;

/// The state epoch of a share-partition without a state. Each state that a group initializes meanwhile fences it.
const NO_STATE_EPOCH: i32 = 0;

/// Pause before the next attempt while a share coordinator does not answer.
const PAUSE: Duration = Duration::from_secs(1);

/// Begins to check the share groups of a loaded shard, if its cluster was recovered.
pub(crate) fn check_states(state: &Arc<CoordinatorState>, shard: &Arc<Shard>) {
    if shard.leader_epoch() < LEADER_EPOCH_GAP {
        return;
    }
    show_topics(state, shard);
    let types = [GroupType::Share.as_str().to_owned()];
    let groups = shard.read(|groups| groups.list_groups(&[], &types));
    let mut open = Vec::new();
    for group in groups.unwrap_or_default() {
        let parts = initialized(shard, &group.group_id).into_iter();
        open.extend(parts.map(|part| (group.group_id.clone(), part)));
    }
    if open.is_empty() {
        return;
    }
    let (runtime, state, shard) = (&state.runtime, state.clone(), shard.clone());
    runtime.spawn(async move {
        tokio::select! {
            biased;
            () = shard.ended() => {}
            () = state.stopping.cancelled() => {}
            () = check_all(&state, &shard, open) => {}
        }
    });
}

fn initialized(shard: &Shard, group: &str) -> Vec<TopicIdPartition> {
    let parts = shard.read(|groups| groups.share_initialized(group));
    parts.unwrap_or_default()
}

async fn check_all(
    state: &Arc<CoordinatorState>,
    shard: &Shard,
    mut open: Vec<(Arc<str>, TopicIdPartition)>,
) {
    while !open.is_empty() {
        for (group, part) in std::mem::take(&mut open) {
            match check(state, shard, &group, part).await {
                Ok(())
                | Err(StateError::UnknownTopicOrPartition | StateError::FencedStateEpoch) => {}
                Err(_) => open.push((group, part)),
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn check(
    state: &Arc<CoordinatorState>,
    shard: &Shard,
    group: &Arc<str>,
    part: TopicIdPartition,
) -> Result<(), StateError> {
    let key = setup::key(group, part);
    let stored = persister::summary(state, &key).await?;
    let is_missing = stored.state_epoch == NO_STATE_EPOCH && stored.start_offset < 0;
    // An operator may have deleted the state meanwhile.
    if is_missing && initialized(shard, group).contains(&part) {
        persister::initialize(state, &key, NO_STATE_EPOCH, 0).await?;
        tracing::warn!(event = "share_state_failed", share_partition = %key, "the recovery has lost this state: the group begins at the oldest record");
    }
    Ok(())
}
