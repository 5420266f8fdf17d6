//! The machine that a server runs on. Its disk survives a killed process, but unsynced writes may be lost with the power.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Result;
use dlog_broker::{Broker, BrokerConfig, ListenerConfig};
use dlog_broker_cluster::Command;
use dlog_broker_context::BrokerState;
use dlog_broker_node::config::PEER_LISTENER;
use dlog_env::task::BoxFuture;
use dlog_env::{Env, Net, Random, SimNet, SplitMix, Stores};
use dlog_storage::disk::{self, Disk, SimDisk, SimFault, Space};
use dlog_storage::{SimThreads, Threads};
use parking_lot::Mutex;
use tokio::runtime::Handle;

use crate::copies::{Bucket, Recover};
use crate::disks::{CallFault, CallFaults, DATA_DIR, Damage, FailingDisk};
use crate::process::Process;
use crate::{Feature, Features, provider};

/// The time of day at the beginning of a simulation, Unix ms.
pub const BEGIN_MS: i64 = 1_750_000_000_000;

/// Short time-outs and intervals, so that expired members and maintenance appear within a run.
const SETTINGS: &[(&str, &str)] = &[
    ("group.consumer.min.session.timeout.ms", "3000"),
    ("group.consumer.session.timeout.ms", "3000"),
    ("group.consumer.min.heartbeat.interval.ms", "500"),
    ("group.consumer.heartbeat.interval.ms", "500"),
    ("offsets.topic.num.partitions", "3"),
    ("transaction.state.log.num.partitions", "3"),
    ("share.coordinator.state.topic.num.partitions", "3"),
    ("group.share.min.session.timeout.ms", "3000"),
    ("group.share.session.timeout.ms", "3000"),
    ("group.share.min.heartbeat.interval.ms", "500"),
    ("group.share.heartbeat.interval.ms", "500"),
    ("group.share.min.record.lock.duration.ms", "1000"),
    (
        "share.coordinator.snapshot.update.records.per.snapshot",
        "4",
    ),
    ("group.streams.min.session.timeout.ms", "3000"),
    ("group.streams.session.timeout.ms", "3000"),
    ("group.streams.min.heartbeat.interval.ms", "500"),
    ("group.streams.heartbeat.interval.ms", "500"),
    ("group.streams.initial.rebalance.delay.ms", "100"),
    ("group.streams.assignment.interval.ms", "100"),
    ("group.streams.num.standby.replicas", "1"),
    ("group.initial.rebalance.delay.ms", "100"),
    ("log.cleaner.backoff.ms", "300"),
    ("dlog.scrub.interval.ms", "20000"),
    ("log.cleaner.dedupe.buffer.size", "1048576"),
    ("log.segment.delete.delay.ms", "1000"),
    // The timestamps of most clients are small numbers.
    ("log.retention.ms", "-1"),
    // The reserve file takes memory.
    ("dlog.disk.reserve.bytes", "4096"),
];

/// Further settings of a run in which records are deleted or offloaded.
const DELETING: &[(&str, &str)] = &[("log.retention.check.interval.ms", "100")];

/// Further settings of a secured run.
const SECURED: &[(&str, &str)] = &[
    ("peer.security", "trusted-network"),
    ("super.users", "User:admin"),
    ("sasl.enabled.mechanisms", "SCRAM-SHA-256,OAUTHBEARER"),
    ("sasl.oauthbearer.jwks.endpoint.url", "file:/keys.json"),
    ("sasl.oauthbearer.expected.issuer", provider::NAME),
    ("sasl.oauthbearer.expected.audience", provider::NAME),
    ("dlog.oauthbearer.groups.claim", "groups"),
    ("dlog.oauthbearer.user.prefix", "sso-"),
];

/// Further settings of a run with a mirror and without sick nodes. The slow follower of a cut-over then stays in the ISR.
const WITHOUT_VERDICTS: &[(&str, &str)] = &[("dlog.degraded.auto", "false")];

/// Further settings of a run without the feature `quorum`.
const WITHOUT_QUORUM: &[(&str, &str)] = &[("dlog.commit", "all")];

/// The size that disks report in a run with sick nodes.
const DISK_BYTES: u64 = 1 << 40;

/// Time between two looks of a flush at a disk that hangs.
const HANG_INTERVAL: Duration = Duration::from_millis(10);

/// Sizes of the journal, of which each start chooses one. Small ones fill up within a run, and have small limits for an entry.
const JOURNAL_BYTES: [u64; 5] = [0, 32 << 10, 128 << 10, 512 << 10, 2 << 20];

/// Rates of flushes from which on a journal is used.
const JOURNAL_FLUSHES_PER_SECOND: [u64; 3] = [0, 0, 20];

/// The port that clients connect to.
const PORT: u16 = 9092;

/// The port for other nodes.
pub const PEER_PORT: u16 = 9093;

/// The time of a simulation, in ms since its beginning.
pub type SimTime = Arc<AtomicU64>;

/// A way in which a server runs but works badly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sickness {
    /// Each half of a flush takes this much longer, in ms.
    SlowDisk(u64),
    /// No flush ends.
    HangingDisk,
    /// Only the watchdog runs.
    BlockedWorkers,
    /// The disk reports no free space, so its guard refuses records. Other writes still succeed.
    NoSpace,
}

/// A machine with a server.
pub struct Machine {
    /// Its address.
    pub ip: IpAddr,
    /// The nodes that found its cluster; empty for a single server.
    nodes: Vec<IpAddr>,
    /// Whether the machine belongs to the cluster, and so should run a server.
    pub is_in_use: bool,
    /// The features of its server.
    pub features: Features,
    /// The store to which its server copies.
    pub bucket: Option<Arc<Bucket>>,
    /// The recovery that comes before each start of its server.
    pub recover: Option<Arc<Recover>>,
    /// Whether its disk has lost synced data that may not be repaired yet.
    pub is_damaged: bool,
    /// Error of its time of day, in ms.
    clock_is_off_by: Arc<AtomicI64>,
    /// The time that each flush takes longer, in ms.
    flush_delay_ms: Arc<AtomicU64>,
    sickness: Arc<Mutex<Option<Sickness>>>,
    net: SimNet,
    now: SimTime,
    random: SplitMix,
    /// Number of boots.
    boots: u32,
    /// The current disk.
    disk: SimDisk,
    /// Number of disks that were replaced with empty ones.
    disk_number: u32,
    /// A copy of the disk from an earlier start of the server.
    backup: Option<SimDisk>,
    /// Whether a process has already run on the disk.
    is_disk_used: bool,
    /// Whether the disk has a fault. It lasts until the next start, and a server need not start with it.
    is_disk_bad: bool,
    call_faults: Arc<CallFaults>,
    running: Option<Running>,
}

/// A process, and the result of starting the server in it.
struct Running {
    process: Process,
    /// The thread of the watchdog, in a run with sick nodes. Other runs leave the watchdog in `process`.
    watchdog: Option<Process>,
    server: Arc<Mutex<Option<Result<Broker, String>>>>,
    /// The server during its shutdown.
    stopping: Option<Arc<BrokerState>>,
    /// Whether the process is paused while time continues.
    is_paused: bool,
}

impl Machine {
    /// A machine with power, an empty disk and the correct time. No server runs on it.
    pub fn new(ip: IpAddr, nodes: &[IpAddr], net: &SimNet, now: &SimTime, seed: u64) -> Self {
        Self {
            ip,
            nodes: nodes.to_vec(),
            is_in_use: false,
            features: Features::default(),
            bucket: None,
            recover: None,
            is_damaged: false,
            clock_is_off_by: Arc::default(),
            flush_delay_ms: Arc::default(),
            sickness: Arc::default(),
            net: net.clone(),
            now: now.clone(),
            random: SplitMix(seed),
            boots: 0,
            disk: SimDisk::new(),
            disk_number: 0,
            backup: None,
            is_disk_used: false,
            is_disk_bad: false,
            call_faults: Arc::default(),
            running: None,
        }
    }

    /// The address for clients.
    pub fn address(&self) -> SocketAddr {
        SocketAddr::new(self.ip, PORT)
    }

    fn now_ms(&self) -> u64 {
        self.now.load(Ordering::Relaxed)
    }

    fn config(&self) -> BrokerConfig {
        let listener = |name: &str, port| ListenerConfig {
            name: name.to_owned(),
            bind: SocketAddr::new(self.ip, port),
            advertised_host: None,
            advertised_port: None,
        };
        let join = self.nodes.iter();
        let join: Vec<_> = join.map(|ip| format!("{ip}:{PEER_PORT}")).collect();
        let has = |feature| self.features.has(feature);
        let peer =
            (!join.is_empty() || has(Feature::Secure)).then(|| listener(PEER_LISTENER, PEER_PORT));
        let (protocol, further) = match has(Feature::Secure) {
            true => ("SASL_PLAINTEXT", SECURED),
            false => ("PLAINTEXT", &[][..]),
        };
        let deletes = has(Feature::Tiering) || has(Feature::Changes) || has(Feature::WrongClock);
        let deleting = if deletes { DELETING } else { &[] };
        let has_verdicts = has(Feature::SickNodes) || !has(Feature::Mirror);
        let verdicts: &[_] = if has_verdicts { &[] } else { WITHOUT_VERDICTS };
        let commits: &[_] = if has(Feature::Quorum) {
            &[]
        } else {
            WITHOUT_QUORUM
        };
        let settings = [SETTINGS, further, deleting, verdicts, commits]
            .into_iter()
            .flatten();
        let settings = settings.map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let of_store = self.bucket.iter().flat_map(|it| it.settings.clone());
        BrokerConfig {
            data_dir: PathBuf::from(DATA_DIR),
            listeners: vec![listener(protocol, PORT)],
            peer,
            join,
            settings: settings.chain(of_store).collect(),
        }
    }

    /// Starts the server.
    pub fn start(&mut self) -> Result<()> {
        self.is_disk_bad = false;
        self.call_faults.set(None);
        if self.is_disk_used && self.random.below(3) > 0 {
            self.backup = Some(self.disk.process_kill());
        }
        self.is_disk_used = true;
        self.report_space();
        let keys = Path::new(provider::KEY_FILE);
        if self.features.has(Feature::Secure) && disk::read_file(&self.disk, keys, 1000).is_err() {
            disk::replace_file(&self.disk, keys, provider::key_set().as_bytes())?;
        }
        let may_block = self.features.has(Feature::SickNodes);
        let watchdog = may_block
            .then(|| Process::begin(self.now_ms()))
            .transpose()?;
        let (now, off_by) = (self.now.clone(), self.clock_is_off_by.clone());
        let clock =
            move || BEGIN_MS + now.load(Ordering::Relaxed) as i64 + off_by.load(Ordering::Relaxed);
        let threads = MachineThreads {
            now: self.now.clone(),
            delay_ms: self.flush_delay_ms.clone(),
            sickness: self.sickness.clone(),
            watchdog: watchdog.as_ref().map(Process::handle),
            random: Mutex::new(SplitMix(self.random.next())),
        };
        let env = Env {
            disk: self.disk_of_server(),
            clock: Arc::new(clock),
            threads: Threads::Simulated(Arc::new(threads)),
            random: Random::seeded(self.random.next()),
            net: Net::Sim(self.net.host(self.ip)),
            stores: self.bucket.as_ref().map_or(Stores::Real, |it| it.stores()),
            boot: self.boots.to_string().into(),
        };
        let (mut config, recover) = (self.config(), self.recover.clone());
        let journal_bytes: &[u64] = if self.features.has(Feature::Journal) {
            &JOURNAL_BYTES
        } else {
            &[0]
        };
        for (name, values) in [
            ("dlog.journal.bytes", journal_bytes),
            (
                "dlog.journal.min.flushes.per.second",
                &JOURNAL_FLUSHES_PER_SECOND,
            ),
        ] {
            let value = values[self.random.index(values.len())];
            config.settings.insert(name.to_owned(), value.to_string());
        }
        let process = Process::begin(self.now_ms())?;
        let server: Arc<Mutex<Option<Result<Broker, String>>>> = Arc::default();
        let place = Arc::clone(&server);
        process.spawn(async move {
            if let Some(recover) = recover {
                recover.found(&env, &config).await;
            }
            let started = Broker::start_in(env, config).await;
            *place.lock() = Some(started.map_err(|error| error.to_string()));
        });
        self.running = Some(Running {
            process,
            watchdog,
            server,
            stopping: None,
            is_paused: false,
        });
        Ok(())
    }

    fn disk_of_server(&self) -> Arc<dyn Disk> {
        let (inner, faults) = (self.disk.clone(), self.call_faults.clone());
        if self.features.has(Feature::FaultyDisks) {
            Arc::new(FailingDisk { inner, faults })
        } else {
            Arc::new(inner)
        }
    }

    /// Runs the process until this time, unless it is paused.
    pub fn run_until(&self, now_ms: u64) {
        if let Some(running) = self.running.as_ref().filter(|running| !running.is_paused) {
            self.call_faults.apply_to(|| {
                if !self.are_workers_blocked() {
                    running.process.run_until(now_ms);
                }
                if let Some(watchdog) = &running.watchdog {
                    watchdog.run_until(now_ms);
                }
            });
        }
    }

    /// Pauses the process. Its connections stay open, and arriving data waits.
    pub fn pause(&mut self) {
        if let Some(running) = &mut self.running {
            running.is_paused = true;
        }
    }

    /// Continues a paused process.
    pub fn resume(&mut self) {
        let now_ms = self.now_ms();
        if let Some(running) = self.running.as_mut().filter(|running| running.is_paused) {
            running.is_paused = false;
            running.process.wake_at(now_ms);
            if let Some(watchdog) = &running.watchdog {
                watchdog.wake_at(now_ms);
            }
        }
    }

    /// Begins or ends a sickness. A kill ends it, too.
    pub fn set_sickness(&self, sickness: Option<Sickness>) {
        let were_blocked = self.are_workers_blocked();
        *self.sickness.lock() = sickness;
        self.report_space();
        if were_blocked && let Some(running) = &self.running {
            running.process.wake_at(self.now_ms());
        }
    }

    /// Whether it has a sickness, or slow flushes.
    pub fn is_sick(&self) -> bool {
        self.sickness.lock().is_some() || self.flush_delay_ms.load(Ordering::Relaxed) > 0
    }

    fn are_workers_blocked(&self) -> bool {
        *self.sickness.lock() == Some(Sickness::BlockedWorkers)
    }

    /// Sets the space that the disk guard sees. In a run without sick nodes the space is unknown.
    fn report_space(&self) {
        if self.features.has(Feature::SickNodes) {
            let is_full = *self.sickness.lock() == Some(Sickness::NoSpace);
            let free_bytes = if is_full { 0 } else { DISK_BYTES / 2 };
            self.disk.report_space(Space {
                total_bytes: DISK_BYTES,
                used_bytes: DISK_BYTES - free_bytes,
                free_bytes,
            });
        }
    }

    /// Whether its server takes itself for the controller.
    pub fn is_controller(&self) -> bool {
        // `Controller::leads` would read the real clock outside the runtime of the server.
        self.server().is_some_and(|server| {
            let controller = &server.cluster.controller;
            controller.leader() == Some(controller.voter())
        })
    }

    /// Lets the server ask the controller to end its verdict. A client could not always do so: a recovered cluster may lack users.
    pub fn undemote(&self) {
        if let Some(server) = self.server() {
            self.submit(Command::Demote {
                node: server.node_id(),
                is_demoted: false,
                directory_id: None,
            });
        }
    }

    /// Lets the server send a command to the controller, without waiting for the result.
    pub(crate) fn submit(&self, command: Command) {
        if let (Some(running), Some(server)) = (&self.running, self.server()) {
            running.process.spawn(async move {
                if let Err(error) = server.cluster.submit(command).await {
                    tracing::debug!(?error, "a command has failed");
                }
            });
        }
    }

    /// Sets the error of the time of day, in ms. Monotonic time is not affected.
    pub fn set_clock(&self, off_by_ms: i64) {
        self.clock_is_off_by.store(off_by_ms, Ordering::Relaxed);
    }

    /// The error of the time of day, in ms.
    pub fn clock_error_ms(&self) -> i64 {
        self.clock_is_off_by.load(Ordering::Relaxed)
    }

    /// Lets each flush take this much longer from now on.
    pub fn slow_down_flushes(&self, delay_ms: u64) {
        self.flush_delay_ms.store(delay_ms, Ordering::Relaxed);
    }

    /// Injects a fault into the disk.
    pub fn break_disk(&mut self, fault: SimFault) {
        self.disk.set_fault(fault);
        self.is_disk_bad = true;
    }

    /// Makes disk calls of the server fail until its next start.
    pub fn fail_calls(&self, fault: CallFault) {
        self.call_faults.set(Some(fault));
    }

    /// Damages a file that is not empty.
    ///
    /// # Errors
    /// If the file does not exist.
    pub fn damage(&mut self, damage: Damage, path: &Path) -> Result<()> {
        if damage == Damage::BadSector {
            self.call_faults.expect_bad_sectors();
        }
        self.is_damaged = true;
        Ok(damage.apply(&self.disk, path, &mut self.random)?)
    }

    /// The current disk.
    pub fn disk(&self) -> &SimDisk {
        &self.disk
    }

    /// The error of a server that failed to start, unless a disk fault explains it.
    pub fn failure(&self) -> Option<String> {
        if self.is_disk_bad || !self.is_in_use {
            return None;
        }
        match &*self.running.as_ref()?.server.lock() {
            Some(Err(error)) => Some(error.clone()),
            _ => None,
        }
    }

    /// Restarts a server that has stopped because of a damaged file. A real process exits then, and its supervisor starts it again.
    ///
    /// # Errors
    /// As [`Self::start`].
    pub fn supervise(&mut self) -> Result<()> {
        let has_stopped = |it: &Running| matches!(&*it.server.lock(), Some(Ok(server)) if server.failure().is_some());
        if self.is_damaged && !self.is_disk_bad && self.running.as_ref().is_some_and(has_stopped) {
            self.kill();
            self.start()?;
        }
        Ok(())
    }

    /// The server, once it serves.
    pub fn server(&self) -> Option<Arc<BrokerState>> {
        match &*self.running.as_ref()?.server.lock() {
            Some(Ok(server)) => Some(server.state().clone()),
            _ => None,
        }
    }

    /// The server, also while it shuts down. It may still commit records then.
    pub fn server_until_its_end(&self) -> Option<Arc<BrokerState>> {
        self.server()
            .or_else(|| self.running.as_ref()?.stopping.clone())
    }

    /// Whether a process runs whose start has not succeeded. It may already commit and copy records, even if the start has failed.
    pub fn is_starting(&self) -> bool {
        let running = self.running.as_ref();
        running.is_some_and(|running| running.stopping.is_none()) && self.server().is_none()
    }

    /// Starts a clean shutdown of the server.
    pub fn stop(&mut self) {
        let Some(running) = &mut self.running else {
            return;
        };
        let server = running.server.lock().take();
        if let Some(Ok(server)) = server {
            running.stopping = Some(server.state().clone());
            // If the shutdown is cut short, the next start recovers the logs.
            running
                .process
                .spawn(async move { server.shutdown().await });
        }
    }

    /// Kills the process. The cache of the operating system stays.
    pub fn kill(&mut self) {
        // Replace the disk first, so that destructors of the process cannot write to the disk of the next one.
        self.disk = self.disk.process_kill();
        self.running = None;
        *self.sickness.lock() = None;
    }

    /// Replaces the disk with an empty one.
    pub fn replace_disk(&mut self) {
        self.kill();
        self.disk = SimDisk::new();
        self.disk_number += 1;
        (self.backup, self.is_disk_used) = (None, false);
    }

    /// The number of the disk, which rises with each empty one.
    pub fn disk_number(&self) -> u32 {
        self.disk_number
    }

    /// Kills the process, and takes a snapshot of the disk.
    pub fn snapshot(&mut self) -> SimDisk {
        self.kill();
        self.disk.process_kill()
    }

    /// Replaces the disk with a snapshot.
    pub fn roll_back(&mut self, snapshot: SimDisk) {
        self.kill();
        self.disk = snapshot;
    }

    /// Whether a backup of the disk exists.
    pub fn has_backup(&self) -> bool {
        self.backup.is_some()
    }

    /// Replaces the disk with its backup.
    pub fn restore_disk(&mut self) {
        self.kill();
        if let Some(backup) = &self.backup {
            self.disk = backup.process_kill();
        }
    }

    /// Turns the power off. All or a part of the unsynced writes are lost, and connections are not closed.
    pub fn lose_power(&mut self) {
        self.disk = self.disk.power_loss(self.random.next());
        self.net.set_power(self.ip, false);
        self.running = None;
    }

    /// Turns the power on, and starts the server.
    pub fn boot(&mut self) -> Result<()> {
        self.net.set_power(self.ip, true);
        self.boots += 1;
        self.start()
    }
}

impl fmt::Debug for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Machine")
            .field("ip", &self.ip)
            .finish_non_exhaustive()
    }
}

/// Simulates the duration of flushes, and the thread of the watchdog.
#[derive(Debug)]
struct MachineThreads {
    now: SimTime,
    delay_ms: Arc<AtomicU64>,
    sickness: Arc<Mutex<Option<Sickness>>>,
    watchdog: Option<Handle>,
    random: Mutex<SplitMix>,
}

impl SimThreads for MachineThreads {
    fn now(&self) -> Duration {
        Duration::from_millis(self.now.load(Ordering::Relaxed))
    }

    fn flush_later(&self, delay: Duration, flush: Box<dyn FnOnce() + Send>) {
        // Most flushes are fast.
        let takes_ms = {
            let mut random = self.random.lock();
            let most_ms = if random.below(20) == 0 { 200 } else { 5 };
            1 + random.below(most_ms) + self.delay_ms.load(Ordering::Relaxed)
        };
        // Without a runtime the process is being killed, and no flush happens.
        let Ok(process) = Handle::try_current() else {
            return;
        };
        let sickness = self.sickness.clone();
        let current = move || *sickness.lock();
        process.spawn(async move {
            tokio::time::sleep(delay + Duration::from_millis(takes_ms)).await;
            if let Some(Sickness::SlowDisk(delay_ms)) = current() {
                tokio::time::sleep(Duration::from_millis(delay_ms)).await;
            }
            while current() == Some(Sickness::HangingDisk) {
                tokio::time::sleep(HANG_INTERVAL).await;
            }
            flush();
        });
    }

    fn spawn_apart(&self, task: BoxFuture<'static, ()>) -> Option<BoxFuture<'static, ()>> {
        let Some(watchdog) = &self.watchdog else {
            return Some(task);
        };
        watchdog.spawn(task);
        None
    }
}
