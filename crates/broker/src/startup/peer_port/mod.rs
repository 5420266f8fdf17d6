//! The peer port. It is open before this node has a cluster: nodes that found a cluster together have to exchange
//! messages first, and an election cannot wait for the recovery of logs.
//!
//! A connection that begins with [`GREETING`] carries frames of nodes. Any other connection speaks Kafka's protocol,
//! like those of clients, as soon as this node serves.

mod connections;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use dlog_broker_cluster::frames::GREETING;
use dlog_broker_cluster::message::{
    self, CONFIRM_REPORTS, Envelope, FolderAnswer, Hello, Member, PeerAnswer, PeerRequest, RAFT,
    REQUEST, Report,
};
use dlog_broker_cluster::{Cluster, members, outdated, voting, watchdog};
use dlog_broker_context::BrokerState;
use dlog_broker_context::connection::clients;
use dlog_broker_coordinators::share;
use dlog_broker_hosting::replication;
use dlog_broker_monitoring::{offline, verify};
use dlog_broker_node::identity::Identity;
use dlog_broker_node::request_id;
use dlog_broker_node::run_history::Runs;
use dlog_broker_records::net::peer::{PeerConnection, PeerHandler, ReportError};
use dlog_controller::StoredMetadata;
use dlog_env::task::BoxFuture;
use dlog_protocol::frame::PREFIX_BYTES;
use parking_lot::{Mutex, RwLock, RwLockWriteGuard};
use tokio::sync::SetOnce;
use uuid::Uuid;

/// The state of the peer port. The start of the node fills it step by step.
pub(crate) struct PeerPort {
    directory_id: Uuid,
    /// The identity in the data folder, if it has one. It is known before the node takes part in Raft, so that nodes
    /// that look for a cluster do not take this one for a node without a cluster.
    identity: Option<Identity>,
    /// The identity with a new directory id, set when the data folder was found to be outdated.
    renewed: OnceLock<Identity>,
    /// The metadata in the data folder, until this node takes part in Raft.
    stored: Mutex<Option<Arc<StoredMetadata>>>,
    /// The run ids that the data folder knows.
    runs: Mutex<Runs>,
    cluster: OnceLock<Arc<Cluster>>,
    state: SetOnce<Arc<BrokerState>>,
    /// For each follower, the number of the newest connection with a report in JSON. Only that one may carry its reports: those that
    /// are still queued on an abandoned connection would overwrite newer offsets.
    report_connections: RwLock<BTreeMap<i32, u64>>,
    /// Held while a node joins, so that no two nodes get the same id.
    joining: tokio::sync::Mutex<()>,
}

impl PeerPort {
    pub(crate) fn new(
        directory_id: Uuid,
        identity: Option<Identity>,
        stored: Option<Arc<StoredMetadata>>,
    ) -> Arc<Self> {
        Arc::new(Self {
            directory_id,
            identity,
            renewed: OnceLock::new(),
            stored: Mutex::new(stored),
            runs: Mutex::default(),
            cluster: OnceLock::new(),
            state: SetOnce::new(),
            report_connections: RwLock::default(),
            joining: tokio::sync::Mutex::default(),
        })
    }

    /// Sets the run ids that the data folder knows.
    pub(crate) fn note_runs(&self, runs: &Runs) {
        self.runs.lock().clone_from(runs);
    }

    /// The run ids that the data folder knows.
    pub(crate) fn runs(&self) -> Runs {
        self.runs.lock().clone()
    }

    /// The state of this node, once it serves.
    pub(crate) fn state(&self) -> Option<&Arc<BrokerState>> {
        self.state.get()
    }

    /// Sets the identity with a new directory id.
    pub(crate) fn renew(&self, identity: Identity) {
        let _ = self.renewed.set(identity);
    }

    /// Sets the cluster of this node. From now on the port answers Raft.
    pub(crate) fn enter(&self, cluster: Arc<Cluster>) {
        let _ = self.cluster.set(cluster);
        *self.stored.lock() = None;
    }

    /// Sets the state of the node, which serves now. Waiting connections that speak Kafka's protocol continue.
    pub(crate) fn serve(&self, state: Arc<BrokerState>) {
        let _ = state
            .cluster
            .partitions
            .set(Arc::downgrade(&state.partitions));
        let _ = self.state.set(state);
    }

    /// Applies a report in JSON. Its connection supersedes the follower's older ones.
    fn apply_json_report(&self, report: &Report, number: u64) -> Result<(), ReportError> {
        let mut connections = self.report_connections.write();
        let newest = connections.entry(report.node).or_default();
        *newest = number.max(*newest);
        self.apply_if_newest(&RwLockWriteGuard::downgrade(connections), report, number)
    }

    /// `connections` stays locked meanwhile, so that the first report of a newer connection is applied after this one.
    fn apply_if_newest(
        &self,
        connections: &BTreeMap<i32, u64>,
        report: &Report,
        number: u64,
    ) -> Result<(), ReportError> {
        if connections.get(&report.node) != Some(&number) {
            return Err(ReportError::Superseded);
        }
        let state = self.state.get().ok_or(ReportError::Starting)?;
        replication::handle_report(&state.replication, report);
        Ok(())
    }

    async fn answer(&self, frame: &[u8], connection: &mut PeerConnection) -> Vec<u8> {
        let answer = match frame.split_first() {
            Some((&RAFT, rest)) => match rest.split_first_chunk() {
                Some((directory, request)) => {
                    return self
                        .answer_raft(Uuid::from_bytes(*directory), request)
                        .await;
                }
                None => PeerAnswer::Unavailable("the request is too short".to_owned()),
            },
            Some((&REQUEST, request)) => match serde_json::from_slice::<Envelope<'_, _>>(request) {
                Ok(asked) => match self.other_cluster(&asked) {
                    Some(own) => {
                        PeerAnswer::Unavailable(format!("this node belongs to cluster {own}"))
                    }
                    None => {
                        let answer = self.answer_request(asked.request, connection);
                        match asked.request_id {
                            Some(id) => request_id::during(id, answer).await,
                            None => answer.await,
                        }
                    }
                },
                Err(error) => PeerAnswer::Unavailable(format!(
                    "the request cannot be read, perhaps because a newer release sent it: {error}"
                )),
            },
            Some((&CONFIRM_REPORTS, [])) => PeerAnswer::Ack,
            _ => PeerAnswer::Unavailable(
                "the kind of this request is unknown to this release".to_owned(),
            ),
        };
        // This cannot fail: the answer has only numbers and strings.
        serde_json::to_vec(&answer).unwrap_or_default()
    }

    /// Answers a request of Raft. A request for an earlier data folder of this node is refused, because this folder
    /// does not know the votes of the earlier one.
    async fn answer_raft(&self, directory: Uuid, request: &[u8]) -> Vec<u8> {
        match self.cluster.get() {
            Some(cluster) if directory == self.directory_id() => {
                cluster.controller.serve(request).await
            }
            _ => message::not_addressed(),
        }
    }

    /// The identity of this node in its cluster, if it has one.
    fn identity(&self) -> Option<&Identity> {
        let entered = self.cluster.get().map(|cluster| &cluster.identity);
        entered.or(self.renewed.get()).or(self.identity.as_ref())
    }

    fn directory_id(&self) -> Uuid {
        let renewed = self.renewed.get();
        renewed.map_or(self.directory_id, |identity| identity.directory_id)
    }

    /// The cluster of this node, if the request is for a node of another cluster. `Hello` is answered in any case.
    fn other_cluster(&self, asked: &Envelope<'_, PeerRequest>) -> Option<&str> {
        let own = &*self.identity()?.cluster_id;
        let is_other = asked.cluster.as_ref().is_some_and(|asking| asking != own);
        (is_other && !matches!(asked.request, PeerRequest::Hello)).then_some(own)
    }

    /// This node as a member of its cluster, if it has one.
    fn member(&self) -> Option<Member> {
        let (cluster, identity) = (self.cluster.get(), self.identity()?);
        Some(Member {
            cluster_id: identity.cluster_id.clone(),
            node_id: identity.node_id,
            controller: cluster.and_then(|cluster| {
                let leader = cluster.controller.leader()?;
                Some((leader.node, cluster.peer_address(leader)?))
            }),
            voters: match (cluster, &*self.stored.lock()) {
                (Some(cluster), _) => cluster.voter_addresses(),
                (None, Some(stored)) => outdated::voter_addresses(stored),
                (None, None) => Vec::new(),
            },
        })
    }

    async fn answer_request(
        &self,
        request: PeerRequest,
        connection: &mut PeerConnection,
    ) -> PeerAnswer {
        let peer = connection.peer;
        let cluster = self.cluster.get();
        match (request, cluster) {
            (PeerRequest::Hello, _) => PeerAnswer::Hello(Hello {
                directory_id: self.directory_id(),
                member: self.member(),
                you_are: peer.ip().to_string(),
                serves: Some(cluster.is_some_and(|cluster| cluster.serves.load(Ordering::Acquire))),
            }),
            (PeerRequest::CompareFolder(question), Some(cluster)) => {
                let runs = self.runs();
                PeerAnswer::FolderCompared(cluster.answer_folder(runs, &question).await)
            }
            (PeerRequest::CompareFolder(question), None) => {
                let (stored, runs) = (self.stored.lock().clone(), self.runs());
                match stored {
                    Some(stored) => PeerAnswer::FolderCompared(FolderAnswer::from_stored(
                        &stored, runs, &question,
                    )),
                    None => PeerAnswer::Unavailable("this node has no cluster yet".to_owned()),
                }
            }
            (_, None) => PeerAnswer::Unavailable("this node has no cluster yet".to_owned()),
            (PeerRequest::Join(joining), Some(cluster)) => {
                let _one_at_a_time = self.joining.lock().await;
                members::join(cluster, &joining).await
            }
            (PeerRequest::IsMember(node), Some(cluster)) => members::is_member(cluster, node).await,
            (PeerRequest::Quorum, Some(cluster)) if cluster.controller.leads() => {
                PeerAnswer::Quorum(cluster.own_quorum())
            }
            (PeerRequest::Quorum, Some(_)) => PeerAnswer::NotController(None),
            (PeerRequest::Submit(command), Some(cluster)) => {
                let answer = cluster.decide(&command).await;
                if request_id::current().is_some() {
                    let (peer, change) = (peer.ip(), command.name());
                    let is_done = matches!(answer, PeerAnswer::Done { .. });
                    tracing::info!(
                        event = "request_forwarded",
                        %peer,
                        change,
                        is_done,
                        "the controller handled a request that another node forwarded"
                    );
                }
                answer
            }
            (PeerRequest::ReadIndex, Some(cluster)) => cluster.read_index().await,
            (PeerRequest::AwaitEntry(index), Some(cluster)) => cluster.await_entry(index).await,
            (PeerRequest::AppliedEntry, Some(cluster)) => match self.state.get() {
                Some(_) => PeerAnswer::AppliedEntry {
                    node: cluster.identity.node_id,
                    index: cluster.controller.newest_visible_entry(),
                },
                // Until it has registered, a node may have older metadata than before its restart.
                None => PeerAnswer::Unavailable("this node is still starting".to_owned()),
            },
            (PeerRequest::Report(report), Some(_)) => {
                let Err(error) = self.apply_json_report(&report, connection.number) else {
                    return PeerAnswer::Ack;
                };
                let answer = PeerAnswer::Unavailable(error.to_string());
                if error == ReportError::Superseded {
                    connection.refusal = Some(error);
                }
                answer
            }
            (PeerRequest::Vitals(vitals), Some(cluster)) => watchdog::answer(cluster, *vitals),
            (PeerRequest::Lagging(lagging), Some(cluster)) => {
                cluster.note_lagging(lagging);
                PeerAnswer::Ack
            }
            (PeerRequest::Read(piece), Some(_)) => match self.state.get() {
                Some(state) => PeerAnswer::Read(verify::read_here(state, piece).await),
                None => PeerAnswer::Unavailable("this node is still starting".to_owned()),
            },
            (PeerRequest::Ahead(positions), Some(_)) => match self.state.get() {
                Some(state) => PeerAnswer::Ahead(
                    dlog_broker_context::lag::ahead::answer(state, positions).await,
                ),
                None => {
                    PeerAnswer::Unavailable("this node does not lead partitions yet".to_owned())
                }
            },
            (PeerRequest::ResumeLetters(parts), Some(_)) => match self.state.get() {
                Some(state) => {
                    share::dead_letters::resume_here(state, parts);
                    PeerAnswer::Ack
                }
                None => PeerAnswer::Unavailable("this node is still starting".to_owned()),
            },
            (PeerRequest::MonitorQueues(positions), Some(_)) => match self.state.get() {
                Some(state) => {
                    share::monitor::handle(state, positions);
                    PeerAnswer::Ack
                }
                None => PeerAnswer::Unavailable("this node is still starting".to_owned()),
            },
            (PeerRequest::QueueStarts, Some(_)) => match self.state.get() {
                Some(state) => PeerAnswer::QueueStarts(share::backlog::local_starts(state)),
                None => PeerAnswer::Unavailable("this node is still starting".to_owned()),
            },
            (PeerRequest::MembersWithRecords(group), Some(_)) => PeerAnswer::MembersWithRecords(
                self.state
                    .get()
                    .map(|state| share::other_leaders::members_with_records(state, &group))
                    .unwrap_or_default(),
            ),
            (PeerRequest::ReserveWorker(reservation), Some(_)) => PeerAnswer::WorkerIsFree(
                self.state
                    .get()
                    .is_none_or(|state| share::workers::reservation::handle(state, reservation)),
            ),
            (PeerRequest::Votes(requested), Some(cluster)) => match self.state.get() {
                Some(state) => {
                    PeerAnswer::Votes(voting::vote(cluster, &state.partitions, &requested))
                }
                None => PeerAnswer::Unavailable("this node is still starting".to_owned()),
            },
            (PeerRequest::Batches(range), Some(_)) => match self.state.get() {
                Some(state) => dlog_broker_hosting::repair::segment::supply(state, range).await,
                None => PeerAnswer::Unavailable("this node is still starting".to_owned()),
            },
            (PeerRequest::Clients, Some(_)) => match self.state.get() {
                Some(state) => PeerAnswer::Clients(clients::connected_here(state).await),
                None => PeerAnswer::Unavailable("this node serves no clients yet".to_owned()),
            },
            (PeerRequest::Throttled, Some(_)) => match self.state.get() {
                Some(state) => {
                    PeerAnswer::Throttled(dlog_broker_monitoring::throttled::here(state))
                }
                None => PeerAnswer::Unavailable("this node serves no clients yet".to_owned()),
            },
            (PeerRequest::Offline, Some(_)) => match self.state.get() {
                Some(state) => PeerAnswer::Offline(offline::here(state)),
                None => PeerAnswer::Unavailable("this node serves no clients yet".to_owned()),
            },
            (PeerRequest::Figures, Some(_)) => PeerAnswer::Figures(match self.state.get() {
                Some(state) => dlog_broker_monitoring::view::figures_here(state)
                    .await
                    .map(Box::new),
                None => None,
            }),
            (PeerRequest::View(request), Some(_)) => match self.state.get() {
                Some(state) => {
                    PeerAnswer::View(dlog_broker_monitoring::view::answer(state, request).await)
                }
                None => PeerAnswer::Unavailable("this node is still starting".to_owned()),
            },
            (PeerRequest::Remote(request), Some(_)) => match self.state.get() {
                Some(state) => {
                    PeerAnswer::Remote(dlog_broker_backup_tasks::answer_node(state, request).await)
                }
                None => PeerAnswer::Unavailable("this node is still starting".to_owned()),
            },
            (PeerRequest::Mirror(request), Some(_)) => match self.state.get() {
                Some(state) => PeerAnswer::Mirror(state.mirrors.answer_node(request).await),
                None => PeerAnswer::Unavailable("this node is still starting".to_owned()),
            },
            (PeerRequest::Profile(digest), Some(_)) => PeerAnswer::Profile(
                self.state
                    .get()
                    .and_then(|state| state.profiles.get(&digest)),
            ),
            (PeerRequest::Denials, Some(_)) => match self.state.get() {
                Some(state) => {
                    PeerAnswer::Denials(dlog_broker_context::access::still_denied(state))
                }
                None => PeerAnswer::Unavailable("this node serves no clients yet".to_owned()),
            },
            (PeerRequest::DenyRules, Some(_)) => match self.state.get() {
                Some(state) => {
                    PeerAnswer::DenyRules(dlog_broker_context::access::local_deny_rules(state))
                }
                None => PeerAnswer::Unavailable("this node serves no clients yet".to_owned()),
            },
            (PeerRequest::ReplaceReplica { topic, partition }, Some(_)) => {
                let hosted = self.state.get().map(|state| &state.partitions);
                let hosted = hosted.and_then(|partitions| partitions.topic_by_id(topic));
                // Otherwise it was moved or deleted.
                if let Some(partition) = hosted.as_ref().and_then(|it| it.partition(partition)) {
                    partition.request_replacement();
                }
                PeerAnswer::Ack
            }
        }
    }
}

impl PeerHandler for PeerPort {
    fn apply_report(&self, content: &[u8], number: u64) -> Result<(), ReportError> {
        let (cluster_id, report) = Report::decode(content)?;
        if self
            .identity()
            .is_none_or(|own| own.cluster_id != cluster_id)
        {
            return Err(ReportError::OtherCluster);
        }
        self.apply_if_newest(&self.report_connections.read(), &report, number)
    }

    fn respond<'a>(
        &'a self,
        frame: &'a [u8],
        connection: &'a mut PeerConnection,
    ) -> BoxFuture<'a, Vec<u8>> {
        Box::pin(self.answer(frame, connection))
    }
}

/// A Kafka frame cannot begin like a greeting: its length would be above all limits.
const _: () = assert!(PREFIX_BYTES == 4 && (GREETING as u32) << 24 > i32::MAX as u32);

#[cfg(test)]
mod tests {
    use super::*;

    fn connection() -> PeerConnection {
        PeerConnection::new(([127, 0, 0, 1], 9).into(), 0)
    }

    #[tokio::test]
    async fn a_request_of_a_newer_release_is_unavailable() {
        let port = PeerPort::new(Uuid::from_u128(7), None, None);
        let request = br#"J{"cluster":null,"request":{"not_known_yet":{"node":1}}}"#;
        let answer = port.answer(request, &mut connection()).await;
        let answer: PeerAnswer = serde_json::from_slice(&answer).unwrap();
        assert!(matches!(answer, PeerAnswer::Unavailable(_)), "{answer:?}");
    }

    #[test]
    fn a_report_needs_the_right_cluster_and_the_newest_connection() {
        let identity = Identity {
            cluster_id: "own".to_owned(),
            node_id: 1,
            directory_id: Uuid::from_u128(7),
        };
        let port = PeerPort::new(identity.directory_id, Some(identity), None);
        let report = Report {
            node: 2,
            registered: 2,
            held: Vec::new(),
            answer_now: true,
        };
        let [old, new] = [8, 9];
        // `Starting` is the result of a report that has passed all checks.
        let apply_json = |number| port.apply_json_report(&report, number);
        assert_eq!(apply_json(old), Err(ReportError::Starting));
        assert_eq!(apply_json(new), Err(ReportError::Starting));
        assert_eq!(apply_json(old), Err(ReportError::Superseded));
        let apply = |cluster_id, number| {
            let mut frame = Vec::new();
            report.encode(cluster_id, &mut frame);
            port.apply_report(&frame[1..], number)
        };
        assert_eq!(apply("other", new), Err(ReportError::OtherCluster));
        assert_eq!(apply("own", old), Err(ReportError::Superseded));
        assert_eq!(apply("own", new), Err(ReportError::Starting));
    }

    #[tokio::test]
    async fn a_starting_node_reports_its_cluster_before_it_serves() {
        let identity = Identity {
            cluster_id: "cluster".to_owned(),
            node_id: 2,
            directory_id: Uuid::from_u128(7),
        };
        let hello = async |identity| {
            let port = PeerPort::new(Uuid::from_u128(7), identity, None);
            match port
                .answer_request(PeerRequest::Hello, &mut connection())
                .await
            {
                PeerAnswer::Hello(hello) => {
                    // Or the controller would have leaders count it as in sync before its logs are open.
                    assert_eq!(hello.serves, Some(false));
                    hello.member.map(|member| member.cluster_id)
                }
                other => panic!("{other:?}"),
            }
        };
        // Otherwise a node with an empty disk that starts at the same time would found a second cluster.
        assert_eq!(hello(Some(identity)).await.as_deref(), Some("cluster"));
        assert_eq!(hello(None).await, None);
    }
}
