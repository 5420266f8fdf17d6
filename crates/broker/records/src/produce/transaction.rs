//! Batches of transactions. Before one is appended, its partition must be part of the transaction (KIP-890).
//!
//! If the log already has an open transaction of this producer, the coordinator is not asked. So only the
//! first batch of a transaction in a partition needs a round trip to the coordinator. The connection waits
//! for it, so that batches stay in order.

use std::collections::HashMap;

use bytes::{Buf, Bytes};
use dlog_broker_context::Context;
use dlog_broker_context::access::Rights;
use dlog_broker_coordinators::transactions::{self, Membership};
use dlog_security::acl::{Operation, Resource};
use dlog_storage::VerificationGuard;
use dlog_transactions::{Producer, TopicPartition};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::ProduceRequest;

use super::{BatchRefusal, Place, Refusals, named};

/// Clients understand the error TRANSACTION_ABORTABLE from this version on (KIP-890).
const ABORTABLE: i16 = 11;
/// The server adds partitions from this version on (KIP-890).
const ADDS: i16 = 12;

/// Where the fields of a batch are.
const MAGIC_AT: usize = 16;
const ATTRIBUTES_AT: usize = 21;
const PRODUCER_AT: usize = 43;
/// A bit of the attributes.
const TRANSACTIONAL: u16 = 1 << 4;

/// The result of the check before a batch is appended: the guard that the log requires, if it needs one, or the reason to refuse
/// the batch.
pub(super) type Admitted = Result<Option<VerificationGuard>, BatchRefusal>;

/// The batches of a request that are part of a transaction.
#[derive(Default)]
pub(super) struct Admission {
    partitions: HashMap<Place, Admitted>,
}

impl Admission {
    /// `None` for a batch that is not part of a transaction.
    pub(super) fn of(&self, place: Place) -> Option<&Admitted> {
        self.partitions.get(&place)
    }
}

/// The producer of a batch that is part of a transaction.
#[derive(Clone, Copy)]
struct Sender {
    producer: Producer,
    first_sequence: i32,
}

/// The producer of a batch that is part of a transaction. `None` for bytes that are not a batch: the checks
/// before the append refuse those.
fn sender(records: Option<&Bytes>) -> Option<Sender> {
    let records = records?;
    let mut attributes = records.get(ATTRIBUTES_AT..)?;
    let mut producer = records.get(PRODUCER_AT..PRODUCER_AT + 14)?;
    let is_batch = records[MAGIC_AT] == 2;
    (is_batch && attributes.get_u16() & TRANSACTIONAL != 0).then(|| Sender {
        producer: Producer {
            id: producer.get_i64(),
            epoch: producer.get_i16(),
        },
        first_sequence: producer.get_i32(),
    })
}

/// Whether a batch is part of a transaction.
pub(super) fn contains(batch: &Bytes) -> bool {
    sender(Some(batch)).is_some()
}

/// Whether a request has a batch that may be part of a transaction.
pub(super) fn is_transactional(request: &ProduceRequest) -> bool {
    let partitions = request.topic_data.iter().flat_map(|t| &t.partition_data);
    request.transactional_id.is_some()
        || partitions
            .into_iter()
            .any(|partition| sender(partition.records.as_ref()).is_some())
}

/// A reason to refuse every batch of the request.
pub(super) fn refuse_all(rights: &Rights<'_>, request: &ProduceRequest) -> Option<BatchRefusal> {
    let mut senders = request
        .topic_data
        .iter()
        .flat_map(|topic| &topic.partition_data)
        .filter_map(|partition| sender(partition.records.as_ref()));
    let first = senders.next()?;
    let Some(id) = &request.transactional_id else {
        return Some(ResponseError::TransactionalIdAuthorizationFailed.into());
    };
    if let Err(denied) = rights.check(Operation::Write, Resource::transactional_id(id)) {
        return Some(denied.into());
    }
    senders
        .any(|other| other.producer != first.producer)
        .then(|| {
            BatchRefusal::new(
                ResponseError::InvalidProducerIdMapping,
                "Transactional records contained more than one producer ID",
            )
        })
}

/// Checks for each batch whether its partition is part of the transaction.
pub(super) async fn admit(
    ctx: &Context,
    refusals: &Refusals<'_>,
    request: &ProduceRequest,
) -> Admission {
    let mut admission = Admission::default();
    let Some(transactional_id) = request.transactional_id.as_ref() else {
        return admission;
    };
    let membership = Membership::of(ctx.version, ABORTABLE, ADDS);
    let adds = membership == Membership::Add;
    if !adds && !transactions::verification_is_on(&ctx.state) {
        return admission;
    }
    let (mut asked, mut producer) = (Vec::new(), Producer::NONE);
    for (at, topic) in request.topic_data.iter().enumerate() {
        let hosted = ctx
            .state
            .hosted(named(ctx.version, topic.topic_id, &topic.name));
        let is_refused = refusals.of_topic(at, hosted.as_deref()).is_some();
        let hosted = hosted.filter(|_| !is_refused);
        for (index, partition) in topic.partition_data.iter().enumerate() {
            let Some(sender) = sender(partition.records.as_ref()) else {
                continue;
            };
            let place = (at, index);
            let found = hosted.as_ref().and_then(|it| it.partition(partition.index));
            let led = found.filter(|one| one.leads());
            let Some((led, log)) = led.and_then(|one| Some((one, one.log().ok()?))) else {
                // This node may begin to lead the partition while the coordinator is asked about the others. The batch would then
                // be appended without being part of the transaction.
                let elsewhere = ResponseError::NotLeaderOrFollower.into();
                admission.partitions.insert(place, Err(elsewhere));
                continue;
            };
            producer = sender.producer;
            let (id, epoch) = (producer.id, producer.epoch);
            let guard = log.begin_verification(id, epoch, sender.first_sequence, adds);
            admission.partitions.insert(place, Ok(guard));
            if guard.is_some() {
                asked.push((place, led.clone()));
            }
        }
    }
    if asked.is_empty() {
        return admission;
    }
    let partitions = asked
        .iter()
        .map(|(_, led)| TopicPartition::new(&led.topic, led.index));
    let (id, partitions) = (transactional_id.as_str(), partitions.collect());
    let joined = transactions::join(&ctx.state, id, producer, partitions, membership).await;
    for ((place, _), result) in asked.into_iter().zip(joined) {
        if let Err(error) = result {
            let refusal = refusal(error, membership);
            admission.partitions.insert(place, Err(refusal));
        }
    }
    admission
}

/// The error code for the producer. Old clients do not retry some errors, so they get a retriable one
/// instead.
fn refusal(error: ResponseError, membership: Membership) -> BatchRefusal {
    let is_retried = match error {
        ResponseError::InvalidTxnState => {
            return BatchRefusal::new(error, "Partition was not added to the transaction");
        }
        ResponseError::CoordinatorLoadInProgress
        | ResponseError::CoordinatorNotAvailable
        | ResponseError::NotCoordinator => true,
        ResponseError::ConcurrentTransactions => membership != Membership::Add,
        _ => false,
    };
    if is_retried {
        let message = format!(
            "Unable to verify the partition has been added to the transaction. Underlying error: {error}"
        );
        return BatchRefusal::new(ResponseError::NotEnoughReplicas, message);
    }
    error.into()
}
