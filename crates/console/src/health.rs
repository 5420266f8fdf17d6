//! The state of the server that the handlers read, with its metrics.

use std::pin::Pin;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, OnceLock};

use dlog_security::http::{HttpLogin, Refusal};
use parking_lot::Mutex;
use prometheus_client::registry::Registry;

use crate::access::Access;
use crate::api::Api;
use crate::api::registry::SchemaApi;
use crate::blocking::BlockingSlot;
use crate::node::Node;

/// The phase of the server between its start and its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Health {
    /// The server opens its logs, and serves no client yet.
    Starting = 0,
    /// The server serves clients.
    Ready = 1,
    /// The server is shutting down. Clients should use another one.
    Stopping = 2,
}

impl Health {
    /// The word for it in answers.
    pub fn word(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Ready => "ready",
            Self::Stopping => "stopping",
        }
    }
}

/// Shared between the server, which writes it, and the HTTP port, which reads it.
#[derive(Default)]
pub struct ConsoleState {
    /// Whether nobody sees more than the health of the server until `check_login` is set.
    is_closed: bool,
    check_login: OnceLock<CheckLogin>,
    health: AtomicU8,
    metrics: OnceLock<Arc<Mutex<Registry>>>,
    details: OnceLock<Arc<Mutex<Registry>>>,
    reasons_to_keep: OnceLock<ReasonsToKeep>,
    has_lost_majority: OnceLock<HasLostMajority>,
    is_superseded: OnceLock<Box<dyn Fn() -> bool + Send + Sync>>,
    catch_up: OnceLock<CatchUp>,
    access: OnceLock<Access>,
    /// Set if the registry's own port checks the header `Host`.
    pub(crate) registry_checks_host: OnceLock<()>,
    start_progress: OnceLock<StartProgress>,
    api: OnceLock<Arc<Api>>,
    schema_api: OnceLock<SchemaApi>,
    is_slow: OnceLock<Box<dyn Fn() -> bool + Send + Sync>>,
    vitals: OnceLock<Box<dyn Fn() -> String + Send + Sync>>,
    pub(crate) metrics_slot: BlockingSlot,
    pub(crate) details_slot: BlockingSlot,
    pub(crate) catch_up_slot: BlockingSlot,
}

/// Returns the number of partitions that a start has opened, and of those that remain.
pub type StartProgress = Box<dyn Fn() -> (u64, u64) + Send + Sync>;

/// Returns whether the node has been without a majority of the metadata quorum for some time.
pub type HasLostMajority = Box<dyn Fn() -> bool + Send + Sync>;

/// Returns why replicas of this node have not been in sync since its start; `None` when all have.
pub type CatchUp = Box<dyn Fn() -> Option<String> + Send + Sync>;

/// Returns the reasons why a node must not be stopped now. Without reasons it can be stopped.
pub type ReasonsToKeep =
    Box<dyn Fn(i32) -> Pin<Box<dyn Future<Output = Vec<String>> + Send>> + Send + Sync>;

/// Returns why the client of a request must not see more than the health of the server.
pub type CheckLogin = Box<
    dyn Fn(HttpLogin) -> Pin<Box<dyn Future<Output = Result<(), Refusal>> + Send>> + Send + Sync,
>;

impl ConsoleState {
    /// A server that is starting and has no metrics yet.
    pub fn new() -> Arc<Self> {
        Arc::default()
    }

    /// As [`ConsoleState::new`], for a server whose clients log in. It shows only its health until it can check logins.
    pub fn with_logins() -> Arc<Self> {
        Arc::new(Self {
            is_closed: true,
            ..Self::default()
        })
    }

    /// Sets the function that checks logins. Only the first call has an effect.
    pub fn set_check_login(&self, check_login: CheckLogin) {
        drop(self.check_login.set(check_login));
    }

    /// Checks whether a client may see more than the health of the server. `None` if the server does not know it yet.
    pub(crate) async fn check_login(&self, login: HttpLogin) -> Option<Result<(), Refusal>> {
        match self.check_login.get() {
            Some(check_login) => Some(check_login(login).await),
            None => (!self.is_closed).then_some(Ok(())),
        }
    }

    /// The current phase of the server.
    pub fn health(&self) -> Health {
        match self.health.load(Ordering::Acquire) {
            0 => Health::Starting,
            1 => Health::Ready,
            _ => Health::Stopping,
        }
    }

    /// Sets the phase of the server.
    pub fn set_health(&self, health: Health) {
        self.health.store(health as u8, Ordering::Release);
    }

    /// Sets the metrics of the node and those of each partition. Only the first call has an effect.
    pub fn set_metrics(&self, node: Arc<Mutex<Registry>>, details: Arc<Mutex<Registry>>) {
        // A second registry would make series vanish between two scrapes.
        drop(self.metrics.set(node));
        drop(self.details.set(details));
    }

    /// Sets the function that decides whether nodes can be stopped. Only the first call has an effect.
    pub fn set_reasons_to_keep(&self, reasons: ReasonsToKeep) {
        drop(self.reasons_to_keep.set(reasons));
    }

    /// Sets the function that detects a lost majority of the metadata quorum. Only the first call has an effect.
    pub fn set_has_lost_majority(&self, has_lost_majority: HasLostMajority) {
        drop(self.has_lost_majority.set(has_lost_majority));
    }

    /// Sets the source of the answer whether another cluster has replaced this one. Only the first call has an effect.
    pub fn set_is_superseded(&self, is_superseded: Box<dyn Fn() -> bool + Send + Sync>) {
        drop(self.is_superseded.set(is_superseded));
    }

    /// Sets the source of the answer whether the replicas have caught up. Only the first call has an effect.
    pub fn set_catch_up(&self, catch_up: CatchUp) {
        drop(self.catch_up.set(catch_up));
    }

    /// Sets the source of the answer whether the node is degraded for a slow disk. Only the first call has an effect.
    pub fn set_is_slow(&self, is_slow: Box<dyn Fn() -> bool + Send + Sync>) {
        drop(self.is_slow.set(is_slow));
    }

    /// Sets the source of the metrics for a scrape that takes too long. It must not wait, and returns text without `# EOF`. Only
    /// the first call has an effect.
    pub fn set_vitals(&self, vitals: Box<dyn Fn() -> String + Send + Sync>) {
        drop(self.vitals.set(vitals));
    }

    /// Sets the settings of the console. Only a call before the first request has an effect.
    pub fn set_access(&self, access: Access) {
        drop(self.access.set(access));
    }

    /// Lets the registry's own port accept only the host names of the console. Otherwise a web page whose name resolves to this
    /// machine could read the schemas.
    pub fn check_hosts_of_registry(&self) {
        _ = self.registry_checks_host.set(());
    }

    /// Sets the source of the progress that the console shows during a start. Only the first call has an effect.
    pub fn set_start_progress(&self, progress: StartProgress) {
        drop(self.start_progress.set(progress));
    }

    /// Lets the API answer. Only the first call has an effect.
    pub fn set_node(&self, node: impl Node) {
        drop(self.api.set(Arc::new(Api::new(node, self.access()))));
    }

    /// Lets the schema registry answer. Only the first call has an effect.
    pub fn set_schema_registry(&self, registry: Arc<dlog_registry::Registry>) {
        drop(self.schema_api.set(SchemaApi::new(registry)));
    }

    pub(crate) fn schema_api(&self) -> Option<&SchemaApi> {
        self.schema_api.get()
    }

    pub(crate) fn access(&self) -> &Access {
        self.access.get_or_init(Access::default)
    }

    pub(crate) fn api(&self) -> Option<&Arc<Api>> {
        self.api.get()
    }

    /// The progress of the start. A server with logins does not show it.
    pub(crate) fn start_progress(&self) -> Option<(u64, u64)> {
        let progress = self.start_progress.get().filter(|_| !self.is_closed);
        progress.map(|progress| progress())
    }

    pub(crate) fn is_superseded(&self) -> bool {
        self.is_superseded
            .get()
            .is_some_and(|is_superseded| is_superseded())
    }

    pub(crate) fn is_slow(&self) -> bool {
        self.is_slow.get().is_some_and(|is_slow| is_slow())
    }

    pub(crate) fn vitals(&self) -> Option<String> {
        self.vitals.get().map(|vitals| vitals())
    }

    pub(crate) fn reason_not_in_sync(&self) -> Option<String> {
        self.catch_up.get().and_then(|catch_up| catch_up())
    }

    pub(crate) fn has_lost_majority(&self) -> bool {
        let has_lost_majority = self.has_lost_majority.get();
        has_lost_majority.is_some_and(|has_lost_majority| has_lost_majority())
    }

    pub(crate) async fn reasons_to_keep(&self, node: i32) -> Option<Vec<String>> {
        Some(self.reasons_to_keep.get()?(node).await)
    }

    pub(crate) fn metrics(&self) -> Option<Arc<Mutex<Registry>>> {
        self.metrics.get().cloned()
    }

    pub(crate) fn details(&self) -> Option<Arc<Mutex<Registry>>> {
        self.details.get().cloned()
    }
}
