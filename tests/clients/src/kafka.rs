//! Fetches the real Apache Kafka with Maven, and starts and stops brokers.
//!
//! `tests/compat/java/pom.xml` has the versions. Maven resolves them once; the class path is kept
//! in the target folder for as long as that file does not change. A broker runs in KRaft mode, both
//! roles in one process, on the loopback address, and ends with the value that owns it. Only Kafka 2.8 runs with ZooKeeper.

mod apart;
mod cluster;
mod zookeeper;

use std::ffi::OsString;
use std::fmt::Write as _;
use std::fs::{self, File};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use clap::Args;
use sha2::{Digest, Sha256};

use crate::lock;
use crate::process::{free_port, is_installed, must, terminate};
use crate::secured::Secured;
pub(crate) use apart::KafkaHosts;
pub use cluster::KafkaCluster;
pub use zookeeper::ZooKeeper;

/// How long a broker may take from its start to an open port.
const START_BOUND: Duration = Duration::from_secs(90);

/// Flags for a JVM that ends before its optimising compiler pays off.
pub(crate) const SHORT_RUN_FLAGS: [&str; 2] = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"];

/// A line of Kafka versions, by the profile of the POM.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReleaseLine {
    /// The newest release.
    Newest,
    /// The last of the 3.x releases.
    Three,
    /// The last of the 2.x releases.
    Two,
}

impl ReleaseLine {
    fn profile(self) -> &'static str {
        match self {
            Self::Newest => "kafka4",
            Self::Three => "kafka3",
            Self::Two => "kafka2",
        }
    }
}

/// Kafka's jars: the broker, the console tools and the Java client of one version.
#[derive(Clone, Debug)]
pub struct Distribution {
    /// For example "4.4.0".
    pub version: String,
    /// All jars, in the form of `java -cp`.
    pub class_path: String,
}

impl Distribution {
    /// Downloads the jars with Maven, or uses those of an earlier run.
    ///
    /// # Errors
    /// When Maven is missing or fails.
    pub fn fetch(root: &Path, line: ReleaseLine) -> Result<Self> {
        Self::of_pom(root, "pom.xml", &["-P", line.profile()], line.profile())
    }

    /// As [`Self::fetch`], for the jars of MirrorMaker 2. They have no broker.
    ///
    /// # Errors
    /// When Maven is missing or fails.
    pub fn fetch_mirror_maker(root: &Path) -> Result<Self> {
        Self::of_pom(root, "mirror-maker.xml", &[], "mirror-maker")
    }

    /// As [`Self::fetch`], for the jars of Testcontainers and the Java client.
    ///
    /// # Errors
    /// When Maven is missing or fails.
    pub fn fetch_testcontainers(root: &Path) -> Result<Self> {
        Self::of_pom(root, "testcontainers.xml", &[], "testcontainers")
    }

    fn of_pom(root: &Path, pom: &str, options: &[&str], name: &str) -> Result<Self> {
        let pom = root.join("tests/compat/java").join(pom);
        let folder = root.join("target/compat/kafka");
        fs::create_dir_all(&folder)?;
        let class_path = class_path(&pom, options, &folder.join(format!("{name}.classpath")))?;
        let version = class_path
            .split(['/', ':'])
            .find_map(|part| part.strip_prefix("kafka-clients-")?.strip_suffix(".jar"))
            .context("the class path has no kafka-clients")?
            .to_owned();
        Ok(Self {
            version,
            class_path,
        })
    }

    /// `java` with the jars on its class path and logs limited to errors.
    pub fn java(&self, extra_class_path: Option<&Path>) -> Command {
        let mut java = Command::new("java");
        let class_path = match extra_class_path {
            Some(extra) => format!("{}:{}", extra.display(), self.class_path),
            None => self.class_path.clone(),
        };
        java.arg("-Dorg.slf4j.simpleLogger.defaultLogLevel=error")
            .args(["-cp", &class_path]);
        java
    }

    /// Compiles a program against the jars. Returns the command that starts it. `sources` are files, or folders of files.
    ///
    /// # Errors
    /// When the compiler is missing or fails.
    pub fn compile(
        &self,
        sources: &[PathBuf],
        classes: &Path,
        flags: &[&str],
        main_class: &str,
    ) -> Result<Vec<OsString>> {
        let mut files = Vec::new();
        for source in sources {
            if source.is_dir() {
                for entry in fs::read_dir(source)? {
                    files.push(entry?.path());
                }
            } else {
                files.push(source.clone());
            }
        }
        files.sort();
        self.compile_if_changed(&files, classes, main_class)?;
        let java = self.java(Some(classes));
        let mut command = vec![java.get_program().to_owned()];
        command.extend(flags.iter().map(OsString::from));
        command.extend(java.get_args().map(OsString::from));
        command.push(main_class.into());
        Ok(command)
    }

    /// Runs javac, unless the classes come from the same sources and jars. Another step may be running them.
    fn compile_if_changed(
        &self,
        files: &[PathBuf],
        classes: &Path,
        main_class: &str,
    ) -> Result<()> {
        let _lock = lock::acquire(classes)?;
        let mut digest = Sha256::new();
        digest.update(self.class_path.as_bytes());
        for file in files {
            digest
                .update(fs::read(file).with_context(|| format!("cannot read {}", file.display()))?);
        }
        let digest: Vec<u8> = digest.finalize().into_iter().collect();
        let stamp = classes.join(format!("{main_class}.sha256"));
        if fs::read(&stamp).is_ok_and(|compiled| compiled == digest) {
            return Ok(());
        }
        fs::create_dir_all(classes)?;
        // A compiler that fails may have replaced some classes.
        fs::write(&stamp, "")?;
        let mut javac = Command::new("javac");
        javac.args(SHORT_RUN_FLAGS.map(|flag| format!("-J{flag}")));
        javac.args(["-Xlint:-options", "-nowarn", "-cp", &self.class_path, "-d"]);
        must(javac.arg(classes).args(files))?;
        Ok(fs::write(stamp, digest)?)
    }
}

/// The jars of a POM. Maven downloads them with these options, unless the file `kept` lists those of an earlier run.
pub(crate) fn class_path(pom: &Path, options: &[&str], kept: &Path) -> Result<String> {
    let _lock = lock::acquire(lock::MAVEN)?;
    usable_class_path(kept, pom).map_or_else(|| resolve(pom, options, kept), Ok)
}

/// The class path of an earlier run: newer than the POM, and all its files still there.
fn usable_class_path(kept: &Path, pom: &Path) -> Option<String> {
    let made = fs::metadata(kept).ok()?.modified().ok()?;
    let changed = fs::metadata(pom).ok()?.modified().ok()?;
    let text = fs::read_to_string(kept).ok()?;
    let complete = text.trim().split(':').all(|jar| Path::new(jar).is_file());
    (made > changed && complete).then(|| text.trim().to_owned())
}

fn resolve(pom: &Path, options: &[&str], kept: &Path) -> Result<String> {
    if !is_installed("mvn", "--version") {
        bail!("Maven (mvn) is not installed");
    }
    let output = Command::new("mvn")
        .args(["-B", "-q", "-f"])
        .arg(pom)
        .args(options)
        .arg("dependency:build-classpath")
        .arg(format!("-Dmdep.outputFile={}", kept.display()))
        .output()
        .context("cannot start mvn")?;
    if !output.status.success() {
        bail!(
            "mvn cannot resolve {} {options:?}: {}",
            pom.display(),
            String::from_utf8_lossy(&output.stdout)
        );
    }
    Ok(fs::read_to_string(kept)?.trim().to_owned())
}

/// Options of a broker.
#[derive(Clone, Debug)]
pub struct BrokerOptions {
    /// Logs, configuration and output go here; it is created.
    pub data_dir: PathBuf,
    /// The clients' port; 0 takes a free one.
    pub port: u16,
    /// Both the smallest and the largest heap.
    pub heap_mib: u32,
    /// Lines of server.properties that come after the usual ones and override them.
    pub properties: Vec<(String, String)>,
    /// The program that runs the virtual machine.
    pub java: PathBuf,
    /// More arguments of the virtual machine.
    pub jvm_arguments: Vec<String>,
    /// Users with passwords of a new cluster, as `kafka-storage format --add-scram` takes them.
    users: Vec<String>,
    /// The controller's port; 0 takes a free one.
    controller_port: u16,
    /// The protocol between brokers and controllers, if clients log in.
    peer_protocol: &'static str,
    /// The ZooKeeper of a broker that is no controller.
    pub zookeeper: Option<SocketAddr>,
}

impl BrokerOptions {
    /// A broker with Kafka's defaults where one node allows them.
    pub fn new(data_dir: PathBuf) -> Self {
        Self {
            data_dir,
            port: 0,
            heap_mib: 1024,
            properties: Vec::new(),
            java: "java".into(),
            jvm_arguments: Vec::new(),
            users: Vec::new(),
            controller_port: 0,
            peer_protocol: "PLAINTEXT",
            zookeeper: None,
        }
    }

    /// Adds a property.
    #[must_use]
    pub fn with(mut self, name: &str, value: &str) -> Self {
        self.properties.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Makes a later [`Self::secured`] encrypt the connections between brokers and controllers too.
    #[must_use]
    pub fn with_tls_between_nodes(mut self, secured: &Secured) -> Self {
        self.peer_protocol = "SSL";
        self.with("ssl.truststore.type", "PEM").with(
            "ssl.truststore.location",
            &secured.authority().to_string_lossy(),
        )
    }

    /// Replaces each port 0 by a free one.
    fn choose_ports(&mut self) -> Result<()> {
        for port in [&mut self.port, &mut self.controller_port] {
            if *port == 0 {
                *port = free_port()?;
            }
        }
        Ok(())
    }

    /// Lets clients log in over TLS, and checks their permissions. The broker reaches itself without a login.
    ///
    /// # Errors
    /// When its certificate cannot be read.
    pub fn secured(mut self, secured: &Secured) -> Result<Self> {
        fs::create_dir_all(&self.data_dir)?;
        let key_store = self.data_dir.join("key-and-certificate.pem");
        let certificates = secured.certificates(0);
        let parts = [certificates.join("tls.key"), certificates.join("tls.crt")];
        let parts = parts.map(fs::read_to_string);
        fs::write(
            &key_store,
            parts.into_iter().collect::<Result<String, _>>()?,
        )?;
        self.choose_ports()?;
        let (own, controller) = (free_port()?, self.controller_port);
        let clients = format!("SASL_SSL://127.0.0.1:{},OWN://127.0.0.1:{own}", self.port);
        for mechanism in ["SCRAM-SHA-256", "SCRAM-SHA-512"] {
            let (user, password) = (&secured.user, &secured.password);
            let user = format!("{mechanism}=[name={user},password={password}]");
            self.users.push(user);
            let module = "org.apache.kafka.common.security.scram.ScramLoginModule required;";
            let mechanism = mechanism.to_ascii_lowercase();
            let name = format!("listener.name.sasl_ssl.{mechanism}.sasl.jaas.config");
            self = self.with(&name, module);
        }
        let peers = self.peer_protocol;
        Ok(self
            .with(
                "listeners",
                &format!("{clients},CONTROLLER://127.0.0.1:{controller}"),
            )
            .with("advertised.listeners", &clients)
            .with(
                "listener.security.protocol.map",
                &format!("SASL_SSL:SASL_SSL,OWN:{peers},CONTROLLER:{peers}"),
            )
            .with("inter.broker.listener.name", "OWN")
            .with("ssl.keystore.type", "PEM")
            .with("ssl.keystore.location", &key_store.to_string_lossy())
            .with("sasl.enabled.mechanisms", "SCRAM-SHA-256,SCRAM-SHA-512")
            .with(
                "authorizer.class.name",
                "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            )
            .with(
                "super.users",
                &format!("User:{};User:ANONYMOUS", secured.user),
            ))
    }
}

/// A running broker. Dropping it kills the process.
#[derive(Debug)]
pub struct KafkaBroker {
    child: Child,
    /// Where clients connect.
    pub address: SocketAddr,
    /// From the start of the process to the first accepted connection.
    pub start_up: Duration,
    /// The folder that its logs are in.
    pub log_dir: PathBuf,
    output: PathBuf,
}

impl KafkaBroker {
    /// Formats the folder when it is new, starts the broker, waits until it accepts connections.
    ///
    /// # Errors
    /// When the tools fail, or the broker ends or does not answer in time.
    pub fn start(distribution: &Distribution, options: &BrokerOptions) -> Result<Self> {
        let mut options = options.clone();
        options.choose_ports()?;
        fs::create_dir_all(&options.data_dir)?;
        let data_dir = options.data_dir.canonicalize()?;
        let log_dir = data_dir.join("logs");
        let configuration = data_dir.join("server.properties");
        fs::write(&configuration, server_properties(&log_dir, &options))?;
        if options.zookeeper.is_none() && !log_dir.join("meta.properties").exists() {
            format_storage(distribution, &configuration, &options.users)?;
        }
        let output = data_dir.join("kafka.out");
        let file = File::create(&output)?;
        let started = Instant::now();
        let child = Command::new(&options.java)
            .arg(format!("-Xms{0}m", options.heap_mib))
            .arg(format!("-Xmx{0}m", options.heap_mib))
            .args([
                "-XX:+UseG1GC",
                "-XX:MaxGCPauseMillis=20",
                "-XX:InitiatingHeapOccupancyPercent=35",
            ])
            .arg("-Dorg.slf4j.simpleLogger.defaultLogLevel=warn")
            .args(&options.jvm_arguments)
            .args(["-cp", &distribution.class_path, "kafka.Kafka"])
            .arg(&configuration)
            .stdin(Stdio::null())
            .stdout(file.try_clone()?)
            .stderr(file)
            .spawn()
            .context("cannot start java")?;
        let mut broker = Self {
            child,
            address: SocketAddr::from(([127, 0, 0, 1], options.port)),
            start_up: Duration::ZERO,
            log_dir,
            output,
        };
        broker.wait_until_ready(started)?;
        broker.start_up = started.elapsed();
        Ok(broker)
    }

    fn wait_until_ready(&mut self, started: Instant) -> Result<()> {
        loop {
            if let Some(status) = self.child.try_wait()? {
                bail!("Kafka ended ({status}), see {}", self.output.display());
            }
            if TcpStream::connect(self.address).is_ok() {
                return Ok(());
            }
            if started.elapsed() > START_BOUND {
                bail!("Kafka does not answer, see {}", self.output.display());
            }
            thread::sleep(Duration::from_millis(20));
        }
    }

    /// The process id.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Shuts the broker down as an operator would, and waits for its end.
    ///
    /// # Errors
    /// When it does not end in time.
    pub fn stop(mut self) -> Result<()> {
        terminate(&mut self.child)
    }

    /// Waits until the broker ends by itself.
    ///
    /// # Errors
    /// When its exit status cannot be read.
    pub fn wait(mut self) -> Result<()> {
        self.child.wait()?;
        Ok(())
    }
}

impl Drop for KafkaBroker {
    fn drop(&mut self) {
        // Already ended, or to be ended now: in both cases nothing more can be done about an error.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn server_properties(log_dir: &Path, options: &BrokerOptions) -> String {
    let (port, controller_port) = (options.port, options.controller_port);
    let roles = match options.zookeeper {
        Some(address) => {
            format!("zookeeper.connect={address}\nlisteners=PLAINTEXT://127.0.0.1:{port}")
        }
        None => format!(
            "process.roles=broker,controller\n\
             node.id=1\n\
             controller.quorum.voters=1@127.0.0.1:{controller_port}\n\
             listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller_port}\n\
             controller.listener.names=CONTROLLER"
        ),
    };
    let mut text = format!(
        "{roles}\n\
         advertised.listeners=PLAINTEXT://127.0.0.1:{port}\n\
         log.dirs={}\n\
         offsets.topic.replication.factor=1\n\
         transaction.state.log.replication.factor=1\n\
         transaction.state.log.min.isr=1\n\
         share.coordinator.state.topic.replication.factor=1\n\
         share.coordinator.state.topic.min.isr=1\n",
        log_dir.display()
    );
    for (name, value) in &options.properties {
        // Writing to a string cannot fail.
        let _ = writeln!(text, "{name}={value}");
    }
    text
}

/// A new cluster id in the form that Kafka wants: 16 bytes in URL-safe base64, never random here.
fn format_storage(
    distribution: &Distribution,
    configuration: &Path,
    users: &[String],
) -> Result<()> {
    let output = distribution
        .java(None)
        .args(["kafka.tools.StorageTool", "format", "-t"])
        .arg("ZGxvZy14dGFzay1rYWZrYQ")
        .arg("-c")
        .arg(configuration)
        .args(users.iter().flat_map(|user| ["--add-scram", user]))
        .output()
        .context("cannot start java")?;
    if !output.status.success() {
        bail!(
            "kafka-storage format failed: {}{}",
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        );
    }
    Ok(())
}

/// Options of `cargo xtask kafka`.
#[derive(Clone, Debug, Args)]
pub struct KafkaOptions {
    /// The clients' port.
    #[arg(long, default_value_t = 9092)]
    pub port: u16,
    /// The folder that the broker keeps its data in; by default one in the target folder.
    #[arg(long)]
    pub data_dir: Option<PathBuf>,
    /// The heap in MiB.
    #[arg(long, default_value_t = 1024)]
    pub heap_mib: u32,
    /// A line of server.properties, NAME=VALUE; may be repeated.
    #[arg(long = "property")]
    pub properties: Vec<String>,
}

/// Runs a real Kafka until it is interrupted.
///
/// # Errors
/// When it cannot be fetched or started.
pub fn run(root: &Path, options: &KafkaOptions) -> Result<()> {
    let distribution = Distribution::fetch(root, ReleaseLine::Newest)?;
    let data_dir = options.data_dir.clone();
    let mut broker = BrokerOptions::new(data_dir.unwrap_or(root.join("target/compat/kafka/data")));
    broker.port = options.port;
    broker.heap_mib = options.heap_mib;
    for property in &options.properties {
        let (name, value) = property
            .split_once('=')
            .with_context(|| format!("{property}: NAME=VALUE is expected"))?;
        broker = broker.with(name, value);
    }
    let running = KafkaBroker::start(&distribution, &broker)?;
    println!(
        "Kafka {} on {} (pid {}, data in {}). Ctrl-C ends it.",
        distribution.version,
        running.address,
        running.pid(),
        running.log_dir.display()
    );
    running.wait()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_properties_win() {
        let options = BrokerOptions::new("/data".into()).with("log.dirs", "/elsewhere");
        let text = server_properties(Path::new("/data"), &options);
        let last = text.lines().rfind(|line| line.starts_with("log.dirs="));
        assert_eq!(last, Some("log.dirs=/elsewhere"));
    }
}
