//! Lists the open transactions, and aborts one.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Json;
use axum::http::StatusCode;
use dlog_client::Client;
use dlog_security::acl::{Operation, Resource};
use dlog_view::transactions::{OpenPart, Transaction};
use serde::{Deserialize, Serialize};

use super::caller::{Caller, Changer};
use super::error::{ApiError, Result};
use super::wire::{Body, Long, Page, Params, check_name, name_filter};

/// Limit of transactions in an answer.
const MAX_ROWS: usize = 1000;

/// Limit of partitions, and of groups, in a row.
const MAX_LISTED: usize = 10;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(super) struct TransactionQuery {
    /// Only transactions whose id or one of whose topics contains this text.
    filter: Option<String>,
    /// Number of rows to skip.
    after: Option<usize>,
    /// Number of rows, at most 1,000.
    limit: Option<usize>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct TransactionList {
    /// The oldest first.
    transactions: Vec<TransactionRow>,
    page: Page,
    /// Number of hanging transactions in the whole list.
    hanging: usize,
    /// Whether transactions may be missing: a node is unreachable or has too many, or a coordinator is loading.
    is_incomplete: bool,
}

/// An open transaction.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct TransactionRow {
    /// The transactional id; null if no coordinator has reported the transaction.
    id: Option<Arc<str>>,
    producer_id: Long,
    /// Kafka's name for the state; null without `id`.
    state: Option<String>,
    /// Its start by the coordinator's clock; null without `id`.
    start_ms: Option<Long>,
    age_ms: Long,
    /// The coordinator aborts it at this age; null without `id`.
    timeout_ms: Option<i32>,
    /// Whether it is certain that no coordinator will end it.
    is_hanging: bool,
    /// The first ten partitions that have records of it.
    partitions: Vec<TransactionPart>,
    partition_count: usize,
    /// The first ten groups whose next record is its first one in a partition.
    waiting_groups: Vec<Arc<str>>,
    waiting_count: usize,
    /// The permission that the user lacks for an abort, such as `ALTER on the cluster`.
    missing_right: Option<&'static str>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct TransactionPart {
    topic: Arc<str>,
    partition: i32,
    /// The offset of its first record.
    first_offset: Long,
}

/// The transaction to abort, with the values that distinguish it from later transactions.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) enum Abort {
    /// The coordinator aborts it in all its partitions, and fences its producer.
    Coordinated { id: String, start_ms: Long },
    /// An abort marker is written to the partition of the hanging transaction.
    Hanging {
        topic: String,
        partition: i32,
        first_offset: Long,
    },
}

/// Lists the open transactions whose id the user may describe. Those without an id need READ on their topic. Each node reports up
/// to 20,000 partitions.
#[cfg_attr(test, utoipa::path(get, path = "/transactions", params(TransactionQuery), responses((status = 200, body = TransactionList))))]
pub(super) async fn list(
    caller: Caller,
    Params(query): Params<TransactionQuery>,
) -> Json<TransactionList> {
    let mut found = caller.node().transactions().await;
    let fits = name_filter(query.filter.as_deref());
    found.open.retain_mut(|it| {
        it.parts.retain(|part| caller.sees_topic(&part.partition.0));
        let is_seen = match &it.coordinated {
            Some(known) => caller.may(Operation::Describe, Resource::transactional_id(&known.id)),
            None => it
                .parts
                .iter()
                .any(|part| caller.may(Operation::Read, Resource::topic(&part.partition.0))),
        };
        let mut names = it
            .coordinated
            .iter()
            .map(|it| &it.id)
            .chain(it.parts.iter().map(|it| &it.partition.0));
        is_seen && names.any(|name| fits(name))
    });
    let hanging = found.open.iter().filter(|it| it.is_hanging).count();
    let (open, page) = Page::cut(found.open, query.after, query.limit, MAX_ROWS);
    Json(TransactionList {
        transactions: open.iter().map(|it| row(&caller, it)).collect(),
        page,
        hanging,
        is_incomplete: !found.is_complete,
    })
}

fn row(caller: &Caller, open: &Transaction) -> TransactionRow {
    let known = open.coordinated.as_ref();
    let waiting = open
        .waiting
        .iter()
        .filter(|(group, topic)| caller.sees_group(group) && caller.sees_topic(topic));
    let waiting: BTreeSet<_> = waiting.map(|it| it.0.clone()).collect();
    let part = |it: &OpenPart| TransactionPart {
        topic: it.partition.0.clone(),
        partition: it.partition.1,
        first_offset: Long(it.first_offset),
    };
    let (right, name) = match known {
        Some(it) => (
            (Operation::Write, Resource::transactional_id(&it.id)),
            "WRITE on the transactional id",
        ),
        None => (
            (Operation::Alter, Resource::CLUSTER),
            "ALTER on the cluster",
        ),
    };
    TransactionRow {
        id: known.map(|it| it.id.clone()),
        producer_id: Long(
            known
                .map(|it| it.producer_id)
                .or(open.parts.first().map(|it| it.producer_id))
                .unwrap_or(-1),
        ),
        state: known.map(|it| it.state.clone()),
        start_ms: known.map(|it| Long(it.start_ms)),
        age_ms: Long(open.age_ms()),
        timeout_ms: known.map(|it| it.timeout_ms),
        is_hanging: open.is_hanging,
        partitions: open.parts.iter().take(MAX_LISTED).map(part).collect(),
        partition_count: open.parts.len(),
        waiting_count: waiting.len(),
        waiting_groups: waiting.into_iter().take(MAX_LISTED).collect(),
        missing_right: (!caller.may(right.0, right.1)).then_some(name),
    }
}

/// Aborts a transaction. Returns 409 if the transaction has ended or begun to end. Requires WRITE on the transactional id. A
/// hanging transaction instead requires READ on its topic and ALTER on the cluster.
#[cfg_attr(test, utoipa::path(post, path = "/transaction/abort", request_body = Abort, responses((status = 204))))]
pub(super) async fn abort(caller: Changer, Body(abort): Body<Abort>) -> Result<StatusCode> {
    let _turn = caller.turn().await?;
    match abort {
        Abort::Coordinated { id, start_ms } => terminate(&caller, &id, start_ms.0).await?,
        Abort::Hanging {
            topic,
            partition,
            first_offset,
        } => end_hanging(&caller, &topic, partition, first_offset.0).await?,
    }
    Ok(StatusCode::NO_CONTENT)
}

async fn terminate(caller: &Changer, id: &str, start_ms: i64) -> Result<()> {
    check_name("the transactional id", id)?;
    caller.require(Operation::Write, Resource::transactional_id(id))?;
    let now = caller
        .read(|client: Client| async move { client.transaction(id).await })
        .await?;
    if now.state != "Ongoing" || now.start_ms != start_ms {
        return Err(ApiError::changed("this transaction has ended"));
    }
    caller
        .change(|client: Client| async move { client.terminate_transaction(id).await })
        .await
}

/// A marker in one partition would split a transaction that a coordinator still ends, so only hanging ones get it.
async fn end_hanging(
    caller: &Changer,
    topic: &str,
    partition: i32,
    first_offset: i64,
) -> Result<()> {
    caller.require(Operation::Alter, Resource::CLUSTER)?;
    caller.require(Operation::Read, Resource::topic(topic))?;
    let changed = || {
        ApiError::changed(format!(
            "no transaction hangs at offset {first_offset} of {topic}-{partition}"
        ))
    };
    let is_wanted = |it: &OpenPart| {
        (&*it.partition.0, it.partition.1, it.first_offset) == (topic, partition, first_offset)
    };
    let open = caller.node().transactions().await.open;
    if !open
        .iter()
        .any(|it| it.is_hanging && it.parts.iter().any(is_wanted))
    {
        return Err(changed());
    }
    let read = |client: Client| async move {
        client.refresh(topic, false).await?;
        client.active_producers(topic, partition).await
    };
    let mut producers = caller.read(read).await?.into_iter();
    let producer = producers
        .find(|it| it.transaction_start == Some(first_offset))
        .ok_or_else(changed)?;
    caller
        .change(|client: Client| async move {
            client.abort_in_partition(topic, partition, &producer).await
        })
        .await
}
