//! Reads the manifest of a led partition, and makes it agree with the log. A tiered partition halts if it cannot trust it.

use std::sync::Arc;

use dlog_backup::{Error, OpenManifest};
use dlog_broker_cluster::Command;
use dlog_remote::{Agreement, Fenced, Manifest, Marks, object};
use dlog_storage::Log;
use dlog_storage::planted::{Fault, is_planted};

use super::change::{self, Change};
use super::{Failed, read};

/// Compares a leader's log with its manifest. Waits for the disk.
fn agreement(log: &Log, manifest: &Manifest, marks: Option<Marks>) -> Result<Agreement, Failed> {
    let epoch_end = log.end_offset_for_epoch(manifest.leader_epoch());
    let epoch_end = epoch_end.map_or_else(|| log.log_end_offset(), |(_, end)| end);
    dlog_remote::compare(manifest, epoch_end, marks, |segment| {
        let (offset, epoch) = (segment.end_offset - 1, segment.content.last.epoch);
        Ok(read::has_original(log, &manifest.origin, offset, epoch)
            || read::has_last_batch(log, segment)?)
    })
}

impl Change<'_> {
    /// Returns the manifest, and the offset at which tails continue if that is known.
    pub(super) async fn load(&self) -> Result<(OpenManifest, Option<i64>), Failed> {
        let (remote, led) = (self.remote, self.led);
        let mut open = match self
            .session
            .archive
            .open_manifest(led.id(), led.epoch)
            .await
        {
            Err(Error::Fenced(Fenced(epoch))) => return Err(self.fenced(epoch).await),
            open => open?,
        };
        self.check_trust(&mut open).await?;
        if !led.is_copied {
            return Ok((open, None));
        }
        let (manifest, marks, reader) = (
            open.stored().clone(),
            remote.marks_of(led.partition.key()),
            Arc::clone(led),
        );
        let agreement = self.session.read(remote, move || {
            let agreement = agreement(&reader.log, &manifest, marks);
            reader.check_leads().and(agreement)
        });
        let agreement = agreement.await?;
        if agreement.is_lost && led.is_deleted {
            let reason = "object storage contains records that the log lacks";
            return Err(Failed::Halted(reason.to_owned()));
        }
        if agreement.is_lost {
            self.give_up_lost(&mut open, agreement).await?;
        }
        Ok((open, agreement.tail_end))
    }

    /// Halts a tiered partition whose manifest may lack released segments. A change would take those for orphans, and delete them.
    async fn check_trust(&self, open: &mut OpenManifest) -> Result<(), Failed> {
        let (archive, led, log) = (&self.session.archive, self.led, &self.led.log);
        if !led.tiering().is_tiered() && !log.has_offloaded() {
            return Ok(());
        }
        self.session.check_store_id(self.remote).await?;
        let halted = |state: &str| {
            let (url, topic) = (
                archive.store.url_of(&archive.names.manifest(led.id())),
                &led.partition.topic,
            );
            Err(Failed::Halted(format!(
                "{url} {state}. Put it back, or run `dlog remote repair {topic}`"
            )))
        };
        if !open.stored().exists() {
            // An unfinished first change of an older release may have left segments.
            let never_had_one = led.manifest().is_some_and(|known| !known.exists());
            let is_new =
                !log.has_offloaded() && (never_had_one || !archive.has_segments(led.id()).await?);
            if !is_new && !is_planted(Fault::MissingManifestIsEmpty) {
                return halted("is missing or damaged");
            }
            // From now on, segments without a manifest are never those of an unfinished first change.
            let draft = open.writer.begin(self.remote.node.random.uuid());
            draft.raise_log_start(log.local_start_offset(), self.store_ms());
            change::describe(led, draft, 0);
            open.commit(archive).await?;
        }
        self.skip_deleted(open.stored().log_start()).await?;
        if log.has_offloaded() && log.local_start_offset() > open.stored().released_end() {
            return halted("lacks offloaded records, so it may be an older version");
        }
        Ok(())
    }

    /// Raises the log start over offloaded offsets before the start of the manifest. An earlier leader has deleted them, and this
    /// replica was out of sync then. *Local records always stay.*
    async fn skip_deleted(&self, manifest_start: i64) -> Result<(), Failed> {
        let (led, from) = (self.led.clone(), self.led.log.log_start_offset());
        let to = manifest_start.min(led.log.local_start_offset());
        if to <= from {
            return Ok(());
        }
        let skip = move || {
            if led.is_deleted {
                return Ok(led.log.delete_records_before(to).map(drop)?);
            }
            let deleted = led
                .partition
                .while_leading(led.epoch, |log| log.delete_records_before(to));
            deleted?.ok_or(Failed::Changed)?;
            tracing::info!(topic = %led.partition.topic, partition = led.partition.index, from, to, "an earlier leader has deleted offloaded records: the log start follows");
            Ok(())
        };
        self.session.read(self.remote, skip).await
    }

    /// Usually this node is deposed, and learns that in a moment. But after metadata were rolled back, the manifest has an epoch
    /// that no leader of today would reach.
    async fn fenced(&self, epoch: i32) -> Failed {
        let raise = Command::RaiseLeaderEpoch {
            partition: self.led.partition.key(),
            above: epoch,
        };
        let cluster = &self.remote.cluster;
        if cluster.catch_up().await
            && self
                .led
                .partition
                .is_in_epoch(&cluster.image(), self.led.epoch)
        {
            // A failure shows as the next refusal of the manifest.
            let _ = cluster.submit(raise).await;
        }
        Error::Fenced(Fenced(epoch)).into()
    }

    /// Saves the list of the records that the log lacks, and removes them from the manifest.
    async fn give_up_lost(
        &self,
        open: &mut OpenManifest,
        agreement: Agreement,
    ) -> Result<(), Failed> {
        let (archive, led, now_ms) = (&self.session.archive, self.led, self.store_ms());
        let mut lost = Manifest::clone(open.stored());
        // Offloaded records cannot be compared, and no log could replace them.
        let offloaded_end = led
            .log
            .has_offloaded()
            .then(|| led.log.local_start_offset());
        let common_end = agreement.common_end.max(offloaded_end);
        lost.raise_log_start(common_end.unwrap_or(0), now_ms);
        let name = archive.names.lost(led.id(), led.epoch, lost.change());
        archive
            .put_once(&name, object::seal(Vec::new(), &lost).into())
            .await?;

        let draft = open.writer.begin(self.remote.node.random.uuid());
        if lost.has_released() {
            // The lost manifest stays as long as its released segments, and needs its later ones, too.
            lost.unreleased().iter().for_each(|it| draft.hold(*it));
        }
        match common_end {
            Some(end) => draft.truncate(end, now_ms),
            None => draft.restart_at(led.log.log_start_offset(), now_ms),
        }
        if is_planted(Fault::UnheldSegments) {
            draft.give_up_held(|_| true, now_ms);
        }
        draft.origin.lineage = 0;
        change::describe(led, draft, draft.remote_end());
        open.commit(archive).await?;
        let topic = &led.partition.topic;
        tracing::warn!(event = "remote_records_lost", %topic, partition = led.partition.index, from = lost.log_start(), "object storage contains records that this leader lacks. Uploads now follow the leader's log. For a limited time, you can restore the records with: dlog topic restore {topic} --lost --as NAME");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use dlog_remote::{Content, ManifestWriter};
    use dlog_storage::record::BatchBuilder;
    use dlog_storage::{AppendMode, LogConfig};
    use uuid::Uuid;

    use super::*;

    #[test]
    fn a_copy_that_an_earlier_leader_has_compacted_further_is_not_lost() {
        let directory = tempfile::tempdir().unwrap();
        let log = Log::open(directory.path(), LogConfig::default()).unwrap();
        let mut batch = BatchBuilder::new();
        batch.push(1, Some(b"key"), None, &[]).unwrap();
        let mode = AppendMode::Leader {
            leader_epoch: 0,
            log_append_time: None,
        };
        log.append_batches(batch.build().unwrap(), mode).unwrap();

        // The copy of the batch has the same epoch and another checksum.
        let mut writer = ManifestWriter::new(0, Manifest::default()).unwrap();
        let manifest = writer.begin(Uuid::max());
        manifest.append(0..1, Content::default()).unwrap();
        for (leader_epoch, compacted_before, is_lost) in [(0, 1, true), (1, 0, true), (1, 1, false)]
        {
            log.lead(leader_epoch, false).unwrap();
            manifest.origin.compacted_before = compacted_before;
            let found = agreement(&log, manifest, None).unwrap();
            assert_eq!(
                found.is_lost, is_lost,
                "epoch {leader_epoch}, compacted before {compacted_before}"
            );
        }
    }
}
