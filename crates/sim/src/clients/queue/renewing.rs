//! Members that work like `dlog consume --exec` and the gRPC service. They use [`ShareConsumer`], hold records of several leaders,
//! renew their locks, and acknowledge each record separately.

use std::sync::Arc;
use std::time::Duration;

use dlog_client::{Acknowledgement, ClientError, RecordLock, ShareConsumer, ShareConsumerConfig};
use dlog_env::Random;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};
use uuid::Uuid;

use super::seen::Fetch;
use super::{LOCK_MS, Queue, draw_kind, is_poison};
use crate::clients::Shared;
use crate::clients::share_session::{Delivery, REJECT, RELEASE};

/// `ShareConsumer` does not report which leader delivered a record.
const UNKNOWN_NODE: i32 = -1;

/// Joins a group that reads one topic. Also returns the id of the topic.
pub(super) async fn join(
    shared: &Shared,
    group: &str,
    topic: &str,
) -> Result<(ShareConsumer, Uuid), ClientError> {
    let client = shared.connect().await;
    let id = client.topic(topic).await?.id;
    let mut config = ShareConsumerConfig::new(group, vec![topic.to_owned()]);
    config.random = Random::seeded(shared.below(u64::MAX));
    Ok((ShareConsumer::join(client, config).await?, id))
}

/// Returns the records in the next response of a leader. The error of a partition is returned only if there are no records.
pub(super) async fn poll(
    consumer: &mut ShareConsumer,
    max_records: usize,
) -> Result<Vec<(Delivery, RecordLock)>, ClientError> {
    let mut deliveries = consumer.poll(max_records).await?;
    let mut errors = deliveries.take_errors();
    for error in &errors {
        assert!(
            !matches!(error, ClientError::Record { .. }),
            "a member of a share group received an unreadable record: {error}"
        );
    }
    let convert = |(it, lock): (dlog_client::Delivery, _)| {
        let delivery = Delivery {
            at: (it.partition, it.record.offset),
            count: it.delivery_count,
            record: Some(it.record),
        };
        (delivery, lock)
    };
    let records = Vec::from_iter(consumer.split(deliveries).into_iter().map(convert));
    match errors.pop() {
        Some(error) if records.is_empty() => Err(error),
        _ => Ok(records),
    }
}

/// Keeps a record locked for the duration of its job.
pub(super) async fn hold(lock: &RecordLock, job_ms: u64) -> Result<(), ClientError> {
    let end = Instant::now() + Duration::from_millis(job_ms);
    let interval = lock.duration() / 3;
    while Instant::now() + interval < end {
        sleep(interval).await;
        lock.renew().await?;
    }
    sleep_until(end).await;
    Ok(())
}

impl Queue {
    /// Runs jobs until the work is over, or a poison record crashes the member.
    pub(super) async fn run_long_jobs(
        self: Arc<Self>,
        shared: Arc<Shared>,
    ) -> Result<(), ClientError> {
        let (mut consumer, topic) = join(&shared, self.name, self.topic).await?;
        let (parallel, mut jobs) = (shared.one_of(&[1, 4]), JoinSet::new());
        // No open fetch was sent before this time.
        let mut sent_ms = 0;
        while !shared.is_over() {
            while jobs.try_join_next().is_some() {}
            if jobs.len() >= parallel {
                jobs.join_next().await;
                continue;
            }
            if !consumer.is_fetching() {
                sent_ms = shared.now_ms();
            }
            let fetch = Fetch {
                sent_ms,
                node: UNKNOWN_NODE,
            };
            for (delivery, lock) in poll(&mut consumer, parallel - jobs.len()).await? {
                self.check_deliveries(&shared, topic, fetch, std::slice::from_ref(&delivery));
                if is_poison(&shared, &delivery) {
                    return Ok(());
                }
                jobs.spawn(self.clone().run_job(shared.clone(), topic, delivery, lock));
            }
        }
        jobs.join_all().await;
        consumer.close().await;
        Ok(())
    }

    async fn run_job(
        self: Arc<Self>,
        shared: Arc<Shared>,
        topic: Uuid,
        delivery: Delivery,
        lock: RecordLock,
    ) {
        let max_job_ms = shared.one_of(&[20, 20, 200, 3 * LOCK_MS]);
        // Like a real command, the job continues after a failed renewal, and is then acknowledged.
        let _ = hold(&lock, shared.below(max_job_ms)).await;
        let (kind, sent_ms) = (draw_kind(&shared, &delivery), shared.now_ms());
        let (outcome, reason) = match kind {
            RELEASE => (Acknowledgement::Release, None),
            REJECT => (Acknowledgement::Reject, Some("invalid job")),
            _ => (Acknowledgement::Accept, None),
        };
        self.seen(topic).note_sent(&[(delivery.at, kind)]);
        if lock.acknowledge(outcome, reason).await.is_ok() {
            let times = (sent_ms, shared.now_ms());
            self.seen(topic)
                .note_confirmed(&delivery, kind, times, self.settings.backoff_ms);
        }
    }
}
