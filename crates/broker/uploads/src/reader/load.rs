//! Downloads blocks, indexes and manifests into the cache.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use dlog_backup::Error;
use dlog_broker_node::NodeState;
use dlog_broker_node::partitions::Partition;
use dlog_env::task::boxed;
use dlog_remote::{Manifest, PartitionId, Released, RemoteSegment, SegmentIndex};
use kafka_protocol::ResponseError;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::block::Block;
use super::cache::{Key, Loaded, Part, Urgency, Value};
use super::{Reader, Source};
use crate::led::Led;

/// An index takes about so many times the size of its compressed footer.
const INDEX_BYTES_PER_FOOTER_BYTE: u64 = 4;

/// Time between two looks for values that can make room.
const ROOM_INTERVAL: Duration = Duration::from_millis(5);

/// Time between two looks for old values.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);

/// The offsets of a block, and its state.
type Requested = (Range<i64>, Loaded<Arc<Block>>);

/// The content of a download.
enum Job {
    Manifest,
    Index(Object),
    Block(Object, Arc<SegmentIndex>, Range<usize>, Range<i64>),
}

/// A listed segment with the name of its object.
struct Object {
    name: String,
    segment: RemoteSegment,
}

/// Downloaded bytes with their room in the budget.
struct Counted {
    bytes: Bytes,
    _room: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// A download that is under way.
struct Download {
    reader: Arc<Reader>,
    partition: Arc<Partition>,
    led: Option<Arc<Led>>,
    key: Key,
}

impl Source<'_> {
    /// The manifest of the leader. A new leader may not have compared it yet, and then it is only read.
    pub(super) fn manifest(&self) -> Loaded<Arc<Manifest>> {
        if let Some(manifest) = self.led.as_ref().and_then(|led| led.manifest()) {
            return Poll::Ready(Ok(manifest));
        }
        let key = Key(self.partition.key(), Part::Manifest);
        Poll::Ready(
            match ready!(self.request(key, Urgency::Now, || Job::Manifest))? {
                Value::Manifest(manifest) => Ok(manifest),
                _ => Err(ResponseError::UnknownServerError),
            },
        )
    }

    pub(super) fn index(
        &self,
        released: Released<'_>,
        urgency: Urgency,
    ) -> Loaded<Arc<SegmentIndex>> {
        let key = Key(self.partition.key(), Part::Index(released.segment.name));
        let job = || Job::Index(self.object(released));
        Poll::Ready(match ready!(self.request(key, urgency, job))? {
            Value::Index(index, _) => Ok(index),
            _ => Err(ResponseError::UnknownServerError),
        })
    }

    /// The block with an offset. `None` if the segment has no batches from there on.
    pub(super) fn block_at(
        &self,
        released: Released<'_>,
        offset: i64,
        block_bytes: u64,
        urgency: Urgency,
    ) -> Loaded<Option<Arc<Block>>> {
        match ready!(self.request_block(released, offset, block_bytes, urgency))? {
            Some((_, block)) => block.map_ok(Some),
            None => Poll::Ready(Ok(None)),
        }
    }

    /// As [`Self::block_at`], and returns the offsets of the block as soon as they are known.
    pub(super) fn request_block(
        &self,
        released: Released<'_>,
        offset: i64,
        block_bytes: u64,
        urgency: Urgency,
    ) -> Loaded<Option<Requested>> {
        if released.release.is_forgotten {
            return Poll::Ready(Ok(None));
        }
        let (segment, reader) = (released.segment, &self.reader);
        // A block needs no index from the cache. The download of that could wait for the room that the block has.
        let place = (self.partition.key(), segment.name, offset);
        let known = (reader.cache.lock()).block_with(place, urgency, reader.node.monotonic_ms());
        if let Some((offsets, state)) = known {
            return Poll::Ready(Ok(Some((offsets, state.map(into_block)))));
        }
        let index = ready!(self.index(released, urgency))?;
        let (first, end) = (index.chunk_at(offset), self.end_of(released));
        let chunks = index.block_from(first, block_bytes, end);
        let Some(last) = index.chunks.get(chunks.clone()).and_then(<[_]>::last) else {
            return Poll::Ready(Ok(None));
        };
        let before = index.chunks.get(first.wrapping_sub(1));
        let offsets =
            before.map_or(segment.name.base_offset, |it| it.end_offset)..last.end_offset.min(end);
        let job = || {
            Job::Block(
                self.object(released),
                index.clone(),
                chunks,
                offsets.clone(),
            )
        };
        let block = self.request(self.key(released, &offsets), urgency, job);
        Poll::Ready(Ok(Some((offsets, block.map(into_block)))))
    }

    /// The name of the block with these offsets.
    pub(super) fn key(&self, released: Released<'_>, offsets: &Range<i64>) -> Key {
        let block = Part::Block(released.segment.name, offsets.start, offsets.end);
        Key(self.partition.key(), block)
    }

    pub(super) fn object_name(&self, released: Released<'_>) -> String {
        let (id, lender) = (
            self.partition.key().into(),
            released.release.lender.as_deref(),
        );
        (self.reader.archive.names).segment_of(lender, id, released.segment.name)
    }

    fn object(&self, released: Released<'_>) -> Object {
        Object {
            name: self.object_name(released),
            segment: *released.segment,
        }
    }

    /// Returns a value, or starts its download.
    fn request(&self, key: Key, urgency: Urgency, job: impl FnOnce() -> Job) -> Loaded<Value> {
        let (reader, node) = (&self.reader, &self.reader.node);
        let mut cache = reader.cache.lock();
        if cache.begin_watching() {
            reader.spawn(reader.clone().expire());
        }
        if let Some(state) = cache.request(key, urgency, node.monotonic_ms()) {
            return state;
        }
        let download = Download {
            reader: reader.clone(),
            partition: self.partition.clone(),
            led: self.led.clone(),
            key,
        };
        reader.spawn(download.run(job()));
        Poll::Pending
    }
}

fn into_block(value: Result<Value, ResponseError>) -> Result<Arc<Block>, ResponseError> {
    match value? {
        Value::Block(block) => Ok(block),
        _ => Err(ResponseError::UnknownServerError),
    }
}

impl Reader {
    /// Runs a task until the server stops.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let stopping = self.node.stopping.clone();
        self.node
            .runtime
            .spawn(boxed(stopping.run_until_cancelled_owned(task)));
    }

    async fn expire(self: Arc<Self>) {
        while self.cache.lock().expire(self.node.monotonic_ms()) {
            tokio::time::sleep(EXPIRY_INTERVAL).await;
        }
    }

    /// Takes room in the budget, if that is free or less urgent values can make it.
    fn try_reserve(&self, bytes: u64, urgency: Urgency) -> Option<OwnedSemaphorePermit> {
        // A huge batch must leave room for its own index.
        let half_bytes = self.budget_bytes / 2;
        let permits = bytes.min(half_bytes.into()) as u32;
        loop {
            if let Ok(room) = self.room.clone().try_acquire_many_owned(permits) {
                return Some(room);
            }
            self.cache
                .lock()
                .make_room(urgency, half_bytes as usize, self.node.monotonic_ms())
                .then_some(())?;
        }
    }
}

impl Download {
    async fn run(self, job: Job) {
        let result = match self.reserve(&job).await {
            Some(room) => Some(self.load(job, room).await),
            None => None,
        };
        let now_ms = self.reader.node.monotonic_ms();
        let is_wanted = {
            let mut cache = self.reader.cache.lock();
            let is_wanted = cache.is_wanted(&self.key);
            cache.finish(&self.key, result, now_ms);
            is_wanted
        };
        if is_wanted {
            self.partition.wake();
        }
    }

    /// Waits for room, in turn with the other downloads that clients wait for. A download ahead gets room at once, or none.
    async fn reserve(&self, job: &Job) -> Option<OwnedSemaphorePermit> {
        let (reader, bytes) = (&self.reader, job.memory_bytes());
        if !reader.cache.lock().is_wanted(&self.key) {
            let _no_one_waits = reader.turns.try_lock().ok()?;
            return reader.try_reserve(bytes, Urgency::Ahead);
        }
        let _turn = reader.turns.lock().await;
        loop {
            if let Some(room) = reader.try_reserve(bytes, Urgency::Now) {
                return Some(room);
            }
            tokio::time::sleep(ROOM_INTERVAL).await;
        }
    }

    async fn load(&self, job: Job, room: OwnedSemaphorePermit) -> Result<Value, ResponseError> {
        let reader = &self.reader;
        if let Job::Block(..) = job {
            let limit = |node: &NodeState| {
                node.settings()
                    .remote
                    .remote_log_manager_fetch_max_bytes_per_second
            };
            reader
                .pace
                .wait(&reader.node, job.memory_bytes(), limit)
                .await;
        }
        let (began, segment) = (Instant::now(), job.segment());
        let error = match self.download(job, room).await {
            Ok(value) => {
                reader.latency.observe(began.elapsed());
                return Ok(value);
            }
            Err(error) => error,
        };
        reader.errors.fetch_add(1, Ordering::Relaxed);
        tracing::debug!(topic = %self.partition.topic, partition = self.partition.index, %error, "offloaded records cannot be downloaded");
        match segment.filter(|_| error.is_damage()) {
            Some(segment) => Err(self.lost(&segment, &error).await),
            None => Err(ResponseError::KafkaStorageError),
        }
    }

    async fn download(&self, job: Job, room: OwnedSemaphorePermit) -> Result<Value, Error> {
        let archive = &self.reader.archive;
        match job {
            Job::Manifest => Ok(Value::Manifest(Arc::new(
                archive.read_manifest(self.id()).await?,
            ))),
            Job::Index(object) => {
                let index = archive.read_index(&object.name, &object.segment).await?;
                Ok(Value::Index(Arc::new(index), Arc::new(room)))
            }
            Job::Block(object, index, chunks, offsets) => {
                let range = index.position_of(chunks.start)..index.position_of(chunks.end);
                let bytes = archive.read_bytes(&object.name, range).await?;
                let bytes = Bytes::from_owner(Counted { bytes, _room: room });
                let check = move || Block::new(index, chunks, offsets, bytes);
                let block = self.reader.node.run_blocking(check).await;
                let block = block.map_err(|error| Error::Refused(error.to_string()))?;
                Ok(Value::Block(Arc::new(
                    block.map_err(archive.unusable(&object.name))?,
                )))
            }
        }
    }

    fn id(&self) -> PartitionId {
        self.partition.key().into()
    }

    /// The answer for a segment that is missing or damaged. It is lost only if the stored manifest still lists it: a later leader may
    /// have replaced it.
    async fn lost(&self, segment: &RemoteSegment, error: &Error) -> ResponseError {
        let stored = self.reader.archive.read_manifest(self.id()).await;
        let is_listed =
            |manifest: Manifest| manifest.segments().iter().any(|it| it.name == segment.name);
        match (&self.led, stored.map(is_listed)) {
            (Some(led), Ok(true)) => {
                led.note_broken(segment, error);
                ResponseError::CorruptMessage
            }
            (Some(led), Ok(false)) => {
                led.state.lock().needs_inspection = true;
                ResponseError::KafkaStorageError
            }
            _ => ResponseError::KafkaStorageError,
        }
    }
}

impl Job {
    fn memory_bytes(&self) -> u64 {
        match self {
            Self::Manifest => 0,
            Self::Index(Object { segment, .. }) => {
                let footer_bytes = segment
                    .content
                    .size_bytes
                    .saturating_sub(segment.content.batch_bytes);
                footer_bytes * INDEX_BYTES_PER_FOOTER_BYTE
            }
            Self::Block(_, index, chunks, _) => {
                index.position_of(chunks.end) - index.position_of(chunks.start)
            }
        }
    }

    fn segment(&self) -> Option<RemoteSegment> {
        match self {
            Self::Manifest => None,
            Self::Index(object) | Self::Block(object, ..) => Some(object.segment),
        }
    }
}
