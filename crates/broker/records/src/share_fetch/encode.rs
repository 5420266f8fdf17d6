//! Encodes the answer to ShareFetch. Its fields are written into memory; between them are the records, as
//! ranges of log files.

use bytes::{BufMut, BytesMut};
use dlog_broker_context::reply::{Reply, ReplyPart};
use dlog_broker_coordinators::share::ShareRefusal;
use dlog_protocol::newer::share::NO_LEADER;
use dlog_protocol::{ProtocolError, RawRequest, put_varint};
use dlog_share::Acquired;
use dlog_storage::SliceBytes;
use dlog_storage::planted::{Fault, is_planted};
use uuid::Uuid;

/// The result for one partition.
#[derive(Debug)]
pub(super) struct PartitionAnswer {
    pub(super) topic: Uuid,
    pub(super) index: i32,
    pub(super) error: Option<ShareRefusal>,
    pub(super) acknowledge_error: Option<ShareRefusal>,
    pub(super) acquired: Vec<Acquired>,
    pub(super) records: SliceBytes,
}

/// Collects the pieces.
struct Pieces {
    buffer: BytesMut,
    parts: Vec<ReplyPart>,
    len: usize,
}

impl Pieces {
    fn varint(&mut self, value: usize) {
        put_varint(&mut self.buffer, value);
    }

    fn no_tags(&mut self) {
        self.buffer.put_u8(0);
    }

    fn refusal(&mut self, refusal: Option<ShareRefusal>) {
        self.buffer.put_i16(refusal.map_or(0, |r| r.error.code()));
        let message = refusal.and_then(|refusal| refusal.message);
        self.varint(message.map_or(0, |message| message.len() + 1));
        self.buffer
            .put_slice(message.unwrap_or_default().as_bytes());
    }

    fn partition(&mut self, answer: &PartitionAnswer) {
        self.buffer.put_i32(answer.index);
        self.refusal(answer.error);
        self.refusal(answer.acknowledge_error);
        let is_wrong = is_planted(Fault::ShareLeaderZero);
        let leader = if is_wrong { 0 } else { NO_LEADER };
        // The id and the epoch of the current leader.
        self.buffer.put_i32(leader);
        self.buffer.put_i32(leader);
        self.no_tags();
        self.records(&answer.records);
        self.varint(answer.acquired.len() + 1);
        for range in &answer.acquired {
            self.buffer.put_i64(range.first);
            self.buffer.put_i64(range.last);
            self.buffer
                .put_i16(i16::try_from(range.delivery_count).unwrap_or(i16::MAX));
            self.no_tags();
        }
        self.no_tags();
    }

    fn records(&mut self, records: &SliceBytes) {
        match records {
            SliceBytes::Empty => self.varint(1),
            SliceBytes::Memory(bytes) => {
                self.varint(bytes.len() + 1);
                self.push(ReplyPart::Bytes(bytes.clone()));
            }
            SliceBytes::File {
                file,
                position,
                len,
            } => {
                self.varint(len + 1);
                self.push(ReplyPart::File {
                    file: file.clone(),
                    position: *position,
                    len: *len,
                });
            }
        }
    }

    fn push(&mut self, part: ReplyPart) {
        let before = self.buffer.split().freeze();
        self.len += before.len() + part.len();
        self.parts.push(ReplyPart::Bytes(before));
        self.parts.push(part);
    }
}

/// The answer. `error` is of the whole request; `answers` is in the order of the topics.
pub(super) fn response(
    raw: &RawRequest,
    throttle_ms: i32,
    error: Option<ShareRefusal>,
    lock_ms: i32,
    answers: &[PartitionAnswer],
) -> Result<Reply, ProtocolError> {
    let mut pieces = Pieces {
        buffer: BytesMut::with_capacity(64 + answers.len() * 96),
        parts: Vec::new(),
        len: 0,
    };
    pieces.buffer.put_i32(throttle_ms);
    pieces.refusal(error);
    pieces.buffer.put_i32(lock_ms);
    let topics: Vec<&[PartitionAnswer]> = answers.chunk_by(|a, b| a.topic == b.topic).collect();
    pieces.varint(topics.len() + 1);
    for partitions in topics {
        pieces.buffer.put_slice(partitions[0].topic.as_bytes());
        pieces.varint(partitions.len() + 1);
        partitions
            .iter()
            .for_each(|answer| pieces.partition(answer));
        pieces.no_tags();
    }
    // No endpoints of other nodes.
    pieces.varint(1);
    pieces.no_tags();
    let mut reply = finish(raw, pieces)?;
    let refusals = answers.iter().flat_map(|s| [s.error, s.acknowledge_error]);
    let refusals = std::iter::once(error).chain(refusals).flatten();
    reply.errors = refusals.map(|refusal| refusal.error.code()).collect();
    Ok(reply)
}

fn finish(raw: &RawRequest, mut pieces: Pieces) -> Result<Reply, ProtocolError> {
    let rest = pieces.buffer.freeze();
    let body = pieces.len + rest.len();
    // Five more bytes: the correlation id and the empty tagged fields of the header.
    let prefix = raw.response_prefix(body + 5)?;
    let mut head = BytesMut::with_capacity(9);
    head.put_slice(&prefix);
    head.put_i32(raw.correlation_id);
    head.put_u8(0);
    let mut parts = Vec::with_capacity(pieces.parts.len() + 2);
    parts.push(ReplyPart::Bytes(head.freeze()));
    parts.append(&mut pieces.parts);
    parts.push(ReplyPart::Bytes(rest));
    parts.retain(|part: &ReplyPart| !part.is_empty());
    Ok(Reply {
        parts,
        ..Reply::default()
    })
}
