//! The source of a topic that is restored from object storage, and the time at which its restore finished.
//!
//! That time is stored beside the [verdicts], so that earlier releases keep it and tools that manage topic settings never see it.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::image::MetadataImage;
use crate::record::MetadataRecord;
use crate::verdicts;

/// The name of a setting is this text and the topic's id. Its value is the end of the restore, in Unix ms.
const FINISHED_PREFIX: &str = "restored.";

/// Distance from the last offset in the store to the first new one. Otherwise new records would get offsets that consumers have
/// passed already.
pub const OFFSET_GAP: i32 = 1_000_000_000;

/// The source of a topic's records, and the replicas that its partitions get.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restore {
    /// The URL of the store. Each node opens it with its own options and keys.
    pub url: String,
    /// The id of the cluster that has the backup.
    pub cluster: String,
    /// The name of the backup or plan. It is empty for the newest state in a store that has refused the plan.
    pub backup: String,
    /// The id of the topic in it.
    pub topic: Uuid,
    /// Each partition ends before its first batch with a later timestamp, in Unix ms.
    pub until_ms: Option<i64>,
    /// Whether new records get offsets far above those that clients may have seen.
    pub leaves_gap: bool,
    /// The number of replicas; `None` for the default of the cluster.
    pub replicas: Option<u16>,
    /// The partitions are placed when so many nodes serve.
    pub nodes: u16,
    /// The ends of the partitions, by index, if the store has refused the plan.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub planned: Option<Arc<[PlannedEnd]>>,
}

/// The end of a partition in the plan of a recovery.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedEnd {
    /// The offset after its last record.
    pub end: i64,
    /// Clients may have seen the offsets before this one.
    pub used_end: i64,
}

/// The time at which the restore of a topic finished, in Unix ms.
pub fn finished_ms(image: &MetadataImage, topic: Uuid) -> Option<i64> {
    let settings = image.broker_configs(verdicts::OWNER)?;
    let value = settings.get(&format!("{FINISHED_PREFIX}{topic}"))?;
    value.parse().ok()
}

/// The record that stores the time at which the restore of a topic finished.
pub fn finished_record(topic: Uuid, at_ms: i64) -> MetadataRecord {
    verdicts::record(FINISHED_PREFIX, topic, Some(at_ms.to_string()))
}

/// The records that remove those times for deleted topics.
pub fn forget_deleted(image: &MetadataImage) -> impl Iterator<Item = MetadataRecord> {
    let names = image.broker_configs(verdicts::OWNER).into_iter().flatten();
    names
        .filter_map(|(name, _)| name.strip_prefix(FINISHED_PREFIX)?.parse::<Uuid>().ok())
        .filter(|topic| image.topic_by_id(*topic).is_none())
        .map(|topic| verdicts::record(FINISHED_PREFIX, topic, None))
}
