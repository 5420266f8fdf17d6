//! Copies and backups in object storage. Kafka has only the settings of tiered storage.

use super::setting;
use crate::configs::Check::{Any, AtLeast, Between};
use crate::configs::Section::Remote;
use crate::configs::Update::{ClusterWide, OnReload};
use crate::configs::typed::settings;

settings! {
    /// Settings of copies in object storage.
    pub struct RemoteValues = setting, Remote;

    /// Time between two automatic backups, in ms; 0 turns them off.
    dlog_backup_interval_ms: i64 = ("dlog.backup.interval.ms", Some("86400000"), AtLeast(0), ClusterWide);

    /// Whether the cluster refuses producers and writes nothing to its store. `dlog recover --read-only` sets it.
    dlog_read_only: bool = ("dlog.read.only", Some("false"), Any, ClusterWide);

    /// Bytes of remote segments that a node uploads at a time. A segment has half of it, and at most 32 MiB. Tails take up to
    /// three eighths more.
    dlog_remote_copy_buffer_bytes: u64 = ("dlog.remote.copy.buffer.bytes", Some("67108864"), Between(1024, 1 << 40), OnReload);

    /// Longest time that a record is only in tails, before it goes into a remote segment, in ms. Compaction waits for that.
    dlog_remote_copy_max_age_ms: i64 = ("dlog.remote.copy.max.age.ms", Some("3600000"), Between(100, 604_800_000), ClusterWide);

    /// Time for which deleted records and topics stay in the store, in ms. Backups are offered for seven eighths of it. All
    /// nodes need the same value. Clients cannot change it, because a short time deletes all backups.
    dlog_remote_delete_delay_ms: i64 = ("dlog.remote.delete.delay.ms", Some("691200000"), Between(1000, 315_360_000_000), OnReload);

    /// How the store is reached, as `name=value,name=value`: `credentials` (a file with keys, or `instance`), `endpoint`,
    /// `region`, `account`, `encryption`, `kms_key`, `virtual_hosted`. Without `credentials`, keys come from the environment.
    dlog_remote_options: String = ("dlog.remote.options", Some(""), Any, OnReload);

    /// Bytes of offloaded records that a node keeps in memory for its clients.
    dlog_remote_read_buffer_bytes: u32 = ("dlog.remote.read.buffer.bytes", Some("134217728"), Between(1 << 20, (1 << 31) - 1), OnReload);

    /// Bytes that a node downloads ahead during a restore. Tails that many partitions share take up to half as much again.
    dlog_remote_restore_buffer_bytes: u32 = ("dlog.remote.restore.buffer.bytes", Some("536870912"), Between(1 << 20, (1 << 31) - 1), OnReload);

    /// Whether a restore goes on without the records of missing or damaged objects. Records of aborted transactions may then
    /// become visible.
    dlog_remote_restore_skip_damaged: bool = ("dlog.remote.restore.skip.damaged", Some("false"), Any, ClusterWide);

    /// Time between two uploads of the newest records of a node, in ms. The loss of all disks loses the records of one and a half
    /// times this time.
    dlog_remote_tail_ms: i64 = ("dlog.remote.tail.ms", Some("10000"), Between(100, 3_600_000), ClusterWide);

    /// The store to which all topics are copied: `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX`, `az://CONTAINER/PREFIX` or
    /// `file:///FOLDER`. All nodes need the same value. Clients cannot change it, because the store gets all records.
    dlog_remote_url: Option<String> = ("dlog.remote.url", None, Any, OnReload);

    /// Longest time that a fetch waits for offloaded records, in ms. Their download continues for the next fetch.
    remote_fetch_max_wait_ms: i32 = ("remote.fetch.max.wait.ms", Some("500"), AtLeast(1), ClusterWide);

    /// Bytes a second with which a node uploads the remote segments of tiered topics.
    remote_log_manager_copy_max_bytes_per_second: i64 = ("remote.log.manager.copy.max.bytes.per.second", Some("9223372036854775807"), AtLeast(1), ClusterWide);

    /// Bytes a second with which a node downloads offloaded records for its clients.
    remote_log_manager_fetch_max_bytes_per_second: i64 = ("remote.log.manager.fetch.max.bytes.per.second", Some("9223372036854775807"), AtLeast(1), ClusterWide);
}
