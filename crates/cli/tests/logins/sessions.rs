//! Sessions of the console, and the users that begin them.

use kafka_protocol::messages::alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialDeletion;
use kafka_protocol::messages::{AlterConfigsRequest, AlterUserScramCredentialsRequest};
use serde_json::{Value, json};

use super::console::{Node, password, three_nodes, until};
use super::tokens::Provider;
use super::*;

const HOST: &str = "127.0.0.1";

/// A backup has a part of what the data folder has. A server on a copy makes each cookie that can be made from it.
#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_all_data_of_a_cluster_cannot_sign_a_session() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    write_secrets(dir, &[HOST]);
    let original = Node::start(dir, serve(dir, "data", HOST));
    let earlier = original.log_in(ADMIN).await;
    assert!(original.server.stop(Signal::TERM).success());
    let copied = Command::new("cp")
        .args(["-a", "data", "copy"])
        .current_dir(dir)
        .status();
    assert!(copied.unwrap().success());

    let [original, copy] = ["data", "copy"].map(|data| Node::start(dir, serve(dir, data, HOST)));
    let foreign = copy.log_in(ADMIN).await;
    assert_eq!(copy.user_of(&foreign).await.unwrap(), "admin");
    assert_eq!(original.user_of(&foreign).await, None);
    assert_eq!(original.user_of(&earlier).await.unwrap(), "admin");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_outlives_its_node_until_one_command_ends_it_everywhere() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let command = three_nodes(dir);
    let [first, second, third] = [0, 1, 2].map(|at| Node::start(dir, command(at)));
    first.until_three_vote(dir, 1).await;
    let sessions = [second.log_in(ADMIN).await, third.log_in(ADMIN).await];
    for session in &sessions {
        // A login waits for the other nodes for a limited time only.
        until("the key", async || first.user_of(session).await).await;
    }
    third.server.stop(Signal::KILL);
    until("the key", async || second.user_of(&sessions[1]).await).await;
    let events = first.read("/events").await.to_string();
    assert!(!events.contains("session.key"), "{events}");

    let printed = as_admin(dir, &first.server, &["user", "end-sessions"]);
    assert_eq!(printed, "ended all sessions of the console\n");
    first
        .until_logged(&["security_changed", "User:admin", "ended all sessions"])
        .await;
    let third = Node::start(dir, command(2));
    let later = second.log_in(ADMIN).await;
    for node in [&first, &second, &third] {
        until("the new key", async || node.user_of(&later).await).await;
        for session in &sessions {
            assert_eq!(node.user_of(session).await, None);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_a_majority_accepts_a_login_and_shares_it_later() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let command = three_nodes(dir);
    let nodes = [0, 1, 2].map(|at| Node::start(dir, command(at)));
    nodes[0].until_three_vote(dir, 1).await;
    for node in &nodes[1..] {
        node.server.signal(Signal::STOP);
    }
    let session = nodes[0].log_in(ADMIN).await;
    assert_eq!(nodes[0].user_of(&session).await.unwrap(), "admin");
    for node in &nodes[1..] {
        node.server.signal(Signal::CONT);
    }
    until("the key", async || nodes[1].user_of(&session).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_session_of_a_token_ends_when_its_key_leaves_the_file() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    write_secrets(dir, &[HOST]);
    let mut command = serve(dir, "data", HOST);
    let old = Provider::of(&mut command, dir);
    let node = Node::start(dir, command);
    let of_password = node.log_in(ADMIN).await;
    let log_in = async |provider: &Provider| {
        let form = json!({ "token": provider.token("ann", "dlog", 600) });
        let session = node.send_form(&form).await.unwrap();
        assert_eq!(node.user_of(&session).await.unwrap(), "ann");
        session
    };
    let of_old = log_in(&old).await;

    // Both keys have the same id.
    let new = Provider::new(None);
    fs::write(dir.join("keys"), Provider::key_set(&[&new])).unwrap();
    node.server.signal(Signal::HUP);
    let has_ended = async || node.user_of(&of_old).await.is_none().then_some(());
    until("the end of the session", has_ended).await;
    log_in(&new).await;
    assert_eq!(node.user_of(&of_password).await.unwrap(), "admin");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_with_colons_logs_in_with_the_form() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    write_secrets(dir, &[HOST]);
    let node = Node::start(dir, serve(dir, "data", HOST));
    let admin = kafka(node.server.field("kafka"), ADMIN).await;
    let service = ("svc:ns:app", "pencil");
    add_user(&admin, service).await;
    // The header `authorization` is the same for both users.
    add_user(&admin, ("svc", "ns:app:pencil")).await;
    let session = node.log_in(service).await;
    assert_eq!(node.user_of(&session).await.unwrap(), service.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_administrator_ends_sessions_and_no_client_changes_their_keys() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    write_secrets(dir, &[HOST]);
    let node = Node::start(dir, serve(dir, "data", HOST));
    let admin = kafka(node.server.field("kafka"), ADMIN).await;
    add_user(&admin, BILLING).await;
    let session = node.log_in(ADMIN).await;

    let billing = kafka(node.server.field("kafka"), BILLING).await;
    let answer = billing.call_own(
        dlog_broker_context::operator_messages::KEY,
        r#""end_sessions""#.into(),
    );
    let answer: Value = serde_json::from_slice(&answer.await.unwrap()).unwrap();
    assert_eq!(answer["refused"]["code"], 31, "{answer}");
    // A demotion is stored like a key, and needs the same right.
    let demote = r#"{"demote":{"node":1,"is_demoted":true}}"#;
    let answer = billing.call_own(dlog_broker_context::operator_messages::KEY, demote.into());
    let answer: Value = serde_json::from_slice(&answer.await.unwrap()).unwrap();
    assert_eq!(answer["refused"]["code"], 31, "{answer}");

    let key = AlterableConfig::default()
        .with_name("session.key.x".into())
        .with_value(Some("1".into()));
    for configs in [vec![key], Vec::new()] {
        let keys = AlterConfigsResource::default()
            .with_resource_type(4)
            .with_resource_name("-2".into())
            .with_configs(configs);
        let request = AlterConfigsRequest::default().with_resources(vec![keys]);
        let answer = admin.call(&request, 2).await.unwrap();
        assert_eq!(answer.responses[0].error_code, 42, "{answer:?}");
    }
    assert_eq!(node.user_of(&session).await.unwrap(), "admin");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_request_removes_the_last_super_user() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    write_secrets(dir, &[HOST]);
    let first = Node::start(dir, serve(dir, "data", HOST));
    add_user(&kafka(first.server.field("kafka"), ADMIN).await, BILLING).await;
    assert!(first.server.stop(Signal::TERM).success());
    // No file would create an administrator again.
    let mut command = dlog();
    command.args(["serve", "--super-users=User:admin;User:billing"]);
    command.args([
        "--kafka=SASL_PLAINTEXT://127.0.0.1:0",
        "--http=tls://127.0.0.1:0",
    ]);
    command.arg("--data-dir").arg(dir.join("data"));
    command.arg("--tls-dir").arg(dir);
    let node = Node::start(dir, command);

    let admin = kafka(node.server.field("kafka"), ADMIN).await;
    let both = [BILLING.0, ADMIN.0].map(|user| {
        ScramCredentialDeletion::default()
            .with_name(user.into())
            .with_mechanism(ScramMechanism::Sha512.code())
    });
    let request = AlterUserScramCredentialsRequest::default().with_deletions(both.into());
    let results = admin.call(&request, 0).await.unwrap().results;
    assert_eq!(
        Vec::from_iter(results.iter().map(|it| it.error_code)),
        [0, 44]
    );

    let no_super_users = json!({ "name": "super.users", "value": "" });
    for (request, body, status) in [
        ("DELETE /users?user=billing", &Value::Null, 204),
        ("DELETE /users?user=admin", &Value::Null, 400),
        ("PATCH /settings", &no_super_users, 400),
    ] {
        let answer = node.call(request, &password(ADMIN), body).await;
        assert_eq!(answer.status, status, "{request}: {answer:?}");
    }
}
