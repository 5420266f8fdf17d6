//! Tries certificates against another node before this node uses them.

use std::io;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::client::TlsClient;
use crate::net::connect_tcp;

/// The result of a handshake with another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerVerdict {
    /// Each side accepts the certificate of the other.
    Accepted,
    /// This node refuses the certificate of the other node.
    RefusedHere,
    /// The other node refuses the certificate of this node.
    RefusedThere,
    /// The other node cannot be reached, or does not speak TLS.
    Unknown,
}

impl TlsClient {
    /// Does a handshake with the peer port at `HOST:PORT`, and sends no request. The caller limits the time.
    pub async fn try_peer(&self, address: &str) -> PeerVerdict {
        let Err(error) = self.shake_hands(address).await else {
            return PeerVerdict::Accepted;
        };
        match error.get_ref().and_then(|error| error.downcast_ref()) {
            Some(rustls::Error::InvalidCertificate(_)) => PeerVerdict::RefusedHere,
            Some(rustls::Error::AlertReceived(_)) => PeerVerdict::RefusedThere,
            _ => PeerVerdict::Unknown,
        }
    }

    async fn shake_hands(&self, address: &str) -> io::Result<()> {
        // The client of a node checks the name of nodes, and no host.
        let mut stream = self.connect(connect_tcp(address).await?, "").await?;
        // In TLS 1.3 a server checks the certificate after the client has finished its handshake. The server then sends an alert, or
        // answers the end of the stream with its own end. A write fails after an alert, which the read below still finds.
        let _ = stream.shutdown().await;
        stream.read(&mut [0]).await.map(drop)
    }
}
