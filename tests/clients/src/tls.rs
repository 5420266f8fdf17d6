//! The client's side of TLS for single connections, and certificates that no command of the program creates.

use std::fs;
use std::io::Write as _;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result};
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, Issuer, KeyPair};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, RootCertStore};

use crate::CONDITION_TIMEOUT;

/// A client that trusts the authority in a file. It shows the certificate in the folder `identity`, if there is one.
///
/// # Errors
/// When a file cannot be read.
pub fn client(authority: &Path, identity: Option<&Path>) -> Result<Arc<ClientConfig>> {
    let mut roots = RootCertStore::empty();
    roots.add(certificate(authority)?)?;
    #[expect(deprecated, reason = "as in the product")]
    let provider = rustls::crypto::ring::default_provider();
    let builder = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots);
    Ok(Arc::new(match identity {
        None => builder.with_no_client_auth(),
        Some(dir) => {
            let chain = vec![certificate(&dir.join("tls.crt"))?];
            let key = PrivateKeyDer::from_pem_file(dir.join("tls.key"))?;
            builder.with_client_auth_cert(chain, key)?
        }
    }))
}

/// The first certificate in a file.
///
/// # Errors
/// When it cannot be read.
pub fn certificate(file: &Path) -> Result<CertificateDer<'static>> {
    CertificateDer::from_pem_file(file).with_context(|| file.display().to_string())
}

/// Issues a certificate with these names. Its files are those of a node, in the new folder `dir`. `authority` has `ca.crt` and
/// `ca.key`.
///
/// # Errors
/// When a file cannot be read or written.
pub fn issue(authority: &Path, dir: &Path, names: &[&str]) -> Result<()> {
    issue_for(authority, dir, names, Duration::from_secs(86_400))
}

/// As [`issue`], for a certificate that expires after this time.
///
/// # Errors
/// As [`issue`].
pub fn issue_for(authority: &Path, dir: &Path, names: &[&str], time: Duration) -> Result<()> {
    let key = KeyPair::from_pem(&fs::read_to_string(authority.join("ca.key"))?)?;
    let pem = fs::read_to_string(authority.join("ca.crt"))?;
    let issuer = Issuer::from_ca_cert_pem(&pem, key)?;
    let names: Vec<_> = names.iter().map(|&name| name.to_owned()).collect();
    let mut params = CertificateParams::new(names)?;
    params.not_after = (SystemTime::now() + time).into();
    params.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    let key = KeyPair::generate()?;
    let issued = params.signed_by(&key, &issuer)?;
    fs::create_dir_all(dir)?;
    fs::write(dir.join("tls.crt"), issued.pem())?;
    fs::write(dir.join("tls.key"), key.serialize_pem())?;
    fs::write(dir.join("ca.crt"), pem)?;
    Ok(())
}

/// Connects, and sends only the first `len` bytes of a handshake. `None` if the whole handshake is shorter.
///
/// # Errors
/// When the server ends the connection.
pub fn begin(
    address: SocketAddr,
    config: &Arc<ClientConfig>,
    len: usize,
) -> Result<Option<TcpStream>> {
    let mut client = ClientConnection::new(config.clone(), address.ip().into())?;
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(CONDITION_TIMEOUT))?;
    let mut left = len;
    loop {
        let mut flight = Vec::new();
        while client.wants_write() {
            client.write_tls(&mut flight)?;
        }
        let part = &flight[..left.min(flight.len())];
        stream.write_all(part)?;
        left -= part.len();
        if left == 0 {
            return Ok(Some(stream));
        }
        if !client.is_handshaking() {
            return Ok(None);
        }
        client.read_tls(&mut stream)?;
        client.process_new_packets()?;
    }
}
