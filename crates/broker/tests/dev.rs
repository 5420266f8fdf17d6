//! The broker for tests of applications.

use dlog_broker::dev::DevBroker;

use crate::common::{Client, batch, records};

/// The runtime of this test has one thread, which the start blocks.
#[tokio::test]
async fn a_dev_broker_has_its_topics_and_leaves_no_folder() {
    let broker = DevBroker::start(&["orders:3:min.insync.replicas=2"]).unwrap();
    let mut client = Client::connect(broker.address().parse().unwrap()).await;
    assert_eq!(client.produce("orders", 2, batch(&["a"])).await.error, 0);
    let fetched = client.fetch("orders", 2, 0).await;
    assert_eq!(records(fetched), [(0, "a".to_owned())]);
    let folder = broker.data_dir().to_owned();
    drop(broker);
    assert!(client.is_closed_by_server().await && !folder.exists());
}

#[test]
fn a_wrong_topic_or_setting_is_named() {
    for (topic, setting, named) in [
        ("t:many", "num.partitions", "\"many\" does not fit"),
        ("t:1:no.such=1", "num.partitions", "no.such"),
        ("t", "no.such", "no.such"),
    ] {
        let error = DevBroker::start_with(&[topic], &[(setting, "1")]).unwrap_err();
        assert!(error.to_string().contains(named), "{error}");
    }
}
