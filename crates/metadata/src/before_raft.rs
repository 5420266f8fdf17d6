//! The metadata of releases without Raft: a log of changes, and snapshots in the same folder. The metadata are read once, and
//! the controller takes them over.
//!
//! Without this log, those releases would start with an empty cluster. So every data folder has a *guard* in its place: a
//! snapshot with a version that they refuse.

use std::io;
use std::path::Path;

use dlog_storage::disk::{self, Disk};
use dlog_storage::{FlushPolicy, Log, LogConfig, LogEnv};

use crate::image::{MetadataError, MetadataImage, Result};
use crate::record::decode_change;
use crate::snapshot::{self, failed};

/// Name of the folder inside the data folder.
pub const FOLDER: &str = "__cluster_metadata-0";

/// Name of the guard. Those releases read the snapshot with the highest offset.
const GUARD: &str = "snapshot-09223372036854775807.json";

/// The guard has all fields that those releases need to read its version. They then refuse it as "written by a newer release".
const GUARD_CONTENT: &str = r#"{"v":2,"image":{"cluster_id":null,"brokers":[],"topics":[],"broker_configs":[],"next_producer_id":0}}"#;

/// Reads the metadata in `data_dir`; `None` if no such release has written any. Blocks on the disk.
///
/// # Errors
/// When the log or a snapshot cannot be read, when records between them are missing, or when records contradict each other.
pub fn read(env: &LogEnv, data_dir: &Path) -> Result<Option<MetadataImage>> {
    let dir = data_dir.join(FOLDER);
    let entries = env.disk.list(data_dir).map_err(failed("list", data_dir))?;
    if !entries.iter().any(|entry| entry.name == FOLDER) {
        return Ok(None);
    }
    let entries = env.disk.list(&dir).map_err(failed("list", &dir))?;
    if entries.iter().any(|entry| entry.name == GUARD) {
        return Ok(None);
    }
    let config = LogConfig {
        flush: FlushPolicy::Always,
        retention_ms: None,
        segment_bytes: 4 << 20,
        ..LogConfig::default()
    };
    let (log, _) = Log::open_with(env, &dir, config)?;
    let (mut image, from) = newest_snapshot(env, &dir, &log)?;
    for record in log.read(from)? {
        let record = record?;
        for entry in &decode_change(record.value.as_deref().unwrap_or_default())? {
            image.apply(entry)?;
        }
    }
    log.close()?;
    Ok(Some(image))
}

/// Replaces the metadata that [`read`] returns by the guard, after the controller has taken them over. Does nothing if there is
/// only the guard. Blocks on the disk.
///
/// # Errors
/// When the folder cannot be changed.
pub fn retire(disk: &dyn Disk, data_dir: &Path) -> Result<()> {
    let dir = data_dir.join(FOLDER);
    let found = match disk.list(&dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        found => found.map_err(failed("list", &dir))?,
    };
    // A crash leaves either the old metadata or the guard.
    if !found.iter().any(|entry| entry.name == GUARD) {
        disk.create_dir_all(&dir).map_err(failed("create", &dir))?;
        let path = dir.join(GUARD);
        let written = disk::replace_file(disk, &path, GUARD_CONTENT.as_bytes());
        written.map_err(failed("write", &path))?;
    }
    for entry in found.iter().filter(|entry| entry.name != GUARD) {
        let path = dir.join(&entry.name);
        match disk.remove_file(&path) {
            // An interrupted start has left the temporary file of the guard, which has just been renamed.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            removed => removed.map_err(failed("remove", &path))?,
        }
    }
    Ok(())
}

/// The newest snapshot, and the offset of the first record after it. The log must have this offset. Otherwise the records
/// between the snapshot and the log would be lost without an error.
fn newest_snapshot(env: &LogEnv, dir: &Path, log: &Log) -> Result<(MetadataImage, i64)> {
    let newest = snapshot::list(&*env.disk, dir)?.pop();
    let (log_start, log_end) = (log.log_start_offset(), log.log_end_offset());
    let from = newest.as_ref().map_or(0, |found| found.offset);
    if from < log_start || from > log_end {
        return Err(MetadataError::Incomplete {
            dir: dir.to_path_buf(),
            log_start,
            log_end,
            snapshot: newest.map(|found| found.offset),
        });
    }
    let image = match newest {
        Some(found) => snapshot::read(&*env.disk, &found.path)?.0,
        None => MetadataImage::default(),
    };
    Ok((image, from))
}
