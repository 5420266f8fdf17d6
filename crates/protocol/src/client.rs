//! The client's side: encodes typed requests into frames, and decodes frames into typed responses.

use std::marker::PhantomData;

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::{ApiKey, RequestHeader, ResponseHeader};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Message, Request, StrBytes};

use crate::frame::{PREFIX_BYTES, frame_prefix};
use crate::newer::ExtraApi;
use crate::{FieldError, FieldReader, FieldWriter, ProtocolError, RequestHead, shape};

/// Bytes of a frame's head: length, API, version and correlation id. The head is written for each sending of a request.
pub const HEAD_BYTES: usize = PREFIX_BYTES + 8;

/// An encoded request. It can be sent any number of times without a copy, each time with a new [`EncodedRequest::head`].
#[derive(Clone, Debug)]
pub struct EncodedRequest<R> {
    version: i16,
    prefix: [u8; PREFIX_BYTES],
    body: Bytes,
    request: PhantomData<fn() -> R>,
}

impl<R: Request> EncodedRequest<R> {
    /// Encodes a request. A version that the encoder does not know is written as the newest one it knows:
    /// [`crate::newer`] has those whose layout differs.
    ///
    /// # Errors
    /// [`ProtocolError::Encoding`] for a field that the version lacks.
    pub fn new(request: &R, version: i16, client_id: &StrBytes) -> Result<Self, ProtocolError> {
        let known = version.min(R::VERSIONS.max);
        let failed = |reason: String| failed::<R>(version, reason);
        let size = request
            .compute_size(known)
            .map_err(|e| failed(e.to_string()))?;
        Self::build(version, client_id, size, |frame| {
            let encoded = request.encode(frame, known);
            encoded.map_err(|e| failed(e.to_string()))
        })
    }

    /// Encodes a request by hand, in a version with tagged fields. `fields` writes its body, without the tagged fields at the
    /// end: the request has none.
    pub(crate) fn by_hand(
        version: i16,
        client_id: &StrBytes,
        fields: impl FnOnce(&mut FieldWriter),
    ) -> Result<Self, ProtocolError> {
        Self::by_hand_with_tags(version, client_id, &[], fields)
    }

    /// As [`Self::by_hand`], for a request that ends with these tagged fields.
    pub(crate) fn by_hand_with_tags(
        version: i16,
        client_id: &StrBytes,
        tags: &[(u32, &[u8])],
        fields: impl FnOnce(&mut FieldWriter),
    ) -> Result<Self, ProtocolError> {
        let mut out = FieldWriter::flexible(256);
        fields(&mut out);
        out.tagged(tags);
        let body = out.finish();
        let body = body.map_err(|e| failed::<R>(version, e.to_string()))?;
        Self::build(version, client_id, body.len(), |frame| {
            frame.put_slice(&body);
            Ok(())
        })
    }

    fn build(
        version: i16,
        client_id: &StrBytes,
        body_len: usize,
        body: impl FnOnce(&mut BytesMut) -> Result<(), ProtocolError>,
    ) -> Result<Self, ProtocolError> {
        let failed = |reason: String| failed::<R>(version, reason);
        let header_version = R::header_version(version);
        let mut frame =
            begin_frame(R::KEY, version, header_version, client_id, body_len).map_err(failed)?;
        body(&mut frame)?;
        let (prefix, body) = finish_frame(frame).map_err(failed)?;
        Ok(Self {
            version,
            prefix,
            body,
            request: PhantomData,
        })
    }

    /// The version in which it was encoded.
    pub fn version(&self) -> i16 {
        self.version
    }

    /// The first bytes of its frame.
    pub fn head(&self, correlation_id: i32) -> [u8; HEAD_BYTES] {
        let mut head = [0; HEAD_BYTES];
        let mut out = head.as_mut_slice();
        out.put_slice(&self.prefix);
        let of_request = RequestHead {
            key: R::KEY,
            version: self.version,
            correlation_id,
        };
        of_request.write(&mut out);
        head
    }

    /// The bytes that follow its head.
    pub fn body(&self) -> &Bytes {
        &self.body
    }

    /// Decodes the response to this request.
    ///
    /// # Errors
    /// [`ProtocolError::Malformed`].
    pub fn decode_response(&self, frame: Bytes) -> Result<R::Response, ProtocolError> {
        decode_response::<R>(frame, self.version)
    }
}

/// Returns a buffer with the header of a request, and with room for its body.
fn begin_frame(
    key: i16,
    version: i16,
    header_version: i16,
    client_id: &StrBytes,
    body_len: usize,
) -> Result<BytesMut, String> {
    let header = RequestHeader::default()
        .with_request_api_key(key)
        .with_request_api_version(version)
        .with_client_id(Some(client_id.clone()));
    let mut frame = BytesMut::with_capacity(body_len.saturating_add(64));
    header
        .encode(&mut frame, header_version)
        .map_err(|e| e.to_string())?;
    Ok(frame)
}

/// Returns the length prefix of a request, and the bytes that follow its head.
fn finish_frame(frame: BytesMut) -> Result<([u8; PREFIX_BYTES], Bytes), String> {
    let prefix = frame_prefix(frame.len())
        .ok_or_else(|| format!("{} bytes are too many for one frame", frame.len()))?;
    Ok((prefix, frame.freeze().split_off(HEAD_BYTES - PREFIX_BYTES)))
}

fn failed<R: Request>(version: i16, reason: String) -> ProtocolError {
    ProtocolError::Encoding {
        api: api_of::<R>(),
        version,
        reason,
    }
}

fn malformed<R: Request>(version: i16, reason: String) -> ProtocolError {
    if let Some(api) = ExtraApi::find(R::KEY) {
        return api.fault(version, &reason);
    }
    ProtocolError::Malformed {
        api: api_of::<R>(),
        version,
        reason,
    }
}

/// Checks the shape of a response, given without its length prefix, and decodes it. A version that the decoder does not know is
/// read as the newest one it knows.
///
/// # Errors
/// [`ProtocolError::Malformed`].
pub fn decode_response<R: Request>(
    frame: Bytes,
    version: i16,
) -> Result<R::Response, ProtocolError> {
    let mut body = response_body::<R>(frame, version)?;
    let known = version.min(R::Response::VERSIONS.max);
    R::Response::decode(&mut body, known).map_err(|e| malformed::<R>(version, e.to_string()))
}

/// Removes the header of a response, and checks the shape of the body.
fn response_body<R: Request>(mut frame: Bytes, version: i16) -> Result<Bytes, ProtocolError> {
    ResponseHeader::decode(&mut frame, R::Response::header_version(version))
        .map_err(|e| malformed::<R>(version, e.to_string()))?;
    shape::response_fits(R::KEY, version, &frame)
        .map_err(|reason| malformed::<R>(version, reason))?;
    Ok(frame)
}

/// Reads a response by hand, in a version with tagged fields. `fields` reads its body, without the tagged fields at the end,
/// which are skipped.
pub(crate) fn read_response<R: Request, T>(
    frame: Bytes,
    version: i16,
    fields: impl FnOnce(&mut FieldReader<'_>) -> Result<T, FieldError>,
) -> Result<T, ProtocolError> {
    let body = response_body::<R>(frame, version)?;
    let mut reader = FieldReader::flexible(&body);
    let read = fields(&mut reader).and_then(|value| reader.end().map(|()| value));
    read.map_err(|error| malformed::<R>(version, error.to_string()))
}

fn api_of<R: Request>() -> ApiKey {
    ApiKey::try_from(R::KEY).unwrap_or(ApiKey::ApiVersions)
}
