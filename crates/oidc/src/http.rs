//! Requests to the provider. Each answer is a JSON object.

use std::path::Path;
use std::time::Duration;

use dlog_env::https::{DownloadError, client_builder, read_body};
use dlog_security::Secret;
use dlog_security::url::{check_private, is_loopback};
use reqwest::header::{ACCEPT, CONTENT_TYPE};
use reqwest::{Client, RequestBuilder, StatusCode};
use serde_json::{Map, Value};

use crate::error::{Error, Result, quoted};
use crate::grant::ClientAuth;

/// Largest answer.
const MAX_BYTES: u64 = 1 << 20;

/// Time limit of a request, up to the last byte of its answer.
const TIME_LIMIT: Duration = Duration::from_secs(5);

/// The fields of a form whose values an error may repeat.
const PUBLIC_FIELDS: [&str; 4] = ["client_id", "grant_type", "redirect_uri", "scope"];

const AUTHORITY_ADVICE: &str = "; specify its CA certificate with dlog.oauthbearer.jwks.ca.file on a node, --issuer-ca of dlog login, or https.ca.location in a client file";

pub(crate) type Object = Map<String, Value>;

/// A field of an object, if it is a text that is not empty.
pub(crate) fn text<'a>(object: &'a Object, name: &str) -> Option<&'a str> {
    object.get(name)?.as_str().filter(|it| !it.is_empty())
}

/// A field with a number of seconds. Some providers send it as a text.
pub(crate) fn seconds(object: &Object, name: &str) -> Option<Duration> {
    let number = object
        .get(name)?
        .as_u64()
        .or_else(|| text(object, name)?.parse().ok())?;
    Some(Duration::from_secs(number.min(u32::MAX.into())))
}

/// A secret as the value of a form or a header.
pub(crate) fn exposed(secret: &Secret) -> &str {
    str::from_utf8(secret.expose()).unwrap_or_default()
}

/// The connections to one provider.
#[derive(Debug)]
pub(crate) struct Http(Client);

impl Http {
    /// Prepares requests to the provider of a URL. `authorities` replace those of the operating system. This call reads files.
    pub(crate) fn new(url: &str, authorities: Option<&Path>) -> Result<Self> {
        check_private(url).map_err(|error| {
            Error::invalid(format!(
                "the address of the identity provider is refused: {error}"
            ))
        })?;
        let built = client_builder(authorities).and_then(|builder| {
            // A proxy would read a request without TLS.
            let builder = if is_loopback(url) {
                builder.no_proxy()
            } else {
                builder.https_only(true)
            };
            // Requests are rare, and one that fails on an old connection cannot be repeated.
            Ok(builder.pool_max_idle_per_host(0).build()?)
        });
        built
            .map(Self)
            .map_err(|error| Error::invalid(error.to_string()))
    }

    pub(crate) async fn get(&self, url: &str, token: Option<&Secret>) -> Result<Object> {
        match token.map(exposed) {
            Some(token) => send(url, self.0.get(url).bearer_auth(token), &[token]).await,
            None => send(url, self.0.get(url), &[]).await,
        }
    }

    /// Sends a form. Fields without a value are left out.
    pub(crate) async fn post(
        &self,
        url: &str,
        client: &ClientAuth,
        fields: &[(&str, &str)],
    ) -> Result<Object> {
        let (mut request, mut fields, mut secrets) =
            (self.0.post(url), fields.to_vec(), Vec::new());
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
        send(url, request.body(body), &secrets).await
    }
}

async fn send(url: &str, request: RequestBuilder, secrets: &[&str]) -> Result<Object> {
    let failed = |reason: String| Error::Unavailable {
        url: quoted(url),
        reason,
    };
    let receiving = async {
        let response = request.header(ACCEPT, "application/json").send().await?;
        Ok::<_, DownloadError>((response.status(), read_body(response, MAX_BYTES).await?))
    };
    let received = tokio::time::timeout(TIME_LIMIT, receiving).await;
    let received = received.map_err(|_| {
        failed(format!(
            "no complete response arrived within {TIME_LIMIT:?}"
        ))
    })?;
    let (status, body) = received.map_err(|error| {
        let reason = error.to_string();
        let advice = if reason.contains("UnknownIssuer") {
            AUTHORITY_ADVICE
        } else {
            ""
        };
        failed(reason + advice)
    })?;
    // The errors of the parser may quote the answer.
    let object = serde_json::from_slice::<Object>(&body).ok();
    let is_temporary = status.is_server_error()
        || [StatusCode::TOO_MANY_REQUESTS, StatusCode::NOT_FOUND].contains(&status);
    if let Some(object) = object.as_ref().filter(|_| !is_temporary)
        && let Some(code) = text(object, "error")
    {
        let words = text(object, "error_description")
            .unwrap_or_default()
            .to_owned();
        let words = secrets
            .iter()
            .fold(words, |words, secret| words.replace(secret, "[hidden]"));
        return Err(Error::refused(code, &words));
    }
    match object {
        _ if !status.is_success() => Err(failed(DownloadError::Status(status).to_string())),
        Some(object) => Ok(object),
        None if body.is_empty() => Ok(Object::new()),
        None => Err(failed("the response is not a JSON object".to_owned())),
    }
}
