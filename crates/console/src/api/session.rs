//! Logins of browsers, and the facts that each page needs about its node and its user.

use axum::Json;
use axum::http::{HeaderMap, StatusCode};
use axum::response::AppendHeaders;
use dlog_security::Secret;
use dlog_security::acl::Resource;
use dlog_security::http::{Credentials, HttpLogin, LoginForm, Refusal};
use serde::{Deserialize, Serialize};

use super::caller::{Caller, Stranger};
use super::cookies::{Cookie, CookieWriter, SetCookies};
use super::error::{ApiError, Result};
use super::nodes::address;
use super::wire::Body;
use crate::node::Node;

/// Limit of logins in progress that begin a session. The broker limits the hashing of all passwords.
pub(super) const MAX_LOGINS: usize = 10;

/// The node that serves the console, and the current user.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct Session {
    cluster_id: String,
    /// The setting `cluster.name`.
    cluster_name: Option<String>,
    node: i32,
    /// The address at which Kafka clients reach this node.
    bootstrap: Option<String>,
    /// Whether the console refuses all changes.
    is_read_only: bool,
    /// Whether users can log in.
    has_logins: bool,
    /// The user; null if the request is not authenticated.
    user: Option<String>,
    /// The name of the person in the token, if it has one.
    person: Option<String>,
    /// The groups of the user.
    groups: Vec<String>,
    /// The operations that the user may not do on the cluster.
    missing_rights: Vec<&'static str>,
    /// Whether the user may create topics with some name.
    may_create_topics: bool,
    /// The default partition count of a new topic.
    default_partitions: Option<i32>,
    /// The default replication factor of a new topic.
    default_replicas: Option<usize>,
}

/// A user with a password, or a token of an identity provider.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct Login {
    user: Option<String>,
    password: Option<String>,
    token: Option<String>,
}

/// Shows the node and the user.
#[cfg_attr(test, utoipa::path(get, path = "/session", responses((status = 200, body = Session))))]
pub(super) async fn read(caller: Caller) -> Json<Session> {
    let (node, image) = (caller.node(), caller.node().image());
    let (info, profile) = (node.info(), caller.identity().profile().clone());
    let user = caller.principal().and_then(|it| it.strip_prefix("User:"));
    let (default_partitions, default_replicas) = node.topic_defaults().unzip();
    Json(Session {
        cluster_name: node.cluster_name(),
        default_partitions,
        default_replicas,
        cluster_id: info.cluster_id.clone(),
        node: info.id,
        bootstrap: image
            .broker(info.id)
            .and_then(|broker| address(broker, info)),
        is_read_only: caller.api.is_read_only,
        has_logins: node.has_logins(),
        user: user.filter(|user| *user != "ANONYMOUS").map(str::to_owned),
        person: profile.person().map(str::to_owned),
        groups: profile.groups().iter().map(ToString::to_string).collect(),
        missing_rights: caller.missing_rights(Resource::CLUSTER),
        may_create_topics: caller.may_create_topics(),
    })
}

/// Logs in. The response sets a cookie. A node handles up to 10 attempts at a time.
#[cfg_attr(test, utoipa::path(post, path = "/session", request_body = Login, responses((status = 204))))]
pub(super) async fn begin(
    stranger: Stranger,
    headers: HeaderMap,
    Body(given): Body<Login>,
) -> Result<(StatusCode, SetCookies)> {
    let Stranger { api, login, .. } = stranger;
    if !api.node.has_logins() {
        return Err(ApiError::invalid(
            "authentication is not enabled on this cluster",
        ));
    }
    let form = match (given.user, given.password, given.token) {
        (Some(user), Some(password), None) => {
            let password = Secret::new(password.into_bytes());
            LoginForm::Password { user, password }
        }
        (None, None, Some(token)) => LoginForm::Token(Secret::new(token.into_bytes())),
        _ => {
            return Err(ApiError::invalid(
                "provide either user and password, or a token",
            ));
        }
    };
    let busy = |_| {
        ApiError::busy(format!(
            "{MAX_LOGINS} other sign-in attempts are in progress"
        ))
    };
    let _place = api.logins.try_acquire().map_err(busy)?;
    match api.node.begin_session(&login, form.clone()).await {
        Ok(session) => Ok(replace(
            &*api.node,
            &login,
            &headers,
            (&session.cookie, session.ends_ms),
        )),
        Err(refusal) => Err(explain(&*api.node, refusal, login.read_form(form).ok()).await),
    }
}

/// Logs out: the browser deletes its cookie.
#[cfg_attr(test, utoipa::path(delete, path = "/session", responses((status = 204))))]
pub(super) async fn end(stranger: Stranger, headers: HeaderMap) -> (StatusCode, SetCookies) {
    let Stranger { api, login, .. } = stranger;
    let cookie = Cookie::Session.read(&headers, api.node.info());
    api.node.log_logout(&login, cookie.as_ref()).await;
    replace(&*api.node, &login, &headers, (&Secret::default(), 0))
}

/// Sets the session of a browser, and ends the renewal of an earlier sign-on.
fn replace(
    node: &dyn Node,
    login: &HttpLogin,
    headers: &HeaderMap,
    (value, ends_ms): (&Secret, i64),
) -> (StatusCode, SetCookies) {
    let writer = CookieWriter {
        node,
        is_secure: login.is_encrypted,
    };
    let mut cookies = vec![writer.set(Cookie::Session, value, ends_ms)];
    if Cookie::Renewal.read(headers, node.info()).is_some() {
        cookies.push(writer.delete(Cookie::Renewal));
    }
    (StatusCode::NO_CONTENT, AppendHeaders(cookies))
}

/// The error for a refused login. That for a token names the cause.
pub(super) async fn explain(
    node: &dyn Node,
    refusal: Refusal,
    shown: Option<Credentials>,
) -> ApiError {
    if let (Refusal::WrongToken, Some(Credentials::Token(token))) = (refusal, shown)
        && let Some(cause) = node.token_problem(&token).await
    {
        return ApiError::from(refusal).with_message(cause);
    }
    refusal.into()
}
