//! Copies partitions from their leaders, and reports the progress of followers to the leaders.
//!
//! ```text
//!  leader                                          follower
//!  append ──► its fetch is answered ─────────────► append ──► flush
//!    │  flush                                                    │
//!    ▼                                                           ▼
//!  high watermark ◄──────────── report: "I have all before 812" ─┘
//! ```
//!
//! * `fetcher`: one task for each leader fetches everything that this node copies from it; `response` decodes the responses,
//!   and `copy` applies them to the logs.
//! * `upstream`: the tasks for one leader.
//! * `isr`: changes of in-sync replicas that brokers request from the controller.
//! * `confirmation`: confirms for a read that this node still leads.
//! * `verification`: reports the followers that have caught up after a crash.
//! * `lagging`: announces the followers that lag and must stay in the ISR.
//! * `own_flush`: checks a partition again after the flush for which a change waits.
//! * `pacing`: slows the commits of a quorum down for a member that keeps falling behind.
//! * `offloaded`: lets a follower begin at the local start of its leader.
//! * `follower_space`: keeps copies from filling the disk.
//! * `throttled`: the replicas to which the throttles apply.
//!
//! [`dlog_broker_node::partitions`] has the role of each partition, and `dlog-replication` the decisions.
//!
//! *A report says which records are on the disk; a fetch only asks for the next ones. So a follower continues to fetch
//! while it flushes, and an acknowledgement never waits for a fetch.*

mod burst;
mod compacted;
mod confirmation;
mod copy;
mod fetcher;
mod follower_space;
mod isr;
mod lagging;
mod offloaded;
mod own_flush;
mod pacing;
mod response;
pub mod stream;
mod throttled;
mod upstream;
mod verification;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use dlog_broker_cluster::{Cluster, IsrProposal, Report};
use dlog_broker_node::NodeState;
use dlog_broker_node::partitions::{
    FetchNotice, NextStep, Partition, PartitionKey, Partitions, Uncommitted, Upstream,
};
use dlog_broker_node::throttle::Throttle;
use dlog_env::task::boxed;
use dlog_replication::{NodeId, PartitionState};
use dlog_storage::Journal;
use parking_lot::Mutex;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};

use crate::compaction::Compaction;
pub use compacted::Compacted;
pub use offloaded::LOCAL_START_TAG;
pub use response::UNCHECKED_TAG;
pub use throttled::Side;
use throttled::ThrottledReplicas;

/// Longest wait for the throttle. The rate is read again after it, since it may have changed.
const MAX_THROTTLE_WAIT: Duration = Duration::from_secs(1);

/// The state of replication on this node.
pub struct Replication {
    node: Arc<NodeState>,
    cluster: Arc<Cluster>,
    partitions: Arc<Partitions>,
    journal: Arc<Journal>,
    /// Compaction slows down while records are copied.
    compaction: Arc<Compaction>,
    /// The links to the leaders of partitions that this node copies.
    upstreams: Mutex<BTreeMap<NodeId, Arc<Upstream>>>,
    proposals: UnboundedSender<IsrProposal>,
    /// The channels to the fetch sessions of followers.
    sessions: Mutex<BTreeMap<NodeId, UnboundedSender<FetchNotice>>>,
    /// Partitions to check again as soon as the state or rank of a broker changes.
    awaiting_brokers: Mutex<BTreeSet<PartitionKey>>,
    awaiting_flush: own_flush::AwaitingFlush,
    confirmations: confirmation::Confirmations,
    /// Throttles for replicas that are not in sync: bytes that this node sent to them, and bytes that it copied as one.
    sent: Mutex<Throttle>,
    copied: Mutex<Throttle>,
    /// Throttle for the bytes that this node copies in a rebalance.
    rebalanced: Mutex<Throttle>,
    throttled: ThrottledReplicas,
}

impl Replication {
    /// Creates the state, in which nothing is copied yet. Also returns the receiver of proposals for [`start`].
    pub(crate) fn new(
        node: Arc<NodeState>,
        cluster: Arc<Cluster>,
        partitions: Arc<Partitions>,
        journal: Arc<Journal>,
        compaction: Arc<Compaction>,
    ) -> (Self, UnboundedReceiver<IsrProposal>) {
        let (proposals, proposed) = mpsc::unbounded_channel();
        let replication = Self {
            node,
            cluster,
            partitions,
            journal,
            compaction,
            upstreams: Mutex::default(),
            proposals,
            sessions: Mutex::default(),
            awaiting_brokers: Mutex::default(),
            awaiting_flush: own_flush::AwaitingFlush::default(),
            confirmations: confirmation::Confirmations::default(),
            sent: Mutex::default(),
            copied: Mutex::default(),
            rebalanced: Mutex::default(),
            throttled: ThrottledReplicas::default(),
        };
        (replication, proposed)
    }

    /// The link to a leader. The first call starts its tasks.
    pub(crate) fn upstream(self: &Arc<Self>, leader: NodeId) -> Arc<Upstream> {
        let mut upstreams = self.upstreams.lock();
        let known = upstreams.entry(leader);
        known
            .or_insert_with(|| upstream::start(self, leader))
            .clone()
    }

    /// Notes the channel to the fetch session of a follower.
    pub(crate) fn session_begins(&self, node: NodeId, session: UnboundedSender<FetchNotice>) {
        self.sessions.lock().insert(node, session);
    }

    /// Answers the waiting fetch of a follower, since the follower wants to ask for more.
    fn answer_fetch(&self, node: NodeId) {
        if let Some(session) = self.sessions.lock().get(&node) {
            // The receiver ends with the session.
            let _ = session.send(FetchNotice::AnswerNow);
        }
    }

    /// Counts bytes of a partition that were transferred to a replica that is not in sync. Returns the pause before its
    /// next transfer. Bytes of a partition without a throttle do not count.
    pub fn transferred(&self, side: Side, partition: PartitionKey, bytes: usize) -> Duration {
        let upkeep = &self.node.settings().upkeep;
        let (throttle, rate) = match side {
            Side::Leader => (&self.sent, upkeep.leader_replication_throttled_rate),
            Side::Follower => (&self.copied, upkeep.follower_replication_throttled_rate),
        };
        // Without a limit the lists are not read, and `spend` only clears the debt.
        let is_limited = rate < i64::MAX;
        if is_limited
            && !self
                .throttled
                .contains(&self.cluster.image(), self.node.node_id(), side, partition)
        {
            return Duration::ZERO;
        }
        spend(throttle, &self.node, bytes, rate)
    }

    /// As [`Self::transferred`] on a follower, for the throttle of `dlog.rebalance.auto`.
    fn copied_in_rebalance(&self, partition: &PartitionState, bytes: usize) -> Duration {
        let upkeep = &self.node.settings().upkeep;
        if !upkeep.dlog_rebalance_auto
            || !throttled::is_rebalancing(&self.cluster.image(), partition, self.node.node_id())
        {
            return Duration::ZERO;
        }
        let rate = upkeep.dlog_rebalance_bytes_per_second;
        spend(&self.rebalanced, &self.node, bytes, rate)
    }

    /// Carries out the actions that the leader of a partition requests.
    pub(crate) fn carry_out(&self, partition: &Partition, next: NextStep) {
        let awaits_broker = next.awaits_broker;
        self.propose(partition, next);
        if awaits_broker {
            self.check_later(partition);
            // A broker may have changed since the step. An idle partition would then never be checked again.
            let again = partition.check_followers(&*self.cluster);
            self.propose(partition, again);
        }
    }

    fn propose(&self, partition: &Partition, next: NextStep) {
        if next.awaits_flush {
            self.awaiting_flush.add(partition.key());
        }
        if let Some(change) = next.proposal {
            // The receiver ends with the server.
            let _ = self.proposals.send(IsrProposal {
                topic: partition.topic_id,
                partition: partition.index,
                change,
                successor: next.successor,
            });
        }
    }

    /// Has a leader verify the next records of a partition, which starts their repair. It sends them without verifying them.
    fn report_invalid_batch(&self, leader: NodeId, partition: &Partition) {
        let from = partition.log().map_or(0, |log| log.log_end_offset());
        let (cluster, key) = (self.cluster.clone(), partition.key());
        self.node.runtime.spawn(boxed(async move {
            // If the request is lost, the leader's scrubber finds the damage later.
            dlog_broker_cluster::disk_check::request(&cluster, leader, key, from).await;
        }));
    }

    /// Has a partition checked as soon as the state or rank of a broker changes.
    pub(crate) fn check_later(&self, partition: &Partition) {
        self.awaiting_brokers.lock().insert(partition.key());
    }

    /// Checks the waiting partitions, since brokers came, went, serve again, or have another rank.
    pub(crate) fn brokers_changed(&self) {
        let keys = std::mem::take(&mut *self.awaiting_brokers.lock());
        for (topic, index) in keys {
            let topic = self.partitions.topic_by_id(topic);
            if let Some(partition) = topic.as_ref().and_then(|topic| topic.partition(index)) {
                let next = partition.check_after_broker_change(&*self.cluster);
                self.carry_out(partition, next);
            }
        }
    }
}

fn spend(throttle: &Mutex<Throttle>, node: &NodeState, bytes: usize, rate: i64) -> Duration {
    let now_ns = node.monotonic_ms() as u64 * 1_000_000;
    let wait_ns = throttle.lock().spent(now_ns, bytes as u64, rate as f64);
    Duration::from_nanos(wait_ns).min(MAX_THROTTLE_WAIT)
}

/// Starts the tasks that change in-sync replicas. They run until the server stops.
pub fn start(
    replication: &Arc<Replication>,
    proposals: UnboundedReceiver<IsrProposal>,
    uncommitted: UnboundedReceiver<Uncommitted>,
    broken: UnboundedReceiver<Arc<Partition>>,
) {
    let Replication { node, cluster, .. } = &**replication;
    let runtime = &node.runtime;
    runtime.spawn(boxed(isr::propose(replication.clone(), proposals)));
    let (expiring, to_expire) = mpsc::unbounded_channel();
    runtime.spawn(boxed(pacing::run(node.clone(), uncommitted, expiring)));
    let (overdue, to_announce) = mpsc::unbounded_channel();
    runtime.spawn(boxed(isr::expire(replication.clone(), to_expire, overdue)));
    runtime.spawn(boxed(lagging::run(cluster.clone(), to_announce)));
    let verifying = verification::run(cluster.clone(), replication.partitions.clone());
    runtime.spawn(boxed(
        node.stopping.clone().run_until_cancelled_owned(verifying),
    ));
    let checking = own_flush::run(replication.clone());
    runtime.spawn(boxed(
        node.stopping.clone().run_until_cancelled_owned(checking),
    ));
    runtime.spawn(boxed(isr::give_up(replication.clone(), broken)));
}

/// Handles the progress report of a follower.
pub fn handle_report(replication: &Replication, report: &Report) {
    if replication.cluster.links.has_ended()
        && let Some(address) =
            dlog_broker_cluster::address_in(&replication.cluster.image(), report.node)
    {
        // The node is back.
        replication.cluster.links.note_refused(&address, false);
    }
    for partitions in report.by_topic() {
        let topic = replication.partitions.topic_by_id(partitions[0].topic);
        for held in partitions {
            // Otherwise it was moved or deleted. The follower learns that from the metadata, too.
            if let Some(partition) = topic.as_ref().and_then(|it| it.partition(held.partition)) {
                let next =
                    partition.reported(report.node, report.registered, held, &*replication.cluster);
                replication.carry_out(partition, next);
            }
        }
    }
    if report.answer_now {
        replication.answer_fetch(report.node);
    }
}
