//! Throttled clients: how long they wait, what the REST API tells them, and where operators see them.

use std::io::Write as _;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use dlog_system_tests::cluster::Cluster;
use dlog_system_tests::command::{Cli, json_lines};
use dlog_system_tests::produce::{
    create_topic, offsets_of, plain_batch, produce_request, produced_at,
};
use dlog_system_tests::server::{Server, binary};
use dlog_system_tests::wait_for;
use dlog_system_tests::wire::Connection;
use serde_json::{Value, json};
use tempfile::TempDir;

/// A server with the topic `t`, and these quotas for unauthenticated clients.
fn server_with(quotas: &[&str]) -> (Server, TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path()).unwrap();
    create_topic(&mut Connection::open(server.kafka).unwrap(), "t", 1, &[]).unwrap();
    let command = [&["quota", "set", "--user", "ANONYMOUS"], quotas].concat();
    Cli::new(server.kafka).run(&command).unwrap();
    (server, directory)
}

/// Produces a record on a new connection, and returns the throttle time.
fn produce(server: &Server, bytes: usize) -> i32 {
    let request = produce_request("t", 0, plain_batch(&[vec![0; bytes]]).unwrap(), -1);
    let mut connection = Connection::open(server.kafka).unwrap();
    let response = connection.call(9, &request).unwrap();
    produced_at(&response).unwrap();
    response.throttle_time_ms
}

/// Returns the status, the header `Retry-After` and the body.
pub fn post(server: &Server, path: &str, body: &Value) -> (u16, Option<u64>, Value) {
    let body = body.to_string();
    let request = format!(
        "POST /api/v1/{path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\
         content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    let mut stream = TcpStream::connect(server.http.unwrap()).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    let response = std::io::read_to_string(stream).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    let retry_after = head.lines().find_map(|it| it.strip_prefix("retry-after: "));
    (
        head.split(' ').nth(1).unwrap().parse().unwrap(),
        retry_after.map(|seconds| seconds.parse().unwrap()),
        serde_json::from_str(body).unwrap_or_default(),
    )
}

#[test]
fn a_new_connection_does_not_escape_the_debt_and_a_small_record_does_not_wait() {
    let (server, _directory) = server_with(&["producer_byte_rate=50000"]);
    let began = Instant::now();
    // Each is 18 s of the rate. The second one is held until the debt has fallen to 15 s.
    produce(&server, 900_000);
    let pause_ms = produce(&server, 900_000);
    assert!(began.elapsed() >= Duration::from_millis(2_900));
    assert!((15_001..=30_000).contains(&pause_ms), "{pause_ms}");
    assert_eq!(produce(&server, 10), 0);
}

#[test]
fn a_held_request_without_acknowledgement_is_written_when_the_node_stops() {
    let (server, directory) = server_with(&["producer_byte_rate=100"]);
    produce(&server, 10_000);
    let request = produce_request("t", 0, plain_batch(&[vec![0; 1_000]]).unwrap(), 0);
    let mut connection = Connection::open(server.kafka).unwrap();
    connection.send(9, &request).unwrap();
    let throttled = "dlog_quota_throttled_requests_total{quota=\"producer_byte_rate\"} 2\n";
    let is_held = || server.metrics("/metrics").unwrap().contains(throttled);
    wait_for("the hold", || is_held().then_some(())).unwrap();
    server.stop().unwrap();

    let server = Server::start(directory.path()).unwrap();
    let mut connection = Connection::open(server.kafka).unwrap();
    assert_eq!(offsets_of(&mut connection, "t", 0).unwrap(), (0, 2));
}

#[test]
fn the_rest_api_reports_the_quota_and_when_to_retry() {
    let (server, _directory) = server_with(&[
        "producer_byte_rate=100",
        "consumer_byte_rate=100",
        "controller_mutation_rate=0.01",
    ]);
    let records = json!({ "records": [{ "value": "x".repeat(10_000) }] });
    let topic = |name| json!({ "name": name, "partitions": 2 });
    let query = json!({ "order": "oldest" });
    for (path, first, second, quota, seconds) in [
        (
            "topics/t/records",
            &records,
            &records,
            "producer_byte_rate",
            2..=30,
        ),
        (
            "topics/t/records/query",
            &query,
            &query,
            "consumer_byte_rate",
            2..=15,
        ),
        (
            "topics",
            &topic("a"),
            &topic("b"),
            "controller_mutation_rate",
            100..=200,
        ),
    ] {
        let (status, _, body) = post(&server, path, first);
        assert!(status < 300, "{path}: {body}");
        let (status, retry_after, body) = post(&server, path, second);
        assert_eq!((status, &body["error"]), (429, &json!("quota")), "{body}");
        assert_eq!(body["quota"], quota);
        assert!(body["message"].as_str().unwrap().contains(quota), "{body}");
        assert!(seconds.contains(&retry_after.unwrap()), "{retry_after:?}");
    }
    let mut connection = Connection::open(server.kafka).unwrap();
    assert_eq!(offsets_of(&mut connection, "t", 0).unwrap(), (0, 1));
}

/// A nearly full disk causes the same pauses.
#[test]
fn rest_writes_wait_for_a_short_pause() {
    let (server, _directory) = server_with(&["producer_byte_rate=10000"]);
    let records = json!({ "records": [{ "value": "x".repeat(25_000) }] });
    let began = Instant::now();
    for _ in 0..2 {
        let (status, _, body) = post(&server, "topics/t/records", &records);
        assert!(status < 300, "{body}");
    }
    assert!(began.elapsed() >= Duration::from_millis(2_400));
}

#[test]
fn a_client_that_one_node_throttles_is_shown_by_the_others() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = Cluster::start_here(&binary().unwrap(), directory.path(), 3, &[]).unwrap();
    let operator = cluster.operator().at(&cluster.address(0).to_string());
    assert_eq!(operator.run("quota throttled --json").unwrap().trim(), "");
    let total = "dlog_quota_throttled_requests_total{quota=\"request_percentage\"}";
    let metrics = || cluster.http(1, "/metrics").unwrap();
    assert!(metrics().contains(&format!("{total} 0\n")));

    let set = "quota set --client-id system-test request_percentage=0.000001";
    operator.run(set).unwrap();
    let listed = wait_for("a throttled client", || {
        Connection::open(cluster.address(1)).ok()?;
        let listed = operator.run("quota throttled --json").ok()?;
        json_lines(&listed).ok()?.pop()
    })
    .unwrap();
    assert_eq!(listed["node"], cluster.id(1).unwrap());
    let text = operator.run("quota throttled").unwrap();
    let expected = "user ANONYMOUS, client-id system-test: request_percentage=0.000001 on node";
    assert!(text.contains(expected), "{text}");
    let page = cluster.http(2, "/api/v1/throttled-clients").unwrap();
    assert!(page.contains(r#""client_id":"system-test""#), "{page}");
    let series = "dlog_quota_client_throttled_seconds_total{quota=\"request_percentage\",user=\"ANONYMOUS\",client=\"system-test\"}";
    let metrics = metrics();
    assert!(metrics.contains(series) && !metrics.contains(&format!("{total} 0\n")));
}

#[test]
fn a_quota_for_a_group_causes_a_warning() {
    const WARNING: &str = "Quotas for Group:ops have no effect";
    let (server, _directory) = server_with(&["producer_byte_rate=1MB"]);
    let warns = |command: &[&str]| {
        let output = Cli::new(server.kafka).output(command).unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stderr).contains(WARNING)
    };
    assert!(!warns(&["quota", "list"]));
    assert!(warns(&[
        "quota",
        "set",
        "--user",
        "Group:ops",
        "producer_byte_rate=1MB"
    ]));
    assert!(warns(&["quota", "list"]));
    assert!(server.metrics("/api/v1/quotas").unwrap().contains(WARNING));
}
