//! The server's side of the APIs that `ApiKey` lacks, and that have typed messages here.

use bytes::{Buf as _, Bytes};
use kafka_protocol::messages::ApiKey;
use kafka_protocol::protocol::{Request, StrBytes};

use super::streams::{DescribeRequest, DescriptionUpdateRequest, HeartbeatRequest};
use crate::codes::ErrorCodes;
use crate::request::read_client_id;
use crate::{EncodedResponse, FieldReader, ProtocolError, RequestHead, encode_response, shape};

/// An API that `ApiKey` lacks. All its versions have tagged fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExtraApi {
    /// The key.
    pub key: i16,
    /// Kafka's name.
    pub name: &'static str,
    /// The newest version. The oldest is 0.
    pub max: i16,
}

impl ExtraApi {
    /// All of them, by key.
    pub const ALL: [Self; 3] = [
        Self::of::<HeartbeatRequest>("StreamsGroupHeartbeat"),
        Self::of::<DescribeRequest>("StreamsGroupDescribe"),
        Self::of::<DescriptionUpdateRequest>("StreamsGroupTopologyDescriptionUpdate"),
    ];

    const fn of<R: Request>(name: &'static str) -> Self {
        Self {
            key: R::KEY,
            name,
            max: R::VERSIONS.max,
        }
    }

    /// The API with this key.
    pub fn find(key: i16) -> Option<Self> {
        Self::ALL.into_iter().find(|api| api.key == key)
    }

    /// The API of a request, if its version is known.
    pub fn requested(head: RequestHead) -> Option<Self> {
        Self::find(head.key).filter(|api| (0..=api.max).contains(&head.version))
    }

    pub(crate) fn fault(self, version: i16, reason: &impl ToString) -> ProtocolError {
        let (api, reason) = (self.name, reason.to_string());
        ProtocolError::Header(format!("{api} v{version}: {reason}"))
    }
}

/// A request of an [`ExtraApi`] whose shape was checked, but which is not decoded yet.
#[derive(Debug)]
pub struct ExtraRequest {
    /// The API.
    pub api: ExtraApi,
    /// Key, version and correlation id.
    pub head: RequestHead,
    /// The client id.
    pub client_id: Option<StrBytes>,
    body: Bytes,
}

impl ExtraRequest {
    /// Reads the header of a frame, and checks the shape of its body. `None` if it has another key or version.
    ///
    /// # Errors
    /// [`ProtocolError::Header`].
    pub fn parse(frame: &Bytes) -> Result<Option<Self>, ProtocolError> {
        let mut fields = FieldReader::plain(frame);
        let head = RequestHead::read(&mut fields).ok();
        let Some((head, api)) = head.and_then(|head| Some((head, ExtraApi::requested(head)?)))
        else {
            return Ok(None);
        };
        let fault = |error| api.fault(head.version, &error);
        let client_id = read_client_id(frame, &mut fields, 2).map_err(fault)?;
        shape::request_fits(api.key, head.version, fields.rest())
            .map_err(|reason| api.fault(head.version, &reason))?;
        let mut body = frame.clone();
        body.advance(frame.len() - fields.rest().len());
        Ok(Some(Self {
            api,
            head,
            client_id,
            body,
        }))
    }

    /// Decodes the body.
    ///
    /// # Errors
    /// [`ProtocolError::Header`].
    pub fn decode<R: Request>(&self) -> Result<R, ProtocolError> {
        debug_assert_eq!(R::KEY, self.api.key);
        let version = self.head.version;
        R::decode(&mut self.body.clone(), version).map_err(|error| self.api.fault(version, &error))
    }

    /// Encodes the response.
    ///
    /// # Errors
    /// [`ProtocolError::Header`].
    pub fn reply<R: Request<Response: ErrorCodes>>(
        &self,
        response: &R::Response,
    ) -> Result<EncodedResponse, ProtocolError> {
        let RequestHead {
            version,
            correlation_id,
            ..
        } = self.head;
        // The key only names the API in an error.
        let frame = encode_response(ApiKey::Envelope, version, correlation_id, response);
        Ok(EncodedResponse {
            frame: frame.map_err(|error| self.api.fault(version, &error))?,
            errors: response.error_codes(),
        })
    }
}
