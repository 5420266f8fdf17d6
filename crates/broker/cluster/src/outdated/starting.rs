//! A node that starts asks the others about its data folder, and joins the cluster again if the folder is outdated.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dlog_broker_node::run_history::Runs;
use dlog_controller::{StoredMetadata, VoterId, replaced_quorums};
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::super::bootstrap::ANSWER_TIMEOUT;
use super::super::message::{FolderAnswer, FolderQuestion, Joining, PeerAnswer, PeerRequest};
use super::super::{Links, ask, members};
use super::member_addresses;
use super::verdict::{
    Answers, Outdated, Verdict, committed_end, conclude, find_exclusion, judge_one,
};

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
pub struct Newest {
    /// Number of entries.
    pub end: u64,
    /// The node.
    pub node: i32,
}

/// The largest number of entries in the metadata log of each node, since this process started. A node that has stopped
/// keeps its place: the newest node stops, and tells the operator to run `dlog cluster force-quorum`.
#[derive(Debug, Default)]
pub struct KnownEnds(Mutex<BTreeMap<i32, u64>>);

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
pub type SaveNewer = Box<dyn Fn(Newest) -> BoxFuture<'static, ()> + Send + Sync>;

/// A node that starts, and has a data folder with metadata.
pub struct Starting<'a> {
    pub links: &'a Links,
    pub stored: &'a StoredMetadata,
    pub runs: &'a Runs,
    /// Peer addresses that the metadata may lack, such as those of `--join`.
    pub join: &'a [String],
    pub ends: &'a KnownEnds,
    /// Notes in the data folder which node has newer metadata.
    pub save_newer: &'a SaveNewer,
}

impl Starting<'_> {
    /// The addresses at which other nodes may be, with the member where it is known.
    fn addresses(&self) -> BTreeMap<String, Option<VoterId>> {
        let join = self.join.iter().map(|address| (address.clone(), None));
        let members = member_addresses(self.stored);
        let others = members.filter(|(member, _)| *member != self.stored.voter);
        let mut addresses = BTreeMap::new();
        addresses.extend(join);
        addresses.extend(others.map(|(member, address)| (address, Some(member))));
        addresses
    }

    fn question(&self) -> PeerRequest {
        let committed = self.stored.committed.as_ref();
        PeerRequest::CompareFolder(FolderQuestion {
            voter: self.stored.voter,
            committed: committed.map(|(last, _)| last.index),
        })
    }

    /// Asks the process at the address of `member`. `None` without a response, or if it comes from an empty node or another cluster
    /// that has taken over the address: such a response must not shorten the wait for the other voters.
    async fn ask_about_directory(
        &self,
        address: &str,
        member: Option<VoterId>,
    ) -> Option<PeerAnswer> {
        let response = ask(self.links, address, &self.question(), ANSWER_TIMEOUT)
            .await
            .ok()?;
        let counts = match &response {
            PeerAnswer::FolderCompared(facts) => facts.end > 0 || Some(facts.voter) == member,
            _ => members::runs_at(self.links, member?, address).await,
        };
        counts.then_some(response)
    }

    /// Asks the other nodes about the folder. Also returns whether the controller has answered.
    pub async fn compare(&self) -> (Verdict, bool) {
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
            let asked = addresses.iter().map(|(address, member)| async move {
                (*member, self.ask_about_directory(address, *member).await)
            });
            let mut asked: FuturesUnordered<_> = asked.collect();
            while let Some((member, answer)) = asked.next().await {
                match answer {
                    Some(PeerAnswer::FolderCompared(answer)) if answer.voter != own => {
                        self.ends.note(answer.voter.node, answer.end);
                        if let Some(verdict) = judge_one(self.stored, self.runs, &answer) {
                            return (verdict, answer.leads);
                        }
                        answered.insert(answer.voter);
                        answers.insert(answer.voter, answer);
                    }
                    Some(PeerAnswer::FolderCompared(_)) | None => {}
                    // A node of an earlier release does not understand the question.
                    Some(_) => others.extend(member),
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
                tracing::debug!(
                    other_voters = ?Vec::from_iter(voters.iter().map(|it| it.node)),
                    own_end = self.stored.end(),
                    ends = ?Vec::from_iter(answers.values().map(|it| (it.voter.node, it.end))),
                    committed,
                    "comparing the metadata log with those of other nodes"
                );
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
                    "waiting for a response from one of these nodes: without them there is no majority"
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
    pub async fn until_excluded(&self) -> Outdated {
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
    pub async fn find_exclusion(&self) -> Option<Outdated> {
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
    pub async fn join_again(&self, joining: &Joining) -> Result<(), String> {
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

    /// Waits until the other voters have elected a controller, because the metadata of this node is damaged.
    pub async fn until_controller(&self, damage: &str) {
        let mut next_report = Instant::now() + FIRST_REPORT;
        loop {
            for address in self.addresses().keys() {
                // A node may still name the controller from before its restart.
                if let Some(controller) = self.controller_known_at(address).await
                    && let Ok(PeerAnswer::Quorum(_)) = ask(
                        self.links,
                        &controller,
                        &PeerRequest::Quorum,
                        ANSWER_TIMEOUT,
                    )
                    .await
                {
                    return;
                }
            }
            if Instant::now() >= next_report {
                next_report = Instant::now() + REPORT_INTERVAL;
                tracing::warn!(
                    event = "waiting_to_join",
                    damage,
                    "the metadata of this node is damaged, so it does not vote. Start all other voters: they must elect a controller \
                     without this node. See docs/RUNBOOKS.md#the-metadata-is-damaged"
                );
            }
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
pub fn warn_of_old_controller(controller: &str) {
    tracing::warn!(
        event = "waiting_to_join",
        controller,
        "this node has an outdated data directory, and the controller runs an earlier release, which cannot admit it: upgrade that node, \
         or restart it so that another node becomes the controller"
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
            "this node has an outdated data directory, and waits for a controller. Start the missing nodes ({silent}): one may have \
             newer metadata than node {newest}, the newest of the others. See docs/RUNBOOKS.md#no-controller"
        ),
        None => tracing::warn!(
            event = "waiting_to_join",
            newest,
            "this node has an outdated data directory, and waits for a controller: node {newest} has the newest metadata. See \
             docs/RUNBOOKS.md#restoring-a-cluster-from-backups"
        ),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test may fail that way")]

    use dlog_controller::MetadataState;
    use dlog_controller::types::{Membership, StoredMembership};
    use tokio::io::AsyncReadExt;
    use tokio::net::TcpListener;
    use uuid::Uuid;

    use super::*;
    use crate::frames;
    use crate::message::{Envelope, Hello};

    fn voter(node: i32) -> VoterId {
        let directory = Uuid::from_u128(node.unsigned_abs().into());
        VoterId { node, directory }
    }

    fn without_entries(voter: VoterId) -> StoredMetadata {
        StoredMetadata {
            voter,
            newest: MetadataState::default(),
            committed: None,
        }
    }

    /// Responds as an empty node, until the peer has continued to ask for longer than [`OTHER_ANSWERS_TIMEOUT`].
    async fn respond_as_empty_node(listener: TcpListener, own: VoterId, has_joined: bool) {
        let (mut stream, _) = listener.accept().await.unwrap();
        assert_eq!(stream.read_u8().await.unwrap(), frames::GREETING);
        let mut rounds = 0;
        while ROUND_PAUSE * rounds < OTHER_ANSWERS_TIMEOUT * 3 / 2 {
            let frame = frames::read(&mut stream).await.unwrap().unwrap();
            let asked: Envelope<'_, PeerRequest> = serde_json::from_slice(&frame[1..]).unwrap();
            rounds += u32::from(matches!(asked.request, PeerRequest::CompareFolder(_)));
            let response = match asked.request {
                PeerRequest::Hello => PeerAnswer::Hello(Hello {
                    directory_id: own.directory,
                    member: None,
                    you_are: String::new(),
                    serves: None,
                }),
                PeerRequest::CompareFolder(question) if has_joined => PeerAnswer::FolderCompared(
                    FolderAnswer::from_stored(&without_entries(own), Runs::default(), &question),
                ),
                _ => PeerAnswer::Unavailable(String::new()),
            };
            frames::write(&mut stream, &serde_json::to_vec(&response).unwrap())
                .await
                .unwrap();
        }
    }

    #[tokio::test]
    async fn an_empty_node_at_the_address_of_a_voter_does_not_confirm_a_directory() {
        for (responder, has_joined, is_confirmed) in
            [(2, false, true), (4, false, false), (4, true, false)]
        {
            let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
            let voters = vec![BTreeSet::from([voter(1), voter(2)])];
            let members = Membership::new_with_defaults(voters.clone(), []);
            let mut nodes: BTreeMap<_, _> =
                members.nodes().map(|(id, it)| (*id, it.clone())).collect();
            nodes.get_mut(&voter(2)).unwrap().addr = listener.local_addr().unwrap().to_string();
            let mut stored = without_entries(voter(1));
            stored.newest.membership =
                StoredMembership::new(None, Membership::new(voters, nodes).unwrap());
            let save_newer: SaveNewer = Box::new(|_| Box::pin(async {}));
            let starting = Starting {
                links: &Links::new(dlog_env::Env::real().net),
                stored: &stored,
                runs: &Runs::default(),
                join: &[],
                ends: &KnownEnds::default(),
                save_newer: &save_newer,
            };
            let verdict = tokio::select! {
                biased;
                (verdict, _) = starting.compare() => Some(verdict),
                () = respond_as_empty_node(listener, voter(responder), has_joined) => None,
            };
            assert_eq!(
                verdict,
                is_confirmed.then_some(Verdict::Current),
                "node {responder}, joined: {has_joined}"
            );
        }
    }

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
