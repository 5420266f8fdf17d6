//! The fetch sessions of followers. `follower` answers their requests.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::time::Instant;

use super::read::Target;
use crate::host::HostState;
use crate::partitions::{Commits, FetchNotice, Notified, PartitionKey, Slot, SlotQueue, Slots};

/// The sessions of followers, by their nodes.
#[derive(Debug, Default)]
pub struct FollowerSessions(Mutex<BTreeMap<i32, SessionEntry>>);

#[derive(Debug)]
struct SessionEntry {
    id: i32,
    session: Arc<tokio::sync::Mutex<Session>>,
}

/// The session of a follower.
#[derive(Debug)]
pub(super) struct Session {
    pub(super) node: i32,
    /// Epoch of the next request.
    pub(super) epoch: i32,
    pub(super) copied: Slots<CopiedPartition>,
    /// The partitions to look at, the one that waits longest first.
    pub(super) ready: SlotQueue,
    /// The partitions with records in the last answer.
    pub(super) sent: Vec<Slot>,
    pub(super) commits: Arc<Commits>,
    /// Answers with records leave out `commits` until this time.
    pub(super) next_commits: Instant,
    pub(super) news: UnboundedReceiver<FetchNotice>,
    pub(super) tell: UnboundedSender<FetchNotice>,
    pub(super) answer_now: bool,
}

/// A partition that a follower copies.
#[derive(Debug)]
pub(super) struct CopiedPartition {
    pub(super) key: PartitionKey,
    pub(super) target: Target,
    pub(super) told: Notified,
    /// The end of the log at the last look.
    pub(super) seen_end: i64,
    /// The throttle of replication allows no more records of the partition until then.
    pub(super) throttled_until: Option<Instant>,
    /// The next answer must contain the partition, even if nothing has changed.
    pub(super) must_send: bool,
    /// The offsets that were sent to the follower last.
    pub(super) high_watermark: i64,
    pub(super) starts: (i64, Option<i64>),
}

impl FollowerSessions {
    /// The session of a request, and its id. Epoch 0 begins a new session, which ends an earlier one of the node.
    pub(super) fn find(
        &self,
        state: &HostState,
        node: i32,
        (id, epoch): (i32, i32),
    ) -> Result<(i32, Arc<tokio::sync::Mutex<Session>>), ResponseError> {
        let mut sessions = self.0.lock();
        if epoch != 0 {
            let known = sessions.get(&node).filter(|known| known.id == id);
            let known = known.ok_or(ResponseError::FetchSessionIdNotFound)?;
            return Ok((id, known.session.clone()));
        }
        if state.image().broker(node).is_none() {
            return Err(ResponseError::ReplicaNotAvailable);
        }
        let (tell, news) = mpsc::unbounded_channel();
        let random = state.random.uuid().as_u128() as u32;
        let id = i32::try_from(random >> 1).unwrap_or(1).max(1);
        let session = Session {
            node,
            epoch: 0,
            copied: Slots::default(),
            ready: SlotQueue::default(),
            sent: Vec::new(),
            commits: Arc::default(),
            next_commits: Instant::now(),
            news,
            tell: tell.clone(),
            answer_now: false,
        };
        let session = Arc::new(tokio::sync::Mutex::new(session));
        let known = SessionEntry {
            id,
            session: session.clone(),
        };
        state.replication.session_begins(node, tell);
        sessions.insert(node, known);
        Ok((id, session))
    }
}
