//! Finds the quotas of a request's client, and charges them.
//!
//! *In a cluster without quotas, a charge costs one atomic load.*

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use dlog_security::bucket::Bucket;
use dlog_security::quota::{self, QuotaEntity};

use super::byte_rate::{ByteRate, Delay, OwnDebt};
use super::throttled::ClientName;
use super::{Kind, Traffic};
use crate::connection::ConnectionInfo;
use crate::state::BrokerState;

/// Bytes of a client id that select its quota. Requests may have ids of 32 KiB.
const MAX_ID_BYTES: usize = 1_000;

/// The client of one request.
#[derive(Clone, Copy)]
pub struct Account<'a> {
    state: &'a BrokerState,
    connection: &'a ConnectionInfo,
    client_id: &'a str,
}

impl<'a> Account<'a> {
    pub fn new(
        state: &'a BrokerState,
        connection: &'a ConnectionInfo,
        client_id: Option<&'a str>,
    ) -> Self {
        Self {
            state,
            connection,
            client_id: client_id.unwrap_or_default(),
        }
    }

    /// Charges a produce request. `timeout` returns the time that its client allows for it.
    pub fn charge_produced(self, bytes: usize, timeout: impl FnOnce() -> Duration) -> Delay {
        let kind = Kind::Bytes(Traffic::Produced);
        let Some((clients, rate)) = self.quota(kind) else {
            return Delay::default();
        };
        let request = (bytes, timeout());
        let delay = self.with_byte_rate(Traffic::Produced, clients, |shared, own, now_ms| {
            shared.produce(own, request, rate, now_ms)
        });
        self.record_delay(kind, rate, delay.hold + delay.pause);
        delay
    }

    /// Reverts [`Account::charge_produced`].
    pub fn refund_produced(self, delay: Delay) {
        if let Some((clients, rate)) = self.quota(Kind::Bytes(Traffic::Produced)) {
            self.with_byte_rate(Traffic::Produced, clients, |shared, _, now_ms| {
                shared.refund(delay, rate, now_ms);
            });
        }
    }

    /// Charges a fetch response, and returns the pause.
    pub(in crate::access) fn charge_fetched(self, bytes: usize) -> Duration {
        let Some((pause, rate)) = self.fetch_pause(bytes) else {
            return Duration::ZERO;
        };
        self.record_delay(Kind::Bytes(Traffic::Fetched), rate, pause);
        pause
    }

    /// Takes fetched bytes, and returns the pause and the rate. `None` for a client without that quota.
    pub(in crate::access) fn fetch_pause(self, bytes: usize) -> Option<(Duration, f64)> {
        let (clients, rate) = self.quota(Kind::Bytes(Traffic::Fetched))?;
        let mut origin = DefaultHasher::new();
        (self.connection.caller().host(), self.client_id).hash(&mut origin);
        let pause = self.with_byte_rate(Traffic::Fetched, clients, |shared, own, now_ms| {
            shared.fetch(own, (bytes, origin.finish()), rate, now_ms)
        });
        Some((pause, rate))
    }

    fn with_byte_rate<T>(
        self,
        traffic: Traffic,
        clients: QuotaEntity,
        work: impl FnOnce(&mut ByteRate, &mut OwnDebt, i64) -> T,
    ) -> T {
        let now_ms = self.state.monotonic_ms();
        let mut debts = self.connection.meter.debts.0.lock();
        let own = &mut debts.get_or_insert_default()[traffic as usize];
        let quotas = &self.state.quotas;
        quotas.with_byte_rate((traffic, clients), now_ms, |it| work(it, own, now_ms))
    }

    /// Passes the bucket and the rate of the client to `work`, if it has this quota.
    pub(in crate::access) fn with_bucket<T>(
        self,
        kind: Kind,
        work: impl FnOnce(&mut Bucket, f64) -> T,
    ) -> Option<T> {
        let (clients, rate) = self.quota(kind)?;
        let (quotas, now_ms) = (&self.state.quotas, self.state.monotonic_ms());
        Some(quotas.with_bucket((kind, clients), rate, now_ms, |bucket| work(bucket, rate)))
    }

    /// Adds the client to the list of throttled clients. Delays below a millisecond are not enforced, and do not count.
    pub(in crate::access) fn record_delay(self, kind: Kind, rate: f64, delay: Duration) {
        if delay.as_millis() > 0 {
            let client = ClientName::user(&self.user(), self.client_id);
            let now_ms = self.state.monotonic_ms();
            let mut throttled = self.state.quotas.throttled.lock();
            throttled.record((kind, client), rate, delay, now_ms);
        }
    }

    /// Returns the clients that share a quota with this one, and their rate.
    #[inline]
    fn quota(self, kind: Kind) -> Option<(QuotaEntity, f64)> {
        if !self.state.cluster.controller.has_quotas() {
            return None;
        }
        self.find_quota(kind)
    }

    fn find_quota(self, kind: Kind) -> Option<(QuotaEntity, f64)> {
        if *self.connection.caller().principal() == dlog_security::Principal::Node {
            return None;
        }
        let image = self.state.image();
        if !image.security().has_quota(kind.key()) {
            return None;
        }
        let id = &self.client_id[..self.client_id.floor_char_boundary(MAX_ID_BYTES)];
        quota::find(&self.user(), id, |it| kind.rate(image.security(), it))
    }

    fn user(self) -> String {
        let mut name = self.connection.caller().principal().to_string();
        if name.starts_with("User:") {
            name.drain(.."User:".len());
        }
        name
    }
}
