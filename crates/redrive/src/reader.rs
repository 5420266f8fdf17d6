//! Fetches records by offset, in pages of bounded size.

use std::collections::HashMap;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::time::Duration;

use dlog_client::{Client, ClientError, ConsumerConfig, FetchAt, Fetched};
use dlog_storage::record::{Batch, Record, RecordError};
use kafka_protocol::ResponseError;
use tokio::time::{Instant, sleep};

/// The size of a fetch. A larger first batch still arrives whole.
const FETCH_BYTES: i32 = 128 << 10;

/// A page ends with the record that reaches this size in memory.
const PAGE_BYTES: usize = 1 << 20;

/// The size limit of a decompressed batch, and of one record in memory.
const MAX_BATCH_BYTES: usize = 32 << 20;

/// The size limit of the pages that a [`Lookup`] keeps.
const MAX_CACHED_BYTES: usize = 16 << 20;

const RETRY_DELAY: Duration = Duration::from_millis(100);

/// All records in a range of offsets. They own their bytes, so that one record does not keep its batch in memory.
pub(crate) struct Page {
    pub(crate) offsets: Range<i64>,
    pub(crate) records: Vec<Record>,
    bytes: usize,
}

/// Fetches the page that starts at `offset`. Returns `None` if the offset is outside the log.
pub(crate) async fn fetch(
    client: &Client,
    (topic, partition): (&str, i32),
    offset: i64,
    committed_only: bool,
) -> Result<Option<Page>, ClientError> {
    let wanted = [FetchAt {
        partition,
        offset,
        max_bytes: FETCH_BYTES,
    }];
    let config = ConsumerConfig {
        committed_only,
        ..ConsumerConfig::default()
    };
    let deadline = Instant::now() + client.timeout();
    loop {
        let results = client.fetch_once(topic, &wanted, &config, client.timeout());
        let Some(result) = results.await.pop() else {
            return Ok(None);
        };
        let error = match result.map_err(unshared) {
            Ok(fetched) if fetched.has_moved() => return decode(topic, &fetched, offset).map(Some),
            Ok(_) => match client.current_throttle() {
                Some(throttled) => throttled,
                None if client.may_be_offloaded(topic, partition, offset).await => {
                    ClientError::Refused {
                        what: format!("fetch {topic}-{partition} from object storage"),
                        code: ResponseError::RequestTimedOut.code(),
                        message: None,
                    }
                }
                None => return Ok(None),
            },
            Err(error) if error.response_error() == Some(ResponseError::OffsetOutOfRange) => {
                return Ok(None);
            }
            Err(error) => error,
        };
        if !error.is_retriable() || Instant::now() >= deadline {
            return Err(error);
        }
        sleep(RETRY_DELAY).await;
        // The partition may have a new leader. The next attempt reports any error.
        let _ = client.refresh(topic, false).await;
    }
}

fn unshared(error: Arc<ClientError>) -> ClientError {
    Arc::try_unwrap(error).unwrap_or_else(|error| ClientError::Usage(error.to_string()))
}

pub(crate) fn is_unknown_topic(error: &ClientError) -> bool {
    error.response_error() == Some(ResponseError::UnknownTopicOrPartition)
}

/// A batch that cannot be read ends the page before it. It is an error only for the page that starts in it.
fn decode(topic: &str, fetched: &Fetched, start: i64) -> Result<Page, ClientError> {
    let mut page = Page {
        offsets: start..fetched.next_offset(),
        records: Vec::new(),
        bytes: 0,
    };
    for batch in fetched
        .batches
        .iter()
        .filter(|it| !it.header().is_control())
    {
        let (base_offset, count) = (batch.header().base_offset, page.records.len());
        match page.add(batch) {
            Ok(ControlFlow::Continue(())) => {}
            Ok(ControlFlow::Break(())) => break,
            Err(_) if base_offset > start => {
                page.records.truncate(count);
                page.offsets.end = base_offset;
                break;
            }
            Err(source) => {
                return Err(ClientError::Record {
                    topic: topic.to_owned(),
                    partition: fetched.partition,
                    offset: start,
                    source,
                });
            }
        }
    }
    Ok(page)
}

impl Page {
    /// Adds the records of a batch. Breaks when the page is full.
    fn add(&mut self, batch: &Batch) -> Result<ControlFlow<()>, RecordError> {
        let mut reader = batch.reader(MAX_BATCH_BYTES)?;
        reader.skip_before(self.offsets.start)?;
        while let Some(record) = reader.next_record()? {
            if self.bytes >= PAGE_BYTES {
                self.offsets.end = record.offset;
                return Ok(ControlFlow::Break(()));
            }
            self.records.push(record.to_record(MAX_BATCH_BYTES)?);
            self.bytes += record.owned_bytes();
        }
        Ok(ControlFlow::Continue(()))
    }

    fn record(&self, offset: i64) -> Option<Record> {
        let index = self.records.binary_search_by_key(&offset, |it| it.offset);
        self.records.get(index.ok()?).cloned()
    }
}

/// Reads single records, and keeps the last page of each partition for the records that follow.
#[derive(Default)]
pub(crate) struct Lookup {
    pages: HashMap<(String, i32), Page>,
    cached_bytes: usize,
    committed_only: bool,
}

impl Lookup {
    /// A lookup that does not find the records of open and aborted transactions.
    pub(crate) fn committed() -> Self {
        Self {
            committed_only: true,
            ..Self::default()
        }
    }

    /// Returns `None` if the offset contains no record.
    pub(crate) async fn record(
        &mut self,
        client: &Client,
        (topic, partition): (&str, i32),
        offset: i64,
    ) -> Result<Option<Record>, ClientError> {
        let key = (topic.to_owned(), partition);
        let cached = self.pages.get(&key);
        if let Some(page) = cached.filter(|it| it.offsets.contains(&offset)) {
            return Ok(page.record(offset));
        }
        let Some(page) = fetch(client, (topic, partition), offset, self.committed_only).await?
        else {
            return Ok(None);
        };
        if self.cached_bytes > MAX_CACHED_BYTES {
            self.pages.clear();
            self.cached_bytes = 0;
        }
        let record = page.record(offset);
        self.cached_bytes += page.bytes;
        self.cached_bytes -= self.pages.insert(key, page).map_or(0, |old| old.bytes);
        Ok(record)
    }
}
