//! Transactions (KIP-98, KIP-664, KIP-890).

use super::setting;
use crate::configs::Check::{Any, AtLeast};
use crate::configs::Section::Transactions;
use crate::configs::Update::{ClusterWide, ReadOnly};
use crate::configs::typed::settings;

settings! {
    /// Settings of transactions.
    pub struct TransactionValues = setting, Transactions;

    /// Maximum time that the first write of a transaction waits for the end of the previous one, in ms.
    add_partitions_to_txn_retry_backoff_max_ms: u64 = ("add.partitions.to.txn.retry.backoff.max.ms", Some("100"), AtLeast(0), ReadOnly);

    /// Maximum time between two checks whether the previous transaction has ended, while the first write of the next
    /// one waits, in ms.
    add_partitions_to_txn_retry_backoff_ms: u64 = ("add.partitions.to.txn.retry.backoff.ms", Some("20"), AtLeast(1), ReadOnly);

    /// Maximum transaction timeout that a producer may ask for, in ms.
    transaction_max_timeout_ms: i32 = ("transaction.max.timeout.ms", Some("900000"), AtLeast(1), ReadOnly);

    /// Whether the first batch of a transaction in a partition is verified, for clients that add
    /// partitions themselves.
    transaction_partition_verification_enable: bool = ("transaction.partition.verification.enable", Some("true"), Any, ClusterWide);

    /// Interval between checks for expired transactional ids, in ms.
    transaction_remove_expired_transaction_cleanup_interval_ms: i64 = ("transaction.remove.expired.transaction.cleanup.interval.ms", Some("3600000"), AtLeast(1), ReadOnly);

    /// Number of partitions of the topic that holds transactions.
    transaction_state_log_num_partitions: i32 = ("transaction.state.log.num.partitions", Some("50"), AtLeast(1), ReadOnly);

    /// Segment size of the topic that holds transactions, in bytes.
    transaction_state_log_segment_bytes: i32 = ("transaction.state.log.segment.bytes", Some("104857600"), AtLeast(1), ReadOnly);

    /// Time after which an unused transactional id is deleted, in ms.
    transactional_id_expiration_ms: i64 = ("transactional.id.expiration.ms", Some("604800000"), AtLeast(1), ReadOnly);
}
