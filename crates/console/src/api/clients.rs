//! The connections of clients: all of them, or those of one topic. Each node measures their rates for a second.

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
