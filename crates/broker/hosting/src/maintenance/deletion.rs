//! Removes the folders of deleted topics, and of partitions that have moved to other nodes.
//!
//! A deletion is a durable record of the metadata before any folder is touched. Then the folders are renamed, so that
//! the name is free at once. After `file.delete.delay.ms`, and after the topic's last upload, they are removed. Last, the metadata
//! forget the topic. *Until then they keep it, so that the next start continues the deletion after a crash at any moment.*

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use dlog_broker_cluster::Command;
use dlog_broker_node::partitions::HostedTopic;
use dlog_broker_node::partitions::directories::{self, Owner, deleted_name, folder_name};
use dlog_broker_node::state::UpkeepWork;
use dlog_env::task::boxed;
use dlog_metadata::TopicImage;
use dlog_metadata::configs::topic::TopicValues;
use dlog_storage::disk::Disk;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::deletions::Leftover;
use crate::state::HostState;

/// Number of folders that are removed before other work gets its turn.
const FOLDERS_AT_ONCE: usize = 32;

/// For the pacer, the removal of a directory or of a segment costs as much as writing this many bytes.
pub(super) const REMOVAL_COST_BYTES: u64 = 32 << 10;

/// Time between two checks whether the last upload of a deleted topic has finished.
const UPLOAD_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Number of logs of a deleted topic that are closed in parallel.
const PARALLEL_CLOSES: usize = 8;

/// Closes the logs of a deleted topic that this node must still upload, so that their directories contain all records.
pub(crate) fn close_for_upload(state: &HostState, topic: &TopicImage, hosted: &HostedTopic) {
    let indexes = state.remote.partitions_to_finish(topic);
    let logs = indexes
        .iter()
        .filter_map(|it| hosted.partition(*it)?.log().ok());
    let logs = Mutex::new(logs.collect::<Vec<_>>());
    let threads = indexes.len().min(PARALLEL_CLOSES);
    state.env.threads.side_by_side(threads, "dlog-close", || {
        while let Some(log) = { logs.lock().pop() } {
            if log.offline_reason().is_some() || log.close().is_err() {
                // The upload then reports that the directory may lack records.
                let _ = directories::unmark(&*state.env.disk, log.dir());
            }
        }
    });
}

/// Renames the folders of a topic whose deletion is durable, and plans their removal.
pub fn retire_topic(state: &HostState, topic: &Arc<TopicImage>) {
    let data_dir = &state.config.data_dir;
    let disk = &*state.env.disk;
    let ignores_case = disk.ignores_case(data_dir);
    for index in indexes(topic, 0) {
        let dir = data_dir.join(folder_name(&topic.name, index));
        // The folder may belong to a topic whose name differs only in case.
        if ignores_case && directories::owner(disk, &dir).ok() != Some(Some(Owner::Topic(topic.id)))
        {
            continue;
        }
        match disk.rename(&dir, &data_dir.join(deleted_name(topic, index))) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(event = "folder_stays", dir = %dir.display(), %error, "the directory of a deleted partition cannot be renamed yet");
            }
            _ => {}
        }
    }
    remove_later(state, topic.clone());
}

/// Renames the folder of a partition that has moved to other nodes, or that is copied again, and plans its removal.
/// Returns `false` when the disk refuses.
pub(crate) fn retire_partition(state: &HostState, topic: &Arc<TopicImage>, index: i32) -> bool {
    let (disk, data_dir) = (&*state.env.disk, &state.config.data_dir);
    // This comes first: a partition on that list without a folder counts as lost. And if the partition comes back, its
    // new folder must not be taken for this one, which had records.
    let forgotten = state.flushed.remove(topic.id, index);
    let forgotten = forgotten.map_err(|error| error.to_string());
    let retired = forgotten.and_then(|()| {
        directories::discard(disk, data_dir, topic, index).map_err(|error| error.to_string())
    });
    match retired {
        Ok(Some(folder)) => {
            let at = Instant::now() + delay(state, topic);
            state.deletions.add(at, Leftover::Folder(folder));
            // The thread is gone only when the server stops. The next start continues the removal.
            drop(state.upkeep.send(UpkeepWork::DeletionsChanged));
            true
        }
        Ok(None) => true,
        Err(error) => {
            tracing::warn!(event = "folder_stays", topic = %topic.name, partition = index, error, "the directory of a partition that is no longer needed cannot be removed yet");
            false
        }
    }
}

/// Plans the removal of the folders of deleted topics that the metadata remember, and of the given ones.
pub fn go_on(state: &HostState, folders: Vec<PathBuf>) {
    let image = state.image();
    let own = image
        .deleted_topics()
        .filter(|topic| image.has_folders(topic.id, state.node_id()));
    for topic in own {
        remove_later(state, topic.clone());
    }
    for folder in folders {
        let leftover = Leftover::Folder(folder);
        state.deletions.add(Instant::now(), leftover);
    }
}

/// Begins the last upload of a deleted topic, and plans the removal of its directories after `file.delete.delay.ms`.
pub(crate) fn remove_later(state: &HostState, topic: Arc<TopicImage>) {
    state.remote.finish_uploads(&topic);
    let at = Instant::now() + delay(state, &topic);
    state.deletions.add(at, Leftover::Topic(topic, 0));
    // The thread is gone only when the server stops. The next start continues the removal.
    drop(state.upkeep.send(UpkeepWork::DeletionsChanged));
}

/// `file.delete.delay.ms` of a topic that was deleted.
fn delay(state: &HostState, topic: &TopicImage) -> Duration {
    let (image, own) = (state.image(), Some(&topic.configs));
    let given = &state.settings().given;
    let values = TopicValues::resolve(own, &image, state.node_id(), given);
    // The limit keeps the sum with the current time from overflowing.
    let ms = u64::try_from(values.file_delete_delay_ms).unwrap_or_default();
    Duration::from_millis(ms).min(Duration::from_secs(u64::from(u32::MAX)))
}

fn indexes(topic: &TopicImage, from: usize) -> impl Iterator<Item = i32> + use<> {
    let count = topic.partitions.len();
    (from..count)
        .map(|index| i32::try_from(index).expect("partition counts are bounded far below i32::MAX"))
}

/// Removes the next folders that are due.
pub(super) fn remove_due(state: &HostState) {
    let Some(leftover) = state.deletions.take_due() else {
        return;
    };
    match leftover {
        Leftover::Folder(folder) => {
            if let Err(error) = remove_renamed(&*state.env.disk, &state.config.data_dir, &folder) {
                tracing::warn!(event = "folder_stays", folder = %folder.display(), %error, "a deleted partition stays on the disk until the next start");
            }
        }
        Leftover::Topic(ref topic, _) if !state.remote.release_deleted(topic.id) => {
            let at = Instant::now() + UPLOAD_CHECK_INTERVAL;
            state.deletions.add(at, leftover);
        }
        Leftover::Topic(topic, from) => remove_topic(state, topic, from),
    }
}

/// Makes the rename of a directory durable, and removes it. Otherwise a power loss could restore its old name without all its files.
fn remove_renamed(disk: &dyn Disk, data_dir: &Path, renamed: &Path) -> io::Result<()> {
    disk.sync_dir(data_dir)?;
    remove(disk, renamed)
}

fn remove_topic(state: &HostState, topic: Arc<TopicImage>, from: usize) {
    let data_dir = &state.config.data_dir;
    let removed = indexes(&topic, from)
        .take(FOLDERS_AT_ONCE)
        .try_for_each(|index| remove_partition(&*state.env.disk, data_dir, &topic, index));
    let next = from + FOLDERS_AT_ONCE;
    let forgotten = match removed {
        Ok(()) if next < topic.partitions.len() => {
            let rest = Leftover::Topic(topic, next);
            let pacer = state.env.flusher.pacer();
            pacer.spend(FOLDERS_AT_ONCE as u64 * REMOVAL_COST_BYTES);
            let mut at = Instant::now();
            if !state.guard.level().needs_space() {
                at += pacer.pause();
            }
            state.deletions.add(at, rest);
            return;
        }
        // A power loss must not bring back folders that the metadata have forgotten.
        Ok(()) => state.env.disk.sync_dir(data_dir),
        Err(error) => Err(error),
    };
    if let Err(error) = forgotten {
        tracing::warn!(event = "folder_stays", topic = %topic.name, %error, "directories of a deleted topic stay on the disk until the next start");
        return;
    }
    let command = Command::ForgetTopic {
        id: topic.id,
        node: state.node_id(),
    };
    let cluster = state.cluster.clone();
    state.runtime.spawn(boxed(async move {
        match cluster.submit(command).await {
            Ok(_) => tracing::debug!(topic = %topic.name, "directories of a deleted topic removed"),
            Err(error) => {
                tracing::warn!(event = "folder_stays", topic = %topic.name, %error, "the directories of a deleted topic were removed, but the metadata still lists them: the next start checks again");
            }
        }
    }));
}

/// Removes the folder of a partition under both names that it may have.
fn remove_partition(
    disk: &dyn Disk,
    data_dir: &Path,
    topic: &TopicImage,
    index: i32,
) -> io::Result<()> {
    remove(disk, &data_dir.join(deleted_name(topic, index)))?;
    let dir = data_dir.join(folder_name(&topic.name, index));
    if directories::owner(disk, &dir)? == Some(Owner::Topic(topic.id)) {
        remove(disk, &dir)?;
    }
    Ok(())
}

fn remove(disk: &dyn Disk, folder: &Path) -> io::Result<()> {
    match disk.remove_dir_all(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

#[cfg(test)]
mod tests {
    use dlog_storage::disk::{SimDisk, replace_file};

    use super::*;

    #[test]
    fn a_power_loss_does_not_restore_a_partly_removed_replica() -> io::Result<()> {
        let disk = SimDisk::new();
        let [data_dir, replica, renamed] =
            ["/data", "/data/t-0", "/data/t-0.deleted"].map(Path::new);
        disk.create_dir_all(replica)?;
        for name in ["a", "b"] {
            replace_file(&disk, &replica.join(name), b"x")?;
        }
        disk.rename(replica, renamed)?;
        remove_renamed(&disk, data_dir, renamed)?;
        for seed in 0..50 {
            let files = disk.power_loss(seed).list(replica);
            assert!(!files.is_ok_and(|it| it.len() < 2), "seed {seed}");
        }
        Ok(())
    }
}
