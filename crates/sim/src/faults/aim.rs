//! Sequences of faults that are aimed at replication. Independent faults seldom form them: another fault comes in between, and
//! the cluster has no majority for the election that the sequence needs.
//!
//! Each server leads some partitions and follows in others, so a sequence may begin at any server.

use std::ops::Range;

use dlog_env::SplitMix;

use super::{Cut, Fault};

/// Time without faults after a sequence, in ms. The servers act on its last fault in this time.
const CALM_MS: u64 = 700;

/// Shortest and longest time with independent faults after that, in ms.
const INTERVAL_MS: (u64, u64) = (0, 2_000);

/// Time for which a leader is cut off until it is deposed, in ms: longer than the session of a broker, and shorter than the
/// timeout of a client.
const DEPOSED_MS: (u64, u64) = (2_500, 4_000);

/// Time in which a leader that is cut off appends records that no follower has, in ms.
const DIVERGING_MS: (u64, u64) = (100, 500);

/// Time for which a server is down, in ms. The other servers commit records meanwhile.
const DOWN_MS: (u64, u64) = (500, 1_500);

/// One fault of a sequence.
#[derive(Clone, Copy, Debug)]
pub struct Step {
    /// Its time since the beginning of the sequence, in ms.
    after_ms: u64,
    /// The index of its machine.
    pub at: usize,
    /// The fault.
    pub fault: Fault,
}

/// The schedule of the sequences.
#[derive(Debug)]
pub struct Aim {
    random: SplitMix,
    /// The time for independent faults, in ms. The next sequence is due at its end. `None` during a sequence.
    interval_ms: Option<Range<u64>>,
    /// The time at which the last sequence began, in ms.
    began_ms: u64,
    /// Its faults that have not begun yet.
    steps: Vec<Step>,
}

impl Aim {
    /// A schedule for half of the seeds. The other runs have only independent faults.
    pub fn new(seed: u64) -> Option<Self> {
        let mut aim = Self {
            random: SplitMix(seed),
            interval_ms: None,
            began_ms: 0,
            steps: Vec::new(),
        };
        (aim.random.below(2) == 0).then_some(aim)
    }

    /// Whether a sequence is due, under way, or has just ended. No other fault may begin then.
    pub fn is_busy(&self, now_ms: u64) -> bool {
        let interval_ms = self.interval_ms.as_ref();
        interval_ms.is_none_or(|interval_ms| !interval_ms.contains(&now_ms))
    }

    /// Drops the rest of the current sequence.
    pub fn cancel(&mut self) {
        self.steps.clear();
    }

    /// The faults that begin now. `is_calm` says that no server has a fault: a sequence begins and ends only then. `servers` has
    /// the indexes of at least two machines.
    pub fn due(&mut self, now_ms: u64, is_calm: bool, servers: &[usize]) -> Vec<Step> {
        if is_calm && self.steps.is_empty() {
            match &self.interval_ms {
                None => {
                    let from_ms = now_ms + CALM_MS;
                    self.interval_ms = Some(from_ms..from_ms + self.between(INTERVAL_MS));
                }
                Some(interval_ms) if interval_ms.end <= now_ms => {
                    self.steps = self.draw(servers);
                    (self.interval_ms, self.began_ms) = (None, now_ms);
                }
                Some(_) => {}
            }
        }
        let passed_ms = now_ms - self.began_ms;
        let due = self.steps.extract_if(.., |step| step.after_ms <= passed_ms);
        due.collect()
    }

    fn between(&mut self, (least, most): (u64, u64)) -> u64 {
        least + self.random.below(most - least)
    }

    fn draw(&mut self, servers: &[usize]) -> Vec<Step> {
        let mut others = servers.to_vec();
        let first = others.swap_remove(self.random.below(others.len() as u64) as usize);
        let second = others[self.random.below(others.len() as u64) as usize];
        let deposed_ms = self.between(DEPOSED_MS);
        let deposed = Fault::Cut(Cut::Nodes, deposed_ms);
        let (diverging_ms, down_ms) = (self.between(DIVERGING_MS), self.between(DOWN_MS));
        let step = |after_ms, at, fault| Step {
            after_ms,
            at,
            fault,
        };
        match self.random.below(6) {
            // A leader learns that it is deposed while its clients still wait for their answers.
            0 => vec![step(0, first, deposed)],
            // A leader returns with records at offsets at which its successor has written others.
            1..=2 => vec![
                step(0, first, Fault::Cut(Cut::Nodes, diverging_ms)),
                step(diverging_ms, first, Fault::Kill(down_ms)),
            ],
            // A replica returns without the newest records, and its leader fails before it can copy them.
            3..=4 => vec![step(0, first, deposed), step(deposed_ms, second, deposed)],
            // Leaders and followers lose their power together, so only flushed records are left.
            _ => {
                let lose_power = |at: &usize| step(0, *at, Fault::PowerLoss(self.between(DOWN_MS)));
                servers.iter().map(lose_power).collect()
            }
        }
    }
}
