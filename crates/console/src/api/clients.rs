//! The connections of clients: all of them, or those of one topic. Each node measures their rates for a second. Also lists
//! the clients that quotas have throttled.

use axum::Json;
use dlog_security::acl::{Operation, Resource};
use dlog_view::answers::ConnectedClient;
use serde::{Deserialize, Serialize};

use super::caller::Caller;
use super::error::Result;
use super::wire::{InPath, Long, Page, Params, name_filter};

/// Limit of clients in an answer.
const MAX_ROWS: usize = 1000;

/// Limit of topics in a row.
const MAX_LISTED_TOPICS: usize = 5;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(super) struct ClientQuery {
    /// Only connections whose client id, address, user, software or one of whose topics contains this text.
    filter: Option<String>,
    /// Number of rows to skip.
    after: Option<usize>,
    /// Number of rows, at most 1,000.
    limit: Option<usize>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct ClientList {
    /// The busiest first.
    clients: Vec<ClientRow>,
    page: Page,
    /// Whether connections may be missing: a node is unreachable, or has more than 1,000.
    is_incomplete: bool,
}

/// A connection to one node.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct ClientRow {
    node: i32,
    /// Its number on that node, as in the log.
    connection: Long,
    address: String,
    client_id: Option<String>,
    software: Option<String>,
    user: Option<String>,
    /// The protocol of its listener. Null for the connections of a node's own HTTP and gRPC ports.
    protocol: Option<String>,
    /// The first five topics that it has produced to or fetched from.
    topics: Vec<String>,
    topic_count: usize,
    connected_ms: Long,
    /// Bytes per second from the client.
    bytes_in: f64,
    /// Bytes per second to the client.
    bytes_out: f64,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(super) struct ThrottledQuery {
    /// Only clients whose quota, user, client id or address contains this text.
    filter: Option<String>,
    /// Number of rows to skip.
    after: Option<usize>,
    /// Number of rows, at most 1,000.
    limit: Option<usize>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct ThrottledList {
    /// The longest delay first.
    clients: Vec<ThrottledRow>,
    page: Page,
    /// Whether clients may be missing: a node did not respond, or has throttled more than 1,000.
    is_incomplete: bool,
}

/// A client that one quota has throttled on one node. It has a user and a client id, or an address.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct ThrottledRow {
    node: i32,
    /// The name of the quota, such as `producer_byte_rate`.
    quota: String,
    /// The value of the quota.
    limit: f64,
    user: Option<String>,
    client_id: Option<String>,
    address: Option<String>,
    /// Number of requests or connections that were delayed or rejected.
    requests: Long,
    /// The sum of their delays.
    delay_ms: Long,
    /// Time since the last of them.
    idle_ms: Long,
}

/// Lists the clients that quotas have throttled in the last ten minutes. Requires DESCRIBE on the cluster.
#[cfg_attr(test, utoipa::path(get, path = "/throttled-clients", params(ThrottledQuery), responses((status = 200, body = ThrottledList))))]
pub(super) async fn throttled(
    caller: Caller,
    Params(query): Params<ThrottledQuery>,
) -> Result<Json<ThrottledList>> {
    caller.require(Operation::Describe, Resource::CLUSTER)?;
    let mut throttled = caller.node().throttled().await;
    let fits = name_filter(query.filter.as_deref());
    throttled.clients.retain(|it| {
        let names = [&it.user, &it.client_id, &it.address];
        fits(&it.quota) || names.into_iter().flatten().any(|name| fits(name))
    });
    let is_incomplete = throttled.has_more || !throttled.silent.is_empty();
    let (clients, page) = Page::cut(throttled.clients, query.after, query.limit, MAX_ROWS);
    let clients = clients.into_iter().map(|client| ThrottledRow {
        node: client.node,
        quota: client.quota,
        limit: client.limit,
        user: client.user,
        client_id: client.client_id,
        address: client.address,
        requests: client.requests.into(),
        delay_ms: client.delay_ms.into(),
        idle_ms: client.idle_ms.into(),
    });
    Ok(Json(ThrottledList {
        clients: clients.collect(),
        page,
        is_incomplete,
    }))
}

/// Lists the connections to all nodes. This takes a second. Requires DESCRIBE on the cluster.
#[cfg_attr(test, utoipa::path(get, path = "/clients", params(ClientQuery), responses((status = 200, body = ClientList))))]
pub(super) async fn list(
    caller: Caller,
    Params(query): Params<ClientQuery>,
) -> Result<Json<ClientList>> {
    find(&caller, &query, |_| true).await
}

/// Lists the connections that have used a topic. This takes a second.
#[cfg_attr(test, utoipa::path(get, path = "/topics/{topic}/clients", params(("topic" = String, Path), ClientQuery), responses((status = 200, body = ClientList))))]
pub(super) async fn of_topic(
    caller: Caller,
    InPath(name): InPath<String>,
    Params(query): Params<ClientQuery>,
) -> Result<Json<ClientList>> {
    caller.topic(&name)?;
    find(&caller, &query, |it| {
        it.has_more_topics || it.topics.contains(&name)
    })
    .await
}

async fn find(
    caller: &Caller,
    query: &ClientQuery,
    is_wanted: impl Fn(&ConnectedClient) -> bool,
) -> Result<Json<ClientList>> {
    caller.require(Operation::Describe, Resource::CLUSTER)?;
    let mut connected = caller.node().clients().await;
    let fits = name_filter(query.filter.as_deref());
    connected.clients.retain_mut(|it| {
        it.topics.retain(|topic| caller.sees_topic(topic));
        let software = it.software.iter().map(|it| &it.0);
        let mut texts = [&it.address]
            .into_iter()
            .chain(&it.client_id)
            .chain(&it.user)
            .chain(software)
            .chain(&it.topics);
        is_wanted(it) && texts.any(|text| fits(text))
    });
    let (clients, page) = Page::cut(connected.clients, query.after, query.limit, MAX_ROWS);
    Ok(Json(ClientList {
        clients: clients.into_iter().map(row).collect(),
        page,
        is_incomplete: connected.others > 0 || !connected.silent.is_empty(),
    }))
}

fn row(client: ConnectedClient) -> ClientRow {
    ClientRow {
        node: client.node,
        connection: client.connection.into(),
        address: client.address,
        client_id: client.client_id,
        software: client
            .software
            .map(|(name, version)| format!("{name} {version}")),
        user: client.user,
        protocol: client.protocol,
        topic_count: client.topics.len(),
        topics: client.topics.into_iter().take(MAX_LISTED_TOPICS).collect(),
        connected_ms: client.connected_s.saturating_mul(1000).into(),
        bytes_in: client.received_per_s,
        bytes_out: client.sent_per_s,
    }
}
