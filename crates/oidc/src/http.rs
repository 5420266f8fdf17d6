//! Requests to the provider, with their retries.
//!
//! Requests with a single-use grant are retried too. If the provider had accepted the first attempt, it refuses the second one, and
//! the result is the same as without a retry.

use std::path::Path;
use std::time::Duration;

use dlog_env::https::{DownloadError, client_builder, read_body};
use dlog_security::Secret;
use dlog_security::url::{check_private, is_loopback};
use reqwest::header::{ACCEPT, CONTENT_TYPE, RETRY_AFTER};
use reqwest::{Client, RequestBuilder, StatusCode};
use serde_json::{Map, Value};
use tokio::time::{Instant, sleep, timeout};

use crate::error::{Error, Result, quoted};
use crate::grant::ClientAuth;
use crate::retry::RetryPolicy;

/// Largest answer.
const MAX_BYTES: u64 = 1 << 20;

/// The fields of a form whose values an error may repeat.
const PUBLIC_FIELDS: [&str; 6] = [
    "audience",
    "client_id",
    "code_challenge_method",
    "grant_type",
    "redirect_uri",
    "scope",
];

const AUTHORITY_ADVICE: &str = "; specify its CA certificate with dlog.oauthbearer.jwks.ca.file on a node, --issuer-ca of dlog login, or https.ca.location in a client file";

pub(crate) type Object = Map<String, Value>;

/// A field of an object, if it is a text that is not empty.
pub(crate) fn text<'a>(object: &'a Object, name: &str) -> Option<&'a str> {
    object.get(name)?.as_str().filter(|it| !it.is_empty())
}

/// A field with a number of seconds, without its fraction. Some providers send it as a text.
pub(crate) fn seconds(object: &Object, name: &str) -> Option<Duration> {
    let number = object
        .get(name)?
        .as_f64()
        .or_else(|| text(object, name)?.parse().ok())?;
    // The cast saturates.
    (number >= 0.0).then(|| Duration::from_secs((number as u32).into()))
}

/// A secret as the value of a form or a header.
pub(crate) fn exposed(secret: &Secret) -> &str {
    str::from_utf8(secret.expose()).unwrap_or_default()
}

/// The connections to one provider.
#[derive(Clone, Debug)]
pub(crate) struct Http {
    client: Client,
    policy: RetryPolicy,
}

/// A complete response.
struct Received {
    status: StatusCode,
    /// Zero unless the header `retry-after` has a number of seconds.
    retry_after: Duration,
    body: Vec<u8>,
}

impl Http {
    /// Prepares requests to the provider of a URL. `authorities` replace those of the operating system. This call reads files.
    pub(crate) fn new(url: &str, authorities: Option<&Path>, policy: RetryPolicy) -> Result<Self> {
        check_private(url).map_err(|error| {
            Error::invalid(format!(
                "the address of the identity provider is refused: {error}"
            ))
        })?;
        let built = client_builder(authorities).and_then(|builder| {
            // A proxy would read a request without TLS.
            let mut builder = if is_loopback(url) {
                builder.no_proxy()
            } else {
                builder.https_only(true)
            };
            if let Some(limit) = policy.connect_timeout {
                builder = builder.connect_timeout(limit);
            }
            // Requests are rare, and one that fails on an old connection cannot be repeated.
            Ok(builder.pool_max_idle_per_host(0).build()?)
        });
        built
            .map(|client| Self { client, policy })
            .map_err(|error| Error::invalid(error.to_string()))
    }

    /// The same connections, with a single attempt for each request.
    pub(crate) fn without_retries(&self) -> Self {
        Self {
            client: self.client.clone(),
            policy: self.policy.without_retries(),
        }
    }

    pub(crate) async fn get(&self, url: &str) -> Result<Object> {
        object(url, &self.send(url, self.client.get(url), &[]).await?)
    }

    /// Returns the body of a resource that needs an access token. It may be JSON or a JWT.
    pub(crate) async fn get_protected(&self, url: &str, token: &Secret) -> Result<Vec<u8>> {
        let token = exposed(token);
        let request = self.client.get(url).bearer_auth(token);
        self.send(url, request, &[token]).await
    }

    /// Sends a form. Fields without a value are left out.
    pub(crate) async fn post(
        &self,
        url: &str,
        client: &ClientAuth,
        fields: &[(&str, &str)],
    ) -> Result<Object> {
        let (mut request, mut fields, mut secrets) =
            (self.client.post(url), fields.to_vec(), Vec::new());
        match client {
            ClientAuth::Basic { id, secret } => {
                request = request.basic_auth(id, Some(exposed(secret)));
                secrets.push(exposed(secret));
            }
            ClientAuth::Form { id, secret } => {
                fields.push(("client_id", id));
                fields.extend(secret.as_ref().map(|it| ("client_secret", exposed(it))));
            }
        }
        fields.retain(|(_, value)| !value.is_empty());
        let private = fields
            .iter()
            .filter(|(name, _)| !PUBLIC_FIELDS.contains(name));
        secrets.extend(private.map(|(_, value)| *value));
        let body = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(fields)
            .finish();
        let request = request.header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        object(url, &self.send(url, request.body(body), &secrets).await?)
    }

    /// Returns the body of a successful response. Errors omit the `secrets`.
    async fn send(&self, url: &str, request: RequestBuilder, secrets: &[&str]) -> Result<Vec<u8>> {
        let request = request.header(ACCEPT, "application/json");
        let (began, mut retries) = (Instant::now(), 0);
        let received = loop {
            // Only an invalid request cannot be copied. Sending it returns the reason.
            let Some(copy) = request.try_clone() else {
                break self.receive(request).await;
            };
            let received = self.receive(copy).await;
            let pause = retry_after(&received)
                .and_then(|least| self.policy.pause(retries, began.elapsed(), least));
            match pause {
                Some(pause) => sleep(pause).await,
                None => break received,
            }
            retries += 1;
        };
        let Received { status, body, .. } = received.map_err(|error| {
            let mut reason = error.to_string();
            if reason.contains("UnknownIssuer") {
                reason.push_str(AUTHORITY_ADVICE);
            }
            unavailable(url, reason)
        })?;
        if !is_temporary(status)
            && status != StatusCode::NOT_FOUND
            && let Some(refusal) = refusal(&body, secrets)
        {
            return Err(refusal);
        }
        if !status.is_success() {
            return Err(unavailable(url, DownloadError::Status(status).to_string()));
        }
        Ok(body)
    }

    async fn receive(&self, request: RequestBuilder) -> Result<Received, DownloadError> {
        let receiving = async {
            let response = request.send().await?;
            let header = response.headers().get(RETRY_AFTER);
            let wait_s = header.and_then(|it| it.to_str().ok()?.parse().ok());
            Ok(Received {
                status: response.status(),
                retry_after: Duration::from_secs(wait_s.unwrap_or(0)),
                body: read_body(response, MAX_BYTES).await?,
            })
        };
        let limit = self.policy.attempt_timeout();
        timeout(limit, receiving).await.unwrap_or_else(|_| {
            let reason = format!("no complete response arrived within {limit:?}");
            Err(DownloadError::Request(reason))
        })
    }
}

fn is_temporary(status: StatusCode) -> bool {
    status.is_server_error()
        || [StatusCode::REQUEST_TIMEOUT, StatusCode::TOO_MANY_REQUESTS].contains(&status)
}

/// The shortest pause before a retry, or `None` if a retry cannot help.
fn retry_after(received: &Result<Received, DownloadError>) -> Option<Duration> {
    match received {
        Ok(response) => is_temporary(response.status).then_some(response.retry_after),
        Err(DownloadError::Request(reason)) if !reason.contains("certificate") => {
            Some(Duration::ZERO)
        }
        Err(_) => None,
    }
}

/// The OAuth error in a body, if it has one.
fn refusal(body: &[u8], secrets: &[&str]) -> Option<Error> {
    let object = serde_json::from_slice::<Object>(body).ok()?;
    let words = text(&object, "error_description").unwrap_or_default();
    let hide = |words: String, secret: &&str| words.replace(secret, "[hidden]");
    let words = secrets.iter().fold(words.to_owned(), hide);
    Some(Error::refused(text(&object, "error")?, &words))
}

fn object(url: &str, body: &[u8]) -> Result<Object> {
    if body.is_empty() {
        return Ok(Object::new());
    }
    // The errors of the parser may quote the response.
    serde_json::from_slice(body)
        .map_err(|_| unavailable(url, "the response is not a JSON object".to_owned()))
}

fn unavailable(url: &str, reason: String) -> Error {
    let url = quoted(url);
    Error::Unavailable { url, reason }
}
