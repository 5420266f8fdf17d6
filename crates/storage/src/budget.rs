//! Limits that all logs of a journal share.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// An amount that logs take parts of.
#[derive(Debug)]
pub(crate) struct Budget {
    limit: AtomicUsize,
    used: AtomicUsize,
}

impl Budget {
    pub(crate) fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self {
            limit: AtomicUsize::new(limit),
            used: AtomicUsize::new(0),
        })
    }

    /// Lowers the limit. Shares keep what they have. Returns whether the limit was higher.
    pub(crate) fn lower_to(&self, limit: usize) -> bool {
        self.limit.fetch_min(limit, Ordering::Relaxed) > limit
    }

    /// The sum of all shares.
    pub(crate) fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// An empty share.
    pub(crate) fn share(self: &Arc<Self>) -> Share {
        Share {
            budget: self.clone(),
            amount: 0,
        }
    }
}

/// A log's part of a budget. Dropping it gives the part back.
#[derive(Debug)]
pub(crate) struct Share {
    budget: Arc<Budget>,
    amount: usize,
}

impl Share {
    pub(crate) fn amount(&self) -> usize {
        self.amount
    }

    /// Another share of the same budget, if that has `amount` left.
    pub(crate) fn another(&self, amount: usize) -> Option<Self> {
        let mut share = self.budget.share();
        share.resize(amount).then_some(share)
    }

    /// Changes the part to `amount`. Returns `false`, and changes nothing, if the budget has too little left.
    pub(crate) fn resize(&mut self, amount: usize) -> bool {
        let Budget { limit, used } = &*self.budget;
        if amount < self.amount {
            used.fetch_sub(self.amount - amount, Ordering::Relaxed);
        } else if amount > self.amount {
            let more = amount - self.amount;
            if used.fetch_add(more, Ordering::Relaxed) + more > limit.load(Ordering::Relaxed) {
                used.fetch_sub(more, Ordering::Relaxed);
                return false;
            }
        }
        self.amount = amount;
        true
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.resize(0);
    }
}

#[cfg(test)]
mod tests {
    use super::Budget;

    #[test]
    fn shares_stay_within_the_limit_and_come_back() {
        let budget = Budget::new(10);
        let (mut one, mut other) = (budget.share(), budget.share());
        assert!(one.resize(7) && !other.resize(4) && other.resize(3));
        assert!(one.resize(5) && other.resize(5) && !other.resize(6));
        drop(one);
        assert!(other.resize(10));
    }
}
