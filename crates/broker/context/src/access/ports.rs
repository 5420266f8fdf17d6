//! Clients of the gRPC and HTTP ports. They show their credentials with each request, and have the same rights as on Kafka's port.

mod sessions;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use dlog_broker_node::config::Protocol;
use dlog_broker_node::settings::CurrentSettings;
use dlog_metadata::MetadataImage;
use dlog_metadata::record::SECURITY_VERSION;
use dlog_security::acl::{Operation, Resource};
use dlog_security::act_for::ActFor;
use dlog_security::http::{Credentials, HttpLogin, LoginForm, Refusal};
use dlog_security::oauth::TokenMessage;
use dlog_security::sasl::Step;
use dlog_security::session::Session;
use dlog_security::{AccessMode, Caller, Identity, Login, Principal, Proof, Rights, Secret, Users};

use super::tokens::{check_identity, may_name};
use crate::connection::log_limit::LogLimit;
use crate::state::BrokerState;
use sessions::NodeSessions;

/// Checks the logins of these ports.
#[derive(Clone)]
pub struct PortLogins {
    state: Arc<BrokerState>,
    /// Whether a listener of this node asks for logins or speaks TLS.
    has_secured_listener: bool,
    /// Whether a listener of this node admits clients without a login. *These ports are never more open than the listeners.*
    admits_anonymous: bool,
    sessions: Arc<NodeSessions>,
    /// Limits the lines of the audit log about refused requests.
    refusals: Arc<LogLimit>,
}

/// The rights of a client of these ports at one time.
pub struct PortRights {
    state: Arc<BrokerState>,
    image: Arc<MetadataImage>,
    settings: Arc<CurrentSettings>,
    /// `None` on a server without logins.
    caller: Option<Caller>,
}

impl PortRights {
    /// The current rights of a client. `None` is a client of a server without logins.
    pub fn new(state: &Arc<BrokerState>, caller: Option<Caller>) -> Self {
        Self {
            state: state.clone(),
            image: state.image(),
            settings: Arc::clone(&state.settings()),
            caller,
        }
    }

    fn allows(&self, decide: impl FnOnce(&Caller) -> bool) -> bool {
        self.image.security().mode != AccessMode::On || self.caller.as_ref().is_some_and(decide)
    }
}

impl Rights for PortRights {
    fn person(&self) -> Option<&str> {
        self.caller.as_ref()?.profile().person()
    }

    fn may(&self, operation: Operation, on: Resource<'_>) -> bool {
        let (acls, access) = (&self.image.security().acls, &self.settings.access);
        self.allows(|caller| {
            dlog_security::decide(acls, access, caller, operation, on).is_allowed()
        })
    }

    /// A denial is recorded also in the mode `watch`.
    fn check(&self, operation: Operation, on: Resource<'_>) -> bool {
        let (security, access) = (self.image.security(), &self.settings.access);
        let is_enforced = security.mode == AccessMode::On;
        let Some(caller) = &self.caller else {
            return !is_enforced;
        };
        if security.mode == AccessMode::Off {
            return true;
        }
        let decision = dlog_security::decide(&security.acls, access, caller, operation, on);
        if decision.is_allowed() {
            return true;
        }
        let (denials, now_ms) = (&self.state.denials, self.state.now_ms());
        let (request, rule) = ((operation, on), decision.denying_acl());
        denials.record(caller, "http", request, rule, is_enforced, now_ms);
        !is_enforced
    }

    fn may_on_any_topic(&self, operation: Operation) -> bool {
        let (acls, access) = (&self.image.security().acls, &self.settings.access);
        let decide = dlog_security::decide_any_topic;
        self.allows(|caller| decide(acls, access, caller, operation).is_allowed())
    }
}

impl PortLogins {
    /// The logins of a server.
    pub fn new(state: &Arc<BrokerState>) -> Self {
        let is_secured = |protocol| protocol != Protocol::Plaintext;
        Self {
            state: state.clone(),
            has_secured_listener: state.config.has_listener(is_secured),
            admits_anonymous: state.config.admits_anonymous(),
            sessions: Arc::default(),
            refusals: Arc::default(),
        }
    }

    /// Checks the login of a request. Returns the client that the server acts for; `None` on a server without logins.
    ///
    /// # Errors
    /// When the login is wrong, or missing on a cluster whose ACLs count.
    pub async fn admit(&self, request: &HttpLogin) -> Result<Option<ActFor>, Refusal> {
        if !self.has_logins() {
            return Ok(None);
        }
        let read = request.read();
        let read = read.inspect_err(|refusal| self.log_failure(request.host, &refusal.to_string()));
        let Some(credentials) = read? else {
            // A local proxy makes all requests look local, so their address grants nothing.
            let mode = self.state.image().security().mode;
            let settings = self.state.settings();
            let is_open = mode != AccessMode::On
                || settings
                    .development_access
                    .admits_anonymous(&settings.access);
            return if self.admits_anonymous && is_open {
                Ok(Some(ActFor::new(None, request.host)))
            } else {
                Err(request.missing())
            };
        };
        let identity = self.log_in(credentials, request.host).await?;
        Ok(Some(ActFor::of(identity, request.host)))
    }

    /// Whether these ports check logins. Otherwise they ignore them.
    pub fn has_logins(&self) -> bool {
        let image = self.state.image();
        let is_secured = image.security().mode != AccessMode::Off || self.has_secured_listener;
        // A node of an earlier release cannot serve the calls that this one passes on.
        let has_older_node = || !image.readers_below(SECURITY_VERSION).is_empty();
        is_secured && !(self.admits_anonymous && has_older_node())
    }

    /// As [`PortLogins::admit`], for a request of the console. A valid session counts after the header `authorization`, and before a
    /// certificate, which may be that of a proxy.
    ///
    /// # Errors
    /// As [`PortLogins::admit`].
    pub async fn admit_session(
        &self,
        request: &HttpLogin,
        cookie: Option<&Secret>,
    ) -> Result<Option<ActFor>, Refusal> {
        let cookie = cookie.filter(|_| request.authorization.is_none());
        match self.session_login(request, cookie).await {
            Some(identity) => Ok(Some(ActFor::of(identity, request.host))),
            None => self.admit(request).await,
        }
    }

    /// The login of a request's cookie, if its session is valid.
    async fn session_login(
        &self,
        request: &HttpLogin,
        cookie: Option<&Secret>,
    ) -> Option<Identity> {
        let cookie = cookie.filter(|_| request.is_private() && self.has_logins())?;
        self.sessions.check(&self.state, cookie).await
    }

    /// Checks the password or token of a form, and begins a session of the console. The audit log gets a line in each case.
    ///
    /// # Errors
    /// When the login is wrong.
    pub async fn begin_session(
        &self,
        request: &HttpLogin,
        form: LoginForm,
    ) -> Result<Session, Refusal> {
        let (host, read) = (request.host, request.read_form(form));
        let credentials =
            read.inspect_err(|refusal| self.log_failure(host, &refusal.to_string()))?;
        let identity = self.log_in(credentials, host).await?;
        let session = self.sessions.begin(&self.state, &identity, false).await;
        let session = session.ok_or(Refusal::NoLogin)?;
        let with = match identity.login.proof {
            Proof::Password { .. } => "password",
            Proof::Token { .. } => "token",
            Proof::Certificate => "certificate",
        };
        log_login(&identity, host, with);
        Ok(session)
    }

    /// Begins a session for a person whose ID token the caller has checked. `first_from` is the address of a new sign-on, and
    /// `None` for a renewal.
    ///
    /// # Errors
    /// The reason why this node accepts no token.
    pub async fn begin_sign_on(
        &self,
        identity: &Identity,
        first_from: Option<IpAddr>,
    ) -> Result<Session, &'static str> {
        let state = &self.state;
        check_identity(&state.settings(), &state.image(), identity)?;
        let session = self.sessions.begin(state, identity, true).await;
        let session = session.ok_or("the session cannot be signed")?;
        if let Some(host) = first_from {
            state.metrics.login(true);
            log_login(identity, host, "sign-on");
        }
        Ok(session)
    }

    /// The reason why a token is refused. Its client may know it.
    pub async fn token_problem(&self, token: &TokenMessage) -> Option<String> {
        let checked = self.state.tokens.check(&self.state, token).await;
        checked.err().map(|failure| failure.cause)
    }

    /// Logs that the browser of a request deletes its cookie, if the session is valid.
    pub async fn log_logout(&self, request: &HttpLogin, cookie: Option<&Secret>) {
        if let Some(Identity { login, profile }) = self.session_login(request, cookie).await {
            let (principal, host) = (Principal::User(login.user).to_string(), request.host);
            tracing::info!(target: "audit", event = "console_logout", principal = %principal.escape_debug(), person = profile.person(), %host, "a user logged out of the console");
        }
    }

    /// The current rights of a client that was admitted.
    pub fn rights(&self, client: Option<&ActFor>) -> PortRights {
        let caller = client.and_then(|client| Some(client.caller().ok()?.0));
        PortRights::new(&self.state, caller)
    }

    /// Checks credentials. A failure is logged, and is answered after a delay.
    async fn log_in(&self, credentials: Credentials, host: IpAddr) -> Result<Identity, Refusal> {
        let state = &self.state;
        let checked = self.check(credentials).await;
        state.metrics.login(checked.is_ok());
        let (refusal, reason) = match checked {
            Ok(identity) => return Ok(identity),
            Err(failure) => failure,
        };
        // Before the delay: the request is dropped when its client disconnects.
        self.log_failure(host, &reason);
        let delay_ms = state
            .settings()
            .security
            .connection_failed_authentication_delay_ms;
        tokio::time::sleep(Duration::from_millis(delay_ms)).await;
        Err(refusal)
    }

    /// Writes a failed login to the audit log, unless there are too many.
    pub fn log_failure(&self, host: IpAddr, reason: &str) {
        if self.state.connections.failed_logins.is_due() {
            tracing::warn!(target: "audit", event = "login_failed", peer = %host, reason = %reason.escape_debug(), "a client of the gRPC or HTTP port failed to authenticate");
        }
    }

    /// Whether the audit log has room for another line about a refused request. Clients cause these lines without a login.
    pub fn is_refusal_line_due(&self) -> bool {
        self.refusals.is_due()
    }

    /// Checks credentials. The error has the answer for the client, and the reason for the log.
    async fn check(&self, credentials: Credentials) -> Result<Identity, (Refusal, String)> {
        let state = &self.state;
        match credentials {
            Credentials::Password(message) => {
                let check = message.check(&state.image().security().users);
                match state.passwords.check(check).await {
                    Step::Done { login, .. } => Ok(login.into()),
                    Step::Failed(failure) => Err((Refusal::WrongPassword, failure.cause)),
                    _ => Err((Refusal::WrongPassword, "it was not checked".to_owned())),
                }
            }
            Credentials::Token(token) => {
                let checked = state.tokens.check(state, &token).await;
                checked.map_err(|failure| (Refusal::WrongToken, failure.cause))
            }
            Credentials::Certificate(certificate) => {
                let user = state.settings().certificate_rules.user(&certificate);
                Ok(Login {
                    user: user.map_err(|error| (Refusal::WrongCertificate, error.to_string()))?,
                    proof: Proof::Certificate,
                }
                .into())
            }
        }
    }

    /// Checks whether a client of the HTTP port may see the state of the cluster and its metrics. A denial is recorded.
    ///
    /// # Errors
    /// As [`PortLogins::admit`], or [`Refusal::Forbidden`].
    pub async fn admit_observer(&self, request: &HttpLogin) -> Result<(), Refusal> {
        let Some(client) = self.admit(request).await? else {
            return Ok(());
        };
        let rights = self.rights(Some(&client));
        let may = rights.check(Operation::Describe, Resource::CLUSTER);
        may.then_some(()).ok_or(Refusal::Forbidden)
    }

    /// Waits until the login of a client ends: its password is removed, its token expires, or the user of its token gets a password.
    pub async fn until_ended(&self, client: &ActFor) {
        let expired = async {
            let Some(ends_ms) = client.token_ends_ms else {
                return std::future::pending().await;
            };
            let rest_ms = ends_ms.saturating_sub(self.state.now_ms());
            tokio::time::sleep(Duration::from_millis(u64::try_from(rest_ms).unwrap_or(0))).await;
        };
        tokio::select! {
            biased;
            () = expired => {}
            () = self.until_revoked(client) => {}
        }
    }

    async fn until_revoked(&self, client: &ActFor) {
        let Ok((caller, password)) = client.caller() else {
            return std::future::pending().await;
        };
        let is_valid = |users: &Users| match (&password, caller.principal()) {
            (Some(login), _) => users.is_valid(login),
            (None, Principal::User(user)) if client.token_ends_ms.is_some() => {
                may_name(&self.state.settings(), users, user)
            }
            _ => true,
        };
        let mut states = self.state.cluster.controller.watch();
        let revoked = states.wait_for(|state| !is_valid(&state.image.security().users));
        if revoked.await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

fn log_login(identity: &Identity, host: IpAddr, with: &str) {
    let principal = Principal::User(identity.login.user.clone()).to_string();
    let person = identity.profile.person();
    tracing::info!(target: "audit", event = "console_login", principal = %principal.escape_debug(), person, %host, with, "a user logged in to the console");
}
