//! Sends the questions of single pages to nodes, and answers them on this node.

use std::sync::Arc;
use std::time::Duration;

use dlog_broker_cluster::{PeerAnswer, PeerRequest, Purpose};
use dlog_broker_context::BrokerState;
use dlog_env::task::BoxFuture;
use dlog_view::questions::{ViewAnswer, ViewRequest};
use futures_util::future::join_all;
use tokio::time::timeout;

use super::{events, group, history, keys, timeline, transactions};

/// Time limit for an answer from memory.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(1);

/// Time limit for an answer that reads logs.
pub(super) const LOG_TIMEOUT: Duration = Duration::from_secs(3);

/// Asks a node, which may be this one. `None` if it is down, does not answer in time, or does not know the question.
pub(super) fn ask<'a>(
    state: &'a Arc<BrokerState>,
    node: i32,
    request: &'a ViewRequest,
) -> BoxFuture<'a, Option<ViewAnswer>> {
    Box::pin(async move {
        let (purpose, time_limit) = match request {
            ViewRequest::Keys { .. } | ViewRequest::OffsetsAt { .. } => {
                (Purpose::Samples, LOG_TIMEOUT)
            }
            _ => (Purpose::Pages, MEMORY_TIMEOUT),
        };
        if node == state.node_id() {
            return timeout(time_limit, answer(state, request.clone()))
                .await
                .ok();
        }
        if !state.cluster.is_there(&state.image(), node) {
            return None;
        }
        let request = PeerRequest::View(request.clone());
        match state
            .cluster
            .ask_node(node, purpose, &request, time_limit)
            .await
        {
            Ok(PeerAnswer::View(answer)) => Some(answer),
            _ => None,
        }
    })
}

/// Asks all nodes at once. `read` takes the expected answer out of each, as soon as it has arrived.
pub(super) async fn ask_all<T>(
    state: &Arc<BrokerState>,
    request: &ViewRequest,
    read: impl Fn(ViewAnswer) -> Option<T>,
) -> Vec<(i32, Option<T>)> {
    let (image, read) = (state.image(), &read);
    let nodes: Vec<_> = image.brokers().map(|broker| broker.node_id).collect();
    join_all(
        nodes
            .into_iter()
            .map(|node| async move { (node, ask(state, node, request).await.and_then(read)) }),
    )
    .await
}

/// The answers of the nodes that serve. The others have no clients, partitions or coordinators.
pub(super) fn of_serving<T>(state: &BrokerState, answers: Vec<(i32, Option<T>)>) -> Vec<Option<T>> {
    let image = state.image();
    let serving = answers
        .into_iter()
        .filter(|it| it.1.is_some() || state.cluster.is_there(&image, it.0));
    serving.map(|it| it.1).collect()
}

/// The answer of this node.
pub async fn answer(state: &Arc<BrokerState>, request: ViewRequest) -> ViewAnswer {
    match request {
        ViewRequest::Transactions => ViewAnswer::Transactions(transactions::here(state).await),
        ViewRequest::History(subject, span) => {
            let read = blocking(state, move |state| history::here(state, &subject, span));
            ViewAnswer::History(read.await)
        }
        ViewRequest::Events(ranges) => ViewAnswer::Events(events::here(state, &ranges)),
        ViewRequest::Group(id) => {
            ViewAnswer::Group(blocking(state, move |state| group::report(state, &id)).await)
        }
        ViewRequest::Fetchers { clients, topics } => {
            let found = blocking(state, move |state| group::fetchers(state, clients, &topics));
            ViewAnswer::Fetchers(found.await)
        }
        ViewRequest::Keys {
            topic,
            partition,
            from,
        } => ViewAnswer::Keys(
            blocking(state, move |state| {
                keys::sample(state, topic, partition, from)
            })
            .await,
        ),
        ViewRequest::OffsetsAt {
            topic,
            partitions,
            times_ms,
        } => {
            let found = blocking(state, move |state| {
                timeline::here(state, topic, &partitions, &times_ms)
            });
            ViewAnswer::OffsetsAt(found.await)
        }
    }
}

/// Runs work outside the threads that serve clients. Only a runtime that shuts down drops it; the result is empty then.
pub(super) async fn blocking<T: Default + Send + 'static>(
    state: &Arc<BrokerState>,
    work: impl FnOnce(&BrokerState) -> T + Send + 'static,
) -> T {
    let reading = state.clone();
    state
        .run_blocking(move || work(&reading))
        .await
        .unwrap_or_default()
}
