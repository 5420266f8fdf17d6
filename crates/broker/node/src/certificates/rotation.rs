//! Keeps new certificates from cutting this node off from its cluster.
//!
//! Open connections outlive their certificates, so such a fault would show only at the next restart. This node therefore tries new
//! files in a handshake with each other node. *A node that the old files do not reach either is no reason to keep them.*

use std::time::Duration;

use dlog_env::tls::{CertificateError, Certificates, PeerVerdict, TlsClient};
use futures_util::future::join_all;

/// Time limit for one handshake.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(3);

/// The order in which an authority is replaced.
const ORDER: &str = "replace a CA in this order: add the new one to ca.crt on all nodes, then replace tls.crt and tls.key on all nodes, then remove the old one from ca.crt";

/// The reason why new files would break the connections with another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Objection {
    #[error("the new ca.crt rejects the certificate of node {0}; {ORDER}")]
    Rejects(i32),
    #[error("node {0} rejects the new tls.crt; {ORDER}")]
    RejectedBy(i32),
    #[error(
        "the new ca.crt lacks the current CA, and node {0}, which may need it, does not respond; {ORDER}"
    )]
    Silent(i32),
}

/// This node and the others.
pub(super) struct Trial<'a> {
    /// Connects with the certificates in use.
    pub(super) client: &'a TlsClient,
    /// The certificates in use.
    pub(super) current: &'a Certificates,
    /// The DNS name of nodes.
    pub(super) name: &'a str,
    /// The ids and peer addresses of the other nodes.
    pub(super) others: &'a [(i32, String)],
    pub(super) now_ms: i64,
}

impl Trial<'_> {
    /// The first objection to new files.
    pub(super) async fn objection(
        &self,
        new: &Certificates,
    ) -> Result<Option<Objection>, CertificateError> {
        let with_new = self.client.with_certificates(new)?;
        let kept = self.current.with_authorities_of(new)?;
        let drops_authority =
            self.current.expires_ms >= self.now_ms && kept.check_for_nodes(self.name).is_err();
        let with_new = &with_new;
        let trials = self.others.iter().map(|(node, address)| async move {
            let new = verdict(with_new, address).await;
            let old = match new {
                PeerVerdict::Accepted => return None,
                PeerVerdict::Unknown => PeerVerdict::Unknown,
                _ => verdict(self.client, address).await,
            };
            objection(*node, old, new, drops_authority)
        });
        Ok(join_all(trials).await.into_iter().flatten().next())
    }
}

async fn verdict(client: &TlsClient, address: &str) -> PeerVerdict {
    let tried = tokio::time::timeout(TRIAL_TIMEOUT, client.try_peer(address)).await;
    tried.unwrap_or(PeerVerdict::Unknown)
}

/// Compares the handshakes of the old and the new files with one node. `drops_authority` says that the new `ca.crt` rejects the
/// certificate in use. A silent node probably has one of the same authority.
fn objection(
    node: i32,
    old: PeerVerdict,
    new: PeerVerdict,
    drops_authority: bool,
) -> Option<Objection> {
    match (old, new) {
        (PeerVerdict::RefusedHere | PeerVerdict::RefusedThere, _) | (_, PeerVerdict::Accepted) => {
            None
        }
        (_, PeerVerdict::RefusedHere) => Some(Objection::Rejects(node)),
        (_, PeerVerdict::RefusedThere) => Some(Objection::RejectedBy(node)),
        (_, PeerVerdict::Unknown) => drops_authority.then_some(Objection::Silent(node)),
    }
}

#[cfg(test)]
mod tests {
    use PeerVerdict::{Accepted, RefusedHere, RefusedThere, Unknown};

    use super::*;

    #[test]
    fn only_files_that_make_a_connection_worse_are_refused() {
        for (old, new, drops_authority, expected) in [
            (Accepted, Accepted, true, None),
            (Accepted, RefusedHere, false, Some(Objection::Rejects(2))),
            (
                Accepted,
                RefusedThere,
                false,
                Some(Objection::RejectedBy(2)),
            ),
            // All certificates have expired, or the other node already has only the new authority.
            (RefusedHere, RefusedHere, true, None),
            (RefusedThere, RefusedHere, true, None),
            (RefusedHere, Accepted, true, None),
            // A node is down during a renewal, or during a change of the authority.
            (Unknown, Unknown, false, None),
            (Unknown, Unknown, true, Some(Objection::Silent(2))),
        ] {
            let found = objection(2, old, new, drops_authority);
            assert_eq!(found, expected, "{old:?}, {new:?}, {drops_authority}");
        }
    }
}
