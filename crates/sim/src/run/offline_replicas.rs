//! Failed syncs take the replicas of one node offline. None of them may remain eligible to lead.
//!
//! With the journal, an idle replica can go offline while it has all committed records, so nothing else keeps it out of the ISR.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use dlog_broker_node::partitions::PartitionKey;
use dlog_metadata::replica_flags::{Flag, ReplicaFlags};

use super::World;
use super::progress::Node;
use crate::disks::{Call, CallFault, Failure, FileKind, Files};
use crate::faults::Fault;

/// The duration of the fault, in ms. It includes a pass of the journal.
const FAULT_MS: u64 = 40_000;

const CHECK_INTERVAL_MS: u64 = 100;

/// The number of consecutive checks in which an offline replica may be eligible, while the controller decides.
const MAX_ELIGIBLE_CHECKS: u32 = 80;

impl World {
    /// See the module's documentation.
    pub(super) fn take_replicas_offline(&mut self, faulty: Node) -> Result<()> {
        let fault = CallFault {
            failure: Failure::Always(Call::Sync, libc::EIO),
            files: Files::Of(FileKind::Segment),
        };
        self.impose(Fault::FailingCalls(fault), faulty);
        let (mut checks, mut has_failed) = (BTreeMap::new(), false);
        for _ in 0..FAULT_MS / CHECK_INTERVAL_MS {
            self.wait(CHECK_INTERVAL_MS)?;
            let before = std::mem::take(&mut checks);
            for (key, name) in self.eligible_offline_replicas(faulty)? {
                let count = before.get(&key).map_or(1, |count| count + 1);
                ensure!(
                    count <= MAX_ELIGIBLE_CHECKS,
                    "{name} is offline on node {}, but is a verified member of the ISR",
                    faulty.id
                );
                checks.insert(key, count);
                has_failed = true;
            }
        }
        if has_failed {
            self.expect_report(faulty, "of type failing_io")?;
        }
        Ok(())
    }

    /// The offline replicas of a node that are verified members of an ISR with other members.
    fn eligible_offline_replicas(&self, node: Node) -> Result<Vec<(PartitionKey, String)>> {
        let (image, mut eligible) = (self.image()?, Vec::new());
        let server = self.machines[node.at].server();
        for topic in server.iter().flat_map(|it| it.partitions.topics()) {
            for partition in topic
                .partitions()
                .iter()
                .filter(|it| it.offline_reason().is_some())
            {
                let key = partition.key();
                let state = image.topic_by_id(key.0).and_then(|it| it.partition(key.1));
                if state.is_some_and(|it| it.isr.len() > 1 && it.isr.contains(&node.id))
                    && !ReplicaFlags::of(&image).has(Flag::Unverified, node.id, key)
                {
                    eligible.push((key, format!("{}-{}", topic.name, key.1)));
                }
            }
        }
        Ok(eligible)
    }
}
