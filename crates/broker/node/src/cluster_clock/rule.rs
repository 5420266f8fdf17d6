//! The time of a cluster, as one node derives it from the wall clocks of all nodes: a pure state machine.
//!
//! *The time advances by the monotonic clock. It moves only when the clocks of a majority say that it is too early or too late.*
//! With all clocks known, that is their median. So a minority of wrong clocks, or one of two, never moves it past a correct clock.
//!
//! A node that was stopped knows only a lower bound of the time, and a node with a new disk knows nothing. Until a majority
//! responds, the two uses of the time therefore differ:
//!
//! - Deletion by age takes the lower bound. Without one it deletes nothing.
//! - Timestamps come from another node's confirmed time, or from the clock that fits the lower bound best. The lower bound itself
//!   would backdate records, which would then expire early.
//!
//! A time is stored as its *origin*: the Unix time in ms at which this node's monotonic clock was 0. The origin of a correct clock
//! is constant.

use std::collections::BTreeMap;

use dlog_replication::quorum::majority;
use serde::{Deserialize, Serialize};

use crate::expiry_clock::Reading;
use crate::expiry_clock::rule::TOLERANCE_MS as JUMP_MS;

/// Clocks agree if they differ by at most this. It is far above the error of NTP, and above the delay of a report.
pub const MAX_SKEW_MS: i64 = 10_000;

/// How long a report counts towards a majority.
const REPORT_LIFETIME_MS: i64 = 5_000;

/// How long a problem lasts before it is reported. When all clocks jump together, their reports arrive one after the other.
const PROBLEM_DELAY_MS: i64 = 2_000;

/// What a node tells the others about the time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockReport {
    /// Its wall clock, in Unix ms.
    pub wall_ms: i64,
    /// The time that it has advanced by its monotonic clock.
    pub known: Option<KnownTime>,
}

/// The reason to believe a time, from the weakest to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Basis {
    /// No majority has agreed with it. The node may have run alone, or run an earlier release.
    Unconfirmed,
    /// A majority agreed with it before the last stop, so it lacks the downtime.
    Saved,
    /// A majority has agreed with it since the start of the process.
    Confirmed,
}

/// A time that has passed. The greater of two is the better one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct KnownTime {
    pub basis: Basis,
    /// Unix ms.
    pub time_ms: i64,
}

impl KnownTime {
    fn plus(self, ms: i64) -> Self {
        Self {
            time_ms: self.time_ms.saturating_add(ms),
            ..self
        }
    }
}

/// The result of a comparison in a cluster of several nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origins {
    /// The origin of the best estimate of the time, for timestamps.
    pub estimate_ms: i64,
    /// The origin of the time for deletion by age, if there is one.
    pub expiry_ms: Option<i64>,
}

/// A clock that differs from the time of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WrongClock {
    pub node: i32,
    /// Negative if the clock is behind.
    pub ahead_ms: i64,
    /// Whether a majority agrees on the time. Otherwise the other clocks may be the wrong ones.
    pub is_outvoted: bool,
}

/// A change that is logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    Wrong(WrongClock),
    Corrected { node: i32 },
}

/// The last report of another node. Its times are origins.
#[derive(Clone, Copy, Debug)]
struct Peer {
    origins: ClockReport,
    received_ms: i64,
}

/// A clock that differed at the last comparison.
#[derive(Clone, Copy, Debug)]
struct Suspect {
    clock: WrongClock,
    since_ms: i64,
    is_reported: bool,
}

/// The times that a majority of the clocks allows, as origins.
#[derive(Clone, Copy, Debug)]
struct Allowed {
    /// A majority shows this time or a later one.
    earliest_ms: i64,
    /// A majority shows this time or an earlier one.
    latest_ms: i64,
}

impl Allowed {
    /// `None` if `clocks` are no majority of `nodes`.
    fn by(clocks: impl Iterator<Item = i64>, nodes: usize) -> Option<Self> {
        let mut clocks: Vec<_> = clocks.collect();
        assert!(clocks.len() <= nodes, "each node has one clock");
        clocks.sort_unstable();
        let spare = clocks.len().checked_sub(majority(nodes))?;
        Some(Self {
            earliest_ms: clocks[spare],
            latest_ms: clocks[clocks.len() - 1 - spare],
        })
    }

    fn clamp(self, origin_ms: i64) -> i64 {
        origin_ms.clamp(self.earliest_ms, self.latest_ms)
    }

    fn is_within(self, ms: i64) -> bool {
        self.latest_ms.saturating_sub(self.earliest_ms) <= ms
    }
}

/// The knowledge of one node about the time.
#[derive(Debug)]
pub struct ClusterTime {
    own_id: i32,
    /// The other registered nodes, with their last reports.
    peers: BTreeMap<i32, Option<Peer>>,
    /// The origin of the known time.
    known: Option<KnownTime>,
    suspects: BTreeMap<i32, Suspect>,
}

impl ClusterTime {
    /// A node that knows no other node and no time.
    pub fn new(own_id: i32) -> Self {
        Self {
            own_id,
            peers: BTreeMap::new(),
            known: None,
            suspects: BTreeMap::new(),
        }
    }

    /// Sets the registered nodes. This node always counts.
    pub fn set_nodes(&mut self, nodes: &[i32]) {
        self.peers.retain(|node, _| nodes.contains(node));
        for node in nodes.iter().filter(|node| **node != self.own_id) {
            self.peers.entry(*node).or_default();
        }
    }

    /// Whether this is the only node.
    pub fn is_alone(&self) -> bool {
        self.peers.is_empty()
    }

    /// The time that this node has advanced by its monotonic clock.
    pub fn known(&self, monotonic_ms: i64) -> Option<KnownTime> {
        self.known.map(|known| known.plus(monotonic_ms))
    }

    /// Continues from the time that the last process saved, unless a majority has confirmed one since the start.
    pub fn resume(&mut self, saved: KnownTime, monotonic_ms: i64) {
        if self.confirmed_ms().is_none() {
            self.known = Some(KnownTime {
                basis: saved.basis.min(Basis::Saved),
                ..saved.plus(-monotonic_ms)
            });
        }
    }

    /// Notes the report of a registered node. Its delay makes that clock seem behind, which deletes nothing early.
    pub fn receive(&mut self, node: i32, report: ClockReport, monotonic_ms: i64) {
        if let Some(peer) = self.peers.get_mut(&node) {
            *peer = Some(Peer {
                origins: ClockReport {
                    wall_ms: report.wall_ms.saturating_sub(monotonic_ms),
                    known: report.known.map(|known| known.plus(-monotonic_ms)),
                },
                received_ms: monotonic_ms,
            });
        }
    }

    /// Compares the clocks. Returns `None` on a single node, which has only its own clock.
    pub fn compare(&mut self, now: Reading, changes: &mut Vec<Change>) -> Option<Origins> {
        let own_ms = now.origin_ms();
        if self.is_alone() {
            self.known = Some(KnownTime {
                basis: Basis::Unconfirmed,
                time_ms: own_ms,
            });
            self.suspects.clear();
            return None;
        }
        let recent = self.peers.iter().filter_map(|(node, peer)| {
            let peer = peer.filter(|it| now.monotonic_ms - it.received_ms <= REPORT_LIFETIME_MS)?;
            Some((*node, peer.origins.wall_ms))
        });
        let recent: Vec<_> = recent.chain([(self.own_id, own_ms)]).collect();
        let allowed = Allowed::by(recent.iter().map(|it| it.1), self.peers.len() + 1);
        if let Some(allowed) = allowed {
            self.follow(allowed);
        }
        let estimate_ms = self.confirmed_ms().unwrap_or_else(|| self.guess_ms(own_ms));
        let estimate_ms = allowed.map_or(estimate_ms, |it| it.clamp(estimate_ms));
        self.judge(&recent, estimate_ms, now.monotonic_ms, changes);
        Some(Origins {
            estimate_ms,
            expiry_ms: self.expiry_ms(own_ms),
        })
    }

    /// The clocks that have differed for a while.
    pub fn wrong_clocks(&self) -> impl Iterator<Item = WrongClock> {
        let reported = self.suspects.values().filter(|it| it.is_reported);
        reported.map(|it| it.clock)
    }

    /// Moves the known time as far as a majority demands.
    fn follow(&mut self, allowed: Allowed) {
        // The earliest time has passed in any case, but it is no useful start if it comes from a clock that is days behind.
        let first = allowed.is_within(JUMP_MS).then_some(KnownTime {
            basis: Basis::Unconfirmed,
            time_ms: allowed.earliest_ms,
        });
        self.known = self.known.or(first).map(|known| KnownTime {
            basis: if allowed.is_within(MAX_SKEW_MS) {
                Basis::Confirmed
            } else {
                known.basis
            },
            time_ms: allowed.clamp(known.time_ms),
        });
    }

    /// The own clock and the last known clocks of the other nodes.
    fn clocks(&self, own_ms: i64) -> impl Iterator<Item = i64> {
        let peers = self.peers.values().flatten();
        peers.map(|peer| peer.origins.wall_ms).chain([own_ms])
    }

    fn confirmed_ms(&self) -> Option<i64> {
        let confirmed = self.known.filter(|it| it.basis == Basis::Confirmed);
        confirmed.map(|it| it.time_ms)
    }

    /// The confirmed time of another node, or else the clock that is nearest to the best known time. A clock that is far behind that
    /// time is certainly wrong.
    fn guess_ms(&self, own_ms: i64) -> i64 {
        let of_peers = self.peers.values().flatten().map(|peer| peer.origins.known);
        let Some(known) = of_peers.chain([self.known]).flatten().max() else {
            return own_ms;
        };
        if known.basis == Basis::Confirmed {
            return known.time_ms;
        }
        self.clocks(own_ms)
            .filter(|clock_ms| *clock_ms >= known.time_ms.saturating_sub(JUMP_MS))
            .min_by_key(|clock_ms| clock_ms.abs_diff(known.time_ms))
            .unwrap_or(known.time_ms)
    }

    /// An unconfirmed time counts only as far as no clock contradicts it.
    fn expiry_ms(&self, own_ms: i64) -> Option<i64> {
        let known = self.known?;
        if known.basis > Basis::Unconfirmed {
            return Some(known.time_ms);
        }
        self.clocks(own_ms).chain([known.time_ms]).min()
    }

    /// Finds the recent clocks that differ from the estimate.
    fn judge(
        &mut self,
        recent: &[(i32, i64)],
        estimate_ms: i64,
        monotonic_ms: i64,
        changes: &mut Vec<Change>,
    ) {
        let agrees = |clock_ms: i64, ms: i64| clock_ms.abs_diff(estimate_ms) <= ms.unsigned_abs();
        let agreeing = recent.iter().filter(|it| agrees(it.1, MAX_SKEW_MS));
        let is_outvoted = agreeing.count() >= majority(self.peers.len() + 1);
        let before = std::mem::take(&mut self.suspects);
        for &(node, clock_ms) in recent {
            let before = before.get(&node);
            let was_reported = before.is_some_and(|it| it.is_reported);
            // A clock near the limit must not be reported again and again.
            if agrees(clock_ms, MAX_SKEW_MS / if was_reported { 2 } else { 1 }) {
                changes.extend(was_reported.then_some(Change::Corrected { node }));
                continue;
            }
            let since_ms = before.map_or(monotonic_ms, |it| it.since_ms);
            let suspect = Suspect {
                clock: WrongClock {
                    node,
                    ahead_ms: clock_ms.saturating_sub(estimate_ms),
                    is_outvoted,
                },
                since_ms,
                is_reported: monotonic_ms - since_ms >= PROBLEM_DELAY_MS,
            };
            if suspect.is_reported && !was_reported {
                changes.push(Change::Wrong(suspect.clock));
            }
            self.suspects.insert(node, suspect);
        }
    }
}
