//! The metrics of the server.
//!
//! `/metrics` shows the node as a whole, and its partitions, topics and groups up to a maximum number. `/metrics/partitions` has
//! the others under the same names, so that both together are complete and contain nothing twice.
//!
//! * `requests`: durations of requests, counted in a `histogram`.
//! * `topics`: records that clients produce and fetch.
//! * `compaction`: runs of compaction.
//! * `watched`: whether the metrics are scraped at all.
//!
//! Invariants: each series with known labels exists from the start, at 0, because an alert would miss the first increase of a new
//! series; a scrape waits for no disk and for no other node.

mod compaction;
pub mod encode;
mod histogram;
mod requests;
mod topics;
mod watched;

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::ApiKey;
use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use compaction::CompactionMetrics;
pub use histogram::LatencyHistogram;
use requests::Requests;
use topics::Topics;

pub use requests::{RequestTimer, Waits};
pub use topics::TopicMetrics;
pub use watched::Watched;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct SourceLabel {
    source: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct VersionLabel {
    version: &'static str,
    commit: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct PortLabel {
    port: &'static str,
}

/// All metrics of the server.
#[derive(Debug)]
pub struct Metrics {
    /// The metrics of `/metrics`.
    registry: Arc<Mutex<Registry>>,
    /// The metrics of `/metrics/partitions`.
    details: Arc<Mutex<Registry>>,
    pub requests: Requests,
    pub topics: Topics,
    connections: Gauge,
    connections_opened: Counter,
    connections_refused: Counter,
    accept_failures: Counter,
    flush_seconds: LatencyHistogram,
    flush_failures: Counter,
    /// The metrics of compaction.
    pub compaction: CompactionMetrics,
    marker_retries: Counter,
    /// Folders of topics that the metadata does not know.
    pub stray_folders: Gauge,
    /// Whether clients are served.
    pub ready: Gauge,
    /// Partitions that are being opened.
    pub(crate) to_open: Gauge,
    /// Partitions that were opened.
    pub(crate) opened: Counter,
    /// Batches of producers with a wrong checksum.
    pub damaged_by_producers: Counter,
    /// Damaged batches on the disk.
    pub damaged_on_disk: Counter,
    /// Replicas that left the ISR of a partition that is led here.
    pub isr_shrinks: Counter,
    /// Replicas that joined such an ISR.
    pub isr_expands: Counter,
    /// Times that this node began to lead a partition that it had.
    pub elections: Counter,
    /// Time to write a record through this node and read it back.
    pub probe_seconds: LatencyHistogram,
    /// Records that could not be written or read back.
    pub probe_failures: Counter,
    logins: Counter,
    /// Connections that ended because their login had expired.
    pub logins_expired: Counter,
    login_failures: Counter,
    certificate_expiry: Family<PortLabel, Gauge>,
    certificates_refused: Family<PortLabel, Gauge>,
    /// Whether the metrics are scraped.
    pub watched: Watched,
}

impl Metrics {
    /// Registers everything under the prefix `dlog_`. The APIs that are served have their series from the start.
    pub fn new(now_ms: i64, is_served: fn(ApiKey) -> bool) -> Self {
        let mut registry = Registry::with_prefix("dlog");
        let requests = Requests::new(&mut registry, is_served);
        let checksums = Family::<SourceLabel, Counter>::default();
        let damaged = |source| checksums.get_or_create_owned(&SourceLabel { source });
        let metrics = Self {
            registry: Arc::default(),
            details: Arc::new(Mutex::new(Registry::with_prefix("dlog"))),
            requests,
            topics: Topics::default(),
            connections: Gauge::default(),
            connections_opened: Counter::default(),
            connections_refused: Counter::default(),
            accept_failures: Counter::default(),
            flush_seconds: LatencyHistogram::default(),
            flush_failures: Counter::default(),
            compaction: CompactionMetrics::default(),
            marker_retries: Counter::default(),
            stray_folders: Gauge::default(),
            ready: Gauge::default(),
            to_open: Gauge::default(),
            opened: Counter::default(),
            damaged_by_producers: damaged("producer"),
            damaged_on_disk: damaged("disk"),
            isr_shrinks: Counter::default(),
            isr_expands: Counter::default(),
            elections: Counter::default(),
            probe_seconds: LatencyHistogram::default(),
            probe_failures: Counter::default(),
            logins: Counter::default(),
            logins_expired: Counter::default(),
            login_failures: Counter::default(),
            certificate_expiry: Family::default(),
            certificates_refused: Family::default(),
            watched: Watched::default(),
        };
        registry.register(
            "checksum_errors",
            "Corrupt batches, from the `disk` or a `producer`",
            checksums,
        );
        metrics.register(&mut registry);
        metrics.register_start(&mut registry, now_ms);
        metrics.compaction.register(&mut registry);
        *metrics.registry.lock() = registry;
        metrics
    }

    fn register(&self, registry: &mut Registry) {
        let counters = [
            (
                "connections_opened",
                "Connections accepted",
                &self.connections_opened,
            ),
            (
                "connections_refused",
                "Connections refused because of a limit",
                &self.connections_refused,
            ),
            (
                "accept_failures",
                "Failed attempts to accept a connection",
                &self.accept_failures,
            ),
            ("flush_failures", "Failed flushes", &self.flush_failures),
            (
                "transaction_marker_retries",
                "Retried writes of transaction markers",
                &self.marker_retries,
            ),
            (
                "isr_shrinks",
                "Followers that left an ISR and lost eligibility to lead",
                &self.isr_shrinks,
            ),
            (
                "isr_expands",
                "Followers that joined an ISR and regained eligibility to lead",
                &self.isr_expands,
            ),
            (
                "leader_elections",
                "Times that an existing local replica became leader",
                &self.elections,
            ),
            (
                "probe_failures",
                "Failed end-to-end probes",
                &self.probe_failures,
            ),
            ("logins", "Successful authentications", &self.logins),
            (
                "logins_expired",
                "Connections closed because their authentication expired",
                &self.logins_expired,
            ),
            (
                "login_failures",
                "Failed authentications",
                &self.login_failures,
            ),
        ];
        for (name, help, counter) in counters {
            registry.register(name, help, counter.clone());
        }
        registry.register("connections", "Open connections", self.connections.clone());
        registry.register(
            "certificate_expiry_seconds",
            "Unix time at which the current certificate expires",
            self.certificate_expiry.clone(),
        );
        registry.register(
            "certificates_refused",
            "1 while changed certificates are rejected",
            self.certificates_refused.clone(),
        );
        registry.register(
            "probe_seconds",
            "Time to write a probe record and read it back",
            self.probe_seconds.clone(),
        );
        registry.register(
            "flush_seconds",
            "Flush latency of logs and the journal",
            self.flush_seconds.clone(),
        );
    }

    /// Registers the metrics that show how a start proceeds.
    fn register_start(&self, registry: &mut Registry, now_ms: i64) {
        registry.register(
            "stray_folders",
            "Directories of unknown topics that startup has moved aside",
            self.stray_folders.clone(),
        );
        registry.register(
            "ready",
            "1 while the node serves clients",
            self.ready.clone(),
        );
        registry.register(
            "partitions_to_open",
            "Partitions that startup has yet to recover",
            self.to_open.clone(),
        );
        registry.register(
            "partitions_opened",
            "Partitions opened",
            self.opened.clone(),
        );
        let started: Gauge = Gauge::default();
        started.set(now_ms / 1000);
        registry.register(
            "start_time_seconds",
            "Unix time at which the server started",
            started,
        );
        let build = Family::<VersionLabel, Gauge>::default();
        let (version, commit) = (dlog_env::release::VERSION, dlog_env::release::commit());
        build
            .get_or_create(&VersionLabel { version, commit })
            .set(1);
        registry.register("build_info", "Version and commit of the server", build);
    }

    /// The metrics of `/metrics`.
    pub fn registry(&self) -> Arc<Mutex<Registry>> {
        self.registry.clone()
    }

    /// The metrics of `/metrics/partitions`.
    pub fn details(&self) -> Arc<Mutex<Registry>> {
        self.details.clone()
    }

    /// A function that returns the progress of the start: the partitions that were opened, and those that remain.
    pub fn start_progress(&self) -> impl Fn() -> (u64, u64) + Send + Sync + use<> {
        let (opened, to_open) = (self.opened.clone(), self.to_open.clone());
        move || (opened.get(), u64::try_from(to_open.get()).unwrap_or(0))
    }

    /// A request arrived.
    pub fn request(&self, api: ApiKey) -> RequestTimer {
        RequestTimer::start(api)
    }

    /// The reply to a request was handed to the kernel. `errors` are the error codes in it.
    pub fn finished(&self, timer: RequestTimer, waits: &Waits, errors: &[i16]) {
        self.requests.finished(timer, waits, errors);
    }

    /// Reading from a producer paused for this time, because the disk is nearly full.
    pub fn muted(&self, wait: Duration) {
        self.requests.muted(wait);
    }

    /// A connection was accepted.
    pub fn connection_opened(&self) {
        self.connections.inc();
        self.connections_opened.inc();
    }

    /// A connection ended.
    pub fn connection_closed(&self) {
        self.connections.dec();
    }

    /// A connection was refused because of a limit.
    pub fn connection_refused(&self) {
        self.connections_refused.inc();
    }

    /// A client logged in, or could not.
    pub fn login(&self, has_succeeded: bool) {
        match has_succeeded {
            true => self.logins.inc(),
            false => self.login_failures.inc(),
        };
    }

    /// The state of the certificates of a port, `clients` or `peers`.
    pub fn certificates(&self, port: &'static str, expiry_s: i64, are_refused: bool) {
        let label = PortLabel { port };
        self.certificate_expiry.get_or_create(&label).set(expiry_s);
        self.certificates_refused
            .get_or_create(&label)
            .set(are_refused.into());
    }

    /// No connection could be accepted.
    pub fn accept_failed(&self) {
        self.accept_failures.inc();
    }

    /// The counters of a topic, to be kept with it.
    pub fn topic(&self, name: &str) -> TopicMetrics {
        self.topics.topic(name, &self.damaged_on_disk)
    }

    /// Removes the series of a topic that this node no longer hosts.
    pub fn forget_topic(&self, name: &str) {
        self.topics.forget(name);
    }

    /// The transaction markers of this number of partitions could not be written.
    pub fn markers_to_retry(&self, partitions: usize) {
        self.marker_retries.inc_by(partitions as u64);
    }

    /// A flush ended.
    pub fn flushed(&self, duration: Duration, ok: bool) {
        self.flush_seconds.observe(duration);
        if !ok {
            self.flush_failures.inc();
        }
    }
}
