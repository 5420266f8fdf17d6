//! `dlog recover`: starts a new cluster with the data of a lost one. When the data folder is ready, it goes on as `dlog serve`.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Result, bail};
use clap::Args;
use dlog_backup::clusters;
use dlog_backup::recovered_metadata::is_recovered;
use dlog_backup::recovery::{Recovery, Request};
use dlog_backup::streams::{self, Streams};
use dlog_broker::BrokerConfig;
use dlog_broker::recover::{RecoveryFolder, is_cluster_lost};
use dlog_cli_common::connection;
use dlog_cli_common::text::Escaped;
use dlog_cli_common::times::shown;
use dlog_cli_common::units::shown_bytes;
use dlog_env::Env;
use dlog_metadata::configs::broker::{BrokerValues, RemoteValues};
use dlog_metadata::configs::resolve_broker;
use dlog_metadata::configs::topic::TopicValues;
use dlog_objects::{Location, Store};
use dlog_remote::PartitionCopy;
use dlog_remote::names::Names;
use uuid::Uuid;

use super::backup;
use super::remote::access::store_time_ms;
use super::serve::{self, ServeArgs};

/// Number of topics without copies that the plan names.
const MAX_NAMED: usize = 100;

/// Options of `dlog recover`.
#[derive(Args, Debug)]
pub struct RecoverArgs {
    /// The lost cluster's dlog.remote.url, or a backup copy's URL (preview for cloud stores).
    ///
    /// Set the endpoint and credentials with --dlog-remote-options. Amazon S3, Google Cloud Storage and Azure Blob
    /// Storage are in preview.
    #[arg(value_name = "URL")]
    store: String,
    /// Id of the lost cluster, if the object store contains several.
    #[arg(long = "cluster", value_name = "ID", allow_hyphen_values = true)]
    old_cluster: Option<String>,
    /// Recover this backup instead of the newest state.
    #[arg(long, value_name = "NAME", value_parser = backup::name)]
    backup: Option<String>,
    /// Wait for N nodes, and spread the partitions over them.
    #[arg(long, value_name = "N", default_value = "1", value_parser = clap::value_parser!(u16).range(1..))]
    nodes: u16,
    /// Serve a backup read-only, alongside the running cluster.
    ///
    /// The default is the newest backup. Producers are rejected, and nothing is written to object storage.
    #[arg(long, conflicts_with_all = ["old_cluster_is_gone", "accept_data_loss"])]
    read_only: bool,
    /// Disable retention permanently.
    ///
    /// Without this flag, retention by age resumes 24 hours after the restore. Sets retention.ms=-1 and retention.bytes=-1 on all topics.
    #[arg(long)]
    keep_records: bool,
    /// Confirm that all nodes of the old cluster are stopped.
    ///
    /// The recovery then continues even if the old cluster wrote to the object store within the last two minutes, or
    /// the object store is full or read-only. Stop the old nodes first.
    #[arg(long)]
    old_cluster_is_gone: bool,
    /// Continue even if partitions lack records. --yes does not imply this.
    #[arg(long)]
    accept_data_loss: bool,
    /// Recover only if no node has data; otherwise act as `dlog serve`.
    ///
    /// Checks this node and the nodes in --join. Use this flag on the first node in --join if a supervisor always
    /// starts it with the same command.
    #[arg(long)]
    if_lost: bool,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    serve: ServeArgs,
}

/// Runs `dlog recover`.
pub fn run(arguments: &RecoverArgs) -> Result<ExitCode> {
    let serving = arguments
        .serve
        .clone()
        .with_default(RemoteValues::dlog_remote_url.name, &arguments.store);
    let config = match Location::parse(&arguments.store, "")
        .map_err(anyhow::Error::from)
        .and_then(|_| Ok(serving.resolve()?))
    {
        Ok(resolved) => resolved.server.broker,
        Err(error) => {
            connection::print_error(&error);
            return Ok(ExitCode::from(serve::WRONG_USAGE));
        }
    };
    let prepared = connection::run(async {
        if !arguments.if_lost {
            prepare_folder(arguments, &config).await?;
            return Ok(ExitCode::SUCCESS);
        }
        // The first process of a container gets only the signals that it waits for.
        tokio::select! {
            prepared = prepare_if_lost(arguments, &config) => prepared.map(|()| ExitCode::SUCCESS),
            () = connection::stop_signal() => Ok(ExitCode::from(connection::INTERRUPTED)),
        }
    })?;
    match prepared == ExitCode::SUCCESS {
        true => serve::run(&serving),
        false => Ok(prepared),
    }
}

async fn prepare_if_lost(arguments: &RecoverArgs, config: &BrokerConfig) -> Result<()> {
    let mut reported = 0;
    let report = |missing: &[String]| {
        if std::mem::replace(&mut reported, missing.len()) != missing.len() {
            let missing = missing.join(", ");
            connection::note(&format!("waiting for nodes that may have data: {missing}"));
        }
    };
    if is_cluster_lost(&Env::real(), config, report).await? {
        return prepare_folder(arguments, config).await;
    }
    connection::note("the cluster has data, so nothing is recovered");
    Ok(())
}

async fn prepare_folder(arguments: &RecoverArgs, config: &BrokerConfig) -> Result<()> {
    if arguments.nodes > 1 && config.peer.is_none() {
        bail!(
            "other nodes must be able to join this one: give it a peer address with --peer, for example 0.0.0.0:9093"
        );
    }
    let (env, settings) = (Env::real(), BrokerValues::given(&config.settings).remote);
    let location = Location::parse(&arguments.store, &settings.dlog_remote_options)?;
    let folder = RecoveryFolder::open(&env, config)?;
    if is_resumed(arguments, &folder, &location, &config.data_dir)? {
        return Ok(());
    }
    if location.folder().is_none() {
        connection::note(&format!(
            "the endpoint of {} is {}",
            location.url(),
            location.endpoint()
        ));
    }
    let (store, begun) = (env.stores.open(&location), folder.begun());
    let id = arguments
        .old_cluster
        .as_deref()
        .or(begun.map(|begun| &*begun.old_cluster));
    let archive = clusters::choose(&store, id, shown).await?;
    let (now_ms, store_refuses_writes) = try_store(&store, arguments.read_only).await?;
    let request = Request {
        backup: arguments.backup.clone(),
        nodes: arguments.nodes,
        is_read_only: arguments.read_only,
        keeps_records: arguments.keep_records,
        old_cluster_is_gone: arguments.old_cluster_is_gone,
        store_refuses_writes,
        accepts_loss: arguments.accept_data_loss,
        earlier_attempt: begun.map(|begun| begun.new_cluster.clone()),
    };
    let recovery = Recovery::prepare(archive, request, now_ms).await?;
    let copies_to = settings.dlog_remote_url.as_deref().unwrap_or_default();
    let dir = &config.data_dir;
    eprint!("{}", describe(&recovery, arguments, config)?);
    if !arguments.read_only {
        let found = streams::find(recovery.archive(), &recovery.image, &recovery.partitions);
        eprint!("{}", describe_streams(&found.await?)?);
    }
    eprint!(
        "{}",
        describe_new_cluster(&recovery, arguments, dir, copies_to)?
    );
    recovery.check_loss()?;
    connection::confirm("Recover?", arguments.yes)?;
    let new_cluster = folder.found(recovery, now_ms).await?;
    connection::note(&format!(
        "the new cluster is {new_cluster}; `dlog remote status` shows the progress of its restore"
    ));
    Ok(())
}

/// Returns the time of the store in Unix ms, and whether the store refuses writes. Without a write, this machine's clock counts.
async fn try_store(store: &Store, is_drill: bool) -> Result<(i64, bool)> {
    if is_drill {
        return Ok((connection::now_ms(), false));
    }
    let failure = match store_time_ms(store).await {
        Ok(now_ms) => return Ok((now_ms, false)),
        Err(failure) => failure,
    };
    let name = Names::check(Uuid::new_v4());
    match store.create(&name, "check".into()).await {
        Err(error) if error.kind.is_refusal() => {
            connection::note(&error.to_string());
            Ok((connection::now_ms(), true))
        }
        Err(_) => Err(failure),
        Ok(_) => {
            // The failure of the check is the one to report.
            let _ = store.delete(&name).await;
            Err(failure)
        }
    }
}

/// Whether an earlier command has prepared the folder. Supervisors start the same command again after a crash.
fn is_resumed(
    arguments: &RecoverArgs,
    folder: &RecoveryFolder,
    location: &Location,
    dir: &Path,
) -> Result<bool> {
    let Some(begun) = folder.begun() else {
        return Ok(false);
    };
    let is_same = begun.url == location.url()
        && arguments
            .old_cluster
            .as_ref()
            .is_none_or(|id| *id == begun.old_cluster);
    let (dir, old) = (
        dir.display(),
        format!("{}/{}", begun.url, begun.old_cluster),
    );
    if !is_same {
        bail!(
            "{dir} belongs to the recovery of {old}: choose another, empty directory with --data-dir"
        );
    }
    if folder.is_founded() {
        connection::note(&format!(
            "{dir} has the recovery of {old} already: the server starts with that, whatever --backup, --nodes and --read-only say now"
        ));
    }
    Ok(folder.is_founded())
}

/// The part of the plan about the old cluster and its records.
fn describe(recovery: &Recovery, arguments: &RecoverArgs, config: &BrokerConfig) -> Result<String> {
    let (archive, mut text) = (recovery.archive(), String::new());
    let last_write = recovery
        .activity
        .last_write_ms
        .map(|ms| format!(", which last wrote at {}", shown(ms)));
    writeln!(
        text,
        "Old cluster:  {} in {}{}",
        archive.names.cluster(),
        archive.store.url(),
        last_write.unwrap_or_default()
    )?;
    let state = match (&recovery.backup, recovery.complete_until_ms) {
        (Some(backup), _) if backup.is_atomic => {
            format!("the backup {} of {}", backup.name, shown(backup.created_ms))
        }
        (Some(backup), _) => format!(
            "the backup {} of {}; it may contain partial transactions",
            backup.name,
            shown(backup.created_ms)
        ),
        (None, _) if recovery.lacking_partitions() > 0 => "the newest; it is INCOMPLETE".to_owned(),
        (None, Some(ms)) => format!(
            "the newest; its topics have all records up to {}, and may lack later ones",
            shown(ms)
        ),
        (None, None) => {
            "the newest; a node had not caught up, so its partitions may lack any record".to_owned()
        }
    };
    writeln!(text, "State:        {state}")?;
    let topics = || {
        recovery
            .image
            .topics()
            .filter(|topic| is_recovered(&topic.name))
    };
    let partitions: usize = topics().map(|topic| topic.partitions.len()).sum();
    let size = shown_bytes(
        recovery
            .partitions
            .iter()
            .map(PartitionCopy::size_bytes)
            .sum(),
    );
    writeln!(
        text,
        "Data:         {} topics, {partitions} partitions, {size}",
        topics().count()
    )?;
    if recovery.skipped_topics > 0 {
        writeln!(
            text,
            "Left out:     {} topics that were deleted before, or created later",
            recovery.skipped_topics
        )?;
    }
    if !arguments.keep_records {
        writeln!(
            text,
            "Retention:    {}",
            describe_retention(recovery, config)
        )?;
    }
    describe_doubts(recovery, &mut text)?;
    describe_lacks(recovery, config, &mut text)?;
    Ok(text)
}

fn describe_retention(recovery: &Recovery, config: &BrokerConfig) -> String {
    let setting = &RemoteValues::dlog_remote_restore_retention_pause_ms;
    let resolved = resolve_broker(setting, &recovery.image, None, &config.settings);
    let pause_ms: Option<i64> = resolved.value().and_then(|it| it.trim().parse().ok());
    match pause_ms.filter(|ms| *ms > 0) {
        Some(ms) => format!("{}; --keep-records disables it", retention_pause(ms)),
        None => format!(
            "deletes expired records at once, because {} is 0; --keep-records disables it",
            setting.name
        ),
    }
}

/// The end of the retention pause, for a restore that has not finished yet.
pub(super) fn retention_pause(pause_ms: i64) -> String {
    let pause = jiff::SignedDuration::from_millis(pause_ms);
    let earliest = shown(connection::now_ms().saturating_add(pause_ms));
    format!(
        "retention by age is suspended for {pause:#} after the restore, so at least until {earliest}"
    )
}

/// The part of the plan about the new cluster. `copies_to` is its `dlog.remote.url`.
fn describe_new_cluster(
    recovery: &Recovery,
    arguments: &RecoverArgs,
    dir: &Path,
    copies_to: &str,
) -> Result<String> {
    let (dir, nodes) = (dir.display(), arguments.nodes);
    let mut text = format!("New cluster:  begins in {dir}, and restores on {nodes} node(s)\n");
    let mut line = |line: &str| writeln!(text, "              {line}");
    if arguments.read_only {
        line("It refuses producers, and writes nothing to the object store.")?;
        return Ok(text);
    }
    let is_unmarked = recovery.request().store_refuses_writes;
    line(match recovery.activity.last_write_ms {
        _ if is_unmarked => {
            "It has a new id. The object store refuses writes, so nodes of the old cluster are NOT stopped, and a \
             second recovery is not refused."
        }
        Some(_) => "It has a new id. Nodes of the old cluster refuse clients within a minute.",
        None => {
            "It has a new id. Nodes of the old cluster do not read this object store, and would keep serving."
        }
    })?;
    line("The offsets of new records are 1,000,000,000 higher, so that no consumer skips them.")?;
    if is_unmarked && copies_to == arguments.store {
        line(
            "It has no uploads or backups until this object store accepts writes again: choose another one with \
             --dlog-remote-url.",
        )?;
    } else if !copies_to.is_empty() {
        line(&format!(
            "It uploads to {copies_to}: give that as dlog.remote.url to all nodes, and to later starts of this one."
        ))?;
    }
    Ok(text)
}

/// The part of the plan about state that applications have made of lost records.
fn describe_streams(streams: &Streams) -> Result<String> {
    let mut text = "Local state:  stop Kafka Streams applications and delete their state.dir: it has results of lost records\n".to_owned();
    for group in &streams.groups {
        writeln!(
            text,
            "              the group {} looks like one",
            Escaped(group)
        )?;
    }
    for topic in &streams.other_topics {
        writeln!(text, "              the topic {topic} may belong to one")?;
    }
    Ok(text)
}

fn describe_doubts(recovery: &Recovery, text: &mut String) -> std::fmt::Result {
    if !recovery.doubtful.is_empty() {
        let count = recovery.doubtful.len();
        writeln!(
            text,
            "Transactions: open ones are aborted. The last ones of these {count} ids may be committed in one partition and missing in another:"
        )?;
    }
    for transaction in &recovery.doubtful {
        writeln!(
            text,
            "              {} ({})",
            Escaped(&transaction.id),
            Escaped(transaction.topics.join(", "))
        )?;
    }
    Ok(())
}

fn describe_lacks(
    recovery: &Recovery,
    config: &BrokerConfig,
    text: &mut String,
) -> std::fmt::Result {
    if let Some(lack) = recovery.backup.as_ref().and_then(backup::lack) {
        writeln!(text, "INCOMPLETE:   {lack}")?;
    }
    let topics = recovery.image.topics();
    let (mut with_records, mut left_out) = (BTreeSet::new(), BTreeSet::new());
    for copy in &recovery.partitions {
        with_records.extend((!copy.pieces.is_empty()).then_some(copy.id.topic));
        left_out.extend(copy.is_left_out.then_some(copy.id.topic));
    }
    // The default of `dlog.remote.copy` may come from the old configuration.
    let node = BrokerValues::given(&config.settings).server.node_id;
    let left_out = topics.filter(|topic| {
        let values = TopicValues::resolve(
            Some(&topic.configs),
            &recovery.image,
            node,
            &config.settings,
        );
        left_out.contains(&topic.id)
            || !(values.dlog_remote_copy || with_records.contains(&topic.id))
    });
    for topic in left_out.take(MAX_NAMED) {
        let name = &topic.name;
        writeln!(
            text,
            "Empty:        {name}, which has dlog.remote.copy=false"
        )?;
    }
    if recovery.lacks_metadata {
        writeln!(
            text,
            "INCOMPLETE:   the object store has lost its metadata, so all partitions lack the records that came after the backup"
        )?;
    }
    let losses = recovery.losses.iter().map(ToString::to_string);
    list_partitions(text, ("INCOMPLETE:", "lack records, and end early"), losses)?;
    if let Some(name) = &recovery.backup_with_more {
        writeln!(
            text,
            "              The backup {name} had some of these records: `dlog backup verify {name}` shows whether it still has them."
        )?;
    }
    let damaged = recovery.damaged.iter().map(|(id, error)| {
        let topic = recovery.image.topic_by_id(id.topic);
        format!(
            "{}-{}: {error}",
            topic.map_or("", |topic| &topic.name),
            id.partition
        )
    });
    let cause =
        "will not serve until their objects are back, or dlog.remote.restore.skip.damaged is set";
    list_partitions(text, ("Damaged:", cause), damaged)
}

/// Writes the number of partitions with one problem, and a line for each. Without any it writes nothing.
fn list_partitions(
    text: &mut String,
    (label, problem): (&str, &str),
    mut lines: impl ExactSizeIterator<Item = String>,
) -> std::fmt::Result {
    if let count @ 1.. = lines.len() {
        writeln!(text, "{label:14}{count} partitions {problem}:")?;
    }
    lines.try_for_each(|line| writeln!(text, "              {line}"))
}
