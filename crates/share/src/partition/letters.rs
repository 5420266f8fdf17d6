//! The records that wait for their dead letters (KIP-1191).
//!
//! *The state archiving is committed before the letter is written, and archived after it.* So a new leader may repeat a letter, and
//! never misses one.

use super::SharePartition;
use super::runs::{Outcome, RunState};
use crate::state::Cause;

/// Consecutive offsets that wait for their dead letters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Letters {
    /// First offset.
    pub first: i64,
    /// Last offset, inclusive.
    pub last: i64,
    /// Their delivery count.
    pub deliveries: u16,
    /// The reason why they were given up.
    pub cause: Cause,
}

impl SharePartition {
    /// Whether a record waits for its dead letter.
    pub fn has_letters(&self) -> bool {
        self.runs.tally().archiving > 0
    }

    /// The ranges that wait for dead letters, ascending.
    pub fn letters(&self) -> impl Iterator<Item = Letters> {
        let mut left = self.runs.tally().archiving;
        let runs = self.runs.iter().map_while(move |(first, run)| {
            let RunState::Archiving(cause) = run.state else {
                return (left > 0).then_some(None);
            };
            left -= run.last - first + 1;
            Some(Some(Letters {
                first,
                last: run.last,
                deliveries: run.deliveries,
                cause,
            }))
        });
        runs.flatten()
    }

    /// Finishes the offsets in `first..=last` that wait for their letters: these are written, or not needed.
    pub fn archive(&mut self, first: i64, last: i64) {
        let is_archiving = |state: &RunState| matches!(state, RunState::Archiving(_));
        for (first, last) in self.runs.find(first, last, is_archiving) {
            self.begin_change(first, last, |_| Outcome::Done);
        }
    }
}
