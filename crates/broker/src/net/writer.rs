//! The writing half of a connection. It sends replies in order, with as few system calls as possible.
//!
//! Bytes in memory are sent with `sendmsg`, with `MSG_MORE` if a file range follows. File ranges are sent
//! with `sendfile`. If a range is not in the page cache, a thread of the blocking pool sends it, so that no
//! tokio worker waits for a disk. Small ranges are read into memory, so that many of them share one `sendmsg`.

use std::collections::VecDeque;
use std::io::{self, IoSlice, IoSliceMut};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::{Buf, Bytes};
use dlog_env::{Stream, spawn_blocking};
use dlog_storage::Threads;
use dlog_storage::disk::DiskFile;
use rustix::io::{Errno, ReadWriteFlags};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::ConnectionInfo;
use super::backlog::Backlog;
use super::connection::Queued;
use super::reply::{Outcome, Reply, ReplyPart};
use crate::metrics::RequestTimer;
use crate::state::BrokerState;

/// Up to this many bytes of replies are collected and then written together.
const GATHER_BYTES: usize = 256 << 10;

/// Most pieces of memory in one system call.
const GATHER_SLICES: usize = 64;

/// Most bytes given to one `sendfile`.
const SENDFILE_BYTES: usize = 512 << 10;

/// A file range of at most this size is copied. That takes one system call, and `sendfile` takes four: two tests of the page
/// cache, the bytes before the range, and the range.
const COPIED_BYTES: usize = 16 << 10;

/// One byte in each step of this size is tested to find out whether a file range is in the page cache.
const PROBE_STEP: usize = 128 << 10;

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

/// Writes the replies of a connection until the reading half closes the queue.
pub(super) async fn run(
    stream: Arc<Stream>,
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
            None => queue.recv().await,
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
            writer.parts.extend(reply.parts.drain(..));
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
    stream: Arc<Stream>,
    threads: &'a Threads,
    timeout: Duration,
    parts: VecDeque<ReplyPart>,
    /// Time spent waiting for the disk, for the replies that are being written.
    disk: Duration,
}

impl ResponseWriter<'_> {
    async fn write_all(&mut self) -> Result<(), WriteError> {
        loop {
            self.copy_small_ranges();
            let Some(part) = self.parts.front() else {
                return Ok(());
            };
            let result = match part {
                ReplyPart::Bytes(_) => self.send_bytes(),
                ReplyPart::File {
                    file,
                    position,
                    len,
                } => {
                    let (file, position, len) = (file.clone(), *position, *len);
                    self.send_file(&file, position, len).await
                }
            };
            match result {
                Ok(sent) => self.advance(sent),
                Err(WriteError::Io(error)) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.wait_writable().await?;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Replaces the small, cached file ranges that the next `sendmsg` can take by their bytes.
    fn copy_small_ranges(&mut self) {
        for part in self.parts.iter_mut().take(GATHER_SLICES) {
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
            Ok(ready) => Ok(ready?),
            Err(_) => Err(WriteError::Timeout(self.timeout)),
        }
    }

    /// Sends the pieces of memory at the front.
    fn send_bytes(&self) -> Result<usize, WriteError> {
        let mut slices = [IoSlice::new(&[]); GATHER_SLICES];
        let mut count = 0;
        let mut more = false;
        for part in &self.parts {
            match part {
                ReplyPart::Bytes(bytes) if count < GATHER_SLICES => {
                    slices[count] = IoSlice::new(bytes);
                    count += 1;
                }
                _ => {
                    more = true;
                    break;
                }
            }
        }
        Ok(self.stream.try_send(&slices[..count], more)?)
    }

    /// Sends from the front of a file range; returns the bytes sent.
    async fn send_file(
        &mut self,
        file: &Arc<dyn DiskFile>,
        position: u64,
        len: usize,
    ) -> Result<usize, WriteError> {
        let len = len.min(SENDFILE_BYTES);
        let Some(descriptor) = file.descriptor().filter(|_| self.stream.takes_files()) else {
            return self.send_copy(file, position, len).await;
        };
        let cached = cached_bytes(descriptor, position, len);
        let sent = if cached > 0 {
            self.stream.try_send_file(descriptor, position, cached)?
        } else {
            let (stream, file) = (self.stream.clone(), file.clone());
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

    /// For simulated files and connections.
    async fn send_copy(
        &self,
        file: &Arc<dyn DiskFile>,
        position: u64,
        len: usize,
    ) -> Result<usize, WriteError> {
        let file = file.clone();
        let reading = spawn_blocking(self.threads, move || {
            let mut buffer = vec![0; len];
            file.read_at(&mut buffer, position)
                .map(|read| (buffer, read))
        });
        let (buffer, read) = reading.await.map_err(io::Error::other)??;
        if read < len {
            return Err(WriteError::FileEnded);
        }
        let mut bytes = Bytes::from(buffer);
        while bytes.has_remaining() {
            match self.stream.try_send(&[IoSlice::new(&bytes)], false) {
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
                match part {
                    ReplyPart::Bytes(bytes) => bytes.advance(sent),
                    ReplyPart::File { position, len, .. } => {
                        *position += sent as u64;
                        *len -= sent;
                    }
                }
                return;
            }
            sent -= part.len();
            self.parts.pop_front();
        }
    }
}

/// The bytes of a range, if all of them can be read without waiting for the disk.
fn read_cached(file: std::os::fd::BorrowedFd<'_>, position: u64, len: usize) -> Option<Bytes> {
    let mut bytes = vec![0; len];
    let mut buffers = [IoSliceMut::new(&mut bytes)];
    let read = rustix::io::preadv2(file, &mut buffers, position, ReadWriteFlags::NOWAIT);
    (read == Ok(len)).then(|| bytes.into())
}

/// How many bytes from `position` on can be sent without waiting for the disk.
fn cached_bytes(file: std::os::fd::BorrowedFd<'_>, position: u64, len: usize) -> usize {
    let mut cached = 0;
    while cached < len {
        // Test only the last byte of each step: the kernel reads ahead in pieces that are larger than a step.
        let end = (cached + PROBE_STEP).min(len);
        if cached == 0 && !is_cached(file, position) || !is_cached(file, position + end as u64 - 1)
        {
            break;
        }
        cached = end;
    }
    cached
}

fn is_cached(file: std::os::fd::BorrowedFd<'_>, position: u64) -> bool {
    let mut byte = [0];
    let mut buffers = [IoSliceMut::new(&mut byte)];
    // Treat every other error as cached, for example that the file system does not support the test:
    // `sendfile` then reports what is wrong.
    rustix::io::preadv2(file, &mut buffers, position, ReadWriteFlags::NOWAIT) != Err(Errno::AGAIN)
}
