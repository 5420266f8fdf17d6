//! The writing half of a connection. It sends replies in order, with as few system calls as possible.
//!
//! Bytes in memory are sent with `sendmsg`, with `MSG_MORE` if a file range follows. File ranges are sent
//! with `sendfile`. If a range is not in the page cache, a thread of the blocking pool sends it, so that no
//! tokio worker waits for a disk. Small ranges are read into memory, so that many of them share one `sendmsg`.
//!
//! With TLS all ranges pass through memory. The worker reads those in the page cache, and the blocking pool reads the others.
//! On systems other than Linux, and on file systems without `RWF_NOWAIT`, the blocking pool handles all ranges.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::{Buf, Bytes};
use dlog_broker_context::BrokerState;
use dlog_broker_context::connection::ConnectionInfo;
use dlog_broker_context::reply::{Outcome, Reply, ReplyPart};
use dlog_broker_node::metrics::RequestTimer;
use dlog_env::task::run_blocking;
use dlog_env::tls::TlsConnection;
use dlog_env::{Stream, spawn_blocking};
use dlog_storage::Threads;
use dlog_storage::disk::DiskFile;
use rustix::io::Errno;
use tokio::sync::mpsc::{self, error::TryRecvError};
use tokio::time::Instant;

use super::backlog::Backlog;
use super::connection::Queued;
use super::ranges::{cached_bytes, gather_cached, load, read_cached};
use super::transport::Transport;
use crate::net::system::READS_WITHOUT_WAITING;

/// Up to this many bytes of replies are collected and then written together.
const GATHER_BYTES: usize = 256 << 10;

/// Most pieces of memory in one system call. It is the limit of Linux and macOS.
const GATHER_SLICES: usize = 1024;

/// Most bytes given to one `sendfile`.
const SENDFILE_BYTES: usize = 512 << 10;

/// A file range of at most this size is copied. That takes one system call, and `sendfile` takes four: two tests of the page
/// cache, the bytes before the range, and the range.
const COPIED_BYTES: usize = 16 << 10;

/// File ranges are copied into memory only within this many bytes from the front.
const COPY_AHEAD_BYTES: usize = 512 << 10;

thread_local! {
    /// Holds cached file ranges until they are encrypted. All connections of a worker share it.
    static PLAINTEXT: RefCell<Vec<u8>> = RefCell::new(vec![0; TlsConnection::WRITE_BYTES]);
}

/// Why replies cannot be written any more.
#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    /// The client has not read anything for too long.
    #[error("the client did not read its replies for {0:?}")]
    Timeout(Duration),
    /// The file ends before the end of the range, whose length was already sent to the client.
    #[error("a log file is shorter than the range that was announced to the client")]
    FileEnded,
    /// The operating system's error.
    #[error("cannot write: {0}")]
    Io(#[from] io::Error),
}

impl WriteError {
    /// Whether the cause is a file, and not the connection.
    fn is_of_file(&self) -> bool {
        match self {
            Self::FileEnded => true,
            Self::Io(error) => Errno::from_io_error(error) == Some(Errno::IO),
            Self::Timeout(_) => false,
        }
    }
}

/// Writes the replies of a connection until the reading half closes the queue.
///
/// The caller must poll this future after each poll of the reading half, because a queued reply wakes no task.
pub(super) async fn run(
    stream: &Transport,
    mut queue: mpsc::Receiver<Box<Queued>>,
    backlog: &Backlog,
    info: &ConnectionInfo,
    state: &BrokerState,
) -> Result<(), WriteError> {
    let mut writer = ResponseWriter {
        stream,
        threads: &state.env.threads,
        timeout: Duration::from_millis(state.settings().clients.write_timeout_ms),
        parts: VecDeque::new(),
        disk: Duration::ZERO,
    };
    let mut written: Vec<(RequestTimer, Reply)> = Vec::new();
    let mut waiting: Option<Box<Queued>> = None;
    loop {
        let next = match waiting.take() {
            Some(queued) => Some(queued),
            None => poll_fn(|_| poll_queue(&mut queue)).await,
        };
        let Some(next) = next else {
            return Ok(());
        };
        let Queued {
            outcome,
            timer,
            mut held_bytes,
        } = *next;
        let reply = match outcome {
            Outcome::Ready(reply) => reply,
            Outcome::Pending(pending) => pending.await,
            Outcome::Silent | Outcome::Close => Reply::default(),
        };
        let mut gathered = reply.len();
        written.push((timer, reply));
        // Also take the following replies that are ready, and send all with the same system calls.
        while gathered < GATHER_BYTES && waiting.is_none() {
            let Ok(mut queued) = queue.try_recv() else {
                break;
            };
            match ready_now(&mut queued.outcome).await {
                Some(reply) => {
                    gathered += reply.len();
                    held_bytes += queued.held_bytes;
                    written.push((queued.timer, reply));
                }
                None => waiting = Some(queued),
            }
        }
        for (_, reply) in &mut written {
            for part in reply.parts.drain(..) {
                writer.push(part);
            }
        }
        writer.write_all().await?;
        backlog.take(held_bytes);
        info.meter.sent(gathered);
        // Replies that are written together wait for each other's disk reads.
        let disk = std::mem::take(&mut writer.disk);
        for (timer, mut reply) in written.drain(..) {
            reply.waits.disk += disk;
            state.metrics.finished(timer, &reply.waits, &reply.errors);
        }
    }
}

/// Whether the blocking pool must read a range that `copy_small_ranges` has left. One visit serves many small ranges, which matters
/// on a file system that cannot tell what is cached.
fn must_load(part: &ReplyPart) -> bool {
    let is_small = matches!(part, ReplyPart::File { file, len, .. } if *len <= COPIED_BYTES && file.descriptor().is_some());
    is_small || !READS_WITHOUT_WAITING
}

/// Takes the next reply without registering a waker. Both halves are one task, and a task that wakes itself is scheduled again
/// and wakes another worker.
fn poll_queue(queue: &mut mpsc::Receiver<Box<Queued>>) -> Poll<Option<Box<Queued>>> {
    match queue.try_recv() {
        Ok(queued) => Poll::Ready(Some(queued)),
        Err(TryRecvError::Empty) => Poll::Pending,
        Err(TryRecvError::Disconnected) => Poll::Ready(None),
    }
}

/// The reply, if it is ready.
async fn ready_now(outcome: &mut Outcome) -> Option<Reply> {
    match outcome {
        Outcome::Ready(reply) => Some(std::mem::take(reply)),
        Outcome::Pending(pending) => match futures_util::poll!(pending.as_mut()) {
            Poll::Ready(reply) => Some(reply),
            Poll::Pending => None,
        },
        Outcome::Silent | Outcome::Close => Some(Reply::default()),
    }
}

struct ResponseWriter<'a> {
    stream: &'a Transport,
    threads: &'a Threads,
    timeout: Duration,
    parts: VecDeque<ReplyPart>,
    /// Time spent waiting for the disk, for the replies that are being written.
    disk: Duration,
}

impl ResponseWriter<'_> {
    /// Queues a part. The end of a range that is still in a write buffer is sent from memory.
    fn push(&mut self, part: ReplyPart) {
        if let ReplyPart::File {
            ref file,
            position,
            len,
        } = part
            && let Some((file, unwritten)) = file.split_unwritten(position, len)
        {
            let len = len - unwritten.len();
            let parts = [
                ReplyPart::File {
                    file,
                    position,
                    len,
                },
                ReplyPart::Bytes(unwritten),
            ];
            self.parts
                .extend(parts.into_iter().filter(|part| !part.is_empty()));
        } else {
            self.parts.push_back(part);
        }
    }

    async fn write_all(&mut self) -> Result<(), WriteError> {
        loop {
            let result = match self.stream {
                Transport::Plain(stream) => self.write_plain(stream).await,
                Transport::Tls(tls) => self.write_encrypted(tls).await,
            };
            match result {
                Err(WriteError::Io(error)) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.wait_writable().await?;
                }
                result => return result,
            }
        }
    }

    /// Writes until the socket has all parts, or is full.
    async fn write_plain(&mut self, stream: &Arc<Stream>) -> Result<(), WriteError> {
        loop {
            self.copy_small_ranges();
            let sent = match self.parts.front() {
                None => return Ok(()),
                Some(ReplyPart::Bytes(_)) => self.send_bytes(stream)?,
                Some(part) if must_load(part) => {
                    self.load_ranges().await?;
                    continue;
                }
                Some(ReplyPart::File {
                    file,
                    position,
                    len,
                }) => {
                    let (file, position, len) = (file.clone(), *position, *len);
                    let sent = self.send_file(stream, &file, position, len).await;
                    if sent.as_ref().is_err_and(WriteError::is_of_file) {
                        file.report_unreadable();
                    }
                    sent?
                }
            };
            self.advance(sent);
        }
    }

    /// Encrypts and writes until the socket has all parts, or is full.
    async fn write_encrypted(&mut self, tls: &TlsConnection) -> Result<(), WriteError> {
        let mut left: usize = self.parts.iter().map(ReplyPart::len).sum();
        loop {
            // After a flush the connection takes a whole buffer, so no range is read twice.
            tls.try_flush()?;
            if self.parts.is_empty() {
                return Ok(());
            }
            let sent = PLAINTEXT.with_borrow_mut(|buffer| {
                let more = left > buffer.len();
                let slices = gather_cached(&self.parts, buffer);
                (!slices.is_empty()).then(|| tls.try_send(&slices, more))
            });
            match sent.transpose()? {
                Some(sent) => {
                    self.advance(sent);
                    left -= sent;
                }
                None => self.load_ranges().await?,
            }
            if left > 0 {
                // A large reply to a fast client would otherwise keep this worker for itself.
                tokio::task::consume_budget().await;
            }
        }
    }

    /// Reads the file ranges at the front in the blocking pool.
    async fn load_ranges(&mut self) -> Result<(), WriteError> {
        let mut parts = std::mem::take(&mut self.parts);
        let began = Instant::now();
        let loading = run_blocking(self.threads, move || {
            let result = load(&mut parts, COPY_AHEAD_BYTES);
            (parts, result)
        });
        let (parts, result) = loading.await.map_err(io::Error::other)?;
        self.parts = parts;
        self.disk += began.elapsed();
        result
    }

    /// Replaces the small, cached file ranges that the next `sendmsg` can take by their bytes.
    fn copy_small_ranges(&mut self) {
        let mut end = 0;
        for part in self.parts.iter_mut().take(GATHER_SLICES) {
            end += part.len();
            if end > COPY_AHEAD_BYTES {
                return;
            }
            let ReplyPart::File {
                file,
                position,
                len,
            } = part
            else {
                continue;
            };
            let descriptor = file.descriptor().filter(|_| *len <= COPIED_BYTES);
            match descriptor.and_then(|descriptor| read_cached(descriptor, *position, *len)) {
                Some(bytes) => *part = ReplyPart::Bytes(bytes),
                None => return,
            }
        }
    }

    async fn wait_writable(&self) -> Result<(), WriteError> {
        match tokio::time::timeout(self.timeout, self.stream.writable()).await {
            Ok(Err(error)) if error.kind() == io::ErrorKind::TimedOut => {
                Err(WriteError::Timeout(self.timeout))
            }
            Ok(ready) => Ok(ready?),
            Err(_) => Err(WriteError::Timeout(self.timeout)),
        }
    }

    /// Sends the pieces of memory at the front.
    fn send_bytes(&self, stream: &Stream) -> io::Result<usize> {
        if let (1, Some(ReplyPart::Bytes(bytes))) = (self.parts.len(), self.parts.front()) {
            return stream.try_send(&[IoSlice::new(bytes)], false);
        }
        let parts = self.parts.iter().take(GATHER_SLICES);
        let slices = parts.map_while(|part| match part {
            ReplyPart::Bytes(bytes) => Some(IoSlice::new(bytes)),
            ReplyPart::File { .. } => None,
        });
        let slices: Vec<_> = slices.collect();
        stream.try_send(&slices, slices.len() < self.parts.len())
    }

    /// Sends from the front of a file range; returns the bytes sent.
    async fn send_file(
        &mut self,
        stream: &Arc<Stream>,
        file: &Arc<dyn DiskFile>,
        position: u64,
        len: usize,
    ) -> Result<usize, WriteError> {
        let len = len.min(SENDFILE_BYTES);
        let Some(descriptor) = file.descriptor().filter(|_| stream.takes_files()) else {
            return self.send_copy(stream, file, position, len).await;
        };
        let cached = cached_bytes(descriptor, position, len);
        let sent = if cached > 0 {
            stream.try_send_file(descriptor, position, cached)?
        } else {
            let (stream, file) = (stream.clone(), file.clone());
            // Wait until the socket takes bytes before using a blocking thread, so that the thread does not
            // have to wait.
            self.wait_writable().await?;
            let sending = spawn_blocking(self.threads, move || {
                let descriptor = file.descriptor().ok_or(io::ErrorKind::Unsupported)?;
                stream.try_send_file(descriptor, position, len)
            });
            let began = Instant::now();
            let sent = sending.await;
            self.disk += began.elapsed();
            sent.map_err(io::Error::other)??
        };
        if sent == 0 {
            Err(WriteError::FileEnded)
        } else {
            Ok(sent)
        }
    }

    /// For ranges without a descriptor, and for simulated connections.
    async fn send_copy(
        &self,
        stream: &Stream,
        file: &Arc<dyn DiskFile>,
        position: u64,
        len: usize,
    ) -> Result<usize, WriteError> {
        let file = file.clone();
        let reading = spawn_blocking(self.threads, move || {
            let mut buffer = vec![0; len];
            file.read_at(&mut buffer, position)
                .inspect_err(|_| file.report_unreadable())
                .map(|read| (buffer, read))
        });
        let (buffer, read) = reading.await.map_err(io::Error::other)??;
        if read < len {
            return Err(WriteError::FileEnded);
        }
        let mut bytes = Bytes::from(buffer);
        while bytes.has_remaining() {
            match stream.try_send(&[IoSlice::new(&bytes)], false) {
                Ok(sent) => bytes.advance(sent),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.wait_writable().await?;
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(len)
    }

    /// Removes the bytes that were sent.
    fn advance(&mut self, mut sent: usize) {
        while let Some(part) = self.parts.front_mut() {
            if sent < part.len() {
                part.advance(sent);
                return;
            }
            sent -= part.len();
            self.parts.pop_front();
        }
    }
}
