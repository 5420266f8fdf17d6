//! The nodes of the demo: processes of this program on free ports, with their data in a folder that goes away.
//!
//! *They end with the demo, whatever ends it*: dropping [`Nodes`] kills them. If the demo itself was killed, the system kills
//! them.

use std::ffi::OsString;
use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use clap::{Args as _, FromArgMatches as _};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use super::script::Action;
use super::slow_disk::SlowDisk;
use crate::commands::serve::{self, ServeArgs};

/// Number of nodes. Their ids begin with 1.
pub const COUNT: i32 = 3;

/// Range of the nodes' ports. Outgoing connections use higher ports, so no other program takes a node's port while the node is
/// down.
const PORTS: std::ops::Range<u16> = 20_000..32_768;

/// State of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Process {
    /// It runs.
    Runs,
    /// It is suspended.
    Paused,
    /// It is gone.
    Ended,
}

/// One of the nodes, from outside.
#[derive(Clone, Copy, Debug)]
pub struct NodeProcess {
    /// Its id.
    pub id: i32,
    /// State of its process.
    pub process: Process,
    /// Whether its disk is slow. A restart does not change that.
    pub is_slow: bool,
    /// Where clients reach it.
    pub address: SocketAddr,
    /// Its HTTP port, with the console.
    pub http: SocketAddr,
}

/// The nodes.
#[derive(Debug)]
pub struct Nodes {
    /// In the order of their ids.
    nodes: Vec<Node>,
    /// Removed after the processes have ended: [`Nodes::drop`] ends them first.
    folder: TempDir,
}

#[derive(Debug)]
struct Node {
    now: NodeProcess,
    peer: SocketAddr,
    child: Option<Child>,
}

impl Nodes {
    /// Starts the nodes. They need a moment to form a cluster.
    ///
    /// # Errors
    /// When there are no free ports or no folder for the data, or the program cannot be started.
    pub fn start() -> Result<Self> {
        let folder = tempfile::Builder::new().prefix("dlog-demo-").tempdir();
        let mut addresses = free_addresses(COUNT * 3)?.into_iter();
        let nodes = (1..=COUNT).filter_map(|id| {
            let now = NodeProcess {
                id,
                process: Process::Ended,
                is_slow: false,
                address: addresses.next()?,
                http: addresses.next()?,
            };
            Some(Node {
                now,
                peer: addresses.next()?,
                child: None,
            })
        });
        let mut nodes = Self {
            nodes: nodes.collect(),
            folder: folder.context("cannot create a directory for the data")?,
        };
        (1..=COUNT).try_for_each(|id| nodes.act(Action::Revive, id).map(drop))?;
        Ok(nodes)
    }

    /// The bootstrap addresses for clients.
    pub fn bootstrap(&self) -> String {
        listed(self.nodes.iter().map(|node| node.now.address))
    }

    /// The state of the nodes, in the order of their ids.
    pub fn now(&self) -> Vec<NodeProcess> {
        self.nodes.iter().map(|node| node.now).collect()
    }

    /// Performs an action on a node. Returns false if the node's state does not allow it.
    ///
    /// # Errors
    /// When the system does not allow it.
    pub fn act(&mut self, action: Action, id: i32) -> Result<bool> {
        let join = listed(self.nodes.iter().map(|node| node.peer));
        let path = self.folder.path().join(format!("node-{id}"));
        let Some(node) = self.nodes.iter_mut().find(|node| node.now.id == id) else {
            return Ok(false);
        };
        node.now.process = match (action, node.now.process, &mut node.child) {
            (Action::Kill, Process::Runs | Process::Paused, Some(child)) => {
                child.kill()?;
                child.wait()?;
                Process::Ended
            }
            (Action::Pause, Process::Runs, Some(child)) => {
                kill_process(Pid::from_child(child), Signal::STOP)?;
                Process::Paused
            }
            (Action::Resume, Process::Paused, Some(child)) => {
                kill_process(Pid::from_child(child), Signal::CONT)?;
                Process::Runs
            }
            (Action::Revive, Process::Ended, _) => {
                let child = node.launch(&join, path);
                node.child = Some(child.with_context(|| format!("cannot start node {id}"))?);
                Process::Runs
            }
            (Action::Slow, process, _) if !node.now.is_slow => {
                File::create(slow_marker(&path))?;
                node.now.is_slow = true;
                process
            }
            (Action::Heal, process, _) if node.now.is_slow => {
                std::fs::remove_file(slow_marker(&path))?;
                node.now.is_slow = false;
                process
            }
            _ => return Ok(false),
        };
        Ok(true)
    }

    /// A node that ended by itself since the last call, with the last line that it logged.
    pub fn find_ended(&mut self) -> Option<(i32, String)> {
        let id = self.nodes.iter_mut().find_map(|node| {
            let runs = node.now.process == Process::Runs;
            let child = node.child.as_mut().filter(|_| runs)?;
            // Returns `None` if it still runs, or if the system cannot tell.
            child.try_wait().ok()??;
            node.now.process = Process::Ended;
            Some(node.now.id)
        })?;
        let log = self.folder.path().join(format!("node-{id}.log"));
        let log = std::fs::read(log).unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        let last = log.lines().rfind(|line| !line.trim().is_empty());
        Some((id, last.unwrap_or_default().to_owned()))
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        let children = self.nodes.iter_mut().filter_map(|node| node.child.as_mut());
        for child in children {
            // Fails when it has ended already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

impl Node {
    fn launch(&self, join: &str, data: PathBuf) -> Result<Child> {
        let log = data.with_extension("log");
        let log = File::options().create(true).append(true).open(log)?;
        let mut command = Command::new(std::env::current_exe()?);
        command
            .args(["demo", "--slow-marker"])
            .arg(slow_marker(&data));
        command.args(["--", "--cluster-name", "demo", "--join", join]);
        command.args(["--http", &self.now.http.to_string()]);
        command.args(["--node-id", &self.now.id.to_string()]);
        command.args(["--kafka", &self.now.address.to_string()]);
        command.args(["--peer", &self.peer.to_string()]);
        command.arg("--data-dir").arg(data);
        // Settings in the user's environment are for another server.
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("DLOG_") {
                command.env_remove(name);
            }
        }
        // In its own process group: only the demo gets Ctrl-C, and it ends its nodes itself.
        let command = command.process_group(0).stdin(Stdio::null());
        Ok(command.stdout(Stdio::null()).stderr(log).spawn()?)
    }
}

/// The file that makes the disk of the node with this data folder slow.
fn slow_marker(data: &Path) -> PathBuf {
    data.with_extension("slow")
}

fn listed(addresses: impl Iterator<Item = SocketAddr>) -> String {
    let addresses: Vec<_> = addresses.map(|address| address.to_string()).collect();
    addresses.join(",")
}

fn free_addresses(count: i32) -> Result<Vec<SocketAddr>> {
    // Two demos that start at the same time begin their search at different ports.
    let first = u16::try_from(std::process::id() * 10 % 10_000)? + PORTS.start;
    let ports = (first..PORTS.end).map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
    // All are held until the last one is found.
    let free = ports.filter_map(|address| Some((address, TcpListener::bind(address).ok()?)));
    let free: Vec<_> = free.take(usize::try_from(count)?).collect();
    ensure!(
        free.len() == usize::try_from(count)?,
        "no free ports on {}",
        Ipv4Addr::LOCALHOST
    );
    Ok(free.into_iter().map(|(address, _)| address).collect())
}

/// Turns this process into a node: `dlog serve` with these arguments. It ends when the thread that started it ends. Its disk is
/// slow while the file `marker` exists.
///
/// # Errors
/// As [`serve::run`].
pub fn become_node(arguments: &[OsString], marker: Option<&Path>) -> Result<ExitCode> {
    dlog_cli_common::system::end_with_parent()?;
    let flags = ServeArgs::augment_args(clap::Command::new("serve").no_binary_name(true));
    let arguments = ServeArgs::from_arg_matches(&flags.try_get_matches_from(arguments)?)?;
    match marker.map(Arc::<Path>::from) {
        Some(marker) => serve::run_on(Arc::new(SlowDisk { marker }), &arguments),
        None => serve::run(&arguments),
    }
}
