//! Three nodes that follow the runbook "Securing a running cluster". The caller supplies the load.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;

use crate::network::Network;
use crate::operator::{Denial, Operator};
use crate::process::signal;
use crate::secured::Secured;
use crate::server::{self, Launched, ServerOptions};
use crate::{cluster, retry};

/// Number of nodes.
pub const NODES: usize = 3;
/// A session timeout with which a node that a busy machine delays does not count as dead.
pub const LONG_SESSION: Duration = Duration::from_secs(30);

const OPEN_PORT: u16 = 9092;
const PEER_PORT: u16 = 9093;
const LOGIN_PORT: u16 = 9094;
const HTTP_PORT: u16 = 9644;

/// The settings of a node, in the order of the runbook.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// Step 1: no certificates.
    Open,
    /// Step 2: certificates, a second listener and `peer.security=migrate`.
    Migrate,
    /// `peer.security=tls` without a user, so the way back is still open.
    Tls,
    /// Step 3: also `dlog.admin.file`.
    Admin,
    /// Step 5: no listener without a login.
    Closed,
}

/// The cluster. Dropping it kills the nodes.
pub struct Securing {
    nodes: Vec<Launched>,
    network: Network,
    folder: PathBuf,
    session_timeout: Duration,
    has_admin: bool,
    /// The files of `dlog cluster secure`.
    pub secured: Secured,
    /// Uses the listeners without a login.
    pub anonymous: Operator,
    /// Uses the listeners with a login, from step 3 on.
    pub admin: Operator,
}

impl Securing {
    /// Step 1: starts an open cluster in an empty folder. A silent node counts as dead after `session_timeout`.
    ///
    /// # Errors
    /// When the cluster does not become whole.
    pub fn start(program: &Path, folder: &Path, session_timeout: Duration) -> Result<Self> {
        let network = Network::loopback(NODES);
        let hosts = (0..NODES).map(|node| network.address(node).to_string());
        let secured = Secured::create(program, &folder.join("tls"), &hosts.collect::<Vec<_>>())?;
        let mut cluster = Self {
            nodes: Vec::new(),
            folder: folder.to_owned(),
            session_timeout,
            has_admin: false,
            anonymous: Operator {
                program: program.to_owned(),
                bootstrap: addresses(&network, OPEN_PORT),
                login: None,
            },
            admin: Operator::admin(program, addresses(&network, LOGIN_PORT), &secured),
            network,
            secured,
        };
        for node in 0..NODES {
            cluster.nodes.push(cluster.launch(node, Stage::Open)?);
        }
        cluster.until_whole()?;
        Ok(cluster)
    }

    /// Restarts a node with the settings of a stage, and waits until the cluster is whole.
    ///
    /// # Errors
    /// When the node does not stop cleanly, or does not return.
    pub fn restart(&mut self, node: usize, stage: Stage) -> Result<()> {
        signal(self.nodes[node].child(), Signal::TERM)?;
        cluster::in_order(node, &mut self.nodes[node])?;
        self.nodes[node] = self.launch(node, stage)?;
        self.until_whole()
            .with_context(|| format!("node {node} restarted in the stage {stage:?}"))
    }

    /// Gives a node the settings of a stage by SIGHUP, and waits until it has applied them.
    ///
    /// # Errors
    /// After a timeout.
    pub fn reload(&mut self, node: usize, stage: Stage) -> Result<()> {
        self.write_settings(node, stage)?;
        let before = self.log(node)?.len();
        signal(self.nodes[node].child(), Signal::HUP)?;
        retry("the new settings", || {
            let log = self.log(node)?.split_off(before);
            ensure!(log.contains("settings reloaded"), "node {node}: {log}");
            // The node tries to create the administrator in the background, unless it exists.
            if stage == Stage::Admin && !log.contains("first_user_") {
                self.admin.run("user list")?;
            }
            Ok(())
        })
    }

    /// The sum of `dlog_peer_plaintext_connections` of all nodes.
    ///
    /// # Errors
    /// When a node does not answer.
    pub fn plaintext_connections(&self) -> Result<f64> {
        let count = |node| {
            let text = server::http_answer(self.address(node, HTTP_PORT), "/metrics")?;
            server::value_in(&text, "dlog_peer_plaintext_connections")
        };
        (0..NODES).map(count).sum()
    }

    /// Ends step 2: waits until all connections between nodes use TLS.
    ///
    /// # Errors
    /// After a timeout.
    pub fn until_peers_use_tls(&self) -> Result<()> {
        retry("TLS between all nodes", || {
            let count = self.plaintext_connections()?;
            ensure!(count == 0.0, "{count} connections use plaintext");
            Ok(())
        })
    }

    /// Step 3: allows only TLS between nodes, and creates the administrator.
    ///
    /// # Errors
    /// When the administrator cannot log in.
    pub fn require_tls(&mut self) -> Result<()> {
        // A controller in `migrate` refuses the user. After an election, each node may have asked such a controller.
        retry("the administrator", || {
            (0..NODES).try_for_each(|node| self.reload(node, Stage::Admin))?;
            self.admin.run("user list")
        })?;
        self.has_admin = true;
        self.until_whole()
    }

    /// Begins step 4: sets the mode `watch`, and adds users.
    ///
    /// # Errors
    /// When a command fails.
    pub fn watch(&self, users: &[&str]) -> Result<()> {
        self.admin.run("acl mode watch --yes")?;
        users.iter().try_for_each(|user| self.admin.add_user(user))
    }

    /// Ends step 4 for a user: waits until `dlog acl denied` lists the `needed` rights, and runs all its commands. Returns the
    /// granted rights, as [`Denial::right`] names them.
    ///
    /// # Errors
    /// When a needed right is not listed, or a command fails.
    pub fn grant_denied(&self, user: &str, needed: &[String]) -> Result<BTreeSet<String>> {
        let (denials, rights) = retry(&format!("the denials of {needed:?}"), || {
            let denials = self.admin.denials(user)?;
            let rights: BTreeSet<_> = denials.iter().map(Denial::right).collect();
            ensure!(
                needed.iter().all(|right| rights.contains(right)),
                "{user} has only {rights:?}"
            );
            Ok((denials, rights))
        })?;
        denials
            .iter()
            .try_for_each(|denial| self.admin.grant(denial))?;
        Ok(rights)
    }

    /// Step 5: enforces the ACLs, and removes the listeners without a login.
    ///
    /// # Errors
    /// When a node does not return, or such a listener remains.
    pub fn enforce(&mut self) -> Result<()> {
        self.admin.run("acl mode on --yes")?;
        (0..NODES).try_for_each(|node| self.restart(node, Stage::Closed))?;
        let open = self.anonymous.run("topic list --timeout 1");
        ensure!(open.is_err(), "a client without a login is still served");
        Ok(())
    }

    /// Waits until all nodes serve, and all replicas are in sync.
    ///
    /// # Errors
    /// After a timeout, or when a node has ended or panicked.
    pub fn until_whole(&mut self) -> Result<()> {
        for node in &mut self.nodes {
            node.ready()?;
            node.must_run()?;
            let log = node.log()?;
            ensure!(!log.contains("panicked"), "{log}");
        }
        let operator = match self.has_admin {
            true => &self.admin,
            false => &self.anonymous,
        };
        cluster::until_whole_for(operator).map(drop)
    }

    /// The log of a node, from its first start on.
    ///
    /// # Errors
    /// The operating system's error.
    pub fn log(&self, node: usize) -> Result<String> {
        self.nodes[node].log()
    }

    fn address(&self, node: usize, port: u16) -> SocketAddr {
        (self.network.address(node), port).into()
    }

    fn launch(&self, node: usize, stage: Stage) -> Result<Launched> {
        let open = format!("PLAINTEXT://{}", self.address(node, OPEN_PORT));
        let login = format!("SASL_SSL://{}", self.address(node, LOGIN_PORT));
        let listeners = match stage {
            Stage::Open => open,
            Stage::Closed => login,
            _ => format!("{open},{login}"),
        };
        ServerOptions::of(
            &self.admin.program,
            self.folder.join(format!("node-{node}")),
        )
        .set("config", self.write_settings(node, stage)?.display())
        .set("kafka", listeners)
        .set("http", self.address(node, HTTP_PORT))
        .set("peer", self.address(node, PEER_PORT))
        .set("join", addresses(&self.network, PEER_PORT))
        .set(
            "broker.session.timeout.ms",
            self.session_timeout.as_millis(),
        )
        .set("offsets.topic.num.partitions", NODES)
        .launch()
    }

    /// Writes the configuration file of a node, and returns its path.
    fn write_settings(&self, node: usize, stage: Stage) -> Result<PathBuf> {
        let tls = self.secured.certificates(node).display().to_string();
        let security = if stage == Stage::Migrate {
            "migrate"
        } else {
            "tls"
        };
        let settings = [
            (Stage::Migrate, "peer.security", security.to_owned()),
            (
                Stage::Migrate,
                "super.users",
                format!("User:{}", self.secured.user),
            ),
            (Stage::Admin, "dlog.admin.file", format!("{tls}/admin")),
            (Stage::Migrate, "tls.dir", tls),
        ];
        let lines = settings
            .iter()
            .filter(|(since, ..)| stage >= *since)
            .map(|(_, name, value)| format!("\"{name}\" = \"{value}\"\n"));
        let file = self.folder.join(format!("node-{node}.toml"));
        fs::write(&file, lines.collect::<String>())?;
        Ok(file)
    }
}

/// A port on all nodes, separated by commas.
fn addresses(network: &Network, port: u16) -> String {
    let all = (0..NODES).map(|node| format!("{}:{port}", network.address(node)));
    all.collect::<Vec<_>>().join(",")
}
