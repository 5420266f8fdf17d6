//! Claims a batch in the history, sends it, and completes the unfinished batches of other runs.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

use dlog_client::{
    Client, ClientError, Outgoing, Producer, ProducerConfig, ProducerIdentity, Resumption,
};

use super::Redrive;
use crate::Result;
use crate::claims::{Claim, Entry, LetterId};
use crate::job::{Job, JobError};
use crate::reader::Lookup;
use crate::source::Source;

/// What happened to a job.
#[derive(Clone)]
enum Delivery {
    Written,
    /// Another run has written it under the same producer id.
    Found,
    /// The broker has rejected it, for this reason.
    Rejected(String),
}

impl Redrive {
    /// Sends those jobs to `topic` that no other run has sent.
    pub(super) async fn send_batch(
        &mut self,
        topic: &str,
        mut jobs: Vec<(Job, i32)>,
    ) -> Result<()> {
        while let Some(history) = &self.history {
            jobs.retain(|(job, _)| !self.resumed.contains(&job.letter));
            let (claims, count) = (history.claims(), jobs.len());
            jobs.retain(|(job, _)| !claims.is_sent(job.letter));
            self.report.already_sent += count - jobs.len();
            if jobs.is_empty() {
                return Ok(());
            }
            let open = jobs.iter().find_map(|(job, _)| claims.claim_of(job.letter));
            if let Some(claim) = open.cloned() {
                self.resume(&claim).await?;
            } else if self.claim_and_send(topic, &jobs).await? {
                return Ok(());
            }
        }
        let producer = open_producer(&self.client, topic, None).await?;
        self.deliver(producer, topic, &jobs).await.map(drop)
    }

    /// Returns `false`, and sends nothing, if another run has claimed one of the jobs first.
    async fn claim_and_send(&mut self, topic: &str, jobs: &[(Job, i32)]) -> Result<bool> {
        let producer = open_producer(&self.client, topic, None).await?;
        let identity = producer.identity().ok_or_else(|| ClientError::Incomplete {
            what: "the producer id".to_owned(),
        })?;
        let claim = Claim {
            topic: topic.to_owned(),
            topic_id: self.client.topic(topic).await?.id.to_string(),
            producer_id: identity.id,
            producer_epoch: identity.epoch,
            dead_letters: jobs.iter().map(|(job, at)| (job.letter, *at)).collect(),
        };
        let (Some(history), Some((first, _))) = (&mut self.history, jobs.first()) else {
            return Ok(false);
        };
        history.append(&Entry::Claim(claim.clone())).await?;
        if history.claims().claim_of(first.letter) != Some(&claim) {
            return Ok(false);
        }
        let deliveries = self.deliver(producer, topic, jobs).await?;
        self.close(&claim, &deliveries).await?;
        Ok(true)
    }

    /// Sends the batch of another run again, under that run's producer id. If the batch cannot be rebuilt, its sequence numbers
    /// would belong to other records, so the claim is closed as unsent instead.
    async fn resume(&mut self, claim: &Claim) -> Result<()> {
        let mut deliveries = HashMap::new();
        if let Some(jobs) = self.rebuild(claim).await? {
            let resumption = Resumption {
                // Every job specifies its partition, so this number is only an upper limit.
                partitions: i32::MAX,
                first: ProducerIdentity {
                    id: claim.producer_id,
                    epoch: claim.producer_epoch,
                    sequence: 0,
                },
                next: BTreeMap::new(),
            };
            let producer = open_producer(&self.client, &claim.topic, Some(&resumption)).await?;
            deliveries = self.deliver(producer, &claim.topic, &jobs).await?;
        }
        self.resumed.extend(deliveries.keys());
        self.close(claim, &deliveries).await
    }

    /// Reads the jobs of a claim again. Returns `None` if one of them, or the topic, is no longer available.
    async fn rebuild(&mut self, claim: &Claim) -> Result<Option<Vec<(Job, i32)>>> {
        let (mut letters, mut jobs, mut bytes) = (Lookup::default(), Vec::new(), 0);
        for &(id @ LetterId(partition, offset, _), target) in &claim.dead_letters {
            // No run writes such a claim, and it must not exhaust the memory.
            if bytes >= super::MAX_PENDING_BYTES {
                return Ok(None);
            }
            let letter = letters.record(&self.client, (&self.topic, partition), offset);
            let Some(record) = letter.await?.filter(|it| LetterId::of(partition, it) == id) else {
                return Ok(None);
            };
            let Some(source) = Source::of(&record.headers).filter(|it| it.topic == claim.topic)
            else {
                return Ok(None);
            };
            match self.builder.build(id, record, &source).await {
                Ok(job) => {
                    bytes += job.bytes();
                    jobs.push((job, target));
                }
                Err(JobError::Unsendable(_)) => return Ok(None),
                Err(JobError::Client(error)) => return Err(error.into()),
            }
        }
        let topic = self.client.topic(&claim.topic).await?;
        Ok((topic.id.to_string() == claim.topic_id).then_some(jobs))
    }

    /// Sends jobs, and adds them to the report.
    async fn deliver(
        &mut self,
        producer: Producer,
        topic: &str,
        jobs: &[(Job, i32)],
    ) -> Result<HashMap<LetterId, Delivery>> {
        self.report.unconfirmed = Some((topic.to_owned(), jobs.len()));
        let deliveries = produce(producer, jobs).await?;
        self.report.unconfirmed = None;
        for (job, _) in jobs {
            match deliveries.get(&job.letter) {
                Some(Delivery::Written) => self.report.add_sent(topic, job),
                Some(Delivery::Rejected(reason)) => {
                    self.report.add_failure(job.letter, reason.clone());
                }
                Some(Delivery::Found) | None => self.report.already_sent += 1,
            }
        }
        Ok(deliveries)
    }

    async fn close(
        &mut self,
        claim: &Claim,
        deliveries: &HashMap<LetterId, Delivery>,
    ) -> Result<()> {
        let is_unsent =
            |id: &LetterId| matches!(deliveries.get(id), None | Some(Delivery::Rejected(_)));
        let ids = claim.dead_letters.iter().map(|(id, _)| *id);
        let result = Entry::Result {
            producer_id: claim.producer_id,
            unsent: ids.filter(is_unsent).collect::<HashSet<_>>(),
        };
        match &mut self.history {
            Some(history) => history.append(&result).await,
            None => Ok(()),
        }
    }
}

async fn open_producer(
    client: &Client,
    topic: &str,
    resumed: Option<&Resumption>,
) -> Result<Producer, ClientError> {
    let config = ProducerConfig {
        delivery_timeout: client.timeout(),
        ..ProducerConfig::default()
    };
    Producer::resumable(client.clone(), topic, config, resumed).await
}

/// Sends jobs, and waits until each one is acknowledged or rejected.
async fn produce(
    mut producer: Producer,
    jobs: &[(Job, i32)],
) -> Result<HashMap<LetterId, Delivery>, ClientError> {
    let mut in_flight = HashMap::<i32, VecDeque<LetterId>>::new();
    for (job, partition) in jobs {
        let record = Outgoing {
            key: job.record.key.as_deref(),
            value: job.record.value.as_deref(),
            headers: &job.record.headers,
            timestamp_ms: producer.client().now_ms(),
            partition: Some(*partition),
        };
        producer.send(record).await?;
        in_flight
            .entry(*partition)
            .or_default()
            .push_back(job.letter);
    }
    let mut deliveries = HashMap::new();
    while in_flight.values().any(|letters| !letters.is_empty()) {
        for report in producer.settled().await? {
            let delivery = match report.result {
                Ok(offset) if offset >= 0 => Delivery::Written,
                Ok(_) => Delivery::Found,
                Err(error) => Delivery::Rejected(error.to_string()),
            };
            let letters = in_flight.entry(report.partition).or_default();
            let settled = letters.drain(..report.records.min(letters.len()));
            deliveries.extend(settled.map(|letter| (letter, delivery.clone())));
        }
    }
    Ok(deliveries)
}
