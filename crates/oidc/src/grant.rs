//! The clients of a token endpoint, and its answers.

use std::time::{Duration, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use dlog_security::Secret;
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::http::{Object, exposed, seconds, text};

/// The lifetime of a token whose provider names none.
const DEFAULT_LIFETIME: Duration = Duration::from_secs(60);

/// The way in which a client shows its identity to the provider.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ClientAuth {
    /// In the header `authorization`, with exactly these texts.
    Basic {
        /// The client id.
        id: String,
        /// The client secret.
        secret: Secret,
    },
    /// In the form.
    Form {
        /// The client id.
        id: String,
        /// The client secret. A public client has none.
        secret: Option<Secret>,
    },
}

impl ClientAuth {
    /// [`Self::Basic`], encoded as RFC 6749 (2.3.1) demands. Kafka's clients encode nothing by default.
    #[must_use]
    pub fn encoded_basic(id: &str, secret: &Secret) -> Self {
        // A tilde means the same to providers that decode and to those that do not.
        let encode = |bytes| {
            form_urlencoded::byte_serialize(bytes)
                .collect::<String>()
                .replace("%7E", "~")
        };
        Self::Basic {
            id: encode(id.as_bytes()),
            secret: Secret::new(encode(secret.expose()).into_bytes()),
        }
    }
}

/// A refresh token.
#[derive(Clone, Serialize, Deserialize)]
pub struct Refresh {
    /// Not a [`Secret`], whose Base64 would make the cookie a third larger.
    pub(crate) token: String,
    /// The granted scopes. Okta renews the ID token only if the request repeats them.
    pub(crate) scope: String,
}

/// The answer of a token endpoint.
#[non_exhaustive]
pub struct Tokens {
    /// The access token.
    pub access: Secret,
    /// Its lifetime.
    pub lifetime: Duration,
    /// The ID token.
    pub id: Option<Secret>,
    /// The token for the next request.
    pub refresh: Option<Refresh>,
}

impl Tokens {
    /// Reads the answer to a request for these scopes.
    pub(crate) fn read(answer: &Object, scope: &str) -> Result<Self> {
        let token = |name| {
            text(answer, name)
                .filter(|it| it.bytes().all(|it| it.is_ascii_graphic()))
                .map(Secret::from)
        };
        let missing =
            || Error::invalid("the identity provider's response contains no access_token");
        let access = token("access_token").ok_or_else(missing)?;
        let granted = text(answer, "scope").filter(|it| it.split(' ').any(|it| it == "openid"));
        Ok(Self {
            lifetime: seconds(answer, "expires_in")
                .or_else(|| lifetime(&access))
                .unwrap_or(DEFAULT_LIFETIME),
            access,
            id: token("id_token"),
            refresh: text(answer, "refresh_token").map(|token| Refresh {
                token: token.to_owned(),
                scope: granted.unwrap_or(scope).to_owned(),
            }),
        })
    }
}

/// The time from the issue of a JWT to its expiry. A token without the optional claim `iat` counts as issued now. *The signature
/// is not checked.*
#[must_use]
pub fn lifetime(token: &Secret) -> Option<Duration> {
    let json = URL_SAFE_NO_PAD
        .decode(exposed(token).split('.').nth(1)?)
        .ok()?;
    let claims = serde_json::from_slice(&json).ok()?;
    let issued = seconds(&claims, "iat").or_else(|| UNIX_EPOCH.elapsed().ok())?;
    seconds(&claims, "exp")?.checked_sub(issued)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_lifetime_needs_no_iat_and_times_may_have_fractions() {
        let lifetime_s = |claims: serde_json::Value| {
            let token = format!("e30.{}.e30", URL_SAFE_NO_PAD.encode(claims.to_string()));
            lifetime(&token.as_str().into()).map(|it| it.as_secs())
        };
        assert_eq!(lifetime_s(json!({ "iat": 10.5, "exp": 70.5 })), Some(60));
        assert_eq!(lifetime_s(json!({ "iat": 10, "exp": -1 })), None);
        let in_an_hour = UNIX_EPOCH.elapsed().unwrap().as_secs() + 3600;
        let found = lifetime_s(json!({ "exp": in_an_hour })).unwrap();
        assert!((3000..=3600).contains(&found), "{found}");
    }
}
