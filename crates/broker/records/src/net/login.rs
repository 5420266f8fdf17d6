//! The login of a connection (SASL): which frames it may send before, and the answers to them. The decisions are in
//! [`dlog_security::login`] and [`dlog_security::sasl`].

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use dlog_broker_context::BrokerState;
use dlog_broker_context::access::tokens::is_login_valid;
use dlog_broker_context::connection::counts::PendingLogin;
use dlog_broker_context::reply::{Outcome, Reply};
use dlog_broker_context::served::SERVED;
use dlog_env::task::BoxFuture;
use dlog_protocol::frame::frame_prefix;
use dlog_protocol::{FieldReader, RawRequest, RequestHead, parse_request};
use dlog_security::act_for::{self, ActFor};
use dlog_security::login::{Frame, LoginState, Reaction, login_lifetime_ms};
use dlog_security::sasl::{Failure, Mechanism, SaslServer, Step};
use dlog_security::{Caller, Principal, Profile};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    ApiKey, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
    SaslHandshakeResponse,
};
use kafka_protocol::protocol::StrBytes;
use tokio::sync::mpsc;

use super::connection::{Ended, Queued, Reading, own_reply};

/// Time from the beginning of a connection until its login is complete. Java's clients look up the name of the server's address
/// before they send anything, which takes up to 28 s if no name server answers.
pub const LOGIN_TIMEOUT: Duration = Duration::from_secs(30);

/// The login of one connection. A connection with an unlimited login drops it.
pub(super) struct Login {
    state: LoginState,
    conversation: Option<SaslServer>,
    /// Counts the connection as one without a login.
    pending: Option<PendingLogin>,
}

impl Login {
    /// The login of a new connection, with the mechanisms that are enabled now.
    pub(super) fn new(state: &BrokerState, pending: PendingLogin) -> Self {
        let settings = state.settings();
        let enabled = settings.security.sasl_enabled_mechanisms.iter();
        // The names were checked when they were set.
        let enabled = enabled.filter_map(|name| name.parse::<Mechanism>().ok());
        Self {
            state: LoginState::new(enabled.collect()),
            conversation: None,
            pending: Some(pending),
        }
    }

    /// Whether the connection has never been logged in.
    pub(super) fn is_pending(&self) -> bool {
        self.pending.is_some()
    }
}

/// How a connection begins.
pub(super) enum Beginning {
    /// With any request. The caller is known.
    Open,
    /// With a login.
    Login(Box<Login>),
    /// It comes from a node, whose first frame may name the client that it acts for.
    Node,
}

impl Beginning {
    /// The failure of a login whose token was refused. A client may disconnect before it has asked for the error.
    pub(super) fn failure(&self) -> Option<Ended> {
        let Self::Login(login) = self else {
            return None;
        };
        match &login.conversation {
            Some(SaslServer::TokenRefused(failure)) => Some(Ended::Login(failure.cause.clone())),
            _ => None,
        }
    }
}

/// How a token arrived. The answer has the same form.
enum TokenForm {
    /// As a SaslAuthenticate request.
    Request(RawRequest),
    /// Alone, after SaslHandshake 0.
    Raw,
}

impl Reading<'_> {
    /// Handles a frame of a connection whose beginning is not over. Returns the frame if it is a request that is handled as usual.
    pub(super) async fn begin(
        &mut self,
        frame: Bytes,
        replies: &mpsc::Sender<Box<Queued>>,
    ) -> Result<Option<Bytes>, Ended> {
        match std::mem::replace(&mut self.beginning, Beginning::Open) {
            Beginning::Open => Ok(Some(frame)),
            Beginning::Login(login) => self.log_in(login, frame, replies).await,
            Beginning::Node => self.act_for(frame, replies).await,
        }
    }

    /// Handles the first frame of another node.
    async fn act_for(
        &self,
        frame: Bytes,
        replies: &mpsc::Sender<Box<Queued>>,
    ) -> Result<Option<Bytes>, Ended> {
        let mut fields = FieldReader::plain(&frame);
        let head = RequestHead::read(&mut fields);
        let head = head.ok().filter(|head| head.key == act_for::KEY);
        let Some(head) = head else {
            let _ = self
                .info
                .caller
                .set(Caller::new(Principal::Node, self.info.peer.ip()));
            return Ok(Some(frame));
        };
        let read = serde_json::from_slice::<ActFor>(fields.rest());
        let read = read.map_err(|error| Ended::Login(error.to_string()))?;
        let (caller, login) = read
            .caller()
            .map_err(|error| Ended::Login(error.to_string()))?;
        let _ = self.info.caller.set(caller);
        self.info.is_for_client.store(true, Ordering::Relaxed);
        if login
            .as_ref()
            .is_some_and(|login| !self.state.image().security().users.is_valid(login))
        {
            // The other node may have newer metadata.
            self.state.cluster.catch_up().await;
        }
        *self.info.login.lock() = login;
        if !self.has_valid_user() {
            return Err(Ended::Revoked);
        }
        let reply = own_reply(head.correlation_id, &[])?;
        self.send(ApiKey::Envelope, reply, replies).await?;
        Ok(None)
    }

    /// Whether the user of the connection may still use the password or token with which it authenticated.
    fn has_valid_user(&self) -> bool {
        let login = self.info.login.lock();
        let image = self.state.image();
        login.as_ref().is_none_or(|login| {
            is_login_valid(&self.state.settings(), &image.security().users, login)
        })
    }

    /// Handles a frame of a connection that has to log in.
    async fn log_in(
        &mut self,
        mut login: Box<Login>,
        frame: Bytes,
        replies: &mpsc::Sender<Box<Queued>>,
    ) -> Result<Option<Bytes>, Ended> {
        let now_ms = self.state.monotonic_ms();
        if login.state.expects_raw_token() {
            return match login.state.receive(Frame::RawToken, now_ms) {
                Reaction::Token => {
                    let form = TokenForm::Raw;
                    self.token(login, form, &frame, replies)
                        .await
                        .map(|()| None)
                }
                reaction => Err(refused(reaction)),
            };
        }
        let head = RequestHead::read(&mut FieldReader::plain(&frame));
        let api = head.ok().and_then(|head| ApiKey::try_from(head.key).ok());
        let reaction = match api {
            Some(ApiKey::ApiVersions) => login.state.receive(Frame::ApiVersions, now_ms),
            Some(ApiKey::SaslHandshake) => {
                let raw = parse_request(frame.clone(), SERVED)?;
                let request: SaslHandshakeRequest = raw.decode()?;
                let (version, mechanism) = (raw.version, &*request.mechanism);
                let asked = Frame::SaslHandshake { version, mechanism };
                return match login.state.receive(asked, now_ms) {
                    Reaction::Begin(mechanism) => {
                        let nonce = self.state.random.bytes();
                        login.conversation = Some(SaslServer::new(mechanism, nonce));
                        self.answer_handshake(&raw, &login, None, replies).await?;
                        self.beginning = Beginning::Login(login);
                        Ok(None)
                    }
                    Reaction::UnsupportedMechanism { cause } => {
                        let code = ResponseError::UnsupportedSaslMechanism;
                        self.answer_handshake(&raw, &login, Some(code), replies)
                            .await?;
                        Err(Ended::Login(cause))
                    }
                    // The usual handler answers with this error.
                    Reaction::IllegalState => {
                        self.beginning = Beginning::Login(login);
                        Ok(Some(frame))
                    }
                    reaction => Err(refused(reaction)),
                };
            }
            Some(ApiKey::SaslAuthenticate) => {
                match login.state.receive(Frame::SaslAuthenticate, now_ms) {
                    Reaction::Token => {
                        let raw = parse_request(frame, SERVED)?;
                        let request: SaslAuthenticateRequest = raw.decode()?;
                        let form = TokenForm::Request(raw);
                        self.token(login, form, &request.auth_bytes, replies)
                            .await?;
                        return Ok(None);
                    }
                    reaction => reaction,
                }
            }
            Some(api) => login
                .state
                .receive(Frame::Other(&format!("{api:?}")), now_ms),
            None => login.state.receive(Frame::Other("a request"), now_ms),
        };
        match reaction {
            Reaction::Serve | Reaction::IllegalState => {
                self.beginning = Beginning::Login(login);
                Ok(Some(frame))
            }
            reaction => Err(refused(reaction)),
        }
    }

    async fn answer_handshake(
        &self,
        raw: &RawRequest,
        login: &Login,
        error: Option<ResponseError>,
        replies: &mpsc::Sender<Box<Queued>>,
    ) -> Result<(), Ended> {
        let enabled = login.state.mechanisms().iter();
        let enabled = enabled.map(|mechanism| StrBytes::from_static_str(mechanism.name()));
        let response = SaslHandshakeResponse::default()
            .with_error_code(error.map_or(0, |error| error.code()))
            .with_mechanisms(enabled.collect());
        self.send(ApiKey::SaslHandshake, raw.reply(&response)?.into(), replies)
            .await
    }

    /// Gives a token to the mechanism, and answers it.
    async fn token(
        &mut self,
        mut login: Box<Login>,
        form: TokenForm,
        token: &[u8],
        replies: &mpsc::Sender<Box<Queued>>,
    ) -> Result<(), Ended> {
        let image = self.state.image();
        let users = &image.security().users;
        let Some(conversation) = &mut login.conversation else {
            return Err(Ended::Login("a token without a mechanism".to_owned()));
        };
        let mut profile = Profile::default();
        let step = match conversation.step(token, users) {
            Step::CheckPassword(check) => self.state.passwords.check(*check).await,
            Step::CheckToken(message) => {
                // In a box, or the future of each connection grows by this one.
                let checked = Box::pin(self.state.tokens.check(self.state, &message)).await;
                conversation.token_checked(checked.map(|identity| {
                    profile = identity.profile;
                    identity.login
                }))
            }
            step => step,
        };
        match step {
            Step::Continue(answer) => {
                self.answer_token(&form, answer, 0, replies).await?;
                self.beginning = Beginning::Login(login);
                Ok(())
            }
            Step::Done {
                answer,
                login: done,
            } => {
                let settings = self.state.settings().clone();
                let lifetime = login_lifetime_ms(
                    settings.security.connections_max_reauth_ms,
                    done.rest_ms(self.state.now_ms()),
                );
                let principal = Principal::User(done.user.clone());
                let caller =
                    Caller::new(principal.clone(), self.info.peer.ip()).with_profile(profile);
                let now_ms = self.state.monotonic_ms();
                let lifetime_ms = match login.state.complete(principal, lifetime, now_ms) {
                    Ok(lifetime_ms) => lifetime_ms,
                    Err(cause) => {
                        let failure = Failure {
                            answer: "Authentication failed: another user".to_owned(),
                            cause,
                        };
                        return self.fail(form, failure, replies).await;
                    }
                };
                login.pending = None;
                // A later login of the connection has the same principal.
                let first = self.info.caller.get_or_init(|| caller.clone());
                let has_other_groups = !first.profile().has_same_groups(caller.profile());
                *self.info.login.lock() = Some(done);
                // The user may have been removed since the first token.
                if !self.has_valid_user() {
                    return Err(Ended::Revoked);
                }
                self.state.metrics.login(true);
                self.answer_token(&form, answer, lifetime_ms, replies)
                    .await?;
                if has_other_groups {
                    // Clients give up after a failed login, but connect again after the end of a connection.
                    return Err(Ended::Revoked);
                }
                if lifetime_ms != 0 {
                    self.beginning = Beginning::Login(login);
                }
                Ok(())
            }
            Step::Failed(failure) => self.fail(form, failure, replies).await,
            Step::CheckPassword(_) | Step::CheckToken(_) => Err(Ended::Login(
                "a password or a token was not checked".to_owned(),
            )),
        }
    }

    /// Answers a failed login after a pause, and ends the connection.
    async fn fail(
        &self,
        form: TokenForm,
        failure: Failure,
        replies: &mpsc::Sender<Box<Queued>>,
    ) -> Result<(), Ended> {
        let delay_ms = {
            let settings = self.state.settings();
            settings.security.connection_failed_authentication_delay_ms
        };
        tokio::time::sleep(Duration::from_millis(delay_ms)).await;
        // A client that sends raw tokens takes the end of the connection for the answer.
        if let TokenForm::Request(raw) = form {
            let response = SaslAuthenticateResponse::default()
                .with_error_code(ResponseError::SaslAuthenticationFailed.code())
                .with_error_message(Some(StrBytes::from_string(failure.answer)));
            let reply = raw.reply(&response)?.into();
            self.send(ApiKey::SaslAuthenticate, reply, replies).await?;
        }
        Err(Ended::Login(failure.cause))
    }

    async fn answer_token(
        &self,
        form: &TokenForm,
        answer: Vec<u8>,
        lifetime_ms: i64,
        replies: &mpsc::Sender<Box<Queued>>,
    ) -> Result<(), Ended> {
        let reply = match form {
            TokenForm::Request(raw) => {
                let mut response =
                    SaslAuthenticateResponse::default().with_auth_bytes(answer.into());
                if raw.version > 0 {
                    response = response.with_session_lifetime_ms(lifetime_ms);
                }
                raw.reply(&response)?.into()
            }
            TokenForm::Raw => {
                // The answers of all mechanisms are short.
                let prefix = frame_prefix(answer.len()).unwrap_or_default();
                Reply::bytes([&prefix, answer.as_slice()].concat().into())
            }
        };
        self.send(ApiKey::SaslAuthenticate, reply, replies).await
    }

    async fn send(
        &self,
        api: ApiKey,
        reply: Reply,
        replies: &mpsc::Sender<Box<Queued>>,
    ) -> Result<(), Ended> {
        let timer = self.state.metrics.request(api);
        let queued = Queued::new(Outcome::Ready(reply), timer, self.backlog);
        replies.send(queued).await.map_err(|_| Ended::ByPeer)
    }
}

fn refused(reaction: Reaction) -> Ended {
    match reaction {
        Reaction::Close { expired: true, .. } => Ended::Expired,
        Reaction::Close { cause, .. } => Ended::Login(cause),
        _ => Ended::Login("the frame is not part of an authentication exchange".to_owned()),
    }
}

/// Ends the connections whose credentials a change of users or settings has invalidated.
pub fn end_revoked(state: std::sync::Arc<BrokerState>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        loop {
            tokio::select! {
                biased;
                () = state.stopping.cancelled() => return,
                () = state.users_changed.notified() => {}
            }
            let image = state.image();
            let (settings, users) = (state.settings().clone(), &image.security().users);
            for connection in state.clients.all() {
                let is_gone = match &*connection.login.lock() {
                    Some(login) => !is_login_valid(&settings, users, login),
                    None => false,
                };
                if is_gone {
                    connection.revoke();
                }
            }
        }
    })
}
