//! The conversation of a login, for all SASL mechanisms.

use std::fmt;
use std::str::FromStr;

use crate::oauth::TokenMessage;
use crate::plain::{PasswordCheck, PlainMessage};
use crate::scram::{NONCE_ENTROPY_BYTES, ScramMechanism, ScramServer};
use crate::users::{Login, Users};

/// The SASL method of a login.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Mechanism {
    /// SCRAM: the password never leaves the client.
    Scram(ScramMechanism),
    /// PLAIN (RFC 4616): the client sends the password.
    Plain,
    /// OAUTHBEARER (RFC 7628): the client sends a token of an identity provider.
    OAuthBearer,
}

/// Returns what a client with only passwords and certificates can use instead of these mechanisms.
#[must_use]
pub fn password_alternative(mechanisms: &[&str]) -> &'static str {
    let has = |name: &str| mechanisms.iter().any(|it| it.eq_ignore_ascii_case(name));
    if has(AMAZON_IAM) {
        "instead of IAM, turn SASL/SCRAM on at Amazon MSK, and use SCRAM-SHA-512 on its port 9096; IAM can stay on for other clients"
    } else if has(Mechanism::OAuthBearer.name()) {
        "use sasl.mechanism=OAUTHBEARER with client credentials, or dlog login; instead of OAuth, a listener with SCRAM, PLAIN or client certificates works too"
    } else {
        "use a listener with SCRAM, PLAIN or client certificates"
    }
}

/// The name of the mechanism for IAM at Amazon MSK.
pub const AMAZON_IAM: &str = "AWS_MSK_IAM";

impl Mechanism {
    /// All mechanisms.
    pub const ALL: [Self; 4] = [
        Self::Scram(ScramMechanism::Sha256),
        Self::Scram(ScramMechanism::Sha512),
        Self::Plain,
        Self::OAuthBearer,
    ];

    /// Whether a client logs in with a password.
    #[must_use]
    pub fn has_password(self) -> bool {
        self != Self::OAuthBearer
    }

    /// The name that SASL uses.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Scram(mechanism) => mechanism.name(),
            Self::Plain => "PLAIN",
            Self::OAuthBearer => "OAUTHBEARER",
        }
    }
}

impl fmt::Display for Mechanism {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// A mechanism that this server does not have.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{0}` is not supported; the supported mechanisms are SCRAM-SHA-256, SCRAM-SHA-512, PLAIN and OAUTHBEARER"
)]
pub struct UnknownMechanism(String);

impl FromStr for Mechanism {
    type Err = UnknownMechanism;

    fn from_str(name: &str) -> Result<Self, UnknownMechanism> {
        let found = Self::ALL
            .into_iter()
            .find(|mechanism| mechanism.name() == name);
        found.ok_or_else(|| UnknownMechanism(name.to_owned()))
    }
}

/// The result of one message of the client.
#[derive(Debug)]
pub enum Step {
    /// The client gets this answer and sends another message.
    Continue(Vec<u8>),
    /// The caller must run [`PasswordCheck::run`], which takes some milliseconds. Its result is the next step.
    CheckPassword(Box<PasswordCheck>),
    /// The caller must run [`TokenMessage::check`], and give the result to [`SaslServer::token_checked`].
    CheckToken(Box<TokenMessage>),
    /// The login is complete.
    Done {
        /// The last answer to the client; may be empty.
        answer: Vec<u8>,
        /// The user, and what it has shown.
        login: Login,
    },
    /// The login has failed. The connection must end.
    Failed(Failure),
}

/// A failed login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The error message for the client. It does not reveal whether the user exists.
    pub answer: String,
    /// The cause for the server's log.
    pub cause: String,
}

impl Failure {
    /// The client sent an invalid message. The reason depends only on the client's messages, so the client may know it.
    pub(crate) fn invalid(mechanism: &str, reason: impl fmt::Display) -> Self {
        let cause = format!("the {mechanism} message is invalid: {reason}");
        Self {
            answer: format!("Authentication failed: {cause}"),
            cause,
        }
    }

    /// The user is unknown, or the password is wrong.
    pub(crate) fn denied(mechanism: &str, cause: String) -> Self {
        Self {
            answer: format!("Authentication failed: wrong user or password for {mechanism}"),
            cause,
        }
    }
}

/// The server's side of one login.
#[derive(Debug)]
pub enum SaslServer {
    /// A SCRAM login.
    Scram(ScramServer),
    /// A PLAIN login, before its only message.
    Plain,
    /// An OAUTHBEARER login, before the token.
    Token,
    /// An OAUTHBEARER login whose token was refused. The client gets the error after its next message.
    TokenRefused(Failure),
    /// A login after its last message.
    Ended,
}

/// The answer to a token that is refused (RFC 7628, 3.2.2).
const INVALID_TOKEN: &[u8] = br#"{"status":"invalid_token"}"#;

impl SaslServer {
    /// A new login. `entropy` must be random and used once.
    #[must_use]
    pub fn new(mechanism: Mechanism, entropy: [u8; NONCE_ENTROPY_BYTES]) -> Self {
        match mechanism {
            Mechanism::Scram(mechanism) => Self::Scram(ScramServer::new(mechanism, entropy)),
            Mechanism::Plain => Self::Plain,
            Mechanism::OAuthBearer => Self::Token,
        }
    }

    /// Handles a message of the client.
    pub fn step(&mut self, message: &[u8], users: &Users) -> Step {
        match self {
            Self::Scram(server) => server.step(message, users),
            Self::Plain => {
                *self = Self::Ended;
                match PlainMessage::parse(message) {
                    Ok(message) => Step::CheckPassword(Box::new(message.check(users))),
                    Err(reason) => Step::Failed(Failure::invalid("PLAIN", reason)),
                }
            }
            Self::Token => {
                *self = Self::Ended;
                match TokenMessage::parse(message) {
                    Some(message) => Step::CheckToken(Box::new(message)),
                    None => Step::Failed(Failure::invalid(
                        "OAUTHBEARER",
                        "it needs the form `n,,^Aauth=Bearer TOKEN^A^A`",
                    )),
                }
            }
            Self::TokenRefused(failure) => {
                let failure = failure.clone();
                *self = Self::Ended;
                Step::Failed(failure)
            }
            Self::Ended => Step::Failed(Failure::invalid(
                "SASL",
                "the SASL exchange has already finished",
            )),
        }
    }

    /// Continues after [`Step::CheckToken`].
    pub fn token_checked(&mut self, checked: Result<Login, Failure>) -> Step {
        match checked {
            Ok(login) => Step::Done {
                answer: Vec::new(),
                login,
            },
            Err(failure) => {
                *self = Self::TokenRefused(failure);
                Step::Continue(INVALID_TOKEN.to_vec())
            }
        }
    }
}
