//! Detects a data directory that was restored from a backup, by the ids of the processes (*runs*) that have registered with it.
//!
//! Each process chooses a random id, and registers with it. The data directory and the metadata keep the id of the last
//! registration. *When the directory does not know the id that the metadata has, the directory is older than that
//! registration:* it was restored from a backup, and has forgotten votes, entries of Raft's log, and records that the
//! node had confirmed.
//!
//! A process may run for months. So it renews its id from time to time: the last 32 bits count the renewals. A directory
//! that knows a later renewal knows the earlier ones. A copy from before the last renewal is noticed like one from
//! before the last start.
//!
//! No order of events makes this a false alarm:
//! - The id is on the disk before it is sent. When the response is lost, or the process ends before it gets the response,
//!   the directory still has the id.
//! - Several processes may end one after the other without a response. Each of their ids may be the registered one, so
//!   the directory keeps them all until a response comes.
//! - A node that is behind has an older registration than the directory: its epoch is lower.
//! - Earlier releases write neither the file nor the ids, and drop the ids from metadata that they pass on. A
//!   registration without an id proves nothing. So a directory of an earlier release is accepted until its node has
//!   registered with an id, and a node may be downgraded and upgraded again.

use std::io;
use std::path::Path;

use dlog_storage::disk::{self, Disk};
use dlog_storage::integrity::read_or_zeros;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::error::{BrokerError, Result};

/// Name of the file in the data folder.
const FILE: &str = "runs";

/// The largest file that is read.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// Limit of ids without an answer, so that processes that fail at each start do not fill the disk.
const MAX_TRIED: usize = 10_000;

/// The bits of an id that count the renewals.
const RENEWALS_MASK: u128 = u32::MAX as u128;

/// Whether a folder with the id `known` also knows `other`: an id of the same process, with no more renewals.
fn includes(known: Uuid, other: Uuid) -> bool {
    let (known, other) = (known.as_u128(), other.as_u128());
    known & !RENEWALS_MASK == other & !RENEWALS_MASK && known >= other
}

/// A registration that was confirmed to the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registered {
    epoch: i64,
    run: Uuid,
}

/// The registrations that a data folder knows of its node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Runs {
    /// The last registration that was confirmed to the node.
    registered: Option<Registered>,
    /// The ids that were chosen since, in order. Each may have been registered.
    tried: Vec<Uuid>,
}

impl Runs {
    /// Reads the file; a folder without one knows of no registration.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn read(disk: &dyn Disk, data_dir: &Path) -> Result<Self> {
        let path = data_dir.join(FILE);
        let failed = |source| BrokerError::Io {
            operation: "read",
            path: path.clone(),
            source,
        };
        match read_or_zeros(disk, &path, MAX_FILE_BYTES) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            read => Ok(serde_json::from_slice(&read.map_err(failed)?).unwrap_or_else(|error| {
                tracing::warn!(event = "file_damaged", path = %path.display(), %error, "the file is damaged, so the data directory is treated as restored from a backup");
                Self::default()
            })),
        }
    }

    fn write(&self, disk: &dyn Disk, data_dir: &Path) -> Result<()> {
        let path = data_dir.join(FILE);
        let written = serde_json::to_vec(self).map_err(io::Error::other);
        let written = written.and_then(|text| disk::replace_file(disk, &path, &text));
        written.map_err(|source| BrokerError::Io {
            operation: "write",
            path,
            source,
        })
    }

    /// Notes the id of a new process, made of a `random` one. It may be sent when this returns.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn begin(&mut self, disk: &dyn Disk, data_dir: &Path, random: Uuid) -> Result<()> {
        self.try_with(Uuid::from_u128(random.as_u128() & !RENEWALS_MASK));
        self.write(disk, data_dir)
    }

    /// Notes a new id of this process, which is registered. It may be sent when this returns.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn renew(&mut self, disk: &dyn Disk, data_dir: &Path) -> Result<()> {
        self.try_again();
        self.write(disk, data_dir)
    }

    fn try_again(&mut self) {
        let last = self.registered.map(|last| last.run);
        if let Some(last) = self.current().or(last) {
            // The answer to the last try may have been lost: the new id includes that one.
            self.tried.retain(|tried| !includes(last, *tried));
            self.try_with(Uuid::from_u128(last.as_u128() + 1));
        }
    }

    fn try_with(&mut self, run: Uuid) {
        if self.tried.len() >= MAX_TRIED {
            self.tried.remove(0);
        }
        self.tried.push(run);
    }

    /// Notes that the last id is registered.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn confirm(&mut self, disk: &dyn Disk, data_dir: &Path, epoch: i64) -> Result<()> {
        self.registered_in(epoch);
        self.write(disk, data_dir)
    }

    fn registered_in(&mut self, epoch: i64) {
        if let Some(run) = self.current() {
            self.registered = Some(Registered { epoch, run });
            self.tried.clear();
        }
    }

    /// The id to register: the last one that was noted.
    pub fn current(&self) -> Option<Uuid> {
        self.tried.last().copied()
    }

    /// Whether the folder lacks a registration that the metadata of another node have.
    pub fn has_forgotten(&self, epoch: i64, run: Option<Uuid>) -> bool {
        let Some(run) = run else { return false };
        match self.registered {
            Some(last) if epoch < last.epoch || includes(last.run, run) => false,
            _ => !self.tried.iter().any(|tried| includes(*tried, run)),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test may fail that way")]

    use dlog_storage::disk::SimDisk;

    use super::*;

    fn run(number: u128) -> Uuid {
        Uuid::from_u128(number << 32)
    }

    /// Each process registers, and a crash may come at any point, in the folder and in what the metadata know.
    #[test]
    fn only_an_older_folder_lacks_a_registration() {
        // What the folder knew after each step, and what the metadata had by then.
        let mut history: Vec<(Runs, Option<(i64, Uuid)>)> = vec![(Runs::default(), None)];
        let (mut runs, mut registered) = (Runs::default(), None);
        for number in 1..=12 {
            let epoch = number as i64;
            runs.try_with(run(number));
            history.push((runs.clone(), registered));
            // Every third process never reaches a controller.
            if number % 3 != 0 {
                registered = Some((epoch, run(number)));
                history.push((runs.clone(), registered));
            }
            // Every other one ends before it notes the answer.
            if number % 2 == 0 && number % 3 != 0 {
                runs.registered_in(epoch);
                history.push((runs.clone(), registered));
                // The others renew their ids. Some renewals reach no controller, and the answers to some are lost.
                for renewal in 1..=6 {
                    runs.try_again();
                    history.push((runs.clone(), registered));
                    if renewal % 3 != 0 {
                        registered = runs.current().map(|id| (epoch, id));
                        history.push((runs.clone(), registered));
                    }
                    if renewal % 3 == 1 {
                        runs.registered_in(epoch);
                        history.push((runs.clone(), registered));
                    }
                    assert!(runs.tried.len() < 2, "{runs:?}");
                }
            }
        }
        for (at, (folder, _)) in history.iter().enumerate() {
            for (later, (_, known)) in history.iter().enumerate() {
                let Some((epoch, id)) = *known else { continue };
                let forgotten = folder.has_forgotten(epoch, Some(id));
                let is_known = history[..=at]
                    .iter()
                    .any(|(before, _)| before.tried.contains(&id));
                assert_eq!(
                    forgotten, !is_known,
                    "folder of step {at}, metadata of step {later}"
                );
                assert!(!folder.has_forgotten(epoch, None), "of an earlier release");
            }
        }
    }

    #[test]
    fn a_folder_without_the_file_is_accepted_until_its_node_has_an_id() {
        let disk = SimDisk::new();
        let dir = Path::new("/data");
        disk.create_dir_all(dir).unwrap();
        let mut runs = Runs::read(&disk, dir).unwrap();
        assert!(!runs.has_forgotten(5, None));
        assert!(runs.has_forgotten(5, Some(run(1))));
        runs.begin(&disk, dir, run(2)).unwrap();
        let after_power_loss = Runs::read(&disk.power_loss(1), dir).unwrap();
        assert!(!after_power_loss.has_forgotten(6, Some(run(2))));
        runs.confirm(&disk, dir, 6).unwrap();
        assert_eq!(Runs::read(&disk, dir).unwrap(), runs);
        assert!(!runs.has_forgotten(6, Some(run(2))));
        assert!(runs.has_forgotten(7, Some(run(3))));
    }
}
