//! The context of a request: the server, and the connection that the request came on.

use std::sync::Arc;

use kafka_protocol::protocol::StrBytes;

use crate::connection::ConnectionInfo;
use crate::state::BrokerState;

/// The context of a request.
#[derive(Clone)]
pub struct Context {
    /// The server.
    pub state: Arc<BrokerState>,
    /// The connection that the request came on.
    pub connection: Arc<ConnectionInfo>,
    /// Version of the request.
    pub version: i16,
    /// The client id.
    pub client_id: Option<StrBytes>,
    /// Whether the handler has asked for a permission.
    #[cfg(debug_assertions)]
    pub has_asked: Arc<std::sync::atomic::AtomicBool>,
}

impl Context {
    /// The context of a request that came on a connection.
    pub fn new(
        state: Arc<BrokerState>,
        connection: Arc<ConnectionInfo>,
        version: i16,
        client_id: Option<StrBytes>,
    ) -> Self {
        Self {
            state,
            connection,
            version,
            client_id,
            #[cfg(debug_assertions)]
            has_asked: Arc::default(),
        }
    }

    /// Runs work that may wait for a disk on a blocking thread instead of a tokio worker.
    pub async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&BrokerState) -> T + Send + 'static,
    ) -> T {
        let state = self.state.clone();
        match self.state.spawn_blocking(move || work(&state)).await {
            Ok(value) => value,
            Err(error) => match error.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                // Only a runtime that is shutting down drops blocking work, and then the answer is not
                // needed.
                Err(_) => std::future::pending().await,
            },
        }
    }
}
