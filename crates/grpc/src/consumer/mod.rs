//! `ConsumerService`: single fetches, subscriptions, and commits for groups.
//!
//! * [`answers`]: converts records into messages of a limited size.
//! * [`credits`]: flow control.
//! * [`source`]: the records, from partitions that the client chose or from those of a group.
//! * [`subscription`]: the stream of one subscription.

mod answers;
mod credits;
mod source;
mod subscription;

use std::collections::BTreeMap;
use std::time::Duration;

use dlog_client::{Client, Consumer, ConsumerConfig, Position, Quota, TopicPartition};
use dlog_env::task::boxed;
use kafka_protocol::ResponseError;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use crate::backend::{Backend, Caller};
use crate::login::admitted;
use crate::message_limit::MessageLimit;
use crate::status::{About, invalid, refused, status, stopping};
use crate::streams::MAX_QUEUED_RESPONSES;
use crate::v1::consumer_service_server::ConsumerService;
use crate::v1::position::At;
use crate::v1::{
    self, CommitRequest, CommitResponse, Edge, FetchRequest, FetchResponse, IsolationLevel,
    PartitionOffset, SubscribeRequest, SubscribeResponse,
};
use answers::{MAX_MESSAGE_BYTES, Unsent};
use subscription::Subscription;

/// Longest time that a fetch waits for records.
const MAX_WAIT: Duration = Duration::from_secs(30);

/// The service.
pub struct Consumers {
    backend: Backend,
    stop: CancellationToken,
}

impl Consumers {
    pub fn new(backend: Backend, stop: CancellationToken) -> Self {
        Self { backend, stop }
    }

    async fn fetch_once(
        &self,
        caller: &Caller,
        request: FetchRequest,
    ) -> Result<Response<FetchResponse>, Status> {
        let bound = |name: &str, value: i32, most: usize| match usize::try_from(value) {
            Ok(0) => Ok(most),
            Ok(value) => Ok(value.min(most)),
            Err(_) => Err(invalid(&format!(
                "{name} is {value}: it must not be negative"
            ))),
        };
        let max_records = bound("max_records", request.max_records, usize::MAX)?;
        let max_bytes = bound("max_bytes", request.max_bytes, MAX_MESSAGE_BYTES)?;
        let limit = MessageLimit::new(request.max_message_bytes)?;
        let max_wait = u64::try_from(request.max_wait_ms)
            .map_err(|_| invalid("max_wait_ms must not be negative"))?;
        let until = Instant::now() + Duration::from_millis(max_wait).min(MAX_WAIT);
        let from = position(request.from.as_ref())?
            .ok_or_else(|| invalid("from is missing: it sets the start position"))?;
        let committed_only = committed_only(request.isolation_level)?;
        let about = About::partition(&request.topic, request.partition);
        let wrong = |error| status(&error, about);

        self.backend.check_quota(caller, Quota::Fetch)?;
        let client = self.backend.lease(caller).await?;
        let config = |max_wait| ConsumerConfig {
            max_wait,
            committed_only,
            ..answers::fetching()
        };
        let partitions = [request.partition];
        let wait = until.saturating_duration_since(Instant::now());
        let mut consumer = Consumer::new(
            client.clone(),
            &request.topic,
            &partitions,
            from,
            config(wait),
        )
        .await
        .map_err(wrong)?;
        let (mut unsent, mut end) = (Unsent::new(limit), 0);
        let records = loop {
            let at = (request.topic.as_str().into(), request.partition);
            let fetched = consumer.poll().await.map_err(wrong)?;
            // An answer without records may come before the end, while the leader downloads offloaded ones.
            end = fetched.last().map_or(end, |fetched| fetched.end);
            unsent.add(fetched.into_iter().map(|fetched| (at.clone(), fetched)));
            let next = unsent.next(max_records, max_bytes);
            let next = next.map_err(wrong)?;
            if next.is_none()
                && let Some(throttled) = client.current_throttle()
            {
                return Err(wrong(throttled));
            }
            match next {
                Some(records) => break records,
                None if Instant::now() < until => {}
                None => {
                    let next = consumer.positions().next();
                    let next_offset = next.map_or(0, |(_, offset)| offset);
                    break v1::Records {
                        topic: request.topic.clone(),
                        partition: request.partition,
                        records: Vec::new(),
                        next_offset,
                        end_offset: end.max(next_offset),
                    };
                }
            }
        };
        client.done();
        Ok(Response::new(FetchResponse {
            records: Some(records),
        }))
    }
}

#[tonic::async_trait]
impl ConsumerService for Consumers {
    async fn fetch(
        &self,
        request: Request<FetchRequest>,
    ) -> Result<Response<FetchResponse>, Status> {
        let (caller, request) = admitted(request)?;
        let fetching = self.fetch_once(&caller, request);
        // A fetch that waits for records must not delay the shutdown of this node.
        tokio::select! {
            biased;
            () = self.stop.cancelled() => Err(stopping()),
            fetched = self.backend.serve(&caller, fetching) => fetched,
        }
    }

    type SubscribeStream = ReceiverStream<Result<SubscribeResponse, Status>>;

    async fn subscribe(
        &self,
        request: Request<Streaming<SubscribeRequest>>,
    ) -> Result<Response<Self::SubscribeStream>, Status> {
        let (caller, requests) = admitted(request)?;
        let (answers, out) = mpsc::channel(MAX_QUEUED_RESPONSES);
        let (backend, stop) = (self.backend.clone(), self.stop.clone());
        tokio::spawn(boxed(async move {
            let lease = backend.lease_for_stream(&caller);
            let serving = Subscription::serve(lease, requests, answers.clone(), stop);
            if let Err(status) = backend.serve(&caller, serving).await {
                tracing::debug!(%status, "a subscription ended");
                // Ignore an error here: the client may have disconnected.
                let _ = answers.send(Err(status)).await;
            }
        }));
        Ok(Response::new(ReceiverStream::new(out)))
    }

    async fn commit(
        &self,
        request: Request<CommitRequest>,
    ) -> Result<Response<CommitResponse>, Status> {
        let (caller, request) = admitted(request)?;
        if request.group.is_empty() {
            return Err(invalid("group is missing"));
        }
        let offsets = offsets(&request.offsets)?;
        let client = self.backend.lease(&caller).await?;
        // A negative epoch commits for a group without members.
        let epoch = match request.member_id.is_empty() {
            true => -1,
            false => request.member_epoch,
        };
        let committed = client.commit_as(&request.group, &request.member_id, epoch, &offsets);
        committed.await.map_err(|error| match error.response_error() {
            Some(error @ ResponseError::UnknownMemberId) if request.member_id.is_empty() => {
                let message = "the group has members: commit as one of them, with member_id and member_epoch";
                refused(error, message, About::default())
            }
            _ => {
                // With a single offset, the error is about its partition.
                let about = match &request.offsets[..] {
                    [only] => About::partition(&only.topic, only.partition),
                    _ => About::default(),
                };
                status(&error, about)
            }
        })?;
        client.done();
        Ok(Response::new(CommitResponse {}))
    }
}

/// Converts a position; `None` if the request has none.
fn position(position: Option<&v1::Position>) -> Result<Option<Position>, Status> {
    let Some(position) = position else {
        return Ok(None);
    };
    let position = match position.at {
        Some(At::Offset(offset)) if offset >= 0 => Position::Offset(offset),
        Some(At::Offset(offset)) => {
            return Err(invalid(&format!("offset {offset} must not be negative")));
        }
        Some(At::TimestampMs(ms)) => Position::Timestamp(ms),
        Some(At::Edge(edge)) => match Edge::try_from(edge) {
            Ok(Edge::Beginning) => Position::Beginning,
            Ok(Edge::End) => Position::End,
            _ => {
                return Err(invalid(&format!(
                    "{edge} is not an edge: use EDGE_BEGINNING or EDGE_END"
                )));
            }
        },
        None => {
            return Err(invalid(
                "a position needs an edge, an offset or a timestamp",
            ));
        }
    };
    Ok(Some(position))
}

fn committed_only(level: i32) -> Result<bool, Status> {
    match IsolationLevel::try_from(level) {
        Ok(IsolationLevel::Unspecified | IsolationLevel::ReadCommitted) => Ok(true),
        Ok(IsolationLevel::ReadUncommitted) => Ok(false),
        Err(_) => Err(invalid(&format!("{level} is not an isolation level"))),
    }
}

fn offsets(offsets: &[PartitionOffset]) -> Result<BTreeMap<TopicPartition, i64>, Status> {
    if offsets.is_empty() {
        return Err(invalid("offsets is empty"));
    }
    let mut by_partition = BTreeMap::new();
    for entry in offsets {
        let offset = entry.offset;
        if offset < 0 {
            return Err(invalid(&format!("offset {offset} must not be negative")));
        }
        by_partition.insert((entry.topic.as_str().into(), entry.partition), offset);
    }
    Ok(by_partition)
}

/// The current offset of a position.
async fn resolve(
    client: &Client,
    at: &TopicPartition,
    position: Position,
    committed: bool,
) -> Result<i64, Status> {
    let found = client.offsets(&at.0, &[at.1], position, committed).await;
    let found = found.map_err(|error| status(&error, About::partition(&at.0, at.1)))?;
    Ok(found.get(&at.1).copied().unwrap_or(0))
}
