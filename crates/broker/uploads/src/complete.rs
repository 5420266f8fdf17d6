//! The time until which the store has all records of the partitions on this node. Each tail states it.
//!
//! The lag of the led partitions is not enough. After a failover or a restart, the new leader does not know the age of the
//! records that the earlier leader has not copied. So a node also waits for the records that it has as a follower, or has
//! found in its logs.

use std::collections::BTreeMap;

use dlog_broker_node::partitions::{Partition, PartitionKey, state_in};
use dlog_storage::planted::{Fault, is_planted};

use super::handover::Replica;
use super::{Remote, Session, marks, periods};

/// Takes the current state of all partitions, and returns the time for the next tail, by the monotonic clock.
pub(super) fn until_ms(remote: &Remote, session: &Session) -> Option<i64> {
    let own_ms = session.completeness.lock().update(remote, session);
    if is_planted(Fault::MovedRecordsForgotten) {
        return own_ms;
    }
    let (image, mut handovers) = (remote.cluster.image(), session.handovers.lock());
    handovers.update(replicas(remote), own_ms, remote.node.monotonic_ms());
    let is_copied = |key: PartitionKey| {
        let topic = remote.partitions.topic_by_id(key.0);
        state_in(&image, key).is_some() && topic.is_none_or(|it| it.settings.load().is_copied)
    };
    handovers.forget(is_copied, |key, end| is_reached(remote, key, end));
    handovers.until_ms(periods(&remote.node).sign_of_life_ms())
}

/// Times are those of the monotonic clock.
#[derive(Default)]
pub(super) struct Completeness {
    /// The store has all records from before this time. `None` until it has those that were there at the start.
    until_ms: Option<i64>,
    /// The next such time, and the offsets that the copies must reach for it.
    next: Option<(i64, Vec<(PartitionKey, i64)>)>,
}

impl Completeness {
    /// Returns the time for the replicas that this node has now.
    fn update(&mut self, remote: &Remote, session: &Session) -> Option<i64> {
        let (now_ms, all_led) = (remote.node.monotonic_ms(), session.all_led());
        let lags = all_led.iter();
        let lags = lags.map(|led| led.state.lock().progress.lag_ms(now_ms));
        let own_ms = now_ms - lags.max().unwrap_or(0);
        if has_unknown_end(remote) {
            return self.until_ms.map(|ms| ms.min(own_ms));
        }
        let is_reached = |(key, end): &(PartitionKey, i64)| is_reached(remote, *key, *end);
        if let Some((ms, _)) = self.next.take_if(|(_, ends)| ends.iter().all(is_reached)) {
            self.until_ms = Some(ms);
        }
        let ends = foreign_ends(remote, session);
        if ends.is_empty() {
            (self.until_ms, self.next) = (Some(own_ms), None);
        } else {
            self.next.get_or_insert((own_ms, ends));
        }
        self.until_ms.map(|ms| ms.min(own_ms))
    }
}

/// The replicas on this node whose records are copied.
fn replicas(remote: &Remote) -> BTreeMap<PartitionKey, Replica> {
    let (topics, node) = (remote.partitions.topics(), remote.node.node_id());
    let partitions = topics.iter().flat_map(|topic| topic.partitions());
    let replicas = partitions.filter_map(|partition| {
        let state = &partition.standing().state;
        let log = partition.log().ok();
        let replica = Replica {
            has_joined: state.isr.contains(&node) && state.partition_epoch > 0,
            log_end: log.map_or(0, |log| log.log_end_offset()),
        };
        (state.replicas.contains(&node) && needs_copy(remote, partition))
            .then_some((partition.key(), replica))
    });
    replicas.collect()
}

/// As [`is_copied_to`]. It is true if this node has no such partition.
fn is_reached(remote: &Remote, key: PartitionKey, end: i64) -> bool {
    let partition = remote.partitions.by_key(key);
    partition.is_none_or(|partition| is_copied_to(remote, &partition, end))
}

/// Whether a replica that is not open may have uncopied records. If another node leads the partition, that node accounts for them.
fn has_unknown_end(remote: &Remote) -> bool {
    let (topics, node) = (remote.partitions.topics(), remote.node.node_id());
    let partitions = topics.iter().flat_map(|topic| topic.partitions());
    partitions.filter(|it| it.log().is_err()).any(|partition| {
        let state = &partition.standing().state;
        state.replicas.contains(&node)
            && state.leader.is_none_or(|leader| leader == node)
            && needs_copy(remote, partition)
    })
}

fn needs_copy(remote: &Remote, partition: &Partition) -> bool {
    !partition.standing().state.is_restoring && marks::is_copied(remote, partition)
}

/// The ends of the records that earlier or other leaders have appended, where the store may lack some.
fn foreign_ends(remote: &Remote, session: &Session) -> Vec<(PartitionKey, i64)> {
    let (topics, all_led) = (remote.partitions.topics(), session.led.lock().clone());
    let partitions = topics.iter().flat_map(|topic| topic.partitions());
    let ends = partitions.filter_map(|partition| {
        let led = all_led.get(&partition.key());
        let end = match led.filter(|led| led.check_leads().is_ok()) {
            Some(led) => led.state.lock().progress.began_at(),
            None => partition.log().ok()?.log_end_offset(),
        };
        (!is_copied_to(remote, partition, end)).then_some((partition.key(), end))
    });
    ends.collect()
}

/// Whether the store is known to have the records that a log has before an offset, or needs none of them.
fn is_copied_to(remote: &Remote, partition: &Partition, end: i64) -> bool {
    let Ok(log) = partition.log() else {
        return true;
    };
    let known = remote.marks_of(partition.key());
    let copied = known.map_or(0, |marks| marks.tail_end);
    copied.max(log.log_start_offset()) >= end.min(log.log_end_offset())
        || !needs_copy(remote, partition)
}
