//! Prepares the programs of a run in the target folder. Their sources are in `tests/compat`.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::compat::clients::{self, Client, Prepared};
use crate::kafka::{Distribution, ReleaseLine};

/// Flags of the JVM. Many short-lived processes share few cores, so the optimising compiler would only slow them.
pub(crate) const JAVA_FLAGS: [&str; 4] = [
    "-XX:TieredStopAtLevel=1",
    "-XX:+UseSerialGC",
    "-Xmx256m",
    // With TLS, the client looks up the names of all brokers, and a host that is kept apart reaches no name server.
    "-Djdk.net.hosts.file=/dev/null",
];

/// The clients' programs.
pub struct Programs {
    /// Kafka's jars, Streams among them.
    pub distribution: Distribution,
    /// `java` with its arguments up to the class.
    java: Vec<OsString>,
    python: PathBuf,
    /// `tests/compat`, where programs of librdkafka find the settings of OpenSSL.
    sources: PathBuf,
    /// Empty if its library is not needed.
    go: PathBuf,
    /// Versions, for the report.
    pub versions: String,
    /// The program `dlog`: it is the broker, creates topics and reads.
    pub dlog: PathBuf,
}

/// A client library whose transactions are tested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Library {
    /// Apache Kafka's Java client.
    Java,
    /// librdkafka, by confluent-kafka.
    Confluent,
    /// franz-go.
    Franz,
}

impl Library {
    /// In the order of the report.
    pub const ALL: [Self; 3] = [Self::Java, Self::Confluent, Self::Franz];

    /// Its name in topics and groups.
    pub fn name(self) -> &'static str {
        match self {
            Self::Java => "java",
            Self::Confluent => "confluent",
            Self::Franz => "franz",
        }
    }

    /// It as a client of `cargo xtask compat`.
    pub fn client(self) -> Client {
        match self {
            Self::Java => Client::Java4,
            Self::Confluent => Client::Confluent,
            Self::Franz => Client::Franz,
        }
    }
}

impl Programs {
    /// Installs and builds the clients of these libraries. The inner error names a missing toolchain. Java and librdkafka are
    /// always included.
    ///
    /// # Errors
    /// When an installation fails.
    pub fn prepare(
        root: &Path,
        dlog: PathBuf,
        libraries: &[Library],
    ) -> Result<Result<Self, String>> {
        let mut ready = Vec::new();
        let franz = libraries.contains(&Library::Franz).then_some(Client::Franz);
        for client in [Client::Java4, Client::Confluent].into_iter().chain(franz) {
            match clients::prepare(root, client)? {
                Prepared::Program { version, command } => ready.push((client, version, command)),
                Prepared::Missing(missing) => return Ok(Err(missing)),
                Prepared::Tools { .. } => {
                    anyhow::bail!("{} is a client, not a tool", client.name())
                }
            }
        }
        let versions = ready.iter().map(|(c, v, _)| format!("{} {v}", c.name()));
        let versions: Vec<_> = versions.collect();
        let first = |client: Client| {
            let found = ready.iter().find(|(c, ..)| *c == client);
            let program = found.and_then(|(_, _, command)| command.first());
            program.map(PathBuf::from).context("an empty command")
        };
        let distribution = Distribution::fetch(root, ReleaseLine::Newest)?;
        Ok(Ok(Self {
            java: java(root, &distribution)?,
            python: first(Client::Confluent)?,
            go: franz.map(first).transpose()?.unwrap_or_default(),
            sources: root.join("tests/compat"),
            versions: versions.join(", "),
            distribution,
            dlog,
        }))
    }

    /// A worker of a library: `transform` or `mix`.
    pub fn worker(&self, library: Library, mode: &str) -> Command {
        match library {
            Library::Java => self.java(mode),
            Library::Confluent => self.script("eos_worker.py", mode),
            Library::Franz => {
                let mut go = Command::new(&self.go);
                go.args(["eos", mode]);
                go
            }
        }
    }

    /// The Java program in a mode: `streams`, or that of a worker.
    pub fn java(&self, mode: &str) -> Command {
        let mut java = Command::new(&self.java[0]);
        java.args(&self.java[1..]).arg(mode);
        java
    }

    /// A Python program with its first argument.
    pub fn script(&self, name: &str, argument: &str) -> Command {
        let mut python = Command::new(&self.python);
        python.current_dir(&self.sources);
        python.arg(Path::new("python").join(name)).arg(argument);
        python.env("PYTHONDONTWRITEBYTECODE", "1");
        python
    }
}

fn java(root: &Path, distribution: &Distribution) -> Result<Vec<OsString>> {
    let classes = root.join(format!("target/compat/java/eos-{}", distribution.version));
    let sources = ["eos", "src/Login.java"].map(|name| root.join("tests/compat/java").join(name));
    distribution.compile(&sources, &classes, &JAVA_FLAGS, "EosMain")
}
