//! Explains failed TLS connections to the users of clients.

use std::io;

use rustls::{AlertDescription, CertificateError, Error};

/// The setting that solves most problems with a server's certificate.
const TRUST: &str = "specify a PEM file with its CA certificate in ssl.truststore.location (Java) or ssl.ca.location (librdkafka)";

/// The setting that solves most problems with a client's certificate.
const OWN: &str = "ssl.keystore.location (Java) or ssl.certificate.location (librdkafka)";

/// The reason why TLS failed on a client's connection, with the solution where it is known.
///
/// `None` if the connection broke for another reason. Only then may the same attempt succeed later.
#[must_use]
pub fn failure(error: &io::Error) -> Option<String> {
    if let Some(reason) = old_version(error) {
        return Some(format!("the server's {reason}"));
    }
    let error = error.get_ref()?.downcast_ref::<Error>()?;
    Some(match error {
        Error::InvalidCertificate(error) => of_certificate(error),
        Error::InvalidMessage(_) => {
            "the server does not speak TLS on this port: use the port of a listener with SSL or SASL_SSL, or \
             security.protocol=PLAINTEXT or SASL_PLAINTEXT"
                .to_owned()
        }
        Error::AlertReceived(alert) => of_alert(*alert),
        error => format!("TLS failed: {error}"),
    })
}

/// The reason and the solution, if a handshake failed because the other side has a certificate older than X.509 version 3. The text
/// continues "the server's" or "the client's".
#[must_use]
pub fn old_version(error: &io::Error) -> Option<&'static str> {
    const REASON: &str = "certificate is X.509 version 1, and only version 3 is supported: issue it again with a subjectAltName, for \
        example with `openssl x509 -req -extfile FILE`; you can keep its key and its CA";
    let error = error.get_ref()?.downcast_ref::<Error>()?;
    // The library has no variant for this fault.
    let is_old = matches!(error, Error::InvalidCertificate(CertificateError::Other(other)) if other.to_string().contains("UnsupportedCertVersion"));
    is_old.then_some(REASON)
}

fn of_certificate(error: &CertificateError) -> String {
    use CertificateError as E;
    match error {
        E::UnknownIssuer => {
            format!("this client does not trust the CA of the server's certificate: {TRUST}")
        }
        E::BadSignature => format!(
            "the server's certificate was signed by another CA with the same name: {TRUST}"
        ),
        E::NotValidForNameContext {
            expected,
            presented,
        } => {
            let names = match presented.is_empty() {
                true => "no name".to_owned(),
                false => presented.iter().map(|name| plain(name)).collect::<Vec<_>>().join(", "),
            };
            format!(
                "the server's certificate is for {names} and not for {}: connect to a name that it lists, or issue one with this name",
                expected.to_str()
            )
        }
        E::Expired | E::ExpiredContext { .. } => {
            "the server's certificate has expired: renew it, or correct the clock of this machine"
                .to_owned()
        }
        E::NotValidYet | E::NotValidYetContext { .. } => {
            "the server's certificate is not valid yet: correct the clock of this machine or of the one that issued it"
                .to_owned()
        }
        E::InvalidPurpose | E::InvalidPurposeContext { .. } => {
            "the server's certificate is not for servers: issue one with the usage serverAuth".to_owned()
        }
        E::UnsupportedSignatureAlgorithmContext { .. }
        | E::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => format!(
            "the server's certificate has a signature that is not supported: its CAs need {}, and SHA-2",
            super::keys::SUPPORTED
        ),
        error if error.to_string().contains("CaUsedAsEndEntity") => {
            "the server's certificate is a CA certificate: issue one with CA:FALSE for the server"
                .to_owned()
        }
        error => format!("the server's certificate cannot be used: {error}"),
    }
}

/// The name in `DnsName("db.example")` or `IpAddress(10.0.0.5)`, as the library writes them.
fn plain(name: &str) -> &str {
    let inner = name.split_once('(').map_or(name, |(_, inner)| inner);
    inner.trim_end_matches(')').trim_matches('"')
}

/// The server ended the connection.
fn of_alert(alert: AlertDescription) -> String {
    use AlertDescription as A;
    match alert {
        A::CertificateRequired => {
            format!("the server requires a client certificate: specify it with {OWN}")
        }
        A::UnknownCA => format!(
            "the server does not trust the CA of this client's certificate: specify another certificate with {OWN}"
        ),
        // Java's servers also send this if the client has no certificate.
        A::BadCertificate
        | A::CertificateExpired
        | A::CertificateRevoked
        | A::CertificateUnknown
        | A::DecryptError
        | A::UnsupportedCertificate => {
            format!(
                "the server requires a different client certificate ({alert:?}): specify it with {OWN}"
            )
        }
        A::ProtocolVersion | A::HandshakeFailure => format!(
            "server and client have no version or cipher of TLS in common ({alert:?}); this client speaks TLS 1.2 and 1.3"
        ),
        alert => format!("the server ended the TLS connection: {alert:?}"),
    }
}
