//! Decides whether a data folder may be used for votes, by the answers of other nodes: pure functions.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use dlog_broker_node::run_history::Runs;
use dlog_controller::{StoredMetadata, VoterId, replaced_quorums};

use super::registrations;
use crate::message::FolderAnswer;

/// Why a data folder must not be used for votes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outdated {
    /// The node has registered since.
    Registered,
    /// The node has confirmed entries of the metadata log that the folder lacks.
    Confirmed,
    /// Most nodes that vote lack entries that were committed, and this one is among them.
    Lacking,
    /// `dlog cluster force-quorum` has founded another quorum since, without this node's vote.
    Replaced,
    /// The cluster has admitted the node with another data folder since.
    OtherFolder,
}

impl Outdated {
    /// The reason, for people.
    pub fn reason(self) -> &'static str {
        match self {
            Self::Registered => "the node has run since the directory was copied",
            Self::Confirmed => "the node had confirmed metadata that the directory lacks",
            Self::Lacking => "most voters, including this node, lack committed metadata",
            Self::Replaced => {
                "the cluster was recovered without this node (dlog cluster force-quorum)"
            }
            Self::OtherFolder => {
                "the node has since joined the cluster with another data directory"
            }
        }
    }
}

/// Whether another node has the entry with which a data folder became a member. Before that entry, the last
/// registration of the folder's node is that of an earlier disk.
fn knows_folder(stored: &StoredMetadata, answer: &FolderAnswer) -> bool {
    let newest = &stored.newest.membership;
    let is_member = newest.membership().get_node(&stored.voter).is_some();
    let entry = newest.log_id().as_ref().map_or(0, |entry| entry.index);
    answer.is_member || is_member && answer.end > entry
}

/// Why a data folder is not a member of the quorum, though its node belongs to the cluster. `end` is the number of entries
/// in the folder. `None` if the folder is a member, or if an operator has removed the node.
pub(super) fn find_exclusion(end: u64, answer: &FolderAnswer) -> Option<Outdated> {
    if answer.is_member {
        return None;
    }
    match replaced_quorums(answer.end).cmp(&replaced_quorums(end)) {
        Ordering::Greater => Some(Outdated::Replaced),
        // The quorum of this folder has replaced the other one.
        Ordering::Less => None,
        // Only a controller knows the members for certain.
        Ordering::Equal => {
            (answer.leads && answer.registered.is_some()).then_some(Outdated::OtherFolder)
        }
    }
}

/// Whether the answer of another node proves that a folder is outdated.
fn find_outdated(stored: &StoredMetadata, runs: &Runs, answer: &FolderAnswer) -> Option<Outdated> {
    let has_forgotten =
        |(epoch, run)| knows_folder(stored, answer) && runs.has_forgotten(epoch, run);
    let excluded = find_exclusion(stored.end(), answer);
    if excluded == Some(Outdated::Replaced) {
        return excluded;
    }
    if answer.registered.is_some_and(has_forgotten) {
        return Some(Outdated::Registered);
    }
    let lacks = |confirmed| confirmed > stored.end();
    if answer.confirmed.is_some_and(lacks) {
        return Some(Outdated::Confirmed);
    }
    excluded
}

/// The result of the questions about a data folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// No answer speaks against the folder.
    Current,
    /// The node joins its cluster again.
    Outdated(Outdated),
    /// The nodes do not agree on what was committed, and an operator has to choose.
    Split(Split),
}

/// Why an operator has to choose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Split {
    /// Most nodes that vote were restored from backups, and this one has the newest metadata.
    Newest,
    /// The controller, this node, has other metadata than the folder.
    Contradiction {
        /// The controller's node.
        controller: i32,
        /// Whether the folder has more entries than the controller.
        is_newer: bool,
    },
    /// The quorum of this controller was replaced by `dlog cluster force-quorum`, and its nodes still run.
    OldQuorum {
        /// The controller's node.
        controller: i32,
    },
}

/// Whether a folder agrees with the controller on what is committed.
fn compare_with_controller(stored: &StoredMetadata, controller: &FolderAnswer) -> Verdict {
    let node = controller.voter.node;
    let replaced = replaced_quorums(controller.end);
    let own_replaced = replaced_quorums(stored.end());
    if replaced < own_replaced {
        return Verdict::Split(Split::OldQuorum { controller: node });
    }
    // The entries of an older quorum do not count: the node continues with the new one, which has not kept the old entries.
    let is_same = replaced == own_replaced;
    let checksum = stored.committed.as_ref().map(|(_, checksum)| checksum);
    let differs = controller.checksum.zip(checksum);
    let differs = differs.is_some_and(|(other, own)| other.contradicts(own));
    if is_same && (differs || controller.committed < stored.committed_end()) {
        return Verdict::Split(Split::Contradiction {
            controller: node,
            is_newer: stored.end() > controller.end,
        });
    }
    Verdict::Current
}

pub(super) type Answers = BTreeMap<VoterId, FolderAnswer>;

/// Number of entries that are known to be committed.
pub(super) fn committed_end(stored: &StoredMetadata, answers: &Answers) -> u64 {
    let committed = answers.values().map(|answer| answer.committed);
    committed.fold(stored.committed_end(), u64::max)
}

/// The verdict that a single answer proves, whatever other nodes answer.
pub(super) fn judge_one(
    stored: &StoredMetadata,
    runs: &Runs,
    answer: &FolderAnswer,
) -> Option<Verdict> {
    match find_outdated(stored, runs, answer) {
        Some(outdated) => Some(Verdict::Outdated(outdated)),
        None => answer
            .leads
            .then(|| compare_with_controller(stored, answer)),
    }
}

/// Decides on the folder of a node by one round of answers. `None` if the nodes have to be asked again: an entry that
/// was committed during the round may be missing only in answers from before it. `committed` entries were known to be
/// committed before the round.
pub(super) fn conclude(
    stored: &StoredMetadata,
    runs: &Runs,
    answers: &Answers,
    committed: u64,
) -> Option<Verdict> {
    let newest = committed_end(stored, answers).max(committed);
    let verdict = judge(stored, runs, answers, newest);
    let rests_on_moments = matches!(
        verdict,
        Verdict::Outdated(Outdated::Lacking) | Verdict::Split(Split::Newest)
    );
    let is_proven = !rests_on_moments || judge(stored, runs, answers, committed) == verdict;
    is_proven.then_some(verdict)
}

/// The voters whose data folders lack a registration of their node. They were restored from backups.
fn find_restored(
    stored: &StoredMetadata,
    answers: &Answers,
    voters: &BTreeSet<VoterId>,
) -> BTreeSet<VoterId> {
    let own = registrations(&stored.newest.image, voters.iter().copied());
    let known = answers.values().flat_map(|answer| &answer.registrations);
    let known = own.iter().chain(known);
    let forgotten = known.filter(|(voter, epoch, run)| {
        let answer = answers.get(voter);
        answer.is_some_and(|answer| answer.runs.has_forgotten(*epoch, *run))
    });
    let restored = forgotten.map(|(voter, ..)| *voter);
    restored.filter(|voter| voters.contains(voter)).collect()
}

/// Whether the newest response shows that the quorum has replaced this voter, and no other one. The remaining voters then commit
/// entries with a node that is unknown here.
fn is_only_replaced_voter(own: VoterId, voters: &BTreeSet<VoterId>, answers: &Answers) -> bool {
    let newest = answers.values().max_by_key(|answer| answer.end);
    newest.is_some_and(|newest| {
        let remains = |voter: &VoterId| newest.registrations.iter().any(|it| it.0 == *voter);
        voters.iter().filter(|it| !remains(it)).eq([&own])
    })
}

/// Decides on the folder of a node by the answers of others, if so many entries are committed.
///
/// *Without a restore, the voters that lack a committed entry are not a majority.* If they are, some of them were restored unnoticed,
/// and the votes of all that lack it do not count.
///
/// - Raft uses a new set of voters as soon as it is appended, but earlier entries were committed by the previous set. Missing entries
///   therefore prove nothing until the change is committed. In a joint configuration, either set may have committed the last entries.
/// - Two voters can add a third one without a joint configuration, and one of the two may miss that change and all later entries.
///   Both must have only the entry that made them the voters.
fn judge(stored: &StoredMetadata, runs: &Runs, answers: &Answers, committed: u64) -> Verdict {
    let mut proofs = answers
        .values()
        .filter_map(|answer| judge_one(stored, runs, answer));
    if let Some(verdict) = proofs.next() {
        return verdict;
    }
    let membership = &stored.newest.membership;
    let voters: BTreeSet<_> = membership.membership().voter_ids().collect();
    if voters.is_empty() {
        return Verdict::Current;
    }
    let restored = find_restored(stored, answers, &voters);
    let voters_with_fewer_entries = |count: u64| -> BTreeSet<VoterId> {
        // A node that did not answer may have the newest metadata.
        let has_fewer = |voter: &VoterId| match answers.get(voter) {
            Some(answer) => answer.end < count,
            None => *voter == stored.voter && stored.end() < count,
        };
        let others = voters.difference(&restored);
        others.copied().filter(has_fewer).collect()
    };
    let voter_sets = membership.get_joint_config();
    let change_end = membership.log_id().map_or(0, |it| it.index + 1);
    let lacking = voters_with_fewer_entries(committed);
    let lacking_change = voters_with_fewer_entries(change_end);
    let is_lost = change_end <= committed
        && voter_sets
            .iter()
            .all(|it| is_majority(it, &lacking) || !has_majority(it, &lacking_change));
    if is_lost
        && lacking.contains(&stored.voter)
        && !is_only_replaced_voter(stored.voter, &voters, answers)
    {
        return Verdict::Outdated(Outdated::Lacking);
    }
    let mut outdated = restored;
    if is_lost {
        outdated.extend(lacking);
    }
    let can_elect = voter_sets.iter().all(|it| has_majority(it, &outdated));
    let is_newest = answers.values().all(|answer| answer.end <= stored.end());
    if is_newest && !can_elect {
        Verdict::Split(Split::Newest)
    } else {
        Verdict::Current
    }
}

/// Whether these nodes include a majority of the voters.
fn is_majority(voters: &BTreeSet<VoterId>, nodes: &BTreeSet<VoterId>) -> bool {
    voters.intersection(nodes).count() > voters.len() / 2
}

/// Whether a majority of the voters remains without the excluded ones.
fn has_majority(voters: &BTreeSet<VoterId>, excluded: &BTreeSet<VoterId>) -> bool {
    voters.difference(excluded).count() > voters.len() / 2
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test may fail that way")]

    use dlog_controller::MetadataState;
    use dlog_controller::types::{LogId, Membership, StoredMembership};
    use dlog_metadata::{MetadataImage, MetadataRecord};

    use dlog_metadata::checksum::Checksum;
    use uuid::Uuid;

    use super::*;
    use crate::message::FolderQuestion;

    fn voter(node: i32) -> VoterId {
        VoterId {
            node,
            directory: Uuid::from_u128(7),
        }
    }

    /// The folder of a node in a cluster of three, with so many entries. `runs` are the last registrations of the nodes
    /// 1 to 3: each run is named by its epoch.
    fn folder(node: i32, end: u64, runs: [i64; 3]) -> StoredMetadata {
        let mut image = MetadataImage::default();
        for (node_id, epoch) in (1..).zip(runs) {
            let registered = MetadataRecord::BrokerRegistered {
                node_id,
                endpoints: Vec::new(),
                rack: None,
                directory_id: Some(voter(node_id).directory),
                epoch,
                reads: 3,
                run: Some(run(epoch)),
            };
            image.apply(&registered).unwrap();
        }
        let voters: BTreeSet<_> = (1..=3).map(voter).collect();
        let membership = Membership::new_with_defaults(vec![voters], []);
        let last = LogId::new_term_index(1, end - 1);
        StoredMetadata {
            voter: voter(node),
            committed: Some((last, Checksum::of(&image).unwrap())),
            newest: MetadataState {
                image: image.into(),
                last_applied: Some(last),
                membership: StoredMembership::new(Some(last), membership),
            },
        }
    }

    /// Decides by answers of the same moment.
    fn judged(stored: &StoredMetadata, runs: &Runs, answers: &Answers) -> Verdict {
        judge(stored, runs, answers, committed_end(stored, answers))
    }

    fn run(epoch: i64) -> Uuid {
        Uuid::from_u128(u128::from(epoch.unsigned_abs()) << 32)
    }

    /// The run ids in the folder of a node that registered last in this epoch.
    fn runs(epoch: i64) -> Runs {
        let run = run(epoch);
        let text = serde_json::json!({"registered": {"epoch": epoch, "run": run}, "tried": []});
        serde_json::from_value(text).unwrap()
    }

    /// The verdict of a node when the others answer from their folders. Each folder comes with the epoch of the last
    /// registration that it knows of its own node.
    fn verdict(own: &(StoredMetadata, i64), others: &[&(StoredMetadata, i64)]) -> Verdict {
        let question = FolderQuestion {
            voter: own.0.voter,
            committed: None,
        };
        let answers = others.iter().map(|(stored, epoch)| {
            let answer = FolderAnswer::from_stored(stored, runs(*epoch), &question);
            (stored.voter, answer)
        });
        judged(&own.0, &runs(own.1), &answers.collect())
    }

    #[test]
    fn a_full_restart_finds_nothing_though_nodes_are_behind() {
        let all = [
            (folder(1, 20, [7, 5, 6]), 7),
            // This node lacks the last registration of node 1.
            (folder(2, 18, [4, 5, 6]), 5),
            (folder(3, 20, [7, 5, 6]), 6),
        ];
        for own in &all {
            let others: Vec<_> = all
                .iter()
                .filter(|one| one.0.voter != own.0.voter)
                .collect();
            assert_eq!(verdict(own, &others), Verdict::Current);
            assert_eq!(verdict(own, &others[..1]), Verdict::Current);
            assert_eq!(verdict(own, &[]), Verdict::Current);
        }
    }

    #[test]
    fn after_backups_taken_one_after_the_other_an_operator_chooses_the_newest() {
        // Each node was started again after its backup, and has registered in the epochs 4, 5 and 6.
        let (one, two, three) = (
            (folder(1, 10, [1, 2, 3]), 1),
            (folder(2, 14, [4, 2, 3]), 2),
            (folder(3, 18, [4, 5, 3]), 3),
        );
        let outdated = Verdict::Outdated(Outdated::Registered);
        assert_eq!(verdict(&one, &[&two]), outdated);
        assert_eq!(verdict(&two, &[&one, &three]), outdated);
        assert_eq!(
            verdict(&three, &[&one, &two]),
            Verdict::Split(Split::Newest)
        );
        // Node 1 may have everything.
        assert_eq!(verdict(&three, &[&two]), Verdict::Current);
    }

    #[test]
    fn backups_of_running_nodes_are_compared_by_committed_entries() {
        let folder = |node, end| (folder(node, end, [1, 2, 3]), i64::from(node));
        let folders = [folder(1, 10), folder(2, 14), folder(3, 18)];
        let lacking = Verdict::Outdated(Outdated::Lacking);
        assert_eq!(verdict(&folders[0], &[&folders[1], &folders[2]]), lacking);
        assert_eq!(verdict(&folders[1], &[&folders[0], &folders[2]]), lacking);
        let newest = verdict(&folders[2], &[&folders[0], &folders[1]]);
        assert_eq!(newest, Verdict::Split(Split::Newest));
    }

    /// The verdict of node 1, which has 20 entries and knows 18 to be committed. Entry `changed` has set the voters.
    fn verdict_after_change(changed: u64, sets: &[&[i32]], ends: &[(i32, u64)]) -> Verdict {
        let mut own = folder(1, 20, [1, 2, 3]);
        own.committed = folder(1, 18, [1, 2, 3]).committed;
        let sets = sets
            .iter()
            .map(|it| it.iter().copied().map(voter).collect());
        let members = Membership::new_with_defaults(sets.collect(), (1..=4).map(voter));
        let entry = LogId::new_term_index(1, changed);
        own.newest.membership = StoredMembership::new(Some(entry), members);
        let other = |(node, end): &(i32, u64)| (folder(*node, *end, [1, 2, 3]), i64::from(*node));
        let others: Vec<_> = ends.iter().map(other).collect();
        verdict(&(own, 1), &Vec::from_iter(&others))
    }

    #[test]
    fn an_uncommitted_removal_of_a_voter_does_not_make_a_lagging_one_look_restored() {
        let (sets, ends): (&[&[i32]], _) = (&[&[1, 2]], [(2, 10), (3, 18)]);
        assert_eq!(verdict_after_change(19, sets, &ends), Verdict::Current);
        let after_commit = verdict_after_change(17, sets, &ends);
        assert_eq!(after_commit, Verdict::Split(Split::Newest));
    }

    /// A directory with `end` entries. Entry `changed` has made these nodes the voters.
    fn with_voters(node: i32, end: u64, changed: u64, voters: &[i32]) -> (StoredMetadata, i64) {
        let mut stored = folder(node, end, [1, 2, 3]);
        let voters = voters.iter().copied().map(voter).collect();
        let members = Membership::new_with_defaults(vec![voters], (1..=4).map(voter));
        let entry = LogId::new_term_index(1, changed);
        stored.newest.membership = StoredMembership::new(Some(entry), members);
        (stored, i64::from(node))
    }

    #[test]
    fn one_of_two_voters_may_miss_the_addition_of_a_third() {
        let own = with_voters(2, 10, 8, &[1, 2]);
        let added = with_voters(3, 18, 12, &[1, 2, 3]);
        assert_eq!(verdict(&own, &[&added]), Verdict::Current);
        assert_eq!(verdict(&added, &[&own]), Verdict::Current);
        // The third voter has committed an entry, but has not received the change yet.
        let learner = with_voters(3, 12, 8, &[1, 2]);
        assert_eq!(verdict(&own, &[&learner]), Verdict::Current);
        assert_eq!(verdict(&learner, &[&own]), Verdict::Current);
        let restored = with_voters(1, 10, 8, &[1, 2]);
        let lacking = Verdict::Outdated(Outdated::Lacking);
        assert_eq!(verdict(&own, &[&restored, &added]), lacking);
    }

    #[test]
    fn a_voter_that_was_replaced_while_it_was_down_keeps_its_directory() {
        let own = with_voters(2, 10, 8, &[1, 2, 3]);
        let lagging = with_voters(3, 16, 14, &[1, 3, 4]);
        let newest = with_voters(1, 18, 14, &[1, 3, 4]);
        assert_eq!(verdict(&own, &[&lagging, &newest]), Verdict::Current);
        // Node 3 was restored. Nodes 2 and 3 must not elect a controller as the former voters.
        let restored = with_voters(3, 10, 8, &[1, 2, 3]);
        let lacking = Verdict::Outdated(Outdated::Lacking);
        assert_eq!(verdict(&restored, &[&own, &newest]), lacking);
        let both_replaced = with_voters(1, 18, 14, &[1, 4]);
        assert_eq!(verdict(&own, &[&restored, &both_replaced]), lacking);
    }

    #[test]
    fn each_set_of_a_joint_configuration_has_its_own_majority() {
        let verdict = |ends| verdict_after_change(5, &[&[1, 2, 3], &[1, 2, 4]], ends);
        assert_eq!(verdict(&[(2, 18), (3, 10), (4, 10)]), Verdict::Current);
        let newest = Verdict::Split(Split::Newest);
        assert_eq!(verdict(&[(2, 10), (3, 10), (4, 10)]), newest);
    }

    /// All nodes stop together. Node 1 lacks the last entries, as is normal, and node 2 gets an older copy of its folder.
    #[test]
    fn one_restored_node_does_not_prevent_a_full_restart() {
        let outdated = Verdict::Outdated(Outdated::Registered);
        for one_knows in [5, 2] {
            // Node 1 may also lack the last registration of node 2.
            let one = (folder(1, 18, [4, one_knows, 6]), 4);
            let two = (folder(2, 10, [1, 2, 3]), 2);
            let three = (folder(3, 20, [4, 5, 6]), 6);
            assert_eq!(verdict(&one, &[&two, &three]), Verdict::Current);
            assert_eq!(verdict(&three, &[&one, &two]), Verdict::Current);
            assert_eq!(verdict(&one, &[&three]), Verdict::Current);
            assert_eq!(verdict(&three, &[&two]), Verdict::Current);
            assert_eq!(verdict(&two, &[&one, &three]), outdated);
            assert_eq!(verdict(&two, &[&three]), outdated);
        }
    }

    /// Committed entries are on a majority of the disks, and one node may lack the last ones. Then some nodes get older
    /// copies of their folders.
    #[test]
    fn only_a_majority_of_nodes_that_were_not_restored_elects_a_leader() {
        for behind in [None, Some(1), Some(2), Some(3)] {
            // If all were restored from copies of the same moment, the cluster continues from there.
            for restored in [[0, 0], [1, 1], [2, 2], [3, 3], [1, 2], [1, 3], [2, 3]] {
                let all = [1, 2, 3].map(|node: i32| {
                    let epoch = i64::from(node);
                    match restored.contains(&node) {
                        true => (folder(node, 10, [1, 2, 3]), epoch),
                        false if behind == Some(node) => (folder(node, 18, [4, 5, 6]), epoch + 3),
                        false => (folder(node, 20, [4, 5, 6]), epoch + 3),
                    }
                });
                let verdicts = all.each_ref().map(|own| {
                    let others = all.iter().filter(|one| one.0.voter != own.0.voter);
                    verdict(own, &others.collect::<Vec<_>>())
                });
                let is_restored = |node: i32| restored.contains(&node);
                let intact = (1..=3).filter(|node| !is_restored(*node)).count();
                for (node, verdict) in (1..).zip(verdicts) {
                    let expected = match (is_restored(node), intact) {
                        (true, _) => Verdict::Outdated(Outdated::Registered),
                        (false, 2..) => Verdict::Current,
                        (false, _) => Verdict::Split(Split::Newest),
                    };
                    let case = format!("{behind:?} is behind, {restored:?} were restored");
                    assert_eq!(verdict, expected, "node {node}: {case}");
                }
            }
        }
    }

    /// A node ran shortly with an empty folder. It was admitted with that one, but never registered with it.
    #[test]
    fn a_folder_that_another_one_has_replaced_joins_again() {
        let own = folder(3, 18, [1, 2, 3]);
        let mut controller = folder(1, 22, [1, 2, 3]);
        let other = VoterId {
            node: 3,
            directory: Uuid::from_u128(8),
        };
        let members = BTreeSet::from([voter(1), voter(2), other]);
        let joined = Membership::new_with_defaults(vec![members], []);
        let last = controller.newest.last_applied;
        controller.newest.membership = StoredMembership::new(last, joined);
        let question = FolderQuestion {
            voter: own.voter,
            committed: None,
        };
        let answer = |leads| FolderAnswer {
            leads,
            ..FolderAnswer::from_stored(&controller, runs(1), &question)
        };
        let judged = |answer: FolderAnswer| judge_one(&own, &runs(3), &answer);
        let other_folder = Verdict::Outdated(Outdated::OtherFolder);
        assert_eq!(judged(answer(true)), Some(other_folder));
        assert_eq!(judged(answer(false)), None);
        let removed = FolderAnswer {
            registered: None,
            ..answer(true)
        };
        assert_eq!(judged(removed), Some(Verdict::Current), "by an operator");
    }

    /// The other two nodes commit entries while this one, which was down, asks them.
    #[test]
    fn answers_of_different_moments_prove_nothing() {
        let folder = |node, end| (folder(node, end, [1, 2, 3]), i64::from(node));
        let own = folder(1, 10);
        let question = FolderQuestion {
            voter: own.0.voter,
            committed: None,
        };
        let round = |ends: [u64; 2], committed| {
            let others = [folder(2, ends[0]), folder(3, ends[1])];
            let answers = others.iter().map(|(stored, epoch)| {
                let answer = FolderAnswer::from_stored(stored, runs(*epoch), &question);
                (stored.voter, answer)
            });
            conclude(&own.0, &runs(1), &answers.collect(), committed)
        };
        assert_eq!(round([14, 18], 10), None);
        assert_eq!(round([18, 22], 18), None);
        assert_eq!(round([22, 22], 22), Some(Verdict::Current));
        // Node 2 was restored, too.
        let lacking = Verdict::Outdated(Outdated::Lacking);
        assert_eq!(round([14, 18], 18), Some(lacking));
    }

    #[test]
    fn a_controller_must_have_what_a_folder_knows_to_be_committed() {
        let own = folder(3, 18, [1, 2, 3]);
        let answer = |end, checksum, confirmed| {
            let controller = folder(1, end, [1, 2, 3]);
            let question = FolderQuestion {
                voter: own.voter,
                committed: None,
            };
            let answer = FolderAnswer {
                leads: true,
                checksum,
                confirmed,
                ..FolderAnswer::from_stored(&controller, runs(1), &question)
            };
            judged(&own, &runs(3), &BTreeMap::from([(voter(1), answer)]))
        };
        let (same, other) = (
            Checksum::of(&own.newest.image).unwrap(),
            Checksum::of(&MetadataImage::default()).unwrap(),
        );
        assert_eq!(answer(20, Some(same), Some(18)), Verdict::Current);
        assert_eq!(answer(20, None, None), Verdict::Current);
        let contradiction = |is_newer| {
            Verdict::Split(Split::Contradiction {
                controller: 1,
                is_newer,
            })
        };
        assert_eq!(answer(20, Some(other), None), contradiction(false));
        assert_eq!(answer(17, None, None), contradiction(true));
        let reverted = Verdict::Outdated(Outdated::Confirmed);
        assert_eq!(answer(20, None, Some(19)), reverted);
    }

    /// The node has joined with another disk, and was killed before it registered.
    #[test]
    fn a_new_disk_is_not_taken_for_a_backup() {
        let old = folder(1, 20, [7, 5, 6]);
        let mut new = folder(1, 24, [7, 5, 6]);
        new.voter.directory = Uuid::from_u128(8);
        let with_new = BTreeSet::from([new.voter, voter(2), voter(3)]);
        let joined = StoredMembership::new(
            Some(LogId::new_term_index(1, 22)),
            Membership::new_with_defaults(vec![with_new], []),
        );
        new.newest.membership = joined.clone();
        let mut current = (folder(2, 24, [7, 5, 6]), 5);
        current.0.newest.membership = joined.clone();
        let is_behind = (folder(3, 21, [7, 5, 6]), 6);
        let verdict = |folder: &StoredMetadata, runs: &Runs, others: &[&(StoredMetadata, i64)]| {
            let question = FolderQuestion {
                voter: folder.voter,
                committed: None,
            };
            let answers = others.iter().map(|(stored, epoch)| {
                let answer = FolderAnswer::from_stored(stored, self::runs(*epoch), &question);
                (stored.voter, answer)
            });
            judged(folder, runs, &answers.collect())
        };
        let none = Runs::default();
        assert_eq!(verdict(&new, &none, &[&current]), Verdict::Current);
        assert_eq!(
            verdict(&new, &none, &[&current, &is_behind]),
            Verdict::Current
        );
        // The node does not know yet that it was admitted.
        new.newest.membership = old.newest.membership.clone();
        assert_eq!(verdict(&new, &none, &[&is_behind]), Verdict::Current);
        // The others restart at the same time. They must not count the new disk as an outdated one either.
        let empty = FolderAnswer::from_stored(
            &new,
            none,
            &FolderQuestion {
                voter: current.0.voter,
                committed: None,
            },
        );
        let answers = BTreeMap::from([(new.voter, empty)]);
        assert_eq!(judged(&current.0, &runs(5), &answers), Verdict::Current);
        // The old disk returns after the new one has registered.
        current.0 = folder(2, 30, [9, 5, 6]);
        let registered = MetadataRecord::BrokerRegistered {
            node_id: 1,
            endpoints: Vec::new(),
            rack: None,
            directory_id: Some(Uuid::from_u128(8)),
            epoch: 9,
            reads: 3,
            run: Some(run(9)),
        };
        let mut image = (*current.0.newest.image).clone();
        image.apply(&registered).unwrap();
        current.0.newest.image = image.into();
        current.0.newest.membership = joined;
        let outdated = Verdict::Outdated(Outdated::Registered);
        assert_eq!(verdict(&old, &runs(7), &[&current]), outdated);
    }

    #[test]
    fn a_replaced_quorum_is_outdated() {
        let old = folder(1, 18, [1, 2, 3]);
        let mut new = folder(3, 18, [1, 2, 3]);
        let last = LogId::new_term_index(2, (1 << 32) + 18);
        // `dlog cluster force-quorum` gives the node a new directory id.
        new.voter.directory = Uuid::from_u128(8);
        let alone = Membership::new_with_defaults(vec![BTreeSet::from([new.voter])], []);
        new.newest.last_applied = Some(last);
        new.newest.membership = StoredMembership::new(Some(last), alone);
        let replaced = Verdict::Outdated(Outdated::Replaced);
        assert_eq!(verdict(&(old.clone(), 1), &[&(new.clone(), 3)]), replaced);
        let question = FolderQuestion {
            voter: new.voter,
            committed: None,
        };
        let answer = FolderAnswer {
            leads: true,
            ..FolderAnswer::from_stored(&old, runs(1), &question)
        };
        let still_there = judged(&new, &runs(3), &BTreeMap::from([(old.voter, answer)]));
        assert_eq!(
            still_there,
            Verdict::Split(Split::OldQuorum { controller: 1 })
        );
    }
}
