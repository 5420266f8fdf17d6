//! Makes the letters of one request.

use std::sync::Arc;

use dlog_broker_cluster::plan::Author;
use dlog_metadata::configs::topic::takes_dead_letters;
use dlog_metadata::record::KEPT_JOBS_VERSION;
use dlog_security::acl::{Operation, Resource};
use dlog_security::{AccessMode, decide};
use dlog_share::{Cause, Letters, Reading};

use super::letter::{Failure, Letter, is_cycle, path_of};
use super::originals::{Original, Originals};
use crate::share::SharePart;
use crate::share::settings::{DeadLetterTarget, QueueSettings};
use crate::state::CoordinatorState;

/// The most letters in one request.
const MAX_LETTERS: usize = 1_000;

/// The size limit of a batch with more than one letter.
const MAX_BATCH_BYTES: usize = 1 << 20;

/// The most bytes that one round decodes, besides its first batch.
const MAX_DECODED_BYTES: usize = 16 << 20;

/// A longer range without readable records gets one letter. The header of a small batch can claim two billion records.
const MAX_UNREAD_OFFSETS: i64 = 100_000;

/// Offsets that are finished when their letter is written. Offsets without a record have none.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) first: i64,
    pub(super) last: i64,
    pub(super) letter: Option<Letter>,
}

/// The rules for the letters of one share-partition.
struct Round<'a> {
    part: &'a SharePart,
    originals: Originals<'a>,
    target: &'a str,
    copies: bool,
    /// Whether the records may be letters themselves.
    follows_paths: bool,
    /// Whether the window has only offsets at which a scan has found a record.
    knows_records: bool,
    max_bytes: usize,
}

/// Returns the oldest entries that fit into a batch of `max_bytes`. This waits for the disk.
pub(super) fn next(
    state: &Arc<CoordinatorState>,
    part: &Arc<SharePart>,
    settings: &QueueSettings,
    max_bytes: usize,
) -> Result<Vec<Entry>, String> {
    let topic = &part.partition().topic;
    let ranges = part.step(state, |core, _| {
        Vec::from_iter(core.letters().take(MAX_LETTERS))
    });
    let target = settings.target_for(topic, part.partition().topic_id);
    let (Some(target), Some(ranges)) = (target, ranges) else {
        return Ok(Vec::new());
    };
    let mut round = Round {
        part,
        originals: Originals::new(state, part, settings.is_committed_only),
        target: &target.topic,
        copies: target.copies && may_copy(state, &target, topic),
        follows_paths: state
            .image()
            .topic(topic)
            .is_some_and(|it| takes_dead_letters(&it.configs)),
        knows_records: settings.reading() != Reading::Batches,
        max_bytes,
    };
    let (mut entries, mut bytes) = (Vec::new(), 0);
    for mut range in ranges {
        while range.first <= range.last {
            let is_full =
                entries.len() >= MAX_LETTERS || round.originals.decoded_bytes > MAX_DECODED_BYTES;
            let entry = match round.entry(range) {
                Ok(Some(entry)) if !is_full => entry,
                Err(reason) if entries.is_empty() => return Err(reason),
                _ => return Ok(entries),
            };
            bytes += entry.letter.as_ref().map_or(0, Letter::size_bytes);
            if bytes > max_bytes.min(MAX_BATCH_BYTES) && !entries.is_empty() {
                return Ok(entries);
            }
            range.first = entry.last + 1;
            entries.push(entry);
        }
    }
    Ok(entries)
}

/// Whether copies of a topic's records reveal nothing: the author of the dead-letter topic may read them, or all nodes apply the
/// ACLs of the source to its automatic dead-letter topic.
fn may_copy(state: &CoordinatorState, target: &DeadLetterTarget, topic: &str) -> bool {
    let (image, settings) = (state.image(), state.settings());
    let (security, on) = (image.security(), Resource::topic(topic));
    let Some(Author(author)) = &target.author else {
        return security.mode == AccessMode::Off
            || image.readers_below(KEPT_JOBS_VERSION).is_empty();
    };
    security.mode != AccessMode::On
        || decide(
            &security.acls,
            &settings.access,
            author,
            Operation::Read,
            on,
        )
        .is_allowed()
}

impl Round<'_> {
    /// The entry for the first offset of a range; `None` while its record is downloaded.
    fn entry(&mut self, range: Letters) -> Result<Option<Entry>, String> {
        let (first, partition) = (range.first, self.part.partition());
        let reason = self
            .part
            .reject_reasons
            .lock()
            .get(first)
            .map(str::to_owned);
        let failure = Failure {
            group: &self.part.key().group,
            topic: &partition.topic,
            topic_id: partition.topic_id,
            partition: partition.index,
            offset: first,
            timestamp_ms: None,
            deliveries: range.deliveries,
            cause: range.cause,
            reason: reason.as_deref().filter(|_| range.cause == Cause::Rejected),
        };
        // In a whole batch, gaps and markers also reach the delivery limit.
        let had_record = self.knows_records || range.cause != Cause::DeliveryLimit;
        let is_short = range.last - first < MAX_UNREAD_OFFSETS;
        let needs_record = !had_record || !is_short || self.copies || self.follows_paths;
        let original = match self.originals.at(first) {
            Ok(None) | Err(_) if !needs_record => Some(Original::Unknown(first)),
            read => read.map_err(|it| format!("offset {first} cannot be read: {}", it.error))?,
        };
        let entry = |last: i64, letter| Entry {
            first,
            last: last.clamp(first, range.last),
            letter,
        };
        Ok(original.map(|original| match original {
            Original::Record(record) => {
                let path = Vec::from_iter(self.follows_paths.then(|| path_of(&record))).concat();
                let failure = Failure {
                    timestamp_ms: Some(record.timestamp_ms),
                    ..failure
                };
                let mut letter = Letter::new(failure, &path);
                if self.copies {
                    letter.copy(record, self.max_bytes);
                }
                entry(first, (!is_cycle(&path, self.target)).then_some(letter))
            }
            Original::Skipped(last) => entry(last, None),
            Original::Missing(last) if !had_record => entry(last, None),
            Original::Missing(last) | Original::Unknown(last) => entry(
                if is_short { first } else { last },
                Some(Letter::new(failure, &[])),
            ),
        }))
    }
}

/// Changes the entries of a batch whose content was refused. `named` has the indexes of the letters at fault, if the answer has them.
/// Returns the number of entries for the next attempt; `None` if even one letter without a copy is refused.
pub(super) fn after_refusal(entries: &mut [Entry], named: &[usize]) -> Option<usize> {
    let count = entries.len();
    let letters = entries
        .iter_mut()
        .filter_map(|it| it.letter.as_mut())
        .enumerate();
    let at_fault = letters.filter(|(index, _)| count == 1 || named.contains(index));
    let dropped = at_fault
        .map(|(_, letter)| letter.shrink())
        .filter(|had| *had);
    if dropped.count() > 0 {
        return Some(count);
    }
    (count > 1).then_some(count / 2)
}
