//! Finds out whether other leaders have records for a group.
//!
//! Some clients fetch from one leader at a time. Their fetch must not wait here while records are ready elsewhere. This node asks
//! the others only while such a fetch waits, and all members of a group share the response.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{SharePart, TopicPartition};
use crate::cluster::{PeerAnswer, PeerRequest, Purpose};
use crate::coordinator::CoordinatorState;
use crate::partitions::{WaitList, Waiting};

/// The time for which a response is used.
pub(crate) const RESPONSE_LIFETIME: Duration = Duration::from_millis(250);

const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// The last responses for each group.
#[derive(Default)]
pub(super) struct OtherLeaders(Mutex<HashMap<Arc<str>, GroupBacklog>>);

#[derive(Default)]
struct GroupBacklog {
    /// Whether another node had ready records, and the time of its response.
    response: Option<(bool, Instant)>,
    is_requested: bool,
    waiters: WaitList,
}

impl GroupBacklog {
    fn current(&self) -> Option<bool> {
        let (has_records, time) = self.response?;
        (time.elapsed() < RESPONSE_LIFETIME).then_some(has_records)
    }
}

impl OtherLeaders {
    pub(super) fn remove_outdated(&self) {
        let mut groups = self.0.lock();
        groups.retain(|_, it| it.is_requested || it.current().is_some());
    }
}

/// Whether another node is known to have ready records. Otherwise `waiting` is woken when a response says so.
pub(crate) fn have_records(
    state: &Arc<CoordinatorState>,
    group: &Arc<str>,
    waiting: &Waiting,
) -> bool {
    let mut groups = state.share.other_leaders.0.lock();
    let backlog = groups.entry(group.clone()).or_default();
    waiting.join_list(&backlog.waiters);
    if backlog.current().is_none() && !backlog.is_requested {
        backlog.is_requested = true;
        state.runtime.spawn(refresh(state.clone(), group.clone()));
    }
    backlog.current() == Some(true)
}

async fn refresh(state: Arc<CoordinatorState>, group: Arc<str>) {
    let request = PeerRequest::HasReadyRecords(group.clone());
    let responses = state
        .cluster
        .ask_others_over(Purpose::Pages, &request, REQUEST_TIMEOUT);
    let Some(responses) = state.stopping.run_until_cancelled(responses).await else {
        return;
    };
    let is_ready = |it: &(i32, _)| matches!(it.1, Some(PeerAnswer::HasReadyRecords(true)));
    let is_any_ready = responses.iter().any(is_ready);
    if let Some(backlog) = state.share.other_leaders.0.lock().get_mut(&group) {
        backlog.response = Some((is_any_ready, Instant::now()));
        backlog.is_requested = false;
        if is_any_ready {
            backlog.waiters.wake();
        }
    }
}

/// Whether a recent response says that another node has ready records, and none of these partitions has any.
pub(crate) fn are_the_only_source(
    state: &Arc<CoordinatorState>,
    group: &str,
    mut partitions: impl Iterator<Item = TopicPartition>,
) -> bool {
    let elsewhere = state
        .share
        .other_leaders
        .0
        .lock()
        .get(group)
        .and_then(GroupBacklog::current);
    elsewhere == Some(true)
        && partitions.all(|of| {
            let part = state.share.find(group, of);
            part.is_some_and(|part| has_records(state, &part) == Some(false))
        })
}

/// Handles the request of another node.
pub(crate) fn has_records_here(state: &Arc<CoordinatorState>, group: &str) -> bool {
    let parts = state.share.parts(Some(group));
    parts
        .iter()
        .any(|part| has_records(state, part) == Some(true))
}

/// `None` if only a fetch can find out: the share-partition is not loaded, or its last read has failed.
fn has_records(state: &Arc<CoordinatorState>, part: &Arc<SharePart>) -> Option<bool> {
    let failed = part.failed_read.offset();
    part.step(state, |core, now| {
        let is_failing = failed.is_some_and(|it| core.has_unfinished(it, it));
        (!is_failing).then(|| core.free_locks(&now.rules) > 0 && part.ready_records(core, now) > 0)
    })?
}
