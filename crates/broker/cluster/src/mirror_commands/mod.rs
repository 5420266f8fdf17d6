//! Turns the commands that create, change and cut over mirrors into metadata records. All functions are pure.

mod alter;
mod group_settings;
mod invariants;
mod topic_settings;

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::Guard;
use dlog_metadata::image::Configs;
use dlog_metadata::mirror::{LeftOut, Mirror, MirrorState, Mirrored, SeenOfTopic, ShareStarts};
use dlog_metadata::record::MIRROR_VERSION;
use dlog_metadata::{MetadataImage, MetadataRecord, TopicImage, schemas_topic};
use kafka_protocol::ResponseError;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::moves::Changes;
use super::plan::mirrored::refusal;
use super::plan::{NewTopic, Planner, TopicError, check_readers};
use super::text::listed;
pub use alter::PlanChange;
pub use topic_settings::OPTIONAL_SETTINGS;
use topic_settings::{Followed, optional_settings, wanted};

type Records = Result<Vec<MetadataRecord>, TopicError>;

/// A change of one mirror. *Each can be repeated, and may arrive late.*
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MirrorChange {
    /// The name of the mirror.
    pub name: String,
    /// Its id.
    pub id: Uuid,
    /// The change.
    pub step: MirrorStep,
}

/// The kinds of changes.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MirrorStep {
    /// Create the mirror, without topics.
    Create(Box<Mirror>),
    /// Delete it.
    Delete,
    /// Pause it, and end a cut-over that waits for the source.
    Pause,
    /// Resume it, and let its stopped partitions try again.
    Resume,
    /// Create these topics, or give them the partitions and settings of the source. A topic that cannot be changed is skipped.
    Follow(Vec<SourceTopic>),
    /// Delete the topic with this id, and create it again.
    Restart(Uuid, SourceTopic),
    /// Stop partitions of a topic, each with its reason.
    Stop(Uuid, BTreeMap<i32, String>),
    /// Note the progress of a compacted topic.
    Complete {
        /// The topic.
        topic: Uuid,
        /// See [`Mirrored::complete_ms`].
        complete_ms: i64,
        /// See [`Mirrored::complete_ends`].
        complete_ends: Option<i64>,
        /// See [`Mirrored::may_lack_tombstones`].
        may_lack_tombstones: bool,
    },
    /// Begin a cut-over with this id.
    Drain(Uuid, Vec<Uuid>),
    /// End the cut-over with this id, because of a failure.
    GiveUp(Uuid, String),
    /// Begin the cut-over of topics whose source is lost.
    Close(Vec<Uuid>),
    /// Store the highest known offsets of such a topic.
    StoreEnds(Uuid, Vec<i64>),
    /// Give topics to producers.
    Finish {
        /// The state that they must be in.
        from: MirrorState,
        /// Each topic, with the leader epoch and the source's end of each partition.
        topics: Vec<(Uuid, Vec<(i32, i64)>)>,
        /// The time, Unix ms.
        at_ms: i64,
    },
    /// Change the rate or the patterns. A controller of release 0.2.0 does not know it; only the controller sends the later steps.
    Alter(PlanChange),
    /// Give groups these settings, which are all that they have at the source.
    GroupSettings(BTreeMap<String, Configs>),
    /// Store the start offsets of the share groups in a topic.
    ShareStarts(Uuid, ShareStarts),
    /// Add to the missed offsets of the partitions of a topic.
    Missed(Uuid, Vec<(i32, (i64, i64))>),
    /// Store what the mirror does not copy.
    LeftOut(LeftOut),
}

/// A topic as the source has it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SourceTopic {
    /// Its name.
    pub name: String,
    /// Its id at the source.
    pub source_id: Uuid,
    /// The id that it gets if it is created here.
    pub new_id: Uuid,
    /// The number of its partitions.
    pub partitions: i32,
    /// Its values of the [mirrored settings](crate::plan::mirrored::MIRRORED_SETTINGS), and of the optional ones that it sets.
    pub configs: BTreeMap<String, String>,
    /// The time when the source was asked, Unix ms.
    pub seen_ms: i64,
}

pub fn unknown_mirror(name: &str) -> TopicError {
    TopicError::new(
        ResponseError::ResourceNotFound,
        format!("there is no mirror {name}"),
    )
}

impl MirrorChange {
    pub(super) fn plan(&self, planner: &Planner<'_>) -> Records {
        let known = planner.image.mirror(&self.name);
        match (&self.step, known) {
            (MirrorStep::Create(_), Some(known)) if known.id == self.id => Ok(Vec::new()),
            (MirrorStep::Create(_), Some(_)) => {
                let message = format!("the mirror {} exists already", self.name);
                Err(TopicError::new(ResponseError::TopicAlreadyExists, message))
            }
            (MirrorStep::Create(new), None) => {
                check_readers(planner.image, MIRROR_VERSION, "mirrors")?;
                Ok(vec![new.clone().into_record(&self.name)])
            }
            (step, Some(mirror)) if mirror.id == self.id => Planning {
                planner,
                name: &self.name,
                mirror,
            }
            .step(step)
            .inspect(|records| invariants::assert_kept(planner.image, records)),
            (MirrorStep::Delete, _) => Ok(Vec::new()),
            _ => Err(unknown_mirror(&self.name)),
        }
    }

    /// The lines of the audit log. Only the steps that operators ask for have some.
    pub(super) fn describe(&self, image: &MetadataImage) -> Vec<String> {
        let names = |ids: &[Uuid]| {
            listed(
                ids.iter()
                    .filter_map(|id| Some(&image.topic_by_id(*id)?.name)),
            )
        };
        let mut source = image.mirror(&self.name).map(|it| &it.plan.source);
        let change = match &self.step {
            MirrorStep::Create(new) => {
                source = Some(&new.plan.source);
                format!("created it for the topics {}", new.plan.topics.join(", "))
            }
            MirrorStep::Alter(change) => format!("changed {change}"),
            MirrorStep::Delete => "deleted it".to_owned(),
            MirrorStep::Pause => "paused it".to_owned(),
            MirrorStep::Resume => "resumed it".to_owned(),
            MirrorStep::Follow(topics) => {
                format!("added {}", listed(topics.iter().map(|it| &it.name)))
            }
            MirrorStep::Restart(_, topic) => format!("deleted {} to copy it again", topic.name),
            MirrorStep::Drain(_, topics) => format!("began the cut-over of {}", names(topics)),
            MirrorStep::Close(topics) => {
                format!("began the cut-over without the source of {}", names(topics))
            }
            _ => return Vec::new(),
        };
        let source = source.map(ToString::to_string).unwrap_or_default();
        vec![format!("mirror {} of {source}: {change}", self.name)]
    }
}

/// The changes of a mirror that exists.
pub struct Planning<'a> {
    pub planner: &'a Planner<'a>,
    pub name: &'a str,
    pub mirror: &'a Mirror,
}

impl Planning<'_> {
    fn step(&self, step: &MirrorStep) -> Records {
        Ok(match step {
            MirrorStep::Create(_) => Vec::new(),
            MirrorStep::Delete => self.delete()?,
            MirrorStep::Pause => self.pause(),
            MirrorStep::Resume => [
                self.change(|it| it.is_paused = false),
                self.change_topics(|_, it| it.stopped.clear()),
            ]
            .concat(),
            MirrorStep::Follow(topics) => self.follow_all(topics)?,
            MirrorStep::Restart(old, topic) => self.restart(*old, topic)?,
            MirrorStep::Stop(topic, reasons) => self.change_topic(*topic, |it| {
                if it.state.is_fetching() {
                    it.stopped.extend(reasons.clone());
                }
            }),
            MirrorStep::Complete {
                topic,
                complete_ms,
                complete_ends,
                may_lack_tombstones,
            } => self.change_topic(*topic, |it| {
                if *complete_ms > it.complete_ms {
                    (it.complete_ms, it.complete_ends) = (*complete_ms, *complete_ends);
                    it.earlier_retention
                        .take_if(|(_, changed_ms)| *changed_ms < *complete_ms);
                }
                it.may_lack_tombstones |= may_lack_tombstones;
            }),
            MirrorStep::Drain(attempt, topics) => self.drain(*attempt, topics)?,
            MirrorStep::GiveUp(attempt, reason) => self.give_up(*attempt, reason),
            MirrorStep::Close(topics) => self.change_topics(|id, it| {
                if topics.contains(&id) && it.state.is_fetching() {
                    it.state = MirrorState::Closing;
                }
            }),
            MirrorStep::StoreEnds(topic, ends) => self.change_topic(*topic, |it| {
                if it.state == MirrorState::Closing && it.ends.is_empty() {
                    it.ends.clone_from(ends);
                }
            }),
            MirrorStep::Finish {
                from,
                topics,
                at_ms,
            } => self.finish(*from, topics, *at_ms)?,
            MirrorStep::Alter(change) => self.change(|it| change.apply(&mut it.plan)),
            MirrorStep::GroupSettings(source) => self.group_settings(source).records,
            MirrorStep::ShareStarts(topic, starts) => {
                self.change_topic(*topic, |it| it.seen.share_starts.clone_from(starts))
            }
            MirrorStep::Missed(topic, missed) => self.change_topic(*topic, |it| {
                for (index, offsets) in missed {
                    it.seen.add_missed(*index, *offsets);
                }
            }),
            MirrorStep::LeftOut(all) => self.change(|it| it.seen.left_out.clone_from(all)),
        })
    }

    fn topics(&self) -> impl Iterator<Item = (&Arc<TopicImage>, &Mirrored)> {
        self.planner.image.topics_of_mirror(self.name)
    }

    /// Returns the state of a topic of this mirror that is not cut over.
    fn own(&self, topic: Uuid) -> Option<&Mirrored> {
        self.planner
            .image
            .mirrored(topic)
            .filter(|it| it.mirror == self.name)
    }

    fn change(&self, change: impl FnOnce(&mut Mirror)) -> Vec<MetadataRecord> {
        let mut next = self.mirror.clone();
        change(&mut next);
        Vec::from_iter((next != *self.mirror).then(|| next.into_record(self.name)))
    }

    fn change_topic(&self, id: Uuid, change: impl FnOnce(&mut Mirrored)) -> Vec<MetadataRecord> {
        let changed = self.own(id).and_then(|now| {
            let mut next = now.clone();
            change(&mut next);
            (next != *now).then(|| next.into_record(id))
        });
        Vec::from_iter(changed)
    }

    fn change_topics(&self, change: impl Fn(Uuid, &mut Mirrored)) -> Vec<MetadataRecord> {
        let changed = self
            .topics()
            .map(|(topic, _)| self.change_topic(topic.id, |it| change(topic.id, it)));
        changed.flatten().collect()
    }

    fn pause(&self) -> Vec<MetadataRecord> {
        let ended = self.change_topics(|_, it| {
            if matches!(it.state, MirrorState::Draining { .. }) {
                it.state = MirrorState::Copying;
            }
        });
        let paused = self.change(|it| {
            it.is_paused = true;
            if !ended.is_empty() {
                it.failure = Some("the mirror was paused".to_owned());
            }
        });
        [ended, paused].concat()
    }

    fn delete(&self) -> Records {
        if let Some((topic, _)) = self.topics().find(|(_, it)| !it.state.is_done()) {
            return Err(refusal(format!(
                "the mirror still copies {}: cut its topics over with `dlog mirror cutover {}`, or delete them",
                topic.name, self.name
            )));
        }
        let topics = self
            .topics()
            .map(|(topic, _)| MetadataRecord::MirroredChanged {
                topic_id: topic.id,
                mirrored: None,
            });
        let deleted = MetadataRecord::MirrorChanged {
            name: self.name.to_owned(),
            mirror: None,
        };
        Ok(topics.chain([deleted]).collect())
    }

    /// Plans each topic with the records of the earlier ones, because their names may collide.
    fn follow_all(&self, topics: &[SourceTopic]) -> Records {
        let (mut image, mut all) = (self.planner.image.clone(), Vec::new());
        for topic in topics {
            let planner = &self.planner.with_image(&image);
            let records = Planning { planner, ..*self }
                .follow(topic)
                .unwrap_or_default()
                .records;
            records.iter().try_for_each(|record| image.apply(record))?;
            all.extend(records);
        }
        Ok(all)
    }

    /// Returns the records that make a topic here like that of the source.
    pub fn follow(&self, source: &SourceTopic) -> Result<Followed, TopicError> {
        let image = self.planner.image;
        let Some(topic) = image.topic(&source.name) else {
            return match (
                self.mirror.deleted.contains(&source.name),
                self.mirror.is_finished,
            ) {
                (true, _) => Ok(Followed::default()),
                (false, true) => Err(refusal(
                    "the source has created it after the last cut-over: copy it with a new mirror",
                )),
                (false, false) => self.create(source).map(Followed::from),
            };
        };
        let Some(own) = self.own(topic.id) else {
            return self.check_foreign(topic).map(|()| Followed::default());
        };
        let is_same = own.source_id == source.source_id || own.source_id.is_nil();
        if !is_same
            || !own.state.is_fetching()
            || !own.stopped.is_empty()
            || image.restore(topic.id).is_some()
        {
            return Ok(Followed::default());
        }
        let mut followed = self.follow_settings(topic, own, source)?;
        if usize::try_from(source.partitions).is_ok_and(|count| count > topic.partitions.len()) {
            followed.records.push(
                self.planner
                    .add_partitions(topic, source.partitions, None)?,
            );
        }
        Ok(followed)
    }

    /// Fails if a topic here, which the mirror does not copy, keeps out the source's topic of the same name.
    fn check_foreign(&self, topic: &TopicImage) -> Result<(), TopicError> {
        let image = self.planner.image;
        let owner = image.ever_mirrored(topic.id).map(|it| &it.mirror);
        let owners_source = owner
            .and_then(|it| image.mirror(it))
            .map(|it| &it.cluster_id);
        let is_meant = owners_source == Some(&self.mirror.cluster_id)
            || self.mirror.is_finished
            || self.mirror.deleted.contains(&*topic.name);
        let place = owner
            .map(|it| format!(" in the mirror {it}"))
            .unwrap_or_default();
        let message = match image.mirror(self.name) {
            Some(_) if is_meant => return Ok(()),
            Some(_) => format!("another topic of this name exists here{place}"),
            None => format!(
                "the topic {} exists here{place}: skip it with --exclude, or delete it if its records are not needed",
                topic.name
            ),
        };
        Err(TopicError::new(ResponseError::TopicAlreadyExists, message))
    }

    fn create(&self, source: &SourceTopic) -> Records {
        let new = NewTopic {
            name: source.name.clone(),
            partitions: source.partitions,
            replication_factor: -1,
            assignments: Vec::new(),
            configs: source.configs.clone().into_iter().collect(),
        };
        let mut seen = SeenOfTopic::default();
        seen.optional_settings = optional_settings(source);
        let mirrored = Mirrored {
            mirror: self.name.to_owned(),
            source_id: source.source_id,
            state: MirrorState::Copying,
            stopped: BTreeMap::new(),
            complete_ms: source.seen_ms,
            complete_ends: None,
            earlier_retention: None,
            may_lack_tombstones: false,
            ends: Vec::new(),
            used_ends: Vec::new(),
            seen,
        };
        let mut records = self.planner.create(&new, source.new_id)?;
        records.push(mirrored.into_record(source.new_id));
        Ok(records)
    }

    fn restart(&self, old: Uuid, source: &SourceTopic) -> Records {
        let mut image = self.planner.image.clone();
        if image.topic_by_id(source.new_id).is_some() {
            return Ok(Vec::new());
        }
        if self
            .own(old)
            .is_none_or(|it| it.state != MirrorState::Copying)
        {
            return Err(refusal(format!(
                "the mirror does not copy {} now",
                source.name
            )));
        }
        // The second record undoes the note of the deletion.
        let mut records = vec![
            self.planner.delete(old)?,
            self.mirror.clone().into_record(self.name),
        ];
        records.iter().try_for_each(|record| image.apply(record))?;
        let planner = &self.planner.with_image(&image);
        records.extend(Planning { planner, ..*self }.create(source)?);
        Ok(records)
    }

    fn drain(&self, attempt: Uuid, topics: &[Uuid]) -> Records {
        let state = MirrorState::Draining { attempt };
        let is_other =
            |it: &Mirrored| matches!(it.state, MirrorState::Draining { .. }) && it.state != state;
        if self.topics().any(|(_, it)| is_other(it)) {
            return Err(refusal(
                "another cut-over of this mirror is under way: `dlog mirror status` shows it",
            ));
        }
        let drained = self.change_topics(|id, it| {
            if topics.contains(&id) && it.state == MirrorState::Copying {
                it.state = state;
            }
        });
        Ok([self.change(|it| it.failure = None), drained].concat())
    }

    fn give_up(&self, attempt: Uuid, reason: &str) -> Vec<MetadataRecord> {
        let mut records = self.change_topics(|_, it| {
            if it.state == (MirrorState::Draining { attempt }) {
                it.state = MirrorState::Copying;
            }
        });
        if !records.is_empty() {
            records.extend(self.change(|it| it.failure = Some(reason.to_owned())));
        }
        records
    }

    /// The new leader epochs end the appends of the mirror, and begin those of producers.
    fn finish(&self, from: MirrorState, topics: &[(Uuid, Vec<(i32, i64)>)], at_ms: i64) -> Records {
        let (mut records, mut changes, mut finished) = (Vec::new(), Changes::default(), 0);
        for (id, reached) in topics {
            let (Some(topic), Some(own)) = (self.planner.image.topic_by_id(*id), self.own(*id))
            else {
                continue;
            };
            let epochs = topic.partitions.iter().map(|it| it.leader_epoch);
            let is_unchanged =
                own.state == from && (own.stopped.is_empty() || from == MirrorState::Closing);
            if !is_unchanged || !epochs.eq(reached.iter().map(|(epoch, _)| *epoch)) {
                return Err(refusal(format!(
                    "the leaders or the state of {} have changed",
                    topic.name
                )));
            }
            for (now, index) in topic.partitions.iter().zip(0..) {
                changes.add(topic, index, now, now.with_epoch_above(now.leader_epoch));
            }
            records.extend(self.change_topic(*id, |it| {
                it.state = MirrorState::Done { at_ms };
                it.ends = reached.iter().map(|(_, end)| *end).collect();
                it.stopped.clear();
                it.seen.share_starts.clear();
            }));
            // Each topic is checked, because release 0.2.0 has stored the settings of the source without a check.
            let is_registry = *topic.name == *schemas_topic::NAME && topic.partitions.len() == 1;
            let settings = is_registry.then(|| wanted(schemas_topic::SETTINGS));
            records.extend(
                self.take_settings(topic, settings.unwrap_or_default())?
                    .records,
            );
            finished += 1;
        }
        if finished == self.topics().filter(|(_, it)| !it.state.is_done()).count() {
            records.extend(self.change(|it| it.is_finished = true));
        }
        records.extend(changes.into_records());
        Ok(records)
    }
}

impl Planner<'_> {
    fn with_image<'a>(&self, image: &'a MetadataImage) -> Planner<'a> {
        Planner {
            image,
            node_id: self.node_id,
            settings: Guard::from_inner(Arc::clone(&self.settings)),
            silent: self.silent.clone(),
            disks: Default::default(),
            poll: Default::default(),
        }
    }
}
