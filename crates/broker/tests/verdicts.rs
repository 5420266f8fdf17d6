//! The effect of stored verdicts on running leaders.

use common::nodes::Nodes;
use common::slow_disk::{RECORDS, SlowDisk};
use common::{Produced, batch, produce_request, until};
use dlog_broker_cluster::Command;
use dlog_env::Env;
use dlog_metadata::MetadataImage;
use dlog_metadata::verdicts::{self, Sign, Stage, Verdict};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::ProduceRequest;
use uuid::Uuid;

use crate::common;

const TOPIC: &str = "t";

/// Stores a verdict with so many relapses that it outlasts the test.
async fn judge(nodes: &Nodes, at: usize, stage: Stage) {
    let verdict = Some(Verdict {
        // With `Stall`, a node whose sync is held for a second would close its connections.
        sign: Sign::Blocked { for_ms: 2000 },
        stage,
        relapses: 6,
    });
    let command = Command::Judge {
        node: nodes.id(at),
        verdict,
    };
    let state = nodes.node(0).broker.state();
    state.cluster.submit(command).await.unwrap();
}

async fn until_isr_is(nodes: &Nodes, members: &[usize]) {
    let mut ids: Vec<i32> = members.iter().map(|at| nodes.id(*at)).collect();
    ids.sort_unstable();
    let has_isr = |image: &MetadataImage| {
        image.topic(TOPIC).unwrap().partitions[0]
            .isr
            .iter()
            .eq(&ids)
    };
    nodes.until_metadata("the ISR", has_isr).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_partition_readmits_a_node_that_recovers_or_is_needed() {
    let mut nodes = Nodes::start(3).await;
    nodes.create_on(TOPIC, &[0, 1, 2], &[]).await;
    judge(&nodes, 2, Stage::Degraded).await;
    until_isr_is(&nodes, &[0, 1]).await;
    judge(&nodes, 2, Stage::Recovering).await;
    until_isr_is(&nodes, &[0, 1, 2]).await;
    judge(&nodes, 2, Stage::Degraded).await;
    until_isr_is(&nodes, &[0, 1]).await;
    let _folder = nodes.kill(1);
    until_isr_is(&nodes, &[0, 2]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deposed_leader_answers_producers_while_its_sync_and_its_role_change_hang() {
    let disk = SlowDisk::default();
    let mut nodes = Nodes::start_in(Env::real()).await;
    nodes.grow_in(disk.env()).await;
    nodes.create_on(TOPIC, &[1, 0], &[]).await;
    let (state, log) = (nodes.node(1).broker.state(), nodes.log(1, TOPIC).unwrap());
    let mut client = nodes.client(1).await;
    let request = |acks| produce_request(TOPIC, Uuid::nil(), 0, batch(&["late"]), acks);

    let _changing = state.partitions.changing.topic(TOPIC);
    disk.hold(RECORDS);
    let waiting = [
        client.send(9, &request(1)).await,
        client.send(9, &request(-1)).await,
    ];
    // On a slow machine the watchdog may be first.
    let is_judged = || verdicts::avoids_leading(&state.image(), state.node_id());
    until("the appends", || log.log_end_offset() == 2 || is_judged()).await;
    judge(&nodes, 1, Stage::Degraded).await;
    let mut errors = Vec::new();
    for id in waiting {
        errors.push(Produced::of(&client.receive::<ProduceRequest>(9, id).await).error);
    }
    let end = log.log_end_offset();
    errors.push(Produced::of(&client.call(9, &request(-1)).await).error);
    disk.release(RECORDS);
    assert_eq!(errors, [ResponseError::NotLeaderOrFollower.code(); 3]);
    assert_eq!(log.log_end_offset(), end);
}
