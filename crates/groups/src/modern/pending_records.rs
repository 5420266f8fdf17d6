//! Writing the changed state of a group with member epochs, and delaying answers until it is in the log.
//!
//! A step changes the state in memory at once, and marks the keys of the changed records. At its end the
//! records of all marked keys are written together. An answer waits until the write with its state, and all
//! earlier writes of the group, are in the log. When a write fails, its keys are marked again, so that the
//! next write has them, and the answers that depend on it or on later writes become errors, so that the
//! clients try again.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;

use crate::api::{GroupRecord, Reply, Token, WriteId};
use crate::codec::{RecordKey, kind};
use crate::error::PersistError;

/// The key of a record of a group: its type, and a member id or a regular expression (empty for records
/// about the whole group).
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StateKey {
    pub(crate) kind: i16,
    pub(crate) part: Arc<str>,
}

impl StateKey {
    pub(crate) fn of_group(kind: i16) -> Self {
        Self {
            kind,
            part: Arc::default(),
        }
    }

    pub(crate) fn of_part(kind: i16, part: &Arc<str>) -> Self {
        Self {
            kind,
            part: part.clone(),
        }
    }

    fn encode(&self, group: &str) -> Bytes {
        let (kind, part) = (self.kind, &*self.part);
        let key = match kind {
            kind::CLASSIC_GROUP => RecordKey::Group { group },
            _ if kind::is_of_group(kind) => RecordKey::OfGroup { kind, group },
            _ => RecordKey::OfPart { kind, group, part },
        };
        key.encode()
            .expect("group, member and expression were bounded when they came in")
    }

    /// Order of the records within a write, as in Kafka: a record comes before those that refer to it.
    fn rank(&self) -> u8 {
        match self.kind {
            kind::CONSUMER_MEMBER | kind::SHARE_MEMBER | kind::STREAMS_MEMBER => 0,
            kind::CONSUMER_REGEX | kind::STREAMS_TOPOLOGY => 1,
            kind::CONSUMER_GROUP | kind::SHARE_GROUP | kind::STREAMS_GROUP => 2,
            kind::CONSUMER_TARGET_MEMBER
            | kind::SHARE_TARGET_MEMBER
            | kind::STREAMS_TARGET_MEMBER => 3,
            kind::CONSUMER_TARGET | kind::SHARE_TARGET | kind::STREAMS_TARGET => 4,
            kind::CONSUMER_CURRENT | kind::SHARE_CURRENT | kind::STREAMS_CURRENT => 5,
            _ => 6,
        }
    }
}

/// A write whose result is not known, or that waits for an earlier one.
#[derive(Debug)]
struct PendingWrite {
    write: WriteId,
    keys: Vec<StateKey>,
    result: Option<Result<(), PersistError>>,
    /// Set when an earlier write failed: this one contains state that depends on it.
    builds_on_failed: bool,
    replies: Vec<(Token, Reply)>,
}

/// An answer that can be sent, or the error to send instead.
pub(crate) type ReleasedReply = (Token, Reply, Option<PersistError>);

/// The marked keys and the open writes of one group.
#[derive(Debug, Default)]
pub(crate) struct PendingRecords {
    marked: BTreeSet<StateKey>,
    open: VecDeque<PendingWrite>,
}

impl PendingRecords {
    /// Marks a record as changed, so that the next write has it.
    pub(crate) fn mark(&mut self, key: StateKey) {
        self.marked.insert(key);
    }

    /// Removes a mark; returns whether there was one.
    pub(crate) fn unmark(&mut self, key: &StateKey) -> bool {
        self.marked.remove(key)
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.marked.is_empty() && self.open.is_empty()
    }

    /// Whether no record is marked.
    pub(crate) fn is_clean(&self) -> bool {
        self.marked.is_empty()
    }

    /// Takes the marked keys, and creates their records with `value_of`: first the tombstones, then the
    /// others, each in an order in which no record refers to a missing one.
    pub(crate) fn take_records(
        &mut self,
        group: &str,
        value_of: impl Fn(&StateKey) -> Option<Bytes>,
    ) -> (Vec<StateKey>, Vec<GroupRecord>) {
        let keys: Vec<StateKey> = std::mem::take(&mut self.marked).into_iter().collect();
        let (mut gone, mut there) = (Vec::new(), Vec::new());
        for key in &keys {
            match value_of(key) {
                Some(value) => there.push((key, value)),
                None => gone.push(key),
            }
        }
        gone.sort_by_key(|key| std::cmp::Reverse(key.rank()));
        there.sort_by_key(|(key, _)| key.rank());
        let tombstones = gone.into_iter().map(|key| GroupRecord {
            key: key.encode(group),
            value: None,
        });
        let values = there.into_iter().map(|(key, value)| GroupRecord {
            key: key.encode(group),
            value: Some(value),
        });
        let records = tombstones.chain(values).collect();
        (keys, records)
    }

    /// Notes that the records of these keys are being written.
    pub(crate) fn wrote(&mut self, write: WriteId, keys: Vec<StateKey>) {
        self.open.push_back(PendingWrite {
            write,
            keys,
            result: None,
            builds_on_failed: false,
            replies: Vec::new(),
        });
    }

    /// Delays an answer until all open writes have ended; returns it if there are none.
    pub(crate) fn hold(&mut self, token: Token, reply: Reply) -> Option<Reply> {
        match self.open.back_mut() {
            Some(last) => {
                last.replies.push((token, reply));
                None
            }
            None => Some(reply),
        }
    }

    /// Handles the result of a write. Returns the answers that can be sent now.
    pub(crate) fn ended(
        &mut self,
        write: WriteId,
        result: Result<(), PersistError>,
    ) -> Vec<ReleasedReply> {
        let Some(at) = self.open.iter().position(|open| open.write == write) else {
            return Vec::new();
        };
        self.open[at].result = Some(result);
        if result.is_err() {
            let keys = std::mem::take(&mut self.open[at].keys);
            self.marked.extend(keys);
            for later in self.open.iter_mut().skip(at + 1) {
                later.builds_on_failed = true;
            }
        }
        self.release()
    }

    fn release(&mut self) -> Vec<ReleasedReply> {
        let mut released = Vec::new();
        while let Some(result) = self.open.front().and_then(|open| open.result) {
            let Some(open) = self.open.pop_front() else {
                break;
            };
            let error = match result {
                Err(error) => Some(error),
                Ok(()) if open.builds_on_failed => Some(PersistError::Unavailable),
                Ok(()) => None,
            };
            let replies = open.replies.into_iter();
            released.extend(replies.map(|(token, reply)| (token, reply, error)));
        }
        released
    }

    /// Takes all waiting answers, because the group is removed.
    pub(crate) fn abandon(&mut self) -> Vec<(Token, Reply)> {
        self.marked.clear();
        let open = std::mem::take(&mut self.open);
        open.into_iter().flat_map(|open| open.replies).collect()
    }
}
