//! `dlog.schema.check`.

use dlog_storage::record::{BatchBuilder, Compression};
use dlog_system_tests::command::Cli;
use dlog_system_tests::produce::{now_ms, produce_request};
use dlog_system_tests::wait_for;
use dlog_system_tests::wire::Connection;
use kafka_protocol::ResponseError::{InvalidRecord, NotEnoughReplicas};

use super::*;

type Pair<'a> = (Option<&'a [u8]>, Option<&'a [u8]>);

/// The bytes of an id, followed by those of an Avro record with one string.
fn named(id: i64, rest: &[u8]) -> Vec<u8> {
    [&[0][..], &(id as i32).to_be_bytes(), rest].concat()
}

/// Sends one batch to the topic `t`. Returns the error code, and the refused records with their reasons.
fn send(node: SocketAddr, codec: Compression, records: &[Pair<'_>]) -> (i16, Vec<(i32, String)>) {
    let mut batch = BatchBuilder::new().compression(codec, None);
    for (key, value) in records {
        batch.push(now_ms(), *key, *value, &[]).unwrap();
    }
    let request = produce_request("t", 0, batch.build().unwrap(), -1);
    let response = Connection::connect(node)
        .unwrap()
        .call(9, &request)
        .unwrap();
    let result = &response.responses[0].partition_responses[0];
    let refused = result.record_errors.iter();
    let refused = refused.map(|it| {
        (
            it.batch_index,
            it.batch_index_error_message.as_deref().unwrap().to_owned(),
        )
    });
    (result.error_code, refused.collect())
}

fn code_of(node: SocketAddr, value: &[u8]) -> i16 {
    send(node, Compression::None, &[(None, Some(value))]).0
}

#[test]
fn each_refused_record_has_its_index_and_reason() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path()).unwrap();
    let (cli, registry) = (Cli::new(server.kafka), Registry::of(&server));
    cli.run(&[
        "topic",
        "create",
        "t",
        "--partitions",
        "1",
        "--config",
        "dlog.schema.check=id",
    ])
    .unwrap();
    assert_eq!(code_of(server.kafka, &named(1, b"")), InvalidRecord.code());
    let subjects = ["t-value", "t-shop.R", "t-key", "t-eu-value", "shared"];
    let [value, by_record, key, other, shared] = subjects.map(|subject| {
        let name = subject.replace(['-', '.'], "_");
        named(registry.register(subject, &record(&name, &["x"])), b"\x02a")
    });
    let cut = &value[..value.len() - 1];
    let values = [
        Some(&value[..]),
        Some(&by_record),
        None,
        Some(cut),
        Some(b"{}"),
        Some(b""),
        Some(&key),
        Some(&other),
        Some(&shared),
    ];
    let batch = values.map(|value| (Some(&b"plain"[..]), value));
    let refused = |codec, batch: &[Pair<'_>]| {
        let (code, refused) = send(server.kafka, codec, batch);
        assert_eq!(
            code,
            if refused.is_empty() {
                0
            } else {
                InvalidRecord.code()
            }
        );
        refused.into_iter().unzip::<_, _, Vec<_>, Vec<_>>()
    };
    let (indexes, reasons) = refused(Compression::None, &batch);
    assert_eq!(indexes, [4, 5, 6, 7, 8]);
    assert!(
        reasons[0].starts_with("dlog.schema.check refuses the value: it contains no schema id")
    );
    assert!(reasons[2].ends_with("the subject t-value has no schema 3"));
    assert_eq!(refused(Compression::Zstd, &batch).0, indexes);
    assert_eq!(cli.records_of("t").unwrap(), 0);
    assert!(refused(Compression::Lz4, &batch[..4]).0.is_empty());

    let settings = [
        "--config",
        "dlog.schema.check=payload",
        "--config",
        "dlog.schema.check.key=id",
    ];
    cli.run(&[&["topic", "alter", "t"], &settings[..]].concat())
        .unwrap();
    let batch = [
        (None, values[0]),
        (Some(&key[..5]), values[1]),
        (None, Some(cut)),
        (values[0], None),
    ];
    let (indexes, reasons) = refused(Compression::Gzip, &batch);
    assert_eq!(indexes, [2, 3]);
    assert!(
        reasons[0].contains("does not fit the schema 1: t_value.x"),
        "{reasons:?}"
    );
    assert!(
        reasons[1].starts_with("dlog.schema.check.key refuses the key"),
        "{reasons:?}"
    );
    assert_eq!(cli.records_of("t").unwrap(), 4);
    assert_eq!(
        server
            .metric("dlog_registry_refused_batches_total")
            .unwrap(),
        4.0
    );
    let error = cli
        .run_with(&["produce", "t"], b"text\n")
        .unwrap_err()
        .to_string();
    assert!(error.contains("it contains no schema id"), "{error}");
}

#[test]
fn a_leader_follows_the_changes_at_other_nodes() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, registries) = cluster::start(dir.path());
    let cli = Cli::new(cluster.address(0));
    cli.run(&[
        "topic",
        "create",
        "t",
        "--partitions",
        "1",
        "--config",
        "dlog.schema.check=payload",
    ])
    .unwrap();
    let place = cluster.places().unwrap()[&cluster.partitions("t").unwrap()[0].leader];
    let (leader, registry) = (cluster.address(place), registries[(place + 1) % 3]);
    wait_for("the leader", || {
        (send(leader, Compression::None, &[(None, None)]).0 == 0).then_some(())
    })
    .unwrap();
    for round in 0..10 {
        let id = registry.register("t-value", &record("R", &[&format!("f{round}?")]));
        assert_eq!(code_of(leader, &named(id, b"\0")), 0);
    }
    registry.done("DELETE /subjects/t-value/versions/1", NONE);
    registry.done("DELETE /subjects/t-value/versions/2", NONE);
    registry.done("DELETE /subjects/t-value/versions/2?permanent=true", NONE);
    let is_refused = || (code_of(leader, &named(2, b"\0")) == InvalidRecord.code()).then_some(());
    wait_for("the refusal of a removed id", is_refused).unwrap();
    assert_eq!(code_of(leader, &named(1, b"\0")), 0);
}

#[test]
fn without_the_registry_only_unknown_ids_wait() {
    let dir = tempfile::tempdir().unwrap();
    let (mut cluster, registries) = cluster::start(dir.path());
    let cli = Cli::new(cluster.address(0));
    let create = |topic: &str, more: &str| {
        let words = format!("topic create {topic} --partitions 1 --replicas 1{more}");
        cli.run(&Vec::from_iter(words.split(' '))).unwrap();
        cluster.places().unwrap()[&cluster.partitions(topic).unwrap()[0].leader]
    };
    let schemas = create("_schemas", "");
    // The controller chooses the node.
    let elsewhere = || {
        let place = create("t", " --config dlog.schema.check=id");
        if place == schemas {
            cli.run(&["topic", "delete", "t"]).unwrap();
        }
        (place != schemas).then_some(place)
    };
    let place = wait_for("a topic on another node", elsewhere).unwrap();
    let leader = cluster.address(place);
    let [known, new] = [["a?"], ["b?"]].map(|fields| record("R", &fields));
    let known = named(registries[schemas].register("t-value", &known), b"\0");
    wait_for("the leader", || {
        (code_of(leader, &known) == 0).then_some(())
    })
    .unwrap();
    let new = named(registries[schemas].register("t-value", &new) + 1, b"\0");

    cluster.kill(schemas).unwrap();
    assert_eq!(code_of(leader, &known), 0);
    assert_eq!(code_of(leader, b"text"), InvalidRecord.code());
    assert_eq!(code_of(leader, &new), NotEnoughReplicas.code());
    cluster.launch(schemas).unwrap();
    cluster.until_whole().unwrap();
    registries[place].register("t-value", &record("R", &["c?"]));
    assert_eq!(code_of(leader, &new), 0);
}
