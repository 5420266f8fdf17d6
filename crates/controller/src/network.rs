//! Raft's requests to the other controllers. The transport between nodes is a [`Transport`].

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use dlog_env::transfer::send_time;
use dlog_metadata::MetadataImage;
use futures_util::future::BoxFuture;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::SnapshotOf;
use openraft::{BasicNode, OptionalSend, RaftNetworkFactory, RaftNetworkV2};

use crate::codec::SnapshotAbout;
use crate::types::{RaftTypes, Vote, VoterId};
use crate::wire::{Answer, Call};

/// How long a follower may take to install a snapshot of the whole metadata.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(60);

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
    /// Set when a voter with a newer log rejects this node's vote request.
    pub(crate) is_behind: Arc<AtomicBool>,
}

impl RaftNetworkFactory<RaftTypes> for Network {
    type Network = Peer;

    async fn new_client(&mut self, to: VoterId, node: &BasicNode) -> Peer {
        Peer {
            transport: self.transport.clone(),
            is_behind: self.is_behind.clone(),
            to,
            address: node.addr.clone(),
        }
    }
}

/// Another controller.
pub(crate) struct Peer {
    transport: Arc<dyn Transport>,
    is_behind: Arc<AtomicBool>,
    to: VoterId,
    address: String,
}

impl Peer {
    /// Sends a request. Its time limit is `timeout`, and more for a large one. Raft gives entries only the time of a heartbeat, and
    /// sends the same ones again after a timeout, so a slow follower would never get them.
    async fn call(&self, call: Call, timeout: Duration) -> Result<Answer, Unreachable<RaftTypes>> {
        let asked = async {
            let request = serde_json::to_vec(&call).map_err(io::Error::other)?;
            let timeout = (timeout + send_time(request.len())).min(SNAPSHOT_TIMEOUT);
            let (transport, address) = (&self.transport, self.address.clone());
            let answer = transport.call(self.to, address, request.into(), timeout);
            let answer: Answer =
                serde_json::from_slice(&answer.await?).map_err(io::Error::other)?;
            Ok::<_, io::Error>(answer)
        };
        asked.await.map_err(|error| Unreachable::new(&error))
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
    ) -> Result<AppendEntriesResponse<RaftTypes>, RPCError<RaftTypes>> {
        let answer = self.call(request.into(), option.soft_ttl()).await?;
        Ok(answer.appended().map_err(unusable)?)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<RaftTypes>,
        option: RPCOption,
    ) -> Result<VoteResponse<RaftTypes>, RPCError<RaftTypes>> {
        let call = Call::vote(&request, false);
        let answer = self.call(call, option.soft_ttl()).await?;
        let voted = answer.voted().map_err(unusable)?;
        if !voted.vote_granted && voted.last_log_id > request.last_log_id {
            self.is_behind.store(true, Ordering::Relaxed);
        }
        Ok(voted)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<RaftTypes>,
        option: RPCOption,
    ) -> Result<VoteResponse<RaftTypes>, RPCError<RaftTypes>> {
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
            answer = self.call(call, SNAPSHOT_TIMEOUT) => answer?,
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
