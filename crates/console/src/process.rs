//! Resource usage of this process, under the standard names of Prometheus clients.
//!
//! Each scrape reads the values again. A value that the system does not tell is left out.

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::{Registry, Unit};

use crate::system::{self, Usage};

/// A separate registry for the metrics of the process, because their names have no prefix.
pub fn registry() -> Registry {
    let mut registry = Registry::default();
    registry.register_collector(Box::new(Process));
    registry
}

#[derive(Debug)]
struct Process;

impl Collector for Process {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let Usage {
            cpu_seconds,
            threads,
            resident_bytes,
        } = system::usage();
        let open_files = system::open_files();
        if let Some(seconds) = cpu_seconds {
            let help = "CPU time of the process, user and system";
            one(
                &mut encoder,
                "process_cpu",
                help,
                Some(&Unit::Seconds),
                &ConstCounter::new(seconds),
            )?;
        }
        let gauges = [
            (
                "process_resident_memory",
                "Resident memory",
                Some(Unit::Bytes),
                resident_bytes,
            ),
            ("process_threads", "Threads", None, threads),
            (
                "process_open_fds",
                "Open files and sockets",
                None,
                open_files.map(|n| n as i64),
            ),
            (
                "process_max_fds",
                "Maximum number of open files and sockets",
                None,
                most_open_files(),
            ),
        ];
        for (name, help, unit, value) in gauges {
            if let Some(value) = value {
                one(
                    &mut encoder,
                    name,
                    help,
                    unit.as_ref(),
                    &ConstGauge::new(value),
                )?;
            }
        }
        Ok(())
    }
}

fn one(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    unit: Option<&Unit>,
    metric: &impl EncodeMetric,
) -> Result<(), std::fmt::Error> {
    let metric_encoder = encoder.encode_descriptor(name, help, unit, metric.metric_type())?;
    metric.encode(metric_encoder)
}

fn most_open_files() -> Option<i64> {
    use rustix::process::{Resource, getrlimit};
    i64::try_from(getrlimit(Resource::Nofile).current?).ok()
}
