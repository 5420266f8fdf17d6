//! The task that copies the partitions of one mirror that this node leads. It has one round in flight for each broker of the source.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dlog_broker_cluster::mirror_commands::MirrorStep;
use dlog_broker_node::partitions::PartitionKey;
use dlog_client::{Connection, PartitionInfo};
use dlog_metadata::MetadataImage;
use dlog_metadata::mirror::{Mirror, Mirrored};
use dlog_storage::planted::{Fault, is_planted};
use kafka_protocol::ResponseError;
use tokio::task::JoinSet;
use tokio::time::Instant;
use uuid::Uuid;

use super::Handle;
use super::lane::Lane;
use super::round::{Done, Round};
use super::source::{SourceClient, SourceError, Topics, explain};

/// The time between two looks at the partitions that this node leads, and the least one between two requests for metadata.
const TICK: Duration = Duration::from_millis(200);

/// The time between two looks at lanes that wait for their replicas or for the rate.
const SHORT_TICK: Duration = Duration::from_millis(5);

/// The most time between two requests for the metadata of the source.
const METADATA_INTERVAL: Duration = Duration::from_secs(5);

/// The pause after such a request has failed.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A partition stops when the source has lacked it for this time. A broker that starts may know no topics yet.
const MAX_MISSING: Duration = Duration::from_secs(30);

/// Size limit of an answer.
const MAX_FETCH_BYTES: u64 = 16 << 20;

/// A rate is split into this many answers a second. A large append delays the producers of other topics.
const BURSTS_PER_SECOND: u64 = 16;

const MAX_WAIT: Duration = Duration::from_millis(500);

/// The metadata of the source.
struct Known {
    asked_at: Instant,
    source: SourceClient,
    topics: Topics,
}

enum Event {
    Round(Done),
    Metadata(Result<Known, SourceError>),
}

struct Copier {
    handle: Handle,
    /// The lanes that are in no round.
    idle: BTreeMap<PartitionKey, Lane>,
    busy: BTreeSet<PartitionKey>,
    busy_brokers: BTreeSet<i32>,
    connections: BTreeMap<i32, Connection>,
    known: Option<Known>,
    /// Whether a round has failed. The next request for metadata then connects again, and so reads a changed file.
    must_reconnect: bool,
    /// The earliest time of the next request for metadata; `None` during one.
    next_metadata: Option<Instant>,
    missing_since: BTreeMap<PartitionKey, Instant>,
    /// The time when the fetched bytes are within the rate.
    paid_until: Instant,
    events: JoinSet<Event>,
}

/// Copies until the mirror is deleted.
pub(super) async fn run(handle: Handle) {
    let mut copier = Copier {
        handle,
        idle: BTreeMap::new(),
        busy: BTreeSet::new(),
        busy_brokers: BTreeSet::new(),
        connections: BTreeMap::new(),
        known: None,
        must_reconnect: false,
        next_metadata: Some(Instant::now()),
        missing_since: BTreeMap::new(),
        paid_until: Instant::now(),
        events: JoinSet::new(),
    };
    let (mut next_tick, mut last_rate) = (Instant::now(), None);
    loop {
        let image = copier.handle.state().image();
        let Some(mirror) = copier.handle.mirror(&image) else {
            return copier.handle.all.metrics.forget(&copier.handle.name);
        };
        if Instant::now() >= next_tick {
            copier.stop_lanes().await;
            copier.find_lanes(&copier.handle.state().image());
            next_tick = Instant::now() + TICK;
        }
        if std::mem::replace(&mut last_rate, mirror.plan.rate) != mirror.plan.rate {
            // The debt of a low rate may last for hours.
            copier.paid_until = Instant::now();
        }
        let rate = mirror.plan.rate.map(|rate| share_of(rate, &image));
        copier.ask_for_metadata(mirror);
        let wake_at = match copier.begin_rounds(rate) {
            true => Instant::now() + SHORT_TICK,
            false => next_tick,
        };
        tokio::select! {
            biased;
            Some(event) = copier.events.join_next() => match event {
                Ok(Event::Round(done)) => copier.end_round(done, rate),
                Ok(Event::Metadata(known)) => copier.learn(known),
                Err(_) => return,
            },
            () = tokio::time::sleep_until(wake_at) => {}
        }
    }
}

fn needs_lanes(topic: &Mirrored) -> bool {
    topic.state.is_fetching() || is_planted(Fault::AppendAfterCutover)
}

/// Each node that serves gets the same part of a rate.
fn share_of(rate: u64, image: &MetadataImage) -> u64 {
    let nodes = image.brokers().filter(|it| image.is_active(it.node_id));
    (rate / nodes.count().max(1) as u64).max(1)
}

impl Copier {
    /// Keeps a lane for each partition that this node must copy.
    fn find_lanes(&mut self, image: &MetadataImage) {
        let Handle { all, name, .. } = &self.handle;
        let mut before = std::mem::take(&mut self.idle);
        let is_running = self.handle.mirror(image).is_some_and(|it| !it.is_paused);
        let topics = image
            .topics_of_mirror(name)
            .filter(|(_, it)| is_running && needs_lanes(it));
        for (topic, mirrored) in topics {
            let hosted = all.state.partitions.topic_by_id(topic.id);
            let partitions = hosted.iter().flat_map(|it| it.partitions());
            for partition in
                partitions.filter(|it| it.leads() && !mirrored.stopped.contains_key(&it.index))
            {
                let key = partition.key();
                let known = before
                    .remove(&key)
                    .filter(|lane| lane.epoch == partition.leader_epoch());
                let new = || Lane::new(partition.clone(), mirrored.source_id, all.slot(key));
                if !self.busy.contains(&key) {
                    self.idle.extend(known.or_else(new).map(|lane| (key, lane)));
                }
            }
        }
        self.missing_since
            .retain(|key, _| self.idle.contains_key(key));
        if self.idle.is_empty() && self.busy.is_empty() {
            self.connections.clear();
            self.known = None;
        }
    }

    /// Stores the reasons of lanes that must stop. If that fails, their successors find the reasons again.
    async fn stop_lanes(&mut self) {
        let mut topics = BTreeMap::<Uuid, BTreeMap<i32, String>>::new();
        self.idle.retain(|(topic, index), lane| {
            let Some(reason) = lane.stop.take() else {
                return true;
            };
            tracing::error!(event = "mirror_stopped", mirror = %self.handle.name, topic = %lane.partition.topic, partition = index, reason, "the mirror has stopped copying this partition");
            topics.entry(*topic).or_default().insert(*index, reason);
            false
        });
        for (topic, reasons) in topics {
            _ = self.handle.submit(MirrorStep::Stop(topic, reasons)).await;
        }
    }

    fn ask_for_metadata(&mut self, mirror: &Mirror) {
        let asked_at = Instant::now();
        let is_needed = self.known.as_ref().is_none_or(|known| {
            let is_newer = |lane: &Lane| lane.doubt.is_some_and(|since| since >= known.asked_at);
            asked_at - known.asked_at > METADATA_INTERVAL || self.idle.values().any(is_newer)
        });
        let has_lanes = !self.idle.is_empty() || !self.busy.is_empty();
        if !is_needed || !has_lanes || self.next_metadata.take_if(|at| *at <= asked_at).is_none() {
            return;
        }
        let image = self.handle.state().image();
        let mut ids = BTreeSet::new();
        ids.extend(self.idle.keys().chain(&self.busy).map(|(id, _)| *id));
        let names: Vec<_> = ids
            .into_iter()
            .filter_map(|id| Some(image.topic_by_id(id)?.name.to_string()))
            .collect();
        let must_reconnect = std::mem::take(&mut self.must_reconnect);
        let kept = self.known.as_ref().filter(|_| !must_reconnect);
        let (source, all, mirror) = (
            kept.map(|it| it.source.clone()),
            self.handle.all.clone(),
            mirror.clone(),
        );
        let asking = async move {
            let source = match source {
                Some(source) => source,
                None => SourceClient::open(&all, &mirror).await?,
            };
            let topics = source.topics(Some(&names)).await?;
            Ok(Known {
                asked_at,
                source,
                topics,
            })
        };
        self.events
            .spawn(async move { Event::Metadata(asking.await) });
    }

    /// After a failure the next request connects again, and so reads a changed file.
    fn learn(&mut self, known: Result<Known, SourceError>) {
        self.next_metadata = Some(Instant::now() + if known.is_ok() { TICK } else { RETRY_PAUSE });
        match known {
            Ok(known) => self.known = Some(known),
            Err(error) => {
                self.known = None;
                self.connections.clear();
                self.count_error(&error);
                for lane in self.idle.values_mut() {
                    lane.wait_for(error.to_string());
                }
            }
        }
    }

    fn count_error(&mut self, error: &SourceError) {
        self.handle.all.metrics.count_error(&self.handle.name);
        if matches!(error, SourceError::OtherCluster) {
            self.idle
                .values_mut()
                .for_each(|lane| lane.stop = Some(error.to_string()));
        }
    }

    /// Begins a round at each idle broker that has lanes. Returns whether a lane waits for its replicas or for the rate.
    fn begin_rounds(&mut self, rate: Option<u64>) -> bool {
        let now = Instant::now();
        let Some(known) = &self.known else {
            return false;
        };
        if now < self.paid_until {
            return true;
        }
        let (mut ready, mut held_back) = (BTreeMap::<i32, Vec<_>>::new(), BTreeSet::new());
        for (key, lane) in &mut self.idle {
            lane.check_silence(now);
            if lane.stop.is_some()
                || lane.paused_until > now
                || lane.doubt.is_some_and(|since| since >= known.asked_at)
            {
                continue;
            }
            let Some(leader) = find_leader(lane, &known.topics, &mut self.missing_since) else {
                continue;
            };
            lane.check_epoch(leader.leader_epoch, known.asked_at);
            if !lane.partition.standing().has_enough_in_sync(|_| true) {
                lane.wait_for(
                    "fewer replicas are in sync here than min.insync.replicas requires".to_owned(),
                );
            } else if !lane.is_committed() {
                held_back.insert(leader.leader);
            } else if !self.busy_brokers.contains(&leader.leader) {
                ready
                    .entry(leader.leader)
                    .or_default()
                    .push((*key, leader.leader_epoch));
            }
        }
        for (broker, keys) in ready {
            self.busy.extend(keys.iter().map(|(key, _)| *key));
            self.busy_brokers.insert(broker);
            let lanes = keys
                .into_iter()
                .filter_map(|(key, epoch)| Some((self.idle.remove(&key)?, epoch)));
            let round = Round {
                state: self.handle.state().host.clone(),
                source: known.source.clone(),
                broker,
                connection: self.connections.remove(&broker),
                lanes: lanes.collect(),
                confirmed_at: known.asked_at,
                max_bytes: rate.map_or(MAX_FETCH_BYTES, |rate| {
                    (rate / BURSTS_PER_SECOND).clamp(1, MAX_FETCH_BYTES)
                }) as i32,
                // A lane that is held back must not wait for the idle ones.
                max_wait: if held_back.contains(&broker) {
                    SHORT_TICK
                } else {
                    MAX_WAIT
                },
            };
            self.events
                .spawn(async move { Event::Round(round.run().await) });
        }
        !held_back.is_empty()
    }

    fn end_round(&mut self, done: Done, rate: Option<u64>) {
        self.busy_brokers.remove(&done.broker);
        self.connections
            .extend(done.connection.map(|it| (done.broker, it)));
        for lane in done.lanes {
            self.busy.remove(&lane.partition.key());
            self.idle.insert(lane.partition.key(), lane);
        }
        if let Some(error) = &done.error {
            self.must_reconnect = true;
            self.count_error(error);
        }
        self.handle
            .all
            .metrics
            .count_bytes(&self.handle.name, done.bytes);
        if let Some(rate) = rate {
            // The time of the round counts, up to that of one burst.
            let now = Instant::now();
            let burst = Duration::from_secs_f64(1.0 / BURSTS_PER_SECOND as f64);
            self.paid_until = self.paid_until.max(now.checked_sub(burst).unwrap_or(now))
                + Duration::from_secs_f64(done.bytes as f64 / rate as f64);
        }
        // A pause or a cut-over must find no lane that has gone from round to round since.
        self.drop_unwanted();
    }

    fn drop_unwanted(&mut self) {
        let image = self.handle.state().image();
        let is_running = self.handle.mirror(&image).is_some_and(|it| !it.is_paused);
        self.idle.retain(|(topic, index), lane| {
            let is_wanted = image
                .ever_mirrored(*topic)
                .is_some_and(|it| needs_lanes(it) && !it.stopped.contains_key(index));
            is_running && is_wanted && lane.is_current()
        });
    }
}

/// Returns the partition of a lane at the source, if it is of the same topic and has a leader.
fn find_leader<'a>(
    lane: &mut Lane,
    topics: &'a Topics,
    missing_since: &mut BTreeMap<PartitionKey, Instant>,
) -> Option<&'a PartitionInfo> {
    let key = lane.partition.key();
    let found = match topics.get(&*lane.partition.topic) {
        Some(Ok(topic)) if is_planted(Fault::FollowedRecreatedTopic) => {
            lane.source_id = topic.id;
            topic.partition(lane.partition.index)
        }
        Some(Ok(topic))
            if !lane.source_id.is_nil() && !topic.id.is_nil() && topic.id != lane.source_id =>
        {
            lane.stop = Some("the source has deleted the topic, and created it again".to_owned());
            return None;
        }
        Some(Ok(topic)) => topic.partition(lane.partition.index),
        Some(Err(error))
            if error.response_error() == Some(ResponseError::UnknownTopicOrPartition) =>
        {
            None
        }
        Some(Err(error)) => {
            lane.wait_for(explain(error));
            return None;
        }
        None => {
            lane.doubt = Some(Instant::now());
            return None;
        }
    };
    let Some(found) = found else {
        let reason = "the source no longer has this partition".to_owned();
        match missing_since
            .entry(key)
            .or_insert_with(Instant::now)
            .elapsed()
            > MAX_MISSING
        {
            true => lane.stop = Some(reason),
            false => lane.wait_for(reason),
        }
        return None;
    };
    missing_since.remove(&key);
    if found.leader < 0 {
        lane.wait_for("the partition has no leader at the source".to_owned());
        return None;
    }
    Some(found)
}
