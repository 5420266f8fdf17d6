//! A running server: the broker with its other ports, from the start to the stop.

use std::io::{IsTerminal as _, Write as _};
use std::path::Path;
use std::sync::Arc;

use anyhow::{anyhow, bail};
use dlog_broker::preset::Preset;
use dlog_broker::{Broker, BrokerError};
use dlog_broker_context::connection::from_here;
use dlog_broker_node::config::PEER_LISTENER;
use dlog_broker_node::identity;
use dlog_cli_common::connection::DEFAULT_BROKER;
use dlog_console::{Console, ConsoleState, Health, Reach};
use dlog_env::Env;
use dlog_grpc::GrpcServer;
use dlog_storage::disk::Disk;

use super::logging::{self, Loggers};
use super::pid_file::PidFile;
use super::{another_address, console, grpc, http, registry};
use crate::config::{PortAddress, ServerConfig};

/// A server that serves clients.
pub struct Server {
    pub broker: Broker,
    state: Arc<ConsoleState>,
    console: Option<Console>,
    grpc: Option<GrpcServer>,
    registry: Option<Console>,
    /// The address of the console for a browser on this machine.
    page: Option<String>,
    /// The address of the registry's own port for an application on this machine.
    pub registry_url: Option<String>,
    pid_file: Option<PidFile>,
}

impl Server {
    /// Opens all ports. Clients are served when this returns.
    pub async fn start(
        disk: Arc<dyn Disk>,
        config: ServerConfig,
        preset: Preset,
        loggers: Arc<Loggers>,
    ) -> anyhow::Result<Self> {
        let state = console_state(&config);
        let http_port = http::bind(config.http).await?;
        let grpc_port = grpc::bind(config.grpc).await?;
        let registry_port = registry::bind(config.registry).await?;
        let data_dir = config.broker.data_dir.clone();
        // Log lines of the recovery also need the broker's id.
        if let Some(identity) = identity::read(&*Env::real().disk, &data_dir) {
            logging::set_broker_id(identity.node_id);
        }
        let (mut console, limits) = (None, http::limits(&config.broker.settings));
        let starting = Broker::start_with_preset(disk, config.broker, preset, |metrics, tls| {
            state.set_metrics(metrics.registry(), metrics.details());
            state.set_start_progress(Box::new(metrics.start_progress()));
            console = http::serve(http_port, &state, tls, limits);
        });
        let started = starting.await;
        let broker =
            started.map_err(|error| anyhow!("{error}{}", how_to_fix(&error, &data_dir)))?;
        connect(&state, &broker, loggers);
        let pid_file = config.pid_file.map(PidFile::write).transpose()?;
        let grpc = grpc::serve(grpc_port, &broker).await;
        state.set_health(Health::Ready);
        let registry = registry::serve(registry_port, &state, &broker);
        if let Err(error) = dlog_cli_common::system::release_startup_pages() {
            tracing::debug!(%error, "the pages that only startup used remain mapped");
        }
        let page = config.http.filter(|_| config.console.reach != Reach::Off);
        Ok(Self {
            page: url(console.as_ref(), page),
            registry_url: url(registry.as_ref(), config.registry),
            broker,
            state,
            console,
            grpc,
            registry,
            pid_file,
        })
    }

    /// The line that tells programs the addresses. The log of the start is complete when this returns.
    pub fn ready_line(&self) -> String {
        let kafka = self
            .broker
            .kafka_addrs()
            .iter()
            .map(|(_, at)| at.to_string());
        let mut line = format!("ready kafka={}", kafka.collect::<Vec<_>>().join(","));
        if let Some(console) = &self.console {
            line += &format!(" http={}", console.address());
        }
        if let Some(grpc) = &self.grpc {
            line += &format!(" grpc={}", grpc.address());
        }
        if let Some(peer) = self.broker.peer_addr() {
            line += &format!(" peer={peer}");
        }
        let data_dir = &self.broker.state().config.data_dir;
        let data_dir = data_dir.canonicalize().unwrap_or_else(|_| data_dir.clone());
        line += &format!(" data={}", data_dir.display());
        // New fields go at the end, because programs read the line by position.
        line += &format!(" node={}", self.broker.state().node_id());
        if let Some(registry) = &self.registry {
            line += &format!(" registry={}", registry.address());
        }
        logging::flush();
        line
    }

    /// Prints the ready line; on a terminal also the address of the console, and example commands.
    pub fn announce(&self) {
        let mut text = self.ready_line() + "\n";
        let mut out = std::io::stdout().lock();
        if out.is_terminal() {
            // The path by which the program was started: after `cargo run` it is not on PATH.
            let dlog = std::env::args().next().unwrap_or_else(|| "dlog".to_owned());
            let first = self.broker.kafka_addrs().first();
            let broker = match first.map(|(_, at)| at.to_string()).as_deref() {
                None | Some(DEFAULT_BROKER) => String::new(),
                Some(first) => format!(" -b {first}"),
            };
            if let Some(page) = &self.page {
                text += &format!("\nConsole: {page}\n");
            }
            text += &format!(
                "\nIn another terminal:\n  \
                 echo hello | {dlog} produce greetings{broker}\n  \
                 {dlog} consume greetings --from beginning{broker}\n\
                 kcat and every other Kafka client work as well. Stop with Ctrl-C.\n"
            );
        }
        // Programs wait for this line, so it must leave at once, also through a pipe.
        if let Err(error) = out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
            // The server continues, because clients can connect.
            tracing::warn!(event = "output_failed", %error, "the ready line was not written");
        }
    }

    /// Returns when the server must be restarted, with the reason. A node that was removed from its cluster only stops serving.
    pub async fn failure(&self) -> String {
        self.broker.clients_go().await;
        self.state.set_health(Health::Stopping);
        match self.broker.failure() {
            Some(reason) => reason,
            None => std::future::pending().await,
        }
    }

    /// Closes all ports and logs. `end` is the name of a signal, or the result of [`Self::failure`].
    pub async fn stop(self, end: Result<&str, String>) -> anyhow::Result<()> {
        match &end {
            Ok(signal) => tracing::info!(signal, "stopping"),
            Err(reason) => tracing::error!(event = "server_failed", reason, "stopping"),
        }
        self.state.set_health(Health::Stopping);
        // These first, because they are clients of this broker.
        if let Some(registry) = self.registry {
            registry.shutdown().await;
        }
        if let Some(grpc) = self.grpc {
            grpc.shutdown().await;
        }
        let stopped = self.broker.shutdown().await;
        if let Some(console) = self.console {
            console.shutdown().await;
        }
        drop(self.pid_file);
        if let Err(reason) = end {
            bail!(
                "the metadata cannot be written any more; start the server again when the disk works: {reason}"
            );
        }
        stopped.map_err(|error| anyhow!("the server did not stop cleanly: {error}"))?;
        tracing::info!("stopped");
        Ok(())
    }
}

fn console_state(config: &ServerConfig) -> Arc<ConsoleState> {
    let authenticates = |protocol| config.broker.authenticates(protocol);
    let state = if config.broker.has_listener(authenticates) {
        ConsoleState::with_logins()
    } else {
        ConsoleState::new()
    };
    state.set_access(config.console.clone());
    if config.registry_checks_host {
        state.check_hosts_of_registry();
    }
    state
}

/// Connects a new broker with the log, the HTTP port and the registry.
fn connect(state: &Arc<ConsoleState>, broker: &Broker, loggers: Arc<Loggers>) {
    logging::set_broker_id(broker.state().node_id());
    // These fail only if they were set before, and this server is new.
    drop(broker.state().loggers.set(loggers));
    let read_file = &broker.state().mirrors.read_file_with_tokens;
    _ = read_file.set(crate::commands::mirror::read_source_file);
    http::show(state, broker.state());
    console::connect(state, broker);
    registry::connect(state, broker);
}

/// The address of an open port for a client on this machine.
fn url(port: Option<&Console>, at: Option<PortAddress>) -> Option<String> {
    let scheme = if at?.has_tls { "https" } else { "http" };
    Some(format!("{scheme}://{}", from_here(port?.address())))
}

/// How to fix an error of the start, as the end of its sentence. It is added here because the
/// broker does not know the names of flags.
fn how_to_fix(error: &BrokerError, data_dir: &Path) -> &'static str {
    match error {
        BrokerError::Listen {
            listener, source, ..
        } if listener == PEER_LISTENER => another_address(source, "peer"),
        BrokerError::Listen { source, .. } => another_address(source, "kafka"),
        BrokerError::Io { path, .. } if path == data_dir => {
            "; make that directory usable for this user, or choose another one with --data-dir"
        }
        _ => "",
    }
}
