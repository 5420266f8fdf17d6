//! Logins of browsers, and the facts that each page needs about its node and its user.

use axum::Json;
use axum::http::{HeaderMap, HeaderName, StatusCode, header};
use dlog_security::Secret;
use dlog_security::acl::Resource;
use dlog_security::http::{HttpLogin, LoginForm};
use serde::{Deserialize, Serialize};

use super::caller::{Caller, Stranger};
use super::error::{ApiError, Result};
use super::nodes::address;
use super::now_ms;
use super::wire::Body;
use crate::node::NodeInfo;

/// Limit of logins in progress that begin a session. The broker limits the hashing of all passwords.
pub(super) const MAX_LOGINS: usize = 10;

/// The node behind the page, and its user.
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
    /// The user; null without a login.
    user: Option<String>,
    /// The operations that the user may not do on the cluster.
    missing_rights: Vec<&'static str>,
    /// Whether the user may create topics with some name.
    may_create_topics: bool,
    /// The partitions of a new topic that names no number.
    default_partitions: Option<i32>,
    /// The replicas of a new topic that names no number.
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
    let info = node.info();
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
        missing_rights: caller.missing_rights(Resource::CLUSTER),
        may_create_topics: caller.may_create_topics(),
    })
}

/// Logs in. The answer sets a cookie.
#[cfg_attr(test, utoipa::path(post, path = "/session", request_body = Login, responses((status = 204))))]
pub(super) async fn begin(stranger: Stranger, Body(given): Body<Login>) -> Result<SetCookie> {
    let Stranger { api, login, .. } = stranger;
    if !api.node.has_logins() {
        return Err(ApiError::invalid("this cluster has no logins"));
    }
    let form = match (given.user, given.password, given.token) {
        (Some(user), Some(password), None) => {
            let password = Secret::new(password.into_bytes());
            LoginForm::Password { user, password }
        }
        (None, None, Some(token)) => LoginForm::Token(Secret::new(token.into_bytes())),
        _ => {
            return Err(ApiError::invalid(
                "a login has user and password, or a token",
            ));
        }
    };
    let busy = |_| ApiError::busy(format!("{MAX_LOGINS} other logins are in progress"));
    let _place = api.logins.try_acquire().map_err(busy)?;
    let session = api.node.begin_session(&login, form).await?;
    let value = String::from_utf8_lossy(session.cookie.expose());
    let seconds = (session.ends_ms - now_ms()) / 1000;
    Ok(set_cookie(api.node.info(), &login, &value, seconds))
}

/// Logs out: the browser deletes its cookie.
#[cfg_attr(test, utoipa::path(delete, path = "/session", responses((status = 204))))]
pub(super) async fn end(stranger: Stranger, headers: HeaderMap) -> SetCookie {
    let Stranger { api, login, .. } = stranger;
    let cookie = cookie(&headers, api.node.info());
    api.node.log_logout(&login, cookie.as_ref()).await;
    set_cookie(api.node.info(), &login, "", 0)
}

type SetCookie = (StatusCode, [(HeaderName, String); 1]);

/// The cookie has no `Path`, so browsers send it to the folder of this request only, also behind a proxy.
fn set_cookie(node: &NodeInfo, login: &HttpLogin, value: &str, seconds: i64) -> SetCookie {
    let (name, secure) = (
        cookie_name(node),
        if login.is_encrypted { "; Secure" } else { "" },
    );
    let cookie = format!("{name}={value}; Max-Age={seconds}; HttpOnly; SameSite=Strict{secure}");
    (StatusCode::NO_CONTENT, [(header::SET_COOKIE, cookie)])
}

/// Browsers share cookies between the ports of a host, so each cluster has its own name.
fn cookie_name(node: &NodeInfo) -> String {
    let is_allowed = |c: &char| c.is_ascii_alphanumeric() || ['-', '_'].contains(c);
    "dlog-"
        .chars()
        .chain(node.cluster_id.chars().filter(is_allowed))
        .collect()
}

/// The session cookie of a request.
pub(super) fn cookie(headers: &HeaderMap, node: &NodeInfo) -> Option<Secret> {
    let prefix = cookie_name(node) + "=";
    // The cookies of other programs on this host need not be ASCII.
    let lines = headers.get_all(header::COOKIE).iter();
    let mut cookies = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    let value = cookies.find_map(|cookie| cookie.trim_ascii().strip_prefix(prefix.as_bytes()))?;
    Some(Secret::new(value.to_vec()))
}
