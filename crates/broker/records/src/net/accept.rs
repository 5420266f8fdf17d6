//! Accepts connections within the configured limits. Goes on when the process runs out of file descriptors.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use dlog_broker_cluster::client_fencing::{ClientGate, GateEntry};
use dlog_broker_context::BrokerState;
use dlog_broker_context::connection::ConnectionInfo;
use dlog_broker_context::connection::counts::{ConnectionPermit, PendingLogin};
use dlog_broker_context::connection::usage::{Meter, UsedTopics};
use dlog_broker_node::config::Protocol;
use dlog_env::task::{BoxFuture, boxed};
use dlog_env::tls::TlsServer;
use dlog_env::{ReadHalf, Stream, WriteHalf};
use dlog_metadata::Endpoint;
use dlog_security::quota::CONNECTION_RATE;
use dlog_security::{Caller, Principal};
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::connection::{self, Ended};
use super::ending::log_end;
use super::listener::BoundListener;
use super::login::{Beginning, LOGIN_TIMEOUT, Login};
use super::transport::Transport;

/// How long accepting pauses after an error such as "too many open files".
pub const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Longest time for which a connection above its quota stays open.
const MAX_THROTTLE: Duration = Duration::from_secs(1);

/// Accepts until `stop`; every connection becomes a task of `tasks`.
pub fn accept(
    listener: BoundListener,
    state: Arc<BrokerState>,
    tasks: TaskTracker,
    stop: CancellationToken,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        state.cluster.gate.add_listener(&listener.socket);
        loop {
            let accepted = tokio::select! {
                biased;
                accepted = listener.accept() => accepted,
                () = stop.cancelled() => return,
            };
            match accepted {
                Ok((stream, peer)) => admit(&listener, &state, &tasks, &stop, stream.into(), peer),
                Err(error) if is_of_one_connection(&error) => {
                    tracing::debug!(%error, listener = listener.endpoint.listener, "a connection ended before it was accepted");
                }
                // Close the file of a segment to free a descriptor for the connection. The file can be opened again.
                Err(_)
                    if state
                        .env
                        .disk
                        .kept()
                        .is_some_and(|kept| kept.files.make_room()) => {}
                Err(error) => {
                    // Probably the process is out of file descriptors or memory. Pause, until other connections
                    // have ended.
                    tracing::warn!(event = "accept_failed", %error, listener = listener.endpoint.listener, "cannot accept connections");
                    state.metrics.accept_failed();
                    tokio::select! {
                        biased;
                        () = tokio::time::sleep(ACCEPT_PAUSE) => {}
                        () = stop.cancelled() => return,
                    }
                }
            }
        }
    })
}

/// Ends all connections when another cluster has replaced this one. Their records would be missing there.
pub fn end_when_superseded(state: Arc<BrokerState>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut superseded = state.remote.watch_superseded();
        while let Some(Ok(())) = state
            .stopping
            .run_until_cancelled(superseded.changed())
            .await
        {
            if state.remote.is_superseded() {
                state
                    .clients
                    .all()
                    .iter()
                    .for_each(|connection| connection.revoke());
            }
        }
    })
}

fn is_of_one_connection(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionAborted, ConnectionRefused, ConnectionReset, Interrupted};
    matches!(
        error.kind(),
        ConnectionAborted | ConnectionRefused | ConnectionReset | Interrupted
    )
}

/// Serves a connection that was accepted, within the limits.
fn admit(
    listener: &BoundListener,
    state: &Arc<BrokerState>,
    tasks: &TaskTracker,
    stop: &CancellationToken,
    stream: Transport,
    peer: SocketAddr,
) {
    if state.cluster.controller.has_quotas()
        && let Err(wait) =
            state
                .quotas
                .admit_connection(state.image().security(), peer.ip(), state.monotonic_ms())
    {
        note_refusal(state, peer, CONNECTION_RATE);
        // As Kafka: the connection stays unanswered until the next one is allowed. That slows a client in a loop.
        if let Ok(place) = state.connections.throttled.clone().try_acquire_owned() {
            tasks.spawn(boxed(async move {
                tokio::time::sleep(wait.min(MAX_THROTTLE)).await;
                drop((stream, place));
            }));
        }
        return;
    }
    let entry = Entry {
        endpoint: listener.endpoint.clone(),
        protocol: listener.protocol,
        tls: listener.tls.clone(),
        is_node: false,
    };
    admit_at(entry, state, tasks, stop, stream, peer);
}

/// Serves a connection of another node after its handshake, if it had one.
pub fn admit_peer(
    listener: &BoundListener,
    state: &Arc<BrokerState>,
    tasks: &TaskTracker,
    stop: &CancellationToken,
    stream: Transport,
    peer: SocketAddr,
) {
    let entry = Entry {
        endpoint: listener.endpoint.clone(),
        protocol: if stream.is_encrypted() {
            Protocol::Ssl
        } else {
            Protocol::Plaintext
        },
        tls: None,
        is_node: true,
    };
    admit_at(entry, state, tasks, stop, stream, peer);
}

/// Opens a connection from this process to itself. The server takes it for one of a node, which needs no login.
///
/// # Errors
/// The error of the operating system.
pub fn connect_inside(
    endpoint: &Arc<Endpoint>,
    state: &Arc<BrokerState>,
    tasks: &TaskTracker,
    stop: &CancellationToken,
) -> io::Result<(ReadHalf, WriteHalf)> {
    let (server, client) = dlog_env::pair()?;
    let entry = Entry {
        endpoint: endpoint.clone(),
        protocol: Protocol::Plaintext,
        tls: None,
        is_node: true,
    };
    let here = SocketAddr::from((std::net::Ipv4Addr::LOCALHOST, 0));
    admit_at(entry, state, tasks, stop, server.into(), here);
    Ok(client)
}

/// The way by which a connection reaches the server.
struct Entry {
    endpoint: Arc<Endpoint>,
    protocol: Protocol,
    tls: Option<TlsServer>,
    /// Whether the connection comes from a node of this cluster.
    is_node: bool,
}

impl Entry {
    /// Counts the connection, unless a limit is reached. The error is the name of that limit.
    fn count(
        &self,
        state: &BrokerState,
        peer: SocketAddr,
    ) -> Result<(ConnectionPermit, Option<PendingLogin>), &'static str> {
        let settings = &state.settings().clients;
        let address = (!self.is_node).then(|| peer.ip());
        let permit = state.connections.admit_from(address, settings)?;
        // TLS is the beginning of a login. A node has shown its certificate already.
        let is_pending = self.protocol != Protocol::Plaintext && !self.is_node;
        let pending = is_pending.then(|| state.connections.await_login(settings));
        Ok((permit, pending.transpose()?))
    }

    fn info(&self, id: u64, peer: SocketAddr, stop: CancellationToken) -> ConnectionInfo {
        // In the other cases the certificate, the login or the first frame of a node names the caller.
        let caller = match self.protocol == Protocol::Plaintext && !self.is_node {
            true => OnceLock::from(Caller::new(Principal::Anonymous, peer.ip())),
            false => OnceLock::new(),
        };
        ConnectionInfo {
            refused_batches:
                dlog_broker_context::connection::refused_batches::RefusedBatches::default(),
            id,
            peer,
            caller,
            login: Mutex::default(),
            stop,
            is_for_client: AtomicBool::new(false),
            is_revoked: AtomicBool::new(false),
            protocol: self.protocol,
            endpoint: self.endpoint.clone(),
            software: OnceLock::new(),
            muted_ms: AtomicU64::new(0),
            since: Instant::now(),
            client_id: OnceLock::new(),
            topics: UsedTopics::default(),
            meter: Meter::default(),
            fetches: dlog_broker_context::connection::FetchNotes::default(),
            next: dlog_broker_context::connection::NextHook::default(),
        }
    }

    /// Does the TLS handshake, if the listener has TLS. Returns the stream of requests.
    async fn open(
        &self,
        state: &BrokerState,
        info: &ConnectionInfo,
        stream: Transport,
        tasks: &TaskTracker,
    ) -> Result<Transport, Ended> {
        let Some(tls) = &self.tls else {
            return Ok(stream);
        };
        let stall_timeout = Duration::from_millis(state.settings().clients.write_timeout_ms);
        let (stream, certificate) = tokio::select! {
            biased;
            shaken = shake_hands(tls, stream.socket().clone(), stall_timeout, tasks) => shaken?,
            () = info.stop.cancelled() => return Err(Ended::Shutdown),
        };
        if self.protocol == Protocol::Ssl {
            identify(state, info, certificate.as_deref())?;
        }
        Ok(stream)
    }
}

/// Lets the gate end a connection. It shuts the socket below TLS, so that it never waits for a worker.
fn add_to_gate(gate: &Arc<ClientGate>, stream: &Transport, info: Arc<ConnectionInfo>) -> GateEntry {
    let socket = Arc::downgrade(stream.socket());
    let id = info.id;
    let shut = move || {
        // The client sends its open requests to another node. This one must not execute them later.
        info.revoke();
        if let Some(socket) = socket.upgrade() {
            // An error means that the connection has ended already.
            let _ = socket.finish();
        }
    };
    gate.add_connection(id, Box::new(shut))
}

fn admit_at(
    entry: Entry,
    state: &Arc<BrokerState>,
    tasks: &TaskTracker,
    stop: &CancellationToken,
    stream: Transport,
    peer: SocketAddr,
) {
    if state.remote.is_superseded() {
        state.metrics.connection_refused();
        return;
    }
    let (permit, pending) = match entry.count(state, peer) {
        Ok(counted) => counted,
        Err(limit) => return note_refusal(state, peer, limit),
    };
    // The operating system sizes the buffers of encrypted connections between nodes.
    if let Transport::Plain(socket) = &stream {
        set_options(state, socket, peer);
    }
    let info = Arc::new(entry.info(state.connections.next_id(), peer, stop.child_token()));
    info.meter.time.follow(state.image().security());
    let gate_entry = add_to_gate(&state.cluster.gate, &stream, info.clone());
    let (run_queue, state, closers) = (&state.cluster.run_queue, state.clone(), tasks.clone());
    tasks.spawn(run_queue.adopt(boxed(async move {
        state.metrics.connection_opened();
        state.clients.add(&info);
        let opened = entry.open(&state, &info, stream, &closers).await;
        let ended = match opened {
            Ok(stream) => {
                let beginning = match pending.filter(|_| entry.protocol.has_login()) {
                    Some(pending) => Beginning::Login(Box::new(Login::new(&state, pending))),
                    None if entry.is_node => Beginning::Node,
                    None => Beginning::Open,
                };
                let mut serving = pin!(connection::serve(
                    state.clone(),
                    stream,
                    info.clone(),
                    beginning
                ));
                poll_fn(|cx| info.meter.time.measure(|| serving.as_mut().poll(cx))).await
            }
            Err(ended) => ended,
        };
        state.metrics.connection_closed();
        state.clients.remove(&info);
        state.share.disconnected(&state, info.id);
        drop(gate_entry);
        drop(permit);
        log_end(&state, &info, &ended);
    })));
}

fn note_refusal(state: &BrokerState, peer: SocketAddr, limit: &str) {
    state.metrics.connection_refused();
    if state.connections.refusals.is_due() {
        tracing::warn!(event = "connections_refused", %peer, limit, "connections are refused");
    }
}

fn set_options(state: &BrokerState, stream: &Stream, peer: SocketAddr) {
    let settings = &state.settings().clients;
    // -1 leaves it to the operating system, as 0.
    let bytes = |set: i32| usize::try_from(set).unwrap_or(0);
    let send = bytes(settings.socket_send_buffer_bytes);
    let receive = bytes(settings.socket_receive_buffer_bytes);
    if let Err(error) = stream.set_server_options(send, receive) {
        tracing::debug!(%peer, %error, "socket options were not set");
    }
}

/// Takes the user of a connection from the certificate of the client. Without one, the client is anonymous.
fn identify(
    state: &BrokerState,
    info: &ConnectionInfo,
    certificate: Option<&[u8]>,
) -> Result<(), Ended> {
    let principal = match certificate {
        None => Principal::Anonymous,
        Some(certificate) => {
            let user = state.settings().certificate_rules.user(certificate);
            let user = user.map_err(|error| Ended::Login(error.to_string()))?;
            state.metrics.login(true);
            Principal::User(user)
        }
    };
    let _ = info.caller.set(Caller::new(principal, info.peer.ip()));
    Ok(())
}

/// Does the TLS handshake of a connection. Returns the stream of its decrypted bytes, and the client's certificate in DER.
pub async fn shake_hands(
    tls: &TlsServer,
    stream: Arc<Stream>,
    stall_timeout: Duration,
    tasks: &TaskTracker,
) -> Result<(Transport, Option<Vec<u8>>), Ended> {
    let accepting = async {
        // Probes of load balancers connect, and send nothing.
        match stream.peek().await? {
            Some(_) => tls.establish(stream, stall_timeout).await.map(Some),
            None => Ok(None),
        }
    };
    match tokio::time::timeout(LOGIN_TIMEOUT, accepting).await {
        Ok(Ok(None)) => Err(Ended::ByPeer),
        Ok(Ok(Some(accepted))) => {
            let closer = accepted.closer;
            tasks.spawn(boxed(async move {
                if let Err(error) = closer.run().await {
                    tracing::debug!(%error, "an encrypted connection broke");
                }
            }));
            Ok((Transport::Tls(accepted.connection), accepted.certificate))
        }
        Ok(Err(error)) => Err(Ended::Handshake(error)),
        Err(_) => Err(Ended::Handshake(io::ErrorKind::TimedOut.into())),
    }
}
