//! Looks at all led partitions once a second, and starts the changes that are due.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use dlog_backup::recovered_metadata::{PROBE_TOPIC, facts_in};
use dlog_broker_node::partitions::HostedTopic;
use dlog_metadata::{MetadataImage, TopicImage};
use dlog_remote::TopicFacts;
use tokio::task::JoinSet;
use uuid::Uuid;

use super::led::{Led, LedState};
use super::{Failed, Remote, Session, change, periods, retry_ms, sleep_ms};

/// The definitions of topics, each with the metadata that it was made of.
type Topics = BTreeMap<Uuid, (Arc<TopicImage>, Arc<TopicFacts>)>;

/// Never returns. Dropping it ends all changes.
pub(super) async fn run(remote: &Arc<Remote>, session: &Arc<Session>) {
    let (mut changes, mut topics) = (JoinSet::new(), Topics::new());
    loop {
        while changes.try_join_next().is_some() {}
        let all_led = find_led(remote, session, &mut topics);
        let (limits, now_ms) = (session.limits(remote), remote.node.monotonic_ms());
        let store_ms = session
            .may_delete(remote)
            .then(|| session.now_ms(&remote.node));
        let may_change = session.is_writable(remote) && session.answers.load(Ordering::Acquire);
        for led in &all_led {
            observe(led, now_ms, limits.periods.flush_ms());
            if may_change && led.is_due(&limits, now_ms, store_ms) {
                // The lock keeps a quick change from ending before it is noted.
                let mut known = led.state.lock();
                known.change =
                    Some(changes.spawn(run_change(remote.clone(), session.clone(), led.clone())));
            }
        }
        report_failures(remote, &all_led);
        report_losses(remote, &all_led);
        sleep_ms(limits.periods.tick_ms()).await;
    }
}

/// Only flushed records are copied. Under a policy that flushes rarely, they would wait for minutes.
fn observe(led: &Led, now_ms: i64, flush_ms: i64) {
    let log = led.observe(now_ms);
    let mut known = led.state.lock();
    if led.is_copied && log.end < log.committed && now_ms - known.flushed_ms >= flush_ms {
        known.flushed_ms = now_ms;
        led.log.request_flush();
    }
    if known.tiering.local_retention().is_some() {
        // Only remote segments are released, and tails are not.
        let end = led.log.sealed_end().max(known.overdue.end);
        known.progress.need(end);
    }
}

/// Brings the led partitions of the session in line with those of the node.
fn find_led(remote: &Remote, session: &Session, topics: &mut Topics) -> Vec<Arc<Led>> {
    let (image, hosted) = (remote.cluster.image(), remote.partitions.topics());
    let mut before = session.led.lock().clone();
    let (mut now, mut known_topics) = (BTreeMap::new(), std::mem::take(topics));
    for topic in hosted.iter().filter(|topic| *topic.name != *PROBE_TOPIC) {
        let Some(facts) = facts(&image, topic, &mut known_topics, topics) else {
            continue;
        };
        let settings = topic.settings.load();
        let (is_copied, tiering) = (settings.is_copied, settings.tiering);
        for partition in topic
            .partitions()
            .iter()
            .filter(|partition| partition.leads())
        {
            let is_same = |led: &Arc<Led>| {
                Arc::ptr_eq(&led.partition, partition)
                    && (led.epoch, led.is_copied) == (partition.leader_epoch(), is_copied)
            };
            let led = match before.get(&partition.key()).is_some_and(is_same) {
                true => before.remove(&partition.key()).inspect(|led| {
                    let mut known = led.state.lock();
                    (known.topic, known.tiering) = (facts.clone(), tiering);
                }),
                false => {
                    Led::new(remote, partition, facts.clone(), (is_copied, tiering)).map(Arc::new)
                }
            };
            now.extend(led.map(|led| (partition.key(), led)));
        }
    }
    for ended in before.values() {
        ended
            .state
            .lock()
            .change
            .take()
            .inspect(|change| change.abort());
    }
    let all_led = now.values().cloned().collect();
    *session.led.lock() = now;
    all_led
}

/// The definition of a topic. All its partitions share one.
fn facts(
    image: &MetadataImage,
    hosted: &HostedTopic,
    before: &mut Topics,
    now: &mut Topics,
) -> Option<Arc<TopicFacts>> {
    let topic = image.topic_by_id(hosted.id)?;
    let known = before
        .remove(&hosted.id)
        .filter(|(of, _)| Arc::ptr_eq(of, topic));
    let known = known.unwrap_or_else(|| (topic.clone(), Arc::new(facts_in(image, topic))));
    Some(now.entry(hosted.id).or_insert(known).1.clone())
}

async fn run_change(remote: Arc<Remote>, session: Arc<Session>, led: Arc<Led>) {
    let began_ms = remote.node.monotonic_ms();
    let result = change::run(&remote, &session, &led).await;
    let (periods, now_ms) = (periods(&remote.node), remote.node.monotonic_ms());
    let mut known = led.state.lock();
    tracing::debug!(topic = %led.partition.topic, partition = led.partition.index, ?result, progress = ?known.progress, "a change of a manifest has ended");
    known.change = None;
    known.not_before_ms = began_ms + periods.tick_ms();
    match result {
        Ok(()) => known.failure = None,
        Err(Failed::Changed) => {}
        Err(error) => {
            if let Failed::Halted(reason) = &error {
                known.listed = None;
                if !std::mem::replace(&mut known.is_halted, true) {
                    tracing::error!(event = "remote_partition_halted", topic = %led.partition.topic, partition = led.partition.index, "{reason}");
                }
            }
            let failures = known
                .failure
                .as_ref()
                .map_or(0, |(count, _)| *count)
                .saturating_add(1);
            known.not_before_ms = now_ms + retry_ms(&remote.node, failures, periods.max_retry_ms());
            known.failure = Some((failures, error.to_string()));
        }
    }
}

/// One problem stands for all partitions. A single failure is none: the next attempt follows within seconds.
fn report_failures(remote: &Remote, all_led: &[Arc<Led>]) {
    let failure = |is_halted: bool| {
        move |_: &Led, known: &LedState| {
            let (count, reason) = known.failure.as_ref()?;
            (known.is_halted == is_halted && (is_halted || *count > 1)).then(|| reason.clone())
        }
    };
    remote.report(
        "segments",
        problem(all_led, "cannot be uploaded", failure(false)),
    );
    remote.report(
        "halted",
        problem(
            all_led,
            "cannot trust the manifest, and halted",
            failure(true),
        ),
    );
}

fn report_losses(remote: &Remote, all_led: &[Arc<Led>]) {
    let lost = |led: &Led, known: &LedState| {
        let (offsets, topic) = (led.lost(known).into_iter().next()?, &led.partition.topic);
        Some(format!(
            "the object with the offsets {} to {} is missing or damaged. Put it back and run `dlog remote repair {topic}`, or let \
             consumers skip the records with `dlog remote forget {topic}`",
            offsets.start,
            offsets.end - 1
        ))
    };
    let held = |led: &Led, known: &LedState| {
        let (manifest, topic) = (&known.listed.as_ref()?.manifest, &led.partition.topic);
        (!manifest.held().is_empty()).then(|| format!(
            "object storage holds the only copy. Read the records with `dlog topic restore {topic} --lost --as NAME`, then discard them \
             with `dlog remote forget {topic} --held`"
        ))
    };
    remote.report("lost", problem(all_led, "lost offloaded records", lost));
    remote.report(
        "held",
        problem(all_led, "had released records that its log lacks", held),
    );
}

/// The sentence for all partitions that have a reason. It has the first one.
fn problem(
    all_led: &[Arc<Led>],
    predicate: &str,
    reason: impl Fn(&Led, &LedState) -> Option<String>,
) -> Option<String> {
    let mut affected =
        (all_led.iter()).filter_map(|led| Some((led, reason(led, &led.state.lock())?)));
    let (led, reason) = affected.next()?;
    let others = match affected.count() {
        0 => String::new(),
        count => format!(" and {count} other partitions"),
    };
    let (topic, index) = (&led.partition.topic, led.partition.index);
    Some(format!("{topic}-{index}{others} {predicate}: {reason}"))
}
