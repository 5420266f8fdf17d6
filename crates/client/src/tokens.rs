//! The source of tokens for logins with OAUTHBEARER.

use std::error::Error;
use std::fmt::Debug;

use dlog_env::task::BoxFuture;
use dlog_security::Secret;

/// A tagged field of an ApiVersions request that only dlog knows. It has the id of the cluster that the client expects. Another
/// cluster answers `INCONSISTENT_CLUSTER_ID`. Unlike the fields of KIP-1242, it needs no node id.
pub const CLUSTER_TAG: i32 = 10_000;

/// A token, or the reason why there is none.
pub type TokenResult = Result<Secret, Box<dyn Error + Send + Sync>>;

/// Gives a [`Client`](crate::Client) the tokens of an identity provider.
pub trait TokenSource: Debug + Send + Sync + 'static {
    /// Returns a valid token. The client calls this for each login, and again before the login expires. So the source should keep
    /// a token for half of its lifetime.
    fn token(&self) -> BoxFuture<'_, TokenResult>;

    /// The names and values that are sent with each token (KIP-342).
    fn extensions(&self) -> &[(String, String)] {
        &[]
    }

    /// The only cluster that gets the tokens. This prevents mistakes, and only with DistributedLog. TLS must prove the server.
    fn cluster_id(&self) -> Option<&str> {
        None
    }
}
