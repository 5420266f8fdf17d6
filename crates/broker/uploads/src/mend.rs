//! The tasks of operators in a tiered partition: the repair of its manifest, and giving up records.
//!
//! A repair reads each segment's footer, and lists the segments whose leader epochs and checksums continue the log. Other
//! segments are held, and offsets without a segment are lost. A partition can also need a repair without any loss: if its first
//! upload was interrupted under 0.2.0 or earlier, or if the leader changed soon after a start from an old snapshot.
//!
//! A leader checks the manifest with each upload and once a day, and the object `store` before it releases segments, at most once
//! a minute. It uploads a lost segment again if the records are still local. Findings of lost segments do not survive a restart.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use dlog_backup::OpenManifest;
use dlog_backup::tiering::Remains;
use dlog_broker_cluster::message::uploads::{Mend, Mended};
use dlog_env::task::BoxFuture;
use dlog_remote::{
    Chain, Decided, EpochStart, Manifest, PartitionId, RemoteSegment, StoredSegment, Summary,
    object,
};
use dlog_storage::Log;

use super::change::{self, Change};
use super::{Failed, Remote, read};

impl Remote {
    /// Does a task in a partition that this node leads.
    pub fn mend(
        self: &Arc<Self>,
        id: PartitionId,
        task: Mend,
    ) -> BoxFuture<'_, Result<Mended, String>> {
        Box::pin(async move {
            let session = self.session().ok_or("its leader has no dlog.remote.url")?;
            let led = session.led((id.topic, id.partition));
            let led = led.ok_or(
                "its leader does not serve it yet: try again, and see `dlog remote status`",
            )?;
            if !session.is_writable(self) {
                return Err(
                    "its leader cannot write to object storage: see `dlog remote status`"
                        .to_owned(),
                );
            }
            let _changing = led.changing.lock().await;
            led.state.lock().open = None;
            let mended = Change::new(self, &session, &led).mend(&task).await;
            session.reader.forget_failures();
            mended.map_err(|error| match error {
                Failed::Changed => format!("{error}: try again"),
                error => error.to_string(),
            })
        })
    }
}

impl Change<'_> {
    async fn mend(&self, task: &Mend) -> Result<Mended, Failed> {
        let (mut is_rebuilt, led) = (false, self.led);
        let repairs = matches!(task, Mend::Repair | Mend::RepairWithChecksums);
        if repairs {
            self.restore_store_id().await?;
        }
        let mut open = match self.reload().await {
            Err(Failed::Halted(_)) if repairs => {
                self.session.check_store_id(self.remote).await?;
                self.rebuild().await?;
                is_rebuilt = true;
                self.reload().await?
            }
            open => open?,
        };
        self.list_objects(open.stored()).await?;
        match task {
            Mend::Inspect => {}
            Mend::Repair => {
                self.read_segments(open.stored(), led.log.local_start_offset())
                    .await?;
            }
            Mend::RepairWithChecksums => self.read_segments(open.stored(), 0).await?,
            Mend::ForgetLost(offsets) => self.forget(&mut open, offsets, &[]).await?,
            Mend::ForgetHeld(offsets) => self.forget(&mut open, &[], offsets).await?,
        }
        let held = self.next_held(open.stored()).await?;
        let held = held.iter().map(RemoteSegment::offsets).collect();
        let mut known = led.state.lock();
        let lost = led.lost(&known);
        (known.open, known.failure, known.not_before_ms) = (Some(open), None, 0);
        Ok(Mended {
            is_rebuilt,
            lost: joined(lost),
            held: joined(held),
        })
    }

    /// The held segments that `dlog topic restore --lost` reads now. Only these can be given up. Those that no lost manifest
    /// describes come last.
    async fn next_held(&self, stored: &Manifest) -> Result<Vec<RemoteSegment>, Failed> {
        if stored.held().is_empty() {
            return Ok(Vec::new());
        }
        let lost = self
            .session
            .archive
            .next_lost(self.led.id(), stored)
            .await?;
        let described = lost
            .map(|lost| stored.held_in(&lost))
            .filter(|it| !it.is_empty());
        Ok(described.unwrap_or_else(|| stored.held().to_vec()))
    }

    /// Writes the id of the metadata into a store that lacks it, if that store has objects of this partition.
    async fn restore_store_id(&self) -> Result<(), Failed> {
        let (archive, id) = (&self.session.archive, self.led.id());
        let Some(store_id) = self.remote.cluster.image().tiering().store_id() else {
            return Ok(());
        };
        *self.session.store_id_seen_ms.lock().await = None;
        let is_damaged = match archive.read_store_id().await {
            Ok(Some(_)) => return Ok(()),
            Err(error) if !error.is_damage() => return Err(error.into()),
            found => found.is_err(),
        };
        if !archive
            .store
            .list(&archive.names.partition(id))
            .await?
            .is_empty()
        {
            if is_damaged {
                archive.store.delete(&archive.names.store_id()).await?;
            }
            archive.write_store_id(store_id).await?;
        }
        Ok(())
    }

    /// Replaces the manifest by one that lists the segments which agree with the log.
    async fn rebuild(&self) -> Result<(), Failed> {
        let (archive, led, now_ms) = (&self.session.archive, self.led, self.store_ms());
        if !led.partition.is_settled() {
            return Err(Failed::Changed);
        }
        let mut open = archive.open_manifest(led.id(), led.epoch).await?;
        let (remains, own) = (archive.remains(led.id()).await?, led.clone());
        let mut draft = open.writer.begin(self.remote.node.random.uuid()).clone();
        let list = move || {
            let unknown = list_again(&own.log, &remains, &mut draft, now_ms);
            own.check_leads()
                .and(unknown)
                .map(|unknown| (draft, unknown))
        };
        let (mut draft, unknown) = self.session.read(self.remote, list).await?;
        let end = draft.remote_end();
        change::describe(led, &mut draft, end);
        if let Some(lost) = lost_manifest(&draft, &unknown)? {
            let name = archive.names.lost(led.id(), led.epoch, draft.change());
            archive
                .put_once(&name, object::seal(Vec::new(), &lost).into())
                .await?;
        }
        let (segments, held) = (draft.segments().len(), draft.held().len());
        *change::draft(&mut open)? = draft;
        open.commit(archive).await?;
        tracing::warn!(event = "remote_manifest_rebuilt", topic = %led.partition.topic, partition = led.partition.index, segments, held, "a manifest was rebuilt from the footers of its segments");
        Ok(())
    }

    /// Gives up lost records and held segments, as far as an operator has named their offsets.
    async fn forget(
        &self,
        open: &mut OpenManifest,
        lost: &[Range<i64>],
        held: &[Range<i64>],
    ) -> Result<(), Failed> {
        let (led, now_ms) = (self.led, self.store_ms());
        let log = led.observe(self.remote.node.monotonic_ms());
        let (progress, broken) = {
            let known = led.state.lock();
            (known.progress.clone(), led.lost(&known))
        };
        let is_among = |named: &[Range<i64>], it: &Range<i64>| {
            named
                .iter()
                .any(|named| named.start <= it.start && it.end <= named.end)
        };
        let next = self.next_held(open.stored()).await?.into_iter();
        let named_segments = next.filter(|it| is_among(held, &it.offsets()));
        let mut chosen = BTreeSet::new();
        chosen.extend(named_segments.map(|it| it.name));
        let draft = open.writer.begin(self.remote.node.random.uuid());
        for offsets in broken.iter().filter(|it| is_among(lost, it)) {
            // The next change replaces the part of the segment that is still local.
            let name = draft
                .released_from(offsets.start)
                .next()
                .map(|it| it.segment.name);
            name.inspect(|name| draft.give_up_records(*name));
        }
        draft.give_up_held(|it| chosen.contains(&it.name), now_ms);
        self.commit(open, &progress, log.end).await?;
        tracing::warn!(event = "remote_records_forgotten", topic = %led.partition.topic, partition = led.partition.index, ?lost, ?held, "an operator has discarded records with `dlog remote forget`");
        led.partition.wake();
        Ok(())
    }
}

/// Lists all objects in a draft: as segments of the log, as held ones or as garbage. Returns the held ones that no lost manifest
/// describes. Waits for the disk.
fn list_again(
    log: &Log,
    remains: &Remains,
    draft: &mut Manifest,
    now_ms: i64,
) -> Result<Vec<StoredSegment>, Failed> {
    let (start, local_start) = (log.log_start_offset(), log.local_start_offset());
    let mut candidates = Vec::new();
    for stored in &remains.segments {
        let (end, last) = (stored.segment.end_offset, stored.segment.content.last);
        let may_list = end > start && (stored.lender.is_none() || end <= local_start);
        let has_epoch = last.epoch < 0 || log.epoch_at(end - 1).is_none_or(|it| it == last.epoch);
        if may_list && has_epoch && read::has_last_batch(log, &stored.segment)? {
            candidates.push(stored.clone());
        }
    }
    let ends = candidates.iter().map(|it| it.segment.end_offset);
    let chain = Chain::find(&candidates, start..ends.fold(local_start, i64::max));
    let decided = Decided {
        stable: log.last_stable_offset(),
        high_watermark: log.high_watermark(),
    };
    let aborted = read::aborted(log, &(local_start..i64::MAX), decided.high_watermark)?;
    draft.clear(start);
    chain.list_in(draft, local_start, decided, aborted)?;

    let own = remains.segments.iter().filter(|it| it.lender.is_none());
    let mut described = BTreeSet::new();
    described.extend(remains.held.iter().map(|it| it.name));
    let mut unknown = Vec::new();
    let mut objects = remains.others.clone();
    for stored in own.filter(|it| !chain.has(it.segment.name)) {
        let segment = stored.segment;
        let is_superfluous = segment.end_offset <= start || chain.covers(&segment.offsets());
        if described.contains(&segment.name) {
            draft.hold(segment);
        } else if !is_superfluous {
            draft.hold(segment);
            unknown.push(stored.clone());
        }
        objects.push((segment.name, segment.content.size_bytes));
    }
    // An object with a damaged footer may have the only batches of its offsets.
    for (name, size_bytes) in remains.others.iter().copied() {
        let first = name.base_offset.max(start);
        if first < local_start && !chain.covers(&(first..first + 1)) {
            let mut segment =
                RemoteSegment::without_object(name.base_offset..first + 1, Summary::default());
            (segment.name, segment.content.size_bytes) = (name, size_bytes);
            draft.hold(segment);
        }
    }
    let objects = objects
        .into_iter()
        .map(|(name, size_bytes)| (name, size_bytes, now_ms));
    draft.retire_orphans(objects, now_ms, 0);
    Ok(unknown)
}

/// The manifest from which `dlog topic restore --lost` reads held segments.
fn lost_manifest(repaired: &Manifest, held: &[StoredSegment]) -> Result<Option<Manifest>, Failed> {
    let start = held.iter().map(|it| it.segment.name.base_offset).min();
    let Some((start, end)) = start.zip(held.iter().map(|it| it.segment.end_offset).max()) else {
        return Ok(None);
    };
    let mut lost = repaired.clone();
    lost.clear(start);
    lost.origin.topic = repaired.origin.topic.clone();
    Chain::find(held, start..end).list_in(&mut lost, end, Decided::default(), Vec::new())?;
    for segment in lost.segments().to_vec() {
        let (epoch, offset) = (segment.content.last.epoch, segment.name.base_offset);
        if segment.name.change.is_nil() {
            lost.give_up_records(segment.name);
        } else if lost
            .origin
            .epochs
            .last()
            .is_none_or(|last| last.epoch < epoch)
        {
            lost.origin.epochs.push(EpochStart { epoch, offset });
        }
    }
    Ok(Some(lost))
}

/// Joins ranges that touch or overlap.
fn joined(mut ranges: Vec<Range<i64>>) -> Vec<Range<i64>> {
    ranges.sort_by_key(|it| it.start);
    ranges.dedup_by(|next, kept| {
        let touches = next.start <= kept.end;
        kept.end = if touches {
            kept.end.max(next.end)
        } else {
            kept.end
        };
        touches
    });
    ranges
}
