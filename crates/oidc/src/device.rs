//! The device flow (RFC 8628): a person confirms a code in any browser, and the program waits for that.

use std::time::Duration;

use dlog_security::Secret;
use tokio::time::{Instant, sleep};

use crate::error::{Error, Result};
use crate::grant::{ClientAuth, Tokens};
use crate::http::{exposed, seconds, text};
use crate::pkce;
use crate::provider::Provider;
use crate::sign_on::random_text;

/// The default time between two requests, and its increase after `slow_down`.
const INTERVAL: Duration = Duration::from_secs(5);

/// Longest wait for a person.
const MAX_WAIT: Duration = Duration::from_secs(30 * 60);

/// The flow ends when the provider has not answered this many times in a row.
const MAX_FAILURES: u32 = 3;

/// A sign-in that waits for its person.
#[derive(Debug)]
pub struct DeviceRequest {
    /// The page to open.
    pub address: String,
    /// The code to enter or compare there.
    pub user_code: String,
    device_code: Secret,
    verifier: Secret,
    scope: String,
    interval: Duration,
    deadline: Instant,
}

impl Provider {
    /// Begins a sign-in with these scopes, which spaces separate. Some providers, such as Auth0, need the `audience` of the access
    /// token. The request always uses PKCE: providers must ignore parameters that they do not know (RFC 8628, 3.1).
    ///
    /// # Errors
    /// When the provider refuses the client, or has no device flow.
    pub async fn begin_device(
        &self,
        client: &ClientAuth,
        scope: &str,
        audience: Option<&str>,
    ) -> Result<DeviceRequest> {
        let url = self.endpoint("device_authorization_endpoint")?;
        let verifier = random_text();
        let fields = [
            ("scope", scope),
            ("audience", audience.unwrap_or_default()),
            ("code_challenge", &pkce::challenge(&verifier)),
            ("code_challenge_method", pkce::METHOD),
        ];
        let answer = self.http.post(url, client, &fields).await?;
        let field = |name| {
            let missing = || {
                Error::invalid(format!(
                    "the identity provider's response contains no {name}"
                ))
            };
            text(&answer, name).ok_or_else(missing)
        };
        // The second name is Google's.
        let address = field("verification_uri_complete")
            .or(field("verification_url"))
            .or(field("verification_uri"));
        Ok(DeviceRequest {
            address: address?.to_owned(),
            user_code: field("user_code")?.to_owned(),
            device_code: field("device_code")?.into(),
            verifier: verifier.as_str().into(),
            scope: scope.to_owned(),
            interval: seconds(&answer, "interval")
                .unwrap_or(INTERVAL)
                .max(Duration::from_secs(1)),
            deadline: Instant::now()
                + seconds(&answer, "expires_in")
                    .unwrap_or(MAX_WAIT)
                    .min(MAX_WAIT),
        })
    }

    /// Waits until the person has confirmed the code.
    ///
    /// # Errors
    /// When the person declines, or the code expires.
    pub async fn finish_device(
        &self,
        client: &ClientAuth,
        request: &DeviceRequest,
    ) -> Result<Tokens> {
        let grant = [
            ("grant_type", "urn:ietf:params:oauth:grant-type:device_code"),
            ("device_code", exposed(&request.device_code)),
            ("code_verifier", exposed(&request.verifier)),
        ];
        // Polling has its own intervals.
        let (url, http) = (
            self.endpoint("token_endpoint")?,
            self.http.without_retries(),
        );
        let (mut interval, mut failures) = (request.interval, 0);
        while Instant::now() + interval < request.deadline {
            sleep(interval).await;
            match http.post(url, client, &grant).await {
                Err(Error::Refused { code, .. }) if code == "authorization_pending" => failures = 0,
                Err(Error::Refused { code, .. }) if code == "slow_down" => interval += INTERVAL,
                Err(Error::Unavailable { .. }) if failures + 1 < MAX_FAILURES => {
                    (interval, failures) = (interval + INTERVAL, failures + 1);
                }
                ended => return Tokens::read(&ended?, &request.scope),
            }
        }
        Err(Error::invalid(
            "the code has expired before it was confirmed",
        ))
    }
}
