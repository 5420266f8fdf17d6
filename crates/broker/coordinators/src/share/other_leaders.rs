//! Finds out whether other leaders have records for a member of a group.
//!
//! Some clients fetch from one leader at a time. Their fetch must not wait here while records are ready elsewhere. This node asks
//! the others only while such a fetch waits, and all members of a group share the response.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use dlog_broker_cluster::{PeerAnswer, PeerRequest, Purpose};
use dlog_broker_node::partitions::{WaitList, Waiting};
use dlog_share::SessionKey;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{SharePart, TopicPartition};
use crate::state::CoordinatorState;

/// The time for which a response is used.
pub const RESPONSE_LIFETIME: Duration = Duration::from_millis(250);

const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// The last responses for each group.
#[derive(Default)]
pub(super) struct OtherLeaders(Mutex<HashMap<Arc<str>, GroupBacklog>>);

#[derive(Default)]
struct GroupBacklog {
    /// The members for which another node had ready records, and the time of the responses.
    response: Option<(HashSet<Arc<str>>, Instant)>,
    is_requested: bool,
    waiters: WaitList,
}

impl GroupBacklog {
    fn current(&self) -> Option<&HashSet<Arc<str>>> {
        let (members, time) = self.response.as_ref()?;
        (time.elapsed() < RESPONSE_LIFETIME).then_some(members)
    }

    fn has_records_for(&self, member: &str) -> bool {
        self.current().is_some_and(|it| it.contains(member))
    }
}

impl OtherLeaders {
    pub(super) fn remove_outdated(&self) {
        let mut groups = self.0.lock();
        groups.retain(|_, it| it.is_requested || it.current().is_some());
    }
}

/// Whether another node is known to have ready records for a member. Otherwise a response that lists any member wakes `waiting`.
pub fn have_records(
    state: &Arc<CoordinatorState>,
    SessionKey { group, member }: &SessionKey,
    waiting: &Waiting,
) -> bool {
    let mut groups = state.share.other_leaders.0.lock();
    let backlog = groups.entry(group.clone()).or_default();
    waiting.join_list(&backlog.waiters);
    if backlog.current().is_none() && !backlog.is_requested {
        backlog.is_requested = true;
        state.runtime.spawn(refresh(state.clone(), group.clone()));
    }
    backlog.has_records_for(member)
}

async fn refresh(state: Arc<CoordinatorState>, group: Arc<str>) {
    let request = PeerRequest::MembersWithRecords(group.clone());
    let responses = state
        .cluster
        .ask_others_over(Purpose::Pages, &request, REQUEST_TIMEOUT);
    let Some(responses) = state.stopping.run_until_cancelled(responses).await else {
        return;
    };
    let mut members = HashSet::new();
    for (_, response) in responses {
        if let Some(PeerAnswer::MembersWithRecords(listed)) = response {
            members.extend(listed);
        }
    }
    let is_any_ready = !members.is_empty();
    if let Some(backlog) = state.share.other_leaders.0.lock().get_mut(&group) {
        backlog.response = Some((members, Instant::now()));
        backlog.is_requested = false;
        if is_any_ready {
            backlog.waiters.wake();
        }
    }
}

/// Whether a recent response says that another node has ready records for a member, and none of these partitions has any.
pub fn are_the_only_source(
    state: &Arc<CoordinatorState>,
    SessionKey { group, member }: &SessionKey,
    mut partitions: impl Iterator<Item = TopicPartition>,
) -> bool {
    let groups = state.share.other_leaders.0.lock();
    let are_elsewhere = groups
        .get(group)
        .is_some_and(|it| it.has_records_for(member));
    drop(groups);
    are_elsewhere
        && partitions.all(|of| {
            let part = state.share.find(group, of);
            part.is_some_and(|part| has_records(state, &part) == Some(false))
        })
}

/// Handles the request of another node. A member that cannot get the records is not listed, because it would poll without pause.
pub fn members_with_records(state: &Arc<CoordinatorState>, group: &str) -> Vec<Arc<str>> {
    let mut parts = state.share.parts(Some(group));
    parts.retain(|part| has_records(state, part) == Some(true));
    let ready: HashSet<TopicPartition> = parts
        .iter()
        .map(|part| (part.key().topic_id, part.key().partition))
        .collect();
    let (sessions, now_ms) = (state.share.sessions.lock(), state.monotonic_ms());
    sessions
        .of_group(group)
        .filter(|(_, partitions)| partitions.iter().any(|it| ready.contains(it)))
        .filter(|(key, _)| !state.share.workers.is_paused(key, now_ms))
        .map(|(key, _)| key.member.clone())
        .collect()
}

/// `None` if only a fetch can find out: the share-partition is not loaded, or its last read has failed.
fn has_records(state: &Arc<CoordinatorState>, part: &Arc<SharePart>) -> Option<bool> {
    let failed = part.failed_read.offset();
    part.step(state, |core, now| {
        let is_failing = failed.is_some_and(|it| core.has_unfinished(it, it));
        (!is_failing).then(|| core.free_locks(&now.rules) > 0 && part.ready_records(core, now) > 0)
    })?
}
