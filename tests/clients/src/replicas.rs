//! Checks that the replicas of a partition are identical below its high watermark. It compares the batches that `dlog log dump`
//! shows in the folders of stopped nodes.
//!
//! Each replica is compacted at its own time, so the batches in a compacted range are not compared.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

use crate::cluster::Cluster;
use crate::process::must;
use crate::wait_for;

/// The fields that must be identical in every replica. The checksum covers the records.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
struct Batch {
    base_offset: i64,
    last_offset: i64,
    bytes: u64,
    crc: u32,
    leader_epoch: i32,
}

/// A partition of a cluster that is about to stop.
#[derive(Debug)]
pub struct Expected {
    /// Name of its folder.
    log: String,
    /// Places of the nodes that have it.
    nodes: Vec<usize>,
    log_start: i64,
    high_watermark: i64,
}

/// All partitions, including internal ones, with their high watermarks. Call it after all writers
/// have ended.
///
/// # Errors
/// When the high watermark of a partition is not known.
pub fn expected(cluster: &Cluster) -> Result<Vec<Expected>> {
    let places = cluster.places()?;
    let mut all = Vec::new();
    for topic in cluster.topics()? {
        // A leader that has just been elected does not know its high watermark yet.
        let partitions = wait_for(&format!("high watermarks of {topic}"), || {
            let partitions = cluster.partitions(&topic).ok()?;
            let all_told = partitions.iter().all(|one| one.next_offset.is_some());
            all_told.then_some(partitions)
        })?;
        for partition in partitions {
            let log = format!("{topic}-{}", partition.partition);
            let nodes = partition.replicas.iter();
            let nodes = nodes
                .map(|id| places.get(id).copied())
                .collect::<Option<_>>();
            all.push(Expected {
                nodes: nodes.with_context(|| format!("{log} is on a node that nobody knows"))?,
                log_start: partition.first_offset.unwrap_or(0),
                high_watermark: partition
                    .next_offset
                    .with_context(|| format!("{log} does not tell its high watermark"))?,
                log,
            });
        }
    }
    Ok(all)
}

/// Compares the folders of a stopped cluster. Returns a sentence for each partition whose replicas
/// differ.
///
/// # Errors
/// When a folder cannot be read.
pub fn compare(program: &Path, cluster: &Cluster, expected: &[Expected]) -> Result<Vec<String>> {
    let mut wrong = Vec::new();
    for partition in expected.iter().filter(|one| one.high_watermark > 0) {
        let folder = |node: &usize| cluster.data_dir(*node).join(&partition.log);
        // Each replica offloads at its own time, so their folders begin at different offsets.
        if partition
            .nodes
            .iter()
            .any(|node| folder(node).join("offloaded").exists())
        {
            continue;
        }
        let (mut replicas, mut start) = (Vec::new(), 0);
        for node in &partition.nodes {
            let batches = dump(program, &folder(node))?;
            start = start
                .max(compacted_end(&folder(node)).unwrap_or(0))
                .max(deleted_end(&batches, partition.log_start));
            replicas.push((*node, batches));
        }
        let differs = difference(&replicas, start, partition.high_watermark);
        wrong.extend(differs.map(|what| format!("{}: {what}", partition.log)));
    }
    Ok(wrong)
}

/// The offset before which compaction may have removed records from a log.
fn compacted_end(dir: &Path) -> Option<i64> {
    let checkpoint = fs::read_to_string(dir.join("checkpoint")).ok()?;
    checkpoint
        .lines()
        .find_map(|line| line.strip_prefix("holes_before ")?.parse().ok())
}

/// The offset before which a replica has deleted its records. A follower that falls behind the log start offset deletes them
/// earlier than the leader, which keeps whole segments.
fn deleted_end(batches: &[Batch], log_start: i64) -> i64 {
    let first = batches.first();
    first.map_or(log_start, |batch| batch.base_offset.min(log_start))
}

fn dump(program: &Path, folder: &Path) -> Result<Vec<Batch>> {
    let mut command = Command::new(program);
    let text = must(command.args(["log", "dump", "--json"]).arg(folder))?;
    let batches = text.lines().map(serde_json::from_str);
    let batches: Vec<Batch> = batches.collect::<Result<_, _>>()?;
    let in_order = batches.is_sorted_by(|one, next| one.last_offset < next.base_offset);
    ensure!(
        in_order,
        "{} is not in the order of offsets",
        folder.display()
    );
    Ok(batches)
}

/// The first difference from `start` to the high watermark between the first replica and another one.
fn difference(replicas: &[(usize, Vec<Batch>)], start: i64, high_watermark: i64) -> Option<String> {
    let committed = |batches: &'_ [Batch]| {
        let end = batches.partition_point(|batch| batch.base_offset < high_watermark);
        let first = batches[..end].partition_point(|batch| batch.base_offset < start);
        batches[first..end].to_vec()
    };
    for (node, batches) in replicas {
        let end = committed(batches)
            .last()
            .map_or(start, |batch| batch.last_offset + 1);
        if end < high_watermark {
            return Some(format!(
                "node {node} ends at {end}, though all before {high_watermark} was committed"
            ));
        }
    }
    let (first, rest) = replicas.split_first()?;
    let one = committed(&first.1);
    for (node, batches) in rest {
        let other = committed(batches);
        if one != other {
            let same = one.iter().zip(&other).take_while(|(a, b)| a == b).count();
            return Some(format!(
                "node {} has {:?} where node {node} has {:?}, below {high_watermark}",
                first.0,
                one.get(same),
                other.get(same)
            ));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Batches of two records each.
    fn log(checksums: &[u32]) -> Vec<Batch> {
        let batch = |(number, crc): (i64, &u32)| Batch {
            base_offset: number * 2,
            last_offset: number * 2 + 1,
            bytes: 80,
            crc: *crc,
            leader_epoch: 3,
        };
        (0..).zip(checksums).map(batch).collect()
    }

    #[test]
    fn only_committed_batches_must_be_identical() {
        let replicas = [
            (0, log(&[1, 2, 3])),
            (1, log(&[1, 2])),
            (2, log(&[1, 2, 9, 9])),
        ];
        assert_eq!(difference(&replicas, 0, 4), None);
        let found = difference(&replicas, 0, 6).unwrap();
        assert!(found.contains("node 1 ends at 4"), "{found}");
    }

    #[test]
    fn only_the_compacted_range_may_differ() {
        let replicas = [(0, log(&[1, 2, 3])), (1, log(&[1, 7, 3]).split_off(1))];
        assert_eq!(difference(&replicas, 4, 6), None);
        assert!(difference(&replicas, 2, 6).is_some());
    }

    #[test]
    fn a_replica_may_lack_only_the_records_before_the_log_start_offset() {
        let replicas = [(0, log(&[1, 2, 3])), (1, log(&[1, 2, 3]).split_off(2))];
        let compare = |log_start| difference(&replicas, deleted_end(&replicas[1].1, log_start), 6);
        assert_eq!(compare(4), None);
        assert!(compare(2).is_some());
        assert_eq!(deleted_end(&replicas[0].1, 4), 0);
        assert_eq!(deleted_end(&[], 6), 6);
    }

    #[test]
    fn other_records_another_epoch_and_a_hole_are_differences() {
        let good = log(&[1, 2, 3]);
        let mut epoch = good.clone();
        epoch[1].leader_epoch = 4;
        let mut hole = good.clone();
        hole.remove(1);
        for bad in [log(&[1, 7, 3]), epoch, hole] {
            for replicas in [
                [(0, good.clone()), (1, bad.clone())],
                [(0, bad), (1, good.clone())],
            ] {
                let found = difference(&replicas, 0, 6).unwrap();
                assert!(found.starts_with("node 0 has"), "{found}");
            }
        }
    }
}
