//! Collects the votes for an [unclean election](dlog_replication::unclean) before the controller plans it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dlog_metadata::record::PartitionState;
use dlog_metadata::replica_flags::{self, Flag, ReplicaFlags};
use dlog_metadata::{MetadataImage, TopicImage};
use dlog_replication::election::Ballot;
use dlog_replication::unclean::{self, NoWinner};
use tokio::time::{Instant, sleep};

use crate::message::votes::{Ballots, PartitionEpoch};
use crate::moves::{Election, PartitionName};
use crate::plan::Planner;
use crate::{Cluster, Command, RETRY_PAUSE, voting};

/// The time for which an operator's election waits for running replicas that have not voted.
const OPERATOR_WAIT: Duration = Duration::from_secs(5);

/// What the controller has learned from the replicas for one command.
#[derive(Default)]
pub(crate) struct Poll {
    pub(crate) ballots: Ballots,
    /// The nodes whose processes respond, including those that are still recovering their logs.
    pub(crate) responding: BTreeSet<i32>,
}

impl Poll {
    /// The winner of an unclean election in a partition that has no leader, or whose leader is down.
    pub(crate) fn winner(
        &self,
        image: &MetadataImage,
        partition: PartitionEpoch,
        now: &PartitionState,
    ) -> Result<i32, NoWinner> {
        if now.is_restoring {
            return Err(NoWinner::NoLog);
        }
        let is_running = |node: &i32| image.is_active(*node) || self.responding.contains(node);
        let running = now.replicas.iter().copied().filter(is_running);
        // A leader that is down keeps its role only as the sole replica, so replicas that were added since are empty. Releases
        // before 0.4.0 cannot vote.
        if running.count() < 2 || now.leader.is_some() || !replica_flags::are_in_force(image) {
            let elected = now.elect_unclean(|node| image.is_active(node));
            return elected.leader.ok_or(NoWinner::NoLog);
        }
        let ballot = |node: i32| match self.ballots.get(image, partition, node) {
            Some(ballot) => ballot,
            None if is_running(&node) => Ballot::Missing,
            None => Ballot::Abstained,
        };
        let has_lost_log = |node| ReplicaFlags::of(image).has(Flag::LostLog, node, partition.key());
        unclean::choose(now, has_lost_log, ballot)
    }
}

/// The leaderless partitions in which a command holds an unclean election.
fn open_elections<'a>(
    planner: &Planner<'a>,
    election: Election,
    wanted: Option<&[PartitionName]>,
) -> BTreeMap<PartitionEpoch, &'a PartitionState> {
    let (image, mut open) = (planner.image, BTreeMap::new());
    let mut add = |topic: &'a TopicImage, index: i32| {
        let now = topic.partition(index).filter(|it| it.leader.is_none());
        if let Some(now) = now.filter(|it| planner.is_unclean_due(election, topic, it)) {
            open.insert(PartitionEpoch(topic.id, index, now.leader_epoch), now);
        }
    };
    match wanted {
        Some(names) => {
            for name in names {
                image.topic(&name.topic).inspect(|it| add(it, name.index));
            }
        }
        None => {
            for topic in image.topics() {
                let indexes = (0..).take(topic.partitions.len());
                indexes.for_each(|index| add(topic, index));
            }
        }
    }
    open
}

impl Cluster {
    /// The votes that a command needs. Only an unclean election sends requests.
    pub(crate) async fn poll_for(&self, command: &Command) -> Poll {
        let (election, wanted) = match command {
            Command::Elect {
                election,
                partitions,
            } if command.is_unclean_election() && self.controller.leads() => {
                (*election, partitions.as_deref())
            }
            _ => return Poll::default(),
        };
        let began = Instant::now();
        loop {
            let image = self.image();
            let open = open_elections(&self.planner(&image), election, wanted);
            let poll = Poll {
                ballots: Ballots::of(&voting::collect_votes(self, &image, &open, false).await),
                responding: voting::responding_nodes(self),
            };
            let is_incomplete = open.iter().any(|(partition, now)| {
                let winner = poll.winner(&image, *partition, now);
                matches!(winner, Err(NoWinner::AwaitsVote(_)))
            });
            // The controller repeats its own elections, and has other work meanwhile.
            if !is_incomplete || election != Election::Unclean || began.elapsed() >= OPERATOR_WAIT {
                return poll;
            }
            sleep(RETRY_PAUSE).await;
        }
    }
}
