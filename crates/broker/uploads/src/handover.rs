//! Keeps the time in a tail correct while partitions move between nodes.
//!
//! A new replica receives records that can be older than the time which its node has already stated. So the node that loses a
//! replica does not advance its own time until the leader confirms that the store has the records from before the move. That node
//! may restart or leave the cluster. A node whose new replica stays uncopied for long therefore states no time at all.
//!
//! The time can still be too late for a minute, if the old node restarts right after the move, or has had the replica for less than
//! the time between two tails.
//!
//! All times are those of the monotonic clock.

use std::collections::BTreeMap;
use std::time::Duration;

use dlog_broker_cluster::message::uploads::{CopyState, NotedEnd, RemoteAnswer, RemoteRequest};
use dlog_broker_cluster::{PeerAnswer, PeerRequest, Purpose};
use dlog_broker_node::partitions::{PartitionKey, state_in};
use dlog_remote::PartitionId;
use futures_util::future::join_all;

use super::{Remote, Session, periods, sleep_ms};

/// Time limit for a leader's response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Largest number of partitions in a request for copies. Its response lists all their segments.
const MAX_PER_REQUEST: usize = 100;

/// A replica on this node whose partition is copied to the store.
#[derive(Clone, Copy)]
pub(super) struct Replica {
    /// Whether it is in the ISR of a partition that has changed since its creation. It may then have received old records.
    pub(super) has_joined: bool,
    pub(super) log_end: i64,
}

/// A partition that has left this node.
struct Departure {
    noticed_ms: i64,
    /// The time that the node could state while it had the replica.
    until_ms: Option<i64>,
    /// A high watermark from after the move.
    end: Option<NotedEnd>,
}

/// A replica that has joined the ISR with records of unknown age.
struct Arrival {
    /// It joined after this time.
    after_ms: i64,
    log_end: i64,
}

/// See the module's documentation.
#[derive(Default)]
pub(super) struct Handovers {
    replicas: BTreeMap<PartitionKey, Replica>,
    /// The time of the last update, and the time until which the store then had the records of `replicas`.
    last: Option<(i64, Option<i64>)>,
    departures: BTreeMap<PartitionKey, Departure>,
    arrivals: BTreeMap<PartitionKey, Arrival>,
}

impl Handovers {
    /// Takes the current replicas, and the time until which the store has their records.
    pub(super) fn update(
        &mut self,
        replicas: BTreeMap<PartitionKey, Replica>,
        until_ms: Option<i64>,
        now_ms: i64,
    ) {
        let before = std::mem::replace(&mut self.replicas, replicas);
        let Some((after_ms, until_ms)) = self.last.replace((now_ms, until_ms)) else {
            return;
        };
        for key in before.keys().filter(|it| !self.replicas.contains_key(it)) {
            let earlier = self.departures.remove(key);
            let departure = Departure {
                noticed_ms: now_ms,
                until_ms: earlier.map_or(until_ms, |it| it.until_ms.min(until_ms)),
                end: None,
            };
            self.departures.insert(*key, departure);
        }
        for (key, replica) in self.replicas.iter().filter(|(_, it)| it.has_joined) {
            if !before.get(key).is_some_and(|it| it.has_joined) {
                let log_end = replica.log_end;
                let arrival = Arrival { after_ms, log_end };
                self.arrivals.entry(*key).or_insert(arrival);
            }
        }
    }

    /// Forgets the departed partitions that are no longer copied, and the new replicas whose records the store has.
    pub(super) fn forget(
        &mut self,
        is_copied: impl Fn(PartitionKey) -> bool,
        is_copied_to: impl Fn(PartitionKey, i64) -> bool,
    ) {
        self.departures.retain(|key, _| is_copied(*key));
        self.arrivals
            .retain(|key, it| !is_copied_to(*key, it.log_end));
    }

    /// The departure of a partition, unless it was noticed after this time.
    fn departure(&mut self, id: PartitionId, before_ms: i64) -> Option<&mut Departure> {
        let departure = self.departures.get_mut(&(id.topic, id.partition));
        departure.filter(|it| it.noticed_ms <= before_ms)
    }

    /// Takes a leader's high watermarks, which were requested at `asked_ms`.
    fn note_ends(&mut self, ends: &[NotedEnd], asked_ms: i64) {
        for end in ends {
            if let Some(departure) = self.departure(end.id, asked_ms) {
                departure.end.get_or_insert(*end);
            }
        }
    }

    /// The high watermarks that are known for these departed partitions.
    fn ends(&self, keys: &[PartitionKey]) -> Vec<NotedEnd> {
        let ends = keys.iter().filter_map(|key| self.departures.get(key)?.end);
        ends.collect()
    }

    /// Records that the store has a partition up to the high watermark that was known at `asked_ms`.
    fn note_copied(&mut self, id: PartitionId, asked_ms: i64) {
        if self
            .departure(id, asked_ms)
            .is_some_and(|it| it.end.is_some())
        {
            self.departures.remove(&(id.topic, id.partition));
        }
    }

    /// The time that a tail may state. `patience_ms` is the time in which a healthy cluster copies a moved partition.
    pub(super) fn until_ms(&self, patience_ms: i64) -> Option<i64> {
        let (now_ms, own_ms) = self.last?;
        let mut arrivals = self.arrivals.values();
        if arrivals.any(|it| now_ms - it.after_ms > patience_ms) {
            return None;
        }
        let departures = self.departures.values();
        departures.fold(own_ms, |ms, it| ms.min(it.until_ms))
    }
}

/// Asks the leaders of the partitions that have left this node to copy their records. Never returns.
pub(super) async fn confirm(remote: &Remote, session: &Session) {
    loop {
        sleep_ms(periods(&remote.node).tail_ms).await;
        let image = remote.cluster.image();
        let mut by_leader: BTreeMap<i32, Vec<PartitionKey>> = BTreeMap::new();
        for key in session.handovers.lock().departures.keys().copied() {
            if let Some(leader) = state_in(&image, key).and_then(|(_, state)| state.leader) {
                by_leader.entry(leader).or_default().push(key);
            }
        }
        let leaders = by_leader.iter();
        join_all(leaders.map(|(leader, keys)| confirm_with(remote, session, *leader, keys))).await;
    }
}

/// Takes the same steps as a backup: it notes the high watermarks, and asks for copies up to them.
async fn confirm_with(remote: &Remote, session: &Session, leader: i32, keys: &[PartitionKey]) {
    let ask = async |request| {
        let (cluster, request) = (&remote.cluster, PeerRequest::Remote(request));
        let response = cluster.ask_node(leader, Purpose::Copies, &request, RESPONSE_TIMEOUT);
        match response.await {
            Ok(PeerAnswer::Remote(response)) => Some(response),
            _ => None,
        }
    };
    for of_coordinators in [false, true] {
        let asked_ms = remote.node.monotonic_ms();
        if session.handovers.lock().ends(keys).len() < keys.len()
            && let Some(RemoteAnswer::Ends(ends)) =
                ask(RemoteRequest::Ends { of_coordinators }).await
        {
            session.handovers.lock().note_ends(&ends, asked_ms);
        }
    }
    let (asked_ms, ends) = (
        remote.node.monotonic_ms(),
        session.handovers.lock().ends(keys),
    );
    for ends in ends.chunks(MAX_PER_REQUEST) {
        let request = RemoteRequest::Copies {
            url: session.archive.store.url().to_owned(),
            ends: ends.to_vec(),
        };
        let Some(RemoteAnswer::Copies(states)) = ask(request).await else {
            return;
        };
        let copies = ends.iter().zip(states);
        // `Gone` means that no copy of the records is needed or possible any more.
        let done = copies.filter(|(_, it)| matches!(it, CopyState::Done(_) | CopyState::Gone));
        let mut handovers = session.handovers.lock();
        done.for_each(|(end, _)| handovers.note_copied(end.id, asked_ms));
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    const KEY: PartitionKey = (Uuid::nil(), 0);
    const PATIENCE_MS: i64 = 60;

    fn hosting(has_joined: bool) -> BTreeMap<PartitionKey, Replica> {
        let log_end = 7;
        [(
            KEY,
            Replica {
                has_joined,
                log_end,
            },
        )]
        .into()
    }

    fn committed(end: i64) -> [NotedEnd; 1] {
        [NotedEnd {
            id: KEY.into(),
            end,
            leader_epoch: 1,
            last_epoch: Some(0),
            is_required: false,
        }]
    }

    #[test]
    fn the_time_stands_still_until_a_departed_partition_is_copied_or_deleted() {
        for is_deleted in [false, true] {
            let mut handovers = Handovers::default();
            handovers.update(hosting(true), Some(5), 10);
            handovers.update(BTreeMap::new(), Some(20), 20);
            handovers.update(BTreeMap::new(), Some(30), 30);
            // The first high watermark is older than the move.
            handovers.note_ends(&committed(7), 19);
            handovers.note_copied(KEY.into(), 30);
            handovers.note_ends(&committed(9), 30);
            handovers.note_ends(&committed(15), 30);
            assert_eq!(handovers.ends(&[KEY])[0].end, 9);
            assert_eq!(handovers.until_ms(PATIENCE_MS), Some(5));
            if is_deleted {
                handovers.forget(|_| false, |_, _| false);
            } else {
                handovers.note_copied(KEY.into(), 30);
            }
            assert_eq!(handovers.until_ms(PATIENCE_MS), Some(30));
        }
    }

    #[test]
    fn a_new_replica_that_stays_uncopied_withdraws_the_time() {
        let mut handovers = Handovers::default();
        handovers.update(hosting(false), Some(10), 10);
        handovers.update(hosting(true), Some(10), 70);
        assert_eq!(handovers.until_ms(PATIENCE_MS), Some(10));
        handovers.update(hosting(true), Some(10), 71);
        assert_eq!(handovers.until_ms(PATIENCE_MS), None);
        handovers.forget(|_| true, |_, end| end <= 7);
        assert_eq!(handovers.until_ms(PATIENCE_MS), Some(10));
    }
}
