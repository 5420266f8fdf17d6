//! A TLS connection that encrypts and decrypts in the tasks that use it.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::BytesMut;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::time::{Sleep, sleep, timeout};
use tokio_rustls::{client, server};

use super::session::{self, Session};
use super::socket::{SharedSocket, tcp};
use crate::net::{BoxedHalves, Stream};

/// How long the client has to end its side after the server has ended the connection. A stopping server waits for it.
const END_TIMEOUT: Duration = Duration::from_secs(1);

/// The same for a client that sends nothing more.
const QUIET_TIMEOUT: Duration = Duration::from_millis(500);

/// A TLS connection after its handshake.
///
/// Clones share the connection: one task may read while another one writes. Written bytes may stay in the connection until it is
/// flushed. The futures of its methods can be dropped without losing bytes.
#[derive(Clone)]
pub struct TlsConnection {
    shared: Arc<Shared>,
    /// Starts the [`Closer`] when the last clone is dropped.
    _in_use: Option<Arc<oneshot::Sender<()>>>,
}

struct Shared {
    socket: Arc<Stream>,
    session: Mutex<Session>,
    /// Longest time in which a full socket takes no byte.
    stall_timeout: Option<Duration>,
    stall: Mutex<Option<Stall>>,
}

/// The latest wait for a full socket.
struct Stall {
    /// Bytes that had been sent when it began.
    sent_bytes: u64,
    timer: Pin<Box<Sleep>>,
}

impl TlsConnection {
    /// Most bytes that one write takes.
    pub const WRITE_BYTES: usize = session::WRITE_BYTES;

    fn new(socket: Arc<Stream>, tls: rustls::Connection, stall_timeout: Option<Duration>) -> Self {
        Self {
            shared: Arc::new(Shared {
                socket,
                session: Mutex::new(Session::new(tls)),
                stall_timeout,
                stall: Mutex::default(),
            }),
            _in_use: None,
        }
    }

    pub(crate) fn of_client(stream: client::TlsStream<TcpStream>) -> Self {
        let (socket, tls) = stream.into_inner();
        Self::new(Arc::new(Stream::Tcp(socket)), tls.into(), None)
    }

    pub(super) fn of_server(
        stream: server::TlsStream<SharedSocket>,
        stall_timeout: Duration,
    ) -> (Self, Closer) {
        let (SharedSocket(socket), tls) = stream.into_inner();
        let connection = Self::new(socket, tls.into(), Some(stall_timeout));
        let (in_use, unused) = oneshot::channel();
        let used = Self {
            shared: connection.shared.clone(),
            _in_use: Some(Arc::new(in_use)),
        };
        (used, Closer { connection, unused })
    }

    /// The socket below TLS, to set its options or to shut it.
    pub fn socket(&self) -> &Arc<Stream> {
        &self.shared.socket
    }

    /// Two halves for two tasks.
    pub fn into_split(self) -> BoxedHalves {
        (Box::new(self.clone()), Box::new(self))
    }

    /// Waits until a read may succeed.
    ///
    /// # Errors
    /// The operating system's error.
    pub async fn readable(&self) -> io::Result<()> {
        poll_fn(|context| self.poll_readable(context)).await
    }

    /// Waits until a write or a flush may succeed.
    ///
    /// # Errors
    /// The operating system's error; `TimedOut` when the client reads nothing for too long.
    pub async fn writable(&self) -> io::Result<()> {
        poll_fn(|context| self.poll_writable(context)).await
    }

    /// Reads available bytes into the free part of a buffer. A full buffer grows. Returns 0 at the end of the stream.
    ///
    /// # Errors
    /// The error of the operating system or of TLS, or `WouldBlock`.
    pub fn try_read_buf(&self, buffer: &mut BytesMut) -> io::Result<usize> {
        buffer.reserve(1);
        let room = buffer.capacity() - buffer.len();
        let mut session = self.shared.session.lock();
        session.read(self.socket(), room, &mut |bytes| {
            buffer.extend_from_slice(bytes);
        })
    }

    /// Waits for the next byte, and returns it without removing it. `None` at the end of the stream.
    ///
    /// # Errors
    /// The error of the operating system or of TLS.
    pub async fn peek(&self) -> io::Result<Option<u8>> {
        let first = |session: &mut Session| Ok(session.peek(self.socket())?.first().copied());
        poll_fn(|context| self.poll_input(context, first)).await
    }

    /// Writes slices of memory. `more` tells the operating system that another write follows at once.
    ///
    /// # Errors
    /// The error of the operating system or of TLS; `WouldBlock` until the socket has taken all earlier bytes.
    pub fn try_send(&self, parts: &[IoSlice<'_>], more: bool) -> io::Result<usize> {
        self.shared.session.lock().write(self.socket(), parts, more)
    }

    /// Passes all written bytes to the socket.
    ///
    /// # Errors
    /// The operating system's error, or `WouldBlock`.
    pub fn try_flush(&self) -> io::Result<()> {
        self.shared.session.lock().flush(self.socket(), false)
    }

    /// Closes the connection for writing. If the socket is full, a flush or the [`Closer`] sends the end of the stream.
    ///
    /// # Errors
    /// The operating system's error.
    pub fn finish(&self) -> io::Result<()> {
        self.shared.session.lock().finish(self.socket())
    }

    fn poll_readable(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.shared.session.lock().has_input() {
            return Poll::Ready(Ok(()));
        }
        tcp(self.socket())?.poll_read_ready(context)
    }

    fn poll_writable(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = tcp(self.socket())?.poll_write_ready(context);
        let (Poll::Pending, Some(limit)) = (&polled, self.shared.stall_timeout) else {
            return polled;
        };
        let sent_bytes = self.shared.session.lock().sent_bytes();
        let mut stall = self.shared.stall.lock();
        stall.take_if(|stall| stall.sent_bytes != sent_bytes);
        let stall = stall.get_or_insert_with(|| Stall {
            sent_bytes,
            timer: Box::pin(sleep(limit)),
        });
        ready!(stall.timer.as_mut().poll(context));
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }

    fn poll_input<T>(
        &self,
        context: &mut Context<'_>,
        mut read: impl FnMut(&mut Session) -> io::Result<T>,
    ) -> Poll<io::Result<T>> {
        loop {
            let budget = ready!(tokio::task::coop::poll_proceed(context));
            ready!(self.poll_readable(context))?;
            budget.made_progress();
            match read(&mut self.shared.session.lock()) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => return Poll::Ready(result),
            }
        }
    }
}

impl AsyncRead for TlsConnection {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let room = buffer.remaining();
        self.poll_input(context, |session| {
            session.read(self.socket(), room, &mut |bytes| buffer.put_slice(bytes))?;
            Ok(())
        })
    }
}

impl AsyncWrite for TlsConnection {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        loop {
            ready!(self.poll_writable(context))?;
            match self.try_send(parts, false) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                written => return Poll::Ready(written),
            }
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            match self.try_flush() {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                flushed => return Poll::Ready(flushed),
            }
            ready!(self.poll_writable(context))?;
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.finish()?;
        self.poll_flush(context)
    }
}

/// Ends the server's side of a [`TlsConnection`] so that the client receives the last answer.
pub struct Closer {
    connection: TlsConnection,
    unused: oneshot::Receiver<()>,
}

impl Closer {
    /// Waits until all clones of the connection are dropped. Then sends the unflushed bytes and `close_notify`.
    ///
    /// # Errors
    /// When the connection breaks, or when the client does not read for too long.
    pub async fn run(mut self) -> io::Result<()> {
        // The sender is only ever dropped.
        let _ = self.unused.await;
        self.connection.shutdown().await?;
        let _ = timeout(END_TIMEOUT, drain(self.connection)).await;
        Ok(())
    }
}

/// Reads until the client has ended its side, or sends nothing more. If the connection were closed while it holds unread bytes, the
/// operating system would reset it, and the client would lose the rest of the last answer.
async fn drain(mut connection: TlsConnection) {
    let mut unread = vec![0; 16 << 10];
    while let Ok(Ok(1..)) = timeout(QUIET_TIMEOUT, connection.read(&mut unread)).await {}
}
