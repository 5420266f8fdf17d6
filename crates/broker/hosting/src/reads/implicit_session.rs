//! Implicit fetch sessions, for clients such as librdkafka that list all their partitions in each fetch.
//!
//! The connection keeps the partitions of its last fetch. The next fetch reads only those that the client has changed, or that
//! have woken the session. The response repeats the remembered offsets of the others.
//!
//! Invariants: once a partition has woken its fetches for a change, a response has the same bytes as without the session; all implicit
//! sessions together stay within one budget.

use std::sync::Arc;

use dlog_broker_node::partitions::{ServedBy, Waiting};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::read::FetchedPartition;
use super::session_partitions::{Configuration, Occasion, SessionPartition, SessionPartitions};
use super::wanted::{TopicKey, Wanted};

/// The memory of a session without partitions, in bytes.
const SESSION_BYTES: usize = 1024;

/// The memory of a partition in the tables of a session and in its waiting list, with spare capacity, in bytes.
const PARTITION_BYTES: usize = 400;

/// The memory of a topic name in addition to its text, in bytes.
const NAME_BYTES: usize = 48;

/// The position of a slot that the request does not list.
const UNLISTED: usize = usize::MAX;

/// The memory that all implicit sessions share.
#[derive(Debug)]
pub(super) struct Budget {
    /// One permit is one KiB.
    free: Arc<Semaphore>,
    limit_kib: usize,
}

impl Budget {
    pub(super) fn new(limit_bytes: usize) -> Self {
        let limit_kib = limit_bytes >> 10;
        Self {
            free: Arc::new(Semaphore::new(limit_kib)),
            limit_kib,
        }
    }

    pub(super) fn used_bytes(&self) -> usize {
        (self.limit_kib - self.free.available_permits()) << 10
    }

    /// Enlarges a share to `bytes`. Returns `None` if the budget has too little left.
    fn grow(&self, share: &mut Option<OwnedSemaphorePermit>, bytes: usize) -> Option<()> {
        let held_kib = share.as_ref().map_or(0, OwnedSemaphorePermit::num_permits);
        let missing_kib = u32::try_from(bytes.div_ceil(1024).saturating_sub(held_kib)).ok()?;
        if missing_kib > 0 {
            let more = self.free.clone().try_acquire_many_owned(missing_kib).ok()?;
            match share {
                Some(share) => share.merge(more),
                None => *share = Some(more),
            }
        }
        Some(())
    }
}

/// A partition of a response.
#[derive(Clone, Copy, Debug)]
pub enum Listed<'a> {
    /// The fetch has read it.
    Read(&'a FetchedPartition),
    /// It has no records, and the same offsets as in the previous response.
    Quiet(&'a SessionPartition),
}

impl Listed<'_> {
    #[inline]
    pub fn topic(&self) -> &TopicKey {
        match self {
            Self::Read(looked) => &looked.topic,
            Self::Quiet(quiet) => &quiet.wanted.topic,
        }
    }
}

/// What a connection remembers of its last fetch.
#[derive(Debug, Default)]
pub struct ImplicitSession {
    partitions: SessionPartitions,
    /// The slots in the order of the request.
    order: Vec<usize>,
    /// The position in the request of each slot.
    positions: Vec<usize>,
    /// The replicas that could serve the last fetch. No other field of a request affects a quiet partition.
    served_by: ServedBy,
    pub(super) waiting: Waiting,
    share: Option<OwnedSemaphorePermit>,
}

impl ImplicitSession {
    /// Continues with the next request, and returns the partitions to read. Returns `None` if the session must end, because the
    /// budget is exhausted or the request lists a partition twice.
    pub(super) fn begin_fetch(
        &mut self,
        request: &[Wanted],
        served_by: ServedBy,
        mut occasion: Occasion<'_>,
        budget: &Budget,
    ) -> Option<Vec<Wanted>> {
        // The first check avoids building a session that cannot be kept. The second one includes the slots that became free.
        let names_bytes: usize = request.iter().map(name_bytes).sum();
        let bytes = |slots: usize| SESSION_BYTES + slots * PARTITION_BYTES + names_bytes;
        budget.grow(&mut self.share, bytes(request.len()))?;
        self.adopt(request)?;
        budget.grow(&mut self.share, bytes(self.partitions.slot_count()))?;
        if std::mem::replace(&mut self.served_by, served_by) != served_by {
            occasion.full_read_interval_ms = 0;
        }
        self.partitions
            .begin_fetch(&self.waiting.take_woken(), occasion);
        let mut active = self.partitions.active();
        active.sort_by_key(|wanted| self.position(wanted));
        Some(active)
    }

    /// Makes the partitions of the session those of the request. Returns `None` if it lists one twice.
    fn adopt(&mut self, request: &[Wanted]) -> Option<()> {
        self.order.clear();
        self.positions.fill(UNLISTED);
        // Most clients keep their order, or rotate it.
        let mut guess = 0;
        for (position, wanted) in request.iter().enumerate() {
            let slot = self.partitions.slot_of(wanted, guess);
            let is_unchanged = |slot: &usize| {
                let known = self.partitions.get(*slot);
                known.is_some_and(|known| known.wanted.reads_like(wanted))
            };
            let slot = match slot.filter(is_unchanged) {
                Some(slot) => slot,
                None => self.partitions.put(wanted),
            };
            if slot >= self.positions.len() {
                self.positions.resize(slot + 1, UNLISTED);
            }
            if std::mem::replace(&mut self.positions[slot], position) != UNLISTED {
                return None;
            }
            self.order.push(slot);
            guess = slot + 1;
        }
        if self.partitions.len() > request.len() {
            self.forget_unlisted();
        }
        debug_assert_eq!(self.partitions.len(), self.order.len());
        Some(())
    }

    fn forget_unlisted(&mut self) {
        for (slot, position) in self.positions.iter().enumerate() {
            if *position == UNLISTED
                && let Some(SessionPartition { wanted, .. }) = self.partitions.get(slot)
            {
                let key = (wanted.topic.clone(), wanted.index);
                self.partitions.forget(&key);
            }
        }
    }

    /// The position in the request of a partition of this session.
    pub(super) fn position(&self, wanted: &Wanted) -> Option<usize> {
        self.positions.get(wanted.slot? as usize).copied()
    }

    /// The quiet partitions that have to be read now.
    pub(super) fn take_woken(&mut self, configuration: &Configuration) -> Vec<Wanted> {
        self.partitions
            .activate(&self.waiting.take_woken(), configuration)
    }

    pub(super) fn remember(&mut self, results: &[FetchedPartition]) {
        for looked in results {
            self.partitions.remember(looked, true);
        }
    }

    /// All partitions of the request, in its order. `results` must have the same order.
    pub(super) fn list<'a>(&'a self, results: &'a [FetchedPartition]) -> Vec<Listed<'a>> {
        let mut results = results.iter().peekable();
        let mut listed = Vec::with_capacity(self.order.len());
        for known in self.order.iter().filter_map(|it| self.partitions.get(*it)) {
            let Wanted { topic, index, .. } = &known.wanted;
            let read = results.next_if(|it| it.index == *index && it.topic == *topic);
            listed.push(read.map_or(Listed::Quiet(known), Listed::Read));
        }
        debug_assert!(results.peek().is_none(), "a result is out of order");
        listed
    }
}

/// Each partition may hold its own copy of the name of its topic.
fn name_bytes(wanted: &Wanted) -> usize {
    match &wanted.topic {
        TopicKey::Name(name) => NAME_BYTES + name.len(),
        TopicKey::Id(_) => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{looked, wanted};
    use super::*;

    /// Fetches partitions that have no records, and returns those that were read.
    fn fetch(
        session: &mut ImplicitSession,
        request: &[Wanted],
        budget: &Budget,
    ) -> Option<Vec<i32>> {
        let occasion = Occasion {
            now_ms: 0,
            configuration: &Configuration::default(),
            full_read_interval_ms: 1,
        };
        let active = session.begin_fetch(request, ServedBy::Leader, occasion, budget)?;
        let results: Vec<_> = active.iter().map(|it| looked(it.index, 5, None)).collect();
        session.remember(&results);
        let listed = session.list(&results).into_iter().map(|it| match it {
            Listed::Read(looked) => looked.index,
            Listed::Quiet(quiet) => quiet.wanted.index,
        });
        assert!(listed.eq(request.iter().map(|it| it.index)));
        Some(results.iter().map(|it| it.index).collect())
    }

    #[test]
    fn only_new_and_changed_partitions_are_read_in_the_order_of_the_request() {
        let (mut session, budget) = (ImplicitSession::default(), Budget::new(1 << 20));
        let mut fetch = |request: &[Wanted]| fetch(&mut session, request, &budget);
        assert_eq!(fetch(&[0, 1, 2].map(wanted)), Some(vec![0, 1, 2]));
        assert_eq!(fetch(&[1, 2, 0].map(wanted)), Some(vec![]));
        let moved = Wanted {
            offset: 6,
            ..wanted(0)
        };
        assert_eq!(fetch(&[wanted(3), wanted(2), moved]), Some(vec![3, 0]));
        assert_eq!(fetch(&[1, 2, 3].map(wanted)), Some(vec![1]));
        assert_eq!(fetch(&[1, 2, 1].map(wanted)), None);
    }

    #[test]
    fn sessions_stay_within_the_budget_and_return_their_shares() {
        let budget = Budget::new(100 << 10);
        let request: Vec<_> = (0..100).map(wanted).collect();
        let mut sessions: Vec<_> = (0..10).map(|_| ImplicitSession::default()).collect();
        sessions.retain_mut(|session| fetch(session, &request, &budget).is_some());
        assert_eq!((sessions.len(), budget.used_bytes()), (2, 82 << 10));
        let others: Vec<_> = (100..200).map(wanted).collect();
        assert_eq!(fetch(&mut sessions[0], &others, &budget), None);
        sessions.clear();
        assert_eq!(budget.used_bytes(), 0);
    }
}
