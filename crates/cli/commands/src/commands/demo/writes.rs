//! How steadily writes go on: how many there are over time, and how long they pause.
//!
//! All times are durations since the demo began, and are passed in.

use std::collections::BTreeSet;
use std::time::Duration;

/// Writes are counted in slices of this length.
pub const SLICE: Duration = Duration::from_millis(100);
const SLICES_A_SECOND: usize = 10;

/// The acknowledged batches of all partitions.
#[derive(Debug)]
pub struct Writes {
    /// Records that were acknowledged in each slice of time.
    slices: Vec<u64>,
    /// For each partition, the time of the last acknowledgement.
    last: Vec<Option<Duration>>,
    /// The longest time between two batches of a partition, since the last trouble.
    longest: Duration,
    trouble: Option<Trouble>,
}

/// An event that can delay writes, until all partitions accept writes again.
#[derive(Debug)]
struct Trouble {
    since: Duration,
    /// Partitions without an acknowledged batch that was sent after the event.
    waiting: BTreeSet<usize>,
}

fn slice(at: Duration) -> usize {
    usize::try_from(at.as_millis() / SLICE.as_millis()).unwrap_or(usize::MAX)
}

impl Writes {
    /// No writes yet.
    pub fn new(partitions: usize) -> Self {
        Self {
            slices: Vec::new(),
            last: vec![None; partitions],
            longest: Duration::ZERO,
            trouble: None,
        }
    }

    /// A batch was acknowledged.
    pub fn acknowledged(&mut self, partition: usize, records: u64, sent: Duration, now: Duration) {
        let slice = slice(now);
        if self.slices.len() <= slice {
            self.slices.resize(slice + 1, 0);
        }
        self.slices[slice] += records;
        let last = self.last[partition].replace(now);
        let pause = last.map_or(Duration::ZERO, |last| now.saturating_sub(last));
        self.longest = self.longest.max(pause);
        if let Some(trouble) = self.trouble.as_mut().filter(|one| sent > one.since) {
            trouble.waiting.remove(&partition);
        }
    }

    /// Call it after an event that can delay writes. Starts a new measurement of pauses, unless writes still wait after the
    /// previous event.
    pub fn trouble(&mut self, now: Duration) {
        if self.trouble.is_none() {
            self.longest = Duration::ZERO;
        }
        self.trouble = Some(Trouble {
            since: now,
            waiting: (0..self.last.len()).collect(),
        });
    }

    /// The longest pause after an event, returned once all partitions accept writes again. Later
    /// calls return `None`.
    pub fn take_ended_pause(&mut self) -> Option<Duration> {
        self.trouble.take_if(|trouble| trouble.waiting.is_empty())?;
        Some(self.longest)
    }

    /// Whether writes wait in some partition since the last trouble.
    pub fn is_waiting(&self) -> bool {
        self.trouble.is_some()
    }

    /// The longest pause since the last event. A pause that has not ended counts too.
    pub fn longest_pause(&self, now: Duration) -> Duration {
        let since = self.last.iter().flatten().min();
        self.longest
            .max(since.map_or(Duration::ZERO, |since| now.saturating_sub(*since)))
    }

    /// Records that were acknowledged in the last whole slices of time, the newest at the end.
    pub fn history(&self, slices: usize, now: Duration) -> Vec<u64> {
        let end = slice(now);
        let count = |slice: usize| self.slices.get(slice).copied().unwrap_or(0);
        (end.saturating_sub(slices)..end).map(count).collect()
    }

    /// Records that were acknowledged in the last second.
    pub fn in_last_second(&self, now: Duration) -> u64 {
        self.history(SLICES_A_SECOND, now).iter().sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn a_pause_ends_when_every_partition_acknowledges_later_batches() {
        let mut writes = Writes::new(2);
        writes.acknowledged(0, 1, ms(0), ms(10));
        writes.acknowledged(1, 1, ms(0), ms(500));
        writes.acknowledged(0, 1, ms(490), ms(500));
        assert_eq!(writes.longest_pause(ms(500)), ms(490));
        assert_eq!(writes.take_ended_pause(), None, "nothing was wrong");

        writes.trouble(ms(510));
        assert!(writes.is_waiting());
        assert_eq!(writes.longest_pause(ms(550)), ms(50), "measured again");
        // Sent before, and on its way when it happened.
        writes.acknowledged(0, 1, ms(505), ms(512));
        writes.acknowledged(1, 1, ms(505), ms(600));
        assert_eq!(writes.take_ended_pause(), None);
        writes.acknowledged(1, 1, ms(601), ms(610));
        assert_eq!(writes.take_ended_pause(), None);
        writes.acknowledged(0, 1, ms(513), ms(700));
        assert_eq!(writes.take_ended_pause(), Some(ms(188)));
        assert_eq!(writes.take_ended_pause(), None, "reported once");
        assert!(!writes.is_waiting());
    }

    #[test]
    fn trouble_during_a_pause_prolongs_it() {
        let mut writes = Writes::new(1);
        writes.acknowledged(0, 1, ms(0), ms(100));
        writes.trouble(ms(100));
        writes.acknowledged(0, 1, ms(100), ms(300));
        writes.trouble(ms(310));
        writes.acknowledged(0, 1, ms(320), ms(330));
        assert_eq!(writes.take_ended_pause(), Some(ms(200)));
    }

    #[test]
    fn writes_are_counted_over_time() {
        let mut writes = Writes::new(1);
        for at in [0, 50, 100, 350] {
            writes.acknowledged(0, 10, ms(at), ms(at));
        }
        assert_eq!(writes.history(3, ms(399)), [20, 10, 0]);
        assert_eq!(writes.history(3, ms(400)), [10, 0, 10]);
        assert_eq!(writes.in_last_second(ms(1_000)), 40);
        assert_eq!(writes.in_last_second(ms(1_200)), 10);
    }
}
