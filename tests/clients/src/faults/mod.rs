//! Injects faults into a node that keeps running: held system calls, a frozen or full disk, and a bad network.
//!
//! *A fault touches only processes, file systems and network namespaces that the test has created. It ends with its [`Injected`],
//! or with the test's process.*

mod calls;
mod disk;
mod holder;
mod links;
mod syncs;

use std::any::Any;
use std::fmt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::mount::is_root;
use crate::network::Network;
use crate::process::{Guarded, install_package, is_installed};
pub(crate) use disk::Disk;
pub use disk::Medium;
pub(crate) use holder::Holder;
pub(crate) use syncs::SyncDelays;

/// The delay of a call that hangs. It is longer than any test.
const FOREVER: Duration = Duration::from_secs(24 * 3_600);
const SYNCS: &str = "fsync,fdatasync";
const WRITES_AND_SYNCS: &str = "pwrite64,pwritev,pwritev2,fsync,fdatasync";

/// A fault of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Writes to its data and syncs do not return.
    WritesHang,
    /// Syncs do not return.
    SyncsHang,
    /// Each sync takes this much longer.
    SlowSyncs(Duration),
    /// Its file system is frozen. The node needs a [`Medium::Loop`].
    Frozen,
    /// Its disk has no room for records. The node needs a [`Medium`].
    Full,
    /// Packets to its peer port are dropped.
    PeerPortDropped,
    /// Packets above 1,400 bytes from its peer port are dropped, as with a wrong MTU.
    LargePacketsDropped,
    /// Packets between it and the node at this place are dropped.
    LinkCut(usize),
    /// Each packet from and to it takes this much longer.
    Distant(Duration),
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::WritesHang => write!(f, "writes and syncs hang"),
            Self::SyncsHang => write!(f, "syncs hang"),
            Self::SlowSyncs(time) => write!(f, "each sync takes {} ms", time.as_millis()),
            Self::Frozen => write!(f, "the file system is frozen"),
            Self::Full => write!(f, "the disk is full"),
            Self::PeerPortDropped => write!(f, "packets to the peer port are dropped"),
            Self::LargePacketsDropped => write!(f, "large packets from the peer port are dropped"),
            Self::LinkCut(_) => write!(f, "the link to another node is cut"),
            Self::Distant(time) => write!(f, "each packet takes {} ms", time.as_millis()),
        }
    }
}

/// A fault in effect. Drop it before its node: a process on a frozen disk cannot end.
#[derive(Debug)]
#[must_use = "the fault ends when this value is dropped"]
pub struct Injected {
    _guard: Box<dyn Any>,
}

/// A running node that the test has started.
pub(crate) struct Target<'a> {
    pub(crate) pid: u32,
    pub(crate) network: &'a Network,
    pub(crate) host: usize,
    /// Its own file system, if it has one.
    pub(crate) disk: Option<&'a Disk>,
    /// The folder of its logs, if the node is a broker of Apache Kafka.
    pub(crate) kafka_logs: Option<&'a Path>,
}

impl Target<'_> {
    /// Returns once the fault is in effect.
    pub(crate) fn inject(&self, fault: Fault) -> Result<Injected> {
        let disk = || self.disk.context("the node has no disk of its own");
        let (network, host) = (self.network, self.host);
        let guard: Box<dyn Any> = match fault {
            Fault::WritesHang => Box::new(self.hold_writes()?),
            Fault::SyncsHang => Box::new(calls::delay(self.pid, SYNCS, FOREVER, &[])?),
            Fault::SlowSyncs(time) => Box::new(calls::delay(self.pid, SYNCS, time, &[])?),
            Fault::Frozen => Box::new(disk()?.freeze()?),
            // Kafka takes records up to the last byte. The disk guard refuses them below 2 %.
            Fault::Full if self.kafka_logs.is_some() => Box::new(disk()?.fill(0)?),
            Fault::Full => Box::new(disk()?.fill(1)?),
            Fault::PeerPortDropped => Box::new(links::drop_peer_ports(network, host)?),
            Fault::LargePacketsDropped => Box::new(links::drop_large_packets(network, host)?),
            Fault::LinkCut(other) => Box::new(links::cut(network, host, other)?),
            Fault::Distant(time) => Box::new(links::delay(network, host, time)?),
        };
        Ok(Injected { _guard: guard })
    }

    fn hold_writes(&self) -> Result<Guarded> {
        let Some(logs) = self.kafka_logs else {
            return calls::delay(self.pid, WRITES_AND_SYNCS, FOREVER, &[]);
        };
        // Java writes to files and to sockets with the same calls.
        let files = calls::open_files(self.pid, logs)?;
        let names = format!("write,writev,{WRITES_AND_SYNCS}");
        calls::delay(self.pid, &names, FOREVER, &files)
    }
}

/// Checks that this machine can hold calls, drop packets and mount `medium`. It installs Debian's strace if that is missing.
///
/// # Errors
/// With the missing tool or permission.
pub fn prepare(medium: Medium) -> Result<()> {
    ensure!(is_root(), "injecting faults needs root");
    ensure!(
        is_installed("strace", "-V") || install_package("strace"),
        "strace is not installed"
    );
    let idle = Guarded(Command::new("cat").stdin(Stdio::piped()).spawn()?);
    calls::delay(idle.id(), SYNCS, FOREVER, &[])?;
    links::drop_peer_ports(&Network::new(1)?, 0)?;
    let folder = tempfile::tempdir()?;
    Disk::mount(&folder.path().join("disk"), medium).map(drop)
}

/// As [`prepare`], for all faults.
pub(crate) fn prepare_all() -> Result<()> {
    prepare(Medium::Loop)?;
    let network = Network::new(1)?;
    links::delay(&network, 0, Duration::ZERO).map(drop)
}
