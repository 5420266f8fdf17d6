//! The intervals of copying and cleaning. All follow from three settings, so that tests can shorten them together.

/// The three settings, in ms. The documentation of each method names its default.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Periods {
    /// Time between two tails of a node: 10 s.
    pub tail_ms: i64,
    /// Longest wait of a record for its remote segment: an hour.
    pub max_age_ms: i64,
    /// Time for which garbage stays: 8 days.
    pub delete_delay_ms: i64,
}

impl Periods {
    /// Time between two looks at the logs, and shortest time between two changes of a manifest: a second. GCS allows no more
    /// writes to one object.
    pub fn tick_ms(&self) -> i64 {
        (self.tail_ms / 10).clamp(1, 1000)
    }

    /// Longest time for which a busy partition is left out of tails: 4 s.
    pub fn busy_wait_ms(&self) -> i64 {
        self.tail_ms * 2 / 5
    }

    /// Time between two flushes that the copying requests, under flush policies that make none: 3 s.
    pub fn flush_ms(&self) -> i64 {
        self.tail_ms * 3 / 10
    }

    /// Time between two tails of an idle node: a minute.
    pub fn sign_of_life_ms(&self) -> i64 {
        self.tail_ms * 6
    }

    /// Time between two tails that have the ends of all partitions: 5 minutes. The store keeps each tail for much longer.
    pub fn all_ends_ms(&self) -> i64 {
        self.max_age_ms / 12
    }

    /// Time for which a backup waits for a partition that has no leader, or whose copying fails: 30 s.
    pub fn backup_patience_ms(&self) -> i64 {
        self.tail_ms.saturating_mul(3).clamp(5_000, 30_000)
    }

    /// Longest time for which the directories of a deleted topic wait for its upload: a day.
    pub fn final_upload_ms(&self) -> i64 {
        self.day_ms().max(self.backup_patience_ms())
    }

    /// Longest pause after a failure: 5 minutes.
    pub fn max_retry_ms(&self) -> i64 {
        self.tail_ms * 30
    }

    /// Age from which a tail is deleted, if segments have its batches: two hours.
    pub fn tail_age_ms(&self) -> i64 {
        self.max_age_ms.saturating_mul(2)
    }

    /// Time between two rounds of cleaning, and longest time that a change or a backup may take: a day.
    pub fn day_ms(&self) -> i64 {
        self.delete_delay_ms / 8
    }

    /// Time for which a backup is offered: 7 days. Its segments stay a day longer, for a recovery that is under way.
    pub fn backup_life_ms(&self) -> i64 {
        self.delete_delay_ms - self.day_ms()
    }

    /// Longest time for which compaction waits for copies: a day and an hour.
    pub fn compaction_wait_ms(&self) -> i64 {
        self.day_ms().saturating_add(self.max_age_ms)
    }
}
