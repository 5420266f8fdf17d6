//! Finds the offset of the n-th last record of each partition. Subtracting n from the end offset does not work: compaction leaves
//! gaps, and each transaction marker takes an offset.

use std::collections::{BTreeMap, VecDeque};

use futures_util::future::join_all;

use crate::cluster::Client;
use crate::consumer::{ConsumerConfig, Offsets, Position};
use crate::error::{ClientError, Result};
use crate::ranges::RangeReader;

impl Client {
    /// For each partition, the offset of the first of the last `count` records, or of the first record if there are fewer. The
    /// records are read in order to count them.
    pub(crate) async fn last_records(
        &self,
        topic: &str,
        partitions: &[i32],
        count: i64,
        committed: bool,
    ) -> Result<Offsets> {
        let firsts = self.list_offsets(topic, partitions, -2, committed).await?;
        let ends = self.list_offsets(topic, partitions, -1, committed).await?;
        let first = |partition| firsts.get(partition).copied().unwrap_or(0);
        let mut logs = BTreeMap::new();
        for (partition, end) in &ends {
            logs.insert(*partition, (first(partition), *end));
        }
        self.last_between(topic, &logs, count, committed).await
    }

    /// As [`Client::last_records`], given the first offset and the end of each partition.
    async fn last_between(
        &self,
        topic: &str,
        logs: &BTreeMap<i32, (i64, i64)>,
        count: i64,
        committed: bool,
    ) -> Result<Offsets> {
        if count <= 0 {
            let mut ends = Offsets::new();
            ends.extend(logs.iter().map(|(at, (_, end))| (*at, *end)));
            return Ok(ends);
        }
        let mut found = Offsets::new();
        // More offsets than records, because some may belong to transaction markers.
        let mut back = count.saturating_add(count / 8 + 16);
        loop {
            let mut open = BTreeMap::new();
            for (partition, (first, end)) in logs {
                if found.contains_key(partition) {
                } else if end.saturating_sub(*first) <= count {
                    found.insert(*partition, *first);
                } else {
                    let start = end.saturating_sub(back).max(*first);
                    open.insert(*partition, (start, *end));
                }
            }
            if open.is_empty() {
                return Ok(found);
            }
            let newest = self.newest_records(topic, &open, count, committed).await?;
            for (partition, offsets) in newest {
                let first = logs.get(&partition).map_or(0, |(first, _)| *first);
                let is_all = open
                    .get(&partition)
                    .is_some_and(|(start, _)| *start == first);
                let has_enough = offsets.len() as i64 >= count;
                if let Some(offset) = offsets.front().copied().filter(|_| has_enough) {
                    found.insert(partition, offset);
                } else if is_all {
                    found.insert(partition, first);
                }
            }
            back = back.saturating_mul(4);
        }
    }

    /// As [`Client::last_records`], but leaves out partitions whose leader does not answer, and returns the first error with the
    /// offsets. Counting the records has no time limit. In a partition with damaged records, offsets are counted instead: reading
    /// from there then reports the damage.
    pub(crate) async fn known_last(
        &self,
        topic: &str,
        partitions: &[i32],
        count: i64,
        committed: bool,
    ) -> (Offsets, Option<ClientError>) {
        let at = |position| Box::pin(self.known_offsets(topic, partitions, position, committed));
        let (firsts, failed) = at(Position::Beginning).await;
        let (ends, also_failed) = at(Position::End).await;
        let failed = failed.or(also_failed);
        let there =
            { ends.iter() }.filter_map(|(index, end)| Some((*index, (*firsts.get(index)?, *end))));
        let counted = there.map(async |(index, (first, end))| {
            let mut log = BTreeMap::new();
            log.insert(index, (first, end));
            let offset = match self.last_between(topic, &log, count, committed).await {
                Ok(found) => found.get(&index).copied().unwrap_or(end),
                Err(ClientError::Record { .. }) => end.saturating_sub(count).max(first),
                Err(error) => return Err(error),
            };
            Ok((index, offset))
        });
        let (mut known, mut failed) = (Offsets::new(), failed);
        for answer in join_all(counted).await {
            match answer {
                Ok((index, offset)) => drop(known.insert(index, offset)),
                Err(error) => drop(failed.get_or_insert(error)),
            }
        }
        (known, failed)
    }

    /// The offsets of the newest `count` records of each partition between two offsets.
    async fn newest_records(
        &self,
        topic: &str,
        between: &BTreeMap<i32, (i64, i64)>,
        count: i64,
        committed: bool,
    ) -> Result<BTreeMap<i32, VecDeque<i64>>> {
        let config = ConsumerConfig {
            committed_only: committed,
            ..ConsumerConfig::default()
        };
        let ranges = between.iter().map(|(at, (start, end))| (*at, *start..*end));
        let mut reader = RangeReader::new(self.clone(), topic, ranges, config);
        let mut newest: BTreeMap<i32, VecDeque<i64>> = BTreeMap::new();
        newest.extend(between.keys().map(|at| (*at, VecDeque::new())));
        while let Some(answers) = reader.read(self.timeout()).await? {
            for fetched in answers {
                let end = between.get(&fetched.partition).map_or(0, |(_, end)| *end);
                let offsets = newest.entry(fetched.partition).or_default();
                for record in fetched.records(topic) {
                    let offset = record?.offset;
                    if offset < end {
                        offsets.push_back(offset);
                    }
                    if offsets.len() as i64 > count {
                        offsets.pop_front();
                    }
                }
            }
        }
        Ok(newest)
    }
}
