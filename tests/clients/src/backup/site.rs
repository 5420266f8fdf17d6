//! Nodes that copy to a store, and the commands of their operator.

use std::collections::BTreeMap;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

use super::proxy::{Caught, Trap};
use super::{Bench, load};
use crate::cluster::Cluster;
use crate::{retry, usage};

/// Short intervals, so that tails and segments are written all the time.
pub const OFTEN: [(&str, &str); 2] = [
    ("dlog.remote.tail.ms", "1000"),
    ("dlog.remote.copy.max.age.ms", "5000"),
];

/// The kind of a cluster.
#[derive(Clone, Copy)]
pub enum Nodes {
    One,
    Three,
    /// Three nodes with TLS, logins and ACLs.
    Secured,
}

/// A cluster with a store.
pub struct Site {
    pub cluster: Cluster,
    url: String,
}

/// The fields of `dlog remote status --json` that are needed here.
#[derive(Debug, Deserialize)]
pub struct Status {
    pub cluster_id: String,
    pub nodes: Vec<NodeStatus>,
    pub problems: Vec<String>,
    pub restoring: Vec<serde_json::Value>,
}

#[derive(Debug, Deserialize)]
pub struct NodeStatus {
    pub lag_ms: u64,
    pub restored_bytes: u64,
    pub size_bytes: u64,
    pub uploaded_bytes: u64,
    /// By the name of the operation.
    requests: BTreeMap<String, Requests>,
    pub tiered: Option<Tiered>,
}

#[derive(Debug, Deserialize)]
pub struct Tiered {
    pub offloaded_bytes: u64,
    pub borrowed_bytes: u64,
    pub overdue_bytes: u64,
}

impl Status {
    /// The sum of a figure of tiered storage over all nodes.
    pub fn tiered(&self, figure: impl Fn(&Tiered) -> u64) -> u64 {
        let nodes = self.nodes.iter().filter_map(|node| node.tiered.as_ref());
        nodes.map(figure).sum()
    }
}

#[derive(Debug, Deserialize)]
struct Requests {
    requests: u64,
    failed: u64,
}

impl NodeStatus {
    /// The number of requests of all kinds.
    pub fn requests(&self) -> u64 {
        self.requests.values().map(|kind| kind.requests).sum()
    }

    /// The number of those that have failed.
    pub fn failed_requests(&self) -> u64 {
        self.requests.values().map(|kind| kind.failed).sum()
    }
}

impl Site {
    /// Starts the nodes with the URL and the options of a store, and further settings.
    pub fn start(
        bench: &Bench<'_>,
        nodes: Nodes,
        url: String,
        options: &str,
        more: &[(&str, &str)],
    ) -> Result<Self> {
        let store = [
            ("dlog.remote.url", url.as_str()),
            ("dlog.remote.options", options),
        ];
        let (folder, settings) = (bench.folder.join("nodes"), [&store, more].concat());
        if folder.exists() {
            std::fs::remove_dir_all(&folder)?;
        }
        let dlog = &bench.programs.dlog;
        let cluster = match nodes {
            Nodes::One => Cluster::start_here(dlog, &folder, 1, &settings)?,
            Nodes::Three => Cluster::start_here(dlog, &folder, 3, &settings)?,
            Nodes::Secured => Cluster::start_secured(dlog, &folder, 3, &settings)?,
        };
        Ok(Self { cluster, url })
    }

    /// Runs a command of `dlog`, whose arguments spaces separate.
    pub fn run(&self, arguments: &str) -> Result<String> {
        self.cluster
            .operator()
            .run(arguments)
            .with_context(|| format!("dlog {arguments}"))
    }

    pub fn status(&self) -> Result<Status> {
        let output = self.cluster.command(&["remote", "status"]).output()?;
        // The exit code also reports problems, which callers want to see.
        serde_json::from_slice(&output.stdout)
            .with_context(|| String::from_utf8_lossy(&output.stderr).into_owned())
    }

    /// Makes a backup, which must be atomic.
    pub fn back_up(&self, name: &str) -> Result<()> {
        let text = self.run(&format!("backup create {name} --json"))?;
        let backup: serde_json::Value = serde_json::from_str(&text)?;
        ensure!(
            backup["is_atomic"] == true,
            "the backup is not atomic: {text}"
        );
        Ok(())
    }

    /// Waits until the store has all records that were written before this call, and no node reports a problem.
    pub fn until_copied(&self) -> Result<()> {
        let begun = Instant::now();
        retry("the copies to catch up", || {
            let waited_ms = begun.elapsed().as_millis();
            let status = self.status()?;
            let current = status
                .nodes
                .iter()
                .filter(|node| u128::from(node.lag_ms) < waited_ms);
            ensure!(
                current.count() == self.cluster.size() && status.problems.is_empty(),
                "{status:?}"
            );
            Ok(())
        })
    }

    /// Waits until the leaders have no record of these topics on their disks.
    pub fn until_offloaded(&self, topics: impl IntoIterator<Item = impl AsRef<str>>) -> Result<()> {
        for topic in topics {
            let topic = topic.as_ref();
            retry(&format!("the offloading of {topic}"), || {
                let partitions = self.described(topic)?;
                let is_local =
                    |it: &&serde_json::Value| it["local_start_offset"] != it["next_offset"];
                let local = partitions.iter().find(is_local);
                ensure!(local.is_none(), "{local:?}");
                Ok(())
            })?;
        }
        Ok(())
    }

    /// The partitions in `dlog topic describe`.
    pub fn described(&self, topic: &str) -> Result<Vec<serde_json::Value>> {
        let mut topic: serde_json::Value =
            serde_json::from_str(&self.run(&format!("topic describe {topic} --json"))?)?;
        Ok(serde_json::from_value(topic["partitions"].take())?)
    }

    /// Loses the cluster when all is copied, and checks that a recovery has the same records. Returns their number.
    pub fn lose_and_compare(&mut self) -> Result<usize> {
        let before = load::read(&self.cluster)?;
        self.until_copied()?;
        self.cluster.lose()?;
        self.recover(None)?;
        let after = load::read(&self.cluster)?;
        ensure!(!before.is_empty(), "nothing was written");
        ensure!(
            before == after,
            "the records differ: {} before, {} after",
            before.len(),
            after.len()
        );
        Ok(after.len())
    }

    /// Recovers the lost cluster on its addresses, from a backup or from the newest state.
    pub fn recover(&mut self, backup: Option<&str>) -> Result<()> {
        self.begin_recovery(backup)?;
        self.cluster.join()?;
        self.until_restored()
    }

    /// Starts the first node of a recovery. The restore waits for the others.
    pub fn begin_recovery(&mut self, backup: Option<&str>) -> Result<()> {
        self.launch_recovery(backup)?;
        self.cluster.until_ready()
    }

    /// As [`Self::begin_recovery`], without waiting until the node serves.
    pub fn launch_recovery(&mut self, backup: Option<&str>) -> Result<()> {
        let nodes = self.cluster.size().to_string();
        let mut arguments = vec![
            &self.url,
            "--nodes",
            &nodes,
            "--old-cluster-is-gone",
            "--yes",
        ];
        arguments.extend(backup.iter().flat_map(|name| ["--backup", name]));
        self.cluster.recover(&arguments)
    }

    /// The node that has sent a request.
    pub fn sender(&self, caught: &Caught) -> Result<usize> {
        let is_sender = |node: &usize| {
            let pid = self.cluster.pid(*node);
            pid.is_some_and(|pid| {
                usage::has_connection_from(pid, caught.sender.port()).is_ok_and(|has| has)
            })
        };
        let sender = (0..self.cluster.size()).find(is_sender);
        sender.context("no node has sent the request")
    }

    /// Kills the node whose request a trap catches, and returns it.
    pub fn kill_sender(&mut self, trap: Trap, step: &str) -> Result<usize> {
        let caught = trap.wait().with_context(|| step.to_owned())?;
        let node = self.sender(&caught)?;
        self.cluster.kill(node)?;
        println!("  killed node {node} at: {step}");
        Ok(node)
    }

    /// Starts a node that is down, and waits until all replicas are in sync.
    pub fn revive(&mut self, node: usize) -> Result<()> {
        self.cluster.launch(node)?;
        self.cluster.until_ready()?;
        self.cluster.until_whole().map(drop)
    }

    /// Waits until all partitions are restored, and have all their replicas.
    pub fn until_restored(&mut self) -> Result<()> {
        retry("the end of the restore", || {
            let status = self.status()?;
            ensure!(status.restoring.is_empty(), "{status:?}");
            Ok(())
        })?;
        self.cluster.until_whole().map(drop)
    }

    /// Checks that the cluster can make a backup, that its store is whole, and that all replicas are equal. Stops the nodes.
    pub fn finish(mut self) -> Result<()> {
        self.back_up("last")?;
        self.run("remote verify")?;
        self.cluster.until_whole()?;
        let expected = crate::replicas::expected(&self.cluster)?;
        self.cluster.stop()?;
        let wrong = crate::replicas::compare(self.cluster.program(), &self.cluster, &expected)?;
        ensure!(wrong.is_empty(), "replicas differ: {}", wrong.join("; "));
        Ok(())
    }
}
