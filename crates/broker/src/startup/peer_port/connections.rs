//! Accepts connections to the peer port, and checks that they come from nodes.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use dlog_broker_cluster::frames::GREETING;
use dlog_broker_context::connection::log_limit::LogLimit;
use dlog_broker_records::net::accept;
use dlog_broker_records::net::connection::Ended;
use dlog_broker_records::net::listener::BoundListener;
use dlog_broker_records::net::login::LOGIN_TIMEOUT;
use dlog_broker_records::net::peer::{self, PeerConnection};
use dlog_broker_records::net::transport::Transport;
use dlog_env::Stream;
use dlog_env::task::boxed;
use dlog_env::tls::{PlaintextPeers, is_handshake, is_no_tls};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::PeerPort;

/// Limit of connections to the peer port. Other nodes need a few connections each.
const MAX_CONNECTIONS: usize = 10_000;

/// A connection that is in its handshake, or has sent nothing, ends when this many newer ones have arrived. So strangers can neither
/// use up the file descriptors nor keep nodes out.
const MAX_BEGINNING: usize = 1_000;

/// Longest time in which another node reads nothing.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// A connection whose first byte has arrived.
struct Begun {
    stream: Transport,
    /// Whether it carries frames of nodes.
    is_greeting: bool,
}

/// The state that all connections of the port share.
struct Connections {
    port: Arc<PeerPort>,
    listener: BoundListener,
    tasks: TaskTracker,
    stop: CancellationToken,
    refusals: LogLimit,
}

impl PeerPort {
    /// Accepts until `stop`; every connection becomes a task of `tasks`.
    pub(crate) async fn accept(
        self: Arc<Self>,
        listener: BoundListener,
        tasks: TaskTracker,
        stop: CancellationToken,
    ) {
        let shared = Arc::new(Connections {
            port: self,
            listener,
            tasks,
            stop,
            refusals: LogLimit::default(),
        });
        let places = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        let mut newest = VecDeque::new();
        for number in 0.. {
            let accepted = tokio::select! {
                biased;
                accepted = shared.listener.accept() => accepted,
                () = shared.stop.cancelled() => return,
            };
            let Ok((stream, peer)) = accepted else {
                // Out of descriptors, or of one connection that vanished.
                tokio::time::sleep(accept::ACCEPT_PAUSE).await;
                continue;
            };
            let Ok(place) = places.clone().try_acquire_owned() else {
                if shared.refusals.is_due() {
                    tracing::warn!(event = "connections_refused", %peer, "a connection to the peer port was refused: there are too many");
                }
                continue;
            };
            let displaced = CancellationToken::new();
            newest.truncate(MAX_BEGINNING - 1);
            newest.push_front(displaced.clone().drop_guard());
            let connections = shared.clone();
            let connection = PeerConnection::new(peer, number);
            let serving = boxed(async move {
                tokio::select! {
                    biased;
                    () = connections.serve(stream, connection, &displaced) => {}
                    () = connections.stop.cancelled() => {}
                }
                drop(place);
            });
            shared.tasks.spawn(match shared.port.cluster.get() {
                Some(cluster) => cluster.run_queue.adopt(serving),
                None => serving,
            });
        }
    }
}

impl Connections {
    async fn serve(
        &self,
        stream: Stream,
        connection: PeerConnection,
        displaced: &CancellationToken,
    ) {
        let peer = connection.peer;
        if let Err(error) = stream.set_server_options(0, 0) {
            tracing::debug!(%peer, %error, "socket options were not set");
        }
        let beginning = displaced.run_until_cancelled(self.begin(stream, peer));
        let Some(begun) = beginning.await.flatten() else {
            return;
        };
        let Begun {
            stream,
            is_greeting,
        } = begun;
        let is_encrypted = stream.is_encrypted();
        let plaintext = self.listener.plaintext.as_ref().filter(|_| !is_encrypted);
        let _counted = plaintext.map(PlaintextPeers::count);
        let forbidden = async {
            match plaintext {
                Some(plaintext) => plaintext.until_forbidden().await,
                None => std::future::pending().await,
            }
        };
        let serving = async {
            if is_greeting {
                return peer::serve(&*self.port, stream, connection).await;
            }
            let state = self.port.state.wait().await;
            let (listener, tasks, stop) = (&self.listener, &self.tasks, &self.stop);
            accept::admit_peer(listener, state, tasks, stop, stream, peer);
        };
        tokio::select! {
            biased;
            () = forbidden => {}
            () = serving => {}
        }
    }

    /// Waits for the first byte of a connection, after its TLS handshake if the port has TLS. `None` if the connection ended, or was
    /// refused.
    async fn begin(&self, stream: Stream, peer: SocketAddr) -> Option<Begun> {
        let stream = Transport::from(stream);
        let tls = match (&self.listener.tls, &self.listener.plaintext) {
            (Some(tls), Some(plaintext)) if plaintext.is_allowed() => {
                is_handshake(first_byte(&stream).await?).then_some(tls)
            }
            (tls, _) => tls.as_ref(),
        };
        let stream = match tls {
            Some(tls) => {
                let socket = stream.socket().clone();
                let shaken = accept::shake_hands(tls, socket, STALL_TIMEOUT, &self.tasks).await;
                let shaken = shaken.inspect_err(|error| self.log_refusal(peer, error));
                shaken.ok()?.0
            }
            None => stream,
        };
        let first = first_byte(&stream).await?;
        // A port without TLS ends a handshake at once, so that a node with `migrate` tries plaintext.
        (!is_handshake(first)).then_some(Begun {
            is_greeting: first == GREETING,
            stream,
        })
    }

    fn log_refusal(&self, peer: SocketAddr, error: &Ended) {
        // A node that does not trust this one would say so before it ends the connection.
        if is_broken(error) {
            tracing::debug!(%peer, %error, "a connection to the peer port ended during its handshake");
        } else if self.refusals.is_due() {
            let solution = match error {
                Ended::Handshake(error) if is_no_tls(error) => {
                    "If it comes from a node that has none yet, set peer.security=migrate until all have one"
                }
                _ => "If it comes from a node, compare tls.crt and ca.crt of both nodes",
            };
            tracing::warn!(event = "peer_refused", %peer, %error, "a connection to the peer port was refused: only nodes with a certificate of this cluster may use it. {solution}");
        }
    }
}

async fn first_byte(stream: &Transport) -> Option<u8> {
    let first = tokio::time::timeout(LOGIN_TIMEOUT, stream.peek()).await;
    first.ok()?.ok()?
}

/// Whether a connection ended without a reason, as when a node is killed or gives up waiting.
fn is_broken(ended: &Ended) -> bool {
    match ended {
        Ended::Handshake(error) => matches!(
            error.kind(),
            io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset
        ),
        _ => true,
    }
}
