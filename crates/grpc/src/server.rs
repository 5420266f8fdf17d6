//! The gRPC server: its services, the limits for its clients, and the shutdown.

use std::net::SocketAddr;
use std::time::Duration;

use dlog_env::task::boxed;
use dlog_env::tls::TlsServer;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tonic::codec::CompressionEncoding;
use tonic::server::NamedService;
use tonic::transport::Server;
use tonic_health::ServingStatus;
use tonic_health::pb::health_server::HealthServer;
use tonic_health::server::{HealthReporter, HealthService};

use crate::admin::Admin;
use crate::backend::Backend;
use crate::connections::{self, PREFACE_TIMEOUT};
use crate::consumer::Consumers;
use crate::login::WithLogin;
use crate::lookup::Lookups;
use crate::producer::Producers;
use crate::queue::Queues;
use crate::v1;
use crate::v1::admin_service_server::AdminServiceServer;
use crate::v1::consumer_service_server::ConsumerServiceServer;
use crate::v1::lookup_service_server::LookupServiceServer;
use crate::v1::producer_service_server::ProducerServiceServer;
use crate::v1::queue_service_server::QueueServiceServer;

/// Size limit of a message from a client, in bytes.
const MAX_MESSAGE_BYTES: usize = 4 << 20;
/// The same for health and reflection, which need no login.
const MAX_OPEN_BYTES: usize = 4 << 10;
/// Limit of concurrent calls on one connection. Further calls wait.
const MAX_CALLS_PER_CONNECTION: u32 = 64;
/// Time limit for receiving a call and starting its answer. Streams may continue after that.
const CALL_START_TIMEOUT: Duration = Duration::from_secs(90);
/// Flow-control windows: bytes that a client may send before the server reads them, on a stream and on a connection.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 4 << 20;
/// The server pings idle clients, and closes the connection if the answer does not arrive in time.
const PING_INTERVAL: Duration = Duration::from_secs(20);
const PING_TIMEOUT: Duration = Duration::from_secs(20);
/// Time that open calls have to finish when the port closes.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Why the port could not be opened.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {address} (grpc): {source}")]
pub struct GrpcError {
    /// The address.
    pub address: SocketAddr,
    /// The error of the operating system.
    pub source: std::io::Error,
}

/// An open port. Clients can connect, and wait until [`GrpcPort::serve`] is called.
#[derive(Debug)]
pub struct GrpcPort {
    listener: TcpListener,
    address: SocketAddr,
    max_per_address: Option<usize>,
}

impl GrpcPort {
    /// Opens the port; port 0 selects a free one.
    ///
    /// # Errors
    /// [`GrpcError`] if the server cannot listen on the address.
    pub async fn bind(address: SocketAddr) -> Result<Self, GrpcError> {
        let failed = |source| GrpcError { address, source };
        let listener = TcpListener::bind(address).await.map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        Ok(Self {
            listener,
            address,
            max_per_address: None,
        })
    }

    /// Limits the connections from one address. Checks of the health pass the limit.
    #[must_use]
    pub fn with_max_per_address(mut self, limit: Option<usize>) -> Self {
        self.max_per_address = limit;
        self
    }

    /// Starts to serve clients, with TLS if there is one.
    pub async fn serve(self, backend: Backend, tls: Option<TlsServer>) -> GrpcServer {
        let health = HealthReporter::new();
        set_health(&health, ServingStatus::Serving).await;
        self.start(&backend, tls, health)
    }

    /// Not `async`, so that only this crate compiles the services.
    fn start(
        self,
        backend: &Backend,
        tls: Option<TlsServer>,
        health: HealthReporter,
    ) -> GrpcServer {
        let stop = CancellationToken::new();
        let health_service = HealthServer::new(HealthService::from_health_reporter(health.clone()));
        let producers = Producers::new(backend.clone(), stop.clone());
        let consumers = Consumers::new(backend.clone(), stop.clone());
        let reflection = || {
            tonic_reflection::server::Builder::configure()
                .register_encoded_file_descriptor_set(v1::DESCRIPTORS)
                .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        };
        // Both come from the same files at build time, and tests check that they exist.
        let reflection_v1 = reflection().build_v1().ok();
        let reflection_v1alpha = reflection().build_v1alpha().ok();
        let router = Server::builder()
            .max_concurrent_streams(MAX_CALLS_PER_CONNECTION)
            .http2_max_header_list_size(dlog_security::http::MAX_HEADER_BYTES as u32)
            .timeout(CALL_START_TIMEOUT)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .http2_keepalive_interval(Some(PING_INTERVAL))
            .http2_keepalive_timeout(Some(PING_TIMEOUT))
            .add_service(health_service.max_decoding_message_size(MAX_OPEN_BYTES))
            .add_optional_service(
                reflection_v1.map(|it| it.max_decoding_message_size(MAX_OPEN_BYTES)),
            )
            .add_optional_service(
                reflection_v1alpha.map(|it| it.max_decoding_message_size(MAX_OPEN_BYTES)),
            )
            // The size limit also applies to the decompressed message.
            .add_service(WithLogin::new(
                backend,
                ProducerServiceServer::new(producers)
                    .max_decoding_message_size(MAX_MESSAGE_BYTES)
                    .accept_compressed(CompressionEncoding::Gzip),
            ))
            .add_service(WithLogin::new(
                backend,
                ConsumerServiceServer::new(consumers)
                    .max_decoding_message_size(MAX_MESSAGE_BYTES)
                    .accept_compressed(CompressionEncoding::Gzip),
            ))
            .add_service(WithLogin::new(
                backend,
                LookupServiceServer::new(Lookups::new(backend.clone(), stop.clone()))
                    .max_decoding_message_size(MAX_MESSAGE_BYTES)
                    .accept_compressed(CompressionEncoding::Gzip),
            ))
            .add_service(WithLogin::new(
                backend,
                QueueServiceServer::new(Queues::new(backend.clone(), stop.clone()))
                    .max_decoding_message_size(MAX_MESSAGE_BYTES)
                    .accept_compressed(CompressionEncoding::Gzip),
            ))
            .add_service(WithLogin::new(
                backend,
                AdminServiceServer::new(Admin::new(backend.clone()))
                    .max_decoding_message_size(MAX_MESSAGE_BYTES)
                    .accept_compressed(CompressionEncoding::Gzip),
            ));
        let tls = tls.map(TlsServer::for_http2);
        let incoming =
            connections::accept(self.listener, tls, self.max_per_address, PREFACE_TIMEOUT);
        let stopped = stop.clone();
        let serving = tokio::spawn(boxed(async move {
            let stopped = stopped.cancelled_owned();
            if let Err(error) = router.serve_with_incoming_shutdown(incoming, stopped).await {
                tracing::error!(event = "listener_closed", %error, "the gRPC port is closed");
            }
        }));
        GrpcServer {
            address: self.address,
            stop,
            health,
            serving,
        }
    }
}

/// A running gRPC port. Dropping it leaves it running; see [`GrpcServer::shutdown`].
pub struct GrpcServer {
    address: SocketAddr,
    stop: CancellationToken,
    health: HealthReporter,
    serving: JoinHandle<()>,
}

impl GrpcServer {
    /// The address of the server, with the actual port.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Ends streams with a status that sends clients to another node, and closes the port when the open calls have finished. They
    /// get a bounded time.
    pub async fn shutdown(self) {
        set_health(&self.health, ServingStatus::NotServing).await;
        self.stop.cancel();
        if tokio::time::timeout(SHUTDOWN_TIMEOUT, self.serving)
            .await
            .is_err()
        {
            tracing::warn!(
                event = "stop_cut_short",
                "some gRPC calls took too long and were cancelled"
            );
        }
    }
}

/// Sets the answer of `grpc.health.v1.Health` for the whole server and for each service.
async fn set_health(health: &HealthReporter, status: ServingStatus) {
    let services = [
        "",
        ProducerServiceServer::<Producers>::NAME,
        ConsumerServiceServer::<Consumers>::NAME,
        LookupServiceServer::<Lookups>::NAME,
        QueueServiceServer::<Queues>::NAME,
        AdminServiceServer::<Admin>::NAME,
    ];
    for service in services {
        health.set_service_status(service, status).await;
    }
}
