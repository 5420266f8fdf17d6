//! No password, token or key appears in a log at the level `trace`, in errors, settings, metrics, or a dump of the metadata.

use super::tokens::Provider;
use super::*;

const USER: (&str, &str) = ("billing", "right-password-of-billing");
const WRONG: (&str, &str) = ("billing", "wrong-password-of-billing");
const OF_KEY_STORE: &str = "password-of-a-key-store";

/// Sends a token over Kafka's protocol, after SaslHandshake 0. Returns the answers.
async fn send_token(server: &Server, bearer: &str) -> String {
    let handshake = b"\0\x11\0\0\0\0\0\x01\0\0\0\x0bOAUTHBEARER";
    let mut stream = TcpStream::connect(server.field("kafka")).await.unwrap();
    let mut answers = String::new();
    for frame in [
        handshake,
        format!("n,,\x01auth={bearer}\x01\x01").as_bytes(),
    ] {
        stream.write_u32(frame.len() as u32).await.unwrap();
        stream.write_all(frame).await.unwrap();
        let mut answer = vec![0; stream.read_u32().await.unwrap() as usize];
        stream.read_exact(&mut answer).await.unwrap();
        answers += &String::from_utf8_lossy(&answer);
    }
    answers
}

/// Logs in on all ports, with right and wrong secrets. Returns the answers.
async fn log_in_everywhere(dir: &Path, server: &Server, headers: &[String]) -> String {
    let mut answers = String::new();
    for mechanism in ["SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN"] {
        for (user, password) in [USER, WRONG] {
            let mut config = ClientConfig::new(server.field("kafka"));
            let user = UserName::new(user).unwrap();
            config.login = Some(ClientLogin::new(
                mechanism.parse().unwrap(),
                user,
                password.into(),
            ));
            answers += &format!("{config:?}");
            let error = Client::connect(config).await.err();
            assert_eq!(error.is_some(), password == WRONG.1);
            answers += &format!("{error:?}");
        }
    }
    let mut service = AdminServiceClient::new(channel(dir, server).await);
    for header in headers {
        let call = service.get_cluster(with_header(Some(header), GetClusterRequest {}));
        answers += &format!("{:?}", call.await);
        answers += &get(&encrypted(dir), server, "/metrics", Some(header))
            .await
            .1;
        if header.starts_with("Bearer") {
            answers += &send_token(server, header).await;
        }
    }
    answers
}

/// The keys of users, as the metadata store them, and the dumps of all logs in `raft`.
fn stored_keys(folder: &Path, keys: &mut Vec<Vec<u8>>, dumps: &mut String) {
    for path in fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path())
    {
        if path.is_dir() {
            stored_keys(&path, keys, dumps);
        } else if path.extension().is_some_and(|extension| extension == "log") {
            for format in [None, Some("--json")] {
                *dumps += &printed(
                    dlog()
                        .args(["log", "dump", "--records"])
                        .args(format)
                        .arg(&path),
                );
            }
            let text = String::from_utf8_lossy(&fs::read(path).unwrap()).into_owned();
            assert!(!text.contains(USER.1) && !text.contains(ADMIN.1));
            for field in ["_key\":\"", "secret\":\""] {
                let values = text
                    .split(field)
                    .skip(1)
                    .filter_map(|rest| rest.split('"').next());
                keys.extend(values.map(|value| STANDARD.decode(value).unwrap()));
            }
        }
    }
}

/// The ways in which a program may print the beginning of a secret.
fn spellings(secret: &[u8]) -> [String; 5] {
    let secret = &secret[..secret.len().min(18)];
    [
        String::from_utf8_lossy(secret).into_owned(),
        secret.escape_ascii().to_string(),
        STANDARD.encode(secret),
        secret.iter().map(|byte| format!("{byte:02x}")).collect(),
        format!("{secret:?}").replace(['[', ']'], ""),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn no_secret_is_shown() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    write_secrets(dir, &["127.0.0.1"]);
    let mut command = serve(dir, "data", "127.0.0.1");
    let provider = Provider::of(&mut command, dir);
    let setting = ("DLOG_SSL_KEYSTORE_PASSWORD", OF_KEY_STORE);
    command.arg("--dlog-oauthbearer-shared-users=admin");
    command.arg("--log-level=trace").envs([setting]);
    let mut shown = printed(
        dlog()
            .args(["config", "print"])
            .args(command.get_args().skip(1))
            .envs([setting]),
    );
    let server = Server::start_logging(command, &dir.join("log"));
    add_user(&kafka(server.field("kafka"), ADMIN).await, USER).await;
    let tokens = ["dlog", "other"].map(|audience| provider.bearer("admin", audience, 600));
    let headers = [&tokens[..], &[USER, WRONG, ADMIN].map(basic)].concat();
    shown += &log_in_everywhere(dir, &server, &headers).await;
    server.signal(Signal::HUP);
    for words in [
        "config show --all --broker 1",
        "user list",
        "client list",
        "acl denied",
        "topic create orders",
    ] {
        shown += &as_admin(dir, &server, &words.split(' ').collect::<Vec<_>>());
    }
    assert!(server.stop(Signal::TERM).success());
    shown += &fs::read_to_string(dir.join("log")).unwrap();

    let mut secrets = Vec::new();
    stored_keys(&dir.join("data/raft"), &mut secrets, &mut shown);
    assert!(
        secrets.len() >= 9,
        "two keys for each user and mechanism, and the login secret"
    );
    let key = fs::read_to_string(dir.join("tls.key")).unwrap();
    let ends = headers.iter().map(|header| &header[header.len() - 24..]);
    let texts = [
        USER.1,
        WRONG.1,
        ADMIN.1,
        OF_KEY_STORE,
        key.lines().nth(2).unwrap(),
    ];
    secrets.extend(ends.chain(texts).map(Vec::from));
    for spelling in secrets.iter().flat_map(|secret| spellings(secret)) {
        assert_eq!(
            shown.lines().find(|line| line.contains(&spelling)),
            None,
            "{spelling}"
        );
    }
    for text in [
        "TRACE",
        "security_changed",
        "created the topic orders",
        "dlog_logins_total",
        "[hidden]",
        "credential",
    ] {
        assert!(shown.contains(text), "{text}");
    }
    // One for each port, also for a client that disconnects before it has the error.
    assert_eq!(shown.matches("its audience is").count(), 3);
}
