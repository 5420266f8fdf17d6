//! Fetches of followers. Each follower has one session for all partitions that it copies from this node.
//!
//! A session may have very many partitions, of which few are busy. So partitions notify the session of changes, and an answer
//! looks only at those. *An append after a look notifies the session again.*
//!
//! A new high watermark is no reason to answer at once: it is sent with the next records or, if there are none, by itself a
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
use super::read::{FetchedPartition, Target};
use super::{MAX_WAIT, TopicKey, Wanted, encode, replica_of, take_forgotten, take_wanted};
use crate::context::Context;
use crate::metrics::Waits;
use crate::net::reply::{Outcome, Reply};
use crate::partitions::{FetchNotice, Notified, PartitionKey};
use crate::replication::Side;
use crate::state::BrokerState;

/// Maximum delay until a follower that has all records gets a new high watermark.
const HIGH_WATERMARK_DELAY: Duration = Duration::from_millis(50);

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
    let mut waits = Waits::default();
    let results = answer(ctx, session, &request, &mut waits).await;
    let reply = encode::response(raw, 0, id, &results, &[])?;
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
    let deadline = Instant::now() + wait.min(MAX_WAIT);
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
        if !results.is_empty() || std::mem::take(&mut session.answer_now) {
            session.add_committed(&mut results);
            return results;
        }
        let until = match session.uncommitted.is_empty() {
            true => deadline,
            false => deadline.min(Instant::now() + HIGH_WATERMARK_DELAY),
        };
        let began = Instant::now();
        let news = timeout_at(until, session.news.recv()).await;
        waits.clients += began.elapsed();
        match news {
            Ok(Some(news)) => session.apply_news(news),
            // This cannot happen: the session holds a sender itself.
            Ok(None) => return results,
            Err(_) => {
                session.add_committed(&mut results);
                if !results.is_empty() || Instant::now() >= deadline {
                    return results;
                }
            }
        }
    }
}

impl Session {
    fn forget(&mut self, (topic, index): &(TopicKey, i32)) {
        if let TopicKey::Id(id) = topic {
            self.copied.remove(&(*id, *index));
            self.uncommitted.remove(&(*id, *index));
        }
    }

    /// The follower asks for a partition from an offset on.
    fn want(&mut self, state: &BrokerState, wanted: Wanted) {
        // Followers name topics by their ids.
        let TopicKey::Id(id) = wanted.topic else {
            return;
        };
        let key = (id, wanted.index);
        let epoch = wanted.current_leader_epoch;
        let known = self.copied.get_mut(&key);
        // After an error the partition is looked up again: it may be on this node by now, or have been replaced.
        let known = known.filter(|copied| !copied.must_send);
        match known {
            Some(copied) if copied.target.wanted.current_leader_epoch == epoch => {
                copied.target.wanted = wanted;
            }
            _ => {
                let copied = CopiedPartition {
                    target: Target::of_replica(state, &wanted, self.node),
                    told: Notified::default(),
                    is_ready: false,
                    throttled_until: None,
                    must_send: true,
                    high_watermark: -1,
                    starts: (-1, None),
                };
                if let Some(partition) = copied.target.partition() {
                    let (told, tell) = (copied.told.clone(), self.tell.clone());
                    partition.followers().join(self.node, told, tell);
                }
                self.copied.insert(key, copied);
            }
        }
        self.make_ready(key);
    }

    fn apply_news(&mut self, news: FetchNotice) {
        match news {
            FetchNotice::Changed(partition) => self.make_ready(partition),
            FetchNotice::AnswerNow => self.answer_now = true,
        }
    }

    fn make_ready(&mut self, key: PartitionKey) {
        if let Some(copied) = self.copied.get_mut(&key)
            && copied
                .throttled_until
                .is_none_or(|until| until <= Instant::now())
            && !std::mem::replace(&mut copied.is_ready, true)
        {
            self.ready.push_back(key);
        }
    }

    fn is_far_behind(&self) -> bool {
        let ready = self.ready.iter().filter_map(|key| self.copied.get(key));
        ready
            .into_iter()
            .any(|copied| copied.target.is_far_behind())
    }

    /// Looks at the partitions that have changed. Returns the results that the follower needs.
    fn look(&mut self, state: &BrokerState, max_bytes: usize) -> Vec<FetchedPartition> {
        let (mut results, mut bytes) = (Vec::new(), 0);
        for key in std::mem::take(&mut self.ready) {
            let Some(copied) = self.copied.get_mut(&key) else {
                continue;
            };
            if bytes >= max_bytes && bytes > 0 {
                self.ready.push_back(key);
                continue;
            }
            copied.is_ready = false;
            let is_in_sync = copied.is_in_sync(self.node);
            if !is_in_sync && !copied.must_send {
                let pause = state.replication.transferred(Side::Leader, key, 0);
                if !pause.is_zero() {
                    copied.throttle(pause, key, &self.tell);
                    continue;
                }
            }
            // This comes first, so that changes from here on notify the session again.
            copied.told.store(false, Ordering::SeqCst);
            let looked = copied.look(max_bytes - bytes, bytes == 0);
            bytes += looked.len();
            if let Some(error) = looked.error {
                copied.target.release(error);
            }
            let ends_at = copied.log_end();
            let is_copied = looked.error.is_none() && looked.diverging.is_none();
            if is_copied && ends_at > looked.high_watermark {
                self.uncommitted.insert(key);
            }
            let has_more = is_copied && ends_at > copied.target.wanted.offset;
            if !is_in_sync {
                state
                    .replication
                    .transferred(Side::Leader, key, looked.len());
            }
            if copied.is_news(&looked) {
                results.push(looked);
            }
            if has_more {
                // Records that were sent may not have arrived: they are sent again unless the follower asks for the offset after
                // them.
                self.make_ready(key);
            }
        }
        results
    }

    /// Adds the partitions whose high watermark has advanced since the follower got it.
    fn add_committed(&mut self, results: &mut Vec<FetchedPartition>) {
        let copied = &mut self.copied;
        self.uncommitted.retain(|key| {
            let Some(copied) = copied.get_mut(key) else {
                return false;
            };
            let committed = copied.committed();
            if committed > copied.high_watermark {
                let looked = copied.look(0, false);
                copied.high_watermark = looked.high_watermark;
                results.push(looked);
            }
            committed < copied.log_end()
        });
    }
}

impl CopiedPartition {
    fn look(&self, max_bytes: usize, is_first: bool) -> FetchedPartition {
        self.target.look(None, max_bytes, is_first, ReadLimit::End)
    }

    fn is_in_sync(&self, node: i32) -> bool {
        let partition = self.target.partition();
        partition.is_some_and(|one| one.standing().state.isr.contains(&node))
    }

    /// Sends no more records of the partition for this time.
    fn throttle(
        &mut self,
        pause: Duration,
        key: PartitionKey,
        tell: &UnboundedSender<FetchNotice>,
    ) {
        let (until, tell) = (Instant::now() + pause, tell.clone());
        self.throttled_until = Some(until);
        tokio::spawn(async move {
            tokio::time::sleep_until(until).await;
            // The channel is closed when the session has ended.
            let _ = tell.send(FetchNotice::Changed(key));
        });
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
