//! Creates, changes and deletes topics. A change names the values that it expects, and is refused if they are no longer current.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::http::StatusCode;
use dlog_client::ConfigResource;
use dlog_metadata::MetadataImage;
use serde::Deserialize;
use tokio::time::{Instant, sleep};

use super::caller::{Caller, Changer};
use super::error::{ApiError, Result};
use super::topic::current_settings;
use super::wire::{Body, InPath, Params, check_count, check_name};

/// Limit of settings in a request.
const MAX_SETTINGS: usize = 100;

/// How long an answer waits until this node has the change, so that the next request sees it.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);
const APPLY_PAUSE: Duration = Duration::from_millis(10);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct NewTopic {
    name: String,
    /// Defaults to the cluster's setting.
    partitions: Option<i32>,
    /// Defaults to the cluster's setting.
    replicas: Option<i16>,
    /// Values may have units, such as `7d` or `10GB`.
    #[serde(default)]
    settings: BTreeMap<String, String>,
}

/// Either more partitions, or other settings.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) enum TopicChange {
    Partitions {
        /// The current number.
        expected: usize,
        /// The new number.
        total: i32,
    },
    Settings(Vec<SettingChange>),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct SettingChange {
    name: String,
    /// The current value of the topic itself; null if it has the default.
    expected: Option<String>,
    /// The new value, which may have a unit; null for the default.
    value: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(super) struct Deletion {
    /// The id of the topic, so that a new topic of the same name is not deleted.
    id: String,
}

/// Creates a topic. Requires CREATE on the topic or the cluster.
#[cfg_attr(test, utoipa::path(post, path = "/topics", request_body = NewTopic, responses((status = 204))))]
pub(super) async fn create(caller: Changer, Body(new): Body<NewTopic>) -> Result<StatusCode> {
    check_name("the name", &new.name)?;
    check_count("settings", new.settings.len(), MAX_SETTINGS)?;
    let settings = new.settings.iter();
    let settings = settings.map(|(name, value)| Ok((name.clone(), plain(&caller, name, value)?)));
    let settings = &settings.collect::<Result<Vec<_>>>()?;
    let (partitions, replicas) = (new.partitions.unwrap_or(-1), new.replicas.unwrap_or(-1));
    let name = new.name.as_str();
    let create = |client: dlog_client::Client| async move {
        client
            .create_topic(name, partitions, replicas, settings)
            .await
    };
    caller.change(create).await?;
    Ok(applied(&caller, |image| image.topic(name).is_some()).await)
}

/// Adds partitions to a topic, which requires ALTER, or changes its settings, which requires `ALTER_CONFIGS`.
#[cfg_attr(test, utoipa::path(patch, path = "/topics/{topic}", params(("topic" = String, Path)), request_body = TopicChange,
    responses((status = 204))))]
pub(super) async fn alter(
    caller: Changer,
    InPath(name): InPath<String>,
    Body(change): Body<TopicChange>,
) -> Result<StatusCode> {
    let _turn = caller.turn().await?;
    match change {
        TopicChange::Partitions { expected, total } => grow(&caller, &name, expected, total).await,
        TopicChange::Settings(changes) => configure(&caller, &name, &changes).await,
    }
}

async fn grow(caller: &Changer, name: &str, expected: usize, total: i32) -> Result<StatusCode> {
    let count = caller.topic(name)?.partitions.len();
    if count != expected {
        return Err(ApiError::changed(format!(
            "{name} has {count} partitions now"
        )));
    }
    caller
        .change(|client| async move { client.add_partitions(name, total).await })
        .await?;
    let has_grown = |image: &MetadataImage| {
        image
            .topic(name)
            .is_none_or(|it| it.partitions.len() > count)
    };
    Ok(applied(caller, has_grown).await)
}

async fn configure(caller: &Changer, name: &str, changes: &[SettingChange]) -> Result<StatusCode> {
    check_count("settings", changes.len(), MAX_SETTINGS)?;
    let (before, current) = (caller.topic(name)?, current_settings(caller, name).await?);
    let mut values = Vec::new();
    for change in changes {
        let own = current
            .iter()
            .find(|it| it.name == change.name && it.is_set);
        let own = own.and_then(|it| it.value.as_deref());
        if own != change.expected.as_deref() {
            let now = own.unwrap_or("the default");
            return Err(ApiError::changed(format!("{} is {now} now", change.name)));
        }
        let value = change
            .value
            .as_ref()
            .map(|it| plain(caller, &change.name, it));
        values.push((change.name.clone(), value.transpose()?));
    }
    let is_same = changes
        .iter()
        .zip(&values)
        .all(|(change, new)| change.expected == new.1);
    let (of, values) = (ConfigResource::Topic(name), &values);
    caller
        .change(|client| async move { client.change_settings(of, values).await })
        .await?;
    let has_changed = |image: &MetadataImage| {
        image
            .topic(name)
            .is_none_or(|it| it.configs != before.configs)
    };
    Ok(applied(caller, |image| is_same || has_changed(image)).await)
}

/// Deletes a topic with all its records. Requires DELETE on the topic.
#[cfg_attr(test, utoipa::path(delete, path = "/topics/{topic}", params(("topic" = String, Path), Deletion),
    responses((status = 204))))]
pub(super) async fn delete(
    caller: Changer,
    InPath(name): InPath<String>,
    Params(deletion): Params<Deletion>,
) -> Result<StatusCode> {
    let (name, id) = (name.as_str(), caller.topic(&name)?.id);
    if id.to_string() != deletion.id {
        let message = format!("{name} has a different id: it was deleted and created again");
        return Err(ApiError::changed(message));
    }
    caller
        .change(|client| async move { client.delete_topic_by_id(name, id).await })
        .await?;
    Ok(applied(&caller, |image| image.topic_by_id(id).is_none()).await)
}

pub(super) fn plain(caller: &Caller, name: &str, value: &str) -> Result<String> {
    check_name("a setting", name)?;
    check_name("a value", value)?;
    let plain = caller.node().plain_setting(name, value.trim());
    plain.map_err(|reason| ApiError::invalid(format!("{name}: {reason}")))
}

/// Waits a limited time until the metadata of this node have a change.
pub(super) async fn applied(
    caller: &Caller,
    has_change: impl Fn(&MetadataImage) -> bool,
) -> StatusCode {
    let deadline = Instant::now() + APPLY_TIMEOUT;
    while !has_change(&caller.node().image()) && Instant::now() < deadline {
        sleep(APPLY_PAUSE).await;
    }
    StatusCode::NO_CONTENT
}
