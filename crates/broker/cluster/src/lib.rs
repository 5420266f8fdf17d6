//! The cluster as one node sees it: the metadata, requests to the controller, and connections to the other nodes.
//!
//! [`Cluster`] is the entry point. [`Cluster::submit`] sends a [`Command`] to the controller, on whichever node it runs. *When a client
//! gets a response, the node that it asked already has the change in its metadata.*
//!
//! | Topic | Modules |
//! |---|---|
//! | Turning commands into metadata records | `command`, `plan`, `isr`, `moves`, `restore`, `tiering_commands`, `mirror_commands` |
//! | Reaching the controller | `forwarding`, `read_index`, `waiting`, `majority` |
//! | Tasks of the controller | `supervisor`, `fencings`, `auto_rebalance`, `disk_budget`, `restorers`, `voting`, `unclean` |
//! | Membership of the metadata quorum | `bootstrap`, `members`, `quorum`, `locate`, `outdated`, `removal` |
//! | Detecting failed and slow nodes | `watchdog`, `conditions`, `process_exit`, `liveness`, `disk_check`, `client_fencing`, `ranking` |
//! | Messages between nodes | `message`, `frames`, `links`, `reports`; `peers` for Kafka connections |
//! | Reports for operators | `status`, `health`, `notices`, `audit`, `text` |
//!
//! This crate is internal to `dlog-broker`, and its API can change in any release.

#![allow(missing_docs, reason = "an internal crate has no public API")]
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod audit;
mod auto_rebalance;
pub mod bootstrap;
pub mod client_fencing;
pub(crate) mod command;
pub mod commit_status;
mod conditions;
mod connecting;
mod disk_budget;
pub mod disk_check;
mod fencings;
mod forwarding;
pub mod frames;
mod hand_over;
pub mod health;
mod isr;
mod links;
mod liveness;
pub mod locate;
pub(crate) mod majority;
pub mod members;
pub mod message;
pub mod mirror_commands;
pub mod moves;
mod notices;
pub mod outdated;
mod peers;
pub mod plan;
mod process_exit;
mod quorum;
mod ranking;
mod read_index;
pub mod removal;
pub mod reports;
pub mod restore;
mod restorers;
pub mod status;
mod status_inputs;
pub mod supervisor;
pub mod text;
pub mod tiering_commands;
mod unclean;
mod voters;
pub mod voting;
pub mod waiting;
pub mod watchdog;

use std::collections::BTreeSet;
use std::io;
use std::pin::pin;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use dlog_broker_node::cluster_clock::ClusterClock;
use dlog_broker_node::identity::Identity;
use dlog_broker_node::partitions::Partitions;
use dlog_broker_node::settings::Settings;
use dlog_client::{ClientError, Connection};
use dlog_controller::{ChangeError, Controller, Transport, VoterId};
use dlog_env::run_queue::RunQueue;
use dlog_env::{Env, Random};
use dlog_metadata::{BrokerImage, BrokerLife, MetadataImage};
use futures_util::future::{BoxFuture, join_all};
use kafka_protocol::ResponseError;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::client_fencing::ClientGate;
use crate::plan::{Planner, TopicError};
pub use command::{Answer, Command, Registration};
pub use isr::IsrProposal;
pub use isr::state_without_replica;
pub use links::{Links, Purpose};
use locate::Relocations;
use majority::Majority;
pub use message::Joining;
pub use message::PeerAnswer;
pub use message::PeerRequest;
use message::RAFT;
pub use message::{Held, Report};
pub use peers::{Lane, Peers, Traffic};
pub use plan::{CredentialChange, QuotaChange, SecurityChange};

/// Time limit of a command. It may have to wait for a controller, during an election for example.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(20);

/// How long a stopping server waits until other nodes lead.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(3);

/// How long commands that are under way may continue when the server stops. There may be no controller.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// Pause before a retry.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// How long clients wait for a new leader in place of one whose process has ended. An election takes less.
const MAX_LEADER_WAIT: Duration = Duration::from_secs(1);

/// The cluster as this node sees it.
pub struct Cluster {
    /// The metadata quorum.
    pub controller: Controller,
    /// The settings of this node.
    pub settings: Arc<Settings>,
    /// Connections to other nodes.
    pub links: Arc<Links>,
    /// Connections to other brokers that speak Kafka's protocol.
    pub peers: Peers,
    /// Identity of this node.
    pub identity: Identity,
    /// Source of unique ids.
    pub random: Random,
    /// The object stores that this process can reach.
    pub stores: dlog_env::Stores,
    /// The peer addresses of `--join`. They are used when the cluster has moved to other addresses.
    pub seeds: Vec<String>,
    /// The members that do not answer at their recorded addresses.
    pub(crate) relocations: Arc<Relocations>,
    /// Whether this node has reported that it serves. It may be the controller before that, while it recovers its logs.
    pub serves: AtomicBool,
    /// The replicas of this node, once it serves. They vote in the elections that it holds as the controller.
    pub partitions: OnceLock<Weak<Partitions>>,
    /// Whether a majority of the voters can be reached.
    pub(crate) majority: Majority,
    /// The sizes for plans of moves, and the moves that wait for room.
    pub room: disk_budget::RoomState,
    /// The time that a majority of the nodes confirms. The watchdog keeps it current.
    pub clock: Arc<ClusterClock>,
    /// The condition of all nodes.
    pub watchdog: watchdog::Watchdog,
    /// Sends the clients away while this node cannot serve them.
    pub gate: Arc<ClientGate>,
    /// The nodes that this node has fenced.
    pub fencings: fencings::Fencings,
    /// The lagging followers that leaders have announced.
    pub lagging: health::Announcements,
    /// The changes of nodes that `notices` and the metrics report.
    pub tally: Arc<notices::Tally>,
    /// The last read of `catch_up`.
    pub(crate) last_read: read_index::LastRead,
    /// Runs the connections and the replication of this node on one worker while the load is light.
    #[doc(hidden)]
    pub run_queue: RunQueue,
    /// Cancelled when this node begins to stop.
    pub stopping: CancellationToken,
}

impl Cluster {
    /// The cluster of a node that takes part in the metadata quorum, and does not serve yet.
    pub fn new(
        controller: Controller,
        settings: Settings,
        identity: Identity,
        process: &Env,
        links: Arc<Links>,
        relocations: Arc<Relocations>,
        seeds: Vec<String>,
    ) -> Arc<Self> {
        let clock = ClusterClock::new(
            identity.node_id,
            process.clock.clone(),
            process.threads.clone(),
        );
        Arc::new(Self {
            controller,
            settings: Arc::new(settings),
            links,
            peers: Peers::new(process.net.clone()),
            identity,
            random: process.random.clone(),
            stores: process.stores.clone(),
            run_queue: RunQueue::start(&tokio::runtime::Handle::current()),
            seeds,
            relocations,
            serves: AtomicBool::new(false),
            partitions: OnceLock::new(),
            majority: Majority::default(),
            room: Default::default(),
            clock: Arc::new(clock),
            watchdog: watchdog::Watchdog::new(process.threads.clone()),
            gate: Arc::default(),
            fencings: Default::default(),
            lagging: Default::default(),
            tally: Arc::default(),
            last_read: Default::default(),
            stopping: CancellationToken::new(),
        })
    }

    /// The newest metadata that this node knows.
    #[inline]
    pub fn image(&self) -> Arc<MetadataImage> {
        self.controller.image()
    }

    /// The number of replicas that a new topic gets by default.
    pub fn default_replicas(&self) -> usize {
        self.planner(&self.image()).default_replication_factor()
    }

    /// The epoch of a broker's registration, which changes with each of its starts.
    pub fn registration_of(&self, node: i32) -> Option<i64> {
        self.image().broker(node).map(|broker| broker.epoch)
    }

    /// Whether a broker serves in the epoch of this registration. Only then it can join an ISR.
    pub(crate) fn serves(&self, node: i32, registered: i64) -> bool {
        let image = self.image();
        let is_same = image
            .broker(node)
            .is_some_and(|broker| broker.epoch == registered);
        is_same && image.is_active(node)
    }

    /// Whether this node has reached no majority of the voters for longer than an election takes.
    pub fn has_lost_majority(&self) -> bool {
        self.majority.is_lost(Instant::now())
    }

    pub fn planner<'a>(&self, image: &'a MetadataImage) -> Planner<'a> {
        Planner {
            image,
            node_id: self.identity.node_id,
            settings: self.settings.now(),
            silent: BTreeSet::new(),
            disks: Default::default(),
            poll: Default::default(),
        }
    }

    /// The ids and peer addresses of the other registered nodes.
    pub fn other_addresses(&self) -> Vec<(i32, String)> {
        let image = self.image();
        let nodes = image.brokers().map(|broker| broker.node_id);
        let others = nodes.filter(|node| *node != self.identity.node_id);
        others
            .filter_map(|node| Some((node, address_in(&image, node)?)))
            .collect()
    }

    /// Has the controller carry out a command, wherever it is. When this returns, this node knows the result.
    ///
    /// # Errors
    /// When the command is refused, or there is no controller.
    pub async fn submit(&self, command: Command) -> Result<Answer, TopicError> {
        let given_up = async {
            self.stopping.cancelled().await;
            tokio::time::sleep(STOP_TIMEOUT).await;
        };
        let audited = audit::Audited::of(&command, &self.image());
        let awaited = hand_over::Awaited::of(&command);
        let result = tokio::select! {
            biased;
            answer = self.submit_with_retries(command) => answer,
            () = given_up => {
                let reason = "this node is stopping, and no controller has responded: ask another node";
                Err(TopicError::new(ResponseError::RequestTimedOut, reason))
            }
        };
        if let Some(audited) = audited {
            audited.log(&result);
        }
        if let Some(awaited) = awaited.filter(|_| result.is_ok()) {
            awaited.wait(self).await;
        }
        result
    }

    fn submit_with_retries(
        &self,
        mut command: Command,
    ) -> BoxFuture<'_, Result<Answer, TopicError>> {
        Box::pin(async move {
            let deadline = Instant::now() + COMMAND_TIMEOUT;
            if let Some((node, _)) = command.target()
                && self.image().broker(node).is_none()
            {
                // The node may have registered a moment ago, so fetch the newest metadata.
                self.has_majority().await;
            }
            command.bind_target(&self.image());
            let mut is_repeated = false;
            loop {
                let reason = match self.try_submit(&command).await {
                PeerAnswer::Done { answer, index } => {
                    let applied = self.controller.applied(index);
                    // That may never happen: the node may be cut off or removed by now.
                    let applied = tokio::time::timeout_at(deadline, applied).await;
                    return applied.map(|()| answer).map_err(|_| {
                        let reason =
                            "the change was made, but this node does not have the new metadata yet: ask another node";
                        TopicError::new(ResponseError::RequestTimedOut, reason)
                    });
                }
                PeerAnswer::Refused { code, message } => {
                    if is_repeated && self.was_done(&command).await {
                        return Ok(Answer::Done);
                    }
                    let code = ResponseError::try_from_code(code);
                    let code = code.unwrap_or(ResponseError::UnknownServerError);
                    return Err(TopicError::new(code, message));
                }
                PeerAnswer::Unavailable(reason) => {
                    is_repeated = true;
                    command.repeat(&self.random);
                    reason
                }
                _ => {
                    "there is no controller at the moment: a majority of the voters must be running"
                        .to_owned()
                }
            };
                // This node can neither decide nor receive the decisions of others any more.
                if let Some(reason) = self.controller.stopped() {
                    return Err(TopicError::new(ResponseError::KafkaStorageError, reason));
                }
                if Instant::now() >= deadline {
                    return Err(TopicError::new(ResponseError::RequestTimedOut, reason));
                }
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        })
    }

    /// Whether an earlier attempt has carried out a command whose repetition was refused.
    async fn was_done(&self, command: &Command) -> bool {
        if matches!(
            command,
            Command::AddPartitions { .. } | Command::DeleteTopic { .. }
        ) {
            // A new controller may refuse before this node has applied the entries of the old one.
            self.has_majority().await;
        }
        command.was_done(&self.image())
    }

    /// Hands over the partitions that this node leads before it stops, if other nodes can lead them.
    pub async fn leave(&self) {
        let image = self.image();
        let own = self.identity.node_id;
        let has_others = image
            .brokers()
            .any(|other| other.node_id != own && image.is_active(other.node_id));
        let Some(broker) = image.broker(own).filter(|_| has_others) else {
            return;
        };
        let stopping = Command::ChangeLife {
            node: own,
            epoch: broker.epoch,
            life: BrokerLife::Stopping,
        };
        let handed_over = tokio::time::timeout(HANDOVER_TIMEOUT, self.submit(stopping));
        if !matches!(handed_over.await, Ok(Ok(_))) {
            tracing::warn!(
                event = "stop_cut_short",
                "this node could not hand over its partitions: other nodes lead them only after it has stopped"
            );
        }
        self.controller.resign().await;
    }

    /// As [`Cluster::submit`], once.
    pub fn try_submit<'a>(&'a self, command: &'a Command) -> BoxFuture<'a, PeerAnswer> {
        Box::pin(async move {
            let own = self.decide(command).await;
            let request = PeerRequest::Submit(command.clone());
            self.ask_controller(&request, own).await
        })
    }

    /// Carries out a command, if this node is the controller.
    pub fn decide<'a>(&'a self, command: &'a Command) -> BoxFuture<'a, PeerAnswer> {
        Box::pin(async move {
            if let Command::Register(registration) = command {
                let node = VoterId {
                    node: registration.node_id,
                    directory: registration.directory_id,
                };
                match members::is_member(self, node).await {
                    PeerAnswer::Ack => {}
                    other => return other,
                }
            }
            if let Command::Leave {
                node,
                is_leaving: false,
                ..
            }
            | Command::RollBackRemoval { node, .. } = command
                && self.has_left_quorum(*node)
            {
                return PeerAnswer::Refused {
                    code: ResponseError::InvalidRequest.code(),
                    message: format!(
                        "node {node} has no replicas any more, and is already being removed"
                    ),
                };
            }
            if let Command::ChangeSecurity(change) = command
                && let Err(error) = change.check(&self.planner(&self.image()))
            {
                return refused(error);
            }
            let silent = self.stopped_brokers(command).await;
            let disks = self.disks_for(command).await;
            let poll = self.poll_for(command).await;
            let decided = self.controller.change(|image| {
                let mut planner = self.planner(image);
                planner.silent.clone_from(&silent);
                planner.disks = disks;
                planner.poll = poll;
                self.room.plan(command, planner)
            });
            match decided.await {
                Ok(None) => PeerAnswer::Unavailable(
                    "the nodes have not reported their sizes yet".to_owned(),
                ),
                Ok(Some(answer)) => PeerAnswer::Done {
                    answer,
                    index: self.applied_index(),
                },
                Err(ChangeError::Refused(error)) => refused(error),
                Err(ChangeError::NotLeader(leader)) => self.not_controller(leader),
                Err(ChangeError::Failed(error)) => PeerAnswer::Refused {
                    code: ResponseError::KafkaStorageError.code(),
                    message: error.to_string(),
                },
                // A retry is answered, perhaps by the next controller.
                Err(
                    error @ (ChangeError::Stopped(_)
                    | ChangeError::StalePlan(_)
                    | ChangeError::Unknown),
                ) => PeerAnswer::Unavailable(error.to_string()),
            }
        })
    }

    /// Whether a node that is being removed has left the metadata quorum. Then it cannot stay, because it gets no more
    /// metadata.
    fn has_left_quorum(&self, node: i32) -> bool {
        let image = self.image();
        let is_leaving = image.broker(node).is_some_and(|broker| broker.is_leaving);
        let members = self.controller.members();
        is_leaving && !members.iter().any(|(member, _)| member.node == node)
    }

    /// The newest entry of the metadata's log that this node has applied.
    pub fn applied_index(&self) -> u64 {
        let applied = self.controller.state().last_applied;
        applied.map_or(0, |last| last.index)
    }

    fn not_controller(&self, leader: Option<VoterId>) -> PeerAnswer {
        let leader = leader.filter(|leader| *leader != self.controller.voter());
        PeerAnswer::NotController(leader.and_then(|leader| self.controller_at(leader)))
    }

    fn controller_at(&self, leader: VoterId) -> Option<(i32, String)> {
        Some((leader.node, self.peer_address(leader)?))
    }

    /// Whether a broker serves, as far as this node knows. The metadata may still call it active after its process
    /// ended, when the controller has not noticed yet, or there is none.
    pub fn is_there(&self, image: &MetadataImage, node: i32) -> bool {
        let has_ended = || address_in(image, node).is_some_and(|at| self.links.is_refused(&at));
        image.is_active(node) && !(self.links.has_ended() && has_ended())
    }

    /// Whether clients get a broker in their metadata. They still do while it stops, and just after its process ended:
    /// librdkafka drops a broker that is missing there, with all that it knows of the partitions that are moving away
    /// from it. It would then ask for their new leader only with the next turn of a timer, most of a second later.
    pub fn is_named(&self, image: &MetadataImage, broker: &BrokerImage) -> bool {
        let address = || address_in(image, broker.node_id);
        match broker.life {
            BrokerLife::Active | BrokerLife::Stopping => true,
            BrokerLife::Fenced => address().is_some_and(|at| self.links.has_just_ended(&at)),
            BrokerLife::Starting => false,
        }
    }

    /// Waits while the process of a broker has ended, and its partitions have no new leader yet. At that moment its
    /// clients ask for the leader. If they got the old one, they would try it for seconds before they ask again.
    pub async fn until_replaced(&self) {
        self.wait_after_exit(|| self.is_missing_a_broker() || self.is_electing_after_exit())
            .await;
    }

    /// Waits while quorums elect the successors of a process that has just ended. Less urgent commands would delay the elections.
    pub async fn until_elected(&self) {
        self.wait_after_exit(|| self.is_electing_after_exit()).await;
    }

    async fn wait_after_exit(&self, must_wait: impl Fn() -> bool) {
        let deadline = Instant::now() + MAX_LEADER_WAIT;
        let mut states = self.controller.watch();
        while self.links.has_ended() && must_wait() && Instant::now() < deadline {
            // The timeout is for a process that still runs: only the connection broke.
            let _ = tokio::time::timeout(RETRY_PAUSE, states.changed()).await;
        }
    }

    fn is_electing_after_exit(&self) -> bool {
        let image = self.image();
        let mut addresses = image
            .brokers()
            .filter_map(|it| address_in(&image, it.node_id));
        addresses.any(|it| self.links.has_just_ended(&it)) && voting::is_any_quorum_electing(&image)
    }

    fn is_missing_a_broker(&self) -> bool {
        let image = self.image();
        let own = self.identity.node_id;
        image.brokers().any(|broker| {
            let node = broker.node_id;
            let may_have_ended = |at: String| self.links.may_have_ended(&at);
            node != own
                && image.is_active(node)
                && address_in(&image, node).is_some_and(may_have_ended)
        })
    }

    /// A connection to another broker that speaks Kafka's protocol.
    ///
    /// # Errors
    /// When the node is not registered, or cannot be reached.
    pub async fn peer(&self, node: i32, traffic: Traffic) -> Result<Arc<Connection>, ClientError> {
        let address = self.registered_address(node)?;
        self.peers.connection(&address, traffic).await
    }

    /// A connection to another broker for requests that may wait there; see [`Peers::lane`].
    ///
    /// # Errors
    /// As [`Cluster::peer`].
    pub async fn lane(&self, node: i32) -> Result<Lane, ClientError> {
        self.peers.lane(&self.registered_address(node)?).await
    }

    fn registered_address(&self, node: i32) -> Result<String, ClientError> {
        address_in(&self.image(), node).ok_or_else(|| ClientError::Unreachable {
            address: format!("node {node}"),
            reason: "it has no peer port".to_owned(),
        })
    }

    /// Sends a request to another node. It may be sent twice, so repeating it must do no harm.
    ///
    /// # Errors
    /// When the node cannot be reached, or does not answer in time. A stuck node has only a short time.
    pub async fn ask_node(
        &self,
        node: i32,
        purpose: Purpose,
        request: &PeerRequest,
        time_limit: Duration,
    ) -> io::Result<PeerAnswer> {
        let address = address_in(&self.image(), node);
        let address = address.ok_or_else(|| {
            io::Error::other(format!("node {node} has no port for other nodes (--peer)"))
        })?;
        let asked = || ask_over(&self.links, purpose, &address, request, time_limit);
        let answer = async {
            match asked().await {
                // The open connection was to a process that has ended since.
                Err(error) if error.kind() != io::ErrorKind::TimedOut => asked().await,
                answer => answer,
            }
        };
        self.unless_stuck(node, pin!(answer)).await
    }

    /// Sends a request to all other nodes at once; `None` for those that are not there, or do not answer.
    pub async fn ask_others(
        &self,
        request: &PeerRequest,
        time_limit: Duration,
    ) -> Vec<(i32, Option<PeerAnswer>)> {
        self.ask_others_over(Purpose::Figures, request, time_limit)
            .await
    }

    /// As [`Self::ask_others`], on the connections with this purpose.
    pub async fn ask_others_over(
        &self,
        purpose: Purpose,
        request: &PeerRequest,
        time_limit: Duration,
    ) -> Vec<(i32, Option<PeerAnswer>)> {
        let (image, own) = (self.image(), self.identity.node_id);
        let others = image.brokers().map(|broker| broker.node_id);
        let asked = others.filter(|node| *node != own).map(|node| {
            let is_there = self.is_there(&image, node);
            async move {
                let answer = self.ask_node(node, purpose, request, time_limit);
                let answer = if is_there { answer.await.ok() } else { None };
                (node, answer)
            }
        });
        join_all(asked).await
    }
}

fn refused(error: TopicError) -> PeerAnswer {
    PeerAnswer::Refused {
        code: error.code.code(),
        message: error.message,
    }
}

/// The registered peer address of a node.
pub fn address_in(image: &MetadataImage, node: i32) -> Option<String> {
    let endpoint = image
        .broker(node)?
        .endpoint(dlog_broker_node::config::PEER_LISTENER)?;
    Some(format!("{}:{}", bracketed(&endpoint.host), endpoint.port))
}

/// A host as it stands before a port: an IPv6 address needs brackets.
pub fn bracketed(host: &str) -> std::borrow::Cow<'_, str> {
    if host.contains(':') && !host.starts_with('[') {
        format!("[{host}]").into()
    } else {
        host.into()
    }
}

/// Sends a request to the peer port at an address.
pub(crate) async fn ask(
    links: &Links,
    address: &str,
    request: &PeerRequest,
    time_limit: Duration,
) -> io::Result<PeerAnswer> {
    ask_over(links, Purpose::Commands, address, request, time_limit).await
}

fn ask_over<'a>(
    links: &'a Links,
    purpose: Purpose,
    address: &'a str,
    request: &'a PeerRequest,
    time_limit: Duration,
) -> BoxFuture<'a, io::Result<PeerAnswer>> {
    Box::pin(async move {
        let frame = links.frame_of(request)?;
        let time_limit = time_limit + dlog_env::transfer::send_time(frame.len());
        let answer = links.call(address, purpose, &frame, time_limit).await?;
        Ok(serde_json::from_slice(&answer)?)
    })
}

/// Carries Raft's requests to other nodes.
pub struct RaftTransport {
    pub links: Arc<Links>,
    /// Set once this node has the metadata, which have the current addresses of nodes.
    pub cluster: OnceLock<Weak<Cluster>>,
    pub relocations: Arc<Relocations>,
}

impl Transport for RaftTransport {
    fn call(
        &self,
        to: VoterId,
        address: String,
        request: Bytes,
        time_limit: Duration,
    ) -> BoxFuture<'static, io::Result<Bytes>> {
        self.send(Purpose::Raft, to, address, request, time_limit)
    }

    fn replicate(
        &self,
        to: VoterId,
        address: String,
        request: Bytes,
        time_limit: Duration,
    ) -> BoxFuture<'static, io::Result<Bytes>> {
        self.send(Purpose::Snapshots, to, address, request, time_limit)
    }
}

impl RaftTransport {
    fn send(
        &self,
        purpose: Purpose,
        to: VoterId,
        address: String,
        request: Bytes,
        time_limit: Duration,
    ) -> BoxFuture<'static, io::Result<Bytes>> {
        let cluster = self.cluster.get().and_then(Weak::upgrade);
        let registered = cluster.and_then(|cluster| address_in(&cluster.image(), to.node));
        let (links, relocations) = (self.links.clone(), self.relocations.clone());
        Box::pin(async move {
            let address = relocations.current(to, registered.unwrap_or(address));
            let frame = [&[RAFT], to.directory.as_bytes().as_slice(), &request].concat();
            let answer = links.call(&address, purpose, &frame, time_limit).await;
            let is_from_member = |answer: &Bytes| **answer != message::not_addressed();
            relocations.note_answer(to, answer.as_ref().is_ok_and(is_from_member));
            answer
        })
    }
}
