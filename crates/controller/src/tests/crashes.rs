//! Power fails at every change of the disk, and again while the next start recovers.

use std::io;

use dlog_storage::disk::{SimDisk, SimFault};
use futures_util::{FutureExt, StreamExt};
use openraft::storage::{RaftLogReader, RaftLogStorage, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{BasicNode, EntryPayload};

use super::{append, apply, entry, id, open, with};
use crate::types::{Membership, SnapshotMeta, StoredMembership};
use crate::{Entry, LogId, MetadataState, RaftLog, StateMachine, Vote};

/// The state that must survive a crash.
#[derive(Clone, Debug, Default, PartialEq)]
struct Kept {
    vote: Option<Vote>,
    purged: Option<LogId>,
    entries: Vec<Entry>,
    snapshot: MetadataState,
}

impl Kept {
    async fn look(log: &mut RaftLog, state_machine: &mut StateMachine) -> io::Result<Self> {
        let state = log.get_log_state().await?;
        let mut reader = log.get_log_reader().await;
        let entries = reader.try_get_log_entries(..).await?;
        let last = entries.last().map(|entry| entry.log_id);
        assert_eq!(state.last_log_id, last.or(state.last_purged_log_id));
        let snapshot = state_machine.get_current_snapshot().await?;
        let snapshot = snapshot.map(|found| MetadataState {
            image: found.snapshot,
            last_applied: found.meta.last_log_id,
            membership: found.meta.last_membership,
        });
        Ok(Self {
            vote: reader.read_vote().await?,
            purged: state.last_purged_log_id,
            entries,
            snapshot: snapshot.unwrap_or_default(),
        })
    }

    /// Whether an interrupted step from `before` to `after` may leave this state. Of several entries, only the first ones may
    /// have been written.
    fn is_between(&self, before: &Self, after: &Self) -> bool {
        let fewer = Self {
            entries: self.entries.clone(),
            ..before.clone()
        };
        let is_part = self.entries.starts_with(&before.entries)
            && after.entries.starts_with(&self.entries)
            && *self == fewer;
        self == before || self == after || is_part
    }
}

pub(super) fn membership() -> Entry {
    let nodes = [
        (1.into(), BasicNode::new("one:9093")),
        (2.into(), BasicNode::new("two:9093")),
    ];
    let voters = vec![[1.into()].into(), [1.into(), 2.into()].into()];
    let membership = Membership::new(
        voters,
        nodes
            .into_iter()
            .collect::<std::collections::BTreeMap<_, _>>(),
    );
    with(id(0, 0), EntryPayload::Membership(membership.unwrap()))
}

/// The step that installs a snapshot beyond the end of the log. The next one purges the log.
const INSTALL_STEP: usize = 13;

/// Executes one in a sequence of Raft's calls. Returns false if there is no such step.
async fn step(at: usize, log: &mut RaftLog, states: &mut StateMachine) -> io::Result<bool> {
    match at {
        0 => append(log, [membership()]).await?.await?,
        1 => log.save_vote(&Vote::new(1, 1.into())).await?,
        2 => log.save_vote(&Vote::new_committed(1, 1.into())).await?,
        3 => {
            // Two appends that share a flush.
            let first = append(log, (1..4).map(|i| entry(1, i))).await?;
            let second = append(log, (4..9).map(|i| entry(1, i))).await?;
            first.await?;
            second.await?;
        }
        4 => log.save_vote(&Vote::new_committed(2, 2.into())).await?,
        // Truncates in the middle of an append.
        5 => log.truncate_after(Some(id(1, 5))).await?,
        6 => append(log, (6..8).map(|i| entry(2, i))).await?.await?,
        7 => {
            log.save_committed(Some(id(2, 6))).await?;
            let committed = log.get_log_reader().await.try_get_log_entries(0..7).await?;
            apply(states, committed).await?;
            states.get_snapshot_builder().await.build_snapshot().await?;
        }
        8 => log.purge(id(1, 4)).await?,
        9 => append(log, [entry(2, 8)]).await?.await?,
        10 => log.truncate_after(Some(id(2, 6))).await?,
        11 => log.purge(id(2, 6)).await?,
        12 => append(log, (7..9).map(|i| entry(3, i))).await?.await?,
        INSTALL_STEP => {
            // A snapshot from a leader that is far ahead.
            let mut image = (*states.state().image).clone();
            let EntryPayload::Normal(change) = entry(3, 20).payload else {
                unreachable!("it is a change")
            };
            image.apply(&change.records[0]).unwrap();
            let EntryPayload::Membership(membership) = membership().payload else {
                unreachable!("it is a membership")
            };
            let meta = SnapshotMeta {
                last_log_id: Some(id(3, 20)),
                last_membership: StoredMembership::new(Some(id(3, 19)), membership),
            };
            states.install_snapshot(&meta, image.into()).await?;
        }
        14 => log.purge(id(3, 20)).await?,
        15 => append(log, (21..24).map(|i| entry(3, i))).await?.await?,
        16 => log.truncate_after(Some(id(3, 20))).await?,
        17 => append(log, [entry(4, 21)]).await?.await?,
        18 => log.reader().close()?,
        _ => return Ok(false),
    }
    Ok(true)
}

/// The state after each step without a fault.
async fn expected() -> Vec<Kept> {
    let (mut log, mut states) = open(&SimDisk::new()).unwrap();
    let mut kept = vec![Kept::default()];
    while step(kept.len() - 1, &mut log, &mut states).await.unwrap() {
        kept.push(Kept::look(&mut log, &mut states).await.unwrap());
    }
    let indexes = |at: usize| -> Vec<_> {
        let entries = kept[at].entries.iter();
        entries
            .map(|e| (e.log_id.leader_id.term, e.log_id.index))
            .collect()
    };
    assert_eq!(indexes(7)[4..], [(1, 4), (1, 5), (2, 6), (2, 7)]);
    assert_eq!(indexes(9), [(1, 5), (2, 6), (2, 7)]);
    assert_eq!(indexes(13), [(3, 7), (3, 8)]);
    assert_eq!(indexes(18), [(4, 21)]);
    kept
}

/// Executes steps until the power fails. Returns the number of steps that succeeded.
async fn live(disk: &SimDisk) -> usize {
    let Ok((mut log, mut states)) = open(disk) else {
        return 0;
    };
    let mut answered = 0;
    while let Ok(true) = step(answered, &mut log, &mut states).await {
        answered += 1;
    }
    answered
}

fn fail_after(changes: u64) -> SimFault {
    SimFault {
        power_fails_after: Some(changes),
        ..SimFault::default()
    }
}

#[tokio::test]
async fn power_may_fail_at_every_change_of_the_disk() {
    let expected = expected().await;
    for fails_after in 0.. {
        let mut went_through = true;
        for seed in 0..4 {
            let disk = SimDisk::new();
            disk.set_fault(fail_after(fails_after));
            let answered = live(&disk).await;
            went_through &= answered == expected.len() - 1;
            let mut after = disk.power_loss(seed);
            let again = (seed >= 2).then_some((seed * 7 + fails_after) % 12);
            if let Some(changes) = again {
                after.set_fault(fail_after(changes));
                drop(open(&after));
                after = after.power_loss(seed);
            }
            let what = format!(
                "power failed after {fails_after} changes and {again:?} of the start, seed {seed}, {answered} steps were answered"
            );
            let (mut log, mut states) = open(&after).unwrap_or_else(|e| panic!("{what}: {e}"));
            let kept = Kept::look(&mut log, &mut states).await.unwrap();
            // An open purges the entries that an installed snapshot has replaced.
            let reopened = |at: usize| expected.get(at + usize::from(at == INSTALL_STEP + 1));
            let before = reopened(answered).unwrap();
            let next = reopened(answered + 1).unwrap_or(before);
            assert!(
                kept.is_between(before, next),
                "{what}:\n{kept:#?}\nis neither\n{before:#?}\nnor\n{next:#?}"
            );
            // The hint is never newer than the log.
            let last = log.get_log_state().await.unwrap().last_log_id;
            let committed = log.read_committed().await.unwrap();
            assert!(committed <= last && committed <= Some(id(2, 6)), "{what}");
            // The log accepts new entries and votes.
            let next = last.map_or(0, |last| last.index + 1);
            append(&mut log, [entry(9, next)])
                .await
                .unwrap()
                .await
                .unwrap();
            log.save_vote(&Vote::new(9, 1.into())).await.unwrap();
        }
        if went_through {
            assert!(fails_after > 100, "there were {fails_after} changes");
            return;
        }
    }
}

#[tokio::test]
async fn a_log_that_ends_before_the_snapshot_is_purged_whatever_its_last_term() {
    for (term, is_purged_before_crash) in [(2, false), (4, false), (4, true)] {
        let disk = SimDisk::new();
        let (mut log, mut states) = open(&disk).unwrap();
        let flushed = append(&mut log, [membership(), entry(term, 1)]).await;
        flushed.unwrap().await.unwrap();
        step(INSTALL_STEP, &mut log, &mut states).await.unwrap();
        let end = Some(id(3, 20));
        if is_purged_before_crash {
            log.purge(id(3, 20)).await.unwrap();
            assert_eq!(log.get_log_state().await.unwrap().last_log_id, end);
        }
        let mut disk = disk.power_loss(0);
        for _ in 0..2 {
            let (mut log, _) = open(&disk).unwrap();
            let state = log.get_log_state().await.unwrap();
            assert_eq!((state.last_purged_log_id, state.last_log_id), (end, end));
            disk = disk.power_loss(0);
        }
        let (mut log, _) = open(&disk).unwrap();
        let flushed = append(&mut log, [entry(5, 21)]).await;
        flushed.unwrap().await.unwrap();
    }
}

#[tokio::test]
async fn a_killed_process_knows_what_was_committed() {
    let disk = SimDisk::new();
    let (mut log, _) = open(&disk).unwrap();
    assert_eq!(log.read_committed().await.unwrap(), None);
    append(&mut log, (0..5).map(|i| entry(1, i)))
        .await
        .unwrap()
        .await
        .unwrap();
    for committed in [1, 3] {
        log.save_committed(Some(id(1, committed))).await.unwrap();
    }
    drop(log);
    let (mut log, _) = open(&disk.process_kill()).unwrap();
    assert_eq!(log.read_committed().await.unwrap(), Some(id(1, 3)));
}

#[tokio::test]
async fn a_truncation_waits_for_flushes_that_are_under_way() {
    let (mut log, _) = open(&SimDisk::new()).unwrap();
    for round in 0..50 {
        let flushed = append(&mut log, (0..3).map(|i| entry(round, i)))
            .await
            .unwrap();
        log.truncate_after(None).await.unwrap();
        // Raft would stop for good after a failed write.
        flushed.await.unwrap();
    }
}

#[tokio::test]
async fn a_vote_is_saved_after_what_was_appended_before_it() {
    let (mut log, _) = open(&SimDisk::new()).unwrap();
    for round in 0..50 {
        let flushed = append(&mut log, [entry(round, round)]).await.unwrap();
        log.save_vote(&Vote::new(round + 1, 1.into()))
            .await
            .unwrap();
        // Raft assumes that all entries before a saved vote are on the disk, and confirms them to the leader.
        flushed.now_or_never().expect("it was flushed").unwrap();
    }
}

#[tokio::test]
async fn readers_never_get_entries_after_a_gap() {
    let (mut log, _) = open(&SimDisk::new()).unwrap();
    let entries = (0..9).map(|i| entry(1, i));
    append(&mut log, entries).await.unwrap().await.unwrap();
    log.purge(id(1, 4)).await.unwrap();
    let mut reader = log.reader();
    let sent = reader.limited_get_log_entries(3, 9).await.unwrap();
    assert_eq!(sent, []);
    let sent = reader.limited_get_log_entries(5, 7).await.unwrap();
    assert_eq!(sent, [entry(1, 5), entry(1, 6)]);
    let applied: Vec<_> = reader.entries_stream(3..9).await.collect().await;
    assert!(matches!(applied[..], [Err(_)]));
    let applied: Vec<_> = reader.entries_stream(5..9).await.collect().await;
    assert_eq!(applied.len(), 4);
}
