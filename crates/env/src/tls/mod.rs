//! TLS for listeners and clients, with certificates from PEM files.
//!
//! | piece | job |
//! |---|---|
//! | [`Certificates`] | the files of a folder, read and checked |
//! | [`TlsServer`] | the server's side of a handshake; its certificates can be replaced |
//! | [`TlsClient`] | the client's side |
//! | [`TlsVersions`] | the versions of TLS that a node speaks |
//! | [`PeerVerdict`] | whether another node would work with other certificates of this node |
//! | [`failure()`] | the reason of a failed connection, for the users of clients |
//! | [`TlsConnection`] | a connection after its handshake; `session` has its buffers |
//! | [`Relay`] | offers such a connection as a socket pair, to programs that need a `Stream` |
//!
//! # Invariants
//! - No session is resumed: a resumed session would outlive a certificate authority that was removed.
//! - On the peer port each side shows a certificate that has the name of nodes. A certificate of a client lacks it.
//! - A simulation uses no TLS, because the library reads random bytes past it.

mod checks;
mod client;
mod connection;
mod failure;
mod files;
mod keys;
mod plaintext;
mod relay;
mod server;
mod session;
mod socket;
mod system;
mod trial;
mod versions;

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

pub use client::{TlsClient, TrustedRoots};
pub use connection::{Closer, TlsConnection};
pub use failure::{failure, old_version};
pub use files::{AUTHORITIES, CertificateError, Certificates, Identity, Pem, read_authorities};
pub use plaintext::{PlaintextConnection, PlaintextPeers};
pub use relay::Relay;
pub use server::{Accepted, ClientAuth, Established, TlsServer};
pub(crate) use system::{is_usable_authority, system_authorities};
pub use trial::PeerVerdict;
pub use versions::TlsVersions;

/// The cryptography of all connections.
#[expect(
    deprecated,
    reason = "Kafka's clients know no post-quantum key exchange either, and the library that has it builds 617 files of C"
)]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// Whether a handshake failed because the client does not speak TLS.
pub fn is_no_tls(error: &std::io::Error) -> bool {
    let error = error.get_ref().and_then(|error| error.downcast_ref());
    matches!(error, Some(rustls::Error::InvalidMessage(_)))
}

/// Whether a handshake failed because the client shows no certificate, and the server requires one.
pub fn lacks_certificate(error: &std::io::Error) -> bool {
    let error = error.get_ref().and_then(|error| error.downcast_ref());
    matches!(error, Some(rustls::Error::NoCertificatesPresented))
}

/// Whether the first byte of a connection begins a TLS handshake. No request of Kafka begins with it: it would be too long.
pub fn is_handshake(first: u8) -> bool {
    first == 0x16
}
