//! One sick node does not stall the cluster.
//!
//! Each fault stays until the test's conditions hold. `cargo xtask failover` measures the times.

mod clients;
mod lookups;
mod site;

use std::time::Duration;

use anyhow::ensure;
use dlog_system_tests::faults::{Fault, Medium};
use dlog_system_tests::retry;
use dlog_system_tests::server::value_in;
use site::{Shape, Sign, Site, THREE_NODES};

const VERDICT: &str = "node_degraded";
const FINDING: &str = "node_sick";

const STALL: Sign = ("stall", "has a stalled disk");
const BLOCKED: Sign = ("blocked", "has blocked workers");
const SLOW: Sign = ("slow", "has a slow disk");
const FULL: Sign = ("full", "has a full disk");
const UNREACHABLE: Sign = ("unreachable", "cannot be reached");
const LINK: Sign = ("link", "has no link to node");

/// These syncs take longer than a vote's first timeout, and are too short for a stall.
const SLOW_SYNCS: Fault = Fault::SlowSyncs(Duration::from_millis(600));

/// Checks that the cluster names a sick node, works without it, and takes it back after the fault.
fn goes_on_without(site: &mut Site, node: usize, fault: Fault, signs: &[Sign]) {
    let fault = site.inject(node, fault);
    site.until_named(VERDICT, &[node], signs);
    site.until_avoided(node);
    site.until_all_works();
    drop(fault);
    site.until_back(node);
}

/// Waits until a node's own metrics show its stall, and checks that its health routes answer.
fn answers_while_stalled(site: &Site, node: usize) {
    retry("the node's own figure", || {
        let metrics = site.cluster.http(node, "/metrics")?;
        let seconds = value_in(&metrics, "dlog_disk_stalled_seconds")?;
        ensure!(seconds > 0.0, "it shows no stall");
        Ok(())
    })
    .unwrap();
    let live = site.cluster.http(node, "/health/live").unwrap();
    assert!(live.starts_with("HTTP/1.1 200"), "{live}");
    let ready = site.cluster.http(node, "/health/ready").unwrap();
    assert!(
        ready.starts_with("HTTP/1.1 200") || ready.starts_with("HTTP/1.1 503"),
        "{ready}"
    );
}

#[test]
fn a_controller_whose_writes_hang_is_replaced() {
    Site::run(THREE_NODES, |site| {
        let node = site.controller;
        goes_on_without(site, node, Fault::WritesHang, &[STALL, BLOCKED]);
    });
}

#[test]
fn a_controller_with_a_dropped_peer_port_is_replaced() {
    Site::run(THREE_NODES, |site| {
        let node = site.controller;
        goes_on_without(site, node, Fault::PeerPortDropped, &[UNREACHABLE]);
    });
}

#[test]
fn a_node_whose_large_packets_are_dropped_is_avoided() {
    Site::run(THREE_NODES, |site| {
        let node = site.other;
        goes_on_without(site, node, Fault::LargePacketsDropped, &[UNREACHABLE]);
    });
}

#[test]
fn a_node_whose_syncs_hang_is_avoided() {
    Site::run(THREE_NODES, |site| {
        let node = site.other;
        goes_on_without(site, node, Fault::SyncsHang, &[STALL]);
    });
}

#[test]
fn a_controller_with_syncs_of_two_seconds_is_avoided() {
    Site::run(THREE_NODES, |site| {
        let (node, fault) = (site.controller, Fault::SlowSyncs(Duration::from_secs(2)));
        goes_on_without(site, node, fault, &[SLOW]);
    });
}

#[test]
fn a_node_with_syncs_of_100_ms_is_avoided() {
    Site::run(THREE_NODES, |site| {
        let (node, fault) = (site.other, Fault::SlowSyncs(Duration::from_millis(100)));
        goes_on_without(site, node, fault, &[SLOW]);
    });
}

#[test]
fn a_leader_with_a_full_disk_is_replaced() {
    Site::run(THREE_NODES, |site| {
        let node = site.other;
        goes_on_without(site, node, Fault::Full, &[FULL]);
    });
}

#[test]
fn one_end_of_a_cut_link_is_avoided() {
    let shape = Shape {
        witness: |controller| controller,
        ..THREE_NODES
    };
    Site::run(shape, |site| {
        let ends = [site.other, (site.other + 1) % 3];
        let fault = site.inject(ends[0], Fault::LinkCut(ends[1]));
        let node = site.until_named(VERDICT, &ends, &[LINK]);
        site.until_avoided(node);
        site.until_all_works();
        drop(fault);
        site.until_back(node);
    });
}

#[test]
fn a_node_on_a_frozen_file_system_answers_health_and_metrics() {
    let shape = Shape {
        medium: Medium::Loop,
        ..THREE_NODES
    };
    Site::run(shape, |site| {
        let node = site.controller;
        let fault = site.inject(node, Fault::Frozen);
        site.until_named(VERDICT, &[node], &[STALL, BLOCKED]);
        site.until_avoided(node);
        site.until_all_works();
        answers_while_stalled(site, node);
        drop(fault);
        site.until_back(node);
    });
}

#[test]
fn writes_go_on_with_a_slow_node_and_a_dead_controller() {
    Site::run(THREE_NODES, |site| {
        let _fault = site.inject(site.other, SLOW_SYNCS);
        site.until_named(VERDICT, &[site.other], &[SLOW]);
        site.until_avoided(site.other);
        site.cluster.kill(site.controller).unwrap();
        site.until_each_partition(site.other, |it, id| it.isr_nodes.contains(&id));
        site.until_all_works();
        site.until_logged(site.controller, "node_down", "WARN");
    });
}

#[test]
fn a_single_node_names_its_slow_disk_and_keeps_leading() {
    let shape = Shape {
        nodes: 1,
        topic: "--replicas 1",
        witness: |_| 0,
        ..THREE_NODES
    };
    Site::run(shape, |site| {
        let fault = site.inject(0, SLOW_SYNCS);
        site.until_named(FINDING, &[0], &[SLOW]);
        site.until_written(2);
        drop(fault);
        let _fault = site.inject(0, Fault::WritesHang);
        answers_while_stalled(site, 0);
    });
}

#[test]
fn the_voter_of_two_nodes_goes_on_without_the_other() {
    let shape = Shape {
        nodes: 2,
        settings: &[("default.replication.factor", "2")],
        topic: "--replicas 2",
        witness: |controller| controller,
        ..THREE_NODES
    };
    Site::run(shape, |site| {
        let node = site.other;
        goes_on_without(site, node, Fault::SyncsHang, &[STALL]);
    });
}

#[test]
fn five_nodes_in_three_racks_go_on_without_a_slow_rack() {
    let shape = Shape {
        nodes: 5,
        settings: &[("broker.rack", "{rack}")],
        witness: |_| 2,
        ..THREE_NODES
    };
    Site::run(shape, |site| {
        let (rack, fault) = ([0, 3], Fault::SlowSyncs(Duration::from_millis(200)));
        let _faults = rack.map(|node| site.inject(node, fault));
        for node in rack {
            site.until_named(VERDICT, &[node], &[SLOW]);
            site.until_avoided(node);
        }
        site.until_all_works();
    });
}

#[test]
fn a_slow_node_keeps_leading_partitions_with_one_replica() {
    let shape = Shape {
        topic: "--replicas 1",
        ..THREE_NODES
    };
    Site::run(shape, |site| {
        let _fault = site.inject(site.other, SLOW_SYNCS);
        site.until_named(VERDICT, &[site.other], &[SLOW]);
        site.until_all_works();
    });
}

#[test]
fn one_of_two_replicas_stays_in_sync_while_slow_and_leaves_when_it_stalls() {
    let shape = Shape {
        topic: "--replicas 2",
        ..THREE_NODES
    };
    Site::run(shape, |site| {
        let node = site.other;
        let fault = site.inject(node, Fault::SlowSyncs(Duration::from_millis(200)));
        site.until_named(VERDICT, &[node], &[SLOW]);
        site.until_written(2);
        site.until_each_partition(node, |it, id| it.leader_id != id && it.isr_nodes.len() == 2);
        drop(fault);
        let _fault = site.inject(node, Fault::SyncsHang);
        site.until_avoided(node);
        site.until_all_works();
    });
}

#[test]
fn hanging_writes_are_noticed_without_syncs() {
    let shape = Shape {
        topic: "--config dlog.flush=os",
        ..THREE_NODES
    };
    Site::run(shape, |site| {
        let node = site.other;
        goes_on_without(site, node, Fault::WritesHang, &[STALL, BLOCKED]);
    });
}

#[test]
fn without_automatic_verdicts_a_slow_node_is_only_named() {
    let shape = Shape {
        settings: &[("dlog.degraded.auto", "false")],
        ..THREE_NODES
    };
    Site::run(shape, |site| {
        let _fault = site.inject(site.other, Fault::SlowSyncs(Duration::from_millis(200)));
        site.until_named(FINDING, &[site.other], &[SLOW]);
        site.until_written(10);
        site.until_each_partition(site.other, |it, id| it.isr_nodes.contains(&id));
        let metrics = site.cluster.http(site.witness, "/metrics").unwrap();
        assert_eq!(value_in(&metrics, "dlog_node_verdicts_total").unwrap(), 0.0);
    });
}
