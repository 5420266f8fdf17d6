//! The snapshot of the cluster that the console shows. All browsers of a node share it.
//!
//! While a console is open, this node asks all nodes for their `measurements` in rounds. Each answer and each change of the metadata
//! leads to a new snapshot.
//!
//! Single pages ask the nodes further `questions`: for `transactions`, `history`, `events`, the `timeline` of a topic, and `why` a
//! group lags. `group` and `keys` answer the questions of `why`.
//!
//! Invariants: a list reads the last snapshot, so it waits for no other node. Without requests and scrapes, nothing runs after a day.

mod events;
mod group;
mod history;
mod keys;
mod measurements;
mod questions;
mod queue;
mod timeline;
mod transactions;
mod why;

use std::sync::Arc;
use std::time::Duration;

use dlog_broker_cluster::{PeerAnswer, PeerRequest, Purpose, status};
use dlog_broker_context::BrokerState;
use dlog_broker_context::view_state::{Answers, MAX_ROUND_AGE, Published};
use dlog_broker_coordinators::internal_topics::is_internal;
use dlog_env::task::boxed;
use dlog_view::figures::Figures;
use dlog_view::{Contact, Facts, Snapshot};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use crate::offline;
pub use dlog_broker_context::view_state::View;
pub use events::events;
pub use history::history;
pub use measurements::figures_here;
pub use questions::answer;
pub use timeline::offsets_at;
pub use transactions::transactions;
pub use why::explain;

/// Pause between two rounds.
const ROUND_PAUSE: Duration = Duration::from_secs(5);

/// The pause after a round without rates, and the shortest pause before a round that follows a change of the metadata.
const SHORT_PAUSE: Duration = Duration::from_secs(1);

/// Time limit for the answer of a node.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Shortest time between two snapshots.
const SNAPSHOT_PAUSE: Duration = Duration::from_millis(50);

/// Begins to collect events, and starts the task of the snapshot and the history.
pub fn start(state: &Arc<BrokerState>) {
    events::observe(state);
    state.runtime.spawn(boxed(run(state.clone())));
}

async fn run(state: Arc<BrokerState>) {
    tokio::select! {
        biased;
        () = state.stopping.cancelled() => {}
        () = ask_in_rounds(&state) => {}
        () = publish_changes(&state) => {}
        () = history::record_steps(&state) => {}
    }
}

async fn ask_in_rounds(state: &Arc<BrokerState>) {
    let view = &state.view;
    let mut metadata = state.cluster.controller.watch();
    let mut last_round: Option<Instant> = None;
    loop {
        view.watched.until_recent().await;
        if last_round.is_some_and(|at| at.elapsed() >= MAX_ROUND_AGE) {
            // Otherwise the old figures would pass for current ones until the nodes answer.
            view.answers.send_replace(Answers::default());
        }
        metadata.mark_unchanged();
        tokio::join!(ask_nodes(state), check_majority(state));
        last_round = Some(Instant::now());
        sleep(SHORT_PAUSE).await;
        if view.answers.borrow().readings.have_rates() {
            // New topics and leaders get their figures sooner.
            drop(timeout(ROUND_PAUSE - SHORT_PAUSE, metadata.changed()).await);
        }
    }
}

async fn ask_nodes(state: &Arc<BrokerState>) {
    let (image, answers) = (state.image(), &state.view.answers);
    let asking = image.brokers().map(|broker| async {
        let node = broker.node_id;
        let answer = match node == state.node_id() || state.cluster.is_there(&image, node) {
            true => ask(state, node).await,
            false => Err(Contact::Silent),
        };
        let has_responded = answer.is_ok();
        answers.send_modify(|answers| match answer {
            Ok(figures) => answers.readings.answered(node, figures, state.now_ms()),
            Err(contact) => {
                answers.readings.missed(node, contact);
                answers.isr_lags.remove(&node);
            }
        });
        if has_responded {
            update_replica_report(state, node).await;
        }
    });
    join_all(asking).await;
    answers.send_modify(|answers| {
        answers.readings.retain(|node| image.broker(node).is_some());
        answers
            .isr_lags
            .retain(|node, _| image.broker(*node).is_some());
        answers.round_ended = Some(Instant::now());
    });
}

async fn ask(state: &Arc<BrokerState>, node: i32) -> Result<Figures, Contact> {
    if node == state.node_id() {
        let figures = timeout(ANSWER_TIMEOUT, figures_here(state)).await;
        return figures.ok().flatten().ok_or(Contact::Silent);
    }
    let (cluster, request) = (&state.cluster, PeerRequest::Figures);
    let answer = cluster.ask_node(node, Purpose::View, &request, ANSWER_TIMEOUT);
    match answer.await {
        Ok(PeerAnswer::Figures(Some(figures))) => Ok(*figures),
        Ok(PeerAnswer::Unavailable(_)) => Err(Contact::OlderRelease),
        _ => Err(Contact::Silent),
    }
}

/// Records the storage faults of a node, and the replicas that trail it.
async fn update_replica_report(state: &BrokerState, node: i32) {
    let report = if node == state.node_id() {
        offline::here(state)
    } else {
        let response =
            state
                .cluster
                .ask_node(node, Purpose::View, &PeerRequest::Offline, ANSWER_TIMEOUT);
        let Ok(PeerAnswer::Offline(report)) = response.await else {
            return;
        };
        report
    };
    let faults: Vec<_> = report
        .damaged
        .into_iter()
        .take(1)
        .chain(report.disk_faults)
        .collect();
    state.view.answers.send_if_modified(|answers| {
        // The end of the round publishes them.
        answers.isr_lags.insert(node, report.isr_lags);
        if faults.is_empty() {
            answers.storage_faults.remove(&node).is_some()
        } else {
            answers.storage_faults.insert(node, faults.clone()) != Some(faults)
        }
    });
}

async fn check_majority(state: &BrokerState) {
    let is_lost = !state.cluster.has_majority().await;
    let answers = &state.view.answers;
    answers.send_if_modified(|it| std::mem::replace(&mut it.has_lost_majority, is_lost) != is_lost);
}

async fn publish_changes(state: &Arc<BrokerState>) {
    let view = &state.view;
    let (mut answers, mut metadata) = (view.answers.subscribe(), state.cluster.controller.watch());
    let mut lagging = state.cluster.lagging.subscribe();
    loop {
        view.watched.until_recent().await;
        metadata.mark_unchanged();
        lagging.mark_unchanged();
        let known = answers.borrow_and_update().clone();
        let (round_ended, reading) = (known.round_ended, state.clone());
        let made = state.run_blocking(move || make_snapshot(&reading, &known));
        let Ok(snapshot) = made.await else { return };
        view.published.send_replace(Some(Published {
            snapshot: Arc::new(snapshot),
            made: Instant::now(),
            round_ended,
        }));
        sleep(SNAPSHOT_PAUSE).await;
        tokio::select! {
            biased;
            _ = answers.changed() => {}
            Ok(()) = metadata.changed() => {}
            Ok(()) = lagging.changed() => {}
        }
    }
}

fn make_snapshot(state: &BrokerState, answers: &Answers) -> Snapshot {
    let has_majority = !answers.has_lost_majority;
    state.cluster.look_now(has_majority, |planner, quorum| {
        let min_insync = |topic: &_, now: &_| planner.min_insync(topic, now);
        let facts = Facts {
            image: planner.image,
            controller: quorum.controller.filter(|_| has_majority),
            voters: quorum.voters,
            is_there: quorum.is_there,
            reported_isr: quorum.reported_isr,
            is_internal: &is_internal,
            is_of_clients: &status::is_of_clients,
            min_insync: &min_insync,
            reasons_to_keep: &|node| {
                status::reasons_to_keep(planner.image, quorum, node, &min_insync)
            },
        };
        let mut snapshot = Snapshot::new(&facts, &answers.readings);
        snapshot.conditions = state.cluster.conditions(planner.image);
        snapshot.tolerated_failures = Some(status::tolerated_failures(
            planner.image,
            quorum,
            &min_insync,
        ));
        snapshot.storage_faults.clone_from(&answers.storage_faults);
        for (node, records) in answers.isr_lags.values().flatten() {
            let most = snapshot.isr_lags.entry(*node).or_default();
            *most = (*most).max(*records);
        }
        snapshot
    })
}
