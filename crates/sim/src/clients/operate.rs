//! The operator of the cluster. It replaces disks with empty ones and with backups, adds a machine, rebalances the replicas, and
//! removes another machine.
//!
//! It sends the same requests as `dlog cluster`. `World` carries out its orders at the machines.

use std::collections::{BTreeSet, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use dlog_broker_context::operator_messages::{KEY, Question, Reply};
use dlog_client::{Client, ClientError};
use kafka_protocol::ResponseError;
use parking_lot::Mutex;

use super::Shared;

/// Time between two checks of the progress.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Longest time between two changes, in ms.
const MAX_PAUSE_MS: u64 = 5_000;

/// An order for a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// Give it an empty disk, and start its server.
    Begin,
    /// Its node is being removed. From now on, its server need not start.
    Release,
    /// Its node was removed. Stop its server.
    End,
    /// Give it an empty disk, if no other replica is missing.
    ReplaceDisk,
    /// Replace its disk with a backup, if no other replica is missing.
    Restore,
}

/// The machines, and the orders for them.
#[derive(Debug)]
pub struct Machines {
    /// Machines that belong to the cluster.
    members: Mutex<Vec<IpAddr>>,
    /// The machine that does not belong to the cluster, if there is one.
    spare: Mutex<Option<IpAddr>>,
    orders: Mutex<VecDeque<(IpAddr, Order)>>,
    /// Machines whose server has started.
    serving: Mutex<BTreeSet<IpAddr>>,
}

impl Machines {
    /// Without orders.
    pub fn new(members: &[IpAddr], spare: Option<IpAddr>) -> Arc<Self> {
        Arc::new(Self {
            members: Mutex::new(members.to_vec()),
            spare: Mutex::new(spare),
            orders: Mutex::default(),
            serving: Mutex::default(),
        })
    }

    /// Records that the server of this machine has started.
    pub fn note_serving(&self, machine: IpAddr) {
        self.serving.lock().insert(machine);
    }

    /// Takes the next order.
    pub fn next_order(&self) -> Option<(IpAddr, Order)> {
        self.orders.lock().pop_front()
    }

    fn order(&self, machine: IpAddr, order: Order) {
        self.orders.lock().push_back((machine, order));
    }
}

/// Changes the cluster until the work is over, and completes the last change.
pub async fn operate(shared: Arc<Shared>, machines: Arc<Machines>) {
    loop {
        shared.pause(MAX_PAUSE_MS).await;
        if shared.is_over() {
            return;
        }
        let spare = *machines.spare.lock();
        match spare.filter(|_| shared.below(2) == 0) {
            Some(spare) => exchange(&shared, &machines, spare).await,
            None => {
                let members = machines.members.lock().clone();
                let machine = members[shared.below(members.len() as u64) as usize];
                let orders = [Order::ReplaceDisk, Order::Restore];
                machines.order(machine, orders[shared.below(2) as usize]);
            }
        }
    }
}

/// Adds the spare machine to the cluster, and removes another one.
async fn exchange(shared: &Shared, machines: &Machines, spare: IpAddr) {
    machines.serving.lock().remove(&spare);
    machines.order(spare, Order::Begin);
    while !machines.serving.lock().contains(&spare) {
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
    machines.members.lock().push(spare);
    let client = shared.connect().await;
    while matches!(
        ask(shared, &client, &Question::Rebalance).await,
        Reply::GoesOn
    ) {
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
    shared.pause(MAX_PAUSE_MS).await;
    let leaving = {
        let mut members = machines.members.lock();
        let at = shared.below(members.len() as u64) as usize;
        members.remove(at)
    };
    machines.order(leaving, Order::Release);
    let node = node_at(shared, &client, leaving).await;
    let cancel = false;
    // A status may be old. Only the controller's refusal proves that the node was removed.
    while !matches!(
        ask(shared, &client, &Question::Remove { node, cancel }).await,
        Reply::Refused { .. }
    ) {
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
    machines.order(leaving, Order::End);
    *machines.spare.lock() = Some(leaving);
}

/// The id of the node on this machine, which must belong to the cluster.
async fn node_at(shared: &Shared, client: &Client, machine: IpAddr) -> i32 {
    let host = format!("{machine}:");
    loop {
        if let Reply::Status(status) = ask(shared, client, &Question::Status).await {
            let node = status.nodes.iter().find(|node| {
                let mut addresses = node.addresses.iter();
                addresses.any(|(_, address)| address.starts_with(&host))
            });
            if let Some(node) = node {
                return node.id;
            }
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Repeats a question until it is answered. It returns a refusal only if the node does not exist, because all other obstacles are
/// temporary.
async fn ask(shared: &Shared, client: &Client, question: &Question) -> Reply {
    shared
        .retry(|| async {
            match ask_once(client, question).await? {
                Reply::Refused { code, message }
                    if code != ResponseError::BrokerIdNotRegistered.code() =>
                {
                    Err(ClientError::Usage(message))
                }
                reply => Ok(reply),
            }
        })
        .await
}

/// Sends a request of `dlog cluster` or `dlog mirror`.
pub(super) async fn ask_once(client: &Client, question: &Question) -> Result<Reply, ClientError> {
    let failed = |error: serde_json::Error| ClientError::Usage(error.to_string());
    let question = serde_json::to_vec(question).map_err(failed)?;
    let answer = client.call_own(KEY, question.into()).await?;
    serde_json::from_slice(&answer).map_err(failed)
}
