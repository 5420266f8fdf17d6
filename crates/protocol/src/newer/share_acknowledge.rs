//! ShareAcknowledge with lock renewals (version 2, KIP-1222), and with the reasons for rejections.
//!
//! Kafka's protocol has no field for a reason. The reasons are in a tagged field of this server, which other brokers ignore.

use bytes::Bytes;
use kafka_protocol::messages::ShareAcknowledgeRequest as Api;
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use super::share::{RENEWALS_VERSION, ShareAcknowledgeRequest, share_acknowledge_fields};
use crate::client::{EncodedRequest, read_response};
use crate::{FieldError, FieldReader, FieldWriter, ProtocolError, RawRequest};

/// The first version that can renew locks.
pub const RENEW_VERSION: i16 = RENEWALS_VERSION;

/// Longer reasons are truncated.
pub const MAX_REASON_BYTES: usize = 1_000;

const REASONS_TAG: u32 = 10_000;

/// The reason why a member rejects a record.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RejectReason {
    /// The id of the topic, and the partition.
    pub partition: (Uuid, i32),
    /// The offset of the record.
    pub offset: i64,
    /// At most [`MAX_REASON_BYTES`].
    pub text: String,
}

impl RejectReason {
    /// Truncates a long text.
    pub fn new(partition: (Uuid, i32), offset: i64, text: &str) -> Self {
        let text = text[..text.floor_char_boundary(MAX_REASON_BYTES)].to_owned();
        Self {
            partition,
            offset,
            text,
        }
    }
}

/// An error code and its message.
pub type ErrorFields = (i16, Option<String>);

/// The response to ShareAcknowledge.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Response {
    /// The error of the whole request.
    pub error: ErrorFields,
    /// The result for each topic id and partition.
    pub partitions: Vec<((Uuid, i32), ErrorFields)>,
}

/// Encodes a request in version 1 or 2.
///
/// # Errors
/// [`ProtocolError::Encoding`].
pub fn encode_request(
    client_id: &StrBytes,
    version: i16,
    request: &ShareAcknowledgeRequest,
    reasons: &[RejectReason],
) -> Result<EncodedRequest<Api>, ProtocolError> {
    let mut tag = FieldWriter::flexible(0);
    tag.structs(reasons.iter(), "reasons", |out, reason| {
        out.uuid(reason.partition.0);
        out.i32(reason.partition.1);
        out.i64(reason.offset);
        out.str(&reason.text, "reason");
    });
    // This cannot fail, because the texts are short.
    let tag = tag.finish().unwrap_or_default();
    let tags = Vec::from_iter((!reasons.is_empty()).then_some((REASONS_TAG, &*tag)));
    EncodedRequest::by_hand_with_tags(version, client_id, &tags, |out| {
        out.opt_str(request.group_id.as_deref(), "group id");
        out.opt_str(request.member_id.as_deref(), "member id");
        out.i32(request.session_epoch);
        if version >= RENEW_VERSION {
            out.bool(request.is_renewal);
        }
        out.structs(request.topics.iter(), "topics", |out, (id, partitions)| {
            out.uuid(*id);
            out.structs(partitions.iter(), "partitions", |out, (index, batches)| {
                out.i32(*index);
                out.structs(batches.iter(), "acknowledgements", |out, batch| {
                    out.i64(batch.first);
                    out.i64(batch.last);
                    let kinds = batch.kinds.iter();
                    out.values(kinds, "acknowledge types", |out, kind| out.i8(*kind));
                });
            });
        });
    })
}

/// Decodes a request with its reasons.
///
/// # Errors
/// [`ProtocolError::Malformed`].
pub fn decode_request(
    raw: &RawRequest,
) -> Result<(ShareAcknowledgeRequest, Vec<RejectReason>), ProtocolError> {
    let (mut reader, mut reasons) = (FieldReader::flexible(&raw.body), Vec::new());
    let request = share_acknowledge_fields(&mut reader, raw.version).and_then(|request| {
        reader.tagged(|tag, content| {
            if tag == REASONS_TAG {
                reasons = FieldReader::flexible(content).structs("reasons", read_reason)?;
            }
            Ok(())
        })?;
        Ok(request)
    });
    let request = request.map_err(|error| raw.malformed(error.to_string()))?;
    Ok((request, reasons))
}

fn read_reason(r: &mut FieldReader<'_>) -> Result<RejectReason, FieldError> {
    let partition = (r.uuid("topic id")?, r.i32("partition")?);
    Ok(RejectReason::new(
        partition,
        r.i64("offset")?,
        r.str("reason")?,
    ))
}

/// Decodes the response to a request of this version.
///
/// # Errors
/// [`ProtocolError::Malformed`].
pub fn decode_response(frame: Bytes, version: i16) -> Result<Response, ProtocolError> {
    read_response::<Api, _>(frame, version, |r| {
        r.i32("throttle time")?;
        let error = read_error(r)?;
        if version >= RENEW_VERSION {
            r.i32("lock duration")?;
        }
        let topics = r.structs("topics", |r| {
            let id = r.uuid("topic id")?;
            r.structs("partitions", |r| {
                let result = ((id, r.i32("partition")?), read_error(r)?);
                r.i32("leader id")?;
                r.i32("leader epoch")?;
                r.end()?;
                Ok(result)
            })
        })?;
        r.structs("endpoints", |r| {
            r.i32("node id")?;
            r.str("host")?;
            r.i32("port")?;
            r.opt_str("rack").map(drop)
        })?;
        let partitions = topics.concat();
        Ok(Response { error, partitions })
    })
}

fn read_error(r: &mut FieldReader<'_>) -> Result<ErrorFields, FieldError> {
    let code = r.i16("error code")?;
    Ok((code, r.opt_str("error message")?.map(str::to_owned)))
}
