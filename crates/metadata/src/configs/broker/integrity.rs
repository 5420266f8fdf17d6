//! Settings of the protection against faulty disks.

use super::setting;
use crate::configs::Check::AtLeast;
use crate::configs::Section::Upkeep;
use crate::configs::Update::ClusterWide;
use crate::configs::typed::settings;
use crate::configs::{StaticConfigs, resolve_broker};
use crate::image::MetadataImage;

settings! {
    /// Settings of the protection against faulty disks.
    #[non_exhaustive]
    pub struct IntegrityValues = setting, Upkeep;

    /// How long a partition waits for a second replica to compare logs with, after all its in-sync replicas crashed.
    /// After this time, the most complete running replica leads. A shorter wait restores service sooner, but gives an
    /// intact replica less time to return.
    dlog_election_wait_ms: u64 = ("dlog.election.wait.ms", Some("30000"), AtLeast(0), ClusterWide);

    /// Interval at which each node verifies all its segments, and repairs damaged ones from other replicas. 0 disables the scrubber.
    dlog_scrub_interval_ms: u64 = ("dlog.scrub.interval.ms", Some("604800000"), AtLeast(0), ClusterWide);

    /// Maximum read rate of the scrubber on each node, in bytes per second; at least 65536. The default covers 10 TB in 7 days.
    dlog_scrub_bytes_per_second: u64 = ("dlog.scrub.bytes.per.second", Some("16777216"), AtLeast(65536), ClusterWide);
}

impl IntegrityValues {
    /// The current values on a node.
    pub fn resolve(image: &MetadataImage, node_id: i32, statics: &StaticConfigs) -> Self {
        Self::read(&|def| resolve_broker(def, image, Some(node_id), statics))
    }
}
