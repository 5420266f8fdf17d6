//! The fetch sessions of followers.
//!
//! A session may have very many partitions, of which few are busy. So partitions notify the session of changes, and an answer
//! looks only at those. *An append after a look notifies the session again.* So a follower that asks for the end which the
//! last look saw causes no further look.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use dlog_broker_node::partitions::{
    Commits, FetchNotice, Notified, PartitionKey, Slot, SlotQueue, Slots,
};
use dlog_storage::ReadLimit;
use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::time::Instant;

use super::held_files::HeldFiles;
use super::read::{FetchedPartition, Target};
use super::wanted::{TopicKey, Wanted};
use crate::replication::stream::MAX_CONTINUED_BYTES;
use crate::replication::{Compacted, Side};
use crate::state::HostState;

/// The sessions of followers, by their nodes.
#[derive(Debug, Default)]
pub struct FollowerSessions(Mutex<BTreeMap<i32, SessionEntry>>);

#[derive(Debug)]
struct SessionEntry {
    id: i32,
    session: Arc<tokio::sync::Mutex<Session>>,
}

/// The session of a follower.
#[derive(Debug)]
pub struct Session {
    pub node: i32,
    /// Epoch of the next request.
    pub epoch: i32,
    copied: Slots<CopiedPartition>,
    /// The partitions to look at, the one that waits longest first.
    ready: SlotQueue,
    /// The partitions with records in the last answer.
    sent: Vec<Slot>,
    commits: Arc<Commits>,
    /// Answers with records leave out `commits` until this time.
    pub next_commits: Instant,
    pub news: UnboundedReceiver<FetchNotice>,
    tell: UnboundedSender<FetchNotice>,
    pub answer_now: bool,
}

/// A fetch of a follower that needs a further response.
#[derive(Debug)]
pub struct FollowerFetch {
    pub session: OwnedMutexGuard<Session>,
    pub session_id: i32,
    pub max_bytes: usize,
    /// The longest wait for each response.
    pub max_wait: Duration,
    /// The number of responses that may follow the next one.
    pub credits: usize,
}

/// A partition that a follower copies.
#[derive(Debug)]
struct CopiedPartition {
    key: PartitionKey,
    target: Target,
    told: Notified,
    /// The end of the log at the last look.
    seen_end: i64,
    /// Whether the records of the last look presumably reach `seen_end`. They do not if a segment ends before it.
    has_read_to_end: bool,
    /// The throttle of replication allows no more records of the partition until then.
    throttled_until: Option<Instant>,
    /// The next answer must contain the partition, even if nothing has changed.
    must_send: bool,
    /// The offsets that were sent to the follower last.
    high_watermark: i64,
    starts: (i64, Option<i64>),
}

impl FollowerSessions {
    /// The session of a request, and its id. Epoch 0 begins a new session, which ends an earlier one of the node.
    pub fn find(
        &self,
        state: &HostState,
        node: i32,
        (id, epoch): (i32, i32),
    ) -> Result<(i32, Arc<tokio::sync::Mutex<Session>>), ResponseError> {
        let mut sessions = self.0.lock();
        if epoch != 0 {
            let known = sessions.get(&node).filter(|known| known.id == id);
            let known = known.ok_or(ResponseError::FetchSessionIdNotFound)?;
            return Ok((id, known.session.clone()));
        }
        if state.image().broker(node).is_none() {
            return Err(ResponseError::ReplicaNotAvailable);
        }
        let (tell, news) = mpsc::unbounded_channel();
        let random = state.random.uuid().as_u128() as u32;
        let id = i32::try_from(random >> 1).unwrap_or(1).max(1);
        let session = Session {
            node,
            epoch: 0,
            copied: Slots::default(),
            ready: SlotQueue::default(),
            sent: Vec::new(),
            commits: Arc::default(),
            next_commits: Instant::now(),
            news,
            tell: tell.clone(),
            answer_now: false,
        };
        let session = Arc::new(tokio::sync::Mutex::new(session));
        let known = SessionEntry {
            id,
            session: session.clone(),
        };
        state.replication.session_begins(node, tell);
        sessions.insert(node, known);
        Ok((id, session))
    }
}

impl Session {
    pub fn forget(&mut self, (topic, index): &(TopicKey, i32)) {
        if let TopicKey::Id(id) = topic {
            self.copied.remove((*id, *index));
        }
    }

    /// The follower asks for a partition from an offset on.
    pub fn want(&mut self, state: &HostState, wanted: Wanted) {
        // Followers name topics by their ids.
        let TopicKey::Id(id) = wanted.topic else {
            return;
        };
        let key = (id, wanted.index);
        // After an error the partition is looked up again: it may be on this node by now, or have been replaced.
        if let Some((slot, copied)) = self.copied.find(key)
            && !copied.must_send
            && copied.target.wanted.current_leader_epoch == wanted.current_leader_epoch
        {
            // A stream has advanced the offset already.
            let is_expected = copied.has_more() || copied.target.wanted.reads_like(&wanted);
            let has_caught_up = is_expected && wanted.offset == copied.seen_end;
            copied.target.wanted = wanted;
            if !has_caught_up {
                self.ready.push(slot);
            }
            return;
        }
        let copied = CopiedPartition {
            key,
            target: Target::of_replica(state, &wanted, self.node),
            told: Notified::default(),
            seen_end: -1,
            has_read_to_end: false,
            throttled_until: None,
            must_send: true,
            high_watermark: -1,
            starts: (-1, None),
        };
        let slot = self.copied.insert(key, copied);
        self.subscribe(slot);
        self.ready.push(slot);
    }

    /// Has a partition notify this session of its changes.
    fn subscribe(&self, slot: Slot) {
        if let Some(copied) = self.copied.get(slot)
            && let Some(partition) = copied.target.partition()
        {
            let (told, tell) = (copied.told.clone(), self.tell.clone());
            let commits = Some((self.commits.clone(), slot));
            partition
                .followers()
                .join_with(self.node, told, tell, commits);
        }
    }

    /// Queues the partitions of the last answer in which the follower still lacks records. Records are sent again unless it has
    /// asked for the offset after them.
    pub fn queue_unfinished(&mut self) {
        for slot in self.sent.drain(..) {
            if self.copied.get(slot).is_some_and(CopiedPartition::has_more) {
                self.ready.push(slot);
            }
        }
    }

    /// Waits for a notice, or also for a new high watermark. Dropping the future loses nothing.
    pub async fn changed(&mut self, with_commits: bool) {
        let news = tokio::select! {
            biased;
            // The channel stays open, because the session has a sender.
            news = self.news.recv() => news,
            () = self.commits.wait(), if with_commits => None,
        };
        if let Some(news) = news {
            self.apply_news(news);
        }
    }

    pub fn apply_news(&mut self, news: FetchNotice) {
        match news {
            FetchNotice::Changed(key) => {
                if let Some((slot, _)) = self.copied.find(key) {
                    self.ready.push(slot);
                }
            }
            FetchNotice::AnswerNow => self.answer_now = true,
        }
    }

    pub fn is_far_behind(&self) -> bool {
        let mut ready = self.ready.iter().filter_map(|slot| self.copied.get(slot));
        ready.any(|copied| copied.target.is_far_behind())
    }

    /// Looks at the partitions that have changed. Returns the results that the follower needs.
    pub fn look(&mut self, state: &HostState, max_bytes: usize) -> Vec<FetchedPartition> {
        let (mut results, mut bytes) = (Vec::with_capacity(self.ready.len()), 0);
        let (mut postponed, mut files) = (Vec::new(), HeldFiles::default());
        while (bytes < max_bytes || bytes == 0)
            && !files.is_at_limit()
            && let Some(slot) = self.ready.pop()
        {
            let Some(copied) = self.copied.get_mut(slot) else {
                continue;
            };
            let is_in_sync = copied.is_in_sync(self.node);
            if !is_in_sync && !copied.must_send && copied.throttle(state, &self.tell) {
                continue;
            }
            let looked = copied.look(max_bytes - bytes, bytes == 0);
            files.add(&looked.records, &*state.env.disk);
            let len = looked.size_bytes();
            bytes += len;
            if !is_in_sync {
                state.replication.transferred(Side::Leader, copied.key, len);
            }
            if copied.is_news(&looked) {
                results.push(looked);
            }
            if len > 0 {
                self.sent.push(slot);
            } else if copied.has_more() {
                // Its next batch does not fit into this answer.
                postponed.push(slot);
            }
        }
        for slot in postponed {
            self.ready.push(slot);
        }
        results
    }

    /// Verifies the records in the results of [`Self::look`]. Blocks on the disk.
    pub fn verify(&mut self, results: &mut [FetchedPartition]) {
        for looked in results.iter_mut().filter(|it| it.is_unverified()) {
            let located_bytes = looked.size_bytes();
            looked.verify();
            if let TopicKey::Id(id) = looked.topic
                && let Some((_, copied)) = self.copied.find((id, looked.index))
            {
                copied.has_read_to_end &= looked.size_bytes() == located_bytes;
                if let Some(error) = looked.error {
                    copied.target.release(error);
                    copied.must_send = true;
                }
            }
        }
    }

    /// Continues after these results as if the follower had asked for their ends, and notes those in them. Returns `false`, and
    /// changes nothing, if only the follower can say how to continue.
    pub fn advance(&mut self, results: &mut [FetchedPartition]) -> bool {
        let bytes: usize = results.iter().map(FetchedPartition::size_bytes).sum();
        let is_plain =
            |it: &FetchedPartition| !it.is_urgent() && it.compacted == Compacted::default();
        let is_complete = |slot: &Slot| self.copied.get(*slot).is_some_and(|it| it.has_read_to_end);
        if bytes > MAX_CONTINUED_BYTES
            || !results.iter().all(is_plain)
            || !self.sent.iter().all(is_complete)
        {
            return false;
        }
        let with_records = results.iter_mut().filter(|it| it.size_bytes() > 0);
        for (looked, slot) in with_records.zip(self.sent.drain(..)) {
            if let Some(copied) = self.copied.get_mut(slot) {
                debug_assert_eq!(looked.index, copied.key.1, "`sent` has another order");
                looked.next_offset = Some(copied.advance());
            }
        }
        true
    }

    /// Adds the partitions whose high watermark has advanced since the follower got it.
    pub fn add_committed(&mut self, results: &mut Vec<FetchedPartition>) {
        let slots = self.commits.take();
        results.reserve(slots.len());
        for slot in slots {
            // A result without an error tells the follower that its log agrees. With `must_send`, only a look can tell that.
            if let Some(copied) = self.copied.get_mut(slot)
                && !copied.must_send
                && copied.committed() > copied.high_watermark
                && let Some(offsets) = copied.target.offsets_for_replica()
            {
                copied.high_watermark = offsets.high_watermark;
                results.push(offsets);
            }
        }
    }
}

impl CopiedPartition {
    fn look(&mut self, max_bytes: usize, is_first: bool) -> FetchedPartition {
        // This comes first, so that changes from here on notify the session again. Unlike a store, a swap also makes the changes
        // visible that found the flag set.
        self.told.swap(false, Ordering::SeqCst);
        let end_before = self.log_end();
        let looked = self.target.look(None, max_bytes, is_first, ReadLimit::End);
        if let Some(error) = looked.error {
            self.target.release(error);
        }
        self.seen_end = self.log_end();
        let limit = max_bytes.min(self.target.wanted.max_bytes);
        self.has_read_to_end = end_before == self.seen_end && looked.size_bytes() < limit;
        looked
    }

    /// Asks for the end of the last look, and returns it.
    fn advance(&mut self) -> i64 {
        let log = self.target.partition().and_then(|one| one.log().ok());
        let last_epoch = log.and_then(|log| log.epoch_at(self.seen_end - 1));
        self.target.wanted.last_fetched_epoch = last_epoch.unwrap_or(-1);
        self.target.wanted.offset = self.seen_end;
        self.seen_end
    }

    /// Whether the last look succeeded, and saw records at the offset that the follower asks for.
    fn has_more(&self) -> bool {
        !self.must_send && self.seen_end > self.target.wanted.offset
    }

    fn is_in_sync(&self, node: i32) -> bool {
        let partition = self.target.partition();
        partition.is_some_and(|one| one.standing().state.isr.contains(&node))
    }

    /// Returns whether the throttle holds back the records of the partition. The end of the pause notifies the session.
    fn throttle(&mut self, state: &HostState, tell: &UnboundedSender<FetchNotice>) -> bool {
        let (now, key) = (Instant::now(), self.key);
        if self.throttled_until.is_some_and(|until| now < until) {
            return true;
        }
        let pause = state.replication.transferred(Side::Leader, key, 0);
        if pause.is_zero() {
            return false;
        }
        let (until, tell) = (now + pause, tell.clone());
        self.throttled_until = Some(until);
        tokio::spawn(async move {
            tokio::time::sleep_until(until).await;
            // The channel is closed when the session has ended.
            let _ = tell.send(FetchNotice::Changed(key));
        });
        true
    }

    fn log_end(&self) -> i64 {
        let log = self.target.partition().and_then(|one| one.log().ok());
        log.map_or(-1, |log| log.log_end_offset())
    }

    fn committed(&self) -> i64 {
        let log = self.target.partition().and_then(|one| one.log().ok());
        log.map_or(-1, |log| log.high_watermark())
    }

    /// Whether the answer must contain a result. Remembers it as sent.
    fn is_news(&mut self, looked: &FetchedPartition) -> bool {
        let is_wrong = looked.error.is_some() || looked.diverging.is_some();
        let starts = (looked.log_start, looked.local_start);
        let is_news =
            self.must_send || is_wrong || looked.size_bytes() > 0 || starts != self.starts;
        if is_news {
            self.high_watermark = looked.high_watermark;
            self.starts = starts;
            // After an error the next result must be sent, so that the follower knows that the error is over.
            self.must_send = is_wrong;
        }
        is_news
    }
}
