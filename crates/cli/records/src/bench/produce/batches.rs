//! The batches of one sender, with sequence numbers if it is idempotent.

use std::collections::HashMap;
use std::sync::Arc;

use anyhow::Result;
use bytes::Bytes;
use dlog_storage::record::add_to_sequence;

use crate::bench::identity::Identity;
use crate::bench::load::LoadArgs;

/// The records that all senders share.
pub(super) struct Contents {
    load: Arc<LoadArgs>,
    values: Vec<Vec<u8>>,
    /// The batch of a load without keys.
    template: Bytes,
}

impl Contents {
    pub(super) fn new(load: Arc<LoadArgs>) -> Result<Self> {
        let values = load.values();
        let template = load.batch(None, &values)?;
        Ok(Self {
            load,
            values,
            template,
        })
    }
}

/// Makes the next batch for each partition.
pub(super) struct Batches {
    contents: Arc<Contents>,
    identity: Option<Identity>,
    /// The next sequence number of each partition that has had a batch.
    sequences: HashMap<i32, i32>,
    /// The last batch without keys, and its sequence number. Partitions take turns, so all of them use the same sequence number
    /// before it changes, and one checksum serves them all.
    stamped: Option<(i32, Bytes)>,
}

impl Batches {
    pub(super) fn new(contents: Arc<Contents>, identity: Option<Identity>) -> Self {
        Self {
            contents,
            identity,
            sequences: HashMap::new(),
            stamped: None,
        }
    }

    /// Whether the broker may not know this producer in all of its `partitions` yet.
    pub(super) fn is_starting(&self, partitions: usize) -> bool {
        self.identity.is_some() && self.sequences.len() < partitions
    }

    /// The next batch of a partition. `number` chooses its keys, if the load has keys.
    pub(super) fn next(&mut self, partition: i32, number: u64) -> Result<Bytes> {
        let Contents {
            load,
            values,
            template,
        } = &*self.contents;
        let keyed = load.keys.map(|keys| load.keyed_batch(keys, number, values));
        let keyed = keyed.transpose()?;
        let Some(identity) = self.identity else {
            return Ok(keyed.unwrap_or_else(|| template.clone()));
        };
        let next = self.sequences.entry(partition).or_insert(0);
        let sequence = *next;
        *next = add_to_sequence(sequence, i32::try_from(load.batch_records)?);
        if let Some(keyed) = keyed {
            return Ok(identity.stamp(&keyed, sequence));
        }
        self.stamped.take_if(|(stamped, _)| *stamped != sequence);
        let stamp = || (sequence, identity.stamp(template, sequence));
        Ok(self.stamped.get_or_insert_with(stamp).1.clone())
    }
}
