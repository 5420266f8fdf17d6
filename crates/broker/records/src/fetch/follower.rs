//! Fetches of followers. Each follower has one session for all partitions that it copies from this node.
//!
//! A new high watermark is no reason to answer at once: it is sent with later records or, if there are none, by itself a
//! little later. While the load is light, a fetch gets a [stream](dlog_broker_hosting::replication::stream) of responses.

use std::time::Duration;

use dlog_broker_context::Context;
use dlog_broker_context::reply::{Outcome, Reply};
use dlog_broker_hosting::reads::follower_sessions::FollowerFetch;
use dlog_broker_hosting::reads::implicit_session::Listed;
use dlog_broker_hosting::reads::nearest;
use dlog_broker_hosting::reads::read::FetchedPartition;
use dlog_broker_hosting::reads::request::Request;
use dlog_broker_node::metrics::Waits;
use dlog_protocol::{ProtocolError, RawRequest};
use dlog_storage::ReadLimit;
use kafka_protocol::ResponseError;
use tokio::time::{Instant, timeout_at};

use super::MAX_WAIT;
use super::encode::{self, Ending, Envelope};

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
    mut request: Request,
) -> Result<Outcome, ProtocolError> {
    let node = request.replica_id;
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
    for key in &request.forgotten {
        session.forget(key);
    }
    for wanted in std::mem::take(&mut request.wanted) {
        session.want(&ctx.state, wanted);
    }
    session.queue_unfinished();
    let max_wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
    let fetch = FollowerFetch {
        session,
        session_id: id,
        max_bytes: usize::try_from(request.max_bytes).map_or(0, |it| it.min(MAX_BYTES)),
        max_wait: max_wait.min(MAX_WAIT),
        credits: request.credits,
    };
    respond(ctx, raw, fetch).await
}

/// Returns the next response of a fetch.
pub(super) async fn respond(
    ctx: &Context,
    raw: &RawRequest,
    fetch: FollowerFetch,
) -> Result<Outcome, ProtocolError> {
    let mut waits = Waits::default();
    let (mut fetch, mut results) = wait_for_results(ctx, fetch, &mut waits).await;
    let is_asked = std::mem::take(&mut fetch.session.answer_now);
    // Under a high load, the round trip of a request lets many appends share a response.
    let is_continued = fetch.credits > 0
        && !is_asked
        && !results.is_empty()
        && !ctx.state.cluster.run_queue.is_load_high()
        && fetch.session.advance(&mut results);
    let mut envelope = Envelope {
        throttle_ms: 0,
        session_id: fetch.session_id,
        up_to: ReadLimit::End,
        ending: Ending::Leaders(&[]),
        max_inline_bytes: encode::FOLLOWER_INLINE_BYTES,
    };
    if is_continued {
        envelope.ending = Ending::Continued;
        fetch.credits -= 1;
        ctx.connection.fetches.keep_stream(fetch);
    }
    let listed: Vec<_> = results.iter().map(Listed::Read).collect();
    let reply = encode::response(raw, envelope, &listed)?;
    Ok(Outcome::Ready(Reply { waits, ..reply }))
}

/// Waits until there are results for the follower, or the time is over.
async fn wait_for_results(
    ctx: &Context,
    mut fetch: FollowerFetch,
    waits: &mut Waits,
) -> (FollowerFetch, Vec<FetchedPartition>) {
    let most = fetch.max_bytes;
    let mut now = Instant::now();
    let deadline = now + fetch.max_wait;
    let commits_due = deadline.min(now + HIGH_WATERMARK_DELAY);
    loop {
        while let Ok(news) = fetch.session.news.try_recv() {
            fetch.session.apply_news(news);
        }
        // Finding the place of an old offset may read an index from the disk.
        let is_far = fetch.session.is_far_behind();
        let mut results = if is_far {
            Vec::new()
        } else {
            fetch.session.look(&ctx.state, most)
        };
        if is_far || results.iter().any(FetchedPartition::is_unverified) {
            let began = Instant::now();
            (fetch, results) = ctx
                .blocking(move |state| {
                    if is_far {
                        results = fetch.session.look(state, most);
                    }
                    fetch.session.verify(&mut results);
                    (fetch, results)
                })
                .await;
            waits.disk += began.elapsed();
        }
        let session = &mut fetch.session;
        let must_answer = !results.is_empty() || session.answer_now || now >= deadline;
        let are_commits_due = now >= commits_due;
        if are_commits_due || (must_answer && now >= session.next_commits) {
            if !nearest::may_have_readers(&ctx.state, session.node) {
                session.next_commits = now + COMMITS_INTERVAL;
            }
            session.add_committed(&mut results);
        }
        if must_answer || !results.is_empty() {
            return (fetch, results);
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
