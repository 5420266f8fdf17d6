//! The phase in which a mirror moves topics and a group here from a source of one node.
//!
//! Clients of both clusters write one history, whose logs continue at the cut-over. So its checks also show that each record
//! arrives once, at its offset, and that the group transforms each input once.
//!
//! Both clusters suffer faults. The source deletes and recreates one topic, whose mirrored records must remain. The other topics
//! are cut over, and none may finish before its end is committed. The source then receives late records, which must not be
//! mirrored, and new producers receive the ids of old ones. In a quarter of the runs the source is lost with open transactions,
//! and new records must follow an offset gap.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use dlog_client::ClientConfig;
use dlog_metadata::MetadataImage;
use dlog_metadata::mirror::MirrorState;
use dlog_metadata::restore::OFFSET_GAP;

use super::work::create_fixed_topics;
use super::{CHANGING, FINISH_TIMEOUT_MS, INPUT, Task, World};
use crate::clients::mirror::{self, MIRROR};
use crate::clients::{self, Scope, Shared};
use crate::faults::Fault;
use crate::machine::Machine;
use crate::{Feature, watch};

/// The address of the source.
pub(super) const SOURCE: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 2, 1));

/// A topic to which the first producers of each cluster write one record.
pub(super) const FIRSTS: &str = "firsts";

/// The topic that the source deletes and creates again. It is not cut over.
const REPLACED: &str = "replaced";

/// Number of records in [`FIRSTS`] from each cluster, and in the topic that the source creates again.
const FEW: u32 = 3;

/// The time for which the source must stand still in a cut-over, in ms. All further steps follow it closely.
const QUIET_MS: u64 = 10_000;

/// Time in which a mirror takes the settings of its source, in ms.
const FOLLOW_MS: u64 = 30_000;

/// Time with faults during a cut-over, and again after it, in ms.
const FAULTS_MS: u64 = 1_500;

/// Time for which late records must stay away, in ms.
const LATE_MS: u64 = 4_000;

/// Time for which a flush of a slow disk takes longer, in ms.
const SLOW_FLUSH_MS: u64 = 600;

/// The rate of a slow copy, in bytes a second for each second of work. Such a copy ends after the quiet time.
const SLOW_RATE: u64 = 500;

/// The one server of the source.
pub(super) struct Source {
    pub(super) machine: Machine,
    /// The time at which it fails or returns, in ms.
    next_ms: u64,
    is_down: bool,
}

impl Source {
    pub(super) fn end_fault(&mut self) -> Result<()> {
        if std::mem::take(&mut self.is_down) {
            self.machine.boot()?;
        }
        Ok(())
    }
}

impl World {
    /// See the module's documentation.
    pub(super) fn move_here(&mut self) -> Result<()> {
        let at_source = self.start_source()?;
        self.create_mirror(&at_source)?;
        self.wait_for_copies()?;
        let here = self
            .shared
            .fork(self.shared.config.clone(), self.shared.replicas);
        let readers = self.begin_readers(&here, 110);
        self.copy_with_faults(&at_source)?;
        let sides = (at_source.apart(), self.shared.clone());
        let work = mirror::replace_topic(sides, (REPLACED, FEW.into()), self.random.chance(50));
        self.call("replacing a topic", work)?;
        if self.random.chance(25) {
            self.lose_source(&at_source)?;
        } else {
            self.end_conflicts(&at_source)?;
            self.cut_over(Some(at_source.clone()))?;
            self.write_late_records(&at_source)?;
        }
        here.end_work();
        self.finish(&readers, "the open work of the readers")?;
        self.write_few(&self.shared.clone(), 60, FIRSTS)?;
        self.heal()?;
        if self.is_source_lost {
            self.check_gaps()?;
        }
        self.check_replaced_topic()
    }

    /// Starts the source, and creates its topics. Returns the state of its clients.
    fn start_source(&mut self) -> Result<Arc<Shared>> {
        let mut machine = Machine::new(SOURCE, &[], &self.net, &self.now, self.random.next());
        machine.features = self
            .options
            .features
            .without(&[Feature::Secure, Feature::SickNodes]);
        machine.is_in_use = true;
        machine.start()?;
        let config = ClientConfig {
            bootstrap: machine.address().to_string(),
            login: None,
            ..self.shared.config.clone()
        };
        self.source = Some(Source {
            machine,
            next_ms: 0,
            is_down: false,
        });
        let at_source = self.shared.fork(config, 1);
        let (owner, admins) = (
            at_source.clone(),
            self.admins(&at_source, &CHANGING, Scope::Source),
        );
        self.call("creating the topics", async move {
            create_fixed_topics(&owner).await;
            for topic in [FIRSTS, REPLACED] {
                owner.create_topic(topic, 1, &[]).await;
            }
            for admin in admins {
                admin.create().await;
            }
        })?;
        self.write_few(&at_source, 50, FIRSTS)?;
        self.write_few(&at_source.apart(), 0, REPLACED)?;
        Ok(at_source)
    }

    fn create_mirror(&mut self, at_source: &Shared) -> Result<()> {
        self.heal()?;
        // The changing topics have much larger records.
        let factor = if self.has(Feature::Changes) { 8 } else { 1 };
        let rate = factor * SLOW_RATE * self.options.work_ms.div_ceil(1000);
        let rate = self.random.chance(50).then_some(rate);
        let source = at_source.config.bootstrap.clone();
        self.call(
            "creating the mirror",
            mirror::create(self.shared.clone(), source, rate),
        )?;
        self.wait_for("the first copy", |world| {
            let copied = world.shared.ledger.lock().offsets_of(REPLACED).len();
            Ok((copied < FEW as usize).then(|| format!("it has {copied} records")))
        })
    }

    fn write_few(
        &mut self,
        shared: &Arc<Shared>,
        first_process: u32,
        topic: &'static str,
    ) -> Result<()> {
        (first_process..first_process + FEW).try_for_each(|process| {
            self.call(
                "a new producer",
                clients::produce_once(shared.clone(), process, topic),
            )
        })
    }

    /// *A topic is done only when this cluster has committed all records of the source.*
    pub(super) fn check_cutover(&self, image: &MetadataImage) -> Result<()> {
        // Only a recovered topic has `used_ends`. It may have lost its last records.
        let done = image.topics_of_mirror(MIRROR);
        for (topic, mirrored) in
            done.filter(|(_, it)| it.state.is_done() && it.used_ends.is_empty())
        {
            for (index, end) in (0..).zip(&mirrored.ends) {
                let committed = self.watch.committed_end((topic.id, index));
                ensure!(
                    committed >= *end,
                    "{}-{index} is cut over at offset {end}, but committed only before {committed}",
                    topic.name
                );
            }
        }
        Ok(())
    }

    /// Lets a source that runs fail, or starts it again, if the time for that has come.
    pub(super) fn disturb_source(&mut self) -> Result<()> {
        let now_ms = self.now_ms();
        let Some(source) = self.source.as_mut().filter(|it| it.next_ms <= now_ms) else {
            return Ok(());
        };
        let time_ms = 1 + self.random.below(1_500);
        if source.is_down {
            source.next_ms = now_ms + 3 * time_ms;
            return source.end_fault();
        }
        (source.next_ms, source.is_down) = (now_ms + time_ms, true);
        match self.random.below(2) {
            0 => source.machine.kill(),
            _ => source.machine.lose_power(),
        }
        self.note(Fault::SourceDown(time_ms));
        Ok(())
    }

    /// Advances the time while both clusters have faults. Then all faults end.
    fn suffer_briefly(&mut self, time_ms: u64) -> Result<()> {
        let next_ms = self.now_ms() + self.random.below(4_000);
        if let Some(source) = &mut self.source {
            source.next_ms = next_ms;
        }
        self.suffer(time_ms)?;
        self.end_faults()
    }

    /// Clients write to the source. Administrators change its topics, and tier and move their copies.
    fn copy_with_faults(&mut self, at_source: &Arc<Shared>) -> Result<()> {
        let here = self.shared.apart();
        let mut working = self.begin_at_source(at_source, 120);
        working.extend(self.begin_admins(at_source, &CHANGING, Scope::Source));
        working.extend(self.begin_admins(&here, &CHANGING, Scope::Placement));
        working.extend(self.begin_admins(&here, &[INPUT], Scope::Placement));
        self.suffer_briefly(self.options.work_ms)?;
        at_source.end_work();
        here.end_work();
        self.finish(&working, "the open work at the source")
    }

    fn begin_at_source(&self, at_source: &Arc<Shared>, first_process: u32) -> Vec<Task> {
        let mut working = self.begin_writers(at_source, first_process, 1);
        working.extend(self.begin_keyed_writers(at_source));
        working
    }

    /// Ends the compaction at the source of each topic that is tiered here, because a cut-over refuses such a topic. In half of the
    /// runs the mirror has seen the conflict before.
    fn end_conflicts(&mut self, at_source: &Arc<Shared>) -> Result<()> {
        self.heal()?;
        let image = self.image()?;
        let is_tiered = |name: &&str| image.topic(name).is_some_and(|it| it.is_tiered());
        let topics: Vec<_> = CHANGING.into_iter().filter(is_tiered).collect();
        if !topics.is_empty() && self.random.chance(50) {
            self.wait(FOLLOW_MS)?;
        }
        topics.into_iter().try_for_each(|topic| {
            self.call(
                "ending a compaction",
                mirror::end_compaction(at_source.clone(), topic),
            )
        })
    }

    /// Advances the time until the topics have a state in their mirror.
    fn wait_for_state(&mut self, what: &str, is_reached: fn(MirrorState) -> bool) -> Result<()> {
        self.wait_at_most(FINISH_TIMEOUT_MS, what, |world| {
            let image = world.image()?;
            let topic = image.topic(INPUT).context("the input topic is missing")?;
            let state = image.ever_mirrored(topic.id).context("no mirror")?.state;
            Ok((!is_reached(state)).then(|| format!("{INPUT} is {state:?}")))
        })
    }

    /// Ends the mirror of a cluster that was recovered with metadata from before the cut-over.
    pub(super) fn cut_over_again(&mut self) -> Result<()> {
        let work = mirror::cut_over(self.shared.clone(), REPLACED, None);
        self.call("the cut-over after the recovery", work)
    }

    /// Runs a cut-over. Faults begin at a random time of it, mostly in its last steps. In half of the runs, one disk is slow.
    fn cut_over(&mut self, at_source: Option<Arc<Shared>>) -> Result<()> {
        let work = mirror::cut_over(self.shared.clone(), REPLACED, at_source);
        let operator = self.begin("the operator", work);
        self.wait_for_state("the start of a cut-over", |it| it != MirrorState::Copying)?;
        let slow = self.random.index(2 * self.machines.len());
        if let Some(machine) = self.machines.get(slow) {
            machine.slow_down_flushes(SLOW_FLUSH_MS);
        }
        let calm_ms = match self.random.below(3) {
            _ if self.is_source_lost => self.random.below(500),
            0 => self.random.below(QUIET_MS),
            _ => QUIET_MS + self.random.below(500),
        };
        self.wait(calm_ms)?;
        self.suffer_briefly(FAULTS_MS)?;
        // Faults can abort a cut-over, and the next one is refused while the slow node is degraded.
        self.wait_for_state("the end of a cut-over, or its abort", |it| {
            it.is_done() || it == MirrorState::Copying
        })?;
        self.machines.iter().for_each(|it| it.slow_down_flushes(0));
        self.wait_for_state("the end of a cut-over", MirrorState::is_done)?;
        self.suffer_briefly(FAULTS_MS)?;
        self.finish(&[operator], "the cut-over")
    }

    /// Ends the source for good, with transactions that are open, and cuts over without it.
    fn lose_source(&mut self, at_source: &Shared) -> Result<()> {
        let writers = self.begin_at_source(&at_source.fork(at_source.config.clone(), 1), 130);
        let time_ms = 500 + self.random.below(1_000);
        self.wait(time_ms)?;
        self.end_source();
        writers.iter().for_each(|(_, task)| task.abort());
        self.is_source_lost = true;
        self.cut_over(None)
    }

    pub(super) fn end_source(&mut self) {
        if let Some(mut source) = self.source.take() {
            source.machine.lose_power();
        }
    }

    /// Writes records to the source, which must not arrive.
    fn write_late_records(&mut self, at_source: &Shared) -> Result<()> {
        self.write_few(&at_source.apart(), 0, INPUT)?;
        self.wait(LATE_MS)?;
        let image = self.watch.newest().context("no metadata")?;
        let topic = image.topic(INPUT).context("the input topic is missing")?.id;
        let ends = &image.ever_mirrored(topic).context("no mirror")?.ends;
        (0..).zip(ends).try_for_each(|(index, end)| {
            let committed = self.watch.committed_end((topic, index));
            ensure!(
                committed == *end,
                "{INPUT}-{index} was cut over at offset {end}, and has grown to {committed} without a producer"
            );
            Ok(())
        })
    }

    /// *After a lost source, new records follow a gap.*
    fn check_gaps(&self) -> Result<()> {
        let offsets = self.shared.ledger.lock().offsets_of(FIRSTS);
        let before_gap = offsets.iter().filter(|it| **it < OFFSET_GAP.into()).count();
        ensure!(
            before_gap <= FEW as usize && before_gap < offsets.len(),
            "new records have offsets of the lost source: {offsets:?}"
        );
        Ok(())
    }

    /// *The copy of a topic that the source has created again keeps exactly its records.*
    fn check_replaced_topic(&self) -> Result<()> {
        let mut servers = self.machines.iter().filter_map(|it| it.server());
        let server = servers.find(|it| it.partitions.partition(REPLACED, 0).is_some());
        let server = server.context("no server has the replaced topic")?;
        let offsets = Vec::from_iter(watch::records(&server, REPLACED, 0)?.into_keys());
        ensure!(
            offsets.iter().copied().eq(0..FEW.into()),
            "the copy of a topic that the source has created again has the offsets {offsets:?}"
        );
        Ok(())
    }
}
