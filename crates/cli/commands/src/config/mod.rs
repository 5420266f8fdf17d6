//! The settings given to the server. Parsing, `serve --help` and `config print` all use the table of `dlog-metadata` ([`table`]).
//!
//! A setting is given as a flag, else as a `DLOG_*` variable, else in the TOML file, else it has
//! its default ([`sources`]). A memory limit ([`cgroup`]) lowers some defaults ([`budgets`]).
//! [`resolve`] turns the given settings into a [`ServerConfig`]. An
//! unknown name is an error with its place and the closest known name. `dlog dev` also reads the settings of Kafka ([`kafka`]).

pub mod budgets;
pub mod cgroup;
mod converted;
pub mod kafka;
pub mod print;
pub mod properties;
mod released;
pub mod resolve;
pub mod sources;
pub mod suggestions;
pub mod table;

use std::net::SocketAddr;
use std::path::PathBuf;

use dlog_broker::BrokerConfig;
use dlog_console::Access;

/// Everything that `dlog serve` needs to know.
#[derive(Clone, Debug)]
pub struct ServerConfig {
    /// Settings of the Kafka server.
    pub broker: BrokerConfig,
    /// Address of the HTTP port; `None` when it is off.
    pub http: Option<PortAddress>,
    /// Settings of the console on that port.
    pub console: Access,
    /// Address of the gRPC port; `None` when it is off.
    pub grpc: Option<PortAddress>,
    /// Address of the port that has only the schema registry; `None` when it is off.
    pub registry: Option<PortAddress>,
    /// Whether that port accepts only the host names of the console. `dlog dev` sets it, because it runs beside a browser.
    pub registry_checks_host: bool,
    /// File that gets the process id.
    pub pid_file: Option<PathBuf>,
    /// Which messages are logged: a level, or `tracing` directives.
    pub log_level: String,
    /// Format of the log.
    pub log_format: LogFormat,
}

/// Address of the HTTP, gRPC or registry port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PortAddress {
    /// The address to listen on.
    pub address: SocketAddr,
    /// Whether the port speaks TLS.
    pub has_tls: bool,
    /// Whether a free port is used if this one is taken. `dlog dev` allows that for its default ports.
    pub may_use_other_port: bool,
}

/// Format of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// Text on a terminal, JSON otherwise.
    Auto,
    /// For people.
    Text,
    /// One JSON object a line.
    Json,
}

impl ConfigError {
    /// Whether a later start may succeed without a change of the settings: a host name does not
    /// resolve yet, or a disk is not mounted.
    pub fn is_temporary(&self) -> bool {
        match self {
            Self::Read { .. } | Self::NoDataFolder => true,
            Self::Syntax { .. }
            | Self::Unknown { .. }
            | Self::Kafka { .. }
            | Self::Refused { .. } => false,
            Self::Invalid { reason, .. } => reason.starts_with(resolve::UNRESOLVED),
        }
    }
}

/// An error in the settings, with its place.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("cannot read the configuration file {path}: {source}")]
    Read {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        source: std::io::Error,
    },
    /// The file is not valid TOML.
    #[error("{path}:{line}: {message}")]
    Syntax {
        /// The file.
        path: PathBuf,
        /// Line, from 1.
        line: usize,
        /// The reason.
        message: String,
    },
    /// The file is one of Kafka.
    #[error(
        "{path} is a configuration file of Kafka: dlog config print --config {path} prints the same settings for dlog; save them as a file"
    )]
    Kafka {
        /// The file.
        path: PathBuf,
        /// The same settings as a file for this server.
        equivalent: String,
    },
    /// There is no such setting.
    #[error("{origin}: unknown setting {name}{hint}")]
    Unknown {
        /// Where it was given.
        origin: sources::Origin,
        /// As it was given.
        name: String,
        /// The closest known name, as the end of the message; empty if none is close.
        hint: String,
    },
    /// The value is not allowed.
    #[error("{origin}: {name} = {value}: {reason}")]
    Invalid {
        /// Where it was given.
        origin: sources::Origin,
        /// The setting.
        name: &'static str,
        /// The value.
        value: String,
        /// Why it is not allowed.
        reason: String,
    },
    /// The server cannot do what a setting asks for. The message has no value, because it may be secret.
    #[error("{origin}: {reason}")]
    Refused {
        /// Where it was given.
        origin: sources::Origin,
        /// Why, and what to do.
        reason: String,
    },
    /// No data folder was given, and the user has no default one.
    #[error("this user has no default data directory: set data.dir (--data-dir, DLOG_DATA_DIR)")]
    NoDataFolder,
}
