//! Fetch (key 1): returns ranges of log files, at once or as soon as enough records are there.
//!
//! A fetch that must wait joins the waiting list of each of its partitions and is woken by the next acknowledged append to any of
//! them; nothing polls. The last stable offset moves only with these, or with the log start, which wakes too.
//!
//! [`dlog_broker_hosting::reads`] reads the partitions and keeps the fetch sessions. `encode` writes the response
//! without touching record bytes, and `follower` handles the fetches of replicas.

mod deposed_leader;
mod encode;
mod follower;
mod key_search;

use std::sync::{Arc, Weak};
use std::time::Duration;

use dlog_broker_context::Context;
use dlog_broker_context::access::Rights;
use dlog_broker_context::endpoints::leader_endpoints;
use dlog_broker_context::reply::{Outcome, Reply};
use dlog_broker_hosting::reads::current_leader::{current_leader, is_elsewhere};
use dlog_broker_hosting::reads::nearest::Reader;
use dlog_broker_hosting::reads::read::{Evaluation, FetchedPartition, Limits, Target};
use dlog_broker_hosting::reads::request::Request;
use dlog_broker_hosting::reads::session::Plan;
use dlog_broker_hosting::reads::session_partitions::{Configuration, Occasion};
use dlog_broker_hosting::reads::wanted::{TOPIC_IDS, Wanted};
use dlog_broker_node::metrics::Waits;
use dlog_broker_node::partitions::Waiting;
use dlog_metadata::{BrokerImage, Endpoint, MetadataImage};
use dlog_protocol::{ProtocolError, RawRequest};
use dlog_security::AccessMode;
use dlog_security::acl::{Operation, Resource};
use kafka_protocol::ResponseError;
use tokio::time::{Instant, timeout_at};

use encode::{Ending, Envelope};

/// No fetch waits longer than this, whatever it asks for.
const MAX_WAIT: Duration = Duration::from_secs(300);

/// A session reads all its partitions at this interval, in ms, so that a missed wake-up could only delay a consumer.
const FULL_READ_INTERVAL_MS: i64 = 5000;

/// The interval while a client may be sent to a nearer replica, or while the console needs its positions. Neither wakes a fetch.
const SHORT_FULL_READ_INTERVAL_MS: i64 = 500;

/// Answers Fetch.
///
/// # Errors
/// [`ProtocolError`] for a malformed request.
pub async fn handle(ctx: &Context, raw: &RawRequest) -> Result<Outcome, ProtocolError> {
    if let Some(fetch) = ctx.connection.fetches.take_stream() {
        ctx.open();
        return follower::respond(ctx, raw, fetch).await;
    }
    let mut request = Request::decode(raw)?;
    if request.replica_id >= 0 && ctx.is_from_node() {
        ctx.open();
        return follower::handle(ctx, raw, request).await;
    }
    if let Some(search) = request.key_search.take() {
        return key_search::handle(ctx, raw, request, search).await;
    }
    let rights = ctx.rights();
    let (mut plan, targets) = match plan(ctx, &rights, &mut request) {
        Ok(planned) => planned,
        Err(error) => return Ok(Outcome::Ready(encode::error(raw, error)?)),
    };
    // A waiting fetch must not keep old metadata in memory.
    let checked_in = Arc::downgrade(rights.image());
    drop(rights);
    let positions = targets
        .iter()
        .filter_map(|it| Some((it.partition()?.topic_id, it.wanted.index, it.wanted.offset)));
    ctx.connection
        .fetches
        .asked(|| ctx.state.monotonic_ms(), positions);
    let mut waits = Waits::default();
    let mut evaluation = evaluate(&request, ctx, &mut plan, targets, &mut waits).await;
    if evaluation.is_unverified() {
        let began = Instant::now();
        let verifying = ctx.blocking(move |_| {
            evaluation.verify();
            evaluation
        });
        evaluation = verifying.await;
        waits.disk += began.elapsed();
    }
    refuse_revoked(&ctx.rights(), &checked_in, &mut evaluation.results);
    deposed_leader::resolve(&ctx.state.cluster, &mut evaluation.results).await;
    let sessions = &ctx.state.fetch_sessions;
    let mut answer = sessions.settle(plan, evaluation, ctx.state.monotonic_ms());
    let leaders = name_leaders(ctx, &mut answer.results);
    for result in &answer.results {
        if let Some(hosted) = &result.hosted {
            ctx.connection.topics.note(hosted);
            hosted.metrics.bytes_out.inc_by(result.size_bytes() as u64);
        }
    }
    if answer.results.iter().any(|result| result.size_bytes() > 0) {
        ctx.state.compaction.client_served();
    }
    let bytes = answer
        .results
        .iter()
        .map(FetchedPartition::size_bytes)
        .sum();
    let throttle_ms = ctx.charge_fetched(bytes);
    let envelope = Envelope {
        throttle_ms,
        session_id: answer.session_id,
        up_to: request.up_to,
        ending: Ending::Leaders(&leaders),
        max_inline_bytes: encode::CLIENT_INLINE_BYTES,
    };
    let reply = encode::response(raw, envelope, &answer.listed())?;
    let fetches = &ctx.connection.fetches;
    fetches.keep_implicit_session(answer.implicit_session);
    Ok(Outcome::Ready(Reply { waits, ..reply }))
}

/// Finds the partitions that a client's fetch has to read.
fn plan(
    ctx: &Context,
    rights: &Rights<'_>,
    request: &mut Request,
) -> Result<(Plan, Vec<Target>), ResponseError> {
    let (sessions, fetches) = (&ctx.state.fetch_sessions, &ctx.connection.fetches);
    let (reader, is_replica) = (Reader::of(&ctx.state, request), request.replica_id >= 0);
    let occasion = Occasion {
        now_ms: ctx.state.monotonic_ms(),
        configuration: &configuration(ctx, rights),
        full_read_interval_ms: if !request.may_wait() || is_replica {
            // A producer may get its response just before the partition wakes the session.
            0
        } else if reader.has_nearer() || fetches.is_watched() {
            SHORT_FULL_READ_INTERVAL_MS
        } else {
            FULL_READ_INTERVAL_MS
        },
    };
    let mut plan = sessions.plan(
        ctx.caller().principal(),
        (request.session_id, request.session_epoch),
        ctx.version >= TOPIC_IDS,
        std::mem::take(&mut request.wanted),
        &request.forgotten,
        occasion,
    )?;
    if let Plan::Once(wanted) = &mut plan
        && wanted.len() > 1
        && occasion.full_read_interval_ms > 0
        && let Some(session) = fetches.take_implicit_session()
    {
        plan = sessions.plan_implicit(session, std::mem::take(wanted), &reader, occasion);
    }
    let targets = if is_replica {
        refuse_replica(rights, plan.wanted())
    } else {
        find_readable(ctx, rights, &reader, plan.wanted())
    };
    Ok((plan, targets))
}

fn configuration(ctx: &Context, rights: &Rights<'_>) -> Configuration {
    Configuration {
        image: Arc::downgrade(rights.image()),
        settings: Arc::downgrade(&ctx.state.settings()),
    }
}

/// Refuses the partitions of topics that the caller may not read. *Each fetch of a session asks again for each partition
/// that it reads, because ACLs may have changed.*
fn find_readable(
    ctx: &Context,
    rights: &Rights<'_>,
    reader: &Reader,
    wanted: &[Wanted],
) -> Vec<Target> {
    let mut targets = Vec::with_capacity(wanted.len());
    for partitions in wanted.chunk_by(|a, b| a.topic == b.topic) {
        let allowed = rights.check_topic(Operation::Read, partitions[0].topic.as_ref());
        targets.extend(partitions.iter().map(|wanted| {
            match &allowed {
                Ok(()) => Target::find(&ctx.state, wanted)
                    .read_by(reader, &ctx.state.remote)
                    .in_version(ctx.version),
                Err(denied) => Target::refused(wanted, denied.code),
            }
        }));
    }
    targets
}

/// Refuses the partitions that the caller may no longer read, if the metadata changed during the fetch. This check follows the
/// read, so a response never contains a record that this node appended after it applied a DENY.
fn refuse_revoked(
    rights: &Rights<'_>,
    checked_in: &Weak<MetadataImage>,
    results: &mut [FetchedPartition],
) {
    let is_unchanged = std::ptr::eq(checked_in.as_ptr(), Arc::as_ptr(rights.image()));
    if is_unchanged || rights.mode() != AccessMode::On {
        return;
    }
    for result in results.iter_mut().filter(|result| result.error.is_none()) {
        if let Err(denied) = rights.check_topic(Operation::Read, result.topic.as_ref()) {
            result.refuse(denied.code);
        }
    }
}

/// Refuses a client that fetches as a replica: only other nodes may see what is not committed.
fn refuse_replica(rights: &Rights<'_>, wanted: &[Wanted]) -> Vec<Target> {
    let error = match rights.may(Operation::ClusterAction, Resource::CLUSTER) {
        true => ResponseError::NotLeaderOrFollower,
        false => ResponseError::TopicAuthorizationFailed,
    };
    let refused = wanted.iter().map(|wanted| Target::refused(wanted, error));
    refused.collect()
}

/// Adds the current leader to results that were refused because another node leads the partition. Returns the endpoints of these
/// leaders.
fn name_leaders(ctx: &Context, results: &mut [FetchedPartition]) -> Vec<(BrokerImage, Endpoint)> {
    let mut elsewhere = results
        .iter_mut()
        .filter(|result| result.error.is_some_and(is_elsewhere))
        .peekable();
    if elsewhere.peek().is_none() {
        return Vec::new();
    }
    let image = ctx.state.image();
    for result in elsewhere {
        result.current_leader = current_leader(&image, result.topic.as_ref(), result.index);
    }
    let leaders = results.iter().filter_map(|result| result.current_leader);
    leader_endpoints(ctx, &image, leaders)
}

fn limits(request: &Request, allowance: Option<usize>) -> Limits {
    let most = usize::try_from(request.max_bytes)
        .unwrap_or(0)
        .min(allowance.unwrap_or(0));
    Limits {
        first_batch_is_whole: allowance.is_some(),
        max_bytes: most,
        min_bytes: usize::try_from(request.min_bytes).unwrap_or(0).min(most),
        up_to: request.up_to,
    }
}

/// Joins the waiting lists. This comes before a look for records. Otherwise an append between the two would not wake the fetch.
fn join(waiting: &Waiting, targets: &[Target]) {
    for target in targets {
        if let Some(partition) = target.partition() {
            waiting.join_as(partition, target.wanted.slot);
        }
    }
}

async fn evaluate(
    request: &Request,
    ctx: &Context,
    plan: &mut Plan,
    targets: Vec<Target>,
    waits: &mut Waits,
) -> Evaluation {
    let limits = limits(request, ctx.fetch_allowance());
    plan.waiting().inspect(|waiting| join(waiting, &targets));
    let (evaluation, mut targets) = first_look(ctx, targets, limits, waits).await;
    let (remote, disk) = (&*ctx.state.remote, &*ctx.state.env.disk);
    let wait_ms = match evaluation.is_loading() {
        // As in Kafka, this wait replaces that of the client.
        true => ctx.state.settings().remote.remote_fetch_max_wait_ms,
        false => request.max_wait_ms,
    };
    let wait = Duration::from_millis(u64::try_from(wait_ms).unwrap_or(0)).min(MAX_WAIT);
    let has_no_partition = targets.is_empty() && plan.waiting().is_none();
    if evaluation.is_enough(limits) || wait.is_zero() || has_no_partition {
        return evaluation;
    }
    let began = Instant::now();
    // kafka-go does not advance after an answer that took its whole wait.
    let deadline = began
        + if evaluation.has_placeholder() {
            wait / 2
        } else {
            wait
        };
    drop(evaluation);
    let waiting = plan.waiting().cloned().unwrap_or_default();
    // Only a session has joined the waiting lists before the first look.
    let mut has_joined = plan.waiting().is_some();
    loop {
        let mut is_over = false;
        if has_joined {
            is_over = timeout_at(deadline, waiting.changed()).await.is_err();
            waits.clients = began.elapsed();
            let rights = ctx.rights();
            plan.add_woken(&mut targets, &configuration(ctx, &rights), |woken| {
                find_readable(ctx, &rights, &Reader::of(&ctx.state, request), woken)
            });
        }
        join(&waiting, &targets);
        has_joined = true;
        let evaluation = Evaluation::of(&targets, limits, remote, disk);
        if is_over || evaluation.is_enough(limits) {
            return evaluation;
        }
    }
}

/// Finding the place of an old offset may read an index and a batch header from the disk; near the end
/// both are in memory.
async fn first_look(
    ctx: &Context,
    targets: Vec<Target>,
    limits: Limits,
    waits: &mut Waits,
) -> (Evaluation, Vec<Target>) {
    if !targets.iter().any(|target| target.is_far_behind()) {
        let evaluation = Evaluation::of(&targets, limits, &ctx.state.remote, &*ctx.state.env.disk);
        return (evaluation, targets);
    }
    let began = Instant::now();
    let looking = ctx.blocking(move |state| {
        let mut evaluation = Evaluation::of(&targets, limits, &state.remote, &*state.env.disk);
        if evaluation.is_enough(limits) {
            // This saves a second visit to the blocking pool.
            evaluation.verify();
        }
        (evaluation, targets)
    });
    let looked = looking.await;
    waits.disk = began.elapsed();
    looked
}
