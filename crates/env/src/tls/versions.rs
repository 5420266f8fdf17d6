//! The versions of TLS that a node speaks.

use rustls::SupportedProtocolVersion;
use rustls::version::{TLS12, TLS13};

/// The enabled versions of TLS.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TlsVersions {
    /// TLS 1.2 and 1.3.
    #[default]
    Both,
    /// TLS 1.2.
    Only12,
    /// TLS 1.3.
    Only13,
}

impl TlsVersions {
    /// The versions in `ssl.enabled.protocols`, which has Java's names. The check of that setting requires one of the two.
    #[must_use]
    pub fn named(names: &[String]) -> Self {
        let has = |version: &str| names.iter().any(|name| name == version);
        match (has("TLSv1.2"), has("TLSv1.3")) {
            (true, false) => Self::Only12,
            (false, true) => Self::Only13,
            _ => Self::Both,
        }
    }

    pub(super) fn list(self) -> Vec<&'static SupportedProtocolVersion> {
        match self {
            Self::Both => vec![&TLS13, &TLS12],
            Self::Only12 => vec![&TLS12],
            Self::Only13 => vec![&TLS13],
        }
    }
}
