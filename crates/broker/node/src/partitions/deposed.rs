//! Tells the requests of a partition that another node leads it, before the log changes its role.
//!
//! The change of a role needs locks that other threads hold during a sync. *This module takes none of them, and calls no method of
//! the log.*

use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};

use arc_swap::Guard;
use dlog_replication::ReplicaRole;
use dlog_storage::StorageError;
use dlog_storage::record::RecordError;
use kafka_protocol::ResponseError;
use tokio::sync::Notify;

use super::{Partition, Standing};

/// The leader epochs in which this node is known to be deposed.
#[derive(Debug, Default)]
pub(super) struct Deposal {
    /// All leader epochs below this one are over.
    successor_epoch: AtomicI32,
    raised: Notify,
}

impl Deposal {
    /// The epoch of the successor, if the leader of `epoch` is deposed.
    pub(super) fn successor_of(&self, epoch: i32) -> Option<i32> {
        let successor = self.successor_epoch.load(Ordering::SeqCst);
        (epoch < successor).then_some(successor)
    }
}

impl Partition {
    /// Refuses the new and the waiting requests of all leader epochs below `successor_epoch`.
    pub fn depose(&self, successor_epoch: i32) {
        let deposal = &self.roles.deposal;
        let known = &deposal.successor_epoch;
        if known.fetch_max(successor_epoch, Ordering::SeqCst) < successor_epoch {
            deposal.raised.notify_waiters();
            self.wake();
        }
    }

    /// Whether [`Self::depose`] has ended this leader epoch.
    pub fn is_deposed(&self, epoch: i32) -> bool {
        self.roles.deposal.successor_of(epoch).is_some()
    }

    /// The state of the partition, if this node leads it and is not deposed.
    ///
    /// # Errors
    /// `NOT_LEADER_OR_FOLLOWER`.
    pub fn standing_as_leader(&self) -> Result<Guard<Arc<Standing>>, ResponseError> {
        let standing = self.standing();
        if standing.part != ReplicaRole::Lead || self.is_deposed(standing.state.leader_epoch) {
            return Err(ResponseError::NotLeaderOrFollower);
        }
        Ok(standing)
    }

    /// Waits until [`Self::depose`] ends this leader epoch, and returns the error for a waiting append. Poll it before the append,
    /// which may need the lock of the log's writer.
    pub async fn deposed(&self, epoch: i32) -> StorageError {
        let deposal = &self.roles.deposal;
        loop {
            // From here on no notification is missed.
            let raised = deposal.raised.notified();
            if let Some(epoch) = deposal.successor_of(epoch) {
                return RecordError::NotLeader { epoch }.into();
            }
            raised.await;
        }
    }
}
