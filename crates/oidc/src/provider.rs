//! A provider and its endpoints (OpenID Connect Discovery).

use std::path::Path;

use dlog_security::Secret;
use dlog_security::oauth::TokenKeys;
use dlog_security::url::check_private;
use serde_json::Value;

use crate::error::{Error, Result, quoted};
use crate::grant::{ClientAuth, Refresh, Tokens};
use crate::http::{Http, Object, text};

const DISCOVERY_PATH: &str = "/.well-known/openid-configuration";

/// An identity provider.
#[derive(Debug)]
pub struct Provider {
    pub(crate) http: Http,
    metadata: Object,
}

impl Provider {
    /// Downloads the metadata of an issuer. The authorities in a PEM file replace those of the operating system.
    ///
    /// # Errors
    /// When the provider does not answer, or names another issuer.
    pub async fn discover(issuer: &str, authorities: Option<&Path>) -> Result<Self> {
        // People copy the address of the document, too, and do not know whether the issuer ends with a slash.
        let issuer = issuer
            .trim_end_matches(DISCOVERY_PATH)
            .trim_end_matches('/');
        let (url, authorities) = (issuer.to_owned(), authorities.map(Path::to_owned));
        let preparing =
            tokio::task::spawn_blocking(move || Http::new(&url, authorities.as_deref()));
        let http = preparing
            .await
            .map_err(|error| Error::invalid(error.to_string()))??;
        let metadata = http.get(&format!("{issuer}{DISCOVERY_PATH}"), None).await?;
        let provider = Self { http, metadata };
        if provider.issuer().trim_end_matches('/') != issuer {
            let found = quoted(provider.issuer());
            return Err(Error::invalid(format!(
                "the identity provider at {issuer} reports another issuer, `{found}`"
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
        let set = self.http.get(self.endpoint("jwks_uri")?, None).await?;
        let read = TokenKeys::read_usable(Value::Object(set).to_string().as_bytes());
        let wrong = |_| Error::invalid("the jwks_uri of the identity provider has no key set");
        read.map(|(keys, _)| keys).map_err(wrong)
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
