//! The speed limit of compaction while clients are served: a decision about counts and times, without a clock.
//!
//! Clients have priority over compaction. While they produce and fetch records, compaction runs at a configured speed;
//! after a second without clients, as fast as the disk. RocksDB's auto-tuned rate limiter has the same aim.
//!
//! Invariant: the limit lets no log grow without bound. It is at least what the appends to compacted logs need as a
//! rule, and a run over a log that fell behind nevertheless has no limit.

/// Interval at which the append rate and the settings are read, in ns.
const MEASURE_INTERVAL_NS: u64 = 100_000_000;
/// Time without requests of clients after which compaction has no limit, in ns.
const IDLE_AFTER_NS: u64 = 1_000_000_000;
/// Shortest time over which the append rate is measured, in ns.
const MIN_WINDOW_NS: u64 = 1_000_000_000;
/// Bytes that compaction reads and writes for each appended byte, and a fifth more. At the default dirty ratio of 0.5,
/// a run reads the new half of a log twice, the old one once, and writes at most all of it, which is 5 for each new
/// byte.
const BYTES_PER_APPENDED_BYTE: f64 = 6.0;
/// Speed from which a run lets the disk read ahead, in bytes a second. The operating system decides how much it reads
/// at once, and writes wait for that. A slower run has the time to read only what it needs.
const READ_AHEAD_MIN_SPEED: f64 = 200e6;

/// Whether a run that may read and write so many bytes a second lets the disk read ahead.
pub(super) fn reads_ahead(bytes_per_second: f64) -> bool {
    bytes_per_second.is_nan() || bytes_per_second >= READ_AHEAD_MIN_SPEED
}

/// Facts that tell whether a log fell behind.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Backlog {
    /// Share of its bytes that no run covered yet.
    pub(super) dirty_ratio: f64,
    /// The share from which on it is due.
    pub(super) due_ratio: f64,
    /// Whether a run covered some of it. Before the first run a log is dirty as a whole, which is no sign of a backlog.
    pub(super) was_compacted: bool,
    /// Whether the map of the last run was too small for all dirty records, so that each run covers only a part.
    pub(super) was_full: bool,
    /// Whether records are older than `max.compaction.lag.ms` allows.
    pub(super) is_overdue: bool,
}

impl Backlog {
    /// Whether a run must not wait for clients.
    pub(super) fn is_behind(&self) -> bool {
        let far = self.due_ratio + (1.0 - self.due_ratio) / 2.0;
        self.is_overdue || self.was_full || (self.was_compacted && self.dirty_ratio > far)
    }
}

#[derive(Clone, Copy, Debug)]
struct Mark {
    at_ns: u64,
    bytes: u64,
}

/// Measured append rate of compacted logs. It sets the speed of compaction.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct AppendRate {
    measured_ns: Option<u64>,
    window: Option<Mark>,
    /// Bytes a second.
    appended: f64,
}

impl AppendRate {
    /// Whether the next measurement is due.
    pub(super) fn is_due(&self, now_ns: u64) -> bool {
        self.measured_ns
            .is_none_or(|at_ns| now_ns.saturating_sub(at_ns) >= MEASURE_INTERVAL_NS)
    }

    /// Notes the number of bytes that were appended to compacted logs until now; only differences count. The time
    /// between runs counts as well, since records that came meanwhile have to be compacted too.
    pub(super) fn measure(&mut self, now_ns: u64, bytes: u64) {
        self.measured_ns = Some(now_ns);
        let mark = Mark {
            at_ns: now_ns,
            bytes,
        };
        let window = *self.window.get_or_insert(mark);
        let length_ns = now_ns.saturating_sub(window.at_ns);
        if length_ns >= MIN_WINDOW_NS {
            let bytes = bytes.saturating_sub(window.bytes);
            self.appended = bytes as f64 / (length_ns as f64 / 1e9);
            self.window = Some(mark);
        }
    }

    /// The speed that is allowed, in bytes a second. `served_ns` is when a client was last served, and `busy` the
    /// configured speed while clients are served.
    pub(super) fn bytes_per_second(&self, now_ns: u64, served_ns: Option<u64>, busy: f64) -> f64 {
        let is_busy = served_ns.is_some_and(|at_ns| now_ns.saturating_sub(at_ns) < IDLE_AFTER_NS);
        if !is_busy || busy.is_nan() {
            return f64::MAX;
        }
        busy.max(self.appended * BYTES_PER_APPENDED_BYTE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: u64 = 1_000_000_000;
    const BUSY: f64 = 5e7;

    #[test]
    fn compaction_has_a_limit_only_while_clients_are_served() {
        let append_rate = AppendRate::default();
        assert_eq!(append_rate.bytes_per_second(5 * S, None, BUSY), f64::MAX);
        let served_ns = Some(5 * S);
        assert_eq!(append_rate.bytes_per_second(5 * S, served_ns, BUSY), BUSY);
        // Threads may ask in another order than they looked at the clock.
        assert_eq!(
            append_rate.bytes_per_second(5 * S - 1, served_ns, BUSY),
            BUSY
        );
        assert_eq!(
            append_rate.bytes_per_second(6 * S - 1, served_ns, BUSY),
            BUSY
        );
        assert_eq!(
            append_rate.bytes_per_second(6 * S, served_ns, BUSY),
            f64::MAX
        );
        assert_eq!(
            append_rate.bytes_per_second(5 * S, served_ns, f64::NAN),
            f64::MAX
        );
    }

    #[test]
    fn the_limit_is_at_least_what_compacted_logs_need() {
        let mut append_rate = AppendRate::default();
        let rate = |append_rate: &AppendRate, now_ns| {
            append_rate.bytes_per_second(now_ns, Some(now_ns), BUSY)
        };
        // 20 MB/s, seen every 100 ms.
        let (mut now_ns, mut bytes) = (0, 1 << 40);
        for _ in 0..25 {
            assert!(append_rate.is_due(now_ns));
            append_rate.measure(now_ns, bytes);
            assert!(!append_rate.is_due(now_ns + 1));
            (now_ns, bytes) = (now_ns + S / 10, bytes + 2_000_000);
        }
        assert!((1.14e8..1.26e8).contains(&rate(&append_rate, now_ns)));
        // A minute without a run, and with little: the next run does not go by what was before.
        (now_ns, bytes) = (now_ns + 60 * S, bytes + 1_000_000);
        append_rate.measure(now_ns, bytes);
        assert_eq!(rate(&append_rate, now_ns), BUSY);
        // A minute with much.
        (now_ns, bytes) = (now_ns + 60 * S, bytes + 6_000_000_000);
        append_rate.measure(now_ns, bytes);
        assert!((0.594e9..0.606e9).contains(&rate(&append_rate, now_ns)));
    }

    #[test]
    fn a_log_that_fell_behind_does_not_wait_for_clients() {
        let usual = Backlog {
            dirty_ratio: 0.6,
            due_ratio: 0.5,
            was_compacted: true,
            ..Backlog::default()
        };
        assert!(!usual.is_behind());
        let (was_full, is_overdue) = (true, true);
        assert!(Backlog { was_full, ..usual }.is_behind());
        assert!(
            Backlog {
                is_overdue,
                ..usual
            }
            .is_behind()
        );
        let dirty = Backlog {
            dirty_ratio: 0.8,
            ..usual
        };
        assert!(dirty.is_behind());
        let never = Backlog {
            dirty_ratio: 1.0,
            was_compacted: false,
            ..usual
        };
        assert!(!never.is_behind());
    }

    #[test]
    fn only_fast_runs_read_ahead() {
        assert!(reads_ahead(f64::MAX) && reads_ahead(f64::NAN) && reads_ahead(4e8));
        assert!(!reads_ahead(BUSY));
    }
}
