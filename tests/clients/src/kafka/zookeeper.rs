//! ZooKeeper, for a broker of Kafka 2.8.

use std::fs::{self, File};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;

use anyhow::{Context, Result};

use super::Distribution;
use crate::process::{Guarded, free_port};
use crate::retry;

/// A running server. Dropping it kills the process.
#[derive(Debug)]
pub struct ZooKeeper {
    /// Where brokers connect.
    pub address: SocketAddr,
    _child: Guarded,
}

impl ZooKeeper {
    /// Starts the server that the distribution brings, with its files in `folder`.
    ///
    /// # Errors
    /// When it does not accept connections in time.
    pub fn start(distribution: &Distribution, folder: &Path) -> Result<Self> {
        fs::create_dir_all(folder)?;
        let address = SocketAddr::from(([127, 0, 0, 1], free_port()?));
        let settings = format!(
            "dataDir={}\nclientPortAddress={}\nclientPort={}\nadmin.enableServer=false\n",
            folder.display(),
            address.ip(),
            address.port()
        );
        let (file, output) = (
            folder.join("zoo.cfg"),
            File::create(folder.join("zoo.out"))?,
        );
        fs::write(&file, settings)?;
        let mut java = distribution.java(None);
        java.arg("org.apache.zookeeper.server.ZooKeeperServerMain");
        java.arg(file).stdout(output.try_clone()?).stderr(output);
        let child = Guarded(java.spawn().context("cannot start java")?);
        retry("ZooKeeper", || Ok(TcpStream::connect(address)?))?;
        Ok(Self {
            address,
            _child: child,
        })
    }
}
