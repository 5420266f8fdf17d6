//! The messages between controllers: Raft's requests and answers as JSON.
//!
//! Metadata records are encoded as in the log, so every node that supports the cluster's feature level can read them.
//!
//! *Nodes of older releases read and write these types during a rolling upgrade.* The documentation of `tests/messages` lists the
//! compatible changes. Its samples show the JSON that older releases read.

use std::sync::Arc;

use dlog_metadata::{MetadataImage, MetadataRecord, snapshot};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderError,
    TransferLeaderRequest, VoteRequest, VoteResponse,
};
use openraft::{EntryPayload, Snapshot};
use serde::{Deserialize, Serialize};

use crate::codec::{SnapshotAbout, WrittenId, WrittenMembership};
use crate::controller::Node;
use crate::types::{Change, Entry, LogId, RaftTypes, Vote, VoterId};
use crate::voter::WrittenVote;

/// A request.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Call {
    Append {
        vote: WrittenVote,
        previous: Option<WrittenId>,
        entries: Vec<WrittenEntry>,
        committed: Option<WrittenId>,
    },
    Vote {
        vote: WrittenVote,
        last: Option<WrittenId>,
        /// A pre-vote: the sender asks whether it would get the vote, and the vote does not count.
        is_pre_vote: bool,
        /// The leader requested this election, so voters do not wait until its lease expires.
        is_transfer: bool,
    },
    Snapshot {
        vote: WrittenVote,
        about: SnapshotAbout,
        changes: Vec<Vec<MetadataRecord>>,
    },
    TransferLeader {
        from: WrittenVote,
        to: VoterId,
        last: Option<WrittenId>,
    },
}

/// An entry. Without a change and a membership it is blank.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct WrittenEntry {
    id: WrittenId,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    change: Option<Vec<MetadataRecord>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    membership: Option<WrittenMembership>,
}

/// The answer to a request.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Answer {
    Appended,
    AppendedUpTo(Option<WrittenId>),
    Conflict,
    HigherVote(WrittenVote),
    Voted {
        vote: WrittenVote,
        is_granted: bool,
        last: Option<WrittenId>,
    },
    Installed(WrittenVote),
    Transferring,
    /// The controller rejects the leadership transfer, because its vote or log does not match the request.
    Refused,
    /// The controller cannot answer: it is shutting down, or cannot read the request.
    Failed(String),
}

impl From<Entry> for WrittenEntry {
    fn from(entry: Entry) -> Self {
        let (change, membership) = match entry.payload {
            EntryPayload::Blank => (None, None),
            EntryPayload::Normal(change) => (Some(change.records), None),
            EntryPayload::Membership(membership) => (None, Some((&membership).into())),
        };
        Self {
            id: entry.log_id.into(),
            change,
            membership,
        }
    }
}

impl WrittenEntry {
    fn read(self) -> Result<Entry, String> {
        let payload = match (self.change, self.membership) {
            (Some(records), _) => EntryPayload::Normal(Change { records }),
            (None, Some(membership)) => EntryPayload::Membership(membership.read()?),
            (None, None) => EntryPayload::Blank,
        };
        Ok(Entry {
            log_id: self.id.into(),
            payload,
        })
    }
}

impl From<AppendEntriesRequest<RaftTypes>> for Call {
    fn from(request: AppendEntriesRequest<RaftTypes>) -> Self {
        Self::Append {
            vote: (&request.vote).into(),
            previous: request.prev_log_id.map(Into::into),
            entries: request.entries.into_iter().map(Into::into).collect(),
            committed: request.leader_commit.map(Into::into),
        }
    }
}

impl Call {
    /// The vote of the sender, if only a leader sends this request.
    pub(crate) fn leader_vote(&self) -> Option<Vote> {
        match self {
            Self::Append { vote, .. } | Self::Snapshot { vote, .. } => Some((*vote).into()),
            Self::Vote { .. } | Self::TransferLeader { .. } => None,
        }
    }

    /// The leader's vote and the previous entry, if this is an append without entries.
    pub(crate) fn heartbeat(&self) -> Option<(Vote, Option<LogId>)> {
        match self {
            Self::Append {
                vote,
                previous,
                entries,
                ..
            } if entries.is_empty() => Some(((*vote).into(), previous.map(Into::into))),
            _ => None,
        }
    }

    pub(crate) fn vote(request: &VoteRequest<RaftTypes>, is_pre_vote: bool) -> Self {
        Self::Vote {
            vote: (&request.vote).into(),
            last: request.last_log_id.map(Into::into),
            is_pre_vote,
            is_transfer: request.leadership_transfer_from.is_some(),
        }
    }

    pub(crate) fn snapshot(vote: &Vote, about: SnapshotAbout, image: &MetadataImage) -> Self {
        Self::Snapshot {
            vote: vote.into(),
            about,
            changes: snapshot::changes(image).collect(),
        }
    }

    pub(crate) fn transfer(request: &TransferLeaderRequest<RaftTypes>) -> Self {
        Self::TransferLeader {
            from: request.from_leader().into(),
            to: *request.to_node_id(),
            last: request.last_log_id().copied().map(Into::into),
        }
    }

    /// With `has_no_leader` this node knows that the leader has resigned or ended. It then votes at once, as if the leader had
    /// requested the election, because the lease of such a leader needs no protection.
    pub(crate) fn of_leaderless(mut self, has_no_leader: bool) -> Self {
        if let Self::Vote { is_transfer, .. } = &mut self {
            *is_transfer |= has_no_leader;
        }
        self
    }

    /// Hands the request to Raft. `own_vote` is the receiver's vote, whose lease a leadership transfer overrides.
    pub(crate) async fn answer(self, node: &Node, own_vote: Option<Vote>) -> Answer {
        match self.ask(node, own_vote).await {
            Ok(answer) => answer,
            Err(reason) => Answer::Failed(reason),
        }
    }

    async fn ask(self, node: &Node, own_vote: Option<Vote>) -> Result<Answer, String> {
        match self {
            Self::Append {
                vote,
                previous,
                entries,
                committed,
            } => {
                let entries: Result<_, _> = entries.into_iter().map(WrittenEntry::read).collect();
                let request = AppendEntriesRequest {
                    vote: vote.into(),
                    prev_log_id: previous.map(Into::into),
                    entries: entries?,
                    leader_commit: committed.map(Into::into),
                };
                let sent = last_id(&request);
                let appended = node.append_entries(request).await;
                Ok(match appended.map_err(|error| error.to_string())? {
                    Ok(last) if last == sent => Answer::Appended,
                    Ok(last) => Answer::AppendedUpTo(last.map(Into::into)),
                    Err(AppendError::Conflict { .. }) => Answer::Conflict,
                    Err(AppendError::HigherVote(vote)) => Answer::HigherVote((&vote).into()),
                })
            }
            Self::Vote {
                vote,
                last,
                is_pre_vote,
                is_transfer,
            } => {
                let request = VoteRequest {
                    vote: vote.into(),
                    last_log_id: last.map(Into::into),
                    leadership_transfer_from: if is_transfer { own_vote } else { None },
                };
                let voted = match is_pre_vote {
                    true => node.pre_vote(request).await,
                    false => node.vote(request).await,
                };
                let voted = voted.map_err(|error| error.to_string())?;
                Ok(Answer::Voted {
                    vote: (&voted.vote).into(),
                    is_granted: voted.vote_granted,
                    last: voted.last_log_id.map(Into::into),
                })
            }
            Self::Snapshot {
                vote,
                about,
                changes,
            } => {
                let mut image = MetadataImage::default();
                for record in changes.iter().flatten() {
                    image.apply(record).map_err(|error| error.to_string())?;
                }
                let snapshot = Snapshot {
                    meta: about.read_meta()?,
                    snapshot: Arc::new(image),
                };
                let installed = node.install_full_snapshot(vote.into(), snapshot).await;
                let installed = installed.map_err(|error| error.to_string())?;
                Ok(Answer::Installed((&installed.vote).into()))
            }
            Self::TransferLeader { from, to, last } => {
                let request = TransferLeaderRequest::new(from.into(), to, last.map(Into::into));
                let transferred = node.handle_transfer_leader(request).await;
                Ok(match transferred.map_err(|error| error.to_string())? {
                    Ok(()) => Answer::Transferring,
                    Err(_) => Answer::Refused,
                })
            }
        }
    }
}

/// The last entry that the receiver's log contains if it accepts the whole request.
pub(crate) fn last_id(request: &AppendEntriesRequest<RaftTypes>) -> Option<LogId> {
    let last = request.entries.last().map(|entry| entry.log_id);
    last.or(request.prev_log_id)
}

/// The error for an answer that does not match the request.
fn unexpected(answer: &Answer) -> String {
    match answer {
        Answer::Failed(reason) => reason.clone(),
        other => format!("the response does not match the request: {other:?}"),
    }
}

impl Answer {
    /// The result of an append whose entries follow `previous` and end with `sent`.
    pub(crate) fn appended(
        self,
        previous: Option<LogId>,
        sent: Option<LogId>,
    ) -> Result<AppendResult<RaftTypes>, String> {
        match (self, previous) {
            (Self::Appended, _) => Ok(Ok(sent)),
            (Self::AppendedUpTo(last), _) => Ok(Ok(last.map(Into::into))),
            (Self::Conflict, Some(log_id)) => Ok(Err(AppendError::Conflict { log_id, hint: None })),
            (Self::HigherVote(vote), _) => Ok(Err(AppendError::HigherVote(vote.into()))),
            (other, _) => Err(unexpected(&other)),
        }
    }

    pub(crate) fn voted(self) -> Result<VoteResponse<RaftTypes>, String> {
        match self {
            Self::Voted {
                vote,
                is_granted,
                last,
            } => Ok(VoteResponse::new(
                Vote::from(vote),
                last.map(Into::into),
                is_granted,
            )),
            other => Err(unexpected(&other)),
        }
    }

    pub(crate) fn installed(self) -> Result<SnapshotResponse<RaftTypes>, String> {
        match self {
            Self::Installed(vote) => Ok(SnapshotResponse::new(vote.into())),
            other => Err(unexpected(&other)),
        }
    }

    pub(crate) fn transferring(
        self,
        request: &TransferLeaderRequest<RaftTypes>,
    ) -> Result<Result<(), TransferLeaderError<RaftTypes>>, String> {
        match self {
            Self::Transferring => Ok(Ok(())),
            Self::Refused => Ok(Err(TransferLeaderError::LogNotFlushed {
                expected: request.last_log_id().copied(),
                actual: None,
            })),
            other => Err(unexpected(&other)),
        }
    }
}
