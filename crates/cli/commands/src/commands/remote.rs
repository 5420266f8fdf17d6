//! `dlog remote`: the copies of a cluster in object storage.

pub(super) mod access;
mod mend;
mod status;

use std::io::{self, Write};
use std::process::ExitCode;

use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use dlog_backup::verify::{self, Depth, Verified};
use dlog_backup::{Archive, clusters};
use dlog_broker_backup_tasks::{StoreResult, StoreTask};
use dlog_cli_common::connection::{self, EXIT_CODES, RemoteArgs};
use dlog_cli_common::text::write_line;
use dlog_cli_common::units::shown_bytes;
use dlog_objects::{Checked, Severity};
use dlog_remote::TailEnd;
use serde_json::json;

use self::access::{PlaceArgs, Progress, check_here, in_cluster};

/// Options of `dlog remote`.
#[derive(Args, Debug)]
#[command(after_help = EXIT_CODES)]
pub struct StoreArgs {
    #[command(flatten)]
    remote: RemoteArgs,
    #[command(subcommand)]
    command: StoreCommand,
}

#[derive(Debug, Subcommand)]
enum StoreCommand {
    /// Test all operations on the object store, including conditional writes. Each node runs the test with its own
    /// credentials; with --url, this command runs it. Exits with 1 if an operation fails.
    Check(PlaceArgs),
    /// Show lag, sizes, requests and problems of each node, and the restores. Exit code 1 if there is a problem.
    Status,
    /// Read all uploaded data and backups, and compare them with their checksums, with each other and with the running
    /// cluster. Exit code 1 if an object is missing or damaged.
    Verify {
        #[command(flatten)]
        place: PlaceArgs,
        /// Compare only the names and sizes of segments.
        #[arg(long)]
        quick: bool,
    },
    /// Rebuild the manifests of a tiered topic's halted partitions, and look for lost segments. Exits with 1 if a
    /// partition fails or has lost records.
    Repair {
        #[command(flatten)]
        topic: mend::TopicArgs,
        /// Download and check all segments. By default, only those whose records are still on the disks are read.
        #[arg(long)]
        checksums: bool,
    },
    /// Discard the lost records of a tiered topic, so that consumers skip them. Given the id of a tiered topic that is
    /// missing from the metadata, discard that topic. Lists the offsets and asks for confirmation first.
    Forget {
        #[command(flatten)]
        topic: mend::TopicArgs,
        /// Discard the held segments instead, which are the uploaded segments that conflict with the log.
        #[arg(long)]
        held: bool,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
    /// Delete all uploaded data and backups of the cluster that --cluster names. It must have stopped.
    Delete {
        #[command(flatten)]
        place: PlaceArgs,
        /// Delete the data even if no cluster that was recovered from it has a complete backup in this object store.
        #[arg(long)]
        without_successor: bool,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
}

/// Runs `dlog remote`.
pub fn run(arguments: StoreArgs) -> Result<ExitCode> {
    let StoreArgs { remote, command } = arguments;
    connection::run(async move {
        match command {
            StoreCommand::Check(place) => check(&remote, &place).await,
            StoreCommand::Status => status::run(&remote).await,
            StoreCommand::Verify { place, quick } => {
                let archive = place.archive(&remote).await?;
                let (ends, progress) = (tail_ends(&remote, &place).await, Progress::new());
                let (now_ms, report) = (Some(connection::now_ms()), progress.report());
                let verified =
                    verify::cluster_at(&archive, &ends, now_ms, depth(quick), report).await;
                drop(progress);
                print_verified(&remote, &verified?, quick)
            }
            StoreCommand::Repair { topic, checksums } => {
                mend::repair(&remote, &topic, checksums).await
            }
            StoreCommand::Forget { topic, held, yes } => {
                mend::forget(&remote, &topic, held, yes).await
            }
            StoreCommand::Delete {
                place,
                without_successor,
                yes,
            } => delete(&remote, &place, !without_successor, yes).await,
        }
    })
}

/// The offsets that the store has confirmed to the running cluster, if the command is about that cluster.
async fn tail_ends(remote: &RemoteArgs, place: &PlaceArgs) -> Vec<TailEnd> {
    if !place.is_own() {
        return Vec::new();
    }
    let Ok(StoreResult::TailEnds(nodes)) = in_cluster(remote, StoreTask::TailEnds).await else {
        connection::note(
            "the cluster did not report its upload progress, so the loss of its newest uploads may go unnoticed",
        );
        return Vec::new();
    };
    for (node, _) in nodes.iter().filter(|(_, ends)| ends.is_none()) {
        connection::note(&format!(
            "node {node} is down or has an older release, so the loss of its newest uploads may go unnoticed"
        ));
    }
    nodes
        .into_iter()
        .filter_map(|(_, ends)| ends)
        .flatten()
        .collect()
}

pub(super) fn depth(is_quick: bool) -> Depth {
    if is_quick {
        Depth::Quick
    } else {
        Depth::Checksums
    }
}

pub(super) fn print_verified(
    remote: &RemoteArgs,
    verified: &Verified,
    is_quick: bool,
) -> Result<ExitCode> {
    let mut out = io::stdout().lock();
    if remote.json {
        connection::print_json(verified)?;
    } else {
        verified
            .problems
            .iter()
            .try_for_each(|problem| write_line!(out, "{problem}"))?;
        let result = match verified.problems.len() {
            0 if is_quick => "all are there; their records were not read".to_owned(),
            0 => "all are intact".to_owned(),
            count => {
                format!("{count} cannot be used; see docs/RUNBOOKS.md#damaged-copies")
            }
        };
        writeln!(
            out,
            "{} objects with {}: {result}",
            verified.objects,
            shown_bytes(verified.size_bytes)
        )?;
    }
    Ok(ExitCode::from(u8::from(!verified.problems.is_empty())))
}

async fn check(remote: &RemoteArgs, place: &PlaceArgs) -> Result<ExitCode> {
    let results = match place.given()? {
        Some(location) => vec![(
            None,
            Some(check_here(&dlog_objects::Stores::Real.open(&location)).await),
        )],
        None => match in_cluster(remote, StoreTask::Check).await? {
            StoreResult::Checked(nodes) => nodes
                .into_iter()
                .map(|(node, checked)| (Some(node), checked))
                .collect(),
            _ => bail!("unexpected response"),
        },
    };
    let silent = || {
        Checked::unusable(
            "answer",
            &"the node did not respond: it is down, or has an older release",
        )
    };
    let mut has_failed = false;
    for (node, checked) in results {
        let checked = checked.unwrap_or_else(silent);
        has_failed |= checked
            .worst()
            .is_some_and(|worst| worst.severity > Severity::Warning);
        match remote.json {
            true => connection::print_json(&json!({ "node": node, "findings": checked.findings }))?,
            false => print_checked(node, &checked)?,
        }
    }
    Ok(ExitCode::from(u8::from(has_failed)))
}

fn print_checked(node: Option<i32>, checked: &Checked) -> io::Result<()> {
    let (mut out, node) = (
        io::stdout().lock(),
        node.map(|node| format!("node {node}: "))
            .unwrap_or_default(),
    );
    let (passed, others): (Vec<_>, Vec<_>) = checked
        .findings
        .iter()
        .partition(|one| one.severity == Severity::Ok);
    if !passed.is_empty() {
        writeln!(
            out,
            "{node}ok: {}",
            passed
                .iter()
                .map(|one| &*one.step)
                .collect::<Vec<_>>()
                .join(", ")
        )?;
    }
    others.iter().try_for_each(|one| {
        let word = if one.severity == Severity::Warning {
            "warning"
        } else {
            "FAILED"
        };
        write_line!(out, "{node}{word}: {}: {}", one.step, one.problem)
    })
}

async fn delete(
    remote: &RemoteArgs,
    place: &PlaceArgs,
    needs_successor: bool,
    yes: bool,
) -> Result<ExitCode> {
    let Some(id) = &place.cluster else {
        bail!("specify the cluster whose uploaded data to delete with --cluster ID");
    };
    let (store, status) = place.store(remote).await?;
    if let Some(status) = status {
        if status.cluster_id == *id {
            bail!("{id} is the running cluster: stop it first, and give its store with --url");
        }
        if let Some(topic) = status
            .restoring
            .iter()
            .find(|topic| topic.source_cluster == *id)
        {
            bail!(
                "the topic {} is still being restored from {id}: wait until `dlog remote status` shows no restore",
                topic.name
            );
        }
    }
    let now_ms = access::store_time_ms(&store).await?;
    let archive = Archive::new(store, id)?;
    let objects = clusters::deletable(&archive, now_ms, needs_successor).await?;
    let (count, size) = (
        objects.len(),
        shown_bytes(objects.iter().map(|one| one.size_bytes).sum()),
    );
    let url = archive.store.url_of(id);
    connection::confirm(
        &format!("Delete {count} objects with {size} below {url}, with all backups there?"),
        yes,
    )?;
    clusters::delete(&archive, objects).await?;
    match remote.json {
        true => connection::print_json(&json!({ "cluster": id, "deleted_objects": count }))?,
        false => writeln!(
            io::stdout(),
            "deleted {count} objects with {size} below {url}"
        )?,
    }
    Ok(ExitCode::SUCCESS)
}
