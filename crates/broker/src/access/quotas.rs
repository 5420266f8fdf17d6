//! Keeps clients within their quotas, by pausing them.

use std::collections::HashMap;
use std::time::Duration;

use dlog_security::bucket::{Bucket, MAX_PAUSE};
use dlog_security::quota::{self, QuotaEntity};
use parking_lot::Mutex;

use crate::api::Context;

/// Maximum number of buckets. Clients choose their ids, so further ones share a bucket.
const MAX_BUCKETS: usize = 10_000;

/// Bytes of a client id that select its quota. Requests may have ids of 32 KiB.
const MAX_ID_BYTES: usize = 1_000;

/// Shortest time between two searches for idle buckets, in ms.
const SWEEP_INTERVAL_MS: i64 = 1_000;

/// Seconds of its rate that a client gets with one fetch, unless a single batch is larger.
const FETCH_SECONDS: f64 = 3.0;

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
    fn key(self) -> &'static str {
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
    fn take(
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

impl Context {
    /// Counts bytes against the quota of the client. Returns how long the client has to pause before its next request.
    pub fn charge(&self, traffic: Traffic, bytes: usize) -> Duration {
        self.take(traffic, bytes)
            .map_or(Duration::ZERO, |(pause, _)| pause)
    }

    /// The most bytes that the next answer to a fetch may have. `None` while the debt of the client is larger than its longest pause:
    /// the answer must have no records then, or large batches and new connections would exceed each quota.
    pub fn fetch_allowance(&self) -> Option<usize> {
        let most = self.state.settings().clients.fetch_max_bytes as usize;
        match self.take(Traffic::Fetched, 0) {
            None => Some(most),
            Some((pause, _)) if pause >= MAX_PAUSE => None,
            Some((_, rate)) => Some(most.min((rate * FETCH_SECONDS).ceil() as usize)),
        }
    }

    /// As [`Context::charge`], with the rate. `None` for a client without a quota.
    fn take(&self, traffic: Traffic, bytes: usize) -> Option<(Duration, f64)> {
        let image = self.state.image();
        let security = image.security();
        if !security.has_quotas() || self.is_from_node() {
            return None;
        }
        let principal = self.caller().principal().to_string();
        let user = principal.strip_prefix("User:").unwrap_or(&principal);
        let rate = |entity: &QuotaEntity| {
            let value = security.quotas_of(entity)?.get(traffic.key())?;
            value.parse::<f64>().ok().filter(|rate| *rate > 0.0)
        };
        let id = self.client_id.as_deref().unwrap_or_default();
        let id = &id[..id.floor_char_boundary(MAX_ID_BYTES)];
        let (clients, rate) = quota::find(user, id, rate)?;
        let (quotas, now_ms) = (&self.state.quotas, self.state.monotonic_ms());
        Some((quotas.take((traffic, clients), bytes, rate, now_ms), rate))
    }

    /// Counts fetched bytes, and pauses the client if it is above its quota. Returns the pause in ms, for the answer.
    pub fn charge_fetched(&self, bytes: usize) -> i32 {
        let pause = self.charge(Traffic::Fetched, bytes);
        self.connection.mute(pause);
        self.connection
            .fetches
            .answered(self.state.monotonic_ms(), !pause.is_zero());
        // It is at most 15 s.
        i32::try_from(pause.as_millis()).unwrap_or(i32::MAX)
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
