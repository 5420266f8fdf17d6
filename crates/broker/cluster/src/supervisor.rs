//! The controller's own tasks: it fences brokers that do not answer, admits those that are back, chooses the voters,
//! and adds and spreads replicas when the cluster has grown.
//!
//! Every node runs this, but it has an effect only on the controller. The end of a process is noticed at once, since
//! its machine refuses connections. A machine that fell silent is noticed by the heartbeats of Raft that it does not
//! answer.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use dlog_controller::{Controller, VoterId};
use dlog_env::task::BoxFuture;
use dlog_metadata::record::BrokerLife;
use dlog_metadata::verdicts::{avoids_leading, degraded_for};
use dlog_metadata::{BrokerImage, MetadataImage};
use dlog_view::events::Fencing;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::auto_rebalance::AutoRebalance;
use super::moves::Election;
use super::plan::budget::NO_ROOM;
use super::process_exit::ProcessWatcher;
use super::restorers::Restorers;
use super::voters::{Candidate, next_voters};
use super::{Answer, Cluster, Command, PeerAnswer, address_in, disk_budget, members};

/// Interval of the checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Pause before the next check of a leader whose connection broke.
const LEADER_CHECK_PAUSE: Duration = Duration::from_millis(5);

/// Delay between the voters that try to take over after the Raft leader has resigned or ended, so that they do not try
/// all at once.
const ELECTION_STAGGER: Duration = Duration::from_millis(40);

/// Time after which the first voter repeats an election. The others wait longer, each its own time.
const ELECTION_RETRY: Duration = Duration::from_millis(100);

/// Time in which a running node has answered a new controller: several heartbeats.
const ANSWER_TIME: Duration = Duration::from_millis(500);

/// Interval of the checks whether a majority can be reached.
const MAJORITY_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The state that a controller keeps between two checks.
#[derive(Default)]
struct ControllerState {
    /// Since when this node leads.
    leads_since: Option<Instant>,
    /// The registered brokers when all partitions had enough replicas: the epoch of each, and whether it could get partitions. The
    /// epoch shows a restart between two checks, during which a topic may have been created with too few replicas.
    grown_for: Option<BTreeMap<i32, (i64, bool)>>,
    /// The metadata when preferred leaders were last looked for, and when that was.
    balanced: Option<(Arc<MetadataImage>, Instant)>,
    /// Whether an unclean election had to wait for a vote then.
    awaits_votes: bool,
    /// The nodes that restore partitions, and when they fell silent.
    restorers: Restorers,
    auto_rebalance: AutoRebalance,
}

/// Time after which a silent voter loses its vote to a node that has caught up. Otherwise the loss of one more voter
/// would end the majority, however many nodes there are. The silent voter takes part without a vote when it is back.
const SILENT_VOTER_TIMEOUT: Duration = Duration::from_secs(300);

/// The same for a voter that an operator has unregistered. A node that has just joined is not registered yet either,
/// but answers.
const UNREGISTERED_VOTER_TIMEOUT: Duration = Duration::from_secs(2);

/// Interval of the elections of preferred leaders. Before they lead again, they have to be in sync, and their brokers
/// should be stable.
const BALANCE_INTERVAL: Duration = Duration::from_secs(5);

/// Runs the controller's tasks until `stop`, whenever this node is the controller.
pub fn run(cluster: Arc<Cluster>, stop: CancellationToken) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        // `stop` also interrupts a change, which waits for ever when there is no majority.
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = run_tasks(&cluster) => {}
            () = disk_budget::run(&cluster) => {}
        }
    })
}

async fn run_tasks(cluster: &Cluster) {
    let (mut memory, mut ends) = (ControllerState::default(), ProcessWatcher::default());
    loop {
        ends.pause(CHECK_INTERVAL).await;
        ends.watch(cluster);
        if !cluster.controller.leads() {
            memory = ControllerState::default();
            continue;
        }
        let since = *memory.leads_since.get_or_insert_with(Instant::now);
        check_brokers(cluster, since.elapsed()).await;
        let image = cluster.image();
        let brokers = image.brokers().map(|broker| {
            let is_placeable = image.is_active(broker.node_id) && !broker.is_leaving;
            (broker.node_id, (broker.epoch, is_placeable))
        });
        let mut by_node = BTreeMap::new();
        by_node.extend(brokers);
        let brokers = Some(by_node);
        if memory.grown_for != brokers {
            // The earlier brokers may be back before the growth is done, and topics may have been created without them.
            memory.grown_for = None;
        }
        if memory.grown_for.is_none()
            && let PeerAnswer::Done {
                answer: Answer::Done,
                ..
            } = cluster.decide(&Command::GrowReplicas).await
        {
            memory.grown_for = brokers;
        }
        memory.restorers.place(cluster, &image).await;
        empty_leaving(cluster, &image).await;
        rebalance(cluster, &mut memory.auto_rebalance, since.elapsed()).await;
        let is_due = memory.balanced.as_ref().is_none_or(|(last, at)| {
            at.elapsed() >= BALANCE_INTERVAL && (memory.awaits_votes || !Arc::ptr_eq(last, &image))
        });
        if is_due {
            memory.balanced = Some((image, Instant::now()));
            memory.awaits_votes = false;
            for election in [Election::UncleanWhereAllowed, Election::Preferred] {
                let partitions = None;
                let elect = Command::Elect {
                    election,
                    partitions,
                };
                if let PeerAnswer::Done {
                    answer: Answer::Elected(_, results),
                    ..
                } = cluster.decide(&elect).await
                {
                    memory.awaits_votes |= results.iter().any(Result::is_err);
                }
            }
        }
    }
}

async fn check_brokers(cluster: &Cluster, leads_for: Duration) {
    let image = cluster.image();
    let last_answers = LastAnswers {
        answered: cluster.controller.answered(),
        leads_for,
        silent_leader: cluster.controller.silent_leader(),
        own_stall: cluster.watchdog.recent_stall(),
    };
    let time_limit = cluster.settings.now().server.broker_session_timeout_ms;
    let time_limit = Duration::from_millis(time_limit);
    for broker in image.brokers() {
        let Some(life) = next_life(cluster, &image, broker, &last_answers, time_limit) else {
            continue;
        };
        let (node, epoch) = (broker.node_id, broker.epoch);
        if life == BrokerLife::Active && cluster.is_serving(node).await != Some(true) {
            continue;
        }
        tracing::info!(
            event = "broker_changed",
            node,
            ?life,
            "the controller is changing the state of a broker"
        );
        let change = Command::ChangeLife { node, epoch, life };
        let ended_for = address_in(&image, node).and_then(|at| cluster.links.ended_for(&at));
        let (lost_for, decided) = (
            ended_for.unwrap_or_else(|| last_answers.silence_of(broker)),
            Instant::now(),
        );
        match cluster.decide(&change).await {
            PeerAnswer::Refused { message, .. } => tracing::warn!(
                event = "broker_not_changed",
                node,
                reason = message,
                "the state of a broker could not be changed"
            ),
            PeerAnswer::Done { index: entry, .. } if life == BrokerLife::Fenced => {
                let (has_ended, since_ms) = (ended_for.is_some(), -(lost_for.as_millis() as i64));
                cluster.fencings.note(
                    Fencing {
                        node,
                        entry,
                        has_ended,
                        since_ms,
                    },
                    decided,
                );
            }
            _ => {}
        }
    }
    change_quorum(cluster, &last_answers).await;
    record_addresses(cluster).await;
}

/// The time since each node last answered this controller.
struct LastAnswers {
    answered: BTreeMap<VoterId, Duration>,
    leads_for: Duration,
    /// The previous leader and its silence, if it has not answered since.
    silent_leader: Option<(VoterId, Duration)>,
    /// The recent stall of this node's disk. Raft sends no heartbeats while it waits for a write.
    own_stall: Duration,
}

impl LastAnswers {
    /// Whether a silence exceeds the limit without the time of this node's stall.
    fn is_too_long(&self, silence: Duration, time_limit: Duration) -> bool {
        silence.saturating_sub(self.own_stall) > time_limit
    }

    fn silence_of(&self, broker: &BrokerImage) -> Duration {
        let (node, directory) = (broker.node_id, broker.directory_id);
        directory.map_or(self.leads_for, |directory| {
            self.silent_for(VoterId { node, directory })
        })
    }

    /// Whether a node has just answered. Only such a node gets a vote: the log of a dead node stays up to date while the
    /// metadata rarely change. A voter that is being removed would get its vote back between the two steps of its removal.
    fn is_answering(&self, voter: VoterId) -> bool {
        let since = self.answered.get(&voter);
        since.is_some_and(|since| *since < ANSWER_TIME)
    }

    /// The time since a node last answered. A new leader has no answers yet, but knows the previous leader: if that one
    /// fell silent, it did so before the election, and its partitions need not wait as long again.
    fn silent_for(&self, voter: VoterId) -> Duration {
        match (self.answered.get(&voter), self.silent_leader) {
            (Some(since), _) => (*since).min(self.leads_for),
            (None, Some((before, since))) if before == voter && self.leads_for >= ANSWER_TIME => {
                since
            }
            (None, _) => self.leads_for,
        }
    }
}

/// The next state of a broker, if it changes.
fn next_life(
    cluster: &Cluster,
    image: &MetadataImage,
    broker: &BrokerImage,
    last_answers: &LastAnswers,
    time_limit: Duration,
) -> Option<BrokerLife> {
    let node = broker.node_id;
    if node == cluster.identity.node_id {
        // The previous controller fenced this node, and no other node will correct that. But it has to serve first.
        let serves = cluster.serves.load(Ordering::Acquire);
        return (broker.life == BrokerLife::Fenced && serves).then_some(BrokerLife::Active);
    }
    let voter = broker
        .directory_id
        .map(|directory| VoterId { node, directory });
    let silent_for = last_answers.silence_of(broker);
    let has_answered = voter.is_some_and(|voter| last_answers.answered.contains_key(&voter));
    let has_ended = address_in(image, node).is_some_and(|at| cluster.links.is_refused(&at));
    let is_silent = last_answers.is_too_long(silent_for, time_limit);
    match broker.life {
        BrokerLife::Active | BrokerLife::Stopping if has_ended || is_silent => {
            Some(BrokerLife::Fenced)
        }
        BrokerLife::Fenced if !has_ended && has_answered && silent_for < time_limit / 2 => {
            Some(BrokerLife::Active)
        }
        _ => None,
    }
}

/// Moves the replicas of nodes that are being removed to others, and unregisters the nodes when that is done.
async fn empty_leaving(cluster: &Cluster, image: &MetadataImage) {
    let leaving: Vec<_> = image.brokers().filter(|broker| broker.is_leaving).collect();
    if leaving.is_empty() {
        return;
    }
    if leaving
        .iter()
        .any(|broker| broker.node_id == cluster.identity.node_id)
    {
        // Another controller has to remove this node.
        return cluster.controller.resign().await;
    }
    let PeerAnswer::Done {
        answer: Answer::Done,
        ..
    } = cluster.decide(&Command::EmptyLeaving).await
    else {
        return;
    };
    for broker in leaving {
        let node = broker.node_id;
        let members = cluster.controller.members();
        for (member, _) in members.iter().filter(|(member, _)| member.node == node) {
            if let Err(error) = cluster.controller.remove_member(*member).await {
                tracing::debug!(node, error, "a node being removed is still a member");
                return;
            }
        }
        let command = Command::Unregister {
            node,
            directory_id: broker.directory_id,
        };
        match cluster.decide(&command).await {
            PeerAnswer::Done { .. } => {
                tracing::info!(event = "node_left", node, "a node has left the cluster");
            }
            other => tracing::debug!(node, ?other, "a node being removed is still registered"),
        }
    }
}

/// Begins the next moves of an automatic rebalance, if they are due.
async fn rebalance(cluster: &Cluster, auto: &mut AutoRebalance, leads_for: Duration) {
    let settings = cluster.settings.now().clone();
    if !settings.upkeep.dlog_rebalance_auto {
        *auto = AutoRebalance::default();
        return;
    }
    let delay = Duration::from_millis(settings.upkeep.dlog_rebalance_delay_ms);
    if !auto.is_due(&cluster.image(), leads_for, delay) {
        return;
    }
    match cluster.decide(&Command::Rebalance).await {
        PeerAnswer::Done {
            answer: Answer::Done,
            ..
        } => tracing::info!(
            event = "rebalanced",
            "the automatic rebalance has finished: all nodes have about the same number of replicas"
        ),
        PeerAnswer::Refused { code, message } if code == NO_ROOM.code() => {
            tracing::warn!(
                event = "rebalance_stopped",
                reason = message,
                "the automatic rebalance stopped for lack of disk space: free up space, then run `dlog cluster rebalance`"
            );
        }
        _ => return,
    }
    auto.finish();
}

/// Has Raft record the peer addresses that members have registered. A node that restarts on older metadata finds the
/// others by them.
async fn record_addresses(cluster: &Cluster) {
    let image = cluster.image();
    let registered = |member: VoterId| {
        let broker = image.broker(member.node);
        let is_same = broker.is_some_and(|it| it.directory_id == Some(member.directory));
        address_in(&image, member.node).filter(|_| is_same)
    };
    match cluster.controller.record_addresses(registered).await {
        Ok(moved) if moved.is_empty() => {}
        Ok(moved) => {
            let nodes: Vec<_> = moved.iter().map(|member| member.node).collect();
            tracing::debug!(?nodes, "new addresses of members are recorded");
        }
        Err(error) => tracing::debug!(error, "new addresses of members are not recorded yet"),
    }
}

/// Changes the voters when an earlier change was interrupted, when the cluster has changed, or when some have been down for long.
async fn change_quorum(cluster: &Cluster, last_answers: &LastAnswers) {
    let controller = &cluster.controller;
    let voters = controller.voters();
    let image = cluster.image();
    let is_lost = |voter: &&VoterId| {
        let time_limit = match image.broker(voter.node) {
            Some(_) => SILENT_VOTER_TIMEOUT,
            None => UNREGISTERED_VOTER_TIMEOUT,
        };
        **voter != controller.voter() && last_answers.silent_for(**voter) > time_limit
    };
    let mut healthy = controller.up_to_date();
    healthy.retain(|it| {
        (*it == controller.voter() || last_answers.is_answering(*it))
            && degraded_for(&image, it.node).is_none()
            && image
                .broker(it.node)
                .is_none_or(|broker| !broker.is_leaving)
    });
    let candidates = voters.union(&healthy).filter(|it| !is_lost(it));
    let candidates: Vec<_> = candidates
        .map(|id| Candidate {
            id: *id,
            rack: image.broker(id.node).and_then(|it| it.rack.as_deref()),
            is_healthy: healthy.contains(id),
        })
        .collect();
    let limit = cluster.settings.now().voters.dlog_controller_voters as usize;
    let state = controller.state();
    let interrupted =
        members::voters_after_interruption(state.membership.get_joint_config(), controller.voter());
    let Some(next) =
        interrupted.or_else(|| next_voters(&voters, &candidates, controller.voter(), limit))
    else {
        return;
    };
    let names: Vec<_> = next.iter().map(|voter| voter.node).collect();
    match controller.change_voters(next).await {
        Ok(()) => {
            tracing::info!(event = "voters_changed", nodes = ?names, "the voters of the metadata quorum have changed");
        }
        Err(error) => tracing::debug!(error, "the voters cannot be changed yet"),
    }
}

/// Asks for an election as soon as the Raft leader has resigned, or its process has ended. Without this the others
/// would wait for heartbeats that cannot come.
pub fn watch_leader(cluster: Arc<Cluster>, stop: CancellationToken) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = watch_leader_process(&cluster) => {}
            () = watch_resignations(&cluster) => {}
        }
    })
}

async fn watch_resignations(cluster: &Cluster) {
    loop {
        let leader = cluster.controller.until_leader_resigns().await;
        replace_leader(&cluster.controller, leader).await;
    }
}

/// Stands for election in this voter's turn. Voters that avoid leading come last.
async fn replace_leader(controller: &Controller, leader: VoterId) {
    let (image, voters) = (controller.image(), controller.voters());
    if !voters.contains(&controller.voter()) {
        return;
    }
    let turn = |voter: VoterId| (avoids_leading(&image, voter.node), voter);
    let own = turn(controller.voter());
    let earlier = voters
        .iter()
        .filter(|voter| **voter != leader && turn(**voter) < own)
        .count();
    let rank = u32::try_from(earlier).unwrap_or(0);
    tokio::time::sleep(ELECTION_STAGGER * rank).await;
    controller
        .elect_successor(leader, ELECTION_RETRY * (rank + 1))
        .await;
}

async fn watch_leader_process(cluster: &Cluster) {
    let own = cluster.controller.voter();
    // The last leader that was connected, with its address.
    let mut connected = None;
    loop {
        cluster
            .controller
            .until_leader(|now| now != Some(own))
            .await;
        let leader = cluster.controller.leader().filter(|leader| *leader != own);
        let address = leader.and_then(|leader| cluster.peer_address(leader));
        let (Some(leader), Some(address)) = (leader, address) else {
            tokio::time::sleep(CHECK_INTERVAL).await;
            continue;
        };
        let ended = tokio::select! {
            biased;
            ended = cluster.links.until_gone(&address) => ended,
            // The process of a former leader may run on.
            () = cluster.controller.until_leader(move |now| now != Some(leader)) => {
                Err(io::ErrorKind::Interrupted.into())
            }
        };
        let looked_at = Some((leader, address));
        let is_gone = match ended {
            Ok(()) if connected == looked_at => true,
            // It may have moved, and not be registered at its new address yet.
            Ok(()) => is_silent(cluster, leader).await,
            Err(error) => {
                if error.kind() == io::ErrorKind::ConnectionReset {
                    connected = looked_at;
                }
                false
            }
        };
        if is_gone {
            cluster.controller.mark_leader_dead(leader);
            replace_leader(&cluster.controller, leader).await;
        }
        // A process that ends closes its connections before its port: the next look finds that out.
        tokio::time::sleep(LEADER_CHECK_PAUSE).await;
    }
}

/// Whether nothing comes from a leader for the time of several heartbeats.
async fn is_silent(cluster: &Cluster, leader: VoterId) -> bool {
    tokio::time::sleep(ANSWER_TIME).await;
    let since_answer = cluster.controller.time_since_contact(leader);
    since_answer.is_none_or(|since| since >= ANSWER_TIME)
}

/// Logs when a majority of the voters is lost, and when it is back. Clients notice only that some requests take long.
pub fn watch_majority(cluster: Arc<Cluster>, stop: CancellationToken) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut misses = 0;
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = tokio::time::sleep(MAJORITY_CHECK_INTERVAL) => {}
            }
            let began = Instant::now();
            let is_found = tokio::select! {
                biased;
                () = stop.cancelled() => return,
                found = cluster.catch_up() => found,
            };
            cluster.majority.note_check(began, is_found);
            // A node whose disk has failed gets no more metadata, even if all voters are there.
            if cluster.controller.stopped().is_some() {
                return;
            }
            let before = misses;
            misses = if is_found { 0 } else { misses + 1 };
            // A single miss may be an election.
            if misses == 2 {
                tracing::warn!(
                    event = "controller_missing",
                    nodes = cluster.voter_nodes(),
                    "this node cannot reach a majority of these nodes: until it can, partitions that lose their leader stay without one, and no metadata can be changed; see docs/RUNBOOKS.md#no-controller"
                );
            } else if is_found && before >= 2 {
                tracing::info!(
                    event = "controller_found",
                    nodes = cluster.voter_nodes(),
                    "this node can reach a majority of the voters again"
                );
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn the_silence_of_the_previous_controller_began_before_the_election() {
        let voter = |node| VoterId {
            node,
            directory: Uuid::from_u128(7),
        };
        let ms = Duration::from_millis;
        let mut last_answers = LastAnswers {
            answered: BTreeMap::new(),
            leads_for: ms(600),
            silent_leader: Some((voter(1), ms(2100))),
            own_stall: Duration::ZERO,
        };
        assert_eq!(last_answers.silent_for(voter(1)), ms(2100));
        assert_eq!(last_answers.silent_for(voter(2)), ms(600));
        // It may not have been asked yet.
        last_answers.leads_for = ms(10);
        assert_eq!(last_answers.silent_for(voter(1)), ms(10));
        // It lives: it only leads no more.
        last_answers.leads_for = ms(600);
        last_answers.answered.insert(voter(1), ms(20));
        assert_eq!(last_answers.silent_for(voter(1)), ms(20));
    }

    #[test]
    fn a_stall_of_the_controller_is_no_silence_of_other_nodes() {
        let seconds = Duration::from_secs;
        let last_answers = LastAnswers {
            answered: BTreeMap::new(),
            leads_for: seconds(60),
            silent_leader: None,
            own_stall: seconds(10),
        };
        let fenced = [3, 11, 13].map(|it| last_answers.is_too_long(seconds(it), seconds(2)));
        assert_eq!(fenced, [false, false, true]);
    }

    #[test]
    fn a_node_that_has_fallen_silent_gets_no_vote() {
        let voter = |node| VoterId {
            node,
            directory: Uuid::from_u128(9),
        };
        let last_answers = LastAnswers {
            answered: [(voter(2), ANSWER_TIME / 2), (voter(3), ANSWER_TIME * 2)].into(),
            leads_for: Duration::from_secs(60),
            silent_leader: None,
            own_stall: Duration::ZERO,
        };
        let answering = [2, 3, 4].map(|node| last_answers.is_answering(voter(node)));
        assert_eq!(answering, [true, false, false]);
    }
}
