//! The machines, the network and the clients of a run, and the loop that advances their time.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use dlog_client::{Client, ClientConfig, ConfigResource};
use dlog_env::{Net, SimNet, SplitMix};
use dlog_metadata::MetadataImage;
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use super::lost_disks::Lost;
use super::moving::{SOURCE, Source};
use super::progress::Node;
use super::store::Store;
use super::{FINISH_TIMEOUT_MS, FOUNDERS, HEAL_TIMEOUT_MS, LARGE_CLUSTER, Options, SHOWN_MS};
use crate::clients::queue::Queue;
use crate::clients::{Machines, Order, Shared, owned, secure, tiered};
use crate::faults::{Fault, FaultInjector};
use crate::ledger::Observer;
use crate::machine::{BEGIN_MS, Machine, SimTime};
use crate::process::Process;
use crate::watch::{self, Watch};
use crate::{Feature, panics};

const CLIENTS: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 1, 1));

/// Longest time between two looks at a condition, in ms.
const MAX_LOOK_INTERVAL_MS: u64 = 250;

/// Time between two attempts to end verdicts, in ms.
const UNDEMOTE_INTERVAL_MS: u64 = 500;

/// The name of a client, and its task.
pub(super) type Task = (String, JoinHandle<()>);

/// See the module's documentation.
pub(super) struct World {
    pub(super) options: Options,
    pub(super) random: SplitMix,
    pub(super) now: SimTime,
    pub(super) net: SimNet,
    pub(super) machines: Vec<Machine>,
    pub(super) store: Option<Store>,
    /// The source of a mirror.
    pub(super) source: Option<Source>,
    /// Whether the mirror was cut over without its source.
    pub(super) is_source_lost: bool,
    /// The queues of the run. They go on after a recovery.
    pub(super) queues: Vec<Arc<Queue>>,
    /// The cluster that has lost its disks, during its recovery.
    pub(super) lost: Option<Lost>,
    pub(super) clients: Process,
    pub(super) shared: Arc<Shared>,
    /// Orders of the operator for the machines of a cluster.
    pub(super) orders: Arc<Machines>,
    pub(super) faults: FaultInjector,
    pub(super) watch: Watch,
    /// Fills the ledger. `None` from an accident on, because that may lose committed records.
    pub(super) observer: Option<Observer>,
    /// The earliest time of the next attempt to end verdicts, in ms.
    next_undemote_ms: u64,
}

/// The addresses of this number of machines.
fn ips(machines: usize) -> Vec<IpAddr> {
    let all = (1..=u8::MAX).map(|number| IpAddr::V4(Ipv4Addr::new(10, 0, 0, number)));
    all.take(machines).collect()
}

/// The number of these machines that run from the start.
pub(super) fn founder_count(machines: usize) -> usize {
    if machines == LARGE_CLUSTER {
        machines
    } else {
        machines.min(FOUNDERS)
    }
}

/// The machines that found a cluster; none for a single server.
fn founders(ips: &[IpAddr]) -> &[IpAddr] {
    match ips.len() {
        1 => &[],
        nodes => &ips[..founder_count(nodes)],
    }
}

impl World {
    pub(super) fn new(options: Options) -> Result<Self> {
        let has = |feature| options.features.has(feature);
        let mut random = SplitMix(options.seed);
        let now = SimTime::new(AtomicU64::new(0));
        let net = SimNet::new(random.next());
        let ips = ips(options.nodes.into());
        let config = ClientConfig {
            timeout: Duration::from_secs(5),
            net: Net::Sim(net.host(CLIENTS)),
            login: has(Feature::Secure).then(|| secure::worker(options.seed)),
            ..ClientConfig::new("")
        };
        let mut world = Self {
            options,
            machines: Vec::new(),
            store: has(Feature::Copies).then(|| Store::new(options.features, random.next(), &now)),
            source: None,
            is_source_lost: false,
            queues: Vec::new(),
            lost: None,
            clients: Process::begin(0)?,
            shared: Shared::new(config, 1, random.next()),
            orders: Machines::new(founders(&ips), ips.get(founder_count(ips.len())).copied()),
            faults: FaultInjector::new(random.next()),
            watch: Watch::default(),
            observer: Some(Observer::default()),
            next_undemote_ms: 0,
            random,
            now,
            net,
        };
        world.replace_machines(ips.len());
        Ok(world)
    }

    /// Replaces all machines with this number of new ones, which do not run yet. New clients connect to them.
    pub(super) fn replace_machines(&mut self, nodes: usize) {
        let ips = ips(nodes);
        let new = |ip: &IpAddr| {
            let seed = self.random.next();
            let mut machine = Machine::new(*ip, founders(&ips), &self.net, &self.now, seed);
            machine.features = self.options.features;
            machine.bucket = self.store.as_ref().map(|it| it.bucket.clone());
            machine
        };
        self.machines = ips.iter().map(new).collect();
        let addresses = self.machines.iter().map(|it| it.address().to_string());
        let config = ClientConfig {
            bootstrap: addresses.collect::<Vec<_>>().join(","),
            ..self.shared.config.clone()
        };
        let replicas = match nodes {
            // The default, so that the topics get more replicas in a larger cluster.
            1 if self.has(Feature::Recovery) => -1,
            nodes => founder_count(nodes) as i16,
        };
        self.shared = self.shared.fork(config, replicas);
        let hosts = ips.into_iter().chain([CLIENTS, SOURCE]).collect();
        self.faults.replace_servers(nodes, hosts);
    }

    pub(super) fn has(&self, feature: Feature) -> bool {
        self.options.features.has(feature)
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.now.load(Ordering::Relaxed)
    }

    /// The newest metadata that any server has had.
    pub(super) fn image(&self) -> Result<Arc<MetadataImage>> {
        self.watch
            .newest()
            .cloned()
            .context("no server has started")
    }

    /// Adds a fault of the whole cluster to the log.
    pub(super) fn note(&mut self, fault: Fault) {
        self.faults.record(self.now_ms(), fault, None);
    }

    /// Advances the simulated time by a millisecond, and checks the rules that always hold.
    pub(super) fn step(&mut self) -> Result<()> {
        let now_ms = self.now_ms() + 1;
        self.now.store(now_ms, Ordering::Relaxed);
        self.shared.ledger.lock().now_ms = BEGIN_MS + now_ms as i64;
        SHOWN_MS.set(now_ms);
        self.net.advance(now_ms);
        let source = self.source.as_ref().map(|it| &it.machine);
        let all = || self.machines.iter().chain(source);
        for machine in all() {
            machine.run_until(now_ms);
        }
        self.clients.run_until(now_ms);
        if let Some(panic) = panics::take() {
            return Err(anyhow!("{panic}"));
        }
        if let Some(error) = all().find_map(Machine::failure) {
            return Err(anyhow!("a server does not start: {error}"));
        }
        self.machines.iter_mut().try_for_each(Machine::supervise)?;
        let before = self.watch.newest().cloned();
        self.watch.observe(&self.machines)?;
        if let Some(image) = self.watch.newest().cloned()
            && before.is_none_or(|before| !Arc::ptr_eq(&before, &image))
            && self.observer.is_some()
        {
            self.note_metadata(&image)?;
        }
        if let Some(observer) = &mut self.observer {
            let source = self.source.as_ref().map(|it| &it.machine);
            observer.observe(&mut self.shared.ledger.lock(), &self.machines, source)?;
        }
        self.carry_out_orders()
    }

    /// Follows a change of the newest metadata.
    fn note_metadata(&mut self, image: &MetadataImage) -> Result<()> {
        let mut ledger = self.shared.ledger.lock();
        if let Some(lost) = self.lost.as_ref().filter(|_| ledger.topics.is_empty()) {
            lost.copy_records_to(&mut ledger)?;
        }
        for (id, topic) in ledger.topics.iter_mut().filter(|(_, it)| !it.is_at_source) {
            topic.is_deleted = image.topic_by_id(*id).is_none();
        }
        if let Some(store) = &mut self.store {
            store.note_metadata(image, &mut ledger)?;
        }
        self.check_cutover(image)
    }

    /// Advances the time while servers, network, store and source have faults. The faults go on until [`Self::end_faults`].
    pub(super) fn suffer(&mut self, time_ms: u64) -> Result<()> {
        for _ in 0..time_ms {
            self.step()?;
            self.audit_store()?;
            self.disturb_store();
            self.disturb_source()?;
            let now_ms = self.now_ms();
            self.faults.update(now_ms, &mut self.machines, &self.net)?;
        }
        Ok(())
    }

    pub(super) fn end_faults(&mut self) -> Result<()> {
        self.store.iter().for_each(Store::end_faults);
        self.source.iter_mut().try_for_each(Source::end_fault)?;
        if self.has(Feature::Tiering) || self.has(Feature::Queues) {
            // A leader with a wrong clock offloads nothing, deletes no object, and keeps delayed records waiting.
            self.machines.iter().for_each(|it| it.set_clock(0));
        }
        self.faults.end(&mut self.machines, &self.net)
    }

    /// Carries out the operator's orders at the machines.
    fn carry_out_orders(&mut self) -> Result<()> {
        for machine in self.machines.iter().filter(|one| one.server().is_some()) {
            self.orders.note_serving(machine.ip);
        }
        while let Some((ip, order)) = self.orders.next_order() {
            let is_whole = self.watch.find_problem(&self.machines).is_none()
                && !self.machines.iter().any(Machine::is_sick);
            let Some(at) = self.machines.iter().position(|machine| machine.ip == ip) else {
                continue;
            };
            let machine = &mut self.machines[at];
            let fault = match order {
                Order::Release => {
                    machine.is_in_use = false;
                    continue;
                }
                // The disk may have the only copy of a record while the cluster is not healthy.
                Order::ReplaceDisk | Order::Restore if !is_whole => continue,
                Order::ReplaceDisk => Fault::EmptyDisk,
                Order::Restore if !machine.has_backup() => continue,
                Order::Restore => Fault::OldDisk,
                Order::Begin => Fault::Joins,
                Order::End => Fault::Leaves,
            };
            self.shared
                .ledger
                .lock()
                .note_other_disk(order == Order::Restore);
            self.faults.clear(at, &self.net);
            match order {
                Order::Restore => machine.restore_disk(),
                _ => machine.replace_disk(),
            }
            machine.is_in_use = order != Order::End;
            if machine.is_in_use {
                machine.boot()?;
            }
            let now_ms = self.now.load(Ordering::Relaxed);
            self.faults.record(now_ms, fault, Some(at + 1));
        }
        Ok(())
    }

    pub(super) fn wait(&mut self, time_ms: u64) -> Result<()> {
        (0..time_ms).try_for_each(|_| self.step())
    }

    /// The nodes that are degraded or recovering in the newest metadata.
    pub(super) fn judged_nodes(&self) -> Vec<i32> {
        let image = self.watch.newest();
        image.map_or_else(Vec::new, |image| watch::judged_nodes(image))
    }

    /// Ends the verdicts on nodes that work well again, as an operator can. After relapses they would last for minutes.
    pub(super) fn end_verdicts(&mut self) {
        if self.now_ms() < self.next_undemote_ms {
            return;
        }
        let judged = self.judged_nodes();
        for machine in self.machines.iter().filter(|it| !it.is_sick()) {
            if machine
                .server()
                .is_some_and(|it| judged.contains(&it.node_id()))
            {
                machine.undemote();
                self.next_undemote_ms = self.now_ms() + UNDEMOTE_INTERVAL_MS;
            }
        }
    }

    /// Advances the time until nothing is missing, and ends verdicts meanwhile. The longer that takes, the less often it looks.
    pub(super) fn wait_at_most(
        &mut self,
        limit_ms: u64,
        what: &str,
        missing: impl Fn(&Self) -> Result<Option<String>>,
    ) -> Result<()> {
        let begun_ms = self.now_ms();
        while let Some(missing) = missing(self)? {
            let passed_ms = self.now_ms() - begun_ms;
            ensure!(
                passed_ms < limit_ms,
                "{what} takes more than {} s without faults: {missing}; problem of the cluster: {:?}",
                limit_ms / 1000,
                self.watch.find_problem(&self.machines)
            );
            self.end_verdicts();
            self.wait((passed_ms / 8).clamp(1, MAX_LOOK_INTERVAL_MS))?;
        }
        Ok(())
    }

    /// As [`Self::wait_at_most`], with the time limit of a cluster without clients.
    pub(super) fn wait_for(
        &mut self,
        what: &str,
        missing: impl Fn(&Self) -> Result<Option<String>>,
    ) -> Result<()> {
        self.wait_at_most(HEAL_TIMEOUT_MS, what, missing)
    }

    /// Advances the time until the cluster is healthy.
    pub(super) fn heal(&mut self) -> Result<()> {
        self.wait_for("healing", |it| Ok(it.watch.find_problem(&it.machines)))
    }

    /// Starts a client.
    pub(super) fn begin(
        &self,
        name: &str,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> Task {
        (name.to_owned(), self.clients.spawn(work))
    }

    /// Advances the time until the tasks are done.
    pub(super) fn finish(&mut self, tasks: &[Task], what: &str) -> Result<()> {
        self.finish_within(FINISH_TIMEOUT_MS, tasks, what)
    }

    /// As [`Self::finish`], with another time limit.
    pub(super) fn finish_within(
        &mut self,
        limit_ms: u64,
        tasks: &[Task],
        what: &str,
    ) -> Result<()> {
        self.wait_at_most(limit_ms, what, |_| {
            let working = tasks.iter().find(|(_, task)| !task.is_finished());
            Ok(working.map(|(name, _)| format!("{name} still works")))
        })
    }

    /// Creates a topic, and waits until the cluster is healthy.
    pub(super) fn create_topic(
        &mut self,
        topic: &'static str,
        partitions: i32,
        settings: &[(&str, &str)],
    ) -> Result<()> {
        let (shared, settings) = (self.shared.clone(), owned(settings));
        self.call("creating a topic", async move {
            shared.create_topic(topic, partitions, &settings).await;
        })?;
        self.heal()
    }

    /// Sets one setting, or removes it with `None`.
    pub(super) fn change_setting(
        &mut self,
        resource: ConfigResource<'static>,
        name: &'static str,
        value: Option<&'static str>,
    ) -> Result<()> {
        let shared = self.shared.clone();
        self.call("changing a setting", async move {
            shared.change_setting(resource, name, value).await;
        })
    }

    /// A client that bootstraps from one node, because a paused node would delay it.
    pub(super) fn connect_to(&mut self, node: Node, topic: &'static str) -> Result<Client> {
        let config = ClientConfig {
            bootstrap: self.machines[node.at].address().to_string(),
            ..self.shared.config.clone()
        };
        let shared = self.shared.fork(config, self.shared.replicas);
        self.call("connecting", tiered::connect(shared, topic))
    }

    /// Runs a client to its end.
    pub(super) fn call<T: Send + 'static>(
        &mut self,
        what: &str,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T> {
        let result = Arc::new(Mutex::new(None));
        let place = result.clone();
        let task = self.begin("its client", async move {
            let done = work.await;
            *place.lock() = Some(done);
        });
        self.finish(&[task], what)?;
        result.lock().take().context("it has no result")
    }
}
