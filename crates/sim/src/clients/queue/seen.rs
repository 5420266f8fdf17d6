//! The deliveries and acknowledgements of a queue's members, and the checks of each delivery.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use dlog_storage::record::Record;
use uuid::Uuid;

use super::{DUE, Queue};
use crate::clients::Shared;
use crate::clients::share_session::{ACCEPT, Delivery, REJECT, RELEASE, RecordId};
use crate::ledger::{Committed, Fate};

/// The time at which a member sent a fetch, in Unix ms, and the node that got it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fetch {
    pub(super) sent_ms: i64,
    pub(super) node: i32,
}

/// The knowledge of all members about one life of the topic.
#[derive(Debug, Default)]
pub(super) struct Seen {
    /// The last fetch that got each record.
    pub(super) delivered: BTreeMap<RecordId, Fetch>,
    /// Records with a sent acceptance, which may have failed.
    pub(super) accepted: BTreeSet<RecordId>,
    /// Records that a member has rejected while it may have held them.
    pub(super) rejected: BTreeSet<RecordId>,
    /// Records that a lost cluster has delivered or given up. Their letters may be lost with its last seconds.
    pub(super) excused: BTreeSet<RecordId>,
    /// Records that no member had accepted when a later one of their key came. They must have a letter.
    pub(super) overtaken: BTreeSet<RecordId>,
    /// The time at which the acceptance or the rejection of a record was confirmed.
    ended_ms: BTreeMap<RecordId, i64>,
    /// The time at which a release was confirmed, and the earliest end of its backoff.
    retries_ms: BTreeMap<RecordId, (i64, i64)>,
    /// The delivered offsets of each key, each with the time of its first arrival.
    arrivals_ms: BTreeMap<(i32, Bytes), BTreeMap<i64, i64>>,
}

impl Seen {
    pub(super) fn note_sent(&mut self, kinds: &[(RecordId, i8)]) {
        let with = |wanted| kinds.iter().filter(move |it| it.1 == wanted).map(|it| it.0);
        self.accepted.extend(with(ACCEPT));
        self.rejected.extend(with(REJECT));
    }

    pub(super) fn note_confirmed(
        &mut self,
        delivery: &Delivery,
        kind: i8,
        (sent_ms, now_ms): (i64, i64),
        backoff_ms: i64,
    ) {
        if kind == RELEASE {
            let due_ms = sent_ms + (backoff_ms << (delivery.count - 1));
            self.retries_ms.insert(delivery.at, (now_ms, due_ms));
        } else {
            self.ended_ms.entry(delivery.at).or_insert(now_ms);
        }
    }

    /// Whether the same node has delivered a record again, to a fetch that was sent after this time.
    pub(super) fn is_taken_over(&self, at: RecordId, since: Fetch) -> bool {
        let last = self.delivered.get(&at);
        last.is_some_and(|last| last.node == since.node && last.sent_ms > since.sent_ms)
    }

    /// The knowledge that still holds after a recovery, whose state of the group is older.
    pub(super) fn recovered(self, letters: impl Iterator<Item = RecordId>) -> Self {
        let delivered = self.delivered.into_keys();
        Self {
            excused: delivered.chain(letters).collect(),
            accepted: self.accepted,
            rejected: self.rejected,
            ..Self::default()
        }
    }
}

/// The time in the delay header of a record; `Some(None)` if it is no time, or a distant one.
pub(super) fn due_of(record: &Record) -> Option<Option<i64>> {
    let header = record.headers.iter().find(|it| it.key == DUE)?;
    let due_ms = str::from_utf8(header.value.as_deref()?).ok()?.parse().ok();
    Some(due_ms.filter(|ms| *ms < i64::MAX))
}

impl Queue {
    /// Checks and notes the answer to a fetch.
    pub(super) fn check_deliveries(
        &self,
        shared: &Shared,
        topic: Uuid,
        fetch: Fetch,
        got: &[Delivery],
    ) {
        let (ledger, mut seen) = (shared.ledger.lock(), self.seen(topic));
        let (name, now_ms, (behind_ms, ahead_ms)) =
            (self.name, ledger.now_ms, ledger.clock_errors_ms);
        for Delivery { at, record, count } in got {
            let has_ended = seen.ended_ms.get(at).is_some_and(|ms| *ms < fetch.sent_ms);
            let Some(record) = record else {
                let is_decoded = self.settings.is_ordered || self.settings.has_delays;
                assert!(
                    self.settings.changes || !is_decoded,
                    "{name} acquired {at:?} without a record"
                );
                continue;
            };
            assert!(!has_ended, "{name} finished {at:?}, and received it again");
            assert!(
                *count as u64 <= self.settings.max_deliveries,
                "{name} received {at:?} {count} times"
            );
            seen.delivered.insert(*at, fetch);
            let known = ledger.partition((topic, at.0).into());
            if let Some(entry) = known.and_then(|it| it.entries.get(&at.1)) {
                assert_eq!(
                    record, &entry.record,
                    "{name} received another record than the committed one"
                );
            }
            if self.settings.changes {
                continue;
            }
            if let Some(due_ms) = due_of(record).filter(|_| self.settings.has_delays) {
                let is_due =
                    due_ms.map_or(self.settings.is_automatic, |ms| now_ms + ahead_ms >= ms);
                assert!(
                    is_due,
                    "{name} received {at:?} at {now_ms}, before its delay to {due_ms:?}"
                );
            }
            if let Some((_, due_ms)) = seen.retries_ms.get(at).filter(|it| it.0 < fetch.sent_ms) {
                let is_due = now_ms + ahead_ms - behind_ms >= *due_ms;
                assert!(
                    is_due,
                    "{name} received {at:?} at {now_ms}, before its backoff to {due_ms}"
                );
            }
            if let Some(key) = record.key.as_ref().filter(|_| self.settings.is_ordered) {
                let arrivals = seen.arrivals_ms.entry((at.0, key.clone())).or_default();
                let later = arrivals.range(at.1 + 1..).find(|it| *it.1 < fetch.sent_ms);
                assert!(
                    later.is_none(),
                    "{name} received {at:?} after {later:?} of the same key"
                );
                arrivals.entry(at.1).or_insert(now_ms);
                let earlier = known.into_iter().flat_map(|it| self.earlier(it, key, at.1));
                let open = Vec::from_iter(
                    earlier
                        .map(|it| (at.0, it))
                        .filter(|it| !seen.accepted.contains(it)),
                );
                seen.overtaken.extend(open);
            }
        }
    }

    /// The records of a key before an offset that the group must finish.
    fn earlier(&self, known: &Committed, key: &Bytes, before: i64) -> impl Iterator<Item = i64> {
        let earlier = self
            .required(known)
            .take_while(move |it| it.offset < before);
        earlier
            .filter(move |it| it.key.as_ref() == Some(key))
            .map(|it| it.offset)
    }

    /// The records of a partition that the group must finish.
    pub(super) fn required<'a>(&self, known: &'a Committed) -> impl Iterator<Item = &'a Record> {
        let all = known.required(known.unseen_before).map(|it| &it.record);
        all.filter(|it| {
            !self.settings.is_committed_only || known.fate(it.offset) == Fate::Committed
        })
    }
}
