//! The file `damaged-segments`, which lets a node verify unrepaired segments again right after a restart.
//!
//! Without it, their alert would stay off until the next pass of the scrubber.

use std::collections::BTreeSet;

use dlog_broker_node::partitions::PartitionKey;
use tokio::sync::Mutex;

use super::state_file;
use crate::state::HostState;

const FILE: &str = "damaged-segments";

/// The content of the file: the partition and base offset of each segment.
pub(super) struct Unrepaired(Mutex<BTreeSet<(PartitionKey, i64)>>);

impl Unrepaired {
    /// Reads the file, and has its segments verified.
    pub(super) async fn load(state: &HostState) -> Self {
        let mut segments: BTreeSet<_> = state_file::load(state, FILE).await;
        segments.retain(|&(key, base_offset)| {
            let Some(partition) = state.partitions.by_key(key) else {
                return false;
            };
            partition.report_damage(Some(base_offset));
            true
        });
        Self(Mutex::new(segments))
    }

    /// Replaces the segments of one partition.
    pub(super) async fn set(&self, state: &HostState, key: PartitionKey, base_offsets: Vec<i64>) {
        let mut segments = self.0.lock().await;
        if segments
            .range((key, 0)..=(key, i64::MAX))
            .map(|(_, it)| it)
            .ne(&base_offsets)
        {
            segments.retain(|(other, _)| *other != key);
            segments.extend(base_offsets.into_iter().map(|it| (key, it)));
            state_file::save(state, FILE, &*segments).await;
        }
    }
}
