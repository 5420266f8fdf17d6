//! The commands, the console and the metrics show the same lag.

use std::path::Path;

use dlog_storage::record::BatchBuilder;
use dlog_storage::{AppendMode, EndMarker, Log, LogConfig, system_time_ms};
use dlog_system_tests::command::Cli;
use dlog_system_tests::server::{Server, ServerOptions};
use dlog_system_tests::wait_for;
use dlog_system_tests::wire::Connection;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::share_fetch_request::{
    AcknowledgementBatch, FetchPartition, FetchTopic,
};
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, GroupId, OffsetCommitRequest, ShareFetchRequest,
    ShareGroupHeartbeatRequest,
};
use kafka_protocol::protocol::StrBytes;

/// A server whose topic `t` has three records, and then what `append` adds in the given leader epoch.
fn with_log(data: &Path, append: impl FnOnce(&Log, i32)) -> (Server, Cli) {
    let server = Server::start(data).unwrap();
    let cli = Cli::new(server.kafka);
    cli.run_with(&["produce", "t"], b"1\n2\n3\n").unwrap();
    server.stop().unwrap();
    let log = Log::open(data.join("t-0"), LogConfig::default()).unwrap();
    append(&log, log.latest_epoch().unwrap());
    log.close().unwrap();
    let server = Server::start(data).unwrap();
    let cli = Cli::new(server.kafka);
    (server, cli)
}

fn leader(leader_epoch: i32) -> AppendMode {
    AppendMode::Leader {
        leader_epoch,
        log_append_time: None,
    }
}

fn commit(cli: &Cli, group: &str, offset: &str) {
    let reset = ["group", "reset-offsets", group, "--topic", "t:0"];
    cli.run(&[&reset[..], &["--execute", "--to-offset", offset]].concat())
        .unwrap();
}

fn assert_lag(server: &Server, cli: &Cli, group: &str, lag: i64) {
    let described = &cli.json(&["group", "describe", group, "--json"]).unwrap()[0];
    assert_eq!(described["lag"], lag, "{described}");
    assert_eq!(described["offsets"][0]["lag"], lag, "{described}");
    let listed = cli.json(&["group", "ls", "--lag", "--json"]).unwrap();
    let listed = listed.iter().find(|it| it["group"] == group).unwrap();
    assert_eq!(listed["lag"], lag, "{listed}");
    let why = cli.run(&["group", "why", group]).unwrap();
    let words = if lag == 1 { "record" } else { "records" };
    assert!(why.contains(&format!(" {lag} unread {words} ")), "{why}");
    let page = server.metrics(&format!("/api/v1/group?id={group}"));
    let page = page.unwrap();
    let page: serde_json::Value = page.split_once("\r\n\r\n").unwrap().1.parse().unwrap();
    assert_eq!(page["lag"]["records"], lag.to_string(), "{page}");
}

#[test]
fn the_gap_of_a_recovery_is_no_lag() {
    let folder = tempfile::tempdir().unwrap();
    let (server, cli) = with_log(folder.path(), |log, epoch| {
        let gap = BatchBuilder::new().last_offset_delta(999_999_999);
        let gap = gap.max_timestamp(system_time_ms()).build().unwrap();
        log.append_batches(gap, leader(epoch)).unwrap();
    });
    commit(&cli, "fast", "3");
    commit(&cli, "slow", "1");
    assert_lag(&server, &cli, "fast", 0);
    assert_lag(&server, &cli, "slow", 2);
    cli.run_with(&["produce", "t"], b"4\n5\n6\n").unwrap();
    assert_lag(&server, &cli, "fast", 3);
    assert_lag(&server, &cli, "slow", 5);
    wait_for("the lag in the metrics", || {
        let lag = server.metric(r#"dlog_group_lag_records{group="slow"}"#);
        (lag.ok()? == 5.0).then_some(())
    })
    .unwrap();
}

#[test]
fn a_lag_that_leaves_out_a_partition_with_records_is_a_lower_bound() {
    let folder = tempfile::tempdir().unwrap();
    let server = Server::start(folder.path()).unwrap();
    let cli = Cli::new(server.kafka);
    cli.run(&["topic", "create", "t", "--partitions", "2"])
        .unwrap();
    let produce = |partition| cli.run_with(&["produce", "t", "--partition", partition], b"1\n2\n");
    produce("0").unwrap();
    commit(&cli, "g", "0");
    let commands: [&[&str]; 3] = [
        &["group", "describe", "g"],
        &["group", "ls", "--lag"],
        &["group", "why", "g"],
    ];
    for command in commands {
        let text = cli.run(command).unwrap();
        assert!(!text.contains("at least"), "{text}");
    }
    produce("1").unwrap();
    for command in commands {
        let text = cli.run(command).unwrap();
        assert!(text.contains("at least 2"), "{text}");
        assert!(!text.contains("not behind"), "{text}");
    }
}

#[test]
fn a_transaction_marker_at_the_end_is_no_lag() {
    let folder = tempfile::tempdir().unwrap();
    let (server, cli) = with_log(folder.path(), |log, epoch| {
        let mut batch = BatchBuilder::new().producer(7, 0, 0).transactional(true);
        batch.push(system_time_ms(), None, Some(b"4"), &[]).unwrap();
        log.append_batches(batch.build().unwrap(), leader(epoch))
            .unwrap();
        let marker = EndMarker {
            producer_id: 7,
            producer_epoch: 0,
            committed: true,
            coordinator_epoch: 0,
            timestamp_ms: system_time_ms(),
            strict_epoch: false,
        };
        log.append_end_marker(marker, epoch).unwrap();
    });
    commit(&cli, "g", "4");
    assert_lag(&server, &cli, "g", 0);
}

#[test]
fn records_that_a_share_group_has_finished_are_no_lag() {
    let folder = tempfile::tempdir().unwrap();
    let server = Server::start(folder.path()).unwrap();
    let cli = Cli::new(server.kafka);
    cli.run(&["topic", "create", "t"]).unwrap();
    let full_fetches = "dlog.share.fetch.adaptive.enable=false";
    cli.run(&["group", "config", "g", "--set", full_fetches])
        .unwrap();
    let mut connection = Connection::open(server.kafka).unwrap();
    let (group, member) = (GroupId("g".into()), StrBytes::from("m"));
    let join = ShareGroupHeartbeatRequest::default()
        .with_group_id(group.clone())
        .with_member_id(member.clone())
        .with_subscribed_topic_names(Some(vec![StrBytes::from("t").into()]));
    let topic = wait_for("an assignment", || {
        let assignment = connection.call(1, &join).ok()?.assignment?;
        Some(assignment.topic_partitions.first()?.topic_id)
    })
    .unwrap();
    let mut epochs = 0..;
    let mut fetch_and_accept = |offsets: &[i64]| {
        let batches = offsets.iter().map(|offset| {
            AcknowledgementBatch::default()
                .with_first_offset(*offset)
                .with_last_offset(*offset)
                .with_acknowledge_types(vec![1])
        });
        let partition = FetchPartition::default().with_acknowledgement_batches(batches.collect());
        let topic = FetchTopic::default()
            .with_topic_id(topic)
            .with_partitions(vec![partition]);
        let request = ShareFetchRequest::default()
            .with_group_id(Some(group.clone()))
            .with_member_id(Some(member.clone()))
            .with_share_session_epoch(epochs.next().unwrap())
            .with_max_bytes(1 << 20)
            .with_max_records(10)
            .with_batch_size(10)
            .with_topics(vec![topic]);
        assert_eq!(connection.call(1, &request).unwrap().error_code, 0);
    };
    // The group begins at the end of the log.
    fetch_and_accept(&[]);
    cli.run_with(&["produce", "t"], b"1\n2\n3\n").unwrap();
    fetch_and_accept(&[]);
    fetch_and_accept(&[1, 2]);
    assert_lag(&server, &cli, "g", 1);
    fetch_and_accept(&[0]);
    assert_lag(&server, &cli, "g", 0);
}

#[test]
fn abandoned_groups_do_not_displace_a_group_with_members() {
    const PARTITIONS: i32 = 100;
    let directory = tempfile::tempdir().unwrap();
    let options = ServerOptions::new(directory.path()).set("offsets.topic.num.partitions", 1);
    let server = options.start().unwrap();
    let cli = Cli::new(server.kafka);
    let count = PARTITIONS.to_string();
    cli.run(&["topic", "create", "t", "--partitions", &count])
        .unwrap();
    for timestamp in [-3000, -2000, -1000].map(|ms| (system_time_ms() + ms).to_string()) {
        let produce = [
            "produce",
            "t",
            "--partition",
            "0",
            "--timestamp",
            &timestamp,
        ];
        cli.run_with(&produce, b"1\n").unwrap();
    }
    commit(&cli, "a-crashed", "2");
    let mut connection = Connection::open(server.kafka).unwrap();
    let mut commit_all = |group: String, offset| {
        let partitions = (0..PARTITIONS).map(|index| {
            OffsetCommitRequestPartition::default()
                .with_partition_index(index)
                .with_committed_offset(if index == 0 { offset } else { 0 })
        });
        let topic = OffsetCommitRequestTopic::default()
            .with_name(StrBytes::from("t").into())
            .with_partitions(partitions.collect());
        let request = OffsetCommitRequest::default()
            .with_group_id(GroupId(group.into()))
            .with_generation_id_or_member_epoch(-1)
            .with_topics(vec![topic]);
        let response = connection.call(8, &request).unwrap();
        assert_eq!(response.topics[0].partitions[0].error_code, 0);
    };
    commit_all("live".to_owned(), 1);
    // These exceed the limit of measured offsets, and are further behind than the live group.
    for number in 0..500 {
        commit_all(format!("abandoned-{number}"), 0);
    }
    let join = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(GroupId("live".into()))
        .with_member_id("m".into())
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_names(Some(vec![StrBytes::from("t").into()]))
        .with_topic_partitions(Some(Vec::new()));
    assert_eq!(connection.call(1, &join).unwrap().error_code, 0);

    for (name, expected) in [
        (r#"dlog_group_lag_records{group="live"}"#, 2.0),
        (r#"dlog_group_lag_records{group="a-crashed"}"#, 1.0),
        ("dlog_groups_without_lag", 2.0),
        ("dlog_groups_omitted", 400.0),
    ] {
        let is_expected = || (server.metric(name).ok() == Some(expected)).then_some(());
        wait_for(name, is_expected).unwrap();
    }
}
