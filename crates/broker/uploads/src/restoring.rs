//! Restores the partitions that the metadata give to this node, and reports them to the controller when they are whole.
//!
//! A restore has no state besides its log. After a restart it continues at the log's end.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use dlog_backup::{Archive, Error, recovery};
use dlog_broker_cluster::Command;
use dlog_broker_cluster::restore::RestoreStep;
use dlog_broker_node::partitions::PartitionKey;
use dlog_env::task::boxed;
use dlog_metadata::MetadataImage;
use dlog_metadata::restore::{PlannedEnd, Restore};
use dlog_objects::Location;
use dlog_remote::{Backup, Manifest, PartitionCopy, PartitionId, Piece};
use dlog_storage::Role;
use parking_lot::Mutex;
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinSet;

use super::restored_log::RestoredLog;
use super::{Failed, Remote, blocking, retry_ms, sleep_ms};

/// Number of partitions that are restored at a time.
const PARALLEL_PARTITIONS: usize = 16;

/// Number of pieces of one partition that are downloaded ahead of its appends.
const PIECES_AHEAD: usize = 16;

/// Tails up to this size are read whole and kept, because many partitions have a piece in each.
const MAX_KEPT_TAIL_BYTES: u64 = 1 << 20;

/// Time between two looks at the metadata and at the finished partitions, in ms.
const CHECK_INTERVAL_MS: i64 = 100;

/// Longest pause after a failure, in ms.
const MAX_RETRY_MS: i64 = 5_000;

/// The name of the backup in a restore of the newest state without a plan in the store.
const NEWEST: &str = "";

/// The progress of the restores of this node.
#[derive(Default)]
pub(super) struct Restores {
    bytes: AtomicU64,
}

impl Restores {
    pub(super) fn restored_bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    pub(super) fn add(&self, bytes: u64) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }
}

/// A piece, the task that downloads it, and its room in the buffer.
type Download = (Piece, JoinSet<Result<Bytes, Error>>, OwnedSemaphorePermit);

/// Values that are read once, by their names.
struct Cache<T>(Mutex<BTreeMap<String, Arc<OnceCell<T>>>>);

impl<T> Default for Cache<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T: Clone> Cache<T> {
    async fn get(
        &self,
        name: &str,
        read: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let cell = self.0.lock().entry(name.to_owned()).or_default().clone();
        cell.get_or_try_init(|| read).await.cloned()
    }
}

/// The state that the restores of all partitions share, for one value of `dlog.remote.options`.
pub(super) struct Shared {
    pub(super) remote: Arc<Remote>,
    /// Held while a partition gives the store its id.
    pub(super) beginning: tokio::sync::Mutex<()>,
    options: String,
    turns: Semaphore,
    buffer: Arc<Semaphore>,
    /// The size of `buffer`. The kept tails may take half as much.
    buffer_bytes: u32,
    backups: Cache<(Archive, Option<Arc<Backup>>)>,
    parts: Cache<Arc<[PartitionCopy]>>,
    tails: Cache<Bytes>,
    tail_bytes: AtomicU64,
}

/// The restore of one partition. Dropping it ends the work.
struct Running {
    log: RestoredLog,
    /// `None` during the first attempt; then the result of the last one.
    result: Arc<Mutex<Option<Result<(), String>>>>,
    _task: JoinSet<()>,
}

/// Never returns.
pub(super) async fn run(remote: &Arc<Remote>) {
    let mut metadata = remote.cluster.controller.watch();
    loop {
        if remote.cluster.image().restores().next().is_some() {
            restore_all(remote).await;
        } else if metadata.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// Works until no topic is being restored, or the options of the store change.
async fn restore_all(remote: &Arc<Remote>) {
    let buffer_bytes = remote
        .node
        .settings()
        .remote
        .dlog_remote_restore_buffer_bytes;
    let shared = Arc::new(Shared {
        remote: remote.clone(),
        beginning: tokio::sync::Mutex::default(),
        options: remote.node.settings().remote.dlog_remote_options.clone(),
        turns: Semaphore::new(PARALLEL_PARTITIONS),
        buffer: Arc::new(Semaphore::new(buffer_bytes as usize)),
        buffer_bytes,
        backups: Cache::default(),
        parts: Cache::default(),
        tails: Cache::default(),
        tail_bytes: AtomicU64::new(0),
    });
    let mut running = BTreeMap::new();
    remote.restores.bytes.store(0, Ordering::Relaxed);
    loop {
        let image = remote.cluster.image();
        running = shared.follow(&image, running);
        let failed = running
            .values()
            .find_map(|one| Some((&one.log.partition, one.result.lock().clone()?.err()?)));
        let problem = failed.map(|(partition, reason)| {
            format!(
                "{}-{} cannot be restored: {reason}",
                partition.topic, partition.index
            )
        });
        remote.report("restore", problem);
        if image.restores().next().is_none()
            || remote.node.settings().remote.dlog_remote_options != shared.options
        {
            return;
        }
        report_finished(remote, &image, &running).await;
        sleep_ms(CHECK_INTERVAL_MS).await;
    }
}

async fn report_finished(
    remote: &Remote,
    image: &MetadataImage,
    running: &BTreeMap<PartitionKey, Running>,
) {
    let finished = running
        .iter()
        .filter(|(_, one)| *one.result.lock() == Some(Ok(())));
    let partitions: Vec<_> = finished
        .map(|(key, one)| ((*key).into(), one.log.epoch))
        .collect();
    if let Some(own) = image
        .broker(remote.node.node_id())
        .filter(|_| !partitions.is_empty())
    {
        let finish = RestoreStep::Finish {
            node: own.node_id,
            registered: own.epoch,
            partitions,
            now_ms: Some(remote.node.now_ms()),
        };
        // The next look repeats it.
        let _ = remote.cluster.submit(Command::Restore(finish)).await;
        for (topic, _) in image
            .restores()
            .filter(|(topic, _)| remote.cluster.image().restore(topic.id).is_none())
        {
            tracing::info!(event = "topic_restored", topic = %topic.name, "all partitions of the topic are restored");
        }
    }
}

impl Shared {
    /// Begins the restores that the metadata give to this node, and ends all others.
    fn follow(
        self: &Arc<Self>,
        image: &MetadataImage,
        mut before: BTreeMap<PartitionKey, Running>,
    ) -> BTreeMap<PartitionKey, Running> {
        let mut restores: Vec<_> = image.restores().collect();
        // Groups come first: their members need them for every topic.
        restores.sort_by_key(|(topic, _)| !topic.name.starts_with("__"));
        let mut running = BTreeMap::new();
        for (topic, restore) in restores {
            let hosted = self.remote.partitions.topic_by_id(topic.id);
            for partition in hosted.iter().flat_map(|hosted| hosted.partitions()) {
                let now = topic
                    .partition(partition.index)
                    .filter(|now| now.is_restoring && now.replicas == [self.remote.node.node_id()]);
                let Some(epoch) = now.map(|now| now.leader_epoch) else {
                    continue;
                };
                let known = before.remove(&partition.key());
                let known = known.filter(|one| {
                    one.log.epoch == epoch && Arc::ptr_eq(&one.log.partition, partition)
                });
                if known.is_some()
                    || !partition
                        .log()
                        .is_ok_and(|log| log.role() != Role::Follower { epoch })
                {
                    let log = RestoredLog {
                        partition: partition.clone(),
                        epoch,
                        restore: restore.clone(),
                    };
                    running.insert(partition.key(), known.unwrap_or_else(|| self.begin(log)));
                }
            }
        }
        running
    }

    fn begin(self: &Arc<Self>, log: RestoredLog) -> Running {
        let (mut task, result) = (JoinSet::new(), Arc::new(Mutex::new(None)));
        let (shared, own_log, own_result) = (self.clone(), log.clone(), result.clone());
        task.spawn(boxed(async move {
            for failures in 1.. {
                let restored = shared
                    .restore(&own_log)
                    .await
                    .map_err(|error| with_way_out(&error));
                let is_done = restored.is_ok();
                *own_result.lock() = Some(restored);
                if is_done {
                    return;
                }
                sleep_ms(retry_ms(&shared.remote.node, failures, MAX_RETRY_MS)).await;
            }
        }));
        Running {
            log,
            result,
            _task: task,
        }
    }

    /// The store of a restore, and the records of one partition in it.
    async fn source(
        &self,
        restore: &Restore,
        partition: i32,
    ) -> Result<(Archive, PartitionCopy), Error> {
        let open = async {
            let location = Location::parse(&restore.url, &self.options)
                .map_err(|error| Error::Refused(error.to_string()))?;
            let archive =
                Archive::new(self.remote.cluster.stores.open(&location), &restore.cluster)?;
            let backup = match &*restore.backup {
                NEWEST => None,
                name => Some(Arc::new(archive.read_backup(name).await?.0)),
            };
            Ok((archive, backup))
        };
        let (archive, backup) = self.backups.get(&restore.backup, open).await?;
        let id = PartitionId {
            topic: restore.topic,
            partition,
        };
        let copies = self.copies_around(&archive, backup.as_deref(), id).await?;
        let mut copy = match copies.binary_search_by_key(&id, |copy| copy.id) {
            Ok(at) => copies[at].clone(),
            Err(_) => PartitionCopy::of_manifest(&archive.names, id, &Manifest::default()),
        };
        let planned = restore
            .planned
            .as_deref()
            .zip(usize::try_from(partition).ok());
        if let Some(planned) = planned.and_then(|(ends, at)| ends.get(at)) {
            self.hold_to_plan(&archive, &mut copy, *planned)?;
        }
        Ok((archive, copy))
    }

    /// The partitions of the part that may have this one. Without a backup, those of the newest state.
    async fn copies_around(
        &self,
        archive: &Archive,
        backup: Option<&Backup>,
        id: PartitionId,
    ) -> Result<Arc<[PartitionCopy]>, Error> {
        let Some(backup) = backup else {
            let read = async { Ok(recovery::newest_partitions(archive).await?.into()) };
            return self.parts.get(NEWEST, read).await;
        };
        let Some(part) = backup.part_of(id) else {
            return Ok(Arc::default());
        };
        let read = async { Ok(archive.read_part(part).await?.into()) };
        self.parts.get(&part.object, read).await
    }

    /// Ends a copy where the operator's plan ended it. The store may have changed since.
    fn hold_to_plan(
        &self,
        archive: &Archive,
        copy: &mut PartitionCopy,
        planned: PlannedEnd,
    ) -> Result<(), Error> {
        if copy.offsets.end < planned.end
            && !self
                .remote
                .node
                .settings()
                .remote
                .dlog_remote_restore_skip_damaged
        {
            // The next attempt reads the store again.
            self.parts.0.lock().remove(NEWEST);
            let url = archive.store.url_of(archive.names.cluster());
            return Err(Error::Missing(format!(
                "the manifest or tail with offset {} in {url}",
                copy.offsets.end
            )));
        }
        copy.used_end = copy.used_end.max(planned.used_end);
        copy.cut(planned.end);
        Ok(())
    }

    async fn restore(self: &Arc<Self>, log: &RestoredLog) -> Result<(), Failed> {
        let _turn = self.turns.acquire().await;
        let (archive, mut copy) = self.source(&log.restore, log.partition.index).await?;
        if let Some(mirrored) = self
            .remote
            .cluster
            .image()
            .ever_mirrored(log.partition.topic_id)
        {
            copy.used_end = copy.used_end.max(mirrored.used_end(log.partition.index));
        }
        self.attach(log, &archive, &copy).await?;
        let end = log.partition.online_log()?.log_end_offset();
        let mut pieces = std::mem::take(&mut copy.pieces);
        pieces.retain(|piece| piece.offsets.end > end);
        let (copy, (sender, mut downloads)) = (Arc::new(copy), mpsc::channel(PIECES_AHEAD));
        let mut ahead = JoinSet::new();
        ahead.spawn(
            self.clone()
                .download_all(archive.clone(), copy.id, pieces, sender),
        );
        while let Some((piece, mut download, _room)) = downloads.recv().await {
            let bytes = download
                .join_next()
                .await
                .and_then(Result::ok)
                .ok_or(Failed::Changed)?;
            let (remote, log, copy, archive) = (
                self.remote.clone(),
                log.clone(),
                copy.clone(),
                archive.clone(),
            );
            let appended = blocking(&self.remote.node, move || {
                log.append_piece(&remote, &archive, &copy, &piece, bytes)
            });
            let (size_bytes, wants_more) = appended.await?;
            self.remote.restores.add(size_bytes);
            if !wants_more {
                break;
            }
        }
        let (log, now_ms) = (log.clone(), self.remote.node.now_ms());
        let is_mirrored = self
            .remote
            .cluster
            .image()
            .mirrored(log.partition.topic_id)
            .is_some();
        blocking(&self.remote.node, move || {
            log.finish(&copy, is_mirrored, now_ms)
        })
        .await
    }

    /// Waits for room in the buffer.
    pub(super) async fn reserve(&self, bytes: u64) -> Result<OwnedSemaphorePermit, Failed> {
        let permits = bytes.min(self.buffer_bytes.into()) as u32;
        let room = self.buffer.clone().acquire_many_owned(permits).await;
        room.map_err(|_| Failed::Changed)
    }

    /// Starts the downloads in their order, each when there is room for it. So the oldest piece never waits for a later one.
    async fn download_all(
        self: Arc<Self>,
        archive: Archive,
        id: PartitionId,
        pieces: Vec<Piece>,
        downloads: mpsc::Sender<Download>,
    ) {
        for piece in pieces {
            let Ok(place) = downloads.reserve().await else {
                return;
            };
            let Ok(room) = self.reserve(piece.size_bytes()).await else {
                return;
            };
            let (mut download, shared, archive, own) =
                (JoinSet::new(), self.clone(), archive.clone(), piece.clone());
            download.spawn(async move { shared.download(&archive, id, &own).await });
            place.send((piece, download, room));
        }
    }

    /// Reads a piece. Segments may have taken the place of its tail.
    async fn download(
        &self,
        archive: &Archive,
        id: PartitionId,
        piece: &Piece,
    ) -> Result<Bytes, Error> {
        let read = self.read_object(archive, piece).await;
        let is_tail = dlog_remote::names::parse_partition(&piece.object).is_none();
        if !(is_tail && matches!(read, Err(Error::Missing(_)))) {
            return read;
        }
        match archive.read_from_segments(id, piece).await {
            Ok(Some(bytes)) => Ok(bytes),
            Err(error) if !error.is_damage() => Err(error),
            _ => read,
        }
    }

    async fn read_object(&self, archive: &Archive, piece: &Piece) -> Result<Bytes, Error> {
        let is_small_tail = dlog_remote::names::parse_partition(&piece.object).is_none()
            && piece.object_bytes <= MAX_KEPT_TAIL_BYTES;
        let has_room = || {
            self.tail_bytes.load(Ordering::Relaxed) < u64::from(self.buffer_bytes / 2)
                || self.tails.0.lock().contains_key(&*piece.object)
        };
        if !(is_small_tail && has_room()) {
            return archive.read_bytes(&piece.object, piece.bytes.clone()).await;
        }
        let read = async {
            self.tail_bytes
                .fetch_add(piece.object_bytes, Ordering::Relaxed);
            archive
                .read_bytes(&piece.object, 0..piece.object_bytes)
                .await
        };
        let tail = self.tails.get(&piece.object, read).await?;
        match tail.get(piece.bytes.start as usize..piece.bytes.end as usize) {
            Some(bytes) if dlog_storage::record::crc32c(bytes) == piece.crc32c => {
                Ok(tail.slice_ref(bytes))
            }
            // The object may have been repaired since it was kept.
            _ => archive.read_bytes(&piece.object, piece.bytes.clone()).await,
        }
    }
}

fn with_way_out(error: &Failed) -> String {
    match error {
        Failed::Store(error) if error.is_damage() => format!(
            "{error}. Put the object back, or continue without its records: dlog config set dlog.remote.restore.skip.damaged=true"
        ),
        error => error.to_string(),
    }
}
