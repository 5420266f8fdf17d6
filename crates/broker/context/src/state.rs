//! The state of a running server: what all connections share.
//!
//! Each type is imported from the file that defines it. Those files take no `BrokerState`, so the imports form no cycle.

use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use dlog_broker_backup_tasks::Backups;
use dlog_broker_coordinators::CoordinatorState;
use dlog_broker_hosting::reads::follower_sessions::FollowerSessions;
use dlog_broker_hosting::reads::session::FetchSessions;
use dlog_broker_mirror::Mirrors;
use dlog_broker_node::loggers::Loggers;

use crate::access::commit_lines::CommitLines;
use crate::access::denials::Denials;
use crate::access::passwords::Passwords;
use crate::access::profiles::Profiles;
use crate::access::quotas::Quotas;
use crate::access::tokens::Tokens;
use crate::connection::counts::ConnectionCounts;
use crate::connection::registry::Clients;
use crate::handlers::AdminApis;
use crate::lag::snapshot::Lag;
use crate::schema_registry::{SchemaRegistry, UnpackedBatches};
use crate::view_state::View;

/// The state of a running server.
pub struct BrokerState {
    /// The state without the connections.
    pub coordinators: Arc<CoordinatorState>,
    /// Incremental fetch sessions of clients.
    pub fetch_sessions: FetchSessions,
    /// Fetch sessions of followers.
    pub follower_sessions: FollowerSessions,
    /// Consumer lag by group.
    pub lag: Lag,
    /// The snapshot of the cluster that the console shows.
    pub view: View,
    /// The loggers of the process, if the program set them.
    pub loggers: OnceLock<Arc<dyn Loggers>>,
    /// The schema registry of the process, if the program set it.
    pub registry: OnceLock<Box<dyn SchemaRegistry>>,
    /// The turns of produce requests to decompress their batches.
    pub unpacked_batches: UnpackedBatches,
    /// Number of open connections.
    pub connections: Arc<ConnectionCounts>,
    /// The open connections.
    pub clients: Clients,
    /// Requests that no ACL allowed.
    pub denials: Denials,
    /// Bounds the audit log for commits without membership.
    pub commit_lines: CommitLines,
    /// The amounts that clients with quotas have left.
    pub quotas: Quotas,
    /// Checks passwords that arrive as text.
    pub passwords: Passwords,
    /// Checks the tokens of an identity provider.
    pub tokens: Arc<Tokens>,
    /// The groups of sessions that do not fit into a cookie.
    pub profiles: Profiles,
    /// Backups, and the tasks of operators in the store.
    pub backups: Arc<Backups>,
    /// Copies topics of other clusters.
    pub mirrors: Arc<Mirrors>,
    /// The request handlers for administration.
    pub admin_apis: &'static dyn AdminApis,
    /// Whether the machine lost power before this start. Unsynced writes may then have reached the disk in any order.
    pub has_lost_power: bool,
}

impl Deref for BrokerState {
    type Target = Arc<CoordinatorState>;

    fn deref(&self) -> &Self::Target {
        &self.coordinators
    }
}
