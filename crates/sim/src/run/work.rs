//! The users, topics and clients that the features of a run need, and the checks at the end of their work.

use std::pin::Pin;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use dlog_backup::recovered_metadata::is_internal;
use dlog_client::ClientConfig;

use super::moving::FIRSTS;
use super::progress::FOLLOW_BOUND_MS;
use super::world::founder_count;
use super::{CHANGING, INPUT, JOBS, OUTPUT, RECREATED, STATES, TABLE, TASKS, Task, World};
use crate::clients::queue::{Queue, check_alarm};
use crate::clients::tiered::{self, OFFLOADING};
use crate::clients::{
    self, Admin, Counter, Load, RecreatedTopic, Route, Scope, ShareGroup, Shared, key_index, keyed,
    owned, recreated, secure, wrong_headers,
};
use crate::ledger::Observer;
use crate::machine::PEER_PORT;
use crate::{Feature, watch};

/// A tiered topic whose log start moves on.
const TRIMMED: &str = "trimmed";

/// The topics of the history that may be tiered.
const TIERABLE: [&str; 3] = [INPUT, OUTPUT, JOBS];

type LastReader = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The clients of a cluster.
#[derive(Default)]
pub(super) struct Work {
    /// The clients that work while faults happen.
    working: Vec<Task>,
    /// The clients that read a topic when the cluster is healthy again. They have not begun.
    last_readers: Vec<(String, LastReader)>,
}

impl Work {
    fn read_last(&mut self, topic: &str, reader: impl Future<Output = ()> + Send + 'static) {
        let name = format!("the last reader of {topic}");
        self.last_readers.push((name, Box::pin(reader)));
    }
}

impl World {
    /// Starts the servers, and creates the users.
    pub(super) fn start(&mut self) -> Result<()> {
        let founders = founder_count(self.machines.len());
        for machine in self.machines.iter_mut().take(founders) {
            machine.is_in_use = true;
            machine.start()?;
        }
        self.create_users()
    }

    pub(super) fn create_users(&mut self) -> Result<()> {
        if !self.has(Feature::Secure) {
            return Ok(());
        }
        self.heal()?;
        let server = self.machines[0].server().context("a server is down")?;
        let address = format!("{}:{PEER_PORT}", self.machines[0].ip);
        let node = ClientConfig {
            own: Some((server.node_id(), address.clone())),
            net: self.shared.config.net.clone(),
            ..ClientConfig::new(address)
        };
        self.call(
            "creating the users",
            secure::set_up(self.shared.clone(), node),
        )
    }

    /// Creates the topics that the cluster lacks.
    pub(super) fn create_topics(&mut self) -> Result<()> {
        let (shared, features) = (self.shared.clone(), self.options.features);
        let admins = self.admins(&shared, &CHANGING, Scope::All);
        self.call("creating the topics", async move {
            create_fixed_topics(&shared).await;
            if features.has(Feature::Copies) {
                let settings = [
                    ("cleanup.policy", "compact"),
                    ("segment.ms", "300"),
                    ("min.cleanable.dirty.ratio", "0.01"),
                    ("delete.retention.ms", "100"),
                ];
                shared.create_topic(STATES, 3, &owned(&settings)).await;
            }
            if features.has(Feature::Tiering) {
                let limit = owned(&[("retention.bytes", "4000")]);
                shared.create_topic(TRIMMED, 2, &limit).await;
                tiered::configure(shared.clone(), TRIMMED, OFFLOADING).await;
            }
            // Otherwise administrators tier them during the work.
            if features.has(Feature::Tiering) && !features.has(Feature::Changes) {
                for topic in TIERABLE {
                    tiered::configure(shared.clone(), topic, OFFLOADING).await;
                }
            }
            for admin in admins {
                admin.create().await;
            }
        })?;
        self.wait_for_copies()
    }

    /// Starts all clients that work in this cluster while faults happen.
    pub(super) fn begin_work(&mut self) -> Result<Work> {
        let (shared, mut work) = (self.shared.clone(), Work::default());
        if self.has(Feature::Conditions) {
            self.begin_counting(&mut work)?;
        }
        if self.has(Feature::ShareGroups) {
            self.begin_sharing(&mut work)?;
        }
        if self.has(Feature::Queues) {
            self.draw_queues();
            self.begin_queues(&mut work)?;
            work.read_last("the alarms", check_alarm(shared.clone()));
        }
        if self.has(Feature::Recreation) {
            self.begin_recreating(&mut work);
        }
        let firsts = self.has(Feature::Mirror).then_some(FIRSTS);
        for (process, topic) in (91..).zip([INPUT, OUTPUT, TABLE, JOBS].into_iter().chain(firsts)) {
            work.read_last(
                topic,
                clients::read_all(shared.clone(), process, topic, topic == OUTPUT),
            );
        }
        let working = &mut work.working;
        let per_topic = if self.has(Feature::Changes) { 1 } else { 3 };
        working.extend(self.begin_writers(&shared, 0, per_topic));
        working.extend(self.begin_readers(&shared, 10));
        working.extend(self.begin_keyed_writers(&shared));
        working.extend(self.begin_admins(&shared, &CHANGING, Scope::All));
        working.extend(self.begin_admins(&shared, &TIERABLE, Scope::Placement));
        if self.has(Feature::Groups) {
            shared.ledger.lock().meet(INPUT, Feature::Groups);
            let member = |process| clients::read_in_group(shared.clone(), process, INPUT);
            working.extend((31..=33).map(|it| self.begin("a classic member", member(it))));
            for topic in self.changing() {
                let committing = clients::keep_position(shared.clone(), topic);
                working.push(self.begin(&format!("the groups of {topic}"), committing));
            }
        }
        for (feature, topic) in [(Feature::Copies, STATES), (Feature::Tiering, TRIMMED)] {
            if self.has(feature) {
                let erasing = clients::set_and_erase(shared.clone(), topic);
                working.push(self.begin(&format!("the producer of {topic}"), erasing));
            }
        }
        if self.has(Feature::Secure) {
            working.push(self.begin("the guest", secure::trespass(shared.clone())));
            working.push(self.begin("the greedy client", secure::exceed_quota(shared.clone())));
        }
        if self.has(Feature::Quorum) && self.machines.len() > 1 {
            let switching = clients::switch_commit_rules(shared.clone(), &[INPUT, OUTPUT, TABLE]);
            working.push(self.begin("the switch of commit rules", switching));
        }
        working.extend(self.begin_switching_key_indexes());
        if self.has(Feature::Operations) && self.machines.len() > 1 {
            working.push(self.begin(
                "the operator",
                clients::operate(shared, self.orders.clone()),
            ));
        }
        Ok(work)
    }

    /// Starts the clients that only the ledger checks. The history cannot go on, because a recovery loses the last records.
    pub(super) fn begin_work_after_recovery(&mut self) -> Result<Work> {
        let mut working = self.begin_keyed_writers(&self.shared);
        working.extend(self.begin_scanners(&self.shared));
        working.extend(self.begin_switching_key_indexes());
        working.extend(self.begin_admins(&self.shared, &CHANGING, Scope::All));
        let mut work = Work {
            working,
            ..Work::default()
        };
        self.begin_queues(&mut work)?;
        Ok(work)
    }

    /// Ends the faults and the work, and checks all records.
    pub(super) fn finish_work(&mut self, mut work: Work) -> Result<()> {
        self.end_faults()?;
        self.shared.end_work();
        self.finish(&work.working, "the open work of the clients")?;
        self.heal()?;
        if self.has(Feature::Copies) {
            self.check_copies()?;
        }
        if self.has(Feature::Tiering) {
            self.check_tiering()?;
        }
        for topic in self.image()?.topics().filter(|it| !is_internal(&it.name)) {
            let (name, features) = (topic.name.to_string(), self.options.features);
            work.read_last(
                &topic.name,
                clients::scan_last(self.shared.clone(), name, features),
            );
        }
        let readers = work.last_readers.into_iter();
        let readers: Vec<_> = readers.map(|(name, it)| self.begin(&name, it)).collect();
        self.finish(&readers, "reading everything")?;
        self.wait(Observer::DELAY_MS)?;
        self.shared.ledger.lock().check_clients()?;
        self.heal()?;
        if self.has(Feature::Quorum) {
            watch::compare_common_offsets(&self.machines)?;
            return self.wait_for_equal_replicas(FOLLOW_BOUND_MS, "replication");
        }
        watch::compare(&self.machines)
    }

    /// Starts the producers and transformers of the history, with the nine process numbers after `base`. A topic gets at most
    /// `per_topic` producers.
    pub(super) fn begin_writers(
        &self,
        shared: &Arc<Shared>,
        base: u32,
        per_topic: usize,
    ) -> Vec<Task> {
        let mut loads = vec![(INPUT, 0); per_topic];
        if self.has(Feature::Compaction) {
            loads.extend([(TABLE, 8), (TABLE, 3)].into_iter().take(per_topic));
        }
        loads.extend(self.has(Feature::ShareGroups).then_some((JOBS, 0)));
        let producer = |(process, (topic, keys))| {
            let work = clients::produce(shared.clone(), process, Load { topic, keys });
            self.begin(&format!("producer {process} of {topic}"), work)
        };
        let is_streams = self.has(Feature::StreamsGroups);
        let transformer = |process| {
            let (input, output) = (INPUT, OUTPUT);
            let work = clients::transform(
                shared.clone(),
                process,
                Route {
                    input,
                    output,
                    is_streams,
                },
            );
            self.begin(&format!("transformer {process}"), work)
        };
        let mut working: Vec<_> = (base + 1..).zip(loads).map(producer).collect();
        if self.has(Feature::Transactions) {
            let first = if is_streams { 7 } else { 8 };
            working.extend((base + first..=base + 9).map(transformer));
        }
        working
    }

    /// Starts the readers without a group. Those of the history get the process numbers after `base`.
    pub(super) fn begin_readers(&self, shared: &Arc<Shared>, base: u32) -> Vec<Task> {
        let mut reads = vec![(INPUT, false)];
        if self.has(Feature::Transactions) {
            reads.extend([(OUTPUT, true), (OUTPUT, false)]);
        }
        reads.extend(self.has(Feature::Compaction).then_some((TABLE, false)));
        let reader = |(process, (topic, is_committed))| {
            let work = clients::read(shared.clone(), process, topic, is_committed);
            self.begin(&format!("reader {process} of {topic}"), work)
        };
        let readers = (base + 1..).zip(reads).map(reader);
        readers.chain(self.begin_scanners(shared)).collect()
    }

    /// The topics that administrators change in this run.
    pub(super) fn changing(&self) -> &'static [&'static str] {
        if self.has(Feature::Changes) {
            &CHANGING
        } else {
            &[]
        }
    }

    /// Whether a topic takes conditional appends. It then refuses transactions.
    fn is_conditional(&self, topic: &str) -> bool {
        self.has(Feature::Conditions) && topic == CHANGING[0]
    }

    pub(super) fn begin_keyed_writers(&self, shared: &Arc<Shared>) -> Vec<Task> {
        let mut working = Vec::new();
        for topic in self.changing() {
            let name = format!("a producer of {topic}");
            working.push(self.begin(&name, keyed::produce(shared.clone(), topic, false)));
            if self.has(Feature::WrongHeaders) {
                working.push(self.begin(&name, wrong_headers::produce(shared.clone(), topic)));
            }
            if self.is_conditional(topic) {
                working.push(self.begin(&name, keyed::produce(shared.clone(), topic, true)));
            } else if self.has(Feature::Transactions) {
                let work = |is_v2| keyed::transact(shared.clone(), topic, is_v2);
                working.extend([false, true].map(|is_v2| self.begin(&name, work(is_v2))));
            }
        }
        working
    }

    fn begin_scanners(&self, shared: &Arc<Shared>) -> Vec<Task> {
        let scanner = |topic: &&'static str| {
            let work = clients::scan(shared.clone(), topic, self.options.features);
            self.begin(&format!("the reader of {topic}"), work)
        };
        self.changing().iter().map(scanner).collect()
    }

    fn begin_switching_key_indexes(&self) -> Option<Task> {
        let optional = [
            (Feature::Compaction, TABLE),
            (Feature::Copies, STATES),
            (Feature::Tiering, TRIMMED),
        ];
        let used = optional.into_iter().filter(|(it, _)| self.has(*it));
        let topics = CHANGING.into_iter().chain(used.map(|(_, topic)| topic));
        let switching = key_index::switch_key_indexes(self.shared.clone(), topics.collect());
        self.has(Feature::KeyIndex)
            .then(|| self.begin("the switch of key indexes", switching))
    }

    /// One administrator for each topic; none in a run without changes.
    pub(super) fn admins(
        &self,
        shared: &Arc<Shared>,
        topics: &[&'static str],
        scope: Scope,
    ) -> Vec<Admin> {
        if !self.has(Feature::Changes) {
            return Vec::new();
        }
        let admin = |topic: &&'static str| Admin {
            shared: shared.clone(),
            topic,
            features: self.options.features,
            scope,
            is_conditional: self.is_conditional(topic),
        };
        topics.iter().map(admin).collect()
    }

    pub(super) fn begin_admins(
        &self,
        shared: &Arc<Shared>,
        topics: &[&'static str],
        scope: Scope,
    ) -> Vec<Task> {
        let begin = |it: Admin| self.begin(&format!("the administrator of {}", it.topic), it.run());
        self.admins(shared, topics, scope)
            .into_iter()
            .map(begin)
            .collect()
    }

    fn begin_counting(&mut self, work: &mut Work) -> Result<()> {
        self.call("creating the counter", Counter::set_up(self.shared.clone()))?;
        let counter = Arc::new(Counter::default());
        for _ in 0..8 {
            let counting = counter.clone().count(self.shared.clone());
            work.working
                .push(self.begin("a writer of the counter", counting));
        }
        work.read_last("the counter", counter.check(self.shared.clone()));
        Ok(())
    }

    fn begin_sharing(&mut self, work: &mut Work) -> Result<()> {
        let changing = self.changing().get(self.random.index(CHANGING.len()));
        let second = changing.map(|topic| ("clerks", *topic));
        for (name, topic) in [("sharers", JOBS)].into_iter().chain(second) {
            let group = ShareGroup::new(name, topic);
            let (own, shared) = (group.clone(), self.shared.clone());
            self.call(
                "configuring a group",
                async move { own.set_up(&shared).await },
            )?;
            for _ in 0..2 {
                let sharing = clients::share(self.shared.clone(), group.clone());
                work.working
                    .push(self.begin(&format!("a sharer of {topic}"), sharing));
            }
        }
        Ok(())
    }

    fn draw_queues(&mut self) {
        let changing = self.changing().get(self.random.index(CHANGING.len()));
        self.queues = vec![Queue::draw("handlers", TASKS, true, &mut self.random)];
        self.queues
            .extend(changing.map(|topic| Queue::draw("helpers", topic, false, &mut self.random)));
    }

    fn begin_queues(&mut self, work: &mut Work) -> Result<()> {
        for queue in self.queues.clone() {
            let (shared, name) = (self.shared.clone(), format!("the queue of {}", queue.topic));
            self.call("setting up a queue", queue.clone().set_up(shared.clone()))?;
            let member = |_| {
                self.begin(
                    &format!("a member of {name}"),
                    queue.clone().work(shared.clone()),
                )
            };
            work.working.extend((0..3).map(member));
            work.working.extend([
                self.begin(
                    &format!("the producer of {name}"),
                    queue.clone().produce(shared.clone()),
                ),
                self.begin(
                    &format!("the operator of {name}"),
                    queue.clone().change_settings(shared.clone()),
                ),
            ]);
            if queue.topic == TASKS && self.has(Feature::Transactions) {
                let transacting = keyed::transact(shared.clone(), TASKS, true);
                work.working
                    .push(self.begin(&format!("a producer of {name}"), transacting));
            }
            work.read_last(&name, queue.check(shared));
        }
        Ok(())
    }

    fn begin_recreating(&self, work: &mut Work) {
        let topic = RecreatedTopic::new(RECREATED);
        let (shared, name) = (|| self.shared.clone(), "a client of the recreated topic");
        work.working.extend([
            self.begin(name, recreated::produce(shared(), 41, topic.clone())),
            self.begin(name, recreated::produce(shared(), 42, topic.clone())),
            self.begin(name, recreated::read(shared(), 43, topic.clone())),
            self.begin(name, recreated::recreate(shared(), topic.clone())),
        ]);
        work.read_last(RECREATED, recreated::read_last(shared(), 90, topic));
    }
}

/// Creates the topics of the history.
pub(super) async fn create_fixed_topics(shared: &Shared) {
    // Short segments, so that many are sealed during a run.
    let sealed = [("segment.ms", "500")];
    let compacted = [
        ("cleanup.policy", "compact"),
        ("segment.ms", "300"),
        ("min.cleanable.dirty.ratio", "0.1"),
    ];
    let topics: [(_, _, &[(&str, &str)]); 4] = [
        (INPUT, 3, &sealed),
        (OUTPUT, 2, &[]),
        (TABLE, 2, &compacted),
        (JOBS, 2, &[]),
    ];
    for (topic, partitions, settings) in topics {
        shared
            .create_topic(topic, partitions, &owned(settings))
            .await;
    }
}
