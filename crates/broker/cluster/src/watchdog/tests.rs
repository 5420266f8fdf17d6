//! Runs the pure modules together, on disks whose times a test sets.

use std::time::Duration;

use dlog_broker_node::disk_watch::DiskReading;
use dlog_env::SplitMix;
use dlog_metadata::verdicts::{Sign, Stage, Verdict};

use super::backlog::Backlog;
use super::compare::{Assessment, Comparison, Node};
use super::probation::{Member, Probation};
use super::retreat::{MetadataLag, OtherVoter, stands_aside};
use super::self_check::{Readings, SelfCheck, is_idle};
use super::{Condition, reach};
use crate::client_fencing::GateState;
use crate::message::vitals::Standing;

const FAST: u64 = 2;
const HANGS: u64 = u64::MAX;

#[derive(Default)]
struct Machine {
    rack: Option<&'static str>,
    is_idle: bool,
    /// The start of the running sync, and whether it is a probe.
    running: Option<(u64, bool)>,
    syncs: u64,
    sync_time: Duration,
    probes: u64,
    check: SelfCheck,
    verdict: Option<Verdict>,
    hand_overs: u32,
}

impl Machine {
    fn tick(&mut self, now_ms: u64, sync_ms: u64, has_suspect: bool) -> Condition {
        let mut probed = None;
        if let Some((began, is_probe)) = self.running.take_if(|(at, _)| now_ms - *at >= sync_ms) {
            let took = Duration::from_millis(sync_ms.max(now_ms - began - 100));
            if is_probe {
                probed = Some(took);
            } else {
                self.syncs += 1;
                self.sync_time += took;
            }
        }
        let age_ms = |of_probe| {
            self.running
                .filter(|it| it.1 == of_probe)
                .map_or(0, |(at, _)| now_ms - at)
        };
        let disk = DiskReading {
            stalled_for: Duration::from_millis(age_ms(false)),
            syncs: self.syncs,
            sync_time: self.sync_time,
        };
        let readings = Readings {
            disk,
            probing_ms: age_ms(true),
            probed,
            blocked_ms: 0,
        };
        let condition = self.check.tick(now_ms, &readings);
        if self.running.is_none() && (!self.is_idle || has_suspect && is_idle(&condition)) {
            self.running = Some((now_ms, self.is_idle));
            self.probes += u64::from(self.is_idle);
        }
        condition
    }
}

#[derive(Default)]
struct Model {
    now_ms: u64,
    machines: Vec<Machine>,
    comparison: Comparison,
    probation: Probation,
    seen: Assessment,
}

impl Model {
    fn new(nodes: usize) -> Self {
        let mut model = Self::default();
        model.machines.resize_with(nodes, Machine::default);
        model.run(5_000, &vec![FAST; nodes]);
        model
    }

    /// Runs for a time in which each sync of a node takes its entry of `sync_ms`.
    fn run(&mut self, time_ms: u64, sync_ms: &[u64]) -> Vec<&'static str> {
        for _ in 0..time_ms / 100 {
            self.now_ms += 100;
            let (mut nodes, mut members) = (Vec::new(), Vec::new());
            for ((machine, sync_ms), id) in self.machines.iter_mut().zip(sync_ms).zip(0..) {
                let condition = machine.tick(self.now_ms, *sync_ms, self.seen.has_suspect);
                let (rack, verdict) = (machine.rack, machine.verdict);
                nodes.push(Node {
                    id,
                    condition,
                    verdict,
                    is_controller: id == 0,
                });
                members.push(Member { id, rack, verdict });
            }
            self.seen = self.comparison.tick(self.now_ms, &nodes);
            for (id, verdict) in self.probation.tick(self.now_ms, &members, &self.seen) {
                let machine = &mut self.machines[id as usize];
                machine.hand_overs +=
                    u32::from(state(machine.verdict) == "ok" && state(verdict) != "ok");
                machine.verdict = verdict;
            }
        }
        self.machines.iter().map(|it| state(it.verdict)).collect()
    }

    fn hand_overs(&self) -> u32 {
        self.machines.iter().map(|it| it.hand_overs).sum()
    }
}

fn state(verdict: Option<Verdict>) -> &'static str {
    verdict.map_or("ok", |it| match it.stage {
        Stage::Degraded => it.sign.name(),
        Stage::Recovering => "recovering",
        Stage::Recovered => "ok",
    })
}

#[test]
fn a_stalled_node_is_degraded_beside_idle_peers_and_returns_in_stages() {
    let mut model = Model::new(3);
    (model.machines[0].is_idle, model.machines[1].is_idle) = (true, true);
    model.run(10_000, &[FAST; 3]);
    assert_eq!(model.machines[0].probes, 0);
    assert_eq!(model.run(900, &[FAST, FAST, HANGS]), ["ok"; 3]);
    assert_eq!(model.run(200, &[FAST, FAST, HANGS]), ["ok", "ok", "stall"]);
    assert_eq!(model.run(60_000, &[FAST, FAST, HANGS])[2], "stall");
    assert!(model.machines[0].probes < 10);
    assert_eq!(model.run(10_000, &[FAST; 3])[2], "stall");
    assert_eq!(model.run(3_000, &[FAST; 3])[2], "recovering");
    assert_eq!(model.run(10_000, &[FAST; 3])[2], "ok");
    model.run(1_200_000, &[FAST; 3]);
    assert_eq!(model.machines[2].verdict, None);
}

#[test]
fn slow_syncs_are_named_with_their_figures_within_five_seconds() {
    for sync_ms in [100, 400, 2_000] {
        let mut model = Model::new(3);
        model.run(5_000, &[FAST, sync_ms, FAST]);
        let sign = Sign::Slow {
            sync_us: sync_ms * 1_000,
            peers_us: Some(FAST * 1_000),
        };
        let verdict = Some(Verdict {
            sign,
            stage: Stage::Degraded,
            relapses: 0,
        });
        assert_eq!(model.machines[1].verdict, verdict);
        model.run(60_000, &[FAST, sync_ms, FAST]);
        assert_eq!(model.machines[1].verdict, verdict);
    }
}

#[test]
fn a_disk_must_be_slow_both_absolutely_and_beside_its_peers() {
    for times in [[1, 1, 45], [30, 30, 250], [FAST, 300, 300], [2_000; 3]] {
        assert_eq!(Model::new(3).run(60_000, &times), ["ok"; 3], "{times:?}");
    }
}

#[test]
fn a_shared_stall_degrades_no_node_although_it_begins_and_ends_unevenly() {
    for seed in 0..100 {
        let (mut random, mut model, mut times) = (SplitMix(seed), Model::new(3), [FAST; 3]);
        model.machines[1].is_idle = random.below(2) == 0;
        model.machines[2].is_idle = random.below(2) == 0;
        for (time, max_gap_ms) in [(HANGS, 300), (FAST, 900)] {
            let first = random.index(3);
            for node in first..first + 3 {
                times[node % 3] = time;
                model.run(random.below(max_gap_ms), &times);
            }
            model.run(8_000, &times);
            assert_eq!(
                model.seen.findings.len(),
                if time == HANGS { 3 } else { 0 },
                "seed {seed}"
            );
        }
        assert_eq!(model.hand_overs(), 0, "seed {seed}");
    }
}

#[test]
fn a_pause_of_the_process_is_no_stall() {
    let mut model = Model::new(3);
    model.now_ms += 30_000;
    model.run(600, &[FAST, FAST, HANGS]);
    model.run(5_000, &[FAST; 3]);
    assert_eq!(model.hand_overs(), 0);
}

#[test]
fn a_single_node_has_findings_and_no_verdict() {
    for (sync_ms, sign) in [(HANGS, "stall"), (2_000, "slow")] {
        let mut model = Model::new(1);
        assert_eq!(model.run(10_000, &[sync_ms]), ["ok"]);
        assert_eq!(model.seen.findings[&0].name(), sign);
    }
}

#[test]
fn only_one_rack_is_degraded_for_slowness() {
    for slow in [100, 2_000] {
        let mut model = Model::new(5);
        for (machine, rack) in model.machines.iter_mut().zip(["a", "a", "b", "b", "c"]) {
            machine.rack = Some(rack);
        }
        assert_eq!(
            model.run(10_000, &[slow, slow, FAST, FAST, FAST])[..2],
            ["slow"; 2]
        );
        let states = model.run(30_000, &[slow, slow, slow, FAST, FAST]);
        assert_eq!(states[..2], ["slow"; 2]);
        assert!(["ok", "recovering"].contains(&states[2]), "{states:?}");
        let states = model.run(10_000, &[FAST, FAST, slow, FAST, FAST]);
        assert_eq!(states[..3], ["recovering", "recovering", "slow"]);
    }
}

#[test]
fn a_disk_that_stalls_again_and_again_causes_few_hand_overs() {
    for (pause_ms, most) in [(3_000, 1), (15_000, 1), (30_000, 2), (120_000, 5)] {
        let mut model = Model::new(3);
        while model.now_ms < 1_200_000 {
            model.run(1_500, &[HANGS, FAST, FAST]);
            model.run(pause_ms, &[FAST; 3]);
        }
        assert!(
            (1..=most).contains(&model.hand_overs()),
            "{} with pauses of {pause_ms} ms",
            model.hand_overs()
        );
    }
}

#[test]
fn a_restarted_controller_waits_the_whole_time() {
    let mut model = Model::new(3);
    model.run(2_000, &[FAST, FAST, HANGS]);
    model.machines[2].verdict.as_mut().unwrap().relapses = 2;
    model.run(30_000, &[FAST; 3]);
    model.probation = Probation::default();
    assert_eq!(model.run(39_000, &[FAST; 3])[2], "stall");
    assert_eq!(model.run(2_000, &[FAST; 3])[2], "recovering");
}

#[test]
fn a_peer_that_connects_late_does_not_change_the_cause_to_a_link() {
    let verdict = Verdict {
        sign: Sign::Unreachable,
        stage: Stage::Degraded,
        relapses: 0,
    };
    let member = Member {
        id: 2,
        rack: None,
        verdict: Some(verdict),
    };
    let (mut probation, mut seen) = (Probation::default(), Assessment::default());
    let changed_ms = (0..20_000).step_by(100).find(|&now_ms| {
        let sign = match now_ms {
            ..=7_000 => Sign::Unreachable,
            _ => Sign::Link { peer: 0 },
        };
        seen.signs.insert(2, sign);
        !probation.tick(now_ms, &[member], &seen).is_empty()
    });
    assert_eq!(changed_ms, Some(10_000));
}

fn idle_nodes() -> [Node; 3] {
    [0, 1, 2].map(|id| Node {
        id,
        condition: Condition::default(),
        verdict: None,
        is_controller: id == 0,
    })
}

/// The time of the first sign within 10 s. `nodes_at` returns the reports at a time.
fn first_sign_ms(nodes_at: impl Fn(u64) -> Vec<Node>) -> Option<u64> {
    let mut comparison = Comparison::default();
    (0..10_000)
        .step_by(100)
        .find(|ms| !comparison.tick(*ms, &nodes_at(*ms)).signs.is_empty())
}

#[test]
fn a_shared_block_of_the_workers_is_no_sign_although_it_ends_unevenly() {
    for (ends_ms, expected) in [([0, 0, 6_000], Some(2_000)), ([5_000, 5_000, 6_000], None)] {
        let found = first_sign_ms(|now_ms| {
            let mut nodes = idle_nodes();
            for (node, end_ms) in nodes.iter_mut().zip(ends_ms) {
                node.condition.blocked_ms = if now_ms < end_ms { now_ms } else { 0 };
            }
            nodes.to_vec()
        });
        assert_eq!(found, expected);
    }
}

#[test]
fn peers_have_time_to_reach_a_node_that_has_returned() {
    for (silent_until_ms, has_sign) in [(5_500, false), (7_000, true)] {
        let found = first_sign_ms(|now_ms| {
            let mut nodes = idle_nodes().to_vec();
            if now_ms < silent_until_ms {
                nodes[1].condition.silent.insert(2);
            }
            nodes.retain(|it| it.id != 2 || now_ms >= 3_000);
            nodes
        });
        assert_eq!(found.is_some(), has_sign);
    }
}

#[test]
fn the_stall_of_a_node_with_a_milder_verdict_is_found_beside_idle_peers() {
    let mut model = Model::new(3);
    model.run(5_000, &[FAST, FAST, 100]);
    assert_eq!(model.run(3_000, &[FAST; 3])[2], "slow");
    (model.machines[0].is_idle, model.machines[1].is_idle) = (true, true);
    assert_eq!(model.run(2_000, &[FAST, FAST, HANGS])[2], "stall");
}

#[test]
fn the_last_node_without_a_verdict_is_compared_with_the_others() {
    let mut model = Model::new(2);
    model.run(2_000, &[FAST, HANGS]);
    assert_eq!(model.run(6_000, &[FAST; 2]), ["ok", "stall"]);
    assert_eq!(model.run(2_000, &[HANGS, FAST]), ["stall", "recovering"]);
}

#[test]
fn requests_may_be_old_after_a_block_or_a_pause() {
    let mut backlog = Backlog::default();
    for (now_ms, blocked_ms, expected) in [
        (100, 0, false),
        (600, 500, true),
        (700, 0, true),
        (1_100, 0, false),
        (9_000, 0, true),
        (9_500, 0, false),
    ] {
        backlog.tick(now_ms, blocked_ms);
        assert_eq!(backlog.is_possible(now_ms), expected, "{now_ms} ms");
    }
    assert!(backlog.is_possible(20_000), "a worker wakes first");
}

/// Node 2 is the controller. Each entry has the nodes that do not answer the node at its index.
fn blamed(silent: &[&[i32]]) -> Vec<(i32, Sign)> {
    let nodes = silent.iter().zip(0..).map(|(silent, id)| Node {
        id,
        condition: Condition {
            silent: silent.iter().copied().collect(),
            ..Condition::default()
        },
        verdict: None,
        is_controller: id == 2,
    });
    reach::blame(&nodes.collect::<Vec<_>>())
        .into_iter()
        .collect()
}

#[test]
fn one_end_of_each_failed_link_is_blamed() {
    assert_eq!(blamed(&[&[2], &[2], &[]]), [(2, Sign::Unreachable)]);
    assert_eq!(blamed(&[&[1], &[0], &[]]), [(1, Sign::Link { peer: 0 })]);
    assert_eq!(blamed(&[&[2], &[], &[0]]), [(0, Sign::Link { peer: 2 })]);
    assert_eq!(blamed(&[&[], &[], &[0, 1]]), [(2, Sign::Link { peer: 0 })]);
    assert_eq!(blamed(&[&[7], &[7], &[]]), [], "node 7 is dead");
    assert_eq!(blamed(&[&[1, 2], &[0, 2], &[0, 1]]), [], "all are late");
}

#[test]
fn a_node_whose_workers_wait_for_slow_writes_is_not_unreachable() {
    for (blocked_ms, peak_ms, is_blamed) in [(200, 300, false), (0, 300, true), (200, 2, true)] {
        let late = Condition {
            peak_ms,
            blocked_ms,
            ..Condition::default()
        };
        let asks = Condition {
            silent: [0].into(),
            ..Condition::default()
        };
        let nodes = [(0, late), (1, asks.clone()), (2, asks)].map(|(id, condition)| Node {
            id,
            condition,
            verdict: None,
            is_controller: id == 2,
        });
        assert_eq!(reach::blame(&nodes).contains_key(&0), is_blamed);
    }
}

#[test]
fn a_controller_stands_aside_only_for_a_majority_that_does_better() {
    let (stall, slow) = (
        Some(Sign::Stall { for_ms: 1 }),
        Some(Sign::Slow {
            sync_us: 1,
            peers_us: None,
        }),
    );
    let voter = |finding, avoids_leading| OtherVoter {
        finding,
        avoids_leading,
        is_connected: true,
    };
    let well = || voter(None, false);
    assert!(!stands_aside(None, false, &[well(), well()], 3));
    assert!(stands_aside(slow, false, &[well(), well()], 3));
    assert!(stands_aside(None, true, &[well(), voter(None, true)], 3));
    assert!(stands_aside(stall, false, &[well(), voter(slow, true)], 3));
    assert!(!stands_aside(slow, false, &[well(), voter(slow, true)], 3));
    assert!(!stands_aside(
        None,
        true,
        &[voter(None, true), voter(None, true)],
        3
    ));
    assert!(!stands_aside(
        stall,
        false,
        &[well(), voter(stall, false)],
        3
    ));
    assert!(!stands_aside(
        stall,
        false,
        &[well(), OtherVoter::default()],
        3
    ));
    assert!(!stands_aside(stall, false, &[well()], 3));
    assert!(!stands_aside(stall, false, &[], 1));
}

#[test]
fn clients_are_sent_away_only_after_other_nodes_have_taken_over() {
    let at = |entry, is_fenced| Standing {
        entry,
        is_fenced,
        verdict: None,
    };
    let runs = Condition {
        serves: true,
        ..Condition::default()
    };
    let blocked = Condition {
        blocked_ms: 9_000,
        ..runs.clone()
    };
    let mut lag = MetadataLag::default();
    assert_eq!(
        lag.gate(0, &blocked, at(1, false), at(1, false)),
        GateState::Open
    );
    assert_eq!(
        lag.gate(100, &runs, at(1, false), at(2, true)),
        GateState::Open
    );
    assert_eq!(
        lag.gate(600, &runs, at(1, false), at(3, true)),
        GateState::Outdated
    );
    assert_eq!(
        lag.gate(700, &blocked, at(1, false), at(3, true)),
        GateState::Blocked
    );
    assert_eq!(
        lag.gate(800, &runs, at(3, true), at(3, true)),
        GateState::Open
    );
}

#[test]
fn short_stalls_send_the_clients_away_once_for_each_verdict() {
    let mut lag = MetadataLag::default();
    for (stage, stalled_ms, expected) in [
        (Stage::Degraded, 1_100, GateState::Outdated),
        (Stage::Degraded, 1_400, GateState::Outdated),
        (Stage::Degraded, 0, GateState::Open),
        (Stage::Degraded, 1_500, GateState::Open),
        (Stage::Degraded, 5_000, GateState::Outdated),
        (Stage::Recovering, 0, GateState::Open),
        (Stage::Degraded, 1_200, GateState::Outdated),
    ] {
        let own = Condition {
            serves: true,
            stalled_ms,
            ..Condition::default()
        };
        let standing = Standing {
            verdict: Some(Verdict {
                sign: Sign::Stall { for_ms: 1_000 },
                stage,
                relapses: 0,
            }),
            ..Standing::default()
        };
        let state = lag.gate(0, &own, standing, standing);
        assert_eq!(state, expected, "{stage:?}, {stalled_ms} ms");
    }
}
