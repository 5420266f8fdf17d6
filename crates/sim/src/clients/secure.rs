//! Users, ACLs and quotas of a secured run, and a user that must never get past the ACLs.

use std::collections::BTreeMap;
use std::sync::Arc;

use dlog_client::{Client, ClientConfig, ClientLogin};
use dlog_env::Random;
use dlog_security::acl::{AclFields, Operation, Resource, ResourceType};
use dlog_security::sasl::Mechanism;
use dlog_security::scram::ScramMechanism;
use dlog_security::{Secret, UserName};

use super::Shared;

/// The user of all clients that do work.
pub const WORKER: &str = "worker";
/// A user without ACLs.
const GUEST: &str = "guest";

/// The quota of the workers on each node, in bytes per second. They reach it now and then.
const RATE: f64 = 100_000.0;

/// The login of a user, with nonces from a seed.
pub fn login(user: &str, seed: u64) -> ClientLogin {
    ClientLogin {
        mechanism: Mechanism::Scram(ScramMechanism::Sha256),
        user: UserName::new(user).expect("the names are constants"),
        password: Secret::from("pencil"),
        random: Random::seeded(seed),
    }
}

/// Creates users, ACLs and quotas. `node` connects to a peer port, and so has all rights.
pub async fn set_up(shared: Arc<Shared>, node: ClientConfig) {
    const LITERAL: i8 = 3;
    const ALLOW: i8 = 3;
    let client = shared.retry(|| Client::connect(node.clone())).await;
    for ClientLogin { user, password, .. } in [WORKER, GUEST].map(|user| login(user, 0)) {
        shared
            .retry(|| client.set_password(&user, &password, &shared.ids))
            .await;
    }
    let principal = format!("User:{WORKER}");
    let resources = [
        (ResourceType::Topic, "*"),
        (ResourceType::Group, "*"),
        (ResourceType::TransactionalId, "*"),
        (ResourceType::Cluster, Resource::CLUSTER.name),
    ];
    let acls = resources.map(|(kind, name)| AclFields {
        resource_type: kind.code(),
        pattern_type: LITERAL,
        name: Some(name),
        principal: Some(&principal),
        host: Some("*"),
        operation: Operation::All.code(),
        permission: ALLOW,
    });
    shared.retry(|| client.add_acls(&acls)).await;
    let target = [("user".to_owned(), Some(WORKER.to_owned()))].into();
    let rates =
        ["producer_byte_rate", "consumer_byte_rate"].map(|key| (key.to_owned(), Some(RATE)));
    let rates = BTreeMap::from(rates);
    shared.retry(|| client.change_quotas(&target, &rates)).await;
}

/// Tries to create a topic without the right to it, on new connections, while nodes restart and lose their disks.
pub async fn trespass(shared: Arc<Shared>) {
    let config = ClientConfig {
        login: Some(login(GUEST, shared.below(u64::MAX))),
        ..shared.config.clone()
    };
    while !shared.is_over() {
        let client = shared.retry(|| Client::connect(config.clone())).await;
        let created = client.create_topic("forbidden", 1, 1, &[]).await;
        assert!(created.is_err(), "a user without ACLs created a topic");
        shared.pause(500).await;
    }
}
