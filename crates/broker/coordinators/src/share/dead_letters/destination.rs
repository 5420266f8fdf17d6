//! Finds the partition for the dead letters of a share-partition, and sends them there.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use dlog_broker_cluster::plan::NewTopic;
use dlog_broker_cluster::waiting::leads;
use dlog_client::{ClientError, Connection, explain_code};
use dlog_env::Net;
use dlog_metadata::MetadataImage;
use dlog_metadata::configs::broker::DeadLetterValues;
use dlog_metadata::configs::topic::{TAKES_DEAD_LETTERS, TopicValues, takes_dead_letters};
use dlog_storage::record::{BATCH_HEADER_BYTES, BatchBuilder};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ProduceRequest, ProduceResponse};
use uuid::Uuid;

use super::round::Entry;
use crate::share::settings::DeadLetterTarget;
use crate::state::CoordinatorState;

/// The client id of the letters for a partition of this node.
const CLIENT_ID: &str = "dlog-dead-letters";

/// Names the topic by its id. So a topic that was created again gets no letter before it is checked.
const PRODUCE_VERSION: i16 = 13;

/// The time that the leader waits for its replicas.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(5);

/// An upper limit of the size of a request without its batch.
const REQUEST_OVERHEAD_BYTES: u32 = 1024;

/// The partition that gets the letters.
pub(super) struct Destination {
    topic: Arc<str>,
    topic_id: Uuid,
    partition: i32,
    leader: i32,
    /// The most bytes of letters in one batch.
    pub(super) max_bytes: usize,
}

impl Destination {
    /// The destination for a partition with this index. An error has the reason for an operator.
    pub(super) async fn find(
        state: &Arc<CoordinatorState>,
        target: &DeadLetterTarget,
        source: i32,
    ) -> Result<Self, String> {
        let (node, given) = (state.node_id(), state.settings().given.clone());
        let rules = DeadLetterValues::resolve(&state.image(), node, &given);
        let (name, is_automatic) = (&target.topic, target.author.is_none());
        if !is_automatic {
            rules.check_name(name)?;
        }
        let may_create = is_automatic || rules.errors_deadletterqueue_auto_create_topics_enable;
        if may_create && state.image().topic(name).is_none() {
            create(state, name).await?;
        }
        let (image, setting) = (state.image(), TAKES_DEAD_LETTERS.name);
        let missing = || {
            format!("the dead-letter topic {name} does not exist: create it with {setting}=true")
        };
        let topic = image.topic(name).ok_or_else(missing)?;
        if !takes_dead_letters(&topic.configs) {
            return Err(format!(
                "the topic {name} does not accept dead letters: set its {setting} to true"
            ));
        }
        let partition = source
            % i32::try_from(topic.partitions.len())
                .unwrap_or(i32::MAX)
                .max(1);
        let leader = topic.partition(partition).and_then(|it| it.leader);
        let values = TopicValues::resolve(Some(&topic.configs), &image, node, &given);
        let request_bytes = state.settings().clients.socket_request_max_bytes;
        let batch_bytes = request_bytes.saturating_sub(REQUEST_OVERHEAD_BYTES);
        let batch_bytes = batch_bytes.min(values.max_message_bytes);
        Ok(Self {
            topic: topic.name.clone(),
            topic_id: topic.id,
            partition,
            leader: leader.ok_or_else(|| format!("{name}-{partition} has no leader"))?,
            max_bytes: (batch_bytes as usize).saturating_sub(BATCH_HEADER_BYTES),
        })
    }
}

async fn create(state: &Arc<CoordinatorState>, name: &str) -> Result<(), String> {
    let configs = [
        (TAKES_DEAD_LETTERS.name, "true"),
        (TopicValues::message_timestamp_type.name, "CreateTime"),
    ];
    let new = NewTopic {
        name: name.to_owned(),
        partitions: -1,
        replication_factor: -1,
        assignments: Vec::new(),
        configs: configs
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into(),
    };
    match state.create_topic(&new, false).await {
        Err(error) if error.code != ResponseError::TopicAlreadyExists => Err(format!(
            "the dead-letter topic {name} cannot be created: {error}"
        )),
        _ => Ok(()),
    }
}

/// The reason why letters were not written.
pub(super) enum Refusal {
    /// The topic refuses their size or content. `named` has the indexes of the letters at fault, if the answer has them.
    Content {
        named: Vec<usize>,
        reason: String,
    },
    Other(String),
}

/// Sends the letters of one share-partition.
pub(super) struct Sender<'a> {
    state: &'a CoordinatorState,
    inside: Option<&'a (Net, String)>,
    /// The connection through `inside`.
    own: Option<Connection>,
}

impl<'a> Sender<'a> {
    pub(super) fn new(state: &'a CoordinatorState, inside: Option<&'a (Net, String)>) -> Self {
        Self {
            state,
            inside,
            own: None,
        }
    }

    /// Writes the letters of these entries in one batch.
    pub(super) async fn send(
        &mut self,
        to: &Destination,
        entries: &[Entry],
    ) -> Result<(), Refusal> {
        let reason = |why: &dyn std::fmt::Display| format!("{}-{}: {why}", to.topic, to.partition);
        let (mut batch, now_ms) = (BatchBuilder::new(), self.state.now_ms());
        let mut letters = entries.iter().filter_map(|it| it.letter.as_ref());
        let pushed = letters.try_for_each(|letter| letter.push_to(&mut batch, now_ms));
        if pushed.is_ok() && batch.is_empty() {
            return Ok(());
        }
        let batch = pushed
            .and_then(|()| batch.build())
            .map_err(|error| Refusal::Content {
                named: Vec::new(),
                reason: reason(&error),
            })?;
        let data = PartitionProduceData::default()
            .with_index(to.partition)
            .with_records(Some(batch));
        let topic = TopicProduceData::default()
            .with_topic_id(to.topic_id)
            .with_partition_data(vec![data]);
        let request = ProduceRequest::default()
            .with_acks(-1)
            .with_timeout_ms(REPLICATION_TIMEOUT.as_millis() as i32)
            .with_topic_data(vec![topic]);
        let answer = self.call(to, &request).await;
        let answer = answer.map_err(|error| Refusal::Other(reason(&error)))?;
        let result = answer
            .responses
            .iter()
            .flat_map(|it| &it.partition_responses)
            .next();
        let result =
            result.ok_or_else(|| Refusal::Other(reason(&"the response lacks the partition")))?;
        let Some(error) = ResponseError::try_from_code(result.error_code) else {
            return Ok(());
        };
        let of_record = result.record_errors.first();
        let message = of_record.and_then(|it| it.batch_index_error_message.as_deref());
        let message = message.or(result.error_message.as_deref());
        let message = message.filter(|it| !it.is_empty());
        let reason = message.map_or_else(
            || reason(&explain_code(result.error_code)),
            |it| reason(&it),
        );
        Err(match error {
            ResponseError::InvalidRecord
            | ResponseError::MessageTooLarge
            | ResponseError::RecordListTooLarge => {
                let named = result
                    .record_errors
                    .iter()
                    .map(|it| it.batch_index as usize)
                    .collect();
                Refusal::Content { named, reason }
            }
            _ => Refusal::Other(reason),
        })
    }

    async fn call(
        &mut self,
        to: &Destination,
        request: &ProduceRequest,
    ) -> Result<ProduceResponse, ClientError> {
        let Some((net, address)) = self.inside.filter(|_| to.leader == self.state.node_id()) else {
            // The semaphore is never closed.
            let _lane = self.state.share.letters.lanes.acquire().await;
            let cluster = &self.state.cluster;
            let asked = async {
                cluster
                    .lane(to.leader)
                    .await?
                    .call(request, PRODUCE_VERSION)
                    .await
            };
            let is_leader =
                |image: &MetadataImage| leads(image, to.leader, &to.topic, to.partition);
            return cluster
                .while_linked_leader(to.leader, is_leader, pin!(asked))
                .await;
        };
        let connection = match self.own.take().filter(|it| !it.is_closed()) {
            Some(open) => open,
            None => Connection::open(net, address, CLIENT_ID, REPLICATION_TIMEOUT * 2).await?,
        };
        self.own
            .insert(connection)
            .call(request, PRODUCE_VERSION)
            .await
    }
}
