//! Finding the broker that coordinates a group or a transactional id.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::FindCoordinatorRequest;
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::protocol::StrBytes;
use tokio::time::Instant;

use crate::cluster::{Client, RETRY_DELAY, address};
use crate::connection::Connection;
use crate::error::{ClientError, Result};

/// The version of FindCoordinator that has a list of keys.
const SEVERAL_KEYS: i16 = 4;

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
        let began = Instant::now();
        loop {
            let found = self.find_coordinator(kind, &key).await?;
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

    /// Brokers before Kafka 3.0 take one key in a field of its own.
    async fn find_coordinator(
        &self,
        kind: CoordinatorKind,
        key: &StrBytes,
    ) -> Result<Option<Coordinator>> {
        let request = FindCoordinatorRequest::default().with_key_type(match kind {
            CoordinatorKind::Group => 0,
            CoordinatorKind::Transaction => 1,
        });
        if self
            .any()
            .await?
            .serves::<FindCoordinatorRequest>(SEVERAL_KEYS)
        {
            let answer = self
                .call(
                    &request.with_coordinator_keys(vec![key.clone()]),
                    SEVERAL_KEYS,
                )
                .await?;
            return Ok(answer.coordinators.into_iter().find(|it| it.key == *key));
        }
        let answer = self
            .call(&request.with_key(key.clone()), SEVERAL_KEYS - 1)
            .await?;
        let found = Coordinator::default()
            .with_node_id(answer.node_id)
            .with_host(answer.host)
            .with_port(answer.port);
        Ok(Some(
            found
                .with_error_code(answer.error_code)
                .with_error_message(answer.error_message),
        ))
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
