//! Background work: retention, compaction, flushing, recovery.

use super::setting;
use crate::configs::Check::{Any, AtLeast, Between, Fraction};
use crate::configs::Section::Upkeep;
use crate::configs::Update::{ClusterWide, PerBroker, ReadOnly};
use crate::configs::typed::settings;

settings! {
    /// Settings of background work.
    pub struct UpkeepValues = setting, Upkeep;

    /// Time after which an unused producer id is deleted, in ms.
    producer_id_expiration_ms: i64 = ("producer.id.expiration.ms", Some("86400000"), AtLeast(1), ClusterWide);

    /// Maximum producer ids that are kept for one partition; 0 is no limit. The ids that have been unused for the
    /// longest time are deleted first.
    producer_id_max_per_partition: u32 = ("producer.id.max.per.partition", Some("200000"), AtLeast(0), ReadOnly);

    /// Interval between checks for expired segments, in ms.
    log_retention_check_interval_ms: u64 = ("log.retention.check.interval.ms", Some("300000"), AtLeast(1), ReadOnly);

    /// How much longer than retention.ms a record is kept while a share group has not finished it, in ms. This does not delay
    /// retention by size, and does not apply while the leader's disk is nearly full.
    dlog_share_retention_extension_ms: i64 = ("dlog.share.retention.extension.ms", Some("604800000"), AtLeast(0), ClusterWide);

    /// How long time-based deletion ignores a clock jump of more than 10 minutes, in ms; 0 accepts the new time
    /// immediately. A restart after more than 10 minutes of downtime counts as a jump.
    dlog_clock_jump_delay_ms: i64 = ("dlog.clock.jump.delay.ms", Some("3600000"), AtLeast(0), ClusterWide);

    /// Number of threads that open partitions at start; 0 uses the number of cores.
    num_recovery_threads_per_data_dir: u16 = ("num.recovery.threads.per.data.dir", Some("0"), Between(0, 1024), ClusterWide);

    /// Number of threads that flush to the disk. Each has one flush under way at a time.
    flusher_threads: u16 = ("flusher.threads", Some("64"), Between(1, 1024), ReadOnly);

    /// Size limit of the journal, which makes small appends to many partitions durable with one sync, in bytes. It
    /// takes at most 2% of the disk, and grows only as needed. 0 turns it off.
    dlog_journal_bytes: u64 = ("dlog.journal.bytes", Some("1073741824"), Between(0, 1 << 40), ReadOnly);

    /// The journal is created when partitions flush small appends more often than this in a second.
    dlog_journal_min_flushes_per_second: u64 = ("dlog.journal.min.flushes.per.second", Some("100"), AtLeast(0), ReadOnly);

    /// Bytes per second that all compaction threads together may read and write while clients produce or fetch. The
    /// limit rises if compacted topics grow too fast for it. It does not apply while no client produces or fetches, or
    /// while the disk is nearly full.
    dlog_cleaner_busy_bytes_per_second: f64 = ("dlog.cleaner.busy.bytes.per.second", Some("8388608"), Any, ClusterWide);

    /// Interval between checks for logs to compact, while there are none, in ms.
    log_cleaner_backoff_ms: u64 = ("log.cleaner.backoff.ms", Some("15000"), AtLeast(0), ClusterWide);

    /// Memory that all compaction threads share for keys, in bytes. Each key takes 24 bytes, regardless of its length.
    /// If the new keys do not all fit, the next run continues with the rest.
    log_cleaner_dedupe_buffer_size: u64 = ("log.cleaner.dedupe.buffer.size", Some("134217728"), AtLeast(1 << 20), ClusterWide);

    /// Whether log compaction is enabled.
    log_cleaner_enable: bool = ("log.cleaner.enable", Some("true"), Any, ReadOnly);

    /// Fraction of log.cleaner.dedupe.buffer.size that may be filled.
    log_cleaner_io_buffer_load_factor: f64 = ("log.cleaner.io.buffer.load.factor", Some("0.9"), Fraction, ClusterWide);

    /// Bytes per second that all compaction threads together may read and write. Deleting old files also uses a small
    /// part of this limit.
    log_cleaner_io_max_bytes_per_second: f64 = ("log.cleaner.io.max.bytes.per.second", Some("1.7976931348623157E308"), Any, ClusterWide);

    /// Number of threads for compaction; 0 turns compaction off. While the server runs, a new value must be between
    /// half and double the current number, and at least 1.
    log_cleaner_threads: u16 = ("log.cleaner.threads", Some("1"), Between(0, 1024), ClusterWide);

    /// Interval between probe records, which the server writes and reads back for its metrics, in ms; 0 turns them off.
    /// They are in the topic __dlog_probe, and are written only while /metrics is scraped regularly.
    dlog_probe_interval_ms: u64 = ("dlog.probe.interval.ms", Some("5000"), AtLeast(0), ClusterWide);

    /// Whether the controller moves leaders and ISRs away from a node with a slow, stalled or full disk, or with a failed link.
    dlog_degraded_auto: bool = ("dlog.degraded.auto", Some("true"), Any, ClusterWide);

    /// Whether the controller rebalances the replicas after nodes have joined, as `dlog cluster rebalance` does.
    dlog_rebalance_auto: bool = ("dlog.rebalance.auto", Some("false"), Any, ClusterWide);

    /// Time for which all nodes must have served before an automatic rebalance begins or continues, in ms.
    dlog_rebalance_delay_ms: u64 = ("dlog.rebalance.delay.ms", Some("60000"), AtLeast(0), ClusterWide);

    /// Reassignment throttle while dlog.rebalance.auto is enabled, in bytes per second per receiving node. It does not
    /// apply to replicas leaving a decommissioned node. A reassignment completes only if this rate exceeds the write
    /// rate of its partitions.
    dlog_rebalance_bytes_per_second: i64 = ("dlog.rebalance.bytes.per.second", Some("67108864"), AtLeast(1), ClusterWide);

    /// Maximum bytes per second that this node replicates for partitions in which it is not in sync: after a
    /// reassignment or an outage. The topic setting follower.replication.throttled.replicas limits it to some
    /// partitions.
    follower_replication_throttled_rate: i64 = ("follower.replication.throttled.rate", Some("9223372036854775807"), AtLeast(0), PerBroker);

    /// Maximum bytes per second that this node sends to replicas that are not in sync. The topic setting
    /// leader.replication.throttled.replicas limits it to some partitions.
    leader_replication_throttled_rate: i64 = ("leader.replication.throttled.rate", Some("9223372036854775807"), AtLeast(0), PerBroker);
}
