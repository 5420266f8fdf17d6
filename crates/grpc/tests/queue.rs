use std::collections::BTreeMap;

use dlog_client::{Consumer, ConsumerConfig, Position, ShareConsumer, ShareConsumerConfig};
use dlog_grpc::v1::queue_service_client::QueueServiceClient;
use dlog_grpc::v1::receive_request::Request;
use dlog_grpc::v1::receive_response::Response;
use dlog_grpc::v1::{
    AcceptJob, ExtendLock, Job, ProduceRequest, ReceiveRequest, ReceiveResponse, ReceiveStart,
    RejectJob, ReleaseJob, StopReceiving,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Code, Status, Streaming};

use crate::common::{EVENT_TIMEOUT, MESSAGE_LIMIT, Node, value, value_size};

/// A node whose topic `jobs` has this many records for the group `workers`.
async fn with_jobs(count: usize, settings: &[(&str, &str)]) -> Node {
    let node = Node::start_with(None, &[("group.share.min.record.lock.duration.ms", "1000")]).await;
    node.create("jobs", 1, &[]).await;
    let enable = ("errors.deadletterqueue.group.enable", "true");
    node.create("dlq.jobs", 1, &[enable]).await;
    let common = [
        ("share.auto.offset.reset", "earliest"),
        ("errors.deadletterqueue.topic.name", "dlq.jobs"),
        ("dlog.share.retry.backoff.ms", "0"),
    ];
    let settings = BTreeMap::from_iter(common.iter().chain(settings).copied()).into_iter();
    let settings = Vec::from_iter(settings.map(|it| (it.0.to_owned(), Some(it.1.to_owned()))));
    let client = node.kafka().await;
    client
        .change_group_settings("workers", &settings)
        .await
        .unwrap();
    let request = ProduceRequest {
        topic: "jobs".to_owned(),
        records: (0..count).map(|it| value(it.to_string())).collect(),
    };
    node.producer(0).await.produce(request).await.unwrap();
    node
}

struct Worker {
    requests: mpsc::UnboundedSender<ReceiveRequest>,
    responses: Streaming<ReceiveResponse>,
}

impl Worker {
    async fn start(node: &Node, topic: &str, group: &str, max_jobs: i32) -> Self {
        let start = ReceiveStart {
            topics: vec![topic.to_owned()],
            group: group.to_owned(),
            max_jobs,
            max_message_bytes: MESSAGE_LIMIT,
        };
        Self::start_with(node, start).await
    }

    async fn start_with(node: &Node, start: ReceiveStart) -> Self {
        let (requests, sent) = mpsc::unbounded_channel();
        let mut client = QueueServiceClient::new(node.channel(0).await);
        let responses = client.receive(UnboundedReceiverStream::new(sent)).await;
        let worker = Self {
            requests,
            responses: responses.unwrap().into_inner(),
        };
        worker.send(Request::Start(start));
        worker
    }

    fn send(&self, request: Request) {
        let request = Some(request);
        self.requests.send(ReceiveRequest { request }).unwrap();
    }

    /// The next response that is not a heartbeat.
    async fn next(&mut self) -> Result<Response, Status> {
        let reading = async {
            loop {
                match self.responses.message().await?.unwrap().response.unwrap() {
                    Response::Heartbeat(_) => {}
                    response => return Ok(response),
                }
            }
        };
        tokio::time::timeout(EVENT_TIMEOUT, reading).await.unwrap()
    }

    async fn job(&mut self) -> Job {
        match self.next().await {
            Ok(Response::Job(job)) => job,
            other => panic!("{other:?}"),
        }
    }

    /// Returns the reason of the error, if there is one.
    async fn call(&mut self, request: Request) -> Option<String> {
        self.send(request);
        match self.next().await {
            Ok(Response::Result(result)) => result.error.map(|it| it.reason),
            other => panic!("{other:?}"),
        }
    }
}

fn accept(job: &Job) -> Request {
    Request::Accept(AcceptJob { job_id: job.id })
}

fn attempt(job: &Job) -> (i64, i32) {
    (job.record.as_ref().unwrap().offset, job.delivery_count)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_accepts_releases_and_rejects_jobs_up_to_its_limit() {
    let node = with_jobs(4, &[]).await;
    let mut worker = Worker::start(&node, "jobs", "workers", 2).await;
    let (first, second) = (worker.job().await, worker.job().await);
    assert_eq!([attempt(&first), attempt(&second)], [(0, 1), (1, 1)]);

    // The third job is left for a Kafka client in the same group.
    let config = ShareConsumerConfig::new("workers", vec!["jobs".to_owned()]);
    let mut other = ShareConsumer::join(node.kafka().await, config)
        .await
        .unwrap();
    let polled = loop {
        let polled = other.poll(1).await.unwrap();
        if !polled.records().is_empty() {
            break polled;
        }
    };
    assert_eq!(polled.records()[0].record.offset, 2);

    let release = Request::Release(ReleaseJob { job_id: first.id });
    assert_eq!(worker.call(release).await, None);
    let again = worker.job().await;
    assert_eq!(attempt(&again), (0, 2));
    assert_eq!(
        worker.call(accept(&first)).await.unwrap(),
        "INVALID_REQUEST"
    );
    let reject = RejectJob {
        job_id: again.id,
        reason: "ü".repeat(600),
    };
    assert_eq!(worker.call(Request::Reject(reject)).await, None);
    let last = worker.job().await;
    assert_eq!(attempt(&last), (3, 1));
    worker.send(Request::Stop(StopReceiving {}));
    assert!(matches!(worker.next().await, Ok(Response::Stopped(_))));
    assert_eq!(worker.call(accept(&second)).await, None);

    // Closing the stream stores the last outcome first.
    worker.send(accept(&last));
    drop(worker.requests);
    let mut results = 0;
    while let Some(message) = worker.responses.message().await.unwrap() {
        results += usize::from(
            matches!(message.response, Some(Response::Result(it)) if it.error.is_none()),
        );
    }
    assert_eq!(results, 1);

    let (from, config) = (Position::Beginning, ConsumerConfig::default());
    let mut reader = Consumer::new(node.kafka().await, "dlq.jobs", &[0], from, config)
        .await
        .unwrap();
    let dead_letter = loop {
        let fetched = reader.poll().await.unwrap();
        if let Some(record) = fetched.iter().flat_map(|it| it.records("dlq.jobs")).next() {
            break record.unwrap();
        }
    };
    let reason = dead_letter.headers.last().unwrap();
    assert_eq!(reason.key, "__dlq.errors.reason");
    assert_eq!(reason.value.as_ref().unwrap(), &"ü".repeat(500));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_extended_lock_outlasts_one_that_expires() {
    let node = with_jobs(2, &[("share.record.lock.duration.ms", "3000")]).await;
    let mut worker = Worker::start(&node, "jobs", "workers", 2).await;
    let (extended, neglected) = (worker.job().await, worker.job().await);
    assert_eq!(extended.lock_duration_ms, 3000);
    let mut other = Worker::start(&node, "jobs", "workers", 1).await;
    let extending = async {
        loop {
            let job_id = extended.id;
            worker.send(Request::Extend(ExtendLock { job_id }));
            tokio::time::sleep(std::time::Duration::from_millis(300)).await;
        }
    };
    let taken_over = tokio::select! {
        job = other.job() => job,
        () = extending => unreachable!(),
    };
    assert_eq!(attempt(&taken_over), (1, 2));
    // Both may share a request, which the leader refuses as a whole.
    worker.send(accept(&neglected));
    worker.send(accept(&extended));
    let mut errors = BTreeMap::new();
    while errors.len() < 2 {
        let Response::Result(result) = worker.next().await.unwrap() else {
            panic!("no job is ready");
        };
        if !result.is_extension {
            errors.insert(result.job_id, result.error.map(|it| it.reason));
        }
    }
    assert_eq!(errors[&extended.id], None);
    assert_eq!(
        errors[&neglected.id].as_deref(),
        Some("INVALID_RECORD_STATE")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broken_stream_returns_its_jobs_and_an_invalid_start_is_refused() {
    let node = with_jobs(1, &[("share.record.lock.duration.ms", "60000")]).await;
    for count in [1, 2] {
        let mut worker = Worker::start(&node, "jobs", "workers", 0).await;
        assert_eq!(attempt(&worker.job().await), (0, count));
    }
    for (topic, group, max_jobs, code) in [
        ("jobs", "", 1, Code::InvalidArgument),
        ("jobs", "workers", -1, Code::InvalidArgument),
        ("jobs", "workers", 1001, Code::InvalidArgument),
        ("missing", "workers", 1, Code::NotFound),
    ] {
        let mut worker = Worker::start(&node, topic, group, max_jobs).await;
        assert_eq!(worker.next().await.unwrap_err().code(), code);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_jobs_of_a_broken_stream_wait_for_their_backoff() {
    let node = with_jobs(1, &[("dlog.share.retry.backoff.ms", "2000")]).await;
    let mut crashing = Worker::start(&node, "jobs", "workers", 1).await;
    crashing.job().await;
    let crashed_at = std::time::Instant::now();
    drop(crashing);
    let mut other = Worker::start(&node, "jobs", "workers", 1).await;
    assert_eq!(attempt(&other.job().await), (0, 2));
    assert!(crashed_at.elapsed().as_millis() >= 1_990);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_that_is_silent_for_a_lock_duration_gets_no_jobs_until_it_sends_a_message() {
    let node = with_jobs(1, &[("share.record.lock.duration.ms", "2000")]).await;
    let mut frozen = Worker::start(&node, "jobs", "workers", 4).await;
    let job = frozen.job().await;
    let redelivery = tokio::time::timeout(std::time::Duration::from_secs(3), frozen.job());
    assert!(redelivery.await.is_err());
    frozen.send(accept(&job));
    let again = loop {
        if let Response::Job(job) = frozen.next().await.unwrap() {
            break job;
        }
    };
    assert_eq!(attempt(&again), (0, 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_oversized_job_is_reported_and_its_neighbours_run_once() {
    let node = with_jobs(1, &[("dlog.share.fetch.adaptive.enable", "false")]).await;
    node.write_zeros("jobs", &[5 << 20, 3 << 20, 1]).await;
    let mut worker = Worker::start(&node, "jobs", "workers", 4).await;
    let mut jobs = vec![worker.job().await];
    for (offset, size) in [(1, None), (2, Some(3 << 20)), (3, Some(1))] {
        let job = worker.job().await;
        assert_eq!(attempt(&job), (offset, 1));
        assert_eq!(value_size(job.record.as_ref().unwrap()), size);
        jobs.push(job);
    }
    for job in &jobs {
        assert_eq!(worker.call(accept(job)).await, None);
    }
}
