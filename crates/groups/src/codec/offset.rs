//! `OffsetCommitValue`, versions 0 to 4.

use bytes::Bytes;
use uuid::Uuid;

use dlog_coordination::{CodecError, FieldReader, FieldWriter};

/// First version with tagged fields.
const FLEXIBLE: i16 = 4;
/// The tag of the topic's id.
const TOPIC_ID: u32 = 0;
/// The tag of the [`Origin`]. Kafka's tags are far below.
const ORIGIN: u32 = 10_000;

/// The writer of an offset in a mirrored topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// The topic was not mirrored, or release 0.2.0 has written the offset.
    Unknown = 0,
    Mirror = 1,
    Client = 2,
}

/// A committed offset as it is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OffsetCommitValue<'a> {
    /// The next offset to read.
    pub offset: i64,
    /// Leader epoch of the last record read (version 3 on), -1 when unknown.
    pub leader_epoch: i32,
    /// The client's free text.
    pub metadata: &'a str,
    /// When it was committed, Unix ms.
    pub commit_timestamp_ms: i64,
    /// When it expires (version 1 only), Unix ms; -1 when retention decides.
    pub expire_timestamp_ms: i64,
    /// The topic's id (version 4 on), nil when unknown.
    pub topic_id: Uuid,
}

impl<'a> OffsetCommitValue<'a> {
    /// Reads a value of any version.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, CodecError> {
        Self::decode_with_origin(bytes).map(|(value, _)| value)
    }

    pub(crate) fn decode_with_origin(bytes: &'a [u8]) -> Result<(Self, Origin), CodecError> {
        let mut reader = FieldReader::plain(bytes);
        let version = reader.i16("value version")?;
        if !(0..=4).contains(&version) {
            return Err(CodecError::UnknownVersion {
                what: "offset commit value",
                version,
            });
        }
        reader.set_flexible(version >= FLEXIBLE);
        let mut value = Self {
            offset: reader.i64("offset")?,
            leader_epoch: if version >= 3 {
                reader.i32("leader epoch")?
            } else {
                -1
            },
            metadata: reader.str("metadata")?,
            commit_timestamp_ms: reader.i64("commit timestamp")?,
            expire_timestamp_ms: if version == 1 {
                reader.i64("expire timestamp")?
            } else {
                -1
            },
            topic_id: Uuid::nil(),
        };
        // Version 1 has no tags, and no mirror writes it.
        let mut origin = if version == 1 {
            Origin::Client
        } else {
            Origin::Unknown
        };
        reader.tagged(|tag, bytes| {
            match (tag, bytes) {
                (TOPIC_ID, _) => value.topic_id = FieldReader::flexible(bytes).uuid("topic id")?,
                (ORIGIN, [1]) => origin = Origin::Mirror,
                (ORIGIN, [2]) => origin = Origin::Client,
                _ => {}
            }
            Ok(())
        })?;
        Ok((value, origin))
    }

    /// The version Kafka 4.3 writes: 1 when the commit carries its own expiry, else 4.
    pub fn preferred_version(&self) -> i16 {
        if self.expire_timestamp_ms == -1 { 4 } else { 1 }
    }

    /// Writes the value in `version`; fields that the version does not have are dropped.
    pub fn encode(&self, version: i16) -> Result<Bytes, CodecError> {
        self.encode_with_origin(version, Origin::Unknown)
    }

    pub(crate) fn encode_with_origin(
        &self,
        version: i16,
        origin: Origin,
    ) -> Result<Bytes, CodecError> {
        if !(0..=4).contains(&version) {
            return Err(CodecError::UnknownVersion {
                what: "offset commit value",
                version,
            });
        }
        let mut writer = FieldWriter::plain(52 + self.metadata.len());
        writer.i16(version);
        writer.set_flexible(version >= FLEXIBLE);
        writer.i64(self.offset);
        if version >= 3 {
            writer.i32(self.leader_epoch);
        }
        writer.str(self.metadata, "metadata");
        writer.i64(self.commit_timestamp_ms);
        if version == 1 {
            writer.i64(self.expire_timestamp_ms);
        }
        if version >= FLEXIBLE {
            let tags: [(u32, &[u8]); 2] = [
                (TOPIC_ID, self.topic_id.as_bytes()),
                (ORIGIN, &[origin as u8]),
            ];
            let first = usize::from(self.topic_id.is_nil());
            let end = if origin == Origin::Unknown { 1 } else { 2 };
            writer.tagged(&tags[first..end]);
        }
        Ok(writer.finish()?)
    }
}
