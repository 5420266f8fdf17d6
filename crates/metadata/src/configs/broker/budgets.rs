//! Limits of memory that hold from the start of a node.

use super::setting;
use crate::configs::Check::{AtLeast, Between};
use crate::configs::Section::Upkeep;
use crate::configs::Update::ReadOnly;
use crate::configs::typed::settings;
use crate::configs::{StaticConfigs, resolve_broker};
use crate::image::MetadataImage;

settings! {
    /// Limits of memory. They are no part of [`BrokerValues`](super::BrokerValues), because a new field there would break programs.
    #[non_exhaustive]
    pub struct BudgetValues = setting, Upkeep;

    /// Memory for the write buffers of all partitions that use the journal, in bytes. At most a quarter of the journal's limit is
    /// used. With 0, each append writes to its segment at once.
    dlog_write_buffer_bytes: u64 = ("dlog.write.buffer.bytes", Some("67108864"), Between(0, 1 << 36), ReadOnly);

    /// Memory for the decoded records of share groups with order or delays, in bytes. Other records are decoded again when they are
    /// delivered.
    dlog_share_cache_bytes: u64 = ("dlog.share.cache.bytes", Some("67108864"), Between(1 << 18, 1 << 36), ReadOnly);

    /// Memory for tracking unfinished records of share groups that use dead letters, ordering, backoff or delays, in
    /// bytes. It is divided equally among their partitions, at 256 bytes per record and at least 100 records each.
    dlog_share_windows_bytes: u64 = ("dlog.share.windows.bytes", Some("134217728"), Between(1 << 18, 1 << 36), ReadOnly);

    /// Maximum number of partition replicas on one node. The controller rejects new topics and partitions beyond this
    /// limit. A memory limit lowers the default.
    dlog_max_partitions_per_node: u32 = ("dlog.max.partitions.per.node", Some("2147483647"), AtLeast(1), ReadOnly);
}

impl BudgetValues {
    /// The values of a server that was started with these settings.
    pub fn given(statics: &StaticConfigs) -> Self {
        let image = MetadataImage::default();
        Self::read(&|def| resolve_broker(def, &image, Some(-1), statics))
    }
}
