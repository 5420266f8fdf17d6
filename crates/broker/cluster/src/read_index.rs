//! Reads that include all earlier decisions (Raft's ReadIndex).
//!
//! A node that was paused or cut off still considers itself the leader of partitions that have another one by now.
//! Writes reveal that, since they have to be committed. For answers from memory, the controller, confirmed by a
//! majority, names the last committed entry of the metadata, and the answer waits until this node has applied it.

use std::time::Duration;

use dlog_env::task::BoxFuture;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout, timeout_at};

use super::message::{PeerAnswer, PeerRequest};
use super::{COMMAND_TIMEOUT, Cluster, RETRY_PAUSE};

/// How long an answer to an operator waits for the newest metadata, for example during an election.
const METADATA_TIMEOUT: Duration = Duration::from_secs(2);

/// Time limit of a read, which may have to wait for an election.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Time limit for one controller, which may be cut off itself.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a change waits for a node that is slow to apply it.
const SPREAD_TIMEOUT: Duration = Duration::from_secs(2);

/// The time of the last question that the controller has answered.
#[derive(Debug, Default)]
pub(crate) struct LastRead(Mutex<Option<Instant>>);

impl Cluster {
    /// Waits until this node has all metadata that were committed before this call. `false` when no controller answers.
    pub fn catch_up(&self) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            // Alone, this node decides on everything itself.
            if self.controller.members().len() < 2 && self.controller.stopped().is_none() {
                return true;
            }
            let called = Instant::now();
            let mut last = self.last_read.0.lock().await;
            // A call that had to wait here shares the answer to a question that was asked meanwhile.
            if last.is_some_and(|put| put > called) {
                return true;
            }
            let deadline = called + READ_TIMEOUT;
            // A node that has stopped following, because of its disk for example, gets no more metadata.
            while Instant::now() < deadline && self.controller.stopped().is_none() {
                let put = Instant::now();
                let answer = async {
                    let own = self.read_index().await;
                    self.ask_controller(&PeerRequest::ReadIndex, own).await
                };
                if let Ok(PeerAnswer::ReadIndex(index)) = timeout(CONTROLLER_TIMEOUT, answer).await
                {
                    let applied = self.controller.applied(index);
                    let is_there = timeout_at(deadline, applied).await.is_ok();
                    *last = is_there.then_some(put).or(*last);
                    return is_there;
                }
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            false
        })
    }

    /// Whether a majority of the controllers answers. If so, this node has the newest metadata afterwards.
    pub async fn has_majority(&self) -> bool {
        let caught_up = timeout(METADATA_TIMEOUT, self.catch_up()).await;
        caught_up.unwrap_or(false)
    }

    /// As [`Cluster::catch_up`], but waits for a controller as long as a command does.
    pub async fn catch_up_for_command(&self) -> bool {
        let deadline = Instant::now() + COMMAND_TIMEOUT;
        while !self.catch_up().await {
            let has_stopped = self.stopping.is_cancelled() || self.controller.stopped().is_some();
            if has_stopped || Instant::now() >= deadline {
                return false;
            }
        }
        true
    }

    /// Waits until the other nodes that serve have the metadata of this one, at most for `SPREAD_TIMEOUT`.
    pub async fn until_spread(&self) {
        let request = PeerRequest::AwaitEntry(self.applied_index());
        self.ask_others(&request, SPREAD_TIMEOUT).await;
    }

    /// The answer to [`PeerRequest::AwaitEntry`].
    pub async fn await_entry(&self, index: u64) -> PeerAnswer {
        match timeout(SPREAD_TIMEOUT, self.controller.applied(index)).await {
            Ok(()) => PeerAnswer::Ack,
            Err(_) => PeerAnswer::Unavailable("this node lacks that entry".to_owned()),
        }
    }

    /// The answer to [`PeerRequest::ReadIndex`].
    pub async fn read_index(&self) -> PeerAnswer {
        match self.controller.read_index().await {
            Ok(index) => PeerAnswer::ReadIndex(index),
            Err(leader) => self.not_controller(leader),
        }
    }
}
