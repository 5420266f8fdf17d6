//! Random consumers of the new and of the classic protocol in one group: joins, heartbeats, lost
//! answers, slow revocations, departures, crashes, other topics, failed writes and restarts, under
//! thousands of seeds, against what must hold whatever happens:
//!
//! - no partition is with two members at once, as the members themselves see it;
//! - epochs never go back;
//! - the log gives the state that the coordinator has;
//! - without faults, a bounded number of heartbeats leads to a stable group in which every
//!   partition that a client reads belongs to a member.
#![allow(clippy::unwrap_used, reason = "a test may fail that way")]

use crate::common;

#[path = "consumer_seeds/checks.rs"]
mod checks;
#[path = "consumer_seeds/clients.rs"]
mod clients;

use std::collections::{BTreeMap, BTreeSet};

use common::consumer::{
    SETTINGS, Topics, join_heartbeat, owning_heartbeat, owning_subscription, plain_heartbeat,
};
use common::{GROUP, Shell, config, join, leaving};
use dlog_disk::{SplitMix, each_seed};
use dlog_groups::codec::{assigned_partitions, assignment_of};
use dlog_groups::{
    Assignment, ConsumerDescription, ConsumerHeartbeat, ConsumerSettings, GroupConfig, GroupError,
    GroupState, Heartbeat, JoinGroup, PersistError, Protocol, Reply, SyncGroup, Token,
    TopicIdPartition, WriteId,
};

use clients::{Client, ClientProtocol};

const SEEDS: u64 = 400;
const STEPS: usize = 250;
/// Rounds of heartbeats of all members, after which a group without faults is stable.
const ROUNDS: usize = 12;

struct Run {
    random: SplitMix,
    shell: Shell,
    config: GroupConfig,
    settings: ConsumerSettings,
    topics: Topics,
    clients: Vec<Client>,
    asked: BTreeMap<Token, usize>,
    names: u64,
    epochs: BTreeMap<String, i32>,
    /// The latest write that was reported to be in the log.
    durable: Option<WriteId>,
    /// The latest write that failed, until a later one is in the log.
    failed: Option<WriteId>,
    behaves: bool,
    stable_seen: u64,
    migrations: u64,
    was_consumer: bool,
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut random = SplitMix(seed);
        let config = config();
        let topics = Topics::of(&[("a", 4), ("b", 3), ("c", 2)]);
        let mut shell = Shell::new(config.clone());
        shell.auto_persist = false;
        shell.set_topics(&topics);
        let mixed = random.chance(50);
        let clients = (0..6).map(|i| {
            let speaks = match random.index(3) {
                0 if mixed => ClientProtocol::Eager,
                1 if mixed => ClientProtocol::Cooperative,
                _ => ClientProtocol::Consumer,
            };
            Client {
                speaks,
                instance: (i < 2).then(|| format!("instance-{i}")),
                member_id: String::new(),
                epoch: 0,
                topics: vec!["a".to_owned()],
                regex: None,
                owned: BTreeSet::new(),
                revoking: BTreeSet::new(),
                reports: false,
                runs: false,
                waits: None,
                must_sync: None,
                must_join: false,
            }
        });
        let clients = clients.collect();
        let interval_ms = [0, 1_000][random.index(2)];
        let settings = ConsumerSettings {
            assignment_interval_ms: interval_ms,
            ..SETTINGS
        };
        Self {
            random,
            shell,
            config,
            settings,
            topics,
            clients,
            asked: BTreeMap::new(),
            names: 0,
            epochs: BTreeMap::new(),
            durable: None,
            failed: None,
            behaves: false,
            stable_seen: 0,
            migrations: 0,
            was_consumer: false,
        }
    }

    fn act(&mut self) {
        let client = self.random.index(self.clients.len());
        match self.random.index(100) {
            0..50 => self.turn(client),
            50..55 => self.finish_revoking(client),
            55..58 => self.leave(client),
            58..60 => self.crash(client),
            60..63 => self.change_topics(),
            63..66 => self.change_wish(client),
            66..72 => {
                let most_ms = [50, 3_000, 50_000][self.random.index(3)];
                let ms = self.random.index(most_ms) as i64;
                self.shell.pass(ms);
            }
            72..73 if self.random.chance(40) => self.restart(),
            73..75 => self.everyone(),
            _ => self.end_write(),
        }
        self.hear();
        self.check();
    }

    fn everyone(&mut self) {
        for client in 0..self.clients.len() {
            self.turn(client);
            self.finish_revoking(client);
            self.end_all_writes();
            self.hear();
        }
    }

    fn change_topics(&mut self) {
        let name = ["a", "b", "c"][self.random.index(3)];
        match self.topics.info(name) {
            None => self.topics.create(name, 1 + self.random.index(4) as u32),
            Some(_) if self.random.chance(25) => self.topics.delete(name),
            Some(topic) => self.topics.grow(name, (topic.partitions + 1).min(8)),
        }
        self.shell.set_topics(&self.topics);
    }

    /// Writes are reported in any order, but the log has them in theirs: what comes before a write
    /// that is durable is durable, and what comes after one that failed has failed.
    fn end_write(&mut self) {
        let writes: Vec<WriteId> = self.shell.open_writes.keys().copied().collect();
        if writes.is_empty() {
            return;
        }
        let write = writes[self.random.index(writes.len())];
        let may_fail = self.durable.is_none_or(|durable| durable < write);
        if !may_fail || !self.random.chance(4) {
            self.durable = self.durable.max(Some(write));
            self.failed = self.failed.filter(|failed| *failed > write);
            self.shell.persist(write, Ok(()));
            return;
        }
        self.failed = writes.last().copied();
        for write in writes.into_iter().filter(|later| *later >= write) {
            self.shell.persist(write, Err(PersistError::Unavailable));
        }
    }

    fn end_all_writes(&mut self) {
        while let Some((&write, _)) = self.shell.open_writes.first_key_value() {
            self.failed = self.failed.filter(|failed| *failed > write);
            self.shell.persist(write, Ok(()));
        }
    }

    fn restart(&mut self) {
        while let Some((&write, _)) = self.shell.open_writes.first_key_value() {
            if self.durable.is_none_or(|durable| durable < write) {
                break;
            }
            self.shell.persist(write, Ok(()));
        }
        self.hear();
        self.shell
            .step(|coordinator, time, out| coordinator.resign(time, out));
        self.hear();
        assert!(
            self.asked.is_empty(),
            "a request stays open after resigning"
        );
        self.reload();
    }

    fn reload(&mut self) {
        let (last_token, uuid) = (self.shell.last_token, self.shell.uuid());
        let log = self.shell.log();
        self.shell = Shell::on_log(self.config.clone(), log, self.shell.now_ms);
        self.shell.auto_persist = false;
        self.shell.last_token = last_token;
        self.shell.skip_uuids_to(uuid);
        self.shell.set_topics(&self.topics);
        self.epochs.clear();
        self.durable = None;
        self.failed = None;
    }

    /// Without faults the group becomes stable.
    fn settle(&mut self) {
        self.behaves = true;
        self.end_all_writes();
        self.hear();
        // What crashed silently is out first.
        let runs: Vec<bool> = self.clients.iter().map(|client| client.runs).collect();
        for round in 0..ROUNDS + 12 {
            for _ in 0..4 {
                for client in 0..self.clients.len() {
                    self.turn(client);
                    self.finish_revoking(client);
                    self.end_all_writes();
                    self.hear();
                }
            }
            self.shell.pass(5_000);
            self.end_all_writes();
            self.hear();
            self.check();
            if round > 11 && self.rests() {
                return;
            }
        }
        panic!(
            "no rest: {runs:?} {:#?} {:#?}",
            self.shell.consumer_group(),
            self.clients
        );
    }
}

#[test]
fn random_consumers_never_share_a_partition_and_come_to_rest() {
    let (mut stable, mut migrations) = (0, 0);
    let ran_all = each_seed(0..SEEDS, |seed| {
        let mut run = Run::new(seed);
        for _ in 0..STEPS {
            run.act();
        }
        run.settle();
        stable += run.stable_seen;
        migrations += run.migrations;
    });
    println!("{stable} times stable, {migrations} migrations");
    assert!(
        !ran_all || (stable > 10 * SEEDS && migrations > SEEDS),
        "{stable} {migrations}"
    );
}
