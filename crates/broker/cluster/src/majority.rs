//! Whether a majority of the voters can be reached. Without one, no metadata can be changed, and clients may get
//! outdated metadata.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// How long a majority may be missing before the node reports that it is not ready. An election takes less.
const MAX_LOSS: Duration = Duration::from_secs(10);

/// The time since when a node reaches no majority of the voters.
#[derive(Debug, Default)]
pub(crate) struct Majority {
    lost_since: Mutex<Option<Instant>>,
}

impl Majority {
    /// Notes the result of a check that began at `began`.
    pub(crate) fn note_check(&self, began: Instant, is_there: bool) {
        let mut lost_since = self.lost_since.lock();
        *lost_since = match is_there {
            true => None,
            false => lost_since.or(Some(began)),
        };
    }

    /// Whether the majority has been missing for longer than any election takes.
    pub(crate) fn is_lost(&self, now: Instant) -> bool {
        let lost_since = *self.lost_since.lock();
        lost_since.is_some_and(|since| now.saturating_duration_since(since) >= MAX_LOSS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_majority_is_lost_ten_seconds_after_the_first_look_without_one() {
        let (majority, begun) = (Majority::default(), Instant::now());
        let at = |seconds| begun + Duration::from_secs(seconds);
        majority.note_check(at(0), true);
        assert!(
            !majority.is_lost(at(60)),
            "it was reached at the last check"
        );
        majority.note_check(at(60), false);
        majority.note_check(at(67), false);
        assert!(!majority.is_lost(at(69)));
        assert!(majority.is_lost(at(70)));
        majority.note_check(at(74), true);
        assert!(!majority.is_lost(at(80)));
        majority.note_check(at(80), false);
        assert!(!majority.is_lost(at(81)), "an election");
    }
}
