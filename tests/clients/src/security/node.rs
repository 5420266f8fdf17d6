//! A single server with TLS, logins and ACLs, on free ports.

use std::path::Path;

use anyhow::Result;

use crate::operator::Operator;
use crate::secured::Secured;
use crate::server::{Server, ServerOptions};

/// Settings that let groups and transactions begin quickly.
pub(super) const QUICK_START: [(&str, &str); 4] = [
    ("group.initial.rebalance.delay.ms", "0"),
    ("offsets.topic.num.partitions", "3"),
    ("transaction.state.log.num.partitions", "3"),
    ("share.coordinator.state.topic.num.partitions", "3"),
];

/// The server. Its first listener is `SASL_SSL`, and its second one `SSL` with client certificates.
pub(super) struct Node {
    pub(super) server: Server,
    pub(super) secured: Secured,
    pub(super) admin: Operator,
}

impl Node {
    pub(super) fn start(dlog: &Path, folder: &Path, settings: &[(&str, &str)]) -> Result<Self> {
        let secured = Secured::create(dlog, &folder.join("tls"), &["127.0.0.1".to_owned()])?;
        let options = ServerOptions::of(dlog, folder.join("node"))
            .set("ssl.client.auth", "required")
            // The probe would count in the metrics of connections.
            .set("dlog.probe.interval.ms", 0);
        let options = secured.server(0, "127.0.0.1:0,SSL://127.0.0.1:0", options);
        let server = QUICK_START
            .iter()
            .chain(settings)
            .fold(options, |options, (name, value)| options.set(name, value))
            .start()?;
        let admin = Operator::admin(dlog, server.kafka.to_string(), &secured);
        Ok(Self {
            server,
            secured,
            admin,
        })
    }

    /// The address of the listener `SSL`.
    pub(super) fn certificate_listener(&self) -> Option<&str> {
        let (_, rest) = self.server.ready.split_once(',')?;
        rest.split(' ').next()
    }

    /// Creates a topic, and allows a user the steady load on it.
    pub(super) fn admit(&self, user: &str, topic: &str) -> Result<()> {
        self.admin.create_topic(topic, 1)?;
        self.admin.allow(
            user,
            &format!("--producer --consumer --topic {topic} --group {topic}"),
        )
    }
}
