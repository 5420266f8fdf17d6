//! Metrics of the watchdog: findings, verdicts, and the figures of this node.
//!
//! *They come from memory, and need no lock that a worker holds during I/O. So a node with a frozen disk can serve them.*

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use dlog_broker_cluster::Cluster;
use dlog_broker_node::metrics::encode::{counter, gauge, gauges};
use dlog_metadata::verdicts::{self, Sign, Stage, Verdict};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::text::encode_registry;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet};
use prometheus_client::registry::Registry;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct NodeLabel {
    node: i32,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct SignLabel {
    node: i32,
    sign: &'static str,
}

/// These metrics as text, without `# EOF`. The node's registry has them too.
pub fn encode(cluster: &Cluster) -> String {
    Vitals::of(cluster).into_text()
}

/// The values of one scrape.
#[derive(Debug, Default)]
pub(super) struct Vitals {
    findings: BTreeMap<i32, Sign>,
    verdicts: BTreeMap<i32, Verdict>,
    demoted: Vec<i32>,
    verdicts_seen: u64,
    stalled_for: Duration,
    blocked_for: Duration,
    sync_time: Duration,
}

impl Vitals {
    pub(super) fn of(cluster: &Cluster) -> Self {
        let (image, own) = (cluster.image(), cluster.watchdog.own());
        let nodes = || image.brokers().map(|broker| broker.node_id);
        let verdict = |node: i32| Some((node, cluster.newest_verdict(&image, node)?));
        Self {
            findings: cluster.watchdog.findings(),
            verdicts: nodes().filter_map(verdict).collect(),
            demoted: nodes()
                .filter(|node| verdicts::is_demoted(&image, *node))
                .collect(),
            verdicts_seen: cluster.tally.verdicts(),
            stalled_for: own.stalled_for,
            blocked_for: own.blocked_for,
            sync_time: own.sync_time.unwrap_or_default(),
        }
    }

    fn into_text(self) -> String {
        let (mut registry, mut text) = (Registry::with_prefix("dlog"), String::new());
        registry.register_collector(Box::new(self));
        // Writing to a string cannot fail.
        let _ = encode_registry(&mut text, &registry);
        text
    }

    pub(super) fn encode_all(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        self.encode_verdicts(encoder)?;
        self.encode_findings(encoder)?;
        let help = "Age of the oldest unfinished write or sync";
        gauge(
            encoder,
            "disk_stalled_seconds",
            help,
            self.stalled_for.as_secs_f64(),
        )?;
        let help = "Typical duration of recent syncs, or 0";
        gauge(
            encoder,
            "disk_sync_seconds",
            help,
            self.sync_time.as_secs_f64(),
        )?;
        let help = "Time for which the worker threads have been blocked";
        gauge(
            encoder,
            "workers_blocked_seconds",
            help,
            self.blocked_for.as_secs_f64(),
        )
    }

    fn encode_verdicts(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let in_stage = |stage: Stage| {
            let found = self
                .verdicts
                .iter()
                .filter(move |(_, it)| it.stage == stage);
            found.map(|(node, it)| (label(*node, it.sign), 1_i64))
        };
        let help = "1 for each degraded node";
        gauges(encoder, "node_degraded", help, in_stage(Stage::Degraded))?;
        let help = "1 for each formerly degraded node that does not lead yet";
        gauges(
            encoder,
            "node_recovering",
            help,
            in_stage(Stage::Recovering),
        )?;
        let help = "1 for each demoted node";
        let demoted = self.demoted.iter().map(|&node| (NodeLabel { node }, 1_i64));
        gauges(encoder, "node_demoted", help, demoted)?;
        let help = "Times that a node became degraded";
        counter(encoder, "node_verdicts", help, self.verdicts_seen)
    }

    fn encode_findings(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let findings = || {
            self.findings
                .iter()
                .map(|(node, sign)| (label(*node, *sign), *sign))
        };
        let help = "1 for each node that shows a symptom, degraded or not";
        gauges(
            encoder,
            "node_sick",
            help,
            findings().map(|(label, _)| (label, 1_i64)),
        )?;
        let help = "Duration of the slow sync, stall or blockage";
        let delays =
            findings().filter_map(|(label, sign)| Some((label, delay(sign)?.as_secs_f64())));
        gauges(encoder, "node_delay_seconds", help, delays)
    }
}

impl Collector for Vitals {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        self.encode_all(&mut encoder)
    }
}

fn label(node: i32, sign: Sign) -> SignLabel {
    SignLabel {
        node,
        sign: sign.name(),
    }
}

fn delay(sign: Sign) -> Option<Duration> {
    match sign {
        Sign::Stall { for_ms } | Sign::Blocked { for_ms } => Some(Duration::from_millis(for_ms)),
        Sign::Slow { sync_us, .. } => Some(Duration::from_micros(sync_us)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_names_node_sign_and_figure() {
        let sign = Sign::Stall { for_ms: 1_500 };
        let verdict = |stage| Verdict {
            sign,
            stage,
            relapses: 0,
        };
        let vitals = Vitals {
            findings: BTreeMap::from([(3, sign)]),
            verdicts: BTreeMap::from([
                (2, verdict(Stage::Recovered)),
                (3, verdict(Stage::Degraded)),
            ]),
            verdicts_seen: 2,
            ..Vitals::default()
        };
        let text = vitals.into_text();
        let lines: Vec<_> = text
            .lines()
            .filter(|it| it.starts_with("dlog_node_"))
            .collect();
        let expected = [
            r#"dlog_node_degraded{node="3",sign="stall"} 1"#,
            "dlog_node_verdicts_total 2",
            r#"dlog_node_sick{node="3",sign="stall"} 1"#,
            r#"dlog_node_delay_seconds{node="3",sign="stall"} 1.5"#,
        ];
        assert_eq!(lines, expected);
        assert!(!text.contains("# EOF"));
    }
}
