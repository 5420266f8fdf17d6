//! The HTTP client for the registry that `dlog schema import --from` reads. It sends only GET, and follows no redirects.

use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use dlog_cli_common::paths;
use dlog_env::https::client_builder;
use reqwest::{Client, StatusCode, Url};
use serde_json::Value;

/// The most bytes of a file to import, or of all answers of a registry.
pub const MAX_IMPORT_BYTES: u64 = 2 << 30;

/// The most entries that Confluent's registry returns for `GET /schemas` by default.
pub const PAGE_ENTRIES: usize = 1_000;

/// The longest wait for the next bytes of an answer. A whole answer has no time limit.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The pauses before the repetitions of a request that was throttled or interrupted.
const RETRY_PAUSES_MS: [u64; 6] = [100, 500, 2_000, 5_000, 15_000, 40_000];

/// The login at another registry.
#[derive(Args, Clone, Debug)]
pub struct SourceLogin {
    /// Credentials for --from. For Confluent Cloud (preview), use an API key and its secret.
    #[arg(
        long,
        value_name = "USER:PASSWORD",
        env = "SCHEMA_REGISTRY_USER_INFO",
        hide_env_values = true
    )]
    from_user: Option<String>,
    /// A bearer token for --from, instead of a user and password.
    #[arg(
        long,
        value_name = "TOKEN",
        env = "SCHEMA_REGISTRY_TOKEN",
        hide_env_values = true,
        conflicts_with = "from_user"
    )]
    from_token: Option<String>,
    /// A PEM file with the certificate authorities for --from; by default those of the system.
    #[arg(long, value_name = "FILE", value_parser = paths::parser(), conflicts_with = "file")]
    from_ca: Option<PathBuf>,
}

/// An answer with another status than 200.
#[derive(Debug, thiserror::Error)]
#[error("the registry returned {status}: {message:.300}")]
pub struct Refusal {
    pub status: StatusCode,
    message: String,
}

/// Another registry.
pub struct Source {
    client: Client,
    /// The URL without a final slash. It may have a password, so no message shows it.
    root: String,
    login: SourceLogin,
    received_bytes: AtomicU64,
}

impl Source {
    pub fn new(url: &str, login: &SourceLogin) -> Result<Self> {
        let is_root = |url: &Url| {
            ["http", "https"].contains(&url.scheme()) && url.query().or(url.fragment()).is_none()
        };
        let url = Url::parse(url).ok().filter(is_root);
        let url = url.context("--from needs the URL of a registry, such as http://HOST:8081")?;
        let mut parts = url.path().rsplit('/').filter(|part| !part.is_empty());
        ensure!(
            parts.nth(1) != Some("contexts"),
            "the URL names a context, whose settings would become the global ones here; remove /contexts/NAME from it to import all contexts"
        );
        ensure!(
            url.username().is_empty() || login.from_user.is_none() && login.from_token.is_none(),
            "credentials are given both in the URL and by --from-user, --from-token or their variable; remove one"
        );
        let client = client_builder(login.from_ca.as_deref())?;
        Ok(Self {
            client: client
                .connect_timeout(IDLE_TIMEOUT / 2)
                .read_timeout(IDLE_TIMEOUT)
                .build()?,
            root: url.as_str().trim_end_matches('/').to_owned(),
            login: login.clone(),
            received_bytes: AtomicU64::new(0),
        })
    }

    /// Returns the answer for a path with its query, or `None` for 404.
    pub async fn get(&self, target: &str) -> Result<Option<Value>> {
        let mut pauses_ms = RETRY_PAUSES_MS.into_iter();
        loop {
            match (self.attempt(target).await, pauses_ms.next()) {
                (Err(error), Some(pause_ms)) if self.is_temporary(&error) => {
                    tokio::time::sleep(Duration::from_millis(pause_ms)).await;
                }
                (Err(error), _) if self.received_bytes.load(Relaxed) == 0 => {
                    let advice = advice(&format!("{error:#}"));
                    return Err(error.context(format!("GET {target} failed{advice}")));
                }
                (result, _) => return result.with_context(|| format!("GET {target} failed")),
            }
        }
    }

    /// Returns all pages of a list, or `None` for 404. `target` has a query.
    ///
    /// A registry may shorten the pages, or ignore their parameters. So only a page without a new entry ends the list.
    pub async fn list(&self, target: &str) -> Result<Option<Vec<Value>>> {
        let identity = |entry: &Value| {
            format!(
                "{} {}",
                entry.get("subject").unwrap_or(entry),
                entry["version"]
            )
        };
        let (mut entries, mut seen, mut offset) = (Vec::new(), HashSet::new(), 0);
        loop {
            let page = match self
                .get(&format!("{target}&offset={offset}&limit={PAGE_ENTRIES}"))
                .await?
            {
                Some(Value::Array(page)) => page,
                Some(_) => bail!("the response to GET {target} is not a list"),
                None => return Ok((offset > 0).then_some(entries)),
            };
            let known = entries.len();
            offset += page.len();
            entries.extend(
                page.into_iter()
                    .filter(|entry| seen.insert(identity(entry))),
            );
            if entries.len() == known {
                return Ok(Some(entries));
            }
        }
    }

    /// A failed connection before the first answer means a wrong address.
    fn is_temporary(&self, error: &anyhow::Error) -> bool {
        match error.downcast_ref::<Refusal>() {
            Some(refusal) => matches!(refusal.status.as_u16(), 408 | 429 | 502..=504),
            None => error.is::<reqwest::Error>() && self.received_bytes.load(Relaxed) > 0,
        }
    }

    async fn attempt(&self, target: &str) -> Result<Option<Value>> {
        let mut request = self.client.get(format!("{}{target}", self.root));
        if let Some(login) = &self.login.from_user {
            let (user, password) = login
                .split_once(':')
                .context("--from-user needs USER:PASSWORD")?;
            request = request.basic_auth(user, Some(password));
        } else if let Some(token) = &self.login.from_token {
            request = request.bearer_auth(token);
        }
        let request = request.header("Confluent-Accept-Unknown-Properties", "true");
        let mut response = request.send().await.map_err(reqwest::Error::without_url)?;
        let mut body = Vec::new();
        while let Some(chunk) = response
            .chunk()
            .await
            .map_err(reqwest::Error::without_url)?
        {
            let received = self.received_bytes.fetch_add(chunk.len() as u64, Relaxed);
            ensure!(
                received < MAX_IMPORT_BYTES,
                "the responses have more than {MAX_IMPORT_BYTES} bytes"
            );
            body.extend_from_slice(&chunk);
        }
        let (status, json) = (response.status(), serde_json::from_slice::<Value>(&body));
        let message = match status.as_u16() {
            200 => {
                return json
                    .map(Some)
                    .context("the response is not JSON; check the URL");
            }
            404 => return Ok(None),
            300..=399 => "redirects are not followed; check the URL",
            401 => "give valid credentials with --from-user or --from-token",
            _ => json
                .as_ref()
                .ok()
                .and_then(|it| it["message"].as_str())
                .unwrap_or("it gives no reason"),
        };
        bail!(Refusal {
            status,
            message: message.to_owned()
        })
    }
}

/// Returns the way out of a failed first request, or an empty text. `reqwest` has no types for these causes.
fn advice(error: &str) -> String {
    let known = [
        (
            "UnknownIssuer",
            "specify the registry's CA certificate with --from-ca FILE",
        ),
        (
            "InvalidContentType",
            "the port seems to have no TLS; try http://",
        ),
        (
            "invalid HTTP version parsed",
            "the port seems to need TLS; try https://",
        ),
        (
            "connection closed before message completed",
            "check that the URL has the registry's port, often 8081",
        ),
    ];
    let found = known.into_iter().find(|&(cause, _)| error.contains(cause));
    found.map_or_else(String::new, |(_, advice)| format!(" ({advice})"))
}
