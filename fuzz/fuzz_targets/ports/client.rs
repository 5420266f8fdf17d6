//! One connection to the server.

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use dlog_fuzz::contains;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use socket2::SockRef;

use crate::authority::Authority;
use crate::config::PortAddress;

/// The client stops sending after this much silence. HTTP and gRPC cancel a request when its connection ends, so they need time to
/// answer first.
const SILENCE: Duration = Duration::from_millis(20);

/// Most time for the first byte of the answer to a complete HTTP request. Encoding the metrics can take longer than [`SILENCE`].
const HTTP_TIMEOUT: Duration = Duration::from_millis(500);

/// The TLS settings of clients that trust the server.
pub struct TlsClients {
    pub anonymous: Arc<ClientConfig>,
    /// Has a certificate of the cluster's authority, without the name of a node.
    pub certified: Arc<ClientConfig>,
}

impl TlsClients {
    pub fn new(authority: &Authority) -> Result<Self> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(authority.pem.as_bytes())?)?;
        #[expect(deprecated, reason = "the server uses ring, too")]
        let provider = rustls::crypto::ring::default_provider();
        let builder = ClientConfig::builder_with_provider(provider.into())
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots);
        let issued = authority.issue("client", &["client.example".to_owned()])?;
        let chain = vec![CertificateDer::from_pem_slice(
            issued.certificate.as_bytes(),
        )?];
        let key = PrivateKeyDer::from_pem_slice(issued.key.as_bytes())?;
        Ok(Self {
            anonymous: builder.clone().with_no_client_auth().into(),
            certified: builder.with_client_auth_cert(chain, key)?.into(),
        })
    }
}

/// Sends the request, and returns all bytes until the server closes the connection. If it never does, libFuzzer reports a timeout.
pub fn exchange(port: &PortAddress, tls: Option<&Arc<ClientConfig>>, request: &[u8]) -> Vec<u8> {
    let socket = TcpStream::connect(port.address).expect("the port is open");
    socket.set_nodelay(true).expect("a socket option");
    // Sockets in TIME_WAIT would use up the local ports.
    SockRef::from(&socket)
        .set_linger(Some(Duration::ZERO))
        .expect("a socket option");
    let Some(tls) = tls else {
        return send(&socket, &socket, request);
    };
    let mut tls =
        ClientConnection::new(tls.clone(), port.address.ip().into()).expect("valid settings");
    // In TLS 1.3 the client completes its handshake before the server can refuse its certificate.
    tls.complete_io(&mut &socket).expect("a handshake");
    send(StreamOwned::new(tls, &socket), &socket, request)
}

/// Ignores errors of the connection, because the server may close it at any byte.
fn send(mut stream: impl Read + Write, socket: &TcpStream, request: &[u8]) -> Vec<u8> {
    let _ = stream.write_all(request);
    if contains(request, "\r\n\r\n") && request.starts_with(b"GET ") {
        socket
            .set_read_timeout(Some(HTTP_TIMEOUT))
            .expect("a socket option");
        let _ = socket.peek(&mut [0]);
    }
    let mut answer = Vec::new();
    socket
        .set_read_timeout(Some(SILENCE))
        .expect("a socket option");
    let read = stream.read_to_end(&mut answer);
    if read.is_err_and(|error| error.kind() == ErrorKind::WouldBlock) {
        socket.set_read_timeout(None).expect("a socket option");
        let _ = socket.shutdown(Shutdown::Write);
        let _ = stream.read_to_end(&mut answer);
    }
    answer
}
