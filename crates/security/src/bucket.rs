//! The amount that clients with a common quota have left: bytes, time, partitions or connections.

use std::time::Duration;

/// How many seconds of its rate an idle client saves up.
const SAVED_S: f64 = 10.0;

/// Longest pause for one request. Clients give up on a request after 30 s.
pub const MAX_PAUSE: Duration = Duration::from_secs(15);

/// The longest time that Kafka's protocol can name, in seconds.
const MAX_DEBT_S: f64 = i32::MAX as f64 / 1000.0;

/// A balance that grows with the rate of a quota.
///
/// A request may take more than there is. The client then pauses until the debt is paid, at most [`MAX_PAUSE`]; its next
/// requests pay the rest.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Bucket {
    /// Negative while there is a debt.
    balance: f64,
    since_ms: i64,
    /// The rate at the last request, per second.
    rate: f64,
    /// The highest balance, in seconds of the rate.
    saved_s: f64,
}

impl Bucket {
    /// A bucket without savings, so that a client stays within its rate from the beginning.
    #[must_use]
    pub fn new(now_ms: i64) -> Self {
        Self {
            balance: 0.0,
            since_ms: now_ms,
            rate: 0.0,
            saved_s: SAVED_S,
        }
    }

    /// A bucket that begins with all its savings: this many seconds of its rate.
    #[must_use]
    pub fn full(saved_s: f64, now_ms: i64) -> Self {
        Self {
            balance: f64::MAX,
            saved_s,
            ..Self::new(now_ms)
        }
    }

    /// Takes bytes at a rate, in bytes per second. Returns how long the client has to pause.
    pub fn take(&mut self, bytes: usize, rate: f64, now_ms: i64) -> Duration {
        self.refill(rate, now_ms);
        self.spend(bytes as f64).min(MAX_PAUSE)
    }

    /// Adds the amount for the time since the last call.
    pub fn refill(&mut self, rate: f64, now_ms: i64) {
        self.rate = rate;
        self.balance = self.balance_at(now_ms).min(self.saved_s * rate);
        self.since_ms = self.since_ms.max(now_ms);
    }

    /// Takes an amount. Returns the time until the debt is paid.
    pub fn spend(&mut self, amount: f64) -> Duration {
        self.balance -= amount;
        self.time_until(0.0)
    }

    /// Takes an amount if the balance is at least `needed`.
    ///
    /// # Errors
    /// The time until the balance reaches that.
    pub fn spend_from(&mut self, needed: f64, amount: f64) -> Result<(), Duration> {
        if self.balance < needed {
            return Err(self.time_until(needed));
        }
        self.balance -= amount;
        Ok(())
    }

    fn time_until(&self, amount: f64) -> Duration {
        if self.balance >= amount {
            return Duration::ZERO;
        }
        Duration::from_secs_f64(((amount - self.balance) / self.rate).min(MAX_DEBT_S))
    }

    /// Limits the debt to the size of the savings.
    pub fn limit_debt(&mut self) {
        self.forgive_beyond(self.saved_s * self.rate);
    }

    /// Limits the debt to this amount.
    #[doc(hidden)]
    pub fn forgive_beyond(&mut self, amount: f64) {
        self.balance = self.balance.max(-amount);
    }

    /// Whether the bucket is the same as a new one, or better.
    #[must_use]
    pub fn is_idle(&self, now_ms: i64) -> bool {
        self.balance_at(now_ms) >= self.saved_s * self.rate
    }

    fn balance_at(&self, now_ms: i64) -> f64 {
        self.balance + (now_ms - self.since_ms).max(0) as f64 / 1000.0 * self.rate
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The bytes of a client that sends requests as fast as it may, for a minute.
    fn in_a_minute(request: usize, rate: f64) -> f64 {
        let (mut bucket, mut now_ms, mut sent) = (Bucket::new(0), 0, 0);
        while now_ms < 60_000 {
            let pause = bucket.take(request, rate, now_ms);
            sent += request;
            now_ms += i64::try_from(pause.as_millis()).unwrap().max(1);
        }
        sent as f64 / 60.0 / rate
    }

    #[test]
    fn a_busy_client_stays_within_its_rate() {
        for request in [100, 10_000, 100_000, 400_000] {
            let ratio = in_a_minute(request, 100_000.0);
            assert!((0.9..1.1).contains(&ratio), "{request}: {ratio}");
        }
    }

    #[test]
    fn a_debt_beyond_the_longest_pause_is_paid_later() {
        let mut bucket = Bucket::new(0);
        assert_eq!(bucket.take(30_000, 1000.0, 0), MAX_PAUSE);
        assert_eq!(bucket.take(0, 1000.0, 15_000), MAX_PAUSE);
        assert_eq!(bucket.take(0, 1000.0, 30_000), Duration::ZERO);
    }

    #[test]
    fn an_idle_client_saves_ten_seconds() {
        let mut bucket = Bucket::new(0);
        bucket.take(0, 1000.0, 0);
        assert!(!bucket.is_idle(9_999));
        assert!(bucket.is_idle(10_000));
        assert_eq!(bucket.take(10_000, 1000.0, 3_600_000), Duration::ZERO);
        assert_eq!(
            bucket.take(1_000, 1000.0, 3_600_000),
            Duration::from_secs(1)
        );
        // The clock never goes back, but a caller may be late.
        assert_eq!(bucket.take(0, 1000.0, 0), Duration::from_secs(1));
    }
}
