//! The phase in which a leader is cut off from its peers but not from clients, while its successor accepts writes.
//!
//! A key lookup may fail, but it must not return less than was acknowledged before it began.

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use dlog_client::ClientConfig;
use dlog_storage::record::Record;

use super::World;
use super::progress::{FOREVER_MS, Node};
use crate::clients::key_index::{self, KEY_INDEX};
use crate::clients::keyed;
use crate::faults::{Cut, Fault};

/// The topic of this phase. It has one partition.
const CURRENT: &str = "current";

/// The keys that the successor receives. The old leader has a value of the first one.
const KEYS: &[&str] = &["changed", "new"];

/// Longest time between the writes and the lookups in some runs, in ms.
const MAX_DELAY_MS: u64 = 10_000;

/// Time in which a request reaches the socket of a paused server, in ms.
const ARRIVAL_MS: u64 = 20;

impl World {
    /// See the module's documentation.
    pub(super) fn look_up_at_cut_off_leader(&mut self) -> Result<()> {
        let has_index = ["false", "true"][self.random.index(2)];
        self.create_topic(CURRENT, 1, &[(KEY_INDEX, has_index)])?;
        let writing = keyed::write_each(self.shared.clone(), CURRENT, &KEYS[..1]);
        self.call("writing keys", writing)?;
        self.heal()?;
        let old = self.leading_node(CURRENT, 0)?;
        let mut lookups = Vec::new();
        for key in KEYS {
            let client = self.connect_to(old, CURRENT)?;
            let preparing = key_index::prepare_lookup(self.shared.clone(), client, CURRENT, key);
            lookups.push(self.call("preparing a lookup", preparing)?);
        }

        // A paused leader finds the lookups in its sockets before any of its timers has expired.
        let cuts = [Cut::Nodes, Cut::Nodes, Cut::Outgoing];
        let cut = Fault::Cut(cuts[self.random.index(cuts.len())], FOREVER_MS);
        let is_paused = self.random.chance(25);
        self.impose(cut, old);
        if is_paused {
            self.note(Fault::Pause(FOREVER_MS));
            self.machines[old.at].pause();
        }
        self.write_at_successor(old)?;
        if self.random.chance(30) {
            let delay_ms = self.random.below(MAX_DELAY_MS);
            self.wait(delay_ms)?;
        }
        let lookups: Vec<_> = lookups
            .into_iter()
            .map(|it| self.clients.spawn(it.run()))
            .collect();
        self.wait(ARRIVAL_MS)?;
        self.machines[old.at].resume();
        for (key, lookup) in KEYS.iter().zip(lookups) {
            if let Ok(found) = self.call("a lookup at a cut-off leader", lookup)?? {
                self.expect_latest(key, &found)?;
            }
        }

        self.cure()?;
        self.heal()?;
        for key in KEYS {
            let looking = key_index::look_up(self.shared.clone(), CURRENT, Bytes::from(*key));
            let [_, latest] = self.call("looking up a key", looking)?;
            self.expect_latest(key, &latest)?;
        }
        Ok(())
    }

    /// Waits for another leader, and writes [`KEYS`] there.
    fn write_at_successor(&mut self, old: Node) -> Result<()> {
        self.wait_for("replacing a cut-off leader", |world| {
            let is_replaced = world
                .leading_node(CURRENT, 0)
                .is_ok_and(|it| it.id != old.id);
            Ok((!is_replaced).then(|| format!("no other node than {} leads", old.id)))
        })?;
        let successor = self.leading_node(CURRENT, 0)?;
        let config = ClientConfig {
            bootstrap: self.machines[successor.at].address().to_string(),
            ..self.shared.config.clone()
        };
        let writer = self.shared.fork(config, self.shared.replicas);
        let writing = keyed::write_each(writer, CURRENT, KEYS);
        self.call("writing at the new leader", writing)
    }

    /// Compares the result of a lookup with the newest committed record of its key.
    fn expect_latest(&self, key: &str, found: &[Record]) -> Result<()> {
        let ledger = self.shared.ledger.lock();
        let mut records = ledger.records_of(CURRENT);
        let latest = records.rfind(|it| it.key.as_deref() == Some(key.as_bytes()));
        let latest = latest.context("an acknowledged key is not committed")?;
        ensure!(
            found.first() == Some(latest),
            "a lookup returns old data: offset {:?} instead of {} for the key {key:?}",
            found.first().map(|it| it.offset),
            latest.offset
        );
        Ok(())
    }
}
