//! Settings of the source. A target that restarts reads them at once.

use super::*;

#[test]
fn a_tiered_topic_that_the_source_compacts_loses_no_key() {
    let (source, store) = (Node::start(), tempfile::tempdir().unwrap());
    let target = Node::with_store(&store);
    source.run("topic create t again --partitions 1");
    let written = source
        .0
        .run_with(&["produce", "t", "-k", ":"], b"1:a\n2:b\n3:c");
    written.unwrap();
    target.run(&create_from(&source));
    target.await_records("t", &ABC);
    for topic in ["t", "again"] {
        target.run(&format!(
            "topic alter {topic} -c remote.storage.enable=true"
        ));
        source.run(&format!(
            "topic alter {topic} -c cleanup.policy=compact -c retention.ms=1"
        ));
    }
    target.refused("mirror cutover old", "`dlog mirror restart t`");
    let off = "topic alter t -c remote.storage.enable=false -c remote.log.delete.on.disable=true";
    target.refused(off, "`dlog mirror restart t`");
    target.run("mirror restart again --yes");
    assert!(target.run("topic describe again").contains("compact"));

    let target = target.restarted(|| ());
    target.await_status("t no longer follows the source");
    target.run("mirror cutover old --source-is-lost --yes");
    let described = target.run("topic describe t").replace(' ', "");
    assert!(described.contains("retention.ms=-1"), "{described}");
    assert_eq!(target.records("t"), ABC);
}

#[test]
fn a_cut_over_takes_the_settings_that_change_while_it_waits() {
    let (source, target) = copied();
    std::thread::scope(|scope| {
        scope.spawn(|| target.run("mirror cutover old"));
        target.await_status("draining");
        source.run("topic alter t -c retention.ms=987654321");
    });
    assert!(target.run("topic describe t").contains("987654321"));
}
