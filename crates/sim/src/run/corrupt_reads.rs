//! The phase in which one bit is flipped in cold segments of a leader, and consumers read them before the scrubber does.
//!
//! The consumers verify neither checksums nor offsets. They must receive exactly the committed records, and reach the end of the
//! log. Afterwards the damaged replicas must be repaired.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use dlog_backup::recovered_metadata::is_internal;

use super::progress::{FOLLOW_BOUND_MS, Node};
use super::{HEAL_TIMEOUT_MS, World};
use crate::Features;
use crate::clients::{self, keyed};
use crate::disks::{self, BatchField, Damage};
use crate::ledger::Observer;

/// The topic of this phase. It has one partition.
const COLD: &str = "cold";

/// The keys of the batches of one segment.
const KEYS: &[&str] = &["a", "b", "c", "d", "e", "f", "g", "h"];

const SEGMENTS: usize = 3;

/// Time after which the next write starts a new segment, in ms.
const ROLL_MS: u64 = 1_100;

impl World {
    /// See the module's documentation.
    pub(super) fn read_corrupt_segments(&mut self) -> Result<()> {
        self.write_cold_segments()?;
        let leader = self.leading_node(COLD, 0)?;
        let mut targets = vec![(COLD.to_owned(), self.sealed_segments(leader, COLD, 0)?)];
        ensure!(!targets[0].1.is_empty(), "{COLD}-0 has no sealed segment");
        targets.extend(self.draw_used_partition(leader)?);
        let field = BatchField::ALL[self.random.index(BatchField::ALL.len())];
        for (_, segments) in &targets {
            let at = self.random.index(segments.len());
            self.damage(leader, Damage::FlippedBitIn(field), &segments[at..=at])?;
        }
        disks::evict_cache(self.machines[leader.at].disk())?;

        let begin = |(topic, _): (String, _)| {
            let name = format!("the reader of {topic}");
            let reading = clients::scan_last(self.shared.clone(), topic, Features::default());
            self.begin(&name, reading)
        };
        let readers: Vec<_> = targets.into_iter().map(begin).collect();
        self.finish_within(HEAL_TIMEOUT_MS, &readers, "reading a corrupt segment")?;
        self.wait(Observer::DELAY_MS)?;
        self.shared.ledger.lock().check_clients()?;

        self.wait_for_equal_replicas(HEAL_TIMEOUT_MS, "the repair after a corrupt read")?;
        self.heal()?;
        self.machines[leader.at].is_damaged = false;
        Ok(())
    }

    /// Creates [`COLD`], and fills several segments on all its replicas.
    fn write_cold_segments(&mut self) -> Result<()> {
        self.create_topic(COLD, 1, &[("segment.ms", "1000")])?;
        for _ in 0..SEGMENTS {
            let writing = keyed::write_each(self.shared.clone(), COLD, KEYS);
            self.call("writing keys", writing)?;
            self.wait(ROLL_MS)?;
        }
        self.heal()?;
        self.wait_for_equal_replicas(FOLLOW_BOUND_MS, "replication")
    }

    fn sealed_segments(&self, node: Node, topic: &str, index: i32) -> Result<Vec<PathBuf>> {
        let mut segments = self.segments_of(node, topic, index)?;
        segments.pop();
        Ok(segments)
    }

    /// Draws a replicated partition of the earlier phases that the node leads, so that the segment may be compacted or contain
    /// transactions. Returns its topic and its sealed segments.
    fn draw_used_partition(&mut self, leader: Node) -> Result<Option<(String, Vec<PathBuf>)>> {
        let (image, mut candidates) = (self.image()?, Vec::new());
        let topics = image.topics();
        for topic in topics.filter(|it| !is_internal(&it.name) && *it.name != *COLD) {
            for (index, state) in (0..).zip(topic.partitions.iter()) {
                if state.leader == Some(leader.id) && state.isr.len() > 1 {
                    let segments = self.sealed_segments(leader, &topic.name, index)?;
                    candidates.push((topic.name.to_string(), segments));
                }
            }
        }
        candidates.retain(|(_, segments)| !segments.is_empty());
        let drawn = self.random.index(candidates.len());
        Ok(candidates.into_iter().nth(drawn))
    }
}
