//! Reads what each partition of a fetch has at the moment.
//!
//! A look only locates the records, because a waiting fetch may look many times. *Each result is verified before it is sent.*

use std::sync::{Arc, OnceLock};

use dlog_broker_node::error::storage_error_code;
use dlog_broker_node::partitions::{HostedTopic, Partition, ServedBy};
use dlog_broker_node::tiering;
use dlog_broker_uploads::{ReadRequest, RecordRead, Remote, read_records};
use dlog_replication::NodeId;
use dlog_storage::disk::Disk;
use dlog_storage::record::BatchHeader;
use dlog_storage::{
    AbortedTransaction, Committed, Log, LogSlice, ReadLimit, SliceBytes, StorageError,
};
use kafka_protocol::ResponseError;

use super::empty;
use super::held_files::HeldFiles;
use super::nearest::Reader;
use super::wanted::{TopicKey, Wanted};
use crate::reads::current_leader::CurrentLeader;
use crate::replication::Compacted;
use crate::state::HostState;

/// A fetch that begins this many records before the end counts as one of old data, whose index may not be in
/// memory.
const FAR_BEHIND: i64 = 50_000;

/// Bounds of a whole fetch.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Whether the first batch is sent even if it is larger than the limits.
    pub first_batch_is_whole: bool,
    pub max_bytes: usize,
    pub min_bytes: usize,
    pub up_to: ReadLimit,
}

/// A client's request for one partition, with the partition if it is on this node.
#[derive(Debug)]
pub struct Target {
    pub wanted: Wanted,
    found: Result<(Arc<HostedTopic>, Arc<Partition>), ResponseError>,
    served_by: ServedBy,
    /// The replica that the client should read from instead.
    preferred: Option<NodeId>,
    /// Whether the client may fail on two empty batches in a row.
    is_strict: bool,
    /// The last of the empty batches at the offset. A waiting fetch reads these only once.
    last_empty: OnceLock<BatchHeader>,
}

impl Target {
    pub fn find(state: &HostState, wanted: &Wanted) -> Self {
        Self::new(
            wanted,
            state.find_partition(wanted.topic.as_ref(), wanted.index),
        )
    }

    /// A partition that is not looked for.
    pub fn refused(wanted: &Wanted, error: ResponseError) -> Self {
        Self::new(wanted, Err(error))
    }

    fn new(
        wanted: &Wanted,
        found: Result<(Arc<HostedTopic>, Arc<Partition>), ResponseError>,
    ) -> Self {
        Self {
            wanted: wanted.clone(),
            found,
            served_by: ServedBy::Leader,
            preferred: None,
            is_strict: false,
            last_empty: OnceLock::new(),
        }
    }

    /// For a client that sends this version of Fetch.
    pub fn in_version(mut self, version: i16) -> Self {
        self.is_strict = version <= empty::LAST_STRICT_VERSION;
        self
    }

    /// For a client that may have a nearer replica.
    pub fn read_by(mut self, reader: &Reader, remote: &Remote) -> Self {
        self.served_by = reader.served_by;
        let offset = self.wanted.offset;
        self.preferred = self.partition().and_then(|partition| {
            let nearer = partition.most_caught_up(&reader.nearer, offset);
            nearer.filter(|_| remote.followers_can_serve(partition, offset))
        });
        self
    }

    /// As `find`, for a follower. The leader may not know yet that the node is a replica. It would ignore the offset that the
    /// follower reports, which is sent only once, so the follower is refused until then.
    pub fn of_replica(state: &HostState, wanted: &Wanted, node: NodeId) -> Self {
        let mut target = Self::find(state, wanted);
        let is_replica =
            |partition: &Partition| partition.standing().state.replicas.contains(&node);
        if !target.partition().is_none_or(is_replica) {
            target.found = Err(ResponseError::NotLeaderOrFollower);
        }
        target
    }

    pub fn partition(&self) -> Option<&Partition> {
        self.found.as_ref().ok().map(|(_, partition)| &**partition)
    }

    /// Releases the partition after an error, because a deleted one must not be kept in memory. The next request looks it up
    /// again.
    pub fn release(&mut self, error: ResponseError) {
        self.found = Err(error);
    }

    /// Whether the offset is so old that its place may not be in memory.
    pub fn is_far_behind(&self) -> bool {
        let log = self.partition().and_then(|partition| partition.log().ok());
        log.is_some_and(|log| log.high_watermark().saturating_sub(self.wanted.offset) > FAR_BEHIND)
    }

    /// Reads the partition once. `max_bytes` is what is left of the fetch's limit; with `is_first`, a single
    /// batch may exceed it. Followers get no offloaded records, so they need no `remote`.
    pub fn look(
        &self,
        remote: Option<&Remote>,
        max_bytes: usize,
        is_first: bool,
        up_to: ReadLimit,
    ) -> FetchedPartition {
        let mut looked = self.empty_result(up_to);
        if let Err(error) = self.read(&mut looked, remote, max_bytes, is_first, up_to) {
            looked.error = Some(error);
            looked.aborted = None;
        }
        if looked.diverging.is_some() || looked.error == Some(ResponseError::OffsetOutOfRange) {
            looked.doubted_epoch = self.doubted_epoch();
        }
        looked
    }

    /// The offsets of the partition without records, for a follower whose log is known to agree. `None` when its leader epoch is over.
    pub fn offsets_for_replica(&self) -> Option<FetchedPartition> {
        let partition = self.partition()?;
        let log = partition.log().ok()?;
        let mut looked = self.empty_result(ReadLimit::End);
        looked.local_start = tiering::announced_local_start(log);
        looked.set_offsets(log, ReadLimit::End);
        // This comes last, so that the offsets are not those of a later epoch.
        partition
            .check_leader(self.wanted.current_leader_epoch)
            .ok()?;
        Some(looked)
    }

    fn empty_result(&self, up_to: ReadLimit) -> FetchedPartition {
        FetchedPartition {
            topic: self.wanted.topic.clone(),
            index: self.wanted.index,
            error: None,
            current_leader: None,
            high_watermark: -1,
            last_stable: -1,
            log_start: -1,
            diverging: None,
            doubted_epoch: None,
            preferred: None,
            aborted: (up_to == ReadLimit::Stable).then(Vec::new),
            records: SliceBytes::Empty,
            unverified: None,
            is_placeholder: false,
            is_loading: false,
            is_offloaded: false,
            compacted: Compacted::default(),
            unchecked_before: None,
            local_start: None,
            next_offset: None,
            hosted: match &self.found {
                Ok((topic, _)) if up_to != ReadLimit::End => Some(topic.clone()),
                _ => None,
            },
        }
    }

    /// The epoch in which this node leads, if the reader may have its position from a later leader.
    fn doubted_epoch(&self) -> Option<i32> {
        let partition = self.partition().filter(|it| it.leads())?;
        let is_replicated = partition.standing().state.replicas.len() > 1;
        let is_deleted = self.wanted.offset < partition.log().ok()?.log_start_offset();
        (is_replicated && !is_deleted).then(|| partition.leader_epoch())
    }

    fn read(
        &self,
        looked: &mut FetchedPartition,
        remote: Option<&Remote>,
        max_bytes: usize,
        is_first: bool,
        up_to: ReadLimit,
    ) -> Result<(), ResponseError> {
        let wanted = &self.wanted;
        let (topic, partition) = self.found.as_ref().map_err(|error| *error)?;
        partition.check_readable(wanted.current_leader_epoch, self.served_by)?;
        let log = partition.log()?;
        let is_replica = up_to == ReadLimit::End;
        if is_replica {
            // This is sent even if the follower asks for deleted records: it then continues from the log start.
            looked.log_start = log.log_start_offset();
            looked.local_start = tiering::announced_local_start(log);
        }
        if wanted.last_fetched_epoch >= 0 {
            let newer = match is_replica {
                // A follower takes `OffsetOutOfRange` for the deletion of its records.
                true => ResponseError::UnknownLeaderEpoch,
                false => ResponseError::OffsetOutOfRange,
            };
            let (epoch, end) = log
                .end_offset_for_epoch(wanted.last_fetched_epoch)
                .ok_or(newer)?;
            if epoch < wanted.last_fetched_epoch || end < wanted.offset {
                looked.diverging = Some((epoch, end));
                looked.set_offsets(log, up_to);
                return Ok(());
            }
        }
        if self.preferred.is_some() {
            looked.preferred = self.preferred;
            looked.set_offsets(log, up_to);
            return Ok(());
        }
        let limit = wanted.max_bytes.min(max_bytes);
        let request = ReadRequest {
            offset: wanted.offset,
            last_offset: i64::MAX,
            max_bytes: limit,
            is_first,
        };
        let from_disk = |from| {
            if is_replica {
                read_for_replica(log, from, limit, &mut looked.compacted)
            } else {
                self.read_for_client(log, from, limit, up_to, looked)
            }
        };
        let read = match read_records(remote, partition, request, from_disk)? {
            RecordRead::Disk(_, read) => read,
            RecordRead::Store(read) => {
                looked.is_offloaded = true;
                Ok(read)
            }
            RecordRead::Loading => {
                looked.is_loading = true;
                looked.set_offsets(log, up_to);
                return Ok(());
            }
        };
        let Committed {
            records: slice,
            aborted,
        } = read.map_err(|error| refusal(topic, partition, wanted.offset, &error))?;
        // Read these offsets after the records. If they were read before, they could be smaller than the
        // records' offsets.
        looked.set_offsets(log, up_to);
        if fits(&slice, limit, is_first) {
            if slice.unverified.is_some() {
                looked.unverified = Some(Box::new(UnverifiedRecords {
                    topic: topic.clone(),
                    partition: partition.clone(),
                    offset: wanted.offset,
                    slice: slice.clone(),
                }));
            }
            looked.records = slice.bytes;
            looked.unchecked_before = (up_to == ReadLimit::End).then(|| log.unchecked_before());
            if let Some(transactions) = &mut looked.aborted {
                *transactions = aborted;
            }
        }
        Ok(())
    }

    /// Reads the next records on the disk, or else a placeholder for the empty batches before the end. The offsets from the wanted
    /// one up to `from` have no records.
    fn read_for_client(
        &self,
        log: &Log,
        from: i64,
        limit: usize,
        up_to: ReadLimit,
        looked: &mut FetchedPartition,
    ) -> Result<Committed, StorageError> {
        let (offset, mut placeholder) = (self.wanted.offset, None);
        let mut read = read_from(log, from, limit, up_to)?;
        if empty::begins_empty(&read.records)
            && let Some(last) = empty::last_empty(log, from, self.last_empty.get().copied(), up_to)?
        {
            self.last_empty.get_or_init(|| last);
            read = read_from(log, last.next_offset(), limit, up_to)?;
            if read.records.is_empty() || empty::begins_empty(&read.records) {
                placeholder = Some(empty::placeholder(offset, &last)?);
            }
        } else if read.records.is_empty() && offset < from {
            let epoch = log.epoch_at(from - 1).unwrap_or(-1);
            placeholder = Some(empty::placeholder_until(offset, from - 1, epoch, 0)?);
        }
        if let Some(records) = placeholder {
            looked.is_placeholder = true;
            return Ok(Committed {
                records,
                aborted: Vec::new(),
            });
        }
        if self.is_strict {
            empty::end_before_empty_pair(log, from, &mut read.records);
        }
        Ok(read)
    }
}

/// Logs and counts the failure of a read, and returns the error for the client.
pub(crate) fn refusal(
    topic: &HostedTopic,
    partition: &Arc<Partition>,
    offset: i64,
    error: &StorageError,
) -> ResponseError {
    let is_usual = matches!(
        error,
        StorageError::OffsetOutOfRange { .. } | StorageError::Closed { .. }
    );
    if !is_usual && !error.is_offloaded() {
        tracing::error!(event = "fetch_failed", topic = %partition.topic, partition = partition.index, offset, %error, "fetch failed");
    }
    if !matches!(error, StorageError::Damaged { .. }) {
        return storage_error_code(error);
    }
    topic.metrics.damaged.inc();
    match partition.report_damage(Some(offset)) {
        // The segment is about to be repaired, or another node is about to lead.
        true => ResponseError::NotLeaderOrFollower,
        // The same answer as Kafka's. Consumers report this error. After a storage error they would retry for ever, and their users
        // would not know why they stand still.
        false => ResponseError::CorruptMessage,
    }
}

/// Reads records for a follower, together with the state of compaction that they belong to.
fn read_for_replica(
    log: &Log,
    from: i64,
    limit: usize,
    compacted: &mut Compacted,
) -> Result<Committed, StorageError> {
    loop {
        let version = log.compaction_version();
        let read = read_from(log, from, limit, ReadLimit::End)?;
        let holes_before = log.holes_before();
        if holes_before > from {
            *compacted = Compacted {
                holes_before,
                deleted_before: log.deleted_before(),
                tombstone_removals: log.tombstone_removals(),
            };
        }
        if version.is_multiple_of(2) && version == log.compaction_version() {
            return Ok(read);
        }
        std::thread::yield_now();
    }
}

fn read_from(
    log: &Log,
    offset: i64,
    limit: usize,
    up_to: ReadLimit,
) -> Result<Committed, StorageError> {
    if up_to == ReadLimit::Stable {
        return log.locate_committed(offset, limit);
    }
    let records = log.locate_range(offset, limit, up_to)?;
    Ok(Committed {
        records,
        aborted: Vec::new(),
    })
}

/// Only the first partition with records may exceed the limits, by one batch (KIP-74).
fn fits(slice: &LogSlice, limit: usize, is_first: bool) -> bool {
    !slice.is_empty() && (is_first || slice.first_batch_bytes <= limit)
}

/// Records that were located, with their origin.
#[derive(Clone, Debug)]
struct UnverifiedRecords {
    topic: Arc<HostedTopic>,
    partition: Arc<Partition>,
    offset: i64,
    slice: LogSlice,
}

impl UnverifiedRecords {
    fn verify(mut self) -> Result<SliceBytes, ResponseError> {
        let verified = self.partition.log()?.verify(&mut self.slice, i64::MAX);
        verified.map_err(|error| refusal(&self.topic, &self.partition, self.offset, &error))?;
        Ok(self.slice.bytes)
    }
}

/// The result for one partition.
#[derive(Clone, Debug)]
pub struct FetchedPartition {
    pub topic: TopicKey,
    pub index: i32,
    pub error: Option<ResponseError>,
    /// The leader, if it is another node.
    pub current_leader: Option<CurrentLeader>,
    pub high_watermark: i64,
    pub last_stable: i64,
    pub log_start: i64,
    /// The epoch and end offset up to which the client's log may agree.
    pub diverging: Option<(i32, i64)>,
    /// The controller must confirm this leader epoch before a client gets the answer.
    pub doubted_epoch: Option<i32>,
    /// The client should read from this replica from now on.
    pub preferred: Option<NodeId>,
    pub records: SliceBytes,
    /// Set until `records` may be sent.
    unverified: Option<Box<UnverifiedRecords>>,
    /// Whether `records` only stands for offsets without records.
    is_placeholder: bool,
    /// Whether the records are being downloaded. The end of the download wakes the partition's fetches.
    is_loading: bool,
    /// Whether the records come from the store. They end with their block, so a wait adds none.
    is_offloaded: bool,
    /// The aborted transactions among the records, for readers of committed records.
    pub aborted: Option<Vec<AbortedTransaction>>,
    /// For replicas: what compaction removed ahead of them.
    pub compacted: Compacted,
    /// For a follower that gets records: see [`crate::replication::UNCHECKED_TAG`].
    pub unchecked_before: Option<i64>,
    /// For replicas: the local start, if records are offloaded.
    pub local_start: Option<i64>,
    /// For replicas: the offset at which their stream continues.
    pub next_offset: Option<i64>,
    /// For clients: the topic whose metrics count the records.
    pub hosted: Option<Arc<HostedTopic>>,
}

impl FetchedPartition {
    fn set_offsets(&mut self, log: &Log, up_to: ReadLimit) {
        // A follower computes the last stable offset from its own log.
        if up_to != ReadLimit::End {
            self.last_stable = log.last_stable_offset();
        }
        self.high_watermark = log.high_watermark();
        self.log_start = log.log_start_offset();
    }

    /// Whether `verify` has work to do.
    pub fn is_unverified(&self) -> bool {
        self.unverified.is_some()
    }

    /// Ends the records before the first damaged batch, or replaces them with an error. Blocks on the disk.
    pub(super) fn verify(&mut self) {
        match self.unverified.take().map(|it| it.verify()) {
            Some(Ok(records)) => self.records = records,
            Some(Err(error)) => self.refuse(error),
            None => {}
        }
    }

    /// Replaces the records and offsets with an error.
    pub fn refuse(&mut self, error: ResponseError) {
        (self.error, self.records) = (Some(error), SliceBytes::Empty);
        (self.high_watermark, self.last_stable, self.log_start) = (-1, -1, -1);
        (self.diverging, self.doubted_epoch) = (None, None);
        (self.preferred, self.aborted, self.unverified) = (None, None, None);
    }

    /// Whether the client has to get it at once, however few records the fetch has.
    pub(super) fn is_urgent(&self) -> bool {
        (self.is_offloaded && self.size_bytes() > 0)
            || self.error.is_some()
            || self.diverging.is_some()
            || self.preferred.is_some()
    }

    /// Number of record bytes.
    pub fn size_bytes(&self) -> usize {
        self.records.len()
    }
}

/// The results for all partitions of a fetch.
#[derive(Debug, Default)]
pub struct Evaluation {
    pub results: Vec<FetchedPartition>,
    bytes: usize,
    /// The part of `bytes` that placeholders take.
    placeholder_bytes: usize,
    /// Whether a partition has an error or another result that must be sent at once.
    is_urgent: bool,
    is_loading: bool,
}

impl Evaluation {
    pub fn of(targets: &[Target], limits: Limits, remote: &Remote, disk: &dyn Disk) -> Self {
        let mut evaluation = Self {
            results: Vec::with_capacity(targets.len()),
            ..Self::default()
        };
        let mut files = HeldFiles::default();
        for target in targets {
            let left = if files.is_at_limit() {
                0
            } else {
                limits.max_bytes.saturating_sub(evaluation.bytes)
            };
            let is_first = limits.first_batch_is_whole && evaluation.record_bytes() == 0;
            let looked = target.look(Some(remote), left, is_first, limits.up_to);
            files.add(&looked.records, disk);
            evaluation.bytes += looked.size_bytes();
            evaluation.placeholder_bytes += if looked.is_placeholder {
                looked.size_bytes()
            } else {
                0
            };
            evaluation.is_urgent |= looked.is_urgent() || files.is_at_limit();
            evaluation.is_loading |= looked.is_loading;
            evaluation.results.push(looked);
        }
        evaluation
    }

    /// Whether [`Self::verify`] has work to do.
    pub fn is_unverified(&self) -> bool {
        self.results.iter().any(FetchedPartition::is_unverified)
    }

    /// Verifies the records of all partitions. Blocks on the disk.
    pub fn verify(&mut self) {
        self.results.iter_mut().for_each(FetchedPartition::verify);
    }

    /// Whether the fetch can be answered now.
    pub fn is_enough(&self, limits: Limits) -> bool {
        let min_bytes = limits.min_bytes.max(self.is_loading.into());
        self.is_urgent || self.record_bytes() >= min_bytes
    }

    /// Whether a partition waits for offloaded records.
    pub fn is_loading(&self) -> bool {
        self.is_loading
    }

    /// Whether a partition has only empty batches before its end.
    pub fn has_placeholder(&self) -> bool {
        self.placeholder_bytes > 0
    }

    fn record_bytes(&self) -> usize {
        self.bytes - self.placeholder_bytes
    }
}
