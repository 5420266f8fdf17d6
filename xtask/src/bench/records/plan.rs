//! The options that choose setups, loads and contenders, and the plan that follows from them.

use std::path::{Path, PathBuf};

use clap::Args;
use clap::builder::PossibleValuesParser;

use super::catalog::{self, Contender, Load, Work};
use super::disk::DiskKind;
use super::results::Setup;
use super::warm_up::FIRST_SECONDS;

/// The options of `cargo xtask bench` without `--duties` and `--tls`.
#[derive(Clone, Debug, Args)]
#[group(conflicts_with_all = ["duties", "tls"])]
pub struct RecordOptions {
    /// Compare the server with this older dlog binary instead of Kafka, in short rounds. With --complete, add it to that run. Work
    /// deferred beyond a round is not counted, so confirm a gain with --seconds 20.
    #[arg(long, value_name = "PATH", conflicts_with = "mirror")]
    pub(in crate::bench) against: Option<PathBuf>,
    /// As --against, for the server's own code built with the profile dist.
    #[arg(long, value_name = "PATH", conflicts_with = "mirror")]
    against_dist: Option<PathBuf>,
    /// Loads, or groups of loads. By default those of the complete run, and in a comparison of builds a shorter selection.
    #[arg(long, value_delimiter = ',', value_parser = PossibleValuesParser::new(catalog::names()))]
    loads: Vec<String>,
    /// By default dlog and kafka, and all for 6x1 and 1000x100 on one node.
    #[arg(long, value_enum, value_delimiter = ',')]
    contenders: Vec<Contender>,
    /// Numbers of nodes. Each node has a replica of each partition. By default 1 or 3, or both, depending on the load.
    #[arg(long, value_delimiter = ',', value_parser = clap::value_parser!(u32).range(1..=3))]
    nodes: Vec<u32>,
    /// The same as --nodes 3.
    #[arg(long, conflicts_with_all = ["nodes", "complete"])]
    cluster: bool,
    /// Disks. All but the own one need root.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "own")]
    disks: Vec<DiskKind>,
    /// Measure all setups: one node on each disk, and three nodes on the machine's own disk. This takes hours, and needs root, Java,
    /// Maven, Python, kcat, perf, xfsprogs, a C compiler and 25 GB of free space.
    #[arg(long, conflicts_with_all = ["nodes", "disks"])]
    pub complete: bool,
    /// Leave out the loads of the Java clients.
    #[arg(long)]
    no_java: bool,
    /// Records a second of the load production-fixed. Both brokers must sustain them.
    #[arg(long, default_value_t = 5000, value_parser = clap::value_parser!(u32).range(10..=200_000))]
    pub production_rate: u32,
    /// Seconds after which the warm-up for a load begins no further window.
    #[arg(long, default_value_t = 120)]
    pub warm_up_cap: u64,
    /// Least seconds of warm-up after Kafka's start, even beyond the cap. A cluster gets twice as many, and five times as many with
    /// TLS. By default 60, within the cap.
    #[arg(long, value_parser = clap::value_parser!(u64).range(..=3600))]
    first_warm_up: Option<u64>,
    /// Begin no load after so many minutes, and report the results so far.
    #[arg(long, value_name = "MINUTES")]
    pub stop_after: Option<u32>,
    /// GiB in the log that is recovered after SIGKILL; 0 leaves that out.
    #[arg(long, default_value_t = 4)]
    pub recovery_gib: u64,
    /// GiB of a loop device. It must hold all that one round writes.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..=4096))]
    pub disk_gib: u64,
    /// Do not fill the page cache before a round. This is quicker, and less exact on a virtual machine.
    #[arg(long)]
    pub no_cache_fill: bool,
    /// The file that collects the results of all runs; a relative path begins at the repository. By default
    /// target/bench/results.json; a comparison of builds replaces target/bench/comparison.json.
    #[arg(long)]
    results: Option<PathBuf>,
    /// Skip the loads that have all their rounds in that file.
    #[arg(long)]
    pub resume: bool,
    /// Measure nothing, and print the tables from that file.
    #[arg(long)]
    pub report: bool,
}

/// A load with its contenders.
pub struct Step {
    pub load: Load,
    pub contenders: Vec<Contender>,
}

impl RecordOptions {
    /// The program of one of [`Contender::OTHER_BUILDS`], if it takes part.
    pub fn program_of(&self, contender: Contender) -> Option<&Path> {
        match contender {
            Contender::Old => self.against.as_deref(),
            Contender::Dist => self.against_dist.as_deref(),
            _ => None,
        }
    }

    pub fn has_other_build(&self) -> bool {
        self.against.is_some() || self.against_dist.is_some()
    }

    /// Whether the run is a short comparison of builds.
    pub fn is_comparison(&self) -> bool {
        self.has_other_build() && !self.complete
    }

    /// The shortest warm-up after Kafka's start. The compilers of a cluster share the cores, and TLS gives them more work.
    pub fn first_warm_up_seconds(&self, nodes: u32, is_secured: bool) -> u64 {
        let factor = match (nodes, is_secured) {
            (1, _) => 1,
            (_, false) => 2,
            (_, true) => 5,
        };
        let default = (FIRST_SECONDS * factor).min(self.warm_up_cap);
        self.first_warm_up
            .map_or(default, |seconds| seconds * factor)
    }

    /// The length of a round. A complete run doubles it for the loads whose p99 has a target, because that needs more samples.
    pub fn round_seconds(&self, load: Load, seconds: u64) -> u64 {
        match load.work {
            Work::Production { is_paced: true } | Work::CatchUp if self.complete => seconds * 2,
            _ => seconds,
        }
    }

    pub fn results_file(&self) -> &Path {
        match &self.results {
            Some(named) => named,
            None if self.is_comparison() => Path::new("target/bench/comparison.json"),
            None => Path::new("target/bench/results.json"),
        }
    }

    /// Whether the run begins with the saved results. Those of an earlier comparison are usually about other builds.
    pub fn reads_results(&self) -> bool {
        !self.is_comparison() || self.results.is_some() || self.resume || self.report
    }

    /// The setups in the order in which they run, each with its steps.
    pub fn plan(&self) -> Vec<(Setup, Vec<Step>)> {
        let on = |disk, nodes| Setup { disk, nodes };
        let mut setups = Vec::new();
        if self.complete {
            setups.extend([Setup::THREE_NODES, Setup::ONE_NODE]);
            setups.extend([DiskKind::Slow, DiskKind::Ext4, DiskKind::Xfs].map(|disk| on(disk, 1)));
        } else {
            let nodes: &[u32] = match &self.nodes[..] {
                [] if self.cluster => &[3],
                [] => &[1, 3],
                named => named,
            };
            for disk in &self.disks {
                setups.extend(nodes.iter().map(|nodes| on(*disk, *nodes)));
            }
        }
        let planned = setups.into_iter().map(|setup| (setup, self.steps(setup)));
        planned.collect()
    }

    fn steps(&self, setup: Setup) -> Vec<Step> {
        let mut loads = match &self.loads[..] {
            [] if self.is_comparison() => compared_loads(setup.nodes),
            [] => catalog::select(default_loads(setup)),
            named => catalog::select(named),
        };
        loads.retain(|load| !(self.no_java && load.work.has_java_client()));
        if self.nodes.is_empty() && !self.cluster && !self.complete {
            loads.retain(|load| self.default_nodes(*load).contains(&setup.nodes));
        }
        if self.complete {
            // Loads with a target come first, in case the time runs out. Those with TLS stay together, and share one Kafka.
            loads.sort_by_key(|load| (!load.is_secured, !is_compared(*load, 1)));
        }
        let step = |load| Step {
            load,
            contenders: self.contenders(setup, load),
        };
        loads.into_iter().map(step).collect()
    }

    /// The numbers of nodes that a load runs on if no option chooses them.
    fn default_nodes(&self, load: Load) -> &'static [u32] {
        match load.work {
            Work::Production { .. } | Work::Idle => &[3],
            Work::Everyday(_) | Work::Sequential { assigned: 0 } => &[1, 3],
            _ if self.is_comparison() && is_compared(load, 3) => &[1, 3],
            _ => &[1],
        }
    }

    fn contenders(&self, setup: Setup, load: Load) -> Vec<Contender> {
        let wanted: &[Contender] = match &self.contenders[..] {
            [] if self.is_comparison() => &[Contender::Dlog],
            [] => default_contenders(setup, load),
            named => named,
        };
        let all = Contender::PUBLISHED
            .into_iter()
            .chain(Contender::OTHER_BUILDS);
        let joins = |build| {
            self.program_of(build).is_some()
                && (!self.complete || joins_complete_run(build, setup, load))
        };
        all.filter(|one| wanted.contains(one) || joins(*one))
            .collect()
    }
}

/// Whether a complete run needs one of [`Contender::OTHER_BUILDS`] for a load.
fn joins_complete_run(build: Contender, setup: Setup, load: Load) -> bool {
    if build == Contender::Old {
        return matches!(setup.disk, DiskKind::Own | DiskKind::Slow);
    }
    setup.disk == DiskKind::Own && is_compared(load, setup.nodes)
}

fn is_compared(load: Load, nodes: u32) -> bool {
    compared_loads(nodes)
        .iter()
        .any(|one| one.name == load.name)
}

/// The loads of a comparison of builds: those with a target of their own, and a sample of the others.
fn compared_loads(nodes: u32) -> Vec<Load> {
    if nodes > 1 {
        return catalog::select(&[
            "everyday-librdkafka",
            "idle",
            "sequential",
            "production-fixed",
            "6x1",
            "1000x100",
        ]);
    }
    catalog::select(&[
        "everyday-librdkafka",
        "sequential",
        "sessionless-1",
        "sessionless-1000",
        "paced",
        "6x1",
        "100x32",
        "1000x100",
        "catch-up",
        "connections-1000",
        "10000x100",
        "tls",
    ])
}

/// The loads of a setup in a complete run.
fn default_loads(setup: Setup) -> &'static [&'static str] {
    match (setup.disk, setup.nodes) {
        (DiskKind::Own, 1) => &[
            "everyday",
            "shapes",
            "paced",
            "clients",
            "follow-none",
            "follow-1-of-1000",
            "catch-up",
            "scale",
            "tls",
            "restart",
        ],
        (DiskKind::Own, _) => &[
            "everyday-librdkafka",
            "everyday-java",
            "idle",
            "sequential",
            "production",
            "6x1",
            "100x32",
            "1000x100",
        ],
        (DiskKind::Ext4 | DiskKind::Xfs, _) => &["1000x100"],
        (DiskKind::Slow, _) => &["1000x100", "paced"],
    }
}

fn default_contenders(setup: Setup, load: Load) -> &'static [Contender] {
    if setup == Setup::ONE_NODE && matches!(load.name, "6x1" | "1000x100") {
        &Contender::PUBLISHED
    } else {
        &Contender::DEFAULTS
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::bench::BenchOptions;
    use crate::test::parsed;

    /// The setups and loads that these arguments choose.
    pub fn planned(arguments: &str) -> Vec<(Setup, &'static str)> {
        let plan = parsed::<BenchOptions>(arguments).records.plan();
        let loads = plan
            .iter()
            .flat_map(|(setup, steps)| steps.iter().map(|step| (*setup, step.load.name)));
        loads.collect()
    }

    #[test]
    fn a_load_has_its_own_numbers_of_nodes_unless_they_are_chosen() {
        let (one, three) = (Setup::ONE_NODE, Setup::THREE_NODES);
        assert_eq!(
            planned("--loads 6x1,production-max"),
            [(one, "6x1"), (three, "production-max")]
        );
        assert_eq!(
            planned("--against old --loads 6x1,paced"),
            [(one, "6x1"), (one, "paced"), (three, "6x1")]
        );
        assert_eq!(
            planned("--against old --loads paced --nodes 3"),
            [(three, "paced")]
        );
    }

    #[test]
    fn a_comparison_is_short_and_has_no_kafka_unless_the_run_is_complete() {
        use Contender::{Dlog, Kafka, Old};
        for (arguments, length, contenders) in [
            ("--loads paced --against old", (2, 3), &[Dlog, Old][..]),
            (
                "--loads paced --against old --complete",
                (3, 20),
                &[Dlog, Kafka, Old],
            ),
        ] {
            let options: BenchOptions = parsed(arguments);
            assert_eq!((options.rounds, options.seconds), length);
            assert_eq!(options.records.plan()[0].1[0].contenders, contenders);
        }
    }

    #[test]
    fn only_a_chosen_first_warm_up_exceeds_the_cap() {
        for (arguments, expected) in [
            ("--complete", [60, 120]),
            ("--warm-up-cap 8", [8, 8]),
            ("--warm-up-cap 8 --first-warm-up 40", [40, 200]),
        ] {
            let options = parsed::<BenchOptions>(arguments).records;
            assert_eq!(
                [1, 3].map(|nodes| options.first_warm_up_seconds(nodes, true)),
                expected
            );
        }
    }

    #[test]
    fn a_complete_run_begins_with_production_and_the_other_targets() {
        let plan = planned("--complete");
        assert_eq!(plan[0], (Setup::THREE_NODES, "production-fixed"));
        let place = |load| {
            plan.iter()
                .position(|one| *one == (Setup::ONE_NODE, load))
                .unwrap()
        };
        assert!(
            ["tls-fetch", "6x1", "10000x100", "6x6", "restart"]
                .map(place)
                .is_sorted()
        );
    }
}
