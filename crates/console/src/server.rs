//! Accepts connections, and limits the resources of each connection and of all together.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use dlog_env::Stream;
use dlog_env::places::{NoPlace, Place, Places};
use dlog_env::tls::TlsServer;
use dlog_env::transfer::{self, Metered};
use dlog_security::Secret;
use dlog_security::http::HttpLogin;
use hyper::Request;
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, CONNECTION, HeaderMap, HeaderValue, RETRY_AFTER};
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::task::JoinError;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use crate::api::registry;
use crate::health::ConsoleState;
use crate::idle::{Activity, IdleConnections};
use crate::port_thread::PortThread;
use crate::routes::{HEALTH_PATHS, needs_workers, router};

/// Bounds of the port.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Limit of open connections. A further one takes the place of the connection that has been idle longest.
    pub max_connections: usize,
    /// Limit of open connections from one address. Checks of the health pass both limits.
    pub max_connections_per_address: Option<usize>,
    /// Size limit of a request's head, at least 8 KiB.
    pub max_head_bytes: usize,
    /// Limit of header fields in a request.
    pub max_headers: usize,
    /// Time limit for the head of a request. It also limits the idle time between two requests.
    pub head_timeout: Duration,
    /// An older connection accepts no further request. This limits clients that never read.
    pub max_age: Duration,
    /// Time limit for the last response of a connection that must close.
    pub closing_timeout: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            max_connections: 256,
            max_connections_per_address: None,
            max_head_bytes: dlog_security::http::MAX_HEADER_BYTES,
            max_headers: 64,
            head_timeout: Duration::from_secs(60),
            max_age: Duration::from_secs(600),
            closing_timeout: Duration::from_secs(5),
        }
    }
}

/// Why the port could not be opened.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {address} (http): {source}")]
pub struct ConsoleError {
    /// The address.
    pub address: SocketAddr,
    /// The error of the operating system.
    pub source: std::io::Error,
}

/// An open port. Clients can connect, and wait until [`ConsolePort::serve`] is called.
#[derive(Debug)]
pub struct ConsolePort {
    listener: TcpListener,
    address: SocketAddr,
    thread: Option<PortThread>,
}

impl ConsolePort {
    /// Opens the port; port 0 selects a free one.
    ///
    /// # Errors
    /// [`ConsoleError`] if the server cannot listen on the address.
    pub async fn bind(address: SocketAddr) -> Result<Self, ConsoleError> {
        let failed = |source| ConsoleError { address, source };
        let listener = TcpListener::bind(address).await.map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        Ok(Self {
            listener,
            address,
            thread: None,
        })
    }

    /// As [`ConsolePort::bind`], with a thread of its own for connections, health and metrics. They answer while the caller's
    /// runtime is blocked. All other requests run on that runtime.
    ///
    /// # Errors
    /// [`ConsoleError`] also if the thread cannot start.
    pub async fn bind_apart(address: SocketAddr) -> Result<Self, ConsoleError> {
        let failed = |source| ConsoleError { address, source };
        let thread = PortThread::start().await.map_err(failed)?;
        // A socket gets its events from the runtime that creates it.
        let bound = thread.runtime.spawn(Self::bind(address)).await;
        let mut port = bound.map_err(|error| failed(error.into()))??;
        port.thread = Some(thread);
        Ok(port)
    }

    /// Starts to answer requests, with TLS if there is one.
    pub fn serve(
        self,
        state: Arc<ConsoleState>,
        tls: Option<TlsServer>,
        limits: Limits,
    ) -> Console {
        self.serve_routes(router(state), tls, limits)
    }

    /// As [`ConsolePort::serve`], for a port that has only the schema registry, at its root.
    pub fn serve_registry(
        self,
        state: Arc<ConsoleState>,
        tls: Option<TlsServer>,
        limits: Limits,
    ) -> Console {
        self.serve_routes(registry::at_root().with_state(state), tls, limits)
    }

    fn serve_routes(self, router: Router, tls: Option<TlsServer>, limits: Limits) -> Console {
        let (stop, tasks) = (CancellationToken::new(), TaskTracker::new());
        let port = Port {
            listener: self.listener,
            tls,
            router,
            workers: self.thread.is_some().then(Handle::current),
            places: Places::new(
                limits.max_connections.max(1),
                limits.max_connections_per_address,
            ),
            idle: Arc::default(),
            limits,
            stop: stop.clone(),
            tasks: tasks.clone(),
        };
        if let Some(thread) = self.thread {
            let (runtime, tasks) = (thread.runtime.clone(), tasks.clone());
            tasks.spawn_on(port.accept(), &runtime);
            runtime.spawn(async move {
                tasks.wait().await;
                drop(thread);
            });
        } else {
            tasks.spawn(port.accept());
        }
        Console {
            address: self.address,
            stop,
            tasks,
        }
    }
}

/// A running HTTP port. Dropping it leaves it running; see [`Console::shutdown`].
#[derive(Debug)]
pub struct Console {
    address: SocketAddr,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl Console {
    /// The address of the server, with the actual port.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Closes the port when the open responses have finished. They get a bounded time.
    pub async fn shutdown(&self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }
}

/// The client's end of a connection.
#[derive(Clone, Debug)]
pub struct Peer {
    /// Its address.
    pub host: IpAddr,
    /// Whether the connection is encrypted.
    pub is_encrypted: bool,
    /// Its certificate in DER, if it showed one.
    pub certificate: Option<Arc<[u8]>>,
}

impl Peer {
    /// The part of a request that its login depends on.
    pub(crate) fn login(&self, headers: &HeaderMap) -> HttpLogin {
        let authorization = headers.get(AUTHORIZATION);
        HttpLogin {
            authorization: authorization.map(|value| Secret::new(value.as_bytes().to_vec())),
            host: self.host,
            is_encrypted: self.is_encrypted,
            certificate: self.certificate.clone(),
        }
    }
}

struct Port {
    listener: TcpListener,
    tls: Option<TlsServer>,
    router: Router,
    /// The runtime of the server, if the port has another one.
    workers: Option<Handle>,
    places: Arc<Places>,
    idle: Arc<IdleConnections>,
    limits: Limits,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl Port {
    async fn accept(self) {
        loop {
            let accepted = tokio::select! {
                () = self.stop.cancelled() => return,
                accepted = self.listener.accept() => accepted,
            };
            match accepted {
                Ok((stream, address)) => {
                    let (host, place) = (address.ip(), self.places.admit(address.ip()));
                    let connection = Connection {
                        peer: Peer {
                            host,
                            is_encrypted: self.tls.is_some(),
                            certificate: None,
                        },
                        router: self.router.clone(),
                        workers: self.workers.clone(),
                        limits: self.limits.clone(),
                        stop: self.stop.clone(),
                        activity: Arc::new(Activity::new(&self.idle, place)),
                    };
                    self.tasks.spawn(connection.run(stream, self.tls.clone()));
                }
                Err(error) => {
                    // The process is probably out of file descriptors. An immediate retry would spin.
                    tracing::warn!(event = "accept_failed", %error, "cannot accept an HTTP connection");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            }
        }
    }
}

struct Connection {
    peer: Peer,
    router: Router,
    workers: Option<Handle>,
    limits: Limits,
    stop: CancellationToken,
    activity: Arc<Activity>,
}

impl Connection {
    /// Serves a connection until it ends, or must make room.
    async fn run(self, stream: TcpStream, tls: Option<TlsServer>) {
        let activity = self.activity.clone();
        tokio::select! {
            // First, so that an answer that is ready still leaves.
            biased;
            () = self.serve(stream, tls) => {}
            () = activity.until_closed() => {}
        }
    }

    /// Serves a connection, after its TLS handshake if the port has TLS.
    async fn serve(mut self, stream: TcpStream, tls: Option<TlsServer>) {
        let Some(tls) = tls else {
            return self.answer(stream).await;
        };
        // An error means that the client has disconnected, and the handshake reports that.
        let _ = stream.set_nodelay(true);
        let (patience, closing) = (self.limits.head_timeout, self.limits.closing_timeout);
        let accepting = tls.establish(Arc::new(Stream::Tcp(stream)), self.limits.max_age);
        let accepted = tokio::select! {
            accepted = timeout(patience, accepting) => accepted.unwrap_or_else(|late| Err(late.into())),
            () = self.stop.cancelled() => return,
        };
        match accepted {
            Ok(accepted) => {
                self.peer.certificate = accepted.certificate.map(Arc::from);
                let closer = tokio::spawn(accepted.closer.run());
                self.answer(accepted.connection).await;
                // It still sends the end of the last answer.
                let _ = timeout(closing, closer).await;
            }
            Err(error) => tracing::debug!(%error, "HTTPS handshake failed"),
        }
    }

    async fn answer(&self, stream: impl AsyncRead + AsyncWrite + Unpin) {
        let peer = &self.peer;
        let service = service_fn(move |mut request: Request<Incoming>| {
            request.extensions_mut().insert(peer.clone());
            self.activity.set_busy();
            let (router, activity, host) = (self.router.clone(), self.activity.clone(), peer.host);
            let workers = self.workers.clone();
            async move {
                let is_health_check = HEALTH_PATHS.contains(&request.uri().path());
                if !is_health_check && let Err(limit) = activity.take_regular_place().await {
                    return Ok(refuse(activity.place(), host, limit));
                }
                let mut answer = route(router, workers, request).await;
                if let Ok(answer) = answer.as_mut()
                    && !activity.place().is_regular()
                {
                    // A client that kept the connection could lose it during its next check.
                    answer
                        .headers_mut()
                        .insert(CONNECTION, HeaderValue::from_static("close"));
                }
                activity.set_idle();
                answer
            }
        });
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(self.limits.head_timeout)
            .max_headers(self.limits.max_headers)
            .max_buf_size(self.limits.max_head_bytes.max(8 << 10))
            .serve_connection(TokioIo::new(Metered::new(stream)), service);
        let mut connection = std::pin::pin!(connection);
        let ended = tokio::select! {
            ended = connection.as_mut() => Some(ended),
            () = self.stop.cancelled() => None,
            () = tokio::time::sleep(self.limits.max_age) => None,
        };
        let ended = match ended {
            Some(ended) => ended,
            None => {
                connection.as_mut().graceful_shutdown();
                // An old connection may finish a slow transfer. A server that stops does not wait for that.
                let closing = self.limits.closing_timeout;
                let finishing = transfer::timeout(closing, connection.as_mut());
                let finished = self.stop.run_until_cancelled(finishing).await;
                let finished = match finished {
                    Some(finished) => finished,
                    None => timeout(closing, connection).await,
                };
                let Ok(ended) = finished else { return };
                ended
            }
        };
        if let Err(error) = ended {
            // Log errors of clients only for debugging: they are not faults of the server.
            tracing::debug!(%error, "HTTP connection ended");
        }
    }
}

/// Runs the handler of a request. It is cancelled when its connection ends, and its panic ends the connection.
async fn route(
    router: Router,
    workers: Option<Handle>,
    request: Request<Incoming>,
) -> Result<Response, JoinError> {
    let is_for_workers = needs_workers(request.uri().path());
    // The future is lazy: the handler starts on the thread that polls it.
    let handling = TowerToHyperService::new(router).call(request);
    let Ok(answer) = match workers {
        Some(workers) if is_for_workers => AbortOnDropHandle::new(workers.spawn(handling)).await?,
        _ => handling.await,
    };
    Ok(answer)
}

/// The last answer of a connection above a limit.
fn refuse(place: &Place, host: IpAddr, limit: NoPlace) -> Response {
    if place.is_log_due() {
        tracing::warn!(event = "connections_refused", peer = %host, %limit, "a connection to the HTTP port was refused");
    }
    let status = match limit {
        NoPlace::OfAddress(_) => StatusCode::TOO_MANY_REQUESTS,
        NoPlace::Total(_) => StatusCode::SERVICE_UNAVAILABLE,
    };
    let headers = [(CONNECTION, "close"), (RETRY_AFTER, "1")];
    (status, headers, format!("{limit}\n")).into_response()
}
