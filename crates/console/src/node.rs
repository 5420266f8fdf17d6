//! The interface to the broker of this process.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use dlog_client::ClientConfig;
use dlog_metadata::MetadataImage;
use dlog_security::Secret;
use dlog_security::acl::{Operation, Resource};
use dlog_security::http::{HttpLogin, Refusal};
use dlog_security::session::Session;
use dlog_view::Snapshot;
use dlog_view::answers::{Ahead, Connected, DeniedRequests, Position};

/// An answer that takes time.
pub type Answer<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The node behind the console. *Its answers cover the whole cluster: the API must check them against the caller's [`Rights`].*
pub trait Node: Send + Sync + 'static {
    /// The facts about this node that never change.
    fn info(&self) -> &NodeInfo;

    /// Whether the port checks logins.
    fn has_logins(&self) -> bool;

    /// Checks the login or the session cookie of a request.
    fn admit<'a>(
        &'a self,
        login: &'a HttpLogin,
        cookie: Option<&'a Secret>,
    ) -> Answer<'a, Result<Admitted, Refusal>>;

    /// Checks a password or a token, and begins a session.
    fn begin_session<'a>(&'a self, login: &'a HttpLogin) -> Answer<'a, Result<Session, Refusal>>;

    /// The current metadata.
    fn image(&self) -> Arc<MetadataImage>;

    /// The last snapshot of the cluster.
    fn snapshot(&self) -> Answer<'_, Arc<Snapshot>>;

    /// Asks the leaders for the offsets around positions. The answers have the same order; `None` where a leader gave none in time.
    fn ahead<'a>(
        &'a self,
        positions: &'a [Position],
        time_limit: Duration,
    ) -> Answer<'a, Vec<Option<Ahead>>>;

    /// The clients of all nodes. Measuring their rates takes a second.
    fn clients(&self) -> Answer<'_, Connected>;

    /// The requests that the ACLs denied on all nodes.
    fn denials(&self) -> Answer<'_, DeniedRequests>;

    /// Converts the value of a setting with a unit, such as `7d`, to the number that brokers take.
    ///
    /// # Errors
    /// The reason why the value does not fit the setting.
    fn plain_setting(&self, name: &str, value: &str) -> Result<String, String>;
}

/// The facts about a node that never change.
#[derive(Clone, Debug)]
pub struct NodeInfo {
    /// Its cluster.
    pub cluster_id: String,
    /// Its id.
    pub id: i32,
    /// The name of its first listener for clients. Pages show the addresses of that listener.
    pub listener: String,
}

/// A caller whose login was checked.
pub struct Admitted {
    /// How it reaches the cluster.
    pub config: ClientConfig,
    /// Its rights when the request began.
    pub rights: Box<dyn Rights>,
}

/// The rights of a caller.
pub trait Rights: Send + Sync {
    /// Whether the caller may do an operation on a resource.
    fn may(&self, operation: Operation, on: Resource<'_>) -> bool;

    /// Whether the caller may do an operation on any topic, existing or not.
    fn may_on_any_topic(&self, operation: Operation) -> bool;
}
