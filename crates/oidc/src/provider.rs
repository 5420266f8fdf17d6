//! A provider and its endpoints (OpenID Connect Discovery).

use std::path::Path;

use dlog_security::Secret;
use dlog_security::oauth::{TokenKeys, signed_claims};
use dlog_security::url::check_private;
use serde_json::Value;

use crate::error::{Error, Result, quoted};
use crate::grant::{ClientAuth, Refresh, Tokens};
use crate::http::{Http, Object, text};
use crate::retry::RetryPolicy;

const DISCOVERY_PATH: &str = "/.well-known/openid-configuration";

pub(crate) const USER_INFO: &str = "userinfo_endpoint";

/// An identity provider.
#[derive(Debug)]
pub struct Provider {
    pub(crate) http: Http,
    metadata: Object,
}

impl Provider {
    /// Downloads the metadata of an issuer, from `discovery_url` if they are not at the standard location. The authorities in a PEM
    /// file replace those of the operating system.
    ///
    /// # Errors
    /// When the provider does not answer, or names another issuer.
    pub async fn discover(
        issuer: &str,
        discovery_url: Option<&str>,
        authorities: Option<&Path>,
        policy: RetryPolicy,
    ) -> Result<Self> {
        // People copy the address of the document, too, and do not know whether the issuer ends with a slash.
        let issuer = issuer
            .trim_end_matches(DISCOVERY_PATH)
            .trim_end_matches('/');
        let url = discovery_url.map_or_else(|| format!("{issuer}{DISCOVERY_PATH}"), str::to_owned);
        let (own_url, authorities) = (url.clone(), authorities.map(Path::to_owned));
        let preparing = tokio::task::spawn_blocking(move || {
            Http::new(&own_url, authorities.as_deref(), policy)
        });
        let http = preparing
            .await
            .map_err(|error| Error::invalid(error.to_string()))??;
        let metadata = http.get(&url).await?;
        let provider = Self { http, metadata };
        if provider.issuer().trim_end_matches('/') != issuer {
            let found = quoted(provider.issuer());
            return Err(Error::invalid(format!(
                "the identity provider at {url} reports another issuer, `{found}`, instead of {issuer}; if that issuer is correct, \
                 configure it, and give this URL in console.oidc.discovery.url or --discovery-url of dlog login"
            )));
        }
        Ok(provider)
    }

    /// The issuer, exactly as its tokens have it.
    pub(crate) fn issuer(&self) -> &str {
        text(&self.metadata, "issuer").unwrap_or_default()
    }

    pub(crate) fn has_endpoint(&self, name: &str) -> bool {
        text(&self.metadata, name).is_some()
    }

    pub(crate) fn endpoint(&self, name: &str) -> Result<&str> {
        let missing = || Error::invalid(format!("the identity provider has no {name}"));
        let url = text(&self.metadata, name).ok_or_else(missing)?;
        let refused = |_| {
            Error::invalid(format!(
                "the {name} of the identity provider is not an https:// address"
            ))
        };
        check_private(url).map(|()| url).map_err(refused)
    }

    /// Whether a list of the metadata has a value.
    fn lists(&self, name: &str, value: &str) -> bool {
        let listed = self.metadata.get(name).and_then(Value::as_array);
        listed.is_some_and(|all| all.iter().any(|it| it == value))
    }

    /// Whether the provider announces a scope.
    #[must_use]
    pub fn has_scope(&self, scope: &str) -> bool {
        self.lists("scopes_supported", scope)
    }

    /// Whether each callback must contain the parameter `iss` (RFC 9207, 2.4).
    pub(crate) fn announces_issuer_parameter(&self) -> bool {
        let announced = self
            .metadata
            .get("authorization_response_iss_parameter_supported");
        announced.is_some_and(|it| *it == true)
    }

    /// Returns a way to show a secret that the provider accepts.
    pub(crate) fn client(&self, id: &str, secret: &Secret) -> ClientAuth {
        let accepts = |method| self.lists("token_endpoint_auth_methods_supported", method);
        if accepts("client_secret_post") && !accepts("client_secret_basic") {
            return ClientAuth::Form {
                id: id.to_owned(),
                secret: Some(secret.clone()),
            };
        }
        ClientAuth::encoded_basic(id, secret)
    }

    pub(crate) async fn keys(&self) -> Result<TokenKeys> {
        let set = self.http.get(self.endpoint("jwks_uri")?).await?;
        let read = TokenKeys::read_usable(Value::Object(set).to_string().as_bytes());
        let wrong = |_| Error::invalid("the jwks_uri of the identity provider has no key set");
        read.map(|(keys, _)| keys).map_err(wrong)
    }

    /// The claims of the UserInfo endpoint, which may be signed (OpenID Connect Core, 5.3.2).
    pub(crate) async fn user_info(
        &self,
        access_token: &Secret,
        keys: &TokenKeys,
        client_id: &str,
    ) -> Result<Object> {
        let url = self.endpoint(USER_INFO)?;
        let body = self.http.get_protected(url, access_token).await?;
        if let Ok(claims) = serde_json::from_slice(&body) {
            return Ok(claims);
        }
        let unusable = |reason| {
            Error::invalid(format!(
                "the response of the {USER_INFO} is not JSON, and {reason}"
            ))
        };
        let token = str::from_utf8(&body).unwrap_or_default().trim();
        let claims = signed_claims(token, keys);
        let claims = claims.map_err(|_| unusable("not a JWT with a valid signature"))?;
        let is_ours = claims.get("aud").is_none_or(|audience| match audience {
            Value::Array(all) => all.iter().any(|it| it == client_id),
            one => one == client_id,
        });
        if !is_ours || text(&claims, "iss").is_some_and(|it| it != self.issuer()) {
            return Err(unusable("a JWT of another issuer or for another client"));
        }
        Ok(claims)
    }

    /// Asks for the tokens of a grant with these scopes.
    pub(crate) async fn redeem(
        &self,
        client: &ClientAuth,
        grant: &[(&str, &str)],
        scope: &str,
    ) -> Result<Tokens> {
        let url = self.endpoint("token_endpoint")?;
        Tokens::read(&self.http.post(url, client, grant).await?, scope)
    }

    /// Gets new tokens. The result has the refresh token for the next call; the old one may be void.
    ///
    /// # Errors
    /// [`Error::Refused`] if the provider has ended the session.
    pub async fn refresh(&self, client: &ClientAuth, refresh: &Refresh) -> Result<Tokens> {
        let grant = [
            ("grant_type", "refresh_token"),
            ("refresh_token", &refresh.token),
            ("scope", &refresh.scope),
        ];
        let mut tokens = self.redeem(client, &grant, &refresh.scope).await?;
        tokens.refresh.get_or_insert_with(|| refresh.clone());
        Ok(tokens)
    }

    /// Revokes a refresh token (RFC 7009).
    ///
    /// # Errors
    /// When the provider cannot do that.
    pub async fn revoke(&self, client: &ClientAuth, refresh: &Refresh) -> Result<()> {
        let url = self.endpoint("revocation_endpoint")?;
        self.http
            .post(url, client, &[("token", &refresh.token)])
            .await
            .map(drop)
    }
}
