//! The options that choose setups, loads and contenders, and the plan that follows from them.

use std::path::PathBuf;

use clap::Args;
use clap::builder::PossibleValuesParser;

use super::catalog::{self, Contender, Load, SHAPES, Work};
use super::disk::DiskKind;
use super::results::Setup;

/// The options of `cargo xtask bench` without `--duties` and `--tls`.
#[derive(Clone, Debug, Args)]
#[group(conflicts_with_all = ["duties", "tls"])]
pub struct RecordOptions {
    /// Loads, or groups of loads. By default all for one node on its own disk, and else shapes and paced.
    #[arg(long, value_delimiter = ',', value_parser = PossibleValuesParser::new(catalog::names()))]
    loads: Vec<String>,
    /// By default all four for shapes and paced on the own disk, and else dlog and kafka.
    #[arg(long, value_enum, value_delimiter = ',')]
    contenders: Vec<Contender>,
    /// Numbers of nodes. Each node has a replica of each partition.
    #[arg(long, value_delimiter = ',', default_value = "1", value_parser = clap::value_parser!(u32).range(1..=3))]
    nodes: Vec<u32>,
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
            for disk in &self.disks {
                setups.extend(self.nodes.iter().map(|nodes| on(*disk, *nodes)));
            }
        }
        let planned = setups.into_iter().map(|setup| (setup, self.steps(setup)));
        planned.collect()
    }

    fn steps(&self, setup: Setup) -> Vec<Step> {
        let mut loads = match &self.loads[..] {
            [] if setup == Setup::ONE_NODE => catalog::select(&["all"]),
            [] => catalog::select(&["shapes", "paced"]),
            named => catalog::select(named),
        };
        loads.retain(|load| !(self.no_java && load.work.has_java_client()));
        let step = |load: Load| {
            let is_main = matches!(load.work, Work::Paced)
                || SHAPES.iter().any(|shape| shape.name == load.name);
            let wanted: &[Contender] = match &self.contenders[..] {
                [] if is_main && setup.disk == DiskKind::Own => &Contender::ALL,
                [] => &Contender::DEFAULTS,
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
