//! Raft's requests to the other controllers. The transport between nodes is a [`Transport`].

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dlog_env::transfer::send_time;
use dlog_metadata::MetadataImage;
use futures_util::future::BoxFuture;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::SnapshotOf;
use openraft::{BasicNode, OptionalSend, RaftNetworkFactory, RaftNetworkV2};

use crate::candidacy::Candidacy;
use crate::codec::SnapshotAbout;
use crate::types::{RaftTypes, Vote, VoterId};
use crate::wire::{Answer, Call, last_id};

/// Upper bound of the time limit of any request.
const MAX_TIMEOUT: Duration = Duration::from_secs(60);

/// Time limits of the first and the last attempt to have a snapshot installed. The limit doubles with each attempt.
const FIRST_SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(5);
const LAST_SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(40);

/// Time limit of one attempt of a request that waits for the receiver's disk. The next attempt replaces a broken connection.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(450);

/// Largest number of attempts of such a request.
const MAX_ATTEMPTS: u32 = 32;

/// Carries requests to other controllers, which hand them to [`crate::Controller::serve`].
pub trait Transport: Send + Sync + 'static {
    /// Sends a request to the controller `to`, and waits for the answer. `address` is the node's address when it became a
    /// member; the node may have another one by now.
    fn call(
        &self,
        to: VoterId,
        address: String,
        request: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, io::Result<Bytes>>;

    /// As [`call`](Self::call), for entries and snapshots. Heartbeats and votes must not wait behind these requests.
    fn replicate(
        &self,
        to: VoterId,
        address: String,
        request: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, io::Result<Bytes>> {
        self.call(to, address, request, timeout)
    }
}

/// The transport of a controller without peers. Every call fails.
#[derive(Clone, Copy, Debug)]
pub struct NoPeers;

impl Transport for NoPeers {
    fn call(
        &self,
        to: VoterId,
        _: String,
        _: Bytes,
        _: Duration,
    ) -> BoxFuture<'static, io::Result<Bytes>> {
        let error = io::Error::new(
            io::ErrorKind::NotConnected,
            format!("controller {to} cannot be reached: this one has no peers"),
        );
        Box::pin(async move { Err(error) })
    }
}

/// Opens [`Peer`]s.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) candidacy: Arc<Candidacy>,
}

impl RaftNetworkFactory<RaftTypes> for Network {
    type Network = Peer;

    async fn new_client(&mut self, to: VoterId, node: &BasicNode) -> Peer {
        Peer {
            transport: self.transport.clone(),
            candidacy: self.candidacy.clone(),
            is_for_heartbeats: false,
            to,
            address: node.addr.clone(),
        }
    }

    async fn new_heartbeat_client(&mut self, to: VoterId, node: &BasicNode) -> Peer {
        let mut peer = self.new_client(to, node).await;
        peer.is_for_heartbeats = true;
        peer
    }
}

/// Another controller.
pub(crate) struct Peer {
    transport: Arc<dyn Transport>,
    candidacy: Arc<Candidacy>,
    is_for_heartbeats: bool,
    to: VoterId,
    address: String,
}

impl Peer {
    /// Sends a request once. Its time limit is `timeout`, and more for a large one.
    async fn send(&self, call: &Call, timeout: Duration) -> io::Result<Answer> {
        let leader_term = call.leader_vote().map(|vote| vote.leader_id.term);
        if leader_term.is_some() && leader_term == self.candidacy.resigned_term() {
            return Err(io::Error::other("this controller has resigned"));
        }
        let request = Bytes::from(serde_json::to_vec(call).map_err(io::Error::other)?);
        let timeout = (timeout + send_time(request.len())).min(MAX_TIMEOUT);
        let address = self.address.clone();
        let answer = if leader_term.is_some() && !self.is_for_heartbeats {
            self.transport.replicate(self.to, address, request, timeout)
        } else {
            self.transport.call(self.to, address, request, timeout)
        };
        serde_json::from_slice(&answer.await?).map_err(io::Error::other)
    }

    async fn call(&self, call: Call, timeout: Duration) -> Result<Answer, Unreachable<RaftTypes>> {
        let answer = self.send(&call, timeout).await;
        answer.map_err(|error| Unreachable::new(&error))
    }

    /// Repeats a request until the receiver has stored it, or `vote` is no longer the vote of this node. Raft itself would
    /// send a later term or more entries. These need another sync, so a slow receiver would never answer in time.
    async fn call_until_stored(
        &self,
        call: Call,
        vote: Vote,
    ) -> Result<Answer, Unreachable<RaftTypes>> {
        let mut attempts = 0;
        loop {
            let error = match self.send(&call, ATTEMPT_TIMEOUT).await {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            attempts += 1;
            let may_pass = match error.kind() {
                io::ErrorKind::TimedOut => attempts < MAX_ATTEMPTS,
                io::ErrorKind::ConnectionRefused => false,
                // An idle connection may lead to an earlier process.
                _ => attempts == 1,
            };
            if !may_pass || self.candidacy.stored_vote() != Some(vote) {
                return Err(Unreachable::new(&error));
            }
        }
    }

    /// Repeats a snapshot with growing time limits. A receiver that loses power does not close the connection, so a single long
    /// limit would leave it without metadata long after its restart.
    async fn call_until_installed(&self, call: Call) -> Result<Answer, Unreachable<RaftTypes>> {
        let mut timeout = FIRST_SNAPSHOT_TIMEOUT;
        loop {
            let result = self.send(&call, timeout).await;
            let is_late = matches!(&result, Err(error) if error.kind() == io::ErrorKind::TimedOut);
            if !is_late || timeout >= LAST_SNAPSHOT_TIMEOUT {
                return result.map_err(|error| Unreachable::new(&error));
            }
            timeout *= 2;
        }
    }
}

fn unusable(reason: String) -> Unreachable<RaftTypes> {
    Unreachable::from_string(reason)
}

impl RaftNetworkV2<RaftTypes> for Peer {
    type SnapshotData = Arc<MetadataImage>;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<RaftTypes>,
        option: RPCOption,
    ) -> Result<AppendResult<RaftTypes>, RPCError<RaftTypes>> {
        let (vote, previous, sent) = (request.vote, request.prev_log_id, last_id(&request));
        let answer = if self.is_for_heartbeats {
            self.call(request.into(), option.soft_ttl()).await?
        } else {
            self.call_until_stored(request.into(), vote).await?
        };
        Ok(answer.appended(previous, sent).map_err(unusable)?)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<RaftTypes>,
        _: RPCOption,
    ) -> Result<VoteResponse<RaftTypes>, RPCError<RaftTypes>> {
        let _open = self.candidacy.open_request(self.to);
        let call = Call::vote(&request, false);
        let answer = self.call_until_stored(call, request.vote).await?;
        let voted = answer.voted().map_err(unusable)?;
        if !voted.vote_granted && voted.last_log_id > request.last_log_id {
            self.candidacy.note_newer_log(self.to);
        }
        Ok(voted)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<RaftTypes>,
        option: RPCOption,
    ) -> Result<VoteResponse<RaftTypes>, RPCError<RaftTypes>> {
        let term = request.vote.leader_id.term;
        if !self.candidacy.admit_pre_vote(self.to, term) {
            return Err(unusable("this voter does not stand for election yet".to_owned()).into());
        }
        let call = Call::vote(&request, true);
        let answer = self.call(call, option.soft_ttl()).await?;
        Ok(answer.voted().map_err(unusable)?)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<RaftTypes, Arc<MetadataImage>>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<RaftTypes>, StreamingError<RaftTypes>> {
        let meta = &snapshot.meta;
        let about = SnapshotAbout::new(meta.last_log_id, &meta.last_membership);
        let call = Call::snapshot(&vote, about, &snapshot.snapshot);
        let answer = tokio::select! {
            biased;
            answer = self.call_until_installed(call) => answer?,
            closed = cancel => return Err(closed.into()),
        };
        Ok(answer.installed().map_err(unusable)?)
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<RaftTypes>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<RaftTypes>, RPCError<RaftTypes>> {
        let call = Call::transfer(&request);
        let answer = self.call(call, option.soft_ttl()).await?;
        Ok(answer.transferring(&request).map_err(unusable)?)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use dlog_storage::Threads;
    use tokio::time::{Instant, sleep, timeout};

    use super::*;

    /// A follower that needs `install_time` for each snapshot, and may lose power during the first one.
    struct Follower {
        install_time: Duration,
        loses_power: AtomicBool,
    }

    impl Transport for Follower {
        fn call(
            &self,
            to: VoterId,
            _: String,
            _: Bytes,
            time_limit: Duration,
        ) -> BoxFuture<'static, io::Result<Bytes>> {
            let is_lost = self.loses_power.swap(false, Ordering::Relaxed);
            let delay = if is_lost {
                time_limit * 2
            } else {
                self.install_time
            };
            Box::pin(async move {
                timeout(time_limit, sleep(delay)).await?;
                let response = Answer::Installed((&Vote::new(1, to)).into());
                Ok(serde_json::to_vec(&response)?.into())
            })
        }
    }

    /// Returns the simulated time until the follower has confirmed a snapshot.
    async fn send_snapshot(install_time: Duration, loses_power: bool) -> Duration {
        let (id, began) = (VoterId::from(1), Instant::now());
        let mut network = Network {
            transport: Arc::new(Follower {
                install_time,
                loses_power: loses_power.into(),
            }),
            candidacy: Arc::new(Candidacy::new(Threads::System, None)),
        };
        let mut peer = network.new_client(id, &BasicNode::new("follower")).await;
        let snapshot = openraft::Snapshot {
            meta: Default::default(),
            snapshot: Arc::default(),
        };
        let (never, option) = (std::future::pending(), RPCOption::new(Duration::ZERO));
        let sent = peer.full_snapshot(Vote::new(1, id), snapshot, never, option);
        sent.await.unwrap();
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn a_snapshot_is_sent_again_soon_after_a_power_loss_of_its_receiver() {
        assert!(send_snapshot(Duration::ZERO, true).await < Duration::from_secs(10));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_receiver_gets_enough_time_for_a_snapshot() {
        let install_time = Duration::from_secs(35);
        assert!(send_snapshot(install_time, false).await >= install_time);
    }
}
