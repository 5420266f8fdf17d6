//! The seeds that find each planted fault. `cargo xtask sim --all-planted` checks this table.
//!
//! A row names a range and no single seed, because each change of timing gives a seed another run. A search stops at its first
//! find, so a wide range costs nothing. For a new row, measure the share `p` of the seeds that find the fault, and take at least
//! `20 / p` seeds. A miss then has a probability of 1 in 20,000 even if the share falls by half.

use std::ops::RangeInclusive;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, bail};
use dlog_storage::planted::Fault;

use crate::search::reported_failure;

/// A fault, the arguments of `dlog-sim`, and seeds of which at least one finds the fault.
pub type Search = (Fault, &'static str, RangeInclusive<u64>);

/// The arguments of a short run whose main part is the phase with a faulty disk.
const FAULTY_DISKS: &str =
    "--nodes 3 --work 1 --queues --without queues,journal --with faulty-disks";

/// The arguments of a short run of a cluster that commits by quorum.
const QUORUM: &str = "--nodes 3 --work 5 --queues --without queues --with quorum";

/// The same with five nodes.
const LARGE_QUORUM: &str = "--nodes 5 --work 5 --queues --without queues --with quorum";

/// The arguments of a short run with key indexes.
const KEY_INDEX: &str = "--nodes 1 --work 2 --plain --with key-index";

/// The arguments of a short run whose producers send wrong headers.
const WRONG_HEADERS: &str =
    "--nodes 1 --work 8 --queues --without queues,journal --with wrong-headers,retention,lookups";

/// One search for each fault.
#[rustfmt::skip]
pub const SEARCHES: &[Search] = &[
    (Fault::EarlyAcknowledgement,    "--nodes 1 --work 20 --plain",      1..=200),
    (Fault::ReadBeyondHighWatermark, "--nodes 1 --work 20 --plain",      1..=200),
    (Fault::ForgottenSegment,        "--nodes 1 --work 20 --plain",      1..=200),
    (Fault::OverstatedFlush,         "--nodes 1 --work 20 --plain",      1..=500),
    (Fault::DroppedProducerSnapshot, "--nodes 1 --work 20 --plain",      1..=200),
    (Fault::EarlyCoordinator,        "--nodes 1 --work 20 --plain",      1..=200),
    (Fault::UncheckedTail,           "--nodes 1 --work 20 --plain",      1..=1000),
    (Fault::UnconfirmedSegment,      "--nodes 1 --work 5 --lost-disks",  1..=200),
    (Fault::MissingTail,             "--nodes 3 --work 5 --lost-disks",  1..=500),
    (Fault::CompactionPastCopies,    "--nodes 1 --work 7 --lost-disks",  1..=200),
    (Fault::ReusedOffsets,           "--nodes 1 --work 5 --lost-disks",  1..=200),
    (Fault::UnconditionalReplace,    "--nodes 1 --work 8 --lost-disks",  1..=1000),
    (Fault::ReusedSegmentName,       "--nodes 1 --work 8 --lost-disks",  1..=1000),
    (Fault::CompactionDuringCopy,    "--nodes 1 --work 12 --lost-disks", 1..=1000),
    (Fault::StaleFetch,              "--nodes 3 --work 1 --plain",       1..=200),
    (Fault::ShareLeaderZero,         "--nodes 3 --work 10 --plain",      1..=500),
    (Fault::ReportBeforeFlush,       "--nodes 3 --work 5 --plain",       1..=20),
    (Fault::EarlyHighWatermark,      "--nodes 3 --work 5 --plain",       1..=20),
    (Fault::TruncationByOffset,      "--nodes 3 --work 15 --plain",      1..=200),
    (Fault::ElectionOutsideIsr,      "--nodes 3 --work 15 --plain",      1..=500),
    (Fault::DeposedAcknowledgement,  "--nodes 3 --work 15 --plain",      1..=200),
    (Fault::EmptyDiskVotes,          "--nodes 3 --work 5 --plain",       1..=200),
    (Fault::ConditionOutsideLock,    "--nodes 3 --work 5 --plain",       1..=20),
    (Fault::UnchangedProducerIds,    "--nodes 1 --work 2 --mirror",      1..=100),
    (Fault::AppendAfterCutover,      "--nodes 1 --work 2 --mirror",      1..=100),
    // The last commit of a group waits for the same slow disk as the records, and hides the fault.
    (Fault::CutoverBeforeCommit,     "--nodes 3 --work 2 --mirror --without transactions", 1..=1000),
    (Fault::FollowedRecreatedTopic,  "--nodes 1 --work 2 --mirror",      1..=100),
    (Fault::DeletionBeforeRelease,   "--nodes 1 --work 3 --tiered",      1..=20),
    (Fault::UndecidedRelease,        "--nodes 1 --work 5 --tiered",      1..=100),
    (Fault::EarlyManifestStart,      "--nodes 3 --work 1 --tiered",      1..=20),
    (Fault::WholeCopyOfReleased,     "--nodes 1 --work 1 --tiered",      1..=200),
    (Fault::MissingManifestIsEmpty,  "--nodes 1 --work 1 --tiered",      1..=100),
    (Fault::OffloadingWithoutCheck,  "--nodes 1 --work 1 --tiered",      1..=200),
    (Fault::UnmarkedStaleLeader,     "--nodes 3 --work 1 --tiered",      1..=100),
    (Fault::UnheldSegments,          "--nodes 1 --work 1 --tiered",      1..=100),
    (Fault::UnknownTopicDeleted,     "--nodes 1 --work 1 --tiered",      1..=100),
    (Fault::UncheckedStoreId,        "--nodes 1 --work 1 --tiered",      1..=100),
    (Fault::ControllerNeverResigns,  "--nodes 3 --work 1 --plain --with sick-nodes", 1..=200),
    (Fault::SlowDiskIgnored,         "--nodes 3 --work 1 --plain --with sick-nodes", 1..=200),
    (Fault::FrozenNodeKeepsClients,  "--nodes 3 --work 1 --plain --with sick-nodes", 1..=200),
    (Fault::UnblockBeforeCommit,       "--nodes 3 --work 10 --queues", 1..=500),
    (Fault::UnstoredExpiry,            "--nodes 1 --work 10 --queues", 1..=500),
    (Fault::ScanFromEnd,               "--nodes 1 --work 10 --queues", 1..=500),
    (Fault::ZombieAcknowledgement,     "--nodes 1 --work 10 --queues", 1..=500),
    (Fault::SnapshotWithoutRetryTimes, "--nodes 1 --work 10 --queues", 1..=500),
    (Fault::ArchiveBeforeLetter,       "--nodes 3 --work 10 --queues", 1..=500),
    (Fault::ArchivingLoadedAsArchived, "--nodes 3 --work 10 --queues", 1..=500),
    (Fault::ScanPastStableOffset,      "--nodes 1 --work 5 --queues",  1..=500),
    (Fault::UnstoredGaps,              "--nodes 1 --work 5 --queues",  1..=500),
    (Fault::MissedDeadline,            "--nodes 1 --work 1 --queues",  1..=500),
    (Fault::UnlimitedShareFetch,       "--nodes 3 --work 1 --queues",  1..=1000),
    (Fault::LeaveReleasesRecords,      "--nodes 3 --work 1 --queues",  1..=1000),
    (Fault::UnreservedLastAttempt,     "--nodes 3 --work 1 --queues",  1..=1000),
    (Fault::WaitAtIdleLeader,          "--nodes 3 --work 1 --queues",  1..=1000),
    (Fault::DroppedInitialization,     "--nodes 3 --work 1 --queues",  1..=1000),
    (Fault::CrashedReplicaTrusted, FAULTY_DISKS, 1..=2000),
    (Fault::SingleVote,            FAULTY_DISKS, 1..=2000),
    (Fault::ShrinkToUnverified,    FAULTY_DISKS, 1..=2000),
    (Fault::UncheckedDurableEnd,   FAULTY_DISKS, 1..=2000),
    (Fault::FailingLeaderStays,    FAULTY_DISKS, 1..=2000),
    (Fault::NoScrubbing,           FAULTY_DISKS, 1..=2000),
    (Fault::EarlyVerification,     FAULTY_DISKS, 1..=2000),
    (Fault::StaleVerification,     FAULTY_DISKS, 1..=2000),
    (Fault::CleanRestartVerifies,  FAULTY_DISKS, 1..=2000),
    (Fault::UnverifiedAppointed,   FAULTY_DISKS, 1..=2000),
    (Fault::UnfencedVote,          FAULTY_DISKS, 1..=2000),
    (Fault::OnlyMembersVote,       FAULTY_DISKS, 1..=2000),
    (Fault::UnsavedTruncation,     FAULTY_DISKS, 1..=2000),
    (Fault::UncheckedEpochs,       FAULTY_DISKS, 1..=2000),
    (Fault::UncheckedPeer,         FAULTY_DISKS, 1..=2000),
    (Fault::IncompleteReplicaOpens, FAULTY_DISKS, 1..=2000),
    (Fault::UnloweredDurableEnd,   FAULTY_DISKS, 1..=2000),
    (Fault::EarlierReleaseTrusted, FAULTY_DISKS, 1..=2000),
    (Fault::CompactedSegmentRepaired, FAULTY_DISKS, 1..=2000),
    (Fault::OfflineReplicaRejoins, "--nodes 3 --work 1 --queues --without queues --with journal,faulty-disks", 1..=2000),
    // In a cluster, a repair hides the fault.
    (Fault::TrustedPageCache, "--nodes 1 --work 1 --queues --without queues,journal --with faulty-disks", 1..=2000),
    (Fault::SingleQuorumVote,        QUORUM, 1..=2000),
    (Fault::QuorumLeaderAppointed,   QUORUM, 1..=2000),
    (Fault::ControllerShrinksQuorum, QUORUM, 1..=2000),
    (Fault::LostLogVotes,            LARGE_QUORUM, 1..=2000),
    (Fault::ImmediateSwitch,         QUORUM, 1..=2000),
    (Fault::QuorumOfEarlierEpoch,    QUORUM, 1..=2000),
    (Fault::LongestLogWins,          LARGE_QUORUM, 1..=2000),
    (Fault::CrashedVoterTrusted,     "--nodes 3 --work 1 --queues --without queues,journal --with quorum", 1..=2000),
    (Fault::EarlyIsrShrink,          QUORUM, 1..=2000),
    (Fault::ProposalForgotten,       QUORUM, 1..=2000),
    (Fault::DeletionWhileDiverged,   LARGE_QUORUM, 1..=2000),
    (Fault::MovedRecordsForgotten,   "--nodes 3 --work 1 --plain --with copies", 1..=200),
    (Fault::StaleKeyIndex,           KEY_INDEX, 1..=100),
    (Fault::UncheckedKeyIndex,       KEY_INDEX, 1..=200),
    (Fault::KeyMergeDropsEntries,    KEY_INDEX, 1..=100),
    (Fault::TrustedMaxTimestamp,     WRONG_HEADERS, 1..=100),
    (Fault::UnvalidatedRecords,      WRONG_HEADERS, 1..=100),
    (Fault::UnconfirmedClock,        "--nodes 3 --work 1 --queues --without queues,journal --with wrong-clock",     1..=20),
    (Fault::UnverifiedReads,         "--nodes 3 --work 1 --queues --without queues,journal --with corrupt-reads",   1..=50),
    (Fault::UnconfirmedLookup,       "--nodes 3 --work 1 --queues --without queues,journal --with cut-off-lookups", 1..=50),
];

/// Runs the seeds of a search until one finds the fault. Returns that seed and the first line of its failure. `simulator` is a
/// `dlog-sim` with the feature `planted`.
///
/// # Errors
/// When no seed finds the fault, or when a seed also fails without the fault.
pub fn find(simulator: &Path, (fault, arguments, seeds): &Search) -> Result<(u64, String)> {
    for seed in seeds.clone() {
        let clean = format!("--seed {seed} {arguments}");
        let Some(failure) = failure_of(simulator, &format!("{clean} --planted {fault:?}"))? else {
            continue;
        };
        if let Some(failure) = failure_of(simulator, &clean)? {
            bail!("`cargo xtask sim {clean}` fails without a planted fault: {failure}");
        }
        return Ok((seed, failure));
    }
    bail!(
        "no seed in {seeds:?} finds it with {arguments}: the simulation needs a stronger fault or check"
    )
}

/// Runs one seed. Returns the first line of its failure, if it has one.
fn failure_of(simulator: &Path, arguments: &str) -> Result<Option<String>> {
    let mut command = Command::new(simulator);
    command.args(arguments.split(' ')).stdin(Stdio::null());
    let output = command.output().context("cannot start a simulation")?;
    if output.status.success() {
        return Ok(None);
    }
    // A run that hangs or cannot begin does not count as a find.
    let printed = String::from_utf8_lossy(&output.stdout);
    match reported_failure(&printed) {
        Some(failure) => Ok(Some(failure.to_owned())),
        None => bail!(
            "`cargo xtask sim {arguments}` has no result: {printed}{}",
            String::from_utf8_lossy(&output.stderr)
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_fault_has_one_search() {
        for fault in Fault::ALL {
            let rows = SEARCHES.iter().filter(|(planted, ..)| *planted == fault);
            assert_eq!(rows.count(), 1, "rows of {fault:?}");
        }
    }
}
