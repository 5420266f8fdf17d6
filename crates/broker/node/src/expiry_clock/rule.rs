//! When deletion by age believes the wall clock: a pure state machine.
//!
//! In a cluster, *wall clock* means the time that a majority confirms; see [`crate::cluster_clock`].
//!
//! The rule compares the wall clock with the monotonic clock. As long as both advance alike, the wall clock is trusted.
//! After a jump the trusted time continues with the monotonic clock from the time before the jump.
//!
//! *The trusted time moves ahead to a time when the wall clock has shown that time or later ones for the whole delay.*
//! Both times advance meanwhile. The delay is an hour by default, and only time in which the server runs counts. So:
//!
//! - A server that is stopped or suspended every few minutes deletes by age, too. Each stop is a jump ahead, but the time
//!   before the stop does not wait again because a later one follows.
//! - A wrong time that lasts for less than the delay deletes nothing, however many jumps come before or after it.
//! - The wait ends when the wall clock shows the trusted time again. While the clock shows an earlier time, as a machine
//!   without a battery does at boot, the wait pauses.
//!
//! After the clock was set back, the trusted time moves back by the same rule: when the clock has shown that time or
//! earlier ones for the whole delay.
//!
//! Invariants: [`Bounds::earliest_ms`] ≤ wall clock ≤ [`Bounds::latest_ms`]; a series of small jumps moves the trusted
//! time by at most [`TOLERANCE_MS`] an hour; a time is accepted at most [`TOLERANCE_MS`] before the rule allows it, and at
//! most a sixteenth of the delay after that.

/// Differences between the wall clock and the trusted time up to this are no jump.
pub const TOLERANCE_MS: i64 = 10 * 60_000;

/// How often small differences are forgotten. NTP adjusts a clock by less than 2 s in this time.
const CORRECTION_INTERVAL_MS: i64 = 3_600_000;

/// Most times that wait to be accepted, for each direction of a jump.
const MAX_STEPS: usize = 16;

/// One reading of a server's two clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reading {
    /// Unix time.
    pub wall_ms: i64,
    /// Time since the start of the server.
    pub monotonic_ms: i64,
}

impl Reading {
    /// Unix time when the monotonic clock was 0, by the wall clock. It changes only when the wall clock jumps.
    pub(crate) fn origin_ms(self) -> i64 {
        self.wall_ms.saturating_sub(self.monotonic_ms)
    }
}

/// The bounds of the current time. Both are the wall clock unless that has jumped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// To compute an age with: what is too old by this is too old by the wall clock and by the trusted time.
    pub earliest_ms: i64,
    /// To record when something happened: it never seems to be older than it is.
    pub latest_ms: i64,
}

/// The bounds for a reading, where the trusted time began at `origin_ms`.
pub fn bounds(origin_ms: i64, now: Reading) -> Bounds {
    let trusted_ms = if is_near(origin_ms, now.origin_ms()) {
        now.wall_ms
    } else {
        origin_ms.saturating_add(now.monotonic_ms)
    };
    Bounds {
        earliest_ms: trusted_ms.min(now.wall_ms),
        latest_ms: trusted_ms.max(now.wall_ms),
    }
}

/// The part of the state that outlives the process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Saved {
    /// The trusted time when this was saved.
    pub trusted_ms: i64,
    /// Times after the trusted one that wait to be accepted.
    pub ahead: Vec<Step>,
    /// Times before the trusted one that wait to be accepted.
    pub behind: Vec<Step>,
}

/// A time that waits to be accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    /// Its distance from the trusted time.
    pub distance_ms: i64,
    /// For how long the wall clock has been at least that far from the trusted time.
    pub waited_ms: i64,
}

/// The result of an observation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// The wall clock jumped by `by_ms`. The new time is accepted in `accepted_in_ms`.
    Jumped {
        /// Negative if the clock was set back.
        by_ms: i64,
        /// Unless the clock comes nearer to the trusted time.
        accepted_in_ms: i64,
    },
    /// The wall clock agrees with the trusted time again.
    Returned,
    /// The trusted time jumped by `by_ms`. It is the wall clock again, unless that jumped further meanwhile.
    Accepted {
        /// Negative if the clock was set back.
        by_ms: i64,
    },
}

/// The times on one side of the trusted time that wait to be accepted. From one to the next, the distance rises and the time
/// waited falls.
#[derive(Clone, Debug, Default)]
struct Wait(Vec<Step>);

impl Wait {
    /// The wall clock is this far from the trusted time, and `passed_ms` have passed since the last observation.
    fn observe(&mut self, distance_ms: i64, passed_ms: i64, accept_after_ms: i64) {
        for step in &mut self.0 {
            step.waited_ms = step.waited_ms.saturating_add(passed_ms);
        }
        let mut nearer = None;
        while let Some(step) = self.0.pop_if(|step| step.distance_ms >= distance_ms) {
            nearer = Some(step.waited_ms);
        }
        let is_new = self.0.last().is_none_or(|last| {
            // Less than the tolerance is no jump. Steps in quick succession wait as one, so that there are few.
            last.waited_ms >= accept_after_ms / MAX_STEPS as i64
                && self.0.len() < MAX_STEPS
                && !is_near(last.distance_ms, distance_ms)
        });
        if nearer.is_some() || is_new {
            self.0.push(Step {
                distance_ms,
                waited_ms: nearer.unwrap_or(0),
            });
        }
    }

    /// Removes the steps that have waited for long enough. Returns the distance of the last one, by which the others come
    /// nearer.
    fn accept(&mut self, accept_after_ms: i64) -> Option<i64> {
        let is_over = |step: &Step| step.waited_ms >= accept_after_ms;
        let count = self.0.iter().take_while(|step| is_over(step)).count();
        let accepted_ms = self.0.drain(..count).next_back()?.distance_ms;
        for step in &mut self.0 {
            step.distance_ms = step.distance_ms.saturating_sub(accepted_ms);
        }
        Some(accepted_ms)
    }
}

/// The time that deletion by age trusts.
#[derive(Clone, Debug)]
pub struct TrustedTime {
    /// Unix time when the monotonic clock was 0.
    origin_ms: i64,
    /// Monotonic time when `origin_ms` was last taken from the wall clock.
    corrected_ms: i64,
    /// Monotonic time of the last observation.
    observed_ms: i64,
    ahead: Wait,
    behind: Wait,
    /// Whether the jump was reported.
    is_reported: bool,
}

impl TrustedTime {
    /// Continues from the time that the last process saved. The wall clock is trusted if there is none, or if the
    /// server was stopped for a short time only.
    pub fn start(now: Reading, saved: Option<Saved>) -> Self {
        let saved = saved.filter(|saved| !is_near(saved.trusted_ms, now.wall_ms));
        let saved = saved.unwrap_or(Saved {
            trusted_ms: now.wall_ms,
            ahead: Vec::new(),
            behind: Vec::new(),
        });
        Self {
            origin_ms: saved.trusted_ms.saturating_sub(now.monotonic_ms),
            corrected_ms: now.monotonic_ms,
            observed_ms: now.monotonic_ms,
            ahead: Wait(saved.ahead),
            behind: Wait(saved.behind),
            is_reported: false,
        }
    }

    /// Where the trusted time began, for [`bounds`].
    pub fn origin_ms(&self) -> i64 {
        self.origin_ms
    }

    /// The state for the next process.
    pub fn save(&self, now: Reading) -> Saved {
        Saved {
            trusted_ms: self.origin_ms.saturating_add(now.monotonic_ms),
            ahead: self.ahead.0.clone(),
            behind: self.behind.0.clone(),
        }
    }

    /// Compares the clocks. A time is accepted when the wall clock has been at least that far from the trusted time for
    /// `accept_after_ms`.
    pub fn observe(&mut self, now: Reading, accept_after_ms: i64) -> Option<Change> {
        let passed_ms = now.monotonic_ms.saturating_sub(self.observed_ms);
        self.observed_ms = now.monotonic_ms;
        let by_ms = now.origin_ms().saturating_sub(self.origin_ms);
        if is_near(self.origin_ms, now.origin_ms()) {
            if now.monotonic_ms.saturating_sub(self.corrected_ms) >= CORRECTION_INTERVAL_MS {
                self.advance(by_ms, now);
            }
            (self.ahead, self.behind) = Default::default();
            let was_reported = std::mem::take(&mut self.is_reported);
            return was_reported.then_some(Change::Returned);
        }
        let (wait, other) = match by_ms > 0 {
            true => (&mut self.ahead, &mut self.behind),
            false => (&mut self.behind, &mut self.ahead),
        };
        let distance_ms = by_ms.saturating_abs();
        wait.observe(distance_ms, passed_ms, accept_after_ms);
        let accepted_ms = wait.accept(accept_after_ms);
        let last_waited_ms = wait.0.last().map_or(0, |step| step.waited_ms);
        // A clock that shows an earlier time only pauses the wait for later ones, unless the earlier time is accepted.
        if by_ms > 0 || accepted_ms.is_some() {
            *other = Wait::default();
        }
        if let Some(accepted_ms) = accepted_ms {
            let accepted_ms = match is_near(accepted_ms, distance_ms) {
                true => by_ms,
                false => accepted_ms.saturating_mul(by_ms.signum()),
            };
            self.advance(accepted_ms, now);
            self.is_reported = false;
            return Some(Change::Accepted { by_ms: accepted_ms });
        }
        let was_reported = std::mem::replace(&mut self.is_reported, true);
        (!was_reported).then_some(Change::Jumped {
            by_ms,
            accepted_in_ms: accept_after_ms.saturating_sub(last_waited_ms),
        })
    }

    fn advance(&mut self, by_ms: i64, now: Reading) {
        self.origin_ms = self.origin_ms.saturating_add(by_ms);
        self.corrected_ms = now.monotonic_ms;
    }
}

fn is_near(one_ms: i64, other_ms: i64) -> bool {
    one_ms.abs_diff(other_ms) <= TOLERANCE_MS.unsigned_abs()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE_MS: i64 = 60_000;
    const HOUR_MS: i64 = 60 * MINUTE_MS;
    const DAY_MS: i64 = 24 * HOUR_MS;
    /// 2026-01-01.
    const BEGIN_MS: i64 = 1_767_225_600_000;

    /// A server whose clocks the test moves. It observes them every second.
    struct Server {
        /// True time since the beginning of the test.
        now_ms: i64,
        started_ms: i64,
        /// How wrong the wall clock is.
        ahead_ms: i64,
        accept_after_ms: i64,
        time: TrustedTime,
        changes: Vec<Change>,
    }

    impl Server {
        fn start(now_ms: i64, ahead_ms: i64, saved: Option<Saved>) -> Self {
            let now = Reading {
                wall_ms: BEGIN_MS + now_ms + ahead_ms,
                monotonic_ms: 0,
            };
            Self {
                now_ms,
                started_ms: now_ms,
                ahead_ms,
                accept_after_ms: HOUR_MS,
                time: TrustedTime::start(now, saved),
                changes: Vec::new(),
            }
        }

        fn reading(&self) -> Reading {
            Reading {
                wall_ms: BEGIN_MS + self.now_ms + self.ahead_ms,
                monotonic_ms: self.now_ms - self.started_ms,
            }
        }

        fn pass(&mut self, ms: i64) {
            for _ in 0..ms / 1_000 {
                self.now_ms += 1_000;
                let change = self.time.observe(self.reading(), self.accept_after_ms);
                self.changes.extend(change);
            }
        }

        /// How far the two bounds are ahead of the true time.
        fn ahead(&self) -> (i64, i64) {
            let bounds = bounds(self.time.origin_ms(), self.reading());
            let true_ms = BEGIN_MS + self.now_ms;
            (bounds.earliest_ms - true_ms, bounds.latest_ms - true_ms)
        }

        fn restart(&self, stopped_ms: i64, ahead_ms: i64) -> Self {
            let saved = self.time.save(self.reading());
            Self::start(self.now_ms + stopped_ms, ahead_ms, Some(saved))
        }
    }

    #[test]
    fn a_short_jump_changes_no_age() {
        for jump_ms in [30 * DAY_MS, -30 * DAY_MS] {
            let mut server = Server::start(0, 0, None);
            server.pass(3 * HOUR_MS);
            server.ahead_ms = jump_ms;
            let expected = (jump_ms.min(0), jump_ms.max(0));
            assert_eq!(server.ahead(), expected, "before the next observation");
            server.pass(12_000);
            assert_eq!(server.ahead(), expected);
            server.ahead_ms = 0;
            assert_eq!(server.ahead(), (0, 0));
            server.pass(1_000);
            let jumped = Change::Jumped {
                by_ms: jump_ms,
                accepted_in_ms: HOUR_MS,
            };
            assert_eq!(server.changes, [jumped, Change::Returned]);
            server.pass(2 * HOUR_MS);
            assert_eq!(server.changes.len(), 2);
        }
    }

    #[test]
    fn a_lasting_jump_is_accepted_after_an_hour() {
        for jump_ms in [30 * DAY_MS, -30 * DAY_MS] {
            let mut server = Server::start(0, 0, None);
            server.ahead_ms = jump_ms;
            server.pass(HOUR_MS);
            assert_eq!(server.ahead(), (jump_ms.min(0), jump_ms.max(0)));
            server.pass(1_000);
            assert_eq!(server.ahead(), (jump_ms, jump_ms));
            assert_eq!(server.changes[1..], [Change::Accepted { by_ms: jump_ms }]);
        }
    }

    #[test]
    fn the_delay_can_be_changed_during_a_jump_and_0_accepts_at_once() {
        let mut server = Server::start(0, 0, None);
        server.ahead_ms = DAY_MS;
        server.accept_after_ms = i64::MAX;
        server.pass(3 * DAY_MS);
        assert_eq!(server.ahead().0, 0);
        server.accept_after_ms = 0;
        server.pass(1_000);
        assert_eq!(server.ahead().0, DAY_MS);
        server.ahead_ms = 2 * DAY_MS;
        server.pass(1_000);
        assert_eq!(server.ahead().0, 2 * DAY_MS);
    }

    /// Laptops are suspended and machines are switched off before an hour is over.
    #[test]
    fn a_server_that_never_runs_for_an_hour_deletes_by_age() {
        for (runs_ms, stops_ms) in [(50 * MINUTE_MS, 23 * HOUR_MS), (5 * MINUTE_MS, HOUR_MS)] {
            for is_suspended in [true, false] {
                let mut server = Server::start(0, 0, None);
                // The delay is an hour of running time, and a little more for stops in quick succession.
                let most_runs = HOUR_MS / runs_ms + 2;
                for _ in 0..100 {
                    server.pass(runs_ms);
                    let late_ms = -server.ahead().0;
                    assert!(late_ms <= most_runs * (runs_ms + stops_ms), "{late_ms}");
                    if is_suspended {
                        // The monotonic clock stands still.
                        server.now_ms += stops_ms;
                        server.started_ms += stops_ms;
                    } else {
                        server = server.restart(stops_ms, 0);
                    }
                }
            }
        }
    }

    /// A wrong time is not accepted because the wait for another one is almost over.
    #[test]
    fn each_time_waits_for_its_own_hour() {
        let mut server = Server::start(0, 0, None);
        server.ahead_ms = HOUR_MS;
        server.pass(59 * MINUTE_MS);
        server.ahead_ms = 30 * DAY_MS;
        server.pass(10 * MINUTE_MS);
        assert_eq!(server.ahead().0, HOUR_MS);
        server.ahead_ms = HOUR_MS;
        server.pass(HOUR_MS);
        assert_eq!(server.ahead(), (HOUR_MS, HOUR_MS));
        let by_ms = server.changes.iter().filter_map(|change| match change {
            Change::Accepted { by_ms } => Some(*by_ms),
            _ => None,
        });
        assert_eq!(by_ms.collect::<Vec<_>>(), [HOUR_MS]);
    }

    /// The rule of the module's documentation, with clocks that jump and servers that stop.
    #[test]
    fn a_time_is_accepted_when_the_clock_has_shown_it_for_an_hour() {
        const HOUR_READINGS: usize = 3_600;
        const LATE: usize = HOUR_READINGS / MAX_STEPS + 3;
        for seed in 0..20_u64 {
            let mut random = seed;
            let mut next = |below: i64| {
                random = random.wrapping_mul(6_364_136_223_846_793_005);
                random = random.wrapping_add(1_442_695_040_888_963_407);
                (random >> 33) as i64 % below
            };
            let (mut server, mut running_ms) = (Server::start(0, 0, None), 0);
            // What the clock has shown after the trusted time, less the running time, since it showed the trusted time itself.
            let mut shown = Vec::new();
            for _ in 0..60 {
                match next(8) {
                    0 => server.ahead_ms = 0,
                    1 => server.ahead_ms = next(60) * DAY_MS,
                    2 => server.ahead_ms = -50 * 365 * DAY_MS,
                    3 => server.ahead_ms += next(20) * MINUTE_MS,
                    4 => server.ahead_ms -= next(20) * MINUTE_MS,
                    _ => server = server.restart(next(600) * MINUTE_MS, server.ahead_ms),
                }
                for _ in 0..next(40) * 60 {
                    running_ms += 1_000;
                    let trusted_ms = server.time.origin_ms();
                    server.pass(1_000);
                    let (now, after_ms) = (server.reading(), server.time.origin_ms());
                    // Both the running time and the trusted time stand still while the server is stopped.
                    let steady_ms = now.monotonic_ms - running_ms;
                    let is_set_back = after_ms < trusted_ms - TOLERANCE_MS;
                    if is_set_back || is_near(trusted_ms, now.origin_ms()) {
                        shown.clear();
                    } else if now.origin_ms() > trusted_ms {
                        shown.push(now.origin_ms() + steady_ms);
                    }
                    let lowest_of = |count: usize| {
                        let last = shown.len().checked_sub(count)?;
                        shown[last..].iter().min().copied()
                    };
                    let accepted_ms = after_ms + steady_ms;
                    if after_ms > trusted_ms + TOLERANCE_MS {
                        let lowest = lowest_of(HOUR_READINGS);
                        let is_allowed = lowest.is_some_and(|ms| accepted_ms <= ms + TOLERANCE_MS);
                        assert!(is_allowed, "too early with seed {seed}");
                    }
                    if running_ms % MINUTE_MS == 0 {
                        let lowest = lowest_of(HOUR_READINGS + LATE);
                        let is_late = lowest.is_some_and(|ms| accepted_ms < ms - TOLERANCE_MS);
                        assert!(!is_late, "too late with seed {seed}");
                    }
                }
            }
        }
    }

    #[test]
    fn small_jumps_add_up_to_a_large_one() {
        let mut server = Server::start(0, 0, None);
        server.pass(30 * MINUTE_MS);
        for _ in 0..100 {
            server.ahead_ms += 9 * MINUTE_MS;
            server.pass(1_000);
        }
        assert!(server.ahead().0 <= TOLERANCE_MS);
    }

    #[test]
    fn a_clock_that_is_adjusted_slowly_never_jumps() {
        let mut server = Server::start(0, 0, None);
        for _ in 0..20 * 24 * 60 {
            // The most that NTP does: 500 ppm.
            server.ahead_ms += 30;
            server.pass(MINUTE_MS);
            assert_eq!(server.ahead(), (server.ahead_ms, server.ahead_ms));
        }
        assert_eq!(server.changes, []);
    }

    #[test]
    fn a_long_stop_delays_deletion_by_an_hour_and_a_short_one_does_not() {
        let mut server = Server::start(0, 0, None);
        server.pass(HOUR_MS);
        assert_eq!(server.restart(9 * MINUTE_MS, 0).ahead(), (0, 0));
        let mut server = server.restart(2 * DAY_MS, 0);
        assert_eq!(server.ahead(), (-2 * DAY_MS, 0));
        server.pass(HOUR_MS);
        assert_eq!(server.ahead().0, -2 * DAY_MS);
        server.pass(1_000);
        assert_eq!(server.ahead(), (0, 0));
    }

    #[test]
    fn restarts_do_not_prolong_the_delay() {
        let mut server = Server::start(0, 0, None);
        server.ahead_ms = 30 * DAY_MS;
        for _ in 0..3 {
            server.pass(19 * MINUTE_MS);
            server = server.restart(MINUTE_MS, 30 * DAY_MS);
            // The time that it was stopped is missing.
            assert!(server.ahead().0 < 0);
        }
        server.pass(5 * MINUTE_MS);
        assert_eq!(server.ahead().0, 30 * DAY_MS);
    }

    /// Machines without a battery begin in 1970, until they reach a time server.
    #[test]
    fn a_wrong_time_at_boot_deletes_nothing() {
        let mut server = Server::start(0, 0, None);
        server.pass(HOUR_MS);
        let since_1970_ms = BEGIN_MS + HOUR_MS + MINUTE_MS;
        let mut server = server.restart(MINUTE_MS, -since_1970_ms);
        server.pass(MINUTE_MS);
        let (earliest_ms, latest_ms) = server.ahead();
        assert_eq!(earliest_ms, -since_1970_ms);
        assert_eq!(
            latest_ms, -MINUTE_MS,
            "what is written now is not from 1970"
        );
        server.ahead_ms = 0;
        server.pass(1_000);
        assert_eq!(server.ahead(), (0, 0));
    }

    #[test]
    fn no_reading_overflows() {
        let extremes = [i64::MIN, -1, 0, 1, i64::MAX];
        for saved_ms in extremes {
            for wall_ms in extremes {
                let step = Step {
                    distance_ms: -(saved_ms.saturating_add(1)),
                    waited_ms: saved_ms,
                };
                let saved = Saved {
                    trusted_ms: saved_ms,
                    ahead: vec![step; 2],
                    behind: vec![step; 2],
                };
                let now = |monotonic_ms| Reading {
                    wall_ms,
                    monotonic_ms,
                };
                let mut time = TrustedTime::start(now(0), Some(saved));
                for monotonic_ms in [0, 1, i64::MAX] {
                    time.observe(now(monotonic_ms), saved_ms);
                    let found = bounds(time.origin_ms(), now(monotonic_ms));
                    assert!((found.earliest_ms..=found.latest_ms).contains(&wall_ms));
                    time.save(now(monotonic_ms));
                }
            }
        }
    }
}
