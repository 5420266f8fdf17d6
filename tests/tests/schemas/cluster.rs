//! The registry on several nodes, and after the loss of its cluster.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::thread;

use dlog_system_tests::cluster::Cluster;
use dlog_system_tests::command::Cli;
use dlog_system_tests::server::binary;
use dlog_system_tests::wait_for;

use super::*;
use crate::lost_copies::until_restored;

const NODES: usize = 3;

pub(super) fn start(folder: &std::path::Path) -> (Cluster, Vec<Registry>) {
    let settings = [("console.access", "open")];
    let cluster = Cluster::start_here(&binary().unwrap(), folder, NODES, &settings).unwrap();
    let of = |node| Registry((cluster.address(node).ip(), 9644).into(), "/registry");
    let registries = (0..NODES).map(of).collect();
    (cluster, registries)
}

#[test]
fn a_change_at_one_node_is_read_at_once_at_the_others() {
    let dir = tempfile::tempdir().unwrap();
    let (_cluster, registries) = start(dir.path());
    for round in 0..30 {
        let [writer, by_id, by_subject] = [0, 1, 2].map(|at| registries[(round + at) % NODES]);
        let (subject, schema) = (format!("s{round}"), record(&format!("R{round}"), &[]));
        let id = writer.register(&subject, &schema);
        assert_eq!(by_id.get(&format!("/schemas/ids/{id}")), schema);
        assert_eq!(
            by_subject.get(&format!("/subjects/{subject}/versions/latest"))["id"],
            id
        );
        writer.done(&format!("DELETE /subjects/{subject}"), NONE);
        assert_eq!(by_id.get("/subjects"), json!([]));
    }
}

/// Registers new schemas until `is_over`. A request without an answer is repeated at the next node.
fn register_until(
    registries: &[Registry],
    writer: usize,
    (count, is_over): (&AtomicUsize, &AtomicBool),
) -> Vec<(i64, Value)> {
    let (mut given, mut node) = (Vec::new(), writer);
    while !is_over.load(Relaxed) {
        let schema = record("R", &[&format!("f{writer}_{}?", given.len())]);
        let request = format!("POST /subjects/s{}/versions", given.len() / 5);
        let id = wait_for("a registration", || {
            match registries[node % NODES].call(&request, &schema) {
                Ok((200, answer)) => answer["id"].as_i64(),
                answer => {
                    assert!(!matches!(answer, Ok((..500, _))), "{answer:?}");
                    node += 1;
                    None
                }
            }
        });
        given.push((id.unwrap(), schema));
        count.fetch_add(1, Relaxed);
        node = writer;
    }
    given
}

#[test]
fn all_nodes_register_at_once_while_leaders_are_killed() {
    let dir = tempfile::tempdir().unwrap();
    let (mut cluster, registries) = start(dir.path());
    let (count, is_over) = (AtomicUsize::new(0), AtomicBool::new(false));
    let register_more = || {
        let wanted = count.load(Relaxed) + 20;
        wait_for("registrations", || {
            (count.load(Relaxed) >= wanted).then_some(())
        })
    };
    let mut kill_leaders = || {
        for _ in 0..3 {
            register_more()?;
            let leader = cluster.places()?[&cluster.partitions("_schemas")?[0].leader];
            cluster.kill(leader)?;
            register_more()?;
            cluster.launch(leader)?;
            cluster.until_whole()?;
        }
        anyhow::Ok(())
    };
    let given: Vec<_> = thread::scope(|scope| {
        let (registries, progress) = (&registries, (&count, &is_over));
        let writers: Vec<_> = (0..2 * NODES)
            .map(|at| scope.spawn(move || register_until(registries, at, progress)))
            .collect();
        let killed = kill_leaders();
        is_over.store(true, Relaxed);
        killed.unwrap();
        writers
            .into_iter()
            .flat_map(|it| it.join().unwrap())
            .collect()
    });
    let by_id: BTreeMap<_, _> = given.iter().cloned().collect();
    assert!(
        by_id.keys().copied().eq(1..=given.len() as i64),
        "an id is lost or doubled"
    );
    for registry in registries {
        let all = wait_for("an answer", || {
            registry
                .call("GET /schemas", NONE)
                .ok()
                .filter(|it| it.0 == 200)
        });
        let (_, all) = all.unwrap();
        let stored = all.as_array().unwrap().iter();
        let mut stored: Vec<_> = stored
            .map(|it| (it["id"].as_i64().unwrap(), json!({"schema": it["schema"]})))
            .collect();
        stored.sort_by_key(|(id, _)| *id);
        assert!(stored.into_iter().eq(by_id.clone()));
    }
}

#[test]
fn a_recovered_registry_never_gives_out_an_id_that_it_has_lost() {
    let dir = tempfile::tempdir().unwrap();
    let [store, old, new] =
        ["store", "old", "new"].map(|name| dir.path().join(name).display().to_string());
    let server = ServerOptions::new(&old)
        .set("dlog.remote.url", &store)
        .start()
        .unwrap();
    assert_eq!(
        Registry::of(&server).register("kept", &record("Kept", &[])),
        1
    );
    Cli::new(server.kafka)
        .run(&["backup", "create", "b"])
        .unwrap();
    assert_eq!(
        Registry::of(&server).register("lost", &record("Lost", &[])),
        2
    );
    server.kill().unwrap();

    let recovering = ServerOptions::new(&new).recovering(&[
        &store,
        "--backup",
        "b",
        "--yes",
        "--old-cluster-is-gone",
    ]);
    let server = recovering.start().unwrap();
    until_restored(&server);
    let registry = Registry::of(&server);
    assert_eq!(registry.get("/subjects"), json!(["kept"]));
    assert_eq!(registry.register("new", &record("New", &[])), 1_000_002);
    server.kill().unwrap();
    let server = Server::start(new.as_ref()).unwrap();
    assert_eq!(
        Registry::of(&server).register("next", &record("Next", &[])),
        1_000_003
    );
}

#[test]
fn a_node_that_knows_an_id_of_another_subject_catches_up() {
    let dir = tempfile::tempdir().unwrap();
    let (_cluster, registries) = start(dir.path());
    registries[0].register("weather-value", &record("Weather", &[]));
    registries[1].register(":.shop:payments-value", &record("Payment", &[]));
    assert_eq!(
        registries[0].get("/schemas/ids/1?subject=payments-value"),
        record("Payment", &[])
    );
}
