//! The signs of all nodes, from their reports: a state machine without a clock.
//!
//! *A sign leads to a verdict only if most other nodes do clearly better at the same time.* So a load or a stall that all nodes
//! share degrades none of them.

use std::collections::{BTreeMap, BTreeSet};

use dlog_metadata::verdicts::{Sign, Stage, Verdict};
use dlog_storage::planted::{Fault, is_planted};

use super::{Condition, MAX_TICK_MS, median, reach};

/// From this age of an operation on, idle nodes write probes for the comparison.
pub(super) const SUSPECT_STALL_MS: u64 = 250;

/// A node is not well while an operation or its workers wait this long.
pub(super) const UNWELL_MS: u64 = 500;

/// An operation of this age is a stall, if it is [`STALL_FACTOR`] times as long as all recent ones of the peers.
pub(super) const STALL_MS: u64 = 1_000;
const STALL_FACTOR: u64 = 4;

/// Time for which the workers may be too busy for a new task.
const BLOCKED_MS: u64 = 2_000;

/// Time for which the peers' workers must have run meanwhile. The last report of a shared block expires within it.
const BLOCKED_ALONE_MS: u64 = 1_400;

/// Syncs are slow above this time, if they also take [`SLOW_FACTOR`] times as long as those of the peers.
const SLOW_SYNC_US: u64 = 50_000;
const SLOW_FACTOR: u64 = 10;

/// A slow disk is well again below this factor. The gap keeps a disk near the limit from changing its state.
const WELL_FACTOR: u64 = 5;

/// Time for which syncs must be slow.
const SLOW_FOR_MS: u64 = 3_000;

/// Time for which a link must be blamed on the same node. Peers notice the start or the end of a node at different times.
const UNREACHABLE_FOR_MS: u64 = 1_500;

/// The links of a node count after it has reported for this time. Calls from before its return must time out first.
const RETURNED_MS: u64 = 2_000;

/// Time for which only one disk must be full. Each guard checks its disk once a second, and equal disks fill together.
const FULL_FOR_MS: u64 = 1_500;

/// Stalls and syncs of these lengths are reported also if no peer does better.
const NOTED_STALL_MS: u64 = 3_000;
const NOTED_SYNC_US: u64 = 500_000;

/// The median of an idle disk shows nothing after this time.
const MEDIAN_AGE_MS: u64 = 2_000;

/// A node that serves, and whose last report is recent.
#[derive(Clone, Debug)]
pub(super) struct Node {
    pub(super) id: i32,
    pub(super) condition: Condition,
    pub(super) verdict: Option<Verdict>,
    pub(super) is_controller: bool,
}

impl Node {
    pub(super) fn is_degraded(&self) -> bool {
        self.verdict.is_some_and(|it| it.stage == Stage::Degraded)
    }
}

/// The result of a comparison.
#[derive(Debug, Default)]
pub(super) struct Assessment {
    /// The signs that justify a verdict.
    pub(super) signs: BTreeMap<i32, Sign>,
    /// These signs, and those that cannot be compared or that the peers share.
    pub(super) findings: BTreeMap<i32, Sign>,
    /// The nodes that are far from each sign.
    pub(super) well: BTreeSet<i32>,
    /// Whether a disk may get a verdict soon. All nodes then measure their disks, and report on each tick.
    pub(super) has_suspect: bool,
}

/// The time for which a condition has mostly held. A short interruption does not reset it.
#[derive(Default)]
struct Lasting {
    ms: u64,
}

impl Lasting {
    /// Returns whether the condition holds, and has lasted for `needed_ms`.
    fn update(&mut self, holds: bool, elapsed_ms: u64, needed_ms: u64) -> bool {
        self.ms = if holds {
            needed_ms.min(self.ms + elapsed_ms)
        } else {
            self.ms.saturating_sub(2 * elapsed_ms)
        };
        holds && self.ms == needed_ms
    }
}

/// The lasting conditions of one node.
#[derive(Default)]
struct History {
    /// The time for which the node has reported without a break.
    present_ms: u64,
    slower_than_peers: Lasting,
    very_slow: Lasting,
    unreachable: Lasting,
    blocked_alone: Lasting,
    full: Lasting,
}

impl History {
    /// Adds `ms` to the conditions that hold, and returns the gravest sign that has lasted long enough.
    fn sign(&mut self, beside: &Beside<'_>, link: Option<Sign>, ms: u64) -> Option<Sign> {
        let lasts = |lasting: &mut Lasting, holds, needed_ms| lasting.update(holds, ms, needed_ms);
        let (disk, full) = (Some(beside.disk_sign()), beside.full());
        let is_blocked = lasts(
            &mut self.blocked_alone,
            beside.is_blocked_alone(),
            BLOCKED_ALONE_MS,
        );
        let is_cut_off = lasts(&mut self.unreachable, link.is_some(), UNREACHABLE_FOR_MS);
        let is_full = lasts(&mut self.full, full.is_some(), FULL_FOR_MS);
        let is_slow = lasts(&mut self.slower_than_peers, beside.is_slow(), SLOW_FOR_MS);
        let signs = [
            (beside.is_stalled(), disk),
            (is_blocked, beside.blocked()),
            (is_cut_off, link),
            (is_full, full),
            (is_slow, disk),
        ];
        signs
            .into_iter()
            .find_map(|(holds, sign)| if holds { sign } else { None })
    }
}

/// See the module's documentation.
#[derive(Default)]
pub(super) struct Comparison {
    last_tick_ms: u64,
    histories: BTreeMap<i32, History>,
}

impl Comparison {
    /// Compares the nodes, this one included.
    pub(super) fn tick(&mut self, now_ms: u64, nodes: &[Node]) -> Assessment {
        let elapsed_ms =
            (now_ms - std::mem::replace(&mut self.last_tick_ms, now_ms)).min(MAX_TICK_MS);
        self.histories
            .retain(|id, _| nodes.iter().any(|node| node.id == *id));
        let (blamed, mut result) = (self.blame(nodes), Assessment::default());
        for node in nodes {
            let (beside, link) = (Beside::of(node, nodes), blamed.get(&node.id).copied());
            let history = self.histories.entry(node.id).or_default();
            history.present_ms += elapsed_ms;
            let is_very_slow =
                history
                    .very_slow
                    .update(beside.is_very_slow(), elapsed_ms, SLOW_FOR_MS);
            let sign = history.sign(&beside, link, elapsed_ms);
            let is_noted = is_very_slow || node.condition.stalled_ms >= NOTED_STALL_MS;
            let finding = sign
                .or(is_noted.then(|| beside.disk_sign()))
                .or(beside.blocked());
            result.signs.extend(sign.map(|it| (node.id, it)));
            result.findings.extend(finding.map(|it| (node.id, it)));
            if sign.is_none() && link.is_none() && beside.is_well(node.verdict) {
                result.well.insert(node.id);
            }
            result.has_suspect |= match node.verdict {
                Some(it) if it.stage == Stage::Degraded => beside.has_new_stall(it.sign),
                _ => beside.is_suspect(),
            };
        }
        result
    }

    /// The nodes to blame for failed links, without those that have just returned.
    fn blame(&self, nodes: &[Node]) -> BTreeMap<i32, Sign> {
        let settled = nodes.iter().filter(|node| {
            let history = self.histories.get(&node.id);
            history.is_some_and(|it| it.present_ms >= RETURNED_MS)
        });
        reach::blame(&settled.cloned().collect::<Vec<_>>())
    }
}

/// A node beside the other nodes that are not degraded. If all are, they count: a verdict can outlast its fault by minutes.
struct Beside<'a> {
    own: &'a Condition,
    peers: Vec<&'a Condition>,
    /// The median of the peers' syncs.
    peers_us: Option<u64>,
}

impl<'a> Beside<'a> {
    fn of(node: &'a Node, all: &'a [Node]) -> Self {
        let others = all.iter().filter(|it| it.id != node.id);
        let are_all_degraded = others.clone().all(Node::is_degraded);
        let peers = others.filter(|it| !it.is_degraded() || are_all_degraded);
        let peers: Vec<_> = peers.map(|it| &it.condition).collect();
        // The median of a stalled peer is from before its stall.
        let sync_us = |it: &&Condition| {
            if it.stalled_ms < SUSPECT_STALL_MS {
                it.sync_us
            } else {
                it.sync_us.max(Some(it.stalled_ms.saturating_mul(1_000)))
            }
        };
        Self {
            own: &node.condition,
            peers_us: median(peers.iter().filter_map(sync_us)),
            peers,
        }
    }

    fn most_peers(&self, test: impl Fn(&Condition) -> bool) -> bool {
        2 * self.peers.iter().filter(|it| test(it)).count() > self.peers.len()
    }

    /// An idle peer proves nothing: it must have ended a sync in the second half of the stall.
    fn is_stalled(&self) -> bool {
        let stalled_ms = self.own.stalled_ms;
        stalled_ms >= STALL_MS
            && self.most_peers(|peer| {
                peer.peak_ms <= stalled_ms / STALL_FACTOR
                    && peer.since_sync_ms.is_some_and(|it| it <= stalled_ms / 2)
            })
    }

    /// An operation that is not much longer than the earlier ones shows a slow disk, and no stall.
    fn disk_sign(&self) -> Sign {
        let for_ms = self.own.stalled_ms;
        match self.own.sync_us {
            Some(sync_us) if for_ms < STALL_MS || for_ms / 3 <= sync_us / 1_000 => Sign::Slow {
                sync_us,
                peers_us: self.peers_us,
            },
            _ => Sign::Stall { for_ms },
        }
    }

    /// Workers that wait for a stalled disk are no sign of their own, because the peers may share that stall.
    fn blocked(&self) -> Option<Sign> {
        let for_ms = self.own.blocked_ms;
        (for_ms >= BLOCKED_MS && self.own.peak_ms < UNWELL_MS).then_some(Sign::Blocked { for_ms })
    }

    fn is_blocked_alone(&self) -> bool {
        self.own.blocked_ms >= UNWELL_MS && self.most_peers(|it| it.blocked_ms < UNWELL_MS)
    }

    fn full(&self) -> Option<Sign> {
        let room = self.own.room?;
        (room.is_full() && self.peers_have_room()).then_some(Sign::Full {
            free_bytes: room.free_bytes,
        })
    }

    fn peers_have_room(&self) -> bool {
        self.most_peers(|peer| peer.room.is_some_and(|it| it.has_room()))
    }

    /// The median of the syncs, or 0 if the disk has been idle since.
    fn recent_sync_us(&self) -> u64 {
        let idle_ms = self
            .own
            .since_sync_ms
            .map(|it| it.saturating_sub(self.own.stalled_ms));
        match (self.own.sync_us, idle_ms) {
            (Some(sync_us), Some(..MEDIAN_AGE_MS)) => sync_us,
            _ => 0,
        }
    }

    fn is_slower_by(&self, factor: u64) -> bool {
        let sync_us = self.recent_sync_us();
        sync_us > SLOW_SYNC_US && self.peers_us.is_some_and(|it| sync_us / factor > it)
    }

    fn is_slow(&self) -> bool {
        self.is_slower_by(SLOW_FACTOR) && !is_planted(Fault::SlowDiskIgnored)
    }

    fn is_very_slow(&self) -> bool {
        self.recent_sync_us() > NOTED_SYNC_US
    }

    /// Probes alone keep no suspicion alive, or disks that are always slow would never come to rest.
    fn is_suspect(&self) -> bool {
        let lacks_peers_median = !self.peers.is_empty()
            && self.peers_us.is_none()
            && self.recent_sync_us() > SLOW_SYNC_US;
        self.own.is_writing
            && (self.own.stalled_ms >= SUSPECT_STALL_MS || self.is_slow() || lacks_peers_median)
    }

    /// A node with a milder verdict stays in some ISRs. Its stall then makes the peers idle, so they must probe.
    fn has_new_stall(&self, stored: Sign) -> bool {
        let is_stall = |sign: Sign| matches!(sign, Sign::Stall { .. });
        self.own.stalled_ms >= STALL_MS && is_stall(self.disk_sign()) && !is_stall(stored)
    }

    fn is_well(&self, verdict: Option<Verdict>) -> bool {
        let own = self.own;
        let has_long_operation = own.stalled_ms >= STALL_MS
            || own.peak_ms >= UNWELL_MS
                && !self.most_peers(|it| it.peak_ms > own.peak_ms / STALL_FACTOR);
        let was_full = verdict
            .is_some_and(|it| matches!(it.sign, Sign::Full { .. }) && it.stage != Stage::Recovered);
        let lacks_room = was_full
            && own
                .room
                .is_some_and(|it| it.is_full() || !it.has_room() && self.peers_have_room());
        !has_long_operation
            && !lacks_room
            && own.blocked_ms < UNWELL_MS
            && !self.is_slower_by(WELL_FACTOR)
    }
}
