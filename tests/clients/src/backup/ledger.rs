//! Compares the histories of writers with the records that a cluster has. Times are those of the histories.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use anyhow::{Result, bail, ensure};
use dlog_history::merge::Timed;
use dlog_history::{Op, Phase};

/// A committed record of a topic.
#[derive(Debug, PartialEq, Eq)]
pub struct Record {
    /// Topic and partition.
    pub log: String,
    pub offset: i64,
    pub key: String,
}

/// Records by their values, which are unique in a run.
pub type Records = BTreeMap<i64, Record>;

/// A transaction, or a record outside of one.
#[derive(Debug, Default)]
pub struct Write {
    pub values: Vec<i64>,
    pub is_transaction: bool,
    pub began: u64,
    /// Time at which its commit was asked for.
    pub committing: Option<u64>,
    /// Time at which it was acknowledged or committed.
    pub done: Option<u64>,
}

/// All writes of a run.
#[derive(Debug, Default)]
pub struct Ledger {
    pub writes: Vec<Write>,
    /// The acknowledged offsets, by value.
    offsets: BTreeMap<i64, i64>,
}

impl Ledger {
    /// Takes the events of each process in their order.
    pub fn new(events: Vec<Timed>) -> Self {
        let mut ledger = Self::default();
        // Places in `writes`: of the last transaction by process, and of single records by value.
        let (mut transactions, mut singles) = (BTreeMap::new(), BTreeMap::new());
        for Timed { at, event } in events {
            let (open, writes) = (
                transactions.get(&event.process).copied(),
                &mut ledger.writes,
            );
            let new = |values, is_transaction| Write {
                values,
                is_transaction,
                began: at,
                ..Write::default()
            };
            match (event.op, event.phase, open) {
                (Op::Begin, Phase::Invoke, _) => {
                    transactions.insert(event.process, writes.len());
                    writes.push(new(Vec::new(), true));
                }
                (Op::Send { value, .. }, Phase::Invoke, Some(open)) => {
                    writes[open].values.push(value);
                }
                (Op::Send { value, .. }, Phase::Invoke, None) => {
                    singles.insert(value, writes.len());
                    writes.push(new(vec![value], false));
                }
                (Op::Send { value, offset, .. }, Phase::Ok, _) => {
                    ledger.offsets.extend(offset.map(|offset| (value, offset)));
                    if let Some(single) = singles.get(&value) {
                        writes[*single].done = Some(at);
                    }
                }
                (Op::Commit, Phase::Invoke, Some(open)) => writes[open].committing = Some(at),
                (Op::Commit, Phase::Ok, Some(open)) => writes[open].done = Some(at),
                _ => {}
            }
        }
        ledger
    }

    /// The writes that succeeded within a time.
    pub fn done_in(&self, time: Range<u64>) -> impl Iterator<Item = &Write> {
        self.writes
            .iter()
            .filter(move |write| write.done.is_some_and(|at| time.contains(&at)))
    }

    /// The time of the first successful write that lacks a record.
    pub fn first_loss(&self, records: &Records) -> Option<u64> {
        let lost = self
            .writes
            .iter()
            .filter(|write| write.found_in(records) < write.values.len());
        lost.filter_map(|write| write.done).min()
    }

    /// Checks that each record was sent, has its acknowledged offset, and belongs to no aborted or open transaction.
    pub fn check_origins(&self, records: &Records) -> Result<()> {
        let allowed = self
            .writes
            .iter()
            .filter(|write| !write.is_transaction || write.committing.is_some());
        let allowed: BTreeSet<_> = allowed.flat_map(|write| &write.values).collect();
        for (value, record) in records {
            ensure!(allowed.contains(value), "{record:?} was never committed");
            if let Some(offset) = self
                .offsets
                .get(value)
                .filter(|offset| **offset != record.offset)
            {
                bail!("{record:?} was acknowledged with offset {offset}");
            }
        }
        Ok(())
    }

    /// The transactions of which only some records are there.
    pub fn partial(&self, records: &Records) -> Vec<&Write> {
        let is_partial =
            |write: &&Write| (1..write.values.len()).contains(&write.found_in(records));
        self.writes.iter().filter(is_partial).collect()
    }
}

impl Write {
    fn found_in(&self, records: &Records) -> usize {
        self.values
            .iter()
            .filter(|value| records.contains_key(value))
            .count()
    }
}

#[cfg(test)]
mod tests {
    use dlog_history::merge::read_timed;

    use super::*;

    /// A committed transaction with the values 1 and 2, and an open one with 3.
    fn ledger() -> Ledger {
        let lines = r#"{"at":1,"process":1,"type":"invoke","f":"begin"}
{"at":2,"process":1,"type":"invoke","f":"send","log":"a-0","value":1}
{"at":3,"process":1,"type":"invoke","f":"send","log":"a-0","value":2}
{"at":4,"process":1,"type":"ok","f":"send","log":"a-0","value":2,"offset":2}
{"at":5,"process":1,"type":"invoke","f":"commit"}
{"at":6,"process":1,"type":"ok","f":"commit"}
{"at":7,"process":1,"type":"invoke","f":"begin"}
{"at":8,"process":1,"type":"invoke","f":"send","log":"a-0","value":3}
"#;
        Ledger::new(read_timed(lines.as_bytes()).unwrap())
    }

    fn records(values_and_offsets: &[(i64, i64)]) -> Records {
        let record = |offset| Record {
            log: "a-0".to_owned(),
            offset,
            key: String::new(),
        };
        values_and_offsets
            .iter()
            .map(|(value, offset)| (*value, record(*offset)))
            .collect()
    }

    #[test]
    fn a_transaction_in_part_is_a_loss() {
        let (ledger, whole, part) = (ledger(), records(&[(1, 1), (2, 2)]), records(&[(1, 1)]));
        assert_eq!(
            (ledger.first_loss(&whole), ledger.partial(&whole).len()),
            (None, 0)
        );
        assert_eq!(
            (ledger.first_loss(&part), ledger.partial(&part).len()),
            (Some(6), 1)
        );
    }

    #[test]
    fn uncommitted_and_moved_records_are_found() {
        assert!(ledger().check_origins(&records(&[(1, 1), (2, 2)])).is_ok());
        assert!(ledger().check_origins(&records(&[(3, 3)])).is_err());
        assert!(ledger().check_origins(&records(&[(2, 5)])).is_err());
    }
}
