//! The forms that all requests and answers share: 64-bit numbers, pages of lists, and the readers of requests.

use std::fmt;
use std::pin::Pin;
use std::time::Duration;

use axum::body::HttpBody as _;
use axum::extract::{FromRequest, FromRequestParts, Path, Query, Request};
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use dlog_env::transfer::{self, Transfer};
use serde::de::{self, DeserializeOwned};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::error::{ApiError, Result};

/// Size limit of a request's body. A record of 1 MiB takes twice that as hex.
const MAX_BODY_BYTES: usize = 4 << 20;

/// Time limit for the pauses in the body of a request.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// Size limit of a text that becomes a string of Kafka's protocol.
const MAX_NAME_BYTES: usize = i16::MAX as usize;

/// A 64-bit integer as a string, because JavaScript rounds such numbers. Requests may also use a JSON number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(value_type = String, pattern = "^-?[0-9]{1,19}$"))]
pub(super) struct Long(pub(super) i64);

impl From<u64> for Long {
    fn from(number: u64) -> Self {
        Self(i64::try_from(number).unwrap_or(i64::MAX))
    }
}

impl Serialize for Long {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for Long {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(LongVisitor)
    }
}

struct LongVisitor;

impl de::Visitor<'_> for LongVisitor {
    type Value = Long;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a 64-bit integer")
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<Long, E> {
        Ok(Long(number))
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<Long, E> {
        let wrong = |_| E::invalid_value(de::Unexpected::Unsigned(number), &self);
        i64::try_from(number).map(Long).map_err(wrong)
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Long, E> {
        let wrong = |_| E::invalid_value(de::Unexpected::Str(text), &self);
        text.trim().parse().map(Long).map_err(wrong)
    }
}

/// The position of a response's rows in the whole list.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct Page {
    /// Number of rows in the whole list.
    total: usize,
    /// The value of `after` for the next rows; null at the end of the list.
    next: Option<usize>,
}

impl Page {
    /// Cuts one page out of a list. `after` is the number of rows to skip.
    pub(super) fn cut<T>(
        mut rows: Vec<T>,
        after: Option<usize>,
        limit: Option<usize>,
        max_rows: usize,
    ) -> (Vec<T>, Self) {
        let total = rows.len();
        let start = after.unwrap_or(0).min(total);
        let end = total.min(start + limit.unwrap_or(max_rows).min(max_rows));
        rows.truncate(end);
        rows.drain(..start);
        let next = (end < total).then_some(end);
        (rows, Self { total, next })
    }
}

/// A function that says whether a name contains the filter of a list. Case does not matter.
pub(super) fn name_filter(filter: Option<&str>) -> impl Fn(&str) -> bool + use<> {
    let filter = filter.unwrap_or_default().trim().to_lowercase();
    move |name| filter.is_empty() || name.to_lowercase().contains(&filter)
}

/// Checks that a name fits into a request of Kafka's protocol.
pub(super) fn check_name(what: &str, name: &str) -> Result<()> {
    match name.len() <= MAX_NAME_BYTES {
        true => Ok(()),
        false => Err(ApiError::invalid(format!(
            "{what} has more than {MAX_NAME_BYTES} bytes"
        ))),
    }
}

/// Checks the length of a list in a request.
pub(super) fn check_count(what: &str, count: usize, limit: usize) -> Result<()> {
    match count <= limit {
        true => Ok(()),
        false => Err(ApiError::invalid(format!(
            "the request has {count} {what}, and the limit is {limit}"
        ))),
    }
}

/// The JSON body of a request.
pub(super) struct Body<T>(pub(super) T);

impl<S: Sync, T: DeserializeOwned> FromRequest<S> for Body<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> Result<Self> {
        // A foreign page can send forms and plain text without asking the server first, but no JSON.
        let kind = request.headers().get(header::CONTENT_TYPE);
        let kind = kind.and_then(|kind| kind.to_str().ok()?.split(';').next());
        if !kind.is_some_and(|kind| kind.trim().eq_ignore_ascii_case("application/json")) {
            let help = "Send the header Content-Type: application/json.";
            let status = StatusCode::UNSUPPORTED_MEDIA_TYPE;
            return Err(ApiError::new(
                status,
                "not_json",
                "the body must be JSON",
                help,
            ));
        }
        let reading = receive(request.into_body());
        let Ok(Some(bytes)) = transfer::timeout(BODY_TIMEOUT, reading).await else {
            let (mib, seconds) = (MAX_BODY_BYTES >> 20, BODY_TIMEOUT.as_secs());
            return Err(ApiError::invalid(format!(
                "the request body must be at most {mib} MiB, and must not stall for more than {seconds} s"
            )));
        };
        let bytes = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&bytes);
        serde_json::from_slice(bytes)
            .map(Self)
            .map_err(ApiError::invalid)
    }
}

/// Receives a body. `None` if it breaks off or is too large.
async fn receive(mut body: axum::body::Body) -> Option<Vec<u8>> {
    let (mut bytes, mut transfer) = (Vec::new(), Transfer::default());
    while let Some(frame) = std::future::poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
        let data = frame.ok()?.into_data().unwrap_or_default();
        if bytes.len() + data.len() > MAX_BODY_BYTES {
            return None;
        }
        transfer.report(data.len());
        bytes.extend_from_slice(&data);
    }
    Some(bytes)
}

/// The query parameters of a request.
pub(super) struct Params<T>(pub(super) T);

impl<S: Sync, T: DeserializeOwned> FromRequestParts<S> for Params<T> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self> {
        let query = Query::try_from_uri(&parts.uri);
        query
            .map(|query| Self(query.0))
            .map_err(|error| ApiError::invalid(error.body_text()))
    }
}

/// The variable parts of a request's path.
pub(super) struct InPath<T>(pub(super) T);

impl<S: Send + Sync, T: DeserializeOwned + Send> FromRequestParts<S> for InPath<T> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self> {
        let path = Path::from_request_parts(parts, state).await;
        path.map(|path| Self(path.0))
            .map_err(|error| ApiError::invalid(error.body_text()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_number_keeps_all_digits() {
        let text = "\"9007199254740993\"";
        let long: Long = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string(&long).unwrap(), text);
        assert_eq!(
            serde_json::from_str::<Long>("9007199254740993").unwrap(),
            long
        );
        for wrong in ["1.5", "\"x\"", "9223372036854775808", "null"] {
            assert!(serde_json::from_str::<Long>(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn pages_cover_the_list_once() {
        let cut = |after, limit| {
            let (rows, page) = Page::cut(vec![0, 1, 2, 3, 4], after, limit, 3);
            (rows, page.next)
        };
        assert_eq!(cut(None, Some(usize::MAX)), (vec![0, 1, 2], Some(3)));
        assert_eq!(cut(Some(3), None), (vec![3, 4], None));
        assert_eq!(cut(Some(usize::MAX), Some(1)), (vec![], None));
    }
}
