//! `ProducerService`: single messages, and streams that can be resumed on any node.
//!
//! * [`rules`]: chooses the partition of a record, and refuses invalid records.
//! * [`token`]: the state that lets a client resume its stream on another node.
//! * [`writer`]: writes messages, and acknowledges them in order.
//!
//! A resume token contains the stream's sequence number for each partition, so any node can skip records that were already
//! written. Keyless records go to the partitions that had a leader when the stream began. If such a partition stays offline for
//! a minute, the stream fails, and can resume only when the partition is back.

mod rules;
mod token;
mod writer;

use std::collections::HashMap;
use std::time::{Duration, Instant};

use dlog_client::Quota;
use dlog_env::task::boxed;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use crate::backend::{Backend, Caller, Rights};
use crate::login::admitted;
use crate::status::{invalid, stopping, unreadable};
use crate::v1::produce_stream_request::Request as RequestKind;
use crate::v1::producer_service_server::ProducerService;
use crate::v1::{
    ProduceAtRequest, ProduceAtResponse, ProduceRequest, ProduceResponse, ProduceStreamRequest,
    ProduceStreamResponse, ProduceStreamStart, RecordResult,
};
use writer::Writer;

/// Limit of answers that wait for a client that does not read.
const QUEUE: usize = 16;
/// Time limit for the first message of a stream.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// Time that a stream has to acknowledge its open messages when it must end.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);
/// Limits for the number and the age of idle writers, because each has its own connections.
const MAX_IDLE_WRITERS: usize = 64;
const MAX_IDLE_WRITER_AGE: Duration = Duration::from_secs(30);

/// The service.
pub struct Producers {
    backend: Backend,
    stop: CancellationToken,
    /// Idle writers of single calls, by topic and by the rights of their callers. Each serves one call at a time, so that calls do
    /// not wait for each other.
    idle: Mutex<HashMap<(Rights, String), Vec<IdleWriter>>>,
}

/// A writer between two calls.
struct IdleWriter {
    since: Instant,
    /// Version of the metadata that its rules come from.
    metadata: u64,
    writer: Writer,
}

impl Producers {
    pub fn new(backend: Backend, stop: CancellationToken) -> Self {
        Self {
            backend,
            stop,
            idle: Mutex::default(),
        }
    }

    /// A writer with the current rules of the topic.
    async fn writer(
        &self,
        caller: &Caller,
        topic: &str,
        may_create: bool,
    ) -> Result<IdleWriter, Status> {
        self.backend.check_quota(caller, Quota::Produce)?;
        // Read the version first: the next call then notices changes that happen during this one.
        let metadata = self.backend.node().metadata_version();
        let idle = {
            let mut idle = self.idle.lock();
            idle.retain(|_, writers| {
                writers.retain(|idle| idle.since.elapsed() < MAX_IDLE_WRITER_AGE);
                !writers.is_empty()
            });
            let key = (caller.rights().clone(), topic.to_owned());
            idle.get_mut(&key).and_then(Vec::pop)
        };
        if let Some(mut idle) = idle
            && (idle.metadata == metadata || idle.writer.renew().await)
        {
            idle.metadata = metadata;
            return Ok(idle);
        }
        let lease = self.backend.lease(caller).await?;
        Ok(IdleWriter {
            since: Instant::now(),
            metadata,
            writer: Writer::new(lease, topic, &[], may_create).await?,
        })
    }

    fn give_back(&self, caller: &Caller, topic: String, writer: IdleWriter) {
        let mut idle = self.idle.lock();
        if idle.values().map(Vec::len).sum::<usize>() < MAX_IDLE_WRITERS {
            let key = (caller.rights().clone(), topic);
            idle.entry(key).or_default().push(writer);
        }
    }
}

#[tonic::async_trait]
impl ProducerService for Producers {
    async fn produce(
        &self,
        request: Request<ProduceRequest>,
    ) -> Result<Response<ProduceResponse>, Status> {
        let (caller, request) = admitted(request)?;
        if request.records.is_empty() {
            return Err(invalid("records is empty"));
        }
        let writing = async {
            let mut idle = self.writer(&caller, &request.topic, true).await?;
            idle.writer.write(request.records).await?;
            let acknowledged = idle.writer.acknowledged().await?;
            self.give_back(&caller, request.topic.clone(), idle);
            Ok(acknowledged)
        };
        let acknowledged = self.backend.serve(&caller, writing).await?;
        let results: Vec<RecordResult> = acknowledged
            .into_iter()
            .flat_map(|message| message.results)
            .collect();
        match results.iter().all(|result| result.error.is_some()) {
            true => Err(crate::status::all_refused(&request.topic, results.first())),
            false => Ok(Response::new(ProduceResponse { results })),
        }
    }

    async fn produce_at(
        &self,
        request: Request<ProduceAtRequest>,
    ) -> Result<Response<ProduceAtResponse>, Status> {
        let (caller, request) = admitted(request)?;
        let (expected, records) = (request.expected_offset, &request.records);
        let writing = async {
            let mut idle = self.writer(&caller, &request.topic, false).await?;
            let written = idle.writer.write_at(expected, records).await;
            if !idle.writer.is_broken() {
                self.give_back(&caller, request.topic.clone(), idle);
            }
            written
        };
        self.backend.serve(&caller, writing).await?;
        let next_offset = expected + records.len() as i64;
        Ok(Response::new(ProduceAtResponse { next_offset }))
    }

    type ProduceStreamStream = ReceiverStream<Result<ProduceStreamResponse, Status>>;

    async fn produce_stream(
        &self,
        request: Request<Streaming<ProduceStreamRequest>>,
    ) -> Result<Response<Self::ProduceStreamStream>, Status> {
        let (caller, messages) = admitted(request)?;
        let (answers, out) = mpsc::channel(QUEUE);
        let (backend, stop) = (self.backend.clone(), self.stop.clone());
        tokio::spawn(boxed(async move {
            let stream = Stream {
                messages,
                answers: answers.clone(),
                stop,
            };
            let serving = stream.serve(&backend, &caller);
            if let Err(status) = backend.serve(&caller, serving).await {
                tracing::debug!(%status, "a produce stream ended");
                // Ignore an error here: the client may have disconnected.
                let _ = answers.send(Err(status)).await;
            }
        }));
        Ok(Response::new(ReceiverStream::new(out)))
    }
}

/// An open stream of a client that writes records.
struct Stream {
    messages: Streaming<ProduceStreamRequest>,
    answers: mpsc::Sender<Result<ProduceStreamResponse, Status>>,
    stop: CancellationToken,
}

impl Stream {
    async fn serve(mut self, backend: &Backend, caller: &Caller) -> Result<(), Status> {
        let start = self.start().await?;
        let lease = backend.lease_for_stream(caller).await?;
        let mut writer = Writer::new(lease, &start.topic, &start.resume_token, true).await?;
        self.answer(&writer, Vec::new()).await?;
        match self.exchange(&mut writer).await {
            // Acknowledge everything that was written before the stream ends.
            Err(status) => Err(self.finish(&mut writer, status).await),
            Ok(()) => Ok(()),
        }
    }

    /// Writes the client's records until the client ends its side of the stream.
    async fn exchange(&mut self, writer: &mut Writer) -> Result<(), Status> {
        let mut is_open = true;
        while is_open || !writer.is_idle() {
            tokio::select! {
                biased;
                () = self.stop.cancelled() => return Err(stopping()),
                // The client has disconnected, so no one receives further acknowledgements.
                () = self.answers.closed() => return Ok(()),
                acknowledged = writer.acknowledged() => self.answer(writer, acknowledged?).await?,
                message = self.messages.message(), if is_open && writer.has_room() => match message.map_err(unreadable)? {
                    None => is_open = false,
                    Some(message) => match message.request {
                        Some(RequestKind::Records(message)) => writer.write(message.records).await?,
                        Some(RequestKind::Start(_)) => return Err(invalid("start is for the first message only")),
                        None => return Err(invalid("a message has neither start nor records")),
                    },
                },
            }
        }
        Ok(())
    }

    async fn start(&mut self) -> Result<ProduceStreamStart, Status> {
        let first = tokio::time::timeout(START_TIMEOUT, self.messages.message()).await;
        match first
            .unwrap_or(Ok(None))
            .map_err(unreadable)?
            .and_then(|message| message.request)
        {
            Some(RequestKind::Start(start)) => Ok(start),
            _ => Err(invalid("the first message must be start")),
        }
    }

    async fn answer(
        &self,
        writer: &Writer,
        acknowledgements: Vec<crate::v1::Acknowledgement>,
    ) -> Result<(), Status> {
        let answer = ProduceStreamResponse {
            resume_token: writer.token(),
            acknowledgements,
        };
        let sent = self.answers.send(Ok(answer)).await;
        sent.map_err(|_| Status::cancelled("the client disconnected"))
    }

    /// Acknowledges the open messages, for at most [`STOP_TIMEOUT`]. Returns the final status of the stream: `status`, or the
    /// error that prevented an acknowledgement.
    async fn finish(&self, writer: &mut Writer, status: Status) -> Status {
        let finishing = async {
            while !writer.is_idle() && !writer.is_broken() {
                let acknowledged = writer.acknowledged().await?;
                self.answer(writer, acknowledged).await?;
            }
            Ok::<_, Status>(())
        };
        match tokio::time::timeout(STOP_TIMEOUT, finishing).await {
            Ok(Err(status)) => status,
            _ => status,
        }
    }
}
