//! The options that choose setups, loads and contenders, and the plan that follows from them.

use std::path::PathBuf;

use clap::Args;
use clap::builder::PossibleValuesParser;

use super::catalog::{self, Contender, Load, SHAPES};
use super::disk::DiskKind;
use super::results::Setup;

/// The options of `cargo xtask bench` without `--duties` and `--tls`.
#[derive(Clone, Debug, Args)]
#[group(conflicts_with_all = ["duties", "tls"])]
pub struct RecordOptions {
    /// Loads, or groups of loads. By default those of docs/PERFORMANCE.md.
    #[arg(long, value_delimiter = ',', value_parser = PossibleValuesParser::new(catalog::names()))]
    loads: Vec<String>,
    /// By default those of docs/PERFORMANCE.md: dlog and kafka, and more for the shapes on the own disk.
    #[arg(long, value_enum, value_delimiter = ',')]
    contenders: Vec<Contender>,
    /// Numbers of nodes. Each node has a replica of each partition.
    #[arg(long, value_delimiter = ',', default_value = "1", value_parser = clap::value_parser!(u32).range(1..=3))]
    nodes: Vec<u32>,
    /// The same as --nodes 3.
    #[arg(long, conflicts_with_all = ["nodes", "complete"])]
    cluster: bool,
    /// Disks. All but the own one need root.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "own")]
    disks: Vec<DiskKind>,
    /// All setups of docs/PERFORMANCE.md: one node on each disk, and three nodes on the own one.
    #[arg(long, conflicts_with_all = ["nodes", "disks"])]
    complete: bool,
    /// Leave out the loads of the Java clients.
    #[arg(long)]
    no_java: bool,
    /// Most seconds of warm-up for each load.
    #[arg(long, default_value_t = 120)]
    pub warm_up_cap: u64,
    /// GiB in the log that is recovered after SIGKILL; 0 leaves that out.
    #[arg(long, default_value_t = 4)]
    pub recovery_gib: u64,
    /// GiB of a loop device. It must hold all that one round writes.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..=4096))]
    pub disk_gib: u64,
    /// Do not fill the page cache before a round. This is quicker, and less exact on a virtual machine.
    #[arg(long)]
    pub no_cache_fill: bool,
    /// The file that collects the results of all runs; a relative path begins at the repository.
    #[arg(long, default_value = "target/bench/results.json")]
    pub results: PathBuf,
    /// Skip the loads that have all their rounds in that file.
    #[arg(long)]
    pub resume: bool,
    /// Measure nothing, and make the tables from that file.
    #[arg(long)]
    pub report: bool,
}

/// A load with its contenders.
pub struct Step {
    pub load: Load,
    pub contenders: Vec<Contender>,
}

impl RecordOptions {
    /// The setups in the order in which they run, each with its steps.
    pub fn plan(&self) -> Vec<(Setup, Vec<Step>)> {
        let on = |disk, nodes| Setup { disk, nodes };
        let mut setups = Vec::new();
        if self.complete {
            setups.extend([Setup::ONE_NODE, Setup::THREE_NODES]);
            setups.extend([DiskKind::Ext4, DiskKind::Xfs, DiskKind::Slow].map(|disk| on(disk, 1)));
        } else {
            let nodes: &[u32] = if self.cluster { &[3] } else { &self.nodes };
            for disk in &self.disks {
                setups.extend(nodes.iter().map(|nodes| on(*disk, *nodes)));
            }
        }
        let planned = setups.into_iter().map(|setup| (setup, self.steps(setup)));
        planned.collect()
    }

    fn steps(&self, setup: Setup) -> Vec<Step> {
        let mut loads = match &self.loads[..] {
            [] => catalog::select(default_loads(setup)),
            named => catalog::select(named),
        };
        loads.retain(|load| !(self.no_java && load.work.has_java_client()));
        let step = |load: Load| {
            let wanted: &[Contender] = match &self.contenders[..] {
                [] => default_contenders(setup, load),
                named => named,
            };
            let contenders = Contender::ALL
                .into_iter()
                .filter(|one| wanted.contains(one));
            Step {
                load,
                contenders: contenders.collect(),
            }
        };
        loads.into_iter().map(step).collect()
    }
}

/// The loads of a setup in a complete run. Each takes about three minutes for two contenders.
fn default_loads(setup: Setup) -> &'static [&'static str] {
    match (setup.disk, setup.nodes) {
        (DiskKind::Own, 1) => &[
            "shapes",
            "paced",
            "clients",
            "follow-none",
            "follow-1-of-1",
            "follow-1-of-1000",
            "catch-up",
            "scale",
            "restart",
        ],
        (DiskKind::Own, _) => &["shapes"],
        (DiskKind::Ext4 | DiskKind::Xfs, _) => &["1000x100"],
        (DiskKind::Slow, _) => &["1000x100", "paced"],
    }
}

fn default_contenders(setup: Setup, load: Load) -> &'static [Contender] {
    let is_shape = SHAPES.iter().any(|shape| shape.name == load.name);
    match (setup.disk, setup.nodes) {
        (DiskKind::Own, 1) if is_shape => &Contender::ALL,
        (DiskKind::Own, _) if is_shape && load.partitions >= 100 => {
            &[Contender::Dlog, Contender::Kafka, Contender::DlogOs]
        }
        _ => &Contender::DEFAULTS,
    }
}
