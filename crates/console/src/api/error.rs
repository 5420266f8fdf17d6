//! The errors of the API. Each has a code for programs, a message, and a way out.

use std::fmt::Display;

use axum::Json;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use dlog_client::{ClientError, LeaseError, Throttle};
use dlog_security::http::Refusal;
use kafka_protocol::ResponseError;
use serde::Serialize;

use super::wire::Long;

pub(super) type Result<T, E = ApiError> = std::result::Result<T, E>;

const CORRECT_IT: &str = "Correct the request and send it again.";
const ASK_FOR_RIGHT: &str = "An administrator can grant the permission with dlog acl add.";

/// A request has failed.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct ApiError {
    #[serde(skip)]
    status: StatusCode,
    /// The kind of the error, such as `not_found`. After `uncertain`, a change may or may not have been made.
    error: &'static str,
    /// What went wrong.
    message: String,
    /// How to resolve the error.
    help: &'static str,
    /// The startup progress, if the error is `starting`.
    #[serde(skip_serializing_if = "Option::is_none")]
    progress: Option<Progress>,
    /// The exceeded quota, such as `producer_byte_rate`. The header `Retry-After` contains the seconds to wait.
    #[serde(skip_serializing_if = "Option::is_none")]
    quota: Option<&'static str>,
    #[serde(skip)]
    retry_after_s: u32,
}

/// The progress of a start, in partitions.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Progress {
    opened: Long,
    remaining: Long,
}

impl ApiError {
    pub(super) fn new(
        status: StatusCode,
        error: &'static str,
        message: impl Display,
        help: &'static str,
    ) -> Self {
        Self {
            status,
            error,
            message: message.to_string(),
            help,
            progress: None,
            quota: None,
            retry_after_s: 1,
        }
    }

    /// The kind of the error, such as `not_found`.
    pub(super) fn code(&self) -> &'static str {
        self.error
    }

    pub(super) fn with_message(self, message: String) -> Self {
        Self { message, ..self }
    }

    /// Reports the quota that caused the error, if there is one.
    pub(super) fn with_throttle(self, throttle: Option<Throttle>) -> Self {
        let Some(throttle) = throttle else {
            return self;
        };
        Self {
            status: StatusCode::TOO_MANY_REQUESTS,
            quota: Some(throttle.quota.name()),
            retry_after_s: u32::try_from(throttle.retry_after.as_secs()).unwrap_or(u32::MAX),
            ..self
        }
    }

    pub(super) fn into_message(self) -> String {
        self.message
    }

    /// Whether the request was refused, as opposed to a failure of the cluster.
    pub(super) fn is_refusal(&self) -> bool {
        self.status.is_client_error() && self.error != "uncertain"
    }

    pub(super) fn invalid(message: impl Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "invalid", message, CORRECT_IT)
    }

    pub(super) fn forbidden(message: impl Display) -> Self {
        Self::new(StatusCode::FORBIDDEN, "forbidden", message, ASK_FOR_RIGHT)
    }

    pub(super) fn not_found(message: impl Display, help: &'static str) -> Self {
        Self::new(StatusCode::NOT_FOUND, "not_found", message, help)
    }

    /// The values that a change expects are no longer the current ones.
    pub(super) fn changed(message: impl Display) -> Self {
        let help = "Nothing was changed. Check the current values, and try again.";
        Self::new(StatusCode::CONFLICT, "changed", message, help)
    }

    pub(super) fn has_members(count: usize) -> Self {
        let help = "Nothing was changed. Stop the consumers of the group first.";
        Self::new(
            StatusCode::CONFLICT,
            "has_members",
            format!("the group has members ({count} active)"),
            help,
        )
    }

    pub(super) fn busy(message: impl Display) -> Self {
        let status = StatusCode::TOO_MANY_REQUESTS;
        Self::new(status, "busy", message, "Try again in a second.")
    }

    pub(super) fn unavailable(message: impl Display) -> Self {
        let help = "Try again. The list of nodes shows whether one is down.";
        Self::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "unavailable",
            message,
            help,
        )
    }

    pub(super) fn uncertain(message: impl Display) -> Self {
        let help = "The change may have been made. Check the current state before you try again.";
        Self::new(StatusCode::GATEWAY_TIMEOUT, "uncertain", message, help)
    }

    pub(super) fn starting(progress: Option<(u64, u64)>) -> Self {
        let (status, help) = (
            StatusCode::SERVICE_UNAVAILABLE,
            "Wait, or see the log of the node.",
        );
        Self {
            progress: progress.map(|(opened, remaining)| Progress {
                opened: opened.into(),
                remaining: remaining.into(),
            }),
            ..Self::new(status, "starting", "this node is starting", help)
        }
    }

    /// The error of a change. Without a clear refusal, the change may have been made.
    pub(super) fn of_change(error: &ClientError) -> Self {
        let is_late = error.response_error() == Some(ResponseError::RequestTimedOut);
        match error {
            ClientError::Timeout { .. }
            | ClientError::Disconnected { .. }
            | ClientError::Uncertain { .. } => {
                Self::uncertain(error).with_throttle(error.throttle())
            }
            _ if is_late => Self::uncertain(error),
            _ => Self::of_read(error),
        }
    }

    /// The error of a request that changes nothing.
    pub(super) fn of_read(error: &ClientError) -> Self {
        use ResponseError as Code;
        let conflict = |code, help| Self::new(StatusCode::CONFLICT, code, error, help);
        match error.response_error() {
            Some(
                Code::TopicAuthorizationFailed
                | Code::GroupAuthorizationFailed
                | Code::ClusterAuthorizationFailed
                | Code::TransactionalIdAuthorizationFailed,
            ) => Self::forbidden(error),
            Some(
                Code::UnknownTopicOrPartition
                | Code::GroupIdNotFound
                | Code::ResourceNotFound
                | Code::TransactionalIdNotFound
                | Code::BrokerIdNotRegistered,
            ) => Self::not_found(error, "Check the name. It may have been deleted."),
            Some(Code::ThrottlingQuotaExceeded) => Self::new(
                StatusCode::TOO_MANY_REQUESTS,
                "quota",
                error,
                "Wait, or ask for a higher quota.",
            )
            .with_throttle(error.throttle()),
            Some(Code::TopicDeletionDisabled) => {
                conflict("protected", "An operator must first remove the safeguard.")
            }
            Some(Code::TopicAlreadyExists) => conflict("exists", "Choose another name."),
            Some(Code::NonEmptyGroup | Code::UnknownMemberId | Code::GroupSubscribedToTopic) => {
                conflict("has_members", "Stop the consumers of the group first.")
            }
            Some(_) if !error.is_retriable() => Self::invalid(error),
            None if matches!(error, ClientError::Usage(_)) => Self::invalid(error),
            _ => Self::unavailable(error),
        }
    }
}

impl From<LeaseError> for ApiError {
    fn from(error: LeaseError) -> Self {
        match error {
            LeaseError::Busy(_) => Self::busy(error),
            LeaseError::Connect(error) => Self::of_read(&error),
        }
    }
}

impl From<Refusal> for ApiError {
    fn from(refusal: Refusal) -> Self {
        let login = |error, help| Self::new(StatusCode::UNAUTHORIZED, error, refusal, help);
        match refusal {
            Refusal::NoLogin => login("no_login", "Log in."),
            Refusal::WrongPassword | Refusal::WrongToken | Refusal::WrongCertificate => {
                login("wrong_login", "Check the credentials and try again.")
            }
            Refusal::NoTls => {
                let help = "Or use a tunnel such as ssh -L 9644:127.0.0.1:9644 HOST.";
                Self::new(StatusCode::FORBIDDEN, "no_tls", refusal, help)
            }
            Refusal::Forbidden => Self::forbidden(refusal),
        }
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let added = match self.status {
            StatusCode::TOO_MANY_REQUESTS => {
                Some([(header::RETRY_AFTER, self.retry_after_s.into())])
            }
            // With `Basic`, browsers would ask for the password in a dialog of their own.
            StatusCode::UNAUTHORIZED => Some([(
                header::WWW_AUTHENTICATE,
                HeaderValue::from_static("Bearer realm=\"dlog\""),
            )]),
            _ => None,
        };
        (self.status, added, Json(self)).into_response()
    }
}
