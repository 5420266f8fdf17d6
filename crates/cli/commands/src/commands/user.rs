//! `dlog user`: users with passwords, of any Kafka cluster that has SCRAM.

use std::io::{self, Write as _};
use std::process::ExitCode;

use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use dlog_broker_context::operator_messages::Question;
use dlog_cli_common::connection::{self, EXIT_CODES, NotFound, RemoteArgs};
use dlog_cli_common::operator::ask;
use dlog_cli_common::text::write_line;
use dlog_client::{Client, ClientError};
use dlog_env::Random;
use dlog_security::UserName;
use kafka_protocol::ResponseError;
use serde_json::json;

use super::password::PasswordArgs;

/// Options of `dlog user`.
#[derive(Args, Debug)]
#[command(after_help = EXIT_CODES)]
pub struct UserArgs {
    #[command(flatten)]
    remote: RemoteArgs,
    #[command(subcommand)]
    command: UserCommand,
}

#[derive(Debug, Subcommand)]
enum UserCommand {
    /// Add a user, who can then authenticate with SCRAM-SHA-256 and SCRAM-SHA-512. `dlog acl add` grants permissions.
    Add {
        /// Name of the user.
        #[arg(value_parser = user_name)]
        name: UserName,
        #[command(flatten)]
        password: PasswordArgs,
        /// Do nothing if the user exists. It keeps its password.
        #[arg(long)]
        if_not_exists: bool,
    },
    /// Change the password of a user. Open connections stay open; to close them, remove the user and add it again.
    Passwd {
        /// Name of the user.
        #[arg(value_parser = user_name)]
        name: UserName,
        #[command(flatten)]
        password: PasswordArgs,
    },
    /// Remove a user, and close its connections. Its ACLs stay.
    #[command(alias = "rm")]
    Remove {
        /// Name of the user.
        #[arg(value_parser = user_name)]
        name: UserName,
    },
    /// List users.
    #[command(visible_alias = "ls")]
    List,
    /// End all console sessions on all nodes, so that users must sign in again. Client connections stay open.
    EndSessions,
}

/// The name of a user, for clap. ACLs write it with `User:` before it, so that is accepted here, too.
pub fn user_name(text: &str) -> Result<UserName, String> {
    let name = text.strip_prefix("User:").unwrap_or(text);
    UserName::new(name).map_err(|error| error.to_string())
}

/// Runs `dlog user`.
pub fn run(arguments: UserArgs) -> Result<ExitCode> {
    let UserArgs { remote, command } = arguments;
    connection::run(async move {
        let client = remote.connect().await?;
        match command {
            UserCommand::Add {
                name,
                password,
                if_not_exists,
            } => {
                if !exists(&client, &name).await? {
                    set_password(&remote, &client, &name, &password, "added").await?;
                } else if if_not_exists {
                    print(&remote, &name, "exists", None)?;
                } else {
                    bail!(
                        "the user {name} exists already: dlog user passwd {name} changes its password"
                    );
                }
            }
            UserCommand::Passwd { name, password } => {
                if !exists(&client, &name).await? {
                    let text = format!("there is no user {name}: dlog user add {name} adds it");
                    return Err(NotFound(text).into());
                }
                set_password(&remote, &client, &name, &password, "changed").await?;
            }
            UserCommand::Remove { name } => {
                client.remove_user(&name).await?;
                print(&remote, &name, "removed", None)?;
            }
            UserCommand::List => list(&remote, &client).await?,
            UserCommand::EndSessions => end_sessions(&remote, &client).await?,
        }
        Ok(ExitCode::SUCCESS)
    })
}

async fn exists(client: &Client, name: &UserName) -> Result<bool, ClientError> {
    match client.user(name).await {
        Ok(_) => Ok(true),
        Err(error) if error.response_error() == Some(ResponseError::ResourceNotFound) => Ok(false),
        Err(error) => Err(error),
    }
}

async fn set_password(
    remote: &RemoteArgs,
    client: &Client,
    name: &UserName,
    password: &PasswordArgs,
    done: &str,
) -> Result<()> {
    let password = password.password(name.as_str()).await?;
    client
        .set_password(name, &password.secret, &Random::System)
        .await?;
    print(remote, name, done, password.generated.as_deref())
}

fn print(remote: &RemoteArgs, name: &UserName, done: &str, generated: Option<&str>) -> Result<()> {
    if remote.json {
        let mut line = json!({ "user": name, "result": done });
        if let Some(password) = generated {
            line["password"] = password.into();
        }
        return connection::print_json(&line);
    }
    let mut out = io::stdout();
    write_line!(out, "{done} {name}")?;
    if let Some(password) = generated {
        writeln!(out, "password: {password}")?;
    }
    Ok(())
}

async fn end_sessions(remote: &RemoteArgs, client: &Client) -> Result<()> {
    ask(client, &Question::EndSessions).await?;
    if remote.json {
        return connection::print_json(&json!({ "result": "ended" }));
    }
    Ok(writeln!(io::stdout(), "ended all sessions of the console")?)
}

async fn list(remote: &RemoteArgs, client: &Client) -> Result<()> {
    for user in client.users().await? {
        let mechanisms = user.mechanisms.iter().map(|mechanism| mechanism.name());
        let mechanisms: Vec<_> = mechanisms.collect();
        match remote.json {
            true => {
                connection::print_json(&json!({ "user": user.name, "mechanisms": mechanisms }))?;
            }
            false => write_line!(io::stdout(), "{}  {}", user.name, mechanisms.join(", "))?,
        }
    }
    Ok(())
}
