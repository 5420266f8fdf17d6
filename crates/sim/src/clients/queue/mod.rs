//! Queues: share groups with dead letters, backoff, order per key and delays.
//!
//! Members accept, release and reject records, and hang on some until their lock has expired. Those in this file fetch batches
//! from one leader, and may be too slow for their locks. Those in `renewing` run long jobs from all leaders. `seen` has the checks
//! of each delivery, `letters` those of the end, and `alarm` one of the timers. `slow_jobs` checks the promises for a healthy cluster.
//!
//! A record is delivered only after all earlier records of its key are finished, and never before its delay or backoff has
//! passed. Each record is finally accepted, or gets a dead letter with the correct cause. A late rejection has no effect. With
//! `read_committed`, aborted records reach neither a member nor the dead-letter topic. Some queues configure no dead-letter topic:
//! the server then creates the automatic one, which must contain copies, and delivers the records with an invalid delay.

mod alarm;
mod letters;
mod renewing;
mod seen;
mod slow_jobs;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dlog_client::{ClientError, Outgoing, Producer, ProducerConfig};
use dlog_env::SplitMix;
use dlog_storage::record::{Header, Record};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use uuid::Uuid;

pub use self::alarm::check_alarm;
use self::seen::{Fetch, Seen};
pub use self::slow_jobs::SlowJobs;
use super::share_member::{Member, configure};
use super::share_session::{ACCEPT, Delivery, GAP, REJECT, RELEASE, RecordId, Session};
use super::{Shared, keyed, owned};
use crate::Feature;

/// The header with the time of the first delivery.
const DUE: &str = "due";

/// The duration of a lock, in ms.
const LOCK_MS: u64 = 1_000;

/// Each member hangs or crashes on the offsets that are multiples of this, so they reach the delivery limit without an acknowledgement.
const POISON: i64 = 41;

/// The drawn settings of a queue.
#[derive(Clone, Copy, Debug)]
struct Settings {
    is_ordered: bool,
    has_delays: bool,
    backoff_ms: i64,
    window: i64,
    max_deliveries: u64,
    copies: bool,
    /// Whether the group uses the automatic dead-letter topic.
    is_automatic: bool,
    is_committed_only: bool,
    is_adaptive: bool,
    /// The partitions of a plain topic.
    partitions: i32,
    /// The longest time that a member in this file needs for a record, in ms.
    max_job_ms: u64,
    /// Whether an operator changes the first four all the time. Order and times are not checked then.
    changes: bool,
}

/// A share group, its topic, and the topic of its letters.
#[derive(Debug)]
pub struct Queue {
    name: &'static str,
    /// The topic of the records.
    pub topic: &'static str,
    target: String,
    settings: Settings,
    /// Whether its topic keeps all records, and has one life.
    is_plain_topic: bool,
    /// For each life of the topic.
    seen: Mutex<BTreeMap<Uuid, Seen>>,
}

impl Queue {
    /// A queue with drawn settings. On a plain topic it always keeps the order of keys.
    pub fn draw(
        name: &'static str,
        topic: &'static str,
        is_plain_topic: bool,
        random: &mut SplitMix,
    ) -> Arc<Self> {
        let settings = Settings {
            is_ordered: is_plain_topic || random.chance(60),
            has_delays: random.chance(60),
            backoff_ms: [0, 100, 1_500][random.index(3)],
            window: [5, 60, 10_000][random.index(3)],
            max_deliveries: 2 + random.below(2),
            copies: random.chance(60),
            is_committed_only: random.chance(60),
            changes: !is_plain_topic && random.chance(30),
            is_adaptive: random.chance(75),
            partitions: [1, 3][random.index(2)],
            max_job_ms: [0, 0, 40, 400][random.index(4)],
            is_automatic: random.chance(40),
        };
        let target = if settings.is_automatic {
            format!("dlq.{topic}.auto")
        } else {
            format!("dlq.{name}")
        };
        Arc::new(Self {
            name,
            topic,
            target,
            settings,
            is_plain_topic,
            seen: Mutex::default(),
        })
    }

    /// Creates the topics that are missing, and configures the group.
    pub async fn set_up(self: Arc<Self>, shared: Arc<Shared>) {
        tracing::info!(self.name, settings = ?self.settings, "a queue begins");
        if self.is_plain_topic {
            let sealed = owned(&[("segment.ms", "500")]);
            shared
                .create_topic(self.topic, self.settings.partitions, &sealed)
                .await;
        }
        if !self.settings.is_automatic {
            let takes_letters = owned(&[("errors.deadletterqueue.group.enable", "true")]);
            shared.create_topic(&self.target, 2, &takes_letters).await;
        }
        self.configure(&shared, self.settings).await;
    }

    async fn configure(&self, shared: &Shared, settings: Settings) {
        let either =
            |is_on: bool, on: &'static str, off: &'static str| if is_on { on } else { off };
        let target = if settings.is_automatic {
            ""
        } else {
            &self.target
        };
        let settings = [
            ("share.auto.offset.reset", "earliest"),
            ("share.record.lock.duration.ms", &LOCK_MS.to_string()),
            (
                "share.delivery.count.limit",
                &settings.max_deliveries.to_string(),
            ),
            (
                "share.isolation.level",
                either(
                    settings.is_committed_only,
                    "read_committed",
                    "read_uncommitted",
                ),
            ),
            (
                "dlog.share.order",
                either(settings.is_ordered, "key", "none"),
            ),
            (
                "dlog.share.delay.header",
                either(settings.has_delays, DUE, ""),
            ),
            (
                "dlog.share.retry.backoff.ms",
                &settings.backoff_ms.to_string(),
            ),
            ("dlog.share.window.records", &settings.window.to_string()),
            (
                "dlog.share.fetch.adaptive.enable",
                &settings.is_adaptive.to_string(),
            ),
            ("errors.deadletterqueue.topic.name", target),
            (
                "errors.deadletterqueue.copy.record.enable",
                &settings.copies.to_string(),
            ),
        ];
        configure(shared, self.name, &settings).await;
    }

    fn seen(&self, topic: Uuid) -> MappedMutexGuard<'_, Seen> {
        MutexGuard::map(self.seen.lock(), |all| all.entry(topic).or_default())
    }

    /// Changes the settings until the work is over, if the queue has drawn that.
    pub async fn change_settings(self: Arc<Self>, shared: Arc<Shared>) {
        while self.settings.changes && !shared.is_over() {
            shared.pause(1_500).await;
            let settings = Settings {
                is_ordered: shared.one_of(&[false, true]),
                has_delays: shared.one_of(&[false, true]),
                backoff_ms: shared.one_of(&[0, 100, 1_500]),
                window: shared.one_of(&[5, 60, 10_000]),
                ..self.settings
            };
            self.configure(&shared, settings).await;
        }
    }

    /// Writes records until the work is over. Some have a delay or a wrong one, and on a plain topic some have no key.
    pub async fn produce(self: Arc<Self>, shared: Arc<Shared>) {
        while !shared.is_over() {
            // The ledger has the records that were committed.
            let _ = self.produce_a_while(&shared).await;
            shared.pause(200).await;
        }
    }

    async fn produce_a_while(&self, shared: &Shared) -> Result<(), ClientError> {
        let client = shared.connect().await;
        // A producer would create a missing topic.
        client.refresh(self.topic, false).await?;
        let config = ProducerConfig {
            delivery_timeout: Duration::from_secs(3),
            ..ProducerConfig::default()
        };
        let mut producer = Producer::new(client, self.topic, config).await?;
        while !shared.is_over() && shared.below(40) > 0 {
            let partition = shared.below(producer.partitions() as u64) as i32;
            let mut records = keyed::draw(shared);
            records.iter_mut().for_each(|it| self.vary(shared, it));
            let batch = records.iter().map(|it| Outgoing {
                headers: &it.headers,
                ..keyed::outgoing(it, partition)
            });
            keyed::send(&mut producer, batch.collect()).await?;
            shared.pause(300).await;
        }
        Ok(())
    }

    fn vary(&self, shared: &Shared, record: &mut Record) {
        let due = match shared.below(40) {
            0 => Some("soon".to_owned()),
            1 => Some(i64::MAX.to_string()),
            2..=6 => Some((shared.now_ms() + shared.below(1_500) as i64).to_string()),
            _ => None,
        };
        record.headers.extend(due.map(|value| Header {
            key: DUE.into(),
            value: Some(value.into()),
        }));
        record
            .key
            .take_if(|_| self.is_plain_topic && shared.below(8) == 0);
    }

    /// Processes records as a member until each one is accepted or has a letter.
    pub async fn work(self: Arc<Self>, shared: Arc<Shared>) {
        loop {
            // `ShareConsumer` does not report the id of the topic, so it needs a topic that is never recreated.
            let result = if self.is_plain_topic && !shared.is_over() && shared.below(3) == 0 {
                self.clone().run_long_jobs(shared.clone()).await
            } else {
                self.work_a_while(&shared).await
            };
            // The group delivers the records of a failed member to others.
            if let Err(error) = result {
                tracing::debug!(self.name, %error, "a member of a queue begins again");
            }
            if shared.is_over() && self.is_done(&shared).await.unwrap_or(false) {
                return;
            }
            shared.pause(200).await;
        }
    }

    async fn work_a_while(&self, shared: &Shared) -> Result<(), ClientError> {
        let mut member = Member::new(shared, self.name, self.topic).await?;
        loop {
            let is_idle = match member.prepare(shared).await? {
                Some(session) => self.process_one_fetch(shared, session).await? == 0,
                None => true,
            };
            if is_idle {
                shared.pause(20).await;
            }
            match shared.below(100) {
                // The connection is lost.
                0 => return Ok(()),
                chance if chance == 1 || (shared.is_over() && is_idle) => {
                    return member.leave().await;
                }
                _ => {}
            }
        }
    }

    /// Returns the number of acquired offsets.
    async fn process_one_fetch(
        &self,
        shared: &Shared,
        session: &mut Session,
    ) -> Result<usize, ClientError> {
        let (sent_ms, node) = (shared.now_ms(), session.node);
        let got = session.fetch().await?;
        self.check_deliveries(shared, session.topic, Fetch { sent_ms, node }, &got);
        let (count, got_ms) = (got.len(), shared.now_ms());
        let (poison, others): (Vec<_>, Vec<_>) =
            got.into_iter().partition(|it| is_poison(shared, it));
        if count > 0 && !shared.is_over() {
            let jobs_ms = self.settings.max_job_ms * others.len() as u64;
            shared.pause(20 + jobs_ms).await;
        }
        let kinds = Vec::from_iter(others.iter().map(|it| (it.at, draw_kind(shared, it))));
        self.acknowledge(shared, session, &others, &kinds).await?;
        if !poison.is_empty() {
            self.hang(shared, session, &poison, got_ms).await?;
        }
        Ok(count)
    }

    async fn acknowledge(
        &self,
        shared: &Shared,
        session: &mut Session,
        deliveries: &[Delivery],
        kinds: &[(RecordId, i8)],
    ) -> Result<(), ClientError> {
        if kinds.is_empty() {
            return Ok(());
        }
        let sent_ms = shared.now_ms();
        self.seen(session.topic).note_sent(kinds);
        let refused = session.acknowledge(kinds).await?;
        for (delivery, (_, kind)) in deliveries.iter().zip(kinds) {
            if !refused.contains(&delivery.at.0) {
                let times = (sent_ms, shared.now_ms());
                self.seen(session.topic).note_confirmed(
                    delivery,
                    *kind,
                    times,
                    self.settings.backoff_ms,
                );
            }
        }
        shared.ledger.lock().meet(self.topic, Feature::Queues);
        Ok(())
    }

    /// Keeps records until their lock has expired. Then rejects those that another member has got: that must have no effect.
    async fn hang(
        &self,
        shared: &Shared,
        session: &mut Session,
        held: &[Delivery],
        got_ms: i64,
    ) -> Result<(), ClientError> {
        tokio::time::sleep(Duration::from_millis(LOCK_MS + 200 + shared.below(500))).await;
        let since = Fetch {
            sent_ms: got_ms,
            node: session.node,
        };
        let lost = held
            .iter()
            .filter(|it| self.seen(session.topic).is_taken_over(it.at, since));
        let late = Vec::from_iter(lost.map(|it| (it.at, REJECT)));
        if !late.is_empty() {
            session.acknowledge(&late).await?;
        }
        Ok(())
    }
}

fn is_poison(shared: &Shared, delivery: &Delivery) -> bool {
    delivery.at.1 % POISON == 0 && delivery.record.is_some() && !shared.is_over()
}

fn draw_kind(shared: &Shared, delivery: &Delivery) -> i8 {
    match shared.below(30) {
        _ if delivery.record.is_none() => GAP,
        _ if shared.is_over() => ACCEPT,
        0 => REJECT,
        1..=3 => RELEASE,
        _ => ACCEPT,
    }
}
