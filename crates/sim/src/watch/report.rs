//! Describes the cluster as each server sees it, for the message of a failure.

use dlog_broker_context::BrokerState;
use dlog_metadata::verdicts;

use crate::machine::Machine;
use crate::run::PULSED;

/// The controller, the verdicts, and the leaders and ISRs of the internal and the pulsed topics, according to each server.
pub fn report(machines: &[Machine]) -> String {
    let mut lines = Vec::new();
    for (at, machine) in machines.iter().enumerate().filter(|(_, it)| it.is_in_use) {
        let view = machine.server().map(|server| view_of(&server));
        let view = view.as_deref().unwrap_or("does not serve");
        lines.push(format!("server {} {view}", at + 1));
    }
    lines.join("\n")
}

fn view_of(server: &BrokerState) -> String {
    let (controller, image) = (&server.cluster.controller, server.image());
    let mut lines = vec![format!(
        "is node {}: controller {:?}, resigned term {:?}, applied entry {}",
        server.node_id(),
        controller.leader().map(|voter| voter.to_string()),
        controller.resigned_term(),
        server.cluster.applied_index()
    )];
    for node in image.brokers().map(|it| it.node_id) {
        let (is_active, verdict) = (image.is_active(node), verdicts::verdict(&image, node));
        lines.push(format!(
            "node {node}: active {is_active}, verdict {verdict:?}"
        ));
    }
    let topics = image.topics();
    for topic in topics.filter(|it| it.name.starts_with("__") || PULSED.contains(&&*it.name)) {
        let mut states = Vec::new();
        for state in topic.partitions.iter() {
            let (leader, isr, replicas) = (state.leader, &state.isr, &state.replicas);
            states.push(format!("{leader:?} leads {isr:?} of {replicas:?}"));
        }
        lines.push(format!("{}: {}", topic.name, states.join("; ")));
    }
    lines.join("\n  ")
}
