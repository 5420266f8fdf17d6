//! Metrics of groups and transactions, from the coordinators on this node.
//!
//! *Counters never fall: when a coordinator moves to another node, the counts that it had here are kept.*

use std::cmp::Reverse;
use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use dlog_broker_context::BrokerState;
use dlog_broker_context::lag::snapshot::{GroupLag, LagSnapshot, PartitionLag};
use dlog_broker_coordinators::coordinator::{Coordinators as All, Kind};
use dlog_broker_node::metrics::encode;
use dlog_groups::{GroupCoordinator, GroupState};
use dlog_transactions::TransactionCoordinator;
use parking_lot::Mutex;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet};

/// Maximum number of groups in `/metrics`: the first ones of [`sorted`].
pub(super) const MAX_GROUPS: usize = 100;

const STATES: [GroupState; 7] = [
    GroupState::Empty,
    GroupState::PreparingRebalance,
    GroupState::CompletingRebalance,
    GroupState::NotReady,
    GroupState::Assigning,
    GroupState::Reconciling,
    GroupState::Stable,
];

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct StateLabel {
    state: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct GroupLabel {
    group: Arc<str>,
}

impl GroupLabel {
    pub(super) fn of(group: &Arc<str>) -> Self {
        let group = group.clone();
        Self { group }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct GroupPartitionLabel {
    group: Arc<str>,
    topic: Arc<str>,
    partition: i32,
}

/// Sums up the counters of all coordinators that this node has had.
#[derive(Debug)]
struct Tally<const N: usize>(Mutex<Tallied<N>>);

#[derive(Debug)]
struct Tallied<const N: usize> {
    sum: [u64; N],
    /// The last counts of the coordinators that are on this node, by partition and leader epoch.
    seen: HashMap<(i32, i32), [u64; N]>,
}

impl<const N: usize> Default for Tally<N> {
    fn default() -> Self {
        Self(Mutex::new(Tallied {
            sum: [0; N],
            seen: HashMap::new(),
        }))
    }
}

impl<const N: usize> Tally<N> {
    fn add(&self, here: impl IntoIterator<Item = ((i32, i32), [u64; N])>) -> [u64; N] {
        let mut tallied = self.0.lock();
        let here: HashMap<_, _> = here.into_iter().collect();
        for (coordinator, counts) in &here {
            let before = tallied.seen.get(coordinator).copied().unwrap_or([0; N]);
            tallied.sum =
                std::array::from_fn(|at| tallied.sum[at] + counts[at].saturating_sub(before[at]));
        }
        tallied.seen = here;
        tallied.sum
    }

    fn of<K: Kind>(&self, all: &All<K>, counts: impl Fn(&K::Machine) -> [u64; N]) -> [u64; N] {
        let here = all.here();
        self.add(here.iter().map(|shard| {
            let key = (shard.partition().index, shard.leader_epoch());
            (key, shard.read(&counts))
        }))
    }
}

/// Totals of the coordinators of this node.
#[derive(Debug, Default)]
pub(super) struct Coordinators {
    rebalances: Tally<1>,
    transactions: Tally<2>,
}

impl Coordinators {
    pub(super) fn encode(
        &self,
        encoder: &mut DescriptorEncoder<'_>,
        state: &BrokerState,
    ) -> fmt::Result {
        self.encode_transactions(encoder, state)?;
        let [rebalances] = self
            .rebalances
            .of(&state.groups, |groups| [groups.rebalances()]);
        let help = "Group rebalances";
        encode::counter(encoder, "group_rebalances", help, rebalances)?;
        encode_states(encoder, state)?;
        let known = state.lag.known();
        encode::gauge(
            encoder,
            "groups_without_lag",
            "Groups whose lag is not measured because the node exceeds 50,000 committed offsets",
            known.left_out,
        )?;
        let mut groups = sorted(&known);
        encode::gauge(
            encoder,
            "groups_omitted",
            "Groups whose lag is only in /metrics/partitions because /metrics is limited to 100 groups",
            groups.len().saturating_sub(MAX_GROUPS),
        )?;
        groups.truncate(MAX_GROUPS);
        encode_groups(encoder, &groups, state.now_ms())
    }

    fn encode_transactions(
        &self,
        encoder: &mut DescriptorEncoder<'_>,
        state: &BrokerState,
    ) -> fmt::Result {
        let here = state.transactions.here();
        let open = here
            .iter()
            .map(|shard| shard.read(TransactionCoordinator::counts).open);
        let help = "Open transactions";
        encode::gauge(encoder, "open_transactions", help, open.sum::<u64>())?;
        let [committed, aborted] = self.transactions.of(&state.transactions, |machine| {
            let counts = machine.counts();
            [counts.committed, counts.aborted]
        });
        let help = "Committed transactions";
        encode::counter(encoder, "transactions_committed", help, committed)?;
        let help = "Aborted transactions";
        encode::counter(encoder, "transactions_aborted", help, aborted)
    }
}

fn encode_states(encoder: &mut DescriptorEncoder<'_>, state: &BrokerState) -> fmt::Result {
    let (mut groups, mut members) = ([0_u64; STATES.len()], 0);
    for shard in state.groups.here() {
        for group in shard.read(GroupCoordinator::figures) {
            members += group.members;
            if let Some(at) = STATES.iter().position(|state| *state == group.state) {
                groups[at] += 1;
            }
        }
    }
    let groups = STATES.iter().zip(groups).map(|(state, count)| {
        let state = state.as_str();
        (StateLabel { state }, count)
    });
    let help = "Groups that this node coordinates";
    encode::gauges(encoder, "groups", help, groups)?;
    let help = "Members of all coordinated groups";
    encode::gauge(encoder, "group_members", help, members)
}

/// The groups with committed offsets. Those with members come first, beginning with the one that is furthest behind. Of the others,
/// those that fell behind most recently come first: their members may have crashed, whereas an old lag suggests an abandoned group.
pub(super) fn sorted(known: &LagSnapshot) -> Vec<&GroupLag> {
    let with_offsets = known.groups.iter().filter(|one| !one.partitions.is_empty());
    let mut groups: Vec<_> = with_offsets.collect();
    // The sort is stable, so groups that are equally far behind keep their order.
    groups.sort_by_cached_key(|one| {
        let order = |since_ms: i64| {
            if one.has_members {
                since_ms
            } else {
                since_ms.saturating_neg()
            }
        };
        let by_time = one.since_ms().map_or(i64::MAX, order);
        (!one.has_members, by_time, Reverse(one.records()))
    });
    groups
}

fn encode_groups(
    encoder: &mut DescriptorEncoder<'_>,
    groups: &[&GroupLag],
    now_ms: i64,
) -> fmt::Result {
    let label = |one: &GroupLag| GroupLabel::of(&one.group_id);
    encode::gauges(
        encoder,
        "group_lag_records",
        "Consumer lag in records",
        groups.iter().map(|one| (label(one), one.records())),
    )?;
    encode::gauges(
        encoder,
        "group_lag_seconds",
        "Age of the oldest unread record that is due, by its timestamp or its due time",
        groups
            .iter()
            .map(|one| (label(one), age_s(one.since_ms(), now_ms))),
    )?;
    let membership = || {
        let known = groups.iter();
        known.filter_map(|one| Some((label(one), one.membership?)))
    };
    encode::gauges(
        encoder,
        "group_size",
        "Members of the group",
        membership().map(|(label, (members, _))| (label, members)),
    )?;
    encode::gauges(
        encoder,
        "group_epoch",
        "Group generation or epoch; increases with each rebalance",
        membership().map(|(label, (_, epoch))| (label, epoch)),
    )
}

/// Seconds since a time; 0 if there is nothing to read.
pub(super) fn age_s(since_ms: Option<i64>, now_ms: i64) -> f64 {
    let age_ms = since_ms.map_or(0, |since_ms| now_ms.saturating_sub(since_ms).max(0));
    age_ms as f64 / 1000.0
}

/// Encodes `/metrics/partitions`: the groups that `/metrics` leaves out, and each partition of all groups.
pub(super) fn encode_details(
    encoder: &mut DescriptorEncoder<'_>,
    state: &BrokerState,
) -> fmt::Result {
    let (known, now_ms) = (state.lag.known(), state.now_ms());
    let groups = sorted(&known);
    encode_groups(
        encoder,
        groups.get(MAX_GROUPS..).unwrap_or_default(),
        now_ms,
    )?;
    let partitions = || {
        groups.iter().flat_map(|group| {
            let partitions = group.partitions.iter();
            partitions.map(|one| (group_label(&group.group_id, one), one))
        })
    };
    encode::gauges(
        encoder,
        "group_partition_committed_offset",
        "Committed offset",
        partitions().map(|(label, one)| (label, one.offset)),
    )?;
    encode::gauges(
        encoder,
        "group_partition_lag_records",
        "Consumer lag in records",
        partitions().map(|(label, one)| (label, one.records)),
    )?;
    encode::gauges(
        encoder,
        "group_partition_lag_seconds",
        "Age of the oldest unread record",
        partitions().map(|(label, one)| (label, age_s(one.since_ms, now_ms))),
    )
}

fn group_label(group: &Arc<str>, of: &PartitionLag) -> GroupPartitionLabel {
    GroupPartitionLabel {
        group: group.clone(),
        topic: of.topic.clone(),
        partition: of.partition,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_counter_does_not_fall_when_a_coordinator_goes() {
        let tally = Tally::default();
        assert_eq!(tally.add([((0, 1), [5]), ((1, 1), [2])]), [7]);
        assert_eq!(
            tally.add([((0, 1), [6])]),
            [8],
            "1 is coordinated elsewhere"
        );
        assert_eq!(
            tally.add([((0, 1), [6]), ((1, 3), [1])]),
            [9],
            "and is back"
        );
    }
}
