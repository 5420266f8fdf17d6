//! The lines of the audit log that no broker writes: refusals of this port, and records that users of the API write. Brokers log
//! all other changes, because the API reaches them as a client that acts for its user.

use std::net::IpAddr;

use axum::http::{Method, Uri};

use super::error::{ApiError, Result};
use crate::node::Node;

/// Most characters of a path or a method in a line.
const MAX_LOGGED_CHARS: usize = 300;

/// The principal of a request without a login.
pub(super) const ANONYMOUS: &str = "User:ANONYMOUS";

/// A request, as the audit log names it.
pub(super) struct Audited {
    pub(super) host: IpAddr,
    method: Method,
    /// Requests of the console have only the part after `/api/v1`.
    uri: Uri,
}

impl Audited {
    pub(super) fn new(host: IpAddr, method: &Method, uri: &Uri) -> Self {
        let (method, uri) = (method.clone(), uri.clone());
        Self { host, method, uri }
    }

    /// Whether the page sends this request to find out whether it needs a login.
    pub(super) fn is_probe(&self) -> bool {
        self.method == Method::GET && self.uri.path() == "/session"
    }

    /// Logs that the port refuses the request, and returns the error.
    pub(super) fn refuse(
        &self,
        node: &dyn Node,
        principal: Option<&str>,
        error: ApiError,
    ) -> ApiError {
        self.log_refusal(node, principal, "/api/v1", error.code());
        error
    }

    /// Logs that the port refuses the request, whose path is below `root`. The line has no query, which may be secret.
    pub(super) fn log_refusal(
        &self,
        node: &dyn Node,
        principal: Option<&str>,
        root: &str,
        reason: &str,
    ) {
        if node.is_refusal_line_due() {
            let cut = |text: &str| text.chars().take(MAX_LOGGED_CHARS).collect::<String>();
            let (method, path) = (cut(self.method.as_str()), cut(self.uri.path()));
            let request = format!("{method} {root}{path}");
            let principal = principal.unwrap_or(ANONYMOUS).escape_debug();
            tracing::warn!(target: "audit", event = "request_refused", %principal, host = %self.host, request = %request.escape_debug(), reason, "the REST API refused a request");
        }
    }

    /// Logs that a user wrote records, unless they were refused.
    pub(super) fn log_records<T>(
        &self,
        caller: &dlog_security::Caller,
        (topic, records): (&str, usize),
        result: &Result<T>,
    ) {
        let result = match result {
            Ok(_) => "done",
            Err(error) if error.is_refusal() => return,
            Err(_) => "unknown",
        };
        let (principal, person) = (caller.principal().to_string(), caller.profile().person());
        let (principal, topic) = (principal.escape_debug(), topic.escape_debug());
        tracing::info!(target: "audit", event = "records_written", %principal, person, host = %self.host, %topic, records, result, "records were written through the REST API");
    }
}
