//! Versions of messages that Kafka has and `kafka-protocol` does not know yet.
//!
//! The functions here fill and read the decoder's types by hand, and return new data of a version (topic ids, a field) beside
//! them. Invariants: a body has passed the shape check before, and every length is checked again here. No memory is allocated for
//! a count that does not fit into the remaining bytes.
//!
//! If only the number of a version is new, or only its response, the request is decoded as the newest version that the decoder
//! knows: see [`RawRequest::decode`].

mod extra;
mod offsets;
mod quorum;
pub mod share;
#[doc(hidden)]
pub mod share_acknowledge;
pub mod share_fetch;
pub mod streams;

use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, DeleteGroupsResponse, DescribeLogDirsResponse, ProducerId,
    TopicName, WriteTxnMarkersRequest,
};
use kafka_protocol::protocol::StrBytes;

use crate::client::EncodedRequest;
use crate::codes::ErrorCodes;
use crate::request::slice_text;
use crate::{EncodedResponse, FieldError, FieldReader, ProtocolError, RawRequest};

pub use extra::{ExtraApi, ExtraRequest};
pub use offsets::{
    OFFSET_COMMIT_BY_ID, offset_commit_by_id, offset_commit_codes, offset_commit_reply,
    offset_commit_request, offset_fetch_reply, offset_fetch_request, txn_offset_commit_reply,
    txn_offset_commit_request,
};
pub use quorum::{UnregisterController, add_raft_voter_request};

/// The versions of requests that the server answers although the decoder does not know them.
pub const NEWER: &[(ApiKey, i16)] = &[
    (ApiKey::ListOffsets, 11),
    (ApiKey::OffsetCommit, 10),
    (ApiKey::OffsetFetch, 10),
    (ApiKey::ApiVersions, 5),
    (ApiKey::WriteTxnMarkers, 2),
    (ApiKey::TxnOffsetCommit, 6),
    (ApiKey::DescribeLogDirs, 5),
    (ApiKey::DeleteGroups, 3),
    (ApiKey::ShareFetch, 2),
    (ApiKey::ShareAcknowledge, 2),
    (ApiKey::AddRaftVoter, 1),
    (ApiKey::WriteShareGroupState, 1),
    (ApiKey::ReadShareGroupStateSummary, 1),
    (ApiKey::DescribeShareGroupOffsets, 1),
];

/// Versions that the decoder lists as valid but cannot read.
const UNREADABLE: &[(ApiKey, i16)] = &[(ApiKey::InitProducerId, 6)];

/// Whether requests of this version can be read, either by the decoder or because [`NEWER`] has them.
pub fn is_readable(api: ApiKey, version: i16) -> bool {
    let decoded = api.valid_versions();
    let is_decoded = (decoded.min..=decoded.max).contains(&version);
    (is_decoded || NEWER.contains(&(api, version))) && !UNREADABLE.contains(&(api, version))
}

impl RawRequest {
    /// Reads the body of a request by hand, in a version with tagged fields. `fields` reads everything except the tagged fields
    /// at the end, which are skipped.
    fn decode_by_hand<T>(
        &self,
        fields: impl FnOnce(&mut FieldReader<'_>) -> Result<T, FieldError>,
    ) -> Result<T, ProtocolError> {
        let mut reader = FieldReader::flexible(&self.body);
        fields(&mut reader)
            .and_then(|value| reader.end().map(|()| value))
            .map_err(|error| self.malformed(error.to_string()))
    }

    /// A text of the body that may be null, as a slice of it.
    fn opt_text(
        &self,
        reader: &mut FieldReader<'_>,
        field: &'static str,
    ) -> Result<Option<StrBytes>, FieldError> {
        let text = reader.opt_text(field)?;
        text.map(|text| slice_text(&self.body, text, field))
            .transpose()
    }

    /// A text of the body, as a slice of it.
    fn text(
        &self,
        reader: &mut FieldReader<'_>,
        field: &'static str,
    ) -> Result<StrBytes, FieldError> {
        self.opt_text(reader, field)?
            .ok_or(FieldError::Null { field })
    }
}

/// The cluster and the node that the client expects to reach, which ApiVersions 5 adds (KIP-1242).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpectedNode {
    /// The cluster.
    pub cluster_id: Option<StrBytes>,
    /// The node id; -1 if the client expects no particular node.
    pub node_id: i32,
}

/// Decodes ApiVersions 5.
///
/// # Errors
/// [`ProtocolError::Malformed`].
pub fn api_versions_request(
    raw: &RawRequest,
) -> Result<(ApiVersionsRequest, ExpectedNode), ProtocolError> {
    raw.decode_by_hand(|r| {
        let request = ApiVersionsRequest::default()
            .with_client_software_name(raw.text(r, "software name")?)
            .with_client_software_version(raw.text(r, "software version")?);
        let expected = ExpectedNode {
            cluster_id: raw.opt_text(r, "cluster id")?,
            node_id: r.i32("node id")?,
        };
        Ok((request, expected))
    })
}

/// Decodes WriteTxnMarkers 2 (KIP-1228). Also returns the transaction version of each marker, in the order of
/// the markers.
///
/// # Errors
/// [`ProtocolError::Malformed`].
pub fn write_txn_markers_request(
    raw: &RawRequest,
) -> Result<(WriteTxnMarkersRequest, Vec<i8>), ProtocolError> {
    raw.decode_by_hand(|r| {
        let mut versions = Vec::new();
        let markers = r.structs("markers", |r| {
            let mut marker = WritableTxnMarker::default()
                .with_producer_id(ProducerId(r.i64("producer id")?))
                .with_producer_epoch(r.i16("producer epoch")?)
                .with_transaction_result(r.bool("transaction result")?);
            marker.topics = r.structs("topics", |r| {
                let name = TopicName(raw.text(r, "topic")?);
                Ok(WritableTxnMarkerTopic::default()
                    .with_name(name)
                    .with_partition_indexes(r.values("partitions", FieldReader::i32)?))
            })?;
            marker.coordinator_epoch = r.i32("coordinator epoch")?;
            versions.push(r.i8("transaction version")?);
            Ok(marker)
        })?;
        let request = WriteTxnMarkersRequest::default().with_markers(markers);
        Ok((request, versions))
    })
}

/// Encodes WriteTxnMarkers 2, with the transaction version of each marker.
///
/// # Errors
/// [`ProtocolError::Encoding`].
pub fn write_txn_markers(
    client_id: &StrBytes,
    markers: &[(WritableTxnMarker, i8)],
) -> Result<EncodedRequest<WriteTxnMarkersRequest>, ProtocolError> {
    EncodedRequest::by_hand(2, client_id, |out| {
        out.structs(markers.iter(), "markers", |out, (marker, version)| {
            out.i64(marker.producer_id.0);
            out.i16(marker.producer_epoch);
            out.bool(marker.transaction_result);
            out.structs(marker.topics.iter(), "topics", |out, topic| {
                out.str(&topic.name, "topic");
                let indexes = topic.partition_indexes.iter();
                out.values(indexes, "partitions", |out, index| out.i32(*index));
            });
            out.i32(marker.coordinator_epoch);
            out.i8(*version);
        });
    })
}

/// Encodes the response to DescribeLogDirs 5. This server cannot cordon folders, so that field is always
/// false.
///
/// # Errors
/// [`ProtocolError::Encoding`].
pub fn describe_log_dirs_reply(
    raw: &RawRequest,
    response: &DescribeLogDirsResponse,
) -> Result<EncodedResponse, ProtocolError> {
    raw.reply_by_hand(response.error_codes(), |out| {
        out.i32(response.throttle_time_ms);
        out.i16(response.error_code);
        out.structs(response.results.iter(), "folders", |out, dir| {
            out.i16(dir.error_code);
            out.str(&dir.log_dir, "folder");
            out.structs(dir.topics.iter(), "topics", |out, topic| {
                out.str(&topic.name, "topic");
                out.structs(topic.partitions.iter(), "partitions", |out, partition| {
                    out.i32(partition.partition_index);
                    out.i64(partition.partition_size);
                    out.i64(partition.offset_lag);
                    out.bool(partition.is_future_key);
                });
            });
            out.i64(dir.total_bytes);
            out.i64(dir.usable_bytes);
            out.bool(false);
        });
    })
}

/// Encodes the response to DeleteGroups 3. Its new field for an error message stays null, because the error
/// codes are enough.
///
/// # Errors
/// [`ProtocolError::Encoding`].
pub fn delete_groups_reply(
    raw: &RawRequest,
    response: &DeleteGroupsResponse,
) -> Result<EncodedResponse, ProtocolError> {
    raw.reply_by_hand(response.error_codes(), |out| {
        out.i32(response.throttle_time_ms);
        out.structs(response.results.iter(), "groups", |out, result| {
            out.str(&result.group_id, "group id");
            out.i16(result.error_code);
            out.opt_str(None, "message");
        });
    })
}
