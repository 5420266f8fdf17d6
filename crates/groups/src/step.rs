//! The context of one step of a group (a request, a result, or a tick): settings, time, effects, and the
//! open writes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use crate::api::{
    Effect, GroupRecord, JoinRefused, Producer, Reply, Time, Token, TopicResult, TransactionMarker,
    WriteId,
};
use crate::classic::MemberUpdate;
use crate::config::GroupConfig;
use crate::error::GroupError;
use crate::modern::TopicCatalog;
use crate::offsets::CommittedOffset;

/// The context of one step.
pub(crate) struct Step<'a> {
    pub(crate) config: &'a GroupConfig,
    pub(crate) topics: &'a dyn TopicCatalog,
    pub(crate) time: Time,
    pub(crate) writes: &'a mut Writes,
    pub(crate) out: &'a mut Vec<Effect>,
}

impl Step<'_> {
    pub(crate) fn reply(&mut self, token: Token, reply: Reply) {
        self.out.push(Effect::Reply { token, reply });
    }

    pub(crate) fn refuse_join(&mut self, token: Token, error: GroupError, member_id: &str) {
        let member_id = member_id.to_owned();
        self.reply(token, Reply::Join(Err(JoinRefused { error, member_id })));
    }

    pub(crate) fn persist(
        &mut self,
        group: &Arc<str>,
        records: Vec<GroupRecord>,
        purpose: Purpose,
    ) -> WriteId {
        let write = self.writes.open(group, purpose);
        self.out.push(Effect::Persist { write, records });
        write
    }
}

impl Step<'_> {
    pub(crate) fn persist_in_transaction(
        &mut self,
        group: &Arc<str>,
        producer: Producer,
        records: Vec<GroupRecord>,
        purpose: Purpose,
    ) {
        let write = self.writes.open(group, purpose);
        self.out.push(Effect::PersistInTransaction {
            write,
            producer,
            records,
        });
    }

    pub(crate) fn persist_marker(&mut self, marker: TransactionMarker, token: Token) {
        // A transaction marker concerns all groups of the partition, so it has no group id.
        let write = self
            .writes
            .open(&"".into(), Purpose::EndTransaction { marker, token });
        self.out.push(Effect::PersistMarker { write, marker });
    }
}

/// Writes whose result the shell has not reported yet.
#[derive(Debug, Default)]
pub(crate) struct Writes {
    last: u64,
    open: BTreeMap<WriteId, OpenWrite>,
}

/// A write, and what to do when it ends.
#[derive(Debug)]
pub(crate) struct OpenWrite {
    pub(crate) group: Arc<str>,
    pub(crate) purpose: Purpose,
    /// Set when the group was deleted after this write. A new group of the same name must not be changed by
    /// it.
    pub(crate) orphaned: bool,
}

/// The purpose of a write, with the data to handle its result.
#[derive(Debug)]
pub(crate) enum Purpose {
    /// The leader's assignments take effect.
    Assign {
        generation: i32,
        assignments: BTreeMap<Arc<str>, Bytes>,
    },
    /// The group became empty. No request waits for this write.
    Empty,
    /// A static member came back under a new id.
    ReplaceStatic(Box<StaticReplacement>),
    /// Offset commits, or deletions if `None`.
    Offsets {
        changes: Vec<OffsetChange>,
        then: OffsetsThen,
    },
    /// Offsets of an open transaction.
    TransactionalOffsets {
        producer_id: i64,
        changes: Vec<OffsetChange>,
        then: OffsetsThen,
        /// Set when the transaction's marker was reported before this write: whether it committed.
        committed: Option<bool>,
    },
    /// A transaction ends.
    EndTransaction {
        marker: TransactionMarker,
        token: Token,
    },
    /// The group is deleted.
    Delete { token: Option<Token> },
    /// State of a group with member epochs; see [`crate::modern::PendingRecords`].
    State,
}

/// Which request a change of offsets answers.
#[derive(Debug)]
pub(crate) enum OffsetsThen {
    Commit {
        token: Token,
        results: Vec<TopicResult>,
    },
    Delete {
        token: Token,
        results: Vec<TopicResult>,
    },
    Nobody,
}

/// The data to finish, or to undo, the replacement of a static member.
#[derive(Debug)]
pub(crate) struct StaticReplacement {
    pub(crate) token: Token,
    pub(crate) old_member_id: Arc<str>,
    pub(crate) new_member_id: Arc<str>,
    pub(crate) old_leader: Arc<str>,
    pub(crate) generation: i32,
    pub(crate) before: MemberUpdate,
    pub(crate) supports_skipping_assignment: bool,
}

/// A change of one committed offset.
#[derive(Debug)]
pub(crate) struct OffsetChange {
    pub(crate) topic: Arc<str>,
    pub(crate) partition: i32,
    pub(crate) value: Option<CommittedOffset>,
    /// A later commit of the partition is in effect already, so this one must not replace it. A deletion
    /// still removes earlier commits of open transactions.
    pub(crate) superseded: bool,
}

impl OffsetChange {
    pub(crate) fn set(topic: Arc<str>, partition: i32, offset: CommittedOffset) -> Self {
        Self {
            topic,
            partition,
            value: Some(offset),
            superseded: false,
        }
    }

    pub(crate) fn delete(topic: Arc<str>, partition: i32) -> Self {
        Self {
            topic,
            partition,
            value: None,
            superseded: false,
        }
    }
}

impl Writes {
    fn open(&mut self, group: &Arc<str>, purpose: Purpose) -> WriteId {
        self.last += 1;
        let write = WriteId(self.last);
        self.open.insert(
            write,
            OpenWrite {
                group: group.clone(),
                purpose,
                orphaned: false,
            },
        );
        write
    }

    /// The id for the next record that is loaded from the log.
    pub(crate) fn found_next(&mut self) -> WriteId {
        self.last += 1;
        WriteId(self.last)
    }

    /// An id behind all writes so far, and before all later ones.
    pub(crate) fn behind_all(&self) -> WriteId {
        WriteId(self.last.saturating_add(1))
    }

    pub(crate) fn close(&mut self, write: WriteId) -> Option<OpenWrite> {
        self.open.remove(&write)
    }

    pub(crate) fn take_all(&mut self) -> BTreeMap<WriteId, OpenWrite> {
        std::mem::take(&mut self.open)
    }

    /// Called when `write` takes effect for these partitions. Results may be reported in any order, but the
    /// last record in the log wins. So earlier open writes for the same partitions must not be applied any
    /// more.
    pub(crate) fn supersede(&mut self, write: WriteId, group: &str, keys: &[OffsetChange]) {
        let mut covered: Option<BTreeMap<(&str, i32), bool>> = None;
        for (_, earlier) in self.open.range_mut(..write) {
            if &*earlier.group != group {
                continue;
            }
            let covered = covered.get_or_insert_with(|| {
                let mut is_deletion = BTreeMap::new();
                for key in keys {
                    is_deletion.insert((&*key.topic, key.partition), key.value.is_none());
                }
                is_deletion
            });
            let by =
                |change: &OffsetChange| covered.get(&(&*change.topic, change.partition)).copied();
            match &mut earlier.purpose {
                Purpose::Offsets { changes, .. } => {
                    changes.retain(|change| change.value.is_none() || by(change).is_none());
                    let superseded = changes.iter_mut().filter(|change| by(change).is_some());
                    superseded.for_each(|change| change.superseded = true);
                }
                Purpose::TransactionalOffsets { changes, .. } => {
                    // After a deletion the transactional offset is dropped. After a commit it stays
                    // pending, because it makes the partition unstable until its transaction ends.
                    changes.retain(|change| by(change) != Some(true));
                    let superseded = changes.iter_mut().filter(|change| by(change).is_some());
                    superseded.for_each(|change| change.superseded = true);
                }
                _ => {}
            }
        }
    }

    /// Called when the marker of `write` is durable: tells earlier open writes of the same transaction how
    /// it ended.
    pub(crate) fn end_transaction(&mut self, write: WriteId, producer_id: i64, ends: bool) {
        // Writes before an earlier marker belong to an earlier transaction.
        let begin = self.open_marker(write, producer_id);
        let begin = begin.unwrap_or(WriteId(0));
        for (_, earlier) in self.open.range_mut(begin..write) {
            if let Purpose::TransactionalOffsets {
                producer_id: producer,
                committed,
                ..
            } = &mut earlier.purpose
                && *producer == producer_id
            {
                committed.get_or_insert(ends);
            }
        }
    }

    /// The producer's last marker before `write` that is still open.
    pub(crate) fn open_marker(&self, write: WriteId, producer_id: i64) -> Option<WriteId> {
        let ends = |open: &OpenWrite| match &open.purpose {
            Purpose::EndTransaction { marker, .. } => marker.producer.id == producer_id,
            _ => false,
        };
        let mut earlier = self.open.range(..write).rev();
        earlier
            .find(|(_, open)| ends(open))
            .map(|(&write, _)| write)
    }

    /// Called when the deletion of `group` is durable. Earlier writes then only answer their requests.
    pub(crate) fn orphan(&mut self, write: WriteId, group: &str) {
        for (_, earlier) in self.open.range_mut(..write) {
            earlier.orphaned |= &*earlier.group == group;
        }
    }

    /// Whether an open write commits an offset for this partition in an open transaction.
    pub(crate) fn is_in_transaction(&self, group: &str, topic: &str, partition: i32) -> bool {
        self.open.values().any(|write| match &write.purpose {
            Purpose::TransactionalOffsets {
                changes, committed, ..
            } => {
                committed.is_none()
                    && !write.orphaned
                    && &*write.group == group
                    && changes
                        .iter()
                        .any(|change| *change.topic == *topic && change.partition == partition)
            }
            _ => false,
        })
    }

    /// Groups and partitions of `topic` that an open write commits or deletes.
    pub(crate) fn open_of_topic(&self, topic: &str) -> BTreeSet<(Arc<str>, i32)> {
        let mut found = BTreeSet::new();
        for write in self.open.values() {
            let (Purpose::Offsets { changes, .. } | Purpose::TransactionalOffsets { changes, .. }) =
                &write.purpose
            else {
                continue;
            };
            let of_topic = changes.iter().filter(|change| *change.topic == *topic);
            found.extend(of_topic.map(|change| (write.group.clone(), change.partition)));
        }
        found
    }

    /// Partitions of `group` that an open write commits or deletes.
    pub(crate) fn open_offsets<'a>(
        &'a self,
        group: &'a str,
    ) -> impl Iterator<Item = (&'a Arc<str>, i32)> {
        self.open
            .values()
            .filter(move |write| &*write.group == group)
            .flat_map(|write| {
                let changes = match &write.purpose {
                    Purpose::Offsets { changes, .. }
                    | Purpose::TransactionalOffsets { changes, .. } => changes.as_slice(),
                    _ => &[],
                };
                changes
                    .iter()
                    .map(|change| (&change.topic, change.partition))
            })
    }
}
