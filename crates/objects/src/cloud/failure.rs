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

pub(super) fn failure(error: &object_store::Error) -> Failure {
    match error {
        object_store::Error::AlreadyExists { .. } | object_store::Error::Precondition { .. } => {
            Failure::conflict()
        }
        _ => match of_answer(&error.to_string()) {
            Some(failure) => failure,
            None if matches!(error, object_store::Error::NotFound { .. }) => Failure::not_found(),
            None => Failure::new(ErrorKind::Unavailable, without_queries(&root_cause(error))),
        },
    }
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
    let kind = match (status, code) {
        (_, "NoSuchBucket" | "ContainerNotFound") => ErrorKind::NoBucket,
        (_, "RequestTimeTooSkewed") => ErrorKind::WrongClock,
        (404, _) => return Some(Failure::not_found()),
        (401 | 403, _) | (_, "ExpiredToken" | "InvalidToken") => ErrorKind::Denied,
        (429 | 503, _) => ErrorKind::SlowDown,
        _ => ErrorKind::Unavailable,
    };
    let said = [code, element(text, "Message").unwrap_or_default()].join(" ");
    let said: String = said
        .chars()
        .filter(|letter| !letter.is_control())
        .take(MAX_MESSAGE_CHARS)
        .collect();
    let detail = format!("the store answers {status} {said}");
    Some(Failure::new(kind, detail.trim_end_matches(['.', ' '])))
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
            "the store answers 400 ExpiredToken The token has expired",
        );
        assert_eq!(of_answer(text), Some(expected));
        assert_eq!(
            without_queries("no route to http://host/a?sig=SECRET today"),
            "no route to http://host/a today"
        );
    }
}
