//! Tests of the HTTP port over real sockets.
#![allow(clippy::unwrap_used)] // A test that cannot go on has failed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dlog_console::{Console, ConsolePort, ConsoleState, Health, Limits};
use dlog_security::http::Refusal;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Time limit of every wait. A wait that reaches it fails the test.
const PATIENCE: Duration = Duration::from_secs(60);

async fn start(limits: Limits) -> (Console, Arc<ConsoleState>) {
    let state = ConsoleState::new();
    (serve(state.clone(), limits).await, state)
}

async fn serve(state: Arc<ConsoleState>, limits: Limits) -> Console {
    let port = ConsolePort::bind(([127, 0, 0, 1], 0).into()).await.unwrap();
    let console = port.serve(state, None, limits);
    assert_ne!(console.address().port(), 0);
    console
}

/// Everything the server sends until it closes.
async fn send(console: &Console, request: &str) -> String {
    let mut stream = TcpStream::connect(console.address()).await.unwrap();
    // The server may answer and close before it has read everything.
    drop(stream.write_all(request.as_bytes()).await);
    read_all(&mut stream).await
}

async fn read_all(stream: &mut TcpStream) -> String {
    let mut bytes = Vec::new();
    drop(
        tokio::time::timeout(PATIENCE, stream.read_to_end(&mut bytes))
            .await
            .unwrap(),
    );
    String::from_utf8(bytes).unwrap()
}

async fn get(console: &Console, path: &str) -> String {
    send(
        console,
        &format!("GET {path} HTTP/1.1\r\nhost: here\r\nconnection: close\r\n\r\n"),
    )
    .await
}

fn status(response: &str) -> &str {
    response.split(' ').nth(1).unwrap_or(response)
}

#[tokio::test]
async fn health_follows_the_server() {
    let (console, state) = start(Limits::default()).await;
    assert_eq!(status(&get(&console, "/health/live").await), "200");
    let response = get(&console, "/health/ready").await;
    assert!(
        status(&response) == "503" && response.ends_with("starting\n"),
        "{response}"
    );
    state.set_health(Health::Ready);
    assert_eq!(status(&get(&console, "/health/ready").await), "200");
    state.set_health(Health::Stopping);
    assert_eq!(status(&get(&console, "/health/ready").await), "503");
    assert_eq!(status(&get(&console, "/health/live").await), "200");
}

#[tokio::test]
async fn a_node_that_has_lost_the_majority_is_live_but_not_ready() {
    let (console, state) = start(Limits::default()).await;
    state.set_health(Health::Ready);
    let is_lost = Arc::new(AtomicBool::new(false));
    let lost = is_lost.clone();
    state.set_has_lost_majority(Box::new(move || lost.load(Ordering::Relaxed)));
    assert_eq!(status(&get(&console, "/health/ready").await), "200");
    is_lost.store(true, Ordering::Relaxed);
    let response = get(&console, "/health/ready").await;
    assert!(
        status(&response) == "503" && response.ends_with("no majority\n"),
        "{response}"
    );
    assert_eq!(status(&get(&console, "/health/live").await), "200");
}

#[tokio::test]
async fn metrics_are_open_metrics() {
    let (console, state) = start(Limits::default()).await;
    assert_eq!(status(&get(&console, "/metrics").await), "503");
    let mut registry = Registry::with_prefix("dlog");
    let seen: Counter = Counter::default();
    seen.inc_by(3);
    registry.register("seen", "Things seen", seen);
    let mut details = Registry::with_prefix("dlog");
    details.register("detail", "One of many", Counter::<u64>::default());
    state.set_metrics(
        Arc::new(Mutex::new(registry)),
        Arc::new(Mutex::new(details)),
    );
    let response = get(&console, "/metrics").await;
    assert_eq!(status(&response), "200");
    assert!(response.contains("content-type: application/openmetrics-text; version=1.0.0"));
    assert!(response.contains("\ndlog_seen_total 3\n"), "{response}");
    assert!(
        response.contains("\nprocess_resident_memory_bytes "),
        "{response}"
    );
    assert!(
        response.contains("\nprocess_cpu_seconds_total "),
        "{response}"
    );
    assert!(response.contains("\nprocess_max_fds "), "{response}");
    assert!(!response.contains("dlog_detail"), "{response}");
    let details = get(&console, "/metrics/partitions").await;
    assert!(
        details.contains("dlog_detail_total 0\n# EOF\n"),
        "{details}"
    );
    assert_eq!(response.matches("# EOF").count(), 1);
    assert!(response.ends_with("# EOF\n"));
}

#[tokio::test]
async fn the_index_lists_all_paths_and_others_are_not_found() {
    let (console, _state) = start(Limits::default()).await;
    let index = get(&console, "/help").await;
    for path in ["/metrics", "/health/live", "/health/ready"] {
        assert!(index.contains(path));
    }
    assert_eq!(status(&get(&console, "/nothing").await), "404");
    let posted =
        "POST /metrics HTTP/1.1\r\nhost: here\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";
    assert_eq!(status(&send(&console, posted).await), "405");
}

#[tokio::test]
async fn a_request_head_is_bounded() {
    let (console, _state) = start(Limits::default()).await;
    let long = "x".repeat(1 << 20);
    let response = send(
        &console,
        &format!("GET /{long} HTTP/1.1\r\nhost: here\r\n\r\n"),
    )
    .await;
    // The answer may be lost to the reset that ends such a connection.
    assert!(
        response.is_empty() || status(&response).starts_with('4'),
        "{response}"
    );
    let fields: String = (0..100).map(|n| format!("x-{n}: 1\r\n")).collect();
    let response = send(
        &console,
        &format!("GET / HTTP/1.1\r\nhost: here\r\n{fields}\r\n"),
    )
    .await;
    assert_eq!(status(&response), "431");
    assert_eq!(status(&get(&console, "/health/live").await), "200");
}

#[tokio::test]
async fn a_silent_connection_is_closed_and_frees_its_slot() {
    let head_timeout = Duration::from_millis(50);
    let limits = Limits {
        max_connections: 1,
        head_timeout,
        ..Limits::default()
    };
    let (console, _state) = start(limits).await;
    let mut silent = TcpStream::connect(console.address()).await.unwrap();
    assert_eq!(status(&get(&console, "/health/live").await), "200");
    drop(read_all(&mut silent).await);
}

#[tokio::test]
async fn shutdown_ends_idle_connections_and_the_port() {
    let (console, _state) = start(Limits::default()).await;
    let mut idle = TcpStream::connect(console.address()).await.unwrap();
    idle.write_all(b"GET /health/live HTTP/1.1\r\nhost: here\r\n\r\n")
        .await
        .unwrap();
    let mut first = [0; 12];
    idle.read_exact(&mut first).await.unwrap();
    assert_eq!(&first, b"HTTP/1.1 200");
    tokio::time::timeout(PATIENCE, console.shutdown())
        .await
        .unwrap();
    read_all(&mut idle).await;
    assert!(TcpStream::connect(console.address()).await.is_err());
}

#[tokio::test]
async fn the_error_names_a_port_that_is_in_use() {
    let (console, _state) = start(Limits::default()).await;
    let second = ConsolePort::bind(console.address()).await;
    let message = second.unwrap_err().to_string();
    assert!(
        message.contains(&console.address().to_string()),
        "{message}"
    );
}

#[tokio::test]
async fn everything_but_the_health_needs_a_login() {
    let state = ConsoleState::with_logins();
    let console = serve(state.clone(), Limits::default()).await;
    assert_eq!(status(&get(&console, "/health/live").await), "200");
    for path in ["/help", "/metrics", "/nothing"] {
        let response = get(&console, path).await;
        assert_eq!(status(&response), "503", "{path}: {response}");
    }
    state.set_check_login(Box::new(|login| {
        let password = login.authorization.map(|shown| shown.expose().to_vec());
        let checked = match password.as_deref() {
            Some(b"right") => Ok(()),
            Some(b"forbidden") => Err(Refusal::Forbidden),
            Some(_) => Err(Refusal::WrongPassword),
            None if login.host.is_loopback() => Err(Refusal::NoLogin),
            None => Ok(()),
        };
        Box::pin(async move { checked })
    }));
    let ask = async |path: &str, authorization: &str| {
        let request = format!(
            "GET {path} HTTP/1.1\r\nhost: here\r\nconnection: close\r\n{authorization}\r\n"
        );
        send(&console, &request).await
    };
    for (authorization, code, asks_for_password) in [
        ("", "401", true),
        ("authorization: wrong\r\n", "401", true),
        ("authorization: forbidden\r\n", "403", false),
    ] {
        for path in ["/help", "/metrics/partitions", "/nothing"] {
            let response = ask(path, authorization).await;
            assert_eq!(status(&response), code, "{path}: {response}");
            let challenge = "\r\nwww-authenticate: Basic realm=\"dlog\"\r\n";
            assert_eq!(response.contains(challenge), asks_for_password);
            let (_, reason) = response.split_once("\r\n\r\n").unwrap();
            assert_eq!(reason.lines().count(), 1, "{reason}");
        }
    }
    assert_eq!(
        status(&ask("/help", "authorization: right\r\n").await),
        "200"
    );
    assert_eq!(status(&get(&console, "/health/live").await), "200");
}

/// The requests of such a port wait for their logins, so no connection is idle.
#[tokio::test]
async fn a_health_check_finds_room_on_a_port_that_is_full_of_requests() {
    let state = ConsoleState::with_logins();
    let (began, mut waiting) = tokio::sync::mpsc::unbounded_channel();
    state.set_check_login(Box::new(move |_| {
        began.send(()).unwrap();
        Box::pin(std::future::pending())
    }));
    let limits = Limits {
        max_connections: 1,
        ..Limits::default()
    };
    let console = serve(state, limits).await;
    let mut busy = TcpStream::connect(console.address()).await.unwrap();
    busy.write_all(b"GET /help HTTP/1.1\r\nhost: here\r\n\r\n")
        .await
        .unwrap();
    waiting.recv().await.unwrap();
    let mut silent = Vec::new();
    for _ in 0..100 {
        silent.push(TcpStream::connect(console.address()).await.unwrap());
    }
    assert_eq!(status(&get(&console, "/health/live").await), "200");
    assert_eq!(read_all(&mut silent[0]).await, "", "it has made room");
}

#[tokio::test]
async fn a_request_takes_the_place_of_an_idle_connection() {
    let limits = Limits {
        max_connections: 1,
        head_timeout: 2 * PATIENCE,
        ..Limits::default()
    };
    let (console, _state) = start(limits).await;
    let mut idle = TcpStream::connect(console.address()).await.unwrap();
    assert_eq!(status(&get(&console, "/help").await), "200");
    assert_eq!(read_all(&mut idle).await, "");
}

#[tokio::test]
async fn an_old_connection_finishes_a_slow_answer() {
    const PIECE_BYTES: usize = 1 << 20;
    let limits = Limits {
        max_age: Duration::from_secs(1),
        closing_timeout: Duration::from_secs(3),
        ..Limits::default()
    };
    let (console, state) = start(limits).await;
    let mut large = Registry::default();
    large.register(
        "large",
        "x".repeat(30 * PIECE_BYTES),
        Counter::<u64>::default(),
    );
    state.set_metrics(Arc::new(Mutex::new(large)), Arc::default());
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(128 << 10).unwrap();
    let mut stream = socket.connect(console.address()).await.unwrap();
    let request = b"GET /metrics HTTP/1.1\r\nhost: here\r\n\r\n";
    stream.write_all(request).await.unwrap();
    for _ in 0..22 {
        stream.read_exact(&mut vec![0; PIECE_BYTES]).await.unwrap();
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    assert!(read_all(&mut stream).await.contains("# EOF"));
}

/// The test's runtime stands for the workers. It is blocked from the last `await` on.
#[tokio::test]
async fn health_and_metrics_answer_while_workers_and_locks_hang() {
    let state = ConsoleState::new();
    state.set_health(Health::Ready);
    let registry = Arc::new(Mutex::new(Registry::default()));
    state.set_metrics(registry.clone(), Arc::default());
    state.set_vitals(Box::new(|| "dlog_vital 1\n".to_owned()));
    let port = ConsolePort::bind_apart(([127, 0, 0, 1], 0).into());
    let console = port.await.unwrap().serve(state, None, Limits::default());
    assert_eq!(status(&get(&console, "/help").await), "200");

    let _frozen = registry.lock();
    let get_blocking = |path: &str| {
        let mut stream = std::net::TcpStream::connect(console.address()).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nhost: here\r\nconnection: close\r\n\r\n");
        std::io::Write::write_all(&mut stream, request.as_bytes()).unwrap();
        std::io::read_to_string(stream).unwrap()
    };
    let metrics = get_blocking("/metrics");
    assert_eq!(status(&metrics), "200");
    assert!(metrics.contains("\ndlog_vital 1\n"), "{metrics}");
    assert!(metrics.contains("\nprocess_threads "), "{metrics}");
    assert!(metrics.ends_with("# EOF\n"), "{metrics}");
    for path in ["/health/live", "/health/ready", "/health/in-sync"] {
        assert_eq!(status(&get_blocking(path)), "200", "{path}");
    }
}

#[tokio::test]
async fn a_slow_disk_fails_only_the_check_that_asks_for_it() {
    let (console, state) = start(Limits::default()).await;
    state.set_health(Health::Ready);
    let strict = "/health/in-sync?slow=fail";
    assert_eq!(status(&get(&console, strict).await), "200");
    state.set_is_slow(Box::new(|| true));
    let response = get(&console, strict).await;
    assert_eq!(status(&response), "503");
    assert!(response.ends_with("slow disk\n"), "{response}");
    for path in ["/health/live", "/health/ready", "/health/in-sync"] {
        assert_eq!(status(&get(&console, path).await), "200", "{path}");
    }
}
