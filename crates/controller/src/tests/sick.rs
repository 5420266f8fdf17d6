//! Three voters with slow disks, closed ports and resignations, in simulated time.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dlog_env::Random;
use dlog_metadata::verdicts::set_demoted;
use dlog_storage::disk::SimDisk;
use dlog_storage::{Flusher, LogEnv, SimThreads, Threads};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::cluster::{allocation, found_on, term};
use super::{DIR, env};
use crate::{ChangeError, Controller, Settings, Start, Transport, VoterId};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const FROZEN: Duration = Duration::from_secs(3_600);

/// The clock of a node, and the speed of its disk.
#[derive(Debug)]
struct Machine {
    started: Instant,
    sync_time: Mutex<Duration>,
}

impl SimThreads for Machine {
    fn now(&self) -> Duration {
        self.started.elapsed()
    }

    fn flush_later(&self, _: Duration, flush: Box<dyn FnOnce() + Send>) {
        let step = *self.sync_time.lock() / 2;
        tokio::spawn(async move {
            sleep(step).await;
            flush();
        });
    }
}

/// The reachable controllers. Requests to others time out.
#[derive(Default)]
struct Ports(Mutex<BTreeMap<VoterId, Arc<Controller>>>);

impl Transport for Ports {
    fn call(
        &self,
        to: VoterId,
        _: String,
        request: Bytes,
        time_limit: Duration,
    ) -> BoxFuture<'static, io::Result<Bytes>> {
        let peer = self.0.lock().get(&to).cloned();
        let answer = async move {
            sleep(MS).await;
            match peer {
                Some(peer) => Bytes::from(peer.serve(&request).await),
                None => std::future::pending().await,
            }
        };
        Box::pin(async move { timeout(time_limit, answer).await.map_err(io::Error::from) })
    }
}

#[derive(Default)]
struct Quorum {
    ports: Arc<Ports>,
    machines: Vec<Arc<Machine>>,
    nodes: Vec<Arc<Controller>>,
}

impl Quorum {
    /// Starts three voters. The first one leads.
    async fn start() -> Self {
        let mut quorum = Self::default();
        for number in 1..=3 {
            quorum.add(number).await;
        }
        let voters: BTreeSet<_> = quorum.nodes.iter().map(|node| node.voter()).collect();
        quorum.nodes[0].change_voters(voters).await.unwrap();
        sleep(SECOND).await;
        quorum
    }

    async fn add(&mut self, number: u64) {
        let (disk, voter) = (SimDisk::new(), VoterId::from(number));
        if self.nodes.is_empty() {
            found_on(&disk, voter);
        }
        let machine = Arc::new(Machine {
            started: Instant::now(),
            sync_time: Mutex::new(2 * MS),
        });
        let threads = Threads::Simulated(machine.clone());
        let node = Controller::start(Settings {
            env: LogEnv {
                flusher: Arc::new(Flusher::on(threads.clone(), 1)),
                threads,
                ..env(&disk)
            },
            dir: DIR.into(),
            voter,
            start: Start::First,
            transport: self.ports.clone(),
            random: Random::seeded(number),
            entries_per_snapshot: 1_000,
        });
        let node = Arc::new(node.await.unwrap());
        self.ports.0.lock().insert(voter, node.clone());
        if let Some(leader) = self.nodes.first() {
            leader.add_member(voter, "").await.unwrap();
        }
        self.machines.push(machine);
        self.nodes.push(node);
    }

    fn set_sync_time(&self, at: usize, time: Duration) {
        *self.machines[at].sync_time.lock() = time;
    }

    fn close_port(&self, at: usize) {
        self.ports.0.lock().remove(&self.nodes[at].voter());
    }

    async fn kill(&self, at: usize) {
        self.close_port(at);
        self.nodes[at].raft().shutdown().await.unwrap();
    }

    /// Has the others replace the first voter, each in its turn.
    fn start_elections(&self) {
        let old = self.nodes[0].voter();
        for (rank, node) in (0_u32..).zip(&self.nodes[1..]) {
            let node = node.clone();
            tokio::spawn(async move {
                sleep(MS * 40 * rank).await;
                node.elect_successor(old, MS * 100 * (rank + 1)).await;
            });
        }
    }

    async fn leader_within(&self, limit: Duration) -> &Controller {
        until(limit, || self.nodes.iter().any(|node| node.leads())).await;
        self.nodes.iter().find(|node| node.leads()).unwrap()
    }
}

async fn until(limit: Duration, is_met: impl Fn() -> bool) {
    let deadline = Instant::now() + limit;
    while !is_met() {
        assert!(Instant::now() < deadline, "not met within {limit:?}");
        sleep(10 * MS).await;
    }
}

async fn allocate(leader: &Controller, next: i64) -> Result<(), ChangeError<Infallible>> {
    let change = leader.change(|image| allocation(image, next));
    timeout(10 * SECOND, change).await.expect("it is answered")
}

/// Commits changes that overlap, and checks meanwhile that the leader keeps its role and confirms reads.
async fn assert_steady(leader: &Controller) {
    let before = term(leader);
    let changes = (1..=8_u32).map(|next| async move {
        sleep(MS * 500 * next).await;
        allocate(leader, next.into()).await.unwrap();
    });
    let reads = async {
        for _ in 0..20 {
            sleep(300 * MS).await;
            assert!(leader.leads());
            timeout(SECOND, leader.read_index()).await.unwrap().unwrap();
        }
    };
    tokio::join!(futures_util::future::join_all(changes), reads);
    assert_eq!(term(leader), before);
}

#[tokio::test(start_paused = true)]
async fn a_slow_and_a_healthy_voter_replace_a_dead_leader() {
    for sync_time in [100 * MS, 2 * SECOND] {
        for (slow, is_noticed) in [(1, true), (2, true), (1, false), (2, false)] {
            println!("voter {slow} syncs in {sync_time:?}; end noticed: {is_noticed}");
            let quorum = Quorum::start().await;
            quorum.set_sync_time(slow, sync_time);
            quorum.kill(0).await;
            if is_noticed {
                for node in &quorum.nodes[1..] {
                    node.mark_leader_dead(quorum.nodes[0].voter());
                }
                quorum.start_elections();
            }
            assert_steady(quorum.leader_within(5 * SECOND + 12 * sync_time).await).await;
            quorum.kill(1).await;
            quorum.kill(2).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_keeps_its_role_with_a_slow_and_a_dead_follower() {
    let quorum = Quorum::start().await;
    quorum.set_sync_time(1, 2 * SECOND);
    quorum.kill(2).await;
    assert_steady(&quorum.nodes[0]).await;
}

#[tokio::test(start_paused = true)]
async fn a_slow_follower_applies_changes_and_a_frozen_one_falls_silent() {
    let quorum = Quorum::start().await;
    let (leader, follower) = (&quorum.nodes[0], &quorum.nodes[1]);
    quorum.set_sync_time(1, 2 * SECOND);
    assert_steady(leader).await;
    until(3 * SECOND, || follower.image().next_producer_id() == 8).await;
    let is_silent = || leader.answered()[&follower.voter()] > SECOND;
    assert!(!is_silent());
    quorum.set_sync_time(1, FROZEN);
    allocate(leader, 9).await.unwrap();
    until(15 * SECOND, is_silent).await;
}

#[tokio::test(start_paused = true)]
async fn a_frozen_or_unreachable_leader_that_stands_aside_is_replaced() {
    for is_frozen in [true, false] {
        let quorum = Quorum::start().await;
        let old = &quorum.nodes[0];
        if is_frozen {
            quorum.set_sync_time(0, FROZEN);
        } else {
            quorum.close_port(0);
        }
        let (pending, ()) = tokio::join!(biased; allocate(old, 1), async { old.stand_aside(true) });
        assert!(matches!(pending, Err(ChangeError::Unknown)));
        for node in &quorum.nodes[1..] {
            node.note_resignation(old.voter(), old.resigned_term().unwrap());
            assert_eq!(node.until_leader_resigns().await, old.voter());
        }
        quorum.start_elections();
        let new = quorum.leader_within(200 * MS).await;
        allocate(new, 2).await.unwrap();
        assert_ne!(old.leader(), Some(old.voter()));
        assert!(old.read_index().await.is_err());
        let refused = allocate(old, 3).await;
        assert!(matches!(refused, Err(ChangeError::NotLeader(_))));
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_without_a_successor_resumes_its_term() {
    let quorum = Quorum::start().await;
    let (leader, follower) = (&quorum.nodes[0], &quorum.nodes[1]);
    leader.stand_aside(true);
    follower.note_resignation(leader.voter(), term(leader));
    sleep(SECOND).await;
    assert!(follower.time_since_contact(leader.voter()) > Some(900 * MS));
    leader.stand_aside(false);
    assert!(!leader.leads(), "a successor may exist");
    until(SECOND, || leader.leads()).await;
    assert_steady(leader).await;
    assert_eq!(follower.lost_leader(), None);
    follower.note_resignation(leader.voter(), term(leader) - 1);
    assert_eq!(follower.lost_leader(), None);
}

#[tokio::test(start_paused = true)]
async fn a_resigned_leader_with_an_unsent_entry_does_not_block_elections_forever() {
    for is_reachable in [true, false] {
        let quorum = Quorum::start().await;
        let old = &quorum.nodes[0];
        quorum.kill(2).await;
        if !is_reachable {
            quorum.close_port(0);
        }
        let (pending, ()) = tokio::join!(biased; allocate(old, 1), async { old.stand_aside(true) });
        assert!(matches!(pending, Err(ChangeError::Unknown)));
        quorum.start_elections();
        let leads_again = || {
            old.stand_aside(true);
            old.leads()
        };
        until(15 * SECOND, leads_again).await;
        allocate(old, 2).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn voters_that_stand_aside_lead_only_as_a_last_resort() {
    let quorum = Quorum::start().await;
    for node in &quorum.nodes[1..] {
        node.stand_aside(true);
    }
    quorum.kill(0).await;
    quorum.start_elections();
    let began = Instant::now();
    let leader = quorum.leader_within(15 * SECOND).await;
    assert!(began.elapsed() >= 5 * SECOND);
    leader.stand_aside(true);
    assert!(leader.leads());
    sleep(10 * SECOND).await;
    leader.stand_aside(true);
    assert!(!leader.leads());
}

#[tokio::test(start_paused = true)]
async fn a_leader_hands_over_to_a_voter_that_answers_and_is_not_demoted() {
    for is_dead in [true, false] {
        let quorum = Quorum::start().await;
        let leader = &quorum.nodes[0];
        if is_dead {
            quorum.kill(1).await;
        } else {
            let demoted = leader.change(|_| Ok::<_, Infallible>((vec![set_demoted(2, true)], ())));
            demoted.await.unwrap();
        }
        sleep(SECOND).await;
        leader.resign().await;
        until(200 * MS, || quorum.nodes[2].leads()).await;
    }
}
