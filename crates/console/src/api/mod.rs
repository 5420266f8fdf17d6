//! The REST API below `/api/v1`.
//!
//! * `caller`: the login and the rights of a request. `audit`: lines of the audit log.
//! * `session`: logins of browsers. `sign_on`: those with an identity provider. `cookies`: their cookies.
//! * `overview`, `topics`, `groups`, `nodes`: lists, which come from the shared snapshot. `problems`: the findings of the overview.
//! * `topic`, `group`: details, which are read for each request. `topic_changes`, `trim`, `reset`: their changes.
//! * `clients`, `transactions`, `settings`, `moves`, `mirrors`: the pages for operations.
//! * `history`, `events`, `why`, `timeline`: answers that all nodes contribute to.
//! * `records`: reads and writes records.
//! * `security`: users, ACLs, quotas and denied requests. `decision`: the rule that decides a request.
//! * `registry`: passes requests to the schema registry, whose paths and errors are those of Confluent.
//! * `wire`, `error`: the forms of requests and answers.
//!
//! `openapi.json` is generated from the types and attributes in these modules; the test in `description` compares them.

mod audit;
mod caller;
mod clients;
mod cookies;
mod decision;
#[cfg(test)]
mod description;
mod error;
mod events;
mod group;
mod groups;
mod history;
mod mirrors;
mod moves;
mod nodes;
mod overview;
mod problems;
mod records;
pub(crate) mod registry;
mod reset;
mod security;
mod session;
mod settings;
mod sign_on;
mod timeline;
mod topic;
mod topic_changes;
mod topics;
mod transactions;
mod trim;
mod why;
mod wire;

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Router};
use dlog_client::Pool;
use tokio::sync::{Mutex, Semaphore};

use crate::access::Access;
use crate::health::{ConsoleState, Health};
use crate::node::Node;
use crate::page;
use crate::server::Peer;
use audit::Audited;
use error::ApiError;

/// Limit of Kafka clients in use. Each request has one at most, so this is the limit of connections.
const MAX_CLIENTS: usize = 256;

/// The description of the API.
const OPENAPI: &str = include_str!("../../openapi.json");

/// The state that all requests share.
pub(crate) struct Api {
    node: Box<dyn Node>,
    is_read_only: bool,
    clients: Pool,
    reading: records::ReadLimits,
    logins: Semaphore,
    sign_ons: Semaphore,
    renewals: Semaphore,
    densities: Semaphore,
    /// Held by a change from the check of its expected values to its end.
    changing: Mutex<()>,
}

impl Api {
    pub(crate) fn new(node: impl Node, access: &Access) -> Self {
        Self {
            node: Box::new(node),
            is_read_only: access.is_read_only,
            clients: Pool::new(MAX_CLIENTS),
            reading: records::ReadLimits::default(),
            changing: Mutex::new(()),
            logins: Semaphore::new(session::MAX_LOGINS),
            sign_ons: Semaphore::new(sign_on::MAX_REQUESTS),
            renewals: Semaphore::new(sign_on::MAX_REQUESTS),
            densities: Semaphore::new(timeline::MAX_REQUESTS),
        }
    }
}

pub(crate) fn router(state: &Arc<ConsoleState>) -> Router<Arc<ConsoleState>> {
    let description = || async { ([(header::CONTENT_TYPE, "application/json")], OPENAPI) };
    let api = Router::new()
        .route("/openapi.json", get(description))
        .route(
            "/session",
            get(session::read).post(session::begin).delete(session::end),
        )
        .route(
            "/sign-on",
            get(sign_on::read).post(sign_on::begin).put(sign_on::renew),
        )
        .route("/signed-on", get(sign_on::finish))
        .route("/acls/check", post(decision::check))
        .merge(of_topics())
        .merge(of_groups())
        .merge(of_cluster())
        .merge(security::router())
        .fallback(async || {
            ApiError::not_found("there is no such path", "See /api/v1/openapi.json.")
        })
        .method_not_allowed_fallback(async || {
            let status = StatusCode::METHOD_NOT_ALLOWED;
            ApiError::new(
                status,
                "wrong_method",
                "this path does not support the method",
                "See /api/v1/openapi.json.",
            )
        })
        .layer(from_fn_with_state(state.clone(), answer));
    Router::new().nest("/api/v1", api)
}

fn of_topics() -> Router<Arc<ConsoleState>> {
    let one = get(topic::read)
        .patch(topic_changes::alter)
        .delete(topic_changes::delete);
    Router::new()
        .route("/topics", get(topics::list).post(topic_changes::create))
        .route("/topics/{topic}", one)
        .route("/topics/{topic}/settings", get(topic::settings))
        .route("/topics/{topic}/clients", get(clients::of_topic))
        .route("/topics/{topic}/density", get(timeline::read))
        .route("/topics/{topic}/trim/plan", post(trim::plan))
        .route("/topics/{topic}/trim", post(trim::execute))
        .route("/topics/{topic}/redrive/plan", post(records::redrive::plan))
        .route(
            "/topics/{topic}/redrive/backlog",
            get(records::redrive::backlog),
        )
        .route("/topics/{topic}/redrive", post(records::redrive::execute))
        .route("/topics/{topic}/records", post(records::produce::produce))
        .route("/topics/{topic}/records/query", post(records::query::query))
        .route(
            "/topics/{topic}/records/lookup",
            post(records::lookup::lookup),
        )
        .route(
            "/topics/{topic}/records/{partition}/{offset}",
            get(records::download::download),
        )
        .route(
            "/topics/{topic}/records/{partition}/{offset}/decoded",
            post(records::download::decoded),
        )
}

fn of_groups() -> Router<Arc<ConsoleState>> {
    Router::new()
        .route("/groups", get(groups::list))
        .route("/group", get(group::read).delete(group::delete))
        .route("/group/history", get(history::lag))
        .route("/group/why", get(why::read))
        .route("/group/offsets/plan", post(reset::plan))
        .route("/group/offsets", post(reset::execute))
}

fn of_cluster() -> Router<Arc<ConsoleState>> {
    let removal = get(moves::plan_removal)
        .post(moves::remove)
        .delete(moves::keep);
    Router::new()
        .route("/overview", get(overview::read))
        .route("/nodes", get(nodes::list))
        .route("/nodes/{node}/removal", removal)
        .route("/moves", get(moves::list).post(moves::move_partition))
        .route("/moves/rebalance", post(moves::rebalance))
        .route("/mirrors", get(mirrors::list))
        .route("/mirror/pause", post(mirrors::pause))
        .route("/mirror/cutover/plan", post(mirrors::plan_cutover))
        .route("/clients", get(clients::list))
        .route("/throttled-clients", get(clients::throttled))
        .route("/transactions", get(transactions::list))
        .route("/transaction/abort", post(transactions::abort))
        .route("/settings", get(settings::list).patch(settings::change))
        .route("/history/traffic", get(history::traffic))
        .route("/history/latency", get(history::latency))
        .route("/events", get(events::list))
        .route("/failover", get(events::failover))
}

/// Passes a request to its handler if the console may and can answer it. Adds the headers that all answers have.
async fn answer(
    State(state): State<Arc<ConsoleState>>,
    Extension(peer): Extension<Peer>,
    mut request: Request,
    next: Next,
) -> Response {
    let mut response = match serving_api(&state, &peer, &request) {
        Ok(api) => {
            request.extensions_mut().insert(api);
            if let Some(schemas) = state.schema_api() {
                request.extensions_mut().insert(schemas.registry.clone());
            }
            next.run(request).await
        }
        Err(error) => error.into_response(),
    };
    let headers = response.headers_mut();
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(
        header::X_CONTENT_TYPE_OPTIONS,
        HeaderValue::from_static("nosniff"),
    );
    headers.insert(
        "dlog-release",
        HeaderValue::from_static(dlog_env::release::name()),
    );
    headers.insert("dlog-page", HeaderValue::from_static(page::VERSION));
    let now_ms = state
        .api()
        .map_or_else(dlog_storage::system_time_ms, |api| api.node.now_ms());
    headers.insert("dlog-time", HeaderValue::from(now_ms));
    response
}

fn serving_api(state: &ConsoleState, peer: &Peer, request: &Request) -> Result<Arc<Api>, ApiError> {
    let access = state
        .access()
        .check(peer.host, request.version(), request.headers());
    access.map_err(|denied| {
        let error = ApiError::new(StatusCode::FORBIDDEN, "no_access", &denied, denied.help());
        let audited = Audited::new(peer.host, request.method(), request.uri());
        match state.api() {
            Some(api) => audited.refuse(&*api.node, None, error),
            None => error,
        }
    })?;
    match (state.health(), state.api()) {
        (Health::Ready, Some(api)) => Ok(api.clone()),
        (Health::Stopping, _) => {
            let status = StatusCode::SERVICE_UNAVAILABLE;
            Err(ApiError::new(
                status,
                "stopping",
                "this node is stopping, or has left its cluster",
                "Open the console of another node.",
            ))
        }
        _ => Err(ApiError::starting(state.start_progress())),
    }
}
