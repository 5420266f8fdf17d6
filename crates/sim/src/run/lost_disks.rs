//! A run in which all disks are lost, and a new cluster is recovered from object storage.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use anyhow::{Context as _, Result, ensure};
use dlog_backup::losses;
use dlog_backup::verify::{self, Depth};
use dlog_env::SplitMix;
use dlog_objects::SimFaults;

use super::store_faults::StoreFaults;
use super::{FOUNDERS, HEAL_TIMEOUT_MS, INPUT, OUTPUT, World};
use crate::clients::{self, Load, Shared};
use crate::copies::{Bucket, Contents, Ledger, Plan, Recover, judge};
use crate::faults::Fault;
use crate::machine::Machine;
use crate::process::Process;
use crate::watch::{self, Watch};

/// A compacted topic with tombstones.
const STATES: &str = "states";

/// Time between two checks of the store, in ms.
const AUDIT_INTERVAL_MS: u64 = 1_000;

/// Time limit for a healthy cluster to copy its records, in ms. It includes the pause after failed changes.
const MAX_CATCH_UP_MS: i64 = 25_000;

/// Time in which the recovery and the restore have faults, in ms.
const RECOVERY_FAULTS_MS: u64 = 4_000;

/// Time in which clients write to a healthy cluster, in ms.
const NEW_WORK_MS: u64 = 500;

/// See the module's documentation.
pub(super) struct LostDisks<'a> {
    world: &'a mut World,
    bucket: Arc<Bucket>,
    random: SplitMix,
    /// The records of the cluster that runs.
    ledger: Ledger,
    store_faults: StoreFaults,
    /// The name of the last backup that was checked.
    audited: Option<String>,
}

impl<'a> LostDisks<'a> {
    /// Gives a store to all machines.
    pub(super) fn new(world: &'a mut World) -> Self {
        let mut random = SplitMix(world.options.seed.rotate_left(32) ^ 1);
        let bucket = Bucket::new(random.next(), &world.now);
        for machine in &mut world.machines {
            machine.bucket = Some(bucket.clone());
        }
        Self {
            world,
            bucket,
            random,
            ledger: Ledger::default(),
            store_faults: StoreFaults::default(),
            audited: None,
        }
    }

    pub(super) fn run(mut self) -> Result<()> {
        self.work()?;
        let old = std::mem::take(&mut self.ledger);
        self.lose_disks()?;
        self.verify(&old.cluster)?;
        let plan = self.recover(&old.cluster)?;
        let restored = judge::check(&old, &plan, &self.read(&plan)?);
        restored.context("the restored records are wrong")?;
        self.ledger.inherit(&old, &plan.ends);
        let settled = self.settle(&[INPUT, OUTPUT]);
        settled.context("in the new cluster")?;
        judge::check_new_offsets(&old, &plan, &self.read(&plan)?)?;
        watch::compare(&self.world.machines)?;
        self.verify(&self.ledger.cluster)
    }

    fn step(&mut self) -> Result<()> {
        self.world.step()?;
        let machines = &self.world.machines;
        self.ledger.observe(machines, self.bucket.now_ms())
    }

    fn step_with_faults(&mut self) -> Result<()> {
        self.step()?;
        let (now_ms, world) = (self.world.now_ms(), &mut *self.world);
        self.store_faults
            .update(world, &self.bucket, &mut self.random);
        world.faults.update(now_ms, &mut world.machines, &world.net)
    }

    fn end_faults(&mut self) -> Result<()> {
        self.bucket.set_faults(SimFaults::default());
        let world = &mut *self.world;
        world.faults.end(&mut world.machines, &world.net)
    }

    fn wait(&mut self, time_ms: u64) -> Result<()> {
        (0..time_ms).try_for_each(|_| self.step())
    }

    /// Advances the time until nothing is missing.
    fn wait_for(&mut self, missing: impl Fn(&World) -> Option<String>) -> Result<()> {
        let until_ms = self.world.now_ms() + HEAL_TIMEOUT_MS;
        while let Some(missing) = missing(self.world) {
            ensure!(
                self.world.now_ms() < until_ms,
                "after {} s without faults, {missing}",
                HEAL_TIMEOUT_MS / 1000
            );
            self.step()?;
        }
        Ok(())
    }

    fn heal(&mut self) -> Result<()> {
        self.wait_for(|world| world.watch.find_problem(&world.machines))
    }

    /// The life of the old cluster. It ends in the middle of its faults, or after a calm.
    fn work(&mut self) -> Result<()> {
        self.world.start()?;
        let shared = self.world.shared.clone();
        let creating = self.world.begin("the first client", create(shared.clone()));
        self.world.finish(&[creating], "creating the topics")?;
        self.wait(Bucket::CATCH_UP_MS / 2)?;
        self.world.begin_work();
        (self.world.clients).spawn(clients::set_and_erase(shared, STATES));
        let mut is_audit_due = false;
        for passed_ms in 1..=self.world.options.work_ms {
            self.step_with_faults()?;
            is_audit_due |= passed_ms.is_multiple_of(AUDIT_INTERVAL_MS);
            // The ledger cannot see the records of a server that starts.
            if is_audit_due && !self.world.machines.iter().any(Machine::is_starting) {
                is_audit_due = false;
                self.audit()?;
            }
        }
        if self.random.below(2) == 0 {
            self.end_faults()?;
            self.world.shared.is_over.store(true, Ordering::Relaxed);
            self.settle(&[])?;
            self.audit()?;
        }
        Ok(())
    }

    /// Waits until the cluster is healthy and the store has caught up. Then writes to the topic with tombstones and to these
    /// ones, and checks that the new records reach the store in time.
    fn settle(&mut self, topics: &[&'static str]) -> Result<()> {
        self.heal()?;
        let healed_ms = self.bucket.now_ms();
        while let Some(lack) = self.find_lack(healed_ms)? {
            let is_in_time = self.bucket.now_ms() < healed_ms + MAX_CATCH_UP_MS;
            ensure!(is_in_time, "the store does not catch up: {lack}");
            self.wait(AUDIT_INTERVAL_MS)?;
        }
        self.write_new_records(topics)?;
        let written_ms = self.bucket.now_ms();
        self.wait(Bucket::CATCH_UP_MS)?;
        let complete = judge::check_complete(&self.ledger, &self.newest()?, written_ms);
        complete.context("a healthy cluster copies too late")
    }

    /// The first thing from before a time that the store lacks.
    fn find_lack(&self, until_ms: i64) -> Result<Option<String>> {
        let archive = self.bucket.archive(&self.ledger.cluster)?;
        let reading = async { Ok(archive.newest_metadata().await?) };
        if self.bucket.inspect(reading)?.is_none() {
            return Ok(Some("it has no metadata".to_owned()));
        }
        let complete = judge::check_complete(&self.ledger, &self.newest()?, until_ms);
        Ok(complete.err().map(|error| error.to_string()))
    }

    /// The names of the backups that have not expired, the oldest first.
    fn backups(&self, cluster: &str) -> Result<Vec<String>> {
        let archive = self.bucket.archive(cluster)?;
        let listing = async { Ok(archive.list_backups().await?) };
        let mut backups = self.bucket.inspect(listing)?.backups;
        backups.retain(|backup| backup.expires_ms > Some(self.bucket.now_ms()));
        Ok(backups.into_iter().map(|backup| backup.name).collect())
    }

    /// Checks what a recovery would get now: from a new backup, and from the newest state.
    fn audit(&mut self) -> Result<()> {
        let newest = self.backups(&self.ledger.cluster)?.pop();
        if let Some(name) = newest.filter(|name| Some(name) != self.audited.as_ref()) {
            let checked = self.rehearse(Some(name.clone()));
            checked.with_context(|| format!("the backup {name}"))?;
            self.audited = Some(name);
        }
        self.newest().map(drop)
    }

    /// Checks the newest state in the store, and returns its plan.
    fn newest(&self) -> Result<Plan> {
        self.rehearse(None).context("the newest state in the store")
    }

    fn rehearse(&self, backup: Option<String>) -> Result<Plan> {
        let recover = Recover::new(&self.bucket, &self.ledger.cluster, backup, 1);
        let (plan, contents) = self.bucket.inspect(recover.rehearse())?;
        judge::check(&self.ledger, &plan, &contents)?;
        Ok(plan)
    }

    fn verify(&self, cluster: &str) -> Result<()> {
        let archive = self.bucket.archive(cluster)?;
        let verifying = async { Ok(verify::cluster(&archive, Depth::Checksums, |_, _| ()).await?) };
        let mut problems = self.bucket.inspect(verifying)?.problems;
        if cluster != self.ledger.cluster {
            // The loss may have interrupted uploads. The judge finds objects that are missing for longer.
            let causes = [
                losses::NO_MANIFEST,
                losses::NO_TAIL,
                losses::NO_METADATA,
                losses::NOT_COPIED,
            ];
            problems.retain(|problem| !causes.iter().any(|cause| problem.ends_with(cause)));
        }
        ensure!(problems.is_empty(), "the store has damage: {problems:?}");
        Ok(())
    }

    /// Ends all servers and clients.
    fn lose_disks(&mut self) -> Result<()> {
        let (now_ms, world) = (self.world.now_ms(), &mut *self.world);
        world.faults.record(now_ms, Fault::LostDisks, None);
        for (at, machine) in world.machines.iter_mut().enumerate() {
            world.faults.clear(at, &world.net);
            machine.lose_power();
            machine.replace_disk();
            machine.is_in_use = false;
        }
        world.clients = Process::begin(now_ms)?;
        while world.orders.next_order().is_some() {}
        world.watch = Watch::default();
        Ok(())
    }

    /// Founds a new cluster while faults happen, and waits until it has restored everything.
    fn recover(&mut self, cluster: &str) -> Result<Plan> {
        let nodes = [1, FOUNDERS, FOUNDERS][self.random.below(3) as usize];
        let mut backups = self.backups(cluster)?;
        let backup = (!backups.is_empty() && self.random.below(2) == 0)
            .then(|| backups.swap_remove(self.random.below(backups.len() as u64) as usize));
        tracing::info!(nodes, backup, "the recovery begins");
        let recover = Arc::new(Recover::new(&self.bucket, cluster, backup, nodes as u16));
        self.world.replace_machines(nodes, &mut self.random);
        self.world.machines[0].recover = Some(recover.clone());
        for machine in &mut self.world.machines {
            machine.bucket = Some(self.bucket.clone());
            machine.is_in_use = true;
            machine.boot()?;
        }
        (0..RECOVERY_FAULTS_MS).try_for_each(|_| self.step_with_faults())?;
        self.end_faults()?;
        self.heal().context("the restore does not finish")?;
        recover.plan()
    }

    /// The records that the leaders have in the partitions of a plan.
    fn read(&mut self, plan: &Plan) -> Result<Contents> {
        self.wait_for(|world| {
            let servers: Vec<_> = world.machines.iter().filter_map(Machine::server).collect();
            (!plan.is_led(&servers)).then(|| "a leader has not committed its records".to_owned())
        })?;
        let mut contents = Contents::new();
        for server in self.world.machines.iter().filter_map(Machine::server) {
            contents.extend(plan.read_led(&server)?);
        }
        Ok(contents)
    }

    /// Writes with clients that have a history of their own.
    fn write_new_records(&mut self, topics: &[&'static str]) -> Result<()> {
        let old = self.world.shared.clone();
        let shared = Shared::new(old.config.clone(), old.replicas, self.random.next());
        let erasing = clients::set_and_erase(shared.clone(), STATES);
        let mut working = vec![self.world.begin("the producer of tombstones", erasing)];
        for (process, topic) in (1..).zip(topics.iter().copied()) {
            let work = clients::produce(shared.clone(), process, Load { topic, keys: 0 });
            working.push(self.world.begin(&format!("the producer of {topic}"), work));
        }
        let before = self.ledger.records_of(STATES);
        self.wait(NEW_WORK_MS)?;
        let until_ms = self.world.now_ms() + HEAL_TIMEOUT_MS;
        while self.ledger.records_of(STATES) == before {
            let is_in_time = self.world.now_ms() < until_ms;
            ensure!(is_in_time, "the cluster takes no records");
            self.step()?;
        }
        shared.is_over.store(true, Ordering::Relaxed);
        self.wait_for(|_| {
            let busy = working.iter().find(|(_, task)| !task.is_finished());
            busy.map(|(name, _)| format!("{name} still works"))
        })
    }
}

/// Creates the topic with tombstones, which compaction removes soon.
async fn create(shared: Arc<Shared>) {
    let settings = [
        ("cleanup.policy", "compact"),
        ("segment.ms", "300"),
        ("min.cleanable.dirty.ratio", "0.01"),
        ("delete.retention.ms", "100"),
    ];
    let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned()));
    shared.create_topic(STATES, 3, &settings).await;
}
