//! `dlog get`, the REST lookup and the console's key filter, with and without a key index.

use std::path::Path;

use bytes::Bytes;
use dlog_protocol::key_search::{KEY_SEARCH_TAG, KeyFilter, KeySearch};
use dlog_storage::record::{BATCH_HEADER_BYTES, BatchBuilder, Compression};
use dlog_storage::{AppendMode, Log, LogConfig};
use dlog_system_tests::cluster::Cluster;
use dlog_system_tests::command::Cli;
use dlog_system_tests::operator::Operator;
use dlog_system_tests::produce::{fetch_request, now_ms, produce_request, produced_at};
use dlog_system_tests::server::{Server, ServerOptions, binary};
use dlog_system_tests::wait_for;
use dlog_system_tests::wire::Connection;
use serde_json::{Value, json};

use crate::lost_copies::files_in;
use crate::quotas::post;
use crate::{committed, tiered};

const INDEXED: &str = "--config dlog.key.index=true";
const NOT_FOUND: i32 = 3;

/// Runs a command, and returns its exit code, its output and its notes.
fn outcome(cli: &Cli, command: &str) -> (i32, String, String) {
    let output = cli.output(&Vec::from_iter(command.split(' '))).unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (
        output.status.code().unwrap(),
        text(output.stdout),
        text(output.stderr),
    )
}

#[track_caller]
fn run(cli: &Cli, command: &str) -> String {
    let (code, printed, notes) = outcome(cli, command);
    assert_eq!(code, 0, "{command}: {notes}");
    printed
}

fn produce(cli: &Cli, options: &str, records: impl IntoIterator<Item = Value>) {
    let lines: String = records.into_iter().map(|it| format!("{it}\n")).collect();
    let command = format!("produce --input json {options}");
    cli.run_with(&Vec::from_iter(command.split(' ')), lines.as_bytes())
        .unwrap();
}

/// Writes two megabytes of records with the keys 0 to 1999 to the first partition of `t`, in batches of 20 KB.
fn produce_haystack(server: &Server) {
    let mut connection = Connection::open(server.kafka).unwrap();
    for first in (0..2000).step_by(20) {
        let mut batch = BatchBuilder::new();
        for n in first..first + 20 {
            let (key, value) = (n.to_string(), format!("{n:01000}"));
            batch
                .push(now_ms(), Some(key.as_bytes()), Some(value.as_bytes()), &[])
                .unwrap();
        }
        let request = produce_request("t", 0, batch.build().unwrap(), -1);
        produced_at(&connection.call(9, &request).unwrap()).unwrap();
    }
}

fn wait_for_index(server: &Server) {
    let metric = |name| server.metric(name).unwrap();
    let is_built =
        || metric("dlog_key_index_bytes") > 0.0 && metric("dlog_key_index_pending_bytes") == 0.0;
    wait_for("the key index", || is_built().then_some(())).unwrap();
}

#[track_caller]
fn look_up(server: &Server, request: &Value) -> Value {
    let (status, _, response) = post(server, "topics/t/records/lookup", request);
    assert_eq!(status, 200, "{response}");
    response
}

/// All pages of a query of the console for a key.
fn query(server: &Server, key: &str, mut request: Value) -> (Vec<Value>, Value) {
    request["filters"] = json!([{"field": "key", "test": "is", "text": key}]);
    let mut records = Vec::new();
    loop {
        let (status, _, mut response) = post(server, "topics/t/records/query", &request);
        assert_eq!(status, 200, "{response}");
        records.append(response["records"].as_array_mut().unwrap());
        request["cursor"] = response["cursor"].take();
        if request["cursor"].is_null() {
            return (records, response);
        }
    }
}

fn has_index_files(data: &Path) -> bool {
    let dir = data.join("key-index");
    dir.exists() && !files_in(&dir).is_empty()
}

#[test]
fn the_records_of_a_key_are_merged_from_all_partitions_with_and_without_an_index() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path()).unwrap();
    let cli = Cli::new(server.kafka);
    run(
        &cli,
        "topic create t --partitions 3 --config retention.ms=-1",
    );
    let record = |key: &str, value: Option<&str>, partition: i32, second: i64| json!({"key": key, "value": value, "partition": partition, "timestamp_ms": 1_700_000_000_000 + 1000 * second});
    produce(
        &cli,
        "t --compression zstd",
        [
            record("order", Some("paid"), 2, 2),
            record("order", Some("new"), 0, 1),
            record("order", Some("sent"), 0, 4),
            record("order", Some("packed"), 1, 3),
            record("gone", Some("here"), 1, 1),
            record("gone", None, 2, 2),
            record("", Some("empty"), 0, 1),
            json!({"value": "no key", "partition": 0}),
            json!({"key_hex": "00ff", "value": "binary"}),
        ],
    );
    let (large, large_file) = ("k".repeat(1_000_000), dir.path().join("key"));
    std::fs::write(&large_file, &large).unwrap();
    produce(&cli, "t", [json!({"key": large, "value": "large"})]);
    produce_haystack(&server);

    for is_indexed in [false, true] {
        if is_indexed {
            assert!(!has_index_files(dir.path()));
            run(&cli, &format!("topic alter t {INDEXED}"));
            wait_for_index(&server);
        }
        assert_eq!(
            run(&cli, "topic describe t").contains("key index 100% built"),
            is_indexed
        );
        for (arguments, printed) in [
            ("order", "sent\n"),
            ("order --history", "new\npaid\npacked\nsent\n"),
            ("order --history -n 2 --template %p:%o,", "0:0,2:0,"),
            ("order --at 1700000003000", "packed\n"),
            ("order --at 2023-11-14T22:13:22Z --history", "new\npaid\n"),
            ("order -p 1,2", "packed\n"),
            ("gone --at 1700000001999", "here\n"),
            ("", "empty\n"),
            ("00FF --hex", "binary\n"),
            (&format!("--key-file {}", large_file.display()), "large\n"),
            ("1999 --template %k", "1999"),
        ] {
            assert_eq!(
                run(&cli, &format!("get t {arguments}")),
                printed,
                "{arguments}"
            );
        }
        for (arguments, reason) in [
            ("t gone", "the key was deleted at"),
            ("t missing", "no record with this key"),
            (
                "t order --at 1700000000999",
                "no record with this key up to",
            ),
            ("other order", "other"),
        ] {
            let (code, printed, notes) = outcome(&cli, &format!("get {arguments}"));
            assert!(
                code == NOT_FOUND && printed.is_empty() && notes.contains(reason),
                "{arguments}: {code} {notes}"
            );
        }

        let mut request = json!({"key": "order", "history": true, "limit": 3});
        let first = look_up(&server, &request);
        request["cursor"] = first["cursor"].clone();
        let second = look_up(&server, &request);
        assert_eq!(
            [&first["records"][2]["value"], &first["is_complete"]],
            [&json!("packed"), &json!(false)]
        );
        assert_eq!(
            second["records"],
            json!(cli.json(&["get", "t", "order", "--json"]).unwrap())
        );
        assert_eq!(
            [&second["cursor"], &second["is_complete"]],
            [&Value::Null, &json!(true)]
        );
        assert_eq!(
            look_up(&server, &json!({"key": "gone"}))["is_deleted"],
            true
        );
        let found = look_up(&server, &json!({"key_hex": "00ff"}));
        assert_eq!(found["records"][0]["value"], "binary");
        assert_eq!(found["indexed_percent"], json!(is_indexed.then_some(100)));

        let (records, last) = query(&server, "order", json!({"any_partition": true, "limit": 1}));
        let values = Vec::from_iter(records.iter().map(|it| &it["value"]["text"]));
        assert_eq!(values, ["sent", "packed", "paid", "new"]);
        assert_eq!(last["key_index"]["is_enabled"], is_indexed);
    }

    run(&cli, "topic delete-records t:0 --before 1 --execute");
    let (_, printed, notes) = outcome(&cli, "get t order --history");
    assert!(
        printed == "paid\npacked\nsent\n" && notes.contains("may have been removed by retention"),
        "{printed}{notes}"
    );
    run(&cli, "topic alter t --reset dlog.key.index");
    wait_for("the removal", || {
        (!has_index_files(dir.path())).then_some(())
    })
    .unwrap();
}

#[test]
fn only_the_console_shows_aborted_and_undecided_records() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path()).unwrap();
    run(
        &Cli::new(server.kafka),
        "topic create t --config retention.ms=-1",
    );
    server.stop().unwrap();
    let (expected, open_from) = committed::write(&dir.path().join("t-0"));
    let server = Server::start(dir.path()).unwrap();
    let cli = Cli::new(server.kafka);
    let requests = [
        ("newest", false),
        ("oldest", false),
        ("newest", true),
        ("oldest", true),
    ];
    let queries = || {
        requests.map(|(order, committed_only)| {
            query(
                &server,
                "k",
                json!({"order": order, "committed_only": committed_only, "limit": 70}),
            )
            .0
        })
    };
    let scanned = queries();
    assert_eq!(scanned[0][1]["offset"], open_from.to_string());
    assert_eq!(scanned[0][1]["uncommitted"], "undecided");
    assert!(scanned[0].iter().any(|it| it["uncommitted"] == "aborted"));

    run(&cli, &format!("topic alter t {INDEXED}"));
    wait_for_index(&server);
    assert_eq!(queries(), scanned);
    assert!(
        outcome(&cli, "get t other")
            .2
            .contains("an open transaction")
    );
    assert_eq!(
        Vec::from_iter(run(&cli, "get t k --history").lines()),
        expected
    );
    assert_eq!(run(&cli, "get t k").trim_end(), expected.last().unwrap());
}

#[test]
fn a_scan_counts_toward_the_quota_and_the_index_avoids_it_after_a_kill() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path()).unwrap();
    let cli = Cli::new(server.kafka);
    run(&cli, "topic create t");
    produce_haystack(&server);
    run(&cli, &format!("topic alter t {INDEXED}"));
    let is_whole = || server.metric("dlog_key_index_bytes").unwrap() > 8.0 * 2000.0;
    wait_for("the key index", || is_whole().then_some(())).unwrap();
    run(&cli, "quota set --user ANONYMOUS consumer_byte_rate=200000");
    server.kill().unwrap();

    let server = Server::start(dir.path()).unwrap();
    wait_for_index(&server);
    for key in ["0", "absent", "1000"] {
        assert_eq!(look_up(&server, &json!({"key": key}))["is_complete"], true);
        assert_eq!(
            query(&server, key, json!({})).0.len(),
            usize::from(key != "absent")
        );
    }
    run(
        &Cli::new(server.kafka),
        "topic alter t --reset dlog.key.index",
    );
    wait_for("the quota", || {
        let (status, _, body) = post(
            &server,
            "topics/t/records/lookup",
            &json!({"key": "absent"}),
        );
        (status == 429).then(|| assert_eq!(body["quota"], "consumer_byte_rate"))
    })
    .unwrap();
}

#[test]
fn a_history_and_the_latest_record_agree_although_timestamps_are_out_of_order() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path()).unwrap();
    let cli = Cli::new(server.kafka);
    run(
        &cli,
        "topic create t --partitions 2 --config retention.ms=-1",
    );
    let records = [
        (0, 50, Some("placed")),
        (0, 10, None),
        (1, 30, Some("paid")),
    ];
    produce(&cli, "t", records.map(|(partition, ms, value)| json!({"key": "k", "value": value, "partition": partition, "timestamp_ms": ms})));
    assert_eq!(run(&cli, "get t k"), "paid\n");
    let mut request = json!({"key": "k", "history": true, "limit": 2, "cursor": ""});
    request["cursor"] = look_up(&server, &request)["cursor"].take();
    let last = look_up(&server, &request);
    assert_eq!([&last["is_complete"], &last["is_deleted"]], [true, false]);
}

#[test]
fn the_last_page_reports_a_tombstone_of_an_earlier_page() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path()).unwrap();
    let cli = Cli::new(server.kafka);
    produce(
        &cli,
        "t",
        (1..=16).map(|n| json!({"key": "k", "value": (n < 16).then_some("v")})),
    );
    produce_haystack(&server);
    let mut request = json!({"key": "k", "history": true, "limit": 16});
    request["cursor"] = look_up(&server, &request)["cursor"].take();
    let last = look_up(&server, &request);
    assert_eq!(
        [&last["records"], &last["is_complete"], &last["is_deleted"]],
        [&json!([]), &json!(true), &json!(true)]
    );
}

/// Releases up to 0.4.0 stored such a batch.
#[test]
fn a_stored_malformed_batch_blocks_no_lookup_and_a_group_can_skip_it() {
    let dir = tempfile::tempdir().unwrap();
    let options = ServerOptions::new(dir.path().join("data"));
    let server = options.start().unwrap();
    let cli = Cli::new(server.kafka);
    let compacted = "--config cleanup.policy=compact";
    run(&cli, &format!("topic create t {INDEXED} {compacted}"));
    produce(&cli, "t", [json!({"key": "k", "value": "before"})]);
    server.stop().unwrap();

    let mut builder = BatchBuilder::new().compression(Compression::Gzip, None);
    for _ in 0..2 {
        builder.push(now_ms(), Some(b"k"), Some(b"v"), &[]).unwrap();
    }
    let mut batch = builder.build().unwrap().to_vec();
    batch[BATCH_HEADER_BYTES..].fill(7);
    let crc = crc32c::crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
    let log = Log::open(options.data_dir().join("t-0"), LogConfig::default()).unwrap();
    let mode = AppendMode::Leader {
        leader_epoch: log.latest_epoch().unwrap(),
        log_append_time: None,
    };
    log.append_batches(batch.into(), mode).unwrap();
    log.close().unwrap();
    drop(log);

    let server = options.start().unwrap();
    let cli = Cli::new(server.kafka);
    produce(&cli, "t", [json!({"key": "k", "value": "after"})]);
    assert_eq!(run(&cli, "get t k --history"), "before\nafter\n");

    let (code, printed, notes) = outcome(&cli, "consume t --from -1h");
    assert_eq!((code, printed.as_str()), (1, "before\n"));
    assert!(
        notes.contains("t-0 at offset 1: the batch with offsets 1 to 2"),
        "{notes}"
    );
    let skip = "group reset-offsets GROUP --topic t:0 --to-offset 3 --execute";
    assert!(
        notes.contains(skip) && notes.contains("--partition 0 --from 3"),
        "{notes}"
    );
    assert_eq!(run(&cli, "consume t --partition 0 --from 3"), "after\n");
    run(&cli, skip);
    assert_eq!(run(&cli, "consume t --group GROUP --max 1"), "after\n");
    assert!(!server.log().unwrap().contains("fetch_failed"));
}

#[test]
fn offloaded_records_are_found() {
    let dir = tempfile::tempdir().unwrap();
    let options = ServerOptions::new(dir.path().join("data"))
        .set("dlog.remote.url", dir.path().join("store").display());
    let options = tiered::QUICK
        .iter()
        .fold(options, |it, (name, value)| it.set(name, value));
    let server = options.start().unwrap();
    let cli = Cli::new(server.kafka);
    run(&cli, &format!("topic create t {INDEXED}"));
    produce_haystack(&server);
    let operator = Operator {
        program: binary().unwrap(),
        bootstrap: server.kafka.to_string(),
        login: None,
    };
    tiered::offload(&operator, "t");
    run(
        &cli,
        "topic alter t --config local.retention.ms=86400000 --config local.retention.bytes=1000000000",
    );
    produce(&cli, "t", [json!({"key": "7", "value": "local"})]);
    assert_eq!(run(&cli, "get t 7 --history --template %o,"), "7,2000,");
    assert_eq!(run(&cli, "get t 8 --template %o"), "8");
    assert_eq!(query(&server, "7", json!({})).0.len(), 2);
}

#[test]
fn a_new_leader_responds_and_a_partition_without_a_leader_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_here(&binary().unwrap(), dir.path(), 3, &[]).unwrap();
    let cli = Cli::new(cluster.address(0));
    for (topic, replicas) in [("t", 3), ("single", 1)] {
        run(
            &cli,
            &format!("topic create {topic} --partitions 3 --replicas {replicas} {INDEXED}"),
        );
        let record = |partition: i32| json!({"key": "k", "value": "v", "partition": partition});
        produce(&cli, topic, (0..3).map(record));
    }
    cluster.kill(2).unwrap();
    assert_eq!(run(&cli, "get t k --history"), "v\nv\nv\n");
    let (code, printed, notes) = outcome(&cli, "get single k --history --timeout 2s");
    assert_eq!((code, printed.as_str()), (1, "v\nv\n"), "{notes}");
    assert!(notes.contains(" not searched: "), "{notes}");
}

#[test]
fn bad_requests_get_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path()).unwrap();
    let cli = Cli::new(server.kafka);
    run(&cli, "topic create t");
    produce(
        &cli,
        "t",
        [
            json!({"key": "k", "value": "1"}),
            json!({"key": "k", "value": "2"}),
        ],
    );
    let cursor = &look_up(&server, &json!({"key": "k", "history": true, "limit": 1}))["cursor"];
    for (request, reason) in [
        (json!({}), "needs key or key_hex"),
        (json!({"key": "k", "key_hex": "00"}), "not both"),
        (json!({"key_hex": "0"}), "pairs of the digits"),
        (json!({"key": "k", "partitions": [1]}), "partition"),
        (json!({"key": "k", "cursor": "?"}), "cursor"),
        (
            json!({"key": "other", "history": true, "cursor": cursor}),
            "cursor",
        ),
    ] {
        let (status, _, body) = post(&server, "topics/t/records/lookup", &request);
        assert!(
            (400..=404).contains(&status) && body["message"].as_str().unwrap().contains(reason),
            "{request}: {body}"
        );
    }

    let field = |max_records, end_offsets| {
        let filter = KeyFilter {
            key: "k".into(),
            is_newest_first: true,
            max_timestamp_ms: i64::MAX,
            max_records,
        };
        KeySearch {
            filter,
            end_offsets,
        }
        .encode()
        .unwrap()
    };
    let mut connection = Connection::open(server.kafka).unwrap();
    let mut call = |offset, field: Bytes| {
        let request = fetch_request("t", 0, offset, 1000).with_session_epoch(-1);
        connection
            .call(
                12,
                &request.with_unknown_tagged_field(KEY_SEARCH_TAG, field),
            )
            .unwrap()
    };
    let whole = field(1, vec![2]);
    let cut = (0..whole.len()).map(|length| whole.slice(..length));
    for invalid in cut.chain([field(0, vec![2]), field(1, vec![]), field(1, vec![2, 2])]) {
        assert_eq!(
            call(0, invalid).error_code,
            kafka_protocol::ResponseError::InvalidRequest.code()
        );
    }
    for (offset, end, is_found) in [
        (i64::MIN, i64::MAX, true),
        (i64::MAX, i64::MIN, false),
        (1, 1, false),
        (9, 99, false),
    ] {
        let response = call(offset, field(i32::MAX, vec![end]));
        let partition = &response.responses[0].partitions[0];
        assert_eq!(
            (
                partition.error_code,
                !partition.records.as_ref().unwrap().is_empty()
            ),
            (0, is_found)
        );
    }
}

#[test]
fn ten_thousand_partitions_are_searched() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path()).unwrap();
    let cli = Cli::new(server.kafka);
    run(
        &cli,
        &format!(
            "topic create t --partitions 10000 {INDEXED} --config index.interval.bytes=1 --config retention.ms=-1 --timeout 5m"
        ),
    );
    let record = |n: i64| json!({"key": "k", "value": n.to_string(), "partition": n * 7 % 10_000, "timestamp_ms": n});
    produce(&cli, "t --timeout 5m", (0..10_000).map(record));
    wait_for_index(&server);
    assert_eq!(run(&cli, "get t k"), "9999\n");
    let expected: String = (0..10_000).map(|n| format!("{n}\n")).collect();
    assert!(run(&cli, "get t k --history") == expected);
    let mut request = json!({"key": "k", "history": true});
    request["cursor"] = look_up(&server, &request)["cursor"].take();
    assert_eq!(look_up(&server, &request)["records"][0]["value"], "1000");
}
