//! Reserves a worker on the other nodes, and handles their reservations. `isolation` has the rules.
//!
//! A node that does not respond, or runs an earlier release, is assumed to have no locks of the worker.

use std::sync::Arc;
use std::time::Duration;

use dlog_broker_cluster::message::WorkerReservation;
use dlog_broker_cluster::{PeerAnswer, PeerRequest, Purpose};
use dlog_env::task::BoxFuture;
use dlog_share::SessionKey;
use dlog_storage::planted::{Fault, is_planted};

use super::{Holdings, Worker};
use crate::state::CoordinatorState;

/// The interval of requests while the worker still holds records of other nodes.
const DRAIN_INTERVAL: Duration = Duration::from_millis(50);

/// The interval of later requests, which renew the lease.
const RENEW_INTERVAL: Duration = Duration::from_millis(250);

const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Sends this node's reservation until it is no longer needed, and then releases it.
pub(super) async fn maintain(node: Arc<CoordinatorState>, worker: Arc<Worker>) {
    let maintaining = async {
        loop {
            while keeps_reservation(&node, &worker) {
                renew(&node, &worker).await;
            }
            worker.waiters.wake();
            send(&node, &worker.key, false).await;
            let mut state = worker.state.lock();
            state.has_task = state.isolation.has_reservation();
            if !state.has_task {
                return;
            }
        }
    };
    node.stopping.run_until_cancelled(maintaining).await;
}

fn keeps_reservation(node: &CoordinatorState, worker: &Worker) -> bool {
    let parts = node.share.parts(Some(&worker.key.group));
    // The lock keeps a fetch from ending between reading the holdings and using them.
    let mut state = worker.state.lock();
    let holdings = Holdings::of(&worker.key.member, parts.iter());
    let facts = holdings.facts(node.monotonic_ms());
    state.isolation.keeps_reservation(facts)
}

/// Sends one round of requests, and waits until the next one is due.
async fn renew(node: &CoordinatorState, worker: &Worker) {
    let is_free = is_planted(Fault::UnreservedLastAttempt) || send(node, &worker.key, true).await;
    let interval = {
        let isolation = &mut worker.state.lock().isolation;
        if is_free && isolation.is_draining() {
            isolation.confirm();
            worker.waiters.wake();
        }
        if isolation.is_draining() {
            DRAIN_INTERVAL
        } else {
            RENEW_INTERVAL
        }
    };
    let _ = tokio::time::timeout(interval, worker.reservation_changed.notified()).await;
}

/// Returns whether no other node objects.
fn send<'a>(
    node: &'a CoordinatorState,
    key: &'a SessionKey,
    is_reserved: bool,
) -> BoxFuture<'a, bool> {
    Box::pin(async move {
        let request = PeerRequest::ReserveWorker(WorkerReservation {
            group: key.group.clone(),
            member: key.member.clone(),
            node: node.node_id(),
            is_reserved,
        });
        let responses = node
            .cluster
            .ask_others_over(Purpose::Pages, &request, REQUEST_TIMEOUT);
        let objects = |it: &(i32, _)| matches!(it.1, Some(PeerAnswer::WorkerIsFree(false)));
        !responses.await.iter().any(objects)
    })
}

/// Handles the request of another node. Returns whether the worker holds no record of this node, and will get none.
pub fn handle(node: &CoordinatorState, request: WorkerReservation) -> bool {
    let key = SessionKey {
        group: request.group,
        member: request.member,
    };
    let worker = node.share.workers.get_or_create(&key);
    if !request.is_reserved {
        worker.state.lock().isolation.release(request.node);
        worker.waiters.wake();
        return false;
    }
    let is_granted = {
        let isolation = &mut worker.state.lock().isolation;
        isolation.grant(request.node, node.node_id(), node.monotonic_ms())
    };
    is_granted && !node.share.holds_records(&key)
}
