//! Users, groups, ACLs and quotas of a secured run, and clients that must never get past the ACLs or their quota.

use std::sync::Arc;

use dlog_client::{Client, ClientConfig, ClientLogin};
use dlog_env::Random;
use dlog_security::acl::{AclFields, Operation, Permission, Resource, ResourceType};
use dlog_security::quota::{CONNECTION_RATE, MUTATION_RATE, REQUEST_PERCENTAGE};
use dlog_security::sasl::Mechanism;
use dlog_security::scram::ScramMechanism;
use dlog_security::{Secret, UserName};
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::{CreateTopicsRequest, TopicName};
use tokio::time::Instant;

use super::Shared;
use crate::provider;

/// The user of all clients that do work.
const WORKER: &str = "worker";
/// A user without ACLs.
const GUEST: &str = "guest";

/// The user of all tokens. It has no ACLs of its own.
const MEMBER: &str = "member";
/// A group with all rights, and one that may do nothing.
const STAFF: &str = "staff";
const BARRED: &str = "barred";

/// The client id that may create one partition a second.
const GREEDY: &str = "greedy";

/// The quota of the workers on each node, in bytes per second. They reach it now and then.
const RATE: f64 = 100_000.0;

/// The login of the clients that do work. In every second run their rights come from a group.
pub fn worker(seed: u64) -> ClientLogin {
    if Random::seeded(seed).bytes::<1>()[0].is_multiple_of(2) {
        login(WORKER, seed)
    } else {
        member(&[STAFF])
    }
}

fn member(groups: &[&str]) -> ClientLogin {
    ClientLogin {
        mechanism: Mechanism::OAuthBearer,
        password: provider::token(MEMBER, groups),
        ..login(MEMBER, 0)
    }
}

/// The login of a user, with nonces from a seed.
fn login(user: &str, seed: u64) -> ClientLogin {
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
    let client = shared.retry(|| Client::connect(node.clone())).await;
    for ClientLogin { user, password, .. } in [WORKER, GUEST].map(|user| login(user, 0)) {
        shared
            .retry(|| client.set_password(&user, &password, &shared.ids))
            .await;
    }
    let principals = [
        (format!("User:{WORKER}"), Permission::Allow),
        (format!("Group:{STAFF}"), Permission::Allow),
        (format!("Group:{BARRED}"), Permission::Deny),
    ];
    let resources = [
        (ResourceType::Topic, "*"),
        (ResourceType::Group, "*"),
        (ResourceType::TransactionalId, "*"),
        (ResourceType::Cluster, Resource::CLUSTER.name),
    ];
    let acls = principals.each_ref().map(|(principal, permission)| {
        resources.map(|(kind, name)| AclFields {
            resource_type: kind.code(),
            pattern_type: LITERAL,
            name: Some(name),
            principal: Some(principal),
            host: Some("*"),
            operation: Operation::All.code(),
            permission: permission.code(),
        })
    });
    shared.retry(|| client.add_acls(acls.as_flattened())).await;
    let of_users = [
        ("producer_byte_rate", RATE),
        ("consumer_byte_rate", RATE),
        (REQUEST_PERCENTAGE, 50.0),
        (MUTATION_RATE, 100.0),
    ];
    let quotas: [(&[_], &[_]); 3] = [
        (&[("user", None)], &of_users),
        (
            &[("user", None), ("client-id", Some(GREEDY))],
            &[(MUTATION_RATE, 1.0)],
        ),
        (&[("ip", None)], &[(CONNECTION_RATE, 200.0)]),
    ];
    for (parts, rates) in quotas {
        let target = parts
            .iter()
            .map(|&(kind, name)| (kind.to_owned(), name.map(str::to_owned)))
            .collect();
        let rates = rates
            .iter()
            .map(|&(key, rate)| (key.to_owned(), Some(rate)))
            .collect();
        shared.retry(|| client.change_quotas(&target, &rates)).await;
    }
}

/// Tries to create a topic without the right to it, on new connections, while nodes restart and lose their disks.
pub async fn trespass(shared: Arc<Shared>) {
    let logins = [
        login(GUEST, shared.below(u64::MAX)),
        member(&[STAFF, BARRED]),
        member(&[]),
    ];
    for login in logins.into_iter().cycle().take_while(|_| !shared.is_over()) {
        let config = ClientConfig {
            login: Some(login),
            ..shared.config.clone()
        };
        let client = shared.retry(|| Client::connect(config.clone())).await;
        let created = client.create_topic("forbidden", 1, 1, &[]).await;
        assert!(
            created.is_err(),
            "a user without permission created a topic"
        );
        shared.pause(500).await;
    }
}

/// Asks for more partitions than its quota allows. It only validates them, which costs the same.
pub async fn exceed_quota(shared: Arc<Shared>) {
    /// The savings, and the change that makes the debt.
    const BURST: u64 = 12;
    let config = ClientConfig {
        client_id: GREEDY.to_owned(),
        ..shared.config.clone()
    };
    let topics = (0..2 * BURST).map(|n| {
        let topic = CreatableTopic::default().with_name(TopicName(format!("greedy-{n}").into()));
        topic.with_num_partitions(1).with_replication_factor(1)
    });
    let request = CreateTopicsRequest::default()
        .with_topics(topics.collect())
        .with_validate_only(true);
    while !shared.is_over() {
        let client = shared.retry(|| Client::connect(config.clone())).await;
        let began = Instant::now();
        if let Ok(answer) = client.call(&request, 7).await {
            let accepted = answer.topics.iter().filter(|it| it.error_code == 0).count() as u64;
            assert!(
                accepted <= BURST + began.elapsed().as_secs(),
                "a client got {accepted} partitions, which exceeds its quota"
            );
        }
        shared.pause(1000).await;
    }
}
