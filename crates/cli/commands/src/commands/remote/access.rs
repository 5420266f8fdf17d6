//! How commands reach a store: through the nodes of the cluster, or directly with the keys of this process.

use std::sync::Arc;

use anyhow::{Context, Result, anyhow, bail};
use bytes::Bytes;
use clap::Args;
use dlog_backup::{Archive, clusters};
use dlog_broker_backup_tasks::compat::{FurtherStoreResult, FurtherStoreTask};
use dlog_broker_backup_tasks::{CopiesStatus, StoreResult, StoreTask};
use dlog_broker_context::compat::{FurtherQuestion, FurtherReply};
use dlog_broker_context::operator_messages::{Question, Reply};
use dlog_cli_common::connection::{RemoteArgs, now_ms};
use dlog_cli_common::operator::{reply_in, send};
use dlog_cli_common::text::write_line;
use dlog_cli_common::times;
use dlog_client::Client;
use dlog_objects::{Checked, Location, Severity, Store, Stores};
use dlog_remote::names::Names;
use dlog_storage::Clock;
use indicatif::{ProgressBar, ProgressStyle};
use uuid::Uuid;

/// The store of a command, and the cluster in it.
#[derive(Args, Debug)]
pub struct PlaceArgs {
    /// URL of the object store, as in dlog.remote.url; by default the one that the running cluster uses. With this
    /// flag, no running cluster is needed. Amazon S3, Google Cloud Storage and Azure Blob Storage are in preview.
    #[arg(long, alias = "dlog-remote-url", value_name = "URL")]
    url: Option<String>,
    /// Connection options for the object store, as in dlog.remote.options, such as
    /// endpoint=http://HOST:PORT,credentials=/PATH. Without credentials, keys come from the environment.
    #[arg(
        long,
        alias = "dlog-remote-options",
        env = "DLOG_DLOG_REMOTE_OPTIONS",
        hide_env_values = true
    )]
    pub options: Option<String>,
    /// The id of the cluster, if the object store contains several.
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    pub cluster: Option<String>,
}

impl PlaceArgs {
    /// The store of `--url`.
    pub fn given(&self) -> Result<Option<Location>> {
        let parse = |url| Location::parse(url, self.options.as_deref().unwrap_or_default());
        Ok(self.url.as_deref().map(parse).transpose()?)
    }

    /// Whether the command is about the running cluster, so that its nodes can do the work.
    pub fn is_own(&self) -> bool {
        self.url.is_none() && self.cluster.is_none()
    }

    /// The store of `--url`, or else that of the running cluster with its state.
    pub async fn store(&self, remote: &RemoteArgs) -> Result<(Store, Option<CopiesStatus>)> {
        if let Some(location) = self.given()? {
            return Ok((Stores::Real.open(&location), None));
        }
        let status = status(&connect(remote).await?).await?;
        let mut nodes = status.nodes.iter().filter_map(|(_, node)| node.as_ref());
        let found = nodes.find_map(|node| Some((node.url.as_ref()?, &node.options)));
        let (url, options) = found.context("the cluster has no object store: set dlog.remote.url on its nodes, or specify one with --url")?;
        let location = Location::parse(url, self.options.as_ref().unwrap_or(options))?;
        Ok((Stores::Real.open(&location), Some(status)))
    }

    /// The objects of the cluster that the command is about.
    pub async fn archive(&self, remote: &RemoteArgs) -> Result<Archive> {
        match self.store(remote).await? {
            (store, Some(status)) if self.cluster.is_none() => {
                Ok(Archive::new(store, &status.cluster_id)?)
            }
            (store, _) => {
                Ok(clusters::choose(&store, self.cluster.as_deref(), times::shown).await?)
            }
        }
    }
}

async fn connect(remote: &RemoteArgs) -> Result<Client> {
    remote
        .connect()
        .await
        .context("this command needs the running cluster, or its store as --url URL")
}

/// Has the cluster do a task, and waits for its result.
pub async fn in_cluster(remote: &RemoteArgs, task: StoreTask) -> Result<StoreResult> {
    let client = match task {
        StoreTask::Status
        | StoreTask::TailEnds
        | StoreTask::Sizes(_)
        | StoreTask::Mend(_)
        | StoreTask::UnknownTopic(..)
        | StoreTask::CreateBackup(_)
        | StoreTask::RestoreTopic(_) => remote.connect().await?,
        StoreTask::Check | StoreTask::ListBackups | StoreTask::DeleteBackup(_) => {
            connect(remote).await?
        }
    };
    work(&client, task).await
}

/// As [`in_cluster`]. If the asked node fails, the next one does the task again, which changes nothing more.
pub async fn work(client: &Client, task: StoreTask) -> Result<StoreResult> {
    work_as(client, Uuid::new_v4(), task).await
}

/// As [`work`], with a new random id for the task. A restored topic gets this id.
pub async fn work_as(client: &Client, id: Uuid, task: StoreTask) -> Result<StoreResult> {
    let question = Question::Store { id, task };
    match reply_in(&last_answer(client, &question).await?)? {
        Reply::Store(result) => Ok(*result),
        _ => bail!("unexpected response"),
    }
}

/// As [`work`].
pub async fn work_further(client: &Client, task: FurtherStoreTask) -> Result<FurtherStoreResult> {
    let id = Uuid::new_v4();
    let answer = last_answer(client, &FurtherQuestion::Store { id, task }).await?;
    if let Ok(FurtherReply::Store(result)) = serde_json::from_slice(&answer) {
        return Ok(result);
    }
    reply_in(&answer)?;
    bail!("unexpected response")
}

/// Repeats a request while its task runs.
async fn last_answer(client: &Client, question: &impl serde::Serialize) -> Result<Bytes> {
    let (mut has_begun, mut may_repeat) = (false, true);
    loop {
        match send(client, question)
            .await
            .map_err(anyhow::Error::downcast::<dlog_client::ClientError>)
        {
            Ok(answer) => match serde_json::from_slice(&answer) {
                Ok(Reply::GoesOn) => (has_begun, may_repeat) = (true, true),
                _ => return Ok(answer),
            },
            Err(Ok(_)) if may_repeat => may_repeat = false,
            Err(Ok(error)) if has_begun => {
                return Err(error).context("the node became unreachable during the task: see `dlog backup list` and `dlog remote status`, \
                 and ask another node");
            }
            Err(Ok(error)) => {
                return Err(error).context("the node has failed, or is too old for this command");
            }
            Err(Err(error)) => return Err(error),
        }
    }
}

/// The state of the copies of the running cluster.
pub async fn status(client: &Client) -> Result<CopiesStatus> {
    match work(client, StoreTask::Status).await? {
        StoreResult::Status(status) => Ok(status),
        _ => Err(anyhow!("unexpected response")),
    }
}

/// Tries the operations of a store from this process.
pub async fn check_here(store: &Store) -> Checked {
    let clock: Clock = Arc::new(now_ms);
    dlog_objects::check(store, &Names::check(Uuid::new_v4()), &clock).await
}

/// The time by the clock of a store that can be used, in Unix ms.
pub async fn store_time_ms(store: &Store) -> Result<i64> {
    let checked = check_here(store).await;
    match checked
        .worst()
        .filter(|worst| worst.severity == Severity::Unusable)
    {
        Some(worst) => bail!("{}", worst.problem),
        None => Ok(now_ms() + checked.store_ahead_ms),
    }
}

/// A bar for bytes, on a terminal. Dropping it removes the bar.
pub struct Progress(ProgressBar);

impl Progress {
    pub fn new() -> Self {
        let style = ProgressStyle::with_template(
            "{wide_bar} {bytes}/{total_bytes}, {bytes_per_sec}, {eta}",
        );
        Self(ProgressBar::new(0).with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar())))
    }

    /// Takes the bytes that are done, and all bytes.
    pub fn report(&self) -> impl Fn(u64, u64) {
        |done, total| {
            self.0.set_length(total);
            self.0.set_position(done);
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.0.finish_and_clear();
    }
}

/// Prints rows as columns. The first row has the titles.
pub fn print_table<const N: usize>(rows: &[[String; N]]) -> std::io::Result<()> {
    use std::io::Write;
    let widths: [usize; N] = std::array::from_fn(|at| {
        rows.iter()
            .map(|row| row[at].chars().count())
            .max()
            .unwrap_or(0)
    });
    let mut out = std::io::stdout().lock();
    rows.iter().try_for_each(|row| {
        let cells = row
            .iter()
            .zip(widths)
            .map(|(cell, width)| format!("{cell:width$}"));
        write_line!(out, "{}", cells.collect::<Vec<_>>().join("  ").trim_end())
    })
}
