//! Records the history of this node, and joins the histories of all nodes.

use std::sync::Arc;
use std::time::Duration;

use dlog_broker_context::BrokerState;
use dlog_broker_context::lag::snapshot::LagSnapshot;
use dlog_broker_coordinators::internal_topics::is_internal;
use dlog_view::Readings;
use dlog_view::history::{Merged, Recording, STEP_MS, Span, Subject, merge};
use dlog_view::questions::{ViewAnswer, ViewRequest};

use super::measurements::{by_topic, counters_here};
use super::questions::{ask_all, blocking};
use crate::lag;

/// Recording continues for this long after a console has asked for the figures of this node.
const RECORD_FOR: Duration = Duration::from_secs(24 * 60 * 60);

/// Records each step while the metrics are scraped, and for a day after a console was open.
pub(super) async fn record_steps(state: &Arc<BrokerState>) {
    let mut readings = Readings::default();
    loop {
        tokio::select! {
            biased;
            () = state.metrics.watched.until_recent() => {}
            () = state.view.asked.until_within(RECORD_FOR) => {}
        }
        let began_ms = state.monotonic_ms();
        let lag = lag::current(state).await;
        readings = blocking(state, move |state| {
            record(state, readings, lag.as_deref(), began_ms)
        })
        .await;
        let next_ms = (began_ms / STEP_MS + 1) * STEP_MS;
        let pause_ms = u64::try_from(next_ms - state.monotonic_ms()).unwrap_or(0);
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
    }
}

/// Records one step. Returns the counters for the next one.
fn record(
    state: &BrokerState,
    mut readings: Readings,
    lag: Option<&LagSnapshot>,
    now_ms: i64,
) -> Readings {
    let (own, image) = (state.node_id(), state.image());
    readings.answered(own, counters_here(state), now_ms);
    let lags = lag
        .iter()
        .flat_map(|lag| lag.groups.iter().map(|it| by_topic(it, lag.measured_ms)));
    let lags: Vec<_> = lags.collect();
    if let Some(reading) = readings.reading(own) {
        let is_of_users = |id| {
            image
                .topic_by_id(id)
                .is_some_and(|it| !is_internal(&it.name))
        };
        state
            .view
            .history
            .lock()
            .record(now_ms, reading, &lags, is_of_users);
    }
    state.view.watches.lock().forget_old(now_ms);
    readings
}

pub(super) fn here(state: &BrokerState, subject: &Subject, span: Span) -> Recording {
    state
        .view
        .history
        .lock()
        .read(subject, span, state.monotonic_ms())
}

/// A history of the whole cluster. Its times are Unix ms by the clock of this node.
pub async fn history(state: &Arc<BrokerState>, subject: &Subject, span: Span) -> Merged {
    let read = |answer| match answer {
        ViewAnswer::History(recording) => Some(recording),
        _ => None,
    };
    let answers = ask_all(state, &ViewRequest::History(subject.clone(), span), read).await;
    merge(subject, span, &answers, state.now_ms())
}
