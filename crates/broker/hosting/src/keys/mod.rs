//! Key lookups on this node: [`indexing`] keeps the key indexes up to date, and [`search`] uses them.

pub mod indexing;
pub mod search;

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use dlog_broker_node::partitions::{Partition, PartitionKey};
use dlog_key_index::Index;
use parking_lot::RwLock;
use tokio::sync::Semaphore;

/// The number of requests that search at the same time. Others wait for their turn.
const MAX_SEARCHES: usize = 4;

/// An index with the replica that it belongs to, because a replica that is replaced keeps its key.
type Published = (Weak<Partition>, Arc<Index>);

/// The key indexes of this node.
#[derive(Debug)]
pub struct KeyIndexes {
    published: RwLock<HashMap<PartitionKey, Published>>,
    searches: Arc<Semaphore>,
}

impl Default for KeyIndexes {
    fn default() -> Self {
        Self {
            published: RwLock::default(),
            searches: Arc::new(Semaphore::new(MAX_SEARCHES)),
        }
    }
}

impl KeyIndexes {
    fn of(&self, partition: &Arc<Partition>) -> Option<Arc<Index>> {
        let published = self.published.read();
        let (owner, index) = published.get(&partition.key())?;
        (owner.as_ptr() == Arc::as_ptr(partition)).then(|| index.clone())
    }

    /// The size of all index files, and that of the records that wait to be indexed, in bytes.
    pub fn sizes(&self) -> (u64, u64) {
        let published = self.published.read();
        published
            .values()
            .fold((0, 0), |(files, unindexed), (_, index)| {
                (
                    files + index.file_bytes(),
                    unindexed + index.unindexed_bytes,
                )
            })
    }
}
