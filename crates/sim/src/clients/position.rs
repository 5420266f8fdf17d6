//! Groups without members, which commit the end of a topic while administrators change it.
//!
//! Only the deletion of the topic may remove a commit or take it back.

use std::collections::BTreeMap;
use std::sync::Arc;

use dlog_client::{ClientError, Position};

use super::Shared;
use crate::Feature;

/// Commits and checks offsets until the work is over.
pub async fn keep_position(shared: Arc<Shared>, topic: &'static str) {
    // A repeated commit may arrive late, so each group commits once.
    let mut commits = Vec::new();
    while !shared.is_over() {
        shared.pause(1_000).await;
        commits.extend(commit(&shared, topic).await);
    }
    let client = shared.connect().await;
    for (group, offset) in commits {
        let found = shared.retry(|| client.committed(&group)).await;
        let found = found.get(&(topic.to_owned(), 0)).map(|it| it.offset);
        let ledger = shared.ledger.lock();
        let mut lives = ledger.topics.values().filter(|it| it.name == topic);
        assert!(
            found == Some(offset) || (found.is_none() && lives.any(|it| it.is_deleted)),
            "the group {group} has committed offset {offset} of {topic}-0, but has {found:?}"
        );
    }
}

/// Commits the end of the first partition for a new group. Returns the group and the offset.
async fn commit(shared: &Shared, topic: &str) -> Result<(String, i64), ClientError> {
    let client = shared.connect().await;
    let offset = client.offsets(topic, &[0], Position::End, false).await?[&0];
    let group = format!("{topic}-{}", shared.next_value());
    let offsets = BTreeMap::from([((topic.to_owned(), 0), offset)]);
    client.set_offsets(&group, &offsets).await?;
    shared.ledger.lock().meet(topic, Feature::Groups);
    Ok((group, offset))
}
