//! Reads ranges of offsets to their ends, across changes of leaders and gaps of compaction.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::cluster::{Client, RETRY_DELAY};
use crate::consumer::{ConsumerConfig, Fetched, Position};
use crate::error::Result;
use crate::fetcher::Fetcher;

/// A reader of one range of offsets in each of some partitions of a topic.
pub struct RangeReader {
    client: Client,
    fetcher: Fetcher,
    ends: BTreeMap<i32, i64>,
}

impl RangeReader {
    /// A reader of these ranges, by partition.
    pub fn new(
        client: Client,
        topic: &str,
        ranges: impl IntoIterator<Item = (i32, Range<i64>)>,
        config: ConsumerConfig,
    ) -> Self {
        let topic: Arc<str> = topic.into();
        let mut fetcher = Fetcher::new(client.clone(), config);
        let mut ends = BTreeMap::new();
        for (partition, range) in ranges.into_iter().filter(|(_, it)| !it.is_empty()) {
            fetcher.read((topic.clone(), partition), range.start);
            ends.insert(partition, range.end);
        }
        Self {
            client,
            fetcher,
            ends,
        }
    }

    /// Returns the next batches, or `None` after the end of all ranges. Batches may reach beyond the end of their range.
    ///
    /// # Errors
    /// An error that is not retriable, or any error after `patience` without a record.
    pub async fn read(&mut self, patience: Duration) -> Result<Option<Vec<Fetched>>> {
        let began = Instant::now();
        while !self.fetcher.is_empty() {
            let polled = self.fetcher.poll().await;
            // An answer has room for some partitions only. While others have records, an empty partition may still have some.
            let has_records = polled.has_records();
            if !has_records && !polled.failed.is_empty() {
                tokio::time::sleep(RETRY_DELAY).await;
            }
            let mut failed = polled.failed.into_iter().map(|(_, error)| error);
            if let Some(error) = failed.find(|it| !it.is_retriable() || began.elapsed() >= patience)
            {
                return Err(error);
            }
            let mut moved = Vec::new();
            for (at, fetched) in polled.fetched {
                let end = self.ends.get(&at.1).copied().unwrap_or(0);
                // Compaction may have removed the last records before the end. The broker then has nothing more to send.
                let is_over = !has_records && !fetched.has_moved() && fetched.end >= end;
                let next = fetched.next_offset();
                if next >= end
                    || (is_over && !self.client.may_be_offloaded(&at.0, at.1, next).await)
                {
                    self.fetcher.stop(&at);
                }
                if fetched.has_moved() {
                    moved.push(fetched);
                }
            }
            if !moved.is_empty() {
                return Ok(Some(moved));
            }
        }
        Ok(None)
    }
}

impl Client {
    /// The offsets from the start of each partition to its high watermark.
    ///
    /// # Errors
    /// As [`Client::offsets`].
    pub async fn ranges(
        &self,
        topic: &str,
        partitions: &[i32],
    ) -> Result<BTreeMap<i32, Range<i64>>> {
        let starts = self
            .offsets(topic, partitions, Position::Beginning, false)
            .await?;
        let ends = self
            .offsets(topic, partitions, Position::End, false)
            .await?;
        let range = |(at, end)| (at, starts.get(&at).copied().unwrap_or(0)..end);
        let mut ranges = BTreeMap::new();
        ranges.extend(ends.into_iter().map(range));
        Ok(ranges)
    }
}
