//! Measures writes while one node runs with a fault, and checks that no acknowledged record is lost.
//!
//! Each trial has a new cluster, so that no verdict or back-off of an earlier one counts. Both producers keep their default
//! timeouts, and write at the same time.

use std::ops::Range;
use std::path::Path;
use std::time::Duration;
use std::{fs, thread};

use anyhow::{Result, ensure};
use clap::{Args, ValueEnum};

use super::brokers::{Brokers, System};
use super::measure::{Tail, let_pass};
use super::producers::Producers;
use super::{NODES, PARTITIONS, given_or};
use crate::eos::programs::Programs;
use crate::faults::{self, Fault, Medium};
use crate::network::on_own_thread;
use crate::retry;

const WARM_UP: Duration = Duration::from_secs(3);
/// Time before the fault in which the healthy latency is measured.
const HEALTHY: Duration = Duration::from_secs(6);
/// The first part of a fault, which does not count for its latency.
const REACTION_NS: u64 = 5_000_000_000;
const HEADER: &str = "| fault | node | system | Java: longest pause, s | p99 after 5 s, ms | healthy p99, ms \
    | librdkafka: longest pause, s | p99 after 5 s, ms | healthy p99, ms |\n|---|---|---|---|---|---|---|---|---|";

// Not a doc comment, which clap would show as the description of the command.
#[derive(Clone, Debug, Args)]
pub(super) struct SickOptions {
    /// Only sick nodes with these faults, separated by commas.
    #[arg(long, value_enum, value_delimiter = ',')]
    fault: Vec<Row>,
    /// Only sick nodes in these roles.
    #[arg(long, value_enum, value_delimiter = ',')]
    role: Vec<NodeRole>,
    /// Only sick nodes, of these systems; dlog by default.
    #[arg(long, value_enum, value_delimiter = ',')]
    system: Vec<System>,
    /// Length of a sick node's fault.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(6..=100))]
    fault_seconds: u64,
}

impl SickOptions {
    /// Whether a flag asks for sick nodes.
    pub(super) fn selects(&self) -> bool {
        !(self.fault.is_empty() && self.role.is_empty() && self.system.is_empty())
    }

    fn trials(&self) -> Vec<Trial> {
        let length = Duration::from_secs(self.fault_seconds);
        let mut trials = Vec::new();
        for &row in given_or(&self.fault, Row::value_variants()) {
            for &role in given_or(&self.role, NodeRole::value_variants()) {
                for &system in given_or(&self.system, &[System::Dlog]) {
                    trials.push(Trial {
                        row,
                        role,
                        system,
                        length,
                    });
                }
            }
        }
        trials
    }
}

/// A fault, as the command line names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Row {
    WritesHang,
    Frozen,
    PeerPort,
    SyncsHang,
    #[value(name = "syncs-2s")]
    Syncs2s,
    #[value(name = "syncs-100ms")]
    Syncs100ms,
    Link,
    Full,
}

impl Row {
    /// `peer` is the other end of a cut link.
    fn fault(self, peer: usize) -> Fault {
        match self {
            Self::WritesHang => Fault::WritesHang,
            Self::Frozen => Fault::Frozen,
            Self::PeerPort => Fault::PeerPortDropped,
            Self::SyncsHang => Fault::SyncsHang,
            Self::Syncs2s => Fault::SlowSyncs(Duration::from_secs(2)),
            Self::Syncs100ms => Fault::SlowSyncs(Duration::from_millis(100)),
            Self::Link => Fault::LinkCut(peer),
            Self::Full => Fault::Full,
        }
    }
}

/// The role of the sick node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum NodeRole {
    /// It leads none of the six partitions.
    Follower,
    /// It leads two of them.
    Leader,
    /// It leads two, and is the controller.
    Controller,
}

/// The places of the nodes in a trial.
#[derive(Debug, PartialEq, Eq)]
struct Layout {
    sick: usize,
    /// Another node that is not the controller.
    peer: usize,
    /// The leader of each partition.
    leaders: Vec<usize>,
}

impl Layout {
    fn new(role: NodeRole, controller: usize) -> Self {
        let sick = (controller + usize::from(role != NodeRole::Controller)) % NODES;
        let leaders = (0..NODES).filter(|node| role != NodeRole::Follower || *node != sick);
        Self {
            sick,
            peer: (controller + 2) % NODES,
            leaders: leaders.cycle().take(PARTITIONS).collect(),
        }
    }
}

/// Runs the selected trials, and prints a table. A failed trial keeps its folder, and the others still run.
pub(super) fn run(programs: &Programs, options: &SickOptions, folder: &Path) -> Result<()> {
    if let Err(error) = faults::prepare(Medium::Loop) {
        ensure!(!options.selects(), "{error:#}");
        println!("  sick nodes are not measured: {error:#}");
        return Ok(());
    }
    let (mut lines, mut failures) = (Vec::new(), 0);
    for trial in options.trials() {
        let Trial {
            row, role, system, ..
        } = trial;
        let folder = folder.join(format!("{row:?}-{role:?}-{system:?}").to_lowercase());
        if folder.exists() {
            fs::remove_dir_all(&folder)?;
        }
        fs::create_dir_all(&folder)?;
        let name = format!("{} | {role:?} | {system:?}", row.fault(0)).to_lowercase();
        match on_own_thread(|| trial.run(programs, &folder)) {
            Ok(cells) => {
                println!("  {name} | {cells}");
                lines.push(format!("| {name} | {cells} |"));
                fs::remove_dir_all(&folder)?;
            }
            Err(error) => {
                println!("  {name}: {error:#}, see {}", folder.display());
                failures += 1;
            }
        }
    }
    println!("\n{HEADER}\n{}\n", lines.join("\n"));
    println!(
        "Each fault lasted {} s. These trials lost no acknowledged record.",
        options.fault_seconds
    );
    ensure!(failures == 0, "{failures} trials failed");
    Ok(())
}

/// One line of the table.
#[derive(Clone, Copy)]
struct Trial {
    row: Row,
    role: NodeRole,
    system: System,
    length: Duration,
}

impl Trial {
    /// Returns the figures as cells of the table.
    fn run(self, programs: &Programs, folder: &Path) -> Result<String> {
        let medium = matches!(self.row, Row::Frozen | Row::Full).then_some(Medium::Loop);
        let mut brokers = Brokers::start(self.system, programs, folder, medium)?;
        let controller = retry("a controller", || brokers.controller())?;
        let layout = Layout::new(self.role, controller);
        retry("the topic", || brokers.create_topic(&layout.leaders))?;
        retry("its leaders", || brokers.check_topic(&layout.leaders))?;
        let mut producers = Producers::start(programs, brokers.bootstrap(), PARTITIONS, folder)?;
        thread::sleep(WARM_UP);
        let healthy = let_pass(HEALTHY);
        // Otherwise the fault would delay the last records of that span.
        producers.until_all_partitions_acknowledge()?;
        brokers.check_topic(&layout.leaders)?;
        ensure!(
            brokers.controller()? == controller,
            "the controller moved before the fault"
        );

        let fault = brokers.inject(layout.sick, self.row.fault(layout.peer))?;
        let sick = let_pass(self.length);
        drop(fault);
        producers.until_all_partitions_acknowledge()?;
        brokers.must_run()?;
        producers.stop_and_check()?;
        let figures = producers
            .tails
            .iter()
            .map(|tail| cells(tail, &healthy, &sick));
        Ok(figures.collect::<Vec<_>>().join(" | "))
    }
}

/// The three figures of one producer.
fn cells(tail: &Tail, healthy: &Range<u64>, sick: &Range<u64>) -> String {
    let p99 = |span: &Range<u64>| match tail.p99(span) {
        Some(time) => format!("{:.1}", time.as_secs_f64() * 1e3),
        None => "no answer".to_owned(),
    };
    let pause = tail.longest_pause(sick).as_secs_f64();
    let settled = sick.start + REACTION_NS..sick.end;
    format!("{pause:.2} | {} | {}", p99(&settled), p99(healthy))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sick_node_has_its_role() {
        for (role, sick, leaders) in [
            (NodeRole::Follower, 0, vec![1, 2, 1, 2, 1, 2]),
            (NodeRole::Leader, 0, vec![0, 1, 2, 0, 1, 2]),
            (NodeRole::Controller, 2, vec![0, 1, 2, 0, 1, 2]),
        ] {
            assert_eq!(
                Layout::new(role, 2),
                Layout {
                    sick,
                    peer: 1,
                    leaders
                }
            );
        }
    }
}
