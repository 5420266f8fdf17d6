//! Initializes and deletes the durable state of share-partitions. The group remembers which partitions have state. *It records
//! that a change is about to happen, and afterwards that it has happened: after a crash in between, the change is repeated.*

use std::sync::Arc;

use dlog_groups::{GroupError, Reply, ShareStateChange, ToInitialize, TopicIdPartition};
use dlog_share::{ShareKey, StateError};
use futures_util::stream::{self, StreamExt};
use uuid::Uuid;

use super::persister;
use crate::groups::Shard;
use crate::state::CoordinatorState;

/// Number of share-partitions that are initialized at the same time. Each waits for a disk, perhaps on another node.
const MAX_CONCURRENT: usize = 32;

/// Returns the key of a share-partition.
pub fn key(group: &Arc<str>, (topic_id, partition): TopicIdPartition) -> ShareKey {
    ShareKey {
        group: group.clone(),
        topic_id,
        partition,
    }
}

/// Records a change of stored state in the group. Returns the group's epoch.
///
/// # Errors
/// The error of the group.
pub async fn record_change(
    state: &Arc<CoordinatorState>,
    shard: &Arc<Shard>,
    group: &str,
    change: &ShareStateChange,
) -> Result<i32, GroupError> {
    let asked = shard.ask(state, |groups, time, token, effects| {
        groups.share_state(time, group, change, token, effects);
    });
    match asked.await? {
        Reply::ShareState(result) => result,
        _ => Err(GroupError::UnknownServerError),
    }
}

/// Sets the start offsets of a group without members. Returns the partitions for which it failed.
///
/// # Errors
/// The error of the group.
pub async fn set_starts(
    state: &Arc<CoordinatorState>,
    shard: &Arc<Shard>,
    group: &Arc<str>,
    starts: Vec<(TopicIdPartition, i64)>,
) -> Result<Vec<(TopicIdPartition, StateError)>, GroupError> {
    let change = ShareStateChange::Initializing(starts.iter().map(|(part, _)| *part).collect());
    let state_epoch = record_change(state, shard, group, &change).await?;
    // A member that has just left may still have state in memory: remove it first.
    state.share.retire_group(group);
    let what = ToInitialize {
        state_epoch,
        parts: starts,
    };
    Ok(initialize(state, shard, group, &what).await)
}

/// Initializes the state of share-partitions. Returns those for which it failed.
pub async fn initialize(
    state: &Arc<CoordinatorState>,
    shard: &Arc<Shard>,
    group: &Arc<str>,
    what: &ToInitialize,
) -> Vec<(TopicIdPartition, StateError)> {
    let mut done = Vec::new();
    let mut failed = Vec::new();
    let mut beginning = Vec::with_capacity(what.parts.len());
    for &(part, start_offset) in &what.parts {
        beginning.push(begin(state, group, part, (what.state_epoch, start_offset)));
    }
    let mut begun = stream::iter(beginning).buffered(MAX_CONCURRENT);
    while let Some((part, begun)) = begun.next().await {
        match begun {
            Ok(()) => done.push(part),
            Err(error) => {
                tracing::warn!(event = "share_state_failed", %group, ?part, %error, "the state of a share-partition could not be initialized");
                failed.push((part, error));
            }
        }
    }
    let not_done: Vec<TopicIdPartition> = failed.iter().map(|(part, _)| *part).collect();
    let changes = [
        ShareStateChange::Initialized(done),
        ShareStateChange::NotInitialized(not_done),
    ];
    for change in changes {
        let (ShareStateChange::Initialized(parts) | ShareStateChange::NotInitialized(parts)) =
            &change
        else {
            continue;
        };
        if parts.is_empty() {
            continue;
        }
        if let Err(error) = record_change(state, shard, group, &change).await {
            // The next heartbeat repeats the initialization, which changes nothing.
            tracing::warn!(event = "share_state_failed", group = %group, %error, "a share group did not record which state was initialized");
        }
    }
    failed
}

async fn begin(
    state: &Arc<CoordinatorState>,
    group: &Arc<str>,
    part: TopicIdPartition,
    (state_epoch, start_offset): (i32, i64),
) -> (TopicIdPartition, Result<(), StateError>) {
    let key = key(group, part);
    let begun = persister::initialize(state, &key, state_epoch, start_offset).await;
    (part, begun)
}

/// Deletes the state of these share-partitions of these topics. The deletion must have been recorded in the group before. Returns
/// the topics for which it failed.
pub async fn delete(
    state: &Arc<CoordinatorState>,
    shard: &Arc<Shard>,
    group: &Arc<str>,
    topics: &[(Uuid, Vec<TopicIdPartition>)],
) -> Vec<(Uuid, StateError)> {
    let mut deleted = Vec::new();
    let mut failed = Vec::new();
    for (id, parts) in topics {
        let mut result = Ok(());
        for part in parts {
            match persister::delete(state, &key(group, *part)).await {
                // The state was deleted with its topic.
                Ok(()) | Err(StateError::UnknownTopicOrPartition) => {}
                Err(error) => result = Err(error),
            }
        }
        match result {
            Ok(()) => deleted.push(*id),
            Err(error) => failed.push((*id, error)),
        }
    }
    if !deleted.is_empty() {
        let change = ShareStateChange::Deleted(deleted);
        if let Err(error) = record_change(state, shard, group, &change).await {
            tracing::warn!(event = "share_state_failed", group = %group, %error, "a share group did not record that state was deleted");
        }
    }
    failed
}

/// Deletes all state of a share group without members. A group of another kind has none.
///
/// # Errors
/// `NON_EMPTY_GROUP`, or that the state cannot be deleted now.
pub async fn delete_all(
    state: &Arc<CoordinatorState>,
    shard: &Arc<Shard>,
    group: &str,
) -> Result<(), GroupError> {
    let Ok(ids) = shard.read(|groups| groups.share_state_topics(group)) else {
        return Ok(());
    };
    let topics: Vec<(Uuid, Vec<TopicIdPartition>)> = ids
        .iter()
        .map(|id| (*id, parts_of(state, shard, group, *id)))
        .collect();
    record_change(state, shard, group, &ShareStateChange::Deleting(ids)).await?;
    state.share.retire_group(group);
    let group: Arc<str> = group.into();
    let failed = delete(state, shard, &group, &topics).await;
    if failed.is_empty() {
        Ok(())
    } else {
        Err(GroupError::CoordinatorNotAvailable)
    }
}

/// The partitions of a topic of which a group may have stored state.
pub fn parts_of(
    state: &CoordinatorState,
    shard: &Arc<Shard>,
    group: &str,
    topic_id: Uuid,
) -> Vec<TopicIdPartition> {
    let image = state.image();
    let topic = image.topic_by_id(topic_id);
    let count = topic.map_or(0, |topic| topic.partitions.len());
    let count = u32::try_from(count).unwrap_or(u32::MAX);
    let parts = shard.read(|groups| groups.share_state_parts(group, topic_id, count));
    parts.ok().flatten().unwrap_or_default()
}
