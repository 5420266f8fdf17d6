//! The parts of an empty log on a simulated disk, for unit tests that use them without [`LogCore`].

use std::path::Path;
use std::sync::{Arc, Weak};

use super::LogCore;
use super::compacted::Compacted;
use super::context::LogContext;
use super::durability::FlushParts;
use super::offsets::PublishedOffsets;
use super::outgoing::{AppendMode, split_batches};
use super::segments::Segments;
use super::writer::{WriteParts, Writer, WriterState};
use crate::checkpoint::{self, Checkpoint};
use crate::config::{Format, LogConfig};
use crate::disk::{Disk, SimDisk};
use crate::env::LogEnv;
use crate::flush::Flusher;
use crate::manifest::Manifest;
use crate::position::LogPosition;
use crate::record::BatchBuilder;
use crate::replay::Replay;
use crate::segment::{IndexBuilder, Segment, SegmentList};
use crate::threads::Threads;

pub(super) struct Fixture {
    pub(super) disk: SimDisk,
    pub(super) context: LogContext,
    pub(super) segments: Segments,
    pub(super) offsets: PublishedOffsets,
    pub(super) compacted: Compacted,
    pub(super) writer: Writer,
}

impl Fixture {
    pub(super) fn new() -> Self {
        let (disk, dir, stored) = (SimDisk::new(), Path::new("/log"), Checkpoint::default());
        disk.create_dir_all(dir).unwrap();
        checkpoint::write(&disk, dir, &stored).unwrap();
        let env = LogEnv {
            disk: Arc::new(disk.clone()),
            flusher: Arc::new(Flusher::manual()),
            clock: Arc::new(|| 0),
            threads: Threads::System,
            take_lock: false,
            shared: Arc::default(),
        };
        let active = Arc::new(Segment::create(&env.disk, dir, 0, Format::V2, 4096).unwrap());
        let state = WriterState::new(
            active.clone(),
            IndexBuilder::new(0, 4096),
            0,
            0,
            Replay::default(),
        );
        Self {
            disk,
            context: LogContext::new(
                &env,
                dir,
                LogConfig::default(),
                None,
                None,
                Weak::<LogCore>::new(),
            ),
            segments: Segments::new(SegmentList::new(vec![active]), Manifest::empty()),
            offsets: PublishedOffsets::new(position(0), None),
            compacted: Compacted::new(&stored),
            writer: Writer::new(state),
        }
    }

    pub(super) fn flush_parts(&self) -> FlushParts<'_> {
        FlushParts {
            context: &self.context,
            segments: &self.segments,
            offsets: &self.offsets,
            writer: &self.writer,
        }
    }

    fn write_parts(&self) -> WriteParts<'_> {
        WriteParts {
            context: &self.context,
            segments: &self.segments,
            offsets: &self.offsets,
            compacted: &self.compacted,
        }
    }

    /// Appends one record.
    pub(super) fn append(&self) {
        let mut batch = BatchBuilder::new();
        batch.push(0, None, Some(b"value"), &[]).unwrap();
        let mut frames = split_batches(batch.build().unwrap()).unwrap();
        let mode = AppendMode::Leader {
            leader_epoch: 0,
            log_append_time: None,
        };
        self.writer
            .lock()
            .append(
                self.write_parts(),
                &self.context.config(),
                &mut frames,
                mode,
            )
            .unwrap();
    }

    /// Appends one record, and seals its segment.
    pub(super) fn append_and_roll(&self) {
        self.append();
        self.writer
            .lock()
            .roll_at_end(self.write_parts(), &self.context.config(), Format::V2)
            .unwrap();
    }
}

/// The position of an offset in a first segment whose records have 100 bytes each.
pub(super) fn position(offset: i64) -> LogPosition {
    LogPosition {
        offset,
        segment: 0,
        position: offset as u64 * 100,
    }
}

pub(super) fn base_offsets<'a>(segments: impl IntoIterator<Item = &'a Arc<Segment>>) -> Vec<i64> {
    segments.into_iter().map(|it| it.base_offset()).collect()
}
