//! An administrator that turns key indexes on and off, and a client that looks up keys as `dlog get` does.

use std::sync::Arc;

use bytes::Bytes;
use dlog_client::key_lookup::{KeyLookup, KeyQuery, PageLimits};
use dlog_client::{Client, ClientError, ConfigResource, TopicInfo};
use dlog_storage::record::Record;

use super::Shared;

/// The setting that enables the index.
pub const KEY_INDEX: &str = "dlog.key.index";

/// Changes the setting of these topics until the work is over. Most of the time they have an index.
pub async fn switch_key_indexes(shared: Arc<Shared>, topics: Vec<&'static str>) {
    let (client, pause_ms) = (shared.connect().await, shared.one_of(&[1_000, 4_000]));
    let mut changes = Vec::from_iter(topics.iter().map(|topic| (*topic, Some("true"))));
    while !shared.is_over() {
        for (topic, value) in changes {
            let change = [(KEY_INDEX.to_owned(), value.map(str::to_owned))];
            // The topic may be deleted at the moment.
            let result = client
                .change_settings(ConfigResource::Topic(topic), &change)
                .await;
            tracing::info!(topic, value, ?result, "a key index is switched");
        }
        shared.pause(pause_ms).await;
        let value = match shared.below(8) {
            0 => shared.one_of(&[Some("false"), None]),
            _ => Some("true"),
        };
        changes = vec![(shared.one_of(&topics), value)];
    }
}

/// The history of a key, read in pages of two records, and then its latest record.
pub async fn look_up(shared: Arc<Shared>, topic: &'static str, key: Bytes) -> [Vec<Record>; 2] {
    let client = shared.connect().await;
    let attempt = async |is_history| {
        let topic = client.refresh(topic, false).await?;
        find(&client, &topic, key.clone(), is_history).await
    };
    [
        shared.retry(|| attempt(true)).await,
        shared.retry(|| attempt(false)).await,
    ]
}

/// A lookup of the latest record of a key, whose client is connected to the leader already.
pub struct PreparedLookup {
    client: Client,
    topic: TopicInfo,
    key: Bytes,
}

impl PreparedLookup {
    /// Makes one attempt, beginning at the leader that the client knows.
    pub async fn run(self) -> Result<Vec<Record>, ClientError> {
        find(&self.client, &self.topic, self.key, false).await
    }
}

/// Looks up a key once, so that the client knows the leader and has a connection to it.
pub async fn prepare_lookup(
    shared: Arc<Shared>,
    client: Client,
    topic: &'static str,
    key: &'static str,
) -> PreparedLookup {
    let attempt = || async {
        let topic = client.refresh(topic, false).await?;
        find(&client, &topic, key.into(), false).await?;
        Ok(topic)
    };
    let (topic, key) = (shared.retry(attempt).await, key.into());
    PreparedLookup { client, topic, key }
}

async fn find(
    client: &Client,
    topic: &TopicInfo,
    key: Bytes,
    is_history: bool,
) -> Result<Vec<Record>, ClientError> {
    let query = KeyQuery {
        key,
        is_history,
        at_ms: None,
    };
    let (mut lookup, mut records) = (KeyLookup::new(topic, &[], query)?, Vec::new());
    while !lookup.is_finished() {
        let page = lookup.next_page(client, PageLimits::for_api(2)).await?;
        records.extend(page.into_iter().map(|it| it.record));
    }
    let incomplete = || ClientError::Incomplete {
        what: format!("{:?}", lookup.unsearched()),
    };
    lookup
        .is_complete()
        .then_some(records)
        .ok_or_else(incomplete)
}
