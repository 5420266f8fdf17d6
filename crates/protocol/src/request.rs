//! The server's side: decodes frames into typed requests, and encodes typed responses into frames.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::messages::ApiKey;
use kafka_protocol::protocol::{Encodable, HeaderVersion, Message, Request, StrBytes};

use crate::codes::ErrorCodes;
use crate::frame::{PREFIX_BYTES, frame_prefix};
use crate::{FieldError, FieldReader, FieldWriter, ProtocolError, shape};

/// One API with the versions that a server answers, both included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Served {
    /// The API.
    pub api: ApiKey,
    /// Oldest version.
    pub min: i16,
    /// Newest version.
    pub max: i16,
}

/// The first fields of every request. All APIs have them, including those that are not Kafka's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestHead {
    /// The key of the API.
    pub key: i16,
    /// Version of the request.
    pub version: i16,
    /// Repeated in the response.
    pub correlation_id: i32,
}

impl RequestHead {
    /// Reads the head of a frame.
    ///
    /// # Errors
    /// [`FieldError::Truncated`] if the frame is too short.
    pub fn read(frame: &mut FieldReader<'_>) -> Result<Self, FieldError> {
        Ok(Self {
            key: frame.i16("api key")?,
            version: frame.i16("api version")?,
            correlation_id: frame.i32("correlation id")?,
        })
    }

    /// The requested API, if it is served in the requested version.
    ///
    /// # Errors
    /// [`ProtocolError::UnknownApi`] and [`ProtocolError::UnsupportedVersion`].
    pub fn api(self, served: &[Served]) -> Result<ApiKey, ProtocolError> {
        let Self {
            key,
            version,
            correlation_id,
        } = self;
        let api = ApiKey::try_from(key).map_err(|_| ProtocolError::UnknownApi(key))?;
        let served = served
            .iter()
            .find(|served| served.api == api)
            .ok_or(ProtocolError::UnknownApi(key))?;
        if !(served.min..=served.max).contains(&version) {
            return Err(ProtocolError::UnsupportedVersion {
                api,
                version,
                correlation_id,
            });
        }
        Ok(api)
    }

    /// Appends the head to `out`.
    pub fn write(self, out: &mut impl BufMut) {
        out.put_i16(self.key);
        out.put_i16(self.version);
        out.put_i32(self.correlation_id);
    }
}

/// A request whose shape was checked, but which is not decoded yet.
#[derive(Debug)]
pub struct RawRequest {
    /// The API.
    pub api: ApiKey,
    /// Its version.
    pub version: i16,
    /// Repeated in the response.
    pub correlation_id: i32,
    /// The client id.
    pub client_id: Option<StrBytes>,
    /// The request without its header.
    pub body: Bytes,
}

/// A response with its length prefix and header.
#[derive(Clone, Debug)]
pub struct EncodedResponse {
    /// The whole frame.
    pub frame: Bytes,
    /// Its error codes without 0, for the metrics.
    pub errors: Vec<i16>,
}

/// Reads the header of a request, and checks the shape of its body.
///
/// # Errors
/// [`ProtocolError`]. The caller has to answer [`ProtocolError::UnsupportedVersion`] for ApiVersions.
pub fn parse_request(mut frame: Bytes, served: &[Served]) -> Result<RawRequest, ProtocolError> {
    let fault = |error: FieldError| ProtocolError::Header(format!("request header: {error}"));
    let mut fields = FieldReader::plain(&frame);
    let head = RequestHead::read(&mut fields).map_err(fault)?;
    let api = head.api(served)?;
    let RequestHead {
        version,
        correlation_id,
        ..
    } = head;
    let header_version = api.request_header_version(version);
    let client_id = read_client_id(&frame, &mut fields, header_version).map_err(fault)?;
    shape::check_request(api, version, fields.rest())?;
    let header_len = frame.len() - fields.rest().len();
    frame.advance(header_len);
    Ok(RawRequest {
        api,
        version,
        correlation_id,
        client_id,
        body: frame,
    })
}

/// Reads the rest of a request's header, which follows its head.
pub(crate) fn read_client_id(
    frame: &Bytes,
    fields: &mut FieldReader<'_>,
    header_version: i16,
) -> Result<Option<StrBytes>, FieldError> {
    let mut client_id = None;
    if header_version >= 1 {
        // The client id has a plain length even in headers with tagged fields.
        let text = fields.opt_text("client id")?;
        client_id = text
            .map(|text| slice_text(frame, text, "client id"))
            .transpose()?;
    }
    if header_version >= 2 {
        fields.set_flexible(true);
        fields.end()?;
    }
    Ok(client_id)
}

/// A text that shares the bytes of the frame, without a copy.
pub(crate) fn slice_text(
    all: &Bytes,
    text: &[u8],
    field: &'static str,
) -> Result<StrBytes, FieldError> {
    StrBytes::from_utf8(all.slice_ref(text)).map_err(|_| FieldError::NotUtf8 { field })
}

impl RawRequest {
    /// Decodes the body. A version that the decoder does not know is read as the newest one it knows:
    /// [`crate::newer`] has those whose layout differs.
    ///
    /// # Errors
    /// [`ProtocolError::Malformed`].
    pub fn decode<R: Request>(&self) -> Result<R, ProtocolError> {
        let mut body = self.body.clone();
        let version = self.version.min(R::VERSIONS.max);
        R::decode(&mut body, version).map_err(|e| self.malformed(e.to_string()))
    }

    /// Encodes the response. A version that the encoder does not know is written as the newest one it knows.
    ///
    /// # Errors
    /// [`ProtocolError::Encoding`].
    pub fn reply<T: Encodable + HeaderVersion + Message + ErrorCodes>(
        &self,
        response: &T,
    ) -> Result<EncodedResponse, ProtocolError> {
        let version = self.version.min(T::VERSIONS.max);
        Ok(EncodedResponse {
            frame: encode_response(self.api, version, self.correlation_id, response)?,
            errors: response.error_codes(),
        })
    }

    /// A copy without the body, which is enough for [`Self::reply`]. A delayed reply then does not keep the receive buffer in
    /// memory.
    pub fn without_body(&self) -> Self {
        Self {
            client_id: None,
            body: Bytes::new(),
            ..*self
        }
    }

    /// The error for a body that does not fit its shape.
    pub fn malformed(&self, reason: String) -> ProtocolError {
        ProtocolError::Malformed {
            api: self.api,
            version: self.version,
            reason,
        }
    }

    /// The length prefix of a response of `len` bytes that is written by hand.
    ///
    /// # Errors
    /// [`ProtocolError::Encoding`].
    pub fn response_prefix(&self, len: usize) -> Result<[u8; PREFIX_BYTES], ProtocolError> {
        frame_prefix(len)
            .ok_or_else(|| self.unencodable(format!("{len} bytes are too many for one frame")))
    }

    /// Encodes a response by hand, in a version with tagged fields. `fields` writes its body, without the tagged fields at the
    /// end: the response has none.
    pub(crate) fn reply_by_hand(
        &self,
        errors: Vec<i16>,
        fields: impl FnOnce(&mut FieldWriter),
    ) -> Result<EncodedResponse, ProtocolError> {
        let mut out = FieldWriter::flexible(256);
        out.raw(&[0; PREFIX_BYTES]);
        out.i32(self.correlation_id);
        out.end();
        fields(&mut out);
        out.end();
        let written = out.finish_mut();
        let mut frame = written.map_err(|e| self.unencodable(e.to_string()))?;
        let prefix = self.response_prefix(frame.len() - PREFIX_BYTES)?;
        frame[..PREFIX_BYTES].copy_from_slice(&prefix);
        Ok(EncodedResponse {
            frame: frame.freeze(),
            errors,
        })
    }

    fn unencodable(&self, reason: String) -> ProtocolError {
        ProtocolError::Encoding {
            api: self.api,
            version: self.version,
            reason,
        }
    }
}

/// Encodes a response with its header and length prefix.
///
/// # Errors
/// [`ProtocolError::Encoding`].
pub fn encode_response<T: Encodable + HeaderVersion>(
    api: ApiKey,
    version: i16,
    correlation_id: i32,
    response: &T,
) -> Result<Bytes, ProtocolError> {
    let failed = |reason: String| ProtocolError::Encoding {
        api,
        version,
        reason,
    };
    let body_len = response
        .compute_size(version)
        .map_err(|e| failed(e.to_string()))?;
    let mut buffer = BytesMut::with_capacity(body_len + 9);
    let has_tagged_header = T::header_version(version) >= 1;
    let len = 4 + usize::from(has_tagged_header) + body_len;
    let prefix = frame_prefix(len)
        .ok_or_else(|| failed(format!("{len} bytes are too many for one frame")))?;
    buffer.put_slice(&prefix);
    buffer.put_i32(correlation_id);
    if has_tagged_header {
        buffer.put_u8(0);
    }
    response
        .encode(&mut buffer, version)
        .map_err(|e| failed(e.to_string()))?;
    debug_assert_eq!(
        buffer.len(),
        len + PREFIX_BYTES,
        "computed size of {api:?} v{version}"
    );
    Ok(buffer.freeze())
}
