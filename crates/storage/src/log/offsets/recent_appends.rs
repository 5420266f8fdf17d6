//! Decides which records were appended so recently that reads do not verify them again.
//!
//! Their checksums were verified or computed for the append, and they are still in a write buffer or the page cache.

/// A record counts as recent for at least this time, and for less than twice this time.
const PERIOD_MS: u64 = 2_000;

/// The first append of a period.
#[derive(Clone, Copy, Debug)]
struct PeriodStart {
    offset: i64,
    at_ms: i64,
}

/// The last two periods with appends, the older one first. It must not outlive a truncation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RecentAppends([PeriodStart; 2]);

impl RecentAppends {
    pub(super) const NONE: Self = Self(
        [PeriodStart {
            offset: i64::MAX,
            at_ms: i64::MIN,
        }; 2],
    );

    /// Notes an append at the log end `offset`.
    pub(super) fn note(&mut self, offset: i64, at_ms: i64) {
        let [_, current] = self.0;
        if at_ms.abs_diff(current.at_ms) >= PERIOD_MS {
            self.0 = [current, PeriodStart { offset, at_ms }];
        }
    }

    /// Whether all records from `offset` on are recent. A jump of the clock in either direction makes them old.
    pub(crate) fn contains(&self, offset: i64, now_ms: i64) -> bool {
        self.0
            .iter()
            .any(|start| start.offset <= offset && now_ms.abs_diff(start.at_ms) < 2 * PERIOD_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_recent_for_one_to_two_periods() {
        let period_ms = PERIOD_MS as i64;
        for interval_ms in [7, period_ms - 1, period_ms, 3 * period_ms] {
            let mut recent = RecentAppends::NONE;
            for last in 10..1000 {
                recent.note(last, last * interval_ms);
                let now_ms = (last + 1) * interval_ms - 1;
                assert!(!recent.contains(9, now_ms), "it was not appended");
                assert!(!recent.contains(last, now_ms - 9 * period_ms));
                for offset in 10..=last {
                    let age_ms = now_ms - offset * interval_ms;
                    let is_recent = recent.contains(offset, now_ms);
                    assert!(is_recent || age_ms > period_ms);
                    assert!(!is_recent || age_ms < 2 * period_ms);
                }
            }
        }
    }
}
