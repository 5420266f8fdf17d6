//! Deliberate faults, to prove that the tests of the journal find them. A test plants one in its own thread. Outside these tests
//! [`is_planted`] is a constant `false`.

/// A fault, by what it does wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JournalFault {
    /// A frame is acknowledged without a sync.
    UnsyncedFrame,
    /// An entry also acknowledges what was appended after its bytes were taken.
    AcknowledgedBeyondEntry,
    /// An entry is acknowledged although its stream id was withdrawn.
    AcknowledgedAfterWithdrawal,
    /// A log continues its entries in a new segment without a direct flush.
    JournaledAcrossRoll,
    /// A pass frees files without syncing their logs.
    FreedBeforeSync,
    /// A pass frees files of a log that is offline.
    FreedForOfflineLog,
    /// A checkpoint takes journaled bytes for synced ones.
    CheckpointWithoutSync,
    /// Each use of a file has the same salt.
    ReusedSalt,
    /// The checkpoint keeps its stream id after a truncation.
    IdKeptAfterTruncation,
    /// Replay writes behind the end of a segment.
    WrittenBehindEnd,
    /// Replay takes a bad frame before a sound one for a torn write.
    DamageTakenForTear,
    /// A damaged journal is set aside before its owner has accepted the loss.
    DamageForgottenEarly,
    /// The guard is written after the first file is listed.
    LateGuard,
    /// A flush syncs a segment without draining its write buffer.
    SyncWithoutDrain,
    /// A drain frees its bytes before it has written them.
    FreedBeforeWrite,
    /// A large append is written while earlier bytes are still buffered.
    AppendOvertakesBuffer,
    /// A roll leaves buffered bytes in the sealed segment.
    RollOvertakesBuffer,
    /// A truncation leaves removed records in the write buffer.
    DrainAfterTruncation,
    /// The buffer of a log that was reset is still drained.
    DrainAfterReset,
    /// A fetch gets a descriptor for bytes that the file does not have.
    SliceBeyondWritten,
    /// Appends are buffered under a policy that acknowledges them without a flush.
    BufferedUnderOs,
    /// A drain that finds the disk full drops the buffer.
    DroppedOnFullDisk,
}

#[cfg(test)]
thread_local! {
    pub(crate) static PLANTED: std::cell::Cell<Option<JournalFault>> = const { std::cell::Cell::new(None) };
}

/// Whether this fault is in this thread.
#[cfg(test)]
pub(crate) fn is_planted(fault: JournalFault) -> bool {
    PLANTED.get() == Some(fault)
}

/// Whether this fault is in this thread: never.
#[cfg(not(test))]
pub(crate) const fn is_planted(_: JournalFault) -> bool {
    false
}
