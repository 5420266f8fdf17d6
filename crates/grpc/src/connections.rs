//! Accepts connections, and limits their number: each takes a file descriptor that the logs may need.
//!
//! A connection beyond a limit can still check the health, and is closed after 10 s. Its other calls fail with
//! `RESOURCE_EXHAUSTED` unless a slot has become free. On a full port, they wait 5 s for one.

use std::future::Future as _;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use dlog_env::places::{NoPlace, Place, Places};
use dlog_env::task::boxed;
use dlog_env::tls::TlsServer;
use dlog_env::{BoxedHalves, Stream, box_halves};
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Fuse, FusedFuture as _};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::server::Connected;

/// Limit of open connections. Further connections can only check the health.
const MAX_CONNECTIONS: usize = 1024;

/// Length of the preface, which every HTTP/2 client sends first.
const PREFACE_BYTES: usize = 24;
/// Time limit for the TLS handshake, and then for the preface. After it, pings detect dead clients.
pub const PREFACE_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest time in which a client with TLS reads nothing that was sent. Pings find it earlier, except when it is stopped.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The client's end of a connection.
#[derive(Clone, Debug)]
pub struct Peer {
    /// Its address.
    pub address: SocketAddr,
    /// Whether the connection is encrypted.
    pub is_encrypted: bool,
    /// Its certificate in DER, if it showed one.
    pub certificate: Option<Arc<[u8]>>,
    place: Arc<Place>,
}

impl Peer {
    /// Checks that the connection is within the limits of the port. Health checks and reflection do not ask.
    ///
    /// # Errors
    /// The limit that is reached.
    pub async fn check_limits(&self) -> Result<(), NoPlace> {
        let taken = self.place.make_regular(std::future::pending()).await;
        if let Err(limit) = taken
            && self.place.is_log_due()
        {
            let peer = self.address;
            if matches!(limit, NoPlace::Total(_)) {
                tracing::warn!(
                    event = "connections_full",
                    most = MAX_CONNECTIONS,
                    "too many gRPC connections: calls on new ones are refused"
                );
            } else {
                tracing::warn!(event = "connections_refused", %peer, %limit, "a call on the gRPC port was refused");
            }
        }
        taken
    }
}

/// A connection. It counts towards the limit until it is dropped.
pub struct Connection {
    read: Box<dyn AsyncRead + Send + Unpin>,
    write: Box<dyn AsyncWrite + Send + Unpin>,
    peer: Peer,
    /// The missing part of the preface; `None` once the client has sent all of it.
    preface: Option<Preface>,
    /// Completes when the connection has lost its spare place.
    lost: Fuse<BoxFuture<'static, ()>>,
}

struct Preface {
    missing: usize,
    until: Pin<Box<Sleep>>,
}

/// The connections of a port, until the stream is dropped. A connection ends if its handshake or its preface takes longer than
/// `patience`.
pub fn accept(
    listener: TcpListener,
    tls: Option<TlsServer>,
    max_per_address: Option<usize>,
    patience: Duration,
) -> ReceiverStream<io::Result<Connection>> {
    let places = Places::new(MAX_CONNECTIONS, max_per_address);
    let (opened, connections) = mpsc::channel(1);
    tokio::spawn(boxed(async move {
        tokio::select! {
            () = opened.closed() => {}
            () = accept_all(listener, tls, &places, patience, &opened) => {}
        }
    }));
    ReceiverStream::new(connections)
}

async fn accept_all(
    listener: TcpListener,
    tls: Option<TlsServer>,
    places: &Arc<Places>,
    patience: Duration,
    opened: &mpsc::Sender<io::Result<Connection>>,
) {
    loop {
        let (stream, address) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                // The process is probably out of file descriptors. An immediate retry would spin.
                tracing::warn!(event = "accept_failed", %error, "cannot accept a gRPC connection");
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        let (tls, opened) = (tls.clone(), opened.clone());
        let place = Arc::new(places.admit(address.ip()));
        // A task of its own, because a slow handshake must not delay other clients.
        tokio::spawn(boxed(async move {
            let is_encrypted = tls.is_some();
            let handshake = tokio::select! {
                handshake = open(stream, tls, patience) => handshake,
                () = place.until_lost() => return,
            };
            match handshake {
                Ok((stream, certificate)) => {
                    let peer = Peer {
                        address,
                        is_encrypted,
                        certificate,
                        place,
                    };
                    // Fails when the port is closed.
                    let _ = opened
                        .send(Ok(Connection::new(stream, peer, patience)))
                        .await;
                }
                Err(error) => {
                    tracing::debug!(%address, %error, "the TLS handshake of a gRPC connection failed");
                }
            }
        }));
    }
}

/// Does the TLS handshake, if the port has TLS. Returns the certificate of the client, too.
async fn open(
    stream: TcpStream,
    tls: Option<TlsServer>,
    patience: Duration,
) -> io::Result<(BoxedHalves, Option<Arc<[u8]>>)> {
    // Ignore an error here: the client has already disconnected, and reading reports that.
    let _ = stream.set_nodelay(true);
    let stream = Stream::Tcp(stream);
    let Some(tls) = tls else {
        return Ok((box_halves(stream.into_split()), None));
    };
    let accepted = timeout(patience, tls.establish(Arc::new(stream), STALL_TIMEOUT)).await??;
    tokio::spawn(boxed(accepted.closer.run()));
    Ok((
        accepted.connection.into_split(),
        accepted.certificate.map(Arc::from),
    ))
}

impl Connection {
    fn new((read, write): BoxedHalves, peer: Peer, patience: Duration) -> Self {
        let place = peer.place.clone();
        Self {
            read,
            write,
            peer,
            preface: Some(Preface {
                missing: PREFACE_BYTES,
                until: Box::pin(tokio::time::sleep(patience)),
            }),
            lost: async move { place.until_lost().await }.boxed().fuse(),
        }
    }

    /// Fails once the connection has lost its spare place. Reads and writes both ask, because the server may wait for only one.
    fn check_place(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        if !self.peer.place.is_regular()
            && (self.lost.is_terminated() || self.lost.poll_unpin(context).is_ready())
        {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        Ok(())
    }
}

impl Connected for Connection {
    type ConnectInfo = Peer;

    fn connect_info(&self) -> Peer {
        self.peer.clone()
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check_place(context)?;
        let before = buffer.filled().len();
        let polled = Pin::new(&mut self.read).poll_read(context, buffer);
        if let Some(preface) = &mut self.preface {
            let read = buffer.filled().len() - before;
            preface.missing = preface.missing.saturating_sub(read);
            if preface.missing == 0 {
                self.preface = None;
            } else if polled.is_pending() && preface.until.as_mut().poll(context).is_ready() {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
        }
        polled
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check_place(context)?;
        Pin::new(&mut self.write).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check_place(context)?;
        Pin::new(&mut self.write).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.write.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.write).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.write).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    /// Otherwise one client could block all others with silent connections.
    #[tokio::test]
    async fn a_connection_that_says_nothing_ends() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut accepted = accept(listener, None, None, Duration::from_millis(1));
        for said in [0, PREFACE_BYTES - 1] {
            let mut client = TcpStream::connect(address).await.unwrap();
            client.write_all(&[7; PREFACE_BYTES][..said]).await.unwrap();
            let mut connection = accepted.next().await.unwrap().unwrap();
            let mut heard = Vec::new();
            let error = connection.read_to_end(&mut heard).await.unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::TimedOut);
            assert_eq!(heard.len(), said);
        }
    }
}
