//! Sends this node's report to the other nodes, and takes theirs.
//!
//! The watchdog sends on connections of its own, and the workers of the receiver answer with that node's report. *So two nodes
//! know each other's condition as long as one of them can reach a worker of the other.*

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use dlog_env::Net;
use dlog_env::task::boxed;
use dlog_metadata::{BrokerLife, MetadataImage, verdicts};
use tokio::task::JoinHandle;

use super::{Vitals, Watchdog, millis};
use crate::message::vitals::Standing;
use crate::{Cluster, Links, PeerAnswer, PeerRequest, address_in, ask};

/// Interval of the reports to each node, while no disk is suspect.
const INTERVAL_MS: u64 = 300;

/// The interval grows with each group of this many nodes, so that a node sends about 50 reports per second at most.
const NODES_PER_INTERVAL: usize = 16;

/// A node is silent after this time without an answer.
const SILENT_MS: u64 = 500;

/// Time limit for an answer. The next report then opens a new connection.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// A report is too old after its interval and this time.
const LATE_REPORT_MS: u64 = 700;

/// Size of a padded report. It exceeds a jumbo frame, so a link that drops only large packets counts as failed.
const PADDING_BYTES: usize = 10_000;

/// Time after a successful padded report at which the next one is due.
const PADDING_INTERVAL_MS: u64 = 3_000;

fn interval_ms(peers: usize) -> u64 {
    INTERVAL_MS * peers.div_ceil(NODES_PER_INTERVAL) as u64
}

/// Sends the reports of this node.
pub(super) struct Sender {
    links: Arc<Links>,
    /// The last call to each node, with its start in ms.
    calls: BTreeMap<i32, (JoinHandle<()>, u64)>,
}

impl Sender {
    pub(super) fn new(net: Net, cluster_id: &str) -> Self {
        let links = Arc::new(Links::new(net));
        links.belong_to(cluster_id);
        Self {
            links,
            calls: BTreeMap::new(),
        }
    }

    /// Begins the calls that are due. With `is_urgent`, three times as many are.
    pub(super) fn send(
        &mut self,
        cluster: &Arc<Cluster>,
        image: &MetadataImage,
        now_ms: u64,
        is_urgent: bool,
    ) {
        self.calls.retain(|node, _| image.broker(*node).is_some());
        let interval_ms = interval_ms(self.calls.len()) / if is_urgent { 3 } else { 1 };
        let nodes = image.brokers().map(|broker| broker.node_id);
        for node in nodes.filter(|node| *node != cluster.identity.node_id) {
            let last = self.calls.get(&node);
            if last.is_none_or(|(call, at)| call.is_finished() && now_ms - at >= interval_ms)
                && let Some(address) = address_in(image, node)
            {
                let (cluster, links) = (cluster.clone(), self.links.clone());
                let call = async move {
                    call(&cluster, &links, node, &address).await;
                    cluster.watchdog.note_call_ended(node);
                };
                self.calls.insert(node, (tokio::spawn(boxed(call)), now_ms));
            }
        }
    }
}

async fn call(cluster: &Cluster, links: &Links, node: i32, address: &str) {
    let watchdog = &cluster.watchdog;
    let now_ms = watchdog.now_ms();
    let is_padded = {
        let mut peers = watchdog.peers.lock();
        let peer = peers.entry(node).or_default();
        peer.unanswered_since.get_or_insert(now_ms);
        now_ms >= peer.padding_due_ms
    };
    let padding = " ".repeat(if is_padded { PADDING_BYTES } else { 0 });
    let request = PeerRequest::Vitals(Box::new(report_to(cluster, node, padding)));
    // An earlier release answers that it cannot read the request.
    let Ok(answer) = ask(links, address, &request, ANSWER_TIMEOUT).await else {
        return;
    };
    if let Some(peer) = watchdog.peers.lock().get_mut(&node) {
        peer.unanswered_since = None;
        if is_padded {
            peer.padding_due_ms = now_ms + PADDING_INTERVAL_MS;
        }
    }
    if let PeerAnswer::Vitals(mut vitals) = answer {
        // The timeout does not end a call during which this process was paused.
        if watchdog.now_ms() - now_ms > millis(ANSWER_TIMEOUT) {
            vitals.clock = None;
        }
        receive(cluster, *vitals);
    }
}

/// The answer to [`PeerRequest::Vitals`].
pub fn answer(cluster: &Cluster, mut vitals: Vitals) -> PeerAnswer {
    let padding = std::mem::take(&mut vitals.padding);
    let own = Vitals {
        clock: Some(cluster.clock.report()),
        ..report_to(cluster, vitals.from.node, padding)
    };
    let watchdog = &cluster.watchdog;
    if !watchdog.backlog.lock().is_possible(watchdog.now_ms()) {
        receive(cluster, vitals);
    }
    PeerAnswer::Vitals(Box::new(own))
}

fn report_to(cluster: &Cluster, node: i32, padding: String) -> Vitals {
    let condition = cluster.watchdog.results.lock().own.clone();
    Vitals {
        from: cluster.controller.voter(),
        condition,
        resigned_term: cluster.controller.resigned_term(),
        receiver: standing(cluster, node),
        clock: None,
        padding,
    }
}

/// Keeps a report, if it comes from the registered data folder of another node.
fn receive(cluster: &Cluster, vitals: Vitals) {
    let (from, image) = (vitals.from, cluster.image());
    let registered = image.broker(from.node).and_then(|it| it.directory_id);
    if from.node == cluster.identity.node_id || registered != Some(from.directory) {
        return;
    }
    if let Some(term) = vitals.resigned_term {
        cluster.controller.note_resignation(from, term);
    }
    if let Some(clock) = vitals.clock {
        cluster.clock.receive(from.node, clock);
    }
    let report = Some((vitals, cluster.watchdog.now_ms()));
    cluster
        .watchdog
        .peers
        .lock()
        .entry(from.node)
        .or_default()
        .report = report;
}

/// A node in the metadata of this one.
pub(super) fn standing(cluster: &Cluster, node: i32) -> Standing {
    let state = cluster.controller.state();
    let broker = state.image.broker(node);
    Standing {
        entry: state.last_applied.map_or(0, |last| last.index),
        is_fenced: broker.is_some_and(|it| it.life == BrokerLife::Fenced),
        verdict: verdicts::verdict(&state.image, node),
    }
}

impl Watchdog {
    fn note_call_ended(&self, node: i32) {
        if let Some(peer) = self.peers.lock().get_mut(&node)
            && !std::mem::replace(&mut peer.was_called, true)
        {
            self.first_call_ended.notify_waiters();
        }
    }

    /// The nodes that do not answer this one.
    pub(super) fn silent_peers(&self, now_ms: u64) -> BTreeSet<i32> {
        let peers = self.peers.lock();
        let is_late = |since: u64| since + SILENT_MS <= now_ms;
        let silent = peers
            .iter()
            .filter(|(_, it)| it.unanswered_since.is_some_and(is_late));
        silent.map(|(node, _)| *node).collect()
    }

    /// The recent reports of the registered nodes.
    pub(super) fn recent_reports(&self, image: &MetadataImage, now_ms: u64) -> Vec<Vitals> {
        let mut peers = self.peers.lock();
        peers.retain(|node, _| image.broker(*node).is_some());
        let max_age_ms = interval_ms(peers.len()) + LATE_REPORT_MS;
        let recent = peers.values().filter_map(|peer| {
            let (mut vitals, at) = peer.report.clone()?;
            let age_ms = now_ms.saturating_sub(at);
            let since_sync_ms = &mut vitals.condition.since_sync_ms;
            *since_sync_ms = since_sync_ms.map(|it| it.saturating_add(age_ms));
            (age_ms <= max_age_ms).then_some(vitals)
        });
        recent.collect()
    }
}
