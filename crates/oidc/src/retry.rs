//! The time limits of requests to a provider, and the schedule of their retries. Pure.

use std::time::Duration;

/// Time limit of a response, unless [`RetryPolicy::read_timeout`] is set.
const DEFAULT_READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Shortest pause before a retry, so that a backoff of 0 cannot flood the provider.
const MIN_BACKOFF: Duration = Duration::from_millis(1);

/// How requests are limited and retried. The fields and their defaults follow Kafka's `sasl.login.*` settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RetryPolicy {
    /// The pause before the first retry. It doubles after each one.
    pub backoff: Duration,
    /// The time after the first attempt within which retries begin. Kafka's clients use `sasl.login.retry.backoff.max.ms` in this
    /// way, although its documentation describes a limit for one pause.
    pub retry_for: Duration,
    /// Time limit for establishing a connection. By default, connecting counts against the read timeout.
    pub connect_timeout: Option<Duration>,
    /// Time limit for the complete response; 5 s by default.
    pub read_timeout: Option<Duration>,
}

impl Default for RetryPolicy {
    fn default() -> Self {
        Self {
            backoff: Duration::from_millis(100),
            retry_for: Duration::from_secs(10),
            connect_timeout: None,
            read_timeout: None,
        }
    }
}

impl RetryPolicy {
    /// The same time limits, with a single attempt.
    #[must_use]
    pub fn without_retries(self) -> Self {
        Self {
            retry_for: Duration::ZERO,
            ..self
        }
    }

    /// Time limit of one attempt, up to the last byte of its response.
    pub(crate) fn attempt_timeout(&self) -> Duration {
        let read = self.read_timeout.unwrap_or(DEFAULT_READ_TIMEOUT);
        read.saturating_add(self.connect_timeout.unwrap_or_default())
    }

    /// The pause before the next attempt, or `None` if there is none. `retry_after` is the shortest pause that the provider accepts.
    pub(crate) fn pause(
        &self,
        retries: u32,
        elapsed: Duration,
        retry_after: Duration,
    ) -> Option<Duration> {
        let left = self.retry_for.saturating_sub(elapsed);
        let factor = 2_u32.saturating_pow(retries);
        let backoff = self.backoff.max(MIN_BACKOFF).saturating_mul(factor);
        (retry_after < left).then(|| backoff.clamp(retry_after, left))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_until_the_time_is_over_and_respect_retry_after() {
        let (policy, ms) = (RetryPolicy::default(), Duration::from_millis);
        for (retries, elapsed_ms, retry_after_ms, expected_ms) in [
            (0, 0, 0, Some(100)),
            (3, 700, 0, Some(800)),
            (6, 6300, 0, Some(3700)),
            (u32::MAX, 0, 0, Some(10_000)),
            (7, 10_000, 0, None),
            (0, 0, 2000, Some(2000)),
            (0, 9000, 2000, None),
        ] {
            let pause = policy.pause(retries, ms(elapsed_ms), ms(retry_after_ms));
            assert_eq!(pause, expected_ms.map(ms), "{retries} {elapsed_ms}");
        }
        assert_eq!(policy.without_retries().pause(0, ms(0), ms(0)), None);
    }
}
