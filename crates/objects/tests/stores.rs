//! The operations on a folder and on the simulated store. `cargo xtask backup` tries the stores of clouds.
#![allow(clippy::unwrap_used)] // A test that cannot go on has failed.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use dlog_disk::{Clock, SimDisk, system_time_ms};
use dlog_objects::{
    ErrorKind, Folder, Location, Operation, Severity, SimFaults, SimObjects, Store, Stores, check,
};

fn clock() -> Clock {
    Arc::new(system_time_ms)
}

fn folder(dir: &Path) -> Store {
    Stores::Real.open(&Location::parse(dir.to_str().unwrap(), "").unwrap())
}

fn simulated(faults: SimFaults) -> Store {
    let objects = SimObjects::new(1, clock());
    objects.set_faults(faults);
    Store::new("s3://simulated", objects)
}

#[tokio::test]
async fn both_stores_have_the_same_operations() {
    let dir = tempfile::tempdir().unwrap();
    for store in [
        folder(&dir.path().join("new")),
        simulated(SimFaults::default()),
    ] {
        assert_eq!(check(&store, "checks/1", &clock()).await.worst(), None);
        for name in ["a/b/1", "a/2", "ab/3"] {
            store.create(name, "12345".into()).await.unwrap();
        }
        let listed = store.list("a").await.unwrap();
        let listed: Vec<_> = listed
            .iter()
            .map(|one| (&*one.name, one.size_bytes))
            .collect();
        assert_eq!(listed, [("a/2", 5), ("a/b/1", 5)]);
        assert_eq!(store.folders("").await.unwrap(), ["a", "ab"]);
        for (range, bytes) in [(3..9, "45"), (7..9, "")] {
            assert_eq!(
                store.read_range("a/2", range).await.unwrap().unwrap().bytes,
                bytes
            );
        }
        let version = store.read("a/b/1").await.unwrap().unwrap().version;
        for _ in 0..2 {
            store.delete("a/b/1").await.unwrap();
        }
        let gone = store
            .replace("a/b/1", "6".into(), version)
            .await
            .unwrap_err();
        assert_eq!(gone.kind, ErrorKind::Conflict);
        assert!(store.folders("a").await.unwrap().is_empty());
        assert!(store.read("a/../ab/3").await.unwrap().is_none());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_of_many_replacements_in_a_folder_succeeds() {
    let dir = tempfile::tempdir().unwrap();
    let version = folder(dir.path()).create("a/b", "0".into()).await.unwrap();
    let writes = (1..=16).map(|number| {
        let (store, version) = (folder(dir.path()), version.clone());
        async move {
            store
                .replace("a/b", number.to_string().into(), version)
                .await
        }
    });
    let results = futures_util::future::join_all(writes).await;
    assert_eq!(results.iter().filter(|result| result.is_ok()).count(), 1);
}

#[tokio::test]
async fn confirmed_writes_to_a_folder_survive_a_power_loss() {
    let on = |disk: &SimDisk| {
        Store::new(
            "file:///store",
            Arc::new(Folder::on(Arc::new(disk.clone()), Path::new("/store"))),
        )
    };
    for seed in 0..50 {
        let disk = SimDisk::new();
        let version = on(&disk).create("a/b/c", "old".into()).await.unwrap();
        on(&disk)
            .replace("a/b/c", "new".into(), version)
            .await
            .unwrap();
        let found = on(&disk.power_loss(seed)).read("a/b/c").await.unwrap();
        assert_eq!(found.unwrap().bytes, "new", "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_check_names_each_fault() {
    let fine = SimFaults::default();
    for (faults, severity, cause) in [
        (
            SimFaults {
                ignores_conditions: true,
                ..fine
            },
            Severity::Unusable,
            "ignores conditional writes",
        ),
        (
            SimFaults {
                is_unreachable: true,
                ..fine
            },
            Severity::Unusable,
            "no response for 30 s",
        ),
        (
            SimFaults {
                denies_deletion: true,
                ..fine
            },
            Severity::NoDeletion,
            "cannot delete s3://simulated/checks/1",
        ),
    ] {
        let checked = check(&simulated(faults), "checks/1", &clock()).await;
        let worst = checked.worst().unwrap();
        assert!(
            worst.severity == severity && worst.problem.contains(cause),
            "{worst:?}"
        );
    }
    let (store, ahead): (_, Clock) = (simulated(fine), Arc::new(|| system_time_ms() + 90_500));
    let checked = check(&store, "checks/1", &ahead).await;
    assert!(checked.worst().unwrap().problem.contains("90 s ahead of"));
    let creates = store.counts().of(Operation::Create);
    assert_eq!((creates.requests, creates.failed), (2, 0));
}

/// Returns how far the estimated time of the store is ahead of its true time, in ms. The machine's clock is ahead by `skew_ms`.
/// The process stalls for 3 s before and after each of its first `stalls` clock readings.
async fn clock_estimate_error_ms(skew_ms: i64, stalls: i64) -> i64 {
    let true_ms = Arc::new(AtomicI64::new(1_750_000_000_000));
    let store_ms = true_ms.clone();
    let objects = SimObjects::new(1, Arc::new(move || store_ms.load(Ordering::Relaxed)));
    let stalls = AtomicI64::new(stalls);
    let clock: Clock = Arc::new(move || {
        let stall_ms = 3000 * i64::from(stalls.fetch_sub(1, Ordering::Relaxed) > 0);
        true_ms.fetch_add(2 * stall_ms, Ordering::Relaxed) + stall_ms + skew_ms
    });
    let checked = check(&Store::new("s3://simulated", objects), "checks/1", &clock).await;
    skew_ms + checked.store_ahead_ms
}

#[tokio::test]
async fn one_slow_request_does_not_distort_the_time_of_the_store() {
    for skew_ms in [-700_000, -1500, 0, 1500, 700_000] {
        assert_eq!(clock_estimate_error_ms(skew_ms, 2).await, 0, "{skew_ms}");
    }
}

#[tokio::test]
async fn a_corrected_clock_is_not_ahead_of_the_store_if_all_requests_are_slow() {
    for (skew_ms, error_ms) in [(-700_000, -3000), (0, 0), (700_000, -3000)] {
        assert_eq!(clock_estimate_error_ms(skew_ms, i64::MAX).await, error_ms);
    }
}

#[tokio::test]
async fn objects_of_a_vanished_folder_are_not_absent() {
    let dir = tempfile::tempdir().unwrap();
    let (root, away) = (dir.path().join("store"), dir.path().join("away"));
    let (writer, reader) = (folder(&root), folder(&root));
    assert!(writer.read("a/1").await.unwrap().is_none());
    writer.create("a/1", "1".into()).await.unwrap();
    assert!(reader.read("a/2").await.unwrap().is_none());
    fs::rename(&root, &away).unwrap();
    for has_mount_point in [false, true] {
        if has_mount_point {
            fs::create_dir(&root).unwrap();
        }
        for store in [&writer, &reader] {
            for error in [
                store.read("a/1").await.unwrap_err(),
                store.list("a").await.unwrap_err(),
                store.folders("").await.unwrap_err(),
                store.delete("a/1").await.unwrap_err(),
                store.create("a/2", "2".into()).await.unwrap_err(),
            ] {
                assert!(error.to_string().contains("has vanished"), "{error}");
            }
        }
    }
    fs::rename(&away, &root).unwrap();
    assert_eq!(reader.read("a/1").await.unwrap().unwrap().bytes, "1");
}

#[tokio::test]
async fn a_write_closes_the_folder_of_its_cluster_to_readers() {
    let dir = tempfile::tempdir().unwrap();
    let mode = |name: &str| fs::metadata(dir.path().join(name)).unwrap().mode() & 0o7777;
    for (name, mode) in [
        ("", 0o755),
        (".work", 0o755),
        ("old", 0o755),
        ("shared", 0o2775),
        ("foreign", 0o755),
    ] {
        fs::create_dir_all(dir.path().join(name)).unwrap();
        fs::set_permissions(dir.path().join(name), Permissions::from_mode(mode)).unwrap();
    }
    for name in ["old/a/1", "shared/a/1", "new/a/1"] {
        folder(dir.path()).create(name, "1".into()).await.unwrap();
    }
    assert_eq!(
        ["", ".work", "old", "shared", "foreign"].map(mode),
        [0o755, 0o700, 0o700, 0o2770, 0o755]
    );
    // The umask decides whether the group may write to a new folder.
    assert!(matches!(mode("new"), 0o700 | 0o770), "{:o}", mode("new"));
}

#[tokio::test]
async fn a_large_object_in_a_folder_is_written_and_read_in_parts() {
    let dir = tempfile::tempdir().unwrap();
    let (store, bytes) = (folder(dir.path()), b"0123456".repeat(700_000));
    store.create("a/1", bytes.clone().into()).await.unwrap();
    let found = store.read_range("a/1", 3..9_000_000).await.unwrap();
    assert!(found.unwrap().bytes == bytes[3..]);
}
