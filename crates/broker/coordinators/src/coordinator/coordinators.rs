//! The coordinators of one kind: those on this node, and the places of the others.
//!
//! Invariant: there is one shard for each partition of the topic that this node leads, of the epoch in which it leads, and
//! none for others.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use dlog_broker_node::partitions::Partition;
use dlog_coordination::partition_for_name;
use dlog_env::task::boxed;
use dlog_metadata::{MetadataImage, TopicImage};
use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, timeout_at};

use super::{Kind, Shard, load, time};
use crate::state::CoordinatorState;

/// How long a request waits for a coordinator that is loading, before the client has to retry. A small topic is loaded within
/// this time.
const LOADING_WAIT: Duration = Duration::from_millis(500);

/// Maximum number of shards that load at the same time.
const MAX_LOADING: usize = 4;

type Here<K> = BTreeMap<i32, Arc<Shard<K>>>;

/// The coordinators of one kind on this node.
pub struct Coordinators<K: Kind> {
    /// By index of the partition.
    here: ArcSwap<Here<K>>,
    /// Held while a shard begins or ends because of the metadata. It must be locked before any shard.
    changing: Mutex<()>,
    /// Notified when a shard has begun.
    begun: Notify,
    /// Held while the topic is created, so that concurrent requests create it only once.
    creating: tokio::sync::Mutex<()>,
    /// Permits to load a partition.
    pub(super) readers: Semaphore,
    /// Notified when the next deadline may be earlier than before.
    pub(super) sooner: Notify,
    /// Whether a task handles the deadlines.
    is_watched: AtomicBool,
}

impl<K: Kind> Default for Coordinators<K> {
    fn default() -> Self {
        Self {
            here: ArcSwap::default(),
            changing: Mutex::default(),
            begun: Notify::new(),
            creating: tokio::sync::Mutex::default(),
            readers: Semaphore::new(MAX_LOADING),
            sooner: Notify::new(),
            is_watched: AtomicBool::new(false),
        }
    }
}

/// The partition and the node that coordinate a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    /// The partition of the topic that has its state.
    pub partition: i32,
    /// The node that leads the partition, if one does.
    pub leader: Option<i32>,
    /// Its leader epoch.
    pub leader_epoch: i32,
}

impl Place {
    fn of_name(topic: &TopicImage, name: &str) -> Self {
        let count = u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX);
        let partition = i32::try_from(partition_for_name(name, count)).unwrap_or(i32::MAX);
        Self::of_partition(topic, partition)
    }

    fn of_partition(topic: &TopicImage, partition: i32) -> Self {
        let found = topic.partition(partition);
        Self {
            partition,
            leader: found.and_then(|found| found.leader),
            leader_epoch: found.map_or(0, |found| found.leader_epoch),
        }
    }
}

impl<K: Kind> Coordinators<K> {
    /// The place where a name is coordinated. The first call creates the topic.
    ///
    /// # Errors
    /// [`Kind::UNAVAILABLE`] when the topic cannot be created.
    pub async fn place(
        &self,
        state: &Arc<CoordinatorState>,
        name: &str,
    ) -> Result<Place, K::Error> {
        let find = |image: &MetadataImage| {
            let topic = image.topic(K::TOPIC)?;
            Some(Place::of_name(topic, name))
        };
        if let Some(place) = find(&state.image()) {
            return Ok(place);
        }
        Box::pin(self.create(state)).await?;
        find(&state.image()).ok_or(K::UNAVAILABLE)
    }

    async fn create(&self, state: &Arc<CoordinatorState>) -> Result<(), K::Error> {
        let _creating = self.creating.lock().await;
        if state.image().topic(K::TOPIC).is_some() {
            return Ok(());
        }
        match state.create_topic(&K::new_topic(state), false).await {
            Ok(_) => Ok(()),
            // Another node was quicker.
            Err(error) if error.code == ResponseError::TopicAlreadyExists => Ok(()),
            Err(error) => {
                tracing::error!(event = "topic_not_created", topic = K::TOPIC, %error, "the topic of a coordinator cannot be created");
                Err(K::UNAVAILABLE)
            }
        }
    }

    /// The shard that a name belongs to. Waits briefly for a shard that is loading, which may still be loading afterwards.
    ///
    /// # Errors
    /// [`Kind::NOT_COORDINATOR`] when another node leads its partition, and as [`Coordinators::place`].
    pub async fn shard(
        &self,
        state: &Arc<CoordinatorState>,
        name: &str,
    ) -> Result<Arc<Shard<K>>, K::Error> {
        let place = self.place(state, name).await?;
        self.shard_at(state, place).await
    }

    /// As [`Coordinators::shard`], for a partition of the topic.
    ///
    /// # Errors
    /// [`Kind::NOT_COORDINATOR`] when this node does not lead it.
    pub async fn shard_of_partition(
        &self,
        state: &Arc<CoordinatorState>,
        partition: i32,
    ) -> Result<Arc<Shard<K>>, K::Error> {
        let image = state.image();
        let topic = image.topic(K::TOPIC).ok_or(K::NOT_COORDINATOR)?;
        let place = Place::of_partition(topic, partition);
        self.shard_at(state, place).await
    }

    async fn shard_at(
        &self,
        state: &Arc<CoordinatorState>,
        place: Place,
    ) -> Result<Arc<Shard<K>>, K::Error> {
        if place.leader != Some(state.node_id()) {
            return Err(K::NOT_COORDINATOR);
        }
        let until = Instant::now() + LOADING_WAIT;
        let shard = match self.find(place) {
            Some(shard) => shard,
            // The metadata name this node as the leader, and the shard is about to begin.
            None => timeout_at(until, self.begins(place))
                .await
                .map_err(|_| K::NOT_COORDINATOR)?,
        };
        shard.wait_briefly(until).await;
        Ok(shard)
    }

    async fn begins(&self, place: Place) -> Arc<Shard<K>> {
        loop {
            let begun = self.begun.notified();
            tokio::pin!(begun);
            // From here on no notification is missed.
            begun.as_mut().enable();
            if let Some(shard) = self.find(place) {
                return shard;
            }
            begun.await;
        }
    }

    /// The shard of a partition that this node leads, unless it is of an earlier epoch: such a shard may lack what another leader
    /// has acknowledged since.
    fn find(&self, place: Place) -> Option<Arc<Shard<K>>> {
        let here = self.here.load();
        let shard = here.get(&place.partition)?;
        (shard.leader_epoch >= place.leader_epoch).then(|| shard.clone())
    }

    /// All shards on this node, in the order of the partitions.
    pub fn here(&self) -> Vec<Arc<Shard<K>>> {
        self.here.load().values().cloned().collect()
    }

    /// As [`Coordinators::here`], but waits briefly for shards that are loading.
    pub async fn all(&self) -> Vec<Arc<Shard<K>>> {
        let shards = self.here();
        let until = Instant::now() + LOADING_WAIT;
        for shard in &shards {
            shard.wait_briefly(until).await;
        }
        shards
    }

    /// Begins or ends the shard of a partition after the leader or its epoch may have changed.
    pub(crate) fn partition_changed(
        &self,
        state: &Arc<CoordinatorState>,
        partition: &Arc<Partition>,
    ) {
        let leads_in = || partition.leads().then(|| partition.leader_epoch());
        self.follow(state, partition, leads_in);
    }

    /// `leads_in` returns the epoch in which this node leads the partition. It is called under the lock, so that an older result
    /// never replaces a newer one.
    pub(super) fn follow(
        &self,
        state: &Arc<CoordinatorState>,
        partition: &Arc<Partition>,
        leads_in: impl FnOnce() -> Option<i32>,
    ) {
        let _changing = self.changing.lock();
        let leads_in = leads_in();
        let before = self.here.load().get(&partition.index).cloned();
        let is_of_partition = |shard: &Arc<Shard<K>>| Arc::ptr_eq(&shard.partition, partition);
        match (before, leads_in) {
            (Some(before), Some(epoch))
                if is_of_partition(&before) && before.leader_epoch == epoch =>
            {
                return;
            }
            // The partition has been reopened since, and this call is about the earlier one.
            (Some(before), None) if !is_of_partition(&before) => return,
            (Some(before), _) => before.resign(state),
            (None, _) => {}
        }
        let Some(leader_epoch) = leads_in else { return };
        let shard = Shard::new(state, partition.clone(), leader_epoch);
        self.change(|here| {
            here.insert(partition.index, shard.clone());
        });
        self.begun.notify_waiters();
        state.runtime.spawn(boxed(load::run(state.clone(), shard)));
        if !self.is_watched.swap(true, Ordering::Relaxed) {
            state
                .runtime
                .spawn(boxed(time::run_deadlines::<K>(state.clone())));
        }
    }

    /// Removes a shard that has ended. The caller has locked it.
    pub(super) fn remove(&self, over: &Arc<Shard<K>>) {
        self.change(|here| {
            here.retain(|_, shard| !Arc::ptr_eq(shard, over));
        });
    }

    fn change(&self, change: impl Fn(&mut Here<K>)) {
        self.here.rcu(|here| {
            let mut here = Here::clone(here);
            change(&mut here);
            here
        });
    }

    pub(super) fn tick_sooner(&self) {
        self.sooner.notify_one();
    }
}
