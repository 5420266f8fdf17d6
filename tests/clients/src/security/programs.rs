//! The clients' programs, and their logins. The sources are in `tests/compat`.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, bail};

use crate::compat::clients::{self, Client, Prepared};
use crate::compat::login::{self, Environment};
use crate::eos::programs::JAVA_FLAGS;
use crate::kafka::{Distribution, ReleaseLine};
use crate::secured::Secured;
use crate::users::PASSWORD;

/// The mechanism of scenarios that do not test a mechanism.
pub(super) const SCRAM: &str = "SCRAM-SHA-256";

const JAVA_SOURCES: [&str; 5] = [
    "security",
    "src/Clients.java",
    "src/Login.java",
    "src/Report.java",
    "eos/StreamsApp.java",
];

/// A client library.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Library {
    Java,
    Librdkafka,
    KafkaPython,
    Franz,
    /// kafka-python with the protocol of Kafka 2.1, which has no second login on a connection.
    OldProtocol,
}

impl Library {
    /// The libraries with their newest protocol.
    pub(super) const CURRENT: [Self; 4] =
        [Self::Java, Self::Librdkafka, Self::KafkaPython, Self::Franz];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Java => "java",
            Self::Librdkafka => "librdkafka",
            Self::KafkaPython => "kafka-python",
            Self::Franz => "franz-go",
            Self::OldProtocol => "old-protocol",
        }
    }
}

/// The programs of a run, each with its first arguments.
pub(super) struct Programs {
    /// The folder of the workspace.
    pub(super) root: PathBuf,
    pub(super) dlog: PathBuf,
    pub(super) java: Vec<OsString>,
    python: OsString,
    go: Vec<OsString>,
}

impl Programs {
    /// Installs and builds the clients. The inner error names a missing toolchain.
    pub(super) fn prepare(root: &Path, dlog: PathBuf) -> Result<Result<Self, String>> {
        let needed = [Client::Java4, Client::Confluent, Client::Franz];
        if let Some(missing) = needed.into_iter().find_map(clients::missing_tool) {
            return Ok(Err(missing));
        }
        let command = |client: Client| match clients::prepare(root, client)? {
            Prepared::Program { command, .. } => Ok(command),
            _ => bail!("{} has no program", client.name()),
        };
        let kafka = Distribution::fetch(root, ReleaseLine::Newest)?;
        let classes = root.join(format!("target/compat/java/security-{}", kafka.version));
        let sources = JAVA_SOURCES.map(|name| root.join("tests/compat/java").join(name));
        Ok(Ok(Self {
            root: root.to_owned(),
            dlog,
            java: kafka.compile(&sources, &classes, &JAVA_FLAGS, "SecurityMain")?,
            python: command(Client::Confluent)?.remove(0),
            go: command(Client::Franz)?,
        }))
    }

    /// The program of a library. Its next argument is the mode.
    pub(super) fn command(&self, library: Library, login: &Environment) -> Command {
        let words = match library {
            Library::Java => &self.java,
            Library::Franz => &self.go,
            _ => &vec![
                self.python.clone(),
                "python/steady.py".into(),
                library.name().into(),
            ],
        };
        let mut command = Command::new(&words[0]);
        command
            .args(&words[1..])
            .current_dir(self.root.join("tests/compat"))
            .env("PYTHONDONTWRITEBYTECODE", "1")
            .envs(login.iter().cloned());
        command
    }
}

/// The login of a user with [`PASSWORD`].
pub(super) fn login(secured: &Secured, user: &str, mechanism: &str) -> Environment {
    let of_user = Secured {
        user: user.to_owned(),
        ..secured.clone()
    };
    login::environment(&of_user, PASSWORD, mechanism, "1.3")
}
