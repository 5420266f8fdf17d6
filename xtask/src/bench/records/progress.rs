//! The time that a run has taken, and the parts of it that have failed. A failure does not end a run.

use std::cell::RefCell;
use std::fmt::Display;
use std::time::Instant;

use anyhow::{Result, ensure};

/// The clock and the failures of a run.
pub struct Progress {
    began: Instant,
    limit_minutes: Option<u32>,
    failures: RefCell<Vec<String>>,
}

impl Progress {
    pub fn start(limit_minutes: Option<u32>) -> Self {
        Self {
            began: Instant::now(),
            limit_minutes,
            failures: RefCell::default(),
        }
    }

    pub fn minutes(&self) -> f64 {
        self.began.elapsed().as_secs_f64() / 60.0
    }

    /// Fails when no further load may begin.
    pub fn check_time(&self) -> Result<()> {
        let has_time = self
            .limit_minutes
            .is_none_or(|limit| self.minutes() < f64::from(limit));
        ensure!(has_time, "the time of --stop-after is over");
        Ok(())
    }

    /// Returns the value of a part of the run, or prints and records its failure.
    pub fn record<T>(&self, part: impl Display, result: Result<T>) -> Option<T> {
        if let Err(error) = &result {
            let failure = format!("{part}: {error:#}");
            println!("  FAILED: {failure}");
            self.failures.borrow_mut().push(failure);
        }
        result.ok()
    }

    /// Fails if any part has failed.
    pub fn conclude(self) -> Result<()> {
        let failures = self.failures.into_inner();
        ensure!(
            failures.is_empty(),
            "the run is incomplete; continue it with --resume\n{}",
            failures.join("\n")
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_part_is_named_at_the_end() {
        let progress = Progress::start(Some(0));
        assert_eq!(progress.record("late", progress.check_time()), None);
        assert_eq!(progress.record("sound", Ok(7)), Some(7));
        let error = progress.conclude().unwrap_err().to_string();
        assert!(
            error.ends_with("--resume\nlate: the time of --stop-after is over"),
            "{error}"
        );
        assert!(Progress::start(Some(60)).check_time().is_ok());
    }
}
