//! The tokens of a program with a client id and a secret (KIP-768).

use std::path::Path;
use std::time::Duration;

use dlog_client::{TokenResult, TokenSource};
use dlog_env::task::BoxFuture;
use dlog_security::Secret;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::error::{Error, Result};
use crate::grant::{ClientAuth, Tokens};
use crate::http::Http;
use crate::retry::RetryPolicy;

/// Shortest time from a failed request to the next one.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Gets tokens from an endpoint. It renews a token after half of its lifetime, and uses it to its end while the provider is down.
#[derive(Debug)]
pub struct ClientCredentials {
    http: Http,
    url: String,
    client: ClientAuth,
    scope: String,
    extensions: Vec<(String, String)>,
    /// Held during a request, so that all connections share its answer.
    last: Mutex<Option<Kept>>,
}

#[derive(Debug)]
struct Kept {
    token: Result<Secret>,
    renew_at: Instant,
    ends_at: Instant,
}

impl ClientCredentials {
    /// Prepares requests to a token endpoint. The authorities in a PEM file replace those of the operating system. This call
    /// reads files.
    ///
    /// # Errors
    /// When the URL or the authorities cannot be used.
    pub fn new(
        url: &str,
        authorities: Option<&Path>,
        client: ClientAuth,
        scope: &str,
        extensions: Vec<(String, String)>,
        policy: RetryPolicy,
    ) -> Result<Self> {
        Ok(Self {
            http: Http::new(url, authorities, policy)?,
            url: url.to_owned(),
            client,
            scope: scope.to_owned(),
            extensions,
            last: Mutex::default(),
        })
    }

    async fn renew(&self, old: Option<Kept>) -> Kept {
        let grant = [("grant_type", "client_credentials"), ("scope", &self.scope)];
        // Connections do not wait for retries while they can use the old token.
        let http = match &old {
            Some(old) if Instant::now() < old.ends_at => self.http.without_retries(),
            _ => self.http.clone(),
        };
        let answer = http.post(&self.url, &self.client, &grant).await;
        let now = Instant::now();
        let renew_at = now + RETRY_PAUSE;
        match (answer.and_then(|it| Tokens::read(&it, &self.scope)), old) {
            (Ok(new), _) => Kept {
                token: Ok(new.access),
                renew_at: now + new.lifetime / 2,
                ends_at: now + new.lifetime,
            },
            (Err(Error::Unavailable { .. }), Some(old)) if now < old.ends_at => {
                Kept { renew_at, ..old }
            }
            (Err(error), _) => Kept {
                token: Err(error),
                renew_at,
                ends_at: now,
            },
        }
    }
}

impl TokenSource for ClientCredentials {
    fn token(&self) -> BoxFuture<'_, TokenResult> {
        Box::pin(async {
            let mut last = self.last.lock().await;
            let kept = match last.take() {
                Some(kept) if Instant::now() < kept.renew_at => kept,
                old => self.renew(old).await,
            };
            Ok(last.insert(kept).token.clone()?)
        })
    }

    fn extensions(&self) -> &[(String, String)] {
        &self.extensions
    }
}
