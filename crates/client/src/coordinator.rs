//! Finding the broker that coordinates a group or a transactional id.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::FindCoordinatorRequest;
use kafka_protocol::protocol::StrBytes;
use tokio::time::Instant;

use crate::cluster::{Client, RETRY_DELAY, address};
use crate::connection::Connection;
use crate::error::{ClientError, Result};

/// The kind of a coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CoordinatorKind {
    /// A consumer group.
    Group,
    /// A transactional id.
    Transaction,
}

impl Client {
    /// Finds the address of the broker that coordinates `key`. If there is no coordinator yet, it waits for one, at most
    /// [`Client::timeout`].
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn coordinator_address(&self, kind: CoordinatorKind, key: &str) -> Result<String> {
        let key = StrBytes::from_string(key.to_owned());
        let request = FindCoordinatorRequest::default()
            .with_key_type(match kind {
                CoordinatorKind::Group => 0,
                CoordinatorKind::Transaction => 1,
            })
            .with_coordinator_keys(vec![key.clone()]);
        let began = Instant::now();
        loop {
            let answer = self.call(&request, 4).await?;
            let found = answer.coordinators.into_iter().find(|c| c.key == key);
            let found = found.ok_or_else(|| ClientError::Incomplete {
                what: format!("the coordinator of {key}"),
            })?;
            let what = || format!("the coordinator of {key}");
            match ClientError::check(found.error_code, what, found.error_message.as_deref()) {
                Ok(()) => {
                    let own = self.own_address(found.node_id.0);
                    return Ok(own.unwrap_or_else(|| address(&found.host, found.port)));
                }
                Err(error) if error.is_retriable() && began.elapsed() < self.timeout() => {
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Opens a new connection, which no other caller uses, to the broker that coordinates `key`.
    ///
    /// # Errors
    /// As [`Client::coordinator_address`], or when the connection cannot be made.
    pub async fn coordinator(&self, kind: CoordinatorKind, key: &str) -> Result<Arc<Connection>> {
        let address = self.coordinator_address(kind, key).await?;
        Ok(Arc::new(self.connect_to(&address).await?))
    }

    /// Sends a request to the coordinator of a group. Repeats it, for at most [`Client::timeout`], while the broker answers that
    /// it does not coordinate the group or is still loading it.
    pub(crate) async fn ask_group<T, F: Future<Output = Result<T>>>(
        &self,
        group: &str,
        // With `AsyncFn`, the compiler cannot prove that the future of the caller is `Send`.
        ask: impl Fn(Arc<Connection>) -> F,
    ) -> Result<T> {
        let began = Instant::now();
        loop {
            let coordinator = self.coordinator(CoordinatorKind::Group, group).await?;
            match ask(coordinator).await {
                Err(error) if did_nothing(&error) && began.elapsed() < self.timeout() => {
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                answer => return answer,
            }
        }
    }
}

/// Whether the broker refused the request without any effect, because it does not coordinate the group or has not loaded it
/// yet. Such a request can be repeated safely.
fn did_nothing(error: &ClientError) -> bool {
    matches!(
        error.response_error(),
        Some(
            ResponseError::NotCoordinator
                | ResponseError::CoordinatorNotAvailable
                | ResponseError::CoordinatorLoadInProgress
        )
    )
}
