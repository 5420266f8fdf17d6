//! Limits the warnings about a fault that hits many partitions at once.

use std::time::Duration;

use tokio::time::Instant;

/// Failures within this time after a warning get no further one.
const BURST_TIME: Duration = Duration::from_secs(30);

/// The time of the last warning.
#[derive(Debug, Default)]
pub(super) struct Burst(Option<Instant>);

impl Burst {
    /// Notes a failure, and returns whether it begins a new burst.
    pub(super) fn begins(&mut self, now: Instant) -> bool {
        let is_new = self.0.is_none_or(|began| now >= began + BURST_TIME);
        if is_new {
            self.0 = Some(now);
        }
        is_new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_failure_of_a_burst_warns() {
        let (mut burst, start) = (Burst::default(), Instant::now());
        let warns = [0, 0, 29, 30, 31].map(|at| burst.begins(start + Duration::from_secs(at)));
        assert_eq!(warns, [true, false, false, true, false]);
    }
}
