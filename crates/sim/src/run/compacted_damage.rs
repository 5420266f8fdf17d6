//! A compacted segment is damaged while the other replicas have not compacted theirs. Its repair must not mix the two stages.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use dlog_client::ConfigResource;

use super::World;
use super::progress::Node;
use crate::clients::keyed;
use crate::disks::Damage;
use crate::watch;

const TOPIC: &str = "overwritten";

const SETTINGS: &[(&str, &str)] = &[
    ("cleanup.policy", "compact"),
    ("min.cleanable.dirty.ratio", "0.01"),
    ("segment.ms", "2000"),
];

/// The keys of the first segment. Compaction keeps the first batch and the last two. All batches have the same size, so the first
/// three batches of another replica would fill the compacted file exactly.
const KEYS: &[&str] = &["a", "b", "c", "b", "c", "b", "c"];

/// Time after which the next write starts a new segment, in ms.
const ROLL_MS: u64 = 2_500;

/// The broker setting that postpones compaction on the sound nodes.
const COMPACTION_LAG: &str = "log.cleaner.min.compaction.lag.ms";

/// The offset of the newest record of each key.
type NewestOffsets = BTreeMap<Option<Bytes>, i64>;

impl World {
    /// See the module's documentation.
    pub(super) fn damage_compacted_segment(&mut self) -> Result<()> {
        self.create_topic(TOPIC, 1, SETTINGS)?;
        let mut sound = self.replicas_of(TOPIC, 0)?;
        let faulty = sound.swap_remove(self.random.index(sound.len()));
        for node in &sound {
            let broker = ConfigResource::Broker(node.id);
            self.change_setting(broker, COMPACTION_LAG, Some("86400000"))?;
        }
        self.write_keys(KEYS)?;
        self.wait(ROLL_MS)?;
        self.write_keys(&["d"])?;
        self.wait_for("compaction", |world| {
            let is_compacted = world
                .keyed_records(faulty)
                .is_some_and(|(count, _)| count < KEYS.len());
            Ok((!is_compacted).then(|| format!("node {} has not compacted", faulty.id)))
        })?;
        let (_, expected) = self.keyed_records(faulty).context("no log")?;
        let segments = self.segments_of(faulty, TOPIC, 0)?;
        self.damage(faulty, Damage::ZeroedSector, &segments[..1])?;
        self.expect_report(faulty, "of type damaged_log")?;
        self.wait_for_newest_records(faulty, &expected)?;
        sound.iter().try_for_each(|node| {
            self.change_setting(ConfigResource::Broker(node.id), COMPACTION_LAG, None)
        })
    }

    fn write_keys(&mut self, keys: &'static [&str]) -> Result<()> {
        let writing = keyed::write_each(self.shared.clone(), TOPIC, keys);
        self.call("writing keys", writing)
    }

    /// The number of records on a node, and the newest ones. `None` if its log cannot be read.
    fn keyed_records(&self, node: Node) -> Option<(usize, NewestOffsets)> {
        let records = watch::records(&*self.machines[node.at].server()?, TOPIC, 0).ok()?;
        let newest = records.values().map(|it| (it.key.clone(), it.offset));
        Some((records.len(), newest.collect()))
    }

    /// Advances the time until the node can read its log up to the end. It must then contain the newest record of each key.
    fn wait_for_newest_records(&mut self, node: Node, expected: &NewestOffsets) -> Result<()> {
        self.wait_for("the repair of a compacted segment", |world| {
            let (_, newest) = world.keyed_records(node).unwrap_or_default();
            if newest.values().max() != expected.values().max() {
                return Ok(Some(format!("node {} has an incomplete log", node.id)));
            }
            ensure!(
                newest == *expected,
                "a repair has changed the newest records of {TOPIC}-0 on node {}: {newest:?} instead of {expected:?}",
                node.id
            );
            Ok(None)
        })
    }
}
