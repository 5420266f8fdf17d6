//! Answers the requests of other controllers.
//!
//! Raft answers a heartbeat only when all earlier writes are on the disk. A leader that needs a slow follower would lose its lease
//! with each entry. So this module answers a heartbeat for which Raft is late, if the disk already proves the answer:
//!
//! - The stored vote has no later term, so this voter has helped no later leader.
//! - The entry that the heartbeat names was flushed under this leader.

use std::pin::pin;
use std::time::Duration;

use dlog_env::task::BoxFuture;
use tokio::time::{Instant, timeout};

use crate::controller::Controller;
use crate::types::{LogId, Vote};
use crate::wire::{Answer, Call};

/// Time that Raft has to answer a heartbeat itself.
const HEARTBEAT_WAIT: Duration = Duration::from_millis(10);

/// Time without a finished write after which a disk counts as frozen. Heartbeats then get no answer.
const MAX_DISK_WAIT: Duration = Duration::from_secs(10);

/// The vote of a leader, and the end of a prefix of its log.
type Position = (Vote, Option<LogId>);

/// A period in which Raft answers no heartbeat and finishes no write.
pub(crate) struct DiskWait {
    flushed: Option<Position>,
    since: Instant,
}

impl Controller {
    /// Answers a request of another controller; see [`Transport`](crate::Transport).
    pub async fn serve(&self, request: &[u8]) -> Vec<u8> {
        self.serve_boxed(request).await
    }

    fn serve_boxed<'a>(&'a self, request: &'a [u8]) -> BoxFuture<'a, Vec<u8>> {
        Box::pin(async move {
            let answer = match serde_json::from_slice::<Call>(request) {
                Ok(call) => self.answer(call).await,
                Err(error) => Answer::Failed(format!("the request cannot be read: {error}")),
            };
            // Cannot fail: answers consist of numbers and texts.
            serde_json::to_vec(&answer).unwrap_or_default()
        })
    }

    async fn answer(&self, call: Call) -> Answer {
        if let Some(vote) = call.leader_vote() {
            *self.last_contact.lock() = Some((vote.leader_id.voted_for, Instant::now()));
            self.candidacy.note_leader();
        }
        let has_no_leader = self.lost_leader().is_some() || self.resigned_term().is_some();
        let (heartbeat, is_snapshot) = (call.heartbeat(), matches!(call, Call::Snapshot { .. }));
        let mut answer = pin!(call.of_leaderless(has_no_leader).answer(self.raft()));
        // A call must not be dropped after Raft has stopped; see `stop`.
        if let Some(heartbeat) = heartbeat {
            if let Ok(answer) = timeout(HEARTBEAT_WAIT, &mut answer).await {
                *self.disk_wait.lock() = None;
                return answer;
            }
            if self.stopped().is_none() && self.can_confirm(heartbeat) {
                return Answer::Appended;
            }
        }
        match timeout(MAX_DISK_WAIT, &mut answer).await {
            Ok(answer) => answer,
            Err(_) if is_snapshot || self.stopped().is_some() => answer.await,
            // The sender has given up. Without a limit a frozen node would keep a socket for each request.
            Err(_) => Answer::Failed("the controller waits for its disk".to_owned()),
        }
    }

    /// Whether the disk makes progress, and proves the answer to a heartbeat.
    fn can_confirm(&self, heartbeat: Position) -> bool {
        let flushed = self.raft().watch_log_progress().get();
        let flushed = flushed.map(|point| (point.vote, point.last_log_id));
        let waited = {
            let (mut wait, since) = (self.disk_wait.lock(), Instant::now());
            wait.take_if(|wait| wait.flushed != flushed);
            wait.get_or_insert(DiskWait { flushed, since })
                .since
                .elapsed()
        };
        waited < MAX_DISK_WAIT && is_proven(heartbeat, self.candidacy.stored_vote(), flushed)
    }
}

fn is_proven(heartbeat: Position, stored: Option<Vote>, flushed: Option<Position>) -> bool {
    let (leader, previous) = heartbeat;
    let is_flushed = flushed.is_some_and(|(vote, last)| vote == leader && last >= previous);
    let is_current = stored.is_some_and(|vote| vote.leader_id.term <= leader.leader_id.term);
    is_current && (previous.is_none() || is_flushed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::VoterId;

    #[test]
    fn a_heartbeat_is_confirmed_only_with_a_flushed_entry_and_without_a_later_vote() {
        let vote = |term| Vote::new_committed(term, VoterId::from(1));
        let at = |term, index| (vote(term), Some(LogId::new_term_index(1, index)));
        for (heartbeat, stored_term, flushed, expected) in [
            (at(2, 7), 2, at(2, 7), true),
            (at(2, 8), 2, at(2, 7), false),
            (at(2, 7), 3, at(2, 7), false),
            (at(2, 7), 2, at(1, 9), false),
            ((vote(2), None), 1, at(1, 9), true),
            ((vote(2), None), 3, at(1, 9), false),
        ] {
            let found = is_proven(heartbeat, Some(vote(stored_term)), Some(flushed));
            assert_eq!(found, expected, "{heartbeat:?} {stored_term} {flushed:?}");
        }
    }
}
