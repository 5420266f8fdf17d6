//! Tests of the journal with its logs. They are in the crate because they plant [faults](super::faults).

mod crashes;
mod damage;
mod flushes;
mod node;
mod threads;

use std::panic::catch_unwind;

use super::faults::{JournalFault, PLANTED};

/// Each fault with a test that has to find it.
const FINDERS: [(JournalFault, fn()); 13] = {
    use JournalFault::*;
    let walks: fn() = crashes::random_histories_lose_nothing_and_bring_nothing_back;
    [
        (UnsyncedFrame, walks),
        (AcknowledgedBeyondEntry, walks),
        (AcknowledgedAfterWithdrawal, walks),
        (JournaledAcrossRoll, walks),
        (FreedBeforeSync, walks),
        (FreedForOfflineLog, walks),
        (CheckpointWithoutSync, walks),
        (ReusedSalt, walks),
        (IdKeptAfterTruncation, walks),
        (
            WrittenBehindEnd,
            damage::a_log_that_cannot_be_replayed_is_refused_until_it_is_restored,
        ),
        (
            DamageTakenForTear,
            damage::damage_is_found_by_each_start_until_the_loss_is_accepted,
        ),
        (
            DamageForgottenEarly,
            damage::damage_is_found_by_each_start_until_the_loss_is_accepted,
        ),
        (
            LateGuard,
            crashes::power_may_fail_at_every_change_and_again_during_replay,
        ),
    ]
};

#[test]
fn each_planted_fault_is_found() {
    let is_missed = |(fault, test): &&(JournalFault, fn())| {
        PLANTED.set(Some(*fault));
        let has_passed = catch_unwind(test).is_ok();
        PLANTED.set(None);
        has_passed
    };
    let missed: Vec<_> = FINDERS
        .iter()
        .filter(is_missed)
        .map(|(fault, _)| fault)
        .collect();
    assert!(missed.is_empty(), "not found: {missed:?}");
}
