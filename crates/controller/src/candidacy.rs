//! Decides when this voter stands for election, and when it gives up its term.
//!
//! Raft's log, its network and the controller share this state. *Its lock is never held during I/O. Its decisions only hold
//! messages back, which Raft tolerates at any time.*

use std::collections::BTreeSet;
use std::time::Duration;

use dlog_storage::Threads;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::types::{Vote, VoterId};

/// Time without a leader after which a voter that stands aside stands for election, or resumes the term that it has given up.
const ASIDE_ELECTION_TIMEOUT: Duration = Duration::from_secs(5);

/// Time for which a voter keeps a term that it has won or resumed while it stood aside. No other voter was able to win.
const LAST_RESORT_TIME: Duration = Duration::from_secs(10);

/// Longest pause between storing a vote and starting an election.
const MAX_PAUSE_AFTER_VOTE: Duration = Duration::from_secs(6);

/// The part of this voter in elections.
pub(crate) struct Candidacy {
    threads: Threads,
    state: Mutex<State>,
    /// The term that this voter leads and has given up.
    resigned: watch::Sender<Option<u64>>,
}

/// All times are from [`Threads::now`].
#[derive(Default)]
struct State {
    stored_vote: Option<Vote>,
    /// The end of the pause after the last stored vote.
    paused_until: Duration,
    /// The receivers of the unanswered vote requests.
    asked: Vec<VoterId>,
    /// The voters that rejected a vote request and have a newer log.
    newer_logs: BTreeSet<VoterId>,
    stands_aside: bool,
    /// The last time at which this voter had a leader, or did not stand aside.
    waits_since: Duration,
    /// The last term that this voter stood for or resumed while it stood aside, and the time.
    last_resort: Option<(u64, Duration)>,
    /// The last time at which this voter resumed a term that it had given up.
    resumed_at: Option<Duration>,
}

/// A vote request counts as unanswered until this is dropped.
pub(crate) struct OpenRequest<'a> {
    candidacy: &'a Candidacy,
    to: VoterId,
}

impl Drop for OpenRequest<'_> {
    fn drop(&mut self) {
        let mut state = self.candidacy.state.lock();
        if let Some(at) = state.asked.iter().position(|voter| *voter == self.to) {
            state.asked.swap_remove(at);
        }
    }
}

impl Candidacy {
    pub(crate) fn new(threads: Threads, stored_vote: Option<Vote>) -> Self {
        Self {
            threads,
            state: Mutex::new(State {
                stored_vote,
                ..State::default()
            }),
            resigned: watch::Sender::new(None),
        }
    }

    pub(crate) fn now(&self) -> Duration {
        self.threads.now()
    }

    /// The vote on the disk. This voter has granted no vote and confirmed no entry in a later term.
    pub(crate) fn stored_vote(&self) -> Option<Vote> {
        self.state.lock().stored_vote
    }

    /// Records a vote whose write began at `began`, and pauses this voter's elections.
    ///
    /// Raft's election timeout runs during the write. After a slow write this voter would at once compete with the candidate
    /// that it has voted for. The winner's disk may be as slow, and it stores a vote before its first heartbeat.
    pub(crate) fn note_stored(&self, vote: Vote, began: Duration) {
        let now = self.now();
        let pause = now.saturating_sub(began) * 3 / 2;
        let mut state = self.state.lock();
        state.stored_vote = Some(vote);
        state.paused_until = now + pause.min(MAX_PAUSE_AFTER_VOTE);
    }

    /// Records a request of a leader.
    pub(crate) fn note_leader(&self) {
        let now = self.now();
        self.state.lock().waits_since = now;
    }

    pub(crate) fn open_request(&self, to: VoterId) -> OpenRequest<'_> {
        self.state.lock().asked.push(to);
        OpenRequest {
            candidacy: self,
            to,
        }
    }

    pub(crate) fn note_newer_log(&self, voter: VoterId) {
        self.state.lock().newer_logs.insert(voter);
    }

    /// The voters that have rejected a vote request with a newer log since the last call.
    pub(crate) fn take_newer_logs(&self) -> BTreeSet<VoterId> {
        std::mem::take(&mut self.state.lock().newer_logs)
    }

    /// Whether the last election may still succeed without the vote of `old_leader`.
    pub(crate) fn is_election_open(&self, old_leader: VoterId) -> bool {
        let now = self.now();
        let state = self.state.lock();
        now < state.paused_until || state.asked.iter().any(|voter| *voter != old_leader)
    }

    /// Decides whether a pre-vote for `term` is sent. Each election after a timeout begins with a pre-vote.
    pub(crate) fn admit_pre_vote(&self, to: VoterId, term: u64) -> bool {
        let now = self.now();
        let mut state = self.state.lock();
        // A new term would invalidate the vote that the receiver is storing.
        if now < state.paused_until || state.asked.contains(&to) {
            return false;
        }
        if state.stands_aside {
            if now < state.waits_since + ASIDE_ELECTION_TIMEOUT {
                return false;
            }
            state.last_resort = Some((term, now));
        }
        true
    }

    pub(crate) fn stands_aside(&self) -> bool {
        self.state.lock().stands_aside
    }

    /// Sets whether this voter stands aside. `led_term` is the term that Raft leads on this node.
    pub(crate) fn stand_aside(&self, stands_aside: bool, led_term: Option<u64>) {
        let now = self.now();
        let mut state = self.state.lock();
        let has_resigned = led_term.is_some() && self.resigned_term() == led_term;
        if !state.stands_aside || (led_term.is_some() && !has_resigned) {
            state.waits_since = now;
        }
        // The candidates may need this voter, which rejects them all if its log has entries that it never sent.
        if has_resigned && now >= state.waits_since + ASIDE_ELECTION_TIMEOUT {
            state.last_resort = led_term.map(|term| (term, now));
        }
        state.stands_aside = stands_aside;
        let is_kept = state
            .last_resort
            .is_some_and(|(term, at)| Some(term) == led_term && now < at + LAST_RESORT_TIME);
        let next = if stands_aside && !is_kept {
            led_term
        } else {
            None
        };
        if next.is_none() && has_resigned {
            state.resumed_at = Some(now);
        }
        self.resigned
            .send_if_modified(|term| std::mem::replace(term, next) != next);
    }

    /// Whether this voter has resumed a term within this time.
    pub(crate) fn has_resumed_within(&self, time: Duration) -> bool {
        let resumed_at = self.state.lock().resumed_at;
        resumed_at.is_some_and(|at| self.now() < at + time)
    }

    pub(crate) fn resigned_term(&self) -> Option<u64> {
        *self.resigned.borrow()
    }

    /// Waits until this voter has given up a term.
    pub(crate) async fn until_resigned(&self) {
        let mut resigned = self.resigned.subscribe();
        // Cannot fail: `self` has the sender.
        let _ = resigned.wait_for(Option::is_some).await;
    }
}
