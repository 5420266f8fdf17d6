//! Decides whether the logs flush often enough for a journal.

use std::time::Duration;

const WINDOW: Duration = Duration::from_secs(1);

/// The journal stays in use for this long after its last busy second.
const LINGER: Duration = Duration::from_secs(3600);

/// Counts small flushes, direct and journaled ones.
#[derive(Debug)]
pub(super) struct Demand {
    min_flushes_per_second: u64,
    window_began: Duration,
    flushes: u64,
    wanted_until: Option<Duration>,
}

impl Demand {
    pub(super) fn new(min_flushes_per_second: u64) -> Self {
        Self {
            min_flushes_per_second,
            window_began: Duration::ZERO,
            flushes: 0,
            wanted_until: None,
        }
    }

    /// Counts flushes. Returns whether the journal is wanted now, and was not before.
    pub(super) fn count(&mut self, flushes: u64, now: Duration) -> bool {
        let was_wanted = self.is_wanted(now);
        if now >= self.window_began + WINDOW {
            (self.window_began, self.flushes) = (now, 0);
        }
        self.flushes += flushes;
        if self.flushes > self.min_flushes_per_second {
            self.wanted_until = Some(now + LINGER);
        }
        !was_wanted && self.is_wanted(now)
    }

    pub(super) fn is_wanted(&self, now: Duration) -> bool {
        self.wanted_until.is_some_and(|until| now < until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_second_makes_the_journal_wanted_for_an_hour() {
        let mut demand = Demand::new(100);
        let at = Duration::from_millis;
        assert!((0..1_000).all(|step| !demand.count(1, at(step * 10))));
        assert!(!demand.count(100, at(20_000)));
        assert!(demand.count(1, at(20_999)));
        assert!(!demand.count(1, at(20_999)), "it was wanted before");
        assert!(demand.is_wanted(at(20_998) + LINGER));
        assert!(!demand.is_wanted(at(20_999) + LINGER));
    }
}
