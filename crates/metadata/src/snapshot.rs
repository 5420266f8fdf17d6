//! An image as a file: the changes that create it, one per line. So writing and reading need no more memory than one topic.
//!
//! `snapshot-{offset}.jsonl` includes all records before `offset`. Its last line is `{"end":{"changes":…,"crc32c":"…"}}`, with
//! the checksum of all lines before it. The controller adds a first line, `{"about":…}`, with the last entry and the membership.
//! *A snapshot gets its name only when it is complete and on the disk.* Earlier releases wrote `snapshot-{offset}.json`, which
//! can still be read.

use std::collections::BTreeSet;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dlog_storage::disk::{self, Disk, DiskFile, OpenMode};
use serde::{Deserialize, Serialize};

use crate::image::{
    BrokerImage, Configs, MetadataError, MetadataImage, PartitionImage, Result, TopicImage,
};
use crate::record::{BrokerLife, ConfigResource, MetadataRecord, decode_change, encode_change};

/// Bytes per read or write.
const CHUNK_BYTES: usize = 256 << 10;

/// Most partitions in one line.
const PARTITIONS_PER_LINE: usize = 1000;

/// A snapshot file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SnapshotFile {
    /// Offset after the last change in it.
    pub offset: i64,
    /// The file.
    pub path: PathBuf,
}

/// The last line.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct End {
    changes: u64,
    crc32c: String,
}

#[derive(Serialize, Deserialize)]
struct EndLine {
    end: End,
}

/// The optional first line.
#[derive(Serialize, Deserialize)]
struct AboutLine {
    about: serde_json::Value,
}

pub(crate) fn failed(
    operation: &'static str,
    path: &Path,
) -> impl FnOnce(io::Error) -> MetadataError {
    let path = path.to_path_buf();
    move |source| MetadataError::Snapshot {
        operation,
        path,
        source,
    }
}

/// The snapshots in a folder, oldest first.
///
/// # Errors
/// When the folder cannot be listed.
pub fn list(disk: &dyn Disk, dir: &Path) -> Result<Vec<SnapshotFile>> {
    let entries = disk.list(dir).map_err(failed("list", dir))?;
    let found = entries.iter().filter_map(|entry| {
        let (offset, ending) = entry.name.strip_prefix("snapshot-")?.split_once('.')?;
        let offset = offset.parse().ok()?;
        matches!(ending, "json" | "jsonl").then(|| SnapshotFile {
            offset,
            path: dir.join(&entry.name),
        })
    });
    let mut found: Vec<_> = found.collect();
    found.sort_unstable();
    Ok(found)
}

/// Writes a snapshot durably, and returns its size in bytes. `None` if `stop` returned true before it was complete.
///
/// # Errors
/// When it cannot be written. An existing snapshot of this name is unchanged then.
pub fn write(
    disk: &dyn Disk,
    dir: &Path,
    image: &MetadataImage,
    offset: i64,
    about: Option<serde_json::Value>,
    stop: impl Fn() -> bool,
) -> Result<Option<u64>> {
    let path = dir.join(format!("snapshot-{offset:020}.jsonl"));
    let beside = path.with_extension("jsonl.tmp");
    let file = disk
        .open(&beside, OpenMode::Create)
        .map_err(failed("create", &beside))?;
    let mut output = Output {
        file,
        position: 0,
        lines: 0,
        crc: 0,
        buffer: Vec::with_capacity(CHUNK_BYTES),
    };
    if let Some(about) = about {
        let line = serde_json::to_vec(&AboutLine { about })
            .map_err(|error| MetadataError::Encoding(error.to_string()))?;
        output.line(&line).map_err(failed("write", &beside))?;
    }
    for change in changes(image) {
        if stop() {
            return Ok(None);
        }
        output
            .line(&encode_change(&change)?)
            .map_err(failed("write", &beside))?;
    }
    let size = output.finish().map_err(failed("write", &beside))?;
    disk.rename(&beside, &path)
        .and_then(|()| disk.sync_dir(dir))
        .map_err(failed("name", &path))?;
    Ok(Some(size))
}

struct Output {
    file: Arc<dyn DiskFile>,
    position: u64,
    lines: u64,
    /// Checksum of all lines so far.
    crc: u32,
    buffer: Vec<u8>,
}

impl Output {
    fn line(&mut self, text: &[u8]) -> io::Result<()> {
        let start = self.buffer.len();
        self.buffer.extend_from_slice(text);
        self.buffer.push(b'\n');
        self.crc = crc32c::crc32c_append(self.crc, &self.buffer[start..]);
        self.lines += 1;
        if self.buffer.len() >= CHUNK_BYTES {
            self.write_out()?;
        }
        Ok(())
    }

    fn write_out(&mut self) -> io::Result<()> {
        self.file
            .write_all_at(&mut [IoSlice::new(&self.buffer)], self.position)?;
        self.position += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }

    fn finish(mut self) -> io::Result<u64> {
        let end = End {
            changes: self.lines,
            crc32c: format!("{:08x}", self.crc),
        };
        self.line(&serde_json::to_vec(&EndLine { end })?)?;
        self.write_out()?;
        self.file.sync_data()?;
        Ok(self.position)
    }
}

/// Reads a snapshot, and the value of its `about` line.
///
/// # Errors
/// When it cannot be read, or is damaged.
pub fn read(disk: &dyn Disk, path: &Path) -> Result<(MetadataImage, Option<serde_json::Value>)> {
    if path.extension().is_some_and(|ending| ending == "json") {
        return Ok((old::read(disk, path)?, None));
    }
    let damaged = |reason: String| MetadataError::DamagedSnapshot {
        path: path.to_path_buf(),
        reason,
    };
    let file = disk
        .open(path, OpenMode::Read)
        .map_err(failed("open", path))?;
    let mut lines = Lines {
        file,
        position: 0,
        chunk: vec![0; CHUNK_BYTES],
        buffer: Vec::new(),
        begin: 0,
    };
    let mut image = MetadataImage::default();
    let mut about = None;
    let (mut changes, mut crc) = (0, 0);
    while let Some(line) = lines.next().map_err(failed("read", path))? {
        if line.starts_with(br#"{"end":"#) {
            let found: EndLine =
                serde_json::from_slice(line).map_err(|error| damaged(error.to_string()))?;
            let expected = End {
                changes,
                crc32c: format!("{crc:08x}"),
            };
            if found.end != expected {
                return Err(damaged("its checksum is wrong".to_owned()));
            }
            return Ok((image, about));
        }
        if changes == 0 && line.starts_with(br#"{"about":"#) {
            let found: AboutLine =
                serde_json::from_slice(line).map_err(|error| damaged(error.to_string()))?;
            about = Some(found.about);
        } else {
            for record in decode_change(line).map_err(|error| damaged(error.to_string()))? {
                image
                    .apply(&record)
                    .map_err(|error| damaged(error.to_string()))?;
            }
        }
        changes += 1;
        crc = crc32c::crc32c_append(crc, line);
    }
    Err(damaged("its end is missing".to_owned()))
}

struct Lines {
    file: Arc<dyn DiskFile>,
    position: u64,
    /// The target of each read.
    chunk: Vec<u8>,
    buffer: Vec<u8>,
    /// End of the last returned line. The next call removes the bytes before it.
    begin: usize,
}

impl Lines {
    /// The next line, including its line feed.
    fn next(&mut self) -> io::Result<Option<&[u8]>> {
        self.buffer.drain(..self.begin);
        let mut searched = 0;
        loop {
            if let Some(at) = self.buffer[searched..].iter().position(|&b| b == b'\n') {
                self.begin = searched + at + 1;
                return Ok(Some(&self.buffer[..self.begin]));
            }
            searched = self.buffer.len();
            let read = self.file.read_at(&mut self.chunk, self.position)?;
            self.buffer.extend_from_slice(&self.chunk[..read]);
            self.position += read as u64;
            if read == 0 {
                self.begin = self.buffer.len();
                return Ok(None);
            }
        }
    }
}

/// The changes that create an image from an empty one, each small enough for one line of a snapshot.
pub fn changes(image: &MetadataImage) -> impl Iterator<Item = Vec<MetadataRecord>> {
    let cluster = image.cluster_id().map(|cluster_id| {
        vec![MetadataRecord::ClusterId {
            cluster_id: cluster_id.to_owned(),
        }]
    });
    let brokers = image.brokers().map(registration);
    // Deleted topics come first, because other topics may have their names now.
    let deleted = image.deleted_topics().flat_map(move |topic| {
        let topic_id = topic.id;
        let replicas = topic.partitions.iter().flat_map(|one| &one.replicas);
        let mut nodes: BTreeSet<i32> = BTreeSet::new();
        nodes.extend(replicas.copied());
        let gone = nodes
            .into_iter()
            .filter(move |node| !image.has_folders(topic_id, *node));
        let gone = gone.map(move |node| MetadataRecord::DeletedTopicForgotten {
            topic_id,
            node: Some(node),
        });
        let deletion = [MetadataRecord::TopicDeleted { topic_id }];
        topic_changes(topic).chain([deletion.into_iter().chain(gone).collect()])
    });
    let topics = image.topics().flat_map(|topic| topic_changes(topic));
    let restores = image.restores().map(|(topic, restore)| {
        vec![MetadataRecord::RestoreChanged {
            topic_id: topic.id,
            restore: Some(restore.clone()),
        }]
    });
    let mirrors = image.mirrors().flat_map(|(name, mirror)| {
        let topics = image
            .topics_of_mirror(name)
            .map(|(topic, it)| it.clone().into_record(topic.id));
        std::iter::once(mirror.clone().into_record(name))
            .chain(topics)
            .map(|record| vec![record])
    });
    let of_brokers = image
        .all_broker_configs()
        .map(|(node, configs)| set(&ConfigResource::Broker(*node), configs));
    let of_groups = image.configured_groups().filter_map(|id| {
        let configs = image.group_config(id)?;
        Some(set(&ConfigResource::Group(id.to_owned()), configs))
    });
    let of_subscriptions = image.client_metrics_subscriptions().filter_map(|name| {
        let configs = image.client_metrics(name)?;
        Some(set(
            &ConfigResource::ClientMetrics(name.to_owned()),
            configs,
        ))
    });
    let producer_ids = vec![MetadataRecord::ProducerIdsAllocated {
        next: image.next_producer_id(),
    }];
    // Older releases read the snapshots of a folder that never had a newer record.
    let level = (image.level() > 0).then(|| {
        vec![
            MetadataRecord::LevelRaised {
                level: image.level(),
            },
            MetadataRecord::BrokerEpochsGiven {
                last: image.last_broker_epoch(),
            },
        ]
    });
    cluster
        .into_iter()
        .chain(level)
        .chain(brokers)
        .chain(deleted)
        .chain(topics)
        .chain(restores)
        .chain(mirrors)
        .chain(image.tiering().records())
        .chain(of_brokers)
        .chain(of_groups)
        .chain(of_subscriptions)
        .chain([producer_ids])
        .chain(image.security().changes())
}

fn registration(broker: &BrokerImage) -> Vec<MetadataRecord> {
    let (node_id, epoch, life) = (broker.node_id, broker.epoch, broker.life);
    let registered = MetadataRecord::BrokerRegistered {
        node_id,
        endpoints: broker.endpoints.clone(),
        rack: broker.rack.clone(),
        directory_id: broker.directory_id,
        epoch,
        reads: broker.reads,
        run: broker.run,
    };
    let changed = MetadataRecord::BrokerLifeChanged {
        node_id,
        epoch,
        life,
    };
    // The registration alone already sets this state.
    let is_known = life == BrokerLife::Starting || epoch == 0;
    let changed = (!is_known).then_some(changed);
    let leaving = broker.is_leaving.then_some(MetadataRecord::BrokerLeaving {
        node_id,
        is_leaving: true,
    });
    let records = [registered].into_iter().chain(changed);
    records.chain(leaving).collect()
}

fn set(resource: &ConfigResource, configs: &Configs) -> Vec<MetadataRecord> {
    let records = configs
        .iter()
        .map(|(name, value)| MetadataRecord::ConfigChanged {
            resource: resource.clone(),
            name: name.clone(),
            value: Some(value.clone()),
        });
    records.collect()
}

fn topic_changes(topic: &TopicImage) -> impl Iterator<Item = Vec<MetadataRecord>> {
    let mut first = vec![MetadataRecord::TopicCreated {
        topic_id: topic.id,
        name: topic.name.to_string(),
        has_given_replicas: topic.has_given_replicas,
    }];
    first.extend(set(
        &ConfigResource::Topic(topic.name.to_string()),
        &topic.configs,
    ));
    let lines = topic.partitions.chunks(PARTITIONS_PER_LINE).enumerate();
    let partitions = lines.map(|(at, partitions)| {
        vec![MetadataRecord::PartitionsAdded {
            topic_id: topic.id,
            first: i32::try_from(at * PARTITIONS_PER_LINE)
                .expect("partitions are counted in an i32, so the first of some fits one"),
            partitions: partitions.to_vec(),
        }]
    });
    [first].into_iter().chain(partitions)
}

/// The snapshots of releases before 0.2: one JSON document.
mod old {
    use super::*;

    /// Largest size that is read, in bytes.
    const MAX_BYTES: u64 = 4 << 30;

    #[derive(Deserialize)]
    struct Snapshot {
        v: u32,
        image: Image,
    }

    #[derive(Deserialize)]
    struct Image {
        cluster_id: Option<String>,
        brokers: Vec<BrokerImage>,
        topics: Vec<Topic>,
        broker_configs: Vec<(Option<i32>, Configs)>,
        #[serde(default)]
        group_configs: std::collections::BTreeMap<String, Configs>,
        #[serde(default)]
        client_metrics: std::collections::BTreeMap<String, Configs>,
        next_producer_id: i64,
    }

    #[derive(Deserialize)]
    struct Topic {
        id: uuid::Uuid,
        name: Arc<str>,
        partitions: Vec<PartitionImage>,
        configs: Configs,
    }

    pub(super) fn read(disk: &dyn Disk, path: &Path) -> Result<MetadataImage> {
        let bytes = disk::read_file(disk, path, MAX_BYTES).map_err(failed("read", path))?;
        let damaged = |reason: String| MetadataError::DamagedSnapshot {
            path: path.to_path_buf(),
            reason,
        };
        let snapshot: Snapshot =
            serde_json::from_slice(&bytes).map_err(|error| damaged(error.to_string()))?;
        if snapshot.v != 1 {
            return Err(damaged(format!(
                "it has the unknown version {}",
                snapshot.v
            )));
        }
        let mut image = MetadataImage::default();
        for record in records(snapshot.image) {
            image
                .apply(&record)
                .map_err(|error| damaged(error.to_string()))?;
        }
        Ok(image)
    }

    fn records(image: Image) -> Vec<MetadataRecord> {
        let cluster = image
            .cluster_id
            .map(|cluster_id| MetadataRecord::ClusterId { cluster_id });
        let mut records: Vec<_> = cluster.into_iter().collect();
        records.extend(image.brokers.iter().flat_map(registration));
        for topic in image.topics {
            let topic = TopicImage {
                id: topic.id,
                name: topic.name,
                partitions: Arc::new(topic.partitions),
                configs: topic.configs,
                has_given_replicas: false,
            };
            records.extend(topic_changes(&topic).flatten());
        }
        for (node, configs) in &image.broker_configs {
            records.extend(set(&ConfigResource::Broker(*node), configs));
        }
        for (id, configs) in image.group_configs {
            records.extend(set(&ConfigResource::Group(id), &configs));
        }
        for (name, configs) in image.client_metrics {
            records.extend(set(&ConfigResource::ClientMetrics(name), &configs));
        }
        records.push(MetadataRecord::ProducerIdsAllocated {
            next: image.next_producer_id,
        });
        records
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_versions_read_the_end_of_snapshots() {
        dlog_messages::check::<EndLine>("SnapshotEnd");
    }
}
