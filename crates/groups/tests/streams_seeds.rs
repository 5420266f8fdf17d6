//! Random members of a streams group: lost answers, slow revocations, crashes, missing topics, failed writes and restarts.
//!
//! - No task is active on two members, and no process runs a task twice, as the members themselves see it.
//! - The log gives the state that the coordinator has, also after compaction.
//! - Without faults the group becomes stable, with all tasks and their standby replicas.

use std::collections::{BTreeMap, BTreeSet};

use dlog_disk::{SplitMix, each_seed};
use dlog_groups::{GroupError, PersistError, Reply, StreamsSettings, Token};
use dlog_protocol::newer::streams::HeartbeatRequest;

use crate::common::consumer::Topics;
use crate::common::streams::{SETTINGS, TaskSet, joining, plain, running, set_of, topics};
use crate::common::{Shell, config};

const PARTITIONS: u32 = 5;

#[derive(Default)]
struct Client {
    id: String,
    epoch: i32,
    /// The active and standby tasks that it runs.
    running: (TaskSet, TaskSet),
    /// An assignment that it has not applied yet.
    assigned: Option<(TaskSet, TaskSet)>,
    asked: Option<Token>,
}

struct Run {
    random: SplitMix,
    shell: Shell,
    settings: StreamsSettings,
    topics: Topics,
    /// Two neighbours are one process.
    clients: Vec<Client>,
    names: u32,
}

impl Run {
    fn send(&mut self, at: usize) {
        let client = &mut self.clients[at];
        if client.id.is_empty() {
            self.names += 1;
            client.id = format!("m{}", self.names);
        }
        let request = match client.epoch {
            _ if client.asked.is_some() => return,
            0 => joining(&client.id, &(at / 2).to_string()),
            epoch => running(&client.id, epoch, &client.running.0, &client.running.1),
        };
        let request = HeartbeatRequest {
            instance_id: (at == 0).then(|| "static".into()),
            ..request
        };
        client.asked = Some(self.shell.send_streams_heartbeat(request, self.settings));
    }

    fn leave(&mut self, at: usize) {
        let client = std::mem::take(&mut self.clients[at]);
        let request = match at {
            0 => HeartbeatRequest {
                instance_id: Some("static".into()),
                ..plain(&client.id, -2)
            },
            _ => plain(&client.id, -1),
        };
        self.shell.send_streams_heartbeat(request, self.settings);
    }

    fn receive(&mut self, lost_percent: u64) {
        for (token, reply) in self.shell.take_replies() {
            let Some(client) = self.clients.iter_mut().find(|it| it.asked == Some(token)) else {
                continue;
            };
            client.asked = None;
            match reply {
                _ if self.random.chance(lost_percent) => {}
                Reply::StreamsHeartbeat(Ok(answer)) => {
                    let response = answer.response;
                    assert!(response.member_epoch >= client.epoch.max(1));
                    client.epoch = response.member_epoch;
                    if let Some(active) = &response.active_tasks {
                        let (active, standby) =
                            (set_of(active), set_of(&response.standby_tasks.unwrap()));
                        // It takes new tasks at once, and revokes later.
                        client.running.0.extend(active.clone());
                        client.running.1.extend(standby.clone());
                        client
                            .running
                            .1
                            .retain(|task| !client.running.0.contains(task));
                        client.assigned = Some((active, standby));
                    }
                }
                Reply::StreamsHeartbeat(Err(refused)) => match refused.error {
                    GroupError::CoordinatorNotAvailable
                    | GroupError::NotCoordinator
                    | GroupError::UnreleasedInstanceId => {}
                    GroupError::UnknownMemberId
                    | GroupError::FencedMemberEpoch
                    | GroupError::GroupIdNotFound
                    | GroupError::FencedInstanceId => {
                        *client = Client {
                            id: client.id.clone(),
                            ..Client::default()
                        };
                    }
                    _ => panic!("{refused:?}"),
                },
                other => panic!("{other:?}"),
            }
        }
    }

    fn apply(&mut self, at: usize) {
        let client = &mut self.clients[at];
        if let Some(assigned) = client.assigned.take() {
            client.running = assigned;
        }
    }

    /// Ends all open writes. If one fails, all later ones do.
    fn persist(&mut self, result: Result<(), PersistError>) {
        while let Some(&write) = self.shell.open_writes.keys().next() {
            self.shell.persist(write, result);
        }
    }

    fn restart(&mut self) {
        let mut log = self.shell.log();
        if self.random.chance(50) {
            let newest: BTreeMap<_, _> = log
                .iter()
                .enumerate()
                .map(|(at, it)| (it.key.clone(), at))
                .collect();
            let kept = log
                .into_iter()
                .enumerate()
                .filter(|(at, it)| newest[&it.key] == *at && it.value.is_some());
            log = kept.map(|(_, it)| it).collect();
        }
        self.shell = Shell::on_log(config(), log, self.shell.now_ms);
        self.shell.auto_persist = false;
        self.shell.set_topics(&self.topics);
        self.clients.iter_mut().for_each(|it| it.asked = None);
    }

    /// A member that the group has removed has lost its tasks.
    fn pass(&mut self, ms: i64) {
        self.shell.pass(ms);
        let members = self
            .shell
            .streams_group()
            .map(|it| it.members)
            .unwrap_or_default();
        for client in &mut self.clients {
            if !members.iter().any(|it| it.member_id == client.id) {
                *client = Client::default();
            }
        }
    }

    fn step(&mut self) {
        let at = self.random.index(self.clients.len());
        match self.random.index(100) {
            0..40 => self.send(at),
            40..58 => self.apply(at),
            58..82 => self.persist(Ok(())),
            82..85 => self.persist(Err(PersistError::Unavailable)),
            85..88 => self.leave(at),
            88..90 => self.clients[at] = Client::default(),
            90..92 => self.restart(),
            92 => self.settings.standby_replicas = self.random.index(3) as u32,
            93 => self.set_changelog(self.topics.info("counts").is_none()),
            _ => {
                let ms = self.random.index(12_000);
                self.pass(ms as i64);
            }
        }
        self.receive(10);
    }

    fn set_changelog(&mut self, exists: bool) {
        self.topics.delete("counts");
        if exists {
            self.topics.create("counts", PARTITIONS);
        }
        self.shell.set_topics(&self.topics);
    }

    /// Returns the numbers of active and standby tasks.
    fn check_tasks(&self) -> (usize, usize) {
        let (mut active, mut copies) = (BTreeSet::new(), BTreeSet::new());
        for (at, client) in self.clients.iter().enumerate() {
            for task in &client.running.0 {
                assert!(active.insert(task), "{task:?} is active twice");
            }
            for task in client.running.0.union(&client.running.1) {
                assert!(
                    copies.insert((at / 2, task)),
                    "a process runs {task:?} twice"
                );
            }
        }
        (active.len(), copies.len() - active.len())
    }

    fn settle(&mut self) {
        for _ in 0..25 {
            for at in 0..self.clients.len() {
                self.send(at);
                self.persist(Ok(()));
                self.receive(0);
                self.apply(at);
                self.check_tasks();
            }
            self.pass(5_000);
        }
    }
}

#[test]
fn members_share_tasks_through_all_faults() {
    each_seed(0..150, |seed| {
        let mut run = Run {
            random: SplitMix(seed),
            shell: Shell::new(config()),
            settings: StreamsSettings {
                assignment_interval_ms: [0, 1_000][seed as usize % 2],
                initial_rebalance_delay_ms: [0, 0, 3_000][seed as usize % 3],
                ..SETTINGS
            },
            topics: topics(PARTITIONS),
            clients: (0..6).map(|_| Client::default()).collect(),
            names: 0,
        };
        run.restart();
        for _ in 0..400 {
            run.step();
            run.check_tasks();
        }
        run.set_changelog(true);
        run.settle();
        let tasks = PARTITIONS as usize;
        assert_eq!(
            run.check_tasks(),
            (2 * tasks, tasks * run.settings.standby_replicas as usize)
        );
        let before = run.shell.streams_group().unwrap();
        assert_eq!(before.state, "Stable");
        run.restart();
        run.settle();
        assert_eq!(run.shell.streams_group().unwrap(), before);
    });
}
