//! Starts the two brokers of a run, and measures their processes. Clients reach both by an address,
//! and each topic has its own durability. Either broker may be a cluster of three.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use rustix::fs::{Advice, fadvise};

use dlog_test_clients::cluster::Cluster;
use dlog_test_clients::kafka::{BrokerOptions, Distribution, KafkaBroker, KafkaCluster};
use dlog_test_clients::process::must;
use dlog_test_clients::secured::Secured;
use dlog_test_clients::server::{Server, ServerOptions};

/// How long a broker may take to answer after its start; recovery is part of it.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(300);

/// Thousands of partitions take long, and so does a disk that is busy with the load before.
const TOPIC_TIMEOUT: [&str; 2] = ["--timeout", "300"];

/// Which broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// This repository's server.
    Dlog,
    /// Apache Kafka.
    Kafka,
}

/// When a produce is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Durability {
    /// After the flush that covers it: the default of dlog.
    Fsync,
    /// In the page cache: Kafka's default.
    Os,
}

/// The topic setting that gives a broker's topic this durability.
pub fn topic_setting((kind, durability): (Kind, Durability)) -> Option<&'static str> {
    match (kind, durability) {
        (Kind::Dlog, Durability::Os) => Some("dlog.flush=os"),
        (Kind::Kafka, Durability::Fsync) => Some("flush.messages=1"),
        (Kind::Dlog, Durability::Fsync) | (Kind::Kafka, Durability::Os) => None,
    }
}

enum Process {
    Dlog(Server),
    Kafka(KafkaBroker),
    DlogNodes(Cluster),
    KafkaNodes(KafkaCluster),
}

/// A running broker.
pub struct Broker {
    /// Which.
    pub kind: Kind,
    /// HOST:PORT, of all nodes.
    pub address: String,
    /// From the start of the process until a request was answered.
    pub start_up: Duration,
    /// The file with the settings of clients, if they log in over TLS.
    pub login: Option<PathBuf>,
    process: Process,
}

impl Broker {
    /// The process ids, of all nodes.
    pub fn pids(&self) -> Vec<u32> {
        match &self.process {
            Process::Dlog(server) => vec![server.pid()],
            Process::Kafka(broker) => vec![broker.pid()],
            Process::DlogNodes(cluster) => cluster.pids(),
            Process::KafkaNodes(cluster) => cluster.pids(),
        }
    }

    /// Sums a measurement over all processes of the broker.
    ///
    /// # Errors
    /// The first error of `measure`.
    pub fn sum(&self, measure: impl Fn(u32) -> Result<f64>) -> Result<f64> {
        self.pids().into_iter().map(measure).sum()
    }

    /// SIGKILL.
    ///
    /// # Errors
    /// The operating system's error.
    pub fn kill(self) -> Result<()> {
        match self.process {
            Process::Dlog(server) => server.kill(),
            // Dropping them kills the processes and waits for their end.
            Process::Kafka(_) | Process::DlogNodes(_) | Process::KafkaNodes(_) => Ok(()),
        }
    }

    /// SIGTERM, and waits for the end.
    ///
    /// # Errors
    /// When it does not end in time.
    pub fn stop(self) -> Result<()> {
        match self.process {
            Process::Dlog(server) => server.stop(),
            Process::Kafka(broker) => broker.stop(),
            Process::DlogNodes(mut cluster) => cluster.stop(),
            // One after the other, the last ones would wait for a majority.
            Process::KafkaNodes(_) => Ok(()),
        }
    }
}

/// The programs of a run.
#[derive(Clone)]
pub struct Programs {
    /// Our program that serves.
    pub server: PathBuf,
    /// Settings that only our server gets.
    pub server_settings: Vec<(String, String)>,
    /// Our program that sends loads and commands, to both brokers.
    pub client: PathBuf,
    /// The program that runs Kafka's broker.
    pub java: PathBuf,
    /// Kafka's jars, if the run needs its broker or its clients.
    pub distribution: Option<Distribution>,
}

impl Programs {
    /// A broker's name and version, and the settings that only it has.
    ///
    /// # Errors
    /// When our program does not run.
    pub fn describe(&self, kind: Kind) -> Result<String> {
        if kind == Kind::Kafka {
            let version = &self.kafka()?.version;
            return Ok(format!("Apache Kafka {version} (1 GiB heap)"));
        }
        let version = must(Command::new(&self.server).arg("--version"))?;
        let settings = self.server_settings.iter();
        let settings: String = settings
            .map(|(name, value)| format!(", `{name}={value}`"))
            .collect();
        Ok(version + &settings)
    }

    /// Kafka's jars.
    ///
    /// # Errors
    /// When the run has not fetched them.
    pub fn kafka(&self) -> Result<&Distribution> {
        self.distribution.as_ref().context("Kafka was not fetched")
    }
}

/// How to start either broker, always on the same data.
pub struct Brokers {
    /// The programs of both.
    pub programs: Programs,
    folder: PathBuf,
    /// How many nodes either has.
    nodes: usize,
    /// Settings of both brokers, by Kafka's names. All others have their defaults.
    settings: Vec<(&'static str, &'static str)>,
    /// The certificate and the user of both, if clients log in over TLS. A cluster of ours creates its own.
    secured: Option<Secured>,
}

impl Brokers {
    /// Both begin without data.
    ///
    /// # Errors
    /// An I/O error.
    pub fn new(folder: &Path, programs: Programs) -> Result<Self> {
        for name in ["dlog", "kafka", "tls"] {
            remove_folder(&folder.join(name))?;
        }
        Ok(Self {
            programs,
            folder: folder.to_path_buf(),
            nodes: 1,
            settings: Vec::new(),
            secured: None,
        })
    }

    /// The same with these settings for both.
    #[must_use]
    pub fn with(mut self, settings: &[(&'static str, &'static str)]) -> Self {
        self.settings.extend_from_slice(settings);
        self
    }

    /// The same with TLS and a login for clients, and with TLS between nodes.
    ///
    /// # Errors
    /// When the certificates cannot be created.
    pub fn secured(mut self) -> Result<Self> {
        let (dir, hosts) = (self.folder.join("tls"), ["127.0.0.1".to_owned()]);
        self.secured = Some(Secured::create(&self.programs.client, &dir, &hosts)?);
        Ok(self)
    }

    /// The same with this many nodes that replicate to each other.
    #[must_use]
    pub fn of_nodes(mut self, nodes: usize) -> Self {
        self.nodes = nodes;
        self
    }

    /// Where a broker's partitions have their folders, one for each node.
    pub fn folders_of(&self, kind: Kind) -> Vec<PathBuf> {
        let folder = match (kind, self.nodes) {
            (Kind::Dlog, 1) => vec!["dlog".to_owned()],
            (Kind::Kafka, 1) => vec!["kafka/logs".to_owned()],
            (Kind::Dlog, nodes) => (0..nodes).map(|node| format!("dlog/node-{node}")).collect(),
            (Kind::Kafka, nodes) => (1..=nodes).map(|id| format!("kafka/{id}/logs")).collect(),
        };
        folder
            .iter()
            .map(|folder| self.folder.join(folder))
            .collect()
    }

    /// The folders of a topic's partitions, on all nodes.
    ///
    /// # Errors
    /// An I/O error.
    pub fn partition_folders(&self, kind: Kind, topic: &str) -> Result<Vec<PathBuf>> {
        let prefix = format!("{topic}-");
        let mut found = Vec::new();
        for folder in self.folders_of(kind) {
            let entries = fs::read_dir(&folder)?.filter_map(Result::ok);
            let of_topic =
                entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(&prefix));
            found.extend(of_topic.map(|entry| entry.path()));
        }
        Ok(found)
    }

    /// Removes the synced segments of a topic from the page cache.
    pub fn evict(&self, kind: Kind, topic: &str) -> Result<()> {
        for partition in self.partition_folders(kind, topic)? {
            for file in fs::read_dir(partition)? {
                let path = file?.path();
                if path.extension().is_some_and(|extension| extension == "log") {
                    fadvise(fs::File::open(path)?, 0, None, Advice::DontNeed)?;
                }
            }
        }
        Ok(())
    }

    /// Deletes all data of a broker that is not running.
    ///
    /// # Errors
    /// An I/O error.
    pub fn delete_data(&self, kind: Kind) -> Result<()> {
        let name = match kind {
            Kind::Dlog => "dlog",
            Kind::Kafka => "kafka",
        };
        remove_folder(&self.folder.join(name))
    }

    /// The settings of both brokers, and those of ours.
    fn dlog_settings(&self) -> Vec<(&str, &str)> {
        let own = self.programs.server_settings.iter();
        let own = own.map(|(name, value)| (name.as_str(), value.as_str()));
        own.chain(self.settings.iter().copied()).collect()
    }

    /// Starts a broker with its default settings and waits until it answers a request.
    ///
    /// # Errors
    /// When it does not.
    pub fn start(&self, kind: Kind) -> Result<Broker> {
        let started = Instant::now();
        let (address, process) = match kind {
            Kind::Dlog => self.start_dlog()?,
            Kind::Kafka => self.start_kafka()?,
        };
        // The time before the process of Kafka starts, for formatting its folder, does not count.
        let before = match &process {
            Process::Dlog(_) | Process::DlogNodes(_) | Process::KafkaNodes(_) => Duration::ZERO,
            Process::Kafka(broker) => started.elapsed().saturating_sub(broker.start_up),
        };
        let secured = match &process {
            Process::DlogNodes(cluster) => cluster.secured(),
            _ => self.secured.as_ref(),
        };
        for node in address.split(',') {
            wait_for_answer(node, secured)?;
        }
        Ok(Broker {
            kind,
            address,
            start_up: started.elapsed().saturating_sub(before),
            login: secured.map(Secured::for_java),
            process,
        })
    }

    fn start_dlog(&self) -> Result<(String, Process)> {
        let (program, folder) = (&self.programs.server, self.folder.join("dlog"));
        if self.nodes > 1 {
            let start = if self.secured.is_some() {
                Cluster::start_secured
            } else {
                Cluster::start_here
            };
            let cluster = start(program, &folder, self.nodes, &self.dlog_settings())?;
            return Ok((cluster.bootstrap(), Process::DlogNodes(cluster)));
        }
        let mut options = ServerOptions::of(program, folder);
        for (name, value) in self.dlog_settings() {
            options = options.set(name, value);
        }
        if let Some(secured) = &self.secured {
            options = secured.server(0, "127.0.0.1:0", options);
        }
        let server = options.start()?;
        Ok((server.kafka.to_string(), Process::Dlog(server)))
    }

    fn start_kafka(&self) -> Result<(String, Process)> {
        let (distribution, secured) = (self.programs.kafka()?, self.secured.as_ref());
        // Deleted topics give their space back soon; nothing else differs from the defaults.
        let mut options = BrokerOptions::new(self.folder.join("kafka"))
            .with("log.initial.task.delay.ms", "1000")
            .with("file.delete.delay.ms", "1000")
            .with("log.segment.delete.delay.ms", "1000");
        options.java.clone_from(&self.programs.java);
        for (name, value) in &self.settings {
            options = options.with(name, value);
        }
        if self.nodes > 1 {
            // The same as dlog's default for three replicas: one node may be missing.
            options = options.with("min.insync.replicas", "2");
            if let Some(secured) = secured {
                options = options.with_tls_between_nodes(secured);
            }
            let cluster = KafkaCluster::start(distribution, &options, self.nodes, secured)?;
            return Ok((cluster.bootstrap(), Process::KafkaNodes(cluster)));
        }
        if let Some(secured) = secured {
            options = options.secured(secured)?;
        }
        let broker = KafkaBroker::start(distribution, &options)?;
        Ok((broker.address.to_string(), Process::Kafka(broker)))
    }

    /// Runs one of our commands and gives its output.
    ///
    /// # Errors
    /// When it fails.
    pub fn dlog(&self, broker: &Broker, arguments: &[&str]) -> Result<String> {
        let login = broker.login.as_ref();
        let output = Command::new(&self.programs.client)
            .envs(login.map(|file| ("DLOG_COMMAND_CONFIG", file)))
            .args(arguments)
            .args(["--bootstrap", &broker.address])
            .output()
            .context("cannot start dlog")?;
        if !output.status.success() {
            bail!(
                "dlog {} failed: {}",
                arguments.join(" "),
                String::from_utf8_lossy(&output.stderr)
            );
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Creates a topic with six partitions.
    ///
    /// # Errors
    /// When the broker refuses.
    pub fn create_topic(&self, broker: &Broker, name: &str, durability: Durability) -> Result<()> {
        let setting = topic_setting((broker.kind, durability));
        self.create_topic_with(broker, name, 6, setting)
    }

    /// Creates a topic with settings.
    ///
    /// # Errors
    /// When the broker refuses.
    pub fn create_topic_with<'a>(
        &self,
        broker: &Broker,
        name: &str,
        partitions: u32,
        settings: impl IntoIterator<Item = &'a str>,
    ) -> Result<()> {
        let count = partitions.to_string();
        let mut arguments = vec!["topic", "create", name, "--partitions", &count];
        arguments.extend(TOPIC_TIMEOUT);
        for setting in settings {
            arguments.extend(["--config", setting]);
        }
        self.dlog(broker, &arguments)?;
        match broker.kind {
            Kind::Dlog => self.wait_until_served(broker, name),
            Kind::Kafka => self.wait_until_created(broker, name, partitions),
        }
    }

    /// Adds partitions to a topic until it has this many.
    ///
    /// # Errors
    /// When the broker refuses.
    pub fn grow_topic(&self, broker: &Broker, name: &str, partitions: u32) -> Result<()> {
        let count = partitions.to_string();
        let alter = ["topic", "alter", name, "--partitions", &count];
        self.dlog(broker, &[&alter[..], &TOPIC_TIMEOUT].concat())?;
        self.wait_until_created(broker, name, partitions)
    }

    /// Waits for the folders of all replicas, and then until they are served. Earlier requests would slow their creation.
    fn wait_until_created(&self, broker: &Broker, name: &str, partitions: u32) -> Result<()> {
        let started = Instant::now();
        while self.partition_folders(broker.kind, name)?.len() < partitions as usize * self.nodes {
            if started.elapsed() > ANSWER_TIMEOUT {
                bail!("{name} does not get {partitions} partitions");
            }
            thread::sleep(Duration::from_millis(200));
        }
        self.wait_until_served(broker, name)
    }

    /// Gives a topic that exists this durability.
    ///
    /// # Errors
    /// When the broker refuses.
    pub fn set_durability(
        &self,
        broker: &Broker,
        topic: &str,
        durability: Durability,
    ) -> Result<()> {
        let setting = |durability| topic_setting((broker.kind, durability));
        // One of the two is the default, which has no setting of its own.
        let other = match durability {
            Durability::Fsync => Durability::Os,
            Durability::Os => Durability::Fsync,
        };
        let change = match (setting(durability), setting(other)) {
            (Some(wanted), _) => ["--config", wanted],
            (None, Some(other)) => ["--reset", other.split('=').next().unwrap_or(other)],
            (None, None) => return Ok(()),
        };
        self.dlog(broker, &["topic", "alter", topic, change[0], change[1]])?;
        Ok(())
    }

    /// Waits until every partition of a topic answers. Kafka names a leader before that node knows
    /// it, so each leader is asked for its offsets, by `topic describe`.
    ///
    /// # Errors
    /// When they do not.
    pub fn wait_until_served(&self, broker: &Broker, topic: &str) -> Result<()> {
        let started = Instant::now();
        while let Err(error) = self.dlog(broker, &["topic", "describe", topic]) {
            if started.elapsed() > ANSWER_TIMEOUT {
                return Err(error.context("the topic is not served"));
            }
        }
        Ok(())
    }

    /// Deletes a topic and waits until its files are gone.
    ///
    /// # Errors
    /// When the broker refuses.
    pub fn delete_topic(&self, broker: &Broker, name: &str) -> Result<()> {
        self.dlog(
            broker,
            &[&["topic", "delete", name][..], &TOPIC_TIMEOUT].concat(),
        )?;
        let started = Instant::now();
        while !self.partition_folders(broker.kind, name)?.is_empty() {
            if started.elapsed() > ANSWER_TIMEOUT {
                bail!("the files of {name} are still there");
            }
            thread::sleep(Duration::from_millis(50));
        }
        Ok(())
    }
}

fn remove_folder(folder: &Path) -> Result<()> {
    if folder.exists() {
        fs::remove_dir_all(folder)
            .with_context(|| format!("cannot remove {}", folder.display()))?;
    }
    Ok(())
}

/// Waits until a broker answers ApiVersions.
fn wait_for_answer(address: &str, secured: Option<&Secured>) -> Result<()> {
    let ask = || match secured {
        Some(secured) => secured.connect(address.parse()?)?.api_versions().map(drop),
        None => ask_versions(address),
    };
    let started = Instant::now();
    while let Err(error) = ask() {
        if started.elapsed() > ANSWER_TIMEOUT {
            bail!("{address} does not respond: {error:#}");
        }
        thread::sleep(Duration::from_millis(2));
    }
    Ok(())
}

/// ApiVersions, version 0: key 18, a correlation id, no client id.
fn ask_versions(address: &str) -> Result<()> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(Duration::from_secs(1)))?;
    stream.write_all(&[0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 7, 0xff, 0xff])?;
    let mut head = [0; 8];
    stream.read_exact(&mut head)?;
    if head[4..] != [0, 0, 0, 7] {
        bail!("the response belongs to another request");
    }
    Ok(())
}
