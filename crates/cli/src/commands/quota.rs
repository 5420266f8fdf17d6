//! `dlog quota`: the limits of clients, on each broker of any Kafka cluster.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::process::ExitCode;

use anyhow::{Result, ensure};
use clap::{Args, Subcommand};
use dlog_client::{Client, QuotaTarget, QuotaValues};
use dlog_security::quota::{QuotaError, QuotaName, REQUEST_PERCENTAGE};
use serde_json::json;

use super::connection::{self, EXIT_CODES, NotFound, RemoteArgs, key_value};
use crate::text::write_line;
use crate::units;

const EXAMPLES: &str = "Examples:
  dlog quota set --user billing consumer_byte_rate=20MB producer_byte_rate=5MB
  dlog quota set --any-client consumer_byte_rate=1MB   # each client id without a quota of its own
  dlog quota set --any-user request_percentage=50 controller_mutation_rate=10
  dlog quota set --any-ip connection_creation_rate=100
  dlog quota remove --user billing";

/// Options of `dlog quota`.
#[derive(Args, Debug)]
#[command(after_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub struct QuotaArgs {
    #[command(flatten)]
    remote: RemoteArgs,
    #[command(subcommand)]
    command: QuotaCommand,
}

#[derive(Debug, Subcommand)]
enum QuotaCommand {
    /// Set quotas. They apply on each node.
    Set {
        #[command(flatten)]
        target: TargetArgs,
        /// producer_byte_rate or consumer_byte_rate in bytes per second, such as 10MB; request_percentage of one
        /// thread; controller_mutation_rate in partitions per second; for addresses, connection_creation_rate in
        /// connections per second.
        #[arg(required = true, value_name = "NAME=RATE", value_parser = rate)]
        quotas: Vec<(String, f64)>,
    },
    /// Remove quotas.
    #[command(visible_alias = "rm")]
    Remove {
        #[command(flatten)]
        target: TargetArgs,
        /// Names of the quotas; all by default.
        #[arg(value_name = "NAME")]
        names: Vec<String>,
    },
    /// List quotas.
    #[command(visible_alias = "ls")]
    List,
}

/// The clients that a quota applies to. With a user and a client id, it applies to that client of that user.
#[derive(Args, Debug)]
struct TargetArgs {
    /// The clients of this user; ANONYMOUS stands for unauthenticated clients.
    #[arg(long, value_name = "NAME", value_parser = user_name)]
    user: Option<String>,
    /// The clients of each user without a quota of its own.
    #[arg(long, conflicts_with = "user")]
    any_user: bool,
    /// The clients with this id.
    #[arg(long, visible_alias = "client", value_name = "ID")]
    client_id: Option<String>,
    /// The clients with each id without a quota of its own.
    #[arg(long, conflicts_with = "client_id")]
    any_client: bool,
    /// The clients with this IP address.
    #[arg(long, value_name = "ADDRESS")]
    ip: Option<String>,
    /// The clients with each address without a quota of its own.
    #[arg(long, conflicts_with = "ip")]
    any_ip: bool,
}

impl TargetArgs {
    fn target(self) -> Result<QuotaTarget> {
        let mut target = QuotaTarget::new();
        let mut add = |kind: &str, name: Option<String>, is_any| {
            if name.is_some() || is_any {
                target.insert(kind.to_owned(), name);
            }
        };
        add("user", self.user, self.any_user);
        add("client-id", self.client_id, self.any_client);
        add("ip", self.ip, self.any_ip);
        ensure!(
            !target.is_empty(),
            "name the clients: --user, --any-user, --client-id or --any-client; or their address: --ip or --any-ip"
        );
        Ok(target)
    }
}

/// The user of a quota, with or without `User:`, for clap.
fn user_name(text: &str) -> Result<String, QuotaError> {
    let name = text.strip_prefix("User:").unwrap_or(text);
    QuotaName::user(name).map(|_| name.to_owned())
}

/// `NAME=RATE`, for clap.
fn rate(text: &str) -> Result<(String, f64), String> {
    let (name, value) = key_value(text)?;
    let percent = value
        .strip_suffix('%')
        .filter(|_| name == REQUEST_PERCENTAGE);
    let rate = match percent.unwrap_or(&value).parse::<f64>() {
        Ok(rate) => rate,
        // Precise up to 8 PB a second.
        Err(_) if name.ends_with("_byte_rate") => units::bytes(&value)? as f64,
        Err(_) => return Err(format!("{value:?} is not a number")),
    };
    match rate.is_finite() && rate > 0.0 {
        true => Ok((name, rate)),
        false => Err(format!(
            "{value:?} is not a number above 0; remove the quota to have no limit"
        )),
    }
}

/// Runs `dlog quota`.
pub fn run(arguments: QuotaArgs) -> Result<ExitCode> {
    let QuotaArgs { remote, command } = arguments;
    connection::run(async move {
        let client = remote.connect().await?;
        match command {
            QuotaCommand::Set { target, quotas } => {
                let target = target.target()?;
                let changes = quotas.into_iter().map(|(name, rate)| (name, Some(rate)));
                client.change_quotas(&target, &changes.collect()).await?;
                done(&remote, "set", &target)?;
            }
            QuotaCommand::Remove { target, names } => {
                remove(&remote, &client, &target.target()?, names).await?;
            }
            QuotaCommand::List => {
                for (target, values) in client.quotas().await? {
                    print(&remote, &target, &values)?;
                }
            }
        }
        Ok(ExitCode::SUCCESS)
    })
}

async fn remove(
    remote: &RemoteArgs,
    client: &Client,
    target: &QuotaTarget,
    names: Vec<String>,
) -> Result<()> {
    let found = client.quotas().await?.remove(target).unwrap_or_default();
    let missing = names.iter().find(|name| !found.contains_key(*name));
    if found.is_empty() || missing.is_some() {
        let name = missing.map_or("quota", String::as_str);
        return Err(NotFound(format!("there is no {name} of {}", shown(target))).into());
    }
    let names = match names.is_empty() {
        true => found.into_keys().collect(),
        false => names,
    };
    let changes: BTreeMap<_, _> = names.into_iter().map(|name| (name, None)).collect();
    client.change_quotas(target, &changes).await?;
    done(remote, "removed", target)
}

fn done(remote: &RemoteArgs, what: &str, target: &QuotaTarget) -> Result<()> {
    if remote.json {
        return connection::print_json(&json!({ "clients": target, "result": what }));
    }
    write_line!(io::stdout(), "{what} quotas of {}", shown(target))?;
    Ok(())
}

fn print(remote: &RemoteArgs, target: &QuotaTarget, values: &QuotaValues) -> Result<()> {
    if remote.json {
        return connection::print_json(&json!({ "clients": target, "quotas": values }));
    }
    let values: Vec<_> = values
        .iter()
        .map(|(name, rate)| format!("{name}={rate}"))
        .collect();
    write_line!(io::stdout(), "{}: {}", shown(target), values.join(" "))?;
    Ok(())
}

/// `user billing, each other client-id`.
fn shown(target: &QuotaTarget) -> String {
    let parts = target.iter().rev().map(|(kind, name)| match name {
        Some(name) => format!("{kind} {name}"),
        None => format!("each other {kind}"),
    });
    parts.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates() {
        for (text, expected) in [
            ("producer_byte_rate=10MB", 10_485_760.0),
            ("consumer_byte_rate=1.5e6", 1_500_000.0),
            ("request_percentage=50", 50.0),
        ] {
            assert_eq!(rate(text).unwrap().1, expected);
        }
        for text in [
            "x",
            "producer_byte_rate=0",
            "producer_byte_rate=NaN",
            "request_percentage=5MB",
        ] {
            rate(text).expect_err(text);
        }
    }
}
