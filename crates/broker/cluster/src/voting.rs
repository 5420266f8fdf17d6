//! The controller collects votes for the partitions that have no leader, and an unverified replica or a quorum rule.
//!
//! A round sends one request to each node, and commits all its results as one metadata entry.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use dlog_broker_node::partitions::{PartitionKey, Partitions, state_in};
use dlog_env::task::BoxFuture;
use dlog_metadata::record::PartitionState;
use dlog_metadata::replica_flags::{Flag, ReplicaFlags};
use dlog_metadata::{BrokerLife, MetadataImage, commit_rules, verdicts};
use dlog_replication::quorum::votes_needed;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, timeout};

use super::message::votes::{NodeVotes, PartitionEpoch, VotingRound};
use super::status::is_of_clients;
use super::{Cluster, Command, PeerAnswer, PeerRequest, Purpose};

const VOTE_TIMEOUT: Duration = Duration::from_secs(2);

/// Time for which an early round waits for votes that it probably does not need.
const SPARE_VOTE_TIMEOUT: Duration = Duration::from_millis(100);

/// The pause between two rounds doubles from the first value to the second while the metadata stays the same.
const MIN_PAUSE: Duration = Duration::from_millis(5);
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// An election waits this many times longer for an ISR member that has returned, but is still recovering its logs.
const RECOVERY_WAIT_FACTOR: u32 = 10;

/// The partitions without a leader in which a majority must vote.
fn leaderless_quorums(
    image: &MetadataImage,
) -> impl Iterator<Item = (PartitionKey, &PartitionState)> {
    let topics = commit_rules::topics(image).filter_map(|id| image.topic_by_id(id));
    let partitions = topics.flat_map(|topic| {
        let keys = (0..).map(|index| (topic.id, index));
        keys.zip(topic.partitions.iter())
    });
    partitions
        .filter(|(key, now)| now.leader.is_none() && commit_rules::of(image, *key).needs_votes(now))
}

/// Whether any partition only waits for the votes of running members.
pub(crate) fn is_any_quorum_electing(image: &MetadataImage) -> bool {
    leaderless_quorums(image).any(|(key, now)| commit_rules::is_electing(image, key, now))
}

/// The partitions that need an election by votes, and have a running ISR member.
fn open_elections(image: &MetadataImage) -> BTreeMap<PartitionEpoch, &PartitionState> {
    let unverified = ReplicaFlags::of(image).replicas(Flag::Unverified);
    let by_quorum = leaderless_quorums(image).map(|(key, _)| key);
    let open = unverified
        .map(|(_, key)| key)
        .chain(by_quorum)
        .filter_map(|key| {
            let (_, now) = state_in(image, key)?;
            let is_open = now.leader.is_none() && now.isr.iter().any(|node| image.is_active(*node));
            is_open.then_some((PartitionEpoch(key.0, key.1, now.leader_epoch), now))
        });
    let mut by_epoch = BTreeMap::new();
    by_epoch.extend(open);
    by_epoch
}

/// The time for which an election waits for missing votes. `wait` is `dlog.election.wait.ms`.
fn time_limit(
    image: &MetadataImage,
    now: &PartitionState,
    responding: &BTreeSet<i32>,
    wait: Duration,
) -> Duration {
    // A node that stops during its recovery keeps this state.
    let is_recovering = |node: &i32| {
        let life = image.broker(*node).map(|it| it.life);
        life == Some(BrokerLife::Starting) && responding.contains(node)
    };
    if now.isr.iter().any(is_recovering) {
        wait.saturating_mul(RECOVERY_WAIT_FACTOR)
    } else {
        wait
    }
}

/// This controller, and the nodes that respond to it.
pub(crate) fn responding_nodes(cluster: &Cluster) -> BTreeSet<i32> {
    let answered = cluster.controller.answered().into_iter();
    let recent = answered.filter(|(_, silence)| *silence < VOTE_TIMEOUT);
    let others = recent.map(|(member, _)| member.node);
    others.chain([cluster.identity.node_id]).collect()
}

/// Whether too few members of a quorum can vote. No time limit ends such an election.
fn lacks_majority(image: &MetadataImage, key: PartitionKey, now: &PartitionState) -> bool {
    let flags = ReplicaFlags::of(image);
    let can_vote = |it: &&i32| image.is_active(**it) && !flags.has(Flag::LostLog, **it, key);
    now.isr.iter().filter(can_vote).count() < votes_needed(now.isr.len())
}

/// Messages about the elections that wait: one for each node that they wait for, and one for those that lack a majority.
pub fn describe_waits(image: &MetadataImage) -> Vec<String> {
    let (mut counts, mut without_majority) = (BTreeMap::<(i32, bool), usize>::new(), 0);
    for (partition, now) in open_elections(image) {
        let key = partition.key();
        if !image.topic_by_id(key.0).is_some_and(|it| is_of_clients(it)) {
            continue;
        }
        let is_by_quorum = commit_rules::of(image, key).needs_votes(now);
        if is_by_quorum && lacks_majority(image, key, now) {
            without_majority += 1;
            continue;
        }
        let has_vote = |node: &i32| !is_by_quorum || now.isr.contains(node);
        for node in now
            .settled()
            .filter(|it| !image.is_active(*it) && has_vote(it))
        {
            *counts.entry((node, is_by_quorum)).or_default() += 1;
        }
    }
    let describe = |((node, is_by_quorum), count): ((i32, bool), usize)| {
        let enough = if is_by_quorum {
            "a majority of the in-sync replicas"
        } else {
            "an undamaged in-sync replica"
        };
        format!(
            "{count} partition(s) are waiting for node {node} to compare logs after a crash. Start it; after dlog.election.wait.ms, {enough} is enough"
        )
    };
    let mut messages: Vec<_> = counts.into_iter().map(describe).collect();
    if without_majority > 0 {
        messages.push(format!(
            "{without_majority} partition(s) cannot elect a leader, because most of their in-sync replicas are down or have lost their logs. Start their nodes, or see docs/RUNBOOKS.md#offline-partitions"
        ));
    }
    messages
}

/// The votes of this node.
pub fn vote(cluster: &Cluster, partitions: &Partitions, requested: &[PartitionEpoch]) -> NodeVotes {
    let node = cluster.identity.node_id;
    let vote = |it: &PartitionEpoch| {
        let partition = partitions.by_key(it.key())?;
        partition
            .is_waiting_in(it.epoch())
            .then(|| (*it, partition.vote()))
    };
    NodeVotes {
        node,
        registered: cluster.registration_of(node).unwrap_or(-1),
        votes: requested.iter().filter_map(vote).collect(),
    }
}

/// The times since which some conditions have held.
struct Since<K>(BTreeMap<K, Instant>);

impl<K: Ord> Since<K> {
    /// Sets the conditions that hold now.
    fn update(&mut self, keys: impl Iterator<Item = K>) {
        let now = Instant::now();
        let with_time = |key: K| {
            let since = self.0.get(&key).copied().unwrap_or(now);
            (key, since)
        };
        let mut times = BTreeMap::new();
        times.extend(keys.map(with_time));
        self.0 = times;
    }

    fn has_lasted(&self, key: &K, time: Duration) -> bool {
        self.0.get(key).is_some_and(|since| since.elapsed() >= time)
    }
}

/// Holds elections whenever this node is the controller. Every node measures the waits, so that they survive a change of controller.
pub fn run(cluster: Arc<Cluster>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut metadata = cluster.controller.watch();
        let (mut open_since, mut down_since) = (Since(BTreeMap::new()), Since(BTreeMap::new()));
        let mut pause = MIN_PAUSE;
        loop {
            let image = metadata.borrow_and_update().image.clone();
            let open = open_elections(&image);
            open_since.update(open.keys().copied());
            let down = image.brokers().filter(|it| !image.is_active(it.node_id));
            down_since.update(down.map(|it| (it.node_id, it.epoch)));
            if !open.is_empty() && cluster.controller.leads() {
                let wait =
                    Duration::from_millis(cluster.settings.now().integrity.dlog_election_wait_ms);
                // `dlog cluster force-quorum` removes the lost nodes from the quorum.
                let members: BTreeSet<_> = cluster
                    .controller
                    .members()
                    .iter()
                    .map(|(it, _)| it.node)
                    .collect();
                let long_down = down_since
                    .0
                    .keys()
                    .filter(|it| down_since.has_lasted(it, wait) || !members.contains(&it.0));
                let responding = responding_nodes(&cluster);
                let with_timeout = |(partition, now): (&PartitionEpoch, &&PartitionState)| {
                    let limit = time_limit(&image, now, &responding, wait);
                    (*partition, open_since.has_lasted(partition, limit))
                };
                let partitions: Vec<_> = open.iter().map(with_timeout).collect();
                // A node may be too slow for the first rounds. Later rounds show that its vote is needed.
                let is_early = partitions.iter().all(|(partition, has_timed_out)| {
                    !has_timed_out && !open_since.has_lasted(partition, VOTE_TIMEOUT / 2)
                });
                let round = VotingRound {
                    partitions,
                    long_down: long_down.map(|(node, _)| *node).collect(),
                    responses: collect_votes(&cluster, &image, &open, is_early).await,
                };
                cluster.decide(&Command::ElectByVotes(round)).await;
                log_timed_elections(&image, &cluster.image());
            }
            let changed = if open.is_empty() {
                Ok(metadata.changed().await)
            } else {
                timeout(pause, metadata.changed()).await
            };
            pause = match changed {
                Ok(Ok(())) => MIN_PAUSE,
                Ok(Err(_)) => return,
                Err(_) => (pause * 2).min(MAX_PAUSE),
            };
        }
    })
}

/// Whether all open elections are those of quorums, and these nodes are enough to decide one of them.
fn can_decide_by_quorum(
    image: &MetadataImage,
    open: &BTreeMap<PartitionEpoch, &PartitionState>,
    voted: &[NodeVotes],
) -> bool {
    let flags = ReplicaFlags::of(image);
    let has_enough = |(partition, now): (&PartitionEpoch, &&PartitionState)| {
        let counts = |it: &&NodeVotes| {
            now.isr.contains(&it.node) && !flags.has(Flag::Unverified, it.node, partition.key())
        };
        voted.iter().filter(counts).count() >= votes_needed(now.isr.len())
    };
    open.iter().any(has_enough)
        && open
            .iter()
            .all(|(partition, now)| commit_rules::of(image, partition.key()).needs_votes(now))
}

/// Asks all running replicas. An early round waits only briefly for degraded nodes, and for those that a quorum does not need.
pub(crate) async fn collect_votes(
    cluster: &Cluster,
    image: &MetadataImage,
    open: &BTreeMap<PartitionEpoch, &PartitionState>,
    is_early: bool,
) -> Vec<NodeVotes> {
    let mut requests = BTreeMap::<i32, Vec<PartitionEpoch>>::new();
    for (partition, now) in open {
        for node in now.replicas.iter().filter(|node| image.is_active(**node)) {
            requests.entry(*node).or_default().push(*partition);
        }
    }
    let is_healthy = |node: &i32| verdicts::degraded_for(image, *node).is_none();
    let mut healthy_awaited = requests.keys().copied().filter(is_healthy).count();
    let ask = async |node: i32, requested: Vec<PartitionEpoch>| {
        if node == cluster.identity.node_id {
            let own = cluster.partitions.get()?.upgrade()?;
            return Some(vote(cluster, &own, &requested));
        }
        let request = PeerRequest::Votes(requested);
        match cluster
            .ask_node(node, Purpose::Pages, &request, VOTE_TIMEOUT)
            .await
        {
            Ok(PeerAnswer::Votes(votes)) => Some(votes),
            _ => None,
        }
    };
    let ask = &ask;
    let mut pending: FuturesUnordered<_> = requests
        .into_iter()
        .map(|(node, requested)| async move { (node, ask(node, requested).await) })
        .collect();
    let mut responses = Vec::new();
    loop {
        let has_enough = || healthy_awaited == 0 || can_decide_by_quorum(image, open, &responses);
        let limit = if is_early && has_enough() {
            SPARE_VOTE_TIMEOUT
        } else {
            VOTE_TIMEOUT
        };
        let Ok(Some((node, votes))) = timeout(limit, pending.next()).await else {
            return responses;
        };
        healthy_awaited -= usize::from(is_healthy(&node));
        responses.extend(votes);
    }
}

fn log_timed_elections(before: &MetadataImage, after: &MetadataImage) {
    let (known, mut counts) = (ReplicaFlags::of(before), BTreeMap::<i32, usize>::new());
    for (node, key) in ReplicaFlags::of(after).replicas(Flag::MissedElection) {
        if !known.has(Flag::MissedElection, node, key) {
            *counts.entry(node).or_default() += 1;
        }
    }
    for (node, partitions) in counts {
        tracing::info!(
            event = "timed_election",
            node,
            partitions,
            "leaders were elected without the vote of node {node}: it will save any records that they lack"
        );
    }
}

#[cfg(test)]
mod tests {
    use dlog_broker_testing::{apply, registered, serves};

    use super::*;

    #[test]
    fn an_election_waits_longer_only_for_a_member_that_recovers_and_responds() {
        let mut image = MetadataImage::default();
        apply(
            &mut image,
            [registered(1, None), serves(1), registered(2, None)],
        );
        let limit_s = |isr: Vec<i32>, responding: &[i32]| {
            let (now, responding) = (
                PartitionState::new(isr),
                responding.iter().copied().collect(),
            );
            time_limit(&image, &now, &responding, Duration::from_secs(30)).as_secs()
        };
        assert_eq!(limit_s(vec![1, 2], &[1, 2]), 300);
        assert_eq!(limit_s(vec![1, 2], &[1]), 30);
        assert_eq!(limit_s(vec![1, 3], &[1, 2]), 30);
    }
}
