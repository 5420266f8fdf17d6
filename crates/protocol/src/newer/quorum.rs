//! Requests that change the quorum of controllers: AddRaftVoter 1, and UnregisterController, whose API the generated codecs lack.

use bytes::Bytes;
use kafka_protocol::messages::add_raft_voter_request::Listener;
use kafka_protocol::messages::{AddRaftVoterRequest, ApiKey, UnregisterBrokerResponse};
use kafka_protocol::protocol::StrBytes;

use crate::request::read_client_id;
use crate::{FieldError, FieldReader, ProtocolError, RawRequest, RequestHead, encode_response};

/// Decodes AddRaftVoter 1 (KIP-1186), without its new flag.
///
/// # Errors
/// [`ProtocolError::Malformed`].
pub fn add_raft_voter_request(raw: &RawRequest) -> Result<AddRaftVoterRequest, ProtocolError> {
    raw.decode_by_hand(|r| {
        let request = AddRaftVoterRequest::default()
            .with_cluster_id(raw.opt_text(r, "cluster id")?)
            .with_timeout_ms(r.i32("timeout")?)
            .with_voter_id(r.i32("voter id")?)
            .with_voter_directory_id(r.uuid("directory id")?);
        let listeners = r.structs("listeners", |r| {
            Ok(Listener::default()
                .with_name(raw.text(r, "name")?)
                .with_host(raw.text(r, "host")?)
                .with_port(r.i16("port")?.cast_unsigned()))
        })?;
        r.bool("ack when committed")?;
        Ok(request.with_listeners(listeners))
    })
}

/// An UnregisterController request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnregisterController {
    correlation_id: i32,
    /// The client id.
    pub client_id: Option<StrBytes>,
    /// The node id of the controller.
    pub controller_id: i32,
}

impl UnregisterController {
    /// The key of the API.
    pub const KEY: i16 = 94;
    /// Its only version.
    pub const VERSION: i16 = 0;

    /// Decodes a frame. `None` if it has another key or version.
    ///
    /// # Errors
    /// [`ProtocolError::Header`] if the request is malformed.
    pub fn parse(frame: &Bytes) -> Result<Option<Self>, ProtocolError> {
        let mut fields = FieldReader::plain(frame);
        let head = RequestHead::read(&mut fields).ok();
        let head = head.filter(|head| (head.key, head.version) == (Self::KEY, Self::VERSION));
        let read = head.map(|head| -> Result<Self, FieldError> {
            let client_id = read_client_id(frame, &mut fields, 2)?;
            let controller_id = fields.i32("controller id")?;
            fields.end()?;
            Ok(Self {
                correlation_id: head.correlation_id,
                client_id,
                controller_id,
            })
        });
        read.transpose()
            .map_err(|error| ProtocolError::Header(format!("request: {error}")))
    }

    /// Encodes the answer with an error.
    ///
    /// # Errors
    /// [`ProtocolError::Encoding`].
    pub fn refuse(&self, code: i16, message: String) -> Result<Bytes, ProtocolError> {
        // The answer has the layout of UnregisterBroker 0.
        let response = UnregisterBrokerResponse::default()
            .with_error_code(code)
            .with_error_message(Some(message.into()));
        encode_response(ApiKey::UnregisterBroker, 0, self.correlation_id, &response)
    }
}
