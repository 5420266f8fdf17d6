//! Slows the commits of a quorum down to the speed of a member that keeps falling behind.
//!
//! Producers no longer wait for the slowest member, so under full load its lag would grow until it left the ISR. A member that is
//! *late* therefore gets a window: the high watermark stays within that many records of the member's log. The window applies only
//! while the member makes progress, so a paused or unreachable member does not hold commits back.
//!
//! A window only delays commits. No rule for the safety of records depends on it.

use std::collections::BTreeMap;

use crate::NodeId;

/// Each check shrinks a window by this part, until it has its target size.
const SHRINK_DIVISOR: i64 = 16;

/// A late member. Sizes are numbers of records.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Late {
    /// The records that were committed in the time by which a member may trail.
    target: i64,
    /// The end of the member's log at the last check.
    end: i64,
    /// The high watermark at the last check. A member that has reached it is no longer late.
    committed: i64,
    /// `None` unless the member made progress before the last check.
    window: Option<i64>,
}

/// See the module's documentation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Pacing(BTreeMap<NodeId, Late>);

impl Pacing {
    /// Adds a member whose log ends before the offset `due`, or gives it a new target.
    pub(super) fn add(&mut self, member: NodeId, end: i64, due: i64, high_watermark: i64) {
        let target = high_watermark - due;
        let new = Late {
            target,
            end,
            committed: high_watermark,
            window: None,
        };
        self.0.entry(member).or_insert(new).target = target;
    }

    /// Sets the windows until the next check. `end_of` returns `None` for a replica that is no longer a member.
    pub(super) fn check(&mut self, high_watermark: i64, end_of: impl Fn(NodeId) -> Option<i64>) {
        self.0.retain(|member, late| {
            let Some(end) = end_of(*member).filter(|end| *end < late.committed) else {
                return false;
            };
            let window = late.window.unwrap_or(high_watermark - end);
            let window = (window - window / SHRINK_DIVISOR).max(late.target);
            late.window = (end > late.end).then_some(window);
            (late.end, late.committed) = (end, high_watermark);
            true
        });
    }

    /// The offset that the high watermark must not pass.
    pub(super) fn limit(&self, end_of: impl Fn(NodeId) -> Option<i64>) -> i64 {
        let limits = self.0.iter();
        let limits = limits.filter_map(|(member, late)| Some(end_of(*member)? + late.window?));
        limits.min().unwrap_or(i64::MAX)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use crate::quorum::{CommitRule, Requests};
    use crate::{Leadership, PartitionState};

    /// Records that a producer keeps in flight. The leader and node 2 store them within one tick.
    const IN_FLIGHT: i64 = 100;

    /// Node 1 leads, and the speed of node 3 varies.
    struct Load {
        leads: Leadership,
        slow_end: i64,
        /// The end of the log after each tick.
        ends: Vec<i64>,
    }

    impl Load {
        fn new() -> Self {
            let mut leads = Leadership::new(1, 0, PartitionState::new(vec![1, 2, 3]), 0, 0);
            leads.configure(CommitRule::Quorum, 2, Requests::default());
            Self {
                leads,
                slow_end: 0,
                ends: Vec::new(),
            }
        }

        /// Runs ticks of 100 ms with the broker's default schedule. Returns the committed records of each tick.
        fn run(&mut self, ticks: usize, slow_speed: i64) -> Vec<i64> {
            (0..ticks).map(|_| self.tick(slow_speed)).collect()
        }

        fn tick(&mut self, slow_speed: i64) -> i64 {
            let (leads, tick) = (&mut self.leads, self.ends.len());
            let committed = leads.high_watermark();
            let end = committed + IN_FLIGHT;
            self.ends.push(end);
            self.slow_end = end.min(self.slow_end + slow_speed);
            leads.flushed(end);
            leads.reported(2, 0, end);
            leads.reported(3, 0, self.slow_end);
            if tick % 100 == 10 {
                leads.pace_late_members(self.ends[tick - 10]);
            }
            if tick % 5 == 0 {
                leads.check_pace();
            }
            leads.high_watermark() - committed
        }

        /// The age of the oldest record that node 3 lacks, in ticks.
        fn lag(&self) -> usize {
            self.ends.iter().filter(|end| **end > self.slow_end).count()
        }
    }

    #[test]
    fn a_slower_member_never_lags_for_long_enough_to_leave() {
        for speed in [60, 80, 95, 99] {
            let mut load = Load::new();
            for _ in 0..12_000 {
                load.tick(speed);
                assert!(load.lag() < 100, "{speed}: {}", load.lag());
            }
            assert!(load.lag() < 30, "{speed}: {}", load.lag());
            assert!(load.slow_end > 11_900 * speed, "it never waits for records");
        }
    }

    #[test]
    fn a_member_that_pauses_and_catches_up_delays_no_commit() {
        for pause in [4, 15, 40] {
            let mut load = Load::new();
            for _ in 0..50 {
                let mut commits = load.run(pause, 0);
                commits.extend(load.run(17, 5 * IN_FLIGHT));
                assert!(commits.iter().all(|it| *it == IN_FLIGHT), "{commits:?}");
            }
        }
    }

    #[test]
    fn a_member_that_was_late_in_a_quiet_partition_is_released_although_it_always_trails() {
        let mut leads = Load::new().leads;
        let commit = |leads: &mut Leadership, end: i64, trailing_end: i64| {
            leads.flushed(end);
            leads.reported(2, 0, end);
            leads.reported(3, 0, trailing_end);
        };
        commit(&mut leads, 1, 0);
        assert!(leads.pace_late_members(1));
        commit(&mut leads, 500, 480);
        assert!(!leads.check_pace());
    }

    #[test]
    fn a_late_member_that_stops_holds_commits_back_for_two_checks_at_most() {
        let mut load = Load::new();
        assert_eq!(load.run(600, 80).last(), Some(&80));
        load.run(10, 0);
        assert_eq!(load.run(50, 0), [IN_FLIGHT; 50]);
    }
}
