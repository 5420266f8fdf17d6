//! The interfaces to the node of this process, and to the caller of a request.

use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;

use dlog_client::ClientConfig;
use dlog_metadata::MetadataImage;
use dlog_security::Rights;

/// The node that a registry runs in.
pub trait Node: Send + Sync + 'static {
    /// Returns the current metadata.
    fn image(&self) -> Arc<MetadataImage>;

    /// Waits a limited time until the metadata have all committed changes. Returns `false` if no controller answers.
    fn catch_up(&self) -> Pin<Box<dyn Future<Output = bool> + Send + '_>>;

    /// Returns the configuration of a client that has the rights of the node.
    fn client_config(&self) -> ClientConfig;

    /// Returns the effective `delete.retention.ms` of `_schemas`.
    fn delete_retention_ms(&self) -> i64;
}

/// A caller whose login was checked.
pub struct Caller {
    /// Its principal, such as `User:billing`.
    pub principal: String,
    /// Its address.
    pub host: IpAddr,
    /// Its rights.
    pub rights: Arc<dyn Rights>,
    /// The setting that forbids all changes on the caller's port, if there is one.
    pub read_only_by: Option<&'static str>,
}
