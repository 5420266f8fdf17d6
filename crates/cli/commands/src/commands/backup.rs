//! `dlog backup`: consistent states of the whole cluster in object storage.

use std::io::{self, Write};
use std::process::ExitCode;

use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use dlog_backup::{Archive, BackupList, verify};
use dlog_broker_backup_tasks::{StoreResult, StoreTask};
use dlog_cli_common::connection::{self, EXIT_CODES, RemoteArgs};
use dlog_cli_common::times;
use dlog_cli_common::units::shown_bytes;
use dlog_objects::{Location, Stores};
use dlog_remote::{Backup, BackupKind, names};
use serde_json::{Value, json};

use super::remote::access::{PlaceArgs, Progress, in_cluster, print_table};
use super::remote::{depth, print_verified};

/// Options of `dlog backup`.
#[derive(Args, Debug)]
#[command(after_help = EXIT_CODES)]
pub struct BackupArgs {
    #[command(flatten)]
    remote: RemoteArgs,
    #[command(subcommand)]
    command: BackupCommand,
}

#[derive(Debug, Subcommand)]
enum BackupCommand {
    /// Create a backup, and wait until it is complete. The cluster keeps serving clients.
    Create {
        /// Backup name; by default the current time.
        #[arg(value_parser = name)]
        name: Option<String>,
    },
    /// List the backups, the oldest first.
    #[command(alias = "ls")]
    List(PlaceArgs),
    /// Read a backup, and compare it with its checksums. Exit code 1 if an object is missing or damaged.
    Verify {
        /// Backup name.
        #[arg(value_parser = name)]
        name: String,
        #[command(flatten)]
        place: PlaceArgs,
        /// Compare only the names and sizes of segments.
        #[arg(long)]
        quick: bool,
    },
    /// Delete a backup. Its records stay as long as the cluster or another backup needs them.
    Delete {
        /// Backup name.
        #[arg(value_parser = name)]
        name: String,
        #[command(flatten)]
        place: PlaceArgs,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
    /// Copy a backup with all its records to another object store, where it never expires. An interrupted copy can be
    /// repeated.
    Copy {
        /// Backup name.
        #[arg(value_parser = name)]
        name: String,
        /// URL of the destination object store. Amazon S3, Google Cloud Storage and Azure Blob Storage are in preview.
        #[arg(value_name = "URL")]
        to: String,
        /// Connection options for the destination, as in dlog.remote.options. By default, credentials come from the
        /// environment.
        #[arg(
            long,
            default_value = "",
            hide_default_value = true,
            value_name = "OPTIONS"
        )]
        to_options: String,
        #[command(flatten)]
        place: PlaceArgs,
    },
}

/// The name of a backup, for clap.
pub fn name(text: &str) -> Result<String, names::InvalidName> {
    names::check_part(text).map(|()| text.to_owned())
}

/// Runs `dlog backup`.
pub fn run(arguments: BackupArgs) -> Result<ExitCode> {
    let BackupArgs { remote, command } = arguments;
    connection::run(async move {
        match command {
            BackupCommand::Create { name } => {
                let is_named = name.is_some();
                let name = name.unwrap_or_else(|| {
                    jiff::Timestamp::now()
                        .strftime("%Y-%m-%dT%H%M%SZ")
                        .to_string()
                });
                let StoreResult::Created(backup) =
                    in_cluster(&remote, StoreTask::CreateBackup(name)).await?
                else {
                    bail!("unexpected response");
                };
                print_done(&remote, "created", &backup)?;
                if is_named && !remote.json {
                    connection::note(&format!(
                        "to keep it longer, copy it to another location: dlog backup copy {} URL",
                        backup.name
                    ));
                }
                return Ok(ExitCode::from(u8::from(backup.lacking_partitions > 0)));
            }
            BackupCommand::List(place) => print_list(&remote, &list(&remote, &place).await?)?,
            BackupCommand::Verify { name, place, quick } => {
                let (archive, progress) = (place.archive(&remote).await?, Progress::new());
                let verified =
                    verify::backup(&archive, &name, depth(quick), progress.report()).await;
                drop(progress);
                return print_verified(&remote, &verified?, quick);
            }
            BackupCommand::Delete { name, place, yes } => {
                delete(&remote, &place, &name, yes).await?;
            }
            BackupCommand::Copy {
                name,
                to,
                to_options,
                place,
            } => {
                let to = Stores::Real.open(&Location::parse(&to, &to_options)?);
                let (from, progress) = (place.archive(&remote).await?, Progress::new());
                let copied = from
                    .copy_backup(
                        &name,
                        &Archive {
                            store: to,
                            ..from.clone()
                        },
                        progress.report(),
                    )
                    .await;
                drop(progress);
                print_done(&remote, "copied", &copied?)?;
            }
        }
        Ok(ExitCode::SUCCESS)
    })
}

async fn list(remote: &RemoteArgs, place: &PlaceArgs) -> Result<BackupList> {
    if !place.is_own() {
        return Ok(place.archive(remote).await?.list_backups_as_kept().await?);
    }
    match in_cluster(remote, StoreTask::ListBackups).await? {
        StoreResult::Backups(list) => Ok(list),
        _ => bail!("unexpected response"),
    }
}

async fn delete(remote: &RemoteArgs, place: &PlaceArgs, name: &str, yes: bool) -> Result<()> {
    connection::confirm(&format!("Delete the backup {name}?"), yes)?;
    if place.is_own() {
        in_cluster(remote, StoreTask::DeleteBackup(name.to_owned())).await?;
    } else {
        place.archive(remote).await?.delete_backup(name).await?;
    }
    match remote.json {
        true => connection::print_json(&json!({ "name": name, "result": "deleted" })),
        false => Ok(writeln!(io::stdout(), "deleted {name}")?),
    }
}

fn as_json(backup: &Backup) -> Value {
    let Backup {
        name,
        kind,
        created_ms,
        expires_ms,
        is_atomic,
        lacking_partitions,
        borrows,
        topics,
        size_bytes,
        ..
    } = backup;
    json!({
        "name": name, "kind": kind, "created_ms": created_ms, "expires_ms": expires_ms,
        "is_atomic": is_atomic, "lacking_partitions": lacking_partitions, "borrows": borrows,
        "topics": topics, "size_bytes": size_bytes,
    })
}

/// A sentence about the records that a backup lacks or borrows, if there are any.
pub(super) fn lack(backup: &Backup) -> Option<String> {
    let (name, count) = (&backup.name, backup.lacking_partitions);
    (count > 0).then(|| format!(
        "the backup {name} lacks records of {count} partitions: they had no leader, or `dlog backup verify \
         {name}` lists their lost objects"
    )).or_else(|| backup.borrows.then(|| format!("the backup {name} needs segments of the cluster that this one was recovered from")))
}

fn print_done(remote: &RemoteArgs, what: &str, backup: &Backup) -> Result<()> {
    lack(backup).inspect(|lack| connection::note(lack));
    if !backup.is_atomic {
        connection::note(
            "the backup is not atomic, because a partition had no leader or leaders changed: it may contain \
             partial transactions",
        );
    }
    if remote.json {
        return connection::print_json(&as_json(backup));
    }
    let until = backup
        .expires_ms
        .map(|ms| format!(", kept until {}", times::shown(ms)))
        .unwrap_or_default();
    Ok(writeln!(
        io::stdout(),
        "{what} {}: {} topics, {}{until}",
        backup.name,
        backup.topics,
        shown_bytes(backup.size_bytes)
    )?)
}

fn print_list(remote: &RemoteArgs, list: &BackupList) -> Result<()> {
    for (name, reason) in &list.unusable {
        connection::note(&format!("the backup {name} cannot be used: {reason}"));
    }
    let lacks = list.backups.iter().filter_map(lack);
    lacks.for_each(|lack| connection::note(&lack));
    if remote.json {
        return list
            .backups
            .iter()
            .try_for_each(|backup| connection::print_json(&as_json(backup)));
    }
    if list.backups.is_empty() {
        connection::note("there is no backup yet: `dlog backup create` creates one");
        return Ok(());
    }
    let rows = list.backups.iter().map(|backup| {
        let kind = match backup.kind {
            BackupKind::Automatic => "automatic",
            BackupKind::Manual => "manual",
            BackupKind::Copy | BackupKind::Plan => "copy",
        };
        let expires = backup
            .expires_ms
            .map_or_else(|| "never".to_owned(), times::shown);
        let atomic = if backup.is_atomic { "yes" } else { "no" };
        let (topics, size) = (backup.topics.to_string(), shown_bytes(backup.size_bytes));
        [
            backup.name.clone(),
            kind.to_owned(),
            times::shown(backup.created_ms),
            expires,
            topics,
            size,
            atomic.to_owned(),
        ]
    });
    let titles = [
        "name", "kind", "state of", "expires", "topics", "size", "atomic",
    ]
    .map(str::to_owned);
    Ok(print_table(
        &[titles].into_iter().chain(rows).collect::<Vec<_>>(),
    )?)
}
