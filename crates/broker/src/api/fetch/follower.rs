//! Fetches of followers. Each follower has one session for all partitions that it copies from this node.
//!
//! A session may have very many partitions, of which few are busy. So partitions notify the session of changes, and an answer
//! looks only at those. *An append after a look notifies the session again.* So a follower that asks for the end which the
//! last look saw causes no further look.
//!
//! A new high watermark is no reason to answer at once: it is sent with later records or, if there are none, by itself a
//! little later.

use std::sync::atomic::Ordering;
use std::time::Duration;

use dlog_protocol::{ProtocolError, RawRequest};
use dlog_storage::ReadLimit;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::FetchRequest;
use tokio::sync::OwnedMutexGuard;
use tokio::sync::mpsc::UnboundedSender;
use tokio::time::{Instant, timeout_at};

use super::follower_sessions::{CopiedPartition, Session};
use super::held_files::HeldFiles;
use super::read::{FetchedPartition, Target};
use super::{MAX_WAIT, TopicKey, Wanted, encode, nearest, replica_of, take_forgotten, take_wanted};
use crate::context::Context;
use crate::metrics::Waits;
use crate::net::reply::{Outcome, Reply};
use crate::partitions::{FetchNotice, Notified, Slot};
use crate::replication::Side;
use crate::state::BrokerState;

/// Maximum delay until a follower that has all records gets a new high watermark.
const HIGH_WATERMARK_DELAY: Duration = Duration::from_millis(50);

/// Answers with records list the high watermarks of other partitions only this often, unless clients may read from the follower. A
/// busy partition gets its high watermark with its own next records, so that the follower visits it once for each batch.
const COMMITS_INTERVAL: Duration = Duration::from_millis(200);

/// Maximum size of an answer in bytes, whatever the follower asks for.
const MAX_BYTES: usize = 64 << 20;

/// Answers the fetch of a follower.
pub(super) async fn handle(
    ctx: &Context,
    raw: &RawRequest,
    mut request: FetchRequest,
) -> Result<Outcome, ProtocolError> {
    let node = replica_of(&request, raw.version);
    let asked = (request.session_id, request.session_epoch);
    let found = ctx.state.follower_sessions.find(&ctx.state, node, asked);
    let (id, session) = match found {
        Ok(found) => found,
        Err(error) => return Ok(Outcome::Ready(encode::error(raw, error)?)),
    };
    let mut session = session.lock_owned().await;
    if session.epoch != request.session_epoch {
        let error = ResponseError::InvalidFetchSessionEpoch;
        return Ok(Outcome::Ready(encode::error(raw, error)?));
    }
    session.epoch = session.epoch.checked_add(1).unwrap_or(1);
    let wanted = take_wanted(&mut request, raw.version);
    for key in take_forgotten(&mut request, raw.version) {
        session.forget(&key);
    }
    for wanted in wanted {
        session.want(&ctx.state, wanted);
    }
    session.queue_unfinished();
    let mut waits = Waits::default();
    let results = answer(ctx, session, &request, &mut waits).await;
    let reply = encode::response(raw, 0, id, &results, &[], encode::FOLLOWER_INLINE_BYTES)?;
    Ok(Outcome::Ready(Reply { waits, ..reply }))
}

/// Waits until there are results for the follower.
async fn answer(
    ctx: &Context,
    mut session: OwnedMutexGuard<Session>,
    request: &FetchRequest,
    waits: &mut Waits,
) -> Vec<FetchedPartition> {
    let most = usize::try_from(request.max_bytes).unwrap_or(0);
    let most = most.min(MAX_BYTES);
    let wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
    let mut now = Instant::now();
    let deadline = now + wait.min(MAX_WAIT);
    let commits_due = deadline.min(now + HIGH_WATERMARK_DELAY);
    loop {
        while let Ok(news) = session.news.try_recv() {
            session.apply_news(news);
        }
        let mut results;
        if session.is_far_behind() {
            // Finding the place of an old offset may read an index from the disk.
            (session, results) = ctx
                .blocking(move |state| {
                    let results = session.look(state, most);
                    (session, results)
                })
                .await;
        } else {
            results = session.look(&ctx.state, most);
        }
        let must_answer =
            !results.is_empty() || std::mem::take(&mut session.answer_now) || now >= deadline;
        let are_commits_due = now >= commits_due;
        if are_commits_due || (must_answer && now >= session.next_commits) {
            if !nearest::may_have_readers(&ctx.state, session.node) {
                session.next_commits = now + COMMITS_INTERVAL;
            }
            session.add_committed(&mut results);
        }
        if must_answer || !results.is_empty() {
            return results;
        }
        let until = if are_commits_due {
            deadline
        } else {
            commits_due
        };
        let began = Instant::now();
        // The next round treats a change and the end of the time alike.
        let _ = timeout_at(until, session.changed(are_commits_due)).await;
        now = Instant::now();
        waits.clients += now - began;
    }
}

impl Session {
    fn forget(&mut self, (topic, index): &(TopicKey, i32)) {
        if let TopicKey::Id(id) = topic {
            self.copied.remove((*id, *index));
        }
    }

    /// The follower asks for a partition from an offset on.
    fn want(&mut self, state: &BrokerState, wanted: Wanted) {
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
            let has_caught_up = copied.has_more() && wanted.offset == copied.seen_end;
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
    fn queue_unfinished(&mut self) {
        for slot in self.sent.drain(..) {
            if self.copied.get(slot).is_some_and(CopiedPartition::has_more) {
                self.ready.push(slot);
            }
        }
    }

    /// Waits for a notice, or also for a new high watermark. Dropping the future loses nothing.
    async fn changed(&mut self, with_commits: bool) {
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

    fn apply_news(&mut self, news: FetchNotice) {
        match news {
            FetchNotice::Changed(key) => {
                if let Some((slot, _)) = self.copied.find(key) {
                    self.ready.push(slot);
                }
            }
            FetchNotice::AnswerNow => self.answer_now = true,
        }
    }

    fn is_far_behind(&self) -> bool {
        let mut ready = self.ready.iter().filter_map(|slot| self.copied.get(slot));
        ready.any(|copied| copied.target.is_far_behind())
    }

    /// Looks at the partitions that have changed. Returns the results that the follower needs.
    fn look(&mut self, state: &BrokerState, max_bytes: usize) -> Vec<FetchedPartition> {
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
            let len = looked.len();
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

    /// Adds the partitions whose high watermark has advanced since the follower got it.
    fn add_committed(&mut self, results: &mut Vec<FetchedPartition>) {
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
        let looked = self.target.look(None, max_bytes, is_first, ReadLimit::End);
        if let Some(error) = looked.error {
            self.target.release(error);
        }
        self.seen_end = self.log_end();
        looked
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
    fn throttle(&mut self, state: &BrokerState, tell: &UnboundedSender<FetchNotice>) -> bool {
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
        let is_news = self.must_send || is_wrong || looked.len() > 0 || starts != self.starts;
        if is_news {
            self.high_watermark = looked.high_watermark;
            self.starts = starts;
            // After an error the next result must be sent, so that the follower knows that the error is over.
            self.must_send = is_wrong;
        }
        is_news
    }
}
