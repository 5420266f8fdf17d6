//! `dlog cluster`: the state of a cluster, and changes to its nodes.

pub(super) mod authority;
mod demote;
mod pauses;
mod secure;
mod verify;

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use dlog_broker_cluster::status::{Named, NodeStatus, Status};
use dlog_broker_context::operator_messages::{Question, Reply};
use dlog_cli_common::connection::{self, EXIT_CODES, RemoteArgs, topic_partitions};
use dlog_cli_common::operator::{Denied, ask};
use dlog_cli_common::text::write_line;
use dlog_client::{Client, ClientError, Partitions};
use dlog_metadata::BrokerLife;

/// Time between two requests for the current state.
const STATUS_INTERVAL: Duration = Duration::from_millis(500);

/// Failed requests in a row after which the command gives up.
const MAX_FAILURES: u32 = 20;

/// Options of `dlog cluster`.
#[derive(Args, Debug)]
#[command(after_help = EXIT_CODES)]
pub struct ClusterArgs {
    #[command(flatten)]
    remote: RemoteArgs,
    #[command(subcommand)]
    command: ClusterCommand,
}

#[derive(Debug, Subcommand)]
enum ClusterCommand {
    /// Show the nodes, and the partitions that are offline, under-replicated or being reassigned. Exits with 1 if the
    /// controller quorum has no majority.
    Status,
    /// Check whether a node can be stopped now without making the controller quorum or a partition unavailable. Exits
    /// with 1 if it cannot.
    SafeToStop {
        /// Id of the node.
        node: i32,
    },
    /// Move partition leadership off a node until you run `undemote`. The node keeps its replicas, and still leads
    /// partitions that have no better in-sync replica.
    Demote {
        /// Id of the node.
        node: i32,
    },
    /// Let a demoted or degraded node lead again. A node that is still unhealthy is degraded again.
    Undemote {
        /// Id of the node.
        node: i32,
    },
    /// Decommission a node: reassign its replicas to other nodes, then remove it from the cluster.
    Remove {
        /// Id of the node.
        node: i32,
        /// Cancel the removal and keep the node.
        #[arg(long)]
        cancel: bool,
        /// Return at once instead of waiting until the node is removed.
        #[arg(long, conflicts_with = "cancel")]
        no_wait: bool,
    },
    /// Run a preferred leader election, for example after a rolling restart.
    Elect {
        /// Topic, or topic:partition,partition; all topics by default.
        #[arg(value_name = "TOPIC[:PARTITIONS]", value_parser = topic_partitions)]
        topics: Vec<(String, Vec<i32>)>,
        /// Run an unclean leader election: elect the most complete running replica of each partition without a leader.
        /// Acknowledged records that this replica lacks are lost.
        #[arg(long)]
        unclean: bool,
        /// Do not ask for confirmation. The command asks only on a terminal, for --unclean without topics.
        #[arg(short, long)]
        yes: bool,
    },
    /// Remove a node that is permanently lost. Fails if the node holds the only replica of any data.
    #[command(alias = "unregister")]
    Forget {
        /// Id of the node.
        node: i32,
    },
    /// Reassign replicas until all nodes have about the same number. Exits with 1 if some nodes are not serving or lack
    /// disk space.
    Rebalance,
    /// Compare the replicas of partitions, record by record. Damaged replicas are replaced automatically. Exit code 1 if a
    /// replica was damaged or could not be compared.
    Verify(verify::VerifyArgs),
    /// Create the files for a cluster with TLS and authentication: a certificate authority, certificates and settings
    /// for each node, and the administrator's client credentials.
    Secure(secure::SecureArgs),
    /// Recover from the permanent loss of most controller voters: make the stopped node with this data directory the
    /// only voter of its cluster.
    ///
    /// Start this node before all others. Lost nodes that come back, and nodes restored from backups, detect that they
    /// were replaced, and join this node with their data. If they start while this node is down, they form a second
    /// cluster. Empty nodes join with --join.
    #[command(visible_alias = "recover")]
    ForceQuorum {
        /// Data directory of the remaining node. If several remain, choose the one that ran last.
        #[arg(long, value_name = "DIR", value_parser = dlog_cli_common::paths::parser())]
        data_dir: PathBuf,
        /// Confirms that the other voters cannot form a majority again, and that their newer metadata may be lost.
        #[arg(long, required = true)]
        others_are_lost: bool,
        /// Continue although another node is known to have newer metadata: its data directory is lost permanently.
        #[arg(long)]
        newer_is_lost: bool,
    },
}

/// Runs `dlog cluster`.
pub fn run(arguments: ClusterArgs) -> Result<ExitCode> {
    let ClusterArgs { remote, command } = arguments;
    if let ClusterCommand::ForceQuorum {
        data_dir,
        newer_is_lost,
        ..
    } = &command
    {
        return force_quorum(data_dir, *newer_is_lost);
    }
    if let ClusterCommand::Secure(arguments) = &command {
        return secure::run(arguments);
    }
    connection::run(async move {
        let client = remote.connect().await.map_err(with_advice)?;
        match command {
            ClusterCommand::Status => {
                let status = status(&client).await?;
                match remote.json {
                    true => connection::print_json(&status)?,
                    false => print(&status)?,
                }
                return Ok(ExitCode::from(u8::from(!status.has_majority)));
            }
            ClusterCommand::SafeToStop { node } => {
                return safe_to_stop(&remote, &client, node).await;
            }
            ClusterCommand::Demote { node } => demote::run(&remote, &client, node, true).await?,
            ClusterCommand::Undemote { node } => demote::run(&remote, &client, node, false).await?,
            ClusterCommand::Remove {
                node,
                cancel,
                no_wait,
            } => {
                ask(&client, &Question::Remove { node, cancel }).await?;
                if !cancel && !no_wait {
                    until_gone(&client, node).await?;
                }
                let done = match (cancel, no_wait) {
                    (true, _) => "stays",
                    (false, true) => "is being removed",
                    (false, false) => "is removed: its process can be stopped",
                };
                println!("node {node} {done}");
            }
            ClusterCommand::Elect {
                topics,
                unclean,
                yes,
            } => {
                let partitions = if !topics.is_empty() {
                    Some(connection::resolve(&client, &topics).await?)
                } else if unclean {
                    Some(confirm_leaderless(&client, yes).await?)
                } else {
                    None
                };
                let elected = client.elect_leaders(partitions.as_ref(), unclean).await?;
                match remote.json {
                    true => connection::print_json(&serde_json::json!({ "elected": elected }))?,
                    false => println!("{elected} partition(s) have a new leader"),
                }
            }
            ClusterCommand::Forget { node } => {
                client.unregister(node).await?;
                println!("node {node} is forgotten");
            }
            ClusterCommand::Verify(options) => {
                return verify::run(&remote, &client, options).await;
            }
            // Handled above: they work without a running broker.
            ClusterCommand::ForceQuorum { .. } | ClusterCommand::Secure(_) => {}
            ClusterCommand::Rebalance => {
                rebalance(&client).await?;
                return print_balanced(&remote, &status(&client).await?);
            }
        }
        Ok(ExitCode::SUCCESS)
    })
}

/// Returns the partitions without a leader, after a user at a terminal has accepted an unclean election for them.
async fn confirm_leaderless(client: &Client, yes: bool) -> Result<Partitions> {
    let mut leaderless = Partitions::new();
    for topic in client.topics().await? {
        for partition in topic.partitions.iter().filter(|it| it.leader < 0) {
            let of_topic = leaderless.entry(topic.name.clone()).or_default();
            of_topic.push(partition.index);
        }
    }
    if !leaderless.is_empty() && connection::is_interactive() {
        let topics = Vec::from_iter(leaderless.keys().map(String::as_str)).join(", ");
        let question = format!(
            "Elect leaders for the offline partitions of {topics}? Records that the running replicas lack are lost."
        );
        connection::confirm(&question, yes)?;
    }
    Ok(leaderless)
}

fn force_quorum(data_dir: &Path, newer_is_lost: bool) -> Result<ExitCode> {
    let env = dlog_env::Env::real();
    let recovered = dlog_broker::force_quorum::force_quorum(&env, data_dir, newer_is_lost)?;
    println!(
        "node {} is the only controller now: start it as before, and then the others, or empty nodes in their place; see docs/RUNBOOKS.md#no-controller",
        recovered.node_id
    );
    println!(
        "{} partition(s) were in sync here: they have all acknowledged records, if this disk is undamaged (dlog log verify {})",
        recovered.whole,
        data_dir.display()
    );
    if !recovered.until_stop.is_empty() {
        println!(
            "{} partition(s) continue with the records that this node had when it stopped; newer records that only the lost nodes had are lost: {}",
            recovered.until_stop.len(),
            recovered.until_stop.join(", ")
        );
    }
    if !recovered.waiting.is_empty() {
        println!(
            "{} partition(s) wait for their other replicas: {}",
            recovered.waiting.len(),
            recovered.waiting.join(", ")
        );
        println!(
            "if those are lost too, dlog cluster elect --unclean TOPIC lets any replica lead, which may lack records"
        );
    }
    Ok(ExitCode::SUCCESS)
}

/// Requests the steps of a rebalance until it ends.
async fn rebalance(client: &Client) -> Result<()> {
    let mut pauses = pauses::KnownPauses::default();
    while matches!(ask(client, &Question::Rebalance).await?, Reply::GoesOn) {
        tokio::time::sleep(STATUS_INTERVAL).await;
        if let Ok(status) = status(client).await {
            pauses.print_new(&status);
        }
    }
    Ok(())
}

/// Prints the result of a rebalance. Nodes that are not serving get no replicas, and are listed.
fn print_balanced(remote: &RemoteArgs, status: &Status) -> Result<ExitCode> {
    let away = status
        .nodes
        .iter()
        .filter(|node| is_passed_over(status, node));
    if remote.json {
        let away: Vec<i32> = away.map(|node| node.id).collect();
        let code = ExitCode::from(u8::from(!away.is_empty()));
        connection::print_json(&serde_json::json!({ "passed_over": away }))?;
        return Ok(code);
    }
    let away: Vec<_> = away
        .map(|node| format!("node {} ({})", node.id, status.state_of(node)))
        .collect();
    if away.is_empty() {
        println!("all nodes have about the same number of replicas");
        return Ok(ExitCode::SUCCESS);
    }
    println!(
        "the serving nodes have about the same number of replicas; left out: {}",
        away.join(", ")
    );
    Ok(ExitCode::FAILURE)
}

/// Names the way out if a node closes a new connection. A node with blocked workers can give no reason.
fn with_advice(error: ClientError) -> anyhow::Error {
    const ADVICE: &str = "no response (if this node is degraded, ask another one with --bootstrap)";
    match error {
        ClientError::Disconnected { .. } => anyhow::Error::new(error).context(ADVICE),
        error => error.into(),
    }
}

/// The state of the cluster as known to the node that answers.
pub(super) async fn status(client: &Client) -> Result<Status> {
    match ask(client, &Question::Status).await? {
        Reply::Status(status) => Ok(*status),
        other => bail!("unexpected response: {other:?}"),
    }
}

/// The reasons why a node must not be stopped now.
pub(super) async fn reasons_to_keep(client: &Client, node: i32) -> Result<Vec<String>> {
    match ask(client, &Question::SafeToStop { node }).await? {
        Reply::Reasons(reasons) => Ok(reasons),
        other => bail!("unexpected response: {other:?}"),
    }
}

async fn safe_to_stop(remote: &RemoteArgs, client: &Client, node: i32) -> Result<ExitCode> {
    let reasons = reasons_to_keep(client, node).await?;
    if remote.json {
        let answer =
            serde_json::json!({ "node": node, "safe": reasons.is_empty(), "reasons": reasons });
        connection::print_json(&answer)?;
    } else if reasons.is_empty() {
        println!("node {node} can be stopped");
    } else {
        println!("node {node} must not be stopped now:");
        reasons.iter().for_each(|reason| println!("- {reason}"));
    }
    Ok(ExitCode::from(u8::from(!reasons.is_empty())))
}

/// Waits until a node that is being removed has left the cluster.
pub(super) async fn until_gone(client: &Client, node: i32) -> Result<()> {
    let (mut left, mut failures) = (usize::MAX, 0);
    let mut pauses = pauses::KnownPauses::default();
    loop {
        let status = match status(client).await {
            Ok(status) => status,
            // The request may go to the leaving node, which no longer serves clients.
            Err(_) if failures < MAX_FAILURES => {
                failures += 1;
                tokio::time::sleep(STATUS_INTERVAL).await;
                continue;
            }
            Err(error) => return Err(error),
        };
        failures = 0;
        let Some(leaving) = status.nodes.iter().find(|one| one.id == node) else {
            return Ok(());
        };
        if !leaving.is_leaving {
            bail!("node {node} is not being removed any more");
        }
        pauses.print_new(&status);
        if leaving.replicas < left {
            left = leaving.replicas;
            connection::note(&format!("{left} partitions are still on node {node}"));
        }
        tokio::time::sleep(STATUS_INTERVAL).await;
    }
}

/// Whether a rebalance gives a node no replicas.
fn is_passed_over(status: &Status, node: &NodeStatus) -> bool {
    node.life != BrokerLife::Active || node.is_leaving || status.state_of(node) == "degraded"
}

/// A node's role in the metadata quorum.
pub(super) fn quorum_role(status: &Status, node: &NodeStatus) -> &'static str {
    match (status.controller == Some(node.id), node.votes) {
        (true, _) => "controller",
        (false, true) => "votes",
        (false, false) => "follows",
    }
}

fn print(status: &Status) -> Result<()> {
    let mut out = io::stdout().lock();
    if !status.has_majority {
        writeln!(
            out,
            "NO MAJORITY of the voters is reachable: until they are back, no leader can be elected and nothing \
             can be changed (docs/RUNBOOKS.md#no-controller). Last state known to the node that responded:"
        )?;
    }
    writeln!(
        out,
        "cluster {}: {} nodes, {} topics, {} partitions",
        status.cluster_id,
        status.nodes.len(),
        status.topics,
        status.partitions
    )?;
    writeln!(
        out,
        "{:>5} {:<10} {:<11} {:>7} {:>9} {:>8}  address",
        "node", "state", "metadata", "leads", "replicas", "in sync"
    )?;
    for node in &status.nodes {
        let address = node.addresses.first().map_or("", |(_, address)| address);
        write_line!(
            out,
            "{:>5} {:<10} {:<11} {:>7} {:>9} {:>8}  {address}",
            node.id,
            status.state_of(node),
            quorum_role(status, node),
            node.leads,
            node.replicas,
            node.in_sync
        )?;
    }
    if let Some(tolerated) = &status.offline.tolerated_failures
        && status.nodes.len() > 1
    {
        let partitions = match &tolerated.partitions {
            Some((count, weakest)) => format!(", partition {weakest}: {count}"),
            None => String::new(),
        };
        write_line!(
            out,
            "the cluster tolerates {} more node failure(s) (metadata quorum: {}{partitions})",
            tolerated.total(),
            tolerated.voters
        )?;
    }
    for rule in &status.offline.commit_rules {
        write_line!(out, "{rule}")?;
    }
    for condition in &status.offline.conditions {
        write_line!(out, "{}", condition.message)?;
    }
    let attention = [
        ("without a leader", &status.without_leader),
        (
            "below their minimum of in-sync replicas",
            &status.below_minimum,
        ),
        ("with replicas that are behind", &status.behind),
        ("moving to other nodes", &status.moving),
    ];
    for (what, partitions) in attention {
        print_partitions(&mut out, what, partitions)?;
    }
    for node in status.nodes.iter().filter(|it| it.eligible_leader > 0) {
        writeln!(
            out,
            "node {} is down or lags, and is an eligible leader of {} partition(s)",
            node.id, node.eligible_leader
        )?;
    }
    let offline = &status.offline;
    for one in &offline.examples {
        write_line!(
            out,
            "{} is OFFLINE on node {}: {}",
            one.partition,
            one.node,
            one.reason
        )?;
    }
    for full in &offline.full_disks {
        write_line!(
            out,
            "the disk of node {} is FULL, and accepts no records: {} MiB are free in {}, of which {} MiB are \
             reserved for the server itself",
            full.node,
            full.free_bytes >> 20,
            full.dir,
            full.reserve_bytes >> 20
        )?;
    }
    let messages = [
        &offline.waiting_elections,
        &offline.wrong_clocks,
        &offline.damaged,
        &offline.disk_faults,
        &offline.paused_moves,
        &offline.missing_replicas,
    ];
    for reason in messages.into_iter().flatten() {
        write_line!(out, "{reason}")?;
    }
    if !offline.damaged.is_empty() || !offline.disk_faults.is_empty() {
        write_line!(
            out,
            "for storage faults, see docs/RUNBOOKS.md#a-disk-is-faulty"
        )?;
    }
    for node in &offline.silent {
        writeln!(out, "node {node} did not report its offline partitions")?;
    }
    if offline.count > offline.examples.len() {
        let more = offline.count - offline.examples.len();
        writeln!(out, "{more} more replica(s) are offline")?;
    }
    for warning in &offline.configuration_warnings {
        write_line!(out, "WARNING: {warning}")?;
    }
    let is_well = attention.iter().all(|(_, named)| named.count == 0)
        && offline.count == 0
        && offline.silent.is_empty()
        && offline.full_disks.is_empty()
        && offline.damaged.is_empty()
        && offline.wrong_clocks.is_empty()
        && offline.missing_replicas.is_empty()
        && offline.conditions.iter().all(|it| it.sign.is_none());
    if is_well && status.has_majority {
        writeln!(
            out,
            "all partitions have leaders, and all replicas are in sync"
        )?;
    }
    Ok(())
}

fn print_partitions(out: &mut impl Write, what: &str, partitions: &Named) -> io::Result<()> {
    if partitions.count == 0 {
        return Ok(());
    }
    let more = match partitions.count > partitions.examples.len() {
        true => ", …",
        false => "",
    };
    writeln!(
        out,
        "{} partition(s) {what}: {}{more}",
        partitions.count,
        partitions.examples.join(", ")
    )
}
