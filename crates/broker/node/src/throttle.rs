//! Limits the speed of compaction, or of replicas that catch up, in bytes a second: a decision about times, without a
//! clock.

/// Unused time that counts later, in seconds: work that was slower than allowed may be faster for this long.
const BURST_S: f64 = 0.1;

/// A limit for all work together, with the bytes for which the work still has to wait.
#[derive(Clone, Copy, Debug, Default)]
pub struct Throttle {
    /// Bytes ahead of the limit. If negative, as many bytes need no wait.
    debt: f64,
    at_ns: u64,
}

impl Throttle {
    /// Whether a speed is too high to be measured.
    fn is_no_limit(bytes_per_second: f64) -> bool {
        bytes_per_second.is_nan() || bytes_per_second >= 1e15
    }

    /// Notes `bytes` at `now_ns`, and returns how long to wait before the next ones, in ns. The limit also applies to
    /// the debt from before, which is counted in bytes. A speed that is too high to be measured is no limit, and clears
    /// the debt.
    pub fn spent(&mut self, now_ns: u64, bytes: u64, bytes_per_second: f64) -> u64 {
        let passed_s = now_ns.saturating_sub(self.at_ns) as f64 / 1e9;
        self.at_ns = self.at_ns.max(now_ns);
        if Self::is_no_limit(bytes_per_second) {
            self.debt = 0.0;
            return 0;
        }
        // One byte a second is the slowest: work must come to its end.
        let rate = bytes_per_second.max(1.0);
        self.debt = (self.debt - passed_s * rate).max(-BURST_S * rate) + bytes as f64;
        (self.debt.max(0.0) / rate * 1e9) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_holds_for_pieces_of_any_size() {
        for piece in [100, 7_000, 1_000_000] {
            let mut throttle = Throttle::default();
            let (mut now_ns, mut bytes) = (5_000_000_000, 0);
            while now_ns < 15_000_000_000 {
                now_ns += throttle.spent(now_ns, piece, 1e6) + 10_000;
                bytes += piece;
            }
            let seconds = (now_ns - 5_000_000_000) as f64 / 1e9;
            let rate = bytes as f64 / seconds;
            assert!((0.8e6..1.03e6).contains(&rate), "{piece}: {rate}");
        }
    }

    #[test]
    fn no_limit_is_no_wait() {
        let mut throttle = Throttle::default();
        for now_ns in 0..10 {
            assert_eq!(throttle.spent(now_ns, u64::MAX, f64::MAX), 0);
            assert_eq!(throttle.spent(now_ns, u64::MAX, f64::NAN), 0);
        }
        assert!(
            throttle.spent(10, 1 << 20, 0.0) > 1_000_000_000,
            "a rate of 0 is slow, not endless"
        );
    }

    #[test]
    fn a_new_rate_applies_to_earlier_bytes() {
        let mut throttle = Throttle::default();
        let slow = throttle.spent(1_000_000_000, 1 << 20, 1.0);
        assert!(slow > 1_000_000 * 1_000_000_000, "{slow}");
        let faster = throttle.spent(1_000_000_000, 0, 1e6);
        assert!(faster < 1_100_000_000, "{faster}");
    }
}
