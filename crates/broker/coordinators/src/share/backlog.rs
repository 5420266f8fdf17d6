//! Collects the start offsets of all share groups, so that retention by time waits for their unfinished records.
//!
//! Each node requests them from the coordinators for all partitions, so it already has them when it becomes a leader.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dlog_broker_cluster::message::QueueStarts;
use dlog_broker_cluster::{PeerAnswer, PeerRequest};
use dlog_metadata::MetadataImage;
use dlog_metadata::record::KEPT_JOBS_VERSION;
use dlog_share::{ShareKey, Summary};

use super::store::STATE_TOPIC;
use crate::state::CoordinatorState;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether a group has begun to read a partition in this cluster. The members of a mirrored group work in the source cluster.
pub(super) fn is_in_use(image: &MetadataImage, key: &ShareKey, summary: &Summary) -> bool {
    let mirrored = image.mirrored(key.topic_id);
    summary.start_offset >= 0 && mirrored.is_none_or(|it| it.state.is_done())
}

/// The start offsets that the coordinators on this node store.
pub fn local_starts(state: &CoordinatorState) -> QueueStarts {
    let (image, mut shards, mut lowest) = (state.image(), Vec::new(), BTreeMap::new());
    for shard in state.share_states.here() {
        let summaries = shard.read(|states| states.is_active().then(|| states.summaries()));
        let Some(summaries) = summaries else {
            continue;
        };
        shards.push(shard.partition().index);
        for (key, summary) in summaries {
            if is_in_use(&image, &key, &summary) {
                let start = lowest.entry((key.topic_id, key.partition));
                let start = start.or_insert(summary.start_offset);
                *start = summary.start_offset.min(*start);
            }
        }
    }
    QueueStarts {
        shards,
        offsets: lowest.into_iter().collect(),
    }
}

/// Updates the backlog of this node.
pub(super) async fn refresh(state: &CoordinatorState) {
    let request = PeerRequest::QueueStarts;
    let responses = state.cluster.ask_others(&request, REQUEST_TIMEOUT).await;
    let mut all = vec![local_starts(state)];
    for (_, response) in responses {
        if let Some(PeerAnswer::QueueStarts(starts)) = response {
            all.push(starts);
        }
    }
    let reported = BTreeSet::from_iter(all.iter().flat_map(|it| &it.shards).copied());
    let image = state.image();
    // A coordinator of an earlier release never responds, and must not delay the retention of all topics.
    let older = image.readers_below(KEPT_JOBS_VERSION);
    let is_complete = image.topic(STATE_TOPIC).is_some_and(|topic| {
        (0..).zip(topic.partitions.iter()).all(|(index, shard)| {
            reported.contains(&index) || shard.leader.is_some_and(|it| older.contains(&it))
        })
    });
    let offsets = all.into_iter().flat_map(|it| it.offsets);
    state.queue_backlog.update(offsets, is_complete);
}
