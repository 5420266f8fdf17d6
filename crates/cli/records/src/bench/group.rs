//! `dlog bench group`: measures how long a group of many members needs for a rebalance.
//!
//! Members join, send heartbeats at a short interval and follow the protocol, but read no records, so that only the coordinator
//! is measured. A rebalance begins when one member leaves and another joins in its place. It ends when all members know of it and
//! every partition has exactly one owner again. Before the next one, each member sends a heartbeat, as in a stable group, and
//! then a different part of the heartbeat interval passes each time.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use clap::{Args, ValueEnum};
use dlog_cli_common::connection::{self, RemoteArgs, now_ms};
use dlog_client::{Client, Connection, CoordinatorKind};
use hdrhistogram::Histogram;
use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

use super::group_member::{ClassicMember, ConsumerMember, GroupAndTopic};
use super::report::{Latency, histogram, record, watched};

#[derive(Args, Clone, Debug)]
pub(super) struct GroupArgs {
    /// Topic that the members subscribe to; created if it is missing and the broker creates topics automatically.
    topic: String,
    /// Protocol of the members.
    #[arg(long, value_enum, default_value_t = Protocol::Consumer)]
    protocol: Protocol,
    /// Members of a group.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(2..=10_000))]
    members: u32,
    /// Number of groups, created one after the other.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    groups: u32,
    /// Rebalances of the first group that are timed.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(..=10_000))]
    rounds: u32,
    /// Heartbeat interval of a member, in ms.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u64).range(1..=60_000))]
    heartbeat_ms: u64,
    /// Session timeout of classic members, in ms; the broker has bounds for it.
    #[arg(long, default_value_t = 45_000, value_parser = clap::value_parser!(i32).range(1000..))]
    session_ms: i32,
    /// Number of connections that members share with the consumer protocol on a single broker; by default one per
    /// member. Classic members always have their own connections, because JoinGroup blocks.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    connections: Option<u32>,
    /// Print the report, then keep all groups until standard input ends.
    #[arg(long)]
    hold: bool,
}

/// Which protocol members speak.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(super) enum Protocol {
    /// JoinGroup and SyncGroup: the leader assigns.
    Classic,
    /// ConsumerGroupHeartbeat (KIP-848): the coordinator assigns.
    Consumer,
}

/// Results of a run.
#[derive(Debug, Serialize)]
struct GroupReport {
    bench: &'static str,
    protocol: Protocol,
    groups: u32,
    members: u32,
    partitions: usize,
    /// From the first join until the first group was complete.
    assembly_ms: f64,
    /// Rebalances that were timed.
    rebalances: u64,
    rebalance_us: Option<Latency>,
    /// The part of that after the last classic member has joined: the work of the coordinator and the members, without the wait
    /// for heartbeats.
    after_last_join_us: Option<Latency>,
}

/// The states that the members of a group report.
#[derive(Default)]
pub(super) struct MemberStates {
    views: Mutex<BTreeMap<u64, MemberState>>,
    changed: Notify,
    /// When a classic member last asked to join.
    joined: Mutex<Option<Instant>>,
    /// Members that have sent a heartbeat since the last rebalance.
    with_heartbeat: Mutex<BTreeSet<u64>>,
}

/// The state of one member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct MemberState {
    /// Generation, or member epoch.
    pub epoch: i32,
    /// Partitions that it owns.
    pub partitions: Vec<i32>,
}

impl MemberStates {
    /// Adds a member that is about to join.
    fn expect(&self, member: u64) {
        self.views.lock().insert(member, MemberState::default());
    }

    /// Updates the state of a member. Ignored if the member was removed, because it may still get
    /// an answer while it leaves.
    pub(super) fn put(&self, member: u64, view: MemberState) {
        if let Some(known) = self.views.lock().get_mut(&member) {
            *known = view;
        }
        self.changed.notify_one();
    }

    /// Call it when a classic member sends a JoinGroup request.
    pub(super) fn joins(&self) {
        *self.joined.lock() = Some(Instant::now());
    }

    /// Call it when a member sends a heartbeat.
    pub(super) fn sent_heartbeat(&self, member: u64) {
        if self.with_heartbeat.lock().insert(member) {
            self.changed.notify_one();
        }
    }

    /// Waits until this many members have sent a heartbeat from now on.
    async fn all_sent_heartbeats(&self, members: usize) {
        self.with_heartbeat.lock().clear();
        while self.with_heartbeat.lock().len() < members {
            self.changed.notified().await;
        }
    }

    fn remove(&self, member: u64) {
        self.views.lock().remove(&member);
    }

    /// The common epoch of all `members`, if every partition has exactly one owner.
    fn agreed(&self, members: usize, partitions: usize) -> Option<i32> {
        let views = self.views.lock();
        let epoch = views.values().next()?.epoch;
        let mut owned: Vec<i32> = views
            .values()
            .flat_map(|view| view.partitions.iter().copied())
            .collect();
        let count = owned.len();
        owned.sort_unstable();
        owned.dedup();
        let complete = views.len() == members && owned.len() == partitions && count == partitions;
        (complete && views.values().all(|view| view.epoch == epoch)).then_some(epoch)
    }

    /// Waits until all agree on an epoch above `above`.
    async fn wait(&self, members: usize, partitions: usize, above: i32) -> i32 {
        loop {
            if let Some(epoch) = self.agreed(members, partitions).filter(|e| *e > above) {
                return epoch;
            }
            self.changed.notified().await;
        }
    }
}

/// A running group. Its members are tasks that end when they get the signal to leave.
struct Group {
    arguments: GroupArgs,
    place: GroupAndTopic,
    /// Connections that members share.
    shared: Arc<Vec<Arc<Connection>>>,
    board: Arc<MemberStates>,
    members: JoinSet<Result<()>>,
    leaving: BTreeMap<u64, watch::Sender<bool>>,
    next: u64,
}

impl Group {
    fn new(arguments: &GroupArgs, place: GroupAndTopic, shared: Arc<Vec<Arc<Connection>>>) -> Self {
        Self {
            arguments: arguments.clone(),
            place,
            shared,
            board: Arc::default(),
            members: JoinSet::new(),
            leaving: BTreeMap::new(),
            next: 0,
        }
    }

    /// Heartbeat interval of a member.
    fn heartbeat(&self) -> Duration {
        Duration::from_millis(self.arguments.heartbeat_ms)
    }

    /// Adds a member that uses this connection.
    fn join(&mut self, connection: Arc<Connection>) {
        let number = self.next;
        self.next += 1;
        let (leave, leaving) = watch::channel(false);
        self.leaving.insert(number, leave);
        self.board.expect(number);
        let heartbeat = self.heartbeat();
        let (place, board) = (self.place.clone(), self.board.clone());
        match self.arguments.protocol {
            Protocol::Classic => {
                let session_ms = self.arguments.session_ms;
                let member = ClassicMember::new(place, connection, session_ms, number, board);
                self.members.spawn(member.run(heartbeat, leaving));
            }
            Protocol::Consumer => {
                let member = ConsumerMember::new(place, connection, number, board);
                self.members.spawn(member.run(heartbeat, leaving));
            }
        }
    }

    /// Removes the member that joined first.
    fn leave(&mut self) {
        if let Some((number, leave)) = self.leaving.pop_first() {
            self.board.remove(number);
            let _ = leave.send(true);
        }
    }

    /// Waits until the group agrees.
    async fn agree(&mut self, above: i32, timeout: Duration) -> Result<i32> {
        let board = self.board.clone();
        let members = self.leaving.len();
        let partitions = self.place.partitions;
        let all = board.wait(members, partitions, above);
        self.watch("agree", timeout, all).await
    }

    /// Waits until every member has sent a heartbeat.
    async fn settle(&mut self, timeout: Duration) -> Result<()> {
        let board = self.board.clone();
        let members = self.leaving.len();
        let all = board.all_sent_heartbeats(members);
        self.watch("send heartbeats", timeout, all).await
    }

    /// Waits for `all`. Fails if a member fails, or after the timeout.
    async fn watch<T>(
        &mut self,
        what: &str,
        timeout: Duration,
        all: impl Future<Output = T>,
    ) -> Result<T> {
        tokio::pin!(all);
        let deadline = tokio::time::sleep(timeout);
        tokio::pin!(deadline);
        loop {
            tokio::select! {
                done = &mut all => return Ok(done),
                Some(ended) = self.members.join_next() => ended??,
                () = &mut deadline => bail!(
                    "the members of {} do not {what} within {} s", self.place.group, timeout.as_secs()
                ),
            }
        }
    }
}

/// Measures.
pub(super) async fn run(remote: &RemoteArgs, arguments: GroupArgs) -> Result<()> {
    let client = remote.connect().await?;
    let topic = client
        .await_topic(&arguments.topic, true, Duration::from_secs(5))
        .await?;
    let partitions = topic.partitions.len();
    let run = now_ms();
    let done = AtomicU64::new(0);
    let total = u64::from(arguments.groups) + u64::from(arguments.rounds);
    let shared = Arc::new(shared_connections(&client, &arguments, run).await?);
    let mut kept = Vec::new();
    let mut latencies = Latencies {
        whole: histogram()?,
        after_last_join: histogram()?,
    };
    let mut assembly = Duration::ZERO;
    let work = async {
        for number in 0..arguments.groups {
            let place = GroupAndTopic {
                group: format!("dlog-bench-{run}-{number}"),
                topic: arguments.topic.clone(),
                topic_id: topic.id,
                partitions,
            };
            let mut group = Group::new(&arguments, place, shared.clone());
            let took = assemble(&client, &mut group).await?;
            if number == 0 {
                assembly = took;
                rebalance(&client, &mut group, &mut latencies, &done).await?;
            }
            done.fetch_add(1, Ordering::Relaxed);
            kept.push(group);
        }
        anyhow::Ok(())
    };
    watched(total, || done.load(Ordering::Relaxed), &done, work).await?;
    let report = GroupReport {
        bench: "group",
        protocol: arguments.protocol,
        groups: arguments.groups,
        members: arguments.members,
        partitions,
        assembly_ms: assembly.as_secs_f64() * 1e3,
        rebalances: latencies.whole.len(),
        rebalance_us: Latency::of(&latencies.whole),
        after_last_join_us: Latency::of(&latencies.after_last_join),
    };
    report.print(remote)?;
    if arguments.hold {
        hold().await?;
    }
    Ok(())
}

/// Starts all members. Returns the time until they agree.
async fn assemble(client: &Client, group: &mut Group) -> Result<Duration> {
    let mut connections = Vec::new();
    for number in 0..group.arguments.members as usize {
        connections.push(connect(client, group, number).await?);
    }
    let began = Instant::now();
    for connection in connections {
        group.join(connection);
    }
    group.agree(-1, client.timeout()).await?;
    Ok(began.elapsed())
}

/// Durations of rebalances.
struct Latencies {
    whole: Histogram<u64>,
    after_last_join: Histogram<u64>,
}

/// Repeatedly replaces one member, and measures each rebalance.
async fn rebalance(
    client: &Client,
    group: &mut Group,
    latencies: &mut Latencies,
    done: &AtomicU64,
) -> Result<()> {
    let mut epoch = group.agree(-1, client.timeout()).await?;
    for round in 0..group.arguments.rounds {
        let connection = connect(client, group, group.next as usize).await?;
        group.settle(client.timeout()).await?;
        tokio::time::sleep(group.heartbeat().mul_f64(phase(round))).await;
        let began = Instant::now();
        group.leave();
        group.join(connection);
        epoch = group.agree(epoch, client.timeout()).await?;
        let now = Instant::now();
        record(&mut latencies.whole, now - began);
        if let Some(joined) = *group.board.joined.lock() {
            record(&mut latencies.after_last_join, now - joined);
        }
        done.fetch_add(1, Ordering::Relaxed);
    }
    Ok(())
}

/// A part of an interval for each round, spread evenly by the golden ratio.
fn phase(round: u32) -> f64 {
    (f64::from(round) * 0.618_033_988_75).fract()
}

/// The connections that members share.
async fn shared_connections(
    client: &Client,
    arguments: &GroupArgs,
    run: i64,
) -> Result<Vec<Arc<Connection>>> {
    let count = match arguments.protocol {
        Protocol::Classic => 0,
        Protocol::Consumer => arguments.connections.unwrap_or(0),
    };
    let mut shared = Vec::new();
    for _ in 0..count {
        let group = format!("dlog-bench-{run}-0");
        shared.push(client.coordinator(CoordinatorKind::Group, &group).await?);
    }
    Ok(shared)
}

/// The connection of member `number`.
async fn connect(client: &Client, group: &Group, number: usize) -> Result<Arc<Connection>> {
    if let Some(place) = number.checked_rem(group.shared.len()) {
        return Ok(group.shared[place].clone());
    }
    let kind = CoordinatorKind::Group;
    Ok(client.coordinator(kind, &group.place.group).await?)
}

/// Returns when standard input ends.
async fn hold() -> Result<()> {
    let reading = tokio::task::spawn_blocking(|| {
        let mut ignored = Vec::new();
        std::io::stdin().read_to_end(&mut ignored)
    });
    tokio::select! {
        read = reading => drop(read?),
        () = connection::stop_signal() => {}
    }
    Ok(())
}

impl GroupReport {
    fn print(&self, remote: &RemoteArgs) -> Result<()> {
        if remote.json {
            return connection::print_json(self);
        }
        println!(
            "{} groups of {} members with {} partitions; the first was complete after {:.0} ms",
            self.groups, self.members, self.partitions, self.assembly_ms
        );
        if let Some(latency) = &self.rebalance_us {
            println!("rebalance: {latency}");
        }
        if let Some(latency) = &self.after_last_join_us {
            println!("of that after the last join: {latency}");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(epoch: i32, partitions: &[i32]) -> MemberState {
        MemberState {
            epoch,
            partitions: partitions.to_vec(),
        }
    }

    #[test]
    fn members_agree_when_each_partition_has_one_owner_in_one_epoch() {
        let board = MemberStates::default();
        board.expect(0);
        board.put(0, view(3, &[0, 1]));
        assert_eq!(board.agreed(2, 3), None, "one is missing");
        board.expect(1);
        assert_eq!(board.agreed(2, 3), None, "one knows nothing");
        board.put(1, view(2, &[2]));
        assert_eq!(board.agreed(2, 3), None, "one is behind");
        board.put(1, view(3, &[1]));
        assert_eq!(board.agreed(2, 3), None, "two owners, and none for 2");
        board.put(1, view(3, &[2]));
        assert_eq!(board.agreed(2, 3), Some(3));
        board.remove(1);
        assert_eq!(board.agreed(1, 3), None);
        board.put(0, view(4, &[0, 1, 2]));
        board.put(1, view(3, &[2]));
        assert_eq!(board.agreed(1, 3), Some(4), "who left does not count");
    }
}
