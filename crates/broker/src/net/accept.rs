//! Accepts connections within the configured limits. Goes on when the process runs out of file descriptors.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use dlog_env::tls::TlsServer;
use dlog_env::{ReadHalf, Stream, WriteHalf};
use dlog_metadata::Endpoint;
use dlog_security::{Caller, Principal};
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::ConnectionInfo;
use super::clients::{Meter, UsedTopics};
use super::connection::{self, Ended};
use super::ending::log_end;
use super::listener::BoundListener;
use super::login::{Beginning, LOGIN_TIMEOUT, Login};
use crate::cluster::PEER_LISTENER;
use crate::config::Protocol;
use crate::state::BrokerState;

/// How long accepting pauses after an error such as "too many open files".
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Accepts until `stop`; every connection becomes a task of `tasks`.
pub async fn accept(
    listener: BoundListener,
    state: Arc<BrokerState>,
    tasks: TaskTracker,
    stop: CancellationToken,
) {
    loop {
        let accepted = tokio::select! {
            biased;
            accepted = listener.accept() => accepted,
            () = stop.cancelled() => return,
        };
        match accepted {
            Ok((stream, peer)) => admit(&listener, &state, &tasks, &stop, stream, peer),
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
}

fn is_of_one_connection(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionAborted, ConnectionRefused, ConnectionReset, Interrupted};
    matches!(
        error.kind(),
        ConnectionAborted | ConnectionRefused | ConnectionReset | Interrupted
    )
}

/// Serves a connection that was accepted, within the limits.
pub(crate) fn admit(
    listener: &BoundListener,
    state: &Arc<BrokerState>,
    tasks: &TaskTracker,
    stop: &CancellationToken,
    stream: Stream,
    peer: SocketAddr,
) {
    let principal = match (&*listener.endpoint.listener, listener.protocol) {
        (PEER_LISTENER, _) => Some(Principal::Node),
        (_, Protocol::Plaintext) => Some(Principal::Anonymous),
        _ => None,
    };
    let entry = Entry {
        endpoint: listener.endpoint.clone(),
        protocol: listener.protocol,
        tls: listener.tls.clone(),
        principal,
    };
    admit_at(entry, state, tasks, stop, stream, peer);
}

/// As [`admit`], for a connection of another node after its handshake, if it had one.
pub(crate) fn admit_peer(
    listener: &BoundListener,
    is_encrypted: bool,
    state: &Arc<BrokerState>,
    tasks: &TaskTracker,
    stop: &CancellationToken,
    stream: Stream,
    peer: SocketAddr,
) {
    let entry = Entry {
        endpoint: listener.endpoint.clone(),
        protocol: match is_encrypted {
            true => Protocol::Ssl,
            false => Protocol::Plaintext,
        },
        tls: None,
        principal: Some(Principal::Node),
    };
    admit_at(entry, state, tasks, stop, stream, peer);
}

/// Opens a connection from this process to itself. The server takes it for one of a node, which needs no login.
///
/// # Errors
/// The error of the operating system.
pub(crate) fn connect_inside(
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
        principal: Some(Principal::Node),
    };
    let here = SocketAddr::from((std::net::Ipv4Addr::LOCALHOST, 0));
    admit_at(entry, state, tasks, stop, server, here);
    Ok(client)
}

/// The way by which a connection reaches the server.
struct Entry {
    endpoint: Arc<Endpoint>,
    protocol: Protocol,
    tls: Option<TlsServer>,
    /// The principal of the connection; `None` if its certificate or its login decides.
    principal: Option<Principal>,
}

fn admit_at(
    entry: Entry,
    state: &Arc<BrokerState>,
    tasks: &TaskTracker,
    stop: &CancellationToken,
    stream: Stream,
    peer: SocketAddr,
) {
    let Entry {
        endpoint,
        protocol,
        tls,
        principal,
    } = entry;
    let admitted = {
        let settings = &state.settings().clients;
        let permit = state.connections.admit(peer.ip(), settings);
        permit.and_then(|permit| {
            // TLS is the beginning of a login.
            let is_pending = protocol != Protocol::Plaintext;
            let pending = is_pending.then(|| state.connections.await_login(settings));
            Ok((permit, pending.transpose()?))
        })
    };
    let (permit, pending) = match admitted {
        Ok(admitted) => admitted,
        Err(limit) => {
            state.metrics.connection_refused();
            if state.connections.may_warn(state.now_ms()) {
                tracing::warn!(event = "connections_refused", %peer, limit, "connections are refused");
            }
            return;
        }
    };
    let (send, receive, stall_timeout) = {
        let settings = &state.settings().clients;
        // -1 leaves it to the operating system, as 0.
        let bytes = |set: i32| usize::try_from(set).unwrap_or(0);
        (
            bytes(settings.socket_send_buffer_bytes),
            bytes(settings.socket_receive_buffer_bytes),
            Duration::from_millis(settings.write_timeout_ms),
        )
    };
    if let Err(error) = stream.set_server_options(send, receive) {
        tracing::debug!(%peer, %error, "socket options were not set");
    }
    let is_node = principal == Some(Principal::Node);
    // The first frame of a node may name the client that it acts for.
    let known = principal.filter(|_| !is_node);
    let caller = known.map(|principal| Caller::new(principal, peer.ip()));
    let info = Arc::new(ConnectionInfo {
        id: state.connections.next_id(),
        peer,
        caller: caller.map_or_else(OnceLock::new, OnceLock::from),
        login: Mutex::default(),
        stop: stop.child_token(),
        is_for_client: AtomicBool::new(false),
        is_revoked: AtomicBool::new(false),
        protocol,
        endpoint,
        software: OnceLock::new(),
        muted_ms: AtomicU64::new(0),
        since: Instant::now(),
        client_id: OnceLock::new(),
        topics: UsedTopics::default(),
        meter: Meter::default(),
        next: super::NextHook::default(),
    });
    let (state, relays) = (state.clone(), tasks.clone());
    tasks.spawn(async move {
        state.metrics.connection_opened();
        state.clients.add(&info);
        let shaken = match tls {
            None => Ok((stream, None)),
            Some(tls) => {
                let shaking = shake_hands(&tls, stream, stall_timeout, &relays);
                tokio::select! {
                    biased;
                    shaken = shaking => shaken,
                    () = info.stop.cancelled() => Err(Ended::Shutdown),
                }
            }
        };
        let identified = shaken.and_then(|(stream, certificate)| {
            // The certificate of a node was checked before it came here.
            if protocol == Protocol::Ssl && !is_node {
                identify(&state, &info, certificate.as_deref())?;
            }
            Ok(stream)
        });
        let ended = match identified {
            Ok(stream) => {
                let beginning = match pending.filter(|_| protocol.has_login()) {
                    Some(pending) => Beginning::Login(Box::new(Login::new(&state, pending))),
                    None if is_node => Beginning::Node,
                    None => Beginning::Open,
                };
                let stream = Arc::new(stream);
                connection::serve(state.clone(), stream, info.clone(), beginning).await
            }
            Err(ended) => ended,
        };
        state.metrics.connection_closed();
        state.clients.remove(&info);
        state.share.disconnected(&state, info.id);
        drop(permit);
        log_end(&state, &info, &ended);
    });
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
pub(crate) async fn shake_hands(
    tls: &TlsServer,
    stream: Stream,
    stall_timeout: Duration,
    tasks: &TaskTracker,
) -> Result<(Stream, Option<Vec<u8>>), Ended> {
    let accepting = async {
        // Probes of load balancers connect, and send nothing.
        match stream.peek().await? {
            Some(_) => tls.accept(stream, stall_timeout).await.map(Some),
            None => Ok(None),
        }
    };
    match tokio::time::timeout(LOGIN_TIMEOUT, accepting).await {
        Ok(Ok(None)) => Err(Ended::ByPeer),
        Ok(Ok(Some(accepted))) => {
            let relay = accepted.relay;
            tasks.spawn(async move {
                if let Err(error) = relay.run().await {
                    tracing::debug!(%error, "an encrypted connection broke");
                }
            });
            Ok((accepted.stream, accepted.certificate))
        }
        Ok(Err(error)) => Err(Ended::Handshake(error)),
        Err(_) => Err(Ended::Handshake(io::ErrorKind::TimedOut.into())),
    }
}
