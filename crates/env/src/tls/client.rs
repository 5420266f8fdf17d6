//! The client's side of TLS.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use arc_swap::ArcSwap;
use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::files::{CertificateError, Certificates, Identity, Pem};
use super::plaintext::{PlaintextPeers, has_no_tls};
use super::server::{explain, roots, unusable};
use super::versions::TlsVersions;
use crate::net::{Halves, ReadHalf, Stream, WriteHalf, connect_tcp, host_of};

/// The certificate authorities that a client trusts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TrustedRoots {
    /// Those of the operating system, or built-in public ones if it has none.
    System,
    /// Those in a PEM file.
    File(PathBuf),
    /// Those in a PEM text.
    Text(Pem),
}

/// The client's side of TLS connections. Its certificates can be replaced while it is in use.
#[derive(Clone)]
pub struct TlsClient {
    config: Arc<ArcSwap<ClientConfig>>,
    /// The name that the server's certificate must have, instead of the host that was connected to.
    name: Option<ServerName<'static>>,
    versions: TlsVersions,
    plaintext: PlaintextPeers,
}

impl fmt::Debug for TlsClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsClient")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

impl TlsClient {
    /// A client that trusts some authorities. Without `checks_host`, the server's certificate may have any name.
    ///
    /// # Errors
    /// When the authorities or the client's own certificate cannot be used.
    pub fn new(
        trusted: &TrustedRoots,
        identity: Option<Identity>,
        checks_host: bool,
    ) -> Result<Self, CertificateError> {
        let of_pem = |pem: &Pem| {
            Ok((
                roots(pem.name(), &pem.certificates()?)?,
                pem.name().to_owned(),
            ))
        };
        let (store, dir) = match trusted {
            TrustedRoots::File(path) => of_pem(&Pem::read(path)?)?,
            TrustedRoots::Text(pem) => of_pem(pem)?,
            TrustedRoots::System => {
                let mut store = RootCertStore::empty();
                store.add_parsable_certificates(super::system_authorities());
                (store, PathBuf::from("the operating system"))
            }
        };
        if store.is_empty() {
            return Err(unusable(
                &dir,
                "there is no certificate authority: specify a CA file with ssl.truststore.location (Java) or ssl.ca.location (librdkafka)",
            ));
        }
        let versions = TlsVersions::Both;
        let config = config(&dir, store, identity, checks_host, versions)?;
        Ok(Self {
            config: Arc::new(ArcSwap::from_pointee(config)),
            name: None,
            versions,
            plaintext: PlaintextPeers::new(false),
        })
    }

    /// A node that connects to other nodes. Their certificates must have the name of nodes, whatever their address is.
    ///
    /// # Errors
    /// When the certificates cannot be used.
    pub fn of_node(
        certificates: &Certificates,
        name: &str,
        versions: TlsVersions,
        plaintext: PlaintextPeers,
    ) -> Result<Self, CertificateError> {
        let dir = &certificates.dir;
        let name = ServerName::try_from(name.to_owned())
            .map_err(|_| unusable(dir, format!("{name} is not a DNS name")))?;
        Ok(Self {
            config: Arc::new(ArcSwap::from_pointee(node_config(certificates, versions)?)),
            name: Some(name),
            versions,
            plaintext,
        })
    }

    /// Uses other certificates of this node for new connections.
    ///
    /// # Errors
    /// As [`TlsClient::of_node`]. The old certificates stay in use then.
    pub fn replace(&self, certificates: &Certificates) -> Result<(), CertificateError> {
        let config = node_config(certificates, self.versions)?;
        self.config.store(Arc::new(config));
        Ok(())
    }

    /// A separate client of this node with other certificates. This client keeps its certificates.
    ///
    /// # Errors
    /// As [`TlsClient::of_node`].
    pub fn with_certificates(&self, certificates: &Certificates) -> Result<Self, CertificateError> {
        let config = node_config(certificates, self.versions)?;
        Ok(Self {
            config: Arc::new(ArcSwap::from_pointee(config)),
            ..self.clone()
        })
    }

    /// Nodes that this one reaches without TLS.
    pub fn plaintext(&self) -> &PlaintextPeers {
        &self.plaintext
    }

    /// Connects to `HOST:PORT`.
    pub(crate) async fn open(&self, address: &str) -> io::Result<Halves> {
        let stream = connect_tcp(address).await?;
        let host = host_of(address);
        if !self.plaintext.is_allowed() {
            return self.open_over(stream, host).await;
        }
        let handshake = self.connect(stream, host);
        match self.plaintext.unless_silent(address, handshake).await {
            Some(Ok(stream)) => return Ok(encrypted(stream)),
            Some(Err(error)) if !has_no_tls(&error) => return Err(error),
            Some(Err(_)) | None => {}
        }
        Ok(Stream::Tcp(connect_tcp(address).await?).into_split())
    }

    /// As [`TlsClient::connect`], for a connection that is read and written separately.
    pub(crate) async fn open_over(&self, stream: TcpStream, host: &str) -> io::Result<Halves> {
        Ok(encrypted(self.connect(stream, host).await?))
    }

    /// Does the handshake. `host` is the host that the stream is connected to.
    ///
    /// # Errors
    /// When the server does not speak TLS, or when one side refuses the other's certificate. [`super::failure`] explains it.
    pub async fn connect(&self, stream: TcpStream, host: &str) -> io::Result<TlsStream<TcpStream>> {
        let name = match &self.name {
            Some(name) => name.clone(),
            None => ServerName::try_from(host.to_owned())
                .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?,
        };
        let connector = TlsConnector::from(self.config.load_full());
        let connected = connector.connect(name, stream).await;
        connected.map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => {
                let text = "the server ended the connection during the TLS handshake; does it speak TLS on this port?";
                io::Error::new(error.kind(), text)
            }
            _ => error,
        })
    }
}

fn encrypted(stream: TlsStream<TcpStream>) -> Halves {
    let (read, write) = tokio::io::split(stream);
    (ReadHalf::Tls(read), WriteHalf::Tls(write))
}

fn node_config(
    certificates: &Certificates,
    versions: TlsVersions,
) -> Result<ClientConfig, CertificateError> {
    let dir = &certificates.dir;
    let store = roots(dir, &certificates.authorities)?;
    config(
        dir,
        store,
        Some(certificates.identity.clone()),
        true,
        versions,
    )
}

fn config(
    dir: &Path,
    roots: RootCertStore,
    identity: Option<Identity>,
    checks_host: bool,
    versions: TlsVersions,
) -> Result<ClientConfig, CertificateError> {
    let provider = super::provider();
    let builder = ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&versions.list())
        .map_err(|error| explain(dir, &error))?;
    let builder = match checks_host {
        true => builder.with_root_certificates(roots),
        false => {
            let verifier = AnyHost {
                roots: Arc::new(roots),
                algorithms: provider.signature_verification_algorithms,
            };
            builder
                .dangerous()
                .with_custom_certificate_verifier(Arc::new(verifier))
        }
    };
    let mut config = match identity {
        Some(identity) => builder
            .with_client_auth_cert(identity.chain, identity.key)
            .map_err(|error| explain(dir, &error))?,
        None => builder.with_no_client_auth(),
    };
    config.resumption = Resumption::disabled();
    Ok(config)
}

/// Checks the chain of a server's certificate, but not its host: `ssl.endpoint.identification.algorithm` is empty.
#[derive(Debug)]
struct AnyHost {
    roots: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for AnyHost {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let certificate = ParsedCertificate::try_from(end_entity)?;
        let algorithms = self.algorithms.all;
        verify_server_cert_signed_by_trust_anchor(
            &certificate,
            &self.roots,
            intermediates,
            now,
            algorithms,
        )?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
