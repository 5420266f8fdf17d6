//! Reads and writes records, as a Kafka client with the rights of the caller.
//!
//! * `query`: browses, searches and tails. `reading` sends its fetches. `scan` and `lane` decide what to fetch and what to deliver.
//!   `cursor` carries the state to the next request. `filter` and `shown` match and preview records. `likely` has the
//!   partitions that a search for a key reads first. `text` finds text in bytes, `path` finds JSON fields, and `decimal` compares numbers.
//! * `lookup`: the records of one key. `indexed` lets a query use the key index.
//! * `download`: one whole record. `produce`: new records. `holders` finds the partitions for their tombstones.
//! * `redrive`: sends dead letters back to their source topics.
//! * `decoding` and `encoding`: keys and values with schemas.
//!
//! Invariants: the server keeps no state between requests. A cursor covers only delivered records and records that did not match, so
//! each record is delivered once. Records are unpacked on blocking threads.

mod cursor;
mod decimal;
mod decoding;
pub(super) mod download;
mod encoding;
mod filter;
mod holders;
mod indexed;
mod lane;
mod likely;
pub(super) mod lookup;
mod path;
pub(super) mod produce;
pub(super) mod query;
mod reading;
pub(super) mod redrive;
mod scan;
mod shown;
#[cfg(test)]
mod tests;
mod text;

use std::sync::Arc;
use std::time::Duration;

use dlog_client::Client;
use dlog_metadata::TopicImage;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::error::{ApiError, Result};

/// Size limit of a batch after unpacking. The records of a larger batch are not shown.
const MAX_BATCH_BYTES: usize = 32 << 20;

/// Limit of queries in progress on a node.
const MAX_QUERIES: usize = 4;

/// Limit of downloads in progress on a node.
const MAX_DOWNLOADS: usize = 2;

/// Limit of key lookups in progress on a node.
const MAX_LOOKUPS: usize = 16;

/// Limit of the bytes that all queries and downloads of a node read.
const MAX_BYTES_PER_SECOND: f64 = (64 << 20) as f64;

/// How long a request waits for these limits before it is refused.
const MAX_WAIT: Duration = Duration::from_secs(1);

/// One of the places for queries or downloads. Work on a blocking thread keeps it, also after its client has disconnected.
type Place = Arc<OwnedSemaphorePermit>;

/// The limits that all readers of a node share, so that Kafka clients keep their speed.
pub(super) struct ReadLimits {
    queries: Arc<Semaphore>,
    downloads: Arc<Semaphore>,
    lookups: Arc<Semaphore>,
    /// When the bytes that were read so far are within the limit.
    paid_until: Mutex<Instant>,
}

impl Default for ReadLimits {
    fn default() -> Self {
        Self {
            queries: Arc::new(Semaphore::new(MAX_QUERIES)),
            downloads: Arc::new(Semaphore::new(MAX_DOWNLOADS)),
            lookups: Arc::new(Semaphore::new(MAX_LOOKUPS)),
            paid_until: Mutex::new(Instant::now()),
        }
    }
}

impl ReadLimits {
    /// Waits for one of the places, and until reading is within its limit.
    async fn enter(&self, places: &Arc<Semaphore>) -> Result<Place> {
        let deadline = Instant::now() + MAX_WAIT;
        match timeout_at(deadline, places.clone().acquire_owned()).await {
            Ok(Ok(place)) if self.wait_for_rate(deadline).await => Ok(Arc::new(place)),
            _ => Err(ApiError::busy(
                "this node is busy reading records for other requests",
            )),
        }
    }

    /// Waits for one of the places for lookups. The leaders limit their reading.
    async fn enter_lookup(&self) -> Result<Place> {
        match timeout(MAX_WAIT, self.lookups.clone().acquire_owned()).await {
            Ok(Ok(place)) => Ok(Arc::new(place)),
            _ => Err(ApiError::busy("this node is busy with other key lookups")),
        }
    }

    /// Waits until reading is within its limit. Returns `false` at once if that is after the deadline.
    async fn wait_for_rate(&self, deadline: Instant) -> bool {
        let paid_until = *self.paid_until.lock();
        if paid_until <= deadline {
            sleep_until(paid_until).await;
        }
        paid_until <= deadline
    }

    /// Counts bytes that were read since `began`.
    fn count(&self, bytes: usize, began: Instant) {
        let cost = Duration::from_secs_f64(bytes as f64 / MAX_BYTES_PER_SECOND);
        let mut paid_until = self.paid_until.lock();
        *paid_until = began.max(*paid_until) + cost;
    }
}

/// Refreshes a client's metadata of a topic if they differ from those of this node.
async fn learn_leaders(client: &Client, topic: &TopicImage) -> Result<()> {
    let failed = |error| ApiError::of_read(&error);
    let known = client.topic(&topic.name).await.map_err(failed)?;
    let leaders = topic.partitions.iter().map(|it| it.leader.unwrap_or(-1));
    if known.id != topic.id || !leaders.eq(known.partitions.iter().map(|it| it.leader)) {
        client.refresh(&topic.name, false).await.map_err(failed)?;
    }
    Ok(())
}

/// Runs work on a blocking thread.
async fn unpacking<T: Send + 'static>(
    place: &Place,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T> {
    let place = place.clone();
    let working = move || {
        let _place = place;
        work()
    };
    let done = tokio::task::spawn_blocking(working).await;
    done.map_err(|error| ApiError::unavailable(format!("the records were not read: {error}")))
}
