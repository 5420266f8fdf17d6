//! Deliberate faults, to prove that the simulation finds them. With the feature `planted` one of them can
//! be switched on. Without it [`is_planted`] is a constant `false`, and the compiler removes them from the
//! program.

/// A fault, by what it does wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Fault {
    /// An append is acknowledged before the flush that covers it.
    EarlyAcknowledgement = 1,
    /// Consumers can read records behind the high watermark.
    ReadBeyondHighWatermark,
    /// A flush does not sync the segment that was sealed since the last one.
    ForgottenSegment,
    /// A flush also acknowledges what was appended while it ran.
    OverstatedFlush,
    /// A checkpoint writes a producer snapshot without producers.
    DroppedProducerSnapshot,
    /// Coordinators answer before their records are acknowledged.
    EarlyCoordinator,
    /// Recovery does not verify the checksums of batches.
    UncheckedTail,
    /// A manifest lists a segment whose upload has failed.
    UnconfirmedSegment,
    /// After a failover, a partition is left out of the tails.
    MissingTail,
    /// Compaction passes the remote end, and the leader does not notice it.
    CompactionPastCopies,
    /// A recovery leaves no gap after the restored records.
    ReusedOffsets,
    /// A manifest is replaced without a condition.
    UnconditionalReplace,
    /// After a failed change of a manifest, the next one uploads its segments under the same names.
    ReusedSegmentName,
    /// Compaction goes on while a log is copied again, and the leader does not notice it.
    CompactionDuringCopy,
    /// A follower keeps waiting for the answer to a fetch, although the leader has started again.
    StaleFetch,
    /// The answer to a share fetch names node 0 as the leader of each partition.
    ShareLeaderZero,
    /// A follower reports records to its leader before it has flushed them.
    ReportBeforeFlush,
    /// The high watermark follows the fastest follower, and does not wait for the other in-sync replicas.
    EarlyHighWatermark,
    /// A follower truncates only the offsets behind the end of its leader's log, and ignores the leader epochs.
    TruncationByOffset,
    /// The successor of a failed leader is the first running replica, in sync or not.
    ElectionOutsideIsr,
    /// A leader acknowledges its waiting appends when it learns that it was deposed.
    DeposedAcknowledgement,
    /// A node with an empty disk returns as the voter that it was before.
    EmptyDiskVotes,
    /// A conditional append reads the end of the log as consumers see it, before it takes the writer's lock.
    ConditionOutsideLock,
    /// A mirror keeps the producer ids of its source.
    UnchangedProducerIds,
    /// A mirror goes on appending after the cut-over.
    AppendAfterCutover,
    /// A cut-over does not wait until the copied records are committed.
    CutoverBeforeCommit,
    /// A mirror takes a topic that the source has created again for the old one, and follows its log start.
    FollowedRecreatedTopic,
    /// A leader offloads records that are committed, whether they are released or not.
    DeletionBeforeRelease,
    /// A leader releases a segment with an open transaction.
    UndecidedRelease,
    /// A manifest follows the log start before the followers know it.
    EarlyManifestStart,
    /// A leader that finds a segment missing copies its local records again, and retires all released segments.
    WholeCopyOfReleased,
    /// A leader with offloaded records takes a missing manifest for an empty one.
    MissingManifestIsEmpty,
    /// A leader offloads records without reading the footers of their segments.
    OffloadingWithoutCheck,
    /// The leader from an unclean election serves without comparing the manifest.
    UnmarkedStaleLeader,
    /// Released segments that a log contradicts become garbage.
    UnheldSegments,
    /// Cleaning deletes a tiered topic that the metadata do not know.
    UnknownTopicDeleted,
    /// A leader offloads records although its store lacks the id of the cluster.
    UncheckedStoreId,
    /// A controller keeps its role although it is sick.
    ControllerNeverResigns,
    /// Slow syncs never lead to a verdict.
    SlowDiskIgnored,
    /// A node with outdated metadata or blocked workers keeps the connections of its clients open.
    FrozenNodeKeepsClients,
    /// The next record of a key is ready before the acceptance of the earlier one is committed.
    UnblockBeforeCommit,
    /// A record whose last lock expires is finished without a write.
    UnstoredExpiry,
    /// A new leader scans the keys from the end of the window, and not from its start.
    ScanFromEnd,
    /// A member can acknowledge a record that another one holds.
    ZombieAcknowledgement,
    /// The snapshot of a share-partition lacks the ends of backoffs.
    SnapshotWithoutRetryTimes,
    /// A record is archived before its dead letter is written.
    ArchiveBeforeLetter,
    /// A new leader takes the records that wait for a dead letter for finished.
    ArchivingLoadedAsArchived,
    /// A queue of committed records scans those of open transactions.
    ScanPastStableOffset,
    /// The stored state of a share-partition lacks the gaps between finished records.
    UnstoredGaps,
    /// The timer of a share-partition keeps sleeping when an earlier deadline appears.
    MissedDeadline,
    /// The replicas of a node stay verified after its crash.
    CrashedReplicaTrusted,
    /// An unverified replica is elected without waiting for a second vote.
    SingleVote,
    /// An ISR shrinks although no verified member is running.
    ShrinkToUnverified,
    /// Recovery reads pages that a failed sync has left in the page cache.
    TrustedPageCache,
    /// A voter does not compare its log with the recorded durable end.
    UncheckedDurableEnd,
    /// A leader whose reads or writes keep failing does not hand over.
    FailingLeaderStays,
    /// Segments are not scrubbed.
    NoScrubbing,
    /// A leader verifies a follower that has not caught up.
    EarlyVerification,
    /// A leader verifies a follower by a report from before its crash.
    StaleVerification,
    /// A clean restart makes the replicas of a node verified.
    CleanRestartVerifies,
    /// An unverified replica is elected without votes.
    UnverifiedAppointed,
    /// A replica votes while it may still follow the previous leader.
    UnfencedVote,
    /// An election ignores the replicas outside the ISR.
    OnlyMembersVote,
    /// A replica does not save the records that a timed election has discarded.
    UnsavedTruncation,
    /// Recovery and the scrubber ignore the leader epochs of batches.
    UncheckedEpochs,
    /// A damaged replica is deleted before another one has been verified.
    UncheckedPeer,
    /// A replica opens without the files that would reveal a missing segment.
    IncompleteReplicaOpens,
    /// An offline replica rejoins the ISR and accepts leadership.
    OfflineReplicaRejoins,
    /// A voter truncates its log without lowering the recorded durable end.
    UnloweredDurableEnd,
    /// A replica stays verified although an earlier release opened it last.
    EarlierReleaseTrusted,
    /// A compacted segment is repaired with batches from a replica that has not compacted them.
    CompactedSegmentRepaired,
    /// The fetches of a worker ignore its speed.
    UnlimitedShareFetch,
    /// A member that leaves its group loses its locks before its last acknowledgements arrive.
    LeaveReleasesRecords,
    /// A leader delivers an isolated last attempt without reserving the worker on the other nodes.
    UnreservedLastAttempt,
    /// A worker that fetches from one leader at a time waits there, although another leader has records.
    WaitAtIdleLeader,
    /// A heartbeat drops the partitions that its group asks it to initialize again.
    DroppedInitialization,
    /// One vote elects the leader of a partition that commits by quorum.
    SingleQuorumVote,
    /// The controller appoints the leader of a partition that commits by quorum.
    QuorumLeaderAppointed,
    /// The controller removes members from the ISR of a partition that commits by quorum.
    ControllerShrinksQuorum,
    /// A member that has lost its log votes like one that has only crashed.
    LostLogVotes,
    /// A topic that stops committing by quorum does not wait for its trailing members.
    ImmediateSwitch,
    /// A majority commits records of earlier leader epochs.
    QuorumOfEarlierEpoch,
    /// All votes report the same leader epoch, so an election compares only the ends of the logs.
    LongestLogWins,
    /// An election among the members of a quorum needs no additional vote for a member that has crashed.
    CrashedVoterTrusted,
    /// A leader proposes to remove a member of a quorum before the others have all committed records.
    EarlyIsrShrink,
    /// A leader commits by a quorum of the old ISR while its proposal is pending.
    ProposalForgotten,
    /// A leader deletes all records while a member of its quorum may have diverged.
    DeletionWhileDiverged,
    /// A node stops accounting for the uncopied records of a partition when that moves to other nodes.
    MovedRecordsForgotten,
    /// A key index is used without a check that the log still contains the batches from which it was built.
    StaleKeyIndex,
    /// A key lookup does not verify the checksums of the index.
    UncheckedKeyIndex,
    /// A merge of key index files keeps only the first entry of each key.
    KeyMergeDropsEntries,
    /// A produced batch keeps the largest timestamp in its header, whatever its records say.
    TrustedMaxTimestamp,
    /// The records of a produced batch are not validated.
    UnvalidatedRecords,
    /// A node expires and stamps records by its own clock, without comparing it with those of the other nodes.
    UnconfirmedClock,
    /// Reads do not verify the batches that they return.
    UnverifiedReads,
    /// A leader responds to key lookups without confirming its epoch with the replicas.
    UnconfirmedLookup,
}

impl Fault {
    /// All of them.
    pub const ALL: [Self; 96] = [
        Self::EarlyAcknowledgement,
        Self::ReadBeyondHighWatermark,
        Self::ForgottenSegment,
        Self::OverstatedFlush,
        Self::DroppedProducerSnapshot,
        Self::EarlyCoordinator,
        Self::UncheckedTail,
        Self::UnconfirmedSegment,
        Self::MissingTail,
        Self::CompactionPastCopies,
        Self::ReusedOffsets,
        Self::UnconditionalReplace,
        Self::ReusedSegmentName,
        Self::CompactionDuringCopy,
        Self::StaleFetch,
        Self::ShareLeaderZero,
        Self::ReportBeforeFlush,
        Self::EarlyHighWatermark,
        Self::TruncationByOffset,
        Self::ElectionOutsideIsr,
        Self::DeposedAcknowledgement,
        Self::EmptyDiskVotes,
        Self::ConditionOutsideLock,
        Self::UnchangedProducerIds,
        Self::AppendAfterCutover,
        Self::CutoverBeforeCommit,
        Self::FollowedRecreatedTopic,
        Self::DeletionBeforeRelease,
        Self::UndecidedRelease,
        Self::EarlyManifestStart,
        Self::WholeCopyOfReleased,
        Self::MissingManifestIsEmpty,
        Self::OffloadingWithoutCheck,
        Self::UnmarkedStaleLeader,
        Self::UnheldSegments,
        Self::UnknownTopicDeleted,
        Self::UncheckedStoreId,
        Self::ControllerNeverResigns,
        Self::SlowDiskIgnored,
        Self::FrozenNodeKeepsClients,
        Self::UnblockBeforeCommit,
        Self::UnstoredExpiry,
        Self::ScanFromEnd,
        Self::ZombieAcknowledgement,
        Self::SnapshotWithoutRetryTimes,
        Self::ArchiveBeforeLetter,
        Self::ArchivingLoadedAsArchived,
        Self::ScanPastStableOffset,
        Self::UnstoredGaps,
        Self::MissedDeadline,
        Self::CrashedReplicaTrusted,
        Self::SingleVote,
        Self::ShrinkToUnverified,
        Self::TrustedPageCache,
        Self::UncheckedDurableEnd,
        Self::FailingLeaderStays,
        Self::NoScrubbing,
        Self::EarlyVerification,
        Self::StaleVerification,
        Self::CleanRestartVerifies,
        Self::UnverifiedAppointed,
        Self::UnfencedVote,
        Self::OnlyMembersVote,
        Self::UnsavedTruncation,
        Self::UncheckedEpochs,
        Self::UncheckedPeer,
        Self::IncompleteReplicaOpens,
        Self::OfflineReplicaRejoins,
        Self::UnloweredDurableEnd,
        Self::EarlierReleaseTrusted,
        Self::CompactedSegmentRepaired,
        Self::UnlimitedShareFetch,
        Self::LeaveReleasesRecords,
        Self::UnreservedLastAttempt,
        Self::WaitAtIdleLeader,
        Self::DroppedInitialization,
        Self::SingleQuorumVote,
        Self::QuorumLeaderAppointed,
        Self::ControllerShrinksQuorum,
        Self::LostLogVotes,
        Self::ImmediateSwitch,
        Self::QuorumOfEarlierEpoch,
        Self::LongestLogWins,
        Self::CrashedVoterTrusted,
        Self::EarlyIsrShrink,
        Self::ProposalForgotten,
        Self::DeletionWhileDiverged,
        Self::MovedRecordsForgotten,
        Self::StaleKeyIndex,
        Self::UncheckedKeyIndex,
        Self::KeyMergeDropsEntries,
        Self::TrustedMaxTimestamp,
        Self::UnvalidatedRecords,
        Self::UnconfirmedClock,
        Self::UnverifiedReads,
        Self::UnconfirmedLookup,
    ];
}

#[cfg(feature = "planted")]
static PLANTED: std::sync::atomic::AtomicU8 = std::sync::atomic::AtomicU8::new(0);

/// Puts a fault into this process.
#[cfg(feature = "planted")]
pub fn plant(fault: Fault) {
    PLANTED.store(fault as u8, std::sync::atomic::Ordering::Relaxed);
}

/// Whether this fault is in the process.
#[cfg(feature = "planted")]
pub fn is_planted(fault: Fault) -> bool {
    PLANTED.load(std::sync::atomic::Ordering::Relaxed) == fault as u8
}

/// Whether this fault is in the process: never.
#[cfg(not(feature = "planted"))]
#[inline]
pub const fn is_planted(_: Fault) -> bool {
    false
}
