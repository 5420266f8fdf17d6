//! The list of nodes. Its sums cover only the topics that the caller sees.

use std::collections::BTreeMap;

use axum::Json;
use dlog_metadata::verdicts::Sign;
use dlog_metadata::{BrokerImage, BrokerLife};
use dlog_view::condition::{self, Condition};
use dlog_view::{Contact, NodeSummary, Share, Snapshot, TopicSummary};
use serde::{Deserialize, Serialize};

use super::caller::Caller;
use super::wire::{Long, Page, Params};
use crate::node::NodeInfo;

/// Limit of nodes in an answer.
const MAX_ROWS: usize = 1000;

/// The reason for a caller that may not see the names in the real reasons.
const HIDDEN_REASON: &str = "the cluster or some partitions need this node";

/// A page of a list.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(super) struct PageQuery {
    /// Number of rows to skip.
    pub(super) after: Option<usize>,
    /// Number of rows. Defaults to the maximum for this list.
    pub(super) limit: Option<usize>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct NodeList {
    nodes: Vec<NodeRow>,
    page: Page,
}

/// A node of the cluster.
#[derive(Clone, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct NodeRow {
    pub(super) id: i32,
    /// The address at which Kafka clients reach it.
    address: Option<String>,
    rack: Option<String>,
    pub(super) state: NodeState,
    pub(super) condition: Option<NodeCondition>,
    /// The result of the last request for its metrics.
    pub(super) contact: NodeContact,
    /// The time of its metrics, if it has not responded since.
    old_since_ms: Option<Long>,
    release: Option<String>,
    is_controller: bool,
    /// Whether it votes in the metadata quorum.
    votes: bool,
    /// Whether it is being removed.
    is_leaving: bool,
    /// Partitions that it leads.
    leads: usize,
    replicas: usize,
    /// Its in-sync replicas.
    in_sync: usize,
    /// The most committed records that one of its in-sync replicas lacks; null for a user without DESCRIBE on the cluster.
    isr_lag: Option<Long>,
    /// Size of its replicas.
    bytes: Option<Long>,
    /// Records that it receives per second.
    records_in: Option<f64>,
    /// Null for a user without DESCRIBE on the cluster.
    pub(super) disk: Option<Disk>,
    /// Replicas whose logs cannot be used; null for a user without DESCRIBE on the cluster.
    pub(super) offline_replicas: Option<usize>,
    /// Its unrepaired damage, and its storage faults of the last day.
    pub(super) storage_faults: Vec<String>,
    /// Empty if the node is safe to stop; null if that was not checked, as in clusters of more than 100 nodes.
    reasons_to_keep: Option<Vec<String>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) enum NodeState {
    Serving,
    Starting,
    Stopping,
    Down,
}

/// The condition of a node that is unhealthy, recovering or demoted.
#[derive(Clone, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct NodeCondition {
    /// `sick`, `degraded`, `recovering` or `demoted`.
    state: String,
    /// The symptom, such as `stall` or `slow`; null if the node is healthy.
    sign: Option<String>,
    /// A description of the symptom. Measurements are included only with DESCRIBE on the cluster.
    cause: String,
    /// A description of the cluster's reaction.
    action: String,
    /// The section of the manual for the symptom.
    runbook: Option<String>,
}

impl NodeCondition {
    fn new(of: Condition, leads: usize, sees_cluster: bool) -> Self {
        let sign = of.state.sign();
        Self {
            state: of.state.name().to_owned(),
            sign: sign.map(|it| it.name().to_owned()),
            cause: of.summary(sign_text(sees_cluster)),
            action: of.action(leads),
            runbook: sign.map(|it| condition::runbook(it).to_owned()),
        }
    }
}

/// The function that describes a sign. The figures of disks need DESCRIBE on the cluster.
fn sign_text(sees_cluster: bool) -> fn(i32, Sign) -> String {
    if sees_cluster {
        condition::cause
    } else {
        condition::headline
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) enum NodeContact {
    Asking,
    Answers,
    Silent,
    OlderRelease,
}

/// The disk of a node's data directory.
#[derive(Clone, Copy, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct Disk {
    pub(super) used_bytes: Long,
    pub(super) free_bytes: Long,
    /// Whether the disk is above the alert level.
    pub(super) is_filling_up: bool,
    /// Whether the node refuses records.
    pub(super) is_full: bool,
}

/// Lists the nodes, at most 1,000.
#[cfg_attr(test, utoipa::path(get, path = "/nodes", params(PageQuery), responses((status = 200, body = NodeList))))]
pub(super) async fn list(caller: Caller, Params(query): Params<PageQuery>) -> Json<NodeList> {
    let snapshot = caller.node().snapshot().await;
    let topics = snapshot.topics.iter();
    let topics: Vec<_> = topics
        .filter(|it| caller.sees_topic(&it.topic.name))
        .collect();
    let rows = rows(&caller, &snapshot, &topics);
    let (nodes, page) = Page::cut(rows, query.after, query.limit, MAX_ROWS);
    Json(NodeList { nodes, page })
}

/// The address at which Kafka clients reach a node.
pub(super) fn address(broker: &BrokerImage, here: &NodeInfo) -> Option<String> {
    let endpoint = broker.endpoint(&here.listener)?;
    Some(dlog_client::address(&endpoint.host, endpoint.port.into()))
}

/// The rows of all nodes. `topics` are those that the caller sees.
pub(super) fn rows(caller: &Caller, snapshot: &Snapshot, topics: &[&TopicSummary]) -> Vec<NodeRow> {
    let mut hosted: BTreeMap<i32, Vec<(&TopicSummary, &Share)>> = BTreeMap::new();
    for topic in topics {
        for (node, share) in &topic.nodes {
            hosted.entry(*node).or_default().push((topic, share));
        }
    }
    let sees_cluster = caller.sees_cluster();
    let sees_all = sees_cluster && topics.len() == snapshot.topics.len();
    let rows = snapshot.nodes.iter().map(|node| {
        let hosted = hosted.remove(&node.broker.node_id).unwrap_or_default();
        let mut row = row(node, &hosted, caller.node().info());
        row.is_controller = snapshot.controller == Some(row.id);
        let leads = row.leads;
        row.condition = snapshot
            .conditions
            .get(&row.id)
            .map(|it| NodeCondition::new(*it, leads, sees_cluster));
        let isr_lag = snapshot.isr_lags.get(&row.id).copied().unwrap_or(0);
        row.isr_lag = sees_cluster.then_some(Long(isr_lag));
        if let Some(faults) = snapshot.storage_faults.get(&row.id) {
            if sees_all {
                row.storage_faults.clone_from(faults);
            } else if sees_cluster {
                row.storage_faults = vec!["hidden without access to all topics".to_owned()];
            }
        }
        if !sees_cluster {
            (row.disk, row.offline_replicas) = (None, None);
        }
        if !sees_all
            && node
                .reasons_to_keep
                .as_ref()
                .is_some_and(|it| !it.is_empty())
        {
            row.reasons_to_keep = Some(vec![HIDDEN_REASON.to_owned()]);
        }
        row
    });
    rows.collect()
}

fn row(node: &NodeSummary, hosted: &[(&TopicSummary, &Share)], here: &NodeInfo) -> NodeRow {
    let reading = node.reading.as_deref();
    let current = reading.filter(|_| node.contact == Contact::Answers);
    let count = |of: fn(&Share) -> usize| hosted.iter().map(|(_, share)| of(share)).sum();
    let ids = || hosted.iter().map(|(topic, _)| topic.topic.id);
    let of_users = hosted.iter().filter(|(topic, _)| !topic.is_internal);
    NodeRow {
        id: node.broker.node_id,
        address: address(&node.broker, here),
        rack: node.broker.rack.clone(),
        state: match node.broker.life {
            BrokerLife::Active if node.is_there => NodeState::Serving,
            BrokerLife::Starting => NodeState::Starting,
            BrokerLife::Stopping => NodeState::Stopping,
            BrokerLife::Active | BrokerLife::Fenced => NodeState::Down,
        },
        condition: None,
        contact: match node.contact {
            Contact::Asking => NodeContact::Asking,
            Contact::Answers => NodeContact::Answers,
            Contact::Silent => NodeContact::Silent,
            Contact::OlderRelease => NodeContact::OlderRelease,
        },
        old_since_ms: reading
            .filter(|_| current.is_none())
            .map(|it| Long(it.at_ms)),
        release: reading.map(|it| it.figures.release.clone()),
        is_controller: false,
        votes: node.votes,
        is_leaving: node.broker.is_leaving,
        leads: if node.is_there {
            count(|it| it.leads)
        } else {
            0
        },
        replicas: count(|it| it.replicas),
        in_sync: if node.is_there {
            count(|it| it.in_sync)
        } else {
            0
        },
        isr_lag: None,
        bytes: reading.map(|it| {
            let sizes = ids().filter_map(|id| Some(it.topic(id)?.replica_bytes));
            sizes.sum::<u64>().into()
        }),
        records_in: current.filter(|it| it.has_rates()).map(|it| {
            let rates = of_users.filter_map(|(topic, _)| it.traffic(topic.topic.id));
            rates.fold(0.0, |sum, traffic| sum + traffic.records_in)
        }),
        disk: reading.and_then(|it| it.figures.disk).map(|disk| Disk {
            used_bytes: disk.used_bytes.into(),
            free_bytes: disk.free_bytes.into(),
            is_filling_up: disk.is_filling_up,
            is_full: disk.is_full,
        }),
        storage_faults: Vec::new(),
        offline_replicas: reading.map(|it| it.figures.offline_replicas),
        reasons_to_keep: node.reasons_to_keep.clone(),
    }
}
