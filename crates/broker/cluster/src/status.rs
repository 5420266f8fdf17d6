//! The state of the cluster, for people and for tools that restart nodes: pure functions of the metadata and the quorum.

use std::collections::BTreeSet;
use std::fmt;

use dlog_backup::recovered_metadata::{PROBE_TOPIC, is_internal};
use dlog_controller::elections::MinInsync;
use dlog_metadata::record::PartitionState;
use dlog_metadata::replica_flags::{Flag, ReplicaFlags};
use dlog_metadata::{BrokerLife, MetadataImage, TopicImage, commit_rules, verdicts};
use dlog_replication::quorum::majority;
use dlog_view::ReportIsr;
use dlog_view::condition::ConditionReport;
use dlog_view::replica_counts::{highest_factor, with_fewer_replicas};
use serde::{Deserialize, Serialize};

use crate::bracketed;
use crate::message::{Offline, ToleratedFailures};
use crate::plan::DEFAULT_REPLICAS;

/// Maximum number of partitions that are named in an answer; the others are counted.
const MAX_EXAMPLES: usize = 20;

/// The cluster as one of its nodes sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The cluster.
    pub cluster_id: String,
    /// A majority of the controllers answered just now. Otherwise this is the last state known to the node that answers.
    pub has_majority: bool,
    /// The node of the active controller.
    pub controller: Option<i32>,
    /// The nodes, by id.
    pub nodes: Vec<NodeStatus>,
    /// Number of topics.
    pub topics: usize,
    /// Number of partitions.
    pub partitions: usize,
    /// Partitions without a leader: they accept and return no records.
    pub without_leader: Named,
    /// Partitions with fewer in-sync replicas than `acks=all` needs: they reject such records.
    pub below_minimum: Named,
    /// Partitions with fewer in-sync replicas than replicas.
    pub behind: Named,
    /// Partitions that are moving to other replicas.
    pub moving: Named,
    /// Replicas whose logs cannot be used, full disks, and the conditions of nodes.
    #[serde(default)]
    pub offline: Offline,
}

/// Some partitions by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Named {
    /// How many there are.
    pub count: usize,
    /// The first of them.
    pub examples: Vec<String>,
}

impl Named {
    fn add(&mut self, topic: &TopicImage, index: i32) {
        self.count += 1;
        if self.examples.len() < MAX_EXAMPLES {
            self.examples.push(format!("{}-{index}", topic.name));
        }
    }
}

/// A node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    /// Its id.
    pub id: i32,
    /// Whether it serves.
    pub life: BrokerLife,
    /// Whether it is being removed.
    pub is_leaving: bool,
    /// Whether it votes in the metadata quorum.
    pub votes: bool,
    /// Its rack.
    pub rack: Option<String>,
    /// Its addresses for clients and other nodes: listener and address.
    pub addresses: Vec<(String, String)>,
    /// Partitions that it leads.
    pub leads: usize,
    /// Partitions of which it has a replica.
    pub replicas: usize,
    /// Partitions of which it has an in-sync replica.
    pub in_sync: usize,
    /// Partitions in whose ISR it remains, while it is down or lags.
    #[serde(default)]
    pub eligible_leader: usize,
}

/// The state of the quorum, which is not part of the metadata.
#[derive(Clone, Copy)]
pub struct Quorum<'a> {
    /// The nodes that vote.
    pub voters: &'a BTreeSet<i32>,
    /// The node of the active controller.
    pub controller: Option<i32>,
    /// A majority of the voters answered just now.
    pub(crate) has_majority: bool,
    /// Whether a node serves. Its process may have ended while no controller could record that.
    pub is_there: &'a dyn Fn(i32) -> bool,
    /// The in-sync replicas and the eligible leaders of a partition.
    pub reported_isr: ReportIsr<'a>,
}

/// The state of the cluster.
pub(crate) fn status(
    image: &MetadataImage,
    quorum: Quorum<'_>,
    min_insync: MinInsync<'_>,
) -> Status {
    let nodes = image.brokers().map(|broker| NodeStatus {
        id: broker.node_id,
        life: match broker.life {
            BrokerLife::Active if !(quorum.is_there)(broker.node_id) => BrokerLife::Fenced,
            life => life,
        },
        is_leaving: broker.is_leaving,
        votes: quorum.voters.contains(&broker.node_id),
        rack: broker.rack.clone(),
        addresses: broker
            .endpoints
            .iter()
            .map(|at| {
                let address = format!("{}:{}", bracketed(&at.host), at.port);
                (at.listener.clone(), address)
            })
            .collect(),
        leads: 0,
        replicas: 0,
        in_sync: 0,
        eligible_leader: 0,
    });
    let mut status = Status {
        cluster_id: image.cluster_id().unwrap_or_default().to_owned(),
        has_majority: quorum.has_majority,
        controller: quorum.controller,
        nodes: nodes.collect(),
        topics: image.topic_count(),
        partitions: image.partition_count(),
        without_leader: Named::default(),
        below_minimum: Named::default(),
        behind: Named::default(),
        moving: Named::default(),
        // The other fields need the reports of the nodes.
        offline: Offline {
            tolerated_failures: Some(tolerated_failures(image, quorum, min_insync)),
            ..Offline::default()
        },
    };
    // Only the first partitions that need attention are named, so topics of users come before internal ones.
    let (own, made): (Vec<_>, Vec<_>) = image.topics().partition(|topic| is_internal(&topic.name));
    for topic in made.into_iter().chain(own) {
        for (index, now) in (0..).zip(topic.partitions.iter()) {
            status.count(topic, index, now, min_insync(topic, now), quorum);
        }
    }
    status
}

/// A warning for each topic in which some partitions have fewer replicas than others, with the command that adds them.
pub fn missing_replicas(image: &MetadataImage) -> Vec<String> {
    let topics = image.topics().filter(|topic| !is_internal(&topic.name));
    let mut all = topics.filter_map(|topic| {
        let mut partitions = with_fewer_replicas(topic);
        let (first, count) = (partitions.next()?, 1 + partitions.count());
        let (name, factor) = (&topic.name, highest_factor(topic));
        Some(format!(
            "{count} partition(s) of {name}, such as {name}-{first}, have fewer replicas than the others. To add them: dlog topic alter {name} --replicas {factor}"
        ))
    });
    let mut warnings: Vec<_> = all.by_ref().take(MAX_EXAMPLES).collect();
    let more = all.count();
    if more > 0 {
        warnings.push(format!(
            "{more} more topic(s) have partitions with fewer replicas"
        ));
    }
    warnings
}

impl Status {
    /// The condition of a node that is sick, degraded, recovering or demoted.
    pub fn condition(&self, node: i32) -> Option<&ConditionReport> {
        self.offline.conditions.iter().find(|it| it.node == node)
    }

    /// The state of a node in one word. It is `serving` only for a node that answers and has no condition.
    pub fn state_of(&self, node: &NodeStatus) -> &str {
        match (node.life, self.condition(node.id)) {
            (BrokerLife::Starting, _) => "starting",
            (BrokerLife::Stopping, _) => "stopping",
            (BrokerLife::Fenced, _) => "silent",
            (_, Some(condition)) if condition.sign.is_some() => &condition.state,
            _ if self.offline.silent.contains(&node.id) => "silent",
            _ if node.is_leaving => "leaving",
            (_, Some(condition)) => &condition.state,
            (_, None) => "serving",
        }
    }

    fn count(
        &mut self,
        topic: &TopicImage,
        index: i32,
        now: &PartitionState,
        min_insync: usize,
        quorum: Quorum<'_>,
    ) {
        let is_led = is_led(now, quorum.is_there);
        let isr = (quorum.reported_isr)(topic, index, now);
        let is_needed = is_led || is_of_clients(topic);
        for node in &mut self.nodes {
            node.leads += usize::from(is_led && now.leader == Some(node.id));
            node.replicas += usize::from(now.replicas.contains(&node.id));
            node.in_sync += usize::from(isr.in_sync.contains(&node.id));
            node.eligible_leader +=
                usize::from(is_needed && isr.eligible_leaders.contains(&node.id));
        }
        if is_needed && !is_led {
            self.without_leader.add(topic, index);
        }
        if is_needed && isr.is_below_minimum(now, min_insync) {
            self.below_minimum.add(topic, index);
        }
        if is_needed && isr.is_under_replicated(now) {
            self.behind.add(topic, index);
        }
        if now.is_moving() {
            self.moving.add(topic, index);
        }
    }
}

/// Whether a partition has a running leader. The node with the only replica stays the leader in the metadata while it is down.
pub fn is_led(now: &PartitionState, is_there: impl Fn(i32) -> bool) -> bool {
    now.leader.is_some_and(is_there)
}

/// Whether clients need a topic. The probe's topic is written to only by running nodes, so none of them misses it.
pub fn is_of_clients(topic: &TopicImage) -> bool {
    *topic.name != *PROBE_TOPIC
}

/// Reasons why a node must not be stopped now; empty if it may be.
pub fn reasons_to_keep(
    image: &MetadataImage,
    quorum: Quorum<'_>,
    node: i32,
    min_insync: MinInsync<'_>,
) -> Vec<String> {
    if image.broker(node).is_none() {
        return vec![format!("there is no node {node}")];
    }
    let nodes = image.brokers().count();
    if nodes == 1 {
        return vec![format!(
            "there is no other node: clients can neither read nor write while node {node} is stopped"
        )];
    }
    let mut reasons = Vec::new();
    let mut degraded = degraded_nodes(image, quorum.controller);
    degraded.retain(|other| *other != node);
    let counts = |other: &&i32| **other != node && !degraded.contains(*other);
    let is_left = |other: &&i32| counts(other) && (quorum.is_there)(**other);
    let voters = quorum.voters;
    let majority = majority(voters.len());
    if !quorum.has_majority {
        reasons.push(format!(
            "the metadata quorum has no majority: {majority} of its {} nodes must be running",
            voters.len()
        ));
    } else if voters.iter().filter(is_left).count() < majority && voters.contains(&node) {
        reasons.push(format!(
            "the metadata quorum would have no majority: {majority} of its {} nodes must be running",
            voters.len()
        ));
    }
    let mut below = Named::default();
    let mut more_replicas = MoreReplicas::default();
    for topic in image.topics().filter(|topic| is_of_clients(topic)) {
        for (index, now) in (0..).zip(topic.partitions.iter()) {
            if !now.isr.contains(&node) {
                continue;
            }
            let (working, needed) =
                working_replicas(image, quorum, min_insync, (topic, index), now);
            if working.iter().filter(counts).count() < needed {
                below.add(topic, index);
                more_replicas.add(topic, now, needed, nodes);
            }
        }
    }
    if below.count > 0 {
        reasons.push(format!(
            "{} partition(s) would have too few in-sync replicas to accept records: {}{}{more_replicas}",
            below.count,
            below.examples.join(", "),
            if below.count > below.examples.len() {
                ", …"
            } else {
                ""
            }
        ));
    }
    if !reasons.is_empty() {
        let named = |other: &i32| format!("node {other} is degraded, and counts as missing");
        reasons.extend(degraded.iter().map(named));
    }
    reasons
}

/// The in-sync replicas of a partition that have their log, and the number of them that it needs to accept `acks=all`.
fn working_replicas(
    image: &MetadataImage,
    quorum: Quorum<'_>,
    min_insync: MinInsync<'_>,
    (topic, index): (&TopicImage, i32),
    now: &PartitionState,
) -> (Vec<i32>, usize) {
    let key = (topic.id, index);
    let mut working = (quorum.reported_isr)(topic, index, now).in_sync;
    let mut needed = now.min_isr_size(min_insync(topic, now)).max(1);
    if commit_rules::of(image, key).needs_votes(now) {
        working.retain(|node| !ReplicaFlags::of(image).has(Flag::LostLog, *node, key));
        needed = needed.max(majority(now.isr.len()));
    }
    (working, needed)
}

/// The failures that the cluster tolerates. A degraded node counts as failed.
pub fn tolerated_failures(
    image: &MetadataImage,
    quorum: Quorum<'_>,
    min_insync: MinInsync<'_>,
) -> ToleratedFailures {
    let degraded = degraded_nodes(image, quorum.controller);
    let is_healthy = |node: &&i32| (quorum.is_there)(**node) && !degraded.contains(*node);
    let mut weakest = None;
    for topic in image.topics().filter(|topic| is_of_clients(topic)) {
        for (index, now) in (0..).zip(topic.partitions.iter()) {
            let (working, needed) =
                working_replicas(image, quorum, min_insync, (topic, index), now);
            let spare = working
                .iter()
                .filter(is_healthy)
                .count()
                .saturating_sub(needed);
            let candidate = (spare, is_internal(&topic.name), &topic.name, index);
            weakest = Some(weakest.map_or(candidate, |it| candidate.min(it)));
        }
    }
    let voters = quorum.voters.iter().filter(is_healthy).count();
    let spare_voters = voters.saturating_sub(majority(quorum.voters.len()));
    ToleratedFailures {
        voters: if quorum.has_majority { spare_voters } else { 0 },
        partitions: weakest.map(|(spare, _, topic, index)| (spare, format!("{topic}-{index}"))),
    }
}

fn degraded_nodes(image: &MetadataImage, controller: Option<i32>) -> Vec<i32> {
    if !verdicts::are_in_force(image, controller) {
        return Vec::new();
    }
    let is_degraded = |node: &i32| verdicts::degraded_for(image, *node).is_some();
    let nodes = image.brokers().map(|broker| broker.node_id);
    nodes.filter(is_degraded).collect()
}

/// Topics that have no replica to spare, even when all are in sync. Displayed as the end of a sentence.
#[derive(Default)]
struct MoreReplicas<'a> {
    topics: BTreeSet<&'a str>,
    /// The first topic, and the number of replicas that it should have.
    first: Option<(&'a str, usize)>,
}

impl<'a> MoreReplicas<'a> {
    /// Adds the topic of a partition that needs `needed` in-sync replicas, if more replicas are missing and possible.
    fn add(&mut self, topic: &'a TopicImage, now: &PartitionState, needed: usize, nodes: usize) {
        let wanted = (needed + 1).max(DEFAULT_REPLICAS).min(nodes);
        if now.replicas.len() <= needed && wanted > needed {
            self.topics.insert(&topic.name);
            self.first.get_or_insert((&topic.name, wanted));
        }
    }
}

impl fmt::Display for MoreReplicas<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some((topic, replicas)) = self.first else {
            return Ok(());
        };
        write!(
            f,
            "; more replicas help: dlog topic alter {topic} --replicas {replicas}"
        )?;
        match self.topics.len() - 1 {
            0 => Ok(()),
            others => write!(f, ", and the same for {others} other topic(s)"),
        }
    }
}

#[cfg(test)]
mod tests {
    use dlog_broker_testing::{apply, registered, serves, topic_records};
    use dlog_metadata::record::ReportedIsr;
    use dlog_metadata::verdicts::Sign;
    use dlog_view::condition::{Condition, State};

    use super::*;

    fn image(partitions: Vec<PartitionState>, serving: &[i32]) -> MetadataImage {
        image_of("t", partitions, serving)
    }

    fn image_of(topic: &str, partitions: Vec<PartitionState>, serving: &[i32]) -> MetadataImage {
        let mut image = MetadataImage::default();
        apply(&mut image, topic_records(topic, partitions));
        apply(&mut image, (1..=3).map(|node| registered(node, None)));
        apply(&mut image, serving.iter().map(|node| serves(*node)));
        image
    }

    const TWO: MinInsync<'_> = &|_, _| 2;

    /// A quorum of three voters. The nodes in `gone` have ended, but the metadata do not show it.
    fn with_quorum<T>(has_majority: bool, gone: &[i32], look: impl FnOnce(Quorum<'_>) -> T) -> T {
        look(Quorum {
            voters: &BTreeSet::from([1, 2, 3]),
            controller: Some(1),
            has_majority,
            is_there: &|node| !gone.contains(&node),
            reported_isr: &|_, _, now| ReportedIsr::of(now, |node| !gone.contains(&node), &[]),
        })
    }

    #[test]
    fn a_node_may_stop_while_the_others_are_enough() {
        let all = image(vec![PartitionState::new(vec![1, 2, 3])], &[1, 2, 3]);
        let reasons = |image, has_majority, gone: &[i32], node| {
            with_quorum(has_majority, gone, |quorum| {
                reasons_to_keep(image, quorum, node, TWO)
            })
        };
        assert_eq!(reasons(&all, true, &[], 2), [""; 0]);
        let two = reasons(&all, true, &[3], 2);
        assert!(
            two[0].contains("would have no majority") && two[1].contains("t-0"),
            "{two:?}"
        );
        let one = reasons(&all, false, &[2, 3], 1);
        assert!(one[0].contains("has no majority: 2 of its 3"), "{one:?}");
        let alone = image(vec![PartitionState::new(vec![1])], &[1, 2, 3]);
        assert_eq!(reasons(&alone, true, &[], 1).len(), 1);
        let probe = image_of(PROBE_TOPIC, vec![PartitionState::new(vec![1])], &[1, 2, 3]);
        assert_eq!(reasons(&probe, true, &[], 1), [""; 0], "nobody misses it");
        assert!(reasons(&alone, true, &[], 9)[0].contains("no node 9"));
    }

    #[test]
    fn a_degraded_node_counts_as_missing_and_may_stop_unless_it_is_needed() {
        let reasons = |replicas: &[i32], node: i32| {
            let mut image = image(vec![PartitionState::new(replicas.to_vec())], &[1, 2, 3]);
            let verdict = verdicts::Verdict {
                sign: Sign::Unreachable,
                stage: verdicts::Stage::Degraded,
                relapses: 0,
            };
            apply(&mut image, [verdicts::set_verdict(3, Some(verdict))]);
            with_quorum(true, &[], |quorum| {
                reasons_to_keep(&image, quorum, node, TWO)
            })
        };
        assert_eq!(reasons(&[1, 2, 3], 3), [""; 0]);
        assert!(reasons(&[1, 3], 3)[0].contains("t-0"));
        let other = reasons(&[1, 2, 3], 2);
        assert!(other[0].contains("no majority") && other[1].contains("t-0"));
        assert_eq!(other[2], "node 3 is degraded, and counts as missing");
    }

    #[test]
    fn topics_with_too_few_replicas_are_named_with_the_way_out() {
        for (partition, way_out) in [
            (
                PartitionState::new(vec![1]),
                Some("dlog topic alter t --replicas 3"),
            ),
            (
                PartitionState::new(vec![1, 2]),
                Some("dlog topic alter t --replicas 3"),
            ),
            // Waiting is enough.
            (
                PartitionState::new(vec![1, 2, 3]).without(3, 2, |_| true),
                None,
            ),
        ] {
            let image = image(vec![partition.clone(), partition], &[1, 2, 3]);
            let reasons = with_quorum(true, &[], |quorum| reasons_to_keep(&image, quorum, 1, TWO));
            assert_eq!(reasons.len(), 1);
            let expected = way_out.map_or("t-0, t-1".to_owned(), |command| {
                format!("t-0, t-1; more replicas help: {command}")
            });
            assert!(reasons[0].ends_with(&expected), "{reasons:?}");
        }
    }

    #[test]
    fn the_weakest_partition_and_the_voters_limit_the_tolerated_failures() {
        let tolerated = |replicas: &[i32], gone: &[i32]| {
            let partitions = [&[1, 2, 3], replicas].map(|it| PartitionState::new(it.to_vec()));
            let image = image(partitions.into(), &[1, 2, 3]);
            let found = with_quorum(true, gone, |it| tolerated_failures(&image, it, TWO));
            (found.total(), found.voters, found.partitions.unwrap().1)
        };
        assert_eq!(tolerated(&[1, 2, 3], &[]), (1, 1, "t-0".to_owned()));
        assert_eq!(tolerated(&[1, 2], &[]), (0, 1, "t-1".to_owned()));
        assert_eq!(tolerated(&[1, 2, 3], &[3]), (0, 0, "t-0".to_owned()));
    }

    #[test]
    fn a_quorum_needs_a_majority_of_members_that_have_their_log() {
        let one: MinInsync<'_> = &|_, _| 1;
        let mut image = image(vec![PartitionState::new(vec![1, 2, 3])], &[1, 2, 3]);
        let spare = |image: &MetadataImage| {
            let found = with_quorum(true, &[], |it| tolerated_failures(image, it, one));
            let reasons = with_quorum(true, &[], |it| reasons_to_keep(image, it, 1, one));
            (found.partitions.unwrap().0, reasons.is_empty())
        };
        assert_eq!(spare(&image), (2, true));
        let id = image.topic("t").unwrap().id;
        let rule = commit_rules::TopicRule::Quorum;
        apply(&mut image, [commit_rules::record(id, Some(&rule))]);
        assert_eq!(spare(&image), (1, true));
        let mut flags = ReplicaFlags::default();
        flags.set(Flag::LostLog, 3, (id, 0));
        let records = flags.records(&image);
        apply(&mut image, records);
        assert_eq!(spare(&image), (0, false));
    }

    #[test]
    fn a_frozen_node_is_not_called_serving() {
        let image = image(vec![PartitionState::new(vec![1, 2, 3])], &[1, 2, 3]);
        let mut status = with_quorum(true, &[], |quorum| status(&image, quorum, TWO));
        let stalled = Condition {
            node: 3,
            state: State::Degraded(Sign::Stall { for_ms: 1_000 }),
            is_fenced: false,
            is_demoted: false,
        };
        status.offline.silent = vec![2, 3];
        status.offline.conditions = vec![stalled.report(0)];
        let states: Vec<_> = status.nodes.iter().map(|it| status.state_of(it)).collect();
        assert_eq!(states, ["serving", "silent", "degraded"]);
    }

    #[test]
    fn what_needs_attention_is_counted_and_named() {
        let whole = PartitionState::new(vec![1, 2, 3]);
        let behind = whole.without(3, 2, |_| true);
        let dead = behind.elect(|_| false);
        let gone = PartitionState::new(vec![3]);
        let image = image(vec![whole, behind, dead, gone], &[1, 2, 3]);
        let status = with_quorum(true, &[3], |quorum| status(&image, quorum, TWO));
        let lives: Vec<_> = status.nodes.iter().map(|node| node.life).collect();
        assert_eq!(lives[1..], [BrokerLife::Active, BrokerLife::Fenced]);
        assert_eq!((status.without_leader.count, status.behind.count), (2, 4));
        assert_eq!(status.below_minimum.examples, ["t-3"]);
        assert_eq!(
            (status.nodes[2].in_sync, status.nodes[2].eligible_leader),
            (0, 2)
        );
        assert_eq!(status.without_leader.examples, ["t-2", "t-3"]);
        assert_eq!(status.nodes[2].leads, 0);
        let first = &status.nodes[0];
        assert_eq!(
            (first.votes, first.leads, first.replicas, first.in_sync),
            (true, 2, 3, 3)
        );
    }
}
