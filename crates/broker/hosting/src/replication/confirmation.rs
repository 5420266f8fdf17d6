//! Confirms that this node still led some partitions when a read arrived, as Raft's ReadIndex does. No clock is involved.
//!
//! A node that is cut off from its peers never learns that it was deposed. So it asks its [witnesses](dlog_replication::Witnesses)
//! for the last metadata entry that they have applied. If a partition is still in its epoch when this node has applied that entry
//! too, the witness knew of no later epoch. One response therefore covers all partitions.
//!
//! The controller can replace all witnesses, at the cost of a second round trip. It is asked if they are slow or down, or run
//! a release without this request.
//!
//! *A read uses only responses to requests that were sent after it arrived.* Reads that arrive during a request share the next one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use dlog_broker_cluster::{PeerAnswer, PeerRequest, Purpose};
use dlog_broker_node::partitions::{EpochClaim, state_in};
use dlog_env::run_queue;
use dlog_env::task::boxed;
use dlog_replication::{NodeId, Witnesses};
use dlog_storage::planted::{Fault, is_planted};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::Replication;

/// The time after which a read fails without a confirmation.
const TIME_LIMIT: Duration = Duration::from_secs(1);

/// The time for which a read relies on the fastest witnesses, before it also asks the others and the controller.
const HEDGE_DELAY: Duration = Duration::from_millis(20);

/// The recipient of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Source {
    Follower(NodeId),
    Controller,
}

/// The requests to one source. At most one is in flight.
#[derive(Default)]
struct Queue {
    /// The reads that wait for the next request. They receive the index of the entry; a failure drops the senders.
    waiting: Vec<oneshot::Sender<u64>>,
    /// The start of the request in flight.
    busy_since: Option<Instant>,
    /// The duration of the last request; `Duration::MAX` if it failed.
    round_trip: Duration,
}

impl Queue {
    fn expected_wait(&self) -> Duration {
        let busy_for = self.busy_since.map(|it| it.elapsed());
        self.round_trip.max(busy_for.unwrap_or_default())
    }
}

/// The queues of all sources that this node has asked.
#[derive(Default)]
pub(super) struct Confirmations(Mutex<BTreeMap<Source, Queue>>);

impl Confirmations {
    /// Queues a read. Also returns whether the caller must start a task that sends the requests.
    fn enqueue(&self, source: Source) -> (oneshot::Receiver<u64>, bool) {
        let (sender, receiver) = oneshot::channel();
        let mut queues = self.0.lock();
        let queue = queues.entry(source).or_default();
        queue.waiting.push(sender);
        let is_idle = queue.busy_since.is_none();
        queue.busy_since.get_or_insert_with(Instant::now);
        (receiver, is_idle)
    }

    /// Takes the reads for the next request. Without any, the source becomes idle.
    fn begin_request(&self, source: Source) -> Option<Vec<oneshot::Sender<u64>>> {
        let mut queues = self.0.lock();
        let queue = queues.get_mut(&source)?;
        queue.busy_since = (!queue.waiting.is_empty()).then(Instant::now);
        queue.busy_since.map(|_| std::mem::take(&mut queue.waiting))
    }

    /// Sends requests until no read waits.
    async fn drain<F: Future<Output = Option<u64>>>(
        &self,
        source: Source,
        request: impl Fn() -> F,
    ) {
        while let Some(reads) = self.begin_request(source) {
            let began = Instant::now();
            let index = request().await;
            let round_trip = index.map_or(Duration::MAX, |_| began.elapsed());
            self.0.lock().entry(source).or_default().round_trip = round_trip;
            let Some(index) = index else { continue };
            for read in reads {
                // The read may have ended, because other sources were faster.
                let _ = read.send(index);
            }
        }
    }

    /// Followers that are enough for all reads, and are expected to respond first.
    fn fastest(&self, witnesses: &BTreeSet<&Witnesses>) -> BTreeSet<Source> {
        let queues = self.0.lock();
        let wait = |node| {
            queues
                .get(&Source::Follower(node))
                .map(Queue::expected_wait)
        };
        let chosen = witnesses.iter().flat_map(|it| it.cheapest(wait));
        chosen.map(Source::Follower).collect()
    }
}

fn is_enough(confirmed: &BTreeSet<Source>, witnesses: &Witnesses) -> bool {
    confirmed.contains(&Source::Controller)
        || witnesses.have_confirmed(|it| confirmed.contains(&Source::Follower(it)))
}

impl Replication {
    /// Returns for each claim whether it is confirmed: no later leader had committed a record before this call.
    pub(crate) async fn confirm(self: &Arc<Self>, claims: &[EpochClaim]) -> Vec<bool> {
        if is_planted(Fault::UnconfirmedLookup) {
            return vec![true; claims.len()];
        }
        let witnesses = claims.iter().map(|it| &it.witnesses).collect();
        let confirmed = self.catch_up_with_enough(&witnesses).await;
        let image = self.cluster.image();
        let holds = |claim: &EpochClaim| {
            let now = state_in(&image, claim.partition);
            is_enough(&confirmed, &claim.witnesses)
                && now.is_some_and(|(_, now)| now.leader_epoch == claim.leader_epoch)
        };
        claims.iter().map(holds).collect()
    }

    /// Returns the sources whose metadata this node has, as soon as they are enough or the time is over.
    async fn catch_up_with_enough(
        self: &Arc<Self>,
        witnesses: &BTreeSet<&Witnesses>,
    ) -> BTreeSet<Source> {
        let (began, mut confirmed) = (Instant::now(), BTreeSet::new());
        let first = self.confirmations.fastest(witnesses);
        let catch_up = |source: Source| async move { self.catch_up_with(source).await };
        let mut pending: FuturesUnordered<_> = first.iter().copied().map(catch_up).collect();
        let mut has_asked_all = false;
        while !witnesses.iter().all(|it| is_enough(&confirmed, it)) {
            let limit = if has_asked_all {
                TIME_LIMIT
            } else {
                HEDGE_DELAY
            };
            match timeout_at(began + limit, pending.next()).await {
                Ok(Some(Some(source))) => _ = confirmed.insert(source),
                _ if !has_asked_all => {
                    has_asked_all = true;
                    let followers = witnesses.iter().flat_map(|it| it.followers());
                    let mut all: BTreeSet<_> = followers.map(Source::Follower).collect();
                    all.insert(Source::Controller);
                    pending.extend(all.difference(&first).copied().map(catch_up));
                }
                Ok(Some(None)) => {}
                Ok(None) | Err(_) => break,
            }
        }
        confirmed
    }

    /// Waits until this node has applied all metadata that the source had at this call, and returns the source.
    async fn catch_up_with(self: &Arc<Self>, source: Source) -> Option<Source> {
        let (response, must_send) = self.confirmations.enqueue(source);
        if must_send {
            // A request has its own task, because dropping it half way would close its connection.
            let this = self.clone();
            let sending = async move {
                let request = || this.request_index(source);
                this.confirmations.drain(source, request).await;
            };
            run_queue::spawn(boxed(sending));
        }
        let index = response.await.ok()?;
        self.cluster.controller.applied(index).await;
        // That wait also ends when Raft stops.
        (self.cluster.applied_index() >= index).then_some(source)
    }

    /// The last metadata entry that the source has applied.
    async fn request_index(&self, source: Source) -> Option<u64> {
        let cluster = &self.cluster;
        let Source::Follower(follower) = source else {
            return cluster.catch_up().await.then(|| cluster.applied_index());
        };
        let request = PeerRequest::AppliedEntry;
        let response = cluster.ask_node(follower, Purpose::Confirmations, &request, TIME_LIMIT);
        match response.await {
            // Another node may have taken over the address.
            Ok(PeerAnswer::AppliedEntry { node, index }) if node == follower => Some(index),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};

    use super::*;

    #[tokio::test]
    async fn reads_share_a_request_but_never_one_that_was_sent_before_they_arrived() {
        let (queues, source) = (Confirmations::default(), Source::Follower(2));
        let (sent, reads) = (Cell::new(0), RefCell::new(Vec::new()));
        let arrive = || {
            let (read, must_send) = queues.enqueue(source);
            reads.borrow_mut().push(read);
            must_send
        };
        assert_eq!([arrive(), arrive()], [true, false]);
        let request = || async {
            sent.set(sent.get() + 1);
            if sent.get() < 3 {
                assert_eq!([arrive(), arrive()], [false, false]);
            }
            Some(sent.get()).filter(|it| *it != 2)
        };
        queues.drain(source, request).await;
        let results = Vec::from_iter(reads.take().iter_mut().map(|it| it.try_recv().ok()));
        assert_eq!(results, [Some(1), Some(1), None, None, Some(3), Some(3)]);
        assert_eq!(sent.get(), 3, "nothing is sent without a read");
        assert!(arrive());
    }
}
