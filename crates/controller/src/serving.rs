//! Answers the requests of other controllers.
//!
//! Raft handles no request while it stores a vote or truncates its log. A leader that needs a slow follower would lose its lease
//! during that time. So this module responds to a heartbeat for which Raft is late, if the disk already proves the response:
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

/// Time without a finished write after which a disk counts as frozen. Heartbeats then fail, so that the node is fenced.
const MAX_DISK_WAIT: Duration = Duration::from_secs(10);

/// The vote of a leader, and the end of a prefix of its log.
type Position = (Vote, Option<LogId>);

/// A period in which Raft waits for the disk and finishes no write.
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
        let call = call.of_leaderless(has_no_leader);
        let mut answer = pin!(call.answer(self.raft(), self.candidacy.stored_vote()));
        let frozen = || Answer::Failed("the controller waits for its disk".to_owned());
        if let Some(heartbeat) = heartbeat {
            let prompt = timeout(HEARTBEAT_WAIT, &mut answer).await.ok();
            let flushed = self.raft().watch_log_progress().get();
            let flushed = flushed.map(|point| (point.vote, point.last_log_id));
            if prompt.is_some() && !self.has_unflushed_entries() {
                *self.disk_wait.lock() = None;
            } else if self.time_without_progress(flushed) >= MAX_DISK_WAIT {
                return frozen();
            }
            if let Some(answer) = prompt {
                return answer;
            }
            let stored = self.candidacy.stored_vote();
            if self.stopped().is_none() && is_proven(heartbeat, stored, flushed) {
                return Answer::Appended;
            }
        }
        if is_snapshot {
            return answer.await;
        }
        // The sender has given up by then. Without a limit a frozen node would keep a socket for each request.
        let answer = timeout(MAX_DISK_WAIT, answer).await;
        answer.unwrap_or_else(|_| frozen())
    }

    /// Records that Raft is waiting for the disk, and returns the time since `flushed` last changed during this wait.
    fn time_without_progress(&self, flushed: Option<Position>) -> Duration {
        let (mut wait, since) = (self.disk_wait.lock(), Instant::now());
        wait.take_if(|wait| wait.flushed != flushed);
        let wait = wait.get_or_insert(DiskWait { flushed, since });
        wait.since.elapsed()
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
