//! The interface to the schema registry. It checks produced records, and answers the commands on Kafka's port.
//!
//! The program that has a registry implements [`SchemaRegistry`] and sets [`crate::state::BrokerState::registry`].

use dlog_metadata::schemas_topic::SchemaChecks;
use dlog_security::Caller;
use dlog_storage::record::Batch;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

/// A request of the registry's REST API.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RegistryRequest {
    /// The HTTP method.
    pub method: String,
    /// The path with its query.
    pub target: String,
    /// The body.
    pub body: String,
}

/// The answer to a [`RegistryRequest`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RegistryResponse {
    /// The HTTP status.
    pub status: u16,
    /// The body.
    pub body: String,
}

/// The schema registry of the process.
pub trait SchemaRegistry: Send + Sync {
    /// Answers a request. *The registry checks the rights of the caller.*
    fn answer(&self, request: RegistryRequest, caller: Caller) -> BoxFuture<'_, RegistryResponse>;

    /// Returns the refused records of a batch, each with its index and the reason. An error says why the registry has not decided
    /// before the deadline.
    fn check<'a>(
        &'a self,
        topic: &'a str,
        checks: SchemaChecks,
        batch: Batch,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Vec<(i32, String)>, String>>;
}

/// The most produce requests that decompress batches at the same time.
const MAX_UNPACKED: usize = 16;

/// Bounds the threads that decompress produced batches, or that wait for the memory to do so.
pub struct UnpackedBatches(Semaphore);

impl Default for UnpackedBatches {
    fn default() -> Self {
        Self(Semaphore::new(MAX_UNPACKED))
    }
}

impl UnpackedBatches {
    /// Waits for a turn, which ends when the permit is dropped.
    pub async fn reserve(&self) -> Option<SemaphorePermit<'_>> {
        self.0.acquire().await.ok()
    }
}
