//! `QueueService`: each stream is a member of a share group.
//!
//! Invariant: the jobs that the client holds, those whose outcome is being stored, and those that open fetches request are together
//! at most `max_jobs`. So no job waits in this server while another worker is idle. A page of jobs is decoded only after the
//! previous one is sent, so a stream's memory does not depend on `max_jobs`.

use std::collections::HashMap;
use std::time::Duration;

use dlog_client::{
    Acknowledgement, Client, Deliveries, Delivery, RecordLock, ShareConsumer, ShareConsumerConfig,
};
use dlog_env::task::boxed;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use crate::backend::{Backend, Caller};
use crate::login::admitted;
use crate::message_limit::MessageLimit;
use crate::status::{About, detail, invalid, status, status_detail, stopping, unreadable};
use crate::streams::{HEARTBEAT_INTERVAL, MAX_QUEUED_RESPONSES, check_topics, read_start};
use crate::v1::queue_service_server::QueueService;
use crate::v1::receive_request::Request as RequestKind;
use crate::v1::receive_response::Response as ResponseKind;
use crate::v1::{Heartbeat, Job, JobResult, ReceiveRequest, ReceiveResponse, ReceivingStopped};

/// Limit of `max_jobs`.
const MAX_JOBS: usize = 1000;
/// Size limit of the records in one fetch from a leader, in bytes.
const MAX_FETCH_BYTES: i32 = 4 << 20;
/// Jobs are decoded in pages of this size. Each page of a larger batch decompresses it from its start.
const DECODED_BYTES: usize = 2 << 20;
/// A silent client gets no more jobs this long before its first lock expires. It exceeds the wait of an open fetch.
const SILENCE_MARGIN: Duration = Duration::from_secs(1);

type Responses = mpsc::Sender<Result<ReceiveResponse, Status>>;

/// The service.
pub struct Queues {
    backend: Backend,
    stop: CancellationToken,
}

impl Queues {
    pub fn new(backend: Backend, stop: CancellationToken) -> Self {
        Self { backend, stop }
    }
}

#[tonic::async_trait]
impl QueueService for Queues {
    type ReceiveStream = ReceiverStream<Result<ReceiveResponse, Status>>;

    async fn receive(
        &self,
        request: Request<Streaming<ReceiveRequest>>,
    ) -> Result<Response<Self::ReceiveStream>, Status> {
        let (caller, requests) = admitted(request)?;
        let (responses, out) = mpsc::channel(MAX_QUEUED_RESPONSES);
        let (backend, stop) = (self.backend.clone(), self.stop.clone());
        tokio::spawn(boxed(async move {
            let serving = serve(&backend, &caller, requests, &responses, &stop);
            if let Err(status) = backend.serve(&caller, serving).await {
                tracing::debug!(%status, "the stream of a queue worker ended");
                // The client may have disconnected.
                let _ = responses.send(Err(status)).await;
            }
        }));
        Ok(Response::new(ReceiverStream::new(out)))
    }
}

/// Serves a worker until it closes its stream or this node stops.
async fn serve(
    backend: &Backend,
    caller: &Caller,
    mut requests: Streaming<ReceiveRequest>,
    responses: &Responses,
    stop: &CancellationToken,
) -> Result<(), Status> {
    let start_of = |first: ReceiveRequest| match first.request {
        Some(RequestKind::Start(start)) => Some(start),
        _ => None,
    };
    let start = read_start(&mut requests, start_of).await?;
    check_topics(&start.topics)?;
    if start.group.is_empty() {
        return Err(invalid("group is missing"));
    }
    let max_jobs = usize::try_from(start.max_jobs)
        .ok()
        .filter(|it| *it <= MAX_JOBS);
    let max_jobs =
        max_jobs.ok_or_else(|| invalid(&format!("max_jobs must be between 0 and {MAX_JOBS}")))?;
    let limit = MessageLimit::new(start.max_message_bytes)?;
    let lease = backend.lease_for_stream(caller).await?;
    for topic in &start.topics {
        // A worker with a mistyped topic would wait forever.
        let found = lease.topic(topic).await;
        found.map_err(|error| status(&error, About::topic(topic)))?;
    }
    let mut config = ShareConsumerConfig::new(start.group, start.topics);
    config.max_bytes = MAX_FETCH_BYTES;
    config.decodes_in_pages = true;
    let joined = ShareConsumer::join(Client::clone(&lease), config).await;
    let mut worker = Worker {
        member: joined.map_err(|error| status(&error, About::default()))?,
        responses,
        max_jobs: max_jobs.max(1),
        limit,
        held: HashMap::new(),
        last_job_id: 0,
        results: FuturesUnordered::new(),
        ending: 0,
        phase: Phase::Receiving,
        heartbeat_at: Instant::now(),
        unresponsive_at: None,
    };
    let served = stop.run_until_cancelled(worker.run(requests)).await;
    // A cancelled stream looks like a closed one, so unfinished jobs are the only sign of a crash.
    if served.is_some() && !worker.held.is_empty() {
        drop((worker.held, worker.results));
        worker.member.abandon().await;
    } else {
        worker.member.close().await;
    }
    served.unwrap_or_else(|| Err(stopping()))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Receiving,
    /// The client has sent `stop`, and fetches are still open.
    Stopping,
    Stopped,
    /// The client has closed its side of the stream.
    Closed,
}

struct Worker<'a> {
    member: ShareConsumer,
    responses: &'a Responses,
    max_jobs: usize,
    limit: MessageLimit,
    /// The jobs that the client has not ended, by id.
    held: HashMap<i64, RecordLock>,
    last_job_id: i64,
    /// The acknowledgements and extensions that leaders have not responded to.
    results: FuturesUnordered<BoxFuture<'static, JobResult>>,
    /// Number of those that end a job.
    ending: usize,
    phase: Phase,
    heartbeat_at: Instant,
    /// The time from which a client that holds jobs and sends nothing gets no more. A frozen client would otherwise receive its
    /// expired jobs again until they are dead letters.
    unresponsive_at: Option<Instant>,
}

impl Worker<'_> {
    async fn run(&mut self, mut requests: Streaming<ReceiveRequest>) -> Result<(), Status> {
        self.send(ResponseKind::Heartbeat(Heartbeat {})).await?;
        while self.phase != Phase::Closed || !self.results.is_empty() {
            if self.phase == Phase::Stopping && !self.member.is_fetching() {
                self.phase = Phase::Stopped;
                self.send(ResponseKind::Stopped(ReceivingStopped {}))
                    .await?;
            }
            let wanted = match self.phase {
                _ if self.unresponsive_at.is_some_and(|it| it <= Instant::now()) => 0,
                Phase::Receiving => self.max_jobs.saturating_sub(self.held.len() + self.ending),
                _ => 0,
            };
            let is_open = self.phase != Phase::Closed;
            let polls = is_open && (wanted > 0 || self.member.is_fetching());
            // A client that sends extensions faster than leaders respond has to wait.
            let reads = is_open && self.results.len() < 2 * self.max_jobs;
            tokio::select! {
                biased;
                Some(result) = self.results.next() => {
                    self.ending -= usize::from(!result.is_extension);
                    self.send(ResponseKind::Result(result)).await?;
                }
                request = requests.message(), if reads => match request.map_err(unreadable)? {
                    Some(request) => {
                        self.handle(request).await?;
                        self.unresponsive_at = self.held.values().next().map(silence_limit);
                    }
                    None => self.phase = Phase::Closed,
                },
                () = self.responses.closed() => break,
                () = tokio::time::sleep_until(self.heartbeat_at) => {
                    self.send(ResponseKind::Heartbeat(Heartbeat {})).await?;
                }
                polled = self.member.poll(wanted), if polls => {
                    let deliveries = polled.map_err(|error| status(&error, About::default()))?;
                    self.deliver(deliveries).await?;
                }
            }
        }
        Ok(())
    }

    async fn deliver(&mut self, mut deliveries: Deliveries) -> Result<(), Status> {
        if let Some(error) = deliveries.take_errors().first() {
            return Err(status(error, About::default()));
        }
        // The error of a page is a damaged batch. Its records are released, and finally become dead letters.
        while let Some(page) = deliveries.next_page(DECODED_BYTES) {
            for (delivery, lock) in self.member.split(page) {
                self.send_job(delivery, lock).await?;
            }
        }
        Ok(())
    }

    async fn send_job(&mut self, delivery: Delivery, lock: RecordLock) -> Result<(), Status> {
        self.last_job_id += 1;
        let job = Job {
            id: self.last_job_id,
            topic: delivery.topic.to_string(),
            partition: delivery.partition,
            record: Some(self.limit.convert(delivery.record)),
            delivery_count: delivery.delivery_count.into(),
            lock_duration_ms: i32::try_from(lock.duration().as_millis()).unwrap_or(i32::MAX),
        };
        self.unresponsive_at.get_or_insert(silence_limit(&lock));
        self.held.insert(job.id, lock);
        self.send(ResponseKind::Job(job)).await
    }

    async fn handle(&mut self, request: ReceiveRequest) -> Result<(), Status> {
        let (job_id, outcome, reason) = match request.request {
            Some(RequestKind::Accept(it)) => (it.job_id, Some(Acknowledgement::Accept), None),
            Some(RequestKind::Release(it)) => (it.job_id, Some(Acknowledgement::Release), None),
            Some(RequestKind::Reject(it)) => {
                let reason = Some(it.reason).filter(|it| !it.is_empty());
                (it.job_id, Some(Acknowledgement::Reject), reason)
            }
            Some(RequestKind::Extend(it)) => (it.job_id, None, None),
            Some(RequestKind::Stop(_)) => {
                self.phase = Phase::Stopping;
                return Ok(());
            }
            Some(RequestKind::Start(_)) => {
                return Err(invalid("start is for the first message only"));
            }
            None => return Err(invalid("the request is empty or unknown to this server")),
        };
        let is_extension = outcome.is_none();
        let result = move |error| JobResult {
            job_id,
            is_extension,
            error,
        };
        let sent: BoxFuture<'static, _> = match (self.held.get(&job_id), outcome) {
            (Some(lock), Some(outcome)) => Box::pin(lock.acknowledge(outcome, reason.as_deref())),
            (Some(lock), None) => Box::pin(lock.renew()),
            (None, _) => {
                let unknown = invalid(&format!(
                    "job {job_id} was not sent on this stream, or has already ended"
                ));
                return self
                    .send(ResponseKind::Result(result(Some(status_detail(&unknown)))))
                    .await;
            }
        };
        if !is_extension {
            self.held.remove(&job_id);
            self.ending += 1;
        }
        let finished = async move { result(sent.await.err().map(|error| detail(&error))) };
        self.results.push(Box::pin(finished));
        Ok(())
    }

    async fn send(&mut self, response: ResponseKind) -> Result<(), Status> {
        let response = ReceiveResponse {
            response: Some(response),
        };
        let sent = self.responses.send(Ok(response)).await;
        self.heartbeat_at = Instant::now() + HEARTBEAT_INTERVAL;
        sent.map_err(|_| Status::cancelled("the client disconnected"))
    }
}

/// The time at which a client that holds this lock counts as unresponsive, unless it sends a message.
fn silence_limit(lock: &RecordLock) -> Instant {
    Instant::now() + lock.duration() - SILENCE_MARGIN.min(lock.duration() / 2)
}
