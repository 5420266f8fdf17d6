//! Finds dead letters that no leader is writing.
//!
//! A leader loads a share-partition when a member fetches from it. After a change of the leader, a group without members would keep
//! its letters unwritten. So each share coordinator reminds the leaders of the letters in its state. Groups without a configured
//! dead-letter topic rely on the slower `monitor` instead, which loads every share-partition with unfinished records.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dlog_broker_cluster::{PeerRequest, Purpose};
use dlog_broker_node::partitions::TopicRef;
use dlog_metadata::MetadataImage;
use dlog_metadata::configs::group::queue::{AUTHOR, named_target};
use futures_util::future::join_all;
use uuid::Uuid;

use crate::state::CoordinatorState;

/// Pause between two searches for letters, and the time limit of a reminder.
const INTERVAL: Duration = Duration::from_secs(2);

/// The most share-partitions in one reminder.
const MAX_PARTS: usize = 1_000;

/// Reminds the leaders again and again, but only while a group has a dead letter topic.
pub(super) async fn watch(state: &Arc<CoordinatorState>) {
    let mut metadata = state.cluster.controller.watch();
    warn_of_inactive_targets(&state.image());
    loop {
        metadata.mark_unchanged();
        let image = state.image();
        if image
            .configured_groups()
            .any(|group| has_target(&image, group))
        {
            remind(state, &image).await;
        } else if metadata.changed().await.is_err() {
            return std::future::pending().await;
        }
        drop(image);
        tokio::time::sleep(INTERVAL).await;
    }
}

fn has_target(image: &MetadataImage, group: &str) -> bool {
    image
        .group_config(group)
        .is_some_and(|own| own.contains_key(AUTHOR))
}

fn warn_of_inactive_targets(image: &MetadataImage) {
    for group in image
        .configured_groups()
        .filter(|group| !has_target(image, group))
    {
        if let Some(topic) = image.group_config(group).and_then(named_target) {
            tracing::warn!(
                event = "dead_letters_inactive",
                group,
                topic,
                "a dead-letter topic configured by an older release is inactive: set errors.deadletterqueue.topic.name again"
            );
        }
    }
}

async fn remind(state: &Arc<CoordinatorState>, image: &MetadataImage) {
    let mut by_leader = BTreeMap::<_, Vec<_>>::new();
    for shard in state.share_states.here() {
        for key in shard.read(|states| states.with_letters(|group| has_target(image, group))) {
            let partition = image
                .topic_by_id(key.topic_id)
                .and_then(|it| it.partition(key.partition));
            if let Some(leader) = partition.and_then(|it| it.leader) {
                let named = (key.group.to_string(), key.topic_id, key.partition);
                by_leader.entry(leader).or_default().push(named);
            }
        }
    }
    let reminders = by_leader.into_iter().map(|(leader, mut parts)| async move {
        parts.truncate(MAX_PARTS);
        if leader == state.node_id() {
            return resume_here(state, parts);
        }
        let request = PeerRequest::ResumeLetters(parts);
        // The next reminder makes up for a lost one.
        let _ = state
            .cluster
            .ask_node(leader, Purpose::Figures, &request, INTERVAL)
            .await;
    });
    join_all(reminders).await;
}

/// Loads those of the share-partitions that this node leads and has not loaded. Each has its group, topic and partition.
pub fn resume_here(state: &Arc<CoordinatorState>, parts: Vec<(String, Uuid, i32)>) {
    for (group, topic, index) in parts.into_iter().take(MAX_PARTS) {
        let found = state.find_partition(TopicRef::Id(topic), index);
        let (Ok((_, partition)), None) = (found, state.share.find(&group, (topic, index))) else {
            continue;
        };
        let (state, group) = (state.clone(), Arc::from(group));
        tokio::spawn(async move {
            if let Ok(part) = state.share.part(&state, &group, &partition).await {
                // Each step starts the writer of waiting letters.
                part.step(&state, |_, _| ());
            }
            state.share.retire_unused(&group);
        });
    }
}
