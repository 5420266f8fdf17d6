//! The details of a topic: its partitions and settings.

use std::sync::Arc;

use axum::Json;
use dlog_client::{ConfigResource, Setting};
use dlog_metadata::PartitionImage;
use dlog_metadata::configs::{Served, topic as table};
use dlog_security::acl::Resource;
use dlog_view::answers::Ahead;
use serde::Serialize;

use super::caller::{Caller, ends_of};
use super::error::Result;
use super::moves::sorted_in_sync;
use super::nodes::PageQuery;
use super::settings::AcceptedValues;
use super::topics::{self, MAX_LISTED_GROUPS, TopicRow};
use super::wire::{InPath, Long, Page, Params};

/// Limit of partitions in an answer.
const MAX_PARTITIONS: usize = 500;

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct TopicDetails {
    name: Arc<str>,
    /// A topic that is deleted and created again has another id.
    id: String,
    /// Null for a moment after the topic was created.
    summary: Option<TopicRow>,
    partition_count: usize,
    partitions: Vec<PartitionRow>,
    page: Page,
    /// The operations that the user may not do on the topic.
    missing_rights: Vec<&'static str>,
}

/// A partition. Offsets and size are null if its leader has not responded.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct PartitionRow {
    partition: i32,
    leader: Option<i32>,
    replicas: Vec<i32>,
    in_sync: Vec<i32>,
    is_moving: bool,
    /// The first offset that can be read.
    start: Option<Long>,
    /// The high watermark.
    end: Option<Long>,
    /// The size, with the offloaded records.
    bytes: Option<Long>,
    /// The first offset on the leader's disk. Null unless records are offloaded.
    local_start: Option<Long>,
    /// The size of the records that only the object store has. Null unless there are some.
    offloaded_bytes: Option<Long>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct TopicSettings {
    settings: Vec<SettingRow>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct SettingRow {
    name: String,
    value: Option<String>,
    /// Whether the topic has a value of its own.
    is_set: bool,
    /// Whether the setting has an effect in this server.
    has_effect: bool,
    help: Option<String>,
    accepts: Option<AcceptedValues>,
}

/// Shows a topic with at most 500 partitions. Requires DESCRIBE on the topic.
#[cfg_attr(test, utoipa::path(get, path = "/topics/{topic}", params(("topic" = String, Path), PageQuery),
    responses((status = 200, body = TopicDetails))))]
pub(super) async fn read(
    caller: Caller,
    InPath(name): InPath<String>,
    Params(query): Params<PageQuery>,
) -> Result<Json<TopicDetails>> {
    let topic = caller.topic(&name)?;
    let all = (0..).zip(topic.partitions.iter()).collect();
    let (shown, page) = Page::cut(all, query.after, query.limit, MAX_PARTITIONS);
    let positions: Vec<_> = shown
        .iter()
        .map(|(index, _)| ends_of(&topic, *index))
        .collect();
    let (ends, snapshot) = tokio::join!(caller.ahead(&positions), caller.node().snapshot());
    let summary = snapshot.topic(&name).filter(|it| it.topic.id == topic.id);
    let rows = shown.into_iter().zip(ends);
    Ok(Json(TopicDetails {
        name: topic.name.clone(),
        id: topic.id.to_string(),
        summary: summary.map(|it| topics::row(&caller, &snapshot, it, MAX_LISTED_GROUPS)),
        partition_count: topic.partitions.len(),
        partitions: rows
            .map(|((index, now), ends)| {
                let in_sync = sorted_in_sync(&caller, &topic, index, now);
                partition_row(index, now, in_sync, ends)
            })
            .collect(),
        page,
        missing_rights: caller.missing_rights(Resource::topic(&name)),
    }))
}

fn partition_row(
    partition: i32,
    now: &PartitionImage,
    in_sync: Vec<i32>,
    ends: Option<Ahead>,
) -> PartitionRow {
    PartitionRow {
        partition,
        leader: now.leader,
        replicas: now.replicas.clone(),
        in_sync,
        is_moving: now.is_moving(),
        start: ends.map(|ends| Long(ends.start)),
        end: ends.map(|ends| Long(ends.end)),
        bytes: ends.and_then(|ends| ends.bytes).map(Long::from),
        local_start: ends.and_then(|ends| ends.local_start).map(Long),
        offloaded_bytes: ends.and_then(|ends| ends.offloaded_bytes).map(Long::from),
    }
}

/// Lists the settings of a topic. Requires DESCRIBE and `DESCRIBE_CONFIGS` on the topic.
#[cfg_attr(test, utoipa::path(get, path = "/topics/{topic}/settings", params(("topic" = String, Path)),
    responses((status = 200, body = TopicSettings))))]
pub(super) async fn settings(
    caller: Caller,
    InPath(name): InPath<String>,
) -> Result<Json<TopicSettings>> {
    let rows = current_settings(&caller, &name)
        .await?
        .into_iter()
        .map(|setting| {
            let known = table::find(&setting.name);
            SettingRow {
                has_effect: !known.is_some_and(|it| matches!(it.served, Served::No(_))),
                help: known.map(|it| it.documentation()),
                accepts: known.map(AcceptedValues::of),
                name: setting.name,
                value: setting.value,
                is_set: setting.is_set,
            }
        });
    let settings = rows.collect();
    Ok(Json(TopicSettings { settings }))
}

pub(super) async fn current_settings(caller: &Caller, name: &str) -> Result<Vec<Setting>> {
    caller.topic(name)?;
    let of = ConfigResource::Topic(name);
    caller
        .read(|client| async move { client.settings(of).await })
        .await
}
