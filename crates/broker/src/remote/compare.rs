//! Reads the manifest of a led partition, and makes it agree with the log.

use std::sync::Arc;

use dlog_backup::{Error, OpenManifest};
use dlog_remote::{Agreement, Fenced, Manifest, object};

use super::change::{self, Change};
use super::{Failed, read};
use crate::cluster::Command;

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
        if !led.is_copied {
            return Ok((open, None));
        }
        let (manifest, marks, reader) = (
            open.stored().clone(),
            remote.marks_of(led.partition.key()),
            Arc::clone(led),
        );
        let agreement = self.session.read(remote, move || {
            let log = &reader.log;
            let epoch_end = log.end_offset_for_epoch(manifest.leader_epoch());
            let epoch_end = epoch_end.map_or_else(|| log.log_end_offset(), |(_, end)| end);
            let agreement = dlog_remote::compare(&manifest, epoch_end, marks, |segment| {
                read::has_last_batch(log, segment)
            });
            reader.check_leads().and(agreement)
        });
        let agreement = agreement.await?;
        if agreement.is_lost {
            self.give_up_lost(&mut open, agreement).await?;
        }
        Ok((open, agreement.tail_end))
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
        lost.raise_log_start(agreement.common_end.unwrap_or(0), now_ms);
        let name = archive.names.lost(led.id(), led.epoch, lost.change());
        archive
            .put_once(&name, object::seal(Vec::new(), &lost).into())
            .await?;

        let draft = open.writer.begin(self.remote.node.random.uuid());
        match agreement.common_end {
            Some(end) => draft.truncate(end, now_ms),
            None => draft.restart_at(led.log.log_start_offset(), now_ms),
        }
        draft.origin.lineage = 0;
        change::describe(led, draft, draft.remote_end());
        open.commit(archive).await?;
        let topic = &led.partition.topic;
        tracing::warn!(event = "remote_records_lost", %topic, partition = led.partition.index, from = lost.log_start(), "the store has records that this leader lacks, and follows its log from now on. For some days, this restores them: dlog topic restore {topic} --lost --as NAME");
        Ok(())
    }
}
