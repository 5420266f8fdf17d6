//! Logins with SASL, and their renewal before they expire (KIP-368).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dlog_env::Random;
use dlog_security::oauth::TokenMessage;
use dlog_security::plain::PlainMessage;
use dlog_security::sasl::{Mechanism, password_alternative};
use dlog_security::scram::{ScramClient, ScramMechanism};
use dlog_security::{Secret, UserName};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
};

use crate::connection::text;
use crate::error::{ClientError, Result};
use crate::requests::Requests;
use crate::tokens::TokenSource;

/// Servers refuse a second login less than a second after the first one.
const MIN_RENEWAL_DELAY: Duration = Duration::from_millis(1100);

/// User and password of a client.
#[derive(Clone, Debug)]
pub struct ClientLogin {
    /// The SASL method.
    pub mechanism: Mechanism,
    /// The user.
    pub user: UserName,
    /// The password, or the token of OAUTHBEARER.
    pub password: Secret,
    /// Source of nonces.
    pub random: Random,
}

impl ClientLogin {
    /// A login with nonces from the operating system.
    #[must_use]
    pub fn new(mechanism: Mechanism, user: UserName, password: Secret) -> Self {
        Self {
            mechanism,
            user,
            password,
            random: Random::System,
        }
    }
}

/// The means with which a connection logs in.
#[derive(Clone)]
pub(crate) enum Credentials {
    Fixed(ClientLogin),
    Tokens(Arc<dyn TokenSource>),
}

/// The first step of a login. It is prepared while other requests go on.
enum Opening {
    Plain(Secret),
    Token(Secret),
    Scram(ScramMechanism, ScramClient),
}

impl Credentials {
    async fn opening(&self) -> Result<Opening, String> {
        let login = match self {
            Self::Fixed(login) => login,
            Self::Tokens(source) => {
                // A task of its own, because a source that is dropped halfway may lose its new refresh token.
                let own = source.clone();
                let token = tokio::spawn(async move { own.token().await }).await;
                let token = token
                    .map_err(|error| error.to_string())?
                    .map_err(|error| error.to_string())?;
                return Ok(Opening::Token(TokenMessage::encode(
                    &token,
                    source.extensions(),
                )));
            }
        };
        Ok(match login.mechanism {
            Mechanism::Plain => {
                let (user, password) = (login.user.clone(), login.password.clone());
                Opening::Plain(PlainMessage { user, password }.to_bytes())
            }
            Mechanism::OAuthBearer => Opening::Token(TokenMessage::encode(&login.password, &[])),
            Mechanism::Scram(mechanism) => {
                Opening::Scram(mechanism, scram_client(mechanism, login))
            }
        })
    }
}

impl Opening {
    fn mechanism(&self) -> Mechanism {
        match self {
            Self::Plain(_) => Mechanism::Plain,
            Self::Token(_) => Mechanism::OAuthBearer,
            Self::Scram(mechanism, _) => Mechanism::Scram(*mechanism),
        }
    }
}

/// The versions in which the requests of a login are sent.
#[derive(Clone, Copy)]
pub(crate) struct Versions {
    pub(crate) handshake: i16,
    pub(crate) authenticate: i16,
}

/// Logs in, and returns the lifetime of the login if it is limited.
///
/// # Errors
/// [`ClientError::Login`] when the server refuses the login or cannot prove that it knows the user.
pub(crate) async fn log_in(
    requests: &Requests,
    login: &Credentials,
    versions: Versions,
) -> Result<Option<Duration>> {
    let failed = |reason: String| ClientError::Login {
        address: requests.address().to_owned(),
        reason,
    };
    let opening = login.opening().await.map_err(failed)?;
    let _turn = requests.begin_login().await;
    let mechanism = opening.mechanism().name();
    let handshake = SaslHandshakeRequest::default().with_mechanism(text(mechanism));
    let answer = requests
        .call_in_login(&handshake, versions.handshake)
        .await?;
    match ResponseError::try_from_code(answer.error_code) {
        None => {}
        Some(ResponseError::UnsupportedSaslMechanism) => {
            let enabled: Vec<&str> = answer.mechanisms.iter().map(|name| &**name).collect();
            return Err(failed(format!(
                "the server does not accept {mechanism}; {}",
                advice(&enabled)
            )));
        }
        Some(ResponseError::IllegalSaslState) => {
            let reason = "this port does not support SASL authentication: connect to a SASL listener, or set security.protocol=PLAINTEXT or SSL";
            return Err(failed(reason.to_owned()));
        }
        Some(error) => return Err(failed(crate::explain_code(error.code()))),
    }
    let send = async |message: Vec<u8>| -> Result<SaslAuthenticateResponse> {
        let request = SaslAuthenticateRequest::default().with_auth_bytes(Bytes::from(message));
        let answer = requests
            .call_in_login(&request, versions.authenticate)
            .await?;
        match ResponseError::try_from_code(answer.error_code) {
            None => Ok(answer),
            Some(error) => {
                let message = answer.error_message.filter(|message| !message.is_empty());
                let reason = message.map_or_else(
                    || crate::explain_code(error.code()),
                    |text| text.to_string(),
                );
                Err(failed(reason))
            }
        }
    };
    let answer = match opening {
        Opening::Plain(message) => send(message.expose().to_vec()).await?,
        Opening::Token(message) => {
            let answer = send(message.expose().to_vec()).await?;
            if !answer.auth_bytes.is_empty() {
                // The server sends its reason after this byte (RFC 7628, 3.2.3).
                send(vec![1]).await?;
                return Err(failed("the token is refused".to_owned()));
            }
            answer
        }
        Opening::Scram(_, client) => {
            let first = send(client.first_message()).await?;
            // This takes a few ms, and a client has nothing else to do on this connection.
            let proof = client.answer(&first.auth_bytes);
            let (message, proof) = proof.map_err(|error| failed(error.to_string()))?;
            let last = send(message).await?;
            let checked = proof.check(&last.auth_bytes);
            checked.map_err(|error| failed(error.to_string()))?;
            last
        }
    };
    let lifetime_ms = u64::try_from(answer.session_lifetime_ms).unwrap_or(0);
    Ok((lifetime_ms > 0).then(|| Duration::from_millis(lifetime_ms)))
}

/// Returns the way to a login at a server with these mechanisms.
fn advice(enabled: &[&str]) -> String {
    let has_password = |name: &&str| name.parse().is_ok_and(Mechanism::has_password);
    let usable: Vec<_> = enabled.iter().copied().filter(has_password).collect();
    if usable.is_empty() {
        let (names, instead) = (enabled.join(", "), password_alternative(enabled));
        return format!("it accepts only [{names}], and no password: {instead}");
    }
    format!("set sasl.mechanism to one of: {}", usable.join(", "))
}

fn scram_client(mechanism: ScramMechanism, login: &ClientLogin) -> ScramClient {
    let (user, password) = (login.user.as_str(), login.password.clone());
    ScramClient::new(mechanism, user, password, login.random.bytes())
}

/// Logs in again whenever three quarters of the lifetime have passed. If that fails, it closes the connection.
///
/// It has no time limit: requests that wait for the login have theirs, and close the connection when it is over.
pub(crate) async fn renew(
    requests: Arc<Requests>,
    login: Credentials,
    versions: Versions,
    mut lifetime: Duration,
) {
    loop {
        tokio::time::sleep((lifetime * 3 / 4).max(MIN_RENEWAL_DELAY)).await;
        match log_in(&requests, &login, versions).await {
            Ok(Some(next)) => lifetime = next,
            Ok(None) => return,
            Err(error) => return requests.close(&format!("re-authentication failed: {error}")),
        }
    }
}
