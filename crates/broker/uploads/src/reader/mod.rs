//! Reads offloaded records for the clients of a leader.
//!
//! A read never waits. It returns records that are in memory, or starts their download, whose end wakes the fetches of the partition.
//! *A download outlives its request*: otherwise a client with a short wait would never get records.
//!
//! * `state`: the state that all reads of a session share.
//! * `cache`: the blocks, indexes and manifests in memory, within one budget; `window`: how much is downloaded ahead.
//! * `load`: the downloads; `block`: checked batches, and the slices of them.
//! * `lookup`: finds offloaded records by time; `record_times`: their times, where the headers may be wrong.
//! * `route`: chooses between the disk and the store.

mod block;
mod cache;
mod load;
mod lookup;
mod record_times;
mod route;
mod state;
mod window;

use std::ops::Range;
use std::sync::Arc;
use std::task::{Poll, ready};

use dlog_broker_node::partitions::Partition;
use dlog_remote::{Manifest, Released};
use dlog_storage::{AbortedTransaction, Committed};
use kafka_protocol::ResponseError;

use self::block::Block;
use self::cache::{Loaded, Urgency};
pub(crate) use self::record_times::RecordTimes;
pub use self::route::{RecordRead, read_records};
pub(crate) use self::state::Reader;
use self::window::Window;
use super::Remote;
use super::led::Led;

/// A client's request for the records of one partition.
#[derive(Clone, Copy, Debug)]
pub struct ReadRequest {
    pub offset: i64,
    /// No batch after the one with this offset is wanted. A block stays in memory until its last batch was read.
    pub last_offset: i64,
    pub max_bytes: usize,
    /// Whether the first batch is sent even if it is larger.
    pub is_first: bool,
}

/// The result of a read in the store.
enum OffloadedRead {
    /// The records, with their aborted transactions.
    Records(Committed),
    /// The offloaded offsets from the wanted one on have no records. The disk has those from this offset on.
    Local(i64),
}

/// A led partition with offloaded records.
struct Source<'a> {
    reader: Arc<Reader>,
    partition: &'a Arc<Partition>,
    /// `None` in the first moments of a leader.
    led: Option<Arc<Led>>,
    /// The offloaded offsets.
    offsets: Range<i64>,
    /// The header of a batch before this offset may have a wrong timestamp.
    unchecked_before: i64,
}

impl Remote {
    fn source<'a>(&self, partition: &'a Arc<Partition>) -> Result<Source<'a>, ResponseError> {
        partition.check_leader(-1)?;
        let (log, session) = (partition.log()?, self.session());
        let session = session.ok_or(ResponseError::KafkaStorageError)?;
        let led = session.led(partition.key());
        if led.as_ref().is_some_and(|led| led.state.lock().is_halted) {
            return Err(ResponseError::KafkaStorageError);
        }
        // This comes before the manifest is taken, so that the manifest has released all these offsets.
        let local_start = log.local_start_offset();
        Ok(Source {
            reader: session.reader.clone(),
            partition,
            led,
            offsets: log.log_start_offset()..local_start,
            unchecked_before: log.unchecked_before(),
        })
    }
}

impl Source<'_> {
    fn read(&self, request: ReadRequest) -> Loaded<OffloadedRead> {
        let (manifest, mut offset) = (ready!(self.manifest())?, request.offset);
        let window = self.window();
        while offset < self.offsets.end {
            let released = segment_at(&manifest, offset)?;
            let Some(block) =
                ready!(self.block_at(released, offset, window.block_bytes, Urgency::Now))?
            else {
                offset = self.end_of(released);
                continue;
            };
            let Some((records, until)) =
                block.slice(offset..=request.last_offset, request.max_bytes)
            else {
                offset = block.offsets.end;
                continue;
            };
            if request.is_first || records.first_batch_bytes <= request.max_bytes {
                let is_passed = until >= block.offsets.end;
                let key = self.key(released, &block.offsets);
                self.reader
                    .cache
                    .lock()
                    .note_sent(&key, records.len(), is_passed);
            }
            self.read_ahead(&manifest, block.offsets.end, window);
            let offsets = offset.max(records.base_offset)..until;
            let aborted = aborted_in(&block, released, &offsets);
            return Poll::Ready(Ok(OffloadedRead::Records(Committed { records, aborted })));
        }
        Poll::Ready(Ok(OffloadedRead::Local(offset)))
    }

    fn window(&self) -> Window {
        let reader = &self.reader;
        let rate = reader
            .node
            .settings()
            .remote
            .remote_log_manager_fetch_max_bytes_per_second;
        let now_ms = reader.node.monotonic_ms();
        let (readers, sent_bytes) = reader
            .cache
            .lock()
            .note_reader(self.partition.key(), now_ms);
        let share_bytes = u64::from(reader.budget_bytes).min(rate.unsigned_abs()) / readers as u64;
        Window::new(share_bytes, sent_bytes)
    }

    /// Starts the downloads of the blocks after an offset. It stops at an index that is not in memory yet.
    fn read_ahead(&self, manifest: &Manifest, mut offset: i64, window: Window) {
        let mut blocks = 0;
        while blocks < window.blocks_ahead && offset < self.offsets.end {
            let Ok(released) = segment_at(manifest, offset) else {
                return;
            };
            match self.request_block(released, offset, window.block_bytes, Urgency::Ahead) {
                Poll::Ready(Ok(Some((offsets, _)))) => (offset, blocks) = (offsets.end, blocks + 1),
                Poll::Ready(Ok(None)) => offset = self.end_of(released),
                Poll::Ready(Err(_)) => return,
                // The indexes of further segments are on their way meanwhile.
                Poll::Pending => {
                    let is_small = released.segment.content.batch_bytes <= 2 * window.block_bytes;
                    (offset, blocks) = (
                        self.end_of(released),
                        blocks + if is_small { 1 } else { window.blocks_ahead },
                    );
                }
            }
        }
    }

    /// The end of the offloaded records in a segment.
    fn end_of(&self, released: Released<'_>) -> i64 {
        released.segment.end_offset.min(self.offsets.end)
    }
}

/// The released segment with an offset. A manifest lacks it only until its leader has compared it with the log.
fn segment_at(manifest: &Manifest, offset: i64) -> Result<Released<'_>, ResponseError> {
    let found = manifest.released_from(offset).next();
    let found = found.filter(|it| it.segment.name.base_offset <= offset);
    found.ok_or(ResponseError::KafkaStorageError)
}

/// The aborted transactions that may have records among these offsets of a block.
fn aborted_in(
    block: &Block,
    released: Released<'_>,
    offsets: &Range<i64>,
) -> Vec<AbortedTransaction> {
    let end = released.segment.end_offset;
    // The footer of a copy repeats those of the release.
    let within = block.index.aborted.iter().filter(|it| it.last_offset < end);
    let later = block
        .index
        .aborted
        .iter()
        .filter(|it| it.last_offset >= end);
    let mut later: Vec<_> = later.chain(&released.release.aborted_later).collect();
    later.sort_unstable();
    later.dedup();
    let overlapping = within.chain(later).filter(|it| it.overlaps(offsets));
    let transactions = overlapping.map(|it| AbortedTransaction {
        last_offset: it.last_offset,
        first_offset: it.first_offset,
        producer_id: it.producer_id,
        last_stable_offset: it.first_offset,
    });
    transactions.collect()
}
