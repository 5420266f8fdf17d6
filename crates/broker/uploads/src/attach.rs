//! Lists the released segments of a restored partition in its manifest, so that their records need no room on the disk.
//!
//! A recovery within one store *borrows* the objects of the old cluster. All other restores copy them through this node. The log then
//! begins after them. *Each step can be repeated after a crash, also by another node.*

use std::sync::Arc;

use dlog_backup::recovered_metadata::facts_in;
use dlog_backup::segments::copy_released;
use dlog_backup::{Archive, OpenManifest};
use dlog_objects::Store;
use dlog_remote::{Manifest, PartitionCopy, PartitionId, Piece, Release, RemoteSegment};
use futures_util::future::join_all;

use super::change::draft;
use super::restored_log::{RestoredLog, other_producer_id};
use super::restoring::Shared;
use super::{Failed, Session, blocking, location, periods, sleep_ms, stale};

/// Least number of segments that are copied between two writes of the manifest.
const SEGMENTS_PER_CHANGE: usize = 2 * Store::MAX_PARALLEL;

/// The attaching of one partition.
struct Attaching<'a> {
    shared: &'a Shared,
    session: Arc<Session>,
    log: &'a RestoredLog,
    source: &'a Archive,
}

impl Shared {
    /// Attaches the first pieces of a copy to an empty log, if its topic is tiered and this cluster has a store. Otherwise the
    /// restore appends them.
    pub(super) async fn attach(
        &self,
        log: &RestoredLog,
        source: &Archive,
        copy: &PartitionCopy,
    ) -> Result<(), Failed> {
        let (remote, pieces) = (&self.remote, copy.attachable(log.restore.until_ms));
        let local = log.partition.online_log()?;
        let facts = {
            // The topic may be deleted during the restore. Later metadata then lacks its replication factor.
            let image = remote.cluster.image();
            let topic = image.topic_by_id(log.partition.topic_id);
            let tiered = topic.filter(|topic| topic.is_tiered());
            tiered.map(|topic| Arc::new(facts_in(&image, topic)))
        };
        let Some(facts) = facts else {
            return Ok(());
        };
        let own_store = {
            let settings = &remote.node.settings().remote;
            location(settings)
                .ok()
                .flatten()
                .filter(|_| !settings.dlog_read_only)
        };
        // A store that has refused the plan would refuse the manifest, too.
        let is_usable = own_store
            .is_some_and(|it| log.restore.planned.is_none() || it.url() != log.restore.url);
        let is_empty = local.log_start_offset() == local.log_end_offset();
        if !is_usable
            || !is_empty
            || pieces
                .last()
                .is_none_or(|it| it.offsets.end <= copy.offsets.start)
        {
            return Ok(());
        }
        let attaching = Attaching {
            session: self.checked_session().await?,
            shared: self,
            log,
            source,
        };
        let archive = &attaching.session.archive;
        let mut open = archive.open_manifest(attaching.id(), log.epoch).await?;
        loop {
            let first = pieces.partition_point(|it| {
                it.offsets.end <= open.stored().remote_end().max(copy.offsets.start)
            });
            if first == pieces.len() {
                break;
            }
            let is_new = !open.stored().exists();
            let draft = open.writer.begin(remote.node.random.uuid());
            draft.raise_log_start(copy.offsets.start, attaching.session.now_ms(&remote.node));
            draft.origin.topic = facts.clone();
            if is_new {
                // A leader takes segments without a manifest for a lost manifest, so an empty one is written first.
                open.commit(archive).await?;
                continue;
            }
            draft.origin.epochs.clone_from(&copy.epochs);
            attaching
                .attach_some(&mut open, &pieces[first..], first)
                .await?;
        }
        let (log, prefix) = (log.clone(), stale::prefix_of(open.stored(), 0));
        let reset = move || {
            Ok(log
                .partition
                .while_following(log.epoch, |log| log.reset_after(&prefix))?)
        };
        blocking(&remote.node, reset).await
    }

    /// The store of this cluster, when it can be written and all nodes have its id.
    async fn checked_session(&self) -> Result<Arc<Session>, Failed> {
        let remote = &self.remote;
        let session = remote.until_session().await;
        while !session.is_writable(remote) {
            if let Some(reason) = session.outage(remote) {
                return Err(Failed::Other(reason));
            }
            sleep_ms(periods(&remote.node).tick_ms() / 10).await;
        }
        let _one_at_a_time = self.beginning.lock().await;
        if !session.check_store_id(remote).await? {
            let begun = remote.begin_tiering().await;
            begun.map_err(|error| Failed::Other(error.to_string()))?;
        }
        Ok(session)
    }
}

impl Attaching<'_> {
    fn id(&self) -> PartitionId {
        self.log.partition.key().into()
    }

    fn is_topic_restore(&self) -> bool {
        self.log.restore.cluster == self.session.archive.names.cluster()
    }

    /// Lists the first of these pieces in the draft, and writes it. `listed` pieces came before them.
    async fn attach_some(
        &self,
        open: &mut OpenManifest,
        pieces: &[Piece],
        listed: usize,
    ) -> Result<(), Failed> {
        let (archive, draft) = (&self.session.archive, draft(open)?);
        // A manifest can borrow only from its own partition. A recovery that takes over a restore has pieces of another topic.
        let is_own = |piece: &Piece| {
            dlog_remote::names::parse_partition(&piece.object).is_none_or(|id| id == self.id())
        };
        let borrows = self.source.store.url() == archive.store.url()
            && !self.is_topic_restore()
            && pieces.iter().all(is_own);
        let entries = match borrows {
            true => pieces.iter().map(Piece::borrowed).collect(),
            false => {
                // The manifest is written whole each time, so the steps grow with it.
                let some = pieces.iter().take(SEGMENTS_PER_CHANGE.max(listed / 8));
                let copies = join_all(
                    some.map(|piece| self.copy(draft, piece))
                        .collect::<Vec<_>>(),
                );
                copies.await.into_iter().collect::<Result<Vec<_>, _>>()?
            }
        };
        for (piece, entry) in pieces.iter().zip(entries) {
            draft.skip_to(piece.offsets.start)?;
            match entry {
                Some((segment, release)) => draft.attach(segment, Some(release))?,
                None => draft.skip_to(piece.offsets.end)?,
            }
        }
        let end = draft.remote_end();
        draft.origin.epochs.retain(|it| it.offset < end);
        draft.origin.log_end = end;
        Ok(open.commit(archive).await?)
    }

    /// Copies a piece into this cluster. `None` if it is damaged, and an operator has allowed to go on without it.
    async fn copy(
        &self,
        draft: &Manifest,
        piece: &Piece,
    ) -> Result<Option<(RemoteSegment, Release)>, Failed> {
        let (remote, archive, id) = (&self.shared.remote, &self.session.archive, self.id());
        // The download and its copy are in memory at the same time.
        let _room = self.shared.reserve(2 * piece.object_bytes).await?;
        let producer_id = self
            .is_topic_restore()
            .then_some(other_producer_id as fn(i64) -> i64);
        let copied = async {
            let object = self
                .source
                .read_bytes(&piece.object, 0..piece.object_bytes)
                .await?;
            let (piece, unusable) = (piece.clone(), self.source.unusable(&piece.object));
            let copy =
                move || Ok(copy_released(&object, &piece, id, producer_id).map_err(unusable)?);
            blocking(&remote.node, copy).await
        };
        let copied = match copied.await {
            Err(Failed::Store(error)) if self.log.skips(remote, piece, &error) => return Ok(None),
            copied => copied?,
        };
        let segment = draft.new_segment(piece.offsets.clone(), copied.content);
        archive
            .put_once(&archive.names.segment(id, segment.name), copied.object)
            .await?;
        remote.restores.add(piece.size_bytes());
        Ok(Some((segment, copied.release)))
    }
}
