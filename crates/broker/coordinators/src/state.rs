//! The state of this node with its coordinators. It passes changes of partitions and topics to each kind of coordinator.

use std::ops::Deref;
use std::sync::{Arc, Weak};

use dlog_broker_hosting::HostState;
use dlog_broker_hosting::state::PartitionObserver;
use dlog_broker_node::partitions::Partition;
use dlog_metadata::{MetadataImage, TopicImage};

use crate::coordinator::Kind;
use crate::groups::{self, ForgottenTopics, GroupKind, Groups};
use crate::producer_ids::ProducerIds;
use crate::share::ShareGroups;
use crate::share::store::{ShareStateKind, ShareStates};
use crate::transactions::{TransactionKind, Transactions};

/// The state of this node with its coordinators.
pub struct CoordinatorState {
    /// The state without the coordinators.
    pub host: Arc<HostState>,
    /// Hands out producer ids.
    pub producer_ids: ProducerIds,
    /// Consumer groups.
    pub groups: Groups,
    /// Deleted topics whose offsets the groups have removed.
    pub forgotten_topics: ForgottenTopics,
    /// Share groups: the records that their members hold.
    pub share: ShareGroups,
    /// Share groups: the durable state.
    pub share_states: ShareStates,
    /// Transactions.
    pub transactions: Transactions,
}

impl Deref for CoordinatorState {
    type Target = Arc<HostState>;

    fn deref(&self) -> &Self::Target {
        &self.host
    }
}

/// Passes changes of partitions on to the coordinators.
struct Observer(Weak<CoordinatorState>);

impl CoordinatorState {
    /// The state of a node without coordinators. From now on they follow the partitions of the node.
    pub fn new(host: Arc<HostState>) -> Arc<Self> {
        let max_sessions = host.settings().groups.group_share_max_share_sessions;
        let state = Arc::new(Self {
            host,
            producer_ids: ProducerIds::default(),
            groups: Groups::default(),
            forgotten_topics: ForgottenTopics::default(),
            share: ShareGroups::new(max_sessions as usize),
            share_states: ShareStates::default(),
            transactions: Transactions::default(),
        });
        // A host has the coordinators of one state.
        let _ = state
            .host
            .observer
            .set(Box::new(Observer(Arc::downgrade(&state))));
        state
    }
}

impl PartitionObserver for Observer {
    fn partition_changed(&self, partition: &Arc<Partition>) {
        if let Some(state) = self.0.upgrade() {
            partition_changed(&state, partition);
        }
    }

    fn topic_deleted(&self, image: &MetadataImage, topic: &TopicImage) {
        if let Some(state) = self.0.upgrade() {
            topic_deleted(&state, image, topic);
        }
    }
}

/// Has the coordinators follow a partition that was opened here, or whose leader or epoch has changed. A repeated call changes
/// nothing. The caller may hold the lock of the topic's name.
pub(crate) fn partition_changed(state: &Arc<CoordinatorState>, partition: &Arc<Partition>) {
    match &*partition.topic {
        GroupKind::TOPIC => state.groups.partition_changed(state, partition),
        TransactionKind::TOPIC => state.transactions.partition_changed(state, partition),
        ShareStateKind::TOPIC => state.share_states.partition_changed(state, partition),
        _ => state.share.leader_changed(partition),
    }
}

/// Removes the state that coordinators on this node keep for a deleted topic, whether or not this node had any of its partitions.
fn topic_deleted(state: &Arc<CoordinatorState>, image: &MetadataImage, topic: &TopicImage) {
    for shard in state.share_states.here() {
        shard.step(state, |states, _, out| {
            states.topics_deleted(|id| id == topic.id, out);
        });
    }
    state.share.forget_topic(topic.id);
    if state.forgotten_topics.is_first(image, topic.id) {
        groups::forget_topic(state, &topic.name);
    }
}
