//! `dlog serve`: starts the server, says on standard output where it listens, stops on a signal.
//!
//! The HTTP port answers first, so that health checks work while logs recover. An error that stops
//! the start is one line on standard error. Logs go to standard error. Standard output gets only
//! the ready line.

mod arguments;
mod console;
mod grpc;
mod http;
mod logging;
mod pid_file;
mod registry;
mod reload;
mod signals;

use std::io::{IsTerminal as _, Write as _};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context as _, anyhow, bail};
use dlog_broker::cluster::PEER_LISTENER;
use dlog_broker::net::from_here;
use dlog_broker::{Broker, BrokerError, identity};
use dlog_console::{Console, ConsoleState, Health, Reach};
use dlog_env::Env;
use dlog_grpc::GrpcServer;
use dlog_storage::disk::{Disk, RealDisk};

use super::connection::DEFAULT_BROKER;
use crate::config::{ConfigError, PortAddress, ServerConfig, budgets, cgroup};
use logging::Loggers;
use pid_file::PidFile;
use signals::{SignalRequest, Signals};

pub use arguments::ServeArgs;

/// The exit code that clap uses for wrong arguments.
pub const WRONG_USAGE: u8 = 2;

/// Runs the server until a signal stops it.
///
/// # Errors
/// The reason why it cannot start, or could not stop cleanly, in one line.
pub fn run(arguments: &ServeArgs) -> anyhow::Result<ExitCode> {
    run_on(Arc::new(RealDisk), arguments)
}

/// As [`run`], on another disk.
pub(super) fn run_on(disk: Arc<dyn Disk>, arguments: &ServeArgs) -> anyhow::Result<ExitCode> {
    let resolved = arguments.resolve();
    let resolved = resolved.and_then(|resolved| resolved.check_data_dir().map(|()| resolved));
    if let Err(ConfigError::Kafka { equivalent, .. }) = &resolved {
        drop(std::io::stdout().write_all(equivalent.as_bytes()));
    }
    let resolved = match resolved {
        Ok(resolved) => resolved,
        // A restart does not help. Supervisors recognise that by this exit code.
        Err(error) if !error.is_temporary() => {
            super::connection::note(&error.to_string());
            return Ok(ExitCode::from(WRONG_USAGE));
        }
        Err(error) => bail!("{error}"),
    };
    let loggers = logging::start(&resolved.server)?;
    let _flush = logging::FlushOnDrop;
    reload::warn_of_idle_settings(&resolved);
    if let Some(limit_bytes) = cgroup::Limits::of_process().memory_bytes {
        dlog_storage::index::set_memory_budget(budgets::index_bytes(limit_bytes));
    }
    let config = resolved.server;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .thread_name("dlog-worker")
        .enable_all()
        .build()
        .context("cannot start threads")?;
    let code = runtime.block_on(serve(disk, config, arguments, loggers))?;
    // Tasks that outlived the shutdown must not delay the end of the process.
    runtime.shutdown_background();
    Ok(code)
}

async fn serve(
    disk: Arc<dyn Disk>,
    config: ServerConfig,
    arguments: &ServeArgs,
    loggers: Arc<Loggers>,
) -> anyhow::Result<ExitCode> {
    let mut signals = Signals::new().context("cannot listen for signals")?;
    let authenticates = |protocol| config.broker.authenticates(protocol);
    let state = match config.broker.has_listener(authenticates) {
        true => ConsoleState::with_logins(),
        false => ConsoleState::new(),
    };
    let reach = config.console.reach;
    state.set_access(config.console);
    let http_port = http::bind(config.http).await?;
    let grpc_port = grpc::bind(config.grpc).await?;
    let registry_port = registry::bind(config.registry).await?;
    let pid_file = config.pid_file.clone();
    let data_dir = config.broker.data_dir.clone();
    // Log lines of the recovery also need the broker's id.
    if let Some(identity) = identity::read(&*Env::real().disk, &data_dir) {
        logging::set_broker_id(identity.node_id);
    }
    let (mut console, limits) = (None, http::limits(&config.broker.settings));
    let starting = Broker::start_watched_on(disk, config.broker, |metrics, tls| {
        state.set_metrics(metrics.registry(), metrics.details());
        state.set_start_progress(Box::new(metrics.start_progress()));
        console = http::serve(http_port, &state, tls, limits);
    });
    let broker = tokio::select! {
        started = starting => started.map_err(|error| anyhow!("{error}{}", how_to_fix(&error, &data_dir)))?,
        // Nothing has been acknowledged yet, and the next start repeats the recovery.
        signal = signals.stop() => return Ok(signals::end_at_once(signal)),
    };
    logging::set_broker_id(broker.state().node_id());
    // Fails only if they were set before, and this server is new.
    drop(broker.state().loggers.set(loggers.clone()));
    _ = broker
        .state()
        .mirrors
        .read_file
        .set(super::mirror::read_source_file);
    http::show(&state, broker.state());
    console::connect(&state, &broker);
    registry::connect(&state, &broker);
    let pid_file = pid_file.map(PidFile::write).transpose()?;
    let grpc = grpc::serve(grpc_port, &broker).await;
    state.set_health(Health::Ready);
    let registry = registry::serve(registry_port, &state, &broker);
    let page = console
        .as_ref()
        .zip(config.http)
        .filter(|_| reach != Reach::Off);
    let page = page.map(|(port, at)| page_address(port, at));
    announce(
        &broker,
        console.as_ref(),
        grpc.as_ref(),
        registry.as_ref(),
        page.as_deref(),
    );

    let mut is_member = true;
    let end = loop {
        let request = tokio::select! {
            request = signals.next() => request,
            () = broker.clients_go(), if is_member => {
                state.set_health(Health::Stopping);
                is_member = false;
                match broker.failure() {
                    // Ends the process, so that its supervisor starts it again.
                    Some(reason) => break Err(reason),
                    None => continue,
                }
            }
        };
        match request {
            SignalRequest::Stop(signal) => break Ok(signal),
            SignalRequest::Reload => reload::reload(arguments, &broker, &loggers),
        }
    };
    match &end {
        Ok(signal) => tracing::info!(signal = signal.name(), "stopping"),
        Err(reason) => tracing::error!(event = "server_failed", reason, "stopping"),
    }
    state.set_health(Health::Stopping);
    let stopping = async {
        // These first, because they are clients of this broker.
        if let Some(registry) = registry {
            registry.shutdown().await;
        }
        if let Some(grpc) = grpc {
            grpc.shutdown().await;
        }
        broker.shutdown().await
    };
    let stopped = tokio::select! {
        stopped = stopping => stopped,
        signal = signals.stop() => return Ok(signals::end_at_once(signal)),
    };
    if let Some(console) = console {
        console.shutdown().await;
    }
    drop(pid_file);
    if let Err(reason) = end {
        bail!(
            "the metadata cannot be written any more; start the server again when the disk works: {reason}"
        );
    }
    stopped.map_err(|error| anyhow!("the server did not stop cleanly: {error}"))?;
    tracing::info!("stopped");
    Ok(ExitCode::SUCCESS)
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
            "; make that folder usable for this user, or choose another one with --data-dir"
        }
        _ => "",
    }
}

fn another_address(error: &std::io::Error, setting: &str) -> &'static str {
    use std::io::ErrorKind::{AddrInUse, AddrNotAvailable, PermissionDenied};
    match (error.kind(), setting) {
        (AddrInUse, "http") => {
            "; stop what runs there, or choose another address with --http (or off)"
        }
        (AddrInUse, "grpc") => "; stop what runs there, or choose another address with --grpc",
        (AddrInUse, "registry") => {
            "; stop what runs there, or choose another address with --registry"
        }
        (AddrInUse, "peer") => "; stop what runs there, or choose another address with --peer",
        (AddrInUse, _) => "; stop what runs there, or choose another address with --kafka",
        (AddrNotAvailable, _) => {
            "; this machine does not have that address: 0.0.0.0 stands for all that it has"
        }
        (PermissionDenied, _) => "; ports below 1024 may need more rights: choose a higher one",
        _ => "",
    }
}

/// The address of the console for a browser on this machine.
fn page_address(port: &Console, at: PortAddress) -> String {
    let scheme = if at.has_tls { "https" } else { "http" };
    format!("{scheme}://{}", from_here(port.address()))
}

/// Prints the ready line; on a terminal also the address of the console, and example commands.
fn announce(
    broker: &Broker,
    console: Option<&Console>,
    grpc: Option<&GrpcServer>,
    registry: Option<&Console>,
    page: Option<&str>,
) {
    let kafka: Vec<String> = broker
        .kafka_addrs()
        .iter()
        .map(|(_, at)| at.to_string())
        .collect();
    let mut line = format!("ready kafka={}", kafka.join(","));
    if let Some(console) = console {
        line += &format!(" http={}", console.address());
    }
    if let Some(grpc) = grpc {
        line += &format!(" grpc={}", grpc.address());
    }
    if let Some(peer) = broker.peer_addr() {
        line += &format!(" peer={peer}");
    }
    let data_dir = &broker.state().config.data_dir;
    let data_dir = data_dir.canonicalize().unwrap_or_else(|_| data_dir.clone());
    line += &format!(" data={}", data_dir.display());
    // New fields go at the end, because programs read the line by position.
    line += &format!(" node={}", broker.state().node_id());
    if let Some(registry) = registry {
        line += &format!(" registry={}", registry.address());
    }
    line += "\n";
    // The log of the start is complete when the ready line appears.
    logging::flush();
    let mut out = std::io::stdout().lock();
    if out.is_terminal() {
        // The path by which the program was started: after `cargo run` it is not on PATH.
        let dlog = std::env::args().next().unwrap_or_else(|| "dlog".to_owned());
        let broker = match kafka.first().map(String::as_str) {
            None | Some(DEFAULT_BROKER) => String::new(),
            Some(first) => format!(" -b {first}"),
        };
        if let Some(page) = page {
            line += &format!("\nConsole: {page}\n");
        }
        line += &format!(
            "\nIn another terminal:\n  \
             echo hello | {dlog} produce greetings{broker}\n  \
             {dlog} consume greetings --from beginning{broker}\n\
             kcat and every other Kafka client work as well. Stop with Ctrl-C.\n"
        );
    }
    // Programs wait for this line, so it must leave at once, also through a pipe.
    if let Err(error) = out.write_all(line.as_bytes()).and_then(|()| out.flush()) {
        // The server continues, because clients can connect.
        tracing::warn!(event = "output_failed", %error, "the ready line was not written");
    }
}
