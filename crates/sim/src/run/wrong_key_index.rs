//! The files of a key index are damaged, or were built from other records. Lookups must stay correct, and the files be replaced.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use dlog_client::ConfigResource;
use dlog_storage::disk::Disk as _;
use dlog_storage::record::Record;

use super::World;
use crate::clients::key_index::{self, KEY_INDEX};
use crate::clients::{self, keyed};
use crate::disks::{DATA_DIR, Damage};
use crate::watch;

/// The share of the runs with key indexes that have this phase, in percent.
pub(super) const PERCENT: u64 = 50;

const INDEXED: &str = "indexed";

/// Has the same offsets and positions as [`INDEXED`], with the keys in another order.
const SHUFFLED: &str = "shuffled";

const KEYS: [(&str, &[&str]); 2] = [
    (INDEXED, &["a", "b", "a", "c"]),
    (SHUFFLED, &["c", "a", "b", "b"]),
];

/// A write after this time starts a new segment, in ms.
const ROLL_MS: u64 = 1_500;

impl World {
    /// See the module's documentation.
    pub(super) fn survive_wrong_key_indexes(&mut self) -> Result<()> {
        let shared = self.shared.clone();
        self.call("creating topics", async move {
            for (topic, _) in KEYS {
                let settings = clients::owned(&[("index.interval.bytes", "1")]);
                shared.create_topic(topic, 1, &settings).await;
            }
        })?;
        self.heal()?;
        // The index of the existing records is later merged with that of the new ones.
        self.write_to_both()?;
        self.change_setting(ConfigResource::Topic(INDEXED), KEY_INDEX, Some("true"))?;
        let first = self.wait_for_other_files(INDEXED, &BTreeSet::new())?;
        self.write_to_both()?;
        for (topic, _) in KEYS {
            self.change_setting(ConfigResource::Topic(topic), "segment.ms", Some("1000"))?;
        }
        self.wait(ROLL_MS)?;
        self.write_to_both()?;
        self.wait_for_other_files(INDEXED, &first)?;
        self.check_lookups(INDEXED)?;

        let foreign = self.copy_index_files()?;
        self.change_setting(ConfigResource::Topic(SHUFFLED), KEY_INDEX, Some("true"))?;
        self.wait(ROLL_MS)?;
        self.check_lookups(SHUFFLED)?;
        self.wait_for_other_files(SHUFFLED, &foreign)?;

        let damage = Damage::ALL[self.random.index(Damage::ALL.len())];
        for (at, path) in self.index_files(INDEXED)? {
            damage.apply(self.machines[at].disk(), &path, &mut self.random)?;
        }
        self.check_lookups(INDEXED)?;
        self.wait(ROLL_MS)?;
        self.check_lookups(INDEXED)
    }

    fn write_to_both(&mut self) -> Result<()> {
        KEYS.into_iter().try_for_each(|(topic, keys)| {
            self.call(
                "writing keys",
                keyed::write_each(self.shared.clone(), topic, keys),
            )
        })
    }

    fn index_dir(&self, topic: &str) -> Result<PathBuf> {
        let id = self.image()?.topic(topic).context("no topic")?.id;
        Ok(Path::new(DATA_DIR).join(format!("key-index/{}-0", id.simple())))
    }

    /// The index files of all replicas, each with the position of its machine.
    fn index_files(&self, topic: &str) -> Result<BTreeSet<(usize, PathBuf)>> {
        let (dir, mut files) = (self.index_dir(topic)?, BTreeSet::new());
        for node in self.replicas_of(topic, 0)? {
            let entries = self.machines[node.at].disk().list(&dir).unwrap_or_default();
            let written = entries.into_iter().filter(|it| it.len > 0);
            files.extend(written.map(|it| (node.at, dir.join(it.name))));
        }
        Ok(files)
    }

    /// Advances the time until each replica has index files, and none of `earlier`. Returns the files.
    fn wait_for_other_files(
        &mut self,
        topic: &str,
        earlier: &BTreeSet<(usize, PathBuf)>,
    ) -> Result<BTreeSet<(usize, PathBuf)>> {
        self.wait_for("building a key index", |world| {
            let files = world.index_files(topic)?;
            let mut replicas = world.replicas_of(topic, 0)?.into_iter();
            let is_built = replicas.all(|node| files.iter().any(|(at, _)| *at == node.at));
            Ok(
                (!is_built || !files.is_disjoint(earlier))
                    .then(|| format!("{topic} has {files:?}")),
            )
        })?;
        self.index_files(topic)
    }

    /// Gives all replicas of [`SHUFFLED`] the index of the first segment of [`INDEXED`]. Returns the new files.
    fn copy_index_files(&mut self) -> Result<BTreeSet<(usize, PathBuf)>> {
        let (at, path) = self.index_files(INDEXED)?.pop_first().context("no index")?;
        let content = self.machines[at].disk().content(&path)?;
        let dir = self.index_dir(SHUFFLED)?;
        for node in self.replicas_of(SHUFFLED, 0)? {
            let disk = self.machines[node.at].disk();
            disk.create_dir_all(&dir)?;
            disk.set_content(&dir.join("foreign.keys"), content.clone());
        }
        self.index_files(SHUFFLED)
    }

    /// Compares the lookups of all keys with the log of a replica.
    fn check_lookups(&mut self, topic: &'static str) -> Result<()> {
        self.heal()?;
        let replica = *self.replicas_of(topic, 0)?.first().context("no replica")?;
        let server = self.machines[replica.at]
            .server()
            .context("a server is down")?;
        let records = watch::records(&server, topic, 0)?;
        for key in [b"a", b"b", b"c", b"z"].map(|it| Bytes::from_static(it)) {
            let of_key = records.values().filter(|it| it.key.as_ref() == Some(&key));
            let history = Vec::from_iter(of_key.cloned());
            let latest = Vec::from_iter(history.last().cloned());
            let looking = key_index::look_up(self.shared.clone(), topic, key.clone());
            let (found, expected) = (self.call("looking up a key", looking)?, [history, latest]);
            let offsets = |all: &[Vec<Record>; 2]| {
                all.each_ref()
                    .map(|it| Vec::from_iter(it.iter().map(|it| it.offset)))
            };
            ensure!(
                found == expected,
                "the lookups of {key:?} in {topic} return the offsets {:?} instead of {:?}",
                offsets(&found),
                offsets(&expected)
            );
        }
        Ok(())
    }
}
