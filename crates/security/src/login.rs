//! What a connection may send before it is logged in, and when it must log in again.
//!
//! | state | frame | result |
//! |---|---|---|
//! | new | ApiVersions | [`Reaction::Serve`] |
//! | new | SaslHandshake | [`Reaction::Begin`], or [`Reaction::UnsupportedMechanism`] |
//! | tokens | SaslAuthenticate, or only the token after SaslHandshake 0 | [`Reaction::Token`] |
//! | logged in | SaslHandshake, if the login is limited | [`Reaction::Begin`] |
//! | logged in | SaslHandshake otherwise; SaslAuthenticate | [`Reaction::IllegalState`] |
//! | logged in | all others, until the login expires | [`Reaction::Serve`] |
//! | all | all others | [`Reaction::Close`] |
//!
//! Times are milliseconds of a monotonic clock.

use crate::principal::Principal;
use crate::sasl::Mechanism;

/// Most frames that a connection may send until its login is complete.
pub const MAX_FRAMES_BEFORE_LOGIN: u32 = 20;

/// Least time between two logins of a connection.
pub const MIN_LOGIN_INTERVAL_MS: i64 = 1000;

/// A frame as the login sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Frame<'a> {
    /// ApiVersions.
    ApiVersions,
    /// SaslHandshake.
    SaslHandshake {
        /// Version of the request.
        version: i16,
        /// The mechanism that the client wants.
        mechanism: &'a str,
    },
    /// SaslAuthenticate.
    SaslAuthenticate,
    /// A token without a request header. The caller uses it for each frame while [`LoginState::expects_raw_token`]
    /// returns `true`.
    RawToken,
    /// Any other request, with the name of its API.
    Other(&'a str),
}

/// What the server does with a frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reaction {
    /// The request is handled as usual.
    Serve,
    /// SaslHandshake succeeds with the list of mechanisms, and a login with this one begins.
    Begin(Mechanism),
    /// The token goes to the mechanism. Its result must be reported with [`LoginState::complete`], if the login is
    /// complete.
    Token,
    /// The request is answered with `ILLEGAL_SASL_STATE`. The connection stays open.
    IllegalState,
    /// SaslHandshake is answered with `UNSUPPORTED_SASL_MECHANISM` and the list of mechanisms. Then the connection is
    /// closed.
    UnsupportedMechanism {
        /// The cause for the server's log.
        cause: String,
    },
    /// The connection is closed without an answer.
    Close {
        /// The cause for the server's log.
        cause: String,
        /// Whether the cause is a login that had expired.
        expired: bool,
    },
}

/// The state of the login of one connection.
#[derive(Debug)]
pub struct LoginState {
    enabled: Vec<Mechanism>,
    state: State,
    /// Frames since the connection or the present login began.
    frames: u32,
}

#[derive(Debug)]
enum State {
    /// The listener has no SASL.
    WithoutSasl,
    New,
    Tokens {
        mechanism: Mechanism,
        /// Whether the tokens come without request headers.
        raw: bool,
        /// The principal of the login before this one.
        previous: Option<Principal>,
    },
    LoggedIn(Session),
    Closed,
}

/// A complete login.
#[derive(Debug)]
struct Session {
    mechanism: Mechanism,
    principal: Principal,
    since_ms: i64,
    /// `None` if the login is unlimited.
    expires_ms: Option<i64>,
}

impl Session {
    fn is_expired(&self, now_ms: i64) -> bool {
        self.expires_ms
            .is_some_and(|expires_ms| now_ms >= expires_ms)
    }

    fn can_renew(&self, now_ms: i64) -> bool {
        self.expires_ms.is_some() && now_ms - self.since_ms >= MIN_LOGIN_INTERVAL_MS
    }
}

impl LoginState {
    /// A new connection to a listener with these mechanisms.
    #[must_use]
    pub fn new(enabled: Vec<Mechanism>) -> Self {
        Self {
            enabled,
            state: State::New,
            frames: 0,
        }
    }

    /// A new connection to a listener without SASL.
    #[must_use]
    pub fn without_sasl() -> Self {
        Self {
            enabled: Vec::new(),
            state: State::WithoutSasl,
            frames: 0,
        }
    }

    /// The mechanisms in answers to SaslHandshake.
    #[must_use]
    pub fn mechanisms(&self) -> &[Mechanism] {
        &self.enabled
    }

    /// Whether the next frame is a token without a request header. Clients that send SaslHandshake 0 do that.
    #[must_use]
    pub fn expects_raw_token(&self) -> bool {
        matches!(self.state, State::Tokens { raw: true, .. })
    }

    /// Decides what happens with a frame.
    pub fn receive(&mut self, frame: Frame<'_>, now_ms: i64) -> Reaction {
        let reaction = match &self.state {
            State::WithoutSasl => serve_unless_sasl(frame),
            State::New | State::Tokens { .. } => self.receive_before_login(frame),
            State::LoggedIn(session) => match frame {
                Frame::SaslHandshake { version, mechanism } if session.can_renew(now_ms) => {
                    let previous = (session.mechanism, session.principal.clone());
                    self.frames = 1;
                    self.begin(version, mechanism, Some(previous))
                }
                Frame::SaslHandshake { .. } => Reaction::IllegalState,
                _ if session.is_expired(now_ms) => Reaction::Close {
                    cause: format!("{} after the session had expired", frame.name()),
                    expired: true,
                },
                _ => serve_unless_sasl(frame),
            },
            State::Closed => close("the connection sent a frame after authentication had failed"),
        };
        if matches!(
            reaction,
            Reaction::Close { .. } | Reaction::UnsupportedMechanism { .. }
        ) {
            self.state = State::Closed;
        }
        reaction
    }

    fn receive_before_login(&mut self, frame: Frame<'_>) -> Reaction {
        self.frames += 1;
        if self.frames > MAX_FRAMES_BEFORE_LOGIN {
            return close("the connection sent too many frames before authentication was complete");
        }
        match (&self.state, frame) {
            (State::New, Frame::ApiVersions) => Reaction::Serve,
            (State::New, Frame::SaslHandshake { version, mechanism }) => {
                self.begin(version, mechanism, None)
            }
            (State::Tokens { raw: false, .. }, Frame::SaslAuthenticate)
            | (State::Tokens { raw: true, .. }, Frame::RawToken) => Reaction::Token,
            (State::New, Frame::Other(api)) => close(format!(
                "{api} before authentication: the client's security.protocol lacks SASL"
            )),
            (State::New, _) => close("a SASL token before SaslHandshake"),
            _ => close(format!("{} during authentication", frame.name())),
        }
    }

    /// Begins a login. A later login needs the mechanism of the previous one.
    fn begin(
        &mut self,
        version: i16,
        wanted: &str,
        previous: Option<(Mechanism, Principal)>,
    ) -> Reaction {
        let mechanism = self
            .enabled
            .iter()
            .copied()
            .find(|mechanism| mechanism.name() == wanted);
        let allowed = |mechanism: &Mechanism| match &previous {
            Some((old, _)) => old == mechanism,
            None => true,
        };
        let Some(mechanism) = mechanism.filter(allowed) else {
            let cause = match previous {
                None => {
                    // RFC 4422 allows 20 characters.
                    let wanted: String = wanted.chars().take(20).collect();
                    format!("the mechanism `{}` is not enabled", wanted.escape_debug())
                }
                Some((old, _)) => format!("re-authentication must use the same mechanism, {old}"),
            };
            return Reaction::UnsupportedMechanism { cause };
        };
        self.state = State::Tokens {
            mechanism,
            raw: version == 0,
            previous: previous.map(|(_, principal)| principal),
        };
        Reaction::Begin(mechanism)
    }

    /// Completes a login. `lifetime_ms` limits it; `None` means unlimited. Returns the `session_lifetime_ms` for the
    /// client, where 0 means unlimited.
    ///
    /// # Errors
    /// When no login has begun, or when a later login has another principal. The text is the cause for the log, and the
    /// login counts as failed.
    pub fn complete(
        &mut self,
        principal: Principal,
        lifetime_ms: Option<i64>,
        now_ms: i64,
    ) -> Result<i64, String> {
        let State::Tokens {
            mechanism,
            previous,
            ..
        } = std::mem::replace(&mut self.state, State::Closed)
        else {
            return Err("authentication has not started".to_owned());
        };
        if let Some(previous) = previous.filter(|previous| *previous != principal) {
            return Err(format!(
                "re-authentication changed the principal from {previous} to {principal}"
            ));
        }
        // A limited login must not look unlimited.
        let lifetime_ms = lifetime_ms.map(|lifetime_ms| lifetime_ms.max(1));
        self.state = State::LoggedIn(Session {
            mechanism,
            principal,
            since_ms: now_ms,
            expires_ms: lifetime_ms.map(|lifetime_ms| now_ms.saturating_add(lifetime_ms)),
        });
        Ok(lifetime_ms.unwrap_or(0))
    }
}

impl Frame<'_> {
    fn name(&self) -> &str {
        match self {
            Self::ApiVersions => "ApiVersions",
            Self::SaslHandshake { .. } => "SaslHandshake",
            Self::SaslAuthenticate => "SaslAuthenticate",
            Self::RawToken => "a token without a header",
            Self::Other(api) => api,
        }
    }
}

/// The lifetime of a login: the shorter of `connections.max.reauth.ms`, where 0 means unlimited, and the rest of the
/// token.
#[must_use]
pub fn login_lifetime_ms(max_reauth_ms: i64, token_ms: Option<i64>) -> Option<i64> {
    let limit = (max_reauth_ms > 0).then_some(max_reauth_ms);
    limit.into_iter().chain(token_ms).min()
}

fn serve_unless_sasl(frame: Frame<'_>) -> Reaction {
    match frame {
        Frame::ApiVersions | Frame::Other(_) => Reaction::Serve,
        Frame::SaslHandshake { .. } | Frame::SaslAuthenticate => Reaction::IllegalState,
        Frame::RawToken => close("a token without a header outside of a SASL exchange"),
    }
}

fn close(cause: impl Into<String>) -> Reaction {
    Reaction::Close {
        cause: cause.into(),
        expired: false,
    }
}
