//! The settings of a share group, as a share-partition needs them.

/// The limits of a share group that Kafka has, too (`group.share.*`, `share.*`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShareLimits {
    /// `share.delivery.count.limit`: a record that was delivered this often is given up.
    pub max_deliveries: u16,
    /// `share.record.lock.duration.ms`: duration of an acquisition lock.
    pub lock_ms: i64,
    /// `share.partition.max.record.locks`: largest number of locked offsets.
    pub max_in_flight: i64,
    /// `share.renew.acknowledge.enable` (KIP-1222).
    pub may_renew: bool,
}

/// The way in which a share-partition learns its records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reading {
    /// It knows only the offsets of batches.
    Batches,
    /// It knows each record, for its delay.
    Records,
    /// It knows each record, and keeps those of one key in order.
    OrderedRecords,
}

/// All settings of a share-partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rules {
    /// Kafka's limits.
    pub limits: ShareLimits,
    /// `dlog.share.window.records`: largest number of unfinished records.
    pub window: i64,
    /// `dlog.share.retry.backoff.ms`: the pause after the first delivery.
    pub backoff_ms: i64,
    /// `dlog.share.retry.backoff.max.ms`.
    pub max_backoff_ms: i64,
    /// `dlog.share.delay.max.ms`.
    pub max_delay_ms: i64,
    /// Whether a record that is given up gets a dead letter.
    pub has_dead_letters: bool,
    /// Whether a record with an invalid or excessive delay is given up. Otherwise it is delivered immediately.
    pub rejects_invalid_delays: bool,
}

impl Rules {
    /// The pause after this number of deliveries. It doubles with each one.
    pub fn backoff_after(&self, deliveries: u16) -> i64 {
        let doublings = deliveries.saturating_sub(1).min(62);
        let pause_ms = self.backoff_ms.saturating_mul(1 << doublings);
        pause_ms.min(self.max_backoff_ms)
    }
}
