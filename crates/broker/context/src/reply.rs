//! Replies to clients. They consist of bytes in memory and of ranges of log files, which are sent without
//! copying them into memory.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use dlog_broker_node::metrics::Waits;
use dlog_protocol::EncodedResponse;
use dlog_storage::disk::DiskFile;

/// A piece of a reply.
#[derive(Clone, Debug)]
pub enum ReplyPart {
    /// Bytes in memory.
    Bytes(Bytes),
    /// A range of a file, sent with `sendfile`.
    File {
        /// The file. It is held open, so it can still be read if it is deleted in the meantime.
        file: Arc<dyn DiskFile>,
        /// First byte.
        position: u64,
        /// Number of bytes, at least 1.
        len: usize,
    },
}

impl ReplyPart {
    /// Number of bytes.
    pub fn len(&self) -> usize {
        match self {
            Self::Bytes(bytes) => bytes.len(),
            Self::File { len, .. } => *len,
        }
    }

    /// Whether there is nothing to send.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Removes the first `count` bytes. The part must have that many.
    pub fn advance(&mut self, count: usize) {
        match self {
            Self::Bytes(bytes) => bytes.advance(count),
            Self::File { position, len, .. } => {
                *position += count as u64;
                *len -= count;
            }
        }
    }
}

/// A whole response with its length prefix.
#[derive(Clone, Debug, Default)]
pub struct Reply {
    /// The pieces in order; none of them is empty.
    pub parts: Vec<ReplyPart>,
    /// The error codes in it, which the metrics count.
    pub errors: Vec<i16>,
    /// What the request waited for, also for the metrics.
    pub waits: Waits,
}

impl Reply {
    /// A reply of one piece.
    pub fn bytes(bytes: Bytes) -> Self {
        Self {
            parts: vec![ReplyPart::Bytes(bytes)],
            ..Self::default()
        }
    }

    /// Number of bytes of all pieces.
    pub fn len(&self) -> usize {
        self.parts.iter().map(ReplyPart::len).sum()
    }

    /// Bytes that are in memory, not in files.
    pub fn memory_bytes(&self) -> usize {
        let bytes = |part: &ReplyPart| match part {
            ReplyPart::Bytes(bytes) => bytes.len(),
            ReplyPart::File { .. } => 0,
        };
        self.parts.iter().map(bytes).sum()
    }

    /// Whether there is nothing to send.
    pub fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }
}

impl From<EncodedResponse> for Reply {
    fn from(response: EncodedResponse) -> Self {
        Self {
            parts: vec![ReplyPart::Bytes(response.frame)],
            errors: response.errors,
            waits: Waits::default(),
        }
    }
}

/// A reply that is not ready yet, for example because it waits for a flush.
pub type PendingReply = Pin<Box<dyn Future<Output = Reply> + Send>>;

/// The result of a request.
pub enum Outcome {
    /// The reply.
    Ready(Reply),
    /// The request was executed, but its reply is not ready yet. Later requests are executed in the meantime.
    Pending(PendingReply),
    /// The client asked for no reply.
    Silent,
    /// The client asked for no reply and the request failed. The connection is closed, because nothing else
    /// would tell the client.
    Close,
}

impl From<EncodedResponse> for Outcome {
    fn from(response: EncodedResponse) -> Self {
        Self::Ready(response.into())
    }
}
