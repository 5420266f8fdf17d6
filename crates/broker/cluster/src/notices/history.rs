//! Decides which lines are due for one node. It has no clock and writes nothing.

use std::collections::BTreeSet;
use std::mem;
use std::time::Duration;

use dlog_metadata::verdicts::Sign;
use dlog_view::condition::{Condition, NoVerdict, State};

/// Time for which a finding waits for its verdict, so that both give one line. The verdict may need an election.
const VERDICT_WAIT: Duration = Duration::from_secs(4);

/// Time for which a line waits for further metadata: the fencing or planned stop of an ended process, or changes of more ISRs.
const METADATA_WAIT: Duration = Duration::from_secs(2);

/// A finding has ended when it was absent for this time. This is also the shortest time between two lines about ISRs.
const QUIET_TIME: Duration = Duration::from_secs(60);

/// Whether a node runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Presence {
    Serving,
    /// It starts, or has announced its stop.
    Planned,
    /// Its process has ended, and no controller has fenced it.
    Ended,
    /// It was fenced, and had not announced a stop.
    Fenced,
}

/// The state of a node at one tick.
#[derive(Clone, Copy, Debug)]
pub(super) struct Observation {
    pub(super) presence: Presence,
    pub(super) condition: Option<Condition>,
    /// Whether the reports of its watchdog arrive.
    pub(super) is_reporting: bool,
    /// Number of ISRs that it has left since the last tick.
    pub(super) left_isrs: usize,
}

impl Observation {
    /// Whether the node runs, and a verdict explains why it is fenced.
    fn is_fenced_by_sickness(&self) -> bool {
        let state = self.condition.map(|it| it.state);
        self.presence == Presence::Fenced
            && self.is_reporting
            && matches!(state, Some(State::Degraded(_)))
    }
}

/// A line of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Notice {
    Sick(Condition),
    Degraded(Condition),
    SignChanged(Condition),
    Recovering(Condition),
    Recovered,
    Demoted(Condition),
    Undemoted,
    Down,
    Back,
    LeftIsrs(usize),
}

/// The earlier observations of one node, and the lines about it.
#[derive(Debug, Default)]
pub(super) struct History {
    health: Health,
    outage: Outage,
    shrinks: Shrinks,
    is_demoted: bool,
}

impl History {
    /// The lines that are due after this observation.
    pub(super) fn advance(&mut self, seen: &Observation, now: Duration) -> Vec<Notice> {
        // A node that is down cannot be reached either, which needs no second line.
        let is_implied = |it: &Condition| {
            seen.presence != Presence::Serving
                && matches!(
                    it.state,
                    State::Sick(Sign::Unreachable | Sign::Link { .. }, _)
                )
        };
        let health = self
            .health
            .advance(seen.condition.filter(|it| !is_implied(it)), now);
        let outage = if seen.is_fenced_by_sickness() {
            None
        } else {
            self.outage.advance(seen.presence, now)
        };
        let shrinks = if matches!(health, Some(Notice::Degraded(_))) || outage == Some(Notice::Down)
        {
            self.shrinks.pending = None;
            None
        } else {
            self.shrinks.advance(seen.left_isrs, now)
        };
        let demotion = self.demotion(seen.condition);
        [health, outage, shrinks, demotion]
            .into_iter()
            .flatten()
            .collect()
    }

    fn demotion(&mut self, condition: Option<Condition>) -> Option<Notice> {
        let demoted = condition.filter(|it| it.is_demoted);
        let was_demoted = mem::replace(&mut self.is_demoted, demoted.is_some());
        (was_demoted != self.is_demoted).then(|| demoted.map_or(Notice::Undemoted, Notice::Demoted))
    }
}

/// The progress of a finding or verdict.
#[derive(Debug, Default)]
enum Health {
    #[default]
    Good,
    /// A finding without a line, with the times at which it was first and last seen.
    Suspect {
        first: Duration,
        last: Duration,
    },
    /// A finding with a line.
    Sick {
        last: Duration,
    },
    /// A verdict, with the signs that have had a line.
    Degraded(BTreeSet<&'static str>),
    Recovering,
}

impl Health {
    fn advance(&mut self, condition: Option<Condition>, now: Duration) -> Option<Notice> {
        let Some(condition) = condition else {
            return self.on_healthy(now);
        };
        match condition.state {
            State::Degraded(sign) => self.on_verdict(condition, sign),
            State::Sick(_, reason) => self
                .on_finding(reason, now)
                .then_some(Notice::Sick(condition)),
            // Otherwise each flicker of a finding would give a line.
            State::Recovering if matches!(self, Self::Sick { .. }) => None,
            State::Recovering => {
                let was_degraded =
                    matches!(mem::replace(self, Self::Recovering), Self::Degraded(_));
                was_degraded.then_some(Notice::Recovering(condition))
            }
            State::Demoted => self.on_healthy(now),
        }
    }

    fn on_verdict(&mut self, condition: Condition, sign: Sign) -> Option<Notice> {
        if let Self::Degraded(signs) = self {
            return signs
                .insert(sign.name())
                .then_some(Notice::SignChanged(condition));
        }
        let mut signs = BTreeSet::new();
        signs.insert(sign.name());
        *self = Self::Degraded(signs);
        Some(Notice::Degraded(condition))
    }

    /// Returns whether a line is due.
    fn on_finding(&mut self, reason: NoVerdict, now: Duration) -> bool {
        let first = match *self {
            Self::Sick { .. } => {
                *self = Self::Sick { last: now };
                return false;
            }
            Self::Suspect { first, .. } => first,
            _ => now,
        };
        let is_due = reason != NoVerdict::Undecided || now >= first + VERDICT_WAIT;
        *self = if is_due {
            Self::Sick { last: now }
        } else {
            Self::Suspect { first, last: now }
        };
        is_due
    }

    fn on_healthy(&mut self, now: Duration) -> Option<Notice> {
        let has_line = match *self {
            Self::Suspect { last, .. } | Self::Sick { last } if now < last + QUIET_TIME => {
                return None;
            }
            Self::Good | Self::Suspect { .. } => false,
            Self::Sick { .. } | Self::Degraded(_) | Self::Recovering => true,
        };
        *self = Self::Good;
        has_line.then_some(Notice::Recovered)
    }
}

/// The progress of an unplanned absence.
#[derive(Clone, Copy, Debug, Default)]
enum Outage {
    /// The node has not served since this one started, or since its planned stop.
    #[default]
    Away,
    LastServed(Duration),
    Logged,
}

impl Outage {
    fn advance(&mut self, presence: Presence, now: Duration) -> Option<Notice> {
        let (next, notice) = match (*self, presence) {
            (Self::Logged, Presence::Serving) => (Self::LastServed(now), Some(Notice::Back)),
            (_, Presence::Serving) => (Self::LastServed(now), None),
            (Self::Away | Self::Logged, _) => return None,
            (_, Presence::Planned) => (Self::Away, None),
            (Self::LastServed(at), Presence::Ended) if now < at + METADATA_WAIT => return None,
            (_, Presence::Ended | Presence::Fenced) => (Self::Logged, Some(Notice::Down)),
        };
        *self = next;
        notice
    }
}

/// Sums up the ISRs that a node leaves.
#[derive(Debug, Default)]
struct Shrinks {
    /// The time of the first one without a line, and their number.
    pending: Option<(Duration, usize)>,
    quiet_until: Duration,
}

impl Shrinks {
    fn advance(&mut self, left_isrs: usize, now: Duration) -> Option<Notice> {
        if left_isrs > 0 {
            self.pending.get_or_insert((now, 0)).1 += left_isrs;
        }
        let (first, count) = self.pending?;
        if now < self.quiet_until.max(first + METADATA_WAIT) {
            return None;
        }
        self.pending = None;
        self.quiet_until = now + QUIET_TIME;
        Some(Notice::LeftIsrs(count))
    }
}
