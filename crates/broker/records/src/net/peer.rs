//! The loop of a connection from another node that carries frames instead of Kafka requests.
//!
//! Followers report their offsets on such connections, so each replicated write passes through this loop.

use std::net::SocketAddr;

use dlog_broker_cluster::frames;
use dlog_broker_cluster::message::REPORT;
use dlog_env::task::BoxFuture;
use dlog_protocol::FieldError;
use tokio::io::{AsyncReadExt as _, BufReader};

use super::transport::Transport;

/// The reason why a report is not applied.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReportError {
    #[error("it cannot be read: {0}")]
    Malformed(#[from] FieldError),
    #[error("it comes from another cluster")]
    OtherCluster,
    #[error("the follower reports on another connection")]
    Superseded,
    #[error("this node does not lead partitions yet")]
    Starting,
}

/// A connection to the peer port.
pub struct PeerConnection {
    /// The address of the other node.
    pub peer: SocketAddr,
    /// A connection that was accepted later has a larger number.
    pub number: u64,
    /// Set when a report was refused. The connection must end without an answer, so that the follower repeats it on a new one.
    pub refusal: Option<ReportError>,
}

impl PeerConnection {
    /// A connection that has just been accepted.
    pub fn new(peer: SocketAddr, number: u64) -> Self {
        Self {
            peer,
            number,
            refusal: None,
        }
    }
}

/// Handles the frames of other nodes.
pub trait PeerHandler: Sync {
    /// Applies a follower's binary report from the connection with this number.
    ///
    /// # Errors
    /// The reason why the report was not applied.
    fn apply_report(&self, content: &[u8], number: u64) -> Result<(), ReportError>;

    /// Returns the response to any other frame.
    fn respond<'a>(
        &'a self,
        frame: &'a [u8],
        connection: &'a mut PeerConnection,
    ) -> BoxFuture<'a, Vec<u8>>;
}

/// Passes the frames of a connection to `handler`, one at a time, until the connection ends.
pub fn serve(
    handler: &dyn PeerHandler,
    stream: Transport,
    mut connection: PeerConnection,
) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        let peer = connection.peer;
        let Some((reading, mut writing)) = stream.into_split() else {
            return;
        };
        let mut reading = BufReader::new(reading);
        if reading.read_u8().await.is_err() {
            return;
        }
        loop {
            let frame = match frames::read(&mut reading).await {
                Ok(Some(frame)) => frame,
                Ok(None) => return,
                Err(error) => {
                    tracing::debug!(%peer, %error, "a connection from another node failed");
                    return;
                }
            };
            let answer = if let Some((&REPORT, content)) = frame.split_first() {
                connection.refusal = handler.apply_report(content, connection.number).err();
                None
            } else {
                Some(handler.respond(&frame, &mut connection).await)
            };
            if let Some(error) = &connection.refusal {
                tracing::debug!(%peer, %error, "the report of a follower was refused");
                return;
            }
            if let Some(answer) = answer
                && frames::write(&mut writing, &answer).await.is_err()
            {
                return;
            }
        }
    })
}
