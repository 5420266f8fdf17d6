//! Sends requests over one connection, and gives each answer to its caller.
//!
//! Invariants: an answer's length is checked against [`MAX_ANSWER_BYTES`] before memory is allocated. When the connection ends,
//! every waiting caller gets an error. No other request is sent during a login.

use std::collections::VecDeque;
use std::io::{ErrorKind, IoSlice};
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use dlog_env::task::boxed;
use dlog_env::transfer::{TimeLimit, Transfer, send_time};
use dlog_env::{ReadHalf, WriteHalf, box_halves, run_queue, tls};
use dlog_protocol::ProtocolError;
use dlog_protocol::client::{EncodedRequest, HEAD_BYTES, decode_response};
use dlog_protocol::frame::{PREFIX_BYTES, frame_len, other_protocol};
use kafka_protocol::protocol::{Request, StrBytes};
use parking_lot::Mutex;
use tokio::io::{AsyncBufRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::sync::{RwLock, RwLockWriteGuard, mpsc, oneshot};
use tokio::task::AbortHandle;

use crate::error::{ClientError, Result};

/// Size limit of an answer, in bytes.
pub const MAX_ANSWER_BYTES: u32 = 256 << 20;

/// Requests that may wait to be written.
const QUEUE: usize = 64;

/// Advice if the broker closes a new connection without TLS.
const IS_IT_TLS: &str = "; does it speak TLS? (security.protocol, with --command-config) \
    It may also limit the connections from this address";

/// Advice if the broker closes a new connection after ApiVersions.
const IS_IT_LOGIN: &str = "; does it require authentication? (security.protocol, with --command-config, or dlog login) \
    If it is degraded, list other bootstrap brokers too";

/// The first bytes of an alert in TLS, with which a server answers a request without TLS.
const TLS_ALERT: [u8; 2] = [0x15, 0x03];

/// Returns the head of a frame for a correlation id. It is not generic, so that all types of requests share the code that sends.
pub(crate) type Head<'a> = &'a (dyn Fn(i32) -> [u8; HEAD_BYTES] + Sync);

type Waiting = Arc<Mutex<Pending>>;

/// The callers that wait for an answer, in the order of the requests.
#[derive(Default)]
struct Pending {
    queue: VecDeque<Caller>,
    /// The sum of `request_bytes` in the queue.
    unanswered_bytes: usize,
    ended: Option<EndReason>,
    /// Advice if the broker closes the connection before the next answer.
    advice: &'static str,
}

/// A caller that waits for an answer.
struct Caller {
    correlation: i32,
    recipient: Recipient,
    request_bytes: usize,
    time_limit: Option<TimeLimit>,
}

/// The channel for the frames of a caller.
enum Recipient {
    One(oneshot::Sender<Bytes>),
    /// The caller stays in the queue until the response to a later request arrives.
    Several(mpsc::Sender<Bytes>),
}

impl Pending {
    fn push(&mut self, caller: Caller) {
        self.unanswered_bytes += caller.request_bytes;
        self.queue.push_back(caller);
    }

    fn pop(&mut self) -> Option<Caller> {
        let caller = self.queue.pop_front()?;
        self.unanswered_bytes -= caller.request_bytes;
        Some(caller)
    }

    /// Takes the recipient of a response. `None` if no caller expects it.
    fn recipient_of(&mut self, correlation: i32) -> Option<Recipient> {
        loop {
            let caller = self.queue.front()?;
            let is_expected = caller.correlation == correlation;
            match &caller.recipient {
                Recipient::Several(frames) if is_expected => {
                    return Some(Recipient::Several(frames.clone()));
                }
                Recipient::Several(_) => drop(self.pop()),
                Recipient::One(_) => {
                    return is_expected.then(|| self.pop())?.map(|it| it.recipient);
                }
            }
        }
    }

    /// Excludes the time in which an answer arrived from all limits, because the other answers wait behind it.
    fn exclude(&self, time: Duration) {
        for limit in self.queue.iter().filter_map(|it| it.time_limit.as_ref()) {
            limit.exclude(time);
        }
    }
}

/// The reason why a connection has ended.
#[derive(Clone)]
enum EndReason {
    /// The server or this client refused the other in TLS, or only the server speaks TLS.
    Tls(String),
    /// Any other reason.
    Other(String),
}

impl From<std::io::Error> for EndReason {
    fn from(error: std::io::Error) -> Self {
        match tls::failure(&error) {
            Some(reason) => Self::Tls(reason),
            None => Self::Other(error.to_string()),
        }
    }
}

impl From<&str> for EndReason {
    fn from(reason: &str) -> Self {
        Self::Other(reason.to_owned())
    }
}

/// A request on its way to the socket.
struct Frame {
    head: [u8; HEAD_BYTES],
    body: Bytes,
    /// Completed when the operating system has taken the whole frame.
    written: Option<oneshot::Sender<()>>,
}

/// The requests of one connection, and their answers.
pub(crate) struct Requests {
    address: String,
    client_id: StrBytes,
    correlation: AtomicI32,
    outgoing: mpsc::Sender<Frame>,
    waiting: Waiting,
    /// Held for reading while a request is sent, and for writing during a login.
    turn: RwLock<()>,
    tasks: [AbortHandle; 2],
}

impl Requests {
    /// Requests over a new connection.
    pub(crate) fn new(
        (reading, writing): (ReadHalf, WriteHalf),
        address: &str,
        client_id: &str,
    ) -> Self {
        let advice = match reading {
            ReadHalf::Tls(_) => "",
            _ => IS_IT_TLS,
        };
        let waiting = Arc::new(Mutex::new(Pending {
            advice,
            ..Pending::default()
        }));
        let (outgoing, queue) = mpsc::channel(QUEUE);
        let (reading, writing) = box_halves((reading, writing));
        let tasks = [
            run_queue::spawn(boxed(write(writing, queue, waiting.clone()))).abort_handle(),
            run_queue::spawn(boxed(read(BufReader::new(reading), waiting.clone()))).abort_handle(),
        ];
        Self {
            address: address.to_owned(),
            client_id: StrBytes::from_string(client_id.to_owned()),
            correlation: AtomicI32::new(0),
            outgoing,
            waiting,
            turn: RwLock::default(),
            tasks,
        }
    }

    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    pub(crate) fn client_id(&self) -> &StrBytes {
        &self.client_id
    }

    pub(crate) fn is_idle(&self) -> bool {
        let waiting = self.waiting.lock();
        waiting.ended.is_none() && waiting.queue.is_empty()
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.waiting.lock().ended.is_some()
    }

    /// Returns the time limit of a new request: `patience`, and the time to send it and the requests before it.
    pub(crate) fn time_for(&self, body: &Bytes, patience: Duration) -> Duration {
        let size_bytes = self.waiting.lock().unanswered_bytes + body.len();
        patience.saturating_add(send_time(size_bytes))
    }

    /// Advises a login if the broker closes the connection before its next answer.
    pub(crate) fn expect_no_login(&self) {
        self.waiting.lock().advice = IS_IT_LOGIN;
    }

    pub(crate) fn encode<R: Request>(
        &self,
        request: &R,
        version: i16,
    ) -> Result<EncodedRequest<R>> {
        EncodedRequest::new(request, version, &self.client_id)
            .map_err(|error| ClientError::Usage(error.to_string()))
    }

    pub(crate) fn decode<R: Request>(&self, frame: Bytes, version: i16) -> Result<R::Response> {
        decode_response::<R>(frame, version).map_err(|source| self.malformed(source))
    }

    pub(crate) fn malformed(&self, source: ProtocolError) -> ClientError {
        ClientError::Malformed {
            address: self.address.clone(),
            source,
        }
    }

    fn next_correlation_id(&self) -> i32 {
        self.correlation.fetch_add(1, Ordering::Relaxed)
    }

    /// Begins a login. Other requests wait until the result is dropped.
    pub(crate) async fn begin_login(&self) -> RwLockWriteGuard<'_, ()> {
        self.turn.write().await
    }

    /// Sends a request of a login, and waits for its answer.
    pub(crate) async fn call_in_login<R: Request>(
        &self,
        request: &R,
        version: i16,
    ) -> Result<R::Response> {
        let request = self.encode(request, version)?;
        let answer = self
            .send(&|id| request.head(id), request.body().clone())
            .await?;
        let frame = answer.await.map_err(|_| self.disconnected())?;
        self.decode::<R>(frame, version)
    }

    /// Sends a request, and waits for the frame of its answer.
    pub(crate) async fn call(&self, head: Head<'_>, body: &Bytes) -> Result<Bytes> {
        let answer = self.submit(head, body).await?;
        answer.await.map_err(|_| self.disconnected())
    }

    /// Queues a request behind all earlier ones. Returns the channel for the frame of its answer.
    pub(crate) async fn submit(
        &self,
        head: Head<'_>,
        body: &Bytes,
    ) -> Result<oneshot::Receiver<Bytes>> {
        let _turn = self.turn.read().await;
        self.send(head, body.clone()).await
    }

    /// Sends a request that has no answer. Returns when the operating system has accepted all its bytes.
    pub(crate) async fn tell<R: Request>(&self, request: &EncodedRequest<R>) -> Result<()> {
        let (written, told) = oneshot::channel();
        let frame = Frame {
            head: request.head(self.next_correlation_id()),
            body: request.body().clone(),
            written: Some(written),
        };
        let turn = self.turn.read().await;
        if self.is_closed() || self.outgoing.send(frame).await.is_err() {
            return Err(self.disconnected());
        }
        drop(turn);
        told.await.map_err(|_| self.disconnected())
    }

    async fn send(&self, head: Head<'_>, body: Bytes) -> Result<oneshot::Receiver<Bytes>> {
        let (caller, answer) = oneshot::channel();
        self.send_for(Recipient::One(caller), head, body).await?;
        Ok(answer)
    }

    /// Queues a request that has up to `count` responses. Returns the channel for their frames.
    pub(crate) async fn submit_for_several(
        &self,
        head: Head<'_>,
        body: &Bytes,
        count: usize,
    ) -> Result<mpsc::Receiver<Bytes>> {
        let (caller, frames) = mpsc::channel(count);
        let _turn = self.turn.read().await;
        self.send_for(Recipient::Several(caller), head, body.clone())
            .await?;
        Ok(frames)
    }

    /// Replaces the time limit of the newest request.
    pub(crate) fn set_last_time_limit(&self, time_limit: TimeLimit) {
        if let Some(caller) = self.waiting.lock().queue.back_mut() {
            caller.time_limit = Some(time_limit);
        }
    }

    async fn send_for(&self, recipient: Recipient, head: Head<'_>, body: Bytes) -> Result<()> {
        // Reserve the place in the channel first: frames must be sent in the order in which callers are
        // queued, or answers would go to the wrong caller.
        let Ok(room) = self.outgoing.reserve().await else {
            return Err(self.disconnected());
        };
        let mut waiting = self.waiting.lock();
        if waiting.ended.is_some() {
            drop(waiting);
            return Err(self.disconnected());
        }
        let correlation = self.next_correlation_id();
        waiting.push(Caller {
            correlation,
            recipient,
            request_bytes: body.len(),
            time_limit: TimeLimit::current(),
        });
        room.send(Frame {
            head: head(correlation),
            body,
            written: None,
        });
        Ok(())
    }

    /// Ends the connection, with this reason for the callers.
    pub(crate) fn close(&self, reason: &str) {
        end(&self.waiting, reason.into());
        self.tasks.iter().for_each(AbortHandle::abort);
    }

    /// The error of a request on a connection that has ended.
    pub(crate) fn disconnected(&self) -> ClientError {
        let address = self.address.clone();
        match self.waiting.lock().ended.clone() {
            Some(EndReason::Tls(reason)) => ClientError::Tls { address, reason },
            Some(EndReason::Other(reason)) => ClientError::Disconnected { address, reason },
            None => ClientError::Disconnected {
                address,
                reason: "it was closed".to_owned(),
            },
        }
    }
}

impl Drop for Requests {
    fn drop(&mut self) {
        self.tasks.iter().for_each(AbortHandle::abort);
    }
}

fn end(waiting: &Waiting, reason: EndReason) {
    let mut waiting = waiting.lock();
    waiting.ended.get_or_insert(reason);
    // Dropping a caller's sender makes its wait end with an error.
    waiting.queue.clear();
    waiting.unanswered_bytes = 0;
}

async fn write(
    mut stream: impl AsyncWrite + Unpin,
    mut queue: mpsc::Receiver<Frame>,
    waiting: Waiting,
) {
    let mut frames = Vec::with_capacity(QUEUE);
    while queue.recv_many(&mut frames, QUEUE).await > 0 {
        if let Err(error) = write_frames(&mut stream, &frames).await {
            return end(&waiting, error.into());
        }
        for written in frames.drain(..).filter_map(|frame| frame.written) {
            // Ignore the error: the caller may have stopped waiting.
            let _ = written.send(());
        }
    }
}

/// Writes all frames, with as few system calls as the socket allows.
async fn write_frames(
    stream: &mut (impl AsyncWrite + Unpin),
    frames: &[Frame],
) -> std::io::Result<()> {
    let mut slices: Vec<IoSlice<'_>> = frames
        .iter()
        .flat_map(|frame| [IoSlice::new(&frame.head), IoSlice::new(&frame.body)])
        .collect();
    let mut rest = slices.as_mut_slice();
    while !rest.is_empty() {
        match stream.write_vectored(rest).await? {
            0 => return Err(ErrorKind::WriteZero.into()),
            written => IoSlice::advance_slices(&mut rest, written),
        }
    }
    stream.flush().await
}

async fn read(mut stream: impl AsyncBufRead + Unpin, waiting: Waiting) {
    let mut is_first = true;
    let reason = loop {
        match read_frame(&mut stream, &waiting, std::mem::take(&mut is_first)).await {
            Ok(frame) => {
                let Some(&correlation) = frame.first_chunk::<4>() else {
                    break "a response is too short".into();
                };
                let recipient = {
                    let mut waiting = waiting.lock();
                    waiting.advice = "";
                    waiting.recipient_of(i32::from_be_bytes(correlation))
                };
                // A closed channel is no error: the caller may have stopped waiting.
                match recipient {
                    Some(Recipient::One(caller)) => drop(caller.send(frame)),
                    Some(Recipient::Several(caller)) if caller.capacity() > 0 => {
                        drop(caller.try_send(frame));
                    }
                    _ => break "a response arrived without a request".into(),
                }
            }
            Err(reason) => break reason,
        }
    };
    end(&waiting, reason);
}

async fn read_frame(
    stream: &mut (impl AsyncBufRead + Unpin),
    waiting: &Waiting,
    is_first: bool,
) -> Result<Bytes, EndReason> {
    let mut prefix = [0; PREFIX_BYTES];
    if let Err(error) = stream.read_exact(&mut prefix).await {
        return Err(match error.kind() {
            ErrorKind::UnexpectedEof => {
                let advice = waiting.lock().advice;
                EndReason::Other(format!("the broker closed it{advice}"))
            }
            _ => error.into(),
        });
    }
    if prefix.starts_with(&TLS_ALERT) {
        let reason = "the server speaks TLS on this port: set security.protocol=SSL or SASL_SSL, with --command-config, or dlog login";
        return Err(EndReason::Tls(reason.to_owned()));
    }
    let len =
        frame_len(prefix, MAX_ANSWER_BYTES).map_err(|error| match other_protocol(prefix) {
            None if !is_first => EndReason::Other(error.to_string()),
            name => wrong_port(name.unwrap_or("an unknown protocol")),
        })?;
    // HTTP/2 begins with settings of six bytes each, in a frame of the type 4. Its head is also a valid length.
    let may_be_http_2 = is_first && matches!(prefix, [0, 0, size, 4] if size.is_multiple_of(6));
    let body = read_body(stream, len, waiting).await;
    body.map_err(|reason| {
        if may_be_http_2 {
            wrong_port("gRPC or HTTP/2")
        } else {
            reason
        }
    })
}

fn wrong_port(protocol: &str) -> EndReason {
    EndReason::Other(format!(
        "this port speaks {protocol}: use the broker's port for Kafka clients, 9092 by default"
    ))
}

async fn read_body(
    stream: &mut (impl AsyncBufRead + Unpin),
    len: usize,
    waiting: &Waiting,
) -> Result<Bytes, EndReason> {
    let mut transfer = Transfer::default();
    // The operating system provides memory only when it is written to. A large announced length costs nothing until its bytes
    // arrive.
    let mut frame = BytesMut::with_capacity(len);
    while frame.len() < len {
        let missing = len - frame.len();
        let mut limited = (&mut *stream).take(missing as u64);
        let read = limited.read_buf(&mut frame).await?;
        if read == 0 {
            return Err("the broker closed it in the middle of a response".into());
        }
        if let Some(time) = transfer.advance(read) {
            waiting.lock().exclude(time);
        }
    }
    Ok(frame.freeze())
}
