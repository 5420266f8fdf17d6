//! The phase in which the fault of a minority does not end, and the other nodes must commit within a bound.
//!
//! The other phases end all faults before they check progress. So they miss a cluster that waits for a sick node. Here no operator
//! helps during the fault, and the clients have the long default timeouts.

use std::sync::Arc;

use anyhow::{Context as _, Result, anyhow, ensure};
use dlog_client::ClientConfig;
use dlog_metadata::verdicts;

use super::{PULSED, World};
use crate::clients::{self, Commit, Pulse, Shared};
use crate::faults::{Cut, Fault};
use crate::ledger::Observer;
use crate::machine::Sickness;
use crate::watch::{self, report};

/// Number of partitions of each topic of this phase, and of each topic of coordinators.
const PARTITIONS: i32 = 3;

/// The topic with three replicas.
const TRIPLE: &str = PULSED[2];

/// The duration of the faults, in ms. It is longer than each check.
const FOREVER_MS: u64 = 3_600_000;

/// Time between two looks at the cluster, in ms.
const LOOK_INTERVAL_MS: u64 = 50;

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

/// Time limit for followers to learn the last high watermark, in ms.
const FOLLOW_BOUND_MS: u64 = 5_000;

/// A node that served at the start of the phase.
#[derive(Clone, Copy)]
struct Node {
    id: i32,
    /// The index of its machine.
    at: usize,
}

/// The required progress of one client.
struct Demand<'a> {
    pulse: &'a Pulse,
    /// Time limit after the start of the fault, in ms.
    bound_ms: u64,
    /// Limit of the duration of the commit, in ms.
    within_ms: u64,
}

/// Requires a commit of any duration from each client.
fn demands<'a>(pulses: &[&'a Pulse], bound_ms: u64) -> Vec<Demand<'a>> {
    let within_ms = u64::MAX;
    let demand = |pulse| Demand {
        pulse,
        bound_ms,
        within_ms,
    };
    pulses.iter().copied().map(demand).collect()
}

/// One client for each partition and each coordinator, and one for the controller.
fn all_pulses() -> Vec<Arc<Pulse>> {
    let mut pulses = vec![Pulse::new(Commit::Setting, TRIPLE, 0)];
    for index in 0..PARTITIONS {
        pulses.extend(PULSED.map(|topic| Pulse::new(Commit::Records, topic, index)));
        let coordinated = [Commit::Offset, Commit::Transaction];
        pulses.extend(coordinated.map(|commit| Pulse::new(commit, TRIPLE, index)));
    }
    pulses
}

impl World {
    /// See the module's documentation. The cluster has three nodes, and is healthy before and afterwards.
    pub(super) fn outlast_sick_node(&mut self) -> Result<()> {
        self.run_sick_phase()
            .map_err(|error| anyhow!("{error:#}\n{}", report(&self.machines)))
    }

    fn run_sick_phase(&mut self) -> Result<()> {
        let (shared, owned) = (self.create_pulsed_topics()?, all_pulses());
        let begin = |it: &Arc<Pulse>| self.begin("a pulse", it.clone().run(shared.clone()));
        let working: Vec<_> = owned.iter().map(begin).collect();
        let pulses: Vec<&Pulse> = owned.iter().map(Arc::as_ref).collect();
        self.wait_for("the first commit of each pulse", |_| {
            let waiting = pulses.iter().find(|it| !it.has_committed(0, u64::MAX));
            Ok(waiting.map(|it| it.describe()))
        })?;
        self.heal()?;
        self.run_scenario(&pulses)?;
        self.cure()?;
        shared.end_work();
        if self.random.chance(20) {
            self.expect_return()?;
        }
        self.finish(&working, "the open work after a sickness")?;
        self.check_pulsed_topics()
    }

    /// Returns the state of their clients.
    fn create_pulsed_topics(&mut self) -> Result<Arc<Shared>> {
        for (replicas, topic) in (1..).zip(PULSED) {
            let owner = self.shared.fork(self.shared.config.clone(), replicas);
            self.call("creating a topic", async move {
                owner.create_topic(topic, PARTITIONS, &[]).await;
            })?;
        }
        self.heal()?;
        let config = ClientConfig {
            timeout: ClientConfig::new("").timeout,
            ..self.shared.config.clone()
        };
        Ok(self.shared.fork(config, self.shared.replicas))
    }

    fn check_pulsed_topics(&mut self) -> Result<()> {
        self.heal()?;
        let readers = PULSED.map(|topic| {
            let reading = clients::scan_last(self.shared.clone(), topic.to_owned(), false);
            self.begin(&format!("the last reader of {topic}"), reading)
        });
        self.finish(&readers, "reading after a sickness")?;
        self.wait(Observer::DELAY_MS)?;
        self.shared.ledger.lock().check_clients()?;
        self.wait_at_most(FOLLOW_BOUND_MS, "replication", |world| {
            let difference = watch::compare(&world.machines).err();
            Ok(difference.map(|it| format!("{it:#}")))
        })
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

    /// Advances the time until each client has made a commit that began at least `settle_ms` from now.
    fn expect_progress(&mut self, demands: &[Demand<'_>], settle_ms: u64) -> Result<()> {
        let begun_ms = self.now_ms();
        let mut open: Vec<_> = demands.iter().collect();
        while !open.is_empty() {
            self.wait(LOOK_INTERVAL_MS)?;
            open.retain(|it| !it.pulse.has_committed(begun_ms + settle_ms, it.within_ms));
            let passed_ms = self.now_ms() - begun_ms;
            let late = open.iter().filter(|it| it.bound_ms <= passed_ms);
            let late: Vec<_> = late.map(|it| it.pulse.describe()).collect();
            ensure!(
                late.is_empty(),
                "commits are missing or slow {passed_ms} ms after {begun_ms} ms:\n  {}",
                late.join("\n  ")
            );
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

    fn nodes(&self) -> Vec<Node> {
        let node = |at: usize| {
            let id = self.machines[at].server()?.node_id();
            Some(Node { id, at })
        };
        (0..self.machines.len()).filter_map(node).collect()
    }

    fn is_controller(&self, node: Node) -> bool {
        self.machines[node.at].is_controller()
    }

    /// Draws a node. One draw in four chooses the controller on purpose.
    fn draw_node(&mut self, except: Option<Node>) -> Result<Node> {
        let mut nodes = self.nodes();
        nodes.retain(|node| except.is_none_or(|it| it.id != node.id));
        ensure!(!nodes.is_empty(), "too few servers run");
        Ok(match nodes.iter().find(|it| self.is_controller(**it)) {
            Some(controller) if self.random.chance(25) => *controller,
            _ => nodes[self.random.index(nodes.len())],
        })
    }

    fn slow_down(&mut self, node: Node, delay_ms: u64) {
        self.impose(Fault::Sick(Sickness::SlowDisk(delay_ms), FOREVER_MS), node);
    }

    /// Begins a fault that lasts until [`Self::cure`].
    fn impose(&mut self, fault: Fault, Node { at, .. }: Node) {
        let now_ms = self.now_ms();
        self.faults
            .begin_fault(now_ms, fault, at, &mut self.machines[at], &self.net);
        self.faults.record(now_ms, fault, Some(at + 1));
    }

    fn cure(&mut self) -> Result<()> {
        self.faults.end(&mut self.machines, &self.net)
    }
}
