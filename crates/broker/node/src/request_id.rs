//! The id of the request that a task works on. It is in the log lines of that work, and is passed along when the request is
//! forwarded to another node, so that the log lines of both nodes can be matched.

use std::future::Future;
use std::sync::Arc;

use dlog_security::Caller;

tokio::task_local! {
    static ID: Arc<str>;
    static CALLER: Caller;
}

/// Runs the work of the request with this id.
pub async fn during<T>(id: Arc<str>, work: impl Future<Output = T>) -> T {
    ID.scope(id, work).await
}

/// The id of the request that the current task works on, if it has one.
pub fn current() -> Option<Arc<str>> {
    ID.try_with(Arc::clone).ok()
}

/// As [`during`], on the node that has received the request from its caller.
pub fn for_caller<F: Future>(
    id: Arc<str>,
    caller: Caller,
    work: F,
) -> impl Future<Output = F::Output> {
    CALLER.scope(caller, ID.scope(id, work))
}

/// The caller of the request that the current task works on, for the audit log.
pub fn caller() -> Option<Caller> {
    CALLER.try_with(Caller::clone).ok()
}
