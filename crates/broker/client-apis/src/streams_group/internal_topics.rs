//! Creates the repartition and changelog topics of a streams group, with the rights of the member that sent a heartbeat.

use std::time::Duration;

use dlog_broker_context::Context;
use dlog_broker_context::access::{Mutations, Rights};
use dlog_broker_coordinators::topics::NewTopic;
use dlog_groups::{ConsumerLimits, StreamsHeartbeatAnswer};
use dlog_protocol::newer::streams::{InternalTopic, status};
use dlog_security::acl::Operation;
use kafka_protocol::ResponseError;
use tokio::time::Instant;

/// Time after which a heartbeat begins to create no more topics. The next heartbeat continues.
const TIME_LIMIT: Duration = Duration::from_secs(1);

/// Creates the missing topics. The status of the answer names a failure.
pub(super) async fn create(
    ctx: &Context,
    rights: &Rights<'_>,
    answer: &mut StreamsHeartbeatAnswer,
) {
    let response = &mut answer.response;
    match try_create(ctx, rights, &answer.missing_topics).await {
        Ok(()) => {
            let hurried_ms = ConsumerLimits::default().hurried_heartbeat_interval_ms;
            response.heartbeat_interval_ms = response.heartbeat_interval_ms.min(hurried_ms);
        }
        Err(failure) => {
            let mut statuses = response.statuses.iter_mut().flatten();
            if let Some(missing) = statuses.find(|it| it.code == status::MISSING_INTERNAL_TOPICS) {
                missing.detail = format!("{}; {failure}.", missing.detail);
            }
        }
    }
}

/// As in Kafka, no topic is created unless the member may create all.
async fn try_create(
    ctx: &Context,
    rights: &Rights<'_>,
    topics: &[InternalTopic],
) -> Result<(), String> {
    let is_denied = |it: &&InternalTopic| {
        rights
            .check_cluster_or_topic(Operation::Create, &it.name)
            .is_err()
    };
    if let Some(topic) = topics.iter().find(is_denied) {
        return Err(format!("Unauthorized to CREATE on topics {}", topic.name));
    }
    let begun = Instant::now();
    for topic in topics.iter().take_while(|_| begun.elapsed() < TIME_LIMIT) {
        let new = NewTopic {
            name: topic.name.clone(),
            partitions: topic.partitions,
            replication_factor: if topic.replication_factor == 0 {
                -1
            } else {
                topic.replication_factor
            },
            assignments: Vec::new(),
            configs: topic
                .configs
                .iter()
                .map(|it| (it.key.clone(), it.value.clone()))
                .collect(),
        };
        // Another member may have been faster.
        if let Err(error) = Mutations::new(ctx, true).create(&new, false).await
            && error.code != ResponseError::TopicAlreadyExists
        {
            // The message may repeat a long value.
            return Err(format!(
                "Creation failed: {} ({:.1000})",
                topic.name, error.message
            ));
        }
    }
    Ok(())
}
