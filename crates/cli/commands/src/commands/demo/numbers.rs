//! Which numbers were acknowledged and which were read. Lost records are found by counting.
//!
//! Each partition has its own numbers, from 0 on, and its next batch is sent after the previous one was acknowledged or failed.
//! *So when a number is read, every smaller acknowledged number that was not read is lost.*

use std::fmt;
use std::ops::Range;

/// A set of numbers, kept as ranges in order that do not touch each other.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Numbers(Vec<Range<u64>>);

impl Numbers {
    /// Adds numbers. Numbers that the set already has change nothing.
    pub fn add(&mut self, new: Range<u64>) {
        if new.is_empty() {
            return;
        }
        let first = self.0.partition_point(|range| range.end < new.start);
        let last = self.0.partition_point(|range| range.start <= new.end);
        let joined = self.0[first..last].iter().fold(new, |joined, range| {
            joined.start.min(range.start)..joined.end.max(range.end)
        });
        self.0.splice(first..last, [joined]);
    }

    /// How many there are.
    pub fn count(&self) -> u64 {
        self.0.iter().map(|range| range.end - range.start).sum()
    }

    /// The number after the largest.
    fn end(&self) -> u64 {
        self.0.last().map_or(0, |range| range.end)
    }

    /// How many of the numbers below `end` the other set lacks.
    fn missing_in(&self, others: &Self, end: u64) -> u64 {
        let shared = |a: &Range<u64>, b: &Range<u64>| {
            let end = a.end.min(b.end);
            end.saturating_sub(a.start.max(b.start))
        };
        let missing = |own: &Range<u64>| {
            let own = own.start..own.end.min(end);
            let found: u64 = others.0.iter().map(|other| shared(&own, other)).sum();
            own.end.saturating_sub(own.start) - found
        };
        self.0.iter().map(missing).sum()
    }
}

/// The numbers of one partition.
#[derive(Clone, Debug, Default)]
pub struct Ledger {
    /// Numbers that the cluster has acknowledged.
    pub acknowledged: Numbers,
    /// Numbers that were read.
    pub read: Numbers,
}

/// Counts of records by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Acknowledged.
    pub acknowledged: u64,
    /// Read.
    pub read: u64,
    /// Acknowledged, but missing when later records were read.
    pub lost: u64,
    /// Acknowledged, but not read so far: the lost ones, and those still on their way.
    pub unread: u64,
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            acknowledged,
            read,
            lost,
            ..
        } = self;
        write!(
            f,
            "{acknowledged} records acknowledged, {read} read, {lost} lost"
        )
    }
}

/// The sum over all partitions.
pub fn totals(ledgers: &[Ledger]) -> Totals {
    ledgers.iter().fold(Totals::default(), |sum, ledger| {
        let Ledger { acknowledged, read } = ledger;
        Totals {
            acknowledged: sum.acknowledged + acknowledged.count(),
            read: sum.read + read.count(),
            lost: sum.lost + acknowledged.missing_in(read, read.end()),
            unread: sum.unread + acknowledged.missing_in(read, u64::MAX),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A set made of ranges, each with its end.
    fn numbers(ranges: &[(u64, u64)]) -> Numbers {
        let mut numbers = Numbers::default();
        for &(first, end) in ranges {
            numbers.add(first..end);
        }
        numbers
    }

    #[test]
    fn ranges_that_touch_become_one() {
        assert_eq!(numbers(&[(0, 10), (10, 20)]), numbers(&[(0, 20)]));
        assert_eq!(numbers(&[(0, 10), (20, 30), (40, 50)]).0.len(), 3);
        assert_eq!(
            numbers(&[(20, 30), (40, 50), (0, 10), (5, 41)]),
            numbers(&[(0, 50)])
        );
        assert_eq!(numbers(&[(0, 10), (3, 4), (7, 7)]), numbers(&[(0, 10)]));
        assert_eq!(numbers(&[(0, 10), (20, 30)]).count(), 20);
    }

    #[test]
    fn acknowledged_numbers_that_were_skipped_are_lost() {
        let ledger = |acknowledged: &[(u64, u64)], read: &[(u64, u64)]| {
            let (acknowledged, read) = (numbers(acknowledged), numbers(read));
            let totals = totals(&[Ledger { acknowledged, read }]);
            (totals.lost, totals.unread)
        };
        // The last numbers are still on their way.
        assert_eq!(ledger(&[(0, 30)], &[(0, 20)]), (0, 10));
        // Read before its acknowledgement arrived.
        assert_eq!(ledger(&[(0, 10)], &[(0, 20)]), (0, 0));
        // Given up by the producer, and not written.
        assert_eq!(ledger(&[(0, 10), (20, 30)], &[(0, 10), (20, 30)]), (0, 0));
        assert_eq!(ledger(&[(0, 30)], &[(0, 10), (15, 25)]), (5, 10));
    }
}
