//! A run in which old records leave the disks while faults happen. An accident follows (`accidents`), and then the cleaning.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use anyhow::{Context as _, Result, ensure};
use dlog_env::SplitMix;
use dlog_metadata::MetadataImage;
use dlog_objects::SimFaults;
use dlog_remote::names::Names;
use parking_lot::Mutex;

use super::store_faults::StoreFaults;
use super::{HEAL_TIMEOUT_MS, INPUT, JOBS, OUTPUT, World};
use crate::clients::{self, tiered};
use crate::copies::{Bucket, Offloaded};
use crate::faults::Fault;
use crate::machine::Machine;
use crate::watch;

/// A tiered topic whose log start moves on.
const TRIMMED: &str = "trimmed";

/// The settings with which each record leaves the disk as soon as it may.
pub(super) const OFFLOADING: &[(&str, &str)] = &[
    ("remote.storage.enable", "true"),
    ("local.retention.ms", "1"),
];

/// Time between two checks of the store, in ms.
const AUDIT_INTERVAL_MS: u64 = 50;

/// Time limit for the cleaning, in ms. A leader finds orphans in one of seven rounds, at random, and a round takes about 2 s.
const CLEANING_TIMEOUT_MS: u64 = 360_000;

/// See the module's documentation.
pub(super) struct Tiered<'a> {
    pub(super) world: &'a mut World,
    pub(super) bucket: Arc<Bucket>,
    pub(super) random: SplitMix,
    offloaded: Offloaded,
}

impl<'a> Tiered<'a> {
    /// Gives a store to all machines.
    pub(super) fn new(world: &'a mut World) -> Self {
        let mut random = SplitMix(world.options.seed.rotate_left(32) ^ 2);
        let bucket = Bucket::for_tiering(random.next(), &world.now);
        for machine in &mut world.machines {
            machine.bucket = Some(bucket.clone());
        }
        Self {
            world,
            bucket,
            random,
            offloaded: Offloaded::default(),
        }
    }

    pub(super) fn run(mut self) -> Result<()> {
        self.work()?;
        self.have_accident()?;
        let names = self.names()?;
        let cleaned = self.wait_at_most(CLEANING_TIMEOUT_MS, "cleaning", |run| {
            Offloaded::find_unlisted(&*run.image()?, &run.bucket.objects(), &names)
        });
        cleaned.context("the store keeps an object that no manifest lists")
    }

    fn work(&mut self) -> Result<()> {
        self.world.start()?;
        let shared = self.world.shared.clone();
        let (limit, owner) = (
            [("retention.bytes".to_owned(), "4000".to_owned())],
            shared.clone(),
        );
        self.call("creating a topic", async move {
            owner.create_topic(TRIMMED, 2, &limit).await;
        })?;
        for topic in [INPUT, OUTPUT, JOBS, TRIMMED] {
            self.call(
                "tiering a topic",
                tiered::configure(shared.clone(), topic, OFFLOADING),
            )?;
        }
        let names = self.names()?;
        let mut working = self.world.begin_work();
        working.push(self.world.begin(
            "the producer of the trimmed topic",
            clients::set_and_erase(shared.clone(), TRIMMED),
        ));
        let mut store_faults = StoreFaults::default();
        for passed_ms in 1..=self.world.options.work_ms {
            store_faults.update(self.world, &self.bucket, &mut self.random);
            self.world.step()?;
            let image = self.image()?;
            self.offloaded.note(&image);
            if passed_ms.is_multiple_of(AUDIT_INTERVAL_MS) {
                self.offloaded.check(
                    &image,
                    &self.world.machines,
                    &self.bucket.objects(),
                    &names,
                )?;
            }
            let (now_ms, world) = (self.world.now_ms(), &mut *self.world);
            world
                .faults
                .update(now_ms, &mut world.machines, &world.net)?;
        }
        self.bucket.set_faults(SimFaults::default());
        self.world
            .faults
            .end(&mut self.world.machines, &self.world.net)?;
        // A leader with a wrong clock offloads nothing, and deletes no object.
        for machine in &mut self.world.machines {
            machine.set_clock(0);
        }
        shared.is_over.store(true, Ordering::Relaxed);
        self.world
            .finish(&working, "the open work of the clients")?;
        self.world.heal()?;
        self.until_offloaded(INPUT)?;
        self.check_nothing_halted()?;
        let last = self.world.begin_last_readers();
        self.world.finish(&last, "reading everything")?;
        watch::compare(&self.world.machines)
    }

    /// Only an accident may halt a partition.
    fn check_nothing_halted(&self) -> Result<()> {
        for server in self.world.machines.iter().filter_map(Machine::server) {
            let status = server.remote.status(&server);
            let halted = status.tiered.map_or(0, |it| it.halted_partitions);
            ensure!(halted == 0, "without an accident: {:?}", status.problems);
        }
        Ok(())
    }

    pub(super) fn note(&mut self, fault: Fault) {
        let now_ms = self.world.now_ms();
        self.world.faults.record(now_ms, fault, None);
    }

    pub(super) fn image(&self) -> Result<Arc<MetadataImage>> {
        self.world
            .watch
            .newest()
            .cloned()
            .context("no server has started")
    }

    /// The names of the cluster's objects. A server must run.
    pub(super) fn names(&self) -> Result<Names> {
        let server = self.world.machines.iter().find_map(Machine::server);
        Ok(Names::of_cluster(
            &server.context("no server runs")?.identity.cluster_id,
        )?)
    }

    /// Runs a client to its end.
    pub(super) fn call<T: Send + 'static>(
        &mut self,
        what: &str,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T> {
        let result = Arc::new(Mutex::new(None));
        let place = result.clone();
        self.world.clients.spawn(async move {
            let done = work.await;
            *place.lock() = Some(done);
        });
        self.wait_for(what, |_| {
            Ok(result.lock().is_none().then(|| "it goes on".to_owned()))
        })?;
        result.lock().take().context("it has no result")
    }

    pub(super) fn wait(&mut self, time_ms: u64) -> Result<()> {
        (0..time_ms).try_for_each(|_| self.world.step())
    }

    /// Advances the time until nothing is missing.
    pub(super) fn wait_for(
        &mut self,
        what: &str,
        missing: impl Fn(&Self) -> Result<Option<String>>,
    ) -> Result<()> {
        self.wait_at_most(HEAL_TIMEOUT_MS, what, missing)
    }

    fn wait_at_most(
        &mut self,
        limit_ms: u64,
        what: &str,
        missing: impl Fn(&Self) -> Result<Option<String>>,
    ) -> Result<()> {
        let until_ms = self.world.now_ms() + limit_ms;
        while let Some(missing) = missing(self)? {
            ensure!(
                self.world.now_ms() < until_ms,
                "{what} takes more than {} s: {missing}",
                limit_ms / 1000
            );
            self.wait(AUDIT_INTERVAL_MS)?;
        }
        Ok(())
    }

    /// Waits until no running replica of a topic has a record on its disk.
    pub(super) fn until_offloaded(&mut self, topic: &str) -> Result<()> {
        self.wait_for(&format!("offloading {topic}"), |run| {
            let mut servers = run.world.machines.iter().filter_map(Machine::server);
            Ok(servers.find_map(|server| {
                let hosted = server.partitions.topic(topic)?;
                let mut logs = hosted.partitions().iter().filter_map(|it| it.log().ok());
                let log = logs.find(|log| log.local_start_offset() < log.log_end_offset())?;
                let problems = server.remote.status(&server).problems;
                Some(format!(
                    "node {} has it from offset {} on; {problems:?}",
                    server.node_id(),
                    log.local_start_offset()
                ))
            }))
        })
    }
}
