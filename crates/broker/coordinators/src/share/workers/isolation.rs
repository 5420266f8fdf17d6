//! Decides when a worker may get an isolated last attempt. Pure.
//!
//! A leader sees only its own locks. So it first *reserves* the worker: it asks all other nodes to deliver nothing to the worker,
//! and waits until they report that the worker holds none of their records. If two nodes want the same worker, the one with the
//! lower id wins, unless the other one has already delivered its record.
//!
//! A reservation is a lease that its owner renews. It lasts for as long as the worker renews its locks, because a long job needs the
//! same protection as a short one.

use std::collections::BTreeMap;

/// The time for which a node honours a reservation that is not renewed, in ms.
const LEASE_MS: i64 = 3_000;

/// The time without a reservation after a record could not be delivered, in ms. For example, its object store may be down.
const RETRY_PAUSE_MS: i64 = 1_000;

/// The facts about a worker on this node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Facts {
    /// By the monotonic clock.
    pub(super) now_ms: i64,
    pub(super) lock_ms: i64,
    pub(super) holds_records: bool,
    /// Whether a record waits for an isolated attempt.
    pub(super) is_attempt_waiting: bool,
}

/// What a fetch may acquire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Permission {
    /// Any records that need no isolation.
    Ordinary,
    /// One record that needs isolation.
    Isolated,
    Nothing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The worker may hold records of other nodes.
    Draining,
    /// It holds none of them.
    Confirmed,
    /// It holds the isolated record.
    Delivered,
}

/// The reservations of one worker.
#[derive(Debug, Default)]
pub(super) struct Isolation {
    /// The phase of this node's reservation.
    own: Option<Phase>,
    last_fetch_ms: i64,
    /// The nodes that have reserved the worker, with the ends of their leases.
    others: BTreeMap<i32, i64>,
    no_reservation_before_ms: i64,
    /// Number of fetches that have a permission and may be acquiring records.
    acquiring: u32,
}

impl Isolation {
    /// Decides on a fetch. The caller must call [`Self::end_fetch`] when it has acquired the records.
    pub(super) fn begin_fetch(&mut self, facts: Facts) -> Permission {
        self.acquiring += 1;
        self.last_fetch_ms = facts.now_ms;
        if self.is_reserved_by_others(facts.now_ms) {
            return Permission::Nothing;
        }
        self.update(facts);
        let may_reserve = facts.now_ms >= self.no_reservation_before_ms;
        if self.own.is_none() && facts.is_attempt_waiting && may_reserve {
            self.own = Some(Phase::Draining);
        }
        match self.own {
            None => Permission::Ordinary,
            Some(Phase::Confirmed) if !facts.holds_records => Permission::Isolated,
            Some(_) => Permission::Nothing,
        }
    }

    pub(super) fn end_fetch(&mut self, permission: Permission, has_records: bool, now_ms: i64) {
        self.acquiring -= 1;
        if permission == Permission::Isolated {
            self.own = has_records.then_some(Phase::Delivered);
            if !has_records {
                self.no_reservation_before_ms = now_ms + RETRY_PAUSE_MS;
            }
        }
    }

    /// Ends the reservation of this node if it is no longer needed.
    fn update(&mut self, facts: Facts) {
        self.own = match self.own {
            Some(Phase::Delivered) if facts.holds_records => self.own,
            _ if !facts.is_attempt_waiting => None,
            // The worker does not fetch from this node.
            _ if facts.now_ms - self.last_fetch_ms >= 2 * facts.lock_ms => None,
            Some(Phase::Delivered) => Some(Phase::Confirmed),
            own => own,
        };
    }

    /// Whether this node wants to keep its reservation. `facts` must be newer than the last fetch.
    pub(super) fn keeps_reservation(&mut self, facts: Facts) -> bool {
        if self.acquiring == 0 {
            self.update(facts);
        }
        self.has_reservation()
    }

    pub(super) fn has_reservation(&self) -> bool {
        self.own.is_some()
    }

    pub(super) fn is_draining(&self) -> bool {
        self.own == Some(Phase::Draining)
    }

    /// All other nodes have granted the reservation, and the worker holds none of their records.
    pub(super) fn confirm(&mut self) {
        if self.is_draining() {
            self.own = Some(Phase::Confirmed);
        }
    }

    pub(super) fn cancel(&mut self) {
        self.own = None;
    }

    /// Handles the request of another node. Returns whether this node delivers nothing from now on.
    pub(super) fn grant(&mut self, node: i32, own_node: i32, now_ms: i64) -> bool {
        let is_refused = match self.own {
            Some(Phase::Delivered) => true,
            Some(_) => own_node < node || self.acquiring > 0,
            None => false,
        };
        if is_refused {
            return false;
        }
        self.own = None;
        self.others.insert(node, now_ms + LEASE_MS);
        self.acquiring == 0
    }

    pub(super) fn release(&mut self, node: i32) {
        self.others.remove(&node);
    }

    /// Whether a reservation keeps this node from delivering any record to the worker.
    pub(super) fn is_paused(&mut self, now_ms: i64) -> bool {
        matches!(self.own, Some(Phase::Draining | Phase::Delivered))
            || self.is_reserved_by_others(now_ms)
    }

    pub(super) fn is_reserved_by_others(&mut self, now_ms: i64) -> bool {
        self.others.retain(|_, until_ms| *until_ms > now_ms);
        !self.others.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use dlog_storage::disk::SplitMix;

    use super::*;

    const LOCK_MS: i64 = 30_000;

    /// One worker on one leader.
    #[derive(Default)]
    struct Leader {
        isolation: Isolation,
        ordinary_records: u32,
        holds_isolated: bool,
        waiting_attempts: u32,
    }

    impl Leader {
        fn facts(&self, now_ms: i64) -> Facts {
            Facts {
                now_ms,
                lock_ms: LOCK_MS,
                holds_records: self.holds_isolated || self.ordinary_records > 0,
                is_attempt_waiting: self.waiting_attempts > 0,
            }
        }

        fn fetch(&mut self, now_ms: i64) -> Permission {
            let permission = self.isolation.begin_fetch(self.facts(now_ms));
            match permission {
                Permission::Ordinary => self.ordinary_records += 1,
                Permission::Isolated => {
                    self.waiting_attempts -= 1;
                    self.holds_isolated = true;
                }
                Permission::Nothing => {}
            }
            self.isolation.end_fetch(permission, true, now_ms);
            permission
        }
    }

    /// The requests that a leader is sending: the nodes that have not received theirs, and whether all others were free.
    enum Round {
        Reserve(Vec<usize>, bool),
        Release(Vec<usize>),
    }

    /// Delivers one request of a leader, or begins its next round.
    fn exchange(leaders: &mut [Leader; 3], round: &mut Option<Round>, node: usize) {
        match round {
            None => {
                let others = Vec::from_iter((0..3).filter(|it| *it != node));
                let facts = leaders[node].facts(0);
                *round = Some(if leaders[node].isolation.keeps_reservation(facts) {
                    Round::Reserve(others, true)
                } else {
                    Round::Release(others)
                });
            }
            Some(Round::Reserve(left, is_free)) => {
                if let Some(other) = left.pop().map(|it| (it as i32, &mut leaders[it])) {
                    *is_free &= other.1.isolation.grant(node as i32, other.0, 0);
                    *is_free &= !other.1.facts(0).holds_records;
                    return;
                }
                if *is_free {
                    leaders[node].isolation.confirm();
                }
                *round = None;
            }
            Some(Round::Release(left)) => match left.pop() {
                Some(other) => leaders[other].isolation.release(node as i32),
                None => *round = None,
            },
        }
    }

    #[test]
    fn an_isolated_record_is_held_alone_in_any_order_of_messages() {
        for seed in 0..300 {
            let mut random = SplitMix(seed);
            let mut leaders: [Leader; 3] = Default::default();
            let mut rounds = [None, None, None];
            for step in 0..3_000 {
                let node = random.index(3);
                let leader = &mut leaders[node];
                match random.below(20) {
                    0 if step < 300 && random.chance(40) => leader.waiting_attempts += 1,
                    0..=2 => (leader.ordinary_records, leader.holds_isolated) = (0, false),
                    3..=8 => drop(leader.fetch(0)),
                    _ => exchange(&mut leaders, &mut rounds[node], node),
                }
                let isolated = leaders.iter().filter(|it| it.holds_isolated).count();
                let ordinary: u32 = leaders.iter().map(|it| it.ordinary_records).sum();
                assert!(
                    isolated == 0 || (isolated, ordinary) == (1, 0),
                    "seed {seed}"
                );
            }
            assert!(
                leaders.iter().all(|it| it.waiting_attempts == 0),
                "seed {seed}"
            );
        }
    }

    #[test]
    fn a_long_job_is_isolated_for_as_long_as_its_worker_renews_locks() {
        let mut leader = Leader::default();
        assert_eq!(leader.fetch(0), Permission::Ordinary);
        leader.waiting_attempts = 2;
        let mut times_ms = (0..).map(|it| it * LOCK_MS);
        for _ in 0..2 {
            for now_ms in times_ms.by_ref().take(5) {
                assert_eq!(leader.fetch(now_ms), Permission::Nothing);
                assert!(leader.isolation.keeps_reservation(leader.facts(now_ms)));
                leader.isolation.confirm();
            }
            (leader.ordinary_records, leader.holds_isolated) = (0, false);
            assert_eq!(leader.fetch(times_ms.next().unwrap()), Permission::Isolated);
        }
    }

    #[test]
    fn a_reservation_ends_if_the_worker_stops_fetching_from_this_node() {
        let mut leader = Leader {
            waiting_attempts: 1,
            ..Leader::default()
        };
        assert_eq!(leader.fetch(0), Permission::Nothing);
        assert!(leader.isolation.keeps_reservation(leader.facts(LOCK_MS)));
        assert!(
            !leader
                .isolation
                .keeps_reservation(leader.facts(2 * LOCK_MS))
        );
    }

    #[test]
    fn the_reservation_of_a_failed_node_expires() {
        let mut leader = Leader::default();
        assert!(leader.isolation.grant(2, 1, 0));
        assert_eq!(leader.fetch(LEASE_MS - 1), Permission::Nothing);
        assert_eq!(leader.fetch(LEASE_MS), Permission::Ordinary);
    }
}
