//! Acknowledges and renews single records, for workers that run several jobs at a time.
//!
//! A session has one request in flight. Acknowledgements that arrive meanwhile share the next request.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dlog_protocol::newer::share::{Acknowledged, AcknowledgementBatch};
use dlog_protocol::newer::share_acknowledge::RejectReason;
use kafka_protocol::messages::ApiKey;
use tokio::sync::{Mutex, oneshot};

use super::session::{Session, ended};
use super::{Acknowledgement, PartitionId};
use crate::error::{ClientError, Result};

/// The acknowledge type that renews a lock.
const RENEW: i8 = 4;

/// The lock on one delivered record. If it is dropped, the record stays locked until the lock expires or the consumer closes.
#[derive(Clone)]
pub struct RecordLock {
    queue: Arc<AcknowledgementQueue>,
    range: LockedRange,
    duration: Duration,
}

impl RecordLock {
    pub(super) fn new(
        queue: &Arc<AcknowledgementQueue>,
        range: LockedRange,
        duration: Duration,
    ) -> Self {
        Self {
            queue: queue.clone(),
            range,
            duration,
        }
    }

    /// The time from the delivery or from a renewal until the lock expires.
    pub fn duration(&self) -> Duration {
        self.duration
    }

    /// Ends the delivery. The future resolves when the leader has stored the outcome; dropping it cancels nothing. The reason of
    /// a rejection goes into the dead letter.
    ///
    /// # Errors
    /// [`ClientError`] if the lock has expired, the leader has changed, or the connection is lost. The group may then deliver the
    /// record again.
    pub fn acknowledge(
        &self,
        outcome: Acknowledgement,
        reason: Option<&str>,
    ) -> impl Future<Output = Result<()>> + Send + use<> {
        self.queue.submit(self.range, outcome as i8, reason)
    }

    /// Restarts the lock's duration.
    ///
    /// # Errors
    /// As [`Self::acknowledge`], or if the group or the broker does not allow renewals.
    pub fn renew(&self) -> impl Future<Output = Result<()>> + Send + use<> {
        self.queue.submit(self.range, RENEW, None)
    }
}

/// Consecutive offsets that a session has acquired.
#[derive(Clone, Copy, Debug)]
pub(super) struct LockedRange {
    pub(super) session_number: u64,
    pub(super) partition: PartitionId,
    /// The first and the last one.
    pub(super) offsets: (i64, i64),
}

/// An acknowledgement that has not been sent.
struct Pending {
    range: LockedRange,
    kind: i8,
    reason: Option<RejectReason>,
    caller: oneshot::Sender<Result<()>>,
}

impl Pending {
    fn finish(self, result: Result<()>) {
        // The caller need not wait for the result.
        let _ = self.caller.send(result);
    }
}

/// The acknowledgements for one leader.
pub(super) struct AcknowledgementQueue {
    session: Arc<Mutex<Session>>,
    address: String,
    pending: parking_lot::Mutex<Vec<Pending>>,
}

impl AcknowledgementQueue {
    pub(super) fn new(session: Arc<Mutex<Session>>, address: String) -> Arc<Self> {
        Arc::new(Self {
            session,
            address,
            pending: parking_lot::Mutex::default(),
        })
    }

    pub(super) fn submit(
        self: &Arc<Self>,
        range: LockedRange,
        kind: i8,
        reason: Option<&str>,
    ) -> impl Future<Output = Result<()>> + Send + use<> {
        let (caller, result) = oneshot::channel();
        let mut pending = self.pending.lock();
        if pending.is_empty() {
            tokio::spawn(self.clone().flush());
        }
        pending.push(Pending {
            range,
            kind,
            reason: reason.map(|it| RejectReason::new(range.partition, range.offsets.0, it)),
            caller,
        });
        let queue = self.clone();
        async move { result.await.unwrap_or_else(|_| Err(ended(&queue.address))) }
    }

    async fn flush(self: Arc<Self>) {
        let mut session = self.session.lock().await;
        let mut sendable = Vec::new();
        let pending = std::mem::take(&mut *self.pending.lock());
        for one in pending {
            if one.range.session_number != session.number {
                one.finish(Err(ended(&self.address)));
            } else if one.kind == RENEW && !session.can_renew() {
                let (address, api) = (self.address.clone(), ApiKey::ShareAcknowledge);
                one.finish(Err(ClientError::Unsupported { address, api }));
            } else {
                sendable.push(one);
            }
        }
        // The sort is stable, so a renewal stays before the end of its delivery.
        sendable.sort_by_key(|it| (it.range.partition, it.range.offsets));
        for one in self.send(&mut session, sendable).await {
            self.send(&mut session, vec![one]).await;
        }
    }

    /// Sends one request. A partition refuses all its acknowledgements if one is invalid, so those are returned, to be sent singly.
    async fn send(&self, session: &mut Session, all: Vec<Pending>) -> Vec<Pending> {
        if all.is_empty() {
            return all;
        }
        let is_renewal = all.iter().any(|it| it.kind == RENEW);
        let reasons = Vec::from_iter(all.iter().filter_map(|it| it.reason.clone()));
        let sent = session.acknowledge_with_reasons(by_topic(&all), is_renewal, &reasons);
        let mut results = BTreeMap::new();
        match sent.await {
            Ok(received) => results.extend(received),
            Err(error) => {
                all.into_iter()
                    .for_each(|it| it.finish(Err(self.copy_of(&error))));
                return Vec::new();
            }
        }
        let (is_single, mut refused) = (all.len() == 1, Vec::new());
        for one in all {
            let what = || {
                format!(
                    "acknowledge offset {} at {}",
                    one.range.offsets.0, self.address
                )
            };
            let result = match results.get(&one.range.partition) {
                Some((code, message)) => ClientError::check(*code, what, message.as_deref()),
                None => Err(ClientError::Incomplete { what: what() }),
            };
            match result {
                Err(error) if !is_single && !error.is_retriable() => refused.push(one),
                result => one.finish(result),
            }
        }
        refused
    }

    fn copy_of(&self, error: &ClientError) -> ClientError {
        match error {
            ClientError::Refused {
                what,
                code,
                message,
            } => ClientError::Refused {
                what: what.clone(),
                code: *code,
                message: message.clone(),
            },
            ClientError::Disconnected { address, reason } => ClientError::Disconnected {
                address: address.clone(),
                reason: reason.clone(),
            },
            other => ClientError::Disconnected {
                address: self.address.clone(),
                reason: other.to_string(),
            },
        }
    }
}

/// The acknowledgements must be sorted.
fn by_topic(all: &[Pending]) -> Vec<Acknowledged> {
    let batch = |it: &Pending| AcknowledgementBatch {
        first: it.range.offsets.0,
        last: it.range.offsets.1,
        kinds: vec![it.kind],
    };
    let partition =
        |same: &[Pending]| (same[0].range.partition.1, same.iter().map(batch).collect());
    let topic = |same: &[Pending]| {
        let partitions = same.chunk_by(|a, b| a.range.partition == b.range.partition);
        (
            same[0].range.partition.0,
            partitions.map(partition).collect(),
        )
    };
    let topics = all.chunk_by(|a, b| a.range.partition.0 == b.range.partition.0);
    topics.map(topic).collect()
}
