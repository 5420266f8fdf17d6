//! The clients of the registry, and their installation into `target/compat/schemas`. The sources are in `tests/compat/schemas`.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::{self, ScopedJoinHandle};

use anyhow::{Context, Result};

use super::job::Kind;
use crate::compat::clients::{self, Client};
use crate::eos::programs::JAVA_FLAGS;
use crate::kafka::{self, Distribution, ReleaseLine};
use crate::process::must;

/// A program that runs longer is stopped. A reader would wait forever for a missing record.
const PROGRAM_BOUND_S: &str = "120";

/// A client of the registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Library {
    /// Confluent's client for Python.
    Python,
    ConfluentJs,
    Kafkajs,
    ConfluentGo,
    Franz,
    /// Confluent's client for Java.
    Java,
}

impl Library {
    pub(super) const ALL: [Self; 6] = [
        Self::Python,
        Self::ConfluentJs,
        Self::Kafkajs,
        Self::ConfluentGo,
        Self::Franz,
        Self::Java,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Python => "python",
            Self::ConfluentJs => "confluent-js",
            Self::Kafkajs => "kafkajs",
            Self::ConfluentGo => "confluent-go",
            Self::Franz => "franz-go",
            Self::Java => "java",
        }
    }

    /// The kinds of records that it writes and reads.
    pub(super) fn kinds(self) -> &'static [Kind] {
        match self {
            Self::Python | Self::ConfluentJs | Self::ConfluentGo => &Kind::ALL,
            Self::Franz => &[Kind::Avro, Kind::Json, Kind::Protobuf, Kind::ProtobufSecond],
            Self::Kafkajs => &[Kind::Avro, Kind::Json, Kind::Protobuf],
            Self::Java => &[Kind::Avro],
        }
    }
}

/// The installed programs.
pub(super) struct Programs {
    /// The folder `tests/compat`.
    compat: PathBuf,
    target: PathBuf,
    python: PathBuf,
    java: Vec<OsString>,
}

/// Names a toolchain that this machine lacks.
pub(super) fn missing_tool() -> Option<String> {
    let one_of_each_language = [
        Client::Java4,
        Client::Confluent,
        Client::Franz,
        Client::Kafkajs,
    ];
    one_of_each_language
        .into_iter()
        .find_map(clients::missing_tool)
}

impl Programs {
    /// Installs and builds the programs of all languages at the same time.
    pub(super) fn prepare(root: &Path) -> Result<Self> {
        let (compat, target) = (
            root.join("tests/compat"),
            root.join("target/compat/schemas"),
        );
        let source = compat.join("schemas");
        fs::create_dir_all(&target)?;
        let (python, java) = thread::scope(|scope| {
            let go = scope.spawn(|| go(&source, &target));
            let node = scope.spawn(|| {
                clients::install_node_program(&source.join("node"), &target.join("node"))
            });
            let python = scope.spawn(|| python(&source, &target));
            let java = java(root, &source, &target)?;
            joined(go)?;
            joined(node)?;
            anyhow::Ok((joined(python)?, java))
        })?;
        Ok(Self {
            compat,
            target,
            python,
            java,
        })
    }

    /// The folder with the schemas.
    pub(super) fn definitions(&self) -> PathBuf {
        self.compat.join("schemas/definitions")
    }

    /// The file with the compiled Protobuf schemas.
    pub(super) fn descriptors(&self) -> PathBuf {
        descriptors(&self.target)
    }

    /// The program of a library.
    pub(super) fn command(&self, library: Library) -> Command {
        let (node, go) = (
            self.target.join("node/main.js"),
            self.target.join("go-clients"),
        );
        let mut command = Command::new("timeout");
        command.arg(PROGRAM_BOUND_S).current_dir(&self.compat);
        match library {
            Library::Python => command
                .arg(&self.python)
                .args(["-B", "schemas/python/schemas_client.py"])
                .env(
                    "PYTHONPATH",
                    format!("python:{}", self.target.join("generated").display()),
                ),
            Library::ConfluentJs => command.arg("node").arg(node).arg("confluent"),
            Library::Kafkajs => command.arg("node").arg(node).arg("kafkajs"),
            Library::ConfluentGo => command.arg(go).arg("confluent"),
            Library::Franz => command.arg(go).arg("franz"),
            Library::Java => command.args(&self.java),
        };
        command
    }
}

fn joined<T>(thread: ScopedJoinHandle<'_, Result<T>>) -> Result<T> {
    thread.join().ok().context("an installation panicked")?
}

fn descriptors(target: &Path) -> PathBuf {
    target.join("generated/shop.binpb")
}

/// Returns the interpreter. Its environment has `protoc`, which compiles the Protobuf schemas for all languages.
fn python(source: &Path, target: &Path) -> Result<PathBuf> {
    let requirements = [source.join("python/requirements.txt")];
    let python = crate::python::environment(&target.join("venv"), &requirements)?;
    let generated = target.join("generated");
    fs::create_dir_all(&generated)?;
    must(
        Command::new(&python)
            .args(["-m", "grpc_tools.protoc", "-I.", "--include_imports"])
            .arg(format!(
                "--descriptor_set_out={}",
                descriptors(target).display()
            ))
            .arg(format!("--python_out={}", generated.display()))
            .args(["currency.proto", "money.proto", "order.proto"])
            .current_dir(source.join("definitions")),
    )?;
    Ok(python)
}

fn go(source: &Path, target: &Path) -> Result<()> {
    must(
        Command::new("go")
            .args(["build", "-mod=readonly", "-o"])
            .arg(target.join("go-clients"))
            .current_dir(source.join("go")),
    )
    .map(drop)
}

/// Returns the command. Kafka's jars have the producer, the consumer, Jackson and slf4j.
fn java(root: &Path, source: &Path, target: &Path) -> Result<Vec<OsString>> {
    let mut jars = Distribution::fetch(root, ReleaseLine::Newest)?;
    let registry = kafka::class_path(
        &source.join("java/pom.xml"),
        &[],
        &target.join("java.classpath"),
    )?;
    jars.class_path = format!("{}:{registry}", jars.class_path);
    let sources = [
        "java/SchemasMain.java",
        "java/AvroRecords.java",
        "../java/src/Login.java",
    ];
    let sources = sources.map(|file| source.join(file));
    jars.compile(&sources, &target.join("java"), &JAVA_FLAGS, "SchemasMain")
}
