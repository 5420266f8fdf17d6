//! Joins the transactions that coordinators know with those that are open in partitions.
//!
//! *Nodes of different releases exchange [`NodeTransactions`].*

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// A younger transaction never counts as hanging. Reports of different nodes are some time apart.
const MIN_HANGING_AGE_MS: i64 = 5_000;

/// A topic and a partition.
pub type PartitionName = (Arc<str>, i32);

/// The report of one node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NodeTransactions {
    /// The unfinished transactions that it coordinates.
    pub coordinated: Vec<Coordinated>,
    /// The open transactions in the partitions that it leads.
    pub open: Vec<OpenPart>,
    /// The groups that it coordinates whose next record is the first one of an open transaction, with its offset.
    pub waiting: Vec<(Arc<str>, PartitionName, i64)>,
    /// The partitions of the transaction log whose transactions are all in `coordinated`.
    pub complete_shards: Vec<i32>,
    /// Whether a list has reached its limit.
    pub is_cut: bool,
}

/// A transaction, as its coordinator knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Coordinated {
    /// The transactional id.
    pub id: Arc<str>,
    /// Its producer id.
    pub producer_id: i64,
    /// Its state, in Kafka's words.
    pub state: String,
    /// Its start by the coordinator's clock, Unix ms. It tells transactions of one id apart.
    pub start_ms: i64,
    /// The time since then.
    pub age_ms: i64,
    /// The coordinator aborts it at this age.
    pub timeout_ms: i32,
    /// Its partitions.
    pub partitions: Vec<PartitionName>,
}

/// A transaction that is open in a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenPart {
    /// The partition.
    pub partition: PartitionName,
    /// The producer id.
    pub producer_id: i64,
    /// The offset of its first record.
    pub first_offset: i64,
    /// The time since that record was appended.
    pub age_ms: i64,
}

/// An open transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Transaction {
    /// `None` if no coordinator has reported it. It has one part then.
    pub coordinated: Option<Coordinated>,
    /// The partitions that have records of it.
    pub parts: Vec<OpenPart>,
    /// The groups that wait for it, and the topic in which they wait.
    pub waiting: BTreeSet<(Arc<str>, Arc<str>)>,
    /// Whether it is certain that no coordinator will end it.
    pub is_hanging: bool,
}

impl Transaction {
    /// The time since it began.
    pub fn age_ms(&self) -> i64 {
        let of_part = || self.parts.first().map_or(0, |part| part.age_ms);
        self.coordinated
            .as_ref()
            .map_or_else(of_part, |it| it.age_ms)
    }
}

/// The open transactions of a cluster.
#[derive(Clone, Debug, Default)]
pub struct Transactions {
    /// The oldest is first.
    pub open: Vec<Transaction>,
    /// Whether all nodes have reported all their transactions.
    pub is_complete: bool,
    /// Whether each partition of the transaction log was reported.
    has_all_coordinators: bool,
}

impl Transactions {
    /// Joins the reports; `None` stands for a silent node. The transaction log has `shards` partitions.
    pub fn join(reports: &[Option<NodeTransactions>], shards: usize) -> Self {
        let answers = || reports.iter().flatten();
        let mut open = Vec::new();
        let mut places = BTreeMap::new();
        for one in answers().flat_map(|it| &it.coordinated) {
            places.extend(
                one.partitions
                    .iter()
                    .map(|at| ((one.producer_id, at), open.len())),
            );
            open.push(Transaction {
                coordinated: Some(one.clone()),
                ..Transaction::default()
            });
        }
        let mut starts = BTreeMap::new();
        for part in answers().flat_map(|it| &it.open) {
            let known = places.get(&(part.producer_id, &part.partition)).copied();
            let at = known.unwrap_or_else(|| {
                open.push(Transaction::default());
                open.len() - 1
            });
            open[at].parts.push(part.clone());
            starts.insert((&part.partition, part.first_offset), at);
        }
        for (group, partition, offset) in answers().flat_map(|it| &it.waiting) {
            if let Some(at) = starts.get(&(partition, *offset)) {
                open[*at]
                    .waiting
                    .insert((group.clone(), partition.0.clone()));
            }
        }
        open.sort_by_key(|it| Reverse(it.age_ms()));
        let mut reported: BTreeSet<&i32> = BTreeSet::new();
        reported.extend(answers().flat_map(|it| &it.complete_shards));
        let has_all_coordinators = reported.len() >= shards;
        let are_whole = reports
            .iter()
            .all(|it| it.as_ref().is_some_and(|it| !it.is_cut));
        Self {
            open,
            is_complete: has_all_coordinators && are_whole,
            has_all_coordinators,
        }
    }

    /// The producer id, partition and first offset of each transaction that may hang.
    fn suspects(&self) -> impl Iterator<Item = (i64, &PartitionName, i64)> {
        let unknown = self
            .open
            .iter()
            .filter(|it| self.has_all_coordinators && it.coordinated.is_none());
        let old = unknown
            .flat_map(|it| &it.parts)
            .filter(|it| it.age_ms >= MIN_HANGING_AGE_MS);
        old.map(|it| (it.producer_id, &it.partition, it.first_offset))
    }

    /// Whether a transaction may hang. One round of reports cannot tell, because a transaction may end between two of them.
    pub fn has_suspects(&self) -> bool {
        self.suspects().next().is_some()
    }

    /// Marks the transactions as hanging that were suspects in an `earlier` round of reports, too. A coordinator forgets a
    /// transaction only after its markers are written, so these will never get one.
    pub fn confirm(&mut self, earlier: &Self) {
        let mut suspects = BTreeSet::new();
        suspects.extend(earlier.suspects());
        for one in self.open.iter_mut().filter(|it| it.coordinated.is_none()) {
            let is_suspect = |it: &OpenPart| {
                suspects.contains(&(it.producer_id, &it.partition, it.first_offset))
            };
            one.is_hanging = self.has_all_coordinators && one.parts.iter().all(is_suspect);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(is_coordinated: bool, open_at: Option<i64>) -> Option<NodeTransactions> {
        let partition: PartitionName = ("t".into(), 0);
        let coordinated = Coordinated {
            id: "payer".into(),
            producer_id: 7,
            state: "Ongoing".to_owned(),
            start_ms: 1,
            age_ms: 9_000,
            timeout_ms: 60_000,
            partitions: vec![partition.clone()],
        };
        let part = |first_offset| OpenPart {
            partition: partition.clone(),
            producer_id: 7,
            first_offset,
            age_ms: 8_000,
        };
        Some(NodeTransactions {
            coordinated: Vec::from_iter(is_coordinated.then_some(coordinated)),
            open: Vec::from_iter(open_at.map(part)),
            waiting: vec![
                ("billing".into(), partition.clone(), 5),
                ("other".into(), partition.clone(), 4),
            ],
            complete_shards: vec![0],
            is_cut: false,
        })
    }

    fn hangs(
        first: Option<NodeTransactions>,
        second: Option<NodeTransactions>,
        shards: usize,
    ) -> bool {
        let mut now = Transactions::join(&[second], shards);
        now.confirm(&Transactions::join(&[first], shards));
        now.open.iter().any(|it| it.is_hanging)
    }

    #[test]
    fn a_transaction_has_its_partitions_and_the_groups_that_wait_at_its_first_record() {
        let joined = Transactions::join(&[report(true, Some(5))], 1);
        let [one] = &joined.open[..] else {
            panic!("{joined:?}")
        };
        assert_eq!((one.age_ms(), one.parts[0].first_offset), (9_000, 5));
        assert_eq!(
            one.waiting,
            BTreeSet::from([("billing".into(), "t".into())])
        );
        assert!(joined.is_complete && !joined.has_suspects());
        assert!(!Transactions::join(&[report(true, Some(5)), None], 1).is_complete);
    }

    #[test]
    fn a_transaction_hangs_only_if_all_coordinators_lack_it_twice() {
        let unknown = |offset| report(false, Some(offset));
        assert!(hangs(unknown(5), unknown(5), 1));
        assert!(
            !hangs(unknown(5), unknown(5), 2),
            "a coordinator is missing"
        );
        assert!(
            !hangs(report(true, Some(5)), unknown(5), 1),
            "it may just have ended"
        );
        assert!(
            !hangs(unknown(5), unknown(9), 1),
            "it is the next transaction"
        );
    }
}
