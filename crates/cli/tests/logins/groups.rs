//! The groups of tokens. The console's tests have sessions, sign-on and several nodes.

use std::sync::Arc;

use dlog_client::{TokenResult, TokenSource};
use dlog_env::task::BoxFuture;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::console::{Node, until};
use super::tokens::Provider;
use super::*;

const CLAIM: &str = "--dlog-oauthbearer-groups-claim=groups";

#[derive(Debug)]
struct Replaceable(Mutex<String>);

impl TokenSource for Replaceable {
    fn token(&self) -> BoxFuture<'_, TokenResult> {
        Box::pin(std::future::ready(Ok(self.0.lock().as_str().into())))
    }
}

/// A node on which `staff` sees the topics `a` and `b` and the cluster, and `guests` sees only `a` of these.
struct Teams {
    server: Server,
    provider: Provider,
    dir: tempfile::TempDir,
}

impl Teams {
    fn start(flags: &[&str]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        write_secrets(dir.path(), &["127.0.0.1"]);
        let mut command = serve(dir.path(), "data", "127.0.0.1");
        let provider = Provider::of(command.args(flags), dir.path());
        let teams = Self {
            server: Server::start(command),
            provider,
            dir,
        };
        teams.run("topic create a b --partitions 1");
        teams.run("acl add --allow Group:staff --operation describe --topic * --cluster");
        teams.run("acl add --deny Group:guests --operation all --topic b --cluster");
        teams
    }

    fn run(&self, line: &str) -> String {
        as_admin(
            self.dir.path(),
            &self.server,
            &Vec::from_iter(line.split(' ')),
        )
    }

    fn token(&self, claim: &str, value: &Value) -> String {
        self.provider.sign(
            json!({ "iss": "test", "aud": "dlog", "sub": "ada", "exp": u32::MAX, claim: value }),
        )
    }

    async fn connect(&self, token: &str) -> Result<(Client, Arc<Replaceable>), ClientError> {
        let tokens = Arc::new(Replaceable(Mutex::new(token.to_owned())));
        let config = ClientConfig::new(self.server.field("kafka"));
        Ok((
            Client::connect_with_tokens(config, Some(tokens.clone())).await?,
            tokens,
        ))
    }
}

fn visible(names: impl Iterator<Item = String>) -> String {
    BTreeSet::from_iter(names.filter(|it| it.len() == 1))
        .into_iter()
        .collect()
}

async fn topics(client: &Client) -> Option<String> {
    Some(visible(
        client.topics().await.ok()?.into_iter().map(|it| it.name),
    ))
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_decide_on_each_port() {
    let teams = Teams::start(&[CLAIM]);
    let (dir, server) = (teams.dir.path(), &teams.server);
    let mut grpc = AdminServiceClient::new(channel(dir, server).await);
    let most = (2..1000)
        .map(|n| format!("{n:036}"))
        .chain(["staff", "guests"].map(str::to_owned));
    for (groups, expected, status) in [
        (json!("staff"), "ab", 200),
        (json!([]), "", 403),
        (Value::from_iter(most), "a", 403),
    ] {
        let token = teams.token("groups", &groups);
        let bearer = format!("Bearer {token}");
        assert_eq!(
            topics(&teams.connect(&token).await.unwrap().0)
                .await
                .unwrap(),
            expected
        );
        let listed = grpc
            .list_topics(with_header(Some(&bearer), ListTopicsRequest::default()))
            .await;
        assert_eq!(
            visible(
                listed
                    .unwrap()
                    .into_inner()
                    .topics
                    .into_iter()
                    .map(|it| it.name)
            ),
            expected
        );
        assert_eq!(
            get(&encrypted(dir), server, "/metrics", Some(&bearer))
                .await
                .0,
            status
        );
    }
    let rule = teams.run("acl check ada describe b --member-of staff --member-of guests");
    assert!(
        rule.starts_with("denied by") && rule.contains("Group:guests"),
        "{rule}"
    );

    let without_groups = teams.run("acl check ada describe b");
    assert!(
        without_groups.contains("add --member-of"),
        "{without_groups}"
    );

    let denied = teams.run("acl denied");
    let remove = "acl remove --deny=Group:guests --operation all --cluster --host='*'";
    assert!(
        denied.starts_with("# a DENY blocks describe for User:ada") && denied.contains(remove),
        "{denied}"
    );
    teams.run(&format!("{} --yes", remove.replace('\'', "")));
    assert_eq!(teams.run("acl denied"), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_without_the_claim_is_denied_what_any_group_is_denied() {
    let teams = Teams::start(&[CLAIM]);
    teams.run("acl add --allow ada --operation describe --topic * --cluster");
    let (dir, server) = (teams.dir.path(), &teams.server);
    let mut grpc = AdminServiceClient::new(channel(dir, server).await);
    for (claim, expected, status) in [("groups", "ab", 200), ("other", "a", 403)] {
        let token = teams.token(claim, &json!([]));
        let (client, _) = teams.connect(&token).await.unwrap();
        assert_eq!(topics(&client).await.unwrap(), expected);
        let bearer = format!("Bearer {token}");
        let request = with_header(Some(&bearer), ListTopicsRequest::default());
        let listed = grpc.list_topics(request).await.unwrap().into_inner().topics;
        assert_eq!(visible(listed.into_iter().map(|it| it.name)), expected);
        let metrics = get(&encrypted(dir), server, "/metrics", Some(&bearer)).await;
        assert_eq!(metrics.0, status);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_password_ends_the_connections_of_tokens_for_its_user() {
    let teams = Teams::start(&[CLAIM]);
    let token = teams.token("groups", &json!("staff"));
    let (client, _) = teams.connect(&token).await.unwrap();
    assert_eq!(topics(&client).await.unwrap(), "ab");
    teams.run("user add ada --generate");
    until("the end of the connection", async || {
        client.topics().await.err()
    })
    .await;
    let error = teams.connect(&token).await.err().unwrap().to_string();
    assert!(error.contains("dlog.oauthbearer.shared.users"), "{error}");
}

#[test]
fn adding_an_acl_for_a_group_warns_about_the_token_settings() {
    for (flags, of_allow, of_deny) in [
        (&[][..], "have no effect", "are rejected"),
        (&[CLAIM], "", ""),
    ] {
        let teams = Teams::start(flags);
        for (principal, warning) in [
            ("--allow Group:a", of_allow),
            ("--deny Group:b", of_deny),
            ("--deny c", ""),
        ] {
            let printed = teams.run(&format!("acl add {principal} --operation read --topic a"));
            assert!(printed.contains(warning), "{printed}");
            assert_eq!(
                printed.contains("warning"),
                !warning.is_empty(),
                "{printed}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_with_unknown_groups_is_refused_with_the_cause() {
    for (flags, claim, value, cause) in [
        (
            &[CLAIM, "--dlog-oauthbearer-groups-required=true"][..],
            "scope",
            json!("openid"),
            "has no groups",
        ),
        (
            &[CLAIM],
            "_claim_names",
            json!({ "groups": "src1" }),
            "cut off its groups",
        ),
        (
            &[],
            "groups",
            json!(["guests"]),
            "set dlog.oauthbearer.groups.claim",
        ),
    ] {
        let teams = Teams::start(flags);
        let error = teams
            .connect(&teams.token(claim, &value))
            .await
            .err()
            .unwrap();
        assert!(error.to_string().contains(cause), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_connection_gets_the_groups_of_its_next_token() {
    let teams = Teams::start(&[CLAIM, "--connections-max-reauth-ms=4000"]);
    let (client, tokens) = teams
        .connect(&teams.token("groups", &json!(["staff"])))
        .await
        .unwrap();
    assert_eq!(topics(&client).await.unwrap(), "ab");
    *tokens.0.lock() = teams.token("groups", &json!(["staff", "guests"]));
    await_topics(&client, "a").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_connection_follows_a_change_of_the_claim() {
    let file = tempfile::NamedTempFile::with_suffix(".toml").unwrap();
    let set = |claim| {
        fs::write(
            &file,
            format!("'dlog.oauthbearer.groups.claim' = '{claim}'"),
        )
        .unwrap();
    };
    set("roles");
    let teams = Teams::start(&["--config", file.path().to_str().unwrap()]);
    let (client, _) = teams
        .connect(&teams.token("roles", &json!("staff")))
        .await
        .unwrap();
    await_topics(&client, "ab").await;
    set("groups");
    teams.server.signal(Signal::HUP);
    await_topics(&client, "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deny_ends_a_waiting_subscription_and_the_audit_log_reports_it() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    write_secrets(dir, &["127.0.0.1"]);
    let node = Node::start(dir, serve(dir, "data", "127.0.0.1"));
    let run = |line: &str| as_admin(dir, &node.server, &Vec::from_iter(line.split(' ')));
    add_user(&kafka(node.server.field("kafka"), ADMIN).await, BILLING).await;
    let channel = channel(dir, &node.server).await;
    create(&channel, "orders", 1).await;
    run("acl add --allow billing --consumer --topic orders --group readers");
    produce(&channel, ADMIN, "orders").await.unwrap();
    let (_requests, mut stream) = subscribe(&channel, BILLING, "orders").await;
    while !matches!(next(&mut stream).await.unwrap(), Answer::Records(_)) {}

    run("acl add --deny billing --operation read --topic orders");
    produce(&channel, ADMIN, "orders").await.unwrap();
    let ended = loop {
        match next(&mut stream).await {
            Ok(answer) => assert!(!matches!(answer, Answer::Records(_)), "{answer:?}"),
            Err(ended) => break ended,
        }
    };
    assert_eq!(ended.code(), Code::PermissionDenied, "{ended}");
    node.until_logged(&["denied", "reason", "DENY READ", "User:billing"])
        .await;
    let denied = run("acl denied");
    assert!(
        denied.starts_with("# a DENY blocks read") && !denied.contains("--allow"),
        "{denied}"
    );
}

async fn await_topics(client: &Client, expected: &str) {
    let changed = async {
        while topics(client).await.as_deref() != Some(expected) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(EVENT_TIMEOUT, changed).await.unwrap();
}
