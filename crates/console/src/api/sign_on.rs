//! Sign-on with an identity provider. [`SignOn`] has the flow.
//!
//! The session of a sign-on is short. After its end the API answers `expired`, and the page asks for a renewal. *Other requests
//! never renew it*, because a provider may accept each refresh token only once.

use std::net::IpAddr;

use axum::Json;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{AppendHeaders, IntoResponse, Redirect, Response};
use dlog_oidc::{ATTEMPT_MS, Callback, DueSession, Error, Renewed, SignOn, SignedOn, random_text};
use dlog_security::Secret;
use dlog_security::http::Refusal;
use serde::{Deserialize, Serialize};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::caller::Stranger;
use super::cookies::{Cookie, CookieWriter, SetCookies};
use super::error::{ApiError, Result};
use super::wire::{Body, Params};
use crate::node::{Admitted, Node, SignOnNode};
use crate::page;

/// Limit of sign-ons that wait for the provider, and of renewals. Strangers can begin sign-ons, and must not block renewals.
pub(super) const MAX_REQUESTS: usize = 64;

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct SignOnOffer {
    /// The address at which a sign-on must begin; null without sign-on.
    console_url: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct NewSignOn {
    /// The page to return to: the part of its address after `#`.
    page: String,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct SignOnStart {
    /// The page of the provider.
    url: String,
}

/// One request of a sign-on.
struct Step<'a> {
    node: &'a dyn Node,
    sessions: &'a dyn SignOnNode,
    flow: SignOn,
    host: IpAddr,
    cookies: CookieWriter<'a>,
    _place: SemaphorePermit<'a>,
}

impl<'a> Step<'a> {
    async fn new(Stranger { api, login, .. }: &'a Stranger, places: &'a Semaphore) -> Result<Self> {
        let node = &*api.node;
        let missing = || {
            ApiError::not_found(
                "single sign-on is not configured on this node",
                "Set console.oidc.issuer on all nodes.",
            )
        };
        let sessions = node.sign_on().ok_or_else(missing)?;
        if !node.has_logins() {
            return Err(ApiError::invalid(
                "authentication is not enabled on this cluster",
            ));
        }
        if !login.is_private() {
            return Err(Refusal::NoTls.into());
        }
        let busy = |_| ApiError::busy(format!("{MAX_REQUESTS} other sign-ons are in progress"));
        let _place = places.try_acquire().map_err(busy)?;
        let unreadable = |reason| {
            ApiError::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "no_secret",
                reason,
                "Log in with a password.",
            )
        };
        let flow = sessions.settings().await.map_err(unreadable)?;
        let cookies = CookieWriter {
            node,
            is_secure: flow.console_url.starts_with("https:"),
        };
        Ok(Self {
            node,
            sessions,
            flow,
            host: login.host,
            cookies,
            _place,
        })
    }

    /// Logs a failure, and returns its answer.
    fn fail(&self, error: &Error) -> ApiError {
        self.sessions
            .log_failure(self.host, &format!("sign-on: {error}"));
        let (status, code, help) = match error {
            Error::Unavailable { .. } => (
                StatusCode::SERVICE_UNAVAILABLE,
                "provider_unavailable",
                "Try again later, or log in with a password.",
            ),
            _ => (StatusCode::UNAUTHORIZED, "wrong_login", "Sign in again."),
        };
        ApiError::new(status, code, error, help)
    }

    /// Prepares a visit of the browser to the provider.
    async fn visit(
        &self,
        headers: &HeaderMap,
        page: &str,
        due: Option<DueSession>,
    ) -> Result<(SetCookies, Json<SignOnStart>)> {
        let fresh = Secret::new(random_text().into_bytes());
        // The tabs of a browser share the cookie, and may sign on at the same time.
        let is_own =
            |it: &Secret| it.expose().len() == fresh.expose().len() && it.expose().is_ascii();
        let browser = Cookie::Browser
            .read(headers, self.node.info())
            .filter(is_own)
            .unwrap_or(fresh);
        let url = self
            .flow
            .begin(&browser, page, due)
            .await
            .map_err(|error| self.fail(&error))?;
        let cookie = self
            .cookies
            .set(Cookie::Browser, &browser, self.node.now_ms() + ATTEMPT_MS);
        Ok((AppendHeaders(vec![cookie]), Json(SignOnStart { url })))
    }

    async fn begin_session(&self, person: &SignedOn, is_first: bool) -> Result<SetCookies, Error> {
        let session = self
            .sessions
            .begin(&person.identity, is_first.then_some(self.host))
            .await;
        let session = session.map_err(|reason| Error::Invalid(reason.to_owned()))?;
        if *self.node.image().security().users.login_secret() != self.flow.login_secret {
            return Err(Error::Invalid(
                "all sessions were ended a moment ago".to_owned(),
            ));
        }
        Ok(AppendHeaders(vec![
            self.cookies
                .set(Cookie::Session, &session.cookie, person.ends_ms),
            self.cookies
                .set(Cookie::Renewal, &person.renewal, person.ends_ms),
        ]))
    }
}

/// Whether a request needs a renewal. It must not go on as an anonymous one, or with the certificate of a proxy.
pub(super) fn is_due(
    node: &dyn Node,
    headers: &HeaderMap,
    admitted: &Result<Admitted, Refusal>,
) -> bool {
    let has_session = |it: &Admitted| {
        it.config
            .act_for
            .as_ref()
            .is_none_or(|it| it.token_ends_ms.is_some())
    };
    node.sign_on().is_some()
        && !headers.contains_key(header::AUTHORIZATION)
        && !admitted.as_ref().is_ok_and(has_session)
        && Cookie::Renewal.read(headers, node.info()).is_some()
}

pub(super) fn expired() -> ApiError {
    let message = "the identity provider must confirm the session again";
    ApiError::new(
        StatusCode::UNAUTHORIZED,
        "expired",
        message,
        "Reload the console.",
    )
}

/// Shows whether single sign-on is configured. Requires no authentication.
#[cfg_attr(test, utoipa::path(get, path = "/sign-on", responses((status = 200, body = SignOnOffer))))]
pub(super) async fn read(stranger: Stranger) -> Json<SignOnOffer> {
    let console_url = stranger.api.node.sign_on().map(SignOnNode::console_url);
    Json(SignOnOffer { console_url })
}

/// Begins a sign-on. The response sets a cookie.
#[cfg_attr(test, utoipa::path(post, path = "/sign-on", request_body = NewSignOn, responses((status = 200, body = SignOnStart))))]
pub(super) async fn begin(
    stranger: Stranger,
    headers: HeaderMap,
    Body(new): Body<NewSignOn>,
) -> Result<(SetCookies, Json<SignOnStart>)> {
    let step = Step::new(&stranger, &stranger.api.sign_ons).await?;
    step.visit(&headers, &new.page, None).await
}

/// The redirect target for the identity provider. Sets cookies and redirects the browser to the console, or back to the provider
/// with other scopes.
#[cfg_attr(test, utoipa::path(get, path = "/signed-on", responses(
    (status = 303),
    (status = 400, description = "An HTML page that explains the failure.", content_type = "text/html"),
)))]
pub(super) async fn finish(
    stranger: Stranger,
    headers: HeaderMap,
    Params(callback): Params<Callback>,
) -> Response {
    let finishing = async {
        let step = Step::new(&stranger, &stranger.api.sign_ons).await?;
        let fail = |error| step.fail(&error);
        let browser = Cookie::Browser.read(&headers, step.node.info());
        let finished = step
            .flow
            .finish(browser.as_ref(), &callback)
            .await
            .map_err(fail)?;
        let mut cookies = AppendHeaders(Vec::new());
        if let Some(person) = &finished.person {
            cookies = step.begin_session(person, true).await.map_err(fail)?;
        }
        Ok((cookies, Redirect::to(&finished.location)).into_response())
    };
    finishing
        .await
        .unwrap_or_else(|error: ApiError| page::sign_on_failure(&error.into_message()))
}

/// Renews a single sign-on session after the error `expired`. If the response contains a URL, the browser must open it. After
/// the error `provider_unavailable`, the request may be repeated.
#[cfg_attr(test, utoipa::path(put, path = "/sign-on", request_body = NewSignOn, responses((status = 200, body = SignOnStart), (status = 204))))]
pub(super) async fn renew(
    stranger: Stranger,
    headers: HeaderMap,
    Body(new): Body<NewSignOn>,
) -> Result<Response> {
    let node = &*stranger.api.node;
    let renewal = Cookie::Renewal
        .read(&headers, node.info())
        .ok_or(Refusal::NoLogin)?;
    let session = Cookie::Session.read(&headers, node.info());
    // Another tab may have been faster.
    if !is_due(
        node,
        &headers,
        &node.admit(&stranger.login, session.as_ref()).await,
    ) {
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    let step = Step::new(&stranger, &stranger.api.renewals).await?;
    let renewed = match step.flow.renew(&renewal).await {
        Ok(Renewed::Confirmed(person)) => step.begin_session(&person, false).await,
        Ok(Renewed::Postponed {
            cause,
            renewal,
            ends_ms,
        }) => {
            let cookie = step.cookies.set(Cookie::Renewal, &renewal, ends_ms);
            return Ok((AppendHeaders([cookie]), step.fail(&cause)).into_response());
        }
        Err(error) => Err(error),
    };
    let ended = match renewed {
        Ok(cookies) => return Ok((StatusCode::NO_CONTENT, cookies).into_response()),
        Err(Error::NeedsBrowser(due)) => step.visit(&headers, &new.page, Some(due)).await,
        Err(error) => Err(step.fail(&error)),
    };
    Ok((AppendHeaders([step.cookies.delete(Cookie::Renewal)]), ended).into_response())
}
