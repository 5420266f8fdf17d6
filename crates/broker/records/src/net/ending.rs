//! The log line for the end of a connection. It names the solution if client and listener do not fit.

use std::io;

use dlog_broker_context::BrokerState;
use dlog_broker_context::connection::ConnectionInfo;
use dlog_broker_node::config::Protocol;
use dlog_env::tls;

use super::connection::Ended;
use super::frame::FrameError;
use super::login::LOGIN_TIMEOUT;

/// Logs why a connection has ended.
pub(super) fn log_end(state: &BrokerState, info: &ConnectionInfo, ended: &Ended) {
    let (connection, peer, listener) = (info.id, info.peer, &info.endpoint.listener);
    match ended {
        Ended::ByPeer | Ended::Idle | Ended::Shutdown => {
            tracing::debug!(connection, %peer, reason = %ended, "connection closed");
        }
        Ended::Expired => {
            state.metrics.logins_expired.inc();
            tracing::info!(connection, %peer, reason = %ended, "connection closed");
        }
        Ended::Login(_) => {
            state.metrics.login(false);
            // The reason may contain text of the client.
            let reason = ended.to_string();
            if state.connections.failed_logins.is_due() {
                tracing::warn!(target: "audit", event = "login_failed", connection, %peer, listener, reason = %reason.escape_debug(), "a client failed to authenticate");
            }
        }
        Ended::Frame(FrameError::Size(size))
            if tls::is_handshake(size.claimed.to_be_bytes()[0]) =>
        {
            if state.connections.failed_handshakes.is_due() {
                tracing::warn!(event = "protocol_mismatch", connection, %peer, listener, "the client speaks TLS, and this listener does not: {}", suggestion(state, info.protocol, true));
            }
        }
        Ended::Handshake(error) => {
            if state.connections.failed_handshakes.is_due() {
                tracing::warn!(event = "handshake_failed", connection, %peer, listener, %error, "the TLS handshake failed: {}", why_no_handshake(state, info.protocol, error));
            }
        }
        _ => tracing::info!(connection, %peer, reason = %ended, "connection closed"),
    }
}

/// The solution for a client whose protocol is not that of the listener.
fn suggestion(state: &BrokerState, protocol: Protocol, wants_tls: bool) -> String {
    let image = state.image();
    let others = state.config.listeners.iter().filter_map(|other| {
        let found = Protocol::of_listener(&other.name, &state.config.settings).ok()?;
        let endpoint = image.broker(state.node_id())?.endpoint(&other.name)?;
        (found.has_tls() == wants_tls)
            .then(|| format!("{} at port {}", found.name(), endpoint.port))
    });
    let others: Vec<_> = others.collect();
    match others.is_empty() {
        true => format!("set security.protocol={} in the client", protocol.name()),
        false => format!(
            "set security.protocol={} in the client, or use {}",
            protocol.name(),
            others.join(" or ")
        ),
    }
}

fn why_no_handshake(state: &BrokerState, protocol: Protocol, error: &io::Error) -> String {
    if let Some(reason) = tls::old_version(error) {
        return format!("the client's {reason}");
    }
    match error.kind() {
        io::ErrorKind::TimedOut => format!(
            "it took longer than {} s. Java clients first do a reverse DNS lookup of this server's address: their name server may not be \
             responding",
            LOGIN_TIMEOUT.as_secs()
        ),
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => "the client aborted it. It may not trust this server's certificate: give it the file ca.crt".to_owned(),
        _ if tls::lacks_certificate(error) => "ssl.client.auth=required asks for the client's certificate: configure it in the client, with ssl.keystore.location (Java) or ssl.certificate.location (librdkafka)".to_owned(),
        _ if tls::is_no_tls(error) => {
            format!("the client does not speak TLS: {}", suggestion(state, protocol, false))
        }
        _ => "the client and the server have no TLS parameters in common, or one does not trust the other's certificate".to_owned(),
    }
}
