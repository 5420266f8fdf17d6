//! Finds the clusters in a store, tells whether one is alive, and deletes one.

use std::collections::{BTreeMap, BTreeSet};

use dlog_metadata::MetadataImage;
use dlog_objects::{Listed, Store};
use dlog_remote::{Backup, Tail};

use crate::archive::{Archive, all};
use crate::error::{Error, Result};

/// Time for which a cluster counts as alive after a write that is no readable tail, in ms.
const ALIVE_MS: i64 = 120_000;

/// A cluster in a store.
#[derive(Clone, Debug)]
pub struct Found {
    /// Its objects.
    pub archive: Archive,
    /// The id of the cluster that was recovered from it.
    pub recovered_as: Option<String>,
}

/// The last writes of a cluster, in Unix ms by the store's clock.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Activity {
    /// The last write of a tail or of the metadata. A copy of a backup has none.
    pub last_write_ms: Option<i64>,
    /// Until this time a living cluster may be silent.
    pub alive_until_ms: i64,
    /// The last write of the metadata.
    pub(crate) metadata_ms: Option<i64>,
    /// The shortest life of backups that the last tail of a node reports, in ms.
    pub backup_life_ms: Option<i64>,
    /// By the id of the node.
    last_tails: BTreeMap<i32, LastTail>,
}

/// The last tail of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct LastTail {
    written_ms: i64,
    /// The time at which the next one was due.
    next_ms: i64,
    /// The store has all records that the node had before this time; 0 if that is unknown.
    complete_until_ms: i64,
}

impl Activity {
    /// The longest time for which a living node may be silent, in ms.
    pub(crate) fn silence_ms(&self) -> i64 {
        self.last_write_ms
            .map_or(ALIVE_MS, |ms| self.alive_until_ms - ms)
    }

    /// The time of a node's last tail.
    pub(crate) fn last_tail_ms(&self, node: i32) -> Option<i64> {
        Some(self.last_tails.get(&node)?.written_ms)
    }

    /// The time before which the store has all records of a cluster with these possible leaders, if that is known.
    ///
    /// A promise covers only the records that its node had at the promised time. The node may have been out of sync then, so the
    /// promise of every other node that may have been alive at that time counts too. A node whose tail was overdue counts as down.
    pub(crate) fn complete_until_ms(&self, leaders: &BTreeSet<i32>) -> Option<i64> {
        let promise = |node| self.last_tails.get(node).map(|tail| tail.complete_until_ms);
        let mut until_ms = leaders
            .iter()
            .map(|node| promise(node).unwrap_or(0))
            .min()?;
        while let Some(lower) = self
            .last_tails
            .values()
            .find(|tail| tail.complete_until_ms < until_ms && until_ms <= tail.next_ms)
        {
            until_ms = lower.complete_until_ms;
        }
        (until_ms > 0).then_some(until_ms)
    }
}

/// The clusters in a store. Other folders are left out.
///
/// # Errors
/// When the store fails.
pub async fn find(store: &Store) -> Result<Vec<Found>> {
    let folders = store.folders("").await?;
    let archives = folders
        .iter()
        .filter_map(|folder| Archive::new(store.clone(), folder).ok());
    let found = archives.map(async |archive| {
        let parts = store.folders(archive.names.cluster()).await?;
        if !parts
            .iter()
            .any(|part| matches!(&**part, "metadata" | "tails" | "backups"))
        {
            return Ok(None);
        }
        let recovered_as = archive.recovered_as().await?;
        Ok(Some(Found {
            archive,
            recovered_as,
        }))
    });
    Ok(all(found.collect()).await?.into_iter().flatten().collect())
}

/// The cluster with this id. Without an id: the only one. A repeated `dlog recover` must not pick the cluster that it has just made.
///
/// # Errors
/// When there is none, or there are several. `shown` writes a time for the list of them.
pub async fn choose(
    store: &Store,
    id: Option<&str>,
    shown: impl Fn(i64) -> String,
) -> Result<Archive> {
    let found = find(store).await?;
    let matching: Vec<_> = found
        .iter()
        .filter(|one| id.is_none_or(|id| id == one.archive.names.cluster()))
        .collect();

    let url = store.url();
    match (&matching[..], &found[..]) {
        ([only], _) => Ok(only.archive.clone()),
        (_, []) => Err(Error::NotFound(format!(
            "{url} has no cluster: give the dlog.remote.url of the cluster, without the cluster id at its end; for a file:// URL, check that the directory is mounted"
        ))),
        _ => {
            let mut described = Vec::new();
            for one in &found {
                described.push(describe(one, &shown).await?);
            }
            let clusters = described.join(", ");
            Err(match id {
                Some(id) => Error::NotFound(format!(
                    "{url} has no cluster {id}; choose one with --cluster ID: {clusters}"
                )),
                None => Error::Refused(format!(
                    "{url} has several clusters; choose one with --cluster ID: {clusters}"
                )),
            })
        }
    }
}

async fn describe(found: &Found, shown: impl Fn(i64) -> String) -> Result<String> {
    let id = found.archive.names.cluster();
    let objects = found.archive.store.list(id).await?;
    let last_ms = objects.iter().map(|one| one.written_ms).max().unwrap_or(0);
    let megabytes = objects.iter().map(|one| one.size_bytes).sum::<u64>() as f64 / 1e6;
    let recovered = found
        .recovered_as
        .as_ref()
        .map(|new| format!(", recovered as {new}"));
    Ok(format!(
        "{id} (last write {}, {megabytes:.1} MB{})",
        shown(last_ms),
        recovered.unwrap_or_default()
    ))
}

/// Reads the last tail of each node.
///
/// # Errors
/// When the store fails.
pub async fn activity(archive: &Archive) -> Result<Activity> {
    let tails = archive.store.list(&archive.names.tails()).await?;
    let metadata = archive.store.list(&archive.names.all_metadata()).await?;
    let last_write_ms = tails
        .iter()
        .chain(&metadata)
        .map(|one| one.written_ms)
        .max();
    let mut activity = Activity {
        last_write_ms,
        metadata_ms: metadata.last().map(|one| one.written_ms),
        ..Activity::default()
    };
    let mut last_of_node: BTreeMap<&str, &Listed> = BTreeMap::new();
    for tail in &tails {
        let node = tail
            .name
            .split('/')
            .nth(2)
            .and_then(|run| run.split('-').next());
        let last = last_of_node.entry(node.unwrap_or_default()).or_insert(tail);
        if tail.written_ms >= last.written_ms {
            *last = tail;
        }
    }
    let mut silence_ms = None;
    for last in last_of_node.into_values() {
        let tail = match archive.read_footer::<Tail>(last).await {
            Err(error) if error.is_damage() => None,
            tail => tail?,
        };
        if let Some(tail) = tail {
            silence_ms = silence_ms.max(Some(tail.next_within_ms.saturating_mul(2)));
            let lives = [activity.backup_life_ms, tail.backup_life_ms];
            activity.backup_life_ms = lives.into_iter().flatten().min();
            let last = LastTail {
                written_ms: last.written_ms,
                next_ms: last.written_ms.saturating_add(tail.next_within_ms),
                complete_until_ms: tail.complete_until_ms,
            };
            activity.last_tails.insert(tail.node, last);
        }
    }
    activity.alive_until_ms =
        last_write_ms.map_or(0, |ms| ms.saturating_add(silence_ms.unwrap_or(ALIVE_MS)));
    Ok(activity)
}

/// Checks that the copies below the id of a cluster are its own. With a fixed `cluster.id`, nodes that have lost their disks form
/// an empty cluster with the old id. Its cleaning would delete the copies that a recovery needs.
///
/// # Errors
/// When the stored metadata have topics, and share neither a topic nor a data folder with `own`; or when the store fails.
pub async fn check_owner(archive: &Archive, own: &MetadataImage) -> Result<()> {
    let stored = match archive.newest_metadata().await {
        Err(error) if error.is_damage() => None,
        stored => stored?,
    };
    let Some(stored) = stored.filter(|stored| stored.topic_count() > 0) else {
        return Ok(());
    };
    let folders = |image: &MetadataImage| -> BTreeSet<_> {
        let mut ids = BTreeSet::new();
        ids.extend(image.brokers().filter_map(|broker| broker.directory_id));
        ids
    };
    let shares_topic = stored
        .topics()
        .any(|topic| own.topic_by_id(topic.id).is_some());
    if shares_topic || !folders(&stored).is_disjoint(&folders(own)) {
        return Ok(());
    }
    Err(Error::Refused(format!(
        "{} contains the copies of an earlier cluster with this id, so nothing is written there. To recover that data, stop this cluster, empty its data directories, and run `dlog recover`. To keep this cluster, give it another dlog.remote.url",
        archive.store.url_of(archive.names.cluster())
    )))
}

/// The cluster that was recovered from one, and those that were recovered from it in turn. The number counts the partitions whose
/// loss these recoveries have accepted.
async fn successors(archive: &Archive) -> Result<(Vec<Archive>, usize)> {
    let (mut next, mut successors, mut lacking) =
        (archive.recovered_mark().await?, Vec::<Archive>::new(), 0);
    while let Some(mark) = next.filter(|mark| {
        successors
            .iter()
            .all(|it| it.names.cluster() != mark.cluster)
    }) {
        let successor = Archive::new(archive.store.clone(), &mark.cluster)?;
        next = successor.recovered_mark().await?;
        lacking += mark.lacking_partitions;
        successors.push(successor);
    }
    Ok((successors, lacking))
}

/// The objects of a cluster that [`delete`] removes. The mark of a recovery stays, so that old nodes never serve again.
///
/// # Errors
/// When the cluster is alive, another one borrows its segments, or the store fails. With `needs_successor`, also when no cluster was recovered from it, or that one has no
/// backup here: it may still be restoring. The same holds if it was recovered with a loss, whose records may be here.
pub async fn deletable(
    archive: &Archive,
    now_ms: i64,
    needs_successor: bool,
) -> Result<Vec<Listed>> {
    let id = archive.names.cluster();
    if now_ms < activity(archive).await?.alive_until_ms {
        return Err(Error::Refused(format!(
            "the cluster {id} has just written to the store: stop its nodes, or remove their dlog.remote.url, and wait for two minutes"
        )));
    }
    archive.check_not_lending().await?;
    let (successors, lacking) = successors(archive).await?;
    let mut has_whole_backup = false;
    for successor in &successors {
        has_whole_backup |= successor
            .list_backups()
            .await?
            .backups
            .iter()
            .any(Backup::is_whole);
    }
    if let Some(new) = successors.last().filter(|_| needs_successor) {
        let new = new.names.cluster();
        if !has_whole_backup {
            return Err(Error::Refused(format!(
                "the cluster {new} was recovered from {id}, and has no backup with all its records in this store: wait until `dlog backup list` shows one. If its backups are elsewhere, or it is not needed, add --without-successor"
            )));
        }
        if lacking > 0 {
            return Err(Error::Refused(format!(
                "the cluster {new} was recovered from {id} with a loss in {lacking} partitions, whose records may still be here: `dlog recover URL --read-only --cluster {id}` serves a backup. If they are not needed, add --without-successor"
            )));
        }
    }
    for successor in &successors {
        successor.check_no_backup_borrows(now_ms).await?;
    }
    let mut objects = archive.store.list(id).await?;
    objects.retain(|one| one.name != archive.names.recovered());
    let manifests = archive.with_lost(&objects).await?;
    let holding = manifests.values().find(|it| !it.held().is_empty());
    if let Some(manifest) = holding.filter(|_| needs_successor) {
        return Err(Error::Refused(format!(
            "the topic {} of {id} has held segments, which no recovery has restored. If they are not needed, add --without-successor",
            manifest.origin.topic.name
        )));
    }
    if objects.is_empty() {
        return Err(Error::NotFound(format!(
            "{} has no cluster {id}",
            archive.store.url()
        )));
    }
    if needs_successor && successors.is_empty() {
        return Err(Error::Refused(format!(
            "no recovery of {id} is recorded here, so this may be the only copy of its records. If it was recovered from a copied backup or a read-only bucket, or is not needed, add --without-successor"
        )));
    }
    Ok(objects)
}

/// Deletes the objects of a cluster. Metadata and backups go first, so that no recovery begins with a part of the rest.
///
/// # Errors
/// When the store fails. Another call goes on.
pub async fn delete(archive: &Archive, objects: Vec<Listed>) -> Result<()> {
    let (topics, tails) = (archive.names.topics(), archive.names.tails());
    let (batches, lists): (Vec<_>, Vec<_>) = objects
        .into_iter()
        .partition(|one| one.name.starts_with(&topics) || one.name.starts_with(&tails));
    archive.delete_all(&lists).await?;
    archive.delete_all(&batches).await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tail((written_ms, complete_until_ms): (i64, i64)) -> LastTail {
        LastTail {
            written_ms,
            next_ms: written_ms + 60,
            complete_until_ms,
        }
    }

    #[test]
    fn a_lower_promise_makes_earlier_leaders_count() {
        let tails = [(500, 300), (100, 90), (280, 150), (20, 10)].map(tail);
        let activity = Activity {
            last_tails: (1..).zip(tails).collect(),
            ..Activity::default()
        };
        assert_eq!(activity.complete_until_ms(&[1].into()), Some(90));
    }

    #[test]
    fn the_promise_of_a_former_leader_counts_until_all_leaders_have_outlived_it() {
        // Node 1 leads. Each tail is a pair of its time and its promise.
        for (leader, other, expected) in [
            ((100, 95), (90, 85), Some(85)),
            ((156, 151), (90, 85), Some(151)),
            // The leader repeats a promise that it made while the other node was still alive.
            ((500, 95), (90, 85), Some(85)),
            // The other node has restarted, and has records of unknown age.
            ((100, 95), (90, 0), None),
            ((156, 151), (90, 0), Some(151)),
            ((100, 0), (90, 85), None),
        ] {
            let activity = Activity {
                last_tails: [(1, tail(leader)), (2, tail(other))].into(),
                ..Activity::default()
            };
            assert_eq!(activity.complete_until_ms(&[1].into()), expected);
            assert_eq!(activity.complete_until_ms(&[1, 3].into()), None);
        }
    }
}
