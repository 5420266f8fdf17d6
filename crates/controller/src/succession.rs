//! Replaces a leader without waiting for an election timeout: it hands over, it stands aside, or its process has ended.

use std::cmp::Reverse;
use std::time::Duration;

use dlog_metadata::verdicts::avoids_leading;
use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use openraft::raft::TransferLeaderRequest;

use crate::controller::{Controller, Node};
use crate::stop;
use crate::types::{RaftTypes, Vote, VoterId};

/// Number of elections that a controller starts in a row after it has lost its leader. Then it waits for its normal
/// election timeout.
const MAX_ELECTIONS: u32 = 20;

/// Time limit for storing a vote on the disk. After it the controller leaves the election to others.
const VOTE_WRITE_TIMEOUT: Duration = Duration::from_secs(2);

/// Time in which a running voter has answered the leader: several heartbeats.
const ANSWER_TIME: Duration = Duration::from_millis(500);

/// Time for which a leader counts as lost. Its lease ends earlier, unless it has resumed its term.
const LOSS_TIME: Duration = Duration::from_secs(2);

/// Interval of the checks of an election that waits for a disk.
const ELECTION_CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// A leader that has resigned, or whose process has ended.
#[derive(Clone, Copy)]
pub(crate) struct LostLeader {
    leader: VoterId,
    term: u64,
    noted_at: Duration,
}

/// Ends the lease that a starting follower grants to its last leader, which would delay the first election after an outage.
///
/// That lease protects only lease reads, and the controller uses none. A running leader renews it with its next heartbeat.
pub(crate) async fn end_restored_lease(node: &Node, own: VoterId) -> Result<(), Fatal<RaftTypes>> {
    let vote = node.with_raft_state(|state| *state.vote_ref()).await?;
    let leader = vote.leader_id.voted_for;
    if vote.committed && leader != own {
        // A transfer to another node only ends the lease, and is never refused.
        let _ = node
            .handle_transfer_leader(TransferLeaderRequest::new(vote, leader, None))
            .await?;
    }
    Ok(())
}

impl Controller {
    /// Sets whether this node leaves the leadership to others. The caller repeats it several times a second, from any thread.
    /// It never waits for the disk.
    ///
    /// A leader that stands aside resigns: it sends no appends and decides nothing. It resumes its term if it stops standing
    /// aside before a successor exists. A voter that stands aside still votes. After some seconds without a leader, it resumes
    /// its term or stands for election, and then keeps that term for a while.
    pub fn stand_aside(&self, stands_aside: bool) {
        let own = self.voter();
        let stands_aside = stands_aside && self.voters().iter().any(|voter| *voter != own);
        let led = self.leadership().filter(|(leader, _)| *leader == own);
        self.candidacy
            .stand_aside(stands_aside, led.map(|(_, term)| term));
    }

    /// The term that this controller leads and has given up, as of the last call of [`stand_aside`](Self::stand_aside).
    pub fn resigned_term(&self) -> Option<u64> {
        self.candidacy.resigned_term()
    }

    /// Waits until this controller has resigned, so that the caller can drop a call of Raft.
    pub(crate) async fn until_resigned(&self) {
        self.candidacy.until_resigned().await;
        // The calls of a stopped Raft end by themselves, with a more precise error.
        if self.stopped().is_some() {
            std::future::pending::<()>().await;
        }
    }

    /// Records that another controller has given up a term. Has no effect unless this controller follows it in that term.
    pub fn note_resignation(&self, leader: VoterId, term: u64) {
        if leader != self.voter() && self.leadership() == Some((leader, term)) {
            self.mark_lost(leader, term);
            self.leader_resigned.notify_one();
        }
    }

    /// Waits until the current leader has resigned, and returns it. Only one task may wait.
    pub async fn until_leader_resigns(&self) -> VoterId {
        loop {
            self.leader_resigned.notified().await;
            if let Some(leader) = self.lost_leader() {
                return leader;
            }
        }
    }

    /// Records that the process of the current leader has ended. This controller then votes without waiting for its lease.
    pub fn mark_leader_dead(&self, leader: VoterId) {
        if let Some(term) = self.term_of(leader) {
            self.mark_lost(leader, term);
        }
    }

    fn mark_lost(&self, leader: VoterId, term: u64) {
        let noted_at = self.candidacy.now();
        *self.lost.lock() = Some(LostLeader {
            leader,
            term,
            noted_at,
        });
    }

    /// The current leader, if it has resigned or its process has ended.
    pub(crate) fn lost_leader(&self) -> Option<VoterId> {
        let lost = (*self.lost.lock())?;
        let is_recent = self.candidacy.now() < lost.noted_at + LOSS_TIME;
        (is_recent && self.term_of(lost.leader) == Some(lost.term)).then_some(lost.leader)
    }

    /// Raft's leader and its term.
    fn leadership(&self) -> Option<(VoterId, u64)> {
        let metrics = self.raft().metrics();
        let metrics = metrics.borrow_watched();
        Some((metrics.current_leader?, metrics.current_term))
    }

    /// The current term, if `leader` leads it.
    fn term_of(&self, leader: VoterId) -> Option<u64> {
        let (current, term) = self.leadership()?;
        (current == leader).then_some(term)
    }

    /// Hands the leadership to another voter that answers and has nearly all entries. Without such a voter an election follows
    /// when this controller stops.
    pub async fn resign(&self) {
        if self.leads()
            && let Some(next) = self.best_successor()
            && let Err(error) = self.raft().trigger().transfer_leader(next).await
        {
            tracing::debug!(%error, "cannot hand over the leadership of the metadata quorum");
        }
    }

    fn best_successor(&self) -> Option<VoterId> {
        let (image, answered, ends) = (self.image(), self.answered(), self.ends());
        let mut able = &self.voters() & &self.up_to_date();
        able.remove(&self.voter());
        able.retain(|voter| {
            answered
                .get(voter)
                .is_some_and(|since| *since < ANSWER_TIME)
        });
        able.into_iter().min_by_key(|voter| {
            let end = ends.get(voter).copied();
            (avoids_leading(&image, voter.node), Reverse(end))
        })
    }

    /// Starts an election if `leader` is still the last known leader. Starts another one if there is no leader after `pause`,
    /// because voters reject the request until they notice that the old leader is gone.
    ///
    /// Two controllers may start elections at the same time. The one with fewer entries gives up: it cannot win, and each of its
    /// elections raises the term and so invalidates the votes for the other one. The other one may lose its leadership to the
    /// first of these elections, and then starts another one.
    pub async fn elect_successor(&self, leader: VoterId, pause: Duration) {
        let Some(term) = self.term_of(leader) else {
            return;
        };
        if self.current_vote().await != Some(Vote::new_committed(term, leader)) {
            return;
        }
        self.candidacy.take_newer_logs();
        for _ in 0..MAX_ELECTIONS {
            if self.candidacy.stands_aside() || !self.begin_election(leader).await {
                return;
            }
            let winner = self.election_winner(leader, pause).await;
            let newer_logs = self.candidacy.take_newer_logs();
            let is_over = match winner {
                Some(winner) => winner != self.voter() || self.is_accepted().await,
                // A leader that has resigned may have entries that it never sent.
                None => newer_logs.iter().any(|voter| *voter != leader),
            };
            if is_over {
                return;
            }
        }
    }

    /// Raft's vote; `None` if Raft has stopped. Waits while Raft stores a vote, during which its metrics are outdated.
    async fn current_vote(&self) -> Option<Vote> {
        let vote = self.raft().with_raft_state(|state| *state.vote_ref());
        stop::unless_stopped(self.raft(), vote).await.ok()?.ok()
    }

    /// Waits for the winner of the election that has begun: for `pause`, and longer while a voter stores its vote.
    async fn election_winner(&self, old_leader: VoterId, pause: Duration) -> Option<VoterId> {
        let has_leader = |metrics: &RaftMetrics<RaftTypes>| metrics.current_leader.is_some();
        let wait = self.raft().wait(Some(pause));
        if let Ok(metrics) = wait.metrics(has_leader, "a leader").await {
            return metrics.current_leader;
        }
        loop {
            // The first check covers an answer that Raft has not counted yet. The second covers a vote that it was storing.
            let was_open = self.candidacy.is_election_open(old_leader);
            let vote = self.current_vote().await?;
            if let Some((winner, _)) = self.leadership() {
                return Some(winner);
            }
            if !(vote.committed || was_open || self.candidacy.is_election_open(old_leader)) {
                return None;
            }
            tokio::time::sleep(ELECTION_CHECK_INTERVAL).await;
        }
    }

    /// Waits a limited time for a majority to follow this controller, which was just elected. Returns whether it still leads.
    async fn is_accepted(&self) -> bool {
        let own = self.voter();
        let is_decided = |metrics: &RaftMetrics<RaftTypes>| {
            let applied = metrics.last_applied.map(|last| last.leader_id.term);
            metrics.current_leader != Some(own) || applied == Some(metrics.current_term)
        };
        let wait = self.raft().wait(Some(VOTE_WRITE_TIMEOUT));
        // A slow follower needs more time, and another election would not help it.
        let _ = wait.metrics(is_decided, "a majority").await;
        self.term_of(own).is_some()
    }

    /// Starts an election, and returns when the vote of this controller for itself is on the disk. Returns whether that
    /// succeeded. An election that starts earlier would have a higher term and invalidate the votes for this one. With a slow
    /// disk that would repeat, and no election would succeed.
    async fn begin_election(&self, without: VoterId) -> bool {
        let term = self.raft().metrics().borrow_watched().current_term;
        if let Err(error) = self.raft().trigger().elect(false).await {
            tracing::debug!(%error, "cannot start an election: the controller is shutting down");
            return false;
        }
        let has_begun = |metrics: &RaftMetrics<RaftTypes>| {
            metrics.current_term > term && metrics.current_leader != Some(without)
        };
        let begun = self.raft().wait(Some(VOTE_WRITE_TIMEOUT));
        begun.metrics(has_begun, "an election").await.is_ok()
    }
}
