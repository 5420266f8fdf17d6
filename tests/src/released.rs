//! Compares what clients saw of the data of earlier releases, from `tests/released/NAME`, with what they see of it today.
//!
//! [`Release::unpack`] gives the release's data folders, [`Release::seen`] what clients saw of them then, [`ClusterData::now`]
//! reads what they see of a running cluster, and [`ClusterData::differences`] compares the two.
//!
//! [`write::store`] adds a release: it lets three nodes store all kinds of data. [`interface`] has the commands, settings, metrics
//! and routes of a release.

pub mod interface;
pub mod keys;
pub mod queue;
mod read;
pub mod write;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
pub use dlog_test_clients::survival::buffered;
pub use dlog_test_clients::upgrade::features;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The folder of the object store, beside the data folders of a release.
pub const STORE: &str = "store";

/// The data folder of a single node that has lost its power. Only its journal has the last records.
pub const JOURNALED: &str = "journaled";

/// The data directory of a single node that was killed with acknowledged records in its write buffer.
pub const BUFFERED: &str = "buffered";

/// Flags with which a server keeps old data of a release: offsets, producers and transactional ids would expire.
pub const KEEP_OLD: [(&str, &str); 3] = [
    ("offsets.retention.minutes", "2147483647"),
    ("producer.id.expiration.ms", "9223372036854775807"),
    ("transactional.id.expiration.ms", "9223372036854775807"),
];

/// Flags with which a server changes nothing of a release's data: compaction would remove records that clients saw then.
pub fn keep_all() -> Vec<(&'static str, &'static str)> {
    let mut flags = KEEP_OLD.to_vec();
    flags.push(("log.cleaner.enable", "false"));
    flags
}

/// The folder of a release in `tests/released`.
#[derive(Clone, Debug)]
pub struct Release {
    dir: PathBuf,
}

impl Release {
    /// The release with this name, which is its commit.
    pub fn named(name: &str) -> Self {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("released");
        Self {
            dir: dir.join(name),
        }
    }

    /// Unpacks the data folders of its nodes into `folder`.
    ///
    /// # Errors
    /// When `tar` fails.
    pub fn unpack(&self, folder: &Path) -> Result<()> {
        let mut tar = Command::new("tar");
        tar.arg("xzf").arg(self.dir.join("data.tar.gz"));
        let status = tar.arg("--no-same-owner").arg("-C").arg(folder).status()?;
        ensure!(status.success(), "tar: {status}");
        Ok(())
    }

    /// Stores the data folders of the nodes in `folder`, and what clients saw of them.
    fn keep(&self, folder: &Path, nodes: &[String], seen: &ClusterData) -> Result<()> {
        std::fs::create_dir_all(&self.dir)?;
        let mut tar = Command::new("tar");
        tar.arg("czf").arg(self.dir.join("data.tar.gz"));
        // The reserve file is large and empty, and the server creates it again at the start.
        tar.args(["--exclude=.reserve", "--exclude=.lock", "--sort=name"]);
        let status = tar.arg("-C").arg(folder).args(nodes).status()?;
        ensure!(status.success(), "tar: {status}");
        let text = serde_json::to_string(seen)? + "\n";
        self.write("expected.json", &text)
    }

    /// Writes a file in the folder.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn write(&self, file: &str, text: &str) -> Result<()> {
        std::fs::write(self.dir.join(file), text).with_context(|| file.to_owned())
    }

    /// What clients saw of its data.
    ///
    /// # Errors
    /// When `expected.json` cannot be read.
    pub fn seen(&self) -> Result<ClusterData> {
        self.json("expected.json")
    }

    /// A JSON file in the folder.
    ///
    /// # Errors
    /// When it cannot be read.
    pub fn json<T: DeserializeOwned>(&self, file: &str) -> Result<T> {
        serde_json::from_str(&self.text(file)?).with_context(|| file.to_owned())
    }

    /// A text file in the folder.
    ///
    /// # Errors
    /// When it cannot be read.
    pub fn text(&self, file: &str) -> Result<String> {
        let path = self.dir.join(file);
        std::fs::read_to_string(&path).with_context(|| path.display().to_string())
    }
}

/// What clients see of a cluster's data. Partitions are named `TOPIC-INDEX`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ClusterData {
    /// Id of the cluster.
    pub cluster_id: String,
    /// The topics, by name.
    pub topics: BTreeMap<String, Topic>,
    /// Records, by `ISOLATION PARTITION`.
    pub records: BTreeMap<String, Vec<Record>>,
    /// First offset and end, by `ISOLATION PARTITION`.
    pub marks: BTreeMap<String, (i64, i64)>,
    /// Partition, offset and, where it was noted, leader epoch of the first record that is not older, by
    /// `TOPIC@MILLISECONDS`.
    pub times: BTreeMap<String, Vec<(i32, i64, Option<i32>)>>,
    /// The groups, by id.
    pub groups: BTreeMap<String, Group>,
    /// Settings, by `topic NAME`, or the number of the resource's type and its name. Each is a list: value, source, and
    /// what else was noted.
    pub settings: BTreeMap<String, BTreeMap<String, Value>>,
    /// Producer id and state, by transactional id.
    pub transactions: BTreeMap<String, (i64, String)>,
    /// Error code and producers, by partition.
    pub producers: BTreeMap<String, (i16, Vec<Producer>)>,
}

/// A topic.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Topic {
    /// Its id.
    pub id: String,
    /// Whether it belongs to the server.
    pub internal: bool,
    /// The partitions, by index.
    pub partitions: Vec<Partition>,
}

/// Index, error, leader, leader epoch, replicas and ISR.
pub type Partition = (i32, i16, i32, i32, Vec<i32>, Vec<i32>);

/// Offset, type (1: the producer's, 2: the server's) and value of the timestamp, key in hex, SHA-1 and length of the value,
/// headers, and leader epoch.
pub type Record = (
    i64,
    i32,
    i64,
    Option<String>,
    Option<String>,
    Vec<(String, Option<String>)>,
    Option<i32>,
);

/// A group.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Group {
    /// `classic`, `consumer` or `share`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The protocol type of its members.
    pub protocol: String,
    /// Its state.
    pub state: String,
    /// The committed offsets, by topic and partition.
    #[serde(default)]
    pub offsets: Vec<Offset>,
}

/// Topic, partition, committed offset, its metadata, error code and, where it was noted, leader epoch.
pub type Offset = (String, i32, i64, Option<String>, i16, Option<i32>);

/// Id, epoch, last sequence number, last timestamp, epoch of the coordinator, and start of the open transaction.
pub type Producer = (i64, i32, i32, i64, i32, i64);

impl ClusterData {
    /// The times that were looked up, in ms.
    pub fn looked_up(&self) -> BTreeSet<i64> {
        let keys = self.times.keys().filter_map(|key| key.rsplit_once('@'));
        keys.filter_map(|(_, time)| time.parse().ok()).collect()
    }

    /// The topics and partitions that a transaction was open in when this was seen. The server ends it later, with a marker
    /// in the log.
    fn open_transactions(&self) -> impl Iterator<Item = &str> {
        let open = |(_, producers): &(i16, Vec<Producer>)| producers.iter().any(|one| one.5 >= 0);
        let partitions = self.producers.iter().filter(move |(_, found)| open(found));
        partitions.map(|(partition, _)| partition.as_str())
    }

    /// Compares this with what clients see now; each difference is a line. New topics, groups and settings do not count. New
    /// leaders, records in internal topics, and the end of a transaction that was open do not count either.
    pub fn differences(&self, now: &Self) -> Vec<String> {
        let mut found = Differences(Vec::new());
        found.compare("cluster", &self.cluster_id, Some(&now.cluster_id));
        for (name, then) in &self.topics {
            let shape = |topic: &Topic| (topic.id.clone(), topic.partitions.len());
            let now = now.topics.get(name).map(shape);
            found.compare(&format!("topic {name}"), &shape(then), now.as_ref());
        }
        found.compare_all("records", &self.records, &now.records);
        for (name, then) in &self.times {
            let epochs = then.iter().map(|found| found.2);
            let now = now.times.get(name).map(|now| {
                let noted = now.iter().zip(epochs);
                noted
                    .map(|(now, epoch)| (now.0, now.1, epoch.and(now.2)))
                    .collect()
            });
            found.compare(&format!("time {name}"), then, now.as_ref());
        }
        for (id, then) in &self.groups {
            let mut now = now.groups.get(id).cloned();
            let offsets = now.iter_mut().flat_map(|now| &mut now.offsets);
            for (now, then) in offsets.zip(&then.offsets) {
                now.5 = then.5.and(now.5);
            }
            found.compare(&format!("group {id}"), then, now.as_ref());
        }
        for (name, then) in &self.marks {
            let partition = name.split_once(' ').map_or("", |(_, partition)| partition);
            let grows = partition.starts_with("__")
                || self.open_transactions().any(|open| open == partition);
            let now = now.marks.get(name);
            let now = now.map(|&(start, end)| (start, if grows { end.min(then.1) } else { end }));
            found.compare(&format!("marks {name}"), then, now.as_ref());
        }
        for (resource, then) in &self.settings {
            let now = now.settings.get(resource).map(set).unwrap_or_default();
            found.compare_all(&format!("setting of {resource}"), &set(then), &now);
        }
        for (id, then) in &self.transactions {
            let now = now.transactions.get(id);
            let is_ended = |now: &(i64, String)| then.1 == "Ongoing" && now.1.ends_with("Abort");
            let now = now.map(|now| if is_ended(now) { then } else { now });
            found.compare(&format!("transaction {id}"), then, now);
        }
        for (partition, then) in &self.producers {
            if !self.open_transactions().any(|open| open == partition) {
                let now = now.producers.get(partition);
                found.compare(&format!("producers of {partition}"), then, now);
            }
        }
        found.0
    }
}

/// The settings of a resource that were changed by requests: without defaults and without those given at the start.
fn set(all: &BTreeMap<String, Value>) -> BTreeMap<String, Option<String>> {
    let of = |setting: &Value| {
        let source = match setting.get(1)? {
            Value::String(text) => text.parse().ok()?,
            number => number.as_i64()?,
        };
        (source != 4 && source != 5).then(|| setting[0].as_str().map(str::to_owned))
    };
    let set = all.iter();
    set.filter_map(|(name, setting)| Some((name.clone(), of(setting)?)))
        .collect()
}

struct Differences(Vec<String>);

impl Differences {
    fn compare<T: PartialEq + std::fmt::Debug>(&mut self, what: &str, then: &T, now: Option<&T>) {
        if now != Some(then) {
            self.0.push(format!("{what}: was {then:?}, is {now:?}"));
        }
    }

    fn compare_all<T: PartialEq + std::fmt::Debug>(
        &mut self,
        what: &str,
        then: &BTreeMap<String, T>,
        now: &BTreeMap<String, T>,
    ) {
        for (name, then) in then {
            self.compare(&format!("{what} {name}"), then, now.get(name));
        }
    }
}
