//! A sync that fails on a real block device leaves pages in the cache that never reach the disk.

#![allow(clippy::unwrap_used)] // A step that fails is a test that fails.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use dlog_system_tests::faults::{self, Medium};
use dlog_system_tests::mount::Mount;
use dlog_system_tests::operator::Operator;
use dlog_system_tests::process::must;
use dlog_system_tests::produce::{plain_batch, produce_request, produced_at};
use dlog_system_tests::server::{Server, ServerOptions, binary};
use dlog_system_tests::skip;
use dlog_system_tests::wire::Connection;

/// A mounted image file.
struct Volume(PathBuf);

impl Volume {
    fn mount(image: &Path, at: &Path) -> Self {
        must(
            Command::new("mount")
                .args(["-o", "loop"])
                .arg(image)
                .arg(at),
        )
        .unwrap();
        Self(at.to_path_buf())
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        // If this fails, the next mount fails the test.
        let _ = Command::new("umount").arg(&self.0).status();
    }
}

fn operator(server: &Server) -> Operator {
    Operator {
        program: binary().unwrap(),
        bootstrap: server.kafka.to_string(),
        login: None,
    }
}

#[test]
fn records_written_after_a_failed_sync_and_a_restart_survive_a_remount() {
    if let Err(error) = faults::prepare(Medium::Loop) {
        return skip("failed_sync", &format!("{error:#}"));
    }
    let Some(pool) = Mount::new("failed_sync", "64m").unwrap() else {
        return;
    };
    // The image is sparse, so writes to new blocks fail while the pool is full. Without a journal, ext4 stays writable then.
    let (image, dir, logs) = (
        pool.path.join("image"),
        tempfile::tempdir().unwrap(),
        tempfile::tempdir().unwrap(),
    );
    fs::File::create(&image)
        .unwrap()
        .set_len(256 << 20)
        .unwrap();
    must(
        Command::new("mkfs.ext4")
            .args(["-q", "-b", "4096", "-O", "^has_journal"])
            .arg(&image),
    )
    .unwrap();
    let volume = Volume::mount(&image, dir.path());
    let options = ServerOptions::new(dir.path().join("data")).log_dir(logs.path());

    let server = options.start().unwrap();
    operator(&server).create_topic("orders", 1).unwrap();
    operator(&server).produce("orders", "before").unwrap();
    must(Command::new("sync").arg("-f").arg(dir.path())).unwrap();
    let filler = pool.fill_to(0).unwrap();
    let request = produce_request(
        "orders",
        0,
        plain_batch(&[vec![b'x'; 900_000]]).unwrap(),
        -1,
    );
    let response = Connection::open(server.kafka)
        .unwrap()
        .call(9, &request)
        .unwrap();
    produced_at(&response).unwrap_err();
    drop(filler);
    server.kill().unwrap();

    let server = options.start().unwrap();
    operator(&server).produce("orders", "after").unwrap();
    server.stop().unwrap();
    drop(volume);

    let _volume = Volume::mount(&image, dir.path());
    let server = options.start().unwrap();
    let read = operator(&server).consume("orders").unwrap();
    // The record that was not acknowledged may have survived.
    let acknowledged = read.lines().filter(|it| !it.starts_with('x'));
    assert_eq!(Vec::from_iter(acknowledged), ["before", "after"]);
}
