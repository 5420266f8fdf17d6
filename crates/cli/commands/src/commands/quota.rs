//! `dlog quota`: the limits of clients, on each broker of any Kafka cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write as _};
use std::process::ExitCode;

use anyhow::{Result, bail, ensure};
use clap::{Args, Subcommand};
use dlog_broker_context::compat::{FurtherQuestion, FurtherReply};
use dlog_cli_common::connection::{self, EXIT_CODES, NotFound, RemoteArgs, key_value};
use dlog_cli_common::operator::{reply_in, send};
use dlog_cli_common::text::write_line;
use dlog_cli_common::units;
use dlog_client::{Client, QuotaTarget, QuotaValues};
use dlog_security::quota::{QuotaEntity, QuotaError, QuotaName, REQUEST_PERCENTAGE};
use dlog_view::quota_warnings::quota_warnings;
use dlog_view::throttled::ThrottledClient;
use serde_json::json;

const EXAMPLES: &str = "Examples:
  dlog quota set --user billing consumer_byte_rate=20MB producer_byte_rate=5MB
  dlog quota set --any-client consumer_byte_rate=1MB   # each client id without a quota of its own
  dlog quota set --any-user request_percentage=50 controller_mutation_rate=10
  dlog quota set --any-ip connection_creation_rate=100
  dlog quota remove --user billing
  dlog quota throttled";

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
    /// List the clients that quotas have throttled in the last ten minutes, the longest delay first. Kafka brokers do not support
    /// this.
    Throttled,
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
                warn([&target]);
            }
            QuotaCommand::Remove { target, names } => {
                remove(&remote, &client, &target.target()?, names).await?;
            }
            QuotaCommand::List => {
                let quotas = client.quotas().await?;
                for (target, values) in &quotas {
                    print(&remote, target, values)?;
                }
                warn(quotas.keys());
            }
            QuotaCommand::Throttled => return list_throttled(&remote, &client).await,
        }
        Ok(ExitCode::SUCCESS)
    })
}

/// Warns about quotas that have no effect.
fn warn<'a>(targets: impl IntoIterator<Item = &'a QuotaTarget>) {
    let entities = targets.into_iter().filter_map(|target| {
        let parts = target.iter();
        QuotaEntity::of_parts(parts.map(|(kind, name)| (kind.as_str(), name.as_deref()))).ok()
    });
    for warning in quota_warnings(&entities.collect::<BTreeSet<_>>()) {
        connection::note(&format!("warning: {warning}"));
    }
}

async fn list_throttled(remote: &RemoteArgs, client: &Client) -> Result<ExitCode> {
    let response = send(client, &FurtherQuestion::Throttled).await?;
    let Ok(FurtherReply::Throttled(throttled)) = serde_json::from_slice(&response) else {
        reply_in(&response)?;
        bail!("unexpected response");
    };
    for client in &throttled.clients {
        if remote.json {
            connection::print_json(client)?;
        } else {
            write_line!(io::stdout(), "{}", describe_throttled(client))?;
        }
    }
    if throttled.has_more {
        connection::note("further clients are not shown: each node remembers 1,000");
    }
    for node in &throttled.silent {
        connection::note(&format!(
            "node {node} did not report its clients: it is unreachable, or runs an earlier release"
        ));
    }
    if throttled.clients.is_empty() && throttled.silent.is_empty() {
        connection::note("no client was throttled in the last ten minutes");
    }
    Ok(ExitCode::from(u8::from(!throttled.silent.is_empty())))
}

fn describe_throttled(client: &ThrottledClient) -> String {
    let parts = [
        ("user", &client.user),
        ("client-id", &client.client_id),
        ("ip", &client.address),
    ];
    let parts = parts.into_iter().filter_map(|(kind, name)| {
        let name = name.as_deref().filter(|name| !name.is_empty())?;
        Some(format!("{kind} {name}"))
    });
    format!(
        "{}: {}={} on node {}, requests: {}, total delay: {:.1} s, last: {} s ago",
        parts.collect::<Vec<_>>().join(", "),
        client.quota,
        client.limit,
        client.node,
        client.requests,
        client.delay_ms as f64 / 1000.0,
        client.idle_ms / 1000
    )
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
