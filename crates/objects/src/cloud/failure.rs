//! Turns errors of `object_store` into one short sentence without secrets.
//!
//! The library has the status and the body of an answer only in the text of its error. That text also has the URL of the request,
//! which may contain a signature, and the body may repeat a token. So only known parts of it are used.

use std::error::Error;

use crate::error::{ErrorKind, Failure};

/// Longest part of a store's message that is kept, in characters.
const MAX_MESSAGE_CHARS: usize = 200;

/// The text before the status in errors of the library.
const BEFORE_STATUS: &str = "status code: ";

/// The text of rustls for a certificate that it refuses.
const BAD_CERTIFICATE: &str = "invalid peer certificate";

/// The failure of a read or a list. It is `NotFound` only if the store itself says that the object does not exist.
pub(super) fn failure(error: &object_store::Error) -> Failure {
    of_answer(&error.to_string()).unwrap_or_else(|| {
        let cause = without_queries(&root_cause(error));
        if cause.contains(BAD_CERTIFICATE) {
            Failure::new(ErrorKind::Certificate, cause)
        } else {
            Failure::new(ErrorKind::Unavailable, cause)
        }
    })
}

/// The failure of a *create*, or of a *replace*.
pub(super) fn write_failure(error: &object_store::Error, is_replace: bool) -> Failure {
    let failure = failure(error);
    match (failure.kind, status(&error.to_string())) {
        (ErrorKind::NotFound, _) if is_replace => Failure::conflict(),
        (ErrorKind::NotFound, _) => Failure::new(ErrorKind::Unavailable, failure.detail),
        (ErrorKind::Unavailable, Some(304 | 409 | 412)) => Failure::conflict(),
        _ => failure,
    }
}

/// The failure of a deletion. Azure answers it within a batch, of whose parts the library keeps only the status line.
pub(super) fn delete_failure(error: &object_store::Error) -> Failure {
    let text = error.to_string();
    match (error, status(&text)) {
        (object_store::Error::NotFound { .. }, None) if text.contains("container does not") => {
            Failure::new(ErrorKind::NoBucket, "the container does not exist")
        }
        (object_store::Error::NotFound { .. }, None) => Failure::not_found(),
        _ => failure(error),
    }
}

/// Whether a header may be the reason why the store has refused a request.
pub(super) fn is_bad_request(error: &object_store::Error) -> bool {
    matches!(status(&error.to_string()), Some(400 | 501))
        && failure(error).kind == ErrorKind::Unavailable
}

/// Whether a range begins behind the end of its object.
pub(super) fn is_beyond_end(error: &object_store::Error) -> bool {
    status(&error.to_string()) == Some(416)
}

fn status(text: &str) -> Option<u16> {
    text.split_once(BEFORE_STATUS)?.1.get(..3)?.parse().ok()
}

fn element<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = text.split_once(&format!("<{name}>"))?;
    rest.split(['<', '\n', '\r']).next()
}

/// The failure in an answer of the store.
fn of_answer(text: &str) -> Option<Failure> {
    let (status, code) = (status(text)?, element(text, "Code").unwrap_or_default());
    let said = [code, element(text, "Message").unwrap_or_default()].join(" ");
    let kind = match (status, code) {
        (_, "NoSuchBucket" | "ContainerNotFound") => ErrorKind::NoBucket,
        (_, "RequestTimeTooSkewed") => ErrorKind::WrongClock,
        (404, "NoSuchKey" | "BlobNotFound") => ErrorKind::NotFound,
        (404, "") => {
            let detail =
                "the response is a 404 without an object storage error code, perhaps from a proxy";
            return Some(Failure::new(ErrorKind::Unavailable, detail));
        }
        (429 | 503, _) => ErrorKind::SlowDown,
        _ if status == 507 || is_about_room(&said) => ErrorKind::Full,
        (_, "BlobImmutableDueToPolicy" | "BlobImmutableDueToLegalHold") => ErrorKind::ReadOnly,
        (405, _) if !text.contains("performing GET") => ErrorKind::ReadOnly,
        (401 | 403, _) | (_, "ExpiredToken" | "InvalidToken") => ErrorKind::Denied,
        _ => ErrorKind::Unavailable,
    };
    let said: String = said
        .chars()
        .filter(|letter| !letter.is_control())
        .take(MAX_MESSAGE_CHARS)
        .collect();
    let detail = format!("the object store returned {status} {said}");
    Some(Failure::new(kind, detail.trim_end_matches(['.', ' '])))
}

/// S3 itself has no quotas, so each store has its own code: `QuotaExceeded` in Ceph, `XMinioAdminBucketQuotaExceeded` in MinIO.
fn is_about_room(said: &str) -> bool {
    let said = said.to_ascii_lowercase();
    said.contains("quota") || said.contains("storagefull")
}

fn root_cause(mut error: &dyn Error) -> String {
    while let Some(cause) = error.source() {
        error = cause;
    }
    error.to_string()
}

fn without_queries(text: &str) -> String {
    let words = text
        .split_whitespace()
        .filter_map(|word| word.split('?').next());
    words.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_keeps_its_code_and_loses_its_secrets() {
        let text = "Error performing PUT http://host/a?sig=SECRET - Server returned non-2xx status code: 400 Bad Request: \
            <Error><Code>ExpiredToken</Code><Message>The token has expired.</Message><Token-0>SECRET</Token-0></Error>";
        let expected = Failure::new(
            ErrorKind::Denied,
            "the object store returned 400 ExpiredToken The token has expired",
        );
        assert_eq!(of_answer(text), Some(expected));
        assert_eq!(
            without_queries("no route to http://host/a?sig=SECRET today"),
            "no route to http://host/a today"
        );
    }
}
