//! The disk guard. Kafka has none of these settings.

use super::setting;
use crate::configs::Check::{AtLeast, Between};
use crate::configs::Section::Disk;
use crate::configs::Update::ClusterWide;
use crate::configs::typed::settings;

settings! {
    /// Settings of the disk guard.
    pub struct DiskValues = setting, Disk;

    /// Disk usage, in percent, at which a metric and the log raise an alert; 100 disables the alert.
    dlog_disk_alert_percent: u64 = ("dlog.disk.alert.percent", Some("80"), Between(1, 100), ClusterWide);

    /// Interval between checks of the free space on the disk while there are no writes, in ms.
    dlog_disk_check_interval_ms: u64 = ("dlog.disk.check.interval.ms", Some("1000"), AtLeast(10), ClusterWide);

    /// Throttled producers are slowed so that together they would take this long to fill the free space above the
    /// reserve, in ms.
    dlog_disk_drain_ms: u64 = ("dlog.disk.drain.ms", Some("60000"), AtLeast(1), ClusterWide);

    /// Disk space that producers cannot use, in bytes, capped at 2% of the disk. It is reserved for offsets, metadata,
    /// checkpoints and recovery.
    dlog_disk_reserve_bytes: u64 = ("dlog.disk.reserve.bytes", Some("268435456"), AtLeast(0), ClusterWide);

    /// Disk usage, in percent, above which producers are throttled; 100 disables throttling.
    dlog_disk_throttle_percent: u64 = ("dlog.disk.throttle.percent", Some("95"), Between(1, 100), ClusterWide);
}
