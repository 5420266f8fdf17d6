//! The loop of one connection: read a frame, handle the request, pass the reply to the writing half.
//!
//! Requests are executed one after the other, in the order in which they arrive. The next request is executed
//! while a reply still waits for a flush or a rebalance; this way several produce requests of one client
//! share a flush. Replies are always sent in the order of the requests. The queue between the two halves is
//! bounded: if a client does not read its replies, no more of its requests are read.
//!
//! The fetch of a follower can have [several replies](dlog_broker_hosting::replication::stream). It is executed once for each.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::BytesMut;
use dlog_broker_cluster::message::OPERATOR_KEY;
use dlog_broker_context::connection::request_memory::Reservation;
use dlog_broker_context::connection::{ConnectionInfo, Next};
use dlog_broker_context::reply::{Outcome, Reply};
use dlog_broker_context::served::SERVED;
use dlog_broker_context::{BrokerState, Context};
use dlog_broker_node::metrics::{RequestTimer, Waits};
use dlog_broker_node::request_id;
use dlog_env::transfer::Transfer;
use dlog_protocol::frame::frame_prefix;
use dlog_protocol::newer::{ExtraApi, ExtraRequest, UnregisterController};
use dlog_protocol::{FieldReader, ProtocolError, RawRequest, RequestHead, parse_request};
use dlog_security::act_for;
use futures_util::FutureExt as _;
use kafka_protocol::messages::ApiKey;
use kafka_protocol::protocol::StrBytes;
use tokio::sync::mpsc;
use tokio::time::{Instant, Sleep};
use tokio_util::sync::CancellationToken;

use super::backlog::Backlog;
use super::frame::{FrameBuffer, FrameError};
use super::login::{Beginning, LOGIN_TIMEOUT};
use super::transport::Transport;
use super::{memory, outdated, request_quota, writer};

/// How long an idle connection keeps its empty receive buffer and its implicit fetch session. An active client sends its next
/// request within this time.
const KEEP_BUFFER: Duration = Duration::from_secs(1);

/// How long a stopping server waits for a client to close its end.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// Why a connection ended.
#[derive(Debug, thiserror::Error)]
pub enum Ended {
    /// The client closed it.
    #[error("closed by the client")]
    ByPeer,
    /// Nothing arrived for too long.
    #[error("idle for too long")]
    Idle,
    /// The client sent a large request too slowly, or the request waited too long.
    #[error(
        "its request held memory for too long while other connections waited for queued.max.request.bytes"
    )]
    HoldsMemory,
    /// The server stops.
    #[error("the server is stopping")]
    Shutdown,
    /// A produce with acks=0 failed. It has no reply, so the connection is closed to tell the client.
    #[error("a produce request with acks=0 failed")]
    SilentFailure,
    /// The client did not log in, or could not.
    #[error("authentication failed: {0}")]
    Login(String),
    /// The TLS handshake failed.
    #[error("no TLS: {0}")]
    Handshake(#[source] std::io::Error),
    /// The client did not log in again in time.
    #[error("the authentication has expired")]
    Expired,
    /// The user of the connection was removed or has other groups, nodes must use TLS now, or this node is degraded and sends its
    /// clients away.
    #[error("the caller is no longer admitted")]
    Revoked,
    /// The bytes are no frame.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// The frame is no request.
    #[error(transparent)]
    Protocol(#[from] ProtocolError),
    /// The replies could not be written.
    #[error(transparent)]
    Write(#[from] writer::WriteError),
}

/// A reply on its way to the writing half. It is boxed because the queue of each connection allocates room
/// for 32 of them, even if the connection is idle.
pub(super) struct Queued {
    pub(super) outcome: Outcome,
    pub(super) timer: RequestTimer,
    /// Bytes that it was counted with in the backlog.
    pub(super) held_bytes: usize,
}

impl Queued {
    /// Counts the reply in the backlog.
    pub(super) fn new(outcome: Outcome, timer: RequestTimer, backlog: &Backlog) -> Box<Self> {
        // A pending reply is one to a produce or a heartbeat. These are small and need not be counted.
        let held_bytes = match &outcome {
            Outcome::Ready(reply) => reply.memory_bytes(),
            _ => 0,
        };
        backlog.add(held_bytes);
        Box::new(Self {
            outcome,
            timer,
            held_bytes,
        })
    }
}

/// Serves a connection until it ends.
pub(super) async fn serve(
    state: Arc<BrokerState>,
    stream: Transport,
    info: Arc<ConnectionInfo>,
    beginning: Beginning,
) -> Ended {
    let stop = &info.stop;
    let in_flight = state.settings().clients.max_in_flight_requests;
    let (replies, queue) = mpsc::channel(usize::from(in_flight));
    let backlog = Backlog::default();
    let writing = writer::run(&stream, queue, &backlog, &info, &state);
    let timer = pin!(tokio::time::sleep(KEEP_BUFFER));
    let memory = state.connections.request_memory(&state.settings().clients);
    let mut reading = Reading {
        state: &state,
        stream: &stream,
        info: info.clone(),
        backlog: &backlog,
        buffer: FrameBuffer::default(),
        memory: memory.reservation(),
        is_node: matches!(beginning, Beginning::Node),
        timer,
        trusted: false,
        queued_since: None,
        beginning,
    };
    tokio::pin!(writing);
    // The order matters: the writing half finds new replies because it is polled after the reading half.
    let read = tokio::select! {
        biased;
        ended = reading.run(replies, stop) => Ok(ended),
        result = &mut writing => Err(result.err().map_or(Ended::ByPeer, Ended::Write)),
    };
    // The last replies may take long.
    drop(reading);
    info.call_hook(Next::End);
    // The reading half has dropped its end of the queue. The writing half still sends the replies to all
    // requests that were executed.
    let ended = match read {
        Ok(ended) => ended,
        Err(ended) => return ended,
    };
    match writing.await {
        Ok(()) => match ended {
            Ended::Shutdown => {
                close_gracefully(&stream).await;
                match info.is_revoked.load(Ordering::Relaxed) {
                    true => Ended::Revoked,
                    false => Ended::Shutdown,
                }
            }
            ended => ended,
        },
        Err(error) => Ended::Write(error),
    }
}

pub(super) struct Reading<'a> {
    pub(super) state: &'a Arc<BrokerState>,
    stream: &'a Transport,
    pub(super) info: Arc<ConnectionInfo>,
    pub(super) backlog: &'a Backlog,
    pub(super) buffer: FrameBuffer,
    pub(super) memory: Reservation<'a>,
    is_node: bool,
    /// Ends a wait for bytes. All waits share it, because a timer is cheaper to postpone than to create.
    timer: Pin<&'a mut Sleep>,
    /// Whether a valid request has arrived. Until then less memory is reserved at once, and a smaller size limit holds for
    /// what does not begin as a request, so that strangers cannot make the server allocate much.
    trusted: bool,
    /// The start of the last request's hold for a quota, if the next request arrived during it.
    pub(super) queued_since: Option<Instant>,
    /// `Open` once it is over.
    pub(super) beginning: Beginning,
}

impl Reading<'_> {
    async fn run(&mut self, replies: mpsc::Sender<Box<Queued>>, stop: &CancellationToken) -> Ended {
        loop {
            if self.backlog.is_full() {
                // If the client never reads again, the writing half ends the connection with a time-out.
                tokio::select! {
                    biased;
                    () = self.backlog.room() => {}
                    () = stop.cancelled() => return Ended::Shutdown,
                }
            }
            let frame = match self.next_frame(stop).await {
                Ok(frame) => frame,
                Err(ended) => return self.beginning.failure().unwrap_or(ended),
            };
            // A client that keeps its socket full never waits, and so would not notice `stop`.
            if self.info.is_revoked.load(Ordering::Relaxed) {
                return Ended::Shutdown;
            }
            self.info.call_hook(Next::Request);
            match self.handle(frame, &replies, stop).await {
                Ok(()) => {}
                Err(ended) => return ended,
            }
            self.end_request();
            if let Some(wait) = self.info.take_mute() {
                self.release_before_wait();
                self.state.metrics.muted(wait);
                tokio::select! {
                    biased;
                    () = tokio::time::sleep(wait) => {}
                    () = stop.cancelled() => return Ended::Shutdown,
                    // A pause may last minutes, and must not keep a closed socket open.
                    () = Box::pin(self.abandoned()) => return Ended::ByPeer,
                }
            }
            // Let other tasks run: a client that always has another request ready would otherwise keep this
            // worker thread for itself.
            tokio::task::consume_budget().await;
        }
    }

    async fn handle(
        &mut self,
        frame: bytes::Bytes,
        replies: &mpsc::Sender<Box<Queued>>,
        stop: &CancellationToken,
    ) -> Result<(), Ended> {
        self.info.meter.received(frame.len() + 4);
        let queued_since = self.queued_since.take();
        let frame = match self.beginning {
            Beginning::Open => frame,
            // Boxed, so that the tasks of idle connections stay small.
            _ => match Box::pin(self.begin(frame, replies)).await? {
                Some(frame) => frame,
                None => return Ok(()),
            },
        };
        if let Some(answered) = self.answer_without_codec(&frame).await? {
            return replies.send(answered).await.map_err(|_| Ended::ByPeer);
        }
        if let Some(raw) = ExtraRequest::parse(&frame)? {
            return Box::pin(self.handle_streams_group(raw, replies)).await;
        }
        let raw = match parse_request(frame, SERVED) {
            Ok(raw) => raw,
            Err(ProtocolError::UnsupportedVersion {
                api: ApiKey::ApiVersions,
                correlation_id,
                ..
            }) => {
                return self.refuse_api_versions(correlation_id, replies).await;
            }
            Err(error) => return Err(error.into()),
        };
        self.trusted = true;
        if raw.api == ApiKey::Produce {
            // The hold precedes the timer, because it is no latency of this node.
            let delay = self.charge_produce(&raw);
            if !delay.hold.is_zero() {
                Box::pin(self.hold(&raw, delay, queued_since)).await?;
            }
        }
        if self.info.is_restricted_by(&self.state.cluster.gate) {
            self.check_while_outdated(&raw)?;
        }
        loop {
            self.execute(&raw, replies, stop).await?;
            if raw.api != ApiKey::Fetch || !self.info.fetches.has_stream() {
                return Ok(());
            }
        }
    }

    /// Executes a request, and queues its reply.
    async fn execute(
        &mut self,
        raw: &RawRequest,
        replies: &mpsc::Sender<Box<Queued>>,
        stop: &CancellationToken,
    ) -> Result<(), Ended> {
        let timer = self.state.metrics.request(raw.api);
        // Reserve room in the queue before executing the request, so that there is always a place for its
        // reply.
        let Ok(room) = replies.reserve().await else {
            return Err(Ended::ByPeer);
        };
        let mut outcome = if may_wait(raw.api) {
            self.release_before_wait();
            let mut held = self.memory.take();
            let has_memory = held.bytes() > 0;
            tokio::select! {
                biased;
                outcome = self.dispatch(raw) => outcome?,
                () = async { Box::pin(memory::overstay(&mut held)).await }, if has_memory => return Err(Ended::HoldsMemory),
                // Such a request may wait for minutes. Stop waiting when the server shuts down or the client
                // has gone.
                () = stop.cancelled() => return Err(Ended::Shutdown),
                () = closed_by_client(self.stream) => return Err(Ended::ByPeer),
            }
        } else {
            self.dispatch(raw).await?
        };
        if waits_for_members(raw.api)
            && let Outcome::Ready(reply) = &mut outcome
        {
            reply.waits.clients = timer.elapsed();
        }
        self.charge_time(
            (raw.api as i16, raw.version),
            raw.client_id.as_ref(),
            &mut outcome,
        );
        match outcome {
            Outcome::Silent => {
                self.state.metrics.finished(timer, &Waits::default(), &[]);
                Ok(())
            }
            Outcome::Close => Err(Ended::SilentFailure),
            outcome => {
                room.send(Queued::new(outcome, timer, self.backlog));
                Ok(())
            }
        }
    }

    /// Applies `request_percentage` after a request with this key and version. A request without a client id counts for the first
    /// id of its connection.
    #[inline]
    fn charge_time(
        &self,
        (key, version): (i16, i16),
        client_id: Option<&StrBytes>,
        outcome: &mut Outcome,
    ) {
        if self.state.cluster.controller.has_quotas() || self.info.meter.time.is_measured() {
            let first_id = || self.info.client_id.get().cloned().map(StrBytes::from);
            let ctx = Context::new(
                self.state.clone(),
                self.info.clone(),
                version,
                client_id.cloned().or_else(first_id),
            );
            request_quota::charge(&ctx, key, outcome);
        }
    }

    /// Whether a further request has begun to arrive.
    pub(super) fn has_further_request(&self) -> bool {
        let peeking = tokio::task::unconstrained(self.stream.peek());
        !self.buffer.is_empty() || matches!(peeking.now_or_never(), Some(Ok(Some(_))))
    }

    /// Waits until the client has closed the connection. Never returns if the client has sent further requests.
    pub(super) async fn abandoned(&self) {
        if !self.buffer.is_empty() {
            std::future::pending::<()>().await;
        }
        closed_by_client(self.stream).await;
    }

    /// Ends the connection if another node must answer the request.
    #[cold]
    fn check_while_outdated(&self, raw: &RawRequest) -> Result<(), Ended> {
        if outdated::may_answer(&self.state.image(), self.state.node_id(), raw)? {
            return Ok(());
        }
        tracing::debug!(connection = self.info.id, api = ?raw.api, "request refused: the metadata of this node is outdated");
        Err(self.end_at_once())
    }

    /// Answers a request of a streams group.
    async fn handle_streams_group(
        &mut self,
        raw: ExtraRequest,
        replies: &mpsc::Sender<Box<Queued>>,
    ) -> Result<(), Ended> {
        self.trusted = true;
        if self.info.is_restricted_by(&self.state.cluster.gate) {
            return Err(self.end_at_once());
        }
        let timer = RequestTimer::of_key(raw.api.key);
        let room = replies.reserve().await.map_err(|_| Ended::ByPeer)?;
        self.info.remember_client_id(raw.client_id.as_deref());
        let ctx = Context::new(
            self.state.clone(),
            self.info.clone(),
            raw.head.version,
            raw.client_id.clone(),
        );
        let answer = dlog_broker_client_apis::dispatch_streams_group(&ctx, &raw);
        let mut outcome = self.with_id(raw.head.correlation_id, answer).await?;
        self.charge_time(
            (raw.api.key, raw.head.version),
            raw.client_id.as_ref(),
            &mut outcome,
        );
        room.send(Queued::new(outcome, timer, self.backlog));
        Ok(())
    }

    /// Closes the connection of a node with outdated metadata.
    fn end_at_once(&self) -> Ended {
        // Earlier replies may wait for the disk, and the client must not wait for them.
        let _ = self.stream.finish();
        // A full socket has not taken the end of TLS.
        let _ = self.stream.socket().finish();
        Ended::Shutdown
    }

    /// Answers two APIs that `ApiKey` lacks: that of our own commands, and UnregisterController. `None` for all other frames.
    async fn answer_without_codec(
        &self,
        frame: &bytes::Bytes,
    ) -> Result<Option<Box<Queued>>, Ended> {
        let begin = |client_id| {
            let context = Context::new(self.state.clone(), self.info.clone(), 0, client_id);
            (self.state.metrics.request(ApiKey::Envelope), context)
        };
        let (timer, mut outcome) = if let Some((correlation_id, question)) = operator_request(frame)
        {
            let (timer, context) = begin(None);
            let answer = self.state.admin_apis.answer_operator(&context, question);
            let answer = self.with_id(correlation_id, answer).await;
            (timer, Outcome::Ready(own_reply(correlation_id, &answer)?))
        } else if let Some(request) = UnregisterController::parse(frame)? {
            let (timer, context) = begin(request.client_id.clone());
            let response = self
                .state
                .admin_apis
                .unregister_controller(&context, &request)?;
            (timer, Outcome::Ready(Reply::bytes(response)))
        } else {
            return Ok(None);
        };
        self.charge_time((ApiKey::Envelope as i16, 0), None, &mut outcome);
        Ok(Some(Queued::new(outcome, timer, self.backlog)))
    }

    async fn dispatch(&self, raw: &RawRequest) -> Result<Outcome, ProtocolError> {
        self.info.remember_client_id(raw.client_id.as_deref());
        let ctx = Context::new(
            self.state.clone(),
            self.info.clone(),
            raw.version,
            raw.client_id.clone(),
        );
        let dispatched = crate::dispatch::dispatch(&ctx, raw);
        if is_frequent(raw.api) {
            return dispatched.await;
        }
        self.with_id(raw.correlation_id, dispatched).await
    }

    /// Gives the work of a request its id and its caller.
    fn with_id<F: Future>(&self, correlation_id: i32, work: F) -> impl Future<Output = F::Output> {
        let (node, connection) = (self.state.node_id(), self.info.id);
        let id = format!("{node}-{connection}-{correlation_id}");
        request_id::for_caller(id.into(), self.info.caller().clone(), work)
    }

    /// Answers an ApiVersions request whose version is not served. The answer has version 0, which every
    /// client can read, and lists the versions that are served.
    async fn refuse_api_versions(
        &self,
        correlation_id: i32,
        replies: &mpsc::Sender<Box<Queued>>,
    ) -> Result<(), Ended> {
        let reply = dlog_broker_client_apis::api_versions::unsupported(correlation_id)?;
        let timer = self.state.metrics.request(ApiKey::ApiVersions);
        let mut outcome = Outcome::Ready(reply);
        self.charge_time((ApiKey::ApiVersions as i16, 0), None, &mut outcome);
        let queued = Queued::new(outcome, timer, self.backlog);
        replies.send(queued).await.map_err(|_| Ended::ByPeer)
    }

    /// Waits for a whole frame.
    async fn next_frame(&mut self, stop: &CancellationToken) -> Result<bytes::Bytes, Ended> {
        let is_pending = matches!(&self.beginning, Beginning::Login(login) if login.is_pending());
        let (first, most, idle) = {
            let settings = self.state.settings();
            let most = match is_pending {
                true => settings.security.sasl_server_max_receive_size,
                false => settings.clients.socket_request_max_bytes,
            };
            (
                settings.clients.first_request_max_bytes.min(most),
                most,
                Duration::from_millis(settings.clients.connections_max_idle_ms),
            )
        };
        let (mut transfer, mut counted_bytes) = (Transfer::default(), 0);
        let mut deadline = match is_pending {
            true => self.info.since + LOGIN_TIMEOUT,
            false => Instant::now() + idle,
        };
        loop {
            let limit = if self.has_invalid_head() { first } else { most };
            if let Some(frame) = self.buffer.take(limit)? {
                return Ok(frame);
            }
            let room = if self.is_node || is_pending {
                self.buffer.with_room(self.trusted)
            } else {
                deadline += self.reserve_memory(stop).await?;
                self.buffer
                    .with_reserved_room(self.trusted, self.memory.bytes())
            };
            match self.stream.try_read_buf(room) {
                Ok(1..) => tokio::task::consume_budget().await,
                Ok(0) if self.buffer.is_empty() => return Err(Ended::ByPeer),
                Ok(0) => return Err(FrameError::Truncated.into()),
                Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {
                    // A connection is not idle while a request arrives.
                    let new_bytes = self.buffer.size_bytes() - counted_bytes;
                    counted_bytes += new_bytes;
                    if !is_pending && let Some(time) = transfer.advance(new_bytes) {
                        deadline += time;
                    }
                    if self.memory.bytes() > 0 && !self.buffer.is_empty() {
                        self.wait_with_memory(deadline, stop).await?;
                        continue;
                    }
                    match self.wait_readable(deadline, stop).await {
                        // A worker sends nothing to a leader while it runs a job. Closing would release that job.
                        Err(Ended::Idle)
                            if !is_pending
                                && self.buffer.is_empty()
                                && self.state.share.connection_holds_records(self.info.id) =>
                        {
                            deadline = Instant::now() + idle;
                        }
                        waited => waited?,
                    }
                }
                Err(error) => return Err(FrameError::Io(error).into()),
            }
        }
    }

    /// Whether the first frame that arrives is not a request. Clients that ask one node for the versions of all may begin with a
    /// large produce request, so a valid head is enough to be accepted as a client.
    fn has_invalid_head(&self) -> bool {
        let is_refused = |head: RequestHead| {
            // This frame has all groups of a caller.
            let names_caller =
                head.key == act_for::KEY && matches!(self.beginning, Beginning::Node);
            !names_caller && head.api(SERVED).is_err() && ExtraApi::requested(head).is_none()
        };
        !self.trusted && self.buffer.head().is_some_and(is_refused)
    }

    pub(super) async fn wait_readable(
        &mut self,
        deadline: Instant,
        stop: &CancellationToken,
    ) -> Result<(), Ended> {
        // A TLS connection that gets records without data is always readable.
        let now = Instant::now();
        if stop.is_cancelled() {
            return Err(Ended::Shutdown);
        }
        if now >= deadline {
            return Err(Ended::Idle);
        }
        let kept_until = (now + KEEP_BUFFER).min(deadline);
        let mut until = kept_until;
        loop {
            self.timer.as_mut().reset(until);
            tokio::select! {
                biased;
                ready = self.stream.readable() => {
                    ready.map_err(FrameError::Io)?;
                    return Ok(());
                }
                () = stop.cancelled() => return Err(Ended::Shutdown),
                () = self.timer.as_mut() => {
                    if until >= deadline {
                        return Err(Ended::Idle);
                    }
                    self.buffer.shrink();
                    // Only a connection without a partial request waits this long with a reservation.
                    self.release_before_wait();
                    self.info.fetches.keep_implicit_session(None);
                    until = deadline;
                }
            }
        }
    }
}

/// The correlation id and the question of a frame, if it is a request of the API for operators.
fn operator_request(frame: &[u8]) -> Option<(i32, &[u8])> {
    let mut fields = FieldReader::plain(frame);
    let head = RequestHead::read(&mut fields).ok()?;
    (head.key == OPERATOR_KEY).then(|| (head.correlation_id, fields.rest()))
}

/// The frame of an answer that is not a Kafka message.
pub(super) fn own_reply(correlation_id: i32, answer: &[u8]) -> Result<Reply, Ended> {
    let len = answer.len() + 4;
    let prefix = frame_prefix(len).ok_or_else(|| ProtocolError::Encoding {
        api: ApiKey::Envelope,
        version: 0,
        reason: format!("{len} bytes are not a valid frame"),
    })?;
    let frame = [&prefix, &correlation_id.to_be_bytes(), answer].concat();
    Ok(Reply::bytes(frame.into()))
}

/// Closes the connection so that the client still receives the last replies. If the socket were closed while
/// it holds unread requests, the operating system would reset the connection and discard replies that the
/// client has not read yet.
async fn close_gracefully(stream: &Transport) {
    // The `Closer` of a TLS connection does the same.
    if stream.is_encrypted() || stream.finish().is_err() {
        return;
    }
    let drain = async {
        let mut unread = BytesMut::with_capacity(16 << 10);
        while stream.readable().await.is_ok() {
            unread.clear();
            match stream.try_read_buf(&mut unread) {
                Ok(0) => return,
                Err(error) if error.kind() != std::io::ErrorKind::WouldBlock => return,
                _ => {}
            }
        }
    };
    // Do not wait longer for a client that does not close its end.
    drop(tokio::time::timeout(CLOSE_TIMEOUT, drain).await);
}

/// Whether a request may wait for other clients, for example for new records or for a rebalance.
fn may_wait(api: ApiKey) -> bool {
    matches!(
        api,
        ApiKey::Fetch | ApiKey::JoinGroup | ApiKey::SyncGroup | ApiKey::ShareFetch
    )
}

/// Whether requests of this API are frequent and never forwarded. These get no id.
fn is_frequent(api: ApiKey) -> bool {
    matches!(
        api,
        ApiKey::Produce
            | ApiKey::Fetch
            | ApiKey::ShareFetch
            | ApiKey::ShareAcknowledge
            | ApiKey::Heartbeat
            | ApiKey::ConsumerGroupHeartbeat
            | ApiKey::ShareGroupHeartbeat
            | ApiKey::OffsetCommit
    )
}

/// Whether a request is answered when the other members of a group have joined, or have their assignment.
fn waits_for_members(api: ApiKey) -> bool {
    matches!(api, ApiKey::JoinGroup | ApiKey::SyncGroup)
}

/// Waits until the client has closed the connection. If the client has sent more requests in the meantime,
/// this never returns.
async fn closed_by_client(stream: &Transport) {
    if let Ok(Some(_)) = stream.peek().await {
        std::future::pending::<()>().await;
    }
}
