//! Finds the transactions that a recovery of the newest state may have in part.
//!
//! The copies of partitions end at different times. So a commit of the last seconds can be in one partition and missing in another.

use std::collections::BTreeMap;

use dlog_remote::PartitionCopy;
use dlog_storage::record::Batch;
use dlog_transactions::TransactionState;
use dlog_transactions::codec::{TransactionValue, decode_key};
use serde::Serialize;

use crate::archive::Archive;
use crate::error::Result;

/// A transactional id whose last transactions may be in the copies in part.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DoubtfulTransaction {
    /// The transactional id.
    pub id: String,
    /// The topics to which it last wrote.
    pub topics: Vec<String>,
}

/// The last state of an id, and the last topics that it had.
type Last = (TransactionValue, Vec<String>);

/// The ids that had an open transaction at the end of the transaction log, or ended one since `complete_until_ms`.
pub(crate) async fn doubtful(
    archive: &Archive,
    log: &[PartitionCopy],
    complete_until_ms: i64,
) -> Result<Vec<DoubtfulTransaction>> {
    let mut ids = BTreeMap::new();
    for copy in log {
        archive
            .read_recent(copy, |batch| apply(batch, &mut ids))
            .await?;
    }
    let doubtful = ids.into_iter().filter_map(|(id, (value, topics))| {
        let is = |state: TransactionState| value.status == state.id();
        let is_open = is(TransactionState::Ongoing) || is(TransactionState::PrepareCommit);
        (is_open || value.last_update_ms >= complete_until_ms)
            .then_some(DoubtfulTransaction { id, topics })
    });
    Ok(doubtful.collect())
}

/// Records that cannot be read are skipped, as a coordinator does.
fn apply(batch: &Batch, ids: &mut BTreeMap<String, Last>) {
    for record in batch.records().into_iter().flatten().flatten() {
        let Some(Ok(Some(id))) = record.key.as_deref().map(decode_key) else {
            continue;
        };
        let before = ids.remove(id);
        if let Some(Ok(value)) = record.value.as_deref().map(TransactionValue::decode) {
            let mut topics: Vec<_> = value
                .partitions
                .iter()
                .flatten()
                .map(|one| one.topic.clone())
                .collect();
            if topics.is_empty() {
                topics = before.map(|(_, topics)| topics).unwrap_or_default();
            }
            ids.insert(id.to_owned(), (value, topics));
        }
    }
}
