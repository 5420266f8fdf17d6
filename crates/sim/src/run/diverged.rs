//! An ISR member with a long log that was never committed votes in an election. The records of a later leader must win.
//!
//! This needs five replicas, because a member that is down leaves the ISR at once. Here the member is only paused. It misses one
//! election, and the next one depends on its vote.

use anyhow::{Context as _, Result, ensure};
use dlog_client::Client;
use dlog_metadata::commit_rules::{self, CommitRule};

use super::progress::{FOLLOW_BOUND_MS, FOREVER_MS, Node};
use super::{DIVERGED, LARGE_CLUSTER, World};
use crate::clients::{single_attempt, tiered};
use crate::faults::{Cut, Fault};
use crate::watch::PartitionKey;

/// Number of records that all replicas have at the start.
const COMMON_RECORDS: i64 = 3;

/// Number of records that only the first leader and the member have.
const UNCOMMITTED_RECORDS: usize = 20;

/// Time limit of each step, in ms. The phase continues after it, because an election can take longer if the controller has failed.
const STEP_MS: u64 = 3_000;

/// Time in which a deletion or a flush reaches all running replicas, in ms.
const SETTLE_MS: u64 = 100;

/// Least time for which a metadata response waits for an election, in ms.
const MIN_METADATA_WAIT_MS: u64 = 900;

impl World {
    /// See the module's documentation.
    pub(super) fn outlast_diverged_member(&mut self) -> Result<()> {
        let key = self.create_quorum_topic()?;
        let leader = self.leader_of(key).context("no leader")?;
        let mut others = self.nodes();
        others.retain(|it| it.id != leader.id);
        others.sort_by_key(|it| self.is_controller(*it));
        let member = others.remove(0);
        let controller = others.iter().copied().find(|it| self.is_controller(*it));

        let client = self.connect_to(leader, DIVERGED)?;
        let observer = controller.map(|it| self.connect_to(it, DIVERGED));
        let observer = observer.transpose()?;
        for node in &others {
            self.impose(Fault::Cut(Cut::Link(leader.at + 1), FOREVER_MS), *node);
        }
        // The first record goes to the waiting fetches of the other followers. They receive it when their links work again.
        let before = self.durable_end(member, key);
        let first = single_attempt::end_streams(self.shared.clone(), client.clone(), DIVERGED, 0);
        self.begin("a producer", first);
        self.step_until(|world| world.durable_end(member, key) > before)?;
        let before = self.durable_end(member, key);
        self.append_once(&client, UNCOMMITTED_RECORDS);
        self.step_until(|world| world.durable_end(member, key) > before)?;
        self.impose(Fault::Pause(FOREVER_MS), member);
        self.kill(&[leader]);
        for node in &others {
            self.end_fault_of(*node)?;
        }

        if let Some(client) = observer {
            self.expect_metadata_to_await_election(client, key)?;
        }
        self.step_until(|world| world.leader_of(key).is_some())?;
        if let Some(successor) = self.leader_of(key) {
            ensure!(
                self.image()?.is_active(member.id)
                    || controller.is_none_or(|it| !self.is_controller(it)),
                "an election has waited for a paused member, although a majority has voted"
            );
            self.commit_and_stop(successor, key)?;
        }
        self.end_fault_of(member)?;
        self.step_until(|world| world.leader_of(key).is_some())?;
        self.wait(SETTLE_MS)?;
        self.cure()?;
        self.heal()?;
        self.wait_for_equal_replicas(FOLLOW_BOUND_MS, "replication")
    }

    /// Creates the topic with a replica on each node, and writes the common records.
    fn create_quorum_topic(&mut self) -> Result<PartitionKey> {
        self.set_commit_default("quorum")?;
        let config = self.shared.config.clone();
        let owner = self.shared.fork(config, LARGE_CLUSTER as i16);
        self.call("creating a topic", async move {
            owner.create_topic(DIVERGED, 1, &[]).await;
        })?;
        let writing = tiered::write(self.shared.clone(), DIVERGED, 0..COMMON_RECORDS);
        self.call("writing", writing)??;
        let key = (self.image()?.topic(DIVERGED).context("no topic")?.id, 0);
        self.wait_for("the switch to quorum", |world| {
            let rule = commit_rules::of(&*world.image()?, key);
            Ok((rule != CommitRule::Quorum).then(|| format!("the rule is {rule:?}")))
        })?;
        self.heal()?;
        Ok(key)
    }

    /// A client that is told of no leader backs off for longer than the election takes. The response must therefore wait.
    fn expect_metadata_to_await_election(
        &mut self,
        client: Client,
        key: PartitionKey,
    ) -> Result<()> {
        self.step_until(|world| world.leader_in_metadata(key).is_none())?;
        let begun_ms = self.now_ms();
        let request = async move { client.refresh(DIVERGED, false).await };
        let topic = self.call("requesting metadata", request)?;
        ensure!(
            topic.is_ok_and(|it| it.partitions[0].leader >= 0)
                || self.now_ms() - begun_ms >= MIN_METADATA_WAIT_MS,
            "a metadata response does not wait for the election of a quorum"
        );
        Ok(())
    }

    /// Commits one record and kills its leader. In half of the runs, a client first tries to delete all records.
    fn commit_and_stop(&mut self, leader: Node, key: PartitionKey) -> Result<()> {
        let client = self.connect_to(leader, DIVERGED)?;
        let before = self.watch.committed_end(key);
        self.append_once(&client, 1);
        self.step_until(|world| world.watch.committed_end(key) > before)?;
        if self.random.chance(50) {
            let (shared, end) = (self.shared.clone(), self.watch.committed_end(key));
            let deleting = single_attempt::delete_before(shared, client, DIVERGED, end);
            self.begin("a deletion", deleting);
            self.wait(SETTLE_MS)?;
        }
        self.kill(&[leader]);
        Ok(())
    }

    fn append_once(&self, client: &Client, count: usize) {
        let shared = self.shared.clone();
        let appending = single_attempt::append(shared, client.clone(), DIVERGED, count);
        self.begin("a producer", appending);
    }

    fn leader_in_metadata(&self, (topic, index): PartitionKey) -> Option<i32> {
        self.watch
            .newest()?
            .topic_by_id(topic)?
            .partition(index)?
            .leader
    }

    /// The running node that leads in the newest metadata, once it knows that.
    fn leader_of(&self, key: PartitionKey) -> Option<Node> {
        let leader = self.leader_in_metadata(key)?;
        let node = self.nodes().into_iter().find(|it| it.id == leader)?;
        let replica = self.machines[node.at].server()?.partitions.by_key(key)?;
        replica.leads().then_some(node)
    }

    fn durable_end(&self, node: Node, key: PartitionKey) -> Option<i64> {
        let replica = self.machines[node.at].server()?.partitions.by_key(key)?;
        Some(replica.log().ok()?.durable_end())
    }

    /// Advances the time until the condition holds, for at most [`STEP_MS`].
    fn step_until(&mut self, holds: impl Fn(&Self) -> bool) -> Result<()> {
        for _ in 0..STEP_MS {
            if holds(self) {
                break;
            }
            self.step()?;
        }
        Ok(())
    }
}
