//! A request with several responses, as the fetches between brokers can have.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dlog_env::transfer::TimeLimit;
use dlog_protocol::ProtocolError;
use kafka_protocol::messages::ApiKey;
use tokio::sync::mpsc;

use crate::connection::{ANSWER_TIMED_OUT, timed_out};
use crate::error::Result;
use crate::requests::Requests;

/// The responses to one request. Only their content says which one is the last.
pub struct Responses {
    pub(crate) requests: Arc<Requests>,
    pub(crate) api: ApiKey,
    pub(crate) frames: mpsc::Receiver<Bytes>,
}

impl Responses {
    /// Waits for the next response, and decodes its frame with `read`.
    ///
    /// # Errors
    /// As [`crate::Connection::call`].
    pub async fn next<T>(
        &mut self,
        patience: Duration,
        read: impl FnOnce(Bytes) -> Result<T, ProtocolError>,
    ) -> Result<T> {
        let requests = &self.requests;
        let patience = requests.time_for(&Bytes::new(), patience);
        let time_limit = TimeLimit::start(patience);
        requests.set_last_time_limit(time_limit.clone());
        match time_limit.run(std::pin::pin!(self.frames.recv())).await {
            Ok(Some(frame)) => read(frame).map_err(|source| requests.malformed(source)),
            Ok(None) => Err(requests.disconnected()),
            Err(_) => {
                requests.close(ANSWER_TIMED_OUT);
                Err(timed_out(self.api, requests.address(), patience))
            }
        }
    }
}
