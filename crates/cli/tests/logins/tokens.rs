//! Tokens of an identity provider on the gRPC and HTTP ports.

use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use dlog_storage::system_time_ms;
use rcgen::SigningKey as _;
use serde_json::json;

use super::console::Node;
use super::*;

/// An identity provider with one key.
pub struct Provider {
    key: KeyPair,
    key_id: Option<&'static str>,
}

impl Provider {
    pub fn new(key_id: Option<&'static str>) -> Self {
        let key = KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap();
        Self { key, key_id }
    }

    /// A new provider, which the server of this command trusts.
    pub fn of(command: &mut Command, dir: &Path) -> Self {
        let provider = Self::new(None);
        fs::write(dir.join("keys"), Self::key_set(&[&provider])).unwrap();
        Self::trust(command, &format!("file://{}/keys", dir.display()));
        provider
    }

    /// Lets the server of this command accept the tokens of the keys at a URL.
    pub fn trust(command: &mut Command, url: &str) {
        command.args([
            "--sasl-enabled-mechanisms=SCRAM-SHA-256,SCRAM-SHA-512,PLAIN,OAUTHBEARER",
            "--sasl-oauthbearer-expected-issuer=test",
            "--sasl-oauthbearer-expected-audience=dlog",
            "--sasl-oauthbearer-clock-skew-seconds=0",
            &format!("--sasl-oauthbearer-jwks-endpoint-url={url}"),
        ]);
    }

    /// The JSON Web Key Set with the keys of these providers.
    pub fn key_set(providers: &[&Self]) -> String {
        let keys = providers.iter().map(|provider| {
            let public = URL_SAFE_NO_PAD.encode(provider.key.public_key_raw());
            json!({ "kty": "OKP", "crv": "Ed25519", "kid": provider.key_id, "x": public })
        });
        json!({ "keys": Vec::from_iter(keys) }).to_string()
    }

    pub fn token(&self, user: &str, audience: &str, lifetime_s: i64) -> String {
        let end = system_time_ms() / 1000 + lifetime_s;
        self.sign(json!({ "iss": "test", "aud": audience, "sub": user, "exp": end }))
    }

    pub fn sign(&self, claims: serde_json::Value) -> String {
        let header = json!({ "alg": "EdDSA", "kid": self.key_id });
        let signed = [header, claims]
            .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
            .join(".");
        let signature = URL_SAFE_NO_PAD.encode(self.key.sign(signed.as_bytes()).unwrap());
        format!("{signed}.{signature}")
    }

    /// `Bearer TOKEN`.
    pub fn bearer(&self, user: &str, audience: &str, lifetime_s: i64) -> String {
        format!("Bearer {}", self.token(user, audience, lifetime_s))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_without_an_audience_need_a_listed_client_or_an_explicit_setting() {
    for (flag, accepts_all) in [
        ("--dlog-oauthbearer-expected-client-ids=app,web", false),
        ("--sasl-oauthbearer-allow-unverified-audience=true", true),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        write_secrets(dir, &["127.0.0.1"]);
        let provider = Provider::new(None);
        fs::write(dir.join("keys"), Provider::key_set(&[&provider])).unwrap();
        let mut command = serve(dir, "data", "127.0.0.1");
        command.args([
            "--sasl-enabled-mechanisms=SCRAM-SHA-256,OAUTHBEARER",
            "--sasl-oauthbearer-expected-issuer=test",
            &format!(
                "--sasl-oauthbearer-jwks-endpoint-url=file://{}/keys",
                dir.display()
            ),
            flag,
        ]);
        let node = Node::start(dir, command);
        for (client, is_accepted) in [("web", true), ("other", accepts_all)] {
            let claims =
                json!({ "iss": "test", "client_id": client, "sub": "ada", "exp": u32::MAX });
            let header = format!("authorization: Bearer {}", provider.sign(claims));
            assert_eq!(node.user_of(&header).await.is_some(), is_accepted, "{flag}");
        }
        if accepts_all {
            node.until_logged(&["security_incomplete", "allow.unverified.audience"])
                .await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_is_a_login_on_both_ports_until_it_expires() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    write_secrets(dir, &["127.0.0.1"]);
    let mut command = serve(dir, "data", "127.0.0.1");
    command.arg("--dlog-oauthbearer-shared-users=admin");
    let provider = Provider::of(&mut command, dir);
    let server = Server::start(command);
    let (https, channel) = (encrypted(dir), channel(dir, &server).await);
    for (token, status, code) in [
        (provider.bearer("admin", "dlog", 600), 200, Code::Ok),
        (
            provider.bearer("guest", "dlog", 600),
            403,
            Code::PermissionDenied,
        ),
        (
            provider.bearer("admin", "other", 600),
            401,
            Code::Unauthenticated,
        ),
        (
            provider.bearer("admin", "dlog", -1),
            401,
            Code::Unauthenticated,
        ),
    ] {
        assert_eq!(get(&https, &server, "/help", Some(&token)).await.0, status);
        assert_eq!(
            matrix::outcome(&channel, "CreateTopic", Some(&token), "empty").await,
            code
        );
    }
    // The topic has no records, so only the end of the token ends this stream.
    let token = provider.bearer("admin", "dlog", 3);
    let ended = matrix::outcome(&channel, "Subscribe", Some(&token), "empty");
    assert_eq!(ended.await, Code::Unauthenticated);
}

/// Starts a node that trusts a new provider.
fn start(dir: &Path, flags: &[&str]) -> (Node, Provider) {
    write_secrets(dir, &["127.0.0.1"]);
    let mut command = serve(dir, "data", "127.0.0.1");
    let provider = Provider::of(command.args(flags), dir);
    (Node::start(dir, command), provider)
}

#[tokio::test(flavor = "multi_thread")]
async fn no_port_accepts_a_token_for_a_password_user() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let (node, provider) = start(dir, &[]);
    let channel = channel(dir, &node.server).await;
    let bearer = provider.bearer("admin", "dlog", 600);
    let header = format!("authorization: {bearer}");
    for (root, request) in [("/api/v1", "GET /topics"), ("/registry", "GET /subjects")] {
        let response = node.call_below(root, request, &header, &json!(null)).await;
        assert_eq!(response.status, 401, "{root}");
    }
    let created = matrix::outcome(&channel, "CreateTopic", Some(&bearer), "empty");
    assert_eq!(created.await, Code::Unauthenticated);
    let form = json!({ "token": provider.token("admin", "dlog", 600) });
    assert_eq!(node.send_form(&form).await, None);
    node.until_logged(&["login_failed", "names a user that has a password"])
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_password_ends_the_sessions_and_streams_of_tokens_for_its_user() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let (node, provider) = start(dir, &[]);
    let run = |line: &str| as_admin(dir, &node.server, &Vec::from_iter(line.split(' ')));
    run("topic create empty --partitions 1");
    run("acl add --allow ann --consumer --topic empty --group *");
    let form = json!({ "token": provider.token("ann", "dlog", 600) });
    let session = node.send_form(&form).await.unwrap();
    assert_eq!(node.user_of(&session).await.unwrap(), "ann");
    let channel = channel(dir, &node.server).await;
    let bearer = provider.bearer("ann", "dlog", 600);
    let ended = matrix::outcome(&channel, "Subscribe", Some(&bearer), "empty");
    let adding = async {
        // The stream has begun once its group creates the offsets topic.
        node.until_logged(&["cluster_changed", "User:ann"]).await;
        run("user add ann --generate");
    };
    let ended = async { timeout(EVENT_TIMEOUT, ended).await.unwrap() };
    assert_eq!(tokio::join!(ended, adding).0, Code::Unauthenticated);
    assert_eq!(node.user_of(&session).await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unverified_email_address_names_no_user() {
    let dir = tempfile::tempdir().unwrap();
    let (node, provider) = start(dir.path(), &["--sasl-oauthbearer-sub-claim-name=email"]);
    for (verified, is_accepted) in [
        (json!(true), true),
        (json!(null), true),
        (json!(false), false),
        (json!("false"), false),
    ] {
        let claims = json!({
            "iss": "test", "aud": "dlog", "exp": u32::MAX, "email": "ann@example.com", "email_verified": verified,
        });
        let header = format!("authorization: Bearer {}", provider.sign(claims));
        assert_eq!(
            node.user_of(&header).await.is_some(),
            is_accepted,
            "{verified}"
        );
    }
}
