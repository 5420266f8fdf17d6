//! The binary form of a [`Report`]. Numbers are big-endian, and lengths are those of Kafka's flexible versions.
//!
//! ```text
//! report:    'P', cluster id, node i32, registered i64, answer_now u8, topics until the end of the frame
//! topic:     id, number of partitions, partitions
//! partition: index i32, leader epoch i32, end i64, start i64
//! ```
//!
//! *This layout never changes. Another layout needs other kinds of frames.*

use bytes::BufMut;
use dlog_protocol::{FieldError, FieldReader, put_varint};

use super::{Held, Report};

/// The kind of a frame with a binary report. It has no answer. A node that cannot apply it closes the connection.
pub const REPORT: u8 = b'P';

/// The kind of a frame without content. The answer `Ack` says that the node reads binary reports, and has applied all earlier ones
/// of the connection. Older releases answer `Unavailable`.
pub const CONFIRM_REPORTS: u8 = b'C';

const PARTITION_BYTES: usize = 24;

impl Report {
    /// Appends the frame of this report, for a node of this cluster.
    pub fn encode(&self, cluster_id: &str, frame: &mut Vec<u8>) {
        frame.put_u8(REPORT);
        put_varint(frame, cluster_id.len() + 1);
        frame.put_slice(cluster_id.as_bytes());
        frame.put_i32(self.node);
        frame.put_i64(self.registered);
        frame.put_u8(self.answer_now.into());
        for partitions in self.by_topic() {
            frame.put_slice(partitions[0].topic.as_bytes());
            put_varint(frame, partitions.len() + 1);
            for held in partitions {
                frame.put_i32(held.partition);
                frame.put_i32(held.leader_epoch);
                frame.put_i64(held.end);
                frame.put_i64(held.start);
            }
        }
    }

    /// Decodes the bytes after the kind of a frame. Also returns the id of the sender's cluster.
    pub fn decode(content: &[u8]) -> Result<(&str, Self), FieldError> {
        let mut fields = FieldReader::flexible(content);
        let cluster_id = fields.str("cluster id")?;
        let mut report = Self {
            node: fields.i32("node")?,
            registered: fields.i64("registered")?,
            answer_now: fields.bool("respond now")?,
            held: Vec::with_capacity(fields.rest().len() / PARTITION_BYTES),
        };
        while !fields.rest().is_empty() {
            let topic = fields.uuid("topic id")?;
            for _ in 0..fields.count(PARTITION_BYTES, "partitions")? {
                report.held.push(Held {
                    topic,
                    partition: fields.i32("partition")?,
                    leader_epoch: fields.i32("leader epoch")?,
                    end: fields.i64("end")?,
                    start: fields.i64("start")?,
                });
            }
        }
        Ok((cluster_id, report))
    }

    /// The runs of partitions with the same topic. No run is empty.
    pub fn by_topic(&self) -> impl Iterator<Item = &[Held]> {
        self.held.chunk_by(|a, b| a.topic == b.topic)
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn a_binary_report_keeps_its_layout() {
        let held = |topic| Held {
            topic: Uuid::from_bytes([topic; 16]),
            partition: 4,
            leader_epoch: 5,
            end: 7,
            start: 6,
        };
        let report = Report {
            node: 2,
            registered: 3,
            held: vec![held(8), held(8), held(9)],
            answer_now: true,
        };
        let head: &[u8] = b"P\x03id\0\0\0\x02\0\0\0\0\0\0\0\x03\x01";
        let one: &[u8] = b"\0\0\0\x04\0\0\0\x05\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\x06";
        let expected = [head, &[8; 16], &[3], one, one, &[9; 16], &[2], one].concat();
        let mut frame = Vec::new();
        report.encode("id", &mut frame);
        assert_eq!(frame, expected);
        let (cluster_id, read) = Report::decode(&frame[1..]).unwrap();
        assert_eq!((cluster_id, read.node, read.registered), ("id", 2, 3));
        assert_eq!((read.held, read.answer_now), (report.held, true));
        assert!(Report::decode(&frame[1..frame.len() - 1]).is_err());
    }
}
