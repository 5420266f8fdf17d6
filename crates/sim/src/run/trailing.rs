//! The phase of the feature `quorum`: a member of the ISR lacks committed records, and then something else happens.
//!
//! Random faults rarely meet that state, because a member that stops leaves the ISR within seconds. Creating it also checks that a
//! paused follower delays no commit.

use anyhow::{Result, bail};
use dlog_client::ConfigResource;
use dlog_metadata::commit_rules::{self, CommitRule};

use super::faulty_disk::LATE_START_MS;
use super::progress::{FOREVER_MS, Node, PARTITIONS, TRIPLE, demands};
use super::{LARGE_CLUSTER, World};
use crate::clients::single_attempt;
use crate::disks::Damage;
use crate::faults::{Cut, Fault};

/// The share of the runs with this phase, in percent. It replaces the later phases, whose topics it uses.
pub(super) const PERCENT: u64 = 40;

/// Number of times that a member trails.
const ROUNDS: usize = 3;

/// Longest pause of a follower, in ms. It is too short for a verdict.
const PAUSE_MS: u64 = 900;

/// The share of the pauses that end the follower's stream, in percent. In the others, its socket keeps the records that it misses.
const STREAM_END_PERCENT: u64 = 75;

/// Number of pauses of which one must see a commit. The clients write at random times.
const ATTEMPTS: usize = 10;

/// Longest time between two events of a round, in ms.
const MAX_GAP_MS: u64 = 300;

/// Time limit for the next commit of each client after a round, in ms.
const PROGRESS_BOUND_MS: u64 = 45_000;

/// The replicas of a partition in which one member lacks committed records.
struct Trailing {
    leader: Node,
    /// The follower that has the records.
    holder: Node,
    /// The paused follower.
    member: Node,
    /// The index of the partition.
    index: i32,
}

impl World {
    /// Makes `dlog.commit` the default of the cluster.
    pub(super) fn set_commit_default(&mut self, value: &'static str) -> Result<()> {
        self.change_setting(ConfigResource::Brokers, "dlog.commit", Some(value))
    }

    /// See the module's documentation.
    pub(super) fn outlast_trailing_members(&mut self) -> Result<()> {
        if self.nodes().len() == LARGE_CLUSTER {
            self.outlast_diverged_member()?;
        }
        let load = self.begin_pulses(3..=3, &[])?;
        for _ in 0..ROUNDS {
            self.set_commit_default("quorum")?;
            let trailing = self.let_member_trail()?;
            self.disturb(&trailing)?;
            self.cure()?;
            self.expect_progress(&demands(&load.pulses(), PROGRESS_BOUND_MS), 0)?;
        }
        load.end();
        self.check_pulses(&load)
    }

    /// Pauses a follower until records are committed without it.
    fn let_member_trail(&mut self) -> Result<Trailing> {
        for _ in 0..ATTEMPTS {
            self.heal()?;
            let index = self.random.below(PARTITIONS as u64) as i32;
            let (image, mut replicas) = (self.image()?, self.replicas_of(TRIPLE, index)?);
            let Some(topic) = image.topic(TRIPLE) else {
                continue;
            };
            let (key, leader) = ((topic.id, index), topic.partitions[index as usize].leader);
            let first = self.random.index(replicas.len());
            replicas.rotate_left(first);
            replicas.sort_by_key(|it| Some(it.id) != leader);
            let [leader, holder, member] = replicas[..] else {
                continue;
            };
            let client = self.connect_to(leader, TRIPLE)?;
            let server = self.machines[leader.at].server();
            let Some(replica) = server.and_then(|it| it.partitions.by_key(key)) else {
                continue;
            };
            self.impose(Fault::Pause(FOREVER_MS), member);
            let until_ms = self.now_ms() + PAUSE_MS;
            if self.random.chance(STREAM_END_PERCENT) {
                let ending =
                    single_attempt::end_streams(self.shared.clone(), client, TRIPLE, index);
                self.call("ending a stream", ending)?;
            }
            let end = replica.online_log()?.log_end_offset();
            while self.now_ms() < until_ms {
                self.step()?;
                if self.watch.committed_end(key) > end
                    && commit_rules::of(&*self.image()?, key) == CommitRule::Quorum
                {
                    return Ok(Trailing {
                        leader,
                        holder,
                        member,
                        index,
                    });
                }
            }
            self.cure()?;
        }
        bail!("a paused follower delays the commits of a quorum")
    }

    /// Injects one of the events that must not lose the records which the member lacks.
    fn disturb(&mut self, trailing: &Trailing) -> Result<()> {
        let &Trailing {
            leader,
            holder,
            member,
            index,
        } = trailing;
        match self.random.below(9) {
            0 => self.impose(Fault::PowerLoss(FOREVER_MS), leader),
            1 => self.impose(Fault::Restart(FOREVER_MS), leader),
            2 => self.impose(Fault::Restart(FOREVER_MS), holder),
            3 => self.kill(&[leader, holder]),
            4 => {
                self.impose(Fault::Cut(Cut::Nodes, FOREVER_MS), leader);
                self.wait_briefly()?;
                self.impose(Fault::PowerLoss(FOREVER_MS), holder);
            }
            5 => {
                let shared = self.shared.clone();
                let switching = self.begin("the switch", async move {
                    let topic = ConfigResource::Brokers;
                    shared
                        .change_setting(topic, "dlog.commit", Some("all"))
                        .await;
                });
                self.wait_briefly()?;
                self.kill(&[leader]);
                self.end_fault_of(member)?;
                self.wait_briefly()?;
                self.cure()?;
                return self.finish(&[switching], "switching to all");
            }
            6 => {
                let lost = [leader, holder][self.random.index(2)];
                self.replace_disk(lost.at)?;
            }
            7 => {
                // A member that only resumes could still receive the records from its socket.
                self.end_fault_of(member)?;
                self.kill(&[leader, holder, member]);
                let newest = self.segments_of(holder, TRIPLE, index)?.pop();
                self.damage(holder, Damage::TruncatedAtBatch, newest.as_slice())?;
                self.start_all_except(&[holder, member], leader)?;
                self.wait(LATE_START_MS)?;
            }
            _ => self.kill(&[holder]),
        }
        self.wait_briefly()?;
        self.end_fault_of(member)?;
        let down_ms = self.random.below(10 * MAX_GAP_MS);
        self.wait(down_ms)
    }

    fn wait_briefly(&mut self) -> Result<()> {
        let gap_ms = self.random.below(MAX_GAP_MS);
        self.wait(gap_ms)
    }

    /// Gives a machine an empty disk, and starts its server.
    pub(super) fn replace_disk(&mut self, at: usize) -> Result<()> {
        self.shared.ledger.lock().note_other_disk(false);
        self.faults
            .record(self.now_ms(), Fault::EmptyDisk, Some(at + 1));
        self.machines[at].replace_disk();
        self.machines[at].boot()
    }
}
