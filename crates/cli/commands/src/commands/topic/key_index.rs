//! The progress of the key index in `dlog topic describe`.

use bytes::Bytes;
use dlog_client::key_lookup::{IndexState, KeyFilter, search_once};
use dlog_client::{Client, Setting};

/// The percentage of the records that the leaders of these partitions have indexed. It is `None` without an index, which costs no
/// request, or without READ on the topic.
pub(super) async fn percent(
    client: &Client,
    topic: &str,
    partitions: &[i32],
    settings: &[Setting],
) -> Option<u8> {
    let is_true = |value: &str| value.trim().eq_ignore_ascii_case("true");
    let setting = settings.iter().find(|it| it.name == "dlog.key.index")?;
    setting.value.as_deref().filter(|value| is_true(value))?;
    let filter = KeyFilter {
        key: Bytes::new(),
        is_newest_first: false,
        max_timestamp_ms: i64::MAX,
        max_records: 1,
    };
    // A search of no offsets reads nothing.
    let ranges = Vec::from_iter(partitions.iter().map(|index| (*index, 0..0)));
    let results = search_once(client, (topic, &ranges), (&filter, true), client.timeout()).await;
    let progress = results
        .into_iter()
        .flatten()
        .flatten()
        .map(|it| it.progress);
    IndexState::of(progress.map(|it| (it.log_bytes, it.unindexed_bytes)))?.percent()
}
