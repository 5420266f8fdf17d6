//! A bound on work. A small schema can describe an exponential walk, and a few bytes can stand for millions of values.

/// The bytes that one step of a comparison or validation copies, hashes or compares.
const BYTES_PER_STEP: usize = 16;

/// The steps that the records of any batch may take.
const BASE_STEPS: usize = 4 << 20;

/// The further steps for each byte of a batch.
const STEPS_PER_BATCH_BYTE: usize = 200;

/// The most steps of a batch.
const MAX_BATCH_STEPS: usize = 256 << 20;

/// The steps that a task may still take. Each byte of decoded JSON is a step.
#[derive(Debug)]
pub struct Budget {
    limit: usize,
    left: usize,
    has_run_out: bool,
}

/// A task has used all its steps.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Exhausted;

impl Budget {
    pub(crate) fn new(limit: usize) -> Self {
        Self {
            limit,
            left: limit,
            has_run_out: false,
        }
    }

    /// Returns the budget that all records of a batch share. `bytes` is their size without compression.
    pub fn for_batch(bytes: usize) -> Self {
        let steps = bytes.saturating_mul(STEPS_PER_BATCH_BYTE);
        Self::new(steps.saturating_add(BASE_STEPS).min(MAX_BATCH_STEPS))
    }

    /// Returns a budget that leaves only the [limits](crate::limits) of each record.
    pub fn unlimited() -> Self {
        Self::new(usize::MAX)
    }

    /// Returns the steps that were taken.
    pub fn spent(&self) -> usize {
        self.limit - self.left
    }

    /// Whether a part of the task has failed for want of steps.
    pub fn has_run_out(&self) -> bool {
        self.has_run_out
    }

    /// Returns the steps that the task had at its start.
    pub(crate) fn limit(&self) -> usize {
        self.limit
    }

    /// Runs a part of the task, which may take at most `most` of the remaining steps.
    pub(crate) fn lend<T>(&mut self, most: usize, part: impl FnOnce(&mut Self) -> T) -> T {
        let mut lent = Self::new(most.min(self.left));
        let result = part(&mut lent);
        self.left -= lent.spent();
        self.has_run_out |= lent.has_run_out && lent.limit < most;
        result
    }

    pub(crate) fn spend(&mut self, steps: usize) -> Result<(), Exhausted> {
        self.has_run_out |= steps > self.left;
        self.left = self.left.checked_sub(steps).ok_or(Exhausted)?;
        Ok(())
    }

    /// Spends the steps of one pass over a text.
    pub(crate) fn spend_on(&mut self, text: &str) -> Result<(), Exhausted> {
        self.spend(1 + text.len() / BYTES_PER_STEP)
    }
}
