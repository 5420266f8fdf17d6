//! Checks the batches of topics with `dlog.schema.check`, before any batch of their request is appended.
//!
//! The registry may have to catch up first. The connection reads no further request meanwhile, so its batches stay in order.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dlog_broker_context::Context;
use dlog_broker_node::partitions::HostedTopic;
use dlog_storage::record::Batch;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::ProduceRequest;
use kafka_protocol::messages::produce_request::TopicProduceData;
use tokio::time::Instant;

use super::check::{BatchRefusal, Checked};
use super::refusals::Refusals;
use super::{Place, check_batch, named};

/// The longest wait of a request for the registry.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(5);

/// The results of all checks, by the places of topic and partition in the request.
#[derive(Default)]
pub(super) struct Verdicts(HashMap<Place, Result<Checked, BatchRefusal>>);

impl Verdicts {
    /// Returns the result of a batch whose topic has checks now. The topic may have got them after the request has arrived.
    pub(super) fn of(&self, place: Place) -> Result<Checked, BatchRefusal> {
        let missing = || Err(undecided("the settings of the topic have just changed"));
        self.0.get(&place).cloned().unwrap_or_else(missing)
    }
}

/// Whether a topic of the request has checks.
pub(super) fn has_checks(ctx: &Context, request: &ProduceRequest) -> bool {
    let mut topics = request.topic_data.iter();
    topics.any(|data| with_checks(ctx, data).is_some())
}

fn with_checks(ctx: &Context, data: &TopicProduceData) -> Option<Arc<HostedTopic>> {
    let hosted = ctx
        .state
        .hosted(named(ctx.version, data.topic_id, &data.name));
    hosted.filter(|topic| topic.settings.load().schema_checks.is_on())
}

/// Checks each batch of the topics that have checks.
pub(super) async fn check(
    ctx: &Context,
    refusals: &Refusals<'_>,
    request: &ProduceRequest,
) -> Verdicts {
    let (mut verdicts, deadline) = (Verdicts::default(), Instant::now() + REGISTRY_TIMEOUT);
    for (place, data) in request.topic_data.iter().enumerate() {
        let topic = with_checks(ctx, data);
        let Some(topic) = topic.filter(|it| refusals.of_topic(place, Some(it)).is_none()) else {
            continue;
        };
        for (at, data) in data.partition_data.iter().enumerate() {
            let partition = topic.partition(data.index);
            if partition.is_some_and(|it| it.check_leader(-1).is_ok()) {
                let verdict = verdict(ctx, &topic, data.records.clone(), deadline).await;
                verdicts.0.insert((place, at), verdict);
            }
        }
    }
    verdicts
}

async fn verdict(
    ctx: &Context,
    topic: &HostedTopic,
    records: Option<Bytes>,
    deadline: Instant,
) -> Result<Checked, BatchRefusal> {
    let settings = topic.settings.load_full();
    let turn = ctx.state.unpacked_batches.reserve().await;
    let checked = check_batch(
        records,
        ctx.version,
        &topic.name,
        &settings,
        ctx.state.now_ms(),
    )?;
    drop(turn);
    let batch = Batch::from_bytes(checked.bytes.clone())?;
    let registry = ctx.state.registry.get();
    let registry =
        registry.ok_or_else(|| undecided("the registry of this node has not started"))?;
    let checking = registry.check(&topic.name, settings.schema_checks, batch, deadline);
    let records = checking.await.map_err(|cause| undecided(&cause))?;
    let Some((index, reason)) = records.first() else {
        return Ok(checked);
    };
    let message = format!("record {index} of the batch: {reason}");
    Err(BatchRefusal {
        records,
        ..BatchRefusal::new(ResponseError::InvalidRecord, message)
    })
}

/// All clients retry after this error. Kafka gives it too when it cannot verify a transaction.
fn undecided(cause: &str) -> BatchRefusal {
    let message = format!("dlog.schema.check cannot check the batch now: {cause}");
    BatchRefusal::new(ResponseError::NotEnoughReplicas, message)
}
