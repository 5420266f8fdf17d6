//! Notices that Raft has stopped, and ends the calls that it will never answer.
//!
//! Raft gets its requests through a channel of tokio. A request that another thread sends while Raft stops can stay in that channel,
//! with the sender of its answer. The caller then gets neither an answer nor an error.

use std::fmt::Display;

use openraft::async_runtime::WatchReceiver;

use crate::controller::Node;

/// The reason why Raft has stopped; `None` while it runs.
pub(crate) fn reason(node: &Node) -> Option<String> {
    let state = node.metrics().borrow_watched().running_state.clone();
    state.err().map(|reason| reason.to_string())
}

/// Waits until Raft has stopped, and returns the reason.
pub(crate) async fn until_stopped(node: &Node) -> String {
    let mut metrics = node.metrics();
    loop {
        if let Some(reason) = reason(node) {
            return reason;
        }
        if metrics.changed().await.is_err() {
            return "it has shut down".to_owned();
        }
    }
}

/// Waits for a call of Raft. Fails with the reason of the stop if Raft has stopped without an answer.
pub(crate) async fn unless_stopped<T>(
    node: &Node,
    call: impl Future<Output = T>,
) -> Result<T, String> {
    tokio::select! {
        biased;
        answer = call => Ok(answer),
        reason = until_stopped(node) => Err(reason),
    }
}

/// As [`unless_stopped`], for a call of which only the error matters.
pub(crate) async fn done<T, E: Display>(
    node: &Node,
    call: impl Future<Output = Result<T, E>>,
) -> Result<(), String> {
    let answer = unless_stopped(node, call).await?;
    answer.map(|_| ()).map_err(|error| error.to_string())
}
