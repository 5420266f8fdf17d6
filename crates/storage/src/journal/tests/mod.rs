//! Tests of the journal with its logs. They are in the crate because they plant [faults](crate::journal_faults).

mod buffers;
mod crashes;
mod damage;
mod flushes;
mod node;
mod passes;
mod previews;
mod threads;

use std::panic::catch_unwind;

use crate::journal_faults::{JournalFault, PLANTED};

/// Each fault with a test that has to find it.
const FINDERS: [(JournalFault, fn()); 22] = {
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
        (SyncWithoutDrain, walks),
        (AppendOvertakesBuffer, walks),
        (
            RollOvertakesBuffer,
            buffers::a_roll_and_a_large_append_drain_first,
        ),
        (
            FreedBeforeWrite,
            buffers::a_drain_without_space_keeps_buffer_and_entries,
        ),
        (
            DroppedOnFullDisk,
            buffers::a_drain_without_space_keeps_buffer_and_entries,
        ),
        (
            DrainAfterTruncation,
            buffers::a_record_that_is_buffered_during_a_truncation_does_not_return,
        ),
        (
            DrainAfterReset,
            buffers::no_drain_reaches_the_file_after_a_reset_or_the_end_of_the_log,
        ),
        (
            SliceBeyondWritten,
            buffers::a_descriptor_has_all_bytes_of_its_range,
        ),
        (
            BufferedUnderOs,
            buffers::records_survive_a_kill_after_the_policy_has_changed_to_os,
        ),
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
