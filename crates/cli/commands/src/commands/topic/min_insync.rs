//! Warns if a command leaves a topic with a `min.insync.replicas` above its replication factor.

use dlog_cli_common::connection::note;
use dlog_client::{Client, ConfigResource};

pub(super) const SETTING: &str = "min.insync.replicas";

/// Prints the warning if it applies. `replicas` is the requested replication factor, if the command has one.
///
/// A minimum that the topic inherits counts only for a new topic: during a reassignment, the default follows the old replicas.
/// Errors are ignored, because the change has succeeded, and the user may lack the permission to describe the topic.
pub(super) async fn warn_if_unreachable(
    client: &Client,
    topic: &str,
    replicas: Option<i16>,
    is_new: bool,
) {
    if let Some((minimum, replicas)) = look_up(client, topic, replicas, is_new).await
        && minimum > replicas
    {
        note(&format!(
            "warning: {topic} has {SETTING}={minimum} but only {replicas} replica(s), so records are acknowledged with \
             {replicas}; add replicas or lower the setting"
        ));
    }
}

/// Prints a warning if these broker settings raise the default above the number of nodes.
pub(in crate::commands) async fn warn_if_above_nodes<'a>(
    client: &Client,
    mut settings: impl Iterator<Item = (&'a str, &'a str)>,
) {
    if let Some((_, value)) = settings.find(|(name, _)| *name == SETTING)
        && let Ok(minimum) = value.trim().parse::<usize>()
        && let Ok(cluster) = client.cluster().await
        && minimum > cluster.brokers.len()
    {
        note(&format!(
            "warning: {SETTING}={minimum} exceeds the {} running node(s); a topic with fewer replicas requires only those that it has",
            cluster.brokers.len()
        ));
    }
}

/// Returns the configured minimum and the replication factor.
async fn look_up(
    client: &Client,
    topic: &str,
    replicas: Option<i16>,
    is_new: bool,
) -> Option<(usize, usize)> {
    let settings = client.settings(ConfigResource::Topic(topic)).await.ok()?;
    let setting = settings
        .iter()
        .find(|it| it.name == SETTING && (it.is_set || is_new))?;
    let minimum = setting.value.as_ref()?.parse().ok()?;
    let replicas = match replicas {
        Some(replicas) => replicas.unsigned_abs().into(),
        None => {
            let partitions = client.refresh(topic, false).await.ok()?.partitions;
            partitions.iter().map(|it| it.replicas.len()).max()?
        }
    };
    Some((minimum, replicas))
}
