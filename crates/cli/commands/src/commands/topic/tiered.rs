//! The local and offloaded sizes in `dlog topic describe`.

use std::collections::BTreeMap;

use dlog_broker_backup_tasks::{StoreResult, StoreTask};
use dlog_broker_cluster::message::uploads::TieredPartition;
use dlog_cli_common::connection;
use dlog_cli_common::units::shown_bytes;
use dlog_client::{Client, Setting};
use dlog_metadata::configs::topic::asks_for_tiering;
use serde_json::{Value, json};

use crate::commands::remote::access::work;

/// The sizes of the partitions of a tiered topic, by their indexes. Other topics cost no request.
pub(super) async fn sizes(
    client: &Client,
    topic: &str,
    settings: &[Setting],
) -> BTreeMap<i32, TieredPartition> {
    let is_on = |it: &Setting| asks_for_tiering(&it.name, it.value.as_deref().unwrap_or_default());
    if !settings.iter().any(is_on) {
        return BTreeMap::new();
    }
    match work(client, StoreTask::Sizes(topic.to_owned())).await {
        Ok(StoreResult::Sizes(sizes)) => sizes.into_iter().map(|it| (it.partition, it)).collect(),
        Ok(_) => BTreeMap::new(),
        Err(error) => {
            connection::note(&format!(
                "the local and offloaded sizes are unknown: {error:#}"
            ));
            BTreeMap::new()
        }
    }
}

/// The end of the line of a partition.
pub(super) fn shown(sizes: &TieredPartition) -> String {
    let offloaded = sizes
        .offloaded_bytes
        .map_or_else(|| "?".to_owned(), shown_bytes);
    let (start, local) = (sizes.local_start, shown_bytes(sizes.local_bytes));
    format!("  local start {start}  local {local}  offloaded {offloaded}")
}

/// Adds the sizes to the objects of the partitions.
pub(super) fn with_sizes(
    mut partitions: Vec<Value>,
    sizes: &BTreeMap<i32, TieredPartition>,
) -> Vec<Value> {
    for it in sizes.values() {
        if let Some(object) = partitions
            .iter_mut()
            .find(|object| object["partition"] == it.partition)
        {
            object["local_start_offset"] = json!(it.local_start);
            object["local_bytes"] = json!(it.local_bytes);
            object["offloaded_bytes"] = json!(it.offloaded_bytes);
        }
    }
    partitions
}
