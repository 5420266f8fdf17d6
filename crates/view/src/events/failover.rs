//! The steps of a failover, from the events.

use super::{Event, Kind};

/// One absence of a node. A step is `None` until it has happened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failover<'a> {
    /// The node.
    pub node: i32,
    /// The first sign: it began to stop, its process ended, it fell silent, it was fenced, or it started again before that.
    pub began: &'a Event,
    /// The controller has fenced it.
    pub fenced: Option<&'a Event>,
    /// Other nodes took over its partitions.
    pub new_leaders: Vec<&'a Event>,
    /// Its process has started again. A node that was paused or cut off has no such step.
    pub started: Option<&'a Event>,
    /// It serves again.
    pub serves: Option<&'a Event>,
    /// The last of its replicas that joined the ISR afterwards.
    pub in_sync: Option<&'a Event>,
    /// The first partitions that it led afterwards.
    pub leads: Option<&'a Event>,
    /// It has left the cluster.
    pub removed: Option<&'a Event>,
}

/// A later change of the ISR does not belong to the failover.
const MAX_ISR_PAUSE_MS: i64 = 600_000;

impl<'a> Failover<'a> {
    /// The last failover of a node, or of any node. The events are in the order of their times.
    pub fn last(events: &'a [Event], node: Option<i32>) -> Option<Self> {
        let is_loss = |it: &Event| {
            matches!(
                it.kind,
                Kind::NodeStopping
                    | Kind::NodeEnded
                    | Kind::NodeSilent
                    | Kind::NodeFenced
                    | Kind::NodeRestarted
            )
        };
        let mut losses = events.iter().rev().filter(|it| is_loss(it));
        let node = losses.find(|it| node.is_none() || it.node == node)?.node?;
        let own: Vec<_> = events.iter().filter(|it| it.node == Some(node)).collect();
        let last_loss = own.iter().rposition(|it| is_loss(it))?;
        let served = own[..last_loss]
            .iter()
            .rposition(|it| it.kind == Kind::NodeServes);
        let own = &own[served.unwrap_or(0)..];
        let own = &own[own.iter().position(|it| is_loss(it))?..];
        let first = |of: &[&'a Event], kind| of.iter().copied().find(|it| it.kind == kind);
        let back = own.iter().position(|it| it.kind == Kind::NodeServes);
        let (away, after) = own.split_at(back.unwrap_or(own.len()));
        Some(Self {
            node,
            began: own.first()?,
            fenced: first(away, Kind::NodeFenced),
            new_leaders: away
                .iter()
                .copied()
                .filter(|it| it.kind == Kind::LeadersLeft)
                .collect(),
            started: first(away, Kind::NodeStarted),
            serves: first(after, Kind::NodeServes),
            in_sync: last_in_sync(after),
            leads: first(after, Kind::LeadersCame),
            removed: first(own, Kind::NodeRemoved),
        })
    }
}

/// The last step of the catching up that follows the return of a node.
fn last_in_sync<'a>(after: &[&'a Event]) -> Option<&'a Event> {
    let before_next_lag = after
        .iter()
        .copied()
        .take_while(|it| it.kind != Kind::IsrShrank);
    let grown = before_next_lag.filter(|it| it.kind == Kind::IsrGrew);
    grown.reduce(
        |last, next| match next.times_ms.0 - last.times_ms.1 <= MAX_ISR_PAUSE_MS {
            true => next,
            false => last,
        },
    )
}
