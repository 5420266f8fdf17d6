//! Copies and backups in object storage. Kafka has only the settings of tiered storage.

use super::setting;
use crate::configs::Check::{Any, AtLeast, Between};
use crate::configs::Section::Remote;
use crate::configs::Update::{ClusterWide, OnReload};
use crate::configs::typed::settings;

settings! {
    /// Settings of copies in object storage.
    pub struct RemoteValues = setting, Remote;

    /// Interval between automatic backups, in ms; 0 turns them off.
    dlog_backup_interval_ms: i64 = ("dlog.backup.interval.ms", Some("86400000"), AtLeast(0), ClusterWide);

    /// Whether the cluster rejects producers and writes nothing to object storage. `dlog recover --read-only` sets it.
    dlog_read_only: bool = ("dlog.read.only", Some("false"), Any, ClusterWide);

    /// Memory for a node's segment uploads, in bytes. A remote segment is half this size, up to 32 MiB. Tail uploads
    /// (see dlog.remote.tail.ms) use up to three eighths more.
    dlog_remote_copy_buffer_bytes: u64 = ("dlog.remote.copy.buffer.bytes", Some("67108864"), Between(1024, 1 << 40), OnReload);

    /// Maximum time before records in tail objects are also uploaded in a remote segment, in ms. Compaction waits for
    /// that upload.
    dlog_remote_copy_max_age_ms: i64 = ("dlog.remote.copy.max.age.ms", Some("3600000"), Between(100, 604_800_000), ClusterWide);

    /// How long deleted records and topics remain in object storage, in ms. Backups are available for seven eighths of
    /// this time. All nodes need the same value. Clients cannot change it, because a short delay deletes all backups.
    dlog_remote_delete_delay_ms: i64 = ("dlog.remote.delete.delay.ms", Some("691200000"), Between(1000, 315_360_000_000), OnReload);

    /// Connection options for the object store, as `name=value,name=value`: `credentials` (a file with keys, or
    /// `instance`), `endpoint`, `region`, `account`, `encryption`, `kms_key`, `virtual_hosted`. Without `credentials`,
    /// keys come from the environment.
    dlog_remote_options: String = ("dlog.remote.options", Some(""), Any, OnReload);

    /// Bytes of offloaded records that a node keeps in memory for its clients.
    dlog_remote_read_buffer_bytes: u32 = ("dlog.remote.read.buffer.bytes", Some("134217728"), Between(1 << 20, (1 << 31) - 1), OnReload);

    /// Bytes that a node downloads ahead during a restore. Tail objects shared by many partitions use up to 50% more.
    dlog_remote_restore_buffer_bytes: u32 = ("dlog.remote.restore.buffer.bytes", Some("536870912"), Between(1 << 20, (1 << 31) - 1), OnReload);

    /// How long retention by age stays suspended for a topic after its restore or recovery, in ms. A change also applies to
    /// topics that are already restored.
    dlog_remote_restore_retention_pause_ms: i64 = ("dlog.remote.restore.retention.pause.ms", Some("86400000"), Between(0, 315_360_000_000), ClusterWide);

    /// Whether a restore continues without the records of missing or damaged objects. Records of aborted transactions
    /// may then become visible.
    dlog_remote_restore_skip_damaged: bool = ("dlog.remote.restore.skip.damaged", Some("false"), Any, ClusterWide);

    /// Interval at which a node uploads its newest records as a tail object, in ms. If all disks are lost, the records
    /// of the last 1.5 intervals can be lost.
    dlog_remote_tail_ms: i64 = ("dlog.remote.tail.ms", Some("10000"), Between(100, 3_600_000), ClusterWide);

    /// Object store to which all topics are uploaded: `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX`,
    /// `az://CONTAINER/PREFIX` or `file:///PATH`. Amazon S3, Google Cloud Storage and Azure Blob Storage are in
    /// preview. All nodes need the same value. Clients cannot change it, because the destination receives all records.
    dlog_remote_url: Option<String> = ("dlog.remote.url", None, Any, OnReload);

    /// Maximum time that a fetch waits for offloaded records, in ms. Their download continues for the next fetch.
    remote_fetch_max_wait_ms: i32 = ("remote.fetch.max.wait.ms", Some("500"), AtLeast(1), ClusterWide);

    /// Maximum bytes per second at which a node uploads the remote segments of tiered topics.
    remote_log_manager_copy_max_bytes_per_second: i64 = ("remote.log.manager.copy.max.bytes.per.second", Some("9223372036854775807"), AtLeast(1), ClusterWide);

    /// Maximum bytes per second at which a node downloads offloaded records for its clients.
    remote_log_manager_fetch_max_bytes_per_second: i64 = ("remote.log.manager.fetch.max.bytes.per.second", Some("9223372036854775807"), AtLeast(1), ClusterWide);
}
