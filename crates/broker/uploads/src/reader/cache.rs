//! The blocks, indexes and manifests that are in memory or being downloaded. Times are those of the monotonic clock.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::task::Poll;

use dlog_broker_node::partitions::PartitionKey;
use dlog_remote::{Manifest, SegmentIndex, SegmentName};
use kafka_protocol::ResponseError;
use tokio::sync::OwnedSemaphorePermit;

use super::block::Block;

/// A value that is in memory, is being downloaded, or cannot be read.
pub(super) type Loaded<T> = Poll<Result<T, ResponseError>>;

/// Time after which the reader of a value has probably gone, in ms. The value may then make room for others.
const IDLE_MS: i64 = 3_000;

/// Time after which an unused value is dropped, in ms.
const EXPIRY_MS: i64 = 30_000;

/// Time for which a failure is reported, in ms. The next read after it tries again.
const FAILURE_MS: i64 = 1_000;

/// The name of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key(pub(super) PartitionKey, pub(super) Part);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    Manifest,
    Index(SegmentName),
    /// The block from one offset to another.
    Block(SegmentName, i64, i64),
}

#[derive(Clone, Debug)]
pub(super) enum Value {
    Manifest(Arc<Manifest>),
    /// With its room in the budget.
    Index(Arc<SegmentIndex>, Arc<OwnedSemaphorePermit>),
    Block(Arc<Block>),
}

/// The reason for a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Urgency {
    /// A client waits for the value.
    Now,
    /// A client will probably want it next.
    Ahead,
}

/// The use of a value. Those that come first make room first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Use {
    /// A reader has got the end of the block.
    Passed,
    /// No reader has asked for it for a while.
    Idle,
    Ahead,
    Wanted,
}

#[derive(Debug)]
struct Entry {
    state: Loaded<Value>,
    used: Use,
    /// The time of the last request, or of the failure.
    at_ms: i64,
}

impl From<Urgency> for Use {
    fn from(urgency: Urgency) -> Self {
        match urgency {
            Urgency::Now => Self::Wanted,
            Urgency::Ahead => Self::Ahead,
        }
    }
}

impl Entry {
    /// Notes a request, and returns the state. `None` after a failure that is no longer reported.
    fn request(&mut self, urgency: Urgency, now_ms: i64) -> Option<Loaded<Value>> {
        if !matches!(self.state, Poll::Ready(Err(_))) {
            (self.used, self.at_ms) = (self.used.max(urgency.into()), now_ms);
        }
        (now_ms - self.at_ms < FAILURE_MS).then(|| self.state.clone())
    }

    fn index_bytes(&self) -> usize {
        match &self.state {
            Poll::Ready(Ok(Value::Index(_, room))) => room.num_permits(),
            _ => 0,
        }
    }
}

/// See the module's documentation.
#[derive(Debug, Default)]
pub(super) struct Cache {
    entries: BTreeMap<Key, Entry>,
    /// The partitions that are read, each with the time of its last read and the bytes that it has sent.
    readers: BTreeMap<PartitionKey, (i64, u64)>,
    /// Whether a task calls [`Cache::expire`].
    is_watched: bool,
}

impl Cache {
    /// The state of a value. `None` if the caller must download it, and then call [`Cache::finish`].
    pub(super) fn request(
        &mut self,
        key: Key,
        urgency: Urgency,
        now_ms: i64,
    ) -> Option<Loaded<Value>> {
        let known = self.entries.get_mut(&key);
        let state = known.and_then(|entry| entry.request(urgency, now_ms));
        if state.is_none() {
            let entry = Entry {
                state: Poll::Pending,
                used: urgency.into(),
                at_ms: now_ms,
            };
            self.entries.insert(key, entry);
        }
        state
    }

    /// Requests a known block of a segment that covers an offset. Returns its offsets and its state.
    pub(super) fn block_with(
        &mut self,
        (partition, name, offset): (PartitionKey, SegmentName, i64),
        urgency: Urgency,
        now_ms: i64,
    ) -> Option<(Range<i64>, Loaded<Value>)> {
        let key = |start, end| Key(partition, Part::Block(name, start, end));
        let mut earlier = (self.entries).range_mut(key(i64::MIN, 0)..=key(offset, i64::MAX));
        earlier.find_map(|(key, entry)| match key.1 {
            Part::Block(_, start, end) if offset < end => {
                Some((start..end, entry.request(urgency, now_ms)?))
            }
            _ => None,
        })
    }

    /// Whether a client waits for a value.
    pub(super) fn is_wanted(&self, key: &Key) -> bool {
        self.entries
            .get(key)
            .is_some_and(|it| it.used == Use::Wanted)
    }

    /// Ends a download. `None` if it was given up.
    pub(super) fn finish(
        &mut self,
        key: &Key,
        result: Option<Result<Value, ResponseError>>,
        now_ms: i64,
    ) {
        match (self.entries.get_mut(key), result) {
            (Some(entry), Some(result)) => {
                (entry.state, entry.at_ms) = (Poll::Ready(result), now_ms);
            }
            _ => drop(self.entries.remove(key)),
        }
    }

    pub(super) fn forget_failures(&mut self) {
        self.entries
            .retain(|_, it| !matches!(it.state, Poll::Ready(Err(_))));
    }

    /// Notes a read. Returns the number of partitions that are read, and the bytes that this one has sent.
    pub(super) fn note_reader(&mut self, partition: PartitionKey, now_ms: i64) -> (usize, u64) {
        let reader = self.readers.entry(partition).or_default();
        reader.0 = now_ms;
        let sent_bytes = reader.1;
        (self.readers.len(), sent_bytes)
    }

    /// Notes that a client gets bytes of a block.
    pub(super) fn note_sent(&mut self, key: &Key, bytes: usize, is_passed: bool) {
        if let Some((_, sent_bytes)) = self.readers.get_mut(&key.0) {
            *sent_bytes += bytes as u64;
        }
        if let Some(entry) = self.entries.get_mut(key).filter(|_| is_passed) {
            entry.used = Use::Passed;
        }
    }

    /// Drops the value that is needed least, for a download of this urgency. Returns `false` if all are needed more. Wanted indexes
    /// stay while they take at most `kept_bytes`.
    pub(super) fn make_room(&mut self, urgency: Urgency, kept_bytes: usize, now_ms: i64) -> bool {
        let most = match urgency {
            Urgency::Now => Use::Ahead,
            Urgency::Ahead => Use::Idle,
        };
        let loaded = self.entries.iter();
        let loaded = loaded.filter(|(_, it)| matches!(it.state, Poll::Ready(Ok(_))));
        let ranked = loaded.map(|(key, entry)| match now_ms - entry.at_ms >= IDLE_MS {
            true => (entry.used.min(Use::Idle), entry.at_ms, *key),
            false => (entry.used, entry.at_ms, *key),
        });
        // Wanted indexes alone could fill the budget. A download of a block keeps its own.
        let index_bytes = || self.entries.values().map(Entry::index_bytes).sum::<usize>();
        let takes_indexes = urgency == Urgency::Now && index_bytes() > kept_bytes;
        let is_last_resort = |key: &Key| takes_indexes && matches!(key.1, Part::Index(_));
        let least = ranked
            .filter(|(used, _, key)| *used <= most || is_last_resort(key))
            .min();
        least.is_some_and(|(.., key)| self.entries.remove(&key).is_some())
    }

    /// Returns `true` if the caller must call [`Cache::expire`] from now on.
    pub(super) fn begin_watching(&mut self) -> bool {
        !std::mem::replace(&mut self.is_watched, true)
    }

    /// Drops old values and readers. Returns `false` when nothing is left, so that the calls end.
    pub(super) fn expire(&mut self, now_ms: i64) -> bool {
        self.entries
            .retain(|_, it| it.state.is_pending() || now_ms - it.at_ms < EXPIRY_MS);
        self.readers
            .retain(|_, (at_ms, _)| now_ms - *at_ms < IDLE_MS);
        self.is_watched = !self.entries.is_empty() || !self.readers.is_empty();
        self.is_watched
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn key(index: i32) -> Key {
        Key((Uuid::nil(), index), Part::Manifest)
    }

    fn load(cache: &mut Cache, index: i32, urgency: Urgency, now_ms: i64) {
        assert!(cache.request(key(index), urgency, now_ms).is_none());
        cache.finish(
            &key(index),
            Some(Ok(Value::Manifest(Arc::default()))),
            now_ms,
        );
    }

    #[test]
    fn a_value_that_a_client_waits_for_makes_no_room() {
        let mut cache = Cache::default();
        load(&mut cache, 0, Urgency::Now, 0);
        for (index, urgency) in [(1, Urgency::Now), (2, Urgency::Ahead), (3, Urgency::Now)] {
            load(&mut cache, index, urgency, IDLE_MS);
        }
        cache.note_sent(&key(3), 1, true);
        let mut left_after = |urgency| {
            cache.make_room(urgency, 0, IDLE_MS);
            cache.entries.keys().map(|it| it.0.1).collect::<Vec<_>>()
        };
        assert_eq!(left_after(Urgency::Ahead), [0, 1, 2]);
        assert_eq!(left_after(Urgency::Ahead), [1, 2]);
        assert_eq!(left_after(Urgency::Ahead), [1, 2]);
        assert_eq!(left_after(Urgency::Now), [1]);
        assert_eq!(left_after(Urgency::Now), [1]);
    }

    #[test]
    fn a_failure_is_reported_for_a_while_and_then_tried_again() {
        let mut cache = Cache::default();
        assert!(cache.request(key(0), Urgency::Now, 0).is_none());
        assert!(matches!(
            cache.request(key(0), Urgency::Now, 1),
            Some(Poll::Pending)
        ));
        assert!(cache.expire(i64::MAX));
        cache.finish(&key(0), Some(Err(ResponseError::KafkaStorageError)), 5);
        let reported = cache.request(key(0), Urgency::Now, 4 + FAILURE_MS);
        assert!(matches!(reported, Some(Poll::Ready(Err(_)))));
        assert!(
            cache
                .request(key(0), Urgency::Now, 5 + FAILURE_MS)
                .is_none()
        );
    }
}
