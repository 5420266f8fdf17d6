//! A connection that sends requests and reads their responses, or sends arbitrary bytes.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, MetadataRequest, MetadataResponse, RequestHeader, RequestKind,
    ResponseHeader, SaslAuthenticateRequest, SaslHandshakeRequest, TopicName,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes};
use rustls::{ClientConfig, ClientConnection, StreamOwned};

use crate::CONDITION_TIMEOUT;

/// Largest response that is accepted.
const MAX_RESPONSE_BYTES: usize = 256 << 20;

/// A blocking connection to a broker.
#[derive(Debug)]
pub struct Connection {
    stream: Stream,
    correlation_id: i32,
}

#[derive(Debug)]
enum Stream {
    Plain(TcpStream),
    Tls(Box<StreamOwned<ClientConnection, TcpStream>>),
}

impl Stream {
    fn write_all(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        match self {
            Self::Plain(stream) => stream.write_all(bytes),
            Self::Tls(stream) => stream.write_all(bytes).and_then(|()| stream.flush()),
        }
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        match self {
            Self::Plain(stream) => stream.read(buffer),
            Self::Tls(stream) => stream.read(buffer),
        }
    }
}

/// The first request of a client.
pub fn api_versions_request() -> ApiVersionsRequest {
    ApiVersionsRequest::default()
        .with_client_software_name(StrBytes::from_static_str("system-test"))
        .with_client_software_version(StrBytes::from_static_str("1.0"))
}

/// The request that begins a login with the mechanism PLAIN.
pub fn plain_handshake() -> SaslHandshakeRequest {
    SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str("PLAIN"))
}

/// The request that ends it.
pub fn plain_token(user: &str, password: &str) -> SaslAuthenticateRequest {
    let token = format!("\0{user}\0{password}").into_bytes();
    SaslAuthenticateRequest::default().with_auth_bytes(token.into())
}

/// A whole request frame: size, header, body.
///
/// # Errors
/// When the request cannot be encoded in this version.
pub fn encode<R: Encodable>(
    api: ApiKey,
    version: i16,
    correlation_id: i32,
    request: &R,
) -> Result<BytesMut> {
    let mut body = BytesMut::new();
    request.encode(&mut body, version)?;
    frame_of(api, version, correlation_id, &body)
}

/// As [`encode`], for a request of any API.
///
/// # Errors
/// As [`encode`].
pub fn encode_kind(
    api: ApiKey,
    version: i16,
    correlation_id: i32,
    request: &RequestKind,
) -> Result<BytesMut> {
    let mut body = BytesMut::new();
    request.encode(&mut body, version)?;
    frame_of(api, version, correlation_id, &body)
}

/// A whole request frame around an encoded body.
///
/// # Errors
/// When the header cannot be encoded.
pub fn frame_of(api: ApiKey, version: i16, correlation_id: i32, body: &[u8]) -> Result<BytesMut> {
    let mut frame = BytesMut::from(&[0; 4][..]);
    RequestHeader::default()
        .with_request_api_key(api as i16)
        .with_request_api_version(version)
        .with_correlation_id(correlation_id)
        .with_client_id(Some(StrBytes::from_static_str("system-test")))
        .encode(&mut frame, api.request_header_version(version))?;
    frame.extend_from_slice(body);
    let len = (frame.len() - 4) as u32;
    (&mut frame[..4]).put_u32(len);
    Ok(frame)
}

impl Connection {
    /// Connects and sends ApiVersions first, as clients do.
    ///
    /// # Errors
    /// The connection cannot be made, or the server does not answer.
    pub fn open(address: SocketAddr) -> Result<Self> {
        let mut connection = Self::connect(address)?;
        connection.api_versions()?;
        Ok(connection)
    }

    /// Connects, and logs in with the mechanism PLAIN.
    ///
    /// # Errors
    /// The connection cannot be made, or the server refuses the login.
    pub fn log_in(address: SocketAddr, user: &str, password: &str) -> Result<Self> {
        let mut connection = Self::connect(address)?;
        connection.authenticate(user, password)?;
        Ok(connection)
    }

    /// Logs in with the mechanism PLAIN.
    ///
    /// # Errors
    /// The server refuses the login.
    pub fn authenticate(&mut self, user: &str, password: &str) -> Result<()> {
        let answer = self.call(1, &plain_handshake())?;
        ensure!(
            answer.error_code == 0,
            "the server offers {:?}",
            answer.mechanisms
        );
        let answer = self.call(2, &plain_token(user, password))?;
        let reason = answer.error_message.unwrap_or_default();
        ensure!(
            answer.error_code == 0,
            "the login of {user} failed: {reason}"
        );
        Ok(())
    }

    /// Connects, and sends nothing.
    ///
    /// # Errors
    /// The connection cannot be made.
    pub fn connect(address: SocketAddr) -> Result<Self> {
        let stream = TcpStream::connect_timeout(&address, CONDITION_TIMEOUT)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(CONDITION_TIMEOUT))?;
        stream.set_write_timeout(Some(CONDITION_TIMEOUT))?;
        Ok(Self {
            stream: Stream::Plain(stream),
            correlation_id: 0,
        })
    }

    /// Connects, and does a TLS handshake. The server's certificate must have the address.
    ///
    /// # Errors
    /// The connection cannot be made, or one side refuses the other.
    pub fn connect_tls(address: SocketAddr, config: Arc<ClientConfig>) -> Result<Self> {
        let Stream::Plain(mut stream) = Self::connect(address)?.stream else {
            unreachable!("this connection is not encrypted");
        };
        let mut client = ClientConnection::new(config, address.ip().into())?;
        while client.is_handshaking() {
            client.complete_io(&mut stream)?;
        }
        Ok(Self {
            stream: Stream::Tls(Box::new(StreamOwned::new(client, stream))),
            correlation_id: 0,
        })
    }

    /// The server's certificate, if the connection is encrypted.
    pub fn certificate(&self) -> Option<&[u8]> {
        match &self.stream {
            Stream::Plain(_) => None,
            Stream::Tls(stream) => Some(stream.conn.peer_certificates()?.first()?),
        }
    }

    /// The APIs and versions that the server announces.
    ///
    /// # Errors
    /// The connection ended, or the server refused.
    pub fn api_versions(&mut self) -> Result<Vec<ApiVersion>> {
        let response = self.call(3, &api_versions_request())?;
        ensure!(
            response.error_code == 0,
            "ApiVersions: error {}",
            response.error_code
        );
        Ok(response.api_keys)
    }

    /// The brokers and one topic, as this server knows them.
    ///
    /// # Errors
    /// The connection ended.
    pub fn metadata(&mut self, topic: &str) -> Result<MetadataResponse> {
        let name = TopicName(StrBytes::from_string(topic.to_owned()));
        let request = MetadataRequest::default()
            .with_topics(Some(vec![
                MetadataRequestTopic::default().with_name(Some(name)),
            ]))
            .with_allow_auto_topic_creation(false);
        self.call(9, &request)
    }

    /// The socket.
    pub fn stream(&self) -> &TcpStream {
        match &self.stream {
            Stream::Plain(stream) => stream,
            Stream::Tls(stream) => &stream.sock,
        }
    }

    /// Sends a request and returns its response.
    ///
    /// # Errors
    /// The connection ended, or the frame is not the response.
    pub fn call<R: Request>(&mut self, version: i16, request: &R) -> Result<R::Response> {
        let id = self.send(version, request)?;
        self.receive::<R>(version, id)
    }

    /// Sends a request; returns its correlation id.
    ///
    /// # Errors
    /// The connection ended.
    pub fn send<R: Request>(&mut self, version: i16, request: &R) -> Result<i32> {
        self.correlation_id += 1;
        let api = ApiKey::try_from(R::KEY).map_err(|()| anyhow::anyhow!("api key {}", R::KEY))?;
        let frame = encode(api, version, self.correlation_id, request)?;
        self.stream.write_all(&frame)?;
        Ok(self.correlation_id)
    }

    /// Reads the response to the oldest request that was sent and not yet answered.
    ///
    /// # Errors
    /// The connection ended, or the frame is not the response.
    pub fn receive<R: Request>(
        &mut self,
        version: i16,
        correlation_id: i32,
    ) -> Result<R::Response> {
        let mut frame = self
            .read_frame()?
            .context("the server closed the connection")?;
        let header_version = <R::Response as HeaderVersion>::header_version(version);
        let header = ResponseHeader::decode(&mut frame, header_version)?;
        ensure!(
            header.correlation_id == correlation_id,
            "{} answers {correlation_id}",
            header.correlation_id
        );
        let response = R::Response::decode(&mut frame, version)?;
        ensure!(
            frame.is_empty(),
            "{} bytes behind the response",
            frame.len()
        );
        Ok(response)
    }

    /// Sends bytes as they are.
    ///
    /// # Errors
    /// The connection ended.
    pub fn write_raw(&mut self, bytes: &[u8]) -> Result<()> {
        Ok(self.stream.write_all(bytes)?)
    }

    /// Reads a response frame without its size; `None` when the server closed the connection
    /// cleanly.
    ///
    /// # Errors
    /// The connection ended inside a frame, or the frame has an impossible size.
    pub fn read_frame(&mut self) -> Result<Option<Bytes>> {
        let mut size = [0; 4];
        let mut have = 0;
        while have < 4 {
            match self.stream.read(&mut size[have..])? {
                0 if have == 0 => return Ok(None),
                0 => bail!("the connection ended inside a response's size"),
                n => have += n,
            }
        }
        let len = i32::from_be_bytes(size);
        let len = usize::try_from(len)
            .ok()
            .filter(|len| *len <= MAX_RESPONSE_BYTES);
        let mut frame = vec![0; len.with_context(|| format!("a response of {size:?} bytes"))?];
        self.stream.read_exact(&mut frame)?;
        Ok(Some(frame.into()))
    }
}
