//! DistributedLog as a client of an identity provider. [`dlog_security::oauth`] checks the tokens.
//!
//! | flow | for | go to |
//! |---|---|---|
//! | authorization code with PKCE (OpenID Connect) | the console | [`SignOn`] |
//! | device (RFC 8628) | `dlog login` | [`Provider::begin_device`] |
//! | client credentials (RFC 6749, 4.4) | commands and mirrors | [`ClientCredentials`] |
//!
//! # Invariants
//! - A request has TLS or stays on this machine, and follows no redirect.
//! - Each answer has limits of size and time. Temporary failures are retried as a [`RetryPolicy`] permits.
//! - No error has a token, a code or a secret.
//!
//! `openidconnect` 4.1 is not used, because its own cryptography would add a second token verifier with different rules. `oauth2`
//! 5.0 only builds the forms, and requires older versions of `rand`, `sha2` and `thiserror`, which `deny.toml` rejects. Neither
//! provides state that all nodes can read, or limits on responses.

mod credentials;
mod device;
mod error;
mod grant;
mod http;
mod id_token;
mod pkce;
mod provider;
mod retry;
mod scopes;
mod seal;
mod sign_on;

pub use credentials::ClientCredentials;
pub use device::DeviceRequest;
pub use error::{DueSession, Error, Result};
pub use grant::{ClientAuth, Refresh, Tokens, lifetime};
pub use id_token::TokenRules;
pub use provider::Provider;
pub use retry::RetryPolicy;
pub use sign_on::{
    ATTEMPT_MS, Callback, Finished, ProviderCache, Renewed, SignOn, SignedOn, random_text,
};
