//! The followers that fetch a partition from its leader, and the notifications for their waiting fetches.
//!
//! *A fetch is notified of a partition once, until it has checked the partition. So an append costs one atomic
//! operation for a busy follower.*

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::sync::mpsc::UnboundedSender;

use super::PartitionKey;
use super::slots::{Slot, SlotQueue};

/// A notification for the waiting fetch of a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchNotice {
    /// A partition that it fetches has changed.
    Changed(PartitionKey),
    /// The follower wants to fetch other partitions, so it needs an answer now.
    AnswerNow,
}

/// Whether the fetch was notified of a partition, and has not checked it since.
pub type Notified = Arc<AtomicBool>;

/// The partitions of a follower's session whose high watermark has advanced. Unlike a [`FetchNotice`], an entry wakes the fetch only
/// while that calls [`Commits::wait`].
#[derive(Debug, Default)]
pub struct Commits {
    slots: Mutex<SlotQueue>,
    /// Notified when `slots` gets its first entry.
    filled: Notify,
}

// `Followers` is public and unwind safe. No panic leaves the queue half changed.
impl std::panic::RefUnwindSafe for Commits {}

impl Commits {
    fn add(&self, slot: Slot) {
        let mut slots = self.slots.lock();
        let is_first = slots.is_empty();
        slots.push(slot);
        drop(slots);
        if is_first {
            self.filled.notify_one();
        }
    }

    /// Removes all entries. Read the high watermarks after this call.
    pub fn take(&self) -> Vec<Slot> {
        let mut slots = self.slots.lock();
        let mut taken = Vec::with_capacity(slots.len());
        taken.extend(std::iter::from_fn(|| slots.pop()));
        taken
    }

    /// Waits until there is an entry. Only one task may wait at a time.
    pub async fn wait(&self) {
        while self.slots.lock().is_empty() {
            self.filled.notified().await;
        }
    }
}

#[derive(Debug)]
struct Follower {
    node: i32,
    notified: Notified,
    notices: UnboundedSender<FetchNotice>,
    /// The list of its session, and the slot of the partition there.
    commits: Option<(Arc<Commits>, Slot)>,
}

/// The followers that fetch a partition.
#[derive(Debug, Default)]
pub struct Followers(Mutex<Vec<Follower>>);

impl Followers {
    /// Notifies a follower's fetch of the partition from now on. It replaces an earlier fetch of the same node.
    pub fn join(&self, node: i32, notified: Notified, notices: UnboundedSender<FetchNotice>) {
        self.join_with(node, notified, notices, None);
    }

    /// As [`Self::join`]. Each new high watermark also adds the slot to `commits`.
    pub fn join_with(
        &self,
        node: i32,
        notified: Notified,
        notices: UnboundedSender<FetchNotice>,
        commits: Option<(Arc<Commits>, Slot)>,
    ) {
        let mut followers = self.0.lock();
        followers.retain(|follower| follower.node != node);
        followers.push(Follower {
            node,
            notified,
            notices,
            commits,
        });
    }

    /// Notes for each follower that the log has a new high watermark.
    pub(super) fn committed(&self) {
        let followers = self.0.lock();
        for (commits, slot) in followers.iter().filter_map(|it| it.commits.as_ref()) {
            commits.add(*slot);
        }
    }

    /// Notifies the followers that the partition has changed.
    pub(super) fn wake(&self, partition: PartitionKey) {
        let mut followers = self.0.lock();
        // Followers whose session has ended are removed.
        followers.retain(|follower| {
            follower.notified.swap(true, Ordering::SeqCst)
                || follower
                    .notices
                    .send(FetchNotice::Changed(partition))
                    .is_ok()
        });
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::poll;
    use tokio::sync::mpsc;

    use super::*;
    use crate::partitions::Slots;

    #[tokio::test]
    async fn commits_are_listed_once_and_send_no_notice() {
        let (followers, commits) = (Followers::default(), Arc::new(Commits::default()));
        let slot = Slots::default().insert(PartitionKey::default(), ());
        let (notices, received) = mpsc::unbounded_channel();
        followers.join_with(
            2,
            Notified::default(),
            notices,
            Some((commits.clone(), slot)),
        );
        for _ in 0..2 {
            let mut waiting = pin!(commits.wait());
            assert!(poll!(&mut waiting).is_pending());
            followers.committed();
            followers.committed();
            assert!(poll!(&mut waiting).is_ready());
            assert_eq!(commits.take(), [slot]);
        }
        assert!(received.is_empty());
    }
}
