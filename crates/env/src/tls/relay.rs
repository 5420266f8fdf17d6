//! Copies bytes between a TLS connection and one end of a socket pair. The server serves the other end like any other
//! connection, with the same system calls.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::net::UnixStream;
use tokio::time::timeout;
use tokio_rustls::server::TlsStream;

use super::socket::SharedSocket;

/// Bytes that are copied at once while a connection is busy.
const BUFFER_BYTES: usize = 64 << 10;

/// Room for the first bytes after a pause. An idle connection holds no larger buffer.
const IDLE_BYTES: usize = 256;

/// How long an unused buffer is kept.
const KEEP_BUFFER: Duration = Duration::from_secs(1);

/// How long the client has to end its side after the server has ended the connection. A stopping server waits for it.
const END_TIMEOUT: Duration = Duration::from_secs(1);

/// The same for a client that sends nothing more. A server that stops waits for it.
const QUIET_TIMEOUT: Duration = Duration::from_millis(500);

/// A TLS connection whose decrypted bytes are at the other end of a socket pair.
pub struct Relay {
    tls: TlsStream<SharedSocket>,
    inner: UnixStream,
    stall_timeout: Duration,
}

impl Relay {
    pub(super) fn new(
        tls: TlsStream<SharedSocket>,
        inner: UnixStream,
        stall_timeout: Duration,
    ) -> Self {
        Self {
            tls,
            inner,
            stall_timeout,
        }
    }

    /// Copies until both directions have ended. The end of one direction is passed on, and the other one continues.
    ///
    /// # Errors
    /// When the connection breaks, or when the client does not read for too long.
    pub async fn run(self) -> io::Result<()> {
        let Self {
            tls,
            inner,
            stall_timeout,
        } = self;
        let (mut reading, writing) = tokio::io::split(tls);
        {
            let inward = decrypt(&mut reading, &inner);
            let outward = encrypt(&inner, writing, stall_timeout);
            tokio::pin!(inward, outward);
            tokio::select! {
                ended = &mut inward => {
                    ended?;
                    // The server answers what it has read, and then ends the connection.
                    return outward.await;
                }
                ended = &mut outward => ended?,
            }
        }
        drop(inner);
        let _ = timeout(END_TIMEOUT, drain(&mut reading)).await;
        Ok(())
    }
}

/// Reads until the client has ended its side, or sends nothing more. If the connection were closed while it holds unread bytes, the
/// operating system would reset it, and the client would lose the rest of the last answer.
async fn drain(tls: &mut ReadHalf<TlsStream<SharedSocket>>) {
    let mut unread = vec![0; BUFFER_BYTES];
    while let Ok(Ok(1..)) = timeout(QUIET_TIMEOUT, tls.read(&mut unread)).await {}
}

/// Copies what the client sends. When the server reads no more, the rest is dropped: the connection must stay open until the
/// client has the last answer.
async fn decrypt(
    tls: &mut ReadHalf<TlsStream<SharedSocket>>,
    inner: &UnixStream,
) -> io::Result<()> {
    let mut first = [0; IDLE_BYTES];
    let mut buffer = Vec::new();
    let mut is_read = true;
    loop {
        let read = if buffer.is_empty() {
            let read = tls.read(&mut first).await;
            buffer = vec![0; BUFFER_BYTES];
            read.map(|len| &first[..len])
        } else {
            match timeout(KEEP_BUFFER, tls.read(&mut buffer)).await {
                Ok(read) => read.map(|len| &buffer[..len]),
                Err(_) => {
                    buffer = Vec::new();
                    continue;
                }
            }
        };
        match read {
            // Many clients close the connection without saying so in TLS. The server knows whether a request is incomplete.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return end(inner),
            Ok([]) => return end(inner),
            Ok(bytes) if is_read => match write_all(inner, bytes).await {
                Err(error) if is_closed(&error) => is_read = false,
                written => written?,
            },
            Ok(_) => {}
            Err(error) => return Err(error),
        }
    }
}

/// Whether a write failed because the server has closed its end.
fn is_closed(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset
    )
}

/// Tells the server that the client has ended its side.
fn end(inner: &UnixStream) -> io::Result<()> {
    match socket2::SockRef::from(inner).shutdown(std::net::Shutdown::Write) {
        // The server has closed its end.
        Err(error) if error.kind() == io::ErrorKind::NotConnected => Ok(()),
        ended => ended,
    }
}

async fn write_all(inner: &UnixStream, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        match inner.try_write(bytes) {
            Ok(written) => bytes = &bytes[written..],
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => inner.writable().await?,
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Copies what the server sends.
async fn encrypt(
    inner: &UnixStream,
    mut tls: WriteHalf<TlsStream<SharedSocket>>,
    stall_timeout: Duration,
) -> io::Result<()> {
    let mut buffer = Vec::new();
    loop {
        if buffer.is_empty() {
            inner.readable().await?;
            buffer = vec![0; BUFFER_BYTES];
        }
        match inner.try_read(&mut buffer) {
            Ok(0) => return within(stall_timeout, tls.shutdown()).await,
            Ok(read) => {
                let sending = async {
                    tls.write_all(&buffer[..read]).await?;
                    tls.flush().await
                };
                within(stall_timeout, sending).await?;
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                if timeout(KEEP_BUFFER, inner.readable()).await.is_err() {
                    buffer = Vec::new();
                }
            }
            // The server closed its end before it had read everything. All that it sent has left.
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => {
                return within(stall_timeout, tls.shutdown()).await;
            }
            Err(error) => return Err(error),
        }
    }
}

async fn within(limit: Duration, sending: impl Future<Output = io::Result<()>>) -> io::Result<()> {
    match timeout(limit, sending).await {
        Ok(sent) => sent,
        Err(_) => Err(io::ErrorKind::TimedOut.into()),
    }
}
