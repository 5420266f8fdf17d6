//! The object store of a run: its faults, and the checks of its copies while the cluster works.
//!
//! The store is slow, rejects requests, loses responses, and applies writes after reporting that they failed. Such a write is never
//! delayed by more than an eighth of `dlog.remote.delete.delay.ms`, because the servers rely on that bound.

use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use dlog_backup::losses;
use dlog_backup::verify::{self, Depth};
use dlog_metadata::MetadataImage;
use dlog_objects::SimFaults;
use dlog_remote::names::Names;

use super::{STATES, World};
use crate::clients::{self, Load};
use crate::copies::{Bucket, Offloaded, Plan, Recover, judge};
use crate::faults::Fault;
use crate::ledger::{Ledger, Observer};
use crate::machine::{Machine, SimTime};
use crate::{Feature, Features};

/// Longest time for which the faults stay the same, in ms.
const MAX_FAULT_MS: u64 = 3_000;

/// Time between two checks of the offloaded records, in ms.
const OFFLOADED_INTERVAL_MS: u64 = 50;

/// Time between two rehearsals of a recovery, in ms.
const REHEARSAL_INTERVAL_MS: u64 = 1_000;

/// Time limit for a healthy cluster to copy its records, in ms. It includes the pause after failed changes.
const MAX_CATCH_UP_MS: i64 = 25_000;

/// Time in which clients write to a healthy cluster, in ms.
const NEW_WORK_MS: u64 = 500;

/// See the module's documentation.
pub(super) struct Store {
    pub(super) bucket: Arc<Bucket>,
    pub(super) offloaded: Offloaded,
    /// The time at which the faults change, in ms.
    next_fault_ms: u64,
    /// The time of the next rehearsal, in ms.
    next_rehearsal_ms: u64,
    /// The name of the last backup that was checked.
    audited: Option<String>,
}

impl Store {
    pub(super) fn new(features: Features, seed: u64, now: &SimTime) -> Self {
        Self {
            bucket: Arc::new(Bucket::new(features, seed, now)),
            offloaded: Offloaded::default(),
            next_fault_ms: 0,
            next_rehearsal_ms: 0,
            audited: None,
        }
    }

    pub(super) fn end_faults(&self) {
        self.bucket.set_faults(SimFaults::default());
    }

    /// Follows new metadata. A topic whose restore begins gets the records of its plan in the ledger.
    pub(super) fn note_metadata(
        &mut self,
        image: &MetadataImage,
        ledger: &mut Ledger,
    ) -> Result<()> {
        self.offloaded.note(image);
        for (topic, restore) in image.restores() {
            let original = ledger.topics.get(&restore.topic);
            let (Some(original), None) = (original, ledger.topics.get(&topic.id)) else {
                continue;
            };
            let archive = self.bucket.archive(&restore.cluster)?;
            let copies = self.bucket.inspect(async {
                let (plan, _) = archive.read_backup(&restore.backup).await?;
                Ok(archive.read_partitions(&plan).await?)
            })?;
            let ends = copies.iter().map(|it| (it.id.partition, it.offsets.end));
            let restored = original.restored(ends, Feature::Restore);
            ledger.topics.insert(topic.id, restored);
        }
        Ok(())
    }

    /// The names of the backups that have not expired, the oldest first.
    pub(super) fn backups(&self, cluster: &str) -> Result<Vec<String>> {
        let archive = self.bucket.archive(cluster)?;
        let listing = async { Ok(archive.list_backups().await?) };
        let mut backups = self.bucket.inspect(listing)?.backups;
        backups.retain(|backup| backup.expires_ms > Some(self.bucket.now_ms()));
        Ok(backups.into_iter().map(|backup| backup.name).collect())
    }

    /// Checks what a recovery would get now: from a new backup, and from the newest state.
    fn audit(&mut self, ledger: &mut Ledger) -> Result<()> {
        let newest = self.backups(&ledger.cluster)?.pop();
        if let Some(name) = newest.filter(|name| Some(name) != self.audited.as_ref()) {
            let checked = self.rehearse(ledger, Some(name.clone()));
            checked.with_context(|| format!("the backup {name}"))?;
            self.audited = Some(name);
        }
        let plan = self.newest(ledger)?;
        judge::note_promise(ledger, &plan);
        Ok(())
    }

    /// Checks the newest state in the store, and returns its plan.
    fn newest(&self, ledger: &Ledger) -> Result<Plan> {
        self.rehearse(ledger, None)
            .context("the newest state in the store")
    }

    fn rehearse(&self, ledger: &Ledger, backup: Option<String>) -> Result<Plan> {
        let recover = Recover::new(&self.bucket, &ledger.cluster, backup, 1);
        let (plan, contents) = self.bucket.inspect(recover.rehearse())?;
        judge::check(ledger, &plan, &contents)?;
        Ok(plan)
    }

    /// The first thing from before a time that the store lacks.
    fn find_lack(&self, ledger: &Ledger, until_ms: i64) -> Result<Option<String>> {
        let archive = self.bucket.archive(&ledger.cluster)?;
        let reading = async { Ok(archive.newest_metadata().await?) };
        if self.bucket.inspect(reading)?.is_none() {
            return Ok(Some("it has no metadata".to_owned()));
        }
        let complete = judge::check_complete(ledger, &self.newest(ledger)?, until_ms);
        Ok(complete.err().map(|error| error.to_string()))
    }

    /// Makes the checks of `dlog remote verify`.
    pub(super) fn verify(&self, cluster: &str, is_lost: bool) -> Result<()> {
        let archive = self.bucket.archive(cluster)?;
        let now_ms = Some(self.bucket.now_ms());
        let verifying = verify::cluster_at(&archive, &[], now_ms, Depth::Checksums, |_, _| ());
        let verifying = async { Ok(verifying.await?) };
        let mut problems = self.bucket.inspect(verifying)?.problems;
        // A loss of the disks or the deletion of a topic may interrupt uploads. The judge finds objects that are missing for longer.
        let causes = [
            losses::NO_MANIFEST,
            losses::NO_TAIL,
            losses::NO_METADATA,
            losses::NOT_COPIED,
        ];
        let is_interrupted = |problem: &String| {
            (is_lost || problem.contains("a deleted topic"))
                && causes.iter().any(|cause| problem.ends_with(cause))
        };
        problems.retain(|problem| !is_interrupted(problem));
        ensure!(problems.is_empty(), "the store has damage: {problems:?}");
        Ok(())
    }
}

impl World {
    pub(super) fn store(&self) -> Result<&Store> {
        self.store.as_ref().context("the run has no store")
    }

    pub(super) fn bucket(&self) -> Result<&Arc<Bucket>> {
        Ok(&self.store()?.bucket)
    }

    /// The names of the cluster's objects.
    pub(super) fn names(&self) -> Result<Names> {
        Ok(Names::of_cluster(&self.shared.ledger.lock().cluster)?)
    }

    /// Draws new faults of the store if their time has come.
    pub(super) fn disturb_store(&mut self) {
        let now_ms = self.now_ms();
        if let Some(store) = self.store.as_mut().filter(|it| it.next_fault_ms <= now_ms) {
            store.next_fault_ms = now_ms + self.random.below(MAX_FAULT_MS);
            let faults = Bucket::draw_faults(&mut self.random);
            store.bucket.set_faults(faults);
            self.note(Fault::Store(faults));
        }
    }

    /// Makes the checks of the store that are due. A cluster that is being recovered has no copies yet.
    pub(super) fn audit_store(&mut self) -> Result<()> {
        let now_ms = self.now_ms();
        if self.lost.is_some() {
            return Ok(());
        }
        if self.has(Feature::Tiering) && now_ms.is_multiple_of(OFFLOADED_INTERVAL_MS) {
            let (store, image, names) = (self.store()?, self.image()?, self.names()?);
            let objects = store.bucket.objects();
            store.offloaded.check(
                (&image, &self.shared.ledger.lock()),
                &self.machines,
                &objects,
                &names,
            )?;
        }
        // The ledger cannot see the records of a server that starts.
        if let Some(store) = self
            .store
            .as_mut()
            .filter(|it| it.next_rehearsal_ms <= now_ms)
            && now_ms.is_multiple_of(Observer::DELAY_MS)
            && !self.machines.iter().any(Machine::is_starting)
        {
            store.next_rehearsal_ms = now_ms + REHEARSAL_INTERVAL_MS;
            store.audit(&mut self.shared.ledger.lock())?;
        }
        Ok(())
    }

    fn find_lack(&self, until_ms: i64) -> Result<Option<String>> {
        self.store()?
            .find_lack(&self.shared.ledger.lock(), until_ms)
    }

    /// Waits until the store, if there is one, has all records that are committed now.
    pub(super) fn wait_for_copies(&mut self) -> Result<()> {
        let Some(store) = &self.store else {
            return Ok(());
        };
        let begun_ms = store.bucket.now_ms();
        while let Some(lack) = self.find_lack(begun_ms)? {
            let is_in_time = self.bucket()?.now_ms() < begun_ms + MAX_CATCH_UP_MS;
            ensure!(is_in_time, "the store does not catch up: {lack}");
            self.wait(REHEARSAL_INTERVAL_MS)?;
        }
        Ok(())
    }

    /// Waits until the store claims to be complete until now. No node of a healthy cluster may hold that time back.
    pub(super) fn wait_for_advancing_claim(&mut self) -> Result<()> {
        let begun_ms = self.bucket()?.now_ms();
        loop {
            let plan = self.store()?.newest(&self.shared.ledger.lock())?;
            let until_ms = plan.complete_until_ms;
            if until_ms >= Some(begun_ms) {
                return Ok(());
            }
            ensure!(
                self.bucket()?.now_ms() < begun_ms + MAX_CATCH_UP_MS,
                "the store still claims to be complete only until {until_ms:?}"
            );
            self.wait(Bucket::CATCH_UP_MS)?;
        }
    }

    /// Waits until no server reports failed uploads. Tails may have caught up while a partition still waits for its next retry.
    fn wait_for_retries(&mut self) -> Result<()> {
        let deadline_ms = self.now_ms() + MAX_CATCH_UP_MS as u64;
        while let Some(problem) = self.find_failed_upload() {
            ensure!(
                self.now_ms() < deadline_ms,
                "uploads keep failing without faults: {problem}"
            );
            self.wait(REHEARSAL_INTERVAL_MS)?;
        }
        Ok(())
    }

    fn find_failed_upload(&self) -> Option<String> {
        let servers = self.machines.iter().filter_map(Machine::server);
        servers
            .flat_map(|server| server.remote.status(&server).problems)
            .find(|problem| problem.contains("cannot be uploaded"))
    }

    /// Checks that the store of a healthy cluster catches up, gets new records in time, and has no damage.
    pub(super) fn check_copies(&mut self) -> Result<()> {
        self.wait_for_copies()?;
        self.wait_for_retries()?;
        self.wait_for_advancing_claim()?;
        self.write_new_records(&[])?;
        let written_ms = self.bucket()?.now_ms();
        self.wait(Bucket::CATCH_UP_MS)?;
        if let Some(lack) = self.find_lack(written_ms)? {
            anyhow::bail!("a healthy cluster copies too late: {lack}");
        }
        let (store, mut ledger) = (self.store.as_mut(), self.shared.ledger.lock());
        let store = store.context("the run has no store")?;
        store.audit(&mut ledger)?;
        let cluster = ledger.cluster.clone();
        drop(ledger);
        // A late upload of a deleted topic looks like a new partition until the next cleaning, or the next copy of the metadata.
        let verified = store.verify(&cluster, false);
        if verified
            .as_ref()
            .is_err_and(|error| error.to_string().contains(losses::NO_METADATA))
        {
            self.wait(MAX_CATCH_UP_MS as u64)?;
            return self.store()?.verify(&cluster, false);
        }
        verified
    }

    /// Writes to the topic with tombstones and to these ones, with clients that have a history of their own.
    pub(super) fn write_new_records(&mut self, topics: &[&'static str]) -> Result<()> {
        let shared = self.shared.apart();
        let erasing = clients::set_and_erase(shared.clone(), STATES);
        let mut working = vec![self.begin("the producer of tombstones", erasing)];
        for (process, topic) in (1..).zip(topics.iter().copied()) {
            let work = clients::produce(shared.clone(), process, Load { topic, keys: 0 });
            working.push(self.begin(&format!("the producer of {topic}"), work));
        }
        let count = || shared.ledger.lock().offsets_of(STATES).len();
        let before = count();
        self.wait(NEW_WORK_MS)?;
        self.wait_for("writing", |_| {
            Ok((count() == before).then(|| "the cluster takes no records".to_owned()))
        })?;
        shared.end_work();
        self.finish(&working, "writing")
    }
}
