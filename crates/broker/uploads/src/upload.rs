//! Reads remote segments from a log, and uploads them.

use std::ops::Range;

use bytes::Bytes;
use dlog_backup::segments::NewSegment;
use dlog_broker_node::NodeState;
use dlog_remote::{Content, LastBatch, Manifest, RemoteSegment, Wanted};
use dlog_storage::planted::{Fault, is_planted};
use tokio::task::JoinSet;

use super::change::Change;
use super::led::Led;
use super::{Failed, read};

/// Room for the footer of a segment, so that adding it usually copies nothing.
const FOOTER_ROOM_BYTES: usize = 8 << 10;

/// The segments that a change has added.
#[derive(Default)]
pub(super) struct Added {
    pub(super) count: u64,
    pub(super) has_full_one: bool,
    pub(super) has_backlog: bool,
    /// The offset after their last transaction marker; 0 if they contain none.
    pub(super) markers_end: i64,
}

/// The place of new segments in the manifest.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    /// They follow segments of earlier changes.
    Continuing,
    /// They are a new copy of the whole log.
    Whole,
    /// They cover exactly the offsets of listed segments. All markers before this offset are committed.
    Replacing(i64),
}

/// One segment that is to be read.
struct Next {
    offsets: Range<i64>,
    /// The size of the batches with these offsets.
    waiting_bytes: u64,
    /// The last batch of the segment before it, if there is such a segment.
    previous: Option<LastBatch>,
    place: Place,
}

/// One segment that is ready for its upload.
struct Sealed {
    offsets: Range<i64>,
    object: Bytes,
    content: Content,
    /// See [`Added::markers_end`].
    markers_end: i64,
}

impl Change<'_> {
    /// Uploads segments from the remote end of the draft to `end`, and lists them there. `continues` says that they follow
    /// segments of earlier changes.
    pub(super) async fn add_segments(
        &self,
        draft: &mut Manifest,
        end: i64,
        wanted: Option<Wanted>,
        continues: bool,
    ) -> Result<Added, Failed> {
        let Some(wanted) = wanted else {
            return Ok(Added::default());
        };
        let place = if continues {
            Place::Continuing
        } else {
            Place::Whole
        };
        let (segments, added) = self
            .upload(draft, draft.remote_end()..end, wanted, place)
            .await?;
        for segment in segments {
            draft.append(segment.offsets(), segment.content)?;
        }
        Ok(added)
    }

    /// Uploads segments under the names of the draft, and returns their entries.
    pub(super) async fn upload(
        &self,
        draft: &Manifest,
        offsets: Range<i64>,
        wanted: Wanted,
        place: Place,
    ) -> Result<(Vec<RemoteSegment>, Added), Failed> {
        let (mut added, mut uploads) = (Added::default(), JoinSet::new());
        let (mut segments, segment_bytes) =
            (Vec::<RemoteSegment>::new(), self.limits.segment_bytes);
        let before = draft
            .segments()
            .iter()
            .rfind(|it| it.end_offset == offsets.start);
        loop {
            let last = segments.last().or(before);
            let rest = last.map_or(offsets.start, |last| last.end_offset)..offsets.end;
            let (log, own) = (self.led.log.clone(), rest.clone());
            let size = move || Ok(log.size_between(own.start, own.end)?);
            let waiting_bytes = self.session.read(self.remote, size).await?;
            let is_full = waiting_bytes >= segment_bytes;
            added.has_backlog = is_full;
            if rest.is_empty() || added.count == wanted.most || !(is_full || wanted.takes_rest) {
                break;
            }
            self.pace(waiting_bytes.min(segment_bytes)).await;
            let room = self
                .session
                .reserve(waiting_bytes.min(segment_bytes))
                .await?;
            while let Some(ended) = uploads.try_join_next() {
                ended.map_err(|_| Failed::Changed)??;
            }
            let next = Next {
                offsets: rest,
                waiting_bytes,
                previous: last.map(|last| last.content.last),
                place,
            };
            let led = self.led.clone();
            let read = move || next.read(&led, segment_bytes as usize);
            let Some(sealed) = self.session.read(self.remote, read).await? else {
                break;
            };
            let (archive, segment) = (
                self.session.archive.clone(),
                draft.new_segment(sealed.offsets, sealed.content),
            );
            let name = archive.names.segment(self.led.id(), segment.name);
            uploads.spawn(async move {
                let _room = room;
                let uploaded = archive.put_once(&name, sealed.object).await;
                if is_planted(Fault::UnconfirmedSegment) {
                    return Ok(());
                }
                uploaded
            });
            segments.push(segment);
            added.count += 1;
            added.markers_end = added.markers_end.max(sealed.markers_end);
            added.has_full_one |= is_full;
        }
        while let Some(ended) = uploads.join_next().await {
            ended.map_err(|_| Failed::Changed)??;
        }
        Ok((segments, added))
    }

    /// Waits until a tiered topic may upload so many bytes.
    pub(super) async fn pace(&self, bytes: u64) {
        let limit = |node: &NodeState| {
            node.settings()
                .remote
                .remote_log_manager_copy_max_bytes_per_second
        };
        if self.led.tiering().is_tiered() {
            self.session
                .uploaded
                .wait(&self.remote.node, bytes, limit)
                .await;
        }
    }
}

impl Next {
    /// Returns `None` if these offsets have no batch.
    fn read(self, led: &Led, max_bytes: usize) -> Result<Option<Sealed>, Failed> {
        let capacity = max_bytes.min(self.waiting_bytes as usize) + FOOTER_ROOM_BYTES;
        let (mut bytes, from) = (Vec::with_capacity(capacity), self.offsets.start);
        let (mut first_offset, mut has_transactions, mut own_markers_end) = (i64::MAX, false, 0);
        let mut end = read::batches(
            led,
            self.offsets.clone(),
            max_bytes,
            &mut bytes,
            |header, _| {
                first_offset = first_offset.min(header.base_offset);
                has_transactions |= header.is_transactional();
                if header.is_control() {
                    own_markers_end = header.next_offset();
                }
            },
        )?;
        // Messages of the original format may have become a batch that reaches into the segment before or after.
        let overlaps_before = first_offset < from && self.previous.is_some();
        let fits = match self.place {
            Place::Continuing => !overlaps_before && !read::facts(led).has_passed(from),
            Place::Whole => true,
            Place::Replacing(_) => !overlaps_before && end <= self.offsets.end,
        };
        if !fits {
            led.state.lock().needs_whole_copy = true;
            return Err(Failed::Changed);
        }
        let markers_end = match self.place {
            Place::Replacing(markers_end) => {
                // Compaction has removed all batches up to the end.
                end = if bytes.is_empty() {
                    self.offsets.end
                } else {
                    end
                };
                markers_end.max(end)
            }
            Place::Continuing | Place::Whole if from == end => return Ok(None),
            Place::Continuing | Place::Whole => end,
        };
        let new = NewSegment {
            id: led.id(),
            offsets: from..end,
            previous: self.previous,
            aborted: match has_transactions {
                true => read::aborted(&led.log, &(from..end), markers_end)?,
                false => Vec::new(),
            },
        };
        led.check_leads()?;
        let sealed = new.seal(bytes);
        let (object, content) = sealed.map_err(|error| Failed::Other(error.to_string()))?;
        Ok(Some(Sealed {
            offsets: from..end,
            object,
            content,
            markers_end: own_markers_end,
        }))
    }
}
