//! One connection to one broker: it finds the versions that both sides speak, logs in, and sends typed requests.
//!
//! Requests are sent without waiting for earlier answers; the broker answers in the same order. If one answer times out, the
//! connection is closed, because all later ones would be late as well. The time in which answers arrive does not count, and a
//! large request has more time: see [`dlog_env::transfer`]. Neither does a pause that the broker has announced.

use std::collections::{BTreeMap, HashMap};
use std::io::ErrorKind;
use std::marker::PhantomData;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes};
use dlog_env::task::boxed;
use dlog_env::transfer::{self, TimeLimit};
use dlog_env::{Halves, Net, tls, without_listener_name};
use dlog_protocol::client::{EncodedRequest, HEAD_BYTES};
use dlog_protocol::frame::{PREFIX_BYTES, frame_prefix};
use dlog_protocol::{ProtocolError, RequestHead};
use dlog_security::act_for::{self, ActFor};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, ApiVersionsResponse, SaslAuthenticateRequest, SaslHandshakeRequest,
};
use kafka_protocol::protocol::{Request, StrBytes};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use crate::BoxFuture;
use crate::error::{ClientError, Result};
use crate::login::{self, ClientLogin, Credentials};
use crate::requests::{Head, Requests};
use crate::responses::Responses;
use crate::tokens::CLUSTER_TAG;

/// The reason for closing a connection after a time-out.
pub(crate) const ANSWER_TIMED_OUT: &str = "a request timed out";

/// A connection to a broker.
pub struct Connection {
    requests: Arc<Requests>,
    timeout: Duration,
    versions: HashMap<i16, (i16, i16)>,
    /// Renews the login.
    renewal: Option<AbortHandle>,
    /// The end of the last pause that the broker has announced. It reads no requests until then.
    paused_until: Mutex<Option<Instant>>,
}

/// A request that [`Connection::submit`] has queued.
pub struct Submitted<R> {
    requests: Arc<Requests>,
    frame: oneshot::Receiver<Bytes>,
    version: i16,
    timeout: Duration,
    time_limit: TimeLimit,
    request: PhantomData<fn() -> R>,
}

impl<R: Request> Submitted<R> {
    /// Waits for the answer. Dropping the future loses nothing.
    ///
    /// # Errors
    /// As [`Connection::call`]. The time limit counts from [`Connection::submit`].
    ///
    /// # Panics
    /// If it is called again after it has returned.
    pub async fn answer(&mut self) -> Result<R::Response> {
        match self.time_limit.run(&mut self.frame).await {
            Ok(Ok(frame)) => self.requests.decode::<R>(frame, self.version),
            Ok(Err(_)) => Err(self.requests.disconnected()),
            Err(_) => {
                self.requests.close(ANSWER_TIMED_OUT);
                Err(timed_out(
                    api_of::<R>(),
                    self.requests.address(),
                    self.timeout,
                ))
            }
        }
    }
}

impl Connection {
    /// Connects, and asks for the API versions of the broker.
    ///
    /// # Errors
    /// [`ClientError::Unreachable`], [`ClientError::Tls`], or an error of the first request.
    pub async fn open(
        net: &Net,
        address: &str,
        client_id: &str,
        timeout: Duration,
    ) -> Result<Self> {
        let halves = connect(net, address, timeout).await?;
        Self::begin(halves, address, client_id, timeout, None, None).await
    }

    /// As [`Connection::open`], from a node of the cluster. All requests have the rights of the client in `act_for`.
    ///
    /// # Errors
    /// As [`Connection::open`].
    pub async fn open_for(
        net: &Net,
        address: &str,
        client_id: &str,
        timeout: Duration,
        act_for: &ActFor,
    ) -> Result<Self> {
        let halves = connect(net, address, timeout).await?;
        Self::begin(halves, address, client_id, timeout, Some(act_for), None).await
    }

    /// As [`Connection::open`], over a stream that is connected already.
    ///
    /// # Errors
    /// An error of the first request.
    pub async fn over(
        halves: Halves,
        address: &str,
        client_id: &str,
        timeout: Duration,
    ) -> Result<Self> {
        Self::begin(halves, address, client_id, timeout, None, None).await
    }

    fn begin<'a>(
        halves: Halves,
        address: &'a str,
        client_id: &'a str,
        timeout: Duration,
        act_for: Option<&'a ActFor>,
        cluster_id: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Self>> {
        Box::pin(async move {
            let mut connection = Self {
                requests: Arc::new(Requests::new(halves, address, client_id)),
                timeout,
                versions: HashMap::new(),
                renewal: None,
                paused_until: Mutex::default(),
            };
            if let Some(act_for) = act_for {
                let body = serde_json::to_vec(act_for)
                    .map_err(|error| ClientError::Usage(error.to_string()))?;
                connection.call_own(act_for::KEY, body.into()).await?;
            }
            connection.negotiate(cluster_id).await?;
            connection.requests.expect_no_login();
            Ok(connection)
        })
    }

    /// As [`Connection::open`], and logs in. A login with a limited lifetime is renewed in time.
    ///
    /// # Errors
    /// [`ClientError::Login`] when the broker refuses the login, and as [`Connection::open`].
    pub async fn open_with_login(
        net: &Net,
        address: &str,
        client_id: &str,
        timeout: Duration,
        login: &ClientLogin,
    ) -> Result<Self> {
        let login = Credentials::Fixed(login.clone());
        Self::open_with(net, address, client_id, timeout, &login).await
    }

    pub(crate) async fn open_with(
        net: &Net,
        address: &str,
        client_id: &str,
        timeout: Duration,
        login: &Credentials,
    ) -> Result<Self> {
        let cluster_id = match login {
            Credentials::Tokens(source) => source.cluster_id(),
            Credentials::Fixed(_) => None,
        };
        let halves = connect(net, address, timeout).await?;
        let mut connection =
            Self::begin(halves, address, client_id, timeout, None, cluster_id).await?;
        let versions = login::Versions {
            handshake: connection.version_of::<SaslHandshakeRequest>(1)?,
            authenticate: connection.version_of::<SaslAuthenticateRequest>(2)?,
        };
        let logging_in = login::log_in(&connection.requests, login, versions);
        let lifetime = tokio::time::timeout(timeout, logging_in).await;
        let lifetime = lifetime
            .unwrap_or_else(|_| Err(timed_out(ApiKey::SaslAuthenticate, address, timeout)))?;
        if let Some(lifetime) = lifetime {
            let requests = connection.requests.clone();
            let renewing = login::renew(requests, login.clone(), versions, lifetime);
            connection.renewal = Some(tokio::spawn(boxed(renewing)).abort_handle());
        }
        Ok(connection)
    }

    /// Kafka accepts only one valid ApiVersions before a login, so this one also names the expected cluster.
    async fn negotiate(&mut self, cluster_id: Option<&str>) -> Result<()> {
        const NEWEST: i16 = 3;
        let expected = cluster_id.map(|id| (CLUSTER_TAG, Bytes::from(id.to_owned())));
        let mut tagged_fields = BTreeMap::new();
        tagged_fields.extend(expected);
        let request = ApiVersionsRequest::default()
            .with_unknown_tagged_fields(tagged_fields)
            .with_client_software_name(StrBytes::from_static_str("dlog"))
            .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")));
        let prepared = self.requests.encode(&request, NEWEST)?;
        let frame = self.exchange(&prepared, self.timeout).await?;
        // A broker that does not know the version answers in version 0; the error code is at the same
        // place in all of them, behind the correlation id.
        let refused = frame
            .get(4..6)
            .is_some_and(|code| code == ResponseError::UnsupportedVersion.code().to_be_bytes());
        let answer: ApiVersionsResponse = if refused {
            let prepared = self.requests.encode(&ApiVersionsRequest::default(), 0)?;
            let frame = self.exchange(&prepared, self.timeout).await?;
            self.requests.decode::<ApiVersionsRequest>(frame, 0)?
        } else {
            self.requests.decode::<ApiVersionsRequest>(frame, NEWEST)?
        };
        if answer.error_code == ResponseError::InconsistentClusterId.code() {
            let reason = "another cluster now uses this address, so the token was not sent: run dlog login again, or dlog logout";
            return Err(ClientError::Login {
                address: self.address().to_owned(),
                reason: reason.to_owned(),
            });
        }
        ClientError::check(
            answer.error_code,
            || format!("ApiVersions of {}", self.address()),
            None,
        )?;
        let versions = answer
            .api_keys
            .iter()
            .map(|api| (api.api_key, (api.min_version, api.max_version)));
        self.versions = versions.collect();
        Ok(())
    }

    /// Starts the time limits of open and later requests no earlier than at the end of a pause.
    pub(crate) fn pause_until(&self, until: Instant) {
        let mut paused_until = self.paused_until.lock();
        *paused_until = paused_until.max(Some(until));
    }

    /// The rest of a time limit that starts at the end of the last pause.
    fn time_after_pause(&self, patience: Duration) -> Duration {
        let end = self
            .paused_until
            .lock()
            .and_then(|it| it.checked_add(patience));
        end.map_or(Duration::ZERO, |end| {
            end.saturating_duration_since(Instant::now())
        })
    }

    /// The address.
    pub fn address(&self) -> &str {
        self.requests.address()
    }

    /// The client id that its requests carry.
    pub fn client_id(&self) -> &StrBytes {
        self.requests.client_id()
    }

    /// Whether the connection is open, and no answer is awaited.
    pub fn is_idle(&self) -> bool {
        self.requests.is_idle()
    }

    /// Whether the connection has ended.
    pub fn is_closed(&self) -> bool {
        self.requests.is_closed()
    }

    /// Sends a request in the newest version, up to `newest`, that both sides speak.
    ///
    /// # Errors
    /// [`ClientError`]. The caller has to check the error codes inside the answer.
    pub async fn call<R: Request>(&self, request: &R, newest: i16) -> Result<R::Response> {
        self.call_within(request, newest, self.timeout).await
    }

    /// As [`Connection::call`], with `patience` as the time limit.
    ///
    /// # Errors
    /// As [`Connection::call`].
    pub async fn call_within<R: Request>(
        &self,
        request: &R,
        newest: i16,
        patience: Duration,
    ) -> Result<R::Response> {
        let prepared = self.prepare(request, newest)?;
        let frame = self.exchange(&prepared, patience).await?;
        self.requests.decode::<R>(frame, prepared.version())
    }

    /// Encodes a request in the newest version, up to `newest`, that both sides speak.
    ///
    /// # Errors
    /// [`ClientError::Unsupported`], or [`ClientError::Usage`] for a field that the version lacks.
    pub fn prepare<R: Request>(&self, request: &R, newest: i16) -> Result<EncodedRequest<R>> {
        self.requests.encode(request, self.version_of::<R>(newest)?)
    }

    /// Sends a prepared request.
    ///
    /// # Errors
    /// As [`Connection::call`].
    pub async fn call_prepared<R: Request>(
        &self,
        request: &EncodedRequest<R>,
    ) -> Result<R::Response> {
        let frame = self.exchange(request, self.timeout).await?;
        self.requests.decode::<R>(frame, request.version())
    }

    /// Queues a prepared request without waiting for its answer. The broker receives requests in the order of these calls.
    ///
    /// # Errors
    /// [`ClientError::Disconnected`], or [`ClientError::Timeout`] if the queue stays full.
    pub async fn submit<R: Request>(&self, request: &EncodedRequest<R>) -> Result<Submitted<R>> {
        let timeout = self.requests.time_for(request.body(), self.timeout);
        let time_limit = TimeLimit::start(timeout);
        let head = |id| request.head(id);
        let queueing = self.requests.submit(&head, request.body());
        let Ok(frame) = time_limit.run(pin!(queueing)).await else {
            self.requests.close(ANSWER_TIMED_OUT);
            return Err(timed_out(api_of::<R>(), self.address(), timeout));
        };
        Ok(Submitted {
            requests: self.requests.clone(),
            frame: frame?,
            version: request.version(),
            timeout,
            time_limit,
            request: PhantomData,
        })
    }

    /// Sends a prepared request that has up to `count` responses. Send no other request until the last one has arrived. For the broker.
    ///
    /// # Errors
    /// [`ClientError::Disconnected`], or [`ClientError::Timeout`] if the queue stays full.
    #[doc(hidden)]
    pub async fn submit_for_several<R: Request>(
        &self,
        request: &EncodedRequest<R>,
        count: usize,
    ) -> Result<Responses> {
        let (api, head) = (api_of::<R>(), |id| request.head(id));
        let queueing = self
            .requests
            .submit_for_several(&head, request.body(), count);
        let Ok(frames) = transfer::timeout(self.timeout, queueing).await else {
            self.requests.close(ANSWER_TIMED_OUT);
            return Err(timed_out(api, self.address(), self.timeout));
        };
        Ok(Responses {
            requests: self.requests.clone(),
            api,
            frames: frames?,
        })
    }

    /// As [`Connection::call_prepared`], but decodes the answer with `read`, which gets the frame without its length prefix.
    ///
    /// # Errors
    /// As [`Connection::call`].
    pub async fn read_prepared<R: Request, T>(
        &self,
        request: &EncodedRequest<R>,
        read: impl FnOnce(Bytes) -> Result<T, ProtocolError>,
    ) -> Result<T> {
        self.read_prepared_within(request, self.timeout, read).await
    }

    /// As [`Connection::read_prepared`], with `patience` as the time limit.
    ///
    /// # Errors
    /// As [`Connection::call`].
    pub async fn read_prepared_within<R: Request, T>(
        &self,
        request: &EncodedRequest<R>,
        patience: Duration,
        read: impl FnOnce(Bytes) -> Result<T, ProtocolError>,
    ) -> Result<T> {
        let frame = self.exchange(request, patience).await?;
        read(frame).map_err(|source| self.requests.malformed(source))
    }

    /// Sends a prepared request that has no answer: a produce with acks 0. Returns when the operating system has accepted all
    /// its bytes.
    ///
    /// # Errors
    /// [`ClientError::Disconnected`].
    pub async fn send_prepared<R: Request>(&self, request: &EncodedRequest<R>) -> Result<()> {
        self.requests.tell(request).await
    }

    /// Sends a request that is not part of Kafka's protocol, and returns the body of the answer.
    ///
    /// # Errors
    /// [`ClientError::Disconnected`] from a broker that does not know the API, and as [`Connection::call`].
    pub async fn call_own(&self, key: i16, body: Bytes) -> Result<Bytes> {
        let len = HEAD_BYTES - PREFIX_BYTES + body.len();
        let prefix = frame_prefix(len)
            .ok_or_else(|| ClientError::Usage(format!("{len} bytes are too many for one frame")))?;
        let head = |correlation_id| {
            let mut head = [0; HEAD_BYTES];
            let mut out = head.as_mut_slice();
            out.put_slice(&prefix);
            let request = RequestHead {
                key,
                version: 0,
                correlation_id,
            };
            request.write(&mut out);
            head
        };
        let patience = self.requests.time_for(&body, self.timeout);
        let answer = transfer::timeout(patience, self.requests.call(&head, &body)).await;
        let frame = answer.unwrap_or_else(|_| {
            // An open connection would be used again, although another broker may answer.
            self.requests.close(ANSWER_TIMED_OUT);
            Err(self.requests.disconnected())
        })?;
        // The correlation id was checked.
        Ok(frame.slice(4..))
    }

    /// The newest version of a request that both sides speak, or `None`.
    pub fn newest<R: Request>(&self) -> Option<i16> {
        self.version_of::<R>(i16::MAX).ok()
    }

    /// Whether the broker serves this version, even if the encoder does not support it.
    pub(crate) fn serves<R: Request>(&self, version: i16) -> bool {
        let served = self.versions.get(&R::KEY);
        served.is_some_and(|(oldest, latest)| (*oldest..=*latest).contains(&version))
    }

    /// The version in which a request is sent.
    fn version_of<R: Request>(&self, newest: i16) -> Result<i16> {
        self.common_version(R::KEY, R::VERSIONS.min, R::VERSIONS.max.min(newest))
    }

    /// The newest version of an API from `min` to `max` that the broker serves.
    fn common_version(&self, key: i16, min: i16, max: i16) -> Result<i16> {
        let api = api_with(key);
        let unsupported = || ClientError::Unsupported {
            address: self.address().to_owned(),
            api,
        };
        let &(oldest, latest) = self.versions.get(&key).ok_or_else(unsupported)?;
        let version = latest.min(max);
        if version < oldest.max(min) {
            Err(unsupported())
        } else {
            Ok(version)
        }
    }

    /// Sends a request, and waits for the frame of its answer.
    async fn exchange<R: Request>(
        &self,
        request: &EncodedRequest<R>,
        patience: Duration,
    ) -> Result<Bytes> {
        let head = |id| request.head(id);
        self.exchange_frames(api_of::<R>(), &head, request.body(), patience)
            .await
    }

    async fn exchange_frames(
        &self,
        api: ApiKey,
        head: Head<'_>,
        body: &Bytes,
        patience: Duration,
    ) -> Result<Bytes> {
        let mut answer = pin!(self.requests.call(head, body));
        let patience = self.requests.time_for(body, patience);
        let mut time_left = patience;
        loop {
            if let Ok(answer) = transfer::timeout(time_left, answer.as_mut()).await {
                return answer;
            }
            time_left = self.time_after_pause(patience);
            if time_left.is_zero() {
                self.requests.close(ANSWER_TIMED_OUT);
                return Err(timed_out(api, self.address(), patience));
            }
        }
    }
}

fn connect<'a>(net: &'a Net, address: &'a str, timeout: Duration) -> BoxFuture<'a, Result<Halves>> {
    Box::pin(async move {
        let unreachable = |reason: String| ClientError::Unreachable {
            address: address.to_owned(),
            reason,
        };
        match tokio::time::timeout(timeout, net.connect(without_listener_name(address))).await {
            Ok(Ok(halves)) => Ok(halves),
            // The address cannot be parsed. Say so instead of blaming the network.
            Ok(Err(error)) if error.kind() == ErrorKind::InvalidInput => {
                Err(unreachable("it is not HOST:PORT".to_owned()))
            }
            Ok(Err(error)) => Err(match tls::failure(&error) {
                Some(reason) => ClientError::Tls {
                    address: address.to_owned(),
                    reason,
                },
                None => unreachable(error.to_string()),
            }),
            Err(_) => Err(unreachable(format!(
                "no connection within {} ms",
                timeout.as_millis()
            ))),
        }
    })
}

impl Drop for Connection {
    fn drop(&mut self) {
        // The task holds the requests, which would keep the connection open.
        if let Some(renewal) = &self.renewal {
            renewal.abort();
        }
    }
}

/// Text as requests hold it.
pub(crate) fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

fn api_of<R: Request>() -> ApiKey {
    api_with(R::KEY)
}

fn api_with(key: i16) -> ApiKey {
    ApiKey::try_from(key).unwrap_or(ApiKey::ApiVersions)
}

pub(crate) fn timed_out(api: ApiKey, address: &str, patience: Duration) -> ClientError {
    ClientError::Timeout {
        address: address.to_owned(),
        api,
        timeout_ms: u64::try_from(patience.as_millis()).unwrap_or(u64::MAX),
    }
}
