//! Drops and delays packets in the router of a test's [`Network`].

use std::time::Duration;

use anyhow::{Context, Result};

use super::holder::Holder;
use crate::network::Network;

/// The ports for other nodes. Kafka has one for its controllers and one for replication.
const PEER_PORTS: &str = "9093-9094";
/// Priority of the rules. It differs from that of [`Network::lose`], whose deletions would also match these rules.
const PRIORITY: u32 = 200;
/// The routing table for the delayed packets of host 0. Those of the other hosts follow.
const FIRST_TABLE: usize = 1_000;

/// Drops all packets to the peer ports of a host. Its own connections to other hosts still work.
pub(super) fn drop_peer_ports(network: &Network, host: usize) -> Result<Holder> {
    let address = network.address(host);
    let rule = format!("to {address} ipproto tcp dport {PEER_PORTS} blackhole");
    add_rules(network, &[rule])
}

/// Drops the packets above 1,400 bytes from the peer ports of a host, and the ICMP messages that would reveal that limit.
pub(super) fn drop_large_packets(network: &Network, host: usize) -> Result<Vec<Holder>> {
    let (address, table) = (network.address(host), FIRST_TABLE + host);
    let change = format!(
        "ip route show | while read -r route; do ip route add $route table {table} mtu lock 1400 || exit 1; done"
    );
    let undo = format!("ip route flush table {table}");
    let routes = Holder::shell(network.on_router("sh")?, &change, &undo, &[])?;
    let rules = [
        format!("to {address} ipproto 1 blackhole"),
        format!("from {address} ipproto tcp sport {PEER_PORTS} lookup {table}"),
    ];
    Ok(vec![routes, add_rules(network, &rules)?])
}

/// Drops all packets between two hosts.
pub(super) fn cut(network: &Network, one: usize, other: usize) -> Result<Holder> {
    let (one, other) = (network.address(one), network.address(other));
    let rules =
        [(one, other), (other, one)].map(|(from, to)| format!("from {from} to {to} blackhole"));
    add_rules(network, &rules)
}

/// Delays each packet from and to a host by `time`.
pub(super) fn delay(network: &Network, host: usize, time: Duration) -> Result<Vec<Holder>> {
    let (device, table) = (format!("delay{host}"), FIRST_TABLE + host);
    let mut python = network.on_router("python3")?;
    python.args(["-c", include_str!("delay.py"), &device]);
    python.arg(time.as_millis().to_string());
    let queue = Holder::start(python).context("cannot delay packets")?;
    // The route ends with the device. Packets that return from the device take the usual routes.
    let returned = format!("priority {} iif {device} lookup main", PRIORITY - 1);
    let change = format!(
        "ip link set {device} txqueuelen 10000 up && ip route add default dev {device} table {table} && ip rule add {returned}"
    );
    let undo = format!("ip rule del {returned}");
    let route = Holder::shell(network.on_router("sh")?, &change, &undo, &[])?;
    let address = network.address(host);
    let rules = ["from", "to"].map(|side| format!("{side} {address} lookup {table}"));
    Ok(vec![add_rules(network, &rules)?, route, queue])
}

fn add_rules(network: &Network, rules: &[String]) -> Result<Holder> {
    let [add, delete] = ["add", "del"].map(|verb| {
        let command = |rule| format!("ip rule {verb} priority {PRIORITY} {rule}");
        rules.iter().map(command).collect::<Vec<_>>().join(" && ")
    });
    Holder::shell(network.on_router("sh")?, &add, &delete, &[])
}
