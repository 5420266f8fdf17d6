//! The controller's verdicts on nodes that run but work badly, and the demotions by operators.
//!
//! *Both are preferences. They change no rule of commits, and no rule of who may be elected.*
//!
//! They are stored as settings of a broker that does not exist, like the [keys of sessions](crate::session_keys). Earlier releases
//! keep such records and never use them, so a node can go back to these releases.

use std::fmt::Display;

use dlog_replication::Rank;
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};
use serde::{Deserialize, Serialize};

use crate::image::MetadataImage;
use crate::record::{ConfigResource, MetadataRecord, VERDICT_VERSION};

/// The owner of the settings.
pub(crate) const OWNER: Option<i32> = Some(-3);

/// The name of a verdict's setting is this text and the node's id. Its value is JSON.
const VERDICT_PREFIX: &str = "verdict.";

/// The name of a demotion's setting is this text and the node's id.
const DEMOTED_PREFIX: &str = "demoted.";

/// The way in which a node works badly, with the measured figures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
#[non_exhaustive]
pub enum Sign {
    /// A write or sync does not end.
    Stall {
        /// The age of the operation.
        for_ms: u64,
    },
    /// The threads that serve connections do not run.
    Blocked {
        /// The time since they last ran.
        for_ms: u64,
    },
    /// Syncs end, but take long.
    Slow {
        /// The usual time of a sync.
        sync_us: u64,
        /// The same on the other nodes, if there are any.
        peers_us: Option<u64>,
    },
    /// Most other nodes get no answer from its peer port.
    Unreachable,
    /// The link between it and another node fails.
    Link {
        /// The other end.
        peer: i32,
    },
    /// Its disk guard refuses producers.
    Full {
        /// The free space of its disk.
        free_bytes: u64,
    },
}

impl Sign {
    /// The name in metrics, logs and JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Stall { .. } => "stall",
            Self::Blocked { .. } => "blocked",
            Self::Slow { .. } => "slow",
            Self::Unreachable => "unreachable",
            Self::Link { .. } => "link",
            Self::Full { .. } => "full",
        }
    }
}

/// The stages of a verdict, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// The node leads, and is in an ISR, only where a partition needs it.
    Degraded,
    /// The node works well again. It joins the ISRs, and does not lead yet.
    Recovering,
    /// The node is treated like all others. The verdict stays for a while to count relapses.
    Recovered,
}

/// The controller's verdict on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    /// The cause, with the figures at the time of the decision.
    pub sign: Sign,
    /// The current stage.
    pub stage: Stage,
    /// Number of times that the node was degraded again after this verdict was first stored.
    pub relapses: u32,
}

/// The parsed settings. Leaders read them for single partitions and requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Verdicts {
    judged: RedBlackTreeMapSync<i32, Verdict>,
    demoted: RedBlackTreeSetSync<i32>,
}

impl Verdicts {
    /// Applies a changed setting. A verdict that only a later release can read counts as none.
    pub(crate) fn apply(&mut self, name: &str, value: Option<&str>) {
        let node_after = |prefix: &str| name.strip_prefix(prefix)?.parse::<i32>().ok();
        if let Some(node) = node_after(VERDICT_PREFIX) {
            match value.and_then(|json| serde_json::from_str(json).ok()) {
                Some(verdict) => self.judged.insert_mut(node, verdict),
                None => _ = self.judged.remove_mut(&node),
            }
        } else if let Some(node) = node_after(DEMOTED_PREFIX) {
            match value {
                Some(_) => self.demoted.insert_mut(node),
                None => _ = self.demoted.remove_mut(&node),
            }
        }
    }
}

/// The verdict on a node, in any stage.
pub fn verdict(image: &MetadataImage, node: i32) -> Option<Verdict> {
    image.verdicts().judged.get(&node).copied()
}

/// The sign of a node in the stage [`Stage::Degraded`].
pub fn degraded_for(image: &MetadataImage, node: i32) -> Option<Sign> {
    let verdict = verdict(image, node)?;
    (verdict.stage == Stage::Degraded).then_some(verdict.sign)
}

/// Whether an operator has demoted a node.
pub fn is_demoted(image: &MetadataImage, node: i32) -> bool {
    image.verdicts().demoted.contains(&node)
}

/// Whether a node should lead only where no other node can: it is degraded, recovering or demoted.
pub fn avoids_leading(image: &MetadataImage, node: i32) -> bool {
    is_demoted(image, node) || verdict(image, node).is_some_and(|it| it.stage != Stage::Recovered)
}

/// Whether any node [avoids leading](avoids_leading).
pub fn any_avoids_leading(image: &MetadataImage) -> bool {
    let Verdicts { judged, demoted } = image.verdicts();
    !demoted.is_empty() || judged.keys().any(|node| avoids_leading(image, *node))
}

/// The rank of a node in elections and ISRs. `None` if the node does not serve.
pub fn rank(image: &MetadataImage, node: i32) -> Option<Rank> {
    let rank = match degraded_for(image, node) {
        Some(Sign::Stall { .. } | Sign::Blocked { .. } | Sign::Unreachable) => Rank::Stuck,
        Some(Sign::Link { .. } | Sign::Full { .. }) => Rank::Impaired,
        Some(Sign::Slow { .. }) => Rank::Slow,
        None if avoids_leading(image, node) => Rank::Standby,
        None => Rank::Healthy,
    };
    image.is_active(node).then_some(rank)
}

/// Whether verdicts count under this controller. One of an earlier release never ends them. They count during an election.
pub fn are_in_force(image: &MetadataImage, controller: Option<i32>) -> bool {
    controller.is_none_or(|node| are_known_to(image, node))
}

/// Whether the release of a node knows verdicts and demotions.
pub fn are_known_to(image: &MetadataImage, node: i32) -> bool {
    let broker = image.broker(node);
    broker.is_some_and(|broker| broker.reads >= VERDICT_VERSION)
}

/// The record that stores or removes the verdict on a node.
pub fn set_verdict(node: i32, verdict: Option<Verdict>) -> MetadataRecord {
    // Cannot fail: a verdict has only numbers and names.
    let json = verdict.and_then(|verdict| serde_json::to_string(&verdict).ok());
    record(VERDICT_PREFIX, node, json)
}

/// The record that begins or ends the demotion of a node.
pub fn set_demoted(node: i32, is_demoted: bool) -> MetadataRecord {
    record(DEMOTED_PREFIX, node, is_demoted.then(|| "true".to_owned()))
}

/// Whether the settings of a resource are verdicts, demotions, commit rules and [replica flags](crate::replica_flags).
pub fn is_owner(resource: &ConfigResource) -> bool {
    *resource == ConfigResource::Broker(OWNER)
}

pub(crate) fn record(prefix: &str, id: impl Display, value: Option<String>) -> MetadataRecord {
    MetadataRecord::ConfigChanged {
        resource: ConfigResource::Broker(OWNER),
        name: format!("{prefix}{id}"),
        value,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_is_read_and_an_unknown_sign_counts_as_no_verdict() {
        let mut image = MetadataImage::default();
        for (kind, sign) in [("link", Some(Sign::Link { peer: 2 })), ("later", None)] {
            let json = format!(
                r#"{{"sign":{{"kind":"{kind}","peer":2}},"stage":"degraded","relapses":0}}"#
            );
            image.apply(&record("verdict.", 3, Some(json))).unwrap();
            assert_eq!(degraded_for(&image, 3), sign);
            assert_eq!(any_avoids_leading(&image), sign.is_some());
        }
        image.apply(&set_demoted(3, true)).unwrap();
        assert!(is_demoted(&image, 3) && !is_demoted(&image, 2));
        image.apply(&set_demoted(3, false)).unwrap();
        image.apply(&set_verdict(3, None)).unwrap();
        assert_eq!(image, MetadataImage::default());
    }
}
