//! The bytes that clients with quotas have left.

use std::collections::HashMap;
use std::time::Duration;

use dlog_security::bucket::Bucket;
use dlog_security::quota::QuotaEntity;
use parking_lot::Mutex;

/// Maximum number of buckets. Clients choose their ids, so further ones share a bucket.
const MAX_BUCKETS: usize = 10_000;

/// Shortest time between two searches for idle buckets, in ms.
const SWEEP_INTERVAL_MS: i64 = 1_000;

/// The traffic that a quota limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Traffic {
    /// Bytes of Produce requests.
    Produced,
    /// Bytes of the answers to Fetch and ShareFetch.
    Fetched,
}

impl Traffic {
    /// The name of the quota.
    pub(super) fn key(self) -> &'static str {
        match self {
            Self::Produced => "producer_byte_rate",
            Self::Fetched => "consumer_byte_rate",
        }
    }
}

/// The bytes that the clients of this node have left.
#[derive(Debug, Default)]
pub struct Quotas(Mutex<Buckets>);

#[derive(Debug, Default)]
struct Buckets {
    buckets: HashMap<(Traffic, QuotaEntity), Bucket>,
    next_sweep_ms: i64,
}

impl Quotas {
    /// Takes bytes from the bucket of some clients. Returns their pause.
    pub(super) fn take(
        &self,
        clients: (Traffic, QuotaEntity),
        bytes: usize,
        rate: f64,
        now_ms: i64,
    ) -> Duration {
        let Buckets {
            buckets,
            next_sweep_ms,
        } = &mut *self.0.lock();
        if buckets.len() >= MAX_BUCKETS && now_ms >= *next_sweep_ms {
            *next_sweep_ms = now_ms + SWEEP_INTERVAL_MS;
            buckets.retain(|_, bucket| !bucket.is_idle(now_ms));
        }
        let clients = match buckets.len() >= MAX_BUCKETS && !buckets.contains_key(&clients) {
            true => (clients.0, QuotaEntity::default()),
            false => clients,
        };
        let bucket = buckets
            .entry(clients)
            .or_insert_with(|| Bucket::new(now_ms));
        bucket.take(bytes, rate, now_ms)
    }
}

#[cfg(test)]
mod tests {
    use dlog_security::quota::QuotaName;

    use super::*;

    #[test]
    fn clients_that_change_their_id_all_the_time_share_a_bucket() {
        let quotas = Quotas::default();
        let of = |id: usize| {
            let client_id = Some(QuotaName::Named(id.to_string()));
            let entity = QuotaEntity {
                user: None,
                client_id,
            };
            quotas.take((Traffic::Produced, entity), 1000, 1000.0, 0)
        };
        for id in 0..MAX_BUCKETS {
            assert_eq!(of(id), Duration::from_secs(1));
        }
        assert_eq!(of(MAX_BUCKETS), Duration::from_secs(1));
        assert_eq!(of(MAX_BUCKETS + 1), Duration::from_secs(2));
        assert!(quotas.0.lock().buckets.len() <= MAX_BUCKETS + 1);
    }

    #[test]
    fn a_client_with_a_high_quota_does_not_end_the_pauses_of_others() {
        let quotas = Quotas::default();
        let take = |id: usize, bytes, rate, now_ms| {
            let client_id = Some(QuotaName::Named(id.to_string()));
            let entity = QuotaEntity {
                user: None,
                client_id,
            };
            quotas.take((Traffic::Produced, entity), bytes, rate, now_ms)
        };
        for id in 0..MAX_BUCKETS {
            take(id, 30_000, 1000.0, 0);
        }
        take(MAX_BUCKETS, 1, 1e9, 11_000);
        assert_eq!(take(0, 0, 1000.0, 20_000), Duration::from_secs(10));
    }
}
