//! The dead letters and the stored state of a queue, as the ledger has them, and the checks at the end of its work.

use std::collections::BTreeSet;
use std::sync::Arc;

use dlog_broker_coordinators::share::store::STATE_TOPIC;
use dlog_client::ClientError;
use dlog_share::codec::{RecordKey, SnapshotValue, UpdateValue, decode_key};
use dlog_share::{Delivered, DeliveryState, ShareKey, StateBatch};
use dlog_storage::record::Record;

use super::Queue;
use super::seen::{Seen, due_of};
use crate::clients::Shared;
use crate::clients::share_session::RecordId;
use crate::ledger::{Committed, Fate, Ledger};

/// The most records in a batch of the simulation. A window of whole batches may be that much larger.
const MAX_BATCH: i64 = 10;

fn records_of<'a>(ledger: &'a Ledger, name: &'a str) -> impl Iterator<Item = &'a Record> {
    let partitions = ledger
        .partitions()
        .filter(move |(_, topic, _)| topic.name == name);
    partitions.flat_map(|(.., known)| known.entries.values().map(|it| &it.record))
}

fn header<'a>(letter: &'a Record, name: &str) -> &'a str {
    let found = letter
        .headers
        .iter()
        .find(|it| it.key == format!("__dlq.errors.{name}"));
    let text = found.and_then(|it| str::from_utf8(it.value.as_deref()?).ok());
    text.expect("a dead letter has all headers")
}

/// The record that a letter is about.
fn source_of(letter: &Record) -> RecordId {
    let parsed = header(letter, "partition")
        .parse()
        .ok()
        .zip(header(letter, "offset").parse().ok());
    parsed.expect("a dead letter names its record")
}

/// The records that have a dead letter in this topic.
pub(super) fn dead_lettered(ledger: &Ledger, topic: &str) -> BTreeSet<RecordId> {
    records_of(ledger, topic).map(source_of).collect()
}

impl Queue {
    /// Whether each record that must still exist was accepted or has a letter.
    pub(super) async fn is_done(&self, shared: &Shared) -> Result<bool, ClientError> {
        let topic = shared.connect().await.refresh(self.topic, false).await?.id;
        let (ledger, seen) = (shared.ledger.lock(), self.seen(topic));
        let ends = [
            &seen.accepted,
            &seen.excused,
            &dead_lettered(&ledger, &self.target),
        ];
        let partitions = ledger.partitions().filter(|(id, ..)| id.topic == topic);
        let mut all = partitions.flat_map(|(id, _, known)| {
            self.required(known)
                .map(move |it| (id.partition, it.offset))
        });
        let open = all.find(|at| ends.iter().all(|end| !end.contains(at)));
        tracing::debug!(self.name, ?open, "the first record without an end");
        Ok(open.is_none())
    }

    /// Forgets the knowledge that a recovery makes wrong. `lost` is the ledger of the lost cluster.
    pub fn note_recovery(&self, lost: &Ledger) {
        let (lettered, mut lives) = (dead_lettered(lost, &self.target), self.seen.lock());
        for (id, ..) in lost
            .partitions()
            .filter(|(_, topic, _)| topic.name == self.topic)
        {
            lives.entry(id.topic).or_default();
        }
        for seen in lives.values_mut() {
            *seen = std::mem::take(seen).recovered(lettered.iter().copied());
        }
    }

    /// Checks the deliveries, the letters and the stored state. The members have ended.
    pub async fn check(self: Arc<Self>, shared: Arc<Shared>) {
        let (ledger, name) = (shared.ledger.lock(), self.name);
        let lettered = dead_lettered(&ledger, &self.target);
        for (id, _, known) in ledger
            .partitions()
            .filter(|(_, topic, _)| topic.name == self.topic)
        {
            let seen = self.seen(id.topic);
            for at in seen.delivered.keys().filter(|at| at.0 == id.partition) {
                assert!(
                    !self.is_left_out(known, at.1),
                    "{name} received {at:?} of an aborted transaction"
                );
            }
            let required = self.required(known).map(|it| (id.partition, it.offset));
            for at in
                required.filter(|at| seen.overtaken.contains(at) && !seen.excused.contains(at))
            {
                assert!(
                    lettered.contains(&at),
                    "{name} received a later record of its key before the end of {at:?}"
                );
            }
            if self.is_plain_topic && !ledger.is_recovered {
                records_of(&ledger, &self.target)
                    .filter(|letter| source_of(letter).0 == id.partition)
                    .for_each(|letter| {
                        assert_eq!(header(letter, "topic.id"), id.topic.to_string());
                        self.check_letter(letter, known, &seen);
                    });
                let key = ShareKey {
                    group: name.into(),
                    topic_id: id.topic,
                    partition: id.partition,
                };
                self.check_snapshots(&ledger, &key, known);
            }
        }
    }

    /// Whether an offset has a marker, or a record that the group must not get.
    fn is_left_out(&self, known: &Committed, offset: i64) -> bool {
        let is_aborted = self.settings.is_committed_only && known.fate(offset) == Fate::Aborted;
        is_aborted || known.entries.get(&offset).is_some_and(|it| it.is_marker())
    }

    fn check_letter(&self, letter: &Record, known: &Committed, seen: &Seen) {
        let (name, at) = (self.name, source_of(letter));
        assert!(
            !self.is_left_out(known, at.1),
            "{name} has a dead letter for {at:?}, which it must not get"
        );
        let Some(original) = known.entries.get(&at.1).map(|it| &it.record) else {
            return;
        };
        let expected = (self.settings.copies || self.settings.is_automatic).then_some(original);
        let content = |it: &Record| (it.key.clone(), it.value.clone());
        assert_eq!(
            content(letter),
            expected.map_or((None, None), content),
            "the dead letter of {name} for {at:?}"
        );
        let message = header(letter, "message");
        let is_right = if message.contains("rejected") {
            seen.rejected.contains(&at)
        } else if message.contains("delay") {
            due_of(original) == Some(None) && !self.settings.is_automatic
        } else {
            header(letter, "delivery.count") == self.settings.max_deliveries.to_string()
        };
        assert!(
            is_right,
            "{name} has a dead letter for {at:?} with a wrong cause: {message}"
        );
    }

    /// Checks that the window bounds each snapshot: only unfinished records separate its finished ranges.
    fn check_snapshots(&self, ledger: &Ledger, key: &ShareKey, known: &Committed) {
        let mut dead_letters = BTreeSet::new();
        for record in records_of(ledger, STATE_TOPIC) {
            let (Some(Ok(kind)), Some(value)) =
                (record.key.as_ref().map(|it| decode_key(it)), &record.value)
            else {
                continue;
            };
            let batches = match &kind {
                RecordKey::Snapshot(it) if it == key => {
                    SnapshotValue::decode(value).map(|it| it.batches)
                }
                RecordKey::Update(it) if it == key => {
                    UpdateValue::decode(value).map(|it| it.batches)
                }
                _ => continue,
            }
            .expect("the stored state is readable");
            let pending = batches
                .iter()
                .filter(|it| matches!(it.delivered.state, DeliveryState::Archiving(_)));
            dead_letters.extend(pending.flat_map(|it| it.first..=it.last));
            if matches!(kind, RecordKey::Update(_)) {
                continue;
            }
            let is_bounded = batches.len() as i64 <= 2 * (self.settings.window + MAX_BATCH);
            assert!(
                is_bounded,
                "a snapshot of {key} has {} batches",
                batches.len()
            );
            let gap = unstored_gap(&batches, &dead_letters, |it| self.is_left_out(known, it));
            if let Some(pair) = gap {
                panic!("a snapshot of {key} lacks the gap in {pair:?}");
            }
        }
    }
}

/// Finds two finished ranges that should be one, because no offset between them is ever delivered.
///
/// A gap beside a dead letter is legal. A new leader writes pending dead letters at once, before its scan has found the gaps in the
/// state that it has loaded. The scan stores those gaps later.
fn unstored_gap<'a>(
    batches: &'a [StateBatch],
    dead_letters: &BTreeSet<i64>,
    is_left_out: impl Fn(i64) -> bool,
) -> Option<&'a [StateBatch]> {
    batches.windows(2).find(|pair| {
        let (before, after) = (pair[0].last, pair[1].first);
        pair.iter().all(|it| it.delivered == Delivered::FINISHED)
            && !dead_letters.contains(&before)
            && !dead_letters.contains(&after)
            && (before + 1..after).all(&is_left_out)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_adjacent_dead_letter_or_an_unfinished_record_explains_a_gap() {
        let batches = [(0, 3), (6, 9)].map(|(first, last)| StateBatch {
            first,
            last,
            delivered: Delivered::FINISHED,
        });
        for (dead_letter, is_legal) in [(2, false), (3, true), (6, true), (7, false)] {
            let gap = unstored_gap(&batches, &BTreeSet::from([dead_letter]), |_| true);
            assert_eq!(gap.is_none(), is_legal, "dead letter at {dead_letter}");
        }
        assert!(unstored_gap(&batches, &BTreeSet::new(), |offset| offset != 5).is_none());
    }
}
