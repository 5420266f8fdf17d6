//! `dlog topic restore`: creates a topic from its copies in object storage.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::Args;
use dlog_backup::topic::Source;
use dlog_broker_backup_tasks::compat::{FurtherStoreResult, FurtherStoreTask};
use dlog_broker_backup_tasks::{RestoreRequest, Restoring, StoreResult, StoreTask};
use dlog_cli_common::connection::{self, RemoteArgs};
use dlog_cli_common::text::write_line;
use dlog_cli_common::times;
use dlog_cli_common::units::shown_bytes;
use dlog_client::{Client, ClientError};
use kafka_protocol::ResponseError;
use serde_json::json;
use uuid::Uuid;

use crate::commands::remote::access::{self, Progress};
use crate::commands::{backup, recover};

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
    #[arg(long, conflicts_with_all = ["backup", "lost", "id"])]
    deleted: bool,
    /// The name of the new topic; by default the old one, which must be free.
    #[arg(long = "as", value_name = "NAME")]
    new_name: Option<String>,
    /// End each partition before its first batch with a later timestamp: 2026-12-17T06:00:00Z, -2h for two hours ago,
    /// or @ followed by Unix ms.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = times::time_ms)]
    until: Option<i64>,
    /// A setting of the new topic, such as retention.ms=-1 to keep old records permanently. Repeatable.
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
    let new_id = Uuid::new_v4();
    let StoreResult::Restoring(begun) =
        access::work_as(&client, new_id, StoreTask::RestoreTopic(request)).await?
    else {
        bail!("unexpected response");
    };
    note_doubts(&begun);
    let finished = if no_wait {
        None
    } else {
        Some(wait(&client, &new_name, new_id, begun.size_bytes).await?)
    };
    let may_have_skipped = match &finished {
        Some(finished) => finished.may_have_skipped,
        None => access::status(&client).await?.skips_damage,
    };
    if may_have_skipped {
        connection::note(
            "the restore may be incomplete, because dlog.remote.restore.skip.damaged is set: the event \
             records_may_be_missing lists any skipped records",
        );
    }
    let result = if no_wait { "restoring" } else { "restored" };
    let is_complete = begun.is_complete() && !may_have_skipped;
    let code = ExitCode::from(u8::from(!is_complete));
    let resumes_ms = finished.and_then(|it| it.retention_resumes_ms);
    if remote.json {
        connection::print_json(&json!({
            "topic": new_name, "result": result, "size_bytes": begun.size_bytes, "is_complete": is_complete,
            "retention_pause_ms": begun.retention_pause_ms, "retention_resumes_ms": resumes_ms,
        }))?;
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
    if let Some(resumes_ms) = resumes_ms {
        let until = times::shown(resumes_ms);
        writeln!(
            io::stdout(),
            "retention by age is suspended until {until}; raise retention.ms to keep older records"
        )?;
    } else if let Some(pause_ms) = begun.retention_pause_ms.filter(|_| no_wait) {
        writeln!(io::stdout(), "{}", recover::retention_pause(pause_ms))?;
    }
    Ok(code)
}

/// Explains why a restore is not proven complete.
fn note_doubts(begun: &Restoring) {
    let unproven = if begun.is_of_deleted {
        "may be incomplete, because their last leaders have not finished uploading them. If such a node is down, \
         start it and restore again"
    } else {
        "may be incomplete, because their leaders have not confirmed their offsets: see `dlog remote status`"
    };
    for (partitions, problem) in [
        (
            &begun.without_manifests,
            "stay empty, because their manifests are missing: --backup NAME may have their records",
        ),
        (
            &begun.with_gaps,
            "lack records: `dlog remote verify` or `dlog backup list` reports the cause",
        ),
        (&begun.unproven, unproven),
    ] {
        if !partitions.is_empty() {
            connection::note(&format!("the partitions {partitions:?} {problem}"));
        }
    }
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

/// A restore that has finished.
struct Finished {
    /// Whether the cluster was allowed to skip damaged objects.
    may_have_skipped: bool,
    /// The end of the retention pause, in Unix ms.
    retention_resumes_ms: Option<i64>,
}

/// Waits until all partitions serve. The cluster repeats what fails, so problems are shown once and end nothing.
async fn wait(client: &Client, topic: &str, id: Uuid, size_bytes: u64) -> Result<Finished> {
    let (progress, mut shown) = (Progress::new(), BTreeSet::new());
    let (mut has_answered, mut may_have_skipped) = (true, false);
    let status = loop {
        let status = access::status(client).await;
        may_have_skipped |= status.as_ref().is_ok_and(|it| it.skips_damage);
        match status {
            Ok(status) if status.restoring.iter().all(|one| one.name != topic) => break status,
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
    };
    // A deletion also ends a restore, and a client may have created the topic again.
    let is_there = match client.refresh(topic, false).await {
        Err(error) if error.response_error() == Some(ResponseError::UnknownTopicOrPartition) => {
            false
        }
        found => found?.id == id,
    };
    if !is_there {
        bail!("the restore is incomplete, because the topic {topic} was deleted meanwhile");
    }
    let paused = status.paused_retention.iter().find(|it| it.name == topic);
    Ok(Finished {
        may_have_skipped,
        retention_resumes_ms: paused.map(|it| it.resumes_ms),
    })
}
