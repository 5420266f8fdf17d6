//! Finds out, before Raft starts, whether the data folder of a node is older than the state that the node had
//! confirmed.
//!
//! A folder that was restored from a backup has forgotten votes and entries of Raft's log. With it, a majority could elect a
//! controller that lacks committed entries. So a node that starts asks the others what they know of it. They answer from
//! their folders as soon as their peer ports are open, before they have a controller: after a full restart, no node
//! waits for a majority here.
//!
//! - The answer of the controller is enough: it has all committed entries.
//! - Without a controller, one other voter may not have the entry that proves it. So all voters are asked, and those
//!   that do not answer are waited for shortly (`OTHER_ANSWERS_TIMEOUT`). Answers of one round are of different
//!   moments, and the nodes may be writing. So entries count as missing on a node only if they were committed before
//!   the node was asked (`conclude`).
//! - A majority may have been restored, each node from a backup of another time. None of these folders may be used for
//!   votes. The node with the newest metadata stops, and its error says how to continue with them ([`Verdict::Split`]).
//!   The others wait for it.
//! - When a majority of restored nodes has a controller already, it lacks entries that a newer folder knows to be
//!   committed, or has others in their place. Checksums of the metadata at the same entry show that. A refused change would
//!   prove nothing: all nodes refuse it alike.
//! - When no other node answers, the node votes after `FIRST_ANSWER_TIMEOUT`: the others may be unable to answer, but
//!   able to ask. A node that votes alone does not wait. Should the folder be outdated all the same, the controller
//!   notices when the node registers ([`Runs::has_forgotten`]), and the node leaves the in-sync replicas.
//!
//! This module responds to the requests, `starting` sends them, and `verdict` evaluates the responses.

mod starting;
mod verdict;

use std::collections::BTreeSet;
use std::future::Future;
use std::time::Duration;

use dlog_broker_node::run_history::Runs;
use dlog_controller::{StoredMetadata, VoterId};
use dlog_metadata::checksum::Checksum;
use dlog_metadata::{MetadataError, MetadataImage};
use tokio::time::Instant;
use uuid::Uuid;

use super::bootstrap::ANSWER_TIMEOUT;
use super::message::{FolderAnswer, FolderQuestion, PeerAnswer, PeerRequest};
use super::{Cluster, address_in, ask};
pub use starting::KnownEnds;
pub use starting::Newest;
pub use starting::SaveNewer;
pub use starting::Starting;
pub use starting::warn_of_old_controller;
use starting::{FIRST_ANSWER_TIMEOUT, JOIN_TIMEOUT, ROUND_PAUSE, is_of_old_release};
pub use verdict::Outdated;
pub use verdict::Split;
pub use verdict::Verdict;

/// Time limit for a controller to prove that it leads, and to apply all entries that were committed by then.
const PROOF_TIMEOUT: Duration = Duration::from_millis(500);

/// The last registrations of these voters with their current data folders.
fn registrations(
    image: &MetadataImage,
    voters: impl IntoIterator<Item = VoterId>,
) -> Vec<(VoterId, i64, Option<Uuid>)> {
    let registered = |voter: VoterId| {
        let broker = image.broker(voter.node)?;
        let is_of_folder = broker.directory_id == Some(voter.directory);
        is_of_folder.then_some((voter, broker.epoch, broker.run))
    };
    voters.into_iter().filter_map(registered).collect()
}

/// The registration in an answer; see [`FolderAnswer::registered`].
fn registration(
    image: &MetadataImage,
    asking: VoterId,
    is_member: bool,
) -> Option<(i64, Option<Uuid>)> {
    let own = image.broker(asking.node)?;
    let is_of_folder = own.directory_id == Some(asking.directory);
    (is_of_folder || !is_member).then_some((own.epoch, own.run))
}

impl FolderAnswer {
    /// The answer of a node that has not started Raft yet, from its data folder.
    pub fn from_stored(stored: &StoredMetadata, runs: Runs, question: &FolderQuestion) -> Self {
        let newest = &stored.newest;
        let mut members = newest.membership.membership().nodes();
        let is_member = members.any(|(member, _)| *member == question.voter);
        Self {
            voter: stored.voter,
            leads: false,
            end: stored.end(),
            committed: stored.committed_end(),
            runs,
            registered: registration(&newest.image, question.voter, is_member),
            is_member,
            confirmed: None,
            checksum: None,
            registrations: registrations(&newest.image, newest.membership.membership().voter_ids()),
        }
    }
}

/// Whether a controller leads, and has applied all that was committed when it was asked. A deposed one may not know the last
/// registration. One that applies late lacks entries that others know to be committed.
async fn leads_up_to_date<E>(
    read_index: impl Future<Output = Result<u64, E>>,
    applied: impl AsyncFnOnce(u64),
) -> bool {
    let proof = async {
        let index = read_index.await?;
        applied(index).await;
        Ok::<_, E>(())
    };
    matches!(tokio::time::timeout(PROOF_TIMEOUT, proof).await, Ok(Ok(())))
}

impl Cluster {
    /// Answers the question of a node that starts.
    pub async fn answer_folder(&self, runs: Runs, question: &FolderQuestion) -> FolderAnswer {
        let controller = &self.controller;
        let applied = async |index| controller.applied(index).await;
        let leads = controller.leads() && leads_up_to_date(controller.read_index(), applied).await;
        let confirmed = controller.ends().get(&question.voter).copied();
        let confirmed = confirmed.and_then(|end| u64::try_from(end).ok());
        let checksum = match question.committed.filter(|_| leads) {
            Some(entry) => controller.checksum_at(entry).await,
            None => None,
        };
        let state = controller.state();
        let members = controller.members();
        let is_member = members.iter().any(|(member, _)| *member == question.voter);
        FolderAnswer {
            voter: controller.voter(),
            leads,
            end: u64::try_from(controller.end_offset()).unwrap_or(0),
            committed: state.last_applied.map_or(0, |last| last.index + 1),
            runs,
            registered: registration(&state.image, question.voter, is_member),
            is_member,
            confirmed: confirmed.filter(|_| leads),
            checksum,
            registrations: registrations(&state.image, controller.voters()),
        }
    }

    /// The peer address of the controller if it runs an earlier release. Such a controller cannot take in a node with
    /// an outdated folder.
    pub async fn find_old_controller(&self) -> Option<String> {
        let leader = self.controller.leader()?;
        let address = self.peer_address(leader)?;
        let question = PeerRequest::CompareFolder(FolderQuestion {
            voter: self.controller.voter(),
            committed: None,
        });
        let answer = ask(&self.links, &address, &question, ANSWER_TIMEOUT).await;
        is_of_old_release(&answer).then_some(address)
    }

    /// Whether the metadata of this node contradict those of the controller; returns the controller's answer then. For
    /// a node that found no controller before Raft started.
    ///
    /// # Errors
    /// When the metadata cannot be summed up.
    pub async fn find_contradiction(&self) -> Result<Option<FolderAnswer>, MetadataError> {
        let state = self.controller.state();
        let leader = self.controller.leader();
        let leader = leader.filter(|leader| *leader != self.controller.voter());
        let address = leader.and_then(|leader| self.peer_address(leader));
        let (Some(address), Some(last)) = (address, state.last_applied) else {
            return Ok(None);
        };
        let question = PeerRequest::CompareFolder(FolderQuestion {
            voter: self.controller.voter(),
            committed: Some(last.index),
        });
        let deadline = Instant::now() + FIRST_ANSWER_TIMEOUT;
        let answer = loop {
            let answer = ask(&self.links, &address, &question, JOIN_TIMEOUT).await;
            let Ok(PeerAnswer::FolderCompared(answer)) = answer else {
                return Ok(None);
            };
            // A busy controller may need longer to prove that it leads.
            if answer.leads || self.controller.leader() != leader || Instant::now() >= deadline {
                break answer;
            }
            tokio::time::sleep(ROUND_PAUSE).await;
        };
        let own = Checksum::of(&state.image)?;
        let contradicts = answer.checksum.is_some_and(|other| other.contradicts(&own));
        Ok(contradicts.then_some(answer))
    }
}

/// The members in a data folder, with their recorded peer addresses.
fn member_addresses(stored: &StoredMetadata) -> impl Iterator<Item = (VoterId, String)> {
    let newest = &stored.newest;
    let members = newest.membership.membership().nodes();
    members.map(|(member, joined)| {
        let registered = address_in(&newest.image, member.node);
        (*member, registered.unwrap_or_else(|| joined.addr.clone()))
    })
}

/// The voters in a data folder, with their recorded peer addresses.
pub fn voter_addresses(stored: &StoredMetadata) -> Vec<(VoterId, String)> {
    let voters: BTreeSet<_> = stored.newest.membership.membership().voter_ids().collect();
    let members = member_addresses(stored);
    members
        .filter(|(member, _)| voters.contains(member))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_controller_leads_when_it_has_applied_what_was_committed() {
        let proof = async |committed: Result<u64, ()>, applied_after| {
            let applied = async |index| {
                assert_eq!(index, 7);
                tokio::time::sleep(applied_after).await;
            };
            let begun = Instant::now();
            let leads = leads_up_to_date(async { committed }, applied).await;
            (leads, begun.elapsed())
        };
        let soon = PROOF_TIMEOUT / 2;
        assert_eq!(proof(Ok(7), soon).await, (true, soon));
        assert!(!proof(Ok(7), PROOF_TIMEOUT * 2).await.0);
        assert!(!proof(Err(()), soon).await.0);
    }
}
