//! `dlog topic restore`: creates a topic from its copies in object storage.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::Args;
use dlog_backup::topic::Source;
use dlog_broker_backup_tasks::compat::{FurtherStoreResult, FurtherStoreTask};
use dlog_broker_backup_tasks::{RestoreRequest, StoreResult, StoreTask};
use dlog_cli_common::connection::{self, RemoteArgs};
use dlog_cli_common::text::write_line;
use dlog_cli_common::times;
use dlog_cli_common::units::shown_bytes;
use dlog_client::{Client, ClientError};
use serde_json::json;
use uuid::Uuid;

use crate::commands::backup;
use crate::commands::remote::access::{self, Progress};

/// Time between two looks at the progress.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Options of `dlog topic restore`.
#[derive(Args, Debug)]
pub(super) struct RestoreArgs {
    /// The original name of the topic. Unless --backup or --lost is given, a deleted topic with this name takes
    /// precedence over an existing one. With --until, the existing topic takes precedence.
    #[arg(required_unless_present = "list")]
    name: Option<String>,
    /// List the deleted topics of this name, or all, with their ids, sizes and times. Restores nothing.
    #[arg(long, conflicts_with_all = ["id", "backup", "lost", "new_name", "until", "configs", "no_wait"])]
    list: bool,
    /// Restore the topic of this name that had this id. It is required if several were deleted.
    #[arg(long, conflicts_with_all = ["backup", "lost"])]
    id: Option<Uuid>,
    /// Restore the state in this backup.
    #[arg(long, value_name = "NAME", value_parser = backup::name)]
    backup: Option<String>,
    /// Restore records that were uploaded and then lost through an unclean election or a disk failure. Requires --as.
    #[arg(long, conflicts_with = "backup", requires = "new_name")]
    lost: bool,
    /// Restore the deleted topic of this name, and never the existing one.
    #[arg(long, conflicts_with_all = ["backup", "lost"])]
    deleted: bool,
    /// The name of the new topic; by default the old one, which must be free.
    #[arg(long = "as", value_name = "NAME")]
    new_name: Option<String>,
    /// End each partition before its first batch with a later timestamp: 2026-12-17T06:00:00Z, -2h for two hours ago,
    /// or @ followed by Unix ms.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = times::time_ms)]
    until: Option<i64>,
    /// A setting of the new topic, such as retention.ms=-1 to keep records that are older than its retention. Repeatable.
    #[arg(short, long = "config", value_name = "NAME=VALUE", value_parser = connection::setting)]
    configs: Vec<(String, String)>,
    /// Return when the restore has begun. `dlog remote status` shows its progress.
    #[arg(long)]
    no_wait: bool,
}

pub(super) async fn run(remote: &RemoteArgs, arguments: RestoreArgs) -> Result<ExitCode> {
    let RestoreArgs {
        name,
        list,
        id,
        backup,
        lost,
        deleted,
        new_name,
        until,
        configs,
        no_wait,
    } = arguments;
    let name = match name {
        Some(name) if !list => name,
        name => return list_deleted(remote, name).await.map(|()| ExitCode::SUCCESS),
    };
    let new_name = new_name.unwrap_or_else(|| name.clone());
    let source = match backup.map(Source::Backup).or(id.map(Source::Id)) {
        Some(source) => source,
        None if lost => Source::Lost,
        None if deleted => Source::Deleted,
        None if until.is_some() => Source::Existing,
        None => Source::Newest,
    };
    let request = RestoreRequest {
        topic: name.clone(),
        source: source.clone(),
        new_name: new_name.clone(),
        until_ms: until,
        configs,
    };
    let client = remote.connect().await?;
    let StoreResult::Restoring(begun) =
        access::work(&client, StoreTask::RestoreTopic(request)).await?
    else {
        bail!("unexpected response");
    };
    if !begun.without_manifests.is_empty() {
        let partitions = &begun.without_manifests;
        connection::note(&format!(
            "the partitions {partitions:?} stay empty, because their manifests are missing: --backup NAME may have their records"
        ));
    }
    if !begun.with_gaps.is_empty() {
        let partitions = &begun.with_gaps;
        connection::note(&format!(
            "the partitions {partitions:?} lack records: `dlog remote verify` or `dlog backup list` reports the cause"
        ));
    }
    if !no_wait {
        wait(&client, &new_name, begun.size_bytes).await?;
    }
    let result = if no_wait { "restoring" } else { "restored" };
    let lacks_records = !(begun.without_manifests.is_empty() && begun.with_gaps.is_empty());
    let code = ExitCode::from(u8::from(lacks_records));
    if remote.json {
        connection::print_json(
            &json!({ "topic": new_name, "result": result, "size_bytes": begun.size_bytes }),
        )?;
        return Ok(code);
    }
    let from = match source {
        Source::Backup(backup) => format!("{name} in the backup {backup}"),
        Source::Lost => format!("the lost records of {name}"),
        _ if begun.is_of_deleted => format!("the deleted topic {name}"),
        Source::Newest | Source::Deleted | Source::Existing | Source::Id(_) => {
            format!("the uploaded data of {name}")
        }
    };
    // The size is that of all records, and says nothing about those before a time.
    let extent = until.map_or_else(
        || shown_bytes(begun.size_bytes),
        |ms| format!("up to {}", times::shown(ms)),
    );
    write_line!(io::stdout(), "{result} {new_name} from {from} ({extent})")?;
    Ok(code)
}

async fn list_deleted(remote: &RemoteArgs, name: Option<String>) -> Result<()> {
    let of_name = name
        .as_ref()
        .map_or_else(String::new, |name| format!(" named {name}"));
    let client = remote.connect().await?;
    let FurtherStoreResult::DeletedTopics(topics) =
        access::work_further(&client, FurtherStoreTask::DeletedTopics(name)).await?
    else {
        bail!("unexpected response");
    };
    if remote.json {
        return topics.iter().try_for_each(connection::print_json);
    }
    if topics.is_empty() {
        connection::note(&format!(
            "no deleted topic{of_name} was found in object storage"
        ));
        return Ok(());
    }
    let mut rows = vec![["name", "id", "partitions", "size", "last copied"].map(str::to_owned)];
    rows.extend(topics.into_iter().map(|it| {
        let (size, time) = (shown_bytes(it.size_bytes), times::shown(it.last_copied_ms));
        [
            it.name,
            it.id.to_string(),
            it.partitions.to_string(),
            size,
            time,
        ]
    }));
    Ok(access::print_table(&rows)?)
}

/// Waits until all partitions serve. The cluster repeats what fails, so problems are shown once and end nothing.
async fn wait(client: &Client, topic: &str, size_bytes: u64) -> Result<()> {
    let (progress, mut shown) = (Progress::new(), BTreeSet::new());
    let mut has_answered = true;
    loop {
        match access::status(client).await {
            Ok(status) if status.restoring.iter().all(|one| one.name != topic) => break,
            Ok(status) => {
                let nodes = status
                    .nodes
                    .iter()
                    .filter_map(|(_, copies)| copies.as_ref());
                progress.report()(
                    nodes.clone().map(|node| node.restored_bytes).sum(),
                    size_bytes,
                );
                let problems = nodes
                    .flat_map(|node| &node.problems)
                    .filter(|problem| problem.starts_with(topic));
                problems
                    .filter(|problem| shown.insert((*problem).clone()))
                    .for_each(|problem| connection::note(problem));
                has_answered = true;
            }
            // The next request goes to another node.
            Err(error) if has_answered && error.is::<ClientError>() => has_answered = false,
            Err(error) => {
                return Err(error.context(
                    "the restore continues, and `dlog remote status` shows its progress",
                ));
            }
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
    // This fails if the restore has ended because the topic was deleted.
    client.refresh(topic, false).await?;
    Ok(())
}
