//! One subscription: sends records as the client's credits allow, and handles the client's requests meanwhile.
//!
//! Invariants: the server fetches nothing while fetched records wait for the client. After a seek or a revocation, no record that
//! was fetched before it is sent. A client that does not read blocks at most its own partitions, and only until the group removes
//! it.

use std::collections::BTreeMap;
use std::time::Duration;

use dlog_client::{Client, GroupEvent, TopicPartition};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};

use super::answers::{MAX_MESSAGE_BYTES, Unsent};
use super::credits::Credits;
use super::source::{Source, by_topic};
use super::{offsets, position, resolve};
use crate::backend::Lease;
use crate::message_limit::MessageLimit;
use crate::status::{About, detail, invalid, refused, status, status_detail, stopping, unreadable};
use crate::streams::{HEARTBEAT_INTERVAL, read_start};
use crate::v1::subscribe_request::Request as RequestKind;
use crate::v1::subscribe_response::Response as Answer;
use crate::v1::{
    Assignment, Committed, ErrorDetail, Heartbeat, Revocation, Seek, Seeked, SubscribeRequest,
    SubscribeResponse,
};

/// Time that a client has to finish with revoked partitions.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);

/// A subscription.
pub struct Subscription {
    client: Lease,
    source: Source,
    committed_only: bool,
    unsent: Unsent,
    credits: Credits,
    answers: mpsc::Sender<Result<SubscribeResponse, Status>>,
    heartbeat_at: Instant,
    /// The member epoch that was last sent to the client.
    member_epoch: i32,
    /// Time at which revoked partitions are released, even if the client has not released them.
    release_at: Option<Instant>,
}

impl Subscription {
    /// Serves a client until it disconnects or this node stops.
    pub async fn serve(
        lease: impl Future<Output = Result<Lease, Status>>,
        mut requests: Streaming<SubscribeRequest>,
        answers: mpsc::Sender<Result<SubscribeResponse, Status>>,
        stop: CancellationToken,
    ) -> Result<(), Status> {
        let start_of = |first: SubscribeRequest| match first.request {
            Some(RequestKind::Start(start)) => Some(start),
            _ => None,
        };
        let start = read_start(&mut requests, start_of).await?;
        let credits = match &start.credits {
            Some(granted) => Credits::begin(granted)?,
            None => Credits::default(),
        };
        let limit = MessageLimit::new(start.max_message_bytes)?;
        let client = lease.await?;
        let mut subscription = Self {
            source: Source::begin(Client::clone(&client), &start).await?,
            committed_only: super::committed_only(start.isolation_level)?,
            client,
            unsent: Unsent::new(limit),
            credits,
            answers,
            heartbeat_at: Instant::now() + HEARTBEAT_INTERVAL,
            member_epoch: 0,
            release_at: None,
        };
        let stopped = tokio::select! {
            biased;
            () = stop.cancelled() => Err(stopping()),
            served = subscription.run(requests) => served,
        };
        // After a member has left, others continue with its partitions at once.
        if let Source::Group(member) = subscription.source {
            member.leave().await;
        }
        stopped
    }

    async fn run(&mut self, mut requests: Streaming<SubscribeRequest>) -> Result<(), Status> {
        self.assigned().await?;
        let mut is_open = true;
        loop {
            while let Some((records, bytes)) = self.credits.allowed() {
                let next = self.unsent.next(records, bytes.min(MAX_MESSAGE_BYTES));
                let next = next.map_err(|error| status(&error, About::default()))?;
                let Some(records) = next else { break };
                self.credits.spend(&records);
                self.answer(Answer::Records(records)).await?;
            }
            // Without credits the member is not polled. If that lasts too long, the group moves its partitions to others.
            let wants_records = self.unsent.is_empty() && self.credits.allowed().is_some();
            let answers = self.answers.clone();
            tokio::select! {
                biased;
                () = answers.closed() => return Ok(()),
                request = requests.message(), if is_open => match request.map_err(unreadable)? {
                    Some(request) => self.request(request).await?,
                    None => is_open = false,
                },
                () = until(self.release_at) => self.release().await?,
                () = tokio::time::sleep_until(self.heartbeat_at) => {
                    self.answer(Answer::Heartbeat(Heartbeat {})).await?;
                }
                event = self.source.next(wants_records) => self.event(event?).await?,
            }
        }
    }

    async fn event(&mut self, event: GroupEvent) -> Result<(), Status> {
        match event {
            GroupEvent::Records(fetched) => {
                self.unsent.add(fetched.into_iter());
                let epoch = self.source.member().map(|member| member.member_epoch());
                match epoch.is_some_and(|epoch| epoch != self.member_epoch) {
                    true => self.assigned().await,
                    false => Ok(()),
                }
            }
            GroupEvent::Assigned(_) => self.assigned().await,
            GroupEvent::Revoked(revoked) => {
                self.unsent.drop_of(|at| revoked.contains(at));
                self.release_at = Some(Instant::now() + RELEASE_TIMEOUT);
                let partitions = by_topic(revoked.iter());
                self.answer(Answer::Revocation(Revocation { partitions }))
                    .await
            }
            GroupEvent::Lost(lost) => {
                self.unsent.drop_of(|at| lost.contains(at));
                self.release_at = None;
                self.assigned().await
            }
        }
    }

    async fn request(&mut self, request: SubscribeRequest) -> Result<(), Status> {
        match request.request {
            Some(RequestKind::Credits(granted)) => self.credits.grant(&granted),
            Some(RequestKind::Seek(seek)) => {
                let sought = self.seek(&seek).await;
                let (offset, error) = match &sought {
                    Ok(offset) => (*offset, None),
                    Err(status) => (0, Some(status_detail(status))),
                };
                let (topic, partition) = (seek.topic, seek.partition);
                self.answer(Answer::Seeked(Seeked {
                    topic,
                    partition,
                    offset,
                    error,
                }))
                .await
            }
            Some(RequestKind::Commit(commit)) => {
                let error = match offsets(&commit.offsets) {
                    Ok(offsets) => self.commit(&offsets).await?,
                    Err(status) => Some(status_detail(&status)),
                };
                self.answer(Answer::Committed(Committed { error })).await
            }
            Some(RequestKind::Release(_)) => self.release().await,
            Some(RequestKind::Start(_)) => Err(invalid("start is for the first message only")),
            None => Err(invalid("the request is empty or unknown to this server")),
        }
    }

    /// Moves a partition to another position, and returns its offset. An error does not end the stream.
    async fn seek(&mut self, seek: &Seek) -> Result<i64, Status> {
        let at: TopicPartition = (seek.topic.as_str().into(), seek.partition);
        let to = position(seek.to.as_ref())?.ok_or_else(|| invalid("to is missing"))?;
        let offset = resolve(&self.client, &at, to, self.committed_only).await?;
        if !self.source.seek(&at, offset) {
            let error = kafka_protocol::ResponseError::UnknownTopicOrPartition;
            let about = About::partition(&at.0, at.1);
            return Err(refused(
                error,
                "this stream does not read the partition",
                about,
            ));
        }
        self.unsent.drop_of(|of| *of == at);
        Ok(offset)
    }

    /// Commits offsets as the group member. A failed commit does not end the stream.
    async fn commit(
        &mut self,
        offsets: &BTreeMap<TopicPartition, i64>,
    ) -> Result<Option<ErrorDetail>, Status> {
        let member = self.source.member();
        let member = member.ok_or_else(|| {
            invalid("only group members can commit: the start message did not specify a group")
        })?;
        Ok(member
            .commit(offsets)
            .await
            .err()
            .map(|error| detail(&error)))
    }

    /// Releases the revoked partitions.
    async fn release(&mut self) -> Result<(), Status> {
        if self.release_at.take().is_some() {
            if let Some(member) = self.source.member() {
                member.release();
            }
            self.assigned().await?;
        }
        Ok(())
    }

    async fn assigned(&mut self) -> Result<(), Status> {
        let partitions = self.source.partitions();
        let member = self.source.member();
        let (member_id, member_epoch) = member.map_or_else(Default::default, |member| {
            (member.member_id().to_owned(), member.member_epoch())
        });
        self.member_epoch = member_epoch;
        self.answer(Answer::Assignment(Assignment {
            partitions,
            member_id,
            member_epoch,
        }))
        .await
    }

    async fn answer(&mut self, answer: Answer) -> Result<(), Status> {
        let answer = SubscribeResponse {
            response: Some(answer),
        };
        let sent = self.answers.send(Ok(answer)).await;
        self.heartbeat_at = Instant::now() + HEARTBEAT_INTERVAL;
        sent.map_err(|_| Status::cancelled("the client disconnected"))
    }
}

async fn until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}
