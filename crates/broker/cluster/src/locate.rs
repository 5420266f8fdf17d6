//! Finds members of the metadata quorum that have moved to other addresses.
//!
//! The metadata record the peer address of each member. When all nodes restart at new addresses, no node can reach
//! another one at a recorded address, so no controller is elected that could record the new ones. Each node therefore
//! also looks for the others at the addresses of `--join`.
//!
//! *An address is used for a member only after the node there has answered with the cluster, node id and directory id
//! of that member. The search changes no metadata.*

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use dlog_controller::VoterId;
use dlog_env::task::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::bootstrap::{Answers, ask_all};
use super::{Cluster, address_in};

/// Pause between two searches while the cluster has no controller.
const SEARCH_PAUSE_WITHOUT_CONTROLLER: Duration = Duration::from_millis(500);

/// Pause between two searches while it has one: a node that starts then registers its new address with the controller.
const SEARCH_PAUSE: Duration = Duration::from_secs(5);

/// The members that do not answer at their recorded addresses.
#[derive(Debug, Default)]
pub struct Relocations {
    members: Mutex<Members>,
    has_silent: Notify,
}

#[derive(Debug, Default)]
struct Members {
    /// The new addresses of members that have moved.
    found: BTreeMap<VoterId, FoundAddress>,
    /// Members that did not answer a request of Raft since the last search.
    silent: BTreeSet<VoterId>,
}

#[derive(Debug)]
struct FoundAddress {
    /// The recorded address at which the member did not answer. The entry is void once the metadata record another one.
    recorded: String,
    address: String,
}

impl Relocations {
    /// The address at which a member answers, given the recorded one.
    pub(crate) fn current(&self, member: VoterId, recorded: String) -> String {
        let members = self.members.lock();
        let found = members.found.get(&member);
        let found = found.filter(|found| found.recorded == recorded);
        found.map_or(recorded, |found| found.address.clone())
    }

    /// Notes whether a member answered a request of Raft.
    pub(crate) fn note_answer(&self, member: VoterId, has_answered: bool) {
        let mut members = self.members.lock();
        if has_answered {
            members.silent.remove(&member);
        } else if members.silent.insert(member) {
            self.has_silent.notify_one();
        }
    }

    /// Waits for members that did not answer, and returns them. One that still does not answer is noted again.
    async fn take_silent(&self) -> BTreeSet<VoterId> {
        loop {
            let silent = std::mem::take(&mut self.members.lock().silent);
            if !silent.is_empty() {
                return silent;
            }
            self.has_silent.notified().await;
        }
    }

    /// Notes the address at which a member answered; `None` when it did not answer.
    fn note_place(&self, member: VoterId, recorded: &str, place: Option<&str>) {
        let mut members = self.members.lock();
        let Some(address) = place.filter(|place| *place != recorded) else {
            members.found.remove(&member);
            return;
        };
        let found = FoundAddress {
            recorded: recorded.to_owned(),
            address: address.to_owned(),
        };
        let before = members.found.insert(member, found);
        if before.is_none_or(|before| before.address != address) {
            tracing::info!(
                event = "node_moved",
                node = member.node,
                recorded,
                address,
                "a node responds at an address other than the recorded one"
            );
        }
    }
}

/// The address at which a member answered, the recorded one before others.
fn place_of<'a>(
    member: VoterId,
    cluster_id: &str,
    recorded: &str,
    answers: &'a Answers,
) -> Option<&'a str> {
    let is_member = |(_, hello): &&'a (String, super::message::Hello)| {
        let known = hello.member.as_ref();
        hello.directory_id == member.directory
            && known.is_some_and(|it| it.cluster_id == cluster_id && it.node_id == member.node)
    };
    let mut places = answers.iter().filter(is_member).map(|(at, _)| at.as_str());
    let first = places.clone().next();
    places.find(|place| *place == recorded).or(first)
}

/// Members of the quorum that do not take part with the data folder that the quorum knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Absent {
    /// The members that do not answer.
    pub silent: BTreeSet<VoterId>,
    /// The members that answer, but with another data folder: it is empty, or was restored from a backup.
    pub without_folder: BTreeSet<VoterId>,
}

/// Whether a node answers with another data folder than that of the member.
fn has_other_folder(member: VoterId, cluster_id: &str, recorded: &str, answers: &Answers) -> bool {
    answers.iter().any(|(at, hello)| match &hello.member {
        Some(known) => known.cluster_id == cluster_id && known.node_id == member.node,
        None => at == recorded,
    })
}

impl Cluster {
    /// The peer address of a member as the metadata have it: from its last registration, or from when it became a member.
    pub(crate) fn recorded_address(&self, member: VoterId) -> Option<String> {
        address_in(&self.image(), member.node).or_else(|| self.joined_at(member))
    }

    /// The peer address of a member in the membership of Raft.
    fn joined_at(&self, member: VoterId) -> Option<String> {
        let members = self.controller.members().into_iter();
        let mut addresses = members.filter(|(id, _)| *id == member);
        addresses.next().map(|(_, address)| address)
    }

    /// The address at which the peer port of a member answers, as far as this node knows.
    pub fn peer_address(&self, member: VoterId) -> Option<String> {
        let recorded = self.recorded_address(member)?;
        Some(self.relocations.current(member, recorded))
    }

    /// Looks for members at their recorded addresses and at those of `--join`. Returns the members that it does not find.
    pub async fn locate(&self, members: &BTreeSet<VoterId>) -> Absent {
        let own = self.controller.voter();
        let wanted = members.iter().copied().filter(|member| *member != own);
        let wanted: Vec<_> = wanted
            .map(|member| (member, self.recorded_address(member).unwrap_or_default()))
            .collect();
        if wanted.is_empty() {
            return Absent::default();
        }
        let joined = wanted.iter().filter_map(|(id, _)| self.joined_at(*id));
        let recorded = wanted.iter().map(|(_, recorded)| recorded.clone());
        let mut places = BTreeSet::new();
        places.extend(self.seeds.iter().cloned().chain(recorded).chain(joined));
        let places: Vec<_> = places.into_iter().filter(|at| !at.is_empty()).collect();
        let (answers, _) = ask_all(&self.links, &places).await;
        let mut absent = Absent::default();
        for (member, recorded) in wanted {
            let cluster_id = &self.identity.cluster_id;
            let place = place_of(member, cluster_id, &recorded, &answers);
            self.relocations.note_place(member, &recorded, place);
            if place.is_some() {
                continue;
            }
            match has_other_folder(member, cluster_id, &recorded, &answers) {
                true => absent.without_folder.insert(member),
                false => absent.silent.insert(member),
            };
        }
        absent
    }
}

/// Looks for all voters once, and from then on for members that do not answer Raft.
pub fn run(cluster: Arc<Cluster>, stop: CancellationToken) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let search = async {
            let mut wanted = cluster.controller.voters();
            loop {
                cluster.locate(&wanted).await;
                let has_controller = cluster.controller.leader().is_some();
                let pause = if has_controller {
                    SEARCH_PAUSE
                } else {
                    SEARCH_PAUSE_WITHOUT_CONTROLLER
                };
                tokio::time::sleep(pause).await;
                wanted = cluster.relocations.take_silent().await;
            }
        };
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = search => {}
        }
    })
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::super::message::{Hello, Member};
    use super::*;

    fn voter(node: i32, directory: u128) -> VoterId {
        let directory = Uuid::from_u128(directory);
        VoterId { node, directory }
    }

    fn answer(address: &str, cluster: &str, id: VoterId) -> (String, Hello) {
        let member = Member {
            cluster_id: cluster.to_owned(),
            node_id: id.node,
            controller: None,
            voters: Vec::new(),
        };
        let hello = Hello {
            directory_id: id.directory,
            member: Some(member),
            you_are: String::new(),
            serves: None,
        };
        (address.to_owned(), hello)
    }

    #[test]
    fn only_the_same_node_with_the_same_folder_in_the_same_cluster_counts() {
        let wanted = voter(2, 7);
        let place =
            |answers: Answers| place_of(wanted, "own", "old:1", &answers).map(str::to_owned);
        assert_eq!(place(vec![answer("old:1", "another", wanted)]), None);
        assert_eq!(place(vec![answer("new:1", "own", voter(2, 8))]), None);
        assert_eq!(place(vec![answer("new:1", "own", voter(3, 7))]), None);
        let mut newcomer = answer("new:1", "own", wanted);
        newcomer.1.member = None;
        assert_eq!(place(vec![newcomer]), None);
        let moved = vec![
            answer("old:1", "another", voter(2, 9)),
            answer("new:1", "own", wanted),
        ];
        assert_eq!(place(moved).as_deref(), Some("new:1"));
        let both = vec![
            answer("new:1", "own", wanted),
            answer("old:1", "own", wanted),
        ];
        assert_eq!(place(both).as_deref(), Some("old:1"));
    }

    #[test]
    fn a_member_with_another_data_folder_is_not_silent() {
        let (wanted, other) = (voter(2, 7), voter(2, 8));
        let has_other = |answers| has_other_folder(wanted, "own", "old:1", &answers);
        let mut empty = answer("old:1", "own", other);
        empty.1.member = None;
        assert!(has_other(vec![empty.clone()]));
        empty.0 = "new:1".to_owned();
        assert!(!has_other(vec![empty]), "it may be any node");
        assert!(has_other(vec![answer("new:1", "own", other)]), "outdated");
        assert!(!has_other(vec![answer("old:1", "another", other)]));
        assert!(!has_other(vec![answer("old:1", "own", voter(3, 8))]));
        assert!(!has_other(Vec::new()));
    }

    #[test]
    fn a_found_address_counts_until_the_metadata_record_another_one() {
        let (relocations, node) = (Relocations::default(), voter(2, 7));
        let current = |recorded: &str| relocations.current(node, recorded.to_owned());
        assert_eq!(current("old:1"), "old:1");
        relocations.note_place(node, "old:1", Some("new:1"));
        assert_eq!(current("old:1"), "new:1");
        assert_eq!(current("newer:1"), "newer:1");
        relocations.note_place(node, "old:1", None);
        assert_eq!(current("old:1"), "old:1");
    }
}
