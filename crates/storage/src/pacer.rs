//! Spreads the background I/O of a node over time, so that a commit does not queue behind a burst.
//!
//! All background work reports its bytes, which add to a *debt* that shrinks at a fixed rate. Work with a rate limit of its own, such
//! as compaction, only reports. Work without one, such as a pass of the journal, also pauses until the debt is gone. The debt is
//! limited, so other work can slow such a job, but never starve it. A job with a deadline shortens its pauses further.

use std::time::Duration;

use parking_lot::Mutex;

use crate::threads::Threads;

/// The rate of background I/O while no deadline requires more.
const BYTES_PER_SECOND: u64 = 16 << 20;

/// Limit of the debt, as the time that repays it. A burst delays later work by no more than this.
const MAX_PAUSE: Duration = Duration::from_millis(250);

/// Paces the background I/O of one disk. [`Flusher::pacer`](crate::Flusher::pacer) returns that of its logs.
#[derive(Debug)]
pub struct Pacer {
    threads: Threads,
    /// The time at which the debt is gone.
    repaid_at: Mutex<Duration>,
}

impl Pacer {
    pub(crate) fn new(threads: Threads) -> Self {
        Self {
            threads,
            repaid_at: Mutex::default(),
        }
    }

    /// Reports background I/O.
    pub fn spend(&self, bytes: u64) {
        let now = self.threads.now();
        let mut repaid_at = self.repaid_at.lock();
        *repaid_at = with_debt(*repaid_at, now, bytes);
    }

    /// The time that work without a rate limit should wait before its next step.
    pub fn pause(&self) -> Duration {
        let now = self.threads.now();
        self.repaid_at.lock().saturating_sub(now)
    }
}

fn with_debt(repaid_at: Duration, now: Duration, bytes: u64) -> Duration {
    let added = Duration::from_micros(bytes.saturating_mul(1_000_000) / BYTES_PER_SECOND);
    (repaid_at.max(now) + added).min(now + MAX_PAUSE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_debt_adds_up_to_a_limit_and_idle_time_earns_no_credit() {
        let ms = Duration::from_millis;
        let bytes = BYTES_PER_SECOND / 8;
        assert_eq!(with_debt(ms(0), ms(9_000), bytes), ms(9_125));
        assert_eq!(with_debt(ms(9_100), ms(9_000), bytes), ms(9_225));
        assert_eq!(with_debt(ms(9_100), ms(9_000), u64::MAX), ms(9_250));
    }
}
