//! The amounts that clients with quotas have left.
//!
//! * `account`: finds the quotas of a client, and charges them.
//! * `byte_rate`: decides the delays of connections that share a byte rate.
//! * `throttled`: the clients that were delayed recently.

mod account;
mod byte_rate;
pub mod throttled;

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use dlog_metadata::security::SecurityImage;
use dlog_security::bucket::Bucket;
use dlog_security::quota::{
    CONNECTION_RATE, MUTATION_RATE, QuotaEntity, QuotaName, REQUEST_PERCENTAGE,
};
use parking_lot::Mutex;

pub use account::Account;
use byte_rate::ByteRate;
pub use byte_rate::Delay;
pub(crate) use byte_rate::OwnDebts;
use throttled::{ClientName, ThrottledClients};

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
    const ALL: [Self; 5] = [
        Self::Bytes(Traffic::Produced),
        Self::Bytes(Traffic::Fetched),
        Self::Time,
        Self::Partitions,
        Self::Connections,
    ];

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
        let saved_s = if self == Self::Partitions { 11.0 } else { 10.0 };
        Bucket::full(saved_s, now_ms)
    }
}

/// The amounts that the clients of this node have left.
#[derive(Debug, Default)]
pub struct Quotas {
    /// By [`Traffic`].
    byte_rates: [Mutex<Buckets<ByteRate>>; 2],
    others: Mutex<HashMap<Kind, Buckets<Bucket>>>,
    throttled: Mutex<ThrottledClients>,
}

/// The buckets of one kind, by the clients that share them.
#[derive(Debug)]
struct Buckets<B> {
    buckets: HashMap<QuotaEntity, B>,
    next_sweep_ms: i64,
}

impl<B> Default for Buckets<B> {
    fn default() -> Self {
        Self {
            buckets: HashMap::new(),
            next_sweep_ms: 0,
        }
    }
}

impl<B> Buckets<B> {
    fn get(
        &mut self,
        mut clients: QuotaEntity,
        now_ms: i64,
        is_idle: fn(&B, i64) -> bool,
        new: impl FnOnce(i64) -> B,
    ) -> &mut B {
        if self.buckets.len() >= MAX_BUCKETS && now_ms >= self.next_sweep_ms {
            self.next_sweep_ms = now_ms + SWEEP_INTERVAL_MS;
            self.buckets.retain(|_, bucket| !is_idle(bucket, now_ms));
        }
        if self.buckets.len() >= MAX_BUCKETS && !self.buckets.contains_key(&clients) {
            clients = QuotaEntity::default();
        }
        self.buckets.entry(clients).or_insert_with(|| new(now_ms))
    }
}

impl Quotas {
    /// Counts a new connection from an address.
    ///
    /// # Errors
    /// The time until its quota allows the next one.
    pub fn admit_connection(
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
        let spend = |bucket: &mut Bucket| bucket.spend_from(1.0, 1.0);
        let admitted = self.with_bucket((kind, own), rate, now_ms, spend);
        admitted.inspect_err(|wait| {
            let client = (kind, ClientName::Address(address.to_canonical()));
            self.throttled.lock().record(client, rate, *wait, now_ms);
        })
    }

    /// A copy of the list of recently throttled clients.
    pub fn throttled(&self, now_ms: i64) -> ThrottledClients {
        let mut throttled = self.throttled.lock();
        throttled.forget_old(now_ms);
        throttled.clone()
    }

    /// Passes the byte rate of some clients to `work`.
    fn with_byte_rate<T>(
        &self,
        (traffic, clients): (Traffic, QuotaEntity),
        now_ms: i64,
        work: impl FnOnce(&mut ByteRate) -> T,
    ) -> T {
        let mut rates = self.byte_rates[traffic as usize].lock();
        work(rates.get(clients, now_ms, ByteRate::is_idle, ByteRate::new))
    }

    /// Refills the bucket of some clients, and passes it to `work`.
    fn with_bucket<T>(
        &self,
        (kind, clients): (Kind, QuotaEntity),
        rate: f64,
        now_ms: i64,
        work: impl FnOnce(&mut Bucket) -> T,
    ) -> T {
        let mut all = self.others.lock();
        let buckets = all.entry(kind).or_default();
        let bucket = buckets.get(clients, now_ms, Bucket::is_idle, |it| kind.new_bucket(it));
        bucket.refill(rate, now_ms);
        work(bucket)
    }
}

#[cfg(test)]
mod tests {
    use super::byte_rate::OwnDebt;
    use super::*;

    fn fetch(quotas: &Quotas, id: usize, bytes: usize, rate: f64, now_ms: i64) -> Duration {
        let entity = QuotaEntity {
            client_id: Some(QuotaName::Named(id.to_string())),
            ..QuotaEntity::default()
        };
        quotas.with_byte_rate((Traffic::Fetched, entity), now_ms, |it| {
            it.fetch(&mut OwnDebt::default(), (bytes, 0), rate, now_ms)
        })
    }

    #[test]
    fn clients_that_change_their_id_all_the_time_share_a_bucket() {
        let quotas = Quotas::default();
        let of = |id| fetch(&quotas, id, 1000, 1000.0, 0);
        for id in 0..MAX_BUCKETS {
            assert_eq!(of(id), Duration::from_secs(1));
        }
        assert_eq!(of(MAX_BUCKETS), Duration::from_secs(1));
        assert_eq!(of(MAX_BUCKETS + 1), Duration::from_secs(2));
        let rates = quotas.byte_rates[Traffic::Fetched as usize].lock();
        assert_eq!(rates.buckets.len(), MAX_BUCKETS + 1);
    }

    #[test]
    fn a_client_with_a_high_quota_does_not_end_the_pauses_of_others() {
        let quotas = Quotas::default();
        for id in 0..MAX_BUCKETS {
            fetch(&quotas, id, 30_000, 1000.0, 0);
        }
        fetch(&quotas, MAX_BUCKETS, 1, 1e9, 11_000);
        assert_eq!(
            fetch(&quotas, 0, 0, 1000.0, 20_000),
            Duration::from_secs(10)
        );
    }
}
