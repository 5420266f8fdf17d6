//! `dlog produce --input json` with records that were saved from another topic.

use std::fs::File;
use std::process::Command;

use dlog_system_tests::process::is_installed;
use dlog_system_tests::produce::now_ms;
use dlog_system_tests::skip;

use super::{expect, feed, run, started};

const SAVED: &str = r#"{"key":"a","value":"1","partition":0,"timestamp":"-1h"}
{"key":"b","value":"2","partition":5}
{"key":"c","value":"3","partition":1}
"#;

#[test]
fn a_file_with_a_missing_partition_writes_nothing() {
    let (dir, _server, cli) = started();
    let path = dir.path().join("saved.json");
    std::fs::write(&path, SAVED).unwrap();
    run(&cli, "topic create t rest -p 2");
    let produce = format!("produce t --input json {}", path.display());
    let error = expect(&cli, &produce, 3, "nothing was written");
    let redirected = || {
        let mut command = cli.command(&["produce", "t", "--input", "json"]).unwrap();
        let output = command.stdin(File::open(&path).unwrap()).output();
        output.unwrap().status.code()
    };
    assert_eq!(redirected(), Some(3));
    assert_eq!(cli.records_of("t").unwrap(), 0);

    run(
        &cli,
        &format!("produce rest --input json --skip 2 {}", path.display()),
    );
    assert_eq!(cli.records_of("rest").unwrap(), 1);
    // A pipe stops at the record, and reports how to continue.
    let piped = cli.run_with(&["produce", "rest", "--input", "json"], SAVED.as_bytes());
    let piped = piped.unwrap_err().to_string();
    assert!(
        piped.contains("--skip 1") && piped.contains("--partitioner"),
        "{piped}"
    );

    run(
        &cli,
        error
            .split('`')
            .nth(1)
            .unwrap()
            .strip_prefix("dlog ")
            .unwrap(),
    );
    assert_eq!(redirected(), Some(0));
    assert_eq!(run(&cli, "consume t -p 5 --from beginning"), "2\n");
    assert_eq!(cli.records_of("t").unwrap(), 3);
}

#[test]
fn flags_override_the_fields_of_a_record() {
    let (_dir, _server, cli) = started();
    run(&cli, "topic create one hashed text -p 2");
    let placed = |topic| {
        let read = run(
            &cli,
            &format!("consume {topic} --from 0 --template %k%p\\n"),
        );
        let mut lines = Vec::from_iter(read.lines().map(str::to_owned));
        lines.sort();
        lines
    };
    let now = now_ms();
    feed(
        &cli,
        &format!("produce one --input json -p 1 --timestamp {now}"),
        SAVED,
    );
    assert_eq!(placed("one"), ["a1", "b1", "c1"]);
    assert_eq!(
        run(&cli, "consume one -p 1 --from 0 -n 1 --template %T"),
        now.to_string()
    );
    feed(
        &cli,
        "produce hashed --input json --partitioner crc32",
        SAVED,
    );
    feed(
        &cli,
        "produce text -k : --partitioner crc32",
        "a:1\nb:2\nc:3\n",
    );
    assert_eq!(placed("hashed"), placed("text"));
}

#[test]
fn the_output_of_kcat_is_copied_exactly() {
    if !is_installed("kcat", "-V") {
        return skip(
            "the_output_of_kcat_is_copied_exactly",
            "kcat is not installed",
        );
    }
    let (_dir, server, cli) = started();
    run(&cli, "topic create t copy -p 2");
    let all_bytes: String = (0..=255).map(|byte| format!("{byte:02x}")).collect();
    let records = format!(
        r#"{{"key":"k","value":"ü \"\\\n😀","partition":1,"headers":{{"a":"1","b":null,"c":""}}}}
        {{"key_hex":"ff00","value_hex":"{all_bytes}","partition":0,"headers":[{{"key":"h","value_hex":"80"}}]}}
        {{"key":"tombstone","partition":0}}
        {{"value":"","partition":1}}"#
    );
    feed(&cli, "produce t --input json", records);
    let mut kcat = Command::new("kcat");
    kcat.args(["-C", "-J", "-e", "-t", "t", "-b", &server.kafka.to_string()]);
    feed(
        &cli,
        "produce copy --input json",
        kcat.output().unwrap().stdout,
    );
    for partition in 0..2 {
        let read = |topic| {
            run(
                &cli,
                &format!("consume {topic} -p {partition} --from 0 --json"),
            )
        };
        assert_eq!(read("t").lines().count(), 2);
        assert_eq!(read("copy").replace(r#""copy""#, r#""t""#), read("t"));
    }
}
