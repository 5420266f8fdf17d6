//! SIGTERM ends `dlog consume` while nothing reads its output.

use std::io::Read as _;

use dlog_system_tests::command::Signal;
use dlog_system_tests::process::{Guarded, ended, signal};

use super::{feed, run, started};

#[test]
fn sigterm_ends_a_consumer_whose_reader_has_stalled() {
    let (_dir, _server, cli) = started();
    // The record is larger than a pipe, so it is never printed completely.
    feed(&cli, "produce t --input whole", vec![b'x'; 500_000]);
    let modes: [&[&str]; 3] = [&[], &["--group", "g"], &["--share-group", "s"]];
    let consumers = modes.map(|mode| {
        let (mut reader, writer) = std::io::pipe().unwrap();
        let mut command = cli
            .command(&["consume", "t", "--from", "beginning"])
            .unwrap();
        command
            .args(mode)
            .stdout(writer.try_clone().unwrap())
            .stderr(writer);
        let consumer = Guarded(command.spawn().unwrap());
        drop(command);
        reader.read_exact(&mut [0; 1000]).unwrap();
        signal(&consumer, Signal::TERM).unwrap();
        (consumer, reader)
    });
    for (mut consumer, _reader) in consumers {
        assert_eq!(ended(&mut consumer).unwrap().code(), Some(130));
    }
    // The members have left, and the record is still there for the next ones.
    for (flag, group) in [("--group", "g"), ("--share-group", "s")] {
        let described = run(&cli, &format!("group describe {group}"));
        assert!(described.contains("members 0"), "{described}");
        let read = run(
            &cli,
            &format!("consume t {flag} {group} -n 1 --template %S"),
        );
        assert_eq!(read, "500000");
    }
}
