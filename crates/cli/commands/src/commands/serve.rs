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
mod server;
mod sign_on;
mod signals;

use std::io::Write as _;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context as _, bail};
use dlog_broker::preset::Preset;
use dlog_storage::disk::{Disk, RealDisk};
use tokio::runtime::Runtime;

use crate::config::resolve::Resolved;
use crate::config::{ConfigError, ServerConfig, budgets, cgroup, kafka};
pub use arguments::ServeArgs;
use logging::Loggers;
pub(super) use server::Server;
use signals::{SignalRequest, Signals};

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
    let resolved = match resolved {
        Ok(resolved) => resolved,
        Err(error) => return refuse(&error),
    };
    let process = Process::start(&resolved)?;
    warn_of_kafka_variables();
    let loggers = process.loggers.clone();
    process.run(serve(disk, resolved.server, arguments, loggers))
}

/// Ends the program after an error in its settings.
pub(super) fn refuse(error: &ConfigError) -> anyhow::Result<ExitCode> {
    if let ConfigError::Kafka { equivalent, .. } = error {
        drop(std::io::stdout().write_all(equivalent.as_bytes()));
    }
    if error.is_temporary() {
        bail!("{error}");
    }
    // A restart does not help. Supervisors recognise that by this exit code.
    dlog_cli_common::connection::note(&error.to_string());
    Ok(ExitCode::from(WRONG_USAGE))
}

fn warn_of_kafka_variables() {
    for variable in kafka::ADDRESS_VARIABLES {
        if std::env::var_os(variable).is_some_and(|value| !value.is_empty()) {
            tracing::warn!(
                event = "settings_not_applied",
                variable,
                "dlog serve ignores the variables of Kafka, so clients may not reach it: set DLOG_KAFKA and DLOG_ADVERTISED_LISTENERS, or run dlog dev"
            );
        }
    }
}

/// The log and the threads of a process that runs a server.
pub(super) struct Process {
    pub(super) loggers: Arc<Loggers>,
    runtime: Runtime,
    _flush: logging::FlushOnDrop,
}

impl Process {
    pub(super) fn start(resolved: &Resolved) -> anyhow::Result<Self> {
        let loggers = logging::start(&resolved.server)?;
        let flush = logging::FlushOnDrop;
        reload::warn_of_idle_settings(resolved);
        if let Some(limit_bytes) = cgroup::Limits::of_process().memory_bytes {
            dlog_storage::index::set_memory_budget(budgets::index_bytes(limit_bytes));
        }
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .thread_name("dlog-worker")
            .enable_all()
            .build()
            .context("cannot start threads")?;
        Ok(Self {
            loggers,
            runtime,
            _flush: flush,
        })
    }

    pub(super) fn run(
        self,
        server: impl Future<Output = anyhow::Result<ExitCode>>,
    ) -> anyhow::Result<ExitCode> {
        let code = self.runtime.block_on(server)?;
        // Tasks that outlived the shutdown must not delay the end of the process.
        self.runtime.shutdown_background();
        Ok(code)
    }
}

async fn serve(
    disk: Arc<dyn Disk>,
    config: ServerConfig,
    arguments: &ServeArgs,
    loggers: Arc<Loggers>,
) -> anyhow::Result<ExitCode> {
    let mut signals = Signals::new().context("cannot listen for signals")?;
    let server = tokio::select! {
        started = Server::start(disk, config, Preset::default(), loggers.clone()) => started?,
        // Nothing has been acknowledged yet, and the next start repeats the recovery.
        signal = signals.stop() => return Ok(signals::end_at_once(signal)),
    };
    server.announce();
    let end = loop {
        let request = tokio::select! {
            request = signals.next() => request,
            // Ends the process, so that its supervisor starts it again.
            reason = server.failure() => break Err(reason),
        };
        match request {
            SignalRequest::Stop(signal) => break Ok(signal.name()),
            SignalRequest::Reload => reload::reload(arguments, &server.broker, &loggers),
        }
    };
    tokio::select! {
        stopped = server.stop(end) => stopped.map(|()| ExitCode::SUCCESS),
        signal = signals.stop() => Ok(signals::end_at_once(signal)),
    }
}

fn another_address(error: &std::io::Error, setting: &str) -> &'static str {
    use std::io::ErrorKind::{AddrInUse, AddrNotAvailable, PermissionDenied};
    match (error.kind(), setting) {
        (AddrInUse, "http") => {
            "; stop the process that uses this port, or choose another address with --http (or off)"
        }
        (AddrInUse, "grpc") => {
            "; stop the process that uses this port, or choose another address with --grpc"
        }
        (AddrInUse, "registry") => {
            "; stop the process that uses this port, or choose another address with --registry"
        }
        (AddrInUse, "peer") => {
            "; stop the process that uses this port, or choose another address with --peer"
        }
        (AddrInUse, _) => {
            "; stop the process that uses this port, or choose another address with --kafka"
        }
        (AddrNotAvailable, _) => {
            "; this machine does not have that address: 0.0.0.0 stands for all its addresses"
        }
        (PermissionDenied, _) => "; ports below 1024 may need privileges: choose a higher one",
        _ => "",
    }
}
