//! Slow links, and the addresses and files that name a broker. Mirrors and commands share this code.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::time::Duration;
use std::{fs, thread};

use super::{Node, Side, create_from};

/// Copies one direction of a connection.
fn copy_slowly(mut from: &TcpStream, mut to: &TcpStream, bytes_per_second: u32) -> io::Result<()> {
    let mut piece = [0; 8192];
    while let Ok(len @ 1..) = from.read(&mut piece) {
        to.write_all(&piece[..len])?;
        thread::sleep(Duration::from_secs(len as u64) / bytes_per_second);
    }
    to.shutdown(Shutdown::Write)
}

/// Passes the connections of a listener on, with these bytes a second to and from the server.
fn forward(listener: TcpListener, server: SocketAddr, (up, down): (u32, u32)) {
    let relay = move |near: TcpStream| {
        let far = TcpStream::connect(server)?;
        thread::scope(|scope| {
            scope.spawn(|| copy_slowly(&near, &far, up));
            copy_slowly(&far, &near, down)
        })
    };
    thread::spawn(move || {
        for near in listener.incoming().flatten() {
            thread::spawn(move || relay(near));
        }
    });
}

/// Starts a node with the topic `t`, which advertises a slow link to itself.
fn distant_node(rates: (u32, u32), max_idle_ms: u32) -> Node {
    let link = TcpListener::bind("127.0.0.1:0").unwrap();
    let advertised = format!("PLAINTEXT://{}", link.local_addr().unwrap());
    let node = Node::start_with(|it| {
        it.set("advertised.listeners", advertised)
            .set("connections.max.idle.ms", max_idle_ms)
    });
    forward(link, node.server.kafka, rates);
    node.run("topic create t --partitions 1");
    node
}

/// Writes a record of 900 kB, and returns its value.
fn produce_large(node: &Side, timeout_s: &str) -> String {
    let value = "x".repeat(900_000);
    let arguments = [
        "produce",
        "t",
        "--compression",
        "none",
        "--timeout",
        timeout_s,
    ];
    node.0.run_with(&arguments, value.as_bytes()).unwrap();
    value
}

#[test]
fn a_fetch_of_a_mirror_may_take_longer_than_its_time_limit() {
    let (source, target) = (distant_node((u32::MAX, 85_000), 600_000), Node::start());
    let value = produce_large(&source, "30");
    target.run(&create_from(&source));
    target.await_records("t", &[format!("0/0={value}")]);
}

#[test]
fn a_request_may_take_longer_than_the_limits_of_command_and_broker() {
    let node = distant_node((200_000, u32::MAX), 4000);
    produce_large(&node, "4");
    assert_eq!(node.records("t").len(), 1);
}

#[test]
fn a_body_for_the_console_may_take_longer_than_its_time_limit() {
    let (node, link) = (Node::start(), TcpListener::bind("127.0.0.1:0").unwrap());
    let mut stream = TcpStream::connect(link.local_addr().unwrap()).unwrap();
    forward(link, node.server.http.unwrap(), (85_000, u32::MAX));
    let body = " ".repeat(900_000) + r#"{"name":"slow"}"#;
    let head = "POST /api/v1/topics HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\ncontent-type: application/json";
    write!(
        stream,
        "{head}\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    )
    .unwrap();
    let answer = io::read_to_string(stream).unwrap();
    assert!(answer.starts_with("HTTP/1.1 20"), "{answer}");
}

#[test]
fn a_broker_may_be_written_as_a_listener() {
    let source = Node::start();
    let listener = format!("SASL_SSL://{}", source.server.kafka);
    source.run(&format!("topic create t --partitions 1 -b {listener}"));
    source.produce("t", "a");
    let target = Node::start_with(|it| it.set("dlog.mirror.allowed.addresses", &listener));
    target.run(&format!("mirror create old --from {listener}"));
    target.await_records("t", &["0/0=a"]);
}

#[test]
fn the_protocol_of_a_wrong_port_is_named() {
    let node = Node::start_with(|it| it.args(["--grpc", "127.0.0.1:0"]));
    for (port, protocol) in [("http", "HTTP:"), ("grpc", "gRPC")] {
        let address = node.server.field(port).unwrap();
        node.refused(
            &format!("topic list -b {address}"),
            &format!("this port speaks {protocol}"),
        );
    }
}

/// Returns the error of a command with these settings, on a system without authorities.
fn error_with(node: &Node, settings: &str) -> String {
    let file = node.folder.path().join("client.properties");
    fs::write(&file, settings).unwrap();
    let mut command = node.0.command(&["topic", "list"]).unwrap();
    command
        .env("DLOG_COMMAND_CONFIG", file)
        .env("SSL_CERT_FILE", "/dev/null")
        .env_remove("SSL_CERT_DIR");
    String::from_utf8(command.output().unwrap().stderr).unwrap()
}

#[test]
fn a_system_without_authorities_begins_a_handshake() {
    let error = error_with(&Node::start(), "security.protocol=SSL");
    assert!(error.contains("speak TLS on this port"), "{error}");
}

#[test]
fn iam_and_oauth_get_a_way_out() {
    let node = Node::start();
    for (mechanism, handler, expected) in [
        (
            "AWS_MSK_IAM",
            "software.amazon.msk.auth.iam.IAMClientCallbackHandler",
            "instead of IAM",
        ),
        (
            "OAUTHBEARER",
            "software.amazon.msk.auth.iam.IAMOAuthBearerLoginCallbackHandler",
            "instead of IAM",
        ),
        ("OAUTHBEARER", "", "token.endpoint.url is missing"),
    ] {
        let settings = format!(
            "security.protocol=SASL_SSL\nsasl.mechanism={mechanism}\nsasl.client.callback.handler.class={handler}"
        );
        let error = error_with(&node, &settings);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_mirror_of_an_http_port_is_told_to_use_the_port_for_kafka() {
    let node = Node::start();
    let address = node.server.field("http").unwrap();
    node.refused(
        &format!("mirror create old --from {address}"),
        "use the port for Kafka clients",
    );
}
