//! The server's side of TLS.

use std::cell::Cell;
use std::fmt;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::client::verify_server_name;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    DigitallySignedStruct, DistinguishedName, RootCertStore, ServerConfig, SignatureScheme,
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use tokio::net::UnixStream;
use tokio_rustls::TlsAcceptor;

use super::connection::{Closer, TlsConnection};
use super::files::{CertificateError, Certificates, describe};
use super::relay::Relay;
use super::socket::SharedSocket;
use super::versions::TlsVersions;
use crate::net::Stream;

/// What a server asks of its clients during the handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientAuth {
    /// Nothing.
    None,
    /// A certificate, if the client has one.
    Requested,
    /// A certificate.
    Required,
    /// A certificate with this DNS name. Nodes have it.
    Named(String),
}

/// The server's side of TLS connections. Its certificates can be replaced while it is in use.
#[derive(Clone)]
pub struct TlsServer {
    client_auth: ClientAuth,
    versions: TlsVersions,
    config: Arc<ArcSwap<ServerConfig>>,
    /// The name of HTTP/2 (ALPN), if the connections speak it.
    application_protocol: Option<&'static [u8]>,
}

impl fmt::Debug for TlsServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsServer")
            .field("client_auth", &self.client_auth)
            .finish_non_exhaustive()
    }
}

/// The result of [`TlsServer::establish`].
#[non_exhaustive]
pub struct Established {
    /// The server's end.
    pub connection: TlsConnection,
    /// It must run until it ends, or the client may lose the last answers.
    pub closer: Closer,
    /// The certificate of the client, in DER.
    pub certificate: Option<Vec<u8>>,
}

/// The result of [`TlsServer::accept`].
pub struct Accepted {
    /// The server's end.
    pub stream: Stream,
    /// Carries the bytes. It must run in a task of its own until it ends, or the last answers do not leave.
    pub relay: Relay,
    /// The certificate of the client, in DER.
    pub certificate: Option<Vec<u8>>,
}

impl TlsServer {
    /// A server with these certificates, which speaks TLS 1.2 and 1.3.
    ///
    /// # Errors
    /// When key, certificate and authorities do not fit.
    pub fn new(
        certificates: &Certificates,
        client_auth: ClientAuth,
    ) -> Result<Self, CertificateError> {
        Self::with_versions(certificates, client_auth, TlsVersions::Both)
    }

    /// A server with these certificates, which speaks only these versions.
    ///
    /// # Errors
    /// As [`TlsServer::new`].
    pub fn with_versions(
        certificates: &Certificates,
        client_auth: ClientAuth,
        versions: TlsVersions,
    ) -> Result<Self, CertificateError> {
        let config = config(certificates, &client_auth, versions)?;
        Ok(Self {
            client_auth,
            versions,
            config: Arc::new(ArcSwap::from_pointee(config)),
            application_protocol: None,
        })
    }

    /// The same server for a port that speaks HTTP/2. Its clients insist on a server that says so in the handshake.
    #[must_use]
    pub fn for_http2(mut self) -> Self {
        self.application_protocol = Some(b"h2");
        self
    }

    /// Uses other certificates for new connections.
    ///
    /// # Errors
    /// As [`TlsServer::new`]. The old certificates stay in use then.
    pub fn replace(&self, certificates: &Certificates) -> Result<(), CertificateError> {
        let config = config(certificates, &self.client_auth, self.versions)?;
        self.config.store(Arc::new(config));
        Ok(())
    }

    /// As [`TlsServer::establish`], for a caller that needs a [`Stream`]. Each byte passes through a socket pair, which is slower.
    ///
    /// # Errors
    /// As [`TlsServer::establish`].
    pub async fn accept(&self, stream: Stream, stall_timeout: Duration) -> io::Result<Accepted> {
        self.accept_shared(Arc::new(stream), stall_timeout).await
    }

    /// As [`TlsServer::accept`]. The caller may keep a reference to the socket, to [finish](Stream::finish) it from any thread.
    ///
    /// # Errors
    /// As [`TlsServer::accept`].
    pub async fn accept_shared(
        &self,
        stream: Arc<Stream>,
        stall_timeout: Duration,
    ) -> io::Result<Accepted> {
        let Established {
            connection,
            closer,
            certificate,
        } = self.establish(stream, stall_timeout).await?;
        let (own, inner) = UnixStream::pair()?;
        Ok(Accepted {
            stream: Stream::Pair(own),
            relay: Relay {
                connection,
                closer,
                inner,
            },
            certificate,
        })
    }

    /// Does the handshake of a connection. `stall_timeout` bounds the time in which a client reads nothing.
    ///
    /// # Errors
    /// When the client does not speak TLS, or when one side refuses the other's certificate.
    pub async fn establish(
        &self,
        stream: Arc<Stream>,
        stall_timeout: Duration,
    ) -> io::Result<Established> {
        let mut config = self.config.load_full();
        if let Some(protocol) = self.application_protocol {
            Arc::make_mut(&mut config).alpn_protocols = vec![protocol.to_vec()];
        }
        let acceptor = TlsAcceptor::from(config);
        let accepting = async {
            let accepted = acceptor.accept(SharedSocket(stream)).await;
            accepted.map_err(|error| match REFUSED.with(Cell::take) {
                Some(refused) => io::Error::new(error.kind(), format!("{error}; {refused}")),
                None => error,
            })
        };
        let stream = REFUSED.scope(Cell::default(), accepting).await?;
        let (_, connection) = stream.get_ref();
        let certificates = connection.peer_certificates();
        let certificate = certificates.and_then(|chain| Some(chain.first()?.as_ref().to_vec()));
        let (connection, closer) = TlsConnection::of_server(stream, stall_timeout);
        Ok(Established {
            connection,
            closer,
            certificate,
        })
    }
}

/// The store with these authorities.
pub(super) fn roots(
    dir: &Path,
    authorities: &[CertificateDer<'static>],
) -> Result<RootCertStore, CertificateError> {
    let mut roots = RootCertStore::empty();
    for authority in authorities {
        roots
            .add(authority.clone())
            .map_err(|error| unusable(dir, format!("a certificate authority: {error}")))?;
    }
    Ok(roots)
}

pub(super) fn unusable(dir: &Path, reason: impl Into<String>) -> CertificateError {
    CertificateError::Unusable {
        dir: dir.to_owned(),
        reason: reason.into(),
    }
}

/// The error of the library, with the solution where it is known.
pub(super) fn explain(dir: &Path, error: &rustls::Error) -> CertificateError {
    unusable(
        dir,
        match error {
            rustls::Error::InconsistentKeys(_) => {
                "the private key does not belong to the first certificate of the chain".to_owned()
            }
            error => error.to_string(),
        },
    )
}

fn config(
    certificates: &Certificates,
    client_auth: &ClientAuth,
    versions: TlsVersions,
) -> Result<ServerConfig, CertificateError> {
    let dir = &certificates.dir;
    let provider = super::provider();
    let builder = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&versions.list())
        .map_err(|error| explain(dir, &error))?;
    let builder = match client_auth {
        ClientAuth::None => builder.with_no_client_auth(),
        asked => {
            if certificates.authorities.is_empty() {
                return Err(unusable(
                    dir,
                    "ca.crt is missing or empty: it must contain the CAs that signed the clients' certificates",
                ));
            }
            let roots = Arc::new(roots(dir, &certificates.authorities)?);
            // Hints would tell strangers the names of the authorities.
            let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider)
                .clear_root_hint_subjects();
            let verifier = match asked {
                ClientAuth::Requested => verifier.allow_unauthenticated(),
                _ => verifier,
            };
            let verifier = verifier
                .build()
                .map_err(|error| unusable(dir, error.to_string()))?;
            let name = match asked {
                ClientAuth::Named(name) => Some(
                    ServerName::try_from(name.clone())
                        .map_err(|_| unusable(dir, format!("{name} is not a DNS name")))?,
                ),
                _ => None,
            };
            builder.with_client_cert_verifier(Arc::new(ClientVerifier {
                chain: verifier,
                name,
            }))
        }
    };
    let identity = certificates.identity.clone();
    let mut config = builder
        .with_single_cert(identity.chain, identity.key)
        .map_err(|error| explain(dir, &error))?;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

tokio::task_local! {
    /// The description of the certificate that the current handshake has refused. The library's error does not have it.
    static REFUSED: Cell<Option<String>>;
}

/// Checks the certificates of clients.
#[derive(Debug)]
struct ClientVerifier {
    chain: Arc<dyn ClientCertVerifier>,
    /// The name that the certificate must have: that of nodes.
    name: Option<ServerName<'static>>,
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.chain.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let verified = self
            .chain
            .verify_client_cert(end_entity, intermediates, now);
        let verified = verified.and_then(|verified| {
            if let Some(name) = &self.name {
                verify_server_name(&ParsedCertificate::try_from(end_entity)?, name)?;
            }
            Ok(verified)
        });
        if verified.is_err() {
            let _ = REFUSED.try_with(|refused| refused.set(describe(end_entity)));
        }
        verified
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.chain
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.chain
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chain.supported_verify_schemes()
    }
}
