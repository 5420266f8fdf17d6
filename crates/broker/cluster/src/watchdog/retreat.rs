//! Decides whether this node gives up the controller's role, and whether it sends its clients away. Pure.
//!
//! *A node gives up a duty only if other nodes can take it over.*

use dlog_metadata::verdicts::{Sign, Stage};
use dlog_storage::planted::{Fault, is_planted};

use super::Condition;
use super::compare::{STALL_MS, UNWELL_MS};
use crate::client_fencing::GateState;
use crate::message::vitals::Standing;

/// Time for which a node may lack the entry that has moved its partitions away.
const UNAWARE_MS: u64 = 500;

/// The same for each later entry. A slow disk delays them all.
const BEHIND_MS: u64 = 5_000;

/// The age of an operation that sends the clients away again under one verdict. Clients pause longer after each lost connection.
/// With a short limit they would hardly reach the partitions that the node still leads.
const REPEATED_STALL_MS: u64 = 5_000;

/// Another voter that answers this node.
#[derive(Clone, Debug, Default)]
pub(super) struct OtherVoter {
    pub(super) finding: Option<Sign>,
    /// Whether it is degraded, recovering or demoted.
    pub(super) avoids_leading: bool,
    /// Whether it gets answers from the other voters in the list.
    pub(super) is_connected: bool,
}

/// Whether this voter leaves the controller's role to `others`. `voters` is the number of all voters.
pub(super) fn stands_aside(
    sign: Option<Sign>,
    avoids_leading: bool,
    others: &[OtherVoter],
    voters: usize,
) -> bool {
    if is_planted(Fault::ControllerNeverResigns) {
        return false;
    }
    let is_majority = |test: fn(Option<Sign>) -> bool| {
        2 * others
            .iter()
            .filter(|it| it.is_connected && test(it.finding))
            .count()
            > voters
    };
    if !can_work(sign) {
        // A slow controller is better than none.
        return is_majority(can_work);
    }
    let has_successor = others.iter().any(|it| !it.avoids_leading);
    (sign.is_some() || avoids_leading) && has_successor && is_majority(|it| it.is_none())
}

fn can_work(sign: Option<Sign>) -> bool {
    matches!(sign, None | Some(Sign::Slow { .. } | Sign::Full { .. }))
}

/// The time for which the metadata of this node have been behind those of its peers.
#[derive(Default)]
pub(super) struct MetadataLag {
    /// An entry that this node lacks, and the time at which a peer reported it, in ms.
    awaited: Option<(u64, u64)>,
    first_stall: FirstStall,
}

/// The first stall that has sent the clients away since the node was degraded.
#[derive(Clone, Copy, Default)]
enum FirstStall {
    #[default]
    Awaited,
    Lasts,
    Ended,
}

impl MetadataLag {
    /// The state of the gate for clients. `known` is this node in its own metadata, and `newest` in the newest ones of any node.
    pub(super) fn gate(
        &mut self,
        now_ms: u64,
        own: &Condition,
        known: Standing,
        newest: Standing,
    ) -> GateState {
        self.awaited
            .take_if(|(entry, _)| *entry <= known.entry || newest.entry <= known.entry);
        if newest.entry > known.entry {
            self.awaited.get_or_insert((newest.entry, now_ms));
        }
        let is_frozen = self.note_stall(own, newest);
        if !own.serves || !newest.is_replaced() || is_planted(Fault::FrozenNodeKeepsClients) {
            return GateState::Open;
        }
        if own.blocked_ms >= UNWELL_MS {
            return GateState::Blocked;
        }
        let limit_ms = if known.is_replaced() {
            BEHIND_MS
        } else {
            UNAWARE_MS
        };
        if is_frozen
            || self
                .awaited
                .is_some_and(|(_, since)| now_ms - since >= limit_ms)
        {
            return GateState::Outdated;
        }
        GateState::Open
    }

    /// Returns whether a stall sends the clients away. Some connections may wait for the disk, although the metadata are current.
    fn note_stall(&mut self, own: &Condition, newest: Standing) -> bool {
        let Some(verdict) = newest.verdict.filter(|it| it.stage == Stage::Degraded) else {
            self.first_stall = FirstStall::Awaited;
            return false;
        };
        let limit_ms = match self.first_stall {
            FirstStall::Awaited | FirstStall::Lasts => STALL_MS,
            FirstStall::Ended => REPEATED_STALL_MS,
        };
        let is_frozen = own.stalled_ms >= limit_ms && matches!(verdict.sign, Sign::Stall { .. });
        self.first_stall = match (self.first_stall, is_frozen) {
            (FirstStall::Awaited, true) => FirstStall::Lasts,
            (FirstStall::Lasts, false) => FirstStall::Ended,
            (unchanged, _) => unchanged,
        };
        is_frozen
    }
}
