//! The effects of compaction that a leader reports to its followers, in a tagged field of Fetch that Kafka does not
//! have.

/// The effects of compaction on a log, as far as a follower has to know them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Compacted {
    /// Records may be missing before this offset. 0 if none are missing ahead of the follower.
    pub(crate) holes_before: i64,
    /// Tombstones and end markers were deleted before this offset.
    pub(crate) deleted_before: i64,
}

impl Compacted {
    /// The number of the tagged field.
    pub(crate) const TAG: i32 = 1000;

    /// Reads the field of a leader's answer.
    pub(super) fn read(field: &[u8]) -> Self {
        let (numbers, _) = field.as_chunks();
        let number = |at: usize| {
            numbers
                .get(at)
                .map_or(0, |bytes| i64::from_be_bytes(*bytes))
        };
        Self {
            holes_before: number(0),
            deleted_before: number(1),
        }
    }
}
