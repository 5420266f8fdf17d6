//! Incremental fetch sessions (KIP-227): the server remembers what a client fetches, requests and
//! responses carry only what changed. *Only the principal that made a session can use it.*
//!
//! The number of sessions is bounded. A new one takes the place of one that was not used for a while;
//! when there is none, the client fetches without a session, which always works.
//!
//! A [`Plan`] hides from the fetch whether it has such a session, an [implicit](super::implicit_session) one, or none.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use dlog_broker_node::partitions::Waiting;
use dlog_env::Random;
use dlog_security::Principal;
use kafka_protocol::ResponseError;
use parking_lot::Mutex;

use super::implicit_session::{Budget, ImplicitSession, Listed};
use super::nearest::Reader;
use super::read::{Evaluation, FetchedPartition, Target};
use super::session_partitions::{Configuration, Occasion, SessionPartitions};
use super::wanted::{TopicKey, Wanted};

const NO_SESSION: i32 = 0;
const INITIAL_EPOCH: i32 = 0;
const FINAL_EPOCH: i32 = -1;

/// Sessions are spread over this many locks.
const SHARDS: usize = 16;

/// Implicit sessions together may take this much memory for each slot of the cache, in bytes.
const IMPLICIT_BYTES_PER_SLOT: usize = 64 << 10;

#[derive(Debug, Default)]
struct SessionState {
    /// Epoch of the next request.
    epoch: i32,
    partitions: SessionPartitions,
}

#[derive(Debug)]
pub struct Session {
    owner: Principal,
    by_id: bool,
    last_used_ms: AtomicI64,
    inner: Mutex<SessionState>,
    /// It stays in the waiting lists of the partitions between two fetches.
    waiting: Waiting,
}

/// All sessions.
#[derive(Debug)]
pub struct FetchSessions {
    shards: [Mutex<HashMap<i32, Arc<Session>>>; SHARDS],
    random: Random,
    per_shard: usize,
    evict_after_ms: i64,
    implicit: Budget,
}

/// What to fetch for one request, and whether a session remembers the result.
#[derive(Debug)]
pub enum Plan {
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
    /// The client has no session, but its connection remembers the previous fetch.
    Implicit {
        session: Box<ImplicitSession>,
        wanted: Vec<Wanted>,
    },
}

/// The answer to the client.
#[derive(Debug)]
pub struct Answer {
    pub session_id: i32,
    pub results: Vec<FetchedPartition>,
    /// The connection keeps it for its next fetch.
    pub implicit_session: Option<Box<ImplicitSession>>,
}

impl Answer {
    /// The partitions of the response, in order.
    pub fn listed(&self) -> Vec<Listed<'_>> {
        match &self.implicit_session {
            Some(session) => session.list(&self.results),
            None => self.results.iter().map(Listed::Read).collect(),
        }
    }
}

impl Plan {
    /// The partitions to look at, in order.
    pub fn wanted(&self) -> &[Wanted] {
        match self {
            Self::Once(wanted)
            | Self::Begin { wanted, .. }
            | Self::Continue { wanted, .. }
            | Self::Implicit { wanted, .. } => wanted,
        }
    }

    /// The place of the session in waiting lists. A fetch must join the list of each partition with it, before each look.
    pub fn waiting(&self) -> Option<&Waiting> {
        match self {
            Self::Continue { session, .. } => Some(&session.waiting),
            Self::Implicit { session, .. } => Some(&session.waiting),
            Self::Once(_) | Self::Begin { .. } => None,
        }
    }

    /// Adds the quiet partitions that have woken the session, or all of them if the configuration has changed. `find` looks them up.
    pub fn add_woken(
        &mut self,
        targets: &mut Vec<Target>,
        configuration: &Configuration,
        find: impl FnOnce(&[Wanted]) -> Vec<Target>,
    ) {
        let woken = match self {
            Self::Continue { session, .. } => {
                let partitions = &mut session.inner.lock().partitions;
                partitions.activate(&session.waiting.take_woken(), configuration)
            }
            Self::Implicit { session, .. } => session.take_woken(configuration),
            Self::Once(_) | Self::Begin { .. } => Vec::new(),
        };
        if woken.is_empty() {
            return;
        }
        targets.extend(find(&woken));
        if let Self::Implicit { session, .. } = self {
            // The order decides which partitions get records before the response is full.
            targets.sort_by_key(|target| session.position(&target.wanted));
        }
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
            implicit: Budget::new((slots as usize).saturating_mul(IMPLICIT_BYTES_PER_SLOT)),
        }
    }

    /// The estimated memory of all implicit sessions.
    pub fn implicit_bytes(&self) -> usize {
        self.implicit.used_bytes()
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
    pub fn plan(
        &self,
        caller: &Principal,
        (id, epoch): (i32, i32),
        by_id: bool,
        wanted: Vec<Wanted>,
        forgotten: &[(TopicKey, i32)],
        occasion: Occasion<'_>,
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
        session
            .last_used_ms
            .store(occasion.now_ms, Ordering::Relaxed);
        let mut inner = session.inner.lock();
        if inner.epoch != epoch {
            return Err(ResponseError::InvalidFetchSessionEpoch);
        }
        inner.epoch = if epoch == i32::MAX { 1 } else { epoch + 1 };
        for wanted in &wanted {
            inner.partitions.put(wanted);
        }
        forgotten
            .iter()
            .for_each(|key| inner.partitions.forget(key));
        let woken = session.waiting.take_woken();
        inner.partitions.begin_fetch(&woken, occasion);
        let (wanted, is_over) = (inner.partitions.rotated(), inner.partitions.is_empty());
        drop(inner);
        if is_over {
            self.shard(id).lock().remove(&id);
            return Ok(Plan::Once(wanted));
        }
        Ok(Plan::Continue {
            session,
            id,
            wanted,
        })
    }

    /// Plans a fetch without a session as the next fetch of the connection's implicit session, if possible.
    pub fn plan_implicit(
        &self,
        mut session: Box<ImplicitSession>,
        request: Vec<Wanted>,
        reader: &Reader,
        occasion: Occasion<'_>,
    ) -> Plan {
        match session.begin_fetch(&request, reader.served_by, occasion, &self.implicit) {
            Some(wanted) => Plan::Implicit { session, wanted },
            None => Plan::Once(request),
        }
    }

    /// Remembers the results as sent. Removes those that a client with a session already knows.
    pub fn settle(&self, plan: Plan, evaluation: Evaluation, now_ms: i64) -> Answer {
        let (mut results, mut implicit_session) = (evaluation.results, None);
        let session_id = match plan {
            Plan::Once(_) => NO_SESSION,
            Plan::Begin {
                wanted,
                owner,
                by_id,
            } => {
                let mut inner = SessionState {
                    epoch: 1,
                    ..SessionState::default()
                };
                for wanted in &wanted {
                    inner.partitions.put(wanted);
                }
                for looked in &results {
                    inner.partitions.remember(looked, false);
                }
                self.insert(inner, owner, by_id, now_ms)
            }
            Plan::Continue { session, id, .. } => {
                let mut inner = session.inner.lock();
                results.retain(|looked| inner.partitions.remember(looked, true));
                id
            }
            Plan::Implicit { mut session, .. } => {
                session.remember(&results);
                implicit_session = Some(session);
                NO_SESSION
            }
        };
        Answer {
            session_id,
            results,
            implicit_session,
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
            waiting: Waiting::default(),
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
    use std::sync::LazyLock;

    use super::super::fixtures::wanted;
    use super::*;

    fn at(now_ms: i64) -> Occasion<'static> {
        static CONFIGURATION: LazyLock<Configuration> = LazyLock::new(Configuration::default);
        Occasion {
            now_ms,
            configuration: &CONFIGURATION,
            full_read_interval_ms: 500,
        }
    }

    fn begin(sessions: &FetchSessions, now_ms: i64) -> i32 {
        let plan = sessions.plan(
            &Principal::Anonymous,
            (NO_SESSION, INITIAL_EPOCH),
            true,
            vec![wanted(0), wanted(1)],
            &[],
            at(now_ms),
        );
        sessions
            .settle(plan.unwrap(), Evaluation::default(), now_ms)
            .session_id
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
            let plan = sessions.plan(&owner, (id, epoch), true, wanted, forgotten, at(0))?;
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
        let by_name = sessions.plan(&owner, (id, 4), false, vec![], &[], at(0));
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
            let plan = sessions.plan(caller, (id, epoch), true, vec![], &[], at(0));
            plan.map(|plan| plan.wanted().len())
        };
        let other: Principal = "User:other".parse().unwrap();
        assert_eq!(plan(&other, 1), Err(ResponseError::FetchSessionIdNotFound));
        // Another principal cannot end it, either.
        assert_eq!(plan(&other, FINAL_EPOCH), Ok(0));
        assert_eq!(plan(&Principal::Anonymous, 1), Ok(2));
    }
}
