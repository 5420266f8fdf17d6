//! TLS between real sockets, with certificates of an authority that each test creates.

#![allow(clippy::unwrap_used, missing_docs)] // A step that fails is a test that fails.

use std::fs;
use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use dlog_env::tls::{
    Certificates, ClientAuth, Established, Identity, PeerVerdict, Pem, PlaintextPeers, TlsClient,
    TlsServer, TlsVersions, TrustedRoots, failure,
};
use dlog_env::{BoxedHalves, Listener, Net, Random, ReadHalf, Stream, WriteHalf, box_halves};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair,
};
use rustls::crypto::cipher::OutboundPlainMessage;
use rustls::{
    ClientConfig, ClientConnection, ConnectionTrafficSecrets, ContentType, ProtocolVersion,
    RootCertStore, SupportedProtocolVersion, version,
};
use rustls_pki_types::ServerName;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio_rustls::TlsConnector;

const STALL: Duration = Duration::from_secs(10);
const NODE: &str = "node.dlog.internal";
const REQUEST: &[u8] = b"request";

type Issuer = CertifiedIssuer<'static, KeyPair>;
/// Saves a text as an editor does.
type Encode = dyn Fn(&str) -> Vec<u8>;

/// An authority with a name of its own.
fn authority() -> Issuer {
    let mut params = CertificateParams::default();
    let name = Random::System.uuid().to_string();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

/// Writes the folder of a server or node whose certificate has these names.
fn issue(dir: &Path, issuer: &Issuer, names: &[&str]) -> Certificates {
    let key = KeyPair::generate().unwrap();
    let names: Vec<String> = names.iter().map(|&name| name.to_owned()).collect();
    let mut params = CertificateParams::new(names).unwrap();
    params.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    let certificate = params.signed_by(&key, issuer).unwrap();
    fs::write(dir.join("tls.crt"), certificate.pem()).unwrap();
    fs::write(dir.join("tls.key"), key.serialize_pem()).unwrap();
    fs::write(dir.join("ca.crt"), issuer.pem()).unwrap();
    Certificates::read(dir).unwrap()
}

fn issued(issuer: &Issuer, names: &[&str]) -> Certificates {
    issue(TempDir::new().unwrap().path(), issuer, names)
}

fn client_of(issuer: &Issuer, identity: Option<Identity>) -> TlsClient {
    let trusted = TrustedRoots::Text(Pem::of_setting("ca", &issuer.pem()));
    TlsClient::new(&trusted, identity, true).unwrap()
}

fn node_client(certificates: &Certificates, versions: TlsVersions) -> TlsClient {
    TlsClient::of_node(certificates, NODE, versions, PlaintextPeers::new(false)).unwrap()
}

/// A listener on loopback, and its port.
fn listen() -> (Listener, u16) {
    let listener = Net::Tcp.listen("127.0.0.1:0".parse().unwrap()).unwrap();
    let port = listener.local_addr().unwrap().port();
    (listener, port)
}

/// Accepts one connection, and serves it with `serve`. The result is that of the handshake.
fn accept<F: Future<Output = ()> + Send + 'static>(
    listener: Listener,
    server: TlsServer,
    serve: impl FnOnce(Stream) -> F + Send + 'static,
) -> JoinHandle<io::Result<()>> {
    tokio::spawn(async move {
        let (stream, _) = listener.accept().await.unwrap();
        let accepted = server.accept(stream, STALL).await?;
        let relay = tokio::spawn(accepted.relay.run());
        serve(accepted.stream).await;
        relay.await.unwrap()
    })
}

async fn read(stream: &Stream) -> Vec<u8> {
    let mut buffer = BytesMut::with_capacity(64 << 10);
    loop {
        stream.readable().await.unwrap();
        match stream.try_read_buf(&mut buffer) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            read => {
                read.unwrap();
                return buffer.to_vec();
            }
        }
    }
}

async fn write(stream: &Stream, mut bytes: &[u8]) {
    while !bytes.is_empty() {
        stream.writable().await.unwrap();
        match stream.try_send(&[IoSlice::new(bytes)], false) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            written => bytes = &bytes[written.unwrap()..],
        }
    }
}

/// Answers a request with its own bytes.
async fn echo(stream: Stream) {
    let request = read(&stream).await;
    write(&stream, &request).await;
}

/// Sends a request, and reads until the server ends the connection.
async fn call(net: &Net, address: &str) -> io::Result<Vec<u8>> {
    let (mut reading, mut writing): (ReadHalf, WriteHalf) = net.connect(address).await?;
    writing.write_all(REQUEST).await?;
    writing.flush().await?;
    let mut answer = Vec::new();
    reading.read_to_end(&mut answer).await?;
    Ok(answer)
}

/// The result of a call from `client` to `server`, and the reason for its user if it fails.
async fn called(client: TlsClient, server: &TlsServer, host: &str) -> Result<(), String> {
    let (listener, port) = listen();
    let serving = accept(listener, server.clone(), echo);
    let answer = call(&Net::Tls(client), &format!("{host}:{port}")).await;
    serving.abort();
    match answer {
        Ok(answer) => {
            assert_eq!(answer, REQUEST);
            Ok(())
        }
        Err(error) => Err(failure(&error).unwrap_or_else(|| format!("unexplained: {error}"))),
    }
}

/// A client that speaks one version of TLS, and its connection.
async fn raw_client(
    issuer: &Issuer,
    version: &'static SupportedProtocolVersion,
    port: u16,
) -> tokio_rustls::client::TlsStream<TcpStream> {
    let mut roots = RootCertStore::empty();
    roots.add(issuer.der().clone()).unwrap();
    #[expect(deprecated, reason = "as in the product")]
    let provider = rustls::crypto::ring::default_provider();
    let mut config = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(&[version])
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.enable_secret_extraction = true;
    let stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let name = ServerName::try_from("localhost").unwrap();
    let connector = TlsConnector::from(Arc::new(config));
    connector.connect(name, stream).await.unwrap()
}

#[tokio::test]
async fn both_versions_are_served_and_a_client_may_leave_without_a_word() {
    let ca = authority();
    let server = TlsServer::new(&issued(&ca, &["localhost"]), ClientAuth::None).unwrap();
    for version in [&version::TLS12, &version::TLS13] {
        let (listener, port) = listen();
        let serving = accept(listener, server.clone(), async |stream| {
            let request = read(&stream).await;
            write(&stream, &request).await;
            assert_eq!(read(&stream).await, b"", "the end of the stream");
        });
        let mut client = raw_client(&ca, version, port).await;
        client.write_all(REQUEST).await.unwrap();
        let mut answer = [0; REQUEST.len()];
        client.read_exact(&mut answer).await.unwrap();
        assert_eq!(answer, REQUEST);
        // Closes the socket without `close_notify`.
        drop(client);
        serving.await.unwrap().unwrap();
    }
}

#[tokio::test]
async fn the_last_answer_arrives_whole_although_the_client_still_sends() {
    const ANSWER: usize = 20 << 20;
    let ca = authority();
    let server = TlsServer::new(&issued(&ca, &["localhost"]), ClientAuth::None).unwrap();
    let (listener, port) = listen();
    let answer: Vec<u8> = (0..ANSWER).map(|place| (place / 251) as u8).collect();
    let sent = answer.clone();
    let serving = accept(listener, server, async move |stream| {
        read(&stream).await;
        // More than the buffers of all sockets, and the connection is closed at once.
        write(&stream, &sent).await;
    });
    let net = Net::Tls(client_of(&ca, None));
    let address = format!("localhost:{port}");
    let (mut reading, mut writing) = net.connect(&address).await.unwrap();
    let sending = tokio::spawn(async move {
        // The server reads only the first request. It ends the connection while these are under way.
        while writing.write_all(&[1; 1000]).await.is_ok() && writing.flush().await.is_ok() {
            tokio::task::yield_now().await;
        }
    });
    let mut received = Vec::new();
    reading.read_to_end(&mut received).await.unwrap();
    assert!(received == answer, "{} bytes of {ANSWER}", received.len());
    sending.abort();
    drop(reading);
    // The task holds the other half of the connection until it has ended.
    let _ = sending.await;
    serving.await.unwrap().unwrap();
}

#[tokio::test]
async fn a_client_reports_why_it_does_not_trust_the_server() {
    let (ca, other) = (authority(), authority());
    let server = |names: &[&str]| TlsServer::new(&issued(&ca, names), ClientAuth::None).unwrap();
    let good = server(&["localhost", "127.0.0.1"]);
    called(client_of(&ca, None), &good, "localhost")
        .await
        .unwrap();
    called(client_of(&ca, None), &good, "127.0.0.1")
        .await
        .unwrap();

    let error = called(client_of(&other, None), &good, "localhost").await;
    let error = error.unwrap_err();
    assert!(error.contains("ssl.truststore.location"), "{error}");

    let elsewhere = server(&["db.example", "10.0.0.5"]);
    let error = called(client_of(&ca, None), &elsewhere, "localhost").await;
    let expected = "is for db.example, 10.0.0.5 and not for localhost";
    assert!(error.as_ref().unwrap_err().contains(expected), "{error:?}");
    let pem = TrustedRoots::Text(Pem::of_setting("ca", &ca.pem()));
    let any_host = TlsClient::new(&pem, None, false).unwrap();
    called(any_host, &elsewhere, "localhost").await.unwrap();
    let pem = TrustedRoots::Text(Pem::of_setting("ca", &other.pem()));
    let any_host = TlsClient::new(&pem, None, false).unwrap();
    called(any_host, &elsewhere, "localhost").await.unwrap_err();
}

#[tokio::test]
async fn a_client_reports_a_port_without_tls() {
    let ca = authority();
    let answer_of = async |answer: &'static [u8]| {
        let (listener, port) = listen();
        let serving = tokio::spawn(async move {
            let (stream, _) = listener.accept().await.unwrap();
            read(&stream).await;
            write(&stream, answer).await;
        });
        let net = Net::Tls(client_of(&ca, None));
        let error = call(&net, &format!("localhost:{port}")).await.unwrap_err();
        serving.await.unwrap();
        error
    };
    let error = answer_of(b"HTTP/1.1 400 Bad Request\r\n\r\n").await;
    let text = failure(&error).unwrap();
    assert!(text.contains("does not speak TLS"), "{text}");
    // A retry may help if the server has only closed the connection.
    let error = answer_of(b"").await;
    assert_eq!(failure(&error), None);
    assert!(error.to_string().contains("does it speak TLS"), "{error}");
}

#[tokio::test]
async fn servers_check_the_certificates_of_clients() {
    let (ca, other) = (authority(), authority());
    let node = |issuer: &Issuer, names: &[&str]| issued(issuer, names);
    let own = node(&ca, &["localhost", NODE]);
    let server = TlsServer::new(&own, ClientAuth::Required).unwrap();
    let identity = |certificates: Certificates| Some(certificates.identity);

    let client = client_of(&ca, identity(node(&ca, &["someone"])));
    called(client, &server, "localhost").await.unwrap();
    let error = called(client_of(&ca, None), &server, "localhost").await;
    let error = error.unwrap_err();
    assert!(error.contains("requires a client certificate"), "{error}");
    let stranger = client_of(&ca, identity(node(&other, &["someone"])));
    let error = called(stranger, &server, "localhost").await.unwrap_err();
    assert!(
        error.contains("does not trust the CA of this client"),
        "{error}"
    );
}

#[tokio::test]
async fn only_nodes_reach_the_peer_port() {
    let (ca, other) = (authority(), authority());
    let own = issued(&ca, &[NODE]);
    let server = TlsServer::new(&own, ClientAuth::Named(NODE.to_owned())).unwrap();
    let node = |certificates: &Certificates| node_client(certificates, TlsVersions::Both);
    // The name counts, and not the address.
    called(node(&issued(&ca, &[NODE])), &server, "127.0.0.1")
        .await
        .unwrap();

    let client = issued(&ca, &["localhost", "other.dlog.internal"]);
    called(node(&client), &server, "127.0.0.1")
        .await
        .unwrap_err();
    let stranger = issued(&other, &[NODE]);
    called(node(&stranger), &server, "127.0.0.1")
        .await
        .unwrap_err();
    // A node does not send its requests to a server that is no node.
    let impostor = TlsServer::new(&client, ClientAuth::None).unwrap();
    called(node(&own), &impostor, "127.0.0.1")
        .await
        .unwrap_err();
}

#[tokio::test]
async fn new_connections_use_replaced_certificates() {
    let (old, new) = (authority(), authority());
    let server = TlsServer::new(&issued(&old, &["localhost"]), ClientAuth::None).unwrap();
    called(client_of(&new, None), &server, "localhost")
        .await
        .unwrap_err();
    server.replace(&issued(&new, &["localhost"])).unwrap();
    called(client_of(&new, None), &server, "localhost")
        .await
        .unwrap();

    let server = TlsServer::new(&issued(&new, &[NODE]), ClientAuth::Named(NODE.to_owned()));
    let node = node_client(&issued(&old, &[NODE]), TlsVersions::Both);
    let server = server.unwrap();
    called(node.clone(), &server, "localhost")
        .await
        .unwrap_err();
    node.replace(&issued(&new, &[NODE])).unwrap();
    called(node, &server, "localhost").await.unwrap();
}

/// UTF-16 with a byte-order mark.
fn utf16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
    let units = ['\u{feff}'].into_iter().chain(text.chars());
    units.flat_map(|letter| unit(letter as u16)).collect()
}

#[test]
fn files_are_read_as_editors_save_them() {
    let ca = authority();
    let dir = TempDir::new().unwrap();
    let expected = issue(dir.path(), &ca, &["localhost", "*.example", "::1"]);
    assert!(expected.names_host("a.example") && !expected.names_host("a.b.example"));
    assert!(expected.names_host("LOCALHOST") && expected.names_host("::1"));
    let encodings: [&Encode; 5] = [
        &|text| text.replace('\n', "\r\n").into_bytes(),
        &|text| format!("\u{feff}{text}").into_bytes(),
        &|text| utf16(text, u16::to_le_bytes),
        &|text| utf16(text, u16::to_be_bytes),
        &|text| format!("Bag Attributes\n  friendlyName: node\n{text}\n\n").into_bytes(),
    ];
    for name in ["tls.crt", "tls.key", "ca.crt"] {
        let path = dir.path().join(name);
        let text = fs::read_to_string(&path).unwrap();
        for encode in encodings {
            fs::write(&path, encode(&text)).unwrap();
            assert_eq!(Certificates::read(dir.path()).unwrap(), expected, "{name}");
        }
        // In Java's files, a setting has one line.
        let line = Pem::of_setting("ssl.truststore.certificates", &text.replace('\n', " "));
        if name == "ca.crt" {
            TlsClient::new(&TrustedRoots::Text(line), None, true).unwrap();
        } else {
            fs::write(&path, text).unwrap();
        }
    }
}

#[test]
fn unusable_files_are_refused_with_the_solution() {
    let ca = authority();
    let dir = TempDir::new().unwrap();
    issue(dir.path(), &ca, &["localhost"]);
    let good = |name: &str| fs::read(dir.path().join(name)).unwrap();
    let (certificate, key) = (good("tls.crt"), good("tls.key"));
    let encrypted =
        b"-----BEGIN ENCRYPTED PRIVATE KEY-----\nAA==\n-----END ENCRYPTED PRIVATE KEY-----\n";
    let cases: &[(&str, &[u8], &str)] = &[
        ("tls.key", encrypted, "`openssl pkey -in "),
        ("tls.key", &certificate, "has no private key"),
        ("tls.key", b"", "has no private key"),
        ("tls.crt", &key, "has no certificate"),
        (
            "tls.crt",
            b"\xfe\xed\xfe\xed\0\0\0\x02",
            "`keytool -importkeystore ",
        ),
        (
            "tls.crt",
            b"\x30\x82\x0a\x2f\x02\x01\x03\x30",
            "-nokeys -out ",
        ),
        (
            "tls.key",
            b"\x30\x83\x01\x0a\x2f\x02\x01\x03\x30",
            "-nocerts -nodes -out ",
        ),
        (
            "tls.key",
            b"\x30\x82\x04\xbd\x02\x01\x00\x30",
            "`openssl pkey -inform DER ",
        ),
        (
            "ca.crt",
            b"\x30\x82\x01\x0a\x30\x82",
            "`openssl x509 -inform DER ",
        ),
        (
            "ca.crt",
            &certificate[..certificate.len() / 2],
            "is damaged",
        ),
    ];
    for (name, bytes, expected) in cases {
        let path = dir.path().join(name);
        let before = fs::read(&path).unwrap();
        fs::write(&path, bytes).unwrap();
        let error = Certificates::read(dir.path()).unwrap_err().to_string();
        assert!(error.contains(expected) && error.contains(name), "{error}");
        fs::write(&path, before).unwrap();
    }
    let store = dir.path().join("store.p12");
    fs::write(&store, b"\x30\x82\x0a\x2f\x02\x01\x03\x30").unwrap();
    let error = Identity::read(&store, &store).unwrap_err().to_string();
    assert!(error.contains("store.p12 -nodes -out"), "{error}");
    fs::write(
        dir.path().join("tls.key"),
        KeyPair::generate().unwrap().serialize_pem(),
    )
    .unwrap();
    let mixed = Certificates::read(dir.path()).unwrap();
    let error = TlsServer::new(&mixed, ClientAuth::None).err().unwrap();
    let expected = "the private key does not belong to the first certificate";
    assert!(error.to_string().contains(expected), "{error}");
}

#[test]
fn a_new_certificate_keeps_the_host_and_a_trusted_authority() {
    let (first, second) = (authority(), authority());
    let old = issued(&first, &["a"]);
    let replaces = |new: &Certificates| new.check_replaces(&old, ["a", "b"]).is_ok();
    assert!(replaces(&issued(&first, &["a"])));
    assert!(!replaces(&issued(&first, &["b"])));
    let (mut new, mut same) = (issued(&second, &["a"]), old.clone());
    assert!(replaces(&new));
    std::mem::swap(&mut new.authorities, &mut same.authorities);
    assert!(!replaces(&new), "ca.crt has not arrived yet");
    assert!(
        replaces(&same),
        "an authority of clients can always be removed"
    );
}

#[tokio::test]
async fn nodes_speak_only_the_enabled_versions_also_after_a_renewal() {
    use TlsVersions::{Both, Only12, Only13};
    let own = issued(&authority(), &[NODE]);
    for served in [Both, Only12, Only13] {
        let server = TlsServer::with_versions(&own, ClientAuth::None, served).unwrap();
        server.replace(&own).unwrap();
        for offered in [Both, Only12, Only13] {
            let client = node_client(&own, offered);
            client.replace(&own).unwrap();
            let is_served = called(client, &server, "127.0.0.1").await.is_ok();
            let have_one = served == offered || served == Both || offered == Both;
            assert_eq!(is_served, have_one, "{served:?}, {offered:?}");
        }
    }
}

#[tokio::test]
async fn a_trial_shows_which_node_refuses_the_other() {
    let (old, new) = (issued(&authority(), &[NODE]), issued(&authority(), &[NODE]));
    let server = TlsServer::new(&old, ClientAuth::Named(NODE.to_owned())).unwrap();
    let cases = [
        (old.clone(), PeerVerdict::Accepted),
        (new.clone(), PeerVerdict::RefusedHere),
        (
            new.with_authorities_of(&old).unwrap(),
            PeerVerdict::RefusedThere,
        ),
    ];
    for (certificates, expected) in cases {
        for versions in [TlsVersions::Only12, TlsVersions::Only13] {
            let (listener, port) = listen();
            let _serving = accept(listener, server.clone(), echo);
            let (client, address) = (
                node_client(&certificates, versions),
                format!("127.0.0.1:{port}"),
            );
            assert_eq!(client.try_peer(&address).await, expected, "{versions:?}");
        }
    }
}

#[test]
fn concatenated_files_keep_all_their_certificates() {
    let dir = TempDir::new().unwrap();
    let (first, second) = (authority(), authority());
    issue(dir.path(), &first, &["localhost"]);
    let authorities = |bytes: &[u8]| {
        fs::write(dir.path().join("ca.crt"), bytes).unwrap();
        Certificates::read(dir.path()).unwrap().authorities
    };
    let (one, two) = (first.pem(), second.pem());
    let both = [first.der().clone(), second.der().clone()];
    for joint in ["\n\u{feff}", "\r\n\u{feff}\u{feff}", "", " ", "\u{feff}"] {
        let text = format!("\u{feff}{}{joint}{two}", one.trim_end());
        assert_eq!(authorities(text.as_bytes()), both, "{joint:?}");
    }
    let wide = [&one, &two].map(|text| utf16(text, u16::to_le_bytes));
    assert_eq!(authorities(&wide.concat()), both);
    // An authority in a comment is not trusted.
    let comment: String = two.lines().map(|line| format!("# {line}\n")).collect();
    for joint in ["\n", ""] {
        let text = format!("{}{joint}{comment}", one.trim_end());
        assert_eq!(authorities(text.as_bytes()), both[..1]);
    }
    for empty in ["", "\n", "\u{feff} \r\n"] {
        assert_eq!(authorities(empty.as_bytes()), []);
    }
}

#[test]
fn a_missing_intermediate_is_named() {
    let root = authority();
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "middle");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let middle = CertifiedIssuer::signed_by(params, KeyPair::generate().unwrap(), &root).unwrap();
    let (of_root, of_middle) = (root.der().clone(), middle.der().clone());
    let missing = |issuer, appended: &[_], authorities: &[_]| {
        let mut own = issued(issuer, &["localhost"]);
        own.identity.chain.extend_from_slice(appended);
        own.authorities = authorities.to_vec();
        own.missing_intermediate()
    };
    let (both, named) = ([of_middle, of_root], Some("CN=middle".to_owned()));
    assert_eq!(missing(&middle, &[], &both[1..]), named);
    assert_eq!(
        missing(&middle, &[], &both),
        named,
        "clients do not get ca.crt"
    );
    assert_eq!(missing(&middle, &both[..1], &both[1..]), None);
    assert_eq!(missing(&middle, &both[..1], &[]), None);
    assert_eq!(missing(&root, &[], &both[1..]), None);
    assert_eq!(missing(&root, &[], &[]), None);
}

/// The library that issues the other certificates cannot make these keys. Their certificates are self-signed, from `openssl req`.
#[test]
fn unsupported_keys_are_named() {
    let dir = TempDir::new().unwrap();
    issue(dir.path(), &authority(), &["localhost"]);
    let unknown = "-----BEGIN PRIVATE KEY-----\nMAA=\n-----END PRIVATE KEY-----\n";
    fs::write(dir.path().join("tls.key"), unknown).unwrap();
    let error = || Certificates::read(dir.path()).unwrap_err().to_string();
    assert!(error().contains("tls.key has a key that is damaged or not supported"));
    let samples = include_str!("unsupported_keys.txt").split("# ").skip(1);
    let named = samples.map(|sample| {
        let (kind, certificate) = sample.split_once('\n').unwrap();
        fs::write(dir.path().join("tls.crt"), certificate).unwrap();
        assert!(
            error().contains(&format!("the type {kind},")),
            "{}",
            error()
        );
    });
    assert_eq!(named.count(), 4);
}

/// The certificate is from `openssl x509 -req` without extensions. The client refuses it before it checks the key.
#[tokio::test]
async fn a_server_with_version_1_of_x509_is_explained() {
    use rustls::sign::{CertifiedKey, SingleCertAndKey};
    use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};

    #[expect(deprecated, reason = "as in the product")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = rustls::ServerConfig::builder_with_provider(provider);
    let builder = builder.with_safe_default_protocol_versions().unwrap();
    let key = PrivateKeyDer::try_from(KeyPair::generate().unwrap().serialize_der()).unwrap();
    let key = builder
        .crypto_provider()
        .key_provider
        .load_private_key(key)
        .unwrap();
    let old = CertificateDer::from_pem_slice(include_bytes!("version_1.txt")).unwrap();
    let identity = SingleCertAndKey::from(CertifiedKey::new(vec![old], key));
    let config = builder
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(identity));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
        acceptor.accept(listener.accept().await?.0).await
    });
    let net = Net::Tls(client_of(&authority(), None));
    let reason = failure(&call(&net, &address).await.unwrap_err()).unwrap();
    assert!(
        reason.contains("X.509 version 1") && reason.contains("-extfile"),
        "{reason}"
    );
}

#[tokio::test]
async fn a_shared_socket_is_shut_although_its_relay_does_not_run() {
    let issuer = authority();
    let server = TlsServer::new(&issued(&issuer, &["127.0.0.1"]), ClientAuth::None).unwrap();
    let (listener, port) = listen();
    let (net, address) = (
        Net::Tls(client_of(&issuer, None)),
        format!("127.0.0.1:{port}"),
    );
    let accepting = async {
        let socket = Arc::new(listener.accept().await.unwrap().0);
        let weak = Arc::downgrade(&socket);
        (weak, server.accept_shared(socket, STALL).await.unwrap())
    };
    let ((socket, accepted), halves) = tokio::join!(accepting, net.connect(&address));
    let (mut reading, _writing) = halves.unwrap();
    socket.upgrade().unwrap().finish().unwrap();
    let error = reading.read_u8().await.unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
    drop(accepted);
    assert!(socket.upgrade().is_none());
}

/// Both ends of a connection. The server's socket is full after a few records.
async fn connected(stall_timeout: Duration) -> (Established, BoxedHalves) {
    let ca = authority();
    let server = TlsServer::new(&issued(&ca, &["127.0.0.1"]), ClientAuth::None).unwrap();
    let (listener, port) = listen();
    let (net, address) = (Net::Tls(client_of(&ca, None)), format!("127.0.0.1:{port}"));
    let accepting = async {
        let (socket, _) = listener.accept().await?;
        socket.set_server_options(128 << 10, 0)?;
        server.establish(Arc::new(socket), stall_timeout).await
    };
    let (server, client) = tokio::try_join!(accepting, net.connect(&address)).unwrap();
    (server, box_halves(client))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn halves_work_in_separate_tasks_and_end_separately() {
    let (server, (mut reading, mut writing)) = connected(STALL).await;
    let message = (0..=250).collect::<Vec<u8>>().repeat(8_000);
    let sent = message.clone();
    let sending = tokio::spawn(async move {
        writing.write_all(&sent).await?;
        writing.shutdown().await
    });
    let (mut from, mut to) = server.connection.into_split();
    tokio::spawn(async move {
        tokio::io::copy(&mut from, &mut to).await?;
        to.write_all(b"end").await
    });
    let closing = tokio::spawn(server.closer.run());
    let mut received = Vec::new();
    reading.read_to_end(&mut received).await.unwrap();
    assert!(received.strip_suffix(b"end") == Some(&message[..]));
    sending.await.unwrap().unwrap();
    closing.await.unwrap().unwrap();
}

#[tokio::test]
async fn buffered_records_are_readable_although_the_socket_is_empty() {
    let (Established { connection, .. }, (reading, mut writing)) = connected(STALL).await;
    for record in 0..3 {
        writing.write_all(&[record; 5_000]).await.unwrap();
    }
    writing.flush().await.unwrap();
    for half in 0..6 {
        connection.readable().await.unwrap();
        assert_eq!(connection.peek().await.unwrap(), Some(half / 2));
        let mut buffer = BytesMut::with_capacity(2_500);
        connection.try_read_buf(&mut buffer).unwrap();
        assert_eq!(buffer, vec![half / 2; 2_500]);
    }
    drop((reading, writing));
    assert_eq!(connection.peek().await.unwrap(), None);
}

/// Encrypts each of `contents` as one record of TLS 1.3, padded to 16,000 bytes. rustls itself sends no empty records.
fn padded_records(client: ClientConnection, contents: &[&[u8]]) -> Vec<u8> {
    let suite = client.negotiated_cipher_suite().unwrap().tls13().unwrap();
    let (first_sequence, secrets) = client.dangerous_extract_secrets().unwrap().tx;
    let (ConnectionTrafficSecrets::Aes128Gcm { key, iv }
    | ConnectionTrafficSecrets::Aes256Gcm { key, iv }
    | ConnectionTrafficSecrets::Chacha20Poly1305 { key, iv }) = secrets
    else {
        panic!("unknown cipher in {suite:?}");
    };
    let mut encrypter = suite.aead_alg.encrypter(key, iv);
    let mut records = Vec::new();
    for (sequence, content) in (first_sequence..).zip(contents) {
        let mut padded = content.to_vec();
        padded.push(ContentType::ApplicationData.into());
        padded.resize(16_000, 0);
        let message = OutboundPlainMessage {
            // The encrypter appends this byte, and a zero is more padding.
            typ: ContentType::from(0),
            version: ProtocolVersion::TLSv1_2,
            payload: padded.as_slice().into(),
        };
        records.extend(encrypter.encrypt(message, sequence).unwrap().encode());
    }
    records
}

#[tokio::test]
async fn records_without_data_do_not_keep_the_thread() {
    let ca = authority();
    let server = TlsServer::new(&issued(&ca, &["localhost"]), ClientAuth::None).unwrap();
    let (listener, port) = listen();
    let accepting = async {
        let (socket, _) = listener.accept().await.unwrap();
        socket.set_server_options(0, 1 << 20).unwrap();
        server.establish(Arc::new(socket), STALL).await.unwrap()
    };
    let (Established { connection, .. }, client) =
        tokio::join!(accepting, raw_client(&ca, &version::TLS13, port));
    let (mut sending, client) = client.into_inner();
    let Stream::Tcp(receiving) = &**connection.socket() else {
        panic!("not a TCP socket");
    };
    // The empty records exceed one read of the socket, which takes 128 KiB.
    let mut contents: Vec<&[u8]> = vec![b""; 9];
    contents.push(REQUEST);
    let records = padded_records(client, &contents);
    let arriving = async {
        sending.write_all(&records).await.unwrap();
        let mut arrived = vec![0; records.len()];
        while receiving.peek(&mut arrived).await.unwrap() < records.len() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(STALL, arriving).await.unwrap();

    let mut buffer = BytesMut::with_capacity(100);
    let paused = connection.try_read_buf(&mut buffer).unwrap_err();
    assert_eq!(paused.kind(), io::ErrorKind::WouldBlock);
    // The socket is still ready, although no more bytes arrive.
    connection.try_read_buf(&mut buffer).unwrap();
    assert_eq!(buffer, REQUEST);
}

#[tokio::test]
async fn a_dropped_connection_sends_its_unflushed_bytes() {
    let (server, (mut reading, mut writing)) = connected(STALL).await;
    writing.shutdown().await.unwrap();
    let (bytes, mut written) = (vec![7; 1 << 20], 0);
    while let Ok(len) = server.connection.try_send(&[IoSlice::new(&bytes)], false) {
        written += len;
    }
    let full = server.connection.try_flush().unwrap_err();
    assert_eq!(full.kind(), io::ErrorKind::WouldBlock);
    drop(server.connection);
    let mut received = Vec::new();
    tokio::try_join!(server.closer.run(), reading.read_to_end(&mut received)).unwrap();
    assert_eq!(received.len(), written);
}

#[tokio::test]
async fn a_write_fails_when_the_client_reads_nothing() {
    let (mut server, _client) = connected(Duration::from_millis(20)).await;
    let copied = tokio::io::copy(&mut tokio::io::repeat(7), &mut server.connection).await;
    assert_eq!(copied.unwrap_err().kind(), io::ErrorKind::TimedOut);
}

#[tokio::test]
async fn a_client_reports_a_cut_or_damaged_stream_after_the_sound_bytes() {
    let damaged = [&[0x17, 3, 3, 0, 32][..], &[0; 32]].concat();
    for (end, expected) in [
        (Vec::new(), io::ErrorKind::UnexpectedEof),
        (damaged, io::ErrorKind::InvalidData),
    ] {
        let (Established { mut connection, .. }, (mut reading, _)) = connected(STALL).await;
        connection.write_all(REQUEST).await.unwrap();
        connection.flush().await.unwrap();
        write(connection.socket(), &end).await;
        connection.socket().finish().unwrap();
        let mut received = Vec::new();
        let error = reading.read_to_end(&mut received).await.unwrap_err();
        assert_eq!((&received[..], error.kind()), (REQUEST, expected));
    }
}
