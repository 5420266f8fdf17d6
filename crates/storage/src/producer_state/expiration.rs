//! Expiration of idle producers.
//!
//! A producer expires by the timestamp of its last batch, which is the only time that the log stores. Clients choose that timestamp,
//! so an active producer that writes old records would expire between a batch and its retry, and write duplicates. A producer
//! therefore also has to stay idle for a grace period by the broker's clock.
//!
//! The grace period needs no time per producer. Checks that are at least one period apart increment a small counter of each producer,
//! and a write resets it. Counters are not stored, so the period starts again when the state is loaded or rebuilt.

use super::{ProducerState, ProducerStates};

/// The grace period, unless the expiration time is shorter. It is not the whole expiration time, because a broker that restarts daily
/// would then never expire a producer.
const MAX_GRACE_MS: i64 = 60 * 60 * 1000;

/// A producer that was idle at this many checks has been idle for the whole period between them.
const IDLE_CHECKS: u8 = 2;

impl ProducerStates {
    /// Removes the producers that have been idle for `expiration_ms`. Returns the time of the next call, if any producer can expire.
    pub(crate) fn expire_idle(&mut self, now_ms: i64, expiration_ms: i64) -> Option<i64> {
        let grace_ms = expiration_ms.min(MAX_GRACE_MS);
        // The clock may have been set back, or the period shortened.
        let latest_ms = now_ms.saturating_add(grace_ms);
        self.next_idle_check_ms = self.next_idle_check_ms.min(latest_ms);
        if now_ms >= self.next_idle_check_ms {
            self.next_idle_check_ms = latest_ms;
            for state in self.by_id.values_mut() {
                state.count_idle_check();
            }
        }
        let next_check_ms = self.next_idle_check_ms;
        let due_ms = |state: &ProducerState| {
            let kept_until_ms = state.last_timestamp_ms().saturating_add(expiration_ms);
            let expires_ms = kept_until_ms.saturating_add(1);
            if state.idle_checks() < IDLE_CHECKS {
                expires_ms.max(next_check_ms)
            } else {
                expires_ms
            }
        };
        self.remove_expired(|state| due_ms(state) <= now_ms);
        self.without_transaction().map(due_ms).min()
    }

    /// Removes the producers whose last timestamp is before `before_ms`, without a grace period. Returns their number.
    pub(crate) fn expire(&mut self, before_ms: i64) -> usize {
        self.remove_expired(|state| state.last_timestamp_ms() < before_ms)
    }

    /// Lowest last timestamp of all producers without an open transaction.
    pub(crate) fn idle_since_ms(&self) -> Option<i64> {
        self.without_transaction()
            .map(ProducerState::last_timestamp_ms)
            .min()
    }

    fn without_transaction(&self) -> impl Iterator<Item = &ProducerState> {
        self.by_id
            .iter()
            .filter(|(id, _)| self.open.get(**id).is_none())
            .map(|(_, state)| state)
    }

    /// Removes expired producers, except those with an open transaction. Returns their number.
    fn remove_expired(&mut self, is_expired: impl Fn(&ProducerState) -> bool) -> usize {
        let (count, open) = (self.by_id.len(), &self.open);
        self.by_id
            .retain(|id, state| !is_expired(state) || open.get(*id).is_some());
        self.evict_above = 0;
        if self.by_id.len() < self.by_id.capacity() / 4 {
            self.by_id.shrink_to_fit();
        }
        count - self.by_id.len()
    }
}
