//! Encodes a fetch response. Its fields are written into memory; between them are the records, as ranges of
//! log files.
//!
//! The generated encoder copies records into one buffer; this one copies only small ranges of write buffers. Versions 4 to 18.

use bytes::{BufMut, Bytes, BytesMut};
use dlog_broker_context::reply::{Reply, ReplyPart};
use dlog_broker_hosting::reads::implicit_session::Listed;
use dlog_broker_hosting::reads::read::FetchedPartition;
use dlog_broker_hosting::reads::session_partitions::SessionPartition;
use dlog_broker_hosting::reads::wanted::TopicKey;
use dlog_broker_hosting::replication::stream::{CONTINUED_TAG, NEXT_OFFSET_TAG};
use dlog_broker_hosting::replication::{Compacted, LOCAL_START_TAG, UNCHECKED_TAG};
use dlog_metadata::{BrokerImage, Endpoint};
use dlog_protocol::{ProtocolError, RawRequest, put_varint};
use dlog_storage::disk::DiskFile;
use dlog_storage::{AbortedTransaction, ReadLimit, SliceBytes};
use kafka_protocol::ResponseError;

/// Versions from this one on contain the endpoints of the leaders that they name.
const NODE_ENDPOINTS: i16 = 16;

/// Approximate size of the metadata of a partition, in bytes.
const PARTITION_BYTES: usize = 64;

/// A range of a write buffer up to this size is copied between the fields, which costs less than a piece of its own.
const MAX_INLINE_RANGE_BYTES: usize = 8 << 10;

/// Limit of these copies in a response to a client. They are outside the budget of the write buffers, and clients are many.
pub(super) const CLIENT_INLINE_BYTES: usize = 16 << 10;

/// The same limit for a follower, which has one fetch at a time.
pub(super) const FOLLOWER_INLINE_BYTES: usize = 512 << 10;

/// The properties of a response apart from its partitions.
#[derive(Clone, Copy)]
pub(super) struct Envelope<'a> {
    pub(super) throttle_ms: i32,
    pub(super) session_id: i32,
    /// The limit up to which the fetch has read.
    pub(super) up_to: ReadLimit,
    pub(super) ending: Ending<'a>,
    pub(super) max_inline_bytes: usize,
}

/// The tagged field at the end of a response.
#[derive(Clone, Copy)]
pub(super) enum Ending<'a> {
    /// The endpoints of the leaders that it names, if any.
    Leaders(&'a [(BrokerImage, Endpoint)]),
    /// The mark that a follower gets another response.
    Continued,
}

/// Collects the pieces of a response.
struct Pieces {
    version: i16,
    buffer: BytesMut,
    parts: Vec<ReplyPart>,
    /// The first piece stays writable until the length is known.
    first: Option<BytesMut>,
    len: usize,
    /// Number of record bytes that may still be copied into `buffer`.
    inline_bytes: usize,
}

/// The response for a session that cannot be used.
pub(super) fn error(raw: &RawRequest, error: ResponseError) -> Result<Reply, ProtocolError> {
    let mut pieces = Pieces::new(raw, 64);
    pieces.head(0, error.code(), 0);
    pieces.array_len(0);
    pieces.no_tags();
    let mut reply = pieces.finish(raw)?;
    reply.errors.push(error.code());
    Ok(reply)
}

/// The response with these partitions.
pub(super) fn response(
    raw: &RawRequest,
    envelope: Envelope<'_>,
    listed: &[Listed<'_>],
) -> Result<Reply, ProtocolError> {
    let results = listed.iter().filter_map(|partition| match partition {
        Listed::Read(looked) => Some(*looked),
        Listed::Quiet(_) => None,
    });
    let small = results.clone().filter(|it| may_inline(&it.records));
    let inline_bytes = envelope
        .max_inline_bytes
        .min(small.map(FetchedPartition::size_bytes).sum());
    let mut pieces = Pieces::new(raw, 64 + listed.len() * PARTITION_BYTES + inline_bytes);
    pieces.inline_bytes = inline_bytes;
    pieces.head(envelope.throttle_ms, 0, envelope.session_id);
    // Partitions of one topic that follow each other share an entry.
    let topics: Vec<_> = listed.chunk_by(|a, b| a.topic() == b.topic()).collect();
    pieces.array_len(topics.len());
    for partitions in topics {
        pieces.topic(partitions[0].topic());
        pieces.array_len(partitions.len());
        for partition in partitions {
            match partition {
                Listed::Read(looked) => pieces.partition(looked),
                Listed::Quiet(quiet) => pieces.quiet_partition(quiet, envelope.up_to),
            }
        }
        pieces.no_tags();
    }
    match envelope.ending {
        Ending::Leaders(leaders) => pieces.leaders(leaders),
        // One tagged field, without content.
        Ending::Continued => [1, CONTINUED_TAG as usize, 0]
            .into_iter()
            .for_each(|it| pieces.varint(it)),
    }
    let mut reply = pieces.finish(raw)?;
    let errors = results.filter_map(|looked| looked.error);
    reply.errors.extend(errors.map(|error| error.code()));
    Ok(reply)
}

/// Whether records are a small range that may be in a write buffer.
fn may_inline(records: &SliceBytes) -> bool {
    records.len() <= MAX_INLINE_RANGE_BYTES
        && matches!(records, SliceBytes::File { file, .. } if file.descriptor().is_none())
}

impl Pieces {
    fn new(raw: &RawRequest, capacity: usize) -> Self {
        let mut buffer = BytesMut::with_capacity(capacity);
        buffer.put_i32(0);
        buffer.put_i32(raw.correlation_id);
        let mut pieces = Self {
            version: raw.version,
            buffer,
            parts: Vec::new(),
            first: None,
            len: 0,
            inline_bytes: 0,
        };
        // The header of a flexible response ends with its tagged fields.
        pieces.no_tags();
        pieces
    }

    fn is_flexible(&self) -> bool {
        self.version >= 12
    }

    fn head(&mut self, throttle_ms: i32, error: i16, session_id: i32) {
        self.buffer.put_i32(throttle_ms);
        if self.version >= 7 {
            self.buffer.put_i16(error);
            self.buffer.put_i32(session_id);
        }
    }

    fn topic(&mut self, key: &TopicKey) {
        match key {
            TopicKey::Id(id) => self.buffer.put_slice(id.as_bytes()),
            TopicKey::Name(name) => {
                if self.is_flexible() {
                    self.varint(name.len() + 1);
                } else {
                    // The name came as a string of this length.
                    self.buffer
                        .put_i16(i16::try_from(name.len()).unwrap_or(i16::MAX));
                }
                self.buffer.put_slice(name.as_bytes());
            }
        }
    }

    fn partition(&mut self, looked: &FetchedPartition) {
        let error = looked.error.map_or(0, |error| error.code());
        let offsets = [looked.high_watermark, looked.last_stable, looked.log_start];
        self.offsets(looked.index, error, offsets);
        self.aborted(looked.aborted.as_deref());
        self.preferred_replica(looked.preferred);
        self.records(looked);
        self.tags(looked);
    }

    fn quiet_partition(&mut self, quiet: &SessionPartition, up_to: ReadLimit) {
        let offsets = [quiet.high_watermark, quiet.last_stable, quiet.log_start];
        self.offsets(quiet.wanted.index, 0, offsets);
        self.aborted((up_to == ReadLimit::Stable).then_some(&[]));
        self.preferred_replica(None);
        self.array_len(0);
        self.no_tags();
    }

    /// Begins a partition. One copy is cheaper than a check of the capacity for each field.
    fn offsets(&mut self, index: i32, error: i16, [high_watermark, last_stable, start]: [i64; 3]) {
        let mut fields = [0; 30];
        fields[..4].copy_from_slice(&index.to_be_bytes());
        fields[4..6].copy_from_slice(&error.to_be_bytes());
        fields[6..14].copy_from_slice(&high_watermark.to_be_bytes());
        fields[14..22].copy_from_slice(&last_stable.to_be_bytes());
        fields[22..].copy_from_slice(&start.to_be_bytes());
        if self.version >= 5 {
            self.buffer.extend_from_slice(&fields);
        } else {
            self.buffer.extend_from_slice(&fields[..22]);
        }
    }

    fn preferred_replica(&mut self, node: Option<i32>) {
        if self.version >= 11 {
            self.buffer.put_i32(node.unwrap_or(-1));
        }
    }

    fn tags(&mut self, looked: &FetchedPartition) {
        let has_holes = looked.compacted.holes_before > 0;
        let count = usize::from(looked.diverging.is_some())
            + usize::from(looked.current_leader.is_some())
            + usize::from(has_holes)
            + usize::from(looked.local_start.is_some())
            + usize::from(looked.next_offset.is_some())
            + usize::from(looked.unchecked_before.is_some());
        if count == 0 || !self.is_flexible() {
            return self.no_tags();
        }
        self.varint(count);
        if let Some((epoch, end_offset)) = looked.diverging {
            // Number 0, 13 bytes: epoch, end offset, no tagged fields.
            self.buffer.put_slice(&[0, 13]);
            self.buffer.put_i32(epoch);
            self.buffer.put_i64(end_offset);
            self.buffer.put_u8(0);
        }
        if let Some(leader) = looked.current_leader {
            // Number 1, 9 bytes: node, epoch, no tagged fields.
            self.buffer.put_slice(&[1, 9]);
            self.buffer.put_i32(leader.node_id);
            self.buffer.put_i32(leader.epoch);
            self.buffer.put_u8(0);
        }
        if has_holes {
            self.varint(Compacted::TAG as usize);
            self.varint(3 * size_of::<i64>());
            self.buffer.put_i64(looked.compacted.holes_before);
            self.buffer.put_i64(looked.compacted.deleted_before);
            self.buffer.put_u64(looked.compacted.tombstone_removals);
        }
        self.tagged_offset(LOCAL_START_TAG, looked.local_start);
        self.tagged_offset(NEXT_OFFSET_TAG, looked.next_offset);
        self.tagged_offset(UNCHECKED_TAG, looked.unchecked_before);
    }

    fn tagged_offset(&mut self, tag: i32, offset: Option<i64>) {
        if let Some(offset) = offset {
            self.varint(tag as usize);
            self.varint(size_of::<i64>());
            self.buffer.put_i64(offset);
        }
    }

    /// Ends the response with the endpoints of the leaders that it names.
    fn leaders(&mut self, leaders: &[(BrokerImage, Endpoint)]) {
        if leaders.is_empty() || self.version < NODE_ENDPOINTS {
            return self.no_tags();
        }
        let mut field = BytesMut::new();
        put_varint(&mut field, leaders.len() + 1);
        for (broker, endpoint) in leaders {
            field.put_i32(broker.node_id);
            put_varint(&mut field, endpoint.host.len() + 1);
            field.put_slice(endpoint.host.as_bytes());
            field.put_i32(i32::from(endpoint.port));
            let rack = broker.rack.as_deref();
            put_varint(&mut field, rack.map_or(0, |rack| rack.len() + 1));
            field.put_slice(rack.unwrap_or_default().as_bytes());
            field.put_u8(0);
        }
        // One tagged field, number 0.
        self.buffer.put_slice(&[1, 0]);
        self.varint(field.len());
        self.buffer.put_slice(&field);
    }

    /// The list is null for clients that also read uncommitted records.
    fn aborted(&mut self, aborted: Option<&[AbortedTransaction]>) {
        match aborted {
            Some(aborted) => {
                self.array_len(aborted.len());
                for transaction in aborted {
                    self.buffer.put_i64(transaction.producer_id);
                    self.buffer.put_i64(transaction.first_offset);
                    self.no_tags();
                }
            }
            None if self.is_flexible() => self.varint(0),
            None => self.buffer.put_i32(-1),
        }
    }

    fn records(&mut self, looked: &FetchedPartition) {
        self.array_len(looked.size_bytes());
        match &looked.records {
            SliceBytes::Empty => {}
            SliceBytes::Memory(bytes) => self.push(ReplyPart::Bytes(bytes.clone())),
            SliceBytes::File {
                file,
                position,
                len,
            } => {
                if may_inline(&looked.records) && self.inline(&**file, *position, *len) {
                    return;
                }
                self.push(ReplyPart::File {
                    file: file.clone(),
                    position: *position,
                    len: *len,
                });
            }
        }
    }

    /// Copies a range behind what was written so far, if it fits and a write buffer has all of it. Returns whether it did.
    fn inline(&mut self, file: &dyn DiskFile, position: u64, len: usize) -> bool {
        if len > self.inline_bytes {
            return false;
        }
        let start = self.buffer.len();
        self.buffer.resize(start + len, 0);
        let is_copied = file.read_unwritten(&mut self.buffer[start..], position);
        if is_copied {
            self.inline_bytes -= len;
        } else {
            self.buffer.truncate(start);
        }
        is_copied
    }

    /// Puts a piece behind what was written so far.
    fn push(&mut self, part: ReplyPart) {
        let before = self.buffer.split();
        self.len += before.len() + part.len();
        if self.first.is_none() {
            self.first = Some(before);
        } else {
            self.parts.push(ReplyPart::Bytes(before.freeze()));
        }
        self.parts.push(part);
    }

    fn array_len(&mut self, len: usize) {
        if self.is_flexible() {
            self.varint(len + 1);
        } else {
            self.buffer.put_i32(i32::try_from(len).unwrap_or(i32::MAX));
        }
    }

    fn no_tags(&mut self) {
        if self.is_flexible() {
            self.buffer.put_u8(0);
        }
    }

    fn varint(&mut self, value: usize) {
        put_varint(&mut self.buffer, value);
    }

    fn finish(mut self, raw: &RawRequest) -> Result<Reply, ProtocolError> {
        let rest = self.buffer.split();
        let len = self.len + rest.len() - 4;
        let prefix = raw.response_prefix(len)?;
        let (mut first, rest) = match self.first.take() {
            Some(first) => (first, rest.freeze()),
            None => (rest, Bytes::new()),
        };
        first[..4].copy_from_slice(&prefix);
        let mut parts = Vec::with_capacity(self.parts.len() + 2);
        parts.push(ReplyPart::Bytes(first.freeze()));
        parts.append(&mut self.parts);
        if !rest.is_empty() {
            parts.push(ReplyPart::Bytes(rest));
        }
        Ok(Reply {
            parts,
            ..Reply::default()
        })
    }
}
