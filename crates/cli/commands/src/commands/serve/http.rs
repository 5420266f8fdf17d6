//! The HTTP port of a server: its metrics and its health. `console` connects the web console to the broker.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::anyhow;
use dlog_broker_context::BrokerState;
use dlog_broker_context::access::PortLogins;
use dlog_broker_monitoring::in_sync::{InSyncCheck, is_slow};
use dlog_broker_monitoring::metrics::vitals;
use dlog_console::{Console, ConsoleError, ConsolePort, ConsoleState, Limits};
use dlog_env::tls::TlsServer;
use dlog_metadata::configs::StaticConfigs;
use dlog_metadata::configs::broker::BrokerValues;

use super::another_address;
use crate::config::PortAddress;

/// Binds the port, if one is configured. This happens early: a second server with the same port must fail before it touches the
/// data.
///
/// # Errors
/// When the address cannot be listened on.
pub async fn bind(at: Option<PortAddress>) -> anyhow::Result<Option<(ConsolePort, PortAddress)>> {
    let Some(at) = at else {
        return Ok(None);
    };
    match bind_or_fall_back(at, ConsolePort::bind_apart).await {
        Ok(port) => Ok(Some((port, at))),
        Err(error) => Err(anyhow!("{error}{}", another_address(&error.source, "http"))),
    }
}

/// Binds the address, or a free port if that is allowed. A separate check for a free port would race with other processes.
pub(super) async fn bind_or_fall_back<F>(
    at: PortAddress,
    bind: impl Fn(SocketAddr) -> F,
) -> Result<ConsolePort, ConsoleError>
where
    F: Future<Output = Result<ConsolePort, ConsoleError>>,
{
    match bind(at.address).await {
        Err(_) if at.may_use_other_port => bind(SocketAddr::new(at.address.ip(), 0)).await,
        bound => bound,
    }
}

/// The limits of the port of a server with these settings.
pub fn limits(settings: &StaticConfigs) -> Limits {
    let per_address = BrokerValues::given(settings)
        .clients
        .http_max_connections_per_ip
        .0;
    Limits {
        max_connections_per_address: per_address.map(|limit| limit as usize),
        ..Limits::default()
    }
}

/// Starts to answer requests. `tls` has the certificates of the server, if it has any.
pub fn serve(
    port: Option<(ConsolePort, PortAddress)>,
    state: &Arc<ConsoleState>,
    tls: Option<TlsServer>,
    limits: Limits,
) -> Option<Console> {
    let (port, at) = port?;
    // Without certificates a port with TLS stays closed.
    let tls = match at.has_tls {
        true => Some(tls?),
        false => None,
    };
    Some(port.serve(state.clone(), tls, limits))
}

/// Lets the port show the state of a server, to clients that may see it.
pub fn show(state: &ConsoleState, broker: &Arc<BrokerState>) {
    let cluster = broker.cluster.clone();
    state.set_reasons_to_keep(Box::new(move |node| {
        let cluster = cluster.clone();
        Box::pin(async move { cluster.reasons_to_keep(node).await })
    }));
    let cluster = broker.cluster.clone();
    state.set_has_lost_majority(Box::new(move || cluster.has_lost_majority()));
    let cluster = broker.cluster.clone();
    state.set_is_slow(Box::new(move || is_slow(&cluster)));
    let cluster = broker.cluster.clone();
    state.set_vitals(Box::new(move || vitals::encode(&cluster)));
    let host = broker.host.clone();
    state.set_is_superseded(Box::new(move || host.remote.is_superseded()));
    let check = InSyncCheck::new(broker.clone());
    state.set_catch_up(Box::new(move || check.reason()));
    let logins = PortLogins::new(broker);
    state.set_check_login(Box::new(move |login| {
        let logins = logins.clone();
        Box::pin(async move { logins.admit_observer(&login).await })
    }));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_default_port_of_dev_falls_back_to_a_free_one() {
        let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        for may_use_other_port in [false, true] {
            let at = PortAddress {
                address: taken.local_addr().unwrap(),
                has_tls: false,
                may_use_other_port,
            };
            assert_eq!(bind(Some(at)).await.is_ok(), may_use_other_port);
        }
    }
}
