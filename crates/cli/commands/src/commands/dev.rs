//! `dlog dev`: one node for development, alone or for the time of a command.

mod command;
mod folder;
mod listener;
mod settings;

use std::ffi::OsString;
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, Result};
use clap::{Arg, Args};
use dlog_broker::dev;
use dlog_broker::preset::PresetTopic;
use dlog_broker_context::connection::from_here;
use dlog_cli_common::connection::{note, print_error};
use rustix::process::Signal;

use super::serve::{self, Process, ServeArgs, Server};
use crate::config::sources::Origin;
use command::{Signals, UserCommand};
use folder::TemporaryFolder;
use settings::Settings;

const AFTER_HELP: &str = "The flags of `dlog serve --help` and Kafka's KAFKA_* and KAFKA_CFG_* variables also work.

Examples:
  dlog dev --topic orders:6 --topic users:3:compact
  dlog dev -- pytest

Exit codes: that of the command, or 128 plus the signal that killed it; 126 it cannot be run; 127 it was not found; \
1 the node cannot start; 2 usage error.";

/// Options of `dlog dev`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP, mut_args = show_own_flags)]
pub struct DevArgs {
    /// Create a topic at startup: `NAME[:PARTITIONS][:compact][:SETTING=VALUE]`. May be repeated
    #[arg(long = "topic", value_name = "TOPIC")]
    topics: Vec<PresetTopic>,
    /// A Kafka server.properties file. KAFKA_* variables override it
    #[arg(long, value_name = "FILE", value_parser = dlog_cli_common::paths::parser())]
    kafka_properties: Option<PathBuf>,
    /// Ignore KAFKA_* variables, such as those of your application
    #[arg(long)]
    no_kafka_variables: bool,
    /// A command to run. The node uses free ports and stops when the command exits. The command receives
    /// KAFKA_BOOTSTRAP_SERVERS, SCHEMA_REGISTRY_URL and DLOG_BOOTSTRAP
    #[arg(last = true)]
    command: Vec<OsString>,
    #[command(flatten)]
    serve: ServeArgs,
}

/// Hides the flags of `dlog serve`, except those whose defaults a user must know.
fn show_own_flags(flag: Arg) -> Arg {
    let help = match flag.get_id().as_str() {
        "topics" | "kafka_properties" | "no_kafka_variables" | "command" => return flag,
        "data.dir" => "Data directory [default: a temporary one, removed on exit]",
        "kafka" => "Address for Kafka clients [default: 127.0.0.1:9092]",
        "http" => {
            "Address of the console, or off [default: 127.0.0.1:9644, or a free port if that one is taken]"
        }
        "registry" => {
            "Address of the schema registry, or off [default: 127.0.0.1:8081, or a free port if that one is taken]"
        }
        _ => return flag.hide(true),
    };
    flag.help(help)
        .long_help(None)
        .hide_short_help(false)
        .help_heading(None)
}

/// Runs `dlog dev`.
///
/// # Errors
/// The reason why the node cannot start.
pub fn run(arguments: &DevArgs) -> Result<ExitCode> {
    let command = UserCommand::new(&arguments.command);
    let settings = match Settings::read(arguments) {
        Ok(settings) => settings,
        Err(error) => {
            let code = serve::refuse(&error);
            if command.is_some() && error.to_string().starts_with("KAFKA_") {
                note("if that variable belongs to your application, add --no-kafka-variables");
            }
            return code;
        }
    };
    let folder = settings
        .is_temporary
        .then(TemporaryFolder::create)
        .transpose()?;
    let mut resolved = match settings.resolve(folder.as_ref().map(TemporaryFolder::data_dir)) {
        Ok(resolved) => resolved,
        Err(error) => return serve::refuse(&error),
    };
    warn_of_limits(dev::syncs(&resolved.server.broker), settings.is_temporary);
    let process = Process::start(&resolved)?;
    log_unused(&settings.unused);
    for (user, _) in &settings.preset.users {
        tracing::info!(%user, "this user from the Kafka settings can authenticate");
    }
    let loggers = process.loggers.clone();
    let has_command = command.is_some();
    let listener = if has_command {
        listener::choose_or_add(&mut resolved.server.broker)
    } else {
        None
    };
    let code = process.run(async {
        // A signal waits until the start is complete. So no thread writes to the folder while it is removed.
        let mut signals = Signals::new().context("cannot listen for signals")?;
        let disk = dev::disk(&resolved.server.broker);
        let server = Server::start(disk, resolved.server, settings.preset, loggers).await?;
        match command {
            Some(command) => Ok(serve_command(server, listener, command, &mut signals).await),
            None => serve_until_signal(server, &mut signals).await,
        }
    })?;
    drop(folder);
    if has_command {
        command::end_by_interrupt(code);
    }
    Ok(code)
}

fn warn_of_limits(syncs: bool, is_temporary: bool) {
    let risk = match (is_temporary, syncs) {
        (true, _) => "all data is deleted at the end",
        (false, false) => "nothing is synced to the disk",
        (false, true) => "topics get fewer replicas than they ask for",
    };
    note(&format!(
        "this node is for development, not for production: {risk}"
    ));
}

fn log_unused(unused: &[Origin]) {
    if !unused.is_empty() {
        let settings: Vec<_> = unused.iter().map(Origin::to_string).collect();
        let settings = settings.join(", ");
        tracing::warn!(
            event = "settings_not_applied",
            settings,
            "these Kafka settings have no effect in dlog"
        );
    }
}

async fn serve_until_signal(server: Server, signals: &mut Signals) -> Result<ExitCode> {
    server.announce();
    let stop = async {
        loop {
            match signals.next().await {
                (Signal::USR1 | Signal::USR2, _) => {}
                (_, name) => return name,
            }
        }
    };
    let end = tokio::select! {
        signal = stop => Ok(signal),
        reason = server.failure() => Err(reason),
    };
    tokio::select! {
        stopped = server.stop(end) => stopped.map(|()| ExitCode::SUCCESS),
        (signal, _) = signals.next() => Ok(command::code_of_signal(signal.as_raw())),
    }
}

/// Serves until the command has ended, also after a signal: the command may need the broker to clean up.
async fn serve_command(
    server: Server,
    listener: Option<String>,
    command: UserCommand<'_>,
    signals: &mut Signals,
) -> ExitCode {
    // Standard output belongs to the command.
    drop(writeln!(io::stderr(), "{}", server.ready_line()));
    let mut listeners = server.broker.kafka_addrs().iter();
    let chosen = listeners.find(|(name, _)| Some(name) == listener.as_ref());
    let kafka = chosen.map(|(_, address)| from_here(*address).to_string());
    let variables = [
        ("KAFKA_BOOTSTRAP_SERVERS", kafka.as_deref()),
        ("DLOG_BOOTSTRAP", kafka.as_deref()),
        ("SCHEMA_REGISTRY_URL", server.registry_url.as_deref()),
    ];
    let code = command.run(&variables, signals).await;
    tokio::select! {
        stopped = server.stop(Ok("SIGCHLD")) => stopped.unwrap_or_else(|error| print_error(&error)),
        _ = signals.next() => {}
    }
    code
}
