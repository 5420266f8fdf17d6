//! The next verdicts, from the signs: a state machine without a clock.
//!
//! Invariants:
//! - The nodes that are degraded as slow are one node, or are all in one rack.
//! - A node leads again only after this node has seen it well for its whole wait. So a new controller brings no node back early.

use std::collections::BTreeMap;

use dlog_metadata::verdicts::{Sign, Stage, Verdict};

use super::MAX_TICK_MS;
use super::compare::Assessment;

/// Time for which a degraded node must be well before it joins the ISRs. It doubles with each relapse.
const FIRST_WAIT_MS: u64 = 10_000;
const MAX_WAIT_MS: u64 = 600_000;

/// The same while another node shows a sign. The partitions then need this node.
const NEEDED_WAIT_MS: u64 = 3_000;

/// Further time before it leads.
const LEAD_WAIT_MS: u64 = 10_000;

/// Time after which a new sign is no relapse.
const FORGET_MS: u64 = 2 * MAX_WAIT_MS;

/// The shortest time between two changes of the sign in a verdict.
const SIGN_CHANGE_MS: u64 = 3_000;

/// A registered node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Member<'a> {
    pub(super) id: i32,
    pub(super) rack: Option<&'a str>,
    pub(super) verdict: Option<Verdict>,
}

/// The observations of one node.
#[derive(Default)]
struct Record {
    verdict: Option<Verdict>,
    /// The time since the verdict has changed.
    unchanged_ms: u64,
    /// The time for which the node has been well without a break.
    well_ms: u64,
    /// The same for the sign [`Sign::Link`].
    link_ms: u64,
}

/// See the module's documentation.
#[derive(Default)]
pub(super) struct Probation {
    last_tick_ms: u64,
    records: BTreeMap<i32, Record>,
}

impl Probation {
    /// Returns the verdicts that differ from the stored ones.
    pub(super) fn tick(
        &mut self,
        now_ms: u64,
        members: &[Member<'_>],
        seen: &Assessment,
    ) -> Vec<(i32, Option<Verdict>)> {
        let elapsed_ms =
            (now_ms - std::mem::replace(&mut self.last_tick_ms, now_ms)).min(MAX_TICK_MS);
        self.records
            .retain(|id, _| members.iter().any(|it| it.id == *id));
        let mut due = Vec::new();
        for member in members {
            let record = self.records.entry(member.id).or_default();
            record.observe(member, seen, elapsed_ms);
            let next = match seen.signs.get(&member.id) {
                Some(Sign::Slow { .. }) if !may_be_slow(member, members, seen) => {
                    record.back_in_sync()
                }
                Some(sign) => Some(record.with_sign(*sign)),
                None => record.without_sign(!seen.signs.is_empty()),
            };
            if next != member.verdict {
                due.push((member.id, next));
            }
        }
        due
    }
}

/// Whether a node may be degraded as slow. A node keeps that verdict, and none gets it while nodes of two racks are slow.
fn may_be_slow(member: &Member<'_>, all: &[Member<'_>], seen: &Assessment) -> bool {
    let is_slow = |sign: &Sign| matches!(sign, Sign::Slow { .. });
    let has_verdict = |node: &Member<'_>| {
        node.verdict
            .is_some_and(|it| it.stage == Stage::Degraded && is_slow(&it.sign))
    };
    let mut slow = all
        .iter()
        .filter(|it| has_verdict(it) || seen.signs.get(&it.id).is_some_and(is_slow));
    has_verdict(member)
        || slow.all(|it| it.id == member.id || it.rack.is_some() && it.rack == member.rack)
}

impl Record {
    fn observe(&mut self, member: &Member<'_>, seen: &Assessment, elapsed_ms: u64) {
        let Member { id, verdict, .. } = *member;
        let extend = |ms, holds| if holds { ms + elapsed_ms } else { 0 };
        let lacks_link = matches!(seen.signs.get(&id), Some(Sign::Link { .. }));
        self.unchanged_ms += elapsed_ms;
        self.well_ms = extend(self.well_ms, seen.well.contains(&id));
        self.link_ms = extend(self.link_ms, lacks_link);
        if std::mem::replace(&mut self.verdict, verdict) != verdict {
            self.unchanged_ms = 0;
            // Only the controller may have seen the sign.
            if verdict.is_some_and(|it| it.stage == Stage::Degraded) {
                self.well_ms = 0;
            }
        }
    }

    fn with_sign(&self, sign: Sign) -> Verdict {
        match self.verdict {
            Some(old) if old.stage == Stage::Degraded => {
                let waited_ms = match (old.sign, sign) {
                    // After a repair, the peers reach the node one after the other.
                    (Sign::Unreachable, Sign::Link { .. }) => self.link_ms.min(self.unchanged_ms),
                    _ => self.unchanged_ms,
                };
                if sign.name() != old.sign.name() && waited_ms >= SIGN_CHANGE_MS {
                    Verdict { sign, ..old }
                } else {
                    old
                }
            }
            old => Verdict {
                sign,
                stage: Stage::Degraded,
                relapses: old.map_or(0, |it| it.relapses.saturating_add(1)),
            },
        }
    }

    /// The verdict on a slow node above the limit. Its first long sync looked like a stall, and may have degraded it.
    fn back_in_sync(&self) -> Option<Verdict> {
        self.verdict.map(|old| match old.stage {
            Stage::Degraded => Verdict {
                stage: Stage::Recovering,
                ..old
            },
            Stage::Recovering | Stage::Recovered => old,
        })
    }

    fn without_sign(&self, is_needed: bool) -> Option<Verdict> {
        let old = self.verdict?;
        let wait_ms = FIRST_WAIT_MS
            .saturating_mul(2_u64.saturating_pow(old.relapses))
            .min(MAX_WAIT_MS);
        let stage = match old.stage {
            Stage::Degraded if self.well_ms >= wait_ms => Stage::Recovering,
            Stage::Degraded if is_needed && self.well_ms >= NEEDED_WAIT_MS => Stage::Recovering,
            Stage::Recovering if self.well_ms >= wait_ms && self.unchanged_ms >= LEAD_WAIT_MS => {
                Stage::Recovered
            }
            Stage::Recovered if self.unchanged_ms >= FORGET_MS => return None,
            stage => stage,
        };
        Some(Verdict { stage, ..old })
    }
}
