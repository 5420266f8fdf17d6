//! Settings that restrict the connections of the ports: their number for each address, and their versions of TLS.

use dlog_env::tls::{Certificates, PlaintextPeers, TlsVersions};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn an_address_at_its_limit_is_refused_on_both_ports() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    write_secrets(dir, &["127.0.0.1"]);
    let mut command = serve(dir, "data", "127.0.0.1");
    command.args([
        "--http-max-connections-per-ip=1",
        "--grpc-max-connections-per-ip=1",
    ]);
    let server = Server::start(command);
    let (https, login) = (encrypted(dir), basic(ADMIN));

    let first = https.connect(server.field("http")).await.unwrap();
    let (status, reason) = get(&https, &server, "/metrics", Some(&login)).await;
    assert_eq!(status, 429, "{reason}");
    assert_eq!(get(&https, &server, "/health/ready", None).await.0, 200);
    drop(first);
    let served = async { while get(&https, &server, "/help", Some(&login)).await.0 != 200 {} };
    timeout(EVENT_TIMEOUT, served).await.unwrap();

    let (first, second) = (channel(dir, &server).await, channel(dir, &server).await);
    let ask = async |channel| matrix::outcome(channel, "GetCluster", Some(&login), "").await;
    assert_eq!(ask(&second).await, Code::ResourceExhausted);
    assert_eq!(ask(&first).await, Code::Ok);
}

#[tokio::test(flavor = "multi_thread")]
async fn all_ports_speak_only_the_enabled_versions_of_tls() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    write_secrets(dir, &["127.0.0.1"]);
    let node = |versions: &str| {
        let mut command = dlog();
        command.args(["serve", "--kafka=SSL://127.0.0.1:0", "--peer=127.0.0.1:0"]);
        command.args(["--http=tls://127.0.0.1:0", "--grpc=tls://127.0.0.1:0"]);
        command.args(["--peer-security=tls", "--ssl-enabled-protocols", versions]);
        command.arg("--data-dir").arg(dir.join("data"));
        command.arg("--tls-dir").arg(dir);
        command
    };
    assert!(printed(&mut node("TLSv1.1")).contains("supports TLSv1.2 and TLSv1.3"));
    let server = Server::start(node("TLSv1.3,TLSv1.1"));
    let certificates = Certificates::read(dir).unwrap();
    for port in ["kafka", "http", "grpc", "peer"] {
        for versions in [TlsVersions::Only12, TlsVersions::Only13] {
            let plaintext = PlaintextPeers::new(false);
            let client =
                TlsClient::of_node(&certificates, "node.dlog.internal", versions, plaintext);
            let connected = Net::Tls(client.unwrap()).connect(server.field(port)).await;
            assert_eq!(
                connected.is_ok(),
                versions == TlsVersions::Only13,
                "{port}, {versions:?}"
            );
        }
    }
}
