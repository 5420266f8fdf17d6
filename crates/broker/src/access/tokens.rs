//! Logins with the tokens of an identity provider (OAUTHBEARER). The file in `sasl.oauthbearer.jwks.endpoint.url` has its keys.
//!
//! *A changed file that cannot be used changes nothing: the old keys stay in use.*

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use dlog_metadata::configs::broker::SecurityValues;
use dlog_security::Login;
use dlog_security::oauth::{Expected, TokenKeys, TokenMessage, path_of_url};
use dlog_security::sasl::{Failure, Mechanism};
use dlog_storage::disk::{self, Disk};
use parking_lot::Mutex;

use crate::error::{BrokerError, Result};
use crate::state::BrokerState;

/// Largest file of keys, in bytes.
const MAX_BYTES: u64 = 1 << 20;

/// Time between two comparisons of the file.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The setting with the file.
const FILE: &str = "sasl.oauthbearer.jwks.endpoint.url";

/// Checks tokens with the keys of the file.
#[derive(Default)]
pub(crate) struct Tokens(Mutex<Current>);

#[derive(Default)]
struct Current {
    /// The content of the file from which the keys come.
    file: Vec<u8>,
    keys: Option<Arc<TokenKeys>>,
    /// The reason why the newest file is not in use.
    refused: Option<String>,
}

/// Checks that all settings are there with which tokens are checked, and that the file can be used.
///
/// # Errors
/// [`BrokerError::Config`] with the setting that is missing or wrong.
pub(crate) fn check(disk: &dyn Disk, values: &SecurityValues) -> Result<()> {
    if !is_enabled(values) {
        return Ok(());
    }
    let missing = |name| BrokerError::Config {
        name,
        reason: "logins with OAUTHBEARER need this setting".to_owned(),
    };
    if values.sasl_oauthbearer_expected_issuer.is_none() {
        return Err(missing("sasl.oauthbearer.expected.issuer"));
    }
    if values.sasl_oauthbearer_expected_audience.is_empty() {
        return Err(missing("sasl.oauthbearer.expected.audience"));
    }
    let url = values.sasl_oauthbearer_jwks_endpoint_url.as_ref();
    read(disk, url.ok_or_else(|| missing(FILE))?).map(drop)
}

fn is_enabled(values: &SecurityValues) -> bool {
    let mut enabled = values.sasl_enabled_mechanisms.iter();
    enabled.any(|name| name == Mechanism::OAuthBearer.name())
}

fn read(disk: &dyn Disk, url: &str) -> Result<(Vec<u8>, TokenKeys)> {
    let wrong = |reason| BrokerError::Config { name: FILE, reason };
    let path = path_of_url(url).map_err(|error| wrong(error.to_string()))?;
    let file = disk::read_file(disk, Path::new(path), MAX_BYTES)
        .map_err(|error| wrong(format!("cannot read {path}: {error}")))?;
    let keys = TokenKeys::read(&file).map_err(|error| wrong(format!("{path} {error}")))?;
    Ok((file, keys))
}

impl Tokens {
    /// Takes the keys of the file, if it has changed.
    pub(crate) fn reload(&self, disk: &dyn Disk, values: &SecurityValues) {
        let url = values.sasl_oauthbearer_jwks_endpoint_url.as_ref();
        let Some(url) = url.filter(|_| is_enabled(values)) else {
            return;
        };
        let read = read(disk, url);
        let mut current = self.0.lock();
        let refused = match read {
            Ok((file, keys)) => {
                if file != current.file {
                    tracing::info!(
                        event = "token_keys_read",
                        url,
                        "tokens are checked with the keys of this file"
                    );
                    (current.file, current.keys) = (file, Some(Arc::new(keys)));
                }
                None
            }
            Err(error) => Some(error.to_string()),
        };
        if let Some(reason) = refused.as_ref().filter(|_| refused != current.refused) {
            tracing::error!(
                event = "token_keys_refused",
                reason,
                "the changed file of keys is not used: the old keys stay in use"
            );
        }
        current.refused = refused;
    }

    /// Checks the token of a client.
    ///
    /// # Errors
    /// When the token is refused.
    pub(crate) fn check(
        &self,
        message: &TokenMessage,
        values: &SecurityValues,
        now_ms: i64,
    ) -> std::result::Result<Login, Failure> {
        let keys = self.0.lock().keys.clone().filter(|_| is_enabled(values));
        let issuer = values.sasl_oauthbearer_expected_issuer.as_deref();
        // The settings are checked before they apply.
        let (Some(keys), Some(issuer)) = (keys, issuer) else {
            let cause = "tokens need OAUTHBEARER in sasl.enabled.mechanisms".to_owned();
            return Err(Failure {
                answer: format!("Authentication failed: {cause}"),
                cause,
            });
        };
        let expected = Expected {
            issuer,
            audiences: &values.sasl_oauthbearer_expected_audience,
            user_claim: &values.sasl_oauthbearer_sub_claim_name,
            clock_skew_s: values.sasl_oauthbearer_clock_skew_seconds,
        };
        message.check(&keys, &expected, now_ms)
    }
}

/// Compares the file regularly.
pub(crate) async fn watch(state: Arc<BrokerState>) {
    loop {
        tokio::select! {
            biased;
            () = state.stopping.cancelled() => return,
            () = tokio::time::sleep(CHECK_INTERVAL) => {}
        }
        if is_enabled(&state.settings().security) {
            let reader = state.clone();
            let reading = state.spawn_blocking(move || reader.reload_token_keys());
            // Only a runtime that shuts down drops blocking work.
            let _ = reading.await;
        }
    }
}

impl BrokerState {
    /// Takes the keys of the identity provider, if their file has changed.
    pub(crate) fn reload_token_keys(&self) {
        let settings = self.settings().clone();
        self.tokens.reload(&*self.env.disk, &settings.security);
    }
}
