//! A node that starts asks the others about its data folder, and joins the cluster again if the folder is outdated.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dlog_controller::{StoredMetadata, VoterId, replaced_quorums};
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::super::bootstrap::ANSWER_TIMEOUT;
use super::super::message::{Joining, PeerAnswer, PeerRequest};
use super::super::{Links, ask};
use super::verdict::{
    Answers, Outdated, Verdict, committed_end, conclude, find_exclusion, judge_one,
};
use super::{FolderAnswer, FolderQuestion, member_addresses};
use crate::runs::Runs;

/// How long a node waits for the other voters after a first answer, when there is no controller.
const OTHER_ANSWERS_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a node waits for a first answer. Without other voters it could not do anything anyway.
pub(super) const FIRST_ANSWER_TIMEOUT: Duration = Duration::from_secs(15);

/// Pause between two rounds of questions.
pub(super) const ROUND_PAUSE: Duration = Duration::from_millis(100);

/// Time limit for a controller to admit a node.
pub(super) const JOIN_TIMEOUT: Duration = Duration::from_secs(20);

/// Interval at which a node that waits for a controller checks whether the quorum was replaced.
const EXCLUSION_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Time until the log says what the node waits for. An answer takes less.
const FIRST_REPORT: Duration = Duration::from_secs(3);

/// Interval of the log lines that say what a node waits for.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// The node with the most entries in its metadata log, of those that a node knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Newest {
    /// Number of entries.
    pub(crate) end: u64,
    /// The node.
    pub(crate) node: i32,
}

/// The largest number of entries in the metadata log of each node, since this process started. A node that has stopped
/// keeps its place: the newest node stops, and tells the operator to run `dlog cluster force-quorum`.
#[derive(Debug, Default)]
pub(crate) struct KnownEnds(Mutex<BTreeMap<i32, u64>>);

impl KnownEnds {
    fn note(&self, node: i32, end: u64) {
        let mut ends = self.0.lock();
        let known = ends.entry(node).or_default();
        *known = end.max(*known);
    }

    fn newest(&self) -> Option<Newest> {
        let ends = self.0.lock();
        let ends = ends.iter().map(|(node, end)| Newest {
            end: *end,
            node: *node,
        });
        ends.max()
    }

    /// The voters that have not answered yet. Each of them may have the newest metadata.
    fn silent(&self, voters: impl IntoIterator<Item = VoterId>) -> BTreeSet<i32> {
        let ends = self.0.lock();
        let nodes = voters.into_iter().map(|voter| voter.node);
        nodes.filter(|node| !ends.contains_key(node)).collect()
    }
}

/// Writes a note about the node with newer metadata.
pub(crate) type SaveNewer = Box<dyn Fn(Newest) -> BoxFuture<'static, ()> + Send + Sync>;

/// A node that starts, and has a data folder with metadata.
pub(crate) struct Starting<'a> {
    pub(crate) links: &'a Links,
    pub(crate) stored: &'a StoredMetadata,
    pub(crate) runs: &'a Runs,
    /// The peer addresses of `--join`.
    pub(crate) join: &'a [String],
    pub(crate) ends: &'a KnownEnds,
    /// Notes in the data folder which node has newer metadata.
    pub(crate) save_newer: &'a SaveNewer,
}

impl Starting<'_> {
    /// The addresses at which other nodes may be, with the member where it is known.
    fn addresses(&self) -> BTreeMap<String, Option<VoterId>> {
        let join = self.join.iter().map(|address| (address.clone(), None));
        let members = member_addresses(self.stored);
        let others = members.filter(|(member, _)| *member != self.stored.voter);
        join.chain(others.map(|(member, address)| (address, Some(member))))
            .collect()
    }

    fn question(&self) -> PeerRequest {
        let committed = self.stored.committed.as_ref();
        PeerRequest::CompareFolder(FolderQuestion {
            voter: self.stored.voter,
            committed: committed.map(|(last, _)| last.index),
        })
    }

    /// Asks the other nodes about the folder. Also returns whether the controller has answered.
    pub(crate) async fn compare(&self) -> (Verdict, bool) {
        let own = self.stored.voter;
        let addresses = self.addresses();
        // A node that has joined but has no metadata yet knows no members. The same holds for a backup from that time.
        let is_joining = member_addresses(self.stored).next().is_none() && !addresses.is_empty();
        let is_alone = !is_joining && !addresses.values().any(Option::is_some);
        if is_alone && replaced_quorums(self.stored.end()) == 0 {
            return (Verdict::Current, false);
        }
        let voters = self.stored.newest.membership.membership().voter_ids();
        let voters: BTreeSet<_> = voters.filter(|voter| *voter != own).collect();
        let time_limit = if voters.is_empty() && !is_joining {
            Duration::ZERO
        } else {
            FIRST_ANSWER_TIMEOUT
        };
        let (begun, mut answered_since) = (Instant::now(), None);
        let mut committed = self.stored.committed_end();
        // The verdict of the last rounds, and since when all have had it. One round is not enough for a verdict that
        // rests on several answers.
        let mut agreed: Option<(Verdict, Instant)> = None;
        let mut is_reported = false;
        // The last answer of each node. The newest node stops when it knows that most others were restored, and its answer
        // still counts then.
        let mut answers = Answers::new();
        loop {
            let (mut answered, mut others) = (BTreeSet::new(), BTreeSet::new());
            let question = self.question();
            let asked = addresses.iter().map(|(address, member)| {
                let answer = ask(self.links, address, &question, ANSWER_TIMEOUT);
                async move { (*member, answer.await) }
            });
            let mut asked: FuturesUnordered<_> = asked.collect();
            while let Some((member, answer)) = asked.next().await {
                match answer {
                    Ok(PeerAnswer::FolderCompared(answer)) if answer.voter != own => {
                        self.ends.note(answer.voter.node, answer.end);
                        if let Some(verdict) = judge_one(self.stored, self.runs, &answer) {
                            return (verdict, answer.leads);
                        }
                        answered.insert(answer.voter);
                        answers.insert(answer.voter, answer);
                    }
                    Ok(PeerAnswer::FolderCompared(_)) | Err(_) => {}
                    // A node of an earlier release does not understand the question.
                    Ok(_) => others.extend(member),
                }
            }
            let newest = committed_end(self.stored, &answers).max(committed);
            for (voter, answer) in &mut answers {
                if !answered.contains(voter) {
                    // The node may have received these entries after its last answer.
                    answer.end = answer.end.max(newest);
                }
            }
            let has_answered =
                |voter: &VoterId| answers.contains_key(voter) || others.contains(voter);
            if !answers.is_empty() || !others.is_empty() {
                answered_since.get_or_insert_with(Instant::now);
            }
            let has_waited = match answered_since {
                Some(since) => since.elapsed() >= OTHER_ANSWERS_TIMEOUT,
                None => begun.elapsed() >= time_limit,
            };
            if has_waited || (!is_joining && voters.iter().all(has_answered)) {
                match (
                    conclude(self.stored, self.runs, &answers, committed),
                    agreed,
                ) {
                    (Some(Verdict::Current), _) => return (Verdict::Current, false),
                    (Some(verdict), Some((before, since))) if verdict == before => {
                        if since.elapsed() >= OTHER_ANSWERS_TIMEOUT {
                            return (verdict, false);
                        }
                        agreed = Some((before, since));
                    }
                    (Some(verdict), _) => agreed = Some((verdict, Instant::now())),
                    // Entries are committed all the time, so there is a controller. It looks at the folder again when
                    // the node registers.
                    (None, _) if begun.elapsed() >= FIRST_ANSWER_TIMEOUT => {
                        return (Verdict::Current, false);
                    }
                    (None, _) => agreed = None,
                }
            }
            committed = committed.max(committed_end(self.stored, &answers));
            if begun.elapsed() >= FIRST_REPORT && !is_reported {
                is_reported = true;
                let nodes: Vec<_> = voters.iter().map(|voter| voter.node.to_string()).collect();
                tracing::info!(
                    nodes = nodes.join(","),
                    "waiting for an answer from one of these nodes: without them there is no majority"
                );
            }
            tokio::time::sleep(ROUND_PAUSE).await;
        }
    }

    /// The node with the newest metadata that is known, if it is another one than this.
    fn newer(&self) -> Option<Newest> {
        let newest = self.ends.newest();
        newest.filter(|newest| newest.end > self.stored.end())
    }

    /// Returns the reason when a controller answers that this data folder is not a member of the quorum any more. For a
    /// node that takes part in Raft and waits for a controller.
    pub(crate) async fn until_excluded(&self) -> Outdated {
        let mut saved = None;
        loop {
            tokio::time::sleep(EXCLUSION_CHECK_INTERVAL).await;
            if let Some(outdated) = self.find_exclusion().await {
                return outdated;
            }
            self.note_newer(&mut saved).await;
        }
    }

    /// Why a controller does not count this data folder as a member, if it does not.
    pub(crate) async fn find_exclusion(&self) -> Option<Outdated> {
        let (addresses, question) = (self.addresses(), self.question());
        let asked = addresses
            .keys()
            .map(|address| ask(self.links, address, &question, ANSWER_TIMEOUT));
        let answers = futures_util::future::join_all(asked).await;
        let answers = answers.into_iter().filter_map(|answer| match answer {
            Ok(PeerAnswer::FolderCompared(answer)) if answer.voter != self.stored.voter => {
                self.ends.note(answer.voter.node, answer.end);
                Some(answer)
            }
            _ => None,
        });
        let excluded = |answer: FolderAnswer| find_exclusion(self.stored.end(), &answer);
        answers
            .filter(|answer| answer.leads)
            .filter_map(excluded)
            .last()
    }

    async fn note_newer(&self, saved: &mut Option<Newest>) {
        let newer = self.newer();
        if let Some(newest) = newer.filter(|_| newer != *saved) {
            (self.save_newer)(newest).await;
            *saved = newer;
        }
    }

    /// Has the controller admit the node as a new member. Waits for a controller without a time limit.
    ///
    /// # Errors
    /// Why the cluster refuses the node, with the way out.
    pub(crate) async fn join_again(&self, joining: &Joining) -> Result<(), String> {
        let begun = Instant::now();
        let (mut reported, mut saved) = (None::<Instant>, None);
        self.ends.note(self.stored.voter.node, self.stored.end());
        loop {
            let mut old_release = None;
            for address in self.addresses().keys() {
                let answer = ask(self.links, address, &self.question(), ANSWER_TIMEOUT).await;
                if let Ok(PeerAnswer::FolderCompared(answer)) = answer {
                    self.ends.note(answer.voter.node, answer.end);
                }
                let Some(controller) = self.controller_known_at(address).await else {
                    continue;
                };
                let answer = ask(self.links, &controller, &self.question(), ANSWER_TIMEOUT).await;
                if is_of_old_release(&answer) {
                    old_release = Some(controller);
                    continue;
                }
                let request = PeerRequest::Join(joining.clone());
                match ask(self.links, &controller, &request, JOIN_TIMEOUT).await {
                    Ok(PeerAnswer::Joined { .. }) => return Ok(()),
                    Ok(PeerAnswer::Refused { message, .. }) => return Err(message),
                    _ => {}
                }
            }
            let is_due = reported.map_or(begun.elapsed() >= FIRST_REPORT, |reported| {
                reported.elapsed() >= REPORT_INTERVAL
            });
            if is_due {
                reported = Some(Instant::now());
                let voters = self.stored.newest.membership.membership().voter_ids();
                let own = self.stored.voter.node;
                let newest = self.ends.newest().map_or(own, |newest| newest.node);
                log_wait(newest, &self.ends.silent(voters), old_release.as_deref());
            }
            self.note_newer(&mut saved).await;
            tokio::time::sleep(ROUND_PAUSE).await;
        }
    }

    /// The address of the controller, as the node at an address knows it.
    async fn controller_known_at(&self, address: &str) -> Option<String> {
        let answer = ask(self.links, address, &PeerRequest::Hello, ANSWER_TIMEOUT).await;
        let Ok(PeerAnswer::Hello(hello)) = answer else {
            return None;
        };
        let member = hello.member?;
        let is_own = Some(&*member.cluster_id) == self.links.cluster();
        member
            .controller
            .filter(|_| is_own)
            .map(|(_, address)| address)
    }
}

/// Whether a controller that was asked about a folder does not know the question.
pub(super) fn is_of_old_release(answer: &std::io::Result<PeerAnswer>) -> bool {
    matches!(answer, Ok(PeerAnswer::Unavailable(_)))
}

/// Logs why a node with an outdated folder cannot enter its cluster, and what to do.
pub(crate) fn warn_of_old_controller(controller: &str) {
    tracing::warn!(
        event = "waiting_to_join",
        controller,
        "this node has an outdated data folder, and the controller runs an earlier release, which cannot admit it: upgrade that node, or restart it so that another node becomes the controller"
    );
}

/// Logs why a node with an outdated folder does not start yet, and what to do. `silent` voters have not answered yet.
fn log_wait(newest: i32, silent: &BTreeSet<i32>, old_release: Option<&str>) {
    let silent: Vec<_> = silent.iter().map(i32::to_string).collect();
    let silent = silent.join(",");
    match old_release {
        Some(controller) => warn_of_old_controller(controller),
        None if !silent.is_empty() => tracing::warn!(
            event = "waiting_to_join",
            missing = silent,
            "this node has an outdated data folder, and waits for a controller. Start the missing nodes ({silent}): one may have newer metadata than node {newest}, the newest of the others. See docs/RUNBOOKS.md#no-controller"
        ),
        None => tracing::warn!(
            event = "waiting_to_join",
            newest,
            "this node has an outdated data folder, and waits for a controller: node {newest} has the newest metadata. See docs/RUNBOOKS.md#restoring-a-cluster-from-backups"
        ),
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn the_newest_node_is_still_known_after_it_has_stopped() {
        let ends = KnownEnds::default();
        let voters = || {
            (1..=3).map(|node| VoterId {
                node,
                directory: Uuid::nil(),
            })
        };
        ends.note(1, 10);
        ends.note(2, 14);
        assert_eq!(ends.silent(voters()), BTreeSet::from([3]));
        ends.note(3, 18);
        ends.note(2, 14);
        assert_eq!(ends.newest(), Some(Newest { end: 18, node: 3 }));
        assert_eq!(ends.silent(voters()), BTreeSet::new());
    }
}
