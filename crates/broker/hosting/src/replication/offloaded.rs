//! The offloaded records of a leader, as its followers learn of them. Followers never read the store.
//!
//! A leader sends its local start in a tagged field of Fetch that Kafka does not have. A follower that ends before it asks for the
//! state at that offset, and begins there.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dlog_broker_cluster::message::uploads::{OffloadedState, RemoteAnswer, RemoteRequest};
use dlog_broker_cluster::{PeerAnswer, PeerRequest, Purpose};
use dlog_broker_node::partitions::{CopyError, Partition, PartitionKey};
use dlog_replication::NodeId;
use dlog_storage::OffloadedPrefix;

use super::Replication;

/// The number of the tagged field with the local start. A leader without offloaded records leaves it out.
pub const LOCAL_START_TAG: i32 = 1001;

/// Time limit for the leader's answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

impl Replication {
    /// The state of the offloaded records of a partition that this node leads in an epoch.
    pub async fn offloaded_state(
        &self,
        (topic, index): PartitionKey,
        epoch: i32,
    ) -> Result<OffloadedState, String> {
        let topic = self.partitions.topic_by_id(topic);
        let partition = topic.and_then(|topic| topic.partition(index).cloned());
        let partition = partition.ok_or("it does not have the partition")?;
        let read = self.node.run_blocking(move || {
            let prefix = partition
                .online_log()
                .and_then(|log| log.offloaded_prefix());
            // A follower may have reset the log meanwhile.
            (partition.check_leader(epoch)).map_err(|error| error.to_string())?;
            prefix.map_err(|error| error.to_string())
        });
        let prefix = read.await.map_err(|error| error.to_string())??;
        let prefix = prefix.ok_or("it has no offloaded records")?;
        Ok(OffloadedState {
            offsets: prefix.log_start..prefix.local_start,
            max_timestamp_ms: prefix.max_timestamp_ms,
            is_checked: prefix.is_checked,
            epochs: prefix.epochs,
            producers: STANDARD.encode(prefix.producers),
        })
    }

    /// Asks the leader of a partition for the state of its offloaded records.
    pub(super) async fn ask_for_offloaded(
        &self,
        leader: NodeId,
        partition: &Partition,
        epoch: i32,
    ) -> Result<OffloadedPrefix, CopyError> {
        let request = PeerRequest::Remote(RemoteRequest::Offloaded(partition.key().into(), epoch));
        let asked = (self.cluster).ask_node(leader, Purpose::Offloaded, &request, ANSWER_TIMEOUT);
        let state = match asked.await {
            Ok(PeerAnswer::Remote(RemoteAnswer::Offloaded(state))) => state,
            Ok(_) => Err("it is still starting".to_owned()),
            Err(error) => Err(error.to_string()),
        };
        let state = state.map_err(CopyError::Offloaded)?;
        let producers = STANDARD.decode(&state.producers);
        Ok(OffloadedPrefix {
            log_start: state.offsets.start,
            local_start: state.offsets.end,
            max_timestamp_ms: state.max_timestamp_ms,
            is_checked: state.is_checked,
            epochs: state.epochs,
            producers: producers.map_err(|error| CopyError::Offloaded(error.to_string()))?,
        })
    }
}
