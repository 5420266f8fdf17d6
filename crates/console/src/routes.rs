//! All paths, and the handlers of those outside the console. Each is a small function of the state.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Query, Request, State};
use axum::http::{StatusCode, Uri, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use dlog_security::http::Refusal;
use prometheus_client::encoding::text;
use tokio::task::JoinError;

use crate::health::{ConsoleState, Health};
use crate::server::Peer;
use crate::{api, page, process};

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Time limit for the full metrics, and for the check of the replicas. Prometheus waits 10 s by default, and the chart's probes 5 s.
const LOCK_TIMEOUT: Duration = Duration::from_secs(3);

/// Time limit for the metrics of all partitions.
const DETAILS_TIMEOUT: Duration = Duration::from_secs(60);

/// The parameter with which `/health/in-sync` also fails for a slow disk. Earlier releases ignore it, so the chart works with their
/// images.
const FAIL_IF_SLOW: &str = "slow=fail";

const HELP: &str = "<!doctype html>
<html lang=\"en\">
<meta charset=\"utf-8\">
<title>DistributedLog</title>
<h1>DistributedLog</h1>
<ul>
<li><a href=\"/\">/</a>: the console</li>
<li><a href=\"/api/v1/openapi.json\">/api/v1/openapi.json</a>: the REST API of the console</li>
<li><a href=\"/registry/subjects\">/registry</a>: the schema registry</li>
<li><a href=\"/metrics\">/metrics</a>: metrics for Prometheus</li>
<li><a href=\"/metrics/partitions\">/metrics/partitions</a>: partitions, topics and groups that /metrics leaves out</li>
<li><a href=\"/health/live\">/health/live</a>: whether the process runs</li>
<li><a href=\"/health/ready\">/health/ready</a>: whether clients are served</li>
<li><a href=\"/health/in-sync\">/health/in-sync</a>: whether the replicas have also caught up since the start</li>
<li>/cluster/safe-to-stop?node=N: whether node N can be stopped</li>
</ul>
</html>
";

/// The paths of the health: whether the process runs, whether it serves clients, and whether its replicas have caught up.
pub(crate) const HEALTH_PATHS: [&str; 3] = ["/health/live", "/health/ready", "/health/in-sync"];

/// The paths of the metrics: those of the node, and those of all partitions.
const METRICS_PATHS: [&str; 2] = ["/metrics", "/metrics/partitions"];

/// Whether the handler of a path runs on the server's workers. *The other handlers must never block their thread.*
pub(crate) fn needs_workers(path: &str) -> bool {
    !HEALTH_PATHS.contains(&path) && !METRICS_PATHS.contains(&path)
}

/// All paths. Those of the health need no login.
pub fn router(state: Arc<ConsoleState>) -> Router {
    let [live_path, ready_path, in_sync_path] = HEALTH_PATHS;
    let health = Router::new()
        .route(
            live_path,
            get(|| async { no_store(StatusCode::OK, "live\n") }),
        )
        .route(ready_path, get(ready))
        .route(in_sync_path, get(in_sync));
    let [metrics_path, partitions_path] = METRICS_PATHS;
    let others = Router::new()
        .route("/help", get(|| async { Html(HELP) }))
        .route(metrics_path, get(metrics))
        .route(partitions_path, get(partitions))
        .route("/cluster/safe-to-stop", get(safe_to_stop))
        .fallback(|| async { (StatusCode::NOT_FOUND, "no such path; see /help\n") })
        .layer(from_fn_with_state(state.clone(), with_login));
    let page = page::router().route_layer(from_fn_with_state(state.clone(), with_access));
    let api = api::router(&state);
    health
        .merge(page)
        .merge(api)
        .merge(api::registry::below_console())
        .merge(others)
        .with_state(state)
}

/// Answers a request for a file of the page, if its browser may open the console.
async fn with_access(
    State(state): State<Arc<ConsoleState>>,
    Extension(peer): Extension<Peer>,
    request: Request,
    next: Next,
) -> Response {
    let Err(denied) = state
        .access()
        .check(peer.host, request.version(), request.headers())
    else {
        return next.run(request).await;
    };
    let text = format!("{denied}\n{}\nOther paths: /help\n", denied.help());
    let as_text = [(header::X_CONTENT_TYPE_OPTIONS, "nosniff")];
    (as_text, no_store(StatusCode::FORBIDDEN, text)).into_response()
}

/// Answers a request if its client may see the state of the cluster.
async fn with_login(
    State(state): State<Arc<ConsoleState>>,
    Extension(peer): Extension<Peer>,
    request: Request,
    next: Next,
) -> Response {
    match state.check_login(peer.login(request.headers())).await {
        Some(Ok(())) => next.run(request).await,
        Some(Err(refusal)) => refuse(refusal),
        None => no_store(
            StatusCode::SERVICE_UNAVAILABLE,
            "credentials cannot be checked yet: starting\n",
        ),
    }
}

fn refuse(refusal: Refusal) -> Response {
    let text = format!("{refusal}\n");
    match refusal {
        // This header makes browsers ask for a password.
        Refusal::NoLogin | Refusal::WrongPassword | Refusal::WrongCertificate => {
            let challenge = [(header::WWW_AUTHENTICATE, "Basic realm=\"dlog\"")];
            (challenge, no_store(StatusCode::UNAUTHORIZED, text)).into_response()
        }
        Refusal::WrongToken => {
            let challenge = [(header::WWW_AUTHENTICATE, "Bearer error=\"invalid_token\"")];
            (challenge, no_store(StatusCode::UNAUTHORIZED, text)).into_response()
        }
        Refusal::NoTls | Refusal::Forbidden => no_store(StatusCode::FORBIDDEN, text),
    }
}

/// The reason why the server serves no clients, if there is one.
fn reason_not_ready(state: &ConsoleState) -> Option<&'static str> {
    match state.health() {
        Health::Ready if state.is_superseded() => Some("superseded"),
        Health::Ready if state.has_lost_majority() => Some("no majority"),
        Health::Ready => None,
        health @ (Health::Starting | Health::Stopping) => Some(health.word()),
    }
}

/// The answer of a health check: 503 with the reason if there is one, else 200 with `word`.
fn health_answer(reason: Option<&str>, word: &str) -> Response {
    match reason {
        Some(reason) => no_store(StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")),
        None => no_store(StatusCode::OK, format!("{word}\n")),
    }
}

async fn ready(State(state): State<Arc<ConsoleState>>) -> Response {
    health_answer(reason_not_ready(&state), Health::Ready.word())
}

async fn in_sync(State(state): State<Arc<ConsoleState>>, uri: Uri) -> Response {
    let query = uri.query().unwrap_or_default();
    let fails_if_slow = query.split('&').any(|it| it == FAIL_IF_SLOW);
    let reason = match reason_not_ready(&state) {
        Some(reason) => Some(reason.to_owned()),
        None if fails_if_slow && state.is_slow() => Some("degraded: slow disk".to_owned()),
        None => reason_not_in_sync(&state).await,
    };
    health_answer(reason.as_deref(), "in sync")
}

async fn reason_not_in_sync(state: &Arc<ConsoleState>) -> Option<String> {
    let shared = state.clone();
    let check = move || shared.reason_not_in_sync();
    match state.catch_up_slot.run(LOCK_TIMEOUT, check).await {
        Some(Ok(reason)) => reason,
        // The check takes locks of the server only while replicas are behind.
        _ => Some("catching up: the replicas cannot be checked".to_owned()),
    }
}

/// The query of `/cluster/safe-to-stop`.
#[derive(serde::Deserialize)]
struct AskedNode {
    node: i32,
}

async fn safe_to_stop(
    State(state): State<Arc<ConsoleState>>,
    Query(asked): Query<AskedNode>,
) -> Response {
    match state.reasons_to_keep(asked.node).await {
        Some(reasons) if reasons.is_empty() => no_store(StatusCode::OK, "safe\n"),
        Some(reasons) => no_store(StatusCode::CONFLICT, reasons.join("\n") + "\n"),
        None => no_store(StatusCode::SERVICE_UNAVAILABLE, "not known yet: starting\n"),
    }
}

async fn metrics(State(state): State<Arc<ConsoleState>>) -> Response {
    let Some(registry) = state.metrics() else {
        return no_metrics_yet();
    };
    let encode = move || {
        let mut text = String::new();
        text::encode_registry(&mut text, &registry.lock())?;
        end_with_process(text)
    };
    let encoded = state.metrics_slot.run(LOCK_TIMEOUT, encode).await;
    let encoded = encoded.or_else(|| state.vitals().map(|text| Ok(end_with_process(text))));
    encoded.map_or_else(no_metrics_in_time, metrics_answer)
}

async fn partitions(State(state): State<Arc<ConsoleState>>) -> Response {
    let Some(registry) = state.details() else {
        return no_metrics_yet();
    };
    let encode = move || {
        let mut text = String::new();
        text::encode_registry(&mut text, &registry.lock())?;
        text::encode_eof(&mut text).map(|()| text)
    };
    let encoded = state.details_slot.run(DETAILS_TIMEOUT, encode).await;
    encoded.map_or_else(no_metrics_in_time, metrics_answer)
}

/// Appends the metrics of the process, and the last line.
fn end_with_process(mut text: String) -> Result<String, fmt::Error> {
    text::encode_registry(&mut text, &process::registry())?;
    text::encode_eof(&mut text).map(|()| text)
}

fn no_metrics_yet() -> Response {
    no_store(
        StatusCode::SERVICE_UNAVAILABLE,
        "no metrics yet: starting\n",
    )
}

fn no_metrics_in_time() -> Response {
    no_store(
        StatusCode::SERVICE_UNAVAILABLE,
        "no metrics in time: check the disk of this node\n",
    )
}

fn metrics_answer(encoded: Result<Result<String, fmt::Error>, JoinError>) -> Response {
    match encoded {
        Ok(Ok(text)) => {
            let headers = [
                (header::CONTENT_TYPE, OPEN_METRICS),
                (header::CACHE_CONTROL, "no-store"),
            ];
            (headers, text).into_response()
        }
        Ok(Err(error)) => failed(&error),
        Err(error) => failed(&error),
    }
}

fn failed(error: &dyn std::error::Error) -> Response {
    tracing::error!(event = "metrics_failed", %error, "cannot encode the metrics");
    no_store(
        StatusCode::INTERNAL_SERVER_ERROR,
        "cannot encode the metrics\n",
    )
}

fn no_store(status: StatusCode, text: impl Into<String>) -> Response {
    (status, [(header::CACHE_CONTROL, "no-store")], text.into()).into_response()
}
