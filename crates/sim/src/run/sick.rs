//! The phase in which the fault of a minority does not end, and the other nodes must commit within a bound.
//!
//! The other phases end all faults before they check progress. So they miss a cluster that waits for a sick node. Here no operator
//! helps during the fault, and the clients have the long default timeouts.
//!
//! The node keeps running with a slow, hanging or full disk, blocked workers, an unreachable port or a broken link. If all disks
//! stall together, no node may be marked as degraded.

use anyhow::{Context as _, Result, anyhow, ensure};
use dlog_metadata::verdicts;

use super::World;
use super::progress::{Demand, FOREVER_MS, LOOK_INTERVAL_MS, Node, PARTITIONS, TRIPLE, demands};
use crate::clients::{Commit, Pulse};
use crate::faults::{Cut, Fault};
use crate::machine::Sickness;
use crate::watch::report;

/// Time after the start of a fault from which commits count, in ms. Earlier ones may precede its effects.
const SETTLE_MS: u64 = 4_000;

/// Time limit for commits after the start of a fault, in ms. It is below `replica.lag.time.max.ms`, after which a follower leaves
/// the ISR without a verdict.
const BOUND_MS: u64 = 9_000;

/// Time limit for quick commits after a disk has become slow, in ms.
const QUICK_BOUND_MS: u64 = 12_000;

/// Time limit for commits that may need a slow disk, in ms.
const SLOW_BOUND_MS: u64 = 45_000;

/// Time between two checks under one fault, in ms. A verdict that wrongly ends after 10 s does so in this time.
const RECHECK_MS: u64 = 10_000;

/// The delay of a disk that is slow but never stalls, in ms. A commit that takes less time has not waited for a slow disk.
const SLOW_MS: u64 = 300;

/// Time in which a slow disk gets its verdict, in ms.
const VERDICT_MS: u64 = 5_000;

/// Number of slow periods of an unsteady disk.
const SLOW_PERIODS: usize = 3;

/// Limit of new leaders of one partition in these periods.
const MAX_HAND_OVERS: usize = 2;

/// Time for which all disks hang, and for which no verdict may follow, in ms.
const SHARED_STALL_MS: u64 = 4_000;

/// Time limit for a first verdict to end without an operator, in ms.
const RETURN_BOUND_MS: u64 = 45_000;

impl World {
    /// See the module's documentation. The cluster has three nodes, and is healthy before and afterwards.
    pub(super) fn outlast_sick_node(&mut self) -> Result<()> {
        self.run_sick_phase()
            .map_err(|error| anyhow!("{error:#}\n{}", report(&self.machines)))
    }

    fn run_sick_phase(&mut self) -> Result<()> {
        let load = self.begin_pulses(1..=3, &[])?;
        self.run_scenario(&load.pulses())?;
        self.cure()?;
        load.end();
        if self.random.chance(20) {
            self.expect_return()?;
        }
        self.check_pulses(&load)
    }

    /// Draws the fault and its node, and checks the progress.
    fn run_scenario(&mut self, pulses: &[&Pulse]) -> Result<()> {
        let sick = self.draw_node(None)?;
        let (mut afflicted, scenario) = (vec![sick], self.random.below(14));
        let fault = match scenario {
            0..=2 => Fault::Sick(Sickness::HangingDisk, FOREVER_MS),
            3..=4 => Fault::Sick(Sickness::BlockedWorkers, FOREVER_MS),
            5 => Fault::Sick(Sickness::NoSpace, FOREVER_MS),
            6 => Fault::Cut(Cut::PeerPort, FOREVER_MS),
            7 => {
                let peer = self.draw_node(Some(sick))?;
                afflicted.push(peer);
                Fault::Cut(Cut::Link(peer.at + 1), FOREVER_MS)
            }
            8..=10 => return self.outlast_slow_disk(pulses, sick).context("a slow disk"),
            11 => {
                return self
                    .outlast_slow_and_dead(pulses, sick)
                    .context("a slow and a dead node");
            }
            12 => {
                return self
                    .outlast_unsteady_disk(pulses, sick)
                    .context("an unsteady disk");
            }
            _ => {
                return self
                    .outlast_shared_stall(pulses)
                    .context("a stall of all disks");
            }
        };
        let role = if self.is_controller(sick) {
            "the controller, node"
        } else {
            "node"
        };
        self.impose(fault, sick);
        self.expect_lasting_progress(&demands(&self.spared(pulses, &afflicted)?, BOUND_MS))
            .with_context(|| format!("{fault:?} at {role} {}", sick.id))
    }

    /// Partitions with three replicas must become quick again. The others keep the slow replica in their ISR.
    fn outlast_slow_disk(&mut self, pulses: &[&Pulse], slow: Node) -> Result<()> {
        let delay_ms = [SLOW_MS, SLOW_MS, 1_000][self.random.index(3)];
        self.slow_down(slow, delay_ms);
        let mut demands = demands(&self.spared(pulses, &[slow])?, SLOW_BOUND_MS);
        for demand in &mut demands {
            if demand.pulse.commit == Commit::Records && demand.pulse.topic == TRIPLE {
                (demand.bound_ms, demand.within_ms) = (QUICK_BOUND_MS, SLOW_MS);
            }
        }
        self.expect_lasting_progress(&demands)
    }

    /// A second node dies before or after the verdict. Commits then need the slow node.
    fn outlast_slow_and_dead(&mut self, pulses: &[&Pulse], slow: Node) -> Result<()> {
        self.slow_down(slow, SLOW_MS);
        let alive_ms = self.random.below(2 * VERDICT_MS);
        self.wait(alive_ms)?;
        let dead = self.draw_node(Some(slow))?;
        self.impose(Fault::Kill(FOREVER_MS), dead);
        let demands = demands(&self.spared(pulses, &[slow, dead])?, SLOW_BOUND_MS);
        self.expect_progress(&demands, SETTLE_MS)
    }

    /// A disk that is slow every few seconds must not move the leaders each time.
    fn outlast_unsteady_disk(&mut self, pulses: &[&Pulse], slow: Node) -> Result<()> {
        let mut leaders = vec![Vec::<i32>::new(); PARTITIONS as usize];
        let mut note_leaders = |world: &Self| -> Result<()> {
            let image = world.image()?;
            let topic = image.topic(TRIPLE).context("no topic")?;
            for (seen, state) in leaders.iter_mut().zip(topic.partitions.iter()) {
                seen.extend(state.leader);
                seen.dedup();
            }
            Ok(())
        };
        for _ in 0..SLOW_PERIODS {
            self.slow_down(slow, SLOW_MS);
            self.wait_and_check(VERDICT_MS, &mut note_leaders)?;
            self.cure()?;
            let good_ms = 1_000 + self.random.below(4_000);
            self.wait_and_check(good_ms, &mut note_leaders)?;
        }
        let is_bounded = |seen: &Vec<i32>| seen.len() <= 1 + MAX_HAND_OVERS;
        ensure!(
            leaders.iter().all(is_bounded),
            "too many hand-overs: the partitions of {TRIPLE} had the leaders {leaders:?}"
        );
        self.expect_progress(&demands(pulses, BOUND_MS), 0)
    }

    fn outlast_shared_stall(&mut self, pulses: &[&Pulse]) -> Result<()> {
        let expect_no_verdict = |world: &Self| -> Result<()> {
            let judged = world.judged_nodes();
            ensure!(judged.is_empty(), "a false verdict on the nodes {judged:?}");
            Ok(())
        };
        for node in self.nodes() {
            self.impose(Fault::Sick(Sickness::HangingDisk, SHARED_STALL_MS), node);
        }
        self.wait_and_check(SHARED_STALL_MS, expect_no_verdict)?;
        self.cure()?;
        self.wait_and_check(SHARED_STALL_MS, expect_no_verdict)?;
        self.expect_progress(&demands(pulses, BOUND_MS), 0)
    }

    /// Checks the progress after the start of a fault. Some runs check it again later.
    fn expect_lasting_progress(&mut self, demands: &[Demand<'_>]) -> Result<()> {
        self.expect_progress(demands, SETTLE_MS)?;
        if self.random.chance(20) {
            self.wait(RECHECK_MS)?;
            self.expect_progress(demands, 0)
                .context("the second check")?;
        }
        Ok(())
    }

    /// Advances the time until all first verdicts have ended without an operator. Those after a relapse may take minutes.
    fn expect_return(&mut self) -> Result<()> {
        let (image, mut waiting) = (self.image()?, self.judged_nodes());
        waiting.retain(|node| verdicts::verdict(&image, *node).is_some_and(|it| it.relapses == 0));
        let until_ms = self.now_ms() + RETURN_BOUND_MS;
        while self.judged_nodes().iter().any(|it| waiting.contains(it)) {
            ensure!(
                self.now_ms() < until_ms,
                "the nodes {waiting:?} keep their verdicts {RETURN_BOUND_MS} ms after the last fault"
            );
            self.wait(LOOK_INTERVAL_MS)?;
        }
        Ok(())
    }

    fn wait_and_check(
        &mut self,
        time_ms: u64,
        mut check: impl FnMut(&Self) -> Result<()>,
    ) -> Result<()> {
        for _ in 0..time_ms / LOOK_INTERVAL_MS {
            self.wait(LOOK_INTERVAL_MS)?;
            check(self)?;
        }
        Ok(())
    }

    /// The clients whose partition has a replica on a node without a fault.
    fn spared<'a>(&self, pulses: &[&'a Pulse], afflicted: &[Node]) -> Result<Vec<&'a Pulse>> {
        let (image, mut spared) = (self.image()?, Vec::new());
        let is_healthy = |id: &i32| afflicted.iter().all(|node| node.id != *id);
        for pulse in pulses {
            let topic = image.topic(pulse.topic).context("no topic")?;
            let state = topic.partition(pulse.partition).context("no partition")?;
            if state.replicas.iter().any(is_healthy) {
                spared.push(*pulse);
            }
        }
        Ok(spared)
    }

    fn slow_down(&mut self, node: Node, delay_ms: u64) {
        self.impose(Fault::Sick(Sickness::SlowDisk(delay_ms), FOREVER_MS), node);
    }
}
