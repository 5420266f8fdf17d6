//! Fetch (key 1): returns ranges of log files, at once or as soon as enough records are there.
//!
//! A fetch that must wait joins the waiting list of each of its partitions and is woken by the next acknowledged append to any of
//! them; nothing polls. The last stable offset moves only with these, or with the log start, which wakes too.
//!
//! [`dlog_broker_hosting::reads`] reads the partitions and keeps the sessions of incremental fetches (KIP-227). `encode` writes the
//! response without touching record bytes, and `follower` handles the fetches of replicas.

mod deposed_leader;
mod encode;
mod follower;

use std::sync::{Arc, Weak};
use std::time::Duration;

use dlog_broker_context::Context;
use dlog_broker_context::access::Rights;
use dlog_broker_context::endpoints::leader_endpoints;
use dlog_broker_context::reply::{Outcome, Reply};
use dlog_broker_hosting::reads::current_leader::{current_leader, is_elsewhere};
use dlog_broker_hosting::reads::nearest::Reader;
use dlog_broker_hosting::reads::read::{Evaluation, FetchedPartition, Limits, Target};
use dlog_broker_hosting::reads::session::{Occasion, Plan};
use dlog_broker_hosting::reads::wanted::{TOPIC_IDS, TopicKey, Wanted, replica_of};
use dlog_broker_node::metrics::Waits;
use dlog_broker_node::partitions::Waiting;
use dlog_broker_uploads::Remote;
use dlog_metadata::{BrokerImage, Endpoint, MetadataImage};
use dlog_protocol::{ProtocolError, RawRequest};
use dlog_security::AccessMode;
use dlog_security::acl::{Operation, Resource};
use dlog_storage::ReadLimit;
use dlog_storage::disk::Disk;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::FetchRequest;
use tokio::time::Instant;

/// The isolation level `read_committed`: records of open and aborted transactions are left out (KIP-98).
const READ_COMMITTED: i8 = 1;

/// No fetch waits longer than this, whatever it asks for.
const MAX_WAIT: Duration = Duration::from_secs(300);

/// Answers Fetch.
///
/// # Errors
/// [`ProtocolError`] for a malformed request.
pub async fn handle(ctx: &Context, raw: &RawRequest) -> Result<Outcome, ProtocolError> {
    let mut request: FetchRequest = raw.decode()?;
    let is_replica = replica_of(&request, raw.version) >= 0;
    if is_replica && ctx.is_from_node() {
        ctx.open();
        return follower::handle(ctx, raw, request).await;
    }
    let rights = ctx.rights();
    let (plan, targets) = match plan(ctx, &rights, &mut request, is_replica) {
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
    let mut evaluation = evaluate(&request, ctx, &plan, targets, &mut waits).await;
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
    let (session_id, results) = (answer.session_id, &answer.results);
    let reply = encode::response(
        raw,
        throttle_ms,
        session_id,
        results,
        &leaders,
        encode::CLIENT_INLINE_BYTES,
    )?;
    Ok(Outcome::Ready(Reply { waits, ..reply }))
}

/// Finds the partitions that a client fetches, with those that its session remembers.
fn plan(
    ctx: &Context,
    rights: &Rights<'_>,
    request: &mut FetchRequest,
    is_replica: bool,
) -> Result<(Plan, Vec<Target>), ResponseError> {
    let wanted = take_wanted(request, ctx.version);
    let forgotten = take_forgotten(request, ctx.version);
    let plan = ctx.state.fetch_sessions.plan(
        ctx.caller().principal(),
        (request.session_id, request.session_epoch),
        ctx.version >= TOPIC_IDS,
        wanted,
        &forgotten,
        Occasion {
            now_ms: ctx.state.monotonic_ms(),
            image: rights.image(),
            may_wait: request.max_wait_ms > 0 && request.min_bytes > 0,
        },
    )?;
    let targets = match is_replica {
        true => refuse_replica(rights, plan.wanted()),
        false => find_readable(ctx, rights, request, plan.wanted()),
    };
    Ok((plan, targets))
}

/// Refuses the partitions of topics that the caller may not read. *Each fetch of a session asks again for each partition
/// that it reads, because ACLs may have changed.*
fn find_readable(
    ctx: &Context,
    rights: &Rights<'_>,
    request: &FetchRequest,
    wanted: &[Wanted],
) -> Vec<Target> {
    let reader = Reader::of(&ctx.state, request, ctx.version);
    let mut targets = Vec::with_capacity(wanted.len());
    for partitions in wanted.chunk_by(|a, b| a.topic == b.topic) {
        let allowed = rights.check_topic(Operation::Read, partitions[0].topic.as_ref());
        targets.extend(partitions.iter().map(|wanted| {
            match &allowed {
                Ok(()) => Target::find(&ctx.state, wanted)
                    .read_by(&reader, &ctx.state.remote)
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

fn limits(request: &FetchRequest, allowance: Option<usize>) -> Limits {
    let most = usize::try_from(request.max_bytes)
        .unwrap_or(0)
        .min(allowance.unwrap_or(0));
    Limits {
        first_batch_is_whole: allowance.is_some(),
        max_bytes: most,
        min_bytes: usize::try_from(request.min_bytes).unwrap_or(0).min(most),
        up_to: match request.isolation_level {
            READ_COMMITTED => ReadLimit::Stable,
            _ => ReadLimit::Acknowledged,
        },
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
    request: &FetchRequest,
    ctx: &Context,
    plan: &Plan,
    targets: Vec<Target>,
    waits: &mut Waits,
) -> Evaluation {
    let limits = limits(request, ctx.fetch_allowance());
    plan.waiting().inspect(|waiting| join(waiting, &targets));
    let (mut evaluation, mut targets) = first_look(ctx, targets, limits, waits).await;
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
    let own = Waiting::default();
    let waiting = plan.waiting().unwrap_or(&own);
    loop {
        let woken = plan.take_woken();
        if !woken.is_empty() {
            targets.extend(find_readable(ctx, &ctx.rights(), request, &woken));
        }
        join(waiting, &targets);
        evaluation = Evaluation::of(&targets, limits, remote, disk);
        if evaluation.is_enough(limits) {
            return evaluation;
        }
        let changed = tokio::time::timeout_at(deadline, waiting.changed()).await;
        waits.clients = began.elapsed();
        if changed.is_err() {
            return Evaluation::of(&targets, limits, remote, disk);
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
    let is_far = targets.iter().any(|target| target.is_far_behind());
    let look = move |remote: &Remote, disk: &dyn Disk| {
        (Evaluation::of(&targets, limits, remote, disk), targets)
    };
    if is_far {
        let began = Instant::now();
        let looked = ctx
            .blocking(move |state| look(&state.remote, &*state.env.disk))
            .await;
        waits.disk = began.elapsed();
        looked
    } else {
        look(&ctx.state.remote, &*ctx.state.env.disk)
    }
}

fn take_wanted(request: &mut FetchRequest, version: i16) -> Vec<Wanted> {
    let mut wanted = Vec::new();
    for topic in std::mem::take(&mut request.topics) {
        let key = TopicKey::new(version, topic.topic_id, &topic.topic);
        wanted.extend(topic.partitions.iter().map(|partition| Wanted {
            topic: key.clone(),
            index: partition.partition,
            current_leader_epoch: partition.current_leader_epoch,
            last_fetched_epoch: partition.last_fetched_epoch,
            offset: partition.fetch_offset,
            max_bytes: usize::try_from(partition.partition_max_bytes).unwrap_or(0),
            slot: None,
        }));
    }
    wanted
}

fn take_forgotten(request: &mut FetchRequest, version: i16) -> Vec<(TopicKey, i32)> {
    let mut forgotten = Vec::new();
    for topic in std::mem::take(&mut request.forgotten_topics_data) {
        let key = TopicKey::new(version, topic.topic_id, &topic.topic);
        forgotten.extend(topic.partitions.iter().map(|&index| (key.clone(), index)));
    }
    forgotten
}
