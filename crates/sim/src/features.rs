//! The features of a run. The seed draws them, unless a preset names them.

use std::fmt;
use std::str::FromStr;

use clap::ValueEnum;
use dlog_env::SplitMix;

/// A part of the product that a run may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Feature {
    /// Clients authenticate with SCRAM or tokens, and are subject to ACLs and quotas.
    Secure,
    /// Servers use the journal, with a random size at each start.
    Journal,
    /// Disks are replaced, and machines join and leave.
    Operations,
    /// Producers write in transactions.
    Transactions,
    /// A classic group reads and commits.
    Groups,
    /// Share groups accept and release records.
    ShareGroups,
    /// Writers use conditional appends.
    Conditions,
    /// Topics are compacted.
    Compaction,
    /// Topics are deleted and created again.
    Recreation,
    /// The clients start in another cluster, and a mirror migrates their topics.
    Mirror,
    /// Servers upload to object storage, and create backups.
    Copies,
    /// Old records are offloaded to object storage. Requires `copies`.
    Tiering,
    /// An accident threatens the only copy of offloaded records. Requires `tiering`.
    Accidents,
    /// All disks are lost, and a new cluster is recovered. Requires `copies`.
    Recovery,
    /// Administrators change the topics that clients are using.
    Changes,
    /// Administrators set retention by age and size. Requires `changes`.
    Retention,
    /// Administrators add partitions. Requires `changes`.
    Growth,
    /// Administrators delete the first records of partitions. Requires `changes`.
    DeleteRecords,
    /// Administrators reassign replicas. Requires `changes`.
    Moves,
    /// Administrators delete topics, and restore them from object storage. Requires `changes` and `copies`.
    Restore,
    /// Readers look up offsets by timestamp. Requires `changes`.
    Lookups,
    /// Nodes keep running, but are slow or partly unreachable. One such fault persists while progress is checked.
    SickNodes,
    /// Share groups use dead letters, backoff, per-key ordering and delays.
    Queues,
    /// The transactional workers form a streams group instead of a consumer group. Requires `transactions`.
    StreamsGroups,
    /// The disk of one node corrupts files or returns errors.
    FaultyDisks,
    /// Topics commit by quorum, and an administrator switches them between both rules.
    Quorum,
    /// An administrator turns key indexes on and off, and readers search for keys. Requires `changes`.
    KeyIndex,
    /// Producers send batches with a wrong largest timestamp, and malformed batches. Requires `changes`.
    WrongHeaders,
    /// The clock of one node of a cluster is days ahead or behind.
    WrongClock,
    /// Consumers read segments of a leader in which a bit has flipped.
    CorruptReads,
    /// Clients look up keys at a leader that is cut off from its peers.
    CutOffLookups,
}

impl Feature {
    /// All features. Each comes after those that it needs.
    pub fn all() -> impl Iterator<Item = Self> + Clone {
        Self::value_variants().iter().copied()
    }

    /// The features without which this one has no effect.
    fn needs(self) -> &'static [Self] {
        match self {
            Self::Tiering | Self::Recovery => &[Self::Copies],
            Self::StreamsGroups => &[Self::Transactions],
            Self::Accidents => &[Self::Copies, Self::Tiering],
            Self::Restore => &[Self::Copies, Self::Changes],
            Self::Retention
            | Self::Growth
            | Self::DeleteRecords
            | Self::Moves
            | Self::Lookups
            | Self::KeyIndex
            | Self::WrongHeaders => &[Self::Changes],
            _ => &[],
        }
    }

    /// The share of the seeds that draw it, in percent. Features that make a run long are rare.
    fn percent(self) -> u64 {
        match self {
            Self::Changes => 90,
            Self::Copies
            | Self::Tiering
            | Self::Compaction
            | Self::Transactions
            | Self::Quorum
            | Self::KeyIndex => 75,
            Self::WrongClock => 40,
            Self::Recovery
            | Self::Groups
            | Self::ShareGroups
            | Self::Conditions
            | Self::Queues
            | Self::CorruptReads
            | Self::CutOffLookups => 33,
            Self::Secure | Self::Mirror => 20,
            Self::Accidents => 10,
            _ => 50,
        }
    }
}

impl fmt::Display for Feature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}

/// A set of features. Its text has their names, with commas between them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Features(u32);

impl Features {
    /// The features of a seed.
    pub fn draw(seed: u64) -> Self {
        let mut random = SplitMix(seed.rotate_left(17));
        let drawn = Feature::all().filter(|it| random.chance(it.percent()));
        drawn.collect::<Self>().without(&[])
    }

    /// The preset with all kinds of clients in one cluster, without a store or changes.
    pub fn plain() -> Self {
        use Feature::*;
        Self::from_iter([
            Journal,
            Operations,
            Transactions,
            Groups,
            ShareGroups,
            Conditions,
            Compaction,
            Recreation,
        ])
    }

    /// Whether the set has a feature.
    pub fn has(self, feature: Feature) -> bool {
        self.0 & (1 << feature as u32) != 0
    }

    /// The features in the set.
    pub fn iter(self) -> impl Iterator<Item = Feature> + Clone {
        Feature::all().filter(move |it| self.has(*it))
    }

    /// Adds features, and those that they need.
    #[must_use]
    pub fn with(mut self, added: &[Feature]) -> Self {
        let needed = added.iter().flat_map(|it| it.needs());
        self.extend(added.iter().chain(needed).copied());
        self
    }

    /// Removes features, and those that need them.
    #[must_use]
    pub fn without(self, removed: &[Feature]) -> Self {
        let stays = |it: &Feature| self.has(*it) && !removed.contains(it);
        let kept = Feature::all().filter(|it| stays(it) && it.needs().iter().all(stays));
        kept.collect()
    }
}

impl Extend<Feature> for Features {
    fn extend<I: IntoIterator<Item = Feature>>(&mut self, features: I) {
        for feature in features {
            self.0 |= 1 << feature as u32;
        }
    }
}

impl FromIterator<Feature> for Features {
    fn from_iter<I: IntoIterator<Item = Feature>>(features: I) -> Self {
        let mut set = Self::default();
        set.extend(features);
        set
    }
}

impl fmt::Display for Features {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<_> = self.iter().map(|it| it.to_string()).collect();
        f.write_str(&names.join(","))
    }
}

impl FromStr for Features {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let names = text.split_terminator(',');
        names.map(|name| Feature::from_str(name, false)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::Feature::*;
    use super::*;

    #[test]
    fn seeds_draw_each_pair_of_features_and_leave_each_feature_out() {
        let drawn: Vec<_> = (0..1_000).map(Features::draw).collect();
        for one in Feature::all() {
            assert!(drawn.iter().any(|it| !it.has(one)), "{one}");
            for other in Feature::all() {
                let has_both = |it: &Features| it.has(one) && it.has(other);
                assert!(drawn.iter().any(has_both), "{one} and {other}");
            }
        }
    }

    #[test]
    fn a_feature_comes_and_goes_with_those_that_it_needs() {
        let features = Features::default().with(&[Accidents, Moves]);
        let text = "copies,tiering,accidents,changes,moves";
        assert_eq!(text.parse(), Ok(features));
        assert_eq!(features.without(&[Copies]).to_string(), "changes,moves");
    }
}
