//! JSON files in the data directory whose loss only delays or repeats a verification.

use dlog_storage::disk;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::state::HostState;

const MAX_FILE_BYTES: u64 = 64 << 20;

/// Returns the default value if the file is missing or damaged.
pub(super) async fn load<T: DeserializeOwned + Default>(state: &HostState, name: &str) -> T {
    let (disk, path) = (state.env.disk.clone(), state.config.data_dir.join(name));
    let read = state.run_blocking(move || disk::read_file(&*disk, &path, MAX_FILE_BYTES));
    match read.await {
        Ok(Ok(json)) => serde_json::from_slice(&json).unwrap_or_default(),
        _ => T::default(),
    }
}

pub(super) async fn save(state: &HostState, name: &str, value: &impl Serialize) {
    let (disk, path) = (state.env.disk.clone(), state.config.data_dir.join(name));
    let json = serde_json::to_vec(value);
    let write = state.run_blocking(move || disk::replace_file(&*disk, &path, &json?));
    if let Ok(Err(error)) = write.await {
        tracing::debug!(%error, name, "the file is not saved");
    }
}
