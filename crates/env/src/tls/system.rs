//! The certificate authorities of a client whose settings name none.

use rustls::RootCertStore;
use rustls_pki_types::CertificateDer;

/// Returns the authorities of the operating system. Small containers have none, and get Mozilla's. This call reads files.
pub(crate) fn system_authorities() -> Vec<CertificateDer<'static>> {
    let mut found = rustls_native_certs::load_native_certs().certs;
    found.retain(is_usable_authority);
    if found.is_empty() {
        return webpki_root_certs::TLS_SERVER_ROOT_CERTS.to_vec();
    }
    found
}

/// Whether the library can read an authority. One damaged certificate must not stop each connection.
pub(crate) fn is_usable_authority(certificate: &CertificateDer<'_>) -> bool {
    RootCertStore::empty().add(certificate.clone()).is_ok()
}
