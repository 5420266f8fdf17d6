//! The reasons that members have given for rejecting records, until the dead letters are written.
//!
//! They are not stored, because the state has Kafka's format. A dead letter that a new leader writes has no reason.

use std::collections::BTreeMap;

use dlog_protocol::newer::share_acknowledge::RejectReason;
use dlog_share::{AcknowledgeKind, AcknowledgementBatch};

/// The most reasons in one share-partition. More dead letters wait only while they cannot be written.
const MAX_REASONS: usize = 2_000;

/// The reasons of one share-partition, by offset.
#[derive(Debug, Default)]
pub(crate) struct RejectReasons(BTreeMap<i64, String>);

impl RejectReasons {
    /// Adds the reasons for the records that these acknowledgements reject. The batches must ascend.
    pub(crate) fn insert(
        &mut self,
        start_offset: i64,
        batches: &[AcknowledgementBatch],
        reasons: &[RejectReason],
    ) {
        self.0 = self.0.split_off(&start_offset);
        for reason in reasons {
            let is_rejected = kind_at(batches, reason.offset) == Some(AcknowledgeKind::Reject);
            if is_rejected && reason.offset >= start_offset && self.0.len() < MAX_REASONS {
                self.0.insert(reason.offset, reason.text.clone());
            }
        }
    }

    pub(super) fn get(&self, offset: i64) -> Option<&str> {
        self.0.get(&offset).map(String::as_str)
    }

    pub(super) fn remove(&mut self, offset: i64) {
        self.0.remove(&offset);
    }
}

fn kind_at(batches: &[AcknowledgementBatch], offset: i64) -> Option<AcknowledgeKind> {
    let batch = batches.get(batches.partition_point(|it| it.last < offset))?;
    let index = usize::try_from(offset.checked_sub(batch.first)?).ok()?;
    AcknowledgeKind::from_id(*batch.kinds.get(index).or(batch.kinds.first())?)
}
