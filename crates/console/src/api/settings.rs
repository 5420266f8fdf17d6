//! The settings of the nodes. A setting can be changed for one node or for all.

use axum::Json;
use axum::http::StatusCode;
use dlog_client::{Client, ConfigResource, Setting};
use dlog_metadata::MetadataImage;
use dlog_metadata::commit_rules;
use dlog_metadata::configs::{Check, ConfigDef, ConfigKind, Served, broker as table};
use dlog_security::acl::{Operation, Resource};
use serde::{Deserialize, Serialize};

use super::caller::{Caller, Changer};
use super::error::{ApiError, Result};
use super::topic_changes::{applied, plain};
use super::wire::{Body, Params};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(super) struct SettingsQuery {
    /// Defaults to the node that receives the request.
    node: Option<i32>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct NodeSettings {
    node: i32,
    settings: Vec<NodeSetting>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct NodeSetting {
    name: String,
    /// The effective value; null if it is secret or not set.
    value: Option<String>,
    origin: Origin,
    default: Option<&'static str>,
    /// The value that was set for this node while it ran.
    node_value: Option<String>,
    /// The value that was set for all nodes while they ran.
    cluster_value: Option<String>,
    /// Whether it can be changed while the node runs.
    is_dynamic: bool,
    is_secret: bool,
    /// Whether the setting has an effect in this server.
    has_effect: bool,
    help: String,
    accepts: Option<AcceptedValues>,
}

/// The values that a setting accepts.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct AcceptedValues {
    /// All of them, or empty if they cannot be listed.
    choices: Vec<&'static str>,
    /// A description, such as `a number from 0 to 1`.
    description: Option<String>,
}

impl AcceptedValues {
    pub(super) fn of(setting: &ConfigDef) -> Self {
        let choices = match (setting.kind, setting.check) {
            (ConfigKind::Boolean, _) => vec!["true", "false"],
            (_, Check::OneOf(words)) => words.to_vec(),
            _ => Vec::new(),
        };
        Self {
            choices,
            description: setting.expected(),
        }
    }
}

/// The source of the effective value. `start` is the file, the environment or a flag.
#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
enum Origin {
    Node,
    Cluster,
    Start,
    Default,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct NodeSettingChange {
    /// Defaults to all nodes.
    node: Option<i32>,
    name: String,
    /// The current `node_value`, or `cluster_value` for all nodes.
    expected: Option<String>,
    /// The new value, which may have a unit; null removes it.
    value: Option<String>,
}

/// Lists the settings of a node. Requires `DESCRIBE_CONFIGS` on the cluster.
#[cfg_attr(test, utoipa::path(get, path = "/settings", params(SettingsQuery), responses((status = 200, body = NodeSettings))))]
pub(super) async fn list(
    caller: Caller,
    Params(query): Params<SettingsQuery>,
) -> Result<Json<NodeSettings>> {
    caller.require(Operation::DescribeConfigs, Resource::CLUSTER)?;
    let node = caller
        .broker(query.node.unwrap_or(caller.node().info().id))?
        .node_id;
    if !caller.node().image().is_active(node) {
        return Err(ApiError::unavailable(format!(
            "node {node} is not serving, so its settings cannot be read"
        )));
    }
    let settings = caller
        .read(|client: Client| async move { client.settings(ConfigResource::Broker(node)).await })
        .await?;
    let image = caller.node().image();
    // These only repeat other settings under Kafka's names.
    let is_alias = |it: &Setting| {
        table::find(&it.name).is_some_and(|it| matches!(it.served, Served::Renamed(_)))
    };
    let settings = settings
        .into_iter()
        .filter(|it| !is_alias(it))
        .map(|it| row(it, &image, node))
        .collect();
    Ok(Json(NodeSettings { node, settings }))
}

fn stored<'a>(image: &'a MetadataImage, node: Option<i32>, name: &str) -> Option<&'a String> {
    image.broker_configs(node)?.get(name)
}

/// A node of a newer release may have settings that this one does not know. They count as secret.
fn row(setting: Setting, image: &MetadataImage, node: i32) -> NodeSetting {
    let known = table::find(&setting.name);
    let is_secret = known.is_none_or(|it| it.is_sensitive());
    let (of_node, of_cluster) = (
        stored(image, Some(node), &setting.name),
        stored(image, None, &setting.name),
    );
    NodeSetting {
        origin: match (of_node, of_cluster) {
            (Some(_), _) => Origin::Node,
            (_, Some(_)) => Origin::Cluster,
            _ if setting.is_set => Origin::Start,
            _ => Origin::Default,
        },
        default: known.and_then(|it| commit_rules::default_in(image, it)),
        node_value: of_node.filter(|_| !is_secret).cloned(),
        cluster_value: of_cluster.filter(|_| !is_secret).cloned(),
        is_dynamic: !is_secret && known.is_some_and(|it| it.update.is_dynamic()),
        is_secret: is_secret && setting.value.is_none(),
        has_effect: !known.is_some_and(|it| matches!(it.served, Served::No(_))),
        help: known.map(|it| it.documentation()).unwrap_or_default(),
        accepts: known.map(AcceptedValues::of),
        name: setting.name,
        value: setting.value,
    }
}

/// Changes a setting of one node or of all. Returns 409 if the value is no longer the expected one. Requires `ALTER_CONFIGS` on the
/// cluster.
#[cfg_attr(test, utoipa::path(patch, path = "/settings", request_body = NodeSettingChange, responses((status = 204))))]
pub(super) async fn change(
    caller: Changer,
    Body(change): Body<NodeSettingChange>,
) -> Result<StatusCode> {
    caller.require(Operation::AlterConfigs, Resource::CLUSTER)?;
    let NodeSettingChange {
        node,
        name,
        expected,
        value,
    } = change;
    // The check of the expected value would reveal a secret.
    if table::find(&name).is_none_or(|it| it.is_sensitive()) {
        return Err(ApiError::invalid("the setting is unknown or secret"));
    }
    node.map(|node| caller.broker(node)).transpose()?;
    let value = value.map(|it| plain(&caller, &name, &it)).transpose()?;
    let _turn = caller.turn().await?;
    if stored(&caller.node().image(), node, &name) != expected.as_ref() {
        return Err(ApiError::changed(format!(
            "the setting {name} was changed meanwhile"
        )));
    }
    let (of, is_same) = (
        node.map_or(ConfigResource::Brokers, ConfigResource::Broker),
        value == expected,
    );
    let values = &[(name.clone(), value)];
    caller
        .change(|client: Client| async move { client.change_settings(of, values).await })
        .await?;
    Ok(applied(&caller, |image| {
        is_same || stored(image, node, &name) != expected.as_ref()
    })
    .await)
}
