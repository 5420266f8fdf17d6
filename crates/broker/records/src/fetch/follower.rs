//! Fetches of followers. Each follower has one session for all partitions that it copies from this node.
//!
//! A new high watermark is no reason to answer at once: it is sent with later records or, if there are none, by itself a
//! little later.

use std::time::Duration;

use dlog_broker_context::Context;
use dlog_broker_context::reply::{Outcome, Reply};
use dlog_broker_hosting::reads::follower_sessions::Session;
use dlog_broker_hosting::reads::nearest;
use dlog_broker_hosting::reads::read::FetchedPartition;
use dlog_broker_node::metrics::Waits;
use dlog_protocol::{ProtocolError, RawRequest};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::FetchRequest;
use tokio::sync::OwnedMutexGuard;
use tokio::time::{Instant, timeout_at};

use super::{MAX_WAIT, encode, replica_of, take_forgotten, take_wanted};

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
