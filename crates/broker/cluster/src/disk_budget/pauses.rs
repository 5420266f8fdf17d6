//! The reasons why moves wait for room, for the log and for the status. Waiting work repeats its reason with each attempt.

use std::collections::BTreeMap;
use std::time::Duration;

use dlog_broker_node::disk_space::{FillLimit, Room};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::stepwise::Stepwise;
use crate::text::shown;

/// Time after its last repetition for which the status has a reason.
const SHOWN_FOR: Duration = Duration::from_secs(5);

/// Time before a refused plan is made again. Each plan visits all partitions.
pub(super) const REPLAN_PAUSE: Duration = Duration::from_secs(1);

/// A pause gets a new log line after this time without a repetition.
const LOG_GAP: Duration = Duration::from_secs(60);

/// Work that can wait for room.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Waiter {
    /// The copies to this node.
    Copies,
    /// A plan of this controller.
    Plan(Stepwise),
}

/// The last reason of each kind of work on this node, with its time.
#[derive(Default)]
pub struct Pauses(Mutex<BTreeMap<Waiter, (Instant, String)>>);

impl Pauses {
    /// Notes that this node has no room for the next bytes of a move.
    pub fn note_copy(&self, node: i32, room: &Room, bytes: u64) {
        let reason = format!(
            "the reassignments to node {node} are waiting for disk space: {} are free, {} must stay free, and the next records need {}; \
             free up space, enlarge the disk or cancel the reassignments",
            shown(room.free_bytes),
            shown(room.kept_bytes(FillLimit::Copy)),
            shown(bytes)
        );
        self.note(Waiter::Copies, &reason);
    }

    /// Notes that this controller cannot begin the next moves.
    pub(super) fn note_plan(&self, work: Stepwise, reason: &str) {
        self.note(Waiter::Plan(work), reason);
    }

    /// The reason of a refusal that is too recent for another plan.
    pub(super) fn just_noted(&self, work: Stepwise) -> Option<String> {
        let pauses = self.0.lock();
        let (at, reason) = pauses.get(&Waiter::Plan(work))?;
        (at.elapsed() < REPLAN_PAUSE).then(|| reason.clone())
    }

    fn note(&self, waiter: Waiter, reason: &str) {
        let before = self
            .0
            .lock()
            .insert(waiter, (Instant::now(), reason.to_owned()));
        if before.is_none_or(|(at, _)| at.elapsed() >= LOG_GAP) {
            tracing::warn!(
                event = "move_paused",
                reason,
                "reassignments are waiting for disk space"
            );
        }
    }

    /// The current reasons. Each has the fact, a colon, and the figures.
    pub fn reasons(&self) -> Vec<String> {
        let pauses = self.0.lock();
        let current = pauses.values().filter(|(at, _)| at.elapsed() < SHOWN_FOR);
        current.map(|(_, reason)| reason.clone()).collect()
    }
}
