//! The pauses that brokers impose for quotas (KIP-219).
//!
//! A throttled connection does not respond, like that of a dead broker. So the client remembers the pauses that responses announce. It
//! extends its time limits by them, and reports the quota if it has to give up.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use dlog_security::quota::{KEYS, MUTATION_RATE, REQUEST_PERCENTAGE};
use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::error::ClientError;

/// A call waits for a pause of up to this length, instead of failing.
const SHORT_PAUSE: Duration = Duration::from_secs(1);

/// The longest pause that a nearly full disk causes. Responses do not distinguish it from that of a quota.
const MAX_DISK_PAUSE: Duration = Duration::from_secs(5);

/// Limit of the pause that the client believes.
const MAX_ANNOUNCED_PAUSE: Duration = Duration::from_secs(300);

/// Precedes the number of seconds in the message of an exceeded quota.
const RETRY_HINT: &str = "try again in ";

/// A quota that throttles requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Quota {
    /// `producer_byte_rate`.
    Produce,
    /// `consumer_byte_rate`.
    Fetch,
    /// `request_percentage`.
    RequestTime,
    /// `controller_mutation_rate`.
    Mutations,
}

impl Quota {
    const ALL: [Self; 4] = [
        Self::Produce,
        Self::Fetch,
        Self::RequestTime,
        Self::Mutations,
    ];

    /// The name under which the quota is set.
    #[must_use]
    pub fn name(self) -> &'static str {
        let [produce, fetch] = KEYS;
        match self {
            Self::Produce => produce,
            Self::Fetch => fetch,
            Self::RequestTime => REQUEST_PERCENTAGE,
            Self::Mutations => MUTATION_RATE,
        }
    }
}

/// An exceeded quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Throttle {
    /// The quota.
    pub quota: Quota,
    /// The time after which a retry can succeed, in whole seconds.
    pub retry_after: Duration,
}

/// A pause that a response has announced.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pause {
    quota: Quota,
    length: Duration,
    pub(crate) until: Instant,
}

impl Pause {
    /// The pause for the throttle time of a response. `None` if there is none.
    pub(crate) fn announced(quota: Quota, throttle_ms: i32) -> Option<Self> {
        let throttle_ms = u64::try_from(throttle_ms).ok().filter(|ms| *ms > 0)?;
        let length = Duration::from_millis(throttle_ms).min(MAX_ANNOUNCED_PAUSE);
        Some(Self {
            quota,
            length,
            until: Instant::now() + length,
        })
    }

    fn remaining(self) -> Duration {
        self.until.saturating_duration_since(Instant::now())
    }

    /// Whether a new call should not wait for the rest of it.
    pub(crate) fn is_long(self) -> bool {
        self.remaining() > SHORT_PAUSE
    }

    /// Whether it rejects the further calls of its user: it is long, and only a quota can have caused it.
    pub(crate) fn rejects_calls(self) -> bool {
        self.is_long() && self.other_causes().is_none()
    }

    /// What else can cause a pause of this length after such a request.
    fn other_causes(self) -> Option<&'static str> {
        match self.quota {
            Quota::Produce if self.length <= SHORT_PAUSE => {
                Some("request_percentage or a nearly full disk")
            }
            Quota::Produce if self.length <= MAX_DISK_PAUSE => Some("a nearly full disk"),
            Quota::Fetch if self.length <= SHORT_PAUSE => Some(REQUEST_PERCENTAGE),
            _ => None,
        }
    }

    pub(crate) fn error(self) -> ClientError {
        ClientError::Refused {
            what: "the client is throttled".to_owned(),
            code: ResponseError::ThrottlingQuotaExceeded.code(),
            message: Some(self.to_string()),
        }
    }
}

impl fmt::Display for Pause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "it has exceeded the quota {}", self.quota.name())?;
        if let Some(causes) = self.other_causes() {
            write!(f, ", unless the cause is {causes}")?;
        }
        write!(f, "; {RETRY_HINT}{} s", self.remaining().as_secs() + 1)
    }
}

/// The long pauses of the users of a pool. A user's clients share their quotas, so the pause of one applies to all.
#[derive(Debug, Default)]
pub(crate) struct UserPauses(Mutex<BTreeMap<(String, Quota), Pause>>);

impl UserPauses {
    pub(crate) fn record(&self, principal: &str, pause: Pause) {
        if !pause.rejects_calls() {
            return;
        }
        let mut pauses = self.0.lock();
        pauses.retain(|_, it| it.is_long());
        let known = pauses
            .entry((principal.to_owned(), pause.quota))
            .or_insert(pause);
        known.until = known.until.max(pause.until);
    }

    pub(crate) fn get(&self, principal: &str, quota: Quota) -> Option<Pause> {
        let pauses = self.0.lock();
        if pauses.is_empty() {
            return None;
        }
        let pause = pauses.get(&(principal.to_owned(), quota));
        pause.copied().filter(|it| it.is_long())
    }
}

impl ClientError {
    /// The quota that caused this error, and the time to wait. `None` for other errors, and if the message lacks these details,
    /// as Apache Kafka's does.
    #[must_use]
    #[doc(hidden)]
    pub fn throttle(&self) -> Option<Throttle> {
        let message = match self {
            Self::Uncertain { source, .. } => return source.throttle(),
            Self::Refused { code, message, .. }
                if *code == ResponseError::ThrottlingQuotaExceeded.code() =>
            {
                message.as_deref()?
            }
            _ => return None,
        };
        // The details are in the message, because the protocol and this released type have no fields for them.
        let mut quotas = Quota::ALL.into_iter();
        let quota = quotas.find(|it| message.contains(it.name()))?;
        let (_, seconds) = message.strip_suffix(" s")?.rsplit_once(RETRY_HINT)?;
        let seconds: u32 = seconds.parse().ok()?;
        Some(Throttle {
            quota,
            retry_after: Duration::from_secs(seconds.into()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pause(quota: Quota, throttle_ms: i32) -> Pause {
        Pause::announced(quota, throttle_ms).unwrap()
    }

    #[test]
    fn an_error_reports_its_quota_and_the_time_to_wait() {
        for quota in Quota::ALL {
            for throttle_ms in [1, 3_000, 29_900] {
                let error = ClientError::Uncertain {
                    what: "produce".to_owned(),
                    source: Box::new(pause(quota, throttle_ms).error()),
                };
                let throttle = error.throttle().unwrap();
                assert_eq!(throttle.quota, quota, "{error}");
                let most = u64::try_from(throttle_ms).unwrap() / 1000 + 1;
                let seconds = throttle.retry_after.as_secs();
                assert!((most.div_ceil(2)..=most).contains(&seconds), "{error}");
            }
        }
    }

    #[test]
    fn other_messages_report_no_quota() {
        for (code, message) in [
            (89, None),
            (89, Some("The throttling quota has been exceeded.")),
            (89, Some("producer_byte_rate: try again in -1 s")),
            (7, Some("producer_byte_rate: try again in 1 s")),
        ] {
            let error = ClientError::check(code, String::new, message).unwrap_err();
            assert_eq!(error.throttle(), None, "{error}");
        }
    }

    #[test]
    fn only_a_long_pause_of_a_quota_rejects_the_calls_of_its_user() {
        assert!(Pause::announced(Quota::Fetch, 0).is_none());
        assert!(Pause::announced(Quota::Fetch, -1).is_none());
        let pauses = UserPauses::default();
        pauses.record("User:ada", pause(Quota::Fetch, 15_000));
        pauses.record("User:ada", pause(Quota::Produce, 5_000));
        pauses.record("User:bob", pause(Quota::Fetch, 1_000));
        assert!(pauses.get("User:ada", Quota::Fetch).is_some());
        assert!(pauses.get("User:ada", Quota::Produce).is_none());
        assert!(pauses.get("User:bob", Quota::Fetch).is_none());
    }
}
