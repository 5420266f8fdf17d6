//! `dlog demo` without a terminal: its output, and that it leaves nothing behind.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::common::dlog;

/// A demo that keeps its data in this folder.
fn demo(folder: &Path, script: &str) -> Command {
    let mut command = dlog();
    command.args(["demo", "--script", script]);
    command.env("TMPDIR", folder);
    command
}

/// How many processes were started with this folder.
fn nodes_in(folder: &Path) -> usize {
    let folder = folder.to_str().unwrap();
    let processes = std::fs::read_dir("/proc").unwrap();
    // A process may end between listing and looking.
    let commands =
        processes.filter_map(|process| std::fs::read(process.ok()?.path().join("cmdline")).ok());
    let has_folder = |command: &Vec<u8>| String::from_utf8_lossy(command).contains(folder);
    commands.filter(has_folder).count()
}

fn is_empty(folder: &Path) -> bool {
    std::fs::read_dir(folder).unwrap().next().is_none()
}

#[test]
fn a_node_is_killed_and_revived_and_nothing_is_lost() {
    let folder = tempfile::tempdir().unwrap();
    let script = "1s kill 2, 1s revive 2, 1s";
    let output = demo(folder.path(), script).output().unwrap();
    let told = String::from_utf8(output.stdout).unwrap();
    let errors = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success(), "{told}\n{errors}");
    for text in [
        "node 2 was killed",
        "writes resumed after",
        "node 2 was started again",
    ] {
        assert!(told.contains(text), "{text}: {told}");
    }
    let summary: Vec<_> = told.lines().last().unwrap().split(' ').collect();
    let [
        acknowledged,
        "records",
        "acknowledged,",
        read,
        "read,",
        "0",
        "lost",
    ] = summary[..]
    else {
        panic!("{told}");
    };
    let [acknowledged, read] = [acknowledged, read].map(|number| number.parse::<u64>().unwrap());
    assert!(0 < acknowledged && acknowledged <= read, "{told}");
    assert!(is_empty(folder.path()) && nodes_in(folder.path()) == 0);
}

#[test]
fn a_node_with_a_slow_disk_is_degraded() {
    let folder = tempfile::tempdir().unwrap();
    let script = "0s slow 2, 0s heal 2, 0s slow 3, 120s";
    let mut demo = demo(folder.path(), script)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut stdout = BufReader::new(demo.stdout.take().unwrap());
    let expected = [
        "the disk of node 2 is fast again",
        "node 3 is degraded",
        "the others continue without node 3",
    ];
    let is_complete = |told: &str| expected.iter().all(|text| told.contains(text));
    let mut told = String::new();
    while !is_complete(&told) && stdout.read_line(&mut told).unwrap() > 0 {}
    kill_process(Pid::from_child(&demo), Signal::TERM).unwrap();
    demo.wait().unwrap();
    assert!(is_complete(&told), "{told}");
}

#[test]
fn nodes_end_with_the_demo_whatever_ends_it() {
    for signal in [Signal::TERM, Signal::HUP, Signal::KILL] {
        let folder = tempfile::tempdir().unwrap();
        let script = "0s pause 1, 600s";
        let mut demo = demo(folder.path(), script)
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut told = String::new();
        let mut stdout = BufReader::new(demo.stdout.take().unwrap());
        stdout.read_line(&mut told).unwrap();
        assert!(told.contains("node 1 was paused"), "{told}");
        assert_eq!(nodes_in(folder.path()), 3);
        kill_process(Pid::from_child(&demo), signal).unwrap();
        let code = demo.wait().unwrap().code();
        if signal == Signal::KILL {
            // The system ends them. No process is left to remove the folder.
            while nodes_in(folder.path()) > 0 {
                std::thread::sleep(Duration::from_millis(10));
            }
        } else {
            assert_eq!(code, Some(130));
            assert!(is_empty(folder.path()) && nodes_in(folder.path()) == 0);
        }
    }
}
