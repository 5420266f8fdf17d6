//! The effects of compaction that a leader reports to its followers, in a tagged field of Fetch that Kafka does not
//! have.

/// The effects of compaction on a log, as far as a follower has to know them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Compacted {
    /// Records may be missing before this offset. 0 if none are missing ahead of the follower.
    pub holes_before: i64,
    /// Tombstones and end markers were deleted before this offset.
    pub deleted_before: i64,
    /// Changes with each such deletion. Releases up to 0.3.0 do not send it.
    pub tombstone_removals: u64,
}

impl Compacted {
    /// The number of the tagged field.
    pub const TAG: i32 = 1000;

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
            tombstone_removals: number(2).cast_unsigned(),
        }
    }

    /// Whether a log that ends at `log_end` may contain a record whose tombstone or end marker it can no longer fetch.
    ///
    /// `accepted` came with the last records that the follower copied in this leader epoch. Compaction removes a record before
    /// its tombstone, so the records that were copied since the last removal need none of the removed tombstones.
    pub(super) fn invalidates(self, log_end: i64, accepted: Option<Self>) -> bool {
        let removals = |it: Self| (it.deleted_before, it.tombstone_removals);
        log_end < self.deleted_before && accepted.map(removals) != Some(removals(self))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_new_removal_of_tombstones_ahead_of_a_log_invalidates_it() {
        let state = |holes_before, deleted_before, tombstone_removals| Compacted {
            holes_before,
            deleted_before,
            tombstone_removals,
        };
        let now = state(90, 50, 3);
        for (log_end, accepted, expected, case) in [
            (49, None, true, "first response"),
            (50, None, false, "all tombstones were copied"),
            (
                49,
                Some(Compacted::default()),
                true,
                "paused at the end of the log",
            ),
            (10, Some(now), false, "copy in progress"),
            (
                10,
                Some(state(70, 50, 3)),
                false,
                "only values were removed",
            ),
            (
                10,
                Some(state(90, 50, 2)),
                true,
                "an earlier end marker was removed",
            ),
            (10, Some(state(90, 40, 3)), true, "leader without a counter"),
        ] {
            assert_eq!(now.invalidates(log_end, accepted), expected, "{case}");
        }
    }
}
