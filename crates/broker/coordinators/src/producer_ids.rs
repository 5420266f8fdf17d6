//! Producer ids, which are unique for ever. A node gets them in blocks, so that the metadata is written once per thousand.

use std::ops::Range;

use dlog_broker_cluster::plan::TopicError;
use dlog_broker_cluster::{Answer, Cluster, Command};
use kafka_protocol::ResponseError;
use parking_lot::Mutex;

/// The block that ids are handed out from. Ids of a block that a crash leaves unused stay unused.
#[derive(Debug)]
pub struct ProducerIds {
    block: Mutex<Range<i64>>,
    /// Held while the next block is requested. Requests that need an id meanwhile wait for the same block.
    asking: tokio::sync::Mutex<()>,
}

impl Default for ProducerIds {
    fn default() -> Self {
        Self {
            block: Mutex::new(0..0),
            asking: tokio::sync::Mutex::default(),
        }
    }
}

impl ProducerIds {
    /// The next id; `None` when the block is used up.
    pub fn next(&self) -> Option<i64> {
        self.block.lock().next()
    }

    /// Up to `count` ids that follow each other, at least one; asks the controller when the block has none left.
    ///
    /// # Errors
    /// When the metadata cannot be changed.
    pub async fn take(&self, count: i64, cluster: &Cluster) -> Result<Range<i64>, TopicError> {
        if let Some(ids) = self.take_of_block(count) {
            return Ok(ids);
        }
        let _asking = self.asking.lock().await;
        // Another request may have got a block meanwhile, and used it up.
        loop {
            if let Some(ids) = self.take_of_block(count) {
                return Ok(ids);
            }
            match cluster.submit(Command::AllocateProducerIds).await? {
                Answer::ProducerIds(block) => *self.block.lock() = block,
                _ => {
                    let message = "the controller returned no producer ids";
                    return Err(TopicError::new(ResponseError::UnknownServerError, message));
                }
            }
        }
    }

    fn take_of_block(&self, count: i64) -> Option<Range<i64>> {
        let mut block = self.block.lock();
        if block.is_empty() {
            return None;
        }
        let split = block.start.saturating_add(count.max(1)).min(block.end);
        let ids = block.start..split;
        block.start = split;
        Some(ids)
    }
}
