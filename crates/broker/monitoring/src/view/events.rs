//! Collects the events of this node from the entries that it applies, and completes them with those of the others.

use std::sync::Arc;

use dlog_broker_context::BrokerState;
use dlog_controller::{Content, Transition};
use dlog_metadata::BrokerLife;
use dlog_view::events::{self, Event, Kind, NodeEvents};
use dlog_view::questions::{ViewAnswer, ViewRequest};

use super::questions::ask_all;

/// Begins to collect events, also for the lines of the log. The entries up to now are a gap.
pub(super) fn observe(state: &Arc<BrokerState>) {
    let (own, log, started) = (state.node_id(), state.view.events.clone(), state.started);
    let tally = state.cluster.tally.clone();
    // The lock keeps the first event behind the gap.
    let mut locked = state.view.events.lock();
    state.cluster.controller.observe(Box::new(move |step| {
        let events = events_of(own, &step);
        tally.note(step.before, step.after, &events);
        let mut log = log.lock();
        for event in events {
            log.push(
                own,
                event,
                step.entries,
                started.elapsed().as_millis() as i64,
            );
        }
    }));
    let missed = (0, state.cluster.applied_index());
    locked.push(
        own,
        Event::new(Kind::GapStart, Some(own)),
        missed,
        state.monotonic_ms(),
    );
}

fn events_of(own: i32, step: &Transition<'_>) -> Vec<Event> {
    let is_fenced = step
        .after
        .broker(own)
        .is_some_and(|it| it.life == BrokerLife::Fenced);
    match step.content {
        Content::Snapshot => vec![Event::new(Kind::GapSnapshot, Some(own))],
        _ if is_fenced => vec![Event::new(Kind::GapFenced, Some(own))],
        Content::Election => vec![Event::new(Kind::ControllerElected, None)],
        Content::Records(records) => events::of_records(step.before, step.after, records),
    }
}

pub(super) fn here(state: &BrokerState, ranges: &[(u64, u64)]) -> NodeEvents {
    let applied = state.cluster.applied_index();
    // Raft's task needs the lock, so the topics are copied without it.
    let log = state.view.events.lock().clone();
    NodeEvents {
        applied,
        events: log.list(ranges, state.monotonic_ms()),
        fencings: state.cluster.fencings.list(),
    }
}

/// The last events of the cluster, the oldest first. Their times are Unix ms by the clock of this node.
pub async fn events(state: &Arc<BrokerState>) -> Vec<Event> {
    let own = (
        state.node_id(),
        here(state, &[(0, u64::MAX)]).at(state.now_ms()),
    );
    let read = |answer| match answer {
        ViewAnswer::Events(events) => Some(events.at(state.now_ms())),
        _ => None,
    };
    let answers = ask_all(state, &ViewRequest::Events(own.1.gaps()), read).await;
    let others = answers
        .into_iter()
        .filter_map(|(node, answer)| (node != own.0).then_some((node, answer?)));
    events::merge(&own, &Vec::from_iter(others))
}
