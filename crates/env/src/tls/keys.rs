//! Names the keys that the library cannot use. Its own errors do not name them.

use x509_parser::prelude::{FromDer, X509Certificate};
use x509_parser::public_key::PublicKey;

/// The keys that a node or a client can have.
pub(super) const SUPPORTED: &str = "RSA with 2048, 3072 or 4096 bits, P-256, P-384 or Ed25519";

/// Object identifiers of algorithms (RFC 3279, 4055 and 8410) and of curves (RFC 5480 and 5639).
const RSA: &str = "1.2.840.113549.1.1.1";
const ELLIPTIC_CURVE: &str = "1.2.840.10045.2.1";
const USABLE: [&str; 3] = ["1.2.840.10045.3.1.7", "1.3.132.0.34", "1.3.101.112"];
const NAMES: [(&str, &str); 9] = [
    ("1.2.840.113549.1.1.10", "RSA-PSS"),
    ("1.2.840.10040.4.1", "DSA"),
    ("1.3.101.113", "Ed448"),
    ("1.3.132.0.33", "P-224"),
    ("1.3.132.0.35", "P-521"),
    ("1.3.132.0.10", "secp256k1"),
    ("1.3.36.3.3.2.8.1.1.7", "brainpoolP256r1"),
    ("1.3.36.3.3.2.8.1.1.11", "brainpoolP384r1"),
    ("1.3.36.3.3.2.8.1.1.13", "brainpoolP512r1"),
];

/// The name of the key in a certificate, unless it is one of [`SUPPORTED`].
pub(super) fn unsupported(certificate: &[u8]) -> Option<String> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    let key = certificate.public_key();
    let mut id = key.algorithm.algorithm.to_id_string();
    if id == RSA {
        let PublicKey::RSA(rsa) = key.parsed().ok()? else {
            return None;
        };
        let bits = 8 * rsa.modulus.iter().skip_while(|byte| **byte == 0).count();
        return (![2048, 3072, 4096].contains(&bits)).then(|| format!("RSA with {bits} bits"));
    }
    if id == ELLIPTIC_CURVE {
        let Ok(curve) = key.algorithm.parameters.as_ref()?.as_oid() else {
            return Some("EC with explicit parameters".to_owned());
        };
        id = curve.to_id_string();
    }
    if USABLE.contains(&&*id) {
        return None;
    }
    let known = NAMES.iter().find(|(known, _)| *known == id);
    Some(known.map_or(id, |(_, name)| (*name).to_owned()))
}
