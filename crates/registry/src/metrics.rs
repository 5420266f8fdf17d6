//! The metrics of the registry.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

#[derive(Clone, Default)]
pub(crate) struct Metrics {
    requests: Family<[(&'static str, &'static str); 2], Counter>,
    pub ids: Gauge,
    pub versions: Gauge,
    pub skipped_records: Counter,
    pub refused_batches: Counter,
}

impl Metrics {
    /// Creates the metrics, and adds them to those of the node.
    pub fn new(node: &mut Registry) -> Self {
        let metrics = Self::default();
        let registry = node.sub_registry_with_prefix("registry");
        registry.register(
            "requests",
            "Requests to the schema registry",
            metrics.requests.clone(),
        );
        registry.register(
            "ids",
            "Number of schema ids when this node last read the registry",
            metrics.ids.clone(),
        );
        registry.register(
            "versions",
            "Number of subject versions when this node last read the registry",
            metrics.versions.clone(),
        );
        registry.register(
            "skipped_records",
            "Damaged records of _schemas that this node has skipped",
            metrics.skipped_records.clone(),
        );
        registry.register(
            "refused_batches",
            "Produced batches that dlog.schema.check has refused",
            metrics.refused_batches.clone(),
        );
        metrics
    }

    /// Counts a request that got this HTTP status.
    pub fn count(&self, kind: &'static str, status: u16) {
        let result = match status {
            ..400 => "done",
            404 => "not_found",
            409 => "incompatible",
            500.. => "failed",
            _ => "refused",
        };
        self.requests
            .get_or_create(&[("kind", kind), ("result", result)])
            .inc();
    }
}
