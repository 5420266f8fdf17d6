//! Servers whose clients log in: with certificates, and on the gRPC and HTTP ports.

mod audit;
mod changes;
mod console;
mod groups;
mod matrix;
mod port_limits;
mod provider_url;
mod registry;
mod secrets;
mod sessions;
mod store_identity;
mod tokens;

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dlog_client::{Client, ClientConfig, ClientError, ClientLogin};
use dlog_env::tls::{Identity, Pem, TlsClient, TrustedRoots};
use dlog_env::{Net, Random};
use dlog_grpc::v1::admin_service_client::AdminServiceClient;
use dlog_grpc::v1::consumer_service_client::ConsumerServiceClient;
use dlog_grpc::v1::position::At;
use dlog_grpc::v1::produce_stream_request::Request as Produced;
use dlog_grpc::v1::producer_service_client::ProducerServiceClient;
use dlog_grpc::v1::subscribe_request::Request as Subscribed;
use dlog_grpc::v1::subscribe_response::Response as Answer;
use dlog_grpc::v1::{
    CreateTopicRequest, Edge, GetClusterRequest, ListTopicsRequest, OutgoingRecord, Position,
    ProduceRequest, ProduceResponse, ProduceStreamRequest, ProduceStreamStart, SubscribeRequest,
    SubscribeStart,
};
use dlog_launch::addresses::Hosts;
use dlog_security::acl::{AclFields, Operation, ResourceType};
use dlog_security::sasl::Mechanism;
use dlog_security::scram::ScramMechanism;
use dlog_security::{Secret, UserName};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, KeyPair,
};
use rustix::process::Signal;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint};
use tonic::{Code, Request, Response, Status, Streaming};

use crate::common::{Server, dlog};

/// Time limit for every expected event.
const EVENT_TIMEOUT: Duration = Duration::from_secs(60);

const ADMIN: (&str, &str) = ("admin", "admin-secret");
const BILLING: (&str, &str) = ("billing", "pen:cil");

/// An authority for certificates.
type Issuer = CertifiedIssuer<'static, KeyPair>;

/// Writes the certificate of a node, and the file of the administrator. Returns the authority.
fn write_secrets(dir: &Path, hosts: &[&str]) -> Issuer {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let names = hosts.iter().copied().chain(["node.dlog.internal"]);
    let names: Vec<String> = names.map(str::to_owned).collect();
    let mut params = CertificateParams::new(names).unwrap();
    params.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    let certificate = params.signed_by(&key, &authority).unwrap();
    fs::write(dir.join("tls.crt"), certificate.pem()).unwrap();
    fs::write(dir.join("tls.key"), key.serialize_pem()).unwrap();
    fs::write(dir.join("ca.crt"), authority.pem()).unwrap();
    fs::write(dir.join("admin"), format!("{}:{}\n", ADMIN.0, ADMIN.1)).unwrap();
    authority
}

/// Reserves the addresses of three nodes, and writes their secrets.
fn three_hosts(dir: &Path) -> [String; 3] {
    let reserved = Hosts::reserve().unwrap();
    let hosts = [0, 1, 2].map(|node| reserved.address(node).to_string());
    write_secrets(dir, &hosts.each_ref().map(|host| &**host));
    hosts
}

/// The certificate and the key of a client with this subject, in PEM.
fn issue(authority: &Issuer, name: &str, organisation: &str) -> (String, String) {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    let subject = &mut params.distinguished_name;
    subject.push(DnType::OrganizationName, organisation);
    subject.push(DnType::CommonName, name);
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    let certificate = params.signed_by(&key, authority).unwrap();
    (certificate.pem(), key.serialize_pem())
}

/// The network of a client that shows a certificate with this subject.
fn with_certificate(authority: &Issuer, name: &str, organisation: &str) -> Net {
    let (certificate, key) = issue(authority, name, organisation);
    let pem = |text: String| Pem::of_setting("test", &text);
    let identity = Identity::new(&pem(certificate), &pem(key)).unwrap();
    let trusted = TrustedRoots::Text(pem(authority.pem()));
    Net::Tls(TlsClient::new(&trusted, Some(identity), true).unwrap())
}

/// The network of a client without a certificate.
fn encrypted(dir: &Path) -> Net {
    let trusted = TrustedRoots::File(dir.join("ca.crt"));
    Net::Tls(TlsClient::new(&trusted, None, true).unwrap())
}

/// A node with logins, whose gRPC and HTTP ports have TLS. The secrets are in `dir`.
fn serve(dir: &Path, data: &str, host: &str) -> Command {
    let mut command = dlog();
    command.args(["serve", "--super-users", "User:admin"]);
    command.arg(format!("--kafka=SASL_PLAINTEXT://{host}:0"));
    command.arg(format!("--http=tls://{host}:0"));
    command.arg(format!("--grpc=tls://{host}:0"));
    command.arg("--data-dir").arg(dir.join(data));
    command.arg("--tls-dir").arg(dir);
    command.arg("--dlog-admin-file").arg(dir.join("admin"));
    command
}

/// Runs a command as the administrator. Returns all that it printed.
fn as_admin(dir: &Path, server: &Server, words: &[&str]) -> String {
    let login = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\n\
        sasl.username=admin\nsasl.password=admin-secret\n";
    fs::write(dir.join("admin.conf"), login).unwrap();
    let mut command = dlog();
    command
        .args(words)
        .args(["--bootstrap", server.field("kafka")]);
    printed(command.arg("--command-config").arg(dir.join("admin.conf")))
}

fn printed(command: &mut Command) -> String {
    let output = command.output().unwrap();
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

/// A Kafka client with a login.
async fn kafka(address: &str, (user, password): (&str, &str)) -> Client {
    let mechanism = Mechanism::Scram(ScramMechanism::Sha256);
    let user = UserName::new(user).unwrap();
    let mut config = ClientConfig::new(address);
    config.login = Some(ClientLogin::new(mechanism, user, Secret::from(password)));
    Client::connect(config).await.unwrap()
}

async fn add_user(admin: &Client, (user, password): (&str, &str)) {
    let (user, password) = (UserName::new(user).unwrap(), Secret::from(password));
    let added = admin.set_password(&user, &password, &Random::System);
    added.await.unwrap();
}

async fn allow(admin: &Client, user: &str, operation: Operation, on: (ResourceType, &str)) {
    const LITERAL: i8 = 3;
    const ALLOW: i8 = 3;
    let acl = AclFields {
        resource_type: on.0.code(),
        pattern_type: LITERAL,
        name: Some(on.1),
        principal: Some(&format!("User:{user}")),
        host: Some("*"),
        operation: operation.code(),
        permission: ALLOW,
    };
    admin.add_acls(&[acl]).await.unwrap();
}

/// A gRPC connection with TLS.
async fn channel(dir: &Path, server: &Server) -> Channel {
    channel_with(dir, server, ClientTlsConfig::new()).await
}

async fn channel_with(dir: &Path, server: &Server, tls: ClientTlsConfig) -> Channel {
    let authority = Certificate::from_pem(fs::read(dir.join("ca.crt")).unwrap());
    let tls = tls.ca_certificate(authority);
    let endpoint = Endpoint::from_shared(format!("https://{}", server.field("grpc"))).unwrap();
    let endpoint = endpoint.tls_config(tls).unwrap();
    endpoint.connect().await.unwrap()
}

fn basic((user, password): (&str, &str)) -> String {
    format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))
}

/// A call with a login.
fn with<T>(login: (&str, &str), message: T) -> Request<T> {
    with_header(Some(&basic(login)), message)
}

fn with_header<T>(authorization: Option<&str>, message: T) -> Request<T> {
    let mut request = Request::new(message);
    if let Some(value) = authorization {
        request
            .metadata_mut()
            .insert("authorization", value.parse().unwrap());
    }
    request
}

fn code<T: Debug>(answer: Result<Response<T>, Status>) -> Code {
    answer.unwrap_err().code()
}

/// Status and body of a path on the HTTP port.
async fn get(net: &Net, server: &Server, path: &str, login: Option<&str>) -> (u16, String) {
    let login = login.map_or_else(String::new, |login| format!("authorization: {login}\r\n"));
    let request = format!("GET {path} HTTP/1.1\r\nhost: x\r\n{login}connection: close\r\n\r\n");
    let (mut read, mut write) = net.connect(server.field("http")).await.unwrap();
    write.write_all(request.as_bytes()).await.unwrap();
    write.flush().await.unwrap();
    let mut answer = String::new();
    read.read_to_string(&mut answer).await.unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    (head[9..12].parse().unwrap(), body.to_owned())
}

async fn produce(
    channel: &Channel,
    login: (&str, &str),
    topic: &str,
) -> Result<Response<ProduceResponse>, Status> {
    let record = OutgoingRecord {
        value: Some("one".into()),
        ..OutgoingRecord::default()
    };
    let request = ProduceRequest {
        topic: topic.to_owned(),
        records: vec![record],
    };
    let mut producer = ProducerServiceClient::new(channel.clone());
    producer.produce(with(login, request)).await
}

async fn create(channel: &Channel, topic: &str, partitions: i32) {
    let request = CreateTopicRequest {
        name: topic.to_owned(),
        partitions,
        ..CreateTopicRequest::default()
    };
    let mut service = AdminServiceClient::new(channel.clone());
    service.create_topic(with(ADMIN, request)).await.unwrap();
}

/// Subscribes as a member of a group.
async fn subscribe(
    channel: &Channel,
    login: (&str, &str),
    topic: &str,
) -> (
    mpsc::Sender<SubscribeRequest>,
    Streaming<dlog_grpc::v1::SubscribeResponse>,
) {
    let start = SubscribeStart {
        topics: vec![topic.to_owned()],
        group: "readers".to_owned(),
        from: Some(Position {
            at: Some(At::Edge(Edge::Beginning.into())),
        }),
        ..SubscribeStart::default()
    };
    let (requests, out) = mpsc::channel(1);
    let request = Some(Subscribed::Start(start));
    requests.send(SubscribeRequest { request }).await.unwrap();
    let mut consumer = ConsumerServiceClient::new(channel.clone());
    let stream = consumer.subscribe(with(login, ReceiverStream::new(out)));
    (requests, stream.await.unwrap().into_inner())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_subject_of_a_certificate_is_the_user() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let authority = write_secrets(dir, &["127.0.0.1"]);
    let mut command = dlog();
    command.args(["serve", "--kafka=SSL://127.0.0.1:0", "--http=127.0.0.1:0"]);
    command.args([
        "--ssl-client-auth=required",
        "--super-users=User:CN=ops,O=Example",
    ]);
    command.arg(
        "--ssl-principal-mapping-rules=RULE:CN=service-(.*),O=Example/$1/, RULE:.*,O=Example/$0/",
    );
    command.arg("--data-dir").arg(dir.join("data"));
    command.arg("--tls-dir").arg(dir);
    let server = Server::start(command);
    let connect = async |net| {
        let mut config = ClientConfig::new(server.field("kafka"));
        config.net = net;
        Client::connect(config).await
    };

    let ops = connect(with_certificate(&authority, "ops", "Example"))
        .await
        .unwrap();
    ops.create_topic("orders", 1, 1, &[]).await.unwrap();
    let billing = connect(with_certificate(&authority, "service-billing", "Example"))
        .await
        .unwrap();
    let denied = billing.create_topic("bills", 1, 1, &[]).await;
    assert!(
        matches!(denied, Err(ClientError::Refused { .. })),
        "{denied:?}"
    );
    allow(
        &ops,
        "billing",
        Operation::Create,
        (ResourceType::Topic, "bills"),
    )
    .await;
    billing.create_topic("bills", 1, 1, &[]).await.unwrap();

    let without = encrypted(dir);
    assert!(connect(without).await.is_err(), "without a certificate");
    let other = with_certificate(&authority, "ops", "Other");
    assert!(
        connect(other).await.is_err(),
        "a subject that no rule matches"
    );

    // The listener also takes new authorities of its clients.
    let authority = write_secrets(dir, &["127.0.0.1"]);
    server.signal(Signal::HUP);
    let ops = with_certificate(&authority, "ops", "Example");
    let reached = async { while connect(ops.clone()).await.is_err() {} };
    timeout(EVENT_TIMEOUT, reached).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn both_ports_know_their_callers_and_a_removed_user_is_none() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    write_secrets(dir, &["127.0.0.1"]);
    let server = Server::start(serve(dir, "data", "127.0.0.1"));
    let admin = kafka(server.field("kafka"), ADMIN).await;
    add_user(&admin, BILLING).await;

    let https = encrypted(dir);
    for (login, status) in [
        (None, 401),
        (Some((BILLING.0, "wrong")), 401),
        (Some(("nobody", "pencil")), 401),
        (Some(BILLING), 403),
        (Some(ADMIN), 200),
    ] {
        let (found, body) = get(&https, &server, "/metrics", login.map(basic).as_deref()).await;
        assert_eq!(found, status, "{login:?}: {body}");
    }
    assert_eq!(get(&https, &server, "/health/ready", None).await.0, 200);
    let denied = || as_admin(dir, &server, &["acl", "denied"]);
    let commands = denied();
    assert!(
        commands.contains("dlog acl add --allow=User:billing --operation describe --cluster"),
        "{commands}"
    );
    let cluster = (ResourceType::Cluster, "kafka-cluster");
    allow(&admin, BILLING.0, Operation::Describe, cluster).await;
    assert_eq!(denied(), "");
    let clients = as_admin(dir, &server, &["client", "list"]);
    assert!(clients.contains("admin  SASL_PLAINTEXT"), "{clients}");
    let mut health = dlog();
    health.env("DLOG_TLS_DIR", dir);
    health
        .arg("health")
        .arg(format!("--http=tls://{}", server.field("http")));
    let health = health.output().unwrap();
    assert_eq!(health.stdout, b"ready\n", "{health:?}");

    // All calls use one connection.
    let channel = channel(dir, &server).await;
    create(&channel, "orders", 1).await;
    create(&channel, "secret", 1).await;
    let mut service = AdminServiceClient::new(channel.clone());
    let list = ListTopicsRequest::default;
    assert_eq!(
        code(service.list_topics(list()).await),
        Code::Unauthenticated
    );
    for wrong in [(BILLING.0, "wrong"), (BILLING.0, "pen:cil\0"), ("", "")] {
        let listed = service.list_topics(with(wrong, list())).await;
        assert_eq!(code(listed), Code::Unauthenticated, "{wrong:?}");
    }
    let denied = produce(&channel, BILLING, "orders").await;
    assert_eq!(code(denied), Code::PermissionDenied);
    for operation in [Operation::Read, Operation::Write] {
        allow(
            &admin,
            BILLING.0,
            operation,
            (ResourceType::Topic, "orders"),
        )
        .await;
    }
    allow(
        &admin,
        BILLING.0,
        Operation::Read,
        (ResourceType::Group, "readers"),
    )
    .await;
    let mut names = async |login| {
        let listed = service.list_topics(with(login, list())).await.unwrap();
        let topics = listed.into_inner().topics.into_iter();
        let names = topics.filter(|topic| !topic.internal);
        names.map(|topic| topic.name).collect::<Vec<_>>()
    };
    for _ in 0..3 {
        produce(&channel, BILLING, "orders").await.unwrap();
        produce(&channel, ADMIN, "secret").await.unwrap();
        let denied = produce(&channel, BILLING, "secret").await;
        assert_eq!(code(denied), Code::PermissionDenied);
        assert_eq!(names(BILLING).await, ["orders"]);
        assert_eq!(names(ADMIN).await, ["orders", "secret"]);
    }

    let (_reading, mut records) = subscribe(&channel, BILLING, "orders").await;
    let (writing, out) = mpsc::channel(1);
    let start = ProduceStreamStart {
        topic: "orders".to_owned(),
        ..ProduceStreamStart::default()
    };
    let request = Some(Produced::Start(start));
    writing
        .send(ProduceStreamRequest { request })
        .await
        .unwrap();
    let mut producer = ProducerServiceClient::new(channel.clone());
    let written = producer.produce_stream(with(BILLING, ReceiverStream::new(out)));
    let mut written = written.await.unwrap().into_inner();
    written.message().await.unwrap().unwrap();
    // The group is reached, although this node has no peer port.
    while !matches!(next(&mut records).await.unwrap(), Answer::Records(_)) {}

    admin
        .remove_user(&UserName::new(BILLING.0).unwrap())
        .await
        .unwrap();
    let ended = loop {
        if let Err(ended) = next(&mut records).await {
            break ended;
        }
    };
    assert_eq!(ended.code(), Code::Unauthenticated, "{ended}");
    let ended = timeout(EVENT_TIMEOUT, written.message()).await.unwrap();
    assert_eq!(ended.unwrap_err().code(), Code::Unauthenticated);
    let again = produce(&channel, BILLING, "orders").await;
    assert_eq!(code(again), Code::Unauthenticated);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_is_a_login_on_both_ports() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let authority = write_secrets(dir, &["127.0.0.1"]);
    let mut command = serve(dir, "data", "127.0.0.1");
    command.arg("--ssl-client-auth=required");
    command.arg("--ssl-principal-mapping-rules=RULE:CN=(.*),O=Example/$1/");
    let server = Server::start(command);
    for (name, organisation, status, code) in [
        ("admin", "Example", 200, Code::Ok),
        ("guest", "Example", 403, Code::PermissionDenied),
        ("admin", "Other", 401, Code::Unauthenticated),
    ] {
        let https = with_certificate(&authority, name, organisation);
        assert_eq!(get(&https, &server, "/metrics", None).await.0, status);
        let (certificate, key) = issue(&authority, name, organisation);
        let identity = tonic::transport::Identity::from_pem(certificate, key);
        let channel = channel_with(dir, &server, ClientTlsConfig::new().identity(identity)).await;
        assert_eq!(
            matrix::outcome(&channel, "CreateTopic", None, name).await,
            code
        );
    }
    // The header counts before the certificate.
    let https = with_certificate(&authority, "admin", "Example");
    assert_eq!(
        get(&https, &server, "/help", Some(&basic(BILLING))).await.0,
        401
    );
    assert_eq!(
        get(&encrypted(dir), &server, "/health/live", None).await.0,
        200
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn without_acls_both_ports_still_need_the_login_that_all_listeners_need() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    write_secrets(dir, &["127.0.0.1"]);
    let server = Server::start(serve(dir, "data", "127.0.0.1"));
    add_user(&kafka(server.field("kafka"), ADMIN).await, BILLING).await;
    as_admin(dir, &server, &["acl", "mode", "off", "--yes"]);
    let https = encrypted(dir);
    assert_eq!(
        get(&https, &server, "/help", Some(&basic(BILLING))).await.0,
        200
    );
    assert_eq!(get(&https, &server, "/help", None).await.0, 401);
    // The message of this call never arrives, so the refusal comes before it is read.
    let mut client = tonic::client::Grpc::new(channel(dir, &server).await);
    client.ready().await.unwrap();
    let path = "/distributedlog.v1.ProducerService/Produce"
        .parse()
        .unwrap();
    let codec = tonic_prost::ProstCodec::<ProduceRequest, ProduceResponse>::default();
    let call = client.client_streaming(Request::new(tokio_stream::pending()), path, codec);
    assert_eq!(
        code(timeout(EVENT_TIMEOUT, call).await.unwrap()),
        Code::Unauthenticated
    );
}

async fn next(stream: &mut Streaming<dlog_grpc::v1::SubscribeResponse>) -> Result<Answer, Status> {
    let answer = timeout(EVENT_TIMEOUT, stream.message()).await.unwrap();
    answer.map(|answer| answer.unwrap().response.unwrap())
}

/// Opens connections that do not log in, until the server refuses further ones.
async fn fill(address: &str) -> Vec<TcpStream> {
    const API_VERSIONS: [u8; 14] = [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0, 0];
    let mut open = Vec::new();
    loop {
        let mut stream = TcpStream::connect(address).await.unwrap();
        if stream.write_all(&API_VERSIONS).await.is_err() || stream.read_u32().await.is_err() {
            return open;
        }
        open.push(stream);
    }
}

/// The other nodes are reached at their peer ports, which only nodes may use. Clients that do not log in cannot keep them out.
#[tokio::test(flavor = "multi_thread")]
async fn a_topic_on_three_nodes_is_served_by_each_of_them() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let hosts = three_hosts(dir);
    let peers = hosts
        .each_ref()
        .map(|host| format!("{host}:9093"))
        .join(",");
    let starting = hosts.iter().map(|host| {
        let mut command = serve(dir, host, host);
        command.args(["--peer-security", "tls", "--join", &peers]);
        command.args(["--max-connections=200", "--broker-session-timeout-ms=30000"]);
        command.arg(format!("--peer={host}:9093"));
        thread::spawn(|| Server::start(command))
    });
    let starting: Vec<_> = starting.collect();
    let servers: Vec<_> = starting
        .into_iter()
        .map(|one| one.join().unwrap())
        .collect();

    let first = channel(dir, &servers[0]).await;
    let mut service = AdminServiceClient::new(first.clone());
    let all_serve = async {
        loop {
            let cluster = service.get_cluster(with(ADMIN, GetClusterRequest {})).await;
            let nodes = cluster.unwrap().into_inner().nodes;
            if nodes.len() == servers.len() {
                return nodes;
            }
        }
    };
    let nodes = timeout(EVENT_TIMEOUT, all_serve).await.unwrap().into_iter();
    let idle = fill(servers[1].field("kafka")).await;
    assert_eq!(idle.len(), 100);
    create(&first, "orders", 3).await;
    let records = (0..3).map(|partition| OutgoingRecord {
        value: Some("one".into()),
        partition: Some(partition),
        ..OutgoingRecord::default()
    });
    let request = ProduceRequest {
        topic: "orders".to_owned(),
        records: records.collect(),
    };
    let mut producer = ProducerServiceClient::new(first.clone());
    let written = producer.produce(with(ADMIN, request)).await.unwrap();
    let results = written.into_inner().results;
    assert!(
        results.iter().all(|result| result.offset.is_some()),
        "{results:?}"
    );

    let second = channel(dir, &servers[1]).await;
    let (_reading, mut records) = subscribe(&second, ADMIN, "orders").await;
    let mut read = BTreeSet::new();
    while read.len() < 3 {
        if let Answer::Records(records) = next(&mut records).await.unwrap() {
            read.insert(records.partition);
        }
    }

    let nodes: BTreeSet<_> = nodes.map(|node| node.address).collect();
    let kafka: BTreeSet<_> = servers
        .iter()
        .map(|server| server.field("kafka").to_owned())
        .collect();
    assert_eq!(nodes, kafka);
    let (_, metrics) = get(
        &encrypted(dir),
        &servers[1],
        "/metrics",
        Some(&basic(ADMIN)),
    )
    .await;
    assert!(
        metrics.contains("\ndlog_connections_refused_total 1\n"),
        "only the last client without a login was refused"
    );
}
