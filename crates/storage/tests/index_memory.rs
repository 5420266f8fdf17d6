//! The budget of the indexes. It applies to the whole process, so this is a program of its own.

#![allow(clippy::unwrap_used)]

use dlog_storage::{FlushPolicy, Log, LogConfig};

const BUDGET_BYTES: u64 = 1024;

/// Each record is larger than the default interval.
fn value(offset: i64) -> Vec<u8> {
    offset.to_be_bytes().repeat(600)
}

/// Fills and reads a new log, and returns the size of its offset index.
fn index_bytes_of(records: i64) -> u64 {
    let dir = tempfile::tempdir().unwrap();
    let config = LogConfig {
        flush: FlushPolicy::Os,
        ..LogConfig::default()
    };
    let log = Log::open(dir.path(), config).unwrap();
    for offset in 0..records {
        log.append(None, Some(&value(offset))).unwrap();
    }
    for offset in (0..records).step_by(37) {
        let record = log.read(offset).unwrap().next().unwrap().unwrap();
        assert_eq!(record.value.unwrap(), value(offset));
    }
    log.close().unwrap();
    let index = dir.path().join("00000000000000000000.index");
    index.metadata().unwrap().len()
}

#[test]
fn indexes_stay_near_their_budget_and_give_it_back() {
    assert!(index_bytes_of(2_000) > 15 * BUDGET_BYTES);
    dlog_storage::index::set_memory_budget(BUDGET_BYTES);
    assert!(index_bytes_of(2_000) < 2 * BUDGET_BYTES);
    assert_eq!(index_bytes_of(31), 30 * 8);
}
