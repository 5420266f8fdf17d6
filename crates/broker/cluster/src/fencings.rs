//! The times at which this node, as the controller, lost the nodes that it has fenced. The metadata do not have them.

use std::collections::VecDeque;

use dlog_view::events::Fencing;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Number of fencings that are kept.
const MAX_FENCINGS: usize = 100;

/// The last fencings, each with the time at which it was noted.
#[derive(Debug, Default)]
pub struct Fencings(Mutex<VecDeque<(Fencing, Instant)>>);

impl Fencings {
    /// Notes a fencing whose time counts from `at`.
    pub(super) fn note(&self, fencing: Fencing, at: Instant) {
        let mut all = self.0.lock();
        if all.len() == MAX_FENCINGS {
            all.pop_front();
        }
        all.push_back((fencing, at));
    }

    /// All of them, with times that count from now.
    pub fn list(&self) -> Vec<Fencing> {
        let all = self.0.lock();
        let aged = |(fencing, at): &(Fencing, Instant)| Fencing {
            since_ms: fencing.since_ms - at.elapsed().as_millis() as i64,
            ..*fencing
        };
        all.iter().map(aged).collect()
    }
}
