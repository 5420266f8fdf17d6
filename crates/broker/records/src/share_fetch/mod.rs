//! ShareFetch (key 78): processes acknowledgements, then acquires records for the member and returns them.
//!
//! A fetch that finds nothing waits. An append to one of its partitions wakes it, and so does a record that
//! another member releases. It polls only while a share coordinator is unavailable. It ends early if the member has something
//! better to do: acknowledge records, or fetch from another leader. Records are sent as ranges of files without being read.

mod encode;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use dlog_broker_context::Context;
use dlog_broker_context::reply::{Outcome, Reply};
use dlog_broker_coordinators::share::workers::{Allowance, Holdings, Worker};
use dlog_broker_coordinators::share::{
    AcquireResult, Loaded, RecordRequest, SharePart, ShareRefusal, TopicPartition, limits,
    other_leaders,
};
use dlog_broker_node::metrics::Waits;
use dlog_broker_node::partitions::{HostedTopic, Partition, TopicRef, Waiting};
use dlog_protocol::newer::share::{ShareFetchRequest, share_fetch_request};
use dlog_protocol::{ProtocolError, RawRequest};
use dlog_security::acl::{Operation, Resource};
use dlog_share::{AcquireMode, Acquired, FetchStep, SessionError, SessionKey};
use dlog_storage::SliceBytes;
use dlog_storage::planted::{Fault, is_planted};
use kafka_protocol::ResponseError;
use tokio::time::Instant;

use super::share_acknowledge::{ReadableTopics, acknowledge, session_key};
use encode::PartitionAnswer;

/// Renewals are known from this version on.
const RENEWALS: i16 = 2;

/// No fetch waits longer than this, whatever it asks for.
const MAX_WAIT: Duration = Duration::from_secs(300);

/// The wait of an empty fetch while another leader has records for its member. It bounds the request rate of a member that cannot
/// get those records.
const WAIT_BEFORE_NEXT_LEADER: Duration = Duration::from_millis(1);

/// Pause before a fetch asks an unavailable share coordinator again.
const COORDINATOR_RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Client software that fetches from one leader at a time in either acquire mode: librdkafka and its bindings.
const SEQUENTIAL_CLIENTS: [&str; 3] = ["librdkafka", "confluent-kafka-", "rust-rdkafka"];

/// A partition to fetch from.
struct Target {
    of: TopicPartition,
    found: Result<(Arc<HostedTopic>, Arc<Partition>), ResponseError>,
}

/// The result for one partition.
struct Found {
    of: TopicPartition,
    error: Option<ShareRefusal>,
    acquired: Vec<Acquired>,
    records: SliceBytes,
}

/// Answers ShareFetch.
///
/// # Errors
/// [`ProtocolError`] for a malformed request.
pub async fn handle(ctx: &Context, raw: &RawRequest) -> Result<Outcome, ProtocolError> {
    let mut request = share_fetch_request(raw)?;
    let rights = ctx.rights();
    let refuse = |refusal: ShareRefusal| {
        let reply = encode::response(raw, 0, Some(refusal), 0, &[]);
        reply.map(Outcome::Ready)
    };
    let key = match begin(&request, raw.version) {
        Ok(key) => key,
        Err(refusal) => return refuse(refusal),
    };
    if !rights.may(Operation::Read, Resource::group(&key.group)) {
        return refuse(ResponseError::GroupAuthorizationFailed.into());
    }
    let step = match session_step(ctx, &key, &request) {
        Ok(step) => step,
        Err(error) => {
            if error == SessionError::LimitReached {
                // Wait before refusing, because the member would ask again at once.
                tokio::time::sleep(wait_of(&request)).await;
            }
            return refuse(error.into());
        }
    };
    let is_renewal = raw.version >= RENEWALS && request.is_renewal;
    let topics = std::mem::take(&mut request.topics);
    let acknowledged = acknowledge(ctx, &rights, &key, topics, &[], is_renewal).await;
    drop(rights);
    let mut waits = Waits::default();
    let (found, must_send) = match step {
        FetchStep::Final => {
            ctx.state.share.end_session(&ctx.state, &key);
            (Vec::new(), HashMap::new())
        }
        FetchStep::Fetch(_) if is_renewal => (Vec::new(), HashMap::new()),
        FetchStep::Fetch(partitions) if should_move_on(ctx, &key, &request, &partitions) => {
            tokio::time::sleep(WAIT_BEFORE_NEXT_LEADER.min(wait_of(&request))).await;
            (Vec::new(), partitions.into_iter().collect())
        }
        FetchStep::Fetch(partitions) => {
            // After a pause of this process another node may lead, and know of further acknowledgements. The acknowledged records
            // would be delivered again.
            let is_current = !request.acquires() || ctx.state.cluster.catch_up().await;
            let targets = targets_of(ctx, &partitions, is_current);
            let found = fetch(ctx, &key, &request, &targets, &mut waits).await;
            (found, partitions.into_iter().collect())
        }
    };
    let answers = answers_of(ctx, &key, found, acknowledged, &must_send);
    let bytes = answers.iter().map(|answer| answer.records.len()).sum();
    let throttle_ms = ctx.charge_fetched(bytes);
    let lock_ms = i32::try_from(limits(&ctx.state, &key.group).lock_ms).unwrap_or(i32::MAX);
    let reply = encode::response(raw, throttle_ms, None, lock_ms, &answers)?;
    Ok(Outcome::Ready(Reply { waits, ..reply }))
}

/// Checks the parts of a request that need no session.
fn begin(request: &ShareFetchRequest, version: i16) -> Result<SessionKey, ShareRefusal> {
    let key = session_key(request.group_id.as_ref(), request.member_id.as_ref())?;
    let fetches = request.max_bytes != 0
        || request.min_bytes != 0
        || request.max_records != 0
        || request.max_wait_ms != 0;
    if version >= RENEWALS && request.is_renewal && fetches {
        return Err(ShareRefusal {
            error: ResponseError::InvalidRequest,
            message: Some(
                "maxBytes, minBytes, maxRecords and maxWaitMs must be set to 0 if isRenewAck is true.",
            ),
        });
    }
    Ok(key)
}

fn session_step(
    ctx: &Context,
    key: &SessionKey,
    request: &ShareFetchRequest,
) -> Result<FetchStep, SessionError> {
    let mut add = Vec::new();
    let mut acknowledges = false;
    for (topic, partitions) in &request.topics {
        for (index, batches) in partitions {
            add.push((*topic, *index));
            acknowledges |= !batches.is_empty();
        }
    }
    let forget: Vec<TopicPartition> = request
        .forgotten
        .iter()
        .flat_map(|(topic, partitions)| partitions.iter().map(|index| (*topic, *index)))
        .collect();
    ctx.state.share.session_fetch(
        key,
        request.session_epoch,
        (&add, &forget),
        acknowledges,
        ctx.connection.id,
    )
}

fn wait_of(request: &ShareFetchRequest) -> Duration {
    Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0)).min(MAX_WAIT)
}

/// The partitions of a session. The caller's rights are looked up again, because the metadata may be newer by now.
fn targets_of(
    ctx: &Context,
    partitions: &[(TopicPartition, bool)],
    is_current: bool,
) -> Vec<Target> {
    let rights = ctx.rights();
    let mut readable = ReadableTopics::new(&rights);
    let targets = partitions
        .iter()
        .map(|&(of, _)| match readable.check(of.0) {
            Ok(()) => Target::find(ctx, of, is_current),
            Err(error) => Target {
                of,
                found: Err(error),
            },
        });
    targets.collect()
}

impl Target {
    /// A partition that this node leads, by the newest metadata if they are current.
    fn find(ctx: &Context, of: TopicPartition, is_current: bool) -> Self {
        let found = ctx.state.find_partition(TopicRef::Id(of.0), of.1);
        let found = found.and_then(|found| {
            let (image, partition) = (ctx.state.image(), &found.1);
            let leads =
                partition.leads() && partition.is_in_epoch(&image, partition.leader_epoch());
            match is_current && leads {
                true => Ok(found),
                false => Err(ResponseError::NotLeaderOrFollower),
            }
        });
        Self { of, found }
    }
}

/// Fetches until there are records or errors, or the time is up.
async fn fetch(
    ctx: &Context,
    key: &SessionKey,
    request: &ShareFetchRequest,
    targets: &[Target],
    waits: &mut Waits,
) -> Vec<Found> {
    if targets.is_empty() || !request.acquires() {
        // Still report errors of its partitions.
        let wrong = targets.iter().filter_map(|target| {
            let error = target.found.as_ref().err()?;
            Some(Found::refused(target.of, ShareRefusal::from(*error)))
        });
        return wrong.collect();
    }
    let mut deadline = Instant::now() + wait_of(request);
    let waiting = Waiting::default();
    let worker = ctx.state.share.workers.get_or_create(key);
    loop {
        let is_late = Instant::now() >= deadline;
        waiting.join_list(worker.waiters());
        let (found, retry) = look(ctx, (key, &worker), request, targets, &waiting, is_late).await;
        if retry == Retry::Now {
            tokio::task::yield_now().await;
            continue;
        }
        let has_records = found.iter().any(|f| !f.acquired.is_empty());
        if has_records && !may_still_read(ctx, key, targets) {
            // A DENY arrived while the records were read. They return to the queue when their locks expire.
            return Vec::new();
        }
        if is_late || has_records || found.iter().any(|f| f.error.is_some()) {
            return found;
        }
        // Look once more in both cases, whether woken or timed out.
        let began = Instant::now();
        if let Some(wait) = worker.max_wait(ctx.state.monotonic_ms()) {
            deadline = deadline.min(began + wait);
        }
        let mut wake_at = deadline;
        if fetches_from_one_of_several_leaders(ctx, request) {
            if other_leaders::have_records(&ctx.state, key, &waiting) {
                deadline = deadline.min(began + WAIT_BEFORE_NEXT_LEADER);
            }
            wake_at = deadline.min(began + other_leaders::RESPONSE_LIFETIME);
        }
        if retry == Retry::AfterPause {
            wake_at = wake_at.min(began + COORDINATOR_RETRY_PAUSE);
        }
        drop(tokio::time::timeout_at(wake_at, waiting.changed()).await);
        waits.clients += began.elapsed();
        if !may_still_read(ctx, key, targets) {
            // The member's next request reports the error, and records the denial.
            return Vec::new();
        }
    }
}

/// Whether the member may fetch from no other leader until this fetch ends. Java and franz-go do that with a record limit.
fn fetches_from_one_of_several_leaders(ctx: &Context, request: &ShareFetchRequest) -> bool {
    let is_sequential = mode_of(request) == AcquireMode::RecordLimit
        || ctx.connection.uses_software(&SEQUENTIAL_CLIENTS);
    let has_several_nodes = || ctx.state.image().brokers().nth(1).is_some();
    is_sequential && has_several_nodes() && !is_planted(Fault::WaitAtIdleLeader)
}

/// Whether only other leaders have records for such a member. An empty response needs no round trip to the controller.
fn should_move_on(
    ctx: &Context,
    key: &SessionKey,
    request: &ShareFetchRequest,
    partitions: &[(TopicPartition, bool)],
) -> bool {
    // A partition that is new or has had an error needs the full checks.
    let are_known = partitions.iter().all(|(_, must_send)| !must_send);
    let partitions = partitions.iter().map(|(of, _)| *of);
    are_known
        && fetches_from_one_of_several_leaders(ctx, request)
        && other_leaders::are_the_only_source(&ctx.state, key, partitions)
}

fn mode_of(request: &ShareFetchRequest) -> AcquireMode {
    if request.acquire_mode == 1 {
        AcquireMode::RecordLimit
    } else {
        AcquireMode::BatchOptimized
    }
}

/// Whether the ACLs still allow a fetch that was allowed when it arrived.
fn may_still_read(ctx: &Context, key: &SessionKey, targets: &[Target]) -> bool {
    let rights = ctx.rights();
    let may_read = |on: Resource<'_>| rights.sees(Operation::Read, on);
    let mut found = targets.iter().flat_map(|target| &target.found);
    may_read(Resource::group(&key.group))
        && found.all(|(_, partition)| may_read(Resource::topic(&partition.topic)))
}

/// When a fetch without records looks at its partitions again.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Retry {
    Now,
    AfterPause,
    WhenWoken,
}

/// Looks at all partitions once.
async fn look(
    ctx: &Context,
    (key, worker): (&SessionKey, &Arc<Worker>),
    request: &ShareFetchRequest,
    targets: &[Target],
    waiting: &Waiting,
    is_late: bool,
) -> (Vec<Found>, Retry) {
    let mut retry = Retry::WhenWoken;
    let mut found = Vec::with_capacity(targets.len());
    let mut parts = Vec::with_capacity(targets.len());
    for target in targets {
        match part_of(ctx, key, target).await {
            Ok(part) => {
                // Join the waiting lists before looking for records. Otherwise a change between the two would
                // not wake this fetch.
                waiting.join(part.partition());
                waiting.join_list(part.waiters());
                parts.push((target.of, part));
            }
            // Java's `poll` would throw an exception for this error, so the partition counts as empty for now.
            Err(refusal) if refusal.error == ResponseError::CoordinatorNotAvailable => {
                retry = Retry::AfterPause;
            }
            Err(refusal) => found.push(Found::refused(target.of, refusal)),
        }
    }
    let is_urgent = is_late || !found.is_empty();
    let (state, member, worker) = (ctx.state.clone(), key.member.clone(), worker.clone());
    let asked = RequestLimits::new(ctx, key, request);
    let (mut loaded, mut unread) = (Loaded::default(), Vec::new());
    // A client above its quota gets no records.
    for (of, part) in parts.iter().filter(|_| asked.max_bytes > 0) {
        let filled = part.fill(&state, asked.max_records, &mut loaded).await;
        unread.extend(filled.err().map(|refusal| Found::refused(*of, refusal)));
    }
    let is_far = parts.iter().any(|(_, part)| part.is_far_behind(&state));
    let work = move || asked.take_from(&state, (&member, &worker), &parts, is_urgent);
    let (taken, again) = if is_far {
        ctx.blocking(move |_| work()).await
    } else {
        work()
    };
    let is_empty = taken
        .iter()
        .all(|f| f.acquired.is_empty() && f.error.is_none());
    // A queue that cannot read further records still delivers those in its window.
    unread.retain(|it| taken.iter().all(|found| found.of != it.of));
    found.extend(taken.into_iter().chain(unread));
    if (again || loaded.has_records) && is_empty && !is_urgent {
        retry = Retry::Now;
    }
    (found, retry)
}

async fn part_of(
    ctx: &Context,
    key: &SessionKey,
    target: &Target,
) -> Result<Arc<SharePart>, ShareRefusal> {
    let (_, partition) = target
        .found
        .as_ref()
        .map_err(|error| ShareRefusal::from(*error))?;
    ctx.state
        .share
        .part(&ctx.state, &key.group, partition)
        .await
}

/// The limits of a request over all partitions.
struct RequestLimits {
    mode: AcquireMode,
    max_records: i64,
    batch_size: i64,
    max_bytes: usize,
    min_bytes: usize,
    committed_only: bool,
}

impl RequestLimits {
    fn new(ctx: &Context, key: &SessionKey, request: &ShareFetchRequest) -> Self {
        let settings = ctx.state.group_settings(&key.group);
        let most = ctx.fetch_allowance().unwrap_or(0);
        let max_bytes = usize::try_from(request.max_bytes).unwrap_or(0).min(most);
        Self {
            mode: mode_of(request),
            max_records: i64::from(request.max_records),
            batch_size: i64::from(request.batch_size),
            max_bytes,
            min_bytes: usize::try_from(request.min_bytes)
                .unwrap_or(0)
                .min(max_bytes),
            committed_only: settings.share_isolation_level == "read_committed",
        }
    }

    /// Acquires records from one partition after the other. Acquires nothing while there is time left and
    /// fewer bytes are available than the request waits for.
    fn take_from(
        &self,
        state: &Arc<dlog_broker_context::state::BrokerState>,
        (member, worker): (&Arc<str>, &Arc<Worker>),
        parts: &[(TopicPartition, Arc<SharePart>)],
        is_urgent: bool,
    ) -> (Vec<Found>, bool) {
        let take = RecordRequest {
            member: member.clone(),
            mode: self.mode,
            max_records: self.max_records,
            batch_size: self.batch_size,
            max_bytes: self.max_bytes,
            committed_only: self.committed_only,
        };
        if !is_urgent && self.min_bytes > 1 {
            let readable = parts
                .iter()
                .map(|(_, part)| part.readable_bytes(state, &take));
            // Count a partition that cannot be read as full, so that its error is reported at once.
            let readable = readable.map(|bytes| bytes.unwrap_or(usize::MAX));
            if readable.fold(0_usize, usize::saturating_add) < self.min_bytes {
                return (Vec::new(), false);
            }
        }
        let holdings = Holdings::of(member, parts.iter().map(|(_, part)| part));
        worker.acquire(state, holdings, self.mode, |allowance| {
            let (found, again) = take_in_turn(state, take, allowance, parts);
            let records = found.iter().map(|it| count(&it.acquired)).sum();
            ((found, again), records)
        })
    }
}

/// Acquires records from one partition after the other. Also returns whether to look again at once.
fn take_in_turn(
    state: &Arc<dlog_broker_context::state::BrokerState>,
    mut take: RecordRequest,
    mut allowance: Allowance,
    parts: &[(TopicPartition, Arc<SharePart>)],
) -> (Vec<Found>, bool) {
    let mut found = Vec::with_capacity(parts.len());
    let mut again = false;
    for (of, part) in parts {
        if take.max_records.min(allowance.limit.preferred) <= 0 || take.max_bytes == 0 {
            break;
        }
        match part.take_within(state, &take, allowance) {
            Ok(AcquireResult::Records(taken)) => {
                let records = count(&taken.acquired);
                take.max_records -= records;
                allowance.limit = allowance.limit.minus(records);
                take.max_bytes = take.max_bytes.saturating_sub(taken.records.len());
                found.push(Found {
                    of: *of,
                    error: None,
                    acquired: taken.acquired,
                    records: taken.records,
                });
            }
            Ok(AcquireResult::Nothing) => {}
            Ok(AcquireResult::Again) => again = true,
            Err(refusal) => found.push(Found::refused(*of, refusal)),
        }
    }
    (found, again)
}

fn count(ranges: &[Acquired]) -> i64 {
    ranges.iter().map(|it| it.last - it.first + 1).sum()
}

impl Found {
    fn refused(of: TopicPartition, refusal: ShareRefusal) -> Self {
        Self {
            of,
            error: Some(refusal),
            acquired: Vec::new(),
            records: SliceBytes::Empty,
        }
    }
}

/// The partitions that the answer must contain, by topic: those with records or errors, and those that are
/// new to the session.
fn answers_of(
    ctx: &Context,
    key: &SessionKey,
    found: Vec<Found>,
    acknowledged: Vec<(TopicPartition, Option<ShareRefusal>)>,
    must_send: &HashMap<TopicPartition, bool>,
) -> Vec<PartitionAnswer> {
    let mut answers: HashMap<TopicPartition, PartitionAnswer> = HashMap::new();
    let empty = |of: TopicPartition| PartitionAnswer {
        topic: of.0,
        index: of.1,
        error: None,
        acknowledge_error: None,
        acquired: Vec::new(),
        records: SliceBytes::Empty,
    };
    for (&of, _) in must_send.iter().filter(|(_, must_send)| **must_send) {
        answers.insert(of, empty(of));
    }
    for found in found {
        let bytes = found.records.len();
        if bytes > 0 {
            ctx.state.compaction.client_served();
        }
        if let Some(topic) = ctx.state.partitions.topic_by_id(found.of.0) {
            ctx.connection.topics.note(&topic);
            topic.metrics.bytes_out.inc_by(bytes as u64);
        }
        let one = answers.entry(found.of).or_insert_with(|| empty(found.of));
        one.error = found.error;
        one.acquired = found.acquired;
        one.records = found.records;
    }
    let sent = answers
        .iter()
        .map(|(of, answer)| (*of, answer.error.is_some()));
    ctx.state.share.record_sent(key, sent);
    for (of, refusal) in acknowledged {
        answers
            .entry(of)
            .or_insert_with(|| empty(of))
            .acknowledge_error = refusal;
    }
    let mut answers: Vec<PartitionAnswer> = answers.into_values().collect();
    answers.sort_by_key(|answer| (answer.topic, answer.index));
    answers
}
