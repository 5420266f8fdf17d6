//! Appends the records that only the store has to the log of a stale leader, before it serves. Otherwise new records would get
//! their offsets.
//!
//! The log takes them as a follower would, and loses its records that a later leader has replaced. *It changes only after the first
//! new batch was downloaded and checked, and all batches that replace its own.*
//! A refill continues after a crash. A crash just after its last append leaves the open transactions open, as any unclean election does.

use std::sync::Arc;

use bytes::Bytes;
use dlog_backup::Archive;
use dlog_backup::segments::last_batch;
use dlog_broker_node::partitions::Partition;
use dlog_broker_node::partitions::filler::Filler;
use dlog_remote::{Manifest, PartitionCopy, Piece, common_end_by_epochs};
use dlog_storage::{Log, OffloadedPrefix, StorageError};

use super::restored_log::{admit, append, placed, prepare_for, slice_of};
use super::{Failed, Remote, Session, read, stale};

/// The change of a log before its first new batch.
enum Start {
    /// The log keeps its records before the next offset.
    Truncate,
    /// The log begins again after the released records.
    After(OffloadedPrefix),
    /// The log begins again with the first batch.
    Empty,
}

/// The refill of one log.
struct Refill {
    partition: Arc<Partition>,
    epoch: i32,
    copy: PartitionCopy,
    /// The first offset that the log lacks.
    next: i64,
    /// `None` after the first append.
    start: Option<Start>,
}

/// Continues a log that has all released records of a manifest. It ends before a damaged object, and the log wins from there on.
pub(super) async fn run(
    remote: &Arc<Remote>,
    session: &Session,
    (partition, epoch): (&Arc<Partition>, i32),
    manifest: &Manifest,
    mut copy: PartitionCopy,
) -> Result<(), Failed> {
    let log = partition.online_log()?.clone();
    copy.offsets.start = copy.offsets.start.max(log.log_start_offset());
    let ((from, start), mut pieces) = (
        plan(&log, manifest, &copy),
        std::mem::take(&mut copy.pieces),
    );
    // The piece that ends there has the last common batch.
    let first_end = if from > log.local_start_offset() {
        from
    } else {
        from + 1
    };
    // Records beyond the copy are given up only where the leader epochs show that they were replaced.
    let kept_end = if matches!(start, Start::Truncate) {
        from
    } else {
        from.max(log.log_end_offset())
    };
    let is_behind = kept_end < copy.offsets.end;
    pieces.retain(|piece| is_behind && piece.offsets.end >= first_end);
    if !matches!(start, Start::Truncate)
        && has_damage_before(session, partition, &pieces, kept_end).await?
    {
        return Ok(());
    }
    let refill = Refill {
        partition: partition.clone(),
        epoch,
        copy,
        next: from,
        start: Some(start),
    };
    let has_appended = append_all(remote, session, refill, pieces).await?;
    // The source of a mirror ends its own transactions.
    let image = remote.cluster.image();
    let mirrored = image.mirrored(partition.topic_id);
    let aborts = has_appended && mirrored.is_none_or(|it| it.state.is_done());
    let (partition, now_ms) = (partition.clone(), remote.node.now_ms());
    let finish = move || {
        if aborts {
            partition.while_following(epoch, |log| abort_open(log, epoch, now_ms))?;
        }
        Ok(log.flush().map(drop)?)
    };
    session.read(remote, finish).await
}

/// Whether a piece that begins before an offset is missing or damaged. The refill downloads these pieces again: all of them together
/// may not fit into memory.
async fn has_damage_before(
    session: &Session,
    partition: &Partition,
    pieces: &[Piece],
    end: i64,
) -> Result<bool, Failed> {
    for piece in &pieces[..pieces.partition_point(|it| it.offsets.start < end)] {
        let _room = session.reserve(piece.size_bytes()).await?;
        let read = session
            .archive
            .read_bytes(&piece.object, piece.bytes.clone());
        match read
            .await
            .and_then(|bytes| session.archive.open_piece(piece, bytes))
        {
            Err(error) if error.is_damage() => {
                log_damage(partition, &error);
                return Ok(true);
            }
            read => drop(read?),
        }
    }
    Ok(false)
}

fn log_damage(partition: &Partition, error: &dlog_backup::Error) {
    tracing::warn!(event = "remote_copy_damaged", topic = %partition.topic, partition = partition.index, %error, "a new leader continues without the records of this object and later ones");
}

/// Aborts the open transactions, because their markers may be lost. The next commit of their producer would otherwise include them.
fn abort_open(log: &Log, epoch: i32, now_ms: i64) -> Result<(), StorageError> {
    let add = |marker: &[u8], base_offset| append(log, epoch, placed(marker, base_offset, epoch));
    Filler::new(log, &add, now_ms)?.abort_open(0)
}

/// Downloads and appends pieces, up to the first damaged one. Returns whether the log has got a batch.
async fn append_all(
    remote: &Arc<Remote>,
    session: &Session,
    mut refill: Refill,
    pieces: Vec<Piece>,
) -> Result<bool, Failed> {
    let (partition, mut has_appended) = (refill.partition.clone(), false);
    for piece in pieces {
        let _room = session.reserve(piece.size_bytes()).await?;
        let (own, archive) = (remote.clone(), session.archive.clone());
        let appended = async {
            let bytes = archive
                .read_bytes(&piece.object, piece.bytes.clone())
                .await?;
            session
                .read(remote, move || {
                    refill.append(&own, &archive, &piece, &bytes)
                })
                .await
        };
        refill = match appended.await {
            Ok(Some(refill)) => refill,
            Ok(None) => break,
            Err(Failed::Store(error)) if error.is_damage() => {
                log_damage(&partition, &error);
                break;
            }
            Err(error) => return Err(error),
        };
        has_appended = refill.start.is_none();
    }
    Ok(has_appended)
}

/// The first offset that a log takes from a copy, and its change before that.
fn plan(log: &Log, manifest: &Manifest, copy: &PartitionCopy) -> (i64, Start) {
    let (start, end) = (copy.offsets.start, log.log_end_offset());
    let common_end = common_end_by_epochs(manifest, &log.leader_epochs(), end);
    let common_end = common_end.unwrap_or(0).max(log.local_start_offset());
    // The log may have values whose tombstones the copy lacks.
    let has_missed_tombstones = common_end.max(log.deleted_before()) < copy.deleted_before;
    let released_end = manifest.released_end().max(start);
    if common_end > start && common_end >= released_end && !has_missed_tombstones {
        (common_end, Start::Truncate)
    } else if released_end > start {
        (
            released_end,
            Start::After(stale::prefix_of(manifest, start)),
        )
    } else {
        (start, Start::Empty)
    }
}

impl Refill {
    /// Appends the new batches of a piece. `None` if they do not continue the log: a restored data folder reuses leader epochs.
    fn append(
        mut self,
        remote: &Remote,
        archive: &Archive,
        piece: &Piece,
        bytes: &Bytes,
    ) -> Result<Option<Self>, Failed> {
        let batches = archive.open_piece(piece, bytes.clone())?;
        let (old, new) =
            batches.split_at(batches.partition_point(|it| it.header().next_offset() <= self.next));
        if let (Some(Start::Truncate), Some(last)) = (&self.start, old.last())
            && !read::has_batch(
                self.partition.online_log()?,
                last.header().last_offset(),
                last_batch(last.header()),
            )?
        {
            return Ok(None);
        }
        let Some(first) = new.first().map(|it| it.header().base_offset) else {
            return Ok(Some(self));
        };
        if first < self.next && !matches!(self.start, Some(Start::Empty)) {
            return Ok(None);
        }
        let (bytes, start) = (slice_of(bytes, new), self.start.take());
        admit(remote, bytes.len())?;
        self.next = self.partition.while_following(self.epoch, |log| {
            if let Some(start) = &start {
                self.begin(log, start, first)?;
            }
            prepare_for(log, &self.copy, new)?;
            append(log, self.epoch, bytes)?;
            log.delete_records_before(self.copy.offsets.start)?;
            Ok(log.log_end_offset())
        })?;
        Ok(Some(self))
    }

    fn begin(&self, log: &Log, start: &Start, first: i64) -> Result<(), StorageError> {
        tracing::info!(topic = %self.partition.topic, partition = self.partition.index, end = log.log_end_offset(), from = self.next, to = self.copy.offsets.end, "a new leader downloads its missing records from object storage");
        match start {
            Start::Truncate => log.truncate_to(self.next).map(drop),
            Start::After(prefix) => log.reset_after(prefix),
            Start::Empty => log.reset_to(first.min(self.next)),
        }
    }
}
