//! The state machine.

use std::sync::mpsc;

use dlog_metadata::MetadataRecord;
use dlog_storage::disk::SimDisk;
use openraft::EntryPayload;
use openraft::storage::RaftStateMachine;

use super::{apply, entry, id, open, with};
use crate::types::SnapshotMeta;
use crate::{Change, Content};

#[tokio::test]
async fn a_change_that_contradicts_the_metadata_is_not_applied() {
    let (_log, mut states) = open(&SimDisk::new()).unwrap();
    let mut watch = states.published().watch();
    apply(&mut states, vec![entry(1, 0)]).await.unwrap();
    let before = states.state();
    let records = vec![
        MetadataRecord::ProducerIdsAllocated { next: 1000 },
        MetadataRecord::ProducerIdsAllocated { next: 500 },
    ];
    let change = with(id(1, 1), EntryPayload::Normal(Change { records }));
    apply(&mut states, vec![change]).await.unwrap();
    let after = watch.borrow_and_update().clone();
    assert_eq!(after.image, before.image);
    assert_eq!(
        after.last_applied,
        Some(id(1, 1)),
        "it was applied all the same"
    );
}

#[tokio::test]
async fn an_observer_sees_each_entry_and_the_entries_that_a_snapshot_skips() {
    let (_log, mut states) = open(&SimDisk::new()).unwrap();
    apply(&mut states, vec![entry(1, 0)]).await.unwrap();
    let (seen, steps) = mpsc::channel();
    states.published().observe(Box::new(move |step| {
        let content = match step.content {
            Content::Records(records) => format!("{} records", records.len()),
            other => format!("{other:?}"),
        };
        seen.send((step.entries, content, step.before == step.after))
            .unwrap();
    }));
    apply(
        &mut states,
        vec![entry(1, 1), with(id(2, 2), EntryPayload::Blank)],
    )
    .await
    .unwrap();
    let state = states.state();
    let meta = SnapshotMeta {
        last_log_id: Some(id(2, 9)),
        last_membership: state.membership.clone(),
    };
    states
        .install_snapshot(&meta, state.image.clone())
        .await
        .unwrap();
    let expected = [
        ((1, 1), "1 records", false),
        ((2, 2), "Election", true),
        ((3, 9), "Snapshot", true),
    ];
    assert_eq!(
        Vec::from_iter(steps.try_iter()),
        expected.map(|it| (it.0, it.1.to_owned(), it.2))
    );
}
