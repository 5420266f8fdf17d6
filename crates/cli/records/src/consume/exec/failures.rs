//! Slows down a worker whose jobs keep failing, so that a broken worker does not use up the delivery attempts of a whole queue.
//!
//! The failures of a single job never cause a pause: that job is the likelier cause, and should reach its delivery limit.

use std::time::Duration;

use tokio::time::Instant;

/// Number of consecutive failures that causes the first pause.
const FAILURES_BEFORE_PAUSE: u64 = 5;
const FIRST_PAUSE: Duration = Duration::from_millis(500);
const MAX_PAUSE: Duration = Duration::from_secs(30);

/// The failures since the last job that was accepted or rejected.
#[derive(Default)]
pub(super) struct FailureStreak {
    failures: u64,
    first_job: Option<String>,
    has_several_jobs: bool,
    pause: Option<Pause>,
}

struct Pause {
    duration: Duration,
    ends_at: Instant,
    /// Whether a job has started since the pause last grew. Jobs that fail together then double it only once.
    has_started_job: bool,
}

impl FailureStreak {
    pub(super) fn failures(&self) -> u64 {
        self.failures
    }

    /// The end of the current pause, if the worker is in one.
    pub(super) fn paused_until(&self, now: Instant) -> Option<Instant> {
        let ends_at = self.pause.as_ref()?.ends_at;
        (now < ends_at).then_some(ends_at)
    }

    /// The number of jobs that may start now: one after each pause.
    pub(super) fn allowed_jobs(&self, now: Instant) -> usize {
        match &self.pause {
            Some(pause) => usize::from(pause.ends_at <= now),
            None => usize::MAX,
        }
    }

    pub(super) fn record_start(&mut self, now: Instant) {
        if let Some(pause) = &mut self.pause {
            pause.ends_at = now + pause.duration;
            pause.has_started_job = true;
        }
    }

    /// Returns the duration of the pause that this failure begins.
    pub(super) fn record_failure(&mut self, job: &str, now: Instant) -> Option<Duration> {
        self.failures += 1;
        self.has_several_jobs |= self.first_job.get_or_insert_with(|| job.to_owned()) != job;
        let duration = match &self.pause {
            None if self.has_several_jobs && self.failures >= FAILURES_BEFORE_PAUSE => FIRST_PAUSE,
            Some(pause) if pause.has_started_job => MAX_PAUSE.min(pause.duration * 2),
            _ => return None,
        };
        self.pause = Some(Pause {
            duration,
            ends_at: now + duration,
            has_started_job: false,
        });
        Some(duration)
    }

    /// Ends the streak. Returns whether it had slowed the worker down.
    pub(super) fn record_success(&mut self) -> bool {
        std::mem::take(self).pause.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The pauses in ms, if each letter is a job that starts and fails, and each `+` is one that succeeds.
    fn pauses(jobs: &str) -> Vec<u128> {
        let (mut streak, now) = (FailureStreak::default(), Instant::now());
        let pauses = jobs.chars().filter_map(|job| {
            streak.record_start(now);
            if job == '+' {
                streak.record_success();
                return None;
            }
            streak.record_failure(&job.to_string(), now)
        });
        pauses.map(|it| it.as_millis()).collect()
    }

    #[test]
    fn only_consecutive_failures_of_several_jobs_cause_growing_pauses() {
        for (jobs, expected) in [
            ("aaaaaaaaaa", &[][..]),
            ("abcd+abcd+abcd", &[]),
            ("aaaaab", &[500]),
            ("abcdef+abcde", &[500, 1000, 500]),
            (
                "abababababab",
                &[500, 1000, 2000, 4000, 8000, 16_000, 30_000, 30_000],
            ),
        ] {
            assert_eq!(pauses(jobs), expected, "{jobs}");
        }
    }

    #[test]
    fn parallel_failures_cause_one_pause_after_which_jobs_start_singly() {
        let (mut streak, now) = (FailureStreak::default(), Instant::now());
        let pauses = (0..100).filter_map(|job| streak.record_failure(&job.to_string(), now));
        assert_eq!(Vec::from_iter(pauses), [FIRST_PAUSE]);
        let later = now + FIRST_PAUSE;
        assert_eq!(streak.paused_until(now), Some(later));
        assert_eq!([now, later].map(|it| streak.allowed_jobs(it)), [0, 1]);
        // A long job does not block the worker's other slots.
        streak.record_start(later);
        let times = [later, later + FIRST_PAUSE];
        assert_eq!(times.map(|it| streak.allowed_jobs(it)), [0, 1]);
        assert!(streak.record_success());
        assert_eq!(streak.allowed_jobs(later), usize::MAX);
    }
}
