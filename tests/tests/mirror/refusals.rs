//! Mirrors that must not be created.

use super::*;

#[test]
fn a_topic_has_one_owner_and_a_cluster_is_not_its_own_source() {
    let (source, target) = copied();
    let from = format!("--from {}", source.server.kafka);
    target.refused(&create_from(&source), "exists already");
    target.refused(&format!("mirror create second {from}"), "in the mirror old");
    target.refused(
        &format!("mirror create second {from} --topics none"),
        "no topic that matches",
    );
    target.refused(&format!("mirror create second {from} --topics ("), "(");
    target.refused(
        &format!("mirror create own --from {}", target.server.kafka),
        "this cluster",
    );
    target.refused("mirror pause none", "no mirror none");
    source.run("topic create both other");
    let third = Node::start();
    third.run("topic create both");
    third.refused(&create_from(&source), "the topic both exists here");
    assert_eq!(third.run("mirror status"), "");
    let create = format!("{} --exclude both --topics .*,typo", create_from(&source));
    let output = third.0.command(&Vec::from_iter(create.split(' ')));
    let notes = String::from_utf8(output.unwrap().output().unwrap().stderr).unwrap();
    assert!(notes.contains("typo matches no topic"), "{notes}");
    third.await_status("other");
}

#[test]
fn only_the_settings_of_the_node_allow_files_and_addresses() {
    let (source, other, files) = (Node::start(), Node::start(), tempfile::tempdir().unwrap());
    source.run("topic create t");
    let advertised = format!("PLAINTEXT://{}", other.server.kafka);
    let pointing = Node::start_with(|it| it.set("advertised.listeners", advertised));
    let allowed = format!("{},{}", source.server.kafka, pointing.server.kafka);
    let target = Node::start_with(|it| {
        it.set("dlog.mirror.dir", files.path().display())
            .set("dlog.mirror.allowed.addresses", allowed)
    });
    for forbidden in [&other, &pointing] {
        target.refused(&create_from(forbidden), "dlog.mirror.allowed.addresses");
    }
    target.refused("mirror create old --source ../source", "a source");
    target.refused("mirror create old --source source", "source.properties");
    source.refused("mirror create old --source source", "dlog.mirror.dir");
    let file = format!("\u{feff}bootstrap.servers = {}\r\n", source.server.kafka);
    std::fs::write(files.path().join("source.properties"), file).unwrap();
    target.run("mirror create old --source source");
}
