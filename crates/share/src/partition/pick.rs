//! Delivers single records from the index, the oldest first.
//!
//! Members own no keys. A fetch acquires at most its member's share of the keys. A new member starts with at most 16 keys per
//! partition, and each full fetch doubles that limit, so that the first member leaves keys for the others.

use std::sync::Arc;

use super::SharePartition;
use super::acquire::{Acquired, add_range, careful_group};
use super::rules::Rules;
use super::runs::{Lock, RunState};

/// The most keys in a member's first fetch.
const FIRST_FETCH_RECORDS: i64 = 16;

/// A member that fetches with order per key.
#[derive(Debug, Clone)]
pub(super) struct Fetcher {
    /// The time of its last fetch, by the monotonic clock.
    fetched_ms: i64,
    /// The most records in its next fetch. It grows by each record that the member gets, so full fetches double it.
    max_records: i64,
}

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
        if let Some(fetcher) = self
            .index
            .as_mut()
            .and_then(|it| it.members.get_mut(member))
        {
            fetcher.max_records = fetcher.max_records.saturating_add(count);
        }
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
        }
        taken
    }

    /// The most records of one fetch: with order, the member's share of the keys. Otherwise one member would lock all keys.
    /// The first member to fetch cannot know how many follow, so each member begins with small fetches.
    fn share_of(&mut self, member: &Arc<str>, rules: &Rules, now_ms: i64) -> i64 {
        let Some(index) = self.index.as_mut().filter(|index| index.is_ordered) else {
            return i64::MAX;
        };
        index.close_holes(&self.runs);
        let members = &mut index.members;
        members.retain(|_, it| now_ms - it.fetched_ms <= rules.limits.lock_ms);
        let fetcher = members.entry(member.clone()).or_insert(Fetcher {
            fetched_ms: now_ms,
            max_records: FIRST_FETCH_RECORDS,
        });
        fetcher.fetched_ms = now_ms;
        let (max_records, members) = (fetcher.max_records, members.len() as i64);
        let keys = index.ready_count() + self.runs.tally().locked;
        max_records.min((keys + members - 1) / members)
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
            from = offset + 1;
            let Some((_, run)) = self.runs.at(offset).filter(|_| left > 0) else {
                break;
            };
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
