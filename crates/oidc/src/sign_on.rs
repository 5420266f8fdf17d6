//! The sign-on of a browser: the authorization code flow with PKCE, and the renewal of its result.
//!
//! *No node stores anything*, so any node can take the next step. The parameter `state` has the attempt, and a cookie has the
//! refresh token; both are encrypted.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use dlog_env::Random;
use dlog_security::profile::digest_of;
use dlog_security::session::SESSION_MS;
use dlog_security::{Identity, Secret};
use reqwest::Url;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::error::{Error, Result, quoted};
use crate::grant::{Refresh, Tokens};
use crate::http::exposed;
use crate::id_token::{Asked, IdToken, TokenRules};
use crate::provider::Provider;
use crate::seal::Seal;

/// The time that a person has at the provider: 15 minutes.
pub const ATTEMPT_MS: i64 = 15 * 60 * 1000;

/// The path below the console's address to which the provider sends a browser.
const CALLBACK_PATH: &str = "api/v1/signed-on";

/// Longest page to return to. A longer one loses its filters.
const MAX_PAGE_BYTES: usize = 1000;

/// Largest renewal with a refresh token. By default nginx passes only 4 KiB of headers in an answer.
const MAX_RENEWAL_BYTES: usize = 2600;

/// The time for which the metadata of a provider are kept, and that for a failure.
const KEEP_METADATA: Duration = Duration::from_secs(60);
const KEEP_FAILURE: Duration = Duration::from_secs(1);

/// The last discovery. Strangers can begin a sign-on, and must not cause a request each time.
#[derive(Default)]
pub struct ProviderCache(Mutex<Option<Discovered>>);

struct Discovered {
    issuer: String,
    until: Instant,
    provider: Result<Arc<Provider>>,
}

/// The settings of sign-on.
pub struct SignOn {
    /// The issuer.
    pub issuer: String,
    /// A PEM file with the authorities for the provider.
    pub authorities: Option<PathBuf>,
    /// The client id.
    pub client_id: String,
    /// The client secret.
    pub client_secret: Secret,
    /// The address of the console, with a slash at its end.
    pub console_url: String,
    /// The scopes besides `openid`.
    pub scopes: Vec<String>,
    /// The longest time between two questions to the provider, in ms.
    pub recheck_ms: i64,
    /// The rules for ID tokens.
    pub rules: TokenRules,
    /// The id of the cluster.
    pub cluster_id: String,
    /// The login secret of the cluster. A new one voids all attempts and renewals.
    pub login_secret: Secret,
    /// The cache of this node.
    pub cache: Arc<ProviderCache>,
    /// Returns the time in Unix ms.
    pub clock: fn() -> i64,
}

/// The parameters with which the provider sends a browser back.
#[derive(Deserialize)]
pub struct Callback {
    state: Option<String>,
    code: Option<String>,
    /// The issuer (RFC 9207).
    iss: Option<String>,
    error: Option<String>,
    error_description: Option<String>,
}

/// A person that the provider has confirmed.
#[non_exhaustive]
pub struct SignedOn {
    /// The user and its groups, until the next check is due.
    pub identity: Identity,
    /// The argument for [`SignOn::renew`].
    pub renewal: Secret,
    /// The end of all renewals, Unix ms.
    pub ends_ms: i64,
}

#[derive(Serialize, Deserialize)]
struct Attempt {
    nonce: String,
    verifier: String,
    page: String,
    session_ends_ms: i64,
    ends_ms: i64,
}

#[derive(Serialize, Deserialize)]
struct Renewal {
    nonce: String,
    /// `None` before the first ID token.
    subject: Option<String>,
    refresh: Option<Refresh>,
    ends_ms: i64,
}

/// 256 random bits in Base64 for URLs.
#[must_use]
pub fn random_text() -> String {
    URL_SAFE_NO_PAD.encode(Random::System.bytes::<32>())
}

impl SignOn {
    /// Returns the provider's page for a browser. `browser` is a random cookie of that browser. `page` is the part after `#` of
    /// the address to return to. `ends_ms` is that of [`Error::NeedsBrowser`], and `None` for a new session.
    ///
    /// # Errors
    /// When the provider does not answer.
    pub async fn begin(
        &self,
        browser: &Secret,
        page: &str,
        ends_ms: Option<i64>,
    ) -> Result<String> {
        let mut url = parse(self.provider().await?.endpoint("authorization_endpoint")?)?;
        let mut pages = [page].into_iter().chain(page.split('?').next());
        let attempt = Attempt {
            nonce: random_text(),
            verifier: random_text(),
            page: pages
                .find(|it| it.len() <= MAX_PAGE_BYTES)
                .unwrap_or_default()
                .to_owned(),
            ends_ms: (self.clock)() + ATTEMPT_MS,
            session_ends_ms: ends_ms.unwrap_or((self.clock)() + SESSION_MS),
        };
        let challenge = URL_SAFE_NO_PAD.encode(digest(&SHA256, attempt.verifier.as_bytes()));
        url.query_pairs_mut().extend_pairs([
            ("response_type", "code"),
            ("client_id", &self.client_id),
            ("redirect_uri", &self.redirect_uri()),
            ("scope", &self.scope()),
            ("state", &self.seal("attempt", browser).close(&attempt)),
            ("nonce", &attempt.nonce),
            ("code_challenge", &challenge),
            ("code_challenge_method", "S256"),
        ]);
        Ok(url.into())
    }

    /// Redeems the code of a browser. Also returns the address of its page, *which always is one of this console*.
    ///
    /// # Errors
    /// When this browser has not begun the attempt, or the provider confirms no person.
    pub async fn finish(
        &self,
        browser: Option<&Secret>,
        callback: &Callback,
    ) -> Result<(SignedOn, String)> {
        let attempt = self.attempt(browser, callback)?;
        let provider = self.provider().await?;
        if let Some(other) = callback
            .iss
            .as_deref()
            .filter(|it| *it != provider.issuer())
        {
            return Err(Error::invalid(format!(
                "the response comes from another issuer, `{}`",
                quoted(other)
            )));
        }
        if let Some(code) = &callback.error {
            return Err(Error::refused(
                code,
                callback.error_description.as_deref().unwrap_or_default(),
            ));
        }
        let code = callback
            .code
            .as_deref()
            .ok_or_else(|| Error::invalid("the response has no code"))?;
        let grant = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", &self.redirect_uri()),
            ("code_verifier", &attempt.verifier),
        ];
        let client = provider.client(&self.client_id, &self.client_secret);
        let tokens = provider
            .redeem(&client, &grant, &self.scope())
            .await
            .map_err(with_advice)?;
        let first = Renewal {
            nonce: attempt.nonce,
            subject: None,
            refresh: None,
            ends_ms: attempt.session_ends_ms,
        };
        let mut page = parse(&self.console_url)?;
        page.set_fragment(Some(&attempt.page));
        Ok((self.accept(&provider, tokens, first).await?, page.into()))
    }

    /// Asks the provider again about the person of a [`SignedOn::renewal`].
    ///
    /// # Errors
    /// [`Error::NeedsBrowser`] without a refresh token. Use each renewal only once, also after an error.
    pub async fn renew(&self, renewal: &Secret) -> Result<SignedOn> {
        let renewal = self
            .seal("renewal", &Secret::default())
            .open::<Renewal>(renewal.expose());
        let renewal = renewal.filter(|it| (self.clock)() < it.ends_ms);
        let renewal = renewal.ok_or_else(|| Error::invalid("the session has ended"))?;
        let provider = self.provider().await?;
        let ends_ms = renewal.ends_ms;
        let refresh = renewal
            .refresh
            .as_ref()
            .ok_or(Error::NeedsBrowser { ends_ms })?;
        let client = provider.client(&self.client_id, &self.client_secret);
        match provider.refresh(&client, refresh).await? {
            Tokens { id: None, .. } => Err(Error::NeedsBrowser { ends_ms }),
            tokens => self.accept(&provider, tokens, renewal).await,
        }
    }

    fn attempt(&self, browser: Option<&Secret>, callback: &Callback) -> Result<Attempt> {
        const NO_COOKIE: &str = "the browser has no cookie for the state of this sign-on: begin at the address in console.url, allow cookies, and finish within 15 minutes";
        const OTHER: &str = "the state is not that of a sign-on in this browser, or the nodes have different settings for sign-on";
        let browser = browser.ok_or_else(|| Error::invalid(NO_COOKIE))?;
        let state = callback.state.as_deref().unwrap_or_default();
        match self
            .seal("attempt", browser)
            .open::<Attempt>(state.as_bytes())
        {
            Some(attempt) if (self.clock)() < attempt.ends_ms => Ok(attempt),
            Some(_) => Err(Error::invalid("the state is older than 15 minutes")),
            None => Err(Error::invalid(OTHER)),
        }
    }

    /// The keys are downloaded each time, so a new key works at once, and a removed one never.
    async fn accept(
        &self,
        provider: &Provider,
        tokens: Tokens,
        mut renewal: Renewal,
    ) -> Result<SignedOn> {
        const USER_INFO: &str = "userinfo_endpoint";
        let now_ms = (self.clock)();
        let asked = Asked {
            issuer: provider.issuer(),
            client_id: &self.client_id,
            nonce: &renewal.nonce,
            subject: renewal.subject.as_deref(),
        };
        let token = tokens.id.ok_or_else(|| {
            Error::invalid("the identity provider's response contains no id_token")
        })?;
        let mut token = IdToken::check(
            exposed(&token),
            &provider.keys().await?,
            &asked,
            &self.rules,
            now_ms,
        )?;
        if token.lacks_claims()? && provider.has_endpoint(USER_INFO) {
            token.add(
                provider
                    .http
                    .get(provider.endpoint(USER_INFO)?, Some(&tokens.access))
                    .await?,
            )?;
        }
        (renewal.subject, renewal.refresh) = (Some(token.subject().to_owned()), tokens.refresh);
        let seal = self.seal("renewal", &Secret::default());
        let mut sealed = seal.close(&renewal);
        if sealed.len() > MAX_RENEWAL_BYTES {
            renewal.refresh = None;
            sealed = seal.close(&renewal);
        }
        Ok(SignedOn {
            identity: token.identity(renewal.ends_ms.min(now_ms + self.recheck_ms))?,
            renewal: Secret::new(sealed.into_bytes()),
            ends_ms: renewal.ends_ms,
        })
    }

    async fn provider(&self) -> Result<Arc<Provider>> {
        let mut last = self.cache.0.lock().await;
        if let Some(last) = last
            .as_ref()
            .filter(|it| it.issuer == self.issuer && Instant::now() < it.until)
        {
            return last.provider.clone();
        }
        let provider = Provider::discover(&self.issuer, self.authorities.as_deref())
            .await
            .map(Arc::new);
        let until = Instant::now()
            + if provider.is_ok() {
                KEEP_METADATA
            } else {
                KEEP_FAILURE
            };
        let issuer = self.issuer.clone();
        last.insert(Discovered {
            issuer,
            until,
            provider,
        })
        .provider
        .clone()
    }

    fn seal(&self, purpose: &str, browser: &Secret) -> Seal {
        let purpose = digest_of([
            purpose,
            &self.cluster_id,
            &self.issuer,
            &self.client_id,
            exposed(browser),
        ]);
        Seal::new(&self.client_secret, &purpose, &self.login_secret)
    }

    fn redirect_uri(&self) -> String {
        format!("{}{CALLBACK_PATH}", self.console_url)
    }

    fn scope(&self) -> String {
        let further = self.scopes.iter().flat_map(|it| it.split_whitespace());
        Vec::from_iter(
            ["openid"]
                .into_iter()
                .chain(further.filter(|it| *it != "openid")),
        )
        .join(" ")
    }
}

fn parse(url: &str) -> Result<Url> {
    Url::parse(url)
        .map_err(|error| Error::invalid(format!("`{}` is not a valid URL: {error}", quoted(url))))
}

/// Explains the refusal of a code.
fn with_advice(error: Error) -> Error {
    let Error::Refused { code, .. } = &error else {
        return error;
    };
    let advice = match code.as_str() {
        "invalid_grant" => "the code was already used, or has expired",
        "invalid_client" | "unauthorized_client" => "console.oidc.client.id or its secret is wrong",
        _ => return error,
    };
    Error::invalid(format!("{advice}: {error}"))
}
