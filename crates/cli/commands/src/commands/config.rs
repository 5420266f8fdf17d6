//! `dlog config`: the settings of a server that is not started yet, and those of running brokers.

use std::io::{self, Write as _};
use std::process::ExitCode;

use anyhow::anyhow;
use clap::{Args, Subcommand};
use dlog_cli_common::connection::{self, RemoteArgs, setting};
use dlog_cli_common::similar_names::default_of_topics;
use dlog_cli_common::text::write_line;
use dlog_client::{ClientError, ConfigResource};
use serde_json::json;

use super::serve::ServeArgs;
use super::topic::{min_insync, retention};
use crate::config::{ConfigError, print, suggestions};

/// `dlog config …`.
#[derive(Debug, Args)]
pub struct ConfigArgs {
    #[command(subcommand)]
    command: ConfigCommand,
}

#[derive(Debug, Subcommand)]
enum ConfigCommand {
    /// Print every setting with its type, default and description, and the value that `dlog serve` would use with the
    /// same flags, environment and file.
    Print(Box<PrintArgs>),
    /// Show the settings of running brokers.
    #[command(alias = "get")]
    Show {
        #[command(flatten)]
        remote: RemoteArgs,
        /// Node id of a broker. By default, show the cluster-wide settings.
        #[arg(long, value_name = "ID")]
        broker: Option<i32>,
        /// Also show settings that have their default value.
        #[arg(long)]
        all: bool,
    },
    /// Change settings of running brokers. The changes survive a restart.
    Set {
        #[command(flatten)]
        remote: RemoteArgs,
        /// Node id of a broker; all brokers by default.
        #[arg(long, value_name = "ID")]
        broker: Option<i32>,
        /// Settings and their new values.
        #[arg(required = true, value_parser = setting, value_name = "NAME=VALUE")]
        settings: Vec<(String, String)>,
        /// Do not ask for confirmation. The command asks only on a terminal, if the new retention deletes records now.
        #[arg(short, long)]
        yes: bool,
    },
    /// Reset settings of running brokers to the values that they were started with.
    Reset {
        #[command(flatten)]
        remote: RemoteArgs,
        /// Node id of a broker; all brokers by default.
        #[arg(long, value_name = "ID")]
        broker: Option<i32>,
        /// Names of the settings.
        #[arg(required = true)]
        names: Vec<String>,
        /// Do not ask for confirmation. The command asks only on a terminal, if the new retention deletes records now.
        #[arg(short, long)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
struct PrintArgs {
    /// Show only the defaults, whatever the environment contains.
    #[arg(long, conflicts_with_all = ServeArgs::ids().chain(["effective"]))]
    defaults: bool,
    /// Show the effective values and where each comes from (this is the default).
    #[arg(long)]
    effective: bool,
    /// Print one JSON array
    #[arg(long)]
    json: bool,
    /// Print the settings reference as Markdown
    #[arg(long, hide = true, conflicts_with = "json")]
    markdown: bool,
    #[command(flatten)]
    serve: ServeArgs,
}

/// Runs the command.
///
/// # Errors
/// When a setting is wrong, or standard output is closed.
pub fn run(arguments: ConfigArgs) -> anyhow::Result<ExitCode> {
    let (remote, broker, changes, yes) = match arguments.command {
        ConfigCommand::Print(arguments) => {
            return print(&arguments).map(|()| ExitCode::SUCCESS);
        }
        ConfigCommand::Show {
            remote,
            broker,
            all,
        } => return connection::run(async move { show(&remote, target(broker), all).await }),
        ConfigCommand::Set {
            remote,
            broker,
            settings,
            yes,
        } => {
            let settings = settings.into_iter();
            let changes = settings.map(|(name, value)| (name, Some(value)));
            (remote, broker, changes.collect::<Vec<_>>(), yes)
        }
        ConfigCommand::Reset {
            remote,
            broker,
            names,
            yes,
        } => {
            let changes = names.into_iter().map(|name| (name, None));
            (remote, broker, changes.collect(), yes)
        }
    };
    connection::run(async move {
        let client = remote.connect().await?;
        connection::check_resets(&client, target(broker), &changes).await?;
        retention::confirm(&client, target(broker), &changes, yes).await?;
        let changed = client.change_settings(target(broker), &changes).await;
        changed.map_err(|error| with_default_hint(error, &changes))?;
        min_insync::warn_if_above_nodes(&client, suggestions::set_in(&changes)).await;
        for (name, value) in &changes {
            if remote.json {
                connection::print_json(&json!({ "name": name, "value": value }))?;
            } else {
                let of = target(broker);
                match value {
                    Some(value) => write_line!(io::stdout(), "{of}: {name} = {value}")?,
                    None => {
                        write_line!(
                            io::stdout(),
                            "{of}: {name} is reset to its value at the start"
                        )?;
                    }
                }
            }
        }
        Ok(ExitCode::SUCCESS)
    })
}

/// Adds a hint to the error of a broker that was given a setting of topics, or one in another unit.
fn with_default_hint(error: ClientError, changes: &[(String, Option<String>)]) -> anyhow::Error {
    let mut names = changes.iter().map(|(name, _)| name);
    let found = names.find_map(|name| Some((name, default_of_topics(name)?)));
    match found.filter(|_| error.response_error().is_some()) {
        Some((name, default)) => anyhow::Error::from(error).context(format!(
            "{name} belongs to topics, and {default} sets its default"
        )),
        None => {
            suggestions::add_to(error, suggestions::set_in(changes), suggestions::for_broker).into()
        }
    }
}

fn target(broker: Option<i32>) -> ConfigResource<'static> {
    broker.map_or(ConfigResource::Brokers, ConfigResource::Broker)
}

async fn show(remote: &RemoteArgs, of: ConfigResource<'_>, all: bool) -> anyhow::Result<ExitCode> {
    let settings = remote.connect().await?.settings(of).await?;
    for setting in settings.iter().filter(|setting| all || setting.is_set) {
        if remote.json {
            let (name, value) = (&setting.name, &setting.value);
            connection::print_json(
                &json!({ "name": name, "value": value, "is_set": setting.is_set }),
            )?;
        } else {
            let value = setting.value.as_deref().unwrap_or("(hidden or unset)");
            write_line!(io::stdout(), "{} = {value}", setting.name)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn print(print: &PrintArgs) -> anyhow::Result<()> {
    if print.markdown {
        io::stdout()
            .lock()
            .write_all(print::markdown().as_bytes())?;
        return Ok(());
    }
    let resolved = match print.defaults {
        true => None,
        false => match print.serve.resolve() {
            Ok(resolved) => Some(resolved),
            Err(ConfigError::Kafka { equivalent, .. }) if !print.json => {
                io::stdout().lock().write_all(equivalent.as_bytes())?;
                return Ok(());
            }
            Err(error) => return Err(anyhow!("{error}")),
        },
    };
    let text = if print.json {
        let json = serde_json::to_string_pretty(&print::rows(resolved.as_ref()))?;
        dlog_cli_common::text::visible_json(&json) + "\n"
    } else {
        print::toml(resolved.as_ref())
    };
    io::stdout().lock().write_all(text.as_bytes())?;
    Ok(())
}
