//! Follows the changes that the controller has proposed, until Raft has dropped or applied them.
//!
//! A leader whose lease has expired drops new proposals, and may take later ones in the same term. An earlier proposal may wait
//! for a majority all that time. So each proposal is first checked for being dropped, and then awaited.

use openraft::errors::ClientWriteError;
use openraft::raft::ClientWriteResult;
use tokio::sync::{mpsc, oneshot, watch};

use crate::controller::Node;
use crate::stop::unless_stopped;
use crate::types::{Outcome, RaftTypes, VoterId};

/// A proposed change, and the caller that waits for its result.
pub(crate) struct PendingProposal {
    pub(crate) result: oneshot::Receiver<ClientWriteResult<RaftTypes>>,
    pub(crate) caller: oneshot::Sender<ProposalResult>,
}

/// The progress of the proposals, which have numbers from 1 on.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ProposalCounts {
    /// Number of those that Raft has appended to its log, or dropped.
    pub(crate) handled: u64,
    /// Number of those whose callers have their result.
    pub(crate) finished: u64,
    /// The number of the last one that is known to have failed.
    pub(crate) last_failed: u64,
}

/// The result of a proposal.
#[derive(Debug)]
pub(crate) enum ProposalResult {
    Applied,
    Refused(String),
    NotLeader(Option<VoterId>),
    Unknown,
}

impl ProposalResult {
    fn of(written: ClientWriteResult<RaftTypes>) -> Self {
        match written {
            Ok(written) => match written.data {
                Outcome::Applied => Self::Applied,
                Outcome::Refused(reason) => Self::Refused(reason),
            },
            Err(ClientWriteError::ForwardToLeader(to)) => Self::NotLeader(to.leader_id),
            Err(_) => Self::Unknown,
        }
    }
}

impl ProposalCounts {
    fn note(&mut self, number: u64, result: Option<&ProposalResult>) {
        if result.is_some_and(|result| !matches!(result, ProposalResult::Applied)) {
            self.last_failed = self.last_failed.max(number);
        }
    }
}

/// Counts the proposals, and passes their results on to the callers in their order.
pub(crate) async fn follow_proposals(
    node: Node,
    mut proposals: mpsc::UnboundedReceiver<PendingProposal>,
    counts: watch::Sender<ProposalCounts>,
) {
    let (node, counts) = (&node, &counts);
    let (sender, mut handled) = mpsc::unbounded_channel();
    let check = async move {
        while let Some(mut proposed) = proposals.recv().await {
            // Raft handles requests in their order. This task shares its thread with Raft, so this request is never lost.
            let _ = node.with_raft_state(|_| ()).await;
            let early = proposed.result.try_recv().map(ProposalResult::of);
            let early = match early {
                Err(oneshot::error::TryRecvError::Empty) => None,
                early => Some(early.unwrap_or(ProposalResult::Unknown)),
            };
            counts.send_modify(|counts| {
                counts.handled += 1;
                counts.note(counts.handled, early.as_ref());
            });
            // The receiver lives until this loop has ended.
            let _ = sender.send((proposed, early));
        }
    };
    let forward = async {
        while let Some((PendingProposal { result, caller }, early)) = handled.recv().await {
            let ended = match early {
                Some(ended) => ended,
                None => match unless_stopped(node, result).await {
                    Ok(Ok(written)) => ProposalResult::of(written),
                    Ok(Err(_)) | Err(_) => ProposalResult::Unknown,
                },
            };
            counts.send_modify(|counts| {
                counts.finished += 1;
                counts.note(counts.finished, Some(&ended));
            });
            // The caller may be gone.
            let _ = caller.send(ended);
        }
    };
    tokio::join!(check, forward);
}
