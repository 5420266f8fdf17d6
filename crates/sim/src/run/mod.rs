//! One run: servers and clients work while faults happen. Then all faults end, and the run checks everything.

mod accidents;
mod lost_disks;
mod moving;
mod power_cycle;
mod store_faults;
mod tiered;

use std::cell::Cell;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use dlog_client::ClientConfig;
use dlog_env::{Net, SimNet, SplitMix, TraceEvent};
use dlog_history::{Event, check};
use tokio::task::JoinHandle;

use self::lost_disks::LostDisks;
use self::moving::Moving;
use self::tiered::Tiered;
use crate::clients::secure;
use crate::clients::{
    self, Counter, Load, Machines, Order, RecreatedTopic, Route, ShareGroup, Shared,
};
use crate::entropy;
use crate::faults::{Fault, FaultEvent, FaultInjector};
use crate::machine::{Machine, PEER_PORT, SimTime};
use crate::panics;
use crate::process::Process;
use crate::watch::{self, Watch};

/// Time limit for the clients to finish their work after the last fault, in ms.
const FINISH_TIMEOUT_MS: u64 = 300_000;

/// Time limit for the cluster to become healthy after that, in ms.
const HEAL_TIMEOUT_MS: u64 = 60_000;

/// Number of nodes that found a cluster. A further machine joins later.
const FOUNDERS: usize = 3;

const CLIENTS: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 1, 1));
/// The topic that the workers read.
pub const INPUT: &str = "numbers";
/// The topic that the workers write to.
pub const OUTPUT: &str = "outputs";
/// The topic that is deleted and created again and again.
pub const RECREATED: &str = "mortal";
/// The tiered topic of an accident. It has at most two replicas.
pub const ARCHIVE: &str = "archive";
/// A compacted topic.
const TABLE: &str = "table";
/// The topic of the share group.
const JOBS: &str = "jobs";

thread_local! {
    /// The simulated time for log lines.
    static SHOWN_MS: Cell<u64> = const { Cell::new(0) };
}

/// The time of the simulation that runs in this thread, in ms.
pub fn shown_ms() -> u64 {
    SHOWN_MS.get()
}

/// The parameters of a simulation.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Determines everything in the run.
    pub seed: u64,
    /// Number of machines: one for a single server, or three for a cluster. A fourth machine joins and leaves.
    pub nodes: u8,
    /// Time in which clients work and faults happen, in simulated ms.
    pub work_ms: u64,
    /// The kind of the run.
    pub kind: Kind,
}

/// The kinds of runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Clients work in one cluster.
    Plain,
    /// The same, but clients log in, and have ACLs and quotas.
    Secured,
    /// The servers copy to object storage, lose all disks after the work, and are recovered.
    LostDisks,
    /// A mirror moves topics here from another cluster.
    Mirror,
    /// Old records leave the disks, and an accident threatens their only copy.
    Tiered,
}

impl Options {
    fn is_secured(&self) -> bool {
        self.kind == Kind::Secured
    }
}

/// The result of a simulation.
#[derive(Debug)]
pub struct Outcome {
    /// The operations and results of all clients.
    pub events: Vec<Event>,
    /// The injected faults.
    pub faults: Vec<FaultEvent>,
    /// Simulated time, in ms.
    pub took_ms: u64,
    /// Everything that arrived on the network. The same seed gives the same trace.
    pub trace: Vec<TraceEvent>,
    /// The error that the simulation found.
    pub failure: Option<String>,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} events, {} network arrivals and {} faults in {} s",
            self.events.len(),
            self.trace.len(),
            self.faults.len(),
            self.took_ms / 1000
        )?;
        match &self.failure {
            Some(failure) => write!(f, "\n{failure}"),
            None => Ok(()),
        }
    }
}

/// Runs a simulation in its own thread.
///
/// # Errors
/// If the simulation could not run. The errors that it found are in the outcome.
pub fn simulate(options: Options) -> Result<Outcome> {
    let run = move || {
        entropy::seed(options.seed);
        panics::watch();
        World::new(options)?.run()
    };
    let named = std::thread::Builder::new().name(format!("seed-{}", options.seed));
    let ended = named.spawn(run)?.join();
    ended.map_err(|_| anyhow!("the simulation of seed {} panicked", options.seed))?
}

/// The name of a client, and its task.
type Task = (String, JoinHandle<()>);

struct World {
    options: Options,
    now: SimTime,
    net: SimNet,
    machines: Vec<Machine>,
    /// The source of a mirror.
    source: Option<Machine>,
    clients: Process,
    shared: Arc<Shared>,
    /// The share group, with its topic.
    group: Arc<ShareGroup>,
    /// A topic that is deleted and created again and again.
    recreated: Arc<RecreatedTopic>,
    /// Orders of the operator for the machines of a cluster.
    orders: Arc<Machines>,
    faults: FaultInjector,
    watch: Watch,
}

/// The addresses of this number of machines.
fn ips(machines: usize) -> Vec<IpAddr> {
    let all = (1..=u8::MAX).map(|number| IpAddr::V4(Ipv4Addr::new(10, 0, 0, number)));
    all.take(machines).collect()
}

/// The machines that found a cluster; none for a single server.
fn founders(ips: &[IpAddr]) -> &[IpAddr] {
    match ips.len() {
        1 => &[],
        nodes => &ips[..FOUNDERS.min(nodes)],
    }
}

impl World {
    fn new(options: Options) -> Result<Self> {
        let mut random = SplitMix(options.seed);
        let now = SimTime::new(AtomicU64::new(0));
        let net = SimNet::new(random.next());
        let ips = ips(options.nodes.into());
        let cluster = founders(&ips);
        let machines = ips.iter();
        let machines = machines.map(|ip| Machine::new(*ip, cluster, &net, &now, random.next()));
        let mut machines: Vec<_> = machines.collect();
        for machine in &mut machines {
            machine.is_secured = options.is_secured();
        }
        let addresses = machines.iter().map(|machine| machine.address().to_string());
        let hosts = ips.iter().copied().chain([CLIENTS]).collect();
        let config = ClientConfig {
            timeout: Duration::from_secs(5),
            net: Net::Sim(net.host(CLIENTS)),
            login: options
                .is_secured()
                .then(|| secure::login(secure::WORKER, options.seed)),
            ..ClientConfig::new(addresses.collect::<Vec<_>>().join(","))
        };
        let replicas = match cluster.len() {
            // The default, so that the topics get more replicas in a larger cluster.
            0 if options.kind == Kind::LostDisks => -1,
            nodes => nodes.max(1) as i16,
        };
        Ok(Self {
            options,
            now,
            net,
            machines,
            source: None,
            clients: Process::begin(0)?,
            shared: Shared::new(config, replicas, random.next()),
            group: ShareGroup::new("sharers", JOBS),
            recreated: RecreatedTopic::new(RECREATED),
            orders: Machines::new(cluster, ips.get(FOUNDERS).copied()),
            faults: FaultInjector::new(random.next(), ips.len(), hosts),
            watch: Watch::default(),
        })
    }

    /// Replaces all machines with this number of new ones, which do not run yet.
    fn replace_machines(&mut self, nodes: usize, random: &mut SplitMix) {
        let ips = ips(nodes);
        let new =
            |ip: &IpAddr| Machine::new(*ip, founders(&ips), &self.net, &self.now, random.next());
        self.machines = ips.iter().map(new).collect();
        let hosts = ips.into_iter().chain([CLIENTS]).collect();
        self.faults.replace_servers(nodes, hosts);
    }

    fn now_ms(&self) -> u64 {
        self.now.load(Ordering::Relaxed)
    }

    /// Advances the simulated time by a millisecond.
    fn step(&mut self) -> Result<()> {
        let now_ms = self.now_ms() + 1;
        self.now.store(now_ms, Ordering::Relaxed);
        SHOWN_MS.set(now_ms);
        self.net.advance(now_ms);
        let all = || self.machines.iter().chain(&self.source);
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
        self.carry_out_orders()?;
        self.watch.observe(&self.machines)
    }

    /// Carries out the operator's orders at the machines.
    fn carry_out_orders(&mut self) -> Result<()> {
        for machine in self.machines.iter().filter(|one| one.server().is_some()) {
            self.orders.note_serving(machine.ip);
        }
        while let Some((ip, order)) = self.orders.next_order() {
            let is_whole = self.watch.find_problem(&self.machines).is_none();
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

    /// Advances the time until the tasks are done.
    fn finish(&mut self, tasks: &[Task], what: &str) -> Result<()> {
        let until_ms = self.now_ms() + FINISH_TIMEOUT_MS;
        loop {
            let mut working = tasks.iter().filter(|(_, task)| !task.is_finished());
            let Some((first, _)) = working.next() else {
                return Ok(());
            };
            ensure!(
                self.now_ms() < until_ms,
                "{what} took more than {} s without faults; still working: {first} and {} others; {}",
                FINISH_TIMEOUT_MS / 1000,
                working.count(),
                match self.watch.find_problem(&self.machines) {
                    Some(missing) => format!("the cluster is not healthy: {missing}"),
                    None => "the cluster is healthy".to_owned(),
                }
            );
            self.step()?;
        }
    }

    /// Starts a client.
    fn begin(&self, name: &str, work: impl Future<Output = ()> + Send + 'static) -> Task {
        (name.to_owned(), self.clients.spawn(work))
    }

    fn run(mut self) -> Result<Outcome> {
        let worked = match self.options.kind {
            Kind::Plain | Kind::Secured => self.work(),
            Kind::LostDisks => LostDisks::new(&mut self).run(),
            Kind::Mirror => Moving::new(&mut self).run(),
            Kind::Tiered => Tiered::new(&mut self).run(),
        };
        let failure = worked.err().map(|error| format!("{error:#}"));
        let events = self.shared.recorder.take();
        let judged = check(&events).context("the recorded history is invalid")?;
        let findings = (!judged.findings.is_empty()).then(|| judged.to_string());
        drop(judged);
        Ok(Outcome {
            faults: std::mem::take(&mut self.faults.log),
            took_ms: self.now_ms(),
            trace: self.net.take_trace(),
            failure: failure.or(findings),
            events,
        })
    }

    /// Creates the users. Returns the client of a user without rights.
    fn secure(&mut self) -> Result<Task> {
        let address = format!("{}:{PEER_PORT}", self.machines[0].ip);
        let node = ClientConfig {
            // The first machine founds the cluster, and so is node 1.
            own: Some((1, address.clone())),
            net: self.shared.config.net.clone(),
            ..ClientConfig::new(address)
        };
        let setting_up = self.begin(
            "the administrator",
            secure::set_up(self.shared.clone(), node),
        );
        self.finish(&[setting_up], "creating the users")?;
        Ok(self.begin("the guest", secure::trespass(self.shared.clone())))
    }

    /// Starts the servers, and creates the users and the topics. Returns the client of a user without rights, if there are users.
    fn start(&mut self) -> Result<Option<Task>> {
        for machine in self.machines.iter_mut().take(FOUNDERS) {
            machine.is_in_use = true;
            machine.start()?;
        }
        let guest = self
            .options
            .is_secured()
            .then(|| self.secure())
            .transpose()?;
        let setting_up = set_up(self.shared.clone(), self.group.clone());
        let setting_up = self.begin("the first client", setting_up);
        self.finish(&[setting_up], "creating the topics")?;
        Ok(guest)
    }

    fn work(&mut self) -> Result<()> {
        let guest = self.start()?;
        let counter = Arc::new(Counter::default());
        let mut working = self.begin_counting(&counter)?;
        working.extend(self.begin_work());
        working.extend(guest);
        let until_ms = self.now_ms() + self.options.work_ms;
        while self.now_ms() < until_ms {
            self.step()?;
            let now_ms = self.now_ms();
            self.faults.update(now_ms, &mut self.machines, &self.net)?;
        }
        self.faults.end(&mut self.machines, &self.net)?;
        self.shared.is_over.store(true, Ordering::Relaxed);
        self.finish(&working, "the open work of the clients")?;
        self.heal()?;
        let mut last = self.begin_last_readers();
        let checking = counter.check(self.shared.clone());
        last.push(self.begin("the last reader of the counter", checking));
        self.finish(&last, "reading everything")?;
        watch::compare(&self.machines)?;
        // The quotas of a secured run delay writes on purpose.
        if self.machines.len() > 1 && !self.options.is_secured() {
            self.cycle_power()?;
        }
        Ok(())
    }

    /// Starts the clients that read each topic of the work from its beginning to its end.
    fn begin_last_readers(&self) -> Vec<Task> {
        let last = [
            (91, INPUT, false),
            (92, OUTPUT, true),
            (93, TABLE, false),
            (94, JOBS, false),
        ];
        let last = last.into_iter().map(|(process, topic, committed)| {
            let reading = clients::read_all(self.shared.clone(), process, topic, committed);
            self.begin(&format!("the last reader of {topic}"), reading)
        });
        let mut last: Vec<_> = last.collect();
        let reading =
            clients::recreated::read_last(self.shared.clone(), 95, self.recreated.clone());
        last.push(self.begin("the last reader of the recreated topic", reading));
        last
    }

    /// Advances the time until the cluster is healthy.
    fn heal(&mut self) -> Result<()> {
        let until_ms = self.now_ms() + HEAL_TIMEOUT_MS;
        while let Some(missing) = self.watch.find_problem(&self.machines) {
            ensure!(
                self.now_ms() < until_ms,
                "the cluster is not healthy {} s after the last fault ended: {missing}",
                HEAL_TIMEOUT_MS / 1000
            );
            self.step()?;
        }
        Ok(())
    }

    /// Creates the topic of the counter, and starts its writers.
    fn begin_counting(&mut self, counter: &Arc<Counter>) -> Result<Vec<Task>> {
        let setting_up = self.begin(
            "the owner of the counter",
            Counter::set_up(self.shared.clone()),
        );
        self.finish(&[setting_up], "creating the counter")?;
        let writer = |number| {
            let work = counter.clone().count(self.shared.clone());
            self.begin(&format!("writer {number} of the counter"), work)
        };
        Ok((1..=8).map(writer).collect())
    }

    /// Starts all other clients that work while faults happen.
    fn begin_work(&self) -> Vec<Task> {
        let (shared, group, recreated) = (&self.shared, &self.group, &self.recreated);
        let mut working = Vec::new();
        let loads = [(1, INPUT, 0), (2, INPUT, 0), (3, INPUT, 0)];
        let others = [(4, TABLE, 8), (5, TABLE, 3), (6, JOBS, 0)];
        for (process, topic, keys) in loads.into_iter().chain(others) {
            let work = clients::produce(shared.clone(), process, Load { topic, keys });
            working.push(self.begin(&format!("producer {process} of {topic}"), work));
        }
        for (process, topic) in [(11, INPUT), (12, OUTPUT), (13, OUTPUT), (14, TABLE)] {
            let work = clients::read(shared.clone(), process, topic, process == 12);
            working.push(self.begin(&format!("reader {process} of {topic}"), work));
        }
        for process in 21..=22 {
            let route = Route {
                input: INPUT,
                output: OUTPUT,
            };
            let work = clients::transform(shared.clone(), process, route);
            working.push(self.begin(&format!("transformer {process}"), work));
        }
        for process in 31..=33 {
            let work = clients::read_in_group(shared.clone(), process, INPUT);
            working.push(self.begin(&format!("classic member {process}"), work));
        }
        for process in 41..=42 {
            let work = clients::recreated::produce(shared.clone(), process, recreated.clone());
            working.push(self.begin(&format!("producer {process} of the recreated topic"), work));
        }
        let work = clients::recreated::read(shared.clone(), 43, recreated.clone());
        working.push(self.begin("the reader of the recreated topic", work));
        let work = clients::recreated::recreate(shared.clone(), recreated.clone());
        working.push(self.begin("the owner of the recreated topic", work));
        for number in 1..=2 {
            let work = clients::share(shared.clone(), group.clone());
            working.push(self.begin(&format!("sharer {number}"), work));
        }
        if self.machines.len() > 1 {
            let work = clients::operate(shared.clone(), self.orders.clone());
            working.push(self.begin("the operator", work));
        }
        working
    }
}

/// Creates the permanent topics, and configures the share group.
async fn set_up(shared: Arc<Shared>, group: Arc<ShareGroup>) {
    create_topics(&shared).await;
    group.set_up(&shared).await;
}

async fn create_topics(shared: &Shared) {
    // Short segments, so that many are sealed during a run.
    let sealed = [("segment.ms", "500")];
    let compacted = [
        ("cleanup.policy", "compact"),
        ("segment.ms", "300"),
        ("min.cleanable.dirty.ratio", "0.1"),
    ];
    let topics: [(_, _, &[(&str, &str)]); 4] = [
        (INPUT, 3, &sealed),
        (OUTPUT, 2, &[]),
        (TABLE, 2, &compacted),
        (JOBS, 2, &[]),
    ];
    for (topic, partitions, settings) in topics {
        let settings = settings.iter();
        let settings = settings.map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let settings: Vec<_> = settings.collect();
        shared.create_topic(topic, partitions, &settings).await;
    }
}
