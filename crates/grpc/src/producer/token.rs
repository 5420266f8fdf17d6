//! The resume token: the state that a client needs to resume a broken stream, as opaque bytes.
//!
//! Invariant: the token has everything that determines the partition and the sequence number of a record. So every node makes the
//! same decisions from the same token, even if the topic has changed meanwhile.

use std::collections::BTreeMap;
use std::hash::Hasher as _;

use bytes::Bytes;
use dlog_client::{ProducerIdentity, Resumption};
use prost::Message as _;
use siphasher::sip::SipHasher24;
use uuid::Uuid;

use super::rules::Rules;

const SEAL_BYTES: usize = 8;

/// The state of a stream after its last acknowledgement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    /// Id of the topic.
    pub topic: Uuid,
    /// The rules for its records.
    pub rules: Rules,
    /// The number of the next message. Each stream starts at a different number.
    pub messages: u64,
    /// The initial identity of each partition.
    pub first: ProducerIdentity,
    /// The identity of the next record, for partitions that already have records.
    pub next: BTreeMap<i32, ProducerIdentity>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Content {
    #[prost(bytes = "vec", tag = "1")]
    topic: Vec<u8>,
    #[prost(int32, tag = "2")]
    partitions: i32,
    #[prost(uint32, tag = "3")]
    max_batch_bytes: u32,
    #[prost(bool, tag = "4")]
    needs_keys: bool,
    #[prost(uint64, tag = "5")]
    messages: u64,
    #[prost(message, optional, tag = "6")]
    first: Option<PartitionIdentity>,
    #[prost(message, repeated, tag = "7")]
    next: Vec<PartitionIdentity>,
    #[prost(int32, repeated, tag = "8")]
    led: Vec<i32>,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
struct PartitionIdentity {
    #[prost(int32, tag = "1")]
    partition: i32,
    #[prost(int64, tag = "2")]
    producer_id: i64,
    #[prost(int32, tag = "3")]
    epoch: i32,
    #[prost(int32, tag = "4")]
    sequence: i32,
}

impl PartitionIdentity {
    fn of(partition: i32, identity: ProducerIdentity) -> Self {
        Self {
            partition,
            producer_id: identity.id,
            epoch: identity.epoch.into(),
            sequence: identity.sequence,
        }
    }

    fn identity(self) -> Option<ProducerIdentity> {
        (self.producer_id >= 0 && self.sequence >= 0).then_some(ProducerIdentity {
            id: self.producer_id,
            epoch: i16::try_from(self.epoch).ok().filter(|epoch| *epoch >= 0)?,
            sequence: self.sequence,
        })
    }
}

impl Token {
    /// Encodes the token for the client, with a checksum.
    pub fn seal(&self, cluster: &str) -> Bytes {
        let content = Content {
            topic: self.topic.as_bytes().to_vec(),
            partitions: self.rules.partitions,
            max_batch_bytes: u32::try_from(self.rules.max_batch_bytes).unwrap_or(u32::MAX),
            needs_keys: self.rules.needs_keys,
            messages: self.messages,
            first: Some(PartitionIdentity::of(0, self.first)),
            next: self
                .next
                .iter()
                .map(|(at, next)| PartitionIdentity::of(*at, *next))
                .collect(),
            led: self.rules.led.clone(),
        };
        let mut bytes = vec![0; SEAL_BYTES];
        content.encode_raw(&mut bytes);
        let seal = seal(cluster, &bytes[SEAL_BYTES..]);
        bytes[..SEAL_BYTES].copy_from_slice(&seal);
        bytes.into()
    }

    /// Decodes the bytes of [`Token::seal`]. Returns `None` if they were changed, or come from another cluster.
    pub fn open(cluster: &str, bytes: &[u8]) -> Option<Self> {
        let (claimed, content) = bytes.split_first_chunk::<SEAL_BYTES>()?;
        if *claimed != seal(cluster, content) {
            return None;
        }
        let content = Content::decode(content).ok()?;
        let mut next = BTreeMap::new();
        for entry in content.next {
            let exists = (0..content.partitions).contains(&entry.partition);
            next.insert(entry.partition, entry.identity().filter(|_| exists)?);
        }
        let mut led = content.led.iter();
        if led.any(|partition| !(0..content.partitions).contains(partition)) {
            return None;
        }
        Some(Self {
            topic: Uuid::from_slice(&content.topic).ok()?,
            rules: Rules {
                partitions: Some(content.partitions).filter(|partitions| *partitions > 0)?,
                max_batch_bytes: content.max_batch_bytes as usize,
                needs_keys: content.needs_keys,
                led: content.led,
            },
            messages: content.messages,
            first: content.first?.identity()?,
            next,
        })
    }

    /// The state that a producer needs to resume the stream.
    pub fn resumption(&self) -> Resumption {
        Resumption {
            partitions: self.rules.partitions,
            first: self.first,
            next: self.next.clone(),
        }
    }
}

/// A checksum that detects tokens that were cut, changed, or made by another cluster. It is not a secret: a client that may write
/// to a topic could also claim any producer id through Kafka's protocol.
fn seal(cluster: &str, content: &[u8]) -> [u8; SEAL_BYTES] {
    let mut hasher = SipHasher24::new();
    hasher.write(cluster.as_bytes());
    hasher.write_u8(0xff);
    hasher.write(content);
    hasher.finish().to_be_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token() -> Token {
        let identity = |id, sequence| ProducerIdentity {
            id,
            epoch: 0,
            sequence,
        };
        Token {
            topic: Uuid::from_u128(7),
            rules: Rules {
                partitions: 3,
                max_batch_bytes: 1 << 20,
                needs_keys: true,
                led: vec![0, 2],
            },
            messages: 12,
            first: identity(4000, 0),
            next: [(0, identity(4000, 17)), (2, identity(4001, 0))].into(),
        }
    }

    #[test]
    fn only_unchanged_tokens_of_this_cluster_are_read() {
        let sealed = token().seal("this");
        assert_eq!(Token::open("this", &sealed), Some(token()));
        assert_eq!(Token::open("other", &sealed), None);
        for at in 0..sealed.len() {
            let mut changed = sealed.to_vec();
            changed[at] ^= 1;
            assert_eq!(Token::open("this", &changed), None, "byte {at}");
            assert_eq!(Token::open("this", &sealed[..at]), None, "cut at {at}");
        }
    }

    #[test]
    fn invalid_content_is_refused_even_with_a_valid_checksum() {
        let mut wrong = token();
        wrong.next.insert(3, wrong.first);
        assert_eq!(Token::open("this", &wrong.seal("this")), None);
        let mut wrong = token();
        wrong.rules.led = vec![3];
        assert_eq!(Token::open("this", &wrong.seal("this")), None);
        let mut wrong = token();
        wrong.first.sequence = -1;
        assert_eq!(Token::open("this", &wrong.seal("this")), None);
    }
}
