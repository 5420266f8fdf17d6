//! `dlog client`: the clients connected to a cluster. Kafka's protocol has no such request, so it works with dlog's brokers only.

use std::io::{self, Write};
use std::process::ExitCode;

use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use dlog_broker_context::connection::clients::{Connected, ConnectedClient};
use dlog_broker_context::operator_messages::{Question, Reply};
use dlog_cli_common::connection::{self, EXIT_CODES, RemoteArgs};
use dlog_cli_common::operator::ask;
use dlog_cli_common::text::{Escaped, write_line};

/// Options of `dlog client`.
#[derive(Args, Debug)]
#[command(after_help = EXIT_CODES)]
pub struct ClientArgs {
    #[command(flatten)]
    remote: RemoteArgs,
    #[command(subcommand)]
    command: ClientCommand,
}

#[derive(Debug, Subcommand)]
enum ClientCommand {
    /// List the connections to all nodes, the busiest first: address, client id, software, topics, bytes per second. Takes one
    /// second, to measure the rates.
    List {
        /// Only connections that have produced to this topic or fetched from it. Connections with more than 1,000 topics are
        /// always listed.
        #[arg(long)]
        topic: Option<String>,
    },
}

/// Runs `dlog client`.
pub fn run(arguments: ClientArgs) -> Result<ExitCode> {
    let ClientArgs { remote, command } = arguments;
    let ClientCommand::List { topic } = command;
    connection::run(async move {
        let client = remote.connect().await?;
        let Reply::Clients(mut connected) = ask(&client, &Question::Clients).await? else {
            bail!("unexpected response");
        };
        if let Some(topic) = &topic {
            let uses =
                |client: &ConnectedClient| client.topics.contains(topic) || client.has_more_topics;
            connected.clients.retain(uses);
        }
        match remote.json {
            true => connected
                .clients
                .iter()
                .try_for_each(connection::print_json)?,
            false => print(&connected)?,
        }
        if connected.others > 0 {
            connection::note(&format!(
                "{} more connections are not shown: only the 1,000 busiest of each node are",
                connected.others
            ));
        }
        for node in &connected.silent {
            connection::note(&format!("node {node} did not report its connections"));
        }
        Ok(ExitCode::from(u8::from(!connected.silent.is_empty())))
    })
}

fn print(connected: &Connected) -> Result<()> {
    let is_secured = |client: &ConnectedClient| {
        client
            .protocol
            .as_ref()
            .is_some_and(|name| name != "PLAINTEXT")
    };
    // User and protocol are left out while they are the same for all.
    let columns = if connected.clients.iter().any(is_secured) {
        8
    } else {
        6
    };
    let rows: Vec<_> = connected.clients.iter().map(row).collect();
    let head = [
        "node",
        "address",
        "client id",
        "software",
        "in/s",
        "out/s",
        "user",
        "protocol",
    ]
    .map(str::to_owned);
    let mut widths = head.clone().map(|title| title.chars().count());
    for (cells, _) in &rows {
        for (width, cell) in widths.iter_mut().zip(cells) {
            *width = (*width).max(cell.chars().count());
        }
    }
    let mut out = io::stdout().lock();
    let head = (head, "topics".to_owned());
    for (cells, topics) in [&head].into_iter().chain(&rows) {
        for (cell, width) in cells.iter().zip(widths).take(columns) {
            write!(out, "{cell:<width$}  ")?;
        }
        write_line!(out, "{topics}")?;
    }
    Ok(())
}

/// The cells of a client's row. Topics are separate, because the last column needs no width.
fn row(client: &ConnectedClient) -> ([String; 8], String) {
    let software = client.software.as_ref();
    let software = software.map(|(name, version)| format!("{name} {version}"));
    // The widths of the columns must include the escapes.
    let shown = |text: &Option<String>| Escaped(text.as_deref().unwrap_or("-")).to_string();
    let cells = [
        client.node.to_string(),
        client.address.clone(),
        shown(&client.client_id),
        shown(&software),
        bytes(client.received_per_s),
        bytes(client.sent_per_s),
        shown(&client.user),
        shown(&client.protocol),
    ];
    let more = if client.has_more_topics { ",…" } else { "" };
    (cells, client.topics.join(",") + more)
}

/// Bytes with a unit that leaves at most four digits.
fn bytes(count: f64) -> String {
    const UNITS: [&str; 4] = ["B", "KiB", "MiB", "GiB"];
    let (mut count, mut unit) = (count, 0);
    while count >= 1024.0 && unit + 1 < UNITS.len() {
        count /= 1024.0;
        unit += 1;
    }
    match unit {
        0 => format!("{count:.0} B"),
        _ => format!("{count:.1} {}", UNITS[unit]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_short() {
        let shown = [0.0, 1023.0, 1536.0, 5e8, 3e15].map(bytes);
        assert_eq!(
            shown,
            ["0 B", "1023 B", "1.5 KiB", "476.8 MiB", "2793967.7 GiB"]
        );
    }
}
