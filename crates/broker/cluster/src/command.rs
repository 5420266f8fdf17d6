//! Changes of the metadata as data: any node can request them, and the controller decides.
//!
//! *A repeated command changes nothing more. A node repeats a command when the answer was lost.*
//!
//! *Nodes of older releases read and write these types during a rolling upgrade.* The documentation of `tests/messages`
//! says which changes they bear; its samples show what they read.

mod commit_rules;
mod epochs;
mod quorum;
mod ranks;
mod target;
mod unverified;

use std::ops::Range;

use dlog_broker_node::partitions::TopicSettings;
use dlog_broker_node::run_history::Runs;
use dlog_broker_node::tiering;
use dlog_controller::elections::{self, LostData};
use dlog_env::Random;
use dlog_metadata::record::{BrokerLife, NEWEST_LEVEL, PartitionState};
use dlog_metadata::verdicts::Verdict;
use dlog_metadata::{
    BrokerImage, ConfigResource, Endpoint, MetadataImage, MetadataRecord, TopicImage, renewal,
    replica_flags,
};
use dlog_storage::FlushPolicy;
use kafka_protocol::ResponseError;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

use super::isr::{self, IsrProposal};
use super::message::votes::{Verification, VotingRound};
use super::mirror_commands::MirrorChange;
use super::moves::{Each, Election, PartitionName};
use super::plan::{NewTopic, Planner, SecurityChange, TopicError, check_reader};
use super::restore::RestoreStep;
use super::tiering_commands::TieringStep;

/// Number of producer ids that a node gets at once, as in Kafka.
const PRODUCER_IDS: i64 = 1000;

/// A requested change of the metadata.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Command {
    /// Create a topic. The requesting node chooses the id, so that a repeated command creates no second topic.
    CreateTopic {
        /// An id for each attempt; the last one is for this attempt. *Each id is sent once*: an attempt that arrives
        /// late must not bring back a topic that an earlier attempt created and that was deleted since.
        ids: Vec<Uuid>,
        /// The topic.
        new: NewTopic,
    },
    /// Add partitions to a topic.
    AddPartitions {
        /// Its name.
        topic: String,
        /// Its number of partitions after the change.
        total: i32,
        /// The replicas of the added ones.
        assignments: Option<Vec<Vec<i32>>>,
    },
    /// Delete a topic.
    DeleteTopic {
        /// Its id.
        id: Uuid,
    },
    /// Note that a node has removed all folders of a deleted topic.
    ForgetTopic {
        /// The topic's id.
        id: Uuid,
        /// The node.
        node: i32,
    },
    /// Set (`Some`) and remove (`None`) settings, all or none.
    Configure {
        /// The node that received the client's request.
        node: i32,
        /// The resource that they belong to.
        resource: ConfigResource,
        /// The settings.
        changes: Vec<(String, Option<String>)>,
    },
    /// Hand out a block of producer ids.
    AllocateProducerIds,
    /// Replace replicas on nodes that are not registered any more, and add replicas where the cluster has grown.
    GrowReplicas,
    /// Move partitions to other replicas; `None` ends a move.
    Reassign {
        /// The partitions with their replicas.
        partitions: Vec<(PartitionName, Option<Vec<i32>>)>,
        /// Whether they may have more or fewer replicas afterwards.
        may_change_factor: bool,
    },
    /// Elect other leaders.
    Elect {
        /// The rule of the election.
        election: Election,
        /// The partitions; `None` for all.
        partitions: Option<Vec<PartitionName>>,
    },
    /// Begin the next moves to an even distribution of replicas.
    Rebalance,
    /// Begin to remove a node, or cancel that.
    Leave {
        /// The node.
        node: i32,
        /// The node's directory id when the request was received. `Cluster::submit` sets it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        directory_id: Option<Uuid>,
        /// Whether it is to be removed.
        is_leaving: bool,
    },
    /// Begin the next moves away from nodes that are being removed.
    EmptyLeaving,
    /// Unregister a node that has no replicas any more, or that is gone for good.
    Unregister {
        /// The node.
        node: i32,
        /// The node's directory id when the request was received. `Cluster::submit` sets it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        directory_id: Option<Uuid>,
    },
    /// Change the in-sync replicas of partitions, each on its own.
    ChangeIsr {
        /// The leader that proposes it.
        node: i32,
        /// The changes.
        changes: Vec<IsrProposal>,
    },
    /// Have other replicas take over partitions that a broker cannot write any more.
    GiveUp {
        /// The broker.
        node: i32,
        /// Ids of topics, and indexes in them.
        partitions: Vec<(Uuid, i32)>,
        /// Whether the replicas cannot be read either. They then stop leading even if a successor needs an election by votes.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        are_offline: bool,
    },
    /// Have other replicas take over a partition in which a broker's replica is damaged. The broker then copies it
    /// again.
    #[serde(rename = "begin_anew")]
    ReplaceReplica {
        /// The broker.
        node: i32,
        /// Id of the topic, and index in it.
        partition: (Uuid, i32),
    },
    /// Register a broker that has started.
    Register(Registration),
    /// Change the state of a broker: it serves, is about to stop, or does not answer.
    ChangeLife {
        /// The broker.
        node: i32,
        /// The epoch of its registration.
        epoch: i64,
        /// The new state.
        life: BrokerLife,
    },
    /// Give the process of a broker a new run id.
    RenewRun {
        /// The broker.
        node: i32,
        /// The epoch of its registration.
        epoch: i64,
        /// The new id.
        run: Uuid,
    },
    /// Change users, ACLs, the access mode or quotas.
    ChangeSecurity(SecurityChange),
    /// Begin, place or end restores from object storage.
    Restore(RestoreStep),
    /// Create or change a mirror.
    Mirror(MirrorChange),
    /// Change the state of tiered storage.
    Tiering(TieringStep),
    /// Begin a leader epoch above that in a partition's manifest, which is from before the metadata were rolled back.
    RaiseLeaderEpoch {
        /// Id of the topic, and index in it.
        partition: (Uuid, i32),
        /// The epoch in the manifest.
        above: i32,
    },
    /// Store or remove the verdict on a node, and change leaders and ISRs accordingly.
    Judge {
        /// The node.
        node: i32,
        /// The verdict; `None` removes it.
        verdict: Option<Verdict>,
    },
    /// Bring leaders and ISRs in line with all verdicts and demotions.
    ApplyVerdicts,
    /// Move the leaderships of a node to other nodes, or let it lead again.
    Demote {
        /// The node.
        node: i32,
        /// The node's directory id when the request was received. `Cluster::submit` sets it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        directory_id: Option<Uuid>,
        /// `false` ends its demotion and its verdict.
        is_demoted: bool,
    },
    /// Cancel the removal of a node, and the moves away from it.
    RollBackRemoval {
        /// The node.
        node: i32,
        /// The node's directory id when the request was received. `Cluster::submit` sets it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        directory_id: Option<Uuid>,
    },
    /// Elect the leaders of partitions by the votes of their replicas.
    ElectByVotes(VotingRound),
    /// Record that unverified followers have all committed records.
    Verify(Vec<Verification>),
}

/// The registration of a broker that has started.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Registration {
    /// The cluster that its data folder belongs to.
    pub cluster_id: String,
    /// Its node id.
    pub node_id: i32,
    /// Its data folder.
    pub directory_id: Uuid,
    /// Where it can be reached.
    pub endpoints: Vec<Endpoint>,
    /// Its rack.
    pub rack: Option<String>,
    /// The newest version of the metadata's encoding that it reads.
    pub reads: u32,
    /// The epoch of its last registration, as far as it knows; -1 when there is none. A registration that arrives late
    /// has an old one, and changes nothing. Otherwise it would take the partitions from the node that it leads by then.
    pub after: i64,
    /// The data that it lost.
    pub lost: LostData,
    /// The run ids that its data folder knows; the last one is registered. Earlier releases do not send them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub runs: Option<Runs>,
    /// The earlier directory id of a data folder that has joined again. Earlier releases do not send it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<Uuid>,
    /// Whether its last process shut down cleanly. Otherwise its replicas become unverified. Earlier releases do not send it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stopped_cleanly: bool,
    /// Replaces `lost` if the node has a new directory id only because its metadata was damaged. Earlier releases ignore it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_besides_metadata: Option<LostData>,
}

impl Registration {
    /// The data that the node has lost, according to its own report and its last registration.
    fn loss(&self, image: &MetadataImage) -> LostData {
        let known = image.broker(self.node_id).zip(self.runs.as_ref());
        let has_forgotten = known.is_some_and(|(it, runs)| runs.has_forgotten(it.epoch, it.run));
        if let Some(lost) = self.lost_besides_metadata
            && !has_forgotten
            && replica_flags::are_in_force(image)
        {
            return lost;
        }
        match self.lost {
            // The directory id is a new one, and the logs are there.
            LostData::RolledBack => LostData::RolledBack,
            _ if self.has_new_disk(image) => LostData::Everything,
            _ if has_forgotten => LostData::RolledBack,
            lost => lost,
        }
    }

    fn has_new_disk(&self, image: &MetadataImage) -> bool {
        let known = image.broker(self.node_id).and_then(|it| it.directory_id);
        known.is_some_and(|directory| directory != self.directory_id)
    }
}

/// The result of a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Answer {
    /// It was carried out.
    Done,
    /// The topic has this id.
    Created(Uuid),
    /// Some steps have begun, and there may be more.
    Growing,
    /// The result for each partition.
    Each(Each),
    /// These partitions, with the result for each.
    Elected(Vec<PartitionName>, Each),
    /// The changes were made, except for some.
    IsrChanged {
        /// The indexes of the refused changes.
        refused: Vec<usize>,
    },
    /// These producer ids belong to the requesting node.
    ProducerIds(Range<i64>),
    /// The broker is registered.
    Registered {
        /// The epoch of the registration.
        epoch: i64,
        /// Partitions that may lack acknowledged records from here on.
        lossy: Vec<String>,
    },
    /// The broker has registered since the registration that the new one names as its last.
    RegisteredSince {
        /// The epoch of its last registration.
        epoch: i64,
    },
}

type Plan = Result<(Vec<MetadataRecord>, Answer), TopicError>;

fn done(records: Vec<MetadataRecord>) -> Plan {
    Ok((records, Answer::Done))
}

impl Command {
    /// The kind of change, as its JSON names it.
    pub fn name(&self) -> String {
        let written = match serde_json::to_value(self) {
            Ok(Value::Object(fields)) => fields.into_iter().next().map(|(name, _)| name),
            Ok(Value::String(name)) => Some(name),
            _ => None,
        };
        written.unwrap_or_default()
    }

    /// Whether the command was carried out already, perhaps by an earlier attempt whose answer was lost.
    fn is_done(&self, image: &MetadataImage) -> bool {
        match self {
            Self::ForgetTopic { id, node } => !image.has_folders(*id, *node),
            Self::ChangeLife { node, epoch, life } => image
                .broker(*node)
                .is_none_or(|broker| broker.epoch != *epoch || broker.life == *life),
            _ => false,
        }
    }

    /// Whether controllers of earlier releases cannot read the command, and the node cannot start without it.
    pub fn needs_this_release(&self) -> bool {
        matches!(self, Self::Register(registration) if registration.lost == LostData::RolledBack)
    }

    /// Whether the command elects leaders that may lack acknowledged records.
    pub(crate) fn is_unclean_election(&self) -> bool {
        matches!(self, Self::Elect { election, .. } if *election != Election::Preferred)
    }

    /// Prepares another attempt, while an earlier one may still be carried out.
    pub(crate) fn repeat(&mut self, random: &Random) {
        if let Self::CreateTopic { ids, .. } = self {
            ids.push(random.uuid());
        }
    }

    /// Whether an earlier attempt of a repeated command was carried out.
    pub(crate) fn was_done(&self, image: &MetadataImage) -> bool {
        match self {
            Self::AddPartitions { topic, total, .. } => image
                .topic(topic)
                .is_some_and(|topic| i32::try_from(topic.partitions.len()) == Ok(*total)),
            Self::DeleteTopic { id } => image.deleted_topic(*id).is_some(),
            _ => self.is_done(image),
        }
    }

    /// The records that carry out the command, based on the newest metadata.
    ///
    /// # Errors
    /// The reason why the command is refused.
    pub(crate) fn plan(&self, planner: &Planner<'_>) -> Plan {
        self.check_target(planner.image)?;
        let (mut records, answer) = self.plan_unranked(planner)?;
        let epochs = epochs::RequiredEpochs::of(planner.image, self, &records);
        ranks::adjust(planner, self, &mut records);
        unverified::adjust(planner, self, &epochs, &mut records);
        commit_rules::adjust(planner, &mut records);
        Ok((records, answer))
    }

    /// As [`Self::plan`], without the effect of verdicts, demotions and unverified replicas on partitions.
    fn plan_unranked(&self, planner: &Planner<'_>) -> Plan {
        let image = planner.image;
        if self.is_done(image) {
            return done(Vec::new());
        }
        match self {
            Self::CreateTopic { ids, new } => create(planner, ids, new),
            Self::AddPartitions {
                topic,
                total,
                assignments,
            } => done(vec![planner.grow(topic, *total, assignments.as_deref())?]),
            Self::DeleteTopic { id } => done(vec![planner.delete(*id)?]),
            Self::ForgetTopic { id, node } => done(vec![MetadataRecord::DeletedTopicForgotten {
                topic_id: *id,
                node: Some(*node),
            }]),
            Self::Configure {
                node,
                resource,
                changes,
            } => done(planner.configure(*node, resource, changes)?),
            Self::AllocateProducerIds => {
                let first = image.next_producer_id();
                let next = first.checked_add(PRODUCER_IDS).ok_or_else(|| {
                    let message = "all producer ids have been handed out";
                    TopicError::new(ResponseError::UnknownServerError, message)
                })?;
                let record = MetadataRecord::ProducerIdsAllocated { next };
                Ok((vec![record], Answer::ProducerIds(first..next)))
            }
            Self::GrowReplicas => {
                let replaced = planner.replace_unregistered();
                step_plan(replaced.or_else(|| planner.grow_replicas()))
            }
            Self::Reassign {
                partitions,
                may_change_factor,
            } => {
                let (records, each) = planner.reassign(partitions, *may_change_factor);
                Ok((records, Answer::Each(each)))
            }
            Self::Elect {
                election,
                partitions,
            } => Ok(elect(planner, *election, partitions.as_deref())),
            Self::Rebalance => step_plan(planner.rebalance()),
            Self::EmptyLeaving => step_plan(planner.empty_leaving()),
            Self::Leave {
                node, is_leaving, ..
            } => leave(planner, *node, *is_leaving),
            Self::RollBackRemoval { node, .. } => roll_back_removal(planner, *node),
            Self::Unregister { node, .. } => unregister(planner, *node),
            Self::ChangeIsr { node, changes } => {
                let (records, refused) = isr::change(planner, *node, changes);
                Ok((records, Answer::IsrChanged { refused }))
            }
            Self::GiveUp {
                node, partitions, ..
            } => done(isr::give_up(planner, *node, partitions)),
            Self::ReplaceReplica { node, partition } => {
                done(isr::replace_replica(planner, *node, *partition)?)
            }
            Self::Register(registration) => register(planner, registration),
            Self::ChangeLife { node, epoch, life } => {
                done(change_life(planner, *node, *epoch, *life))
            }
            Self::RenewRun { node, epoch, run } => done(renew_run(image, *node, *epoch, *run)),
            Self::ChangeSecurity(change) => done(change.plan(planner)?),
            Self::Restore(step) => done(step.plan(planner)?),
            Self::Mirror(change) => done(change.plan(planner)?),
            Self::Tiering(step) => done(step.plan(image)?),
            Self::RaiseLeaderEpoch { partition, above } => {
                done(raise_leader_epoch(image, *partition, *above))
            }
            Self::Judge { node, verdict } => {
                done(Vec::from_iter(ranks::judge(image, *node, *verdict)))
            }
            Self::ElectByVotes(round) => done(unverified::elect(planner, round)),
            Self::Verify(verifications) => done(unverified::verify(image, verifications)),
            Self::ApplyVerdicts => done(Vec::new()),
            Self::Demote {
                node, is_demoted, ..
            } => done(ranks::demote(image, *node, *is_demoted)?),
        }
    }
}

fn create(planner: &Planner<'_>, ids: &[Uuid], new: &NewTopic) -> Plan {
    let is_there = |id: &&Uuid| planner.image.topic_by_id(**id).is_some();
    if let Some(earlier) = ids.iter().find(is_there) {
        return Ok((Vec::new(), Answer::Created(*earlier)));
    }
    if ids
        .iter()
        .any(|id| planner.image.deleted_topic(*id).is_some())
    {
        // Another client has seen the topic, and deleted it.
        return Err(TopicError::new(
            ResponseError::RequestTimedOut,
            "the topic was created, but deleted again before this server knew of it",
        ));
    }
    let id = ids.last().copied().unwrap_or_default();
    Ok((planner.create(new, id)?, Answer::Created(id)))
}

fn elect(
    planner: &Planner<'_>,
    election: Election,
    partitions: Option<&[PartitionName]>,
) -> (Vec<MetadataRecord>, Answer) {
    let (mut records, names, each) = planner.elect(election, partitions);
    tiering::mark_after_election(planner.image, &mut records, election == Election::Unclean);
    (records, Answer::Elected(names, each))
}

/// The plan of a command that works in steps: there may be more to do, or it is done.
fn step_plan(records: Option<Vec<MetadataRecord>>) -> Plan {
    match records {
        Some(records) => Ok((records, Answer::Growing)),
        None => done(Vec::new()),
    }
}

fn leave(planner: &Planner<'_>, node: i32, is_leaving: bool) -> Plan {
    let refuse = |message: String| Err(TopicError::new(ResponseError::InvalidRequest, message));
    let Some(broker) = planner.image.broker(node) else {
        let message = format!("there is no node {node}");
        return Err(TopicError::new(
            ResponseError::BrokerIdNotRegistered,
            message,
        ));
    };
    let needed = planner
        .image
        .topics()
        .flat_map(|topic| topic.partitions.iter());
    let needed = needed.filter(|now| now.replicas.contains(&node));
    // While replicas move, the old ones are there as well.
    let needed = needed.map(|now| now.replicas.len() - now.removing.len());
    let needed = needed.max().unwrap_or(0);
    let staying = planner
        .placeable()
        .into_iter()
        .filter(|other| *other != node)
        .count();
    if is_leaving && staying < needed {
        return refuse(format!(
            "a partition of node {node} has {needed} replicas, and only {staying} other nodes serve: add a node first, or lower the number of replicas"
        ));
    }
    let changed = MetadataRecord::BrokerLeaving {
        node_id: node,
        is_leaving,
    };
    if broker.is_leaving == is_leaving {
        return done(Vec::new());
    }
    if is_leaving {
        planner.check_room_without(node)?;
    }
    done(vec![changed])
}

fn roll_back_removal(planner: &Planner<'_>, node: i32) -> Plan {
    let (mut records, answer) = leave(planner, node, false)?;
    if planner.is_leaving(node) {
        records.extend(planner.cancel_moves_from(node));
    }
    Ok((records, answer))
}

fn unregister(planner: &Planner<'_>, node: i32) -> Plan {
    let refuse = |code, message: String| Err(TopicError::new(code, message));
    let Some(broker) = planner.image.broker(node) else {
        return refuse(
            ResponseError::BrokerIdNotRegistered,
            format!("Broker ID {node} is not currently registered"),
        );
    };
    let mut partitions = planner
        .image
        .topics()
        .flat_map(|topic| topic.partitions.iter());
    let has_some = partitions.any(|now| now.replicas.contains(&node));
    if has_some && broker.is_leaving {
        return refuse(
            ResponseError::InvalidRequest,
            format!("node {node} still has partitions"),
        );
    }
    if broker.life == BrokerLife::Active && !broker.is_leaving {
        return refuse(
            ResponseError::InvalidRequest,
            format!(
                "node {node} is running: `dlog cluster remove {node}` moves its replicas to other nodes first"
            ),
        );
    }
    let topics = planner.image.topics();
    let alone_in = topics.flat_map(|topic| {
        let partitions = topic.partitions.iter().enumerate();
        let alone = partitions.filter(|(_, now)| now.isr.iter().eq([&node]));
        alone.map(|(index, _)| format!("{}:{index}", topic.name))
    });
    let alone_in: Vec<_> = alone_in.collect();
    if let Some(first) = alone_in.first() {
        return refuse(
            ResponseError::InvalidRequest,
            format!(
                "only node {node} has all records of {} partition(s), {first} for example: start it again, elect another replica, which may lack records (`dlog cluster elect --unclean {first}`), or delete the topics",
                alone_in.len()
            ),
        );
    }
    // A node that returns under this id may have another disk. Without the registration, that would go unnoticed.
    let can_lead = |other| other != node && planner.image.is_active(other);
    let mut records = elections::change_partitions(planner.image, |_, now| {
        now.registered(node, true, can_lead).0
    });
    records.extend(ranks::clear(planner.image, node));
    records.push(MetadataRecord::BrokerRemoved { node_id: node });
    done(records)
}

fn register(planner: &Planner<'_>, new: &Registration) -> Plan {
    let image = planner.image;
    let refuse = |message: String| {
        let code = ResponseError::InconsistentClusterId;
        Err(TopicError::new(code, message))
    };
    match image.cluster_id() {
        Some(known) if known != new.cluster_id => {
            return refuse(format!(
                "the data directory belongs to cluster {}, but this is cluster {known}: choose another data directory, or join that \
                 cluster",
                new.cluster_id
            ));
        }
        _ => {}
    }
    check_reader(image, new.reads)?;
    let known = image.broker(new.node_id);
    let last = known.map_or(-1, |known| known.epoch);
    if last != new.after {
        return Ok((Vec::new(), Answer::RegisteredSince { epoch: last }));
    }
    let (lost, has_new_disk) = (new.loss(image), new.has_new_disk(image));
    let relaxed = |topic: &TopicImage| is_relaxed(planner, topic, new.node_id);
    let min_insync = |topic: &TopicImage, now: &PartitionState| {
        let is_away = |node: &i32| *node == new.node_id || planner.silent.contains(node);
        match now.isr.iter().all(is_away) {
            // The broker stays in the ISR: the disks of the others may be lost or restored.
            true => now.isr.len(),
            false => planner.min_insync(topic, now),
        }
    };
    let last_directory = known.and_then(|known| known.directory_id);
    let had_other_disk = new.replaces.is_some() && new.replaces != last_directory;
    let (mut partitions, lossy) = match lost {
        LostData::RolledBack if had_other_disk => elections::return_disk(image, new.node_id),
        _ => elections::restart(image, new.node_id, lost, relaxed, &min_insync),
    };
    tiering::mark_after_restart(image, &mut partitions, new.node_id, lost, relaxed);
    let epoch = image.last_broker_epoch() + 1;
    let mut records = vec![MetadataRecord::BrokerRegistered {
        node_id: new.node_id,
        endpoints: new.endpoints.clone(),
        rack: new.rack.clone(),
        directory_id: Some(new.directory_id),
        epoch,
        reads: new.reads,
        run: new.runs.as_ref().and_then(Runs::current),
    }];
    let others = image
        .brokers()
        .filter(|broker| broker.node_id != new.node_id);
    let level = others.map(|broker| broker.reads).fold(new.reads, u32::min);
    let level = level.min(NEWEST_LEVEL);
    if level > image.level() {
        records.push(MetadataRecord::LevelRaised { level });
    }
    records.extend(ranks::clear_outdated(image, new, has_new_disk));
    records.extend(partitions);
    Ok((records, Answer::Registered { epoch, lossy }))
}

/// Whether a node acknowledges the records of a topic before it flushes them.
fn is_relaxed(planner: &Planner<'_>, topic: &TopicImage, node: i32) -> bool {
    let resolved = TopicSettings::resolve(&topic.configs, planner.image, node, &planner.settings);
    resolved.log.flush != FlushPolicy::Always
}

fn change_life(
    planner: &Planner<'_>,
    node: i32,
    epoch: i64,
    life: BrokerLife,
) -> Vec<MetadataRecord> {
    let image = planner.image;
    let min_insync = |topic: &TopicImage, now: &PartitionState| planner.min_insync(topic, now);
    let partitions = match life {
        BrokerLife::Active => elections::admit(image, node),
        BrokerLife::Stopping => elections::hand_over(image, node, &min_insync),
        BrokerLife::Fenced | BrokerLife::Starting => elections::fence(image, node, &min_insync),
    };
    let changed = MetadataRecord::BrokerLifeChanged {
        node_id: node,
        epoch,
        life,
    };
    [changed].into_iter().chain(partitions).collect()
}

fn raise_leader_epoch(
    image: &MetadataImage,
    (id, index): (Uuid, i32),
    above: i32,
) -> Vec<MetadataRecord> {
    let mut changes = super::moves::Changes::default();
    if let Some(topic) = image.topic_by_id(id)
        && let Some(now) = topic.partition(index)
    {
        changes.add(topic, index, now, now.with_epoch_above(above));
    }
    changes.into_records()
}

fn renew_run(image: &MetadataImage, node: i32, epoch: i64, run: Uuid) -> Vec<MetadataRecord> {
    // An earlier renewal may arrive late. The ids of a process only grow.
    let is_next = |broker: &&BrokerImage| broker.epoch == epoch && broker.run < Some(run);
    let broker = image.broker(node).filter(is_next);
    // `dlog cluster force-quorum` takes the last registration for the end of a stop, so one that stops keeps its id.
    let renewed = broker.filter(|broker| broker.life != BrokerLife::Stopping);
    renewed.map_or_else(Vec::new, |broker| renewal::records(broker, run))
}

#[cfg(test)]
mod tests {
    use dlog_broker_node::settings::Settings;
    use dlog_broker_testing::{apply, registered, serves, topic_records};
    use dlog_metadata::record::ENCODING_VERSION;

    use super::*;

    pub(super) fn carry_out(
        image: &mut MetadataImage,
        command: &Command,
    ) -> Result<Answer, TopicError> {
        carry_out_without(&[], image, command)
    }

    /// Carries out a command while some brokers have not answered the controller.
    fn carry_out_without(
        silent: &[i32],
        image: &mut MetadataImage,
        command: &Command,
    ) -> Result<Answer, TopicError> {
        carry_out_by(image, command, |it| it.silent.extend(silent))
    }

    /// Carries out a command after `inform` has told the planner what the controller has learned from other nodes.
    pub(super) fn carry_out_by(
        image: &mut MetadataImage,
        command: &Command,
        inform: impl FnOnce(&mut Planner<'_>),
    ) -> Result<Answer, TopicError> {
        let settings = Settings::new(image, 1, Default::default(), []);
        let mut planner = Planner {
            image,
            node_id: 1,
            settings: settings.now(),
            silent: Default::default(),
            disks: Default::default(),
            poll: Default::default(),
        };
        inform(&mut planner);
        let (records, answer) = command.plan(&planner)?;
        apply(image, records);
        Ok(answer)
    }

    /// All nodes have stopped, and the metadata still count them as active.
    #[test]
    fn a_broker_stays_in_sync_while_no_other_in_sync_replica_answers() {
        let isr_after = |silent: &[i32]| {
            let mut image = MetadataImage::default();
            apply(
                &mut image,
                topic_records("t", vec![PartitionState::new(vec![2, 3])]),
            );
            for node in 1..=3 {
                apply(&mut image, [registered(node, None), serves(node)]);
            }
            let register = Command::Register(Registration {
                cluster_id: "cluster".to_owned(),
                node_id: 3,
                directory_id: Uuid::from_u128(3),
                endpoints: Vec::new(),
                rack: None,
                reads: ENCODING_VERSION,
                after: 3,
                lost: LostData::Nothing,
                runs: None,
                replaces: None,
                stopped_cleanly: true,
                lost_besides_metadata: None,
            });
            carry_out_without(silent, &mut image, &register).unwrap();
            let partition = image.topic("t").unwrap().partition(0).unwrap();
            partition.isr.iter().copied().collect::<Vec<_>>()
        };
        assert_eq!(isr_after(&[]), [2]);
        assert_eq!(isr_after(&[1]), [2]);
        assert_eq!(isr_after(&[2]), [2, 3]);
    }

    #[test]
    fn a_try_that_arrives_late_does_not_bring_back_a_deleted_topic() {
        let random = Random::seeded(1);
        let first = random.uuid();
        let new = NewTopic {
            name: "t".to_owned(),
            partitions: -1,
            replication_factor: -1,
            assignments: vec![vec![1]],
            configs: Vec::new(),
        };
        let mut create = Command::CreateTopic {
            ids: vec![first],
            new,
        };
        let mut image = MetadataImage::default();
        apply(&mut image, [registered(1, None)]);
        let created = carry_out(&mut image, &create).unwrap();
        assert_eq!(created, Answer::Created(first));
        // The answer is lost.
        create.repeat(&random);
        let created = carry_out(&mut image, &create).unwrap();
        assert_eq!(created, Answer::Created(first));
        carry_out(&mut image, &Command::DeleteTopic { id: first }).unwrap();
        create.repeat(&random);
        assert!(carry_out(&mut image, &create).is_err());
    }
}
