//! The administration of users, ACLs, the access mode and quotas.
//!
//! A connection to the peer port has all rights. So it is the administrator here.
#![allow(missing_docs)] // A test program has no readers of its documentation.

use crate::common;

use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;

use bytes::{Buf, BufMut, Bytes};
use common::nodes::Nodes;
use common::*;
use dlog_broker::ListenerConfig;
use dlog_broker::cluster::PEER_LISTENER;
use dlog_broker::observe::admin::{AclCheck, KEY, Question, Reply};
use dlog_security::AccessMode;
use dlog_security::acl::{Operation, ResourceType};
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::*;
use tokio::io::AsyncWriteExt;

const SHA_256: i8 = 1;
const SHA_512: i8 = 2;

/// A server with the super user `admin`, with clients: an anonymous one and the administrator.
async fn server() -> (Server, Client, Client) {
    let server = start_with(|config| {
        config.set("super.users", "User:admin");
        config.peer = Some(ListenerConfig {
            name: PEER_LISTENER.to_owned(),
            bind: SocketAddr::from(([127, 0, 0, 1], 0)),
            advertised_host: None,
            advertised_port: None,
        });
    })
    .await;
    let admin = Client::connect(server.broker.peer_addr().unwrap()).await;
    let anyone = server.client().await;
    (server, anyone, admin)
}

async fn ask(client: &mut Client, question: &Question) -> Reply {
    let question = serde_json::to_vec(question).unwrap();
    let mut frame = Vec::new();
    frame.put_u32(question.len() as u32 + 8);
    frame.put_i16(KEY);
    frame.put_i16(0);
    frame.put_i32(7);
    frame.put_slice(&question);
    client.stream.write_all(&frame).await.unwrap();
    let mut answer = client.receive_frame().await.unwrap();
    assert_eq!(answer.get_i32(), 7);
    serde_json::from_slice(&answer).unwrap()
}

async fn set_mode(client: &mut Client, mode: AccessMode) {
    let reply = ask(client, &Question::SetAclMode(mode)).await;
    assert!(matches!(reply, Reply::Done), "{reply:?}");
}

/// The code of a refusal, and whether its message contains a text.
fn is_refused(reply: &Reply, text: &str) -> bool {
    matches!(reply, Reply::Refused { code: 31, message } if message.contains(text))
}

fn upsertion(user: &str) -> ScramCredentialUpsertion {
    ScramCredentialUpsertion::default()
        .with_name(text(user))
        .with_mechanism(SHA_256)
        .with_iterations(4096)
        .with_salt(Bytes::from_static(b"salt"))
        .with_salted_password(Bytes::from_static(&[7; 32]))
}

fn deletion(user: &str, mechanism: i8) -> ScramCredentialDeletion {
    ScramCredentialDeletion::default()
        .with_name(text(user))
        .with_mechanism(mechanism)
}

/// The users of the answer with their error codes.
async fn alter_users(
    client: &mut Client,
    deletions: Vec<ScramCredentialDeletion>,
    upsertions: Vec<ScramCredentialUpsertion>,
) -> Vec<(String, i16)> {
    let request = AlterUserScramCredentialsRequest::default()
        .with_deletions(deletions)
        .with_upsertions(upsertions);
    let results = client.call(0, &request).await.results.into_iter();
    results
        .map(|result| {
            assert_eq!(result.error_code == 0, result.error_message.is_none());
            (result.user.to_string(), result.error_code)
        })
        .collect()
}

/// The users of the answer with their error codes and mechanisms.
async fn describe_users(client: &mut Client, names: &[&str]) -> Vec<(String, i16, Vec<i8>)> {
    use describe_user_scram_credentials_request::UserName;
    let users = names
        .iter()
        .map(|name| UserName::default().with_name(text(name)));
    let request = DescribeUserScramCredentialsRequest::default().with_users(Some(users.collect()));
    let answer = client.call(0, &request).await;
    assert_eq!(answer.error_code, 0);
    let results = answer.results.into_iter().map(|result| {
        let infos = result.credential_infos.iter();
        let mechanisms = infos.map(|info| info.mechanism).collect();
        (result.user.to_string(), result.error_code, mechanisms)
    });
    results.collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn users_are_changed_and_listed_as_in_kafka() {
    let (server, _, mut admin) = server().await;
    // It will have the keys of users.
    let metadata = server.broker.state().config.data_dir.join("raft");
    let mode = std::fs::metadata(metadata).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o700);
    let long = Bytes::from_static(&[7; 64]);
    for (upsertion, code) in [
        (upsertion(""), 93),
        (upsertion("ANONYMOUS"), 93),
        (upsertion("u").with_mechanism(0), 33),
        (upsertion("u").with_mechanism(3), 33),
        (upsertion("u").with_iterations(-1), 93),
        (upsertion("u").with_iterations(4095), 93),
        (upsertion("u").with_iterations(16385), 93),
        (upsertion("u").with_salt(Bytes::new()), 93),
        (upsertion("u").with_salted_password(long.clone()), 93),
        (upsertion("u").with_iterations(16384), 0),
        (
            upsertion("u")
                .with_mechanism(SHA_512)
                .with_salted_password(long),
            0,
        ),
        (upsertion("v"), 0),
    ] {
        let described = format!("{upsertion:?}");
        let results = alter_users(&mut admin, Vec::new(), vec![upsertion]).await;
        assert_eq!(results[0].1, code, "{described}");
    }
    let both = vec![SHA_256, SHA_512];
    let all = describe_users(&mut admin, &[]).await;
    assert_eq!(all, [("u".into(), 0, both), ("v".into(), 0, vec![SHA_256])]);
    let some = describe_users(&mut admin, &["w", "v", "u", "u"]).await;
    let codes: Vec<_> = some
        .iter()
        .map(|(user, code, _)| (&**user, *code))
        .collect();
    assert_eq!(codes, [("w", 91), ("v", 0), ("u", 92)]);

    // Valid changes are made, whatever happens to others of the same request.
    let deletions = vec![
        deletion("u", SHA_256),
        deletion("u", SHA_512),
        deletion("v", SHA_256),
    ];
    let results = alter_users(&mut admin, deletions, vec![upsertion("w")]).await;
    assert_eq!(
        results,
        [("u".into(), 92), ("v".into(), 0), ("w".into(), 0)]
    );
    let missing = vec![deletion("v", SHA_256), deletion("w", SHA_512)];
    let results = alter_users(&mut admin, missing, Vec::new()).await;
    assert_eq!(results, [("v".into(), 91), ("w".into(), 91)]);
    let all = describe_users(&mut admin, &[]).await;
    assert_eq!(all.len(), 2, "{all:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn in_each_mode_only_a_super_user_changes_super_users_and_the_mode() {
    let (_server, mut anyone, mut admin) = server().await;
    for (mode, code) in [
        (AccessMode::Off, 0),
        (AccessMode::Watch, 31),
        (AccessMode::On, 31),
    ] {
        set_mode(&mut admin, mode).await;
        for (user, expected) in [("admin", 31), ("other", code)] {
            let results = alter_users(&mut anyone, Vec::new(), vec![upsertion(user)]).await;
            assert_eq!(results, [(user.to_owned(), expected)], "{mode}");
        }
        let reply = ask(&mut anyone, &Question::SetAclMode(AccessMode::Off)).await;
        assert!(
            is_refused(&reply, "authenticate as a super user"),
            "{mode}: {reply:?}"
        );
    }
    let results = alter_users(&mut admin, Vec::new(), vec![upsertion("admin")]).await;
    assert_eq!(results, [("admin".to_owned(), 0)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_super_user_nobody_turns_acls_on() {
    let server = start_with(|config| config.set("allow.everyone.if.no.acl.found", true)).await;
    let mut client = server.client().await;
    let reply = ask(&mut client, &Question::SetAclMode(AccessMode::On)).await;
    assert!(
        is_refused(&reply, "set super.users to User:NAME"),
        "{reply:?}"
    );
}

fn acl(principal: &str, topic: &str, operation: Operation) -> AclCreation {
    AclCreation::default()
        .with_resource_type(ResourceType::Topic.code())
        .with_resource_name(text(topic))
        .with_resource_pattern_type(3)
        .with_principal(text(principal))
        .with_host(text("*"))
        .with_operation(operation.code())
        .with_permission_type(3)
}

async fn create_acls(client: &mut Client, acls: &[AclCreation]) -> Vec<i16> {
    let request = CreateAclsRequest::default().with_creations(acls.to_vec());
    let results = client.call(3, &request).await.results;
    results.iter().map(|result| result.error_code).collect()
}

/// The code of the answer, and the ACLs as pattern, principal and operation.
async fn list_acls(client: &mut Client, principal: Option<&str>) -> (i16, Vec<String>) {
    let request = DescribeAclsRequest::default()
        .with_resource_type_filter(1)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(1)
        .with_principal_filter(principal.map(text))
        .with_host_filter(None)
        .with_operation(1)
        .with_permission_type(1);
    let answer = client.call(3, &request).await;
    let acls = answer.resources.iter().flat_map(|resource| {
        resource.acls.iter().map(|acl| {
            let operation = Operation::from_code(acl.operation).unwrap();
            format!(
                "{} {} {operation}",
                &*resource.resource_name, &*acl.principal
            )
        })
    });
    (answer.error_code, acls.collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn acls_are_prepared_while_nothing_is_denied() {
    let (_server, mut anyone, mut admin) = server().await;
    let read = acl("User:billing", "orders", Operation::Read);
    assert_eq!(
        create_acls(&mut admin, std::slice::from_ref(&read)).await,
        [54]
    );
    assert_eq!(list_acls(&mut admin, None).await, (54, Vec::new()));

    set_mode(&mut admin, AccessMode::Watch).await;
    let acls = [
        read.clone(),
        acl("User:billing", "orders-*", Operation::Read),
        read.clone(),
        acl("User:ANONYMOUS", "orders", Operation::Write),
        read.clone().with_resource_type(1),
    ];
    // Otherwise everybody could grant themselves lasting rights.
    assert_eq!(create_acls(&mut anyone, &acls).await, [31; 5]);
    assert_eq!(create_acls(&mut admin, &acls).await, [0, 42, 0, 0, 42]);
    assert_eq!(create_acls(&mut admin, &acls[..1]).await, [0]);
    let listed = list_acls(&mut anyone, None).await.1;
    assert_eq!(
        listed,
        ["orders User:ANONYMOUS WRITE", "orders User:billing READ"]
    );
    assert_eq!(list_acls(&mut admin, Some("User:billing")).await.1.len(), 1);

    let check = |operation| {
        Question::AclCheck(AclCheck {
            principal: "User:billing".to_owned(),
            host: None,
            operation,
            resource_type: ResourceType::Topic,
            resource: "orders".to_owned(),
        })
    };
    for (operation, expected, named) in [
        (
            Operation::Describe,
            true,
            "ALLOW READ on LITERAL TOPIC `orders`",
        ),
        (Operation::Write, false, "no ACL allows it"),
    ] {
        let reply = ask(&mut admin, &check(operation)).await;
        let Reply::Decision {
            is_allowed,
            rule,
            mode,
        } = reply
        else {
            panic!("{reply:?}");
        };
        assert_eq!((is_allowed, mode), (expected, AccessMode::Watch));
        assert!(rule.contains(named), "{rule}");
    }

    set_mode(&mut admin, AccessMode::On).await;
    assert_eq!(list_acls(&mut anyone, None).await, (31, Vec::new()));
    for question in [Question::Status, Question::AclMode, Question::Rebalance] {
        let reply = ask(&mut anyone, &question).await;
        assert!(
            is_refused(&reply, "User:ANONYMOUS lacks the permission"),
            "{reply:?}"
        );
    }
    let filter = |principal: &str| {
        DeleteAclsFilter::default()
            .with_resource_type_filter(1)
            .with_resource_name_filter(None)
            .with_pattern_type_filter(1)
            .with_principal_filter(Some(text(principal)))
            .with_host_filter(None)
            .with_operation(1)
            .with_permission_type(1)
    };
    let unknown = filter("User:billing").with_operation(0);
    let filters = vec![filter("User:billing"), filter("User:other"), unknown];
    let request = DeleteAclsRequest::default().with_filters(filters);
    assert_eq!(
        anyone.call(3, &request).await.filter_results[0].error_code,
        31
    );
    let results = admin.call(3, &request).await.filter_results;
    let deleted = |at: usize| (results[at].error_code, results[at].matching_acls.len());
    assert_eq!([0, 1, 2].map(deleted), [(0, 1), (0, 0), (42, 0)]);
    assert_eq!(&*results[0].matching_acls[0].principal, "User:billing");

    // Whoever turns ACLs on again sees what has been prepared.
    set_mode(&mut admin, AccessMode::Off).await;
    alter_users(&mut anyone, Vec::new(), vec![upsertion("u")]).await;
    let reply = ask(&mut anyone, &Question::AclMode).await;
    let Reply::AccessMode { mode, users, acls } = reply else {
        panic!("{reply:?}");
    };
    assert_eq!(
        (mode, users, acls.len()),
        (AccessMode::Off, vec!["u".to_owned()], 1)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn each_node_changes_users_and_lists_the_denials_of_all() {
    let nodes = Nodes::start(2).await;
    let mut admin = Client::connect(nodes.node(1).broker.peer_addr().unwrap()).await;
    set_mode(&mut admin, AccessMode::On).await;
    // The answer comes when all nodes have the change.
    for count in 1..=10 {
        let asked = nodes.node(count % 2).broker.peer_addr().unwrap();
        let (mut admin, name) = (Client::connect(asked).await, count.to_string());
        let began = std::time::Instant::now();
        let results = alter_users(&mut admin, Vec::new(), vec![upsertion(&name)]).await;
        assert_eq!(results, [(name, 0)]);
        // The change waits two seconds at most.
        for at in (0..2).filter(|_| began.elapsed().as_secs() < 2) {
            let image = nodes.node(at).broker.state().image();
            assert_eq!(image.security().users.iter().count(), count);
        }
    }
    for at in 0..2 {
        let mut anyone = nodes.client(at).await;
        assert_eq!(list_acls(&mut anyone, None).await.0, 31);
        let request = InitProducerIdRequest::default().with_transactional_id(None);
        assert_eq!(anyone.call(4, &request).await.error_code, 31);
    }
    let reply = ask(&mut admin, &Question::AclDenied).await;
    let Reply::Denied(denied) = reply else {
        panic!("{reply:?}");
    };
    let kinds = denied.kinds.iter();
    let counts = kinds.map(|(denial, times)| (denial.operation, times.count));
    // Operators allow what they read here, so a producer without rights must not look like one that needs WRITE on all topics.
    let expected = [(Operation::Describe, 2), (Operation::IdempotentWrite, 2)];
    assert_eq!(counts.collect::<Vec<_>>(), expected);
    assert!(denied.silent.is_empty(), "{denied:?}");
}

type Entity<'a> = &'a [(&'a str, Option<&'a str>)];

/// Sets quotas, or removes those whose value is 0.
async fn alter_quotas(client: &mut Client, entity: Entity<'_>, values: &[(&str, f64)]) -> i16 {
    use alter_client_quotas_request::{EntityData, EntryData, OpData};
    let parts = entity.iter().map(|(kind, name)| {
        let part = EntityData::default().with_entity_type(text(kind));
        part.with_entity_name(name.map(text))
    });
    let ops = values.iter().map(|(key, value)| {
        let op = OpData::default().with_key(text(key)).with_value(*value);
        op.with_remove(*value == 0.0)
    });
    let entry = EntryData::default()
        .with_entity(parts.collect())
        .with_ops(ops.collect());
    let request = AlterClientQuotasRequest::default().with_entries(vec![entry]);
    client.call(1, &request).await.entries[0].error_code
}

/// The code of the answer, and the quotas as text.
async fn quotas(
    client: &mut Client,
    components: &[(&str, i8, Option<&str>)],
    is_strict: bool,
) -> (i16, Vec<String>) {
    let components = components.iter().map(|(kind, match_type, name)| {
        ComponentData::default()
            .with_entity_type(text(kind))
            .with_match_type(*match_type)
            .with_match(name.map(text))
    });
    let request = DescribeClientQuotasRequest::default()
        .with_components(components.collect())
        .with_strict(is_strict);
    let answer = client.call(1, &request).await;
    let entries = answer.entries.unwrap_or_default().into_iter().map(|entry| {
        let parts = entry.entity.iter().map(|part| {
            format!(
                "{}={} ",
                &*part.entity_type,
                part.entity_name.as_deref().unwrap_or("*")
            )
        });
        let values = entry
            .values
            .iter()
            .map(|value| format!("{}:{}", &*value.key, value.value));
        parts.chain(values).collect::<String>()
    });
    (answer.error_code, entries.collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn quotas_are_stored_and_selected_as_in_kafka() {
    const PRODUCER: &str = "producer_byte_rate";
    let server = start().await;
    let mut client = server.client().await;
    let user: Entity<'_> = &[("user", Some("u"))];
    for (entity, values, code) in [
        (
            user,
            &[(PRODUCER, 1024.0), ("consumer_byte_rate", 2048.0)][..],
            0,
        ),
        (
            &[("client-id", None), ("user", Some("u"))],
            &[(PRODUCER, 5.0)],
            0,
        ),
        (&[("client-id", Some("c"))], &[(PRODUCER, 6.0)], 0),
        // Tools remove all quotas that they know.
        (
            user,
            &[("consumer_byte_rate", 0.0), ("request_percentage", 0.0)],
            0,
        ),
        (user, &[(PRODUCER, -1.0)], 42),
        (user, &[(PRODUCER, 0.5)], 42),
        (user, &[(PRODUCER, 1.0), (PRODUCER, 2.0)], 42),
        (user, &[(PRODUCER, 7.0), ("request_percentage", -50.0)], 42),
        (user, &[("connection_creation_rate", 5.0)], 42),
        (
            &[("ip", Some("app.example"))],
            &[("connection_creation_rate", 5.0)],
            42,
        ),
        (&[("host", Some("h"))], &[(PRODUCER, 5.0)], 42),
        (&[("user", Some(""))], &[(PRODUCER, 5.0)], 42),
        (
            &[("user", Some("u")), ("user", None)],
            &[(PRODUCER, 5.0)],
            42,
        ),
        (&[], &[(PRODUCER, 5.0)], 42),
    ] {
        let altered = alter_quotas(&mut client, entity, values).await;
        assert_eq!(altered, code, "{entity:?} {values:?}");
    }
    let of_client = "client-id=c producer_byte_rate:6";
    let of_user = "user=u producer_byte_rate:1024";
    let of_both = "user=u client-id=* producer_byte_rate:5";
    let (exact, default, specified) = (0, 1, 2);
    for (components, is_strict, code, expected) in [
        (&[][..], false, 0, &[of_client, of_both, of_user][..]),
        (&[], true, 0, &[]),
        (&[("user", exact, Some("u"))], false, 0, &[of_both, of_user]),
        (&[("user", exact, Some("u"))], true, 0, &[of_user]),
        (
            &[("client-id", specified, None)],
            false,
            0,
            &[of_client, of_both],
        ),
        (&[("client-id", default, None)], false, 0, &[of_both]),
        (&[("ip", specified, None)], false, 0, &[]),
        (
            &[("ip", specified, None), ("user", specified, None)],
            false,
            42,
            &[],
        ),
        (&[("user", exact, None)], false, 42, &[]),
        (&[("user", default, Some("u"))], false, 42, &[]),
        (&[("user", 3, None)], false, 42, &[]),
        (
            &[("user", specified, None), ("user", default, None)],
            false,
            42,
            &[],
        ),
        (&[("host", specified, None)], false, 35, &[]),
    ] {
        let (answered, mut found) = quotas(&mut client, components, is_strict).await;
        found.sort();
        assert_eq!(
            (answered, found.join("; ")),
            (code, expected.join("; ")),
            "{components:?}"
        );
    }
    let server = server.restart().await;
    let stored = quotas(&mut server.client().await, &[], false).await.1;
    assert_eq!(stored.len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_large_fetches_nor_new_connections_exceed_a_quota() {
    let (server, mut anyone, mut admin) = server().await;
    let id = anyone.topic("t").await;
    let value = "x".repeat(10_000);
    for _ in 0..3 {
        assert_eq!(anyone.produce("t", 0, batch(&[&value])).await.error, 0);
    }
    let fetch = async || {
        let answer = server
            .client()
            .await
            .call(12, &fetch_request("t", id, 0, 0))
            .await;
        let bytes = answer.responses[0].partitions[0].records.clone();
        (
            records(bytes.unwrap_or_default()).len(),
            answer.throttle_time_ms,
        )
    };
    let mut limit = async |key, rate| {
        assert_eq!(
            alter_quotas(&mut admin, &[("user", None)], &[(key, rate)]).await,
            0
        );
    };
    limit("consumer_byte_rate", 10.0).await;
    assert_eq!(fetch().await, (1, 15_000));
    assert_eq!(fetch().await, (0, 15_000));
    // A change counts while the debt lasts.
    limit("consumer_byte_rate", 1e9).await;
    assert_eq!(fetch().await, (3, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_held_request_is_dropped_when_its_client_gives_up() {
    let (server, mut client, id) = with_producer_quota().await;
    let request = produce_request("t", id, 0, batch(&[&"x".repeat(10_000)]), -1);
    let response = server.client().await.call(9, &request).await;
    assert_eq!(response.throttle_time_ms, 30_000);
    let mut impatient = server.client().await;
    impatient.send(9, &request).await;
    impatient.stream.shutdown().await.unwrap();
    assert!(impatient.is_closed_by_server().await);
    assert_eq!(records(client.fetch("t", 0, 0).await).len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_throttle_time_includes_a_hold_that_has_delayed_further_requests() {
    let (server, mut client, id) = with_producer_quota().await;
    // The timeout limits the hold to 1 s.
    let request =
        produce_request("t", id, 0, batch(&[&"x".repeat(10_000)]), 1).with_timeout_ms(1_200);
    server.client().await.call(9, &request).await;
    assert_eq!(client.call(9, &request).await.throttle_time_ms, 30_000);
    let mut pipelining = server.client().await;
    let first = pipelining.send(9, &request).await;
    pipelining.send(9, &request).await;
    let response = pipelining.receive::<ProduceRequest>(9, first).await;
    assert_eq!(response.throttle_time_ms, 31_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queued_request_is_not_written_after_its_client_would_have_timed_out() {
    let (server, mut client, id) = with_producer_quota().await;
    let other = client.topic("other").await;
    let large = || batch(&[&"x".repeat(10_000)]);
    // These producers keep the shared debt at its limit.
    let rival = async || {
        let request = produce_request("other", other, 0, large(), 1);
        loop {
            server.client().await.call(9, &request).await;
        }
    };
    let request = produce_request("t", id, 0, large(), 1);
    server.client().await.call(9, &request).await;
    let pipelining = async {
        let mut client = server.client().await;
        let first = client
            .send(9, &request.clone().with_timeout_ms(1_200))
            .await;
        client.send(9, &request).await;
        client.receive::<ProduceRequest>(9, first).await;
        // The node reads the second request after a pause of 30 s.
        let ended = tokio::io::AsyncReadExt::read(&mut client.stream, &mut [0]).await;
        assert_eq!(ended.unwrap_or(0), 0, "the second request has a response");
    };
    tokio::select! {
        biased;
        () = pipelining => {}
        _ = async { tokio::join!(rival(), rival(), rival(), rival(), rival()) } => {}
    }
    assert_eq!(records(client.fetch("t", 0, 0).await).len(), 2);
}

/// A server with the topic `t`, whose users may produce 100 bytes per second.
async fn with_producer_quota() -> (Server, Client, uuid::Uuid) {
    let server = start().await;
    let mut client = server.client().await;
    let id = client.topic("t").await;
    let quota = [("producer_byte_rate", 100.0)];
    let error = alter_quotas(&mut client, &[("user", None)], &quota).await;
    assert_eq!(error, 0);
    (server, client, id)
}
