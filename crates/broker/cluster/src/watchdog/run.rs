//! The watchdog's thread: it gives the readings and reports to the pure modules, and carries out their decisions.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use dlog_broker_node::disk_space::Room;
use dlog_broker_node::disk_watch::DiskWatch;
use dlog_env::task::{boxed, spawn_apart};
use dlog_metadata::MetadataImage;
use dlog_metadata::verdicts::{self, Sign, Stage, Verdict};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::compare::{Assessment, Comparison, Node};
use super::exchange::{self, Sender};
use super::probation::{Member, Probation};
use super::retreat::{self, MetadataLag, OtherVoter};
use super::self_check::{self, SelfCheck};
use super::sensors::Sensors;
use super::{Condition, Results, TICK, Vitals, clocks};
use crate::Cluster;
use crate::client_fencing::GateState;
use crate::notices::Notices;

/// Returns the space of this node's disk, once that is known.
type OwnRoom = Box<dyn Fn() -> Option<Room> + Send>;

/// Starts the watchdog of a node, as one of `tasks`. It watches the workers of the current runtime until `stop`.
///
/// # Errors
/// When the operating system cannot start its thread.
pub fn start(
    cluster: Arc<Cluster>,
    disk: Arc<DiskWatch>,
    room: OwnRoom,
    tasks: &TaskTracker,
    stop: CancellationToken,
) -> io::Result<()> {
    let threads = cluster.watchdog.threads.clone();
    let mut watcher = Watcher {
        sensors: Sensors::new(disk, Handle::current()),
        sender: Sender::new(cluster.links.net().clone(), &cluster.identity.cluster_id),
        cluster,
        room,
        self_check: SelfCheck::default(),
        comparison: Comparison::default(),
        probation: Probation::default(),
        lag: MetadataLag::default(),
        notices: Notices::default(),
    };
    let watching = async move {
        while !stop.is_cancelled() {
            watcher.tick();
            stop.run_until_cancelled(tokio::time::sleep(TICK)).await;
        }
    };
    spawn_apart(
        &threads,
        "dlog-watchdog",
        boxed(tasks.track_future(watching)),
    )
}

struct Watcher {
    cluster: Arc<Cluster>,
    sensors: Sensors,
    room: OwnRoom,
    sender: Sender,
    self_check: SelfCheck,
    comparison: Comparison,
    probation: Probation,
    lag: MetadataLag,
    notices: Notices,
}

impl Watcher {
    fn tick(&mut self) {
        let cluster = self.cluster.clone();
        let (watchdog, image) = (&cluster.watchdog, cluster.image());
        let now_ms = watchdog.now_ms();
        cluster.run_queue.hand_over_if_late();
        clocks::compare(&cluster, &image);
        let own = self.measure(now_ms);
        watchdog.backlog.lock().tick(now_ms, own.blocked_ms);
        let reports = watchdog.recent_reports(&image, now_ms);
        let known = exchange::standing(&cluster, cluster.identity.node_id);
        let standings = reports.iter().map(|it| it.receiver).chain([known]);
        let newest = standings.max_by_key(|it| it.entry).unwrap_or(known);
        let nodes = nodes(&cluster, &image, (&own, newest.verdict), reports);
        let seen = self.comparison.tick(now_ms, &nodes);
        let due = self.due_verdicts(&image, now_ms, &seen);

        cluster
            .controller
            .stand_aside(stands_aside(&cluster, &image, &nodes, &seen));
        let gate = self.lag.gate(now_ms, &own, known, newest);
        let may_close = cluster.settings.now().upkeep.dlog_degraded_auto;
        cluster
            .gate
            .set(if may_close { gate } else { GateState::Open });
        let needs_syncs = seen.has_suspect || newest.verdict.is_some_and(is_disk_on_probation);
        if needs_syncs && own.serves && self_check::is_idle(&own) {
            self.sensors.probe(now_ms);
        }

        let has_work = !due.is_empty()
            || image
                .brokers()
                .any(|it| verdicts::avoids_leading(&image, it.node_id));
        let is_urgent =
            seen.has_suspect || !due.is_empty() || cluster.controller.resigned_term().is_some();
        let rooms = nodes
            .iter()
            .filter_map(|it| Some((it.id, it.condition.room?)));
        let mut by_node = BTreeMap::new();
        by_node.extend(rooms);
        *watchdog.results.lock() = Results {
            rooms: by_node,
            findings: seen.findings,
            own_verdict: newest.verdict,
            own,
            due,
        };
        if has_work {
            watchdog.has_work.notify_one();
        }
        self.sender.send(&cluster, &image, now_ms, is_urgent);
        let reporting: Vec<_> = nodes.iter().map(|it| it.id).collect();
        self.notices
            .tick(&cluster, &reporting, Duration::from_millis(now_ms));
    }

    fn measure(&mut self, now_ms: u64) -> Condition {
        let cluster = &self.cluster;
        Condition {
            serves: cluster.serves.load(Ordering::Acquire)
                && cluster.controller.stopped().is_none(),
            silent: cluster.watchdog.silent_peers(now_ms),
            room: (self.room)(),
            ..self.self_check.tick(now_ms, &self.sensors.read(now_ms))
        }
    }

    fn due_verdicts(
        &mut self,
        image: &MetadataImage,
        now_ms: u64,
        seen: &Assessment,
    ) -> Vec<(i32, Option<Verdict>)> {
        let is_automatic = self.cluster.settings.now().upkeep.dlog_degraded_auto;
        let members = image.brokers().map(|broker| Member {
            id: broker.node_id,
            rack: broker.rack.as_deref(),
            verdict: verdicts::verdict(image, broker.node_id),
        });
        // A node that has gone back to an earlier release could never report that it is well.
        let (judged, exempt): (Vec<_>, Vec<_>) =
            members.partition(|it| is_automatic && verdicts::are_known_to(image, it.id));
        let mut due = self.probation.tick(now_ms, &judged, seen);
        due.extend(
            exempt
                .iter()
                .filter(|it| it.verdict.is_some())
                .map(|it| (it.id, None)),
        );
        due
    }
}

/// The nodes to compare. A node that still recovers its logs is not among them.
fn nodes(
    cluster: &Cluster,
    image: &MetadataImage,
    (own, own_verdict): (&Condition, Option<Verdict>),
    reports: Vec<Vitals>,
) -> Vec<Node> {
    let controller = cluster.controller.leader().map(|it| it.node);
    let node = |id, condition, verdict| Node {
        id,
        condition,
        verdict,
        is_controller: controller == Some(id),
    };
    let others = reports.into_iter().map(|it| {
        node(
            it.from.node,
            it.condition,
            verdicts::verdict(image, it.from.node),
        )
    });
    let all = others.chain([node(cluster.identity.node_id, own.clone(), own_verdict)]);
    all.filter(|it| it.condition.serves).collect()
}

fn is_disk_on_probation(verdict: Verdict) -> bool {
    verdict.stage != Stage::Recovered
        && matches!(verdict.sign, Sign::Stall { .. } | Sign::Slow { .. })
}

fn stands_aside(
    cluster: &Cluster,
    image: &MetadataImage,
    nodes: &[Node],
    seen: &Assessment,
) -> bool {
    let node = |id: i32| nodes.iter().find(|it| it.id == id);
    let Some(own) = node(cluster.identity.node_id) else {
        return false;
    };
    let is_automatic = cluster.settings.now().upkeep.dlog_degraded_auto;
    let sign = if is_automatic {
        seen.signs.get(&own.id).copied()
    } else {
        None
    };
    let avoids_leading = own.is_degraded() || verdicts::avoids_leading(image, own.id);
    if sign.is_none() && !avoids_leading {
        return false;
    }
    // A voter of an earlier release answers, but sends no reports.
    let is_there = |id: &i32| {
        node(*id).is_some()
            || !verdicts::are_known_to(image, *id)
                && !own.condition.silent.contains(id)
                && image.is_active(*id)
    };
    let voters = cluster.controller.voters();
    let ids = voters.iter().map(|it| it.node).filter(|id| *id != own.id);
    let ids: Vec<_> = ids.filter(is_there).collect();
    let others = ids.iter().map(|id| OtherVoter {
        finding: seen.findings.get(id).copied(),
        avoids_leading: verdicts::avoids_leading(image, *id),
        is_connected: node(*id)
            .is_none_or(|it| !ids.iter().any(|other| it.condition.silent.contains(other))),
    });
    retreat::stands_aside(
        sign,
        avoids_leading,
        &others.collect::<Vec<_>>(),
        voters.len(),
    )
}
