//! The phase in which all disks are lost, and a new cluster is recovered from object storage.
//!
//! The new cluster consists of one or three nodes, and starts from the newest state or from a backup. Faults continue during the
//! restore. The restore must finish with equal replicas, and no offset may be reused. The new cluster uploads to the same bucket,
//! and the objects of both clusters must pass the checks of `dlog remote verify`.

use std::sync::Arc;

use anyhow::{Context as _, Result};

use super::{FOUNDERS, INPUT, OUTPUT, World};
use crate::Feature;
use crate::copies::{Contents, Offloaded, Plan, Recover, judge};
use crate::faults::Fault;
use crate::ledger::Ledger;
use crate::machine::Machine;
use crate::process::Process;
use crate::watch::Watch;

/// Time in which the recovery and the restore have faults, in ms.
const RECOVERY_FAULTS_MS: u64 = 4_000;

/// A cluster that has lost its disks.
pub(super) struct Lost {
    ledger: Ledger,
    recover: Arc<Recover>,
}

impl Lost {
    /// Adds the records of the recovery's plan to the ledger of the new cluster, which must be founded.
    pub(super) fn copy_records_to(&self, new: &mut Ledger) -> Result<()> {
        let plan = self.recover.plan()?;
        new.is_recovered = true;
        for (id, topic) in self.ledger.topics.iter().filter(|(_, it)| !it.is_at_source) {
            let ends = plan.ends.iter().filter(|(it, _)| it.topic == *id);
            let ends = ends.map(|(it, end)| (it.partition, *end));
            let restored = topic.restored(ends, Feature::Recovery);
            if !restored.partitions.is_empty() {
                new.topics.insert(*id, restored);
            }
        }
        Ok(())
    }
}

/// The old ledger applies policies only at intervals, so it can miss a last change to compaction. The new cluster then compacts.
fn allow_compaction(old: &mut Ledger, new: &Ledger) {
    for (id, ..) in new.partitions().filter(|(.., it)| it.compactable_end > 0) {
        let topic = old.topics.get_mut(&id.topic);
        if let Some(partition) = topic.and_then(|it| it.partitions.get_mut(&id.partition)) {
            partition.compactable_end = partition.end;
        }
    }
}

impl World {
    /// See the module's documentation. Afterwards the new cluster is healthy, and has all users and topics.
    pub(super) fn lose_disks_and_recover(&mut self) -> Result<()> {
        let old = self.lose_disks()?;
        self.queues.iter().for_each(|it| it.note_recovery(&old));
        self.store()?.verify(&old.cluster, true)?;
        let Lost {
            ledger: mut old,
            recover,
        } = self.recover(old)?;
        let plan = recover.plan()?;
        allow_compaction(&mut old, &self.shared.ledger.lock());
        let restored = judge::check(&old, &plan, &self.read(&plan)?);
        restored.context("the restored records are wrong")?;
        // The recovered state may be older than each of these steps.
        self.create_users()?;
        if self.has(Feature::Mirror) {
            self.cut_over_again()?;
        }
        self.create_topics()?;
        self.write_new_records(&[INPUT, OUTPUT])?;
        judge::check_new_offsets(&old, &plan, &self.shared.ledger.lock())
    }

    /// Ends all servers and clients. Returns the ledger of the lost cluster.
    fn lose_disks(&mut self) -> Result<Ledger> {
        self.note(Fault::LostDisks);
        self.end_source();
        for (at, machine) in self.machines.iter_mut().enumerate() {
            self.faults.clear(at, &self.net);
            machine.lose_power();
            machine.replace_disk();
            machine.is_in_use = false;
        }
        self.clients = Process::begin(self.now_ms())?;
        while self.orders.next_order().is_some() {}
        self.watch = Watch::default();
        if let Some(store) = &mut self.store {
            store.offloaded = Offloaded::default();
        }
        self.shared = self.shared.apart();
        Ok(std::mem::take(&mut self.shared.ledger.lock()))
    }

    /// Founds a new cluster while faults happen, and waits until it has restored everything.
    fn recover(&mut self, ledger: Ledger) -> Result<Lost> {
        let nodes = [1, FOUNDERS, FOUNDERS][self.random.index(3)];
        let mut backups = self.store()?.backups(&ledger.cluster)?;
        let backup = (!backups.is_empty() && self.random.chance(50))
            .then(|| backups.swap_remove(self.random.index(backups.len())));
        tracing::info!(nodes, backup, "the recovery begins");
        let recover = Recover::new(self.bucket()?, &ledger.cluster, backup, nodes as u16);
        let recover = Arc::new(recover);
        self.replace_machines(nodes);
        self.machines[0].recover = Some(recover.clone());
        self.lost = Some(Lost { ledger, recover });
        for machine in &mut self.machines {
            machine.is_in_use = true;
            machine.boot()?;
        }
        self.suffer(RECOVERY_FAULTS_MS)?;
        self.end_faults()?;
        self.heal().context("the restore does not finish")?;
        self.lost.take().context("no cluster was lost")
    }

    /// The records that the leaders have in the partitions of a plan.
    fn read(&mut self, plan: &Plan) -> Result<Contents> {
        self.wait_for("the restore", |world| {
            let servers: Vec<_> = world.machines.iter().filter_map(Machine::server).collect();
            Ok((!plan.is_led(&servers))
                .then(|| "a leader has not committed its records".to_owned()))
        })?;
        let mut contents = Contents::new();
        for server in self.machines.iter().filter_map(Machine::server) {
            contents.extend(plan.read_led(&server)?);
        }
        Ok(contents)
    }
}
