//! Flips bits and shortens files in the data directory of a killed node.
//!
//! Only one node of a run has a faulty disk, so that the damage stays within the fault model.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use anyhow::Result;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use crate::cluster::Cluster;
use crate::wait_for;

/// The settings with which the scrubber finds old damage within a run.
pub(super) const SETTINGS: &[(&str, &str)] = &[("dlog.scrub.interval.ms", "3000")];

/// Number of segments that are damaged at a time.
const SEGMENTS: usize = 3;

/// Half of the damage is within this distance from the end of the data, where it resembles a torn write.
const TAIL_BYTES: usize = 2_000;

/// The faulty disk of a run.
pub(super) struct FaultyDisk {
    /// `None` in a cluster that is too small to lose a voter.
    node: Option<usize>,
    random: StdRng,
}

impl FaultyDisk {
    pub(super) fn new(seed: u64, nodes: usize) -> Self {
        let mut random = StdRng::seed_from_u64(!seed);
        let node = (nodes >= 3).then(|| random.random_range(0..nodes));
        Self { node, random }
    }

    /// Starts a killed node. If it has the faulty disk, some segments and one other file are damaged first.
    pub(super) fn restart(&mut self, cluster: &mut Cluster, node: usize) -> Result<()> {
        if self.node == Some(node) {
            let dir = cluster.data_dir(node);
            for path in self.choose_files(dir)? {
                let damage = self.damage(&dir.join(&path))?;
                println!("             node {node}: {} {damage}", path.display());
            }
        }
        cluster.launch(node)
    }

    /// Waits until the node has scrubbed all its logs, and has repaired them without help.
    pub(super) fn until_repaired(&self, cluster: &mut Cluster) -> Result<()> {
        let Some(node) = self.node else { return Ok(()) };
        cluster.until_whole_without_back_off()?;
        let passes = || {
            cluster.log(node).map_or(0, |log| {
                log.matches("the scrubber has finished a pass").count()
            })
        };
        // The running pass may have skipped logs that were offline.
        let needed = passes() + 2;
        wait_for("the scrubber", || (passes() >= needed).then_some(()))?;
        wait_for("the repair of all damage", || {
            // The status omits this line while a replica is damaged or offline. Unlike the metrics, it is available on secured nodes.
            let status = cluster.operator().run("cluster status").ok()?;
            status.contains("all replicas are in sync").then_some(())
        })
    }

    /// The paths are relative to the data directory.
    fn choose_files(&mut self, dir: &Path) -> Result<Vec<PathBuf>> {
        let (segments, mut others): (Vec<_>, Vec<_>) = files(dir)?.into_iter().partition(|path| {
            !path.starts_with("raft") && path.extension().is_some_and(|it| it == "log")
        });
        // Otherwise the many files of partitions would hide the rest.
        match self.random.random_range(0..4) {
            0 => others.retain(|path| path.starts_with("raft")),
            1 => others.retain(|path| path.starts_with("journal")),
            2 => others.retain(|path| path.components().count() == 1),
            _ => {}
        }
        let other = others.choose(&mut self.random);
        Ok(segments
            .sample(&mut self.random, SEGMENTS)
            .chain(other)
            .cloned()
            .collect())
    }

    /// Returns a description of the damage.
    fn damage(&mut self, path: &Path) -> Result<String> {
        let bytes = fs::read(path)?;
        // Preallocated zeros contain no data.
        let last = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0);
        let first = if self.random.random() {
            last.saturating_sub(TAIL_BYTES)
        } else {
            0
        };
        let position = self.random.random_range(first..=last);
        let file = fs::OpenOptions::new().write(true).open(path)?;
        let damage = if self.random.random() {
            file.set_len(position as u64)?;
            "is cut"
        } else {
            let flipped = bytes[position] ^ (1 << self.random.random_range(0..8));
            file.write_all_at(&[flipped], position as u64)?;
            "has a flipped bit"
        };
        Ok(format!("{damage} at byte {position} of {}", last + 1))
    }
}

/// The relative paths of all files that contain data, in ascending order.
fn files(dir: &Path) -> Result<Vec<PathBuf>> {
    let (mut files, mut directories) = (Vec::new(), vec![PathBuf::new()]);
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(dir.join(&directory))? {
            let entry = entry?;
            let (path, metadata) = (directory.join(entry.file_name()), entry.metadata()?);
            if metadata.is_dir() {
                directories.push(path);
            } else if metadata.len() > 0 && !path.to_string_lossy().ends_with("reserve") {
                files.push(path);
            }
        }
    }
    files.sort();
    Ok(files)
}
