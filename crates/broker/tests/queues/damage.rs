//! Share fetches from a segment with a corrupt batch.

use std::os::unix::fs::FileExt as _;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::ShareFetchRequest;

use super::{ORDER, Queue, take};

#[tokio::test(flavor = "multi_thread")]
async fn a_member_gets_the_records_before_a_corrupt_batch_and_then_an_error() {
    // The lowest byte of the base offset, the length, and the records.
    for (settings, field) in [(&[][..], 7), (&[], 11), (&[], 70), (&[ORDER], 7)] {
        let mut queue = Queue::start(settings).await;
        for key in ["a", "b", "c"] {
            queue.produce(key).await;
        }
        let queue = queue.restart().await;
        let path = (queue.server.dir.path()).join("data/jobs-0/00000000000000000000.log");
        let bytes = std::fs::read(&path).unwrap();
        let first = dlog_storage::record::BatchHeader::parse(&bytes).unwrap();
        let position = first.total_bytes() + field;
        let file = std::fs::File::options().write(true).open(path).unwrap();
        file.write_all_at(&[bytes[position] ^ 4], position as u64)
            .unwrap();

        let mut member = queue.member("m").await;
        assert_eq!(take(&mut member, 10_000).await, [0], "byte {field}");
        let id = member.send(0, 500, &[]).await;
        let response = member.client.receive::<ShareFetchRequest>(1, id).await;
        let error = response.responses[0].partitions[0].error_code;
        assert_eq!(error, ResponseError::CorruptMessage.code(), "byte {field}");
        let partitions = &queue.server.broker.state().partitions;
        let partition = partitions.partition("jobs", 0).unwrap();
        crate::common::until("the report", || partition.first_damage().is_some()).await;
    }
}
