//! A node with an empty data folder founds a cluster, or joins one.
//!
//! All nodes have the same list in `--join`. If a node of the list has a cluster, the others join that one. Otherwise
//! the first node founds a cluster, as soon as all have answered, and all are empty. *So a node that lost its data
//! never founds a second cluster: the other nodes, or those that do not answer yet, may know the first one.*

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use dlog_broker_node::identity::Identity;
use dlog_controller::VoterId;
use dlog_metadata::record::ENCODING_VERSION;
use tokio::time::Instant;
use uuid::Uuid;

use super::message::{Hello, Joining, Member, PeerAnswer, PeerRequest};
use super::{Links, Purpose, ask, ask_over};

/// Time limit for a node to identify itself.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Time limit for a controller to admit a node.
const JOIN_TIMEOUT: Duration = Duration::from_secs(20);

/// How long a node with data waits for a node of its own cluster, when all that answer belong to another one. All nodes
/// of its cluster may be starting at new addresses, while the other cluster has an old one.
const OWN_CLUSTER_TIMEOUT: Duration = Duration::from_secs(10);

/// Time for which DNS may answer with an old address. The caches of Kubernetes keep one for 30 s.
const OLD_ADDRESS_TIME: Duration = Duration::from_secs(90);

const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Time until the first log line about the wait. Nodes that are started together are running by then.
const FIRST_REPORT: Duration = Duration::from_secs(3);

/// Interval of the log lines about the wait.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// The next step when a cluster has no controller, for all nodes that wait for one.
pub const WAY_OUT: &str = "Start the missing nodes; see docs/RUNBOOKS.md#no-controller";

/// A node with an empty data folder that enters a cluster.
pub struct Newcomer<'a> {
    pub links: &'a Links,
    /// The peer addresses that all nodes are given.
    pub join: &'a [String],
    pub directory_id: Uuid,
    pub cluster_id: Option<String>,
    pub node_id: Option<i32>,
    /// The port that this node listens on for others, and its host if that is known.
    pub host: Option<String>,
    pub port: u16,
}

/// The way in which a node entered its cluster.
#[derive(Debug)]
pub enum Entrance {
    /// There is no cluster yet: the node founds one.
    Found {
        /// The host under which others reach its peer port.
        host: Option<String>,
    },
    /// A controller admitted the node.
    Joined {
        cluster_id: String,
        voter: VoterId,
        host: String,
        /// The cluster knows this node with another data folder.
        had_data: bool,
    },
}

/// The nodes of the list that answered, by their address in it.
pub(super) type Answers = Vec<(String, Hello)>;

/// The first node that has a cluster.
fn first_member(answers: &Answers) -> Option<(&str, &Member)> {
    let mut answers = answers.iter();
    answers.find_map(|(address, hello)| Some((address.as_str(), hello.member.as_ref()?)))
}

/// Decides whether all nodes of a list have answered.
///
/// If one node answers at two addresses, one of them may be old, and its real node may have data. So such answers count only
/// when they have lasted: the list may also name a node twice.
#[derive(Default)]
pub struct RollCall {
    repeated_since: Option<Instant>,
}

impl RollCall {
    /// Takes the result of [`ask_all`].
    pub fn is_complete(&mut self, answers: &Answers, missing: &[String], now: Instant) -> bool {
        let (mut addresses, mut nodes) = (BTreeSet::new(), BTreeSet::new());
        for (address, hello) in answers {
            addresses.insert(address);
            nodes.insert(hello.directory_id);
        }
        if !missing.is_empty() || nodes.len() >= addresses.len() {
            self.repeated_since = None;
            return missing.is_empty();
        }
        let since = *self.repeated_since.get_or_insert_with(|| {
            tracing::info!("one node responds at two addresses of --join: waiting 90 s in case DNS has an old address");
            now
        });
        now >= since + OLD_ADDRESS_TIME
    }
}

/// A node with its peer address, for a log line.
pub(crate) fn named(node: i32, address: &str) -> String {
    format!("node {node} at {address}")
}

/// Asks all nodes of the list for their identity. Also returns the addresses without an answer, with the reasons. Each
/// node has only a short time to answer.
pub async fn ask_all(links: &Links, join: &[String]) -> (Answers, Vec<String>) {
    let asked = join.iter().map(|address| async move {
        let question = PeerRequest::Hello;
        let answer = ask_over(links, Purpose::Search, address, &question, ANSWER_TIMEOUT).await;
        (address.clone(), answer)
    });
    let (mut answers, mut missing) = (Vec::new(), Vec::new());
    for (address, answer) in futures_util::future::join_all(asked).await {
        match answer {
            Ok(PeerAnswer::Hello(hello)) => answers.push((address, hello)),
            Ok(_) => missing.push(format!("{address} (it runs another release)")),
            Err(error) => missing.push(format!("{address} ({error})")),
        }
    }
    (answers, missing)
}

/// Waits until most voters name another controller than `member` did.
async fn until_controller_changes(links: &Links, member: &Member) {
    let voters: Vec<_> = member.voters.iter().map(|(_, at)| at.clone()).collect();
    let named_by = |member: &Member| member.controller.as_ref().map(|(node, _)| *node);
    loop {
        tokio::time::sleep(ANSWER_TIMEOUT).await;
        let (answers, _) = ask_all(links, &voters).await;
        let others = answers
            .iter()
            .filter_map(|(_, hello)| named_by(hello.member.as_ref()?))
            .filter(|node| Some(*node) != named_by(member))
            .count();
        if others * 2 > voters.len() {
            return;
        }
    }
}

/// The hosts under which others may reach a node that starts again on its data folder.
#[derive(Clone, Debug, Default)]
pub struct OwnHosts {
    /// The host of the address in `--join` at which the node itself answers.
    listed: Option<String>,
    /// The host from which another node of the cluster saw the question come.
    seen: Option<String>,
}

/// Finds the hosts under which others may reach a node that restarts with its data folder.
///
/// # Errors
/// The id of another cluster, when all nodes that answer belong to it and not to that of the folder.
pub async fn find_own_hosts(
    links: &Links,
    join: &[String],
    own: &Identity,
) -> Result<OwnHosts, String> {
    let deadline = Instant::now() + OWN_CLUSTER_TIMEOUT;
    loop {
        let (answers, missing) = ask_all(links, join).await;
        match own_hosts(&answers, own) {
            Err(_) if !missing.is_empty() && Instant::now() < deadline => {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            found => return found,
        }
    }
}

fn own_hosts(answers: &Answers, own: &Identity) -> Result<OwnHosts, String> {
    let is_own = |(_, hello): &&(String, Hello)| hello.directory_id == own.directory_id;
    let others = answers.iter().filter(|answer| !is_own(answer));
    let members = others.filter_map(|(_, hello)| Some((hello, hello.member.as_ref()?)));
    let mut clusters = members.clone().map(|(_, member)| &member.cluster_id);
    match clusters.clone().next_back() {
        Some(other) if clusters.all(|cluster| *cluster != own.cluster_id) => Err(other.clone()),
        _ => {
            let listed = answers.iter().find(is_own);
            let mut same = members.filter(|(_, member)| member.cluster_id == own.cluster_id);
            Ok(OwnHosts {
                listed: listed.and_then(|(address, _)| host_of(address)),
                seen: same.next().map(|(hello, _)| hello.you_are.clone()),
            })
        }
    }
}

impl OwnHosts {
    /// The host to register when the settings name none: the one in `--join`, else the recorded one, unless the node
    /// has moved away from there.
    pub async fn choose(
        self,
        links: &Links,
        own: &Identity,
        recorded: Option<String>,
        port: u16,
    ) -> Option<String> {
        match (self.listed, recorded, self.seen) {
            (Some(listed), ..) => Some(listed),
            (None, Some(recorded), Some(seen)) if recorded != seen => {
                let address = format!("{}:{port}", super::bracketed(&recorded));
                let (answers, _) = ask_all(links, &[address]).await;
                let is_there =
                    |(_, hello): &(String, Hello)| hello.directory_id == own.directory_id;
                Some(if answers.iter().any(is_there) {
                    recorded
                } else {
                    seen
                })
            }
            (None, recorded, seen) => recorded.or(seen),
        }
    }
}

/// The host of an address, without the brackets of IPv6.
pub fn host_of(address: &str) -> Option<String> {
    let (host, _) = address.rsplit_once(':')?;
    Some(host.trim_matches(['[', ']']).to_owned()).filter(|host| !host.is_empty())
}

/// The voters that do not answer, and those that answer with another data folder, for a log line.
fn absent_voters(voters: &[(VoterId, String)], answers: &Answers) -> (String, String) {
    let (mut missing, mut without_folder) = (Vec::new(), Vec::new());
    for (voter, at) in voters {
        let there = answers.iter().find(|(address, _)| address == at);
        match there {
            Some((_, hello)) if hello.directory_id == voter.directory => {}
            Some(_) => without_folder.push(named(voter.node, at)),
            None => missing.push(named(voter.node, at)),
        }
    }
    (missing.join(", "), without_folder.join(", "))
}

impl Newcomer<'_> {
    /// Waits until it is clear whether there is a cluster, and enters it.
    ///
    /// # Errors
    /// The reason why the cluster refuses this node, with the way out.
    pub async fn enter(&self) -> Result<Entrance, String> {
        tokio::select! {
            biased;
            entered = self.try_to_enter() => entered,
            never = self.report_wait() => match never {},
        }
    }

    async fn try_to_enter(&self) -> Result<Entrance, String> {
        let mut roll_call = RollCall::default();
        loop {
            let (answers, missing) = ask_all(self.links, self.join).await;
            let me = |hello: &Hello| hello.directory_id == self.directory_id;
            let own = answers.iter().find(|(_, hello)| me(hello));
            let seen = answers.iter().find(|(_, hello)| !me(hello));
            let host = self.host.clone().or_else(|| {
                let listed = own.and_then(|(address, _)| host_of(address));
                listed.or_else(|| seen.map(|(_, hello)| hello.you_are.clone()))
            });
            if let Some((address, member)) = first_member(&answers) {
                let host = host.unwrap_or_else(|| "localhost".to_owned());
                if let Some(joined) = self.join_at(address, member, host).await? {
                    return Ok(joined);
                }
            } else if roll_call.is_complete(&answers, &missing, Instant::now()) {
                let first = answers.iter().find(|(address, _)| *address == self.join[0]);
                if first.is_some_and(|(_, hello)| me(hello)) {
                    return Ok(Entrance::Found { host });
                }
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Logs from time to time which nodes are missing.
    async fn report_wait(&self) -> Infallible {
        tokio::time::sleep(FIRST_REPORT).await;
        loop {
            let (answers, missing) = ask_all(self.links, self.join).await;
            if let Some((address, member)) = first_member(&answers) {
                self.report_missing_voters(address, member).await;
            } else if !missing.is_empty() {
                tracing::info!(
                    missing = missing.join(","),
                    "waiting for the other nodes of --join: the cluster is created when all of them are running, each at the address of its --peer"
                );
            }
            tokio::time::sleep(REPORT_INTERVAL).await;
        }
    }

    /// Logs which voters of the cluster do not answer, as far as `member`, which answered at `address`, knows the voters.
    async fn report_missing_voters(&self, address: &str, member: &Member) {
        let places: Vec<_> = member.voters.iter().map(|(_, at)| at.clone()).collect();
        let (answers, _) = ask_all(self.links, &places).await;
        let (missing, without_folder) = absent_voters(&member.voters, &answers);
        let cluster = &member.cluster_id;
        if missing.is_empty() && without_folder.is_empty() && !member.voters.is_empty() {
            // The controller is being elected, or busy.
            tracing::info!(%cluster, "waiting for the controller of the cluster to admit this node");
            return;
        }
        tracing::warn!(
            event = "controller_missing",
            %cluster,
            asked = address,
            missing,
            without_folder,
            "waiting to join the cluster: it has no controller, because a majority of its voters must be running with their data \
             directories. {WAY_OUT}"
        );
    }

    /// Asks the controller to admit this node. `None` when there is no controller at the moment.
    async fn join_at(
        &self,
        address: &str,
        member: &Member,
        host: String,
    ) -> Result<Option<Entrance>, String> {
        let controller = member
            .controller
            .as_ref()
            .map(|(_, address)| address.as_str());
        let joining = Joining {
            cluster_id: self.cluster_id.clone(),
            node_id: self.node_id,
            directory_id: self.directory_id,
            address: format!("{}:{}", super::bracketed(&host), self.port),
            reads: ENCODING_VERSION,
        };
        let request = PeerRequest::Join(joining);
        let answer = ask(
            self.links,
            controller.unwrap_or(address),
            &request,
            JOIN_TIMEOUT,
        );
        let answer = tokio::select! {
            biased;
            answer = answer => answer,
            () = until_controller_changes(self.links, member) => return Ok(None),
        };
        match answer {
            Ok(PeerAnswer::Joined {
                cluster_id,
                voter,
                had_data,
            }) => Ok(Some(Entrance::Joined {
                cluster_id,
                voter,
                host,
                had_data,
            })),
            Ok(PeerAnswer::Refused { message, .. }) => Err(message),
            _ => Ok(None),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_at_two_addresses_counts_only_after_old_addresses_have_expired() {
        let answers = |nodes: [u128; 3]| {
            let hello = |node| Hello {
                directory_id: Uuid::from_u128(node),
                member: None,
                you_are: String::new(),
                serves: None,
            };
            let addresses = ["a", "b", "c"].map(str::to_owned);
            addresses.into_iter().zip(nodes.map(hello)).collect()
        };
        let (mut call, began) = (RollCall::default(), Instant::now());
        let mut is_complete = |nodes, missing: &[String], seconds| {
            call.is_complete(
                &answers(nodes),
                missing,
                began + Duration::from_secs(seconds),
            )
        };
        assert!(is_complete([1, 2, 3], &[], 0));
        assert!(!is_complete([1, 2, 2], &[], 0));
        assert!(!is_complete([1, 2, 2], &["d".to_owned()], 60));
        assert!(!is_complete([1, 2, 2], &[], 100));
        assert!(is_complete([1, 2, 2], &[], 190));
    }
}
