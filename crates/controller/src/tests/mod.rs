//! Raft's storage on real and simulated disks.

mod cluster;
mod crashes;
mod damage;
mod format;
mod released;
mod sick;
mod state;
mod suite;

use std::io;
use std::path::Path;
use std::sync::Arc;

use dlog_metadata::{ConfigResource, MetadataRecord};
use dlog_storage::LogEnv;
use dlog_storage::disk::SimDisk;
use futures_util::future::BoxFuture;
use openraft::EntryPayload;
use openraft::storage::{EntryResponder, IOFlushed, RaftLogStorage, RaftStateMachine};
use openraft::type_config::TypeConfigExt;
use uuid::Uuid;

use crate::types::Payload;
use crate::{Change, Entry, LogId, RaftLog, RaftTypes, Result, Start, StateMachine, VoterId};

const DIR: &str = "/data/raft";

impl From<u64> for VoterId {
    fn from(number: u64) -> Self {
        Self {
            node: number as i32,
            directory: Uuid::from_u128(number.into()),
        }
    }
}

fn env(disk: &SimDisk) -> LogEnv {
    LogEnv {
        disk: Arc::new(disk.clone()),
        take_lock: false,
        ..LogEnv::with_flusher_threads(1)
    }
}

fn open(disk: &SimDisk) -> Result<(RaftLog, StateMachine)> {
    crate::open(&env(disk), Path::new(DIR), 1.into(), Start::First)
}

fn id(term: u64, index: u64) -> LogId {
    LogId::new_term_index(term, index)
}

/// An entry that sets a setting to a value that is unique to this entry.
fn entry(term: u64, index: u64) -> Entry {
    let record = MetadataRecord::ConfigChanged {
        resource: ConfigResource::Broker(None),
        name: format!("setting.{}", index % 3),
        value: Some(format!("{term}.{index}")),
    };
    with(
        id(term, index),
        EntryPayload::Normal(Change {
            records: vec![record],
        }),
    )
}

fn with(log_id: LogId, payload: Payload) -> Entry {
    Entry { log_id, payload }
}

/// Appends entries, and returns a future that completes with their flush.
async fn append(
    log: &mut RaftLog,
    entries: impl IntoIterator<Item = Entry> + Send,
) -> io::Result<BoxFuture<'static, io::Result<()>>> {
    let (flushed, result) = RaftTypes::oneshot();
    let entries: Vec<_> = entries.into_iter().collect();
    log.append(entries, IOFlushed::signal(flushed)).await?;
    Ok(Box::pin(
        async move { result.await.map_err(io::Error::other)? },
    ))
}

async fn apply(state_machine: &mut StateMachine, entries: Vec<Entry>) -> io::Result<()> {
    let entries = entries.into_iter();
    let entries: Vec<io::Result<EntryResponder<RaftTypes>>> =
        entries.map(|entry| Ok((entry, None))).collect();
    state_machine
        .apply(futures_util::stream::iter(entries))
        .await
}
