//! The running demo: nodes, clients, and what has happened so far.

use std::io::{self, Write as _};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use dlog_broker_cluster::status::{NodeStatus, Status};
use dlog_cli_common::connection::note;
use dlog_client::Client;
use dlog_env::task::boxed;
use dlog_metadata::BrokerLife;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::load::{Load, PARTITIONS, REQUEST_TIMEOUT, Statistics, TOPIC, connect};
use super::nodes::{COUNT, Nodes, Process};
use super::numbers::Totals;
use super::screen::{Event, HISTORY, Scene, span};
use super::script::Action;
use super::slow_disk::SYNC_DELAY;
use super::story::{ClusterState, Story};
use super::writes::Writes;
use crate::commands::cluster;

/// Time between two requests for the state of the cluster.
const STATUS_INTERVAL: Duration = Duration::from_millis(50);
/// How long nodes may take to form a cluster at the start, and to catch up at the end.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(60);
/// Deletes old records, so that a forgotten demo does not fill the disk.
const SETTINGS: [(&str, &str); 2] = [
    ("segment.bytes", "4194304"),
    ("retention.bytes", "16777216"),
];

/// The demo.
pub struct Stage {
    load: Load,
    reports: mpsc::Receiver<Report>,
    nodes: Nodes,
    statistics: Arc<Statistics>,
    /// The cluster, as in the last answer.
    seen: ClusterState,
    story: Story,
    events: Vec<Event>,
    /// The event that caused the last pause of writes.
    trouble: String,
    /// Whether events are printed.
    prints_events: bool,
}

/// The result of one request for the state of the cluster.
struct Report {
    /// Length of a pause of writes that ended before the request. The change that ended it is then
    /// in `seen`, and is printed first.
    ended_pause: Option<Duration>,
    /// `None` if no node answered.
    seen: Option<ClusterState>,
}

impl Stage {
    /// Starts nodes, creates a topic, and writes to it. If `prints_events`, events are printed.
    ///
    /// # Errors
    /// When a node does not start.
    pub async fn set_up(prints_events: bool) -> Result<Self> {
        let mut nodes = Nodes::start()?;
        let bootstrap = nodes.bootstrap();
        let ready = timeout(CLUSTER_TIMEOUT, until_ready(&mut nodes, &bootstrap)).await;
        ready.context("the nodes did not find each other in time")??;
        let consoles = nodes
            .now()
            .into_iter()
            .map(|it| format!("http://{}", it.http));
        note(&format!("consoles: {}", Vec::from_iter(consoles).join(" ")));
        let client = connect(&bootstrap, CLUSTER_TIMEOUT).await?;
        let settings = SETTINGS.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let replicas = i16::try_from(COUNT)?;
        client
            .create_topic(TOPIC, PARTITIONS, replicas, &settings)
            .await?;
        let statistics = Arc::new(Statistics::new());
        let client = connect(&bootstrap, REQUEST_TIMEOUT).await?;
        let seen = timeout(CLUSTER_TIMEOUT, until_whole(&client)).await;
        let seen = seen.context("the partitions did not get leaders in time")?;
        let mut story = Story::default();
        // The initial state is not news.
        drop(story.take_changes(&seen));
        let (sender, reports) = mpsc::channel(1);
        tokio::spawn(boxed(observe(client, statistics.clone(), sender)));
        Ok(Self {
            load: Load::start(&bootstrap, &statistics),
            reports,
            nodes,
            statistics,
            seen,
            story,
            events: Vec::new(),
            trouble: "the start".to_owned(),
            prints_events,
        })
    }

    /// Waits for the next state of the cluster, and adds events for the changes.
    ///
    /// # Errors
    /// When a client has given up.
    pub async fn look(&mut self) -> Result<()> {
        let report = self.reports.recv().await;
        let Report { ended_pause, seen } =
            report.context("the task that watches the cluster has ended")?;
        self.load.check_tasks()?;
        while let Some((node, log)) = self.nodes.find_ended() {
            self.add_trouble(format!("node {node} exited unexpectedly: {log}"))?;
        }
        if let Some(seen) = seen {
            let news = self.story.take_changes(&seen);
            news.into_iter().try_for_each(|text| self.add_event(text))?;
            self.seen = seen;
        }
        if let Some(pause) = ended_pause {
            self.add_event(format!("writes resumed after {}", span(pause)))?;
        }
        Ok(())
    }

    /// Repeats [`Stage::look`] for this time.
    ///
    /// # Errors
    /// As [`Stage::look`].
    pub async fn watch(&mut self, time: Duration) -> Result<()> {
        let end = Instant::now() + time;
        loop {
            tokio::select! {
                biased;
                () = sleep_until(end) => return Ok(()),
                looked = self.look() => looked?,
            }
        }
    }

    fn add_event(&mut self, text: String) -> Result<()> {
        let at = self.statistics.now();
        let event = Event { at, text };
        if self.prints_events {
            writeln!(io::stdout(), "{event}")?;
        }
        self.events.push(event);
        Ok(())
    }

    /// Adds an event that may delay writes.
    fn add_trouble(&mut self, text: String) -> Result<()> {
        let now = self.statistics.now();
        self.statistics.writes(|writes| writes.trouble(now));
        self.trouble.clone_from(&text);
        self.add_event(text)
    }

    /// Performs an action on a node. Returns false if the node's state does not allow it.
    ///
    /// # Errors
    /// As [`Nodes::act`].
    pub fn act(&mut self, action: Action, node: i32) -> Result<bool> {
        if !self.nodes.act(action, node)? {
            return Ok(false);
        }
        match action {
            Action::Kill => self.add_trouble(format!("node {node} was killed"))?,
            Action::Pause => self.add_trouble(format!("node {node} was paused"))?,
            Action::Resume => self.add_event(format!("node {node} was resumed"))?,
            Action::Revive => self.add_event(format!("node {node} was started again"))?,
            Action::Slow => {
                self.add_trouble(format!("node {node} got a slow disk"))?;
                self.add_event(format!(
                    "each of its syncs takes {} longer",
                    span(SYNC_DELAY)
                ))?;
            }
            Action::Heal => self.add_event(format!("the disk of node {node} is fast again"))?,
        }
        let nodes = self.nodes.now();
        let running = nodes.iter().filter(|one| one.process == Process::Runs);
        if matches!(action, Action::Kill | Action::Pause) && running.count() == 1 {
            self.add_event("writes wait until two nodes run".to_owned())?;
        }
        Ok(true)
    }

    /// Heals and revives all nodes, and reads all acknowledged records. A record that is still missing then is lost for good.
    ///
    /// # Errors
    /// When a node does not start, or a client has given up.
    pub async fn finish(&mut self) -> Result<Totals> {
        let end = Instant::now() + CLUSTER_TIMEOUT;
        for node in self.nodes.now() {
            // Only the actions that fit the state of the node have an effect.
            self.act(Action::Heal, node.id)?;
            self.act(Action::Resume, node.id)?;
            self.act(Action::Revive, node.id)?;
        }
        let is_whole = |stage: &Self| {
            let waits = stage.statistics.writes(|writes| writes.is_waiting());
            !waits && stage.seen.is_whole()
        };
        while !is_whole(self) && Instant::now() < end {
            self.look().await?;
        }
        self.load.stop_writing();
        while self.totals().unread > 0 && Instant::now() < end {
            self.look().await?;
        }
        let totals = self.totals();
        Ok(Totals {
            lost: totals.unread,
            ..totals
        })
    }

    /// The records so far.
    pub fn totals(&self) -> Totals {
        self.statistics.totals()
    }

    /// The scene to draw, with one of the nodes chosen.
    pub fn scene(&self, chosen: i32) -> Scene<'_> {
        let now = self.statistics.now();
        let (history, rate, pause) = self.statistics.writes(|writes| {
            let history = writes.history(HISTORY, now);
            (
                history,
                writes.in_last_second(now),
                writes.longest_pause(now),
            )
        });
        Scene {
            chosen,
            nodes: self.nodes.now(),
            seen: &self.seen,
            totals: self.totals(),
            history,
            rate,
            pause,
            trouble: &self.trouble,
            events: &self.events,
        }
    }
}

/// Waits until all nodes serve, and the metadata quorum can lose any one of them.
async fn until_ready(nodes: &mut Nodes, bootstrap: &str) -> Result<()> {
    let all = nodes.now().len();
    let is_ready = |status: &Status| {
        let ready = |node: &&NodeStatus| node.votes && node.life == BrokerLife::Active;
        status.nodes.iter().filter(ready).count() == all
    };
    loop {
        if let Ok(client) = connect(bootstrap, REQUEST_TIMEOUT).await
            && cluster::status(&client)
                .await
                .is_ok_and(|status| is_ready(&status))
        {
            return Ok(());
        }
        if let Some((node, log)) = nodes.find_ended() {
            bail!("node {node} did not start: {log}");
        }
        sleep(STATUS_INTERVAL).await;
    }
}

/// Waits until every partition has a leader, and all replicas are in sync.
async fn until_whole(client: &Client) -> ClusterState {
    loop {
        match see(client).await {
            Ok(seen) if seen.is_whole() => return seen,
            _ => sleep(STATUS_INTERVAL).await,
        }
    }
}

/// Reports the state of the cluster until the receiver is dropped.
async fn observe(client: Client, statistics: Arc<Statistics>, reports: mpsc::Sender<Report>) {
    loop {
        let ended_pause = statistics.writes(Writes::take_ended_pause);
        let seen = see(&client).await.ok();
        if reports.send(Report { ended_pause, seen }).await.is_err() {
            return;
        }
        sleep(STATUS_INTERVAL).await;
    }
}

async fn see(client: &Client) -> Result<ClusterState> {
    // This request first: after a timeout it closes the connection to a hanging node.
    let topic = client.refresh(TOPIC, false).await?;
    let status = cluster::status(client).await?;
    let is_degraded = |node: &&NodeStatus| status.state_of(node) == "degraded";
    let degraded = status
        .nodes
        .iter()
        .filter(is_degraded)
        .map(|node| node.id)
        .collect();
    Ok(ClusterState {
        status,
        degraded,
        partitions: topic.partitions,
    })
}
