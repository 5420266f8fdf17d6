//! Finds the partitions that hold values of some keys. A tombstone deletes a key only in its own partition.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use bytes::Bytes;
use dlog_client::{ConsumerConfig, Fetched, RangeReader};
use dlog_metadata::TopicImage;
use dlog_security::acl::{Operation, Resource};
use tokio::time::{Instant, timeout_at};

use super::likely::likely_partitions;
use super::scan::ROUND_BYTES;
use super::{MAX_BATCH_BYTES, Place, learn_leaders, unpacking};
use crate::api::caller::Caller;
use crate::api::error::{ApiError, Result};

/// Time limit of a search.
const SEARCH_TIME: Duration = Duration::from_secs(10);

/// The partitions of each key.
pub(super) type Holders = HashMap<Bytes, BTreeSet<i32>>;

/// Adds the partitions with a value to each key of `holders`. It reads the likely partitions first. Returns the reason if it has not
/// read the whole topic.
pub(super) async fn search(
    caller: &Caller,
    topic: &TopicImage,
    holders: &mut Holders,
) -> Result<Option<String>> {
    if !caller.may(Operation::Read, Resource::topic(&topic.name)) {
        return Ok(Some("the search needs READ on the topic".to_owned()));
    }
    let limits = &caller.api.reading;
    let place = limits.enter(&limits.queries).await?;
    let deadline = Instant::now() + SEARCH_TIME;
    let reading = read_topic(caller, topic, holders, &place, deadline);
    let read = timeout_at(deadline, reading).await;
    Ok(read
        .unwrap_or_else(|_| Err(too_slow()))
        .err()
        .map(ApiError::into_message))
}

async fn read_topic(
    caller: &Caller,
    topic: &TopicImage,
    holders: &mut Holders,
    place: &Place,
    deadline: Instant,
) -> Result<()> {
    let (limits, failed) = (&caller.api.reading, |error| ApiError::of_read(&error));
    let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
    let likely: BTreeSet<i32> = holders
        .keys()
        .flat_map(|key| likely_partitions(key, count))
        .collect();
    let (first, others): (Vec<i32>, Vec<i32>) = (0..count).partition(|at| likely.contains(at));
    let client = caller.client().await?;
    learn_leaders(&client, topic).await?;
    for partitions in [first, others] {
        let ranges = client
            .ranges(&topic.name, &partitions)
            .await
            .map_err(failed)?;
        let config = ConsumerConfig {
            max_bytes: ROUND_BYTES as i32,
            ..ConsumerConfig::default()
        };
        let mut reader = RangeReader::new(client.clone(), &topic.name, ranges, config);
        while let Some(answers) = reader.read(SEARCH_TIME).await.map_err(failed)? {
            let batches = answers.iter().flat_map(|it| &it.batches);
            limits.count(batches.map(|it| it.bytes().len()).sum(), Instant::now());
            let known = holders.clone();
            *holders =
                unpacking(place, move || with_values_in(&answers, known, deadline)).await??;
            if !limits.wait_for_rate(deadline).await {
                return Err(too_slow());
            }
        }
    }
    client.done();
    Ok(())
}

fn with_values_in(answers: &[Fetched], mut holders: Holders, deadline: Instant) -> Result<Holders> {
    for fetched in answers {
        for batch in fetched
            .batches
            .iter()
            .filter(|it| !it.header().is_control())
        {
            if Instant::now() >= deadline {
                return Err(too_slow());
            }
            let mut reader = batch
                .reader(MAX_BATCH_BYTES)
                .map_err(ApiError::unavailable)?;
            while let Some((record, key)) = reader.next_key().map_err(ApiError::unavailable)? {
                if let Some(key) = key.filter(|_| record.has_value)
                    && let Some(partitions) = holders.get_mut(key)
                {
                    partitions.insert(fetched.partition);
                }
            }
        }
    }
    Ok(holders)
}

fn too_slow() -> ApiError {
    ApiError::unavailable(format!(
        "the search did not read the whole topic within {} s",
        SEARCH_TIME.as_secs()
    ))
}
