//! Which batches are refused before they are looked at: all of a request, or those of single topics.

use dlog_broker_cluster::plan::mirrored::check_not_mirrored;
use dlog_broker_context::Context;
use dlog_broker_context::access::Rights;
use dlog_broker_coordinators::internal_topics::{is_closed_to, is_reserved_for_registry};
use dlog_broker_node::partitions::HostedTopic;
use dlog_metadata::mirror::MirrorState;
use dlog_metadata::{MetadataImage, schemas_topic};
use dlog_security::acl::Operation;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::ProduceRequest;
use uuid::Uuid;

use super::{BatchRefusal, named};

/// The refusals of a request. There is one decision for each topic, and nothing is allocated unless a topic is refused.
pub(super) struct Refusals<'a> {
    ctx: &'a Context,
    rights: Rights<'a>,
    whole: Option<BatchRefusal>,
    /// The topics that the caller may not write to, in the order of their places in the request.
    denied: Vec<(usize, BatchRefusal)>,
}

impl<'a> Refusals<'a> {
    /// `whole` is a reason to refuse all batches.
    pub(super) fn of(
        ctx: &'a Context,
        rights: Rights<'a>,
        request: &ProduceRequest,
        whole: Option<BatchRefusal>,
    ) -> Self {
        let whole = whole.or_else(|| {
            let message = || "this cluster is read-only (dlog.read.only)".to_owned();
            let is_read_only = ctx.state.settings().remote.dlog_read_only;
            is_read_only.then(|| BatchRefusal::new(ResponseError::PolicyViolation, message()))
        });
        let mut denied = Vec::new();
        if whole.is_none() {
            for (place, topic) in request.topic_data.iter().enumerate() {
                let named = named(ctx.version, topic.topic_id, &topic.name);
                if let Err(error) = rights.check_topic(Operation::Write, named) {
                    denied.push((place, error.into()));
                }
            }
        }
        Self {
            ctx,
            rights,
            whole,
            denied,
        }
    }

    /// Whether all batches are refused.
    pub(super) fn is_whole(&self) -> bool {
        self.whole.is_some()
    }

    /// The reason to refuse all batches of the topic at this place. `hosted` is the topic, if it is on this node.
    pub(super) fn of_topic(
        &self,
        place: usize,
        hosted: Option<&HostedTopic>,
    ) -> Option<BatchRefusal> {
        if let Some(whole) = &self.whole {
            return Some(whole.clone());
        }
        if let Ok(at) = self
            .denied
            .binary_search_by_key(&place, |(place, _)| *place)
        {
            return Some(self.denied[at].1.clone());
        }
        let (caller, client_id) = (self.ctx.caller(), self.ctx.client_id.as_deref());
        if let Some(refusal) = of_mirror(self.rights.image(), hosted?.id) {
            return Some(refusal);
        }
        let name = &*hosted?.name;
        if is_reserved_for_registry(self.rights.image(), caller.principal(), client_id, name) {
            let message = schemas_topic::rejection("be written directly");
            return Some(BatchRefusal::new(
                ResponseError::InvalidTopicException,
                message,
            ));
        }
        is_closed_to(caller.principal(), client_id, self.rights.mode(), name).then(|| {
            let message = format!("Cannot append to internal topic {name}");
            BatchRefusal::new(ResponseError::InvalidTopicException, message)
        })
    }
}

/// Refuses the producers of a mirrored topic. During its cut-over they retry.
fn of_mirror(image: &MetadataImage, topic: Uuid) -> Option<BatchRefusal> {
    match image.mirrored(topic)?.state {
        MirrorState::Copying => check_not_mirrored(image, topic).err().map(Into::into),
        _ => Some(BatchRefusal::new(
            ResponseError::NotEnoughReplicas,
            "the cut-over of this mirrored topic is under way",
        )),
    }
}
