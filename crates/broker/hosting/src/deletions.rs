//! The folders that wait to be removed. The upkeep thread removes them.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use dlog_metadata::TopicImage;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Folders that wait to be removed.
#[derive(Clone, Debug)]
pub(crate) enum Leftover {
    /// The folders of a topic, from this partition on.
    Topic(Arc<TopicImage>, usize),
    /// A folder that the metadata do not remember.
    Folder(PathBuf),
}

/// All folders that wait to be removed, by the time of their removal.
#[derive(Debug, Default)]
pub struct Deletions(Mutex<Waiting>);

#[derive(Debug, Default)]
struct Waiting {
    /// The number keeps equal times apart.
    due: BTreeMap<(Instant, u64), Leftover>,
    count: u64,
}

impl Deletions {
    pub(crate) fn add(&self, at: Instant, leftover: Leftover) {
        let mut waiting = self.0.lock();
        let same = |other: &Leftover| match (other, &leftover) {
            (Leftover::Topic(one, _), Leftover::Topic(other, _)) => one.id == other.id,
            _ => false,
        };
        if waiting.due.values().any(same) {
            return;
        }
        waiting.count += 1;
        let key = (at, waiting.count);
        waiting.due.insert(key, leftover);
    }

    /// The time when the next folder is removed.
    pub fn next_due(&self) -> Option<Instant> {
        let waiting = self.0.lock();
        waiting.due.first_key_value().map(|((at, _), _)| *at)
    }

    /// Makes the removal of all waiting folders due now: the disk needs the space.
    pub fn hurry(&self) {
        let now = Instant::now();
        let mut waiting = self.0.lock();
        let due = std::mem::take(&mut waiting.due);
        let hurried = due
            .into_iter()
            .map(|((at, n), left)| ((at.min(now), n), left));
        waiting.due.extend(hurried);
    }

    pub(crate) fn take_due(&self) -> Option<Leftover> {
        let mut waiting = self.0.lock();
        let first = waiting.due.first_entry()?;
        (first.key().0 <= Instant::now()).then(|| first.remove())
    }
}
