//! A run in which a mirror moves topics and a group here from a source of one node.
//!
//! Clients of both clusters write one history, whose logs continue at the cut-over. So its checks also show that each record
//! arrives once, at its offset, and that the group transforms each input once.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use anyhow::{Context as _, Result, ensure};
use dlog_client::ClientConfig;
use dlog_env::SplitMix;
use dlog_metadata::mirror::MirrorState;
use dlog_metadata::restore::OFFSET_GAP;

use super::{CLIENTS, FINISH_TIMEOUT_MS, FOUNDERS, INPUT, OUTPUT, RECREATED, TABLE, Task, World};
use crate::clients::mirror::{self, MIRROR};
use crate::clients::{self, Load, Route, Shared};
use crate::faults::Fault;
use crate::machine::Machine;
use crate::watch;

const SOURCE: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 2, 1));

/// A topic to which the first producers of each cluster write one record.
const FIRSTS: &str = "firsts";

/// The topics of the cut-over.
const MOVED: [&str; 4] = [INPUT, OUTPUT, TABLE, FIRSTS];

/// Number of records in [`FIRSTS`] from each cluster, and in the topic that the source creates again.
const FEW: u32 = 3;

/// The time for which the source must stand still in a cut-over, in ms. All further steps follow it closely.
const QUIET_MS: u64 = 10_000;

/// Time with faults during a cut-over, and again after it, in ms.
const FAULTS_MS: u64 = 1_500;

/// Time for which late records must stay away, in ms.
const LATE_MS: u64 = 4_000;

/// Time for which a flush of a slow disk takes longer, in ms.
const SLOW_FLUSH_MS: u64 = 600;

/// The rate of a slow copy, in bytes a second for each second of work. Such a copy ends after the quiet time.
const SLOW_RATE: u64 = 500;

/// See the module's documentation.
pub(super) struct Moving<'a> {
    world: &'a mut World,
    random: SplitMix,
    /// The clients of the source.
    at_source: Arc<Shared>,
    /// The time at which the source fails or returns, in ms.
    next_source_ms: u64,
    is_source_down: bool,
}

impl<'a> Moving<'a> {
    /// Adds the machine of the source.
    pub(super) fn new(world: &'a mut World) -> Self {
        let mut random = SplitMix(world.options.seed.rotate_left(32) ^ 2);
        world.machines.truncate(FOUNDERS);
        let hosts = world.machines.iter().map(|it| it.ip);
        let hosts = hosts.chain([CLIENTS, SOURCE]).collect();
        world.faults.replace_servers(world.machines.len(), hosts);
        let source = Machine::new(SOURCE, &[], &world.net, &world.now, random.next());
        let config = ClientConfig {
            bootstrap: source.address().to_string(),
            ..world.shared.config.clone()
        };
        world.source = Some(source);
        Self {
            at_source: world.shared.fork(config, 1),
            world,
            random,
            next_source_ms: 0,
            is_source_down: false,
        }
    }

    pub(super) fn run(mut self) -> Result<()> {
        self.start()?;
        let readers = self.begin_readers();
        self.copy_with_faults()?;
        self.replace_topic()?;
        let is_source_lost = self.random.below(4) == 0;
        if is_source_lost {
            self.lose_source()?;
        } else {
            self.cut_over(false)?;
            self.write_late_records()?;
        }
        self.work_here(&readers)?;
        if is_source_lost {
            // The history has acknowledged records that only the source had.
            self.world.shared.recorder.take();
            self.check_gaps()?;
        }
        self.check_replaced_topic()?;
        watch::compare(&self.world.machines)
    }

    fn source(&mut self) -> Result<&mut Machine> {
        self.world.source.as_mut().context("the source is gone")
    }

    /// Runs one client to its end.
    fn run_client(
        &mut self,
        what: &str,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> Result<()> {
        let task = self.world.begin(what, work);
        self.world.finish(&[task], what)
    }

    /// Starts both clusters, creates the topics at the source, and creates the mirror.
    fn start(&mut self) -> Result<()> {
        for machine in self.world.machines.iter_mut().chain(&mut self.world.source) {
            machine.is_in_use = true;
            machine.start()?;
        }
        let at_source = self.at_source.clone();
        self.run_client("creating the topics", async move {
            super::create_topics(&at_source).await;
            for topic in [FIRSTS, RECREATED] {
                at_source.create_topic(topic, 1, &[]).await;
            }
        })?;
        self.write_few(&self.at_source.clone(), 50, FIRSTS)?;
        self.write_few(&self.apart(), 0, RECREATED)?;
        self.world.heal()?;
        let rate = SLOW_RATE * self.world.options.work_ms.div_ceil(1000);
        let rate = (self.random.below(2) == 0).then_some(rate);
        let source = self.at_source.config.bootstrap.clone();
        self.run_client(
            "creating the mirror",
            mirror::create(self.world.shared.clone(), source, rate),
        )?;
        let has_all = |world: &World| {
            let topic = world.watch.newest().and_then(|it| it.topic(RECREATED));
            topic.is_some_and(|it| world.watch.committed_end((it.id, 0)) == i64::from(FEW))
        };
        self.wait_for("the first copy", has_all)
    }

    /// Returns the state of clients of the source whose records are not in the history.
    fn apart(&self) -> Arc<Shared> {
        Shared::new(self.at_source.config.clone(), 1, self.world.now_ms())
    }

    fn write_few(
        &mut self,
        shared: &Arc<Shared>,
        first_process: u32,
        topic: &'static str,
    ) -> Result<()> {
        (first_process..first_process + FEW).try_for_each(|process| {
            self.run_client(
                "a new producer",
                clients::produce_once(shared.clone(), process, topic),
            )
        })
    }

    fn wait_for(&mut self, what: &str, is_there: impl Fn(&World) -> bool) -> Result<()> {
        let until_ms = self.world.now_ms() + FINISH_TIMEOUT_MS;
        while !is_there(self.world) {
            ensure!(
                self.world.now_ms() < until_ms,
                "{what} does not happen without faults"
            );
            self.step()?;
        }
        Ok(())
    }

    /// Advances the time. *A topic is done only when this cluster has committed all records of the source.*
    fn step(&mut self) -> Result<()> {
        self.world.step()?;
        let Some(image) = self.world.watch.newest() else {
            return Ok(());
        };
        let done = image.topics_of_mirror(MIRROR);
        for (topic, mirrored) in done.filter(|(_, it)| it.state.is_done()) {
            for (index, end) in (0..).zip(&mirrored.ends) {
                let committed = self.world.watch.committed_end((topic.id, index));
                ensure!(
                    committed >= *end,
                    "{}-{index} is cut over at offset {end}, but committed only before {committed}",
                    topic.name
                );
            }
        }
        Ok(())
    }

    /// Advances the time while both clusters have faults. Then all faults end.
    fn suffer(&mut self, time_ms: u64) -> Result<()> {
        self.next_source_ms = self.world.now_ms() + self.random.below(4_000);
        for _ in 0..time_ms {
            self.step()?;
            let (now_ms, world) = (self.world.now_ms(), &mut *self.world);
            world
                .faults
                .update(now_ms, &mut world.machines, &world.net)?;
            if now_ms >= self.next_source_ms && self.world.source.is_some() {
                self.switch_source()?;
            }
        }
        if self.is_source_down {
            self.switch_source()?;
        }
        let world = &mut *self.world;
        world.faults.end(&mut world.machines, &world.net)
    }

    /// Lets a source that runs fail, or starts it again.
    fn switch_source(&mut self) -> Result<()> {
        let (now_ms, time_ms) = (self.world.now_ms(), 1 + self.random.below(1_500));
        self.is_source_down = !self.is_source_down;
        if !self.is_source_down {
            self.next_source_ms = now_ms + 3 * time_ms;
            return self.source()?.boot();
        }
        self.next_source_ms = now_ms + time_ms;
        self.world
            .faults
            .record(now_ms, Fault::SourceDown(time_ms), None);
        match self.random.below(2) {
            0 => self.source()?.kill(),
            _ => self.source()?.lose_power(),
        }
        Ok(())
    }

    /// Starts the readers of this cluster, which go on through the cut-over.
    fn begin_readers(&self) -> Vec<Task> {
        let reader = |(process, topic)| {
            let work = clients::read(self.world.shared.clone(), process, topic, topic == OUTPUT);
            self.world
                .begin(&format!("reader {process} of {topic}"), work)
        };
        [(11, INPUT), (12, OUTPUT), (13, TABLE)].map(reader).into()
    }

    /// Starts producers and transformers, whose numbers begin at `first`.
    fn begin_writers(&self, shared: &Arc<Shared>, first: u32) -> Vec<Task> {
        let producer = |(process, (topic, keys))| {
            let work = clients::produce(shared.clone(), process, Load { topic, keys });
            self.world
                .begin(&format!("producer {process} of {topic}"), work)
        };
        let transformer = |process| {
            let (input, output) = (INPUT, OUTPUT);
            let work = clients::transform(shared.clone(), process, Route { input, output });
            self.world.begin(&format!("transformer {process}"), work)
        };
        let producers = (first..).zip([(INPUT, 0), (TABLE, 8)]).map(producer);
        producers
            .chain((first + 2..first + 4).map(transformer))
            .collect()
    }

    fn copy_with_faults(&mut self) -> Result<()> {
        let writers = self.begin_writers(&self.at_source, 20);
        self.suffer(self.world.options.work_ms)?;
        self.at_source.is_over.store(true, Ordering::Relaxed);
        self.world.finish(&writers, "the open work at the source")
    }

    fn replace_topic(&mut self) -> Result<()> {
        let sides = (self.apart(), self.world.shared.clone());
        let work = mirror::replace_topic(sides, (RECREATED, FEW.into()), self.random.below(2) == 0);
        self.run_client("replacing a topic", work)
    }

    fn state(world: &World) -> Option<MirrorState> {
        let image = world.watch.newest()?;
        Some(image.ever_mirrored(image.topic(INPUT)?.id)?.state)
    }

    /// Runs a cut-over. Faults begin at a random time of it, mostly in its last steps. In half of the runs, one disk is slow.
    fn cut_over(&mut self, is_source_lost: bool) -> Result<()> {
        let work = mirror::cut_over(self.world.shared.clone(), &MOVED, is_source_lost);
        let operator = self.world.begin("the operator", work);
        self.wait_for("the start of a cut-over", |it| {
            Self::state(it) != Some(MirrorState::Copying)
        })?;
        let slow = self.random.index(2 * self.world.machines.len());
        if let Some(machine) = self.world.machines.get(slow) {
            machine.slow_down_flushes(SLOW_FLUSH_MS);
        }
        let calm_ms = match self.random.below(3) {
            _ if is_source_lost => self.random.below(500),
            0 => self.random.below(QUIET_MS),
            _ => QUIET_MS + self.random.below(500),
        };
        (0..calm_ms).try_for_each(|_| self.step())?;
        self.suffer(FAULTS_MS)?;
        self.wait_for("the end of a cut-over", |it| {
            Self::state(it).is_some_and(MirrorState::is_done)
        })?;
        self.world
            .machines
            .iter()
            .for_each(|it| it.slow_down_flushes(0));
        self.suffer(FAULTS_MS)?;
        self.world.finish(&[operator], "the cut-over")
    }

    /// Ends the source for good, with transactions that are open, and cuts over without it.
    fn lose_source(&mut self) -> Result<()> {
        let at_source = self.at_source.fork(self.at_source.config.clone(), 1);
        let writers = self.begin_writers(&at_source, 30);
        (0..500 + self.random.below(1_000)).try_for_each(|_| self.step())?;
        self.source()?.lose_power();
        self.world.source = None;
        writers.iter().for_each(|(_, task)| task.abort());
        self.cut_over(true)
    }

    /// Writes records to the source, which must not arrive.
    fn write_late_records(&mut self) -> Result<()> {
        self.write_few(&self.apart(), 0, INPUT)?;
        (0..LATE_MS).try_for_each(|_| self.step())?;
        let image = self.world.watch.newest().context("no metadata")?;
        let topic = image.topic(INPUT).context("the inputs are gone")?.id;
        let ends = &image.ever_mirrored(topic).context("no mirror")?.ends;
        (0..).zip(ends).try_for_each(|(index, end)| {
            let committed = self.world.watch.committed_end((topic, index));
            ensure!(
                committed == *end,
                "{INPUT}-{index} was cut over at offset {end}, and has grown to {committed} without a producer"
            );
            Ok(())
        })
    }

    /// Lets the clients continue in this cluster, and reads everything.
    fn work_here(&mut self, readers: &[Task]) -> Result<()> {
        let shared = self.world.shared.clone();
        self.write_few(&shared, 60, FIRSTS)?;
        let writers = self.begin_writers(&shared, 40);
        self.suffer(self.world.options.work_ms / 2)?;
        shared.is_over.store(true, Ordering::Relaxed);
        self.world
            .finish(&writers, "the open work of the writers")?;
        self.world.finish(readers, "the open work of the readers")?;
        self.world.heal()?;
        (91..).zip(MOVED).try_for_each(|(process, topic)| {
            let reading = clients::read_all(shared.clone(), process, topic, topic == OUTPUT);
            self.run_client(&format!("reading {topic}"), reading)
        })
    }

    /// Returns the offsets of the records in a partition of this cluster.
    fn offsets(&self, topic: &str, index: i32) -> Result<Vec<i64>> {
        let server = self.world.machines[0].server();
        let records = watch::records(&*server.context("a server is down")?, topic, index)?;
        Ok(records.into_keys().collect())
    }

    /// *After a lost source, new records follow a gap.*
    fn check_gaps(&self) -> Result<()> {
        let offsets = self.offsets(FIRSTS, 0)?;
        let before_gap = offsets.iter().filter(|it| **it < OFFSET_GAP.into()).count();
        ensure!(
            before_gap <= FEW as usize && before_gap < offsets.len(),
            "new records have offsets of the lost source: {offsets:?}"
        );
        Ok(())
    }

    /// *The copy of a topic that the source has created again keeps exactly its records.*
    fn check_replaced_topic(&self) -> Result<()> {
        let offsets = self.offsets(RECREATED, 0)?;
        ensure!(
            offsets.iter().copied().eq(0..FEW.into()),
            "the copy of a topic that the source has created again has the offsets {offsets:?}"
        );
        Ok(())
    }
}
