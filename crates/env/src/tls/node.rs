//! Checks the certificate of this node as the other nodes will.

use std::sync::Arc;
use std::time::Duration;

use rustls::CertificateError as Fault;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls_pki_types::UnixTime;

use super::files::{CertificateError, Certificates};
use super::server::{roots, unusable};

impl Certificates {
    /// Checks that nodes with the same `ca.crt` accept the certificate, from a client and from a server. `name` is the DNS name of
    /// nodes. The dates of the certificate are not checked.
    ///
    /// # Errors
    /// The reason why they refuse it, with the solution.
    pub fn check_for_nodes(&self, name: &str) -> Result<(), CertificateError> {
        let dir = &self.dir;
        if !self.names_host(name) {
            let reason = format!(
                "tls.crt lacks the DNS name {name}, by which nodes know each other: create one with `dlog cluster secure`, or name another folder in peer.tls.dir"
            );
            return Err(unusable(dir, reason));
        }
        let (provider, roots) = (super::provider(), Arc::new(roots(dir, &self.authorities)?));
        let algorithms = provider.signature_verification_algorithms.all;
        let of_clients = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider);
        let (Ok(of_clients), Some((own, chain))) =
            (of_clients.build(), self.identity.chain.split_first())
        else {
            let reason = "ca.crt is missing, which has the authority of the nodes' certificates";
            return Err(unusable(dir, reason));
        };
        let last_ms = u64::try_from(self.expires_ms.max(self.begins_ms)).unwrap_or_default();
        let last = UnixTime::since_unix_epoch(Duration::from_millis(last_ms));
        let checked = of_clients
            .verify_client_cert(own, chain, last)
            .and_then(|_| {
                let own = ParsedCertificate::try_from(own)?;
                verify_server_cert_signed_by_trust_anchor(&own, &roots, chain, last, algorithms)
            });
        checked.map_err(|error| unusable(dir, reason(&error)))
    }
}

fn reason(error: &rustls::Error) -> String {
    use rustls::Error::InvalidCertificate;
    match error {
        InvalidCertificate(Fault::UnknownIssuer | Fault::BadSignature) => {
            "no authority in ca.crt has signed tls.crt, so other nodes would refuse it: add its authority to ca.crt on all nodes first".to_owned()
        }
        InvalidCertificate(Fault::InvalidPurpose | Fault::InvalidPurposeContext { .. }) => {
            "tls.crt needs both usages, serverAuth and clientAuth, because nodes connect to each other".to_owned()
        }
        error => format!("other nodes would refuse tls.crt: {error}"),
    }
}
