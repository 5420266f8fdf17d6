//! The keys of an identity provider from an HTTPS URL, and the names of its users.

use std::sync::Arc;
use std::time::Instant;

use dlog_env::Stream;
use dlog_env::tls::{Certificates, ClientAuth, TlsServer};
use parking_lot::Mutex;
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::TcpListener;

use super::console::{Node, until};
use super::tokens::Provider;
use super::*;

const HOST: &str = "127.0.0.1";

/// An HTTPS server on loopback with one answer.
struct Endpoint {
    url: String,
    /// The answer, and the number of requests.
    state: Arc<Mutex<(String, u64)>>,
}

impl Endpoint {
    /// A server with the certificate in `dir`.
    async fn start(dir: &Path, keys: &[&Provider]) -> Self {
        let tls = TlsServer::new(&Certificates::read(dir).unwrap(), ClientAuth::None).unwrap();
        let listener = TcpListener::bind((HOST, 0)).await.unwrap();
        let endpoint = Self {
            url: format!("https://{}/keys", listener.local_addr().unwrap()),
            state: Arc::default(),
        };
        endpoint.publish(keys);
        let state = endpoint.state.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                // Some tests make the node close its connection early.
                let _ = Self::serve(&tls, stream, &state).await;
            }
        });
        endpoint
    }

    async fn serve(
        tls: &TlsServer,
        stream: TcpStream,
        state: &Mutex<(String, u64)>,
    ) -> std::io::Result<()> {
        let accepted = tls.accept(Stream::Tcp(stream), EVENT_TIMEOUT).await?;
        tokio::spawn(accepted.relay.run());
        let (read, mut write) = accepted.stream.into_split();
        let mut lines = BufReader::new(read).lines();
        while lines.next_line().await?.is_some_and(|it| !it.is_empty()) {}
        let answer = {
            let mut state = state.lock();
            state.1 += 1;
            state.0.clone()
        };
        write.write_all(answer.as_bytes()).await
    }

    fn answer(&self, status: &str, body: &str) {
        let length = body.len();
        self.state.lock().0 =
            format!("HTTP/1.1 {status}\r\ncontent-length: {length}\r\n\r\n{body}");
    }

    fn publish(&self, keys: &[&Provider]) {
        self.answer("200 OK", &Provider::key_set(keys));
    }

    fn requests(&self) -> u64 {
        self.state.lock().1
    }

    /// A node that takes its keys from here, and trusts the authority in `trusted`.
    fn node(&self, dir: &Path, trusted: &Path, refresh: &str) -> Node {
        let mut command = serve(dir, "data", HOST);
        Provider::trust(&mut command, &self.url);
        command.arg(format!(
            "--sasl-oauthbearer-jwks-endpoint-refresh-ms={refresh}"
        ));
        command.arg("--connection-failed-authentication-delay-ms=0");
        command.arg("--dlog-oauthbearer-jwks-ca-file");
        command.arg(trusted.join("ca.crt"));
        command.env("NO_PROXY", HOST);
        Node::start(dir, command)
    }
}

async fn user_of(node: &Node, provider: &Provider, name: &str) -> Option<String> {
    let header = format!("authorization: {}", provider.bearer(name, "dlog", 600));
    node.user_of(&header).await
}

async fn accepts(node: &Node, provider: &Provider) -> bool {
    user_of(node, provider, "ann").await.is_some()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_key_is_downloaded_at_its_first_token_and_strangers_cause_few_downloads() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    write_secrets(dir, &[HOST]);
    let [old, new, stranger] = ["old", "new", "stranger"].map(|id| Provider::new(Some(id)));
    let endpoint = Endpoint::start(dir, &[&old]).await;
    let node = endpoint.node(dir, dir, "1h");
    node.until_logged(&["token_keys_read"]).await;
    assert!(accepts(&node, &old).await);
    assert_eq!(endpoint.requests(), 1);

    endpoint.publish(&[&old, &new]);
    let start = Instant::now();
    assert!(accepts(&node, &new).await);
    for _ in 0..20 {
        assert!(!accepts(&node, &stranger).await);
    }
    assert!(endpoint.requests() <= 2 + start.elapsed().as_secs() / 10);

    let other = format!("sasl.oauthbearer.jwks.endpoint.url={}/other", endpoint.url);
    let printed = as_admin(dir, &node.server, &["config", "set", &other]);
    assert!(printed.contains("Cannot update"), "{printed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_keys_outlast_wrong_answers_but_not_their_removal() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    write_secrets(dir, &[HOST]);
    let [provider, other] = ["one", "other"].map(|id| Provider::new(Some(id)));
    let endpoint = Endpoint::start(dir, &[&provider]).await;
    let elsewhere = Endpoint::start(dir, &[&other]).await;
    let node = endpoint.node(dir, dir, "1s");
    let form = json!({ "token": provider.token("ann", "dlog", 600) });
    let session = until("the keys", async || node.send_form(&form).await).await;

    let other_keys = Provider::key_set(&[&other]);
    let redirect = format!("302 Found\r\nlocation: {}", elsewhere.url);
    let large = other_keys.clone() + &" ".repeat(1 << 20);
    for (status, body, reason) in [
        (
            "503 Service Unavailable",
            &*other_keys,
            "responded with 503",
        ),
        (&redirect, "", "responded with 302"),
        ("200 OK", "<html>", "is not a JSON Web Key Set"),
        ("200 OK", &large, "more than 1048576 bytes"),
    ] {
        endpoint.answer(status, body);
        node.server.signal(Signal::HUP);
        node.until_logged(&["token_keys_refused", reason]).await;
        assert!(accepts(&node, &provider).await, "{reason}");
        assert!(node.user_of(&session).await.is_some(), "{reason}");
    }
    assert_eq!(elsewhere.requests(), 0);

    endpoint.publish(&[]);
    let has_ended = async || node.user_of(&session).await.is_none().then_some(());
    until("the end of the session", has_ended).await;
    assert!(!accepts(&node, &provider).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn odd_keys_in_a_download_do_not_block_a_revocation() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    write_secrets(dir, &[HOST]);
    let [old, new] = ["old", "new"].map(|id| Provider::new(Some(id)));
    let endpoint = Endpoint::start(dir, &[&old]).await;
    let node = endpoint.node(dir, dir, "1h");
    node.until_logged(&["token_keys_read"]).await;

    let usable: serde_json::Value = Provider::key_set(&[&new]).parse().unwrap();
    let keys = json!({ "keys": [
        { "kty": "RSA", "kid": "padded", "n": "AQ==", "e": "AQAB" },
        { "kty": "EC", "kid": "short", "crv": "P-256", "x": "AQ", "y": "AQ" },
        { "kid": 1 },
        { "kty": "RSA", "kid": "new", "n": "AQ", "e": "AQAB" },
        usable["keys"][0],
    ]});
    endpoint.answer("200 OK", &keys.to_string());
    assert!(accepts(&node, &new).await);
    assert!(!accepts(&node, &old).await);
    node.until_logged(&["token_keys_incomplete", r#""skipped":3"#])
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_starts_without_the_keys_of_a_server_that_it_does_not_trust() {
    let (dir, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (dir, other) = (dir.path(), other.path());
    write_secrets(dir, &[HOST]);
    write_secrets(other, &[HOST]);
    let provider = Provider::new(None);
    let node = Endpoint::start(dir, &[&provider])
        .await
        .node(dir, other, "1h");
    node.until_logged(&["token_keys_refused", "certificate"])
        .await;
    assert!(!accepts(&node, &provider).await);
    node.log_in(ADMIN).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_starts_with_a_file_without_keys() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    write_secrets(dir, &[HOST]);
    let mut command = serve(dir, "data", HOST);
    let provider = Provider::of(&mut command, dir);
    fs::write(dir.join("keys"), Provider::key_set(&[])).unwrap();
    let node = Node::start(dir, command);
    node.until_logged(&["token_keys_incomplete", "all tokens are refused"])
        .await;
    assert!(!accepts(&node, &provider).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prefix_keeps_tokens_from_naming_other_users_and_its_lack_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    write_secrets(dir, &[HOST]);
    let mut command = serve(dir, "data", HOST);
    command.args([
        "--ssl-client-auth=required",
        "--dlog-oauthbearer-shared-users=admin",
    ]);
    let provider = Provider::of(&mut command, dir);
    let node = Node::start(dir, command);
    for warning in [
        "a token can name the user `admin`",
        "required applies only to",
    ] {
        node.until_logged(&["security_incomplete", warning]).await;
    }
    let form = json!({ "token": provider.token("admin", "dlog", 600) });
    let session = node.send_form(&form).await.unwrap();
    assert!(node.server.stop(Signal::TERM).success());

    let mut command = serve(dir, "data", HOST);
    Provider::trust(&mut command, &format!("file://{}/keys", dir.display()));
    command.arg("--dlog-oauthbearer-user-prefix=sso:");
    let node = Node::start(dir, command);
    assert_eq!(
        user_of(&node, &provider, "admin").await.unwrap(),
        "sso:admin"
    );
    let token = provider.bearer("admin", "dlog", 600);
    let (status, _) = get(&encrypted(dir), &node.server, "/help", Some(&token)).await;
    assert_eq!(status, 403);
    assert_eq!(node.user_of(&session).await, None);
}
