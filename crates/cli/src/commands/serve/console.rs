//! The broker of this process, as the console sees it.

use std::sync::Arc;
use std::time::Duration;

use dlog_broker::access::{PortClients, PortLogins, PortRights, denied_requests};
use dlog_broker::net::clients::connected;
use dlog_broker::observe::lag::ask_leaders;
use dlog_broker::{Broker, BrokerState};
use dlog_console::{Admitted, Answer, ConsoleState, Node, NodeInfo, Rights};
use dlog_metadata::MetadataImage;
use dlog_security::Secret;
use dlog_security::acl::{Operation, Resource};
use dlog_security::http::{HttpLogin, Refusal};
use dlog_security::session::Session;
use dlog_view::Snapshot;
use dlog_view::answers::{Ahead, Connected, DeniedRequests, Position};

use crate::units;

/// Lets the API of the console answer. Call it when the broker serves clients.
pub fn connect(console: &ConsoleState, broker: &Broker) {
    let Some(((listener, _), clients)) = broker
        .kafka_addrs()
        .first()
        .zip(broker.port_clients("console"))
    else {
        return;
    };
    let state = broker.state();
    console.set_node(ThisNode {
        info: NodeInfo {
            cluster_id: state.identity.cluster_id.clone(),
            id: state.node_id(),
            listener: listener.clone(),
        },
        broker: state.clone(),
        logins: PortLogins::new(state),
        clients,
    });
}

struct ThisNode {
    info: NodeInfo,
    broker: Arc<BrokerState>,
    logins: PortLogins,
    clients: PortClients,
}

impl Node for ThisNode {
    fn info(&self) -> &NodeInfo {
        &self.info
    }

    fn has_logins(&self) -> bool {
        self.logins.has_logins()
    }

    fn admit<'a>(
        &'a self,
        login: &'a HttpLogin,
        cookie: Option<&'a Secret>,
    ) -> Answer<'a, Result<Admitted, Refusal>> {
        Box::pin(async move {
            let caller = self.logins.admit_session(login, cookie).await?;
            Ok(Admitted {
                rights: Box::new(CallerRights(self.logins.rights(caller.as_ref()))),
                config: self.clients.config(caller),
            })
        })
    }

    fn begin_session<'a>(&'a self, login: &'a HttpLogin) -> Answer<'a, Result<Session, Refusal>> {
        Box::pin(self.logins.begin_session(login))
    }

    fn image(&self) -> Arc<MetadataImage> {
        self.broker.image()
    }

    fn snapshot(&self) -> Answer<'_, Arc<Snapshot>> {
        Box::pin(self.broker.view.snapshot())
    }

    fn ahead<'a>(
        &'a self,
        positions: &'a [Position],
        time_limit: Duration,
    ) -> Answer<'a, Vec<Option<Ahead>>> {
        Box::pin(ask_leaders(&self.broker, positions, time_limit))
    }

    fn clients(&self) -> Answer<'_, Connected> {
        Box::pin(connected(&self.broker))
    }

    fn denials(&self) -> Answer<'_, DeniedRequests> {
        Box::pin(denied_requests(&self.broker))
    }

    fn plain_setting(&self, name: &str, value: &str) -> Result<String, String> {
        units::setting(name, value).map(String::from)
    }
}

struct CallerRights(PortRights);

impl Rights for CallerRights {
    fn may(&self, operation: Operation, on: Resource<'_>) -> bool {
        self.0.may(operation, on)
    }

    fn may_on_any_topic(&self, operation: Operation) -> bool {
        self.0.may_on_any_topic(operation)
    }
}
