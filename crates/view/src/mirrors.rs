//! The state of mirrors, and the checks before a cut-over.

use std::collections::BTreeMap;

use dlog_metadata::mirror::MirrorState;
use dlog_security::acl::Acl;
use dlog_security::quota::QuotaEntity;
use serde::{Deserialize, Serialize};

/// The state of a mirror. *An unknown figure is `None`.*
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MirrorStatus {
    /// Its name.
    pub name: String,
    /// The name or the address of its source.
    pub source: String,
    /// Whether it is paused.
    pub is_paused: bool,
    /// The reason why its last cut-over has failed.
    pub failure: Option<String>,
    /// The failures of its last requests to the source, and the topics that it cannot take.
    pub problems: Vec<String>,
    /// The number of groups whose offsets it copies.
    pub groups: usize,
    /// The age of their offsets, in ms.
    pub offsets_age_ms: Option<i64>,
    /// Its topics that the caller may see, by name.
    pub topics: Vec<TopicStatus>,
}

/// The state of a mirrored topic.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TopicStatus {
    /// Its name.
    pub name: String,
    /// Its state in the mirror.
    pub state: MirrorState,
    /// The number of its partitions.
    pub partitions: usize,
    /// The offsets that the source had at its last answer, and that are not committed here.
    pub lag_records: Option<i64>,
    /// The time since the copy was last known to be complete, in ms.
    pub lag_ms: Option<i64>,
    /// The offsets that the source has got since the cut-over.
    pub late_records: i64,
    /// The stopped partitions, with the reasons.
    pub stopped: BTreeMap<i32, String>,
    /// The partitions that try again, with the reasons.
    pub waiting: BTreeMap<i32, String>,
}

impl TopicStatus {
    /// Returns its state as one word.
    pub fn state_name(&self) -> &'static str {
        match self.state {
            _ if !self.stopped.is_empty() => "stopped",
            MirrorState::Copying => "copying",
            MirrorState::Draining { .. } => "draining",
            MirrorState::Closing => "closing",
            MirrorState::Done { .. } => "done",
        }
    }

    /// Returns the reasons why partitions do not advance: whether they have stopped, the reason, and the partitions.
    pub fn obstacles(&self) -> impl Iterator<Item = (bool, &str, Vec<i32>)> {
        let mut grouped = BTreeMap::<_, Vec<_>>::new();
        for (is_waiting, reasons) in [(false, &self.stopped), (true, &self.waiting)] {
            for (index, reason) in reasons {
                grouped
                    .entry((is_waiting, reason.as_str()))
                    .or_default()
                    .push(*index);
            }
        }
        grouped
            .into_iter()
            .map(|((is_waiting, reason), partitions)| (!is_waiting, reason, partitions))
    }
}

/// The result of the checks before a cut-over.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct CutoverCheck {
    /// The topics of the cut-over.
    pub topics: Vec<String>,
    /// The reasons why it cannot begin.
    pub refusals: Vec<String>,
    /// What the operator should know.
    pub notes: Vec<String>,
    /// What the source has, and this cluster lacks.
    pub missing: MissingAccess,
}

/// Users, ACLs and quotas of a source. A mirror never applies them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct MissingAccess {
    /// The users with a SCRAM password.
    pub users: Vec<String>,
    /// The ACLs.
    pub acls: Vec<Acl>,
    /// The quotas: the clients, the name and the value of each.
    pub quotas: Vec<(QuotaEntity, String, String)>,
}

impl MissingAccess {
    /// Returns the number of users, ACLs and quotas.
    pub fn count(&self) -> usize {
        self.users.len() + self.acls.len() + self.quotas.len()
    }
}
