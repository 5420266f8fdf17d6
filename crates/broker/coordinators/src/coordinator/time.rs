//! Runs the deadlines of all coordinators of one kind.

use std::sync::Arc;
use std::time::Duration;

use dlog_coordination::StateMachine;

use super::Kind;
use crate::state::CoordinatorState;

/// Maximum pause between two checks of the coordinators, in ms, even if none has a deadline.
const MAX_SLEEP_MS: i64 = 600_000;

/// Ticks every coordinator at its deadlines until the server stops.
pub(super) async fn run_deadlines<K: Kind>(state: Arc<CoordinatorState>) {
    let coordinators = K::all_of(&state);
    loop {
        let time = state.time();
        let mut next_ms = time.monotonic_ms + MAX_SLEEP_MS;
        for shard in coordinators.here() {
            // The first step carries out what loading asked for.
            if shard.is_due(time) {
                shard.step(&state, |machine, time, effects| {
                    machine.tick(time, effects);
                });
            }
            let due_ms = shard.read(StateMachine::next_deadline_ms);
            next_ms = next_ms.min(due_ms.unwrap_or(i64::MAX));
        }
        let wait_ms = u64::try_from(next_ms - state.monotonic_ms())
            .unwrap_or(0)
            .max(1);
        tokio::select! {
            biased;
            () = tokio::time::sleep(Duration::from_millis(wait_ms)) => {}
            () = coordinators.sooner.notified() => {}
            () = state.stopping.cancelled() => return,
        }
    }
}
