//! Nodes without TLS, while a cluster changes to it.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// How long another node has to answer the beginning of a handshake. An old release is silent while it starts, and its callers give up
/// after a second.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a node must leave all handshakes unanswered to count as silent. A busy node with TLS answers sooner. A plaintext connection to it
/// would stay open, and the operator waits for the last one to end.
const SILENT_AFTER: Duration = Duration::from_secs(5);

/// How long a silent node is taken for one without TLS.
const SILENT_FOR: Duration = Duration::from_secs(10);

/// Whether nodes may connect to each other without TLS. The server's and the client's side share it.
#[derive(Clone, Debug)]
pub struct PlaintextPeers(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    is_allowed: watch::Sender<bool>,
    /// Addresses that did not answer a handshake, and when.
    silent: Mutex<HashMap<String, Instant>>,
    /// The start of the first unanswered handshake, by address.
    unanswered: Mutex<HashMap<String, Instant>>,
    /// Open connections that carry frames of nodes.
    open: Arc<()>,
}

/// Counts as an open connection until it is dropped.
#[derive(Debug)]
pub struct PlaintextConnection(#[expect(dead_code, reason = "it is counted")] Arc<()>);

impl PlaintextPeers {
    /// Nodes that may, or may not, connect without TLS.
    #[must_use]
    pub fn new(is_allowed: bool) -> Self {
        Self(Arc::new(Shared {
            is_allowed: watch::Sender::new(is_allowed),
            silent: Mutex::default(),
            unanswered: Mutex::default(),
            open: Arc::default(),
        }))
    }

    /// Whether they may.
    #[must_use]
    pub fn is_allowed(&self) -> bool {
        *self.0.is_allowed.borrow()
    }

    /// Changes whether they may.
    pub fn allow(&self, is_allowed: bool) {
        self.0.is_allowed.send_replace(is_allowed);
    }

    /// Waits until they may not.
    pub async fn until_forbidden(&self) {
        let mut allowed = self.0.is_allowed.subscribe();
        // The sender lives as long as `self`.
        let _ = allowed.wait_for(|is_allowed| !is_allowed).await;
    }

    /// Counts a connection.
    #[must_use]
    pub fn count(&self) -> PlaintextConnection {
        PlaintextConnection(self.0.open.clone())
    }

    /// Number of counted connections that are open.
    #[must_use]
    pub fn open(&self) -> usize {
        Arc::strong_count(&self.0.open) - 1
    }

    /// Runs a handshake with the node at an address. `None` if that node is silent.
    pub(super) async fn unless_silent<T>(
        &self,
        address: &str,
        handshake: impl Future<Output = T>,
    ) -> Option<T> {
        if self.is_silent(address) {
            return None;
        }
        let now = Instant::now();
        let since = *self
            .0
            .unanswered
            .lock()
            .entry(address.to_owned())
            .or_insert(now);
        let deadline = (since + SILENT_AFTER).max(now + ANSWER_TIMEOUT);
        let answer = timeout_at(deadline, handshake).await.ok();
        match answer {
            Some(_) => self.0.unanswered.lock().remove(address),
            None => self.0.silent.lock().insert(address.to_owned(), deadline),
        };
        answer
    }

    fn is_silent(&self, address: &str) -> bool {
        let mut silent = self.0.silent.lock();
        silent.retain(|_, since| since.elapsed() < SILENT_FOR);
        silent.contains_key(address)
    }
}

/// Whether a handshake failed because the other node does not speak TLS. *A certificate that one side refuses never leads to
/// plaintext.*
pub(super) fn has_no_tls(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionReset, UnexpectedEof};
    matches!(error.kind(), ConnectionReset | UnexpectedEof) || super::is_no_tls(error)
}

#[cfg(test)]
mod tests {
    use tokio::time::{sleep, timeout};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_node_is_not_silent_and_impatient_callers_find_a_silent_one() {
        let peers = PlaintextPeers::new(true);
        let handshake = |seconds| peers.unless_silent("node", sleep(Duration::from_secs(seconds)));
        for _ in 0..3 {
            assert_eq!(handshake(3).await, Some(()));
        }
        let began = Instant::now();
        while timeout(Duration::from_secs(1), handshake(60))
            .await
            .is_err()
        {}
        assert_eq!(began.elapsed().as_secs(), SILENT_AFTER.as_secs());
        assert_eq!(handshake(0).await, None);
        sleep(SILENT_FOR).await;
        assert_eq!(handshake(0).await, Some(()));
    }
}
