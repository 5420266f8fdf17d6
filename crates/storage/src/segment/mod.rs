//! A segment: one append-only file of a log, with its indexes.
//!
//! Invariants: only the last segment of a log is written to; a sealed segment's bytes never change; readers
//! may go on reading a segment after it was deleted, because its open file keeps the bytes.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::config::Format;
use crate::disk::{Disk, DiskFile, OpenMode, Reopenable, is_shortage};
use crate::error::{IoContext, Result, StorageError};
use crate::index::{SegmentIndex, is_indexable};
use crate::record::RecordError;
use crate::walk::Frame;

mod aborted;
mod buffer;
mod files;
mod gaps;
mod handle;
mod indexes;
mod kept;
mod list;
mod lookup;
mod pace;
mod pool;
mod record_times;
mod summary;
mod unwritten;

pub(crate) use buffer::{Drain, PAGE_BYTES};
pub(crate) use files::{
    aborted_file_name, detect_segment_format, log_file_name, parse_base_offset, remove_all_indexes,
    remove_if_there, remove_index_files, remove_segment_files,
};
pub(crate) use gaps::GapCheck;
pub(crate) use handle::FileSlot;
use indexes::Indexes;

pub(crate) use list::SegmentList;
pub(crate) use pace::{IndexBuilder, IndexPace};
pub(crate) use pool::BufferPool;
use record_times::RecordTimes;
pub(crate) use record_times::{TimeRules, TimeSpan};
pub(crate) use summary::{SealedSegment, SegmentTimes};

/// The timestamp that stands for "no records", as in Kafka.
pub(crate) const NO_TIMESTAMP: i64 = -1;

/// Value of `stored_entries` while it is not known what the index files contain.
const NONE_STORED: usize = usize::MAX;

/// A segment of a log.
#[derive(Debug)]
pub(crate) struct Segment {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    base_offset: i64,
    format: Format,
    file: Arc<FileSlot>,
    /// Bytes of whole frames; the file may be longer (zeros written ahead).
    size: AtomicU64,
    sealed: AtomicBool,
    /// Set when the files were deleted or compaction gave their names to another segment. Readers may still
    /// use this one, but it must not open or write files by name.
    replaced: AtomicBool,
    /// Whether offsets may be missing because the log is compacted.
    holes: AtomicBool,
    /// Whether a verification has found damage that is not repaired yet.
    has_damage: AtomicBool,
    /// The checkpoint's `holes_before` when the segment was opened, but at most the segment's end. It confirms the long gaps in
    /// segments of earlier releases: see [`is_indexable`].
    holes_before: i64,
    indexes: Arc<Indexes>,
    index_interval_bytes: u32,
    /// Number of index entries in the files, as far as known.
    stored_entries: AtomicUsize,
    /// Timestamps of a sealed segment; `None` until they are first needed.
    times: Mutex<Option<SegmentTimes>>,
    record_times: Mutex<RecordTimes>,
    /// Time of the first append by the broker's clock, Unix ms; `i64::MAX` while unknown.
    first_append_ms: AtomicI64,
    /// Time of the last append by the broker's clock, Unix ms; `i64::MAX` while unknown.
    last_append_ms: AtomicI64,
    /// Largest timestamp of the first frame, Unix ms; `i64::MAX` while unknown.
    first_timestamp_ms: AtomicI64,
}

impl Segment {
    /// Creates an empty segment file. Its name is durable after the folder's next sync.
    pub(crate) fn create(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        base_offset: i64,
        format: Format,
        index_interval_bytes: u32,
    ) -> Result<Self> {
        let path = dir.join(log_file_name(base_offset));
        let file = disk
            .open(&path, OpenMode::Create)
            .context("create", &path)?;
        let segment = Self::existing(disk, path, base_offset, format, 0, index_interval_bytes);
        segment.keep(file);
        *segment.indexes.index.write() = Some(SegmentIndex::empty(base_offset));
        segment.sealed.store(false, Ordering::Release);
        segment.suspect_aborted_file();
        Ok(segment)
    }

    /// A segment whose file exists. It is sealed until [`Self::reopen_for_append`].
    pub(crate) fn existing(
        disk: &Arc<dyn Disk>,
        path: PathBuf,
        base_offset: i64,
        format: Format,
        size: u64,
        index_interval_bytes: u32,
    ) -> Self {
        Self {
            disk: disk.clone(),
            path,
            base_offset,
            format,
            file: Arc::default(),
            size: AtomicU64::new(size),
            sealed: AtomicBool::new(true),
            replaced: AtomicBool::new(false),
            holes: AtomicBool::new(false),
            has_damage: AtomicBool::new(false),
            holes_before: 0,
            indexes: Arc::default(),
            index_interval_bytes,
            stored_entries: AtomicUsize::new(NONE_STORED),
            times: Mutex::new(None),
            record_times: Mutex::default(),
            first_append_ms: AtomicI64::new(i64::MAX),
            last_append_ms: AtomicI64::new(i64::MAX),
            first_timestamp_ms: AtomicI64::new(i64::MAX),
        }
    }

    /// A sealed segment that the manifest lists. No file is opened.
    pub(crate) fn listed(
        disk: &Arc<dyn Disk>,
        path: PathBuf,
        known: &SealedSegment,
        index_interval_bytes: u32,
    ) -> Self {
        let (base, format, size) = (known.base_offset, known.format, known.size);
        let segment = Self::existing(disk, path, base, format, size, index_interval_bytes);
        segment.expect_aborted(known.aborted);
        *segment.times.lock() = known.times;
        segment
    }

    /// Accepts gaps of any length up to this offset.
    pub(crate) fn with_holes_before(mut self, offset: i64) -> Self {
        self.holes_before = offset;
        if self.may_have_long_gap() {
            *self.times.get_mut() = None;
        }
        self
    }

    /// Whether a gap may lead beyond the range of the indexes. Releases up to 0.3.0 stopped reading there, so the timestamps that
    /// they stored in the manifest and the time index may cover only the batches before it.
    fn may_have_long_gap(&self) -> bool {
        !is_indexable(self.base_offset, self.holes_before)
    }

    /// The manifest entry of this segment, which is sealed.
    pub(crate) fn summary(&self) -> SealedSegment {
        SealedSegment {
            base_offset: self.base_offset,
            size: self.size(),
            format: self.format,
            times: *self.times.lock(),
            aborted: self.aborted_facts(),
        }
    }

    /// The segment that compaction puts in the place of others. Its file still has a temporary name, so the
    /// file and its index stay open until [`Self::unpin`].
    pub(crate) fn replacing(
        disk: &Arc<dyn Disk>,
        path: PathBuf,
        index: SegmentIndex,
        file: Arc<dyn DiskFile>,
        size: u64,
        index_interval_bytes: u32,
    ) -> Self {
        let base_offset = index.base_offset();
        let format = Format::V2;
        let segment = Self::existing(disk, path, base_offset, format, size, index_interval_bytes);
        segment.pin(true);
        segment.keep(file);
        *segment.indexes.index.write() = Some(index);
        segment.allow_holes(true);
        segment
    }

    /// Opens the file and loads the indexes, and keeps them until [`Self::unpin`]. Call it before the files
    /// lose their names: readers could not open them afterwards.
    pub(crate) fn open_and_pin(&self) -> Result<()> {
        self.pin(true);
        self.file()?;
        // If the file is damaged, a reader rebuilds the list from the log.
        self.load_aborted(false)?;
        self.gap_check();
        self.with_index(|_| ())
    }

    /// Lets the file be closed and the indexes be unloaded again, since they can be opened by name.
    pub(crate) fn unpin(&self) {
        self.pin(false);
    }

    fn pin(&self, is_pinned: bool) {
        self.file.pin(is_pinned);
        self.indexes.pin(is_pinned);
    }

    /// Notes that the files are gone, or that their names belong to another segment now.
    pub(crate) fn mark_replaced(&self) {
        self.replaced.store(true, Ordering::Release);
    }

    /// Closes the file of an abandoned log, without a sync. Readers that have a handle keep it.
    pub(crate) fn abandon(&self) {
        self.mark_replaced();
        self.file.close();
    }

    /// The open file of a replaced segment, if no reader uses it.
    pub(crate) fn replaced_file(&mut self) -> Option<Arc<dyn DiskFile>> {
        if !*self.replaced.get_mut() {
            return None;
        }
        self.file.unshared()
    }

    /// Sets whether a missing offset is the work of compaction or (by default) damage.
    pub(crate) fn allow_holes(&self, allowed: bool) {
        self.holes.store(allowed, Ordering::Relaxed);
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn base_offset(&self) -> i64 {
        self.base_offset
    }

    pub(crate) fn format(&self) -> Format {
        self.format
    }

    /// Bytes of whole frames.
    pub(crate) fn size(&self) -> u64 {
        self.size.load(Ordering::Acquire)
    }

    /// Time of the first append by the broker's clock, if that is known.
    pub(crate) fn first_append_ms(&self) -> Option<i64> {
        let first_ms = self.first_append_ms.load(Ordering::Relaxed);
        (first_ms < i64::MAX).then_some(first_ms)
    }

    /// Time of the last append, or else that of the file, Unix ms. `None` if both are unknown.
    pub(crate) fn written_ms(&self) -> Result<Option<i64>> {
        match self.last_append_ms.load(Ordering::Relaxed) {
            i64::MAX => self
                .disk
                .modified_ms(&self.path)
                .context("read the time of", &self.path),
            last_ms => Ok(Some(last_ms)),
        }
    }

    /// Notes an append to a segment whose first one may be unknown, because it was sealed since or the log was closed.
    pub(crate) fn note_append(&self, now_ms: i64) {
        self.last_append_ms.store(now_ms, Ordering::Relaxed);
        if self.first_append_ms().is_none() {
            self.first_append_ms.store(now_ms, Ordering::Relaxed);
        }
    }

    /// Notes the first append to an empty segment.
    pub(crate) fn note_first_append(&self, now_ms: i64, timestamp_ms: i64) {
        self.first_append_ms.store(now_ms, Ordering::Relaxed);
        self.first_timestamp_ms
            .store(timestamp_ms, Ordering::Relaxed);
    }

    /// The file, which is opened if necessary. Do not keep the handle for long: while anyone has it, the
    /// descriptor cannot be given to another segment.
    pub(crate) fn file(&self) -> Result<Arc<dyn DiskFile>> {
        if let Some(file) = self.file.get() {
            return Ok(file);
        }
        if self.replaced.load(Ordering::Acquire) {
            // The name may belong to another segment by now.
            let gone = io::ErrorKind::NotFound.into();
            return Err(StorageError::io("open", &self.path, gone));
        }
        let open = |mode| self.disk.open(&self.path, mode);
        let file = match open(OpenMode::ReadWrite) {
            // In a read-only folder the file can still be read.
            Err(error) if !is_shortage(&error) => open(OpenMode::Read).map_err(|_| error),
            opened => opened,
        };
        Ok(self.keep(file.context("open", &self.path)?))
    }

    /// Makes later reads open the file by name again, because a repair has replaced it. The segment must be sealed and synced.
    pub(crate) fn reopen_file(&self) {
        self.file.close();
    }

    /// Records the result of a verification. Reads of a damaged segment verify their batches.
    pub(crate) fn set_damaged(&self, has_damage: bool) {
        self.has_damage.store(has_damage, Ordering::Relaxed);
    }

    pub(crate) fn has_damage(&self) -> bool {
        self.has_damage.load(Ordering::Relaxed)
    }

    /// An error if a reader has reported the file as unreadable since the last call.
    pub(crate) fn take_read_failure(&self) -> Option<StorageError> {
        let has_failed = self.file.with(|file| {
            let flag = &file.has_failed_read;
            flag.load(Ordering::Relaxed) && flag.swap(false, Ordering::Relaxed)
        })?;
        let cause = || io::Error::other("records could not be sent from the file");
        has_failed.then(|| StorageError::io("read", &self.path, cause()))
    }

    /// Keeps the file open until descriptors run short.
    fn keep(&self, file: Arc<dyn DiskFile>) -> Arc<dyn DiskFile> {
        let (file, is_new) = self.file.keep(file);
        if is_new && let Some(kept) = self.disk.kept() {
            let slot: Weak<FileSlot> = Arc::downgrade(&self.file);
            kept.files.add(slot as Weak<dyn Reopenable>);
        }
        file
    }

    /// Writes bytes behind the last frame. Readers do not see them before [`Self::publish`].
    pub(crate) fn write_at_end(&self, parts: &mut [IoSlice<'_>]) -> Result<()> {
        self.file()?
            .write_all_at(parts, self.size())
            .context("append to", &self.path)
    }

    /// Makes written frames visible to readers.
    pub(crate) fn publish(&self, size: u64) {
        self.size.store(size, Ordering::Release);
    }

    /// Ends appends, and removes zeros behind the last frame. The indexes are written later by
    /// [`Self::store_index`], since that waits for the disk and this runs under the writer's lock.
    pub(crate) fn seal(&self) -> Result<()> {
        if self.sealed.load(Ordering::Acquire) {
            return Ok(());
        }
        let file = self.file()?;
        let size = self.size();
        if file.len().context("measure", &self.path)? > size {
            file.set_len(size).context("trim", &self.path)?;
        }
        self.sealed.store(true, Ordering::Release);
        Ok(())
    }

    /// Makes this segment the active one, with the index that recovery made.
    pub(crate) fn reopen_for_append(&self, index: SegmentIndex) {
        *self.times.lock() = None;
        *self.indexes.index.write() = Some(index);
        self.sealed.store(false, Ordering::Release);
    }

    /// Ends the segment at `position`, where `index` ends too, and makes it the active one. The caller
    /// truncates the file.
    pub(crate) fn reopen_truncated(&self, index: SegmentIndex, position: u64) {
        self.size.store(position, Ordering::Release);
        self.truncate_gaps(position);
        self.record_times.lock().truncate();
        self.reopen_for_append(index);
        self.note_stored(NONE_STORED);
    }

    /// Truncates the segment and its file to `position`; the next record gets `offset`. The caller syncs the file.
    pub(crate) fn truncate(&self, offset: i64, position: u64) -> Result<()> {
        let file = self.file()?;
        self.truncate_gaps(position);
        let mut slot = self.indexes.index.write();
        if let Some(index) = slot.as_mut() {
            index.truncate(offset, position);
        }
        self.size.store(position, Ordering::Release);
        self.record_times.lock().truncate();
        *self.times.lock() = None;
        self.sealed.store(false, Ordering::Release);
        self.note_stored(NONE_STORED);
        file.set_len(position).context("truncate", &self.path)
    }

    /// Drains the write buffer, and syncs the file.
    pub(crate) fn sync(&self) -> Result<()> {
        self.drain(Drain::All)?;
        self.file()?.sync_data().context("sync", &self.path)
    }

    /// Removes the files, the log file first: if a crash leaves an index without a log, the next open
    /// removes it.
    pub(crate) fn remove(&self) -> Result<()> {
        self.mark_replaced();
        remove_segment_files(&*self.disk, &self.path)
    }

    /// The error for a frame whose checksum is correct.
    pub(crate) fn undecodable(&self, frame: &Frame, source: RecordError) -> StorageError {
        StorageError::Undecodable {
            dir: self.path.parent().unwrap_or(&self.path).to_owned(),
            base_offset: frame.base_offset,
            last_offset: frame.last_offset,
            source,
        }
    }

    pub(crate) fn damaged(&self, position: u64, reason: String) -> StorageError {
        StorageError::Damaged {
            path: self.path.clone(),
            position,
            reason,
        }
    }
}
