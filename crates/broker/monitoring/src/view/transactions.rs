//! The open transactions of this node, and of the whole cluster.

use std::sync::Arc;

use dlog_broker_context::BrokerState;
use dlog_broker_context::lag::snapshot::LagSnapshot;
use dlog_broker_coordinators::transactions::STATE_TOPIC;
use dlog_transactions::{ListFilter, TransactionCoordinator, TransactionState};
use dlog_view::questions::{ViewAnswer, ViewRequest};
use dlog_view::transactions::{Coordinated, NodeTransactions, OpenPart, Transactions};

use super::measurements::LAG_TIMEOUT;
use super::questions::{ask_all, blocking, of_serving};

/// Limit of partitions in all coordinated transactions of a node, and of the entries in each other list of its report.
const MAX_ENTRIES: usize = 20_000;

/// The open transactions of the cluster.
pub async fn transactions(state: &Arc<BrokerState>) -> Transactions {
    let first = ask_nodes(state).await;
    if !first.has_suspects() {
        return first;
    }
    let mut second = ask_nodes(state).await;
    second.confirm(&first);
    second
}

async fn ask_nodes(state: &Arc<BrokerState>) -> Transactions {
    let read = |answer| match answer {
        ViewAnswer::Transactions(report) => Some(report),
        _ => None,
    };
    let reports = of_serving(
        state,
        ask_all(state, &ViewRequest::Transactions, read).await,
    );
    let shards = state
        .image()
        .topic(STATE_TOPIC)
        .map_or(0, |it| it.partitions.len());
    Transactions::join(&reports, shards)
}

pub(super) async fn here(state: &Arc<BrokerState>) -> NodeTransactions {
    let lag = state.lag.recent(LAG_TIMEOUT).await;
    blocking(state, move |state| {
        let mut report = NodeTransactions::default();
        add_coordinated(state, &mut report);
        add_open(state, &mut report);
        add_waiting(lag.as_deref(), &mut report);
        report
    })
    .await
}

fn add_coordinated(state: &BrokerState, report: &mut NodeTransactions) {
    let (image, mut entries) = (state.image(), 0);
    for shard in state
        .transactions
        .here()
        .iter()
        .filter(|it| it.is_current(&image))
    {
        let Some(found) = shard.read(|machine| unfinished(machine, state.now_ms())) else {
            continue;
        };
        entries += found
            .iter()
            .map(|it| 1 + it.partitions.len())
            .sum::<usize>();
        if entries > MAX_ENTRIES {
            report.is_cut = true;
            return;
        }
        report.coordinated.extend(found);
        report.complete_shards.push(shard.partition().index);
    }
}

/// `None` while the coordinator is loading.
fn unfinished(machine: &TransactionCoordinator, now_ms: i64) -> Option<Vec<Coordinated>> {
    let states = TransactionState::ALL
        .into_iter()
        .map(TransactionState::as_str);
    let states = states.filter(|name| *name == "Ongoing" || name.starts_with("Prepare"));
    let filter = ListFilter {
        states: states.map(str::to_owned).collect(),
        producer_ids: Vec::new(),
        longer_than_ms: None,
    };
    let listed = machine
        .list_transactions(now_ms, &filter)
        .ok()?
        .transactions
        .into_iter();
    let described = listed.map(|listed| {
        let found = machine
            .describe_transaction(&listed.transactional_id)
            .ok()?;
        Some(Coordinated {
            id: listed.transactional_id,
            producer_id: found.producer.id,
            state: found.state.as_str().to_owned(),
            start_ms: found.start_ms,
            age_ms: now_ms.saturating_sub(found.start_ms).max(0),
            timeout_ms: found.timeout_ms,
            partitions: found
                .partitions
                .into_iter()
                .map(|it| (it.topic, it.partition))
                .collect(),
        })
    });
    described.collect()
}

fn add_open(state: &BrokerState, report: &mut NodeTransactions) {
    let now_ms = state.now_ms();
    for topic in state.partitions.topics() {
        for partition in topic.partitions().iter().filter(|it| it.leads()) {
            let Ok(log) = partition.log() else { continue };
            // This check takes no lock that appends need.
            if log.last_stable_offset() >= log.high_watermark() {
                continue;
            }
            report.open.extend(log.open_transactions().into_iter().map(
                |(producer_id, open, start_ms)| OpenPart {
                    partition: (topic.name.clone(), partition.index),
                    producer_id,
                    first_offset: open.first_offset,
                    age_ms: now_ms.saturating_sub(start_ms).max(0),
                },
            ));
            if report.open.len() > MAX_ENTRIES {
                report.open.truncate(MAX_ENTRIES);
                report.is_cut = true;
                return;
            }
        }
    }
}

fn add_waiting(lag: Option<&LagSnapshot>, report: &mut NodeTransactions) {
    let waiting = lag.iter().flat_map(|it| &it.groups).flat_map(|group| {
        let partitions = group.partitions.iter();
        partitions.filter_map(|it| {
            Some((
                group.group_id.clone(),
                (it.topic.clone(), it.partition),
                it.waits_at?,
            ))
        })
    });
    report.waiting = waiting.take(MAX_ENTRIES).collect();
}
