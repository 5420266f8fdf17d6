//! The ways to lose the only copy of offloaded records. Each happens to a new topic in a healthy cluster, and must lose nothing.
//!
//! They are a missing segment or manifest, the wrong bucket, an unclean election, and an old disk snapshot.

use std::collections::BTreeMap;
use std::ops::Range;

use anyhow::{Context as _, Result, ensure};
use dlog_broker_backup_tasks::{MendRequest, StoreResult, StoreTask};
use dlog_broker_cluster::message::uploads::{Mend, Mended};
use dlog_objects::SimFaults;
use dlog_remote::{Manifest, PartitionId};

use super::{ARCHIVE, World};
use crate::clients::owned;
use crate::clients::tiered::{self, OFFLOADING};
use crate::copies::{Bucket, Offloaded, manifest_in};
use crate::faults::Fault;
use crate::machine::Machine;
use crate::watch::Watch;

/// A topic that is younger than a snapshot of the disk.
const LATER: &str = "later";

/// The settings with which further records stay on the disks.
const KEEPING: &[(&str, &str)] = &[("local.retention.ms", "-2")];

/// Time in which a server without its guards would do the damage, in ms.
const DAMAGE_MS: u64 = 4_000;

/// Time for which a follower is paused, in ms. It stays in sync.
const PAUSE_MS: u64 = 600;

type Accident = (&'static str, fn(&mut World) -> Result<()>);

impl World {
    /// Runs the accident of this seed, and deletes its topic.
    pub(super) fn have_accident(&mut self) -> Result<()> {
        let of_disks: Accident = match self.machines.len() {
            1 => ("an old snapshot of the disk", Self::roll_disk_back),
            _ => ("an unclean election", Self::elect_stale_replica),
        };
        let accidents: [Accident; 4] = [
            of_disks,
            ("a lost segment", Self::lose_segment),
            ("a lost manifest", Self::lose_manifest),
            ("another store", Self::exchange_store),
        ];
        let (name, happen) = accidents[self.options.seed as usize % accidents.len()];
        self.observer = None;
        self.create(ARCHIVE)?;
        self.note(Fault::Accident(name));
        happen(self).with_context(|| format!("after {name}"))?;
        self.heal()?;
        if self.machines.len() > 1 {
            self.trim_without_follower()?;
        }
        self.call(
            "deleting the topic",
            tiered::delete(self.shared.clone(), ARCHIVE),
        )
    }

    /// A released segment is deleted while the disks still have its records.
    fn lose_segment(&mut self) -> Result<()> {
        self.offload(ARCHIVE, 0..10)?;
        self.configure(KEEPING)?;
        self.write(ARCHIVE, 10..30)?;
        let has_copied =
            |run: &Self| {
                Ok((run.manifest(ARCHIVE)?.remote_end() < 30)
                    .then(|| "records are missing".to_owned()))
            };
        self.wait_for("copying", has_copied)?;
        let last = self.manifest(ARCHIVE)?.segments().last().map(|it| it.name);
        self.bucket()?.delete(
            &self
                .names()?
                .segment(self.id(ARCHIVE)?, last.context("no segment")?),
        );
        if self.options.seed % 8 < 4 {
            // The leader lists the objects, and finds the loss.
            self.mend(Mend::Inspect)?;
            self.wait(DAMAGE_MS)?;
        }
        self.configure(OFFLOADING)?;
        self.until_offloaded(ARCHIVE)?;
        self.expect(0..30)
    }

    fn lose_manifest(&mut self) -> Result<()> {
        self.offload(ARCHIVE, 0..20)?;
        self.bucket()?
            .delete(&self.names()?.manifest(self.id(ARCHIVE)?));
        self.write(ARCHIVE, 20..30)?;
        self.wait(DAMAGE_MS)?;
        self.mend(Mend::Repair)?;
        self.until_offloaded(ARCHIVE)?;
        self.expect(0..30)
    }

    /// All nodes run with the URL of an empty store for a while.
    fn exchange_store(&mut self) -> Result<()> {
        let mut real = BTreeMap::new();
        self.restart_all(|bucket| real = bucket.exchange(BTreeMap::new()))?;
        self.write(ARCHIVE, 0..20)?;
        self.wait(DAMAGE_MS)?;
        self.restart_all(|bucket| drop(bucket.exchange(real)))?;
        self.until_offloaded(ARCHIVE)?;
        self.expect(0..20)
    }

    /// The leader offloads records that its follower lacks, and is lost.
    fn elect_stale_replica(&mut self) -> Result<()> {
        self.configure(&[
            ("unclean.leader.election.enable", "true"),
            ("min.insync.replicas", "1"),
        ])?;
        let before = self.random.below(10) as i64;
        self.write(ARCHIVE, 0..before)?;
        let (leader, follower) = self.replicas()?;
        self.machines[follower].kill();
        self.offload(ARCHIVE, before..30)?;
        self.machines[leader].kill();
        // An unclean election may lose committed records.
        self.watch = Watch::default();
        self.machines[follower].boot()?;
        self.write(ARCHIVE, 30..40)?;
        self.expect(0..40)?;
        self.machines[leader].boot()
    }

    /// The only node starts from a snapshot that lacks offloaded records and a whole topic. It takes new records at their offsets.
    fn roll_disk_back(&mut self) -> Result<()> {
        self.offload(ARCHIVE, 0..10)?;
        let snapshot = self.machines[0].snapshot();
        self.restart_all(|_| ())?;
        self.create(LATER)?;
        self.offload(LATER, 0..10)?;
        self.offload(ARCHIVE, 100..120)?;
        let (names, later) = (self.names()?, self.id(LATER)?);
        let mut needed = Vec::new();
        for topic in [ARCHIVE, LATER] {
            let id = self.id(topic)?;
            needed.extend(
                self.manifest(topic)?
                    .segments()
                    .iter()
                    .map(|it| names.segment(id, it.name)),
            );
        }
        self.machines[0].roll_back(snapshot);
        self.watch = Watch::default();
        self.bucket()?.set_faults(SimFaults {
            is_cut: true,
            ..SimFaults::default()
        });
        self.restart_all(|_| ())?;
        self.write(ARCHIVE, 10..20)?;
        self.bucket()?.set_faults(SimFaults::default());
        self.wait(2 * Bucket::SHORT_DELAY_MS)?;
        let objects = self.bucket()?.objects();
        let deleted = needed.iter().find(|name| !objects.contains_key(*name));
        ensure!(
            deleted.is_none(),
            "the only copy of records was deleted: {deleted:?}"
        );
        self.expect(0..20)?;
        let held = self.mend(Mend::Inspect)?.held;
        self.mend(Mend::ForgetHeld(held))?;
        self.ask(StoreTask::UnknownTopic(later.topic, true))
            .map(drop)
    }

    /// Offloaded records are deleted while the follower is paused. It still has them in its log, and may lead next.
    fn trim_without_follower(&mut self) -> Result<()> {
        self.until_offloaded(ARCHIVE)?;
        let ((_, follower), names, mut offloaded) =
            (self.replicas()?, self.names()?, Offloaded::default());
        let client = self.call("connecting", tiered::connect(self.shared.clone(), ARCHIVE))?;
        self.machines[follower].pause();
        self.clients.spawn(async move {
            client
                .delete_records(ARCHIVE, &BTreeMap::from([(0, 15)]))
                .await
        });
        for _ in 0..PAUSE_MS {
            self.step()?;
            offloaded.note(&*self.image()?);
        }
        offloaded.check(
            (&*self.image()?, &self.shared.ledger.lock()),
            &self.machines,
            &self.bucket()?.objects(),
            &names,
        )?;
        self.machines[follower].resume();
        self.heal()
    }

    /// Creates a tiered topic with at most two replicas, so that a majority of the voters is left without one of them.
    fn create(&mut self, topic: &'static str) -> Result<()> {
        let shared = &self.shared;
        let owner = shared.fork(shared.config.clone(), shared.replicas.min(2));
        self.call("creating a topic", async move {
            owner.create_topic(topic, 1, &owned(OFFLOADING)).await;
        })
    }

    fn configure(&mut self, settings: &'static [(&str, &str)]) -> Result<()> {
        self.call(
            "changing settings",
            tiered::configure(self.shared.clone(), ARCHIVE, settings),
        )?;
        // All nodes of a healthy cluster have them.
        self.heal()
    }

    fn write(&mut self, topic: &'static str, numbers: Range<i64>) -> Result<()> {
        Ok(self.call(
            "writing",
            tiered::write(self.shared.clone(), topic, numbers),
        )??)
    }

    fn offload(&mut self, topic: &'static str, numbers: Range<i64>) -> Result<()> {
        self.write(topic, numbers)?;
        self.until_offloaded(topic)
    }

    /// Checks that a reader gets exactly these numbers.
    fn expect(&mut self, numbers: Range<i64>) -> Result<()> {
        let found = self.call("reading", tiered::read(self.shared.clone(), ARCHIVE))??;
        ensure!(
            found.iter().copied().eq(numbers.clone()),
            "a reader gets {found:?} instead of {numbers:?}"
        );
        Ok(())
    }

    fn ask(&mut self, task: StoreTask) -> Result<StoreResult> {
        Ok(self.call(
            "the task of an operator",
            tiered::ask(self.shared.clone(), task),
        )??)
    }

    fn mend(&mut self, task: Mend) -> Result<Mended> {
        let request = MendRequest {
            topic: ARCHIVE.to_owned(),
            partition: Some(0),
            task,
        };
        match self.ask(StoreTask::Mend(request))? {
            StoreResult::Mended(mut results) => results
                .pop()
                .context("no result")?
                .1
                .map_err(anyhow::Error::msg),
            other => anyhow::bail!("unexpected response: {other:?}"),
        }
    }

    /// Kills all servers, changes the store, and waits until they are healthy again.
    fn restart_all(&mut self, change: impl FnOnce(&Bucket)) -> Result<()> {
        self.machines.iter_mut().for_each(Machine::kill);
        change(self.bucket()?);
        let mut in_use = self.machines.iter_mut().filter(|it| it.is_in_use);
        in_use.try_for_each(Machine::boot)?;
        self.heal()
    }

    fn id(&self, topic: &str) -> Result<PartitionId> {
        Ok((self.image()?.topic(topic).context("no topic")?.id, 0).into())
    }

    fn manifest(&self, topic: &str) -> Result<Manifest> {
        Ok(
            manifest_in(&self.bucket()?.objects(), &self.names()?, self.id(topic)?)?
                .unwrap_or_default(),
        )
    }

    /// The machines of the leader and of the follower.
    fn replicas(&self) -> Result<(usize, usize)> {
        let (image, id) = (self.image()?, self.id(ARCHIVE)?);
        let state = image
            .topic_by_id(id.topic)
            .and_then(|it| it.partition(0))
            .context("no partition")?;
        let follower = state
            .replicas
            .iter()
            .copied()
            .find(|node| Some(*node) != state.leader);
        Ok((self.machine_of(state.leader)?, self.machine_of(follower)?))
    }

    fn machine_of(&self, node: Option<i32>) -> Result<usize> {
        let is_it = |machine: &Machine| {
            machine
                .server()
                .is_some_and(|server| Some(server.node_id()) == node)
        };
        self.machines.iter().position(is_it).context("no such node")
    }
}
