//! Controllers that lose their power, one and three of them.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dlog_env::Random;
use dlog_metadata::{MetadataImage, MetadataRecord};
use dlog_storage::disk::{SimDisk, SimFault};
use dlog_storage::{Flusher, LogEnv, SimThreads, Threads};
use futures_util::future::BoxFuture;
use openraft::BasicNode;
use openraft::async_runtime::WatchReceiver as _;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};

use super::{DIR, env};
use crate::proposals::{PendingProposal, ProposalCounts, ProposalResult, follow_proposals};
use crate::{
    ChangeError, Controller, Settings, Start, Transport, VoterId, found_quorum, replay, voter_of,
};

/// Ends a test that hangs.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Calls the other controllers in this process.
#[derive(Clone, Default)]
struct Net {
    running: Arc<Mutex<BTreeMap<VoterId, Arc<Controller>>>>,
    /// The time that each byte of a request takes. Without it the network ignores time limits.
    byte_time: Arc<Mutex<Option<Duration>>>,
}

impl Transport for Net {
    fn call(
        &self,
        to: VoterId,
        address: String,
        request: Bytes,
        time_limit: Duration,
    ) -> BoxFuture<'static, io::Result<Bytes>> {
        let peer = self.running.lock().get(&to).cloned();
        let byte_time = *self.byte_time.lock();
        Box::pin(async move {
            if let Some(byte_time) = byte_time {
                let sending = tokio::time::sleep(byte_time * request.len() as u32);
                tokio::time::timeout(time_limit, sending).await?;
            }
            let peer = peer.ok_or_else(|| io::Error::other(format!("{address} is down")))?;
            Ok(peer.serve(&request).await.into())
        })
    }
}

impl Net {
    /// Starts a controller on its disk.
    async fn start(&self, disk: &SimDisk, voter: VoterId) -> Arc<Controller> {
        self.start_on(env(disk), voter).await
    }

    async fn start_on(&self, env: LogEnv, voter: VoterId) -> Arc<Controller> {
        let controller = Controller::start(Settings {
            env,
            dir: DIR.into(),
            voter,
            start: Start::First,
            transport: Arc::new(self.clone()),
            random: Random::seeded(7),
            entries_per_snapshot: 10,
        });
        let controller = Arc::new(controller.await.unwrap());
        self.running.lock().insert(voter, controller.clone());
        controller
    }

    /// Cuts a controller's power, and returns its disk as of the next boot.
    async fn lose_power(&self, disk: &SimDisk, voter: VoterId, seed: u64) -> SimDisk {
        // The controller may run a little longer. Its writes from here on are lost, so it must not acknowledge them.
        disk.set_fault(SimFault {
            power_fails_after: Some(0),
            ..SimFault::default()
        });
        let left = disk.power_loss(seed);
        let controller = self.running.lock().remove(&voter);
        // This is an error if the controller tried to write.
        let _ = controller.unwrap().close().await;
        left
    }

    /// Asks each controller in turn until a leader has committed that ids below `next` are taken.
    async fn allocate(&self, next: i64) {
        let asked = async {
            loop {
                let running: Vec<_> = self.running.lock().values().cloned().collect();
                for controller in running {
                    // A leader without followers would wait forever.
                    let change = controller.change(|image| allocation(image, next));
                    let changed = tokio::time::timeout(Duration::from_secs(5), change).await;
                    if let Ok(Ok(())) = changed {
                        return;
                    }
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        let committed = tokio::time::timeout(TEST_TIMEOUT, asked).await;
        committed.expect("a majority is there");
    }
}

/// The records of an allocation. There are none if an earlier leader has committed it without being able to answer.
pub(super) fn allocation(
    image: &MetadataImage,
    next: i64,
) -> Result<(Vec<MetadataRecord>, ()), Infallible> {
    let is_new = image.next_producer_id() < next;
    let record = is_new.then_some(MetadataRecord::ProducerIdsAllocated { next });
    Ok((record.into_iter().collect(), ()))
}

fn try_to_found_on(disk: &SimDisk, voter: VoterId) -> crate::Result<()> {
    let mut image = MetadataImage::default();
    let cluster_id = "c".to_owned();
    image
        .apply(&MetadataRecord::ClusterId { cluster_id })
        .unwrap();
    found_quorum(&env(disk), Path::new(DIR), voter, "1", &image, None)
}

pub(super) fn found_on(disk: &SimDisk, voter: VoterId) {
    try_to_found_on(disk, voter).unwrap();
}

#[tokio::test]
async fn a_proposal_that_a_stopped_raft_has_lost_ends() {
    let (disk, id) = (SimDisk::new(), VoterId::from(1));
    found_on(&disk, id);
    let controller = Net::default().start(&disk, id).await;
    let (pending, proposals) = mpsc::unbounded_channel();
    let (counts, _) = watch::channel(ProposalCounts::default());
    let node = controller.raft().clone();
    tokio::spawn(follow_proposals(node, proposals, counts));
    controller.close().await.unwrap();
    let (_lost_in_the_channel, result) = oneshot::channel();
    let (caller, ended) = oneshot::channel();
    assert!(pending.send(PendingProposal { result, caller }).is_ok());
    let ended = tokio::time::timeout(TEST_TIMEOUT, ended).await;
    assert!(matches!(ended, Ok(Ok(ProposalResult::Unknown))));
}

/// After each power loss the cluster is either founded and complete, or can be founded again.
#[test]
fn power_may_fail_at_every_change_of_a_founding() {
    let id = VoterId::from(1);
    let mut changes = 0;
    let mut is_founded = false;
    while !is_founded {
        for seed in 0..10 {
            let disk = SimDisk::new();
            disk.set_fault(SimFault {
                power_fails_after: Some(changes),
                ..SimFault::default()
            });
            is_founded = try_to_found_on(&disk, id).is_ok();
            let left = disk.power_loss(seed);
            if voter_of(&env(&left), Path::new(DIR)).unwrap().is_none() {
                assert!(!is_founded, "a founded cluster is gone");
                found_on(&left, id);
            }
            let opened = crate::open(&env(&left), Path::new(DIR), id, Start::Again);
            let (log, states) = opened.unwrap();
            assert_eq!(states.state().image.cluster_id(), Some("c"));
            assert_eq!(log.log().log_start_offset(), 1);
        }
        changes += 1;
    }
    assert!(changes > 5, "the fault was never met");
}

#[tokio::test]
async fn a_single_voter_goes_on_after_each_power_loss() {
    let (net, id) = (Net::default(), VoterId::from(1));
    let mut disk = SimDisk::new();
    found_on(&disk, id);
    let mut next = 0;
    for life in 0..5 {
        assert_eq!(voter_of(&env(&disk), Path::new(DIR)).unwrap(), Some(id));
        let controller = net.start(&disk, id).await;
        net.allocate(next).await;
        assert_eq!(controller.image().cluster_id(), Some("c"));
        assert_eq!(controller.image().next_producer_id(), next);
        for _ in 0..15 {
            next += 1;
            controller
                .change(|image| allocation(image, next))
                .await
                .unwrap();
            assert_eq!(controller.image().next_producer_id(), next);
        }
        let back = controller.change(|_| {
            let back = MetadataRecord::ProducerIdsAllocated { next: 0 };
            Ok::<_, Infallible>((vec![back], ()))
        });
        assert!(matches!(back.await, Err(ChangeError::Failed(_))));
        disk = net.lose_power(&disk, id, life).await;
    }
    assert_purged(&disk, id);
}

/// One thread whose clock stops while it has work.
#[derive(Debug)]
struct PausedClock(tokio::time::Instant);

impl SimThreads for PausedClock {
    fn now(&self) -> Duration {
        self.0.elapsed()
    }

    fn flush_later(&self, _: Duration, flush: Box<dyn FnOnce() + Send>) {
        tokio::spawn(async move { flush() });
    }
}

#[tokio::test(start_paused = true)]
async fn the_only_voter_leads_at_once() {
    let (net, id) = (Net::default(), VoterId::from(1));
    let disk = SimDisk::new();
    found_on(&disk, id);
    let begun = tokio::time::Instant::now();
    let threads = Threads::Simulated(Arc::new(PausedClock(begun)));
    let env = LogEnv {
        flusher: Arc::new(Flusher::on(threads.clone(), 1)),
        threads,
        ..env(&disk)
    };
    let controller = net.start_on(env, id).await;
    assert!(controller.leads());
    let changed = controller.change(|image| allocation(image, 1)).await;
    assert!(changed.is_ok(), "{changed:?}");
    // Raft itself sleeps for a few milliseconds.
    let waited = begun.elapsed();
    assert!(waited < Duration::from_millis(10), "{waited:?}");
}

/// Concurrent changes are planned one after the other, each on the result of the earlier ones.
#[tokio::test(flavor = "multi_thread")]
async fn concurrent_changes_build_on_each_other_without_waiting_for_the_disk() {
    let (net, id) = (Net::default(), VoterId::from(1));
    let disk = SimDisk::new();
    found_on(&disk, id);
    let controller = net.start(&disk, id).await;
    net.allocate(0).await;
    let changes = (0..100).map(|_| {
        let controller = controller.clone();
        tokio::spawn(async move {
            let changed = controller.change(|image| {
                let next = image.next_producer_id() + 1;
                match next % 10 {
                    // The changes on which this refusal is based are committed before the answer.
                    0 if image.next_producer_id() == 99 => Err("full"),
                    _ => Ok((vec![MetadataRecord::ProducerIdsAllocated { next }], next)),
                }
            });
            let changed = changed.await;
            let seen = controller.image().next_producer_id();
            match changed {
                Ok(mine) => assert!(seen >= mine),
                Err(ChangeError::Refused("full")) => assert_eq!(seen, 99),
                Err(error) => panic!("{error}"),
            }
        })
    });
    for change in changes.collect::<Vec<_>>() {
        change.await.unwrap();
    }
    assert_eq!(controller.image().next_producer_id(), 99);
    let (touched, _) = controller.take_touched();
    assert!(touched.is_empty(), "these are about no topic: {touched:?}");
}

/// Checks that there is a snapshot, and that the entries before it were purged.
fn assert_purged(disk: &SimDisk, id: VoterId) {
    let (_log, states) = crate::open(&env(disk), Path::new(DIR), id, Start::First).unwrap();
    let last = states.state().last_applied;
    assert!(last.is_some_and(|last| last.index > 30));
    let log = Path::new(DIR).join("log");
    let voter = disk.content(&log.with_file_name("voter")).unwrap();
    let voter = String::from_utf8(voter).unwrap();
    assert!(!voter.contains(r#""purged":null"#), "{voter}");
}

/// Three voters with their disks. The first one leads, and all have the same entries.
struct ThreeVoters {
    net: Net,
    ids: [VoterId; 3],
    disks: [SimDisk; 3],
    controllers: Vec<Arc<Controller>>,
}

async fn three_voters() -> ThreeVoters {
    let net = Net::default();
    let ids = [1, 2, 3].map(VoterId::from);
    let disks = [(); 3].map(|()| SimDisk::new());
    found_on(&disks[0], ids[0]);
    let mut controllers = Vec::new();
    for (disk, id) in disks.iter().zip(ids) {
        controllers.push(net.start(disk, id).await);
    }
    net.allocate(1).await;
    let first = controllers[0].raft();
    for id in &ids[1..] {
        let node = BasicNode::new(id.to_string());
        first.add_learner(*id, node, true).await.unwrap();
    }
    let changed = first.change_membership(BTreeSet::from(ids), false).await;
    // A majority has committed the change. A voter without it could not win an election.
    let last = Some(changed.unwrap().log_id.index);
    for controller in &controllers {
        let wait = controller.raft().wait(Some(TEST_TIMEOUT));
        let applied = wait.applied_index_at_least(last, "the new membership");
        applied.await.unwrap();
    }
    ThreeVoters {
        net,
        ids,
        disks,
        controllers,
    }
}

pub(super) fn term(of: &Controller) -> u64 {
    of.raft().metrics().borrow_watched().current_term
}

/// Waits until `next` is the first free id in a controller's metadata.
async fn wait_for_next_id(controller: &Controller, next: i64) {
    let mut states = controller.watch();
    let caught_up = states.wait_for(|state| state.image.next_producer_id() == next);
    let caught_up = tokio::time::timeout(TEST_TIMEOUT, caught_up).await;
    drop(caught_up.expect("it catches up").unwrap());
}

/// Raft sends the same entries again after a timeout. With the time limit of a heartbeat they would never arrive.
#[tokio::test]
async fn a_large_change_passes_a_slow_network() {
    let ThreeVoters {
        net, controllers, ..
    } = three_voters().await;
    *net.byte_time.lock() = Some(Duration::from_micros(5));
    let records = (2..=3_000).map(|next| MetadataRecord::ProducerIdsAllocated { next });
    let change = controllers[0].change(|_| Ok::<_, Infallible>((records.collect(), ())));
    let changed = tokio::time::timeout(TEST_TIMEOUT, change).await;
    changed.expect("a majority gets the entry").unwrap();
    for controller in &controllers {
        wait_for_next_id(controller, 3_000).await;
    }
}

/// Longest wait for the result of an election. It is long enough for a busy machine to store two votes.
const ELECTION_WAIT: Duration = Duration::from_millis(250);

/// A candidate stores its vote before it reads answers. If it started another election before that, it would never win one.
#[tokio::test]
async fn a_lost_leader_causes_few_elections() {
    let ThreeVoters {
        net,
        ids,
        disks,
        controllers,
    } = three_voters().await;
    let before = term(&controllers[0]);
    net.lose_power(&disks[0], ids[0], 0).await;
    controllers[1].mark_leader_dead(ids[0]);
    controllers[2].mark_leader_dead(ids[0]);
    for _ in 0..50 {
        controllers[1].elect_successor(ids[0], ELECTION_WAIT).await;
    }
    net.allocate(2).await;
    let elections = term(&controllers[1]) - before;
    assert!(elections < 10, "{elections} elections");
}

/// Two candidates could depose each other, or take each other's votes, for seconds.
#[tokio::test]
async fn two_candidates_at_the_same_time_do_not_block_each_other() {
    for round in 0..30 {
        let ThreeVoters {
            net,
            ids,
            disks,
            controllers,
        } = three_voters().await;
        let before = term(&controllers[0]);
        net.lose_power(&disks[0], ids[0], 0).await;
        let elect = async |at: usize, rank: u32| {
            controllers[at].mark_leader_dead(ids[0]);
            // By then the other one may have received the vote request, have voted, or know the new leader.
            tokio::time::sleep(Duration::from_millis(round % 5 * 8) * rank).await;
            controllers[at]
                .elect_successor(ids[0], ELECTION_WAIT * (rank + 1))
                .await;
        };
        tokio::join!(elect(1, 0), elect(2, 1), net.allocate(2));
        let elections = controllers[1..].iter().map(|of| term(of) - before).max();
        assert!(
            elections < Some(6),
            "round {round}: {elections:?} elections"
        );
        for at in [1, 2] {
            net.lose_power(&disks[at], ids[at], 0).await;
        }
    }
}

/// Without a second election the cluster would have no leader until the next election timeout.
#[tokio::test]
async fn a_voter_that_rejected_before_it_noticed_the_loss_is_asked_again() {
    let ThreeVoters {
        net,
        ids,
        disks,
        controllers,
    } = three_voters().await;
    for controller in &controllers[1..] {
        controller.raft().runtime_config().elect(false);
    }
    let before = term(&controllers[1]);
    net.lose_power(&disks[0], ids[0], 0).await;
    controllers[1].mark_leader_dead(ids[0]);
    let noticing = async {
        while term(&controllers[1]) < before + 2 {
            tokio::task::yield_now().await;
        }
        controllers[2].mark_leader_dead(ids[0]);
        std::future::pending::<()>().await;
    };
    // On a busy machine the lease of the old leader ends first, and the first election succeeds.
    let electing = async {
        tokio::select! {
            biased;
            () = controllers[1].elect_successor(ids[0], ELECTION_WAIT) => {}
            () = noticing => {}
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, electing).await.unwrap();
    assert_eq!(controllers[1].leader(), Some(ids[1]));
}

/// A learner of the old quorum joins the new one, also when it has more entries than the survivor.
#[tokio::test]
async fn a_new_quorum_keeps_the_learners() {
    let ThreeVoters {
        net,
        ids,
        disks,
        controllers,
    } = three_voters().await;
    let (learner_disk, learner) = (SimDisk::new(), VoterId::from(4));
    let learning = net.start(&learner_disk, learner).await;
    controllers[0].add_member(learner, "4").await.unwrap();
    net.allocate(5).await;
    let left = net.lose_power(&disks[2], ids[2], 0).await;
    for next in 6..40 {
        net.allocate(next).await;
    }
    wait_for_next_id(&learning, 39).await;
    for at in [0, 1] {
        net.lose_power(&disks[at], ids[at], 0).await;
    }
    let dir = Path::new(DIR);
    let old = replay(&env(&left), dir, ids[2]).unwrap();
    let survivor = VoterId {
        directory: uuid::Uuid::from_u128(33),
        ..ids[2]
    };
    found_quorum(&env(&left), dir, survivor, "3", &old.image, Some(&old)).unwrap();
    let again = net.start(&left, survivor).await;
    net.allocate(30).await;
    wait_for_next_id(&learning, 30).await;
    let members: Vec<_> = again.members().into_iter().map(|(id, _)| id).collect();
    assert_eq!(members, [survivor, learner]);
}

#[tokio::test]
async fn three_voters_lose_nothing_while_each_in_turn_loses_its_power() {
    let ThreeVoters {
        net,
        ids,
        mut disks,
        mut controllers,
    } = three_voters().await;
    let mut next = 1;
    for round in 0..9 {
        let at = round % 3;
        // The power fails in the middle of the controller's writes.
        disks[at].set_fault(SimFault {
            power_fails_after: Some(round as u64 * 7),
            ..SimFault::default()
        });
        for _ in 0..5 {
            next += 1;
            net.allocate(next).await;
        }
        disks[at] = net.lose_power(&disks[at], ids[at], round as u64).await;
        // In every second round, more entries than the others keep in their logs.
        for _ in 0..[3, 30][round % 2] {
            next += 1;
            net.allocate(next).await;
        }
        controllers[at] = net.start(&disks[at], ids[at]).await;
        for controller in &controllers {
            wait_for_next_id(controller, next).await;
        }
    }
    for (at, id) in ids.into_iter().enumerate() {
        assert_purged(&net.lose_power(&disks[at], id, 0).await, id);
    }
}

/// Such a change was a registration: it left a restarted broker in its old leader epochs, because a dropped change had fenced it.
#[tokio::test]
async fn no_change_is_planned_on_one_that_raft_has_dropped() {
    /// Longer than the lease of a leader.
    const SILENCE: Duration = Duration::from_millis(1_300);
    let three = three_voters().await;
    let (leader, running) = (&three.controllers[0], &three.net.running);
    let all = running.lock().clone();
    running.lock().retain(|id, _| *id == three.ids[0]);
    let planned_on = Mutex::new(Vec::new());
    let allocate = |next| {
        let planned_on = &planned_on;
        leader.change(move |image| {
            planned_on.lock().push(image.next_producer_id());
            allocation(image, next)
        })
    };
    // The first change waits for a majority, and Raft drops the second one.
    for (next, wait) in [(2, SILENCE), (100, Duration::from_millis(50))] {
        drop(tokio::time::timeout(wait, allocate(next)).await);
    }
    let third = tokio::time::timeout(TEST_TIMEOUT, allocate(3));
    let (third, ()) = tokio::join!(biased; third, async { *running.lock() = all });
    drop(third.expect("it gets an answer"));
    assert!(!planned_on.lock().contains(&100), "{planned_on:?}");
}
