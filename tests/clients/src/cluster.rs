//! Runs `dlog serve` on several hosts as one cluster, whose nodes can be killed, stopped and cut
//! off.
//!
//! *[`Cluster::start`] moves the calling thread, and everything that it starts later, to one more host beside the nodes, so that
//! it can be a client. The nodes end with that thread.*

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rustix::process::Signal;
use serde::Deserialize;

use crate::faults::{Disk, Fault, Injected, Medium, Target};
use crate::network::Network;
use crate::operator::Operator;
use crate::process::{ended, must, signal};
use crate::secured::Secured;
use crate::server::{Launched, ServerOptions, http_answer};
use crate::wait_for;

/// How long a cluster may take, after all nodes are back, until all partitions have leaders and are
/// in sync.
const WHOLE_BOUND: Duration = Duration::from_secs(120);
/// Interval between checks of the cluster.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// Time that a degraded node gets to return by itself. The back-off of a relapse can be ten minutes.
const BACK_OFF_BOUND: Duration = Duration::from_secs(15);
/// Number of racks that `{rack}` stands for.
const RACKS: usize = 3;

/// Options of [`Cluster::start_apart`].
#[derive(Clone, Copy, Debug, Default)]
pub struct Setup<'a> {
    /// Whether clients log in, and all connections are encrypted.
    pub secure: bool,
    /// Gives each node its own file system.
    pub medium: Option<Medium>,
    /// Settings, as for [`Cluster::start_here`].
    pub settings: &'a [(&'a str, &'a str)],
}

/// Nodes by their places, from 0 on. Dropping it kills them.
pub struct Cluster {
    // Dropped before the network, whose hosts exist until no process runs on them.
    nodes: Vec<Node>,
    /// Empty if the nodes share the file system of their folder.
    disks: Vec<Disk>,
    network: Network,
    program: PathBuf,
    /// Certificates and the administrator, if clients have to log in.
    secured: Option<Secured>,
}

struct Node {
    options: ServerOptions,
    /// None while it is down.
    process: Option<Launched>,
}

/// The fields of `dlog cluster status --json` that are needed here.
#[derive(Clone, Debug, Deserialize)]
pub struct Status {
    controller: Option<i32>,
    nodes: Vec<NodeStatus>,
    without_leader: Count,
    below_minimum: Count,
    behind: Count,
    moving: Count,
}

#[derive(Clone, Debug, Deserialize)]
struct NodeStatus {
    id: i32,
    life: String,
    votes: bool,
    addresses: Vec<(String, String)>,
}

#[derive(Clone, Debug, Deserialize)]
struct Count {
    count: usize,
}

/// A partition in the output of `dlog topic describe --json`.
#[derive(Clone, Debug, Deserialize)]
pub struct Partition {
    /// Its number.
    pub partition: usize,
    /// Id of the node that leads it; negative when none does.
    pub leader: i32,
    /// Ids of the nodes that have it.
    pub replicas: Vec<i32>,
    /// The log start offset, if it is known.
    pub first_offset: Option<i64>,
    /// The high watermark, if it is known.
    pub next_offset: Option<i64>,
}

#[derive(Deserialize)]
struct Topic {
    partitions: Vec<Partition>,
}

impl Cluster {
    /// Starts so many nodes on empty folders below `folder`, and waits until all of them serve.
    ///
    /// # Errors
    /// When they do not.
    pub fn start(program: &Path, folder: &Path, count: usize) -> Result<Self> {
        Self::start_apart(program, folder, count, Setup::default())
    }

    /// As [`Self::start`], with options.
    ///
    /// # Errors
    /// When they do not serve.
    pub fn start_apart(
        program: &Path,
        folder: &Path,
        count: usize,
        setup: Setup<'_>,
    ) -> Result<Self> {
        let network = Network::new(count + 1)?;
        network.enter(count)?;
        let mut settings = setup.settings.to_vec();
        if !setup.secure {
            // The clients are on another host.
            settings.push(("console.access", "open"));
        }
        let mount = |place| Some(Disk::mount(&node_folder(folder, place), setup.medium?));
        let disks = (0..count).filter_map(mount).collect::<Result<_>>()?;
        let cluster = Self::start_on(network, program, folder, count, &settings, setup.secure)?;
        Ok(Self { disks, ..cluster })
    }

    /// As [`Self::start`], on loopback addresses that any process of this machine reaches, and with settings by Kafka's names
    /// that are not the defaults. `{ip}` in a value stands for the node's address, and `{rack}` for one of three racks.
    ///
    /// # Errors
    /// When they do not serve.
    pub fn start_here(
        program: &Path,
        folder: &Path,
        count: usize,
        settings: &[(&str, &str)],
    ) -> Result<Self> {
        let network = Network::loopback(count);
        Self::start_on(network, program, folder, count, settings, false)
    }

    /// As [`Self::start_here`]. Clients log in, and all connections are encrypted.
    ///
    /// # Errors
    /// When they do not serve.
    pub fn start_secured(
        program: &Path,
        folder: &Path,
        count: usize,
        settings: &[(&str, &str)],
    ) -> Result<Self> {
        let network = Network::loopback(count);
        Self::start_on(network, program, folder, count, settings, true)
    }

    fn start_on(
        network: Network,
        program: &Path,
        folder: &Path,
        count: usize,
        settings: &[(&str, &str)],
        secure: bool,
    ) -> Result<Self> {
        let hosts = (0..count).map(|node| network.address(node).to_string());
        let hosts: Vec<_> = hosts.collect();
        let create = || Secured::create(program, &folder.join("secured"), &hosts);
        let secured = secure.then(create).transpose()?;
        let peers: Vec<_> = hosts.iter().map(|ip| format!("{ip}:9093")).collect();
        let node = |place: usize| {
            let ip = network.address(place);
            let options = ServerOptions::of(program, node_folder(folder, place))
                .set("http", format!("{ip}:9644"))
                .set("peer", format!("{ip}:9093"))
                .set("join", peers.join(","));
            let kafka = format!("{ip}:9092");
            let options = match &secured {
                Some(secured) => secured
                    .server(place, &kafka, options)
                    .set("grpc", format!("tls://{ip}:9640")),
                None => options
                    .set("kafka", kafka)
                    .set("grpc", format!("{ip}:9640")),
            };
            let options = settings.iter().fold(options, |options, (name, value)| {
                let value = value.replace("{rack}", &format!("rack-{}", place % RACKS));
                options.set(name, value.replace("{ip}", &ip.to_string()))
            });
            Node {
                options: options.started_by(network.starter(place)),
                process: None,
            }
        };
        let nodes = (0..count).map(node).collect();
        let program = program.to_owned();
        let mut cluster = Self {
            nodes,
            disks: Vec::new(),
            network,
            program,
            secured,
        };
        for place in 0..count {
            cluster.launch(place)?;
        }
        cluster.until_ready()?;
        cluster.until_whole()?;
        Ok(cluster)
    }

    /// The program of the node that was started or changed last. Commands use it too.
    pub fn program(&self) -> &Path {
        &self.program
    }

    /// Certificates and the administrator, if clients have to log in.
    pub fn secured(&self) -> Option<&Secured> {
        self.secured.as_ref()
    }

    /// Number of nodes, down or not.
    pub fn size(&self) -> usize {
        self.nodes.len()
    }

    /// The network of the nodes. A node's place is its number as a host, and the clients' host has the number after them.
    pub fn network(&self) -> &Network {
        &self.network
    }

    /// The bootstrap addresses for clients: all nodes.
    pub fn bootstrap(&self) -> String {
        let kafka = (0..self.size()).map(|node| self.address(node).to_string());
        kafka.collect::<Vec<_>>().join(",")
    }

    /// The address of a node for clients.
    pub fn address(&self, node: usize) -> SocketAddr {
        (self.network.address(node), 9092).into()
    }

    /// A field of a node's ready line, such as the address of a listener with the port 0.
    ///
    /// # Errors
    /// When the node is down, or its line lacks the field.
    pub fn ready_field(&mut self, node: usize, name: &str) -> Result<String> {
        let process = self.nodes[node].process.as_mut();
        Ok(process.context("the node is down")?.field(name)?.to_owned())
    }

    /// The process ids of the nodes that are up.
    pub fn pids(&self) -> Vec<u32> {
        let processes = self.nodes.iter().filter_map(|node| node.process.as_ref());
        processes.map(Launched::pid).collect()
    }

    /// The process id of a node that is up.
    pub fn pid(&self, node: usize) -> Option<u32> {
        self.nodes[node].process.as_ref().map(Launched::pid)
    }

    /// The folder that a node keeps its data in.
    pub fn data_dir(&self, node: usize) -> &Path {
        self.nodes[node].options.data_dir()
    }

    /// Begins a fault of a node.
    ///
    /// # Errors
    /// When the node is down, or lacks the disk or the namespace for this fault.
    pub fn inject(&self, node: usize, fault: Fault) -> Result<Injected> {
        let target = Target {
            pid: self.pid(node).context("the node is down")?,
            network: &self.network,
            host: node,
            disk: self.disks.get(node),
            kafka_logs: None,
        };
        target.inject(fault)
    }

    /// The answer of a node's HTTP port without TLS, with its headers.
    ///
    /// # Errors
    /// When the node does not answer.
    pub fn http(&self, node: usize, path: &str) -> Result<String> {
        http_answer((self.network.address(node), 9644).into(), path)
    }

    /// SIGKILL for a node, paused or not; nothing when it is down.
    ///
    /// # Errors
    /// The operating system's error.
    pub fn kill(&mut self, node: usize) -> Result<()> {
        if let Some(mut process) = self.nodes[node].process.take() {
            process.must_run()?;
            process.child().kill()?;
            process.child().wait()?;
        }
        Ok(())
    }

    /// SIGTERM for a node, as an operator would stop it.
    ///
    /// # Errors
    /// When it is down, or does not stop cleanly.
    pub fn terminate(&mut self, place: usize) -> Result<()> {
        let process = self.nodes[place].process.take();
        let mut process = process.context("the node is down")?;
        process.must_run()?;
        signal(process.child(), Signal::TERM)?;
        in_order(place, &mut process)
    }

    /// Replaces the program of a node that is down. Later commands also use this program.
    pub fn install(&mut self, node: usize, program: &Path) {
        self.nodes[node].options.install(program);
        program.clone_into(&mut self.program);
    }

    /// The log of a running node.
    ///
    /// # Errors
    /// When it is down, or the operating system's error.
    pub fn log(&self, node: usize) -> Result<String> {
        let process = self.nodes[node].process.as_ref();
        process.context("the node is down")?.log()
    }

    /// Starts a node that is down, with its data. It serves once a majority of the nodes is up.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn launch(&mut self, node: usize) -> Result<()> {
        let node = &mut self.nodes[node];
        ensure!(node.process.is_none(), "the node runs already");
        node.process = Some(node.options.launch()?);
        Ok(())
    }

    /// SIGKILL for all nodes at once. Their folders are removed.
    ///
    /// # Errors
    /// When a node had ended before, or the operating system's error.
    pub fn lose(&mut self) -> Result<()> {
        self.must_run()?;
        for node in 0..self.size() {
            self.signal(node, Signal::KILL)?;
        }
        for node in &mut self.nodes {
            node.process = None;
            std::fs::remove_dir_all(node.options.data_dir())?;
        }
        Ok(())
    }

    /// Starts the first node of a lost cluster with `dlog recover` and these arguments. It does not serve yet.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn recover(&mut self, arguments: &[&str]) -> Result<()> {
        let first = &mut self.nodes[0];
        ensure!(first.process.is_none(), "the node runs already");
        first.process = Some(first.options.clone().recovering(arguments).launch()?);
        Ok(())
    }

    /// Starts all nodes but the first, which has [recovered](Self::recover) the cluster.
    ///
    /// # Errors
    /// When a node does not become ready.
    pub fn join(&mut self) -> Result<()> {
        for node in 1..self.size() {
            self.launch(node)?;
        }
        self.until_ready()
    }

    /// Starts a node that is down and should refuse to start. Returns its log.
    ///
    /// # Errors
    /// When it does not end, or ends with success.
    pub fn refused(&self, node: usize) -> Result<String> {
        let node = &self.nodes[node];
        ensure!(node.process.is_none(), "the node runs already");
        let (status, log) = node.options.refused()?;
        ensure!(!status.success(), "{log}");
        Ok(log)
    }

    /// SIGSTOP: the node is suspended, but its machine still accepts connections.
    ///
    /// # Errors
    /// When the node is down.
    pub fn pause(&mut self, node: usize) -> Result<()> {
        self.signal(node, Signal::STOP)
    }

    /// SIGCONT.
    ///
    /// # Errors
    /// When the node is down.
    pub fn resume(&mut self, node: usize) -> Result<()> {
        self.signal(node, Signal::CONT)
    }

    /// SIGHUP: the node reads its settings and certificates again.
    ///
    /// # Errors
    /// When the node is down.
    pub fn hang_up(&mut self, node: usize) -> Result<()> {
        self.signal(node, Signal::HUP)
    }

    fn signal(&mut self, node: usize, number: Signal) -> Result<()> {
        let process = self.nodes[node].process.as_mut();
        signal(process.context("the node is down")?.child(), number)
    }

    /// Fails when a node has ended by itself.
    ///
    /// # Errors
    /// With its place and exit status.
    pub fn must_run(&mut self) -> Result<()> {
        for (place, node) in self.nodes.iter_mut().enumerate() {
            if let Some(process) = &mut node.process {
                process
                    .must_run()
                    .with_context(|| format!("node {place}"))?;
            }
        }
        Ok(())
    }

    /// Waits until all started nodes have printed their ready line.
    ///
    /// # Errors
    /// When one ends instead, or takes too long.
    pub fn until_ready(&mut self) -> Result<()> {
        for (place, node) in self.nodes.iter_mut().enumerate() {
            if let Some(process) = &mut node.process {
                process.ready().with_context(|| format!("node {place}"))?;
            }
        }
        Ok(())
    }

    /// Waits until all nodes serve, and the expected number of them are voters.
    ///
    /// # Errors
    /// After a timeout, with the reasons.
    pub fn until_serving(&mut self) -> Result<Duration> {
        self.until_right(Status::missing)
    }

    /// Waits until all nodes serve, and all partitions have leaders and are in sync. Returns how
    /// long it took.
    ///
    /// # Errors
    /// After a timeout, with the reasons.
    pub fn until_whole(&mut self) -> Result<Duration> {
        self.until_right(Status::not_whole)
    }

    /// As [`Self::until_whole`], but ends long back-offs of verdicts with `dlog cluster undemote`.
    pub(crate) fn until_whole_without_back_off(&mut self) -> Result<Duration> {
        let operator = self.operator();
        let mut since = Instant::now();
        until_right(&operator, Status::not_whole, || {
            if since.elapsed() > BACK_OFF_BOUND {
                for id in self.places().unwrap_or_default().keys() {
                    // It fails without a controller, and the next round repeats it.
                    let _ = operator.run(&format!("cluster undemote {id} --timeout 5"));
                }
                since = Instant::now();
            }
            self.must_run()
        })
    }

    /// Waits until all partitions have leaders while some nodes are down.
    ///
    /// # Errors
    /// After a timeout.
    pub fn until_others_lead(&mut self) -> Result<()> {
        let down = self
            .nodes
            .iter()
            .filter(|node| node.process.is_none())
            .count();
        let serving = self.size() - down;
        wait_for("the other nodes to lead all partitions", || {
            std::thread::sleep(CHECK_INTERVAL);
            // There is no answer while a new controller is elected.
            let status = self.status().ok()?;
            let active = status.nodes.iter().filter(|node| node.life == "active");
            (active.count() == serving && status.without_leader.count == 0).then_some(())
        })
    }

    fn until_right(&mut self, wrong: impl Fn(&Status, usize) -> Vec<String>) -> Result<Duration> {
        until_right(&self.operator(), wrong, || self.must_run())
    }

    /// The state of the cluster.
    ///
    /// # Errors
    /// When no node answers.
    pub fn status(&self) -> Result<Status> {
        Status::ask(&self.operator())
    }

    /// The node with the active controller, if there is one.
    ///
    /// # Errors
    /// When no node answers.
    pub fn controller(&self) -> Result<Option<usize>> {
        let status = self.status()?;
        Ok(status.controller.and_then(|id| self.place(&status, id)))
    }

    /// The places of the nodes by their ids.
    ///
    /// # Errors
    /// When no node answers.
    pub fn places(&self) -> Result<BTreeMap<i32, usize>> {
        let status = self.status()?;
        let places = status
            .nodes
            .iter()
            .filter_map(|node| Some((node.id, self.place(&status, node.id)?)));
        Ok(places.collect())
    }

    /// The id of the node at a place.
    ///
    /// # Errors
    /// When no node answers, or this one has not joined.
    pub fn id(&self, node: usize) -> Result<i32> {
        let found = self.places()?.into_iter().find(|(_, at)| *at == node);
        Ok(found.context("the node has no id")?.0)
    }

    fn place(&self, status: &Status, id: i32) -> Option<usize> {
        let node = status.nodes.iter().find(|node| node.id == id)?;
        let is_at = |address: &String| node.addresses.iter().any(|(_, at)| at == address);
        (0..self.size()).find(|place| is_at(&self.address(*place).to_string()))
    }

    /// Creates a topic with the default number of replicas, unless it exists.
    ///
    /// # Errors
    /// When the command fails.
    pub fn create_topic(&self, topic: &str, partitions: usize) -> Result<()> {
        let partitions = partitions.to_string();
        let create = ["topic", "create", topic, "--partitions", &partitions];
        // An earlier attempt may have succeeded although its answer was lost.
        must(self.command(&create).arg("--if-not-exists"))?;
        Ok(())
    }

    /// Names of all topics, internal ones too.
    ///
    /// # Errors
    /// When no node answers.
    pub fn topics(&self) -> Result<Vec<String>> {
        #[derive(Deserialize)]
        struct Named {
            topic: String,
        }
        let text = must(&mut self.command(&["topic", "list", "--internal"]))?;
        let topics = text
            .lines()
            .map(|line| Ok(serde_json::from_str::<Named>(line)?.topic));
        topics.collect()
    }

    /// The partitions of a topic.
    ///
    /// # Errors
    /// When it does not exist.
    pub fn partitions(&self, topic: &str) -> Result<Vec<Partition>> {
        let text = must(&mut self.command(&["topic", "describe", topic]))?;
        let topic: Topic = serde_json::from_str(&text).with_context(|| text.clone())?;
        Ok(topic.partitions)
    }

    /// A command of the program for this cluster, which prints JSON.
    pub fn command(&self, words: &[&str]) -> Command {
        let mut command = command_at(&self.program, &self.bootstrap(), words);
        if let Some(secured) = &self.secured {
            command.arg("--command-config").arg(secured.for_java());
        }
        command
    }

    /// Commands for this cluster, with the administrator's login if it needs one.
    pub fn operator(&self) -> Operator {
        Operator {
            program: self.program.clone(),
            bootstrap: self.bootstrap(),
            login: self.secured.as_ref().map(Secured::for_java),
        }
    }

    /// Stops all nodes at once, as an operator would.
    ///
    /// # Errors
    /// When one had ended before, or does not stop cleanly.
    pub fn stop(&mut self) -> Result<()> {
        // A node that is still starting would end at once, without a clean shutdown.
        self.until_ready()?;
        self.must_run()?;
        for place in 0..self.size() {
            self.signal(place, Signal::TERM)?;
        }
        for (place, node) in self.nodes.iter_mut().enumerate() {
            if let Some(mut process) = node.process.take() {
                in_order(place, &mut process)?;
            }
        }
        Ok(())
    }
}

fn node_folder(folder: &Path, place: usize) -> PathBuf {
    folder.join(format!("node-{place}"))
}

/// Waits for the end of a node that was asked to stop.
pub(crate) fn in_order(place: usize, process: &mut Launched) -> Result<()> {
    let status = ended(process.child()).with_context(|| format!("node {place}"))?;
    ensure!(
        status.success(),
        "node {place} did not stop in order ({status})"
    );
    Ok(())
}

/// Waits until all nodes at these addresses, separated by commas, serve, and all partitions have leaders and are in sync. Returns
/// how long it took.
///
/// # Errors
/// After a timeout, with the reasons.
pub fn until_whole(program: &Path, addresses: &str) -> Result<Duration> {
    until_whole_for(&Operator {
        program: program.to_owned(),
        bootstrap: addresses.to_owned(),
        login: None,
    })
}

/// As [`until_whole`], with the addresses and the login of an operator.
pub(crate) fn until_whole_for(operator: &Operator) -> Result<Duration> {
    until_right(operator, Status::not_whole, || Ok(()))
}

fn until_right(
    operator: &Operator,
    wrong: impl Fn(&Status, usize) -> Vec<String>,
    mut must_run: impl FnMut() -> Result<()>,
) -> Result<Duration> {
    let begun = Instant::now();
    let addresses = &operator.bootstrap;
    let size = addresses.split(',').count();
    loop {
        must_run()?;
        // Asks every node, because one that has just come back may still report an old state.
        let told = addresses
            .split(',')
            .map(|address| match Status::ask(&operator.at(address)) {
                Ok(status) => wrong(&status, size),
                Err(error) => vec![format!("{error:#}")],
            });
        let wrong = told.collect::<Vec<_>>().concat();
        if wrong.is_empty() {
            return Ok(begun.elapsed());
        }
        if begun.elapsed() > WHOLE_BOUND {
            bail!(
                "after {WHOLE_BOUND:?} the cluster is not whole: {}",
                wrong.join(", ")
            );
        }
        std::thread::sleep(CHECK_INTERVAL);
    }
}

/// A command of the program that prints JSON.
pub(crate) fn command_at(program: &Path, bootstrap: &str, words: &[&str]) -> Command {
    let mut command = Command::new(program);
    command
        .args(words)
        .args(["--json", "--bootstrap", bootstrap]);
    command
}

impl Status {
    fn ask(operator: &Operator) -> Result<Self> {
        let text = operator.run("cluster status --timeout 5 --json")?;
        serde_json::from_str(&text).with_context(|| text.clone())
    }

    /// The reasons why a cluster of this size is not whole: missing nodes, and partitions that are
    /// not in order.
    fn not_whole(&self, size: usize) -> Vec<String> {
        [self.missing(size), self.behind()].concat()
    }

    /// The missing nodes and voters of a cluster of this size.
    fn missing(&self, size: usize) -> Vec<String> {
        let serving = self.nodes.iter().filter(|node| node.life == "active");
        let voting = self.nodes.iter().filter(|node| node.votes);
        // Two are less available than one, and more than three are no better.
        let voters: usize = if size < 3 { 1 } else { 3 };
        counted([
            (size.saturating_sub(serving.count()), "nodes do not serve"),
            (voters.saturating_sub(voting.count()), "nodes do not vote"),
        ])
    }

    /// Counts of partitions that are not in order, by reason.
    fn behind(&self) -> Vec<String> {
        counted([
            (self.without_leader.count, "partitions are not led"),
            (
                self.below_minimum.count,
                "partitions have too few in-sync replicas",
            ),
            (
                self.behind.count,
                "partitions have replicas that are behind",
            ),
            (self.moving.count, "partitions are moving"),
        ])
    }
}

/// The counts above 0, as texts.
fn counted<const N: usize>(counts: [(usize, &str); N]) -> Vec<String> {
    let found = counts.iter().filter(|(count, _)| *count > 0);
    found
        .map(|(count, what)| format!("{count} {what}"))
        .collect()
}
