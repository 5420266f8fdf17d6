//! The metrics of mirrors. Each node counts its own bytes and errors. Only the controller's node shows the others.

use dlog_view::mirrors::MirrorStatus;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

type Labels = [(&'static str, String); 1];

/// A gauge: its name, its help, and its value in a status.
type Figure = (&'static str, &'static str, fn(&MirrorStatus) -> Option<i64>);

const FIGURES: [Figure; 5] = [
    (
        "lag_records",
        "Number of offsets by which a mirror lags behind its source",
        |it| {
            let lags = it.topics.iter().filter_map(|topic| topic.lag_records);
            lags.reduce(i64::saturating_add)
        },
    ),
    (
        "lag_seconds",
        "Longest time since a mirrored topic was last caught up with its source",
        |it| {
            it.topics
                .iter()
                .filter_map(|topic| Some(topic.lag_ms? / 1000))
                .max()
        },
    ),
    (
        "stopped_partitions",
        "Partitions that a mirror has stopped copying",
        |it| {
            Some(
                it.topics
                    .iter()
                    .map(|topic| topic.stopped.len() as i64)
                    .sum(),
            )
        },
    ),
    (
        "group_offsets_age_seconds",
        "Time since a mirror has last copied the offsets of its groups",
        |it| Some(it.offsets_age_ms? / 1000),
    ),
    (
        "late_records",
        "Offsets written to topics at the source after their cut-over",
        |it| {
            it.topics
                .iter()
                .map(|topic| topic.late_records)
                .reduce(i64::saturating_add)
        },
    ),
];

#[derive(Default)]
pub(super) struct MirrorMetrics {
    bytes: Family<Labels, Counter>,
    source_errors: Family<Labels, Counter>,
    gauges: [Family<Labels, Gauge>; FIGURES.len()],
}

fn labels(mirror: &str) -> Labels {
    [("mirror", mirror.to_owned())]
}

impl MirrorMetrics {
    pub(super) fn new(node: &mut Registry) -> Self {
        let (metrics, registry) = (Self::default(), node.sub_registry_with_prefix("mirror"));
        registry.register(
            "bytes",
            "Bytes that this node has fetched from a source",
            metrics.bytes.clone(),
        );
        registry.register(
            "source_errors",
            "Failed requests of this node to a source",
            metrics.source_errors.clone(),
        );
        for ((name, help, _), gauge) in FIGURES.into_iter().zip(&metrics.gauges) {
            registry.register(name, help, gauge.clone());
        }
        metrics
    }

    pub(super) fn count_bytes(&self, mirror: &str, bytes: usize) {
        self.bytes
            .get_or_create(&labels(mirror))
            .inc_by(bytes as u64);
    }

    pub(super) fn count_error(&self, mirror: &str) {
        self.source_errors.get_or_create(&labels(mirror)).inc();
    }

    pub(super) fn show(&self, status: &MirrorStatus) {
        let labels = labels(&status.name);
        for ((.., value), gauge) in FIGURES.into_iter().zip(&self.gauges) {
            match value(status) {
                Some(value) => _ = gauge.get_or_create(&labels).set(value),
                None => _ = gauge.remove(&labels),
            }
        }
    }

    pub(super) fn forget_status(&self, mirror: &str) {
        for gauge in &self.gauges {
            gauge.remove(&labels(mirror));
        }
    }

    pub(super) fn forget(&self, mirror: &str) {
        self.forget_status(mirror);
        self.bytes.remove(&labels(mirror));
        self.source_errors.remove(&labels(mirror));
    }
}
