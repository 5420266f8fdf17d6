//! The cookies of the console. *No script can read them.*
//!
//! They have no `Path`, so browsers send them to the folder of the request that set them, also behind a proxy. All such requests
//! are directly below `/api/v1`.

use axum::http::{HeaderMap, HeaderName, header};
use axum::response::AppendHeaders;
use dlog_security::Secret;

use crate::node::{Node, NodeInfo};

/// The headers that set and delete cookies.
pub(super) type SetCookies = AppendHeaders<Vec<(HeaderName, String)>>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cookie {
    Session,
    /// Renews the session of a sign-on.
    Renewal,
    /// A random value that ties a sign-on to the browser that began it.
    Browser,
}

impl Cookie {
    /// Browsers share cookies between the ports of a host, so each cluster has its own names.
    fn name(self, node: &NodeInfo) -> String {
        let is_allowed = |c: &char| c.is_ascii_alphanumeric() || ['-', '_'].contains(c);
        let cluster: String = node.cluster_id.chars().filter(is_allowed).collect();
        let ending = match self {
            Self::Session => "",
            Self::Renewal => ".renewal",
            Self::Browser => ".browser",
        };
        format!("dlog-{cluster}{ending}")
    }

    /// The value in a request.
    pub(super) fn read(self, headers: &HeaderMap, node: &NodeInfo) -> Option<Secret> {
        let prefix = self.name(node) + "=";
        // The cookies of other programs on this host need not be ASCII.
        let lines = headers.get_all(header::COOKIE).iter();
        let mut cookies = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
        let value =
            cookies.find_map(|cookie| cookie.trim_ascii().strip_prefix(prefix.as_bytes()))?;
        Some(Secret::new(value.to_vec()))
    }
}

/// Writes the cookies of one answer.
pub(super) struct CookieWriter<'a> {
    pub(super) node: &'a dyn Node,
    /// Whether the browser uses TLS.
    pub(super) is_secure: bool,
}

impl CookieWriter<'_> {
    pub(super) fn set(&self, cookie: Cookie, value: &Secret, ends_ms: i64) -> (HeaderName, String) {
        let (name, value) = (
            cookie.name(self.node.info()),
            String::from_utf8_lossy(value.expose()),
        );
        let seconds = (ends_ms - self.node.now_ms()).max(0) / 1000;
        // A browser comes back from the provider's site, and sends no strict cookie then.
        let site = if cookie == Cookie::Browser {
            "Lax"
        } else {
            "Strict"
        };
        let secure = if self.is_secure { "; Secure" } else { "" };
        (
            header::SET_COOKIE,
            format!("{name}={value}; Max-Age={seconds}; HttpOnly; SameSite={site}{secure}"),
        )
    }

    pub(super) fn delete(&self, cookie: Cookie) -> (HeaderName, String) {
        self.set(cookie, &Secret::default(), 0)
    }
}
