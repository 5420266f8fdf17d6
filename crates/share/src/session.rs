//! Share sessions (KIP-932): which partitions a member fetches from this broker, and the epoch that its
//! next request must have.
//!
//! A session begins with epoch 0 and is continued with 1, 2, …; epoch -1 ends it. It belongs to the
//! connection on which it began. When that closes, the records that the member has acquired are released.
//! The number of sessions is limited.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use thiserror::Error;
use uuid::Uuid;

const INITIAL_EPOCH: i32 = 0;
const FINAL_EPOCH: i32 = -1;

/// Identifies a session.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct SessionKey {
    /// The group.
    pub group: Arc<str>,
    /// The member.
    pub member: Arc<str>,
}

/// Why a request is refused. The numbers are Kafka's error codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum SessionError {
    /// There is no such session.
    #[error("The share session was not found.")]
    NotFound,
    /// The epoch is not that of the next request.
    #[error("The share session epoch is invalid.")]
    InvalidEpoch,
    /// There are too many sessions.
    #[error("The limit of share sessions has been reached.")]
    LimitReached,
    /// The first request of a session has acknowledgements, although nothing can be acquired yet.
    #[error("A request that begins a share session cannot acknowledge.")]
    InvalidRequest,
}

/// A topic's id and a partition of it.
type TopicPartition = (Uuid, i32);

#[derive(Debug)]
struct Session {
    /// Epoch of the next request.
    epoch: i32,
    connection: u64,
    order: Vec<TopicPartition>,
    /// The partitions in `order`. True if the next response must include the partition even without
    /// records.
    must_include: HashMap<TopicPartition, bool>,
}

/// The next step of the broker for a fetch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FetchStep {
    /// Fetch from these partitions, in this order. The flag says that the response must include the
    /// partition even without records.
    Fetch(Vec<(TopicPartition, bool)>),
    /// Only process acknowledgements, then end the session with [`ShareSessions::end`].
    Final,
}

/// A session that has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReleasedSession {
    /// Whose it was.
    pub key: SessionKey,
    /// Whether it was the last one of its group.
    pub group_is_empty: bool,
}

/// All sessions of a broker.
#[derive(Debug)]
pub struct ShareSessions {
    sessions: HashMap<SessionKey, Session>,
    /// The last session that began on each connection.
    connections: HashMap<u64, SessionKey>,
    members: HashMap<Arc<str>, usize>,
    most: usize,
}

impl ShareSessions {
    /// At most `most` sessions (`group.share.max.share.sessions`).
    pub fn new(most: usize) -> Self {
        Self {
            sessions: HashMap::new(),
            connections: HashMap::new(),
            members: HashMap::new(),
            most,
        }
    }

    /// How many there are.
    pub fn len(&self) -> usize {
        self.sessions.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.sessions.is_empty()
    }

    /// The sessions of a group, each with its partitions.
    #[doc(hidden)]
    pub fn of_group(&self, group: &str) -> impl Iterator<Item = (&SessionKey, &[TopicPartition])> {
        let sessions = self.sessions.iter().filter(move |it| *it.0.group == *group);
        sessions.map(|(key, session)| (key, &session.order[..]))
    }

    /// Handles a ShareFetch: begins, continues or ends a session. `acknowledges` says that the request has
    /// acknowledgements.
    ///
    /// # Errors
    /// [`SessionError`].
    pub fn fetch(
        &mut self,
        key: &SessionKey,
        epoch: i32,
        (add, forget): (&[TopicPartition], &[TopicPartition]),
        acknowledges: bool,
        connection: u64,
    ) -> Result<FetchStep, SessionError> {
        match epoch {
            FINAL_EPOCH if self.sessions.contains_key(key) => Ok(FetchStep::Final),
            FINAL_EPOCH => Err(SessionError::NotFound),
            INITIAL_EPOCH if acknowledges => Err(SessionError::InvalidRequest),
            INITIAL_EPOCH => {
                self.end(key);
                self.begin(key, add, connection)
            }
            _ => self.go_on(key, epoch, add, forget),
        }
    }

    fn begin(
        &mut self,
        key: &SessionKey,
        add: &[TopicPartition],
        connection: u64,
    ) -> Result<FetchStep, SessionError> {
        if self.sessions.len() >= self.most {
            return Err(SessionError::LimitReached);
        }
        let mut session = Session {
            epoch: 1,
            connection,
            order: Vec::with_capacity(add.len()),
            must_include: HashMap::with_capacity(add.len()),
        };
        session.change(add, &[]);
        let step = session.step(0);
        self.sessions.insert(key.clone(), session);
        self.connections.insert(connection, key.clone());
        *self.members.entry(key.group.clone()).or_default() += 1;
        Ok(step)
    }

    fn go_on(
        &mut self,
        key: &SessionKey,
        epoch: i32,
        add: &[TopicPartition],
        forget: &[TopicPartition],
    ) -> Result<FetchStep, SessionError> {
        let session = self.sessions.get_mut(key).ok_or(SessionError::NotFound)?;
        session.check(epoch)?;
        session.change(add, forget);
        Ok(session.step(usize::try_from(epoch).unwrap_or(0)))
    }

    /// Notes that a response included a partition. After an error, the next response must include it again.
    pub fn mark_answered(&mut self, key: &SessionKey, of: TopicPartition, is_error: bool) {
        let session = self.sessions.get_mut(key);
        if let Some(must_include) = session.and_then(|session| session.must_include.get_mut(&of)) {
            *must_include = is_error;
        }
    }

    /// Handles a ShareAcknowledge. Returns whether it is the last request of the session; the caller then
    /// calls [`end`](Self::end).
    ///
    /// # Errors
    /// [`SessionError`].
    pub fn acknowledge(&mut self, key: &SessionKey, epoch: i32) -> Result<bool, SessionError> {
        if epoch == INITIAL_EPOCH {
            return Err(SessionError::InvalidEpoch);
        }
        let session = self.sessions.get_mut(key).ok_or(SessionError::NotFound)?;
        if epoch == FINAL_EPOCH {
            return Ok(true);
        }
        session.check(epoch)?;
        Ok(false)
    }

    /// Whether this session exists.
    pub fn contains(&self, key: &SessionKey) -> bool {
        self.sessions.contains_key(key)
    }

    /// The session that ends when this connection is closed.
    pub fn of_connection(&self, connection: u64) -> Option<&SessionKey> {
        self.connections.get(&connection)
    }

    /// Whether any member of this group has a session.
    pub fn has_members(&self, group: &str) -> bool {
        self.members.contains_key(group)
    }

    /// Ends a session. `None` when there is none.
    pub fn end(&mut self, key: &SessionKey) -> Option<ReleasedSession> {
        let session = self.sessions.remove(key)?;
        if self.connections.get(&session.connection) == Some(key) {
            self.connections.remove(&session.connection);
        }
        let left = self.members.get_mut(&key.group);
        let group_is_empty = left.is_none_or(|count| {
            *count = count.saturating_sub(1);
            *count == 0
        });
        if group_is_empty {
            self.members.remove(&key.group);
        }
        Some(ReleasedSession {
            key: key.clone(),
            group_is_empty,
        })
    }

    /// Ends the session of a connection that was closed, if there is one.
    pub fn disconnected(&mut self, connection: u64) -> Option<ReleasedSession> {
        let key = self.connections.remove(&connection)?;
        self.end(&key)
    }
}

impl Session {
    /// Checks that the request has the expected epoch, and moves on to the next.
    fn check(&mut self, epoch: i32) -> Result<(), SessionError> {
        if self.epoch != epoch {
            return Err(SessionError::InvalidEpoch);
        }
        self.epoch = if epoch == i32::MAX { 1 } else { epoch + 1 };
        Ok(())
    }

    fn change(&mut self, add: &[TopicPartition], forget: &[TopicPartition]) {
        for &of in add {
            if let Entry::Vacant(new) = self.must_include.entry(of) {
                new.insert(true);
                self.order.push(of);
            }
        }
        if !forget.is_empty() {
            for of in forget {
                self.must_include.remove(of);
            }
            self.order.retain(|of| self.must_include.contains_key(of));
        }
    }

    /// The partitions, starting with another one each time, so that none is always served last.
    fn step(&self, turn: usize) -> FetchStep {
        let count = self.order.len();
        let (behind, ahead) = self.order.split_at(turn.checked_rem(count).unwrap_or(0));
        let must_include =
            |of: &TopicPartition| self.must_include.get(of).copied().unwrap_or(false);
        let all = ahead.iter().chain(behind);
        FetchStep::Fetch(all.map(|of| (*of, must_include(of))).collect())
    }
}
