//! Merges the entries of several runs, with one block of each in memory.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::io;
use std::sync::Arc;

use dlog_storage::disk::{Disk, DiskFile, OpenMode};
use dlog_storage::planted::{Fault, is_planted};

use super::Run;
use super::block::{self, Block};
use crate::entry;

/// Reads the entries of a run in order.
struct Reader<'a> {
    run: &'a Run,
    file: Arc<dyn DiskFile>,
    block: Option<Block>,
    next_block: u64,
    next_entry: usize,
}

impl Reader<'_> {
    fn next(&mut self) -> io::Result<Option<u64>> {
        loop {
            if let Some(entry) = self.block.as_ref().and_then(|it| it.get(self.next_entry)) {
                self.next_entry += 1;
                return Ok(Some(entry));
            }
            if self.next_block == block::count(self.run.footer.entries) {
                return Ok(None);
            }
            let block = Block::read(&*self.file, &self.run.footer, self.next_block);
            self.block = Some(self.run.checked(block)?);
            (self.next_block, self.next_entry) = (self.next_block + 1, 0);
        }
    }
}

/// The entries of these runs, in order. They must belong to one segment, and have the same hash key.
pub(crate) fn merge<'a>(
    disk: &dyn Disk,
    runs: &'a [Arc<Run>],
) -> io::Result<impl Iterator<Item = io::Result<u64>> + use<'a>> {
    let (mut readers, mut heads) = (Vec::new(), BinaryHeap::new());
    for (at, run) in runs.iter().enumerate() {
        let mut reader = Reader {
            run,
            file: run.checked(disk.open(&run.path, OpenMode::Read))?,
            block: None,
            next_block: 0,
            next_entry: 0,
        };
        heads.extend(reader.next()?.map(|entry| Reverse((entry, at))));
        readers.push(reader);
    }
    let merged = std::iter::from_fn(move || {
        let mut head = heads.peek_mut()?;
        let Reverse((entry, at)) = *head;
        match readers[at].next() {
            Ok(Some(next)) => *head = Reverse((next, at)),
            Ok(None) => drop(PeekMut::pop(head)),
            Err(error) => return Some(Err(error)),
        }
        Some(Ok(entry))
    });
    let mut last_hash = None;
    Ok(merged.filter(move |entry| {
        let hash = || entry.as_ref().ok().map(|it| entry::hash_of(*it));
        !is_planted(Fault::KeyMergeDropsEntries) || last_hash.replace(hash()) != Some(hash())
    }))
}
