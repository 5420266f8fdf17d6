//! Encrypts and decrypts the records of one connection. No operation waits: each returns `WouldBlock` instead.
//!
//! Invariants: a session holds at most [`READ_BYTES`] of received ciphertext, a few decrypted records, and the records of one
//! write. An idle session holds only the 4 KiB that rustls keeps.

use std::cell::Cell;
use std::io::{self, BufRead, IoSlice, Read, Write};

use rustls::Connection;
use tokio::net::TcpStream;

use super::socket::{finish, tcp};
use crate::net::{Stream, read_tcp};

/// Most bytes of one read from the socket.
const READ_BYTES: usize = 128 << 10;

/// Most bytes that one write encrypts. Their records leave in one system call.
pub(super) const WRITE_BYTES: usize = 128 << 10;

thread_local! {
    /// An empty buffer for the next read of any connection.
    static SPARE: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// The state of TLS after the handshake.
pub(super) struct Session {
    tls: Connection,
    received: Ciphertext,
    /// The error of all reads after an alert or an invalid record.
    failure: Option<rustls::Error>,
    output: Output,
    /// Bytes that the socket has taken.
    sent_bytes: u64,
}

#[derive(PartialEq)]
enum Output {
    Open,
    /// `close_notify` is queued. The socket is shut when it has taken that record.
    Closing,
    Closed,
}

impl Session {
    pub(super) fn new(mut tls: Connection) -> Self {
        tls.set_buffer_limit(Some(WRITE_BYTES));
        Self {
            tls,
            received: Ciphertext::default(),
            failure: None,
            output: Output::Open,
            sent_bytes: 0,
        }
    }

    /// Whether a read can make progress although the socket is empty.
    pub(super) fn has_input(&self) -> bool {
        !self.tls.wants_read() || !self.received.bytes.is_empty() || self.failure.is_some()
    }

    pub(super) fn sent_bytes(&self) -> u64 {
        self.sent_bytes
    }

    /// Returns the next decrypted bytes without removing them. They are empty at the end of the stream.
    pub(super) fn peek(&mut self, socket: &Stream) -> io::Result<&[u8]> {
        self.decrypt(socket, &mut true)
    }

    /// Reads the socket at most once, and clears `may_read` then. A peer that keeps sending records without data would otherwise
    /// keep the thread. The socket stays ready, so the caller comes back after the runtime's other tasks have had their turn.
    fn decrypt(&mut self, socket: &Stream, may_read: &mut bool) -> io::Result<&[u8]> {
        while self.tls.wants_read() {
            if let Some(error) = &self.failure {
                return Err(io::Error::new(io::ErrorKind::InvalidData, error.clone()));
            }
            if self.received.bytes.is_empty() && !std::mem::take(may_read) {
                return Err(io::ErrorKind::WouldBlock.into());
            }
            let mut source = Source {
                socket: tcp(socket)?,
                received: &mut self.received,
            };
            if self.tls.read_tls(&mut source)? == 0 {
                break;
            }
            if let Err(error) = self.tls.process_new_packets() {
                self.failure = Some(error);
                // Sends the alert if the socket takes it. The error of TLS says more than that of this write.
                let _ = self.flush(socket, false);
            }
        }
        let is_server = matches!(self.tls, Connection::Server(_));
        match self.tls.reader().into_first_chunk() {
            // Many clients close the connection without `close_notify`. The server knows whether a request is incomplete.
            Err(error) if is_server && error.kind() == io::ErrorKind::UnexpectedEof => Ok(&[]),
            next => next,
        }
    }

    /// Passes up to `room` decrypted bytes to `append`, and returns their number.
    pub(super) fn read(
        &mut self,
        socket: &Stream,
        room: usize,
        append: &mut dyn FnMut(&[u8]),
    ) -> io::Result<usize> {
        let (mut read, mut may_read) = (0, true);
        while read < room {
            let bytes = match self.decrypt(socket, &mut may_read) {
                Err(error) if read == 0 => return Err(error),
                // The next read finds the error again, or the end of the stream after a reset.
                Ok([]) | Err(_) => break,
                Ok(bytes) => bytes,
            };
            let len = bytes.len().min(room - read);
            append(&bytes[..len]);
            self.tls.reader().consume(len);
            read += len;
        }
        Ok(read)
    }

    /// Encrypts up to [`WRITE_BYTES`], once the socket has taken all earlier records. Returns their number.
    pub(super) fn write(
        &mut self,
        socket: &Stream,
        parts: &[IoSlice<'_>],
        more: bool,
    ) -> io::Result<usize> {
        if self.output != Output::Open {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        self.flush(socket, false)?;
        let written = self.tls.writer().write_vectored(parts)?;
        self.start_flush(socket, more)?;
        Ok(written)
    }

    /// Queues `close_notify`, and sends what the socket takes.
    pub(super) fn finish(&mut self, socket: &Stream) -> io::Result<()> {
        if self.output == Output::Open {
            self.tls.send_close_notify();
            self.output = Output::Closing;
        }
        self.start_flush(socket, false)
    }

    /// Sends all queued records.
    pub(super) fn flush(&mut self, socket: &Stream, more: bool) -> io::Result<()> {
        while self.tls.wants_write() {
            match self.tls.write_tls(&mut Sink { socket, more })? {
                0 => return Err(io::ErrorKind::WriteZero.into()),
                sent => self.sent_bytes += sent as u64,
            }
        }
        if self.output == Output::Closing {
            self.output = Output::Closed;
            finish(socket)?;
        }
        Ok(())
    }

    fn start_flush(&mut self, socket: &Stream, more: bool) -> io::Result<()> {
        match self.flush(socket, more) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(()),
            flushed => flushed,
        }
    }
}

/// Received bytes that rustls has not taken yet. Invariant: `taken < bytes.len()`, or `bytes` has no allocation.
#[derive(Default)]
struct Ciphertext {
    bytes: Vec<u8>,
    taken: usize,
}

/// Serves the reads of rustls, which have 4 KiB, from large reads of the socket.
struct Source<'a> {
    socket: &'a TcpStream,
    received: &'a mut Ciphertext,
}

impl Source<'_> {
    fn copy_to(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Ciphertext { bytes, taken } = &mut *self.received;
        if bytes.is_empty() {
            *bytes = SPARE.take();
            bytes.reserve_exact(READ_BYTES);
            read_tcp(self.socket, bytes)?;
        }
        let len = (&bytes[*taken..]).read(buffer)?;
        *taken += len;
        Ok(len)
    }
}

impl Read for Source<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let copied = self.copy_to(buffer);
        if self.received.taken == self.received.bytes.len() {
            self.received.bytes.clear();
            SPARE.set(std::mem::take(self.received).bytes);
        }
        copied
    }
}

/// Writes records to the socket.
struct Sink<'a> {
    socket: &'a Stream,
    more: bool,
}

impl Write for Sink<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        self.socket.try_send(parts, self.more)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
