//! Three nodes of NATS JetStream that sync every write, and their client (`tests/compat/nats`).

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result};

use super::NODES;
use crate::network::Network;
use crate::process::{Guarded, must};

/// Builds the NATS server and its clients. Returns their directory.
///
/// # Errors
/// If Go is missing or fails.
pub fn build(root: &Path) -> Result<PathBuf> {
    let directory = root.join("target/compat/nats");
    for (name, package) in [
        ("nats-server", "github.com/nats-io/nats-server/v2"),
        ("nats-client", "."),
        ("nats-keys", "./keys"),
    ] {
        let mut go = Command::new("go");
        go.args(["build", "-mod=readonly", "-o"]);
        go.arg(directory.join(name)).arg(package);
        must(go.current_dir(root.join("tests/compat/nats")))?;
    }
    Ok(directory)
}

/// Running servers and a client that publishes. Dropping it kills them.
pub(super) struct Nats {
    _client: Guarded,
    servers: Vec<Guarded>,
    pub(super) network: Network,
    /// The place of the stream's leader.
    pub(super) leader: usize,
}

impl Nats {
    /// Starts the servers below `directory`, and moves the calling thread to the client's host.
    pub(super) fn start(
        server: &Path,
        client: &Path,
        directory: &Path,
        history: &Path,
    ) -> Result<Self> {
        let network = Network::new(NODES + 1)?;
        let urls = |port: u16| {
            let url = |place| format!("nats://{}:{port}", network.address(place));
            (0..NODES).map(url).collect::<Vec<_>>()
        };
        let mut servers = Vec::new();
        for place in 0..NODES {
            let (ip, file) = (
                network.address(place),
                directory.join(format!("{place}.conf")),
            );
            let store = directory.join(format!("node-{place}"));
            let configuration = format!(
                "server_name: \"{place}\"\nlisten: {ip}:4222\n\
                 jetstream {{ store_dir: {store:?}, sync_interval: always }}\n\
                 cluster {{ name: bench, listen: {ip}:6222, routes: {:?} }}\n",
                urls(6222)
            );
            fs::write(&file, configuration)?;
            network.enter(place)?;
            let mut command = Command::new("setpriv");
            command.args(["--pdeathsig", "KILL"]).arg(server);
            command.stderr(File::create(directory.join(format!("{place}.log")))?);
            servers.push(Guarded(command.arg("--config").arg(file).spawn()?));
        }
        network.enter(NODES)?;
        let mut command = Command::new(client);
        command.arg(history).args(urls(4222));
        let mut client = Guarded(
            command
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()?,
        );
        let mut leader = String::new();
        BufReader::new(client.stdout.take().context("the output is piped")?)
            .read_line(&mut leader)?;
        Ok(Self {
            leader: leader.trim().parse().context("the client did not start")?,
            _client: client,
            servers,
            network,
        })
    }

    pub(super) fn pids(&self) -> Vec<u32> {
        self.servers.iter().map(|it| it.id()).collect()
    }
}
