//! Checks the certificate of this node as the other nodes and the clients will.

use std::sync::Arc;
use std::time::Duration;

use rustls::CertificateError as Fault;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls_pki_types::UnixTime;
use x509_parser::oid_registry::OID_PKIX_AUTHORITY_INFO_ACCESS;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::files::{CertificateError, Certificates};
use super::keys;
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
                "tls.crt lacks the DNS name {name}, which nodes use to identify each other: create one with `dlog cluster secure`, or set peer.tls.dir to another directory"
            );
            return Err(unusable(dir, reason));
        }
        let (provider, roots) = (super::provider(), Arc::new(roots(dir, &self.authorities)?));
        let of_clients = WebPkiClientVerifier::builder_with_provider(roots, provider);
        let (Ok(of_clients), Some((own, chain))) =
            (of_clients.build(), self.identity.chain.split_first())
        else {
            let reason = "ca.crt is missing or empty: it must contain the CA that signed the nodes' certificates";
            return Err(unusable(dir, reason));
        };
        let checked = of_clients.verify_client_cert(own, chain, self.last_valid_time());
        checked.map_err(|error| unusable(dir, self.reason(&error)))?;
        self.check_chain()
    }

    /// Checks that clients that accept the certificate `old` at these hosts accept this one, as far as the files show it.
    ///
    /// # Errors
    /// The reason why they refuse it, with the solution.
    pub fn check_replaces<'a>(
        &self,
        old: &Self,
        hosts: impl IntoIterator<Item = &'a str>,
    ) -> Result<(), CertificateError> {
        let is_lost = |host: &&str| old.names_host(host) && !self.names_host(host);
        if let Some(host) = hosts.into_iter().find(is_lost) {
            let reason = format!("tls.crt lacks the name {host}, to which clients connect");
            return Err(unusable(&self.dir, reason));
        }
        // `ca.crt` may have only the authorities of clients, or be missing.
        let had_own_authority = !self.authorities.is_empty() && old.check_chain().is_ok();
        match had_own_authority && self.identity != old.identity {
            true => self.check_chain(),
            false => Ok(()),
        }
    }

    /// Checks that `ca.crt` has the authority of the certificate, and that a server may use it.
    fn check_chain(&self) -> Result<(), CertificateError> {
        let Some((own, chain)) = self.identity.chain.split_first() else {
            return Err(unusable(&self.dir, "tls.crt is empty"));
        };
        let (roots, time) = (roots(&self.dir, &self.authorities)?, self.last_valid_time());
        let algorithms = super::provider().signature_verification_algorithms.all;
        let checked = ParsedCertificate::try_from(own).and_then(|own| {
            verify_server_cert_signed_by_trust_anchor(&own, &roots, chain, time, algorithms)
        });
        checked.map_err(|error| unusable(&self.dir, self.reason(&error)))
    }

    /// The issuer of the last certificate in `tls.crt`, if it seems to be an intermediate authority. Clients that trust only the root
    /// refuse such a chain.
    pub fn missing_intermediate(&self) -> Option<String> {
        let (_, last) = X509Certificate::from_der(self.identity.chain.last()?).ok()?;
        let is_root = |one: &X509Certificate<'_>| one.subject().as_raw() == one.issuer().as_raw();
        let authorities = self.authorities.iter();
        let issuers: Vec<_> = authorities
            .filter_map(|der| Some(X509Certificate::from_der(der).ok()?.1))
            .filter(|one| one.subject().as_raw() == last.issuer().as_raw())
            .collect();
        let is_missing = if is_root(&last) {
            false
        } else if issuers.is_empty() {
            // A root seldom signs the certificate of a server, unless it is private. Without `ca.crt`, only a link to the issuer shows
            // an authority that is not private.
            let link = last.get_extension_unique(&OID_PKIX_AUTHORITY_INFO_ACCESS);
            let has_link = matches!(link, Ok(Some(_)));
            self.identity.chain.len() == 1 && (has_link || !self.authorities.is_empty())
        } else {
            !issuers.iter().any(is_root)
        };
        is_missing.then(|| last.issuer().to_string())
    }

    fn last_valid_time(&self) -> UnixTime {
        let last_ms = u64::try_from(self.expires_ms.max(self.begins_ms)).unwrap_or_default();
        UnixTime::since_unix_epoch(Duration::from_millis(last_ms))
    }

    fn reason(&self, error: &rustls::Error) -> String {
        use rustls::Error::InvalidCertificate;
        let mut all = self.identity.chain.iter().chain(&self.authorities);
        match (error, all.find_map(|der| keys::unsupported(der))) {
            (InvalidCertificate(Fault::InvalidPurpose | Fault::InvalidPurposeContext { .. }), _) => {
                "tls.crt needs both usages, serverAuth and clientAuth, because nodes connect to each other".to_owned()
            }
            (InvalidCertificate(Fault::UnknownIssuer), _) | (InvalidCertificate(Fault::BadSignature), None) => {
                "no CA in ca.crt has signed tls.crt: add its CA certificate to ca.crt on all nodes first, or append the intermediate certificates to tls.crt".to_owned()
            }
            (error, Some(kind)) => format!(
                "tls.crt would fail verification, and a CA has a key of the type {kind}: use {} ({error})",
                keys::SUPPORTED
            ),
            (error, None) => format!("tls.crt would fail verification: {error}"),
        }
    }
}
