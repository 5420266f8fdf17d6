//! The common steps of phases that impose a fault on a healthy cluster, and measure the progress of clients under it.

use std::ops::RangeInclusive;
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use dlog_client::ClientConfig;

use super::{PULSED, Task, World};
use crate::Features;
use crate::clients::{self, Commit, Pulse, Shared};
use crate::faults::Fault;
use crate::ledger::Observer;
use crate::watch;

/// Number of partitions of each topic of such a phase, and of each topic of coordinators.
pub(super) const PARTITIONS: i32 = 3;

/// The topic with two replicas.
pub(super) const DOUBLE: &str = PULSED[1];

/// The topic with three replicas.
pub(super) const TRIPLE: &str = PULSED[2];

/// The duration of the faults, in ms. It is longer than each check.
pub(super) const FOREVER_MS: u64 = 3_600_000;

/// Time between two looks at the cluster, in ms.
pub(super) const LOOK_INTERVAL_MS: u64 = 50;

/// Time limit for followers to learn the last high watermark, in ms.
pub(super) const FOLLOW_BOUND_MS: u64 = 5_000;

/// A node that served at the start of the phase.
#[derive(Clone, Copy)]
pub(super) struct Node {
    pub(super) id: i32,
    /// The index of its machine.
    pub(super) at: usize,
}

/// The required progress of one client.
pub(super) struct Demand<'a> {
    pub(super) pulse: &'a Pulse,
    /// Time limit after the start of the fault, in ms.
    pub(super) bound_ms: u64,
    /// Limit of the duration of the commit, in ms.
    pub(super) within_ms: u64,
}

/// Requires a commit of any duration from each client.
pub(super) fn demands<'a>(pulses: &[&'a Pulse], bound_ms: u64) -> Vec<Demand<'a>> {
    let within_ms = u64::MAX;
    let demand = |pulse| Demand {
        pulse,
        bound_ms,
        within_ms,
    };
    pulses.iter().copied().map(demand).collect()
}

/// The running clients of a phase.
pub(super) struct PulseLoad {
    topics: Vec<&'static str>,
    shared: Arc<Shared>,
    pulses: Vec<Arc<Pulse>>,
    pub(super) tasks: Vec<Task>,
}

impl PulseLoad {
    pub(super) fn pulses(&self) -> Vec<&Pulse> {
        self.pulses.iter().map(Arc::as_ref).collect()
    }

    /// Lets the clients finish their open work.
    pub(super) fn end(&self) {
        self.shared.end_work();
    }
}

/// One client for each partition and each coordinator, and one for the controller.
fn pulses_of(topics: &[&'static str]) -> Result<Vec<Arc<Pulse>>> {
    let most_replicated = topics.last().context("no topic")?;
    let mut pulses = vec![Pulse::new(Commit::Setting, most_replicated, 0)];
    for index in 0..PARTITIONS {
        pulses.extend(
            topics
                .iter()
                .map(|topic| Pulse::new(Commit::Records, topic, index)),
        );
        let coordinated = [Commit::Offset, Commit::Transaction];
        pulses.extend(coordinated.map(|commit| Pulse::new(commit, most_replicated, index)));
    }
    Ok(pulses)
}

impl World {
    /// Creates one topic for each replication factor, starts its clients, and waits for their first commits.
    pub(super) fn begin_pulses(
        &mut self,
        factors: RangeInclusive<i16>,
        settings: &[(&str, &str)],
    ) -> Result<PulseLoad> {
        let mut topics = Vec::new();
        for (replicas, topic) in (1..).zip(PULSED).filter(|(it, _)| factors.contains(it)) {
            let owner = self.shared.fork(self.shared.config.clone(), replicas);
            let settings = clients::owned(settings);
            self.call("creating a topic", async move {
                owner.create_topic(topic, PARTITIONS, &settings).await;
            })?;
            topics.push(topic);
        }
        self.heal()?;
        let config = ClientConfig {
            timeout: ClientConfig::new("").timeout,
            ..self.shared.config.clone()
        };
        let shared = self.shared.fork(config, self.shared.replicas);
        let pulses = pulses_of(&topics)?;
        let begin = |it: &Arc<Pulse>| self.begin("a pulse", it.clone().run(shared.clone()));
        let tasks = pulses.iter().map(begin).collect();
        self.wait_for("the first commit of each pulse", |_| {
            let waiting = pulses.iter().find(|it| !it.has_committed(0, u64::MAX));
            Ok(waiting.map(|it| it.describe()))
        })?;
        self.heal()?;
        Ok(PulseLoad {
            topics,
            shared,
            pulses,
            tasks,
        })
    }

    /// Starts one client for each topic, which reads it to its end.
    pub(super) fn begin_pulse_readers(&self, load: &PulseLoad) -> Vec<Task> {
        let begin = |topic: &&str| {
            let reading = clients::scan_last(
                self.shared.clone(),
                (*topic).to_owned(),
                Features::default(),
            );
            self.begin(&format!("the reader of {topic}"), reading)
        };
        load.topics.iter().map(begin).collect()
    }

    /// Waits for clients whose work has ended, and checks their records and all replicas.
    pub(super) fn check_pulses(&mut self, load: &PulseLoad) -> Result<()> {
        self.finish(&load.tasks, "the open work after a lasting fault")?;
        self.heal()?;
        self.finish(
            &self.begin_pulse_readers(load),
            "reading after a lasting fault",
        )?;
        self.wait(Observer::DELAY_MS)?;
        self.shared.ledger.lock().check_clients()?;
        self.wait_for_equal_replicas(FOLLOW_BOUND_MS, "replication")
    }

    /// Advances the time until all replicas are readable, and contain the same records.
    pub(super) fn wait_for_equal_replicas(&mut self, limit_ms: u64, what: &str) -> Result<()> {
        self.wait_at_most(limit_ms, what, |world| {
            let difference = watch::compare(&world.machines).err();
            Ok(difference.map(|it| format!("{it:#}")))
        })
    }

    /// Advances the time until each client has made a commit that began at least `settle_ms` from now.
    pub(super) fn expect_progress(&mut self, demands: &[Demand<'_>], settle_ms: u64) -> Result<()> {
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

    pub(super) fn nodes(&self) -> Vec<Node> {
        let node = |at: usize| {
            let id = self.machines[at].server()?.node_id();
            Some(Node { id, at })
        };
        (0..self.machines.len()).filter_map(node).collect()
    }

    /// The leader of a partition in the newest metadata.
    pub(super) fn leading_node(&self, topic: &str, index: i32) -> Result<Node> {
        let image = self.image()?;
        let leader = image
            .topic(topic)
            .and_then(|it| it.partition(index)?.leader);
        let node = self.nodes().into_iter().find(|it| Some(it.id) == leader);
        node.with_context(|| format!("{topic}-{index} has no running leader"))
    }

    pub(super) fn is_controller(&self, node: Node) -> bool {
        self.machines[node.at].is_controller()
    }

    /// Draws a node. One draw in four chooses the controller on purpose.
    pub(super) fn draw_node(&mut self, except: Option<Node>) -> Result<Node> {
        let mut nodes = self.nodes();
        nodes.retain(|node| except.is_none_or(|it| it.id != node.id));
        ensure!(!nodes.is_empty(), "too few servers run");
        Ok(match nodes.iter().find(|it| self.is_controller(**it)) {
            Some(controller) if self.random.chance(25) => *controller,
            _ => nodes[self.random.index(nodes.len())],
        })
    }

    /// Begins a fault that lasts until [`Self::cure`].
    pub(super) fn impose(&mut self, fault: Fault, Node { at, .. }: Node) {
        let now_ms = self.now_ms();
        self.faults
            .begin_fault(now_ms, fault, at, &mut self.machines[at], &self.net);
        self.faults.record(now_ms, fault, Some(at + 1));
    }

    /// Kills servers until [`Self::cure`].
    pub(super) fn kill(&mut self, nodes: &[Node]) {
        for node in nodes {
            self.impose(Fault::Kill(FOREVER_MS), *node);
        }
    }

    pub(super) fn end_fault_of(&mut self, node: Node) -> Result<()> {
        self.faults
            .end_fault(node.at, &mut self.machines[node.at], &self.net)
    }

    pub(super) fn cure(&mut self) -> Result<()> {
        self.faults.end(&mut self.machines, &self.net)
    }
}
