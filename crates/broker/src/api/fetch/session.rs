//! Incremental fetch sessions (KIP-227): the server remembers what a client fetches, requests and
//! responses carry only what changed. *Only the principal that made a session can use it.*
//!
//! The number of sessions is bounded. A new one takes the place of one that was not used for a while;
//! when there is none, the client fetches without a session, which always works.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use dlog_env::Random;
use dlog_security::Principal;
use kafka_protocol::ResponseError;
use parking_lot::Mutex;

use super::read::{Evaluation, FetchedPartition};
use super::{TopicKey, Wanted};

const NO_SESSION: i32 = 0;
const INITIAL_EPOCH: i32 = 0;
const FINAL_EPOCH: i32 = -1;

/// Sessions are spread over this many locks.
const SHARDS: usize = 16;

/// A partition that a client fetches, and the offsets that were sent to it last.
#[derive(Debug)]
struct SessionPartition {
    wanted: Wanted,
    high_watermark: i64,
    log_start: i64,
    /// Whether the next response must contain the partition even if nothing changed.
    must_send: bool,
}

#[derive(Debug, Default)]
struct SessionState {
    /// Epoch of the next request.
    epoch: i32,
    partitions: Vec<SessionPartition>,
    places: HashMap<(TopicKey, i32), usize>,
    /// The partition that the next fetch begins with. It changes each time, so that a busy partition cannot
    /// use up the limit every time.
    start: usize,
}

#[derive(Debug)]
pub(super) struct Session {
    owner: Principal,
    by_id: bool,
    last_used_ms: AtomicI64,
    inner: Mutex<SessionState>,
}

/// All sessions.
#[derive(Debug)]
pub struct FetchSessions {
    shards: [Mutex<HashMap<i32, Arc<Session>>>; SHARDS],
    random: Random,
    per_shard: usize,
    evict_after_ms: i64,
}

/// What to fetch for one request, and whether a session remembers the result.
#[derive(Debug)]
pub(super) enum Plan {
    /// No session.
    Once(Vec<Wanted>),
    /// A session is made when there is room.
    Begin {
        wanted: Vec<Wanted>,
        owner: Principal,
        by_id: bool,
    },
    /// The session goes on.
    Continue {
        session: Arc<Session>,
        id: i32,
        wanted: Vec<Wanted>,
    },
}

/// The answer to the client.
#[derive(Debug)]
pub(super) struct Answer {
    pub(super) session_id: i32,
    pub(super) results: Vec<FetchedPartition>,
}

impl Plan {
    /// The partitions to look at, in order.
    pub(super) fn wanted(&self) -> &[Wanted] {
        match self {
            Self::Once(wanted) | Self::Begin { wanted, .. } | Self::Continue { wanted, .. } => {
                wanted
            }
        }
    }
}

impl SessionState {
    fn put(&mut self, wanted: Wanted) {
        let key = (wanted.topic.clone(), wanted.index);
        match self.places.get(&key) {
            Some(&at) => self.partitions[at].wanted = wanted,
            None => {
                self.places.insert(key, self.partitions.len());
                let partition = SessionPartition {
                    wanted,
                    high_watermark: -1,
                    log_start: -1,
                    must_send: true,
                };
                self.partitions.push(partition);
            }
        }
    }

    fn forget(&mut self, key: &(TopicKey, i32)) {
        let Some(at) = self.places.remove(key) else {
            return;
        };
        self.partitions.swap_remove(at);
        if let Some(moved) = self.partitions.get(at) {
            self.places
                .insert((moved.wanted.topic.clone(), moved.wanted.index), at);
        }
    }

    /// Everything that is fetched, beginning with another partition each time.
    fn rotated(&mut self) -> Vec<Wanted> {
        let count = self.partitions.len();
        if count == 0 {
            return Vec::new();
        }
        let start = self.start % count;
        self.start = start + 1;
        let (behind, ahead) = self.partitions.split_at(start);
        ahead
            .iter()
            .chain(behind)
            .map(|partition| partition.wanted.clone())
            .collect()
    }

    /// Remembers a result as sent. Returns whether the response must contain it.
    fn remember(&mut self, looked: &FetchedPartition) -> bool {
        let Some(&at) = self.places.get(&(looked.topic.clone(), looked.index)) else {
            return true;
        };
        let known = &mut self.partitions[at];
        let news = known.must_send
            || looked.len() > 0
            || looked.is_urgent()
            || known.high_watermark != looked.high_watermark
            || known.log_start != looked.log_start;
        known.high_watermark = looked.high_watermark;
        known.log_start = looked.log_start;
        // After an error, send the next state even if it is the same as before the error.
        known.must_send = looked.error.is_some();
        news
    }
}

impl FetchSessions {
    /// At most `slots` sessions; one that was not used for `evict_after_ms` may be replaced.
    pub fn new(slots: u32, evict_after_ms: i64, random: Random) -> Self {
        let per_shard = (slots as usize).div_ceil(SHARDS);
        Self {
            shards: std::array::from_fn(|_| Mutex::default()),
            random,
            per_shard,
            evict_after_ms,
        }
    }

    /// Sessions at this moment.
    pub fn count(&self) -> usize {
        self.shards.iter().map(|shard| shard.lock().len()).sum()
    }

    fn shard(&self, id: i32) -> &Mutex<HashMap<i32, Arc<Session>>> {
        &self.shards[id.rem_euclid(SHARDS as i32) as usize]
    }

    /// The session with this id, if it belongs to the principal.
    fn find(&self, caller: &Principal, id: i32) -> Option<Arc<Session>> {
        let session = self.shard(id).lock().get(&id).cloned();
        session.filter(|session| session.owner == *caller)
    }

    /// Finds the partitions that a request of this principal fetches.
    pub(super) fn plan(
        &self,
        caller: &Principal,
        (id, epoch): (i32, i32),
        by_id: bool,
        wanted: Vec<Wanted>,
        forgotten: &[(TopicKey, i32)],
        now_ms: i64,
    ) -> Result<Plan, ResponseError> {
        if epoch == INITIAL_EPOCH || epoch == FINAL_EPOCH {
            if self.find(caller, id).is_some() {
                self.shard(id).lock().remove(&id);
            }
            return Ok(if epoch == FINAL_EPOCH {
                Plan::Once(wanted)
            } else {
                Plan::Begin {
                    wanted,
                    owner: caller.clone(),
                    by_id,
                }
            });
        }
        let session = self.find(caller, id);
        let session = session.ok_or(ResponseError::FetchSessionIdNotFound)?;
        if session.by_id != by_id {
            return Err(ResponseError::FetchSessionTopicIdError);
        }
        session.last_used_ms.store(now_ms, Ordering::Relaxed);
        let mut inner = session.inner.lock();
        if inner.epoch != epoch {
            return Err(ResponseError::InvalidFetchSessionEpoch);
        }
        inner.epoch = if epoch == i32::MAX { 1 } else { epoch + 1 };
        wanted.into_iter().for_each(|wanted| inner.put(wanted));
        forgotten.iter().for_each(|key| inner.forget(key));
        let wanted = inner.rotated();
        drop(inner);
        if wanted.is_empty() {
            self.shard(id).lock().remove(&id);
            return Ok(Plan::Once(wanted));
        }
        Ok(Plan::Continue {
            session,
            id,
            wanted,
        })
    }

    /// Removes the results that the client already knows, and remembers the others as sent.
    pub(super) fn settle(&self, plan: Plan, evaluation: Evaluation, now_ms: i64) -> Answer {
        let mut results = evaluation.results;
        match plan {
            Plan::Once(_) => Answer {
                session_id: NO_SESSION,
                results,
            },
            Plan::Begin {
                wanted,
                owner,
                by_id,
            } => {
                let mut inner = SessionState {
                    epoch: 1,
                    ..SessionState::default()
                };
                wanted.into_iter().for_each(|wanted| inner.put(wanted));
                for looked in &results {
                    inner.remember(looked);
                }
                let session_id = self.insert(inner, owner, by_id, now_ms);
                Answer {
                    session_id,
                    results,
                }
            }
            Plan::Continue { session, id, .. } => {
                let mut inner = session.inner.lock();
                results.retain(|looked| inner.remember(looked));
                Answer {
                    session_id: id,
                    results,
                }
            }
        }
    }

    /// Makes a session; returns its id, or 0 when there is no room.
    fn insert(&self, inner: SessionState, owner: Principal, by_id: bool, now_ms: i64) -> i32 {
        if self.per_shard == 0 || inner.partitions.is_empty() {
            return NO_SESSION;
        }
        // Ids are random, so that a client cannot guess the session of another one.
        let random = self.random.uuid().as_u128() as u32;
        let id = i32::try_from(random >> 1).unwrap_or(1).max(1);
        let session = Session {
            owner,
            by_id,
            last_used_ms: AtomicI64::new(now_ms),
            inner: Mutex::new(inner),
        };
        let mut shard = self.shard(id).lock();
        if shard.contains_key(&id) {
            return NO_SESSION;
        }
        if shard.len() >= self.per_shard {
            let used = |session: &Session| session.last_used_ms.load(Ordering::Relaxed);
            let oldest = shard.iter().map(|(id, session)| (used(session), *id)).min();
            match oldest {
                Some((last_used, id)) if now_ms - last_used > self.evict_after_ms => {
                    shard.remove(&id)
                }
                _ => return NO_SESSION,
            };
        }
        shard.insert(id, Arc::new(session));
        id
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wanted(index: i32) -> Wanted {
        Wanted {
            topic: TopicKey::Id(uuid::Uuid::from_u128(1)),
            index,
            current_leader_epoch: -1,
            last_fetched_epoch: -1,
            offset: 0,
            max_bytes: 100,
        }
    }

    fn nothing() -> Evaluation {
        Evaluation::of(
            &[],
            super::super::read::Limits {
                first_batch_is_whole: true,
                max_bytes: 0,
                min_bytes: 0,
                up_to: dlog_storage::ReadLimit::Acknowledged,
            },
        )
    }

    fn begin(sessions: &FetchSessions, now_ms: i64) -> i32 {
        let plan = sessions.plan(
            &Principal::Anonymous,
            (NO_SESSION, INITIAL_EPOCH),
            true,
            vec![wanted(0), wanted(1)],
            &[],
            now_ms,
        );
        sessions.settle(plan.unwrap(), nothing(), now_ms).session_id
    }

    #[test]
    fn sessions_are_bounded_and_idle_ones_make_room() {
        let sessions = FetchSessions::new(32, 1000, Random::System);
        let first: Vec<i32> = (0..500).map(|_| begin(&sessions, 0)).collect();
        assert!(sessions.count() <= 32);
        assert!(
            first.contains(&NO_SESSION),
            "fetching goes on without a session"
        );
        let later: Vec<i32> = (0..500).map(|_| begin(&sessions, 5000)).collect();
        assert!(
            later.iter().any(|id| *id != NO_SESSION),
            "sessions unused for long make room"
        );
        assert!(sessions.count() <= 32);
        assert_eq!(
            begin(&FetchSessions::new(0, 1000, Random::System), 0),
            NO_SESSION
        );
    }

    #[test]
    fn a_session_follows_its_epochs_and_rotates_its_partitions() {
        let sessions = FetchSessions::new(16, 1000, Random::System);
        let id = begin(&sessions, 0);
        let owner = Principal::Anonymous;
        let order = |epoch, wanted, forgotten: &[(TopicKey, i32)]| {
            let plan = sessions.plan(&owner, (id, epoch), true, wanted, forgotten, 0)?;
            Ok::<_, ResponseError>(plan.wanted().iter().map(|w| w.index).collect::<Vec<_>>())
        };
        assert_eq!(order(1, vec![], &[]), Ok(vec![0, 1]));
        assert_eq!(
            order(1, vec![], &[]),
            Err(ResponseError::InvalidFetchSessionEpoch)
        );
        assert_eq!(order(2, vec![wanted(2)], &[]), Ok(vec![1, 2, 0]));
        assert_eq!(
            order(3, vec![], &[(wanted(1).topic, 1)]).map(|order| order.len()),
            Ok(2)
        );
        let by_name = sessions.plan(&owner, (id, 4), false, vec![], &[], 0);
        assert_eq!(by_name.err(), Some(ResponseError::FetchSessionTopicIdError));
        let forget = [(wanted(0).topic, 0), (wanted(2).topic, 2)];
        assert_eq!(order(4, vec![], &forget), Ok(vec![]));
        assert_eq!(
            order(5, vec![], &[]),
            Err(ResponseError::FetchSessionIdNotFound)
        );
    }

    #[test]
    fn a_session_belongs_to_the_principal_that_made_it() {
        let sessions = FetchSessions::new(16, 1000, Random::System);
        let id = begin(&sessions, 0);
        let plan = |caller: &Principal, epoch| {
            let plan = sessions.plan(caller, (id, epoch), true, vec![], &[], 0);
            plan.map(|plan| plan.wanted().len())
        };
        let other: Principal = "User:other".parse().unwrap();
        assert_eq!(plan(&other, 1), Err(ResponseError::FetchSessionIdNotFound));
        // Another principal cannot end it, either.
        assert_eq!(plan(&other, FINAL_EPOCH), Ok(0));
        assert_eq!(plan(&Principal::Anonymous, 1), Ok(2));
    }
}
