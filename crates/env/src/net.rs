//! The network interface of brokers and clients, over TCP or in a simulation.
//!
//! Invariant: over TCP an operation is the system call that it names, and one branch.

pub mod allowlist;
pub mod sim;

use std::fmt;
use std::io::{self, IoSlice};
use std::net::{Shutdown, SocketAddr};
use std::os::fd::BorrowedFd;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::{BufMut, BytesMut};
use rustix::net::RecvFlags;
use socket2::{Domain, Protocol, SockRef, Socket, Type};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream, UnixStream, unix};
use tokio_rustls::client::TlsStream;

use crate::system::{SENDS_FILES, send, send_file};
use crate::tls::{TlsClient, TlsConnection};
use allowlist::Allowlist;
use sim::{SimHost, SimListener, SimStream};

/// Most connections that wait in the kernel until they are accepted.
const BACKLOG: i32 = 4096;

/// The two halves of a connection.
pub type Halves = (ReadHalf, WriteHalf);

/// The two halves of a connection of any type.
pub type BoxedHalves = (
    Box<dyn AsyncRead + Send + Unpin>,
    Box<dyn AsyncWrite + Send + Unpin>,
);

/// Erases the type of a connection. One with TLS becomes a [`TlsConnection`], which needs fewer system calls for large messages.
pub fn box_halves(halves: Halves) -> BoxedHalves {
    match halves {
        (ReadHalf::Tls(read), WriteHalf::Tls(write)) if read.is_pair_of(&write) => {
            TlsConnection::of_client(read.unsplit(write)).into_split()
        }
        (read, write) => (Box::new(read), Box::new(write)),
    }
}

/// Connects clients inside of a server to that server, without its ports.
pub struct Inside {
    /// The address that stands for the server.
    pub address: String,
    /// Opens a connection to it.
    pub connect: Box<dyn Fn() -> io::Result<Halves> + Send + Sync>,
    /// The network for all other addresses.
    pub others: Net,
}

impl fmt::Debug for Inside {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Inside")
            .field("address", &self.address)
            .field("others", &self.others)
            .finish_non_exhaustive()
    }
}

/// Connects only to allowed addresses.
#[derive(Debug)]
pub struct Limited {
    /// The addresses.
    pub allowlist: Allowlist,
    /// The error for all others.
    pub refusal: &'static str,
    /// The TLS of its connections.
    pub tls: Option<TlsClient>,
}

impl Limited {
    /// The name is resolved once, so the connection goes to the address that was checked.
    async fn connect(&self, address: &str) -> io::Result<Halves> {
        let mut error = io::Error::new(io::ErrorKind::PermissionDenied, self.refusal);
        let resolved = tokio::net::lookup_host(address).await?;
        for allowed in resolved.filter(|it| self.allowlist.allows(host_of(address), *it)) {
            match (connect_tcp(&allowed.to_string()).await, &self.tls) {
                (Ok(stream), Some(tls)) => return tls.open_over(stream, host_of(address)).await,
                (Ok(stream), None) => return Ok(Stream::Tcp(stream).into_split()),
                (Err(failed), _) => error = failed,
            }
        }
        Err(error)
    }
}

/// Returns the host of `HOST:PORT`, without the brackets of IPv6.
pub(crate) fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}

/// Returns the `HOST:PORT` of a broker that may be written as a listener, such as `SASL_SSL://HOST:PORT`. As in Kafka's client for
/// Java, that name selects no protocol.
#[must_use]
pub fn without_listener_name(address: &str) -> &str {
    address.split_once("://").map_or(address, |(_, rest)| rest)
}

/// A network.
#[derive(Clone, Debug, Default)]
pub enum Net {
    /// The operating system.
    #[default]
    Tcp,
    /// The operating system, with TLS on outgoing connections.
    Tls(TlsClient),
    /// A server's own process at one address, and another network for all others.
    Inside(Arc<Inside>),
    /// The operating system, for the addresses of an allowlist.
    Limited(Arc<Limited>),
    /// A host of a simulated network.
    Sim(SimHost),
}

impl Net {
    /// Listens on an address; port 0 takes a free one.
    ///
    /// # Errors
    /// The operating system's error.
    pub fn listen(&self, address: SocketAddr) -> io::Result<Listener> {
        self.listen_with(address, false)
    }

    /// As [`Self::listen`]. With `excludes_ipv4`, an IPv6 socket leaves the same IPv4 port to another socket.
    ///
    /// # Errors
    /// The operating system's error.
    #[doc(hidden)]
    #[expect(clippy::disallowed_methods, reason = "this is the seam")]
    pub fn listen_with(&self, address: SocketAddr, excludes_ipv4: bool) -> io::Result<Listener> {
        match self {
            Self::Inside(inside) => inside.others.listen_with(address, excludes_ipv4),
            Self::Tcp | Self::Tls(_) | Self::Limited(_) => {
                let domain = Domain::for_address(address);
                let socket = Socket::new(domain, Type::STREAM, Some(Protocol::TCP))?;
                socket.set_reuse_address(true)?;
                if excludes_ipv4 && address.is_ipv6() {
                    socket.set_only_v6(true)?;
                }
                socket.set_nonblocking(true)?;
                socket.bind(&address.into())?;
                socket.listen(BACKLOG)?;
                TcpListener::from_std(socket.into()).map(Listener::Tcp)
            }
            Self::Sim(host) => host.listen(address).map(Listener::Sim),
        }
    }

    /// Connects to `HOST:PORT`. Written data are sent without a delay (`TCP_NODELAY`). A TLS connection sends them when it is
    /// flushed.
    ///
    /// # Errors
    /// The operating system's error; [`io::ErrorKind::InvalidInput`] when the address is not valid; with TLS also the error of
    /// the handshake.
    pub async fn connect(&self, address: &str) -> io::Result<Halves> {
        match self {
            Self::Inside(inside) if inside.address == address => (inside.connect)(),
            Self::Inside(inside) => Box::pin(inside.others.connect(address)).await,
            Self::Tcp => Ok(Stream::Tcp(connect_tcp(address).await?).into_split()),
            Self::Tls(client) => client.open(address).await,
            Self::Limited(limited) => limited.connect(address).await,
            Self::Sim(host) => Ok(Stream::Sim(host.connect(address).await?).into_split()),
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "this is the seam")]
pub(crate) async fn connect_tcp(address: &str) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// A connection inside this process: the server's end, and the two halves of the client's end.
///
/// # Errors
/// The operating system's error.
pub fn pair() -> io::Result<(Stream, Halves)> {
    let (server, client) = UnixStream::pair()?;
    let (read, write) = client.into_split();
    let client = (ReadHalf::Pair(read), WriteHalf::Pair(write));
    Ok((Stream::Pair(server), client))
}

/// Accepts connections.
#[derive(Debug)]
pub enum Listener {
    /// The operating system's.
    Tcp(TcpListener),
    /// Of a simulated network.
    Sim(SimListener),
}

impl Listener {
    /// The address of the listener.
    ///
    /// # Errors
    /// The operating system's error.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Tcp(listener) => listener.local_addr(),
            Self::Sim(listener) => Ok(listener.address()),
        }
    }

    /// The next connection, and the address of its client. The future can be dropped without losing a connection.
    ///
    /// # Errors
    /// The operating system's error.
    pub async fn accept(&self) -> io::Result<(Stream, SocketAddr)> {
        match self {
            Self::Tcp(listener) => {
                let (stream, peer) = listener.accept().await?;
                Ok((Stream::Tcp(stream), peer))
            }
            Self::Sim(listener) => {
                let (stream, peer) = listener.accept().await;
                Ok((Stream::Sim(stream), peer))
            }
        }
    }

    /// Closes the connections that wait to be accepted. It never waits, and needs no runtime.
    pub fn close_backlog(&self) {
        for _ in 0..BACKLOG {
            let has_closed = match self {
                Self::Tcp(listener) => SockRef::from(listener).accept().is_ok(),
                Self::Sim(listener) => {
                    let accepting = pin!(listener.accept());
                    accepting
                        .poll(&mut Context::from_waker(Waker::noop()))
                        .is_ready()
                }
            };
            if !has_closed {
                break;
            }
        }
    }
}

/// A connection. Reads and writes never wait. They return [`io::ErrorKind::WouldBlock`] instead.
#[derive(Debug)]
pub enum Stream {
    /// The operating system's.
    Tcp(TcpStream),
    /// One end of a socket pair, for a connection that is decrypted or inside this process.
    Pair(UnixStream),
    /// Of a simulated network.
    Sim(SimStream),
}

impl Stream {
    /// Sets the socket options of a server's connection. For a buffer size of 0 the operating system chooses the size.
    ///
    /// # Errors
    /// The operating system's error.
    pub fn set_server_options(&self, send_buffer: usize, receive_buffer: usize) -> io::Result<()> {
        let Self::Tcp(stream) = self else {
            return Ok(());
        };
        stream.set_nodelay(true)?;
        let socket = SockRef::from(stream);
        socket.set_keepalive(true)?;
        if send_buffer > 0 {
            socket.set_send_buffer_size(send_buffer)?;
        }
        if receive_buffer > 0 {
            socket.set_recv_buffer_size(receive_buffer)?;
        }
        Ok(())
    }

    /// Waits until a read may succeed.
    ///
    /// # Errors
    /// The operating system's error.
    pub async fn readable(&self) -> io::Result<()> {
        match self {
            Self::Tcp(stream) => stream.readable().await,
            Self::Pair(stream) => stream.readable().await,
            Self::Sim(stream) => {
                stream.readable().await;
                Ok(())
            }
        }
    }

    /// Waits until a write may succeed.
    ///
    /// # Errors
    /// The operating system's error.
    pub async fn writable(&self) -> io::Result<()> {
        match self {
            Self::Tcp(stream) => stream.writable().await,
            Self::Pair(stream) => stream.writable().await,
            Self::Sim(stream) => {
                stream.writable().await;
                Ok(())
            }
        }
    }

    /// Reads available bytes into the free part of a buffer. Returns 0 at the end of the stream.
    ///
    /// # Errors
    /// The operating system's error, or `WouldBlock`.
    pub fn try_read_buf(&self, buffer: &mut BytesMut) -> io::Result<usize> {
        match self {
            Self::Tcp(stream) => read_tcp(stream, buffer),
            Self::Pair(stream) => stream.try_read_buf(buffer),
            Self::Sim(stream) => stream.try_read(buffer.capacity() - buffer.len(), |bytes| {
                buffer.extend_from_slice(bytes);
            }),
        }
    }

    /// Waits for the next byte, and returns it without removing it. `None` at the end of the stream.
    ///
    /// # Errors
    /// The operating system's error.
    pub async fn peek(&self) -> io::Result<Option<u8>> {
        match self {
            Self::Tcp(stream) => {
                let mut next = [0];
                let found = stream.peek(&mut next).await?;
                Ok((found == 1).then_some(next[0]))
            }
            Self::Pair(stream) => loop {
                stream.readable().await?;
                let mut next = [0];
                let peeked = stream.try_io(Interest::READABLE, || {
                    let (len, _) = rustix::net::recv(stream, &mut next, RecvFlags::PEEK)?;
                    Ok(len)
                });
                match peeked {
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    found => return Ok((found? == 1).then_some(next[0])),
                }
            },
            Self::Sim(stream) => stream.peek().await,
        }
    }

    /// Writes slices of memory. `more` tells the operating system that another write follows at once.
    ///
    /// # Errors
    /// The operating system's error, or `WouldBlock`.
    pub fn try_send(&self, parts: &[IoSlice<'_>], more: bool) -> io::Result<usize> {
        match self {
            Self::Tcp(stream) => stream.try_io(Interest::WRITABLE, || send(stream, parts, more)),
            Self::Pair(stream) => stream.try_io(Interest::WRITABLE, || send(stream, parts, more)),
            Self::Sim(stream) => stream.try_write(parts),
        }
    }

    /// Whether [`Stream::try_send_file`] is supported.
    pub fn takes_files(&self) -> bool {
        SENDS_FILES && matches!(self, Self::Tcp(_) | Self::Pair(_))
    }

    /// Writes a range of a file without copying it.
    ///
    /// # Errors
    /// The operating system's error, or `WouldBlock`; `Unsupported` unless [`Stream::takes_files`].
    pub fn try_send_file(
        &self,
        file: BorrowedFd<'_>,
        position: u64,
        len: usize,
    ) -> io::Result<usize> {
        match self {
            Self::Tcp(stream) => stream.try_io(Interest::WRITABLE, || {
                send_file(stream, file, position, len)
            }),
            Self::Pair(stream) => stream.try_io(Interest::WRITABLE, || {
                send_file(stream, file, position, len)
            }),
            Self::Sim(_) => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    /// Closes the connection for writing. The peer then reads the end of the stream.
    ///
    /// # Errors
    /// The operating system's error.
    pub fn finish(&self) -> io::Result<()> {
        match self {
            Self::Tcp(stream) => SockRef::from(stream).shutdown(Shutdown::Write),
            Self::Pair(stream) => SockRef::from(stream).shutdown(Shutdown::Write),
            Self::Sim(stream) => {
                stream.finish();
                Ok(())
            }
        }
    }

    /// Two halves for two tasks.
    pub fn into_split(self) -> (ReadHalf, WriteHalf) {
        match self {
            Self::Tcp(stream) => {
                let (read, write) = stream.into_split();
                (ReadHalf::Tcp(read), WriteHalf::Tcp(write))
            }
            Self::Pair(stream) => {
                let (read, write) = stream.into_split();
                (ReadHalf::Pair(read), WriteHalf::Pair(write))
            }
            Self::Sim(stream) => {
                let stream = Arc::new(stream);
                (ReadHalf::Sim(stream.clone()), WriteHalf::Sim(stream))
            }
        }
    }
}

/// Reads into the free part of a buffer. A read that leaves room has emptied the socket, so the next one makes no system call
/// until more bytes arrive.
pub(crate) fn read_tcp(stream: &TcpStream, buffer: &mut impl BufMut) -> io::Result<usize> {
    let (room, mut read) = (buffer.chunk_mut().len(), 0);
    let result = stream.try_io(Interest::READABLE, || {
        read = stream.try_read_buf(buffer)?;
        if (1..room).contains(&read) {
            // tokio now clears the readiness, unless an event has arrived since the read began.
            return Err(io::ErrorKind::WouldBlock.into());
        }
        Ok(read)
    });
    if read > 0 { Ok(read) } else { result }
}

/// The half of a connection that is read from.
#[derive(Debug)]
pub enum ReadHalf {
    /// The operating system's.
    Tcp(OwnedReadHalf),
    /// Of an encrypted connection.
    Tls(tokio::io::ReadHalf<TlsStream<TcpStream>>),
    /// Of a socket pair.
    Pair(unix::OwnedReadHalf),
    /// Of a simulated network.
    Sim(Arc<SimStream>),
}

/// The half of a connection that is written to.
#[derive(Debug)]
pub enum WriteHalf {
    /// The operating system's.
    Tcp(OwnedWriteHalf),
    /// Of an encrypted connection.
    Tls(tokio::io::WriteHalf<TlsStream<TcpStream>>),
    /// Of a socket pair.
    Pair(unix::OwnedWriteHalf),
    /// Of a simulated network.
    Sim(Arc<SimStream>),
}

impl AsyncRead for ReadHalf {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_read(context, buffer),
            Self::Tls(stream) => Pin::new(stream).poll_read(context, buffer),
            Self::Pair(stream) => Pin::new(stream).poll_read(context, buffer),
            Self::Sim(stream) => stream.poll_read(context, buffer),
        }
    }
}

impl AsyncWrite for WriteHalf {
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
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_write_vectored(context, parts),
            Self::Tls(stream) => Pin::new(stream).poll_write_vectored(context, parts),
            Self::Pair(stream) => Pin::new(stream).poll_write_vectored(context, parts),
            Self::Sim(stream) => stream.poll_write(context, parts),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tls(stream) => Pin::new(stream).poll_flush(context),
            // The others do not buffer written data.
            _ => Poll::Ready(Ok(())),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_shutdown(context),
            Self::Tls(stream) => Pin::new(stream).poll_shutdown(context),
            Self::Pair(stream) => Pin::new(stream).poll_shutdown(context),
            Self::Sim(stream) => {
                stream.finish();
                Poll::Ready(Ok(()))
            }
        }
    }
}
