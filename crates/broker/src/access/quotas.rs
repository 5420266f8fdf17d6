//! The amounts that clients with quotas have left.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use dlog_metadata::security::SecurityImage;
use dlog_security::bucket::Bucket;
use dlog_security::quota::{
    CONNECTION_RATE, MUTATION_RATE, QuotaEntity, QuotaName, REQUEST_PERCENTAGE,
};
use parking_lot::Mutex;

/// Maximum number of buckets of one kind. Clients choose their ids, so further ones share a bucket.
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

/// The amount that a quota limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Kind {
    Bytes(Traffic),
    /// Hundredths of a second of one thread.
    Time,
    /// Created and deleted partitions.
    Partitions,
    Connections,
}

impl Kind {
    /// The name of the quota.
    pub(super) fn key(self) -> &'static str {
        match self {
            Self::Bytes(Traffic::Produced) => "producer_byte_rate",
            Self::Bytes(Traffic::Fetched) => "consumer_byte_rate",
            Self::Time => REQUEST_PERCENTAGE,
            Self::Partitions => MUTATION_RATE,
            Self::Connections => CONNECTION_RATE,
        }
    }

    /// The rate of an entity, per second.
    pub(super) fn rate(self, security: &SecurityImage, entity: &QuotaEntity) -> Option<f64> {
        let value = security.quotas_of(entity)?.get(self.key())?;
        value.parse::<f64>().ok().filter(|rate| *rate > 0.0)
    }

    /// The savings are the bursts that Kafka allows with its default windows.
    fn new_bucket(self, now_ms: i64) -> Bucket {
        match self {
            Self::Bytes(_) => Bucket::new(now_ms),
            Self::Time | Self::Connections => Bucket::full(10.0, now_ms),
            Self::Partitions => Bucket::full(11.0, now_ms),
        }
    }
}

/// The amounts that the clients of this node have left.
#[derive(Debug, Default)]
pub struct Quotas(Mutex<HashMap<Kind, Buckets>>);

#[derive(Debug, Default)]
struct Buckets {
    buckets: HashMap<QuotaEntity, Bucket>,
    next_sweep_ms: i64,
}

impl Quotas {
    /// Counts a new connection from an address.
    ///
    /// # Errors
    /// The time until its quota allows the next one.
    pub(crate) fn admit_connection(
        &self,
        security: &SecurityImage,
        address: IpAddr,
        now_ms: i64,
    ) -> Result<(), Duration> {
        let own = QuotaName::Named(address.to_canonical().to_string());
        let [own, any] = [own, QuotaName::Any].map(|name| QuotaEntity {
            ip: Some(name),
            ..QuotaEntity::default()
        });
        let kind = Kind::Connections;
        let Some(rate) = kind
            .rate(security, &own)
            .or_else(|| kind.rate(security, &any))
        else {
            return Ok(());
        };
        self.with_bucket((kind, own), rate, now_ms, |bucket| {
            bucket.spend_from(1.0, 1.0)
        })
    }

    /// Refills the bucket of some clients, and passes it to `work`.
    pub(super) fn with_bucket<T>(
        &self,
        (kind, clients): (Kind, QuotaEntity),
        rate: f64,
        now_ms: i64,
        work: impl FnOnce(&mut Bucket) -> T,
    ) -> T {
        let mut all = self.0.lock();
        let Buckets {
            buckets,
            next_sweep_ms,
        } = all.entry(kind).or_default();
        if buckets.len() >= MAX_BUCKETS && now_ms >= *next_sweep_ms {
            *next_sweep_ms = now_ms + SWEEP_INTERVAL_MS;
            buckets.retain(|_, bucket| !bucket.is_idle(now_ms));
        }
        let clients = match buckets.len() >= MAX_BUCKETS && !buckets.contains_key(&clients) {
            true => QuotaEntity::default(),
            false => clients,
        };
        let bucket = buckets
            .entry(clients)
            .or_insert_with(|| kind.new_bucket(now_ms));
        bucket.refill(rate, now_ms);
        work(bucket)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_that_change_their_id_all_the_time_share_a_bucket() {
        let quotas = Quotas::default();
        let of = |id: usize| {
            let client_id = Some(QuotaName::Named(id.to_string()));
            let entity = QuotaEntity {
                client_id,
                ..QuotaEntity::default()
            };
            quotas.with_bucket((Kind::Bytes(Traffic::Produced), entity), 1000.0, 0, |it| {
                it.spend(1000.0)
            })
        };
        for id in 0..MAX_BUCKETS {
            assert_eq!(of(id), Duration::from_secs(1));
        }
        assert_eq!(of(MAX_BUCKETS), Duration::from_secs(1));
        assert_eq!(of(MAX_BUCKETS + 1), Duration::from_secs(2));
        assert!(
            quotas.0.lock()[&Kind::Bytes(Traffic::Produced)]
                .buckets
                .len()
                <= MAX_BUCKETS + 1
        );
    }

    #[test]
    fn a_client_with_a_high_quota_does_not_end_the_pauses_of_others() {
        let quotas = Quotas::default();
        let take = |id: usize, bytes: u32, rate, now_ms| {
            let client_id = Some(QuotaName::Named(id.to_string()));
            let entity = QuotaEntity {
                client_id,
                ..QuotaEntity::default()
            };
            quotas.with_bucket(
                (Kind::Bytes(Traffic::Produced), entity),
                rate,
                now_ms,
                |it| it.spend(f64::from(bytes)),
            )
        };
        for id in 0..MAX_BUCKETS {
            take(id, 30_000, 1000.0, 0);
        }
        take(MAX_BUCKETS, 1, 1e9, 11_000);
        assert_eq!(take(0, 0, 1000.0, 20_000), Duration::from_secs(10));
    }
}
