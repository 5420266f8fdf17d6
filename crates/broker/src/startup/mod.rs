//! The start of a server, from the data directory to the first client.
//!
//! 1. Lock the data directory, read the identity of the node, and replay the journal. A node with an empty directory founds a
//!    cluster or joins one.
//! 2. Detect a directory that was restored from a backup, and do not use its votes (`rejoin`).
//! 3. Take part in the metadata quorum and register. Partitions that this node led before get another leader, or this
//!    node again in a leader epoch that began after the registration.
//! 4. With metadata that is at least as new as the registration, tidy the directories and recover the logs.
//! 5. Tell the cluster that the node serves. From then on it may lead.

mod admin_file;
mod cluster_entry;
mod damaged_metadata;
mod data_directory;
mod empty_directory;
pub(crate) mod journal;
pub(crate) mod peer_port;
pub(crate) mod recovery_file;
mod registration;
mod rejoin;
mod renewal;
mod running;
pub(crate) mod security;
mod waiting;

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, mpsc};

use arc_swap::ArcSwap;
use dlog_broker_cluster::bootstrap::{self, OwnHosts};
use dlog_broker_cluster::locate::{self, Relocations};
use dlog_broker_cluster::outdated::{KnownEnds, Outdated, Split, Starting};
use dlog_broker_cluster::{Cluster, Command, Links, RaftTransport, Registration, voting, watchdog};
use dlog_broker_context::BrokerState;
use dlog_broker_context::access::{Denials, Passwords, Quotas, Tokens};
use dlog_broker_context::connection::clients::Clients;
use dlog_broker_context::connection::counts::ConnectionCounts;
use dlog_broker_context::lag::snapshot::Lag;
use dlog_broker_context::view_state::View;
use dlog_broker_coordinators::CoordinatorState;
use dlog_broker_hosting::compaction::Cleaners;
use dlog_broker_hosting::maintenance::{self, Upkeep};
use dlog_broker_hosting::reads::follower_sessions::FollowerSessions;
use dlog_broker_hosting::reads::session::FetchSessions;
use dlog_broker_hosting::{HostState, keys, reconcile, repair, replication};
use dlog_broker_monitoring::{lag, view};
use dlog_broker_node::config::{BrokerConfig, ListenerConfig, PEER_LISTENER};
use dlog_broker_node::disk_faults::Cause;
use dlog_broker_node::error::{BrokerError, Result};
use dlog_broker_node::identity::Identity;
use dlog_broker_node::partitions::{FlushedPartitions, TopicToOpen, directories};
use dlog_broker_node::settings::Settings;
use dlog_broker_records::net::listener::BoundListener;
use dlog_controller::elections::LostData;
use dlog_controller::{Controller, ENTRIES_PER_SNAPSHOT, Start};
use dlog_env::Env;
use dlog_env::task::{boxed, run_blocking};
use dlog_metadata::configs::StaticConfigs;
use dlog_metadata::configs::broker::{self, BrokerValues};
use dlog_metadata::record::BrokerLife;
use dlog_metadata::{Endpoint, MetadataImage, TopicImage, before_raft};
use dlog_storage::LogEnv;
use dlog_storage::disk::{self, DirLock};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub(crate) use admin_file::{create_first_user, password_change};
use data_directory::Owner;
pub(crate) use data_directory::{Folder, found_cluster, has_served};
use peer_port::PeerPort;
use rejoin::{History, Returned, Returning};
pub(crate) use rejoin::{finish as finish_rejoining, newer as newer_metadata};
use renewal::Renewal;

/// The background threads of an open server.
pub(crate) type BackgroundThreads = (Upkeep, Cleaners);

fn io(operation: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> BrokerError {
    let path = path.to_path_buf();
    move |source| BrokerError::Io {
        operation,
        path,
        source,
    }
}

/// Runs a part of the start that waits for the disk.
pub(crate) async fn blocking<T: Send + 'static>(
    env: &Env,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let done = run_blocking(&env.threads, work).await;
    done.map_err(|error| io("open", Path::new("the data directory"))(std::io::Error::other(error)))?
}

/// The peer port with the tasks that it starts.
pub(crate) struct Peers {
    pub(crate) listener: Option<BoundListener>,
    pub(crate) tasks: TaskTracker,
    pub(crate) stop: CancellationToken,
}

/// Enters the cluster: founds or joins it if the folder is empty, takes part in its metadata quorum, and registers.
/// Returns when this node has metadata that are at least as new as its registration. `None` if the quorum has continued
/// without this data folder while the node waited: the next attempt detects that before Raft starts, and joins again.
pub(crate) async fn enter(
    folder: Folder,
    peers: Peers,
    mut endpoints: Vec<Endpoint>,
) -> Result<Option<Entered>> {
    let Folder { process, logs, .. } = &folder;
    let (dir, settings) = (&folder.config.data_dir, &folder.config.settings);
    let raft = dir.join(dlog_controller::FOLDER);
    let (directory_id, known) = match &folder.owner {
        Owner::Member(identity, _) => (identity.directory_id, Some(identity.clone())),
        Owner::Unclaimed => (cluster_entry::new_directory_id(&folder), None),
    };
    let has_peers = peers.listener.is_some();
    let mut history = match has_peers {
        true => History::read(&folder).await?,
        false => History::default(),
    };
    // Other nodes must not compare their metadata with a substitute, or they would take themselves for the only sound voter.
    let comparable = if history.damage.is_none() {
        history.stored.clone()
    } else {
        None
    };
    let port = PeerPort::new(directory_id, known, comparable);
    port.note_runs(&history.runs);
    let mut peer = peers
        .listener
        .as_ref()
        .map(|bound| (*bound.endpoint).clone());
    if let Some(listener) = peers.listener {
        let accepting = port.clone();
        let tasks = peers.tasks.clone();
        peers
            .tasks
            .spawn(boxed(accepting.accept(listener, tasks, peers.stop.clone())));
    }
    let links = Arc::new(Links::new(process.net.clone()));
    let (mut identity, mut start) = match &folder.owner {
        Owner::Member(identity, start) => (identity.clone(), *start),
        Owner::Unclaimed => {
            cluster_entry::enter_first(&folder, &links, directory_id, peer.as_mut()).await?
        }
    };
    let hosts = match &folder.owner {
        Owner::Member(..) => cluster_entry::find_own_hosts(&folder, &links, &identity).await?,
        Owner::Unclaimed => OwnHosts::default(),
    };
    links.belong_to(&identity.cluster_id);
    let relocations = Arc::new(Relocations::default());
    let (mut has_host, mut is_compared) = (false, true);
    let mut replaces = None;
    let ends = KnownEnds::default();
    if let (Some(stored), Some(peer)) = (&history.stored, &mut peer) {
        let returning = Returning {
            folder: &folder,
            links: &links,
            port: &port,
            stored,
            history: &history,
            peer,
            hosts: &hosts,
            ends: &ends,
        };
        let returned = returning.join_if_outdated(&identity).await?;
        is_compared = !matches!(
            returned,
            Returned::Unchanged {
                has_controller: false
            }
        );
        if let Returned::Renewed(renewed, host) = returned {
            // The metadata, which record the address of this node, have not arrived yet.
            peer.host = host;
            has_host = true;
            replaces = Some(identity.directory_id).filter(|old| *old != renewed.directory_id);
            (identity, start) = (renewed.clone(), Start::First);
            history.new_identity = Some(renewed);
        }
    }
    let lost = match &history.new_identity {
        Some(_) => LostData::RolledBack,
        None => folder.lost,
    };
    let transport = Arc::new(RaftTransport {
        links: links.clone(),
        cluster: OnceLock::new(),
        relocations: relocations.clone(),
    });
    let controller = Controller::start(dlog_controller::Settings {
        env: logs.clone(),
        dir: raft,
        voter: identity.voter(),
        start,
        transport: transport.clone(),
        random: process.random.clone(),
        entries_per_snapshot: ENTRIES_PER_SNAPSHOT,
    });
    let controller = controller.await?;
    let (disk, data_dir) = (logs.disk.clone(), dir.clone());
    blocking(process, move || Ok(before_raft::retire(&*disk, &data_dir)?)).await?;
    if let (Some(listened), Owner::Member(..), false) = (&mut peer, &folder.owner, has_host)
        && folder
            .config
            .peer
            .as_ref()
            .is_some_and(ListenerConfig::has_no_host)
    {
        let host = recorded_host(&controller, &links, &identity, hosts, listened.port).await;
        listened.host = host.unwrap_or_else(|| listened.host.clone());
    }
    cluster_entry::name_hosts(&folder.config.listeners, peer.as_ref(), &mut endpoints);
    let found = found(&folder.config, identity.node_id, &endpoints);
    let image = controller.image();
    let own = Settings::new(&image, identity.node_id, settings.clone(), found);
    let seeds = folder.config.join.clone();
    let cluster = Cluster::new(
        controller,
        own,
        identity,
        process,
        links,
        relocations,
        seeds,
    );
    let _ = transport.cluster.set(Arc::downgrade(&cluster));
    port.enter(cluster.clone());
    peers
        .tasks
        .spawn(locate::run(cluster.clone(), peers.stop.clone()));
    let registered = endpoints.iter().cloned().chain(peer).collect();
    if has_peers {
        history = history.begin_run(&folder).await?;
        port.note_runs(&history.runs);
    }
    let metadata_damage = history.rejoin_reason(&folder).await?;
    let registration = Registration {
        runs: has_peers.then(|| history.runs.clone()),
        replaces,
        stopped_cleanly: folder.stopped_cleanly && metadata_damage.is_none(),
        lost_besides_metadata: metadata_damage.is_some().then_some(folder.lost),
        ..registration::describe(&cluster, registered, lost)
    };
    let registration = registration::register(&cluster, registration);
    let registered = register_or_leave(&folder, &cluster, &history, &ends, registration).await?;
    let Some(epoch) = registered else {
        return Ok(None);
    };
    // A power loss stays on record until the logs are recovered; see `open_partitions`.
    if lost != LostData::Nothing && folder.lost != LostData::Unflushed {
        let (disk, dir, boot) = (logs.disk.clone(), dir.clone(), process.boot.clone());
        let journal = folder.journal.clone();
        blocking(process, move || {
            journal::loss_is_known(&journal, &*disk, &dir, &boot)
        })
        .await?;
    }
    if !is_compared && let Some(controller) = cluster.find_contradiction().await? {
        let own = cluster.controller.end_offset();
        let split = Split::Contradiction {
            controller: controller.voter.node,
            is_newer: u64::try_from(own).is_ok_and(|own| own > controller.end),
        };
        return Err(rejoin::explain(dir, cluster.identity.node_id, split));
    }
    if has_peers {
        port.note_runs(&history.registered(&folder, epoch).await?);
        let recording = damaged_metadata::record_peers(cluster.clone(), logs.clone(), dir.clone());
        peers.tasks.spawn(boxed(
            peers.stop.clone().run_until_cancelled_owned(recording),
        ));
    }
    cluster.settings.refresh(|| cluster.image());
    Ok(Some(Entered {
        folder,
        cluster,
        port,
        epoch,
        is_rolled_back: lost == LostData::RolledBack,
        metadata_damage,
    }))
}

/// The host under which other nodes know this one, if the configuration has none. The node found it when it entered the
/// cluster. If it registered `localhost` now, other nodes could not reach it any more.
async fn recorded_host(
    controller: &Controller,
    links: &Links,
    identity: &Identity,
    hosts: OwnHosts,
    port: u16,
) -> Option<String> {
    let members = controller.members();
    let own = members
        .iter()
        .find(|(member, _)| *member == identity.voter());
    let recorded = own.and_then(|(_, address)| bootstrap::host_of(address));
    hosts.choose(links, identity, recorded, port).await
}

/// Waits for the registration. `None` if the quorum has continued without this data folder meanwhile: then Raft is stopped.
async fn register_or_leave(
    folder: &Folder,
    cluster: &Cluster,
    history: &History,
    ends: &KnownEnds,
    registration: impl Future<Output = Result<i64>>,
) -> Result<Option<i64>> {
    // The metadata of a node that has joined again are those of its old id.
    let stored = history.stored.as_ref();
    let Some(stored) = stored.filter(|_| history.new_identity.is_none()) else {
        return registration.await.map(Some);
    };
    let starting = Starting {
        links: &cluster.links,
        stored,
        runs: &history.runs,
        join: &history.seeds,
        ends,
        save_newer: &rejoin::newer_note(folder),
    };
    let registered = tokio::select! {
        biased;
        registered = registration => registered,
        outdated = starting.until_excluded() => return leave(cluster, outdated).await,
    };
    match registered {
        Err(refused @ BrokerError::Refused { .. }) => match starting.find_exclusion().await {
            Some(outdated) => leave(cluster, outdated).await,
            None => Err(refused),
        },
        registered => registered.map(Some),
    }
}

async fn leave(cluster: &Cluster, outdated: Outdated) -> Result<Option<i64>> {
    tracing::info!(
        reason = outdated.reason(),
        "this node starts again with its data directory, because the quorum has changed"
    );
    cluster.controller.close().await?;
    Ok(None)
}

/// A node that is registered.
pub(crate) struct Entered {
    folder: Folder,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) port: Arc<PeerPort>,
    epoch: i64,
    /// Whether the logs may lack records that were acknowledged after a flush.
    is_rolled_back: bool,
    /// The damage because of which the node has copied the metadata again.
    metadata_damage: Option<String>,
}

/// Opens the partitions of this node, and starts its background threads. Waits for the disk.
pub(crate) fn open(entered: &Entered, runtime: tokio::runtime::Handle) -> Result<Opened> {
    let Entered {
        folder, cluster, ..
    } = entered;
    let (config, env, metrics) = (&folder.config, &folder.logs, &folder.metrics);
    let values = BrokerValues::given(&config.settings);
    let (dir, image) = (&config.data_dir, cluster.image());
    let node_id = cluster.identity.node_id;
    let (place, journal) = ((&*env.disk, &**dir), &folder.journal);
    dlog_broker_uploads::prepare_deleted_logs(
        place,
        journal,
        &image,
        node_id,
        entered.is_rolled_back,
    );
    let tidied = directories::tidy(&*env.disk, dir, &image, node_id).map_err(io("tidy", dir))?;
    metrics.stray_folders.set(tidied.strays as i64);
    let flushed = FlushedPartitions::open(
        &env.disk,
        dir,
        |id, index| {
            let topic = image.topic_by_id(id);
            topic.is_some_and(|topic| directories::is_replica(topic, index, node_id))
        },
        || directories::partitions_found(&*env.disk, dir, &image, node_id),
    );
    let flushed = flushed.map_err(io("read the list of partitions in", dir))?;
    let has_records = |name: &str| {
        let partition = directories::partition_of(&image, name);
        partition.is_some_and(|(id, index)| flushed.contains(id, index))
    };
    if let Err(error) = folder.journal.free_replayed(has_records) {
        tracing::warn!(event = "journal_not_prepared", %error, "the replayed files of the journal cannot be freed: the next pass tries again");
    }
    let (work, folders) = mpsc::channel();
    let (host, receivers) = HostState::new(
        cluster.clone(),
        config.clone(),
        env.clone(),
        metrics.clone(),
        runtime,
        work.clone(),
        (flushed, folder.journal.clone()),
    );
    let coordinators = CoordinatorState::new(host);
    let state = Arc::new(BrokerState {
        mirrors: dlog_broker_mirror::Mirrors::new(coordinators.clone()),
        coordinators,
        follower_sessions: FollowerSessions::default(),
        fetch_sessions: FetchSessions::new(
            values.clients.max_incremental_fetch_session_cache_slots,
            values.clients.min_incremental_fetch_session_eviction_ms,
            cluster.random.clone(),
        ),
        lag: Lag::default(),
        view: View::default(),
        loggers: OnceLock::new(),
        registry: OnceLock::new(),
        unpacked_batches: dlog_broker_context::schema_registry::UnpackedBatches::default(),
        connections: Arc::new(ConnectionCounts::new(folder.most_connections)),
        clients: Clients::default(),
        denials: Denials::default(),
        commit_lines: dlog_broker_context::access::CommitLines::default(),
        quotas: Quotas::default(),
        passwords: Passwords::new(&folder.process),
        profiles: dlog_broker_context::access::profiles::Profiles::default(),
        tokens: Arc::new(Tokens::default()),
        backups: Arc::default(),
        admin_apis: &dlog_broker_admin_apis::Handlers,
        has_lost_power: folder.lost == LostData::Unflushed,
    });
    state.tokens.apply_settings(&state);
    dlog_broker_monitoring::metrics::register(&state);
    open_partitions(&state, folder)?;
    maintenance::go_on_deleting(&state, tidied.deleted);
    state.guard.check(&state);
    let upkeep =
        Upkeep::start(&state, folders, work).map_err(io("start log maintenance in", dir))?;
    let cleaners =
        Cleaners::start(&state.compaction).map_err(io("start the compaction of", dir))?;
    replication::start(
        &state.replication,
        receivers.proposals,
        receivers.uncommitted,
        receivers.broken,
    );
    if let Some(damage) = entered.metadata_damage.clone() {
        state
            .partitions
            .disk_faults
            .record(Cause::DamagedMetadata, damage);
    }
    if folder.lost == LostData::RolledBack {
        let detail = "records of the journal were damaged or discarded; see the event records_may_be_missing in the log";
        state
            .partitions
            .disk_faults
            .record(Cause::DamagedJournal, detail.to_owned());
    }
    if !state.has_lost_power {
        repair::report_recovery_cuts(&state);
    }
    state
        .runtime
        .spawn(repair::run(state.host.clone(), receivers.damaged));
    let scrubbing = repair::scrubber::run(state.host.clone());
    state.runtime.spawn(boxed(
        state.stopping.clone().run_until_cancelled_owned(scrubbing),
    ));
    let indexing = keys::indexing::run(state.host.clone());
    state.runtime.spawn(boxed(
        state.stopping.clone().run_until_cancelled_owned(indexing),
    ));
    state.runtime.spawn(boxed(lag::run(state.clone())));
    view::start(&state);
    Ok((state, (upkeep, cleaners)))
}

/// The state of an open server, with its background threads.
pub(crate) type Opened = (Arc<BrokerState>, BackgroundThreads);

impl Entered {
    /// The task that renews the run id of this node; `None` without a peer port.
    pub(crate) fn renewal(&self) -> Option<Renewal> {
        let folder = &self.folder;
        folder.config.peer.as_ref().map(|_| Renewal {
            process: folder.process.clone(),
            logs: folder.logs.clone(),
            data_dir: folder.config.data_dir.clone(),
            cluster: self.cluster.clone(),
            port: self.port.clone(),
            epoch: self.epoch,
        })
    }

    /// Starts the watchdog, and the task that stores its verdicts.
    pub(crate) fn start_watchdog(
        &self,
        tasks: &TaskTracker,
        stop: &CancellationToken,
    ) -> Result<()> {
        let (port, disk) = (self.port.clone(), self.folder.disk_watch.clone());
        let room = Box::new(move || port.state()?.guard.room());
        tasks.spawn(watchdog::judge::run(self.cluster.clone(), stop.clone()));
        watchdog::start(self.cluster.clone(), disk, room, tasks, stop.clone())
            .map_err(io("start the watchdog of", &self.folder.config.data_dir))
    }

    /// Starts the task that elects leaders by votes.
    pub(crate) fn start_voting(&self, tasks: &TaskTracker, stop: &CancellationToken) {
        let voting = voting::run(self.cluster.clone());
        tasks.spawn(boxed(stop.clone().run_until_cancelled_owned(voting)));
    }

    /// The lock of the data folder, which is held as long as the server runs.
    pub(crate) fn into_lock(self) -> Box<dyn DirLock> {
        self.folder.lock
    }

    /// Reports to the cluster that this node serves.
    pub(crate) async fn serve(&self) -> Result<()> {
        let command = Command::ChangeLife {
            node: self.cluster.identity.node_id,
            epoch: self.epoch,
            life: BrokerLife::Active,
        };
        registration::submit_and_report(&self.cluster, command).await?;
        self.cluster.serves.store(true, Ordering::Release);
        Ok(())
    }
}

fn open_partitions(state: &Arc<BrokerState>, folder: &Folder) -> Result<()> {
    let started = tokio::time::Instant::now();
    // `reconcile::follow` handles later changes, once clients are served.
    let (_, image) = state.cluster.controller.take_touched();
    warn_of_too_many(
        &image,
        state.node_id(),
        state.settings().budgets.dlog_max_partitions_per_node,
    );
    let is_own = |topic: &&Arc<TopicImage>| {
        let mut partitions = topic.partitions.iter();
        partitions.any(|partition| partition.replicas.contains(&state.node_id()))
    };
    let topics = image.topics().filter(is_own).map(|topic| {
        let settings = reconcile::settings_of(state, &image, topic);
        TopicToOpen {
            topic: topic.clone(),
            settings: Arc::new(ArcSwap::from_pointee(settings)),
            open: Vec::new(),
        }
    });
    let hosted = state.opener(&image).open_topics(topics.collect());
    if state.has_lost_power {
        // If a start were interrupted between this step and the recovery, the next one would report unsynced writes as damage.
        let (disk, dir) = (&*folder.logs.disk, &folder.config.data_dir);
        journal::loss_is_known(&folder.journal, disk, dir, &folder.process.boot)?;
    }
    // No client is served yet, so no topic changes.
    state.partitions.publish(hosted);
    for hosted in state.partitions.topics() {
        reconcile::apply_roles(state, &image, hosted.id);
    }
    tracing::info!(
        event = "folder_opened",
        topics = image.topic_count(),
        partitions = image.partition_count(),
        segments = state.partitions.segment_count(),
        took_ms = started.elapsed().as_millis() as u64,
        cluster = state.identity.cluster_id,
        "data directory opened"
    );
    Ok(())
}

/// Warns before the partitions are opened, because the kernel may end the process during that.
fn warn_of_too_many(image: &MetadataImage, node_id: i32, most: u32) {
    let all = image.topics().flat_map(|topic| topic.partitions.iter());
    let partitions = all.filter(|it| it.replicas.contains(&node_id)).count();
    if partitions > most as usize {
        tracing::warn!(
            event = "too_many_partitions",
            partitions,
            most,
            "this node hosts more partitions than dlog.max.partitions.per.node, and may run out of memory: raise its memory limit or the \
             setting"
        );
    }
}

/// Logs the limits of the operating system, and how the server divides them.
fn log_limits(env: &LogEnv, max_connections: u32) {
    let Some(kept) = env.disk.kept() else { return };
    tracing::info!(
        open_files = disk::max_open_files(),
        max_connections,
        open_segments = kept.files.most(),
        mappings = disk::max_mappings(),
        mapped_segments = kept.indexes.most(),
        "limits of open files and mappings: connections have priority, and segments beyond the limits are opened again when they are used"
    );
}

/// Reserves a quarter of the file descriptors for the logs, and returns the largest number of connections that the rest
/// allows. The logs keep up to half of all descriptors open as long as connections do not need them; see
/// [`dlog_storage::disk::BoundedDisk`].
pub(crate) fn reserve_files(config: &BrokerConfig, open_files: u64) -> u32 {
    let for_connections = open_files - open_files / 4;
    let for_connections = u32::try_from(for_connections).unwrap_or(u32::MAX);
    if for_connections
        < BrokerValues::given(&config.settings)
            .clients
            .max_connections
    {
        tracing::info!(
            open_files,
            max_connections = for_connections,
            "the limit of open files allows fewer connections than max.connections: raise that limit"
        );
    }
    for_connections
}

pub(crate) fn check(config: &BrokerConfig) -> Result<()> {
    let wrong = |name, reason: String| Err(BrokerError::Config { name, reason });
    if config.listeners.is_empty() {
        return wrong("listeners", "at least one is needed".to_owned());
    }
    if config.listeners.iter().any(|one| one.name == PEER_LISTENER) {
        return wrong(
            "listeners",
            format!("the name {PEER_LISTENER} is reserved for the peer port"),
        );
    }
    // The addresses of one host follow one another.
    let is_next = |one: &ListenerConfig, other: &ListenerConfig| {
        one.name == other.name && one.bind.port() == other.bind.port() && one.bind != other.bind
    };
    let groups: Vec<_> = config.listeners.chunk_by(is_next).collect();
    for (at, listener) in groups.iter().map(|group| &group[0]).enumerate() {
        if groups[..at]
            .iter()
            .any(|other| other[0].name == listener.name)
        {
            return wrong("listeners", format!("{} is given twice", listener.name));
        }
    }
    check_settings(&config.settings)?;
    security::check(config)
}

pub(crate) fn check_settings(settings: &StaticConfigs) -> Result<()> {
    let wrong = |name, reason: String| Err(BrokerError::Config { name, reason });
    for (name, value) in settings {
        let Some(def) = broker::find(name) else {
            return wrong("settings", format!("there is no setting {name}"));
        };
        if let Err(error) = def.validate(value) {
            return wrong(def.name, error.reason);
        }
    }
    dlog_broker_uploads::location(&BrokerValues::given(settings).remote)?;
    if let Err(error) = dlog_broker_mirror::allowlist(&BrokerValues::given(settings).mirror, &[]) {
        return wrong("dlog.mirror.allowed.addresses", error.to_string());
    }
    let topics = BrokerValues::given(settings).topics;
    if topics.num_partitions > topics.max_partitions_per_topic {
        return wrong(
            "num.partitions",
            format!(
                "{} is more than max.partitions.per.topic, {}",
                topics.num_partitions, topics.max_partitions_per_topic
            ),
        );
    }
    Ok(())
}

/// Values that were found at the start, such as the port of an address with port 0, and those that Kafka's tools read
/// by Kafka's names.
fn found(config: &BrokerConfig, node_id: i32, endpoints: &[Endpoint]) -> Vec<(String, String)> {
    let listeners: Vec<String> = config
        .listeners
        .iter()
        .zip(endpoints)
        .map(|(l, e)| format!("{}://{}:{}", l.name, l.bind.ip(), e.port))
        .collect();
    let advertised: Vec<String> = endpoints
        .iter()
        .map(|e| format!("{}://{}:{}", e.listener, e.host, e.port))
        .collect();
    let data_dir = config.data_dir.display().to_string();
    let found = [
        ("node.id", node_id.to_string()),
        ("broker.id", node_id.to_string()),
        ("data.dir", data_dir.clone()),
        ("log.dirs", data_dir.clone()),
        ("log.dir", data_dir),
        ("kafka", listeners.join(",")),
        ("listeners", listeners.join(",")),
        ("advertised.listeners", advertised.join(",")),
    ];
    let peer = config
        .peer
        .as_ref()
        .map(|peer| ("peer", peer.bind.to_string()));
    found
        .into_iter()
        .chain(peer)
        .map(|(name, value)| (name.to_owned(), value))
        .collect()
}

/// Closes all logs, on several threads, since each one syncs.
pub(crate) fn close(state: &BrokerState) -> Result<()> {
    let partitions: Vec<_> = state
        .partitions
        .topics()
        .iter()
        .flat_map(|topic| topic.partitions().to_vec())
        .collect();
    let first_error = Mutex::new(None);
    let next = AtomicUsize::new(0);
    let close_next = || {
        while let Some(partition) = partitions.get(next.fetch_add(1, Ordering::Relaxed)) {
            let Ok(log) = partition.log() else { continue };
            if let Err(error) = log.close() {
                tracing::error!(event = "log_not_closed", topic = %partition.topic, partition = partition.index, %error, "the log did not close cleanly");
                first_error.lock().get_or_insert(error);
            }
        }
    };
    let count = partitions.len().min(8);
    let threads = &state.env.threads;
    threads.side_by_side(count, "dlog-close", close_next);
    match first_error.into_inner() {
        Some(error) => Err(error.into()),
        None => Ok(()),
    }
}
