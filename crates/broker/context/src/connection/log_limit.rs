//! Limits the log lines that clients can cause without a login, so that a flood of connections does not fill the disk.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Most lines of one kind in an interval.
const MAX_LINES: u32 = 100;
const INTERVAL: Duration = Duration::from_secs(10);

/// Counts the lines of one kind: the start of the current interval, and the lines in it.
#[derive(Debug, Default)]
pub struct LogLimit(Mutex<Option<(Instant, u32)>>);

impl LogLimit {
    /// Whether another line may be logged now.
    pub fn is_due(&self) -> bool {
        self.is_due_at(Instant::now())
    }

    fn is_due_at(&self, now: Instant) -> bool {
        let mut current = self.0.lock();
        current.take_if(|(start, _)| now >= *start + INTERVAL);
        let (_, lines) = current.get_or_insert((now, 0));
        *lines = lines.saturating_add(1);
        *lines <= MAX_LINES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_interval_has_a_limited_number_of_lines() {
        let (limit, start) = (LogLimit::default(), Instant::now());
        let lines = |at| (0..1000).filter(|_| limit.is_due_at(at)).count();
        assert_eq!(lines(start), 100);
        assert_eq!(lines(start + INTERVAL / 2), 0);
        assert_eq!(lines(start + INTERVAL), 100);
    }
}
