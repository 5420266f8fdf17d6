//! Checks that an election counts only the votes of replicas that no longer follow the previous leader.
//!
//! Any other replica can still help that leader to commit a record that the winner lacks.

use std::sync::Arc;

use anyhow::{Result, ensure};
use dlog_broker_context::BrokerState;
use dlog_metadata::MetadataImage;
use dlog_metadata::replica_flags::{Flag, ReplicaFlags};

/// Checks the elections between two states of the metadata that needed two votes.
///
/// # Errors
/// An election for which fewer than two members of the ISR were fenced.
pub fn check(
    before: &MetadataImage,
    after: &MetadataImage,
    servers: &[Arc<BrokerState>],
) -> Result<()> {
    let (old_flags, new_flags) = (ReplicaFlags::of(before), ReplicaFlags::of(after));
    for (winner, key @ (id, index)) in old_flags.replicas(Flag::Unverified) {
        let [Some(old), Some(new)] = [before, after].map(|it| it.topic_by_id(id)?.partition(index))
        else {
            continue;
        };
        let was_compared = |node: &i32| {
            old_flags.has(Flag::Unverified, *node, key)
                && !new_flags.has(Flag::MissedElection, *node, key)
        };
        if old.leader.is_some() || new.leader != Some(winner) || !old.isr.iter().all(was_compared) {
            continue;
        }
        let members = servers.iter().filter(|it| old.isr.contains(&it.node_id()));
        let epochs = members.filter_map(|it| {
            Some(
                it.partitions
                    .topic_by_id(id)?
                    .partition(index)?
                    .leader_epoch(),
            )
        });
        let unfenced = epochs.filter(|epoch| *epoch < old.leader_epoch).count();
        ensure!(
            unfenced <= old.isr.len().saturating_sub(2),
            "an election has counted the vote of a replica in an earlier leader epoch: {old:?} became {new:?}"
        );
    }
    Ok(())
}
