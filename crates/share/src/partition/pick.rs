//! Delivers single records from the index, the oldest first.
//!
//! Members own no keys. A fetch acquires at most its member's share of the keys.

use std::sync::Arc;

use super::SharePartition;
use super::acquire::{Acquired, add_range, careful_group};
use super::release::needs_isolation;
use super::rules::Rules;
use super::runs::{Lock, RunState};

/// The caller's answer for a record that could be acquired.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Offer {
    /// Its bytes are in the answer to the fetch.
    Take,
    /// The records from it up to this offset are not in memory. They stay ready, and block their keys.
    SkipTo(i64),
    /// The answer is full.
    Stop,
}

impl SharePartition {
    /// The records from an offset on that can be acquired, ascending.
    pub fn ready(&mut self, from: i64) -> impl Iterator<Item = i64> {
        if let Some(index) = &mut self.index {
            index.close_holes(&self.runs);
        }
        self.index.iter().flat_map(move |it| it.ready_from(from))
    }

    /// Acquires at most `max_records` ready records. *A lock begins only for a record that `offer` takes.*
    pub fn pick(
        &mut self,
        (member, max_records): (&Arc<str>, i64),
        rules: &Rules,
        now_ms: i64,
        offer: impl FnMut(i64) -> Offer,
    ) -> Vec<Acquired> {
        let share = self.share_of(member, rules, now_ms);
        let most = max_records.min(share).min(self.free_locks(rules));
        let taken = self.choose(most, rules, offer);
        let count = taken.iter().map(|it| it.last - it.first + 1).sum::<i64>();
        let lock = Lock {
            member: member.clone(),
            until_ms: now_ms.saturating_add(rules.limits.lock_ms),
        };
        for range in &taken {
            self.change(range.first, range.last, |run| {
                run.state = RunState::Acquired(lock.clone());
                run.deliveries = range.delivery_count;
                run.cohort = u32::try_from(count).unwrap_or(u32::MAX);
            });
            self.count_delivery(range.first, range.last, range.delivery_count);
        }
        taken
    }

    /// The most records of one fetch: with order, the member's share of the keys. Otherwise one member would lock all keys.
    fn share_of(&mut self, member: &Arc<str>, rules: &Rules, now_ms: i64) -> i64 {
        let Some(index) = self.index.as_mut().filter(|index| index.is_ordered) else {
            return i64::MAX;
        };
        index.close_holes(&self.runs);
        let members = &mut index.members;
        members.retain(|_, fetched_ms| now_ms - *fetched_ms <= rules.limits.lock_ms);
        members.insert(member.clone(), now_ms);
        let members = members.len() as i64;
        let keys = index.ready_count() + self.runs.tally().locked;
        (keys + members - 1) / members
    }

    fn choose(
        &self,
        mut left: i64,
        rules: &Rules,
        mut offer: impl FnMut(i64) -> Offer,
    ) -> Vec<Acquired> {
        let (mut taken, mut is_careful, mut from) = (Vec::new(), false, 0);
        while let Some(offset) = self
            .index
            .as_ref()
            .and_then(|it| it.ready_from(from).next())
        {
            let is_first_ready = from == 0;
            from = offset + 1;
            let Some((_, run)) = self.runs.at(offset).filter(|_| left > 0) else {
                break;
            };
            if needs_isolation(run, &rules.limits) && !is_first_ready {
                continue;
            }
            let group = careful_group(run, &rules.limits);
            let fits = group.is_some() == is_careful && group != Some(1);
            if !taken.is_empty() && !fits {
                if is_careful {
                    break;
                }
                continue;
            }
            match offer(offset) {
                Offer::Take => {}
                Offer::SkipTo(next) => {
                    from = from.max(next);
                    continue;
                }
                Offer::Stop => break,
            }
            is_careful = group.is_some();
            left = left.min(group.unwrap_or(left)) - 1;
            add_range(&mut taken, offset, offset, run.deliveries.saturating_add(1));
        }
        taken
    }
}
