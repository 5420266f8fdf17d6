//! The sign-on of a browser: the authorization code flow with PKCE, and the renewal of its result.
//!
//! *No node stores anything*, so any node can take the next step. The parameter `state` has the attempt, and a cookie has the
//! refresh token; both are encrypted.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use dlog_env::Random;
use dlog_security::profile::digest_of;
use dlog_security::session::SESSION_MS;
use dlog_security::{Identity, Secret};
use reqwest::Url;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::error::{DueSession, Error, Result, quoted};
use crate::grant::{Refresh, Tokens};
use crate::http::exposed;
use crate::id_token::{Asked, IdToken, TokenRules};
use crate::pkce;
use crate::provider::{Provider, USER_INFO};
use crate::retry::RetryPolicy;
use crate::scopes::{Extras, GROUPS, OFFLINE_ACCESS};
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

/// The time for the retries of one request. A renewal makes up to four requests, and the page waits 40 s for it.
const RETRY_FOR: Duration = Duration::from_secs(3);

/// What this node knows about the provider.
#[derive(Default)]
pub struct ProviderCache {
    /// Unauthenticated clients can begin a sign-on, and must not cause a request each time.
    discovered: Mutex<Option<Discovered>>,
    /// Set when the scope `offline_access` has brought a refresh token. Later sign-ons request it at once, because a second visit
    /// may ask for the password again.
    needs_offline_access: AtomicBool,
}

struct Discovered {
    issuer: String,
    discovery_url: Option<String>,
    until: Instant,
    provider: Result<Arc<Provider>>,
}

/// The settings of sign-on.
pub struct SignOn {
    /// The issuer.
    pub issuer: String,
    /// The URL of the discovery document, if it is not at the standard location.
    pub discovery_url: Option<String>,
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
    /// Whether `scopes` are the defaults. Only then are `groups` and `offline_access` added as needed.
    pub has_default_scopes: bool,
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

/// The result of a callback.
#[non_exhaustive]
pub struct Finished {
    /// The person, unless the provider has refused a scope or an optional consent.
    pub person: Option<SignedOn>,
    /// The next address for the browser: a page of this console, or the provider for a further visit.
    pub location: String,
}

/// The result of [`SignOn::renew`].
pub enum Renewed {
    /// The provider has confirmed the person.
    Confirmed(SignedOn),
    /// The provider is unavailable. The session grants nothing until a later renewal succeeds.
    Postponed {
        /// The failure.
        cause: Error,
        /// The argument for the next attempt. The previous one may be void.
        renewal: Secret,
        /// The end of all renewals, Unix ms.
        ends_ms: i64,
    },
}

/// The reason for a visit to the provider.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Purpose {
    /// A person signs in.
    SignIn,
    /// The person has a session, and the visit only tries to get a refresh token.
    RefreshToken,
    /// A session without a refresh token is due. Attempts of earlier releases count as this, so no further visit follows them.
    #[default]
    Recheck,
}

#[derive(Serialize, Deserialize)]
struct Attempt {
    nonce: String,
    verifier: String,
    #[serde(flatten)]
    visit: Visit,
    ends_ms: i64,
}

#[derive(Serialize, Deserialize)]
struct Visit {
    page: String,
    session_ends_ms: i64,
    /// Whether the person already has a session with groups.
    #[serde(default)]
    has_groups: bool,
    #[serde(default)]
    purpose: Purpose,
    #[serde(default)]
    extras: Extras,
}

#[derive(Clone, Serialize, Deserialize)]
struct Renewal {
    nonce: String,
    /// `None` before the first ID token.
    subject: Option<String>,
    refresh: Option<Refresh>,
    ends_ms: i64,
    /// Whether the last check found groups.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_groups: bool,
}

/// 256 random bits in Base64 for URLs.
#[must_use]
pub fn random_text() -> String {
    URL_SAFE_NO_PAD.encode(Random::System.bytes::<32>())
}

impl SignOn {
    /// Returns the provider's page for a browser. `browser` is a random cookie of that browser. `page` is the part after `#` of
    /// the address to return to. `due` is that of [`Error::NeedsBrowser`], and `None` for a new session.
    ///
    /// # Errors
    /// When the provider does not answer.
    pub async fn begin(
        &self,
        browser: &Secret,
        page: &str,
        due: Option<DueSession>,
    ) -> Result<String> {
        let provider = self.provider().await?;
        let mut pages = [page].into_iter().chain(page.split('?').next());
        let visit = Visit {
            page: pages
                .find(|it| it.len() <= MAX_PAGE_BYTES)
                .unwrap_or_default()
                .to_owned(),
            session_ends_ms: due.map_or((self.clock)() + SESSION_MS, |it| it.ends_ms),
            has_groups: due.is_some_and(|it| it.has_groups),
            purpose: due.map_or(Purpose::SignIn, |_| Purpose::Recheck),
            extras: Extras {
                groups: self.rules.groups_claim.is_some() && self.may_add(&provider, GROUPS),
                offline_access: self.cache.needs_offline_access.load(Ordering::Relaxed)
                    && self.may_add(&provider, OFFLINE_ACCESS),
                consent: false,
            },
        };
        self.authorization_url(&provider, browser, visit)
    }

    fn may_add(&self, provider: &Provider, scope: &str) -> bool {
        self.has_default_scopes && provider.has_scope(scope)
    }

    fn authorization_url(
        &self,
        provider: &Provider,
        browser: &Secret,
        visit: Visit,
    ) -> Result<String> {
        let mut url = parse(provider.endpoint("authorization_endpoint")?)?;
        let extras = visit.extras;
        let attempt = Attempt {
            nonce: random_text(),
            verifier: random_text(),
            visit,
            ends_ms: (self.clock)() + ATTEMPT_MS,
        };
        url.query_pairs_mut().extend_pairs([
            ("response_type", "code"),
            ("client_id", &self.client_id),
            ("redirect_uri", &self.redirect_uri()),
            ("scope", &extras.scope(&self.scopes)),
            ("state", &self.seal("attempt", browser).close(&attempt)),
            ("nonce", &attempt.nonce),
            ("code_challenge", &pkce::challenge(&attempt.verifier)),
            ("code_challenge_method", pkce::METHOD),
        ]);
        if extras.consent {
            url.query_pairs_mut().append_pair("prompt", "consent");
        }
        Ok(url.into())
    }

    /// Redeems the code of a browser. *The next address always belongs to this console or to the provider.*
    ///
    /// # Errors
    /// When this browser has not begun the attempt, or the provider confirms no person.
    pub async fn finish(&self, browser: Option<&Secret>, callback: &Callback) -> Result<Finished> {
        const NO_COOKIE: &str = "the browser has no cookie for the state of this sign-on: begin at the address in console.url, allow cookies, and finish within 15 minutes";
        let browser = browser.ok_or_else(|| Error::invalid(NO_COOKIE))?;
        let attempt = self.attempt(browser, callback)?;
        let mut page = parse(&self.console_url)?;
        page.set_fragment(Some(&attempt.visit.page));
        let has_session = attempt.visit.purpose == Purpose::RefreshToken;
        let (person, next_visit) = match self.finish_visit(browser, attempt, callback).await {
            // The session of the previous visit continues without a refresh token.
            Err(Error::Refused { .. } | Error::Unavailable { .. }) if has_session => (None, None),
            finished => finished?,
        };
        let location = next_visit.unwrap_or_else(|| page.into());
        Ok(Finished { person, location })
    }

    /// Returns the person if the provider has confirmed one, and the URL of a further visit if one is needed.
    async fn finish_visit(
        &self,
        browser: &Secret,
        attempt: Attempt,
        callback: &Callback,
    ) -> Result<(Option<SignedOn>, Option<String>)> {
        let provider = self.provider().await?;
        check_issuer(&provider, callback)?;
        let redeemed = self.redeem(&provider, &attempt, callback).await;
        let mut visit = attempt.visit;
        let (person, next) = match redeemed {
            Ok(tokens) => {
                let next = self.after_tokens(&provider, &visit, &tokens);
                let first = Renewal {
                    nonce: attempt.nonce,
                    subject: None,
                    refresh: None,
                    ends_ms: visit.session_ends_ms,
                    has_groups: visit.has_groups,
                };
                let person = self.accept(&provider, tokens, first).await?;
                visit.purpose = Purpose::RefreshToken;
                visit.has_groups = !person.identity.profile.groups().is_empty();
                (Some(person), next)
            }
            Err(error) if error.is_invalid_scope() && visit.purpose != Purpose::RefreshToken => {
                (None, Some(visit.extras.after_invalid_scope().ok_or(error)?))
            }
            Err(error) => return Err(error),
        };
        let url = |extras| self.authorization_url(&provider, browser, Visit { extras, ..visit });
        Ok((person, next.map(url).transpose()?))
    }

    async fn redeem(
        &self,
        provider: &Provider,
        attempt: &Attempt,
        callback: &Callback,
    ) -> Result<Tokens> {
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
        let scope = attempt.visit.extras.scope(&self.scopes);
        let redeemed = provider.redeem(&client, &grant, &scope).await;
        redeemed.map_err(with_advice)
    }

    /// Returns the request of a further visit if these tokens lack a refresh token. Otherwise remembers what has brought it.
    fn after_tokens(&self, provider: &Provider, visit: &Visit, tokens: &Tokens) -> Option<Extras> {
        if tokens.refresh.is_some() && visit.extras.offline_access {
            let needs_offline_access = &self.cache.needs_offline_access;
            needs_offline_access.store(true, Ordering::Relaxed);
        }
        if tokens.refresh.is_some() || visit.purpose == Purpose::Recheck {
            return None;
        }
        let may_add = self.may_add(provider, OFFLINE_ACCESS);
        visit.extras.after_no_refresh_token(&self.scopes, may_add)
    }

    /// Asks the provider again about the person of a [`SignedOn::renewal`].
    ///
    /// # Errors
    /// [`Error::NeedsBrowser`] without a refresh token. Use each renewal only once, also after an error.
    pub async fn renew(&self, renewal: &Secret) -> Result<Renewed> {
        let renewal = self
            .seal("renewal", &Secret::default())
            .open::<Renewal>(renewal.expose());
        let renewal = renewal.filter(|it| (self.clock)() < it.ends_ms);
        let mut renewal = renewal.ok_or_else(|| Error::invalid("the session has ended"))?;
        match self.refresh(&mut renewal).await {
            Err(cause @ Error::Unavailable { .. }) => Ok(Renewed::Postponed {
                cause,
                ends_ms: renewal.ends_ms,
                renewal: self.close_renewal(renewal),
            }),
            refreshed => refreshed.map(Renewed::Confirmed),
        }
    }

    /// Leaves the newest refresh token in `renewal`, even if a later request fails.
    async fn refresh(&self, renewal: &mut Renewal) -> Result<SignedOn> {
        let provider = self.provider().await?;
        let due = DueSession {
            ends_ms: renewal.ends_ms,
            has_groups: renewal.has_groups,
        };
        let refresh = renewal.refresh.as_ref().ok_or(Error::NeedsBrowser(due))?;
        let client = provider.client(&self.client_id, &self.client_secret);
        let tokens = provider.refresh(&client, refresh).await?;
        if tokens.id.is_none() {
            return Err(Error::NeedsBrowser(due));
        }
        renewal.refresh.clone_from(&tokens.refresh);
        self.accept(&provider, tokens, renewal.clone()).await
    }

    fn attempt(&self, browser: &Secret, callback: &Callback) -> Result<Attempt> {
        const OTHER: &str = "the state is not that of a sign-on in this browser, or the nodes have different settings for sign-on";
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
        let keys = provider.keys().await?;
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
        let mut token = IdToken::check(exposed(&token), &keys, &asked, &self.rules, now_ms)?;
        if token.lacks_claims()? && provider.has_endpoint(USER_INFO) {
            match provider
                .user_info(&tokens.access, &keys, &self.client_id)
                .await
            {
                Ok(claims) => token.add(claims)?,
                Err(error) if token.depends_on_user_info(renewal.has_groups) => {
                    return Err(without_claims(error));
                }
                // Unknown groups only cost the person the permissions of their ALLOW rules.
                Err(_) => {}
            }
        }
        let ends_ms = renewal.ends_ms;
        let identity = token.identity(ends_ms.min(now_ms + self.recheck_ms))?;
        (renewal.subject, renewal.refresh) = (Some(token.subject().to_owned()), tokens.refresh);
        renewal.has_groups = !identity.profile.groups().is_empty();
        Ok(SignedOn {
            identity,
            renewal: self.close_renewal(renewal),
            ends_ms,
        })
    }

    /// Encrypts a renewal. A refresh token that is too large for a cookie is left out.
    fn close_renewal(&self, mut renewal: Renewal) -> Secret {
        let seal = self.seal("renewal", &Secret::default());
        let mut sealed = seal.close(&renewal);
        if sealed.len() > MAX_RENEWAL_BYTES {
            renewal.refresh = None;
            sealed = seal.close(&renewal);
        }
        Secret::new(sealed.into_bytes())
    }

    async fn provider(&self) -> Result<Arc<Provider>> {
        let mut last = self.cache.discovered.lock().await;
        if let Some(last) = last.as_ref() {
            if (&last.issuer, &last.discovery_url) != (&self.issuer, &self.discovery_url) {
                let needs_offline_access = &self.cache.needs_offline_access;
                needs_offline_access.store(false, Ordering::Relaxed);
            } else if Instant::now() < last.until {
                return last.provider.clone();
            }
        }
        let policy = RetryPolicy {
            retry_for: RETRY_FOR,
            ..RetryPolicy::default()
        };
        let (url, authorities) = (self.discovery_url.as_deref(), self.authorities.as_deref());
        let provider = Provider::discover(&self.issuer, url, authorities, policy).await;
        let keep_for = provider.as_ref().map_or(KEEP_FAILURE, |_| KEEP_METADATA);
        let discovered = last.insert(Discovered {
            issuer: self.issuer.clone(),
            discovery_url: self.discovery_url.clone(),
            until: Instant::now() + keep_for,
            provider: provider.map(Arc::new),
        });
        discovered.provider.clone()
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
}

/// Checks the parameter `iss` of a callback (RFC 9207).
fn check_issuer(provider: &Provider, callback: &Callback) -> Result<()> {
    match callback.iss.as_deref() {
        Some(other) if other != provider.issuer() => Err(Error::invalid(format!(
            "the response comes from another issuer, `{}`",
            quoted(other)
        ))),
        None if provider.announces_issuer_parameter() => Err(Error::invalid(
            "the response lacks the parameter iss, which the identity provider announces: enable it for this client at the provider",
        )),
        _ => Ok(()),
    }
}

/// Explains why a failure of the UserInfo endpoint matters.
fn without_claims(error: Error) -> Error {
    const ADVICE: &str = "this endpoint is needed because the ID token lacks the user name or the groups: add them to the ID token";
    match error {
        Error::Unavailable { url, reason } => Error::Unavailable {
            url,
            reason: format!("{reason}; {ADVICE}"),
        },
        other => Error::invalid(format!("the {USER_INFO} failed: {other}; {ADVICE}")),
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
